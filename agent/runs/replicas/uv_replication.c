/*
 * The owner's side of replication: tracks the replicas of this node's runs.
 *
 *   accepted ─┬─ store ──────────────────────┬─> both have the run: the client gets its response
 *             └─ replica nodes, in parallel ─┘
 *                  └─ one fails ─> the next in the run's order ─> none left: fewer replicas,
 *                                  or, below store.replicas_min, the run is refused and deleted
 *   changed ──> sent soon ── end stored ──> sent at once ──> all have confirmed: the entry is freed
 *   the replica loop names another node ──> that node gets record, document, payload, output
 */
#include <errno.h>
#include <string.h>

#include "agent/jobs/uv_store_replicas.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"

enum { RECORD_MAX = 64 * 1024 };

struct runs_replication *runs_replication_find(const struct node *n, struct ulid id)
{
    return map_get(&n->replicas->by_run, ulid_key(&id));
}

struct runs_replication_at *runs_replication_find_node(struct runs_replication *c,
                                                       uint32_t replica_node)
{
    for (unsigned i = 0; c != NULL && i < c->n; i++) {
        if (c->to[i].id == replica_node) {
            return &c->to[i];
        }
    }
    return NULL;
}

/* ---- the list of struct runs_replication, one entry per run ---- */

static void add_replica_node(struct runs_replication *c, uint32_t replica_node, bool has)
{
    /* Allocated on demand: a lone node's runs have no replicas, and a million of them may be
     * waiting. */
    if (c->to == NULL) {
        c->to = mem_calloc(RUN_REPLICA_NODES_MAX, sizeof(*c->to));
    }
    struct runs_replication_at *h = &c->to[c->n++];

    *h = (struct runs_replication_at){ .copy = c, .id = replica_node, .has = has };
    list_init(&h->link);
}

/* Finds or adds the entry for a replica node. If the array is full, the node replaces an absent
 * node, or else any node that is not in `keep`. Returns NULL if no node can be replaced. */
static struct runs_replication_at *find_or_add_replica_node(struct runs_replication *c,
                                                            uint32_t replica_node, bool has,
                                                            const uint32_t *keep, size_t keep_len)
{
    struct runs_replication_at *h = runs_replication_find_node(c, replica_node);

    if (h != NULL && !h->drop) {
        return h;
    }
    if (h == NULL && c->n < RUN_REPLICA_NODES_MAX) {
        add_replica_node(c, replica_node, has);
        return &c->to[c->n - 1];
    }
    has = has && h == NULL; /* a node that was told to drop its replica may have done so */
    for (int alive = 0; alive <= 1; alive++) {
        for (unsigned k = 0; k < c->n && h == NULL; k++) {
            const bool is_alive = member_find_live_by_id(c->node, c->to[k].id) != NULL;
            if (is_alive == (alive != 0) && !runs_id_list_contains(keep, keep_len, c->to[k].id)) {
                h = &c->to[k];
            }
        }
    }
    if (h != NULL) {
        runs_dequeue_replica_send(h);
        *h = (struct runs_replication_at){ .copy = c, .id = replica_node, .has = has };
        list_init(&h->link);
    }
    return h;
}

/* Adds the replica nodes that the record lists to the entry. */
static void sync_replica_nodes(struct runs_replication *c, const struct run *run, bool has)
{
    c->node->replicas->are_entries_changed = true;
    for (size_t i = 0; i < run->replica_nodes_len; i++) {
        (void)find_or_add_replica_node(c, run->replica_nodes[i], has, run->replica_nodes,
                                       run->replica_nodes_len);
    }
    for (unsigned i = 0; i < c->n; i++) {
        c->to[i].is_listed =
            runs_id_list_contains(run->replica_nodes, run->replica_nodes_len, c->to[i].id);
    }
}

static struct runs_replication *runs_replication_new(struct node *n, const struct run *run,
                                                     bool has)
{
    struct runs_replication *c = mem_zalloc(sizeof(*c));

    c->node = n;
    c->id = run->id;
    c->batch_index = run->batch_index;
    c->is_from_after_restore = roster_get_restore_time_us(n) != 0;
    buf_init(&c->record, RECORD_MAX);
    sync_replica_nodes(c, run, has);
    list_push_back(&n->replicas->list, &c->link);
    const int added = map_add(&n->replicas->by_run, ulid_key(&c->id), c);
    INSIST(added == 0);
    return c;
}

