/*
 * Spans and log records in OTLP's JSON encoding: ids are hex, and 64-bit numbers are strings.
 *
 * Spans contain nothing that a caller or a job has written: no command, environment, payload or
 * label, and no failure detail, which may quote the job's output.
 */
#include <inttypes.h>
#include <stdio.h>

#include "agent/otlp/otlp.h"

enum { KIND_INTERNAL = 1, KIND_CONSUMER = 5, STATUS_ERROR = 2, FLAG_SAMPLED = 1 };

/* ---- ids ---- */

/* Derives a span id by hashing the run's id, the span's name `what` and `number`. This suits spans
 * whose id is not passed on to the job or to other runs. */
static void span_id(const struct run *r, const char *what, uint32_t number, char *ret_hex)
{
    char text[ULID_TEXT_CAP + 32];
    struct digest d;

    (void)snprintf(text, sizeof text, "%s %s %" PRIu32, ULID_TEXT(r->id), what, number);
    digest_of(DIGEST_SHA256, text, strlen(text), &d);
    str_hex(ret_hex, d.b, RUN_SPAN_BYTES);
}

/* Gets the trace id and span id from the traceparent that the run's submitter sent. If it sent
 * none, uses the run's own trace id and its batch's span id, if any. */
static int caller_ids(const struct run *r, struct run_trace *given, struct otlp_ids *ret)
{
    struct str fields[4];
    uint8_t flags = 0;

    run_trace_given(r, given);
    *ret = (struct otlp_ids){ .sampled = true };
    if (given->parent[0] == '\0') {
        if (run_is_of_batch(r)) { /* the span of the batch's first attempt: see run_trace_span() */
            const struct ulid batch = run_batch(r);
            str_hex(ret->span, batch.b + sizeof batch.b - RUN_SPAN_BYTES, RUN_SPAN_BYTES);
        }
        return run_trace_own_id(r, ret->trace);
    }
    struct str rest = str_of(given->parent); /* version-trace-span-flags */
    for (size_t i = 0; i < ARRAY_LEN(fields); i++) {
        INSIST(str_split(&rest, '-', &fields[i]));
    }
    (void)str_copy(ret->trace, sizeof ret->trace, fields[1]);
    (void)str_copy(ret->span, sizeof ret->span, fields[2]);
    (void)str_unhex(fields[3], &flags, 1);
    ret->sampled = (flags & FLAG_SAMPLED) != 0;
    return 0;
}

/* Gets the attempt's span id, which the job sees in TRACEPARENT and which is passed to call-backs
 * and later jobs. */
static void attempt_span_id(const struct run *r, char *ret_hex)
{
    uint8_t span[RUN_SPAN_BYTES];

    run_trace_span(r, span);
    str_hex(ret_hex, span, sizeof span);
}

int otlp_attempt_ids(const struct run *attempt, struct otlp_ids *ret)
{
    struct run_trace given;
    int rc = caller_ids(attempt, &given, ret);

    attempt_span_id(attempt, ret->span);
    return rc;
}

/* Computes the id of the span that covers the whole run. It depends on the run's epoch, because a
 * run that a user retries ends a second time, in a new epoch, and needs a new span. A batch of runs
 * has no attempts, so its span takes the attempt's span id, which is the id that is passed on as a
 * parent. */
static int run_span_id(const struct run *r, char *ret_hex)
{
    if (run_is_batch(r)) {
        attempt_span_id(r, ret_hex);
        return 0;
    }
    span_id(r, "run", r->epoch, ret_hex);
    return 0;
}

/* ---- attributes ---- */

static void kv_digits(struct json_w *w, const char *key, uint64_t v)
{
    char text[24];

    (void)snprintf(text, sizeof text, "%" PRIu64, v > INT64_MAX ? (uint64_t)INT64_MAX : v);
    json_kv_cstr(w, key, text);
}

static void kv_time(struct json_w *w, const char *key, int64_t us)
{
    kv_digits(w, key, us > 0 ? (uint64_t)us * 1000 : 0);
}

static void attribute_begin(struct json_w *w, const char *key)
{
    json_w_obj(w);
    json_kv_cstr(w, "key", key);
    json_kv_obj(w, "value");
}

static void attribute_end(struct json_w *w)
{
    json_w_end(w);
    json_w_end(w);
}

/* Writes a string attribute, unless the text is empty. */
static void attribute_text(struct json_w *w, const char *key, const char *text)
{
    if (text[0] != '\0') {
        attribute_begin(w, key);
        json_kv_cstr(w, "stringValue", text);
        attribute_end(w);
    }
}

