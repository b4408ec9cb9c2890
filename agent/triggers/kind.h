/*
 * kind - the interface of a kind of trigger: how it is parsed from a job's document, and what a
 * node does with it.
 *
 * TRIGGER_KINDS (triggers.h) names every kind. Each kind's source file defines a struct
 * trigger_kind. Parsing, listing, naming, pausing, testing and indexing use only that struct, so
 * a new kind needs one line in TRIGGER_KINDS and one source file.
 */
#ifndef AGENT_TRIGGERS_KIND_H
#define AGENT_TRIGGERS_KIND_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/triggers/triggers.h"
#include "common/err.h"
#include "common/json.h"

struct job_problems;
struct node;
struct triggers_one;
struct triggers_input;
struct trigger_doc;
struct trigger_entry;

/* A function pointer may be NULL only where its comment says so. `item` points to the kind's own
 * struct, which begins with struct trigger. */
struct trigger_kind {
    /* For example "hook". It appears in lists, in JOB/KIND/NAME and in rows of the shared table, so
     * it must never change. */
    const char *name;
    size_t size;    /* size of the kind's struct */
    size_t name_at; /* offset of the name (TRIGGER_NAME_MAX + 1 bytes) in that struct */
    bool unnamed;   /* triggers of this kind have no "name" in the document */
    unsigned run;   /* the enum run_trigger that is recorded in runs started by this kind */

    /* Parses one trigger of a job document into item, the kind's own struct. */
    void (*read)(struct trigger_doc *d, const struct json *v, void *item);
    /* Converts the set's parsed triggers of this kind to their final form. Called after all
     * triggers were parsed without a problem. May be NULL. */
    void (*pack)(struct trigger_set *set);
    /* Frees what read() has allocated. May be NULL. */
    void (*forget)(void *item);
    /* Adds the problems of a document that only a running node can detect. May be NULL. */
    void (*check)(struct node *n, const char *job, const struct trigger_set *set,
                  struct job_problems *problems);

    /* The kind's per-node state, if any: own_size zeroed bytes. start() initializes the state (0 or
     * -Exxx), close() closes its connections, and release() frees its contents. Each function may
     * be NULL. */
    size_t own_size;
    int (*start)(struct node *n, void *own, struct err *e);
    void (*close)(void *own);
    void (*release)(void *own);
    /* Called once all job documents are loaded; firing may begin. May be NULL. */
    void (*loaded)(struct node *n);
    /* Called after loaded(), whenever the node's state has changed. May be NULL. */
    void (*fitness)(struct node *n);
    /* Called when a job's triggers were applied, paused or resumed. before: the replaced triggers,
     * or NULL. now: NULL when the job was deleted. May be NULL for a kind that looks its triggers
     * up only when something happens.
     */
    void (*changed)(struct node *n, const struct trigger_entry *before,
                    const struct trigger_entry *now);
    /* Returns the k-th string under which the trigger is indexed, such as a topic filter or an
     * event type, or NULL after the last. *ret_pattern says whether the string is a pattern. */
    const char *(*text)(const void *item, size_t k, bool *ret_pattern);
    /* Writes the trigger's JSON members for the API's list of triggers, after "job", "kind" and
     * "name". */
    void (*list)(const struct triggers_one *t, struct json_w *w);
    /* Writes whether the input would fire the trigger, using triggers_write_test_result(). */
    void (*test)(const struct triggers_one *t, const struct triggers_input *in, struct json_w *w);
};

/* ---- helpers for read() ---- */

/* Records a problem with a member of the current trigger; "" means the trigger as a whole. */
void trigger_doc_add_problem(struct trigger_doc *d, const char *member, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
void trigger_doc_reject_field(struct trigger_doc *d, const struct json *m);
/* Each of these parses the JSON member m, and records a problem if it is invalid. */
void trigger_doc_read_name(struct trigger_doc *d, const struct json *m, const char *member,
                           char dst[TRIGGER_NAME_MAX + 1]);
void trigger_doc_read_text(struct trigger_doc *d, const struct json *m, const char *member,
                           char *dst, size_t cap);
void trigger_doc_read_duration(struct trigger_doc *d, const struct json *m, const char *member,
                               uint64_t min_ms, uint64_t max_ms, uint64_t *ret_ms);
/* Compiles a condition. names: the NULL-terminated list of variables that it may use. */
void trigger_doc_read_condition(struct trigger_doc *d, const struct json *m, const char *member,
                                const char *const *names, struct trigger_when **ret);

/* ---- parsers of the kinds, in triggers.c ---- */

/* A schedule during parsing. trigger_compact_schedules() turns it into a struct trigger_schedule
 * whose strings are owned by the set. */
struct trigger_draft {
    struct trigger_schedule s;
    char name[TRIGGER_NAME_MAX + 1];
    char zone[TRIGGER_ZONE_NAME_MAX + 1];
    char text[TRIGGER_CRON_TEXT_MAX + 1];
};
void trigger_read_schedule(struct trigger_doc *d, const struct json *v, void *item);
void trigger_compact_schedules(struct trigger_set *set);
void trigger_read_hook(struct trigger_doc *d, const struct json *v, void *item);
void trigger_free_hook_fields(void *item);
void trigger_read_sensor(struct trigger_doc *d, const struct json *v, void *item);
void trigger_free_sensor_fields(void *item);
void trigger_read_event(struct trigger_doc *d, const struct json *v, void *item);
void trigger_free_event_fields(void *item);
void trigger_read_after_trigger(struct trigger_doc *d, const struct json *v, void *item);
void trigger_free_after_trigger_fields(void *item);

#endif
