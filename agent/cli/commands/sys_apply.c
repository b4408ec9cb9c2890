/* `agent apply`: all documents are read and checked before the first one is applied. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/cli/push/sys_push_folder.h"
#include "common/docker.h"
#include "common/document.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/text.h"

enum { DOCUMENTS_MAX = 64 * 1024 * 1024 };

/* Where one job is in apply.text: its name (name_len bytes) at offset `at`, then its JSON document
 * (len bytes), normalised so that nodes of every release accept it. */
struct document {
    const char *file;
    size_t at;
    size_t name_len;
    size_t len;
    struct cli_code code;
    bool is_applied;
};

struct apply {
    struct cli_ctx *ctx;
    struct json_w w; /* with -o json: the array of the responses */
    struct buf text; /* the names and documents that struct document points into */
    struct buf list; /* an array of struct document */
};

static struct document *document_at(const struct apply *a, size_t i)
{
    return i < a->list.len / sizeof(struct document)
               ? (void *)(a->list.data + i * sizeof(struct document))
               : NULL;
}

static struct str name_of(const struct apply *a, const struct document *d)
{
    return (struct str){ a->text.data + d->at, d->name_len };
}

static struct str body_of(const struct apply *a, const struct document *d)
{
    return (struct str){ a->text.data + d->at + d->name_len, d->len };
}

/* ---- reading ---- */

/* Returns a hint if the document seems to be for another tool, such as Compose or Kubernetes; else
 * NULL. */
static const char *foreign(const struct json *document)
{
    const char *hint = NULL;

    for (const struct json *m = document->type == JSON_OBJECT ? document->child : NULL;
         m != NULL && hint == NULL; m = m->next) {
        hint = docker_hint(m->key);
    }
    return hint;
}

static int add(struct apply *a, const char *file, const struct json *document, struct err *e)
{
    struct str name = cli_json_str(document, "name");
    struct document d = { .file = file, .at = a->text.len, .name_len = name.n };
    struct json_w w;
    if (document->type != JSON_OBJECT || name.n == 0) {
        const char *hint = foreign(document);
        return err_say(e, -EINVAL, "a job's document is an object with a \"name\"%s%s",
                       hint != NULL ? "; " : "", hint != NULL ? hint : "");
    }
    AUTO_JSON struct json_doc *with_image = NULL;
    if (cli_code_push(a->ctx, file, document, &d.code, &with_image, e) != 0) {
        return err_prefix(e, "job '%.*s'", STR_ARG(name));
    }
    document = with_image != NULL ? json_root(with_image) : document;
    (void)buf_addstr(&a->text, name);
    json_w_init(&w, &a->text, false);
    document_write(&w, document);
    d.len = a->text.len - d.at - d.name_len;
    (void)buf_add(&a->list, &d, sizeof(d));
    int rc = buf_error(&a->text) != 0 ? buf_error(&a->text) : buf_error(&a->list);
    return rc == 0 ? 0 : err_say(e, rc, "the documents are too long");
}

/* Parses one JSON value of the text. On a syntax error it blanks out the text before the value and
 * parses again, so that line and column refer to the whole file. */
static int parse(const struct buf *text, struct str value, struct json_doc **ret, struct err *e)
{
    struct json_doc *none = NULL;
    /* The limit is high because one array may hold many documents. The node limits each document.
     */
    const struct json_limits limits = { .nodes_max = DOCUMENTS_MAX / 16, .keep_numbers = true };
    int rc = json_parse(value.p, value.n, &limits, ret, e);
    if (rc == -EINVAL) {
        for (char *p = text->data; p < value.p; p++) {
            *p = *p == '\n' ? '\n' : ' ';
        }
        (void)json_parse(text->data, (size_t)(value.p - text->data) + value.n, &limits, &none, e);
        none = json_free(none);
    }
    return rc;
}

