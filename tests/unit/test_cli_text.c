/* Text that is safe for a terminal, tables, names, and what the answers of a node mean. */
#include <errno.h>
#include <string.h>

#include "agent/cli/cli_doctor.h"
#include "agent/cli/cli_internal.h"
#include "common/form.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

static void safe_is(struct str in, const char *wanted)
{
    AUTO_BUF struct buf b = BUF_INIT(4096);
    cli_text_safe(&b, in);
    assert_string_equal(buf_cstr(&b), wanted);
}

TEST(safe)
{
    safe_is(STR("plain \xc3\xa4 \xe2\x82\xac"), "plain \xc3\xa4 \xe2\x82\xac");
    safe_is(STR("\x1b[31m\x07\r\n\t\x7f"), "\\x1b[31m\\x07\\x0d\\n\\t\\x7f");
    safe_is(STR("a\0b"), "a\\x00b");
    safe_is(STR("\xc2\x9b"
                "1m"),
            "\\x9b1m"); /* the one-byte CSI */
    safe_is(STR("\xe2\x80\xae"), "\\u202e");
    safe_is(STR("\xf3\xa0\x81\x81"), "\\ue0041");
    safe_is(STR("\xff\xc3"), "\\xff\\xc3");
    safe_is(STR("\xc0\xaf\xed\xa0\x80"), "\\xc0\\xaf\\xed\\xa0\\x80"); /* overlong, surrogate */
    assert_int_equal(cli_text_width(STR("\xe2\x82\xac\xc3\xa4x")), 3);
}

static void json_is(struct str in, const char *wanted)
{
    AUTO_BUF struct buf b = BUF_INIT(64);
    (void)buf_adds(&b, "\xc2\x9b"); /* what was there before is not ours */
    (void)buf_addstr(&b, in);
    cli_text_json(&b, 2);
    assert_memory_equal(buf_cstr(&b), "\xc2\x9b", 2);
    assert_string_equal(buf_cstr(&b) + 2, wanted);
}

TEST(safe_json)
{
    json_is(STR(""), "");
    json_is(STR("{\n  \"\xc3\xa4\": \"\\u001b\"\n}"), "{\n  \"\xc3\xa4\": \"\\u001b\"\n}");
    json_is(STR("\"\xc2\x9b\"\n\"\xe2\x80\xae\x7f\""), "\"\\u009b\"\n\"\\u202e\\u007f\"");
    json_is(STR("\"\xf3\xa0\x80\x81\xff\xc3\xa4\""), "\"\\udb40\\udc01\\ufffd\xc3\xa4\"");
    /* What does not fit any more is an error, as with every text. */
    AUTO_BUF struct buf b = BUF_INIT(10);
    (void)buf_adds(&b, "\"\xc2\x9b\xc2\x9b\"");
    cli_text_json(&b, 0);
    assert_int_equal(buf_error(&b), -ENOBUFS);
}

TEST(shell_words)
{
    static const char *const cases[][2] = {
        { "sha256sum", "sha256sum" }, { "", "''" },
        { "--a=b/c:1", "--a=b/c:1" }, { "echo a; b", "'echo a; b'" },
        { "it's", "'it'\\''s'" },     { "$HOME", "'$HOME'" },
    };
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        AUTO_BUF struct buf b = BUF_INIT(64);
        cli_text_shell(&b, str_of(cases[i][0]));
        assert_string_equal(buf_cstr(&b), cases[i][1]);
    }
}

TEST(what_a_body_is_sent_as)
{
    static const char form[] = "application/x-www-form-urlencoded";
    AUTO_BUF struct buf out = BUF_INIT(100);

    assert_string_equal(cli_payload_type(STR("a=1&b=x%20y\n")), form);
    assert_string_equal(cli_payload_type(STR("payload=%7B%22ref%22%3A1%7D")), form);
    assert_string_equal(cli_payload_type(STR("{\"a\":\"b=c\"}")), "application/json");
    assert_string_equal(cli_payload_type(STR("81")), "application/json");
    assert_string_equal(cli_payload_type(STR("a = b")), "application/json");
    assert_null(cli_payload_type(STR(" \n")));
    cli_escape_query(&out, STR("n=5&user=ann lee%20#\xc3\xa4"));
    assert_string_equal(buf_cstr(&out), "n=5&user=ann%20lee%20%23%C3%A4");
}

