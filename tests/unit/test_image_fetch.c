/*
 * Fetching from other registries: good ones, and ones that break off, lie, refuse, send too little
 * or too much, want a token or send elsewhere. All on one loop: the fetcher, its client and several
 * servers.
 */
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/image/fetch/fetch_internal.h"
#include "common/insist.h"
#include "common/loop/http_client_internal.h"
#include "common/loop/http_server.h"
#include "common/sys/sys.h"
#include "tests/lib/cases.h"
#include "tests/lib/peer.h"

enum { SERVERS = 3, THINGS = 24, BIG = 3 << 20, PATIENCE_MS = 100, WORK_MS = 250 };

enum mode {
    GOOD,
    ABSENT,
    WRONG,      /* other bytes of the right length */
    BREAKS,     /* half of what was asked for, then nothing */
    BREAKS_ONE, /* the same, once */
    NO_RANGE,   /* breaks once, and sends all of it again */
    BAD_RANGE,  /* breaks once, and goes on somewhere else */
    BUSY,       /* 503, twice */
    SHORT,
    LONG, /* without end */
    BEARER,
    BASIC,
    ELSEWHERE, /* blobs are at the next server */
    LOOP,
    DEAF,      /* never answers */
    BUSY_LONG, /* answers for manifests once they have waited for WORK_MS */
    REFUSES,   /* a member that is sending to others: 429 for each blob */
    FAILS,     /* 500 for each blob */
};

struct server {
    struct fixture *f;
    struct http_server *http;
    uint16_t port;
    enum mode mode;
    unsigned asked, ranged, blobs, tokens, leaks;
    unsigned broken;
    uv_timer_t work;
    struct http_req *held;
};

struct thing {
    char path[400];
    const char *type;
    struct buf body;
};

struct fixture {
    char dir[64];
    uv_loop_t uv;
    struct loop loop;
    struct loop_owner owner;
    struct scope scope;
    struct image_store *store;
    struct http_client *client;
    struct image_fetcher *fetcher;
    struct server servers[SERVERS];
    struct thing things[THINGS];
    size_t things_len;
    struct err e;
    unsigned done;
    int rc;
    char why[512];
    struct image_fetched got;
    struct digest held;  /* requests for this blob are not answered */
    struct digest layer; /* the last that was told */
    unsigned layers_told, layers_verified;
    uint64_t timeout_ms;
    size_t holders; /* the first so many servers are listed as holders */
    bool closed[2 + SERVERS];
};

/* ---- servers ---- */

static const struct thing *thing_at(const struct fixture *f, struct str path)
{
    for (size_t i = 0; i < f->things_len; i++) {
        if (str_eqs(path, f->things[i].path)) {
            return &f->things[i];
        }
    }
    return NULL;
}

static void whole(struct http_req *req, int status, const struct thing *t, uint64_t from,
                  uint64_t n, bool wrong)
{
    char *copy = malloc(n); /* faults are the fetcher's */
    assert_non_null(copy);
    memcpy(copy, t->body.data + from, n);
    if (wrong) {
        copy[n / 2] ^= 1;
    }
    http_res_send(req, status, t->type, copy, n);
    free(copy);
}

static void part(struct http_req *req, int status, const struct thing *t, uint64_t from, uint64_t n)
{
    http_res_begin(req, status, t->type, NULL, NULL);
    (void)http_res_write(req, t->body.data + from, n);
    http_res_abort(req);
}

static bool refused(struct server *s, struct http_req *req)
{
    struct str given = http1_header(http_req_head(req), "Authorization");
    if (s->mode == BASIC && !str_eqs(given, "Basic am9lOnNlY3JldA==")) {
        http_res_header(req, "WWW-Authenticate", "Basic realm=\"x\"");
        http_res_send(req, 401, NULL, NULL, 0);
        return true;
    }
    if (s->mode == BEARER && !str_eqs(given, "Bearer a.token")) {
        http_res_headerf(req, "WWW-Authenticate",
                         "Bearer realm=\"http://127.0.0.1:%u/token\",service=\"it\",scope=\"r:p\"",
                         s->port);
        http_res_send(req, 401, NULL, NULL, 0);
        return true;
    }
    return false;
}

