#include "agent/triggers/after/uv_graph.h"

#include <stdio.h>

#include "agent/triggers/schedules/pairing.h"
#include "agent/triggers/uv_problems.h"

enum { ORIGINS_MAX = 64 }; /* the nearest preceding jobs that are tried as the origin of a join */

static bool does_job_exist(const struct node *n, const char *job)
{
    return table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(job), NULL);
}

/* ---- cycles ---- */

/* Returns true if job is `start`. Also queues the job for the search, unless this search has
 * visited it. */
static bool visit_preceding_job(struct triggers *t, const char *job, const char *start,
                                struct list *behind)
{
    struct trigger_entry *x = map_get(&t->jobs, str_of(job));

    if (x != NULL && x->walk != t->walks) {
        x->walk = t->walks;
        list_push_back(behind, &x->behind);
    }
    return strcmp(job, start) == 0;
}

/* Does a chain of `after` triggers lead from `job` back to `start`? The search visits each job
 * once, however many chains lead to it. */
static bool has_path_to_start_job(struct triggers *t, const char *job, const char *start)
{
    struct list behind;

    list_init(&behind);
    bool found = visit_preceding_job(t, job, start, &behind);
    while (!list_empty(&behind)) {
        struct trigger_entry *x = LIST_ITEM(behind.next, struct trigger_entry, behind);
        list_remove(&x->behind);
        for (size_t i = 0; !found && i < x->set->after_len; i++) {
            const struct trigger_after *a = &x->set->after[i];
            for (size_t k = 0; !found && k < a->jobs_len; k++) {
                found = visit_preceding_job(t, a->jobs[k], start, &behind);
            }
        }
    }
    return found;
}

void triggers_check_cycles(struct node *n, const char *job, const struct trigger_set *set,
                           struct job_problems *problems)
{
    n->triggers->walks++;
    for (size_t i = 0; i < set->after_len; i++) {
        for (size_t k = 0; k < set->after[i].jobs_len; k++) {
            if (has_path_to_start_job(n->triggers, set->after[i].jobs[k], job)) {
                char field[64];
                char detail[160];
                (void)snprintf(field, sizeof field, "triggers.after[%zu].%s", i,
                               set->after[i].of_pipeline ? "pipeline" : "job");
                (void)snprintf(
                    detail, sizeof detail,
                    "'%.60s' already runs after this job, directly or not: the jobs would form "
                    "a cycle",
                    set->after[i].jobs[k]);
                job_problem_add(problems, field, detail);
                return;
            }
        }
    }
}

bool triggers_is_in_cycle(struct node *n, const char *prior, const char *job)
{
    n->triggers->walks++;
    return has_path_to_start_job(n->triggers, prior, job);
}

void triggers_report_cycles(struct node *n, const struct problem_sink *sink)
{
    struct trigger_entry *x;

    for (size_t pos = 0; (x = map_next(&n->triggers->jobs, &pos)) != NULL;) {
        if (x->circle != NULL && triggers_is_in_cycle(n, x->circle, x->name)) {
            problem_report(sink,
                           (struct problem){ PROBLEM_AFTER_CIRCLE, .subject = str_of(x->name) },
                           "%s is not started after %s: their \"after\" triggers form a cycle",
                           x->name, x->circle);
        }
    }
}

void triggers_report_unknown_jobs(struct node *n, const struct problem_sink *sink)
{
    LIST_EACH (pos, &n->triggers->texts[TRIGGER_AFTER][false].all) {
        const struct trigger_group *g = LIST_ITEM(pos, struct trigger_group, link);
        if (does_job_exist(n, g->text)) {
            continue;
        }
        const struct trigger_entry *reported = NULL; /* a job's triggers are adjacent */
        LIST_EACH (l, &g->refs) {
            const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
            const struct problem p = { PROBLEM_AFTER_UNKNOWN, .subject = str_of(r->entry->name),
                                       .part = str_of(g->text) };
            if (r->entry != reported && !r->entry->set->after[r->i].common.paused) {
                reported = r->entry;
                problem_report(sink, p, "%s waits for the job %s, which does not exist",
                               r->entry->name, g->text);
            }
        }
    }
}

/* ---- the jobs of a pipeline ---- */

const struct list *triggers_get_followers(const struct node *n, const char *job)
{
    static struct list none = { &none, &none };
    const struct trigger_group *g = triggers_find_group(n, TRIGGER_AFTER, false, job);

    return g != NULL ? &g->refs : &none;
}

static bool has_only_one_after_trigger(const struct trigger_set *set)
{
    size_t len = 0;

    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        len += set->lists[k].len;
    }
    return len == 1 && set->after_len == 1;
}

const struct trigger_entry *triggers_find_planning_job(const struct node *n, const char *job)
{
    for (size_t depth = 0; depth < ORIGINS_MAX; depth++) {
        const struct trigger_entry *x = triggers_find_indexed_job(n, str_of(job));
        if (x == NULL || trigger_has_period(x->set)) {
            return x;
        }
        const struct trigger_after *a = x->set->after;
        if (!has_only_one_after_trigger(x->set) || a->jobs_len != 1 || a->of_pipeline ||
            !trigger_after_matches_outcome(a, a->jobs[0], TRIGGER_AFTER_SUCCEEDED)) {
            return NULL;
        }
        job = a->jobs[0];
    }
    return NULL;
}

