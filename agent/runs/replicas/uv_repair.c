/*
 * The replica loop, which restores missing replicas. Unfinished runs are in memory, and are checked
 * four times a second while anything changes. Ended runs are walked in the store after a change of
 * the roster:
 *
 *   note the members' disks ─> count ─ nothing to do ─> report, idle
 *                                └─ some ─> move them (uv_move.c) in chunks ─> count again
 *
 * A walk reads one small index row per run. Records and files are read only for runs that move.
 */

#include "agent/jobs/uv_store_replicas.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"
#include "common/rendezvous.h"

enum {
    UNFINISHED_MAX = 1024, /* runs that get a new replica node in one tick */
    AGAIN_MS = 1000,       /* pause between two walks (passes over the stored ended runs) */
    STUCK_MS = 5000,       /* that pause if the last walk achieved nothing, and nothing changes */
    AVOID_MS = 60 * 1000,  /* a node that refused replicas gets none for this long */
    RECHECK_MS = 30 * 1000,
    /* After this time without an owner, any replica node may adopt a run, not only the first. */
    SECOND_CHOICE_MS = 10 * 1000,
};

struct runs_repair {
    struct walk *walk;  /* NULL: no walk is under way */
    uint64_t version;   /* the roster's version when the last walk began */
    uint64_t walked_ms; /* when the last walk ended */
    uint64_t pause_ms;  /* how long after that the next may begin */
    /* since when walks have found runs without an owner; 0: the last found none */
    uint64_t orphans_ms;
    /* the parts of the last count of ended runs whose owner is present: those for which a node has
     * room, and the others */
    uint64_t owned, without_room;
    uint64_t ended, unfinished; /* counts of runs that lack replicas */
    bool counted;               /* `ended` is the result of a complete count */
    /* The last check of the unfinished runs found nothing to do under this hash of the usable
     * members; 0: it found something. */
    uint64_t settled_members;
    bool unsettled; /* the last walk left something to do */
};

struct walk {
    struct node *node;
    bool moving;  /* false: this pass only counts */
    bool waiting; /* some run is left for later */
    uint64_t lacking, todo, orphans, without_room, moved;
    size_t at;                              /* index of the next run in `page` */
    struct runs_move moves[RUNS_MOVES_MAX]; /* those under way */
    size_t moves_len;
    struct scope_timer pause;
    struct job_disk *disks;
    size_t disks_len;
    struct job_placements page;
};

/* The members that may get replicas, or take runs over, while one page of stored runs is checked.
 */
struct view {
    bool leaving;
    bool may_adopt;
    /* How many replicas an ended run should have. Nodes without room count here, but are not in
     * `ids`. */
    size_t want;
    size_t len;
    /* from runs_list_replica_candidates(), or on a leaving node runs_list_possible_successors() */
    uint32_t ids[MEMBER_IDS_MAX];
};

/* ---- unfinished runs ---- */

/* Hashes what the check of the unfinished runs depends on, besides the runs. */
static uint64_t hash_usable_members(const struct node *n, const uint32_t *good, size_t len,
                                    size_t takers)
{
    const uint64_t facts[] = { rendezvous_key(
                                   (struct str){ (const char *)good, len * sizeof *good }),
                               takers, roster_get_version(n), n->settings.store.replicas };

    return rendezvous_key((struct str){ (const char *)facts, sizeof facts });
}

/* An end that only this node has cannot wait for cluster.repair_after: if this node failed too, a
 * returning replica node would execute the run. So a walk gives the run other replica nodes. */
static void detect_stranded_end(struct node *n, struct runs_replication *c)
{
    bool is_stranded = !c->gone && !c->moving && !c->is_stranded;
    unsigned listed = 0;

    for (unsigned i = 0; i < c->n && is_stranded; i++) {
        const struct runs_replication_at *h = &c->to[i];
        if (runs_is_replica_node_in_record(h)) {
            listed++;
            is_stranded =
                (h->dirty || h->sending) && runs_get_contact(n, h->id)->core.state == CONTACT_DEAD;
        }
    }
    if (is_stranded && listed != 0) {
        CODE_PROBE(replica_end_stranded);
        c->is_stranded = n->replicas->changed = true;
    }
}

