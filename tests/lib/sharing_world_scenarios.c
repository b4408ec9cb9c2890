/* The scenarios of sharing_world.h, each with its figures and their bounds. */
#include <math.h>
#include <stdio.h>
#include <string.h>

#include "common/insist.h"
#include "common/mem.h"
#include "tests/lib/sharing_world.h"

static const double new_last_max = 1.5;
static const double known_last_max = 1.1;
static const double known_mean_max = 1.15;

static struct sharing_figure *add_figure(struct sharing_play *p, const char *subject,
                                         const char *what, double value, double bound)
{
    INSIST(p->len < SHARING_FIGURES_MAX);
    struct sharing_figure *f = &p->figures[p->len++];

    *f = (struct sharing_figure){ .value = value, .bound = bound };
    (void)snprintf(f->name, sizeof f->name, "%s: %s", subject, what);
    return f;
}

bool sharing_is_figure_missed(const struct sharing_figure *f)
{
    return f->value > f->bound && !f->is_excused;
}

static struct sharing_cluster describe_cluster(const struct sharing_play *p)
{
    return (struct sharing_cluster){
        .seed = p->seed, .is_logged = p->is_logged, .nodes = p->nodes, .processors = p->processors
    };
}

static struct sharing_world *open_world(const struct sharing_play *p)
{
    const struct sharing_cluster cluster = describe_cluster(p);

    return sharing_world_new(&cluster);
}

static struct sharing_group *submit_batch(struct sharing_world *w, const struct sharing_job *job,
                                          unsigned runs)
{
    return sharing_world_submit_runs(
        w, (struct sharing_submit){ .job = job, .runs = runs, .is_batch = true });
}

/* Plays a batch, and lets the nodes' rows settle. */
static struct sharing_result play_batch(struct sharing_world *w, const struct sharing_job *job,
                                        unsigned runs)
{
    const struct sharing_result r = sharing_world_await_runs(w, submit_batch(w, job, runs));

    sharing_world_pass_time(w, 15);
    return r;
}

/* Makes the job known by three runs, one after the other. */
static void teach_job(struct sharing_world *w, const struct sharing_job *job)
{
    for (unsigned i = 0; i < 3; i++) {
        (void)sharing_world_await_runs(
            w, sharing_world_submit_runs(w, (struct sharing_submit){ .job = job, .runs = 1 }));
    }
    sharing_world_pass_time(w, 15);
}

/* Returns the batch's last result as a ratio; a batch that loses runs has none. */
static double compare_last(struct sharing_result ours, double rival_s)
{
    return ours.unfinished + ours.timed_out == 0 ? ours.last_s / rival_s : INFINITY;
}

/* Returns the result of GNU parallel with the -j and the threads that end the batch soonest. Of
 * settings within a hundredth of that, the expert takes the fewest runs at a time. */
static struct sharing_result play_rival(const struct sharing_play *p, const struct sharing_job *job,
                                        unsigned runs)
{
    struct sharing_cluster c = describe_cluster(p);
    struct sharing_result best = { .last_s = INFINITY };
    const unsigned most = job->wait_s > 0 ? runs / p->nodes : p->processors;

    for (c.rival_jobs = job->threads == SHARING_ONE_THREAD ? p->processors : 1;
         c.rival_jobs <= most; c.rival_jobs *= 2) {
        c.rival_threads = c.rival_jobs < p->processors ? p->processors / c.rival_jobs : 1;
        struct sharing_world *w = sharing_world_new(&c);
        const struct sharing_result r = play_batch(w, job, runs);
        best = compare_last(r, best.last_s) < 0.99 ? r : best;
        sharing_world_free(w);
    }
    return best;
}

/* ---- batches beside the rival ---- */

