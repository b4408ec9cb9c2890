#include "agent/jobs/job_key.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>

#include "common/base64.h"
#include "common/form.h"
#include "common/http1.h"
#include "common/json_find.h"
#include "common/mem.h"
#include "common/text.h"

enum { PIECE = 64 * 1024, STRONG_HASH_HEX = 32, EXACT_DIGITS = 15 };

bool job_key_is_payload_wrapped(const struct job *j)
{
    AUTO_JSON struct json_doc *doc = NULL;

    return j->delivery != NULL &&
           json_parse(j->delivery, strlen(j->delivery), NULL, &doc, NULL) == 0 &&
           json_flag(json_root(doc), "wrapped");
}

bool job_key_is_enforced(const struct job *j)
{
    return j->profile_key != NULL &&
           (j->policy.concurrency_per_key != 0 || j->rate_per_key.starts != 0 || j->worker.per_key);
}

bool job_key_needs_payload(const struct job *j, uint64_t bytes)
{
    struct str header;

    return j->profile_key != NULL && !job_profile_header(j, &header) && bytes != 0 &&
           (bytes <= JOB_KEY_LEARNED_MAX || job_key_is_enforced(j));
}

/* ---- formatting ---- */

/* Two values with one hash would share a worker, so that hash is cryptographic. For limits, two
 * such values only wait for each other; their hash, FNV-1a, must be the same in every release,
 * because the nodes of a cluster count together during an upgrade. */
static int hash_value(const struct job *j, struct str value, char dst[DIGEST_TEXT_CAP])
{
    uint32_t hash = 2166136261U;
    struct digest d;

    if (j->worker.per_key) {
        digest_of(DIGEST_SHA256, value.p, value.n, &d);
        digest_hex(&d, dst)[STRONG_HASH_HEX] = '\0';
        return 0;
    }
    for (size_t i = 0; i < value.n; i++) {
        hash = (hash ^ (unsigned char)value.p[i]) * 16777619U;
    }
    (void)snprintf(dst, DIGEST_TEXT_CAP, "%08x", hash);
    return 0;
}

int job_key_format(const struct job *j, struct str value, char dst[RUN_PROFILE_CAP])
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
    enum { ROOM = RUN_PROFILE_CAP - 1 };
    char hash[DIGEST_TEXT_CAP];
    bool is_same = value.n <= ROOM;
    size_t n = 0;

    for (; n < value.n && n < ROOM; n++) {
        const bool is_kept = value.p[n] != '\0' && strchr(plain, value.p[n]) != NULL;
        is_same = is_same && is_kept;
        dst[n] = is_kept ? value.p[n] : '_';
    }
    dst[n] = '\0';
    if (is_same) {
        return 0;
    }
    const int rc = hash_value(j, value, hash);
    if (rc == 0) {
        const size_t room = ROOM - strlen(hash) - 1;
        n = n < room ? n : room;
        dst[n++] = '~';
        (void)str_copy(dst + n, RUN_PROFILE_CAP - n, str_of(hash));
    }
    return rc;
}

/* Does a double keep this number apart from all others? Then 1, 1.0 and 1e0 are one key. */
static bool is_short_number(struct str text)
{
    size_t digits = 0;

    for (size_t i = 0; i < text.n && text.p[i] != 'e' && text.p[i] != 'E'; i++) {
        digits += text.p[i] >= '0' && text.p[i] <= '9';
    }
    return digits <= EXACT_DIGITS;
}

static int format_found_value(const struct job *j, struct json_find *f, char dst[RUN_PROFILE_CAP],
                              struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct str text = STR("");
    char number[32];
    double d = 0;
    int rc = json_find_finish(f, &text, e);

    if (rc != 0) {
        return rc == -ENOENT ? 0 : rc;
    }
    rc = json_parse(text.p, text.n, NULL, &doc, NULL);
    /* What json_parse() refuses, such as a huge number or \u0000, stays as it is written. */
    if (rc == 0 && json_real(json_root(doc), &d) && is_short_number(text)) {
        (void)snprintf(number, sizeof number, "%.15g", d);
        text = str_of(number);
    } else if (rc == 0) {
        (void)json_str(json_root(doc), &text);
    }
    return job_key_format(j, text, dst);
}

/* ---- reading ---- */

struct reader {
    enum { READS_JSON, READS_FORM, READS_MULTIPART } kind;
    bool is_done;
    char last; /* byte of the JSON */
    struct json_find json;
    struct form_converter converter;
    struct buf form;
    char piece[PIECE];
};

