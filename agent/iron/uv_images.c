/* The images of code packages that are uploaded as zips: fetches a base image, pushes the built
 * image to this node's registry, and reads the zip back for a download. */
#include <errno.h>
#include <stdio.h>

#include "agent/iron/uv_package.h"
#include "common/ustar.h"

/* ---- fetching an image ---- */

struct iron_wanted {
    struct iron_call *call;
    iron_step_fn *then;
    struct image_ref ref;
    /* a dummy run for supply_reference_new(): only image and image_digest are set */
    struct run run;
    struct supply_reference *want; /* holds the image while the request lasts */
    struct scope_hook end;
};

static void resolve(struct iron_wanted *x);

static void fetched(void *arg, int rc, const char *why)
{
    struct iron_wanted *x = arg;

    if (rc != 0) {
        iron_say(x->call, rc == -EAGAIN || rc == -EBUSY ? 503 : 400, "image '%s': %s", x->run.image,
                 why);
    } else {
        resolve(x);
    }
}

static void resolved(void *arg, int status, struct image_resolved *image, const struct err *e)
{
    struct iron_wanted *x = arg;
    struct iron_call *c = x->call;
    bool ready = false;

    if (x->want == NULL && status == -ENOENT &&
        supply_in_cluster(c->node, &x->ref, &x->run.image_digest)) {
        x->ref.digest = x->run.image_digest; /* a member has the image, so fetch it from there */
        x->want = supply_reference_new(c->node, &x->run, "", fetched, x, &ready);
        if (ready) {
            resolve(x);
        }
    } else if (status != 0) {
        image_resolved_free(image);
        iron_say(c, status == -EAGAIN || status == -EBUSY ? 503 : 400,
                 "image '%s': %s; push it first, or name its registry in registry.upstreams",
                 x->run.image, err_text(e));
    } else {
        c->image = image;
        x->then(c);
    }
}

static void resolve(struct iron_wanted *x)
{
    supply_resolve(x->call->node, scope_of(x), &x->ref, resolved, x);
}

static void wanted_ended(void *arg)
{
    struct iron_wanted *x = arg;

    x->want = supply_reference_free(x->want);
}

void iron_image_get(struct iron_call *c, const char *name, iron_step_fn *then)
{
    struct iron_wanted *x = scope_alloc(scope_of(c), sizeof *x, NULL);
    struct err e = { 0 };

    scope_hook_add(scope_of(c), &x->end, wanted_ended, x);
    x->call = c;
    x->then = then;
    (void)str_copy(x->run.image, sizeof x->run.image, str_of(name));
    if (iron_ok(c, image_ref_parse(str_of(name), &x->ref, &e), &e)) {
        resolve(x);
    }
}

/* ---- pushing: mount the base's layers, then upload ours, the config and the manifest ---- */

struct iron_pushing {
    struct iron_package_job *package;
    iron_step_fn *then;
    struct image_extended image;
    struct image_ref ref;
    size_t step;
};

static void push_next(struct iron_call *c);

static void pushed(struct iron_call *c)
{
    const struct json *first = json_first(iron_reply(c), "errors");

    if (c->status == 201) {
        push_next(c);
    } else {
        iron_say(c, c->status == 507 ? 507 : 502, "the package's image was not stored (%d): %s",
                 c->status, json_text(first, "message"));
    }
}

static void push_next(struct iron_call *c)
{
    struct iron_pushing *x = c->pushing;
    struct iron_package_job *p = x->package;
    const size_t below = c->image->layers_len;
    const size_t step = x->step++;
    /* Counts the steps that follow the mounts of the base's layers; valid once step >= below. */
    const size_t own = step - below;
    char target[IRON_TARGET_MAX];
    char digest[DIGEST_TEXT_CAP];

    if (step < below) {
        iron_ask(c, IRON_AS_PUSHER, "POST", pushed, "/v2/%s/blobs/uploads/?mount=%s",
                 x->ref.repository, digest_format(&c->image->layers[step].digest, digest));
    } else if (own <= IRON_LAYERS) {
        const struct image_blob *blob = own < IRON_LAYERS ? &p->layers[own] : &x->image.config.blob;
        (void)snprintf(target, sizeof target, "/v2/%s/blobs/uploads/?digest=%s", x->ref.repository,
                       digest_format(&blob->digest, digest));
        if (iron_ask_new(c, IRON_AS_PUSHER, "POST", target, pushed, NULL) == NULL) {
            return;
        }
        if (own < IRON_LAYERS) {
            http_call_body_file(c->up, fd_take(&p->fds[own]), 0, blob->size);
        } else {
            http_call_body(c->up, x->image.config.text.data, x->image.config.text.len);
        }
        http_call_send(c->up);
    } else if (own == IRON_LAYERS + 1) {
        (void)snprintf(target, sizeof target, "/v2/%s/manifests/%s", x->ref.repository, x->ref.tag);
        if (iron_ask_new(c, IRON_AS_PUSHER, "PUT", target, pushed, NULL) != NULL) {
            http_call_header(c->up, "Content-Type", IMAGE_TYPE_OCI_MANIFEST);
            http_call_body(c->up, x->image.manifest.text.data, x->image.manifest.text.len);
            http_call_send(c->up);
        }
    } else {
        x->then(c);
    }
}

