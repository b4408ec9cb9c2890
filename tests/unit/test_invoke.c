/* What comes with a worker's payload, what its answers mean, and how they are kept. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/executor/spec.h"
#include "agent/executor/workers/invoke.h"
#include "common/sys/sys.h"
#include "tests/lib/cases.h"

static struct job *job_of(const char *worker, const char *more)
{
    AUTO_BUF struct buf text = BUF_INIT(4096);
    struct job *job = NULL;

    (void)buf_addf(&text, "{\"name\":\"w\",\"image\":\"i:1\",\"worker\":%s%s}", worker, more);
    assert_int_equal(job_parse_stored(buf_str(&text), &job, NULL), 0);
    return job;
}

TEST(the_door_has_few_routes)
{
    static const struct {
        const char *method, *path;
        enum invoke_route route;
    } cases[] = {
        { "GET", "/2018-06-01/runtime/invocation/next", INVOKE_NEXT },
        { "POST", "/2018-06-01/runtime/invocation/x/response", INVOKE_RESPONSE },
        { "POST", "/2018-06-01/runtime/invocation/x/error", INVOKE_ERROR },
        { "POST", "/2018-06-01/runtime/init/error", INVOKE_INIT_ERROR },
        { "POST", "/2018-06-01/runtime/invocation/next", INVOKE_UNKNOWN },
        { "HEAD", "/2018-06-01/runtime/invocation/next", INVOKE_UNKNOWN },
        { "GET", "/2018-06-01/runtime/restore/next", INVOKE_UNKNOWN },
        { "POST", "/2018-06-01/runtime/invocation/x/y/error", INVOKE_UNKNOWN },
        { "GET", "/v1/runs", INVOKE_UNKNOWN },
        { "POST", "/2020-01-01/extension/register", INVOKE_EXTENSION_REGISTER },
        { "GET", "/2020-01-01/extension/event/next", INVOKE_EXTENSION_NEXT },
        { "PUT", "/2022-07-01/telemetry", INVOKE_EXTENSION_SUBSCRIBE },
        { "GET", "/2020-01-01/extension/register", INVOKE_UNKNOWN },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct str id = STR("x");
        assert_int_equal(invoke_route_of(str_of(cases[i].method), str_of(cases[i].path), &id),
                         cases[i].route);
        assert_true(cases[i].route == INVOKE_UNKNOWN || str_eqs(id, "x"));
    }
}

static const struct invoke_lambda_row *row_named(struct str name)
{
    const struct invoke_lambda_row *row = invoke_lambda_rows;

    while (row->name != NULL && !str_eqs(name, row->name)) {
        row++;
    }
    return row;
}

/* The names in github.com/aws/aws-lambda-runtime-interface-emulator, at commit 4fa2157. */
TEST(the_table_has_every_name_of_the_emulator)
{
    /* internal/lambda/rapidcore/env/constants.go */
    struct str variables = STR(
        "_LAMBDA_SB_ID _LAMBDA_LOG_FD _LAMBDA_SHARED_MEM_FD _LAMBDA_CONTROL_SOCKET "
        "_LAMBDA_DIRECT_INVOKE_SOCKET _LAMBDA_RUNTIME_LOAD_TIME _LAMBDA_CONSOLE_SOCKET "
        "_X_AMZN_TRACE_ID _LAMBDA_TELEMETRY_API_PASSPHRASE AWS_REGION AWS_DEFAULT_REGION "
        "AWS_LAMBDA_FUNCTION_NAME AWS_LAMBDA_FUNCTION_MEMORY_SIZE AWS_LAMBDA_FUNCTION_VERSION "
        "AWS_LAMBDA_RUNTIME_API TZ _HANDLER AWS_EXECUTION_ENV AWS_LAMBDA_LOG_GROUP_NAME "
        "AWS_LAMBDA_LOG_STREAM_NAME LAMBDA_TASK_ROOT LAMBDA_RUNTIME_DIR AWS_XRAY_DAEMON_ADDRESS "
        "AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN AWS_XRAY_CONTEXT_MISSING "
        "_AWS_XRAY_DAEMON_ADDRESS _AWS_XRAY_DAEMON_PORT _LAMBDA_TELEMETRY_LOG_FD");
    /* internal/lambda/rapi/rendering/rendering.go */
    struct str headers =
        STR("Lambda-Runtime-Aws-Request-Id Lambda-Runtime-Trace-Id Lambda-Runtime-Client-Context "
            "Lambda-Runtime-Cognito-Identity Lambda-Runtime-Invoked-Function-Arn "
            "Lambda-Runtime-Deadline-Ms Lambda-Runtime-Aws-Tenant-Id Content-Type");

    for (const struct invoke_lambda_row *row = invoke_lambda_rows; row->name != NULL; row++) {
        assert_int_equal((row->text != NULL) + (row->write != NULL) + (row->why_not != NULL), 1);
        assert_ptr_equal(row_named(str_of(row->name)), row);
    }
    for (struct str name; str_split(&variables, ' ', &name);) {
        assert_true(row_named(name)->name != NULL && row_named(name)->kind != INVOKE_HEADER);
    }
    for (struct str name; str_split(&headers, ' ', &name);) {
        assert_true(row_named(name)->name != NULL && row_named(name)->kind == INVOKE_HEADER);
    }
}

