/* Describes a run for the rule by which runs share a node (agent/routing/sharing.h), and predicts
 * how long a queued run waits for its turn. */
#include <math.h>
#include <stdlib.h>

#include "agent/executor/learn.h"
#include "agent/routing/data.h"
#include "agent/routing/disk_time.h"
#include "agent/runs/core/core_internal.h"
#include "common/mem.h"

/* Returns what is known of the run's time on the fastest candidate. */
static struct route_learned find_fastest(struct runs_core *c, const struct run *run, size_t len)
{
    struct route_learned fastest = c->candidates[0].learned;
    char name[ROUTE_JOB_CAP];

    if (c->learn != NULL && c->policy != ROUTE_LEARNED) { /* the candidates have no predictions */
        const struct route_query q = { .job = learn_name(run, true, name),
                                       .variant = learn_variant(run),
                                       .size_bytes = learn_size_bytes(run) };
        struct route_candidate self = c->candidates[0];
        route_learn_predict(c->learn, &q, &self, 1);
        return self.learned;
    }
    for (size_t i = 1; i < len; i++) {
        const struct route_learned *l = &c->candidates[i].learned;
        if (l->mean_us != 0 && (l->mean_us < fastest.mean_us || fastest.mean_us == 0)) {
            fastest = *l;
        }
    }
    return fastest;
}

/* Returns the processors of the nodes that could take the run. */
static uint32_t sum_processors(const struct runs_core *c, const struct route_request *req,
                               size_t len)
{
    uint64_t milli = 0;

    for (size_t i = 0; i < len; i++) {
        milli += route_could_take(req, &c->candidates[i]) ? c->candidates[i].cpu_milli : 0;
    }
    return milli < UINT32_MAX ? (uint32_t)milli : UINT32_MAX;
}

void runs_core_describe_turn(struct runs_core *c, const struct run *run, struct route_request *req,
                             size_t len)
{
    if (req->turn.key == 0) {
        return;
    }
    struct route_learned fastest = find_fastest(c, run, len);
    const size_t starting = job_core_count_startable(c->jobs, run, req->batch_waiting);
    if (run->attempt > 1 && req->cores_milli == 0) {
        fastest.variant_runs = 0; /* the profile may have misjudged the last attempt */
    }
    /* The one-offs of an image have one profile, but different programs have nothing in common. */
    if (learn_is_named(run) || fastest.variant_runs > 0) {
        route_add_learned_turn(req, &fastest, run->limits.timeout_ms);
        if (c->learn != NULL && fastest.runs > 0) {
            char name[ROUTE_JOB_CAP];
            req->turn.disk_milli =
                route_learn_disk_milli(c->learn, learn_name(run, true, name), learn_variant(run));
        }
    }
    /* Runs that sleep first look light, so their repeats would all start together again. */
    if (job_core_was_disk_crowded(c->jobs, run->id)) {
        req->turn.disk_milli = 1000;
        req->turn.is_urgent = true;
    }
    req->turn.has_waited_long |= run_is_queue_timeout_near(run, c->now_us);
    capacity_apply_caution(run, req);
    if (req->disk_learned_bytes != 0 && learn_should_wait_for_disk(c->learn, run, req)) {
        route_reserve_learned_disk(req, c->candidates, len);
    }
    req->turn.starting = starting < UINT32_MAX ? (uint32_t)starting : UINT32_MAX;
    req->turn.cluster_milli = starting > 1 ? sum_processors(c, req, len) : 0;
}

/* ---- the wait of a queued run ---- */

static int compare_times(const void *a, const void *b)
{
    const uint64_t x = *(const uint64_t *)a;
    const uint64_t y = *(const uint64_t *)b;

    return x < y ? -1 : x > y;
}

/* Returns what a run like this takes on the candidate, among the runs that are there now. */
static uint64_t estimate_run_us(const struct route_request *req, const struct route_candidate *at)
{
    const uint32_t cores = route_get_cores_on(req, at);
    const double busy = fmax(0, (double)at->cpu_held_milli - at->sharing.presumed_milli);
    const uint64_t alone_us = at->learned.runs > 0 ? at->learned.mean_us : req->turn.alone_us;

    return route_stretch_us((uint64_t)((double)alone_us * route_cores_of(req) / cores), cores,
                            busy / fmax(1, at->cpu_milli));
}

/* Fills `ends` with the expected remaining time, in us, of each active run of the job that this
 * node owns and that executes on one of the first `len` candidates. Returns the number of entries.
 */
static size_t list_ends(const struct runs_core *c, const struct run *run,
                        const struct route_request *req, size_t len, uint64_t *ends, size_t max)
{
    const void *pos = NULL;
    struct run other;
    size_t n = 0;

    while (n < max && job_core_each_active(c->jobs, run->job, &pos, &other)) {
        const int64_t age_us = other.started_us != 0 ? c->now_us - other.started_us : 0;
        for (size_t i = 0; i < len; i++) {
            if (str_eqs(c->candidates[i].node, other.node)) {
                ends[n++] = route_estimate_left_us(estimate_run_us(req, &c->candidates[i]),
                                                   age_us > 0 ? (uint64_t)age_us : 0);
            }
        }
    }
    return n;
}

void runs_core_predict_wait(struct runs_core *c, const struct run *run,
                            const struct route_request *req, size_t len)
{
    const size_t ahead = job_core_count_ahead(c->jobs, run->id);
    struct job_counts counts;

    job_core_counts(c->jobs, &counts);
    AUTO_MEM uint64_t *ends = mem_calloc(counts.active + 1, sizeof *ends);
    if (req->turn.alone_us == 0) {
        return;
    }
    const size_t active = list_ends(c, run, req, len, ends, counts.active);
    qsort(ends, active, sizeof *ends, compare_times);
    for (size_t i = 0; i < len; i++) {
        struct route_candidate *at = &c->candidates[i];
        const enum route_room room = route_judge_room(req, at);
        if (room >= ROUTE_ROOM_FREE) {
            continue;
        }
        /* The runs ahead of this run take the places of the active runs, in the order of their
         * ends. Without active runs, the job first has to get the place of another job's run. */
        const uint64_t run_us = estimate_run_us(req, at);
        const size_t places = (size_t)fmax(
            1, route_is_disk_busy(req, at) ? at->sharing.disk_ways
                                           : (double)at->cpu_milli / route_get_cores_on(req, at));
        if (active != 0) {
            at->wait_us = ends[ahead % active] + ahead / active * run_us;
        } else if (room == ROUTE_ROOM_TURN) {
            at->wait_us = run_us / (places + 1) + ahead * run_us / places;
        } else if (at->wait_us != 0) {
            at->wait_us += ahead / places * run_us;
        }
    }
}
