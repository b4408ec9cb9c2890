/* Lambda's Runtime and Extensions APIs: routes, the client context, and posted errors. */
#include "agent/executor/workers/invoke.h"

#include <errno.h>
#include <inttypes.h>

#include "agent/executor/spec.h"
#include "common/base64.h"
#include "common/mem.h"

bool invoke_next_variable(struct str *rest, struct str *ret_name, struct str *ret_value)
{
    return str_split(rest, '\0', ret_value) && str_split(ret_value, '=', ret_name);
}

enum invoke_route invoke_route_of(struct str method, struct str path, struct str *ret_id)
{
    static const struct {
        const char *method, *path;
        enum invoke_route route;
    } fixed[] = {
        { "GET", "/2018-06-01/runtime/invocation/next", INVOKE_NEXT },
        { "POST", "/2018-06-01/runtime/init/error", INVOKE_INIT_ERROR },
        { "POST", SANDBOX_EXTENSIONS_PATH, INVOKE_EXTENSIONS_STARTED },
        { "POST", "/2020-01-01/extension/register", INVOKE_EXTENSION_REGISTER },
        { "GET", "/2020-01-01/extension/event/next", INVOKE_EXTENSION_NEXT },
        { "POST", "/2020-01-01/extension/init/error", INVOKE_EXTENSION_INIT_ERROR },
        { "POST", "/2020-01-01/extension/exit/error", INVOKE_EXTENSION_EXIT_ERROR },
        { "PUT", "/2020-08-15/logs", INVOKE_EXTENSION_SUBSCRIBE },
        { "PUT", "/2022-07-01/telemetry", INVOKE_EXTENSION_SUBSCRIBE },
    };
    static const char prefix[] = "/2018-06-01/runtime/invocation/";
    struct str rest = str_slice(path, sizeof prefix - 1, SIZE_MAX);

    for (size_t i = 0; i < ARRAY_LEN(fixed); i++) {
        if (str_eqs(path, fixed[i].path) && str_eqs(method, fixed[i].method)) {
            return fixed[i].route;
        }
    }
    if (!str_eqs(method, "POST") || !str_starts(path, prefix) || !str_split(&rest, '/', ret_id)) {
        return INVOKE_UNKNOWN;
    }
    return str_eqs(rest, "response") ? INVOKE_RESPONSE
           : str_eqs(rest, "error")  ? INVOKE_ERROR
                                     : INVOKE_UNKNOWN;
}

/* Appends a JSON string in which all but printable ASCII is escaped: AWS's Lambda client for Rust
 * accepts nothing else in a header. */
static void add_ascii_string(struct buf *out, struct str text)
{
    AUTO_BUF struct buf json = BUF_INIT(SIZE_MAX / 2);
    struct json_w w;

    json_w_init(&w, &json, false);
    json_w_str(&w, text); /* valid UTF-8 from here on */
    out->error = out->error != 0 ? out->error : buf_error(&json);
    for (size_t i = 0; i < json.len && buf_error(out) == 0;) {
        uint32_t c = (unsigned char)json.data[i++];
        const unsigned more = c >= 0xf0 ? 3 : c >= 0xe0 ? 2 : c >= 0xc0 ? 1 : 0;
        c &= more != 0 ? 0x3fU >> more : 0x7fU;
        for (unsigned k = 0; k < more && i < json.len; k++) {
            c = c << 6 | ((unsigned char)json.data[i++] & 0x3fU);
        }
        if (c < 0x7f) {
            (void)buf_addc(out, (char)c);
        } else if (c < 0x10000) {
            (void)buf_addf(out, "\\u%04" PRIx32, c);
        } else {
            (void)buf_addf(out, "\\u%04" PRIx32 "\\u%04" PRIx32, 0xd800 + ((c - 0x10000) >> 10),
                           0xdc00 + (c & 0x3ff));
        }
    }
}

