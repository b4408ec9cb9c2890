/*
 * data - how placement judges a node's disk, volumes, caches and devices. Pure.
 *
 * What a node has are facts of it, so jobs can ask for them by "require" and "prefer" as well:
 *
 *   node.disk-bytes           what runs may reserve of its disk
 *   node.disk-mib-per-second  how fast that disk was while runs kept it busy
 *   volume.NAME               "rw" or "ro"
 *   volume-jobs.NAME          patterns of the jobs that may have it; no such fact: all
 *   device.KIND               how many are usable
 *   device.KIND/NAME          how many of them have this name
 *   cache.JOB                 the job's caches are here: the milliseconds that they save a run, or
 *                             "true" until that is measured
 *
 * What of it is free is the node's stock, which changes with its load.
 */
#ifndef AGENT_ROUTING_DATA_H
#define AGENT_ROUTING_DATA_H

#include "agent/routing/routing.h"

#define ROUTE_FACT_DISK "node.disk-bytes"
#define ROUTE_FACT_DISK_SPEED "node.disk-mib-per-second"
#define ROUTE_FACT_VOLUME "volume."
#define ROUTE_FACT_VOLUME_JOBS "volume-jobs."
#define ROUTE_FACT_DEVICE "device."
#define ROUTE_FACT_CACHE "cache."

/* How a stock names a kind of device. */
uint32_t route_kind_hash(struct str kind);
/* Is any of it more than before? */
bool route_stock_grew(const struct route_stock *before, const struct route_stock *now);

/* Makes a verdict that was ROUTE_FIT or ROUTE_BUSY say what the node lacks, if anything; counts
 * the optional volumes that it has as preferences. */
void route_data_judge(const struct route_request *req, const struct route_candidate *c,
                      struct route_verdict *v);
/* Fills in data_us and cache of the verdicts that are ROUTE_FIT or ROUTE_BUSY. */
void route_data_weigh(const struct route_request *req, const struct route_candidate *c, size_t n,
                      struct route_verdict *v);
/* What a verdict of route_data_judge() means, such as "has no volume 'data'". False: it is none of
 * those. */
enum { ROUTE_LACK_CAP = 256 };
bool route_data_lack(const struct route_request *req, const struct route_verdict *v,
                     char dst[ROUTE_LACK_CAP]);

#endif
