/*
 * The JSON parser, built on yajl's callbacks. yajl's pitfalls and how we avoid them (all tested):
 *
 *  - Its tree API recurses. We use only the callbacks, and they count the depth.
 *  - It never checks for a failed allocation, so it gets mem_alloc(), which cannot fail.
 *  - A text split over several calls takes quadratic time. We make a single call.
 *  - It accepts overlong UTF-8, lone surrogates and \u0000 (and drops the character after a lone
 *    surrogate). We check the text before yajl sees it.
 *  - It does not detect duplicate keys or numbers that do not fit. Our callbacks do.
 *  - It accepts a string that begins after the value and never ends. We look for its quote.
 */
#include "common/json.h"

#include <errno.h>
#include <math.h>
#include <stdalign.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <yajl/yajl_parse.h>

#include "common/insist.h"
#include "common/mem.h"
#include "common/text.h"

enum {
    JSON_DEPTH_DEFAULT = 32,
    JSON_DEPTH_MAX = 256,
    JSON_NODES_DEFAULT = 65536,
    JSON_NUMBER_MAX = 128, /* characters */
    JSON_KEYS_LINEAR = 16, /* larger objects are checked for duplicate keys by sorting */
    JSON_CHUNK_MIN = 1024,
    JSON_CHUNK_MAX = 256 * 1024,
};

/* --- the arena --- */

struct json_chunk {
    struct json_chunk *next;
    size_t used;
    size_t cap;
    alignas(max_align_t) char data[];
};

struct json_doc {
    struct json_chunk *chunks; /* the newest first */
    struct json *root;
};

static void *doc_alloc(struct json_doc *doc, size_t n, size_t align)
{
    struct json_chunk *c = doc->chunks;
    size_t at = c != NULL ? (c->used + align - 1) / align * align : 0;
    if (c == NULL || at > c->cap || n > c->cap - at) {
        size_t cap = c != NULL && c->cap < JSON_CHUNK_MAX ? c->cap * 2 : JSON_CHUNK_MIN;
        if (c != NULL && c->cap >= JSON_CHUNK_MAX) {
            cap = JSON_CHUNK_MAX;
        }
        if (cap < n) {
            cap = n;
        }
        c = mem_alloc(sizeof *c + cap);
        c->next = doc->chunks;
        c->cap = cap;
        doc->chunks = c;
        at = 0;
    }
    c->used = at + n;
    return c->data + at;
}

struct json_doc *json_free(struct json_doc *doc)
{
    if (doc != NULL) {
        for (struct json_chunk *c = doc->chunks; c != NULL;) {
            struct json_chunk *next = c->next;
            mem_free(c);
            c = next;
        }
        mem_free(doc);
    }
    return NULL;
}

const struct json *json_root(const struct json_doc *doc)
{
    return doc->root;
}

/* --- one parse --- */

struct json_level {
    struct json *node;
    struct json *last; /* the member last added to node */
};

struct json_parser {
    struct json_doc *doc;
    const char *text;
    size_t n;
    size_t depth;
    size_t depth_max;
    size_t nodes_max;
    size_t nodes_left;
    bool big_numbers;
    bool keep_numbers;
    struct str key; /* the key of the next member */
    yajl_handle yajl;
    size_t token_end; /* end offset of the last token that caused a callback */
    int error;        /* set when a callback refuses the input */
    char why[160];
    struct json_level levels[]; /* depth_max entries */
};

static void *alloc_for_yajl(void *ctx, size_t n)
{
    return mem_alloc(n);
}

static void *realloc_for_yajl(void *ctx, void *p, size_t n)
{
    return mem_realloc(p, n);
}

static void free_for_yajl(void *ctx, void *p)
{
    mem_free(p);
}

__attribute__((format(printf, 3, 4))) static int json_refuse(struct json_parser *p, int code,
                                                             const char *fmt, ...)
{
    va_list ap;
    p->error = code;
    va_start(ap, fmt);
    (void)vsnprintf(p->why, sizeof p->why, fmt, ap);
    va_end(ap);
    return 0; /* tells yajl to stop */
}