TEST(the_documents_region_goes_before_the_images)
{
    static const struct {
        const char *env, *region;
    } cases[] = {
        { "{}", "of-image" },
        { "{\"AWS_DEFAULT_REGION\":\"b\"}", "b" },
        { "{\"AWS_DEFAULT_REGION\":\"b\",\"AWS_REGION\":\"a\"}", "a" },
        { "{\"AWS_DEFAULT_REGION\":\"\",\"AWS_REGION\":\"a\\r\\nb: c\"}", "of-image" },
    };
    char variable[] = "AWS_REGION=of-image";
    char *const image[] = { variable };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        AUTO_BUF struct buf more = BUF_INIT(256);
        struct invoke_function f;
        (void)buf_addf(&more, ",\"env\":%s", cases[i].env);
        struct job *job = job_of("\"lambda\"", buf_cstr(&more));
        invoke_function_of(job, image, 1, "app.handler", &f);
        assert_string_equal(f.region, cases[i].region);
        job_free(job);
    }
}

TEST(an_error_becomes_one_line)
{
    static const struct {
        const char *body, *header, *detail;
        int exit_code;
    } cases[] = {
        { "{\"errorType\":\"TypeError\",\"errorMessage\":\"bad\\ninput\"}", "",
          "TypeError: bad input", 1 },
        { "{\"errorMessage\":\"no\"}", "Runtime.Oops", "Runtime.Oops: no", 1 },
        { "{\"errorType\":\"Agent.Retry\"}", "Unhandled", "Agent.Retry", INVOKE_AGAIN },
        { "it broke\n", "", "it broke", 1 },
        { "", "", "its worker reported an error", 1 },
    };
    char detail[64];

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_int_equal(invoke_error(str_of(cases[i].body), str_of(cases[i].header), NULL, detail,
                                      sizeof detail),
                         cases[i].exit_code);
        assert_string_equal(detail, cases[i].detail);
    }
    assert_int_equal(invoke_trailer_error(STR("eyJlcnJvck1lc3NhZ2UiOiJ4In0="), STR("E"), NULL,
                                          detail, sizeof detail),
                     1);
    assert_string_equal(detail, "E: x");
}

TEST(a_callers_text_never_frames_the_request_to_a_worker)
{
    struct job *job =
        job_of("{\"speaks\":\"http\",\"context\":{\"CE_TYPE\":\"a.b\","
               "\"CE_X\":\"1\\r\\nEvil: 1\",\"HOOK_CONTENT_LENGTH\":\"0\","
               "\"HOOK_transfer_encoding\":\"chunked\",\"HOOK_X_AGENT_RUN_ID\":\"no\","
               "\"HOOK_CONTENT_TYPE\":\"text/csv\",\"HOOK_A: b\":\"c\"}}",
               "");
    AUTO_BUF struct buf head = BUF_INIT(4096);
    struct run run;

    job_make_run(job, (struct ulid){ { 0 } }, 1, &run);
    run.payload_bytes = 5;
    assert_int_equal(invoke_request_head(&run, job, 1, STR("{"), &head), 0);
    assert_string_equal(buf_cstr(&head),
                        "POST / HTTP/1.1\r\nHost: 127.0.0.1:8080\r\nConnection: close\r\n"
                        "Content-Length: 5\r\nX-Agent-Run-Id: 00000000000000000000000000\r\n"
                        "X-Agent-Pipeline-Id: 00000000000000000000000000\r\n"
                        "X-Agent-Attempt: 1\r\nX-Agent-Trigger: api\r\nCe-Type: a.b\r\n"
                        "Ce-X: 1%0D%0AEvil:%201\r\n"
                        "A--B: c\r\nContent-Type: text/csv\r\n\r\n");
    job_free(job);
}