void runs_replication_free(struct runs_replication *c)
{
    struct node *n = c->node;

    for (unsigned i = 0; i < c->n; i++) {
        runs_dequeue_replica_send(&c->to[i]);
        n->replicas->changed |= c->to[i].lacks_room;
    }
    if (c->ended) {
        n->replicas->pending--;
    }
    (void)map_remove(&n->replicas->by_run, ulid_key(&c->id));
    list_remove(&c->link);
    buf_release(&c->record);
    mem_free(c->run);
    mem_free(c->to);
    mem_free(c->linked);
    mem_free(c);
}

static void serialize_record(struct runs_replication *c, const struct run *run)
{
    struct json_w w;

    buf_reset(&c->record);
    json_w_init(&w, &c->record, false);
    run_to_record(&w, run);
    INSIST(buf_error(&c->record) == 0);
    c->is_own = run_owner(run) == c->node->id32;
    c->hash = run_is_ended(run) ? 0 : job_replica_hash_record(buf_str(&c->record));
    c->payload_bytes = run->payload_bytes;
    c->output_bytes = run->output_bytes;
    c->log_bytes = run->log_bytes;
    c->files_bytes = run->files_bytes;
    c->has_large_result = run_is_ended(run) && runs_has_large_result(run);
    c->epoch = run->epoch;
    c->attempt = run->attempt;
    c->ended_us = run->ended_us;
    c->is_output_taken = runs_is_output_read_by_follower(c->node, run, false);
    c->are_files_taken = runs_is_output_read_by_follower(c->node, run, true);
}

static void queue_send_to_all_replicas(struct runs_replication *c, bool soon)
{
    for (unsigned i = 0; i < c->n; i++) {
        runs_queue_replica_send(&c->to[i], soon);
    }
}

static bool are_all_replicas_current(const struct runs_replication *c)
{
    for (unsigned i = 0; i < c->n; i++) {
        if (c->to[i].dirty || c->to[i].sending) {
            return false;
        }
    }
    return true;
}

/* ---- accepting ---- */

/* `ids` lists `quick` preferred nodes, and then the slow nodes. Moves a slow node among the
 * preferred nodes if it adds a zone that a run's copies need, unless the last request to that node
 * has failed. Returns the new number of preferred nodes. */
static size_t prefer_nodes_of_unused_zones(const struct node *n, uint32_t *ids, size_t len,
                                           size_t quick)
{
    for (size_t i = quick; i < len; i++) {
        const uint32_t id = ids[i];
        if (roster_get_zone(n, id)[0] != '\0' && !runs_has_last_send_failed(n, id)) {
            ids[i] = ids[quick];
            ids[quick] = id;
            quick += runs_count_replica_zones(n, ids, quick + 1) >
                     runs_count_replica_zones(n, ids, quick);
        }
    }
    return quick;
}

/* Gets up to `want` nodes that could take a replica of the run, in order of preference, with slow
 * nodes last. Returns their number. */
static size_t rank_replica_nodes(const struct node *n, const struct run *run, uint32_t *ret,
                                 size_t want)
{
    const struct ulid batch = run_batch(run);
    const struct ulid pipeline = run_get_pipeline(run);
    uint32_t live[MEMBER_IDS_MAX];
    size_t all = runs_list_replica_candidates(n, live);
    size_t quick = runs_sort_slow_nodes_last(n, live, all, RUNS_SLOW_MS);

    quick = prefer_nodes_of_unused_zones(n, live, all, quick);
    size_t len = runs_get_replica_nodes(n, run->id, batch, pipeline, live, quick, ret, want);

    return len + runs_get_replica_nodes(n, run->id, batch, pipeline, live + quick, all - quick,
                                        ret + len, want - len);
}

bool runs_is_replica_node_in_record(const struct runs_replication_at *h)
{
    /* While the run is being accepted, its record is written from the entries. */
    return !h->drop && (h->is_listed || h->copy->run != NULL);
}

static bool is_replica_node(struct runs_replication *c, uint32_t id)
{
    const struct runs_replication_at *h = runs_replication_find_node(c, id);

    return h != NULL && runs_is_replica_node_in_record(h);
}

/* Returns the most preferred node for a replica of the run that does not have one yet, or 0. If the
 * node `failed` is among the preferred nodes, only those after it are considered. */
