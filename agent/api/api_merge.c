/* Merges the JSON responses of several nodes. */
#include "agent/api/api_merge.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/rows.h"
#include "common/map.h"
#include "common/mem.h"

enum { FAILURES_MAX = 10, JOBS_MAX = 1000, WARNINGS_MAX = 64 };

const struct json_limits api_merge_limits = { .depth_max = 64,
                                              .nodes_max = 2 * 1024 * 1024,
                                              .keep_numbers = true };

/* ---- helpers ---- */

static void partial_write(struct json_w *w, const struct api_part *parts, size_t n)
{
    json_kv_arr(w, "partial");
    for (size_t i = 0; i < n; i++) {
        if (parts[i].missed || json_first(parts[i].root, "partial") != NULL) {
            json_w_cstr(w, parts[i].node);
        }
    }
    json_w_end(w);
}

/* Returns true if this response has "absent" and the node is not in it. The responding node then
 * took that node for alive, and passed over the replicas of its runs. */
static bool has_passed_over(const struct json *root, const char *node)
{
    struct str name;

    for (const struct json *v = json_first(root, "absent"); v != NULL; v = v->next) {
        if (json_str(v, &name) && str_eqs(name, node)) {
            return false;
        }
    }
    return json_get(root, "absent") != NULL;
}

static bool is_missing(const struct api_part *parts, size_t n, size_t i)
{
    for (size_t k = 0; parts[i].missing && k < n; k++) {
        if (has_passed_over(parts[k].root, parts[i].node)) {
            return false;
        }
    }
    return parts[i].missing;
}

/* Writes the names of the nodes that pass the test as the array `key`, or nothing if there are
 * none. */
static void names_write(struct json_w *w, const char *key, const struct api_part *parts, size_t n,
                        bool (*test)(const struct api_part *parts, size_t n, size_t i))
{
    size_t named = 0;

    for (size_t i = 0; i < n; i++) {
        if (!test(parts, n, i)) {
            continue;
        }
        if (named++ == 0) {
            json_kv_arr(w, key);
        }
        json_w_cstr(w, parts[i].node);
    }
    if (named != 0) {
        json_w_end(w);
    }
}

/* heads[i] is the next element of node i's list, or NULL at its end. Returns the one with the
 * greatest id, and its index in *ret_at, or NULL if all lists are exhausted. */
static const struct json *greatest(const struct json **heads, size_t n, size_t *ret_at)
{
    const struct json *best = NULL;

    for (size_t i = 0; i < n; i++) {
        if (heads[i] != NULL &&
            (best == NULL || str_cmp(json_slice(heads[i], "id"), json_slice(best, "id")) > 0)) {
            best = heads[i];
            *ret_at = i;
        }
    }
    return best;
}

/* Returns an array with the first element of each part's list. */
static const struct json **create_heads(const char *key, const struct api_part *parts, size_t n)
{
    const struct json **heads = mem_calloc(n + 1, sizeof(const struct json *));

    for (size_t i = 0; i < n; i++) {
        heads[i] = json_first(parts[i].root, key);
    }
    return heads;
}

/* Returns the element with the greatest id, or NULL, and moves the heads past it. */
static const struct json *take_newest(const struct json **heads, size_t n)
{
    size_t at = 0;
    const struct json *v = greatest(heads, n, &at);
    const struct str id = json_slice(v, "id");

    /* Skip duplicates: two nodes may both own a run while they disagree about which nodes are
     * alive. */
    for (size_t k = 0; v != NULL && k < n; k++) {
        bool same = k == at || (heads[k] != NULL && str_eq(json_slice(heads[k], "id"), id));
        heads[k] = same ? heads[k]->next : heads[k];
    }
    return v;
}

/* Merges the parts' arrays `key`, newest first, up to `limit`. *ret_last is the last id written.
 * Returns true if elements are left. */
static bool newest_write(struct json_w *w, const char *key, const struct api_part *parts, size_t n,
                         size_t limit, struct str *ret_last)
{
    const struct json **heads = create_heads(key, parts, n);
    const struct json *v = NULL;

    *ret_last = (struct str){ NULL, 0 };
    json_kv_arr(w, key);
    for (size_t i = 0; i < limit && (v = take_newest(heads, n)) != NULL; i++) {
        json_w_value(w, v);
        *ret_last = json_slice(v, "id");
    }
    bool more = take_newest(heads, n) != NULL;
    json_w_end(w);
    mem_free(heads);
    return more;
}

