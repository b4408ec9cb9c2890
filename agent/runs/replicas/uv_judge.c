/*
 * Applies ownership.h to replicas.
 *
 *   gather the facts ─> verdict ─┬─ ask ─> uv_inquiry.c ─> gather the facts again ─> verdict
 *                                ├─ adopt, attach ─> uv_adopt.c
 *                                └─ drop ─> the replica is deleted
 */
#include "agent/jobs/job_retry.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/sys/sys.h"

enum { DISCOVERY_MS = 15 * 1000 }; /* after its start, a node may not know every live member */

struct judging {
    struct node *node;
    enum runs_judge_cause cause;
    runs_judged_fn *fn;
    void *arg;
    struct scope_hook detach; /* in the caller's scope, which the adoptions may outlive */
    struct runs_judged result;
    size_t pending;
    size_t len; /* the runs about which the members are asked */
    struct run *runs;
    struct inquiry *questions;
};

/* ---- the facts ---- */

bool runs_may_take_over(const struct node *n)
{
    const bool is_ready = fitness_is_active(n) && !n->runs->stopping;

    return !base_is_runner(n) && (is_ready || runs_is_node_leaving(n)) &&
           !fitness_may_be_cut_off(n);
}

bool runs_is_membership_settled(const struct node *n)
{
    return fitness_is_active(n) && !fitness_may_be_cut_off(n) &&
           loop_now_ms(n->loop) >= n->started_ms + DISCOVERY_MS;
}

/* A node that restarts in a running cluster gets the whole list of members at once. */
static bool has_established_member(const struct node *n)
{
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        const int64_t started_ms = (int64_t)(m->boot >> 20); /* see gossip_meta.boot */
        if (member_is_alive(m) && !m->is_runner && m->fitness == FITNESS_ACTIVE && m->boot != 0 &&
            sys_wall_us() / 1000 - started_ms >= DISCOVERY_MS) {
            return true;
        }
    }
    return false;
}

bool runs_may_adopt_ended_runs(const struct node *n)
{
    return runs_is_membership_settled(n) ||
           (fitness_is_active(n) && !fitness_may_be_cut_off(n) && has_established_member(n));
}

static enum ownership_owner classify_owner(const struct node *n, const struct run *run)
{
    const struct contact_observer observer = runs_get_contact_observer(n);
    const uint32_t owner = run_owner(run);

    if (owner == n->id32) {
        return OWNERSHIP_OWNER_PRESENT; /* on a lost disk; another replica node takes over */
    }
    return contact_classify_owner(&runs_get_contact(n, owner)->core, &observer,
                                  run->state != RUN_QUEUED && !run_is_batch(run));
}

/* A delayed run has not been executed before its time. It may have been cancelled, though, which is
 * likely if its owner lacks it. */
static bool is_replica_expired(const struct node *n, const struct run *run, bool does_owner_lack)
{
    const struct contact_observer observer = runs_get_contact_observer(n);
    const int64_t since_ms = run_is_put_off(run) && !does_owner_lack ? run->retry_at_us / 1000
                                                                     : (int64_t)ulid_ms(run->id);

    return contact_is_replica_expired(&runs_get_contact(n, run_owner(run))->core, &observer,
                                      sys_wall_us() / 1000 - since_ms);
}

static uint32_t choose_successor(const struct node *n, const struct run *run)
{
    uint32_t live[MEMBER_IDS_MAX];
    const size_t len = member_list_schedulable_ids(n, live, MEMBER_IDS_MAX);
    uint32_t successor = job_replica_successor(run, live, len);

    /* All live replica nodes are draining: the first of them takes the run over. */
    for (size_t i = 0;
         n->draining && !runs_is_node_leaving(n) && successor == 0 && i < run->replica_nodes_len;
         i++) {
        const uint32_t id = run->replica_nodes[i];
        successor = id == n->id32 || member_find_live_by_id(n, id) != NULL ? id : 0;
    }
    return successor != 0 ? successor : n->id32;
}

bool runs_needs_successor(const struct node *n, const struct run *run)
{
    return classify_owner(n, run) != OWNERSHIP_OWNER_PRESENT && !is_replica_expired(n, run, false);
}

static void add_facts_of_present_owner(struct node *n, const struct run *run,
                                       struct ownership_facts *f)
{
    f->owner = OWNERSHIP_OWNER_PRESENT;
    f->witness = OWNERSHIP_WITNESS_LACKS;
    f->age =
        is_replica_expired(n, run, true) ? OWNERSHIP_EXPIRED : runs_find_record_age(n, run->id);
    if (f->age == OWNERSHIP_RESTORED) {
        f->witness = runs_weigh_statement(n, run_owner(run), f->witness, run->id);
    }
}

static void add_facts_of_scan(const struct node *n, const struct run *run,
                              struct ownership_facts *f)
{
    f->owner = classify_owner(n, run);
    CODE_PROBE_IF(failover_owner_seems_back, f->owner == OWNERSHIP_OWNER_RETURNING);
    if (f->owner != OWNERSHIP_OWNER_PRESENT) {
        f->age = is_replica_expired(n, run, false) ? OWNERSHIP_EXPIRED : OWNERSHIP_CURRENT;
        f->is_successor = choose_successor(n, run) == n->id32;
    }
}

static struct ownership_facts gather_facts(const struct judging *x, const struct run *run)
{
    struct node *n = x->node;
    struct ownership_facts f = { .stage = ownership_get_stage(run),
                                 .may_take_over = runs_may_take_over(n) };

