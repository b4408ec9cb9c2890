/* Finds what a registered job lacks now (secrets, other jobs, nodes, its image), and schedules that
 * are probably mistakes. The user who applies the job is warned before a run fails. */
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "agent/node/uv_node_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

static void lack(struct query *q, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

static void lack(struct query *q, const char *fmt, ...)
{
    char text[ERR_TEXT_MAX];
    va_list ap;

    va_start(ap, fmt);
    (void)vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    json_w_cstr(&q->json, text);
}

static bool has(const struct node *n, unsigned type, struct str name)
{
    return table_get(table_core(n->table), type, STR(""), name, NULL);
}

static void check_secret(struct query *q, struct str name)
{
    if (name.n > 0 && !has(q->node, TABLE_SECRET, name)) {
        lack(q, "there is no secret '%.*s' yet (agent secret set)", STR_ARG(name));
    }
}

static void check_secrets(struct query *q, const struct job *job, const struct trigger_set *set)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct str name;

    for (size_t i = 0; i < job->secrets.n; i++) {
        (void)job_secret_file(job->secrets.v[i], &name);
        check_secret(q, name);
    }
    for (size_t i = 0; set != NULL && i < set->hooks_len; i++) {
        check_secret(q, str_of(set->hooks[i].secret));
    }
    if (job->callbacks != NULL &&
        json_parse(job->callbacks, strlen(job->callbacks), NULL, &doc, NULL) == 0) {
        for (size_t i = 0; json_at(json_root(doc), i) != NULL; i++) {
            check_secret(q, json_slice(json_at(json_root(doc), i), "secret"));
            check_secret(q, json_slice(json_at(json_root(doc), i), "url_secret"));
        }
    }
}

static bool keeps_no_files(const struct node *n, const char *name)
{
    struct table_row_view row;
    struct job *job = NULL;
    bool none = table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(name), &row) &&
                row_job_parse(row.key, row.value, &job, NULL) == 0 && job->files == NULL;

    job_free(job);
    return none;
}

static void check_jobs(struct query *q, const struct trigger_set *set)
{
    for (size_t i = 0; set != NULL && i < set->after_len; i++) {
        const struct trigger_after *a = &set->after[i];
        if (a->jobs_len > 1 && (a->payload || a->when != NULL) &&
            triggers_find_join_origin(q->node, a) == NULL) {
            lack(
                q,
                "after[%zu] reads the results of several jobs but is no join, so its runs will fail",
                i);
        }
        for (size_t j = 0; j < set->after[i].jobs_len; j++) {
            const char *name = set->after[i].jobs[j];
            if (!has(q->node, TABLE_JOB, str_of(name))) {
                lack(q, "there is no job '%s' yet that it could come after", name);
            } else if (set->after[i].files && keeps_no_files(q->node, name)) {
                lack(q, "job '%s' names no folder as \"files\": it has none to hand on", name);
            }
        }
    }
}

/* Says of each fan-in whether it is a join or counts rounds. */
static void write_notes(struct query *q, const struct trigger_set *set)
{
    bool has_notes = false;

    for (size_t i = 0; set != NULL && i < set->after_len; i++) {
        const struct trigger_after *a = &set->after[i];
        if (a->jobs_len == 1) {
            continue;
        }
        if (!has_notes) {
            json_kv_arr(&q->json, "notes");
            has_notes = true;
        }
        const char *origin = triggers_find_join_origin(q->node, a);
        if (origin != NULL) {
            lack(q, "after[%zu] is a join: it waits for the steps that follow the same run of '%s'",
                 i, origin);
        } else {
            lack(
                q,
                "after[%zu] counts rounds: it waits for any one run of each job. A join needs jobs that follow a common job and have no other trigger",
                i);
        }
    }
    if (has_notes) {
        json_w_end(&q->json);
    }
}

static void check_schedules(struct query *q, const struct job *job, const struct trigger_set *set)
{
    for (size_t i = 0; set != NULL && i < set->schedules_len; i++) {
        AUTO_BUF struct buf trap = BUF_INIT(ERR_TEXT_MAX);
        triggers_schedule_trap(q->node, str_of(job->name), i, &trap);
        if (trap.len != 0) {
            lack(q, "schedule '%s': %s", set->schedules[i].common.name, buf_cstr(&trap));
        }
    }
}

static void check_sensors(struct query *q, const struct trigger_set *set)
{
    for (size_t i = 0; set != NULL && i < set->sensors_len; i++) {
        const struct trigger_sensor_def *s = &set->sensors[i];
        if (s->mqtt[0] != '\0' && !triggers_sensors_heard(q->node)) {
            lack(q, "nobody listens to '%s': no node has a broker (mqtt.url)", s->mqtt);
        } else if (s->node[0] != '\0' && !triggers_sensors_reads(q->node, s->node)) {
            lack(q, "this node has no reading '%s'", s->node);
        }
    }
}

static void check_nodes(struct query *q, const struct job *job)
{
    char why[ERR_TEXT_MAX];

    if (!runs_job_possible(q->node, job, why)) {
        lack(q, "%s", why);
    }
}

static void answer(struct query *q)
{
    json_w_end(&q->json);
    json_w_end(&q->json);
    query_text(q);
}

struct looked {
    struct query *query;
    char image[RUN_IMAGE_CAP];
};

static void on_image(void *arg, int status, struct image_resolved *image, const struct err *e)
{
    struct looked *x = arg;

    /* An image for another processor architecture still counts as present. */
    if (status != 0 && image == NULL) {
        lack(x->query, "image '%s': %s", x->image, err_text(e));
    }
    image_resolved_free(image);
    answer(x->query);
}

static void on_refreshed(void *arg, const char *warning)
{
    struct looked *x = arg;

    if (warning[0] != '\0') {
        lack(x->query, "image '%s': %s", x->image, warning);
    }
    answer(x->query);
}

/* Reports the job's image as lacking if a run would not find it, and then sends the response. A run
 * finds the image if this node or another member has it, or if a registry can supply it. */
static void check_image(struct query *q, const struct job *job)
{
    struct node *n = q->node;
    struct looked *x = base_alloc(scope_of(q), sizeof *x, NULL);
    struct image_ref ref;
    struct digest theirs;

    x->query = q;
    (void)snprintf(x->image, sizeof x->image, "%s", job->image);
    const bool is_name = image_ref_parse(str_of(job->image), &ref, NULL) == 0;
    if (is_name && supply_has_upstream(n, ref.repository)) {
        supply_refresh_wait(n, scope_of(q), &ref, on_refreshed, x);
    } else if (!is_name || supply_in_cluster(n, &ref, &theirs) ||
               supply_lookup(n, scope_of(q), &ref, on_image, x) != 0) {
        answer(q);
    }
}

static void on_job(void *arg, const struct answer_error *error, const struct job *job, bool created,
                   bool changed)
{
    struct query *q = arg;

    if (error != NULL) {
        q->error = *error;
        q->error.problems = NULL;
        query_text(q);
        return;
    }
    const struct trigger_set *set = triggers_find(q->node, str_of(job->name));
    json_w_init(&q->json, &q->text, false);
    json_w_obj(&q->json);
    write_notes(q, set);
    json_kv_arr(&q->json, "lacks");
    check_secrets(q, job, set);
    check_jobs(q, set);
    check_schedules(q, job, set);
    check_sensors(q, set);
    check_nodes(q, job);
    check_image(q, job);
}

void node_job_lacks(struct node *n, struct str name, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);

    node_job_get(n, name, 0, on_job, q);
}