static void attribute_count(struct json_w *w, const char *key, uint64_t v)
{
    attribute_begin(w, key);
    kv_digits(w, "intValue", v);
    attribute_end(w);
}

/* Writes an integer attribute unless it is 0, for figures where 0 means "unknown". */
static void attribute_known(struct json_w *w, const char *key, uint64_t v)
{
    if (v != 0) {
        attribute_count(w, key, v);
    }
}

static void attribute_seconds(struct json_w *w, const char *key, uint64_t us)
{
    attribute_begin(w, key);
    json_kv_real(w, "doubleValue", (double)us / 1e6, 6);
    attribute_end(w);
}

static void attribute_id(struct json_w *w, const char *key, struct ulid id)
{
    attribute_text(w, key, ULID_TEXT(id));
}

static void end_attributes(struct json_w *w, const struct run *r)
{
    attribute_text(w, "agent.state", run_state_name((enum run_state)r->state));
    attribute_text(w, "agent.reason", run_reason_name((enum run_reason)r->reason));
    if (r->exit_code >= 0) {
        attribute_count(w, "process.exit.code", (uint64_t)r->exit_code);
    }
    attribute_known(w, "agent.signal", r->signal > 0 ? (uint64_t)r->signal : 0);
}

static void usage_attributes(struct json_w *w, const struct run_usage *u)
{
    attribute_seconds(w, "agent.cpu.seconds", u->cpu_total_us);
    if ((u->lacks & RUN_LACKS_CPU_SPLIT) == 0) {
        attribute_seconds(w, "agent.cpu.user_seconds", u->cpu_user_us);
        attribute_seconds(w, "agent.cpu.system_seconds", u->cpu_system_us);
    }
    if ((u->lacks & RUN_LACKS_THROTTLED) == 0) {
        attribute_seconds(w, "agent.cpu.throttled_seconds", u->cpu_throttled_us);
    }
    attribute_known(w, "agent.cpu.cycles", u->counts[RUN_CYCLES]);
    attribute_known(w, "agent.cpu.instructions", u->counts[RUN_INSTRUCTIONS]);
    attribute_known(w, "agent.memory.peak_bytes", u->memory_peak_bytes);
    if ((u->lacks & RUN_LACKS_IO_BYTES) == 0) {
        attribute_count(w, "agent.io.read_bytes", u->io_read_bytes);
        attribute_count(w, "agent.io.write_bytes", u->io_write_bytes);
    }
    attribute_known(w, "agent.network.rx_bytes", u->network_rx_bytes);
    attribute_known(w, "agent.network.tx_bytes", u->network_tx_bytes);
    if ((u->knows & RUN_KNOWS_CACHE) != 0) {
        attribute_count(w, "agent.cache.mean_bytes", (uint64_t)u->cache_mean_kib * 1024);
    }
    if ((u->knows & RUN_KNOWS_BANDWIDTH) != 0) {
        attribute_count(w, "agent.memory.traffic_bytes", u->bandwidth_bytes);
    }
    attribute_text(w, "agent.devices", u->devices);
}

/* ---- spans ---- */

/* State shared by the spans of one run or attempt while they are written. */
struct writer {
    struct json_w json;
    struct buf *out;
    const struct run *run;
    struct run_trace given;
    struct otlp_ids caller;
    char run_span[sizeof((struct otlp_ids *)NULL)->span];
    uint64_t records;
};

struct span {
    const char *name, *id, *parent; /* parent is "" for the root span of a trace */
    int kind;
    int64_t from_us, to_us;
};

static int writer_init(struct writer *s, const struct run *r, struct buf *out)
{
    *s = (struct writer){ .out = out, .run = r };
    int rc = caller_ids(r, &s->given, &s->caller);
    return rc == 0 ? run_span_id(r, s->run_span) : rc;
}

static void record_begin(struct json_w *w, struct buf *out)
{
    if (out->len != 0) {
        (void)buf_addc(out, ',');
    }
    json_w_begin(w, out);
}

/* Starts a span and leaves its array of attributes open, so that the caller can add more. */
static void span_begin(struct writer *s, const struct span *span)
{
    struct json_w *w = &s->json;

    record_begin(w, s->out);
    json_kv_cstr(w, "traceId", s->caller.trace);
    json_kv_cstr(w, "spanId", span->id);
    if (span->parent[0] != '\0') {
        json_kv_cstr(w, "parentSpanId", span->parent);
    }
    if (s->given.state[0] != '\0') {
        json_kv_cstr(w, "traceState", s->given.state);
    }
    json_kv_cstr(w, "name", span->name);
    json_kv_int(w, "kind", span->kind);
    kv_time(w, "startTimeUnixNano", span->from_us);
    /* The two times may come from different nodes' clocks, so keep the end from preceding the
     * start. */
    kv_time(w, "endTimeUnixNano", span->to_us > span->from_us ? span->to_us : span->from_us);
    json_kv_arr(w, "attributes");
    attribute_id(w, "agent.run.id", s->run->id);
    attribute_text(w, "agent.job.name", s->run->job);
    attribute_count(w, "agent.attempt", s->run->attempt);
}

