/*
 * The environment variables that AWS Lambda gives a function, and the headers of its response to
 * `next`. Each name that AWS's runtime interface emulator uses has a row here, with its value or
 * the reason why it has none. tests/unit/test_invoke.c checks the table against the emulator's
 * names.
 */
#include <inttypes.h>
#include <stdio.h>

#include "agent/executor/workers/invoke.h"
#include "agent/sandbox/sandbox.h"

/* ---- the function ---- */

const char *invoke_variable(char *const *env, size_t len, const char *name)
{
    const size_t n = strlen(name);

    for (size_t i = 0; i < len; i++) {
        if (strncmp(env[i], name, n) == 0 && env[i][n] == '=') {
            return env[i] + n + 1;
        }
    }
    return NULL;
}

void invoke_function_of(const struct job *job, char *const *image_env, size_t image_env_len,
                        const char *handler, struct invoke_function *ret)
{
    const char *const regions[] = {
        invoke_variable(job->env.v, job->env.n, "AWS_REGION"),
        invoke_variable(job->env.v, job->env.n, "AWS_DEFAULT_REGION"),
        invoke_variable(image_env, image_env_len, "AWS_REGION"),
        invoke_variable(image_env, image_env_len, "AWS_DEFAULT_REGION"),
        "us-east-1",
    };
    size_t first = 0;

    while (!str_is_name(str_of(regions[first]))) { /* the region must be safe in a header */
        first++;
    }
    *ret = (struct invoke_function){ .region = "" };
    (void)str_copy(ret->region, sizeof ret->region, str_of(regions[first]));
    run_set_text(ret->handler, sizeof ret->handler, str_of(handler));
}

const char *invoke_arn(const struct invoke_function *f, const char *job, char dst[INVOKE_ARN_CAP])
{
    (void)snprintf(dst, INVOKE_ARN_CAP, "arn:aws:lambda:%s:" INVOKE_ACCOUNT ":function:%.63s",
                   f->region, job);
    return dst;
}

/* ---- values ---- */

static void w_region(const struct invoke_lambda_args *a, struct buf *out)
{
    (void)buf_adds(out, a->function->region);
}

static void w_name(const struct invoke_lambda_args *a, struct buf *out)
{
    (void)buf_adds(out, a->run->job);
}

static void w_version(const struct invoke_lambda_args *a, struct buf *out)
{
    (void)buf_addf(out, "%" PRIu32, a->run->revision);
}

/* Writes the memory limit in MiB. AWS's base images size the heaps of Node.js and Java by this
 * value. */
static void w_memory(const struct invoke_lambda_args *a, struct buf *out)
{
    (void)buf_addf(out, "%" PRIu64, a->memory_bytes >> 20);
}

static void w_api(const struct invoke_lambda_args *a, struct buf *out)
{
    (void)buf_addf(out, "127.0.0.1:%d", SANDBOX_DOOR_PORT);
}

static void w_handler(const struct invoke_lambda_args *a, struct buf *out)
{
    (void)buf_adds(out, a->handler);
}

static void w_log_group(const struct invoke_lambda_args *a, struct buf *out)
{
    (void)buf_addf(out, "/aws/lambda/%s", a->run->job);
}

static void w_log_stream(const struct invoke_lambda_args *a, struct buf *out)
{
    (void)buf_adds(out, ULID_TEXT(a->run->id));
}

static void w_request_id(const struct invoke_lambda_args *a, struct buf *out)
{
    char id[UUID_TEXT_CAP];

    ulid_format_uuid(a->run->id, id);
    (void)buf_adds(out, id);
}

static void w_fence(const struct invoke_lambda_args *a, struct buf *out)
{
    (void)buf_adds(out, a->fence);
}

static void w_deadline(const struct invoke_lambda_args *a, struct buf *out)
{
    (void)buf_addf(out, "%" PRIu64, a->deadline_ms);
}

