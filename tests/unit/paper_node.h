/*
 * paper_node - a node made of paper: what node.h and the outputs of sandbox.h promise, with answers
 * that the test sets. Definitions, not declarations: test_api*.c include it, and their linker
 * takes these instead of the real ones.
 */
#ifndef TESTS_UNIT_PAPER_NODE_H
#define TESTS_UNIT_PAPER_NODE_H

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/api/api.h"
#include "agent/base/uv_bodies.h"
#include "common/list.h"
#include "common/loop/http_client.h"
#include "common/loop/loop.h"
#include "common/mem.h"
#include "tests/lib/cases.h"
#include "tests/lib/peer.h"

enum { RUNS_MAX = 16 };

/* ---- what the paper node will answer is set by the test ---- */

enum kind { KIND_JOB, KIND_JOBS, KIND_RUN, KIND_RUNS, KIND_TEXT };

struct paper {
    struct node node; /* what the parts share is real */
    struct peer peer;
    struct loop loop;
    struct api *api;
    struct list pending; /* struct pending */
    struct list watches;
    char dir[64];
    bool closed;
    struct answer_error refuse; /* the next answer, unless ANSWER_OK */
    struct job_problems problems;
    enum answer_code admits;
    struct job job;
    bool created, replayed, more;
    struct run runs[RUNS_MAX];
    size_t runs_len;
    unsigned answers; /* that reached the API */
    /* what the API asked for */
    struct run_filter filter;
    char name[256], document[4096], spool_name[64], payload[64], key[300], reference[300];
    uint64_t payload_bytes;
    uint32_t if_match, revision;
    uint8_t hash[32];
    unsigned submits;
    /* the output of every run */
    char text[8192];
    size_t text_len;
    bool output_ended, output_missing, output_fails;
    int output_file;
    /* the peer */
    struct http_client *http;
    uint16_t peer_port; /* 0: alone */
    bool slow;          /* answers wait for paper_answers() */
    bool elsewhere, foreign;
};

struct pending {
    struct list link;
    struct loop_defer defer;
    struct paper *n;
    enum kind kind;
    void *arg;
    union {
        answer_job_fn *job;
        answer_jobs_fn *jobs;
        answer_run_fn *run;
        answer_found_fn *found;
        answer_text_fn *text;
    } fn;
    struct ulid id;
    const char *text;
    bool deletion;
};

struct watch {
    struct list link;
    bool all;
    struct ulid id;
    watch_fn *fn;
    void *arg;
};

static struct paper *paper; /* for functions that are not told which node */

/* A node that is ready, on a loop of its own. Returns the socket that its API is to listen on. */
static int paper_begin(struct paper *n)
{
    int fd;
    memset(n, 0, sizeof(*n));
    paper = n;
    peer_init(&n->peer, &fd);
    assert_int_equal(loop_init(&n->loop, &n->peer.loop), 0);
    settings_defaults(&n->node.settings);
    (void)strcpy(n->node.settings.node.name, "paper");
    n->node.loop = &n->loop;
    list_init(&n->pending);
    list_init(&n->watches);
    n->node.ready = true;
    n->output_file = -1;
    return fd;
}

static struct paper *paper_of(const struct node *node)
{
    assert_ptr_equal(node, &paper->node);
    return paper;
}

static void on_closed(void *arg)
{
    struct paper *n = arg;
    n->closed = true;
}

static const struct run *run_find(struct paper *n, struct ulid id)
{
    for (size_t i = 0; i < n->runs_len; i++) {
        if (ulid_eq(n->runs[i].id, id)) {
            return &n->runs[i];
        }
    }
    return NULL;
}

