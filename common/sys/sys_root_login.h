/*
 * sys_root_login - the file DATA_DIR/root-login, with which root uses the node on its machine. The
 * launcher writes it and `agent` reads it. It has one line for each member of the struct.
 */
#ifndef COMMON_SYS_ROOT_LOGIN_H
#define COMMON_SYS_ROOT_LOGIN_H

#include <limits.h>

#include "common/settings.h"
#include "common/token.h"

struct sys_root_login {
    char token[TOKEN_TEXT_CAP];
    char listen[SETTINGS_TEXT_MAX]; /* http.listen */
    char node[SETTINGS_TEXT_MAX];   /* the name in the node's certificate */
    char user[SETTINGS_TEXT_MAX];   /* node.user */
    char ca[PATH_MAX]; /* the file of trusted authorities; "": they are in db/keyring */
};

/* Returns 0; -ENOENT; -EPERM if the file is not root's alone; -EBADMSG; or another -Exxx. The
 * caller wipes *ret, also after a failure. */
int sys_root_login_read(const char *data_dir, struct sys_root_login *ret, struct err *e);
/* Makes the file fit the settings, keeping a token that it has, and gives the token's hash. For a
 * node that needs no tokens or has no node certificate, it removes the file and leaves ret_hash
 * untouched. */
int sys_root_login_update(const struct settings *s, uint8_t ret_hash[TOKEN_HASH_BYTES],
                          struct err *e);

#endif
