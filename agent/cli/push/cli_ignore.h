/*
 * cli_ignore - the rules of .gitignore and .dockerignore files. Pure.
 *
 * In both, the last rule that matches decides, and "!" includes a path again. They differ in this:
 *
 *                                     .gitignore                 .dockerignore
 *   a pattern without "/"             matches at any depth       matches at the top only
 *   a "/" at the end                  matches directories only   means nothing
 *   "!" below an ignored directory    has no effect              includes the path
 *   a malformed pattern               matches nothing            is an error
 *
 * Matching takes time in proportion to the pattern's length times the path's.
 */
#ifndef AGENT_CLI_PUSH_CLI_IGNORE_H
#define AGENT_CLI_PUSH_CLI_IGNORE_H

#include <stdbool.h>

#include "common/buf.h"
#include "common/err.h"

enum { CLI_IGNORE_BYTES_MAX = 1024 * 1024, CLI_IGNORE_PATH_MAX = 4095 };

/* The rules of the current directory and its ancestors, the outermost first. */
struct cli_ignore {
    bool docker;
    struct buf patterns, rules;
};

void cli_ignore_init(struct cli_ignore *ig, bool docker);
void cli_ignore_release(struct cli_ignore *ig);
/* Adds the rules in the text of an ignore file. dir_len is the length of the file's directory,
 * including the final "/", in the paths that will be matched. Returns -EINVAL (e names the line) or
 * -E2BIG. */
int cli_ignore_add(struct cli_ignore *ig, size_t dir_len, struct str file, struct err *e);
/* Call this on leaving a directory. Drops the rules that were added with this dir_len or a greater
 * one: those of the directory and its subdirectories. */
void cli_ignore_leave(struct cli_ignore *ig, size_t dir_len);
/* Is the path ignored? With git's rules, the caller must not pass a path below an ignored
 * directory. */
bool cli_ignore_matches(const struct cli_ignore *ig, struct str path, bool is_dir);
/* Does a "!" rule name this file, without a "*" in the file's own name? */
bool cli_ignore_names_file(const struct cli_ignore *ig, struct str path);
/* Could a "!" rule include a path below this ignored directory again? If so, the directory must
 * still be scanned. */
bool cli_ignore_may_include(const struct cli_ignore *ig, struct str dir);

#endif
