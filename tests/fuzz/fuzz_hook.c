/* Web hooks: the first line is a rule ("verify" of a document), the second the secret, then
 * headers, an empty line, the body. A rule that is accepted reads again from its normal form; what
 * came is judged twice the same; what we sign ourselves is genuine, and is not with another body;
 * the body is read as a form, as a query and as the result of a function URL, too.
 */
#include <errno.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include "agent/triggers/function_url.h"
#include "agent/triggers/hooks/form.h"
#include "agent/triggers/hooks/hook.h"
#include "agent/triggers/hooks/payload.h"
#include "common/buf.h"
#include "common/insist.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { HEADERS_MAX = 32 };
#define NOW_S INT64_C(1614265330)

static size_t headers_of(struct str *in, char sep, struct http1_header dst[HEADERS_MAX])
{
    struct str line;
    size_t n = 0;

    while (n < HEADERS_MAX && str_split(in, sep, &line) && str_trim(line).n != 0) {
        ptrdiff_t colon = str_find(line, ':');
        if (colon > 0) {
            dst[n++] = (struct http1_header){
                str_slice(line, 0, (size_t)colon),
                str_trim(str_slice(line, (size_t)colon + 1, line.n)),
            };
        }
    }
    return n;
}

static bool rule_of(struct str text, struct trigger_hook_rule *ret)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_JSON struct json_doc *doc_again = NULL;
    AUTO_BUF struct buf normal = BUF_INIT(1 << 16);
    AUTO_BUF struct buf twice = BUF_INIT(1 << 16);
    struct trigger_hook_rule other = { 0 };
    struct err e = { 0 };
    struct json_w w;

    memset(ret, 0, sizeof *ret);
    if (json_parse(text.p, text.n, NULL, &doc, &e) != 0 ||
        trigger_hook_rule_parse(json_root(doc), ret, &e) != 0) {
        INSIST(err_text(&e)[0] != '\0');
        return false;
    }
    json_w_init(&w, &normal, false);
    trigger_hook_rule_to_json(&w, ret);
    INSIST(json_parse(normal.data, normal.len, NULL, &doc_again, &e) == 0);
    INSIST(trigger_hook_rule_parse(json_root(doc_again), &other, &e) == 0);
    json_w_init(&w, &twice, false);
    trigger_hook_rule_to_json(&w, &other);
    INSIST(str_eq(buf_str(&normal), buf_str(&twice)));
    return true;
}

/* Does the signature say something of the body? */
static bool signs_body(const struct trigger_hook_rule *r)
{
    bool body = r->parts_len == 0;

    for (size_t i = 0; i < r->parts_len; i++) {
        body = body || r->parts[i].kind == TRIGGER_PART_BODY;
    }
    return r->kind != TRIGGER_HOOK_GITLAB && r->kind != TRIGGER_HOOK_BASIC &&
           r->kind != TRIGGER_HOOK_BEARER && (r->kind != TRIGGER_HOOK_HMAC || body);
}

static void own(const struct trigger_hook_rule *r, struct str secret, struct str body)
{
    AUTO_BUF struct buf lines = BUF_INIT(1 << 16);
    AUTO_BUF struct buf longer = BUF_INIT(1 << 20);
    struct http1_header headers[HEADERS_MAX];
    struct err e = { 0 };
    struct str rest;

    if (r->kind == TRIGGER_HOOK_NONE || r->kind == TRIGGER_HOOK_HMAC) {
        return;
    }
    if (trigger_hook_sign(r, secret, STR("msg_1"), NOW_S, body, &lines, &e) != 0) {
        return;
    }
    rest = buf_str(&lines);
    struct trigger_hook_request req = { .headers = headers, .body = body, .now_s = NOW_S };
    req.headers_len = headers_of(&rest, '\n', headers);
    INSIST(trigger_hook_verify(r, secret, &req, &e) == 0);
    INSIST(buf_addstr(&longer, body) == 0 && buf_addc(&longer, '!') == 0);
    req.body = buf_str(&longer);
    INSIST(!signs_body(r) || trigger_hook_verify(r, secret, &req, &e) == -EACCES);
}

