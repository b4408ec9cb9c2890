/*
 * Submits at the wrong moment, on a node made of paper: two things that end one request come in one
 * turn of the loop. It is answered once.
 */
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include "agent/api/api.h"
#include "common/mem.h"
#include "tests/lib/cases.h"
#include "tests/lib/peer.h"
#include "tests/unit/paper_node.h"

static void start(struct paper *n)
{
    struct err e;
    int fd = paper_begin(n);
    run_init(&n->runs[0], (struct ulid){ { 1 } }, 1000000);
    n->runs_len = 1;
    (void)snprintf(n->dir, sizeof(n->dir), "/tmp/test_api_moments.XXXXXX");
    assert_non_null(mkdtemp(n->dir));
    n->node.dirs.spool = open(n->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    const struct api_options opt = { .node = &n->node, .listen_fd = fd };
    assert_int_equal(api_start(&opt, &n->api, &e), 0);
}

static void release(struct paper *n)
{
    while (!n->closed) {
        peer_turn(&n->peer, 0);
    }
    loop_close(&n->loop);
    peer_release(&n->peer);
    (void)close(n->node.dirs.spool);
    assert_int_equal(rmdir(n->dir), 0); /* no payload is left */
}

static void stop(struct paper *n)
{
    api_close(n->api, 0, on_closed, n);
    release(n);
}

static void gate_wait(uv_work_t *w)
{
    uv_sem_wait(w->data);
}

/* The body is too long, and in the same moment the disk is full. */
TEST(submit_too_much)
{
    enum { THREADS = 4, FIRST = 270000 };
    struct paper n;
    uv_sem_t gate;
    uv_work_t held[THREADS];
    struct rlimit before;
    char *body = calloc(1, 2 * (size_t)FIRST);
    start(&n);
    n.node.settings.http.max_body_bytes = FIRST + 10000;
    assert_int_equal(uv_sem_init(&gate, 0), 0);
    int fd = peer_dial(&n.peer);
    peer_say(&n.peer, fd,
             "POST /v1/jobs/encrypt/runs HTTP/1.1\r\nHost: localhost\r\n"
             "Transfer-Encoding: chunked\r\n\r\n84000\r\n");
    peer_turn(&n.peer, 20);
    for (int i = 0; i < THREADS; i++) {
        held[i].data = &gate;
        assert_int_equal(uv_queue_work(&n.peer.loop, &held[i], gate_wait, NULL), 0);
    }
    peer_say_n(&n.peer, fd, body, FIRST);
    peer_turn(&n.peer, 20);
    /* Both are there when the loop looks again, the bytes first. */
    assert_int_equal(write(fd, body, 20000), 20000);
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &before), 0);
    const struct rlimit full = { .rlim_cur = 4096, .rlim_max = before.rlim_max };
    (void)signal(SIGXFSZ, SIG_IGN);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &full), 0);
    for (int i = 0; i < THREADS; i++) {
        uv_sem_post(&gate);
    }
    usleep(50000);
    HAS(peer_hear(&n.peer, fd, "}\n"), "HTTP/1.1 413 ");
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &before), 0);
    (void)close(fd);
    stop(&n);
    uv_sem_destroy(&gate);
    free(body);
}

/* A store that stands still: the answers to two questions about one run come together. */
TEST(wait_slow)
{
    struct paper n;
    start(&n);
    n.replayed = true;
    n.foreign =
        true; /* of a run that the queue has, the store is not asked before the time is up */
    n.runs[0].state = RUN_RUNNING;
    int fd = peer_dial(&n.peer);
    peer_say(&n.peer, fd,
             "POST /v1/jobs/encrypt/runs HTTP/1.1\r\nHost: localhost\r\nPrefer: wait=1\r\n\r\n");
    while (n.submits == 0) {
        peer_turn(&n.peer, 0);
    }
    n.slow = true;
    while (list_empty(&n.pending) || n.pending.next->next == &n.pending) {
        peer_turn(&n.peer, 0);
    }
    n.runs[0].state = RUN_SUCCEEDED;
    paper_answers(&n);
    HAS(peer_hear(&n.peer, fd, "}\n"), "HTTP/1.1 200 ");
    (void)close(fd);
    stop(&n);
}

static void nothing(uv_work_t *w)
{
}

static void close_api(uv_work_t *w, int status)
{
    struct paper *n = w->data;
    api_close(n->api, 1000, on_closed, n);
}

/* The node stops, and in the same moment it is known that there is no output. */
TEST(logs_at_the_end)
{
    enum { THREADS = 4 };
    struct paper n;
    uv_sem_t gate;
    uv_work_t held[THREADS];
    uv_work_t closing = { .data = &n };
    start(&n);
    n.output_missing = true;
    assert_int_equal(uv_sem_init(&gate, 0), 0);
    for (int i = 0; i < THREADS; i++) {
        held[i].data = &gate;
        assert_int_equal(uv_queue_work(&n.peer.loop, &held[i], gate_wait, NULL), 0);
    }
    assert_int_equal(uv_queue_work(&n.peer.loop, &closing, nothing, close_api), 0);
    int fd = peer_dial(&n.peer);
    peer_say(&n.peer, fd,
             "GET /v1/runs/01000000000000000000000000/logs HTTP/1.1\r\nHost: localhost\r\n\r\n");
    peer_turn(&n.peer, 20);
    uv_sem_post(&gate); /* one thread does both, one after the other */
    usleep(50000);
    HAS(peer_hear(&n.peer, fd, "}\n"), "HTTP/1.1 503 ");
    for (int i = 1; i < THREADS; i++) {
        uv_sem_post(&gate);
    }
    (void)close(fd);
    release(&n);
    uv_sem_destroy(&gate);
}