static void feed_json(struct reader *r, struct str piece)
{
    const struct json_check before = r->json.check;

    r->is_done = !json_find_feed(&r->json, piece);
    const size_t accepted = (size_t)(r->json.check.offset - before.offset);
    r->last = accepted != 0 ? piece.p[accepted - 1] : r->last;
    if (r->is_done && r->last == '\n' && ((unsigned char)piece.p[accepted] & 0xc0) == 0x80) {
        /* No text begins with this byte, so the JSON has ended before it. */
        r->json.check = before;
        (void)json_check_feed(&r->json.check, str_slice(piece, 0, accepted));
    }
}

static int feed_piece(struct reader *r, struct str piece, struct err *e)
{
    if (r->kind == READS_JSON) {
        feed_json(r, piece);
        return 0;
    }
    const int rc = r->kind == READS_FORM ? buf_addstr(&r->form, piece)
                                         : form_convert_multipart(&r->converter, piece, &r->form);
    if (rc == -ENOBUFS) {
        return err_say(e, -E2BIG, "the form's fields have more than %d bytes", JOB_KEY_FORM_MAX);
    }
    r->is_done = rc != 0; /* format_form_value() finds a multipart form incomplete */
    return 0;
}

/* Appends the decoded value of the field, if the form has it. */
static int read_only_field(struct str form, struct str wanted, struct buf *out, struct err *e)
{
    AUTO_BUF struct buf name = BUF_INIT(JSON_POINTER_MAX + 1);
    bool is_found = false;

    for (struct str key, value; form_next_field(&form, &key, &value);) {
        buf_reset(&name);
        form_decode(key, &name);
        if (buf_error(&name) != 0 || !str_eq(buf_str(&name), wanted)) {
            continue;
        }
        if (is_found) {
            return err_say(e, -EINVAL, "the form has the field '%.*s' twice", STR_ARG(wanted));
        }
        is_found = true;
        form_decode(value, out);
    }
    return buf_error(out);
}

static int format_form_value(const struct job *j, struct reader *r, char dst[RUN_PROFILE_CAP],
                             struct err *e)
{
    const struct str form = buf_str(&r->form);
    const struct str pointer = str_of(j->profile_key);
    AUTO_BUF struct buf value = BUF_INIT(form.n + 1);
    char name[JSON_POINTER_MAX + 1];

    if (r->kind == READS_FORM ? !str_is_utf8(form) : !multipart_is_whole(&r->converter.parts)) {
        return err_say(e, -EINVAL, "it is not the form that its Content-Type announces");
    }
    if (!form_has_fields(form)) {
        return err_say(e, -EINVAL, "it is not JSON, and has no field of a form");
    }
    int rc = read_only_field(form, STR("payload"), &value, e);
    if (rc == 0 && json_check_opens_container(buf_str(&value))) {
        (void)json_find_feed(&r->json, text_unmarked(buf_str(&value)));
        rc = format_found_value(j, &r->json, dst, e);
    }
    if (rc != 0 || dst[0] != '\0' || r->json.tokens != 1) { /* a field has no members */
        return rc;
    }
    buf_reset(&value);
    rc = read_only_field(form, json_pointer_get_token(pointer, 0, name), &value, e);
    return rc != 0 ? rc : job_key_format(j, buf_str(&value), dst);
}

/* JSON is read as JSON whatever its content type, because curl calls every body a form. */
static void choose_kind(struct reader *r, struct str content_type, struct str first_piece)
{
    if (json_check_opens_container(first_piece) || str_trim(first_piece).n == 0) {
        r->kind = READS_JSON;
    } else if (multipart_init(&r->converter.parts, content_type, UINT_MAX, NULL) == 0) {
        r->kind = READS_MULTIPART;
    } else {
        r->kind = form_is_content_type(content_type) ? READS_FORM : READS_JSON;
    }
}

