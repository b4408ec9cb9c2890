/*
 * Clusters of one to four nodes that live through two faults, while clients edit, reorder, pause
 * and delete their triggers. tests/lib/virtual_due.h has the checks. The same seed gives the same
 * lines.
 */
#include <stdio.h>
#include <string.h>

#include "tests/lib/virtual_firing.h"
#include "tests/lib/virtual_play.h"

enum { EPISODES = 2, CALM_S = 15, PER_JOB_MAX = 5, STEP_US = 2000 };

struct episode {
    enum firing_fault fault;
    unsigned hosts, seconds;
};

static const char *const sources[] = { "a", "b" }; /* the job "next" comes after these */
static struct rng
    rng; /* not the world's, so that a seed keeps its faults when the product changes */
static struct fan_in {
    unsigned submits, calm_steps;
} fan_in;

static unsigned draw_below(size_t n)
{
    return (unsigned)rng_below(&rng, n);
}

/* ---- triggers ---- */

static void choose_times(struct due_spec *s)
{
    static const unsigned periods_s[] = { 10, 15, 20, 30 };

    s->period_s = periods_s[draw_below(ARRAY_LEN(periods_s))];
    s->phase_s = s->is_cron ? draw_below(s->period_s) : s->phase_s;
}

static void choose_options(struct due_spec *s)
{
    s->jitter_s = draw_below(3) == 0 ? 1 + draw_below(8) : 0;
    s->deadline_s = draw_below(2) == 0 ? 15 : 0;
    s->overlap = draw_below(2) == 0 ? DUE_ALLOW : (enum due_overlap)draw_below(3);
    s->catch_up = draw_below(3) == 0 ? DUE_NONE : (enum due_catch_up)draw_below(3);
}

static void add_trigger(const char *job, enum due_kind kind)
{
    struct due_spec s = { .kind = kind, .job = job, .is_named = kind < DUE_AFTER && draw_below(2) };

    if (kind == DUE_SCHEDULE) {
        s.is_cron = draw_below(2) == 0;
        choose_times(&s);
        choose_options(&s);
    } else if (kind == DUE_SENSOR && draw_below(4) != 0) {
        s.threshold = 1;
        s.for_s = draw_below(5) == 0 ? 2 : 0;
        s.every_s = draw_below(5) == 0 ? 20 : 0;
    } else if (kind == DUE_AFTER) {
        s.prior = sources[draw_below(ARRAY_LEN(sources))];
        s.on = (enum due_on)draw_below(DUE_ONS);
    }
    for (const struct due_trigger *t = due_triggers; t < due_triggers + due_triggers_len; t++) {
        if (kind == DUE_AFTER && firing_is_of_job(t, job) && t->spec.prior == s.prior &&
            t->spec.on == s.on) {
            return; /* the model could not tell two equal triggers apart */
        }
    }
    (void)firing_add(&s);
}

static void create_source(const char *job)
{
    add_trigger(job, DUE_SCHEDULE);
    add_trigger(job, DUE_SENSOR);
    add_trigger(job, (enum due_kind)draw_below(DUE_AFTER));
    firing_apply(job);
}

static void create_jobs(void)
{
    static const char *const others[] = { "left", "right", "batch", "then", "next" };

    for (size_t i = 0; i < ARRAY_LEN(sources); i++) {
        create_source(sources[i]);
    }
    (void)firing_add(&(struct due_spec){ .kind = DUE_THEN, .job = "then", .prior = "batch" });
    add_trigger("next", DUE_FAN_IN);
    add_trigger("next", DUE_AFTER);
    add_trigger("next", DUE_AFTER);
    for (size_t i = 0; i < ARRAY_LEN(others); i++) {
        firing_apply(others[i]);
    }
}

static struct due_trigger *choose_trigger(void)
{
    for (;;) {
        struct due_trigger *t = &due_triggers[draw_below(due_triggers_len)];
        if (!t->spec.is_removed && t->spec.kind != DUE_THEN) {
            return t;
        }
    }
}