/* Finishes a span. With is_end, it also records the outcome of the run or attempt. */
static void span_end(struct writer *s, bool is_end)
{
    struct json_w *w = &s->json;
    const struct run *r = s->run;
    char message[64];

    if (is_end) {
        end_attributes(w, r);
    }
    json_w_end(w);
    if (is_end && (BIT(r->state) & RUN_STATES_FAILED) != 0) {
        (void)snprintf(message, sizeof message, "%s (%s)", run_state_name((enum run_state)r->state),
                       run_reason_name((enum run_reason)r->reason));
        json_kv_obj(w, "status");
        json_kv_int(w, "code", STATUS_ERROR);
        json_kv_cstr(w, "message", message);
        json_w_end(w);
    }
    json_w_end(w);
    s->records++;
}

int otlp_run_span(const struct run *run, int64_t since_us, struct buf *out, uint64_t *records)
{
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(run);
    char name[RUN_JOB_CAP + 8];
    struct writer s;
    int rc = writer_init(&s, run, out);

    if (rc != 0 || !s.caller.sampled) {
        return rc;
    }
    (void)snprintf(name, sizeof name, "%s%s%s", run_is_batch(run) ? "batch" : "run",
                   run->job[0] != '\0' ? " " : "", run->job);
    span_begin(&s, &(struct span){ name, s.run_span, s.caller.span, KIND_CONSUMER, since_us,
                                   run->ended_us });
    attribute_known(&s.json, "agent.job.revision", run->revision);
    attribute_text(&s.json, "agent.image", run->image);
    attribute_text(&s.json, "agent.trigger", run_trigger_name((enum run_trigger)run->trigger));
    if (!ulid_is_zero(cause.run)) {
        attribute_id(&s.json, "agent.cause.run", cause.run);
    }
    if (run_is_batch(run) || run_is_of_batch(run)) {
        attribute_id(&s.json, "agent.batch.id", run_batch(run));
        attribute_count(&s.json, "agent.batch.runs", run->batch_len);
    }
    span_end(&s, true);
    *records += s.records;
    return buf_error(out);
}

static void attempt_span(struct writer *s, const char *id, const struct otlp_machine *machine)
{
    const struct run *r = s->run;
    struct json_w *w = &s->json;

    span_begin(
        s, &(struct span){ "attempt", id, s->run_span, KIND_INTERNAL, r->placed_us, r->ended_us });
    attribute_text(w, "agent.node.name", r->node);
    attribute_text(w, "agent.node.class", machine->class_id);
    attribute_text(w, "agent.node.processor", machine->processor);
    if (r->start != RUN_START_NONE) {
        attribute_text(w, "agent.start", run_start_name((enum run_start)r->start));
    }
    attribute_known(w, "agent.memory.limit_bytes", r->limits.memory_bytes);
    if (r->usage.measured) {
        usage_attributes(w, &r->usage);
    }
    span_end(s, true);
}

int otlp_attempt_spans(const struct run *attempt, const struct otlp_machine *machine,
                       struct buf *out, uint64_t *records)
{
    const struct run *r = attempt;
    const bool placed = r->placed_us != 0;
    struct writer s;
    char own[sizeof s.run_span];
    char wait[sizeof s.run_span];
    char prepare[sizeof s.run_span];
    int rc = writer_init(&s, r, out);

    if (rc != 0 || !s.caller.sampled || run_is_batch(r)) {
        return rc;
    }
    span_id(r, "wait", r->attempt, wait);
    span_id(r, "prepare", r->attempt, prepare);
    attempt_span_id(r, own);
    /* Write the span for the wait in the queue. An attempt that ended before it was placed on a
     * node has no other span, so then this one gets the attempt's span id, which later jobs use as
     * their parent. */
    span_begin(&s, &(struct span){ "wait", placed ? wait : own, s.run_span, KIND_INTERNAL,
                                   r->queued_us, placed ? r->placed_us : r->ended_us });
    span_end(&s, !placed);
    if (placed) {
        attempt_span(&s, own, machine);
    }
    if (placed && r->started_us != 0) {
        span_begin(&s, &(struct span){ "prepare", prepare, own, KIND_INTERNAL, r->placed_us,
                                       r->started_us });
        span_end(&s, false);
    }
    *records += s.records;
    return buf_error(out);
}