static void pending_fire(struct loop_defer *d)
{
    struct pending *p = CONTAINER_OF(d, struct pending, defer);
    struct paper *n = p->n;
    const struct job *job = &n->job;
    struct answer_error error = n->refuse;
    const struct run *run = p->kind == KIND_RUN ? run_find(n, p->id) : NULL;
    if (error.code == ANSWER_OK && p->kind == KIND_RUN && run == NULL) {
        error = (struct answer_error){ .code = ANSWER_UNKNOWN_RUN, .detail = "no such run" };
    }
    const struct answer_error *e = error.code != ANSWER_OK ? &error : NULL;
    n->refuse = (struct answer_error){ 0 };
    list_remove(&p->link);
    n->answers++;
    switch (p->kind) {
    case KIND_JOB:
        p->fn.job(p->arg, e, e == NULL && !p->deletion ? job : NULL, n->created, true);
        break;
    case KIND_JOBS:
        p->fn.jobs(p->arg, e, &job, e == NULL ? 1 : 0, n->more ? job->name : NULL);
        break;
    case KIND_RUN:
        p->fn.run(p->arg, e, e == NULL ? run : NULL, n->replayed);
        break;
    case KIND_RUNS:
        p->fn.found(
            p->arg, e,
            &(struct job_store_found){ .runs = n->runs, .n = n->runs_len, .more = n->more });
        break;
    case KIND_TEXT:
        p->fn.text(p->arg, e, e == NULL ? str_of(p->text) : (struct str){ NULL, 0 });
        break;
    }
    mem_free(p);
}

static struct pending *pend(struct paper *n, enum kind kind, void *arg)
{
    struct pending *p = mem_zalloc(sizeof(*p));
    assert_non_null(p);
    p->n = n;
    p->kind = kind;
    p->arg = arg;
    list_push_back(&n->pending, &p->link);
    loop_defer_init(&p->defer, pending_fire);
    if (!n->slow) {
        loop_defer_post(&n->loop, &p->defer);
    }
    return p;
}

/* All that waited, at once. */
__attribute__((unused)) static void paper_answers(struct paper *n)
{
    n->slow = false;
    LIST_EACH (it, &n->pending) {
        loop_defer_post(&n->loop, &LIST_ITEM(it, struct pending, link)->defer);
    }
}

static void keep(char *dst, size_t cap, struct str s)
{
    (void)snprintf(dst, cap, "%.*s", STR_ARG(s));
}

void runs_submit(struct node *node, const struct runs_submit_args *s, answer_run_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), s->job);
    keep(n->document, sizeof(n->document), s->document);
    keep(n->spool_name, sizeof(n->spool_name), s->spool_name);
    keep(n->payload, sizeof(n->payload), s->payload);
    keep(n->key, sizeof(n->key), s->idempotency_key);
    memcpy(n->hash, s->request_hash, sizeof(n->hash));
    n->payload_bytes = s->payload_bytes;
    n->submits++;
    struct pending *p = pend(n, KIND_RUN, arg);
    p->id = n->runs[0].id;
    p->fn.run = fn;
}

void runs_get(struct node *node, struct ulid id, answer_run_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    struct pending *p = pend(n, KIND_RUN, arg);
    p->id = id;
    p->fn.run = fn;
}

void runs_cancel(struct node *node, struct ulid id, answer_run_fn *fn, void *arg)
{
    runs_get(node, id, fn, arg);
}

void runs_retry(struct node *node, const struct caller *caller, struct ulid id, bool current,
                answer_run_fn *fn, void *arg)
{
    runs_get(node, id, fn, arg);
}

void runs_repeat_run(struct node *node, struct ulid id, const struct runs_again_args *args,
                     answer_run_fn *fn, void *arg)
{
    runs_get(node, id, fn, arg);
}

void runs_get_record_from_any_node(struct node *node, struct ulid id, answer_run_fn *fn, void *arg)
{
    runs_get(node, id, fn, arg);
}

void runs_await_replicas(struct node *n, struct scope *scope, const struct ulid *ids, size_t len,
                         runs_confirmed_fn *fn, void *arg)
{
    fn(arg, true);
}

void runs_list_attempts(struct node *node, struct ulid id, answer_runs_fn *fn, void *arg)
{
    fn(arg, NULL, NULL, 0, false);
}

int runs_open_result_archive(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                             uint64_t bytes)
{
    return -ENOENT;
}

int node_caches(struct node *n, struct str job, struct str name, bool forget, struct buf *out)
{
    return buf_adds(out, "{\"caches\":[]}");
}

void runs_set_job_paused(struct node *n, const struct caller *caller, struct str job, bool paused,
                         answer_text_fn *fn, void *arg)
{
}

void runs_cancel_job(struct node *n, struct str job, bool only_queued, bool is_first,
                     answer_text_fn *fn, void *arg)
{
    fn(arg, NULL, STR("{\"cancelled\":{\"runs\":0,\"batches\":0}}"));
}

