/*
 * Whether each job's last run failed, for the whole cluster: the row "JOB/end" of the shared table.
 *
 * A node writes the row when it knows a later end than the row has, unless both are successes. No
 * row counts as a success, so a job that never fails causes no write. Each node compares again
 * when the row changes (uv_success.c), so the latest end wins even if two nodes write at once.
 * A join of rows could not do that, because the latest end may be a success that no row has.
 * Ends are ordered by the shared table's clock, since two machines' clocks may differ by a minute.
 * A success for another past time of a schedule, as in a backfill, does not replace a failure.
 * The row of a success has the failure before it as "former".
 * The rows are TABLE_FIRED rows, so they are deleted with their job.
 */
#include <stdio.h>

#include "agent/cluster/uv_cluster.h"
#include "agent/node/uv_node_internal.h"
#include "agent/runs/retention/uv_delete.h"
#include "agent/triggers/uv_rows.h"
#include "common/sys/sys.h"

enum {
    ROW_MAX = 256,
    AHEAD_US = 60 * 1000 * 1000, /* an end that is further in the future had a wrong clock */
};
#define SUFFIX "/end"

/* Converts the time of an end, which its executor has dated, to the table's clock. */
static int64_t stamp_end(const struct node *n, const struct run *run)
{
    const struct table *t = table_core(n->table);
    const int64_t ahead_us = table_read_comparison(t, str_of(run->node)).heard_ahead_ms * 1000;
    const int64_t now_us = sys_wall_us();
    const int64_t here_us = run->ended_us - ahead_us;

    return (here_us < now_us ? here_us : now_us) + table_clock_lead_ms(t) * 1000;
}

/* An old end keeps its time, since the clocks may have changed; that time is not ahead of the
 * table's. So does any end beside a node of 0.6.0, which would write its own order back. */
struct node_end node_end_from_run(const struct node *n, const struct run *run, bool is_new)
{
    struct node_end end = { .ended_us = run->ended_us,
                            .stamp_us = run->ended_us,
                            .is_new = is_new };

    if (is_new && cluster_supports_protocol(n, PROTOCOL_0_7)) {
        end.stamp_us = stamp_end(n, run);
    }
    if (run->trigger == RUN_TRIGGER_SCHEDULE || run->trigger == RUN_TRIGGER_AFTER) {
        end.planned_us = run->scheduled_us;
    }
    if (run->state == RUN_SUCCEEDED) {
        return end;
    }
    ulid_format(run->id, end.run);
    if (run_is_batch(run)) {
        (void)snprintf(end.how, sizeof end.how, "failed in a batch");
    } else if (run->reason == RUN_REASON_EXIT) {
        (void)snprintf(end.how, sizeof end.how, "failed with exit %d", run->exit_code);
    } else if (run->reason == RUN_REASON_TIMEOUT) {
        (void)snprintf(end.how, sizeof end.how, "timed out");
    } else if (run->reason == RUN_REASON_OOM) {
        (void)snprintf(end.how, sizeof end.how, "ran out of memory");
    } else {
        (void)snprintf(end.how, sizeof end.how, "failed (%s)",
                       run_reason_name((enum run_reason)run->reason));
    }
    return end;
}

static bool is_failure(const struct node_end *end)
{
    return end->run[0] != '\0';
}

bool node_end_supersedes(const struct node *n, const struct node_end *end,
                         const struct node_end *other)
{
    const int64_t limit_us =
        sys_wall_us() + table_clock_off_ms(table_core(n->table)) * 1000 + AHEAD_US;

    if (end->stamp_us > limit_us || other->stamp_us > limit_us) {
        return end->is_new;
    }
    return end->stamp_us > other->stamp_us ||
           (end->stamp_us == other->stamp_us && is_failure(end) && !is_failure(other));
}

/* Whether `end` is a success that leaves the work of `failure` undone: it is for another planned
 * time, which had already passed at that failure. */
static bool leaves_failure_open(const struct node_end *end, const struct node_end *failure)
{
    return !is_failure(end) && failure->planned_us != 0 && end->planned_us != 0 &&
           end->planned_us != failure->planned_us && end->planned_us < failure->ended_us &&
           failure->stamp_us <= end->stamp_us; /* or else the failure's clock was wrong */
}

struct str node_end_parse_key(struct str key)
{
    const struct str job = str_slice(key, 0, key.n - (sizeof SUFFIX - 1));