static void w_arn(const struct invoke_lambda_args *a, struct buf *out)
{
    char arn[INVOKE_ARN_CAP];

    (void)buf_adds(out, invoke_arn(a->function, a->run->job, arn));
}

static void w_trace(const struct invoke_lambda_args *a, struct buf *out)
{
    struct run_trace trace;
    char text[RUN_XRAY_CAP];

    run_trace_of(a->run, &trace);
    run_trace_write_xray(&trace, text);
    (void)buf_adds(out, text);
}

static void w_client_context(const struct invoke_lambda_args *a, struct buf *out)
{
    (void)invoke_client_context(a->run, a->job, out);
}

/* ---- the table ---- */

static const char internal[] = "only Lambda's own supervisor reads it";
static const char no_role[] = "a job has no role of AWS; its keys are secrets with \"env\"";
static const char no_daemon[] = "no X-Ray daemon runs beside a worker";

const struct invoke_lambda_row invoke_lambda_rows[] = {
    { "AWS_LAMBDA_RUNTIME_API", INVOKE_VARIABLE_FIXED, .write = w_api },
    /* Set both: botocore reads only AWS_DEFAULT_REGION; the JavaScript SDK prefers AWS_REGION. */
    { "AWS_REGION", INVOKE_VARIABLE_REGION, .write = w_region },
    { "AWS_DEFAULT_REGION", INVOKE_VARIABLE_REGION, .write = w_region },
    { "AWS_LAMBDA_FUNCTION_NAME", INVOKE_VARIABLE, .write = w_name },
    { "AWS_LAMBDA_FUNCTION_VERSION", INVOKE_VARIABLE, .write = w_version },
    { "AWS_LAMBDA_FUNCTION_MEMORY_SIZE", INVOKE_VARIABLE, .write = w_memory },
    { "AWS_LAMBDA_LOG_GROUP_NAME", INVOKE_VARIABLE, .write = w_log_group },
    { "AWS_LAMBDA_LOG_STREAM_NAME", INVOKE_VARIABLE, .write = w_log_stream },
    { "AWS_LAMBDA_INITIALIZATION_TYPE", INVOKE_VARIABLE, .text = "on-demand" },
    { "_HANDLER", INVOKE_VARIABLE, .write = w_handler },
    { "LAMBDA_TASK_ROOT", INVOKE_VARIABLE, .text = "/var/task" },
    { "LAMBDA_RUNTIME_DIR", INVOKE_VARIABLE, .text = "/var/runtime" },
    /* Lambda does not set this. Without it, SDKs that find no keys query EC2's metadata address. */
    { "AWS_EC2_METADATA_DISABLED", INVOKE_VARIABLE, .text = "true" },
    { "TZ", INVOKE_VARIABLE, .why_not = "the image's own zone holds, as a rule UTC" },
    { "AWS_EXECUTION_ENV", INVOKE_VARIABLE,
      .why_not = "it names a runtime of AWS, which only the image knows" },
    { "_X_AMZN_TRACE_ID", INVOKE_VARIABLE,
      .why_not = "the runtime's client sets it for each payload, from Lambda-Runtime-Trace-Id" },
    { "AWS_ACCESS_KEY_ID", INVOKE_VARIABLE, .why_not = no_role },
    { "AWS_SECRET_ACCESS_KEY", INVOKE_VARIABLE, .why_not = no_role },
    { "AWS_SESSION_TOKEN", INVOKE_VARIABLE, .why_not = no_role },
    { "AWS_XRAY_DAEMON_ADDRESS", INVOKE_VARIABLE, .why_not = no_daemon },
    { "AWS_XRAY_CONTEXT_MISSING", INVOKE_VARIABLE, .why_not = no_daemon },
    { "_AWS_XRAY_DAEMON_ADDRESS", INVOKE_VARIABLE, .why_not = no_daemon },
    { "_AWS_XRAY_DAEMON_PORT", INVOKE_VARIABLE, .why_not = no_daemon },
    { "_LAMBDA_TELEMETRY_LOG_FD", INVOKE_VARIABLE,
      .why_not = "without it clients log to stdout, which is the run's log" },
    { "_LAMBDA_SB_ID", INVOKE_VARIABLE, .why_not = internal },
    { "_LAMBDA_LOG_FD", INVOKE_VARIABLE, .why_not = internal },
    { "_LAMBDA_SHARED_MEM_FD", INVOKE_VARIABLE, .why_not = internal },
    { "_LAMBDA_CONTROL_SOCKET", INVOKE_VARIABLE, .why_not = internal },
    { "_LAMBDA_DIRECT_INVOKE_SOCKET", INVOKE_VARIABLE, .why_not = internal },
    { "_LAMBDA_RUNTIME_LOAD_TIME", INVOKE_VARIABLE, .why_not = internal },
    { "_LAMBDA_CONSOLE_SOCKET", INVOKE_VARIABLE, .why_not = internal },
    { "_LAMBDA_TELEMETRY_API_PASSPHRASE", INVOKE_VARIABLE, .why_not = internal },

    /* Always JSON: AWS's Python client parses the payload only with this type, and curl labels JSON
     * as a form. The caller's own type is in the client context. */
    { "Content-Type", INVOKE_HEADER, .text = "application/json" },
    { "Lambda-Runtime-Aws-Request-Id", INVOKE_HEADER, .write = w_request_id },
    { "Lambda-Runtime-Invocation-Id", INVOKE_HEADER, .write = w_fence },
    { "Lambda-Runtime-Deadline-Ms", INVOKE_HEADER, .write = w_deadline },
    { "Lambda-Runtime-Invoked-Function-Arn", INVOKE_HEADER, .write = w_arn },
    { "Lambda-Runtime-Trace-Id", INVOKE_HEADER, .write = w_trace },
    { "Lambda-Runtime-Client-Context", INVOKE_HEADER, .write = w_client_context },
    { "Lambda-Runtime-Cognito-Identity", INVOKE_HEADER,
      .why_not = "callers have tokens of the agent, and no identity of Cognito" },
    { "Lambda-Runtime-Aws-Tenant-Id", INVOKE_HEADER,
      .why_not = "a call names no tenant of Lambda; \"per_key\" keeps workers apart" },
    { .name = NULL },
};

