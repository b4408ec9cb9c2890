/*
 * The hash of base, input files and command names a tag in the job's repository. If no job of the
 * apply has such a tag, then for each platform:
 *
 *   base and input files are pushed under a temporary tag
 *     -> the command runs on that image, and its log is shown
 *     -> the run's result, a layer, is downloaded and pushed
 *
 * The tag is set last, so a failure leaves nothing that a later apply would use.
 */
#include "agent/cli/push/sys_install.h"

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/cli/push/sys_archive.h"
#include "agent/cli/push/sys_folder.h"
#include "agent/cli/push/sys_image.h"
#include "agent/cli/push/sys_install_files.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/sys/sys.h"
#include "common/text.h"

/* What the steps share during one call of cli_install_extend_base(), which blocks. */
struct step_args {
    struct cli_upload *to;
    const struct cli_install_args *args;
    struct cli_install install; /* args->install, with what the folder's lock needs */
    struct cli_install_job *own;
    struct cli_layer inputs;
    struct image_blob inputs_blob;
    char tag_prefix[STR_NAME_MAX + 2];
    char hash[IMAGE_INSTALL_TAG_DIGITS + 1];
};

/* ---- the run ---- */

/* Has the node check the run's document as if it were a job's, and prints what the run would lack.
 */
static int preview_run(const struct step_args *x, const char *image, struct err *e)
{
    AUTO_BUF struct buf body = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_JSON struct json_doc *answer = NULL;
    struct str text;

    const char *target = CLI_TARGET(
        "/v1/jobs/", str_slice(str_of(x->args->job), 0, STR_NAME_MAX - strlen(".install")),
        ".install/preview");
    (void)buf_adds(&body, "{\"pushes_image\":true,\"document\":");
    cli_install_write(&x->install, image, &body);
    (void)buf_addc(&body, '}');
    const int rc = cli_call(x->to->ctx, "POST", target, buf_str(&body), &answer, NULL, e);
    if (rc != 0) {
        return rc;
    }
    for (const struct json *v = json_first(json_root(answer), "lacks"); json_str(v, &text);
         v = v->next) {
        (void)cli_fail(0, "warning: job '%s': its install step: %.*s", x->args->job, STR_ARG(text));
    }
    return 0;
}

static int submit_run(const struct step_args *x, const struct image_ref *image,
                      char id[ULID_TEXT_CAP], struct err *e)
{
    AUTO_BUF struct buf document = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_JSON struct json_doc *run = NULL;

    const char *target = CLI_TARGET("/v1/jobs/", str_of(x->args->job), "/installs");
    cli_install_write(&x->install, IMAGE_REF_TEXT(image), &document);
    const int rc = cli_call(x->to->ctx, "POST", target, buf_str(&document), &run, NULL, e);
    if (rc == 0 && str_copy(id, ULID_TEXT_CAP, json_slice(json_root(run), "id")) != 0) {
        return err_say(e, -EPROTO, "the node's answer does not name the install run");
    }
    return rc;
}

/* Copies both streams of the run to stderr, because stdout is for the result of `apply`. */
static int follow_run(const struct step_args *x, const char *id, struct err *e)
{
    AUTO_FD int own_stdout = fd_dup(STDOUT_FILENO, 3);
    AUTO_FD int signals = cli_catch_signals(e);

    if (signals < 0) {
        return signals;
    }
    (void)cli_fail(0, "job '%s': installing its dependencies in run %s", x->args->job, id);
    (void)dup2(STDERR_FILENO, STDOUT_FILENO);
    x->to->ctx->is_stdout_log = true;
    const int code = cli_wait_run(x->to->ctx, id, NULL, signals, &x->to->progress);
    x->to->ctx->is_stdout_log = false;
    (void)dup2(own_stdout, STDOUT_FILENO);
    cli_unblock_signals();
    /* Codes above those of signals are the command's own: npm exits with 254 for a missing file. */
    if (code != 0 && (code < CLI_EXIT_AGENT || code >= 128 + NSIG)) {
        (void)cli_fail(
            0,
            "note: an install sees only its lists of packages and code.install.files, and of those nothing that is ignored or outside the folder; it may write up to code.install.disk; 'agent debug %s' opens a shell in its sandbox",
            id);
    }
    return code == 0 ? 0 : err_say(e, -ECHILD, "run %s did not succeed (exit code %d)", id, code);
}