void api_merge_rank_ends(const char *key, const struct api_part *parts, size_t n, size_t limit,
                         size_t *ranks)
{
    const struct json **heads = create_heads(key, parts, n);

    for (size_t i = 0; i < n; i++) {
        ranks[i] = heads[i] != NULL ? 1 : 0;
    }
    for (size_t rank = 1; rank <= limit && take_newest(heads, n) != NULL; rank++) {
        for (size_t i = 0; i < n; i++) {
            ranks[i] += heads[i] != NULL ? 1 : 0;
        }
    }
    for (size_t i = 0; i < n; i++) {
        ranks[i] = heads[i] != NULL ? 0 : ranks[i];
    }
    mem_free(heads);
}

/* ---- runs ---- */

static void object_write(struct json_w *w, const char *key, const struct api_part *parts, size_t n);
static void jobs_write(struct json_w *w, const char *key, const struct api_part *parts, size_t n);

static void runs_write(struct json_w *w, const char *key, const struct api_part *parts, size_t n,
                       size_t limit)
{
    struct str last;
    bool more = newest_write(w, key, parts, n, limit, &last);

    for (size_t i = 0; i < n; i++) {
        more = more || json_slice(parts[i].root, "next").n != 0;
    }
    json_w_key(w, "next");
    if (more && last.n != 0) {
        json_w_str(w, last);
    } else {
        json_w_null(w);
    }
    if (n != 0 && json_get(parts[0].root, "counts") != NULL) {
        object_write(w, "counts", parts, n);
        jobs_write(w, "failed_jobs", parts, n);
    }
}

/* ---- call-backs, web hooks ---- */

static void page_write(struct json_w *w, const char *key, const struct api_part *parts, size_t n,
                       size_t limit)
{
    struct str last;
    bool more = newest_write(w, key, parts, n, limit, &last);

    for (size_t i = 0; i < n; i++) {
        more = more || json_flag(parts[i].root, "more");
    }
    json_kv_bool(w, "more", more);
}

/* ---- summaries of runs ---- */

void api_merge_select_list(const char *key, const char *name, const struct api_part *parts,
                           size_t n, struct api_part *pages)
{
    for (size_t i = 0; i < n; i++) {
        pages[i] = parts[i];
        pages[i].root = json_get(json_get(parts[i].root, key), name);
    }
}

static int compare_seconds(const void *left, const void *right)
{
    const double a = *(const double *)left, b = *(const double *)right;

    return (a > b) - (a < b);
}

/* Writes the median time of the page's runs that have succeeded, if there are any. */
static void write_usual_time(struct json_w *w, const struct api_part *pages, size_t n, size_t limit)
{
    AUTO_MEM const struct json **heads = create_heads("runs", pages, n);
    AUTO_MEM double *times = mem_calloc(limit + 1, sizeof *times);
    const struct json *run = NULL;
    size_t len = 0;

    for (size_t i = 0; i < limit && (run = take_newest(heads, n)) != NULL; i++) {
        const bool is_batch = json_given(json_get(run, "batch"), "counts") != NULL;
        if (str_eqs(json_slice(run, "state"), "succeeded") && !is_batch &&
            json_given(run, "debug") == NULL &&
            json_real(json_get(run, "run_seconds"), &times[len])) {
            len++;
        }
    }
    if (len != 0) {
        qsort(times, len, sizeof *times, compare_seconds);
        json_kv_real(w, "usual_seconds", times[len / 2], 6);
    }
}

static void write_lists(struct json_w *w, const char *key, const struct api_part *parts, size_t n,
                        size_t limit)
{
    AUTO_MEM struct api_part *pages = mem_calloc(n, sizeof *pages);
    const struct json *own = json_get(parts[0].root, key);

    json_kv_obj(w, key);
    for (const struct json *list = own != NULL ? own->child : NULL; list != NULL;
         list = list->next) {
        api_merge_select_list(key, list->key.p, parts, n, pages);
        json_kv_obj(w, list->key.p);
        page_write(w, "runs", pages, n, limit);
        write_usual_time(w, pages, n, limit);
        json_w_end(w);
    }
    json_w_end(w);
}

/* ---- nodes, caches, workers ---- */

static void missing_write(struct json_w *w, const struct api_part *p)
{
    json_w_obj(w);
    json_kv_cstr(w, "name", p->node);
    json_kv_cstr(w, "id", "");
    json_kv_cstr(w, "address", p->address);
    json_kv_cstr(w, "state", p->state);
    json_kv_cstr(w, "role", p->is_runner ? "runner" : "full");
    if (p->missed) {
        row_write_fitness_json(w, p->fitness);
    }
    json_kv_cstr(w, "version", "");
    json_w_end(w);
}

