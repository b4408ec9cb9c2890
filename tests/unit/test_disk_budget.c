/* How a node divides its disk. */
#include "common/disk_budget.h"
#include "tests/lib/cases.h"

static struct disk_budget disk_with(uint64_t free_bytes)
{
    return (struct disk_budget){ 3200000000, free_bytes, 200000000 };
}

TEST(the_room_ends_a_margin_above_the_reserve)
{
    assert_int_equal(disk_budget_compute_room(disk_with(1000000000)), 700000000);
    assert_int_equal(disk_budget_compute_room(disk_with(300000000)), 0);
    assert_int_equal(disk_budget_compute_room(disk_with(0)), 0);
    assert_int_equal(disk_budget_compute_room((struct disk_budget){ 0 }), UINT64_MAX);
}

TEST(without_room_only_small_outputs_grow)
{
    assert_int_equal(disk_budget_compute_growth(disk_with(1000000000), 2000000000), 700000000);
    assert_int_equal(disk_budget_compute_growth(disk_with(160000000), 1000000), 9000000);
    assert_int_equal(disk_budget_compute_growth(disk_with(160000000), 10000000), 0);
}

TEST(ended_runs_keep_half_of_the_room_however_much_they_hold)
{
    assert_int_equal(disk_budget_compute_history(disk_with(1000000000), 0), 350000000);
    assert_int_equal(disk_budget_compute_history(disk_with(0), 1000000000), 350000000);
}

TEST(ended_runs_stay_on_a_disk_that_is_full_without_them)
{
    assert_int_equal(disk_budget_compute_history(disk_with(50000000), 100000000), UINT64_MAX);
}