void runs_pause_batch(struct node *n, const struct caller *caller, struct ulid id, bool paused,
                      answer_run_fn *fn, void *arg)
{
    runs_get(n, id, fn, arg);
}

bool runs_is_batch_run_yet_to_create(const struct node *n, struct ulid id, uint32_t index)
{
    return false;
}

bool runs_is_batch_paused(const struct node *n, const struct run *run)
{
    return false;
}

bool runs_is_job_paused(const struct node *n, const char *job)
{
    return false;
}

void runs_submit_batch(struct node *node, const struct runs_submit_args *s,
                       enum runs_batch_form form, struct str rules, answer_run_fn *fn, void *arg)
{
    runs_submit(node, s, fn, arg);
}

void runs_find(struct node *node, const struct run_filter *filter, answer_found_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    n->filter = *filter;
    pend(n, KIND_RUNS, arg)->fn.found = fn;
}

struct watch *watch_run(struct node *node, const struct ulid *id, watch_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    struct watch *w = mem_zalloc(sizeof(*w));
    assert_non_null(w);
    w->all = id == NULL;
    w->id = id != NULL ? *id : w->id;
    w->fn = fn;
    w->arg = arg;
    list_push_back(&n->watches, &w->link);
    return w;
}

struct watch *watch_end(struct watch *w)
{
    if (w != NULL) {
        list_remove(&w->link);
    }
    return mem_free(w);
}

__attribute__((unused)) static void tell(struct paper *n, const struct run *run)
{
    LIST_EACH_SAFE (it, &n->watches) {
        struct watch *w = LIST_ITEM(it, struct watch, link);
        if (w->all || ulid_eq(w->id, run->id)) {
            w->fn(w->arg, run);
        }
    }
}

static void text_pend(struct paper *n, const char *text, answer_text_fn *fn, void *arg)
{
    struct pending *p = pend(n, KIND_TEXT, arg);
    p->text = text;
    p->fn.text = fn;
}

void executor_samples(struct node *node, struct ulid id, uint32_t attempt, answer_text_fn *fn,
                      void *arg)
{
    struct paper *n = paper_of(node);
    text_pend(n, "{\"samples\":[]}", fn, arg);
}

int supply_name(const struct node *n, struct str said, char dst[RUN_IMAGE_CAP], struct err *e)
{
    return str_copy(dst, RUN_IMAGE_CAP, said);
}

const char *supply_find_holder(struct node *n, const struct image_ref *ref)
{
    return NULL;
}

int supply_refresh_start(struct node *n, const struct image_ref *ref, struct err *e)
{
    return 0;
}

void supply_refresh_get_status(const struct node *n, const struct image_ref *ref,
                               struct supply_refresh_status *ret)
{
    *ret = (struct supply_refresh_status){ .state = SUPPLY_REFRESH_CURRENT };
}

void supply_base_image(struct node *n, const struct supply_base_args *args, answer_text_fn *fn,
                       void *arg)
{
    fn(arg, NULL, STR("{}"));
}

bool executor_remote_attempt(struct node *n, struct ulid run, struct run *ret)
{
    return false; /* it executes no other node's runs */
}

int runs_write_history(struct node *n, int64_t since_us, uint64_t step_ms, struct json_w *w,
                       struct err *e)
{
    return err_say(e, -EINVAL, "this node has no history");
}

void runs_explain_placement(struct node *node, struct ulid id, uint32_t attempt, answer_text_fn *fn,
                            void *arg)
{
    struct paper *n = paper_of(node);
    text_pend(n, "{\"basis\":\"local\"}", fn, arg);
}

void runs_explain_job_placement(struct node *node, struct str name, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), name);
    text_pend(n, "{\"basis\":\"learned\"}", fn, arg);
}

#include "tests/unit/paper_jobs.h"

void learn_profiles_json(struct node *node, struct str wanted, bool classes, struct json_w *w)
{
    json_w_obj(w);
    json_w_end(w);
}

void runs_get_peak_hour_load(struct node *node, double *ret)
{
    *ret = 0;
}

void learn_advice_json(struct node *node, double peak_runs, struct json_w *w)
{
    json_w_obj(w);
    json_w_end(w);
}

bool learn_profile_json(struct node *node, struct str job, struct json_w *w)
{
    if (str_eqs(job, "nobody")) {
        return false;
    }
    json_w_obj(w);
    json_kv_str(w, "job", job);
    json_w_end(w);
    return true;
}

