/* Measures how long other load delays running attempts, from their counters of CPU and I/O. An
 * attempt's counters are read often only while it is being delayed, or waits for a disk. */
#include <fcntl.h>
#include <sys/param.h>

#include "agent/executor/spec.h"
#include "agent/executor/uv_executor_internal.h"
#include "common/sys/sys.h"

/* After reading the attempts' counters, pause PAUSE_TIMES as long as that took. So readings take at
 * most a fiftieth of the loop's time, however many attempts are delayed. */
enum { PAUSE_TIMES = 50, PAUSE_MIN_US = 10000, PAUSE_MAX_US = 1000000 };
/* An attempt that waits for I/O for this part of its time is read so often. */
static const double waiting_min = 0.05;
enum { DISK_INTERVAL_US = 50000 };

static void read_all(void *arg);

static void read_at(struct executor *x, uint64_t due_us, uint64_t now_us)
{
    if (!scope_timer_active(&x->delays) || due_us < x->delays_due_us) {
        x->delays_due_us = due_us;
        scope_timer_start(&x->node->scope, &x->delays,
                          (due_us > now_us ? due_us - now_us : 0) / 1000 + 1, 0, read_all, x);
    }
}

void executor_delay_begin(struct attempt *a)
{
    struct executor *x = a->node->executor;
    const uint64_t now = sys_mono_us();

    telemetry_delay_init(&a->delay, &a->meter.base, x->hello.cpus_milli);
    a->io_wait_us = a->meter.base.psi_io_us;
    read_at(x, now + a->delay.due_us, now);
}

/* Gives the attempt's wait for I/O to its hold. Returns true if that may have made room. */
static bool follow_disk(struct attempt *a, const struct telemetry_reading *now, uint64_t at_us)
{
    const uint64_t wait_us = telemetry_since(a->io_wait_us, now->psi_io_us);

    a->io_wait_us += wait_us;
    return (a->meter.base.has & TELEMETRY_HAS_PSI_IO) != 0 &&
           capacity_follow_disk(a->node->executor->capacity, a->run.id, at_us, wait_us,
                                telemetry_since(a->delay.some_us, now->psi_cpu_us));
}

/* Reads what the disks do while a run waits for I/O. Returns true if that has made room. */
static bool gauge_disks(struct executor *x, uint64_t now_us)
{
    AUTO_BUF struct buf text = BUF_INIT(DISKSTATS_DEVICES * 1024);
    const uint64_t elapsed_us = now_us - x->diskstats_us;

    if (elapsed_us < DISK_INTERVAL_US * 3 / 4) {
        return false;
    }
    (void)sys_read_file(AT_FDCWD, "/proc/diskstats", text.max, &text, NULL); /* else none is busy */
    x->diskstats_us = now_us;
    telemetry_diskstats_add(&x->diskstats, buf_str(&text));
    return capacity_measure_disks(x->capacity, elapsed_us < PAUSE_MAX_US ? elapsed_us : 0,
                                  &x->diskstats);
}

/* Adds a reading of the attempt, and sets *has_waited if it has waited for I/O since its last
 * reading. Returns true if that may have made room. */
static bool add_reading(struct attempt *a, const struct telemetry_reading *now, uint32_t busy_milli,
                        bool *has_waited)
{
    const uint64_t at_us = sys_mono_us() - a->started_us;
    const double part = (double)telemetry_since(a->io_wait_us, now->psi_io_us) /
                        (double)(telemetry_since(a->delay.at_us, at_us) + 1);
    const bool is_freed = follow_disk(a, now, at_us);

    telemetry_delay_add(&a->delay, now, at_us, busy_milli);
    if (part > waiting_min) {
        *has_waited = true;
        a->delay.due_us = MIN(a->delay.due_us, at_us + DISK_INTERVAL_US);
    }
    return is_freed;
}

static void read_all(void *arg)
{
    struct executor *x = arg;
    uint64_t next = UINT64_MAX;
    uint64_t readings = 0;
    bool is_freed = false;
    bool has_waited = false;
    /* duration of the fastest reading; slower ones only show that this process was preempted */
    uint64_t fastest = UINT64_MAX;
    uint64_t now = sys_mono_us();
    const uint32_t busy_milli = capacity_get_busy_milli(x->capacity);

    LIST_EACH (pos, &x->attempts) {
        struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        struct telemetry_reading reading;
        if (a->stage != ATTEMPT_RUNNING) {
            continue;
        }
        if (now + PAUSE_MIN_US / 2 >= a->started_us + a->delay.due_us) {
            const uint64_t before = now;
            if (telemetry_read(&a->fds, TELEMETRY_CPU, &reading) != 0) {
                continue;
            }
            is_freed |= add_reading(a, &reading, busy_milli, &has_waited);
            now = sys_mono_us();
            fastest = now - before < fastest ? now - before : fastest;
            readings++;
        }
        const uint64_t due = a->started_us + a->delay.due_us;
        next = due < next ? due : next;
    }
    if (next != UINT64_MAX) {
        uint64_t pause = readings != 0 ? readings * fastest * PAUSE_TIMES : 0;
        pause = pause < PAUSE_MIN_US ? PAUSE_MIN_US : pause > PAUSE_MAX_US ? PAUSE_MAX_US : pause;
        read_at(x, next > now + pause ? next : now + pause, now);
    }
    if ((has_waited && gauge_disks(x, now)) || is_freed) {
        x->owner->capacity(x->node);
    }
}

void executor_delay_end(struct attempt *a, const struct telemetry_reading *end,
                        struct telemetry_totals *totals)
{
    const struct capacity *capacity = a->node->executor->capacity;

    telemetry_delay_end(&a->delay, end, capacity_get_busy_milli(capacity), totals);
    if (a->stage != ATTEMPT_RUNNING || (totals->has & TELEMETRY_HAS_DELAY) == 0) {
        return;
    }
    (void)follow_disk(a, end, totals->elapsed_us);
    const bool is_late = totals->elapsed_us / 1000 >= a->run.limits.timeout_ms;
    const struct capacity_disk_time disk = capacity_get_disk_time(capacity, a->run.id, is_late);
    /* One thread may have waited for a disk while another computed. */
    const uint64_t idle_us = telemetry_since(
        totals->delayed_us + totals->cpu_total_us * 1000 / a->delay.cpus_milli, totals->elapsed_us);
    totals->disk_alone_us = disk.alone_us;
    totals->disk_delayed_us = disk.delayed_us < idle_us ? disk.delayed_us : idle_us;
    totals->delayed_us += totals->disk_delayed_us;
}

void attempt_explain_timeout(struct attempt *a, struct job_result *r, char detail[ERR_TEXT_MAX])
{
    struct capacity *capacity = a->node->executor->capacity;

    if (spec_explain_crowding(&a->run, capacity_was_misjudged(capacity, a->run.id), r, detail)) {
        capacity_retreat_on_disk(capacity, a->run.id);
    }
}
