/* The field "worker" of job documents, and the options of one run of such a job. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/jobs.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

static struct settings set;
static struct job_problems problems;
static struct err e;

static int settings_of_a_node(void **state)
{
    set.sandbox.memory = 256 << 20;
    set.sandbox.disk_bytes = 1 << 30;
    set.sandbox.pids = 256;
    set.sandbox.timeout_ms = 3600000;
    set.sandbox.allow_host_network = true;
    return 0;
}

TESTS_BETWEEN(settings_of_a_node, NULL)

/* members: of a registered job beside its image, or with a base the options of one run. */
static int parse(const struct job *base, const char *members, struct job **ret)
{
    AUTO_BUF struct buf text = BUF_INIT(4096);

    (void)buf_addf(&text, "{%s%s}", base == NULL ? "\"image\":\"a:1\"," : "", members);
    return job_parse(buf_str(&text), base == NULL ? JOB_REGISTERED : JOB_OVERRIDE,
                     str_of(base == NULL ? "thumb" : ""), base, &set, ret, &problems, &e);
}

/* Returns the job as another node reads it from its stored text, which must not change by that. */
static struct job *good(const struct job *base, const char *members)
{
    AUTO_BUF struct buf one = BUF_INIT(65536);
    AUTO_BUF struct buf two = BUF_INIT(65536);
    struct job *j = NULL;
    struct job *stored = NULL;

    if (parse(base, members, &j) != 0) {
        fail_msg("%s: %s", err_text(&e), members);
    }
    job_to_text(j, &one);
    job_free(j);
    assert_int_equal(job_parse_stored(buf_str(&one), &stored, &e), 0);
    j = job_dup(stored);
    job_free(stored);
    job_to_text(j, &two);
    assert_string_equal(buf_cstr(&one), buf_cstr(&two));
    return j;
}

struct refusal {
    const char *members, *field, *words;
};

static void bad(const struct job *base, const struct refusal *r)
{
    struct job *j = NULL;

    if (parse(base, r->members, &j) != -EINVAL) {
        fail_msg("accepted, or another error: %s", r->members);
    }
    if (problems.n != 1 || strcmp(problems.items[0].field, r->field) != 0 ||
        strstr(problems.items[0].detail, r->words) == NULL) {
        fail_msg("%s: %zu problems, the first: '%s' %s", r->members, problems.n,
                 problems.items[0].field, problems.items[0].detail);
    }
}

TEST(a_word_is_short_for_the_defaults)
{
    struct job *j = good(NULL, "\"worker\":\"lambda\"");

    assert_int_equal(j->worker.speaks, JOB_SPEAKS_LAMBDA);
    assert_true(j->worker.max_runs == 0 && j->worker.concurrency == 1 && !j->worker.per_key);
    assert_true(j->worker.idle_timeout_ms == 300000 && j->worker.init_timeout_ms == 60000);
    assert_true(j->worker.port == 0 && j->worker.path[0] == '\0');
    job_free(j);
    j = good(NULL, "\"worker\":\"http\"");
    assert_true(j->worker.speaks == JOB_SPEAKS_HTTP && j->worker.port == 8080);
    assert_string_equal(j->worker.path, "/");
    job_free(j);
    j = good(NULL, "\"worker\":null");
    assert_int_equal(j->worker.speaks, JOB_NO_WORKER);
    job_free(j);
}

TEST(every_member_is_kept)
{
    struct job *j = good(NULL, "\"profile_key\":\"/who\",\"worker\":{\"speaks\":\"http\","
                               "\"max_runs\":7,\"idle_timeout\":\"1500ms\",\"init_timeout\":9,"
                               "\"per_key\":true,\"concurrency\":4,\"port\":65535,"
                               "\"path\":\"/a%20b?c=d\"}");

    assert_true(j->worker.max_runs == 7 && j->worker.concurrency == 4 && j->worker.per_key);
    assert_true(j->worker.idle_timeout_ms == 1500 && j->worker.init_timeout_ms == 9000);
    assert_int_equal(j->worker.port, 65535);
    assert_string_equal(j->worker.path, "/a%20b?c=d");
    job_free(j);
}

