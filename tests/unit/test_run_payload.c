/* What a record keeps of a payload's type and file name. */
#include "agent/jobs/run.h"
#include "tests/lib/cases.h"

static const char *name_of(const char *disposition)
{
    static struct run_payload p;

    run_payload_read(STR(""), str_of(disposition), &p);
    return p.file_name;
}

TEST(a_file_name_is_a_harmless_last_component)
{
    static const char *const cases[][2] = {
        { "attachment; filename=a.csv", "a.csv" },
        { "filename = a.csv ; size=1", "a.csv" },
        { "form-data; name=\"x; filename=no\"; FileName=\"a; \\\"b\\\".txt\"", "a; \"b\".txt" },
        { "attachment; filename=\"../../etc/passwd\"", "passwd" },
        { "attachment; filename=\"C:\\Users\\me\\a.txt\"", "a.txt" },
        { "attachment; filename=old.pdf; filename*=utf-8'de'M%C3%BCller.pdf", "M\xc3\xbcller.pdf" },
        { "attachment; filename*=ISO-8859-1''%FC", "\xc3\xbc" },
        { "attachment; filename*=UTF-8''a%2Fb", "b" },
        { "attachment; filename*=UTF-8''%FF; filename=b", "b" },
        { "attachment; filename*=UTF-8''a%0Ab", "" },
        { "attachment; filename*=UTF-8''a%00b", "" },
        { "attachment; filename*=UTF-8''a%C2%9Bb", "" },
        { "attachment; filename*=UTF-8''a%2", "" },
        { "attachment; filename*=KOI8-R''a", "" },
        { "attachment; filename=\"a/..\"", "" },
        { "attachment; filename=.", "" },
        { "attachment; filename=a/", "" },
        { "attachment; filename=\xfc", "" },
        { "attachment; xfilename=a", "" },
        { "attachment; filename=\"", "" },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_string_equal(name_of(cases[i][0]), cases[i][1]);
    }
}

TEST(a_long_name_keeps_its_extension_and_whole_characters)
{
    AUTO_BUF struct buf header = BUF_INIT(1024);

    (void)buf_adds(&header, "attachment; filename=");
    for (int i = 0; i < 200; i++) {
        (void)buf_adds(&header, "\xc3\xbc");
    }
    (void)buf_adds(&header, ".csv.gz");
    const struct str name = str_of(name_of(buf_cstr(&header)));
    assert_true(name.n == 127 && str_is_utf8(name) && str_ends(name, "\xc3\xbc.csv.gz"));
}

TEST(a_long_type_loses_its_parameters)
{
    AUTO_BUF struct buf type = BUF_INIT(1024);
    struct run_payload p;

    (void)buf_addf(&type, "text/csv ; a=%0300d", 1);
    run_payload_read(buf_str(&type), STR(""), &p);
    assert_string_equal(p.content_type, "text/csv");
}

TEST(type_and_name_fit_into_the_fullest_cause)
{
    static char text[RUN_CAUSE_CAP];
    static struct run end = { .state = RUN_TIMED_OUT, .exit_code = 255 };
    static struct run r;
    struct run_cause c = { .trigger = { text, 63 },
                           .job = { text, 63 },
                           .token = { text, 64 },
                           .topic = { text, 255 },
                           .run = { { 1 } },
                           .end = &end };
    struct run_payload back;

    memset(text, 'a', sizeof text);
    memset(c.trace.parent, 'a', sizeof c.trace.parent - 1);
    memset(c.trace.state, 'a', sizeof c.trace.state - 1);
    memset(c.payload.content_type, 'a', sizeof c.payload.content_type - 1);
    memset(c.payload.file_name, '"', sizeof c.payload.file_name - 1);
    run_cause_text(&c, r.cause);
    run_payload_of(&r, &back);
    assert_string_equal(back.content_type, c.payload.content_type);
    assert_string_equal(back.file_name, c.payload.file_name);
    assert_non_null(strstr(r.cause, "traceparent"));
}