static void token(struct server *s, struct http_req *req)
{
    const struct http1_head *head = http_req_head(req);
    s->tokens++;
    bool ok = str_eqs(http1_header(head, "Authorization"), "Basic am9lOnNlY3JldA==") &&
              str_eqs(head->query, "account=joe&service=it&scope=r%3Ap");
    http_res_send(req, ok ? 200 : 403, "application/json", "{\"token\":\"a.token\"}", 19);
}

static void blob(struct server *s, struct http_req *req, const struct thing *t)
{
    struct str range = http1_header(http_req_head(req), "Range");
    uint64_t from = 0;
    uint64_t n = t->body.len;
    int status = 200;
    s->blobs++;
    bool breaks =
        s->mode == BREAKS ||
        (s->broken == 0 && (s->mode == BREAKS_ONE || s->mode == NO_RANGE || s->mode == BAD_RANGE));
    if (range.p != NULL) {
        s->ranged++;
    }
    if (range.p != NULL && s->mode != NO_RANGE) {
        assert_int_equal(image_range_parse(range, t->body.len, &from, &n), 0);
        status = 206;
        http_res_headerf(req, "Content-Range", "bytes %llu-%llu/%zu",
                         (unsigned long long)from + (s->mode == BAD_RANGE),
                         (unsigned long long)(from + n - 1), t->body.len);
    }
    if (s->mode == REFUSES) {
        assert_non_null(http1_header(http_req_head(req), IMAGE_CAN_WAIT_HEADER).p);
        http_res_header(req, IMAGE_BUSY_HEADER, "yes");
        http_res_send(req, 429, NULL, NULL, 0);
    } else if (s->mode == FAILS) {
        http_res_send(req, 500, NULL, NULL, 0);
    } else if (breaks) {
        s->broken++;
        part(req, status, t, from, (n + 1) / 2);
    } else if (s->mode == SHORT) {
        whole(req, status, t, from, n - 1, false);
    } else if (s->mode == LONG) {
        http_res_begin(req, status, t->type, NULL, NULL);
        for (int i = 0; i < 4; i++) {
            (void)http_res_write(req, t->body.data, t->body.len);
        }
        http_res_end(req);
    } else {
        whole(req, status, t, from, n, s->mode == WRONG);
    }
}

static void work_done(uv_timer_t *timer)
{
    struct server *s = timer->data;
    const struct thing *t = thing_at(s->f, http_req_head(s->held)->path);
    whole(s->held, 200, t, 0, t->body.len, false);
}

static void held_gone(void *arg, bool aborted)
{
    struct server *s = arg;
    s->held = NULL;
    uv_timer_stop(&s->work);
}

static void work(struct server *s, struct http_req *req)
{
    s->held = req;
    http_req_set_arg(req, s, held_gone);
    uv_timer_start(&s->work, work_done, WORK_MS, 0);
}

static void on_request(void *arg, struct http_req *req)
{
    struct server *s = arg;
    const struct http1_head *head = http_req_head(req);
    const struct thing *t = thing_at(s->f, head->path);
    char held[DIGEST_TEXT_CAP];
    s->asked++;
    s->leaks += s->mode != BASIC && s->mode != BEARER && !str_eqs(head->path, "/token") &&
                http1_header(head, "Authorization").p != NULL;
    if (str_eqs(head->path, "/token")) {
        token(s, req);
    } else if (s->mode == DEAF || (s->f->held.algo != DIGEST_NONE &&
                                   str_ends(head->path, digest_format(&s->f->held, held)))) {
        return;
    } else if (refused(s, req)) {
        return;
    } else if (t == NULL || s->mode == ABSENT) {
        http_res_send(req, 404, NULL, NULL, 0);
    } else if (s->mode == BUSY && s->asked <= 2) {
        http_res_send(req, 503, NULL, NULL, 0);
    } else if (s->mode == BUSY_LONG && strstr(t->path, "/manifests/") != NULL) {
        work(s, req);
    } else if (strstr(t->path, "/manifests/") != NULL) {
        whole(req, 200, t, 0, t->body.len, s->mode == WRONG);
    } else if (s->mode == LOOP) {
        http_res_header(req, "Location", t->path);
        http_res_send(req, 307, NULL, NULL, 0);
    } else if (s->mode == ELSEWHERE) {
        http_res_headerf(req, "Location", "http://127.0.0.1:%u%s", s[1].port, t->path);
        http_res_send(req, 307, NULL, NULL, 0);
    } else {
        blob(s, req, t);
    }
}

