/* The pure half of /2: ids, names, commands, times, and a form that is cut at every byte. */
#include <errno.h>

#include "agent/iron/iron.h"
#include "common/multipart.h"
#include "tests/lib/cases.h"

TEST(the_id_of_a_task_is_that_of_its_run)
{
    char text[ULID_SHORT_CAP];
    struct ulid run;
    struct ulid back;

    assert_int_equal(ulid_parse(STR("01MAFVN0EGN78FYASGZQEM24HK"), &run), 0);
    ulid_format_short(run, text);
    assert_string_equal(text, "00035JK4uBHek40f0UV5CvNj");
    assert_int_equal(ulid_parse_any(str_of(text), &back), 0);
    assert_true(ulid_eq(run, back));
    assert_int_equal(ulid_parse_short(STR("007n42DGM5Tflk9n8mt7Fhc7"), &back), 0); /* 2^128 - 1 */
    assert_int_equal(ulid_parse_short(STR("007n42DGM5Tflk9n8mt7Fhc8"), &back), -EINVAL);
    assert_int_equal(ulid_parse_short(STR("00035JK4uBHek40f0UV5CvN-"), &back), -EINVAL);
}

TEST(names)
{
    static const char *const rows[][3] = {
        { "", "report", "report" },
        { "a-", "report", "a-report" },
        { "", "user/hello", "user-hello-076503ac" },
        { "a-", "user/hello", "a-user-hello-076503ac" },
    };
    struct iron_project p = { .id = "p" };
    char name[JOB_IRON_NAME_MAX];
    char job[RUN_JOB_CAP];

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        assert_int_equal(str_copy(p.prefix, sizeof p.prefix, str_of(rows[i][0])), 0);
        assert_int_equal(iron_job_name(&p, str_of(rows[i][1]), job, NULL), 0);
        assert_string_equal(job, rows[i][2]);
    }
    memset(name, 'x', sizeof name);
    assert_int_equal(iron_job_name(&p, (struct str){ name, sizeof name }, job, NULL), 0);
    assert_int_equal(strlen(job), JOB_NAME_MAX);
    assert_false(iron_project_has(&p, "b-report", NULL));
    assert_false(iron_project_has(&p, "a-", NULL));
    p.prefix[1] = '/';
    assert_int_equal(iron_job_name(&p, STR("report"), job, NULL), -EINVAL);
}

TEST(commands)
{
    static const char *const rows[][2] = {
        { "a  b\tc", "[\"a\",\"b\",\"c\"]" },
        { "a '$b;' \"c|\\$\" \\& ''", "[\"a\",\"$b;\",\"c|$\",\"&\",\"\"]" },
        { "a'b c'\"d\\e\"", "[\"ab cd\\\\e\"]" },
        { "a > b", "[\"/bin/sh\",\"-c\",\"a > b\"]" },
        { "a \"$b\"", "[\"/bin/sh\",\"-c\",\"a \\\"$b\\\"\"]" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        AUTO_BUF struct buf out = BUF_INIT(256);
        struct json_w w;
        json_w_init(&w, &out, false);
        assert_int_equal(iron_command_write(&w, str_of(rows[i][0]), NULL), 0);
        assert_string_equal(buf_cstr(&out), rows[i][1]);
    }
}

TEST(a_schedule_starts_at_a_whole_second_that_is_not_over)
{
    static const struct {
        const char *sent;
        int64_t after_s;
    } rows[] = {
        { "{}", 0 },
        { "{\"delay\":2.5}", 4 },
        { "{\"start_at\":\"2020-01-01T00:00:00Z\",\"run_every\":3600}", 0 },
        { "{\"start_at\":\"0001-01-01T00:00:00Z\"}", 0 },
        { "{\"start_at\":\"2027-01-15T08:00:09.52739276Z\"}", 10 },
        { "{\"start_at\":\"2027-01-15T10:00:09+02:00\"}", 9 },
        { "{\"start_at\":\"2027-01-15T08:00:09\"}", 9 },
    };
    const int64_t now_s = 1800000000; /* 2027-01-15T08:00:00Z */

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        AUTO_JSON struct json_doc *doc = NULL;
        struct iron_schedule s = { .options = IRON_OPTIONS_INIT };
        assert_int_equal(json_parse(rows[i].sent, strlen(rows[i].sent), NULL, &doc, NULL), 0);
        assert_int_equal(iron_schedule_read(json_root(doc), now_s * 1000000 + 254000, &s, NULL), 0);
        assert_int_equal(s.start_us, (now_s + rows[i].after_s) * 1000000);
    }
}

static void feed(struct multipart *f, struct str in, struct buf *story)
{
    struct str got = STR("");

    while (in.n != 0) {
        const int event = multipart_feed(f, &in, &got, NULL);
        assert_true(event >= 0);
        if (event == MULTIPART_PART) {
            (void)buf_addf(story, "<%.*s>", STR_ARG(got));
        } else if (event == MULTIPART_BYTES) {
            (void)buf_addstr(story, got);
        }
    }
}

TEST(a_form_that_is_cut_anywhere)
{
    const struct str body =
        STR("before\r\n--b$\r\nContent-Disposition: form-data; name=data\r\n\r\n{}"
            "\r\n--b$ \r\ncontent-disposition: form-data; filename=\"; name=x\"; name=\"file\"\r\n"
            "Content-Type: text/plain\r\n\r\n\r\r\n--b\r\n--b$--");

    for (size_t cut = 0; cut < body.n; cut++) {
        AUTO_BUF struct buf story = BUF_INIT(256);
        struct multipart f;
        assert_int_equal(multipart_init(&f, STR("multipart/form-data; boundary=b$; a=b"), 2, NULL),
                         0);
        feed(&f, str_slice(body, 0, cut), &story);
        assert_false(multipart_is_whole(&f));
        feed(&f, str_slice(body, cut, body.n), &story);
        assert_true(multipart_is_whole(&f));
        assert_string_equal(buf_cstr(&story), "<data>{}<file>\r\r\n--b");
    }
}
