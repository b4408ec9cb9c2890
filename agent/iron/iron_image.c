/* The image of a code that came as a zip: which image lies under it, and its two documents. */
#include <errno.h>
#include <stdio.h>

#include "agent/image/image.h"
#include "agent/iron/iron.h"
#include "agent/iron/iron_zip.h"

/* The image that iron.stacks has under this name; empty: none. */
static struct str stack_image(const char *stacks, struct str wanted)
{
    struct str entry;
    struct str name;

    for (struct str rest = str_of(stacks); wanted.n != 0 && str_split(&rest, ',', &entry);) {
        if (str_split(&entry, '=', &name) && str_eq(str_trim(name), wanted)) {
            return str_trim(entry);
        }
    }
    return STR("");
}

int iron_package_base(const struct json *data, const char *stacks, struct str *ret, struct err *e)
{
    struct str runtime = STR("");
    struct str stack = STR("");
    struct str file = STR("");
    struct str image = STR("");
    int rc = iron_read_text(data, "image", JOB_IMAGE_MAX, &image, e);

    rc = rc != 0 ? rc : iron_read_text(data, "runtime", JOB_LABEL_TEXT_MAX, &runtime, e);
    rc = rc != 0 ? rc : iron_read_text(data, "stack", JOB_LABEL_TEXT_MAX, &stack, e);
    rc = rc != 0 ? rc : iron_read_text(data, "file_name", JOB_IRON_NAME_MAX, &file, e);
    if (rc != 0 || image.n != 0) {
        *ret = image;
        return rc;
    }
    *ret = stack_image(stacks, stack.n != 0 ? stack : runtime);
    if (ret->n == 0) {
        return err_say(e, -EINVAL,
                       "image: is missing, and the node's setting iron.stacks has none for "
                       "runtime '%.*s' with stack '%.*s'",
                       STR_ARG(runtime), STR_ARG(stack));
    }
    if (str_trim(str_of(json_text(data, "command"))).n == 0 &&
        (file.n == 0 || !str_among(runtime, "sh ruby python php node"))) {
        return err_say(e, -EINVAL,
                       "a package needs a command, or a file_name and one of the runtimes sh, "
                       "ruby, python, php and node");
    }
    return 0;
}

/* ---- the configuration ---- */

/* Old packages read their task from their arguments. */
static void write_runner(struct json_w *w, const struct json *data)
{
    json_kv_arr(w, "Entrypoint");
    json_w_end(w);
    json_kv_arr(w, "Cmd");
    json_w_cstr(w, "/bin/sh");
    json_w_cstr(w, "-c");
    json_w_cstr(w,
                "exec \"$0\" \"./$1\" -d \"$TASK_DIR\" -payload \"$PAYLOAD_FILE\" -id \"$TASK_ID\" "
                "${CONFIG_FILE:+-config \"$CONFIG_FILE\"} -e production "
                "${SCHEDULE_ID:+-schedule_id \"$SCHEDULE_ID\"}");
    json_w_cstr(w, json_text(data, "runtime"));
    json_w_cstr(w, json_text(data, "file_name"));
    json_w_end(w);
}

static void copy_but(struct json_w *w, const struct json *o, const char *names)
{
    for (const struct json *v = o != NULL && o->type == JSON_OBJECT ? o->child : NULL; v != NULL;
         v = v->next) {
        if (!str_among(v->key, names)) {
            json_w_keystr(w, v->key);
            json_w_value(w, v);
        }
    }
}

static void copy_items(struct json_w *w, const struct json *o, const char *key)
{
    json_kv_arr(w, key);
    for (const struct json *v = json_first(o, key); v != NULL; v = v->next) {
        if (v->type != JSON_STRING || !str_starts(v->u.s, "TASK_DIR=")) {
            json_w_value(w, v);
        }
    }
}

void iron_package_config(const struct json *base, const struct json *data,
                         const struct iron_blob layers[IRON_LAYERS], struct buf *out)
{
    const struct json *config = json_get(base, "config");
    const bool is_old = json_text(data, "image")[0] == '\0';
    char text[DIGEST_TEXT_CAP];
    struct json_w w;

    json_w_begin(&w, out);
    copy_but(&w, base, "config rootfs history");
    json_kv_obj(&w, "config");
    copy_but(&w, config, is_old ? "Env WorkingDir Entrypoint Cmd" : "Env WorkingDir");
    copy_items(&w, config, "Env");
    json_w_cstr(&w, "TASK_DIR=/" IRON_ZIP_DIR);
    json_w_end(&w);
    json_kv_str(&w, "WorkingDir", str_slice(STR("/" IRON_ZIP_DIR), 0, strlen(IRON_ZIP_DIR)));
    if (is_old) {
        write_runner(&w, data);
    }
    json_w_end(&w);
    json_kv_obj(&w, "rootfs");
    json_kv_cstr(&w, "type", "layers");
    copy_items(&w, json_get(base, "rootfs"), "diff_ids");
    for (size_t i = 0; i < IRON_LAYERS; i++) {
        json_w_cstr(&w, digest_format(&layers[i].digest, text));
    }
    json_w_end(&w);
    json_w_end(&w);
    json_w_end(&w);
}

/* ---- the manifest ---- */

static void write_descriptor(struct json_w *w, const char *type, const struct iron_blob *blob)
{
    char text[DIGEST_TEXT_CAP];

    json_w_obj(w);
    json_kv_cstr(w, "mediaType", type);
    json_kv_cstr(w, "digest", digest_format(&blob->digest, text));
    json_kv_u64(w, "size", blob->size);
    json_w_end(w);
}

void iron_package_manifest(const struct json *base, const struct iron_blob *config,
                           const struct iron_blob layers[IRON_LAYERS], struct buf *out)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_u64(&w, "schemaVersion", 2);
    json_kv_cstr(&w, "mediaType", IMAGE_TYPE_OCI_MANIFEST);
    json_w_key(&w, "config");
    write_descriptor(&w, IMAGE_TYPE_OCI_CONFIG, config);
    copy_items(&w, base, "layers");
    for (size_t i = 0; i < IRON_LAYERS; i++) {
        write_descriptor(&w, IMAGE_TYPE_OCI_LAYER, &layers[i]);
    }
    json_w_end(&w);
    json_w_end(&w);
}