    switch (x->cause) {
    case RUNS_JUDGE_SCAN:
        add_facts_of_scan(n, run, &f);
        break;
    case RUNS_JUDGE_FULL_SCAN:
        add_facts_of_scan(n, run, &f);
        f.is_successor = true; /* unless the preferred node has a record */
        break;
    case RUNS_JUDGE_OWNER_LACKS:
        add_facts_of_present_owner(n, run, &f);
        break;
    case RUNS_JUDGE_REPAIR:
        f.owner = OWNERSHIP_OWNER_GONE;
        f.is_successor = true;
        f.may_take_over = !fitness_may_be_cut_off(n);
        break;
    case RUNS_JUDGE_CANCEL:
        f.owner = OWNERSHIP_OWNER_GONE;
        f.is_successor = f.may_take_over = true;
        break;
    }
    return f;
}

/* Returns the live replica node that should adopt an ended run instead of this node, or 0. That
 * applies if the run's record no longer lists this node: the replica here may then lack the run's
 * output, and may show sent call-backs as unsent. A leaving node gets 0 and adopts the run itself,
 * because the other node would first wait until roster_is_valid_replica_node() is false for the
 * absent owner. */
static uint32_t find_preferred_new_owner(const struct node *n, const struct run *run)
{
    if (!run_is_ended(run) ||
        runs_id_list_contains(run->replica_nodes, run->replica_nodes_len, n->id32)) {
        return 0;
    }
    if (runs_is_node_leaving(n)) {
        CODE_PROBE(failover_from_surplus_replica_in_leave);
        return 0;
    }
    for (size_t i = 0; i < run->replica_nodes_len; i++) {
        if (member_find_live_by_id(n, run->replica_nodes[i]) != NULL) {
            return run->replica_nodes[i];
        }
    }
    return 0;
}

/* ---- the verdicts ---- */

static void finish_step(void *arg, bool is_adopted)
{
    struct judging *x = arg;

    x->result.adopted += is_adopted;
    if (--x->pending == 0) {
        (void)scope_end(scope_of(x));
        if (x->fn != NULL) {
            scope_hook_remove(&x->detach);
            x->fn(x->arg, &x->result);
        }
    }
}

/* Returns true, with the question in *q, if the members have to be asked. */
static bool judge_replica(struct judging *x, const struct run *run, struct inquiry *q)
{
    struct node *n = x->node;
    struct ownership_facts f = gather_facts(x, run);

    f.answers = q->answers;
    switch (ownership_decide_run(&f)) {
    case OWNERSHIP_ASK:
        q->asks[INQUIRY_ATTEMPT] = f.stage == OWNERSHIP_QUEUED;
        q->is_owner_replaced = f.owner != OWNERSHIP_OWNER_PRESENT && f.stage != OWNERSHIP_ENDED;
        q->preferred = x->cause == RUNS_JUDGE_FULL_SCAN ? choose_successor(n, run)
                                                        : find_preferred_new_owner(n, run);
        return true;
    case OWNERSHIP_ADOPT:
    case OWNERSHIP_ATTACH:
        CODE_PROBE_IF(failover_successor_lacks_replica,
                      x->cause == RUNS_JUDGE_FULL_SCAN && q->preferred != n->id32);
        x->pending += runs_adopt_run(n, q, &f, finish_step, x);
        break;
    case OWNERSHIP_DROP:
        runs_delete_replica(n, run->id);
        break;
    case OWNERSHIP_WAIT:
        CODE_PROBE_IF(failover_awaits_silent_member, f.answers.silence != OWNERSHIP_NO_SILENCE);
        x->result.undecided += f.answers.were_asked || f.witness != OWNERSHIP_WITNESS_UNASKED;
        break;
    case OWNERSHIP_KEEP:
    case OWNERSHIP_YIELD: /* the node that has the later record sends it */
        break;
    }
    return false;
}

static void on_members_answered(void *arg)
{
    struct judging *x = arg;

    for (size_t i = 0; i < x->len; i++) {
        (void)judge_replica(x, &x->runs[i], &x->questions[i]);
    }
    finish_step(x, false);
}

static void detach_caller(void *arg)
{
    ((struct judging *)arg)->fn = NULL;
}

static void release_judging(void *arg)
{
    scope_hook_remove(&((struct judging *)arg)->detach);
}

void runs_judge_replicas(struct node *n, struct scope *scope, const struct run *runs, size_t len,
                         enum runs_judge_cause cause, runs_judged_fn *fn, void *arg)
{
    struct judging *x = scope_open(&n->scope, sizeof *x, release_judging);

    REQUIRE(len <= PEER_MSG_CHECK_MAX);
    *x = (struct judging){ .node = n, .cause = cause, .fn = fn, .arg = arg, .pending = 1 };
    scope_hook_add(scope, &x->detach, detach_caller, x);
    for (size_t i = 0; i < len; i++) {
        struct inquiry q = inquiry_make_question(&runs[i]);
        q.about.is_unstarted =
            job_starts_once(&runs[i].policy) && !run_is_ended(&runs[i]) && runs[i].launch_boot == 0;
        if (!judge_replica(x, &runs[i], &q)) {
            continue;
        }
        if (x->len == 0) {
            x->runs = scope_alloc(scope_of(x), len * sizeof *x->runs, NULL);
            x->questions = scope_alloc(scope_of(x), len * sizeof *x->questions, NULL);
        }
        x->runs[x->len] = runs[i];
        x->questions[x->len++] = q;
    }
    if (x->len != 0) {
        runs_inquire_about_runs(n, scope_of(x), 0, x->questions, x->len, on_members_answered, x);
    } else {
        finish_step(x, false);
    }
}