/* Clients reset their connections while the pool jobs of their requests wait for a thread. The API
 * stays until the jobs have run; ASan sees a leak or a late call-back, rmdir() a payload. */
TEST(gone_while_the_pool_has_their_jobs)
{
    enum { THREADS = 4, PAYLOAD = 530000 };
    static const char *const requests[] = {
        "GET /v1/runs/01000000000000000000000000/output HTTP/1.1\r\n",
        "GET /v1/runs/01000000000000000000000000/logs?follow=1&tail=1 HTTP/1.1\r\n",
        "GET /v1/runs/01000000000000000000000000/files HTTP/1.1\r\n",
        "GET /v1/workers/" WORKER_ID "/logs HTTP/1.1\r\n",
        "POST /2015-03-31/functions/encrypt/invocations HTTP/1.1\r\n",
        "POST /v1/jobs/encrypt/runs HTTP/1.1\r\nPrefer: wait=9\r\nAccept: text/plain\r\n",
        "POST /v1/jobs/encrypt/runs HTTP/1.1\r\nContent-Length: 540000\r\n",
    };
    static const char payload[PAYLOAD];
    const struct linger reset = { .l_onoff = 1 };

    for (size_t r = 0; r < ARRAY_LEN(requests); r++) {
        struct paper n;
        uv_sem_t gate;
        uv_work_t held[THREADS];
        start(&n);
        n.runs[0].state = RUN_SUCCEEDED;
        n.runs[0].files_bytes = 1024;
        paper_writes(&n, "one\ntwo\n", true);
        assert_int_equal(uv_sem_init(&gate, 0), 0);
        for (int i = 0; i < THREADS; i++) {
            held[i].data = &gate;
            assert_int_equal(uv_queue_work(&n.peer.loop, &held[i], gate_wait, NULL), 0);
        }
        int fd = peer_dial(&n.peer);
        peer_say(&n.peer, fd, requests[r]);
        peer_say(&n.peer, fd, "Host: localhost\r\n\r\n");
        if (strstr(requests[r], "Content-Length") != NULL) {
            peer_say_n(&n.peer, fd, payload, PAYLOAD);
        }
        for (int i = 0; i < 5000 && n.peer.loop.active_reqs.count == THREADS; i++) {
            peer_turn(&n.peer, 1);
        }
        assert_int_equal(n.peer.loop.active_reqs.count, THREADS + 1);
        assert_int_equal(setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset)), 0);
        (void)close(fd);
        peer_turn(&n.peer, 10);
        api_close(n.api, 0, on_closed, &n);
        peer_turn(&n.peer, 10);
        assert_false(n.closed);
        for (int i = 0; i < THREADS; i++) {
            uv_sem_post(&gate);
        }
        release(&n);
        uv_sem_destroy(&gate);
    }
}

static int follow_output(struct paper *n)
{
    const int fd = peer_dial(&n->peer);

    n->runs[0].state = RUN_RUNNING;
    peer_say(&n->peer, fd,
             "GET /v1/runs/01000000000000000000000000/output?follow=1&attempt=1 HTTP/1.1\r\n"
             "Host: localhost\r\nConnection: close\r\n\r\n");
    HAS(peer_hear(&n->peer, fd, "\r\n\r\n"), "200 OK");
    return fd;
}

static void end_run(struct paper *n, uint64_t output_bytes)
{
    n->runs[0].state = RUN_SUCCEEDED;
    n->runs[0].output_bytes = output_bytes;
    tell(n, &n->runs[0]);
}

/* A pool job finds nothing. The run writes and ends before the loop gets that result. */
static void end_run_during_pool_job(bool output_missing)
{
    struct paper n;
    start(&n);
    n.output_missing = output_missing;
    const int fd = follow_output(&n);
    for (paper_reader = PAPER_ARMED; paper_reader != PAPER_HELD;) {
        peer_turn(&n.peer, 1);
    }
    paper_writes(&n, "hush", true);
    end_run(&n, 4);
    paper_reader = PAPER_FREE;
    HAS(peer_hear(&n.peer, fd, NULL), "hush\r\n0\r\n\r\n");
    (void)close(fd);
    stop(&n);
}

TEST(a_run_ends_while_its_follower_opens_the_output)
{
    end_run_during_pool_job(true);
}

TEST(a_run_ends_while_its_follower_reads)
{
    end_run_during_pool_job(false);
}

TEST(a_followed_output_that_is_not_here_does_not_look_complete)
{
    for (uint64_t output_bytes = 0; output_bytes < 2; output_bytes++) {
        struct paper n;
        start(&n);
        n.output_missing = true;
        const int fd = follow_output(&n);
        end_run(&n, output_bytes);
        assert_string_equal(peer_hear(&n.peer, fd, NULL), output_bytes == 0 ? "0\r\n\r\n" : "");
        (void)close(fd);
        stop(&n);
    }
}
