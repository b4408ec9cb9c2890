/*
 * Converts YAML to JSON by the core schema of YAML 1.2: `on`, `yes`, `no` and 12:30 are text, and
 * 010 is ten. Built on libyaml's events. Errors give the line and column in the file.
 */
#include "common/json_yaml.h"

#include <errno.h>
#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <yaml.h>

#include "common/json.h"
#include "common/mem.h"

enum {
    DEPTH_MAX = 32,
    ANCHORS_MAX = 64,
    ANCHOR_CAP = 64,
    NUMBER_MAX = 100,
    COPIED_MAX = 1024 * 1024, /* most bytes that expanding aliases may add to the output */
    TEXT_MAX = 64 * 1024 * 1024,
};

struct anchor {
    char name[ANCHOR_CAP];
    size_t at, len; /* the anchored value's JSON in yaml.out; len is 0 until it is complete */
};

struct level {
    bool map;
    bool value;    /* in a map: a value comes next, not a key */
    bool begun;    /* the map or list has at least one entry */
    bool of_texts; /* a map whose unquoted values are taken as strings */
    size_t keys;   /* index in yaml.keys of this level's first key */
    int anchor;    /* index in yaml.anchors, or -1 */
};

struct key {
    size_t at, len; /* in yaml.key_text */
    yaml_mark_t mark;
    struct str text; /* the key itself; set only in close_keys(), for sorting */
};

struct yaml {
    struct str text;
    const char *wanted;
    bool of_job;
    struct buf *out;
    struct err *e;
    struct buf key_text;
    struct buf keys; /* array of struct key: the keys of all open maps */
    size_t depth;
    size_t copied;
    int anchors_len;
    struct level levels[DEPTH_MAX];
    struct anchor anchors[ANCHORS_MAX];
};

__attribute__((format(printf, 3, 4))) static int refuse(struct yaml *y, yaml_mark_t at,
                                                        const char *fmt, ...)
{
    char why[256];
    va_list ap;
    va_start(ap, fmt);
    (void)vsnprintf(why, sizeof why, fmt, ap);
    va_end(ap);
    return err_say(y->e, -EINVAL, "line %zu, column %zu: %s", at.line + 1, at.column + 1, why);
}

/* ---- keys ---- */

static int key_order(const void *a, const void *b)
{
    const struct key *x = a;
    const struct key *y = b;
    int order = str_cmp(x->text, y->text);
    return order != 0 ? order : x->mark.index < y->mark.index ? -1 : x->mark.index > y->mark.index;
}

/* Refuses duplicates among the innermost map's keys, which begin at index `first`, and then pops
 * them. */
static int close_keys(struct yaml *y, size_t first)
{
    struct key *keys = (void *)y->keys.data;
    size_t n = y->keys.len / sizeof *keys;
    for (size_t i = first; i < n; i++) {
        keys[i].text = (struct str){ y->key_text.data + keys[i].at, keys[i].len };
    }
    if (n - first > 1) {
        qsort(keys + first, n - first, sizeof *keys, key_order);
    }
    for (size_t i = first + 1; i < n; i++) {
        if (str_eq(keys[i - 1].text, keys[i].text)) {
            return refuse(y, keys[i].mark, "'%.*s' appears twice",
                          STR_ARG(str_slice(keys[i].text, 0, 40)));
        }
    }
    if (n > first) {
        y->keys.len = first * sizeof *keys;
    }
    return 0;
}

static int add_key(struct yaml *y, struct str text, yaml_mark_t mark)
{
    struct key k = { .at = y->key_text.len, .len = text.n, .mark = mark };
    if (str_eqs(text, "<<")) {
        return refuse(y, mark, "'<<' merges in YAML 1.1 only: write the members out");
    }
    (void)buf_addstr(&y->key_text, text);
    (void)buf_add(&y->keys, &k, sizeof k);
    return 0;
}

/* ---- separators, anchors and aliases ---- */

