/*
 * The rollback of a job. A node has only some of the revisions and runs, so all members are asked.
 *
 *   the revision and its successor ─> the image that ran ─> preview ─> put, as the caller
 */
#include <stdio.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_merge.h"
#include "agent/supply/uv_supply.h"
#include "common/document.h"
#include "common/sys/sys.h"

/* A deploy pushes and then applies, and runs of the earlier revision get the new image meanwhile.
 */
#define DEPLOY_US (INT64_C(10) * 60 * 1000000)
enum { RUNS_READ = 20 }; /* more than one, because a run that never began may have no image */

/* Lives as long as the call, and is its state except while the members are asked. */
struct rollback {
    struct api_call *call;
    uint64_t to; /* 0: the revision before the current one */
    uint32_t if_match;
    bool is_forced;
    bool is_named; /* the user has chosen `to` */
    struct json_doc *list;
    const struct json *revision; /* in the list */
    struct image_ref image;      /* the revision's */
    struct digest tagged;        /* what its tag names now */
    struct digest deployed;      /* the image that replaced it */
    bool is_same_document;       /* only the image was replaced */
    bool is_before_deploy;       /* the search has gone back to the time before that image's push */
    int64_t until_us;            /* runs that were accepted before this time are searched */
    struct buf document;
};

static void release_rollback(void *arg)
{
    struct rollback *r = arg;

    json_free(r->list);
    buf_release(&r->document);
}

static int64_t read_time(const struct json *revision)
{
    int64_t at_us = 0;

    (void)time_parse(json_slice(revision, "updated_at"), &at_us);
    return at_us;
}

/* Returns the image_digest of a revision or a run, or `otherwise`. */
static struct digest read_image(const struct json *v, struct digest otherwise)
{
    struct digest d;

    return digest_parse(json_slice(v, "image_digest"), &d, NULL) == 0 ? d : otherwise;
}

/* ---- applying the document ---- */

static void send_result(void *arg, const struct answer_error *error, const struct job *job,
                        bool created, bool changed)
{
    struct api_call *c = arg;
    const struct rollback *r = c->state;
    struct buf out = BUF_INIT(API_JSON_MAX);
    struct json_w w;

    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    json_w_begin(&w, &out);
    json_kv_u64(&w, "restored", r->to);
    json_kv_bool(&w, "changed", changed);
    json_kv_obj(&w, "job");
    api_job_write_members(c, &w, job);
    json_w_end(&w);
    json_w_end(&w);
    api_send_json(c, 200, &out);
}

static void put_previewed(void *arg, const struct answer_error *error, struct str text)
{
    struct api_call *c = arg;
    const struct rollback *r = c->state;
    AUTO_JSON struct json_doc *preview = NULL;

    if (error != NULL) {
        api_fail_node(c, error);
    } else if (json_parse(text.p, text.n, &api_merge_limits, &preview, NULL) != 0) {
        api_fail(c, 500, "internal", "cannot read the job's history");
    } else if (!r->is_forced && json_get(json_root(preview), "missing") != NULL) {
        api_fail(c, 409, "revision_incomplete",
                 "revision %u needs the %s, which is gone: restore it, or use 'agent rollback "
                 "--force'",
                 (unsigned)r->to, json_text(json_root(preview), "missing"));
    } else {
        node_job_put(c->api->node, &c->caller, str_of(c->param), buf_str(&r->document), r->if_match,
                     send_result, c);
    }
}

/* Applies the revision with the image that ran, which may be unknown. */
static void restore_revision(struct rollback *r, struct digest ran)
{
    struct api_call *c = r->call;
    struct node *n = c->api->node;
    AUTO_JSON struct json_doc *doc = NULL;
    char text[IMAGE_REF_CAP];
    const char *image = NULL;

    if (ran.algo != DIGEST_NONE && !digest_eq(&ran, &r->tagged)) {
        r->image.digest = ran;
        image = image_ref_format(&r->image, text);
    }
    job_write_again(&r->document, r->revision, &n->settings, image);
    if (json_parse(r->document.data, r->document.len, &api_merge_limits, &doc, NULL) != 0) {
        api_fail(c, 500, "internal", "cannot read the job's history");
        return;
    }
    const struct node_preview_args args = { .document = json_root(doc) };
    node_job_preview(n, &c->caller, str_of(c->param), &args, put_previewed, c);
}

/* ---- the image that ran ---- */

static void search_runs(struct rollback *r);

static void take_back_state(struct rollback *r)
{
    api_state_end(r->call);
    r->call->state = r;
}

/* Returns when the deploy began that replaced the revision. If the document stayed the same, the
 * push was that deploy, however long before the apply it came. */