/* Builds the image's manifest, configuration and name. The tag contains the manifest's digest. So
 * an identical upload makes no new revision, and an upload that is refused later does not replace a
 * job's image. */
static int make_documents(struct iron_call *c, const char *job, char dst[RUN_IMAGE_CAP],
                          struct err *e)
{
    struct iron_pushing *x = c->pushing;
    const struct iron_package_job *p = x->package;
    const int rc = iron_package_image(json_root(p->base_manifest), json_root(p->base_config),
                                      json_root(c->body), p->layers, &x->image, e);

    if (rc != 0) {
        return rc == -E2BIG ? -EINVAL : rc;
    }
    (void)snprintf(dst, RUN_IMAGE_CAP, "%.64siron-packages:%.64s-%.16s", c->project.prefix, job,
                   DIGEST_HEX_TEXT(&x->image.manifest.blob.digest));
    return image_ref_parse(str_of(dst), &x->ref, e) != 0
               ? err_prefix(e, "the token's prefix is not valid at the start of a repository name")
               : 0;
}

static void pushing_release(void *arg)
{
    struct iron_pushing *x = arg;

    image_extended_release(&x->image);
}

void iron_image_push(struct iron_call *c, struct iron_package *p, const char *job,
                     char dst[RUN_IMAGE_CAP], iron_step_fn *then)
{
    struct iron_pushing *x = scope_alloc(scope_of(c), sizeof *x, pushing_release);
    struct err e = { 0 };

    c->pushing = x;
    x->package = p->job;
    x->then = then;
    if (iron_ok(c, make_documents(c, job, dst, &e), &e)) {
        push_next(c);
    }
}

/* ---- download: the zip is the only entry of the image's last layer ---- */

static void send_zip(struct iron_call *c)
{
    enum { SIZE_AT = 124, SIZE_DIGITS = 11 }; /* the octal size field of a tar header */
    const size_t layers = c->image->layers_len;
    char head[USTAR_BLOCK] = "";
    uint64_t layer_bytes = 0;
    uint64_t bytes = 0;
    AUTO_FD int fd = layers == 0
                         ? -1
                         : image_store_blob_open(
                               c->node->images, &c->image->layers[layers - 1].digest, &layer_bytes);

    (void)sys_pread_full(fd, head, sizeof head, 0);
    for (size_t i = 0; i < SIZE_DIGITS; i++) {
        bytes = bytes * 8 + (uint64_t)(head[SIZE_AT + i] & 7);
    }
    if (memcmp(head, IRON_PACKAGE_ZIP, sizeof IRON_PACKAGE_ZIP) != 0 ||
        USTAR_BLOCK + bytes > layer_bytes) {
        iron_say(c, 404, "this code has no zip: it is the image %s", c->job->image);
        return;
    }
    iron_headers(c);
    http_res_headerf(c->req, "Content-Disposition", "filename=%s_%lu.zip",
                     c->job->name + strlen(c->project.prefix), (unsigned long)c->job->revision);
    http_res_send_file(c->req, 200, "application/zip", fd_take(&fd), USTAR_BLOCK, bytes);
}

static void revision_came(void *arg, const struct answer_error *error, const struct job *job,
                          bool created, bool changed)
{
    struct iron_call *c = arg;

    if (error != NULL || !iron_project_has(&c->project, job->name, job)) {
        iron_say(c, 404, "this code has no such revision");
    } else if (strstr(job->image, "iron-packages:") == NULL) {
        iron_say(c, 404, "this code has no zip: it is the image %s", job->image);
    } else {
        job_free(c->job);
        c->job = job_dup(job);
        iron_image_get(c, job->image, send_zip);
    }
}

void iron_code_download(struct iron_call *c)
{
    uint64_t revision = 0;
    struct err e = { 0 };

    if (iron_query_parse(c, "revision") &&
        iron_ok(c, iron_read_count(json_root(c->body), "revision", UINT32_MAX, &revision, &e),
                &e)) {
        node_job_get(c->node, str_of(c->job->name), (uint32_t)revision, revision_came, c);
    }
}
