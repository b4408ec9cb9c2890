/* Parses what a job runs: image, arguments, environment, user, stop signal and init. */
#include <stdio.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"
#include "common/document.h"

enum { JOB_PATH_MAX = 4095, JOB_USER_MAX = 255, JOB_ENV_NAME_MAX = 256 };

void job_parse_image(struct job_parse *p, const struct json *v)
{
    static const char also[] = "./_-:@";
    struct str s;

    if (!job_parse_text(p, "image", v, JOB_IMAGE_MAX, &s)) {
        return;
    }
    for (size_t i = 0; i < s.n; i++) {
        char c = s.p[i];
        bool word = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9');
        if (!word && (strchr(also, c) == NULL || (i == 0 && c != '_'))) {
            job_parse_bad(p, "image", "'%.*s' is not an image such as team/encrypt:1",
                          SHORT_ARG(s));
            return;
        }
    }
    (void)str_copy(p->j->image, sizeof p->j->image, s);
}

void job_parse_entrypoint(struct job_parse *p, const struct json *v)
{
    struct job_list *l = &p->j->entrypoint;

    if (job_parse_list(p, "entrypoint", v, JOB_ARGS_MAX, JOB_ARG_BYTES_MAX, l)) {
        p->j->has_entrypoint = true;
        if (l->n == 1 && l->v[0][0] == '\0') {
            job_list_release(l); /* [""] clears the image's entrypoint, as in Docker and GitLab */
        }
    }
}

void job_parse_command(struct job_parse *p, const struct json *v)
{
    const size_t max = p->is_step ? JOB_STEP_ARGS_MAX : JOB_ARGS_MAX;

    if (job_parse_list(p, "command", v, max, JOB_ARG_BYTES_MAX, &p->j->command)) {
        p->j->has_command = true;
    }
}

bool job_parse_env_name(struct job_parse *p, const char *where, struct str name)
{
    static const char *const ours[] = { "PAYLOAD_FILE", "TASK_ID" };

    if (name.n == 0 || name.n > JOB_ENV_NAME_MAX || str_find(name, '=') >= 0) {
        job_parse_bad(p, where, "a variable's name has 1 to %d bytes and no '='", JOB_ENV_NAME_MAX);
        return false;
    }
    bool taken = str_starts(name, "AGENT_");
    for (size_t i = 0; i < ARRAY_LEN(ours); i++) {
        taken = taken || str_eqs(name, ours[i]);
    }
    if (taken) {
        job_parse_bad(p, where, "is set by the agent");
    }
    return !taken;
}

/* Returns the list for a variable of "env": job.env, or job.context if one run's options set it for
 * a job with a worker. A running worker can only get CE_ and HOOK_ variables; for others, records a
 * problem and returns NULL. */
static struct job_list *env_list(struct job_parse *p, const char *where, struct str name)
{
    if (p->mode != JOB_OVERRIDE || p->j->worker.speaks == JOB_NO_WORKER) {
        return &p->j->env;
    }
    if (str_starts(name, "CE_") || str_starts(name, "HOOK_")) {
        return &p->j->context;
    }
    p->problems->for_worker = true;
    job_parse_bad(p, where,
                  "cannot be set for one run of a job with a worker: put it into the payload");
    return NULL;
}

/* Returns the object "env" with its numbers as they were written, so that 1.10 does not become
 * "1.1". The JSON parser normally keeps only a number's value, so the document is parsed again into
 * *doc, keeping the text, if "env" has a real number. */
static const struct json *env_as_written(struct job_parse *p, const struct json *env,
                                         struct json_doc **doc)
{
    const struct json_limits limits = { .keep_numbers = true };
    bool has_real = false;

    JSON_EACH (item, env) {
        has_real = has_real || item->type == JSON_REAL;
    }
    if (!has_real || p->text.n == 0) {
        return env;
    }
    if (json_parse(p->text.p, p->text.n, &limits, doc, NULL) != 0) {
        return env;
    }
    return json_get(json_root(*doc), "env");
}

void job_parse_env(struct job_parse *p, const struct json *v)
{
    AUTO_JSON struct json_doc *written = NULL;

    if (v->type != JSON_OBJECT) {
        job_parse_bad(p, "env", "must be an object of strings, not %s", json_type_name(v->type));
        return;
    }
    if (v->count + p->j->env.n > JOB_ENV_MAX) {
        job_parse_bad(p, "env", "has %zu variables; the limit is %d", v->count + p->j->env.n,
                      JOB_ENV_MAX);
        return;
    }
    v = env_as_written(p, v, &written);
    JSON_EACH (item, v) {
        AUTO_BUF struct buf scratch = BUF_INIT(JOB_DOCUMENT_MAX);
        char where[64];
        struct str s;
        (void)snprintf(where, sizeof where, "env.%.*s", STR_ARG(str_slice(item->key, 0, 50)));
        struct job_list *list =
            job_parse_env_name(p, where, item->key) ? env_list(p, where, item->key) : NULL;
        if (list == NULL) {
            continue;
        }
        if (!document_env_text(item, &scratch, &s)) {
            job_parse_bad(p, where, "must be a string, a number or a boolean, not %s",
                          json_type_name(item->type));
        } else if (s.n + item->key.n + 1 > JOB_ARG_BYTES_MAX) {
            job_parse_bad(p, where, "has %zu bytes; name and value may have %d", s.n,
                          JOB_ARG_BYTES_MAX);
        } else {
            job_env_set(list, item->key, s);
        }
    }
}

void job_parse_workdir(struct job_parse *p, const struct json *v)
{
    struct str s;

    if (!job_parse_text(p, "workdir", v, JOB_PATH_MAX, &s)) {
        return;
    }
    if (s.p[0] != '/') {
        job_parse_bad(p, "workdir", "'%.*s' is not an absolute path", SHORT_ARG(s));
        return;
    }
    job_parse_copy(p, s, &p->j->workdir);
}

void job_parse_user(struct job_parse *p, const struct json *v)
{
    struct str s;

    if (job_parse_text(p, "user", v, JOB_USER_MAX, &s)) {
        job_parse_copy(p, s, &p->j->user);
    }
}

void job_parse_stop_signal(struct job_parse *p, const struct json *v)
{
    struct str s;
    int64_t i;
    int signal = 0;

    if (json_int(v, &i)) {
        signal = i >= 1 && i <= 64 ? (int)i : 0;
    } else if (json_str(v, &s)) {
        signal = job_signal_parse(s);
    } else {
        job_parse_bad(p, "stop_signal", "must be a name such as \"SIGTERM\" or a number, not %s",
                      json_type_name(v->type));
        return;
    }
    if (signal == 0) {
        job_parse_bad(p, "stop_signal", "is not a signal: a name such as \"SIGTERM\", or 1 to 64");
        return;
    }
    p->j->stop_signal = signal;
}

void job_parse_init(struct job_parse *p, const struct json *v)
{
    bool init = true;

    job_parse_bool(p, "init", v, &init);
    p->j->init = init ? JOB_INIT_AGENT : JOB_INIT_JOB;
}
