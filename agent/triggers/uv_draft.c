#include "agent/triggers/uv_draft.h"

#include "agent/triggers/uv_triggers_internal.h"
#include "common/document.h"
#include "common/mem.h"
#include "common/sys/sys.h"

void triggers_draft_init(struct node *n)
{
    struct triggers *draft = mem_zalloc(sizeof *draft);

    REQUIRE(n->triggers->real == NULL);
    draft->node = n;
    draft->real = n->triggers;
    memcpy(draft->own, n->triggers->own, sizeof draft->own);
    triggers_index_init(draft, n->triggers->jobs.k0, n->triggers->jobs.k1);
    n->triggers = draft;
}

/* Takes over one reference to the set. */
static void add_job_to_draft(struct triggers *draft, const char *name, struct trigger_set *set)
{
    struct trigger_entry *x = mem_zalloc(sizeof *x);

    (void)str_copy(x->name, sizeof x->name, str_of(name));
    list_init(&x->behind);
    x->set = set;
    if (map_add(&draft->jobs, str_of(x->name), x) == 0) {
        triggers_index_add_job(draft, x);
    } else {
        trigger_set_unref(set);
        mem_free(x);
    }
}

bool triggers_draft_add_job(struct node *n, struct str name, const struct json *triggers)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_TEXT_MAX);
    struct job *job = mem_zalloc(sizeof *job);
    struct trigger_set *set = NULL;
    struct json_w w;

    json_w_init(&w, &text, false);
    if (triggers != NULL) {
        document_write_triggers(&w, triggers);
    } else {
        json_w_raw(&w, STR("{}"));
    }
    job->created_us = job->updated_us = sys_wall_us();
    job->triggers = buf_error(&text) == 0 ? buf_take(&text) : NULL;
    bool is_valid = (triggers == NULL || triggers->type == JSON_OBJECT) && job->triggers != NULL &&
                    job_name_ok(name) && str_copy(job->name, sizeof job->name, name) == 0;
    if (is_valid) {
        triggers_normalize_schedules(job);
        is_valid = triggers_parse(job, &set, NULL) == 0;
    }
    if (is_valid) {
        add_job_to_draft(n->triggers, job->name, set);
    }
    job_free(job);
    return is_valid;
}

void triggers_draft_add_preceding_jobs(struct node *n, const char *prefix)
{
    struct triggers *draft = n->triggers;

    /* Each added job appends the names of its own preceding jobs to this list. */
    LIST_EACH (pos, &draft->texts[TRIGGER_AFTER][false].all) {
        const struct str name = str_of(LIST_ITEM(pos, struct trigger_group, link)->text);
        const struct trigger_entry *x = map_get(&draft->real->jobs, name);
        if (x != NULL && str_starts(name, prefix)) {
            add_job_to_draft(draft, x->name, trigger_set_ref(x->set));
        }
    }
}

void triggers_draft_free(struct node *n)
{
    struct triggers *draft = n->triggers;
    struct trigger_entry *x;

    n->triggers = draft->real;
    for (size_t pos = 0; (x = map_next(&draft->jobs, &pos)) != NULL;) {
        triggers_index_remove_job(x);
        trigger_set_unref(x->set);
        mem_free(x);
    }
    triggers_index_release(draft);
    mem_free(draft);
}
