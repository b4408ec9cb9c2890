#include "agent/triggers/hooks/form.h"

#include <errno.h>

#include "common/json_check.h"

bool trigger_form_to_json(struct str form, struct json_w *w)
{
    struct str names[TRIGGER_FORM_FIELDS_MAX];
    AUTO_BUF struct buf text = BUF_INIT(form.n + 1);
    struct str value;
    size_t n = 0;

    json_w_obj(w);
    for (size_t seen = 0; seen < TRIGGER_FORM_PAIRS_MAX && n < TRIGGER_FORM_FIELDS_MAX &&
                          form_next_field(&form, &names[n], &value);
         seen++) {
        bool again = false;
        for (size_t i = 0; i < n; i++) {
            again = again || str_eq(names[i], names[n]);
        }
        if (again) {
            continue;
        }
        buf_reset(&text);
        form_decode(names[n++], &text);
        json_w_keystr(w, buf_str(&text));
        buf_reset(&text);
        form_decode(value, &text);
        json_w_str(w, buf_str(&text));
    }
    json_w_end(w);
    return !form_next_field(&form, &names[0], &value);
}

int trigger_form_parse(struct str form, const struct json_limits *limits, struct json_doc **ret,
                       struct err *e)
{
    /* JSON escaping at most doubles text. A control character takes six bytes, "\u0001", so a large
     * form of those is refused. */
    AUTO_BUF struct buf text = BUF_INIT(2 * form.n + 1024 * 1024);
    struct json_w w;

    if (form_get_field(form, "payload", &text) == 0) {
        const bool is_json = json_check_opens_container(buf_str(&text));
        const int rc = json_parse(text.data, text.len, limits, ret, is_json ? e : NULL);
        if (rc == 0 || is_json) {
            return rc;
        }
    }
    buf_reset(&text);
    json_w_init(&w, &text, false);
    if (!trigger_form_to_json(form, &w)) {
        return err_say(e, -E2BIG, "it has more than %d names or %d fields", TRIGGER_FORM_FIELDS_MAX,
                       TRIGGER_FORM_PAIRS_MAX);
    }
    if (buf_error(&text) != 0) {
        return err_say(e, buf_error(&text),
                       "its fields have too many bytes that are not text: send binary data as a "
                       "file of a multipart form");
    }
    return json_parse(text.data, text.len, limits, ret, e);
}
