/* Lambda's Invoke API: names, errors, and the ends of workers' runs on a node made of paper. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/api/api.h"
#include "agent/api/api_invoke.h"
#include "tests/lib/cases.h"
#include "tests/lib/peer.h"
#include "tests/unit/paper_node.h"

#define ARN "arn:aws-cn:lambda:cn-north-1:123456789012:function:"
#define CALL "POST /2015-03-31/functions/thumb/invocations HTTP/1.1\r\nHost: localhost\r\n"

TEST(names)
{
    static const char *const good[][3] = {
        { "a", "a", "" },
        { "a:7", "a", "7" },
        { "function:7", "function", "7" },
        { "1:function:a", "a", "" },
        { "1:function:a:$LATEST", "a", "$LATEST" },
        { ARN "a", "a", "" },
        { ARN "a:7", "a", "7" },
    };
    static const char *const bad[] = {
        "",
        ":",
        "a:",
        ":7",
        "a:b:c",
        ARN,
        ARN ":7",
        ARN "a:7:8",
        "1:function:a:7:8",
        "arn:aws:s3:r:1:function:a",
        "arn:aws:lambda:r:1:layer:a",
    };
    struct str job;
    struct str qualifier;
    for (size_t i = 0; i < ARRAY_LEN(good); i++) {
        assert_true(api_invoke_name(str_of(good[i][0]), &job, &qualifier));
        assert_true(str_eqs(job, good[i][1]) && str_eqs(qualifier, good[i][2]));
    }
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_false(api_invoke_name(str_of(bad[i]), &job, &qualifier));
    }
}

TEST(revisions)
{
    uint32_t revision = 9;
    assert_int_equal(api_invoke_revision(STR("$LATEST"), STR(""), &revision, NULL), 0);
    assert_int_equal(revision, 0);
    assert_int_equal(api_invoke_revision(STR(""), STR("Qualifier=12"), &revision, NULL), 0);
    assert_int_equal(revision, 12);
    assert_int_equal(api_invoke_revision(STR("0"), STR(""), &revision, NULL), -ENOENT);
    assert_int_equal(api_invoke_revision(STR("4294967296"), STR(""), &revision, NULL), -ENOENT);
    assert_int_equal(api_invoke_revision(STR(""), STR("Qualifier=%z"), &revision, NULL), -EINVAL);
}

TEST(errors)
{
    AUTO_BUF struct buf body = BUF_INIT(4096);
    assert_string_equal(api_invoke_error(&body, 507, "disk_full", "\"").type, "ServiceException");
    assert_string_equal(buf_cstr(&body), "{\"Type\":\"Service\",\"message\":\"\\\"\"}");
    assert_int_equal(api_invoke_error(&body, 503, "queue_full", "").status, 429);
    assert_int_equal(api_invoke_error(&body, 409, "idempotency_in_flight", "").status, 429);
    assert_int_equal(api_invoke_error(&body, 503, "draining", "").status, 503);
    assert_int_equal(api_invoke_error(&body, 422, "no_match", "").status, 400);
}

/* Starts the API and a call that waits for its run. Returns the client's socket. */
static int call_begin(struct paper *n)
{
    const struct api_options opt = { .node = &n->node, .listen_fd = paper_begin(n) };
    run_init(&n->runs[0], (struct ulid){ { 1 } }, 1000000);
    n->runs_len = 1;
    assert_int_equal(api_start(&opt, &n->api, NULL), 0);
    int fd = peer_dial(&n->peer);
    peer_say(&n->peer, fd, CALL "X-Amz-Log-Type: Tail\r\nConnection: close\r\n\r\n");
    for (int i = 0; i < 5000 && list_empty(&n->watches); i++) {
        peer_turn(&n->peer, 1);
    }
    assert_false(list_empty(&n->watches));
    return fd;
}

static void call_end(struct paper *n, int fd)
{
    (void)close(fd);
    api_close(n->api, 0, on_closed, n);
    while (!n->closed) {
        peer_turn(&n->peer, 0);
    }
    loop_close(&n->loop);
    peer_release(&n->peer);
}

static void worker_fails(struct paper *n, const char *output)
{
    struct run *run = &n->runs[0];
    paper_writes(n, output, true);
    run->state = RUN_FAILED;
    run->reason = RUN_REASON_EXIT;
    run->exit_code = 1;
    run->start = RUN_START_WORKER;
    (void)snprintf(run->detail, sizeof run->detail, "TypeError: bad");
    tell(n, run);
}

TEST(the_error_of_a_handler_is_the_body)
{
    static const char *const rows[][2] = {
        { "{\"errorType\": \"TypeError\", \"trace\": []}",
          "\r\n\r\n{\"errorType\": \"TypeError\", \"trace\": []}" },
        { "{\"half\": ", "\"errorMessage\":\"the job exited with code 1: TypeError: bad\"" },
        { "", "\r\n\r\n{\"errorType\":\"Runtime.ExitError\"" },
    };
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct paper n;
        int fd = call_begin(&n);
        worker_fails(&n, rows[i][0]);
        char *got = peer_hear(&n.peer, fd, NULL);
        HAS(got, "HTTP/1.1 200 ");
        HAS(got, "X-Amz-Function-Error: Unhandled\r\n");
        HAS(got, "x-amzn-RequestId: 01000000-0000-0000-0000-000000000000\r\n");
        HAS(got, rows[i][1]);
        call_end(&n, fd);
    }
}

TEST(every_reason_has_words)
{
    for (int reason = 0; reason < RUN_REASON_COUNT; reason++) {
        struct paper n;
        int fd = call_begin(&n);
        struct run run = {
            .id = n.runs[0].id, .state = RUN_FAILED, .reason = (uint8_t)reason, .detail = "more"
        };
        tell(&n, &run);
        char *got = peer_hear(&n.peer, fd, NULL);
        HAS(got, "{\"errorType\":\"");
        HAS(got, ": more\"}");
        call_end(&n, fd);
    }
}

TEST(an_output_that_is_gone_is_no_empty_result)
{
    struct paper n;
    int fd = call_begin(&n);
    n.output_missing = true;
    n.runs[0].state = RUN_SUCCEEDED;
    n.runs[0].output_bytes = 1;
    tell(&n, &n.runs[0]);
    HAS(peer_hear(&n.peer, fd, NULL), "HTTP/1.1 410 ");
    call_end(&n, fd);
}

/* The sanitizer sees what is freed too early or never. */
TEST(the_server_closes_during_the_wait_or_the_read)
{
    struct paper n;
    call_end(&n, call_begin(&n));
    int fd = call_begin(&n);
    worker_fails(&n, "{}");
    call_end(&n, fd);
}
