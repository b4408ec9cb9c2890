/*
 * triggers - what sets a job off besides a direct call, as a job's document says it: schedules, web
 * hooks, sensors, events, other jobs.
 *
 * This header is the document: the member "triggers" of a job, checked and compiled. Pure. Beside
 * it: kind.h (what a kind of trigger is), cron.h and zone.h (when), when.h (conditions), sensor.h
 * (edges), hook.h (who is it from), cloudevent.h (events), plan.h (which schedule fires next).
 */
#ifndef AGENT_TRIGGERS_TRIGGERS_H
#define AGENT_TRIGGERS_TRIGGERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/triggers/conditions/when.h"
#include "agent/triggers/hooks/hook.h"
#include "agent/triggers/schedules/cron.h"
#include "agent/triggers/sensors/sensor.h"
#include "common/err.h"
#include "common/json.h"

enum {
    TRIGGER_NAME_MAX = 63,    /* of a trigger within its job, of a secret, of a job */
    TRIGGER_PER_JOB_MAX = 64, /* of each kind */
    TRIGGER_TOPIC_MAX = 255,
    TRIGGER_FILTER_MAX = 255, /* bytes of an event filter's text */
    TRIGGER_HEADERS_MAX = 32, /* headers that a hook hands on */
    TRIGGER_AFTER_JOBS_MAX = 16,
    TRIGGER_CATCH_UP_MAX = 100, /* missed firings made up for, with catch_up "all" */
};

struct trigger_options;
/* What every trigger begins with. */
struct trigger {
    const char *name; /* given, or its place in the list: "0"; of `after`: the first job's */
    const struct trigger_options *options; /* of "trigger_options" (options.h); NULL: none */
    bool paused;             /* it sets nothing off now: its document or somebody since says so */
    bool paused_by_document; /* (schedules only) */
};

enum trigger_overlap {
    TRIGGER_OVERLAP_ALLOW,
    TRIGGER_OVERLAP_FORBID,  /* not while a run of this schedule is unfinished: counted as missed */
    TRIGGER_OVERLAP_REPLACE, /* the unfinished one is cancelled first */
};
enum trigger_catch_up { TRIGGER_CATCH_UP_NONE, TRIGGER_CATCH_UP_ONE, TRIGGER_CATCH_UP_ALL };

/* There may be a hundred thousand: their texts are of their set, and shared where they are equal.
 */
struct trigger_schedule {
    struct trigger common;
    const char *zone; /* "UTC" by default */
    const char *text; /* the expression as written */
    struct trigger_cron cron;
    enum trigger_overlap overlap;
    enum trigger_catch_up catch_up;
    uint32_t jitter_ms;   /* a firing comes up to this later, the same for all nodes */
    uint64_t deadline_ms; /* how late a firing may start; 0: any */
    int64_t start_us;     /* 0: no bound */
    int64_t end_us;
    uint64_t times; /* firings in all; 0: no bound */
};

struct trigger_hook {
    struct trigger common;
    char name[TRIGGER_NAME_MAX + 1];
    char secret[TRIGGER_NAME_MAX + 1]; /* the secret's name; "" with verify none only */
    struct trigger_hook_rule rule;
    struct trigger_when *when; /* NULL: always. Names: payload, headers, query */
    char **headers;            /* names handed to the run as HOOK_<NAME> */
    size_t headers_len;
};

struct trigger_sensor_def {
    struct trigger common;
    char name[TRIGGER_NAME_MAX + 1];
    char mqtt[TRIGGER_TOPIC_MAX + 1]; /* a topic filter, or "" */
    char node[TRIGGER_NAME_MAX + 1];  /* a reading of the nodes' own, or "" */
    struct trigger_when *when;        /* names: payload, value, topic, node */
    struct trigger_when *rearm;       /* NULL: when `when` holds no longer */
    struct trigger_sensor_rule rule;
    unsigned qos; /* 0 or 1 */
};

struct trigger_event {
    struct trigger common;
    char name[TRIGGER_NAME_MAX + 1];
    char type[TRIGGER_FILTER_MAX + 1]; /* as CloudEvents; `*` at the end: a prefix; "": any */
    char source[TRIGGER_FILTER_MAX + 1];
    char subject[TRIGGER_FILTER_MAX + 1];
    struct trigger_when *when; /* names: payload, event */
};

