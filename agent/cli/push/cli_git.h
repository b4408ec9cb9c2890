/*
 * cli_git - reads the two files of git that a push needs besides ignore files. Pure.
 *
 * A push must work without git: CI containers often lack it, or it refuses the work tree.
 */
#ifndef AGENT_CLI_PUSH_CLI_GIT_H
#define AGENT_CLI_PUSH_CLI_GIT_H

#include <stdbool.h>

#include "common/buf.h"
#include "common/err.h"

enum { CLI_GIT_INDEX_MAX = 512 * 1024 * 1024, CLI_GIT_SHA1 = 20, CLI_GIT_SHA256 = 32 };

/* The paths that git tracks. A zeroed struct has none. */
struct cli_git_index {
    struct buf text;    /* for each file its path, a NUL and its object name */
    struct buf offsets; /* a size_t for each path, sorted by the paths' bytes */
    size_t hash_len;
};

/* What the index says of a file. It points into the index. */
struct cli_git_file {
    struct str hash; /* the object name of its content; empty if git does not track it */
};

/* Parses an index of version 2, 3 or 4 (gitformat-index(5)). hash_len is the length of the
 * repository's object names. Returns -EINVAL, -ENOTSUP for a split index or -ENOBUFS; *ret is then
 * empty. */
int cli_git_index_parse(struct str file, size_t hash_len, struct cli_git_index *ret, struct err *e);
void cli_git_index_release(struct cli_git_index *index);
/* Does git track this path, or a path below it? */
bool cli_git_index_has(const struct cli_git_index *index, struct str path);
struct cli_git_file cli_git_index_find(const struct cli_git_index *index, struct str path);
/* Has git stored this content for the file, as it is, with LF for CRLF, or through Git LFS? */
bool cli_git_file_has_content(struct cli_git_file file, struct str content);

/* Returns the last value of the key in a configuration file, in any section; or `otherwise`. */
struct str cli_git_config_get(struct str file, const char *key, struct str otherwise);

#endif