/* ---- logs ---- */

bool otlp_tail_add(struct otlp_tail *t, struct str bytes, int64_t wall_us)
{
    for (size_t i = 0; i < bytes.n && t->len < sizeof t->text; i++) {
        if (bytes.p[i] != '\n' && (t->len == 0 || t->text[t->len - 1] == '\n')) {
            const size_t slot = t->lines++ % OTLP_TAIL_LINES;
            t->starts[slot].at = t->len;
            t->starts[slot].wall_us = wall_us;
        }
        /* Some JSON parsers refuse NUL. Store 0xff instead, which the writer turns into U+FFFD like
         * other invalid bytes. */
        t->text[t->len++] = (char)(bytes.p[i] != '\0' ? bytes.p[i] : '\xff');
    }
    return t->len < sizeof t->text;
}

static void log_record(const struct otlp_source *source, struct str line, int64_t wall_us,
                       struct buf *out)
{
    struct json_w w;

    record_begin(&w, out);
    kv_time(&w, "timeUnixNano", wall_us);
    kv_time(&w, "observedTimeUnixNano", wall_us);
    json_kv_obj(&w, "body");
    json_kv_str(&w, "stringValue", line);
    json_w_end(&w);
    json_kv_cstr(&w, "traceId", source->ids.trace);
    json_kv_cstr(&w, "spanId", source->ids.span);
    json_kv_int(&w, "flags", source->ids.sampled ? FLAG_SAMPLED : 0);
    json_kv_arr(&w, "attributes");
    attribute_id(&w, "agent.run.id", source->run);
    attribute_text(&w, "agent.job.name", source->job);
    attribute_count(&w, "agent.attempt", source->attempt);
    attribute_text(&w, "agent.node.name", source->node);
    json_w_end(&w);
    json_w_end(&w);
}

int otlp_log_records(const struct otlp_source *source, const struct otlp_tail *t, struct buf *out,
                     uint64_t *records)
{
    const size_t first = t->lines > OTLP_TAIL_LINES ? t->lines - OTLP_TAIL_LINES : 0;
    char note[64];

    for (size_t i = first; i < t->lines; i++) {
        const size_t at = t->starts[i % OTLP_TAIL_LINES].at;
        const int64_t wall_us = t->starts[i % OTLP_TAIL_LINES].wall_us;
        struct str rest = { t->text + at, t->len - at };
        struct str line = rest;
        if (i == first && (first != 0 || t->skipped != 0)) {
            (void)snprintf(note, sizeof note, "[… %" PRIu64 " bytes left out …]", t->skipped + at);
            log_record(source, str_of(note), wall_us, out);
            ++*records;
        }
        (void)str_split(&rest, '\n', &line);
        line.n -= str_ends(line, "\r") ? 1 : 0;
        log_record(source, line, wall_us, out);
        ++*records;
    }
    return buf_error(out);
}

/* ---- requests and responses ---- */

static const struct {
    const char *resources, *scopes, *records, *rejected;
} words[OTLP_SIGNALS] = {
    [OTLP_TRACES] = { "resourceSpans", "scopeSpans", "spans", "rejectedSpans" },
    [OTLP_LOGS] = { "resourceLogs", "scopeLogs", "logRecords", "rejectedLogRecords" },
};

int otlp_request(enum otlp_signal signal, const struct otlp_resource *from, struct str records,
                 struct buf *out)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_arr(&w, words[signal].resources);
    json_w_obj(&w);
    json_kv_obj(&w, "resource");
    json_kv_arr(&w, "attributes");
    attribute_text(&w, "service.name", from->service);
    attribute_text(&w, "service.version", from->version);
    attribute_text(&w, "service.instance.id", from->node);
    json_w_end(&w);
    json_w_end(&w);
    json_kv_arr(&w, words[signal].scopes);
    json_w_obj(&w);
    json_kv_obj(&w, "scope");
    json_kv_cstr(&w, "name", "agent");
    json_w_end(&w);
    json_kv_arr(&w, words[signal].records);
    json_w_raw(&w, records);
    while (w.depth > 0) {
        json_w_end(&w);
    }
    return buf_error(out);
}

uint64_t otlp_rejected(enum otlp_signal signal, struct str answer)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct str text;
    uint64_t n = 0;

    if (answer.n == 0 || json_parse(answer.p, answer.n, NULL, &doc, NULL) != 0) {
        return 0;
    }
    const struct json *partial = json_get(json_root(doc), "partialSuccess");
    if (json_str(json_get(partial, words[signal].rejected), &text)) {
        return str_u64(text, &n) == 0 ? n : 0;
    }
    return json_count(partial, words[signal].rejected);
}
