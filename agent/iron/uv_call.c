/* One request to /2: parsing it, responding to it, and the requests to /v1 that it makes. */
#include <errno.h>
#include <stdio.h>

#include "agent/iron/uv_iron_internal.h"

enum { PER_PAGE_MAX = 100 };

static void call_done(void *arg, bool aborted)
{
    struct iron_call *c = arg;

    query_forget(c->node, c);
    table_forget(c->node->table, c);
    (void)scope_end(scope_of(c));
    scope_drop(scope_of(c));
}

static void call_release(void *arg)
{
    struct iron_call *c = arg;

    image_resolved_free(c->image);
    json_free(c->body);
    json_free(c->reply);
    job_free(c->job);
    buf_release(&c->text);
    buf_release(&c->out);
    mem_wipe(c->token_text, sizeof c->token_text);
}

struct iron_call *iron_call_new(struct iron *x, struct http_req *req)
{
    struct iron_call *c = scope_open(&x->scope, sizeof *c, call_release);

    c->iron = x;
    c->node = x->node;
    c->req = req;
    c->head = http_req_head(req);
    buf_init(&c->text, IRON_JSON_MAX);
    buf_init(&c->out, IRON_JSON_MAX);
    /* Keep c allocated until call_done(): a request on a task's own socket may end after
     * iron_close() has ended the parent scope. */
    scope_hold(scope_of(c));
    http_req_set_arg(req, c, call_done);
    return c;
}

/* ---- responses ---- */

void iron_headers(struct iron_call *c)
{
    http_res_header(c->req, "Cache-Control", "no-store");
    http_res_header(c->req, "X-Content-Type-Options", "nosniff");
    http_res_header(c->req, "X-Request-Id", http_req_id(c->req));
}

void iron_begin(struct iron_call *c, const char *list)
{
    json_w_begin(&c->w, &c->out);
    if (list != NULL) {
        json_kv_arr(&c->w, list);
    }
}

void iron_send(struct iron_call *c)
{
    while (c->w.depth != 0) {
        json_w_end(&c->w);
    }
    if (buf_error(&c->out) != 0) {
        iron_say(c, 507, "the answer did not fit into memory");
        return;
    }
    iron_headers(c);
    http_res_send(c->req, 200, "application/json", c->out.data, c->out.len);
}

void iron_say(struct iron_call *c, int status, const char *fmt, ...)
{
    AUTO_BUF struct buf body = BUF_INIT(16 * 1024);
    char text[2048];
    struct json_w w;
    va_list ap;

    va_start(ap, fmt);
    (void)vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    json_w_begin(&w, &body);
    json_kv_cstr(&w, "msg", text);
    json_w_end(&w);
    if (status == 503) {
        http_res_header(c->req, "Retry-After", "1");
    }
    iron_headers(c);
    http_res_send(c->req, status, "application/json", body.data, body.len);
}

bool iron_ok(struct iron_call *c, int rc, const struct err *e)
{
    if (rc == -ENOMEM) {
        iron_say(c, 503, "out of memory");
    } else if (rc != 0) {
        iron_say(c, rc == -ENOENT ? 404 : rc == -EAGAIN ? 503 : 400, "%s", err_text(e));
    }
    return rc == 0;
}

/* ---- parsing the request ---- */

bool iron_body_ok(struct iron_call *c, int status, uint64_t max)
{
    if (status == -EFBIG) {
        iron_say(c, 413, "the body is larger than %llu bytes", (unsigned long long)max);
    } else if (status != 0) {
        iron_say(c, 503, "the body could not be read: %s", err_name(status));
    }
    return status == 0;
}

bool iron_body_parse(struct iron_call *c, struct str text)
{
    const struct json_limits limits = { .big_numbers = true, .keep_numbers = true };
    struct err e = { 0 };

    text = str_trim(text).n != 0 ? text : STR("{}");
    c->body = json_free(c->body);
    int rc = json_parse(text.p, text.n, &limits, &c->body, &e);
    if (rc != 0 && http1_is_encoded(c->head->headers, c->head->headers_len)) {
        iron_say(c, 415, HTTP1_ENCODED_TEXT);
        return false;
    }
    if (rc != 0) {
        (void)err_prefix(&e, "the request is not JSON");
    } else if (json_root(c->body)->type != JSON_OBJECT) {
        rc = err_say(&e, -EINVAL, "the request must be a JSON object");
    }
    return iron_ok(c, rc, &e);
}

bool iron_query_parse(struct iron_call *c, const char *names)
{
    AUTO_BUF struct buf text = BUF_INIT(64 * 1024);
    struct str word;
    struct json_w w;

    json_w_begin(&w, &text);
    for (struct str rest = str_of(names); str_split(&rest, ' ', &word);) {
        char name[32];
        char value[IRON_NAME_CAP];
        (void)str_copy(name, sizeof name, word);
        const int rc = http1_query(c->head->query, name, 0, value, sizeof value);
        if (rc == 0) {
            json_kv_cstr(&w, name, value);
        } else if (rc == -EINVAL && str_among(word, "queued preparing running complete error "
                                                    "cancelled timeout killed")) {
            /* A task status filter counts as set: Go's client sends it with a malformed value. */
            json_kv_cstr(&w, name, "1");
        } else if (rc != -ENOENT) {
            iron_say(c, 400, "query parameter '%s' is malformed or too long", name);
            return false;
        }
    }
    json_w_end(&w);
    return iron_ok(c, buf_error(&text) != 0 ? -ENOMEM : 0, NULL) &&
           iron_body_parse(c, buf_str(&text));
}

