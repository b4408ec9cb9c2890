/*
 * triggers_internal - parsers for the JSON members of a trigger, shared by the files of this
 * folder and their unit tests.
 */
#ifndef AGENT_TRIGGERS_TRIGGERS_INTERNAL_H
#define AGENT_TRIGGERS_TRIGGERS_INTERNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/triggers/triggers.h"
#include "common/err.h"
#include "common/json.h"

/* The parser's state for one document. */
struct trigger_doc {
    struct trigger_problems *problems;
    struct trigger_set *set;
    struct str job;
    size_t kind;    /* kind of the trigger being parsed */
    char where[96]; /* its path, for problems: "triggers.schedules[0]" */
};
/* Records the problem that m is an unknown member. best: the known member to suggest, or NULL. */
void trigger_doc_report_unknown_field(struct trigger_doc *d, const struct json *m,
                                      const char *best);

/* Each getter returns 0 and sets *ret, or -EINVAL with a message that begins with the member's
 * name. */
int trigger_parse_string_field(const struct json *v, const char *name, size_t min, size_t max,
                               struct str *ret, struct err *e);
/* Converts a number of seconds, or a string such as "5m", to milliseconds. */
int trigger_parse_duration_field(const struct json *v, const char *name, uint64_t min_ms,
                                 uint64_t max_ms, uint64_t *ret_ms, struct err *e);
int trigger_parse_count_field(const struct json *v, const char *name, uint64_t min, uint64_t max,
                              uint64_t *ret, struct err *e);
int trigger_parse_bool_field(const struct json *v, const char *name, bool *ret, struct err *e);
/* v must be one of `names`; *ret is its index. */
int trigger_parse_enum_field(const struct json *v, const char *name, const char *const *names,
                             size_t n, size_t *ret, struct err *e);
int trigger_parse_time_field(const struct json *v, const char *name, int64_t *ret_us,
                             struct err *e);
/* A valid name has 1 to 63 letters, digits, '.', '_' or '-', and begins with a letter or digit. */
bool trigger_is_valid_name(struct str name);

#endif
