#include "agent/executor/invoke.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "agent/executor/spec.h"
#include "common/base64.h"
#include "common/mem.h"

/* Takes the next "NAME=value" off a list in which each ends with a NUL. */
static bool next_variable(struct str *rest, struct str *ret_name, struct str *ret_value)
{
    return str_split(rest, '\0', ret_value) && str_split(ret_value, '=', ret_name);
}

/* ---- Lambda's Runtime API ---- */

enum invoke_route invoke_route_of(struct str method, struct str path, struct str *ret_id)
{
    static const char prefix[] = "/2018-06-01/runtime/";
    struct str rest = str_slice(path, sizeof prefix - 1, SIZE_MAX);
    struct str first = { NULL, 0 };

    if (!str_starts(path, prefix)) {
        return INVOKE_UNKNOWN;
    }
    if (!str_eqs(method, "POST")) {
        return str_eqs(method, "GET") && str_eqs(rest, "invocation/next") ? INVOKE_NEXT
                                                                          : INVOKE_UNKNOWN;
    }
    if (str_eqs(rest, "init/error")) {
        return INVOKE_INIT_ERROR;
    }
    if (!str_split(&rest, '/', &first) || !str_eqs(first, "invocation") ||
        !str_split(&rest, '/', ret_id)) {
        return INVOKE_UNKNOWN;
    }
    return str_eqs(rest, "response") ? INVOKE_RESPONSE
           : str_eqs(rest, "error")  ? INVOKE_ERROR
                                     : INVOKE_UNKNOWN;
}

int invoke_client_context(const struct run *run, const struct job *job, struct buf *out)
{
    enum { ESCAPED = 6 }; /* bytes that one may become */
    AUTO_BUF struct buf variables = BUF_INIT(SIZE_MAX / 2);
    struct str name;
    struct str value;
    struct json_w w;

    if (job->context.n == 0 && run->cause[0] == '\0' && run->attempt == 1 && run->batch_len == 0 &&
        run->scheduled_us == 0) {
        return 0;
    }
    if (spec_context(run, job, &variables) != 0) {
        return -ENOMEM;
    }
    json_w_begin(&w, out);
    json_kv_obj(&w, "custom");
    for (struct str rest = buf_str(&variables); next_variable(&rest, &name, &value);) {
        const size_t most = (name.n + value.n) * (str_is_printable(value) ? 2 : ESCAPED) + 16;
        if (out->len + most < INVOKE_CONTEXT_MAX) {
            json_w_keystr(&w, name);
            json_w_str(&w, value);
        }
    }
    json_w_end(&w);
    json_w_end(&w);
    return buf_error(out);
}

int invoke_error(struct str body, struct str type, char *detail, size_t cap)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf text = BUF_INIT(2 * cap + 2);
    struct str message = body; /* when it is not the JSON that it should be */

    if (json_parse(body.p, body.n, NULL, &doc, NULL) == 0) {
        (void)json_str(json_get(json_root(doc), "errorType"), &type);
        if (!json_str(json_get(json_root(doc), "errorMessage"), &message) && type.n != 0) {
            message = STR("");
        }
    }
    const bool again = str_eqs(type, "Agent.Retry");
    (void)buf_addstr(&text, str_slice(type, 0, cap));
    (void)buf_adds(&text, type.n != 0 && message.n != 0 ? ": " : "");
    (void)buf_addstr(&text, str_slice(message, 0, cap));
    for (size_t i = 0; i < text.len; i++) { /* a detail is one line */
        text.data[i] = (unsigned char)text.data[i] < ' ' ? ' ' : text.data[i];
    }
    run_set_text(detail, cap,
                 text.len != 0 ? str_trim(buf_str(&text)) : STR("its worker reported an error"));
    return again ? INVOKE_AGAIN : 1;
}

int invoke_trailer_error(struct str body, struct str type, char *detail, size_t cap)
{
    char *bytes = mem_alloc(body.n + 1);
    size_t n = 0;

    if (bytes == NULL || base64_read(body, bytes, body.n, &n) != 0) {
        n = 0;
    }
    const int exit_code = invoke_error((struct str){ bytes, n }, type, detail, cap);
    mem_free(bytes);
    return exit_code;
}

/* ---- HTTP ---- */

/* CE_TYPE is Ce-Type, AGENT_RUN_ID is X-Agent-Run-Id, and HOOK_X_GITHUB_EVENT is X-Github-Event
 * again. False: a caller does not get to set a header of that name. */
static bool header_name(struct str variable, char *dst, size_t cap)
{
    const bool is_hook = str_starts(variable, "HOOK_");
    const struct str words = str_slice(variable, is_hook ? 5 : 0, SIZE_MAX);
    const int n =
        snprintf(dst, cap, "%s%.*s", str_starts(variable, "AGENT_") ? "X_" : "", STR_ARG(words));

    for (int i = 0; i < n && (size_t)n < cap; i++) {
        const char c = dst[i];
        const bool letter = (c | 0x20) >= 'a' && (c | 0x20) <= 'z';
        dst[i] = !letter                       ? (c >= '0' && c <= '9' ? c : '-')
                 : i == 0 || dst[i - 1] == '-' ? (char)(c & ~0x20)
                                               : (char)(c | 0x20);
    }
    return n > 0 && (size_t)n < cap &&
           (!is_hook ||
            !str_matches(str_of(dst), STR("Host Connection Content-Length Expect Te "
                                          "Trailer Transfer-Encoding Upgrade X-Agent-*")));
}

int invoke_request_head(const struct run *run, const struct job *job, int64_t now_us,
                        struct str begin, struct buf *out)
{
    AUTO_BUF struct buf variables = BUF_INIT(SIZE_MAX / 2);
    const bool is_json = str_starts(str_trim(begin), "{") || str_starts(str_trim(begin), "[");
    bool has_type = false;
    struct str name;
    struct str value;
    char text[128];

    if (spec_context(run, job, &variables) != 0) {
        return -ENOMEM;
    }
    (void)buf_addf(out,
                   "POST %s HTTP/1.1\r\nHost: 127.0.0.1:%" PRIu32 "\r\nConnection: close\r\n"
                   "Content-Length: %" PRIu64 "\r\n",
                   job->worker.path, job->worker.port, run->payload_bytes);
    if (run->limits.timeout_ms != 0) {
        (void)buf_addf(out, "X-Agent-Deadline: %s\r\n",
                       time_format(now_us + (int64_t)run->limits.timeout_ms * 1000, text));
    }
    for (struct str rest = buf_str(&variables); next_variable(&rest, &name, &value);) {
        if (header_name(name, text, sizeof text) && str_is_printable(value) &&
            !(has_type && strcmp(text, "Content-Type") == 0)) {
            (void)buf_addf(out, "%s: %.*s\r\n", text, STR_ARG(value));
            has_type = has_type || strcmp(text, "Content-Type") == 0;
        }
    }
    if (!has_type) {
        (void)buf_addf(out, "Content-Type: application/%s\r\n", is_json ? "json" : "octet-stream");
    }
    return buf_adds(out, "\r\n");
}

int invoke_status(int status, char *detail, size_t cap)
{
    const bool good = status >= 200 && status < 300;

    (void)snprintf(detail, cap, "HTTP %d", status);
    detail[0] = good ? '\0' : detail[0];
    return good ? 0 : status == 429 || status == 503 ? INVOKE_AGAIN : 1;
}
