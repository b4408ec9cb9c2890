/* Posted CloudEvents: finds the triggers that match, evaluates their conditions, and submits the
 * runs. */
#include <errno.h>
#include <stdio.h>

#include "agent/triggers/cloudevent.h"
#include "agent/triggers/hooks/bindings.h"
#include "agent/triggers/hooks/payload.h"
#include "agent/triggers/hooks/refusal.h"
#include "agent/triggers/hooks/variables.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/log.h"

enum {
    EVENT_RUNS_MAX = 1000,
    EVENT_IGNORED_MAX = 100,
};

static struct trigger_bindings bind_event_vars(const struct trigger_cloudevent *ev, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(TRIGGER_VARIABLES_TEXT_MAX);
    struct trigger_bindings s = { 0 };
    struct json_w w;

    json_w_init(&w, &text, false);
    trigger_event_to_json(ev, &w);
    (void)trigger_payload_parse_body(buf_str(&ev->data),
                                     str_of(trigger_event_get_attribute(ev, "datacontenttype")),
                                     ev->data_is_encoded, &s.docs[0], e);
    s.unread = trigger_payload_is_unread(e) ? 1U : 0U;
    s.docs[1] = trigger_bindings_parse_text(&text);
    s.values[0] = trigger_bindings_get_root(s.docs[0]);
    s.values[1] = trigger_bindings_get_root(s.docs[1]);
    return s;
}

struct spending {
    const char *prefix;
    int64_t bytes;
};

/* The state of one request with events. The response is sent when all runs that they start are
 * durable. */
struct events {
    struct query *query;
    struct node *node;
    size_t waiting;
    size_t matched; /* matching triggers, including those beyond EVENT_RUNS_MAX */
    size_t runs;    /* submitted */
    size_t stored;
    struct answer_error refusal;          /* the response, unless its code is ANSWER_OK */
    const struct trigger_cloudevent *now; /* the event that is being matched */
    struct str wanted; /* filter for the jobs to consider; valid only while matching */
    const struct caller *caller;
    const struct http1_head *head; /* of the request; valid only while matching */
    bool is_seen;                  /* bindings and problem have been computed for `now` */
    struct trigger_bindings bindings;
    struct trigger_when_work work; /* has the indexes of `bindings` */
    struct err problem;
    int64_t budget;   /* the evaluation budget left for all conditions */
    struct buf spent; /* struct spending, for each tenant whose conditions were evaluated */
    const char *last_job;
    size_t last_spending; /* index in `spent` of last_job's tenant */
    struct json_w w;
    struct buf ignored; /* JSON array of the triggers whose condition was false */
    struct json_w ignored_w;
    size_t ignored_len;
};

static void free_event_request(void *p)
{
    buf_release(&((struct events *)p)->ignored);
    buf_release(&((struct events *)p)->spent);
}

/* Does this refusal end without a change of the request or the job? */
static bool is_passing_refusal(enum answer_code code)
{
    const int status = answer_code_status(code);

    return status >= 500 || status == 429;
}

/* Keeps the first refusal, or the first passing one: the sender then repeats the request. */
static void record_refusal(struct events *x, const struct answer_error *error)
{
    struct answer_error e = *error;

    e.problems = NULL;
    if (e.code == ANSWER_KEY_IN_FLIGHT) { /* senders do not repeat after a 409 */
        e.code = ANSWER_STARTING;
        e.retry_after_s = 1;
    }
    if (x->refusal.code == ANSWER_OK ||
        (is_passing_refusal(e.code) && !is_passing_refusal(x->refusal.code))) {
        x->refusal = e;
    }
}

static void send_events_response(struct events *x)
{
    struct query *q = x->query;

    if (x->refusal.code != ANSWER_OK) {
        q->error = x->refusal;
        if (x->stored != 0) {
            (void)snprintf(q->error.detail, sizeof q->error.detail,
                           "%.400s; %zu other runs are stored, and a repeat does not double them",
                           x->refusal.detail, x->stored);
        }
        query_text(q);
        return;
    }
    json_w_end(&x->w);
    json_kv_u64(&x->w, "matched", x->matched);
    json_w_end(&x->ignored_w);
    if (x->ignored_len != 0 && buf_error(&x->ignored) == 0) {
        json_w_key(&x->w, "ignored");
        json_w_raw(&x->w, buf_str(&x->ignored));
    }
    json_w_end(&x->w);
    query_text(q);
}