/* A job's document: sizes and times with units, each trigger on a line, nothing left out. */
TEST(job)
{
    AUTO_BUF struct buf b = BUF_INIT(4096);
    AUTO_JSON struct json_doc *doc = NULL;
    struct cli_view v = { .out = &b };
    struct str text =
        STR("{\"name\":\"a\",\"command\":[\"sh\",\"-c\",\"x y\"],\"timeout\":3600,"
            "\"memory\":\"64MiB\",\"disk\":1073741824,\"cpus\":0,\"require\":[],"
            "\"retries\":{\"max\":2,\"exit_codes\":{\"1\":\"fail\"}},"
            "\"triggers\":{\"schedules\":[{\"cron\":\"@daily\"},{\"cron\":\"@hourly\"}]},"
            "\"revision\":3}");
    assert_int_equal(json_parse(text.p, text.n, NULL, &doc, NULL), 0);
    cli_view_job(&v, json_root(doc));
    assert_string_equal(buf_cstr(&b), "job             a\n"
                                      "command         sh -c 'x y'\n"
                                      "timeout         1h 0m\n"
                                      "memory          64MiB\n"
                                      "disk            1 GiB\n"
                                      "cpus            all\n"
                                      "retries         max=2, exit_codes={\"1\":\"fail\"}\n"
                                      "schedules       cron=@daily\n"
                                      "schedules       cron=@hourly\n"
                                      "revision        3\n");
}

TEST(ages_and_sizes)
{
    static const struct {
        int64_t seconds;
        const char *text;
    } ages[] = {
        { 0, "0s" },       { 119, "119s" },  { 120, "2m" },     { 7199, "119m" },   { 7200, "2h" },
        { 172799, "47h" }, { 172800, "2d" }, { 5184000, "8w" }, { 63072000, "2y" }, { -5, "0s" },
    };
    for (size_t i = 0; i < ARRAY_LEN(ages); i++) {
        int64_t now = INT64_C(1700000000) * 1000000;
        assert_string_equal(CLI_AGE(now, now - ages[i].seconds * 1000000), ages[i].text);
    }
    static const struct {
        double value;
        const char *bytes, *seconds;
    } numbers[] = {
        { 0, "0 B", "0 us" },
        { 0.0042, "0 B", "4.2 ms" },
        { 1023, "1023 B", "17m 3s" },
        { 1024, "1 KiB", "17m 4s" },
        { 1536, "1.5 KiB", "25m 36s" },
        { 90, "90 B", "1m 30s" },
        { 1048575, "1.0 MiB", "12d 3h" },
        { -1, "-", "-" },
    };
    for (size_t i = 0; i < ARRAY_LEN(numbers); i++) {
        if (i != 1) {
            assert_string_equal(CLI_BYTES(numbers[i].value), numbers[i].bytes);
        }
        assert_string_equal(CLI_SECONDS(numbers[i].value), numbers[i].seconds);
    }
    assert_string_equal(CLI_COUNT(0), "0");
    assert_string_equal(CLI_COUNT(999), "999");
    assert_string_equal(CLI_COUNT(1002003), "1,002,003");
}

TEST(formatted_text_is_escaped)
{
    AUTO_BUF struct buf b = BUF_INIT(64);

    cli_text_safef(&b, "%s, ", "a\033");
    cli_text_line(&b, "%d%s", 1, "\n");
    assert_string_equal(buf_cstr(&b), "a\\x1b, 1\\n\n");
}

TEST(table)
{
    static const char *const heads[] = { "NAME", ">N", "LAST", NULL };
    struct cli_table t;
    cli_table_init(&t, heads);
    cli_table_cell(&t, CLI_PLAIN, STR("a\x1b"));
    cli_table_cellf(&t, CLI_PLAIN, "%d", 5);
    cli_table_cell(&t, CLI_RED, STR("x"));
    cli_table_cell(&t, CLI_PLAIN, STR("\xe2\x82\xac"));
    cli_table_cellf(&t, CLI_PLAIN, "%d", 12345);
    cli_table_cell(&t, CLI_PLAIN, STR(""));
    AUTO_BUF struct buf b = BUF_INIT(4096);
    struct cli_view v = { .out = &b, .heads = true };
    assert_int_equal(cli_table_render(&t, &v), 0);
    assert_string_equal(buf_cstr(&b), "NAME       N  LAST\n"
                                      "a\\x1b      5  x\n"
                                      "\xe2\x82\xac      12345\n");
    buf_reset(&b);
    v = (struct cli_view){ .out = &b, .colour = true };
    assert_int_equal(cli_table_render(&t, &v), 0);
    assert_non_null(strstr(buf_cstr(&b), "\033[31mx\033[0m"));
    assert_null(strstr(buf_cstr(&b), "NAME"));
    cli_table_release(&t);
}

