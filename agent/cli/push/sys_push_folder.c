/*
 * Pushes a folder on top of a base image:
 *
 *   the folder is scanned and divided into layers, which are hashed
 *     -> the node fetches the base, mounts its layers, and responds with its manifests and configs
 *     -> the new image's manifest and config are written, for each platform of the base
 *     -> the blobs that the node lacks are sent, and then the manifests
 */
#include "agent/cli/push/sys_push_folder.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>

#include "agent/cli/push/sys_folder.h"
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
    struct image_extended images[IMAGE_PLATFORMS_MAX];
    size_t images_len;
    struct image_document index; /* the multi-platform index; empty if the base is a single image */
};

static void pushing_release(struct pushing *p)
{
    cli_progress_clear(&p->to->progress);
    cli_folder_release(&p->folder);
    p->fd = fd_close(p->fd);
    for (size_t i = 0; i < p->images_len; i++) {
        image_extended_release(&p->images[i]);
    }
    buf_release(&p->index.text);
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

static int layers_make(struct pushing *p, const char *dir, struct err *e)
{
    p->fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (p->fd < 0) {
        return err_set(e, -errno, "open the folder '%s'", dir);
    }
    int rc = cli_folder_scan(p->fd, dir, &p->folder, e);
    if (rc == 0) {
        cli_folder_divide(&p->folder);
    }
    for (unsigned bit = 0; rc == 0 && bit < CLI_FOLDER_LAYERS_MAX; bit++) {
        if ((cli_folder_at(&p->folder, 0)->layers >> bit & 1) != 0) {
            p->bits[p->layers_len] = UINT32_C(1) << bit;
            const struct cli_layer layer = layer_of(p, p->layers_len);
            rc = cli_layer_measure(&layer, &p->layers[p->layers_len++], e);
        }
    }
    return rc == 0 ? 0 : err_prefix(e, "folder '%s'", dir);
}

/* ---- manifests and configs ---- */

static int base_get(struct pushing *p, const struct cli_push_folder_args *args,
                    struct json_doc **ret, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct cli_ctx *ctx = p->to->ctx;
    int status = 0;

    (void)buf_addf(&target, "/v1/images/base/%s", p->to->ref.repository);
    cli_target_add(&target, "from", args->from);
    cli_target_add(&target, "dry_run", args->dry ? "true" : NULL);
    cli_progress_show(&p->to->progress, "the node gets the base image");
    const int rc = cli_call(ctx, "POST", buf_cstr(&target), STR(""), ret, &status, e);
    if (rc != 0 && (status == 404 || status == 405)) {
        return err_say(e, rc, "the node at %s is too old to put a folder on an image: upgrade it",
                       ctx->addr);
    }
    return rc;
}

static int image_make(struct pushing *p, const struct json *base, struct err *e)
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
                                            .layers = p->layers,
                                            .layers_len = p->layers_len,
                                            .workdir = str_of(p->workdir) };
    return image_extend(&args, &p->images[p->images_len++], e);
}

static int documents_make(struct pushing *p, const struct json *answer, struct err *e)
{
    const struct json *bases = json_get(answer, "images");
    const struct json *first = json_first(answer, "images");
    int rc = 0;

    if (first == NULL || bases->count > IMAGE_PLATFORMS_MAX) {
        return err_say(e, -EPROTO, "the node's answer does not have the base image");
    }
    for (const struct json *v = first; rc == 0 && v != NULL; v = v->next) {
        rc = image_make(p, v, e);
    }
    if (rc == 0 && (first->next != NULL || json_get(first, "platform") != NULL)) {
        rc = image_extend_index(p->images, bases, p->images_len, &p->index, e);
    }
    return rc;
}

/* ---- sending ---- */

static int send_all(struct pushing *p, struct err *e)
{
    const bool is_index = p->index.text.len != 0;
    const char *tag = p->to->ref.tag;
    char text[DIGEST_TEXT_CAP];
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < p->layers_len; i++) {
        const struct cli_layer layer = layer_of(p, i);
        rc = cli_layer_upload(&layer, &p->layers[i], p->to, e);
    }
    for (size_t i = 0; rc == 0 && i < p->images_len; i++) {
        const struct image_extended *x = &p->images[i];
        rc = cli_upload_text(p->to, &x->config.blob.digest, buf_str(&x->config.text), e);
        if (rc == 0) {
            rc = cli_upload_manifest(p->to, buf_str(&x->manifest.text), IMAGE_TYPE_OCI_MANIFEST,
                                     is_index ? digest_format(&x->manifest.blob.digest, text) : tag,
                                     e);
        }
    }
    if (rc == 0 && is_index) {
        rc = cli_upload_manifest(p->to, buf_str(&p->index.text), IMAGE_TYPE_OCI_INDEX, tag, e);
    }
    return rc;
}

int cli_push_base_check(const char *from, const struct image_ref *image, struct err *e)
{
    struct image_ref base;

    if (image_ref_parse(str_of(from), &base, e) != 0) {
        return err_prefix(e, "from");
    }
    if (image->digest.algo != DIGEST_NONE) {
        return err_say(e, -EINVAL, "the new image is named by REPOSITORY:TAG, without a digest");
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
    char hex[DIGEST_TEXT_CAP];

    cli_folder_init(&p.folder);
    int rc = place_read(&p, args->at != NULL ? args->at : "/app", e);
    rc = rc != 0 ? rc : layers_make(&p, args->dir, e);
    rc = rc != 0 ? rc : base_get(&p, args, &base, e);
    rc = rc != 0 ? rc : documents_make(&p, json_root(base), e);
    if (rc != 0) {
        return rc;
    }
    ret->is_index = p.index.text.len != 0;
    ret->digest = ret->is_index ? p.index.blob.digest : p.images[0].manifest.blob.digest;
    if (args->tag_prefix != NULL) {
        (void)snprintf(to->ref.tag, sizeof to->ref.tag, "%.100s%.*s", args->tag_prefix,
                       IMAGE_CODE_TAG_DIGITS, digest_hex(&ret->digest, hex));
    }
    return args->dry ? 0 : send_all(&p, e);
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
