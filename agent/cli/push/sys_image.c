#include "agent/cli/push/sys_image.h"

#include <errno.h>

int cli_image_get_base(struct cli_upload *to, const struct cli_base_request *request,
                       struct json_doc **ret, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *answer = NULL;
    int status = 0;

    (void)buf_addf(&target, "/v1/images/base/%s", to->ref.repository);
    cli_target_add(&target, "from", request->from);
    cli_target_add(&target, "dry_run", request->dry ? "true" : NULL);
    cli_target_add(&target, "no_upstream", request->no_upstream ? "true" : NULL);
    cli_target_add(&target, "same_tenant", request->same_tenant ? "true" : NULL);
    cli_target_add(&target, "refreshed", request->is_refreshed ? "true" : NULL);
    cli_progress_show(&to->progress, "the node gets the base image");
    const int rc = cli_call(to->ctx, "POST", buf_cstr(&target), STR(""), &answer, &status, e);
    cli_progress_clear(&to->progress);
    if (status == 409 && request->dry) {
        static const char unread[] = "{\"images\":[],\"limits\":{}}";
        (void)cli_fail(0, "note: this dry run cannot tell whether the code has changed: %s",
                       err_text(e));
        return json_parse(unread, sizeof unread - 1, NULL, ret, e);
    }
    if (rc != 0) {
        return status == 422 ? -ENOENT : rc;
    }
    if (json_first(json_root(answer), "images") == NULL ||
        json_get(json_root(answer), "images")->count > IMAGE_PLATFORMS_MAX) {
        return err_say(e, -EPROTO, "the node's answer does not have the base image");
    }
    if (json_get(json_root(answer), "warning") != NULL) {
        (void)cli_fail(0, "warning: base image '%s': %s", request->from,
                       json_text(json_root(answer), "warning"));
    }
    *ret = answer;
    answer = NULL;
    return 0;
}

void cli_image_release(struct cli_image *image)
{
    for (size_t i = 0; i < image->platforms_len; i++) {
        image_extended_release(&image->platforms[i]);
    }
    buf_release(&image->index.text);
}

int cli_image_add(struct cli_image *image, const struct json *base, const struct image_blob *layers,
                  size_t layers_len, const char *workdir, struct str install_files, struct err *e)
{
    const struct json_limits limits = { .big_numbers = true, .keep_numbers = true };
    const struct str manifest_text = json_slice(base, "manifest");
    const struct str config_text = json_slice(base, "config");
    AUTO_JSON struct json_doc *manifest = NULL;
    AUTO_JSON struct json_doc *config = NULL;

    if (json_parse(manifest_text.p, manifest_text.n, &limits, &manifest, e) != 0 ||
        json_parse(config_text.p, config_text.n, &limits, &config, e) != 0) {
        return err_prefix(e, "a document of the base image");
    }
    const struct image_extend_args args = { .base_manifest = json_root(manifest),
                                            .base_config = json_root(config),
                                            .layers = layers,
                                            .layers_len = layers_len,
                                            .workdir = str_of(workdir),
                                            .install_files = install_files };
    image->first_base = image->platforms_len == 0 ? base : image->first_base;
    return image_extend(&args, &image->platforms[image->platforms_len++], e);
}

int cli_image_finish(struct cli_image *image, struct err *e)
{
    if (image->platforms_len == 1 && json_get(image->first_base, "platform") == NULL) {
        image->digest = image->platforms[0].manifest.blob.digest;
        return 0;
    }
    const int rc = image_extend_index(image->platforms, image->first_base, image->platforms_len,
                                      &image->index, e);
    image->digest = image->index.blob.digest;
    return rc;
}

int cli_image_send(const struct cli_image *image, struct cli_upload *to, const char *tag,
                   struct err *e)
{
    const bool is_index = image->index.text.len != 0;
    char text[DIGEST_TEXT_CAP];
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < image->platforms_len; i++) {
        const struct image_extended *x = &image->platforms[i];
        rc = cli_upload_text(to, &x->config.blob.digest, buf_str(&x->config.text), e);
        if (rc == 0) {
            rc = cli_upload_manifest(to, buf_str(&x->manifest.text), IMAGE_TYPE_OCI_MANIFEST,
                                     is_index ? digest_format(&x->manifest.blob.digest, text) : tag,
                                     e);
        }
    }
    if (rc == 0 && is_index) {
        rc = cli_upload_manifest(to, buf_str(&image->index.text), IMAGE_TYPE_OCI_INDEX, tag, e);
    }
    cli_progress_clear(&to->progress);
    return rc;
}
