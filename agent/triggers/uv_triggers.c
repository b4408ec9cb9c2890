/* Validates and loads the triggers of job documents, and starts and stops all kinds of triggers. */
#include <errno.h>
#include <stdio.h>

#include "agent/executor/uv_executor.h"
#include "agent/jobs/job_fields.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    LOAD_PAGE = 500,           /* documents per read from the store */
    LOAD_AGAIN_MS = 10 * 1000, /* retry delay after a failed read */
};

const struct trigger_kind *const triggers_kinds[TRIGGER_KINDS_LEN] = {
#define ROW(number, list, type) [number] = &triggers_kind_##list,
    TRIGGER_KINDS(ROW)
#undef ROW
};

/* ---- documents ---- */

static int parse_trigger_set(const struct job *job, struct trigger_set **ret,
                             struct trigger_problems *problems)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const char *text = job->triggers != NULL ? job->triggers : "{}";
    int rc = json_parse(text, strlen(text), NULL, &doc, NULL);

    if (rc != 0) {
        problems->n = 1;
        (void)snprintf(problems->items[0].field, sizeof problems->items[0].field, "triggers");
        (void)snprintf(problems->items[0].detail, sizeof problems->items[0].detail, "too large");
        return -EINVAL;
    }
    return trigger_parse_set(triggers_kinds, json_root(doc), str_of(job->name), ret, problems);
}

/* Parses the job's "trigger_options" into set, which was parsed from the same document. */
static int parse_trigger_options(const struct job *job, struct trigger_set *set,
                                 struct trigger_problems *problems)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const char *text = job->trigger_options != NULL ? job->trigger_options : "{}";
    int rc = json_parse(text, strlen(text), NULL, &doc, NULL);

    return rc == 0 ? trigger_options_parse(set, json_root(doc), problems) : -EINVAL;
}

/* Parses a stored job's triggers with their options and ids. Options that are invalid are ignored,
 * because they may be a newer agent's. */
static int load_trigger_set(const struct job *job, struct trigger_set **ret,
                            struct trigger_problems *problems)
{
    AUTO_JSON struct json_doc *ids = NULL;
    const char *text = job->trigger_ids != NULL ? job->trigger_ids : "{}";
    const int rc = parse_trigger_set(job, ret, problems);

    if (rc != 0) {
        return rc;
    }
    (void)parse_trigger_options(job, *ret, problems);
    (void)json_parse(text, strlen(text), NULL, &ids, NULL);
    trigger_ids_read(*ret, str_of(job->name), ids != NULL ? json_root(ids) : NULL, job->created_us,
                     job->updated_us,
                     (struct trigger_origin){ job_get_incarnation(job), job->revision });
    return 0;
}

int triggers_parse(const struct job *job, struct trigger_set **ret, struct err *e)
{
    struct trigger_problems problems = { .n = 0 };

    *ret = NULL;
    const int rc = job->triggers != NULL ? load_trigger_set(job, ret, &problems) : 0;
    return rc == 0 ? 0 : err_set(e, rc, "cannot read the triggers");
}

void triggers_assign_ids(const struct node *n, const struct job *old, struct job *job)
{
    AUTO_BUF struct buf ids = BUF_INIT(JOB_TEXT_MAX / 2);
    AUTO_JSON struct json_doc *old_doc = NULL;
    AUTO_JSON struct json_doc *doc = NULL;
    struct trigger_set *old_set = NULL;
    struct trigger_set *set = NULL;

    job->trigger_ids = mem_free(job->trigger_ids);
    if (old == NULL || old->triggers == NULL || job->triggers == NULL) {
        return;
    }
    int rc = triggers_parse(old, &old_set, NULL);
    rc = rc == 0 ? triggers_parse(job, &set, NULL) : rc;
    rc = rc == 0 ? json_parse(old->triggers, strlen(old->triggers), NULL, &old_doc, NULL) : rc;
    rc = rc == 0 ? json_parse(job->triggers, strlen(job->triggers), NULL, &doc, NULL) : rc;
    if (rc == 0) {
        const struct trigger_revision before = { .triggers = json_root(old_doc),
                                                 .set = old_set,
                                                 .count_times = triggers_count_past_occurrences,
                                                 .node = n,
                                                 .job = job->name };
        const struct trigger_revision now = { .triggers = json_root(doc),
                                              .set = set,
                                              .applied_us = job->updated_us,
                                              .can_keep_sessions =
                                                  cluster_supports_protocol(n, PROTOCOL_0_7) };
        trigger_ids_write(&before, &now, &ids);
        INSIST(buf_error(&ids) == 0);
        job->trigger_ids = buf_take(&ids);
    }
    trigger_set_unref(old_set);
    trigger_set_unref(set);
}

