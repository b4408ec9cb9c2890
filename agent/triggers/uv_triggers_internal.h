/*
 * uv_triggers_internal - declarations shared by the uv_*.c files of triggers. Lowest layer first:
 *
 *   uv_index.c                   the index of triggers, by name and by topic, event type or job
 *   uv_plain.c                   rewrites schedules into the form that every release reads
 *   uv_pause.c                   pausing and resuming
 *   uv_ask.c                     list, test and fire, for the API
 *   uv_unparsable.c              sensors whose condition cannot be applied to their messages
 *   uv_deliveries.c              the log of incoming web hooks and their results
 *   uv_arrivals.c                turns a web hook into a run, without duplicates
 *   uv_schedules.c, uv_hooks.c (hooks and events), uv_sensors.c, uv_after.c
 *                                the kinds of triggers (kind.h)
 *   uv_triggers.c                the table of kinds; loading documents; startup and shutdown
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
#include "agent/triggers/after/after.h"
#include "agent/triggers/identity.h"
#include "agent/triggers/kind.h"
#include "agent/triggers/options.h"
#include "agent/triggers/schedules/zone.h"
#include "agent/triggers/uv_rows.h"
#include "agent/triggers/uv_triggers.h"
#include "common/log.h"
#include "common/share.h"

/* Declares the struct trigger_kind of each kind: triggers_kind_hooks, and so on. */
#define ROW(number, list, type) extern const struct trigger_kind triggers_kind_##list;
TRIGGER_KINDS(ROW)
#undef ROW
extern const struct trigger_kind *const triggers_kinds[TRIGGER_KINDS_LEN];

/* An index entry. It links one trigger into the group of all triggers of its kind with the same
 * key: a topic filter, a reading's name, an event type, or the name of a preceding job. */
struct trigger_ref {
    struct list link;            /* in trigger_group.refs */
    struct trigger_group *group; /* NULL: not in use */
    struct trigger_entry *entry;
    size_t i; /* the trigger's index in entry->set's list of its kind */
};
struct trigger_group {
    struct list link; /* in trigger_groups.all */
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
    struct list behind;     /* link in the work list of a search (uv_graph.c) */
    uint64_t walk;          /* number of the last search that visited this job */
    bool is_awaited;        /* during a walk: may the job still get a step in the pipeline? */
    char name[RUN_JOB_CAP]; /* the map's key */
    const char *circle; /* a job after which this one was not started because of a cycle; or NULL */
    int64_t created_us; /* of the job */
    int64_t updated_us; /* of the job's revision */
    struct trigger_origin origin; /* the same revision */
    struct trigger_set *set;
    struct trigger_ref *refs;
    size_t refs_len;
};

struct triggers {
    struct node *node;
    struct triggers *real; /* in a draft (uv_draft.h): the node's own triggers; else NULL */
    struct map jobs;       /* struct trigger_entry by job name */
    /* The index: by kind of trigger, then by whether the indexed text (a topic filter, an event
     * type, …) is a pattern. */
    struct trigger_groups texts[TRIGGER_KINDS_LEN][2];
    void *own[TRIGGER_KINDS_LEN]; /* each kind's per-node state */
    uint64_t walks;
    struct pipelines *pipelines;
    bool is_loading_pipelines;            /* those that were running when the node started */
    struct deliveries_adopting *adopting; /* see uv_deliveries_run.c; NULL: idle */
    struct scope_timer timer;             /* retries loading the job documents */
    bool loaded;                          /* all job documents are loaded */
    struct triggers_row_usage row_usages[TRIGGERS_ROW_USAGES];
};

/* -- uv_index.c -- */

void triggers_index_init(struct triggers *t, uint64_t k0, uint64_t k1);
void triggers_index_release(struct triggers *t);
/* Indexes a job's triggers; x->set and x->name must be set. */
void triggers_index_add_job(struct triggers *t, struct trigger_entry *x);
void triggers_index_remove_job(struct trigger_entry *x);
/* Returns a job's entry, or NULL if the job has no triggers. */
struct trigger_entry *triggers_find_indexed_job(const struct node *n, struct str job);
/* Returns the group of all triggers of that kind with the index key `text`, or NULL if there are
 * none. */
const struct trigger_group *triggers_find_group(const struct node *n, enum trigger_kind_number kind,
                                                bool pattern, const char *text);
