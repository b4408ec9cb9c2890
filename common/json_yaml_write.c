/* Writes a JSON tree as YAML through libyaml's emitter, which adds the quotes that the syntax
 * requires. */
#include <errno.h>
#include <limits.h>
#include <yaml.h>

#include "common/json_yaml.h"

enum { NUMBER_MAX = 1024 };

static int append(void *out, unsigned char *data, size_t n)
{
    return buf_add(out, data, n) == 0;
}

/* Does every version of YAML read this as a string when it is unquoted? Numbers, dates and times
 * begin with a digit, a sign or a point. */
static bool reads_as_text(struct str s)
{
    if (str_iamong(s, "y n yes no on off true false null")) {
        return false;
    }
    unsigned first = s.n != 0 ? (unsigned char)s.p[0] : 0;
    return first >= 0x80 || first == '/' || first == '_' || (first | 0x20) - 'a' < 26;
}

static bool emit_scalar(yaml_emitter_t *y, struct str s, yaml_scalar_style_t style)
{
    yaml_event_t ev;

    return s.n <= INT_MAX &&
           yaml_scalar_event_initialize(&ev, NULL, NULL, (const yaml_char_t *)(s.n != 0 ? s.p : ""),
                                        (int)s.n, 1, 1, style) &&
           yaml_emitter_emit(y, &ev);
}

static bool emit_text(yaml_emitter_t *y, struct str s)
{
    return emit_scalar(y, s,
                       str_find(s, '\n') >= 0 ? YAML_LITERAL_SCALAR_STYLE
                       : reads_as_text(s)     ? YAML_PLAIN_SCALAR_STYLE
                                              : YAML_DOUBLE_QUOTED_SCALAR_STYLE);
}

/* Emits a number, true, false or null, unquoted and spelt as in JSON. */
static bool emit_word(yaml_emitter_t *y, const struct json *v)
{
    AUTO_BUF struct buf word = BUF_INIT(NUMBER_MAX);
    struct json_w w;

    json_w_init(&w, &word, false);
    json_w_value(&w, v);
    return buf_error(&word) == 0 && emit_scalar(y, buf_str(&word), YAML_PLAIN_SCALAR_STYLE);
}

/* Emits v and everything nested in it. Recursion is safe here: the JSON parser has limited the
 * tree's depth. */
static bool emit_value(yaml_emitter_t *y, const struct json *v)
{
    const bool map = v->type == JSON_OBJECT;
    yaml_event_t ev;

    if (!map && v->type != JSON_ARRAY) {
        return v->type == JSON_STRING ? emit_text(y, v->u.s) : emit_word(y, v);
    }
    bool ok =
        map ? yaml_mapping_start_event_initialize(&ev, NULL, NULL, 1, YAML_BLOCK_MAPPING_STYLE)
            : yaml_sequence_start_event_initialize(&ev, NULL, NULL, 1, YAML_BLOCK_SEQUENCE_STYLE);
    ok = ok && yaml_emitter_emit(y, &ev);
    JSON_EACH (m, v) {
        ok = ok && (!map || emit_text(y, m->key)) && emit_value(y, m);
    }
    return ok &&
           (map ? yaml_mapping_end_event_initialize(&ev)
                : yaml_sequence_end_event_initialize(&ev)) &&
           yaml_emitter_emit(y, &ev);
}

int json_to_yaml(const struct json *root, bool ascii, struct buf *out)
{
    yaml_emitter_t y;
    yaml_event_t ev;

    if (!yaml_emitter_initialize(&y)) {
        return -ENOMEM;
    }
    yaml_emitter_set_output(&y, append, out);
    yaml_emitter_set_unicode(&y, !ascii);
    yaml_emitter_set_width(&y, -1); /* no line folding, so that grep works */
    bool ok = yaml_stream_start_event_initialize(&ev, YAML_UTF8_ENCODING) &&
              yaml_emitter_emit(&y, &ev) &&
              yaml_document_start_event_initialize(&ev, NULL, NULL, NULL, 1) &&
              yaml_emitter_emit(&y, &ev) && emit_value(&y, root) &&
              yaml_document_end_event_initialize(&ev, 1) && yaml_emitter_emit(&y, &ev) &&
              yaml_stream_end_event_initialize(&ev) && yaml_emitter_emit(&y, &ev);
    yaml_emitter_delete(&y);
    return ok ? 0 : buf_error(out) != 0 ? buf_error(out) : -ENOMEM;
}
