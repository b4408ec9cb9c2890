/*
 * The fan-out for routes that merge all nodes' responses: those with MERGE() in api_routes.h.
 *
 *   local response ─> the same request to every member (Agent-Hop) ─> merged when all have
 *                                       responded, or after ASK_MS with what has arrived
 *                     a list of the newest takes up to four such rounds (api_shares.h)
 *   local status ─> every member's data in the shared table ─> merged at once
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_merge.h"
#include "agent/api/api_shares.h"
#include "agent/api/uv_api_login.h"
#include "agent/cluster/uv_ask.h"
#include "common/mem.h"

/* How long to wait for the members' responses: ASK_MS for a plain read, and SCAN_MS for a change,
 * or for a search or count, for which a member may scan all its runs. */
enum { ASK_MS = 900, SCAN_MS = 5000, PART_MAX = 4 * 1024 * 1024 };

struct part {
    struct scatter *scatter;
    struct buf text;
    struct json_doc *doc; /* `text`, once it has been parsed */
    char node[RUN_NODE_CAP];
    char address[96];
    const char *state;
    enum fitness fitness;
    bool whole;   /* `text` is a complete response */
    bool less;    /* `text` has only some of the node's data */
    bool wanted;  /* a response from this node is expected */
    bool missing; /* it is in the roster, but not alive according to gossip */
    bool is_runner;
    bool has_refused; /* it has answered with a status 4xx */
};

struct scatter {
    struct api_call *call;
    char target[HTTP1_TARGET_MAX + 1]; /* "" if it is too long */
    struct api_gather gather;          /* zeroed, except for api_get_from_all() */
    unsigned rounds;                   /* how many rounds of requests are over */
    struct buf *follow_ups; /* for each part, the target of this round after the first, or empty */
    size_t n;
    struct part parts[];
};

static void scatter_release(void *arg)
{
    struct scatter *s = arg;
    for (size_t i = 0; i < s->n; i++) {
        buf_release(&s->parts[i].text);
        json_free(s->parts[i].doc);
        buf_release(&s->follow_ups[i]);
    }
}

static struct api_shares_args describe_list(const struct api_call *c)
{
    struct api_shares_args list = { c->route->merge, c->route->merge_key, c->head->target, 0 };

    (void)api_query_limit(c->head->query, &list.limit, NULL); /* the handler has checked it */
    return list;
}

static struct api_part parse_part(struct part *p)
{
    if (p->whole && p->doc == NULL) {
        p->whole = json_parse(p->text.data, p->text.len, &api_merge_limits, &p->doc, NULL) == 0;
    }
    const bool is_whole = p->whole && !p->less;
    /* A runner may come or go at any time, so its silence leaves nothing missing. */
    const bool is_awaited = p->wanted && (!p->is_runner || p->has_refused);
    return (struct api_part){ .node = p->node,
                              .state = p->state,
                              .address = p->address,
                              .fitness = p->fitness,
                              .root = p->doc != NULL ? json_root(p->doc) : NULL,
                              .whole = is_whole,
                              .missed = !is_whole && is_awaited,
                              .is_runner = p->is_runner,
                              .missing = p->missing };
}

/* Returns the number of members that are asked again. */
static int plan_follow_ups(struct scatter *s, const struct api_part *parts)
{
    const struct api_shares_args list = describe_list(s->call);
    int count = 0;

    for (size_t i = 0; i < s->n; i++) {
        buf_reset(&s->follow_ups[i]);
    }
    if (api_shares_are_used(&list)) {
        api_shares_plan_round(&list, parts, s->n, ++s->rounds, s->follow_ups);
    }
    for (size_t i = 0; i < s->n; i++) {
        if (s->follow_ups[i].len != 0 || buf_error(&s->follow_ups[i]) != 0) {
            s->parts[i].less = true; /* until the member has answered */
            count++;
        }
    }
    return count;
}

static void ask_members(struct scatter *s);

