/*
 * uv_triggers_internal - what the files about triggers share. From the bottom up:
 *
 *   uv_index.c                   which triggers there are, by name and by what concerns them
 *   uv_plain.c                   schedules as every release reads them
 *   uv_pause.c                   which of them are paused
 *   uv_ask.c                     list, test, fire
 *   uv_unparsable.c                 sensors that can make nothing of what comes
 *   uv_deliveries.c              web hooks that came, and what became of them
 *   uv_arrivals.c                web hooks that become runs, once
 *   uv_schedules.c, uv_hooks.c (hooks and events), uv_sensors.c, uv_after.c, uv_fan.c
 *                                each with the rows of its kinds (kind.h)
 *   uv_triggers.c                the table of kinds; documents; start and end
 */
#ifndef AGENT_TRIGGERS_UV_TRIGGERS_INTERNAL_H
#define AGENT_TRIGGERS_UV_TRIGGERS_INTERNAL_H

#include "agent/base/files.h"
#include "agent/cluster/facts.h"
#include "agent/cluster/uv_cluster.h"
#include "agent/jobs/jobs_core.h"
#include "agent/runs/uv_runs.h"
#include "agent/supply/uv_supply.h"
#include "agent/table/uv_table.h"
#include "agent/triggers/kind.h"
#include "agent/triggers/options.h"
#include "agent/triggers/uv_triggers.h"
#include "common/log.h"
#include "common/share.h"

/* The row of each kind: triggers_kind_hooks, and so on. */
#define ROW(number, list, type) extern const struct trigger_kind triggers_kind_##list;
TRIGGER_KINDS(ROW)
#undef ROW
extern const struct trigger_kind *const triggers_kinds[TRIGGER_KINDS_LEN];

/* One trigger of a job, in the group of all of its kind that have the same text: a topic filter, a
 * reading, an event's type, a job that it comes after. */
struct trigger_ref {
    struct list link;            /* trigger_group.refs */
    struct trigger_group *group; /* NULL: not in use */
    struct trigger_entry *entry;
    size_t i; /* in its set's list of that kind */
};
struct trigger_group {
    struct list link; /* trigger_groups.all */
    struct list refs; /* struct trigger_ref */
    struct trigger_groups *groups;
    char *text; /* the map's key, owned */
};
struct trigger_groups {
    struct map map; /* struct trigger_group by text */
    struct list all;
};

/* One job's triggers. */
struct trigger_entry {
    struct list behind;     /* in a walk through jobs after jobs: still to be looked at */
    uint64_t walk;          /* the last one that came here */
    char name[RUN_JOB_CAP]; /* the map's key */
    int64_t anchor_us;      /* when it was applied: @every counts from here */
    struct trigger_set *set;
    struct trigger_ref *refs;
    size_t refs_len;
};

struct triggers {
    struct node *node;
    struct map jobs; /* struct trigger_entry */
    /* By the kind's number, and whether the text is a pattern. */
    struct trigger_groups texts[TRIGGER_KINDS_LEN][2];
    void *own[TRIGGER_KINDS_LEN]; /* the kinds' own states */
    uint64_t walks;
    struct deliveries_adopting *adopting; /* uv_deliveries_run.c; NULL: idle */
    struct scope_timer timer;             /* until the documents are read: the next try */
    bool loaded;                          /* they are */
    bool recording; /* this node writes a row of TABLE_SCHEDULE: it knows what that says */
};

/* -- uv_index.c -- */

void triggers_index_init(struct triggers *t, uint64_t k0, uint64_t k1);
void triggers_index_release(struct triggers *t);
/* The entry's set and name are in place. No memory ends the process, as for all documents. */
void triggers_index_add(struct triggers *t, struct trigger_entry *x);
void triggers_index_drop(struct trigger_entry *x);
/* NULL: the job has no triggers. */
struct trigger_entry *triggers_entry(const struct node *n, struct str job);
/* All triggers of that kind with that text; NULL: there is none. */
const struct trigger_group *triggers_group(const struct node *n, enum trigger_kind_number kind,
                                           bool pattern, const char *text);
