/*
 * sys_cdi - the devices of this machine, as its CDI (Container Device Interface) files describe
 * them. README.md has the rules, cdi.h the limits. All calls block.
 *
 * Reading and parsing are two calls, so that the caller can drop root privileges between them.
 * `dirs` is a comma-separated list of directories; a later directory overrides an earlier one.
 */
#ifndef AGENT_HARDWARE_SYS_CDI_H
#define AGENT_HARDWARE_SYS_CDI_H

#include <stdint.h>

#include "agent/hardware/cdi.h"

/* Reads the files *.json, *.yaml and *.yml without parsing them. A file or directory that is not
 * owned by root, is writable by others, exceeds a limit or cannot be read is recorded for
 * "device_problems"; a missing directory is ignored. Returns 0, or -E2BIG if dirs has too many
 * directories. */
int hardware_cdi_read(const char *dirs, struct hardware_cdi **ret, struct err *e);
struct hardware_cdi *hardware_cdi_free(struct hardware_cdi *c); /* returns NULL */

/* Calls hardware_cdi_report() with this machine as the host. */
int hardware_cdi_write(const struct hardware_cdi *c, struct str unhealthy, const char *kept,
                       struct json_w *w, struct err *e);

/* Returns a hash that changes when a directory or one of its CDI files changes. It only lists the
 * directories, and reads no file. Paths and links are resolved below root_fd. Take the stamp before
 * hardware_cdi_read(), so that no change is missed. */
uint64_t hardware_cdi_stamp(int root_fd, const char *dirs);

#endif
