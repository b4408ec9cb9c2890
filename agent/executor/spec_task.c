/* The extra environment that an IronWorker task gets in its sandbox. */
#include <errno.h>
#include <stdio.h>

#include "agent/executor/spec.h"
#include "agent/jobs/job_iron.h"

static bool job_sets(const struct job *job, const char *name)
{
    const size_t n = strlen(name);

    for (size_t i = 0; i < job->env.n; i++) {
        if (strncmp(job->env.v[i], name, n) == 0 && job->env.v[i][n] == '=') {
            return true;
        }
    }
    return false;
}

static bool image_sets(const struct image_config *config, const char *name_and_equals)
{
    for (size_t i = 0; i < config->env.n; i++) {
        if (str_starts(str_of(config->env.v[i]), name_and_equals)) {
            return true;
        }
    }
    return false;
}

static void suggest(const struct job *job, struct buf *out, const char *name, const char *value)
{
    if (!job_sets(job, name)) {
        (void)buf_addf(out, "%s=%s%c", name, value, '\0');
    }
}

/* Returns true if the task gets IronWorker's API on its loopback. It does not on the host's
 * network, where any process could reach the socket, nor if the job sets IRON_HOST and so uses that
 * host instead. */
bool spec_task_has_socket(const struct spec_input *in)
{
    return in->token != NULL && in->job->iron != NULL && in->settings->iron.task_socket &&
           in->job->worker.speaks == JOB_NO_WORKER && in->run->limits.network != RUN_NETWORK_HOST &&
           !job_sets(in->job, "IRON_HOST");
}

int spec_task_env(const struct spec_input *in, struct buf *out)
{
    AUTO_JOB_IRON struct job_iron iron = { 0 };
    AUTO_JSON struct json_doc *labels = NULL;
    const struct str text = in->run->labels[0] != '\0' ? str_of(in->run->labels) : STR("{}");
    char port[8];

    job_iron_read(in->job, &iron);
    if (json_parse(text.p, text.n, NULL, &labels, NULL) != 0) {
        return -EINVAL;
    }
    /* an image built from an IronWorker code package sets TASK_DIR itself */
    if (!image_sets(in->config, "TASK_DIR=")) {
        suggest(in->job, out, "TASK_DIR", "/tmp/");
    }
    if (json_text(json_root(labels), JOB_IRON_SCHEDULE_LABEL)[0] != '\0') {
        suggest(in->job, out, "SCHEDULE_ID", json_text(json_root(labels), JOB_IRON_SCHEDULE_LABEL));
    }
    if (job_iron_has_config(in->job)) {
        suggest(in->job, out, "CONFIG_FILE", "/run/agent/secrets/" JOB_IRON_CONFIG_FILE);
    }
    if (spec_task_has_socket(in)) {
        (void)snprintf(port, sizeof port, "%d", NEEDS_API_PORT);
        suggest(in->job, out, "IRON_HOST", "127.0.0.1");
        suggest(in->job, out, "IRON_PORT", port);
        suggest(in->job, out, "IRON_SCHEME", "http");
        suggest(in->job, out, "IRON_PROTOCOL", "http");
        suggest(in->job, out, "IRON_PROJECT_ID", iron.project);
        suggest(in->job, out, "IRON_TOKEN", in->token);
    }
    return 0;
}
