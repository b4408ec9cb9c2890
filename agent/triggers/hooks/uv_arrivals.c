/*
 * Turns a verified web hook whose condition holds into a run, unless that run exists already.
 *
 *   new delivery ──> a new run
 *   repeat ───┬────> its run is unfinished or has succeeded: that run, as "replayed"
 *             └────> its run has failed: the sender wants another run. The new run's idempotency
 *                    key includes the failed run's id, and so on for further repeats
 */
#include <stdio.h>

#include "agent/triggers/hooks/uv_deliveries.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"

/* Most runs for one web hook that its sender repeats after failed runs. Each repeat finds the
 * earlier runs one after another, with one submit for each. */
enum { RUNS_MAX = 16 };

struct str triggers_make_delivery_key(char dst[JOB_STORE_KEY_MAX + 1], const char *kind,
                                      struct str job, const char *name, struct str id)
{
    struct digest d;

    digest_of(DIGEST_SHA256, id.p, id.n, &d);
    (void)snprintf(dst, JOB_STORE_KEY_MAX + 1, "%s:%.*s:%s:%.32s", kind, STR_ARG(job), name,
                   DIGEST_HEX_TEXT(&d));
    return str_of(dst);
}

/* A web hook whose run is being submitted. It lives in the scope of its query. */
struct arrival {
    struct query *query; /* the request to respond to */
    struct buf known;    /* the text that is hashed into the idempotency key; empty: no key */
    bool automatic;      /* an automatic retry: it gets the existing run even if that has failed */
    unsigned runs;
    char *document;
    char *event; /* the payload to use instead of the delivery's body; NULL: none */
    struct http1_header *headers;
    size_t headers_len;
    struct delivery *delivery; /* its body is the run's payload */
    struct share_claim claim;
    char tenant[TOKEN_PREFIX_CAP];
};

static void free_incoming_delivery(void *p)
{
    struct arrival *a = p;

    share_give(&a->claim);
    buf_release(&a->known);
    mem_free(a->document);
    mem_free(a->event);
    triggers_delivery_free(a->delivery);
    mem_free(a->headers);
}

static void submit_run(struct arrival *a);

static void on_run_submitted(void *arg, const struct answer_error *error, const struct run *run,
                             bool replayed)
{
    struct arrival *a = arg;
    struct query *q = a->query;
    struct node *n = q->node;

    if (error == NULL && replayed && run_has_ended_unsuccessfully(run) && !a->automatic &&
        a->runs < RUNS_MAX) {
        (void)buf_addf(&a->known, "\n%s", ULID_TEXT(run->id));
        submit_run(a);
        return;
    }
    share_give(&a->claim);
    triggers_deliveries_add(triggers_get_deliveries(n), TAKE(a->delivery),
                            error != NULL ? DELIVERY_FAILED
                            : replayed    ? DELIVERY_REPLAYED
                                          : DELIVERY_ACCEPTED,
                            error == NULL ? &run->id : NULL, error != NULL ? error->detail : "");
    query_answer_run(q, error, run, replayed);
}

static void submit_run(struct arrival *a)
{
    AUTO_BUF struct buf delivery = BUF_INIT(JOB_TRIGGERS_MAX);
    char key[JOB_STORE_KEY_MAX + 1];
    const struct trigger_hook_request req = { .headers = a->headers,
                                              .headers_len = a->headers_len };
    struct runs_submit_args s = {
        .job = str_of(a->delivery->job),
        .document = str_of(a->document),
        .payload = a->event != NULL ? str_of(a->event) : a->delivery->row.body,
        .headers = a->headers,
        .headers_len = a->headers_len,
        .trigger = RUN_TRIGGER_HOOK,
        .cause = { .trigger = str_of(a->delivery->hook), .token = str_of(a->delivery->asked_by) }
    };

    run_trace_read(trigger_hook_get_header(&req, "traceparent"),
                   trigger_hook_get_header(&req, "tracestate"), &s.cause.trace);
    run_payload_read(
        a->event != NULL ? STR("application/json") : trigger_hook_get_header(&req, "Content-Type"),
        a->event != NULL ? STR("") : trigger_hook_get_header(&req, "Content-Disposition"),
        &s.cause.payload);
    a->runs++;
    INSIST(buf_error(&a->known) == 0);
    if (a->known.len != 0) {
        s.idempotency_key =
            triggers_make_delivery_key(key, "hook", s.job, a->delivery->hook, buf_str(&a->known));
    }
    triggers_hash_request(buf_str(&a->known), s.request_hash);
    triggers_write_delivery_for_run(a->delivery, a->event != NULL, &delivery);
    s.delivery = buf_error(&delivery) == 0 ? buf_str(&delivery) : STR("");
    runs_submit(a->query->node, &s, on_run_submitted, a);
}

void triggers_submit_delivery(struct node *n, const struct triggers_arrival *in, answer_run_fn *fn,
                              void *arg)
{
    struct triggers_arrivals *all = triggers_get_hook_body_quota(n);
    const char *tenant = base_tenant_of(n, str_of(in->delivery->job));
    struct share_claim claim = { .pool = NULL };

    if (!share_take(&all->bytes, TRIGGERS_ARRIVALS_BYTES_MAX, &claim, tenant,
                    in->event.n != 0 ? in->event.n : in->delivery->row.body.n)) {
        static const char why[] = "too many large web hooks are in progress; try again later";
        triggers_deliveries_add(triggers_get_deliveries(n), in->delivery, DELIVERY_FAILED, NULL,
                                why);
        triggers_refuse_request(n, ANSWER_QUEUE_FULL, why, fn, arg);
        return;
    }
    struct query *q = query_new(n, NULL, arg);
    struct arrival *a = scope_alloc(scope_of(q), sizeof *a, free_incoming_delivery);
    uint8_t hash[32];

    a->query = q;
    a->query->fn.run = fn;
    a->automatic = in->automatic;
    a->delivery = in->delivery;
    a->document = mem_strndup(in->document.n != 0 ? in->document.p : "", in->document.n);
    a->headers = http1_headers_dup(in->headers, in->headers_len);
    a->event = in->event.n != 0 ? mem_strndup(in->event.p, in->event.n) : NULL;
    buf_init(&a->known, in->known.id.n + in->known.beside.n + in->identity.n + 1024);
    if (in->known.id.n != 0) {
        (void)buf_addstr(&a->known, in->known.id);
        (void)buf_addc(&a->known, '\n');
        (void)buf_addstr(&a->known, in->known.beside);
        if (!in->known.alone) {
            triggers_hash_request(in->delivery->row.body, hash);
            (void)buf_add(&a->known, hash, sizeof hash);
        }
        (void)buf_addstr(&a->known, in->identity);
    }
    a->headers_len = in->headers_len;
    (void)str_copy(a->tenant, sizeof a->tenant, str_of(tenant));
    share_move(&claim, &a->claim, a->tenant);
    submit_run(a);
}
