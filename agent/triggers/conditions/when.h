/*
 * when - conditions on what arrives: `payload.ref == 'refs/heads/main'`, `value > 80 and not
 * (topic contains 'test')`, `/sensor/0/celsius >= 21.5`.
 *
 *   condition  or-ed, and-ed, not-ed comparisons: or ||, and &&, not !, ( )
 *   compare    == != < <= > >=  in [a, b]  contains  starts_with  ends_with; or one operand alone
 *   operand    123  -1.5e3  'text'  "text"  true  false  null
 *              name, name.member, name['member'], name[0]   with the names that the caller gives
 *              /member/0     a JSON pointer (RFC 6901) into `payload`
 *              exists(operand), size(operand)
 *
 * A comparison with something that is not there is false, whatever the operator. Numbers compare
 * with numbers, and with texts that are wholly a number ("19.99", "+85"); whole ones of up to 64
 * bits exactly. Texts compare with texts, byte by byte; other things of different kinds are unequal
 * and in no order. A member of `headers` is found in any case: headers.X-GitHub-Event. Alone, an
 * operand holds when it is there and is not false, null, 0 or empty. Inside quotes a backslash
 * makes the next character plain.
 *
 * Pure, bounded: a condition is compiled once into a flat program; evaluating it allocates nothing.
 */
#ifndef AGENT_TRIGGERS_CONDITIONS_WHEN_H
#define AGENT_TRIGGERS_CONDITIONS_WHEN_H

#include <stdbool.h>
#include <stddef.h>

#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

enum {
    TRIGGER_WHEN_TEXT_MAX = 1024, /* bytes of a condition */
    TRIGGER_WHEN_NODES_MAX = 256,
    TRIGGER_WHEN_DEPTH_MAX = 16,  /* of parentheses and `not` */
    TRIGGER_WHEN_FOUND_MAX = 511, /* bytes that say what a part met */
};

/* What the conditions of one request may look at together, in bytes of text. A member or an item
 * that is passed counts as TRIGGER_WHEN_STEP bytes. */
enum { TRIGGER_WHEN_BUDGET = 256 << 20, TRIGGER_WHEN_STEP = 32 };
#define TRIGGER_WHEN_SPENT \
    "the condition is too costly: the conditions of a request may look at 256 MiB, and those of " \
    "a tenant at their share of that"

struct trigger_when;

/* names: what may stand at the front of a path, NULL-terminated; the first is what a JSON pointer
 * goes into. -EINVAL (e: what and at which column), -ENOMEM. text may go away. */
int trigger_when_new(struct str text, const char *const *names, struct trigger_when **ret,
                     struct err *e);
struct trigger_when *trigger_when_free(struct trigger_when *w); /* NULL is fine; returns NULL */

/* values: one per name of trigger_when_new(), in its order; NULL: not there. missing (may be NULL)
 * is set when an operand was not there, or when the condition is false because it has used up a
 * budget of its own. */
bool trigger_when_holds(const struct trigger_when *w, const struct json *const *values,
                        bool *missing);

/* ---- why it holds, or not (when_explain.c) ---- */

/* One of the comparisons that `and`, `or` and `not` join. */
struct trigger_when_part {
    struct str text; /* as the condition has it */
    bool holds;
    /* What it met: "payload.ref is 'refs/heads/dev'", "there is no such member"; "" for literals.
     */
    char found[TRIGGER_WHEN_FOUND_MAX + 1];
};
/* The next part; *at is 0 at first. False: there is none, or *budget is used up. */
bool trigger_when_part(const struct trigger_when *w, const struct json *const *values,
                       int64_t *budget, size_t *at, struct trigger_when_part *ret);
/* Can any of its comparisons be made with these values? Else `value > 80` meets 'warm', an object
 * or nothing, and *ret is the first part. */
bool trigger_when_judges(const struct trigger_when *w, const struct json *const *values,
                         struct trigger_when_part *ret);
/* Evaluates the condition like trigger_when_holds(), and finds in the same pass the first
 * comparison that is responsible for the result. *ret_blame is what that comparison looks at, as in
 * "payload.ref", or empty when it looks at nothing. It has no value, and nothing that the value is
 * compared with: senders may read it. *budget shrinks; below 0 it is used up, and the result is
 * false. */
bool trigger_when_decide(const struct trigger_when *w, const struct json *const *values,
                         int64_t *budget, struct str *ret_blame);

#endif