#define LAMBDA(members) "\"worker\":{\"speaks\":\"lambda\"," members "}"
#define HTTP(members) "\"worker\":{\"speaks\":\"http\"," members "}"

TEST(what_is_wrong_is_named)
{
    static const struct refusal refusals[] = {
        { "\"worker\":\"fn\"", "worker", "lambda" },
        { "\"worker\":true", "worker", "lambda" },
        { "\"worker\":{}", "worker.speaks", "is missing" },
        { "\"worker\":{\"speaks\":null}", "worker.speaks", "is missing" },
        { "\"worker\":{\"speaks\":\"fn\"}", "worker.speaks", "lambda" },
        { LAMBDA("\"max_run\":1"), "worker.max_run", "max_runs" },
        { LAMBDA("\"context\":{\"CE_ID\":\"1\"}"), "worker.context", "" },
        { LAMBDA("\"max_runs\":-1"), "worker.max_runs", "" },
        { LAMBDA("\"idle_timeout\":0"), "worker.idle_timeout", "" },
        { LAMBDA("\"idle_timeout\":\"31d\""), "worker.idle_timeout", "" },
        { LAMBDA("\"init_timeout\":\"25h\""), "worker.init_timeout", "" },
        { LAMBDA("\"per_key\":1"), "worker.per_key", "" },
        { LAMBDA("\"per_key\":true"), "worker.per_key", "needs a profile_key" },
        { LAMBDA("\"concurrency\":2"), "worker.concurrency", "must be 1" },
        { LAMBDA("\"port\":80"), "worker.port", "is only for" },
        { LAMBDA("\"path\":\"/\""), "worker.path", "is only for" },
        { HTTP("\"concurrency\":0"), "worker.concurrency", "" },
        { HTTP("\"concurrency\":1001"), "worker.concurrency", "" },
        { HTTP("\"port\":0"), "worker.port", "" },
        { HTTP("\"port\":65536"), "worker.port", "" },
        { HTTP("\"path\":\"\""), "worker.path", "" },
        { HTTP("\"path\":\"invoke\""), "worker.path", "must begin with '/'" },
        { HTTP("\"path\":\"/a b\""), "worker.path", "percent-encoded" },
        { HTTP("\"path\":\"/a#b\""), "worker.path", "percent-encoded" },
        { HTTP("\"path\":\"/a\\r\\nX:1\""), "worker.path", "" },
        { "\"worker\":\"http\",\"network\":\"host\"", "network", "loopback" },
        { "\"worker\":\"http\",\"files\":\"/out\"", "files", "cannot be used with a worker" },
    };
    struct job *j = NULL;

    for (size_t i = 0; i < ARRAY_LEN(refusals); i++) {
        bad(NULL, &refusals[i]);
    }
    assert_int_equal(job_parse(STR("{\"image\":\"a:1\",\"worker\":\"lambda\"}"), JOB_ONE_OFF,
                               STR(""), NULL, &set, &j, &problems, &e),
                     -EINVAL);
    assert_string_equal(problems.items[0].field, "worker");
}

TEST(a_call_cannot_change_a_program_that_runs)
{
    static const struct refusal refusals[] = {
        { "\"args\":[\"x\"]", "args", "one run of a job with a worker" },
        { "\"command\":[\"x\"]", "command", "one run of a job with a worker" },
        { "\"memory\":\"64MiB\"", "memory", "one run of a job with a worker" },
        { "\"cpus\":1", "cpus", "one run of a job with a worker" },
        { "\"env\":{\"LEVEL\":\"debug\"}", "env.LEVEL", "put it into the payload" },
        { "\"worker\":\"http\"", "worker", "cannot be changed" },
    };
    struct job *base = good(NULL, "\"worker\":\"lambda\"");

    for (size_t i = 0; i < ARRAY_LEN(refusals); i++) {
        bad(base, &refusals[i]);
    }
    struct job *j = good(base, "\"timeout\":5,\"args\":null,\"env\":{}");
    assert_true(j->limits.timeout_ms == 5000 && j->worker.speaks == JOB_SPEAKS_LAMBDA);
    job_free(j);
    job_free(base);
}

