#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>

#include "agent/jobs/job_retry.h"
#include "agent/jobs/jobs.h"
#include "agent/jobs/jobs_internal.h"
#include "common/mem.h"

int job_problem_say(struct job_problem *ret, const char *field, const char *fmt, ...)
{
    va_list ap;

    (void)snprintf(ret->field, sizeof ret->field, "%s", field);
    va_start(ap, fmt);
    (void)vsnprintf(ret->detail, sizeof ret->detail, fmt, ap);
    va_end(ap);
    return -EINVAL;
}

void job_problem_add(struct job_problems *ps, const char *field, const char *detail)
{
    if (ps->n == JOB_PROBLEMS_MAX) {
        ps->more++;
        return;
    }
    struct job_problem *p = &ps->items[ps->n++];
    run_set_text(p->field, sizeof p->field, str_of(field));
    run_set_text(p->detail, sizeof p->detail, str_of(detail));
}

int job_problems_say(const struct job_problems *ps, struct err *e)
{
    const struct job_problem *first = &ps->items[0];

    return ps->n == 0 ? 0
                      : err_say(e, -EINVAL, "%s%s%s", first->field,
                                first->field[0] != '\0' ? ": " : "", first->detail);
}

/* Linux's numbers on every architecture that has a build; glibc's strsignal() gives sentences. */
static const struct {
    const char *name;
    int number;
} job_signals[] = {
    { "HUP", SIGHUP },     { "INT", SIGINT },   { "QUIT", SIGQUIT }, { "ABRT", SIGABRT },
    { "KILL", SIGKILL },   { "USR1", SIGUSR1 }, { "USR2", SIGUSR2 }, { "PIPE", SIGPIPE },
    { "ALRM", SIGALRM },   { "TERM", SIGTERM }, { "CONT", SIGCONT }, { "STOP", SIGSTOP },
    { "WINCH", SIGWINCH }, { "PWR", SIGPWR },
};

/* Real-time signals as container tools spell them; 34 is the first that glibc leaves to programs.
 */
enum { JOB_RTMIN = 34, JOB_RTMAX = 64 };

int job_signal_parse(struct str s)
{
    uint64_t n;

    if (str_u64_in(s, 1, JOB_RTMAX, &n) == 0) {
        return (int)n;
    }
    if (str_starts(s, "SIG")) {
        s = str_slice(s, 3, SIZE_MAX);
    }
    for (size_t i = 0; i < ARRAY_LEN(job_signals); i++) {
        if (str_eqs(s, job_signals[i].name)) {
            return job_signals[i].number;
        }
    }
    if (str_starts(s, "RTMIN+") &&
        str_u64_in(str_slice(s, 6, SIZE_MAX), 0, JOB_RTMAX - JOB_RTMIN, &n) == 0) {
        return JOB_RTMIN + (int)n;
    }
    return 0;
}

static void w_signal(struct json_w *w, int number)
{
    char text[16];

    for (size_t i = 0; i < ARRAY_LEN(job_signals); i++) {
        if (job_signals[i].number == number) {
            (void)snprintf(text, sizeof text, "SIG%s", job_signals[i].name);
            json_kv_cstr(w, "stop_signal", text);
            return;
        }
    }
    json_kv_u64(w, "stop_signal", (uint64_t)number);
}

/* --- lists --- */

int job_list_add(struct job_list *l, struct str s)
{
    char *copy = mem_strndup(s.n != 0 ? s.p : "", s.n);
    char **v = copy != NULL ? mem_realloc(l->v, (l->n + 1) * sizeof *v) : NULL;

    if (v == NULL) {
        mem_free(copy);
        return -ENOMEM;
    }
    l->v = v;
    l->v[l->n++] = copy;
    return 0;
}

void job_list_release(struct job_list *l)
{
    for (size_t i = 0; i < l->n; i++) {
        mem_free(l->v[i]);
    }
    l->v = mem_free(l->v);
    l->n = 0;
}

static int list_dup(const struct job_list *from, struct job_list *to)
{
    for (size_t i = 0; i < from->n; i++) {
        if (job_list_add(to, str_of(from->v[i])) != 0) {
            return -ENOMEM;
        }
    }
    return 0;
}

/* The bytes of the name of "NAME=value". */
static size_t env_name_len(const char *entry)
{
    return (size_t)(strchrnul(entry, '=') - entry);
}

