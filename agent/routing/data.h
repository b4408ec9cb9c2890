/*
 * data - how placement judges a node's disk, volumes, caches and devices. Pure.
 *
 * A node publishes what it has as facts, so jobs can also use them in "require" and "prefer":
 *
 *   node.disk-bytes           how much of its disk runs may reserve
 *   volume.NAME               "rw" or "ro"
 *   volume-jobs.NAME          patterns of the jobs that may mount the volume; absent: all jobs
 *   volume-id.NAME            "rw:" or "ro:", then the id of its directory or "per-node"; also
 *                             while the volume is unavailable. Absent: unknown, as at 0.6.0
 *   device.KIND               the number of usable devices of this kind
 *   device.KIND/NAME          how many of those have this name
 *   cache.JOB                 the job's caches are here: the milliseconds that they save a run, or
 *                             "true" until that is measured
 *
 * The part that is currently free is the node's inventory (struct route_stock). It changes with the
 * node's load.
 */
#ifndef AGENT_ROUTING_DATA_H
#define AGENT_ROUTING_DATA_H

#include "agent/routing/routing.h"

#define ROUTE_FACT_DISK "node.disk-bytes"
#define ROUTE_FACT_VOLUME "volume."
#define ROUTE_FACT_VOLUME_JOBS "volume-jobs."
#define ROUTE_FACT_VOLUME_ID "volume-id."
#define ROUTE_VOLUME_EMPTY ":empty" /* ends the value of such a fact if the directory is empty */
#define ROUTE_FACT_DEVICE "device."
#define ROUTE_FACT_CACHE "cache."

/* Returns the hash by which struct route_stock identifies a kind of device. */
uint32_t route_kind_hash(struct str kind);
/* Is more disk space, or are more devices of any kind, free than before? */
bool route_stock_grew(const struct route_stock *before, const struct route_stock *now);

/* Returns the largest disk that a run gets without asking, on a node with so much for runs. */
uint64_t route_get_learned_disk_max(uint64_t node_bytes);
/* Makes req->disk_learned_bytes the disk that is reserved, as far as some candidate that could take
 * the run gives that much. So no run is refused for what was learned. */
void route_reserve_learned_disk(struct route_request *req, const struct route_candidate *c,
                                size_t n);

/* Checks that the candidate node has the disk space, volumes and devices that the run needs. If
 * not, replaces the ROUTE_FIT or ROUTE_BUSY in *v with what is lacking. Each optional volume that
 * the node has counts as a met preference. */
void route_data_judge(const struct route_request *req, const struct route_candidate *c,
                      struct route_verdict *v);
/* Estimates the time that cold caches or occupying a node with devices would cost
 * the run on each candidate. Fills in `data_us` and `cache` of each verdict that is ROUTE_FIT or
 * ROUTE_BUSY. */
void route_data_weigh(const struct route_request *req, const struct route_candidate *c, size_t n,
                      struct route_verdict *v);
/* route_data_lack() describes a verdict of route_data_judge(), such as "has no volume 'data'". It
 * returns false for any other verdict. */
enum { ROUTE_LACK_CAP = 256 };
bool route_data_lack(const struct route_request *req, const struct route_verdict *v,
                     char dst[ROUTE_LACK_CAP]);

#endif
