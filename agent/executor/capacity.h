/*
 * capacity - this machine as a place for runs: what there is, and what attempts hold of it.
 *
 * An attempt holds its room from the moment that this node promises it, to the queue here or to
 * another node's, until it is over, whichever way that happens. An attempt that was alive before
 * this process holds room even when there is less than that.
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
#include "agent/executor/inventory.h"
#include "agent/jobs/jobs.h"
#include "common/ids.h"

struct capacity;

/* name: this node's; copied. -ENOMEM. */
int capacity_new(const char *name, uint64_t k0, uint64_t k1, struct capacity **ret);
struct capacity *capacity_free(struct capacity *r); /* NULL is fine; returns NULL */
/* What there is. facts are copied, their texts must outlive the room. */
void capacity_set(struct capacity *r, const struct facts_size *size, const struct route_fact *facts,
                  size_t facts_len);

struct inventory *capacity_inventory(
    const struct capacity *r); /* its disk and devices; lives as long */

enum {
    CAPACITY_REQUIRE_MAX =
        JOB_REQUIRE_MAX + NEEDS_SERVICES_MAX + 1, /* the last one is for `isolate` */
    CAPACITY_TEXTS_MAX = CAPACITY_REQUIRE_MAX + JOB_REQUIRE_MAX,
};
/* What placement needs to know of a run. texts holds the texts that *ret points to. */
void capacity_request_of(const struct run *run, const struct job *job,
                         struct str texts[CAPACITY_TEXTS_MAX], struct route_request *ret);

/* What a document says that only placement understands: the form of its requirements. 0, or -EINVAL
 * with a problem per requirement and the first in e; problems is empty before. */
int capacity_document_check(const struct job *job, struct job_problems *problems, struct err *e);

/* The memory that is held for a run with these limits. */
uint64_t capacity_reserve_of(const struct run_limits *l);
uint64_t capacity_disk_of(const struct run_limits *l);  /* and the disk */
uint32_t capacity_cores_of(const struct run_limits *l); /* and the processors, in thousandths */
enum run_cache capacity_cache_of(const struct route_request *req);
/* Holds room without asking whether there is any. -EEXIST: an attempt of this run holds some
 * already; -ENOMEM. */
int capacity_hold(struct capacity *r, struct ulid run, uint32_t attempt, uint64_t memory_bytes,
                  uint32_t cores_milli, enum run_cache cache);
/* The same with the disk and the devices of a request. -EBUSY: its devices are not free. */
int capacity_hold_for(struct capacity *r, struct ulid run, uint32_t attempt,
                      const struct route_request *req);
/* Gives a run that holds room its disk and free devices, unless it has them. -EBUSY, -ENOMEM. */
int capacity_equip(struct capacity *r, struct ulid run, uint64_t disk_bytes,
                   const struct needs *needs, struct str job);
/* A run that holds room has had this disk and these devices since an earlier life. -ENOMEM. */
int capacity_adopt_data(struct capacity *r, struct ulid run, uint64_t disk_bytes,
                        struct str devices);
const char *capacity_devices_of(const struct capacity *r, struct ulid run); /* NULL: none */
/* An attempt that holds room holds so much memory from now on, whether that is free or not. */
void capacity_set_memory(struct capacity *r, struct ulid run, uint32_t attempt,
                         uint64_t memory_bytes);
/* False: this attempt held none. */
bool capacity_release(struct capacity *r, struct ulid run, uint32_t attempt);

/* Another node asks for room for its run, which is held when the answer is CAPACITY_TAKEN. Runs
 * that wait here go first, unless the run has a claim. */
enum capacity_answer { CAPACITY_TAKEN, CAPACITY_BUSY, CAPACITY_DRAINING, CAPACITY_IMPOSSIBLE };
enum capacity_answer capacity_ask(struct capacity *r, struct ulid run, uint32_t attempt,
                                  const struct route_request *req, uint64_t now_ms);

/* What the queue of this node says of itself, after each of its steps. */
struct capacity_queue {
    size_t waiting;
    bool draining;     /* nothing new begins here */
    bool wants;        /* a run that found no room here waits for it, */
    uint64_t until_ms; /* ... as long as it is no later than this */
};
void capacity_set_queue(struct capacity *r, const struct capacity_queue *q);
/* An attempt that took so long has ended here. */
void capacity_learn(struct capacity *r, uint64_t run_us);

/* This machine as placement sees it for a request (NULL: none in particular). Pointers are the
 * room's, until it changes. */
struct route_candidate capacity_candidate(const struct capacity *r,
                                          const struct route_request *req);

/* The same, without what is claimed for other runs before this one (NULL: a run without a claim).
 */
struct route_candidate capacity_candidate_for(const struct capacity *r, const struct ulid *run,
                                              const struct route_request *req);

/* Who has waited long for room here. A claim ends by itself when its run is given room. */
struct capacity_claims *capacity_claims(struct capacity *r);
/* capacity_claims_set(), but a renewal that arrives after its run is passed over. */
int capacity_claim(struct capacity *r, const struct peer_capacity *claim, bool own,
                   uint64_t now_ms);
bool capacity_claim_ready(const struct capacity *r,
                          struct ulid run); /* is the run's claimed room free? */

/* What others are told. */
struct capacity_load {
    unsigned slots_free; /* 0 as well when runs that wait here want them */
    struct facts_cpu cpu;
    uint64_t memory_free_bytes;
    uint64_t wait_us; /* expected until a slot and a processor are free; 0: they are */
    unsigned queued;
    unsigned polluters; /* attempts here with high memory bandwidth */
    bool draining;
};
void capacity_load_of(const struct capacity *r, uint64_t now_ms, struct capacity_load *ret);

const struct facts_size *capacity_size_of(const struct capacity *r);
unsigned capacity_slots(const struct capacity *r); /* facts_slots() of now */
unsigned capacity_slots_used(const struct capacity *r);
uint32_t capacity_cpu_held(const struct capacity *r); /* thousandths of a processor */
uint64_t capacity_memory_used(const struct capacity *r);

#endif
