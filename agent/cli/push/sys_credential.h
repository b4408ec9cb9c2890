/*
 * sys_credential - recognizes the files of a folder that usually hold passwords or private keys.
 */
#ifndef AGENT_CLI_PUSH_SYS_CREDENTIAL_H
#define AGENT_CLI_PUSH_SYS_CREDENTIAL_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/cli/push/cli_git.h"

/* Is this regular file of `size` bytes, in the open directory dir, a credential whose content is
 * not committed? path is its path within the folder. Of a large file only the beginning is read. */
bool cli_is_private_credential(int dir, const char *path, uint64_t size, struct cli_git_file git);

#endif
