/* A pool's orders: which machine settles which order, and the row that holds them. */
#include "agent/runs/pools/orders.h"
#include "tests/lib/cases.h"

#define NOW_MS UINT64_C(1800000000000)

static struct runs_orders orders, parsed;

static void begin_with_order(uint32_t machines)
{
    orders = (struct runs_orders){ .len = 0 };
    (void)runs_orders_add(&orders, machines, NOW_MS);
}

TEST(a_machine_settles_one_machine_of_the_oldest_order)
{
    begin_with_order(1);
    const uint64_t second = runs_orders_add(&orders, 2, NOW_MS);
    runs_orders_add_machine(&orders, 7, NOW_MS);
    runs_orders_add_machine(&orders, 7, NOW_MS);
    assert_int_equal(runs_orders_count_machines(&orders), 2);
    assert_false(runs_orders_fail(&orders, NOW_MS));
    assert_true(runs_orders_fail(&orders, second));
}

TEST(a_machine_that_restarts_or_was_cut_off_settles_nothing)
{
    begin_with_order(3);
    runs_orders_add_machine(&orders, 7, NOW_MS);
    runs_orders_remove_machine(&orders, 0, true, NOW_MS + 5000);
    runs_orders_add_machine(&orders, 7, NOW_MS);
    assert_int_equal(runs_orders_count_machines(&orders), 2);
    runs_orders_remove_machine(&orders, 0, false, NOW_MS + 6000);
    assert_int_equal(runs_orders_count_restarting(&orders, NOW_MS + 7000), 1);
    assert_int_equal(runs_orders_count_restarting(&orders, NOW_MS + 60000), 0);
    (void)runs_orders_add(&orders, 1, NOW_MS + 60000);
    runs_orders_add_machine(&orders, 7, NOW_MS);
    assert_int_equal(runs_orders_count_machines(&orders), 3);
}

TEST(a_machine_that_was_switched_off_settles_a_later_order)
{
    begin_with_order(1);
    runs_orders_add_machine(&orders, 7, NOW_MS);
    runs_orders_remove_machine(&orders, 0, true, NOW_MS + 5000);
    (void)runs_orders_add(&orders, 1, NOW_MS + 60000);
    runs_orders_add_machine(&orders, 7, NOW_MS);
    assert_int_equal(orders.len, 0);
}

TEST(an_order_is_late_after_its_timeout_or_a_failure)
{
    begin_with_order(1);
    assert_null(runs_orders_find_late(&orders, NOW_MS + 999, 1000));
    assert_non_null(runs_orders_find_late(&orders, NOW_MS + 1000, 1000));
    assert_true(runs_orders_fail(&orders, NOW_MS));
    assert_non_null(runs_orders_find_late(&orders, NOW_MS, 1000));
    assert_int_equal(runs_orders_count_machines(&orders), 1);
}

TEST(each_expired_order_doubles_the_pause_up_to_a_limit)
{
    static const uint64_t pauses_ms[] = { 1000, 2000, 4000, 6000 };
    uint64_t now_ms = NOW_MS;

    orders = (struct runs_orders){ .len = 0 };
    for (size_t i = 0; i < 100; i++) {
        (void)runs_orders_add(&orders, 1, now_ms);
        runs_orders_expire(&orders, now_ms + 999, 1000);
        assert_int_equal(orders.len, 1);
        runs_orders_expire(&orders, now_ms + 1000, 1000);
        assert_int_equal(orders.len, 0);
        now_ms += 1000 + pauses_ms[i < 3 ? i : 3];
        assert_int_equal(runs_orders_get_pause_end_ms(&orders, 1000), now_ms);
    }
}

TEST(the_useless_machines_of_one_order_are_one_failure_until_one_stays_fit)
{
    begin_with_order(3);
    for (uint32_t id = 1; id <= 3; id++) {
        runs_orders_add_machine(&orders, id, NOW_MS);
    }
    runs_orders_note_loss(&orders, 1, NOW_MS, 1000);
    assert_int_equal(orders.failure, RUNS_ORDER_MACHINE_GONE);
    runs_orders_note_fitness(&orders, 2, FITNESS_DISK, NOW_MS, 1000);
    runs_orders_note_fitness(&orders, 2, FITNESS_DISK, NOW_MS + 5000, 1000);
    runs_orders_note_loss(&orders, 2, NOW_MS + 5000, 1000);
    runs_orders_note_fitness(&orders, 3, FITNESS_ACTIVE, NOW_MS + 59000, 1000);
    assert_true(orders.failures == 1 && orders.failure == RUNS_ORDER_MACHINE_UNFIT);
    runs_orders_note_fitness(&orders, 3, FITNESS_ACTIVE, NOW_MS + 60000, 1000);
    assert_int_equal(runs_orders_get_pause_end_ms(&orders, 1000), 0);
}

TEST(the_longest_lists_fit_into_a_row_and_lose_no_order)
{
    AUTO_BUF struct buf row = BUF_INIT(16 * 1024);

    orders =
        (struct runs_orders){ .failures = 1000, .paused_ms = NOW_MS, .failure = 1, .fitness = 1 };
    for (uint32_t i = 0; i < 2 * RUNS_ORDERS_PRESENT_MAX; i++) {
        runs_orders_add_machine(&orders, UINT32_MAX - i, NOW_MS);
        if (i < 2 * RUNS_ORDERS_GONE_MAX) {
            runs_orders_remove_machine(&orders, 0, true, NOW_MS);
        }
    }
    for (unsigned i = 0; i < 3 * RUNS_ORDERS_MAX; i++) {
        assert_true(runs_orders_fail(&orders, runs_orders_add(&orders, 10, NOW_MS)));
    }
    runs_orders_write(&row, &orders);
    assert_int_equal(buf_error(&row), 0);
    assert_int_equal(runs_orders_parse(buf_str(&row), &parsed, NULL), 0);
    assert_int_equal(runs_orders_count_machines(&parsed), 30 * RUNS_ORDERS_MAX);
    assert_int_equal(parsed.present_len, RUNS_ORDERS_PRESENT_MAX);
    assert_int_equal(parsed.trials_len, RUNS_ORDERS_TRIALS_MAX);
    assert_int_equal(parsed.gone_len, RUNS_ORDERS_GONE_MAX);
    assert_memory_equal(parsed.present, orders.present, sizeof orders.present);
    assert_int_equal(parsed.gone[5].id, orders.gone[5].id);
    assert_int_equal(parsed.gone[5].at_s, NOW_MS / 1000);
    assert_true(parsed.gone[5].has_stopped && parsed.v[0].has_failed);
}