static void all_write(struct json_w *w, const char *key, const struct api_part *parts, size_t n,
                      bool with_missing)
{
    json_kv_arr(w, key);
    for (size_t i = 0; i < n; i++) {
        const struct json *v = json_first(parts[i].root, key);
        if (v == NULL && with_missing) {
            missing_write(w, &parts[i]);
        }
        for (; v != NULL; v = v->next) {
            json_w_value(w, v);
        }
    }
    json_w_end(w);
}

/* ---- status ---- */

/* Merges the nodes' objects into one. Integers are added up, except "revision" and "jobs", which
 * take the maximum because every node has every job document. For "…last_run" the latest time wins,
 * and for other members the first value that is not null. */
static void sums_write(struct json_w *w, const struct json *const *rows, size_t n)
{
    json_w_obj(w);
    for (const struct json *m = n != 0 ? rows[0]->child : NULL; m != NULL; m = m->next) {
        char key[64];
        if (str_copy(key, sizeof(key), m->key) != 0) {
            continue;
        }
        bool number =
            m->type == JSON_INT && strcmp(key, "revision") != 0 && strcmp(key, "jobs") != 0;
        const struct json *value = m;
        int64_t sum = 0;
        for (size_t i = 0; i < n; i++) {
            const struct json *v = json_get(rows[i], key);
            int64_t one = 0;
            if (v == NULL || v->type == JSON_NULL) {
                continue;
            }
            sum += json_int(v, &one) && one > 0 && one < INT64_MAX / 4096 ? one : 0;
            bool later = v->type == JSON_STRING && value->type == JSON_STRING &&
                         str_ends(m->key, "last_run") && str_cmp(v->u.s, value->u.s) > 0;
            bool newer = v->type == JSON_INT && value->type == JSON_INT && v->u.i > value->u.i;
            value = value->type == JSON_NULL || later || newer ? v : value;
        }
        json_w_key(w, key);
        if (number) {
            json_w_int(w, sum);
        } else {
            json_w_value(w, value);
        }
    }
    json_w_end(w);
}

static void object_write(struct json_w *w, const char *key, const struct api_part *parts, size_t n)
{
    const struct json **rows = mem_calloc(n + 1, sizeof(const struct json *));
    size_t len = 0;

    for (size_t i = 0; i < n; i++) {
        const struct json *v = json_get(parts[i].root, key);
        if (v != NULL && v->type == JSON_OBJECT) {
            rows[len++] = v;
        }
    }
    json_w_key(w, key);
    sums_write(w, rows, len);
    mem_free(rows);
}

/* One node's entry for one job. The entries of all nodes are grouped by job name, in the order in
 * which the names first appear. */
struct job_row {
    const struct json *v;
    struct job_row *next; /* the next entry with the same name */
};
struct job_group {
    struct job_row *first, *last;
    size_t len;
};
struct job_groups {
    struct map names; /* struct job_group */
    struct job_group v[JOBS_MAX];
    size_t n;
    struct job_row *rows;
    const struct json **list; /* scratch array for the entries of one group */
};

static struct job_group *group_of(struct job_groups *g, struct str name)
{
    struct job_group *group = map_get(&g->names, name);

    if (group == NULL && g->n < JOBS_MAX && map_add(&g->names, name, &g->v[g->n]) == 0) {
        group = &g->v[g->n++];
    }
    return group;
}

static void jobs_group(struct job_groups *g, const char *key, const struct api_part *parts,
                       size_t n)
{
    struct job_row *row = g->rows;

    for (size_t i = 0; i < n; i++) {
        for (const struct json *v = json_first(parts[i].root, key); v != NULL; v = v->next) {
            struct job_group *group = group_of(g, json_slice(v, "name"));
            if (group == NULL) {
                continue;
            }
            row->v = v;
            if (group->last != NULL) {
                group->last->next = row;
            } else {
                group->first = row;
            }
            group->last = row++;
            group->len++;
        }
    }
}

static void groups_write(struct json_w *w, const struct job_groups *g)
{
    for (size_t i = 0; i < g->n; i++) {
        size_t len = 0;
        for (const struct job_row *r = g->v[i].first; r != NULL; r = r->next) {
            g->list[len++] = r->v;
        }
        sums_write(w, g->list, len);
    }
}

static void jobs_write(struct json_w *w, const char *key, const struct api_part *parts, size_t n)
{
    struct job_groups *g = mem_zalloc(sizeof(*g));
    size_t total = 0;

    for (size_t i = 0; i < n; i++) {
        const struct json *jobs = json_get(parts[i].root, key);
        total += jobs != NULL && jobs->type == JSON_ARRAY ? jobs->count : 0;
    }
    json_kv_arr(w, key);
    map_init(&g->names, JOBS_MAX, 1, 2);
    g->rows = mem_calloc(total + 1, sizeof(*g->rows));
    g->list = mem_calloc(total + 1, sizeof(const struct json *));
    jobs_group(g, key, parts, n);
    groups_write(w, g);
    map_release(&g->names);
    mem_free(g->rows);
    mem_free(g->list);
    mem_free(g);
    json_w_end(w);
}