/* Checks that the run overrides in the trigger options would be accepted at submit. */
static int check_run_overrides(struct node *n, const struct job *job, const struct trigger_set *set,
                               struct job_problems *problems)
{
    struct job_problems *found = mem_zalloc(sizeof *found);
    int rc = 0;

    for (size_t i = 0; (rc == 0 || rc == -EINVAL) && i < set->options_len; i++) {
        const struct trigger_options *o = &set->options[i];
        struct job *run = NULL;
        if (o->run == NULL) {
            continue;
        }
        rc = job_parse(str_of(o->run), JOB_OVERRIDE, STR(""), job, &n->settings, &run, found, NULL);
        job_free(run);
        for (size_t k = 0; rc == -EINVAL && k < found->n; k++) {
            char field[sizeof found->items[k].field];
            AUTO_BUF struct buf name = BUF_INIT(sizeof o->where + sizeof found->items[k].field);
            (void)buf_addf(&name, "%s.%s", o->where, found->items[k].field);
            run_set_text(field, sizeof field, buf_str(&name));
            job_problem_add(problems, field, found->items[k].detail);
        }
    }
    mem_free(found);
    return rc;
}

int triggers_check_document(struct node *n, struct job *job, struct job_problems *problems,
                            struct err *e)
{
    struct trigger_problems *found = NULL;
    struct trigger_set *set = NULL;

    if (job->triggers == NULL && job->trigger_options == NULL) {
        return 0;
    }
    found = mem_zalloc(sizeof *found);
    triggers_normalize_schedules(job);
    int rc = parse_trigger_set(job, &set, found);
    rc = rc == 0 ? parse_trigger_options(job, set, found) : rc;
    rc = rc == 0 ? check_run_overrides(n, job, set, problems) : rc;
    for (size_t i = 0; rc == -EINVAL && i < found->n; i++) {
        job_problem_add(problems, found->items[i].field, found->items[i].detail);
    }
    for (size_t k = 0; rc == 0 && k < TRIGGER_KINDS_LEN; k++) {
        if (triggers_kinds[k]->check != NULL) {
            triggers_kinds[k]->check(n, job->name, set, problems);
        }
    }
    if (rc == 0 || rc == -EINVAL) {
        rc = job_problems_say(problems, e);
    } else {
        rc = err_set(e, rc, "cannot start the triggers");
    }
    trigger_set_unref(set);
    mem_free(found);
    return rc;
}

static void free_job_triggers(struct trigger_entry *x)
{
    if (x != NULL) {
        trigger_set_unref(x->set);
        mem_free(x);
    }
}

static bool has_trigger_with_key(const struct trigger_set *set, size_t kind, const char *key)
{
    for (size_t i = 0; i < set->lists[kind].len; i++) {
        if (strcmp(
                triggers_get_table_key(set->kinds[kind]->run, trigger_get_by_index(set, kind, i)),
                key) == 0) {
            return true;
        }
    }
    return false;
}

/* Removes the rows that all kinds have, for the triggers of one kind that `now` lacks. */
static void drop_rows_of_removed_triggers(struct node *n, const struct trigger_entry *before,
                                          const struct trigger_set *now, size_t kind)
{
    struct triggers_one t = { .node = n, .job = before, .kind = triggers_kinds[kind] };

    for (size_t i = 0; i < before->set->lists[kind].len; i++) {
        t.common = trigger_get_by_index(before->set, kind, i);
        if (!has_trigger_with_key(now, kind, triggers_get_table_key(t.kind->run, t.common))) {
            triggers_delete_trigger_pause(&t);
            triggers_delete_last_run_row(&t);
        }
        if (trigger_find_by_id(now, kind, str_of(t.common->id)) == NULL) {
            triggers_delete_skip_count(&t);
        }
    }
}

