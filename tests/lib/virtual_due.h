/*
 * virtual_due - a model of what triggers owe, which shares no code with them. The clients of
 * virtual_triggers.h record here what they did. At the world's end, due_check() compares that with
 * the stored runs and the list of triggers:
 *
 *   - Each due time, sensor firing, accepted web hook and step is exactly one of: a run, a part of
 *     a missed run's range, or a skip that the user asked for. No other run exists.
 *   - A missed range has the right count, and a fault that explains it.
 *   - A run that could not start says why.
 *   - Every node lists the right `fired`, `missed`, `skipped` and `paused`.
 *
 * A firing is open from its time until the cluster has been healthy for DUE_SETTLE_S. A pause or an
 * edit of the times may skip an open firing, and deleting the trigger may drop it. All times are
 * those of a right wall clock. A schedule fires by its node's clock, so its firings may be early or
 * late by due_get_skew_us().
 */
#ifndef TESTS_LIB_VIRTUAL_DUE_H
#define TESTS_LIB_VIRTUAL_DUE_H

#include "tests/lib/virtual_broker.h"

enum {
    DUE_TRIGGERS_MAX = 64,
    DUE_VERSIONS_MAX = 128,
    DUE_READINGS_MAX = 128,
    DUE_SETTLE_S = 5,
    DUE_KEY_CAP = 32,
};
#define DUE_SECOND_US INT64_C(1000000)

enum due_kind { DUE_SCHEDULE, DUE_SENSOR, DUE_HOOK, DUE_AFTER, DUE_FAN_IN, DUE_THEN };
enum due_on { DUE_ON_SUCCEEDED, DUE_ON_FAILED, DUE_ON_ENDED, DUE_ON_MISSED, DUE_ONS };
enum due_overlap { DUE_ALLOW, DUE_FORBID, DUE_REPLACE };
enum due_catch_up { DUE_NONE, DUE_ONE, DUE_ALL };

/* A trigger as its user wants it. */
struct due_spec {
    enum due_kind kind;
    const char *job;
    bool is_named, is_removed;
    bool is_paused, is_job_paused, is_paused_by_document;
    unsigned position; /* in its list of the document */
    /* A schedule is due at phase_s + n * period_s. An interval gets its phase when it is applied.
     */
    bool is_cron;
    unsigned period_s, phase_s, jitter_s, deadline_s;
    enum due_overlap overlap;
    enum due_catch_up catch_up;
    /* A sensor without a threshold fires for each message. */
    unsigned threshold, for_s, every_s;
    /* The job that `after` or `then` follows. A fan-in waits for "left" and "right". */
    const char *prior;
    enum due_on on;
};

struct due_version {
    struct due_spec spec;
    int64_t asked_us, answered_us; /* it took effect in between */
    uint32_t revision;
};

struct due_reading {
    struct virtual_message message;
    bool is_low;      /* below the sensor's threshold */
    uint64_t exit_us; /* when its reader's process ended, by virtual_now_us() */
    bool is_killed;
    bool was_cut_before_spread; /* a rearming takes a second to reach the other nodes */
};

struct due_trigger {
    unsigned number;
    struct due_spec spec; /* a draft, until it is applied */
    struct due_version versions[DUE_VERSIONS_MAX];
    size_t versions_len;
    struct due_reading readings[DUE_READINGS_MAX];
    unsigned inputs; /* messages or calls so far */
};

struct due_firing {
    const struct due_trigger *trigger;
    char key[DUE_KEY_CAP]; /* the topic, the content type of a call, or the preceding run */
    int64_t at_us;
    bool is_optional; /* the model cannot know whether it was due */
    bool may_skip;
    bool is_ignored; /* a web hook's sender was told that it is paused */
    bool must_skip;
    bool may_be_uncounted; /* a skip was counted by a node that was cut off, in a row that lost */
    /* The owner skipped this end in a pause and was cut off; the next owner handled it again. */
    bool may_be_repeated;
    unsigned runs, ranges;
};

struct due_totals {
    size_t firings, runs, missed, skipped, optional;
};

extern struct due_trigger due_triggers[DUE_TRIGGERS_MAX];
extern size_t due_triggers_len;

void due_begin(void);
int64_t due_now_us(void);
const char *due_kind_name(enum due_kind kind); /* as in the API */
/* Returns the trigger's name in the API, which is valid until the next call. */
const char *due_name(const struct due_trigger *t, const struct due_spec *spec);
/* Records a firing of a web hook. The model derives all others by itself. */
struct due_firing *due_add_firing(const struct due_trigger *t, const char *key, int64_t at_us);
void due_begin_fault(bool lacks_image);
void due_end_fault(void);
void due_note_exit(const struct virtual_host *h, bool is_killed);
void due_note_split(void);
void due_note_run(const struct run *run); /* a node reports a change of the run */
/* Returns the largest error of a node's clock, in whole seconds. */
int64_t due_get_skew_us(void);
/* Has every run ended, and started what follows it? All nodes must be up. */
bool due_is_at_rest(void);
/* Prints each violation, and ends the program if there is one. Schedules have ended at end_us. */
struct due_totals due_check(int64_t end_us);

#endif
