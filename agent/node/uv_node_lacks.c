/* Finds what a job lacks now (secrets, other jobs, nodes, its image), and schedules that
 * are probably mistakes. The user who applies the job is warned before a run fails. */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "agent/node/uv_node_internal.h"
#include "agent/triggers/options.h"
#include "agent/triggers/uv_draft.h"
#include "common/mem.h"

/* The most jobs that a preview request may list as applied or deleted by the same deploy. */
enum { OTHERS_MAX = 10000 };
/* How often, and how many times, to look for the row of a node that holds a tag's image. */
enum { HOLDER_EVERY_MS = 50, HOLDER_LOOKS_MAX = 60 };
/* A refresh that is younger than this is waited for, because most end sooner. */
enum { REFRESH_WAIT_MS = 500 };

/* The state of the query. */
struct lacks {
    char image[RUN_IMAGE_CAP];
    char missing[RUN_IMAGE_CAP + 16]; /* an image or secret that does not exist; "": none */
    bool is_preview;
    struct image_ref ref; /* the image, if it has an upstream */
    struct scope_timer timer;
    unsigned holder_looks;
};

static void note_missing(struct query *q, const char *kind, struct str name)
{
    struct lacks *x = q->state;

    (void)snprintf(x->missing, sizeof x->missing, "%s '%.*s'", kind, STR_ARG(name));
}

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
        note_missing(q, "secret", name);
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

/* Checks a job that a trigger comes after. */
static void check_prior(struct query *q, const char *name, bool needs_files,
                        const struct node_preview_args *deploy)
{
    const struct json *applied = deploy->applied;
    const struct json *deleted = deploy->deleted;

    while (applied != NULL && !str_eqs(json_slice(applied, "name"), name)) {
        applied = applied->next;
    }
    while (deleted != NULL && !str_eqs(deleted->u.s, name)) {
        deleted = deleted->next;
    }
    if (applied == NULL && (deleted != NULL || !has(q->node, TABLE_JOB, str_of(name)))) {
        lack(q, "triggers.after: there is no job '%s' yet", name);
    } else if (needs_files && (applied != NULL ? json_given(applied, "files") == NULL
                                               : keeps_no_files(q->node, name))) {
        lack(q, "job '%s' names no folder as \"files\", so it has no files to pass to this job",
             name);
    }
}