/* Runs the command on one platform's base. The temporary tag is random, because several clients may
 * install at once. A tenant could not name the image by its digest. */
static int run_command(const struct step_args *x, const struct json *base, char id[ULID_TEXT_CAP],
                       struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_IMAGE struct cli_image image = { .platforms_len = 0 };
    struct image_ref ref = x->to->ref;
    struct err ignored = { .code = 0 };

    (void)snprintf(ref.tag, sizeof ref.tag, "%s" IMAGE_INPUTS_TAG "%016" PRIx64 "%016" PRIx64,
                   x->tag_prefix, sys_random_u64(), sys_random_u64());
    int rc = cli_image_add(&image, base, &x->inputs_blob, 1, x->args->workdir, STR(""), e);
    rc = rc != 0 ? rc : cli_image_finish(&image, e);
    bool is_there = false;
    rc = rc != 0 ? rc : cli_upload_has(x->to, &x->inputs_blob.digest, &is_there, e);
    rc = rc != 0 || is_there ? rc : cli_layer_upload(&x->inputs, &x->inputs_blob, x->to, e);
    rc = rc != 0 ? rc : cli_image_send(&image, x->to, ref.tag, e);
    if (rc != 0) {
        return rc;
    }
    rc = submit_run(x, &ref, id, e);
    rc = rc != 0 ? rc : follow_run(x, id, e);
    /* Remove the install's temporary tag through the registry, which keeps the image's blobs.
     * Another client with the same inputs may have skipped their upload because they exist. */
    (void)buf_addf(&target, "/v2/%s/manifests/%s", ref.repository, ref.tag);
    (void)cli_call(x->to->ctx, "DELETE", buf_cstr(&target), STR(""), NULL, NULL, &ignored);
    return rc;
}

/* ---- the layer ---- */

struct transfer {
    int file;
    struct digest_ctx *hash;
    uint64_t size;
};

static int write_piece(void *arg, struct str data, struct err *e)
{
    struct transfer *t = arg;
    const int rc = sys_pwrite_full(t->file, data.p, data.n, t->size);

    digest_ctx_update(t->hash, data.p, data.n);
    t->size += data.n;
    return rc == 0 ? 0 : err_set(e, rc, "cannot write the layer to TMPDIR");
}

static ssize_t read_piece(void *arg, void *p, size_t n, struct err *e)
{
    const struct transfer *t = arg;
    const ssize_t got = sys_read(t->file, p, n);

    return got >= 0 ? got : err_set(e, (int)got, "cannot read the layer from TMPDIR");
}

/* Appends the list of the layer's files to `files`. */
static int push_result(const struct step_args *x, const char *id, struct buf *files,
                       struct image_blob *ret, struct err *e)
{
    struct cli_upload *to = x->to;
    AUTO_DIGEST_CTX struct digest_ctx *hash = digest_ctx_new(DIGEST_SHA256);
    AUTO_FD int file = cli_open_scratch(e);
    int status = 0;

    if (file < 0) {
        return file;
    }
    const char *target = CLI_TARGET("/v1/runs/", str_of(id), "/files.tar");
    const struct cli_request req = { .method = "GET", .target = target };
    struct transfer t = { .file = file, .hash = hash };
    if (cli_stream(to->ctx, &req, write_piece, &t, &status, e) != 0) {
        return err_prefix(e, "the result of run %s", id);
    }
    digest_ctx_final(hash, &ret->digest);
    ret->size = t.size;
    const int rc = cli_install_list_files(file, x->inputs.at, files, e);
    return rc != 0 ? rc : cli_upload_blob(to, &ret->digest, ret->size, read_piece, &t, e);
}

static int install_platforms(const struct step_args *x, const struct json *base, const char *tag,
                             struct err *e)
{
    AUTO_IMAGE struct cli_image image = { .platforms_len = 0 };
    int rc = 0;

    for (const struct json *v = json_first(base, "images"); rc == 0 && v != NULL; v = v->next) {
        char id[ULID_TEXT_CAP];
        struct image_blob layer;
        AUTO_BUF struct buf files = BUF_INIT(IMAGE_MANIFEST_MAX);
        rc = run_command(x, v, id, e);
        rc = rc != 0 ? rc : push_result(x, id, &files, &layer, e);
        rc = rc != 0 ? rc
                     : cli_image_add(&image, v, &layer, 1, x->args->workdir, buf_str(&files), e);
    }
    rc = rc != 0 ? rc : cli_image_finish(&image, e);
    return rc != 0 ? rc : cli_image_send(&image, x->to, tag, e);
}