static void on_event_run_submitted(void *arg, const struct answer_error *error,
                                   const struct run *run, bool replayed)
{
    struct events *x = arg;

    if (error == NULL) {
        x->stored++;
        json_w_obj(&x->w);
        json_kv_cstr(&x->w, "id", ULID_TEXT(run->id));
        json_kv_cstr(&x->w, "job", run->job);
        json_kv_bool(&x->w, "replayed", replayed);
        json_w_end(&x->w);
    } else if (error->code == ANSWER_UNKNOWN_JOB) { /* it was deleted meanwhile */
        x->matched--;
    } else {
        record_refusal(x, error);
    }
    if (--x->waiting == 0) {
        send_events_response(x);
    }
}

static struct spending *get_tenant_eval_budget(struct events *x, const char *job)
{
    const size_t len = x->spent.len / sizeof(struct spending);

    if (job != x->last_job) {
        const struct spending first = { .prefix = base_tenant_of(x->node, str_of(job)) };
        const struct spending *all = (const void *)x->spent.data;
        x->last_job = job;
        x->last_spending = 0;
        while (x->last_spending < len && strcmp(all[x->last_spending].prefix, first.prefix) != 0) {
            x->last_spending++;
        }
        if (x->last_spending == len) {
            INSIST(buf_add(&x->spent, &first, sizeof first) == 0);
        }
    }
    return (struct spending *)(void *)x->spent.data + x->last_spending;
}

/* Returns whether the trigger's condition holds for the current event. The evaluation is limited to
 * the budget that the job's tenant has left. x->work then says whether there was a result. */
static bool eval_event_condition(struct events *x, const char *job, const struct trigger_event *t,
                                 struct str *ret_blame)
{
    struct spending *own = get_tenant_eval_budget(x, job);
    const int64_t left =
        own->prefix[0] == '\0'
            ? x->budget
            : (int64_t)share_left(TRIGGER_WHEN_BUDGET, (uint64_t)(TRIGGER_WHEN_BUDGET - x->budget),
                                  (uint64_t)own->bytes);

    if (!x->is_seen) {
        x->is_seen = true;
        x->bindings = bind_event_vars(x->now, &x->problem);
    }
    x->work.budget = left;
    x->work.unread = x->bindings.unread;
    const bool holds = trigger_eval_with_reason(t->when, x->bindings.values, &x->work, ret_blame);
    const int64_t budget = x->work.budget;
    own->bytes += left - (budget > 0 ? budget : 0);
    x->budget -= left - (budget > 0 ? budget : 0);
    return holds;
}

static void refuse_undecided_condition(struct events *x, const char *job)
{
    struct answer_error error = { .code = ANSWER_TOO_COSTLY };
    char why[ERR_TEXT_MAX] = TRIGGER_WHEN_SPENT;

    if (x->work.budget >= 0) {
        error.code = x->problem.code == -EMEDIUMTYPE ? ANSWER_ENCODED : ANSWER_UNREADABLE;
        trigger_explain_unread_input(&x->problem, why);
    }
    (void)snprintf(error.detail, sizeof error.detail, "job '%.100s': %.380s", job, why);
    if (x->refusal.code == ANSWER_OK && base_may_warn(x->node)) {
        log_warn("an event is refused: %s", error.detail);
    }
    record_refusal(x, &error);
}

/* Does the trigger's condition hold? If not, the trigger is added to "ignored" in the response,
 * with a reason that the sender may see. */
static bool is_event_wanted(struct events *x, const char *job, const struct trigger_event *t)
{
    char detail[ERR_TEXT_MAX];
    struct str blame;

    if (t->when == NULL || eval_event_condition(x, job, t, &blame)) {
        return true;
    }
    if (x->work.budget < 0 || x->work.is_undecided) {
        refuse_undecided_condition(x, job);
    } else if (x->ignored_len < EVENT_IGNORED_MAX) {
        x->ignored_len++;
        trigger_explain_refusal_to_sender(blame, &x->problem, detail);
        json_w_obj(&x->ignored_w);
        json_kv_cstr(&x->ignored_w, "job", job);
        json_kv_cstr(&x->ignored_w, "name", t->name);
        json_kv_cstr(&x->ignored_w, "detail", detail);
        json_w_end(&x->ignored_w);
    }
    return false;
}