static struct str doc_str(struct json_parser *p, const unsigned char *s, size_t n)
{
    char *copy = doc_alloc(p->doc, n + 1, 1);
    if (n != 0) {
        memcpy(copy, s, n);
    }
    copy[n] = '\0';
    return (struct str){ copy, n };
}

/* Appends a new node to the innermost open array or object. On failure, calls json_refuse() and
 * returns NULL. */
static struct json *json_add(struct json_parser *p, enum json_type type)
{
    if (p->nodes_left == 0) {
        json_refuse(p, -E2BIG, "too many values (at most %zu)", p->nodes_max);
        return NULL;
    }
    struct json *node = doc_alloc(p->doc, sizeof *node, alignof(struct json));
    p->nodes_left--;
    p->token_end = yajl_get_bytes_consumed(p->yajl);
    *node = (struct json){ .type = type, .key = p->key };
    p->key = (struct str){ NULL, 0 };
    if (p->depth == 0) {
        p->doc->root = node;
        return node;
    }
    struct json_level *level = &p->levels[p->depth - 1];
    if (level->last != NULL) {
        level->last->next = node;
    } else {
        level->node->child = node;
    }
    level->last = node;
    level->node->count++;
    return node;
}

static int on_null(void *ctx)
{
    return json_add(ctx, JSON_NULL) != NULL;
}

static int on_bool(void *ctx, int value)
{
    struct json *node = json_add(ctx, JSON_BOOL);
    if (node != NULL) {
        node->u.b = value != 0;
    }
    return node != NULL;
}

static int on_number(void *ctx, const char *text, size_t n)
{
    struct json_parser *p = ctx;
    struct str s = { text, n };
    char copy[JSON_NUMBER_MAX + 1];

    if (str_copy(copy, sizeof copy, s) != 0) {
        return json_refuse(p, -EINVAL, "a number of more than %d characters", JSON_NUMBER_MAX);
    }
    int64_t i = 0;
    bool whole = strpbrk(copy, ".eE") == NULL;
    bool fits = whole && str_i64(s, &i) == 0;
    if (whole && !fits && !p->big_numbers) {
        return json_refuse(p, -EINVAL, "number %.40s does not fit 64 bits", copy);
    }
    if (fits) {
        struct json *node = json_add(p, JSON_INT);
        if (node != NULL) {
            node->u.i = i;
        }
        return node != NULL;
    }
    double d = strtod(copy, NULL); /* the process never leaves the "C" locale */
    if (!isfinite(d)) {
        return json_refuse(p, -EINVAL, "number %.40s is too large", copy);
    }
    struct json *node = json_add(p, JSON_REAL);
    if (node == NULL) {
        return 0;
    }
    node->u.d = d;
    if (p->keep_numbers) {
        node->u.text = doc_str(p, (const unsigned char *)text, n).p;
    }
    return 1;
}

static int on_string(void *ctx, const unsigned char *s, size_t n)
{
    struct json_parser *p = ctx;
    struct json *node = json_add(p, JSON_STRING);
    if (node != NULL) {
        node->u.s = doc_str(p, s, n);
    }
    return node != NULL;
}

static int json_duplicate(struct json_parser *p, struct str key)
{
    struct str shown = str_slice(key, 0, 40);
    return json_refuse(p, -EINVAL, "key \"%.*s\" appears twice", STR_ARG(shown));
}

static int on_key(void *ctx, const unsigned char *s, size_t n)
{
    struct json_parser *p = ctx;
    const struct json *object = p->levels[p->depth - 1].node;

    p->key = doc_str(p, s, n);
    if (object->count < JSON_KEYS_LINEAR) {
        JSON_EACH (member, object) {
            if (str_eq(member->key, p->key)) {
                return json_duplicate(p, p->key);
            }
        }
    }
    p->token_end = yajl_get_bytes_consumed(p->yajl);
    return 1;
}

