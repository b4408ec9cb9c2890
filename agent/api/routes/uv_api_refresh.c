/*
 * POST /v1/jobs/{job}/refresh: moves the tag of a document's image to what it names at its
 * upstream, and changes no job. The response has a line of JSON for each second of that, and a
 * last line with the outcome. One response carries it all, so no restart can pass for a success.
 */
#include "agent/api/api_internal.h"

enum { LINE_EVERY_MS = 1000, LINE_BYTES_MAX = 8 * ERR_TEXT_MAX };

struct refreshing {
    struct image_ref ref;
    enum supply_refresh_state written; /* the state in the last line */
    uint64_t next_line_ms;
};

/* Returns false if the client does not read. */
static bool write_status(struct api_call *c, const struct supply_refresh_status *s)
{
    static const char *const names[] = {
        [SUPPLY_REFRESH_ASKING] = "asking",   [SUPPLY_REFRESH_PULLING] = "pulling",
        [SUPPLY_REFRESH_CURRENT] = "current", [SUPPLY_REFRESH_UNANSWERED] = "unanswered",
        [SUPPLY_REFRESH_FAILED] = "failed",
    };
    AUTO_BUF struct buf line = BUF_INIT(LINE_BYTES_MAX);
    struct json_w w;

    json_w_begin(&w, &line);
    json_kv_cstr(&w, "state", names[s->state]);
    if (s->state == SUPPLY_REFRESH_PULLING) {
        json_kv_u64(&w, "bytes", s->progress.bytes);
        json_kv_u64(&w, "total_bytes", s->progress.total_bytes);
    } else if (s->state > SUPPLY_REFRESH_CURRENT) {
        json_kv_cstr(&w, "detail", s->why);
    }
    json_w_end(&w);
    return buf_addc(&line, '\n') == 0 && http_res_write(c->req, line.data, line.len);
}

static void follow_refresh(struct api_call *c)
{
    struct refreshing *x = c->state;
    const uint64_t now_ms = loop_now_ms(c->api->loop);
    struct supply_refresh_status s;

    supply_refresh_get_status(c->api->node, &x->ref, &s);
    if (s.state != x->written || now_ms >= x->next_line_ms) {
        x->written = s.state;
        x->next_line_ms = now_ms + LINE_EVERY_MS;
        if (!write_status(c, &s)) {
            api_abort(c);
            return;
        }
    }
    if (s.state < SUPPLY_REFRESH_CURRENT) {
        api_due_set(c, supply_refresh_get_poll_ms(&s), follow_refresh);
    } else {
        c->on_stop = NULL;
        http_res_end(c->req);
    }
}

/* The check of the document has decided that the caller may use its image. */
static void on_checked(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    struct api_call *c = arg;
    struct refreshing *x = c->state;
    struct err e = { .code = 0 };

    if (error != NULL) {
        api_fail_node(c, error);
    } else if (image_ref_parse(str_of(job->image), &x->ref, &e) != 0) {
        api_fail(c, 422, "invalid_document", "image: %s", err_text(&e));
    } else if (supply_refresh_start(c->api->node, &x->ref, &e) != 0) {
        /* Pool: shared by all prefixes. A tag takes one entry, however many callers ask, and only
         * while its upstream is slow or fails. */
        api_fail(c, 503, "queue_full", "%s", err_text(&e));
    } else {
        c->on_stop = api_abort;
        api_headers(c);
        http_res_header(c->req, "X-Accel-Buffering", "no");
        http_res_begin(c->req, 200, "application/x-ndjson", NULL, NULL);
        follow_refresh(c);
    }
}

static void on_document(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;

    if (api_body_ok(c, status, JOB_DOCUMENT_MAX) &&
        api_state_new(c, sizeof(struct refreshing), NULL) != NULL) {
        node_job_check(c->api->node, &c->caller, str_of(c->param), body, on_checked, c);
    }
}

void api_job_refresh(struct api_call *c)
{
    api_read_json(c, on_document);
}
