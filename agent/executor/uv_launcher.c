/* What the launcher says of sandboxes, layers and directories. */
#include <errno.h>
#include <signal.h>

#include "agent/executor/spec.h"
#include "agent/executor/uv_executor_internal.h"
#include "common/sys/sys.h"

static void on_hello(void *arg, const struct sandbox_hello *h)
{
    struct node *n = arg;

    n->executor->hello = *h;
    if (!n->executor->said_hello) {
        n->executor->said_hello = true;
        executor_tell_room(n);
        if (guests_load(n) != 0) {
            n->on_broken(n->arg, "the notes about other nodes' runs could not be read");
        } else {
            n->executor->owner->hello(n);
        }
    }
}

/* Monitoring groups that runs could have; nothing where there is no resctrl. */
static void show_groups(struct node *n, uint32_t free_and_1)
{
    telemetry_gauge_clear(n->metrics, TELEMETRY_RDT_RMIDS_FREE);
    if (free_and_1 > 0) {
        telemetry_gauge(n->metrics, TELEMETRY_RDT_RMIDS_FREE, TELEMETRY_NO_LABELS, free_and_1 - 1);
    }
}

/* The monotonic time of a moment just gone, or for a run that is taken up long gone. */
static uint64_t started_mono_us(int64_t wall_us)
{
    int64_t ago = sys_wall_us() - wall_us;
    uint64_t now = sys_mono_us();

    return ago <= 0 ? now : (uint64_t)ago < now ? now - (uint64_t)ago : 0;
}

/* Runs that were alive before this process hold room, though nobody asked whether there is any. */
static void hold_room(struct node *n, const struct run *run)
{
    enum run_cache cache =
        run->limits.cache < RUN_CACHE_COUNT ? (enum run_cache)run->limits.cache : RUN_CACHE_DEFAULT;

    (void)room_hold(n->executor->room, run->id, run->attempt, room_reserve_of(&run->limits), cache);
}

/* The attempt that the launcher speaks of. NULL: nobody here has to do with it. adopted: of an
 * earlier life, which may have ended before it wrote down that this is the next attempt. */
static struct attempt *attempt_of(struct node *n, struct ulid id, uint32_t attempt, bool adopted)
{
    struct attempt *a = attempt_match(n, id, attempt);
    struct run run;

    if (a != NULL || attempt_find(n, id) != NULL || !n->executor->owner->knows(n, id, &run) ||
        run_is_ended(&run) || run.attempt > attempt || (run.attempt < attempt && !adopted)) {
        return a;
    }
    run.attempt = attempt;
    return attempt_new(n, &run, NULL, "", ATTEMPT_BACK);
}

static void on_started(void *arg, struct sandbox_started *s)
{
    static const enum run_start kinds[] = {
        [SANDBOX_COLD] = RUN_START_COLD,
        [SANDBOX_CACHED] = RUN_START_CACHED,
        [SANDBOX_WARM] = RUN_START_WARM,
    };
    struct node *n = arg;
    struct attempt *a = attempt_of(n, s->run, s->attempt, s->adopted);

    show_groups(n, s->rdt_free);
    executor_dns_started(n, a, s);
    if (a == NULL || a->stage >= ATTEMPT_RUNNING) {
        telemetry_fds_close(&s->fds);
    } else {
        attempt_move(a, ATTEMPT_RUNNING);
        if (a->image != NULL) {
            supply_want_started(a->image);
        }
        a->fds = s->fds;
        a->started_us = started_mono_us(s->started_wall_us);
        a->cache = (uint8_t)s->cache;
        telemetry_meter_init(&a->meter, &s->base, s->started_wall_us, s->peak_was_reset);
        executor_used_begin(a, s->adopted);
        hold_room(n, &a->run);
        if (s->adopted) {
            attempt_adopt_data(a);
        }
    }
    if (a != NULL && !attempt_is_own(a)) {
        guest_started(a, s->started_wall_us, kinds[s->kind]);
    } else {
        n->executor->owner->started(n, s->run, s->attempt, kinds[s->kind], s->started_wall_us);
    }
}

