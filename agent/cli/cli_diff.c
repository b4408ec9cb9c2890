/* Compares a job's current document with a new one. */
#include "agent/cli/cli_internal.h"
#include "common/document.h"

enum { DOCUMENT_MAX = 4 * 1024 * 1024 };

/* Is this key metadata that the API adds to its response, rather than part of the document? */
static bool is_of_answer(struct str key)
{
    return str_among(key, "revision created_at updated_at applied_by queue_paused");
}

/* Is this member left out of a comparison of two documents? Another image has another digest. */
static bool is_left_out(struct str key, const struct json *a, const struct json *b)
{
    return is_of_answer(key) || (str_eqs(key, "image_digest") &&
                                 !str_eq(json_slice(a, "image"), json_slice(b, "image")));
}

bool cli_documents_same(const struct json *a, const struct json *b)
{
    return document_equals(a, b, is_of_answer);
}

/* Appends the value as compact JSON; nothing if it is missing or null. */
static void write_value(struct buf *out, const struct json *value)
{
    if (value != NULL && value->type != JSON_NULL) {
        json_format(out, value);
    }
}

static void say(struct cli_view *v, char sign, struct str path, struct str value)
{
    if (value.n != 0) {
        (void)buf_addf(v->out, "  %s%c ",
                       cli_colour_on(sign == '-' ? CLI_RED : CLI_GREEN, v->colour), sign);
        cli_text_safef(v->out, "%.*s: ", STR_ARG(path));
        cli_text_safe(v->out, value);
        (void)buf_addf(v->out, "%s\n", cli_colour_off(v->colour));
    }
}

static void diff_whole(struct cli_view *v, struct str path, const struct json *old,
                       const struct json *now)
{
    AUTO_BUF struct buf goes = BUF_INIT(DOCUMENT_MAX);
    AUTO_BUF struct buf comes = BUF_INIT(DOCUMENT_MAX);

    write_value(&goes, old);
    write_value(&comes, now);
    if (!str_eq(buf_str(&goes), buf_str(&comes))) {
        say(v, '-', path, buf_str(&goes));
        say(v, '+', path, buf_str(&comes));
    }
}

static bool is_object(const struct json *v)
{
    return v != NULL && v->type == JSON_OBJECT;
}

/* Should a and b be compared element by element? Yes if they are lists of objects, such as
 * schedules, of the same length. Other lists, such as a command, are easier to read whole. */
static bool are_rows(const struct json *a, const struct json *b)
{
    return a != NULL && b != NULL && a->type == JSON_ARRAY && b->type == JSON_ARRAY &&
           a->count == b->count && is_object(a->child);
}

static const struct json *member(const struct json *object, struct str key)
{
    JSON_EACH (m, object) {
        if (str_eq(m->key, key)) {
            return m;
        }
    }
    return NULL;
}

static struct str path_to(struct buf *ret, struct str path, struct str key)
{
    buf_reset(ret);
    (void)buf_addf(ret, "%.*s%s%.*s", STR_ARG(path), path.n != 0 ? "." : "", STR_ARG(key));
    return buf_str(ret);
}

/* Prints the differences between the old and the new value at `path`. It recurses; the JSON parser
 * has limited the depth. */
static void diff(struct cli_view *v, struct str path, const struct json *old,
                 const struct json *now)
{
    AUTO_BUF struct buf below = BUF_INIT(DOCUMENT_MAX);

    if (is_object(old) && is_object(now)) {
        JSON_EACH (m, old) {
            if (path.n != 0 || !is_left_out(m->key, old, now)) {
                diff(v, path_to(&below, path, m->key), m, member(now, m->key));
            }
        }
        JSON_EACH (m, now) {
            if ((path.n != 0 || !is_left_out(m->key, old, now)) && member(old, m->key) == NULL) {
                diff_whole(v, path_to(&below, path, m->key), NULL, m);
            }
        }
    } else if (are_rows(old, now)) {
        for (size_t i = 0; i < old->count; i++) {
            buf_reset(&below);
            (void)buf_addf(&below, "%.*s[%zu]", STR_ARG(path), i);
            diff(v, buf_str(&below), json_at(old, i), json_at(now, i));
        }
    } else {
        diff_whole(v, path, old, now);
    }
}

void cli_documents_diff(struct cli_view *v, const struct json *old, const struct json *now)
{
    diff(v, STR(""), old, now);
}

static void name_change(struct buf *out, struct str key, const struct json *old,
                        const struct json *now)
{
    AUTO_BUF struct buf goes = BUF_INIT(DOCUMENT_MAX);
    AUTO_BUF struct buf comes = BUF_INIT(DOCUMENT_MAX);

    write_value(&goes, member(old, key));
    write_value(&comes, member(now, key));
    if (!is_left_out(key, old, now) && !str_eq(buf_str(&goes), buf_str(&comes))) {
        (void)buf_addf(out, "%s%.*s", out->len != 0 ? "," : "", STR_ARG(key));
    }
}

void cli_documents_name_changes(struct buf *out, const struct json *old, const struct json *now)
{
    JSON_EACH (m, now) {
        name_change(out, m->key, old, now);
    }
    JSON_EACH (m, old) {
        if (member(now, m->key) == NULL) {
            name_change(out, m->key, old, now);
        }
    }
}