/* One trigger, or all of a job. */
struct triggers_one {
    struct node *node;
    const struct trigger_entry *job;
    const struct trigger_kind *kind; /* NULL: all */
    const void *item;                /* the kind's struct, which begins with: */
    const struct trigger *common;
};
/* What "job", "job/name" or "job/kind/name" names. whole: a job's name alone means all of its
 * triggers; else its only one. ANSWER_UNKNOWN_TRIGGER, ANSWER_AMBIGUOUS, ANSWER_STARTING: e says
 * more. */
enum answer_code triggers_resolve(struct node *n, struct str text, bool whole,
                                  struct triggers_one *ret, struct err *e);

/* -- uv_plain.c -- */

/* Writes a document's schedules in the form that every release reads, where there is one. -ENOMEM.
 */
int triggers_plain(struct job *job);

/* -- uv_pause.c -- */

/* Marks what the table says is paused. resumed_us: when each of that kind went on last (0: it was
 * never paused). */
void triggers_pause_apply(const struct node *n, struct trigger_entry *x, size_t kind,
                          int64_t resumed_us[TRIGGER_PER_JOB_MAX]);
/* The job is gone, and what was paused of it. */
void triggers_pause_drop(struct node *n, struct str job);

/* -- uv_ask.c -- */

/* The hash by which a submit is known when it comes again: runs_submit.request_hash. */
void triggers_hash(struct str text, uint8_t ret[32]);
/* Answers instead of a run. */
void triggers_refuse(struct node *n, enum answer_code code, const char *why, answer_run_fn *fn,
                     void *arg);

/* The answer to a test: would it go off, and why (not)? */
void triggers_verdict(struct json_w *w, const struct triggers_one *t, bool would, const char *why);
/* And what each part of its condition met. when may be NULL; payload: why there is none to look
 * into, or NULL. */
void triggers_parts(struct json_w *w, const struct trigger_when *when,
                    const struct json *const *values, const struct err *payload);

/* -- uv_unparsable.c: known is the sensors' -- */

void triggers_unparsable_init(struct map *known, uint64_t k0, uint64_t k1);
void triggers_unparsable_release(struct map *known);
/* A message has come for a sensor. */
void triggers_unparsable_heard(struct map *known, struct node *n, const char *job,
                               const struct trigger_sensor_def *def, struct str topic,
                               const struct json *const *values);
/* The job has other sensors now. */
void triggers_unparsable_forget(struct map *known, struct node *n, const struct trigger_entry *job);
/* Writes the problem of a sensor that has one. */
bool triggers_unparsable_list(const struct triggers_one *t, struct json_w *w);

/* -- uv_arrivals.c -- */

/* What a delivery or an event is known by, when it comes again: "KIND:JOB:NAME:HASH". */
struct str triggers_known_by(char dst[JOB_STORE_KEY_MAX + 1], const char *kind, struct str job,
                             const char *name, struct str id);
struct delivery;
struct deliveries;
/* A genuine web hook that is to set off a run. */
struct triggers_arrival {
    struct delivery *delivery; /* taken over */
    struct str document;       /* overrides */
    struct str event;          /* of a function URL: the payload in place of the body; else empty */
    const struct http1_header *headers;
    size_t headers_len;
    struct trigger_hook_known known;
    bool automatic; /* the sender says that its program has sent it again */
};
/* What is on its way. */
struct triggers_arrivals {
    struct share_pool bytes; /* of bodies: TRIGGERS_ARRIVALS_BYTES_MAX, by their jobs' tenants */
};
enum { TRIGGERS_ARRIVALS_BYTES_MAX = 128 * 1024 * 1024 };
/* The rest is copied. */
void triggers_arrive(struct node *n, const struct triggers_arrival *in, answer_run_fn *fn,
                     void *arg);

/* -- uv_hooks.c -- */

struct deliveries *triggers_hooks_deliveries(const struct node *n);
struct triggers_arrivals *triggers_hooks_arrivals(const struct node *n);