/* What the attempt took, and how its end reads. */
static void result_of(struct attempt *a, const struct sandbox_ended *s, struct job_result *ret,
                      char detail[ERR_TEXT_MAX])
{
    struct node *n = a->node;
    const struct sandbox_result *r = &s->result;
    uint64_t elapsed =
        r->ended_mono_us > r->started_mono_us ? r->ended_mono_us - r->started_mono_us : 0;
    struct telemetry_meter meter;
    struct telemetry_totals totals;

    if (a->stage == ATTEMPT_RUNNING) {
        meter = a->meter;
        n->executor->busy_us += executor_share_us(
            n->executor, a->started_us, elapsed != 0 ? a->started_us + elapsed : sys_mono_us());
    } else {
        telemetry_meter_init(&meter, &s->usage.base, r->started_wall_us, s->usage.peak_was_reset);
    }
    telemetry_meter_end(&meter, s->usage.end.has != 0 ? &s->usage.end : NULL, elapsed, &totals);
    executor_used_end(a, &meter, &s->usage.end, totals.oom_kills);
    spec_result_of(r, &totals, ret);
    ret->innocent = r->reason == SANDBOX_LOST && r->signal == SIGTERM; /* the machine's shutdown */
    ret->usage.cache_class = a->cache;
    (void)attempt_progress_read(a, &ret->progress);
    if (s->adopted && a->stage != ATTEMPT_RUNNING) {
        attempt_adopt_data(a);
    }
    attempt_end_data(a, s, elapsed, ret, detail);
    if (ret->started_us != 0 && elapsed != 0) {
        room_learn(n->executor->room, elapsed);
    }
    learn_ended(n, &a->run, ret, &totals);
}

/* Ended in an earlier life, or nobody's, or given up to another owner. */
static void ended_for_nobody(struct node *n, const struct sandbox_ended *s)
{
    if (room_give_back(n->executor->room, s->run, s->attempt)) {
        n->executor->owner->room(n);
    }
    executor_orphan_check(n, s->run, s->attempt);
}

static void on_ended(void *arg, const struct sandbox_ended *s)
{
    struct node *n = arg;
    struct attempt *a = attempt_of(n, s->run, s->attempt, s->adopted);
    char detail[ERR_TEXT_MAX];
    struct job_result result;
    struct run known;

    show_groups(n, s->rdt_free);
    if (a != NULL && attempt_is_own(a) && !n->executor->owner->knows(n, s->run, &known)) {
        attempt_free(a);
        a = NULL;
    }
    if (a == NULL) {
        ended_for_nobody(n, s);
        return;
    }
    result_of(a, s, &result, detail);
    if (!attempt_is_own(a)) {
        executor_samples_text(a, &a->report.samples);
        guest_ended(a, &result);
        return;
    }
    executor_samples_keep(a);
    attempt_give_room_back(a);
    attempt_free(a);
    n->executor->owner->ended(n, s->run, s->attempt, &result);
}

static void on_failed(void *arg, struct ulid run, uint32_t attempt, int rc, const char *text)
{
    struct attempt *a = attempt_match(arg, run, attempt);

    if (a == NULL || a->stage != ATTEMPT_LAUNCHING) {
        return;
    }
    if (rc == -ESTALE) {
        supply_want_lost(a->image);
    }
    /* SHUTDOWN: the next life starts it. NODEV: the next inventory says what has gone. */
    a->slotless = rc == -EAGAIN || rc == -ESHUTDOWN || rc == -ENODEV;
    attempt_refused(a, rc, text);
}

static void on_unpacked(void *arg, const struct digest *diff_id, int rc, const char *text,
                        uint64_t bytes, uint64_t entries, int index_fd)
{
    supply_unpacked(arg, diff_id, rc, text, index_fd);
}

static void on_layer_removed(void *arg, const struct digest *diff_id, int rc, const char *text)
{
    char d[DIGEST_TEXT_CAP];

    if (rc != 0 && rc != -EBUSY && rc != -ENOENT) {
        log_warn("layer %s was not removed: %s", digest_format(diff_id, d), text);
    }
}

static void on_adopted(void *arg)
{
    struct node *n = arg;

    n->executor->owner->adopted(n);
}

static void on_lost(void *arg, const char *why)
{
    struct node *n = arg;

    n->on_broken(n->arg, why);
}

const struct sandbox_client_events executor_launcher_events = {
    .hello = on_hello,
    .started = on_started,
    .egress_set = executor_dns_egress_set,
    .ended = on_ended,
    .failed = on_failed,
    .unpacked = on_unpacked,
    .run_removed = executor_on_removed,
    .layer_removed = on_layer_removed,
    .adopted = on_adopted,
    .inventory = executor_on_inventory,
    .lost = on_lost,
};
