/* Acknowledged problems. The row "JOB/ack:CODE" has the time up to which the job's problems of that
 * code are acknowledged. The rows are TABLE_FIRED rows, so they are deleted with their job. */
#include <errno.h>
#include <stdio.h>

#include "agent/node/problems/uv_list.h"
#include "agent/node/uv_node_internal.h"
#include "agent/triggers/uv_rows.h"

enum { KEY_CAP = TABLE_KEY_MAX + 1 };

struct acknowledgement {
    int64_t until_us; /* 0: there is no row */
    int64_t written_ms;
};

static struct acknowledgement read_acknowledgement(const struct node *n, struct str job,
                                                   enum problem_code code, char key[KEY_CAP])
{
    struct acknowledgement a = { .until_us = 0 };
    struct table_row_view row;

    (void)snprintf(key, KEY_CAP, "%.*s/ack:%s", STR_ARG(job), problem_code_name(code));
    if (table_get(table_core(n->table), TABLE_FIRED, STR(""), str_of(key), &row)) {
        (void)time_parse(row.value, &a.until_us);
        a.written_ms = row.written_ms;
    }
    return a;
}

bool node_is_problem_acknowledged(const struct node *n, const struct problem *p)
{
    char key[KEY_CAP];

    if (!problem_can_be_acknowledged(p->code)) {
        return false;
    }
    const struct acknowledgement a = read_acknowledgement(n, p->subject, p->code, key);
    /* A time in the future, as from a wrong clock, must not hide what happens meanwhile. */
    return p->at_us == a.until_us || (p->at_us < a.until_us && p->at_us / 1000 <= a.written_ms);
}

void node_acknowledge_problem(struct node *n, struct str job, enum problem_code code,
                              int64_t until_us, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    char key[KEY_CAP];
    struct err e = { 0 };

    if (!table_get(table_core(n->table), TABLE_JOB, STR(""), job, NULL)) {
        query_refuse(q, ANSWER_UNKNOWN_JOB, "there is no job '%.*s'", STR_ARG(job));
        return;
    }
    if (code == PROBLEM_JOB_FAILED && str_copy(key, sizeof key, job) == 0) {
        callbacks_chat_clear_failure_state(n, key);
    }
    const int64_t before_us = read_acknowledgement(n, job, code, key).until_us;
    int rc = triggers_write_row(n, TABLE_FIRED, str_of(key),
                                str_of(TIME_TEXT(until_us > before_us ? until_us : before_us)),
                                NULL, NULL, &e);
    if (rc == 0 && (rc = table_confirm(n->table, query_written, q)) != 0) {
        (void)err_set(&e, rc, "cannot confirm the acknowledgement with the members");
    }
    if (rc != 0) { /* Pool: shared by prefix. */
        query_refuse(q, rc == -EDQUOT || rc == -E2BIG ? ANSWER_QUEUE_FULL : ANSWER_INTERNAL, "%s",
                     err_text(&e));
    }
}
