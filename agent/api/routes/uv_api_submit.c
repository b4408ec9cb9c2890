/*
 * Submits: the payload is read (a large one into spool/), and the run is made durable. Only a
 * request with an idempotency key is hashed. With "Prefer: wait" the response waits for the run's
 * end.
 *
 *   request ─> job known? (large bodies only) ─> body ─> runs_submit ─> 202
 *                                                          └─ Prefer: wait ─> watch ─> 200 or 202
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_invoke.h"
#include "agent/api/uv_api_reply.h"
#include "common/digest.h"

enum {
    SUBMIT_ASK_FIRST = 256 * 1024, /* for a body this large, look the job up before reading it */
    SUBMIT_SPEC_CAP = 8 * 1024 + 1,
};

struct submit {
    struct api_call *call;
    int64_t wait_s; /* from "Prefer: wait"; -1: absent */
    bool one_off;
    bool is_install; /* like a one-off, but for the job in the path */
    /* the job document or overrides in ?spec=; with it the body is the payload. NULL: absent */
    char *spec;
    bool is_batch;
    enum runs_batch_form form;
    char *rules;        /* the query's `batch` options; NULL: absent */
    struct ulid id;     /* the run that the request waits for */
    struct ulid parent; /* the run that submits this one; zero: none */
    char parent_job[RUN_JOB_CAP];
    struct str key;               /* the idempotency key; p == NULL: none */
    api_accepted_fn *on_accepted; /* from api_submit_for(); NULL: this file responds */
    uint8_t hash[32];
    char tenant_key[API_TENANT_KEY_CAP]; /* a tenant's idempotency key as it is stored; "": none */
};

/* -- the response -- */

static void send_record(struct api_call *c, const struct run *run)
{
    const struct submit *s = c->state;
    bool applied = s->wait_s >= 0;
    http_res_headerf(c->req, "Location", "/v1/%s/%s", s->is_batch ? "batches" : "runs",
                     ULID_TEXT(run->id));
    if (applied) {
        http_res_headerf(c->req, "Preference-Applied", "wait=%lld", (long long)s->wait_s);
    }
    int status = applied && run_is_ended(run) ? 200 : 202;
    if (s->is_batch) {
        api_batch_send(c, status, run);
    } else {
        api_send_run(c, status, run);
    }
}

static void answer(struct submit *s, const struct run *run)
{
    api_wait_end(s->call);
    api_await_replicated_end(s->call, run, send_record);
}

static void wait_read(void *arg, const struct answer_error *error, const struct run *run,
                      bool replayed)
{
    struct api_call *c = arg;
    if (http_res_started(c->req)) {
        return;
    }
    if (error != NULL) {
        api_fail_node(c, error);
    } else {
        answer(c->state, run);
    }
}

static void wait_over(struct api_call *c)
{
    struct submit *s = c->state;
    api_wait_end(c);
    runs_get_record_from_any_node(c->api->node, s->id, wait_read, c);
}

static void wait_changed(struct api_call *c, const struct run *run)
{
    if (run_is_ended(run)) {
        answer(c->state, run);
    }
}

/* A submit without a wait ends at once, so it counts only if the parent keeps repeating it. */
static void note_parent(const struct submit *s, const struct run *run)
{
    const struct api_socket *socket = s->call->socket;
    const bool is_worker = socket != NULL && socket->is_worker;
    const struct runs_parent parent = { is_worker ? socket->caller.run : s->parent, s->parent_job,
                                        is_worker };

    if (!ulid_is_zero(parent.id)) {
        runs_note_waiting_parent(s->call->api->node, scope_of(s->call), &parent, run);
    }
}

static void submitted(void *arg, const struct answer_error *error, const struct run *run,
                      bool replayed)
{
    struct api_call *c = arg;
    struct submit *s = c->state;
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    if (replayed) {
        http_res_header(c->req, "Idempotency-Replayed", "true");
    }
    note_parent(s, run);
    if (s->on_accepted != NULL) {
        s->on_accepted(c, run, replayed, s->hash);
        return;
    }
    api_audit_accepted(c, run, 202);
    struct api_reply reply = { .form = API_REPLY_RECORD };
    if (s->wait_s > 0 && !s->is_batch && api_accepts_output(c->head, reply.text)) {
        reply.form = API_REPLY_OUTPUT;
    }
    if (s->wait_s <= 0 || c->api->closing ||
        (reply.form == API_REPLY_RECORD && run_is_ended(run))) {
        answer(s, run);
        return;
    }
    reply.wait_ms = (uint64_t)s->wait_s * 1000;
    api_reply_send(c, run, replayed, &reply);
}

