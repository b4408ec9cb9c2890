/*
 * room - this machine as a place for runs: what there is, and what attempts hold of it.
 *
 * An attempt holds its room from the moment that this node promises it, to the queue here or to
 * another node's, until it is over, whichever way that happens. An attempt that was alive before
 * this process holds room even when there is less than that.
 *
 * Pure.
 */
#ifndef AGENT_EXECUTOR_ROOM_H
#define AGENT_EXECUTOR_ROOM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/cluster/facts.h"
#include "agent/executor/room_claims.h"
#include "agent/executor/stock.h"
#include "agent/jobs/jobs.h"
#include "common/ids.h"

struct room;

/* name: this node's; copied. -ENOMEM. */
int room_new(const char *name, uint64_t k0, uint64_t k1, struct room **ret);
struct room *room_free(struct room *r); /* NULL is fine; returns NULL */
/* What there is. facts are copied, their texts must outlive the room. */
void room_set(struct room *r, const struct facts_size *size, const struct route_fact *facts,
              size_t facts_len);

struct stock *room_stock(const struct room *r); /* its disk and devices; lives as long */

enum {
    ROOM_REQUIRE_MAX = JOB_REQUIRE_MAX + NEEDS_SERVICES_MAX + 1, /* the last one is for `isolate` */
    ROOM_TEXTS_MAX = ROOM_REQUIRE_MAX + JOB_REQUIRE_MAX,
};
/* What placement needs to know of a run. texts holds the texts that *ret points to. */
void room_request_of(const struct run *run, const struct job *job, struct str texts[ROOM_TEXTS_MAX],
                     struct route_request *ret);

/* What a document says that only placement understands: the form of its requirements. 0, or -EINVAL
 * with a problem per requirement and the first in e; problems is empty before. */
int room_document_check(const struct job *job, struct job_problems *problems, struct err *e);

/* The memory that is held for a run with these limits. */
uint64_t room_reserve_of(const struct run_limits *l);
uint64_t room_disk_of(const struct run_limits *l);  /* and the disk */
uint32_t room_cores_of(const struct run_limits *l); /* and the processors, in thousandths */
enum run_cache room_cache_of(const struct route_request *req);
/* Holds room without asking whether there is any. -EEXIST: an attempt of this run holds some
 * already; -ENOMEM. */
int room_hold(struct room *r, struct ulid run, uint32_t attempt, uint64_t memory_bytes,
              uint32_t cores_milli, enum run_cache cache);
/* The same with the disk and the devices of a request. -EBUSY: its devices are not free. */
int room_hold_for(struct room *r, struct ulid run, uint32_t attempt,
                  const struct route_request *req);
/* Gives a run that holds room its disk and free devices, unless it has them. -EBUSY, -ENOMEM. */
int room_equip(struct room *r, struct ulid run, uint64_t disk_bytes, const struct needs *needs,
               struct str job);
/* A run that holds room has had this disk and these devices since an earlier life. -ENOMEM. */
int room_adopt_data(struct room *r, struct ulid run, uint64_t disk_bytes, struct str devices);
const char *room_devices_of(const struct room *r, struct ulid run); /* NULL: none */
/* An attempt that holds room holds so much memory from now on, whether that is free or not. */
void room_set_memory(struct room *r, struct ulid run, uint32_t attempt, uint64_t memory_bytes);
/* False: this attempt held none. */
bool room_give_back(struct room *r, struct ulid run, uint32_t attempt);

/* Another node asks for room for its run, which is held when the answer is ROOM_TAKEN. Runs that
 * wait here go first, unless the run has a claim. */
enum room_answer { ROOM_TAKEN, ROOM_BUSY, ROOM_DRAINING, ROOM_IMPOSSIBLE };
enum room_answer room_ask(struct room *r, struct ulid run, uint32_t attempt,
                          const struct route_request *req, uint64_t now_ms);

/* What the queue of this node says of itself, after each of its steps. */
struct room_queue {
    size_t waiting;
    bool draining;     /* nothing new begins here */
    bool wants;        /* a run that found no room here waits for it, */
    uint64_t until_ms; /* ... as long as it is no later than this */
};
void room_set_queue(struct room *r, const struct room_queue *q);
/* An attempt that took so long has ended here. */
void room_learn(struct room *r, uint64_t run_us);

/* This machine as placement sees it for a request (NULL: none in particular). Pointers are the
 * room's, until it changes. */
struct route_candidate room_candidate(const struct room *r, const struct route_request *req);

/* The same, without what is claimed for other runs before this one (NULL: a run without a claim).
 */
struct route_candidate room_candidate_for(const struct room *r, const struct ulid *run,
                                          const struct route_request *req);

/* Who has waited long for room here. A claim ends by itself when its run is given room. */
struct room_claims *room_claims(struct room *r);
/* room_claims_set(), but a renewal that arrives after its run is passed over. */
int room_claim(struct room *r, const struct peer_room *claim, bool own, uint64_t now_ms);
bool room_claim_ready(const struct room *r, struct ulid run); /* is the run's claimed room free? */

/* What others are told. */
struct room_load {
    unsigned slots_free; /* 0 as well when runs that wait here want them */
    struct facts_cpu cpu;
    uint64_t memory_free_bytes;
    uint64_t wait_us; /* expected until a slot and a processor are free; 0: they are */
    unsigned queued;
    unsigned polluters; /* attempts here with high memory bandwidth */
    bool draining;
};
void room_load_of(const struct room *r, uint64_t now_ms, struct room_load *ret);

const struct facts_size *room_size_of(const struct room *r);
unsigned room_slots(const struct room *r); /* facts_slots() of now */
unsigned room_slots_used(const struct room *r);
uint32_t room_cpu_held(const struct room *r); /* thousandths of a processor */
uint64_t room_memory_used(const struct room *r);

#endif