/* Writes the ',' or ':' before the next item. Returns true if that item is a key. */
static bool separate(struct yaml *y)
{
    if (y->depth == 0) {
        return false;
    }
    struct level *l = &y->levels[y->depth - 1];
    bool key = l->map && !l->value;
    if (l->map && l->value) {
        (void)buf_addc(y->out, ':');
    } else if (l->begun) {
        (void)buf_addc(y->out, ',');
    }
    l->begun = true;
    l->value = key;
    return key;
}

/* Starts an anchor for the next value. *ret is the anchor's index, or -1 if name is NULL. */
static int open_anchor(struct yaml *y, const yaml_char_t *name, yaml_mark_t mark, int *ret)
{
    *ret = -1;
    if (name == NULL) {
        return 0;
    }
    if (y->anchors_len == ANCHORS_MAX) {
        return refuse(y, mark, "more than %d anchors", (int)ANCHORS_MAX);
    }
    struct anchor *a = &y->anchors[y->anchors_len];
    if (str_copy(a->name, sizeof a->name, str_of((const char *)name)) != 0) {
        return refuse(y, mark, "the anchor's name is longer than %d bytes", ANCHOR_CAP - 1);
    }
    a->at = y->out->len;
    a->len = 0;
    *ret = y->anchors_len++;
    return 0;
}

static void close_anchor(struct yaml *y, int anchor)
{
    if (anchor >= 0) {
        y->anchors[anchor].len = y->out->len - y->anchors[anchor].at;
    }
}

static int alias(struct yaml *y, const yaml_event_t *ev)
{
    const char *name = (const char *)ev->data.alias.anchor;
    const struct anchor *a = NULL;
    for (int i = y->anchors_len; i > 0 && a == NULL; i--) {
        a = strcmp(y->anchors[i - 1].name, name) == 0 ? &y->anchors[i - 1] : NULL;
    }
    if (a == NULL) {
        return refuse(
            y, ev->start_mark,
            "there is no anchor '&%.40s' before this; text that begins with '*' must be in quotes",
            name);
    }
    if (a->len == 0) {
        return refuse(y, ev->start_mark, "the alias '*%.40s' refers to itself", name);
    }
    if (separate(y)) {
        return refuse(y, ev->start_mark, "a key cannot be an alias");
    }
    y->copied += a->len;
    if (y->copied > COPIED_MAX) {
        return refuse(y, ev->start_mark, "aliases add more than %d bytes", (int)COPIED_MAX);
    }
    AUTO_MEM char *copy = mem_dup(y->out->data + a->at, a->len);
    return buf_add(y->out, copy, a->len);
}

/* ---- scalars ---- */

static size_t digits(struct str s, size_t from)
{
    size_t n = from;
    while (n < s.n && s.p[n] >= '0' && s.p[n] <= '9') {
        n++;
    }
    return n - from;
}

/* Does s match [-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)? (a decimal number of YAML)? */
static bool is_number(struct str s, bool *ret_whole)
{
    size_t at = s.n > 0 && (s.p[0] == '-' || s.p[0] == '+') ? 1 : 0;
    size_t before = digits(s, at);
    size_t behind = 0;
    at += before;
    *ret_whole = at == s.n;
    if (at < s.n && s.p[at] == '.') {
        behind = digits(s, at + 1);
        at += 1 + behind;
    }
    if (before + behind == 0) {
        return false;
    }
    if (at < s.n && (s.p[at] | 0x20) == 'e') {
        at += at + 1 < s.n && (s.p[at + 1] == '-' || s.p[at + 1] == '+') ? 2 : 1;
        size_t exponent = digits(s, at);
        at = exponent != 0 ? at + exponent : 0;
    }
    return at == s.n;
}

/* Is s an octal or hex number such as 0o17 or 0x1f? *ret_rc is -ERANGE if it overflows. */
static bool is_based(struct str s, uint64_t *ret, int *ret_rc)
{
    struct str body = str_slice(s, 2, SIZE_MAX);

    if (!str_starts(s, "0x") && !str_starts(s, "0o")) {
        return false;
    }
    *ret_rc = s.p[1] == 'x' ? str_hex_u64(body, ret) : str_octal_u64(body, ret);
    return *ret_rc != -EINVAL;
}

