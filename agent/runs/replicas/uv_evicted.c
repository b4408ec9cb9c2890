/*
 * Each node evicts ended runs and replicas by its own limit of bytes. The store notes which other
 * node has to hear of each eviction, and this file tells that node (POST /v1/peer/evicted):
 *
 *   an owner has evicted a run          its replica nodes delete their replicas
 *   a replica node has evicted a copy   the owner no longer lists that node. The replica loop gives
 *                                       the run to another node, or counts the run as lacking.
 *
 * The response says how much room the node has for replicas. An owner moves no ended run to a node
 * that has evicted one, until that node has room again; a request without runs asks for that.
 */
#include "agent/base/problem.h"
#include "agent/cluster/uv_ask.h"
#include "agent/jobs/uv_store_replicas.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/backoff.h"
#include "common/code_probe.h"
#include "common/sys/sys.h"

#define TARGET "/v1/peer/evicted"

enum {
    PAUSE_MS = 1000, /* between two passes over the store's notes */
    AGAIN_MS = 5000, /* that pause while a note cannot be delivered; it doubles */
    AGAIN_MAX_MS = 20 * 1000,
    ROOM_MS = 30 * 1000, /* between two questions to a node without room */
    ANSWER_MS = 30 * 1000,
    BODY_MAX = 64 * 1024,
};

struct runs_evictions {
    struct node *node;
    bool is_passing;           /* a pass is under way, and owns `page` */
    bool has_failed;           /* the latest pass has left a note */
    uint64_t failures;         /* consecutive passes before the latest that did so */
    uint64_t pass_ms, room_ms; /* when the next pass, and the next questions, may begin */
    /* The evicted replicas of absent owners that the current pass has counted so far. */
    uint64_t unreported;
    struct job_evictions page;
};

/* ---- telling the other nodes ---- */

static void on_notes_read(void *arg, int status);

static void read_notes(struct runs_evictions *x)
{
    job_store_list_evictions(x->node->store, &x->node->scope, &x->page, on_notes_read, x);
}

static void read_notes_of_next_node(struct runs_evictions *x)
{
    x->is_passing = ++x->page.node != 0;
    if (x->is_passing) {
        read_notes(x);
    }
}

static void try_again_later(struct runs_evictions *x)
{
    x->node->replicas->has_evictions = true;
    x->has_failed = true;
    x->pass_ms =
        loop_now_ms(x->node->loop) + backoff_get_pause_ms(x->failures + 1, AGAIN_MS, AGAIN_MAX_MS);
}

static void on_notes_forgotten(void *arg, int status)
{
    struct runs_evictions *x = arg;

    if (status != 0) {
        try_again_later(x);
        x->is_passing = false;
    } else if (x->page.len == JOB_EVICTIONS_MAX) {
        read_notes(x);
    } else {
        read_notes_of_next_node(x);
    }
}

static void forget_notes(struct runs_evictions *x)
{
    job_store_forget_evictions(x->node->store, &x->node->scope, &x->page, on_notes_forgotten, x);
}

static void on_notes_sent(void *arg, const struct peer_call_end *end)
{
    if (end->rc == 0) {
        forget_notes(arg);
    } else {
        try_again_later(arg);
        read_notes_of_next_node(arg);
    }
}

static void send_notes(struct runs_evictions *x, const struct member *m)
{
    AUTO_BUF struct buf body = BUF_INIT(BODY_MAX);
    struct peer_about runs[JOB_EVICTIONS_MAX];

    for (size_t i = 0; i < x->page.len; i++) {
        runs[i] = (struct peer_about){ .id = x->page.v[i] };
    }
    peer_write_attempt_list(&body, runs, x->page.len);
    (void)peer_post(x->node, &x->node->scope, m->name, TARGET, &body, ANSWER_MS, on_notes_sent, x);
}

static void on_unreported_counted(void *arg, int status)
{
    struct runs_evictions *x = arg;

    x->unreported += status == 0 ? x->page.replicas : 0;
    if (status != 0 || x->page.replicas != 0) {
        try_again_later(x); /* the count also ends when the owner is removed from the roster */
    }
    read_notes_of_next_node(x);
}

static void on_notes_read(void *arg, int status)
{
    struct runs_evictions *x = arg;

    if (status != 0) {
        try_again_later(x);
    }
    if (status != 0 || x->page.len == 0) {
        x->node->replicas->unreported_evictions = x->unreported;
        x->is_passing = false;
        return;
    }
    const struct member *m = member_find_live_by_id(x->node, x->page.node);
    if (m == NULL && roster_get_disk_id(x->node, x->page.node) != 0) {
        job_store_count_evicted_replicas(x->node->store, &x->node->scope, &x->page,
                                         on_unreported_counted, x);
    } else if (m == NULL || member_has_older_release(m, PROTOCOL_0_7)) {
        read_notes_of_next_node(x); /* the node hears of them after its return or upgrade */
    } else {
        send_notes(x, m);
    }
}

