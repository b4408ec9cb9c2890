/*
 * triggers - the ways to start a job other than a direct call: schedules, web hooks, sensors,
 * events, and the end of other jobs.
 *
 * This header has the member "triggers" of a job's document, validated and compiled. Pure. See
 * also kind.h (the interface of a kind of trigger), cron.h and zone.h (times), when.h (conditions),
 * sensor.h (edge detection), hook.h (verifying senders), cloudevent.h (events) and plan.h (which
 * schedule fires next).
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
    TRIGGER_NAME_MAX = 63,    /* length of the name of a trigger, secret or job */
    TRIGGER_PER_JOB_MAX = 64, /* triggers of each kind in one job */
    TRIGGER_TOPIC_MAX = 255,
    TRIGGER_JOINED_CAP = 2 * TRIGGER_TOPIC_MAX + 4, /* a join can turn each empty level into '+' */
    TRIGGER_FILTER_MAX = 255,                       /* bytes of an event filter's text */
    TRIGGER_HEADERS_MAX = 32,                       /* headers that a hook passes to its run */
    TRIGGER_AFTER_JOBS_MAX = 16,
    TRIGGER_CATCH_UP_MAX = 100, /* most missed firings that catch_up "all" makes up for */
};

/* The job and the revision that created a trigger, a run or a pause. 0: unknown, as by 0.6.0. */
struct trigger_origin {
    uint32_t incarnation; /* job_get_incarnation() */
    uint32_t revision;
};

struct trigger_options;
/* The first member of every kind's trigger struct. */
struct trigger {
    /* The name from the document, or else the trigger's index in its list ("0"). An `after` trigger
     * has the name of the first job that it waits for. */
    const char *name;
    const char *id; /* keys the trigger's state, and stays the same through edits (identity.h) */
    int64_t created_us; /* tells the trigger from a deleted one that had its id */
    struct trigger_origin origin;
    int64_t resumed_us;                    /* when it was last resumed through the API; 0: never */
    const struct trigger_options *options; /* from "trigger_options" (options.h); NULL: none */
    bool paused;             /* starts no runs now: paused in the document or through the API */
    bool paused_by_document; /* the document has "paused"; schedules only */
};

enum trigger_overlap {
    TRIGGER_OVERLAP_ALLOW,
    TRIGGER_OVERLAP_FORBID,  /* skip while the previous run is unfinished */
    TRIGGER_OVERLAP_REPLACE, /* cancel the unfinished previous run first */
};
enum trigger_catch_up { TRIGGER_CATCH_UP_NONE, TRIGGER_CATCH_UP_ONE, TRIGGER_CATCH_UP_ALL };

/* A trigger that fires at given times. A node may hold a hundred thousand, so their strings are
 * stored in the trigger_set, where equal ones are shared. */
struct trigger_schedule {
    struct trigger common;
    const char *zone; /* "UTC" by default */
    const char *text; /* the expression as written */
    struct trigger_cron cron;
    enum trigger_overlap overlap;
    bool overlap_of_pipeline; /* a run counts as unfinished while its pipeline runs */
    enum trigger_catch_up catch_up;
    uint32_t jitter_ms;   /* maximum delay of a firing; all nodes compute the same delay */
    uint64_t deadline_ms; /* how late a firing may start; 0: TRIGGER_PLAN_LATE_MS */
    int64_t start_us;     /* 0: no bound */
    int64_t end_us;
    int64_t anchor_us;      /* an interval without start_at counts from here */
    int64_t since_us;       /* only later times are due */
    uint64_t earlier_times; /* that were due up to since_us, by earlier revisions */
    uint64_t times;         /* run_times: the total number of firings; 0: no limit */
};

struct trigger_hook {
    struct trigger common;
    char name[TRIGGER_NAME_MAX + 1];
    char secret[TRIGGER_NAME_MAX + 1]; /* the secret's name; "" only with verify "none" */
    struct trigger_hook_rule rule;
    struct trigger_when *when; /* NULL: always. Its variables: payload, headers, query */
    char **headers;            /* names of the headers that the run gets as HOOK_<NAME> */
    size_t headers_len;
};

/* The topics of a filter, and the MQTT session that has them. */
struct trigger_sensor_source {
    char filter[TRIGGER_TOPIC_MAX + 1];
    char session[TRIGGER_TOPIC_MAX + 1];
};

struct trigger_sensor_def {
    struct trigger common;
    char name[TRIGGER_NAME_MAX + 1];
    char mqtt[TRIGGER_TOPIC_MAX + 1]; /* a topic filter, or "" */
    /* The name of the sensor's MQTT session, which is a topic filter: the sensor's own, or one that
     * its job had before an edit. */
    char session[TRIGGER_TOPIC_MAX + 1];
    /* After an edit has merged sensors: a topic comes from the first of these that matches it. */
    struct trigger_sensor_source *merged;
    size_t merged_len;
    char node[TRIGGER_NAME_MAX + 1]; /* name of a node's measurement, such as "load1", or "" */
    struct trigger_when *when;       /* its variables: payload, value, topic, node */
    struct trigger_when *rearm;      /* lets the sensor fire again; NULL: once `when` is false */
    struct trigger_sensor_rule rule;
    unsigned qos; /* 0 or 1 */
};

