/*
 * otlp - encodes the traces and logs of runs for OpenTelemetry (OTLP over HTTP, in JSON), and
 * queues them for a collector.
 *
 * Pure. A record is one span or one log line. Wall-clock times are in microseconds (…_us); the
 * queue's times are milliseconds of a monotonic clock (…_ms).
 */
#ifndef AGENT_OTLP_OTLP_H
#define AGENT_OTLP_OTLP_H

#include "agent/jobs/run.h"
#include "common/buf.h"
#include "common/egress.h"
#include "common/list.h"
#include "common/settings.h"

enum otlp_signal { OTLP_TRACES, OTLP_LOGS, OTLP_SIGNALS };

/* ---- config.c: the collector's address and headers ---- */

struct otlp_endpoint {
    bool tls;
    char host[EGRESS_NAME_CAP];
    uint16_t port;
    /* the URL's path plus "/v1/traces" or "/v1/logs" */
    char path[OTLP_SIGNALS][SETTINGS_PATH_MAX + 16];
};
/* Parses the setting otlp.endpoint. Fails with -EINVAL and a message that does not quote the URL.
 */
int otlp_endpoint_parse(struct str url, struct otlp_endpoint *ret, struct err *e);

enum { OTLP_HEADERS_MAX = 16, OTLP_HEADERS_BYTES = 16 * 1024 };

/* The extra request headers. The struct holds no pointers and may be copied; wipe it after use. */
struct otlp_headers {
    size_t len;
    struct {
        size_t name, value; /* offsets of NUL-terminated strings in text */
    } v[OTLP_HEADERS_MAX];
    char text[OTLP_HEADERS_BYTES + 1];
};
/* Parses lines of "Name: value", skipping empty lines and lines that begin with '#'. Fails with
 * -EINVAL and a message that gives the line number but does not quote the line. */
int otlp_headers_parse(struct str text, struct otlp_headers *ret, struct err *e);

/* ---- records.c: the spans and log records of a run ---- */

/* The trace id and span id of a span, in hex. */
struct otlp_ids {
    char trace[33];
    char span[17];
    bool sampled; /* false: the caller's traceparent asks that no spans are recorded */
};
/* Computes the ids of the span of a run's current attempt. Returns 0 or -ENOMEM. */
int otlp_attempt_ids(const struct run *attempt, struct otlp_ids *ret);

/* Describes the node that ran an attempt: its class (shared by the nodes with the same processor)
 * and its processor's name. Unknown values are "". */
struct otlp_machine {
    char class_id[32];
    char processor[96];
};

/*
 * The next two functions append comma-separated spans to `out` and add their number to *records.
 * The run or attempt must have ended. They return 0, -ENOMEM or the buffer's error.
 */
/* Appends the span of the whole run, from since_us to its end. */
int otlp_run_span(const struct run *run, int64_t since_us, struct buf *out, uint64_t *records);
/* Appends the spans of one attempt: "wait", "attempt" and, as a child of "attempt", "prepare". */
int otlp_attempt_spans(const struct run *attempt, const struct otlp_machine *machine,
                       struct buf *out, uint64_t *records);

enum { OTLP_TAIL_BYTES = 64 * 1024, OTLP_TAIL_LINES = 1000 };

/* Collects the last part of an attempt's log while it is read. Initially zeroed. */
struct otlp_tail {
    uint64_t skipped; /* bytes of the log that precede `text` */
    size_t len;
    /* number of non-empty lines so far; `starts` is a ring of the offsets and times of the latest
     * lines */
    size_t lines;
    struct {
        size_t at;
        int64_t wall_us;
    } starts[OTLP_TAIL_LINES];
    char text[OTLP_TAIL_BYTES];
};
/* Adds bytes that the job wrote at wall_us. Returns false once the tail is full; bytes that did not
 * fit are dropped. */
bool otlp_tail_add(struct otlp_tail *t, struct str bytes, int64_t wall_us);

