/*
 * The index of triggers. They are found by job and name, or by a key ("text"): a topic filter, a
 * reading's name, an event type, or a preceding job. Triggers of one kind with the same key form a
 * group, so a message, an event or a run's end needs one lookup instead of a walk over all jobs.
 * Keys that are patterns are kept in a separate set of groups, because they have to be matched.
 */
#include <errno.h>
#include <string.h>

#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"

enum { JOBS_MAX = 1000000 };

/* ---- triggers by topic filter, reading, event type or preceding job ---- */

void triggers_index_init(struct triggers *t, uint64_t k0, uint64_t k1)
{
    map_init(&t->jobs, JOBS_MAX, k0, k1);
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        for (size_t pattern = 0; pattern < 2; pattern++) {
            map_init(&t->texts[k][pattern].map, (size_t)JOBS_MAX * 2, k0, k1);
            list_init(&t->texts[k][pattern].all);
        }
    }
}

/* Frees the index's maps. The groups of triggers in them are already gone: each is freed with its
 * last trigger. */
void triggers_index_release(struct triggers *t)
{
    map_release(&t->jobs);
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        map_release(&t->texts[k][false].map);
        map_release(&t->texts[k][true].map);
    }
}

static struct trigger_group *find_or_add_trigger_group(struct trigger_groups *groups,
                                                       const char *text)
{
    struct trigger_group *g = map_get(&groups->map, str_of(text));

    if (g != NULL) {
        return g;
    }
    g = mem_zalloc(sizeof *g);
    g->text = mem_strdup(text);
    INSIST(map_add(&groups->map, str_of(g->text), g) == 0);
    g->groups = groups;
    list_init(&g->link);
    list_init(&g->refs);
    list_push_back(&groups->all, &g->link);
    return g;
}

static void add_trigger_to_group(struct trigger_ref *r, struct trigger_group *g,
                                 struct trigger_entry *x, size_t i)
{
    *r = (struct trigger_ref){ .entry = x, .i = i };
    list_init(&r->link);
    if (!list_empty(&g->refs)) {
        const struct trigger_ref *last = LIST_ITEM(g->refs.prev, struct trigger_ref, link);
        if (last->entry == x && last->i == i) {
            return; /* already in this group: the trigger names the same text twice */
        }
    }
    r->group = g;
    list_push_back(&g->refs, &r->link);
}

static void remove_trigger_from_group(struct trigger_ref *r)
{
    struct trigger_group *g = r->group;

    if (g == NULL) {
        return;
    }
    list_remove(&r->link);
    if (list_empty(&g->refs)) {
        (void)map_remove(&g->groups->map, str_of(g->text));
        list_remove(&g->link);
        mem_free(g->text);
        mem_free(g);
    }
}

/* Returns how many index entries the job's triggers need: one for each topic filter, reading, event
 * type or preceding job. Unless refs is NULL, also fills them in and links them into the index. */
static size_t make_index_entries(struct triggers *t, struct trigger_entry *x,
                                 struct trigger_ref *refs)
{
    size_t len = 0;

    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        const struct trigger_kind *kind = x->set->kinds[k];
        for (size_t i = 0; kind->text != NULL && i < x->set->lists[k].len; i++) {
            bool pattern = false;
            const char *text;
            for (size_t n = 0;
                 (text = kind->text(trigger_get_by_index(x->set, k, i), n, &pattern)) != NULL;
                 n++) {
                if (refs != NULL) {
                    add_trigger_to_group(
                        &refs[len], find_or_add_trigger_group(&t->texts[k][pattern], text), x, i);
                }
                len++;
            }
        }
    }
    return len;
}

void triggers_index_add_job(struct triggers *t, struct trigger_entry *x)
{
    x->refs_len = make_index_entries(t, x, NULL);
    if (x->refs_len == 0) {
        return;
    }
    x->refs = mem_calloc(x->refs_len, sizeof *x->refs);
    (void)make_index_entries(t, x, x->refs);
}

void triggers_index_remove_job(struct trigger_entry *x)
{
    for (size_t i = 0; i < x->refs_len; i++) {
        remove_trigger_from_group(&x->refs[i]);
    }
    x->refs_len = 0;
    x->refs = mem_free(x->refs);
}

const struct trigger_group *triggers_find_group(const struct node *n, enum trigger_kind_number kind,
                                                bool pattern, const char *text)
{
    return map_get(&n->triggers->texts[kind][pattern].map, str_of(text));
}

/* ---- by name ---- */

struct trigger_entry *triggers_find_indexed_job(const struct node *n, struct str job)
{
    return map_get(&n->triggers->jobs, job);
}

const struct trigger_set *triggers_find(const struct node *n, struct str job)
{
    const struct trigger_entry *x = triggers_find_indexed_job(n, job);

    return x != NULL ? x->set : NULL;
}

enum answer_code triggers_resolve_name(struct node *n, struct str text, bool whole,
                                       struct triggers_one *ret, struct err *e)
{
    struct str rest = text;
    struct str job;
    struct str kind = { 0 };
    size_t found = 0;

    if (!n->triggers->loaded) {
        (void)err_say(e, -EAGAIN, "this node is starting");
        return ANSWER_STARTING;
    }
    (void)str_split(&rest, '/', &job);
    const struct trigger_entry *x = triggers_find_indexed_job(n, job);
    if (x == NULL) {
        (void)err_say(e, -ENOENT, "there is no job '%.*s' with triggers", STR_ARG(job));
        return ANSWER_UNKNOWN_TRIGGER;
    }
    *ret = (struct triggers_one){ .node = n, .job = x };
    if (job.n == text.n && whole) {
        return ANSWER_OK;
    }
    ptrdiff_t slash = str_find(rest, '/');
    if (slash >= 0) {
        kind = str_slice(rest, 0, (size_t)slash);
        rest = str_slice(rest, (size_t)slash + 1, rest.n);
    }
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        for (size_t i = 0; i < x->set->lists[k].len; i++) {
            const struct trigger *t = trigger_get_by_index(x->set, k, i);
            bool named = rest.n == 0 ? job.n == text.n : str_eqs(rest, t->name);
            if (named && (kind.n == 0 || str_eqs(kind, x->set->kinds[k]->name))) {
                /* The `after` triggers that follow one job share its name, and so their pause. */
                found += !whole || ret->kind != x->set->kinds[k];
                ret->kind = x->set->kinds[k];
                ret->item = ret->common = t;
            }
        }
    }
    if (found == 0) {
        (void)err_say(e, -ENOENT, "job '%s' has no trigger '%.*s'", x->name, STR_ARG(rest));
        return ANSWER_UNKNOWN_TRIGGER;
    }
    if (found != 1) {
        (void)err_say(
            e, -ENOTUNIQ,
            "job '%s' has several such triggers: say JOB/KIND/NAME, as 'agent trigger ls' "
            "shows them",
            x->name);
        return ANSWER_AMBIGUOUS;
    }
    return ANSWER_OK;
}
