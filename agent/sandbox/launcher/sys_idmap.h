/*
 * sys_idmap - decides how the owners of layer files appear in a sandbox.
 *
 * On disk the files belong to the storage ids (65,536 ids from sandbox.uid_base on). Each slot has
 * its own id range and uses id-mapped mounts to show the files as owned by that range. That needs
 * Linux 5.19 and a file system with id mapping. Otherwise all slots run with the storage ids
 * themselves. Layers are the same on disk either way, so a kernel upgrade needs no migration.
 */
#ifndef AGENT_SANDBOX_LAUNCHER_SYS_IDMAP_H
#define AGENT_SANDBOX_LAUNCHER_SYS_IDMAP_H

#include "agent/sandbox/launcher/sys_launcher.h"

/* Tests whether id-mapped layers work, and sets the ids of all slots accordingly. Call it in the
 * launcher's root, after the slots are allocated and before any is used. Fails if no run could
 * start on this machine. */
int sandbox_idmap_find(struct launcher *l, struct err *e);
/* Do all slots have the storage ids, for lack of id-mapped layers? */
bool sandbox_idmap_shared(const struct launcher *l);
/* Makes a slot's jobs run with the storage ids, which own the layers' files on disk. */
void sandbox_idmap_share(struct slot_box *box);

#endif