void api_submit_await_record(struct api_call *c, const struct run *run, uint64_t wait_ms)
{
    struct submit *s = api_state_new(c, sizeof(*s), NULL);
    s->call = c;
    s->wait_s = (int64_t)(wait_ms / 1000);
    s->is_batch = run_is_batch(run);
    s->id = run->id;
    if (!api_wait(c, run, &(const struct api_waiter){ wait_changed, wait_over, NULL })) {
        s->wait_s = -1; /* too many clients wait: just report the run as accepted */
        answer(s, run);
        return;
    }
    api_due_set(c, wait_ms, wait_over);
}

void api_request_keyed(const uint8_t hash[32], struct str key, uint8_t ret[32])
{
    AUTO_DIGEST_CTX struct digest_ctx *ctx = digest_ctx_new(DIGEST_SHA256);
    struct digest d;
    digest_ctx_update(ctx, hash, 32);
    digest_ctx_update(ctx, key.p, key.n);
    digest_ctx_final(ctx, &d);
    memcpy(ret, d.b, 32);
}

/* Reads the caller's trace context, and the payload's type and file name, from the request's
 * headers. */
static void cause_read(const struct submit *s, const struct api_payload *p, struct run_cause *ret)
{
    const struct http1_head *head = s->call->head;
    const bool is_invoke = api_invoke_is_path(head->path);

    run_trace_read(http1_header(head, "traceparent"), http1_header(head, "tracestate"),
                   &ret->trace);
    if (is_invoke && ret->trace.parent[0] == '\0') {
        run_trace_read_xray(http1_header(head, "X-Amzn-Trace-Id"), &ret->trace);
    }
    if (s->is_batch || (s->one_off && s->spec == NULL)) {
        return; /* no payload headers: the body is a list of runs, or a job document */
    }
    run_payload_read(http1_header(head, "Content-Type"), http1_header(head, "Content-Disposition"),
                     &ret->payload);
    /* An Invoke carries data. This type would complete an Executor's mark (jobs/run_mark.h). */
    if (is_invoke && strcmp(ret->payload.content_type, "application/x-agentjobs") == 0) {
        ret->payload.content_type[0] = '\0';
    }
    if (is_invoke && ret->payload.content_type[0] == '\0' && p->bytes != 0 &&
        api_invoke_may_be_json(p->memory)) {
        (void)str_copy(ret->payload.content_type, RUN_CONTENT_TYPE_CAP, STR("application/json"));
    }
}

static void submit_go(struct submit *s, struct str document, const struct api_payload *p)
{
    const uint8_t *hash = p->hash;
    struct api_call *c = s->call;
    struct http1_header headers[HTTP1_HEADERS_MAX];
    struct runs_submit_args n = {
        .job = str_of(s->one_off && !s->is_install ? "" : c->param),
        .is_install = s->is_install,
        .document = document,
        .caller = c->caller,
        .spool_name = str_of(p->name),
        .payload = p->memory,
        .payload_bytes = p->bytes,
        .idempotency_key = s->tenant_key[0] != '\0' ? str_of(s->tenant_key) : s->key,
        .callback_url = http1_header(c->head, "X-Callback-Url"),
        .callback_secret = http1_header(c->head, "X-Callback-Secret"),
        .cause = { .run = s->parent, .job = str_of(s->parent_job) },
        .then_only = str_of(c->socket != NULL ? c->socket->submits : ""),
        .headers = headers,
        .headers_len = s->one_off ? 0 : api_headers_of(c->head, headers),
    };
    cause_read(s, p, &n.cause);
    memcpy(n.request_hash, hash, sizeof(n.request_hash));
    memcpy(s->hash, hash, sizeof(s->hash));
    if (s->on_accepted != NULL && s->key.p != NULL) {
        /* Mix the idempotency key into the stored hash. */
        api_request_keyed(hash, s->key, n.request_hash);
    }
    if (s->is_batch) {
        runs_submit_batch(c->api->node, &n, s->form, str_of(s->rules), submitted, c);
    } else {
        runs_submit(c->api->node, &n, submitted, c);
    }
}

/* -- with a payload -- */

static void spooled(struct api_call *c, int rc, const struct api_payload *p)
{
    struct submit *s = c->state;
    if (rc == -ENOSPC || rc == -EDQUOT) {
        api_fail(c, 507, "disk_full", "the node has no disk space for the payload");
        return;
    }
    if (rc != 0) {
        api_fail(c, 500, "internal", "the payload could not be stored: %s", err_name(rc));
        return;
    }
    submit_go(s, str_of(s->spec), p);
}

static void payload_read(struct api_call *c)
{
    const struct submit *s = c->state;
    api_spool(c, c->api->node->settings.http.max_body_bytes,
              s->is_batch ? API_SPOOL_FILE : API_SPOOL_PAYLOAD, s->key.p != NULL, spooled);
}

