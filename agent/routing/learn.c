/* Keeps all nodes' measurements of jobs (profile rows), organised by job and variant (learn.h). */
#include "agent/routing/learn.h"

#include <errno.h>
#include <string.h>

#include "agent/routing/learn_internal.h"
#include "common/insist.h"
#include "common/mem.h"

enum { ROWS_DEFAULT = 65536, TRIAL_CHANGES = 256 };

struct route_learn *route_learn_new(const struct route_learn_config *cfg)
{
    struct route_learn *l = mem_zalloc(sizeof *l);

    REQUIRE(strchr(cfg->node, '/') == NULL && cfg->node[0] != '\0');
    (void)str_copy(l->node, sizeof l->node, str_slice(str_of(cfg->node), 0, sizeof l->node - 1));
    (void)str_copy(l->class_id, sizeof l->class_id, str_of(cfg->class_id));
    l->features = cfg->features;
    l->rows_max = cfg->rows_max != 0 ? cfg->rows_max : ROWS_DEFAULT;
    map_init(&l->rows, l->rows_max + ROUTE_STEP_ROWS_MAX, cfg->k0, cfg->k1);
    list_init(&l->others);
    list_init(&l->other_steps);
    list_init(&l->unpublished);
    map_init(&l->by_name, l->rows_max + ROUTE_STEP_ROWS_MAX, cfg->k0, cfg->k1);
    map_init(&l->by_node, l->rows_max + ROUTE_STEP_ROWS_MAX + ROUTE_HEALTH_MAX, cfg->k0, cfg->k1);
    l->nodes = 1;
    return l;
}

struct route_learn *route_learn_free(struct route_learn *l)
{
    void *v;

    if (l == NULL) {
        return NULL;
    }
    for (size_t i = 0; (v = map_next(&l->rows, &i)) != NULL;) {
        mem_free(((struct route_entry *)v)->fold);
        mem_free(v);
    }
    for (size_t i = 0; (v = map_next(&l->by_node, &i)) != NULL;) {
        mem_free(v);
    }
    for (size_t i = 0; i < l->jobs_len; i++) {
        for (size_t k = 0; k < l->jobs[i]->len; k++) {
            mem_free(l->jobs[i]->profiles[k]->rows);
            mem_free(l->jobs[i]->profiles[k]);
        }
        route_offsets_release(&l->jobs[i]->offsets);
        mem_free(l->jobs[i]->profiles);
        mem_free(l->jobs[i]);
    }
    mem_free(l->jobs);
    map_release(&l->rows);
    map_release(&l->by_name);
    map_release(&l->by_node);
    route_offsets_release(&l->stranger.offsets);
    return mem_free(l);
}

/* ---- nodes ---- */

struct route_node *route_learn_add_node(struct route_learn *l, struct str name)
{
    struct route_node *node = map_get(&l->by_node, name);

    if (node != NULL) {
        return node;
    }
    node = mem_zalloc(sizeof *node);
    if (str_copy(node->name, sizeof node->name, name) != 0 ||
        map_add(&l->by_node, str_of(node->name), node) != 0) {
        return mem_free(node);
    }
    return node;
}

void route_learn_prune_node(struct route_learn *l, struct route_node *node)
{
    if (node != NULL && node->rows == 0 && node->health == 0) {
        (void)map_remove(&l->by_node, str_of(node->name));
        mem_free(node);
    }
}

/* ---- the tree: jobs, variants, rows ---- */

/* Inserts `value` at index `at` of a growing array of pointers. */
static void array_insert(void *array_ptr, size_t *len, size_t *cap, size_t at, void *value)
{
    void **v;

    memcpy(&v, array_ptr, sizeof v);
    if (*len == *cap) {
        size_t more = *cap == 0 ? 4 : *cap * 2;
        v = mem_realloc(v, more * sizeof *v);
        *cap = more;
        memcpy(array_ptr, &v, sizeof v);
    }
    memmove(&v[at + 1], &v[at], (*len - at) * sizeof *v);
    v[at] = value;
    ++*len;
}

static size_t job_place(const struct route_learn *l, struct str name)
{
    size_t low = 0;
    size_t high = l->jobs_len;

    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (str_cmp(str_of(l->jobs[mid]->name), name) < 0) {
            low = mid + 1;
        } else {
            high = mid;
        }
    }
    return low;
}

static struct route_known *job_make(struct route_learn *l, struct str name)
{
    struct route_known *j = map_get(&l->by_name, name);

    if (j != NULL) {
        return j;
    }
    j = mem_zalloc(sizeof *j);
    INSIST(str_copy(j->name, sizeof j->name, name) == 0);
    INSIST(map_add(&l->by_name, str_of(j->name), j) == 0); /* every job has a row */
    array_insert(&l->jobs, &l->jobs_len, &l->jobs_cap, job_place(l, name), j);
    return j;
}

