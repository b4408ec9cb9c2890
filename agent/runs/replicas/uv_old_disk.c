/*
 * Keeps a node whose disk is from a backup or a snapshot from executing old runs again. Gathers the
 * facts for ownership.h about the runs that were loaded at the start.
 *
 *   a run is loaded ─> held: it does not start, and no node gets a new replica of it
 *     ─> this node is active ─┬─ keep ─> released
 *                             └─ ask all members, since replicas move ─> drop: the run is `lost`
 *
 * On any disk, a run whose witness lacks it or has left after this node's absence is held until all
 * members have been asked: another node may own it by now.
 *
 * The witnesses' statements are their responses to the records that uv_compare.c sends.
 */
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"

#define LOST_DETAIL \
    "its node came back from a backup or snapshot, and no other node knows the run: it may " \
    "have run since"

enum {
    COMPARISONS_MAX = 16, /* members that are asked for their table's versions in one tick */
    FRESH_MS = 5000,      /* for this long such a comparison shows a member's disk */
    /* Time for asking all owners about the replicas on the old disk. */
    REPLICAS_MS = 2 * CONTACT_ASK_MS,
};

struct runs_old_disk {
    bool may_hold_runs;
    uint64_t checked_ms; /* when this node was first active, or began to leave; 0: not yet */
    uint64_t came_ms;    /* when a member last joined or restarted */
    bool is_searching;   /* the members are being asked about `questions` */
    size_t questions_len;
    struct inquiry questions[PEER_MSG_CHECK_MAX];
    size_t compared_len;
    uint32_t compared[COMPARISONS_MAX];
};

/* ---- the facts ---- */

enum ownership_age runs_find_record_age(const struct node *n, struct ulid run)
{
    const struct runs_replication *c = runs_replication_find(n, run);
    const int64_t restored_us = roster_get_restore_time_us(n);

    if (n->replicas->old_disk->checked_ms == 0) {
        return OWNERSHIP_UNCHECKED;
    }
    if (restored_us == 0 || (c != NULL && !c->ended && c->is_from_after_restore)) {
        return OWNERSHIP_CURRENT;
    }
    /* After a further restart, only the ids of this node's own clock can be told apart. */
    if (ulid_node(run) == n->id32 && (int64_t)ulid_ms(run) * 1000 >= restored_us) {
        return OWNERSHIP_CURRENT;
    }
    return OWNERSHIP_RESTORED;
}

/* Does the roster have the member's present disk? A member may learn only by catching up that its
 * own disk is old. If the result is false, the member is asked for its table. */