/* What it says of itself lies in the request or in its payload. */
static void said(const struct trigger_hook_rule *r, struct str secret,
                 const struct trigger_hook_request *req)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_JSON struct json_doc *typed = NULL;
    AUTO_BUF struct buf answer = BUF_INIT(512);

    int rc = trigger_payload_parse(req->body, trigger_hook_get_header(req, "Content-Type"), &typed,
                                   NULL);
    INSIST((rc == 0) == (typed != NULL));
    (void)trigger_form_parse(req->body, NULL, &doc, NULL);
    const struct json *payload = doc != NULL ? json_root(doc) : NULL;
    struct trigger_hook_known k = trigger_hook_identify_delivery(r, req, payload);
    INSIST(k.id.n == 0 || k.id.p != NULL);
    (void)trigger_hook_is_ping(req);
    INSIST(!trigger_hook_answer_handshake(r, secret, req, &answer) || answer.len != 0);
}

/* An event is JSON and gives its body back; no header of a response has a line break. */
static void as_function_url(struct str secret, const struct trigger_hook_request *req)
{
    AUTO_BUF struct buf query = BUF_INIT(req->body.n + 1);
    AUTO_BUF struct buf event = BUF_INIT(SIZE_MAX / 2);
    AUTO_BUF struct buf body = BUF_INIT(SIZE_MAX / 2);
    struct trigger_url_response response;
    bool are_names = true; /* as the HTTP server lets them through */

    for (size_t i = 0; i < req->headers_len; i++) {
        are_names = are_names && str_is_printable(req->headers[i].name) &&
                    memchr(req->headers[i].value.p, 0, req->headers[i].value.n) == NULL;
    }
    trigger_hook_redact_query(str_is_printable(req->body) ? req->body : STR(""), secret, &query);
    const struct trigger_url_args args = { .req = req,
                                           .with_secrets = true,
                                           .method = STR("POST"),
                                           .query = buf_str(&query),
                                           .client = trigger_url_find_client_ip(
                                               req, STR("10.0.0.1:5"), "10.0.0.0/8,::/1"),
                                           .at_us = 1 };
    trigger_url_write_request_event(&args, &event);
    INSIST(!are_names || (trigger_url_extract_event_body(buf_str(&event), &body) == 0 &&
                          str_eq(buf_str(&body), req->body)));
    if (trigger_url_build_response(req->body, STR("/"), &response, NULL) == 0) {
        const struct str all = buf_str(&response.headers);
        INSIST(response.status >= 200 && response.status <= 599);
        INSIST(str_find(all, '\r') < 0 && str_find(all, '\n') < 0);
    }
    trigger_url_response_release(&response);
}

/* The secret's line serves as a JSON pointer into the body. */
static void follow_pointer(struct str body, struct str line)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf id = BUF_INIT(TRIGGER_PAYLOAD_ID_MAX);
    char pointer[512];
    uint64_t size = 0;

    if (str_copy(pointer, sizeof pointer, line) == 0 &&
        trigger_payload_parse(body, STR(""), &doc, NULL) == 0) {
        const int rc = trigger_payload_read_id(json_root(doc), pointer, &id);
        INSIST(!trigger_payload_read_size(json_root(doc), pointer, &size) ||
               (rc != -ENOENT && size <= INT64_MAX));
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct http1_header headers[HEADERS_MAX];
    struct trigger_hook_rule r;
    struct str in = { (const char *)data, size };
    struct str rule = { 0 };
    struct str secret = { 0 };
    struct err e = { 0 };

    (void)str_split(&in, '\n', &rule);
    (void)str_split(&in, '\n', &secret);
    if (!rule_of(rule, &r)) {
        return 0;
    }
    size_t n = headers_of(&in, '\n', headers);
    const struct trigger_hook_request req = {
        .headers = headers, .headers_len = n, .body = in, .now_s = NOW_S
    };
    int rc = trigger_hook_verify(&r, secret, &req, &e);
    INSIST(rc == 0 || rc == -EACCES || rc == -ESTALE || rc == -EINVAL);
    INSIST(rc == 0 || err_text(&e)[0] != '\0');
    INSIST(trigger_hook_verify(&r, secret, &req, &e) == rc);
    said(&r, secret, &req);
    own(&r, secret, in);
    as_function_url(secret, &req);
    follow_pointer(in, secret);
    return 0;
}
