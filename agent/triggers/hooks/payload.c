#include "agent/triggers/hooks/payload.h"

#include <errno.h>
#include <limits.h>

#include "agent/triggers/hooks/form.h"
#include "common/json_pointer.h"
#include "common/multipart.h"

/* Detects UTF-16 by a byte order mark, or by an ASCII first character with its NUL byte. */
static bool is_utf16(struct str s)
{
    return s.n >= 2 && (memcmp(s.p, "\xff\xfe", 2) == 0 || memcmp(s.p, "\xfe\xff", 2) == 0 ||
                        (s.p[0] == '\0') != (s.p[1] == '\0'));
}

/* Appends s, and escapes only the characters that have a meaning in a form. */
static void append_form_encoded(struct str s, struct buf *out)
{
    for (size_t i = 0; i < s.n; i++) {
        const char c = s.p[i];
        if (c == '%' || c == '&' || c == '+' || c == '=') {
            char escape[4] = "%";
            str_hex(escape + 1, &c, 1);
            (void)buf_add(out, escape, 3);
        } else {
            (void)buf_addc(out, c);
        }
    }
}

/* Parses a multipart form by converting its parts, except files, to a URL-encoded form. */
static int parse_multipart(struct str body, struct multipart *parts,
                           const struct json_limits *limits, struct json_doc **ret)
{
    AUTO_BUF struct buf form = BUF_INIT(3 * body.n + 1);
    struct str got = STR("");
    bool wanted = false;

    for (int event = 0; event >= 0 && body.n != 0;) {
        event = multipart_feed(parts, &body, &got, NULL);
        if (event == MULTIPART_PART || event == MULTIPART_END) {
            (void)buf_adds(&form, wanted ? "&" : "");
            wanted = event == MULTIPART_PART && got.n != 0 && !parts->is_file;
        }
        if (wanted && (event == MULTIPART_PART || event == MULTIPART_BYTES)) {
            append_form_encoded(got, &form);
            (void)buf_adds(&form, event == MULTIPART_PART ? "=" : "");
        }
    }
    const int rc = multipart_is_whole(parts) ? buf_error(&form) : -EBADMSG;
    return rc == 0 ? trigger_form_parse(buf_str(&form), limits, ret) : rc;
}

int trigger_payload_parse(struct str body, struct str type, struct json_doc **ret, struct err *e)
{
    /* The limit on JSON values grows with the body: few values take less than 16 bytes. */
    const struct json_limits limits = { .depth_max = 128,
                                        .big_numbers = true,
                                        .keep_numbers = true,
                                        .nodes_max = 65536 + body.n / 16 };
    size_t mark = str_starts(body, "\xef\xbb\xbf") ? 3 : 0;

    if (body.n == 0) {
        return err_say(e, -EINVAL, "the payload is empty");
    }
    if (is_utf16(body)) {
        return err_say(e, -EINVAL, "the payload is UTF-16: JSON is UTF-8");
    }
    /* Try JSON first, whatever the Content-Type says. */
    struct multipart parts;
    const bool multipart = multipart_init(&parts, type, UINT_MAX, NULL) == 0;
    bool form = trigger_is_form_content_type(type);
    int rc = json_parse(body.p + mark, body.n - mark, &limits, ret, form || multipart ? NULL : e);
    if (rc == 0) {
        return 0;
    }
    if (form || multipart) {
        rc = form ? trigger_form_parse(body, &limits, ret)
                  : parse_multipart(body, &parts, &limits, ret);
        if (rc == -ENOBUFS) {
            return err_say(
                e, rc,
                "the form's fields have too many bytes that are not text: send binary data as a file of a multipart form");
        }
        return rc == 0 || form
                   ? rc
                   : err_say(e, rc,
                             "the payload is not a multipart form with the boundary of its "
                             "Content-Type");
    }
    (void)err_prefix(e, "the payload is not JSON");
    return rc;
}

int trigger_payload_read_id(const struct json *payload, const char *pointers, struct buf *out)
{
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_arr(&w);
    for (struct str rest = str_of(pointers), pointer; str_split(&rest, '\n', &pointer);) {
        const struct json *v = json_pointer_find(payload, pointer);
        struct str text;
        if (v == NULL || v->type == JSON_NULL || v->type == JSON_ARRAY || v->type == JSON_OBJECT ||
            (json_str(v, &text) && text.n == 0)) {
            return -ENOENT;
        }
        json_w_value(&w, v);
    }
    json_w_end(&w);
    return buf_error(out);
}

bool trigger_payload_read_size(const struct json *payload, const char *pointer, uint64_t *ret)
{
    const struct json *v = json_pointer_find(payload, str_of(pointer));
    struct str text;

    return json_str(v, &text) ? str_u64_in(text, 0, INT64_MAX, ret) == 0
                              : json_uint(v, INT64_MAX, ret);
}
