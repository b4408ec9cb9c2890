/* Web hooks: verifies the sender, evaluates the hook's condition, and submits the run. */
#include <errno.h>
#include <stdio.h>

#include "agent/triggers/function_url.h"
#include "agent/triggers/hooks/bindings.h"
#include "agent/triggers/hooks/form.h"
#include "agent/triggers/hooks/payload.h"
#include "agent/triggers/hooks/refusal.h"
#include "agent/triggers/hooks/uv_deliveries.h"
#include "agent/triggers/hooks/variables.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    DOCUMENT_MAX = TRIGGER_VARIABLES_TEXT_MAX,
    REFUSAL_KEY_CAP = RUN_JOB_CAP + TRIGGER_NAME_MAX + 8,
};

/* ---- conditions ---- */

/* Parses the body for conditions. Returns NULL with the reason in e if that fails. */
static struct json_doc *parse_body(const struct triggers_input *in, struct err *e)
{
    const struct trigger_hook_request req = { .headers = in->headers,
                                              .headers_len = in->headers_len };
    struct json_doc *doc = NULL;

    (void)trigger_payload_parse_body(in->body, trigger_hook_get_header(&req, "Content-Type"),
                                     http1_is_encoded(in->headers, in->headers_len), &doc, e);
    return doc;
}

static struct json_doc *build_headers_json(const struct triggers_input *call)
{
    AUTO_BUF struct buf text = BUF_INIT(DOCUMENT_MAX);
    const struct trigger_hook_request req = { .headers = call->headers,
                                              .headers_len = call->headers_len };
    struct json_w w;

    json_w_init(&w, &text, false);
    trigger_hook_write_headers_json(&req, true, &w);
    return trigger_bindings_parse_text(&text);
}

/* Returns NULL if the query cannot be read whole. */
static struct json_doc *build_query_json(struct str query)
{
    AUTO_BUF struct buf text = BUF_INIT(DOCUMENT_MAX);
    struct json_w w;

    json_w_init(&w, &text, false);
    return trigger_form_to_json(query, &w) ? trigger_bindings_parse_text(&text) : NULL;
}

/* Builds the variables payload, headers and query. The caller keeps ownership of payload; problem
 * is the error from parsing it. */
static struct trigger_bindings bind_hook_vars(const struct json *payload, const struct err *problem,
                                              const struct triggers_input *in)
{
    enum { PAYLOAD, HEADERS, QUERY };
    struct trigger_bindings s = { .docs = { build_headers_json(in), build_query_json(in->query) } };

    s.values[PAYLOAD] = payload;
    s.values[HEADERS] = trigger_bindings_get_root(s.docs[0]);
    s.values[QUERY] = trigger_bindings_get_root(s.docs[1]);
    s.unread = (trigger_payload_is_unread(problem) ? BIT(PAYLOAD) : 0U) |
               (s.values[QUERY] == NULL ? BIT(QUERY) : 0U);
    return s;
}

/* ---- hooks ---- */

struct hooks {
    struct log_limit refusals; /* rate limit for recording refusals */
    struct triggers_arrivals arrivals;
    struct deliveries *deliveries;
};

static struct hooks *get_hooks_state(const struct node *n)
{
    return n->triggers->own[TRIGGER_HOOKS];
}

struct deliveries *triggers_get_deliveries(const struct node *n)
{
    return get_hooks_state(n)->deliveries;
}

struct triggers_arrivals *triggers_get_hook_body_quota(const struct node *n)
{
    return &get_hooks_state(n)->arrivals;
}

static const struct trigger_hook *hook_find(const struct node *n, struct str job, struct str hook)
{
    return (const struct trigger_hook *)trigger_find(triggers_find(n, job), TRIGGER_HOOKS, hook);
}