static void start_server(struct fixture *f, struct server *s)
{
    struct sockaddr_in addr = { .sin_family = AF_INET };
    socklen_t len = sizeof(addr);
    static const struct http_server_options opt = { 0 };
    const struct http_server_handler handler = { .on_request = on_request, .arg = s };
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    addr.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    assert_int_equal(bind(fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    assert_int_equal(listen(fd, 64), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&addr, &len), 0);
    s->f = f;
    s->port = ntohs(addr.sin_port);
    assert_int_equal(http_server_start(&f->uv, fd, &opt, &handler, &s->http, &f->e), 0);
}

/* ---- fixture ---- */

static void store_closed(struct loop_owner *o)
{
    CONTAINER_OF(o, struct fixture, owner)->closed[1] = true;
}

static int setup(void **state)
{
    static struct fixture f;
    const struct image_fetcher_options opt = { .attempts_max = 4 };
    memset(&f, 0, sizeof(f));
    signal(SIGPIPE, SIG_IGN);
    snprintf(f.dir, sizeof(f.dir), "/tmp/agent-fetch-XXXXXX");
    assert_non_null(mkdtemp(f.dir));
    const struct image_store_options store = { .data_dir = f.dir };
    assert_int_equal(uv_loop_init(&f.uv), 0);
    assert_int_equal(loop_init(&f.loop, &f.uv), 0);
    loop_owner_init(&f.owner, &f.loop, store_closed);
    scope_init(&f.scope, &f.owner);
    assert_int_equal(image_store_open(&f.scope, &store, &f.store, &f.e), 0);
    f.client = http_client_start(&f.loop, NULL);
    f.fetcher = image_fetcher_new(&f.loop, f.store, f.client, &opt);
    for (size_t i = 0; i < SERVERS; i++) {
        start_server(&f, &f.servers[i]);
    }
    *state = &f;
    return 0;
}

static void note_closed(void *arg)
{
    *(bool *)arg = true;
}

static void turn_until(struct fixture *f, const bool *flag)
{
    while (!*flag) {
        uv_run(&f->uv, UV_RUN_ONCE);
    }
}

static void close_store(struct fixture *f)
{
    scope_end(&f->scope);
    loop_owner_close(&f->owner);
    turn_until(f, &f->closed[1]);
}

static int teardown(void **state)
{
    struct fixture *f = *state;
    close_store(f);
    http_client_close(f->client, note_closed, &f->closed[0]);
    for (size_t i = 0; i < SERVERS; i++) {
        http_server_close(f->servers[i].http, 0, note_closed, &f->closed[2 + i]);
    }
    uv_run(&f->uv, UV_RUN_DEFAULT);
    loop_close(&f->loop);
    uv_run(&f->uv, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&f->uv), 0);
    for (size_t i = 0; i < f->things_len; i++) {
        buf_release(&f->things[i].body);
    }
    assert_int_equal(sys_remove_tree(AT_FDCWD, f->dir, NULL), 0);
    return 0;
}

#define TEST_WITH_FETCHER(name) TEST_BETWEEN(name, setup, teardown)

/* ---- what there is to fetch ---- */

static struct image_descriptor offer(struct fixture *f, const char *repo, const char *kind,
                                     const char *type, const char *ref, const void *p, size_t n)
{
    struct thing *t = &f->things[f->things_len++];
    struct image_descriptor d = { .size = n };
    char text[DIGEST_TEXT_CAP];
    assert_true(f->things_len <= THINGS);
    digest_of(DIGEST_SHA256, p, n, &d.digest);
    str_copy(d.media_type, sizeof(d.media_type), str_of(type));
    snprintf(t->path, sizeof(t->path), "/v2/%s/%s/%s", repo, kind,
             ref != NULL ? ref : digest_format(&d.digest, text));
    t->type = type;
    buf_init(&t->body, BIG + 4096);
    assert_int_equal(buf_add(&t->body, p, n), 0);
    return d;
}

