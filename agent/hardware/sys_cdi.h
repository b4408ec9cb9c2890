/*
 * sys_cdi - the devices of this machine, as its CDI (Container Device Interface) files describe
 * them. README.md has the rules, cdi.h the limits. All calls block.
 *
 * Reading and parsing are two calls, so that the caller can give up root's rights between them.
 * `dirs` is a list of directories that commas divide; a later one wins.
 */
#ifndef AGENT_HARDWARE_SYS_CDI_H
#define AGENT_HARDWARE_SYS_CDI_H

#include <stdint.h>

#include "agent/hardware/cdi.h"

/* Reads the files *.json, *.yaml and *.yml, and parses nothing. A file or directory that is not
 * root's, that others may write, that is beyond a limit or that cannot be read becomes a problem; a
 * missing directory does not. -ENOMEM; -E2BIG: dirs names too many directories. */
int hardware_cdi_read(const char *dirs, struct hardware_cdi **ret, struct err *e);
struct hardware_cdi *hardware_cdi_free(struct hardware_cdi *c); /* returns NULL */

/* Does what hardware_cdi_report() does, and looks at this machine for it. */
int hardware_cdi_write(const struct hardware_cdi *c, struct str unhealthy, const char *kept,
                       struct json_w *w, struct err *e);

/* Returns another number when a directory or a CDI file in one has changed. It lists the
 * directories and reads no file. root_fd is the root for paths and links. A caller that takes the
 * stamp before hardware_cdi_read() misses no change. */
uint64_t hardware_cdi_stamp(int root_fd, const char *dirs);

#endif
