/* Chat messages: safe text, and how many a week of failures causes. */
#include "agent/triggers/chat.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

enum { START_S = 1700000000, DAY_S = 86400, WEEK_S = 7 * DAY_S };

TEST(quoted_text_cannot_mention_or_format)
{
    static const char *const cases[][2] = {
        { "a_b_c *x* Größe", "`a_b_c *x* Größe`" },
        { "`@all <!here>\n# &lt;\\", "`'＠all ‹!here› # ＆lt;＼`" },
        { "[a](https://example.org)", "`[a](https[:]//example.org)`" },
        { "\xe2\x80\xa8x\xf0`", "` x '`" },
        { "", "`-`" },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        AUTO_BUF struct buf out = BUF_INIT(TRIGGER_CHAT_QUOTE_MAX);
        trigger_chat_quote_text(&out, str_of(cases[i][0]));
        assert_string_equal(buf_cstr(&out), cases[i][1]);
    }
}

TEST(a_detail_is_sent_only_if_no_program_can_have_written_it)
{
    for (enum run_reason reason = RUN_REASON_EXIT; reason < RUN_REASON_COUNT; reason++) {
        AUTO_BUF struct buf out = BUF_INIT(TRIGGER_CHAT_TEXT_MAX);
        const struct run run = { .state = RUN_FAILED,
                                 .reason = (uint8_t)reason,
                                 .detail = "hunter2" };
        trigger_chat_describe_run(&out, &run, "https://n1:7575");
        assert_int_equal(
            str_contains(buf_str(&out), "hunter2"),
            str_among(str_of(run_reason_name(reason)), "image no_match deadline secret missed"));
    }
}

TEST(a_long_text_is_cut_between_characters)
{
    AUTO_BUF struct buf out = BUF_INIT(TRIGGER_CHAT_QUOTE_MAX);
    char text[500];

    memset(text, '@', sizeof text);
    trigger_chat_quote_text(&out, (struct str){ text, sizeof text });
    assert_true(str_ends(buf_str(&out), "＠...`"));
}

/* Counts a week's messages for a job that fails for failing_s of each period_s. */
static unsigned count_callbacks(int64_t run_every_s, int64_t failing_s, int64_t period_s)
{
    struct trigger_chat_job job = { 0 };
    unsigned sent = 0;

    for (int64_t t = 0; t < WEEK_S; t += run_every_s) {
        const bool fails = t % period_s < failing_s;
        sent += trigger_chat_should_send_run_end(&job, fails ? RUN_FAILED : RUN_SUCCEEDED, fails,
                                                 START_S + t);
    }
    return sent;
}

static unsigned count_notices(int64_t failing_s, int64_t period_s, bool is_transient)
{
    struct trigger_chat_problem p = { 0 };
    unsigned sent = 0;

    for (int64_t t = 0; t < WEEK_S; t += 2) {
        p.is_transient = is_transient;
        if (!trigger_chat_update_problem_state(&p, t % period_s < failing_s, START_S + t)) {
            p = (struct trigger_chat_problem){ 0 };
        }
        sent += p.is_start_unsent || p.is_end_unsent;
        p.is_start_unsent = p.is_end_unsent = false;
    }
    return sent;
}

TEST(a_week_of_failures_fills_no_chat)
{
    assert_int_equal(count_callbacks(1, 1, 1), 9);
    assert_int_equal(count_callbacks(DAY_S, 1, 1), 7);
    assert_int_equal(count_callbacks(1, 1, 2), 4 + 7 * 24);
    assert_int_equal(count_notices(1, 1, false), 1);
    assert_int_equal(count_notices(2, 4, false), 3);
    assert_int_equal(count_notices(60, 7200, false), 7);
    assert_int_equal(count_notices(60, DAY_S, false), 14);
    assert_int_equal(count_notices(10, 60, true), 0);
}

TEST(other_ends_and_a_wrong_clock_hide_no_failure)
{
    struct trigger_chat_job job = { 0 };

    for (int i = 0; i < 20; i++) {
        (void)trigger_chat_should_send_run_end(&job, i < 10 ? RUN_SUCCEEDED : RUN_CANCELLED, true,
                                               START_S);
    }
    assert_true(trigger_chat_should_send_run_end(&job, RUN_FAILED, true, START_S));
    assert_true(trigger_chat_should_send_run_end(&job, RUN_FAILED, true, START_S - WEEK_S));
}

TEST(an_unsent_problem_is_kept_after_its_end)
{
    struct trigger_chat_problem p = { 0 };

    assert_true(trigger_chat_update_problem_state(&p, true, START_S));
    assert_true(trigger_chat_update_problem_state(&p, false, START_S + 1));
    assert_true(trigger_chat_update_problem_state(&p, false, START_S + WEEK_S));
    assert_true(p.is_start_unsent && p.is_end_unsent);
}

TEST(a_rate_limit_is_obeyed_in_seconds_and_the_wait_grows)
{
    assert_int_equal(trigger_chat_choose_retry_delay_s(0, 30, 0), 31);
    assert_int_equal(trigger_chat_choose_retry_delay_s(0, 2000, 9), 10);
    assert_int_equal(trigger_chat_choose_retry_delay_s(0, 0, 309), 10);
    assert_int_equal(trigger_chat_choose_retry_delay_s(600, 0, 309), 310);
}