/* What a terminal is too narrow for goes, by its digit; a name may be too long for any. */
TEST(narrow_table)
{
    static const char *const heads[] = { "RUN", "2JOB", ">N", ">1OUT", NULL };
    static const struct {
        size_t width;
        const char *text;
    } cases[] = {
        { 0, "RUN   JOB  N  OUT\n01AB  sum  5   68\n" },
        { 17, "RUN   JOB  N  OUT\n01AB  sum  5   68\n" },
        { 16, "RUN   JOB  N\n01AB  sum  5\n" },
        { 11, "RUN   N\n01AB  5\n" },
        { 1, "RUN   N\n01AB  5\n" },
    };
    struct cli_table t;
    cli_table_init(&t, heads);
    cli_table_cell(&t, CLI_PLAIN, STR("01AB"));
    cli_table_cell(&t, CLI_PLAIN, STR("sum"));
    cli_table_cell(&t, CLI_PLAIN, STR("5"));
    cli_table_cell(&t, CLI_PLAIN, STR("68"));
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        AUTO_BUF struct buf b = BUF_INIT(4096);
        const struct cli_view v = { .out = &b, .heads = true, .width = cases[i].width };
        assert_int_equal(cli_table_render(&t, &v), 0);
        assert_string_equal(buf_cstr(&b), cases[i].text);
    }
    cli_table_release(&t);
}

TEST(reference_or_job)
{
    assert_false(cli_is_image(STR("encrypt")));
    assert_false(cli_is_image(STR("encrypt-2.nightly")));
    assert_true(cli_is_image(STR("team/encrypt")));
    assert_true(cli_is_image(STR("encrypt:1")));
    assert_true(cli_is_image(STR("@sha256:00")));
    assert_true(str_eqs(cli_image_strip(STR("127.0.0.1:7575/a/b:1")), "a/b:1"));
    assert_true(str_eqs(cli_image_strip(STR("docker.io/library/busybox:1")), "busybox:1"));
    assert_true(str_eqs(cli_image_strip(STR("localhost/a:1")), "a:1"));
    assert_true(str_eqs(cli_image_strip(STR("team/a:1")), "team/a:1"));
}

TEST(addresses)
{
    static const struct {
        const char *text, *host;
        unsigned port; /* 0: refused */
    } cases[] = {
        { "10.0.0.1:80", "10.0.0.1", 80 },
        { "http://n1:99/", "n1", 99 },
        { "n1", "n1", 7575 },
        { ":8", "127.0.0.1", 8 },
        { "[::1]:9", "::1", 9 },
        { "[::1]", "::1", 7575 },
        { "fe80::1", "fe80::1", 7575 },
        { "https://n1", "n1", 7575 },
        { "https://[::1]:5/", "::1", 5 },
        { "ftp://n1", "", 0 },
        { "n1:0", "", 0 },
        { "n1:65536", "", 0 },
        { "n1:", "", 0 },
        { "[::1", "", 0 },
        { "[::1]x", "", 0 },
        { "a b", "", 0 },
        { "n1/path", "", 0 },
        { "u@n1", "", 0 },
        { "n1\r\nX: y", "", 0 },
    };
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        char host[64] = "";
        uint16_t port = 0;
        struct err e;
        enum cli_scheme scheme = CLI_SCHEME_NONE;
        int rc = cli_addr_parse(cases[i].text, host, sizeof(host), &port, &scheme, &e);
        assert_int_equal(rc, cases[i].port != 0 ? 0 : -EINVAL);
        if (rc == 0) {
            assert_string_equal(host, cases[i].host);
            assert_int_equal(scheme, strncmp(cases[i].text, "https", 5) == 0  ? CLI_SCHEME_HTTPS
                                     : strncmp(cases[i].text, "http", 4) == 0 ? CLI_SCHEME_HTTP
                                                                              : CLI_SCHEME_NONE);
            assert_int_equal(port, cases[i].port);
        }
    }
    char text[64];
    cli_addr_format("::1", 7, text, sizeof(text));
    assert_string_equal(text, "[::1]:7");
}