static int64_t find_deploy_start(const struct rollback *r)
{
    const int64_t moved_us = supply_get_tag_times(r->call->api->node, &r->image).moved_us;
    const int64_t earliest_us = r->is_same_document ? 0 : r->until_us - DEPLOY_US;

    return digest_eq(&r->deployed, &r->tagged) && moved_us > earliest_us && moved_us < r->until_us
               ? moved_us
               : r->until_us - DEPLOY_US;
}

static void choose_image(void *arg, struct str merged)
{
    struct rollback *r = arg;
    AUTO_JSON struct json_doc *list = NULL;
    struct digest ran = { .algo = DIGEST_NONE };

    take_back_state(r);
    if (json_parse(merged.p, merged.n, &api_merge_limits, &list, NULL) != 0) {
        api_fail(r->call, 500, "internal", "cannot read the job's history");
        return;
    }
    for (const struct json *run = json_first(json_root(list), "runs");
         run != NULL && ran.algo == DIGEST_NONE; run = run->next) {
        ran = json_count(run, "revision") == r->to ? read_image(run, ran) : ran;
    }
    const bool is_deployed = ran.algo != DIGEST_NONE && digest_eq(&ran, &r->deployed);
    const struct digest applied = read_image(r->revision, (struct digest){ .algo = DIGEST_NONE });
    /* Between two applies with the same image, no push was part of a deploy. */
    if (is_deployed && !r->is_before_deploy &&
        (r->is_same_document || !digest_eq(&ran, &applied))) {
        r->is_before_deploy = true;
        r->until_us = find_deploy_start(r);
        search_runs(r);
        return;
    }
    if (ran.algo == DIGEST_NONE || (is_deployed && r->is_same_document)) {
        ran = applied;
    }
    /* An image that ran just before a change of settings may be the good one, or the fault. */
    const bool is_ambiguous = r->is_before_deploy && !r->is_same_document && !r->is_named &&
                              !digest_eq(&ran, &r->deployed);
    if (is_ambiguous && r->is_forced) {
        restore_revision(r, r->deployed);
    } else if (is_ambiguous && ran.algo != DIGEST_NONE) {
        api_fail(r->call, 409, "revision_incomplete",
                 "a new image ran just before the last apply, so choose: 'agent rollback %s %u' "
                 "undoes both, and 'agent rollback %s --force' keeps the image",
                 r->call->param, (unsigned)r->to, r->call->param);
    } else if (ran.algo == DIGEST_NONE && !r->is_forced &&
               supply_get_tag_times(r->call->api->node, &r->image).may_have_moved_us >
                   read_time(r->revision)) {
        api_fail(r->call, 409, "revision_incomplete",
                 "the tag '%s' was set after revision %u, and no record says which image it "
                 "had: push that image again if need be, and use 'agent rollback --force'",
                 json_text(r->revision, "image"), (unsigned)r->to);
    } else {
        restore_revision(r, ran);
    }
}

static void ask_for_runs(void *arg, const struct answer_error *error,
                         const struct job_store_found *found)
{
    struct api_call *c = arg;
    struct rollback *r = c->state;
    AUTO_BUF struct buf own = BUF_INIT(API_JSON_MAX);
    char target[API_PARAM_CAP + 128];
    struct json_w w;

    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    json_w_begin(&w, &own);
    json_kv_arr(&w, "runs");
    for (size_t i = 0; i < found->n; i++) {
        run_to_json(&w, &found->runs[i]);
    }
    json_w_end(&w);
    json_w_end(&w);
    (void)snprintf(target, sizeof target, "/v1/runs?job=%s&batch=any&limit=%d&until=%s", c->param,
                   RUNS_READ, TIME_TEXT(r->until_us));
    const struct api_gather gather = { API_MERGE_RUNS, "runs", choose_image, r };
    api_get_from_all(c, target, buf_str(&own), &gather);
}

static void search_runs(struct rollback *r)
{
    struct run_filter filter = { .batched = RUN_FILTER_ALL_BATCHED, .limit = RUNS_READ };

    (void)run_filter_set(&filter, "job", str_of(r->call->param), 0, NULL);
    (void)run_filter_set(&filter, "until", str_of(TIME_TEXT(r->until_us)), 0, NULL);
    runs_find(r->call->api->node, &filter, ask_for_runs, r->call);
}

/* `successor` is the revision that replaced the chosen one, or NULL. */
static void find_image(struct rollback *r, const struct json *successor)
{
    if (!supply_find_movable_tag(r->call->api->node, json_slice(r->revision, "image"), &r->image,
                                 &r->tagged)) {
        restore_revision(r, r->tagged);
        return;
    }
    r->deployed = read_image(successor, r->tagged);
    r->is_same_document =
        successor == NULL || document_equals(r->revision, successor, job_is_reported_member);
    r->until_us = successor != NULL ? read_time(successor) : sys_wall_us();
    search_runs(r);
}

