/*
 * `agent push`: uploads images from an archive to a node's registry, except blobs that it has.
 *
 * An OCI layout has its manifests. The output of `docker save` has none, so an OCI manifest is made
 * here for the layers as they are in the archive. Any other tar file is a root file system: it
 * becomes the only layer of an image whose configuration is made here, too.
 */
#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/push/sys_archive.h"
#include "agent/cli/push/sys_push_folder.h"
#include "agent/image/image.h"
#include "common/backoff.h"
#include "common/digest.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { CHUNK = 256 * 1024, INDEX_MAX = 4096 * 1024 };

struct push {
    struct cli_upload to;
    struct cli_archive *archive;
    bool of_backup; /* the archive is a backup, which may lack optional platforms and layers */
};

/* ---- members of the archive ---- */

static ssize_t member_source(void *arg, void *data, size_t n, struct err *e)
{
    struct cli_member *rest = arg;
    ssize_t got = sys_pread_full(rest->fd, data, rest->size < n ? rest->size : n, rest->offset);
    if (got < 0) {
        return err_set(e, (int)got, "cannot read the archive");
    }
    rest->offset += (uint64_t)got;
    rest->size -= (uint64_t)got;
    return got;
}

static int push_blob(struct push *p, const char *member, const struct digest *d, struct err *e)
{
    struct cli_member m = { .fd = -1 };
    bool there = false;
    int rc = cli_upload_has(&p->to, d, &there, e);
    if (rc == 0 && !there) {
        rc = cli_archive_member(p->archive, member, &m, e);
        rc = rc == 0 ? cli_upload_blob(&p->to, d, m.size, member_source, &m, e) : rc;
        fd_close(m.fd);
    }
    return rc == 0 ? 0 : err_prefix(e, "blob %s", DIGEST_TEXT(d));
}

/* Returns the reference to upload a manifest under: the target's tag, or the digest d if the target
 * has no tag. */
static const char *reference_of(const struct push *p, const struct digest *d,
                                char text[DIGEST_TEXT_CAP])
{
    return p->to.ref.tag[0] != '\0' ? p->to.ref.tag : digest_format(d, text);
}

/* ---- the node's analysis of the image ---- */

/* Returns the image with this digest from the node's list, or NULL if it is no longer there. */
static const struct json *image_of(const struct json *list, const char *digest)
{
    JSON_EACH (image, json_list(list, "images")) {
        if (str_eqs(json_slice(image, "digest"), digest)) {
            return image;
        }
    }
    return NULL;
}

/* Reports what the node found when it analysed the pushed image. A 32-bit entrypoint is an error,
 * as no node could run the image. A notice is printed if files have owner ids above 65535, which
 * become the user "nobody" in a run. */
static int facts_say(struct push *p, const struct json *facts, struct err *e)
{
    struct str arch = json_slice(facts, "arch");
    double owners = cli_json_num(facts, "owners_replaced");

    const char *name = IMAGE_REF_TEXT(&p->to.ref);
    if (str_eqs(arch, "386") || str_eqs(arch, "arm")) {
        return err_say(e, -ENOTSUP,
                       "the program that %s starts is a 32-bit one, which no sandbox runs: build "
                       "the image for 64 bits",
                       name);
    }
    if (owners > 0 && p->to.ctx->view.format != CLI_FORMAT_QUIET) {
        (void)buf_addf(&p->to.ctx->out,
                       "%s: %.0f files belong to ids above 65535, and to nobody (65534) in a run\n",
                       name, owners);
    }
    return 0;
}

/* Waits for the node to unpack and analyse a newly tagged image, and reports the result. Nothing is
 * reported if the token may only push, or the node takes too long. */