static uint32_t pick_next_replica_node(struct runs_replication *c, uint32_t failed)
{
    struct node *n = c->node;
    uint32_t order[RUN_REPLICA_NODES_MAX];
    uint32_t next = 0;
    struct run queued;

    if (c->run == NULL && !job_core_run(get_run_queue(n), c->id, &queued)) {
        return 0;
    }
    const size_t have =
        rank_replica_nodes(n, c->run != NULL ? c->run : &queued, order, ARRAY_LEN(order));
    for (size_t i = 0; i < have; i++) {
        if (order[i] == failed) {
            next = 0;
        } else if (next == 0 && !is_replica_node(c, order[i])) {
            next = order[i];
        }
    }
    return next;
}

static void write_replica_nodes(const struct runs_replication *c, struct run *run)
{
    memset(run->replica_nodes, 0, sizeof(run->replica_nodes));
    run->replica_nodes_len = (uint8_t)c->n;
    for (unsigned i = 0; i < c->n; i++) {
        run->replica_nodes[i] = c->to[i].id;
    }
}

struct forgetting {
    struct node *node;
    struct ulid id;
    bool of_batch;
};

/* Removes a refused run's payload once the store has deleted its record. It must be in this order,
 * because a stored run without its payload would show as a failure. */
static void on_refused_run_deleted(void *arg, int status)
{
    struct forgetting f = *(struct forgetting *)arg;
    char id[ULID_TEXT_CAP];

    (void)scope_end(scope_of(arg));
    f.node->runs->batches.forgetting -= f.of_batch ? 1 : 0;
    if (status != 0) {
        log_error("cannot remove a refused run from the database: %s", err_name(status));
    } else {
        files_remove(f.node->dirs.spool, ulid_format(f.id, id));
    }
}

static void delete_refused_run(struct runs_replication *c)
{
    struct node *n = c->node;
    struct forgetting *f = scope_open(&n->scope, sizeof(*f), NULL);

    *f = (struct forgetting){ .node = n, .id = c->id, .of_batch = c->batch_index != 0 };
    n->runs->batches.forgetting += f->of_batch ? 1 : 0;
    if (c->status == 0) {
        job_store_forget(n->store, scope_of(f), c->id, on_refused_run_deleted, f);
    } else {
        on_refused_run_deleted(f, 0); /* the store never had the record */
    }
}

void runs_replication_delete_run(struct runs_replication *c, const struct run *run)
{
    serialize_record(c, run);
    delete_refused_run(c);
    c->run = mem_free(c->run);
    c->gone = c->ended = true;
    c->hold = RUNS_HOLD_NONE;
    c->node->replicas->pending++;
    queue_send_to_all_replicas(c, true);
    if (c->n == 0) {
        runs_replication_free(c);
    }
}

/* Refuses a run that is being accepted, and deletes it everywhere. No client was told that it is
 * accepted. */
static void refuse_run(struct runs_replication *c, int status)
{
    struct node *n = c->node;
    struct job_event ev = { .type = JOB_EV_STORED, .id = c->id, .seq = c->seq, .status = status };

    if (c->moved || !are_all_replicas_current(c)) {
        runs_remember_refused_run(c);
    }
    runs_replication_delete_run(c, c->run);
    n->replicas->on_event(n, &ev);
}

/* Accepts or refuses the run once the store and all replica nodes have responded. */
static void accept_or_refuse_run(struct runs_replication *c)
{
    struct node *n = c->node;
    size_t have = 0;

    for (unsigned i = 0; i < c->n; i++) {
        if (!c->to[i].has && (c->status == 0 || !c->stored)) {
            return;
        }
        have += c->to[i].has ? 1 : 0;
    }
    if (!c->stored) {
        return;
    }
    if (c->status != 0) {
        refuse_run(c, c->status);
        return;
    }
    if (!job_replica_enough(have, n->settings.store.replicas_min)) {
        CODE_PROBE(replicas_too_few_to_accept);
        refuse_run(c, -EHOSTUNREACH);
        return;
    }
    if (runs_is_run_of_firing(c->run) &&
        ((have == 0 && fitness_may_be_cut_off(n)) || runs_is_held_by_split(n, c->run))) {
        /* The other side knows no run for this firing, and makes its own. */
        refuse_run(c, -ENETUNREACH);
        return;
    }
    struct job_event ev = { .type = JOB_EV_STORED, .id = c->id, .seq = c->seq };
    struct job_event replica_nodes = { .type = JOB_EV_REPLICA_NODES, .id = c->id };
    struct run run = *c->run;
    bool moved = c->moved;
    write_replica_nodes(c, &run);
    c->run = mem_free(c->run);
    c->moved = false;
    if (are_all_replicas_current(c)) {
        buf_release(&c->record);
    }
    replica_nodes.run = &run;
    n->replicas->on_event(n, &ev);
    if (moved) {
        n->replicas->on_event(n, &replica_nodes);
    }
    c = runs_replication_find(n, run.id);
    if (c != NULL && !job_core_run(get_run_queue(n), run.id, &run)) {
        runs_replication_free(c); /* another node has taken the run over meanwhile */
    }
}