/* Refers to one trigger, or to all triggers of a job. */
struct triggers_one {
    struct node *node;
    const struct trigger_entry *job;
    const struct trigger_kind *kind; /* NULL: all triggers of the job */
    const void *item;                /* the kind's struct, which begins with *common */
    const struct trigger *common;
};
/* Looks up "job", "job/name" or "job/kind/name". A job's name alone means all of its triggers if
 * `whole` is set, and otherwise its only trigger. Fails with ANSWER_UNKNOWN_TRIGGER,
 * ANSWER_AMBIGUOUS or ANSWER_STARTING, and a message in e. */
enum answer_code triggers_resolve_name(struct node *n, struct str text, bool whole,
                                       struct triggers_one *ret, struct err *e);

/* Returns what keys the pause and the last run of a trigger whose runs have this enum run_trigger.
 * That is its id, or for `after` the name that it had before any edit changed the order of its
 * jobs. */
static inline const char *triggers_get_table_key(unsigned run, const struct trigger *t)
{
    return run == RUN_TRIGGER_AFTER ? trigger_after_get_job((const struct trigger_after *)t, 0)
                                    : t->id;
}

/* -- uv_plain.c -- */

/* Rewrites a document's schedules into the form that every release reads, where such a form
 * exists. */
void triggers_normalize_schedules(struct job *job);

/* -- uv_pause.c -- */

/* Sets `paused` and resumed_us of the job's triggers of one kind from the shared table. With a
 * `removed` pause row, does so only for the triggers that are newer than that row. */
void triggers_load_paused_flags(const struct node *n, struct trigger_entry *x, size_t kind,
                                const struct table_row_view *removed);
void triggers_delete_trigger_pause(const struct triggers_one *t);
/* Removes the pause rows of a deleted job. */
void triggers_delete_job_pauses(struct node *n, struct str job);

/* -- uv_ask.c -- */

/* Computes runs_submit_args.request_hash, by which a repeated submit is recognised. */
void triggers_hash_request(struct str text, uint8_t ret[32]);
/* Calls fn with an error instead of a run. */
void triggers_refuse_request(struct node *n, enum answer_code code, const char *why,
                             answer_run_fn *fn, void *arg);

/* Writes the result of a test: whether the trigger would fire, and why or why not. */
void triggers_write_test_result(struct json_w *w, const struct triggers_one *t, bool would,
                                const char *why);
/* Writes "parts" of a test's result: the values that each comparison of the condition saw. when may
 * be NULL. unread: see struct trigger_when_work. payload: the error from parsing the payload, or
 * NULL. */
void triggers_write_comparison_results(struct json_w *w, const struct trigger_when *when,
                                       const struct json *const *values, unsigned unread,
                                       const struct err *payload);

/* -- uv_unparsable.c; `known` is a map that uv_sensors.c owns -- */

void triggers_init_parse_problems(struct map *known, uint64_t k0, uint64_t k1);
void triggers_free_parse_problems(struct map *known);
/* Checks whether the sensor's condition can be applied to a message, and writes or removes the
 * shared table's row that reports such a problem. */
void triggers_check_message_parsable(struct map *known, struct node *n, const char *job,
                                     const struct trigger_sensor_def *def, struct str topic,
                                     const struct json *const *values,
                                     struct trigger_when_work *work);
/* Forgets which of a job's sensors got messages that their conditions could not be applied to.
 * Called when the job's document is replaced. */
void triggers_clear_parse_problems(struct map *known, struct node *n,
                                   const struct trigger_entry *job);
/* Writes the sensor's "problem" member. Returns false if it has no problem. */
bool triggers_write_parse_problem(const struct triggers_one *t, struct json_w *w);

/* -- uv_arrivals.c -- */

/* Builds the idempotency key of a delivery or an event: "KIND:JOB:NAME:HASH". */
struct str triggers_make_delivery_key(char dst[JOB_STORE_KEY_MAX + 1], const char *kind,
                                      struct str job, const char *name, struct str id);