/* An image of two layers, the second one big. */
static struct digest offer_image(struct fixture *f, const char *repo, const char *tag,
                                 const char *what)
{
    static char big[BIG];
    AUTO_BUF struct buf text = BUF_INIT(8192);
    struct image_descriptor layers[2];
    char a[DIGEST_TEXT_CAP];
    char b[DIGEST_TEXT_CAP];
    for (size_t i = 0; i < sizeof(big); i++) {
        big[i] = (char)((i * 7 + i / 511) ^ (size_t)what[0]);
    }
    layers[0] = offer(f, repo, "blobs", IMAGE_TYPE_OCI_LAYER, NULL, what, strlen(what));
    layers[1] = offer(f, repo, "blobs", IMAGE_TYPE_OCI_LAYER, NULL, big, sizeof(big));
    buf_addf(&text,
             "{\"os\":\"linux\",\"architecture\":\"amd64\",\"rootfs\":{\"type\":\"layers\","
             "\"diff_ids\":[\"%s\",\"%s\"]}}",
             digest_format(&layers[0].digest, a), digest_format(&layers[1].digest, b));
    struct image_descriptor config =
        offer(f, repo, "blobs", IMAGE_TYPE_OCI_CONFIG, NULL, text.data, text.len);
    buf_reset(&text);
    assert_int_equal(image_manifest_write(&config, layers, 2, &text), 0);
    if (tag != NULL) {
        offer(f, repo, "manifests", IMAGE_TYPE_OCI_MANIFEST, tag, text.data, text.len);
    }
    return offer(f, repo, "manifests", IMAGE_TYPE_OCI_MANIFEST, NULL, text.data, text.len).digest;
}

static void on_fetched(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct fixture *f = arg;
    f->done++;
    f->rc = rc;
    f->got = *got;
    snprintf(f->why, sizeof(f->why), "%s", why);
}

static void on_layer(void *arg, const struct digest *blob, const struct digest *diff_id,
                     bool is_verified)
{
    struct fixture *f = arg;
    int AUTO_FD fd = image_store_blob_open(f->store, blob, NULL);
    assert_true(fd >= 0);
    assert_true(digest_eq(blob, diff_id)); /* the layers here are not compressed */
    f->layer = *blob;
    f->layers_told++;
    f->layers_verified += is_verified;
}

static int start(struct fixture *f, const char *repo, const struct digest *d, const char *tag,
                 size_t sources, struct image_fetch **ret)
{
    struct image_source s[SERVERS];
    memset(s, 0, sizeof(s));
    for (size_t i = 0; i < sources; i++) {
        s[i].target = (struct http_target){ .host = "127.0.0.1", .port = f->servers[i].port };
        s[i].user = "joe";
        s[i].password = "secret";
    }
    const struct image_fetch_request req = {
        .repository = repo,
        .digest = d != NULL ? *d : (struct digest){ 0 },
        .tag = tag,
        .sources = s,
        .sources_len = sources,
        .timeout_ms = f->timeout_ms,
        .on_layer = { on_layer, f },
    };
    return image_fetch_start(f->fetcher, &req, on_fetched, f, ret, &f->e);
}

static int fetch(struct fixture *f, const char *repo, const struct digest *d, const char *tag,
                 size_t sources)
{
    unsigned before = f->done;
    assert_int_equal(start(f, repo, d, tag, sources, NULL), 0);
    assert_int_equal(f->done, before); /* not inside the call */
    while (f->done == before) {
        uv_run(&f->uv, UV_RUN_ONCE);
    }
    assert_int_equal(f->done, before + 1);
    return f->rc;
}

static bool is_here(struct fixture *f, const char *repo, const struct digest *d, const char *tag)
{
    struct image_resolved *image = NULL;
    struct image_ref ref = { .digest = d != NULL ? *d : (struct digest){ 0 } };
    str_copy(ref.repository, sizeof(ref.repository), str_of(repo));
    str_copy(ref.tag, sizeof(ref.tag), str_of(tag));
    int r = image_store_resolve_now(f->store, &ref, &image, NULL);
    bool all = r == 0 && image->layers_len == 2 && image->size > BIG;
    for (size_t i = 0; all && i < image->layers_len; i++) {
        AUTO_BUF struct buf text = BUF_INIT(BIG + 1);
        all = image_blob_load(f->store, &image->layers[i].digest, BIG, &text, NULL) == 0;
    }
    image_resolved_free(image);
    return all;
}

static unsigned uploads_left(struct fixture *f)
{
    char path[128];
    unsigned n = 0;
    snprintf(path, sizeof(path), "%s/blobs/uploads", f->dir);
    /* What is thrown away goes in the pool. */
    for (int i = 0; i < 200; i++) {
        uv_fs_t req;
        int found = uv_fs_scandir(&f->uv, &req, path, 0, NULL);
        uv_fs_req_cleanup(&req);
        n = (unsigned)found;
        if (n == 0) {
            break;
        }
        uv_run(&f->uv, UV_RUN_NOWAIT);
        usleep(1000);
    }
    return n;
}