void runs_replicate_new_run(struct node *n, const struct run *run, uint64_t seq,
                            const struct peer_link *linked, bool has_key)
{
    struct runs_replication *c = runs_replication_find(n, run->id);

    /* A refused line of a batch, or run with a key, is submitted again under the same id, perhaps
     * before a slow replica node has received the refusal. The new record replaces that pending
     * message. */
    if (c != NULL) {
        INSIST(c->run == NULL);
        runs_replication_free(c);
    }
    c = runs_replication_new(n, run, false);
    c->run = mem_dup(run, sizeof(*run));
    c->seq = seq;
    c->has_key = has_key;
    if (linked->bytes != 0) {
        c->linked = mem_dup(linked, sizeof(*linked));
        c->linked->run = run->id;
    }
    if (c->n != 0) {
        serialize_record(c, run);
        queue_send_to_all_replicas(c, true);
    }
    /* The replica nodes were chosen before the run's idempotency key was claimed, which takes time.
     * Replace those that have died since, because no further event will report them. */
    for (unsigned i = 0; i < c->n;) {
        if (member_find_live_by_id(n, c->to[i].id) == NULL) {
            runs_replication_on_failure(&c->to[i]);
        } else {
            i++;
        }
    }
}

void runs_replication_on_new_run_stored(struct node *n, struct ulid id, int status)
{
    struct runs_replication *c = runs_replication_find(n, id);

    INSIST(c != NULL && c->run != NULL);
    c->stored = true;
    c->status = status;
    accept_or_refuse_run(c);
}

bool runs_is_acceptance_pending(const struct node *n, struct ulid id)
{
    const struct runs_replication *c = runs_replication_find(n, id);

    return c != NULL && c->run != NULL;
}

static void on_result_mark_stored(void *arg, int status)
{
    if (status != 0 && base_may_warn(arg)) {
        log_warn("cannot record whether a large result has its replicas: %s", err_name(status));
    }
}

void runs_note_result_replicated(struct node *n, struct ulid id, bool is_replicated)
{
    job_store_note_files_sent(n->store, &n->scope, id,
                              is_replicated ? n->id32 : JOB_FILES_UNREPLICATED,
                              on_result_mark_stored, n);
}

void runs_replication_on_ack(struct runs_replication_at *h)
{
    struct runs_replication *c = h->copy;

    h->has = true;
    c->node->replicas->changed |= h->lacks_room;
    h->lacks_room = false;
    if (c->run != NULL) {
        accept_or_refuse_run(c);
    } else if (are_all_replicas_current(c)) {
        c->adopted = false;
        if (c->owes_result && c->has_large_result && !c->gone) {
            runs_note_result_replicated(c->node, c->id, true);
        }
        if (c->ended) {
            runs_replication_free(c);
        } else {
            buf_release(&c->record);
        }
    }
}

