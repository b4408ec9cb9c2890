/*
 * uv_replication - sends the records and files of runs to their replica nodes, and stores those of
 * other owners. README.md says which file does what.
 */
#ifndef AGENT_RUNS_REPLICAS_UV_REPLICATION_H
#define AGENT_RUNS_REPLICAS_UV_REPLICATION_H

#include "agent/cluster/peer_digest.h"
#include "agent/cluster/peer_replica.h"
#include "agent/jobs/replica.h"
#include "agent/runs/replicas/ownership.h"
#include "agent/runs/uv_runs_internal.h"

enum {
    RUNS_REPLICATION_PENDING_MAX =
        65536, /* ended runs not yet sent to all replica nodes; more are dropped */
    RUNS_REPLICATION_ANSWER_MS = 3000,
    /* a node that responds more slowly gets new replicas only if no other node can */
    RUNS_SLOW_MS = 500,
};

/* Has a replica node confirmed that this node, which was away, still owns the run? */
enum runs_comparison {
    RUNS_COMPARISON_NONE, /* it has, or it is not asked */
    RUNS_COMPARISON_ASKED,
    RUNS_COMPARISON_FAILED, /* it has refused the record, or the request has failed */
};

/* A run from the store is held until it is known not to be an old run (uv_old_disk.c). */
enum runs_stored_hold {
    RUNS_HOLD_NONE,
    RUNS_HOLD_ASKING,   /* its replica nodes */
    RUNS_HOLD_SEARCHED, /* all members have been asked too */
};

/* The state of one run's replica at one replica node. */
struct runs_replication_at {
    struct list link; /* in the sender's queue, while the replica waits to be sent */
    struct runs_replication *copy;
    /* The hash of the unfinished record that the node has confirmed, while no newer record is to be
     * sent; else 0. These hashes make up runs_get_confirmed_digest(). */
    uint64_t confirmed_hash;
    uint32_t id; /* the replica node */
    /* bits of the files that were sent ahead: 1 for the payload, 2 << i for output file i */
    unsigned files;
    uint8_t link_asked; /* bits as in `files`: the node was asked to link the file */
    bool has;           /* the node has the run's document and payload */
    bool has_end;       /* the node has the end, and may still lack a large result */
    bool lacks_room;    /* the node has refused a file for lack of room */
    bool dirty;         /* the newest record is to be sent */
    bool sending;
    bool is_check;      /* the node probably has that record, so its hash is sent first */
    uint8_t comparison; /* enum runs_comparison */
    uint8_t said;   /* enum ownership_witness: whether the replica node last said it has the run */
    bool drop;      /* the node is no longer a replica node, and is told to drop its replica */
    bool is_listed; /* the run's record names the node; a former replica node is just told */
    bool whole;     /* the node is or becomes the owner, and gets outputs of any size */
};

/* The replication state of one of this node's runs. It exists from the run's acceptance until every
 * replica node has the run's end. */
struct runs_replication {
    struct list link; /* in runs_replicas.list */
    struct node *node;
    struct ulid id; /* the run's id, and the key in runs_replicas.by_run */
    /* as in the run's record; the runs of a batch use the batch's replica nodes */
    uint32_t batch_index;
    struct buf record; /* may be empty for an unfinished run: runs_replication_load_record() */
    uint64_t hash;     /* of the newest record; 0: not computed yet */
    uint64_t payload_bytes, output_bytes, log_bytes, files_bytes;
    uint32_t epoch, attempt;
    int64_t ended_us;
    /* a follower reads the ended run's output or results, so they are replicated at any size */
    bool is_output_taken, are_files_taken;
    bool ended;
    bool is_own; /* the record names this node as the owner, and gets a `seq` when it is sent */
    bool has_large_result;
    bool owes_result; /* the store has the mark JOB_FILES_UNREPLICATED, or may have it */
    bool gone;        /* the run was refused after all, so its replicas are to be deleted */
    bool asking;      /* the run's document is being read from the store */
    /* set only while the run is being accepted, until store and replica nodes have it */
    struct run *run;
    struct peer_link *linked; /* the output that the payload is; NULL: none */
    bool stored;
    int status;
    uint64_t seq;
    bool moving; /* uv_move.c waits for the replica nodes to confirm this ended run */
    /* the run came from another owner, and its former nodes are still to be notified */
    bool adopted;
    uint32_t refused_by; /* a replica node whose winning record is being stored here; else 0 */
    bool is_doubted; /* this node was away, and no replica node has confirmed the record since */
    bool is_from_after_restore; /* accepted or adopted after this node had noticed a restore */
    bool is_stranded; /* the run has ended, and its replica nodes have died without that record */
    bool has_key;     /* the run is being accepted under a key */
    bool moved;       /* the replica nodes differ from those in the stored record */
    uint8_t hold;     /* enum runs_stored_hold */
    unsigned n;
    /* array of RUN_REPLICA_NODES_MAX entries, n of them used; NULL until the first is added */
    struct runs_replication_at *to;
};

