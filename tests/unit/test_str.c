#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/insist.h"
#include "common/str.h"
#include "tests/lib/cases.h"

TEST(slices)
{
    assert_true(str_eq(str_of(NULL), STR("")));
    assert_true(str_eqs(str_slice(STR("abcdef"), 2, 3), "cde"));
    assert_true(str_eqs(str_slice(STR("abc"), 2, SIZE_MAX), "c"));
    assert_int_equal(str_slice(STR("abc"), 9, 1).n, 0);
    assert_int_equal(str_slice((struct str){ NULL, 0 }, 1, 1).n, 0);
    assert_true(str_ieqs(STR("Content-LENGTH"), "content-length"));
    assert_false(str_ieqs(STR("Content-Lengt"), "content-length"));
    assert_false(str_ieqs(STR("content-length2"), "content-length"));
    assert_false(str_ieqs(STR("["), "{")); /* letters only */
    assert_true(str_cmp(STR("ab"), STR("abc")) < 0);
    assert_true(str_cmp(STR("b"), STR("abc")) > 0);
    assert_int_equal(str_cmp(STR("abc"), STR("abc")), 0);
    assert_true(str_starts(STR("abc"), "") && str_starts(STR("abc"), "ab") &&
                !str_starts(STR("a"), "ab"));
    assert_true(str_ends(STR("abc"), "") && str_ends(STR("abc"), "bc") &&
                !str_ends(STR("c"), "bc"));
    assert_true(str_eqs(str_trim(STR(" \t a b\r\n ")), "a b"));
    assert_int_equal(str_trim(STR(" \t ")).n, 0);
    assert_int_equal(str_find(STR("a.b.c"), '.'), 1);
    assert_int_equal(str_rfind(STR("a.b.c"), '.'), 3);
    assert_int_equal(str_find(STR(""), '.'), -1);
    assert_int_equal(str_rfind(STR("abc"), '.'), -1);
}

TEST(split_pieces)
{
    struct str rest = STR("a,,b");
    struct str piece;
    assert_true(str_split(&rest, ',', &piece) && str_eqs(piece, "a"));
    assert_true(str_split(&rest, ',', &piece) && str_eqs(piece, ""));
    assert_true(str_split(&rest, ',', &piece) && str_eqs(piece, "b"));
    assert_false(str_split(&rest, ',', &piece));
    rest = STR("");
    assert_false(str_split(&rest, ',', &piece));
}

TEST(copies)
{
    char dst[4];
    assert_int_equal(str_copy(dst, sizeof dst, STR("abc")), 0);
    assert_string_equal(dst, "abc");
    assert_int_equal(str_copy(dst, sizeof dst, STR("abcd")), -ENAMETOOLONG);
    assert_string_equal(dst, "");
    assert_int_equal(str_copy(dst, sizeof dst, (struct str){ "a\0b", 3 }), -EINVAL);
    assert_int_equal(str_copy(dst, sizeof dst, (struct str){ NULL, 0 }), 0);
}

TEST(integers)
{
    uint64_t u = 7;
    int64_t i = 7;
    static const char *const bad[] = { "", "+1", "-1", " 1", "1 ", "0x1", "1a", "١" };
    for (size_t n = 0; n < ARRAY_LEN(bad); n++) {
        assert_int_equal(str_u64(str_of(bad[n]), &u), -EINVAL);
    }
    assert_int_equal(str_u64(STR("18446744073709551616"), &u), -ERANGE);
    assert_int_equal(str_u64(STR("99999999999999999999999999x"), &u), -EINVAL);
    assert_int_equal(u, 7); /* untouched */
    assert_int_equal(str_u64(STR("18446744073709551615"), &u), 0);
    assert_true(u == UINT64_MAX);
    assert_int_equal(str_u64(STR("007"), &u), 0);
    assert_int_equal(u, 7);
    assert_int_equal(str_u64_in(STR("5"), 6, 9, &u), -ERANGE);
    assert_int_equal(str_u64_in(STR("9"), 6, 9, &u), 0);
    assert_int_equal(str_i64(STR("-9223372036854775808"), &i), 0);
    assert_true(i == INT64_MIN);
    assert_int_equal(str_i64(STR("9223372036854775807"), &i), 0);
    assert_true(i == INT64_MAX);
    assert_int_equal(str_i64(STR("9223372036854775808"), &i), -ERANGE);
    assert_int_equal(str_i64(STR("-9223372036854775809"), &i), -ERANGE);
    assert_int_equal(str_i64(STR("-"), &i), -EINVAL);
    assert_int_equal(str_i64(STR("--1"), &i), -EINVAL);
    assert_int_equal(str_hex_u64(STR("fFfFfFfFfFfFfFfF"), &u), 0);
    assert_true(u == UINT64_MAX);
    assert_int_equal(str_hex_u64(STR("10000000000000000"), &u), -ERANGE);
    assert_int_equal(str_hex_u64(STR("0x1"), &u), -EINVAL);
    assert_int_equal(str_hex_u64(STR(""), &u), -EINVAL);
}

