/*
 * kind - what one kind of trigger is: how a job's document says it, and what a node does with it.
 *
 * TRIGGER_KINDS (triggers.h) names every kind. The file of a kind has its row, a struct
 * trigger_kind; documents, lists, names, pausing, tests and the index go by the rows alone. So a
 * new kind is a line in TRIGGER_KINDS and a file of its own.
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

/* Functions may be NULL where a comment says what that means. `item` is the kind's own struct,
 * which begins with struct trigger. */
struct trigger_kind {
    /* "hook": in lists, in JOB/KIND/NAME and in rows of the shared table. Never renamed. */
    const char *name;
    size_t size;    /* of the kind's struct */
    size_t name_at; /* where that has its name, in TRIGGER_NAME_MAX + 1 bytes */
    bool unnamed;   /* its document has no member "name" */
    unsigned run;   /* enum run_trigger: what a run says that it was set off by */

    /* Reads one from a document. */
    void (*read)(struct trigger_doc *d, const struct json *v, void *item);
    /* After all were read, without a problem. False: no memory. NULL: there is nothing to do. */
    bool (*pack)(struct trigger_set *set);
    /* Frees what read() has allocated. NULL: nothing. */
    void (*forget)(void *item);
    /* Adds what only a node can find wrong with a document. NULL: nothing. */
    void (*check)(struct node *n, const char *job, const struct trigger_set *set,
                  struct job_problems *problems);

    /* The state that the kind has on a node, if any: so many bytes, zeroed; what makes it (0 or
     * -Exxx), closes its connections, and empties it. Each function may be NULL. */
    size_t own_size;
    int (*start)(struct node *n, void *own, struct err *e);
    void (*close)(void *own);
    void (*release)(void *own);
    /* All documents were read: it may fire. NULL: it needs not know. */
    void (*loaded)(struct node *n);
    /* A job's triggers were applied or paused, or go on. before: those that were replaced, or NULL;
     * now: NULL when the job is gone; resumed_us: when each of this kind went on last. NULL: the
     * kind looks at the documents when something happens. */
    void (*changed)(struct node *n, const struct trigger_entry *before,
                    const struct trigger_entry *now, const int64_t *resumed_us);
    /* The k-th text that the index finds it by, which may be a pattern; NULL: there are no more. */
    const char *(*text)(const void *item, size_t k, bool *ret_pattern);
    /* Writes its members in a list, behind job, kind and name. */
    void (*list)(const struct triggers_one *t, struct json_w *w);
    /* Writes whether this input would set it off: triggers_verdict(). */
    void (*test)(const struct triggers_one *t, const struct triggers_input *in, struct json_w *w);
};

/* ---- for read() ---- */

/* Something is wrong with that member ("": with the whole). */
void trigger_doc_problem(struct trigger_doc *d, const char *member, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
void trigger_doc_unknown(struct trigger_doc *d, const struct json *m);
/* Each reads the member m; what is wrong with it becomes a problem. */
void trigger_doc_name(struct trigger_doc *d, const struct json *m, const char *member,
                      char dst[TRIGGER_NAME_MAX + 1]);
void trigger_doc_text(struct trigger_doc *d, const struct json *m, const char *member, char *dst,
                      size_t cap);
void trigger_doc_duration(struct trigger_doc *d, const struct json *m, const char *member,
                          uint64_t min_ms, uint64_t max_ms, uint64_t *ret_ms);
/* A condition; names: what it may speak of, NULL at the end. */
void trigger_doc_when(struct trigger_doc *d, const struct json *m, const char *member,
                      const char *const *names, struct trigger_when **ret);

/* ---- the kinds that triggers.c reads ---- */

/* A schedule while its document is read; trigger_pack_schedules() makes a struct trigger_schedule
 * of it, whose texts are the set's. */
struct trigger_draft {
    struct trigger_schedule s;
    char name[TRIGGER_NAME_MAX + 1];
    char zone[TRIGGER_ZONE_NAME_MAX + 1];
    char text[TRIGGER_CRON_TEXT_MAX + 1];
};
void trigger_read_schedule(struct trigger_doc *d, const struct json *v, void *item);
bool trigger_pack_schedules(struct trigger_set *set);
void trigger_read_hook(struct trigger_doc *d, const struct json *v, void *item);
void trigger_forget_hook(void *item);
void trigger_read_sensor(struct trigger_doc *d, const struct json *v, void *item);
void trigger_forget_sensor(void *item);
void trigger_read_event(struct trigger_doc *d, const struct json *v, void *item);
void trigger_forget_event(void *item);
void trigger_read_after(struct trigger_doc *d, const struct json *v, void *item);

#endif