struct triggers_hook_rules triggers_get_hook_http_options(const struct node *n,
                                                          const struct triggers_hook_call *call)
{
    const struct trigger_hook *h = hook_find(n, call->job, call->hook);

    if (h == NULL) {
        return (struct triggers_hook_rules){ .serves = false };
    }
    const struct trigger *t = &h->common;
    return (struct triggers_hook_rules){
        .is_open = h->rule.kind == TRIGGER_HOOK_NONE,
        .serves = trigger_accepts_method(t, call->method) &&
                  (call->path.n == 0 || trigger_is_function_url(t)),
        .is_function_url = trigger_is_function_url(t),
        .wait_ms = trigger_get_reply_wait_ms(t),
        .methods = trigger_list_methods(t),
        .origins = t->options != NULL ? t->options->origins : NULL,
    };
}

/* The handler of a function URL that anybody may call gets pings and handshakes too. */
static bool is_public_function_url(const struct trigger_hook *h)
{
    return h->rule.kind == TRIGGER_HOOK_NONE && trigger_is_function_url(&h->common);
}

/* Appends the text of the hook's secret to out. The caller wipes the buffer. */
static int read_hook_secret(struct node *n, const struct trigger_hook *h, struct buf *out,
                            struct err *e)
{
    return h->secret[0] != '\0' ? cluster_secret_get(n, str_of(h->secret), out, e) : 0;
}

/* ---- refusals: the reason goes to the job's owners, never to the sender ---- */

static struct str format_refusal_key(char dst[REFUSAL_KEY_CAP], const char *job, const char *hook)
{
    (void)snprintf(dst, REFUSAL_KEY_CAP, "%s/hook:%s", job, hook);
    return str_of(dst);
}

/* Records a refused request in the delivery log. If the hook exists, it also goes to the node's log
 * and to the shared table, so that every node can show the last refusal. Refusals beyond the rate
 * limit are not recorded. */
static void record_refusal(struct node *n, const struct trigger_hook *h,
                           const struct triggers_hook_call *call, const char *why)
{
    AUTO_BUF struct buf value = BUF_INIT(4096);
    char key[REFUSAL_KEY_CAP];
    unsigned dropped = 0;
    struct json_w w;

    if (!log_limit_ok(&get_hooks_state(n)->refusals, loop_now_ms(n->loop), &dropped)) {
        return;
    }
    struct delivery *d = triggers_delivery_new(n, call, false);
    if (h != NULL) {
        log_warn("a request to web hook '%s' of job '%.*s' was refused: %s (%u more were "
                 "not logged)",
                 h->name, STR_ARG(call->job), why, dropped);
        json_w_init(&w, &value, false);
        json_w_obj(&w);
        json_kv_int(&w, "at_us", d->row.at_us);
        json_kv_cstr(&w, "from", d->sender);
        json_kv_cstr(&w, "detail", why);
        json_w_end(&w);
        (void)triggers_write_row(n, TABLE_SCHEDULE, format_refusal_key(key, d->job, h->name),
                                 buf_str(&value), NULL, NULL, NULL);
    }
    triggers_deliveries_add(get_hooks_state(n)->deliveries, d, DELIVERY_REFUSED, NULL, why);
}

static void write_refusal_json(const struct triggers_one *t, struct json_w *w)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct table_row_view row;
    char key[REFUSAL_KEY_CAP];
    struct str from = { 0 };
    struct str detail = { 0 };
    int64_t at_us = 0;

    if (!table_get(table_core(t->node->table), TABLE_SCHEDULE, STR(""),
                   format_refusal_key(key, t->job->name, t->common->name), &row) ||
        json_parse(row.value.p, row.value.n, NULL, &doc, NULL) != 0 ||
        !json_int(json_get(json_root(doc), "at_us"), &at_us) ||
        !json_str(json_get(json_root(doc), "from"), &from) ||
        !json_str(json_get(json_root(doc), "detail"), &detail)) {
        return; /* no refusal is recorded */
    }
    json_kv_obj(w, "refused");
    json_kv_time(w, "at", at_us);
    json_kv_str(w, "from", from);
    json_kv_str(w, "detail", detail);
    json_w_end(w);
}

