/* Outgoing call-backs: validation of a document's "callbacks", startup and shutdown. */
#include <errno.h>
#include <stdio.h>

#include "agent/triggers/callbacks/uv_callbacks_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* ---- documents ---- */

static int report_field_problem(struct job_problems *problems, const char *field, struct err *e)
{
    job_problem_add(problems, field, err_text(e));
    return job_problems_say(problems, e);
}

int callbacks_check_document(struct node *n, struct job *job, struct job_problems *problems,
                             struct err *e)
{
    struct trigger_callbacks *list;
    char field[64] = "callbacks";
    int rc;

    if (job->callbacks == NULL) {
        return 0;
    }
    list = mem_alloc(sizeof *list);
    rc = callbacks_parse(job->callbacks, list, field, e);
    for (size_t i = 0; rc == 0 && i < list->n; i++) {
        const struct trigger_callback *to = &list->items[i];
        rc = to->url[0] != '\0' ? callbacks_check_url(n, str_of(to->url), e) : 0;
        (void)snprintf(field, sizeof field, "callbacks[%zu].url", i);
    }
    mem_free(list);
    return rc == 0 ? 0 : report_field_problem(problems, field, e);
}

int callbacks_add_to_document(struct node *n, struct job *job, const char *url, const char *secret,
                              struct job_problems *problems, struct err *e)
{
    struct buf text = BUF_INIT(JOB_TRIGGERS_MAX);
    struct json_w w;
    size_t had = job->callbacks != NULL ? strlen(job->callbacks) : 0;

    if (callbacks_check_url(n, str_of(url), e) != 0) {
        return report_field_problem(problems, "X-Callback-Url", e);
    }
    if (secret[0] != '\0' && !job_name_ok(str_of(secret))) {
        (void)err_say(e, -EINVAL, "must be the name of a secret");
        return report_field_problem(problems, "X-Callback-Secret", e);
    }
    /* Copy the existing JSON array without its closing bracket, and append the new call-back. */
    (void)buf_add(&text, had > 2 ? job->callbacks : "[", had > 2 ? had - 1 : 1);
    (void)buf_adds(&text, had > 2 ? "," : "");
    json_w_init(&w, &text, false);
    json_w_obj(&w);
    json_kv_cstr(&w, "url", url);
    if (secret[0] != '\0') {
        json_kv_cstr(&w, "secret", secret);
    }
    json_w_end(&w);
    (void)buf_addc(&text, ']');
    char *whole = buf_take(&text);
    if (whole == NULL) {
        return err_set(e, -ENOBUFS, "cannot read the job document's callbacks");
    }
    mem_free(job->callbacks);
    job->callbacks = whole;
    return callbacks_check_document(n, job, problems, e);
}

/* ---- startup and shutdown ---- */

static void release_tls_context(void *p)
{
    (void)tls_context_unref(((struct callbacks_trust *)p)->tls);
}

static void init_callbacks(struct callbacks *c, struct node *n, uint64_t k0, uint64_t k1)
{
    c->node = n;
    c->backlog.due_us = INT64_MAX;
    map_init(&c->ids, CALLBACKS_MAX, k0, k1);
    map_init(&c->runs, CALLBACKS_MAX, k0, k1);
    map_init(&c->offs, CALLBACKS_OFFS_MAX, k0, k1);
    heap_init(&c->due, CALLBACKS_MAX);
    list_init(&c->off_list);
    list_init(&c->over);
    list_init(&c->blocked);
    list_init(&c->postponed);
    list_init(&c->flights);
    list_init(&c->unread);
    c->trust = scope_alloc(&n->scope, sizeof *c->trust, release_tls_context);
    (void)str_copy(c->trust->path, sizeof c->trust->path, str_of(n->settings.outbound.bundle));
    c->limit = (struct log_limit){ .period_ms = 60000, .burst = 5 };
}

int callbacks_start(struct node *n, uint64_t k0, uint64_t k1, struct err *e)
{
    const struct http_client_options http = { .per_host_max = CALLBACKS_TO_ONE,
                                              .idle_max = CALLBACKS_FLYING,
                                              .idle_timeout_ms = 5000,
                                              .connect_timeout_ms = 10000,
                                              .response_timeout_ms = UINT_MAX,
                                              .user_agent = "agent",
                                              .outbound = &n->settings.outbound,
                                              .may_connect = callbacks_is_address_allowed,
                                              .arg = n };
    const char *ca = n->settings.callbacks.ca_file;
    struct callbacks *c = mem_zalloc(sizeof *c);

    n->callbacks = c;
    init_callbacks(c, n, k0, k1);
    if (ca[0] != '\0' && tls_context_of_file(ca, &c->tls, e) != 0) {
        return err_prefix(e, "callbacks.ca_file '%s'", ca);
    }
    c->http = http_client_start(n->loop, &http);
    return 0;
}

void callbacks_close(struct node *n, void (*done)(struct node *n))
{
    http_client_close(TAKE(n->callbacks->http), base_closed, base_closing_new(n, done));
}

void callbacks_free(struct node *n)
{
    struct callbacks *c = n->callbacks;
    struct callbacks_delivery *d;
    size_t pos = 0;

    if (c == NULL) {
        return;
    }
    while ((d = map_next(&c->ids, &pos)) != NULL) {
        heap_remove(&c->due, &d->due);
        mem_free(d->url);
        mem_free(d);
    }
    LIST_EACH_SAFE (l, &c->off_list) {
        callbacks_free_disabled_receiver(c, LIST_ITEM(l, struct callbacks_off, link));
    }
    map_release(&c->ids);
    map_release(&c->runs);
    map_release(&c->offs);
    heap_release(&c->due);
    c->tls = tls_context_unref(c->tls);
    n->callbacks = mem_free(c);
}
