/* A managed cluster's keys: joining with a token, a member's fetch, and rotation. */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/cluster/uv_keyring.h"
#include "agent/cluster/uv_roster.h"
#include "common/map.h"
#include "common/sys/sys.h"

enum { JOIN_BURST = 20, JOIN_EVERY_MS = 1000, BODY_MAX = 1024 };

static bool is_managed(struct api_call *c)
{
    if (cluster_get_keyring(c->api->node) == NULL) {
        api_fail(
            c, 409, "not_managed",
            "this node does not manage its cluster's keys: it was not set up with 'agent init' or 'agent join'");
        return false;
    }
    return true;
}

/* Parses the body as a JSON object; an empty body counts as {}. Returns false after sending an
 * error response. */
static bool body_parse(struct api_call *c, int status, struct str body, struct json_doc **ret)
{
    struct err e = { .code = 0 };

    if (!api_body_ok(c, status, BODY_MAX)) {
        return false;
    }
    if (json_parse(body.n != 0 ? body.p : "{}", body.n != 0 ? body.n : 2, NULL, ret, &e) != 0 ||
        json_root(*ret)->type != JSON_OBJECT) {
        api_fail(c, 400, "bad_json", "%s",
                 e.code != 0 ? err_text(&e) : "the body is not an object");
        return false;
    }
    return true;
}

void api_keyring_send(struct api_call *c)
{
    struct buf text = BUF_INIT(KEYRING_TEXT_MAX);

    if (is_managed(c)) {
        (void)cluster_keyring_export(c->api->node, &text);
        api_send_json(c, 200, &text);
    }
}

/* ---- joining ---- */

/* Counts a join attempt, and returns false if its address has made too many. Addresses are hashed
 * into rate buckets. Each bucket allows a burst, and then one attempt a second. */
static bool is_within_rate(struct api_call *c)
{
    const struct str peer = str_of(http_req_peer(c->req));
    const ptrdiff_t colon = str_rfind(peer, ':');
    const uint64_t now = loop_now_ms(c->api->loop);
    uint64_t *busy_ms =
        &c->api->join_busy_ms[map_hash(0, 0, peer.p, colon > 0 ? (size_t)colon : peer.n) %
                              ARRAY_LEN(c->api->join_busy_ms)];

    if (*busy_ms > now + (uint64_t)(JOIN_BURST - 1) * JOIN_EVERY_MS) {
        return false;
    }
    *busy_ms = (*busy_ms > now ? *busy_ms : now) + JOIN_EVERY_MS;
    return true;
}

/* Was the request's token made since this node began to catch up? It cannot know
 * whether an older token has been revoked. */
static bool has_fresh_token(const struct api_call *c)
{
    const struct node *n = c->api->node;
    const int64_t up_us = (int64_t)(loop_now_ms(n->loop) - fitness_get_state_start_ms(n)) * 1000;
    const struct token *t = NULL;
    char text[TOKEN_TEXT_CAP] = "";
    uint8_t hash[TOKEN_HASH_BYTES];
    struct str value;
    size_t pos = 0;

    if (http1_header_next(c->head, "Authorization", &pos, &value) &&
        token_from_header(value, false, text) == 0) {
        token_hash(str_of(text), hash);
        t = token_table_find(c->api->tokens, hash);
    }
    mem_wipe(text, sizeof text);
    return t != NULL && t->created_us <= sys_wall_us() && t->created_us >= sys_wall_us() - up_us;
}

static void refuse_join_while_waiting(struct api_call *c)
{
    http_res_header(c->req, "Retry-After", "1");
    api_fail(c, 503, "starting",
             "this node reaches too few of its cluster's nodes, and admits no other node while it "
             "waits for them; 'agent status' there says what to do");
}

bool api_join_may(struct api_call *c)
{
    const struct node *n = c->api->node;

    if (cluster_get_keyring(n) == NULL) {
        return true;
    }
    if (!is_within_rate(c)) {
        http_res_header(c->req, "Retry-After", "1");
        api_fail(c, 429, "too_many_joins",
                 "this address has tried to join more than %d times in a row; try again "
                 "in a second",
                 JOIN_BURST);
        return false;
    }
    if (fitness_is_in_minority(n)) {
        refuse_join_while_waiting(c);
        return false;
    }
    /* A node that is not in sync with its cluster may not have received the join token yet. Send a
     * 503, because a 401 would stop the joining node's retries. */
    if (roster_find_identity_problem(n) != ROSTER_NO_DOUBT ||
        (fitness_get_own_state(n) == FITNESS_CATCHING_UP && !has_fresh_token(c)) ||
        (cluster_get_keyring(n)->peers_len != 0 && token_table_len(c->api->tokens) == 0)) {
        http_res_header(c->req, "Retry-After", "1");
        api_fail(c, 503, "starting",
                 "this node has not synchronized with its cluster yet; try again later");
        return false;
    }
    return true;
}

