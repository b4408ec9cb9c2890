/* Parses the field "worker" of a job document, and refuses other fields that conflict with a
 * worker. */
#include <errno.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"

enum { IDLE_MS = 5 * 60 * 1000, INIT_MS = 60 * 1000, PORT = 8080 };

static const char *const speaks_words[] = { "lambda", "http", NULL }; /* in enum job_speaks order */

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

static bool speaks_http(const void *s)
{
    return ((const struct job *)s)->worker.speaks == JOB_SPEAKS_HTTP;
}

/* Does the job have a worker with "extensions": false? Only then is that member written, so that
 * documents of earlier releases keep their text. */
static bool is_without_extensions(const void *s)
{
    const struct job_worker *w = &((const struct job *)s)->worker;

    return w->speaks != JOB_NO_WORKER && !w->extensions;
}

#define WORKER(member, ...) FIELD(job, worker.member, __VA_ARGS__), .modes = M_JOB
#define HTTP_ONLY .flags = FIELDS_OMIT, .has = speaks_http

const struct job_field job_worker_fields[] = {
    { WORKER(speaks, "speaks", ENUM, .names = job_speaks_name), .read = f_speaks },
    { WORKER(max_runs, "max_runs", UINT, .max = INT32_MAX) },
    { WORKER(idle_timeout_ms, "idle_timeout", MILLI, .min = 1, .max = 30 * JOB_DAY_MS),
      .is_duration = true },
    { WORKER(init_timeout_ms, "init_timeout", MILLI, .min = 1, .max = JOB_DAY_MS),
      .is_duration = true },
    { WORKER(per_key, "per_key", BOOL) },
    { WORKER(extensions, "extensions", BOOL, .flags = FIELDS_OMIT, .has = is_without_extensions) },
    { WORKER(concurrency, "concurrency", UINT, .min = 1, .max = JOB_WORKER_CONCURRENCY_MAX) },
    { WORKER(port, "port", UINT, .min = 1, .max = UINT16_MAX, HTTP_ONLY) },
    { WORKER(path, "path", TEXT, HTTP_ONLY), .read = f_path },
    { FIELD(job, context, "context", CUSTOM, .flags = FIELDS_OMIT, .write = job_w_env),
      .owns = JOB_OWNS_LIST },
    { .modes = 0 },
};

/* Parses "context", the web hook or event variables that a worker gets with a payload. Only the
 * stored document of a single run has it. */
static void read_context(struct job_parse *p, const struct json *context)
{
    struct str value;

    if (!p->stored || context == NULL || context->type != JSON_OBJECT) {
        return;
    }
    JSON_EACH (item, context) {
        if (json_str(item, &value)) {
            job_env_set(&p->j->context, item->key, value);
        }
    }
}

static void read_members(struct job_parse *p, const struct json *v)
{
    const struct job_worker *w = &p->j->worker;

    p->within = "worker.";
    job_parse_fields(p, v, job_worker_fields);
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

    *w = (struct job_worker){
        .concurrency = 1, .extensions = true, .idle_timeout_ms = IDLE_MS, .init_timeout_ms = INIT_MS
    };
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
            job_parse_bad(p, fixed[i], "cannot be set for one run of a job with a worker");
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
            "must be \"none\" or \"nat\" with a worker, which needs a private loopback interface");
    }
    if (j->files != NULL) {
        job_parse_bad(p, "files", "cannot be used with a worker, whose folder outlives a run");
    }
    if (j->worker.per_key && j->profile_key == NULL) {
        job_parse_bad(p, "worker.per_key",
                      "needs a profile_key, which says where a run's key comes from");
    }
}
