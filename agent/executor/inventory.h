/*
 * inventory - this machine's disk, volumes, caches and devices: what the launcher reports
 * (sandbox/data/README.md), what attempts have reserved, and what was learned from them. Pure.
 *
 * A device's id is "kind=name", with the first of its names. A run's devices are a comma-separated
 * list of such ids. Reservations refer to ids, so they survive a new report from the launcher.
 * Reserving a device also blocks the devices that the launcher lists as the same card.
 */
#ifndef AGENT_EXECUTOR_INVENTORY_H
#define AGENT_EXECUTOR_INVENTORY_H

#include "agent/cluster/facts.h"
#include "agent/routing/data.h"
#include "common/buf.h"
#include "common/json.h"
#include "common/needs.h"

struct inventory;

struct inventory *inventory_new(void);
struct inventory *inventory_free(struct inventory *s); /* NULL is fine; returns NULL */
/* Replaces the launcher's inventory document. Ownership of the document passes to s. */
void inventory_set(struct inventory *s, struct json_doc *inventory);
/* Returns NULL before the first inventory_set(). */
const struct json_doc *inventory_document(const struct inventory *s);

/* Appends this machine's disk, volumes, devices and caches to `to`, as facts for placement (see
 * routing/data.h), as many as fit. Their strings belong to s, and are valid until the next call. */
void inventory_facts(struct inventory *s, struct facts *to);
/* Returns the free disk and devices. The result is valid until s changes. */
const struct route_stock *inventory_free_now(const struct inventory *s);

/* Returns the block device of a run's volumes, as DISKSTATS_DEVICE(). It is 0 if there is no one
 * such device: for a run without volumes, or with volumes on several, or on btrfs or NFS. */
uint64_t inventory_find_block_device(const struct inventory *s, const struct needs *n);

/* ---- reservations ---- */

/* Chooses free devices that satisfy n, and appends their ids to ret, which may be NULL. It prefers
 * devices that the job's workers have open, then the longest unused ones without a worker. Returns
 * 0, or 1 + the index of the entry of n->devices that is not available now. Reserves nothing. */
size_t inventory_choose(const struct inventory *s, const struct needs *n, struct str job,
                        struct buf *ret);
/* Records that a worker of the job has opened (`has`) or closed these devices. They still count as
 * free for runs. */
void inventory_worker(struct inventory *s, struct str devices, struct str job, bool has);
/* Returns true if a device of one list is the same physical card as a device of the other. */
bool inventory_devices_overlap(const struct inventory *s, struct str devices, struct str others);
/* These reserve disk and devices without checking that they are free, and release them again. */
void inventory_hold(struct inventory *s, uint64_t disk_bytes, struct str devices);
void inventory_release(struct inventory *s, uint64_t disk_bytes, struct str devices);

/* ---- learning; a result of true means that the node's facts must be published again ---- */

/* Records that a run of this job ("" for a one-off) has ended on these devices. A device on which
 * three different jobs failed in a row is suspended for ten minutes, and its id is appended to
 * `resting`. */
bool inventory_learn_devices(struct inventory *s, struct str devices, const char *job, bool failed,
                             uint64_t now_ms, struct buf *resting);
/* Makes devices usable again whose suspension is over. */
bool inventory_wake(struct inventory *s, uint64_t now_ms);
/* Records the duration of a run that created the job's cache directories (`made`) or found them, to
 * learn how much time they save. elapsed_us is 0 if the run failed. */
bool inventory_learn_caches(struct inventory *s, struct str job, bool made, uint64_t elapsed_us);
/* Restores a cache's saving, or a volume's id, from a fact that this node
 * published before a restart. */
void inventory_recall(struct inventory *s, const struct route_fact *fact);

/* ---- reporting ---- */

struct inventory_kind {
    struct str name;
    unsigned all, usable, free;
};
struct inventory_counts {
    uint64_t disk_bytes, disk_held_bytes, cache_bytes;
    size_t kinds_len;
    struct inventory_kind kinds[NEEDS_KINDS_MAX];
};
void inventory_count(const struct inventory *s, struct inventory_counts *ret);
/* Writes the API's members "disk", "volumes", "caches", "devices" and "device_problems" into an
 * open JSON object. */
void inventory_to_json(const struct inventory *s, struct json_w *w);

#endif