int job_env_set(struct job_list *env, struct str name, struct str value)
{
    AUTO_BUF struct buf b = BUF_INIT(SIZE_MAX / 2);
    size_t at = 0;

    buf_addstr(&b, name);
    buf_addc(&b, '=');
    buf_addstr(&b, value);
    if (buf_error(&b) != 0) {
        return -ENOMEM;
    }
    while (at < env->n && str_cmp((struct str){ env->v[at], env_name_len(env->v[at]) }, name) < 0) {
        at++;
    }
    if (at < env->n && str_eq((struct str){ env->v[at], env_name_len(env->v[at]) }, name)) {
        mem_free(env->v[at]);
        env->v[at] = buf_take(&b);
        return 0;
    }
    if (job_list_add(env, STR("")) != 0) {
        return -ENOMEM;
    }
    mem_free(env->v[env->n - 1]);
    memmove(&env->v[at + 1], &env->v[at], (env->n - 1 - at) * sizeof env->v[0]);
    env->v[at] = buf_take(&b);
    return 0;
}

/* --- the job --- */

struct job *job_free(struct job *j)
{
    if (j != NULL) {
        job_list_release(&j->entrypoint);
        job_list_release(&j->command);
        job_list_release(&j->env);
        job_list_release(&j->require);
        job_list_release(&j->egress);
        job_list_release(&j->prefer);
        job_list_release(&j->secrets);
        job_list_release(&j->callers);
        job_list_release(&j->context);
        mem_free(j->workdir);
        mem_free(j->needs);
        mem_free(j->files);
        mem_free(j->user);
        mem_free(j->profile_key);
        mem_free(j->triggers);
        mem_free(j->trigger_options);
        mem_free(j->callbacks);
        mem_free(j->iron);
        mem_free(j->payload);
        mem_free(j);
    }
    return NULL;
}

struct job *job_dup(const struct job *j)
{
    struct job *d = mem_dup(j, sizeof *j);

    if (d == NULL) {
        return NULL;
    }
    d->entrypoint = d->command = d->env = d->context = (struct job_list){ 0 };
    d->require = d->prefer = d->egress = d->secrets = d->callers = (struct job_list){ 0 };
    d->workdir = j->workdir != NULL ? mem_strdup(j->workdir) : NULL;
    d->user = j->user != NULL ? mem_strdup(j->user) : NULL;
    d->needs = j->needs != NULL ? mem_dup(j->needs, sizeof *j->needs) : NULL;
    d->files = j->files != NULL ? mem_strdup(j->files) : NULL;
    d->profile_key = j->profile_key != NULL ? mem_strdup(j->profile_key) : NULL;
    d->triggers = j->triggers != NULL ? mem_strdup(j->triggers) : NULL;
    d->trigger_options = j->trigger_options != NULL ? mem_strdup(j->trigger_options) : NULL;
    d->callbacks = j->callbacks != NULL ? mem_strdup(j->callbacks) : NULL;
    d->iron = j->iron != NULL ? mem_strdup(j->iron) : NULL;
    d->has_payload = false;
    d->payload = NULL;
    d->payload_len = 0;
    if ((d->workdir == NULL) != (j->workdir == NULL) || (d->user == NULL) != (j->user == NULL) ||
        (d->needs == NULL) != (j->needs == NULL) || (d->files == NULL) != (j->files == NULL) ||
        (d->profile_key == NULL) != (j->profile_key == NULL) ||
        (d->triggers == NULL) != (j->triggers == NULL) ||
        (d->trigger_options == NULL) != (j->trigger_options == NULL) ||
        (d->callbacks == NULL) != (j->callbacks == NULL) ||
        (d->iron == NULL) != (j->iron == NULL) || list_dup(&j->entrypoint, &d->entrypoint) != 0 ||
        list_dup(&j->command, &d->command) != 0 || list_dup(&j->env, &d->env) != 0 ||
        list_dup(&j->require, &d->require) != 0 || list_dup(&j->egress, &d->egress) != 0 ||
        list_dup(&j->prefer, &d->prefer) != 0 || list_dup(&j->secrets, &d->secrets) != 0 ||
        list_dup(&j->callers, &d->callers) != 0 || list_dup(&j->context, &d->context) != 0) {
        return job_free(d);
    }
    return d;
}

_Static_assert((int)JOB_NAME_MAX == (int)STR_NAME_MAX, "a job's name is such a name");

bool job_name_ok(struct str name)
{
    return str_is_name(name);
}

/* --- as JSON --- */

static void w_list(struct json_w *w, const char *key, const struct job_list *l)
{
    json_kv_arr(w, key);
    for (size_t i = 0; i < l->n; i++) {
        json_w_cstr(w, l->v[i]);
    }
    json_w_end(w);
}

static void w_env(struct json_w *w, const char *key, const struct job_list *env)
{
    json_kv_obj(w, key);
    for (size_t i = 0; i < env->n; i++) {
        size_t n = env_name_len(env->v[i]);
        json_w_keystr(w, (struct str){ env->v[i], n });
        json_w_cstr(w, env->v[i] + n + 1);
    }
    json_w_end(w);
}