static int read_value(const struct job *j, const struct job_key_args *payload, struct reader *r,
                      char dst[RUN_PROFILE_CAP], struct err *e)
{
    int rc = 0;

    if (payload->is_encoded) {
        return err_say(e, -EMEDIUMTYPE,
                       "the job's profile_key '%s' cannot be read: " HTTP1_ENCODED_TEXT,
                       j->profile_key);
    }
    for (uint64_t at = 0; rc == 0 && !r->is_done && at < payload->bytes; at += PIECE) {
        const size_t n = payload->bytes - at < PIECE ? (size_t)(payload->bytes - at) : PIECE;
        struct str piece = { payload->memory != NULL ? payload->memory + at : r->piece, n };
        if (payload->memory == NULL && (rc = payload->read(payload->arg, r->piece, n, at)) != 0) {
            return err_set(e, rc, "cannot read the payload");
        }
        if (at == 0) {
            piece = text_unmarked(piece);
            choose_kind(r, payload->content_type, piece);
        }
        rc = feed_piece(r, piece, e);
    }
    if (rc == 0) {
        rc = r->kind == READS_JSON ? format_found_value(j, &r->json, dst, e)
                                   : format_form_value(j, r, dst, e);
    }
    if (rc == -EINVAL || rc == -E2BIG) {
        (void)err_prefix(e, "the payload cannot be read for the job's profile_key '%s'",
                         j->profile_key);
        return -EBADMSG;
    }
    return rc;
}

/* ---- a function URL's event ---- */

/* Does the pointer name something that the event says about the request? A body cannot override
 * that, or a caller could choose its own /requestContext/http/sourceIp. */
static bool is_pointer_into_event(const char *pointer)
{
    return str_matches(str_of(pointer),
                       STR("/rawPath /rawQueryString /body /isBase64Encoded /cookies/* "
                           "/headers/* /queryStringParameters/* /requestContext/*"));
}

static int parse_event(const struct job_key_args *payload, struct json_doc **ret, struct err *e)
{
    const size_t n = (size_t)payload->bytes;

    if (payload->memory != NULL) {
        return json_parse(payload->memory, n, NULL, ret, e);
    }
    AUTO_MEM char *text = mem_alloc(n);
    const int rc = payload->read(payload->arg, text, n, 0);
    return rc != 0 ? err_set(e, rc, "cannot read the payload") : json_parse(text, n, NULL, ret, e);
}

static int read_value_of_event(const struct job *j, const struct job_key_args *payload,
                               struct reader *r, char dst[RUN_PROFILE_CAP], struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_MEM char *decoded = NULL;
    struct job_key_args request = *payload;

    if (is_pointer_into_event(j->profile_key)) {
        request.is_encoded = false;
        return read_value(j, &request, r, dst, e);
    }
    const int rc = parse_event(payload, &doc, e);
    if (rc != 0) {
        return rc;
    }
    const struct json *event = json_root(doc);
    struct str body = json_slice(event, "body");
    if (body.n == 0) {
        return 0;
    }
    if (json_flag(event, "isBase64Encoded")) {
        const struct str text = body;
        body.p = decoded = mem_alloc(text.n);
        if (base64_read(text, decoded, text.n, &body.n) != 0) {
            return err_say(e, -EBADMSG, "the body in the function URL's event is not base64");
        }
    }
    request.content_type = json_slice(json_get(event, "headers"), "content-type");
    request.memory = body.p;
    request.bytes = body.n;
    return read_value(j, &request, r, dst, e);
}

int job_key_read(const struct job *j, const struct job_key_args *payload, char dst[RUN_PROFILE_CAP],
                 struct err *e)
{
    dst[0] = '\0';
    if (!job_key_needs_payload(j, payload->bytes)) {
        return 0;
    }
    AUTO_MEM struct reader *r = mem_alloc(sizeof *r);
    memset(r, 0, offsetof(struct reader, piece));
    char pointer[JOB_PROFILE_KEY_MAX + 1];
    const bool is_wrapped = job_key_is_payload_wrapped(j);
    (void)str_copy(pointer, sizeof pointer, str_of(j->profile_key));
    if (is_wrapped && str_starts(str_of(pointer), "/headers/")) {
        /* The event has the names of headers in lower case. */
        for (char *c = pointer; *c != '\0'; c++) {
            *c = str_lower_char(*c);
        }
    }
    json_find_init(&r->json, str_of(pointer));
    buf_init(&r->form, JOB_KEY_FORM_MAX);
    e = job_key_is_enforced(j) ? e : NULL;
    const int rc =
        is_wrapped ? read_value_of_event(j, payload, r, dst, e) : read_value(j, payload, r, dst, e);
    json_find_release(&r->json);
    buf_release(&r->form);
    if (rc != 0) {
        dst[0] = '\0';
    }
    return job_key_is_enforced(j) ? rc : 0;
}