/* Identifies the attempt that a log belongs to. */
struct otlp_source {
    struct otlp_ids ids;
    struct ulid run;
    uint32_t attempt;
    char job[RUN_JOB_CAP];
    char node[RUN_NODE_CAP];
};
/* Appends a log record for each line of t to `out`, separated by commas, and adds their number to
 * *records. If the log was longer than the tail, the first record says how many bytes are left out.
 * Returns 0 or the buffer's error. */
int otlp_log_records(const struct otlp_source *source, const struct otlp_tail *t, struct buf *out,
                     uint64_t *records);

/* The OTLP resource attributes that identify the sender. */
struct otlp_resource {
    const char *service, *version, *node;
};
/* Wraps comma-separated records in the body of a request. Returns 0 or the buffer's error. */
int otlp_request(enum otlp_signal signal, const struct otlp_resource *from, struct str records,
                 struct buf *out);
/* Returns the number of rejected records that a collector reports in a successful response. */
uint64_t otlp_rejected(enum otlp_signal signal, struct str answer);

/* ---- queue.c: batching and retries ---- */

enum {
    OTLP_QUEUE_BYTES = 8 * 1024 * 1024,
    OTLP_ITEM_BYTES = 2 * 1024 * 1024, /* limit for one item: the records of one run or one log */
    OTLP_BATCH_BYTES = 512 * 1024,     /* a larger item is a batch by itself */
    OTLP_BATCH_MS = 1000,              /* how long records wait to fill a batch */
    OTLP_BACKOFF_MIN_MS = 1000,
    OTLP_BACKOFF_MAX_MS = 30 * 1000,
    OTLP_RETRY_AFTER_MAX_MS = 5 * 60 * 1000,
    /* after a failed request, records that have been queued for this long are dropped */
    OTLP_EXPIRE_MS = 15 * 60 * 1000,
};

enum otlp_drop { OTLP_DROP_FULL, OTLP_DROP_REFUSED, OTLP_DROP_EXPIRED, OTLP_DROPS };

/* The queued records of one OTLP signal (traces or logs), oldest first. Embed it in another struct;
 * its members may be read. Each record that was added is counted in exactly one of `records`,
 * `sent` and `dropped`. */
struct otlp_queue {
    struct list items;
    size_t bytes;
    uint64_t records;
    size_t flying;          /* number of items at the front that are being sent */
    unsigned failures;      /* consecutive failed requests */
    uint64_t not_before_ms; /* earliest time for the next request */
    uint64_t sent, dropped[OTLP_DROPS], failures_total;
};
void otlp_queue_init(struct otlp_queue *q);
void otlp_queue_release(struct otlp_queue *q);
/* Queues a copy of text, which holds `records` records. Returns false if there is no space; the
 * records then count as dropped. */
bool otlp_queue_add(struct otlp_queue *q, struct str text, uint64_t records, uint64_t now_ms);
/* Returns when the next batch is due, or UINT64_MAX if the queue is empty or a batch is being sent.
 */
uint64_t otlp_queue_deadline_ms(const struct otlp_queue *q);
/* Appends the next batch to an empty buffer. The queue must not be empty, nor be sending a batch.
 * It keeps the records until otlp_queue_answered(). Returns 0 or the buffer's error; the batch
 * counts as being sent either way. */
int otlp_queue_take(struct otlp_queue *q, struct buf *out);

struct otlp_answer {
    int status;              /* HTTP status; 0: no response arrived */
    uint64_t rejected;       /* the result of otlp_rejected() */
    uint64_t retry_after_ms; /* from Retry-After; 0: not given */
    uint64_t random;         /* random bits for the backoff's jitter */
};
enum otlp_verdict { OTLP_TAKEN, OTLP_REFUSED, OTLP_AGAIN };
enum otlp_verdict otlp_queue_answered(struct otlp_queue *q, const struct otlp_answer *a,
                                      uint64_t now_ms);

#endif