static unsigned count_triggers(const char *job, bool only_paused)
{
    unsigned count = 0;

    for (const struct due_trigger *t = due_triggers; t < due_triggers + due_triggers_len; t++) {
        count += firing_is_of_job(t, job) && (!only_paused || t->spec.is_paused);
    }
    return count;
}

static void edit_in_place(struct due_spec *s)
{
    const unsigned choice = draw_below(5);

    if (s->kind != DUE_SCHEDULE) {
        s->threshold += s->threshold != 0;
    } else if (choice < 2) {
        choose_times(s);
    } else if (choice < 4) {
        choose_options(s);
    } else {
        s->is_paused_by_document = true;
    }
}

/* Applies the trigger's job with a new command, and mostly with one change of its triggers. */
static void edit_job(struct due_trigger *t)
{
    const char *job = t->spec.job;
    const unsigned choice = draw_below(10);

    if (t->spec.is_paused_by_document && choice % 2 == 0) {
        t->spec.is_paused_by_document = false;
    } else if (choice < 3) {
        edit_in_place(&t->spec);
    } else if (choice < 6) {
        firing_move_to_top(t);
    } else if (choice < 8 && count_triggers(job, false) < PER_JOB_MAX) {
        add_trigger(job,
                    t->spec.kind >= DUE_AFTER ? DUE_AFTER : (enum due_kind)draw_below(DUE_AFTER));
    } else if (choice < 9 && count_triggers(job, false) > 1 && t->spec.kind != DUE_FAN_IN) {
        firing_remove(t);
    }
    firing_apply(job);
}

static void change_trigger(struct due_trigger *t)
{
    const char *job = t->spec.job;
    const unsigned choice = draw_below(40);
    const bool may_pause = !t->spec.is_job_paused && !t->spec.is_paused_by_document;

    if (t->spec.is_job_paused && choice < 25) {
        firing_pause_job(job, false);
    } else if (may_pause && choice < (t->spec.is_paused ? 25 : 7)) {
        firing_pause(t, !t->spec.is_paused);
    } else if (may_pause && choice < 9 && count_triggers(job, true) == 0) {
        firing_pause_job(job, true);
    } else if (choice == 39 && t->spec.kind < DUE_AFTER) {
        firing_delete_job(job);
        create_source(job);
    } else {
        edit_job(t);
    }
}

/* ---- the world ---- */

/* The next end comes only when the last one is counted, so that the model knows the rounds. */
static void feed_fan_in(bool is_calm)
{
    if (fan_in.calm_steps < 2 * DUE_SETTLE_S) {
        fan_in.calm_steps = is_calm && firing_has_submit_ended() ? fan_in.calm_steps + 1 : 0;
    } else if (draw_below(4) == 0 && firing_submit(fan_in.submits % 2 == 0 ? "left" : "right")) {
        fan_in = (struct fan_in){ .submits = fan_in.submits + 1 };
    }
}

static void send_input(void)
{
    struct due_trigger *t = choose_trigger();

    if (t->spec.kind == DUE_SENSOR) {
        firing_publish(t);
    } else if (t->spec.kind == DUE_HOOK && draw_below(3) == 0) {
        firing_call_hook(t);
    }
}

/* Lets the clients act for about a second. */
static void play_step(bool is_calm)
{
    if (draw_below(4) == 0) {
        change_trigger(choose_trigger());
    }
    if (draw_below(50) == 0) {
        firing_submit_batch();
    }
    feed_fan_in(is_calm);
    virtual_run(virtual_now_us() + draw_below(2 * DUE_SECOND_US));
    send_input();
}

static void play_seconds(unsigned seconds, bool is_calm)
{
    for (const int64_t end_us = due_now_us() + seconds * DUE_SECOND_US; due_now_us() < end_us;) {
        play_step(is_calm);
    }
}

/* Most faults begin within a few writes of a message, or of a run's change. */
static void await_busy_moment(void)
{
    const unsigned changes = firing_count_changes();
    const uint64_t end_us = virtual_now_us() + draw_below(3) * UINT64_C(3) * DUE_SECOND_US;

    while (firing_count_changes() == changes && virtual_now_us() < end_us) {
        virtual_run(virtual_now_us() + STEP_US);
    }
    send_input();
    virtual_run(virtual_now_us() + draw_below(6 * virtual_hosts[0].disk_us));
}

