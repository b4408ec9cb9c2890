/* Handles the launcher's events about sandboxes, layers and directories. */
#include <errno.h>
#include <string.h>

#include "agent/executor/no_network.h"
#include "agent/executor/spec.h"
#include "agent/executor/uv_executor_internal.h"
#include "common/sys/sys.h"

enum { LOG_END_BYTES = 16384 };

static void on_hello(void *arg, const struct sandbox_hello *h)
{
    struct node *n = arg;

    n->executor->hello = *h;
    if (!n->executor->said_hello) {
        n->executor->said_hello = true;
        executor_publish_capacity(n);
        if (remote_attempts_load(n) != 0 || n->executor->hooks->load(n) != 0) {
            n->on_broken(n->arg,
                         "the saved state of workers and of other nodes' runs could not be read");
        } else {
            n->executor->owner->hello(n);
        }
    }
}

/* Sets the gauge of free resctrl monitoring groups. free_and_1 is their number plus 1, or 0 without
 * resctrl. */
static void show_groups(struct node *n, uint32_t free_and_1)
{
    telemetry_gauge_clear(n->metrics, TELEMETRY_RDT_RMIDS_FREE);
    if (free_and_1 > 0) {
        telemetry_gauge(n->metrics, TELEMETRY_RDT_RMIDS_FREE, TELEMETRY_NO_LABELS, free_and_1 - 1);
    }
}

void attempt_hold_reservation(const struct attempt *a)
{
    (void)capacity_hold_again(a->node->executor->capacity, &a->run,
                              a->doc != NULL ? a->doc->job : NULL);
}

struct attempt *attempt_of(struct node *n, struct ulid id, uint32_t attempt, bool adopted)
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

void attempt_started(struct attempt *a, enum run_start how, int64_t at_us)
{
    if (attempt_is_own(a)) {
        a->run.start = (uint8_t)how;
        a->node->executor->owner->started(a->node, a->run.id, a->run.attempt, how, at_us);
    } else {
        remote_attempt_started(a, at_us, how);
    }
}

bool executor_has_strays(const struct node *n)
{
    return n->executor->strays.len != 0;
}

static void stray_ended(struct buf *strays, struct ulid id)
{
    for (size_t at = 0; at < strays->len; at += sizeof id) {
        if (memcmp(strays->data + at, &id, sizeof id) == 0) {
            memmove(strays->data + at, strays->data, sizeof id);
            buf_consume(strays, sizeof id);
            return;
        }
    }
}

static void on_started(void *arg, struct sandbox_started *s)
{
    static const enum run_start kinds[] = {
        [SANDBOX_COLD] = RUN_START_COLD,
        [SANDBOX_CACHED] = RUN_START_CACHED,
        [SANDBOX_WARM] = RUN_START_WARM,
    };
    struct node *n = arg;

    show_groups(n, s->rdt_free);
    if (n->executor->hooks->started(n, s)) {
        return;
    }
    struct attempt *a = attempt_of(n, s->run, s->attempt, s->adopted);
    const struct job *job = a != NULL && a->doc != NULL ? a->doc->job : NULL;
    const struct run *starting = a != NULL && a->stage < ATTEMPT_RUNNING ? &a->run : NULL;
    executor_ports_started(n, starting, job, s);
    executor_terminal_started(n, starting, s);
    executor_dns_started(n, a != NULL, job, s);
    if (a == NULL || a->stage >= ATTEMPT_RUNNING) {
        telemetry_fds_close(&s->fds);
    } else {
        attempt_move(a, ATTEMPT_RUNNING);
        if (a->image != NULL) {
            supply_reference_started(a->image);
        }
        a->fds = s->fds;
        a->started_us = executor_mono_of(s->started_wall_us);
        a->cache = (uint8_t)s->cache;
        telemetry_meter_init(&a->meter, &s->base, s->started_wall_us, s->peak_was_reset);
        executor_used_begin(a, s->adopted);
        attempt_hold_reservation(a);
        if (s->adopted) {
            attempt_adopt_data(a);
        }
    }
    if (a != NULL) {
        attempt_started(a, kinds[s->kind], s->started_wall_us);
    } else {
        if (s->adopted) {
            (void)buf_add(&n->executor->strays, &s->run, sizeof s->run);
        }
        n->executor->owner->started(n, s->run, s->attempt, kinds[s->kind], s->started_wall_us);
    }
}

