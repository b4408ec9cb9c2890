#include "agent/triggers/conditions/when.h"

#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/triggers/conditions/when_internal.h"
#include "agent/triggers/hints.h"
#include "common/insist.h"
#include "common/mem.h"

struct parse {
    struct trigger_when *w;
    const char *const *names;
    const char *p; /* position in w->text */
    const char *end;
    char *out; /* where the next unquoted string goes, after the source text in w->text */
    unsigned depth;
    int rc;
    struct err *e;
    struct trigger_when_node none; /* a dummy that absorbs writes after a failure; never read */
};

/* ---- compiling ---- */

static uint16_t fail_parse(struct parse *p, const char *what)
{
    if (p->rc == 0) {
        p->rc =
            err_say(p->e, -EINVAL, "condition, column %d: %s", (int)(p->p - p->w->text) + 1, what);
    }
    return NONE;
}

static uint16_t fail_nesting_too_deep(struct parse *p)
{
    _Static_assert(TRIGGER_WHEN_DEPTH_MAX == 16, "the sentence");
    return fail_parse(p, "too deep (at most 16 levels)");
}

static struct str consume_name(struct parse *p);

/* Fails with `expected`, plus a hint if the next token looks like another language's syntax. */
static uint16_t fail_with_syntax_hint(struct parse *p, const char *expected)
{
    struct parse at = *p;
    const char sign = p->p < p->end ? *p->p : '\0';
    const char *hint = sign == '='   ? "; write == for equal"
                       : sign == '$' ? "; the body is `payload`"
                       : sign == '(' ? "; write payload.ref starts_with 'refs/'"
                                     : trigger_get_condition_hint(consume_name(&at));
    char text[160];

    (void)snprintf(text, sizeof text, "%s%s", expected, hint);
    return fail_parse(p, text);
}

static uint16_t add_syntax_node(struct parse *p, enum op op, uint16_t a, uint16_t b)
{
    if (p->rc != 0) {
        return NONE;
    }
    if (p->w->n == TRIGGER_WHEN_NODES_MAX) {
        return fail_parse(p, "too long");
    }
    struct trigger_when_node *n = &p->w->nodes[p->w->n];
    *n = (struct trigger_when_node){ .op = (uint8_t)op, .a = a, .b = b, .next = NONE };
    return p->w->n++;
}

static struct trigger_when_node *get_syntax_node(struct parse *p, uint16_t i)
{
    return i == NONE ? &p->none : &p->w->nodes[i];
}

static void skip_blanks(struct parse *p)
{
    while (p->p < p->end && (*p->p == ' ' || *p->p == '\t' || *p->p == '\n' || *p->p == '\r')) {
        p->p++;
    }
}

static bool is_name_char(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' ||
           c == '-';
}

/* Consumes `sign` if it comes next, whatever follows it. */
static bool consume_symbol(struct parse *p, const char *sign)
{
    size_t n = strlen(sign);

    skip_blanks(p);
    if ((size_t)(p->end - p->p) < n || memcmp(p->p, sign, n) != 0) {
        return false;
    }
    p->p += n;
    return true;
}

/* Consumes `word` if it comes next and is not the prefix of a longer name. */
static bool consume_keyword(struct parse *p, const char *word)
{
    const char *from = p->p;

    if (!consume_symbol(p, word)) {
        return false;
    }
    if (p->p < p->end && is_name_char(*p->p)) {
        p->p = from;
        return false;
    }
    return true;
}

/* Consumes a quoted string, and returns it without quotes and escapes. */
static bool consume_quoted_string(struct parse *p, struct str *ret)
{
    skip_blanks(p);
    char quote = p->p < p->end ? *p->p : '\0';
    if (quote != '\'' && quote != '"') {
        return false;
    }
    char *from = p->out;
    p->p++;
    while (p->p < p->end && *p->p != quote) {
        if (*p->p == '\\' && p->p + 1 < p->end) {
            p->p++;
        }
        *p->out++ = *p->p++;
    }
    if (p->p == p->end) {
        (void)fail_parse(p, "a text without its closing quote");
        return false;
    }
    p->p++;
    *ret = (struct str){ from, (size_t)(p->out - from) };
    return true;
}

static struct str consume_name(struct parse *p)
{
    const char *from = p->p;

    while (p->p < p->end && is_name_char(*p->p)) {
        p->p++;
    }
    return (struct str){ from, (size_t)(p->p - from) };
}

static uint16_t make_literal(struct parse *p, struct json value)
{
    uint16_t i = add_syntax_node(p, OP_LITERAL, NONE, NONE);

    get_syntax_node(p, i)->value = value;
    return i;
}

