/* Evaluates compiled conditions. */
#include "agent/triggers/conditions/when_internal.h"
#include "common/insist.h"

enum { WALKED_MAX = 16 }; /* members of an array or object that are visited without an index */

/* Charges `bytes` plus one step to the budget. Returns false when the budget is used up. */
static bool consume_eval_budget(struct trigger_when_eval *ev, size_t bytes)
{
    ev->work->budget -= ev->work->budget >= 0 ? (int64_t)(bytes + TRIGGER_WHEN_STEP) : 0;
    return ev->work->budget >= 0;
}

/* Charges the budget for comparing two values. Two strings cost the shorter length; a string beside
 * another type is parsed as a number and costs its full length. */
static bool consume_comparison_budget(struct trigger_when_eval *ev, const struct json *a,
                                      const struct json *b)
{
    const size_t x = a->type == JSON_STRING ? a->u.s.n : 0;
    const size_t y = b->type == JSON_STRING ? b->u.s.n : 0;

    return consume_eval_budget(ev, a->type != b->type ? x + y : x < y ? x : y);
}

/* Is m the member of `parent` with the wanted key, or an item that equals the wanted value? */
static bool is_wanted_member(struct trigger_when_eval *ev, const struct json *parent,
                             const struct json *m, const struct json *wanted)
{
    if (parent->type == JSON_OBJECT) {
        return consume_eval_budget(ev, m->key.n == wanted->u.s.n ? m->key.n : 0) &&
               str_eq(m->key, wanted->u.s);
    }
    return consume_comparison_budget(ev, m, wanted) &&
           trigger_are_values_equal(m, wanted, &ev->work->budget);
}

/* Finds an object's member by its key, or an array's item by its value. */
static const struct json *find_member(struct trigger_when_eval *ev, const struct json *parent,
                                      const struct json *wanted)
{
    const struct trigger_when_index *index = NULL;
    const struct json *m = parent->child;

    for (size_t i = 0; m != NULL && ev->work->budget >= 0; i++, m = m->next) {
        if (i == WALKED_MAX && parent->count > 2 * WALKED_MAX) {
            index = trigger_get_index(ev->work, parent);
            break;
        }
        if (is_wanted_member(ev, parent, m, wanted)) {
            return m;
        }
    }
    if (index == NULL) {
        return NULL;
    }
    struct trigger_when_lookup lookup =
        trigger_begin_lookup(index, wanted, WALKED_MAX, &ev->work->budget);
    do {
        m = trigger_find_next_match(&lookup, &ev->work->budget);
    } while (m != NULL && !is_wanted_member(ev, parent, m, wanted));
    return m;
}

/* Looks up a member of an object. In `headers` the lookup ignores case, and relies on the JSON
 * parser's keys being NUL-terminated. */
static const struct json *find_object_member(struct trigger_when_eval *ev, const struct json *v,
                                             struct str key)
{
    bool any_case = ev->w->headers != NONE && v == ev->values[ev->w->headers];

    if (v->type != JSON_OBJECT) {
        return NULL;
    }
    if (!any_case) {
        return find_member(ev, v, &(struct json){ .type = JSON_STRING, .u.s = key });
    }
    JSON_EACH (m, v) {
        if (!consume_eval_budget(ev, m->key.n == key.n ? key.n : 0)) {
            break;
        }
        if (m->key.n == key.n && str_ieqs(key, m->key.p)) {
            return m;
        }
    }
    return NULL;
}

static const struct json *find_array_element(struct trigger_when_eval *ev, const struct json *v,
                                             uint64_t i)
{
    if (v->type != JSON_ARRAY || i >= v->count || ev->work->budget < 0) {
        return NULL;
    }
    const struct trigger_when_index *index =
        i > 2 * WALKED_MAX ? trigger_get_index(ev->work, v) : NULL;
    if (!consume_eval_budget(ev, (index != NULL ? WALKED_MAX : (size_t)i) * TRIGGER_WHEN_STEP)) {
        return NULL;
    }
    return index != NULL ? trigger_get_indexed_member(index, (size_t)i) : json_at(v, (size_t)i);
}