/* -- without a payload, and one-off documents -- */

static void hash_whole(struct api_call *c, struct str body, uint8_t ret[32])
{
    const struct submit *s = c->state;
    struct digest d;
    if (s->key.p == NULL) {
        return;
    }
    AUTO_DIGEST_CTX struct digest_ctx *ctx = digest_ctx_new(DIGEST_SHA256);
    api_request_hash(ctx, c->head);
    digest_ctx_update(ctx, body.p, body.n);
    digest_ctx_final(ctx, &d);
    memcpy(ret, d.b, 32);
}

static void document_came(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    struct api_payload none = { .name = "" };
    if (api_body_ok(c, status, JOB_DOCUMENT_MAX)) {
        hash_whole(c, body, none.hash);
        submit_go(c->state, body, &none);
    }
}

static void job_known(void *arg, const struct answer_error *error, const struct job *job,
                      bool created, bool changed)
{
    struct api_call *c = arg;
    if (error != NULL) {
        api_fail_node(c, error);
    } else {
        payload_read(c);
    }
}

/* -- common to all submits -- */

static bool body_is_empty(const struct http1_head *head)
{
    return !head->chunked && (!head->has_length || head->length == 0);
}

/* Makes the checks that need no body, and creates the submit's state. Returns NULL after sending an
 * error response. */
static struct submit *submit_new(struct api_call *c)
{
    struct node *n = c->api->node;
    const struct settings_http *http = &n->settings.http;
    struct str key = http1_header(c->head, "Idempotency-Key");
    struct answer_error error = { 0 };
    if (key.p != NULL && !api_key_ok(key)) {
        api_fail(c, 400, "bad_request", "Idempotency-Key takes 1 to 255 printable characters");
        return NULL;
    }
    if (c->head->has_length && c->head->length > http->max_body_bytes) {
        (void)api_body_ok(c, -EFBIG, http->max_body_bytes);
        return NULL;
    }
    if (runs_check_admission(n, c->head->has_length ? c->head->length : 0, &error) != ANSWER_OK) {
        api_fail_node(c, &error);
        return NULL;
    }
    struct submit *s = api_state_new(c, sizeof(*s), NULL);
    s->call = c;
    s->key = key;
    s->wait_s = api_prefer_wait(c->head, http->wait_max_ms / 1000);
    return s;
}

/* Copies an optional query parameter that holds a document into *ret. Returns false after sending
 * an error response. */
static bool query_read(struct api_call *c, const char *name, char **ret)
{
    char text[SUBMIT_SPEC_CAP];
    int rc = http1_query(c->head->query, name, 0, text, sizeof(text));
    if (rc == -ENOENT) {
        return true;
    }
    if (rc == -ENAMETOOLONG) {
        api_fail(c, 400, "bad_request", "query parameter '%s' has over %d bytes", name,
                 SUBMIT_SPEC_CAP - 1);
        return false;
    }
    if (rc != 0) {
        api_fail(c, 400, "bad_request", "query parameter '%s' is not valid", name);
        return false;
    }
    *ret = api_state_alloc(c, strlen(text) + 1, NULL);
    memcpy(*ret, text, strlen(text));
    return true;
}

static bool spec_read(struct submit *s)
{
    return query_read(s->call, "spec", &s->spec);
}

static void submit_read(struct submit *s)
{
    struct api_call *c = s->call;
    const struct http1_head *head = c->head;
    bool large = head->chunked || head->expect_continue || head->length >= SUBMIT_ASK_FIRST;
    struct api_payload none = { .name = "" };
    if (s->one_off && s->spec == NULL) {
        api_read_json(c, document_came);
    } else if (!s->one_off && body_is_empty(head)) {
        hash_whole(c, (struct str){ NULL, 0 }, none.hash);
        submit_go(s, str_of(s->spec), &none);
    } else if (!s->one_off && (large || s->is_batch)) {
        /* Look the job up first, so that a client does not upload a gigabyte for a misspelt
         * name. */
        node_job_get(c->api->node, str_of(c->param), 0, job_known, c);
    } else {
        payload_read(c);
    }
}

static void parent_came(void *arg, const struct answer_error *error, const struct run *run,
                        bool replayed)
{
    struct api_call *c = arg;
    struct submit *s = c->state;
    if (error == NULL && str_starts(str_of(run->job), c->caller.prefix)) {
        s->parent = run->id;
        memcpy(s->parent_job, run->job, sizeof(s->parent_job));
    }
    submit_read(s);
}

