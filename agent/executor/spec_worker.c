/* What is different in a worker's sandbox, and how the end of one reads. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "agent/executor/spec.h"

/* Room is given to others a second after a worker was told to end. */
enum { GRACE_MAX_MS = 1000 };

int spec_worker_key(const struct run *run, const struct job *job, uint64_t secrets,
                    struct str devices, struct digest *ret)
{
    AUTO_BUF struct buf text = BUF_INIT(2 * JOB_TEXT_MAX);
    char image[DIGEST_TEXT_CAP];
    struct job words = *job;

    /* Without what a call may say for its one run, and what other nodes are not told. */
    words.context = words.require = (struct job_list){ NULL, 0 };
    words.labels[0] = '\0';
    words.limits.timeout_ms = 0;
    words.policy = (struct run_policy){ .priority = 0 };
    words.callbacks = words.delivery = words.triggers = NULL;
    job_to_wire(&words, &text);
    (void)buf_addf(&text, " %" PRIu32 " %s %" PRIu64 " %s %.*s", run->revision,
                   digest_format(&run->image_digest, image), secrets,
                   job->worker.per_key ? run->profile : "", STR_ARG(devices));
    return buf_error(&text) != 0 ? -ENOMEM : digest_of(DIGEST_SHA256, text.data, text.len, ret);
}

static bool has_variable(char *const *v, size_t n, struct str name)
{
    for (size_t i = 0; i < n; i++) {
        if (strncmp(v[i], name.p, name.n) == 0 && v[i][name.n] == '=') {
            return true;
        }
    }
    return false;
}

/* The image and the document may say otherwise. */
static void suggest(const struct spec_input *in, struct buf *out, const char *name,
                    const char *value)
{
    if (!has_variable(in->config->env.v, in->config->env.n, str_of(name)) &&
        !has_variable(in->job->env.v, in->job->env.n, str_of(name))) {
        (void)buf_addf(out, "%s=%s%c", name, value, '\0');
    }
}

void spec_worker_env(const struct spec_input *in, const struct image_strv *argv, struct buf *out)
{
    char id[ULID_TEXT_CAP];
    char text[RUN_JOB_CAP + 16];

    ulid_format(in->run->id, id);
    (void)buf_addf(out, "AGENT_WORKER_ID=%s%c", id, '\0');
    if (in->job->worker.speaks == JOB_SPEAKS_HTTP) {
        (void)buf_addf(out, "PORT=%" PRIu32 "%c", in->job->worker.port, '\0');
        return;
    }
    (void)buf_addf(out, "AWS_LAMBDA_RUNTIME_API=127.0.0.1:%d%c", SANDBOX_DOOR_PORT, '\0');
    suggest(in, out, "AWS_LAMBDA_FUNCTION_NAME", in->run->job);
    (void)snprintf(text, sizeof text, "%" PRIu32, in->run->revision);
    suggest(in, out, "AWS_LAMBDA_FUNCTION_VERSION", text);
    (void)snprintf(text, sizeof text, "%" PRIu64, in->run->limits.memory_bytes >> 20);
    suggest(in, out, "AWS_LAMBDA_FUNCTION_MEMORY_SIZE", text);
    (void)snprintf(text, sizeof text, "/aws/lambda/%s", in->run->job);
    suggest(in, out, "AWS_LAMBDA_LOG_GROUP_NAME", text);
    suggest(in, out, "AWS_LAMBDA_LOG_STREAM_NAME", id);
    suggest(in, out, "AWS_LAMBDA_INITIALIZATION_TYPE", "on-demand");
    suggest(in, out, "AWS_REGION", "us-east-1");
    suggest(in, out, "AWS_EC2_METADATA_DISABLED", "true"); /* or SDKs ask that address for keys */
    suggest(in, out, "_HANDLER", argv->v[argv->n - 1]);
}

void spec_worker_make(const struct spec_input *in, struct sandbox_spec *s)
{
    s->door =
        in->job->worker.speaks == JOB_SPEAKS_LAMBDA ? SANDBOX_DOOR_LISTENS : SANDBOX_DOOR_DIALS;
    s->payload = false;
    s->limits.timeout_ms = 0; /* that is one run's */
    s->limits.grace_ms = s->limits.grace_ms < GRACE_MAX_MS ? s->limits.grace_ms : GRACE_MAX_MS;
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