/* ---- tests ---- */

TEST_WITH_FETCHER(by_digest_and_tag)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "a/b", "v1", "layer one");
    assert_int_equal(fetch(f, "a/b", &d, NULL, 1), 0);
    assert_true(is_here(f, "", &d, NULL));
    assert_int_equal(f->got.blobs, 3);
    assert_true(f->got.bytes > BIG);
    unsigned asked = f->servers[0].asked;
    /* All is here: nobody is asked. */
    assert_int_equal(fetch(f, "a/b", &d, "kept", 1), 0);
    assert_int_equal(f->servers[0].asked, asked);
    assert_true(is_here(f, "a/b", NULL, "kept"));
    assert_int_equal(f->got.blobs, 0);
    /* By tag, into another repository: only the manifest travels. */
    assert_int_equal(fetch(f, "a/b", NULL, "v1", 1), 0);
    assert_int_equal(f->servers[0].asked, asked + 1);
    assert_true(digest_eq(&f->got.digest, &d));
    assert_true(is_here(f, "a/b", NULL, "v1"));
    assert_int_equal(fetch(f, "a/b", NULL, "v2", 1), -ENOENT);
    assert_int_equal(uploads_left(f), 0);
}

/* A file that went behind the store's back comes again. */
TEST_WITH_FETCHER(a_lost_file)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "a", "v1", "layer one");
    struct digest layer;
    digest_of(DIGEST_SHA256, "layer one", 9, &layer);
    assert_int_equal(fetch(f, "a", &d, NULL, 1), 0);
    image_blob_unlink(f->store, &layer);
    assert_false(is_here(f, "", &d, NULL));
    assert_int_equal(fetch(f, "a", &d, NULL, 1), 0);
    assert_int_equal(f->got.blobs, 1);
    assert_true(is_here(f, "", &d, NULL));
}

TEST_WITH_FETCHER(an_index)
{
    struct fixture *f = *state;
    char a[DIGEST_TEXT_CAP];
    char text[2048];
    struct digest d = offer_image(f, "i", NULL, "for amd64");
    const struct thing *m = &f->things[f->things_len - 1];
    static const char form[] =
        "{\"schemaVersion\":2,\"mediaType\":\"" IMAGE_TYPE_OCI_INDEX "\",\"manifests\":["
        "{\"mediaType\":\"" IMAGE_TYPE_OCI_MANIFEST "\",\"digest\":\"%s\",\"size\":%zu,"
        "\"platform\":{\"os\":\"linux\",\"architecture\":\"%s\"}}]}";
    snprintf(text, sizeof(text), form, digest_format(&d, a), m->body.len, "amd64");
    struct digest i =
        offer(f, "i", "manifests", IMAGE_TYPE_OCI_INDEX, NULL, text, strlen(text)).digest;
    assert_int_equal(fetch(f, "i", &i, "x", 1), 0);
    assert_true(is_here(f, "i", NULL, "x"));
    assert_true(digest_eq(&f->got.digest, &i));
    snprintf(text, sizeof(text), form, digest_format(&d, a), m->body.len, "arm64");
    i = offer(f, "i", "manifests", IMAGE_TYPE_OCI_INDEX, NULL, text, strlen(text)).digest;
    assert_int_equal(fetch(f, "i", &i, NULL, 1), -ENOTSUP);
    assert_non_null(strstr(f->why, "arm64"));
}

TEST_WITH_FETCHER(several_sources)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "s", NULL, "spread");
    assert_int_equal(fetch(f, "s", &d, NULL, 3), 0);
    assert_true(is_here(f, "", &d, NULL));
    for (size_t i = 0; i < SERVERS; i++) {
        assert_int_equal(f->servers[i].blobs, 1);
    }
    /* Two that do not have it, one that is busy at first. */
    struct digest e = offer_image(f, "s", NULL, "other");
    f->servers[0].mode = ABSENT;
    f->servers[1].mode = ABSENT;
    f->servers[2].mode = BUSY;
    f->servers[2].asked = 0;
    assert_int_equal(fetch(f, "s", &e, NULL, 3), 0);
    assert_true(is_here(f, "", &e, NULL));
}

