#include "common/form.h"

#include <errno.h>

bool form_is_content_type(struct str content_type)
{
    struct str type = { 0 };

    (void)str_split(&content_type, ';', &type);
    return str_ieqs(str_trim(type), "application/x-www-form-urlencoded");
}

bool form_has_fields(struct str text)
{
    return str_find(text, '=') > 0 && !str_starts(str_trim(text), "<");
}

static void encode_except(struct buf *out, struct str s, const char *kept)
{
    for (size_t i = 0; i < s.n; i++) {
        if (str_is_alnum_or(str_slice(s, i, 1), kept)) {
            (void)buf_addc(out, s.p[i]);
        } else {
            (void)buf_addf(out, "%%%02X", (unsigned char)s.p[i]);
        }
    }
}

void form_encode(struct buf *out, struct str s)
{
    encode_except(out, s, "-._~");
}

void form_encode_path(struct buf *out, struct str s)
{
    encode_except(out, s, "-._~/");
}

bool form_next_field(struct str *rest, struct str *ret_name, struct str *ret_value)
{
    struct str pair;

    while (str_split(rest, '&', &pair)) {
        ptrdiff_t eq = str_find(pair, '=');
        *ret_name = str_slice(pair, 0, eq < 0 ? pair.n : (size_t)eq);
        *ret_value = eq < 0 ? STR("") : str_slice(pair, (size_t)eq + 1, pair.n);
        if (pair.n != 0) {
            return true;
        }
    }
    return false;
}

/* An invalid percent escape is kept literally, as browsers do. */
void form_decode(struct str s, struct buf *out)
{
    for (size_t i = 0; i < s.n; i++) {
        uint8_t byte = 0;
        if (s.p[i] == '%' && i + 2 < s.n && str_unhex(str_slice(s, i + 1, 2), &byte, 1) == 0) {
            (void)buf_addc(out, (char)byte);
            i += 2;
        } else {
            (void)buf_addc(out, s.p[i] == '+' ? ' ' : s.p[i]);
        }
    }
}

int form_get_field(struct str form, const char *name, struct buf *out)
{
    struct str key;
    struct str value;

    while (form_next_field(&form, &key, &value)) {
        if (str_eqs(key, name)) {
            form_decode(value, out);
            return buf_error(out);
        }
    }
    return -ENOENT;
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

int form_convert_multipart(struct form_converter *c, struct str bytes, struct buf *out)
{
    struct str got = STR("");

    while (bytes.n != 0) {
        const int event = multipart_feed(&c->parts, &bytes, &got, NULL);
        if (event < 0) {
            return event;
        }
        if (event == MULTIPART_PART || event == MULTIPART_END) {
            (void)buf_adds(out, c->is_in_field ? "&" : "");
            c->is_in_field = event == MULTIPART_PART && got.n != 0 && !c->parts.is_file;
        }
        if (c->is_in_field && (event == MULTIPART_PART || event == MULTIPART_BYTES)) {
            append_form_encoded(got, out);
            (void)buf_adds(out, event == MULTIPART_PART ? "=" : "");
        }
    }
    return buf_error(out);
}
