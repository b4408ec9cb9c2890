/*
 * Handles the member "code" of a job's document, which names a local folder and a base image to put
 * it on. The resulting image is pushed under a tag that is derived from its digest, and the node
 * gets a document with that image. So a changed folder makes a new revision of the job, an
 * unchanged one does not, and the push alone changes no job.
 */
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include "agent/cli/push/sys_push_folder.h"
#include "common/map.h"
#include "common/mem.h"

/* ---- before the document is applied ---- */

static int code_check(const struct json *code, struct err *e)
{
    if (code->type != JSON_OBJECT) {
        return err_say(e, -EINVAL,
                       "code: must be an object such as {\"dir\": \".\", \"from\": \"python:3\"}");
    }
    JSON_EACH (m, code) {
        if (str_eqs(m->key, "install")) {
            continue;
        }
        if (!str_among(m->key, "dir from at")) {
            return err_say(e, -EINVAL,
                           "code.%.*s: is not known; code has dir, from, at and install",
                           STR_ARG(str_slice(m->key, 0, 50)));
        }
        if (m->type != JSON_NULL && (m->type != JSON_STRING || m->u.s.n == 0)) {
            return err_say(e, -EINVAL, "code.%.*s: must be a string that is not empty",
                           STR_ARG(m->key));
        }
    }
    return json_given(code, "from") != NULL
               ? 0
               : err_say(e, -EINVAL,
                         "code.from: is missing; name the base image, such as python:3");
}

/* Sets the repository and tag in *ret from the document's "image". Without "image", the repository
 * is the job's name in lower case. */
static int names_read(const struct json *document, struct cli_code *ret, struct err *e)
{
    const struct json *image = json_given(document, "image");
    const struct str name = json_slice(document, "name");
    struct str said;

    if (!str_is_name(name)) {
        return err_say(e, -EINVAL, "name: a job's name has " STR_NAME_RULE);
    }
    if (image == NULL) {
        for (size_t i = 0; i < name.n; i++) {
            ret->image.repository[i] = str_lower_char(name.p[i]);
        }
        return image_name_ok(str_of(ret->image.repository))
                   ? 0
                   : err_say(e, -EINVAL,
                             "image: is required, because the job's name is not a valid repository "
                             "name");
    }
    if (!json_str(image, &said)) {
        return err_say(e, -EINVAL, "image: must be a string, not %s", json_type_name(image->type));
    }
    if (image_ref_parse(said, &ret->image, e) != 0) {
        return err_prefix(e, "image");
    }
    if (str_rfind(said, ':') < str_rfind(said, '/') || str_find(said, ':') < 0) {
        ret->image.tag[0] = '\0'; /* drop the implied "latest" */
    }
    memcpy(ret->named_tag, ret->image.tag, sizeof ret->named_tag);
    return 0;
}

/* Appends the path of the folder `dir` (the document's code.dir). A relative one starts at the
 * directory of the document's file, or at the working directory if the document came through stdin
 * or a pipe. */
static void dir_write(const char *file, const char *dir, struct buf *out)
{
    const struct str path = str_of(file);

    if (dir[0] != '/' && !str_starts(path, "/dev/fd/") && !str_starts(path, "/proc/self/fd/") &&
        !str_eqs(path, "/dev/stdin")) {
        (void)buf_addstr(out, str_slice(path, 0, (size_t)(str_rfind(path, '/') + 1)));
    }
    if (out->len == 0 || (dir[0] != '\0' && strcmp(dir, ".") != 0)) {
        (void)buf_adds(out, dir[0] != '\0' ? dir : ".");
    }
}

static int with_image(const struct json *document, const struct image_ref *image,
                      struct json_doc **ret, struct err *e)
{
    const struct json_limits limits = { .keep_numbers = true };
    AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
    struct json_w w;

    json_w_begin(&w, &text);
    json_w_members(&w, document, "code image");
    json_kv_cstr(&w, "image", IMAGE_REF_TEXT(image));
    json_w_end(&w);
    return buf_error(&text) != 0
               ? err_set(e, buf_error(&text),
                         "cannot put the pushed image's name into the job document")
               : json_parse(text.data, text.len, &limits, ret, e);
}

int cli_code_list_install(const struct json *document, struct buf *installs, struct err *e)
{
    struct cli_code code = { .is_index = false };

    if (json_given(json_get(document, "code"), "install") == NULL) {
        return 0;
    }
    int rc = names_read(document, &code, e);
    if (rc != 0) {
        return rc;
    }
    struct cli_install_job job = { .image = code.image };
    (void)str_copy(job.name, sizeof job.name, json_slice(document, "name"));
    rc = buf_add(installs, &job, sizeof job);
    return rc == 0 ? 0 : err_set(e, rc, "cannot list the jobs that have an install");
}

static int compare_keys(const void *a, const void *b)
{
    return str_cmp((*(const struct json *const *)a)->key, (*(const struct json *const *)b)->key);
}