static int await_look(struct push *p, const struct digest *d, struct err *e)
{
    enum { MOST_MS = 20000, PAUSE_FIRST_MS = 5, PAUSE_MAX_MS = 640 };
    uint64_t begun = sys_mono_ms();

    const char *text = DIGEST_TEXT(d);
    for (uint64_t tries = 1; p->to.ref.tag[0] != '\0' && sys_mono_ms() - begun < MOST_MS; tries++) {
        AUTO_JSON struct json_doc *doc = NULL;
        int rc = cli_get(p->to.ctx, "/v1/images", &doc, NULL);
        const struct json *image = rc == 0 ? image_of(json_root(doc), text) : NULL;
        const struct json *facts = json_get(image, "programs");
        if (image == NULL || facts != NULL) {
            return facts != NULL ? facts_say(p, facts, e) : 0;
        }
        if (cli_progress_due(&p->to.progress)) {
            cli_progress_show(&p->to.progress, "the node unpacks it");
        }
        sys_sleep_ms(backoff_get_pause_ms(tries, PAUSE_FIRST_MS, PAUSE_MAX_MS));
    }
    return 0;
}

/* ---- OCI layouts ---- */

static int push_document(struct push *p, const struct image_descriptor *d, unsigned depth,
                         const char *reference, struct err *e);

static int push_children(struct push *p, const struct image_manifest *m, unsigned depth,
                         struct err *e)
{
    char path[IMAGE_BLOB_PATH_CAP];
    char text[DIGEST_TEXT_CAP];
    int rc = 0;
    if (!m->index) {
        rc = push_blob(p, image_layout_blob(&m->config.digest, path), &m->config.digest, e);
    }
    for (size_t i = 0; i < m->entries_len && rc == 0; i++) {
        const struct image_descriptor *d = &m->entries[i];
        if (p->of_backup && (m->index || d->has_urls) &&
            !cli_archive_has(p->archive, image_layout_blob(&d->digest, path))) {
            continue;
        }
        if (m->index) {
            rc = push_document(p, d, depth + 1, digest_format(&d->digest, text), e);
        } else if (!image_layer_is_foreign(d) ||
                   cli_archive_has(p->archive, image_layout_blob(&d->digest, path))) {
            rc = push_blob(p, image_layout_blob(&d->digest, path), &d->digest, e);
        }
    }
    return rc;
}

/* Pushes a manifest or an index of the layout, after everything that it refers to. */
static int push_document(struct push *p, const struct image_descriptor *d, unsigned depth,
                         const char *reference, struct err *e)
{
    AUTO_BUF struct buf document = BUF_INIT(IMAGE_MANIFEST_MAX);
    if (depth > IMAGE_INDEX_DEPTH_MAX) {
        return err_say(e, -E2BIG, "the image's indexes (lists of platforms) are nested too deeply");
    }
    int rc = cli_archive_read(p->archive, IMAGE_BLOB_PATH_TEXT(&d->digest), IMAGE_MANIFEST_MAX,
                              &document, e);
    if (rc != 0) {
        return rc;
    }
    struct image_manifest m;
    rc = image_manifest_parse(buf_str(&document), str_of(d->media_type), &m, e);
    if (rc != 0) {
        return rc;
    }
    rc = push_children(p, &m, depth, e);
    if (rc == 0) {
        rc = cli_upload_manifest(&p->to, buf_str(&document), m.media_type, reference, e);
    }
    image_manifest_release(&m);
    return rc;
}

int cli_push_stored(struct cli_ctx *ctx, struct cli_archive *archive, const struct image_ref *ref,
                    struct err *e)
{
    struct push p = { .to = { .ctx = ctx, .ref = *ref }, .archive = archive, .of_backup = true };
    const struct image_descriptor d = { .digest = ref->digest };
    char text[DIGEST_TEXT_CAP];
    return push_document(&p, &d, 0, reference_of(&p, &d.digest, text), e);
}

/* Does the archive lack some platforms of this index? `docker save` writes such archives. */
static bool is_partial(struct push *p, const struct image_manifest *index)
{
    char path[IMAGE_BLOB_PATH_CAP];
    for (size_t i = 0; i < index->entries_len; i++) {
        if (!cli_archive_has(p->archive, image_layout_blob(&index->entries[i].digest, path))) {
            return true;
        }
    }
    return false;
}

/* If *d is a multi-platform index of which the archive lacks some platforms, replaces *d by the
 * manifest for this machine's platform. */