TEST(runs_by_a_part)
{
    struct str id = STR("01JD0000000000000000007QK2");
    assert_true(cli_run_matches(id, STR("7qk2")));
    assert_true(cli_run_matches(id, STR("01JD00")));
    assert_true(cli_run_matches(id, id));
    assert_false(cli_run_matches(id, STR("QK2")));  /* too short */
    assert_false(cli_run_matches(id, STR("0000"))); /* in the middle */
    assert_false(cli_run_matches(id, STR("01JD0000000000000000007QK2X")));
}

TEST(url_escapes)
{
    AUTO_BUF struct buf b = BUF_INIT(256);
    form_encode(&b, STR("a/b ?&\xc3\xa4~"));
    assert_string_equal(buf_cstr(&b), "a%2Fb%20%3F%26%C3%A4~");
    buf_reset(&b);
    form_encode_path(&b, STR("a/b"));
    assert_string_equal(buf_cstr(&b), "a/b");
}

static void exit_is(const char *text, int code, const char *why)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf b = BUF_INIT(4096);
    struct err e;
    assert_int_equal(json_parse(text, strlen(text), NULL, &doc, &e), 0);
    assert_true(cli_run_ended(json_root(doc)));
    assert_int_equal(cli_run_exit(json_root(doc), &b), code);
    if (why[0] == '\0') {
        assert_string_equal(buf_cstr(&b), "");
    } else {
        assert_non_null(strstr(buf_cstr(&b), why));
    }
}

TEST(exit_codes)
{
    exit_is("{\"state\":\"succeeded\",\"reason\":\"exit\",\"exit_code\":0}", 0, "");
    exit_is("{\"state\":\"failed\",\"reason\":\"exit\",\"exit_code\":75}", 75, "");
    exit_is("{\"state\":\"failed\",\"reason\":\"exit\",\"exit_code\":127}", 127, "");
    exit_is("{\"state\":\"failed\",\"reason\":\"image\",\"exit_code\":127}", 127, "started");
    exit_is("{\"state\":\"timed_out\",\"reason\":\"timeout\",\"signal\":9}", 124, "timed out");
    exit_is("{\"state\":\"failed\",\"reason\":\"signal\",\"signal\":6}", 134, "SIGABRT");
    exit_is("{\"state\":\"failed\",\"reason\":\"signal\",\"signal\":40}", 168, "signal 40");
    exit_is("{\"state\":\"failed\",\"reason\":\"oom\",\"signal\":9,\"exit_code\":137}", 137,
            "memory");
    exit_is("{\"state\":\"cancelled\",\"reason\":\"cancelled\"}", 130, "cancelled");
    exit_is("{\"state\":\"failed\",\"reason\":\"image\",\"detail\":\"gone\\u001b\"}", 125,
            "failed (image): gone\\x1b");
    exit_is("{\"state\":\"lost\",\"reason\":\"node_lost\"}", 125, "lost (node_lost)");
    exit_is("{\"state\":\"failed\",\"reason\":\"exit\",\"exit_code\":4711}", 125, "failed");
}

TEST(problems)
{
    struct err e;
    char code[64];
    assert_int_equal(
        cli_problem(422,
                    STR("{\"detail\":\"bad\",\"code\":\"invalid_document\",\"errors\":["
                        "{\"field\":\"cpus\",\"detail\":\"too many\"},"
                        "{\"field\":\"x\\u001b\",\"detail\":\"unknown\"}]}"),
                    code, &e),
        -EREMOTEIO);
    assert_string_equal(e.text, "bad; cpus: too many; x\\x1b: unknown (422)");
    assert_string_equal(code, "invalid_document");
    /* The server's detail is its first error: not said twice. */
    (void)cli_problem(422,
                      STR("{\"detail\":\"cpus: too many\",\"errors\":["
                          "{\"field\":\"cpus\",\"detail\":\"too many\"},"
                          "{\"field\":\"x\",\"detail\":\"unknown\"}]}"),
                      code, &e);
    assert_string_equal(e.text, "cpus: too many; x: unknown (422)");
    (void)cli_problem(400, STR("{\"errors\":[{\"code\":\"DIGEST_INVALID\",\"message\":\"no\"}]}"),
                      code, &e);
    assert_string_equal(e.text, "no (400)");
    (void)cli_problem(502, STR("<html>"), code, &e);
    assert_non_null(strstr(e.text, "502"));
    assert_string_equal(code, "");
}