/* Returns the end of a stream of `bytes` bytes, from the attempt's files in dirfd. */
static struct str read_stream_end(const struct attempt *a, int dirfd, enum sandbox_stream stream,
                                  uint64_t bytes, char text[LOG_END_BYTES])
{
    struct sandbox_output *o;
    uint64_t pos = bytes > LOG_END_BYTES ? bytes - LOG_END_BYTES : 0;
    size_t len = 0;
    size_t got = 1;

    if (bytes == 0 || sandbox_output_open(dirfd, a->run.id, a->run.attempt, &o, NULL) != 0) {
        return STR("");
    }
    while (got != 0 && LOG_END_BYTES - len >= SANDBOX_READ_MIN &&
           sandbox_output_read(o, stream, &pos, text + len, LOG_END_BYTES - len, &got, NULL) == 0) {
        len += got;
    }
    sandbox_output_free(o);
    return (struct str){ text, len };
}

/* Returns the end of the log of a program that failed for no known cause, else an empty text. */
static struct str read_log_end(const struct attempt *a, const struct job_result *r,
                               char text[LOG_END_BYTES])
{
    const bool failed =
        r->reason == RUN_REASON_SIGNAL || (r->reason == RUN_REASON_EXIT && r->exit_code != 0);
    /* A program may also report a full disk, delete its files and exit with 0. */
    const bool may_be_cut = spec_may_have_filled_disk(&a->run.limits, r);

    return (failed || (may_be_cut && r->reason == RUN_REASON_EXIT)) && str_of(r->detail).n == 0
               ? read_stream_end(a, a->node->dirs.runs, SANDBOX_STDERR, r->log_bytes, text)
               : STR("");
}

bool attempt_test_stream_end(const struct attempt *a, int dirfd, enum sandbox_stream stream,
                             const struct sandbox_result *r, bool (*test)(struct str end))
{
    const uint64_t bytes = stream == SANDBOX_STDOUT ? r->stdout_bytes : r->stderr_bytes;
    char text[LOG_END_BYTES];

    return test(read_stream_end(a, dirfd, stream, bytes, text));
}

/* Builds the attempt's result from the launcher's report, and learns from it. */
static void result_of(struct attempt *a, const struct sandbox_ended *s, struct job_result *ret,
                      char detail[ERR_TEXT_MAX])
{
    struct node *n = a->node;
    const struct sandbox_result *r = &s->result;
    uint64_t elapsed =
        r->ended_mono_us > r->started_mono_us ? r->ended_mono_us - r->started_mono_us : 0;
    struct telemetry_meter meter;
    struct telemetry_totals totals;
    char text[LOG_END_BYTES];

    if (a->stage == ATTEMPT_RUNNING) {
        meter = a->meter;
        n->executor->busy_us += executor_share_us(
            n->executor, a->started_us, elapsed != 0 ? a->started_us + elapsed : sys_mono_us());
    } else {
        telemetry_meter_init(&meter, &s->usage.base, r->started_wall_us, s->usage.peak_was_reset);
        telemetry_delay_init(&a->delay, &s->usage.base, n->executor->hello.cpus_milli);
    }
    telemetry_meter_end(&meter, s->usage.end.has != 0 ? &s->usage.end : NULL, elapsed, &totals);
    executor_delay_end(a, &s->usage.end, &totals);
    executor_used_end(a, &meter, &s->usage.end, totals.oom_kills);
    spec_result_of(r, &totals, ret);
    ret->usage.cache_class = a->cache;
    ret->usage.counts[RUN_THREADS] = a->threads;
    (void)attempt_progress_read(a, &ret->progress);
    if (s->adopted && a->stage != ATTEMPT_RUNNING) {
        attempt_adopt_data(a);
    }
    const struct str log_end = read_log_end(a, ret, text);
    spec_explain_no_space(&a->run.limits, &n->settings, log_end, ret);
    const uint64_t used = attempt_end_memory(a, &s->usage.end, r->hits, log_end, ret, detail);
    if (a->run.debug != RUN_DEBUG_NONE) {
        spec_debug_result(ret, detail);
        return;
    }
    (void)attempt_remove_full_cache(a, r->fullest_cache, spec_reports_no_space(log_end), ret,
                                    detail);
    attempt_end_data(a, s, elapsed, ret, detail);
    /* A program with an empty log may have printed its error to stdout. */
    if (spec_may_lack_network(&a->run.limits, ret) &&
        attempt_test_stream_end(a, n->dirs.runs,
                                r->stderr_bytes != 0 ? SANDBOX_STDERR : SANDBOX_STDOUT, r,
                                spec_ends_with_network_error)) {
        spec_explain_no_network(ret, detail);
    }
    if (s->usage.refused.count == 0) {
        spec_explain_no_route(&a->run.limits, log_end, ret);
    }
    if (ret->started_us != 0 && elapsed != 0) {
        capacity_learn(n->executor->capacity, elapsed);
    }
    /* Learn the memory need from `used`, not from the kernel's peak: that includes page cache,
     * which is unbounded for a run whose limit may grow. */
    const struct learn_lesson lesson = { .memory_need_bytes = used,
                                         .memory_limit_bytes = ret->reason == RUN_REASON_OOM
                                                                   ? ret->memory_reserve_bytes
                                                                   : ret->memory_bytes };
    if (!job_result_is_bystander(ret)) {
        learn_ended(n, &a->run, ret, &totals, used != 0 ? &lesson : NULL);
    }
}

