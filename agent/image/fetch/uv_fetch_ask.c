/*
 * One HTTP request to one source. After a 401 the request is repeated with the source's credentials
 * or with a Bearer token, which may be anonymous. Redirects are followed, but never from TLS to
 * plain HTTP, and without credentials once they lead to another server.
 *
 *   ASKING ──► the response ──► done
 *     │ 401, 3xx                 ▲
 *     └► TOKEN (a call to the realm) ─► ASKING again (a new call)
 *
 * Both states wait for the HTTP client. An HTTP call is never cancelled from inside one of its own
 * callbacks; the cancellation is deferred to the loop.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/image/fetch/fetch_internal.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys_clock.h"

enum { REDIRECTS_MAX = 5, REFUSAL_MAX = 8 * 1024, LOCATION_MAX = IMAGE_URL_PATH_MAX };

struct image_ask {
    struct image_fetcher *fetcher;
    struct image_origins *origins;
    struct image_origin *origin;
    struct image_ask_events ev;
    struct http_call *call;
    struct image_token *token; /* the token request in flight, or NULL */
    /* Defers the first send, or the cancellation after on_head has failed. */
    struct scope_defer end;
    struct image_url place;
    bool elsewhere; /* redirected to another host */
    char *accept;
    uint64_t from, body_max;
    unsigned wait_limit;
    bool head;

    int status;   /* of the current response; 0: none yet */
    int refused;  /* the return value of on_head */
    bool taking;  /* the response body goes to on_data */
    bool is_busy; /* the response is a member's refusal (spread.h) */
    uint64_t wait_ms;
    unsigned redirects;
    unsigned challenges; /* 401 challenges handled so far */
    struct image_challenge challenge;
    char location[LOCATION_MAX];
    struct buf refusal; /* the body of a response that is not 2xx */
};

static void send_question(struct image_ask *a);

static void ask_free(struct image_ask *a)
{
    scope_defer_cancel(&a->end);
    image_origins_unref(a->origins);
    buf_release(&a->refusal);
    mem_free(a->accept);
    mem_free(a);
}

static void ask_end(struct image_ask *a, int rc, const char *why)
{
    struct image_ask_events ev = a->ev;
    struct err e = { 0 };
    uint64_t wait_ms = a->wait_ms;
    if (rc < 0) {
        err_say(&e, rc, "%s", why);
    }
    ask_free(a);
    ev.on_done(ev.arg, rc, err_text(&e), wait_ms);
}

static void end_refused(void *arg)
{
    struct image_ask *a = arg;
    char why[IMAGE_HOST_MAX + 64];
    a->call = http_call_cancel(a->call);
    snprintf(why, sizeof(why), "%s sent a response that does not match the request", a->place.host);
    ask_end(a, a->refused, why);
}

/* ---- tokens ---- */

static void token_came(void *arg, int rc, int status, const char *why, uint64_t wait_ms)
{
    struct image_ask *a = arg;
    a->token = NULL;
    if (rc < 0) {
        a->wait_ms = wait_ms;
        a->origins->is_rate_limited = status == 429;
        ask_end(a, rc, why);
    } else {
        send_question(a);
    }
}

static void ask_token(struct image_ask *a)
{
    struct err e = { 0 };
    int r = image_token_start(a->fetcher, a->origin, &a->place, &a->challenge, token_came, a,
                              &a->token, &e);
    if (r < 0) {
        ask_end(a, r, err_text(&e));
    }
}

/* Counts a 401 response's challenge, and returns true if the request can be repeated with
 * credentials. A request handles up to two challenges, because a cached Bearer token may have
 * expired. */
static bool meets(struct image_ask *a)
{
    struct image_origin *o = a->origin;
    if (a->elsewhere || a->challenges >= 2) {
        return false;
    }
    a->challenges++;
    if (a->challenge.scheme == IMAGE_AUTH_BASIC) {
        bool again = o->auth == IMAGE_AUTH_BASIC;
        o->auth = IMAGE_AUTH_BASIC;
        return o->user != NULL && (!again || a->challenges == 1);
    }
    return a->challenge.scheme == IMAGE_AUTH_BEARER;
}

/* ---- responses ---- */

static void note_head(struct image_ask *a, const struct http1_head *head)
{
    struct str value;
    a->status = head->status;
    a->is_busy = a->status == 429 && a->fetcher->opt.list_holders != NULL &&
                 http1_header(head, IMAGE_BUSY_HEADER).p != NULL;
    a->wait_ms = a->status < 400
                     ? 0
                     : http1_retry_after_ms(http1_header(head, "Retry-After"), sys_wall_us());
    if (head->status == 401) {
        memset(&a->challenge, 0, sizeof(a->challenge));
        for (size_t i = 0; a->challenge.scheme == IMAGE_AUTH_NONE &&
                           http1_header_next(head, "WWW-Authenticate", &i, &value);) {
            image_challenge_parse(value, &a->challenge);
        }
    }
    if (head->status >= 300 && head->status < 400 &&
        str_copy(a->location, sizeof(a->location), http1_header(head, "Location")) < 0) {
        a->location[0] = '\0';
    }
}