struct trigger_event {
    struct trigger common;
    char name[TRIGGER_NAME_MAX + 1];
    /* the event's type; a trailing `*` makes it a prefix; "": any */
    char type[TRIGGER_FILTER_MAX + 1];
    char source[TRIGGER_FILTER_MAX + 1];
    char subject[TRIGGER_FILTER_MAX + 1];
    struct trigger_when *when; /* its variables: payload, event */
};

enum trigger_after_on {
    TRIGGER_AFTER_SUCCEEDED,
    TRIGGER_AFTER_FAILED,
    TRIGGER_AFTER_ENDED,
    TRIGGER_AFTER_MISSED
};

struct batch_rules;
struct trigger_after {
    struct trigger common;
    char jobs[TRIGGER_AFTER_JOBS_MAX][TRIGGER_NAME_MAX + 1];
    size_t jobs_len; /* more than 1 is a fan-in, which waits for all of the jobs */
    uint32_t place;  /* common.id as a number */
    uint8_t rows[TRIGGER_AFTER_JOBS_MAX]; /* each job's index before any edit changed their order */
    enum trigger_after_on on;
    bool of_pipeline; /* it waits for the end of the pipeline whose root is a run of jobs[0] */
    bool payload;     /* the preceding run's output becomes the payload */
    bool files;       /* with `payload`: pass the tar file of its results instead of the output */
    bool json;        /* with `payload`: the outputs must be JSON, and become one JSON value */
    bool each;        /* with `payload`: start a batch, with a run for each line, file or item */
    bool refuses_rounds;       /* ends from outside a join's pipeline do not count */
    struct batch_rules *batch; /* with `each`; NULL: no rules */
    struct trigger_when *when; /* NULL: always. Its variables: payload, run */
};

/* Every kind of trigger, with its enum constant, its member of "triggers" in a document, and its
 * struct. A new kind needs a line here and a source file that defines its struct trigger_kind
 * (kind.h). */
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
    void *items; /* each item begins with struct trigger */
    size_t len;
    size_t size; /* bytes per item */
};

/* All triggers of one job document. Reference-counted, because several modules share the set. */
struct trigger_set {
    unsigned refs;
    const struct trigger_kind *const *kinds; /* indexed by enum trigger_kind_number */
    char *schedule_texts, *id_texts;
    struct trigger_options *options; /* an array, for the triggers that have options */
    size_t options_len;
    union {
        struct trigger_list lists[TRIGGER_KINDS_LEN]; /* indexed by enum trigger_kind_number */
        /* The same lists as typed members: hooks, hooks_len, and so on. */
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

/* Parses a document's "triggers". kinds is indexed by kind number and must outlive the set. job is
 * the job's name, which seeds `H` in cron expressions. Returns 0 and *ret with one reference,
 * -EINVAL with at least one entry in *problems. Zone names are only checked for syntax; the caller
 * looks them up (sys_zone.h). */
int trigger_parse_set(const struct trigger_kind *const *kinds, const struct json *triggers,
                      struct str job, struct trigger_set **ret, struct trigger_problems *problems);
/* Makes a set of one schedule that belongs to no document. The schedule's strings must outlive the
 * set. */
struct trigger_set *trigger_make_single_schedule_set(const struct trigger_schedule *schedule);
struct trigger_set *trigger_set_ref(struct trigger_set *s);   /* returns s */
struct trigger_set *trigger_set_unref(struct trigger_set *s); /* NULL is fine; returns NULL */

/* Returns the i-th trigger of a kind (enum trigger_kind_number). */
struct trigger *trigger_get_by_index(const struct trigger_set *s, size_t kind, size_t i);
/* Finds a trigger by kind and name. Returns NULL if there is none, or if s is NULL. */
struct trigger *trigger_find(const struct trigger_set *s, size_t kind, struct str name);

/* The hash of a job's and a schedule's name that seeds `H` in cron expressions. It is the same on
 * every node. */
uint64_t trigger_hash_schedule_name(struct str job, struct str name);

const char *trigger_after_get_outcome_name(enum trigger_after_on v);
/* Returns a copy of a->when that outlives the document. */
struct trigger_when *trigger_after_copy_condition(const struct trigger_after *a);

/* Does the topic of a message match an MQTT topic filter ('+' one level, '#' the rest; topics that
 * begin with '$' only match filters that do)? */
bool trigger_topic_matches(struct str filter, struct str topic);
/* Returns the session from which the sensor takes that topic's messages. */
const char *trigger_find_topic_session(const struct trigger_sensor_def *s, struct str topic);
/* Returns the sensor's sessions for k = 0, 1, …, and then NULL. A session may come twice. */
const char *trigger_get_sensor_session(const struct trigger_sensor_def *s, size_t k);
/* Can a topic match both filters? If so, dst gets the narrowest filter that covers both. */
bool trigger_join_topic_filters(struct str a, struct str b, char dst[TRIGGER_JOINED_CAP]);
/* For a topic that matches the filter, stores the parts of the topic that the filter's '+' and '#'
 * stand for. Returns their number, at most max. */
size_t trigger_extract_topic_wildcards(struct str filter, struct str topic, struct str *ret,
                                       size_t max);
/* Validates a topic filter (MQTT 3.1.1, section 4.7). Returns 0, or -EINVAL with the reason. */
int trigger_check_topic_filter(struct str filter, struct err *e);

#endif
