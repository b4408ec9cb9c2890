#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/base/answer.h"
#include "agent/executor/capacity.h"
#include "agent/executor/spec.h"
#include "tests/lib/cases.h"

static struct image_config config_of(const char *text)
{
    struct image_config c;
    struct err e;

    assert_int_equal(image_config_parse(str_of(text), &c, &e), 0);
    return c;
}

static const char config_text[] =
    "{\"architecture\":\"amd64\",\"os\":\"linux\",\"config\":{\"Entrypoint\":[\"/entry\"],"
    "\"Cmd\":[\"a\",\"b\"],\"Env\":[\"PATH=/bin\",\"X=image\",\"TASK_ID=forged\"],"
    "\"User\":\"job\",\"WorkingDir\":\"/work\",\"StopSignal\":\"SIGUSR1\"},"
    "\"rootfs\":{\"type\":\"layers\",\"diff_ids\":[\"sha256:"
    "0000000000000000000000000000000000000000000000000000000000000001\"]}}";

static const char *env_of(const struct sandbox_spec *s, const char *name)
{
    size_t n = strlen(name);

    for (size_t i = 0; i < s->env_len; i++) {
        if (strncmp(s->env[i], name, n) == 0 && s->env[i][n] == '=') {
            return s->env[i] + n + 1;
        }
    }
    return NULL;
}

struct spec_case {
    struct settings settings;
    struct job *job;
    struct run run;
    struct image_config config;
    struct spec spec;
};

static void spec_begin(struct spec_case *c, const char *document)
{
    struct job_problems problems;
    struct err e = { .code = 0 };
    struct ulid id = { .b = { 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16 } };

    settings_defaults(&c->settings);
    int rc = job_parse(str_of(document), JOB_ONE_OFF, STR(""), NULL, &c->settings, &c->job,
                       &problems, &e);
    if (rc != 0) {
        fail_msg("%s", err_text(&e));
    }
    job_make_run(c->job, id, 1700000000000000, &c->run);
    run_set_text(c->run.node, sizeof(c->run.node), STR("n1"));
    c->config = config_of(config_text);
}

static void spec_end(struct spec_case *c)
{
    spec_release(&c->spec);
    image_config_release(&c->config);
    job_free(c->job);
}

static int make(struct spec_case *c, const struct hardware_caps *mask, struct err *e)
{
    const struct spec_input in = {
        .run = &c->run,
        .job = c->job,
        .config = &c->config,
        .layers = c->config.diff_ids,
        .layers_len = c->config.diff_ids_len,
        .settings = &c->settings,
        .mask = mask,
        .now_us = 1700000000000000,
    };

    return spec_make(&in, &c->spec, e);
}

TEST(spec_joins_image_and_job)
{
    static struct spec_case c;
    struct hardware_caps none = { { 0 } };
    struct err e = { .code = 0 };

    spec_begin(&c,
               "{\"image\":\"team/x:1\",\"command\":[\"c\"],\"env\":{\"X\":\"job\",\"Y\":\"1\"},"
               "\"memory\":\"64MiB\",\"cpus\":1.5,\"timeout\":\"60s\",\"nice\":2}");
    c.run.payload_bytes = 7;
    if (make(&c, &none, &e) != 0) {
        fail_msg("%s", err_text(&e));
    }
    const struct sandbox_spec *s = &c.spec.spec;
    assert_int_equal(s->argv_len, 2);
    assert_string_equal(s->argv[0], "/entry");
    assert_string_equal(s->argv[1], "c");
    assert_string_equal(env_of(s, "X"), "job");
    assert_string_equal(env_of(s, "Y"), "1");
    assert_string_equal(env_of(s, "PATH"), "/bin");
    /* An image cannot speak for us. */
    assert_string_not_equal(env_of(s, "TASK_ID"), "forged");
    assert_string_equal(env_of(s, "TASK_ID"), env_of(s, "AGENT_RUN_ID"));
    assert_string_equal(env_of(s, "AGENT_CPUS"), "1.500");
    assert_string_equal(env_of(s, "AGENT_MEMORY_BYTES"), "67108864");
    assert_string_equal(env_of(s, "AGENT_DEADLINE"), "2023-11-14T22:14:20.000000Z");
    assert_string_equal(env_of(s, "PAYLOAD_FILE"), "/run/agent/payload");
    assert_null(env_of(s, "OPENSSL_ia32cap"));
    assert_string_equal(s->user, "job");
    assert_string_equal(s->workdir, "/work");
    assert_int_equal(s->stop_signal, SIGUSR1);
    assert_true(s->payload);
    assert_int_equal(s->limits.memory_bytes, 64 << 20);
    assert_int_equal(s->limits.timeout_ms, 60000);
    assert_int_equal(s->limits.nice, 2);
    assert_int_equal(s->limits.cpu_weight, 64); /* 0.8 * 0.8 of 100 */
    spec_end(&c);
}