static bool is_node_name(struct str name)
{
    return name.n != 0 && name.n < RUN_NODE_CAP && str_is_graphic(name);
}

/* Release 0.6.0 does not say whether it has data. It passes for a node with data of its own, once
 * no member runs that release. A runner is admitted: it boots empty from its pool's image. */
static bool may_hide_data(const struct node *n, struct str name, const struct json *body)
{
    return json_get(body, "origin") == NULL && !json_flag(body, "again") &&
           !json_flag(body, "runner") && cluster_supports_protocol(n, PROTOCOL_0_7) &&
           cluster_is_other_origin(n, name, UINT64_MAX, 0);
}

static void join_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    AUTO_JSON struct json_doc *doc = NULL;

    if (!body_parse(c, status, body, &doc)) {
        return;
    }
    const struct str name = json_slice(json_root(doc), "name");
    const struct member *m = member_find(c->api->node, name);
    if (!is_node_name(name)) {
        api_fail(c, 422, "invalid_document",
                 "name: node.name must have 1 to %d printable characters", RUN_NODE_CAP - 1);
    } else if (!json_flag(json_root(doc), "again") &&
               (base_is_self(c->api->node, name) || (m != NULL && m->alive && !m->foreign))) {
        api_fail(
            c, 409, "name_taken",
            "the cluster has a live node '%.*s' already: give this machine another host name, or set node.name",
            STR_ARG(name));
    } else if (fitness_is_in_second_half(c->api->node) && !json_flag(json_root(doc), "again") &&
               !json_flag(json_root(doc), "runner")) {
        refuse_join_while_waiting(c);
    } else if (may_hide_data(c->api->node, name, json_root(doc))) {
        api_fail(c, 409, "conflict",
                 "this machine runs a release before 0.7.0, which cannot show that it has no data "
                 "that would replace the cluster's: upgrade it first");
    } else if (cluster_is_other_origin(c->api->node, name, json_count(json_root(doc), "origin"),
                                       json_count(json_root(doc), "disk"))) {
        api_fail(
            c, 409, "conflict",
            "this machine has jobs, secrets or tags of its own, which could replace the "
            "cluster's: 'agent join --fresh' sets them aside. Then apply its jobs in the cluster");
    } else {
        log_info("audit: '%s' from %s: node '%.*s' gets the cluster's keys", http_req_user(req),
                 http_req_peer(req), STR_ARG(name));
        /* The audit record takes its member `made` from this header. */
        http_res_headerf(req, "Location", "/v1/nodes/%.*s", STR_ARG(name));
        api_keyring_send(c);
    }
}

void api_join(struct api_call *c)
{
    if (is_managed(c)) {
        http_req_read_all(c->req, BODY_MAX, join_body, c);
    }
}

/* ---- rotation ---- */

static void status_send(struct api_call *c, int status)
{
    struct buf text = BUF_INIT(API_JSON_MAX);
    struct json_w w;

    json_w_begin(&w, &text);
    cluster_keyring_status_write(c->api->node, &w);
    json_w_end(&w);
    api_send_json(c, status, &text);
}

void api_keys(struct api_call *c)
{
    if (is_managed(c)) {
        status_send(c, 200);
    }
}

static void rotate_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e = { .code = 0 };
    bool with_authority = false;

    if (!body_parse(c, status, body, &doc)) {
        return;
    }
    const struct json *given = json_get(json_root(doc), "authority");
    if (json_root(doc)->count != (given != NULL ? 1 : 0) ||
        (given != NULL && !json_bool(given, &with_authority))) {
        api_fail(c, 422, "invalid_document",
                 "the body takes only the field \"authority\": true or false");
        return;
    }
    const int rc = cluster_keyring_rotate(c->api->node, with_authority, &e);
    if (rc != 0) {
        api_fail(c, rc == -EBUSY ? 409 : 500, rc == -EBUSY ? "conflict" : "internal", "%s",
                 err_text(&e));
    } else {
        status_send(c, 202);
    }
}

void api_keys_rotate(struct api_call *c)
{
    if (is_managed(c)) {
        http_req_read_all(c->req, BODY_MAX, rotate_body, c);
    }
}