/* Sets the `paused` flags of a job's triggers from the shared table, and tells each kind of trigger
 * of the change. before: the replaced triggers, or NULL. now: NULL if the job was deleted. */
static void notify_job_changed(struct node *n, const struct trigger_entry *before,
                               struct trigger_entry *now)
{
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        if (before != NULL && now != NULL) {
            drop_rows_of_removed_triggers(n, before, now->set, k);
        }
        if (now != NULL) {
            triggers_load_paused_flags(n, now, k, NULL);
        }
        if (triggers_kinds[k]->changed != NULL) {
            triggers_kinds[k]->changed(n, before, now);
        }
    }
}

/* Removes a job's entry from the map and the index, without notifying the kinds. Returns NULL if
 * there is no entry. */
static struct trigger_entry *unregister_job_triggers(struct triggers *t, struct str name)
{
    struct trigger_entry *x = map_remove(&t->jobs, name);

    if (x != NULL) {
        triggers_index_remove_job(x);
    }
    return x;
}

/* Parses a job's triggers into a new entry. Returns NULL if this release cannot parse them,
 * although an earlier release or another node has accepted them. */
static struct trigger_entry *create_job_triggers(const struct job *job)
{
    struct trigger_problems *problems = mem_zalloc(sizeof *problems);
    struct trigger_entry *x = mem_zalloc(sizeof *x);
    int rc = load_trigger_set(job, &x->set, problems);

    if (rc != 0) {
        log_error("job '%s': %s: %s: its triggers are off", job->name, problems->items[0].field,
                  problems->items[0].detail);
        x = mem_free(x);
    } else {
        (void)str_copy(x->name, sizeof x->name, str_of(job->name));
        x->created_us = job->created_us;
        x->updated_us = job->updated_us;
        x->origin = (struct trigger_origin){ job_get_incarnation(job), job->revision };
        list_init(&x->behind);
    }
    mem_free(problems);
    return x;
}

void triggers_update_job(struct node *n, const struct job *job)
{
    struct triggers *t = n->triggers;

    if (job->triggers == NULL) {
        triggers_remove_job(n, str_of(job->name));
        return;
    }
    struct trigger_entry *now = create_job_triggers(job);
    struct trigger_entry *before = unregister_job_triggers(t, str_of(job->name));
    if (now != NULL && map_add(&t->jobs, str_of(now->name), now) != 0) {
        log_error("job '%s': its triggers are off, because there are too many jobs with "
                  "triggers",
                  job->name);
        free_job_triggers(now);
        now = NULL;
    }
    if (now != NULL) {
        triggers_index_add_job(t, now);
        notify_job_changed(n, before, now);
    } else if (before != NULL) {
        /* The new triggers are unusable here, so stop the old schedules, but nothing else. The rows
         * in which `after` triggers count ended runs stay, because other nodes may be able to parse
         * the document. */
        triggers_kind_schedules.changed(n, before, NULL);
    }
    free_job_triggers(before);
}

void triggers_remove_job(struct node *n, struct str name)
{
    struct trigger_entry *before = unregister_job_triggers(n->triggers, name);

    if (before != NULL) {
        triggers_delete_job_pauses(n, name);
        notify_job_changed(n, before, NULL);
        free_job_triggers(before);
    }
}

/* ---- startup and shutdown ---- */

void triggers_on_run_end(struct node *n, const struct run *run)
{
    triggers_schedule_on_run_end(n, run->id, run);
    triggers_update_missed_run_status(n, run);
}

