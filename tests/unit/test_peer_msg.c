/* What nodes say to each other about runs: as text and back. */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/peer_msg.h"
#include "agent/runs/core/core.h"
#include "common/base64.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/rng.h"
#include "tests/lib/cases.h"

static struct run a_run(void)
{
    struct run r;
    struct ulid id = { .b = { 1, 2, 3 } };

    run_init(&r, id, 1700000000000000);
    run_set_text(r.image, sizeof(r.image), STR("a/b:1"));
    r.image_digest.algo = DIGEST_SHA256;
    run_set_text(r.entry_node, sizeof(r.entry_node), STR("n1"));
    return r;
}

TEST(an_offer_comes_through)
{
    AUTO_BUF struct buf text = BUF_INIT(PEER_MSG_MAX);
    struct job_problems problems;
    struct settings settings;
    struct job *job = NULL;
    struct run run = a_run();
    struct peer_offer o;
    struct err e = { .code = 0 };

    settings_defaults(&settings);
    assert_int_equal(job_parse(STR("{\"image\":\"a/b:1\",\"env\":{\"K\":\"\\u00e4\\n\"}}"),
                               JOB_ONE_OFF, STR(""), NULL, &settings, &job, &problems, &e),
                     0);
    run.payload_bytes = 5;
    run.policy.retries_max = 4;
    peer_write_run_offer(&text, &run, job, (struct str){ "\0ab\xff\n", 5 });
    assert_int_equal(peer_parse_run_offer(buf_str(&text), &o, &e), 0);
    assert_true(ulid_eq(o.run.id, run.id));
    assert_int_equal(o.run.policy.retries_max, 4);
    assert_string_equal(o.job->env.v[0], "K=\xc3\xa4\n");
    assert_true(o.has_payload);
    assert_memory_equal(o.payload, "\0ab\xff\n", 5);
    peer_free_run_offer(&o);
    /* A length that is not the run's. */
    run.payload_bytes = 6;
    buf_reset(&text);
    peer_write_run_offer(&text, &run, job, (struct str){ "12345", 5 });
    assert_int_equal(peer_parse_run_offer(buf_str(&text), &o, &e), -EINVAL);
    /* To be fetched. */
    buf_reset(&text);
    peer_write_run_offer(&text, &run, job, (struct str){ NULL, 0 });
    assert_int_equal(peer_parse_run_offer(buf_str(&text), &o, &e), 0);
    assert_false(o.has_payload);
    peer_free_run_offer(&o);
    /* One that is not queued, one without a digest. */
    run_move(&run, RUN_PLACED, 1);
    buf_reset(&text);
    peer_write_run_offer(&text, &run, job, (struct str){ NULL, 0 });
    assert_int_equal(peer_parse_run_offer(buf_str(&text), &o, &e), -EINVAL);
    job_free(job);
}

/* A document of DEL characters, each of which is written as six. */
static struct job *long_job(size_t dels, int *ret_rc)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_DOCUMENT_MAX);
    struct job_problems problems;
    struct settings settings;
    struct job *job = NULL;

    settings_defaults(&settings);
    (void)buf_adds(&text, "{\"image\":\"a/b:1\",\"command\":[\"");
    for (size_t i = 0; i < dels; i++) {
        (void)buf_adds(&text, i % 50000 == 49999 ? "\",\"" : "\x7f");
    }
    (void)buf_adds(&text, "\"]}");
    *ret_rc =
        job_parse(buf_str(&text), JOB_ONE_OFF, STR(""), NULL, &settings, &job, &problems, NULL);
    return job;
}

TEST(every_accepted_document_can_be_offered)
{
    AUTO_BUF struct buf text = BUF_INIT(PEER_MSG_MAX);
    struct run run = a_run();
    struct peer_offer o;
    int rc;

    assert_null(long_job(100000, &rc));
    assert_int_equal(rc, -E2BIG);
    struct job *job = long_job(87000, &rc);
    assert_int_equal(rc, 0);
    /* A submit may have added its call-back. */
    job->callbacks = mem_alloc(JOB_TRIGGERS_MAX + 1);
    assert_non_null(job->callbacks);
    memset(job->callbacks, ' ', JOB_TRIGGERS_MAX);
    memcpy(job->callbacks, "[]", 2);
    job->callbacks[JOB_TRIGGERS_MAX] = '\0';
    peer_write_run_offer(&text, &run, job, (struct str){ NULL, 0 });
    assert_int_equal(buf_error(&text), 0);
    assert_int_equal(peer_parse_run_offer(buf_str(&text), &o, NULL), 0);
    assert_int_equal(o.job->command.n, job->command.n);
    peer_free_run_offer(&o);
    job_free(job);
}

