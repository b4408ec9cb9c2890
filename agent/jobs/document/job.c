/* Helpers for job documents: problems, signal names, string lists and environment variables. */
#include <errno.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>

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

/* Signal names for "stop_signal". glibc's strsignal() is of no use, because it gives descriptions.
 * The numbers are the same on all supported architectures. */
static const struct {
    const char *name;
    int number;
} job_signals[] = {
    { "HUP", SIGHUP },     { "INT", SIGINT },   { "QUIT", SIGQUIT }, { "ABRT", SIGABRT },
    { "KILL", SIGKILL },   { "USR1", SIGUSR1 }, { "USR2", SIGUSR2 }, { "PIPE", SIGPIPE },
    { "ALRM", SIGALRM },   { "TERM", SIGTERM }, { "CONT", SIGCONT }, { "STOP", SIGSTOP },
    { "WINCH", SIGWINCH }, { "PWR", SIGPWR },
};

/* The range of real-time signals, which container tools write as "RTMIN+n". 34 is the first that
 * glibc leaves to programs. */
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

void job_w_signal(struct json_w *w, const struct fields_row *f, const void *s)
{
    const int number = ((const struct job *)s)->stop_signal;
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

void job_list_add(struct job_list *l, struct str s)
{
    l->v = mem_realloc(l->v, (l->n + 1) * sizeof *l->v);
    l->v[l->n++] = mem_strndup(s.p, s.n);
}

bool job_list_has(const struct job_list *l, const char *entry)
{
    for (size_t i = 0; i < l->n; i++) {
        if (strcmp(l->v[i], entry) == 0) {
            return true;
        }
    }
    return false;
}

void job_list_release(struct job_list *l)
{
    for (size_t i = 0; i < l->n; i++) {
        mem_free(l->v[i]);
    }
    l->v = mem_free(l->v);
    l->n = 0;
}

/* Returns the length of NAME in an entry "NAME=value". */
static size_t env_name_len(const char *entry)
{
    return (size_t)(strchrnul(entry, '=') - entry);
}

void job_env_set(struct job_list *env, struct str name, struct str value)
{
    AUTO_BUF struct buf b = BUF_INIT(SIZE_MAX / 2);
    size_t at = 0;

    buf_addstr(&b, name);
    buf_addc(&b, '=');
    buf_addstr(&b, value);
    while (at < env->n && str_cmp((struct str){ env->v[at], env_name_len(env->v[at]) }, name) < 0) {
        at++;
    }
    if (at < env->n && str_eq((struct str){ env->v[at], env_name_len(env->v[at]) }, name)) {
        mem_free(env->v[at]);
        env->v[at] = buf_take(&b);
        return;
    }
    job_list_add(env, STR(""));
    mem_free(env->v[env->n - 1]);
    memmove(&env->v[at + 1], &env->v[at], (env->n - 1 - at) * sizeof env->v[0]);
    env->v[at] = buf_take(&b);
}

/* --- the job --- */

_Static_assert((int)JOB_NAME_MAX == (int)STR_NAME_MAX, "a job's name is such a name");

bool job_name_ok(struct str name)
{
    return str_is_name(name);
}

/* --- as JSON --- */

void job_w_env(struct json_w *w, const struct fields_row *f, const void *s)
{
    const struct job_list *env = (const void *)((const char *)s + f->at);

    json_kv_obj(w, f->name.p);
    for (size_t i = 0; i < env->n; i++) {
        size_t n = env_name_len(env->v[i]);
        json_w_keystr(w, (struct str){ env->v[i], n });
        json_w_cstr(w, env->v[i] + n + 1);
    }
    json_w_end(w);
}

const char *job_speaks_name(enum job_speaks speaks)
{
    return speaks == JOB_SPEAKS_LAMBDA ? "lambda" : speaks == JOB_SPEAKS_HTTP ? "http" : "none";
}

void job_take_trigger_options(struct job *j, const struct json *v)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_TRIGGERS_MAX);
    struct json_w w;

    if (v == NULL || v->type != JSON_OBJECT) {
        return;
    }
    json_w_init(&w, &text, false);
    json_w_value(&w, v);
    if (buf_error(&text) != 0) {
        return;
    }
    mem_free(j->trigger_options);
    j->trigger_options = buf_take(&text);
}
