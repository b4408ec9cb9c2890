/* json_check has accepted each byte that is looked at here, so the syntax is not checked again. */
#include "common/json_find.h"

#include <errno.h>

#include "common/insist.h"

enum { KEY_MAX = 6 * JSON_POINTER_MAX + 2 }; /* each byte as \uXXXX, and the quotes */

void json_find_init(struct json_find *f, struct str pointer)
{
    REQUIRE(json_pointer_is_valid(pointer));
    *f = (struct json_find){ .pointer = pointer, .is_selected = true };
    for (struct str rest = str_slice(pointer, 1, SIZE_MAX), token; str_split(&rest, '/', &token);) {
        f->tokens++;
    }
    buf_init(&f->key, KEY_MAX);
    buf_init(&f->value, JSON_FIND_VALUE_MAX);
}

void json_find_release(struct json_find *f)
{
    buf_release(&f->key);
    buf_release(&f->value);
}

static void select_by_key(struct json_find *f)
{
    AUTO_JSON struct json_doc *doc = NULL;
    char token[JSON_POINTER_MAX + 1];
    struct str key = str_slice(buf_str(&f->key), 1, f->key.len - 2);
    int rc = buf_error(&f->key);

    if (rc == 0 && str_find(key, '\\') >= 0) {
        rc = json_parse(f->key.data, f->key.len, NULL, &doc, NULL);
        key = rc == 0 ? json_root(doc)->u.s : key;
    }
    f->is_selected =
        rc == 0 && str_eq(key, json_pointer_get_token(f->pointer, f->matched - 1, token));
    f->is_before_key = false;
}

static void begin_member(struct json_find *f)
{
    struct json_find_level *level = &f->levels[f->matched - 1];
    char token[JSON_POINTER_MAX + 1];
    uint64_t wanted = 0;

    f->is_before_key = !level->is_array;
    f->is_selected =
        level->is_array &&
        str_u64(json_pointer_get_token(f->pointer, f->matched - 1, token), &wanted) == 0 &&
        wanted == level->index;
    level->index++;
}

/* Called with the first byte of a member that the pointer names, or of the whole stream. */
static void enter_value(struct json_find *f, char byte)
{
    const bool is_container = byte == '{' || byte == '[';

    f->is_selected = false;
    if (f->matched != 0 && f->levels[f->matched - 1].was_entered) {
        f->refusal = "its key appears twice";
        return;
    }
    if (f->matched != 0) {
        f->levels[f->matched - 1].was_entered = true;
    }
    if (f->matched == f->tokens && is_container) {
        f->refusal = "the value is an array or an object";
    } else if (f->matched == f->tokens) {
        f->capture = &f->value;
    } else if (is_container) {
        f->levels[f->matched++] = (struct json_find_level){ .is_array = byte == '[' };
        begin_member(f);
    }
}

static void read_string_byte(struct json_find *f, char byte)
{
    f->is_in_string = f->is_escaped || byte != '"';
    f->is_escaped = !f->is_escaped && byte == '\\';
    if (f->capture != NULL) {
        (void)buf_addc(f->capture, byte);
    }
    if (!f->is_in_string && f->capture == &f->key) {
        select_by_key(f);
    }
}

static void read_byte_outside_string(struct json_find *f, char byte)
{
    const bool is_on_path = f->depth == f->matched;
    const bool is_closer = byte == '}' || byte == ']';

    if (is_closer || byte == ',' || byte == ':' || byte <= ' ') {
        f->capture = NULL;
    } else if (is_on_path && f->is_before_key) {
        buf_reset(&f->key);
        f->capture = &f->key;
    } else if (is_on_path && f->is_selected) {
        enter_value(f, byte);
    }
    if (f->capture != NULL) {
        (void)buf_addc(f->capture, byte);
    }
    if (is_on_path && byte == ',') {
        begin_member(f);
    } else if (is_on_path && is_closer) {
        f->matched--;
        f->is_selected = f->is_before_key = false;
    }
    f->depth += byte == '{' || byte == '[';
    f->depth -= is_closer;
    f->is_in_string = byte == '"';
}

bool json_find_feed(struct json_find *f, struct str bytes)
{
    const uint64_t before = f->check.offset;
    const bool is_json = json_check_feed(&f->check, bytes);

    for (size_t i = 0; i < f->check.offset - before; i++) {
        if (f->is_in_string) {
            read_string_byte(f, bytes.p[i]);
        } else {
            read_byte_outside_string(f, bytes.p[i]);
        }
    }
    return is_json;
}

int json_find_finish(struct json_find *f, struct str *ret, struct err *e)
{
    if (!json_check_finish(&f->check)) {
        return err_say(e, -EINVAL, "it is not JSON at byte %llu",
                       (unsigned long long)f->check.offset + 1);
    }
    if (f->refusal != NULL) {
        return err_say(e, -EINVAL, "%s", f->refusal);
    }
    if (buf_error(&f->value) != 0) {
        return err_say(e, -E2BIG, "the value has more than %d bytes", JSON_FIND_VALUE_MAX);
    }
    if (f->value.len == 0 || str_eqs(buf_str(&f->value), "null")) {
        return -ENOENT;
    }
    *ret = buf_str(&f->value);
    return 0;
}
