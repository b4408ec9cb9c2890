/* uv_otlp_internal - what uv_gather.c and uv_otlp.c share. */
#ifndef AGENT_OTLP_UV_OTLP_INTERNAL_H
#define AGENT_OTLP_UV_OTLP_INTERNAL_H

#include "agent/otlp/otlp.h"
#include "agent/otlp/uv_otlp.h"

/* The queue and the request in flight for one signal (traces or logs). */
struct otlp_lane {
    struct otlp *otlp;
    enum otlp_signal signal;
    struct otlp_queue queue;
    struct http_call *call; /* NULL: no batch is being sent */
    struct buf answer;
    uint64_t retry_after_ms;
    bool troubled; /* the last request failed, and a warning has been logged */
    bool given_up; /* a request failed during shutdown, so no more are sent */
};

/* The exporter's state. It lives until the node's parts are released, so that late callbacks from
 * the store can still use it. */
struct otlp {
    struct node *node;
    /* keeps the node alive until the exporter has closed, even after the node's other parts have */
    struct loop_owner owner;
    struct scope scope; /* not a child of the node's scope: it ends only after the last batch */
    struct loop_timer timer;
    struct otlp_endpoint endpoint;
    struct otlp_headers headers;
    struct tls_context *tls;
    struct http_client *http;
    struct otlp_lane lanes[OTLP_SIGNALS];
    struct log_limit warnings;
    uint64_t close_by_ms; /* deadline of the shutdown; 0: the node is not closing */
    bool closed;

    /* The remaining members belong to uv_gather.c. */

    /* ended runs whose earlier attempts must be fetched from the store; the request for the first
     * run is in progress */
    struct list retried;
    size_t retried_len;
    struct list logs; /* attempts whose logs are to be read */
    size_t logs_len;
    struct logs_job *reading; /* the pool job, which reads a few logs at a time */
    uint64_t attempts_skipped, logs_skipped;
};

/* -- uv_gather.c -- */
void otlp_gather_init(struct otlp *o);
void otlp_gather(struct otlp *o, const struct run *run);
bool otlp_gather_is_idle(const struct otlp *o);
void otlp_gather_release(struct otlp *o);

/* -- uv_otlp.c -- */
/* Queues records for the collector. `records` may be 0. */
void otlp_add(struct otlp *o, enum otlp_signal signal, struct str text, uint64_t records);
/* Sends the batches that are due, and sets the timer for the next. */
void otlp_pump(struct otlp *o);

#endif