static struct route_profile *profile_find(const struct route_known *j, uint32_t variant)
{
    for (size_t i = j != NULL ? j->len : 0; i-- > 0;) {
        if (j->profiles[i]->variant == variant) {
            return j->profiles[i];
        }
    }
    return NULL;
}

static struct route_profile *profile_make(struct route_known *j, uint32_t variant)
{
    struct route_profile *p = profile_find(j, variant);

    if (p != NULL) {
        return p;
    }
    p = mem_zalloc(sizeof *p);
    p->job = j;
    p->variant = variant;
    array_insert(&j->profiles, &j->len, &j->cap, 0, p);
    return p;
}

static void profile_drop(struct route_learn *l, struct route_profile *p)
{
    struct route_known *j = p->job;
    size_t at = 0;

    while (j->profiles[at] != p) {
        at++;
    }
    memmove(&j->profiles[at], &j->profiles[at + 1], (j->len - at - 1) * sizeof(void *));
    j->len--;
    mem_free(p->rows);
    mem_free(p);
    if (j->len == 0) {
        at = job_place(l, str_of(j->name));
        memmove(&l->jobs[at], &l->jobs[at + 1], (l->jobs_len - at - 1) * sizeof(void *));
        l->jobs_len--;
        (void)map_remove(&l->by_name, str_of(j->name));
        route_offsets_release(&j->offsets);
        mem_free(j->profiles);
        mem_free(j);
    }
}

static int row_order(const struct route_row *a, const struct route_row *b)
{
    int c = strcmp(a->class_id, b->class_id);

    return c != 0 ? c : strcmp(a->origin, b->origin);
}

bool route_is_step(struct str name)
{
    return name.n != 0 && name.p[0] == ROUTE_STEP_MARK;
}

/* Drops the least recently updated row of another node if the learner is full. New jobs keep
 * coming, so old rows must go. Returns false if there is no room. */
static bool make_room(struct route_learn *l, bool is_step)
{
    const struct list *others = is_step ? &l->other_steps : &l->others;

    if (is_step ? l->step_rows < ROUTE_STEP_ROWS_MAX : l->rows.len - l->step_rows < l->rows_max) {
        return true;
    }
    if (list_empty(others)) {
        return false;
    }
    const struct route_entry *e = LIST_ITEM(others->next, struct route_entry, link);
    route_learn_remove(l, (struct str){ e->key, e->key_len });
    return true;
}

/* Creates an empty row with the job, variant, class and origin of `keyed`. */
static int entry_make(struct route_learn *l, const struct route_row *keyed,
                      struct route_entry **ret)
{
    if (!make_room(l, route_is_step(str_of(keyed->job)))) {
        return -ENOBUFS;
    }
    struct route_node *node = route_learn_add_node(l, str_of(keyed->origin));
    if (node == NULL) {
        return -ENOBUFS;
    }
    struct route_entry *e = mem_zalloc(sizeof *e);
    size_t at = 0;

    e->row = *keyed;
    e->key_len = route_row_key(keyed, e->key);
    list_init(&e->link);
    e->node = node;
    struct route_profile *p = profile_make(job_make(l, str_of(keyed->job)), keyed->variant);
    while (at < p->len && row_order(&p->rows[at]->row, keyed) < 0) {
        at++;
    }
    e->profile = p;
    INSIST(map_add(&l->rows, (struct str){ e->key, e->key_len }, e) == 0);
    array_insert(&p->rows, &p->len, &p->cap, at, e);
    l->step_rows += route_is_step(str_of(keyed->job));
    e->node->rows++;
    *ret = e;
    return 0;
}

static const char part_mark = '#';

/* Does `name` have the form "JOB#VALUE", the profile of this job's runs with one profile_key value?
 */
static bool is_part(const char *name, struct str job)
{
    return strncmp(name, job.p, job.n) == 0 && name[job.n] == part_mark;
}

int route_learn_entry(struct route_learn *l, const struct route_row *keyed,
                      struct route_entry **ret)
{
    char key[ROUTE_KEY_MAX];
    const size_t len = route_row_key(keyed, key);
    struct route_entry *e = map_get(&l->rows, (struct str){ key, len });

    if (e == NULL) {
        return entry_make(l, keyed, ret);
    }
    *ret = e;
    return 0;
}

static bool has_revision(const struct route_known *j, uint32_t revision)
{
    return j != NULL && j->profiles[j->len - 1]->revision == revision;
}

