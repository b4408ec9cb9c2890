/*
 * Keeps a node whose disk is from a backup or a snapshot from executing old runs again
 * (old_disk.h).
 *
 *   a run is loaded ─> held: it does not start, and no node gets a new replica of it
 *     ─> this node is active ─┬─ GO_ON ─> released
 *                             └─ LOST ─> all members are asked, since replicas move ─> `lost`
 *
 * The witnesses' statements are their responses to the records that uv_compare.c sends.
 */
#include "agent/runs/replicas/uv_replicas.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/code_probe.h"

#define LOST_DETAIL \
    "its node came back from a backup or snapshot, and no other node knows the run: it may " \
    "have run since"

enum {
    SEARCHES_MAX = 128,
    COMPARISONS_MAX = 16, /* members that are asked for their table's versions in one tick */
    FRESH_MS = 5000,      /* for this long such a comparison shows a member's disk */
    /* Time for asking all owners about the replicas on the old disk. */
    REPLICAS_MS = 2 * RUNS_ASK_MS,
};

struct runs_old_disk {
    bool may_hold_runs;
    uint64_t checked_ms; /* when this node was first active, or began to leave; 0: not yet */
    uint64_t came_ms;    /* when a member last joined or restarted */
    size_t searches;
    size_t compared_len;
    uint32_t compared[COMPARISONS_MAX];
};

struct search {
    struct node *node;
    struct ulid id;
};

/* ---- the facts ---- */

static enum runs_disk_age find_disk_age(const struct node *n, struct ulid run)
{
    if (n->runs->old_disk->checked_ms == 0) {
        return RUNS_DISK_UNCHECKED;
    }
    return (int64_t)ulid_ms(run) * 1000 < roster_get_restore_time_us(n) ? RUNS_DISK_OLD
                                                                        : RUNS_DISK_CURRENT;
}

/* Does the roster have the member's present disk? A member may learn only by catching up that its
 * own disk is old. If the result is false, the member is asked for its table. */
static bool is_member_disk_known(struct node *n, const struct member *m)
{
    struct runs_old_disk *x = n->runs->old_disk;
    const struct table_comparison c = table_read_comparison(table_core(n->table), str_of(m->name));

    if (c.was_current && c.covered_ms >= x->came_ms &&
        loop_now_ms(n->loop) - c.covered_ms < FRESH_MS) {
        return true;
    }
    if (x->compared_len < COMPARISONS_MAX &&
        !runs_id_list_contains(x->compared, x->compared_len, m->id)) {
        x->compared[x->compared_len++] = m->id;
        table_catch_up(n->table, str_of(m->name));
    }
    return false;
}

/* Returns what a node's statement about a run counts for. The node got the run at since_us. */
static enum runs_witness weigh_statement(struct node *n, uint32_t id, enum runs_witness said,
                                         int64_t since_us)
{
    const struct member *m = member_find_live_by_id(n, id);

    if (m != NULL && is_member_disk_known(n, m)) {
        CODE_PROBE_IF(old_disk_witness_has_new_disk, roster_has_newer_disk(n, id, since_us));
        return roster_has_newer_disk(n, id, since_us) ? RUNS_WITNESS_SILENT : said;
    }
    return (m != NULL && m->fitness == FITNESS_ACTIVE) || fitness_awaits_node(n, id)
               ? RUNS_WITNESS_AWAITED
               : RUNS_WITNESS_SILENT;
}

static enum runs_witness hear_witness(const struct runs_replication_at *h, const struct run *run)
{
    struct node *n = h->copy->node;

    if (h->said == RUNS_WITNESS_AWAITED) {
        const bool is_asked =
            h->comparison == RUNS_COMPARISON_ASKED && member_find_live_by_id(n, h->id) != NULL;
        return is_asked || fitness_awaits_node(n, h->id) ? RUNS_WITNESS_AWAITED
                                                         : RUNS_WITNESS_SILENT;
    }
    if (!h->is_listed) { /* it need never have had the run */
        return h->said == RUNS_WITNESS_KNOWS ? RUNS_WITNESS_KNOWS : RUNS_WITNESS_SILENT;
    }
    return weigh_statement(n, h->id, h->said, run->created_us);
}

/* ---- this node's runs ---- */

static void release_run(struct runs_replication *c)
{
    struct run run;

    c->hold = RUNS_HOLD_NONE;
    for (unsigned i = 0; i < c->n; i++) {
        if (c->to[i].said == RUNS_WITNESS_LACKS &&
            job_core_run(get_run_queue(c->node), c->id, &run)) {
            runs_replication_send_record(c->node, &run, c->to[i].id);
        }
    }
}