static int json_open(struct json_parser *p, enum json_type type)
{
    if (p->depth == p->depth_max) {
        return json_refuse(p, -E2BIG, "nested deeper than %zu", p->depth_max);
    }
    struct json *node = json_add(p, type);
    if (node != NULL) {
        p->levels[p->depth++] = (struct json_level){ .node = node };
    }
    return node != NULL;
}

static int on_open_object(void *ctx)
{
    return json_open(ctx, JSON_OBJECT);
}

static int on_open_array(void *ctx)
{
    return json_open(ctx, JSON_ARRAY);
}

static int json_close(struct json_parser *p)
{
    p->depth--;
    p->token_end = yajl_get_bytes_consumed(p->yajl);
    return 1;
}

static int key_order(const void *a, const void *b)
{
    const struct str *const *x = a;
    const struct str *const *y = b;
    return str_cmp(**x, **y);
}

/* yajl's callback for '}'. Checks a large object for duplicate keys by sorting them, which is never
 * quadratic (a hash table would need a secret seed). Small objects are checked in on_key(). */
static int on_close_object(void *ctx)
{
    struct json_parser *p = ctx;
    const struct json *object = p->levels[p->depth - 1].node;

    if (object->count > JSON_KEYS_LINEAR) {
        AUTO_MEM const struct str **keys = mem_calloc(object->count, sizeof *keys);
        size_t n = 0;
        JSON_EACH (member, object) {
            keys[n++] = &member->key;
        }
        qsort(keys, n, sizeof *keys, key_order);
        for (size_t i = 1; i < n; i++) {
            if (str_eq(*keys[i - 1], *keys[i])) {
                return json_duplicate(p, *keys[i]);
            }
        }
    }
    return json_close(p);
}

static int on_close_array(void *ctx)
{
    return json_close(ctx);
}

static int json_fail(const struct json_parser *p, size_t at, int code, const char *why,
                     struct err *e)
{
    size_t line = 1;
    size_t column = 1;
    for (size_t i = 0; i < at && i < p->n; i++) {
        column++;
        if (p->text[i] == '\n') {
            line++;
            column = 1;
        }
    }
    return err_say(e, code, "line %zu, column %zu: %s", line, column, why);
}

/* Parses a "\uXXXX" escape at the start of s into its 16-bit value. */
static bool escape_unit(struct str s, uint64_t *ret)
{
    return str_starts(s, "\\u") && s.n >= 6 && str_hex_u64(str_slice(s, 2, 4), ret) == 0;
}

/* Makes the checks that yajl omits: valid UTF-8, no NUL, no lone surrogates. yajl checks all other
 * escapes. */
static int json_check_text(const struct json_parser *p, struct err *e)
{
    struct str all = { p->text, p->n };
    size_t span = str_utf8_span(all);
    if (span != p->n) {
        const char *why = text_is_utf16(all)      ? "the text is UTF-16: save it as UTF-8"
                          : p->text[span] == '\0' ? "a NUL byte"
                                                  : "malformed UTF-8";
        return json_fail(p, span, -EINVAL, why, e);
    }
    for (size_t i = 0; i < p->n;) {
        struct str rest = str_slice(all, i, SIZE_MAX);
        ptrdiff_t at = str_find(rest, '\\');
        if (at < 0) {
            return 0;
        }
        i += (size_t)at;
        rest = str_slice(rest, (size_t)at, SIZE_MAX);
        uint64_t unit;
        uint64_t low;
        if (!escape_unit(rest, &unit)) {
            i += 2;
        } else if (unit == 0) {
            return json_fail(p, i, -EINVAL, "\\u0000 in a string", e);
        } else if (unit < 0xd800 || unit > 0xdfff) {
            i += 6;
        } else if (unit <= 0xdbff && escape_unit(str_slice(rest, 6, SIZE_MAX), &low) &&
                   low >= 0xdc00 && low <= 0xdfff) {
            i += 12;
        } else {
            return json_fail(p, i, -EINVAL, "half of a surrogate pair", e);
        }
    }
    return 0;
}

