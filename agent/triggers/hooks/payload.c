#include "agent/triggers/hooks/payload.h"

#include <errno.h>
#include <limits.h>

#include "agent/triggers/hooks/form.h"
#include "common/http1.h"
#include "common/json_check.h"
#include "common/json_pointer.h"

struct json_limits trigger_payload_get_limits(size_t bytes)
{
    /* Beyond 32 MB the limit grows with the body: few values take less than 16 bytes. */
    const size_t values = bytes / 16;

    return (struct json_limits){
        .depth_max = 128,
        .big_numbers = true,
        .keep_numbers = true,
        .nodes_max = values > TRIGGER_PAYLOAD_VALUES_MAX ? values : TRIGGER_PAYLOAD_VALUES_MAX,
    };
}

int trigger_payload_parse(struct str body, struct str type, struct json_doc **ret, struct err *e)
{
    const struct json_limits limits = trigger_payload_get_limits(body.n);
    AUTO_BUF struct buf converted = BUF_INIT(3 * body.n + 1);
    struct form_converter converter = { .is_in_field = false };

    if (body.n == 0) {
        return err_say(e, -ENODATA, "the payload is empty");
    }
    /* Try JSON first, whatever the Content-Type says: curl calls every body a form. */
    const bool is_multipart = multipart_init(&converter.parts, type, UINT_MAX, NULL) == 0;
    const bool may_be_form =
        (is_multipart || form_is_content_type(type)) && !json_check_opens_container(body);
    int rc = json_parse(body.p, body.n, &limits, ret, may_be_form ? NULL : e);
    if (rc == 0) {
        return 0;
    }
    if (!may_be_form) {
        (void)err_prefix(e, "the payload %s", rc == -EINVAL ? "is not JSON" : "cannot be read");
        return rc;
    }
    if (is_multipart) {
        if (form_convert_multipart(&converter, body, &converted) != 0 ||
            !multipart_is_whole(&converter.parts)) {
            return err_say(
                e, -EBADMSG,
                "the payload is not a multipart form with the boundary of its Content-Type");
        }
        body = buf_str(&converted);
    }
    if (!form_has_fields(body)) {
        return err_say(e, -EBADMSG, "the payload is not JSON, and has no field of a form");
    }
    rc = trigger_form_parse(body, &limits, ret, e);
    if (rc != 0) {
        (void)err_prefix(e, "the form cannot be read");
    }
    return rc;
}

int trigger_payload_parse_body(struct str body, struct str type, bool is_encoded,
                               struct json_doc **ret, struct err *e)
{
    if (is_encoded && body.n != 0) {
        return err_say(e, -EMEDIUMTYPE, HTTP1_ENCODED_TEXT);
    }
    return trigger_payload_parse(body, type, ret, e);
}

bool trigger_payload_is_unread(const struct err *parsing)
{
    return parsing->code != 0 && parsing->code != -ENODATA;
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
