/*
 * Outgoing call-backs: the backlog. Memory has CALLBACKS_MAX deliveries, and any further call-back
 * waits only in its run's outbox on disk.
 *
 * When memory is full, a call-back that is due takes the place of a delivery that cannot be sent
 * now. If there is none, the new call-back stays on disk. When a call-back on disk is due, all open
 * outboxes are scanned, and loaded as far as there is room.
 *
 * So a receiver that is down or slow does not keep new call-backs from the other receivers.
 */
#include "agent/triggers/callbacks/uv_callbacks_internal.h"
#include "agent/triggers/uv_problems.h"
#include "common/code_probe.h"

enum {
    SCAN_GAP_MS = 1000,          /* least time between two scans */
    SCANNED_RUNS_PER_GAP_MS = 5, /* a long scan is followed by a longer gap */
    SCAN_AGAIN_MS = 10 * 60 * 1000,
};

/* ---- the scan ---- */

static void start_backlog_scan(void *arg);

static void schedule_backlog_scan(struct callbacks *c)
{
    struct callbacks_backlog *b = &c->backlog;
    const uint64_t now_ms = loop_now_ms(c->node->loop);

    if (b->is_scanning || b->due_us == INT64_MAX) {
        return;
    }
    const int64_t due_in_ms = (b->due_us - sys_wall_us()) / 1000 + 1;
    uint64_t at_ms = now_ms + (due_in_ms > 0 ? (uint64_t)due_in_ms : 0);
    at_ms = at_ms < b->scanned_ms + SCAN_AGAIN_MS ? at_ms : b->scanned_ms + SCAN_AGAIN_MS;
    at_ms = at_ms > b->gap_end_ms ? at_ms : b->gap_end_ms;
    scope_timer_start(&c->node->scope, &b->timer, at_ms > now_ms ? at_ms - now_ms : 0, 0,
                      start_backlog_scan, c);
}

static bool on_open_outbox_found(struct node *n, const struct run *run)
{
    struct callbacks *c = n->callbacks;

    if (!c->scanned) {
        /* The previous process may have ended before the replicas had the outbox. */
        runs_replicate_changed_outbox(n, run, true);
    }
    c->backlog.scanned_runs++;
    c->backlog.cursor_us = run_is_ended(run) ? run->ended_us : 0;
    callbacks_load_run(c, run, CALLBACKS_FROM_SCAN);
    return true;
}

static void on_open_outboxes_scanned(struct node *n)
{
    struct callbacks *c = n->callbacks;
    struct callbacks_backlog *b = &c->backlog;

    b->is_scanning = false;
    b->len = b->recounted;
    b->scanned_ms = loop_now_ms(n->loop);
    b->gap_end_ms = b->scanned_ms + SCAN_GAP_MS + b->scanned_runs / SCANNED_RUNS_PER_GAP_MS;
    if (c->scanned) {
        schedule_backlog_scan(c);
    } else {
        callbacks_load_finished(c);
    }
}

static void start_backlog_scan(void *arg)
{
    struct callbacks *c = arg;
    struct callbacks_backlog *b = &c->backlog;

    CODE_PROBE_IF(callback_backlog_scanned, c->scanned);
    b->is_scanning = true;
    b->due_us = INT64_MAX;
    b->cursor_us = 0;
    b->recounted = b->scanned_runs = 0;
    runs_outbox_scan(c->node, JOB_OUTBOX_OPEN, on_open_outbox_found, on_open_outboxes_scanned);
}

void callbacks_load(struct node *n)
{
    start_backlog_scan(n->callbacks);
}

void callbacks_watch_backlog(struct callbacks *c)
{
    if (c->loaded) {
        schedule_backlog_scan(c);
    }
}

/* ---- entering the backlog ---- */

void callbacks_leave_on_disk(struct callbacks *c, const struct run_outbox_entry *entry,
                             enum callbacks_source source)
{
    struct callbacks_backlog *b = &c->backlog;
    const bool is_counted_by_scan = source == CALLBACKS_FROM_SCAN && b->is_scanning;
    unsigned hidden = 0;

    if (b->len + b->recounted == 0 &&
        log_limit_ok(&c->limit, loop_now_ms(c->node->loop), &hidden)) {
        log_warn("%llu call-backs are waiting: further ones wait on disk, and may be sent late",
                 (unsigned long long)c->waiting.used);
    }
    b->len += is_counted_by_scan ? 0 : 1;
    /* A scan counts the entries that it has yet to reach when it gets there. */
    b->recounted += is_counted_by_scan || entry->ended_us < b->cursor_us ? 1 : 0;
    /* Outside a scan, the same call-back can be added to `len` twice. The time 0 makes the next
     * scan due at once, and that scan corrects the count. */
    const int64_t due_us = is_counted_by_scan ? entry->at_us : 0;
    b->due_us = due_us < b->due_us ? due_us : b->due_us;
    callbacks_watch_backlog(c);
}

/* May the delivery make room for one of this tenant? No tenant delays another tenant's retries. */
static bool may_displace(const struct callbacks_delivery *d, const char *tenant)
{
    return d->saving == NULL &&
           (tenant[0] == '\0' || d->tenant[0] == '\0' || strcmp(d->tenant, tenant) == 0);
}

/* Returns a waiting delivery that cannot be sent now, or NULL. A scan displaces none that is due,
 * because it would only exchange the backlog of one slow receiver. */
static struct callbacks_delivery *find_idle_delivery(const struct callbacks *c, const char *tenant,
                                                     enum callbacks_source source)
{
    const int64_t now_us = sys_wall_us();

    LIST_EACH (l, &c->postponed) {
        struct callbacks_delivery *d = LIST_ITEM(l, struct callbacks_delivery, link);
        if (d->entry.at_us > now_us && may_displace(d, tenant)) {
            return d;
        }
    }
    for (struct list *l = c->blocked.prev; source != CALLBACKS_FROM_SCAN && l != &c->blocked;
         l = l->prev) {
        struct callbacks_delivery *d = LIST_ITEM(l, struct callbacks_delivery, link);
        if (may_displace(d, tenant)) {
            return d;
        }
    }
    return NULL;
}

bool callbacks_claim_memory(struct callbacks *c, struct share_claim *claim, const char *tenant,
                            int64_t due_us, enum callbacks_source source)
{
    while (!share_take(&c->waiting, CALLBACKS_MAX, claim, tenant, 1)) {
        struct callbacks_delivery *d =
            callbacks_is_due(due_us, sys_wall_us()) ? find_idle_delivery(c, tenant, source) : NULL;
        if (d == NULL) {
            return false;
        }
        CODE_PROBE(callback_displaced);
        callbacks_leave_on_disk(c, &d->entry, CALLBACKS_FROM_NEWS);
        callbacks_delivery_free(d);
    }
    return true;
}

void callbacks_report_backlog(struct node *n, const struct problem_sink *sink)
{
    const uint64_t len = n->callbacks->backlog.len;

    if (len != 0) {
        const struct problem p = { PROBLEM_CALLBACK_BACKLOG,
                                   .subject = str_of(n->settings.node.name) };
        problem_report(sink, p,
                       "%s has more call-backs than its receivers accept: %llu wait on disk, and "
                       "may be sent late",
                       n->settings.node.name, (unsigned long long)len);
    }
}