/* Removes the last-refusal rows of hooks that the job no longer has. */
static void on_job_changed(struct node *n, const struct trigger_entry *before,
                           const struct trigger_entry *now)
{
    char key[REFUSAL_KEY_CAP];

    for (size_t i = 0; before != NULL && i < before->set->hooks_len; i++) {
        const char *name = before->set->hooks[i].name;
        if (now == NULL || trigger_find(now->set, TRIGGER_HOOKS, str_of(name)) == NULL) {
            (void)table_remove(n->table, TABLE_SCHEDULE,
                               format_refusal_key(key, before->name, name), NULL, NULL, NULL);
        }
    }
}

/* Verifies a request. Returns ANSWER_OK and sets ret_query to the query without secrets, or returns
 * the error code for the response. */
static enum answer_code verify_hook(struct node *n, const struct trigger_hook *h,
                                    const struct triggers_hook_call *call,
                                    const struct trigger_hook_request *req, struct buf *ret_query)
{
    AUTO_BUF struct buf secret = BUF_INIT(CLUSTER_SECRET_MAX);
    struct err e = { 0 };
    int rc = h == NULL ? err_say(&e, -ENOENT, "there is no such hook")
             : !trigger_accepts_method(&h->common, call->method)
                 ? err_say(&e, -EACCES, "the web hook's \"methods\" do not include %.*s",
                           STR_ARG(call->method))
                 : read_hook_secret(n, h, &secret, &e);

    rc = rc == 0 ? trigger_hook_verify(&h->rule, buf_str(&secret), req, &e) : rc;
    if (rc == 0) {
        trigger_hook_redact_query(call->query, buf_str(&secret), ret_query);
    }
    buf_wipe(&secret);
    if (rc == 0) {
        return ANSWER_OK;
    }
    record_refusal(n, h, call, err_text(&e));
    return rc == -ESTALE ? ANSWER_REPLAYED : ANSWER_UNAUTHORIZED;
}

bool triggers_verify_hook_token(struct node *n, struct str job, struct str hook, struct str token)
{
    const struct trigger_hook *h = hook_find(n, job, hook);
    AUTO_BUF struct buf secret = BUF_INIT(CLUSTER_SECRET_MAX);

    bool ok = h != NULL && read_hook_secret(n, h, &secret, NULL) == 0 &&
              trigger_hook_verify_token(&h->rule, buf_str(&secret), token, NULL) == 0;
    buf_wipe(&secret);
    return ok;
}

/* Returns true if the request is a handshake, a sender's challenge to check the endpoint, and puts
 * the expected response in detail[ERR_TEXT_MAX]. */
static bool answer_handshake(struct node *n, const struct trigger_hook *h,
                             const struct trigger_hook_request *req, char *detail)
{
    AUTO_BUF struct buf secret = BUF_INIT(CLUSTER_SECRET_MAX);
    AUTO_BUF struct buf out = BUF_INIT(ERR_TEXT_MAX);

    bool is = req->body.n <= TRIGGER_HOOK_HANDSHAKE_MAX &&
              read_hook_secret(n, h, &secret, NULL) == 0 &&
              trigger_hook_answer_handshake(&h->rule, buf_str(&secret), req, &out) &&
              str_copy(detail, ERR_TEXT_MAX, buf_str(&out)) == 0;
    buf_wipe(&secret);
    return is;
}

/* Does the hook have "id_from" or "size_from"? */
static bool has_body_pointers(const struct trigger_hook *h)
{
    const struct trigger_options *o = h->common.options;

    return o != NULL && (o->id_from != NULL || o->size_from != NULL);
}

/* Returns ANSWER_OK if a verified delivery should start a run. Otherwise detail[ERR_TEXT_MAX] gets
 * the message for the sender, and seen[ERR_TEXT_MAX] the message for the delivery log. problem is
 * the error from parsing the payload. */
