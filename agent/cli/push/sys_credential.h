/*
 * sys_credential - recognizes the files of a folder that usually hold passwords or private keys.
 */
#ifndef AGENT_CLI_PUSH_SYS_CREDENTIAL_H
#define AGENT_CLI_PUSH_SYS_CREDENTIAL_H

#include <stdbool.h>
#include <stdint.h>

/* Judges a regular file of `size` bytes in the open directory dir. path is its path within the
 * folder. It is read only if it is small and has a name that keys have. */
bool cli_is_credential(int dir, const char *path, uint64_t size);

#endif
