/*
 * when_internal - the compiled form of a condition, shared by the when*.c files.
 */
#ifndef AGENT_TRIGGERS_CONDITIONS_WHEN_INTERNAL_H
#define AGENT_TRIGGERS_CONDITIONS_WHEN_INTERNAL_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/triggers/conditions/when.h"

enum op {
    OP_OR,
    OP_AND,
    OP_NOT,
    OP_TRUTH, /* an operand alone */
    OP_EQ,
    OP_NE,
    OP_LT,
    OP_LE,
    OP_GT,
    OP_GE,
    OP_IN,
    OP_CONTAINS,
    OP_STARTS,
    OP_ENDS,
    /* operands */
    OP_LITERAL,
    OP_PATH,   /* a is the variable's index; the path's steps are chained by `next` */
    OP_MEMBER, /* a path step: the member named `text` */
    OP_INDEX,  /* a path step: the array element with index a */
    OP_TOKEN,  /* a JSON pointer step: `text` is a member's name or an array index */
    OP_LIST,   /* a is the first element; the others are chained by `next` */
    OP_EXISTS,
    OP_SIZE,
};

enum { NONE = 0xffff }; /* a node index that means "no node" */

struct trigger_when_node {
    uint8_t op;
    uint16_t a, b;     /* node indexes of the operands, or NONE */
    uint16_t next;     /* the next path step or list element, or NONE */
    struct json value; /* for OP_LITERAL; strings point into trigger_when.text */
    struct str text;   /* a step's name; else the source text of the operand or comparison */
};

struct trigger_when {
    uint16_t root;
    uint16_t n;
    uint16_t headers; /* index of the variable `headers`, or NONE */
    char *text;       /* backs all slices: the source text, then its unquoted strings */
    struct trigger_when_node nodes[];
};

/* ---- evaluating (when_eval.c) ---- */

struct trigger_when_eval {
    const struct trigger_when *w;
    const struct json *const *values;
    struct trigger_when_work *work; /* evaluation stops when its budget is used up */
    bool missing;                   /* an operand was missing */
    bool is_undecided;              /* of the last result; see struct trigger_when_work */
    const struct json *no_number;   /* the last value of a path where a number is needed */
    uint16_t decider; /* the first comparison that is responsible for the last result */
};

/* Returns the value of operand node i, or NULL if it is missing. *made is storage for a computed
 * value. */
const struct json *trigger_eval_operand(struct trigger_when_eval *ev, uint16_t i,
                                        struct json *made);
/* Evaluates node i, which is a comparison, `and`, `or` or `not`. */
bool trigger_eval_syntax_node(struct trigger_when_eval *ev, uint16_t i);

/* ---- comparing values (when_value.c) ---- */

/* *budget is charged for numbers that are slow to parse.
 *
 * Are two JSON values equal? Numbers compare with numbers and with strings that are wholly a
 * number. Strings compare with strings, byte by byte. Integers of up to 64 bits compare exactly. */
bool trigger_are_values_equal(const struct json *a, const struct json *b, int64_t *budget);
/* Sets *ret to -1, 0 or 1 if a is less than, equal to or greater than b. Returns false if the two
 * values have no order. */
bool trigger_compare_values(const struct json *a, const struct json *b, int64_t *budget, int *ret);
/* Computes a hash that equal numbers share. Returns false if v is no number or numeric string. */
bool trigger_hash_number(const struct json *v, int64_t *budget, uint64_t *ret);

/* ---- searching a text (when_search.c) ---- */

/* Does `text` contain `wanted`? The caller charges the text's length. *budget is charged only if
 * the text has very many near matches. */
bool trigger_search_text(struct str text, struct str wanted, int64_t *budget);

/* ---- indexes (when_index.c) ---- */

struct trigger_when_index;
/* Returns the index of an array or object, which is built at the first call. */
const struct trigger_when_index *trigger_get_index(struct trigger_when_work *work,
                                                   const struct json *parent);
const struct json *trigger_get_indexed_member(const struct trigger_when_index *x, size_t i);

struct trigger_when_lookup {
    const struct trigger_when_index *index;
    size_t at;
    uint32_t text, number, number_mask;
};
/* Begins to look for an object's key or an array's item, at the member with the position `from`. */
struct trigger_when_lookup trigger_begin_lookup(const struct trigger_when_index *x,
                                                const struct json *wanted, size_t from,
                                                int64_t *budget);
/* Returns the next member that may be the wanted one, or NULL at the end or without budget. */
const struct json *trigger_find_next_match(struct trigger_when_lookup *k, int64_t *budget);

#endif
