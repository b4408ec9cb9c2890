/*
 * A batch's record counts its runs by state. Their records are read in pages, from this node's
 * store and then from one member after the other, until they account for those counts.
 */
#include "agent/runs/reports/uv_results.h"

#include <errno.h>
#include <inttypes.h>

#include "agent/cluster/uv_ask.h"
#include "agent/cluster/uv_roster.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "agent/runs/replicas/uv_replication.h"

enum { PAGE = 2000, ANSWER_MS = 5000 };

/* ---- whom to ask ---- */

static void add_result_node(struct runs_holders *h, uint32_t node)
{
    if (node != 0 && !runs_id_list_contains(h->named, h->named_len, node)) {
        h->named[h->named_len++] = node;
    }
}

void runs_init_result_node_iterator(struct runs_holders *h, const struct run *run, uint32_t first)
{
    *h = (struct runs_holders){ .named_len = 0 };
    add_result_node(h, first);
    add_result_node(h, run_owner(run));
    add_result_node(h, ulid_node(run->id));
    for (size_t i = 0; i < run->replica_nodes_len; i++) {
        add_result_node(h, run->replica_nodes[i]);
    }
}

const struct member *runs_get_next_result_node(const struct node *n, struct runs_holders *h)
{
    const struct member *next = NULL;

    while (h->next < h->named_len) {
        const uint32_t node = h->named[h->next++];
        const struct member *m = member_find_live_by_id(n, node);
        if (m != NULL) {
            return m;
        }
        if (node != n->id32 && roster_get_node_state(n, node) != ROSTER_REMOVED) {
            h->awaited = h->missing++ == 0 ? node : 0;
        }
    }
    LIST_EACH (l, member_list(n)) {
        const struct member *m = LIST_ITEM(l, struct member, link);
        if (member_takes_requests(m) && !m->is_runner && m->id > h->last_other &&
            (next == NULL || m->id < next->id) &&
            !runs_id_list_contains(h->named, h->named_len, m->id)) {
            next = m;
        }
    }
    h->last_other = next != NULL ? next->id : UINT32_MAX;
    return next;
}

/* ---- listing a batch's runs ---- */

struct listing {
    struct node *node;
    const struct run *batch;
    struct runs_result *v;
    struct runs_holders holders;
    char peer[RUN_NODE_CAP]; /* the member that is being read; "": this node */
    uint32_t from, count;    /* the current page */
    bool lacks_answer;
    runs_results_fn *fn;
    void *arg;
};

static bool is_run_live(const struct runs_result *r)
{
    return r->attempt != 0 && (BIT(r->state) & RUN_STATES_LIVE) != 0;
}

/* A replica may be out of date, so the record that has come furthest counts. */
static void merge_result(struct runs_result *known, struct runs_result r)
{
    if (known->state != RUN_SUCCEEDED && (r.state == RUN_SUCCEEDED || r.attempt > known->attempt ||
                                          (r.attempt == known->attempt && is_run_live(known)))) {
        *known = r;
    }
}

/* Returns how many runs in these states the batch counts beyond those that were found. */
static uint64_t count_missing_runs(const struct listing *x, uint32_t states)
{
    uint64_t lacking = run_batch_sum(x->batch, states);

    for (uint32_t i = 0; i < x->batch->batch_len && lacking != 0; i++) {
        lacking -= (BIT(x->v[i].state) & states) != 0 ? 1 : 0;
    }
    return lacking;
}

static void finish_listing_results(struct listing *x, uint64_t lacking)
{
    struct err e = { 0 };
    uint32_t awaited = 0;
    bool has_live = false;

    for (uint32_t i = 0; i < x->batch->batch_len; i++) {
        struct runs_result *r = &x->v[i];
        has_live = has_live || is_run_live(r);
        if (is_run_live(r) || (x->batch->state == RUN_SUCCEEDED && r->state != RUN_SUCCEEDED)) {
            *r = (struct runs_result){ .attempt = 0 };
        }
    }
    if (lacking != 0 && has_live) {
        (void)err_say(
            &e, -EAGAIN,
            "the batch's results are not complete yet: one of its runs is being repeated");
    } else if (lacking != 0 && (x->lacks_answer || x->holders.missing != 0)) {
        (void)err_say(&e, -EAGAIN, "records of this batch's runs are on a node that is missing");
        awaited = x->lacks_answer ? 0 : x->holders.awaited;
    } else if (lacking != 0) {
        (void)err_say(&e, -ENODATA, "the records of %" PRIu64 " of this batch's runs are gone",
                      lacking);
    }
    x->fn(x->arg, &e, awaited);
}

