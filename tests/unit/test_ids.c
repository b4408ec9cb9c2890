#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/ids.h"
#include "common/insist.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"

TEST(ulid_text)
{
    struct ulid id;
    char text[ULID_TEXT_CAP];
    /* The specification's example time; the largest id. */
    assert_int_equal(ulid_parse(STR("01ARYZ6S41TSV4RRFFQ69G5FAV"), &id), 0);
    assert_true(ulid_ms(id) == 1469918176385);
    ulid_format(id, text);
    assert_string_equal(text, "01ARYZ6S41TSV4RRFFQ69G5FAV");
    assert_int_equal(ulid_parse(STR("01aryz6s41tsv4rrffq69g5fav"), &id), 0);
    ulid_format(id, text);
    assert_string_equal(text, "01ARYZ6S41TSV4RRFFQ69G5FAV");
    assert_int_equal(ulid_parse(STR("7ZZZZZZZZZZZZZZZZZZZZZZZZZ"), &id), 0);
    for (size_t i = 0; i < sizeof id.b; i++) {
        assert_int_equal(id.b[i], 0xff);
    }
    static const char *const bad[] = { "",
                                       "8ZZZZZZZZZZZZZZZZZZZZZZZZZ",
                                       "01ARYZ6S41TSV4RRFFQ69G5FA",
                                       "01ARYZ6S41TSV4RRFFQ69G5FAVX",
                                       "01ARYZ6S41TSV4RRFFQ69G5FAU",
                                       "01ARYZ6S41TSV4RRFFQ69G5FAI",
                                       "01ARYZ6S41TSV4RRFFQ69G5FA-" };
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(ulid_parse(str_of(bad[i]), &id), -EINVAL);
    }
    assert_int_equal(ulid_parse((struct str){ "01ARYZ6S41TSV4RRFFQ69G5FA\0", 26 }, &id), -EINVAL);
}

TEST(ulids_ascend_whatever_the_clock_does)
{
    struct ulid_gen g = { .node = 0xdeadbeef };
    struct ulid last = { .b = { 0 } };
    char last_text[ULID_TEXT_CAP] = "";
    struct rng r;
    uint64_t now = 1700000000000;
    rng_init(&r, test_seed("ulids_ascend"));
    assert_true(ulid_is_zero(last));
    for (int i = 0; i < 20000; i++) {
        char text[ULID_TEXT_CAP];
        struct ulid back;
        now = now + rng_below(&r, 3) - rng_below(&r, 3);
        struct ulid id = ulid_next(&g, now, rng_u64(&r));
        assert_true(ulid_cmp(id, last) > 0);
        assert_false(ulid_is_zero(id));
        ulid_format(id, text);
        assert_true(strcmp(text, last_text) > 0);
        assert_int_equal(ulid_parse(str_of(text), &back), 0);
        assert_true(ulid_eq(id, back));
        assert_int_equal(ulid_node(id), 0xdeadbeef);
        last = id;
        memcpy(last_text, text, sizeof text);
    }
}

TEST(a_full_millisecond_moves_on)
{
    struct ulid_gen g = { .node = 1, .last_ms = 1000, .last_tail = (UINT64_C(1) << 48) - 2 };
    struct ulid a = ulid_next(&g, 1000, 5);
    struct ulid b = ulid_next(&g, 1000, 5);
    assert_true(ulid_ms(a) == 1000);
    assert_true(ulid_ms(b) == 1001);
    assert_true(ulid_cmp(b, a) > 0);
}

/* A batch's runs have the ids behind its own, of one millisecond, and nobody else gets them. */
TEST(blocks_stand_together)
{
    for (uint64_t room = 0; room < 20; room++) {
        struct ulid_gen g = { .node = 1, .last_ms = 1000, .last_tail = (UINT64_C(1) << 48) - room };
        struct ulid first = ulid_block(&g, 1000, 5, 10);
        struct ulid last = ulid_plus(first, 10);
        struct ulid next = ulid_next(&g, 1000, 5);
        assert_true(ulid_ms(first) == ulid_ms(last) && ulid_cmp(first, last) < 0);
        assert_int_equal(ulid_behind(first, last), 10);
        assert_int_equal(ulid_behind(last, first), -1);
        assert_true(ulid_cmp(last, next) < 0);
    }
}