static void check_jobs(struct query *q, const struct trigger_set *set,
                       const struct node_preview_args *deploy)
{
    for (size_t i = 0; set != NULL && i < set->after_len; i++) {
        const struct trigger_after *a = &set->after[i];
        const bool is_round = a->jobs_len > 1 && triggers_find_join_root_job(q->node, a) == NULL;
        if (is_round && a->refuses_rounds) {
            lack(q,
                 "after[%zu] has \"rounds\": false but is not a join (of steps that follow one "
                 "common job), so it never starts",
                 i);
        } else if (is_round && (a->payload || a->when != NULL)) {
            lack(q,
                 "after[%zu] reads the results of several jobs but is not a join (of "
                 "steps that follow one common job), so its runs will fail",
                 i);
        }
        for (size_t j = 0; j < a->jobs_len; j++) {
            check_prior(q, a->jobs[j], a->files, deploy);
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
        const char *origin = triggers_find_join_root_job(q->node, a);
        if (origin != NULL) {
            lack(q, "after[%zu] is a join: it waits for the steps that follow the same run of '%s'",
                 i, origin);
        } else if (!a->refuses_rounds) {
            lack(
                q,
                "after[%zu] counts rounds: it waits for one run of each job, of one period if all have schedules. A join "
                "needs jobs that follow a common job",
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
        triggers_write_schedule_warning(q->node, str_of(job->name), i, &trap);
        if (trap.len != 0) {
            lack(q, "schedule '%s': %s", set->schedules[i].common.name, buf_cstr(&trap));
        }
    }
}

static void check_hooks(struct query *q, const struct job *job, const struct trigger_set *set)
{
    for (size_t i = 0; set != NULL && i < set->hooks_len; i++) {
        const struct trigger *hook = &set->hooks[i].common;
        if (job->worker.speaks == JOB_SPEAKS_HTTP && trigger_is_function_url(hook)) {
            lack(q,
                 "hook '%s' is a function URL, so the \"http\" worker gets a POST with Lambda's "
                 "event, not the caller's method and path. Remove \"format\" to get the caller's "
                 "body, or use a \"lambda\" worker",
                 hook->name);
        }
    }
}

static void check_sensors(struct query *q, const struct trigger_set *set)
{
    for (size_t i = 0; set != NULL && i < set->sensors_len; i++) {
        const struct trigger_sensor_def *s = &set->sensors[i];
        if (s->mqtt[0] != '\0' && !triggers_sensors_have_broker(q->node)) {
            lack(q,
                 "the MQTT topic '%s' is not subscribed to: no node has a broker "
                 "configured (mqtt.url)",
                 s->mqtt);
        } else if (s->node[0] != '\0' && !triggers_is_node_metric_available(q->node, s->node)) {
            lack(q, "this node has no metric '%s' for the sensor to watch", s->node);
        }
    }
}

static void check_nodes(struct query *q, const struct job *job)
{
    char why[ERR_TEXT_MAX];

    if (!runs_can_place_job(q->node, job, why)) {
        lack(q, "%s", why);
    }
}

static void answer(struct query *q)
{
    const struct lacks *x = q->state;

    json_w_end(&q->json);
    if (x->is_preview && x->missing[0] != '\0') {
        json_kv_cstr(&q->json, "missing", x->missing);
    }
    json_w_end(&q->json);
    query_text(q);
}

static void on_image(void *arg, int status, struct image_resolved *image, const struct err *e)
{
    struct query *q = arg;
    const struct lacks *x = q->state;

    /* An image for another processor architecture still counts as present. */
    if (status != 0 && image == NULL) {
        lack(q, "image '%s': %s", x->image, err_text(e));
        note_missing(q, "image", str_of(x->image));
    }
    image_resolved_free(image);
    answer(q);
}

static void check_refresh(void *arg)
{
    struct query *q = arg;
    struct lacks *x = q->state;
    struct supply_refresh_status s;

    supply_refresh_get_status(q->node, &x->ref, &s);
    if (s.state < SUPPLY_REFRESH_CURRENT && s.age_ms < REFRESH_WAIT_MS) {
        scope_timer_start(scope_of(q), &x->timer, supply_refresh_get_poll_ms(&s), 0, check_refresh,
                          q);
        return;
    }
    if (s.state != SUPPLY_REFRESH_CURRENT) {
        lack(q, "image '%s': %s", x->image, s.why);
    }
    answer(q);
}

/* Reports the job's image as lacking if a run would not find it, and then sends the response. A run
 * finds the image if this node or another member has it, or if a registry can supply it. */
static void check_image(void *arg)
{
    struct query *q = arg;
    struct node *n = q->node;
    struct lacks *x = q->state;
    struct image_ref ref;
    struct digest theirs;

    const bool is_name = image_ref_parse(str_of(x->image), &ref, NULL) == 0;
    if (is_name && supply_has_upstream(n, ref.repository)) {
        x->ref = ref;
        check_refresh(q);
    } else if (!is_name || supply_in_cluster(n, &ref, &theirs)) {
        answer(q);
    } else if (supply_may_hear_of_holder(n, &ref) && x->holder_looks++ < HOLDER_LOOKS_MAX) {
        scope_timer_start(scope_of(q), &x->timer, HOLDER_EVERY_MS, 0, check_image, q);
    } else {
        supply_lookup(n, scope_of(q), &ref, on_image, q);
    }
}

/* Writes the response and sends it. For a registered job, `deploy` is empty. */
static void check_all(struct query *q, const struct job *job,
                      const struct node_preview_args *deploy)
{
    const struct trigger_set *set = triggers_find(q->node, str_of(job->name));
    struct lacks *x = mem_zalloc(sizeof *x);

    q->state = x;
    x->is_preview = deploy->document != NULL;
    json_w_begin(&q->json, &q->text);
    if (x->is_preview) {
        json_kv_obj(&q->json, "document");
        job_to_json(&q->json, job, &q->node->settings);
        json_w_end(&q->json);
    }
    write_notes(q, set);
    json_kv_arr(&q->json, "lacks");
    check_secrets(q, job, set);
    check_jobs(q, set, deploy);
    check_schedules(q, job, set);
    check_hooks(q, job, set);
    check_sensors(q, set);
    check_nodes(q, job);
    if (deploy->pushes_image) {
        answer(q);
    } else {
        (void)snprintf(x->image, sizeof x->image, "%s", job->image);
        check_image(q);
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
    check_all(q, job, &(const struct node_preview_args){ .document = NULL });
}

void node_job_lacks(struct node *n, struct str name, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);

    node_job_get(n, name, 0, on_job, q);
}

/* Adds the deploy's other jobs to the draft of the triggers. Returns false if one is invalid, or if
 * there are too many. */
static bool draft_others(struct node *n, const struct node_preview_args *deploy)
{
    size_t len = 0;
    struct str name;

    for (const struct json *v = deploy->applied; v != NULL; v = v->next) {
        if (++len > OTHERS_MAX ||
            !triggers_draft_add_job(n, json_slice(v, "name"), json_given(v, "triggers"))) {
            return false;
        }
    }
    for (const struct json *v = deploy->deleted; v != NULL; v = v->next) {
        if (++len > OTHERS_MAX || !json_str(v, &name) || !triggers_draft_add_job(n, name, NULL)) {
            return false;
        }
    }
    return true;
}

void node_job_preview(struct node *n, const struct caller *caller, struct str name,
                      const struct node_preview_args *args, answer_text_fn *fn, void *arg)
{
    AUTO_BUF struct buf text = BUF_INIT(QUERY_TEXT_MAX);
    struct query *q = query_new(n, fn, arg);
    struct job *job = NULL;

    q->problems = mem_zalloc(sizeof *q->problems);
    json_format(&text, args->document);
    triggers_draft_init(n);
    /* The parser below reports mistakes in the document's own triggers. */
    (void)triggers_draft_add_job(n, name, json_given(args->document, "triggers"));
    if (draft_others(n, args)) {
        triggers_draft_add_preceding_jobs(n, caller->tenant ? caller->prefix : "");
        job = runs_job_parse(n, buf_str(&text), JOB_REGISTERED, name, NULL, q->problems, &q->error);
    } else {
        q->error.code = ANSWER_INVALID_DOCUMENT;
        (void)snprintf(
            q->error.detail, sizeof q->error.detail,
            "\"applied\" takes valid documents and \"deleted\" names, together at most %d",
            OTHERS_MAX);
    }
    if (job != NULL && base_tenant_fits(n, caller, job, q->problems, &q->error)) {
        node_job_inherit(n, job);
        check_all(q, job, args);
    } else {
        query_text(q);
    }
    triggers_draft_free(n);
    job_free(job);
}
