/*
 * Uploads of IronWorker code packages: a multipart form or a JSON body becomes a job document.
 *
 *   without a zip:  body ─> check the name's project ─> PUT /v1/jobs/JOB ─> find what is
 *                   missing for a run ─> 200
 *   with a zip:     the same, but before the PUT: check the base image ─> build ─> push
 */
#include <errno.h>
#include <stdio.h>

#include "agent/iron/uv_package.h"
#include "common/multipart.h"

enum { PARTS_MAX = 16 }; /* most parts of a form */

struct upload {
    struct multipart form;
    struct buf data;
    enum { OTHER, DATA, ZIP } part; /* the part of the form that is being received */
    struct iron_package *package;   /* NULL: the upload has no zip so far */
    struct err e;                   /* what is wrong with the form */
    char job[RUN_JOB_CAP];
    char image[RUN_IMAGE_CAP]; /* with a zip: first the base image, then the built image */
};

static void upload_release(void *arg)
{
    struct upload *u = arg;

    buf_release(&u->data);
}

/* ---- the job ---- */

static void lacks_came(void *arg, const struct answer_error *error, struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf msg = BUF_INIT(8192);
    struct iron_call *c = arg;
    char id[IRON_ID_CAP];

    (void)buf_adds(&msg, "Upload successful.");
    if (error == NULL && json_parse(text.p, text.n, NULL, &doc, NULL) == 0) {
        for (const struct json *v = json_first(json_root(doc), "lacks"); v != NULL; v = v->next) {
            (void)buf_addf(&msg, " No task can run yet: %.*s.%s", STR_ARG(v->u.s),
                           str_starts(v->u.s, "image ")
                               ? " Push it, or name its registry in registry.upstreams."
                               : "");
        }
    }
    iron_code_id(str_of(c->job->name), c->job->created_us, 0, id);
    iron_begin(c, NULL);
    json_kv_str(&c->w, "msg", buf_str(&msg));
    json_kv_cstr(&c->w, "id", id);
    iron_send(c);
}

static void job_came(void *arg, const struct answer_error *error, const struct job *job,
                     bool created, bool changed)
{
    struct iron_call *c = arg;

    job_free(c->job);
    c->job = error == NULL ? job_dup(job) : NULL;
    if (error != NULL) {
        iron_say(c, 503, "%s", error->detail);
    } else {
        node_job_lacks(c->node, str_of(job->name), lacks_came, c);
    }
}

static bool document_agreed(struct iron_call *c)
{
    if (c->status >= 400 && c->job == NULL && str_starts(str_of(iron_reply_detail(c)), "network")) {
        iron_say(c, 400, "%s; the node's setting iron.network gives codes their network",
                 iron_reply_detail(c));
        return false;
    }
    return iron_agreed(c);
}

static void send_document(struct iron_call *c, const char *method, const char *more,
                          iron_step_fn *then)
{
    AUTO_BUF struct buf document = BUF_INIT(JOB_DOCUMENT_MAX);
    const struct upload *u = c->state;
    char target[sizeof "/v1/jobs//check" + RUN_JOB_CAP];
    struct err e = { 0 };

    job_free(c->job);
    c->job = iron_job(c->node, str_of(u->job));
    if (!iron_project_has(&c->project, u->job, c->job)) {
        iron_say(
            c, 400,
            "name: another project has a code with this name already; give each project a token with a prefix of its own");
        return;
    }
    (void)snprintf(target, sizeof target, "/v1/jobs/%s%s", u->job, more);
    const int rc = iron_upload_document(&c->project, json_root(c->body), str_of(u->image), c->job,
                                        &c->node->settings, &document, &e);
    if (iron_ok(c, rc, &e) && iron_ask_new(c, IRON_AS_CALLER, method, target, then, NULL) != NULL) {
        http_call_body(c->up, document.data, document.len);
        http_call_send(c->up);
    }
}

static void applied(struct iron_call *c)
{
    const struct upload *u = c->state;

    if (document_agreed(c)) {
        node_job_get(c->node, str_of(u->job), 0, job_came, c);
    }
}

static void apply(struct iron_call *c)
{
    send_document(c, "PUT", "", applied);
}

/* ---- a zip ---- */

static void built(struct iron_call *c)
{
    struct upload *u = c->state;
    const struct err *e = &u->package->job->e;

    if (e->code != 0 && e->code != -EINVAL) {
        iron_say(c, e->code == -ENOSPC || e->code == -EDQUOT ? 507 : 503, "%s", err_text(e));
    } else if (iron_ok(c, e->code, e)) {
        iron_image_push(c, u->package, u->job, u->image, apply);
    }
}