static int narrow(struct push *p, struct image_descriptor *d, struct err *e)
{
    AUTO_BUF struct buf document = BUF_INIT(IMAGE_MANIFEST_MAX);
    struct image_manifest m;
    int rc = cli_archive_read(p->archive, IMAGE_BLOB_PATH_TEXT(&d->digest), IMAGE_MANIFEST_MAX,
                              &document, e);
    if (rc == 0) {
        rc = image_manifest_parse(buf_str(&document), str_of(d->media_type), &m, e);
    }
    if (rc != 0) {
        return rc;
    }
    if (m.index && is_partial(p, &m)) {
        struct image_platform host;
        size_t i = 0;
        image_platform_host(&host);
        rc = image_index_select(&m, &host, &i, e);
        if (rc == 0) {
            *d = m.entries[i];
            d->ref_name = NULL;
        }
    }
    image_manifest_release(&m);
    return rc;
}

static int push_entry(struct push *p, const struct image_descriptor *entry, struct err *e)
{
    struct image_descriptor d = *entry;
    char text[DIGEST_TEXT_CAP];
    int rc = narrow(p, &d, e);
    if (rc == 0) {
        rc = push_document(p, &d, 0, reference_of(p, &d.digest, text), e);
    }
    if (rc == 0) {
        cli_upload_report(&p->to, &d.digest);
        rc = await_look(p, &d.digest, e);
    }
    return rc;
}

/* Does a name in the archive include a repository, rather than only a tag? */
static bool is_full_name(const char *name)
{
    return name != NULL && cli_is_image(str_of(name));
}

/* Fails with a message that lists the archive's images and asks the user to choose one. */
static int which(const struct image_manifest *index, struct err *e)
{
    AUTO_BUF struct buf names = BUF_INIT(400);
    for (size_t i = 0; index->entries != NULL && i < index->entries_len; i++) {
        const char *name = index->entries[i].ref_name;
        if (name != NULL) {
            cli_text_safef(&names, "%s%s", names.len > 0 ? ", " : ": ", name);
        }
    }
    return err_say(e, -EINVAL,
                   "the archive has %zu images%s; add the REPOSITORY:TAG of one of them as "
                   "an argument, or use --all",
                   index->entries_len, buf_cstr(&names));
}

/* How well a name in the archive fits the name that the user gave. */
enum fit { FIT_NONE, FIT_WITHOUT_REGISTRY, FIT_EXACT };

/* Docker puts the registry before each name that it saves, and users leave it out. */
static enum fit compare_names(const char *saved, const struct image_ref *wanted)
{
    struct image_ref ref;

    if (saved == NULL) {
        return FIT_NONE;
    }
    if (strcmp(saved, wanted->tag) == 0) {
        return FIT_EXACT;
    }
    if (image_ref_parse(str_of(saved), &ref, NULL) != 0 || strcmp(ref.tag, wanted->tag) != 0) {
        return FIT_NONE;
    }
    if (strcmp(ref.repository, wanted->repository) == 0) {
        return FIT_EXACT;
    }
    return str_eq(cli_image_strip(str_of(ref.repository)),
                  cli_image_strip(str_of(wanted->repository)))
               ? FIT_WITHOUT_REGISTRY
               : FIT_NONE;
}

/* Finds the entry whose name fits `wanted` best; with NULL all fit alike. Returns NULL if different
 * images fit equally well. So an archive of one image needs no fitting name. */
static const struct image_descriptor *choose_entry(const struct image_manifest *index,
                                                   const struct image_ref *wanted)
{
    const struct image_descriptor *chosen = NULL;
    enum fit best = FIT_NONE;
    bool is_ambiguous = false;

    for (size_t i = 0; i < index->entries_len; i++) {
        const struct image_descriptor *d = &index->entries[i];
        const enum fit fit = wanted != NULL ? compare_names(d->ref_name, wanted) : FIT_NONE;
        if (chosen == NULL || fit > best) {
            chosen = d;
            best = fit;
            is_ambiguous = false;
        } else if (fit == best && fit != FIT_EXACT && !digest_eq(&d->digest, &chosen->digest)) {
            is_ambiguous = true;
        }
    }
    return is_ambiguous ? NULL : chosen;
}