const char *triggers_find_missing_job(const struct node *n, const char *job,
                                      const struct pipeline_view *v)
{
    const char *jobs[ORIGINS_MAX] = { job };
    size_t len = 1;

    for (size_t at = 0; at < len; at++) {
        const struct trigger_set *set = triggers_find(n, str_of(jobs[at]));
        if (v != NULL && pipeline_find_newest_step(v, jobs[at]) != NULL) {
            continue;
        }
        if (set == NULL && !does_job_exist(n, jobs[at])) {
            return jobs[at];
        }
        const bool only_follows = set != NULL && has_only_one_after_trigger(set);
        for (size_t k = 0; only_follows && k < set->after[0].jobs_len && len < ORIGINS_MAX; k++) {
            jobs[len++] = set->after[0].jobs[k];
        }
    }
    return NULL;
}

bool triggers_was_visited_in_traversal(const struct node *n, const char *origin,
                                       const struct trigger_after *a)
{
    bool may_be_round = !a->payload && a->when == NULL && !a->refuses_rounds;
    bool lacks_job = false;

    for (size_t k = 0; k < a->jobs_len; k++) {
        const struct trigger_entry *x = triggers_find_indexed_job(n, str_of(a->jobs[k]));
        if (strcmp(a->jobs[k], origin) == 0) {
            continue;
        }
        if (x == NULL || x->walk != n->triggers->walks) {
            if (a->jobs_len == 1 || triggers_find_missing_job(n, a->jobs[k], NULL) == NULL) {
                return false;
            }
            lacks_job = true;
        }
        may_be_round = may_be_round && x == NULL;
    }
    /* The root's job and a job that is not applied yet may be those of a round. */
    return !a->of_pipeline && !(lacks_job && may_be_round);
}

static void add_reachable_followers(struct node *n, const char *origin, const char *job,
                                    struct list *reached)
{
    const struct list *followers = triggers_get_followers(n, job);

    LIST_EACH (l, followers) {
        const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
        if (r->entry->walk != n->triggers->walks &&
            triggers_was_visited_in_traversal(n, origin, &r->entry->set->after[r->i])) {
            r->entry->walk = n->triggers->walks;
            r->entry->is_awaited = true;
            list_push_back(reached, &r->entry->behind);
        }
    }
}

void triggers_walk_followers(struct node *n, const char *origin, triggers_walk_fn *fn, void *arg)
{
    struct list reached;

    list_init(&reached);
    n->triggers->walks++;
    add_reachable_followers(n, origin, origin, &reached);
    LIST_EACH (l, &reached) {
        add_reachable_followers(n, origin, LIST_ITEM(l, struct trigger_entry, behind)->name,
                                &reached);
    }
    LIST_EACH_SAFE (l, &reached) {
        list_remove(l);
        if (fn != NULL) {
            fn(arg, LIST_ITEM(l, struct trigger_entry, behind), origin);
        }
    }
}

bool triggers_is_pipeline_join(struct node *n, const char *origin, const struct trigger_after *a)
{
    triggers_walk_followers(n, origin, NULL, NULL);
    return triggers_was_visited_in_traversal(n, origin, a);
}

const char *triggers_find_join_root_job(struct node *n, const struct trigger_after *a)
{
    const char *origins[ORIGINS_MAX] = { a->jobs[0] };
    size_t len = 1;

    for (size_t at = 0; at < len; at++) {
        if (triggers_is_pipeline_join(n, origins[at], a)) {
            return origins[at];
        }
        const struct trigger_entry *x = triggers_find_indexed_job(n, str_of(origins[at]));
        for (size_t i = 0; x != NULL && i < x->set->after_len && len < ORIGINS_MAX; i++) {
            origins[len++] = x->set->after[i].jobs[0];
        }
    }
    return NULL;
}

/* ---- a job's followers ---- */

uint32_t triggers_hash_follower(const struct trigger_ref *r)
{
    return run_outbox_follower(str_of(r->entry->name), r->entry->set->after[r->i].place);
}

const struct trigger_after *triggers_find_follower(const struct node *n, const char *prior,
                                                   uint32_t follower)
{
    const struct list *followers = triggers_get_followers(n, prior);

    LIST_EACH (l, followers) {
        const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
        if (triggers_hash_follower(r) == follower) {
            return &r->entry->set->after[r->i];
        }
    }
    return NULL;
}

bool triggers_has_pipeline_follower(const struct node *n, const char *job)
{
    const struct list *followers = triggers_get_followers(n, job);

    LIST_EACH (l, followers) {
        const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
        if (r->entry->set->after[r->i].of_pipeline) {
            return true;
        }
    }
    return false;
}

bool triggers_has_follower_reading_output(const struct node *n, const char *job, bool files)
{
    const struct list *followers = triggers_get_followers(n, job);

    LIST_EACH (l, followers) {
        const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
        const struct trigger_after *after = &r->entry->set->after[r->i];
        if ((after->payload && after->files == files) || (after->when != NULL && !files)) {
            return true;
        }
    }
    return false;
}
