/*
 * The keys of the issuers of JWTs. A fetch has three steps, and none blocks the loop:
 *
 *   read the authorities (pool) ─> GET the OpenID configuration ─> GET its jwks_uri
 *
 * It begins at the start, after a reload, by a timer, and when a request names an unknown key.
 * Anybody can send such a request, so those fetches are rate-limited. A failed fetch leaves the old
 * keys in use, for a limited time.
 */
#include <errno.h>

#include "agent/api/uv_api_login.h"
#include "common/backoff.h"
#include "common/login.h"
#include "common/loop/tls.h"
#include "common/sys/sys.h"

enum {
    REFRESH_MS = 10 * 60 * 1000,
    RETRY_FIRST_MS = 5 * 1000,
    RETRY_MAX_MS = 60 * 1000,
    /* the least time between two fetches that a JWT with an unknown key starts */
    DEMAND_PAUSE_MS = 10 * 1000,
    REQUEST_MS = 5000,
    KEYS_AGE_MAX_MS = 24 * 3600 * 1000,
};

struct api_issuers {
    struct list items; /* struct api_issuer */
    struct scope_hook ended;
};

struct api_issuer {
    struct list link;
    struct api *api;
    char name[LOGIN_ISSUER_NAME_MAX + 1];
    char url[OUTBOUND_HOST_CAP + LOGIN_PATH_CAP + 16];
    char ca_file[LOGIN_PATH_CAP];
    struct jwks *keys; /* NULL: never fetched, or too old */
    uint64_t fetched_ms;
    uint64_t next_demand_ms;
    unsigned failures;   /* consecutive fetches that have brought no usable key */
    int64_t failing_us;  /* the Unix time of the first of them */
    struct err trouble;  /* of the last fetch */
    struct fetch *fetch; /* NULL: none is under way */
    struct scope_timer timer;
};

struct authorities {
    char path[LOGIN_PATH_CAP];
    struct tls_context *tls;
    struct err error;
};

struct fetch {
    struct api_issuer *issuer;
    struct authorities *authorities;
    struct http_client *http;
    struct scope_hook close_http;
    struct scope_defer end;
    struct login_address address;
    bool has_configuration;
    struct buf body;
    struct jwks *keys;
    struct err error;
};

static void start_fetch(void *arg);

/* -- the end of a fetch -- */

static void resume_call(struct api_call *c)
{
    c->on_stop = NULL;
    c->on_keys(c);
}

static void wake_calls(const struct api_issuer *issuer)
{
    LIST_EACH (pos, &issuer->api->calls) {
        struct api_call *c = LIST_ITEM(pos, struct api_call, link);
        if (c->awaited_issuer == issuer) {
            c->awaited_issuer = NULL;
            api_due_set(c, 0, resume_call);
        }
    }
}

static void take_keys(struct api_issuer *issuer, struct fetch *f)
{
    const size_t count = jwks_count_keys(f->keys);

    if (count == 0) {
        log_warn("the issuer '%s' has no key that this node can use", issuer->name);
    } else if (issuer->keys == NULL || issuer->trouble.code != 0) {
        log_info("the keys of the issuer '%s' are fetched: %zu", issuer->name, count);
    }
    (void)jwks_free(issuer->keys);
    issuer->keys = f->keys;
    issuer->fetched_ms = loop_now_ms(issuer->api->loop);
    f->keys = NULL;
}

static void note_failure(struct api_issuer *issuer, const struct err *error)
{
    if (strcmp(err_text(error), err_text(&issuer->trouble)) != 0) {
        log_warn("cannot fetch the keys of the issuer '%s', will retry: %s", issuer->name,
                 err_text(error));
    }
    if (issuer->keys != NULL &&
        loop_now_ms(issuer->api->loop) - issuer->fetched_ms > KEYS_AGE_MAX_MS) {
        log_warn("the keys of the issuer '%s' are a day old, and are dropped", issuer->name);
        issuer->keys = jwks_free(issuer->keys);
    }
}

static bool has_keys(const struct api_issuer *issuer)
{
    return issuer->keys != NULL && jwks_count_keys(issuer->keys) != 0;
}

static void schedule_fetch(struct api_issuer *issuer)
{
    issuer->failures = issuer->trouble.code == 0 && has_keys(issuer) ? 0 : issuer->failures + 1;
    if (issuer->failures == 1) {
        issuer->failing_us = sys_wall_us();
    }
    const uint64_t pause_ms = backoff_get_pause_ms(issuer->failures, RETRY_FIRST_MS, RETRY_MAX_MS);
    scope_timer_start(scope_of(issuer), &issuer->timer, pause_ms != 0 ? pause_ms : REFRESH_MS, 0,
                      start_fetch, issuer);
}

