/* Outgoing call-backs: the receivers that do not accept them, and the call-backs that were given
 * up, for the list of problems. A receiver is named by its index in the job's document, because its
 * URL may contain a password. */
#include <stdio.h>
#include <stdlib.h>

#include "agent/cluster/rows.h"
#include "agent/triggers/callbacks/uv_callbacks_internal.h"
#include "agent/triggers/uv_problems.h"
#include "common/mem.h"

enum { LOSS_LISTED_MS = 24 * 3600 * 1000 };

/* ---- call-backs that were given up ---- */

/* Returns the index of the job's losses, or else of the oldest struct. */
static size_t find_loss(const struct callbacks *c, const char *job)
{
    size_t oldest = 0;

    for (size_t i = 0; i < CALLBACKS_LOSSES_MAX; i++) {
        if (c->losses[i].at_us != 0 && strcmp(c->losses[i].job, job) == 0) {
            return i;
        }
        oldest = c->losses[i].at_us < c->losses[oldest].at_us ? i : oldest;
    }
    return oldest;
}

/* A loss is listed for a day, unless its job has been changed or deleted since. */
static bool is_loss_listed(const struct node *n, const char *job, int64_t at_us)
{
    const struct table *t = table_core(n->table);
    struct table_row_view row;
    int64_t changed_ms = 0;

    if (table_get(t, TABLE_JOB, STR(""), str_of(job), &row)) {
        changed_ms = row.written_ms;
    } else {
        (void)table_deleted(t, TABLE_JOB, STR(""), str_of(job), &changed_ms);
    }
    return at_us / 1000 >= changed_ms && at_us / 1000 + LOSS_LISTED_MS > sys_wall_us() / 1000;
}

void callbacks_note_loss(struct callbacks *c, const char *job, struct ulid run, int64_t at_us)
{
    struct callbacks_loss *loss = &c->losses[find_loss(c, job)];

    if (!is_loss_listed(c->node, job, at_us)) {
        return;
    }
    if (strcmp(loss->job, job) != 0 || !is_loss_listed(c->node, job, loss->at_us)) {
        *loss = (struct callbacks_loss){ .count = 0 };
        (void)str_copy(loss->job, sizeof loss->job, str_of(job));
    }
    loss->count++;
    if (at_us >= loss->at_us) {
        loss->at_us = at_us;
        loss->run = run;
    }
}

void callbacks_retract_loss(struct callbacks *c, const struct callbacks_delivery *d)
{
    struct callbacks_loss *loss = &c->losses[find_loss(c, d->job)];

    if (loss->count != 0 && strcmp(loss->job, d->job) == 0 &&
        is_loss_listed(c->node, d->job, d->entry.at_us) && --loss->count == 0) {
        loss->at_us = 0;
    }
}

static void report_loss(const struct callbacks_loss *loss, const struct problem_sink *sink)
{
    char id[ULID_TEXT_CAP];
    const struct problem p = { PROBLEM_CALLBACK_GIVEN_UP, .subject = str_of(loss->job),
                               .id = str_of(ulid_format(loss->run, id)), .at_us = loss->at_us };

    problem_report(sink, p, "%s has call-backs that were given up, the latest of run %s",
                   loss->job[0] != '\0' ? loss->job : "a one-off run", id);
}

/* ---- receivers that refuse ---- */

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
    const struct callbacks_delivery **tried = mem_zalloc((all->len + 1) * size);
    const struct callbacks_delivery *d;
    const struct callbacks_loss *losses = n->callbacks->losses;
    bool is_covered[CALLBACKS_LOSSES_MAX] = { false }; /* by the entry of a refusing receiver */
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
            const size_t at = find_loss(n->callbacks, tried[i]->job);
            is_covered[at] |= run_outbox_is_given_up(&tried[i]->entry) &&
                              strcmp(losses[at].job, tried[i]->job) == 0;
            report_failed_delivery(tried[i], sink);
        }
    }
    for (size_t i = 0; i < CALLBACKS_LOSSES_MAX; i++) {
        if (!is_covered[i] && is_loss_listed(n, losses[i].job, losses[i].at_us)) {
            report_loss(&losses[i], sink);
        }
    }
    mem_free(tried);
}