/* ---- nodes without room ---- */

static bool write_room_request(void *arg, const struct member *m, struct buf *body)
{
    peer_write_attempt_list(body, NULL, 0);
    return runs_get_contact(arg, m->id)->evicted_bytes != 0;
}

static bool read_room(void *arg, const struct cluster_reply *reply)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct node *n = arg;
    struct runs_contact *c = runs_get_contact(n, reply->id);

    if (reply->kind == CLUSTER_ANSWERED &&
        json_parse(reply->text.p, reply->text.n, NULL, &doc, NULL) == 0 &&
        json_count(json_root(doc), "room_bytes") >= c->evicted_bytes) {
        CODE_PROBE(replica_node_has_room_again);
        c->evicted_bytes = 0;
        n->replicas->changed = true;
    }
    return true;
}

void runs_report_nodes_without_room(struct node *n, const struct problem_sink *sink)
{
    if (runs_count_without_room(n) == 0) {
        return;
    }
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->alive && !m->is_runner &&
            (runs_get_contact(n, m->id)->evicted_bytes != 0 ||
             runs_has_node_refused_file(n, m->id))) {
            problem_report(
                sink, (struct problem){ PROBLEM_REPLICAS_DO_NOT_FIT, .subject = str_of(m->name) },
                "%s has no room for the replicas of some runs: give it more disk space "
                "or a higher store.retention_bytes, or lower that on the other nodes",
                m->name);
        }
    }
}

/* ---- hearing from another node ---- */

struct hearing {
    struct query *query;
    struct job_evictions page;
};

static void note_lack_of_room(struct node *n, uint32_t peer, uint64_t bytes)
{
    struct runs_contact *c = runs_get_contact(n, peer);

    c->evicted_bytes = bytes > c->evicted_bytes ? bytes : c->evicted_bytes;
    n->replicas->changed = true;
}

static void on_evictions_applied(void *arg, int status, const struct job_store_gone *gone,
                                 size_t len, bool more)
{
    struct hearing *x = arg;
    struct node *n = x->query->node;
    struct job_store_counters counters;
    struct json_w w;

    if (status != 0) {
        query_not_durable(x->query, status);
        return;
    }
    runs_retention_clean_up(n, gone, len);
    if (x->page.lacking_bytes != 0) {
        CODE_PROBE(replica_evicted_by_its_node);
        note_lack_of_room(n, x->page.node, x->page.lacking_bytes);
    }
    job_store_counters(n->store, &counters);
    json_w_begin(&w, &x->query->text);
    json_kv_u64(&w, "room_bytes", counters.replica_room_bytes);
    json_w_end(&w);
    query_text(x->query);
}

void runs_serve_evictions(struct node *n, struct query *q, struct str from, struct str body)
{
    struct hearing *x = scope_alloc(scope_of(q), sizeof *x, NULL);
    struct peer_about runs[JOB_EVICTIONS_MAX];
    struct err e = { .code = 0 };

    if (peer_parse_attempt_list(body, runs, ARRAY_LEN(runs), &x->page.len, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    x->query = q;
    x->page.node = cluster_hash_node_name(from);
    for (size_t i = 0; i < x->page.len; i++) {
        x->page.v[i] = runs[i].id;
        /* The end of the move would list the node again, without a replica. */
        if (runs_is_moving_ended_run(n, runs[i].id)) {
            CODE_PROBE(replica_evicted_during_its_move);
            note_lack_of_room(n, x->page.node, 1);
            query_refuse(q, ANSWER_STARTING, "this node is moving the run's replicas; try again");
            return;
        }
    }
    job_store_apply_evictions(n->store, scope_of(q), &x->page, sys_wall_us(), on_evictions_applied,
                              x);
}

/* ---- for the other files ---- */

void runs_evictions_tick(struct node *n)
{
    static const struct cluster_question room = { TARGET, ANSWER_MS,
                                                  .write_request = write_room_request,
                                                  .on_reply = read_room };
    struct runs_evictions *x = n->replicas->evictions;
    const uint64_t now = loop_now_ms(n->loop);

    if (n->replicas->has_evictions && !x->is_passing && now >= x->pass_ms) {
        n->replicas->has_evictions = false;
        x->is_passing = true;
        x->failures = x->has_failed ? x->failures + 1 : 0;
        x->has_failed = false;
        x->pass_ms = now + PAUSE_MS;
        x->page.node = 0;
        x->unreported = 0;
        /* Retention may have deleted the runs that lacked replicas. */
        n->replicas->changed |= runs_count_without_room(n) != 0;
        read_notes(x);
    }
    if (now >= x->room_ms) {
        x->room_ms = now + ROOM_MS;
        cluster_ask_nodes(n, &n->scope, &room, n);
    }
}

void runs_evictions_init(struct node *n)
{
    n->replicas->evictions = scope_alloc(&n->scope, sizeof *n->replicas->evictions, NULL);
    n->replicas->evictions->node = n;
}