TEST_WITH_FETCHER(breaks_and_goes_on)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "r", NULL, "resumed");
    f->servers[0].mode = BREAKS;
    assert_int_equal(fetch(f, "r", &d, NULL, 1), 0);
    assert_true(is_here(f, "", &d, NULL));
    assert_true(f->servers[0].ranged > 5);
    /* Each byte came about once. */
    assert_true(f->got.bytes < BIG + BIG / 4);

    d = offer_image(f, "r", NULL, "again, whole");
    f->servers[0].mode = NO_RANGE;
    f->servers[0].broken = 0;
    assert_int_equal(fetch(f, "r", &d, NULL, 1), 0);
    assert_true(is_here(f, "", &d, NULL));

    /* One goes on at the wrong place: the other one does it. */
    d = offer_image(f, "r", NULL, "elsewhere");
    f->servers[0].mode = BAD_RANGE;
    f->servers[0].broken = 0;
    assert_int_equal(fetch(f, "r", &d, NULL, 2), 0);
    assert_true(is_here(f, "", &d, NULL));
    assert_int_equal(uploads_left(f), 0);
}

TEST_WITH_FETCHER(wrong_bytes)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "w", NULL, "wanted");
    f->servers[0].mode = WRONG;
    assert_int_equal(fetch(f, "w", &d, NULL, 1), -EBADMSG);
    assert_false(is_here(f, "", &d, NULL));
    assert_int_equal(fetch(f, "w", &d, NULL, 2), 0);
    assert_true(is_here(f, "", &d, NULL));
    /* A liar goes on where an honest one broke off: the blob is begun again with one of them. */
    d = offer_image(f, "w", NULL, "mixed");
    f->servers[0].mode = BREAKS_ONE;
    f->servers[0].broken = 0;
    assert_int_equal(fetch(f, "w", &d, NULL, 1), 0);
    d = offer_image(f, "w", NULL, "Mixed");
    f->servers[0].broken = 0;
    f->servers[1].mode = WRONG;
    f->servers[2].mode = ABSENT;
    assert_int_equal(fetch(f, "w", &d, NULL, 3), 0);
    assert_true(is_here(f, "", &d, NULL));
    assert_int_equal(uploads_left(f), 0);
}

TEST_WITH_FETCHER(too_little_too_much)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "l", NULL, "length");
    f->servers[0].mode = SHORT;
    assert_int_equal(fetch(f, "l", &d, NULL, 1), -EBADMSG);
    f->servers[0].mode = LONG;
    assert_int_equal(fetch(f, "l", &d, NULL, 1), -EBADMSG);
    assert_true(f->got.bytes < 2 * BIG);
    f->servers[0].mode = LOOP;
    assert_int_equal(fetch(f, "l", &d, NULL, 1), -EBADMSG);
    f->servers[0].mode = ABSENT;
    assert_int_equal(fetch(f, "l", &d, NULL, 1), -ENOENT);
    assert_int_equal(uploads_left(f), 0);
}

TEST_WITH_FETCHER(credentials)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "c", NULL, "basic");
    f->servers[0].mode = BASIC;
    assert_int_equal(fetch(f, "c", &d, NULL, 1), 0);
    assert_true(is_here(f, "", &d, NULL));
    d = offer_image(f, "c", NULL, "Token");
    f->servers[0].mode = BEARER;
    assert_int_equal(fetch(f, "c", &d, NULL, 1), 0);
    assert_true(is_here(f, "", &d, NULL));
    assert_int_equal(f->servers[0].tokens, 1); /* kept for the blobs */
    /* Sent elsewhere, it goes there without anything. */
    d = offer_image(f, "c", NULL, "redirected");
    f->servers[0].mode = ELSEWHERE;
    assert_int_equal(fetch(f, "c", &d, NULL, 1), 0);
    assert_true(is_here(f, "", &d, NULL));
    assert_int_equal(f->servers[1].leaks, 0);
    assert_true(f->servers[1].blobs > 0);
}

TEST_WITH_FETCHER(two_at_a_time)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "t", NULL, "shared");
    assert_int_equal(start(f, "t", &d, NULL, 1, NULL), 0);
    assert_int_equal(start(f, "t", &d, NULL, 2, NULL), 0);
    while (f->done < 2) {
        uv_run(&f->uv, UV_RUN_ONCE);
        assert_int_equal(f->rc, 0);
    }
    assert_int_equal(f->servers[0].blobs + f->servers[1].blobs, 3);
    assert_true(is_here(f, "", &d, NULL));
}