/* Rewrites a YAML number as JSON, which allows no '+' and no leading zeros, and needs digits on
 * both sides of the point. */
static void put_real(struct buf *out, struct str s)
{
    size_t at = 0;
    if (s.p[0] == '-' || s.p[0] == '+') {
        (void)buf_adds(out, s.p[0] == '-' ? "-" : "");
        at = 1;
    }
    while (at + 1 < s.n && s.p[at] == '0' && s.p[at + 1] >= '0' && s.p[at + 1] <= '9') {
        at++;
    }
    (void)buf_adds(out, s.p[at] == '.' ? "0" : "");
    for (; at < s.n; at++) {
        (void)buf_addc(out, s.p[at]);
        if (s.p[at] == '.' && digits(s, at + 1) == 0) {
            (void)buf_addc(out, '0');
        }
    }
}

static int put_number(struct yaml *y, struct str s, bool whole, yaml_mark_t mark)
{
    int64_t i = 0;
    if (whole) {
        struct str plain = s.p[0] == '+' ? str_slice(s, 1, SIZE_MAX) : s;
        return str_i64(plain, &i) == 0
                   ? buf_addf(y->out, "%lld", (long long)i)
                   : refuse(y, mark, "number %.*s does not fit 64 bits: text must be in quotes",
                            STR_ARG(str_slice(s, 0, 40)));
    }
    size_t at = y->out->len;
    if (s.n > NUMBER_MAX) {
        return refuse(y, mark, "a number of more than %d characters", (int)NUMBER_MAX);
    }
    put_real(y->out, s);
    if (buf_error(y->out) == 0 && !isfinite(strtod(buf_cstr(y->out) + at, NULL))) {
        return refuse(y, mark, "number %.*s is too large", STR_ARG(str_slice(s, 0, 40)));
    }
    return 0;
}

static void put_text(struct yaml *y, struct str s)
{
    struct json_w w;
    json_w_init(&w, y->out, false);
    json_w_str(&w, s);
}

/* Converts an unquoted scalar to null, a boolean, a number or a string. */
static int put_plain(struct yaml *y, struct str s, yaml_mark_t mark)
{
    uint64_t based = 0;
    bool whole = false;
    int rc = 0;
    if (s.n == 0 || str_among(s, "~ null Null NULL")) {
        return buf_adds(y->out, "null");
    }
    if (y->levels[y->depth - 1].of_texts) {
        put_text(y, s);
        return 0;
    }
    if (str_among(s, "true True TRUE")) {
        return buf_adds(y->out, "true");
    }
    if (str_among(s, "false False FALSE")) {
        return buf_adds(y->out, "false");
    }
    if (str_among(s, ".inf .Inf .INF +.inf +.Inf +.INF -.inf -.Inf -.INF .nan .NaN .NAN")) {
        return refuse(y, mark, "'%.*s' is a number that JSON does not have", STR_ARG(s));
    }
    if (is_number(s, &whole)) {
        return put_number(y, s, whole, mark);
    }
    if (is_based(s, &based, &rc)) {
        return rc == 0 && based <= INT64_MAX ? buf_addf(y->out, "%llu", (unsigned long long)based)
                                             : refuse(y, mark, "number %.*s does not fit 64 bits",
                                                      STR_ARG(str_slice(s, 0, 40)));
    }
    put_text(y, s);
    return 0;
}