static void read_result_page(struct listing *x);

static void continue_listing_results(struct listing *x)
{
    x->from += x->count;
    if (x->from < x->batch->batch_len) {
        read_result_page(x);
        return;
    }
    uint64_t lacking = count_missing_runs(x, BIT(RUN_SUCCEEDED));
    if (lacking == 0 && x->batch->state != RUN_SUCCEEDED) {
        lacking = count_missing_runs(x, BIT(RUN_SUCCEEDED) | RUN_STATES_FAILED);
    }
    const struct member *m = lacking != 0 ? runs_get_next_result_node(x->node, &x->holders) : NULL;
    if (m == NULL) {
        finish_listing_results(x, lacking);
        return;
    }
    memcpy(x->peer, m->name, sizeof x->peer);
    x->from = 0;
    read_result_page(x);
}

static void on_local_results_read(void *arg, int status, const struct job_store_batched *v,
                                  size_t len)
{
    struct listing *x = arg;
    struct err e = { 0 };

    if (status != 0) {
        (void)err_set(&e, status, "cannot read the batch's runs");
        x->fn(x->arg, &e, 0);
        return;
    }
    for (size_t i = 0; i < len; i++) {
        merge_result(&x->v[x->from + v[i].index],
                     (struct runs_result){ v[i].output_bytes, v[i].files_bytes, v[i].owner,
                                           (uint16_t)v[i].attempt, (uint8_t)v[i].state });
    }
    continue_listing_results(x);
}

/* Reads a row of a page of `count` runs. Returns false if the row is malformed. */
static bool parse_result_row(const struct json *row, uint32_t count, uint32_t *ret_index,
                             struct runs_result *ret)
{
    uint64_t index;
    uint64_t attempt;
    struct str name;
    enum run_state state;

    if (!json_uint(json_at(row, 0), count - 1, &index) ||
        !json_uint(json_at(row, 1), RUN_ATTEMPT_MAX, &attempt) || attempt == 0 ||
        !json_str(json_at(row, 2), &name) || run_state_parse(name, &state) != 0 ||
        !json_uint(json_at(row, 3), INT64_MAX, &ret->output_bytes) ||
        !json_uint(json_at(row, 4), INT64_MAX, &ret->files_bytes)) {
        return false;
    }
    ret->attempt = (uint16_t)attempt;
    ret->state = (uint8_t)state;
    *ret_index = (uint32_t)index;
    return true;
}

static void write_page_request(struct buf *body, struct ulid after, uint32_t count)
{
    struct json_w w;

    json_w_begin(&w, body);
    json_kv_ulid(&w, "after", after);
    json_kv_u64(&w, "count", count);
    json_w_end(&w);
}

/* Returns false if the response is malformed. */
static bool merge_result_page(struct listing *x, struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct runs_result r = { .node = cluster_hash_node_name(str_of(x->peer)) };
    uint32_t index;

    if (json_parse(text.p, text.n, NULL, &doc, NULL) != 0) {
        return false;
    }
    for (const struct json *row = json_first(json_root(doc), "runs"); row != NULL;
         row = row->next) {
        if (!parse_result_row(row, x->count, &index, &r)) {
            return false;
        }
        merge_result(&x->v[x->from + index], r);
    }
    return true;
}

static void on_peer_results_received(void *arg, const struct peer_call_end *end)
{
    struct listing *x = arg;

    if (end->rc != 0 || !merge_result_page(x, end->text)) {
        x->lacks_answer = true;
        x->from = x->batch->batch_len;
    }
    continue_listing_results(x);
}

static void read_result_page(struct listing *x)
{
    AUTO_BUF struct buf body = BUF_INIT(128);
    const struct ulid after = ulid_plus(x->batch->id, x->from);

    x->count = x->batch->batch_len - x->from < PAGE ? x->batch->batch_len - x->from : PAGE;
    if (x->peer[0] == '\0') {
        job_store_batched(x->node->store, scope_of(x), after, x->count, on_local_results_read, x);
        return;
    }
    write_page_request(&body, after, x->count);
    (void)peer_post(x->node, scope_of(x), x->peer, "/v1/peer/results", &body, ANSWER_MS,
                    on_peer_results_received, x);
}