static int read_text(struct apply *a, const char *file, struct buf *text, struct err *e)
{
    struct str rest = buf_str(text);
    struct str value;
    int more;
    while ((more = cli_documents_next(&rest, &value, e)) > 0) {
        AUTO_JSON struct json_doc *doc = NULL;
        int rc = parse(text, value, &doc, e);
        const struct json *root = rc == 0 ? json_root(doc) : NULL;
        if (root != NULL && root->type != JSON_ARRAY) {
            rc = add(a, file, root, e);
        } else if (root != NULL) {
            JSON_EACH (item, root) {
                rc = rc == 0 ? add(a, file, item, e) : rc;
            }
        }
        if (rc != 0) {
            return rc;
        }
    }
    return more;
}

/* Reads a JSON or YAML file into *ret as strict JSON. */
static int read_json(const char *file, struct buf *ret, struct err *e)
{
    AUTO_BUF struct buf raw = BUF_INIT(DOCUMENTS_MAX);
    AUTO_BUF struct buf text = BUF_INIT(DOCUMENTS_MAX);
    struct str name = str_of(file);
    int rc = cli_read_input(file, &raw, e);
    rc = rc == 0 ? text_to_utf8(buf_str(&raw), &text, e) : rc;
    if (rc != 0) {
        return rc;
    }
    if (str_ends(name, ".yaml") || str_ends(name, ".yml") ||
        !cli_documents_are_json(buf_str(&text))) {
        return cli_yaml_to_json(buf_str(&text), ret, e);
    }
    *ret = text;
    buf_init(&text, 0); /* ownership of the memory has passed to *ret */
    if (ret->len > 0) {
        cli_documents_relax(ret->data, ret->len);
    }
    return 0;
}

static int read_file(struct apply *a, const char *file, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(DOCUMENTS_MAX);
    size_t before = a->list.len;
    const char *shown = strcmp(file, "-") == 0 ? "stdin" : file;
    int rc = read_json(file, &text, e);
    rc = rc == 0 ? read_text(a, shown, &text, e) : rc;
    if (rc == 0 && a->list.len == before) {
        rc = err_say(e, -EINVAL, "there is no document in it");
    }
    return rc == 0 ? 0 : err_prefix(e, "%s", shown);
}

static int read_all(struct apply *a, struct err *e)
{
    const struct cli_args *args = &a->ctx->args;
    size_t i = 0;
    const char *file;
    int rc = 0;
    while (rc == 0 && (file = cli_args_next(args, "file", &i)) != NULL) {
        rc = read_file(a, file, e);
    }
    for (i = 0; rc == 0 && i < args->pos_len; i++) {
        rc = read_file(a, args->pos[i], e);
    }
    return rc;
}

/* ---- requests to the node ---- */

static int refused(const struct apply *a, const struct document *d, struct err *e)
{
    return err_prefix(e, "%s: job '%.*s'", d->file, STR_ARG(name_of(a, d)));
}

/* Gets the job's current document. *ret_doc stays NULL if the job does not exist. */
static int current(struct apply *a, const char *target, struct json_doc **ret_doc, struct err *e)
{
    int status = 0;
    int rc = cli_call(a->ctx, "GET", target, STR(""), ret_doc, &status, e);
    return rc != 0 && status == 404 ? 0 : rc;
}

/* ---- circles of `after` ---- */

/* A job as it will be after the apply. */
struct vertex {
    struct json_doc *doc;
    enum { UNSEEN, ON_PATH, CLEAR } state;
};

/* Adds the job, unless it is known. Takes ownership of doc. */
static int add_vertex(struct map *jobs, struct json_doc *doc, struct err *e)
{
    const struct str name = cli_json_str(json_root(doc), "name");
    struct vertex *v = mem_dup(&(struct vertex){ .doc = doc }, sizeof *v);
    const int rc = v != NULL ? map_add(jobs, name, v) : -ENOMEM;

    if (rc != 0) {
        json_free(doc);
        mem_free(v);
    }
    return rc == 0 || rc == -EEXIST ? 0 : err_set(e, rc, "look for circles");
}

/* Searches depth first through the jobs that `name` comes after. The node supplies those that are
 * not being applied. Returns -ELOOP for a circle. */
