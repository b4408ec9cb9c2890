/*
 * cli_each - puts a line of `submit --each` where the run's arguments have {}. Pure.
 *
 * In the script of `sh -c` the line must not become code. So the script begins with an assignment
 * of the quoted line to a variable, and each {} becomes a reference to that variable.
 */
#ifndef AGENT_CLI_CLI_EACH_H
#define AGENT_CLI_CLI_EACH_H

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

/* Returns the index of the word that a shell among these words takes as its script, or -1. */
ptrdiff_t cli_each_find_script(const struct str *words, size_t len);
/* Appends the word, with the line in place of each {}. */
void cli_each_write_word(struct str word, struct str line, struct buf *out);
/* The same for a shell's script. Returns -EINVAL if the line cannot stay text where a {} stands. */
int cli_each_write_script(struct str script, struct str line, struct buf *out, struct err *e);
/* Has the line only characters that mean nothing to a shell? */
bool cli_each_is_plain(struct str line);

#endif