/* Begins the next round, or merges the responses and sends the result. */
static void scatter_send(void *arg, const struct cluster_tally *tally)
{
    struct scatter *s = arg;
    struct api_call *c = s->call;
    AUTO_MEM struct api_part *parts = mem_calloc(s->n, sizeof(*parts));
    AUTO_BUF struct buf out = BUF_INIT(API_JSON_MAX);

    for (size_t i = 0; i < s->n; i++) {
        parts[i] = parse_part(&s->parts[i]);
    }
    if (plan_follow_ups(s, parts) > 0) {
        ask_members(s);
        return;
    }
    if (s->gather.fn != NULL) {
        api_merge(&out, s->gather.how, s->gather.key, parts, s->n, describe_list(c).limit);
        s->gather.fn(s->gather.arg, buf_str(&out));
    } else {
        api_merge(&out, c->route->merge, c->route->merge_key, parts, s->n, describe_list(c).limit);
        api_send_json(c, 200, &out);
    }
}

static struct part *find_part(struct scatter *s, const char *node)
{
    for (size_t i = 0; i < s->n; i++) {
        if (strcmp(s->parts[i].node, node) == 0) {
            return &s->parts[i];
        }
    }
    return NULL;
}

/* Adds the response to a follow-up to what the member has sent before. */
static void join_response(struct part *p, struct str text)
{
    const struct api_shares_args list = describe_list(p->scatter->call);
    AUTO_JSON struct json_doc *later = NULL;

    if (json_parse(text.p, text.n, &api_merge_limits, &later, NULL) == 0) {
        buf_reset(&p->text);
        api_shares_join_responses(&p->text, &list, json_root(p->doc), json_root(later));
        p->doc = json_free(p->doc);
        p->whole = buf_error(&p->text) == 0;
        p->less = false;
    }
}

static bool keep_response(void *arg, const struct cluster_reply *reply)
{
    const struct scatter *s = arg;
    struct part *p = find_part(arg, reply->name);

    if (s->rounds == 0 && reply->kind != CLUSTER_MISSING) {
        p->whole = reply->kind == CLUSTER_ANSWERED && buf_addstr(&p->text, reply->text) == 0;
        p->has_refused = reply->status / 100 == 4;
    } else if (reply->kind == CLUSTER_ANSWERED) {
        join_response(p, reply->text);
    }
    return true;
}

/* Returns the target of this round's request to the member, or "" if it is not asked. */
static const char *find_target(const struct scatter *s, const struct part *p)
{
    if (s->rounds == 0) {
        return p->wanted && !p->whole ? s->target : "";
    }
    const struct buf *follow_up = &s->follow_ups[p - s->parts];
    return buf_error(follow_up) == 0 ? buf_cstr(follow_up) : "";
}

/* May a member have to scan all its runs for this list? A tenant's list has a filter by prefix. */
static bool is_search(const struct api_call *c)
{
    static const char *const names[] = { "counts", "node", "trigger", "reason", "label" };
    char value[RUN_JOB_CAP];

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if (http1_query(c->head->query, names[i], 0, value, sizeof value) != -ENOENT) {
            return true;
        }
    }
    if (http1_query(c->head->query, "job", 0, value, sizeof value) != 0) {
        value[0] = '\0';
    }
    return str_ends(str_of(api_tenant_jobs(c, value)), "*");
}

static unsigned choose_wait_ms(const struct api_call *c)
{
    if (c->route->wait_ms != 0) {
        return c->route->wait_ms;
    }
    if (strcmp(c->route->method, "GET") != 0) {
        return SCAN_MS;
    }
    return c->route->merge == API_MERGE_RUNS && is_search(c) ? SCAN_MS : ASK_MS;
}

static struct http_call *create_member_call(void *arg, const struct member *m,
                                            const struct http_call_events *events)
{
    struct scatter *s = arg;
    struct api_call *c = s->call;
    const struct part *p = find_part(s, m->name);
    struct http_target to;
    char token[1024];
    const char *target = p != NULL ? find_target(s, p) : "";
    if (target[0] != '/' || !peer_find_address(c->api->node, str_of(m->name), &to)) {
        return NULL;
    }
    struct http_call *up =
        http_call_new(peer_get_stream_client(c->api->node), &to,
                      s->gather.fn != NULL ? "GET" : c->route->method, target, PART_MAX, events);
    struct str auth = http1_header(c->head, "Authorization");
    if (c->has_jwt) {
        api_login_forward(c, up);
    } else if (auth.p != NULL && str_copy(token, sizeof(token), auth) == 0) {
        http_call_header(up, "Authorization", token);
    }
    http_call_header(up, "Agent-Hop", "1");
    peer_add_node_header(c->api->node, up);
    http_call_deadline(up, choose_wait_ms(c));
    return up;
}