TEST(sizes)
{
    static const struct {
        const char *text;
        uint64_t want;
    } good[] = {
        { "0", 0 },
        { "65536", 65536 },
        { "12B", 12 },
        { "64k", 65536 },
        { "64K", 65536 },
        { "64KiB", 65536 },
        { "64kb", 64000 },
        { "64KB", 64000 },
        { "10M", 10485760 },
        { "10MB", 10000000 },
        { "1.5GiB", 1610612736 },
        { "1.5 GiB", 1610612736 },
        { "2Ti", UINT64_C(2) << 40 },
        { "16777215T", UINT64_C(16777215) << 40 },
        { "0.5k", 512 },
        { "1.000001M", 1048577 },
    };
    static const char *const bad[] = { "",     "k",          "-1",  "1.",   ".5k",
                                       "1.5",  "1.5B",       "1e3", "1kk",  "1 ",
                                       "1  k", "1.1234567M", "one", "1,5M", "1P" };
    uint64_t v;
    for (size_t n = 0; n < ARRAY_LEN(good); n++) {
        assert_int_equal(str_size(str_of(good[n].text), &v), 0);
        assert_true(v == good[n].want);
    }
    for (size_t n = 0; n < ARRAY_LEN(bad); n++) {
        assert_int_equal(str_size(str_of(bad[n]), &v), -EINVAL);
    }
    assert_int_equal(str_size(STR("16777216T"), &v), -ERANGE);
    assert_int_equal(str_size(STR("18446744073709551616"), &v), -ERANGE);
}

TEST(durations)
{
    static const struct {
        const char *text;
        uint64_t want;
    } good[] = {
        { "250ms", 250 },
        { "10s", 10000 },
        { "5m", 300000 },
        { "1h30m", 5400000 },
        { "7d", 604800000 },
        { "10", 10000 },
        { "1.5", 1500 },
        { "0.0015", 1 },
        { "1.5h", 5400000 },
        { "0", 0 },
        { "1d2h3m4s5ms", 93784005 },
        { "10 s", 10000 },
        { "10 Seconds", 10000 },
        { "5 min", 300000 },
        { "5min", 300000 },
        { "1h 30m", 5400000 },
        { "1 hour 30 minutes", 5400000 },
        { "1w", 604800000 },
        { "2 weeks 1 day", 1296000000 },
        { "250 ms", 250 },
    };
    static const char *const bad[] = { "",     "s",      "10 ",        "1m1m",
                                       "1m1h", "1h30",   "1s2",        "-1s",
                                       "5M",   "1us",    " 1s",        "1 2",
                                       "1 2s", "1h,30m", "one minute", "1 millisecondsandmore" };
    uint64_t v;
    for (size_t n = 0; n < ARRAY_LEN(good); n++) {
        assert_int_equal(str_duration_ms(str_of(good[n].text), &v), 0);
        assert_true(v == good[n].want);
    }
    for (size_t n = 0; n < ARRAY_LEN(bad); n++) {
        assert_int_equal(str_duration_ms(str_of(bad[n]), &v), -EINVAL);
    }
    assert_int_equal(str_duration_ms(STR("18446744073709551615d"), &v), -ERANGE);
    assert_int_equal(str_duration_ms(STR("213503982334d14h"), &v), 0);
    assert_int_equal(str_duration_ms(STR("213503982334d15h"), &v), -ERANGE);
}