/* The walk counts the runs that it moves, and those whose replica node lacks room. */
static bool is_result_unsent(const struct node *n, const struct runs_replication *c)
{
    bool is_unsent = false;

    for (unsigned i = 0; i < c->n && !c->moving; i++) {
        const struct runs_replication_at *h = &c->to[i];
        is_unsent |= c->has_large_result && !h->lacks_room && runs_is_replica_node_in_record(h) &&
                     roster_is_valid_replica_node(n, h->id) &&
                     !runs_replication_is_confirmed(n, c->id, h->id);
    }
    return is_unsent;
}

bool runs_is_copying_large_result(const struct node *n)
{
    LIST_EACH (pos, &n->replicas->list) {
        const struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        for (unsigned i = 0; i < c->n && c->ended && is_result_unsent(n, c); i++) {
            if (!c->to[i].lacks_room && member_find_live_by_id(n, c->to[i].id) != NULL &&
                !runs_replication_is_confirmed(n, c->id, c->to[i].id)) {
                return true;
            }
        }
    }
    return false;
}

/* Adds replica nodes to unfinished runs that have too few. A missing replica node is not waited
 * for, because the run could not fail over meanwhile. */
static void repair_unfinished_runs(struct node *n)
{
    struct runs_repair *r = n->replicas->repair;
    uint32_t good[MEMBER_IDS_MAX];
    struct ulid ids[UNFINISHED_MAX];
    const size_t takers = runs_list_replica_candidates(n, good);
    const size_t replicas = (size_t)n->settings.store.replicas - 1;
    const size_t want = takers < replicas ? takers : replicas;
    size_t good_len = takers;
    size_t len = 0;

    if (want == 0 || runs_is_node_leaving(n)) {
        return; /* skip the scan: a lone node may have a million waiting runs */
    }
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->alive && !m->hidden && m->draining && roster_is_valid_replica_node(n, m->id) &&
            !runs_id_list_contains(good, takers, m->id)) {
            good[good_len++] = m->id;
        }
    }
    const uint64_t members = hash_usable_members(n, good, good_len, takers);
    if (!n->replicas->are_entries_changed && r->settled_members == members) {
        return;
    }
    n->replicas->are_entries_changed = false;
    r->settled_members = members;
    const size_t zones = runs_count_replica_zones(n, good, takers);
    LIST_EACH (pos, &n->replicas->list) {
        struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        uint32_t replica_nodes[RUN_REPLICA_NODES_MAX];
        size_t chosen = 0;
        size_t confirmed = 0;
        if (c->ended) {
            detect_stranded_end(n, c);
            if (is_result_unsent(n, c)) {
                r->unfinished++;
                r->settled_members = 0;
            }
            continue;
        }
        for (unsigned i = 0; i < c->n; i++) {
            if (runs_is_replica_node_in_record(&c->to[i]) &&
                runs_id_list_contains(good, good_len, c->to[i].id)) {
                replica_nodes[chosen++] = c->to[i].id;
                confirmed += c->to[i].has || c->run != NULL ? 1 : 0;
            }
        }
        const bool needs_node =
            chosen < want ||
            (zones > 1 && runs_count_replica_zones(n, replica_nodes, chosen) < zones);
        r->unfinished += confirmed < want ? 1 : 0;
        if (needs_node || confirmed < want || c->run != NULL) {
            r->settled_members = 0;
        }
        if (needs_node && c->run == NULL && c->hold == RUNS_HOLD_NONE && len < UNFINISHED_MAX) {
            ids[len++] = c->id;
        }
    }
    for (size_t i = 0; i < len; i++) {
        (void)runs_add_next_replica_node(n, ids[i]);
    }
}

/* ---- what an ended run needs ---- */

