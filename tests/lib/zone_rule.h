/* A time zone of a POSIX TZ rule alone: "CET-1CEST,M3.5.0,M10.5.0/3". */
#ifndef TESTS_LIB_ZONE_RULE_H
#define TESTS_LIB_ZONE_RULE_H

#include "agent/triggers/schedules/zone.h"
#include "common/buf.h"

/* Parses a TZif file that has no transitions, and the rule as its footer. */
static inline int zone_of_rule(struct str rule, struct trigger_zone **ret, struct err *e)
{
    static const char block[44 + 6 + 1] = { 'T', 'Z', 'i', 'f', '2', [39] = 1, [43] = 1 };
    AUTO_BUF struct buf file = BUF_INIT(2 * sizeof block + rule.n + 8);

    (void)buf_add(&file, block, sizeof block);
    (void)buf_add(&file, block, sizeof block);
    (void)buf_addc(&file, '\n');
    (void)buf_addstr(&file, rule);
    (void)buf_addc(&file, '\n');
    return trigger_zone_parse(STR("rule"), file.data, file.len, ret, e);
}

#endif