TEST(a_run_is_told_what_set_it_off)
{
    static struct spec_case c;
    struct hardware_caps none = { { 0 } };
    struct err e = { .code = 0 };
    struct run end = { .state = RUN_FAILED, .exit_code = 3 };
    const struct run_cause cause = { .trigger = STR("load"),
                                     .topic = STR("a/b c"),
                                     .run = { { 1 } },
                                     .job = STR("load"),
                                     .end = &end };

    spec_begin(&c, "{\"image\":\"team/x:1\"}");
    assert_int_equal(make(&c, &none, &e), 0);
    assert_null(env_of(&c.spec.spec, "AGENT_TRIGGER_NAME"));
    spec_release(&c.spec);
    run_cause_text(&cause, c.run.cause);
    assert_int_equal(make(&c, &none, &e), 0);
    assert_string_equal(env_of(&c.spec.spec, "AGENT_TRIGGER_NAME"), "load");
    assert_string_equal(env_of(&c.spec.spec, "AGENT_TOPIC"), "a/b c");
    assert_string_equal(env_of(&c.spec.spec, "AGENT_CAUSE_RUN"), "01000000000000000000000000");
    assert_string_equal(env_of(&c.spec.spec, "AGENT_CAUSE_JOB"), "load");
    assert_string_equal(env_of(&c.spec.spec, "AGENT_CAUSE_STATE"), "failed");
    assert_string_equal(env_of(&c.spec.spec, "AGENT_CAUSE_EXIT_CODE"), "3");
    spec_end(&c);
}

TEST(spec_carries_the_mask_into_the_sandbox)
{
    static struct spec_case c;
    struct hardware_caps mask;
    struct err e = { .code = 0 };

    spec_begin(&c, "{\"image\":\"team/x:1\"}");
    assert_int_equal(hardware_mask_parse(STR("-AESNI"), &mask, &e), 0);
    assert_int_equal(make(&c, &mask, &e), 0);
#if defined(__x86_64__)
    assert_non_null(env_of(&c.spec.spec, "OPENSSL_ia32cap"));
#endif
    spec_end(&c);
}

/* Programs that insist on it are known by their names; the document decides otherwise. */
TEST(spec_says_who_is_process_one)
{
    static struct spec_case c;
    static const struct {
        const char *members;
        bool one;
    } cases[] = {
        { "\"entrypoint\":[\"/init\"]", true },
        { "\"entrypoint\":[\"tini\",\"--\"]", true },
        { "\"entrypoint\":[\"/usr/bin/s6-svscan\"]", true },
        { "\"entrypoint\":[\"/init\"],\"init\":true", false },
        { "\"entrypoint\":[\"/init/sh\"]", false },
        { "\"entrypoint\":[\"sh\",\"init\"]", false },
        { "\"entrypoint\":[\"sh\"],\"init\":false", true },
    };
    struct hardware_caps none = { { 0 } };
    struct err e = { .code = 0 };
    char text[160];

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        (void)snprintf(text, sizeof(text), "{\"image\":\"team/x:1\",%s}", cases[i].members);
        spec_begin(&c, text);
        assert_int_equal(make(&c, &none, &e), 0);
        assert_int_equal(c.spec.spec.process_one, cases[i].one);
        spec_end(&c);
    }
}

TEST(requirements_of_a_document_are_checked)
{
    static struct spec_case c;
    struct job_problems problems = { .n = 0 };
    struct err e = { .code = 0 };

    spec_begin(&c, "{\"image\":\"team/x:1\",\"require\":[\"zone=a\",\"cpus>=many\",\"zone=\"]}");
    memset(&c.spec, 0, sizeof(c.spec));
    assert_int_equal(capacity_document_check(c.job, &problems, &e), -EINVAL);
    assert_int_equal(problems.n, 2);
    assert_string_equal(problems.items[0].field, "require[1]");
    assert_string_equal(problems.items[1].field, "require[2]");
    assert_non_null(strstr(err_text(&e), "require[1]"));
    spec_end(&c);
}