void node_status(struct node *node, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    text_pend(n, "{\"cluster\":{}}", fn, arg);
}

void supply_list(struct node *node, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    text_pend(n, "{\"images\":[]}", fn, arg);
}

void supply_delete(struct node *node, struct str repository, struct str reference,
                   answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), repository);
    keep(n->reference, sizeof(n->reference), reference);
    text_pend(n, "{\"images\":1}", fn, arg);
}

void supply_prune(struct node *node, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    text_pend(n, "{\"images\":0}", fn, arg);
}

void node_self_json(struct node *node, struct json_w *w)
{
    struct paper *n = paper_of(node);
    json_w_obj(w);
    json_kv_cstr(w, "name", "paper");
    json_kv_cstr(w, "state", n->node.draining ? "draining" : "alive");
    json_w_end(w);
}

void node_metrics(struct node *node, struct buf *out)
{
    (void)buf_adds(out, "agent_runs_total 0\n");
}

void runs_set_draining(struct node *node, bool draining)
{
    node->draining = draining;
}

enum answer_code runs_check_admission(struct node *node, uint64_t payload_bytes,
                                      struct answer_error *ret)
{
    struct paper *n = paper_of(node);
    n->payload_bytes = payload_bytes;
    if (n->admits != ANSWER_OK && ret != NULL) {
        *ret = (struct answer_error){ .code = n->admits, .detail = "no room", .retry_after_s = 7 };
    }
    return n->admits;
}

/* ---- what sets a job off, and secrets: kept as asked, answered by name ---- */

#include "tests/unit/paper_hooks.h"

void triggers_record_oversized_hook(struct node *node, const struct triggers_hook_call *call)
{
    keep(paper_of(node)->name, sizeof(paper_of(node)->name), call->job);
}

bool triggers_verify_hook_token(struct node *node, struct str job, struct str hook,
                                struct str token)
{
    struct paper *n = paper_of(node);
    return n != NULL && job.n > 0 && hook.n > 0 && str_eqs(token, "paper");
}

int triggers_hook_sign(struct node *node, struct str job, struct str hook, struct str body,
                       struct buf *ret_headers, struct err *e)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), job);
    return buf_adds(ret_headers, "X-Signature: paper\r\n");
}

void triggers_list_deliveries(struct node *node, struct str job, struct str hook, size_t limit,
                              answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), job);
    text_pend(n, "{\"deliveries\":[],\"more\":false}", fn, arg);
}

void triggers_get_delivery(struct node *node, struct str id, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), id);
    text_pend(n, "{\"id\":\"paper\"}", fn, arg);
}

void triggers_redeliver(struct node *node, const struct caller *caller, struct str id,
                        answer_run_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    struct pending *p = pend(n, KIND_RUN, arg);
    keep(n->name, sizeof(n->name), id);
    p->fn.run = fn;
}

void triggers_receive_events(struct node *node, const struct caller *caller, struct str wanted,
                             const struct http1_head *head, const struct trigger_cloudevent *events,
                             size_t events_len, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    text_pend(n, "{\"runs\":[],\"matched\":0}", fn, arg);
}

void triggers_list(struct node *node, struct str job, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), job);
    text_pend(n, "{\"triggers\":[]}", fn, arg);
}

void triggers_test_trigger(struct node *node, struct str trigger, const struct triggers_input *in,
                           answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), trigger);
    keep(n->document, sizeof(n->document), in->body);
    text_pend(n, "{\"would_fire\":true}", fn, arg);
}

#include "tests/unit/paper_fire.h"

void triggers_set_paused(struct node *node, const struct caller *caller, struct str trigger,
                         bool paused, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), trigger);
    text_pend(n, paused ? "{\"paper\":\"paused\"}" : "{}", fn, arg);
}

/* ---- the feed: PAPER_FEED events are remembered ---- */

enum { PAPER_FEED = 8, PAPER_READERS = 8 };

struct feed_reader {
    void (*fn)(void *arg);
    void *arg;
};

static struct {
    struct feed_reader readers[PAPER_READERS];
    uint64_t first, next; /* of the events; the first is 1 */
    char ids[PAPER_FEED][24];
    char types[PAPER_FEED][64];
    char jobs[PAPER_FEED][64];
    struct str texts[PAPER_FEED]; /* the test's */
} paper_feed = { .first = 1, .next = 1 };