/* Writes v with each object's members in the order of their keys. The parser limits the depth. */
static void write_sorted(struct json_w *w, const struct json *v, struct buf *out)
{
    if (v->type != JSON_OBJECT && v->type != JSON_ARRAY) {
        json_w_value(w, v);
        return;
    }
    AUTO_MEM const struct json **members = mem_calloc(v->count + 1, sizeof(const struct json *));
    size_t len = 0;
    JSON_EACH (m, v) {
        members[len++] = m;
    }
    if (v->type == JSON_OBJECT) {
        qsort(members, len, sizeof(const struct json *), compare_keys);
        json_w_obj(w);
    } else {
        json_w_arr(w);
    }
    for (size_t i = 0; i < len; i++) {
        if (v->type == JSON_OBJECT) {
            json_w_keystr(w, members[i]->key);
        }
        write_sorted(w, members[i], out);
    }
    json_w_end(w);
}

/* Makes a copy of the document that does not depend on the order of its keys, as hashes must not.
 * `text` gets the copy's JSON. */
static int sort_document(const struct json *document, struct buf *text, struct json_doc **ret,
                         struct err *e)
{
    const struct json_limits limits = { .keep_numbers = true };
    struct json_w w;

    json_w_init(&w, text, false);
    write_sorted(&w, document, text);
    return buf_error(text) != 0 ? err_set(e, buf_error(text), "cannot copy the job document")
                                : json_parse(text->data, text->len, &limits, ret, e);
}

int cli_code_push(struct cli_ctx *ctx, const char *file, const struct json *document,
                  struct buf *installs, bool is_base_refreshed, struct cli_code *ret,
                  struct json_doc **ret_doc, struct err *e)
{
    const struct json *code = json_get(document, "code");
    AUTO_BUF struct buf sorted_text = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_JSON struct json_doc *sorted = NULL;
    const char *name = json_text(document, "name");
    AUTO_BUF struct buf dir = BUF_INIT((size_t)2 * PATH_MAX);
    struct cli_install install;
    struct cli_pushed pushed;

    *ret = (struct cli_code){ .is_index = false };
    if (code == NULL) {
        return 0;
    }
    int rc = code_check(code, e);
    rc = rc != 0 ? rc : sort_document(document, &sorted_text, &sorted, e);
    if (rc == 0) {
        rc = cli_install_parse(json_given(json_get(json_root(sorted), "code"), "install"), &install,
                               e);
    }
    rc = rc != 0 ? rc : names_read(document, ret, e);
    rc = rc != 0 ? rc : cli_push_base_check(json_text(code, "from"), &ret->image, e);
    if (rc != 0) {
        return rc;
    }
    dir_write(file, json_text(code, "dir"), &dir);
    const struct cli_push_folder_args args = {
        .dir = buf_error(&dir) == 0 ? buf_cstr(&dir) : "",
        .from = json_text(code, "from"),
        .is_base_refreshed = is_base_refreshed,
        .at = json_given(code, "at") != NULL ? json_text(code, "at") : NULL,
        .job = name,
        .install = install,
        .installs = installs,
        .suggests_install = json_given(code, "install") == NULL,
        .dry = cli_args_has(&ctx->args, "dry-run"),
    };
    struct cli_upload to = { .ctx = ctx, .ref = ret->image, .saves_requests = true };
    cli_progress_init(&to.progress, cli_can_redraw(STDERR_FILENO));
    if (cli_push_folder(&to, &args, &pushed, e) != 0) {
        return err_prefix(e, "code");
    }
    ret->image = to.ref;
    const bool reinstalls = cli_args_has(&ctx->args, "reinstall");
    ret->source = map_hash(pushed.source, reinstalls, sorted_text.data, sorted_text.len) >> 1;
    ret->is_index = pushed.is_index;
    return with_image(document, &ret->image, ret_doc, e);
}

/* ---- after the document is applied ---- */

static int named_tag_set(struct cli_ctx *ctx, const struct cli_code *code, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf manifest = BUF_INIT(IMAGE_MANIFEST_MAX);
    struct cli_upload to = { .ctx = ctx, .ref = code->image };
    int status = 0;

    (void)buf_addf(&target, "/v2/%s/manifests/%s", code->image.repository, code->image.tag);
    const struct cli_request req = { .method = "GET", .target = buf_cstr(&target) };
    const int rc = cli_http_call(ctx->http, &req, &manifest, &status, e);
    if (rc != 0 || status != 200) {
        return rc != 0 ? rc : cli_problem(status, buf_str(&manifest), NULL, e);
    }
    return cli_upload_manifest(&to, buf_str(&manifest),
                               code->is_index ? IMAGE_TYPE_OCI_INDEX : IMAGE_TYPE_OCI_MANIFEST,
                               code->named_tag, e);
}

int cli_code_applied(struct cli_ctx *ctx, const struct cli_code *code, struct err *e)
{
    if (code->named_tag[0] != '\0' && named_tag_set(ctx, code, e) != 0) {
        return err_prefix(e, "the job was applied, but the tag %s:%s was not set",
                          code->image.repository, code->named_tag);
    }
    return 0;
}
