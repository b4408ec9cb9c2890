#include "agent/triggers/hooks/form.h"

#include <errno.h>

#include "common/insist.h"

bool trigger_is_form_content_type(struct str content_type)
{
    struct str type = { 0 };

    (void)str_split(&content_type, ';', &type);
    return str_ieqs(str_trim(type), "application/x-www-form-urlencoded");
}

bool trigger_form_next_field(struct str *rest, struct str *ret_name, struct str *ret_value)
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

/* Appends the decoded bytes of s. An invalid percent escape is kept literally, as browsers do. */
void trigger_form_decode(struct str s, struct buf *out)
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

int trigger_form_get_field(struct str form, const char *name, struct buf *out)
{
    struct str key;
    struct str value;

    while (trigger_form_next_field(&form, &key, &value)) {
        if (str_eqs(key, name)) {
            trigger_form_decode(value, out);
            return buf_error(out);
        }
    }
    return -ENOENT;
}

void trigger_form_to_json(struct str form, struct json_w *w)
{
    struct str names[TRIGGER_FORM_FIELDS_MAX];
    AUTO_BUF struct buf text = BUF_INIT(form.n + 1);
    struct str value;
    size_t n = 0;

    json_w_obj(w);
    for (size_t seen = 0; seen < TRIGGER_FORM_PAIRS_MAX && n < TRIGGER_FORM_FIELDS_MAX &&
                          trigger_form_next_field(&form, &names[n], &value);
         seen++) {
        bool again = false;
        for (size_t i = 0; i < n; i++) {
            again = again || str_eq(names[i], names[n]);
        }
        if (again) {
            continue;
        }
        buf_reset(&text);
        trigger_form_decode(names[n++], &text);
        json_w_keystr(w, buf_str(&text));
        buf_reset(&text);
        trigger_form_decode(value, &text);
        json_w_str(w, buf_str(&text));
    }
    json_w_end(w);
}

int trigger_form_parse(struct str form, const struct json_limits *limits, struct json_doc **ret)
{
    /* JSON escaping at most doubles text. A control character takes six bytes, "\u0001", so a large
     * form of those is refused. */
    AUTO_BUF struct buf text = BUF_INIT(2 * form.n + 1024 * 1024);
    struct json_w w;

    if (trigger_form_get_field(form, "payload", &text) == 0 &&
        json_parse(text.data, text.len, limits, ret, NULL) == 0) {
        return 0;
    }
    buf_reset(&text);
    json_w_init(&w, &text, false);
    trigger_form_to_json(form, &w);
    int rc = buf_error(&text);
    return rc == 0 ? json_parse(text.data, text.len, limits, ret, NULL) : rc;
}