static uint16_t parse_number(struct parse *p)
{
    char text[64];
    size_t n = 0;
    char *stop;

    while (p->p < p->end && n + 1 < sizeof text &&
           (is_name_char(*p->p) || *p->p == '.' || *p->p == '+')) {
        text[n++] = *p->p++;
    }
    text[n] = '\0';
    struct str digits = { text, n };
    struct json value = { .type = JSON_INT };
    uint64_t whole;
    if (str_i64(digits, &value.u.i) == 0) {
        return make_literal(p, value);
    }
    double d = strtod(text, &stop);
    if (*stop != '\0' || n == 0 || !isfinite(d)) {
        return fail_parse(p, "not a number");
    }
    value = (struct json){ .type = JSON_REAL, .u.d = d };
    /* Keep the digits of an integer beyond int64_t as text too: a double would lose the last ones.
     */
    if (str_u64(digits, &whole) == 0) {
        value.u.text = memcpy(p->out, text, n + 1);
        p->out += n + 1;
    }
    return make_literal(p, value);
}

static void add_path_segment(struct parse *p, uint16_t *last, enum op op, struct str text,
                             uint16_t index)
{
    uint16_t i = add_syntax_node(p, op, index, NONE);

    get_syntax_node(p, i)->text = text;
    get_syntax_node(p, *last)->next = i;
    *last = i;
}

/* Does `at` follow a comparison operator, or begin a list element? */
static bool follows_comparison_operator(const struct parse *p, const char *at)
{
    while (at > p->w->text && at[-1] == ' ') {
        at--;
    }
    return at > p->w->text && strchr("=<>,[", at[-1]) != NULL;
}

/* Fails at the column of an unknown variable, and lists the known ones. */
static uint16_t fail_unknown_name(struct parse *p, struct str name)
{
    const char *hint = trigger_get_condition_hint(name);
    char known[128] = "";
    size_t n = 0;

    if (hint[0] == '\0' && follows_comparison_operator(p, name.p)) {
        hint = "; text must be in quotes";
    }

    for (size_t i = 0; p->names[i] != NULL && n < sizeof known; i++) {
        const char *between = i == 0 ? "" : p->names[i + 1] == NULL ? " and " : ", ";
        n += (size_t)snprintf(known + n, sizeof known - n, "%s%s", between, p->names[i]);
    }
    if (p->rc == 0) {
        p->rc = err_say(p->e, -EINVAL, "condition, column %d: '%.*s' is not known here; %s %s%s",
                        (int)(name.p - p->w->text) + 1, STR_ARG(name), known,
                        p->names[1] == NULL ? "is" : "are", hint);
    }
    return NONE;
}

/* Parses a variable and its steps: .member, ['member'] or [0]. */
static uint16_t parse_path(struct parse *p)
{
    struct str name = consume_name(p);
    uint16_t which = 0;

    while (p->names[which] != NULL && !str_eqs(name, p->names[which])) {
        which++;
    }
    if (p->names[which] == NULL) {
        return fail_unknown_name(p, name);
    }
    uint16_t first = add_syntax_node(p, OP_PATH, which, NONE);
    uint16_t last = first;
    while (p->rc == 0 && p->p < p->end) {
        struct str text;
        uint64_t index;
        if (*p->p == '.') {
            p->p++;
            text = consume_name(p);
            if (text.n == 0) {
                return fail_parse(p, "a member's name is missing after the dot");
            }
            add_path_segment(p, &last, OP_MEMBER, text, 0);
        } else if (*p->p == '[') {
            p->p++;
            if (consume_quoted_string(p, &text)) {
                add_path_segment(p, &last, OP_MEMBER, text, 0);
            } else if (str_u64_in(consume_name(p), 0, 65534, &index) == 0) {
                add_path_segment(p, &last, OP_INDEX, (struct str){ 0 }, (uint16_t)index);
            } else {
                return fail_parse(p, "expected a quoted name or an index inside [ ]");
            }
            if (!consume_symbol(p, "]")) {
                return fail_parse(p, "] is missing");
            }
        } else {
            break;
        }
    }
    return first;
}

