/*
 * Pushes a folder on top of a base image:
 *
 *   the folder is scanned and divided into layers
 *     -> the node fetches the base, mounts its layers, and responds with its manifests and configs
 *     -> the layers are hashed, and those that the node lacks are sent
 *     -> with `code.install`, the base with the installed layer takes the base's place
 *     -> the new image's manifest and config are written and sent, for each platform of the base
 */
#include "agent/cli/push/sys_push_folder.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>

#include "agent/cli/push/sys_folder.h"
#include "agent/cli/push/sys_image.h"
#include "common/map.h"
#include "common/sys/sys.h"

enum { PLACE_MAX = 1024 };

struct pushing {
    struct cli_upload *to;
    struct cli_folder folder;
    int fd;
    char workdir[1 + IMAGE_PATH_MAX]; /* the folder's path in the image, e.g. "/app" */
    uint32_t bits[CLI_FOLDER_LAYERS_MAX];
    struct image_blob layers[CLI_FOLDER_LAYERS_MAX];
    size_t layers_len;
    struct cli_image image;
};

static void pushing_release(struct pushing *p)
{
    cli_progress_clear(&p->to->progress);
    cli_folder_release(&p->folder);
    p->fd = fd_close(p->fd);
    cli_image_release(&p->image);
}

/* ---- the layers ---- */

static int place_read(struct pushing *p, const char *at, struct err *e)
{
    p->workdir[0] = '/';
    if (at[0] != '/' || strlen(at) > PLACE_MAX || strstr(at, "/.wh.") != NULL ||
        image_archive_name(str_of(at), p->workdir + 1) != 0) {
        return err_say(e, -EINVAL, "at: '%.100s' is not an absolute path such as /app", at);
    }
    return 0;
}

static struct cli_layer layer_of(const struct pushing *p, size_t i)
{
    return (struct cli_layer){
        .folder = &p->folder, .fd = p->fd, .at = str_of(p->workdir + 1), .layer = p->bits[i]
    };
}

