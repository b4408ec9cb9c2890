/* W3C Trace Context: each attempt of a run is a span in the trace of the caller that triggered the
 * run. */
#include <stdio.h>

#include "agent/jobs/run_mark.h"

/* Offsets in a traceparent such as 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01 */
enum { TRACE_AT = 3, TRACE_LEN = 32, SPAN_AT = 36, SPAN_LEN = 16, FLAGS_AT = 53, PARENT_LEN = 55 };
_Static_assert(PARENT_LEN + 1 == RUN_TRACEPARENT_CAP, "with its NUL");

/* Validates and copies a traceparent. Versions after 00 may have more fields, which are dropped. */
static bool parent_read(struct str s, char dst[RUN_TRACEPARENT_CAP])
{
    if (s.n < PARENT_LEN || str_starts(s, "ff") ||
        (s.n > PARENT_LEN && (str_starts(s, "00") || s.p[PARENT_LEN] != '-'))) {
        return false;
    }
    for (size_t i = 0; i < PARENT_LEN; i++) {
        const char c = s.p[i];
        bool is_dash = i == TRACE_AT - 1 || i == SPAN_AT - 1 || i == FLAGS_AT - 1;
        if (is_dash ? c != '-' : (c < '0' || c > '9') && (c < 'a' || c > 'f')) {
            return false;
        }
    }
    (void)str_copy(dst, RUN_TRACEPARENT_CAP, str_slice(s, 0, PARENT_LEN));
    dst[0] = dst[1] = '0';
    return strspn(dst + TRACE_AT, "0") < TRACE_LEN && strspn(dst + SPAN_AT, "0") < SPAN_LEN;
}

void run_trace_read(struct str traceparent, struct str tracestate, struct run_trace *ret)
{
    ret->state[0] = '\0';
    if (!parent_read(str_trim(traceparent), ret->parent)) {
        ret->parent[0] = '\0';
    } else if (str_is_printable(tracestate)) {
        (void)str_copy(ret->state, sizeof ret->state, tracestate);
    }
}

static void read_stored_trace(const struct run *r, struct run_trace *ret)
{
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(r);

    run_trace_read(cause.traceparent, cause.tracestate, ret);
}

static bool has_mark(const struct run_trace *trace)
{
    return str_contains(str_of(trace->state), "Agentjobs=");
}

bool run_read_mark(const struct run *r, struct run_trace *ret)
{
    read_stored_trace(r, ret);
    return r->trigger == RUN_TRIGGER_API && has_mark(ret);
}

void run_trace_given(const struct run *r, struct run_trace *ret)
{
    read_stored_trace(r, ret);
    if (has_mark(ret)) {
        ret->parent[0] = ret->state[0] = '\0';
    }
}

void run_trace_span(const struct run *r, uint8_t ret[RUN_SPAN_BYTES])
{
    /* The span id is the last 8 bytes of the run's id, with the attempt number mixed into the first
     * two of them. The ids of a batch's runs differ in the last bytes, so mixing there could
     * collide. */
    memcpy(ret, r->id.b + sizeof r->id.b - RUN_SPAN_BYTES, RUN_SPAN_BYTES);
    ret[0] ^= (uint8_t)((r->attempt - 1) >> 8);
    ret[1] ^= (uint8_t)(r->attempt - 1);
}

void run_trace_of(const struct run *r, struct run_trace *ret)
{
    uint8_t span[RUN_SPAN_BYTES];

    run_trace_given(r, ret);
    if (ret->parent[0] != '\0') {
        run_trace_span(r, span);
        str_hex(ret->parent + SPAN_AT, span, sizeof span);
        ret->parent[FLAGS_AT - 1] = '-';
    }
}

/* Derives a trace id by hashing the pipeline's id. Trace samplers need ids that look random, and a
 * run's id contains the time and the node. */
int run_trace_own_id(const struct run *r, char ret_hex[RUN_TRACE_ID_CAP])
{
    struct digest d;

    const char *id = ULID_TEXT(run_get_pipeline(r));
    digest_of(DIGEST_SHA256, id, strlen(id), &d);
    str_hex(ret_hex, d.b, TRACE_LEN / 2);
    return 0;
}

void run_trace_onward(const struct run *r, struct run_trace *ret)
{
    uint8_t span[RUN_SPAN_BYTES];
    char span_hex[SPAN_LEN + 1];
    char trace[RUN_TRACE_ID_CAP];

    run_trace_of(r, ret);
    if (ret->parent[0] == '\0' && run_trace_own_id(r, trace) == 0) {
        run_trace_span(r, span);
        str_hex(span_hex, span, sizeof span);
        (void)snprintf(ret->parent, sizeof ret->parent, "00-%s-%s-01", trace, span_hex);
    }
}

/* ---- AWS X-Ray: the same ids, with a dash after the trace id's eighth digit ---- */

enum { XRAY_EPOCH_LEN = 8 };

void run_trace_read_xray(struct str header, struct run_trace *ret)
{
    struct str root = STR("");
    struct str span = STR("");
    bool sampled = true;
    char parent[2 * RUN_TRACEPARENT_CAP] = "";

    for (struct str field; str_split(&header, ';', &field);) {
        field = str_trim(field);
        root = str_starts(field, "Root=1-") ? str_slice(field, strlen("Root=1-"), SIZE_MAX) : root;
        span = str_starts(field, "Parent=") ? str_slice(field, strlen("Parent="), SIZE_MAX) : span;
        sampled = sampled && !str_eqs(field, "Sampled=0");
    }
    if (root.n == TRACE_LEN + 1 && root.p[XRAY_EPOCH_LEN] == '-' && span.n == SPAN_LEN) {
        (void)snprintf(parent, sizeof parent, "00-%.8s%.24s-%.16s-0%d", root.p,
                       root.p + XRAY_EPOCH_LEN + 1, span.p, sampled);
    }
    run_trace_read(str_of(parent), STR(""), ret);
}

void run_trace_write_xray(const struct run_trace *trace, char dst[RUN_XRAY_CAP])
{
    const char *p = trace->parent;
    uint8_t flags = 0;

    dst[0] = '\0';
    if (p[0] != '\0' && str_unhex(str_of(p + FLAGS_AT), &flags, 1) == 0) {
        (void)snprintf(dst, RUN_XRAY_CAP, "Root=1-%.8s-%.24s;Parent=%.16s;Sampled=%d", p + TRACE_AT,
                       p + TRACE_AT + XRAY_EPOCH_LEN, p + SPAN_AT, flags & 1);
    }
}
