/* The specification of a worker's sandbox, the key of its pool, and the texts for its end. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "agent/executor/spec.h"
#include "agent/executor/workers/invoke.h"
#include "common/rendezvous.h"

int spec_worker_key(const struct run *run, const struct job *job, uint64_t secrets,
                    struct str devices, struct digest *ret)
{
    AUTO_BUF struct buf text = BUF_INIT(2 * JOB_TEXT_MAX);
    struct job words = *job;

    /* Hash the job document without the fields that a call may override for one run, and without
     * those that only decide when runs start. */
    words.context = words.require = words.given = (struct job_list){ NULL, 0 };
    words.labels[0] = '\0';
    words.limits.timeout_ms = 0;
    words.policy = (struct run_policy){ .priority = 0 };
    words.callbacks = words.delivery = words.triggers = NULL;
    words.trigger_options = words.trigger_ids = words.profile_key = NULL;
    words.has_callers = false;
    words.rate = words.rate_per_key = (struct job_rate){ 0 };
    job_to_text(&words, &text);
    (void)buf_addf(&text, " %" PRIu32 " %s %" PRIu64 " %s %.*s", run->revision,
                   DIGEST_TEXT(&run->image_digest), secrets,
                   job->worker.per_key ? run->profile : "", STR_ARG(devices));
    digest_of(DIGEST_SHA256, text.data, text.len, ret);
    return buf_error(&text);
}

static bool is_ours_to_set(const struct spec_input *in, const struct invoke_lambda_row *row)
{
    const char *of_job = invoke_variable(in->job->env.v, in->job->env.n, row->name);

    switch (row->kind) {
    case INVOKE_VARIABLE:
        return of_job == NULL &&
               invoke_variable(in->config->env.v, in->config->env.n, row->name) == NULL;
    case INVOKE_VARIABLE_REGION:
        return of_job == NULL || of_job[0] == '\0';
    case INVOKE_VARIABLE_FIXED:
        return true;
    case INVOKE_HEADER:
        break;
    }
    return false;
}

/* Dask divides rows among a job's workers by hashes, so all workers need the same seed. The seed
 * follows from the image, which callers of a function URL do not know. */
static void add_python_hash_seed(const struct spec_input *in, struct buf *out)
{
    static const struct invoke_lambda_row row = { .name = "PYTHONHASHSEED",
                                                  .kind = INVOKE_VARIABLE };
    char image[DIGEST_TEXT_CAP];

    if (is_ours_to_set(in, &row)) {
        const uint64_t seed = rendezvous_key(str_of(digest_format(&in->run->image_digest, image)));
        (void)buf_addf(out, "%s=%" PRIu32 "%c", row.name, (uint32_t)seed, '\0');
    }
}

/* A worker's stdout is a log, which is to show even a part of a line with its run. */
static void add_python_unbuffered(const struct spec_input *in, struct buf *out)
{
    static const struct invoke_lambda_row row = { .name = "PYTHONUNBUFFERED",
                                                  .kind = INVOKE_VARIABLE };

    if (is_ours_to_set(in, &row)) {
        (void)buf_addf(out, "%s=1%c", row.name, '\0');
    }
}

static void lambda_env(const struct spec_input *in, const struct image_strv *argv, struct buf *out)
{
    const struct run_limits *l = &in->run->limits;
    AUTO_BUF struct buf scratch = BUF_INIT(SANDBOX_SPEC_MAX);
    struct invoke_function function;
    const struct invoke_lambda_args args = {
        .run = in->run,
        .job = in->job,
        .function = &function,
        .handler = argv->v[argv->n - 1],
        /* If the job has no "memory" field, report the most that the worker may grow to. */
        .memory_bytes = l->memory_learned && in->memory_ceiling_bytes != 0
                            ? in->memory_ceiling_bytes
                            : l->memory_bytes,
    };

    invoke_function_of(in->job, in->config->env.v, in->config->env.n, args.handler, &function);
    for (const struct invoke_lambda_row *row = invoke_lambda_rows; row->name != NULL; row++) {
        const char *value =
            is_ours_to_set(in, row) ? invoke_lambda_value(row, &args, &scratch) : "";
        if (value[0] != '\0') {
            (void)buf_addf(out, "%s=%s%c", row->name, value, '\0');
        }
    }
    if (in->job->worker.extensions) {
        (void)buf_addf(out, SANDBOX_EXTENSIONS_VARIABLE "=/opt/extensions%c", '\0');
    }
}