/* ---- the revision ---- */

/* Has a user pushed another image to the revision's tag since its apply? */
static bool has_later_push(const struct node *n, const struct json *revision)
{
    struct image_ref ref;
    struct digest tagged;

    if (!supply_find_movable_tag(n, json_slice(revision, "image"), &ref, &tagged) ||
        tagged.algo == DIGEST_NONE || supply_has_upstream(n, ref.repository)) {
        return false;
    }
    const struct digest applied = read_image(revision, (struct digest){ .algo = DIGEST_NONE });
    return applied.algo != DIGEST_NONE
               ? !digest_eq(&applied, &tagged)
               : supply_get_tag_times(n, &ref).moved_us > read_time(revision);
}

static void choose_revision(void *arg, struct str merged)
{
    struct rollback *r = arg;
    struct api_call *c = r->call;
    struct str silent;

    take_back_state(r);
    if (json_parse(merged.p, merged.n, &api_merge_limits, &r->list, NULL) != 0) {
        api_fail(c, 500, "internal", "cannot read the job's history");
        return;
    }
    const struct json *first = json_first(json_root(r->list), "revisions");
    const uint32_t newest = (uint32_t)json_count(first, "revision");
    if (r->to == 0 && first == NULL) {
        api_fail(c, 404, "unknown_job", "there is no such job");
        return;
    }
    const bool is_pushed = r->to == 0 && has_later_push(c->api->node, first);
    if (is_pushed && newest > 1) {
        api_fail(
            c, 409, "revision_incomplete",
            "'%s' was pushed after revision %u, so name a revision: 'agent rollback %s %u' undoes "
            "the push, and 'agent rollback %s %u' also that revision",
            json_text(first, "image"), newest, c->param, newest, c->param, newest - 1);
        return;
    }
    r->is_named = r->to != 0;
    if (r->to == 0) {
        r->if_match = r->if_match != 0 ? r->if_match : newest;
        r->to = is_pushed ? newest : newest - 1;
    }
    r->revision = newest > r->to ? first->next : first;
    if (r->revision != NULL && json_count(r->revision, "revision") == r->to) {
        find_image(r, newest > r->to ? first : NULL);
    } else if (r->to == 0) {
        api_fail(c, 404, "unknown_revision", "the job has no earlier revision");
    } else if (json_str(json_first(json_root(r->list), "partial"), &silent)) {
        api_fail(c, 503, "node_unreachable",
                 "revision %u was not found; it may be on the node %s, which did not send "
                 "its revisions",
                 (unsigned)r->to, silent.p);
    } else {
        api_fail(c, 404, "unknown_revision",
                 "no node has revision %u of this job (see 'agent revisions')", (unsigned)r->to);
    }
}

/* Returns the cursor of a list that begins with the wanted revision's successor. */
static uint32_t compute_cursor(const struct rollback *r)
{
    return r->to != 0 ? (uint32_t)r->to + 2 : UINT32_MAX;
}

static void ask_for_revisions(void *arg, const struct answer_error *error,
                              const struct job *const *jobs, size_t len, const char *next)
{
    AUTO_BUF struct buf own = BUF_INIT(API_JSON_MAX);
    struct api_call *c = arg;
    struct rollback *r = c->state;
    char target[API_PARAM_CAP + 64];

    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    (void)snprintf(target, sizeof target, "/v1/jobs/%s/revisions?limit=2&after=%u", c->param,
                   compute_cursor(r));
    api_revisions_write(c, &own, jobs, len);
    const struct api_gather gather = { API_MERGE_REVISIONS, "revisions", choose_revision, r };
    api_get_from_all(c, target, buf_str(&own), &gather);
}

void api_job_rollback(struct api_call *c)
{
    static const char *const names[] = { "to", "force", NULL };
    struct err e;

    if (!api_query_known(c, names)) {
        return;
    }
    struct rollback *r = scope_alloc(scope_of(c), sizeof *r, release_rollback);
    *r = (struct rollback){ .call = c, .document = BUF_INIT(API_JSON_MAX) };
    c->state = r;
    if (api_query_u64(c->head->query, "to", 1, INT32_MAX, 0, &r->to, &e) != 0 ||
        api_query_flag(c->head->query, "force", &r->is_forced, &e) != 0 ||
        api_job_read_if_match(c, &r->if_match, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
    } else if (!job_name_ok(str_of(c->param))) {
        api_fail(c, 404, "unknown_job", "there is no such job");
    } else {
        node_job_list_revisions(c->api->node, str_of(c->param), compute_cursor(r), 2,
                                ask_for_revisions, c);
    }
}
