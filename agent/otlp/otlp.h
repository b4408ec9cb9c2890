/*
 * otlp - traces and logs of runs as OpenTelemetry's protocol has them (OTLP over HTTP, in JSON),
 * and the queue in which they wait for a collector.
 *
 * Pure. A record is one span or one log line. Times of the wall clock are microseconds (…_us),
 * those of the queue are milliseconds of a clock that is never set (…_ms).
 */
#ifndef AGENT_OTLP_OTLP_H
#define AGENT_OTLP_OTLP_H

#include "agent/jobs/run.h"
#include "common/buf.h"
#include "common/egress.h"
#include "common/list.h"
#include "common/settings.h"

enum otlp_signal { OTLP_TRACES, OTLP_LOGS, OTLP_SIGNALS };

/* ---- config.c: where records go ---- */

struct otlp_endpoint {
    bool tls;
    char host[EGRESS_NAME_CAP];
    uint16_t port;
    char path[OTLP_SIGNALS][SETTINGS_PATH_MAX + 16]; /* "/v1/traces", behind the URL's own path */
};
/* Reads otlp.endpoint. -EINVAL with a sentence that does not quote the URL. */
int otlp_endpoint_parse(struct str url, struct otlp_endpoint *ret, struct err *e);

enum { OTLP_HEADERS_MAX = 16, OTLP_HEADERS_BYTES = 16 * 1024 };

/* A value: copy it freely, and wipe it afterwards. */
struct otlp_headers {
    size_t len;
    struct {
        size_t name, value; /* where they begin in text; a NUL ends each */
    } v[OTLP_HEADERS_MAX];
    char text[OTLP_HEADERS_BYTES + 1];
};
/* Reads lines of "Name: value"; empty lines and those that begin with '#' are passed over. -EINVAL
 * with a sentence that names the line and quotes nothing of it. */
int otlp_headers_parse(struct str text, struct otlp_headers *ret, struct err *e);

/* ---- records.c: what is said of a run ---- */

/* Where a span belongs, in hex. */
struct otlp_ids {
    char trace[33];
    char span[17];
    bool sampled; /* false: the caller's traceparent asks that no spans are recorded */
};
/* The ids of the span of a run's present attempt. -ENOMEM. */
int otlp_attempt_ids(const struct run *attempt, struct otlp_ids *ret);

/* The node that ran an attempt. What is not known is "". */
struct otlp_machine {
    char class_id[32];
    char processor[96];
};

/*
 * These two append spans to `out`, with a comma between them, and add their number to *records.
 * Both take the record of a run or an attempt that has ended. 0, -ENOMEM or the buffer's error.
 */
/* The span of the whole run, from since_us to its end. */
int otlp_run_span(const struct run *run, int64_t since_us, struct buf *out, uint64_t *records);
/* The spans of one attempt: "wait", "attempt" and, within that, "prepare". */
int otlp_attempt_spans(const struct run *attempt, const struct otlp_machine *machine,
                       struct buf *out, uint64_t *records);

enum { OTLP_TAIL_BYTES = 64 * 1024, OTLP_TAIL_LINES = 1000 };

/* The end of an attempt's log while it is read. It begins zeroed. */
struct otlp_tail {
    uint64_t skipped; /* bytes of the log before text */
    size_t len;
    size_t lines; /* that are not empty; starts is a ring of the last ones */
    struct {
        size_t at;
        int64_t wall_us;
    } starts[OTLP_TAIL_LINES];
    char text[OTLP_TAIL_BYTES];
};
/* Adds what the job wrote at wall_us. False: the tail is full, and what did not fit is left out. */
bool otlp_tail_add(struct otlp_tail *t, struct str bytes, int64_t wall_us);

/* Whose log it is. */
struct otlp_source {
    struct otlp_ids ids;
    struct ulid run;
    uint32_t attempt;
    char job[RUN_JOB_CAP];
    char node[RUN_NODE_CAP];
};
/* Appends a log record for each line, as the functions above append spans. When the log was longer
 * than the tail, the first record says how many bytes are left out. 0 or the buffer's error. */
int otlp_log_records(const struct otlp_source *source, const struct otlp_tail *t, struct buf *out,
                     uint64_t *records);

/* Who sends. */
struct otlp_resource {
    const char *service, *version, *node;
};
/* The body of a request around records that commas divide. 0 or the buffer's error. */
int otlp_request(enum otlp_signal signal, const struct otlp_resource *from, struct str records,
                 struct buf *out);
/* How many records a collector's answer of success says that it has rejected. */
uint64_t otlp_rejected(enum otlp_signal signal, struct str answer);

/* ---- queue.c: batches, and when to try again ---- */

enum {
    OTLP_QUEUE_BYTES = 8 * 1024 * 1024,
    OTLP_ITEM_BYTES = 2 * 1024 * 1024, /* the records of one run, or of one log */
    OTLP_BATCH_BYTES = 512 * 1024,     /* a larger item is a batch by itself */
    OTLP_BATCH_MS = 1000,              /* records wait so long for others */
    OTLP_BACKOFF_MIN_MS = 1000,
    OTLP_BACKOFF_MAX_MS = 30 * 1000,
    OTLP_RETRY_AFTER_MAX_MS = 5 * 60 * 1000,
    OTLP_EXPIRE_MS = 15 * 60 * 1000, /* a failed try gives older records up */
};

enum otlp_drop { OTLP_DROP_FULL, OTLP_DROP_REFUSED, OTLP_DROP_EXPIRED, OTLP_DROPS };

/* The records of one signal, the oldest first. Its owner embeds it and may read it. Each record
 * that was added is in exactly one of `records`, `sent` and `dropped`. */
struct otlp_queue {
    struct list items;
    size_t bytes;
    uint64_t records;
    size_t flying;          /* the first so many items are being sent */
    unsigned failures;      /* in a row */
    uint64_t not_before_ms; /* of the next try */
    uint64_t sent, dropped[OTLP_DROPS], failures_total;
};
void otlp_queue_init(struct otlp_queue *q);
void otlp_queue_release(struct otlp_queue *q);
/* Copies the text of so many records. False: there is no room, and they count as dropped. */
bool otlp_queue_add(struct otlp_queue *q, struct str text, uint64_t records, uint64_t now_ms);
/* When the next batch is due; UINT64_MAX: the queue is empty, or a batch is being sent. */
uint64_t otlp_queue_deadline_ms(const struct otlp_queue *q);
/* Appends the next batch to an empty buffer. The queue must have a deadline, and keeps the records
 * until otlp_queue_answered(). 0 or the buffer's error; the batch counts as being sent either way.
 */
int otlp_queue_take(struct otlp_queue *q, struct buf *out);

struct otlp_answer {
    int status;              /* of HTTP; 0: no answer came */
    uint64_t rejected;       /* otlp_rejected() */
    uint64_t retry_after_ms; /* 0: the answer named no time */
    uint64_t random;         /* any 64 bits */
};
enum otlp_verdict { OTLP_TAKEN, OTLP_REFUSED, OTLP_AGAIN };
enum otlp_verdict otlp_queue_answered(struct otlp_queue *q, const struct otlp_answer *a,
                                      uint64_t now_ms);

#endif
