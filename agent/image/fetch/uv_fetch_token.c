/*
 * Gets a Bearer token from the token service that a registry's challenge names. The request uses
 * the login's user and password, or no credentials, or OAuth 2 with an identity token (see oauth.md
 * of the distribution project).
 *
 * Redirects are followed as in uv_fetch_ask.c. Credentials are sent only to the host that the
 * registry named.
 */
#include <errno.h>

#include "agent/image/fetch/fetch_internal.h"
#include "common/mem.h"
#include "common/sys/sys_clock.h"

enum { REDIRECTS_MAX = 5, ANSWER_MAX = 64 * 1024, FORM_MAX = 4 * IMAGE_SECRET_MAX };

struct image_token {
    struct image_fetcher *fetcher;
    struct image_origin *origin;
    image_token_fn *fn;
    void *arg;
    struct http_call *call;
    struct image_url place;
    bool elsewhere; /* redirected to another server: send no credentials */
    unsigned redirects;
    uint64_t wait_ms;
    struct buf form; /* the POST body; empty for a GET */
    struct buf answer;
    char location[IMAGE_URL_PATH_MAX];
};

struct image_token *image_token_cancel(struct image_token *t)
{
    if (t != NULL) {
        t->call = http_call_cancel(t->call);
        if (t->form.data != NULL) {
            mem_wipe(t->form.data, t->form.len);
        }
        buf_release(&t->form);
        buf_release(&t->answer);
        mem_free(t);
    }
    return NULL;
}

static void token_end(struct image_token *t, int rc, int status, const struct err *e)
{
    image_token_fn *fn = t->fn;
    void *arg = t->arg;
    uint64_t wait_ms = t->wait_ms;
    (void)image_token_cancel(t);
    fn(arg, rc, status, err_text(e), wait_ms);
}

static void on_head(void *arg, struct http_call *call, const struct http1_head *head)
{
    struct image_token *t = arg;
    t->wait_ms = http1_retry_after_ms(http1_header(head, "Retry-After"), sys_wall_us());
    if (str_copy(t->location, sizeof(t->location), http1_header(head, "Location")) < 0) {
        t->location[0] = '\0';
    }
}

static void on_data(void *arg, struct http_call *call, struct str data)
{
    struct image_token *t = arg;
    (void)buf_addstr(&t->answer, data); /* take() checks the buffer for errors */
}

static void token_send(struct image_token *t);

static int follow(struct image_token *t, struct err *e)
{
    struct image_url to;
    int r = image_url_follow(&t->place, str_of(t->location), &to, e);
    if (r == 0 && ++t->redirects > REDIRECTS_MAX) {
        return err_say(e, -EBADMSG, "the token service of %s redirects more than %d times",
                       t->origin->host, REDIRECTS_MAX);
    }
    r = r == 0 ? image_ask_may_lead(t->origin, &t->place, &to, e) : r;
    if (r < 0) {
        return -EACCES;
    }
    t->elsewhere = t->elsewhere || !image_url_same(&t->place, &to);
    t->place = to;
    if (t->elsewhere && t->form.len > 0) {
        return err_say(e, -EACCES,
                       "the token service of %s redirects to another server, %s; not followed, "
                       "as that would send it the credentials",
                       t->origin->host, to.host);
    }
    token_send(t);
    return 0;
}

static int take(struct image_token *t, struct err *e)
{
    char token[IMAGE_SECRET_MAX];
    int r = buf_error(&t->answer);
    r = r < 0 ? err_set(e, r, "cannot read a token from the registry")
              : image_token_parse(buf_str(&t->answer), token, e);
    if (r < 0) {
        return -EBADMSG;
    }
    char *copy = mem_strdup(token);
    mem_free(t->origin->token);
    t->origin->token = copy;
    t->origin->auth = IMAGE_AUTH_BEARER;
    return 0;
}

static void on_done(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct image_token *t = arg;
    struct err e = { 0 };
    char who[IMAGE_HOST_MAX + 32];
    t->call = NULL;
    if (status >= 300 && status < 400 && t->location[0] != '\0') {
        rc = follow(t, &e);
        if (rc == 0) {
            return;
        }
    } else if (rc < 0) {
        (void)err_say(&e, rc, "%s", why);
    } else if (status == 200) {
        rc = take(t, &e);
    } else {
        (void)snprintf(who, sizeof(who), "the token service of %s", t->origin->host);
        rc = image_ask_refusal(t->origin, who, status, buf_str(&t->answer), t->wait_ms, &e);
        rc = rc == -EAGAIN || rc == -ETIME ? rc : -EACCES;
    }
    token_end(t, rc, status, &e);
}

static void token_send(struct image_token *t)
{
    const struct image_origin *o = t->origin;
    const struct http_target to = { .host = t->place.host,
                                    .port = t->place.port,
                                    .tls = t->place.https ? o->tls : NULL };
    const struct http_call_events ev = {
        .on_head = on_head, .on_data = on_data, .on_done = on_done, .arg = t
    };
    bool post = t->form.len > 0;
    buf_reset(&t->answer);
    t->call = http_call_new(t->fetcher->client, &to, post ? "POST" : "GET", t->place.path,
                            ANSWER_MAX, &ev);
    if (post) {
        http_call_header(t->call, "Content-Type", "application/x-www-form-urlencoded");
        http_call_body(t->call, t->form.data, t->form.len);
    } else if (o->user != NULL && !t->elsewhere) {
        AUTO_BUF struct buf basic = BUF_INIT(4 * (size_t)IMAGE_SECRET_MAX);
        image_basic_header(&basic, o->user, o->password);
        http_call_header(t->call, "Authorization", buf_cstr(&basic));
    }
    http_call_send(t->call);
}

int image_token_start(struct image_fetcher *f, struct image_origin *o, const struct image_url *from,
                      const struct image_challenge *c, image_token_fn *fn, void *arg,
                      struct image_token **ret, struct err *e)
{
    struct image_token *t = mem_zalloc(sizeof(*t));
    t->fetcher = f;
    t->origin = o;
    t->fn = fn;
    t->arg = arg;
    buf_init(&t->form, FORM_MAX);
    buf_init(&t->answer, ANSWER_MAX);
    int r = 0;
    if (o->identity != NULL) {
        r = image_url_parse(str_of(c->realm), &t->place, e);
        image_token_form(&t->form, c, o->repository, o->identity);
        r = r == 0 && buf_error(&t->form) < 0
                ? err_set(e, buf_error(&t->form), "cannot ask for a token from the registry")
                : r;
    } else {
        r = image_token_url(c, o->repository, o->user, &t->place, e);
    }
    r = r == 0 ? image_ask_may_lead(o, from, &t->place, e) : r;
    if (r == 0) {
        token_send(t);
    }
    if (r < 0) {
        (void)image_token_cancel(t);
        return -EACCES;
    }
    *ret = t;
    return 0;
}