static void drop_referrers(struct image_manifest *index)
{
    size_t kept = 0;

    for (size_t i = 0; i < index->entries_len; i++) {
        if (index->entries[i].is_referrer) {
            mem_free(index->entries[i].ref_name);
        } else {
            index->entries[kept++] = index->entries[i];
        }
    }
    index->entries_len = kept;
}

static int push_index(struct push *p, const struct image_manifest *index, const char *name,
                      struct err *e)
{
    if (name != NULL) {
        const struct image_descriptor *d = choose_entry(index, &p->to.ref);
        return d != NULL ? push_entry(p, d, e) : which(index, e);
    }
    if (choose_entry(index, NULL) == NULL && !cli_args_has(&p->to.ctx->args, "all")) {
        return which(index, e);
    }
    int rc = 0;
    for (size_t i = 0; i < index->entries_len && rc == 0; i++) {
        const struct image_descriptor *d = &index->entries[i];
        if (!is_full_name(d->ref_name)) {
            return err_say(
                e, -EINVAL,
                "the archive does not name its image; add REPOSITORY:TAG as an argument");
        }
        rc = image_ref_parse(cli_image_strip(str_of(d->ref_name)), &p->to.ref, e);
        if (rc == 0) {
            rc = push_entry(p, d, e);
        }
    }
    return rc;
}

static int push_layout(struct push *p, const char *name, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(INDEX_MAX);
    struct image_manifest index;
    int rc = cli_archive_read(p->archive, "oci-layout", 4096, &text, e);
    if (rc == 0) {
        rc = image_layout_check(buf_str(&text), e);
    }
    buf_reset(&text);
    if (rc == 0) {
        rc = cli_archive_read(p->archive, "index.json", INDEX_MAX, &text, e);
    }
    if (rc == 0) {
        rc = image_manifest_parse(buf_str(&text), (struct str){ NULL, 0 }, &index, e);
    }
    if (rc != 0) {
        return rc;
    }
    drop_referrers(&index);
    if (!index.index || index.entries == NULL || index.entries_len == 0) {
        rc = err_say(e, -EINVAL, "index.json names no image");
    } else {
        rc = push_index(p, &index, name, e);
    }
    image_manifest_release(&index);
    return rc;
}

/* ---- docker save ---- */

/* Reads a member to find its digest, size and media type. */
static int measure(struct push *p, const char *member, bool is_layer, struct image_descriptor *ret,
                   struct err *e)
{
    AUTO_DIGEST_CTX struct digest_ctx *hash = digest_ctx_new(DIGEST_SHA256);
    AUTO_MEM unsigned char *piece = mem_alloc(CHUNK);
    struct cli_member m = { .fd = -1 };
    int rc = cli_archive_member(p->archive, member, &m, e);
    if (rc != 0) {
        return rc;
    }
    memset(ret, 0, sizeof(*ret));
    ret->size = m.size;
    const char *kind = "";
    uint64_t at = 0;
    while (at < m.size && rc == 0) {
        size_t want = m.size - at < CHUNK ? (size_t)(m.size - at) : CHUNK;
        ssize_t n = sys_pread_full(m.fd, piece, want, m.offset + at);
        if (n != (ssize_t)want) {
            rc = err_say(e, -EIO, "'%s' could not be read", member);
            break;
        }
        if (at == 0 && want > 4) {
            kind = memcmp(piece, "\x1f\x8b", 2) == 0           ? "+gzip"
                   : memcmp(piece, "\x28\xb5\x2f\xfd", 4) == 0 ? "+zstd"
                                                               : "";
        }
        digest_ctx_update(hash, piece, want);
        at += want;
    }
    fd_close(m.fd);
    digest_ctx_final(hash, &ret->digest);
    AUTO_BUF struct buf type = BUF_INIT(IMAGE_MEDIA_TYPE_MAX);
    (void)buf_addf(&type, "%s%s", is_layer ? IMAGE_TYPE_OCI_LAYER : IMAGE_TYPE_OCI_CONFIG,
                   is_layer ? kind : "");
    INSIST(str_copy(ret->media_type, sizeof(ret->media_type), buf_str(&type)) == 0);
    return rc;
}

