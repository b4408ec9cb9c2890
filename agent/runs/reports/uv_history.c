/* This node's share of the cluster's history. The node counts the ends of the runs that it owns and
 * the time that its slots are busy, and adds both to its row for the day. The row is cluster-owned,
 * so it outlives the node. */
#include <errno.h>

#include "agent/runs/reports/history.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"
#include "common/rendezvous.h"
#include "common/sys/sys.h"

enum {
    /* The time between two writes is one second per member, within these bounds. */
    WRITE_MIN_MS = 5000,
    WRITE_MAX_MS = 60000,
    TIDY_MS = 60000,
    TIDY_MAX = 64, /* rows that are thinned out or deleted at a time */
};

struct history {
    int64_t quarter;
    /* figures of that quarter of an hour that are not in the row yet */
    struct history_quarter unwritten;
    uint64_t busy_ms;           /* the executor's total busy time at the last count */
    uint64_t write_ms, tidy_ms; /* when the next write and the next compact_old_days() are due */
};

static int64_t get_quarter_hour(int64_t us)
{
    return us > 0 ? us / 1000000 / HISTORY_QUARTER_S : 0;
}

static bool read_day_row(const struct node *n, struct str key, struct history_day *ret)
{
    struct table_row_view row;

    return table_get(table_core(n->table), TABLE_HISTORY, STR(""), key, &row) &&
           history_day_read(row.value, ret) == 0;
}

static int write_day_row(struct node *n, struct str key, const struct history_day *d)
{
    AUTO_BUF struct buf row = BUF_INIT(HISTORY_ROW_MAX);

    history_day_write(d, &row);
    return buf_error(&row) != 0
               ? buf_error(&row)
               : table_write(n->table, TABLE_HISTORY, key, buf_str(&row), NULL, NULL, NULL);
}

/* Gets this node's row for the day, including the unwritten figures. Returns the row's key. */
static struct str get_own_day_row(const struct node *n, char key[HISTORY_KEY_CAP],
                                  struct history_day *ret)
{
    const struct history *h = n->history;

    *ret = (struct history_day){ .thin = false };
    (void)read_day_row(
        n, history_format_day_key(n->settings.node.name, h->quarter / HISTORY_QUARTERS, key), ret);
    run_set_text(ret->class_id, sizeof ret->class_id, str_of(n->class_id));
    run_set_text(ret->brand, sizeof ret->brand, str_of(n->facts.brand));
    history_merge_periods(&ret->quarters[h->quarter % HISTORY_QUARTERS], &h->unwritten);
    return str_of(key);
}

/* ---- old rows ---- */

static bool delete_oldest_day_row(struct node *n)
{
    struct table_walk walk = { .type = TABLE_HISTORY };
    struct table_row_view row;
    char key[HISTORY_KEY_CAP] = "";
    int64_t oldest = n->history->quarter / HISTORY_QUARTERS;
    int64_t day;

    while (table_next(table_core(n->table), &walk, &row)) {
        if (history_parse_day_from_key(row.key, &day) == 0 && day < oldest) {
            oldest = day;
            (void)str_copy(key, sizeof key, row.key);
        }
    }
    return table_remove(n->table, TABLE_HISTORY, str_of(key), NULL, NULL, NULL) == 0;
}

/* Reduces the rows of old days to coarser steps, and deletes the rows of expired days, for all
 * nodes. Only one member does this: the first in rendezvous order. */
static void compact_old_days(struct node *n)
{
    const int64_t today = n->history->quarter / HISTORY_QUARTERS;
    struct table_walk walk = { .type = TABLE_HISTORY };
    struct table_row_view row;
    struct history_day d;
    struct {
        char key[HISTORY_KEY_CAP];
        bool goes;
    } due[TIDY_MAX];
    uint32_t ids[MEMBER_IDS_MAX];
    uint32_t first = 0;
    size_t len = 0;

    (void)rendezvous_pick(rendezvous_key(STR("history")), ids,
                          member_list_schedulable_ids(n, ids, MEMBER_IDS_MAX), &first, 1);
    if (first != n->id32 || table_clock_off_ms(table_core(n->table)) != 0) {
        return;
    }
    while (len < TIDY_MAX && table_next(table_core(n->table), &walk, &row)) {
        int64_t day;
        if (history_parse_day_from_key(row.key, &day) != 0 || today - day <= HISTORY_FINE_DAYS) {
            continue;
        }
        due[len].goes = today - day > HISTORY_DAYS;
        if (due[len].goes || (history_day_read(row.value, &d) == 0 && !d.thin)) {
            (void)str_copy(due[len++].key, HISTORY_KEY_CAP, row.key);
        }
    }
    for (size_t i = 0; i < len; i++) {
        if (due[i].goes) {
            (void)table_remove(n->table, TABLE_HISTORY, str_of(due[i].key), NULL, NULL, NULL);
        } else if (read_day_row(n, str_of(due[i].key), &d)) {
            d.thin = true;
            (void)write_day_row(n, str_of(due[i].key), &d);
        }
    }
}

/* ---- counting ---- */

static void sample_usage(struct node *n)
{
    struct history *h = n->history;
    const uint64_t busy_ms = executor_busy_us(n) / 1000;
    struct history_quarter now = { .v[HISTORY_SLOTS] = capacity_slots(executor_capacity(n)) };
    struct job_counts counts;

    job_core_counts(get_run_queue(n), &counts);
    now.v[HISTORY_QUEUED] = counts.queued;
    if (busy_ms > h->busy_ms) {
        now.v[HISTORY_BUSY_MS] = busy_ms - h->busy_ms;
        h->busy_ms = busy_ms;
    }
    history_merge_periods(&h->unwritten, &now);
}