static void w_retries(struct json_w *w, const struct job *j)
{
    const struct run_policy *p = &j->policy;

    json_kv_obj(w, "retries");
    if (j->retries_given) {
        json_kv_u64(w, "max", p->retries_max);
    }
    job_w_milli(w, "delay", p->retry_delay_ms);
    job_w_milli(w, "backoff", p->retry_backoff_milli);
    job_w_milli(w, "jitter", p->retry_jitter_milli);
    job_w_milli(w, "max_delay", p->retry_max_delay_ms);
    if (p->retry_budget_milli != 0) {
        job_w_milli(w, "budget", p->retry_budget_milli);
    }
    if (p->exit_rules_len != 0) {
        json_w_key(w, "exit_codes");
        job_exit_rules_to_json(p, w);
    }
    json_w_end(w);
}

/* As a number; as a text where that tells what was asked for from a default of the same size. */
static void w_memory(struct json_w *w, const struct run_limits *l)
{
    enum { MIB = 1024 * 1024 };
    char text[32];

    if (!l->memory_said) {
        json_kv_u64(w, "memory", l->memory_bytes);
    } else if (l->memory_bytes % MIB == 0) {
        (void)snprintf(text, sizeof text, "%" PRIu64 "MiB", l->memory_bytes / MIB);
        json_kv_cstr(w, "memory", text);
    } else {
        (void)snprintf(text, sizeof text, "%" PRIu64, l->memory_bytes);
        json_kv_cstr(w, "memory", text);
    }
}

/* Equal documents are equal texts in all releases: these three are the first. */
static const char *const first_limits[] = { "network", "timeout", "grace" };

static bool is_first(const char *field)
{
    bool first = false;

    for (size_t i = 0; i < ARRAY_LEN(first_limits); i++) {
        first = first || strcmp(field, first_limits[i]) == 0;
    }
    return first;
}

static void w_limits(struct json_w *w, const struct run_limits *l)
{
    for (size_t i = 0; i < ARRAY_LEN(first_limits); i++) {
        job_w_limit(w, first_limits[i], limits_find(str_of(first_limits[i])), l);
    }
    for (const struct limits_row *r = limits_table; r->size != 0; r++) {
        if (r->document != NULL && strcmp(r->document, "memory") == 0) {
            w_memory(w, l);
        } else if (r->document != NULL && strcmp(r->document, "disk") == 0) {
            job_w_disk(w, l);
        } else if (r->document != NULL && !is_first(r->document)) {
            job_w_limit(w, r->document, r, l);
        }
    }
}

static void w_program(struct json_w *w, const struct job *j)
{
    json_kv_cstr(w, "image", j->image);
    if (j->has_entrypoint) {
        w_list(w, "entrypoint", &j->entrypoint);
    }
    if (j->has_command) {
        w_list(w, "command", &j->command);
    }
    w_env(w, "env", &j->env);
    if (j->workdir != NULL) {
        json_kv_cstr(w, "workdir", j->workdir);
    }
    if (j->user != NULL) {
        json_kv_cstr(w, "user", j->user);
    }
    if (j->stop_signal != 0) {
        w_signal(w, j->stop_signal);
    }
    if (j->init != JOB_INIT_BY_PROGRAM) {
        json_kv_bool(w, "init", j->init == JOB_INIT_AGENT);
    }
}

const char *job_speaks_name(enum job_speaks speaks)
{
    return speaks == JOB_SPEAKS_LAMBDA ? "lambda" : speaks == JOB_SPEAKS_HTTP ? "http" : "none";
}

static void w_worker(struct json_w *w, const struct job *j)
{
    const struct job_worker *k = &j->worker;

    if (k->speaks == JOB_NO_WORKER) {
        return;
    }
    json_kv_obj(w, "worker");
    json_kv_cstr(w, "speaks", job_speaks_name(k->speaks));
    json_kv_u64(w, "max_runs", k->max_runs);
    job_w_milli(w, "idle_timeout", k->idle_timeout_ms);
    job_w_milli(w, "init_timeout", k->init_timeout_ms);
    json_kv_bool(w, "per_key", k->per_key);
    json_kv_u64(w, "concurrency", k->concurrency);
    if (k->speaks == JOB_SPEAKS_HTTP) {
        json_kv_u64(w, "port", k->port);
        json_kv_cstr(w, "path", k->path);
    }
    if (j->context.n != 0) {
        w_env(w, "context", &j->context);
    }
    json_w_end(w);
}

