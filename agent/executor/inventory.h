/*
 * inventory - this machine's disk, volumes, caches and devices: what the launcher's inventory says
 * there is (agent/sandbox/DATA.md), what attempts hold of it, and what they have taught. Pure.
 *
 * A device is named "kind=name", by the first of its names; a run's devices are such names with
 * commas between. Holds go by name, so they outlive a new inventory. A hold also takes the devices
 * that the inventory lists as the same card.
 */
#ifndef AGENT_EXECUTOR_INVENTORY_H
#define AGENT_EXECUTOR_INVENTORY_H

#include "agent/cluster/facts.h"
#include "agent/routing/data.h"
#include "common/buf.h"
#include "common/json.h"
#include "common/needs.h"

struct inventory;

struct inventory *inventory_new(void);                 /* NULL: no memory */
struct inventory *inventory_free(struct inventory *s); /* NULL is fine; returns NULL */
/* Takes the document over, in the place of the one before. */
void inventory_set(struct inventory *s, struct json_doc *inventory);
const struct json_doc *inventory_document(const struct inventory *s); /* NULL: none has come */

/* Appends the facts that routing/data.h describes, as far as they fit. Their texts are the stock's,
 * until the next call. */
void inventory_facts(struct inventory *s, struct facts *to);
/* What is free; good until the stock changes. */
const struct route_stock *inventory_free_now(const struct inventory *s);

/* ---- holding ---- */

/* Chooses free devices for the needs, first those that the job's workers have, then the longest
 * unused of those without a worker, and appends their names. Returns 0, or 1 and the index of the
 * kind that cannot be had now. Holds nothing. ret may be NULL. */
size_t inventory_choose(const struct inventory *s, const struct needs *n, struct str job,
                        struct buf *ret);
/* A worker of the job has these devices open from now on, or no longer. They stay free for runs. */
void inventory_worker(struct inventory *s, struct str devices, struct str job, bool has);
/* Is a device of one list the same card as a device of the other? */
bool inventory_devices_overlap(const struct inventory *s, struct str devices, struct str others);
/* Holds, without asking whether it is free; and gives the same back. */
void inventory_hold(struct inventory *s, uint64_t disk_bytes, struct str devices);
void inventory_release(struct inventory *s, uint64_t disk_bytes, struct str devices);

/* ---- learning; true: the facts are others now ---- */

/* A run of this job ("": a one-off) has ended on these devices. One on which runs of three jobs
 * failed in a row rests for ten minutes: its name is appended to `resting`. */
bool inventory_learn_devices(struct inventory *s, struct str devices, const char *job, bool failed,
                             uint64_t now_ms, struct buf *resting);
/* Devices whose rest is over are usable again. */
bool inventory_wake(struct inventory *s, uint64_t now_ms);
/* A run of this job has ended that made its caches, or found them. elapsed_us 0: it failed. */
bool inventory_learn_caches(struct inventory *s, struct str job, bool made, uint64_t elapsed_us);
/* What an earlier life told of a job's caches. */
void inventory_recall(struct inventory *s, const struct route_fact *fact);
/* The disk moved so many bytes while it was busy for so long. */
bool inventory_learn_disk(struct inventory *s, uint64_t bytes, uint64_t busy_ms);

/* ---- looking in ---- */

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
/* The members "disk", "volumes", "caches", "devices" and "device_problems" for people, into an
 * object that is open. */
void inventory_to_json(const struct inventory *s, struct json_w *w);

#endif