static void compare_batches(struct sharing_play *p, struct sharing_job job, unsigned per_processor)
{
    const unsigned runs = per_processor * p->processors * p->nodes;
    const struct sharing_result rival = play_rival(p, &job, runs);
    struct sharing_world *w = open_world(p);

    add_figure(p, job.name, "new, last", compare_last(play_batch(w, &job, runs), rival.last_s),
               new_last_max)
        ->is_excused = job.work_s <= 0 && per_processor > 4;
    struct sharing_result r = play_batch(w, &job, runs);
    add_figure(p, job.name, "known by a batch, last", compare_last(r, rival.last_s),
               known_last_max);
    add_figure(p, job.name, "known by a batch, mean", r.mean_s / rival.mean_s, known_mean_max);
    sharing_world_free(w);
    w = open_world(p);
    teach_job(w, &job);
    r = play_batch(w, &job, runs);
    add_figure(p, job.name, "known by single runs, last", compare_last(r, rival.last_s),
               known_last_max);
    add_figure(p, job.name, "known by single runs, mean", r.mean_s / rival.mean_s, known_mean_max);
    sharing_world_free(w);
}

static void play_xz(struct sharing_play *p)
{
    compare_batches(p, (struct sharing_job){ .name = "xz", .work_s = p->run_s }, 4);
}

static void play_openmp(struct sharing_play *p)
{
    compare_batches(
        p, (struct sharing_job){ .name = "openmp", .work_s = p->run_s, .threads = SHARING_OPENMP },
        4);
}

static void play_wide(struct sharing_play *p)
{
    compare_batches(
        p, (struct sharing_job){ .name = "wide", .work_s = p->run_s, .threads = SHARING_WIDE }, 4);
}

static void play_waits(struct sharing_play *p)
{
    compare_batches(p, (struct sharing_job){ .name = "waits", .wait_s = p->run_s }, 16);
}

static void play_download(struct sharing_play *p)
{
    compare_batches(p,
                    (struct sharing_job){
                        .name = "download", .wait_s = p->run_s / 10, .work_s = p->run_s * 0.9 },
                    4);
}

/* ---- five jobs fill the cluster ---- */

static struct sharing_result play_calls(struct sharing_world *w, const struct sharing_job *job,
                                        unsigned runs, double gap_s)
{
    return sharing_world_await_runs(
        w, sharing_world_submit_runs(
               w, (struct sharing_submit){ .job = job, .runs = runs, .gap_s = gap_s }));
}

static void call_beside_batches(struct sharing_play *p, const char *subject, bool are_known)
{
    enum { JOBS = 5, CALLS = 200 };
    static const char *const names[JOBS] = { "a", "b", "c", "d", "e" };
    const struct sharing_job call = { .name = "call", .work_s = 0.005 };
    const struct sharing_job new_call = { .name = "new", .work_s = 0.005 };
    struct sharing_job jobs[JOBS];
    const struct sharing_group *batches[JOBS];
    struct sharing_world *w = open_world(p);

    teach_job(w, &call);
    const double p99_max_s = fmax(5 * play_calls(w, &call, CALLS, 0.04).p99_s, 0.05);
    for (unsigned i = 0; i < JOBS; i++) {
        jobs[i] = (struct sharing_job){ .name = names[i],
                                        .work_s = p->run_s,
                                        .threads = i % 2 ? SHARING_OPENMP : SHARING_ONE_THREAD };
        if (are_known) {
            teach_job(w, &jobs[i]);
        }
    }
    for (unsigned i = 0; i < JOBS; i++) {
        batches[i] = submit_batch(w, &jobs[i], 4 * p->processors * p->nodes);
        sharing_world_pass_time(w, 0.2);
    }
    const struct sharing_result early = play_calls(w, &call, CALLS, 0.04);
    const struct sharing_group *first_call =
        sharing_world_submit_runs(w, (struct sharing_submit){ .job = &new_call, .runs = 1 });
    const struct sharing_result late = play_calls(w, &call, CALLS, 6 * p->run_s / CALLS);
    double first_end_s = INFINITY;
    double last_start_s = 0;
    for (unsigned i = 0; i < JOBS; i++) {
        const struct sharing_result r = sharing_world_sum_runs(w, batches[i]);
        first_end_s = fmin(first_end_s, r.first_end_s);
        last_start_s = fmax(last_start_s, r.first_start_s);
    }
    add_figure(p, subject, "calls' p99 to its bound", fmax(early.p99_s, late.p99_s) / p99_max_s, 1);
    add_figure(p, subject, "calls' longest wait, s",
               fmax(early.longest_wait_s, late.longest_wait_s), 1);
    add_figure(p, subject, "wait of a new job's first call, s",
               sharing_world_sum_runs(w, first_call).longest_wait_s, 1);
    /* The ends of one round are a quarter apart at most. */
    add_figure(p, subject, "last job's first start to first end", last_start_s / first_end_s, 1.25);
    sharing_world_free(w);
}