static void end_fetch(void *arg)
{
    struct fetch *f = arg;
    struct api_issuer *issuer = f->issuer;

    if (f->keys != NULL) {
        take_keys(issuer, f);
    } else {
        note_failure(issuer, &f->error);
    }
    issuer->trouble = f->error;
    issuer->fetch = NULL;
    schedule_fetch(issuer);
    api_tokens_note_expiry(issuer->api, sys_wall_us()); /* a key may have been withdrawn */
    wake_calls(issuer);
    (void)scope_end(scope_of(f));
}

/* -- the two requests -- */

static void get_document(struct fetch *f);

static void collect_body(void *arg, struct http_call *call, struct str data)
{
    struct fetch *f = arg;

    (void)buf_addstr(&f->body, data);
}

static int read_document(struct fetch *f, int status)
{
    if (status != 200) {
        return err_say(&f->error, -EPROTO, "the answer is %d", status);
    }
    if (buf_error(&f->body) != 0) {
        return err_set(&f->error, buf_error(&f->body), "cannot read the answer");
    }
    return f->has_configuration ? jwks_parse(buf_str(&f->body), &f->keys, &f->error)
                                : login_locate_keys(str_of(f->issuer->url), buf_str(&f->body),
                                                    &f->address, &f->error);
}

static void on_document(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct fetch *f = arg;

    rc = rc == 0 ? read_document(f, status)
                 : err_say(&f->error, rc, "%s", why != NULL ? why : err_name(rc));
    if (rc != 0) {
        (void)err_prefix(&f->error, "GET %.100s", f->address.path);
    }
    if (rc != 0 || f->has_configuration) {
        scope_defer_post(scope_of(f), &f->end, end_fetch, f);
        return;
    }
    f->has_configuration = true;
    get_document(f);
}

static void get_document(struct fetch *f)
{
    const struct http_target to = { f->address.host, f->address.port, f->authorities->tls, NULL };
    const struct http_call_events events = {
        .on_data = collect_body, .on_done = on_document, .arg = f, .scope = scope_of(f)
    };
    struct http_call *call =
        http_call_new(f->http, &to, "GET", f->address.path, JWKS_TEXT_MAX, &events);

    buf_reset(&f->body);
    http_call_deadline(call, REQUEST_MS);
    http_call_send(call);
}

/* -- the start of a fetch -- */

static void on_http_closed(void *scope)
{
    scope_drop(scope);
}

static void close_http(void *arg)
{
    struct fetch *f = arg;

    http_client_close(f->http, on_http_closed, scope_of(f));
}

static void read_authorities(void *job)
{
    struct authorities *a = job;

    (void)tls_context_of_file(a->path, &a->tls, &a->error);
}

static void on_authorities(void *arg)
{
    struct fetch *f = arg;
    const struct api *a = f->issuer->api;
    const struct http_client_options options = { .user_agent = a->server_name,
                                                 .outbound = &a->node->settings.outbound };

    f->error = f->authorities->error;
    if (f->authorities->tls == NULL) {
        end_fetch(f);
        return;
    }
    f->http = http_client_start(a->loop, &options);
    scope_hold(scope_of(f));
    scope_hook_add(scope_of(f), &f->close_http, close_http, f);
    get_document(f);
}

static void release_authorities(void *job)
{
    (void)tls_context_unref(((struct authorities *)job)->tls);
}

static void release_fetch(void *arg)
{
    struct fetch *f = arg;

    buf_release(&f->body);
    (void)jwks_free(f->keys);
}

static void start_fetch(void *arg)
{
    struct api_issuer *issuer = arg;

    if (issuer->fetch != NULL) {
        return;
    }
    struct fetch *f = scope_open(scope_of(issuer), sizeof *f, release_fetch);
    buf_init(&f->body, JWKS_TEXT_MAX + 1);
    f->authorities = scope_alloc(scope_of(f), sizeof *f->authorities, release_authorities);
    f->issuer = issuer;
    issuer->fetch = f;
    (void)login_locate_configuration(str_of(issuer->url), &f->address);
    (void)str_copy(
        f->authorities->path, sizeof f->authorities->path,
        str_of(outbound_authorities(&issuer->api->node->settings.outbound, issuer->ca_file)));
    SCOPE_WORK(&f->authorities, read_authorities, on_authorities, f);
}

/* -- the issuers -- */

static struct api_issuer *find_issuer(const struct api *a, struct str name)
{
    if (a->issuers == NULL) {
        return NULL;
    }
    LIST_EACH (pos, &a->issuers->items) {
        struct api_issuer *issuer = LIST_ITEM(pos, struct api_issuer, link);
        if (str_eqs(name, issuer->name)) {
            return issuer;
        }
    }
    return NULL;
}