/* -- uv_schedules.c, uv_after.c -- */

/* Has the host other time zones now? Then all schedules are planned by them. */
void triggers_zones_tick(struct node *n);

/* Watches of TABLE_SCHEDULE, for n: last firings, "JOB/SCHEDULE"; ends that are counted,
 * "JOB/after:…". */
table_watch_fn triggers_schedules_row, triggers_after_row;
/* The entries for the outbox of a run that has just ended. Returns how many. */
size_t triggers_after_entries(struct node *n, const struct run *run,
                              struct run_outbox_entry ret[RUN_OUTBOX_FOLLOWERS_MAX + 1]);
/* This node's store has the record: the jobs that its outbox names are started. earlier: an earlier
 * process, or another node, may have done a part of that. */
void triggers_after_take(struct node *n, const struct run *run, bool earlier);
/* Writes a fan-in's row. Jobs that are taken up from now on start when it is durable: otherwise a
 * power cut could leave rows that count this round's ends for the next one. */
int triggers_after_write(struct node *n, struct str key, struct str value, struct err *e);

/* -- uv_fan.c: jobs that come after several -- */

enum { TRIGGERS_KEY_CAP = 128 };
/* An end, and one `after` of a job that waits for it. */
struct triggers_follower {
    char key[TRIGGERS_KEY_CAP]; /* the idempotency key of the run that has to come */
    char job[RUN_JOB_CAP];      /* that has to start */
    uint32_t place;             /* in that job's `after` */
    char prior[RUN_JOB_CAP];    /* the job of the run that has ended */
    struct ulid run;
    uint32_t attempt; /* 0: not known */
    uint32_t user_retries;
    bool succeeded;
};
/* *f has run, attempt, user_retries and succeeded: fills in the rest. */
void triggers_follower_name(const struct trigger_entry *x, size_t place, const char *prior,
                            struct triggers_follower *f);

enum triggers_fan_verdict {
    TRIGGERS_FAN_COUNTED, /* other ends are still missing */
    TRIGGERS_FAN_SURPLUS, /* another end of its job counts, or its round is over */
    TRIGGERS_FAN_START,   /* it was the last: f->key names the run that has to start */
};
/* One of the ends has come. earlier: as for triggers_after_take(). */
enum triggers_fan_verdict triggers_fan_came(struct node *n, const struct trigger_entry *x,
                                            struct triggers_follower *f, bool earlier);
/* The end is known to have been the last of its round: sets f->key. */
void triggers_fan_completed(struct node *n, const struct trigger_entry *x,
                            struct triggers_follower *f);
/* Does the end count in the present round? */
bool triggers_fan_counts(const struct node *n, const struct trigger_entry *x,
                         const struct triggers_follower *f);
/* The fan-in of a row "JOB/after:PLACE:…"; NULL: the row is of none. */
const struct trigger_entry *triggers_fan_of_row(const struct node *n, struct str key,
                                                size_t *ret_place);
/* Have all jobs ended, and the latest on this node? Then the next round begins, and the job is to
 * be started for *ret. */
bool triggers_fan_all_came(struct node *n, const struct trigger_entry *x, size_t place,
                           struct triggers_follower *ret);
/* Nobody waits for them any more. */
void triggers_fan_drop(struct node *n, const struct trigger_entry *x, size_t place);

/* -- uv_refused.c -- */
/* A firing was submitted after `tries` earlier tries. error NULL: its run was accepted. */
void triggers_refused_note(struct node *n, const char *job, const char *schedule, unsigned tries,
                           const struct answer_error *error);
/* The member "problem" of a schedule in a list. */
void triggers_refused_list(const struct triggers_one *t, struct json_w *w);
/* In uv_schedules.c: does it exist, and is it not paused? */
bool triggers_schedule_is_active(const struct node *n, struct str job, struct str schedule);

/* -- uv_last.c -- */
/* The member "last" of a trigger in a list, when it has set a run off. */
void triggers_last_write(const struct triggers_one *t, struct json_w *w);

#endif