/* Returns the offset of the token that yajl rejected. */
static size_t json_error_at(const struct json_parser *p)
{
    size_t end = yajl_get_bytes_consumed(p->yajl);
    size_t at = p->token_end;
    if (end > p->n) {
        end = p->n;
    }
    while (at + 1 < end && strchr(" \t\r\n,:", p->text[at]) != NULL) {
        at++;
    }
    return at;
}

static int json_yajl_error(struct json_parser *p, struct err *e)
{
    unsigned char *text = yajl_get_error(p->yajl, 0, (const unsigned char *)p->text, p->n);
    char why[160];
    (void)snprintf(why, sizeof why, "%s", (const char *)text);
    yajl_free_error(p->yajl, text);
    why[strcspn(why, "\n")] = '\0';

    bool early = strstr(why, "EOF") != NULL;
    size_t at = early ? p->n : json_error_at(p);
    if (early) {
        return json_fail(p, at, -EINVAL, "the text ends too early", e);
    }
    /* Otherwise yajl's message is "lexical error: invalid char", "parse error: trailing garbage" or
     * similar. */
    bool over = strstr(why, "trailing") != NULL;
    const char *mistake = over ? NULL : json_mistake((struct str){ p->text, p->n }, at);
    return json_fail(p, at, -EINVAL, mistake != NULL ? mistake : why, e);
}

static int json_run(struct json_parser *p, struct err *e)
{
    static const yajl_callbacks callbacks = {
        .yajl_null = on_null,
        .yajl_boolean = on_bool,
        .yajl_number = on_number,
        .yajl_string = on_string,
        .yajl_start_map = on_open_object,
        .yajl_map_key = on_key,
        .yajl_end_map = on_close_object,
        .yajl_start_array = on_open_array,
        .yajl_end_array = on_close_array,
    };
    yajl_alloc_funcs memory = { alloc_for_yajl, realloc_for_yajl, free_for_yajl, NULL };

    p->yajl = yajl_alloc(&callbacks, &memory, p);
    yajl_config(p->yajl, yajl_allow_comments, 0);
    yajl_config(p->yajl, yajl_dont_validate_strings, 0);
    yajl_status status = yajl_parse(p->yajl, (const unsigned char *)p->text, p->n);
    if (status == yajl_status_ok) {
        status = yajl_complete_parse(p->yajl);
    }
    if (status == yajl_status_ok) {
        struct str rest = str_slice((struct str){ p->text, p->n }, p->token_end, SIZE_MAX);
        ptrdiff_t quote = str_find(rest, '"');
        return quote < 0 ? 0
                         : json_fail(p, p->token_end + (size_t)quote, -EINVAL,
                                     "parse error: trailing garbage", e);
    }
    if (p->error != 0) {
        return json_fail(p, json_error_at(p), p->error, p->why, e);
    }
    return json_yajl_error(p, e);
}

int json_parse(const void *text, size_t n, const struct json_limits *limits,
               struct json_doc **ret_doc, struct err *e)
{
    size_t depth_max =
        limits != NULL && limits->depth_max != 0 ? limits->depth_max : JSON_DEPTH_DEFAULT;
    size_t nodes_max =
        limits != NULL && limits->nodes_max != 0 ? limits->nodes_max : JSON_NODES_DEFAULT;
    REQUIRE(depth_max <= JSON_DEPTH_MAX);