static void submit_event_run(struct events *x, struct str job, const struct trigger_event *t,
                             const struct trigger_cloudevent *ev)
{
    AUTO_BUF struct buf document = BUF_INIT(TRIGGER_VARIABLES_TEXT_MAX);
    AUTO_BUF struct buf name = BUF_INIT(TRIGGER_EVENT_TEXT_MAX + 1);
    const char *type = trigger_event_get_attribute(ev, "datacontenttype");
    char key[JOB_STORE_KEY_MAX + 1];

    trigger_write_event_variables(t, ev, &document);
    /* An event is identified by its source and its id (CloudEvents 1.0, 3.1). */
    (void)buf_adds(&name, trigger_event_get_attribute(ev, "source"));
    (void)buf_addc(&name, '\n');
    (void)buf_adds(&name, trigger_event_get_attribute(ev, "id"));
    INSIST(buf_error(&document) == 0);
    struct runs_submit_args s = { .job = job,
                                  .caller = *x->caller,
                                  .document = buf_str(&document),
                                  .payload = buf_str(&ev->data),
                                  .headers = x->head->headers,
                                  .headers_len = x->head->headers_len,
                                  .trigger = RUN_TRIGGER_EVENT,
                                  .cause = { .trigger = str_of(t->name) },
                                  .idempotency_key = triggers_make_delivery_key(
                                      key, "event", job, t->name, buf_str(&name)) };
    run_trace_read(str_of(trigger_event_get_attribute(ev, "traceparent")),
                   str_of(trigger_event_get_attribute(ev, "tracestate")), &s.cause.trace);
    run_payload_read(str_of(type[0] == '\0' && ev->data_is_typed_json ? "application/json" : type),
                     STR(""), &s.cause.payload);
    triggers_hash_request(s.payload, s.request_hash);
    x->waiting++;
    x->runs++;
    runs_submit(x->node, &s, on_event_run_submitted, x);
}

/* Matches the current event against a group of triggers with the same type filter, and submits
 * their runs. */
static void submit_runs_for_event_type(struct events *x, const struct trigger_group *g)
{
    LIST_EACH (l, &g->refs) {
        const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
        const struct trigger_event *t = &r->entry->set->events[r->i];
        if (t->common.paused || !run_filter_has_job(x->wanted, str_of(r->entry->name)) ||
            !trigger_event_matches(t, x->now) || !is_event_wanted(x, r->entry->name, t)) {
            continue;
        }
        x->matched++;
        if (x->runs < EVENT_RUNS_MAX) {
            submit_event_run(x, str_of(r->entry->name), t, x->now);
        }
    }
}

static void submit_matching_trigger_runs(struct events *x)
{
    const char *type = trigger_event_get_attribute(x->now, "type");
    const struct trigger_group *same = triggers_find_group(x->node, TRIGGER_EVENTS, false, type);

    if (same != NULL) {
        submit_runs_for_event_type(x, same);
    }
    LIST_EACH (l, &x->node->triggers->texts[TRIGGER_EVENTS][true].all) {
        const struct trigger_group *g = LIST_ITEM(l, struct trigger_group, link);
        size_t len = strlen(g->text);
        if (len == 0 || strncmp(g->text, type, len - 1) == 0) {
            submit_runs_for_event_type(x, g);
        }
    }
}