TEST(errors_that_do_not_fit_into_the_message_are_counted)
{
    AUTO_BUF struct buf body = BUF_INIT(8192);
    struct err e;

    (void)buf_adds(&body, "{\"errors\":[");
    for (unsigned i = 0; i < 9; i++) {
        (void)buf_addf(&body, "%s{\"field\":\"f%u\",\"detail\":\"%0100u\"}", i != 0 ? "," : "", i,
                       i);
    }
    (void)buf_adds(&body, "]}");
    (void)cli_problem(403, buf_str(&body), NULL, &e);
    assert_true(str_starts(str_of(e.text), "f0: "));
    assert_true(str_ends(str_of(e.text), "0002; and 6 more errors (403)"));
}

TEST(documents)
{
    struct err e;
    struct str doc;
    struct str rest = STR(" {\"a\":\"}\\\"{\"}\n---\n[{},{}]{}");
    assert_int_equal(cli_documents_next(&rest, &doc, &e), 1);
    assert_true(str_eqs(doc, "{\"a\":\"}\\\"{\"}"));
    assert_int_equal(cli_documents_next(&rest, &doc, &e), 1);
    assert_true(str_eqs(doc, "[{},{}]"));
    assert_int_equal(cli_documents_next(&rest, &doc, &e), 1);
    assert_true(str_eqs(doc, "{}"));
    assert_int_equal(cli_documents_next(&rest, &doc, &e), 0);
    rest = STR("5");
    assert_int_equal(cli_documents_next(&rest, &doc, &e), -EINVAL);
    /* A broken one is handed on whole: the parser says where. */
    rest = STR("{\"a\": [}");
    assert_int_equal(cli_documents_next(&rest, &doc, &e), 1);
    assert_int_equal(doc.n, 8);
    assert_int_equal(cli_documents_next(&rest, &doc, &e), 0);
}

TEST(relaxed_documents)
{
    static const struct {
        const char *text, *want;
    } t[] = {
        { "{\"a\":1, // one\n}", "{\"a\":1        \n}" },
        { "{\"a\":1, # one\n\"b\":[2,],}", "{\"a\":1,      \n\"b\":[2 ] }" },
        { "/* x\ny */{}", "    \n    {}" },
        { "{\"a\":\"#,} // \\\",]\"}", "{\"a\":\"#,} // \\\",]\"}" },
        { "{}\n\xef\xbb\xbf{}", "{}\n   {}" },
        { "{\"a\":\xc2\xa0"
          "1}",
          "{\"a\":  1}" },
        { "[1,,]", "[1, ]" },
        { "/* {}", "/* {}" },
        { "{\"a", "{\"a" },
        { "{\"a\\", "{\"a\\" },
        { "", "" },
    };
    for (size_t i = 0; i < ARRAY_LEN(t); i++) {
        char text[128];
        (void)str_copy(text, sizeof text, str_of(t[i].text));
        cli_documents_relax(text, strlen(text));
        assert_string_equal(text, t[i].want);
    }
    assert_true(cli_documents_are_json(STR("# x\n---\n// y\n {}")));
    assert_true(cli_documents_are_json(STR("")));
    assert_false(cli_documents_are_json(STR("# x\n---\nname: y")));
    assert_false(cli_documents_are_json(STR("- name: y")));
}