static void play_full_cluster(struct sharing_play *p)
{
    call_beside_batches(p, "five new", false);
    call_beside_batches(p, "five known", true);
}

/* A known job's runs come to the last node, after other jobs whose runs fill the room and take each
 * processor that becomes free. Returns their longest wait in rounds: the time of a run on a full
 * node, which is four times its time alone. The scenario ends after two rounds. */
static double measure_late_wait(const struct sharing_play *p, unsigned others,
                                enum sharing_threads threads, unsigned runs)
{
    static const char *const names[] = { "a", "b", "c", "d", "e", "f", "g", "h" };
    const struct sharing_job late = { .name = "late", .work_s = p->run_s, .threads = threads };
    const struct sharing_submit s = { .job = &late, .node = p->nodes - 1, .runs = runs };
    struct sharing_job jobs[ARRAY_LEN(names)];
    struct sharing_world *w = open_world(p);

    teach_job(w, &late);
    for (unsigned i = 0; i < others; i++) {
        jobs[i] = (struct sharing_job){ .name = names[i], .work_s = p->run_s };
        (void)submit_batch(w, &jobs[i], 4 * p->processors * p->nodes);
        sharing_world_pass_time(w, 0.2);
    }
    sharing_world_pass_time(w, 5);
    const struct sharing_group *g = sharing_world_submit_runs(w, s);
    sharing_world_pass_time(w, 2 * 4 * p->run_s);
    const double wait_s = sharing_world_sum_runs(w, g).longest_wait_s;
    sharing_world_free(w);
    return wait_s / (4 * p->run_s);
}

static void play_starvation(struct sharing_play *p)
{
    const unsigned half = p->processors * p->nodes / 2;

    add_figure(p, "late", "a run after 8 jobs, rounds",
               measure_late_wait(p, 8, SHARING_ONE_THREAD, 1), 1.5);
    add_figure(p, "late", "a wide run after 4 jobs, rounds",
               measure_late_wait(p, 4, SHARING_WIDE, 1), 1.5);
    add_figure(p, "late", "P/2 runs after 4 jobs, rounds",
               measure_late_wait(p, 4, SHARING_ONE_THREAD, half), 1.5);
}

/* ---- one job at two owners ---- */

static void compare_owners(struct sharing_play *p, const char *subject, bool has_gateway)
{
    const struct sharing_job job = { .name = "xz", .work_s = p->run_s };
    struct sharing_submit s = { .job = &job, .node = 1, .runs = 3 * p->processors * p->nodes };
    struct sharing_cluster c = describe_cluster(p);
    double start = NAN;
    double mean = NAN;
    double last = NAN;

    c.has_gateway = has_gateway;
    if (has_gateway || p->nodes > 1) {
        struct sharing_world *w = sharing_world_new(&c);
        const struct sharing_group *first = sharing_world_submit_runs(w, s);
        sharing_world_pass_time(w, 5);
        s.node = 0;
        const struct sharing_result b =
            sharing_world_await_runs(w, sharing_world_submit_runs(w, s));
        const struct sharing_result a = sharing_world_await_runs(w, first);
        start = b.first_start_s / p->run_s;
        /* Strict turns give 1.7, and all of one owner's runs before the other's give 2.5. */
        mean = fmax(a.mean_s / b.mean_s, b.mean_s / a.mean_s);
        last = fmax(a.last_s, b.last_s) / play_rival(p, &job, 2 * s.runs).last_s;
        sharing_world_free(w);
    }
    add_figure(p, subject, "second owner's first start, in runs", start, 1.2);
    add_figure(p, subject, "one owner's mean to the other's", mean, 2.4);
    add_figure(p, subject, "last", last, known_last_max);
}

