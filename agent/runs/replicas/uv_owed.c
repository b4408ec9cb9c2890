/*
 * Sends a member the records that this node owes it (struct job_owed), a page at a time:
 *
 *   list the runs ─> read and send each record ─> all are confirmed ─> clear them in the store
 */
#include <errno.h>

#include "agent/jobs/uv_store_replicas.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"

enum { POLL_MS = 20, WAIT_LIMIT_MS = 10 * 1000 };

struct sending {
    struct node *node;
    size_t reads; /* records that are being read */
    uint64_t deadline_ms;
    struct scope_timer poll;
    struct job_owed page;
};

static void finish_sending(struct sending *x)
{
    runs_get_contact(x->node, x->page.node)->is_sent_owed_records = false;
    (void)scope_end(scope_of(x));
}

static void on_page_listed(void *arg, int status);

static void list_next_page(void *arg, int status)
{
    struct sending *x = arg;

    base_asked(job_store_list_owed(x->node->store, scope_of(x), &x->page, on_page_listed, x));
}

/* A run that is not confirmed in time stays in the store, for the replica loop's next walk. */
static void poll_confirmations(void *arg)
{
    struct sending *x = arg;
    struct job_owed *page = &x->page;
    const bool is_late = loop_now_ms(x->node->loop) >= x->deadline_ms;
    struct job_owed confirmed = { .node = page->node, .after = page->after };

    for (size_t i = 0; i < page->len; i++) {
        if (runs_replication_is_confirmed(x->node, page->v[i], page->node)) {
            confirmed.v[confirmed.len++] = page->v[i];
        } else if (!is_late) {
            return;
        }
    }
    *page = confirmed;
    scope_timer_stop(&x->poll);
    base_asked(job_store_clear_owed(x->node->store, scope_of(x), page, list_next_page, x));
}

/* Returns false if the run's replication is busy with a move, or has no place for the member. */
static bool send_owed_record(struct node *n, const struct run *run, uint32_t member)
{
    struct runs_replication *c = runs_replication_find(n, run->id);
    struct runs_replication_at *h = c != NULL ? runs_replication_find_node(c, member) : NULL;

    if (h != NULL) {
        return !h->drop; /* the entry has a record that is at least as new */
    }
    if (c != NULL && (c->moving || c->n == RUN_REPLICA_NODES_MAX)) {
        return false;
    }
    CODE_PROBE(replica_owed_record_sent);
    runs_replication_send_record(n, run, member);
    h = runs_replication_find_node(runs_replication_find(n, run->id), member);
    if (run_is_ended(run) &&
        !runs_id_list_contains(run->replica_nodes, run->replica_nodes_len, member)) {
        h->files = ~0U; /* a former owner needs no files */
    }
    return true;
}

static void leave_for_next_walk(struct sending *x, struct ulid id)
{
    for (size_t i = 0; i < x->page.len; i++) {
        if (ulid_eq(x->page.v[i], id)) {
            x->page.v[i] = x->page.v[--x->page.len];
        }
    }
    x->node->replicas->changed |= runs_replication_find(x->node, id)->moving;
}

static void on_record_read(void *arg, int status, const struct run *run, bool own)
{
    struct sending *x = arg;

    if (status != 0 && status != -ENOENT) {
        finish_sending(x);
        return;
    }
    if (status == 0 && !send_owed_record(x->node, run, x->page.node)) {
        leave_for_next_walk(x, run->id);
    }
    if (--x->reads == 0) {
        x->deadline_ms = loop_now_ms(x->node->loop) + WAIT_LIMIT_MS;
        scope_timer_start(scope_of(x), &x->poll, POLL_MS, POLL_MS, poll_confirmations, x);
    }
}

static void on_page_listed(void *arg, int status)
{
    struct sending *x = arg;

    if (status != 0 || x->page.len == 0 || member_find_live_by_id(x->node, x->page.node) == NULL) {
        finish_sending(x);
        return;
    }
    x->reads = x->page.len;
    for (size_t i = 0; i < x->page.len; i++) {
        base_asked(
            job_store_get_known(x->node->store, scope_of(x), x->page.v[i], on_record_read, x));
    }
}

void runs_send_owed_records(struct node *n, uint32_t member)
{
    struct runs_contact *contact = runs_get_contact(n, member);

    if (!contact->is_sent_owed_records) {
        contact->is_sent_owed_records = true;
        struct sending *x = base_open(&n->scope, sizeof *x, NULL);
        *x = (struct sending){ .node = n, .page.node = member };
        list_next_page(x, 0);
    }
}

void runs_owe_end_to_new_replica_nodes(struct node *n, const struct run *run)
{
    const struct runs_replication *c = runs_replication_find(n, run->id);

    for (unsigned i = 0; c != NULL && i < c->n; i++) {
        const struct runs_replication_at *h = &c->to[i];
        const bool may_lack_epoch = run->epoch > 1 && (h->dirty || h->sending);
        if (h->is_listed && (!h->has || may_lack_epoch)) {
            job_store_owe_record(n->store, run->id, h->id);
        }
    }
}
