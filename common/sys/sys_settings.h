/*
 * sys_settings - agent.conf from the file system, and the files of conf.d beside it.
 *
 * Only a file named agent.conf in a directory named agent has a conf.d: beside any other file that
 * directory may belong to another program. Its files whose names end in ".conf" and do not begin
 * with a dot are read after agent.conf, in byte order of their names.
 */
#ifndef COMMON_SYS_SETTINGS_H
#define COMMON_SYS_SETTINGS_H

#include <limits.h>

#include "common/settings.h"

#define SYS_SETTINGS_ROLE_VARIABLE "AGENT_NODE_ROLE" /* sets node.role */

/* The file of `agent init` and `agent join`, beside agent.conf, and its first two lines. */
#define SYS_SETTINGS_OWN_FILE "conf.d/cluster.conf"
#define SYS_SETTINGS_OWN_MARK "# Written by 'agent init' or 'agent join'.\n"
#define SYS_SETTINGS_OWN_FORMAT "# Format 2\n"

enum { SYS_SETTINGS_CONF_D_MAX = 64 }; /* files that are read from conf.d; more are an error */

/* Reads path (NULL: no file, defaults and overrides only) and its conf.d, applies AGENT_JOIN and
 * the overrides
 * ("--section.key=value"), checks, and fills node.name with the host name when it is not set. *ret
 * is untouched on failure. -ENOENT, -EINVAL, … with the sentence in e. */
int sys_settings_load(const char *path, const char *const *overrides, size_t overrides_len,
                      struct settings *ret, struct err *e);
/* Does the same, but leaves node.name as it is. root is AT_FDCWD, or the directory that stands for
 * "/"; then path comes from sys_settings_path(), and no file can make the caller wait. */
int sys_settings_read(int root, const char *path, const char *const *overrides,
                      size_t overrides_len, struct settings *ret, struct err *e);
/* Gives the absolute path that leads to the same file and the same conf.d from any working
 * directory. ret is "" on failure. 0 or -Exxx. */
int sys_settings_path(const char *path, char ret[PATH_MAX]);
/* Takes the line "minority_wait = 1h", which `agent init` of 0.6.0 added unasked, out of the text
 * of SYS_SETTINGS_OWN_FILE. Returns true if it was there. Reading the settings does that too. */
bool sys_settings_upgrade_text(struct buf *text);
/* Does the same to that file beside the agent.conf at `path`, if the file can be written. */
void sys_settings_upgrade_file(const char *path);
/* As root, before the launcher does: makes node.data_dir, and db/ in it for node.user. */
int sys_settings_db_dir(const struct settings *s, struct err *e);
/* What settings of the files may be meant otherwise than they are read: calls fn with a sentence
 * for each. */
void sys_settings_doubts(const char *path, void (*fn)(const char *sentence));

#endif