/* ---- the cache ---- */

static int read_list(void *arg, const char *path, struct buf *out, struct err *e)
{
    const struct step_args *x = arg;
    AUTO_BUF struct buf raw = BUF_INIT(out->max + 1);
    const int rc = sys_read_file(x->args->fd, path, out->max, &raw, e);

    return rc != 0 ? rc : text_to_utf8(buf_str(&raw), out, e);
}

static int compute_hash(struct step_args *x, const struct json *base, struct err *e)
{
    AUTO_BUF struct buf all = BUF_INIT(CLI_ANSWER_MAX);
    struct digest key;

    (void)buf_adds(&all, IMAGE_INSTALL_FILES " 2"); /* the version of that list */
    cli_install_write(&x->install, NULL, &all);
    (void)buf_adds(&all, DIGEST_TEXT(&x->inputs_blob.digest));
    for (const struct json *v = json_first(base, "images"); v != NULL; v = v->next) {
        (void)buf_addstr(&all, json_slice(v, "manifest"));
    }
    if (buf_error(&all) != 0) {
        return err_set(e, -ENOMEM, "cannot hash the inputs of the install step");
    }
    digest_of(DIGEST_SHA256, all.data, all.len, &key);
    (void)snprintf(x->hash, sizeof x->hash, "%.*s", IMAGE_INSTALL_TAG_DIGITS,
                   DIGEST_HEX_TEXT(&key));
    return 0;
}

/* Returns the name that the result of this install has if it is the job's. */
static struct image_ref name_result(const struct step_args *x, const struct cli_install_job *job)
{
    struct image_ref ref = job->image;
    char prefix[STR_NAME_MAX + 2];

    image_code_tag_prefix(job->name, ref.repository, prefix);
    (void)snprintf(ref.tag, sizeof ref.tag, "%s" IMAGE_INSTALL_TAG "%s", prefix, x->hash);
    return ref;
}

/* Gets the result of this install from the job's tag. Returns -ENOENT if there is none. A tenant
 * can push anything under its tags, so the node refuses the result of another tenant's job. */
static int get_result(const struct step_args *x, const struct cli_install_job *job,
                      struct json_doc **ret, struct err *e)
{
    const struct image_ref ref = name_result(x, job);
    const struct cli_base_request request = { .from = IMAGE_REF_TEXT(&ref),
                                              .dry = x->args->dry,
                                              .no_upstream = true,
                                              .same_tenant = job != x->own };

    return cli_image_get_base(x->to, &request, ret, e);
}

/* Returns the result of another job of the apply, or NULL. With is_done, that job has been given
 * this install already; otherwise it is still to come, and may have the result of an earlier apply.
 */
static struct json_doc *find_shared_result(const struct step_args *x, bool is_done)
{
    const struct cli_install_job *jobs = (void *)x->args->jobs->data;
    struct json_doc *found = NULL;

    for (size_t i = 0; found == NULL && i < x->args->jobs->len / sizeof *jobs; i++) {
        struct err ignored = { .code = 0 };
        if (&jobs[i] != x->own && strcmp(jobs[i].hash, is_done ? x->hash : "") == 0) {
            (void)get_result(x, &jobs[i], &found, &ignored);
        }
    }
    return found;
}

static bool has_same_images(const struct json *a, const struct json *b)
{
    const struct json *v = json_first(a, "images");
    const struct json *w = json_first(b, "images");

    while (v != NULL && w != NULL && str_eq(json_slice(v, "manifest"), json_slice(w, "manifest"))) {
        v = v->next;
        w = w->next;
    }
    return v == NULL && w == NULL;
}

/* Gives another job's result this job's tag too, so that an apply of this job alone finds it. */
static int tag_shared_result(const struct step_args *x, const struct json *result, struct err *e)
{
    AUTO_IMAGE struct cli_image image = { .platforms_len = 0 };
    const struct image_ref ref = name_result(x, x->own);
    int rc = 0;

    for (const struct json *v = json_first(result, "images"); rc == 0 && v != NULL; v = v->next) {
        AUTO_BUF struct buf files = BUF_INIT(IMAGE_MANIFEST_MAX);
        rc = cli_install_read_files(v, &files, e);
        rc = rc != 0 ? rc : cli_image_add(&image, v, NULL, 0, x->args->workdir, buf_str(&files), e);
    }
    rc = rc != 0 ? rc : cli_image_finish(&image, e);
    return rc != 0 ? rc : cli_image_send(&image, x->to, ref.tag, e);
}