static void snapshot_cluster_state(struct node *n, struct view *v)
{
    v->leaving = runs_is_node_leaving(n);
    v->may_adopt = runs_may_adopt_ended_runs(n);
    v->len = v->leaving ? runs_list_possible_successors(n, v->ids)
                        : runs_list_replica_candidates(n, v->ids);
    for (size_t i = v->len; i > 0 && v->len > 1; i--) {
        if (loop_now_ms(n->loop) < runs_get_contact(n, v->ids[i - 1])->avoided_until_ms) {
            v->ids[i - 1] = v->ids[--v->len];
        }
    }
    v->want = v->len < n->settings.store.replicas - 1 ? v->len : n->settings.store.replicas - 1;
    for (size_t i = v->len; i > 0 && !v->leaving; i--) {
        if (runs_get_contact(n, v->ids[i - 1])->evicted_bytes != 0) {
            v->ids[i - 1] = v->ids[--v->len];
        }
    }
}

/* Returns true if an ended run of this node should get the replica nodes in *ret. A current replica
 * node stays eligible while roster_is_valid_replica_node() is true for it, even if it is missing or
 * draining. A run with enough replicas moves only when all its nodes are reachable: a missing node
 * could not be notified, and may have adopted the run. */
static bool plan_own_run_repair(struct walk *w, const struct view *v, const struct job_placement *p,
                                struct runs_move *ret)
{
    struct node *n = w->node;
    uint32_t ids[MEMBER_IDS_MAX + RUN_REPLICA_NODES_MAX];
    size_t len = runs_keep_nodes_with_room(n, p->id, v->ids, v->len, ids);
    size_t have = 0;
    bool differs = false;
    bool all_answer = true;
    bool has_full_node = false;
    const struct runs_replication *c = runs_replication_find(n, p->id);

    for (size_t i = 0; i < p->replica_nodes_len; i++) {
        const uint32_t id = p->replica_nodes[i];
        const bool lacks_end = c != NULL && c->is_stranded &&
                               member_find_live_by_id(n, id) == NULL &&
                               !runs_replication_is_confirmed(n, p->id, id);
        const bool is_full = runs_replication_lacks_room(n, p->id, id);
        const bool counts =
            id != n->id32 && roster_is_valid_replica_node(n, id) && !lacks_end && !is_full;
        has_full_node = has_full_node || is_full;
        have += counts ? 1 : 0;
        all_answer = all_answer && (!counts || member_find_live_by_id(n, id) != NULL);
        if (counts && !runs_id_list_contains(ids, len, id)) {
            ids[len++] = id;
        }
    }
    ret->kind = RUNS_MOVE_REPLICATE;
    ret->to_len = (uint8_t)runs_get_replica_nodes(n, p->id, p->batch, p->pipeline, ids, len,
                                                  ret->to, (size_t)n->settings.store.replicas - 1);
    /* A batch that has failed over without this run looks it up in its new owner's store. */
    if (runs_id_list_contains(ids, len, p->batch_owner) && ret->to_len < RUN_REPLICA_NODES_MAX &&
        !runs_id_list_contains(ret->to, ret->to_len, p->batch_owner)) {
        ret->to[ret->to_len++] = p->batch_owner;
    }
    for (size_t i = 0; i < ret->to_len; i++) {
        differs =
            differs || !runs_id_list_contains(p->replica_nodes, p->replica_nodes_len, ret->to[i]);
    }
    /* A restart has cut off the upload of its result, or release 0.6.0 has stored the run. */
    const bool lacks_result = p->unsent_files && c == NULL && ret->to_len != 0;
    ret->is_large = lacks_result;
    if (have < ret->to_len || lacks_result) {
        w->lacking++;
    } else if (have < v->want) {
        w->lacking++;
        w->without_room++;
    }
    return lacks_result || (has_full_node && ret->to_len != 0) ||
           (differs && (all_answer || have < ret->to_len || runs_is_in_local_queue(n, p->batch)));
}

static bool is_first_replica_node(const struct node *n, const struct job_placement *p)
{
    for (size_t i = 0; i < p->replica_nodes_len; i++) {
        const uint32_t id = p->replica_nodes[i];
        if (id == n->id32 ||
            (member_find_live_by_id(n, id) != NULL && roster_is_valid_replica_node(n, id))) {
            return id == n->id32;
        }
    }
    return true;
}

/* Returns true if this node should adopt the ended run of this replica. A missing owner keeps its
 * ended runs while roster_is_valid_replica_node() is true for it, except runs that still have
 * call-backs or `after` jobs to deliver, steps of such runs, and runs whose unfinished batch has
 * failed over to this node. */
