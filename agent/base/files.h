/*
 * files - what the parts of a node keep in directories of its data directory: payloads, notes, what
 * attempts wrote. Blocks: for pool threads, unless it is small and need not be durable.
 */
#ifndef AGENT_BASE_FILES_H
#define AGENT_BASE_FILES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/str.h"

/* What an attempt leaves beside its record, by the names in its directory. */
enum {
    OUTPUT_INDEX = 3,   /* those before the index are what a run wrote */
    OUTPUT_INSIDE = 5,  /* so many may travel inside a message; messages name them by position */
    OUTPUT_RESULTS = 5, /* the tar file of its results always travels by itself */
    OUTPUT_FILES = 6,
};
extern const char *const files_output_names[OUTPUT_FILES]; /* "stdout", …, "exit", "files" */

struct bytes {
    char *p; /* NULL: not there */
    size_t n;
};

/* Makes a large payload durable under the run's name: writes data if there is any, else renames
 * `name`; fsyncs file and directory. 0 or -Exxx. */
int files_keep(int spool_fd, const char *name, const void *data, size_t n, const char *run_id);
void files_remove(int spool_fd, const char *name);
/* Removes what an earlier life left half-uploaded: every name that is not a run's. */
void files_sweep(int spool_fd);
/* A new file of mode 0444 in the place of any of that name: the descriptor or -Exxx. */
int files_new(int dirfd, const char *name);
int files_write(int dirfd, const char *name, const void *data, size_t n); /* not synced */
/* The same, whole or not at all. */
void files_write_samples(int samples_fd, const char *name, const void *data, size_t n);
/* The names in a directory, one at a time, but for those that begin with a dot. NULL: it cannot be
 * read. */
struct files_walk *files_walk_new(int dirfd);
const char *files_walk_next(struct files_walk *w);        /* NULL: that was all */
struct files_walk *files_walk_free(struct files_walk *w); /* NULL is fine; returns NULL */
/* Calls fn with the name of each file in the directory; it may remove the file. */
void files_names(int dirfd, void (*fn)(void *arg, const char *name), void *arg);
/* The same with its text, too. */
int files_each(int dirfd, void (*fn)(void *arg, const char *name, struct str text), void *arg);

/* What an attempt on another node left, as a directory "<RUNID>.<attempt>" like the launcher's: the
 * files that are there, each durable. */
int files_output_write(int outputs_fd, const char *dir_name,
                       const struct bytes files[OUTPUT_FILES]);
/* What an attempt on this node wrote, runs/`dir_name`: durable. */
int files_output_sync(int runs_fd, const char *dir_name);
/* Makes durable the names that files_output_move() gave. */
int files_output_settle(int outputs_fd, const char *dir_name);
/* Moves spool/`name` there as `file`. */
int files_output_move(int outputs_fd, const char *dir_name, const char *file, int spool_fd,
                      const char *name);
/* Makes those of the first `count` files that are missing, as empty ones. */
int files_output_touch(int outputs_fd, const char *dir_name, size_t count);
enum { FILES_GATHER_MAX = 64 * 1024 }; /* bytes of all files together */
/* Reads the parts of an output that are small enough into files, and says in sent[] which are not
 * left to be sent apart. None when the attempt wrote nothing, or o is NULL. Results are the
 * caller's matter: only the run's record says whether there are any. */
struct sandbox_output;
int files_output_gather(const struct sandbox_output *o, struct bytes files[OUTPUT_FILES],
                        bool sent[OUTPUT_FILES]);
/* A file of an attempt's directory, for reading: the descriptor and its length, or -Exxx. */
int files_output_open(int dirfd, const char *dir_name, const char *file, uint64_t *ret_bytes);

#endif