TEST(spec_without_layers_is_refused)
{
    static struct spec_case c;
    struct hardware_caps none = { { 0 } };
    struct err e = { .code = 0 };

    spec_begin(&c, "{\"image\":\"team/x:1\"}");
    size_t n = c.config.diff_ids_len;
    c.config.diff_ids_len = 0;
    assert_int_equal(make(&c, &none, &e), -EINVAL);
    assert_non_null(strstr(err_text(&e), "no layers"));
    c.config.diff_ids_len = n;
    memset(&c.spec, 0, sizeof(c.spec));
    spec_end(&c);
}

TEST(results_read_as_the_end_of_an_attempt)
{
    static const struct {
        enum sandbox_reason from;
        int code;
        enum run_reason to;
        int want_code;
    } rows[] = {
        { SANDBOX_EXIT, 3, RUN_REASON_EXIT, 3 },
        { SANDBOX_SIGNAL, 139, RUN_REASON_SIGNAL, 139 },
        { SANDBOX_OOM, 137, RUN_REASON_OOM, 137 },
        { SANDBOX_TIMEOUT, 124, RUN_REASON_TIMEOUT, 124 },
        { SANDBOX_STOPPED, 143, RUN_REASON_CANCELLED, 143 },
        { SANDBOX_OUTPUT, 137, RUN_REASON_OUTPUT, 137 },
        { SANDBOX_SETUP, 127, RUN_REASON_IMAGE, 127 },
        { SANDBOX_SETUP, 125, RUN_REASON_SANDBOX, 125 },
        { SANDBOX_LOST, 0, RUN_REASON_NODE_LOST, -1 },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        const struct sandbox_result r = { .reason = rows[i].from, .exit_code = rows[i].code };
        const struct telemetry_totals none = { .has = 0 };
        struct job_result out;
        spec_result_of(&r, &none, &out);
        assert_int_equal(out.reason, rows[i].to);
        assert_int_equal(out.exit_code, rows[i].want_code);
    }
}

static unsigned lacks_of(struct sandbox_result r, struct telemetry_totals t)
{
    struct job_result out;

    r.started_wall_us = 1;
    spec_result_of(&r, &t, &out);
    return out.usage.measured ? out.usage.lacks : UINT16_MAX;
}

TEST(figures_that_nobody_measured_are_marked)
{
    const struct sandbox_result waited = { .maxrss_bytes = 4096, .read_bytes = 1000 };
    const struct sandbox_result lost = { .reason = SANDBOX_LOST };
    const struct telemetry_totals all = { .has = UINT32_MAX,
                                          .samples = 1,
                                          .cpu_total_us = 50000,
                                          .cpu_user_us = 40000,
                                          .mem_peak_bytes = 9,
                                          .mem_mean_bytes = 5,
                                          .io_read_bytes = 950 };
    struct telemetry_totals t = all;

    assert_int_equal(lacks_of(waited, all), 0); /* a measured 0 stays */
    t.io_read_bytes = 100;                      /* cgroup v1 saw a part of it */
    assert_int_equal(lacks_of(waited, t), RUN_LACKS_READ_OPS);
    t = all;
    t.samples = 0;
    t.cpu_total_us = 1600; /* one tick met it */
    t.cpu_user_us = 10000;
    assert_int_equal(lacks_of(waited, t), RUN_LACKS_CPU_SPLIT | RUN_LACKS_MEMORY_MEAN);
    t.cpu_user_us = 1600; /* cgroup v2, when no tick met it */
    assert_int_equal(lacks_of(waited, t), RUN_LACKS_CPU_SPLIT | RUN_LACKS_MEMORY_MEAN);
    t = (struct telemetry_totals){ .has = TELEMETRY_HAS_CPU, .cpu_total_us = 900000 };
    assert_int_equal(lacks_of(lost, t), RUN_LACKS_ALL);
    t.has = 0; /* no cgroups */
    assert_int_equal(lacks_of(waited, t),
                     RUN_LACKS_ALL & ~(RUN_LACKS_MEMORY_PEAK | RUN_LACKS_IO_BYTES));
    assert_int_equal(lacks_of(lost, t), UINT16_MAX);
}

TEST(codes_have_names_and_statuses)
{
    for (int c = ANSWER_OK; c <= ANSWER_INTERNAL; c++) {
        assert_non_null(answer_code_name((enum answer_code)c));
        int status = answer_code_status((enum answer_code)c);
        assert_true(status >= 200 && status < 600);
    }
    assert_int_equal(answer_code_status(ANSWER_DISK_FULL), 507);
    assert_string_equal(answer_code_name(ANSWER_KEY_REUSED), "idempotency_key_reused");
}