bool route_learn_fits(const struct route_learn *l, struct str name, uint32_t revision)
{
    ptrdiff_t mark = str_find(name, part_mark);
    unsigned parts = 0;

    if (mark < 0 || has_revision(map_get(&l->by_name, name), revision)) {
        return true;
    }
    struct str job = str_slice(name, 0, (size_t)mark);
    for (size_t at = job_place(l, str_slice(name, 0, (size_t)mark + 1)); at < l->jobs_len; at++) {
        if (!is_part(l->jobs[at]->name, job)) {
            break;
        }
        parts += has_revision(l->jobs[at], revision);
    }
    return parts < ROUTE_KEYS_MAX;
}

static bool is_older(const struct route_profile *a, const struct route_profile *b)
{
    if (a->created_us != b->created_us) {
        return a->created_us < b->created_us;
    }
    return a->revision != b->revision ? a->revision < b->revision : a->variant < b->variant;
}

/* Recomputes the summary of p from its rows, and keeps the job's profiles sorted by age. */
static void profile_changed(struct route_learn *l, struct route_profile *p)
{
    struct route_known *j = p->job;

    p->tick = 0;
    p->failed = false;
    for (size_t i = 0; i < p->len; i++) {
        const struct route_row *r = &p->rows[i]->row;
        p->tick += r->runs; /* no overflow: each count is at most 2^48 */
        p->failed = p->failed || r->fails > 0 || r->illegal != 0;
        if (i == 0 || r->created_us > p->created_us) {
            p->created_us = r->created_us;
            p->revision = r->revision;
            p->image = r->image;
        }
    }
    for (size_t i = 1; i < j->len; i++) {
        struct route_profile *moved = j->profiles[i];
        size_t at = i;
        for (; at > 0 && is_older(moved, j->profiles[at - 1]); at--) {
            j->profiles[at] = j->profiles[at - 1];
        }
        j->profiles[at] = moved;
    }
    j->fresh = false;
    /* The models for single profile_key values ("JOB#VALUE") depend on the whole job's profile, so
     * they are stale too. */
    for (size_t at = job_place(l, str_of(j->name)) + 1;
         at < l->jobs_len && is_part(l->jobs[at]->name, str_of(j->name)); at++) {
        l->jobs[at]->fresh = false;
    }
}

void route_learn_changed(struct route_learn *l, struct route_entry *e)
{
    struct route_known *j = e->profile->job;

    if (strcmp(e->row.origin, l->node) != 0 && e->fold == NULL) {
        list_remove(&e->link);
        list_push_back(route_is_step(str_of(j->name)) ? &l->other_steps : &l->others, &e->link);
    }
    if (j->trial_left != 0) {
        j->trial_left = strcmp(j->trial_node, e->row.origin) == 0 ? 0 : j->trial_left - 1;
    }
    profile_changed(l, e->profile);
}

void route_learn_trying(struct route_learn *l, struct str job, struct str node)
{
    struct route_known *j = map_get(&l->by_name, job);

    if (j != NULL && str_copy(j->trial_node, sizeof j->trial_node, node) == 0) {
        j->trial_left = TRIAL_CHANGES;
    }
}

int route_learn_put(struct route_learn *l, struct str key, struct str value, struct err *e)
{
    struct route_row row = { .variant = 0 };
    struct route_entry *entry;
    struct route_fold fold;

    if (route_row_key_parse(key, &row) != 0 || strcmp(row.origin, ROUTE_FOLD_ORIGIN) == 0) {
        return err_say(e, -EINVAL, "'%.*s' is not a valid key of a job's profile",
                       (int)(key.n < 64 ? key.n : 64), key.n != 0 ? key.p : "");
    }
    int rc = route_row_decode(value, &row, e);
    if (rc != 0) {
        return rc;
    }
    if (route_learn_load_fold(l, &row, &fold) && !route_fold_trim_row(&fold, &row)) {
        return 0;
    }
    const bool known = map_get(&l->rows, key) != NULL;
    if ((rc = route_learn_entry(l, &row, &entry)) != 0) {
        return err_set(e, rc, "cannot store a job's resource profile");
    }
    const uint64_t had = entry->row.skipped + entry->row.runs;
    const uint64_t runs = row.skipped + row.runs;
    const bool is_behind = strcmp(row.origin, l->node) == 0
                               ? known && runs <= had
                               : entry->ahead && runs < had && row.ended_us < entry->row.ended_us;
    entry->published_us = row.ended_us;
    if (is_behind) {
        return 0;
    }
    if (known && runs > had && strchr(row.job, part_mark) == NULL) {
        route_health_pass(l, runs - had);
    }
    entry->row = row;
    entry->ahead = false;
    route_learn_changed(l, entry);
    return 0;
}

