/*
 * uv_replication - replicated runs: what the files about copies share, and what the others see.
 *
 *   uv_replication.c    copies of this node's runs: who has which, what they are still to be told
 *   uv_send.c    one sender per holder: batches, large files ahead of them
 *   uv_ahead.c   large payloads that came ahead of their records
 *   uv_replica_node.c  copies that this node keeps: taking them in, reading them
 *   uv_failover.c    taking over the runs of a dead owner; giving up what somebody else took
 *   uv_claim.c   keys that are claimed for the whole cluster
 */
#ifndef AGENT_RUNS_REPLICAS_UV_REPLICATION_H
#define AGENT_RUNS_REPLICAS_UV_REPLICATION_H

#include "agent/cluster/peer_replica.h"
#include "agent/jobs/replica.h"
#include "agent/runs/uv_runs_internal.h"

enum {
    RUNS_REPLICATION_PENDING_MAX =
        65536, /* ended runs whose holders have not all heard so; more are dropped */
    RUNS_REPLICATION_ANSWER_MS = 3000,
    RUNS_SLOW_MS = 500,       /* whoever takes longer gets copies of new runs when no other can */
    RUNS_ASK_MS = 60 * 1000,  /* between two questions about an owner's unfinished copies … */
    RUNS_ASK_AGAIN_MS = 2000, /* … when it does not answer: it may be starting */
};

/* A copy at one holder. */
struct runs_replication_at {
    struct list link; /* the sender's queue while it waits there */
    struct runs_replication *copy;
    uint32_t id;    /* the holder */
    unsigned files; /* bits of what was sent ahead: 1 the payload, 2 << i the file number i */
    bool has;       /* it has document and payload */
    bool dirty;     /* the newest record is to be sent */
    bool sending;
    bool drop;  /* it is a holder no more, and is told to drop its replica */
    bool whole; /* it is to own the run, and gets outputs of any size */
};

/* One of this node's runs, as far as others have to know it: from its acceptance until every holder
 * that is there knows its end. */
struct runs_replication {
    struct list link; /* node.copies */
    struct node *node;
    struct ulid id;       /* the map's key */
    uint32_t batch_index; /* as in its record: the runs of a batch have the batch's holders */
    struct buf record;
    uint64_t payload_bytes, output_bytes, log_bytes, files_bytes;
    uint32_t epoch, attempt;
    bool ended;
    bool gone;       /* not accepted after all */
    bool asking;     /* the store is asked for its document */
    struct run *run; /* being accepted: until holders and store have it */
    bool stored;
    int status;
    uint64_t seq;
    bool moving;  /* the replica loop waits for confirmations */
    bool adopted; /* from another owner: its former nodes have to hear of that */
    bool moved;   /* other holders than its record in the store says */
    unsigned n;
    struct runs_replication_at *to; /* RUN_REPLICA_NODES_MAX of them; NULL: no holder so far */
};

/* -- uv_replication.c -- */
/* Fills in who shall have copies of a new run. */
void runs_replication_choose(const struct node *n, struct run *run);
/* Are there members enough to hold copies of a new run? */
bool runs_replication_enough(const struct node *n);
/* A new run goes to its holders while the store writes it. STORED follows when both have it. */
void runs_replication_accept(struct node *n, const struct run *run, uint64_t seq);
void runs_replication_accepted(struct node *n, struct ulid id,
                               int status); /* what the store said */
bool runs_replication_is_accepting(const struct node *n,
                                   struct ulid id);                  /* STORED has not come yet */
void runs_replication_stored(struct node *n, const struct run *run); /* any later JOB_FX_STORE */
void runs_replication_marked(struct node *n,
                             const struct run *run); /* an end again, without its files */
void runs_replication_recovered(struct node *n, const struct run *run); /* of an earlier life */
void runs_replication_own(struct node *n,
                          const struct run *run); /* taken over: its holders get it whole */
/* Is this the end of a run that the queue has as unfinished? Then the disk is from a backup. */
bool runs_replication_lacks_end(const struct node *n, const struct run *end);
/* That holder is told this record, whoever owns it. */
void runs_replication_send(struct node *n, const struct run *run, uint32_t replica_node);
/* This node has adopted the run, whose record was `before`. */
void runs_replication_adopted(struct node *n, const struct run *run, const struct run *before);
/* Runs whose replicas are on their way, or whose adoption a live node has not heard of. */
size_t runs_replication_unsent(const struct node *n);
/* The first in the run's order that has no copy; behind `failed` when that is in it. 0: none. */
uint32_t runs_replication_next_node(struct runs_replication *c, uint32_t failed);
void runs_replication_add_node(struct node *n, struct ulid id,
                               uint32_t replica_node); /* of an unfinished run */
/* Sends an ended run to these nodes: as its holders, or (whole) as its next owner. False: the run
 * has been retried since this record. runs_replication_move_end() follows a true. */
bool runs_replication_move(struct node *n, const struct run *run, const uint32_t *to, size_t len,
                           bool whole);
