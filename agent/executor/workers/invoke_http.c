/* Builds the request to a worker that is an HTTP server, and interprets its response status. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "agent/executor/spec.h"
#include "agent/executor/workers/invoke.h"
#include "common/http1.h"

/* Appends the text, percent-encoding the characters in `also` and all that are not printable
 * ASCII. */
static void add_encoded(struct buf *out, struct str text, struct str also)
{
    for (size_t i = 0; i < text.n; i++) {
        const unsigned char c = (unsigned char)text.p[i];
        if (c < ' ' || c > '~' || str_find(also, text.p[i]) >= 0) {
            (void)buf_addf(out, "%%%02X", c);
        } else {
            (void)buf_addc(out, text.p[i]);
        }
    }
}

static struct str context_value(const struct job *job, const char *name)
{
    return str_of(invoke_variable(job->context.v, job->context.n, name));
}

/* ---- the request line ---- */

static struct str parameter_name(struct str pair)
{
    const ptrdiff_t eq = str_find(pair, '=');

    return str_slice(pair, 0, eq < 0 ? pair.n : (size_t)eq);
}

/* Percent-decodes a parameter name. Returns it unchanged if it is malformed. */
static struct str decoded(struct str name, char dst[JOB_WORKER_PATH_CAP])
{
    size_t len = 0;

    return http1_unescape(name, dst, JOB_WORKER_PATH_CAP, &len) == 0 ? (struct str){ dst, len }
                                                                     : name;
}

static bool has_parameter(struct str query, struct str name)
{
    char wanted[JOB_WORKER_PATH_CAP];
    char other[JOB_WORKER_PATH_CAP];

    name = decoded(name, wanted);
    for (struct str pair; str_split(&query, '&', &pair);) {
        if (str_eq(name, decoded(parameter_name(pair), other))) {
            return true;
        }
    }
    return false;
}

/* Appends the request target: the job's worker.path, and the query of the web hook that triggered
 * the run, if any. That query cannot override the path's own parameters. */
static void add_target(struct buf *out, const struct job *job)
{
    const struct str path = str_of(job->worker.path);
    const ptrdiff_t mark = str_find(path, '?');
    const struct str own = mark < 0 ? STR("") : str_slice(path, (size_t)mark + 1, SIZE_MAX);
    struct str rest = context_value(job, "HOOK_QUERY");
    char separator = mark < 0 ? '?' : '&';

    (void)buf_addstr(out, path);
    for (struct str pair; str_split(&rest, '&', &pair);) {
        if (!has_parameter(own, parameter_name(pair))) {
            (void)buf_addc(out, separator);
            add_encoded(out, pair, STR(" #"));
            separator = '&';
        }
    }
}

/* ---- headers ---- */

/* Turns "X_GITHUB_EVENT" into "X-Github-Event". Returns false if the name is too long or empty. */
static bool header_name(const char *prefix, struct str words, char *dst, size_t cap)
{
    const int n = snprintf(dst, cap, "%s%.*s", prefix, STR_ARG(words));

    for (int i = 0; i < n && (size_t)n < cap; i++) {
        const char c = dst[i];
        const bool letter = (c | 0x20) >= 'a' && (c | 0x20) <= 'z';
        dst[i] = !letter                       ? (c >= '0' && c <= '9' ? c : '-')
                 : i == 0 || dst[i - 1] == '-' ? (char)(c & ~0x20)
                                               : (char)(c | 0x20);
    }
    return n > 0 && (size_t)n < cap;
}

static void add_header(struct buf *out, const char *name, struct str value, struct str encoded)
{
    (void)buf_addf(out, "%s: ", name);
    add_encoded(out, value, encoded);
    (void)buf_adds(out, "\r\n");
}

/* Forwards a web hook's header unchanged. The sender may not set headers that frame the request, or
 * those that the agent sets from the run's record. */
static void add_hook_header(struct buf *out, struct str words, struct str value, bool has_trace)
{
    char name[128];
    bool sound = header_name("", words, name, sizeof name) &&
                 !str_matches(str_of(name), STR("Host Connection Content-Length Content-Type "
                                                "Expect Te Trailer Transfer-Encoding Upgrade "
                                                "X-Agent-* Query Query-*")) &&
                 !(has_trace && str_among(str_of(name), "Traceparent Tracestate"));

    for (size_t i = 0; i < value.n; i++) {
        sound = sound && (value.p[i] == '\t' || (value.p[i] != 0x7f && (value.p[i] & 0xe0) != 0));
    }
    if (sound) {
        (void)buf_addf(out, "%s: %.*s\r\n", name, STR_ARG(value));
    }
}