/* Writes and uploads a manifest for a config and layers that have already been uploaded. */
static int push_made(struct push *p, const struct image_descriptor *config,
                     const struct image_descriptor *layers, size_t layers_len, struct err *e)
{
    AUTO_BUF struct buf manifest = BUF_INIT(IMAGE_MANIFEST_MAX);
    char text[DIGEST_TEXT_CAP];
    struct digest d;
    int rc = image_manifest_write(config, layers, layers_len, &manifest);
    if (rc != 0) {
        return err_set(e, rc, "cannot create the manifest");
    }
    digest_of(DIGEST_SHA256, manifest.data, manifest.len, &d);
    rc = cli_upload_manifest(&p->to, buf_str(&manifest), IMAGE_TYPE_OCI_MANIFEST,
                             reference_of(p, &d, text), e);
    if (rc == 0) {
        cli_upload_report(&p->to, &d);
        rc = await_look(p, &d, e);
    }
    return rc;
}

static int push_saved_one(struct push *p, const struct image_saved *image, struct err *e)
{
    struct image_descriptor config;
    AUTO_MEM struct image_descriptor *layers = mem_calloc(image->layers.n + 1, sizeof(*layers));
    int rc = measure(p, image->config, false, &config, e);
    for (size_t i = 0; i < image->layers.n && rc == 0; i++) {
        rc = measure(p, image->layers.v[i], true, &layers[i], e);
        if (rc == 0) {
            rc = push_blob(p, image->layers.v[i], &layers[i].digest, e);
        }
    }
    if (rc == 0) {
        rc = push_blob(p, image->config, &config.digest, e);
    }
    return rc == 0 ? push_made(p, &config, layers, image->layers.n, e) : rc;
}

/* choose_entry() for the older format, which lists each image once, with all its names. */
static const struct image_saved *choose_saved(const struct image_saved_list *list,
                                              const struct image_ref *wanted)
{
    const struct image_saved *chosen = list->n == 1 ? &list->v[0] : NULL;
    enum fit best = FIT_NONE;

    for (size_t i = 0; i < list->n; i++) {
        for (size_t t = 0; t < list->v[i].tags.n; t++) {
            const enum fit fit = compare_names(list->v[i].tags.v[t], wanted);
            if (fit > best) {
                chosen = &list->v[i];
                best = fit;
            } else if (fit == best && fit == FIT_WITHOUT_REGISTRY && chosen != &list->v[i]) {
                chosen = NULL;
            }
        }
    }
    return chosen;
}

static int push_saved_list(struct push *p, const struct image_saved_list *list, const char *name,
                           struct err *e)
{
    bool all = cli_args_has(&p->to.ctx->args, "all");
    if (list->n == 0) {
        return err_say(e, -EINVAL, "manifest.json names no image");
    }
    const struct image_saved *chosen = name != NULL ? choose_saved(list, &p->to.ref) : NULL;
    if (chosen != NULL) {
        return push_saved_one(p, chosen, e);
    }
    const bool takes_all = name == NULL && (all || list->n == 1);
    bool found = false;
    int rc = 0;
    for (size_t i = 0; takes_all && i < list->n && rc == 0; i++) {
        for (size_t t = 0; t < list->v[i].tags.n && rc == 0; t++) {
            found = true;
            rc = image_ref_parse(cli_image_strip(str_of(list->v[i].tags.v[t])), &p->to.ref, e);
            rc = rc != 0 ? rc : push_saved_one(p, &list->v[i], e);
        }
    }
    if (rc == 0 && !found) {
        return list->n > 1
                   ? err_say(
                         e, -EINVAL,
                         "the archive has %zu images; add the REPOSITORY:TAG of one of them as an "
                         "argument, or use --all",
                         list->n)
                   : err_say(
                         e, -EINVAL,
                         "the archive does not name its image; add REPOSITORY:TAG as an argument");
    }
    return rc;
}

static int push_saved(struct push *p, const char *name, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(INDEX_MAX);
    struct image_saved_list list;
    int rc = cli_archive_read(p->archive, "manifest.json", INDEX_MAX, &text, e);
    if (rc == 0) {
        rc = image_saved_parse(buf_str(&text), &list, e);
    }
    if (rc != 0) {
        return rc;
    }
    rc = push_saved_list(p, &list, name, e);
    image_saved_release(&list);
    return rc;
}

