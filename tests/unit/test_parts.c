/* What the parts of a node do that needs no whole node. */

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cluster/uv_cluster_internal.h"
#include "agent/supply/uv_supply_internal.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "tests/lib/calls.h"
#include "tests/lib/cases.h"

enum { BYTES = 600000, FIRST = 550000 };

struct world {
    struct calls calls;
    struct node node;
    struct cluster cluster;
    struct member there;
    struct loop_work holds; /* the pool's only thread, until something is in the pipe */
    int pipe[2];
    char dir[32];
    int dirfd;
    bool closed, came;
    int rc;
    char why[256];
};

static void owner_closed(struct loop_owner *o)
{
    CONTAINER_OF(o, struct world, node.owner)->closed = true;
}

static void hold_work(struct loop_work *w)
{
    char c;
    (void)!read(CONTAINER_OF(w, struct world, holds)->pipe[0], &c, 1);
}

static void hold_done(struct loop_work *w, int status)
{
}

static void on_fetched(void *arg, int rc, const char *why)
{
    struct world *w = arg;
    w->came = true;
    w->rc = rc;
    (void)str_copy(w->why, sizeof(w->why), str_of(why));
}

static struct world *world_new(void)
{
    struct world *w = calloc(1, sizeof(*w));
    assert_non_null(w);
    calls_start(&w->calls, NULL, false);
    strcpy(w->dir, "/tmp/agent-fetch-XXXXXX");
    assert_non_null(mkdtemp(w->dir));
    w->dirfd = open(w->dir, O_RDONLY | O_DIRECTORY);
    assert_int_equal(pipe(w->pipe), 0);
    w->node.loop = &w->calls.loop;
    w->node.cluster = &w->cluster;
    w->cluster.streams = w->calls.client;
    loop_owner_init(&w->node.owner, &w->calls.loop, owner_closed);
    scope_init(&w->node.scope, &w->node.owner);
    map_init(&w->cluster.names, 1, 1, 2);
    strcpy(w->there.host, "127.0.0.1");
    w->there.port = ntohs(w->calls.peer.addr.sin_port);
    assert_int_equal(map_add(&w->cluster.names, STR("there"), &w->there), 0);
    return w;
}

static void world_free(struct world *w)
{
    (void)scope_end(&w->node.scope);
    loop_owner_close(&w->node.owner);
    while (!w->closed) {
        peer_turn(&w->calls.peer, 0);
    }
    map_release(&w->cluster.names);
    calls_stop(&w->calls);
    assert_int_equal(unlinkat(w->dirfd, "file", 0) == 0, w->came && w->rc == 0);
    assert_int_equal(rmdir(w->dir), 0);
    (void)close(w->dirfd);
    (void)close(w->pipe[0]);
    (void)close(w->pipe[1]);
    free(w);
}