/* Finds a result that spares the install. That of an earlier job of this apply comes before the
 * job's own, so that all jobs get the same versions. Returns -ENOENT if there is none. */
static int find_result(const struct step_args *x, struct json_doc **ret, struct err *e)
{
    const bool is_reinstall = cli_args_has(&x->to->ctx->args, "reinstall");
    AUTO_JSON struct json_doc *shared = find_shared_result(x, true);
    AUTO_JSON struct json_doc *own = NULL;
    int rc = is_reinstall ? -ENOENT : get_result(x, x->own, &own, e);

    if (rc != 0 && rc != -ENOENT) {
        return rc;
    }
    if (shared == NULL && own == NULL && !is_reinstall) {
        shared = find_shared_result(x, false);
    }
    if (shared == NULL || (own != NULL && has_same_images(json_root(own), json_root(shared)))) {
        *ret = own;
        own = NULL;
        return rc;
    }
    rc = x->args->dry ? 0 : tag_shared_result(x, json_root(shared), e);
    if (rc == 0) {
        *ret = shared;
        shared = NULL;
    }
    return rc;
}

static struct cli_install_job *find_own_job(const struct cli_install_args *args)
{
    struct cli_install_job *jobs = (void *)args->jobs->data;

    for (size_t i = 0;; i++) {
        REQUIRE(i < args->jobs->len / sizeof *jobs);
        if (jobs[i].hash[0] == '\0' && strcmp(jobs[i].name, args->job) == 0) {
            return &jobs[i];
        }
    }
}

/* A change of what is checked may install nothing, so each apply checks. */
static int check_project(struct step_args *x, struct err *e)
{
    AUTO_BUF struct buf line = BUF_INIT(4096);
    AUTO_BUF struct buf text = BUF_INIT(4096);
    int rc = cli_install_obey_lock(&x->install, x->args->folder, read_list, x, &line, e);

    rc = rc != 0 ? rc
                 : cli_install_check_build(&x->install, x->args->folder, read_list, x, &line, e);
    if (line.len != 0) {
        (void)buf_addf(&text, "    %s\n", buf_cstr(&line));
        (void)cli_write(STDERR_FILENO, text.data, text.len);
    }
    return rc;
}

int cli_install_extend_base(struct cli_upload *to, const struct cli_install_args *args,
                            struct json_doc **base, struct err *e)
{
    struct step_args x = {
        .to = to,
        .args = args,
        .install = *args->install,
        .own = find_own_job(args),
        .inputs = { args->folder, args->fd, str_of(args->workdir + 1), CLI_INSTALL_INPUTS },
    };
    struct json_doc *installed = NULL;
    char name[IMAGE_REF_CAP];

    image_code_tag_prefix(args->job, to->ref.repository, x.tag_prefix);
    int rc = check_project(&x, e);
    rc = rc != 0 ? rc : cli_install_mark_inputs(&x.install, args->folder, read_list, &x, e);
    rc = rc != 0 ? rc : cli_layer_measure(&x.inputs, &x.inputs_blob, e);
    rc = rc != 0 ? rc : compute_hash(&x, json_root(*base), e);
    if (rc != 0) {
        return rc;
    }
    rc = find_result(&x, &installed, e);
    if (rc == -ENOENT) {
        const struct image_ref ref = name_result(&x, x.own);
        rc = preview_run(&x, image_ref_format(&ref, name), e);
        if (rc == 0 && args->dry) {
            return cli_fail(1, "job '%s': its dependencies would be installed", args->job);
        }
        rc = rc != 0 ? rc : install_platforms(&x, json_root(*base), ref.tag, e);
        rc = rc != 0 ? rc : get_result(&x, x.own, &installed, e);
    }
    if (rc == 0) {
        memcpy(x.own->hash, x.hash, sizeof x.hash);
        json_free(*base);
        *base = installed;
        rc = cli_install_refuse_hidden(args, json_root(installed), e);
    }
    return rc;
}