void runs_replication_on_failure(struct runs_replication_at *h)
{
    struct runs_replication *c = h->copy;

    if (h->comparison == RUNS_COMPARISON_ASKED) {
        h->comparison = RUNS_COMPARISON_FAILED;
    }
    if (c->run == NULL && h->is_check) {
        runs_queue_replica_check(h);
        return;
    }
    if (c->run == NULL) {
        runs_queue_replica_send(h, false); /* resend when the node is reachable again */
        return;
    }
    runs_dequeue_replica_send(h);
    uint32_t next = pick_next_replica_node(c, h->id);
    if (next != 0) {
        CODE_PROBE(replica_node_replaced_in_acceptance);
        *h = (struct runs_replication_at){ .copy = c, .id = next, .is_listed = true };
        list_init(&h->link);
    } else {
        unsigned at = (unsigned)(h - c->to);
        for (unsigned i = at; i + 1 < c->n; i++) {
            /* the copy keeps `sending`, so a pending response still matches */
            struct runs_replication_at moved = c->to[i + 1];
            runs_dequeue_replica_send(&c->to[i + 1]);
            c->to[i] = moved;
            c->to[i].confirmed_hash = 0;
            list_init(&c->to[i].link);
            if (moved.dirty) {
                runs_queue_replica_send(&c->to[i], true);
            }
        }
        c->n--;
    }
    c->moved = true;
    write_replica_nodes(c, c->run);
    serialize_record(c, c->run);
    if (next != 0) {
        runs_queue_replica_send(h, true);
    } else {
        accept_or_refuse_run(c);
    }
}

void runs_replication_choose_nodes(const struct node *n, struct run *run)
{
    run->replica_nodes_len = (uint8_t)rank_replica_nodes(n, run, run->replica_nodes,
                                                         (size_t)n->settings.store.replicas - 1);
}

bool runs_has_enough_replica_nodes(const struct node *n)
{
    uint32_t takers[MEMBER_IDS_MAX];

    return n->settings.store.replicas_min <= 1 ||
           job_replica_enough(runs_list_replica_candidates(n, takers),
                              n->settings.store.replicas_min);
}

/* ---- changes ---- */

/* Gets the run's record as other nodes may see it. */
static bool get_current_record(const struct node *n, struct ulid id, struct run *ret)
{
    if (!job_core_run(get_run_queue(n), id, ret)) {
        return false;
    }
    if (run_is_ended(ret)) {
        run_before_end(ret); /* hide that the run has ended until that is durable here */
    }
    return true;
}

bool runs_replication_load_record(struct runs_replication *c)
{
    struct run now;

    if (c->record.len == 0 && get_current_record(c->node, c->id, &now)) {
        serialize_record(c, &now);
    }
    return c->record.len != 0;
}

uint64_t runs_replication_get_hash(struct runs_replication *c)
{
    if (c->hash == 0 && c->record.len == 0 && runs_replication_load_record(c)) {
        buf_release(&c->record);
    }
    return c->hash;
}

/* Could the run have more replica nodes that count, or replica nodes in more zones? */
static bool lacks_replica_nodes(const struct node *n, const struct run *run)
{
    uint32_t takers[MEMBER_IDS_MAX];
    uint32_t good[RUN_REPLICA_NODES_MAX];
    const size_t len = runs_list_replica_candidates(n, takers);
    size_t have = 0;

    for (size_t i = 0; i < run->replica_nodes_len; i++) {
        if (roster_is_valid_replica_node(n, run->replica_nodes[i])) {
            good[have++] = run->replica_nodes[i];
        }
    }
    return (have + 1 < n->settings.store.replicas && have < len) ||
           runs_count_replica_zones(n, good, have) < runs_count_replica_zones(n, takers, len);
}

void runs_replicate_changed_record(struct node *n, const struct run *run)
{
    struct runs_replication *c = runs_replication_find(n, run->id);
    bool ended = run_is_ended(run);

    roster_note_store_change(n);
    if (ended && (n->replicas->leave != NULL || lacks_replica_nodes(n, run))) {
        n->replicas->changed = true;
    }
    if (c == NULL && (run->replica_nodes_len != 0 || !ended)) {
        c = runs_replication_new(n, run, true);
    }
    if (c == NULL || c->run != NULL) {
        return;
    }
    sync_replica_nodes(c, run, false);
    if (ended != c->ended) {
        n->replicas->pending += ended ? 1 : (size_t)-1;
        c->ended = ended;
        c->hold = RUNS_HOLD_NONE;
    }
    for (unsigned i = 0; i < c->n; i++) {
        /* keep only the payload's bit: output files that were sent belong to another attempt */
        c->to[i].files &= 1;
        c->to[i].link_asked &= 1;
        c->to[i].has_end = false;
        c->to[i].whole = c->to[i].whole && ended;
    }
    c->owes_result = ended;
    if (c->n != 0) {
        serialize_record(c, run);
        queue_send_to_all_replicas(c, ended || c->adopted);
    } else if (ended) {
        runs_replication_free(c);
    } else {
        c->hash = 0;
    }
}