struct feed_reader *feed_open(struct node *node, void (*fn)(void *arg), void *arg)
{
    for (size_t i = 0; i < PAPER_READERS; i++) {
        if (paper_feed.readers[i].fn == NULL) {
            paper_feed.readers[i] = (struct feed_reader){ fn, arg };
            return &paper_feed.readers[i];
        }
    }
    return NULL;
}

struct feed_reader *feed_close(struct feed_reader *r)
{
    if (r != NULL) {
        r->fn = NULL;
    }
    return NULL;
}

uint64_t feed_begin(struct node *node, struct str last_id, bool *ret_whole)
{
    uint64_t number = 0;
    *ret_whole = last_id.n == 0 || (str_u64(last_id, &number) == 0 &&
                                    number + 1 >= paper_feed.first && number < paper_feed.next);
    return last_id.n == 0 ? paper_feed.next : *ret_whole ? number + 1 : paper_feed.first;
}

int feed_next(struct node *node, uint64_t *pos, struct feed_event *ret)
{
    if (*pos < paper_feed.first) {
        return -ESTALE;
    }
    if (*pos >= paper_feed.next) {
        return 0;
    }
    size_t i = (*pos)++ % PAPER_FEED;
    *ret = (struct feed_event){ paper_feed.ids[i], paper_feed.types[i], paper_feed.jobs[i],
                                paper_feed.texts[i] };
    return 1;
}

static size_t __attribute__((unused)) paper_readers(void)
{
    size_t n = 0;
    for (size_t i = 0; i < PAPER_READERS; i++) {
        n += paper_feed.readers[i].fn != NULL;
    }
    return n;
}

static void __attribute__((unused)) paper_says(const char *type, const char *job, struct str text)
{
    size_t i = paper_feed.next % PAPER_FEED;
    (void)snprintf(paper_feed.ids[i], sizeof(paper_feed.ids[i]), "%llu",
                   (unsigned long long)paper_feed.next);
    keep(paper_feed.types[i], sizeof(paper_feed.types[i]), str_of(type));
    keep(paper_feed.jobs[i], sizeof(paper_feed.jobs[i]), str_of(job));
    paper_feed.texts[i] = text;
    if (++paper_feed.next - paper_feed.first > PAPER_FEED) {
        paper_feed.first++;
    }
    for (size_t k = 0; k < PAPER_READERS; k++) {
        if (paper_feed.readers[k].fn != NULL) {
            paper_feed.readers[k].fn(paper_feed.readers[k].arg);
        }
    }
}

void callbacks_list(struct node *node, struct str job, struct str state, size_t limit,
                    answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), job);
    keep(n->reference, sizeof(n->reference), state);
    n->filter.limit = limit;
    text_pend(n, "{\"callbacks\":[],\"more\":false}", fn, arg);
}

bool callbacks_has_delivery(const struct node *node, struct str id)
{
    return id.n != 0;
}

bool callbacks_is_state_name(struct str state)
{
    return str_eqs(state, "waiting");
}

void callbacks_retry(struct node *node, struct str id, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), id);
    text_pend(n, "{}", fn, arg);
}

void cluster_secret_put(struct node *node, struct str name, struct str value, answer_text_fn *fn,
                        void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), name);
    keep(n->document, sizeof(n->document), value);
    text_pend(n, "{}", fn, arg);
}

void cluster_secret_delete(struct node *node, struct str name, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), name);
    text_pend(n, "{}", fn, arg);
}

void cluster_secret_list(struct node *node, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    text_pend(n, "{\"secrets\":[]}", fn, arg);
}

/* ---- the cluster's tokens: kept at once, durable in the next turn ---- */

static struct {
    char name[65];
    char line[512];
} paper_tokens[8];
static void (*paper_tokens_changed)(void *arg);
static void *paper_tokens_arg;
static int paper_token_refusal; /* of the next write */

bool cluster_supports_protocol(const struct node *n, enum protocol_level level)
{
    return true;
}

void cluster_visit_tokens(const struct node *node, cluster_token_fn *fn, void *arg)
{
    for (size_t i = 0; i < ARRAY_LEN(paper_tokens); i++) {
        if (paper_tokens[i].name[0] != '\0') {
            fn(arg, str_of(paper_tokens[i].name), str_of(paper_tokens[i].line));
        }
    }
}

