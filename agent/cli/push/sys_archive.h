/*
 * sys_archive - reads the members of an image archive: a tar file, which may be compressed by gzip
 * or zstd, or a directory with the same content. Member names are in image_archive_name()'s form.
 *
 * A compressed archive, or one that comes through a pipe, is first copied uncompressed to an
 * unnamed file in TMPDIR, so that members can be read in any order with little memory.
 */
#ifndef AGENT_CLI_PUSH_SYS_ARCHIVE_H
#define AGENT_CLI_PUSH_SYS_ARCHIVE_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "common/buf.h"
#include "common/err.h"

struct cli_archive;

/* Opens an archive; path "-" is stdin. Returns -Exxx if the file is missing, not an archive, or
 * damaged. Only the first 65,536 members can be found by name. */
int cli_archive_open(const char *path, struct cli_archive **ret, struct err *e);
struct cli_archive *cli_archive_free(struct cli_archive *a); /* returns NULL */
static inline void cli_archive_cleanup(struct cli_archive **a)
{
    *a = cli_archive_free(*a);
}
#define AUTO_ARCHIVE __attribute__((cleanup(cli_archive_cleanup)))

/* One member, open for reading. */
struct cli_member {
    int fd; /* a new descriptor, which the caller closes */
    uint64_t offset;
    uint64_t size;
};

bool cli_archive_is_dir(const struct cli_archive *a);
/* Is this a tar file without any files in it? */
bool cli_archive_is_empty(const struct cli_archive *a);
/* A special member name that means the whole uncompressed tar file. */
#define CLI_ARCHIVE_WHOLE ""
/* Opens a member, following links inside the archive. Returns -ENOENT if there is none. */
int cli_archive_member(const struct cli_archive *a, const char *name, struct cli_member *ret,
                       struct err *e);
bool cli_archive_has(const struct cli_archive *a, const char *name);
/* Appends a whole member to out. Returns -E2BIG if it is larger than max. */
int cli_archive_read(const struct cli_archive *a, const char *name, size_t max, struct buf *out,
                     struct err *e);

/* Creates an unnamed temporary file in TMPDIR. Returns its descriptor or -Exxx. */
int cli_open_scratch(struct err *e);

/* Decompresses in_fd to out_fd if its magic number shows gzip or zstd, including any concatenated
 * streams. Other data is not copied. With out_fd -1, only *ret_compressed is set. */
int cli_unzip(int in_fd, int out_fd, bool *ret_compressed, struct err *e);

#endif
