/*
 * uv_ownership - the shells of ownership.h. They gather facts, carry messages, and carry out the
 * verdicts. README.md says which file does what.
 */
#ifndef AGENT_RUNS_REPLICAS_UV_OWNERSHIP_H
#define AGENT_RUNS_REPLICAS_UV_OWNERSHIP_H

#include "agent/runs/replicas/contact.h"
#include "agent/runs/replicas/inquiry.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "agent/runs/replicas/uv_replication.h"

enum {
    RUNS_ASK_AGAIN_MS = 2000
}; /* pause before a question that has settled nothing is repeated */

/* -- uv_events.c -- */

int runs_init_replicas(struct node *n);
void runs_free_replicas(struct node *n);
void runs_tick_replicas(struct node *n);
/* Call for each unfinished run that is loaded at the start. */
void runs_track_stored_run(struct node *n, const struct run *run);
/* Call after the last of them. Waits until their replica nodes have confirmed or refused the
 * records, then continues with executor_adopt(). */
void runs_confirm_stored_runs(struct node *n);
void runs_update_replicas_for_member(struct node *n, const struct member_news *news);
void runs_update_replicas_for_fitness(struct node *n);

/* -- uv_contacts.c -- */

/* This node's state for another node. */
struct runs_contact {
    struct list link;
    uint32_t id;
    struct contact core;
    uint64_t asked_ms;       /* when it was last asked about its runs that have replicas here */
    uint64_t scanned_ms;     /* when the replicas of its runs were last scanned */
    bool has_undecided_runs; /* that scan has left runs for later, because a member was silent */
    uint64_t failed_over_ms; /* contact_get_failure_time_ms(), once its runs have failed over */
    /* Not 0: it has evicted replicas of this node's runs, and gets no ended runs until it has so
     * much room. */
    uint64_t evicted_bytes;
    uint64_t avoided_until_ms; /* it has not confirmed a move in time */
    bool lacked_replicas;      /* the node had runs without replicas when it last went missing */
    bool is_sent_owed_records; /* by uv_owed.c, at present */
};
void runs_init_contacts(struct node *n);
void runs_free_contacts(struct node *n);
/* Finds or adds the entry, and brings it up to date with gossip. It is valid until the next call.
 */
struct runs_contact *runs_get_contact(const struct node *n, uint32_t id);
/* Brings the next question about that owner's runs forward, unless the last one was just now. */
void runs_ask_owner_soon(struct node *n, uint32_t owner);
struct contact_observer runs_get_contact_observer(const struct node *n);

/* -- uv_inquiry.c -- */

/* Asks the node `only`, or with 0 all members, about up to PEER_MSG_CHECK_MAX runs. Calls fn from
 * the loop when the answers are in `v`, which must live as long as the scope. */
void runs_inquire_about_runs(struct node *n, struct scope *scope, uint32_t only, struct inquiry *v,
                             size_t len, void (*fn)(void *arg), void *arg);

/* -- uv_lost_placements.c -- */

/* Asks the node `only`, or with 0 all members, which attempts they execute for this node. Does
 * nothing unless this node is catching up after a start with unfinished runs. */
void runs_ask_for_lost_placements(struct node *n, uint32_t only);

/* -- uv_judge.c -- */

/* Decides about up to PEER_MSG_CHECK_MAX replicas, and carries the verdicts out. fn may be called
 * at once, and is not called if the scope ends first. */
void runs_judge_replicas(struct node *n, struct scope *scope, const struct run *runs, size_t len,
                         enum runs_judge_cause cause, runs_judged_fn *fn, void *arg);
/* Does this replica's run need a new owner? Not if the replica has expired. */
bool runs_needs_successor(const struct node *n, const struct run *run);
bool runs_may_take_over(const struct node *n);
/* Is this node active, and has it run long enough to know the live members? */
bool runs_is_membership_settled(const struct node *n);
/* True then, and earlier after a restart beside members that have run for long. An owner that is
 * itself restarting may then be taken for gone, which at worst repeats one of its call-backs. */
bool runs_may_adopt_ended_runs(const struct node *n);

/* -- uv_adopt.c -- */

