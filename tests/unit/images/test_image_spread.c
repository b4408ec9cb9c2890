/* The rules by which a holder admits members to large blobs, and a refused member asks again. */
#include "agent/image/spread.h"
#include "tests/lib/cases.h"

enum { NOW = 1000, APP = 7, OTHER_APP = 8, LATE = 99 };

/* Members 0, 1 and 2 take the repository's slots. Returns the id of the last. */
static uint64_t fill_slots(struct image_slots *s)
{
    uint64_t id = 0;

    for (uint64_t member = 0; member < IMAGE_RECEIVERS_MAX; member++) {
        id = image_slots_begin_transfer(s, APP, member, NOW);
        assert_int_not_equal(id, 0);
    }
    return id;
}

TEST(three_members_get_a_repository_at_a_time)
{
    struct image_slots s = { .last_id = 0 };
    const uint64_t id = fill_slots(&s);

    assert_int_equal(image_slots_begin_transfer(&s, APP, LATE, NOW), 0);
    assert_int_equal(image_slots_begin_transfer(&s, APP, 2, NOW), id); /* a second layer */
    assert_int_not_equal(image_slots_begin_transfer(&s, OTHER_APP, LATE, NOW), 0);
    image_slots_end_transfer(&s, id, false, NOW);
    assert_int_equal(image_slots_begin_transfer(&s, APP, LATE, NOW), 0);
    image_slots_end_transfer(&s, id, false, NOW);
    assert_int_not_equal(image_slots_begin_transfer(&s, APP, LATE, NOW), 0);
}

TEST(a_slot_lingers_after_a_complete_transfer)
{
    struct image_slots s = { .last_id = 0 };
    const uint64_t id = fill_slots(&s);
    const uint64_t next_ms = NOW + IMAGE_SLOT_LINGER_MS - 1;

    image_slots_end_transfer(&s, id, true, NOW);
    assert_int_equal(image_slots_begin_transfer(&s, APP, LATE, next_ms), 0);
    assert_int_equal(image_slots_begin_transfer(&s, APP, 2, next_ms), id);
    image_slots_end_transfer(&s, id, true, next_ms);
    assert_int_not_equal(image_slots_begin_transfer(&s, APP, LATE, next_ms + IMAGE_SLOT_LINGER_MS),
                         0);
}

TEST(slow_receivers_lose_their_slots)
{
    struct image_slots s = { .last_id = 0 };
    const uint64_t slow = fill_slots(&s);
    const uint64_t later_ms = NOW + IMAGE_SLOT_CREDIT_MS;

    assert_int_equal(image_slots_begin_transfer(&s, APP, LATE, later_ms - 1), 0);
    for (uint64_t i = 0; i < IMAGE_RECEIVERS_MAX; i++) {
        assert_int_not_equal(image_slots_begin_transfer(&s, APP, 10 + i, later_ms), 0);
    }
    image_slots_end_transfer(&s, slow, false, later_ms); /* frees no slot of another member */
    assert_int_equal(image_slots_begin_transfer(&s, APP, LATE, later_ms), 0);
}

/* Three members receive at that rate without end. Returns how long a fourth waits. */
static uint64_t measure_wait_ms(uint64_t bytes_per_s)
{
    struct image_slots s = { .last_id = 0 };
    const uint64_t last = fill_slots(&s);
    uint64_t now_ms = NOW;

    while (image_slots_begin_transfer(&s, APP, LATE, now_ms) == 0) {
        now_ms += IMAGE_RATE_MS;
        for (uint64_t i = 0; i < IMAGE_RECEIVERS_MAX; i++) {
            image_slots_note_progress(&s, last - i, bytes_per_s * IMAGE_RATE_MS / 1000, now_ms);
        }
    }
    return now_ms - NOW;
}

TEST(a_slot_is_kept_only_by_progress)
{
    assert_in_range(measure_wait_ms(50000), IMAGE_SLOT_CREDIT_MS, 10000);
    assert_int_equal(measure_wait_ms(IMAGE_SLOW_BYTES_PER_S), IMAGE_SLOT_HOLD_MS);
}

TEST(a_slow_transfer_tries_each_source_once_and_stays_with_the_fastest)
{
    static const uint64_t real[] = { 50000, 400000, 1, 60000 };
    uint64_t measured[4] = { 0 };
    size_t current = 0;
    unsigned moves = 0;

    for (unsigned i = 0; i < 100; i++) {
        measured[current] = real[current];
        const int next = image_spread_pick_faster_source(measured, 4, current, 0);
        moves += next >= 0;
        current = next >= 0 ? (size_t)next : current;
    }
    assert_true(current == 1 && moves == 4);
    assert_int_equal(image_spread_pick_faster_source(measured, 2, 0, 1U << 1), -1);
    assert_int_equal(image_spread_pick_faster_source((uint64_t[]){ 1 << 20, 0 }, 2, 0, 0), -1);
}

TEST(a_member_is_refused_when_all_slots_are_taken)
{
    struct image_slots s = { .last_id = 0 };

    for (uint64_t repository = 0; repository < IMAGE_SLOTS_MAX; repository++) {
        assert_int_not_equal(image_slots_begin_transfer(&s, repository, 1, NOW), 0);
    }
    assert_int_equal(image_slots_begin_transfer(&s, IMAGE_SLOTS_MAX, 1, NOW), 0);
}

TEST(a_refused_member_asks_each_holder_in_turn)
{
    uint64_t retry_ms[3] = { 0 };

    assert_int_equal(image_spread_pick_source(retry_ms, 3, 0, 0, NOW), 1);
    assert_int_equal(image_spread_pick_source(retry_ms, 3, 0, 1U << 1, NOW), 2);
    retry_ms[0] = image_spread_get_retry_ms(NOW, 0);
    retry_ms[2] = image_spread_get_retry_ms(NOW, UINT64_MAX);
    assert_int_equal(image_spread_pick_source(retry_ms, 3, 0, 1U << 1, NOW), -1);
    assert_int_equal(image_spread_pick_source(retry_ms, 3, 0, 1U << 1, retry_ms[0]), 0);
    assert_true(retry_ms[2] + IMAGE_RELIST_MS < NOW + IMAGE_SLOT_LINGER_MS);
}