static void ask_members(struct scatter *s)
{
    static const struct cluster_question question = { .create_call = create_member_call,
                                                      .on_reply = keep_response,
                                                      .on_done = scatter_send,
                                                      .asks_runners = true };

    cluster_ask_nodes(s->call->api->node, s->call->scope, &question, s);
}

/* Returns true if the query's `node` parameter selects a node other than `name`. Only routes with
 * API_MERGE_ALL, which is for per-node data, have that parameter. */
static bool selects_another(const struct api_call *c, const char *name)
{
    char node[RUN_NODE_CAP];

    return c->route->merge == API_MERGE_ALL &&
           http1_query(c->head->query, "node", 0, node, sizeof(node)) == 0 && node[0] != '\0' &&
           strcmp(node, name) != 0;
}

/* Decides whether the member is asked. With API_MERGE_ALL, a change does not reach a member that is
 * down, so that member is reported as missed. */
static void fill_asking(struct part *p, const struct member *m)
{
    const struct api_call *c = p->scatter->call;

    if (c->route->merge == API_MERGE_ALL) {
        p->wanted = !m->hidden && !selects_another(c, m->name) &&
                    (m->alive || strcmp(c->route->method, "GET") != 0);
    }
    if (c->route->merge == API_MERGE_PROBLEMS) {
        /* This node's own list says why a member is hidden, but a tenant does not see that. */
        p->wanted = m->alive && m->port != 0 && !m->foreign && (!m->hidden || c->caller.tenant);
    }
    p->state = m->alive ? "unreachable" : gossip_state_name(m->state);
}

/* Fills in the member's status from the shared table, instead of asking the member for it. */
static void fill_from_table(struct part *p, const struct member *m)
{
    p->state = gossip_state_name(m->state);
    p->less = !node_member_status(p->scatter->call->api->node, m, &p->text);
    p->whole = buf_error(&p->text) == 0;
}

static struct part *part_add(struct scatter *s, const char *node)
{
    buf_init(&s->follow_ups[s->n], HTTP1_TARGET_MAX);
    struct part *p = &s->parts[s->n++];

    p->scatter = s;
    buf_init(&p->text, PART_MAX);
    p->state = "alive";
    (void)str_copy(p->node, sizeof(p->node), str_of(node));
    return p;
}

/* Returns true if the response has an entry for each node of the roster. */
static bool lists_nodes(const struct api_call *c)
{
    return c->route->merge == API_MERGE_NODES || c->route->merge == API_MERGE_STATUS;
}

/* Returns true if this absent node's data is missing from a list or sum. That ends after
 * cluster.repair_after, when other nodes own its runs, unless those runs had no replicas. */
static bool is_lacking(const struct api_call *c, const struct roster_absent *absent)
{
    return absent->is_missing && (absent->counts || c->api->node->settings.store.replicas == 1) &&
           !selects_another(c, absent->name);
}

/* Runners have their own nodes, workers, caches, problems and audit records, and nothing else. */
static bool has_part_of_runners(const struct api_call *c)
{
    return str_among(str_of(c->route->pattern), "/v1/problems /v1/audit") || lists_nodes(c) ||
           c->route->merge == API_MERGE_ALL;
}

static size_t absent_count(const struct api_call *c)
{
    struct roster_absent absent;
    size_t count = 0;

    for (size_t pos = 0; roster_next_absent_node(c->api->node, &pos, &absent);) {
        count += lists_nodes(c) || is_lacking(c, &absent) ? 1 : 0;
    }
    return count;
}

/* Adds an entry for each node of the roster that is unreachable. The status omits a node that left
 * cleanly once gossip has forgotten it. */
static void absent_add(struct scatter *s)
{
    struct node *n = s->call->api->node;
    struct roster_absent absent;

    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        if (absent.is_missing || s->call->route->merge == API_MERGE_NODES ||
            member_find(n, str_of(absent.name)) != NULL) {
            struct part *p = part_add(s, absent.name);
            node_absent_status(n, &absent, &p->text);
            p->whole = buf_error(&p->text) == 0;
            p->less = true;
        }
    }
}

/* Marks the nodes whose data is lacking as missing, and adds entries for them. A node that gossip
 * still remembers has an entry already. */