static const struct json *resolve_path(struct trigger_when_eval *ev,
                                       const struct trigger_when_node *n)
{
    const struct json *v = ev->values[n->a];

    ev->is_undecided |= (ev->work->unread >> n->a & 1) != 0;
    for (uint16_t i = n->next; v != NULL && i != NONE; i = ev->w->nodes[i].next) {
        const struct trigger_when_node *step = &ev->w->nodes[i];
        uint64_t index;
        ev->is_undecided |= ev->work->has_text && v->type == JSON_STRING;
        if (step->op == OP_INDEX) {
            v = find_array_element(ev, v, step->a);
        } else if (step->op == OP_TOKEN && v->type == JSON_ARRAY) {
            v = str_u64(step->text, &index) == 0 ? find_array_element(ev, v, index) : NULL;
        } else {
            v = find_object_member(ev, v, step->text);
        }
    }
    return v;
}

static bool is_truthy(const struct json *v)
{
    double d;

    switch (v->type) {
    case JSON_NULL:
        return false;
    case JSON_BOOL:
        return v->u.b;
    case JSON_STRING:
        return v->u.s.n != 0;
    case JSON_ARRAY:
    case JSON_OBJECT:
        return v->count != 0;
    case JSON_INT:
    case JSON_REAL:
        break;
    }
    return json_real(v, &d) && d != 0;
}

const struct json *trigger_eval_operand(struct trigger_when_eval *ev, uint16_t i, struct json *made)
{
    const struct trigger_when_node *n = &ev->w->nodes[i];
    struct json inner_made;
    const struct json *v;

    switch ((enum op)n->op) {
    case OP_LITERAL:
        return &n->value;
    case OP_PATH:
        v = resolve_path(ev, n);
        ev->missing = ev->missing || v == NULL;
        return v;
    case OP_EXISTS: {
        bool missing = ev->missing;
        v = trigger_eval_operand(ev, n->a, &inner_made);
        ev->missing = missing; /* a value that exists() does not find does not count as missing */
        *made = (struct json){ .type = JSON_BOOL, .u.b = v != NULL };
        return made;
    }
    case OP_SIZE:
        v = trigger_eval_operand(ev, n->a, &inner_made);
        if (v == NULL ||
            (v->type != JSON_STRING && v->type != JSON_ARRAY && v->type != JSON_OBJECT)) {
            return NULL;
        }
        *made = (struct json){ .type = JSON_INT,
                               .u.i = (int64_t)(v->type == JSON_STRING ? v->u.s.n : v->count) };
        return made;
    case OP_OR:
    case OP_AND:
    case OP_NOT:
    case OP_TRUTH:
    case OP_EQ:
    case OP_NE:
    case OP_LT:
    case OP_LE:
    case OP_GT:
    case OP_GE:
    case OP_IN:
    case OP_CONTAINS:
    case OP_STARTS:
    case OP_ENDS:
    case OP_MEMBER:
    case OP_INDEX:
    case OP_TOKEN:
    case OP_LIST:
        break;
    }
    INSIST(false); /* the parser puts no other op in an operand's position */
    return NULL;
}

static bool contains_value(struct trigger_when_eval *ev, const struct json *a, const struct json *b)
{
    if (a->type == JSON_STRING && b->type == JSON_STRING) {
        return b->u.s.n == 0 || (consume_eval_budget(ev, a->u.s.n) &&
                                 trigger_search_text(a->u.s, b->u.s, &ev->work->budget));
    }
    if (a->type == JSON_OBJECT && b->type == JSON_STRING) {
        return find_object_member(ev, a, b->u.s) != NULL;
    }
    return a->type == JSON_ARRAY && find_member(ev, a, b) != NULL;
}

static bool has_prefix_or_suffix(const struct json *a, const struct json *b, bool end)
{
    if (a->type != JSON_STRING || b->type != JSON_STRING || b->u.s.n > a->u.s.n) {
        return false;
    }
    return str_eq(str_slice(a->u.s, end ? a->u.s.n - b->u.s.n : 0, b->u.s.n), b->u.s);
}