/* Why replicas get a verdict (uv_judge.c). */
enum runs_judge_cause {
    RUNS_JUDGE_SCAN,
    RUNS_JUDGE_FULL_SCAN, /* this node also stands in for a successor that has no replica */
    RUNS_JUDGE_OWNER_LACKS,
    RUNS_JUDGE_REPAIR, /* the replica loop has found ended runs that this node should adopt */
    RUNS_JUDGE_CANCEL, /* a client has cancelled runs of an absent owner */
};
struct runs_judged {
    size_t adopted;
    size_t undecided; /* runs that wait for an answer, or for this node to become active */
};
typedef void runs_judged_fn(void *arg, const struct runs_judged *result);

/* The state of this folder. */
struct runs_replicas {
    struct list list; /* struct runs_replication */
    struct map by_run;
    uint64_t seq;             /* that of the last message with records (replica.h) */
    size_t pending;           /* entries of ended runs that are still to be sent */
    unsigned yielding;        /* writes in flight of winning records that replace this node's own */
    unsigned outbox_scans;    /* that runs_begin_replica_comparison() has under way */
    bool changed;             /* uv_repair.c has to check the replicas of the stored runs again */
    bool are_entries_changed; /* the same for the unfinished runs in `list` */
    bool has_evictions;       /* uv_evicted.c may have something to tell a live node */
    uint64_t unreported_evictions; /* of replicas whose owners are absent; they count as lacking */
    /* Replication does not call the queue or the failover directly. It uses these hooks.
     * on_event passes JOB_EV_STORED, JOB_EV_REPLICA_NODES and JOB_EV_MAY_BEGIN to the queue. */
    void (*on_event)(struct node *n, struct job_event *ev);
    /* a replica node has refused a record, because its record `stands` wins */
    void (*on_refused)(struct node *n, const struct run *stands);
    /* a replica node lacks a run from before this node was away */
    void (*on_missing)(struct node *n, struct ulid id, uint32_t replica_node);
    /* uv_judge.c and uv_adopt.c depend on the code that handles cancels, so that code calls them
     * through these two hooks: */
    void (*judge)(struct node *n, struct scope *scope, const struct run *runs, size_t len,
                  enum runs_judge_cause cause, runs_judged_fn *fn, void *arg);
    bool (*is_adopting)(const struct node *n, struct ulid id);
    struct { /* uv_ahead.c: payloads that arrived before their records */
        struct list list;
        size_t len;
        size_t kept_outputs; /* uv_linked.c */
    } ahead;
    struct { /* uv_send.c */
        struct list list;
        struct scope_defer now;
        struct scope_timer late;
        uint64_t sweep_ms;     /* when idle senders are freed next */
        size_t document_reads; /* under way */
    } senders;
    struct {              /* uv_contacts.c */
        struct list list; /* the newest last */
        struct map by_id;
    } contacts;
    struct { /* uv_inquiry.c */
        /* the store had unfinished runs at the start, and the node has not been active since */
        bool are_possible;
        bool lacks_answer; /* a silent member is still waited for */
        size_t calls;      /* questions under way */
    } lost_placements;
    struct log_limit given_up_log; /* uv_yield.c */
    /* uv_refused.c: the last runs that this node has refused, and whose records may still reach a
     * replica node. When the array is full, the oldest run is overwritten. */
    struct {
        struct ulid ids[256];
        size_t count;
    } refused;
    struct scope_timer resume;        /* uv_events.c */
    struct list askings;              /* uv_inquiry.c */
    struct list adoptions;            /* uv_adopt.c */
    struct runs_failovers *failovers; /* uv_failover.c */
    struct runs_evictions *evictions; /* uv_evicted.c */
    struct runs_repair *repair;       /* uv_repair.c */
    struct runs_old_disk *old_disk;   /* uv_old_disk.c */
    struct runs_leave *leave;         /* uv_leave.c; NULL: the node is not leaving */
};

/* Has a trigger without a caller started the run? Its firing is repeated until a run is known. */
static inline bool runs_is_run_of_firing(const struct run *run)
{
    return !run_is_of_batch(run) &&
           (run->trigger == RUN_TRIGGER_AFTER || run->trigger == RUN_TRIGGER_SCHEDULE ||
            run->trigger == RUN_TRIGGER_SENSOR);
}

