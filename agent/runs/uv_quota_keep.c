/*
 * Allowances for the starts of jobs under a quota (quota.h).
 *
 *   the queue wants one ─> POST /v1/peer/quota to the keeper ─> allowed ─> JOB_EV_ALLOW
 *                                                            └─> not now: asked again at each look
 *
 * The keeper is the first live member in rendezvous order of the prefix. Of a node whose claim it
 * has not got, it goes by the node's row; a new keeper waits until claims and rows have come.
 */
#include <string.h>

#include "agent/runs/uv_quota_internal.h"
#include "common/rendezvous.h"
#include "common/sys/sys.h"

enum {
    CALM_MS = 1500,
    ANSWER_MS = 1000,
    WANT_AGAIN_MS = 200,  /* a claim that wants something is repeated so soon, */
    HOLD_AGAIN_MS = 1000, /* one that only holds something so soon */
    UNUSED_MS = 2000,     /* an allowance whose run has found no room makes way for others */
};

/* ---- the keeper ---- */

static void keepers_choose(struct node *n)
{
    struct runs_quotas *all = n->runs->quotas;
    uint32_t ids[MEMBER_IDS_MAX];
    uint64_t sum = UINT64_C(1) << 63;
    size_t len = 0;

    ids[len++] = n->id32;
    LIST_EACH (l, member_list(n)) {
        const struct member *m = LIST_ITEM(l, struct member, link);
        if (m->alive && !m->hidden && len < MEMBER_IDS_MAX) {
            ids[len++] = m->id;
            sum += m->id;
        }
    }
    if (sum == all->members) {
        return;
    }
    all->members = sum;
    /* A node that has just started may not know the others yet. */
    const uint64_t since_ms = list_empty(member_list(n)) ? n->started_ms : loop_now_ms(n->loop);
    LIST_EACH (l, &all->list) {
        struct runs_quota *x = LIST_ITEM(l, struct runs_quota, link);
        const uint32_t before = x->keeper;
        (void)rendezvous_pick(rendezvous_key(str_of(x->prefix)), ids, len, &x->keeper, 1);
        if (x->keeper != before) {
            quota_book_release(&x->book);
            x->call = peer_cancel(x->call);
            x->calm_ms = since_ms + CALM_MS;
            x->told_ms = 0;
        }
    }
}

/* What the nodes hold whose claims the book has not got. */
static struct job_amount unheard(const struct runs_quota *x, uint32_t asker, uint64_t now_ms)
{
    const struct node *n = x->node;
    struct job_amount sum = { 0 };
    struct table_row_view row;
    struct quota use;

    if (asker != n->id32 && !quota_book_knows(&x->book, n->id32, now_ms)) {
        sum = x->here.held;
    }
    LIST_EACH (l, member_list(n)) {
        const struct member *m = LIST_ITEM(l, struct member, link);
        if (m->alive && m->id != asker &&
            table_get(table_core(n->table), TABLE_QUOTA_USE, str_of(m->name), str_of(x->prefix),
                      &row) &&
            !quota_book_knows(&x->book, m->id, now_ms) &&
            quota_row_parse(row.value, 0, &use) == 0) {
            sum = job_amount_plus(sum, use.active);
        }
    }
    return sum;
}

static bool keep(struct runs_quota *x, const struct quota_claim *claim)
{
    const uint64_t now = loop_now_ms(x->node->loop);
    const struct job_amount nothing = { 0 };

    return quota_book_claim(&x->book, claim, unheard(x, claim->node, now),
                            now >= x->calm_ms ? x->most.active : nothing, now);
}

void runs_asked_for_quota(struct node *n, struct query *q, struct str from, struct str body)
{
    char prefix[RUN_JOB_CAP];
    struct quota_claim claim;

    if (quota_claim_parse(body, prefix, &claim) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "a claim to a quota is wanted");
        return;
    }
    struct runs_quota *x = map_get(&n->runs->quotas->by_prefix, str_of(prefix));
    claim.node = cluster_id_of(from);
    keepers_choose(n);
    const bool allowed = x != NULL && x->keeper == n->id32 && keep(x, &claim);
    (void)buf_addf(&q->text, "{\"allowed\":%s}", allowed ? "true" : "false");
    query_text(q);
    scope_defer_post(&n->scope, &n->runs->quotas->soon, quota_soon,
                     n->runs->quotas); /* it may have given something back */
}