static enum answer_code check_delivery_starts_run(
    const struct trigger_hook *h, const struct json *payload, const struct err *problem,
    const struct trigger_hook_request *req, const struct triggers_input *in,
    const struct delivery *d, char *detail, char *seen)
{
    const char *why = NULL;
    struct trigger_bindings s;

    if (!is_public_function_url(h) && trigger_hook_is_ping(req)) {
        why = "a ping: the connection works, and no run is started for it";
    } else if (h->common.paused) {
        why = "the hook is paused";
    }
    if (why == NULL && problem->code == -EMEDIUMTYPE && has_body_pointers(h)) {
        (void)str_copy(detail, ERR_TEXT_MAX, str_of(err_text(problem)));
        (void)str_copy(seen, ERR_TEXT_MAX, str_of(err_text(problem)));
        return ANSWER_ENCODED;
    }
    if (why != NULL || h->when == NULL) {
        (void)str_copy(detail, ERR_TEXT_MAX, str_of(why));
        (void)str_copy(seen, ERR_TEXT_MAX, str_of(why));
        return why != NULL ? ANSWER_IGNORED : ANSWER_OK;
    }
    s = bind_hook_vars(payload, problem, in);
    struct str blame;
    struct trigger_when_work work = trigger_begin_work();
    enum answer_code code = ANSWER_OK;
    work.unread = s.unread;
    const bool wanted = trigger_eval_with_reason(h->when, s.values, &work, &blame);
    if (work.budget < 0) {
        code = ANSWER_TOO_COSTLY;
        (void)str_copy(detail, ERR_TEXT_MAX, STR(TRIGGER_WHEN_SPENT));
        (void)str_copy(seen, ERR_TEXT_MAX, STR(TRIGGER_WHEN_SPENT));
    } else if (work.is_undecided) {
        code = problem->code == -EMEDIUMTYPE ? ANSWER_ENCODED : ANSWER_UNREADABLE;
        trigger_explain_unread_input(problem, detail);
        trigger_explain_unread_input(problem, seen);
    } else if (!wanted) {
        code = ANSWER_IGNORED;
        AUTO_JSON struct json_doc *headers = trigger_bindings_parse_text(&d->headers);
        AUTO_JSON struct json_doc *query = build_query_json(d->row.query);
        const struct json *const shown[] = { payload, trigger_bindings_get_root(headers),
                                             trigger_bindings_get_root(query) };
        trigger_explain_refusal_to_sender(blame, problem, detail);
        trigger_explain_refusal_to_owner(h->when, s.values, shown, &work, problem, seen);
    }
    trigger_release_indexes(&work);
    trigger_bindings_release(&s);
    return code;
}

/* Builds the JSON event that a function URL's handler gets (function_url.h). With verify "none" it
 * includes secret headers, because the handler has to authenticate the caller itself. */
static void build_function_url_event(struct node *n, const struct trigger_hook *h,
                                     const struct triggers_hook_call *call,
                                     const struct trigger_hook_request *req,
                                     const struct delivery *d, struct buf *out)
{
    AUTO_BUF struct buf secret = BUF_INIT(CLUSTER_SECRET_MAX);
    AUTO_BUF struct buf query = BUF_INIT(call->query.n + 1);

    if (is_public_function_url(h)) {
        (void)buf_addstr(&query, call->query);
    } else if (read_hook_secret(n, h, &secret, NULL) == 0) {
        trigger_hook_strip_secret(call->query, buf_str(&secret), &query);
    } else { /* a redelivery after the secret was removed */
        (void)buf_addstr(&query, d->row.query);
    }
    buf_wipe(&secret);
    INSIST(buf_error(&query) == 0);
    const struct trigger_url_args args = { .req = req,
                                           .with_secrets = h->rule.kind == TRIGGER_HOOK_NONE,
                                           .method = call->method,
                                           .path = call->path,
                                           .query = buf_str(&query),
                                           .from = d->row.sender,
                                           .client = call->client,
                                           .is_tls = settings_has_tls(&n->settings),
                                           .id = d->row.id,
                                           .at_us = d->row.at_us };

    trigger_url_write_request_event(&args, out);
}

/* Appends what a repeat must share with the first request, besides its id and body. That concerns
 * hooks that respond to many callers: function URLs, and open hooks that reply with the output. */
