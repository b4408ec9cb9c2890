/*
 * Questions that all nodes answer together: runs, nodes, caches, workers, call-backs, web hooks;
 * and status, which asks nobody. A tenant's status asks, too: the table has too few of its counts.
 *
 *   local answer ─> the same question to every member (Agent-Hop) ─> merged when all have answered,
 *                                                    or ASK_MS later with what there is
 *   local status ─> what the shared table has of every member ─> merged at once
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_merge.h"
#include "common/loop/http_client.h"
#include "common/mem.h"

/* Counting may take a member a look at all its runs. A change is worth that wait, too.
 * Cancelling writes every run of a queue. */
enum { ASK_MS = 900, COUNT_MS = 5000, CANCEL_MS = 60000, PART_MAX = 4 * 1024 * 1024 };

struct part {
    struct scatter *scatter;
    struct http_call *up;
    struct buf text;
    char node[RUN_NODE_CAP];
    char address[96];
    const char *state;
    bool whole;  /* text is */
    bool less;   /* it does not say everything */
    bool wanted; /* it should */
    bool older;  /* it refused a question that this node took */
};

struct scatter {
    struct api_call *call;
    size_t n, left;
    size_t limit; /* of runs */
    void (*merge)(struct buf *out, const struct scatter *s, const struct api_part *parts);
    struct part parts[];
};

static void scatter_gone(struct api_call *c)
{
    struct scatter *s = c->state;
    for (size_t i = 0; i < s->n; i++) {
        s->parts[i].up = http_call_cancel(s->parts[i].up);
        buf_release(&s->parts[i].text);
    }
    mem_free(s);
}

static void scatter_send(struct scatter *s)
{
    struct api_call *c = s->call;
    struct api_part *parts = mem_calloc(s->n, sizeof(*parts));
    struct json_doc **docs = mem_calloc(s->n, sizeof(struct json_doc *));
    const struct json_limits limits = { .nodes_max = 2 * 1024 * 1024 };
    struct buf out = BUF_INIT(API_JSON_MAX);
    c->on_stop = NULL;
    for (size_t i = 0; parts != NULL && docs != NULL && i < s->n; i++) {
        const struct part *p = &s->parts[i];
        parts[i] = (struct api_part){ .node = p->node, .state = p->state, .address = p->address };
        if (p->whole && json_parse(p->text.data, p->text.len, &limits, &docs[i], NULL) == 0) {
            parts[i].root = json_root(docs[i]);
        }
        parts[i].whole = parts[i].root != NULL && !p->less;
        parts[i].older = p->older;
        parts[i].missed = !parts[i].whole && p->wanted;
    }
    if (parts == NULL || docs == NULL) {
        api_fail(c, 503, "queue_full", "out of memory");
    } else {
        s->merge(&out, s, parts);
        api_send_json(c, 200, &out);
    }
    for (size_t i = 0; docs != NULL && i < s->n; i++) {
        docs[i] = json_free(docs[i]);
    }
    mem_free(parts);
    mem_free(docs);
    buf_release(&out);
}

static void part_data(void *arg, struct http_call *up, struct str data)
{
    struct part *p = arg;
    (void)buf_addstr(&p->text, data);
}

static void part_done(void *arg, struct http_call *up, int rc, int status, const char *why)
{
    struct part *p = arg;
    struct scatter *s = p->scatter;
    p->up = NULL;
    p->whole = rc == 0 && status == 200 && buf_error(&p->text) == 0;
    p->older = rc == 0 && status == 400;
    if (--s->left == 0) {
        scatter_send(s);
    }
}

static void part_ask(struct part *p)
{
    struct scatter *s = p->scatter;
    struct api_call *c = s->call;
    const struct http_call_events events = { .on_data = part_data, .on_done = part_done, .arg = p };
    char target[HTTP1_TARGET_MAX + 1];
    struct http_target to;
    char token[1024];
    if (!peer_target(c->api->node, str_of(p->node), &to) ||
        str_copy(target, sizeof(target), c->head->target) != 0 || target[0] != '/') {
        return;
    }
    p->up =
        http_call_new(peer_streams(c->api->node), &to, c->route->method, target, PART_MAX, &events);
    if (p->up == NULL) {
        return;
    }
    struct str auth = http1_header(c->head, "Authorization");
    if (auth.p != NULL && str_copy(token, sizeof(token), auth) == 0) {
        http_call_header(p->up, "Authorization", token);
    }
    http_call_header(p->up, "Agent-Hop", "1");
    peer_identify(c->api->node, p->up);
    bool counts = false;
    (void)api_query_flag(c->head->query, "counts", &counts, NULL);
    const bool slow = counts || strcmp(c->route->method, "GET") != 0;
    http_call_deadline(p->up, c->route->op == API_JOB_CANCEL ? CANCEL_MS
                              : slow                         ? COUNT_MS
                                                             : ASK_MS);
    http_call_send(p->up);
    s->left++;
}

