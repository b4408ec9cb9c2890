#include "agent/image/extend.h"

#include <errno.h>

#define DOCKER_LAYER "application/vnd.docker.image.rootfs.diff.tar.gzip"

static int finish(struct image_document *d, struct err *e)
{
    if (buf_error(&d->text) != 0) {
        return err_say(e, -E2BIG, "the new image's config, manifest or index has over %zu bytes",
                       d->text.max);
    }
    d->blob.size = d->text.len;
    digest_of(DIGEST_SHA256, d->text.data, d->text.len, &d->blob.digest);
    return 0;
}

/* ---- the configuration ---- */

static void write_env(struct json_w *w, const struct json *config, const char *env)
{
    const struct str name = { env, env != NULL ? strcspn(env, "=") + 1 : 0 };

    json_kv_arr(w, "Env");
    for (const struct json *v = json_first(config, "Env"); v != NULL; v = v->next) {
        if (env == NULL || v->type != JSON_STRING || !str_eq(str_slice(v->u.s, 0, name.n), name)) {
            json_w_value(w, v);
        }
    }
    if (env != NULL) {
        json_w_cstr(w, env);
    }
    json_w_end(w);
}

static void write_command(struct json_w *w, const char *const *command)
{
    json_kv_arr(w, "Entrypoint");
    json_w_end(w);
    json_kv_arr(w, "Cmd");
    for (; *command != NULL; command++) {
        json_w_cstr(w, *command);
    }
    json_w_end(w);
}

static void write_config(const struct image_extend_args *a, struct buf *out)
{
    const struct json *config = json_get(a->base_config, "config");
    struct json_w w;

    json_w_begin(&w, out);
    json_w_members(&w, a->base_config, "config rootfs history");
    json_kv_obj(&w, "config");
    json_w_members(&w, config,
                   a->command != NULL ? "Env WorkingDir Entrypoint Cmd" : "Env WorkingDir");
    write_env(&w, config, a->env);
    json_kv_str(&w, "WorkingDir", a->workdir);
    if (a->command != NULL) {
        write_command(&w, a->command);
    }
    json_w_end(&w);
    json_kv_obj(&w, "rootfs");
    json_kv_cstr(&w, "type", "layers");
    json_kv_arr(&w, "diff_ids");
    for (const struct json *v = json_first(json_get(a->base_config, "rootfs"), "diff_ids");
         v != NULL; v = v->next) {
        json_w_value(&w, v);
    }
    for (size_t i = 0; i < a->layers_len; i++) {
        json_w_cstr(&w, DIGEST_TEXT(&a->layers[i].digest));
    }
    json_w_end(&w);
    json_w_end(&w);
    json_w_end(&w);
}

/* ---- the manifest and the index ---- */

static void write_descriptor(struct json_w *w, const char *type, const struct image_blob *blob,
                             const struct json *platform)
{
    json_w_obj(w);
    json_kv_cstr(w, "mediaType", type);
    json_kv_cstr(w, "digest", DIGEST_TEXT(&blob->digest));
    json_kv_u64(w, "size", blob->size);
    if (platform != NULL) {
        json_kv_value(w, "platform", platform);
    }
    json_w_end(w);
}

/* Copies a layer's descriptor from the base image's manifest. The new manifest is an OCI manifest,
 * so Docker's media type is replaced by its OCI name. */
static void write_base_layer(struct json_w *w, const struct json *layer)
{
    if (strcmp(json_text(layer, "mediaType"), DOCKER_LAYER) != 0) {
        json_w_value(w, layer);
        return;
    }
    json_w_obj(w);
    json_kv_cstr(w, "mediaType", IMAGE_TYPE_OCI_LAYER "+gzip");
    json_w_members(w, layer, "mediaType");
    json_w_end(w);
}

/* Writes the new image's manifest: the base's layers, then the added ones. Returns the number of
 * layers. */
static size_t write_manifest(const struct image_extend_args *a, const struct image_blob *config,
                             struct buf *out)
{
    size_t below = 0;
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_u64(&w, "schemaVersion", 2);
    json_kv_cstr(&w, "mediaType", IMAGE_TYPE_OCI_MANIFEST);
    json_w_key(&w, "config");
    write_descriptor(&w, IMAGE_TYPE_OCI_CONFIG, config, NULL);
    json_kv_arr(&w, "layers");
    for (const struct json *v = json_first(a->base_manifest, "layers"); v != NULL; v = v->next) {
        write_base_layer(&w, v);
        below++;
    }
    for (size_t i = 0; i < a->layers_len; i++) {
        write_descriptor(&w, IMAGE_TYPE_OCI_LAYER, &a->layers[i], NULL);
    }
    json_w_end(&w);
    if (a->install_files.n != 0) {
        json_kv_obj(&w, "annotations");
        json_kv_str(&w, IMAGE_INSTALL_FILES, a->install_files);
        json_w_end(&w);
    }
    json_w_end(&w);
    return below + a->layers_len;
}

int image_extend(const struct image_extend_args *args, struct image_extended *ret, struct err *e)
{
    buf_init(&ret->config.text, IMAGE_CONFIG_MAX);
    buf_init(&ret->manifest.text, IMAGE_MANIFEST_MAX);
    write_config(args, &ret->config.text);
    const int rc = finish(&ret->config, e);
    if (rc != 0) {
        return rc;
    }
    const size_t layers = write_manifest(args, &ret->config.blob, &ret->manifest.text);
    if (layers > IMAGE_LAYERS_MAX) {
        return err_say(e, -E2BIG, "with its base the image has %zu layers; the limit is %d", layers,
                       IMAGE_LAYERS_MAX);
    }
    return finish(&ret->manifest, e);
}

void image_extended_release(struct image_extended *x)
{
    buf_release(&x->config.text);
    buf_release(&x->manifest.text);
}

int image_extend_index(const struct image_extended *images, const struct json *platforms, size_t n,
                       struct image_document *ret, struct err *e)
{
    struct json_w w;

    buf_init(&ret->text, IMAGE_MANIFEST_MAX);
    json_w_begin(&w, &ret->text);
    json_kv_u64(&w, "schemaVersion", 2);
    json_kv_cstr(&w, "mediaType", IMAGE_TYPE_OCI_INDEX);
    json_kv_arr(&w, "manifests");
    for (size_t i = 0; i < n; i++, platforms = platforms->next) {
        write_descriptor(&w, IMAGE_TYPE_OCI_MANIFEST, &images[i].manifest.blob,
                         json_get(platforms, "platform"));
    }
    json_w_end(&w);
    json_w_end(&w);
    return finish(ret, e);
}