/* -- uv_replication.c -- */
/* Is the node one of the run's replica nodes, which take the run over when its owner dies? */
bool runs_is_replica_node_in_record(const struct runs_replication_at *h);
/* Chooses the replica nodes of a new run, and writes them into its record. */
void runs_replication_choose_nodes(const struct node *n, struct run *run);
/* Are enough members alive to give a new run store.replicas_min replicas? */
bool runs_has_enough_replica_nodes(const struct node *n);
/* Sends a new run to its replica nodes while the store writes it. JOB_EV_STORED follows when both
 * are done. */
void runs_replicate_new_run(struct node *n, const struct run *run, uint64_t seq,
                            const struct peer_link *linked, bool has_key);
/* Reports the result of the store's write of a run that
 * runs_replicate_new_run() has sent. */
void runs_replication_on_new_run_stored(struct node *n, struct ulid id, int status);
/* Is the run still being accepted? True from
 * runs_replicate_new_run() until JOB_EV_STORED. */
bool runs_is_acceptance_pending(const struct node *n, struct ulid id);
/* Sends the changed record of an accepted run to its replica nodes. Call it for every JOB_FX_STORE
 * after the run's first. */
void runs_replicate_changed_record(struct node *n, const struct run *run);
/* Sends an ended run's record to its replica nodes again after its
 * outbox has changed, without the output files. */
void runs_replication_send_outbox(struct node *n, const struct run *run);
/* Starts replication for an unfinished run that was loaded from the store after a restart. */
void runs_replicate_recovered_run(struct node *n, const struct run *run);
/* Sends the record or its hash to the replica nodes, whose responses show whether this node still
 * owns the run. c may be NULL. */
void runs_replication_verify_ownership(struct runs_replication *c);
/* Starts replication for a run that this node has taken over: sends its
 * record, document and payload to its replica nodes. */
void runs_replicate_adopted_run(struct node *n, const struct run *run);
/* Is `end` the final record of a run that this node's queue has as unfinished? Then this node's
 * disk was restored from a backup. */
bool runs_is_ended_run_still_in_queue(const struct node *n, const struct run *end);
/* Sends this record to that node, whichever node owns the run. */
void runs_replication_send_record(struct node *n, const struct run *run, uint32_t replica_node);
/* Notifies the former owner and replica nodes, as `before` names them, that this node has adopted
 * the run. */
void runs_announce_adoption(struct node *n, const struct run *run, const struct run *before);
/* Counts the runs for which a live node has not yet confirmed its initial copy of the run, or the
 * news that this node has adopted the run. */
size_t runs_replication_count_unsent(const struct node *n);
/* Adds the most preferred node that has no replica yet. Returns false if there is none. */
bool runs_add_next_replica_node(struct node *n, struct ulid id);
/* Adds a replica node to an unfinished run. Does nothing if the run
 * has ended. */
void runs_replication_add_node(struct node *n, struct ulid id, uint32_t replica_node);
/* Sends an ended run to these nodes: as its new replica nodes, or with `whole` as its new owner.
 * Returns false if the run has been retried since this record. After true, the caller must call
 * runs_end_replica_move(). */
bool runs_begin_replica_move(struct node *n, const struct run *run, const uint32_t *to, size_t len,
                             bool whole);
void runs_end_replica_move(struct node *n, struct ulid id);
/* The same for a move that has failed: what is still to be sent names the stored replica nodes. */
void runs_abandon_replica_move(struct node *n, const struct run *run);
bool runs_replication_is_confirmed(const struct node *n, struct ulid id, uint32_t replica_node);
/* Has the node refused a file of the run for lack of room, and not taken it since? */
bool runs_replication_lacks_room(const struct node *n, struct ulid id, uint32_t replica_node);
/* Copies the nodes for which that is not so to ret, and returns their number. */
size_t runs_keep_nodes_with_room(const struct node *n, struct ulid id, const uint32_t *ids,
                                 size_t len, uint32_t *ret);
/* Tells a former replica node of an ended run to drop its replica. */
void runs_drop_replica_on_node(struct node *n, const struct run *run, uint32_t replica_node);
void runs_replication_tick(struct node *n);
void runs_replication_on_member_changed(struct node *n, uint32_t id, bool came);
void runs_replications_free(struct node *n);
struct runs_replication *runs_replication_find(const struct node *n, struct ulid id);
/* c may be NULL. */
struct runs_replication_at *runs_replication_find_node(struct runs_replication *c,
                                                       uint32_t replica_node);
/* Fills c->record from the queue if it is empty. Returns false if the run is not there. */
bool runs_replication_load_record(struct runs_replication *c);
/* Returns the hash of the run's newest record, or 0 if the run is not in the queue. */
uint64_t runs_replication_get_hash(struct runs_replication *c);
/* Stores whether the replica nodes have a run's large result. If not, it is sent after a restart.
 */
