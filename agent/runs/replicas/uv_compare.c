/*
 * While this node was away, its runs may have failed over. So it sends the records of its
 * unfinished runs and open outboxes to their replica nodes, which refuse a record that has lost.
 * The node is active when the live replica nodes have responded. A run whose replica nodes are all
 * absent waits by itself.
 */
#include "agent/cluster/uv_fitness.h"
#include "agent/runs/replicas/uv_replication.h"

struct outbox_scan {
    struct node *node;
};

static void on_outboxes(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    const struct outbox_scan *x = arg;
    struct node *n = x->node;

    for (size_t i = 0; status == 0 && i < len; i++) {
        if (run_is_ended(&runs[i])) {
            runs_replication_marked(n, &runs[i]);
            runs_replication_compare(runs_replication_find(n, runs[i].id));
        }
    }
    if (status == 0 && more && len != 0) {
        const struct run *last = &runs[len - 1];
        base_asked(job_store_outboxes(n->store, scope_of(arg), JOB_OUTBOX_OPEN,
                                      run_is_ended(last) ? last->ended_us : 0, last->id,
                                      on_outboxes, arg));
        return;
    }
    n->runs->copies.outbox_scans--;
    (void)scope_end(scope_of(arg));
}

void runs_compare_begin(struct node *n)
{
    struct outbox_scan *x = base_open(&n->scope, sizeof *x, NULL);

    LIST_EACH (pos, &n->runs->copies.list) {
        struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        if (!c->ended) {
            runs_replication_compare(c);
        }
    }
    x->node = n;
    n->runs->copies.outbox_scans++;
    base_asked(job_store_outboxes(n->store, scope_of(x), JOB_OUTBOX_OPEN, -1,
                                  (struct ulid){ { 0 } }, on_outboxes, x));
}

bool runs_compare_is_done(struct node *n)
{
    if (n->runs->copies.outbox_scans != 0 || n->runs->copies.yielding != 0) {
        return false;
    }
    /* Backwards, because the responses come in the list's order. */
    for (struct list *pos = n->runs->copies.list.prev; pos != &n->runs->copies.list;
         pos = pos->prev) {
        const struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        for (unsigned i = 0; i < c->n; i++) {
            if (c->to[i].comparison == RUNS_COMPARISON_ASKED &&
                member_by_id(n, c->to[i].id) != NULL) {
                return false;
            }
        }
    }
    return true;
}

uint32_t runs_find_awaited_replica(const struct node *n, struct ulid id)
{
    const struct runs_replication *c = runs_replication_find(n, id);
    uint32_t awaited = c != NULL ? c->refused_by : 0;

    for (unsigned i = 0; c != NULL && c->is_doubted && i < c->n; i++) {
        if (c->to[i].comparison != RUNS_COMPARISON_NONE && fitness_awaits_node(n, c->to[i].id)) {
            awaited = c->to[i].id;
        }
    }
    return awaited;
}