TEST(a_report_comes_through)
{
    AUTO_BUF struct buf text = BUF_INIT(PEER_MSG_MAX);
    char out[] = "output\0\xfe";
    char samples[] = "{\"samples\":[]}";
    struct peer_report r = { .run = a_run(), .uncharged = true };
    struct peer_report got;
    struct job_result result;
    struct err e = { .code = 0 };

    peer_write_attempt_report(&text, &r);
    assert_int_equal(peer_parse_attempt_report(buf_str(&text), &got, &e),
                     -EINVAL); /* still queued */
    run_move(&r.run, RUN_PLACED, 1);
    run_move(&r.run, RUN_PREPARING, 2);
    run_move(&r.run, RUN_RUNNING, 3);
    run_move(&r.run, RUN_FAILED, 4);
    r.run.reason = RUN_REASON_EXIT;
    r.run.exit_code = 42;
    run_set_text(r.run.detail, sizeof(r.run.detail), STR("why"));
    r.samples = (struct bytes){ samples, strlen(samples) };
    r.files[0] = (struct bytes){ out, sizeof(out) };
    buf_reset(&text);
    peer_write_attempt_report(&text, &r);
    assert_int_equal(peer_parse_attempt_report(buf_str(&text), &got, &e), 0);
    assert_int_equal(got.files[0].n, sizeof(out));
    assert_memory_equal(got.files[0].p, out, sizeof(out));
    assert_null(got.files[1].p);
    assert_string_equal(got.samples.p, samples);
    peer_convert_report_to_result(&got, &result);
    assert_int_equal(result.exit_code, 42);
    assert_int_equal(result.reason, RUN_REASON_EXIT);
    assert_true(result.uncharged);
    assert_string_equal(result.detail, "why");
    assert_int_equal(result.started_us, 3);
    peer_free_attempt_report(&got);
}

TEST(answers_and_questions_come_through)
{
    AUTO_BUF struct buf text = BUF_INIT(PEER_MSG_MAX);
    const struct peer_answer a = {
        .says = PEER_SAYS_BUSY, .slots_free = 3, .memory_free_bytes = 1000, .wait_us = 50
    };
    const struct peer_about v[2] = { { { .b = { 1 } }, 1, 2, true, 0, 0, false, true },
                                     { { .b = { 2 } }, 3, 4, false, 5, 6, true, false } };
    struct peer_answer got;
    struct peer_about back[2];
    size_t n = 0;
    struct err e = { .code = 0 };

    peer_answer_write(&text, &a);
    assert_int_equal(peer_answer_parse(buf_str(&text), &got, &e), 0);
    assert_int_equal(got.says, PEER_SAYS_BUSY);
    assert_int_equal(got.slots_free, 3);
    assert_int_equal(got.wait_us, 50);
    assert_int_equal(peer_answer_parse(STR("{\"answer\":\"perhaps\"}"), &got, &e), -EINVAL);
    assert_int_equal(peer_answer_parse(STR("[]"), &got, &e), -EINVAL);
    buf_reset(&text);
    peer_write_attempt_list(&text, v, 2);
    assert_int_equal(peer_parse_attempt_list(buf_str(&text), back, 2, &n, &e), 0);
    assert_int_equal(n, 2);
    assert_true(back[0].known);
    assert_int_equal(back[1].attempt, 4);
    assert_int_equal(back[1].open_round, 6);
    assert_true(back[1].is_unstarted);
    assert_true(back[0].is_refused && !back[1].is_refused);
    assert_int_equal(peer_parse_attempt_list(buf_str(&text), back, 1, &n, &e), -E2BIG);
    assert_int_equal(peer_parse_attempt_list(STR("{\"runs\":[{\"id\":\"x\"}]}"), back, 2, &n, &e),
                     -EINVAL);
}

TEST(the_longest_list_of_attempts_fits_into_a_response)
{
    static struct peer_about v[PEER_MSG_LIST_MAX];
    AUTO_BUF struct buf text = BUF_INIT(PEER_MSG_ANSWER_MAX);
    size_t n = 0;

    for (size_t i = 0; i < ARRAY_LEN(v); i++) {
        v[i] = (struct peer_about){ { { 1 } }, UINT32_MAX, RUN_ATTEMPT_MAX, .known = true };
    }
    peer_write_attempt_list(&text, v, ARRAY_LEN(v));
    assert_int_equal(buf_error(&text), 0);
    assert_int_equal(peer_parse_attempt_list(buf_str(&text), v, ARRAY_LEN(v), &n, NULL), 0);
    assert_int_equal(n, PEER_MSG_LIST_MAX);
}

TEST(base64_is_its_own_inverse)
{
    static const char *const texts[][2] = {
        { "", "" },        { "f", "Zg==" },        { "fo", "Zm8=" },
        { "foo", "Zm9v" }, { "foob", "Zm9vYg==" }, { "foobar", "Zm9vYmFy" }
    };
    struct rng r;

    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        AUTO_BUF struct buf out = BUF_INIT(100);
        assert_int_equal(base64_encode(&out, texts[i][0], strlen(texts[i][0])), 0);
        assert_string_equal(buf_cstr(&out), texts[i][1]); /* RFC 4648, section 10 */
    }
    rng_init(&r, 4648);
    for (int i = 0; i < 300; i++) {
        AUTO_BUF struct buf out = BUF_INIT(1000);
        uint8_t bytes[200];
        size_t n = (size_t)rng_below(&r, sizeof(bytes) + 1);
        char *back = NULL;
        size_t len = 0;
        for (size_t k = 0; k < n; k++) {
            bytes[k] = (uint8_t)rng_below(&r, 256);
        }
        assert_int_equal(base64_encode(&out, bytes, n), 0);
        assert_int_equal(base64_decode(buf_str(&out), &back, &len), 0);
        assert_int_equal(len, n);
        assert_memory_equal(back, bytes, n);
        mem_free(back);
    }
}