TEST(durations_are_written_plainly)
{
    static const struct {
        const char *text, *plain;
    } t[] = {
        { "5 min", "5m" },    { "1h 30m", "90m" },  { "1w", "7d" },    { "1 w", "7d" },
        { "10 s", "10s" },    { "10S", "10s" },     { "90m", "90m" },  { "1h30m", "1h30m" },
        { "1.5h", "1.5h" },   { "10", "10" },       { "0 min", "0s" }, { "250 ms", "250ms" },
        { "250MS", "250ms" }, { "1s1ms", "1s1ms" }, { "1.5", "1.5" },  { "10s ", "10s" },
    };
    char text[32];
    for (size_t n = 0; n < ARRAY_LEN(t); n++) {
        assert_int_equal(str_duration_plain(str_of(t[n].text), text, sizeof text), 0);
        assert_string_equal(text, t[n].plain);
    }
    assert_int_equal(str_duration_plain(STR("soon"), text, sizeof text), -EINVAL);
    assert_int_equal(str_duration_plain(STR("1h30m"), text, 5), -ENAMETOOLONG);
}

TEST(booleans)
{
    static const char *const yes[] = { "yes", "true", "on", "1", "YES", "True" };
    static const char *const no[] = { "no", "false", "off", "0", "No" };
    bool b = false;
    for (size_t n = 0; n < ARRAY_LEN(yes); n++) {
        assert_true(str_bool(str_of(yes[n]), &b) == 0 && b);
    }
    for (size_t n = 0; n < ARRAY_LEN(no); n++) {
        assert_true(str_bool(str_of(no[n]), &b) == 0 && !b);
    }
    assert_int_equal(str_bool(STR("y"), &b), -EINVAL);
    assert_int_equal(str_bool(STR(""), &b), -EINVAL);
}

TEST(hex)
{
    uint8_t bytes[4] = { 0, 0x7f, 0x80, 0xff };
    uint8_t back[4];
    char text[9];
    str_hex(text, bytes, 4);
    assert_string_equal(text, "007f80ff");
    assert_int_equal(str_unhex(STR("007F80fF"), back, 4), 0);
    assert_memory_equal(bytes, back, 4);
    assert_int_equal(str_unhex(STR("007F80f"), back, 4), -EINVAL);
    assert_int_equal(str_unhex(STR("007F80f"), back, 3), -EINVAL);
    assert_int_equal(str_unhex(STR("007F80fg"), back, 4), -EINVAL);
    assert_int_equal(str_unhex(STR(""), back, 0), 0);
}

TEST(for_people)
{
    static const struct {
        uint64_t v;
        const char *size;
        const char *duration;
    } t[] = {
        { 0, "0 B", "0 us" },
        { 512, "512 B", "512 us" },
        { 1536, "1.5 KiB", "1.5 ms" },
        { 1048575, "1024 KiB", "1.0 s" },
        { 90000000, "85.8 MiB", "1m 30s" },
        { UINT64_C(7200000000), "6.7 GiB", "2h 0m" },
        { UINT64_C(93600000000), "87.2 GiB", "1d 2h" },
        { UINT64_MAX, "16 EiB", "213503982d 8h" },
    };
    char text[40];
    for (size_t n = 0; n < ARRAY_LEN(t); n++) {
        assert_string_equal(str_fmt_size(text, sizeof text, t[n].v), t[n].size);
        assert_string_equal(str_fmt_duration(text, sizeof text, t[n].v), t[n].duration);
    }
    assert_string_equal(str_fmt_size(text, 4, 1536), "1.5");
}

TEST(utf8)
{
    static const char *const good[] = { "",
                                        "plain",
                                        "grüße",
                                        "日本語",
                                        "\xf0\x9f\x9a\x80",
                                        "\xed\x9f\xbf",
                                        "\xee\x80\x80",
                                        "\xf4\x8f\xbf\xbf",
                                        "12345678ü",
                                        "1234567ü8" };
    static const char *const bad[] = {
        "\x80",         "\xc0\x80",         "\xc1\xbf",         "\xe0\x9f\xbf",
        "\xed\xa0\x80", "\xf0\x8f\xbf\xbf", "\xf4\x90\x80\x80", "\xf5\x80\x80\x80",
        "\xc3",         "\xe2\x82",         "abcdefgh\xff",     "\xc3(",
        "1234567\xc3"
    };
    for (size_t n = 0; n < ARRAY_LEN(good); n++) {
        assert_true(str_is_utf8(str_of(good[n])));
    }
    for (size_t n = 0; n < ARRAY_LEN(bad); n++) {
        assert_false(str_is_utf8(str_of(bad[n])));
    }
    /* NUL at each place of a word. */
    for (size_t at = 0; at < 20; at++) {
        char text[20];
        memset(text, 'x', sizeof text);
        text[at] = '\0';
        assert_int_equal(str_utf8_span((struct str){ text, sizeof text }), at);
        text[at] = (char)0x80;
        assert_int_equal(str_utf8_span((struct str){ text, sizeof text }), at);
    }
}

