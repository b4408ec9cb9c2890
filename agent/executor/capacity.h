/*
 * capacity - this machine's resources for runs, and how much of them attempts have reserved.
 *
 * An attempt has a reservation from the moment that this node accepts it, from the local queue or
 * from another node, until it is over, however it ends. An attempt that was running before this
 * process started gets its reservation even if that exceeds the capacity. Whether another attempt
 * fits is decided by the rule of agent/routing/sharing.h, on the sums of the reservations.
 *
 * Pure.
 */
#ifndef AGENT_EXECUTOR_CAPACITY_H
#define AGENT_EXECUTOR_CAPACITY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/cluster/facts.h"
#include "agent/executor/capacity_claims.h"
#include "agent/executor/disk_gauge.h"
#include "agent/executor/inventory.h"
#include "agent/jobs/jobs.h"
#include "common/ids.h"

struct capacity;

/* `name` is this node's name, and is copied. */
struct capacity *capacity_new(const char *name, uint64_t k0, uint64_t k1);
struct capacity *capacity_free(struct capacity *r); /* NULL is fine; returns NULL */
/* Sets the machine's size and facts. The array is copied; its strings must outlive r. */
void capacity_set(struct capacity *r, const struct facts_size *size, const struct route_fact *facts,
                  size_t facts_len);

/* Sets how much of the machine's memory for runs other programs use now. That lowers the free
 * memory and not the size, so a run that does not fit waits instead of being refused. */
void capacity_set_foreign_memory(struct capacity *r, uint64_t bytes);
/* Returns the memory that all runs together may reserve now: the size less the foreign memory. */
uint64_t capacity_memory_room(const struct capacity *r);
/* Returns that memory for a run that is alone. It is the whole size while other programs use less
 * than a quarter: a machine's own services never end, so a run would wait for them for ever. */
uint64_t capacity_memory_alone(const struct capacity *r);

/* Returns the inventory of disk and devices, which lives as long as r. */
struct inventory *capacity_inventory(const struct capacity *r);

enum {
    /* + 2 for what `isolate` and the network "nat" require */
    CAPACITY_REQUIRE_MAX = JOB_REQUIRE_MAX + NEEDS_SERVICES_MAX + 2,
    CAPACITY_TEXTS_MAX = CAPACITY_REQUIRE_MAX + JOB_REQUIRE_MAX,
};
/* Builds the placement request for a run. *ret points into `texts`. Its `turn` has only what the
 * record and the document say; the owner's core adds what was learned. */
void capacity_request_of(const struct run *run, const struct job *job,
                         struct str texts[CAPACITY_TEXTS_MAX], struct route_request *ret);
/* Makes a run hold at least the processor that a new job's run holds, if a wrong guess would cost
 * the run dearly. Call it when req->turn is complete. */
void capacity_apply_caution(const struct run *run, struct route_request *req);

/* Returns that `turn` by itself. `job` may be NULL. */
struct route_turn capacity_describe_turn(const struct run *run, const struct job *job);

/* Validates the parts of a job document that only placement understands, such as its requirements.
 * Returns 0, or -EINVAL with one entry in `problems` per fault and the first in e. `problems` must
 * be empty on entry. */
int capacity_document_check(const struct job *job, struct job_problems *problems, struct err *e);

/* These return the memory, disk and CPU that are reserved for a run with these limits. */
uint64_t capacity_reserve_of(const struct run_limits *l);
uint64_t capacity_disk_of(const struct run_limits *l);
uint32_t capacity_cores_of(const struct run_limits *l); /* in thousandths of a processor */
enum run_cache capacity_cache_of(const struct route_request *req);
/* Makes a reservation for an attempt that was accepted before a restart, without checking that the
 * capacity is free. `job` may be NULL. -EEXIST: an attempt of this run has one already. */
int capacity_hold_again(struct capacity *r, const struct run *run, const struct job *job);
/* The same for a new attempt. It also reserves the request's disk and devices. -EBUSY: the devices
 * are not free. */
int capacity_hold_for(struct capacity *r, struct ulid run, uint32_t attempt,
                      const struct route_request *req);
/* Adds disk space and free devices to a run's reservation, unless it has devices already. -EBUSY:
 * the devices are not free. */
int capacity_equip(struct capacity *r, struct ulid run, uint64_t disk_bytes,
                   const struct needs *needs, struct str job);
/* Sets the disk and devices of a run's reservation without checking that they are free, for example
 * those that the run had before a restart. */
void capacity_adopt_data(struct capacity *r, struct ulid run, uint64_t disk_bytes,
                         struct str devices);
uint64_t capacity_get_held_disk(const struct capacity *r, struct ulid run);
const char *capacity_devices_of(const struct capacity *r, struct ulid run); /* NULL: none */
/* Changes the memory of an attempt's reservation, whether or not that much is free. */
void capacity_set_memory(struct capacity *r, struct ulid run, uint32_t attempt,
                         uint64_t memory_bytes);
/* Makes a run's hold follow the processors that it uses or waits for, age_us after its start.
 * Returns true if that may have made room for another run. */
bool capacity_follow_demand(struct capacity *r, struct ulid run, uint32_t demand_milli,
                            uint64_t age_us);

/* The same for its disk time: since the last call it has waited for I/O for wait_us, and for a
 * processor for cpu_wait_us. */
bool capacity_follow_disk(struct capacity *r, struct ulid run, uint64_t age_us, uint64_t wait_us,
                          uint64_t cpu_wait_us);
