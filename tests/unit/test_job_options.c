/* The options of a run, recovered from its document, give that document again. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "agent/jobs/jobs.h"
#include "common/insist.h"
#include "common/settings.h"

static struct settings settings;

static struct job *parsed(const char *text, const struct job *base)
{
    static struct job_problems problems;
    struct job *job = NULL;
    struct err e = { .code = 0 };

    if (job_parse(str_of(text), base != NULL ? JOB_OVERRIDE : JOB_REGISTERED,
                  base != NULL ? STR("") : STR("j"), base, &settings, &job, &problems, &e) != 0) {
        fail_msg("%s: %s", text, err_text(&e));
    }
    return job;
}

static void assert_same(const struct job *a, const struct job *b)
{
    AUTO_BUF struct buf text_a = BUF_INIT(JOB_TEXT_MAX);
    AUTO_BUF struct buf text_b = BUF_INIT(JOB_TEXT_MAX);

    job_to_text(a, &text_a);
    job_to_text(b, &text_b);
    assert_string_equal(buf_cstr(&text_a), buf_cstr(&text_b));
}

static void options_move_to_any_other_revision(void **state)
{
    static const char *const revisions[] = {
        "{\"image\": \"a:1\"}",
        "{\"image\": \"a:2\", \"command\": [\"x\", \"y\"], \"env\": {\"A\": \"1\", \"B\": \"2\"},"
        " \"labels\": {\"k\": \"job\"}, \"require\": [\"aes\"], \"memory\": \"64MiB\", \"cpus\": 2,"
        " \"timeout\": \"9s\", \"priority\": 5}",
    };
    static const char *const calls[] = {
        "{}",
        "{\"env\": {\"A\": \"a=b\", \"C\": \"\"}, \"labels\": {\"k\": \"call\", \"l\": \"m\"}}",
        "{\"memory\": \"33MiB\", \"cpus\": 0.25, \"timeout\": \"1500ms\", \"priority\": 7}",
        "{\"require\": [\"node.name=n\"], \"args\": [\"x\", \"\"]}",
    };

    for (size_t i = 0; i < ARRAY_LEN(calls) * 4; i++) {
        AUTO_BUF struct buf options = BUF_INIT(JOB_TEXT_MAX);
        struct job *from = parsed(revisions[i % 2], NULL);
        struct job *to = parsed(revisions[i / 2 % 2], NULL);
        struct job *run = parsed(calls[i / 4], from);
        struct job *expected = parsed(calls[i / 4], to);

        job_options_between(from, run, true, &options);
        struct job *moved = parsed(buf_cstr(&options), to);
        assert_same(moved, expected);

        struct job *derived = job_dup(run);
        assert_int_equal(job_remove_given(derived, &(struct run){ .variant = from->variant }), 0);
        buf_reset(&options);
        job_options_between(derived, run, true, &options);
        job_free(moved);
        moved = parsed(buf_cstr(&options), to);
        assert_same(moved, expected);
        struct job *const all[] = { derived, from, to, run, expected, moved };
        for (size_t k = 0; k < ARRAY_LEN(all); k++) {
            job_free(all[k]);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(options_move_to_any_other_revision) };

    settings_defaults(&settings);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
