/* The node itself: dashboard, health, metrics, status, nodes, images. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/api/api_internal.h"
#include "agent/ui/ui.h"

/* -- embedded files -- */

/* Sends an embedded file. It changes only with the binary, so browsers may cache and revalidate
 * it. */
static void file_send(struct api_call *c, const char *name)
{
    const struct ui_file *f = ui_find_file(name);
    char etag[24];
    if (f == NULL) {
        api_fail(c, 404, "not_found", "no such file");
        return;
    }
    (void)snprintf(etag, sizeof(etag), "\"%016llx\"", (unsigned long long)f->hash);
    const bool is_cached = http1_has_token(c->head, "If-None-Match", etag);
    AUTO_BUF struct buf content = BUF_INIT(f->len + 1);
    if (!is_cached && ui_read_file(f, &content) != 0) {
        api_fail(c, 500, "internal", "the answer did not fit into memory");
        return;
    }
    http_res_header(c->req, "ETag", etag);
    http_res_header(c->req, "Cache-Control", "no-cache");
    http_res_header(c->req, "X-Content-Type-Options", "nosniff");
    http_res_header(c->req, "X-Request-Id", c->request_id);
    if (is_cached) {
        http_res_send(c->req, 304, NULL, NULL, 0);
    } else {
        http_res_send(c->req, 200, f->type, content.data, content.len);
    }
}

void api_dashboard(struct api_call *c)
{
    const char *name = c->param[0] != '\0' ? c->param : "index.html";
    http_res_header(c->req, "Content-Security-Policy",
                    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
                    "img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'");
    http_res_header(c->req, "Referrer-Policy", "no-referrer");
    file_send(c, name);
}

void api_openapi(struct api_call *c)
{
    file_send(c, "openapi.json");
}

/* -- health -- */

void api_health(struct api_call *c)
{
    api_send_text(c, 200, "text/plain; charset=utf-8", STR("ok\n"));
}

void api_ready(struct api_call *c)
{
    const enum roster_doubt doubt = roster_find_identity_problem(c->api->node);
    const enum fitness state = fitness_get_own_state(c->api->node);
    char why[FITNESS_TEXT_CAP];

    if (doubt > ROSTER_NOT_JOINED) {
        api_fail(c, 503, doubt == ROSTER_TWIN ? "twin" : "other_cluster", "%s",
                 roster_describe_identity_problem(doubt));
    } else if (!c->api->node->ready || c->api->node->loading) {
        api_fail(c, 503, "not_ready", "still starting: the store or the launcher is not ready yet");
    } else if (doubt == ROSTER_NOT_JOINED) {
        api_fail(c, 503, "not_joined", "%s", roster_describe_identity_problem(doubt));
    } else if (c->api->node->draining) {
        api_fail(c, 503, "draining", "this node is draining and takes no new runs");
    } else if (fitness_is_unfit(state) || fitness_get_own_fault(c->api->node) == FITNESS_DISK) {
        api_fail(c, 503, "unfit", "this node is unfit: %s",
                 fitness_explain_state(c->api->node, why));
    } else if (state == FITNESS_CATCHING_UP) {
        api_fail(c, 503, "catching_up", "this node is catching up: %s",
                 fitness_explain_state(c->api->node, why));
    } else {
        api_send_text(c, 200, "text/plain; charset=utf-8", STR("ready\n"));
    }
}

static void metric(struct buf *b, const char *name, const char *type, const char *help, uint64_t v)
{
    (void)buf_addf(b, "# HELP %s %s\n# TYPE %s %s\n%s %llu\n", name, help, name, type, name,
                   (unsigned long long)v);
}

void api_metrics(struct api_call *c)
{
    const struct http_server_stats *st = http_server_stats(c->api->server);
    struct buf b = BUF_INIT(API_JSON_MAX);
    node_metrics(c->api->node, &b);
    metric(&b, "agent_http_connections", "gauge", "Open connections.", st->connections);
    metric(&b, "agent_http_accepted_total", "counter", "Connections accepted.",
           st->connections_total);
    metric(&b, "agent_http_connections_refused_total", "counter",
           "Connections refused because there were too many.", st->connections_refused);
    metric(&b, "agent_http_bad_requests_total", "counter", "Requests that were not valid HTTP.",
           st->bad_requests_total);
    metric(&b, "agent_http_received_bytes_total", "counter", "Bytes received.", st->bytes_in);
    metric(&b, "agent_http_sent_bytes_total", "counter", "Bytes sent.", st->bytes_out);
    metric(&b, "agent_http_auth_refused_total", "counter",
           "Requests refused for want of a token, a scope or a prefix.",
           c->api->auth_refused_total);
    metric(&b, "agent_event_readers", "gauge", "Clients that read the feed of events.",
           c->api->event_clients.used);
    metric(&b, "agent_event_readers_dropped_total", "counter",
           "Clients that read the feed of events too slowly.", c->api->event_drops_total);
    (void)buf_adds(&b, "# HELP agent_http_responses_total Responses by class of status.\n"
                       "# TYPE agent_http_responses_total counter\n");
    for (unsigned class = 2; class <= 5; class ++) {
        (void)buf_addf(&b, "agent_http_responses_total{class=\"%uxx\"} %llu\n", class,
                       (unsigned long long)st->responses_by_class[class]);
    }
    if (c->api->opt.metrics != NULL) {
        c->api->opt.metrics(c->api->opt.arg, &b);
    }
    if (buf_error(&b) != 0) {
        api_fail(c, 500, "internal", "the answer did not fit into memory");
    } else {
        api_send_text(c, 200, "text/plain; version=0.0.4; charset=utf-8", buf_str(&b));
    }
    buf_release(&b);
}

