/*
 * history - what nodes did over time, in quarters of an hour. One node's day is one row of the
 * shared table; an answer adds the rows of all nodes up. Pure.
 */
#ifndef AGENT_RUNS_HISTORY_H
#define AGENT_RUNS_HISTORY_H

#include "agent/jobs/run.h"

enum {
    HISTORY_QUARTER_S = 900,
    HISTORY_QUARTERS = 96,      /* of a day */
    HISTORY_THIN_STEP = 16,     /* quarters that an old day keeps as one */
    HISTORY_FINE_DAYS = 7,      /* a day is thinned out after so many */
    HISTORY_DAYS = 90,          /* and forgotten after so many */
    HISTORY_ROW_MAX = 8192,     /* bytes */
    HISTORY_BUCKETS_MAX = 1000, /* of an answer */
    HISTORY_CLASSES_MAX = 64,   /* in an answer; of further ones only the runs count */
    HISTORY_TEXT_CAP = 96,
};

/* In this order in a row. Those before HISTORY_SLOTS add up over time, the others are maxima. */
enum history_figure {
    HISTORY_SUCCEEDED, /* and the other ends, in the order of enum run_state */
    HISTORY_BUSY_MS = RUN_STATE_COUNT - RUN_SUCCEEDED,
    HISTORY_SLOTS,
    HISTORY_QUEUED,
    HISTORY_FIGURES
};
_Static_assert(HISTORY_FIGURES == 8, "stored");

struct history_quarter {
    uint64_t v[HISTORY_FIGURES];
};
/* Adds more time of the same node. */
void history_join(struct history_quarter *to, const struct history_quarter *more);

struct history_day {
    char class_id[HISTORY_TEXT_CAP];
    char brand[HISTORY_TEXT_CAP];
    bool thin; /* its row has the sums of four hours, which are spread evenly when it is read */
    struct history_quarter quarters[HISTORY_QUARTERS];
};
void history_day_write(const struct history_day *d, struct buf *out);
int history_day_read(struct str row, struct history_day *ret); /* -EBADMSG */

/* A row's key: "NODE/2027-01-01". Days and quarters are counted from 1970, in UTC. */
enum { HISTORY_KEY_CAP = RUN_NODE_CAP + 12 };
struct str history_key(const char *node, int64_t day, char dst[HISTORY_KEY_CAP]);
int history_key_day(struct str key, int64_t *ret); /* -EINVAL */

/* The answer to GET /v1/history: the quarters from first to last, in buckets of step quarters that
 * begin at multiples of step. -E2BIG: too many buckets. -ENOMEM. */
struct history_sum;
int history_sum_new(int64_t first, int64_t last, uint32_t step, struct history_sum **ret);
struct history_sum *history_sum_free(struct history_sum *s);
bool history_sum_covers(const struct history_sum *s, int64_t day);
int history_sum_add(struct history_sum *s, int64_t day, const struct history_day *d); /* -ENOMEM */
void history_sum_write(const struct history_sum *s, struct json_w *w);

#endif