TEST(only_ascii_letters_become_lower_case)
{
    const char *upper = "@AZ[_az0\xc4";
    const char *lower = "@az[_az0\xc4";

    for (size_t i = 0; upper[i] != '\0'; i++) {
        assert_int_equal(str_lower_char(upper[i]), lower[i]);
    }
}

TEST(a_base_name_follows_the_last_slash)
{
    assert_true(str_eqs(str_base_name(STR("/a/b.c")), "b.c"));
    assert_true(str_eqs(str_base_name(STR("b.c")), "b.c"));
    assert_true(str_eqs(str_base_name(STR("a/")), ""));
    assert_true(str_eqs(str_base_name(str_of(NULL)), ""));
}

TEST(the_nearer_name)
{
    assert_null(str_nearer(STR("memry"), NULL, "priority"));
    assert_string_equal(str_nearer(STR("memry"), NULL, "memory"), "memory");
    assert_string_equal(str_nearer(STR("memry"), "memory", "merry"), "memory");
    assert_string_equal(str_nearer(STR("memry"), "merry", "memr"), "merry");
}

TEST(distances)
{
    char long_text[70];
    memset(long_text, 'x', sizeof long_text);
    assert_int_equal(str_distance(STR("kitten"), STR("sitting")), 3);
    assert_int_equal(str_distance(STR("lgos"), STR("logs")), 1);
    assert_int_equal(str_distance(STR(""), STR("abc")), 3);
    assert_int_equal(str_distance(STR("abc"), STR("")), 3);
    assert_int_equal(str_distance(STR("same"), STR("same")), 0);
    assert_int_equal(str_distance((struct str){ long_text, 64 }, (struct str){ long_text, 64 }), 0);
    assert_int_equal(str_distance((struct str){ long_text, 65 }, STR("x")), 99);
}

TEST(classes_of_bytes)
{
    assert_true(str_has_only(STR("0aF"), STR_HEX_DIGITS) && str_has_only(STR(""), ""));
    assert_false(str_has_only(STR("0g"), STR_HEX_DIGITS) || str_has_only(STR("1\0"), STR_DIGITS));
    assert_true(str_is_alnum_or(STR("aZ9.-"), "-."));
    assert_false(str_is_alnum_or(STR("a_"), "-.") || str_is_alnum_or(STR("a\0"), "-."));
    assert_false(str_is_alnum_or(STR("\xc3\xa4"), ""));
    assert_true(str_is_graphic(STR("!~")));
    assert_false(str_is_graphic(STR("a b")) || str_is_graphic(STR("\x7f")));
    assert_false(str_is_graphic(STR("\xc3\xa4")));
    assert_true(str_has_control(STR("a\t")) && str_has_control(STR("\x7f")));
    assert_false(str_has_control(STR(" \xc3\xa4")));
    assert_true(str_hex_digit('F') == 15 && str_hex_digit('g') == -1);
}

TEST(lists_of_words)
{
    struct str rest = STR(" a\t bc ");

    assert_true(str_iamong(STR("HOST"), "Date Host"));
    assert_false(str_iamong(STR("Hos"), "Date Host") || str_iamong(STR("Hosts"), "Date Host"));
    assert_true(str_is_listed(STR("b c"), STR("a,b c"), ','));
    assert_false(str_is_listed(STR("b"), STR("a,b c"), ','));
    assert_true(str_eqs(str_take_word(&rest), "a"));
    assert_true(str_eqs(str_take_word(&rest), "bc"));
    assert_int_equal(str_take_word(&rest).n, 0);
}
