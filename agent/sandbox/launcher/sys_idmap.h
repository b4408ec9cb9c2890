/*
 * sys_idmap - whose ids the files of layers have in a sandbox.
 *
 * On disk they belong to the storage ids. Each slot has ids of its own, and mounts layers so that
 * their owners show as those: that takes Linux 5.19 and a file system that maps ids. Elsewhere all
 * slots use the storage ids themselves. Layers are the same on disk either way, and an upgrade of
 * the kernel needs nothing else.
 */
#ifndef AGENT_SANDBOX_LAUNCHER_SYS_IDMAP_H
#define AGENT_SANDBOX_LAUNCHER_SYS_IDMAP_H

#include "agent/sandbox/launcher/sys_launcher.h"

/* In the launcher's root, with its slots made and none in use: tries what a run will need, and
 * settles the ids of all slots. Fails where no run could start. */
int sandbox_idmap_find(struct launcher *l, struct err *e);
bool sandbox_idmap_shared(const struct launcher *l); /* do all slots have the same ids? */
void sandbox_idmap_share(struct slot_box *box);      /* gives a slot those ids */

#endif
