/* history - the nodes' activity over time, in quarters of an hour. One node's day is one row of the
 * shared table, and a response sums the rows of all nodes. Pure. */
#ifndef AGENT_RUNS_REPORTS_HISTORY_H
#define AGENT_RUNS_REPORTS_HISTORY_H

#include "agent/jobs/run.h"

enum {
    HISTORY_QUARTER_S = 900,
    HISTORY_QUARTERS = 96,      /* per day */
    HISTORY_THIN_STEP = 16,     /* quarters that are merged into one in a thinned-out day */
    HISTORY_FINE_DAYS = 7,      /* a day is thinned out after this many days */
    HISTORY_DAYS = 90,          /* a day is deleted after this many days */
    HISTORY_ROW_MAX = 8192,     /* bytes */
    HISTORY_BUCKETS_MAX = 1000, /* per response */
    /* node classes per response; of further classes only the runs are counted */
    HISTORY_CLASSES_MAX = 64,
    HISTORY_TEXT_CAP = 96,
};

/* The figures of a quarter of an hour, in the order in which they are stored. When periods are
 * merged, those before HISTORY_SLOTS are summed; of the others the maximum is taken. */
enum history_figure {
    /* runs that succeeded; the other end states follow, in the order of enum run_state */
    HISTORY_SUCCEEDED,
    HISTORY_BUSY_MS = RUN_STATE_COUNT - RUN_SUCCEEDED,
    HISTORY_SLOTS,
    HISTORY_QUEUED,
    HISTORY_FIGURES
};
_Static_assert(HISTORY_FIGURES == 8, "stored");

struct history_quarter {
    uint64_t v[HISTORY_FIGURES];
};
/* Adds the figures of another period of the same node to *to. */
void history_merge_periods(struct history_quarter *to, const struct history_quarter *more);

struct history_day {
    char class_id[HISTORY_TEXT_CAP];
    char brand[HISTORY_TEXT_CAP];
    bool thin; /* the row has sums over four hours, which are spread evenly when it is read */
    struct history_quarter quarters[HISTORY_QUARTERS];
};
void history_day_write(const struct history_day *d, struct buf *out);
int history_day_read(struct str row, struct history_day *ret); /* -EBADMSG */

/* A row's key: "NODE/2027-01-01". Days and quarters are counted from 1970, in UTC. */
enum { HISTORY_KEY_CAP = RUN_NODE_CAP + 12 };
struct str history_format_day_key(const char *node, int64_t day, char dst[HISTORY_KEY_CAP]);
int history_parse_day_from_key(struct str key, int64_t *ret); /* -EINVAL */

/* Builds the response to GET /v1/history: the quarters from `first` to `last`, in buckets of `step`
 * quarters that begin at multiples of `step`. history_create_summary() returns 0 or -E2BIG (too
 * many buckets). */
struct history_sum;
int history_create_summary(int64_t first, int64_t last, uint32_t step, struct history_sum **ret);
struct history_sum *history_free_summary(struct history_sum *s);
bool history_is_day_in_summary_range(const struct history_sum *s, int64_t day);
void history_add_day_to_summary(struct history_sum *s, int64_t day, const struct history_day *d);
void history_write_summary_json(const struct history_sum *s, struct json_w *w);
/* Returns the mean number of busy slots in the busiest hour, or in the whole history if that is
 * shorter. If this node's start, started_us, is in the first recorded quarter, the history begins
 * then. */
double history_get_peak_hour_load(const struct history_sum *s, int64_t started_us, int64_t now_us);

#endif