static int search_circle(struct apply *a, struct map *jobs, struct str name, struct err *e)
{
    int rc = 0;

    if (map_get(jobs, name) == NULL) {
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        struct json_doc *doc = NULL;
        cli_target(&target, "/v1/jobs/", name, "");
        /* A job that cannot be read is left to the node's own check. */
        rc = cli_get(a->ctx, buf_cstr(&target), &doc, e) == 0 ? add_vertex(jobs, doc, e) : 0;
    }
    struct vertex *v = map_get(jobs, name);
    if (v == NULL || v->state == CLEAR) {
        return rc;
    }
    v->state = ON_PATH;
    const struct json *triggers = json_get(json_root(v->doc), "triggers");
    for (const struct json *t = json_first(triggers, "after"); t != NULL; t = t->next) {
        const struct json *m = json_get(t, json_get(t, "jobs") != NULL ? "jobs" : "job");
        m = m != NULL ? m : json_get(t, "pipeline");
        const bool is_list = m != NULL && m->type == JSON_ARRAY;
        struct str prior;
        for (m = is_list ? m->child : m; rc == 0 && json_str(m, &prior);
             m = is_list ? m->next : NULL) {
            const struct vertex *known = map_get(jobs, prior);
            if (known != NULL && known->state == ON_PATH) {
                return err_say(
                    e, -ELOOP,
                    "job '%.*s': triggers.after: '%s' would run after this job: a circle",
                    STR_ARG(name), prior.p);
            }
            rc = search_circle(a, jobs, prior, e);
        }
    }
    v->state = CLEAR;
    return rc;
}

/* Refuses documents that form a circle with each other and with the jobs that stay. */
static int check_circles(struct apply *a, struct err *e)
{
    const size_t len = a->list.len / sizeof(struct document);
    const struct document *d;
    struct vertex *v;
    struct map jobs;
    int rc = 0;

    map_init(&jobs, SIZE_MAX, 0, 0);
    /* Backwards, because a job's last document counts. */
    for (size_t i = len; rc == 0 && (d = document_at(a, i - 1)) != NULL; i--) {
        const struct str body = body_of(a, d);
        struct json_doc *doc = NULL;
        rc = json_parse(body.p, body.n, NULL, &doc, e);
        rc = rc == 0 ? add_vertex(&jobs, doc, e) : rc;
    }
    for (size_t i = 0; rc == 0 && (d = document_at(a, i)) != NULL; i++) {
        rc = search_circle(a, &jobs, name_of(a, d), e);
    }
    for (size_t i = 0; (v = map_next(&jobs, &i)) != NULL;) {
        json_free(v->doc);
        mem_free(v);
    }
    map_release(&jobs);
    return rc;
}

/* Has the node refused a document for a circle with the jobs as they are now? */
static bool is_circle(int rc, const struct err *e)
{
    return rc == -EREMOTEIO && strstr(err_text(e), ": a circle") != NULL;
}

static void write_renamed(struct buf *out, const struct json *document, struct str name)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_str(&w, "name", name);
    JSON_EACH (m, document) {
        if (!str_eqs(m->key, "name")) {
            json_w_keystr(&w, m->key);
            json_w_value(&w, m);
        }
    }
    json_w_end(&w);
}

/* Validates a document whose circle another document removes. It is sent under a name that no job
 * comes after, so that the node checks everything else. */