void cluster_token_watch(struct node *node, void (*changed)(void *arg), void *arg)
{
    paper_tokens_changed = changed;
    paper_tokens_arg = arg;
}

static void paper_token_set(const char *name, const char *line)
{
    size_t at = 0;
    for (size_t i = ARRAY_LEN(paper_tokens); i-- > 0;) {
        at = paper_tokens[i].name[0] == '\0' ? i : at;
    }
    for (size_t i = 0; i < ARRAY_LEN(paper_tokens); i++) {
        at = strcmp(paper_tokens[i].name, name) == 0 ? i : at;
    }
    (void)snprintf(paper_tokens[at].name, sizeof(paper_tokens[at].name), "%s",
                   line != NULL ? name : "");
    (void)snprintf(paper_tokens[at].line, sizeof(paper_tokens[at].line), "%s",
                   line != NULL ? line : "");
    if (paper_tokens_changed != NULL) {
        paper_tokens_changed(paper_tokens_arg);
    }
}

struct paper_written {
    uv_timer_t timer;
    cluster_written_fn *fn;
    void *arg;
    struct paper_written *next;
};
static struct paper_written *paper_token_writes;

static void paper_write_closed(uv_handle_t *h)
{
    free(h->data);
}

static void paper_write_done(uv_timer_t *t)
{
    struct paper_written *w = t->data;
    for (struct paper_written **p = &paper_token_writes; *p != NULL; p = &(*p)->next) {
        if (*p == w) {
            *p = w->next;
            break;
        }
    }
    uv_close((uv_handle_t *)t, paper_write_closed);
    if (w->fn != NULL) {
        w->fn(w->arg, 0);
    }
}

static int paper_token_write(struct paper *n, struct str name, const char *line,
                             cluster_written_fn *fn, void *arg, struct err *e)
{
    char text[65];
    if (paper_token_refusal != 0) {
        return err_say(e, paper_token_refusal, "full");
    }
    (void)str_copy(text, sizeof(text), name);
    paper_token_set(text, line);
    struct paper_written *w = calloc(1, sizeof(*w));
    w->fn = fn;
    w->arg = arg;
    w->next = paper_token_writes;
    paper_token_writes = w;
    w->timer.data = w;
    (void)uv_timer_init(&n->peer.loop, &w->timer);
    (void)uv_timer_start(&w->timer, paper_write_done, 1, 0);
    return 0;
}

int cluster_token_put(struct node *node, struct str name, struct str line, cluster_written_fn *fn,
                      void *arg, struct err *e)
{
    struct paper *n = paper_of(node);
    char text[512];
    (void)str_copy(text, sizeof(text), line);
    return paper_token_write(n, name, text, fn, arg, e);
}

int cluster_token_delete(struct node *node, struct str name, cluster_written_fn *fn, void *arg,
                         struct err *e)
{
    struct paper *n = paper_of(node);
    return paper_token_write(n, name, NULL, fn, arg, e);
}

void query_forget(struct node *node, const void *arg)
{
    struct paper *n = paper_of(node);
    for (struct paper_written *w = paper_token_writes; w != NULL; w = w->next) {
        w->fn = w->arg == arg ? NULL : w->fn;
    }
    LIST_EACH_SAFE (it, &n->pending) {
        struct pending *p = LIST_ITEM(it, struct pending, link);
        if (p->arg == arg) {
            loop_defer_cancel(&p->defer);
            list_remove(&p->link);
            mem_free(p);
        }
    }
}

/* ---- the cluster that the paper node is in: its one peer, "other", is itself ---- */

enum answer_code runs_check_output_upload(struct node *node, struct str from, struct ulid id,
                                          uint32_t attempt, struct str file, uint64_t bytes,
                                          struct answer_error *ret)
{
    bool good = str_eqs(from, "other") && attempt == 1 && str_eqs(file, "stdout");
    *ret =
        (struct answer_error){ .code = good ? ANSWER_OK : ANSWER_CONFLICT, .detail = "not yours" };
    return ret->code;
}

int runs_store_output_upload(struct node *node, struct str from, struct ulid id, uint32_t attempt,
                             struct str file, const char *spool_name)
{
    struct paper *n = paper_of(node);
    keep(n->spool_name, sizeof(n->spool_name), str_of(spool_name));
    return 0;
}