static bool plan_replica_repair(struct walk *w, const struct view *v, const struct job_placement *p)
{
    struct node *n = w->node;
    const struct runs_repair *r = n->replicas->repair;
    const uint64_t now = loop_now_ms(n->loop);
    const struct contact *owner = &runs_get_contact(n, p->owner)->core;
    const bool is_away = !contact_does_node_keep_runs(owner, now);
    const bool has_batch =
        is_away && !ulid_eq(p->id, p->batch) && runs_is_in_local_queue(n, p->batch);
    const bool is_gone =
        has_batch || (is_away && (v->leaving || !roster_is_valid_replica_node(n, p->owner)));

    if (!is_gone && !p->owner_lost_disk && !(is_away && (p->open_outbox || p->open_root))) {
        return false;
    }
    const bool is_late = r->orphans_ms != 0 && now - r->orphans_ms >= SECOND_CHOICE_MS;
    /* Even a leaving node waits for an owner that may be restarting, because the leaving node would
     * be gone before it could tell that owner of the adoption. */
    const bool may_return = !has_batch && roster_is_valid_replica_node(n, p->owner) &&
                            contact_may_node_be_restarting(owner, now);
    const struct ownership_facts facts = {
        .owner = may_return ? OWNERSHIP_OWNER_RETURNING : OWNERSHIP_OWNER_GONE,
        .stage = OWNERSHIP_ENDED,
        .may_take_over = v->may_adopt,
        .is_successor = has_batch || is_late || v->leaving || is_first_replica_node(n, p),
    };
    const bool adopts = ownership_decide_run(&facts) != OWNERSHIP_WAIT;
    CODE_PROBE_IF(replica_owner_lost_disk, p->owner_lost_disk);
    w->orphans++;
    /* every replica node counts the run, because the first one, which should adopt it, may have
     * lost its replica */
    w->lacking++;
    w->waiting = w->waiting || !adopts;
    return adopts;
}

/* Decides what one ended run needs. Returns true if the move in *ret is to be carried out. */
static bool plan_run_repair(struct walk *w, const struct view *v, const struct job_placement *p,
                            struct runs_move *ret)
{
    *ret = (struct runs_move){ .id = p->id, .kind = RUNS_MOVE_ADOPT };
    if (p->unsent_files && p->owner != 0 && !p->owner_lost_disk &&
        contact_does_node_keep_runs(&runs_get_contact(w->node, p->owner)->core,
                                    loop_now_ms(w->node->loop))) {
        ret->kind = RUNS_MOVE_SEND_FILES;
        ret->is_large = true;
        ret->to_len = (uint8_t)runs_keep_nodes_with_room(w->node, p->id, &p->owner, 1, ret->to);
        w->lacking++;
        w->without_room += ret->to_len == 0;
        return ret->to_len != 0;
    }
    if (p->owner != 0) {
        return plan_replica_repair(w, v, p);
    }
    if (!v->leaving) {
        return plan_own_run_repair(w, v, p, ret);
    }
    uint32_t ids[MEMBER_IDS_MAX];
    const size_t len = runs_keep_nodes_with_room(w->node, p->id, v->ids, v->len, ids);
    w->lacking++;
    w->without_room += len == 0 && v->len != 0;
    w->waiting = w->waiting || v->len == 0;
    ret->kind = RUNS_MOVE_HAND_OVER;
    ret->to_len = (uint8_t)runs_get_replica_nodes(w->node, p->id, p->batch, p->pipeline, ids, len,
                                                  ret->to, 1);
    return ret->to_len != 0;
}

/* ---- the walk ---- */

static void continue_repair_scan(void *arg);

static void end_repair_scan(struct walk *w, uint64_t pause_ms)
{
    struct runs_repair *r = w->node->replicas->repair;

    r->walked_ms = loop_now_ms(w->node->loop);
    r->pause_ms = pause_ms;
    r->walk = NULL;
    (void)scope_end(scope_of(w));
}

static void on_placement_page_read(void *arg, int status)
{
    struct walk *w = arg;

    if (status != 0) {
        if (base_may_warn(w->node)) {
            log_warn("the replicas of ended runs cannot be checked: %s", err_name(status));
        }
        end_repair_scan(w, STUCK_MS);
        return;
    }
    w->at = 0;
    w->waiting = w->waiting || w->page.incomplete;
    continue_repair_scan(w);
}

