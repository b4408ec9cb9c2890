/*
 * sys_rdt - reads resctrl monitoring groups, whose files sometimes hold a word instead of a number.
 */
#ifndef AGENT_TELEMETRY_SYS_RDT_H
#define AGENT_TELEMETRY_SYS_RDT_H

#include "agent/telemetry/telemetry.h"

/* Reads a counter file from offset 0. On AMD processors the first read after counting starts for a
 * group gives "Unavailable", so that result is retried once. */
ssize_t telemetry_rdt_pread(int fd, char *dst, size_t cap);

/* Adds a resctrl monitoring group's figures from all cache domains to r; dir is the group's
 * mon_data directory. Returns the TELEMETRY_HAS_* bits of the sums that are invalid because a
 * domain gave no number. */
uint32_t telemetry_rdt_read(int dir, struct telemetry_reading *r);

#endif
