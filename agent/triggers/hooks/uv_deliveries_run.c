/*
 * The delivery that starts a run is replicated with that run: its id is the run's, its body is the
 * payload, and the rest is in the run's own document. A node that adopts the run adds the delivery
 * to its list.
 */
#include <errno.h>

#include "agent/base/uv_bodies.h"
#include "agent/triggers/function_url.h"
#include "agent/triggers/hooks/uv_deliveries.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"

/* A delivery's headers or query are not replicated with its run if they are longer than this. */
enum { HEADERS_MAX = 16 * 1024, QUERY_MAX = 4096 };

void triggers_write_delivery_for_run(const struct delivery *d, bool is_wrapped, struct buf *out)
{
    const bool has_headers = d->row.headers.n <= HEADERS_MAX;
    const bool has_query = d->row.query.n <= QUERY_MAX;
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_str(&w, "hook", d->row.hook);
    json_kv_str(&w, "from", d->row.sender);
    json_kv_str(&w, "detail",
                has_headers && has_query ? d->row.detail
                                         : STR("its headers or query were too long for a replica"));
    json_kv_str(&w, "headers", has_headers ? d->row.headers : STR(""));
    json_kv_str(&w, "query", has_query ? d->row.query : STR(""));
    if (is_wrapped) {
        json_kv_bool(&w, "wrapped", true);
    }
    json_w_end(&w);
}

/* A pool job that reads a run's payload. */
struct payload_job {
    struct node_dirs dirs;
    struct ulid id;
    struct buf bytes;
    struct delivery *delivery; /* still without its body */
    bool is_wrapped;
    int rc;
};

/* Adopted runs whose deliveries are still to be read, one at a time. */
struct deliveries_adopting {
    struct node *node;
    struct payload_job *job;
    size_t len;
    struct ulid ids[DELIVERIES_MAX];
};

static void free_payload_read_task(void *p)
{
    struct payload_job *job = p;

    buf_release(&job->bytes);
    triggers_delivery_free(job->delivery);
}

static void read_payload_in_thread(void *p)
{
    struct payload_job *job = p;
    AUTO_BODY struct body payload = { .form = BODY_NONE };

    if (job->delivery->row.bytes != 0) {
        job->rc = bodies_open_payload(&job->dirs, job->id, &payload);
        job->rc = job->rc != 0 ? job->rc : body_read(&payload, DELIVERIES_BYTES_MAX, &job->bytes);
    }
    if (job->rc == 0 && job->is_wrapped) {
        AUTO_BUF struct buf event = job->bytes;
        buf_init(&job->bytes, DELIVERIES_BYTES_MAX + 1);
        job->rc = trigger_url_extract_event_body(buf_str(&event), &job->bytes);
        job->delivery->row.bytes = job->bytes.len;
    }
}

static void read_next_run(struct deliveries_adopting *a);

static void on_payload_read(void *arg)
{
    struct deliveries_adopting *a = arg;
    struct payload_job *job = a->job;

    if (job->rc == 0) {
        job->delivery->row.body = buf_str(&job->bytes);
        triggers_deliveries_add(triggers_get_deliveries(a->node),
                                triggers_delivery_from_row(&job->delivery->row), DELIVERY_ACCEPTED,
                                &job->id, "");
    } else if (base_may_warn(a->node)) {
        log_warn(
            "the web hook delivery of run %s is not listed on this node, because its payload cannot be read: %s",
            ULID_TEXT(job->id), err_name(job->rc));
    }
    a->job = scope_free(job);
    read_next_run(a);
}

/* Rebuilds a delivery, without its body, from the JSON text in its run's document. Returns NULL if
 * text is not from triggers_write_delivery_for_run(). */
static struct delivery *delivery_parse(const struct run *run, const char *text, bool *ret_wrapped)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_JSON struct json_doc *headers = NULL;

    if (json_parse(text, strlen(text), NULL, &doc, NULL) != 0) {
        return NULL;
    }
    const struct json *o = json_root(doc);
    struct delivery_row row = { .id = str_of(ULID_TEXT(run->id)),
                                .job = str_of(run->job),
                                .hook = str_of(json_text(o, "hook")),
                                .sender = str_of(json_text(o, "from")),
                                .at_us = run->created_us,
                                .detail = str_of(json_text(o, "detail")),
                                .headers = str_of(json_text(o, "headers")),
                                .query = str_of(json_text(o, "query")),
                                .bytes = run->payload_bytes };
    if (json_parse(row.headers.p, row.headers.n, NULL, &headers, NULL) != 0 ||
        json_root(headers)->type != JSON_OBJECT) {
        row.headers = STR("");
    }
    *ret_wrapped = json_flag(o, "wrapped");
    return triggers_delivery_from_row(&row);
}

static void on_run_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct deliveries_adopting *a = arg;
    bool is_wrapped = false;
    struct delivery *d = status == 0 && spec != NULL && spec->delivery != NULL
                             ? delivery_parse(run, spec->delivery, &is_wrapped)
                             : NULL;

    if (status != 0 && status != -ENOENT && base_may_warn(a->node)) {
        log_warn(
            "'agent hook deliveries' will not show the request of a run that this node took over: %s",
            err_name(status));
    }
    if (d == NULL) {
        read_next_run(a);
        return;
    }
    a->job = scope_alloc(scope_of(a), sizeof *a->job, free_payload_read_task);
    *a->job = (struct payload_job){
        .dirs = a->node->dirs, .id = run->id, .delivery = d, .is_wrapped = is_wrapped
    };
    buf_init(&a->job->bytes, DELIVERIES_BYTES_MAX + 1);
    SCOPE_WORK(&a->job, read_payload_in_thread, on_payload_read, a);
}

static void read_next_run(struct deliveries_adopting *a)
{
    if (a->len == 0) {
        a->node->triggers->adopting = NULL;
        (void)scope_end(scope_of(a));
        return;
    }
    job_store_get_run(a->node->store, scope_of(a), a->ids[--a->len], on_run_read, a);
}

void triggers_log_delivery_of_adopted_run(struct node *n, const struct run *run)
{
    struct deliveries_adopting *a = n->triggers->adopting;
    size_t oldest = 0;

    if (run->trigger != RUN_TRIGGER_HOOK || n->closing) {
        return;
    }
    if (a == NULL) {
        a = n->triggers->adopting = scope_open(&n->scope, sizeof *a, NULL);
        a->node = n;
        a->ids[a->len++] = run->id;
        read_next_run(a);
    } else if (a->len < DELIVERIES_MAX) {
        a->ids[a->len++] = run->id;
    } else { /* full: the log keeps only DELIVERIES_MAX, so replace the oldest id */
        for (size_t i = 1; i < a->len; i++) {
            oldest = ulid_cmp(a->ids[i], a->ids[oldest]) < 0 ? i : oldest;
        }
        a->ids[oldest] = ulid_cmp(run->id, a->ids[oldest]) > 0 ? run->id : a->ids[oldest];
    }
}