/* ---- root file systems ---- */

/* Generates and uploads a minimal image configuration. The same layer always gives the same one. */
static int push_config(struct push *p, const struct digest *layer, struct image_descriptor *ret,
                       struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(IMAGE_CONFIG_MAX);
    int rc = image_config_write(layer, 1, &text);
    memset(ret, 0, sizeof(*ret));
    INSIST(str_copy(ret->media_type, sizeof(ret->media_type), STR(IMAGE_TYPE_OCI_CONFIG)) == 0);
    ret->size = text.len;
    digest_of(DIGEST_SHA256, text.data, text.len, &ret->digest);
    if (rc != 0) {
        return err_set(e, rc, "cannot create the image's configuration");
    }
    return cli_upload_text(&p->to, &ret->digest, buf_str(&text), e);
}

static int push_root(struct push *p, const char *file, const char *name, struct err *e)
{
    struct image_descriptor layer;
    struct image_descriptor config;
    if (cli_archive_is_dir(p->archive)) {
        return err_say(
            e, -EINVAL,
            "'%s' is not an OCI layout; to put it on top of an image, add --from BASE; if it is a root file system: tar -C '%s' -c . | agent push - REPOSITORY:TAG",
            file, file);
    }
    if (cli_archive_is_empty(p->archive)) {
        return err_say(e, -EINVAL, "'%s' holds no file%s", file,
                       strcmp(file, "-") == 0 ? "; did the command before it fail?" : "");
    }
    if (name == NULL) {
        return err_say(e, -EINVAL,
                       "'%s' is neither an OCI layout nor from docker save; to make it the root "
                       "file system of an image, add REPOSITORY:TAG as an argument",
                       file);
    }
    int rc = measure(p, CLI_ARCHIVE_WHOLE, true, &layer, e);
    if (rc == 0) {
        rc = push_blob(p, CLI_ARCHIVE_WHOLE, &layer.digest, e);
    }
    if (rc == 0) {
        rc = push_config(p, &layer.digest, &config, e);
    }
    return rc == 0 ? push_made(p, &config, &layer, 1, e) : rc;
}

/* ---- the command ---- */

static int push(struct push *p, const char *file, const char *name, struct err *e)
{
    bool shown = false;
    int rc = cli_wants_progress(p->to.ctx, &shown, e);
    if (rc == 0 && name != NULL) {
        rc = image_ref_parse(str_of(name), &p->to.ref, e);
    }
    if (rc == 0) {
        rc = cli_archive_open(file, &p->archive, e);
    }
    if (rc == -ENOENT && name == NULL && cli_is_image(str_of(file))) {
        return err_say(
            e, rc,
            "there is no file '%s'; to push an image from Docker: docker save %s | agent push -",
            file, file);
    }
    if (rc != 0) {
        return rc;
    }
    cli_progress_init(&p->to.progress, shown);
    if (cli_archive_has(p->archive, "oci-layout") && cli_archive_has(p->archive, "index.json")) {
        rc = push_layout(p, name, e);
    } else if (cli_archive_has(p->archive, "manifest.json")) {
        rc = push_saved(p, name, e);
    } else {
        rc = push_root(p, file, name, e);
    }
    cli_progress_clear(&p->to.progress);
    return rc;
}

int cli_cmd_push(struct cli_ctx *ctx)
{
    struct err e = { .code = 0 };
    const struct cli_args *a = &ctx->args;
    struct push p = { .to = { .ctx = ctx } };
    if (cli_args_has(a, "from") || cli_args_has(a, "at")) {
        return cli_cmd_push_folder(ctx);
    }
    int rc = push(&p, a->pos[0], a->pos_len > 1 ? a->pos[1] : NULL, &e);
    p.archive = cli_archive_free(p.archive);
    int code = cli_print(ctx, CLI_EXIT_OK);
    return rc == 0 ? code : cli_fail(CLI_EXIT_FAILED, "%s", e.text);
}
