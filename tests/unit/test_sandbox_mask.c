/* Secrets in a log, wherever its chunks end. */
#include <string.h>

#include "agent/sandbox/sandbox_mask.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

#define LONG "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_0123456789"

TEST(a_secret_is_masked_wherever_the_log_is_cut)
{
    static const struct {
        const char *secret, *log, *masked;
    } cases[] = {
        { "hunter22\n", "a hunter22 b hunter2\nhunter22", "a *** b hunter2\n***" },
        { "password123", "the password is password123.", "the password is ***." },
        { "abababab", "ababababab abababa", "*** abababa" },
        { LONG, "<" LONG ">", "<***>" },
        { "USER=somebody\r\nPASS=anything\r\n", "+ PASS=anything\n", "+ ***\n" },
        { "pg://me:hunter22@db/a", "pgsql://me:hunter22@db failed", "pgsql://***db failed" },
        { "machine a login b password hunter22", "with hunter22\n", "with ***\n" },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        const struct str log = str_of(cases[i].log);
        struct sandbox_mask *m = NULL;
        assert_int_equal(sandbox_mask_add(&m, STR("a"), str_of(cases[i].secret)), 0);
        for (size_t step = 1; step <= log.n; step++) {
            AUTO_BUF struct buf out = BUF_INIT(1024);
            for (size_t at = 0; at < log.n; at += step) {
                (void)buf_addstr(&out, sandbox_mask_feed(m, str_slice(log, at, step), false));
            }
            (void)buf_addstr(&out, sandbox_mask_feed(m, STR(""), true));
            assert_string_equal(buf_cstr(&out), cases[i].masked);
        }
        sandbox_mask_free(m);
    }
}

TEST(a_whole_line_is_not_held_back)
{
    struct sandbox_mask *m = NULL;

    assert_int_equal(sandbox_mask_add(&m, STR("a"), STR("123456\n654321")), 0);
    assert_true(str_eqs(sandbox_mask_feed(m, STR("123456\n654321\n5 %\r"), false), "***\n5 %\r"));
    sandbox_mask_free(m);
}

TEST(short_secrets_and_a_tasks_input_need_no_mask)
{
    struct sandbox_mask *m = NULL;

    assert_int_equal(sandbox_mask_add(&m, STR("a"), STR("1234567\n")), 0);
    assert_int_equal(sandbox_mask_add(&m, STR("iron.config"), STR(LONG)), 0);
    assert_null(m);
}