void runs_replication_move_end(struct node *n, struct ulid id);
bool runs_replication_is_confirmed(const struct node *n, struct ulid id, uint32_t replica_node);
/* Tells a former holder of an ended run to drop its replica. */
void runs_replication_drop(struct node *n, const struct run *run, uint32_t replica_node);
void runs_replication_tick(struct node *n);
void runs_replication_member(struct node *n, uint32_t id, bool came);
/* Has every holder that there is heard everything? */
bool runs_replication_is_settled(const struct node *n);
void runs_replications_free(struct node *n);
struct runs_replication *runs_replication_find(const struct node *n, struct ulid id);
struct runs_replication_at *runs_replication_at_node(struct runs_replication *c,
                                                     uint32_t replica_node);
/* The holder has answered: it has everything that it was sent. */
void runs_replication_acked(struct runs_replication_at *h);
/* It could not be reached, or refuses for now. */
void runs_replication_failed(struct runs_replication_at *h);
void runs_replication_free(struct runs_replication *c);

/* -- uv_send.c -- */
void runs_senders_init(struct node *n);
void runs_senders_free(struct node *n);
void runs_senders_tick(struct node *n); /* frees the idle senders to nodes that are forgotten */
void runs_send_mark(struct runs_replication_at *h, bool soon); /* its record is to be sent */
void runs_send_kick(struct node *n, uint32_t replica_node);
/* A member has answered what it was asked then, or does not. When that took long, its disk is slow,
 * or it hangs: this is remembered for a minute. */
void runs_send_took(struct node *n, uint32_t replica_node, uint64_t since_ms);
/* Puts those behind the others that took longer than this. Returns how many the others are. */
size_t runs_send_quick(const struct node *n, uint32_t *ids, size_t len, uint64_t most_ms);
void runs_send_unmark(struct runs_replication_at *h);

/* -- uv_ahead.c -- */
void runs_ahead_init(struct node *n);
void runs_ahead_tick(struct node *n);
/* spool/`spool_name` is the payload of a run whose record is to follow. 0 or -Exxx. */
int runs_ahead_put(struct node *n, struct ulid id, const char *spool_name);
/* Its record is here, and goes to the store; then it is there, or is not. */
void runs_ahead_storing(struct node *n, struct ulid id);
void runs_ahead_stored(struct node *n, struct ulid id, bool good);
/* Meanwhile, on a pool thread: the payload goes to db/copies. False: it is not here as a whole. */
bool runs_ahead_link(const struct node_dirs *dirs, struct ulid id, uint64_t bytes);

/* -- uv_replica_node.c -- */
/* An owner is asked what became of runs that we have unfinished copies of. */
void runs_replica_node_check(struct node *n, const struct member *owner);
/* Each of the heirs (0, this node: none) is asked about its runs: it may have no copy of them, as
 * its disk was full or is a new one. Then this node goes on with them. */
void runs_replica_node_ask_successors(struct node *n, const struct run *runs,
                                      const uint32_t *failovers, size_t len);

/* -- uv_outbox_check.c -- */
/* Asks an owner about the replicas here whose outbox has an overdue entry. */
void runs_outbox_check(struct node *n, uint32_t owner);

/* -- uv_failover.c -- */
void runs_failover_init(struct node *n);
void runs_failover_free(struct node *n);
void runs_failover_tick(struct node *n);
/* Of a member that is not alive: has this node taken over the runs that fall to it? */
bool runs_failover_has_failed_over(struct node *n, const struct member *m);
void runs_failover_gone(struct node *n, uint32_t owner); /* gossip says so */
/* An owner was asked what became of our copies of its runs; it has told all. */
void runs_owner_asked(struct node *n, uint32_t id, uint64_t at_ms);
void runs_owner_reported(struct node *n, uint32_t id);
void runs_owner_heard(struct node *n, uint32_t id); /* that node has just sent records */
/* After a start: waits until the holders of unfinished runs have said whose they are; then goes on
 * with executor_adopt(). */
void runs_failover_return(struct node *n);
/* Another record stands: *stands is it. Fenced: the store has it, too. */
void runs_failover_refused(struct node *n, const struct run *stands);
void runs_failover_fenced(struct node *n, const struct job_replica *v);
/* May everybody have forgotten its end? It is older than what is kept, and its owner has not told
 * this node for as long what became of its copies. */
bool runs_failover_is_late(struct node *n, uint32_t owner, struct ulid id);
/* The owner does not know these: whoever has copies goes on with them, or forgets them, too. */
void runs_failover_take_id(struct node *n, struct ulid id);
typedef void runs_failover_fn(void *arg, bool adopted);
/* The same for a run of that owner, also an ended one. True: fn comes when that is done or has
 * failed. False: the run is being taken over already. */
bool runs_failover_adopt(struct node *n, struct ulid id, uint32_t owner, runs_failover_fn *fn,
                         void *arg);
bool runs_failover_is_alive(const struct node *n, uint32_t owner);
/* The owner has only just said goodbye, or has sent records since gossip gave it up. */
bool runs_failover_may_restart(const struct node *n, uint32_t owner);
bool runs_failover_knows_members(const struct node *n); /* enough time since the start */
/* For a leaving node: it has no replica of an unfinished run whose owner is absent. */
bool runs_failover_is_clear(const struct node *n);
bool runs_failover_takes(const struct node *n, struct ulid id); /* it is being taken over */
void runs_failover_forget(struct node *n, struct ulid id);

#endif