static struct digest key_of(const char *worker, const char *more, const char *profile,
                            uint64_t secrets)
{
    struct job *job = job_of(worker, more);
    struct digest key;
    struct run run;

    job_make_run(job, (struct ulid){ { 1 } }, 1, &run);
    run_set_text(run.profile, sizeof run.profile, str_of(profile));
    assert_int_equal(spec_worker_key(&run, job, secrets, STR(""), &key), 0);
    job_free(job);
    return key;
}

TEST(what_a_program_could_notice_is_in_its_key)
{
    static const char plain[] = "\"lambda\"";
    static const char per_key[] = "{\"speaks\":\"lambda\",\"per_key\":true}";
    const struct digest same[] = {
        key_of(plain, "", "", 0),
        key_of(plain, ",\"timeout\":5,\"priority\":9,\"labels\":{\"a\":\"b\"}", "acme", 0),
        key_of("{\"speaks\":\"lambda\",\"context\":{\"CE_ID\":\"1\"}}", "", "", 0),
    };
    const struct digest others[] = {
        same[0],
        key_of(plain, "", "", 1),
        key_of(plain, ",\"env\":{\"A\":\"1\"}", "", 0),
        key_of(plain, ",\"user\":\"7\"", "", 0),
        key_of(per_key, "", "acme", 0),
        key_of(per_key, "", "other", 0),
    };

    assert_true(digest_eq(&same[0], &same[1]) && digest_eq(&same[0], &same[2]));
    for (size_t i = 0; i < ARRAY_LEN(others); i++) {
        for (size_t k = 0; k < i; k++) {
            assert_false(digest_eq(&others[i], &others[k]));
        }
    }
}

static void read_all(struct sandbox_output *o, enum sandbox_stream s, struct buf *out)
{
    char piece[SANDBOX_READ_MIN];
    size_t n = 1;

    for (uint64_t pos = 0; n != 0; (void)buf_add(out, piece, n)) {
        assert_int_equal(sandbox_output_read(o, s, &pos, piece, sizeof piece, &n, NULL), 0);
    }
}

/* A second scribe takes over, as after a restart; a reader has had the directory open all along. */
TEST(a_scribe_keeps_both_ends_of_a_log_and_one_answer)
{
    const struct ulid id = { { 1 } };
    char path[] = "/tmp/scribe-XXXXXX";
    AUTO_BUF struct buf log = BUF_INIT(4096);
    AUTO_BUF struct buf answer = BUF_INIT(4096);
    struct sandbox_answer a = { { .reason = SANDBOX_EXIT }, id, 1 };
    struct sandbox_scribe *s = NULL;
    struct sandbox_output *o = NULL;

    assert_non_null(mkdtemp(path));
    AUTO_FD int dir = sys_open_dir(AT_FDCWD, path, false);
    assert_int_equal(mkdirat(dir, "01000000000000000000000000.1", 0700), 0);
    assert_int_equal(sandbox_output_open(dir, id, 1, &o, NULL), -ENOENT); /* it is being made */
    for (int life = 0; life < 2; life++) {
        assert_int_equal(sandbox_scribe_new(dir, id, 1, 1024, 0, &s), 0);
        assert_int_equal(life == 0 ? sandbox_output_open(dir, id, 1, &o, NULL) : 0, 0);
        assert_int_equal(sandbox_scribe_add(s, SANDBOX_STDOUT, life ? STR("{}") : STR("{\"a"), 1),
                         0);
        for (int i = 0; i < 100; i++) {
            const struct str line = life == 0 ? STR("the first\n") : STR("the other\n");
            assert_int_equal(sandbox_scribe_add(s, SANDBOX_STDERR, line, 2), 0);
        }
        assert_int_equal(life == 1 ? sandbox_scribe_end(s, &a) : 0, 0);
        s = sandbox_scribe_free(s);
    }
    read_all(o, SANDBOX_STDERR, &log);
    read_all(o, SANDBOX_STDOUT, &answer);
    assert_string_equal(buf_cstr(&answer), "{}");
    assert_true(str_starts(buf_str(&log), "the first\n") && str_ends(buf_str(&log), "the other\n"));
    assert_non_null(strstr(buf_cstr(&log), "976 bytes left out"));
    assert_true(a.result.stdout_kept == 2 && a.result.stderr_bytes == 2000 &&
                a.result.stderr_truncated);
    sandbox_output_free(o);
    assert_int_equal(sys_remove_tree(AT_FDCWD, path, NULL), 0);
}