TEST(times)
{
    static const struct {
        const char *text;
        int64_t us;
    } t[] = {
        { "1970-01-01T00:00:00.000000Z", 0 },
        { "2026-11-23T08:36:23.123456Z", 1795422983123456 },
        { "2000-02-29T23:59:59.999999Z", 951868799999999 },
        { "9999-12-31T23:59:59.999999Z", 253402300799999999 },
    };
    char text[TIME_TEXT_CAP];
    int64_t us;
    for (size_t i = 0; i < ARRAY_LEN(t); i++) {
        assert_string_equal(time_format(t[i].us, text), t[i].text);
        assert_int_equal(time_parse(str_of(t[i].text), &us), 0);
        assert_true(us == t[i].us);
    }
    assert_string_equal(time_format(-5, text), "1970-01-01T00:00:00.000000Z");
    assert_string_equal(time_format(INT64_MAX, text), "9999-12-31T23:59:59.999999Z");
    assert_int_equal(time_parse(STR("2026-11-23T10:06:23.1+01:30"), &us), 0);
    assert_true(us == 1795422983100000);
    assert_int_equal(time_parse(STR("2026-11-23t08:36:23z"), &us), 0);
    assert_int_equal(time_parse(STR("2016-12-31T23:59:60Z"), &us), 0);
    assert_string_equal(time_format(us, text), "2017-01-01T00:00:00.000000Z");
    assert_int_equal(time_parse(STR("2026-11-23T08:36:23.123456789Z"), &us), 0);
    assert_true(us == 1795422983123456);
    static const char *const bad[] = {
        "",
        "2026-11-23",
        "2026-11-23T08:36:23",
        "2026-13-23T08:36:23Z",
        "2026-00-23T08:36:23Z",
        "2026-02-29T08:36:23Z",
        "2100-02-29T00:00:00Z",
        "2026-11-31T08:36:23Z",
        "2026-11-23T24:00:00Z",
        "2026-11-23T08:60:23Z",
        "2026-11-23T08:36:61Z",
        "2026-11-23T08:36:23.Z",
        "1969-12-31T23:59:59Z",
        "1970-01-01T00:00:00+00:01",
        "2026-11-23T08:36:23+24:00",
        "2026-11-23T08:36:23Zx",
        "9999-12-31T23:59:59-00:01",
        "+026-11-23T08:36:23Z",
        "2026-11-23T08:36:23+0100",
    };
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(time_parse(str_of(bad[i]), &us), -EINVAL);
    }
}

TEST(times_round_trip)
{
    struct rng r;
    rng_init(&r, test_seed("times_round_trip"));
    for (int i = 0; i < 50000; i++) {
        char text[TIME_TEXT_CAP];
        int64_t back;
        int64_t us = (int64_t)rng_below(&r, 253402300800000000);
        assert_int_equal(time_parse(str_of(time_format(us, text)), &back), 0);
        assert_true(us == back);
    }
}

TEST(ulid_as_uuid)
{
    static const char *const bad[] = {
        "",
        "01563e3a-b5d3-d676-4c61-efb99302bd5",
        "01563e3a-b5d3-d676-4c61-efb99302bd5b0",
        "01563e3ab5d3d6764c61efb99302bd5b",
        "01563e3a-b5d3-d676-4c61_efb99302bd5b",
        "01563e3ab-5d3-d676-4c61-efb99302bd5b",
        "01563e3a-b5d3-d676-4c61-efb99302bd5g",
        "01ARZ3NDEKTSV4RRFFQ69G5FAV",
    };
    char text[UUID_TEXT_CAP];
    struct ulid id;
    struct ulid read;

    assert_int_equal(ulid_parse(STR("01ARZ3NDEKTSV4RRFFQ69G5FAV"), &id), 0);
    ulid_format_uuid(id, text);
    assert_string_equal(text, "01563e3a-b5d3-d676-4c61-efb99302bd5b");
    assert_int_equal(ulid_parse_uuid(str_of(text), &read), 0);
    assert_true(ulid_eq(read, id));
    assert_int_equal(ulid_parse_uuid(STR("01563E3A-B5D3-D676-4C61-EFB99302BD5B"), &read), 0);
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(ulid_parse_uuid(str_of(bad[i]), &read), -EINVAL);
    }
    assert_true(ulid_eq(read, id));
}