enum trigger_after_on { TRIGGER_AFTER_SUCCEEDED, TRIGGER_AFTER_FAILED, TRIGGER_AFTER_ENDED };

struct trigger_after {
    struct trigger common;
    char jobs[TRIGGER_AFTER_JOBS_MAX][TRIGGER_NAME_MAX + 1];
    size_t jobs_len; /* over 1: fan-in, all of them */
    enum trigger_after_on on;
    bool payload; /* the output of the one is the payload of the next */
    bool files;   /* with that: the tar file of its results is, in place of the output */
};

/* Every kind of trigger: its number, its member of "triggers" in a document, the struct of one. A
 * new kind is a line here, and a file of its own that defines its row (kind.h). */
#define TRIGGER_KINDS(KIND) \
    KIND(TRIGGER_SCHEDULES, schedules, trigger_schedule) \
    KIND(TRIGGER_HOOKS, hooks, trigger_hook) \
    KIND(TRIGGER_SENSORS, sensors, trigger_sensor_def) \
    KIND(TRIGGER_EVENTS, events, trigger_event) \
    KIND(TRIGGER_AFTER, after, trigger_after)

enum trigger_kind_number {
#define NUMBER(number, list, type) number,
    TRIGGER_KINDS(NUMBER)
#undef NUMBER
        TRIGGER_KINDS_LEN
};

struct trigger_kind;
struct trigger_list {
    void *items; /* each begins with struct trigger */
    size_t len;
    size_t size; /* of one */
};

/* Counted: a document's triggers are looked at in several places, and kept once. */
struct trigger_set {
    unsigned refs;
    const struct trigger_kind *const *kinds; /* by number */
    char *schedule_texts;
    struct trigger_options *options; /* of all that have some */
    size_t options_len;
    union {
        struct trigger_list lists[TRIGGER_KINDS_LEN]; /* by the kind's number */
        /* The same by name: hooks, hooks_len, and so on. */
        struct {
#define LIST(number, list, type) \
    struct type *list; \
    size_t list##_len, list##_size;
            TRIGGER_KINDS(LIST)
#undef LIST
        };
    };
};

enum { TRIGGER_PROBLEMS_MAX = 16 };
struct trigger_problem {
    char field[112]; /* "triggers.schedules[0].cron" */
    char detail[256];
};
struct trigger_problems {
    size_t n;
    struct trigger_problem items[TRIGGER_PROBLEMS_MAX];
};

/* Reads it. kinds: their rows by number, as long as the set; job: its name, for `H` in cron. 0 and
 * *ret, with one reference; -EINVAL and *problems (never empty then); -ENOMEM. Zones are checked by
 * form only: whoever has the zoneinfo looks them up (sys_zone.h). */
int trigger_set_parse(const struct trigger_kind *const *kinds, const struct json *triggers,
                      struct str job, struct trigger_set **ret, struct trigger_problems *problems);
/* A set of this one schedule, which no document has; its texts outlive it. NULL: no memory. */
struct trigger_set *trigger_set_of(const struct trigger_schedule *schedule);
struct trigger_set *trigger_set_ref(struct trigger_set *s);   /* returns s */
struct trigger_set *trigger_set_unref(struct trigger_set *s); /* NULL is fine; returns NULL */

/* kind: its number. */
struct trigger *trigger_at(const struct trigger_set *s, size_t kind, size_t i);
/* NULL: there is none of that name; s may be NULL, too. */
struct trigger *trigger_find(const struct trigger_set *s, size_t kind, struct str name);

/* What `H` of a job's schedules is drawn from; the same on every node. */
uint64_t trigger_hash(struct str job, struct str name);

const char *trigger_after_on_name(enum trigger_after_on v);

/* Does the topic of a message match an MQTT topic filter ('+' one level, '#' the rest; topics that
 * begin with '$' only match filters that do)? */
bool trigger_topic_matches(struct str filter, struct str topic);
/* What stands in the topic where the filter that it matches has '+' or '#'. The number, at most
 * max. */
size_t trigger_topic_wildcards(struct str filter, struct str topic, struct str *ret, size_t max);
/* MQTT 3.1.1 section 4.7: -EINVAL with the reason. */
int trigger_topic_check(struct str filter, struct err *e);

#endif