static int check_renamed(struct apply *a, const struct document *d, struct json_doc **ret_doc,
                         struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf text = BUF_INIT(DOCUMENTS_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_JSON struct json_doc *checked = NULL;
    char alias[STR_NAME_MAX + 1];
    int rc = json_parse(body_of(a, d).p, d->len, NULL, &doc, e);

    (void)snprintf(alias, sizeof alias, "%.*s._0",
                   STR_ARG(str_slice(name_of(a, d), 0, STR_NAME_MAX - 3)));
    cli_target(&target, "/v1/jobs/", str_of(alias), "/check");
    if (rc == 0) {
        write_renamed(&text, json_root(doc), str_of(alias));
        rc = cli_call(a->ctx, "POST", buf_cstr(&target), buf_str(&text), &checked, NULL, e);
    }
    if (rc != 0) {
        return rc;
    }
    buf_reset(&text);
    write_renamed(&text, json_root(checked), name_of(a, d));
    return json_parse(text.data, text.len, NULL, ret_doc, e);
}

/* ---- checking and applying ---- */

static void say(struct apply *a, struct str name, const char *what)
{
    struct buf *out = &a->ctx->out;
    (void)buf_adds(out, "job/");
    cli_text_safe(out, name);
    (void)buf_adds(out, a->ctx->view.format == CLI_FORMAT_NAME ? "" : what);
    (void)buf_addc(out, '\n');
}

static int say_dry(struct apply *a, const struct document *d, const struct json *checked,
                   struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    cli_target(&target, "/v1/jobs/", name_of(a, d), "");
    int rc = current(a, buf_cstr(&target), &doc, e);
    if (rc == 0 && a->ctx->view.format == CLI_FORMAT_JSON) {
        json_w_value(&a->w, checked);
    } else if (rc == 0) {
        say(a, name_of(a, d),
            doc == NULL                                   ? " would be created"
            : cli_documents_same(json_root(doc), checked) ? " would stay as it is"
                                                          : " would change");
        if (doc != NULL && a->ctx->view.format == CLI_FORMAT_TABLE) {
            cli_documents_diff(&a->ctx->view, json_root(doc), checked);
        }
    }
    return rc;
}

/* Asks the node to validate all documents without applying them. A node of an older release cannot,
 * which is an error only with --dry-run. */
static int check_all(struct apply *a, bool dry, struct err *e)
{
    const struct document *d;
    for (size_t i = 0; (d = document_at(a, i)) != NULL; i++) {
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        AUTO_JSON struct json_doc *doc = NULL;
        int status = 0;
        cli_target(&target, "/v1/jobs/", name_of(a, d), "/check");
        int rc = cli_call(a->ctx, "POST", buf_cstr(&target), body_of(a, d), &doc, &status, e);
        if (rc != 0 && (status == 404 || status == 405)) {
            return dry ? err_say(e, rc, "the node at %s is of a release that checks nothing",
                                 a->ctx->addr)
                       : 0;
        }
        if (is_circle(rc, e) && document_at(a, 1) != NULL) {
            rc = check_renamed(a, d, &doc, e);
        }
        rc = rc == 0 && dry ? say_dry(a, d, json_root(doc), e) : rc;
        if (rc != 0) {
            return refused(a, d, e);
        }
    }
    return 0;
}

/* Warns if runs of the job are queued: they keep the revision that they were submitted with. */
static void say_waiting(struct apply *a, const struct json *job)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;

    cli_target(&target, "/v1/runs?state=queued&limit=1&counts=true&job=", cli_json_str(job, "name"),
               "");
    cli_target_add(&target, "until", json_text(job, "updated_at"));
    const double waiting = cli_get(a->ctx, buf_cstr(&target), &doc, &e) == 0
                               ? cli_json_num(json_get(json_root(doc), "counts"), "queued")
                               : 0;
    if (waiting > 0) {
        (void)cli_fail(0,
                       "warning: job '%s': %.0f waiting run%s an older revision; cancel and "
                       "'agent retry --current' moves a run to the new one",
                       json_text(job, "name"), waiting, waiting == 1 ? " keeps" : "s keep");
    }
}

static int apply_one(struct apply *a, const struct document *d, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *old = NULL;
    AUTO_JSON struct json_doc *answer = NULL;
    int status = 0;
    int64_t before = 0;
    int64_t now = 0;
    cli_target(&target, "/v1/jobs/", name_of(a, d), "");
    int rc = current(a, buf_cstr(&target), &old, e);
    if (rc == 0 && old != NULL && !json_int(json_get(json_root(old), "revision"), &before)) {
        rc = err_say(e, -EPROTO, "the node's answer has no revision");
    }
    if (rc == 0) {
        rc = cli_call(a->ctx, "PUT", buf_cstr(&target), body_of(a, d), &answer, &status, e);
    }
    if (rc != 0) {
        return refused(a, d, e);
    }
    (void)json_int(json_get(json_root(answer), "revision"), &now);
    if (status != 201 && now != before) {
        say_waiting(a, json_root(answer));
    }
    if (a->ctx->view.format == CLI_FORMAT_JSON) {
        json_w_value(&a->w, json_root(answer));
        return 0;
    }
    char changed[48];
    (void)snprintf(changed, sizeof(changed), " changed (revision %lld)", (long long)now);
    say(a, cli_json_str(json_root(answer), "name"),
        status == 201   ? " created"
        : now != before ? changed
                        : " unchanged");
    return 0;
}

