/* Explains a condition's result: which comparisons held, and which values they saw. */
#include "agent/triggers/conditions/when_internal.h"
#include "common/buf.h"

enum { VALUE_SHOWN_MAX = 120 }; /* most bytes shown of a string value */

static bool is_comparison(enum op op)
{
    return op >= OP_TRUTH && op <= OP_ENDS;
}

static bool is_path_lookup(enum op op)
{
    return op == OP_PATH || op == OP_EXISTS || op == OP_SIZE;
}

/* Appends a value for display: 'refs/heads/dev', 12, an array of 3. */
static void describe_value(const struct json *v, struct buf *out)
{
    struct json_w w;

    if (v->type == JSON_ARRAY || v->type == JSON_OBJECT) {
        (void)buf_addf(out, "%s of %zu", json_type_name(v->type), v->count);
    } else if (v->type == JSON_STRING) {
        struct str shown = str_slice(v->u.s, 0, VALUE_SHOWN_MAX);
        shown.n = str_utf8_span(shown); /* do not cut a UTF-8 character in half */
        (void)buf_addf(out, "'%.*s%s'", STR_ARG(shown), shown.n < v->u.s.n ? "…" : "");
    } else {
        json_w_init(&w, out, false);
        json_w_value(&w, v);
    }
}

/* Appends a description of one operand's value. alone: the comparison has no other path, so a
 * missing value needs no name. */
static void describe_operand(struct trigger_when_eval *ev, uint16_t i, bool alone, struct buf *out)
{
    const struct trigger_when_node *n = &ev->w->nodes[i];
    struct json made;
    const struct json *v = trigger_eval_operand(ev, i, &made);

    (void)buf_adds(out, out->len != 0 ? ", " : "");
    if (v != NULL) {
        (void)buf_addf(out, "%.*s is ", STR_ARG(n->text));
        describe_value(v, out);
        return;
    }
    if (!alone) {
        (void)buf_addf(out, "%.*s: ", STR_ARG(n->text));
    }
    (void)buf_adds(out, n->op == OP_SIZE           ? "it has no size"
                        : ev->values[n->a] == NULL ? "there is none"
                                                   : "there is no such member");
}

/* An `and`, `or` or `not` comes after its operands in w->nodes. */
static bool is_negated(const struct trigger_when *w, uint16_t i)
{
    bool is = false;

    for (uint16_t k = i; k < w->n; k++) {
        const struct trigger_when_node *n = &w->nodes[k];
        if (n->op <= OP_NOT && (n->a == i || (n->op != OP_NOT && n->b == i))) {
            is = is != (n->op == OP_NOT);
            i = k;
        }
    }
    return is;
}

bool trigger_explain_next_comparison(const struct trigger_when *w, const struct json *const *values,
                                     struct trigger_when_work *work, size_t *at,
                                     struct trigger_when_part *ret)
{
    struct trigger_when_eval ev = { .w = w, .values = values, .work = work };
    AUTO_BUF struct buf found = BUF_INIT(4096);

    while (*at < w->n && !is_comparison((enum op)w->nodes[*at].op)) {
        (*at)++;
    }
    if (*at == w->n) {
        return false;
    }
    const struct trigger_when_node *n = &w->nodes[*at];
    bool left = is_path_lookup((enum op)w->nodes[n->a].op);
    bool right = n->b != NONE && is_path_lookup((enum op)w->nodes[n->b].op);
    if (left) {
        describe_operand(&ev, n->a, !right, &found);
    }
    if (right) {
        describe_operand(&ev, n->b, !left, &found);
    }
    const bool is_true = trigger_eval_syntax_node(&ev, (uint16_t)*at);
    *ret = (struct trigger_when_part){ .text = n->text,
                                       .is_negated = is_negated(w, (uint16_t)*at),
                                       .is_undecided = ev.is_undecided };
    ret->holds = is_true != ret->is_negated && !ev.is_undecided;
    (void)str_copy(ret->found, sizeof ret->found,
                   str_slice(buf_str(&found), 0, TRIGGER_WHEN_FOUND_MAX));
    (*at)++;
    return work->budget >= 0;
}

/* Can the operator be applied to values of these types? */
static bool are_comparable(enum op op, const struct json *a, const struct json *b, int64_t *budget)
{
    bool lists = a->type == JSON_ARRAY || a->type == JSON_OBJECT;
    int order;

    if (op >= OP_LT && op <= OP_GE) {
        return trigger_compare_values(a, b, budget, &order);
    }
    return op == OP_CONTAINS                  ? lists || a->type == JSON_STRING
           : op == OP_STARTS || op == OP_ENDS ? a->type == JSON_STRING
                                              : !lists;
}

bool trigger_is_condition_applicable(const struct trigger_when *w, const struct json *const *values,
                                     struct trigger_when_work *work, struct trigger_when_part *ret)
{
    struct trigger_when_eval ev = { .w = w, .values = values, .work = work };
    struct json made_a;
    struct json made_b;
    size_t first = 0;

    for (uint16_t i = 0; i < w->n && work->budget >= 0; i++) {
        const struct trigger_when_node *n = &w->nodes[i];
        enum op op = (enum op)n->op;
        if (!is_comparison(op)) {
            continue;
        }
        const struct json *a = trigger_eval_operand(&ev, n->a, &made_a);
        const struct json *b =
            op == OP_TRUTH || op == OP_IN ? a : trigger_eval_operand(&ev, n->b, &made_b);
        if (op == OP_TRUTH || (a != NULL && b != NULL && are_comparable(op, a, b, &work->budget))) {
            return true;
        }
    }
    (void)trigger_explain_next_comparison(w, values, work, &first, ret);
    return false;
}

bool trigger_eval_with_reason(const struct trigger_when *w, const struct json *const *values,
                              struct trigger_when_work *work, struct str *ret_blame)
{
    struct trigger_when_eval ev = { .w = w, .values = values, .work = work };
    const bool holds = trigger_eval_syntax_node(&ev, w->root);
    const struct trigger_when_node *n = &w->nodes[ev.decider];

    *ret_blame = is_path_lookup((enum op)w->nodes[n->a].op)                   ? w->nodes[n->a].text
                 : n->b != NONE && is_path_lookup((enum op)w->nodes[n->b].op) ? w->nodes[n->b].text
                                                                              : (struct str){ 0 };
    work->is_undecided = ev.is_undecided;
    return holds && !ev.is_undecided && work->budget >= 0;
}