/* Appends a header for each of the run's AGENT_, CE_ and HOOK_ variables. The CE_ ones are an
 * event's attributes, and follow sections 3.1.1 and 3.1.3 of CloudEvents' HTTP binding. */
static void add_context(struct buf *out, struct str variables, bool has_trace)
{
    struct str name;
    struct str value;
    char text[128];

    while (invoke_next_variable(&variables, &name, &value)) {
        if (str_starts(name, "AGENT_") && header_name("X_", name, text, sizeof text)) {
            add_header(out, text, value, STR(""));
        } else if (str_starts(name, "CE_") && !str_eqs(name, "CE_DATACONTENTTYPE") &&
                   header_name("", name, text, sizeof text)) {
            add_header(out, text, value, STR(" \"%"));
        } else if (str_starts(name, "HOOK_")) {
            add_hook_header(out, str_slice(name, strlen("HOOK_"), SIZE_MAX), value, has_trace);
        }
    }
}

/* Adds Content-Type and Content-Disposition. The type is derived or guessed if the run's record has
 * none: that is so if it was application/octet-stream, or if an earlier release wrote the record.
 */
static void add_payload_headers(struct buf *out, const struct run *run, const struct job *job,
                                struct str begin)
{
    const bool is_json = str_starts(str_trim(begin), "{") || str_starts(str_trim(begin), "[");
    struct run_payload said;

    run_payload_of(run, &said);
    struct str type = str_of(said.content_type);
    type = type.n != 0 ? type : context_value(job, "CE_DATACONTENTTYPE");
    type = type.n != 0 ? type : context_value(job, "HOOK_CONTENT_TYPE");
    type = type.n != 0 ? type : is_json ? STR("application/json") : STR("application/octet-stream");
    add_header(out, "Content-Type", type, STR(""));
    if (said.file_name[0] != '\0' && context_value(job, "HOOK_CONTENT_DISPOSITION").n == 0) {
        (void)buf_adds(out, "Content-Disposition: attachment; filename*=UTF-8''");
        add_encoded(out, str_of(said.file_name), STR(" \"%'()*,/:;<=>?@[\\]{}"));
        (void)buf_adds(out, "\r\n");
    }
}

int invoke_request_head(const struct run *run, const struct job *job, int64_t now_us,
                        struct str begin, struct buf *out)
{
    AUTO_BUF struct buf variables = BUF_INIT(SIZE_MAX / 2);
    struct run_trace trace;

    if (spec_context(run, job, &variables) != 0) {
        return -EINVAL;
    }
    (void)buf_adds(out, "POST ");
    add_target(out, job);
    (void)buf_addf(out,
                   " HTTP/1.1\r\nHost: 127.0.0.1:%" PRIu32 "\r\nConnection: close\r\n"
                   "Content-Length: %" PRIu64 "\r\n",
                   job->worker.port, run->payload_bytes);
    if (run->limits.timeout_ms != 0) {
        (void)buf_addf(out, "X-Agent-Deadline: %s\r\n",
                       TIME_TEXT(now_us + (int64_t)run->limits.timeout_ms * 1000));
    }
    run_trace_of(run, &trace);
    if (trace.parent[0] != '\0') {
        add_header(out, "Traceparent", str_of(trace.parent), STR(""));
    }
    if (trace.state[0] != '\0') {
        add_header(out, "Tracestate", str_of(trace.state), STR(""));
    }
    add_context(out, buf_str(&variables), trace.parent[0] != '\0');
    add_payload_headers(out, run, job, begin);
    return buf_adds(out, "\r\n");
}

int invoke_status(int status, char *detail, size_t cap)
{
    const bool good = status >= 200 && status < 300;

    (void)snprintf(detail, cap, "HTTP %d", status);
    detail[0] = good ? '\0' : detail[0];
    return good ? 0 : status == 429 || status == 503 ? INVOKE_AGAIN : 1;
}