/* Asks for the file; the peer sends n bytes of it while the disk is busy, and closes. */
static void fetch(struct world *w, size_t n)
{
    static const char bytes[BYTES] = { 0 };
    int fd = -1;
    assert_int_equal(loop_work_start(&w->holds, &w->node.owner, hold_work, hold_done), 0);
    assert_non_null(peer_fetch_start(&w->node, &w->node.scope, "there", "/x", w->dirfd, "file",
                                     BYTES, on_fetched, w));
    while (fd < 0) {
        peer_turn(&w->calls.peer, 1);
        fd = accept4(w->calls.listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    }
    (void)peer_hear(&w->calls.peer, fd, "\r\n\r\n");
    peer_say(&w->calls.peer, fd, "HTTP/1.1 200 OK\r\nContent-Length: 600000\r\n\r\n");
    peer_say_n(&w->calls.peer, fd, bytes, n);
    (void)close(fd);
    peer_turn(&w->calls.peer, 50);
    assert_int_equal(w->came, n < BYTES); /* only success waits for the disk */
    assert_int_equal(write(w->pipe[1], "", 1), 1);
    while (!w->came) {
        peer_turn(&w->calls.peer, 1);
    }
}

TEST(a_payload_broken_off_while_the_disk_is_busy)
{
    struct world *w = world_new();
    fetch(w, FIRST);
    assert_true(w->rc < 0);
    assert_null(strstr(w->why, "writing"));
    world_free(w);
}

TEST(a_whole_payload)
{
    struct world *w = world_new();
    struct stat st;
    fetch(w, BYTES);
    assert_int_equal(w->rc, 0);
    assert_int_equal(fstatat(w->dirfd, "file", &st, 0), 0);
    assert_int_equal(st.st_size, BYTES);
    world_free(w);
}

/* Eleven values each. */
TEST(a_long_list_of_images)
{
    enum { IMAGES = 10000 };
    AUTO_BUF struct buf list = BUF_INIT(8 * 1024 * 1024);
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e = { 0 };
    (void)buf_adds(&list, "{\"images\":[");
    for (int i = 0; i < IMAGES; i++) {
        (void)buf_addf(&list, "%s{\"tag\":\"%d\"", i == 0 ? "" : ",", i);
        for (int k = 0; k < 9; k++) {
            (void)buf_addf(&list, ",\"%d\":1", k);
        }
        (void)buf_addc(&list, '}');
    }
    (void)buf_adds(&list, "]}");
    assert_int_equal(supply_list_parse(buf_str(&list), &doc, &e), 0);
    assert_int_equal(json_get(json_root(doc), "images")->count, IMAGES);
}

/* A push with the names of many files. */
TEST(a_condition_on_a_long_payload)
{
    static const char *const names[] = { "payload", "headers", "query", NULL };
    AUTO_BUF struct buf body = BUF_INIT(8 * 1024 * 1024);
    AUTO_BUF struct buf answer = BUF_INIT(1024);
    struct json_w w;
    struct trigger_hook h = { .when = NULL };
    struct err e = { 0 };
    assert_int_equal(trigger_compile_condition(STR("payload.ref == 'main'"), names, &h.when, &e),
                     0);
    (void)buf_adds(&body, "{\"ref\":\"main\",\"files\":[0");
    for (int i = 0; i < 100000; i++) {
        (void)buf_addf(&body, ",\"src/file/%08d.c\"", i);
    }
    (void)buf_adds(&body, "]}");
    const struct triggers_one one = { .item = &h, .common = &h.common };
    const struct triggers_input in = { .body = buf_str(&body) };
    json_w_init(&w, &answer, false);
    json_w_obj(&w);
    triggers_kind_hooks.test(&one, &in, &w);
    assert_non_null(strstr(buf_cstr(&answer), "\"would_fire\":true"));
    (void)trigger_free_condition(h.when);
}

static void on_text(void *arg, const struct answer_error *error, struct str text)
{
    *(enum answer_code *)arg = error != NULL ? error->code : ANSWER_OK;
}

/* It is an error, and not sent cut short. */
TEST(an_answer_that_does_not_fit)
{
    static const char piece[64 * 1024];
    struct world *w = world_new();
    struct node *n = &w->node;
    enum answer_code code = ANSWER_OK;
    list_init(&n->queries);
    struct query *q = query_new(n, on_text, &code);
    while (buf_add(&q->text, piece, sizeof(piece)) == 0) {
    }
    query_answer(q);
    assert_int_equal(code, ANSWER_INTERNAL);
    assert_true(list_empty(&n->queries));
    world_free(w);
}

TEST(a_caller_that_goes_ends_only_its_cancellable_queries)
{
    struct world *w = world_new();
    struct node *n = &w->node;
    enum answer_code gone = ANSWER_STARTING;
    enum answer_code stays = ANSWER_STARTING;
    list_init(&n->queries);
    n->parts = (const struct node_part *const[]){ NULL };
    struct query *reading = query_new_cancellable(n, on_text, &gone);
    struct query *writing = query_new(n, on_text, &gone);
    struct query *other = query_new_cancellable(n, on_text, &stays);
    query_forget(n, &gone);
    assert_true(scope_ended(scope_of(reading)));
    assert_false(scope_ended(scope_of(writing)));
    query_answer(writing);
    query_answer(other);
    assert_int_equal(gone, ANSWER_STARTING);
    assert_int_equal(stays, ANSWER_OK);
    assert_true(list_empty(&n->queries));
    world_free(w);
}

static int one_thread(void **state)
{
    return setenv("UV_THREADPOOL_SIZE", "1", 1);
}

TESTS_BETWEEN(one_thread, NULL)
