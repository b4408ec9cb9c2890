#include "common/json_pointer.h"

bool json_pointer_is_valid(struct str pointer)
{
    for (size_t i = 0; i < pointer.n; i++) {
        const unsigned char c = (unsigned char)pointer.p[i];
        if (c < ' ' || c == 0x7f || (c == '~' && !str_among(str_slice(pointer, i, 2), "~0 ~1"))) {
            return false;
        }
    }
    return pointer.n > 1 && pointer.n <= JSON_POINTER_MAX && pointer.p[0] == '/';
}

static struct str decode_token(struct str token, char dst[JSON_POINTER_MAX + 1])
{
    size_t n = 0;

    for (size_t i = 0; i < token.n; i++) {
        char c = token.p[i];
        if (c == '~' && i + 1 < token.n) {
            c = token.p[++i] == '1' ? '/' : '~';
        }
        dst[n++] = c;
    }
    dst[n] = '\0';
    return (struct str){ dst, n };
}

struct str json_pointer_get_token(struct str pointer, size_t i, char dst[JSON_POINTER_MAX + 1])
{
    struct str rest = str_slice(pointer, 1, SIZE_MAX);
    struct str token = STR("");

    for (size_t k = 0; k <= i; k++) {
        (void)str_split(&rest, '/', &token);
    }
    return decode_token(token, dst);
}

/* Follows one token of a JSON pointer: an object's member, or an array's element by index. */
static const struct json *follow_token(const struct json *v, struct str token)
{
    char name[JSON_POINTER_MAX + 1];
    const size_t n = decode_token(token, name).n;
    uint64_t at;

    if (v->type == JSON_OBJECT) {
        return json_get(v, name);
    }
    if (v->type == JSON_ARRAY && str_u64((struct str){ name, n }, &at) == 0) {
        JSON_EACH (item, v) {
            if (at-- == 0) {
                return item;
            }
        }
    }
    return NULL;
}

const struct json *json_pointer_find(const struct json *root, struct str pointer)
{
    const struct json *v = json_pointer_is_valid(pointer) ? root : NULL;
    struct str rest = str_slice(pointer, 1, SIZE_MAX);

    for (struct str token; v != NULL && str_split(&rest, '/', &token);) {
        v = follow_token(v, token);
    }
    return v;
}