void route_learn_remove(struct route_learn *l, struct str key)
{
    struct route_entry *e = map_remove(&l->rows, key);

    if (e == NULL) {
        return;
    }
    struct route_profile *p = e->profile;
    size_t at = 0;
    while (p->rows[at] != e) {
        at++;
    }
    memmove(&p->rows[at], &p->rows[at + 1], (p->len - at - 1) * sizeof(void *));
    p->len--;
    l->step_rows -= route_is_step(str_of(p->job->name));
    list_remove(&e->link);
    e->node->rows--;
    route_learn_prune_node(l, e->node);
    mem_free(e->fold);
    mem_free(e);
    profile_changed(l, p);
    if (p->len == 0) {
        profile_drop(l, p);
    }
}

size_t route_learn_rows(const struct route_learn *l)
{
    return l->rows.len;
}

/* Like route_learn_surplus(), for this node's rows of all workflow steps but `kept`. */
static size_t find_surplus_step(const struct route_learn *l, const struct route_known *kept,
                                char key[ROUTE_KEY_MAX])
{
    const struct route_row *oldest = NULL;
    size_t count = 0;

    for (size_t at = 0; at < l->jobs_len; at++) {
        const struct route_known *j = l->jobs[at];
        for (size_t i = 0; route_is_step(str_of(j->name)) && i < j->len; i++) {
            const struct route_row *r =
                route_learn_own(l, str_of(j->name), j->profiles[i]->variant);
            count += r != NULL;
            if (r != NULL && j != kept && (oldest == NULL || r->ended_us < oldest->ended_us)) {
                oldest = r;
            }
        }
    }
    return oldest != NULL && count > ROUTE_OWN_STEP_ROWS_MAX ? route_row_key(oldest, key) : 0;
}

size_t route_learn_surplus(const struct route_learn *l, struct str job, char key[ROUTE_KEY_MAX])
{
    const struct route_known *j = map_get(&l->by_name, job);
    const struct route_row *oldest = NULL;
    size_t count = 0;

    for (size_t i = j != NULL ? j->len : 0; i-- > 0;) {
        for (size_t k = 0; k < j->profiles[i]->len; k++) {
            const struct route_row *r = &j->profiles[i]->rows[k]->row;
            if (strcmp(r->origin, l->node) == 0) {
                oldest = r;
                count++;
            }
        }
    }
    if (oldest != NULL && count > ROUTE_VARIANTS_MAX) {
        return route_row_key(oldest, key);
    }
    return route_is_step(job) ? find_surplus_step(l, j, key) : 0;
}

struct route_profile *route_learn_find(const struct route_learn *l, struct str job,
                                       uint32_t variant)
{
    return profile_find(map_get(&l->by_name, job), variant);
}

void route_learn_relatives(const struct route_learn *l, struct str job, uint32_t variant,
                           struct route_relatives *ret)
{
    const struct route_known *j = map_get(&l->by_name, job);
    const ptrdiff_t mark = str_find(job, part_mark);
    uint64_t newer = 0;

    ret->v[0].profile = profile_find(j, variant);
    ret->v[0].factor = 1;
    ret->len = 1;
    for (size_t i = j != NULL ? j->len : 0; i-- > 0 && ret->len < ROUTE_RELATIVES_MAX - 1;) {
        if (j->profiles[i]->variant != variant) {
            ret->v[ret->len].profile = j->profiles[i];
            ret->v[ret->len++].factor = route_decay(newer);
        }
        newer += j->profiles[i]->tick;
    }
    const struct route_known *whole =
        mark > 0 ? map_get(&l->by_name, str_slice(job, 0, (size_t)mark)) : NULL;
    if (whole != NULL) {
        const struct route_profile *same = profile_find(whole, variant);
        ret->v[ret->len].profile = same != NULL ? same : whole->profiles[whole->len - 1];
        ret->v[ret->len++].factor = 1;
    }
}

bool route_learn_next_part(const struct route_learn *l, struct str job, struct str *name)
{
    return route_learn_next(l, *name, name) && name->n > job.n + 1 && is_part(name->p, job);
}

bool route_learn_newest(const struct route_learn *l, struct str job, struct route_newest *ret)
{
    const struct route_known *j = map_get(&l->by_name, job);

    if (j == NULL) {
        return false;
    }
    const struct route_profile *newest = j->profiles[j->len - 1];
    *ret = (struct route_newest){ .variant = newest->variant, .revision = newest->revision };
    for (size_t i = 0; i < j->len; i++) {
        const struct route_profile *p = j->profiles[i];
        for (size_t k = 0; p->revision == newest->revision && k < p->len; k++) {
            ret->runs += p->rows[k]->row.runs;
            ret->oom += p->rows[k]->row.oom;
        }
    }
    return true;
}

bool route_learn_next(const struct route_learn *l, struct str after, struct str *ret)
{
    size_t at = job_place(l, after);

    if (at < l->jobs_len && str_eqs(after, l->jobs[at]->name)) {
        at++;
    }
    if (at >= l->jobs_len) {
        return false;
    }
    *ret = str_of(l->jobs[at]->name);
    return true;
}
