/* The roster's rows as bytes, and the order in which nodes get replicas. */
#include <errno.h>

#include "agent/cluster/roster.h"
#include "common/rendezvous.h"
#include "tests/lib/cases.h"

static const uint32_t ids[] = { 11, 22, 33, 44, 55, 66 };

TEST(without_zones_the_order_is_the_rendezvous_order)
{
    const struct roster_nodes nodes = { .ids = ids, .len = 6 };
    uint32_t plain[6];
    uint32_t got[8];

    for (uint64_t key = 0; key < 200; key++) {
        assert_int_equal(rendezvous_pick(key, ids, 6, plain, 6), 6);
        assert_int_equal(roster_rank_nodes(&nodes, key, 0, SIZE_MAX, got, 8), 6);
        assert_memory_equal(got, plain, sizeof plain);
        assert_int_equal(roster_rank_nodes(&nodes, key, plain[0], SIZE_MAX, got, 8), 5);
        assert_memory_equal(got, plain + 1, 5 * sizeof plain[0]);
    }
}

TEST(replicas_go_to_other_zones_first)
{
    static const uint16_t zones[] = { 0, 0, 0, 3, 3, 3 };
    const struct roster_nodes nodes = { .ids = ids, .zones = zones, .len = 6 };
    unsigned first[6] = { 0 };
    uint32_t got[4];

    for (uint64_t key = 0; key < 300; key++) {
        assert_int_equal(roster_rank_nodes(&nodes, key, 11, 0, got, 4), 4);
        assert_true(got[0] > 33);
        assert_true((got[1] > 33) != (got[2] > 33));
        first[got[0] / 11 - 1]++;
    }
    assert_true(first[3] > 50 && first[4] > 50 && first[5] > 50);
}

TEST(a_row_is_read_as_it_was_written)
{
    AUTO_BUF struct buf out = BUF_INIT(ROSTER_ROW_BYTES);
    const uint64_t clock = UINT64_C(1790000000000) << 16 | 1; /* beyond what a double holds */
    const struct roster_row row = { ROSTER_LEAVING, false, 77, "eu-1", "10.0.0.1:7946", 4, clock,
                                    true,           7,     5,  6 };
    struct roster_row got;

    roster_row_write(&out, &row);
    assert_int_equal(roster_row_parse(buf_str(&out), &got, NULL), 0);
    assert_int_equal(got.state, ROSTER_LEAVING);
    assert_true(got.disk == 77 && got.is_restored && got.dropped_us == 5 && got.repaired_us == 6);
    assert_int_equal(got.job_clock, clock);
    assert_string_equal(got.zone, "eu-1");
    assert_string_equal(got.address, row.address);
    assert_int_equal(roster_row_parse(STR("{\"state\":\"asleep\"}"), &got, NULL), -EINVAL);
    assert_int_equal(roster_row_parse(STR("{}"), &got, NULL), -EINVAL);

    buf_reset(&out);
    roster_row_write(&out, &(struct roster_row){ .state = ROSTER_LEAVING, .is_runner = true });
    assert_string_equal(buf_cstr(&out), "{\"runner\":\"leaving\"}");
    assert_int_equal(roster_row_parse(buf_str(&out), &got, NULL), 0);
    assert_true(got.is_runner && got.state == ROSTER_LEAVING);
}