/* Notes v, the value of an operand, if the operand is a path that is compared with a number, and v
 * says nothing about that number: v cannot be ordered, or is a text by which devices report that
 * they have no reading. */
static void record_non_numeric_operand(struct trigger_when_eval *ev, enum op op, uint16_t operand,
                                       const struct json *v, const struct json *other)
{
    int order;

    if (ev->w->nodes[operand].op != OP_PATH ||
        (other->type != JSON_INT && other->type != JSON_REAL) || v->type == JSON_INT ||
        v->type == JSON_REAL) {
        return;
    }
    if (op >= OP_LT && op <= OP_GE
            ? !trigger_compare_values(v, other, &ev->work->budget, &order)
            : v->type == JSON_STRING && str_among(v->u.s, "unavailable unknown")) {
        ev->no_number = v;
    }
}

/* Evaluates the comparison `in`. v is the value of its left operand. */
static bool is_in_list(struct trigger_when_eval *ev, const struct trigger_when_node *in,
                       const struct json *v)
{
    for (uint16_t i = ev->w->nodes[in->b].a; i != NONE; i = ev->w->nodes[i].next) {
        struct json made;
        const struct json *item = trigger_eval_operand(ev, ev->w->nodes[i].a, &made);
        if (item == NULL || !consume_comparison_budget(ev, v, item)) {
            continue;
        }
        record_non_numeric_operand(ev, OP_EQ, in->a, v, item);
        if (trigger_are_values_equal(v, item, &ev->work->budget)) {
            return true;
        }
    }
    return false;
}

static bool compare_values(struct trigger_when_eval *ev, enum op op, const struct json *a,
                           const struct json *b)
{
    int64_t *budget = &ev->work->budget;
    int o = 0;

    switch (op) {
    case OP_EQ:
        return trigger_are_values_equal(a, b, budget);
    case OP_NE:
        return !trigger_are_values_equal(a, b, budget);
    case OP_LT:
        return trigger_compare_values(a, b, budget, &o) && o < 0;
    case OP_LE:
        return trigger_compare_values(a, b, budget, &o) && o <= 0;
    case OP_GT:
        return trigger_compare_values(a, b, budget, &o) && o > 0;
    case OP_GE:
        return trigger_compare_values(a, b, budget, &o) && o >= 0;
    case OP_CONTAINS:
        return contains_value(ev, a, b);
    case OP_STARTS:
        return has_prefix_or_suffix(a, b, false);
    case OP_ENDS:
        return has_prefix_or_suffix(a, b, true);
    case OP_OR:
    case OP_AND:
    case OP_NOT:
    case OP_TRUTH:
    case OP_IN:
    case OP_LITERAL:
    case OP_PATH:
    case OP_MEMBER:
    case OP_INDEX:
    case OP_TOKEN:
    case OP_LIST:
    case OP_EXISTS:
    case OP_SIZE:
        break;
    }
    INSIST(false);
    return false;
}

/* Evaluates `or` or `and`. ev->decider, the comparison responsible for the result, is the left
 * side's unless the right side changes the result. */
static bool eval_and_or(struct trigger_when_eval *ev, const struct trigger_when_node *n)
{
    const bool left = trigger_eval_syntax_node(ev, n->a);
    const uint16_t left_decider = ev->decider;
    const bool is_left_undecided = ev->is_undecided;
    const bool decisive = n->op == OP_OR;

    if (left == decisive && !is_left_undecided) {
        return left;
    }
    const bool right = trigger_eval_syntax_node(ev, n->b);
    if (right == decisive && !ev->is_undecided) {
        return right;
    }
    if (right == left) {
        ev->decider = left_decider;
    }
    ev->is_undecided |= is_left_undecided;
    return right;
}