    struct json_doc *doc = mem_zalloc(sizeof *doc);
    struct json_parser *p = mem_zalloc(sizeof *p + depth_max * sizeof p->levels[0]);
    struct str all = text_unmarked((struct str){ n != 0 ? text : "", n });
    p->doc = doc;
    p->text = all.p;
    p->n = all.n;
    p->depth_max = depth_max;
    p->nodes_max = p->nodes_left = nodes_max;
    p->big_numbers = limits != NULL && limits->big_numbers;
    p->keep_numbers = limits != NULL && limits->keep_numbers;
    int r = json_check_text(p, e);
    if (r == 0) {
        r = json_run(p, e);
        yajl_free(p->yajl);
    }
    if (r == 0) {
        INSIST(doc->root != NULL && p->depth == 0);
        *ret_doc = TAKE(doc);
    }
    mem_free(p);
    json_free(doc);
    return r;
}

/* --- looking things up --- */

const struct json *json_get(const struct json *obj, const char *key)
{
    if (obj == NULL || obj->type != JSON_OBJECT) {
        return NULL;
    }
    struct str wanted = str_of(key);
    JSON_EACH (member, obj) {
        if (str_eq(member->key, wanted)) {
            return member;
        }
    }
    return NULL;
}

const struct json *json_given(const struct json *obj, const char *key)
{
    const struct json *v = json_get(obj, key);

    return v != NULL && v->type != JSON_NULL ? v : NULL;
}

const struct json *json_at(const struct json *array, size_t i)
{
    if (array == NULL || array->type != JSON_ARRAY || i >= array->count) {
        return NULL;
    }
    const struct json *member = array->child;
    while (i-- > 0) {
        member = member->next;
    }
    return member;
}

bool json_str(const struct json *v, struct str *ret)
{
    if (v == NULL || v->type != JSON_STRING) {
        return false;
    }
    *ret = v->u.s;
    return true;
}

bool json_int(const struct json *v, int64_t *ret)
{
    if (v == NULL || v->type != JSON_INT) {
        return false;
    }
    *ret = v->u.i;
    return true;
}

bool json_bool(const struct json *v, bool *ret)
{
    if (v == NULL || v->type != JSON_BOOL) {
        return false;
    }
    *ret = v->u.b;
    return true;
}

bool json_real(const struct json *v, double *ret)
{
    if (v == NULL || (v->type != JSON_REAL && v->type != JSON_INT)) {
        return false;
    }
    *ret = v->type == JSON_REAL ? v->u.d : (double)v->u.i;
    return true;
}

bool json_uint(const struct json *v, uint64_t max, uint64_t *ret)
{
    if (v == NULL || v->type != JSON_INT || v->u.i < 0 || (uint64_t)v->u.i > max) {
        return false;
    }
    *ret = (uint64_t)v->u.i;
    return true;
}

struct str json_slice(const struct json *obj, const char *key)
{
    struct str s;
    return json_str(json_get(obj, key), &s) ? s : STR("");
}

bool json_flag(const struct json *obj, const char *key)
{
    bool b = false;
    return json_bool(json_get(obj, key), &b) && b;
}

const char *json_text(const struct json *obj, const char *key)
{
    return json_slice(obj, key).p;
}

uint64_t json_count(const struct json *obj, const char *key)
{
    int64_t n = 0;
    return json_int(json_get(obj, key), &n) && n > 0 ? (uint64_t)n : 0;
}

const struct json *json_first(const struct json *obj, const char *key)
{
    return json_at(json_get(obj, key), 0);
}

const struct json *json_list(const struct json *o, const char *key)
{
    static const struct json none = { .type = JSON_ARRAY };
    const struct json *list = json_get(o, key);

    return list != NULL && list->type == JSON_ARRAY ? list : &none;
}

const char *json_type_name(enum json_type t)
{
    static const char *const names[] = {
        [JSON_NULL] = "null",        [JSON_BOOL] = "true or false", [JSON_INT] = "an integer",
        [JSON_REAL] = "a number",    [JSON_STRING] = "a string",    [JSON_ARRAY] = "an array",
        [JSON_OBJECT] = "an object",
    };
    return names[t];
}