static void missing_add(struct scatter *s)
{
    struct roster_absent absent;

    for (size_t pos = 0; roster_next_absent_node(s->call->api->node, &pos, &absent);) {
        if (!is_lacking(s->call, &absent)) {
            continue;
        }
        struct part *p = find_part(s, absent.name);
        p = p != NULL ? p : part_add(s, absent.name);
        p->wanted = p->missing = true;
    }
}

static void limit_target_to_share(struct scatter *s)
{
    const struct api_shares_args list = describe_list(s->call);
    AUTO_BUF struct buf target = BUF_INIT(HTTP1_TARGET_MAX);
    size_t nodes = 1;

    if (!api_shares_are_used(&list)) {
        return;
    }
    for (size_t i = 0; i < s->n; i++) {
        nodes += s->parts[i].wanted && !s->parts[i].missing ? 1 : 0;
    }
    api_shares_write_first_target(&target, &list, nodes);
    if (buf_error(&target) == 0) {
        (void)str_copy(s->target, sizeof s->target, buf_str(&target));
    }
}

static void scatter_fill(struct api_call *c, struct str own,
                         void (*fill)(struct part *p, const struct member *m), const char *target,
                         const struct api_gather *gather)
{
    struct node *n = c->api->node;
    size_t members = member_count(n) + absent_count(c);
    const size_t node_bytes = sizeof(struct part) + sizeof(struct buf);
    struct scatter *s = api_state_new(c, sizeof(*s) + (members + 1) * node_bytes, scatter_release);
    s->follow_ups = (struct buf *)(void *)&s->parts[members + 1];
    s->call = c;
    (void)str_copy(s->target, sizeof s->target, target != NULL ? str_of(target) : c->head->target);
    s->gather = gather != NULL ? *gather : (struct api_gather){ .fn = NULL };
    struct part *self = part_add(s, n->settings.node.name);
    self->whole = buf_addstr(&self->text, own) == 0;
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (lists_nodes(c) && !m->alive) {
            /* absent_add() below lists it, if the roster says that it still belongs to the cluster
             */
            continue;
        }
        if (m->is_runner && !has_part_of_runners(c)) {
            continue;
        }
        struct part *p = part_add(s, m->name);
        p->is_runner = m->is_runner;
        (void)node_member_address(m, p->address);
        p->wanted = m->alive;
        p->fitness = m->fitness;
        fill(p, m);
    }
    if (lists_nodes(c)) {
        absent_add(s);
    } else {
        missing_add(s);
    }
    if (fill == fill_asking && member_count(n) != 0) {
        limit_target_to_share(s);
        ask_members(s);
    } else {
        scatter_send(s, NULL);
    }
}

/* Returns true if this node's own document is sent without merging. Some kinds
 * are merged even on a single node, so that the response has "partial" or a figure of the merge. */
static bool is_alone(const struct api_call *c)
{
    const enum api_merge how = c->route->merge;

    REQUIRE(how != API_MERGE_NONE);
    return api_is_hop(c) ||
           (how != API_MERGE_ALL && how != API_MERGE_SUMS && how != API_MERGE_PROBLEMS &&
            how != API_MERGE_REVISIONS && how != API_MERGE_LISTS &&
            list_empty(member_list(c->api->node)) && absent_count(c) == 0);
}

void api_write_own_partial(const struct api_call *c, struct json_w *w, bool is_incomplete)
{
    if (is_incomplete) {
        json_kv_arr(w, "partial");
        json_w_cstr(w, c->api->node->settings.node.name);
        json_w_end(w);
    }
}

void api_send_all(struct api_call *c, struct buf *own)
{
    if (buf_error(own) != 0 || is_alone(c)) {
        api_send_json(c, 200, own);
    } else {
        scatter_fill(c, buf_str(own), fill_asking, NULL, NULL);
        buf_release(own);
    }
}

void api_answer_all(void *arg, const struct answer_error *error, struct str text)
{
    if (error != NULL || is_alone(arg)) {
        api_answer_text(arg, error, text);
    } else {
        scatter_fill(arg, text, fill_asking, NULL, NULL);
    }
}

void api_answer_from_table(void *arg, const struct answer_error *error, struct str text)
{
    if (error != NULL || is_alone(arg)) {
        api_answer_text(arg, error, text);
    } else {
        scatter_fill(arg, text, fill_from_table, NULL, NULL);
    }
}

void api_get_from_all(struct api_call *c, const char *target, struct str own,
                      const struct api_gather *gather)
{
    scatter_fill(c, own, fill_asking, target, gather);
}
