/* What cold starts cost: the line that is learned, and how it travels. */
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/rows.h"
#include "agent/routing/cold.h"
#include "common/rng.h"
#include "tests/lib/cases.h"

static const uint64_t mib = 1024 * 1024;

static void near(uint64_t got, uint64_t wanted, unsigned percent)
{
    uint64_t off = got > wanted ? got - wanted : wanted - got;

    if (off * 100 > wanted * percent) {
        fail_msg("%llu is not within %u %% of %llu", (unsigned long long)got, percent,
                 (unsigned long long)wanted);
    }
}

TEST(the_guess)
{
    const struct route_cold none = { .runs = 0 };

    const struct route_cold_line l = route_cold_fit(&none, ROUTE_COLD_AWAY);
    assert_int_equal(l.runs, 0);
    assert_int_equal(route_cold_us(&l, 0), 400000); /* of typical size */
    assert_int_equal(route_cold_us(&l, 30 * mib), 400000);
    const struct route_cold_line here = route_cold_fit(&none, ROUTE_COLD_HERE);
    assert_true(route_cold_us(&here, 0) < route_cold_us(&l, 0));
    const struct route_cold_line worst = { UINT32_MAX, UINT32_MAX, 1 };
    assert_true(route_cold_us(&worst, UINT64_MAX) <= INT64_MAX);
}

TEST(a_node_is_learned)
{
    static const struct {
        uint64_t base_us, mib_us;
    } nodes[] = { { 20000, 2000 }, { 800000, 90000 }, { 0, 10000 }, { 300000, 0 } };

    for (size_t k = 0; k < 4; k++) {
        struct route_cold c = { .runs = 0 };
        struct rng r;
        rng_init(&r, k);
        for (unsigned i = 0; i < 60; i++) {
            uint64_t m = 1 + rng_below(&r, 200);
            route_cold_add(&c, ROUTE_COLD_AWAY, m * mib, nodes[k].base_us + nodes[k].mib_us * m);
        }
        const struct route_cold_line l = route_cold_fit(&c, ROUTE_COLD_AWAY);
        assert_int_equal(l.runs, 60);
        near(route_cold_us(&l, 100 * mib), nodes[k].base_us + nodes[k].mib_us * 100, 5);
        near(route_cold_us(&l, 20 * mib), nodes[k].base_us + nodes[k].mib_us * 20, 25);
    }
}

/* Images of one size say nothing of the slope: then the guess's stays sensible. */
TEST(one_size_is_enough_for_that_size)
{
    struct route_cold c = { .runs = 0 };

    for (unsigned i = 0; i < 40; i++) {
        route_cold_add(&c, ROUTE_COLD_HERE, mib, 20000);
    }
    const struct route_cold_line l = route_cold_fit(&c, ROUTE_COLD_HERE);
    near(route_cold_us(&l, mib), 20000, 20);
    assert_true(route_cold_us(&l, 100 * mib) > 100000 && route_cold_us(&l, 100 * mib) < 1000000);
}

TEST(one_stall_is_not_believed)
{
    struct route_cold c = { .runs = 0 };

    for (unsigned i = 0; i < 30; i++) {
        route_cold_add(&c, ROUTE_COLD_AWAY, (1 + i % 5) * 20 * mib, 100000);
    }
    const struct route_cold_line before = route_cold_fit(&c, ROUTE_COLD_AWAY);
    route_cold_add(&c, ROUTE_COLD_AWAY, 60 * mib, UINT64_MAX);
    const struct route_cold_line after = route_cold_fit(&c, ROUTE_COLD_AWAY);
    assert_true(route_cold_us(&after, 60 * mib) < 2 * route_cold_us(&before, 60 * mib));
    /* A node that became slow for good is believed soon. */
    for (unsigned i = 0; i < 30; i++) {
        route_cold_add(&c, ROUTE_COLD_AWAY, (1 + i % 5) * 20 * mib, 10000000);
    }
    const struct route_cold_line slow = route_cold_fit(&c, ROUTE_COLD_AWAY);
    assert_true(route_cold_us(&slow, 60 * mib) > 7000000);
}

/* Whatever is measured, the figures stay in their ranges, and never below nothing. */
TEST(any_points)
{
    for (uint64_t seed = 0; seed < 200; seed++) {
        struct route_cold c = { .runs = 0 };
        struct rng r;
        rng_init(&r, seed);
        for (unsigned i = 0; i < 50; i++) {
            route_cold_add(&c, ROUTE_COLD_HERE, rng_u64(&r) >> rng_below(&r, 64),
                           rng_u64(&r) >> rng_below(&r, 64));
            const struct route_cold_line l = route_cold_fit(&c, ROUTE_COLD_HERE);
            assert_true(l.base_us <= ROUTE_COLD_BASE_MAX_US);
            assert_true(l.mib_us <= ROUTE_COLD_MIB_MAX_US);
            assert_true(route_cold_us(&l, mib) <= route_cold_us(&l, 2 * mib));
        }
    }
}

TEST(rows)
{
    AUTO_BUF struct buf b = BUF_INIT(4096);
    struct row_load l = { .slots_free = 3, .cold = { 123456, 7891, 42 } };
    struct row_load back;
    struct row_tag t = { .pushed_us = 5, .bytes = 77 };
    struct row_tag tag;

    row_write_node_load(&b, &l);
    assert_int_equal(row_parse_node_load(buf_str(&b), &back, NULL), 0);
    assert_int_equal(back.cold.base_us, 120000); /* two digits: not a new row for every run */
    assert_int_equal(back.cold.mib_us, 7800);
    assert_int_equal(back.cold.runs, 42);
    /* Release 0.1.0 does not say it; nonsense is as if it did not. */
    static const char *const others[] = {
        "{\"free\":1,\"mem\":2,\"wait\":3}",
        "{\"free\":1,\"mem\":2,\"wait\":3,\"cold\":1,\"colds\":1}",
        "{\"free\":1,\"mem\":2,\"wait\":3,\"cold\":-1,\"mib\":1,\"colds\":1}",
        "{\"free\":1,\"mem\":2,\"wait\":3,\"cold\":1,\"mib\":99999999,\"colds\":1}",
        "{\"free\":1,\"mem\":2,\"wait\":3,\"cold\":\"x\",\"mib\":1,\"colds\":1}",
    };
    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++) {
        assert_int_equal(row_parse_node_load(str_of(others[i]), &back, NULL), 0);
        assert_int_equal(back.slots_free, 1);
        assert_int_equal(back.cold.runs, 0);
    }
    /* A node that has measured nothing says nothing. */
    buf_reset(&b);
    l.cold.runs = 0;
    row_write_node_load(&b, &l);
    assert_null(strstr(buf_cstr(&b), "cold"));

    buf_reset(&b);
    t.digest.algo = DIGEST_SHA256;
    row_write_image_tag(&b, &t);
    assert_int_equal(row_parse_image_tag(buf_str(&b), &tag, NULL), 0);
    assert_int_equal(tag.bytes, 77);
    buf_reset(&b);
    t.bytes = 0;
    row_write_image_tag(&b, &t);
    assert_int_equal(row_parse_image_tag(buf_str(&b), &tag, NULL), 0);
    assert_int_equal(tag.bytes, 0);
}