static void write_dedup_key(const struct trigger_hook *h, const struct triggers_hook_call *call,
                            const struct trigger_hook_request *req, struct buf *out)
{
    const bool is_open = h->rule.kind == TRIGGER_HOOK_NONE;
    const struct trigger_url_args args = { .req = req,
                                           .with_secrets = is_open,
                                           .method = call->method,
                                           .path = call->path,
                                           .query = call->query };

    if (trigger_is_function_url(&h->common) ||
        (is_open && trigger_get_reply_wait_ms(&h->common) != 0)) {
        INSIST(trigger_url_hash_credentials(&args, out) == 0);
    }
}

static bool needs_parsed_payload(const struct trigger_hook *h)
{
    return h->when != NULL || trigger_hook_is_id_in_body(&h->rule) || has_body_pointers(h);
}

static void append_delivery_detail(struct delivery *d, const char *text)
{
    const size_t len = strlen(d->detail);

    (void)snprintf(d->detail + len, sizeof d->detail - len, "%s%s", len != 0 ? "; " : "", text);
    d->row.detail = str_of(d->detail);
}

/* Writes the values that "id_from" names to id, and returns the size that "size_from" names, or 0.
 * The delivery's detail says what was not found. */
static uint64_t extract_id_and_size(const struct trigger_options *o, const struct json *payload,
                                    struct delivery *d, struct buf *id)
{
    uint64_t size = 0;

    if (o == NULL) {
        return 0;
    }
    const int rc = o->id_from != NULL ? trigger_payload_read_id(payload, o->id_from, id) : 0;
    if (rc != 0) {
        buf_reset(id);
        append_delivery_detail(d, rc == -ENOENT ? "id_from finds no id in the body"
                                                : "the id at id_from is too long");
    }
    if (o->size_from != NULL && !trigger_payload_read_size(payload, o->size_from, &size)) {
        append_delivery_detail(d, "size_from finds no number of bytes in the body");
    }
    return size;
}

/* Processes a verified delivery: answers a handshake, or submits a run if the hook's condition
 * holds. Takes ownership of d. known: detect repeats by the id that the sender gave the delivery.
 */
static void accept_hook(struct node *n, const struct trigger_hook *h,
                        const struct triggers_hook_call *call, struct delivery *d, bool known,
                        answer_run_fn *fn, void *arg)
{
    const struct trigger_hook_request req = { .headers = call->headers,
                                              .headers_len = call->headers_len,
                                              .body = call->body,
                                              .now_s = sys_wall_us() / 1000000 };
    const struct triggers_input in = { .body = call->body,
                                       .query = call->query,
                                       .headers = call->headers,
                                       .headers_len = call->headers_len };
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf document = BUF_INIT(DOCUMENT_MAX);
    AUTO_BUF struct buf event = BUF_INIT(SIZE_MAX / 2);
    AUTO_BUF struct buf identity = BUF_INIT(SIZE_MAX / 2);
    AUTO_BUF struct buf id = BUF_INIT(TRIGGER_PAYLOAD_ID_MAX);
    struct err e = { 0 };
    char detail[ERR_TEXT_MAX];
    char seen[ERR_TEXT_MAX];

    if (!is_public_function_url(h) && answer_handshake(n, h, &req, detail)) {
        triggers_deliveries_add(get_hooks_state(n)->deliveries, d, DELIVERY_IGNORED, NULL,
                                "the sender's handshake was answered; it starts no run");
        triggers_refuse_request(n, ANSWER_ECHO, detail, fn, arg);
        return;
    }
    if (needs_parsed_payload(h)) {
        doc = parse_body(&in, &e);
    }
    const struct json *payload = trigger_bindings_get_root(doc);
    enum answer_code code = check_delivery_starts_run(h, payload, &e, &req, &in, d, detail, seen);
    if (code != ANSWER_OK) {
        triggers_deliveries_add(get_hooks_state(n)->deliveries, d,
                                code == ANSWER_IGNORED ? DELIVERY_IGNORED : DELIVERY_FAILED, NULL,
                                seen);
        triggers_refuse_request(n, code, detail, fn, arg);
        return;
    }
    const uint64_t size = extract_id_and_size(h->common.options, payload, d, &id);
    trigger_write_hook_variables(h, &req, d->row.query, size, &document);
    if (trigger_is_function_url(&h->common)) {
        build_function_url_event(n, h, call, &req, d, &event);
    }
    INSIST(buf_error(&event) == 0);
    struct triggers_arrival arrival = {
        .delivery = d,
        .document = buf_str(&document),
        .event = buf_str(&event),
        .headers = call->headers,
        .headers_len = call->headers_len,
        .automatic = trigger_hook_get_header(&req, "X-Slack-Retry-Num").n != 0,
    };
    if (known && id.len != 0) {
        arrival.known.id = buf_str(&id);
    } else if (known) {
        arrival.known = trigger_hook_identify_delivery(&h->rule, &req, payload);
    }
    if (arrival.known.id.n != 0) {
        write_dedup_key(h, call, &req, &identity);
        arrival.identity = buf_str(&identity);
        /* Where many callers get responses, the body counts too: it may hold their credentials. */
        arrival.known.alone = arrival.known.alone || (id.len != 0 && identity.len == 0);
    }
    triggers_submit_delivery(n, &arrival, fn, arg);
}