static int scan_folder(struct pushing *p, const struct cli_push_folder_args *args, struct err *e)
{
    const struct cli_install_tool *tool = args->install.tool;

    p->fd = open(args->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (p->fd < 0) {
        return err_set(e, -errno, "cannot open the folder '%s'", args->dir);
    }
    if (cli_folder_scan(p->fd, args->dir, tool != NULL ? tool->output : NULL, args->job != NULL,
                        &p->folder, e) != 0) {
        return err_prefix(e, "folder '%s'", args->dir);
    }
    cli_folder_divide(&p->folder);
    for (unsigned bit = 0; bit < CLI_FOLDER_LAYERS_MAX; bit++) {
        if ((cli_folder_at(&p->folder, 0)->layers >> bit & 1) != 0) {
            p->bits[p->layers_len++] = UINT32_C(1) << bit;
        }
    }
    const bool is_refused = cli_folder_check_credentials(&p->folder, e) != 0;
    if (!is_refused || cli_args_has(&p->to->ctx->args, "show-files")) {
        cli_folder_report(p->to->ctx, &p->folder, args->dir);
    }
    if (is_refused) {
        return err_prefix(e, "folder '%s'", args->dir);
    }
    if (args->suggests_install && (tool = cli_install_suggest_tool(&p->folder)) != NULL) {
        (void)cli_fail(
            0,
            "note: job '%s': nothing installs what %s lists; add \"install: %s\" to \"code\", or \"install: none\" if the base image has it all",
            args->job, cli_install_find_list(tool, &p->folder), tool->name);
    }
    return 0;
}

/* Refuses the entries in these layers if they exceed a limit of the node; 0 is no limit. */
static int check_size(const struct cli_folder *f, uint32_t layers, uint64_t bytes_max,
                      uint64_t entries_max, const char *setting, struct err *e)
{
    const struct cli_entry *largest = cli_folder_at(f, 0);
    uint64_t bytes = 0;
    uint64_t entries = 0;
    char sizes[2][24];

    for (size_t i = 1; i < cli_folder_len(f); i++) {
        const struct cli_entry *x = cli_folder_at(f, i);
        if ((x->layers & layers) != 0) {
            entries++;
            bytes += x->stamp.size;
            largest = x->stamp.size > largest->stamp.size ? x : largest;
        }
    }
    if (bytes_max != 0 && bytes > bytes_max) {
        return err_say(e, -EFBIG,
                       "the files total %s, over the node's limit of %s (%s); the largest is "
                       "'%.200s': list it in %s, or use a volume",
                       str_fmt_size(sizes[0], sizeof sizes[0], bytes),
                       str_fmt_size(sizes[1], sizeof sizes[1], bytes_max), setting,
                       cli_folder_path(f, largest).p, f->ignore_file);
    }
    return entries_max == 0 || entries <= entries_max
               ? 0
               : err_say(
                     e, -EFBIG,
                     "%llu files in one layer are more than the %llu that the node takes (image.layer_entries)",
                     (unsigned long long)entries, (unsigned long long)entries_max);
}

static int check_limits(const struct pushing *p, const struct json *limits, struct err *e)
{
    int rc = check_size(&p->folder, UINT32_MAX, json_count(limits, "store_bytes"), 0,
                        "image.max_bytes", e);

    for (size_t i = 0; rc == 0 && i < p->layers_len; i++) {
        rc = check_size(&p->folder, p->bits[i], json_count(limits, "layer_bytes"),
                        json_count(limits, "layer_entries"), "image.layer_bytes", e);
    }
    return rc;
}

/* This comes before an install, because the user may edit the files meanwhile. */
static int send_layers(struct pushing *p, const struct cli_push_folder_args *args, struct err *e)
{
    bool is_there[CLI_FOLDER_LAYERS_MAX] = {};
    struct cli_window w;

    for (size_t i = 0; i < p->layers_len; i++) {
        const struct cli_layer layer = layer_of(p, i);
        if (cli_layer_measure(&layer, &p->layers[i], e) != 0) {
            return err_prefix(e, "folder '%s'", args->dir);
        }
    }
    if (args->dry) {
        return 0;
    }
    cli_window_init(&w, p->to->ctx);
    for (size_t i = 0; i < p->layers_len; i++) {
        cli_upload_ask(p->to, &w, &p->layers[i].digest, &is_there[i]);
    }
    int rc = cli_window_finish(&w, e);
    for (size_t i = 0; rc == 0 && i < p->layers_len; i++) {
        const struct cli_layer layer = layer_of(p, i);
        rc = is_there[i] ? 0 : cli_layer_upload(&layer, &p->layers[i], p->to, e);
    }
    cli_progress_clear(&p->to->progress);
    return rc;
}

/* ---- the image ---- */

static int make_image(struct pushing *p, const struct json *base, struct err *e)
{
    int rc = 0;

    for (const struct json *v = json_first(base, "images"); rc == 0 && v != NULL; v = v->next) {
        rc = cli_image_add(&p->image, v, p->layers, p->layers_len, p->workdir, STR(""), e);
    }
    return rc != 0 ? rc : cli_image_finish(&p->image, e);
}

static uint64_t hash_source(const struct pushing *p, const struct json *base)
{
    const struct str base_digest = json_slice(base, "digest");
    uint64_t hash = map_hash(0, 0, base_digest.p, base_digest.n);
    char text[DIGEST_TEXT_CAP];

    for (size_t i = 0; i < p->layers_len; i++) {
        const struct str layer = str_of(digest_format(&p->layers[i].digest, text));
        hash = map_hash(hash, 0, layer.p, layer.n);
    }
    return hash;
}

int cli_push_base_check(const char *from, const struct image_ref *image, struct err *e)
{
    struct image_ref base;

    if (image_ref_parse(str_of(from), &base, e) != 0) {
        return err_prefix(e, "from");
    }
    if (image->digest.algo != DIGEST_NONE) {
        return err_say(e, -EINVAL, "the new image's name must be REPOSITORY:TAG, without a digest");
    }
    if (base.digest.algo == DIGEST_NONE && image_ref_host(str_of(from)).n == 0 &&
        strcmp(base.repository, image->repository) == 0 && strcmp(base.tag, image->tag) == 0) {
        return err_say(e, -EINVAL,
                       "the new image would replace its base '%s', and grow with every push: give "
                       "it another name",
                       from);
    }
    return 0;
}

int cli_push_folder(struct cli_upload *to, const struct cli_push_folder_args *args,
                    struct cli_pushed *ret, struct err *e)
{
    __attribute__((cleanup(pushing_release))) struct pushing p = { .to = to, .fd = -1 };
    AUTO_JSON struct json_doc *base = NULL;
    const struct cli_base_request request = { .from = args->from,
                                              .dry = args->dry,
                                              .is_refreshed = args->is_base_refreshed };
    char prefix[STR_NAME_MAX + 2];

    cli_folder_init(&p.folder);
    int rc = place_read(&p, args->at != NULL ? args->at : "/app", e);
    rc = rc != 0 ? rc : scan_folder(&p, args, e);
    rc = rc != 0 ? rc : cli_image_get_base(to, &request, &base, e);
    rc = rc != 0 ? rc : check_limits(&p, json_get(json_root(base), "limits"), e);
    rc = rc != 0 ? rc : send_layers(&p, args, e);
    if (rc != 0) {
        return rc;
    }
    const uint64_t source = hash_source(&p, json_root(base));
    const struct cli_install_args install = { &args->install, args->job, &p.folder,     p.fd,
                                              p.workdir,      args->dry, args->installs };
    rc = args->install.members != NULL ? cli_install_extend_base(to, &install, &base, e) : 0;
    if (rc < 0) {
        return err_prefix(e, "install");
    }
    const bool has_base = json_first(json_root(base), "images") != NULL;
    const bool is_digest_known = rc == 0 && has_base;
    if (has_base && make_image(&p, json_root(base), e) != 0) {
        return err_prefix(e, "folder '%s'", args->dir);
    }
    *ret = (struct cli_pushed){ .digest = p.image.digest,
                                .source = source,
                                .is_index = p.image.index.text.len != 0 };
    if (args->job != NULL) {
        image_code_tag_prefix(args->job, to->ref.repository, prefix);
        (void)snprintf(to->ref.tag, sizeof to->ref.tag, "%s%.*s", prefix, IMAGE_CODE_TAG_DIGITS,
                       is_digest_known ? DIGEST_HEX_TEXT(&ret->digest) : "new");
    }
    return args->dry ? 0 : cli_image_send(&p.image, to, to->ref.tag, e);
}

int cli_cmd_push_folder(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    const struct cli_push_folder_args args = { .dir = a->pos[0],
                                               .from = cli_args_value(a, "from"),
                                               .at = cli_args_value(a, "at") };
    struct cli_upload to = { .ctx = ctx };
    struct err e = { .code = 0 };
    struct cli_pushed pushed;
    bool shown = false;

    if (args.from == NULL || a->pos_len != 2 || cli_args_has(a, "all")) {
        return cli_fail(CLI_EXIT_USAGE,
                        "a folder is pushed by: agent push DIR NAME --from BASE [--at PATH]");
    }
    int rc = cli_wants_progress(ctx, &shown, &e);
    cli_progress_init(&to.progress, shown);
    rc = rc != 0 ? rc : image_ref_parse(str_of(a->pos[1]), &to.ref, &e);
    rc = rc != 0 ? rc : cli_push_base_check(args.from, &to.ref, &e);
    rc = rc != 0 ? rc : cli_push_folder(&to, &args, &pushed, &e);
    if (rc != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    cli_upload_report(&to, &pushed.digest);
    return cli_print(ctx, CLI_EXIT_OK);
}