/* Asks the member itself. */
static void fill_asking(struct part *p, const struct member *m)
{
    p->state = m->alive ? "unreachable" : gossip_state_name(m->state);
    if (m->alive && !m->hidden) {
        part_ask(p);
    }
}

/* Asks nobody: what the shared table has of it. */
static void fill_from_table(struct part *p, const struct member *m)
{
    p->state = gossip_state_name(m->state);
    p->less = !node_member_status(p->scatter->call->api->node, m, &p->text);
    p->whole = buf_error(&p->text) == 0;
}

static struct part *part_add(struct scatter *s, const char *node)
{
    struct part *p = &s->parts[s->n++];

    p->scatter = s;
    buf_init(&p->text, PART_MAX);
    p->state = "alive";
    (void)str_copy(p->node, sizeof(p->node), str_of(node));
    return p;
}

static void scatter_fill(struct api_call *c, struct str own, size_t limit,
                         void (*fill)(struct part *p, const struct member *m),
                         void (*merge)(struct buf *out, const struct scatter *s,
                                       const struct api_part *parts))
{
    const struct node *n = c->api->node;
    size_t members = member_count(n);
    struct scatter *s = mem_zalloc(sizeof(*s) + (members + 1) * sizeof(s->parts[0]));
    if (s == NULL) {
        api_fail(c, 503, "queue_full", "out of memory");
        return;
    }
    s->call = c;
    s->limit = limit;
    s->merge = merge;
    c->state = s;
    c->on_gone = scatter_gone;
    struct part *self = part_add(s, n->settings.node.name);
    self->whole = buf_addstr(&self->text, own) == 0;
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        struct part *p = part_add(s, m->name);
        (void)node_member_address(m, p->address);
        p->wanted = m->alive;
        fill(p, m);
    }
    if (s->left == 0) {
        scatter_send(s);
    }
}

static void scatter_begin(struct api_call *c, struct str own, size_t limit,
                          void (*merge)(struct buf *out, const struct scatter *s,
                                        const struct api_part *parts))
{
    scatter_fill(c, own, limit, fill_asking, merge);
}

static bool is_alone(const struct api_call *c)
{
    return api_is_hop(c) || list_empty(member_list(c->api->node));
}

/* ---- status ---- */

static void status_merge(struct buf *out, const struct scatter *s, const struct api_part *parts)
{
    api_merge_status(out, parts, s->n);
}

static void status_came(void *arg, const struct answer_error *error, struct str text)
{
    struct api_call *c = arg;
    if (error != NULL || is_alone(c)) {
        api_answer_text(c, error, text);
    } else if (c->tenant) {
        scatter_begin(c, text, 0, status_merge);
    } else {
        scatter_fill(c, text, 0, fill_from_table, status_merge);
    }
}

void api_status(struct api_call *c)
{
    if (c->tenant) {
        node_tenant_status(c->api->node, c->prefix, status_came, c);
    } else {
        node_status(c->api->node, status_came, c);
    }
}

/* ---- nodes ---- */

static void nodes_merge(struct buf *out, const struct scatter *s, const struct api_part *parts)
{
    api_merge_nodes(out, parts, s->n);
}

void api_node_list(struct api_call *c)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    (void)buf_adds(&b, "{\"nodes\":[");
    api_self_write(c, &b);
    (void)buf_adds(&b, "]}");
    if (buf_error(&b) != 0 || is_alone(c)) {
        api_send_json(c, 200, &b);
    } else {
        scatter_begin(c, buf_str(&b), 0, nodes_merge);
    }
    buf_release(&b);
}

/* ---- caches ---- */

/* A member that is down keeps what was to be deleted. */
static void fill_caches(struct part *p, const struct member *m)
{
    p->wanted = !m->hidden && (m->alive || p->scatter->call->route->op != API_CACHE_LIST);
    if (!m->hidden) {
        fill_asking(p, m);
    }
}

static void caches_merge(struct buf *out, const struct scatter *s, const struct api_part *parts)
{
    api_merge_all(out, "caches", parts, s->n);
}

static void caches_send(struct api_call *c, struct str job, struct str name, bool forget)
{
    AUTO_BUF struct buf own = BUF_INIT(PART_MAX);
    int rc = node_caches(c->api->node, job, name, forget, &own);
    if (rc != 0) {
        api_fail(c, 503, "not_ready", "this node cannot reach its caches now: %s", err_name(rc));
    } else if (api_is_hop(c)) {
        api_answer_text(c, NULL, buf_str(&own));
    } else {
        scatter_fill(c, buf_str(&own), 0, fill_caches, caches_merge);
    }
}