/* Adds to the result the connections that the firewall, the resolver and the service relays
 * refused. */
static void add_refusals(const struct attempt *a, const struct sandbox_ended *s,
                         const struct run_refused *of_services, struct job_result *r)
{
    struct sandbox_dns *dns = a->node->executor->dns;

    r->usage.refused = *of_services;
    spec_refused_add(&r->usage.refused, &s->usage.refused);
    if (dns != NULL) {
        const struct sandbox_refused names = sandbox_dns_refused(dns, s->run, s->attempt);
        spec_refused_add(&r->usage.refused, &names);
    }
}

/* Cleans up after an attempt whose result nobody needs: it ended before a restart, its run is
 * unknown, or another node owns the run now. */
static void ended_for_nobody(struct node *n, struct ulid id, uint32_t attempt)
{
    if (capacity_release(n->executor->capacity, id, attempt)) {
        n->executor->owner->capacity(n);
    }
    executor_orphan_check(n, id, attempt);
}

void attempt_finish(struct attempt *a, const struct job_result *result)
{
    struct node *n = a->node;
    const struct ulid id = a->run.id;
    const uint32_t attempt = a->run.attempt;
    struct run known;

    if (!attempt_is_own(a)) {
        executor_samples_text(a, &a->report.samples);
        remote_attempt_ended(a, result);
    } else if (!n->executor->owner->knows(n, id, &known)) {
        attempt_drop_output(a);
        attempt_free(a);
        ended_for_nobody(n, id, attempt);
    } else {
        attempt_keep_output(a, result);
        executor_samples_keep(a);
        attempt_release_reservation(a);
        attempt_free(a);
        n->executor->owner->ended(n, id, attempt, result);
    }
}

static void on_ended(void *arg, const struct sandbox_ended *s)
{
    struct node *n = arg;
    char detail[ERR_TEXT_MAX];
    struct job_result result;

    show_groups(n, s->rdt_free);
    const struct run_refused of_services = executor_sockets_ended(n, s);
    if (n->executor->hooks->ended(n, s)) {
        return;
    }
    struct attempt *a = attempt_of(n, s->run, s->attempt, s->adopted);
    if (a == NULL) {
        stray_ended(&n->executor->strays, s->run);
        ended_for_nobody(n, s->run, s->attempt);
        return;
    }
    result_of(a, s, &result, detail);
    add_refusals(a, s, &of_services, &result);
    spec_refused_explain(&result, detail);
    attempt_explain_timeout(a, &result, detail);
    attempt_finish(a, &result);
}

static void on_failed(void *arg, struct ulid run, uint32_t attempt, int rc, const char *text)
{
    struct node *n = arg;
    struct attempt *a = attempt_match(n, run, attempt);

    if (n->executor->hooks->failed(n, run, rc, text) || a == NULL ||
        a->stage != ATTEMPT_LAUNCHING) {
        return;
    }
    if (rc == -ESTALE) {
        supply_reference_lost(a->image);
    }
    /* After these errors, a retry at once would fail again, so do not wake the queue. After
     * ESHUTDOWN the next agent process starts the run; after ENODEV the launcher's next inventory
     * says which volume or device has gone. */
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
    if (rc != 0 && rc != -EBUSY && rc != -ENOENT) {
        log_warn("layer %s was not removed: %s", DIGEST_TEXT(diff_id), text);
    }
}

static void on_adopted(void *arg)
{
    struct node *n = arg;

    n->executor->hooks->adopted(n);
    n->executor->owner->adopted(n);
}

static void on_fullness(void *arg, struct ulid run, const struct sandbox_fullness *f)
{
    struct node *n = arg;

    n->executor->hooks->fullness(n, run, f);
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
    .fullness = on_fullness,
    .memory_left = executor_on_memory_left,
    .adopted = on_adopted,
    .inventory = executor_on_inventory,
    .lost = on_lost,
};