/* Creates the replication state for sending a run's record just once, at first without any replica
 * node. It is freed as soon as the nodes that the caller adds have confirmed. */
static struct runs_replication *create_temporary_replication(struct node *n, const struct run *run)
{
    struct run only = *run;

    only.replica_nodes_len = 0;
    struct runs_replication *c = runs_replication_new(n, &only, true);
    c->ended = true;
    n->replicas->pending++;
    return c;
}

void runs_replication_send_outbox(struct node *n, const struct run *run)
{
    struct runs_replication *c = runs_replication_find(n, run->id);

    if (c == NULL && run->replica_nodes_len != 0) {
        c = create_temporary_replication(n, run);
        sync_replica_nodes(c, run, true);
        for (unsigned i = 0; i < c->n; i++) {
            c->to[i].files = ~0U;
        }
    }
    if (c != NULL && c->ended && !c->gone && c->epoch <= run->epoch) {
        struct run reported = *run;
        if (c->moving) { /* use the replica nodes that uv_repair.c has just chosen */
            write_replica_nodes(c, &reported);
        }
        sync_replica_nodes(c, run, false);
        serialize_record(c, &reported);
        queue_send_to_all_replicas(c, true);
    }
}

bool runs_is_ended_run_still_in_queue(const struct node *n, const struct run *end)
{
    struct run now;

    return run_is_ended(end) && !runs_is_acceptance_pending(n, end->id) &&
           job_core_run(get_run_queue(n), end->id, &now) && !run_is_ended(&now) &&
           now.epoch <= end->epoch;
}

void runs_replicate_recovered_run(struct node *n, const struct run *run)
{
    if (runs_replication_find(n, run->id) == NULL) {
        runs_replication_new(n, run, true)->is_from_after_restore = false;
    }
}

void runs_replication_verify_ownership(struct runs_replication *c)
{
    for (unsigned i = 0; c != NULL && c->run == NULL && i < c->n; i++) {
        c->is_doubted = true;
        c->to[i].comparison = RUNS_COMPARISON_ASKED;
        runs_queue_replica_check(&c->to[i]);
    }
}

void runs_replicate_adopted_run(struct node *n, const struct run *run)
{
    struct runs_replication *c = runs_replication_find(n, run->id);

    c = c != NULL ? c : runs_replication_new(n, run, false);
    c->adopted = true;
    runs_replicate_changed_record(n, run);
}

/* A former replica node must hear of that at once. If it has the end without the result, it would
 * otherwise take the run over from the node that has both. */
static void skip_refused_files(struct runs_replication_at *h)
{
    if (h->lacks_room && h->has && !h->sending) {
        h->files = ~0U;
        runs_dequeue_replica_send(h);
    }
}

void runs_replication_send_record(struct node *n, const struct run *run, uint32_t replica_node)
{
    struct runs_replication *c = runs_replication_find(n, run->id);

    c = c != NULL ? c : create_temporary_replication(n, run);
    if (c->ended && !c->gone) {
        serialize_record(c, run);
    }
    struct runs_replication_at *h = runs_replication_find_node(c, replica_node);
    if (h == NULL && c->n < RUN_REPLICA_NODES_MAX) {
        add_replica_node(c, replica_node, true);
        h = &c->to[c->n - 1];
    }
    if (h != NULL && c->run == NULL && (c->record.len != 0 || !c->ended)) {
        struct run now;
        if (!runs_id_list_contains(run->replica_nodes, run->replica_nodes_len, replica_node)) {
            skip_refused_files(h);
        }
        if (!c->ended && get_current_record(n, c->id, &now)) {
            serialize_record(c, &now);
        }
        if (c->record.len != 0) {
            runs_queue_replica_send(h, true);
        }
    }
}

void runs_announce_adoption(struct node *n, const struct run *run, const struct run *before)
{
    for (size_t i = 0; i <= before->replica_nodes_len; i++) {
        const uint32_t id =
            i < before->replica_nodes_len ? before->replica_nodes[i] : run_owner(before);
        if (member_find_live_by_id(n, id) == NULL) {
            continue;
        }
        runs_replication_send_record(n, run, id);
        struct runs_replication *c = runs_replication_find(n, run->id);
        INSIST(c != NULL);
        struct runs_replication_at *h = runs_replication_find_node(c, id);
        c->adopted = true;
        if (h != NULL && run_is_ended(run)) {
            h->files = ~0U; /* the node already has the files */
        }
    }
    n->replicas->changed = n->replicas->changed || run_is_ended(run) || run_is_batch(run);
}

