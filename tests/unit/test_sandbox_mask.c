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
        { "DB_PASSWORD=hunter2pass\nexport API_KEY=\"lowercase\"\nA='B 345678' # c\n",
          "+ export 'API_KEY=lowercase' hunter2pass B 345678", "+ export 'API_KEY=***' *** ***" },
        { "LOG_LEVEL=information\nHOST=db.internal\nSTRIPE=sk_1,2 34 # live\n",
          "information db.internal sk_1,2 34", "information db.internal ***" },
        { "{\"db\":{\"user\":\"somebody\",\"password\":\"hunter\\\"22\",\"pin\": 12345678}}",
          "somebody hunter\\\"22 12345678", "somebody *** ***" },
        { "db:\n  password: correct horse\n", "<correct horse>", "<***>" },
        { "Server=a;Pwd=hunter22;Port=1", "<hunter22>", "<***>" },
        { "postgres://somebody:password@db/a", "somebody, password", "somebody, ***" },
        { "db:5432:app:somebody:hunter:22\n", "+ P=hunter:22", "+ P=***" },
        { "somebody:hunter:22\n", "somebody hunter:22", "somebody ***" },
        { "LOGIN='somebody:password'\n", "somebody password", "somebody ***" },
        { "Bearer abcdefgh\n", "Bearer: abcdefgh", "Bearer: ***" },
        { "Authorization: basic abcdefgh\n", "<abcdefgh>", "<***>" },
        { "https://example.org/a\nsome sentence\n", "//example.org/a sentence",
          "//example.org/a sentence" },
        { "it's-a-pw", "'it'\\''s-a-pw' 'it'\"'\"'s-a-pw' it's-a-pw", "'***' '***' ***" },
        { LONG "'" LONG, "'" LONG "'\\''" LONG "'", "'***'" },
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