static void play_episode(const struct episode *e)
{
    play_seconds(CALM_S, true);
    if (draw_below(3) == 0) {
        firing_submit_batch();
    }
    await_busy_moment();
    firing_begin_fault(e->fault, e->hosts);
    play_seconds(e->seconds, false);
    firing_end_fault();
    for (unsigned steps = 0; !firing_has_recovered(); steps++) {
        virtual_check(steps < SCRIPT_AWAIT_S, "the cluster does not recover");
        play_step(false);
    }
}

static void play_world(uint64_t seed, uint32_t nodes)
{
    static const uint32_t sizes[] = { 1, 3, 2, 1, 4, 2, 3 };
    struct episode episodes[EPISODES];
    unsigned seconds = CALM_S;

    rng_init(&rng, ~seed);
    nodes = nodes != 0 ? nodes : sizes[seed % ARRAY_LEN(sizes)];
    printf("     %u nodes", nodes);
    for (struct episode *e = episodes; e < episodes + EPISODES; e++) {
        e->fault = (enum firing_fault)draw_below(FIRING_FAULTS);
        e->hosts =
            e->fault > FIRING_DRAIN || draw_below(3) == 0 ? BIT(nodes) - 1 : BIT(draw_below(nodes));
        if (nodes >= 3 && draw_below(4) == 0) {
            e->fault = FIRING_SPLIT;
        }
        if (e->fault == FIRING_SPLIT) {
            e->fault = nodes >= 3 ? FIRING_SPLIT : FIRING_POWER;
            e->hosts = BIT(draw_below(nodes));
        }
        e->seconds = draw_below(5) == 0 ? 70 + draw_below(30) : draw_below(35);
        seconds += CALM_S + e->seconds;
        printf("; %s of %#x for %u s", firing_fault_name(e->fault), e->hosts, e->seconds);
    }
    printf("\n");
    (void)fflush(stdout);
    firing_begin(seed, nodes, seconds);
    virtual_jobs.fail_permille = 200;
    virtual_jobs.long_permille = 80;
    for (uint32_t i = 0; i < nodes; i++) {
        virtual_hosts[i].disk_us = seed % 2 == 0 ? 2000 : 30000;
    }
    fan_in = (struct fan_in){ .submits = 0 };
    create_jobs();
    for (size_t i = 0; i < EPISODES; i++) {
        play_episode(&episodes[i]);
    }
    while (!firing_is_over()) {
        play_step(true);
    }
    const struct due_totals sum = firing_end();
    printf(
        "ok   triggers seed %llu: %zu firings (%zu missed, %zu skipped, %zu optional), %zu runs; "
        "trace %016llx\n",
        (unsigned long long)seed, sum.firings, sum.missed, sum.skipped, sum.optional, sum.runs,
        (unsigned long long)virtual_trace());
}

int main(int argc, char **argv)
{
    uint64_t seed = 1;
    uint64_t worlds = 28;
    uint64_t nodes = 0;

    for (int i = 1; i < argc; i++) {
        const char *flag = argv[i];
        if (strcmp(flag, "--log") == 0) {
            virtual_play_log("triggers");
            continue;
        }
        const struct str value = str_of(++i < argc ? argv[i] : "");
        if (!(strcmp(flag, "--seed") == 0 && str_u64(value, &seed) == 0) &&
            !(strcmp(flag, "--worlds") == 0 && str_u64(value, &worlds) == 0) &&
            !(strcmp(flag, "--nodes") == 0 && str_u64_in(value, 1, 8, &nodes) == 0)) {
            printf("usage: sim_triggers [--worlds N] [--seed N] [--nodes N] [--log]\n");
            return 2;
        }
    }
    for (; worlds > 0; worlds--, seed++) {
        play_world(seed, (uint32_t)nodes);
    }
    return 0;
}