/* Parses a JSON pointer such as /member/0. In a token, ~1 stands for / and ~0 for ~. */
static uint16_t parse_json_pointer(struct parse *p)
{
    uint16_t first = add_syntax_node(p, OP_PATH, 0, NONE);
    uint16_t last = first;

    while (p->rc == 0 && p->p < p->end && *p->p == '/') {
        char *from = p->out;
        p->p++;
        while (p->p < p->end && strchr("/ \t\r\n()[],=!<>&|'\"", *p->p) == NULL) {
            char c = *p->p++;
            if (c == '~' && p->p < p->end && (*p->p == '0' || *p->p == '1')) {
                c = *p->p++ == '1' ? '/' : '~';
            }
            *p->out++ = c;
        }
        add_path_segment(p, &last, OP_TOKEN, (struct str){ from, (size_t)(p->out - from) }, 0);
    }
    return first;
}

static uint16_t parse_operand(struct parse *p);

/* Parses the rest of exists(operand) or size(operand). */
static uint16_t parse_function_call(struct parse *p, enum op op)
{
    if (p->depth == TRIGGER_WHEN_DEPTH_MAX) {
        return fail_nesting_too_deep(p);
    }
    p->depth++;
    uint16_t inner = parse_operand(p);
    p->depth--;
    if (p->rc == 0 && !consume_symbol(p, ")")) {
        return fail_parse(p, ") is missing");
    }
    return add_syntax_node(p, op, inner, NONE);
}

static uint16_t parse_operand_node(struct parse *p)
{
    struct str text = { 0 };

    if (p->p == p->end) {
        return fail_parse(p, "a value is missing at the end");
    }
    if (consume_quoted_string(p, &text)) {
        return make_literal(p, (struct json){ .type = JSON_STRING, .u.s = text });
    }
    if ((*p->p >= '0' && *p->p <= '9') || *p->p == '-' || *p->p == '+') {
        return parse_number(p);
    }
    if (*p->p == '/') {
        return parse_json_pointer(p);
    }
    if (consume_keyword(p, "true")) {
        return make_literal(p, (struct json){ .type = JSON_BOOL, .u.b = true });
    }
    if (consume_keyword(p, "false")) {
        return make_literal(p, (struct json){ .type = JSON_BOOL });
    }
    if (consume_keyword(p, "null")) {
        return make_literal(p, (struct json){ .type = JSON_NULL });
    }
    if (consume_symbol(p, "exists(")) {
        return parse_function_call(p, OP_EXISTS);
    }
    if (consume_symbol(p, "size(")) {
        return parse_function_call(p, OP_SIZE);
    }
    return is_name_char(*p->p) ? parse_path(p)
                               : fail_with_syntax_hint(p, "a value or a name is expected");
}

static uint16_t parse_operand(struct parse *p)
{
    skip_blanks(p);
    const char *from = p->p;
    uint16_t i = parse_operand_node(p);

    get_syntax_node(p, i)->text = (struct str){ from, (size_t)(p->p - from) };
    return i;
}

/* Parses a list: [a, b]. */
static uint16_t parse_list(struct parse *p)
{
    uint16_t l = add_syntax_node(p, OP_LIST, NONE, NONE);
    uint16_t last = NONE;

    if (!consume_symbol(p, "[")) {
        return fail_parse(p, "`in` needs a list: ['a', 'b']");
    }
    do {
        uint16_t item = parse_operand(p);
        /* Wrap each element in a node of its own, because a path already uses `next` for its steps.
         */
        uint16_t wrap = add_syntax_node(p, OP_LIST, item, NONE);
        if (last == NONE) {
            get_syntax_node(p, l)->a = wrap;
        } else {
            get_syntax_node(p, last)->next = wrap;
        }
        last = wrap;
    } while (p->rc == 0 && consume_symbol(p, ","));
    return p->rc == 0 && !consume_symbol(p, "]") ? fail_parse(p, "] is missing") : l;
}

static uint16_t parse_comparison_node(struct parse *p, const char **ret_end)
{
    static const struct {
        const char *text;
        enum op op;
        bool word;
    } ops[] = {
        { "==", OP_EQ, false },
        { "!=", OP_NE, false },
        { "<=", OP_LE, false },
        { ">=", OP_GE, false },
        { "<", OP_LT, false },
        { ">", OP_GT, false },
        { "contains", OP_CONTAINS, true },
        { "starts_with", OP_STARTS, true },
        { "ends_with", OP_ENDS, true },
    };
    uint16_t left = parse_operand(p);

    *ret_end = p->p;
    if (p->rc == 0 && consume_keyword(p, "in")) {
        uint16_t l = parse_list(p);
        *ret_end = p->p;
        return add_syntax_node(p, OP_IN, left, l);
    }
    for (size_t i = 0; p->rc == 0 && i < ARRAY_LEN(ops); i++) {
        if (ops[i].word ? consume_keyword(p, ops[i].text) : consume_symbol(p, ops[i].text)) {
            uint16_t right = parse_operand(p);
            *ret_end = p->p;
            return add_syntax_node(p, ops[i].op, left, right);
        }
    }
    if (p->rc == 0 && consume_symbol(p, "=~")) {
        return fail_parse(p, "patterns are not supported: use contains, starts_with, ends_with");
    }
    if (p->rc == 0 && consume_symbol(p, "=")) {
        return fail_parse(p, "write == for equal");
    }
    return add_syntax_node(p, OP_TRUTH, left, NONE);
}