static void warnings_write(struct json_w *w, const struct api_part *parts, size_t n)
{
    size_t written = 0;

    json_kv_arr(w, "warnings");
    for (size_t i = 0; i < n; i++) {
        for (const struct json *v = json_first(parts[i].root, "warnings"); v != NULL; v = v->next) {
            AUTO_BUF struct buf line = BUF_INIT(4096);
            struct str text;
            if (written == WARNINGS_MAX || !json_str(v, &text)) {
                continue;
            }
            if (n > 1) {
                (void)buf_addf(&line, "%s: ", parts[i].node);
            }
            (void)buf_addstr(&line, text);
            json_w_str(w, buf_str(&line));
            written++;
        }
    }
    json_w_end(w);
}

static void cluster_write_row(struct json_w *w, const struct api_part *parts, size_t n)
{
    const struct json *own = json_get(parts[0].root, "cluster");
    size_t alive = 0;

    for (size_t i = 0; i < n; i++) {
        alive += parts[i].whole ? 1 : 0;
    }
    json_kv_obj(w, "cluster");
    json_kv_u64(w, "nodes", n);
    json_kv_u64(w, "answered", alive);
    json_w_members(w, own, "nodes answered");
    json_w_end(w);
}

static void status_write(struct json_w *w, const struct api_part *parts, size_t n)
{
    struct str last;

    cluster_write_row(w, parts, n);
    all_write(w, "nodes", parts, n, true);
    object_write(w, "runs", parts, n);
    jobs_write(w, "jobs", parts, n);
    (void)newest_write(w, "failures", parts, n, FAILURES_MAX, &last);
    if (json_get(json_get(parts[0].root, "cluster"), "tenant") == NULL) {
        object_write(w, "store", parts, n);
        object_write(w, "images", parts, n);
    }
    warnings_write(w, parts, n);
}

/* Returns the highest revision with a number less than `below`, or NULL. After a network split two
 * documents can have one number. The later one is taken, as in the shared table. */
static const struct json *find_revision(const char *key, const struct api_part *parts, size_t n,
                                        uint64_t below)
{
    const struct json *best = NULL;

    for (size_t i = 0; i < n; i++) {
        const struct json *v = json_first(parts[i].root, key);
        while (v != NULL && json_count(v, "revision") >= below) {
            v = v->next;
        }
        const uint64_t number = json_count(v, "revision");
        if (number > json_count(best, "revision") ||
            (number == json_count(best, "revision") &&
             str_cmp(json_slice(v, "updated_at"), json_slice(best, "updated_at")) > 0)) {
            best = v;
        }
    }
    return best;
}

static void revisions_write(struct json_w *w, const char *key, const struct api_part *parts,
                            size_t n, size_t limit)
{
    const struct json *v = find_revision(key, parts, n, UINT64_MAX);
    char last[24] = "";

    json_kv_arr(w, key);
    for (size_t i = 0; v != NULL && i < limit && i < API_REVISIONS_PAGE; i++) {
        const uint64_t number = json_count(v, "revision");
        json_w_value(w, v);
        (void)snprintf(last, sizeof last, "%llu", (unsigned long long)number);
        v = find_revision(key, parts, n, number);
    }
    json_w_end(w);
    json_kv_cstr_or_null(w, "next", v != NULL ? last : "");
}

void api_merge(struct buf *out, enum api_merge how, const char *key, const struct api_part *parts,
               size_t n, size_t limit)
{
    struct json_w w;

    json_w_begin(&w, out);
    switch (how) {
    case API_MERGE_ALL:
    case API_MERGE_NODES:
        all_write(&w, key, parts, n, how == API_MERGE_NODES);
        break;
    case API_MERGE_NEWEST:
        page_write(&w, key, parts, n, limit);
        break;
    case API_MERGE_RUNS:
        runs_write(&w, key, parts, n, limit);
        break;
    case API_MERGE_LISTS:
        write_lists(&w, key, parts, n, limit);
        break;
    case API_MERGE_SUMS:
        object_write(&w, key, parts, n);
        break;
    case API_MERGE_STATUS:
        status_write(&w, parts, n);
        break;
    case API_MERGE_PROBLEMS:
        api_merge_problems(&w, parts, n);
        break;
    case API_MERGE_REVISIONS:
        revisions_write(&w, key, parts, n, limit);
        break;
    case API_MERGE_NONE:
        break;
    }
    partial_write(&w, parts, n);
    names_write(&w, "missing", parts, n, is_missing);
    json_w_end(&w);
}
