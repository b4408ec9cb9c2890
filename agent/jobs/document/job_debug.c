/* Builds the job document and the `cause` of a debug run, in which `agent debug` runs a shell or
 * command in the setting of an earlier run. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"
#include "common/mem.h"

enum { HANG_UP = 1 /* SIGHUP: an interactive shell ignores SIGTERM */, TERM_MAX = 64 };

static int set_command(struct job *j, const struct job_debug_args *d, struct err *e)
{
    struct job_problems problems = { .n = 0 };
    struct job_parse p = { .j = j, .problems = &problems, .within = "" };

    job_list_release(&j->entrypoint);
    job_list_release(&j->command);
    j->has_entrypoint = j->has_command = true;
    if (d->command != NULL) {
        job_parse_command(&p, d->command);
    }
    if (j->command.n == 0) {
        job_list_add(&j->command, str_of(d->shell));
    }
    return job_problems_say(&problems, e);
}

/* Removes the worker from the document. A worker gets the variables of a web hook or an event with
 * each payload, so they move to the environment. */
static void drop_worker(struct job *j)
{
    for (size_t i = 0; i < j->context.n; i++) {
        struct str value = str_of(j->context.v[i]);
        struct str name = STR("");
        (void)str_split(&value, '=', &name);
        job_env_set(&j->env, name, value.n != 0 ? value : STR(""));
    }
    job_list_release(&j->context);
    j->worker = (struct job_worker){ .speaks = JOB_NO_WORKER };
}

/* Prefers the given node, because volumes and caches are local to a node. */
static void prefer_node(struct job *j, const char *node)
{
    char wish[16 + RUN_NODE_CAP];

    (void)snprintf(wish, sizeof wish, "node.name=%s", node);
    job_list_release(&j->prefer);
    if (node[0] != '\0') {
        job_list_add(&j->prefer, str_of(wish));
    }
}

int job_make_debug(struct job *j, const struct job_debug_args *d, struct err *e)
{
    if (d->term.n > TERM_MAX || !str_is_printable(d->term)) {
        return err_say(e, -EINVAL, "term: must be at most %d printable characters", TERM_MAX);
    }
    drop_worker(j);
    prefer_node(j, d->node);
    if (d->term.n != 0 && j->env.n < JOB_ENV_MAX) {
        job_env_set(&j->env, STR("TERM"), d->term);
    }
    j->callbacks = mem_free(j->callbacks);
    j->init = JOB_INIT_AGENT;
    j->stop_signal = HANG_UP;
    j->retries_given = true;
    j->policy.retries_max = j->policy.retries_asked_max = 0;
    j->policy.exit_rules_len = 0;
    j->limits.timeout_ms =
        d->timeout_ms > j->limits.timeout_ms ? d->timeout_ms : j->limits.timeout_ms;
    return set_command(j, d, e);
}

/* Writes the JSON `cause` of a run that debugs the run `of`. with_old: also copy those members of
 * the original run's cause that become environment variables. */
static void write_cause(const struct run *of, const char *token, bool with_old, struct buf *out)
{
    AUTO_JSON struct json_doc *old = NULL;
    char id[ULID_TEXT_CAP];
    struct json_w w;

    json_w_begin(&w, out);
    if (with_old && json_parse(of->cause, strlen(of->cause), NULL, &old, NULL) == 0) {
        JSON_EACH (m, json_root(old)) {
            if (!str_among(m->key, "token traceparent tracestate")) {
                json_w_keystr(&w, m->key);
                json_w_value(&w, m);
            }
        }
    }
    if (token[0] != '\0') {
        json_kv_cstr(&w, "token", token);
    }
    json_kv_obj(&w, "debug_of");
    ulid_format(of->id, id);
    json_kv_cstr(&w, "run", id);
    json_kv_cstr(&w, "trigger", run_trigger_name((enum run_trigger)of->trigger));
    if (run_is_of_batch(of)) {
        ulid_format(run_batch(of), id);
        json_kv_cstr(&w, "batch", id);
        json_kv_u64(&w, "index", of->batch_index - 1);
        json_kv_u64(&w, "count", of->batch_len);
    }
    json_w_end(&w);
    json_w_end(&w);
}

void job_debug_cause(const struct run *of, const char *token, char dst[RUN_CAUSE_CAP])
{
    AUTO_BUF struct buf text = BUF_INIT(RUN_CAUSE_CAP - 1);

    write_cause(of, token, true, &text);
    if (buf_error(&text) != 0) {
        buf_reset(&text);
        write_cause(of, token, false, &text);
    }
    (void)str_copy(dst, RUN_CAUSE_CAP, buf_error(&text) == 0 ? buf_str(&text) : STR(""));
}
