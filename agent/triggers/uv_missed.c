/*
 * Publishes missed runs as TABLE_FIRED rows, which uv_last.c deletes with their job:
 *
 *   "JOB/missed:ID"   a schedule's last missed run, for the list of triggers
 *   "JOB/missed"      the job's last missed run, for as long as it is in the list of problems
 */
#include <stdio.h>

#include "agent/triggers/uv_problems.h"
#include "agent/triggers/uv_triggers_internal.h"

enum {
    KEY_CAP = TABLE_KEY_MAX + 1,
    ROW_MAX = 256,
    SHOWN_MS = 10 * 60 * 1000, /* for so long the job's regular runs do not end the problem */
};

static struct str format_missed_run_key(char dst[KEY_CAP], const char *job, const char *id)
{
    (void)snprintf(dst, KEY_CAP, "%s/missed%s%s", job, id[0] != '\0' ? ":" : "", id);
    return str_of(dst);
}

static struct json_doc *read_missed_run_row(const struct node *n, struct str key,
                                            struct table_row_view *row)
{
    struct json_doc *doc = NULL;

    if (table_get(table_core(n->table), TABLE_FIRED, STR(""), key, row)) {
        (void)json_parse(row->value.p, row->value.n, NULL, &doc, NULL);
    }
    return doc;
}

static void publish_missed_run(struct node *n, const struct run *run)
{
    AUTO_BUF struct buf value = BUF_INIT(ROW_MAX);
    const struct run_missed missed = run_read_missed(run);
    char id[RUN_JOB_CAP];
    char key[KEY_CAP];
    struct json_w w;

    json_w_begin(&w, &value);
    json_kv_ulid(&w, "run", run->id);
    run_write_missed(&w, &missed);
    json_w_end(&w);
    (void)triggers_write_row(n, TABLE_FIRED, format_missed_run_key(key, run->job, ""),
                             buf_str(&value), NULL, NULL, NULL);
    if (run->trigger == RUN_TRIGGER_SCHEDULE) {
        (void)triggers_write_row(n, TABLE_FIRED,
                                 format_missed_run_key(key, run->job, run_read_trigger_id(run, id)),
                                 buf_str(&value), NULL, NULL, NULL);
    }
}

/* Ends the job's problem if this run, which has succeeded, was a user's answer to it, or came so
 * much later that the problem has been seen. */
static void clear_problem_after_success(struct node *n, const struct run *run)
{
    static const uint8_t no_hash[sizeof run->request_hash];
    struct table_row_view row;
    char key[KEY_CAP];
    AUTO_JSON struct json_doc *doc =
        read_missed_run_row(n, format_missed_run_key(key, run->job, ""), &row);
    int64_t last_us = 0;

    if (doc == NULL || run->queued_us / 1000 < row.written_ms) {
        return;
    }
    (void)time_parse(json_slice(json_root(doc), "last"), &last_us);
    const bool is_fired_by_hand =
        run->trigger == RUN_TRIGGER_SCHEDULE &&
        (run->scheduled_us <= last_us || memcmp(run->request_hash, no_hash, sizeof no_hash) == 0);
    if (is_fired_by_hand || run->trigger == RUN_TRIGGER_API || run->user_retries != 0 ||
        run->ended_us / 1000 - row.written_ms >= SHOWN_MS) {
        (void)table_remove(n->table, TABLE_FIRED, str_of(key), NULL, NULL, NULL);
    }
}

void triggers_update_missed_run_status(struct node *n, const struct run *run)
{
    if (n->closing || run->job[0] == '\0' || run->debug != RUN_DEBUG_NONE) {
        return;
    }
    if (run->reason == RUN_REASON_MISSED) {
        publish_missed_run(n, run);
    } else if (run->state == RUN_SUCCEEDED) {
        clear_problem_after_success(n, run);
    }
}

void triggers_write_last_missed_run(const struct triggers_one *t, struct json_w *w)
{
    struct table_row_view row;
    char key[KEY_CAP];
    AUTO_JSON struct json_doc *doc =
        read_missed_run_row(t->node, format_missed_run_key(key, t->job->name, t->common->id), &row);

    if (doc != NULL) {
        json_kv_value(w, "last_missed", json_root(doc));
    }
}

void triggers_delete_missed_run_row(struct node *n, const char *job, const char *id)
{
    char key[KEY_CAP];

    (void)table_remove(n->table, TABLE_FIRED, format_missed_run_key(key, job, id), NULL, NULL,
                       NULL);
}

void triggers_report_missed_runs(struct node *n, const struct problem_sink *sink)
{
    struct table_walk walk = { .type = TABLE_FIRED };
    struct table_row_view row;

    while (table_next(table_core(n->table), &walk, &row)) {
        AUTO_JSON struct json_doc *doc = NULL;
        struct problem p = { PROBLEM_SCHEDULE_MISSED, .at_us = row.written_ms * 1000 };
        struct str rest = row.key;
        char text[RUN_DETAIL_CAP];
        if (!str_split(&rest, '/', &p.subject) || !str_eqs(rest, "missed") ||
            !table_get(table_core(n->table), TABLE_JOB, STR(""), p.subject, NULL) ||
            json_parse(row.value.p, row.value.n, NULL, &doc, NULL) != 0) {
            continue;
        }
        p.id = json_slice(json_root(doc), "run");
        run_describe_missed(json_root(doc), text);
        problem_report(sink, p, "%.*s %s", STR_ARG(p.subject), text);
    }
}