void api_cache_list(struct api_call *c)
{
    static const char *const names[] = { "job", NULL };
    char job[RUN_JOB_CAP];
    if (api_query_known(c, names) && api_query_job(c, job)) {
        caches_send(c, str_of(job), STR(""), false);
    }
}

void api_cache_delete(struct api_call *c)
{
    static const char *const none[] = { NULL };
    char name[API_PARAM_CAP];
    if (!api_query_known(c, none) || !api_param_second(c, name, sizeof(name))) {
        return;
    }
    const bool job_ok = str_is_name(str_of(c->param));
    if (!job_ok || (c->second.n != 0 && !str_is_name(str_of(name)))) {
        api_fail(c, 400, "bad_name", "no %s can have the name '%.64s'", job_ok ? "cache" : "job",
                 job_ok ? name : c->param);
        return;
    }
    caches_send(c, str_of(c->param), str_of(name), true);
}

/* ---- workers ---- */

/* The query may name one node. */
static void fill_workers(struct part *p, const struct member *m)
{
    char node[RUN_NODE_CAP];
    const bool named =
        http1_query(p->scatter->call->head->query, "node", 0, node, sizeof(node)) == 0 &&
        node[0] != '\0';
    p->wanted = m->alive && !m->hidden && (!named || strcmp(node, m->name) == 0);
    if (p->wanted) {
        fill_asking(p, m);
    }
}

static void workers_merge(struct buf *out, const struct scatter *s, const struct api_part *parts)
{
    api_merge_all(out, "workers", parts, s->n);
}

void api_workers_send(struct api_call *c, struct str own)
{
    if (api_is_hop(c)) {
        api_answer_text(c, NULL, own);
    } else {
        scatter_fill(c, own, 0, fill_workers, workers_merge);
    }
}

/* ---- runs ---- */

static void runs_merge(struct buf *out, const struct scatter *s, const struct api_part *parts)
{
    api_merge_runs(out, parts, s->n, s->limit);
}

void api_runs_send(struct api_call *c, struct buf *own, size_t limit)
{
    if (buf_error(own) != 0 || is_alone(c)) {
        api_send_json(c, 200, own);
    } else {
        scatter_begin(c, buf_str(own), limit, runs_merge);
        buf_release(own);
    }
}

/* ---- all runs of a job are cancelled ---- */

static void cancelled_merge(struct buf *out, const struct scatter *s, const struct api_part *parts)
{
    api_merge_cancelled(out, parts, s->n);
}

static void cancelled_came(void *arg, const struct answer_error *error, struct str text)
{
    struct api_call *c = arg;
    if (error != NULL || api_is_hop(c)) {
        api_answer_text(c, error, text);
    } else {
        scatter_begin(c, text, 0, cancelled_merge);
    }
}

void api_job_cancel(struct api_call *c)
{
    static const char *const names[] = { "state", NULL };
    char state[32];
    if (!api_query_known(c, names) || !api_query_text(c, "state", "a state", state, sizeof state)) {
        return;
    }
    const bool only_queued = strcmp(state, "queued") == 0;
    if (!str_is_name(str_of(c->param))) {
        api_fail(c, 400, "bad_name", "no job can have the name '%.64s'", c->param);
    } else if (!only_queued && c->head->query.n != 0) {
        api_fail(c, 400, "bad_request", "query parameter 'state' takes only 'queued'");
    } else {
        runs_cancel_job(c->api->node, str_of(c->param), only_queued, cancelled_came, c);
    }
}

/* ---- call-backs, web hooks, batches ---- */

static void callbacks_merge(struct buf *out, const struct scatter *s, const struct api_part *parts)
{
    api_merge_newest(out, "callbacks", parts, s->n, s->limit);
}

static void deliveries_merge(struct buf *out, const struct scatter *s, const struct api_part *parts)
{
    api_merge_newest(out, "deliveries", parts, s->n, s->limit);
}

static void batches_merge(struct buf *out, const struct scatter *s, const struct api_part *parts)
{
    api_merge_newest(out, "batches", parts, s->n, s->limit);
}

void api_batches_send(struct api_call *c, struct str own, size_t limit)
{
    if (is_alone(c)) {
        api_answer_text(c, NULL, own);
    } else {
        scatter_begin(c, own, limit, batches_merge);
    }
}

void api_callbacks_send(struct api_call *c, struct str own, size_t limit)
{
    if (is_alone(c)) {
        api_answer_text(c, NULL, own);
    } else {
        scatter_begin(c, own, limit, callbacks_merge);
    }
}

void api_deliveries_send(struct api_call *c, struct str own, size_t limit)
{
    if (is_alone(c)) {
        api_answer_text(c, NULL, own);
    } else {
        scatter_begin(c, own, limit, deliveries_merge);
    }
}
