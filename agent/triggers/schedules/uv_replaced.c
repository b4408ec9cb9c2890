/* Schedules whose runs `overlap: replace` cancels again and again. The row "JOB/replaced:ID" counts
 * the runs that were replaced since a run ended by itself. The rows are TABLE_FIRED rows, so
 * uv_last.c deletes them with their job. */
#include <stdio.h>

#include "agent/triggers/uv_rows.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/sys/sys.h"

enum { KEY_CAP = TABLE_KEY_MAX + 1, ROW_MAX = 256, LISTED_FROM = 2 };

struct replaced {
    uint64_t count;
    int64_t at_us;           /* when the count reached LISTED_FROM */
    char run[ULID_TEXT_CAP]; /* the run that was replaced last */
};

static struct replaced read_replaced_row(const struct node *n, const char *job, const char *id,
                                         char key[KEY_CAP])
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct replaced r = { .count = 0 };
    struct table_row_view row;

    (void)snprintf(key, KEY_CAP, "%s/replaced:%s", job, id);
    if (table_get(table_core(n->table), TABLE_FIRED, STR(""), str_of(key), &row) &&
        json_parse(row.value.p, row.value.n, NULL, &doc, NULL) == 0) {
        r.count = json_count(json_root(doc), "count");
        r.at_us = (int64_t)json_count(json_root(doc), "at_us");
        (void)str_copy(r.run, sizeof r.run, json_slice(json_root(doc), "run"));
    }
    return r;
}

void triggers_count_replaced_run(struct node *n, const char *job, const char *id, struct ulid run)
{
    AUTO_BUF struct buf value = BUF_INIT(ROW_MAX);
    char key[KEY_CAP];
    struct json_w w;
    const struct replaced r = read_replaced_row(n, job, id, key);

    json_w_begin(&w, &value);
    json_kv_u64(&w, "count", r.count + 1);
    /* Further replacements keep the problem's time, so that one acknowledgement covers them all. */
    json_kv_int(&w, "at_us", r.count < LISTED_FROM ? sys_wall_us() : r.at_us);
    json_kv_ulid(&w, "run", run);
    json_w_end(&w);
    (void)triggers_write_row(n, TABLE_FIRED, str_of(key), buf_str(&value), NULL, NULL, NULL);
}

void triggers_clear_replaced_runs(struct node *n, const char *job, const char *id)
{
    char key[KEY_CAP];

    if (read_replaced_row(n, job, id, key).count != 0) {
        (void)table_remove(n->table, TABLE_FIRED, str_of(key), NULL, NULL, NULL);
    }
}

void triggers_report_replaced_runs(const struct triggers_one *t, const struct problem_sink *sink)
{
    char key[KEY_CAP];
    const struct replaced r = read_replaced_row(t->node, t->job->name, t->common->id, key);
    const struct problem p = { PROBLEM_SCHEDULE_REPLACED, .subject = str_of(t->job->name),
                               .part = str_of(t->common->name), .id = str_of(r.run),
                               .at_us = r.at_us };

    if (r.count >= LISTED_FROM) {
        problem_report(sink, p,
                       "%s does not finish: its schedule %s has replaced %llu runs in a row",
                       t->job->name, t->common->name, (unsigned long long)r.count);
    }
}