static void on_pause_row_changed(void *arg, const struct table_row_view *row,
                                 const struct table_row_view *old)
{
    struct node *n = arg;
    const struct table_row_view *any = row != NULL ? row : old;

    if (any == NULL) {
        return;
    }
    ptrdiff_t slash = str_find(any->key, '/');
    struct trigger_entry *x = triggers_find_indexed_job(
        n, str_slice(any->key, 0, slash < 0 ? any->key.n : (size_t)slash));
    /* A row is removed only with its trigger, which this node may still have and must not resume.
     * So a removal concerns only a newer trigger with the same id. */
    const struct table_row_view *removed = row == NULL ? old : NULL;
    for (size_t k = 0; x != NULL && k < TRIGGER_KINDS_LEN; k++) {
        triggers_load_paused_flags(n, x, k, removed);
        if (triggers_kinds[k]->changed != NULL) {
            triggers_kinds[k]->changed(n, NULL, x);
        }
    }
}

static void read_jobs(void *arg);

/* Ends the node's loading phase, even after a failed read: the node accepts runs while the read is
 * retried. */
static void end_loading_phase(struct node *n)
{
    if (n->loading) {
        n->loading = false;
        executor_announce_ready(n);
    }
}

static void on_jobs_read(void *arg, int status, const struct job *const *jobs, size_t jobs_len,
                         bool more)
{
    struct node *n = arg;
    struct triggers *t = n->triggers;

    if (status != 0) {
        log_error("the triggers of the jobs could not be read: %s; trying again", err_name(status));
        scope_timer_start(&n->scope, &t->timer, LOAD_AGAIN_MS, 0, read_jobs, n);
        end_loading_phase(n);
        return;
    }
    for (size_t i = 0; i < jobs_len; i++) {
        supply_keep_first(n, jobs[i]);
        triggers_update_job(n, jobs[i]);
    }
    if (more && jobs_len != 0) {
        job_store_list_jobs(n->store, &n->scope, str_of(jobs[jobs_len - 1]->name), LOAD_PAGE,
                            on_jobs_read, n);
        return;
    }
    t->loaded = true;
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        if (triggers_kinds[k]->loaded != NULL) {
            triggers_kinds[k]->loaded(n);
        }
    }
    end_loading_phase(n);
}

static void read_jobs(void *arg)
{
    struct node *n = arg;

    job_store_list_jobs(n->store, &n->scope, STR(""), LOAD_PAGE, on_jobs_read, n);
}

void triggers_load(struct node *n)
{
    struct scope *s = &n->scope;

    INSIST(table_watch(n->table, s, TABLE_SCHEDULE, triggers_on_schedule_row_changed, n) == 0);
    INSIST(table_watch(n->table, s, TABLE_PAUSE, on_pause_row_changed, n) == 0);
    n->loading = true;
    read_jobs(n);
}

int triggers_new(struct node *n, uint64_t k0, uint64_t k1, struct err *e)
{
    struct triggers *t = mem_zalloc(sizeof *t);
    int rc = 0;

    t->node = n;
    triggers_index_init(t, k0, k1);
    n->triggers = t;
    for (size_t k = 0; rc == 0 && k < TRIGGER_KINDS_LEN; k++) {
        const struct trigger_kind *kind = triggers_kinds[k];
        t->own[k] = mem_zalloc(kind->own_size + 1);
        rc = kind->start != NULL ? kind->start(n, t->own[k], e) : 0;
    }
    return rc;
}

void triggers_close(struct node *n)
{
    struct triggers *t = n->triggers;

    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        if (triggers_kinds[k]->close != NULL) {
            triggers_kinds[k]->close(t->own[k]);
        }
    }
}

void triggers_free(struct node *n)
{
    struct triggers *t = n->triggers;
    struct trigger_entry *x;
    size_t pos = 0;

    if (t == NULL) {
        return;
    }
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        if (triggers_kinds[k]->release != NULL) {
            triggers_kinds[k]->release(t->own[k]);
        }
        mem_free(t->own[k]);
    }
    while ((x = map_next(&t->jobs, &pos)) != NULL) {
        triggers_index_remove_job(x);
        free_job_triggers(x);
    }
    triggers_index_release(t);
    n->triggers = mem_free(t);
}