static void base_came(struct iron_call *c)
{
    const struct upload *u = c->state;
    iron_package_build(u->package, built);
}

/* Fetches the base image, after /v1 has checked the job document with that image in it and has
 * returned the image's local name. The check comes before the build because the built image is the
 * caller's own, which would hide a base image that the caller may not use. */
static void base_checked(struct iron_call *c)
{
    if (document_agreed(c)) {
        iron_image_get(c, json_text(iron_reply(c), "image"), base_came);
    }
}

static void data_came(struct iron_call *c, struct str data)
{
    struct upload *u = c->state;
    struct str name = STR("");
    struct str base = STR("");
    struct err e = { 0 };

    if (!iron_body_parse(c, data) ||
        !iron_ok(c, iron_upload_name(json_root(c->body), &name, &e), &e) ||
        !iron_ok(c, iron_job_name(&c->project, name, u->job, &e), &e)) {
        return;
    }
    if (u->package == NULL) {
        apply(c);
    } else if (iron_ok(
                   c,
                   iron_package_base(json_root(c->body), c->node->settings.iron.stacks, &base, &e),
                   &e)) {
        (void)str_copy(u->image, sizeof u->image, base);
        send_document(c, "POST", "/check", base_checked);
    }
}

/* ---- the body ---- */

static void part_begins(struct iron_call *c, struct str name)
{
    struct upload *u = c->state;

    u->part = str_eqs(name, "data") ? DATA : str_eqs(name, "file") ? ZIP : OTHER;
    if (u->part == ZIP && u->package != NULL) {
        (void)err_say(&u->e, -EINVAL, "the form has two parts named 'file'");
    } else if (u->part == ZIP && (u->package = iron_package_new(c)) == NULL) {
        (void)err_say(
            &u->e, -EAGAIN,
            "this token has used up its share of the %d zip uploads that a node accepts at a time",
            IRON_PACKAGES_MAX);
    }
}

static void form_data(void *arg, struct http_req *req, struct str in)
{
    struct iron_call *c = arg;
    struct upload *u = c->state;
    struct str got = STR("");

    while (in.n != 0 && u->e.code == 0) {
        const int event = multipart_feed(&u->form, &in, &got, &u->e);
        if (event == MULTIPART_PART) {
            part_begins(c, got);
        } else if (event == MULTIPART_BYTES && u->part == ZIP) {
            iron_package_add(u->package, got);
        } else if (event == MULTIPART_BYTES && u->part == DATA && buf_addstr(&u->data, got) != 0) {
            (void)err_say(&u->e, -EINVAL, "data: has more than %zu bytes", u->data.max);
        }
    }
    if (u->package != NULL) {
        iron_package_flush(u->package);
    }
}

static void form_end(void *arg, struct http_req *req, int status)
{
    struct iron_call *c = arg;
    struct upload *u = c->state;

    if (u->e.code == 0 && !multipart_is_whole(&u->form)) {
        (void)err_say(&u->e, -EINVAL, "the form ends before its last boundary");
    } else if (u->e.code == 0 && u->data.len == 0) {
        (void)err_say(&u->e, -EINVAL, "the form has no part 'data'");
    }
    if (iron_body_ok(c, status, c->node->settings.http.max_body_bytes) &&
        iron_ok(c, u->e.code, &u->e)) {
        data_came(c, buf_str(&u->data));
    }
}

static void json_came(void *arg, struct http_req *req, int status, struct str body)
{
    if (iron_body_ok(arg, status, JOB_DOCUMENT_MAX)) {
        data_came(arg, body);
    }
}

void iron_code_upload(struct iron_call *c)
{
    const struct http_body_sink sink = { .on_data = form_data, .on_end = form_end, .arg = c };
    struct upload *u = scope_alloc(scope_of(c), sizeof *u, upload_release);
    struct err e = { 0 };

    buf_init(&u->data, JOB_DOCUMENT_MAX);
    c->state = u;
    const int rc = multipart_init(&u->form, http1_header(c->head, "Content-Type"), PARTS_MAX, &e);
    if (rc == -ENOTSUP) {
        http_req_read_all(c->req, JOB_DOCUMENT_MAX, json_came, c);
    } else if (iron_ok(c, rc, &e)) {
        http_req_read(c->req, c->node->settings.http.max_body_bytes, &sink);
    }
}