size_t runs_replication_count_unsent(const struct node *n)
{
    size_t len = 0;

    LIST_EACH (pos, &n->replicas->list) {
        const struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        bool untold = false;
        for (unsigned i = 0; i < c->n && c->run == NULL && !c->gone && !untold; i++) {
            const struct runs_replication_at *h = &c->to[i];
            untold = (h->dirty || h->sending) && (c->adopted || !h->has) && !h->lacks_room &&
                     member_find_live_by_id(n, h->id) != NULL;
        }
        len += untold ? 1 : 0;
    }
    return len;
}

/* ---- changing a run's replica nodes ---- */

void runs_replication_add_node(struct node *n, struct ulid id, uint32_t replica_node)
{
    uint32_t good[RUN_REPLICA_NODES_MAX];
    struct run run;
    struct job_event ev = { .type = JOB_EV_REPLICA_NODES, .id = id, .run = &run };
    size_t len = 0;

    if (!job_core_run(get_run_queue(n), id, &run) || run_is_ended(&run)) {
        return;
    }
    for (size_t i = 0; i < run.replica_nodes_len; i++) {
        const struct member *m = member_find_live_by_id(n, run.replica_nodes[i]);
        if (m != NULL && roster_is_valid_replica_node(n, m->id)) {
            good[len++] = m->id;
        }
    }
    if (job_replica_add_node(&run, replica_node, good, len)) {
        n->replicas->changed = n->replicas->changed || run_is_batch(&run);
        n->replicas->on_event(n, &ev);
    }
}

bool runs_add_next_replica_node(struct node *n, struct ulid id)
{
    struct runs_replication *c = runs_replication_find(n, id);
    const uint32_t next = c != NULL ? pick_next_replica_node(c, 0) : 0;

    if (next != 0) {
        runs_replication_add_node(n, id, next);
    }
    return next != 0;
}

/* Finds or creates the replication state of an ended run. Returns NULL if the run has been retried
 * since this record. */
static struct runs_replication *get_ended_run_replication(struct node *n, const struct run *run)
{
    struct runs_replication *c = runs_replication_find(n, run->id);
    struct run now;

    if (job_core_run(get_run_queue(n), run->id, &now) ||
        (c != NULL && (!c->ended || c->gone || c->epoch > run->epoch))) {
        return NULL;
    }
    return c != NULL ? c : create_temporary_replication(n, run);
}

bool runs_begin_replica_move(struct node *n, const struct run *run, const uint32_t *to, size_t len,
                             bool whole)
{
    struct runs_replication *c = get_ended_run_replication(n, run);
    struct run next = *run;

    if (c == NULL) {
        return false;
    }
    if (!whole) {
        run_set_replica_nodes(&next, to, len);
    }
    serialize_record(c, &next);
    c->moving = true;
    c->owes_result |= !whole;
    for (size_t i = 0; i < len; i++) {
        const bool has = to[i] == run_owner(run) ||
                         runs_id_list_contains(run->replica_nodes, run->replica_nodes_len, to[i]);
        struct runs_replication_at *h = find_or_add_replica_node(c, to[i], has, to, len);
        INSIST(h != NULL);
        h->whole = whole;
        h->files = whole ? h->files & 1 : h->files;
        runs_queue_replica_send(h, true);
    }
    return true;
}

void runs_end_replica_move(struct node *n, struct ulid id)
{
    struct runs_replication *c = runs_replication_find(n, id);
    char key[ULID_TEXT_CAP];

    if (c != NULL) {
        c->moving = false;
    } else {
        docs_drop(&n->runs->docs, str_of(ulid_format(id, key)));
    }
}

void runs_abandon_replica_move(struct node *n, const struct run *run)
{
    struct runs_replication *c = runs_replication_find(n, run->id);

    if (c != NULL && c->moving && c->ended && !c->gone && c->epoch == run->epoch) {
        serialize_record(c, run);
    }
    runs_end_replica_move(n, run->id);
}