static int scalar(struct yaml *y, const yaml_event_t *ev)
{
    struct str s = { (const char *)ev->data.scalar.value, ev->data.scalar.length };
    bool plain = ev->data.scalar.style == YAML_PLAIN_SCALAR_STYLE;
    int anchor;
    if (ev->data.scalar.tag != NULL) {
        return refuse(y, ev->start_mark, "YAML tags are not supported, such as '%.40s'",
                      (const char *)ev->data.scalar.tag);
    }
    if (y->depth == 0) {
        /* The scalar is the whole document. An empty document is ignored; anything else is refused.
         */
        return s.n == 0 && plain ? 0 : refuse(y, ev->start_mark, "%s", y->wanted);
    }
    if (str_find(s, '\0') >= 0) {
        return refuse(y, ev->start_mark, "a NUL byte in a text");
    }
    bool key = separate(y);
    int rc = open_anchor(y, ev->data.scalar.anchor, ev->start_mark, &anchor);
    if (rc == 0 && key) {
        rc = s.n == 0 && plain ? refuse(y, ev->start_mark, "a name is missing before ':'")
                               : add_key(y, s, ev->start_mark);
    }
    if (rc == 0 && (key || !plain)) {
        put_text(y, s);
    } else if (rc == 0) {
        rc = put_plain(y, s, ev->start_mark);
    }
    close_anchor(y, anchor);
    return rc;
}

/* ---- maps and lists ---- */

/* Returns the latest key of the open map at this depth, or an empty slice if that level is a list.
 */
static struct str key_at(const struct yaml *y, size_t depth)
{
    const struct key *keys = (const void *)y->keys.data;
    const size_t end =
        depth + 1 < y->depth ? y->levels[depth + 1].keys : y->keys.len / sizeof *keys;

    if (end == y->levels[depth].keys) {
        return STR("");
    }
    return str_slice(buf_str(&y->key_text), keys[end - 1].at, keys[end - 1].len);
}

/* Is the YAML value that begins now the "env" member of a job document, or of an entry in its
 * "trigger_options"? */
static bool is_env(const struct yaml *y)
{
    const size_t top = y->levels[0].map ? 0 : 1; /* a file may hold a list of documents */

    return y->of_job && y->depth > top && str_eqs(key_at(y, y->depth - 1), "env") &&
           (y->depth == top + 1 ||
            (y->depth == top + 3 && str_eqs(key_at(y, top), "trigger_options")));
}

static int open_level(struct yaml *y, bool map, const yaml_char_t *tag, const yaml_char_t *name,
                      yaml_mark_t mark)
{
    int anchor;
    if (tag != NULL) {
        return refuse(y, mark, "YAML tags are not supported, such as '%.40s'", (const char *)tag);
    }
    if (y->depth == DEPTH_MAX) {
        return refuse(y, mark, "nested deeper than %d", (int)DEPTH_MAX);
    }
    if (separate(y)) {
        return refuse(y, mark, "a key must be a string: put text with '{' or '[' in quotes");
    }
    int rc = open_anchor(y, name, mark, &anchor);
    const bool of_texts = map && is_env(y);
    y->levels[y->depth++] = (struct level){
        .map = map, .of_texts = of_texts, .keys = y->keys.len / sizeof(struct key), .anchor = anchor
    };
    (void)buf_addc(y->out, map ? '{' : '[');
    return rc;
}

static int close_level(struct yaml *y)
{
    const struct level *l = &y->levels[--y->depth];
    (void)buf_addc(y->out, l->map ? '}' : ']');
    close_anchor(y, l->anchor);
    return l->map && buf_error(&y->keys) == 0 ? close_keys(y, l->keys) : 0;
}

static int take(struct yaml *y, const yaml_event_t *ev)
{
    switch (ev->type) {
    case YAML_NO_EVENT:
    case YAML_STREAM_START_EVENT:
    case YAML_STREAM_END_EVENT:
        return 0;
    case YAML_DOCUMENT_START_EVENT:
        y->anchors_len = 0;
        buf_reset(&y->key_text);
        return 0;
    case YAML_DOCUMENT_END_EVENT:
        (void)buf_addc(y->out, '\n');
        return 0;
    case YAML_ALIAS_EVENT:
        return alias(y, ev);
    case YAML_SCALAR_EVENT:
        return scalar(y, ev);
    case YAML_SEQUENCE_START_EVENT:
        return open_level(y, false, ev->data.sequence_start.tag, ev->data.sequence_start.anchor,
                          ev->start_mark);
    case YAML_MAPPING_START_EVENT:
        return open_level(y, true, ev->data.mapping_start.tag, ev->data.mapping_start.anchor,
                          ev->start_mark);
    case YAML_SEQUENCE_END_EVENT:
    case YAML_MAPPING_END_EVENT:
        return close_level(y);
    }
    return 0;
}