void triggers_receive_events(struct node *n, const struct caller *caller, struct str wanted,
                             const struct http1_head *head, const struct trigger_cloudevent *events,
                             size_t events_len, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);

    if (!n->triggers->loaded || fitness_awaits_first_data(n) || fitness_may_catch_up_soon(n)) {
        query_refuse(q, ANSWER_STARTING, "this node is starting");
        return;
    }
    if (fitness_is_in_minority(n)) { /* the other side may have further triggers */
        query_refuse(q, ANSWER_STARTING, "this node reaches fewer than half of the nodes");
        return;
    }
    struct events *x = scope_alloc(scope_of(q), sizeof *x, free_event_request);
    x->node = n;
    x->query = q;
    x->wanted = wanted;
    x->caller = caller;
    x->head = head;
    x->budget = TRIGGER_WHEN_BUDGET;
    x->work = trigger_begin_work();
    buf_init(&x->spent, (TOKEN_ENTRIES_MAX + 2) * sizeof(struct spending));
    json_w_init(&x->w, &q->text, false);
    json_w_obj(&x->w);
    json_kv_arr(&x->w, "runs");
    buf_init(&x->ignored, EVENT_IGNORED_MAX * 8 * ERR_TEXT_MAX);
    json_w_init(&x->ignored_w, &x->ignored, false);
    json_w_arr(&x->ignored_w);
    x->waiting = 1; /* hold the response back until all events are matched */
    for (size_t k = 0; k < events_len; k++) {
        x->now = &events[k];
        x->is_seen = false;
        x->problem = (struct err){ .code = 0 };
        submit_matching_trigger_runs(x);
        trigger_release_indexes(&x->work);
        trigger_bindings_release(&x->bindings);
    }
    if (x->matched > x->runs) {
        x->refusal.code = ANSWER_TOO_LARGE;
        (void)snprintf(x->refusal.detail, sizeof x->refusal.detail,
                       "the events match %zu triggers, and a request may start %d runs: send "
                       "fewer events at a time",
                       x->matched, EVENT_RUNS_MAX);
    }
    x->waiting--;
    if (x->waiting == 0) {
        send_events_response(x);
    }
}

static const char *get_event_index_key(const void *item, size_t k, bool *ret_pattern)
{
    const char *type = ((const struct trigger_event *)item)->type;
    size_t len = strlen(type);

    *ret_pattern = len == 0 || type[len - 1] == '*';
    return k == 0 ? type : NULL;
}

static void describe_event_trigger(const struct triggers_one *t, struct json_w *w)
{
    json_kv_cstr(w, "type", ((const struct trigger_event *)t->item)->type);
    json_kv_bool(w, "paused", t->common->paused);
}

static void test_event_trigger(const struct triggers_one *t, const struct triggers_input *in,
                               struct json_w *w)
{
    const struct trigger_hook_request req = { .headers = in->headers,
                                              .headers_len = in->headers_len };
    AUTO_JSON struct json_doc *doc = NULL;
    struct trigger_cloudevent ev = { 0 };
    struct err e = { 0 };
    int rc;

    if (trigger_hook_get_header(&req, "ce-type").p != NULL) {
        rc = trigger_event_from_headers(in->headers, in->headers_len, in->body, &ev, &e);
    } else {
        rc = trigger_payload_parse(in->body, STR(""), &doc, &e);
        rc = rc == 0 ? trigger_event_from_json(json_root(doc), &ev, &e) : rc;
    }
    if (rc != 0) {
        triggers_write_test_result(w, t, false, err_text(&e));
        return;
    }
    const struct trigger_event *own = t->item;
    struct trigger_bindings s = bind_event_vars(&ev, &e);
    const char *why = "its filters and its condition hold";
    if (!trigger_event_matches(own, &ev)) {
        triggers_write_test_result(w, t, false, "its type, source or subject does not match");
    } else {
        const bool wanted = trigger_bindings_meet_condition(own->when, &s, &why);
        triggers_write_test_result(w, t, wanted, why);
        triggers_write_comparison_results(w, own->when, s.values, s.unread, wanted ? NULL : &e);
    }
    trigger_bindings_release(&s);
    trigger_event_release(&ev);
}

const struct trigger_kind triggers_kind_events = {
    .name = "event",
    .size = sizeof(struct trigger_event),
    .name_at = offsetof(struct trigger_event, name),
    .run = RUN_TRIGGER_EVENT,
    .read = trigger_read_event,
    .forget = trigger_free_event_fields,
    .text = get_event_index_key,
    .list = describe_event_trigger,
    .test = test_event_trigger,
};