static void question_head(void *arg, struct http_call *call, const struct http1_head *head)
{
    struct image_ask *a = arg;
    note_head(a, head);
    a->taking = a->status >= 200 && a->status < 300;
    if (a->taking && a->ev.on_head != NULL) {
        a->refused = a->ev.on_head(a->ev.arg, head);
        if (a->refused < 0) {
            a->taking = false;
            scope_defer_post(scope_of(a->fetcher), &a->end, end_refused, a);
        }
    }
}

static void question_data(void *arg, struct http_call *call, struct str data)
{
    struct image_ask *a = arg;
    if (a->taking) {
        a->ev.on_data(a->ev.arg, data);
    } else {
        (void)buf_addstr(&a->refusal, str_slice(data, 0, REFUSAL_MAX - a->refusal.len));
    }
}

/* Maps an HTTP status to an error. 408, 425, 429 and 5xx give -EAGAIN (retry), but -ETIME if the
 * Retry-After (wait_ms) is above IMAGE_FETCH_WAIT_MAX_MS. */
static int status_error(int status, uint64_t wait_ms)
{
    int later = wait_ms <= IMAGE_FETCH_WAIT_MAX_MS ? -EAGAIN : -ETIME;
    switch (status) {
    case 404:
        return -ENOENT;
    case 401:
    case 403:
        return -EACCES;
    case 416:
        return -ERANGE;
    case 408:
    case 425:
    case 429:
        return later;
    default:
        if (status < 400) {
            return -EBADMSG; /* such as a redirect without a Location */
        }
        return status >= 500 ? later : -EOPNOTSUPP;
    }
}

int image_ask_may_lead(const struct image_origin *o, const struct image_url *from,
                       const struct image_url *to, struct err *e)
{
    if (from->https && !to->https) {
        return err_say(e, -EOPNOTSUPP, "%s redirects from https to %s, which has no TLS",
                       from->host, to->host);
    }
    if (to->https && o->tls == NULL) {
        return err_say(
            e, -EOPNOTSUPP,
            "%s redirects to %s, but there are no CA certificates to verify it (registry.ca_file)",
            from->host, to->host);
    }
    return 0;
}

/* Builds the error for an HTTP error response. The message says that no login was used only for
 * statuses where a login might help. */
int image_ask_refusal(const struct image_origin *o, const char *who, int status, struct str body,
                      uint64_t wait_ms, struct err *e)
{
    char reason[IMAGE_REASON_CAP];
    char until[TIME_TEXT_CAP];
    bool nobody = o != NULL && o->user == NULL && o->identity == NULL && o->nobody != NULL &&
                  (status == 401 || status == 403 || status == 429);
    image_reason_parse(body, reason);
    (void)time_format(sys_wall_us() + (int64_t)wait_ms * 1000, until);
    return err_say(e, status_error(status, wait_ms), "%s answered %d%s%s%s%.19s%s%s%s", who, status,
                   reason[0] != '\0' ? ": " : "", reason, wait_ms > 0 ? "; try again after " : "",
                   wait_ms > 0 ? until : "", wait_ms > 0 ? "Z" : "",
                   nobody ? "; it was asked without a login: " : "", nobody ? o->nobody : "");
}

bool image_ask_is_final(int rc)
{
    return rc == -ENOENT || rc == -EACCES || rc == -EOPNOTSUPP || rc == -EFBIG || rc == -ERANGE ||
           rc == -EBADMSG || rc == -ETIME;
}

static bool is_redirect(int status)
{
    return status == 301 || status == 302 || status == 303 || status == 307 || status == 308;
}

static void follow(struct image_ask *a)
{
    struct image_url to;
    struct err e = { 0 };
    int r = image_url_follow(&a->place, str_of(a->location), &to, &e);
    if (r == 0 && ++a->redirects > REDIRECTS_MAX) {
        r = err_say(&e, -EBADMSG, "%s redirects more than %d times", a->origin->host,
                    REDIRECTS_MAX);
    }
    r = r == 0 ? image_ask_may_lead(a->origin, &a->place, &to, &e) : r;
    if (r < 0) {
        ask_end(a, r == -EOPNOTSUPP ? r : -EBADMSG, err_text(&e));
        return;
    }
    a->elsewhere = a->elsewhere || !image_url_same(&a->place, &to);
    a->place = to;
    send_question(a);
}

