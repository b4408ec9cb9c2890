/* Merges the nodes' lists of problems, and adds an entry for each member that did not answer. */
#include <stdlib.h>
#include <string.h>

#include "agent/api/api_merge.h"
#include "agent/base/problem.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/mem.h"

enum { SILENT_BYTES_MAX = 4 * 1024 * 1024 };

struct entry {
    const struct json *value;
    const char *key[3]; /* code, subject, part */
    int rank;           /* by severity: the most severe is the lowest */
    bool is_own;        /* a node says this of itself, so its sentence is the most exact one */
    size_t index;
};

static int compare_keys(const struct entry *a, const struct entry *b)
{
    int order = a->rank - b->rank;

    for (size_t i = 0; order == 0 && i < ARRAY_LEN(a->key); i++) {
        order = strcmp(a->key[i], b->key[i]);
    }
    return order;
}

static int compare_entries(const void *x, const void *y)
{
    const struct entry *a = x;
    const struct entry *b = y;
    int order = compare_keys(a, b);

    order = order != 0 ? order : (int)b->is_own - (int)a->is_own;
    return order != 0 ? order : (a->index > b->index) - (a->index < b->index);
}

/* Ranks by severity, and within one severity puts jobs last. */
static int rank_problem(const struct json *v)
{
    const char *severity = json_text(v, "severity");
    const int of_job = strcmp(json_text(v, "kind"), "job") == 0;

    if (strcmp(severity, "critical") == 0) {
        return of_job;
    }
    return of_job + (strcmp(severity, "info") == 0 ? 4 : 2);
}

/* Appends a node's problems to `all`, which has `len` entries, and returns the new length. With
 * NULL for `all` it only counts. */
static size_t add_entries(struct entry *all, size_t len, const struct json *root, const char *node)
{
    for (const struct json *v = json_first(root, "problems"); v != NULL; v = v->next, len++) {
        if (all != NULL) {
            all[len] = (struct entry){
                .value = v,
                .key = { json_text(v, "code"), json_text(v, "subject"), json_text(v, "part") },
                .rank = rank_problem(v),
                .is_own = strcmp(json_text(v, "subject"), node) == 0,
                .index = len,
            };
        }
    }
    return len;
}

/* Returns a list of the members that did not answer, or NULL if it is too long. Missing nodes are
 * in this node's own list already, except in a tenant's. */
static struct json_doc *list_silent(const struct api_part *parts, size_t n, int64_t now_us)
{
    AUTO_BUF struct buf text = BUF_INIT(SILENT_BYTES_MAX);
    struct json_doc *doc = NULL;
    struct json_w w;
    const struct problem_sink sink = { problem_write, &w, now_us };

    json_w_begin(&w, &text);
    json_kv_arr(&w, "problems");
    for (size_t i = 0; i < n; i++) {
        if (parts[i].missed && json_get(parts[0].root, "tenant") != NULL) {
            const struct problem p = { PROBLEM_LIST_INCOMPLETE, .part = STR("nodes") };
            problem_report(&sink, p, "this list may be incomplete: not all nodes have answered");
        } else if (parts[i].missed && !parts[i].missing) {
            const struct problem p = { PROBLEM_NODE_SILENT, .subject = str_of(parts[i].node) };
            problem_report(&sink, p, "%s does not answer the requests of %s at %s", parts[i].node,
                           parts[0].node, parts[i].address);
        }
    }
    json_w_end(&w);
    json_w_end(&w);
    (void)json_parse(text.data, text.len, NULL, &doc, NULL);
    return doc;
}

static size_t collect_entries(struct entry *all, const struct json *silent,
                              const struct api_part *parts, size_t n)
{
    size_t len = add_entries(all, 0, silent, "");

    for (size_t i = 0; i < n; i++) {
        len = add_entries(all, len, parts[i].root, parts[i].node);
    }
    return len;
}

/* Writes each problem once. Returns false if the list is cut, here or by one of the nodes. */
static bool write_entries(struct json_w *w, struct entry *all, size_t len)
{
    size_t count = 0;
    bool is_whole = true;

    qsort(all, len, sizeof *all, compare_entries);
    for (size_t i = 0; i < len; i++) {
        if (strcmp(all[i].key[0], problem_code_name(PROBLEM_LIST_INCOMPLETE)) == 0 &&
            all[i].key[2][0] == '\0') {
            is_whole = false;
        } else if ((i == 0 || compare_keys(&all[i - 1], &all[i]) != 0) && ++count <= PROBLEMS_MAX) {
            json_w_value(w, all[i].value);
        }
    }
    return is_whole && count <= PROBLEMS_MAX;
}

void api_merge_problems(struct json_w *w, const struct api_part *parts, size_t n)
{
    struct problem_sink sink = { problem_write, w, 0 };

    (void)time_parse(str_of(json_text(parts[0].root, "at")), &sink.now_us);
    AUTO_JSON struct json_doc *doc = list_silent(parts, n, sink.now_us);
    const struct json *silent = doc != NULL ? json_root(doc) : NULL;
    AUTO_MEM struct entry *all =
        mem_calloc(collect_entries(NULL, silent, parts, n) + 1, sizeof *all);

    json_kv_time(w, "at", sink.now_us);
    json_kv_arr(w, "problems");
    if (!write_entries(w, all, collect_entries(all, silent, parts, n)) || silent == NULL ||
        parts[0].root == NULL) {
        problem_report_cut(&sink);
    }
    json_w_end(w);
}