void runs_list_results(struct node *n, struct scope *scope, const struct run *batch,
                       struct runs_result *v, runs_results_fn *fn, void *arg)
{
    struct listing *x = scope_alloc(scope, sizeof *x, NULL);

    *x = (struct listing){ .node = n, .batch = batch, .v = v, .fn = fn, .arg = arg };
    runs_init_result_node_iterator(&x->holders, batch, 0);
    read_result_page(x);
}

/* ---- searching the members for the runs of an unfinished batch ---- */

struct search {
    struct node *node;
    struct runs_batch_search asked; /* `from` is the current page */
    uint32_t count;
    bool has_rows;
    bool may_have_missed;
};

static bool write_search_request(void *arg, const struct member *m, struct buf *body)
{
    const struct search *x = arg;

    write_page_request(body, ulid_plus(x->asked.batch, x->asked.from), x->count);
    return true;
}

static bool report_found_runs(void *arg, const struct cluster_reply *reply)
{
    struct search *x = arg;
    AUTO_JSON struct json_doc *doc = NULL;
    struct runs_result r;
    uint32_t index;

    if (reply->kind != CLUSTER_ANSWERED ||
        json_parse(reply->text.p, reply->text.n, NULL, &doc, NULL) != 0) {
        return false;
    }
    for (const struct json *row = json_first(json_root(doc), "runs");
         row != NULL && parse_result_row(row, x->count, &index, &r); row = row->next) {
        x->has_rows = true;
        x->asked.on_found(x->asked.arg, x->asked.from + index, (enum run_state)r.state);
    }
    return true;
}

static void search_page(struct search *x);

/* A batch creates its runs in order, so none lies beyond a page that no node has a run of. */
static void on_page_searched(void *arg, const struct cluster_tally *tally)
{
    struct search *x = arg;
    const size_t copies = x->node->settings.store.replicas;

    x->may_have_missed |= copies > 1 && tally->silent + tally->missing >= copies;
    x->asked.from += x->count;
    if (x->asked.from < x->asked.len && (x->has_rows || x->asked.from < x->asked.known_len)) {
        search_page(x);
    } else {
        (void)scope_end(scope_of(x));
        x->asked.on_done(x->asked.arg, x->may_have_missed);
    }
}

static void search_page(struct search *x)
{
    static const struct cluster_question question = { "/v1/peer/results", ANSWER_MS,
                                                      .write_request = write_search_request,
                                                      .on_reply = report_found_runs,
                                                      .on_done = on_page_searched };

    x->count = x->asked.len - x->asked.from < PAGE ? x->asked.len - x->asked.from : PAGE;
    x->has_rows = false;
    cluster_ask_nodes(x->node, scope_of(x), &question, x);
}

void runs_search_members_for_batch_runs(struct node *n, struct scope *scope,
                                        const struct runs_batch_search *asked)
{
    struct search *x = scope_open(scope, sizeof *x, NULL);

    *x = (struct search){ .node = n, .asked = *asked };
    search_page(x);
}

/* ---- POST /v1/peer/results ---- */

static void send_result_page(void *arg, int status, const struct job_store_batched *v, size_t len)
{
    struct query *q = arg;

    if (status != 0) {
        query_refuse(q, ANSWER_INTERNAL, "the store cannot be read: %s", err_name(status));
        return;
    }
    (void)buf_adds(&q->text, "{\"runs\":[");
    for (size_t i = 0; i < len; i++) {
        (void)buf_addf(&q->text, "%s[%u,%u,\"%s\",%" PRIu64 ",%" PRIu64 "]", i != 0 ? "," : "",
                       v[i].index, v[i].attempt, run_state_name(v[i].state), v[i].output_bytes,
                       v[i].files_bytes);
    }
    (void)buf_adds(&q->text, "]}");
    query_text(q);
}

void runs_serve_results(struct node *n, struct query *q, struct str from, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct ulid after;
    uint64_t count;

    if (json_parse(body.p, body.n, NULL, &doc, NULL) != 0 ||
        ulid_parse(json_slice(json_root(doc), "after"), &after) != 0 ||
        !json_uint(json_get(json_root(doc), "count"), PAGE, &count)) {
        query_refuse(
            q, ANSWER_BAD_JSON,
            "a request for a batch's results needs 'after' (a run's id) and 'count' (at most %d)",
            PAGE);
        return;
    }
    job_store_batched(n->store, scope_of(q), after, (uint32_t)count, send_result_page, q);
}
