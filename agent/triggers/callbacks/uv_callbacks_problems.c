/* Outgoing call-backs: the receivers that do not accept them, for the list of problems. A receiver
 * is named by its index in the job's document, because its URL may contain a password. */
#include <stdio.h>
#include <stdlib.h>

#include "agent/cluster/rows.h"
#include "agent/triggers/callbacks/uv_callbacks_internal.h"
#include "agent/triggers/uv_problems.h"
#include "common/mem.h"

static int compare_receivers(const struct callbacks_delivery *a, const struct callbacks_delivery *b)
{
    const int by_job = strcmp(a->job, b->job);

    return by_job != 0 ? by_job
                       : (a->entry.place > b->entry.place) - (a->entry.place < b->entry.place);
}

/* Orders deliveries by receiver, then the newest first. */
static int compare_deliveries(const void *x, const void *y)
{
    const struct callbacks_delivery *const *a = x;
    const struct callbacks_delivery *const *b = y;
    const int by_receiver = compare_receivers(*a, *b);

    return by_receiver != 0 ? by_receiver : strcmp((*b)->id, (*a)->id);
}

/* A delivery that is no longer tried counts until its job is changed or deleted. */
static bool should_report_delivery(const struct node *n, const struct callbacks_delivery *d)
{
    struct table_row_view row;
    struct job *job = NULL;

    if (!table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(d->job), &row)) {
        return d->job[0] == '\0' && d->entry.state == RUN_OUTBOX_WAITING;
    }
    const bool counts =
        d->entry.state == RUN_OUTBOX_WAITING ||
        (row_job_parse(row.key, row.value, &job, NULL) == 0 && job->revision == d->revision);
    job_free(job);
    return counts;
}

static void report_failed_delivery(const struct callbacks_delivery *d,
                                   const struct problem_sink *sink)
{
    const unsigned status = d->entry.state == RUN_OUTBOX_OFF ? 410 : d->entry.status;
    char answer[32] = "no answer came";
    char index[16];

    if (status != 0) {
        (void)snprintf(answer, sizeof answer, "it answered %u", status);
    }
    (void)snprintf(index, sizeof index, "%u", d->entry.place);
    const struct problem p = { PROBLEM_CALLBACK_REFUSED, .subject = str_of(d->job),
                               .part = str_of(index), .id = str_of(d->id),
                               .at_us = d->entry.ended_us };
    problem_report(sink, p, "%s has a call-back that its receiver has not accepted: %s",
                   d->job[0] != '\0' ? d->job : "a one-off run",
                   d->detail[0] != '\0' ? d->detail : answer);
}

void callbacks_report_failing_receivers(struct node *n, const struct problem_sink *sink)
{
    const struct map *all = &n->callbacks->ids;
    const size_t size = sizeof(struct callbacks_delivery *);
    const struct callbacks_delivery **tried = base_new((all->len + 1) * size, "call-backs");
    const struct callbacks_delivery *d;
    size_t len = 0;

    for (size_t pos = 0; (d = map_next(all, &pos)) != NULL;) {
        if (d->entry.tries != 0 || d->entry.state != RUN_OUTBOX_WAITING) {
            tried[len++] = d;
        }
    }
    qsort(tried, len, size, compare_deliveries);
    for (size_t i = 0; i < len; i++) {
        const bool is_newest = i == 0 || compare_receivers(tried[i - 1], tried[i]) != 0;
        if (is_newest && tried[i]->entry.state != RUN_OUTBOX_DELIVERED &&
            should_report_delivery(n, tried[i])) {
            report_failed_delivery(tried[i], sink);
        }
    }
    mem_free(tried);
}
