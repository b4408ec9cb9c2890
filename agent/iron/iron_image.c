/* The image of an IronWorker code package that was uploaded as a zip: chooses its base image and
 * its command. */
#include <errno.h>

#include "agent/iron/iron.h"
#include "agent/iron/iron_zip.h"

/* Returns the image that the setting iron.stacks has under this name, or an empty string. */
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

int iron_package_image(const struct json *base_manifest, const struct json *base_config,
                       const struct json *data, const struct image_blob layers[IRON_LAYERS],
                       struct image_extended *ret, struct err *e)
{
    /* Old IronWorker code packages expect the task's directory, payload and id as command-line
     * arguments. This shell script passes them. */
    static const char script[] =
        "exec \"$0\" \"./$1\" -d \"$TASK_DIR\" -payload \"$PAYLOAD_FILE\" -id \"$TASK_ID\" "
        "${CONFIG_FILE:+-config \"$CONFIG_FILE\"} -e production "
        "${SCHEDULE_ID:+-schedule_id \"$SCHEDULE_ID\"}";
    const char *const runner[] = {
        "/bin/sh", "-c", script, json_text(data, "runtime"), json_text(data, "file_name"), NULL,
    };
    const struct image_extend_args args = {
        .base_manifest = base_manifest,
        .base_config = base_config,
        .layers = layers,
        .layers_len = IRON_LAYERS,
        .workdir = str_slice(STR("/" IRON_ZIP_DIR), 0, strlen(IRON_ZIP_DIR)),
        .env = "TASK_DIR=/" IRON_ZIP_DIR,
        .command = json_text(data, "image")[0] == '\0' ? runner : NULL,
    };

    return image_extend(&args, ret, e);
}
