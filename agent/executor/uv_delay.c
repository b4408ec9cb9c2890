/* Measures how long other load delays running attempts, from their CPU counters. An attempt's
 * counters are read often only while it is being delayed. */
#include "agent/executor/uv_executor_internal.h"
#include "common/sys/sys.h"

/* After reading the attempts' counters, pause PAUSE_TIMES as long as that took. So readings take at
 * most a fiftieth of the loop's time, however many attempts are delayed. */
enum { PAUSE_TIMES = 50, PAUSE_MIN_US = 10000, PAUSE_MAX_US = 1000000 };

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
    read_at(x, now + a->delay.due_us, now);
}

static void read_all(void *arg)
{
    struct executor *x = arg;
    uint64_t next = UINT64_MAX;
    uint64_t readings = 0;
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
            now = sys_mono_us();
            telemetry_delay_add(&a->delay, &reading, now - a->started_us, busy_milli);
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
}

void executor_delay_end(const struct attempt *a, const struct telemetry_reading *end,
                        struct telemetry_totals *totals)
{
    telemetry_delay_end(&a->delay, end, capacity_get_busy_milli(a->node->executor->capacity),
                        totals);
}