static void play_owners(struct sharing_play *p)
{
    compare_owners(p, "owners", false);
    compare_owners(p, "gateway", true);
}

/* ---- nodes join for waiting runs ---- */

static double compare_joins(const struct sharing_play *p, bool is_known)
{
    const struct sharing_job job = { .name = "xz", .work_s = p->run_s };
    const unsigned runs = p->processors * p->nodes;
    struct sharing_cluster c = describe_cluster(p);

    if (p->nodes == 1) {
        return NAN;
    }
    c.joins_later = true;
    struct sharing_world *w = sharing_world_new(&c);
    if (is_known) {
        teach_job(w, &job);
    }
    const struct sharing_group *batch = submit_batch(w, &job, runs);
    for (unsigned i = 1; i < p->nodes; i++) {
        sharing_world_pass_time(w, p->run_s / 60);
        sharing_world_join_node(w, i);
    }
    const struct sharing_result r = sharing_world_await_runs(w, batch);
    sharing_world_free(w);
    return compare_last(r, play_rival(p, &job, runs).last_s);
}

static void play_joins(struct sharing_play *p)
{
    add_figure(p, "joins", "new, last", compare_joins(p, false), new_last_max);
    add_figure(p, "joins", "known, last", compare_joins(p, true), known_last_max);
}

/* ---- parents wait for their children ---- */

static void play_parents(struct sharing_play *p)
{
    const struct sharing_job leaf = { .name = "leaf", .work_s = p->run_s / 2 };
    const struct sharing_job middle = { .name = "middle", .child = &leaf };
    const struct sharing_job tops[] = { { .name = "parents", .child = &leaf },
                                        { .name = "grandparents", .child = &middle } };
    const unsigned runs = 5 * p->processors * p->nodes; /* more than the room */
    const double rival_s = play_rival(p, &leaf, runs).last_s;

    for (size_t i = 0; i < ARRAY_LEN(tops); i++) {
        struct sharing_world *w = open_world(p);
        add_figure(p, tops[i].name, "new, last",
                   compare_last(play_batch(w, &tops[i], runs), rival_s), new_last_max);
        add_figure(p, tops[i].name, "known, last",
                   compare_last(play_batch(w, &tops[i], runs), rival_s), new_last_max);
        sharing_world_free(w);
    }
}

/* ---- timeouts of three times a run's time alone ---- */

static void count_timeouts(struct sharing_play *p, const char *name, enum sharing_threads threads)
{
    const bool is_wide = threads != SHARING_ONE_THREAD;
    const struct sharing_job job = {
        .name = name,
        .work_s = p->run_s * (is_wide ? sharing_compute_speedup(p->processors) : 1),
        .threads = threads,
        .timeout_s = 3 * p->run_s,
    };
    const unsigned runs = (is_wide ? 8 : 4 * p->processors) * p->nodes;
    struct sharing_world *w = open_world(p);
    unsigned lost = 0;

    teach_job(w, &job);
    for (unsigned i = 0; i < 2; i++) {
        const struct sharing_result r = play_batch(w, &job, runs);
        lost += r.timed_out + r.unfinished;
    }
    add_figure(p, name, "known, runs that time out", lost, 0);
    sharing_world_free(w);
}

static void play_timeouts(struct sharing_play *p)
{
    count_timeouts(p, "xz", SHARING_ONE_THREAD);
    count_timeouts(p, "openmp", SHARING_OPENMP);
    count_timeouts(p, "wide", SHARING_WIDE);
}

void sharing_play_scenarios(struct sharing_play *p)
{
    static const struct {
        const char *name;
        void (*play)(struct sharing_play *p);
    } scenarios[] = {
        { "xz", play_xz },           { "openmp", play_openmp },     { "wide", play_wide },
        { "waits", play_waits },     { "download", play_download }, { "full", play_full_cluster },
        { "late", play_starvation }, { "owners", play_owners },     { "joins", play_joins },
        { "parents", play_parents }, { "timeouts", play_timeouts },
    };

    for (size_t i = 0; i < ARRAY_LEN(scenarios); i++) {
        if (p->only == NULL || strcmp(p->only, scenarios[i].name) == 0) {
            scenarios[i].play(p);
        }
    }
}