/* -- nodes -- */

/* Sends the cluster's status, normally from the shared table. For a tenant it asks the members,
 * because the table lacks some per-tenant counts. */
void api_status(struct api_call *c)
{
    if (c->caller.tenant) {
        node_tenant_status(c->api->node, c->caller.prefix, api_answer_all, c);
    } else {
        node_status(c->api->node, api_answer_from_table, c);
    }
}

void api_node_list(struct api_call *c)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    (void)buf_adds(&b, "{\"nodes\":[");
    api_self_write(c, &b);
    (void)buf_adds(&b, "]}");
    api_send_all(c, &b);
}

static void self_send(struct api_call *c)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    api_self_write(c, &b);
    api_send_json(c, 200, &b);
}

void api_member_list(struct api_call *c)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    json_w_begin(&w, &b);
    json_w_key(&w, "members");
    if (c->api->opt.members != NULL) {
        c->api->opt.members(c->api->opt.arg, &w);
    } else {
        json_w_arr(&w);
        json_w_end(&w);
    }
    json_w_end(&w);
    api_send_json(c, 200, &b);
}

void api_table_list(struct api_call *c)
{
    static const char *const names[] = { "type", "limit", "after", NULL };
    struct buf b = BUF_INIT(API_JSON_MAX);
    char type[32] = "";
    char after[1024] = "";
    size_t limit = 0;
    struct err e = { .code = 0 };
    if (!api_query_known(c, names)) {
        return;
    }
    int rc = http1_query(c->head->query, "type", 0, type, sizeof(type));
    rc = rc == 0 || rc == -ENOENT ? http1_query(c->head->query, "after", 0, after, sizeof(after))
                                  : rc;
    rc = rc == -ENOENT ? 0 : rc;
    if (rc != 0 || api_query_limit(c->head->query, &limit, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s",
                 rc != 0 ? "query parameter 'type' or 'after' is not valid" : e.text);
        return;
    }
    if (c->api->opt.table == NULL) {
        (void)buf_adds(&b, "{\"rows\":[]}");
    } else {
        rc = c->api->opt.table(c->api->opt.arg, str_of(type), str_of(after), limit, &b);
    }
    if (rc != 0) {
        buf_release(&b);
        api_fail(c, rc == -EINVAL ? 400 : 500, rc == -EINVAL ? "bad_request" : "internal", "%s",
                 rc == -EINVAL ? "no such type of rows, or 'after' is not a cursor"
                               : "the table does not fit into memory");
        return;
    }
    api_send_json(c, 200, &b);
}

static bool param_is_self(struct api_call *c)
{
    struct roster_absent absent;

    if (base_is_self(c->api->node, str_of(c->param))) {
        return true;
    }
    for (size_t pos = 0; roster_next_absent_node(c->api->node, &pos, &absent);) {
        if (strcmp(absent.name, c->param) == 0) {
            api_fail(c, 404, "unknown_node", "node '%s' %s", absent.name,
                     absent.is_missing ? "is missing" : "has left");
            return false;
        }
    }
    api_fail(c, 404, "unknown_node", "no node '%.128s'", c->param);
    return false;
}

void api_node_get(struct api_call *c)
{
    if (!api_proxy_node(c) && param_is_self(c)) {
        self_send(c);
    }
}

void api_node_delete(struct api_call *c)
{
    roster_remove_node(c->api->node, str_of(c->param), api_answer_text, c);
}

static void drain_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    struct json_doc *doc = NULL;
    struct err e;
    bool draining = true;
    bool keep = false;
    if (!api_body_ok(c, status, JOB_DOCUMENT_MAX)) {
        return;
    }
    if (body.n > 0) {
        if (json_parse(body.p, body.n, NULL, &doc, &e) != 0) {
            api_fail(c, 400, "bad_json", "%s", e.text);
            return;
        }
        const struct json *root = json_root(doc);
        const struct json *v = json_get(root, "draining");
        const struct json *k = json_get(root, "keep");
        bool good = root->type == JSON_OBJECT &&
                    root->count == (v != NULL ? 1U : 0U) + (k != NULL ? 1U : 0U) &&
                    (v == NULL || json_bool(v, &draining)) && (k == NULL || json_bool(k, &keep)) &&
                    (draining || !keep);
        doc = json_free(doc);
        if (!good) {
            api_fail(c, 422, "invalid_document",
                     "the body needs \"draining\": true or false; \"keep\" is an optional "
                     "boolean, and may be true only if \"draining\" is true");
            return;
        }
    }
    struct node *n = c->api->node;
    if (!draining && roster_get_node_state(n, n->id32) == ROSTER_LEAVING) {
        api_fail(c, 409, "conflict",
                 "this node is leaving the cluster; restart it to cancel the leave");
        return;
    }
    if (keep ? roster_get_node_state(n, n->id32) < ROSTER_LEAVING
             : !draining && roster_is_drain_persistent(n)) {
        roster_set_own_state(n, keep ? ROSTER_DRAINING : ROSTER_SERVING);
    }
    runs_set_draining(n, draining);
    self_send(c);
}