/* ---- errors from libyaml ---- */

static char char_at(struct str text, yaml_mark_t mark)
{
    struct str rest = text;
    struct str line = { NULL, 0 };
    for (size_t i = 0; i <= mark.line; i++) {
        if (!str_split(&rest, '\n', &line)) {
            return '\0';
        }
    }
    size_t at = 0;
    for (size_t column = 0; at < line.n; at++) {
        /* first byte of a UTF-8 character */
        bool first = ((unsigned char)line.p[at] & 0xc0) != 0x80;
        if (first && column++ == mark.column) {
            return line.p[at];
        }
    }
    return '\0';
}

static int malformed(struct yaml *y, const yaml_parser_t *p)
{
    const char *problem = p->problem != NULL ? p->problem : "not YAML";
    bool of_alias = p->context != NULL && strstr(p->context, "alias") != NULL;
    yaml_mark_t mark = of_alias ? p->context_mark : p->problem_mark;
    char c = char_at(y->text, mark);
    if (p->error == YAML_MEMORY_ERROR) {
        return err_set(y->e, -ENOMEM, "cannot read YAML");
    }
    if (p->error == YAML_READER_ERROR) {
        return err_say(y->e, -EINVAL, "byte %zu: %s", p->problem_offset, problem);
    }
    if (c == '\t') {
        return refuse(y, mark, "a tab: YAML is indented with blanks");
    }
    if (c != '\0' && strchr("*@`%&", c) != NULL) {
        return refuse(y, mark, "text that begins with '%c' must be in quotes", c);
    }
    return refuse(y, mark, "%s%s%s", problem, p->context != NULL ? " " : "",
                  p->context != NULL ? p->context : "");
}

static int convert(struct yaml *y, yaml_parser_t *p)
{
    for (;;) {
        yaml_event_t ev;
        if (!yaml_parser_parse(p, &ev)) {
            return malformed(y, p);
        }
        int rc = take(y, &ev);
        bool end = ev.type == YAML_STREAM_END_EVENT;
        yaml_event_delete(&ev);
        rc = rc != 0 ? rc : buf_error(y->out) != 0 ? buf_error(y->out) : buf_error(&y->keys);
        rc = rc != 0 ? rc : buf_error(&y->key_text);
        if (rc != 0 && rc != -EINVAL) {
            return err_say(y->e, rc, "the YAML documents are too large");
        }
        if (rc != 0 || end) {
            return rc;
        }
    }
}

static int from_yaml(struct str text, const char *wanted, bool of_job, struct buf *out,
                     struct err *e)
{
    yaml_parser_t parser;
    struct yaml *y = mem_zalloc(sizeof *y);
    if (!yaml_parser_initialize(&parser)) {
        mem_free(y);
        return err_set(e, -ENOMEM, "cannot read YAML");
    }
    y->text = text;
    y->wanted = wanted;
    y->of_job = of_job;
    y->out = out;
    y->e = e;
    buf_init(&y->key_text, TEXT_MAX);
    buf_init(&y->keys, TEXT_MAX);
    yaml_parser_set_input_string(&parser, (const unsigned char *)text.p, text.n);
    yaml_parser_set_encoding(&parser, YAML_UTF8_ENCODING);
    int rc = convert(y, &parser);
    yaml_parser_delete(&parser);
    buf_release(&y->key_text);
    buf_release(&y->keys);
    mem_free(y);
    return rc;
}

int json_from_yaml(struct str text, const char *wanted, struct buf *out, struct err *e)
{
    return from_yaml(text, wanted, false, out, e);
}

int json_from_job_yaml(struct str text, const char *wanted, struct buf *out, struct err *e)
{
    return from_yaml(text, wanted, true, out, e);
}
