/* The documents of one `agent apply`, and the graph of their `after` triggers. */
#include <errno.h>

#include "agent/cli/commands/sys_apply.h"
#include "common/mem.h"
#include "common/sys/sys.h"

void cli_set_init(struct cli_set *s, struct cli_ctx *ctx)
{
    *s = (struct cli_set){ .ctx = ctx,
                           .began_ms = sys_mono_ms(),
                           .installs = BUF_INIT(SIZE_MAX / 2) };
    cli_window_init(&s->window, ctx);
    list_init(&s->documents);
    list_init(&s->order);
    list_init(&s->registered);
    map_init(&s->jobs, SIZE_MAX, 0, 0);
    map_init(&s->refreshed, SIZE_MAX, 0, 0);
}

static void free_documents(struct list *documents)
{
    LIST_EACH_SAFE (pos, documents) {
        struct cli_document *d = LIST_ITEM(pos, struct cli_document, link);
        json_free(d->doc);
        json_free(d->before);
        json_free(d->preview);
        json_free(d->applied);
        mem_free(d->file);
        mem_free(d->name);
        mem_free(d);
    }
}

void cli_set_release(struct cli_set *s)
{
    free_documents(&s->documents);
    free_documents(&s->registered);
    map_release(&s->jobs);
    buf_release(&s->installs);
    map_release_with_values(&s->refreshed);
}

void cli_set_send(struct cli_set *s, struct cli_document *d, const struct cli_request *req,
                  cli_window_fn *fn)
{
    const struct cli_set_item item = { s, d };

    (void)cli_window_add(&s->window, req, fn, &item, sizeof item);
}

int cli_set_blame(const struct cli_document *d, int rc, struct err *e)
{
    return rc == 0 ? 0 : err_prefix(e, "%s: job '%s'", d->file, d->name);
}

void cli_set_write_age(const struct cli_set *s, struct buf *headers)
{
    (void)buf_addf(headers, "Agent-Deploy-Age: %llu\r\n",
                   (unsigned long long)(sys_mono_ms() - s->began_ms));
}

int cli_set_add(struct cli_set *s, const char *file, const struct json *document, struct err *e)
{
    const struct json_limits limits = { .nodes_max = CLI_DOCUMENTS_MAX / 16, .keep_numbers = true };
    AUTO_BUF struct buf text = BUF_INIT(CLI_DOCUMENTS_MAX);
    struct cli_document *d = mem_zalloc(sizeof *d);

    list_init(&d->link);
    list_init(&d->order);
    list_push_back(file != NULL ? &s->documents : &s->registered, &d->link);
    json_format(&text, document);
    if (file != NULL) {
        d->file = mem_strdup(file);
        s->len++;
        s->bytes += text.len;
    }
    if (buf_error(&text) != 0 || s->bytes > CLI_DOCUMENTS_MAX) {
        return err_say(e, -ENOBUFS,
                       "%s: the job documents together exceed the limit of %d MiB for one "
                       "'agent apply'",
                       file, (int)(CLI_DOCUMENTS_MAX >> 20));
    }
    d->name = mem_strdup(json_text(document, "name"));
    const struct cli_document *other = map_get(&s->jobs, str_of(d->name));
    if (other != NULL && file != NULL) {
        return err_say(e, -EEXIST, "job '%s' has two documents, in %s and in %s", d->name,
                       other->file, d->file);
    }
    if (map_add(&s->jobs, str_of(d->name), d) != 0) {
        return err_set(e, -ENOBUFS, "cannot store a document");
    }
    return json_parse(text.data, text.len, &limits, &d->doc, e);
}

/* ---- the graph ---- */

bool cli_priors_next(const struct json *document, struct cli_priors *it)
{
    while (!json_str(it->next, &it->name)) {
        it->trigger = it->trigger != NULL ? it->trigger->next
                                          : json_first(json_get(document, "triggers"), "after");
        if (it->trigger == NULL) {
            return false;
        }
        const struct json *m = json_given(it->trigger, "jobs");
        m = m != NULL ? m : json_given(it->trigger, "job");
        m = m != NULL ? m : json_given(it->trigger, "pipeline");
        it->next = m != NULL && m->type == JSON_ARRAY ? m->child : NULL;
        if (json_str(m, &it->name)) {
            return true;
        }
    }
    it->next = it->next->next;
    return true;
}

/* Adds a registered job to the set. One that cannot be read is left to the node's own check. */
static int fetch_job(struct cli_set *s, struct str name, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;

    const char *target = CLI_TARGET("/v1/jobs/", name, "");
    return cli_get(s->ctx, target, &doc, e) == 0 ? cli_set_add(s, NULL, json_root(doc), e) : 0;
}

/* Appends the jobs that d comes after to s->order, depth first, and then d. */
static int order_job(struct cli_set *s, struct cli_document *d, struct err *e)
{
    if (d == NULL || d->state == CLI_ORDERED) {
        return 0;
    }
    d->state = CLI_ON_PATH;
    for (struct cli_priors it = { 0 }; cli_priors_next(json_root(d->doc), &it);) {
        const struct cli_document *known = map_get(&s->jobs, it.name);
        if (known != NULL && known->state == CLI_ON_PATH) {
            return err_say(
                e, -ELOOP,
                "job '%s': triggers.after: '%s' would run after this job: the jobs would "
                "form a cycle",
                d->name, known->name);
        }
        int rc = known == NULL ? fetch_job(s, it.name, e) : 0;
        rc = rc == 0 ? order_job(s, map_get(&s->jobs, it.name), e) : rc;
        if (rc != 0) {
            return rc;
        }
    }
    d->state = CLI_ORDERED;
    if (d->file != NULL) {
        list_push_back(&s->order, &d->order);
    }
    return 0;
}

int cli_set_sort(struct cli_set *s, struct err *e)
{
    int rc = 0;

    LIST_EACH (pos, &s->documents) {
        struct cli_document *d = LIST_ITEM(pos, struct cli_document, link);
        if (s->len == 1 && list_empty(&s->registered)) {
            list_push_back(&s->order, &d->order); /* the node's own search is enough */
        } else if (rc == 0) {
            rc = order_job(s, map_get(&s->jobs, str_of(d->name)), e);
        }
    }
    return rc;
}

/* Writes the documents that d comes after, directly or not, and marks all such jobs. */
static void write_applied(struct cli_set *s, const struct cli_document *start,
                          const struct cli_document *d, struct json_w *w)
{
    for (struct cli_priors it = { 0 }; cli_priors_next(json_root(d->doc), &it);) {
        struct cli_document *prior = map_get(&s->jobs, it.name);
        if (prior == NULL || prior == start || prior->seen_from == start) {
            continue;
        }
        prior->seen_from = start;
        if (prior->file != NULL) {
            json_w_obj(w);
            JSON_EACH (m, json_root(prior->doc)) {
                if (str_among(m->key, "name files triggers")) {
                    json_w_member(w, m);
                }
            }
            json_w_end(w);
        }
        write_applied(s, start, prior, w);
    }
}

void cli_set_write_priors(struct cli_set *s, const struct cli_document *d, struct json_w *w)
{
    json_kv_arr(w, "applied");
    write_applied(s, d, d, w);
    json_w_end(w);
    json_kv_arr(w, "deleted");
    LIST_EACH (pos, &s->registered) {
        const struct cli_document *job = LIST_ITEM(pos, struct cli_document, link);
        if (job->is_obsolete && job->seen_from == d) {
            json_w_cstr(w, job->name);
        }
    }
    json_w_end(w);
}