TEST(what_set_a_run_off_stays_out_of_the_environment)
{
    static const char options[] = "\"env\":{\"HOOK_EVENT\":\"push\",\"CE_ID\":\"1\"}";
    struct job *base = good(NULL, "\"worker\":\"lambda\",\"env\":{\"CE_OWN\":\"x\"}");
    struct job *j = good(base, options);

    assert_true(base->context.n == 0 && j->context.n == 2 && j->env.n == 1);
    assert_string_equal(j->context.v[0], "CE_ID=1");
    assert_string_equal(j->context.v[1], "HOOK_EVENT=push");
    assert_string_equal(j->env.v[0], "CE_OWN=x");
    job_free(j);
    job_free(base);
    /* Without a worker they are variables like any other. */
    base = good(NULL, "\"env\":{}");
    j = good(base, options);
    assert_true(j->context.n == 0 && j->env.n == 2);
    job_free(j);
    job_free(base);
}

/* Another text would give the job a new revision when it is applied again. */
TEST(the_text_of_a_document_does_not_change)
{
    static const char document[] =
        "{\"name\":\"j\",\"image\":\"i:1\",\"entrypoint\":[\"e\"],\"command\":[],\"env\":{\"A\":\"2\""
        ",\"B\":\"1\"},\"workdir\":\"/w\",\"user\":\"u\",\"stop_signal\":\"SIGINT\",\"init\":false,"
        "\"network\":\"nat\",\"timeout\":0,\"grace\":10,\"memory\":268435456,\"cpus\":0,\"pids"
        "\":100,\"disk\":1073741824,\"shm\":1048576,\"output_overflow\":\"fail\",\"nice\":3,"
        "\"mounts\":[{\"cache\":\"c\",\"at\":\"/c\",\"size\":1073741824}],\"devices\":{\"a.b/c\":"
        "2},\"worker\":{\"speaks\":\"http\",\"max_runs\":0,\"idle_timeout\":300,\"init_timeo"
        "ut\":60,\"per_key\":false,\"concurrency\":1,\"port\":8080,\"path\":\"/\"},\"egress\":"
        "[\"a.b:1\"],\"secrets\":[\"s\"],\"retries\":{\"max\":2,\"delay\":5,\"backoff\":2,\"jitt"
        "er\":0.200,\"max_delay\":300,\"budget\":0.200,\"exit_codes\":{\"3\":\"fail\"}},\"que"
        "ue_timeout\":3600,\"concurrency\":4,\"concurrency_per_key\":2,\"rate\":\"5/m\",\"r"
        "ate_per_key\":\"1/s\",\"output_type\":\"a/b\",\"priority\":0,\"require\":[],\"prefer"
        "\":[\"a=b\"],\"labels\":{\"z\":\"1\"},\"profile_key\":\"/a\",\"triggers\":{\"hooks\":[{\"n"
        "ame\":\"h\"}]},\"trigger_options\":{\"a\":{}},\"callers\":[\"env\"],\"callbacks\":[{\""
        "url\":\"http://x\"}]}";
    AUTO_BUF struct buf text = BUF_INIT(4096);
    struct job *parsed = NULL;

    assert_int_equal(job_parse_stored(str_of(document), &parsed, NULL), 0);
    struct job *copy = job_dup(parsed);
    job_free(parsed);
    job_to_text(copy, &text);
    job_free(copy);
    assert_string_equal(buf_cstr(&text), document);
}