void triggers_receive_hook(struct node *n, const struct triggers_hook_call *call, answer_run_fn *fn,
                           void *arg)
{
    const struct trigger_hook *h = hook_find(n, call->job, call->hook);
    const struct trigger_hook_request req = { .headers = call->headers,
                                              .headers_len = call->headers_len,
                                              .body = call->body,
                                              .now_s = sys_wall_us() / 1000000 };
    AUTO_BUF struct buf query = BUF_INIT(call->query.n + 1);
    enum answer_code code = ANSWER_OK;

    /* The hook may be in a document that is not loaded yet, or has not arrived. */
    if (!n->triggers->loaded || fitness_awaits_first_data(n)) {
        triggers_refuse_request(n, ANSWER_STARTING, "this node is starting", fn, arg);
        return;
    }
    code = verify_hook(n, h, call, &req, &query);
    if (code == ANSWER_OK) {
        struct triggers_hook_call kept = *call;
        kept.query = buf_str(&query);
        accept_hook(n, h, call, triggers_delivery_new(n, &kept, true), true, fn, arg);
        return;
    }
    triggers_refuse_request(
        n, code,
        code == ANSWER_REPLAYED
            ? "the signed time is too far from now: a replay, or a clock is wrong"
            : "there is no such hook, or the request's signature or credentials are wrong",
        fn, arg);
}

/* Redelivers: rebuilds the request from a stored delivery, and processes it again. */
static void redeliver_hook(struct node *n, struct delivery *d, answer_run_fn *fn, void *arg)
{
    const struct trigger_hook *h = hook_find(n, d->row.job, d->row.hook);
    AUTO_JSON struct json_doc *doc = NULL;
    struct http1_header headers[HTTP1_HEADERS_MAX];
    struct triggers_hook_call call = { .job = d->row.job,
                                       .hook = d->row.hook,
                                       .headers = headers,
                                       .query = d->row.query,
                                       .body = d->row.body,
                                       .from = d->sender };

    if (h == NULL || d->row.result == DELIVERY_REFUSED) {
        triggers_refuse_request(
            n, h == NULL ? ANSWER_UNKNOWN_TRIGGER : ANSWER_CONFLICT,
            h == NULL ? "the job has no such hook any more"
                      : "the delivery failed verification, so its body was not stored",
            fn, arg);
        triggers_delivery_free(d);
        return;
    }
    if (json_parse(d->headers.data, d->headers.len, NULL, &doc, NULL) == 0) {
        JSON_EACH (m, json_root(doc)) {
            if (call.headers_len < HTTP1_HEADERS_MAX &&
                json_str(m, &headers[call.headers_len].value)) {
                headers[call.headers_len++].name = m->key;
            }
        }
    }
    const struct trigger_hook_request kept = { .headers = headers,
                                               .headers_len = call.headers_len };
    call.method = trigger_hook_get_header(&kept, DELIVERY_METHOD);
    call.method = call.method.n != 0 ? call.method : STR("POST");
    call.path = trigger_hook_get_header(&kept, DELIVERY_PATH);
    call.client = trigger_hook_get_header(&kept, DELIVERY_CLIENT);
    triggers_prepare_redelivery(n, d);
    accept_hook(n, h, &call, d, false, fn, arg);
}

