/*
 * Schedules whose runs are refused, as when the job's image is gone. The node that fires the
 * schedule writes the reason into the shared table, and deletes the row when a run can start.
 * The rows are TABLE_FIRED rows, so uv_last.c deletes them with their job.
 */
#include <stdio.h>

#include "agent/triggers/uv_triggers_internal.h"

enum { KEY_CAP = TABLE_KEY_MAX + 1 };
#define INFIX "/refused:"

static struct str format_row_key(char dst[KEY_CAP], const char *job, const char *schedule)
{
    (void)snprintf(dst, KEY_CAP, "%s" INFIX "%s", job, schedule);
    return str_of(dst);
}

void triggers_publish_schedule_refusal(struct node *n, const char *job, const char *id,
                                       const char *why)
{
    char key[KEY_CAP];

    (void)format_row_key(key, job, id);
    if (why != NULL) {
        (void)triggers_write_row(n, TABLE_FIRED, str_of(key), str_of(why), NULL, NULL, NULL);
    } else if (table_get(table_core(n->table), TABLE_FIRED, STR(""), str_of(key), NULL)) {
        (void)table_remove(n->table, TABLE_FIRED, str_of(key), NULL, NULL, NULL);
    }
}

void triggers_write_schedule_refusal(const struct triggers_one *t, struct json_w *w)
{
    struct table_row_view row;
    char key[KEY_CAP];

    if (!t->common->paused && table_get(table_core(t->node->table), TABLE_FIRED, STR(""),
                                        format_row_key(key, t->job->name, t->common->id), &row)) {
        json_kv_str(w, "problem", row.value);
    }
}

bool triggers_next_schedule_refusal(const struct node *n, size_t *pos, struct triggers_refused *ret)
{
    struct table_walk walk = { .type = TABLE_FIRED, .at = *pos };
    struct table_row_view row;

    while (table_next(table_core(n->table), &walk, &row)) {
        const ptrdiff_t slash = str_find(row.key, '/');
        const struct str job = str_slice(row.key, 0, slash > 0 ? (size_t)slash : 0);
        const struct str rest = str_slice(row.key, job.n, row.key.n);
        const struct str id = str_slice(rest, sizeof INFIX - 1, rest.n);
        if (!str_starts(rest, INFIX) || !triggers_schedule_is_active(n, job, id)) {
            continue;
        }
        const struct trigger *t = trigger_find_by_id(triggers_find(n, job), TRIGGER_SCHEDULES, id);
        if (t != NULL) {
            *ret = (struct triggers_refused){ job, str_of(t->name), row.value };
            *pos = walk.at;
            return true;
        }
    }
    return false;
}
