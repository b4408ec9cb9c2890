/* The field "worker" of a job document, and what a job with it may not say. */
#include <errno.h>

#include "agent/jobs/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"

enum { IDLE_MS = 5 * 60 * 1000, INIT_MS = 60 * 1000, DAY_MS = 24 * 3600 * 1000, PORT = 8080 };

static const char *const speaks_words[] = { "lambda", "http", NULL }; /* as job_speaks_name() */

static void read_speaks(struct job_parse *p, const char *field, const struct json *v)
{
    uint64_t word = UINT64_MAX;

    job_parse_word(p, field, v, speaks_words, &word);
    if (word != UINT64_MAX) {
        p->j->worker.speaks = (enum job_speaks)(word + 1);
    }
}

static void f_speaks(struct job_parse *p, const struct json *v)
{
    read_speaks(p, "speaks", v);
}

static void f_max_runs(struct job_parse *p, const struct json *v)
{
    job_parse_u32(p, "max_runs", v, INT32_MAX, &p->j->worker.max_runs);
}

static void f_idle_timeout(struct job_parse *p, const struct json *v)
{
    job_parse_duration(p, "idle_timeout", v, 1, UINT64_C(30) * DAY_MS,
                       &p->j->worker.idle_timeout_ms);
}

static void f_init_timeout(struct job_parse *p, const struct json *v)
{
    job_parse_duration(p, "init_timeout", v, 1, DAY_MS, &p->j->worker.init_timeout_ms);
}

static void f_per_key(struct job_parse *p, const struct json *v)
{
    job_parse_bool(p, "per_key", v, &p->j->worker.per_key);
}

static void read_positive(struct job_parse *p, const char *field, const struct json *v,
                          uint32_t max, uint32_t *ret)
{
    uint64_t n = *ret;

    job_parse_count(p, field, v, 1, max, &n);
    *ret = (uint32_t)n;
}

static void f_concurrency(struct job_parse *p, const struct json *v)
{
    read_positive(p, "concurrency", v, JOB_WORKER_CONCURRENCY_MAX, &p->j->worker.concurrency);
}

static void f_port(struct job_parse *p, const struct json *v)
{
    read_positive(p, "port", v, UINT16_MAX, &p->j->worker.port);
}

static void f_path(struct job_parse *p, const struct json *v)
{
    struct str s;

    if (!job_parse_text(p, "path", v, JOB_WORKER_PATH_CAP - 1, &s)) {
        return;
    }
    bool ok = s.p[0] == '/';
    for (size_t i = 0; i < s.n; i++) {
        ok = ok && s.p[i] > ' ' && s.p[i] <= '~' && s.p[i] != '#';
    }
    if (ok) {
        (void)str_copy(p->j->worker.path, sizeof p->j->worker.path, s);
    } else {
        job_parse_bad(p, "path", "must begin with '/' and be percent-encoded, such as \"/invoke\"");
    }
}

static const struct field worker_fields[] = {
    { "speaks", f_speaks, M_JOB },
    { "max_runs", f_max_runs, M_JOB },
    { "idle_timeout", f_idle_timeout, M_JOB },
    { "init_timeout", f_init_timeout, M_JOB },
    { "per_key", f_per_key, M_JOB },
    { "concurrency", f_concurrency, M_JOB },
    { "port", f_port, M_JOB },
    { "path", f_path, M_JOB },
};

/* Only the stored document of one run has a context. */
static void read_context(struct job_parse *p, const struct json *context)
{
    struct str value;

    if (!p->stored || context == NULL || context->type != JSON_OBJECT) {
        return;
    }
    JSON_EACH (item, context) {
        if (json_str(item, &value) && job_env_set(&p->j->context, item->key, value) != 0) {
            p->r = -ENOMEM;
        }
    }
}

static void read_members(struct job_parse *p, const struct json *v)
{
    const struct job_worker *w = &p->j->worker;

    p->within = "worker.";
    job_parse_fields(p, v, worker_fields, ARRAY_LEN(worker_fields));
    read_context(p, json_get(v, "context"));
    if (json_get(v, "speaks") == NULL || json_get(v, "speaks")->type == JSON_NULL) {
        job_parse_bad(p, "speaks", "is missing: say \"lambda\" or \"http\"");
    } else if (w->speaks == JOB_SPEAKS_LAMBDA && w->concurrency != 1) {
        job_parse_bad(p, "concurrency", "must be 1: a Lambda runtime takes one payload at a time");
    } else if (w->speaks == JOB_SPEAKS_LAMBDA && (w->port != 0 || w->path[0] != '\0')) {
        job_parse_bad(p, w->port != 0 ? "port" : "path", "is only for \"speaks\": \"http\"");
    }
    p->within = "";
}

void job_parse_worker(struct job_parse *p, const struct json *v)
{
    struct job_worker *w = &p->j->worker;

    *w = (struct job_worker){ .concurrency = 1,
                              .idle_timeout_ms = IDLE_MS,
                              .init_timeout_ms = INIT_MS };
    if (v->type == JSON_OBJECT) {
        read_members(p, v);
    } else {
        read_speaks(p, "worker", v);
    }
    if (w->speaks == JOB_SPEAKS_HTTP) {
        w->port = w->port != 0 ? w->port : PORT;
        w->path[0] = '/';
    }
}

static void check_override(struct job_parse *p, const struct json *root)
{
    static const char *const fixed[] = { "args", "command", "memory", "cpus" };

    for (size_t i = 0; i < ARRAY_LEN(fixed); i++) {
        const struct json *v = json_get(root, fixed[i]);
        if (v != NULL && v->type != JSON_NULL) {
            p->problems->for_worker = true;
            job_parse_bad(p, fixed[i], "cannot reach a worker that runs already");
        }
    }
}

void job_parse_check_worker(struct job_parse *p, const struct json *root)
{
    const struct job *j = p->j;

    if (j->worker.speaks == JOB_NO_WORKER || p->stored) {
        return;
    }
    if (p->mode == JOB_OVERRIDE) {
        check_override(p, root);
        return;
    }
    if (j->limits.network == RUN_NETWORK_HOST) {
        job_parse_bad(
            p, "network",
            "must be \"none\" or \"nat\" with a worker: the host's loopback is everybody's");
    }
    if (j->files != NULL) {
        job_parse_bad(p, "files", "does not go with a worker, whose folder outlives a run");
    }
    if (j->worker.per_key && j->profile_key == NULL) {
        job_parse_bad(p, "worker.per_key", "needs a profile_key: what tells the runs apart");
    }
}