static void read_placement_page(struct walk *w)
{
    job_store_placements(w->node->store, scope_of(w), &w->page, on_placement_page_read, w);
}

static void finish_under_replicated_count(struct walk *w)
{
    struct node *n = w->node;
    struct runs_repair *r = n->replicas->repair;

    log_debug("ended runs: %llu lack replicas, %llu are to move", (unsigned long long)w->lacking,
              (unsigned long long)w->todo);
    r->ended = w->lacking;
    r->owned = w->lacking - w->orphans - w->without_room;
    r->without_room = w->without_room;
    r->counted = !w->page.incomplete;
    r->unsettled = w->todo != 0 || w->waiting;
    r->orphans_ms = w->orphans == 0 ? 0 : r->orphans_ms != 0 ? r->orphans_ms : loop_now_ms(n->loop);
    if (w->todo == 0) {
        end_repair_scan(w, w->waiting && !runs_is_node_leaving(n) ? STUCK_MS : AGAIN_MS);
        return;
    }
    w->moving = true;
    w->page.after_owner = 0;
    w->page.after_id = (struct ulid){ { 0 } };
    read_placement_page(w);
}

static void on_runs_moved(void *arg, const struct runs_moved *result)
{
    struct walk *w = arg;
    struct node *n = w->node;
    struct runs_repair *r = n->replicas->repair;
    const uint64_t per_s = runs_is_node_leaving(n) ? 0 : n->settings.cluster.repair_bytes_per_s;

    runs_leave_note_hand_over(n);
    w->moves_len = 0;
    w->moved += result->done;
    r->ended -= r->ended > result->done ? result->done : 0; /* an estimate until the next count */
    if (result->refused != 0) {
        runs_get_contact(n, result->refused)->avoided_until_ms = loop_now_ms(n->loop) + AVOID_MS;
    }
    scope_timer_start(scope_of(w), &w->pause, per_s != 0 ? result->bytes * 1000 / per_s : 0, 0,
                      continue_repair_scan, w);
}

/* Large files go one run at a time, because the results of new runs wait behind them. */
static bool is_move_list_full(const struct runs_move *moves, size_t len)
{
    return len == RUNS_MOVES_MAX || (len != 0 && moves[len - 1].is_large);
}

static void continue_repair_scan(void *arg)
{
    struct walk *w = arg;
    struct runs_move *moves = w->moves;
    struct view view;
    size_t len = 0;

    snapshot_cluster_state(w->node, &view);
    for (; w->at < w->page.len && !is_move_list_full(moves, len); w->at++) {
        if (plan_run_repair(w, &view, &w->page.v[w->at], &moves[len])) {
            w->todo++;
            len += w->moving ? 1 : 0;
        }
    }
    if (len != 0) {
        w->moves_len = len;
        runs_move_ended_runs(w->node, moves, len, on_runs_moved, w);
    } else if (w->page.more) {
        read_placement_page(w);
    } else if (!w->moving) {
        finish_under_replicated_count(w);
    } else {
        end_repair_scan(w, w->moved != 0 ? 0 : STUCK_MS);
    }
}

/* Called when the store has saved the id of each member's data directory, by which a replaced disk
 * is recognized. Members get the records that they are owed. If release 0.6.0 has stored an
 * adoption, the runs are unknown, so their former owner is asked to recheck all its runs. */
static void on_disk_ids_stored(void *arg, int status)
{
    AUTO_BUF struct buf body = BUF_INIT(16);
    struct walk *w = arg;
    struct node *n = w->node;

    if (status != 0) {
        on_placement_page_read(w, status);
        return;
    }
    (void)buf_adds(&body, "{}");
    for (size_t i = 0; i < w->disks_len; i++) {
        const char *name = member_get_name(n, w->disks[i].node);
        if (w->disks[i].is_owed) {
            runs_send_owed_records(n, w->disks[i].node);
        }
        if (w->disks[i].adopted_from && name != NULL) {
            peer_post(n, &n->scope, name, "/v1/peer/recheck", &body, RECHECK_MS, NULL, NULL);
        }
    }
    read_placement_page(w);
}