bool trigger_eval_syntax_node(struct trigger_when_eval *ev, uint16_t i)
{
    const struct trigger_when_node *n = &ev->w->nodes[i];
    struct json made_a;
    struct json made_b;

    if (n->op == OP_OR || n->op == OP_AND) {
        return eval_and_or(ev, n);
    }
    if (n->op == OP_NOT) {
        return !trigger_eval_syntax_node(ev, n->a);
    }
    ev->decider = i;
    ev->is_undecided = false;
    const struct json *a = trigger_eval_operand(ev, n->a, &made_a);
    if (!consume_eval_budget(ev, 0) || a == NULL) {
        return false;
    }
    if (n->op == OP_TRUTH) {
        return is_truthy(a);
    }
    if (n->op == OP_IN) {
        return is_in_list(ev, n, a);
    }
    const struct json *b = trigger_eval_operand(ev, n->b, &made_b);
    if (b == NULL || !consume_comparison_budget(ev, a, b)) {
        return false;
    }
    record_non_numeric_operand(ev, (enum op)n->op, n->a, a, b);
    record_non_numeric_operand(ev, (enum op)n->op, n->b, b, a);
    return compare_values(ev, (enum op)n->op, a, b);
}

/* Is operand i a text, or a list that has one? */
static bool has_string_literal(const struct trigger_when *w, uint16_t i)
{
    const struct trigger_when_node *n = &w->nodes[i];

    for (uint16_t k = n->op == OP_LIST ? n->a : NONE; k != NONE; k = w->nodes[k].next) {
        if (has_string_literal(w, w->nodes[k].a)) {
            return true;
        }
    }
    return n->op == OP_LITERAL && n->value.type == JSON_STRING;
}

static bool is_non_numeric_operand(struct trigger_when_eval *ev, uint16_t i)
{
    return ev->w->nodes[i].op == OP_PATH && resolve_path(ev, &ev->w->nodes[i]) == ev->no_number;
}

/* Does the evaluation's no_number count as a missing value? Not if the condition also compares that
 * value with a text, or holds because of another comparison. */
static bool is_numeric_operand_missing(struct trigger_when_eval ev, bool holds)
{
    bool is_read = false;

    for (uint16_t i = 0; i < ev.w->n; i++) {
        const struct trigger_when_node *n = &ev.w->nodes[i];
        if (n->op >= OP_EQ && n->op <= OP_ENDS &&
            (is_non_numeric_operand(&ev, n->a) || is_non_numeric_operand(&ev, n->b))) {
            if (has_string_literal(ev.w, n->a) || has_string_literal(ev.w, n->b)) {
                return false;
            }
            is_read = true;
        }
    }
    if (holds) {
        ev.no_number = NULL;
        (void)trigger_eval_syntax_node(&ev, ev.decider);
    }
    return is_read && ev.no_number != NULL;
}

bool trigger_eval_with_work(const struct trigger_when *w, const struct json *const *values,
                            struct trigger_when_work *work, bool *missing)
{
    struct trigger_when_eval ev = { .w = w, .values = values, .work = work };
    bool r = trigger_eval_syntax_node(&ev, w->root);

    work->is_undecided = ev.is_undecided;
    r = r && !ev.is_undecided;
    if (missing != NULL) {
        *missing = ev.missing || ev.is_undecided ||
                   (ev.no_number != NULL && is_numeric_operand_missing(ev, r)) || work->budget < 0;
        return r && !*missing;
    }
    return r && work->budget >= 0;
}

bool trigger_condition_reads_string(const struct trigger_when *w, const struct json *const *values,
                                    struct trigger_when_work *work, size_t variable)
{
    struct trigger_when_eval ev = { .w = w, .values = values, .work = work };

    for (uint16_t i = 0; i < w->n; i++) {
        const struct trigger_when_node *n = &w->nodes[i];
        const struct json *v = n->op == OP_PATH && n->a == variable ? resolve_path(&ev, n) : NULL;
        if (v != NULL && v->type == JSON_STRING) {
            return true;
        }
    }
    return false;
}

bool trigger_eval_condition(const struct trigger_when *w, const struct json *const *values,
                            bool *missing)
{
    AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();

    return trigger_eval_with_work(w, values, &work, missing);
}