int invoke_client_context(const struct run *run, const struct job *job, struct buf *out)
{
    static const char truncated[] = ",\"AGENT_CONTEXT_TRUNCATED\":\"1\"";
    AUTO_BUF struct buf variables = BUF_INIT(SIZE_MAX / 2);
    AUTO_BUF struct buf member = BUF_INIT(INVOKE_CONTEXT_MAX);
    const char *comma = "";
    bool whole = true;
    struct str name;
    struct str value;

    if (job->context.n == 0 && run->cause[0] == '\0' && run->attempt == 1 && run->batch_len == 0 &&
        run->scheduled_us == 0) {
        return 0;
    }
    if (spec_context(run, job, &variables) != 0) {
        return -EINVAL;
    }
    (void)buf_adds(out, "{\"custom\":{");
    for (struct str rest = buf_str(&variables); invoke_next_variable(&rest, &name, &value);) {
        buf_reset(&member);
        (void)buf_adds(&member, comma);
        add_ascii_string(&member, name);
        (void)buf_addc(&member, ':');
        add_ascii_string(&member, value);
        const bool fits = buf_error(&member) == 0 &&
                          out->len + member.len + sizeof truncated + 2 < INVOKE_CONTEXT_MAX;
        (void)buf_addstr(out, fits ? buf_str(&member) : STR(""));
        comma = fits ? "," : comma;
        whole = whole && fits;
    }
    return buf_addf(out, "%s}}", whole ? "" : truncated + (comma[0] == '\0'));
}

int invoke_extension_events(struct str body, uint8_t *ret)
{
    AUTO_JSON struct json_doc *doc = NULL;
    uint8_t events = 0;

    if (json_parse(body.p, body.n, NULL, &doc, NULL) != 0 || json_root(doc)->type != JSON_OBJECT) {
        return -EINVAL;
    }
    for (const struct json *v = json_first(json_root(doc), "events"); v != NULL; v = v->next) {
        struct str name = STR("");
        if (!json_str(v, &name) || !str_among(name, "INVOKE SHUTDOWN")) {
            return -EINVAL;
        }
        events |= str_eqs(name, "INVOKE") ? INVOKE_ON_INVOKE : INVOKE_ON_SHUTDOWN;
    }
    *ret = events;
    return 0;
}

int invoke_error(struct str body, struct str type, struct sandbox_mask *mask, char *detail,
                 size_t cap)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf text = BUF_INIT(body.n + type.n + 2);
    struct str message = body; /* the fallback if the body is not the expected JSON */

    if (json_parse(body.p, body.n, NULL, &doc, NULL) == 0) {
        (void)json_str(json_get(json_root(doc), "errorType"), &type);
        if (!json_str(json_get(json_root(doc), "errorMessage"), &message) && type.n != 0) {
            message = STR("");
        }
    }
    const bool again = str_eqs(type, "Agent.Retry");
    /* The text is cut only afterwards, or the beginning of a secret could stay. */
    sandbox_mask_text(mask, type, &text);
    (void)buf_adds(&text, type.n != 0 && message.n != 0 ? ": " : "");
    sandbox_mask_text(mask, message, &text);
    /* replace control characters: a run's detail must be one line */
    for (size_t i = 0; i < text.len; i++) {
        text.data[i] = (unsigned char)text.data[i] < ' ' ? ' ' : text.data[i];
    }
    run_set_text(detail, cap,
                 text.len != 0 ? str_trim(buf_str(&text)) : STR("its worker reported an error"));
    return again ? INVOKE_AGAIN : 1;
}

int invoke_trailer_error(struct str body, struct str type, struct sandbox_mask *mask, char *detail,
                         size_t cap)
{
    char *bytes = mem_alloc(body.n + 1);
    size_t n = 0;

    if (base64_read(body, bytes, body.n, &n) != 0) {
        n = 0;
    }
    const int exit_code = invoke_error((struct str){ bytes, n }, type, mask, detail, cap);
    mem_free(bytes);
    return exit_code;
}