bool runs_replication_is_confirmed(const struct node *n, struct ulid id, uint32_t replica_node)
{
    struct runs_replication *c = runs_replication_find(n, id);
    const struct runs_replication_at *h = runs_replication_find_node(c, replica_node);

    return c == NULL || (h != NULL && h->has && !h->dirty && !h->sending && !h->drop);
}

bool runs_replication_lacks_room(const struct node *n, struct ulid id, uint32_t replica_node)
{
    return runs_keep_nodes_with_room(n, id, &replica_node, 1, &(uint32_t){ 0 }) == 0;
}

size_t runs_keep_nodes_with_room(const struct node *n, struct ulid id, const uint32_t *ids,
                                 size_t len, uint32_t *ret)
{
    struct runs_replication *c = runs_replication_find(n, id);
    size_t kept = 0;

    for (size_t i = 0; i < len; i++) {
        const struct runs_replication_at *h = runs_replication_find_node(c, ids[i]);
        if (h == NULL || !h->lacks_room || h->drop) {
            ret[kept++] = ids[i];
        }
    }
    return kept;
}

void runs_drop_replica_on_node(struct node *n, const struct run *run, uint32_t replica_node)
{
    struct runs_replication *c = get_ended_run_replication(n, run);

    if (c == NULL) {
        return;
    }
    if (c->record.len == 0) {
        serialize_record(c, run);
    }
    struct runs_replication_at *h =
        find_or_add_replica_node(c, replica_node, true, run->replica_nodes, run->replica_nodes_len);
    if (h != NULL) {
        h->has = h->drop = true;
        skip_refused_files(h);
        runs_queue_replica_send(h, true);
    }
}

/* ---- members ---- */

/* Call in a minority. The majority knows no run for a firing that no replica node has, and soon
 * passes its key to a run of its own. Sending a large payload may not time out before that. */
static void refuse_unreplicated_firings(struct node *n)
{
    for (struct list *pos = n->replicas->list.prev; pos != &n->replicas->list;) {
        struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        bool is_replicated = false;
        pos = pos->prev;
        for (unsigned i = 0; i < c->n; i++) {
            is_replicated |= c->to[i].has;
        }
        if (c->run != NULL && c->stored && !is_replicated && runs_is_run_of_firing(c->run)) {
            refuse_run(c, -ENETUNREACH);
            pos = n->replicas->list.prev; /* start over: the next entry may have been freed */
        }
    }
}

void runs_replication_tick(struct node *n)
{
    if (fitness_is_in_minority(n)) {
        refuse_unreplicated_firings(n);
    }
    LIST_EACH_SAFE (pos, &n->replicas->list) {
        struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        if (n->replicas->pending <= RUNS_REPLICATION_PENDING_MAX) {
            return;
        }
        if (c->ended && !c->moving) {
            telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("copies"), 1);
            runs_replication_free(c);
        }
    }
}

/* Replaces a replica node that has gone, for the runs that are still being accepted. */
static void replace_lost_replica_node(struct node *n, uint32_t id)
{
    for (struct list *pos = n->replicas->list.prev;
         pos != &n->replicas->list;) { /* backwards, because new runs are at the end */
        struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        struct runs_replication_at *h = c->run != NULL ? runs_replication_find_node(c, id) : NULL;
        pos = pos->prev;
        if (h != NULL && !h->has) {
            runs_replication_on_failure(h);
            pos = n->replicas->list.prev; /* start over: the next entry may have been freed */
        }
    }
}

void runs_replication_on_member_changed(struct node *n, uint32_t id, bool came)
{
    if (!came) {
        replace_lost_replica_node(n, id);
        return;
    }
    LIST_EACH (pos, &n->replicas->list) {
        struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        struct runs_replication_at *h = runs_replication_find_node(c, id);
        if (h != NULL) {
            runs_queue_replica_check(h);
        } else if (ulid_node(c->id) == id && c->n < RUN_REPLICA_NODES_MAX) {
            /* The node that first accepted the run has to learn that it no longer owns it. */
            add_replica_node(c, id, true);
            runs_queue_replica_send(&c->to[c->n - 1], true);
        }
    }
    runs_resume_sending_to_node(n, id);
}

void runs_replications_free(struct node *n)
{
    while (!list_empty(&n->replicas->list)) {
        runs_replication_free(LIST_ITEM(n->replicas->list.next, struct runs_replication, link));
    }
    map_release(&n->replicas->by_run);
}