void triggers_record_oversized_hook(struct node *n, const struct triggers_hook_call *call)
{
    record_refusal(n, hook_find(n, call->job, call->hook), call,
                   "the body is larger than http.max_event_bytes");
}

void triggers_redeliver(struct node *n, const struct caller *caller, struct str id,
                        answer_run_fn *fn, void *arg)
{
    triggers_repeat_delivery(get_hooks_state(n)->deliveries, caller, id, redeliver_hook, fn, arg);
}

const char *triggers_get_hook_secret(const struct node *n, struct str job, struct str hook)
{
    const struct trigger_hook *h = hook_find(n, job, hook);

    return h != NULL ? h->secret : "";
}

int triggers_hook_sign(struct node *n, struct str job, struct str hook, struct str body,
                       struct buf *ret_headers, struct err *e)
{
    const struct trigger_hook *h = hook_find(n, job, hook);
    AUTO_BUF struct buf secret = BUF_INIT(CLUSTER_SECRET_MAX);
    int64_t now = sys_wall_us();

    if (h == NULL) {
        return err_say(e, -ENOENT, "job '%.*s' has no hook '%.*s'", STR_ARG(job), STR_ARG(hook));
    }
    int rc = read_hook_secret(n, h, &secret, e);
    rc = rc == 0
             ? trigger_hook_sign(&h->rule, buf_str(&secret), str_of(ULID_TEXT(runs_new_id(n, now))),
                                 now / 1000000, body, ret_headers, e)
             : rc;
    buf_wipe(&secret);
    return rc;
}

static void describe_hook(const struct triggers_one *t, struct json_w *w)
{
    const struct trigger_hook *h = t->item;

    json_kv_cstr(w, "verify", trigger_hook_get_kind_name(h->rule.kind));
    json_w_key(w, "rule");
    trigger_hook_rule_to_json(w, &h->rule);
    json_kv_bool(w, "paused", h->common.paused);
    write_refusal_json(t, w);
}

static void test_hook_trigger(const struct triggers_one *t, const struct triggers_input *in,
                              struct json_w *w)
{
    const struct trigger_hook *h = t->item;
    const struct trigger_hook_request req = { .headers = in->headers,
                                              .headers_len = in->headers_len };
    struct err e = { 0 };
    AUTO_JSON struct json_doc *doc = parse_body(in, &e);
    struct trigger_bindings s = bind_hook_vars(trigger_bindings_get_root(doc), &e, in);
    const char *why = "its condition holds (the signature was not checked)";

    if (!is_public_function_url(h) && trigger_hook_is_ping(&req)) {
        triggers_write_test_result(w, t, false, "a ping starts no run");
    } else {
        const bool wanted = trigger_bindings_meet_condition(h->when, &s, &why);
        triggers_write_test_result(w, t, wanted, why);
        triggers_write_comparison_results(w, h->when, s.values, s.unread, wanted ? NULL : &e);
    }
    trigger_bindings_release(&s);
}

static int start_hooks(struct node *n, void *state, struct err *e)
{
    struct hooks *x = state;

    x->refusals = (struct log_limit){ .period_ms = 10000, .burst = 20 };
    x->deliveries = triggers_open_delivery_log(n);
    return 0;
}

const struct trigger_kind triggers_kind_hooks = {
    .name = "hook",
    .size = sizeof(struct trigger_hook),
    .name_at = offsetof(struct trigger_hook, name),
    .run = RUN_TRIGGER_HOOK,
    .read = trigger_read_hook,
    .forget = trigger_free_hook_fields,
    .own_size = sizeof(struct hooks),
    .start = start_hooks,
    .changed = on_job_changed,
    .list = describe_hook,
    .test = test_hook_trigger,
};