static uint16_t parse_comparison(struct parse *p)
{
    skip_blanks(p);
    const char *from = p->p;
    const char *end = from;
    uint16_t i = parse_comparison_node(p, &end);

    get_syntax_node(p, i)->text = (struct str){ from, (size_t)(end - from) };
    return i;
}

static uint16_t parse_or(struct parse *p);

static uint16_t parse_unary(struct parse *p)
{
    uint16_t i;
    bool negated;

    if (p->depth == TRIGGER_WHEN_DEPTH_MAX) {
        return fail_nesting_too_deep(p);
    }
    skip_blanks(p);
    negated = consume_keyword(p, "not") ||
              (p->p < p->end && *p->p == '!' && (p->p + 1 == p->end || p->p[1] != '=') &&
               consume_symbol(p, "!"));
    p->depth++;
    if (negated) {
        uint16_t inner = parse_unary(p);
        i = add_syntax_node(p, OP_NOT, inner, NONE);
    } else if (consume_symbol(p, "(")) {
        i = parse_or(p);
        if (p->rc == 0 && !consume_symbol(p, ")")) {
            (void)fail_parse(p, ") is missing");
        }
    } else {
        i = parse_comparison(p);
    }
    p->depth--;
    return i;
}

static uint16_t parse_and(struct parse *p)
{
    uint16_t left = parse_unary(p);

    while (p->rc == 0 && (consume_keyword(p, "and") || consume_symbol(p, "&&"))) {
        uint16_t right = parse_unary(p);
        left = add_syntax_node(p, OP_AND, left, right);
    }
    return left;
}

static uint16_t parse_or(struct parse *p)
{
    uint16_t left = parse_and(p);

    while (p->rc == 0 && (consume_keyword(p, "or") || consume_symbol(p, "||"))) {
        uint16_t right = parse_and(p);
        left = add_syntax_node(p, OP_OR, left, right);
    }
    return left;
}

int trigger_compile_condition(struct str text, const char *const *names, struct trigger_when **ret,
                              struct err *e)
{
    if (text.n == 0 || text.n > TRIGGER_WHEN_TEXT_MAX || !str_is_utf8(text)) {
        return err_say(e, -EINVAL, "a condition must be 1 to %d bytes of valid UTF-8",
                       TRIGGER_WHEN_TEXT_MAX);
    }
    struct trigger_when *w = mem_zalloc(sizeof *w + TRIGGER_WHEN_NODES_MAX * sizeof w->nodes[0]);
    /* The first half of `copy` holds the source text. The second holds the unquoted strings and
     * NUL-terminated numbers, which need no more space than the source. */
    char *copy = mem_zalloc(2 * (text.n + 1));
    memcpy(copy, text.p, text.n);
    w->text = copy;
    w->headers = NONE;
    for (uint16_t i = 0; names[i] != NULL; i++) {
        w->headers = strcmp(names[i], "headers") == 0 ? i : w->headers;
    }
    struct parse p = {
        .w = w, .names = names, .p = copy, .end = copy + text.n, .out = copy + text.n + 1, .e = e
    };
    w->root = parse_or(&p);
    skip_blanks(&p);
    if (p.rc == 0 && p.p != p.end) {
        (void)fail_with_syntax_hint(&p, "`and`, `or` or the end is expected");
    }
    if (p.rc != 0) {
        trigger_free_condition(w);
        return p.rc;
    }
    /* Shrink to the nodes in use: there are many conditions, and most are short. */
    *ret = mem_realloc(w, sizeof *w + w->n * sizeof w->nodes[0]);
    return 0;
}

struct trigger_when *trigger_free_condition(struct trigger_when *w)
{
    if (w != NULL) {
        mem_free(w->text);
    }
    return mem_free(w);
}

const char *trigger_get_condition_text(const struct trigger_when *w)
{
    return w->text;
}

bool trigger_condition_uses_variable(const struct trigger_when *w, size_t variable)
{
    for (size_t i = 0; i < w->n; i++) {
        if (w->nodes[i].op == OP_PATH && w->nodes[i].a == variable) {
            return true;
        }
    }
    return false;
}