struct delivery;
struct deliveries;
/* A verified web hook request that should start a run. */
struct triggers_arrival {
    struct delivery *delivery; /* ownership passes to triggers_submit_delivery() */
    struct str document;       /* the run's overrides, as JSON */
    struct str event; /* for a function URL, the payload to use instead of the body; else empty */
    const struct http1_header *headers;
    size_t headers_len;
    struct trigger_hook_known known;
    struct str identity; /* further bytes that a repeat must share; may be empty */
    bool automatic;      /* the sender marks the request as an automatic retry */
};
/* Accounts for the web hooks whose runs are being submitted. */
struct triggers_arrivals {
    struct share_pool bytes; /* body bytes per tenant; TRIGGERS_ARRIVALS_BYTES_MAX in total */
};
enum { TRIGGERS_ARRIVALS_BYTES_MAX = 128 * 1024 * 1024 };
/* Submits the run for a web hook. Takes ownership of in->delivery and copies the rest. */
void triggers_submit_delivery(struct node *n, const struct triggers_arrival *in, answer_run_fn *fn,
                              void *arg);

/* -- uv_hooks.c -- */

struct deliveries *triggers_get_deliveries(const struct node *n);
struct triggers_arrivals *triggers_get_hook_body_quota(const struct node *n);

/* -- uv_schedules.c, uv_after.c -- */

/* Reloads the host's time zone files that have changed, and replans all schedules if any rules
 * differ. */
void triggers_reload_time_zones(struct node *n);
/* Counts all times at which the schedule was due, whatever became of them. */
uint64_t triggers_count_past_occurrences(const struct node *n, const char *job,
                                         const struct trigger_schedule *s, int64_t until_us);

/* Returns the zone with this name, or else UTC, and then logs an error that names the job. */
const struct trigger_zone *triggers_find_zone_or_utc(const char *job, const char *name);
/* Did the schedule `id` itself fire the run, and not a user by hand? Only then is the run's request
 * hash that of the idempotency key for its planned time. */
bool triggers_is_firing_of_schedule(const struct run *run, struct str id);
/* Is the run from `agent retry --new`, which keeps the planned time of the run that it repeats? */
bool triggers_is_repeat(const struct run *run);
/* Has a user asked for the run's planned time, by firing or repeating it or a run before it? */
bool triggers_is_backfill(const struct run *run);
/* Has the schedule fired, missed or skipped this planned time, as far as this node knows? */
bool triggers_is_schedule_past(const struct node *n, const char *job,
                               const struct trigger_schedule *s, int64_t planned_us);
static inline struct trigger_origin triggers_get_run_origin(const struct run *run)
{
    return (struct trigger_origin){ run->incarnation, run->revision };
}
/* Like runs_find_by_idempotency_key(), for the run that the schedule has fired at that time. Passes
 * over the runs of deleted schedules. */
typedef void triggers_run_fn(void *arg, enum answer_code code, const struct run *run);
void triggers_find_scheduled_run(struct node *n, struct scope *scope, const char *job,
                                 const struct trigger_schedule *s, int64_t planned_us,
                                 triggers_run_fn *fn, void *arg);

/* Watches TABLE_SCHEDULE for schedules' last firings ("JOB/SCHEDULE"), with the node as arg. */
table_watch_fn triggers_on_schedule_row_changed;
enum { TRIGGERS_AFTER_ENTRIES_MAX = RUN_OUTBOX_FOLLOWERS_MAX + 2 };
/* Fills in the outbox entries for the jobs that follow a run that has just ended. Returns their
 * number. */
size_t triggers_after_make_outbox_entries(struct node *n, const struct run *run,
                                          struct run_outbox_entry ret[TRIGGERS_AFTER_ENTRIES_MAX]);
/* Starts the jobs that the run's outbox names. The run's record must be in this node's store.
 * earlier: an earlier agent process or another node may have done part of this work. */
void triggers_after_load_outbox(struct node *n, const struct run *run, bool earlier);
/* See runs_above.restart_step. */
void triggers_after_restart_step(struct node *n, const struct run *step, answer_run_fn *fn,
                                 void *arg);
void triggers_describe_after_trigger(const struct triggers_one *t, struct json_w *w);
void triggers_test_after_trigger(const struct triggers_one *t, const struct triggers_input *in,
                                 struct json_w *w);
