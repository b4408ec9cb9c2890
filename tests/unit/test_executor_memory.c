#include "agent/executor/memory.h"
#include "tests/lib/cases.h"

static const struct run_limits limits = { .memory_bytes = 512,
                                          .memory_reserve_bytes = 20,
                                          .memory_learned = 1 };

static void add(struct executor_memory *m, uint64_t all, uint64_t file, uint64_t shmem)
{
    const struct telemetry_reading r = { .has = TELEMETRY_HAS_MEMORY | TELEMETRY_HAS_MEMORY_STAT,
                                         .mem_bytes = all,
                                         .mem_file = file,
                                         .mem_shmem = shmem };
    executor_memory_add(m, &r);
}

TEST(page_cache_is_no_use_and_a_tmpfs_is)
{
    struct executor_memory m = { 0 };

    add(&m, 1000, 950, 30);
    assert_int_equal(m.used_bytes, 80);
    add(&m, 10, 0, 0); /* the files were removed */
    assert_int_equal(executor_memory_peak(&m, 1000), 80);
    assert_int_equal(executor_memory_peak(&m, 1500), 580); /* between two readings */
    add(&m, 10, 12, 0); /* the two files are not read at the same moment */
    assert_int_equal(m.used_bytes, 0);
}

static struct job_result ended(enum run_reason why, uint64_t used, uint64_t charged, bool no_room)
{
    const struct executor_memory_end end = { used, 3200, no_room };
    struct job_result r = { .reason = why, .usage = { .memory_peak_bytes = charged } };

    executor_memory_result(&limits, &end, &r);
    return r;
}

TEST(the_limit_doubles_up_to_the_ceiling)
{
    assert_int_equal(ended(RUN_REASON_EXIT, 100, 3200, false).memory_bytes, 512);
    assert_int_equal(ended(RUN_REASON_EXIT, 513, 513, false).memory_bytes, 1024);
    assert_int_equal(ended(RUN_REASON_EXIT, 3000, 3000, false).memory_bytes, 3200);
    assert_int_equal(ended(RUN_REASON_EXIT, 3000, 3000, false).memory_reserve_bytes, 20);
}

TEST(a_kill_tells_what_was_used)
{
    assert_int_equal(ended(RUN_REASON_OOM, 100, 3200, true).memory_reserve_bytes, 100);
    assert_int_equal(ended(RUN_REASON_OOM, 100, 100, false).memory_reserve_bytes, 100);
    assert_int_equal(ended(RUN_REASON_OOM, 100, 3190, false).memory_reserve_bytes, 3200);
    /* For lack of room it has not had the ceiling, so it is tried again. */
    assert_true(ended(RUN_REASON_OOM, 3200, 3200, true).memory_reserve_bytes < 3200);
}

TEST(a_full_heap_is_known_by_the_log)
{
    assert_true(executor_memory_heap_was_full(
        STR("Exception in thread \"main\" java.lang.OutOfMemoryError: Java heap space\n")));
    assert_true(executor_memory_heap_was_full(
        STR("FATAL ERROR: Reached heap limit Allocation failed - JavaScript heap out of memory")));
    assert_false(executor_memory_heap_was_full(
        STR("java.lang.OutOfMemoryError: unable to create native thread")));
    assert_false(executor_memory_heap_was_full(STR("")));
}