/* Finds the run that submits this one, from the sandbox's socket or the Agent-Parent header, and
 * then reads the body. The header is only a hint: an unknown run, or one outside the token's
 * prefix, is ignored. */
static void parent_find(struct submit *s)
{
    const struct api_socket *socket = s->call->socket;
    struct ulid parent;
    if (socket != NULL) {
        s->parent = socket->is_worker ? s->parent : socket->caller.run;
        memcpy(s->parent_job, socket->job, sizeof(s->parent_job));
        submit_read(s);
    } else if (ulid_parse_any(http1_header(s->call->head, "Agent-Parent"), &parent) == 0) {
        runs_get_record_from_any_node(s->call->api->node, parent, parent_came, s->call);
    } else {
        submit_read(s);
    }
}

/* Returns the prefix of the tenant whose idempotency keys the call uses, or "". A run uses the keys
 * of its own job's tenant, also when it submits a job outside that prefix. */
static const char *find_key_tenant(const struct api_call *c)
{
    if (c->socket != NULL) {
        return base_tenant_of(c->api->node, str_of(c->socket->job));
    }
    return c->caller.tenant ? c->caller.prefix : "";
}

static void submit_begin(struct submit *s)
{
    struct api_call *c = s->call;
    struct str secret = http1_header(c->head, "X-Callback-Secret");
    const char *tenant = find_key_tenant(c);
    if (secret.n != 0 && !caller_has(&c->caller, TOKEN_SUBMIT)) {
        api_fail(c, 403, "forbidden_scope",
                 "X-Callback-Secret needs a token with the scope submit");
    } else if (c->caller.tenant && secret.n != 0 && !str_starts(secret, c->caller.prefix)) {
        api_fail(c, 403, "forbidden",
                 "X-Callback-Secret must name a secret whose name begins with the token's "
                 "prefix '%s'",
                 c->caller.prefix);
    } else {
        if (tenant[0] != '\0' && s->key.n != 0) {
            api_tenant_key(tenant, s->key, s->tenant_key);
        }
        parent_find(s);
    }
}

static void run_submit(struct api_call *c, bool one_off)
{
    static const char *const names[] = { "spec", NULL };
    struct submit *s = api_query_known(c, names) ? submit_new(c) : NULL;
    if (s != NULL && spec_read(s)) {
        s->one_off = one_off;
        submit_begin(s);
    }
}

void api_run_submit(struct api_call *c)
{
    run_submit(c, true);
}

void api_job_submit(struct api_call *c)
{
    run_submit(c, false);
}

void api_install_submit(struct api_call *c)
{
    static const char *const names[] = { NULL };
    struct submit *s = api_query_known(c, names) ? submit_new(c) : NULL;
    if (s != NULL) {
        s->one_off = s->is_install = true;
        submit_begin(s);
    }
}

void api_submit_for(struct api_call *c, struct str key, api_accepted_fn *fn)
{
    struct submit *s = submit_new(c);
    if (s != NULL) {
        s->key = key;
        s->on_accepted = fn;
        submit_begin(s);
    }
}

/* Derives the form of a batch's body from Content-Type. Returns false after sending a 415. */
static bool form_read(struct submit *s)
{
    static const struct {
        const char *type;
        enum runs_batch_form form;
    } forms[] = {
        { "application/x-ndjson", RUNS_BATCH_LINES },    { "application/jsonl", RUNS_BATCH_LINES },
        { "application/x-jsonlines", RUNS_BATCH_LINES }, { "text/plain", RUNS_BATCH_TEXT },
        { "application/json", RUNS_BATCH_ONE },
    };
    struct str rest = http1_header(s->call->head, "Content-Type");
    struct str type = { 0 };
    (void)str_split(&rest, ';', &type);
    for (size_t i = 0; i < ARRAY_LEN(forms); i++) {
        if (str_ieqs(str_trim(type), forms[i].type)) {
            s->form = forms[i].form;
            return true;
        }
    }
    api_fail(s->call, 415, "unsupported_media_type",
             "the body must be application/x-ndjson (a JSON object for each run), "
             "text/plain (a payload in each line), or application/json ({\"count\": "
             "1000})");
    return false;
}

void api_batch_submit(struct api_call *c)
{
    static const char *const names[] = { "spec", "batch", NULL };
    struct submit *s = api_query_known(c, names) ? submit_new(c) : NULL;
    if (s == NULL || !spec_read(s) || !query_read(c, "batch", &s->rules) || !form_read(s) ||
        !api_encoding_ok(c)) {
        return;
    }
    s->is_batch = true;
    if (body_is_empty(c->head)) {
        api_fail(c, 400, "bad_request", "a batch needs at least one run");
    } else {
        submit_begin(s);
    }
}
