/* Cluster backups: records are read page by page, and restored one at a time. */
#include <string.h>

#include "agent/api/api_internal.h"

/* Returns the kind of record that the path names, or NULL after sending an error response. */
static const struct node_backup_kind *kind_of(struct api_call *c)
{
    const struct node_backup_kind *kind = node_backup_kind(str_of(c->param));

    if (kind == NULL) {
        api_fail(c, 404, "not_found",
                 "unknown kind of backup record '%.64s': expected jobs, images, secrets, "
                 "tokens, quotas, pools, pauses or key",
                 c->param);
        return NULL;
    }
    return strcmp(c->param, "tokens") != 0 || api_tokens_in_use(c) ? kind : NULL;
}

void api_backup_page(struct api_call *c)
{
    static const char *const names[] = { "after", NULL };
    const struct node_backup_kind *kind = kind_of(c);
    char after[IMAGE_REF_CAP];

    if (kind != NULL && api_query_known(c, names) &&
        api_query_text(c, "after", "the name of a record", after, sizeof after)) {
        node_backup_page(c->api->node, kind, after, api_answer_text, c);
    }
}

static void restore_body(void *arg, struct http_req *req, int status, struct str body)
{
    static const struct json_limits limits = { .depth_max = 64, .keep_numbers = true };
    struct api_call *c = arg;
    AUTO_JSON struct json_doc *doc = NULL;
    struct node_restore_options options = { .check_only = false };
    struct str name;
    struct err e;

    if (!api_body_ok(c, status, JOB_TEXT_MAX)) {
        return;
    }
    if (api_query_flag(c->head->query, "check", &options.check_only, &e) != 0 ||
        api_query_flag(c->head->query, "replace", &options.replace, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return;
    }
    if (json_parse(body.p, body.n, &limits, &doc, &e) != 0) {
        api_fail(c, 400, "bad_json", "%s", e.text);
        return;
    }
    const struct json *value = json_given(json_root(doc), "value");
    if (!json_str(json_get(json_root(doc), "name"), &name) || name.n > TABLE_KEY_MAX) {
        api_fail(c, 422, "invalid_document", "name: a string of %d bytes at most is required",
                 TABLE_KEY_MAX);
    } else if (value == NULL) {
        api_fail(c, 422, "invalid_document", "value: is required in a record to restore");
    } else if (strcmp(c->param, "tokens") == 0) {
        api_token_restore(c, name, value, options);
    } else {
        node_backup_restore(c->api->node, node_backup_kind(str_of(c->param)), name, json_root(doc),
                            options, api_answer_text, c);
    }
}

void api_backup_restore(struct api_call *c)
{
    static const char *const names[] = { "check", "replace", NULL };

    if (kind_of(c) != NULL && api_query_known(c, names)) {
        http_req_read_all(c->req, JOB_TEXT_MAX, restore_body, c);
    }
}

void api_image_fetch(struct api_call *c)
{
    static const char *const names[] = { "image", NULL };
    char text[IMAGE_REF_CAP];
    struct image_ref ref;

    if (!api_query_known(c, names) || !api_query_text(c, "image", "an image", text, sizeof text)) {
        return;
    }
    if (image_ref_parse(str_of(text), &ref, NULL) != 0 || ref.repository[0] == '\0' ||
        ref.digest.algo == DIGEST_NONE) {
        api_fail(c, 400, "bad_request", "query parameter 'image' must be REPOSITORY@DIGEST");
        return;
    }
    supply_fetch(c->api->node, &ref, api_answer_text, c);
}