void api_node_drain(struct api_call *c)
{
    if (!api_proxy_node(c) && param_is_self(c)) {
        api_read_json(c, drain_body);
    }
}

void api_node_activate(struct api_call *c)
{
    struct node *n = c->api->node;
    char why[FITNESS_TEXT_CAP];

    if (api_proxy_node(c) || !param_is_self(c)) {
        return;
    }
    if (fitness_is_unfit(fitness_get_own_state(n)) && fitness_get_own_state(n) != FITNESS_REFUSED) {
        api_fail(c, 409, "conflict", "node '%s' cannot be activated, because it is unfit: %s",
                 n->settings.node.name, fitness_explain_state(n, why));
        return;
    }
    fitness_stop_awaiting_nodes(n);
    self_send(c);
}

void api_node_leave(struct api_call *c)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    char grace[32] = "";
    char deadline[32] = "";
    uint64_t grace_ms = UINT64_MAX;
    uint64_t deadline_ms = UINT64_MAX;
    if (api_proxy_node(c) || !param_is_self(c)) {
        return;
    }
    if (c->api->opt.leave == NULL) {
        api_fail(c, 403, "forbidden",
                 "only a node that 'agent serve' has started can leave a cluster");
        return;
    }
    if (fitness_is_node_isolated(c->api->node)) {
        api_fail(c, 409, "conflict",
                 "node '%s' is unfit and cannot hand its data over: fix its fault (see "
                 "'agent nodes'), or stop it and run 'agent nodes rm %s'",
                 c->param, c->param);
        return;
    }
    const bool has_grace = http1_query(c->head->query, "grace", 0, grace, sizeof grace) != -ENOENT;
    if (has_grace && strcmp(grace, "unlimited") != 0 &&
        str_duration_ms(str_of(grace), &grace_ms) != 0) {
        api_fail(c, 400, "bad_request", "grace: expected a duration such as 80s, or 'unlimited'");
        return;
    }
    if (http1_query(c->head->query, "deadline", 0, deadline, sizeof deadline) != -ENOENT &&
        str_duration_ms(str_of(deadline), &deadline_ms) != 0) {
        api_fail(c, 400, "bad_request", "deadline: expected a duration such as 80s");
        return;
    }
    c->api->opt.leave(c->api->opt.arg, has_grace ? &grace_ms : NULL, deadline_ms);
    json_w_init(&w, &b, false);
    node_self_json(c->api->node, &w);
    api_send_json(c, 202, &b);
}

void api_node_leave_get(struct api_call *c)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct runs_leave_progress p;
    struct json_w w;
    if (api_proxy_node(c) || !param_is_self(c)) {
        return;
    }
    const struct api_audit_leave *audit = &c->api->audit_leave;
    runs_get_leave_progress(c->api->node, &p);
    p.ended = p.ended && (audit->has_ended || !audit->has_begun);
    p.safe = p.safe && audit->error.code == 0;
    json_w_begin(&w, &b);
    json_kv_cstr(&w, "state",
                 !p.leaving ? "none"
                 : !p.ended ? "leaving"
                 : p.safe   ? "safe"
                            : "unsafe");
    json_kv_u64(&w, "unfinished_runs", p.unfinished_runs);
    json_kv_u64(&w, "ended_runs", p.ended_runs);
    json_kv_bool(&w, "awaits_room", p.awaits_room);
    json_kv_u64(&w, "replicas", p.replicas);
    json_kv_u64(&w, "images", p.images);
    if (p.volume[0] != '\0') {
        json_kv_cstr(&w, "volume", p.volume);
    }
    if (audit->error.code != 0) {
        json_kv_cstr(&w, "audit_error", err_text(&audit->error));
    }
    json_w_end(&w);
    api_send_json(c, 200, &b);
}

/* -- images -- */

void api_image_delete(struct api_call *c)
{
    static const char *const names[] = { "tag", NULL };
    char tag[256];
    if (api_query_known(c, names) && api_query_text(c, "tag", "valid", tag, sizeof(tag))) {
        supply_delete(c->api->node, str_of(c->param), str_of(tag), api_answer_text, c);
    }
}

void api_image_prune(struct api_call *c)
{
    supply_prune(c->api->node, api_answer_text, c);
}