/* Does an earlier document of the same job wait to be applied? */
static bool follows_unapplied(const struct apply *a, const struct document *d)
{
    for (const struct document *x = document_at(a, 0); x != NULL && x != d; x++) {
        if (!x->is_applied && str_eq(name_of(a, x), name_of(a, d))) {
            return true;
        }
    }
    return false;
}

/* Applies the documents in their order. One that forms a circle until a later one is applied waits
 * for the next pass. */
static int apply_all(struct apply *a, struct err *e)
{
    struct document *d;
    bool has_applied = false;
    int circle = 0;

    for (size_t i = 0; (d = document_at(a, i)) != NULL; i++) {
        if (d->is_applied || (circle != 0 && follows_unapplied(a, d))) {
            continue;
        }
        const int rc = apply_one(a, d, e);
        if (is_circle(rc, e)) {
            circle = rc;
        } else if (rc != 0) {
            return rc;
        } else {
            d->is_applied = has_applied = true;
            cli_code_applied(a->ctx, &d->code);
        }
    }
    return circle != 0 && has_applied ? apply_all(a, e) : circle;
}

/* Warns of whatever would keep the applied jobs from running, such as a missing image or secret.
 * Call it after all are applied, because one job may refer to another. A failed request is ignored.
 */
static void say_lacks(struct apply *a)
{
    const struct document *d;
    for (size_t i = 0; (d = document_at(a, i)) != NULL; i++) {
        struct str name = name_of(a, d);
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        AUTO_JSON struct json_doc *doc = NULL;
        struct err e;
        cli_target(&target, "/v1/jobs/", name, "/lacks");
        const struct json *lacks =
            d->is_applied && cli_get(a->ctx, buf_cstr(&target), &doc, &e) == 0
                ? json_get(json_root(doc), "lacks")
                : NULL;
        if (lacks == NULL || lacks->type != JSON_ARRAY) {
            continue;
        }
        struct str note;
        for (const struct json *v = json_first(json_root(doc), "notes"); json_str(v, &note);
             v = v->next) {
            (void)cli_fail(0, "note: job '%.*s': %.*s", STR_ARG(name), STR_ARG(note));
        }
        JSON_EACH (item, lacks) {
            struct str text = { NULL, 0 };
            (void)json_str(item, &text);
            (void)cli_fail(0, "warning: job '%.*s': %.*s", STR_ARG(name), STR_ARG(text));
        }
    }
}

int cli_cmd_apply(struct cli_ctx *ctx)
{
    struct err e;
    bool as_json = ctx->view.format == CLI_FORMAT_JSON;
    bool dry = cli_args_has(&ctx->args, "dry-run");
    if (ctx->args.pos_len == 0 && !cli_args_has(&ctx->args, "file")) {
        return cli_fail(CLI_EXIT_USAGE, "which file? agent apply -f FILE");
    }
    struct apply a = { .ctx = ctx,
                       .text = BUF_INIT(DOCUMENTS_MAX),
                       .list = BUF_INIT(DOCUMENTS_MAX) };
    json_w_init(&a.w, &ctx->out, true);
    if (as_json) {
        json_w_arr(&a.w);
    }
    int rc = read_all(&a, &e);
    /* A single document needs no separate check: applying it validates it. */
    bool several = document_at(&a, 1) != NULL;
    rc = rc == 0 && several ? check_circles(&a, &e) : rc;
    if (rc == 0 && (several || dry)) {
        rc = check_all(&a, dry, &e);
    }
    bool none = rc != 0 && several;
    rc = rc == 0 && !dry ? apply_all(&a, &e) : rc;
    if (as_json) {
        json_w_end(&a.w);
        cli_text_json(&ctx->out, 0);
        (void)buf_addc(&ctx->out, '\n');
    }
    int code = cli_print(ctx, CLI_EXIT_OK);
    say_lacks(&a);
    buf_release(&a.text);
    buf_release(&a.list);
    return rc == 0 ? code
                   : cli_fail(CLI_EXIT_FAILED, "%s%s", e.text, none ? "; no job was changed" : "");
}
