/*
 * An upload: a form or JSON becomes a job's document.
 *
 *   body ─> whose name is it? ─> PUT /v1/jobs/JOB ─> what does it lack? ─> 200
 */
#include <errno.h>
#include <stdio.h>

#include "agent/iron/iron_form.h"
#include "agent/iron/uv_iron_internal.h"

struct upload {
    struct iron_form form;
    struct buf data;
    struct buf *part; /* where the bytes of the present part go; NULL: nowhere */
    bool has_file;
    struct err e; /* what is wrong with the form */
    char job[RUN_JOB_CAP];
};

static void upload_gone(struct iron_call *c)
{
    struct upload *u = c->state;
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
    if (c->job == NULL) {
        iron_say(c, 503, "%s", error != NULL ? error->detail : "out of memory");
    } else {
        node_job_lacks(c->node, str_of(job->name), lacks_came, c);
    }
}

static void applied(struct iron_call *c)
{
    const struct upload *u = c->state;

    if (c->status >= 400 && c->job == NULL && str_starts(str_of(iron_reply_detail(c)), "network")) {
        iron_say(c, 400, "%s; the node's setting iron.network gives codes their network",
                 iron_reply_detail(c));
    } else if (iron_agreed(c)) {
        node_job_get(c->node, str_of(u->job), 0, job_came, c);
    }
}

static void apply(struct iron_call *c)
{
    AUTO_BUF struct buf document = BUF_INIT(JOB_DOCUMENT_MAX);
    const struct upload *u = c->state;
    char target[sizeof "/v1/jobs/" + RUN_JOB_CAP];
    struct err e = { 0 };

    (void)snprintf(target, sizeof target, "/v1/jobs/%s", u->job);
    const int rc = iron_upload_document(&c->project, json_root(c->body), c->job, &c->node->settings,
                                        &document, &e);
    if (iron_ok(c, rc, &e) &&
        iron_ask_new(c, IRON_AS_CALLER, "PUT", target, applied, NULL) != NULL) {
        http_call_body(c->up, document.data, document.len);
        http_call_send(c->up);
    }
}

static void data_came(struct iron_call *c, struct str data)
{
    struct upload *u = c->state;
    struct str name = STR("");
    struct err e = { 0 };

    if (!iron_body_parse(c, data) ||
        !iron_ok(c, iron_upload_name(json_root(c->body), &name, &e), &e) ||
        !iron_ok(c, iron_job_name(&c->project, name, u->job, &e), &e)) {
        return;
    }
    c->job = iron_job(c->node, str_of(u->job));
    if (!iron_project_has(&c->project, u->job, c->job)) {
        iron_say(c, 400,
                 "name: another project has a code '%.*s' already; give each project a token with "
                 "a prefix of its own",
                 STR_ARG(name));
    } else if (u->has_file) {
        iron_say(c, 400, "file: a zip is not taken; put the code into an image and register that");
    } else {
        apply(c);
    }
}

/* ---- the body ---- */

static void form_data(void *arg, struct http_req *req, struct str in)
{
    struct iron_call *c = arg;
    struct upload *u = c->state;
    struct str got = STR("");

    while (in.n != 0 && u->e.code == 0) {
        const int event = iron_form_feed(&u->form, &in, &got, &u->e);
        if (event == IRON_FORM_PART) {
            u->part = str_eqs(got, "data") ? &u->data : NULL;
            u->has_file = u->has_file || str_eqs(got, "file");
        } else if (event == IRON_FORM_BYTES && u->part != NULL && buf_addstr(u->part, got) != 0) {
            (void)err_say(&u->e, -EINVAL, "data: has more than %zu bytes", u->part->max);
        }
    }
}

static void form_end(void *arg, struct http_req *req, int status)
{
    struct iron_call *c = arg;
    struct upload *u = c->state;

    if (u->e.code == 0 && !iron_form_is_whole(&u->form)) {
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
    const struct http_body_sink sink = { form_data, form_end, c };
    struct upload *u = mem_zalloc(sizeof *u);
    struct err e = { 0 };

    if (u == NULL) {
        (void)iron_ok(c, -ENOMEM, NULL);
        return;
    }
    buf_init(&u->data, JOB_DOCUMENT_MAX);
    c->state = u;
    c->on_gone = upload_gone;
    const int rc = iron_form_init(&u->form, http1_header(c->head, "Content-Type"), &e);
    if (rc == -ENOTSUP) {
        http_req_read_all(c->req, JOB_DOCUMENT_MAX, json_came, c);
    } else if (iron_ok(c, rc, &e)) {
        http_req_read(c->req, c->node->settings.http.max_body_bytes, &sink);
    }
}
