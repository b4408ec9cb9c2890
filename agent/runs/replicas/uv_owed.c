/* Sends a member the records that this node owes it (struct job_owed), a page at a time. */
#include "agent/jobs/uv_store_replicas.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"

enum { POLL_MS = 20, WAIT_LIMIT_MS = 10 * 1000 };

struct sending {
    struct node *node;
    struct ulid after; /* the cursor in the store */
    uint64_t deadline_ms;
    struct scope_timer poll;
    struct job_owed sent;
};

static job_store_runs_fn on_page_read;

static void read_next_page(void *arg, int status)
{
    struct sending *x = arg;

    job_store_list_owed(x->node->store, scope_of(x), x->sent.node, x->after, on_page_read, x);
}

/* A page that is not confirmed in time stays in the store, for the replica loop's next walk. */
static void poll_confirmations(void *arg)
{
    struct sending *x = arg;
    bool is_confirmed = true;

    for (size_t i = 0; i < x->sent.len && is_confirmed; i++) {
        is_confirmed = runs_replication_is_confirmed(x->node, x->sent.v[i], x->sent.node);
    }
    if (is_confirmed) {
        job_store_clear_owed(x->node->store, scope_of(x), &x->sent, read_next_page, x);
    } else if (loop_now_ms(x->node->loop) >= x->deadline_ms) {
        read_next_page(x, 0);
    } else {
        scope_timer_start(scope_of(x), &x->poll, POLL_MS, 0, poll_confirmations, x);
    }
}

/* Returns false if the run has to wait for the next walk. */
static bool send_owed_record(struct node *n, const struct run *run, uint32_t member)
{
    struct runs_replication *c = runs_replication_find(n, run->id);
    struct runs_replication_at *h = runs_replication_find_node(c, member);

    if (h != NULL) {
        return !h->drop; /* the entry has a record that is at least as new */
    }
    if (c != NULL && (c->moving || c->n == RUN_REPLICA_NODES_MAX)) {
        n->replicas->changed |= c->moving;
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

static void on_page_read(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct sending *x = arg;

    if (len == 0 || member_find_live_by_id(x->node, x->sent.node) == NULL) {
        runs_get_contact(x->node, x->sent.node)->is_sent_owed_records = false;
        (void)scope_end(scope_of(x));
        return;
    }
    x->after = runs[len - 1].id;
    x->sent.len = 0;
    for (size_t i = 0; i < len; i++) {
        if (send_owed_record(x->node, &runs[i], x->sent.node)) {
            x->sent.v[x->sent.len++] = runs[i].id;
        }
    }
    x->deadline_ms = loop_now_ms(x->node->loop) + WAIT_LIMIT_MS;
    poll_confirmations(x);
}

void runs_send_owed_records(struct node *n, uint32_t member)
{
    struct runs_contact *contact = runs_get_contact(n, member);

    if (!contact->is_sent_owed_records) {
        contact->is_sent_owed_records = true;
        struct sending *x = scope_open(&n->scope, sizeof *x, NULL);
        *x = (struct sending){ .node = n, .sent.node = member };
        read_next_page(x, 0);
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