int runs_open_payload_for_peer(struct node *node, struct str from, struct ulid id,
                               uint64_t *ret_bytes)
{
    struct paper *n = paper_of(node);
    if (!str_eqs(from, "other") || n->spool_name[0] == '\0') {
        return -ENOENT;
    }
    *ret_bytes = n->payload_bytes;
    return openat(n->node.dirs.spool, n->spool_name, O_RDONLY | O_CLOEXEC);
}

void node_peer_asks(struct node *node, enum node_ask ask, struct str from, struct str body,
                    answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), from);
    keep(n->document, sizeof(n->document), body);
    text_pend(n, ask == NODE_ASK_OFFER ? "{\"answer\":\"busy\"}" : "{\"answer\":\"kept\"}", fn,
              arg);
}

bool runs_is_attempt_on_other_node(struct node *node, struct ulid id, uint32_t attempt,
                                   char dst[RUN_NODE_CAP])
{
    struct paper *n = paper_of(node);
    keep(dst, RUN_NODE_CAP, STR("other"));
    return n->elsewhere;
}

enum answer_code runs_check_replica_upload(struct node *node, struct str file, uint64_t bytes,
                                           struct answer_error *ret)
{
    *ret = (struct answer_error){ .code = str_eqs(file, "payload") ? ANSWER_OK : ANSWER_CONFLICT };
    return ret->code;
}

int runs_store_replica_file(struct node *node, struct ulid id, uint32_t attempt, struct str file,
                            const char *spool_name)
{
    return 0;
}

bool runs_is_in_local_queue(struct node *node, struct ulid id)
{
    struct paper *n = paper_of(node);
    return !n->foreign;
}

void runs_find_node_of_run(struct node *node, struct ulid id, answer_text_fn *fn, void *arg)
{
    fn(arg, NULL, STR(""));
}

bool runs_get_entry_node_name(struct node *node, struct ulid id, char dst[RUN_NODE_CAP])
{
    struct paper *n = paper_of(node);
    keep(dst, RUN_NODE_CAP, STR("other"));
    return n->foreign;
}

bool peer_find_address(const struct node *node, struct str name, struct http_target *ret)
{
    struct paper *n = paper_of(node);
    *ret = (struct http_target){ .host = "127.0.0.1", .port = n->peer_port };
    return str_eqs(name, "other") && n->peer_port != 0;
}

struct peer_call *peer_post(struct node *node, struct scope *scope, const char *peer,
                            const char *target, const struct buf *body, uint64_t deadline_ms,
                            peer_call_fn *fn, void *arg)
{
    abort(); /* the API makes its own calls to members */
}

uint32_t cluster_hash_node_name(struct str name)
{
    return 1;
}

struct http_client *peer_get_stream_client(struct node *node)
{
    struct paper *n = paper_of(node);
    return n->http;
}

void peer_add_node_header(const struct node *node, struct http_call *call)
{
    http_call_header(call, "Agent-Node", "other");
}

const char *cluster_get_own_address(const struct node *n, char dst[SETTINGS_TEXT_MAX])
{
    return "127.0.0.1:7575";
}

const struct list *member_list(const struct node *node)
{
    static struct member other = { .name = "other", .state = GOSSIP_ALIVE, .alive = true };
    static struct list members;

    list_init(&members);
    if (paper_of(node)->peer_port != 0) {
        list_push_back(&members, &other.link);
    }
    return &members;
}

size_t member_count(const struct node *node)
{
    return paper_of(node)->peer_port != 0;
}

const char *node_member_address(const struct member *m, char dst[NODE_ADDRESS_CAP])
{
    keep(dst, NODE_ADDRESS_CAP, str_of(m->host));
    return dst;
}

bool node_member_status(struct node *node, const struct member *m, struct buf *out)
{
    return buf_addf(out, "{\"nodes\":[{\"name\":\"%s\"}],\"runs\":{\"queued\":3}}", m->name) == 0;
}

#include "tests/unit/paper_backup.h"
#include "tests/unit/paper_delete.h"
#include "tests/unit/paper_keyring.h"
#include "tests/unit/paper_lists.h"
#include "tests/unit/paper_output.h"
#include "tests/unit/paper_pipelines.h"
#include "tests/unit/paper_roster.h"
#include "tests/unit/paper_workers.h"

#include "tests/unit/paper_tenants.h"

#endif