/* ---- every node that has such runs ---- */

static void allow(struct node *n, const char *job, struct job_amount amount)
{
    char name[RUN_JOB_CAP];
    struct job_event ev = { .type = JOB_EV_ALLOW, .job = name, .amount = amount };

    (void)str_copy(name, sizeof name, str_of(job));
    n->runs->quotas->on_event(n, &ev);
    scope_defer_post(&n->scope, &n->runs->quotas->soon, quota_soon, n->runs->quotas);
}

static void allowed(struct runs_quota *x)
{
    const struct job_amount amount = x->told.want;

    x->told.held = job_amount_plus(x->told.held, amount);
    x->told.want = (struct job_amount){ 0 };
    allow(x->node, x->asked_for, amount);
}

static void on_answer(void *arg, const struct peer_call_end *end)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct runs_quota *x = arg;
    bool yes = false;

    x->call = NULL;
    if (end->rc == 0 && json_parse(end->text.p, end->text.n, NULL, &doc, NULL) == 0 &&
        json_bool(json_get(json_root(doc), "allowed"), &yes) && yes) {
        allowed(x);
    } else if (end->rc == 0) {
        scope_defer_post(&x->node->scope, &x->node->runs->quotas->soon, quota_soon,
                         x->node->runs->quotas);
    }
}

static bool same(struct job_amount a, struct job_amount b)
{
    return job_amount_fits(a, b) && job_amount_fits(b, a);
}

static bool is_due(const struct runs_quota *x, uint64_t now)
{
    const struct job_amount want = x->here.first.wanted;

    if (!same(x->here.held, x->told.held) || !same(want, x->told.want)) {
        return true;
    }
    if (want.runs != 0) {
        return x->keeper == x->node->id32 || now >= x->told_ms + WANT_AGAIN_MS;
    }
    return x->here.held.runs != 0 && now >= x->told_ms + HOLD_AGAIN_MS;
}

/* True: the queue was stepped. */
static bool claim(struct runs_quota *x, uint64_t now)
{
    AUTO_BUF struct buf body = BUF_INIT(QUOTA_TEXT_MAX);
    struct node *n = x->node;
    const uint64_t wall = (uint64_t)sys_wall_us(); /* it goes on growing over a restart */
    const struct member *keeper = member_by_id(n, x->keeper);

    x->told = (struct quota_claim){ .node = n->id32,
                                    .number = wall > x->told.number ? wall : x->told.number + 1,
                                    .held = x->here.held,
                                    .want = x->here.first.wanted };
    x->told_ms = now;
    (void)str_copy(x->asked_for, sizeof x->asked_for, str_of(x->here.first.job));
    if (x->keeper == n->id32 && keep(x, &x->told)) {
        allowed(x);
        return true;
    }
    if (x->keeper != n->id32 && keeper != NULL) {
        quota_claim_write(&body, x->prefix, &x->told);
        x->call =
            peer_post(n, &n->scope, keeper->name, "/v1/peer/quota", &body, ANSWER_MS, on_answer, x);
    }
    return false;
}

/* True: the queue was stepped. */
static bool go_on(struct runs_quota *x, uint64_t now)
{
    const struct job_limited *first = &x->here.first;
    const struct job_limited *unused = &x->here.unused;

    if (first->job != NULL && !job_amount_fits(first->wanted, x->most.active)) {
        allow(x->node, first->job, first->wanted); /* placement ends it: runs_quota_exceeded() */
        return true;
    }
    if (unused->job != NULL && now >= unused->allowed_ms + UNUSED_MS) {
        allow(x->node, unused->job, (struct job_amount){ 0 });
        return true;
    }
    return x->call == NULL && is_due(x, now) && claim(x, now);
}

void quota_soon(void *arg)
{
    struct runs_quotas *all = arg;
    struct node *n = all->node;

    if (!n->ready) {
        return;
    }
    keepers_choose(n);
    quota_gather(n);
    LIST_EACH (l, &all->list) {
        if (go_on(LIST_ITEM(l, struct runs_quota, link), loop_now_ms(n->loop))) {
            quota_gather(n);
        }
    }
}

void runs_quota_hear(struct node *n)
{
    if (job_core_quota_news(queue_of(n))) {
        scope_defer_post(&n->scope, &n->runs->quotas->soon, quota_soon, n->runs->quotas);
    }
}