static bool is_member_disk_known(struct node *n, const struct member *m)
{
    struct runs_old_disk *x = n->replicas->old_disk;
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

enum ownership_witness runs_weigh_statement(struct node *n, uint32_t id,
                                            enum ownership_witness said, struct ulid run)
{
    const struct member *m = member_find_live_by_id(n, id);

    if (m != NULL && is_member_disk_known(n, m)) {
        CODE_PROBE_IF(old_disk_witness_has_new_disk, roster_has_newer_disk(n, id, run));
        return roster_has_newer_disk(n, id, run) ? OWNERSHIP_WITNESS_VOID : said;
    }
    return (m != NULL && m->fitness == FITNESS_ACTIVE) || fitness_awaits_node(n, id)
               ? OWNERSHIP_WITNESS_AWAITED
               : OWNERSHIP_WITNESS_VOID;
}

/* It may have taken the run over before it left, and then only other members know the run. */
static bool has_witness_left(const struct node *n, const struct runs_replication_at *h)
{
    return h->comparison != RUNS_COMPARISON_NONE &&
           roster_get_node_state(n, h->id) >= ROSTER_LEAVING &&
           member_find_live_by_id(n, h->id) == NULL && cluster_has_other_full_member(n);
}

static enum ownership_witness hear_witness(const struct runs_replication_at *h,
                                           const struct run *run, enum ownership_age age)
{
    struct node *n = h->copy->node;

    if (age != OWNERSHIP_RESTORED && has_witness_left(n, h)) {
        CODE_PROBE(old_disk_witness_has_left);
        return OWNERSHIP_WITNESS_LACKS;
    }
    if (h->said == OWNERSHIP_WITNESS_UNASKED) {
        const bool is_asked =
            h->comparison == RUNS_COMPARISON_ASKED && member_find_live_by_id(n, h->id) != NULL;
        return is_asked || fitness_awaits_node(n, h->id) ? OWNERSHIP_WITNESS_AWAITED
                                                         : OWNERSHIP_WITNESS_VOID;
    }
    if (!h->is_listed) { /* it need never have had the run */
        return h->said == OWNERSHIP_WITNESS_KNOWS ? OWNERSHIP_WITNESS_KNOWS
                                                  : OWNERSHIP_WITNESS_VOID;
    }
    /* After a restore, a run that its replica node lacks may end as `lost`, so that node's answer
     * is checked first. Without a restore the answer only makes this node ask all members. */
    return age == OWNERSHIP_RESTORED ? runs_weigh_statement(n, h->id, h->said, run->id)
                                     : (enum ownership_witness)h->said;
}

static bool does_any_witness_lack_run(const struct runs_replication *c)
{
    for (unsigned i = 0; i < c->n; i++) {
        if (c->to[i].said == OWNERSHIP_WITNESS_LACKS || has_witness_left(c->node, &c->to[i])) {
            return true;
        }
    }
    return false;
}

/* ---- this node's runs ---- */

static void release_run(struct runs_replication *c)
{
    struct run run;

    c->hold = RUNS_HOLD_NONE;
    for (unsigned i = 0; i < c->n; i++) {
        if (c->to[i].said == OWNERSHIP_WITNESS_LACKS &&
            job_core_run(get_run_queue(c->node), c->id, &run)) {
            runs_replication_send_record(c->node, &run, c->to[i].id);
        }
    }
}

/* A member that has a record becomes a witness. */
static void on_members_searched(void *arg)
{
    struct node *n = arg;
    struct runs_old_disk *x = n->replicas->old_disk;
    struct run run;

    for (size_t i = 0; i < x->questions_len; i++) {
        const struct inquiry *q = &x->questions[i];
        struct runs_replication *c = runs_replication_find(n, q->about.id);
        if (c == NULL || c->hold == RUNS_HOLD_NONE) {
            continue;
        }
        if (q->answers.silence != OWNERSHIP_NEW_SILENCE) {
            c->hold = RUNS_HOLD_SEARCHED;
        }
        if (q->found_at[INQUIRY_RECORD] != 0 && job_core_run(get_run_queue(n), c->id, &run)) {
            CODE_PROBE(old_disk_run_found_at_member);
            runs_replication_send_record(n, &run, q->found_at[INQUIRY_RECORD]);
            runs_replication_verify_ownership(c);
        }
    }
    x->is_searching = false;
    x->questions_len = 0;
}

/* A run that does not fit into the next search is added at a later tick. */
static void add_run_to_search(struct node *n, const struct run *run)
{
    struct runs_old_disk *x = n->replicas->old_disk;

    if (!x->is_searching && x->questions_len < PEER_MSG_CHECK_MAX) {
        x->questions[x->questions_len] = inquiry_make_question(run);
        x->questions[x->questions_len++].takes_any_record = true;
    }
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
    struct ownership_facts f = { .owner = OWNERSHIP_OWNER_SELF,
                                 .age = runs_find_record_age(n, c->id),
                                 .answers.were_asked = c->hold == RUNS_HOLD_SEARCHED };
    struct run run = { .attempt = 0 }; /* read only if the witnesses are heard */

    if (f.age == OWNERSHIP_RESTORED || does_any_witness_lack_run(c)) {
        if (!job_core_run(get_run_queue(n), c->id, &run)) {
            return;
        }
        f.answers.has_later_record = c->refused_by != 0;
        for (unsigned i = 0; i < c->n; i++) {
            const enum ownership_witness said = hear_witness(&c->to[i], &run, f.age);
            f.witness = said > f.witness ? said : f.witness;
        }
    }
    const enum ownership_verdict verdict = ownership_decide_run(&f);
    if (verdict == OWNERSHIP_KEEP) {
        release_run(c);
    } else if (verdict == OWNERSHIP_DROP && run_is_ended(&run)) {
        c->hold = RUNS_HOLD_NONE; /* a failure is stored only when nothing holds its run */
    } else if (verdict == OWNERSHIP_DROP) {
        end_run_as_lost(n, &run);
    } else if (verdict == OWNERSHIP_ASK) {
        add_run_to_search(n, &run);
    }
}

void runs_hold_stored_run(struct runs_replication *c)
{
    if (c->n != 0 && c->hold == RUNS_HOLD_NONE && !c->ended && c->run == NULL) {
        c->hold = RUNS_HOLD_ASKING;
        c->node->replicas->old_disk->may_hold_runs = true;
    }
}

void runs_hold_runs_without_witness(struct node *n)
{
    LIST_EACH (pos, &n->replicas->list) {
        struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        if (c->is_doubted && does_any_witness_lack_run(c)) {
            runs_hold_stored_run(c);
        }
    }
}

void runs_handle_missing_replica(struct node *n, struct ulid id, uint32_t replica_node)
{
    runs_hold_stored_run(runs_replication_find(n, id));
    runs_check_for_duplicate_run(n, id, replica_node);
}

void runs_judge_held_runs(struct node *n)
{
    struct runs_old_disk *x = n->replicas->old_disk;

    x->compared_len = 0;
    if (!fitness_may_start_runs(n) && !runs_is_node_leaving(n)) {
        return;
    }
    x->checked_ms = x->checked_ms != 0 ? x->checked_ms : loop_now_ms(n->loop);
    if (x->may_hold_runs) {
        x->may_hold_runs = false;
        /* The queue stores an end before it is replicated, so this frees no entry. */
        LIST_EACH (pos, &n->replicas->list) {
            struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
            if (c->hold != RUNS_HOLD_NONE) {
                x->may_hold_runs = true;
                judge_run(c);
            }
        }
        if (!x->is_searching && x->questions_len != 0) {
            x->is_searching = true;
            runs_inquire_about_runs(n, &n->scope, 0, x->questions, x->questions_len,
                                    on_members_searched, n);
        }
    } else if (roster_get_restore_time_us(n) != 0 &&
               loop_now_ms(n->loop) - x->checked_ms >= REPLICAS_MS) {
        roster_clear_restore_time(n);
    }
}

/* ---- for the node's life ---- */

void runs_note_member_arrival(struct node *n)
{
    n->replicas->old_disk->came_ms = loop_now_ms(n->loop);
}

void runs_init_old_disk_check(struct node *n)
{
    n->replicas->old_disk = scope_alloc(&n->scope, sizeof *n->replicas->old_disk, NULL);
}