bool iron_page(struct iron_call *c, uint64_t usual)
{
    uint64_t page = 0;
    uint64_t size = 0;
    struct err e = { 0 };
    int rc = iron_read_count(json_root(c->body), "page", UINT32_MAX, &page, &e);

    rc = rc != 0 ? rc : iron_read_count(json_root(c->body), "per_page", INT64_MAX, &size, &e);
    c->want = size == 0 ? usual : size < PER_PAGE_MAX ? size : PER_PAGE_MAX;
    c->skip = page * c->want;
    return iron_ok(c, rc, &e);
}

bool iron_page_takes(struct iron_call *c)
{
    if (c->skip != 0) {
        c->skip--;
        return false;
    }
    if (c->want == 0) {
        return false;
    }
    c->want--;
    return true;
}

/* ---- requests to /v1 ---- */

void iron_ask_data(void *arg, struct http_call *up, struct str data)
{
    struct iron_call *c = arg;
    (void)buf_addstr(&c->text, data);
}

void iron_ask_done(void *arg, struct http_call *up, int rc, int status, const char *why)
{
    const struct json_limits limits = { .nodes_max = 2 * 1024 * 1024 };
    struct iron_call *c = arg;

    c->up = NULL;
    c->status = rc == 0 && buf_error(&c->text) == 0 ? status : 502;
    c->reply = json_free(c->reply);
    if (c->text.len != 0) {
        (void)json_parse(c->text.data, c->text.len, &limits, &c->reply, NULL);
    }
    c->then(c);
}

static void show_rights(const struct iron_call *c, enum iron_rights rights)
{
    if (rights == IRON_AS_PUSHER) {
        http_call_header(c->up, "Authorization", API_INNER_SCHEME "push iron");
    } else if (c->project.of_task ||
               (rights == IRON_AS_READER && !token_has(&c->token, TOKEN_READ))) {
        http_call_headerf(c->up, "Authorization", API_INNER_SCHEME "read,submit %s %s",
                          c->project.of_task ? "task" : "iron", c->project.prefix);
    } else if (c->token_text[0] != '\0') {
        http_call_headerf(c->up, "Authorization", "Bearer %s", c->token_text);
    }
    if (c->project.of_task) {
        http_call_header(c->up, "Agent-Parent", ULID_TEXT(c->caller));
    }
}

struct http_call *iron_ask_new(struct iron_call *c, enum iron_rights rights, const char *method,
                               const char *target, iron_step_fn *then,
                               const struct http_call_events *events)
{
    static const struct http_target to = { .host = "localhost", .port = 80 };
    struct http_call_events ev = { .on_data = iron_ask_data, .on_done = iron_ask_done, .arg = c };

    INSIST(c->up == NULL);
    buf_reset(&c->text);
    c->then = then;
    ev = events != NULL ? *events : ev;
    ev.scope = scope_of(c);
    if (c->iron->api != NULL && target[0] == '/') {
        c->up = http_call_new(c->iron->inner, &to, method, target, UINT64_MAX, &ev);
    }
    if (c->up == NULL) {
        iron_say(c, 502, "the node is stopping");
        return NULL;
    }
    show_rights(c, rights);
    return c->up;
}

void iron_ask(struct iron_call *c, enum iron_rights rights, const char *method, iron_step_fn *then,
              const char *fmt, ...)
{
    char target[IRON_TARGET_MAX];
    va_list ap;

    va_start(ap, fmt);
    (void)vsnprintf(target, sizeof target, fmt, ap);
    va_end(ap);
    if (iron_ask_new(c, rights, method, target, then, NULL) != NULL) {
        http_call_send(c->up);
    }
}

const struct json *iron_reply(const struct iron_call *c)
{
    return c->reply != NULL ? json_root(c->reply) : NULL;
}

const char *iron_reply_detail(const struct iron_call *c)
{
    const char *detail = json_text(iron_reply(c), "detail");
    return detail[0] != '\0' ? detail : "the node did not answer";
}

/* Returns true if /v1 responded with success. Otherwise sends the error to the client, with a
 * status that suits the clients' retries. They retry after 503, which is safe for any read, but
 * never after 429. Some retry after 500 and 504, when a task may already have been accepted, so
 * those become 502. */
bool iron_agreed(struct iron_call *c)
{
    const bool reads = str_eqs(c->head->method, "GET");
    const int status = c->status == 429 || (reads && c->status >= 500) ? 503
                       : c->status == 422                              ? 400
                       : c->status == 500 || c->status == 504          ? 502
                                                                       : c->status;
    if (status >= 300) {
        iron_say(c, status, "%s", iron_reply_detail(c));
    }
    return status < 300;
}