typedef void runs_adopted_fn(void *arg, bool is_adopted);
/* Takes over the run of q from its replica, unless the replica has changed so that the verdict no
 * longer holds. Returns false, and does not call fn, if the run is being taken over already. */
bool runs_adopt_run(struct node *n, const struct inquiry *q, const struct ownership_facts *facts,
                    runs_adopted_fn *fn, void *arg);
bool runs_is_adopting_run(const struct node *n, struct ulid id);

/* -- uv_yield.c -- */

/* These give up a run because another node's record of it wins. runs_yield_to_record() first stores
 * that record, *stands; for runs_give_up_ownership() the store already has it. */
void runs_yield_to_record(struct node *n, const struct run *stands);
void runs_give_up_ownership(struct node *n, const struct job_replica *v);
/* Call when job_store_replicate() has stored v. Gives the run up if it has lost, and passes on what
 * the losing record has added. */
void runs_act_on_merged_record(struct node *n, const struct job_replica *v);
/* Call before another node's record of a run is stored. If this node keeps the run, it stores a
 * record that wins over `come`. */
void runs_reclaim_if_running(struct node *n, const struct run *come);
void runs_delete_replica(struct node *n, struct ulid id);

/* -- uv_failover.c -- */

void runs_failover_init(struct node *n);
void runs_failover_tick(struct node *n);
/* Starts the failover of the runs of an owner that gossip has declared dead. */
void runs_failover_on_member_gone(struct node *n, uint32_t owner);
/* Has this node taken over its share of the runs of a member that is not alive? */
bool runs_is_member_failover_done(struct node *n, const struct member *m);
/* May a leaving node stop, as far as failovers go? True if it has no replica of an unfinished run
 * whose owner is absent, and is not taking any run over. */
bool runs_failover_may_node_stop(const struct node *n);

/* -- uv_witness.c -- */

/* Asks an owner what became of its runs of which this node has replicas. */
void runs_ask_owner_about_replicas(struct node *n, uint32_t owner);

/* -- uv_digest.c -- */

/* Lists the replicas of an owner's unfinished runs that differ from that owner's records. fn gets
 * up to PEER_MSG_CHECK_MAX of them at a time, and none at the end. Otherwise the caller continues
 * the search. The search lives in the scope. */
typedef void runs_differing_fn(void *arg, int status, const struct ulid *ids, size_t len);
struct runs_digest_search;
struct runs_digest_search *runs_begin_digest_search(struct node *n, struct scope *scope,
                                                    uint32_t owner, runs_differing_fn *fn,
                                                    void *arg);
void runs_continue_digest_search(struct runs_digest_search *x);
/* Answers a digest or hash list of such a search. */
void runs_serve_digest(struct node *n, struct query *q, uint32_t asker, struct str body);

/* -- uv_compare.c -- */

void runs_begin_replica_comparison(struct node *n);
/* Is a response awaited, or being stored? With awaits_absent, also one that has failed to come. */
bool runs_has_open_comparison(const struct node *n, bool awaits_absent);
bool runs_is_replica_comparison_done(struct node *n);

/* -- uv_duplicate.c -- */

/* Call when this node was away, and a replica node turns out not to have the run. */
void runs_check_for_duplicate_run(struct node *n, struct ulid id, uint32_t replica_node);

/* -- uv_old_disk.c -- */

void runs_init_old_disk_check(struct node *n);
/* Holds a run that was loaded from the store, if it has replica nodes. */
void runs_hold_stored_run(struct runs_replication *c);
/* Call when this node has caught up: it knows by then which replica nodes have left. */
void runs_hold_runs_without_witness(struct node *n);
/* Call when a replica node lacks a run from before this node was away. */
void runs_handle_missing_replica(struct node *n, struct ulid id, uint32_t replica_node);
/* Releases held runs, or ends them as lost. Call at each tick, and when the node becomes active. */
void runs_judge_held_runs(struct node *n);
enum ownership_age runs_find_record_age(const struct node *n, struct ulid run);
/* Returns what a node's statement about a run counts for. */
enum ownership_witness runs_weigh_statement(struct node *n, uint32_t id,
                                            enum ownership_witness said, struct ulid run);
void runs_note_member_arrival(struct node *n);

#endif