void runs_note_result_replicated(struct node *n, struct ulid id, bool is_replicated);
/* Call when the replica node has confirmed everything that it was sent. */
void runs_replication_on_ack(struct runs_replication_at *h);
/* Call when the replica node could not be reached, or has responded with an error. */
void runs_replication_on_failure(struct runs_replication_at *h);
/* Deletes a run that has not started from the store and the replica nodes. May free c. */
void runs_replication_delete_run(struct runs_replication *c, const struct run *run);
void runs_replication_free(struct runs_replication *c);

/* -- uv_send.c -- */
void runs_senders_init(struct node *n);
void runs_senders_free(struct node *n);
/* Ends pauses after timeouts, and frees the idle senders to nodes that are forgotten. */
void runs_senders_tick(struct node *n);
void runs_queue_replica_send(struct runs_replication_at *h,
                             bool soon); /* queues the record for sending */
/* Has the node confirm an unchanged record. The record is sent only if its hash differs there. */
void runs_queue_replica_check(struct runs_replication_at *h);
/* Returns the digest of the unfinished runs whose newest record that node has confirmed. */
const struct peer_digest *runs_get_confirmed_digest(struct node *n, uint32_t replica_node);
void runs_resume_sending_to_node(struct node *n, uint32_t replica_node);
/* Records how long a request to a member took, which was sent at since_ms and has now completed or
 * failed. A slow member (slow disk, or hanging) is remembered for a minute. */
void runs_record_peer_latency(struct node *n, uint32_t replica_node, uint64_t since_ms);
/* Moves the nodes that lately took longer than most_ms to the end of `ids`. Returns the number of
 * the remaining, quick nodes. */
size_t runs_sort_slow_nodes_last(const struct node *n, uint32_t *ids, size_t len, uint64_t most_ms);
bool runs_has_last_send_failed(const struct node *n, uint32_t replica_node);
/* Has the node refused a file for lack of room in the last minute or so? */
bool runs_has_node_refused_file(struct node *n, uint32_t replica_node);
void runs_dequeue_replica_send(struct runs_replication_at *h);

/* -- uv_linked.c -- */
/* Keeps the output of a remote attempt for a while, if it is large or a job takes it as its
 * payload. */
void runs_cache_output_for_next_job(struct node *n, const struct run *run, const char *owner);
/* Makes such an output the payload of an offered run, if it is still kept. */
void runs_use_cached_output_as_payload(struct node *n, const struct peer_offer *offer,
                                       const char *owner);
/* Names the large output that a submit's payload is. `bytes` is 0 if there is none. */
struct peer_link runs_find_payload_source_output(const struct runs_submit_args *s);

/* -- uv_ahead.c -- */
void runs_early_payloads_init(struct node *n);
void runs_expire_early_payloads(struct node *n);
/* Call these two functions before and after the store writes a record whose payload was sent ahead
 * of it. */
void runs_begin_storing_early_payload(struct node *n, struct ulid id);
void runs_end_storing_early_payload(struct node *n, const struct job_replica *v, bool is_stored);
/* Links a payload that was sent ahead into db/copies. Call it on a pool thread, between
 * runs_begin_storing_early_payload() and runs_end_storing_early_payload(). Returns false if the
 * payload is missing or incomplete. */
bool runs_link_early_payload(const struct node_dirs *dirs, struct ulid id, uint64_t bytes);

/* -- uv_refused.c -- */
void runs_remember_refused_run(const struct runs_replication *c);
bool runs_was_run_refused(const struct node *n, struct ulid id);

/* -- uv_confirm.c -- */
/* Calls fn from the loop: with true when the run is known to be this node's, or with false when
 * another node owns it. `run` has failed, or is about to start. */
void runs_confirm_ownership(struct node *n, struct scope *scope, const struct run *run,
                            runs_confirmed_fn *fn, void *arg);

/* -- uv_start_once.c -- */
/* Records that the attempt of a run that starts only once is about to begin, with its launch_boot.
 * Calls fn from the loop, with true if the program may be launched. */
void runs_record_only_start(struct node *n, struct scope *scope, const struct run *attempt,
                            runs_confirmed_fn *fn, void *arg);

/* -- uv_owed.c -- */

void runs_send_owed_records(struct node *n, uint32_t member);
/* Call before an end is stored. A replica node with this epoch's unfinished record asks for the
 * end by itself. Any other would never get it if this node crashed before sending it. */
void runs_owe_end_to_new_replica_nodes(struct node *n, const struct run *run);

#endif
