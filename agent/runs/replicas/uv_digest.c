/*
 * Finds the replicas of unfinished runs that differ from their owner's records. The replica node
 * asks, and each step is taken only for what the step before has found to differ:
 *
 *   one sum of all hashes ─> a sum for each bucket ─> the hashes of those buckets ─> the replicas
 *
 * The replica node hashes the texts in its store. The owner has the hashes in memory, and keeps the
 * digest of what each replica node has confirmed up to date (uv_send.c).
 */
#include "agent/jobs/uv_store_replicas.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"

enum { ANSWER_MS = 30 * 1000, RUNS_PER_BUCKET = 16 };

_Static_assert((int)PEER_HASHES_MAX <= PEER_MSG_CHECK_MAX, "a page becomes one inquiry");

/* ---- the replica node ---- */

struct runs_digest_search {
    struct node *node;
    runs_differing_fn *fn;
    void *arg;
    bool is_summed; /* the first pass over the store has made `digest` and `count` */
    struct peer_digest digest;
    size_t count;
    struct peer_differences buckets;
    struct job_replica_hashes page;
    size_t at; /* the next entry of `page` */
    struct peer_hash_list asked;
};

static void on_hashes_read(void *arg, int status);

static void read_hashes(struct runs_digest_search *x)
{
    job_store_list_replica_hashes(x->node->store, scope_of(x), &x->page, on_hashes_read, x);
}

static void end_search(struct runs_digest_search *x, int status)
{
    x->fn(x->arg, status, NULL, 0);
}

static void post_to_owner(struct runs_digest_search *x, const struct buf *body, peer_call_fn *fn)
{
    const char *name = member_get_name(x->node, x->page.owner);

    (void)peer_post(x->node, scope_of(x), name != NULL ? name : "", "/v1/peer/copies", body,
                    ANSWER_MS, fn, x);
}

static void on_hashes_compared(void *arg, const struct peer_call_end *end)
{
    struct runs_digest_search *x = arg;
    struct peer_differences d = { .len = 0 };
    const int rc = end->rc != 0 ? end->rc : peer_parse_differences(end->text, x->asked.len, &d);
    struct ulid ids[PEER_HASHES_MAX];
    size_t len = 0;

    for (size_t i = 0; rc == 0 && i < d.len; i++) {
        if (d.differs[i]) {
            CODE_PROBE(replica_differs_in_hash);
            ids[len++] = x->asked.v[i].id;
        }
    }
    x->asked.len = 0;
    if (rc == 0 && len == 0) {
        runs_continue_digest_search(x);
    } else {
        x->fn(x->arg, rc, ids, len);
    }
}

void runs_continue_digest_search(struct runs_digest_search *x)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);

    for (; x->at < x->page.len && x->asked.len < PEER_HASHES_MAX; x->at++) {
        if (x->buckets.differs[x->page.v[x->at].hash % x->buckets.len]) {
            x->asked.v[x->asked.len++] = x->page.v[x->at];
        }
    }
    if (x->asked.len < PEER_HASHES_MAX && x->page.more) {
        read_hashes(x);
    } else if (x->asked.len == 0) {
        end_search(x, 0);
    } else {
        peer_write_hash_list(&body, &x->asked);
        post_to_owner(x, &body, on_hashes_compared);
    }
}

static void send_digest(struct runs_digest_search *x, size_t buckets);

static size_t choose_bucket_count(size_t runs)
{
    size_t buckets = 1;

    while (buckets < PEER_BUCKETS_MAX && buckets * RUNS_PER_BUCKET < runs) {
        buckets *= 2;
    }
    return buckets;
}

static void on_digest_compared(void *arg, const struct peer_call_end *end)
{
    struct runs_digest_search *x = arg;
    const int rc =
        end->rc != 0 ? end->rc : peer_parse_differences(end->text, x->buckets.len, &x->buckets);
    bool differs = false;

    for (size_t i = 0; i < x->buckets.len; i++) {
        differs |= x->buckets.differs[i];
    }
    if (rc != 0 || !differs) {
        end_search(x, rc);
    } else if (x->buckets.len < choose_bucket_count(x->count)) {
        send_digest(x, choose_bucket_count(x->count));
    } else {
        x->page.after = (struct ulid){ { 0 } };
        read_hashes(x);
    }
}

static void send_digest(struct runs_digest_search *x, size_t buckets)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);

    x->buckets.len = buckets;
    peer_write_digest(&body, &x->digest, buckets);
    post_to_owner(x, &body, on_digest_compared);
}

static void on_hashes_read(void *arg, int status)
{
    struct runs_digest_search *x = arg;

    if (status != 0) {
        end_search(x, status);
        return;
    }
    if (x->is_summed) {
        x->at = 0;
        runs_continue_digest_search(x);
        return;
    }
    for (size_t i = 0; i < x->page.len; i++) {
        peer_add_to_digest(&x->digest, x->page.v[i].hash);
    }
    x->count += x->page.len;
    x->is_summed = !x->page.more;
    if (!x->is_summed) {
        read_hashes(x);
    } else if (x->count == 0) {
        end_search(x, 0);
    } else {
        send_digest(x, 1);
    }
}

struct runs_digest_search *runs_begin_digest_search(struct node *n, struct scope *scope,
                                                    uint32_t owner, runs_differing_fn *fn,
                                                    void *arg)
{
    struct runs_digest_search *x = scope_alloc(scope, sizeof *x, NULL);

    x->node = n;
    x->fn = fn;
    x->arg = arg;
    x->page.owner = owner;
    read_hashes(x);
    return x;
}

/* ---- the owner ---- */

/* Is this the newest record of an unfinished run, whose later changes the node will get too? */
static bool is_replica_current(const struct node *n, uint32_t replica_node,
                               const struct job_replica_hash *replica)
{
    struct runs_replication *c = runs_replication_find(n, replica->id);
    const struct runs_replication_at *h = runs_replication_find_node(c, replica_node);

    return h != NULL && !c->ended && !h->drop && replica->hash != 0 &&
           runs_replication_get_hash(c) == replica->hash;
}

void runs_serve_digest(struct node *n, struct query *q, uint32_t asker, struct str body)
{
    struct peer_differences d = { .len = 0 };
    struct peer_hash_list list;

    if (!n->ready) { /* the runs that are not loaded yet would all differ */
        query_refuse(q, ANSWER_STARTING, "this node is starting");
        return;
    }
    if (peer_parse_hash_list(body, &list) == 0) {
        for (; d.len < list.len; d.len++) {
            d.differs[d.len] = !is_replica_current(n, asker, &list.v[d.len]);
        }
    } else if (peer_compare_digest(body, runs_get_confirmed_digest(n, asker), &d) != 0) {
        query_refuse(q, ANSWER_BAD_JSON,
                     "another node sent invalid data: a digest of replicas has a wrong length");
        return;
    }
    peer_write_differences(&q->text, &d);
    query_text(q);
}
