/*
 * conf_value - splits the text after '=' in a line of agent.conf into the value and a comment.
 *
 * " ;" begins a comment, and so does a '#' between blanks. "name #1" is ambiguous: in a text value
 * the '#' is kept, and conf_doubts() warns about it. Within quotes, ';' and '#' are plain text.
 */
#ifndef COMMON_CONF_VALUE_H
#define COMMON_CONF_VALUE_H

#include <stdbool.h>

#include "common/conf.h"
#include "common/str.h"

/* Returns the value as a slice of s, without the surrounding blanks and quotes. `text` says that
 * the value may contain a '#'. A '#' in it that looks like a comment sets *ret_doubt, unless NULL.
 */
struct str conf_value(struct str s, bool text, bool *ret_doubt);
/* May the values of this key contain a '#'? */
bool conf_holds_text(const struct conf_key *k);
/* Returns s without its quotes if all of s is quoted, else s unchanged. */
struct str conf_unquoted(struct str s);

#endif