const char *invoke_lambda_value(const struct invoke_lambda_row *row,
                                const struct invoke_lambda_args *a, struct buf *scratch)
{
    if (row->write == NULL) {
        return row->text != NULL ? row->text : "";
    }
    buf_reset(scratch);
    row->write(a, scratch);
    return buf_error(scratch) == 0 ? buf_cstr(scratch) : "";
}

/* ---- the events of extensions ---- */

void invoke_event_invoke(const struct invoke_lambda_args *a, struct buf *out)
{
    AUTO_BUF struct buf trace = BUF_INIT(RUN_XRAY_CAP);
    char id[UUID_TEXT_CAP];
    char arn[INVOKE_ARN_CAP];
    struct json_w w;

    ulid_format_uuid(a->run->id, id);
    w_trace(a, &trace);
    json_w_begin(&w, out);
    json_kv_cstr(&w, "eventType", "INVOKE");
    json_kv_u64(&w, "deadlineMs", a->deadline_ms);
    json_kv_cstr(&w, "requestId", id);
    json_kv_cstr(&w, "invokedFunctionArn", invoke_arn(a->function, a->run->job, arn));
    if (trace.len != 0) {
        json_kv_obj(&w, "tracing");
        json_kv_cstr(&w, "type", "X-Amzn-Trace-Id");
        json_kv_str(&w, "value", buf_str(&trace));
        json_w_end(&w);
    }
    json_w_end(&w);
}

void invoke_event_shutdown(const char *reason, uint64_t deadline_ms, struct buf *out)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_cstr(&w, "eventType", "SHUTDOWN");
    json_kv_u64(&w, "deadlineMs", deadline_ms);
    json_kv_cstr(&w, "shutdownReason", reason);
    json_w_end(&w);
}