static void question_done(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct image_ask *a = arg;
    struct err e = { 0 };
    a->call = NULL;
    if (a->refused < 0) {
        return; /* on_head has failed, and end_refused() will end the request */
    }
    if (status >= 200 && status < 300) {
        ask_end(a, rc, why);
    } else if (status == 0) {
        ask_end(a, rc < 0 ? rc : -EPROTO, why);
    } else if (status == 401 && meets(a)) {
        if (a->challenge.scheme == IMAGE_AUTH_BEARER) {
            ask_token(a);
        } else {
            send_question(a);
        }
    } else if (is_redirect(status) && a->location[0] != '\0') {
        follow(a);
    } else {
        a->origins->is_rate_limited = status == 429;
        rc = image_ask_refusal(a->elsewhere ? NULL : a->origin, a->place.host, status,
                               buf_str(&a->refusal), a->wait_ms, &e);
        ask_end(a, a->is_busy ? -EBUSY : rc, err_text(&e));
    }
}

/* ---- sending the request ---- */

static void add_headers(struct image_ask *a)
{
    struct image_origin *o = a->origin;
    for (size_t i = 0; i < o->headers_len && !a->elsewhere; i++) {
        http_call_header(a->call, o->headers[i].name, o->headers[i].value);
    }
    if (a->accept != NULL) {
        http_call_header(a->call, "Accept", a->accept);
    }
    if (a->from > 0) {
        http_call_headerf(a->call, "Range", "bytes=%llu-", (unsigned long long)a->from);
    }
    if (a->elsewhere) {
        return;
    }
    if (a->fetcher->opt.list_holders != NULL) {
        http_call_header(a->call, IMAGE_CAN_WAIT_HEADER, "yes");
    }
    if (o->auth == IMAGE_AUTH_BEARER && o->token != NULL) {
        http_call_headerf(a->call, "Authorization", "Bearer %s", o->token);
    } else if (o->auth == IMAGE_AUTH_BASIC && o->user != NULL) {
        AUTO_BUF struct buf basic = BUF_INIT(4 * (size_t)IMAGE_SECRET_MAX);
        image_basic_header(&basic, o->user, o->password);
        http_call_header(a->call, "Authorization", buf_cstr(&basic));
    }
}

static void send_question(struct image_ask *a)
{
    struct http_target to = a->origin->target;
    struct http_call_events ev = {
        .on_head = question_head,
        .on_data = question_data,
        .on_done = question_done,
        .arg = a,
    };
    to.tls_name = a->elsewhere ? NULL : to.tls_name;
    to.tls = a->place.https ? a->origin->tls : NULL;
    to.host = a->place.host;
    to.port = a->place.port;
    buf_reset(&a->refusal);
    a->status = 0;
    a->taking = false;
    a->call = http_call_new(a->fetcher->client, &to, a->head ? "HEAD" : "GET", a->place.path,
                            a->body_max, &ev);
    add_headers(a);
    http_call_wait_limit(a->call, a->wait_limit);
    http_call_send(a->call);
}

/* Sends the request for the first time. This runs from the loop, so that no event fires inside
 * image_ask_start(). */
static void begin(void *a)
{
    send_question(a);
}

struct image_ask *image_ask_start(struct image_fetcher *f, struct image_origins *origins, size_t i,
                                  const char *target, const char *accept, uint64_t from,
                                  uint64_t body_max, const struct image_ask_events *ev)
{
    struct image_ask *a = mem_zalloc(sizeof(*a));
    REQUIRE(i < origins->n);
    a->fetcher = f;
    a->origin = &origins->v[i];
    a->ev = *ev;
    a->from = from;
    a->body_max = body_max;
    a->place.https = a->origin->target.tls != NULL;
    a->place.port = a->origin->target.port;
    a->accept = accept == NULL ? NULL : mem_strdup(accept);
    buf_init(&a->refusal, REFUSAL_MAX);
    if (str_copy(a->place.host, sizeof(a->place.host), str_of(a->origin->host)) < 0 ||
        str_copy(a->place.path, sizeof(a->place.path), str_of(target)) < 0) {
        mem_free(a->accept);
        mem_free(a);
        return NULL;
    }
    a->origins = image_origins_ref(origins);
    scope_defer_post(scope_of(f), &a->end, begin, a);
    return a;
}

void image_ask_wait_limit(struct image_ask *a, unsigned times)
{
    a->wait_limit = times;
}

void image_ask_head(struct image_ask *a)
{
    a->head = true;
}

void image_ask_pause(struct image_ask *a)
{
    if (a->call != NULL) {
        http_call_pause(a->call);
    }
}

void image_ask_resume(struct image_ask *a)
{
    if (a->call != NULL) {
        http_call_resume(a->call);
    }
}

struct image_ask *image_ask_cancel(struct image_ask *a)
{
    if (a != NULL) {
        a->call = http_call_cancel(a->call);
        a->token = image_token_cancel(a->token);
        ask_free(a);
    }
    return NULL;
}
