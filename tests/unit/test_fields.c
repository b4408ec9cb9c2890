#include <errno.h>
#include <string.h>

#include "common/fields.h"
#include "tests/lib/cases.h"

struct point {
    uint8_t x;
    char name[4];
};

struct all {
    uint16_t count;
    int64_t signed_us, at_us;
    bool on;
    uint32_t milli, kib;
    uint64_t took_us;
    uint8_t colour, colours, knows, secret[2];
    char note[8], labels[16];
    struct point point, points[2];
    size_t points_len;
    uint32_t triple[3];
};

static const char *const colours[] = { "red", "green", "blue", NULL };

static const struct fields_row point_fields[] = {
    FIELD(point, x, "x", UINT, .min = 1, .max = 9, .flags = FIELDS_REQUIRED),
    FIELD(point, name, "name", TEXT, .flags = FIELDS_OMIT),
    FIELDS_END,
};

static const struct fields_row all_fields[] = {
    FIELD(all, count, "count", UINT),
    FIELD(all, signed_us, "signed", INT),
    FIELD(all, at_us, "at", TIME),
    FIELD(all, on, "on", BOOL),
    FIELD(all, milli, "milli", MILLI),
    FIELD(all, kib, "bytes", UINT, .unit = 1024, FIELDS_IF(all, knows, 2)),
    FIELD(all, took_us, "took", SECONDS, .flags = FIELDS_EXTERNAL),
    FIELD(all, colour, "colour", ENUM, .words = colours),
    FIELD(all, colours, "colours", BITS, .words = colours),
    FIELD(all, secret, "secret", HEX, .flags = FIELDS_INTERNAL),
    FIELD(all, note, "note", TEXT, .flags = FIELDS_NULL | FIELDS_LENIENT),
    FIELD(all, labels, "labels", JSON_OBJECT),
    FIELD(all, point, "point", OBJECT, .rows = point_fields, .flags = FIELDS_OMIT | FIELDS_STRICT),
    FIELD(all, points, "points", LIST, FIELDS_LEN(all, points, points_len), .rows = point_fields),
    FIELD(all, triple, "triple", LIST, FIELDS_ITEMS(all, triple)),
    FIELDS_END,
};

static int read_text(const char *text, bool lenient, struct all *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;

    memset(ret, 0, sizeof *ret);
    assert_int_equal(json_parse(text, strlen(text), NULL, &doc, NULL), 0);
    return fields_read(json_root(doc), all_fields, ret, lenient, "all", e);
}

static void assert_written(const struct all *a, unsigned view, const char *wanted)
{
    AUTO_BUF struct buf b = BUF_INIT(1024);
    struct json_w w;

    json_w_init(&w, &b, false);
    fields_write_object(&w, all_fields, a, view);
    assert_string_equal(buf_cstr(&b), wanted);
}

TEST(empty_values_are_written_by_their_flags)
{
    const struct all a = { .count = 0 };

    assert_written(&a, FIELDS_EXTERNAL,
                   "{\"count\":0,\"signed\":0,\"at\":null,\"on\":false,\"milli\":0,"
                   "\"took\":0.000000,\"colour\":\"red\",\"colours\":[],\"note\":null,"
                   "\"labels\":{},\"points\":[],\"triple\":[0,0,0]}");
}

TEST(members_are_read_in_any_order_and_written_in_that_of_the_rows)
{
    struct all a;

    assert_int_equal(
        read_text("{\"triple\":[1,\"?\",3,4],\"points\":[{\"name\":\"a\",\"x\":1},{\"x\":2}],"
                  "\"newer\":1,\"labels\":{ \"a\": 1 },\"secret\":\"00ff\",\"count\":65535,"
                  "\"colours\":[\"blue\",\"pink\",\"red\"],\"colour\":\"green\",\"took\":1.5,"
                  "\"bytes\":2048,\"milli\":0.25,\"on\":true,\"note\":\"n\",\"point\":{\"x\":9},"
                  "\"at\":null,\"signed\":-5}",
                  false, &a, NULL),
        0);
    assert_true(a.took_us == 1500000 && a.kib == 2 && a.knows == 2 && a.colours == 5);
    assert_written(&a, FIELDS_INTERNAL,
                   "{\"count\":65535,\"signed\":-5,\"at\":null,\"on\":true,\"milli\":0.250,"
                   "\"bytes\":2048,\"colour\":\"green\",\"colours\":[\"red\",\"blue\"],"
                   "\"secret\":\"00ff\",\"note\":\"n\",\"labels\":{\"a\":1},\"point\":{\"x\":9},"
                   "\"points\":[{\"x\":1,\"name\":\"a\"},{\"x\":2}],\"triple\":[1,0,3]}");
}

TEST(a_bad_value_is_named_or_skipped)
{
    static const struct {
        const char *text, *named;
        bool always; /* a lenient reader refuses it, too */
    } cases[] = {
        { "{\"count\":65536}", "'count'", false },
        { "{\"count\":-1}", "'count'", false },
        { "{\"count\":1.5}", "'count'", false },
        { "{\"signed\":\"1\"}", "'signed'", false },
        { "{\"at\":\"today\"}", "'at'", false },
        { "{\"on\":1}", "'on'", false },
        { "{\"milli\":5e6}", "'milli'", false },
        { "{\"took\":1e300}", "'took'", false },
        { "{\"bytes\":4398046511104}", "'bytes'", false },
        { "{\"colour\":\"pink\"}", "'colour'", false },
        { "{\"colours\":\"red\"}", "'colours'", false },
        { "{\"labels\":[]}", "'labels'", false },
        { "{\"labels\":{\"a\":\"far too long\"}}", "'labels'", false },
        { "{\"points\":[{\"name\":\"a\",\"x\":0}]}", "'x'", false },
        { "{\"point\":{}}", "'x'", true },
        { "{\"point\":{\"x\":null}}", "'x'", true },
        { "{\"point\":{\"x\":10}}", "'x'", true },
    };
    static const struct all empty;
    struct all a;

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct err e = { 0 };
        assert_int_equal(read_text(cases[i].text, false, &a, &e), -EINVAL);
        assert_non_null(strstr(err_text(&e), cases[i].named));
        assert_int_equal(read_text(cases[i].text, true, &a, NULL), cases[i].always ? -EINVAL : 0);
        assert_memory_equal(&a, &empty, sizeof a);
    }
    assert_int_equal(read_text("{\"note\":\"far too long\"}", false, &a, NULL), 0);
}

TEST(a_list_never_outgrows_its_array)
{
    static const char text[] = "{\"points\":[{\"x\":1},{\"x\":2},{\"x\":3}]}";
    struct err e = { 0 };
    struct all a;

    assert_int_equal(read_text(text, false, &a, &e), -EINVAL);
    assert_string_equal(err_text(&e), "all: 'points' is missing or invalid");
    assert_int_equal(read_text(text, true, &a, NULL), 0);
    assert_int_equal(a.points_len, 2);
}

TEST(a_text_must_be_an_object)
{
    struct all a = { .count = 0 };

    assert_int_equal(fields_parse(STR("[]"), all_fields, &a, NULL, "all", NULL), -EINVAL);
    assert_int_equal(fields_parse(STR("{"), all_fields, &a, NULL, "all", NULL), -EINVAL);
    assert_int_equal(fields_parse(STR("{\"count\":2}"), all_fields, &a, NULL, "all", NULL), 0);
    assert_int_equal(a.count, 2);
}
