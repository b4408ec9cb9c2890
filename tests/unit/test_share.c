/* How nodes divide the places of a job between them. */
#include <string.h>

#include "agent/runs/share.h"
#include "common/insist.h"
#include "common/rng.h"
#include "tests/lib/cases.h"

TEST(what_is_told_is_read)
{
    struct share_use in[SHARE_JOBS_MAX];
    struct share_use out[SHARE_JOBS_MAX];
    struct buf text = BUF_INIT(SHARE_BYTES);
    static const char *const odd[] = { "",
                                       "7",
                                       "[]",
                                       "{",
                                       "{\"x\":[1,1]}",
                                       "{\"00000001\":1}",
                                       "{\"00000001\":[-1,1]}",
                                       "{\"00000001\":[1]}",
                                       "{\"00000001\":[4294967296,0]}" };

    for (uint32_t i = 0; i < SHARE_JOBS_MAX; i++) {
        in[i] = (struct share_use){ UINT32_MAX - i, 1000 + i, i % 2 != 0 };
    }
    share_uses_write(&text, in, SHARE_JOBS_MAX);
    assert_int_equal(buf_error(&text), 0);
    assert_int_equal(share_uses_parse(buf_str(&text), out), SHARE_JOBS_MAX);
    for (size_t i = 0; i < SHARE_JOBS_MAX; i++) {
        assert_int_equal(in[i].job, out[i].job);
        assert_int_equal(in[i].active, out[i].active);
        assert_int_equal(in[i].wants, out[i].wants);
    }
    assert_false(share_uses_truncated(buf_str(&text)));
    buf_reset(&text);
    share_uses_write(&text, in, SHARE_JOBS_MAX + 1);
    assert_int_equal(buf_error(&text), 0);
    assert_true(share_uses_truncated(buf_str(&text)));
    assert_int_equal(share_uses_parse(buf_str(&text), out), SHARE_JOBS_MAX);
    for (size_t i = 0; i < ARRAY_LEN(odd); i++) {
        assert_int_equal(share_uses_parse(str_of(odd[i]), out), 0);
    }
    buf_release(&text);
}

/* A cluster whose nodes know the same: what each starts together is never over the limit, and
 * nothing stays free that somebody wants. */
TEST(no_place_is_given_twice)
{
    struct rng g;

    rng_init(&g, 11);
    for (int round = 0; round < 20000; round++) {
        struct share_use now[12];
        uint32_t nodes = 1 + (uint32_t)rng_below(&g, ARRAY_LEN(now));
        uint32_t limit = 1 + (uint32_t)rng_below(&g, 20);
        uint32_t left = limit;
        uint64_t after = 0;
        uint64_t turn = rng_below(&g, 1000);
        bool wanted = false;
        for (uint32_t i = 0; i < nodes; i++) {
            now[i] =
                (struct share_use){ 1, (uint32_t)rng_below(&g, left + 1), rng_below(&g, 3) != 0 };
            left -= now[i].active;
            wanted |= now[i].wants;
        }
        for (uint32_t self = 0; self < nodes; self++) {
            struct share s = { 0 };
            for (uint32_t i = 0; i < nodes; i++) {
                share_add(&s, &now[i], i * 7919 % 1009);
            }
            uint32_t share = now[self].wants ? share_of(&s, limit, self * 7919 % 1009, turn) : 0;
            after += share > now[self].active ? share : now[self].active;
        }
        assert_true(after <= limit);
        assert_true(!wanted || left == 0 || after > limit - left);
    }
}

/* One place and three that want it: each has it in its turn. */
TEST(a_single_place_goes_round)
{
    unsigned had[3] = { 0 };

    for (uint64_t turn = 0; turn < 30; turn++) {
        for (uint32_t self = 0; self < 3; self++) {
            struct share s = { .len = 3, .v = { { 2, 0 }, { 0, 0 }, { 1, 0 } } };
            had[self] += share_of(&s, 1, self, turn);
        }
    }
    assert_int_equal(had[0], 10);
    assert_int_equal(had[1], 10);
    assert_int_equal(had[2], 10);
}
