/* The delay of runs of known shape, under a model of how the kernel keeps cpu.pressure. */
#include "agent/sandbox/sandbox_msg.h"
#include "agent/telemetry/telemetry.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

enum { CPUS = 4, STEP_US = 1000 };

struct shape {
    const char *name;
    unsigned sleep_ms, work_ms; /* first the one, then the other, in each thread */
    unsigned threads;
    unsigned stay_ms; /* then a thread moves on to the next processor */
};

struct kernel {
    struct telemetry_reading r;
    uint64_t wanted_us[CPUS], waited_us[CPUS]; /* since the last reading */
};

static const struct telemetry_reading *kernel_read(struct kernel *k)
{
    uint64_t sum = 0;
    uint64_t weights = 0;

    for (size_t i = 0; i < CPUS; i++) {
        sum += k->waited_us[i] * k->wanted_us[i];
        weights += k->wanted_us[i];
        k->waited_us[i] = k->wanted_us[i] = 0;
    }
    k->r.psi_cpu_us += weights != 0 ? sum / weights : 0;
    k->r.psi_cpu_full_us = (uint32_t)k->r.psi_cpu_us;
    return &k->r;
}

/* The run has its processors in one step of `crowding`. Returns its time less its delay. */
static uint64_t alone_ms(const struct shape *s, unsigned crowding, uint32_t has, unsigned *readings)
{
    struct kernel k = { .r = { .has = has, .psi_cpu_us = UINT32_MAX - 5000 } };
    struct telemetry_delay d;
    uint64_t now = 0;

    telemetry_delay_init(&d, kernel_read(&k), CPUS * 1000);
    for (unsigned ms = 0; ms < s->sleep_ms + s->work_ms * crowding; ms++) {
        for (unsigned t = 0; ms >= s->sleep_ms && t < s->threads; t++) {
            const unsigned cpu = (ms / s->stay_ms + t) % CPUS;
            const bool runs = (ms - s->sleep_ms) % crowding == 0;
            k.wanted_us[cpu] += STEP_US;
            k.waited_us[cpu] += runs ? 0 : STEP_US;
            k.r.cpu_total_us += runs ? STEP_US : 0;
        }
        now += STEP_US;
        if (now >= d.due_us) {
            telemetry_delay_add(&d, kernel_read(&k), now, crowding * CPUS * 1000);
            ++*readings;
        }
    }
    struct telemetry_totals t = { .elapsed_us = now, .cpu_total_us = k.r.cpu_total_us };
    telemetry_delay_end(&d, kernel_read(&k), crowding * CPUS * 1000, &t);
    assert_true((t.has & TELEMETRY_HAS_DELAY) != 0);
    return (t.elapsed_us - t.delayed_us + 500) / 1000;
}

TEST(a_run_takes_the_same_time_alone_however_crowded_its_node_is)
{
    static const struct shape shapes[] = {
        { "one thread", 0, 500, 1, 100000 },
        { "a thread that moves", 0, 500, 1, 300 },
        { "short-lived children", 0, 500, 1, 3 },
        { "many threads", 0, 500, 4, 100000 },
        { "a sleeper", 2000, 20, 1, 10 },
        { "half asleep", 400, 400, 1, 40 },
        { "a short run", 0, 3, 1, 5 },
    };
    static const uint32_t kernels[] = {
        TELEMETRY_HAS_CPU | TELEMETRY_HAS_PSI_CPU | TELEMETRY_HAS_PSI_CPU_FULL,
        TELEMETRY_HAS_CPU | TELEMETRY_HAS_PSI_CPU,
        TELEMETRY_HAS_CPU,
    };
    unsigned readings = 0;

    for (size_t i = 0; i < ARRAY_LEN(shapes); i++) {
        const uint64_t truth = shapes[i].sleep_ms + shapes[i].work_ms;
        for (size_t k = 0; k < ARRAY_LEN(kernels); k++) {
            for (unsigned crowding = 1; crowding <= 8; crowding *= 2) {
                const uint64_t got = alone_ms(&shapes[i], crowding, kernels[k], &readings);
                if (got < truth - truth / 10 || got > truth + truth / 10) {
                    fail_msg("%s, kernel %zu, crowding %u: %llu ms, not %llu", shapes[i].name, k,
                             crowding, (unsigned long long)got, (unsigned long long)truth);
                }
            }
        }
    }
}

TEST(a_run_that_is_not_delayed_is_read_rarely)
{
    const struct shape minute = { "a minute", 0, 60000, 1, 1000 };
    unsigned readings = 0;

    (void)alone_ms(&minute, 1, TELEMETRY_HAS_CPU | TELEMETRY_HAS_PSI_CPU, &readings);
    assert_in_range(readings, 60, 90);
}

TEST(without_pressure_throttled_time_is_a_delay)
{
    struct telemetry_reading r = { .has = TELEMETRY_HAS_CPU };
    struct telemetry_totals t = { .elapsed_us = 1000000,
                                  .cpu_total_us = 200000,
                                  .throttled_us = 1800000 };
    struct telemetry_delay d;

    telemetry_delay_init(&d, &r, 4000);
    telemetry_delay_end(&d, &r, 100, &t); /* two threads with a fifth of a processor */
    assert_int_equal(t.delayed_us, 900000);
}

TEST(a_run_without_a_control_group_has_no_delay)
{
    const struct telemetry_reading none = { .has = 0 };
    struct telemetry_totals t = { .elapsed_us = 1000 };
    struct telemetry_delay d;

    telemetry_delay_init(&d, &none, 4000);
    telemetry_delay_end(&d, &none, 64000, &t);
    assert_int_equal(t.has, 0);
}

TEST(the_full_line_is_read_and_goes_through_the_launchers_words)
{
    struct telemetry_reading r = { .has = 0 };
    uint64_t words[SANDBOX_READING_WORDS];

    assert_int_equal(
        telemetry_parse(TELEMETRY_CPU_PRESSURE,
                        STR("some avg10=0.00 total=9000000000\nfull avg10=0.00 total=4294967303\n"),
                        &r),
        0);
    sandbox_reading_to_words(&r, words);
    sandbox_reading_from_words(words, &r);
    assert_int_equal(r.has, TELEMETRY_HAS_PSI_CPU | TELEMETRY_HAS_PSI_CPU_FULL);
    assert_true(r.psi_cpu_us == 9000000000 && r.psi_cpu_full_us == 7);
}