static void w_job(struct json_w *w, const struct job *j, bool shown)
{
    if (j->name[0] != '\0') {
        json_kv_cstr(w, "name", j->name);
    }
    w_program(w, j);
    w_limits(w, &j->limits);
    job_w_data(w, j);
    w_worker(w, j);
    if (j->has_egress) {
        w_list(w, "egress", &j->egress);
    }
    if (j->secrets.n != 0) {
        job_w_secrets(w, &j->secrets, shown);
    }
    w_retries(w, j);
    if (j->policy.queue_timeout_ms != 0) {
        job_w_milli(w, "queue_timeout", j->policy.queue_timeout_ms);
    }
    if (j->policy.concurrency != 0) {
        json_kv_u64(w, "concurrency", j->policy.concurrency);
    }
    if (j->policy.concurrency_per_key != 0) {
        json_kv_u64(w, "concurrency_per_key", j->policy.concurrency_per_key);
    }
    job_w_rates(w, j);
    if (j->output_type[0] != '\0') {
        json_kv_cstr(w, "output_type", j->output_type);
    }
    json_kv_u64(w, "priority", j->policy.priority);
    w_list(w, "require", &j->require);
    if (j->prefer.n != 0) {
        w_list(w, "prefer", &j->prefer);
    }
    json_w_key(w, "labels");
    json_w_raw(w, str_of(j->labels[0] != '\0' ? j->labels : "{}"));
    if (j->profile_key != NULL) {
        json_kv_cstr(w, "profile_key", j->profile_key);
    }
    if (j->triggers != NULL) {
        json_w_key(w, "triggers");
        json_w_raw(w, str_of(j->triggers));
    }
    if (j->trigger_options != NULL) {
        json_w_key(w, "trigger_options");
        json_w_raw(w, str_of(j->trigger_options));
    }
    if (j->has_callers) {
        w_list(w, "callers", &j->callers);
    }
    if (j->callbacks != NULL) {
        json_w_key(w, "callbacks");
        json_w_raw(w, str_of(j->callbacks));
    }
    if (j->iron != NULL) {
        json_w_key(w, "iron");
        json_w_raw(w, str_of(j->iron));
    }
}

void job_to_json(struct json_w *w, const struct job *j)
{
    w_job(w, j, true);
}

void job_to_text(const struct job *j, struct buf *out)
{
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_obj(&w);
    w_job(&w, j, false);
    json_w_end(&w);
}

void job_to_wire(const struct job *j, struct buf *out)
{
    struct job old = *j;

    old.trigger_options = NULL;
    old.has_callers = false;
    old.rate = old.rate_per_key = (struct job_rate){ 0 };
    if (old.profile_key == NULL) {
        old.policy.concurrency_per_key = 0; /* the run's record has it */
    }
    if (old.policy.concurrency_per_key == 0) {
        old.profile_key = NULL;
    }
    job_to_text(&old, out);
}

int job_take_trigger_options(struct job *j, const struct json *v)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_TRIGGERS_MAX);
    struct json_w w;

    if (v == NULL || v->type != JSON_OBJECT) {
        return 0;
    }
    json_w_init(&w, &text, false);
    json_w_value(&w, v);
    if (buf_error(&text) != 0) {
        return buf_error(&text) == -ENOMEM ? -ENOMEM : 0;
    }
    mem_free(j->trigger_options);
    j->trigger_options = buf_take(&text);
    return 0;
}

/* --- a run of it --- */

/* The arguments as a JSON array of less than RUN_COMMAND_CAP bytes, whole or with "…" at its end.
 */
static void make_command(const struct job_list *command, char dst[RUN_COMMAND_CAP])
{
    static const char more[] = ",\"\xe2\x80\xa6\"]";
    char memory[RUN_COMMAND_CAP];
    size_t n = 0;

    dst[0] = '\0';
    for (size_t i = 0; i < command->n; i++) {
        /* Six bytes are the most that one byte becomes. An argument that is cut is left out whole.
         */
        AUTO_BUF struct buf b = BUF_INIT(RUN_COMMAND_CAP);
        struct json_w w;
        json_w_init(&w, &b, false);
        json_w_cstr(&w, command->v[i]);
        if (buf_error(&b) != 0 || n + 1 + b.len + sizeof more > sizeof memory) {
            break;
        }
        memory[n] = n == 0 ? '[' : ',';
        n++;
        memcpy(memory + n, b.data, b.len);
        n += b.len;
        if (i + 1 == command->n) {
            memcpy(memory + n, "]", 2);
            memcpy(dst, memory, n + 2);
            return;
        }
    }
    if (command->n != 0) {
        bool none = n == 0;
        if (none) {
            memory[n++] = '[';
        }
        memcpy(memory + n, more + none, sizeof more - none);
        memcpy(dst, memory, n + sizeof more - none);
    }
}

void job_make_run(const struct job *j, struct ulid id, int64_t now_us, struct run *ret)
{
    run_init(ret, id, now_us);
    ret->revision = j->revision;
    ret->variant = j->variant;
    ret->limits = j->limits;
    ret->policy = j->policy;
    ret->size = j->size;
    memcpy(ret->job, j->name, sizeof ret->job);
    memcpy(ret->image, j->image, sizeof ret->image);
    memcpy(ret->labels, j->labels, sizeof ret->labels);
    make_command(&j->command, ret->command);
}
