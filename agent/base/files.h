/*
 * files - the files that the parts of a node keep below its data directory: payloads, the output of
 * attempts, and notes (small files of state that the next agent process reads after a restart).
 * These functions block: call them on a pool thread, unless the data is small and need not be
 * durable.
 */
#ifndef AGENT_BASE_FILES_H
#define AGENT_BASE_FILES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/str.h"

/* Positions in files_output_names: the files in an attempt's output directory. */
enum {
    OUTPUT_INDEX = 3, /* the file "index"; those before it hold stdout and stderr */
    /* The number of files, from position 0, that may travel inside a message between nodes. The
     * message identifies them by position. */
    OUTPUT_INSIDE = 5,
    OUTPUT_RESULTS = 5, /* the tar file of the run's result files; never sent inside a message */
    OUTPUT_FILES = 6,
};
extern const char *const files_output_names[OUTPUT_FILES]; /* "stdout", …, "exit", "files" */

struct bytes {
    char *p; /* NULL: the file is absent */
    size_t n;
};

/* Stores a large payload durably as the file run_id in the directory spool_fd. Writes data if it is
 * not NULL, else renames the existing file `name` there; syncs file and directory. Returns 0 or
 * -Exxx. */
int files_keep(int spool_fd, const char *name, const void *data, size_t n, const char *run_id);
int files_sync(int dirfd, const char *name); /* makes the content durable; 0 or -Exxx */
void files_remove(int spool_fd, const char *name);
/* Cleans the payload directory of incomplete uploads from before a restart: removes every file
 * whose name is not a run id. */
void files_sweep(int spool_fd);
/* Creates a file of mode 0444, replacing any file of that name. Returns the descriptor or -Exxx. */
int files_new(int dirfd, const char *name);
/* Creates a file as files_new() does and writes data to it, without syncing it. */
int files_write(int dirfd, const char *name, const void *data, size_t n);
/* Like files_write(), with `bytes` bytes at `offset` in the open file `from`. */
int files_copy_range(int dirfd, int from, uint64_t offset, uint64_t bytes, const char *name);
/* Writes an attempt's samples (measurements of its resource use) to the file `name`, without
 * syncing it. The file is removed if the write fails. */
void files_write_samples(int samples_fd, const char *name, const void *data, size_t n);
/* Iterates over the names in a directory, except those that begin with a dot. Returns NULL if the
 * directory cannot be read. */
struct files_walk *files_walk_new(int dirfd);
const char *files_walk_next(struct files_walk *w);        /* NULL at the end */
struct files_walk *files_walk_free(struct files_walk *w); /* NULL is fine; returns NULL */
/* Calls fn with the name of each file in the directory; it may remove the file. */
void files_names(int dirfd, void (*fn)(void *arg, const char *name), void *arg);
/* Like files_names(), but also passes each file's content to fn. */
int files_each(int dirfd, void (*fn)(void *arg, const char *name, struct str text), void *arg);

/* Durably stores the output files of an attempt that ran on another node. dir_name is
 * "<RUNID>.<attempt>", as for attempts that run on this node. */
int files_output_write(int outputs_fd, const char *dir_name,
                       const struct bytes files[OUTPUT_FILES]);
/* Syncs the stdout, stderr and result files that an attempt on this node wrote to the directory
 * `dir_name` below runs_fd. */
int files_output_sync(int runs_fd, const char *dir_name);
/* Syncs the output directory `dir_name` and its parent, so that the renames by files_output_move()
 * are durable. */
int files_output_settle(int outputs_fd, const char *dir_name);
/* Moves the file `name` from the directory spool_fd into the output directory `dir_name`, as
 * `file`. */
int files_output_move(int outputs_fd, const char *dir_name, const char *file, int spool_fd,
                      const char *name);
/* Creates each of the first `count` output files as an empty file if it is missing. */
int files_output_touch(int outputs_fd, const char *dir_name, size_t count);
enum { FILES_GATHER_MAX = 64 * 1024 }; /* the most bytes that files_output_gather() reads, in all */
/* Reads those files of an attempt's output that are small enough for a message to another node into
 * files[]. sent[i] becomes false for each file that did not fit and must be sent separately. Reads
 * nothing if the attempt wrote nothing or o is NULL. The caller handles the tar file of results:
 * only the run's record says whether there is one. */
struct sandbox_output;
int files_output_gather(const struct sandbox_output *o, struct bytes files[OUTPUT_FILES],
                        bool sent[OUTPUT_FILES]);
/* Opens a file of an attempt's directory for reading. Returns the descriptor and sets *ret_bytes to
 * the file's size, or returns -Exxx. */
int files_output_open(int dirfd, const char *dir_name, const char *file, uint64_t *ret_bytes);
/* Makes an ended attempt's stdout, or with `results` its tar file, a payload: the hard link `name`
 * in spool_fd, of mode 0444. Returns 0, -ENOENT, -ERANGE unless the file has exactly `bytes` bytes,
 * -EPERM if the file is not the agent's, or another -Exxx. */
int files_output_link(int dirfd, const char *dir_name, bool results, uint64_t bytes, int spool_fd,
                      const char *name);

#endif