/* Tells the gauge what the disks have done while runs waited, in elapsed_us since the last call; 0
 * if that was long ago. Returns true if there is room for more runs now. */
bool capacity_measure_disks(struct capacity *r, uint64_t elapsed_us, const struct diskstats *stats);
/* How long a run has waited for disks so far: as it would have alone, and longer than that.
 * `is_late`: it has reached its timeout. */
struct capacity_disk_time {
    uint64_t alone_us, delayed_us;
};
struct capacity_disk_time capacity_get_disk_time(const struct capacity *r, struct ulid run,
                                                 bool is_late);
/* The run has timed out because of other runs on the disks, so fewer are admitted. */
void capacity_retreat_on_disk(struct capacity *r, struct ulid run);

/* Was the run admitted as much less busy than it is, so that its job has far exceeded its share? */
bool capacity_was_misjudged(const struct capacity *r, struct ulid run);

/* What was decided about a run's threads when it got its reservation. */
struct capacity_threads {
    uint32_t count;    /* its share of the processors; 0: it is alone, and has the whole machine */
    uint64_t alone_us; /* as in struct route_turn */
    bool is_short;
};
struct capacity_threads capacity_get_threads(const struct capacity *r, struct ulid run);
/* Returns the factor of a run's processor weight. On a crowded node, a short call weighs as much as
 * all the long runs on one processor together. For any other run the factor is 1. */
uint32_t capacity_get_weight_times(const struct capacity *r, struct ulid run);

/* Releases the attempt's reservation. Returns false if it had none. */
bool capacity_release(struct capacity *r, struct ulid run, uint32_t attempt);

/* Decides on another node's request to run an attempt here. CAPACITY_TAKEN means that the attempt
 * has a reservation now. Runs in this node's queue go first, unless the offered run may pass, or
 * has waited so long that capacity is withheld for it (a claim, see capacity_claims.h). */
enum capacity_answer { CAPACITY_TAKEN, CAPACITY_BUSY, CAPACITY_DRAINING, CAPACITY_IMPOSSIBLE };
enum capacity_answer capacity_ask(struct capacity *r, struct ulid run, uint32_t attempt,
                                  const struct route_request *req, uint64_t now_ms);

/* The state that this node's queue reports after each of its steps. */
struct capacity_queue {
    size_t waiting;
    bool draining;     /* no new attempt starts here */
    bool wants;        /* a queued run is waiting for capacity on this node */
    uint64_t until_ms; /* `wants` is ignored from this time on */
};
void capacity_set_queue(struct capacity *r, const struct capacity_queue *q);
/* Adds the duration of an ended attempt to the mean from which wait times are estimated. */
void capacity_learn(struct capacity *r, uint64_t run_us);

/* Describes this machine as a placement candidate. The result points into r, and is valid until r
 * changes. */
struct route_candidate capacity_candidate(const struct capacity *r);
/* Adds to that candidate what depends on the request, which may be NULL: the job's share and the
 * devices. Subtracts the capacity that is withheld for runs which have waited longer than `run`
 * (their claims). A NULL `run` stands for a run without a claim. */
void capacity_fit_candidate(const struct capacity *r, const struct ulid *run,
                            const struct route_request *req, struct route_candidate *c);
/* Does both. */
struct route_candidate capacity_candidate_for(const struct capacity *r, const struct ulid *run,
                                              const struct route_request *req);

/* Returns the claims of runs that have waited long for capacity here. A claim ends automatically
 * when its run gets a reservation. */
struct capacity_claims *capacity_claims(struct capacity *r);
/* If all attempts here can start other runs, and so may wait for them, returns since when a run has
 * claimed the capacity that they hold. Otherwise returns 0. */
int64_t capacity_find_wait_for_parents_us(const struct capacity *r);
/* Creates, renews or ends a long-waiting run's claim on capacity, as capacity_claims_set() does.
 * Ignores a late renewal for a run that has a reservation already. */
int capacity_claim(struct capacity *r, const struct peer_capacity *claim, bool own,
                   uint64_t now_ms);
/* Returns true if the capacity that the run has claimed is free now. */
bool capacity_claim_ready(const struct capacity *r, struct ulid run);

/* The load that this node publishes to other nodes. */
struct capacity_load {
    unsigned slots_free; /* also 0 while a run in this node's own queue waits for capacity here */
    struct facts_cpu cpu;
    uint64_t memory_free_bytes;
    uint64_t wait_us; /* expected wait for a free slot and processor; 0: no wait */
    unsigned queued;
    unsigned polluters; /* attempts here with high memory bandwidth */
    bool draining;
};
void capacity_load_of(const struct capacity *r, uint64_t now_ms, struct capacity_load *ret);

/* Returns the time until the first run here ends that is not short; 0: not known. */
uint64_t capacity_estimate_first_end_us(const struct capacity *r);

const struct facts_size *capacity_size_of(const struct capacity *r);
/* the slot count that users see: used slots, plus further runs that would fit now */
unsigned capacity_slots(const struct capacity *r);
unsigned capacity_slots_used(const struct capacity *r);
uint32_t capacity_cpu_held(const struct capacity *r); /* thousandths of a processor */
/* Like capacity_cpu_held(), but a run that was measured counts with its demand. */
uint32_t capacity_get_busy_milli(const struct capacity *r);
uint64_t capacity_memory_used(const struct capacity *r);

#endif