TEST(doctor_judges)
{
    char owner[64];
    assert_int_equal(cli_doctor_release(STR("6.1.0-25-amd64")), CLI_OK);
    assert_int_equal(cli_doctor_release(STR("6.18.44")), CLI_OK);
    assert_int_equal(cli_doctor_release(STR("10.0-rc1")), CLI_OK);
    assert_int_equal(cli_doctor_release(STR("6.0.19")), CLI_WARN);
    assert_int_equal(cli_doctor_release(STR("5.10.0-33-amd64")), CLI_WARN);
    assert_int_equal(cli_doctor_release(STR("5.9.1")), CLI_BAD);
    assert_int_equal(cli_doctor_release(STR("six.one")), CLI_BAD);
    assert_int_equal(cli_doctor_release(STR("")), CLI_BAD);
    assert_true(cli_doctor_subid_meets(STR("a:100000:65536\nbob:1879000000:65536\n"), 1879048192,
                                       65536, owner));
    assert_string_equal(owner, "bob");
    assert_false(
        cli_doctor_subid_meets(STR("a:100000:65536\nnonsense\n:::\n"), 1879048192, 65536, owner));
    struct cli_doctor d;
    memset(&d, 0, sizeof(d));
    cli_doctor_note(&d, CLI_CHECK_CLOCK, CLI_WARN, "%s", "odd");
    assert_int_equal(cli_doctor_exit(&d), CLI_EXIT_OK);
    cli_doctor_note(&d, CLI_CHECK_OVERLAY, CLI_BAD, "%0300d", 0); /* cut, not overrun */
    assert_int_equal(strlen(d.rows[CLI_CHECK_OVERLAY].found), 255);
    assert_int_equal(cli_doctor_exit(&d), CLI_EXIT_FAILED);
}

/* One line of `agent top` as text; samples NULL: there was no answer about them. */
static void top_is(const char *samples, const char *wanted)
{
    static const char run[] = "{\"id\":\"01X\",\"job\":\"copy\",\"node\":\"n0\"}";
    AUTO_JSON struct json_doc *run_doc = NULL;
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf b = BUF_INIT(4096);
    struct cli_table t;

    assert_int_equal(json_parse(run, strlen(run), NULL, &run_doc, NULL), 0);
    if (samples != NULL) {
        assert_int_equal(json_parse(samples, strlen(samples), NULL, &doc, NULL), 0);
    }
    cli_table_init(&t, cli_top_heads);
    cli_view_top_row(&t, json_root(run_doc), doc != NULL ? json_root(doc) : NULL);
    const struct cli_view v = { .out = &b };
    assert_int_equal(cli_table_render(&t, &v), 0);
    cli_table_release(&t);
    assert_string_equal(buf_cstr(&b), wanted);
}

TEST(top)
{
    /* Of the last two samples, as rates; the one before them does not count. */
    top_is("{\"samples\":[{\"t\":1,\"cpu_seconds\":9,\"io_read_bytes\":7},"
           "{\"t\":2,\"cpu_seconds\":9.5,\"memory_bytes\":1024,\"io_read_bytes\":1048576,"
           "\"io_write_bytes\":100,\"cache_bytes\":1,\"memory_bandwidth_bytes\":0},"
           "{\"t\":4,\"cpu_seconds\":10.5,\"memory_bytes\":2048,\"io_read_bytes\":3145728,"
           "\"io_write_bytes\":4196,\"cache_bytes\":3072,\"memory_bandwidth_bytes\":6144}]}",
           "01X  copy  n0  50 %  2 KiB  1 MiB/s  2 KiB/s  3 KiB  3 KiB/s  4.0 s\n");
    /* One sample: since the start. No resctrl: no figures of it. A counter that fell: nothing. */
    top_is("{\"samples\":[{\"t\":2,\"cpu_seconds\":1,\"memory_bytes\":0,"
           "\"io_read_bytes\":2048,\"io_write_bytes\":0}]}",
           "01X  copy  n0  50 %  0 B  1 KiB/s  0 B/s  -  -  2.0 s\n");
    top_is("{\"samples\":[{\"t\":2,\"io_read_bytes\":2048},{\"t\":2,\"io_read_bytes\":9},"
           "{\"t\":3,\"io_read_bytes\":8}]}",
           "01X  copy  n0  -  -  0 B/s  -  -  -  3.0 s\n");
    top_is("{\"samples\":[]}", "01X  copy  n0  -  -  -  -  -  -  0.0 s\n");
    top_is("{\"samples\":7}", "01X  copy  n0  -  -  -  -  -  -  0.0 s\n");
    top_is(NULL, "01X  copy  n0  -  -  -  -  -  -  0.0 s\n");
}