/* Writes this node's row. The table ignores the write if the row has not changed. */
static void publish_node_history(struct node *n)
{
    char text[HISTORY_KEY_CAP];
    struct history_day d;
    const struct str key = get_own_day_row(n, text, &d);
    int rc = write_day_row(n, key, &d);

    for (size_t i = 0; rc == -EDQUOT && i < TIDY_MAX && delete_oldest_day_row(n); i++) {
        rc = write_day_row(n, key, &d);
    }
    if (rc != 0 && base_may_warn(n)) {
        log_warn("cannot add this node's last minute to the statistics of runs: %s", err_name(rc));
    }
    n->history->unwritten = (struct history_quarter){ { 0 } };
}

static void update_history(struct node *n)
{
    struct history *h = n->history;
    const uint64_t now = loop_now_ms(n->loop);
    const int64_t quarter = get_quarter_hour(sys_wall_us());

    sample_usage(n);
    if (now >= h->write_ms || quarter != h->quarter) {
        uint64_t pause = member_count(n) * 1000;
        publish_node_history(n);
        h->quarter = quarter;
        h->write_ms = now + (pause < WRITE_MIN_MS   ? WRITE_MIN_MS
                             : pause < WRITE_MAX_MS ? pause
                                                    : WRITE_MAX_MS);
    }
    if (now >= h->tidy_ms) {
        h->tidy_ms = now + TIDY_MS;
        compact_old_days(n);
    }
}

static void on_run_ended(struct node *n, const struct run *run)
{
    if (!run_is_batch(run)) {
        n->history->unwritten.v[HISTORY_SUCCEEDED + run->state - RUN_SUCCEEDED]++;
    }
}

/* ---- for the API ---- */

static void add_days_to_summary(struct node *n, struct history_sum *sum)
{
    struct table_walk walk = { .type = TABLE_HISTORY };
    struct table_row_view row;
    struct history_day d;
    char own[HISTORY_KEY_CAP];
    int64_t day;

    sample_usage(n);
    (void)get_own_day_row(n, own, &d);
    history_add_day_to_summary(sum, n->history->quarter / HISTORY_QUARTERS, &d);
    while (table_next(table_core(n->table), &walk, &row)) {
        if (!str_eqs(row.key, own) && history_parse_day_from_key(row.key, &day) == 0 &&
            history_is_day_in_summary_range(sum, day) && history_day_read(row.value, &d) == 0) {
            history_add_day_to_summary(sum, day, &d);
        }
    }
}

void runs_get_peak_hour_load(struct node *n, double *ret)
{
    enum { WEEK = HISTORY_FINE_DAYS * HISTORY_QUARTERS };
    const int64_t now_us = sys_wall_us();
    const int64_t up_us = (int64_t)(loop_now_ms(n->loop) - n->started_ms) * 1000;
    const int64_t last = get_quarter_hour(now_us);
    struct history_sum *sum = NULL;

    INSIST(history_create_summary(last > WEEK ? last - WEEK : 0, last, 1, &sum) == 0);
    add_days_to_summary(n, sum);
    *ret = history_get_peak_hour_load(sum, now_us - up_us, now_us);
    history_free_summary(sum);
}

int runs_write_history(struct node *n, int64_t since_us, uint64_t step_ms, struct json_w *w,
                       struct err *e)
{
    enum { QUARTER_MS = HISTORY_QUARTER_S * 1000, KEPT = HISTORY_DAYS * HISTORY_QUARTERS };
    const int64_t last = get_quarter_hour(sys_wall_us());
    const int64_t first = get_quarter_hour(since_us);
    struct history_sum *sum = NULL;

    if (first > last || last - first > KEPT + 1) {
        return err_say(e, -EINVAL, "since: the history has only the last %d days", HISTORY_DAYS);
    }
    /* Default: a step of 15 minutes for each requested day, which gives about 96 steps. */
    if (step_ms == 0) {
        step_ms = (uint64_t)(1 + (last - first - 2) / HISTORY_QUARTERS) * QUARTER_MS;
    }
    if (step_ms % QUARTER_MS != 0 || step_ms / QUARTER_MS > KEPT) {
        return err_say(e, -EINVAL, "step: must be a multiple of 15m, up to %dd", HISTORY_DAYS);
    }
    int rc = history_create_summary(first, last, (uint32_t)(step_ms / QUARTER_MS), &sum);
    if (rc != 0) {
        return err_say(e, -EINVAL,
                       "step: the response would have more than %d steps; choose a longer step",
                       HISTORY_BUCKETS_MAX);
    }
    add_days_to_summary(n, sum);
    history_write_summary_json(sum, w);
    history_free_summary(sum);
    return 0;
}

/* ---- start and end ---- */

static int start_history(struct node *n, struct err *e)
{
    n->history = mem_zalloc(sizeof *n->history);
    n->history->quarter = get_quarter_hour(sys_wall_us());
    /* Delay the first write, so that a node with a new disk receives its old row before adding to
     * it. */
    n->history->write_ms = n->history->tidy_ms = loop_now_ms(n->loop) + WRITE_MIN_MS;
    return 0;
}

static void close_history(struct node *n, void (*done)(struct node *n))
{
    sample_usage(n);
    publish_node_history(n);
    done(n);
}

static void free_history(struct node *n)
{
    n->history = mem_free(n->history);
}

const struct node_part history_part = {
    .start = start_history,
    .tick = update_history,
    .run_ended = on_run_ended,
    .close = close_history,
    .release = free_history,
};
