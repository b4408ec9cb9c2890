/*
 * identity - which trigger of a job's new revision continues which trigger of the old revision.
 * Pure.
 *
 * All state of a trigger is keyed by its id. The ids are stored in the job's document, as
 *
 *   "trigger_ids": {"schedules": [{"id": "0", "created_us": …, "anchor_us": …, …}], "hooks": […]}
 *
 * Without that member, a trigger's id is its name (for `after`, its index), and its times count
 * from the revision. So state that release 0.4.0 has stored under those names needs no migration.
 */
#ifndef AGENT_TRIGGERS_IDENTITY_H
#define AGENT_TRIGGERS_IDENTITY_H

#include "agent/triggers/triggers.h"

/* Gives the set's triggers their ids and times. ids is "trigger_ids", or NULL; the other
 * arguments are the job's. */
void trigger_ids_read(struct trigger_set *set, struct str job, const struct json *ids,
                      int64_t created_us, int64_t applied_us, struct trigger_origin origin);
/* Is a run or a pause that names this trigger from an earlier trigger, which is deleted? */
bool trigger_is_from_predecessor(struct trigger_origin of, struct trigger_origin trigger);

struct node;
struct trigger_revision {
    const struct json *triggers;   /* the member "triggers" of the document */
    const struct trigger_set *set; /* the same, parsed, with options and ids */
    int64_t applied_us;
    bool can_keep_sessions; /* edited sensors keep their MQTT sessions; 0.6.0 would not follow */
    /* Counts all times at which a schedule of the old revision was due. May be NULL. */
    uint64_t (*count_times)(const struct node *n, const char *job, const struct trigger_schedule *s,
                            int64_t until_us);
    const struct node *node;
    const char *job;
};
/* Matches the triggers of two revisions, and writes "trigger_ids" for the new revision, whose set
 * has the default ids. Lack of memory shows as the buffer's sticky error. */
void trigger_ids_write(const struct trigger_revision *old, const struct trigger_revision *now,
                       struct buf *out);

/* Finds a trigger by kind and id. Returns NULL if there is none, or if s is NULL. */
struct trigger *trigger_find_by_id(const struct trigger_set *s, size_t kind, struct str id);

#endif
