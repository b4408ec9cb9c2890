/*
 * when_internal - a compiled condition, for the files that make it, evaluate it and compare values.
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
    OP_PATH,   /* a: index of the name; the steps follow as `next` */
    OP_MEMBER, /* a step: text */
    OP_INDEX,  /* a step: a */
    OP_TOKEN,  /* a step of a pointer: text, of an object a member, of an array an index */
    OP_LIST,   /* its elements follow as `next` from a */
    OP_EXISTS,
    OP_SIZE,
};

enum { NONE = 0xffff }; /* instead of a node's index */

struct trigger_when_node {
    uint8_t op;
    uint16_t a, b;     /* operands; NONE */
    uint16_t next;     /* the next step or element; NONE */
    struct json value; /* OP_LITERAL; its text is in the program's copy */
    struct str text;   /* a step's name; else the operand or comparison as the condition has it */
};

struct trigger_when {
    uint16_t root;
    uint16_t n;
    uint16_t headers; /* which of the names is `headers`; NONE */
    char *text;       /* what slices point into: the condition, then its texts without quotes */
    struct trigger_when_node nodes[];
};

/* ---- evaluating (when_eval.c) ---- */

struct trigger_when_eval {
    const struct trigger_when *w;
    const struct json *const *values;
    int64_t budget;   /* below 0: nothing is looked at any more */
    bool missing;     /* an operand was not there */
    uint16_t decider; /* the first comparison that is responsible for the last result */
};

/* The operand's value; *made is where a computed one is put. NULL: it is not there. */
const struct json *trigger_when_operand(struct trigger_when_eval *ev, uint16_t i,
                                        struct json *made);
/* Does that comparison hold, or what `and`, `or` and `not` make of several? */
bool trigger_when_node(struct trigger_when_eval *ev, uint16_t i);

/* ---- comparing values (when_value.c) ---- */

/* Numbers compare with numbers and with texts that are wholly a number, texts with texts, byte by
 * byte. Whole numbers of up to 64 bits are exact. */
bool trigger_value_equal(const struct json *a, const struct json *b);
/* Is there an order (-1, 0, 1 in *ret)? */
bool trigger_value_order(const struct json *a, const struct json *b, int *ret);

#endif
