/*
 * sys_disks - finds out from sysfs which disks are stacked on others. Used by sys_telemetry.c.
 */
#ifndef AGENT_TELEMETRY_SYS_DISKS_H
#define AGENT_TELEMETRY_SYS_DISKS_H

#include "agent/telemetry/telemetry.h"

/* Returns the table of known disks, after adding those that this file's text names for the first
 * time. Returns NULL for kinds of files that name no disks. Not thread-safe. */
const struct telemetry_disks *telemetry_disks_of(enum telemetry_file file, struct str text);

#endif
