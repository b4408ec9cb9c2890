/*
 * sys_token - loads the token file that auth.tokens_file names.
 */
#ifndef COMMON_SYS_TOKEN_H
#define COMMON_SYS_TOKEN_H

#include "common/token.h"

/* Loads the tokens from path. If path is "", *ret is NULL and no tokens are required. `user` names
 * the reading user in the message for a permission error. A world-writable file is refused. Fails
 * with -EACCES, -EPERM, -ENOENT, -EINVAL, … and a message in e. */
int sys_token_load(const char *path, const char *user, struct token_table **ret, struct err *e);

#endif
