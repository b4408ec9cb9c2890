/* GET /v1/images: this node's images, or with cluster=true those of all nodes and their jobs. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/api/api_internal.h"
#include "agent/cluster/rows.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys.h"

struct image {
    const struct json *entry; /* that of the first node that has the image */
    struct image *same_digest;
    char name[2 * IMAGE_REF_CAP];
    const char *last_used_at;
    bool has_tag, is_kept;
    struct buf nodes, built_on, jobs, base_of; /* each an array of struct str */
};

struct listing {
    struct api_call *call;
    uint64_t bytes, limit_bytes; /* of this node's store */
    struct map by_name, by_digest;
};

static void add_once(struct buf *set, struct str text)
{
    const struct str *v = (const void *)set->data;

    for (size_t i = set->len / sizeof *v; i-- > 0;) {
        if (str_eq(v[i], text)) {
            return;
        }
    }
    if (text.n != 0) {
        (void)buf_add(set, &text, sizeof text);
    }
}

static void release_listing(void *p)
{
    struct listing *x = p;
    struct image *image;

    for (size_t i = 0; (image = map_next(&x->by_name, &i)) != NULL;) {
        buf_release(&image->nodes);
        buf_release(&image->built_on);
        buf_release(&image->jobs);
        buf_release(&image->base_of);
    }
    map_release(&x->by_digest);
    map_release_with_values(&x->by_name);
}

/* ---- each image once ---- */

static struct image *add_image(struct listing *x, const struct json *entry, const char *name)
{
    struct image *image = mem_zalloc(sizeof *image);
    struct image *first = map_get(&x->by_digest, json_slice(entry, "digest"));

    image->entry = entry;
    image->last_used_at = "";
    image->nodes = image->built_on = image->jobs = image->base_of = BUF_INIT(API_JSON_MAX);
    (void)str_copy(image->name, sizeof image->name, str_of(name));
    INSIST(map_add(&x->by_name, str_of(image->name), image) == 0);
    if (first == NULL) {
        INSIST(map_add(&x->by_digest, json_slice(entry, "digest"), image) == 0);
    } else {
        image->same_digest = first->same_digest;
        first->same_digest = image;
    }
    return image;
}

static void merge_entry(struct image *image, const struct json *entry)
{
    struct str digest;

    add_once(&image->nodes, json_slice(entry, "node"));
    image->is_kept = image->is_kept || json_flag(entry, "kept");
    if (strcmp(json_text(entry, "last_used_at"), image->last_used_at) > 0) {
        image->last_used_at = json_text(entry, "last_used_at");
    }
    JSON_EACH (base, json_list(entry, "built_on")) {
        if (json_str(base, &digest)) {
            add_once(&image->built_on, digest);
        }
    }
}

static bool is_in_repository(const struct image *image, struct str repository)
{
    return str_eq(json_slice(image->entry, "repository"), repository);
}

/* A node's store follows the cluster's tags only after a moment. */
static bool has_current_tag(const struct listing *x, const struct json *entry)
{
    return json_given(entry, "tag") != NULL &&
           !supply_is_tag_outdated(x->call->api->node, json_text(entry, "repository"),
                                   json_text(entry, "tag"), json_slice(entry, "digest"));
}

/* A node may hold an image by its digest alone. That counts for the image's tags, if it has any. */
static void add_entry(struct listing *x, const struct json *entry, bool has_tag)
{
    char name[2 * IMAGE_REF_CAP];
    bool is_known = false;

    for (struct image *image = map_get(&x->by_digest, json_slice(entry, "digest"));
         !has_tag && image != NULL; image = image->same_digest) {
        if (is_in_repository(image, json_slice(entry, "repository"))) {
            merge_entry(image, entry);
            is_known = true;
        }
    }
    if (!is_known) {
        (void)snprintf(name, sizeof name, "%s%c%s", json_text(entry, "repository"),
                       has_tag ? ':' : '@', json_text(entry, has_tag ? "tag" : "digest"));
        struct image *image = map_get(&x->by_name, str_of(name));
        image = image != NULL ? image : add_image(x, entry, name);
        image->has_tag = has_tag;
        merge_entry(image, entry);
    }
}

/* ---- the jobs ---- */

static void add_user(struct listing *x, struct image *image, struct str job)
{
    const struct str *bases = (const void *)image->built_on.data;

    add_once(&image->jobs, job);
    for (size_t i = 0; i < image->built_on.len / sizeof *bases; i++) {
        for (struct image *b = map_get(&x->by_digest, bases[i]); b != NULL; b = b->same_digest) {
            add_once(&b->base_of, job);
        }
    }
}

static void add_job(struct listing *x, struct str job, const struct image_ref *ref)
{
    char name[2 * IMAGE_REF_CAP];

    if (ref->digest.algo == DIGEST_NONE) {
        (void)snprintf(name, sizeof name, "%s:%s", ref->repository, ref->tag);
        struct image *image = map_get(&x->by_name, str_of(name));
        if (image != NULL) {
            add_user(x, image, job);
        }
        return;
    }
    for (struct image *image = map_get(&x->by_digest, str_of(DIGEST_TEXT(&ref->digest)));
         image != NULL; image = image->same_digest) {
        if (is_in_repository(image, str_of(ref->repository))) {
            add_user(x, image, job);
        }
    }
}