static void on_replica_acks_cleared(void *arg, int status)
{
    struct query *q = arg;

    q->node->replicas->changed = true;
    query_written(q, status);
}

/* Handles POST /v1/peer/recheck, from a member whose release 0.6.0 saw runs of this node adopted.
 * The store forgets that the member has replicas, so the replica loop sends it those records again,
 * and the member refuses the records of the adopted runs. */
void runs_serve_replica_recheck(struct node *n, struct query *q, struct str from, struct str body)
{
    job_store_forget_replica_node(n->store, scope_of(q), cluster_hash_node_name(from),
                                  on_replica_acks_cleared, q);
}

static void begin_repair_scan(struct node *n)
{
    struct runs_repair *r = n->replicas->repair;
    struct walk *w = scope_open(&n->scope, sizeof *w, NULL);
    struct job_disk *disks = scope_alloc(scope_of(w), (member_count(n) + 1) * sizeof *disks, NULL);
    size_t len = 0;

    w->node = n;
    w->disks = disks;
    r->walk = w;
    r->counted = r->counted && r->version == roster_get_version(n) && !n->replicas->changed;
    r->version = roster_get_version(n);
    r->unsettled = true;
    n->replicas->changed = false;
    LIST_EACH (pos, member_list(n)) {
        const uint32_t id = LIST_ITEM(pos, struct member, link)->id;
        disks[len] = (struct job_disk){ .node = id, .disk = roster_get_disk_id(n, id) };
        len += disks[len].disk != 0 && member_find_live_by_id(n, id) != NULL &&
                       roster_is_valid_replica_node(n, id)
                   ? 1
                   : 0;
    }
    w->disks_len = len;
    if (len == 0) {
        read_placement_page(w);
    } else {
        job_store_note_disks(n->store, scope_of(w), disks, len, on_disk_ids_stored, w);
    }
}

/* ---- for the other files ---- */

static bool is_replica_count_current(const struct node *n)
{
    return n->replicas->repair->version == roster_get_version(n) && !n->replicas->changed;
}

uint64_t runs_get_last_under_replicated_count(const struct node *n)
{
    return n->replicas->repair->ended + n->replicas->repair->unfinished;
}

uint64_t runs_count_under_replicated_with_owner(const struct node *n)
{
    return n->replicas->repair->owned + n->replicas->repair->unfinished;
}

bool runs_is_moving_ended_run(const struct node *n, struct ulid id)
{
    const struct walk *w = n->replicas->repair->walk;

    for (size_t i = 0; w != NULL && i < w->moves_len; i++) {
        if (ulid_eq(w->moves[i].id, id)) {
            return true;
        }
    }
    return false;
}

uint64_t runs_count_without_room(const struct node *n)
{
    return n->replicas->repair->without_room;
}

uint64_t runs_count_under_replicated(const struct node *n)
{
    return n->replicas->repair->counted && is_replica_count_current(n)
               ? runs_get_last_under_replicated_count(n)
               : UINT64_MAX;
}

void runs_repair_tick(struct node *n)
{
    struct runs_repair *r = n->replicas->repair;

    if (!is_replica_count_current(n)) {
        const uint64_t pause_max_ms = runs_is_node_leaving(n) ? 0 : AGAIN_MS;
        r->pause_ms = r->pause_ms < pause_max_ms ? r->pause_ms : pause_max_ms;
    }
    r->unfinished = 0;
    if (!list_empty(&n->replicas->list)) {
        repair_unfinished_runs(n);
    }
    if (r->counted) {
        roster_record_missing_replicas(
            n, ROSTER_RUNS, r->version,
            runs_get_last_under_replicated_count(n) + n->replicas->unreported_evictions);
    }
    if (r->walk == NULL && (r->unsettled || !is_replica_count_current(n)) &&
        loop_now_ms(n->loop) >= r->walked_ms + r->pause_ms) {
        begin_repair_scan(n);
    }
}

void runs_repair_init(struct node *n)
{
    n->replicas->repair = scope_alloc(&n->scope, sizeof *n->replicas->repair, NULL);
}