static void on_members_searched(void *arg, const char *name, const struct run *found)
{
    const struct search x = *(struct search *)arg;
    struct runs_replication *c = runs_replication_find(x.node, x.id);
    struct run run;

    (void)scope_end(scope_of(arg));
    x.node->runs->old_disk->searches--;
    if (c == NULL || c->hold != RUNS_HOLD_SEARCHING) {
        return;
    }
    c->hold = RUNS_HOLD_SEARCHED;
    if (found != NULL && job_core_run(get_run_queue(x.node), x.id, &run)) {
        CODE_PROBE(old_disk_run_found_at_member); /* which becomes a witness */
        runs_replication_send_record(x.node, &run, cluster_hash_node_name(str_of(name)));
        runs_replication_verify_ownership(c);
    }
}

static void search_members(struct runs_replication *c)
{
    struct node *n = c->node;
    struct search *x = base_open(&n->scope, sizeof *x, NULL);

    *x = (struct search){ n, c->id };
    c->hold = RUNS_HOLD_SEARCHING;
    n->runs->old_disk->searches++;
    runs_locate_run_at_members(n, scope_of(x), c->id, on_members_searched, x);
}

/* An attempt that an executor still has goes on. Its run stays held, and is lost if it is queued
 * again. */
static void end_run_as_lost(struct node *n, const struct run *run)
{
    const struct job_result result = { .reason = RUN_REASON_NODE_LOST, .detail = LOST_DETAIL };
    struct job_event ev = { .type = JOB_EV_ABANDON, .id = run->id, .result = &result };

    CODE_PROBE(old_disk_run_lost);
    if (run->state == RUN_QUEUED) {
        runs_process_job_event(n, &ev);
    } else {
        runs_abandon_batch(n, run->id, LOST_DETAIL);
    }
}

static void judge_run(struct runs_replication *c)
{
    struct node *n = c->node;
    const enum runs_disk_age disk = find_disk_age(n, c->id);
    enum runs_witness witnesses[RUN_REPLICA_NODES_MAX];
    size_t len = 0;
    struct run run = { .attempt = 0 }; /* read only from an old disk */

    if (disk == RUNS_DISK_OLD) {
        if (c->refused_by != 0 || !job_core_run(get_run_queue(n), c->id, &run)) {
            return; /* a later record is being stored, or is being looked for */
        }
        for (; len < c->n; len++) {
            witnesses[len] = hear_witness(&c->to[len], &run);
        }
    }
    const enum runs_verdict verdict = runs_judge_stored_run(disk, witnesses, len);
    if (verdict == RUNS_VERDICT_GO_ON) {
        release_run(c);
    } else if (verdict == RUNS_VERDICT_LOST && c->hold == RUNS_HOLD_SEARCHED) {
        end_run_as_lost(n, &run);
    } else if (verdict == RUNS_VERDICT_LOST && c->hold == RUNS_HOLD_ASKING &&
               n->runs->old_disk->searches < SEARCHES_MAX) {
        search_members(c);
    }
}

void runs_hold_stored_run(struct runs_replication *c)
{
    if (c->n != 0) {
        c->hold = RUNS_HOLD_ASKING;
        c->node->runs->old_disk->may_hold_runs = true;
    }
}

void runs_judge_held_runs(struct node *n)
{
    struct runs_old_disk *x = n->runs->old_disk;

    x->compared_len = 0;
    if (!fitness_may_start_runs(n) && !runs_is_node_leaving(n)) {
        return;
    }
    x->checked_ms = x->checked_ms != 0 ? x->checked_ms : loop_now_ms(n->loop);
    if (x->may_hold_runs) {
        x->may_hold_runs = false;
        /* The queue stores an end before it is replicated, so this frees no entry. */
        LIST_EACH (pos, &n->runs->copies.list) {
            struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
            if (c->hold != RUNS_HOLD_NONE) {
                x->may_hold_runs = true;
                judge_run(c);
            }
        }
    } else if (roster_get_restore_time_us(n) != 0 &&
               loop_now_ms(n->loop) - x->checked_ms >= REPLICAS_MS) {
        roster_clear_restore_time(n);
    }
}

/* ---- replicas of other nodes' runs ---- */

enum runs_verdict runs_judge_disowned_replica(struct node *n, uint32_t owner, struct ulid id)
{
    const enum runs_disk_age disk = find_disk_age(n, id);
    enum runs_witness witness = RUNS_WITNESS_LACKS;

    if (disk == RUNS_DISK_OLD) {
        witness = weigh_statement(n, owner, witness, (int64_t)ulid_ms(id) * 1000);
    }
    return runs_judge_stored_run(disk, &witness, 1);
}

/* ---- for the node's life ---- */

void runs_note_member_arrival(struct node *n)
{
    n->runs->old_disk->came_ms = loop_now_ms(n->loop);
}

void runs_init_old_disk_check(struct node *n)
{
    n->runs->old_disk = base_alloc(&n->scope, sizeof *n->runs->old_disk, NULL);
}
