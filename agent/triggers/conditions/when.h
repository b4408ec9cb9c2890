/*
 * when - conditions on incoming data: `payload.ref == 'refs/heads/main'`, `value > 80 and not
 * (topic contains 'test')`, `/sensor/0/celsius >= 21.5`.
 *
 *   condition  comparisons joined by: or ||, and &&, not !, ( )
 *   compare    == != < <= > >=  in [a, b]  contains  starts_with  ends_with; or one operand alone
 *   operand    123  -1.5e3  'text'  "text"  true  false  null
 *              name, name.member, name['member'], name[0]   with the names that the caller gives
 *              /member/0     a JSON pointer (RFC 6901) into `payload`
 *              exists(operand), size(operand)
 *
 * A comparison with a missing value is false, whatever the operator. Numbers compare with numbers,
 * and with strings that are wholly a number ("19.99", "+85"); integers of up to 64 bits compare
 * exactly. Strings compare with strings, byte by byte. Other values of different types are unequal
 * and unordered. Members of `headers` are case-insensitive: headers.X-GitHub-Event. An operand
 * alone is true when it exists and is not false, null, 0 or empty. Inside quotes a backslash
 * escapes the next character.
 *
 * Pure, bounded: a condition is compiled once into a flat program. Evaluating it allocates only
 * indexes of long arrays and large objects, and works without them if memory is short.
 */
#ifndef AGENT_TRIGGERS_CONDITIONS_WHEN_H
#define AGENT_TRIGGERS_CONDITIONS_WHEN_H

#include <stdbool.h>
#include <stddef.h>

#include "common/err.h"
#include "common/json.h"
#include "common/map.h"
#include "common/str.h"

enum {
    TRIGGER_WHEN_TEXT_MAX = 1024, /* bytes of a condition */
    TRIGGER_WHEN_NODES_MAX = 256,
    TRIGGER_WHEN_DEPTH_MAX = 16,  /* nesting of parentheses and `not` */
    TRIGGER_WHEN_FOUND_MAX = 511, /* bytes of trigger_when_part.found */
};

/* The evaluation budget: how many bytes all conditions of one request may examine together. Each
 * JSON member or array item visited costs TRIGGER_WHEN_STEP bytes, or less with an index. Slow
 * steps are charged more, so that the budget also bounds the time. */
enum { TRIGGER_WHEN_BUDGET = 256 << 20, TRIGGER_WHEN_STEP = 32 };
#define TRIGGER_WHEN_SPENT \
    "the condition is too costly: the conditions of a request may look at 256 MiB, and those of " \
    "a tenant at their share of that"

struct trigger_when;

/* What the evaluations of one request share. */
struct trigger_when_work {
    int64_t budget; /* below 0: used up */
    struct map indexes;
    /* Set by the caller: the variables, as bits of their indexes, that could not be read; and
     * whether the values have strings that stand for texts which are not JSON. */
    unsigned unread;
    bool has_text;
    /* Set by each evaluation: the result depends on such a variable, or on a member of such a
     * text. The evaluation then returns false. */
    bool is_undecided;
};
struct trigger_when_work trigger_begin_work(void); /* with a full budget */
/* Frees the indexes and keeps the budget. Call it before other values take the memory of the
 * evaluated values. */
void trigger_release_indexes(struct trigger_when_work *work);
#define AUTO_WHEN_WORK __attribute__((cleanup(trigger_release_indexes)))

/* Compiles a condition; text is copied. names is the NULL-terminated list of variables that may
 * begin a path, and JSON pointers refer to the first. Returns 0 or -EINVAL (e has the reason and
 * the column). */
int trigger_compile_condition(struct str text, const char *const *names, struct trigger_when **ret,
                              struct err *e);
struct trigger_when *trigger_free_condition(
    struct trigger_when *w); /* NULL is fine; returns NULL */
const char *trigger_get_condition_text(const struct trigger_when *w);
/* Does the condition use the variable with this index in `names`? */
bool trigger_condition_uses_variable(const struct trigger_when *w, size_t variable);

/* Evaluates a condition with a full budget. values has one entry for each name given to
 * trigger_compile_condition(), in that order, or NULL for a missing value. *missing (optional) is
 * set if an operand was missing, if a value such as 'unavailable' stood for a number, or if the
 * budget ran out. The result is false whenever *missing is set. */
bool trigger_eval_condition(const struct trigger_when *w, const struct json *const *values,
                            bool *missing);
/* The same with the budget and the indexes of *work. */
bool trigger_eval_with_work(const struct trigger_when *w, const struct json *const *values,
                            struct trigger_when_work *work, bool *missing);

/* Does a path that begins with this variable lead to a string? */
bool trigger_condition_reads_string(const struct trigger_when *w, const struct json *const *values,
                                    struct trigger_when_work *work, size_t variable);

/* ---- explaining a result (when_explain.c) ---- */

/* One of the comparisons that `and`, `or` and `not` join. */
struct trigger_when_part {
    struct str text; /* the comparison's source text */
    bool is_negated; /* by an odd number of `not` */
    bool holds;      /* with that negation */
    bool is_undecided;
    /* The values that the comparison saw: "payload.ref is 'refs/heads/dev'", "there is no such
     * member". Empty if it has only literals. */
    char found[TRIGGER_WHEN_FOUND_MAX + 1];
};
/* Iterates over the comparisons and evaluates each; start with *at = 0. Returns false at the end,
 * or when the budget is used up. */
bool trigger_explain_next_comparison(const struct trigger_when *w, const struct json *const *values,
                                     struct trigger_when_work *work, size_t *at,
                                     struct trigger_when_part *ret);
/* Returns true if at least one comparison can be applied to these values. Otherwise (`value > 80`
 * gets 'warm', an object or nothing) *ret describes the first comparison, unless the budget is
 * used up. */
bool trigger_is_condition_applicable(const struct trigger_when *w, const struct json *const *values,
                                     struct trigger_when_work *work, struct trigger_when_part *ret);
/* Evaluates the condition like trigger_eval_condition(), and finds in the same pass the first
 * comparison that is responsible for the result. *ret_blame is the path that this comparison reads,
 * such as "payload.ref", or empty if it reads none. It reveals neither side's value, so it may be
 * shown to a web hook's sender. The result is false if the budget is used up. */
bool trigger_eval_with_reason(const struct trigger_when *w, const struct json *const *values,
                              struct trigger_when_work *work, struct str *ret_blame);

#endif
