#include "agent/triggers/after/uv_entries.h"

#include <stdio.h>

#include "agent/triggers/after/uv_fan.h"
#include "agent/triggers/after/uv_graph.h"
#include "agent/triggers/pipelines/uv_pipelines_internal.h"

void triggers_fill_follower_identity(const struct trigger_entry *x, size_t place, const char *prior,
                                     struct triggers_follower *f)
{
    char retries[16] = "";

    (void)str_copy(f->job, sizeof f->job, str_of(x->name));
    (void)str_copy(f->prior, sizeof f->prior, str_of(prior));
    f->place = (uint32_t)place;
    if (f->user_retries != 0) {
        (void)snprintf(retries, sizeof retries, ":%u", f->user_retries % 100000);
    }
    (void)snprintf(f->key, sizeof f->key, "after:%s:%u:%s%s", x->name, f->place, ULID_TEXT(f->run),
                   retries);
}

/* Does a round of planned times fail if this run does not end as the trigger requires? */
static bool is_needed_by_round(struct node *n, const struct trigger_after *a, const struct run *run)
{
    return a->jobs_len > 1 && run->trigger == RUN_TRIGGER_SCHEDULE &&
           trigger_after_matches_outcome(a, run->job, TRIGGER_AFTER_SUCCEEDED) &&
           triggers_has_planned_rounds(n, a) && !triggers_is_pipeline_join(n, run->job, a);
}

bool triggers_does_end_match(struct node *n, const struct trigger_ref *r, const struct run *run,
                             const struct run_outbox_entry *end)
{
    const struct trigger_after *a = &r->entry->set->after[r->i];

    if (a->of_pipeline != (end->role == RUN_ROLE_ENDING)) {
        return false;
    }
    if (!trigger_after_matches_outcome(a, run->job, trigger_after_classify_run_end(run, end)) &&
        !is_needed_by_round(n, a, run)) {
        return false;
    }
    if (triggers_is_in_cycle(n, run->job, r->entry->name)) {
        r->entry->circle = r->group->text;
        return false;
    }
    return true;
}

enum run_outbox_role triggers_choose_entry_role(struct node *n, const char *origin,
                                                const struct trigger_after *a)
{
    if (a->jobs_len == 1) {
        return RUN_ROLE_SINGLE;
    }
    return origin[0] != '\0' && triggers_is_pipeline_join(n, origin, a) ? RUN_ROLE_JOIN
                                                                        : RUN_ROLE_ROUND;
}

size_t triggers_make_follower_entries(struct node *n, const struct run *prior,
                                      const struct run_outbox_entry *rest,
                                      struct run_outbox_entry ret[TRIGGERS_AFTER_ENTRIES_MAX])
{
    const struct trigger_group *g = triggers_find_group(n, TRIGGER_AFTER, false, prior->job);
    const bool is_root = !run_is_step(prior) && (g != NULL || pipelines_is_tracked(n, prior->id));
    const struct run_step step = run_read_step(prior);
    size_t followers = 0;
    size_t len = 0;

    if (is_root) {
        ret[len++] = pipelines_make_root_outbox_entry(n, prior);
    }
    for (int pass = 0; g != NULL && pass < 2; pass++) {
        LIST_EACH (l, &g->refs) {
            const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
            if ((r->entry->set->after[r->i].jobs_len > 1) != (pass == 0) ||
                !triggers_does_end_match(n, r, prior, rest)) {
                continue;
            }
            ret[len] = *rest;
            if (followers++ == RUN_OUTBOX_FOLLOWERS_MAX) {
                return len + 1;
            }
            ret[len].kind = RUN_OUTBOX_FOLLOWER;
            ret[len].role = (uint8_t)triggers_choose_entry_role(
                n, is_root ? prior->job : step.origin, &r->entry->set->after[r->i]);
            ret[len++].place = triggers_hash_follower(r);
        }
    }
    return len;
}

size_t triggers_after_make_outbox_entries(struct node *n, const struct run *run,
                                          struct run_outbox_entry ret[TRIGGERS_AFTER_ENTRIES_MAX])
{
    const struct run_outbox_entry rest = run_outbox_entry_of(run, RUN_OUTBOX_AFTER, 0);

    if (run->job[0] == '\0') {
        return 0;
    }
    ret[0] = rest;
    return n->triggers->loaded ? triggers_make_follower_entries(n, run, &rest, ret) : 1;
}