static bool is_configured(const struct api_issuer *issuer)
{
    struct str lines = str_of(issuer->api->node->settings.issuers.lines);

    for (struct login_issuer line; login_next_issuer(&lines, &line);) {
        if (str_eqs(line.name, issuer->name)) {
            return str_eqs(line.url, issuer->url) && str_eqs(line.ca_file, issuer->ca_file);
        }
    }
    return false;
}

static void release_issuer(void *arg)
{
    (void)jwks_free(((struct api_issuer *)arg)->keys);
}

static void report_problems(const void *arg, const struct problem_sink *sink)
{
    const struct api_issuers *issuers = arg;

    LIST_EACH (pos, &issuers->items) {
        const struct api_issuer *issuer = LIST_ITEM(pos, struct api_issuer, link);
        const char *node = issuer->api->node->settings.node.name;
        const struct problem p = { PROBLEM_ISSUER_KEYS, .subject = str_of(node),
                                   .part = str_of(issuer->name), .at_us = issuer->failing_us };
        if (issuer->failures != 0 && !has_keys(issuer)) {
            problem_report(sink, p, "%s has no key of the issuer '%s', and refuses its JWTs: %s",
                           node, issuer->name,
                           issuer->trouble.code != 0 ? err_text(&issuer->trouble)
                                                     : "its key set has no usable key");
        }
    }
}

static void stop_reporting(void *node)
{
    ((struct node *)node)->api_problems.report = NULL;
}

static struct api_issuer *add_issuer(struct api *a, const struct login_issuer *line)
{
    if (a->issuers == NULL) {
        a->issuers = scope_open(&a->scope, sizeof *a->issuers, NULL);
        list_init(&a->issuers->items);
        a->node->api_problems = (struct node_api_problems){ report_problems, a->issuers };
        scope_hook_add(scope_of(a->issuers), &a->issuers->ended, stop_reporting, a->node);
    }
    struct api_issuer *issuer = scope_open(scope_of(a->issuers), sizeof *issuer, release_issuer);
    issuer->api = a;
    (void)str_copy(issuer->name, sizeof issuer->name, line->name);
    (void)str_copy(issuer->url, sizeof issuer->url, line->url);
    (void)str_copy(issuer->ca_file, sizeof issuer->ca_file, line->ca_file);
    list_push_back(&a->issuers->items, &issuer->link);
    return issuer;
}

static void remove_outdated_issuers(struct api_issuers *issuers)
{
    LIST_EACH_SAFE (pos, &issuers->items) {
        struct api_issuer *issuer = LIST_ITEM(pos, struct api_issuer, link);
        if (!is_configured(issuer)) {
            wake_calls(issuer);
            list_remove(&issuer->link);
            (void)scope_end(scope_of(issuer));
        }
    }
}

void api_issuers_update(struct api *a)
{
    struct str lines = str_of(a->node->settings.issuers.lines);

    if (a->issuers != NULL) {
        remove_outdated_issuers(a->issuers);
    }
    for (struct login_issuer line; login_next_issuer(&lines, &line);) {
        struct api_issuer *issuer = find_issuer(a, line.name);
        issuer = issuer != NULL ? issuer : add_issuer(a, &line);
        start_fetch(issuer);
    }
}

const struct jwks *api_issuer_get_keys(const struct api *a, struct str name,
                                       const char **ret_trouble)
{
    const struct api_issuer *issuer = find_issuer(a, name);

    *ret_trouble = issuer != NULL ? err_text(&issuer->trouble) : "";
    return issuer != NULL ? issuer->keys : NULL;
}

static void stop_waiting(struct api_call *c)
{
    c->awaited_issuer = NULL;
    api_due_clear(c);
    api_fail(c, 503, "draining", "the node is stopping");
}

bool api_issuer_await_keys(struct api_call *c, struct str name, void (*fn)(struct api_call *c))
{
    struct api_issuer *issuer = find_issuer(c->api, name);
    const uint64_t now_ms = loop_now_ms(c->api->loop);

    if (issuer == NULL || c->api->closing) {
        return false;
    }
    if (issuer->fetch == NULL && now_ms >= issuer->next_demand_ms) {
        issuer->next_demand_ms = now_ms + DEMAND_PAUSE_MS;
        start_fetch(issuer);
    }
    if (issuer->fetch == NULL) {
        return false;
    }
    c->awaited_issuer = issuer;
    c->on_keys = fn;
    c->on_stop = stop_waiting;
    return true;
}