/* For `overlap_of: pipeline`: count a schedule's run as unfinished between these two calls. */
void triggers_track_scheduled_pipeline(struct node *n, const struct run *root);
/* has_ended is false if the pipeline goes on at the root's owner, whose turn must then stay. */
void triggers_untrack_scheduled_pipeline(struct node *n, struct ulid root, bool has_ended);
/* An attempt of the run is placed, so the schedule's other runs wait for this run's pipeline. */
void triggers_track_begun_run(struct node *n, const struct run *run);
bool triggers_has_schedule_with_pipeline_rule(const struct node *n, const char *job);
/* Returns false while the root's pipeline, which a retry has reopened, waits for its turn. */
bool triggers_take_turn(struct node *n, struct ulid root);
/* Does the `overlap` of this run's schedule apply to the run's pipeline? */
bool triggers_has_pipeline_overlap_rule(const struct node *n, struct ulid run);
/* See runs_above.is_output_taken. */
bool triggers_has_follower_reading_output(const struct node *n, const char *job, bool files);

enum { TRIGGERS_KEY_CAP = 128 };
/* Pairs the end of a run with one `after` trigger that waits for it. */
struct triggers_follower {
    char key[TRIGGERS_KEY_CAP]; /* the idempotency key of the run to start */
    char job[RUN_JOB_CAP];      /* the job to start */
    uint32_t place;             /* trigger_after.place */
    char prior[RUN_JOB_CAP];    /* the job of the run that has ended */
    struct ulid run;
    uint32_t attempt; /* 0: not known */
    uint32_t user_retries;
    enum trigger_after_on end; /* how that run has ended; never TRIGGER_AFTER_ENDED */
};
/* Fills in f->key, job, place and prior for the trigger of x with that `place`. The
 * caller has set run, attempt, user_retries and end. */
void triggers_fill_follower_identity(const struct trigger_entry *x, size_t place, const char *prior,
                                     struct triggers_follower *f);

/* -- uv_refused.c -- */
/* Publishes why the run of the schedule with this id was refused. NULL removes the reason. */
void triggers_publish_schedule_refusal(struct node *n, const char *job, const char *id,
                                       const char *why);
/* Writes a schedule's "problem" member for a list, if its last run was refused. */
void triggers_write_schedule_refusal(const struct triggers_one *t, struct json_w *w);
/* Does the schedule exist and have a next firing (so it is not paused)? Defined in uv_schedules.c.
 */
bool triggers_schedule_is_active(const struct node *n, struct str job, struct str schedule);

/* -- uv_last.c -- */
/* Returns the last run that the trigger has started, or zero. kind: an enum run_trigger. */
struct ulid triggers_get_last_run(const struct node *n, const char *job, unsigned kind,
                                  const struct trigger *t);
/* Writes a trigger's "last" member for a list, if it has started a run. */
void triggers_write_last_run(const struct triggers_one *t, struct json_w *w);
/* Returns when the trigger last started a run; 0: never. */
int64_t triggers_get_last_run_time_us(const struct triggers_one *t);
/* Counts a firing of a sensor that `every` has suppressed. */
void triggers_count_skipped_firing(struct node *n, const char *job, const struct trigger *t);
/* Counts a skipped firing that has the idempotency key `firing`. It is counted once, even if it
 * recurs after a crash or at another node. */
void triggers_count_skip_once(struct node *n, const char *job, unsigned kind,
                              const struct trigger *t, const char *firing);
/* Takes that count back, if this node has made it, for a step that has started after all. */
void triggers_uncount_skipped_step(struct node *n, const struct triggers_follower *step,
                                   const struct trigger *t);
/* Writes that count as the trigger's "skipped" member for a list. */
void triggers_write_skip_count(const struct triggers_one *t, struct json_w *w);
void triggers_delete_last_run_row(const struct triggers_one *t);
void triggers_delete_skip_count(const struct triggers_one *t);

/* -- uv_missed.c -- */
void triggers_update_missed_run_status(struct node *n, const struct run *run);
/* Writes a schedule's "last_missed" member for a list, if it has had a missed run. */
void triggers_write_last_missed_run(const struct triggers_one *t, struct json_w *w);
void triggers_delete_missed_run_row(struct node *n, const char *job, const char *id);

/* -- schedules/uv_replaced.c; `id` is a schedule's -- */
void triggers_count_replaced_run(struct node *n, const char *job, const char *id, struct ulid run);
void triggers_clear_replaced_runs(struct node *n, const char *job, const char *id);
void triggers_report_replaced_runs(const struct triggers_one *t, const struct problem_sink *sink);

#endif
