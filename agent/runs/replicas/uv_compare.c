/*
 * While this node was away, its runs may have failed over. So it sends the records of its
 * unfinished runs and open outboxes to their replica nodes, which refuse a record that has lost.
 * Of an unchanged unfinished run it sends the hash first (uv_send.c), which is mostly enough.
 * The node is active when the live replica nodes have responded. A run whose replica nodes are all
 * absent waits by itself.
 */
#include "agent/runs/replicas/uv_ownership.h"

static bool verify_outbox_ownership(struct node *n, const struct run *run)
{
    if (run_is_ended(run)) {
        runs_replication_send_outbox(n, run);
        runs_replication_verify_ownership(runs_replication_find(n, run->id));
    }
    return true;
}

static void end_outbox_scan(struct node *n)
{
    n->replicas->outbox_scans--;
}

void runs_begin_replica_comparison(struct node *n)
{
    LIST_EACH (pos, &n->replicas->list) {
        struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        if (!c->ended) {
            runs_replication_verify_ownership(c);
        }
    }
    n->replicas->outbox_scans++;
    runs_outbox_scan(n, JOB_OUTBOX_OPEN, verify_outbox_ownership, end_outbox_scan);
}

bool runs_has_open_comparison(const struct node *n, bool awaits_absent)
{
    /* Backwards, because the responses come in the list's order. */
    for (struct list *pos = n->replicas->list.prev; pos != &n->replicas->list; pos = pos->prev) {
        const struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        for (unsigned i = 0; i < c->n; i++) {
            const struct runs_replication_at *h = &c->to[i];
            const bool is_under_way =
                h->comparison == RUNS_COMPARISON_ASKED && member_find_live_by_id(n, h->id) != NULL;
            if (is_under_way || (awaits_absent && h->comparison != RUNS_COMPARISON_NONE)) {
                return true;
            }
        }
    }
    return n->replicas->yielding != 0;
}

bool runs_is_replica_comparison_done(struct node *n)
{
    const struct runs_replicas *r = n->replicas;

    return r->outbox_scans == 0 && r->lost_placements.calls == 0 &&
           !(r->lost_placements.are_possible && r->lost_placements.lacks_answer) &&
           !runs_has_open_comparison(n, false);
}

bool runs_is_stored_run_held(const struct node *n, struct ulid id)
{
    const struct runs_replication *c = runs_replication_find(n, id);

    return c != NULL && c->hold != RUNS_HOLD_NONE;
}

/* Each return of a node that keeps crashing can make this node catch up anew, which restarts the
 * waits. So the wait for such a node has its own end. */
static bool is_replica_node_awaited(const struct node *n, uint32_t id)
{
    const char *name = member_get_name(n, id);
    const struct member *m = name != NULL ? member_find(n, str_of(name)) : NULL;

    if (m != NULL && m->fitness == FITNESS_CRASHING &&
        loop_now_ms(n->loop) - m->unfit_ms >= n->settings.cluster.lease_ms) {
        return false;
    }
    return fitness_awaits_node(n, id);
}

uint32_t runs_find_awaited_replica(const struct node *n, struct ulid id)
{
    const struct runs_replication *c = runs_replication_find(n, id);
    struct ownership_facts f = { .owner = OWNERSHIP_OWNER_SELF };

    if (c == NULL || c->n == 0) {
        return 0;
    }
    uint32_t awaited = c->refused_by != 0 ? c->refused_by : c->to[0].id;
    f.answers.has_later_record = c->refused_by != 0;
    f.age = c->hold != RUNS_HOLD_NONE ? OWNERSHIP_UNCHECKED : OWNERSHIP_CURRENT;
    for (unsigned i = 0; c->is_doubted && i < c->n; i++) {
        if (c->to[i].comparison != RUNS_COMPARISON_NONE &&
            is_replica_node_awaited(n, c->to[i].id)) {
            f.witness = OWNERSHIP_WITNESS_AWAITED;
            awaited = c->to[i].id;
        }
    }
    return ownership_decide_run(&f) == OWNERSHIP_KEEP ? 0 : awaited;
}