    return str_ends(key, SUFFIX) && str_find(job, '/') < 0 ? job : STR("");
}

static struct node_end parse_row(struct str value, bool is_former)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct node_end end = { .ended_us = 0 };

    if (json_parse(value.p, value.n, NULL, &doc, NULL) == 0) {
        const struct json *v = is_former ? json_get(json_root(doc), "former") : json_root(doc);
        (void)json_int(json_get(v, "ended_us"), &end.ended_us);
        end.stamp_us = end.ended_us;
        (void)json_int(json_get(v, "stamp_us"), &end.stamp_us);
        (void)json_int(json_get(v, "planned_us"), &end.planned_us);
        (void)str_copy(end.run, sizeof end.run, str_of(json_text(v, "run")));
        (void)str_copy(end.how, sizeof end.how, str_of(json_text(v, "how")));
    }
    return end;
}

static void write_end(struct json_w *w, const struct node_end *end)
{
    json_kv_int(w, "ended_us", end->ended_us);
    if (is_failure(end) && end->planned_us != 0) {
        json_kv_int(w, "planned_us", end->planned_us);
    }
    json_kv_cstr(w, "run", end->run);
    json_kv_cstr(w, "how", end->how);
}

static bool is_registered(const struct node *n, struct str job)
{
    return job.n != 0 && table_get(table_core(n->table), TABLE_JOB, STR(""), job, NULL);
}

bool node_end_publish(struct node *n, const char *job, const struct node_end *end)
{
    AUTO_BUF struct buf value = BUF_INIT(ROW_MAX);
    char key[RUN_JOB_CAP + sizeof SUFFIX];
    struct node_end published = { .ended_us = 0 };
    struct table_row_view row;
    struct err e = { .code = 0 };
    struct json_w w;

    (void)snprintf(key, sizeof key, "%s" SUFFIX, job);
    if (table_get(table_core(n->table), TABLE_FIRED, STR(""), str_of(key), &row)) {
        published = parse_row(row.value, false);
    }
    if ((!is_failure(end) && !is_failure(&published)) || !node_end_supersedes(n, end, &published) ||
        leaves_failure_open(end, &published) || !is_registered(n, str_of(job))) {
        return false;
    }
    json_w_begin(&w, &value);
    write_end(&w, end);
    json_kv_int(&w, "stamp_us", end->stamp_us);
    if (!is_failure(end)) {
        json_kv_obj(&w, "former");
        write_end(&w, &published);
        json_w_end(&w);
    }
    json_w_end(&w);
    if (triggers_write_row(n, TABLE_FIRED, str_of(key), buf_str(&value), NULL, NULL, &e) != 0 &&
        base_may_warn(n)) {
        log_warn("'agent status' may not show how the last run of job '%s' ended: %s", job,
                 err_text(&e));
    }
    return true;
}

static bool is_run_deleted(const struct node *n, struct str job, const char *run)
{
    char key[RUNS_TOMBSTONE_KEY_CAP];

    (void)snprintf(key, sizeof key, "%.*s/%s", STR_ARG(job), run);
    return table_get(table_core(n->table), TABLE_DELETED, STR(""), str_of(key), NULL);
}

static void report_failures(struct node *n, bool is_former, int64_t since_us,
                            const struct problem_sink *sink)
{
    struct table_walk walk = { .type = TABLE_FIRED };
    struct table_row_view row;

    while (table_next(table_core(n->table), &walk, &row)) {
        const struct str job = node_end_parse_key(row.key);
        if (!is_registered(n, job)) {
            continue;
        }
        const struct node_end end = parse_row(row.value, is_former);
        if (is_failure(&end) && end.ended_us >= since_us &&
            (!is_former || end.ended_us < sink->now_us + AHEAD_US)) {
            const bool is_deleted = is_run_deleted(n, job, end.run);
            const struct problem p = { PROBLEM_JOB_FAILED, .subject = job,
                                       .id = str_of(is_deleted ? "" : end.run),
                                       .at_us = end.ended_us };
            problem_report(sink, p, "%.*s %s%s", STR_ARG(job), end.how,
                           is_deleted ? ", and that run was deleted" : "");
        }
    }
}

void node_ends_report(struct node *n, const struct problem_sink *sink)
{
    report_failures(n, false, 0, sink);
}

void node_ends_report_former(struct node *n, int64_t since_us, const struct problem_sink *sink)
{
    report_failures(n, true, since_us, sink);
}