void spec_worker_env(const struct spec_input *in, const struct image_strv *argv, struct buf *out)
{
    (void)buf_addf(out, "AGENT_WORKER_ID=%s%c", ULID_TEXT(in->run->id), '\0');
    add_python_unbuffered(in, out);
    if (in->job->worker.speaks == JOB_SPEAKS_HTTP) {
        (void)buf_addf(out, "PORT=%" PRIu32 "%c", in->job->worker.port, '\0');
    } else {
        lambda_env(in, argv, out);
        add_python_hash_seed(in, out);
    }
}

void spec_worker_make(const struct spec_input *in, struct sandbox_spec *s)
{
    s->door =
        in->job->worker.speaks == JOB_SPEAKS_LAMBDA ? SANDBOX_DOOR_LISTENS : SANDBOX_DOOR_DIALS;
    s->payload = false;
    s->guards_disk = spec_disk_is_unsaid(&in->job->limits, in->settings);
    s->limits.timeout_ms = 0; /* the timeout applies to each run, not to the worker */
    s->limits.grace_ms = spec_worker_grace_ms(s->limits.grace_ms);
}

uint64_t spec_worker_grace_ms(uint64_t job_grace_ms)
{
    enum { GRACE_MAX_MS = 1000 };

    return job_grace_ms < GRACE_MAX_MS ? job_grace_ms : GRACE_MAX_MS;
}

void spec_worker_failure(const struct sandbox_result *r, const char *said,
                         const struct job_worker *wishes, struct sandbox_result *ret)
{
    const bool lambda = wishes->speaks == JOB_SPEAKS_LAMBDA;
    const bool stopped = r->reason == SANDBOX_STOPPED;
    struct sandbox_result f = {
        .reason = r->reason, .exit_code = r->exit_code, .signal = r->signal, .hits = r->hits
    };
    char time[32];
    char goal[48];

    (void)snprintf(goal, sizeof goal, "open port %" PRIu32, wishes->port);
    if (stopped && said[0] == '\0') {
        f = (struct sandbox_result){ .reason = SANDBOX_TIMEOUT, .exit_code = 124 };
        (void)snprintf(f.text, sizeof f.text, "its worker did not %s within its init_timeout of %s",
                       lambda ? "ask for a payload" : goal,
                       str_put_duration(time, sizeof time, wishes->init_timeout_ms));
        *ret = f;
        return;
    }
    if (stopped || (r->reason == SANDBOX_EXIT && r->exit_code == 0)) {
        f = (struct sandbox_result){ .reason = SANDBOX_EXIT, .exit_code = 1 };
    }
    if (said[0] != '\0' || r->text[0] != '\0') {
        run_set_text(f.text, sizeof f.text, str_of(said[0] != '\0' ? said : r->text));
    } else {
        (void)snprintf(f.text, sizeof f.text, "its worker ended before it could %s",
                       lambda ? "ask for a payload" : goal);
    }
    f.fullest_cache = r->fullest_cache;
    f.disk_peak_bytes = r->disk_peak_bytes;
    *ret = f;
}

void spec_worker_end_text(const struct sandbox_result *r, char dst[ERR_TEXT_MAX])
{
    if (r->text[0] != '\0' || r->reason == SANDBOX_STOPPED) {
        run_set_text(dst, ERR_TEXT_MAX, str_of(r->text));
    } else if (r->reason == SANDBOX_SIGNAL) {
        (void)snprintf(dst, ERR_TEXT_MAX, "killed by signal %d", r->signal);
    } else {
        (void)snprintf(dst, ERR_TEXT_MAX, "exit code %d", r->exit_code);
    }
}