TEST_WITH_FETCHER(cancelled)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "x", NULL, "never");
    struct image_fetch *t = NULL;
    /* At every moment that the loop can stand at. */
    for (int turns = 0; turns < 40; turns++) {
        assert_int_equal(start(f, "x", &d, NULL, 1, &t), 0);
        unsigned before = f->done;
        for (int i = 0; i < turns && f->done == before; i++) {
            uv_run(&f->uv, UV_RUN_NOWAIT);
        }
        if (f->done == before) {
            image_fetch_cancel(t);
        }
    }
    f->servers[0].mode = DEAF;
    struct digest e = offer_image(f, "x", NULL, "deaf");
    unsigned before = f->done;
    assert_int_equal(start(f, "x", &e, NULL, 1, NULL), 0);
    for (int i = 0; i < 20; i++) {
        uv_run(&f->uv, UV_RUN_NOWAIT);
    }
    close_store(f);
    assert_int_equal(f->done, before); /* no call-back after the end of the scope */
    assert_int_equal(uploads_left(f), 0);
}

/* A registry that has to pull the image itself answers late: it is not given up after as many short
 * waits as there are attempts. */
TEST_WITH_FETCHER(slow_upstream)
{
    struct fixture *f = *state;
    struct server *s = &f->servers[0];
    struct digest d = offer_image(f, "slow", NULL, "slow");
    f->client->opt.response_timeout_ms = PATIENCE_MS;
    assert_int_equal(uv_timer_init(&f->uv, &s->work), 0);
    s->work.data = s;
    s->mode = BUSY_LONG;
    int rc = fetch(f, "slow", &d, NULL, 1);
    uv_close((uv_handle_t *)&s->work, NULL);
    assert_int_equal(rc, 0);
    assert_true(s->asked > 1);
}

TEST_WITH_FETCHER(bad_requests)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "b", NULL, "bad");
    assert_int_equal(start(f, "UPPER", &d, NULL, 1, NULL), -EINVAL);
    assert_int_equal(start(f, "../x", &d, NULL, 1, NULL), -EINVAL);
    assert_int_equal(start(f, "b", &d, "-x", 1, NULL), -EINVAL);
    assert_int_equal(start(f, "b", NULL, NULL, 1, NULL), -EINVAL);
    assert_int_equal(start(f, "b", &d, NULL, 0, NULL), -EINVAL);
    const struct image_header split = { "X", "a\r\nHost: evil" };
    uint16_t port = 0;
    int deaf = peer_deaf_port(AF_INET, &port);
    const struct image_source s = { .target = { .host = "127.0.0.1", .port = port },
                                    .headers = &split,
                                    .headers_len = 1 };
    const struct image_fetch_request req = {
        .repository = "b", .digest = d, .sources = &s, .sources_len = 1
    };
    assert_int_equal(image_fetch_start(f->fetcher, &req, on_fetched, f, NULL, &f->e), -EINVAL);
    /* Nobody is there. */
    f->servers[0].port = port;
    assert_int_equal(fetch(f, "b", &d, NULL, 1), -ECONNREFUSED);
    (void)close(deaf);
}

/* The second fetch finds the config and the first layer in the store. */
TEST_WITH_FETCHER(layers_are_told_before_the_image_is_whole)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "a", NULL, "early");
    struct digest first;
    digest_of(DIGEST_SHA256, "early", 5, &first);
    digest_of(DIGEST_SHA256, f->things[1].body.data, BIG, &f->held);
    for (unsigned i = 1; i <= 2; i++) {
        struct image_fetch *running = NULL;
        assert_int_equal(start(f, "a", &d, NULL, 1, &running), 0);
        while (f->layers_told < i && f->done == 0) {
            uv_run(&f->uv, UV_RUN_ONCE);
        }
        assert_int_equal(f->done, 0);
        assert_int_equal(f->layers_told, i);
        assert_int_equal(f->layers_verified, 1); /* only by the fetch that downloaded it */
        assert_true(digest_eq(&f->layer, &first));
        image_fetch_cancel(running);
    }
}