static void add_jobs(struct listing *x)
{
    struct table_walk walk = { .type = TABLE_JOB };
    struct table_row_view row;
    struct image_ref ref;

    while (table_next(table_core(x->call->api->node->table), &walk, &row)) {
        struct job *job = NULL;
        if (row_job_parse(row.key, row.value, &job, NULL) == 0 &&
            api_tenant_sees(x->call, job->name) &&
            image_ref_parse(str_of(job->image), &ref, NULL) == 0) {
            add_job(x, row.key, &ref);
        }
        job_free(job);
    }
}

/* ---- the response ---- */

static int compare_texts(const void *a, const void *b)
{
    return str_cmp(*(const struct str *)a, *(const struct str *)b);
}

static void write_set(struct json_w *w, const char *key, struct buf *set)
{
    struct str *v = (void *)set->data;
    const size_t len = set->len / sizeof *v;

    if (len > 1) {
        qsort(v, len, sizeof *v, compare_texts);
    }
    json_kv_arr(w, key);
    for (size_t i = 0; i < len; i++) {
        json_w_str(w, v[i]);
    }
    json_w_end(w);
}

static void write_image(struct json_w *w, struct image *image)
{
    json_w_obj(w);
    json_w_members(w, image->entry, "tag node kept last_used_at built_on");
    json_kv_cstr_or_null(w, "tag", image->has_tag ? json_text(image->entry, "tag") : "");
    json_kv_cstr_or_null(w, "last_used_at", image->last_used_at);
    json_kv_bool(w, "kept", image->is_kept);
    write_set(w, "nodes", &image->nodes);
    write_set(w, "jobs", &image->jobs);
    write_set(w, "base_of", &image->base_of);
    json_w_end(w);
}

static int compare_images(const void *left, const void *right)
{
    const struct image *a = *(struct image *const *)left, *b = *(struct image *const *)right;
    const int order =
        str_cmp(json_slice(a->entry, "repository"), json_slice(b->entry, "repository"));

    return order != 0 ? order : strcmp(a->name, b->name);
}

static void write_images(struct json_w *w, const struct listing *x)
{
    AUTO_MEM struct image **all = mem_calloc(x->by_name.len + 1, sizeof(struct image *));
    size_t len = 0;

    for (size_t i = 0; (all[len] = map_next(&x->by_name, &i)) != NULL;) {
        len++;
    }
    qsort(all, len, sizeof(struct image *), compare_images);
    json_kv_arr(w, "images");
    for (size_t i = 0; i < len; i++) {
        write_image(w, all[i]);
    }
    json_w_end(w);
}

/* `merged` has the entries of all nodes, this node's first. */
static void send_cluster_list(void *arg, struct str merged)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct buf out = BUF_INIT(API_JSON_MAX);
    struct listing *x = arg;
    struct json_w w;

    if (json_parse(merged.p, merged.n, &api_merge_limits, &doc, NULL) != 0) {
        api_fail(x->call, 500, "internal", "the cluster has too many images to list them");
        return;
    }
    for (int has_tag = 1; has_tag >= 0; has_tag--) {
        JSON_EACH (entry, json_list(json_root(doc), "images")) {
            if (has_current_tag(x, entry) == has_tag) {
                add_entry(x, entry, has_tag);
            }
        }
    }
    add_jobs(x);
    json_w_begin(&w, &out);
    write_images(&w, x);
    json_kv_cstr(&w, "node", x->call->api->node->settings.node.name);
    json_kv_u64(&w, "bytes", x->bytes);
    json_kv_u64(&w, "limit_bytes", x->limit_bytes);
    json_w_members(&w, json_root(doc), "images");
    json_w_end(&w);
    api_send_json(x->call, 200, &out);
}

static void ask_members(void *arg, const struct answer_error *error, struct str text)
{
    AUTO_BUF struct buf shown = BUF_INIT(API_JSON_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct api_call *c = arg;

    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    if (c->caller.tenant) {
        const struct api_tenant tenant = api_tenant_of(c);
        api_tenant_show_images(&tenant, text, &shown);
        text = buf_str(&shown);
    }
    struct listing *x = scope_alloc(scope_of(c), sizeof *x, release_listing);
    x->call = c;
    map_init(&x->by_name, SIZE_MAX, sys_random_u64(), sys_random_u64());
    map_init(&x->by_digest, SIZE_MAX, sys_random_u64(), sys_random_u64());
    if (json_parse(text.p, text.n, &api_merge_limits, &doc, NULL) == 0) {
        x->bytes = json_count(json_root(doc), "bytes");
        x->limit_bytes = json_count(json_root(doc), "limit_bytes");
    }
    const struct api_gather gather = { API_MERGE_ALL, "images", send_cluster_list, x };
    api_get_from_all(c, "/v1/images", text, &gather);
}

static void send_own_list(void *arg, const struct answer_error *error, struct str text)
{
    api_tenant_answer(arg, error, text, api_tenant_show_images);
}

void api_image_list(struct api_call *c)
{
    bool is_of_cluster = false;
    struct err e;

    if (api_query_flag(c->head->query, "cluster", &is_of_cluster, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return;
    }
    supply_list(c->api->node, is_of_cluster ? ask_members : send_own_list, c);
}