static size_t list_holders(void *arg, const char *repository, const struct digest *d,
                           struct http_target ret[IMAGE_SOURCES_MAX])
{
    const struct fixture *f = arg;
    for (size_t i = 0; i < f->holders; i++) {
        ret[i] = (struct http_target){ .host = "127.0.0.1", .port = f->servers[i].port };
    }
    return f->holders;
}

static void turn_until_count(struct fixture *f, const unsigned *count, unsigned least)
{
    while (*count < least && f->done == 0) {
        uv_run(&f->uv, UV_RUN_ONCE);
    }
}

/* The first server refuses more often than attempts_max allows, and the second is of no use. The
 * third becomes a holder later. */
static void wait_for_a_new_holder(struct fixture *f, enum mode second)
{
    struct digest d = offer_image(f, "a", NULL, "tree");
    f->fetcher->opt.list_holders = list_holders;
    f->fetcher->opt.holders_arg = f;
    f->fetcher->opt.attempts_max = 1;
    f->holders = 2;
    f->servers[0].mode = REFUSES;
    f->servers[1].mode = second;
    assert_int_equal(start(f, "a", &d, NULL, 2, NULL), 0);
    turn_until_count(f, &f->servers[0].blobs, 2 * 3);
    assert_int_equal(f->done, 0);
    f->holders = 3;
    turn_until_count(f, &f->done, 1);
    assert_int_equal(f->rc, 0);
    assert_true(is_here(f, "", &d, NULL));
    assert_int_equal(f->servers[2].blobs, 3);
    assert_int_equal(f->fetcher->refused, 0);
}

TEST_WITH_FETCHER(a_failing_holder_does_not_end_the_wait_for_a_busy_one)
{
    wait_for_a_new_holder(*state, FAILS);
}

TEST_WITH_FETCHER(a_holder_of_wrong_bytes_stays_excluded_in_new_lists)
{
    struct fixture *f = *state;
    wait_for_a_new_holder(f, WRONG);
    assert_int_equal(f->servers[1].blobs, 3);
}

TEST_WITH_FETCHER(the_wait_ends_when_the_busy_holder_fails)
{
    struct fixture *f = *state;
    struct digest d = offer_image(f, "a", NULL, "gone");
    f->fetcher->opt.list_holders = list_holders;
    f->fetcher->opt.holders_arg = f;
    f->fetcher->opt.blobs_max = 1;
    f->servers[0].mode = REFUSES;
    assert_int_equal(start(f, "a", &d, NULL, 1, NULL), 0);
    /* All three blobs are small, so none waits behind the refused one. */
    turn_until_count(f, &f->fetcher->refused, 3);
    f->servers[0].mode = ABSENT;
    turn_until_count(f, &f->done, 1);
    assert_int_equal(f->rc, -ENOENT);
}

/* Starts a fetch whose first layer never comes, and returns when the big layer is in the store. */
static struct image_fetch *fetch_all_but_one_layer(struct fixture *f)
{
    struct digest d = offer_image(f, "a", NULL, "held");
    struct image_fetch *running = NULL;
    digest_of(DIGEST_SHA256, "held", 4, &f->held);
    assert_int_equal(start(f, "a", &d, NULL, 1, &running), 0);
    turn_until_count(f, &f->layers_told, 1);
    assert_int_equal(f->done, 0);
    return running;
}

TEST_WITH_FETCHER(the_timeout_ends_only_a_fetch_without_progress)
{
    struct fixture *f = *state;
    const uint64_t began_ms = loop_now_ms(&f->loop);
    f->timeout_ms = 1500;
    (void)fetch_all_but_one_layer(f);
    turn_until_count(f, &f->done, 1);
    assert_int_equal(f->rc, -ETIMEDOUT);
    assert_true((loop_now_ms(&f->loop) - began_ms) / f->timeout_ms >= 2);
}

TEST_WITH_FETCHER(the_blobs_of_a_fetch_outlast_the_grace_time)
{
    struct fixture *f = *state;
    struct image_fetch *running = fetch_all_but_one_layer(f);
    struct image_pruned pruned = { 0 };
    f->store->opt.grace_ms = 0;
    assert_int_equal(image_store_collect(f->store, false, 0, &pruned, &f->e), 0);
    assert_int_equal(pruned.blobs, 0);
    image_fetch_cancel(running);
    assert_int_equal(image_store_collect(f->store, false, 0, &pruned, &f->e), 0);
    assert_int_equal(pruned.blobs, 2);
}
