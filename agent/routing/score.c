/* Scores the candidates of a placement decision (score.h). */
#include "agent/routing/score.h"

#include <math.h>

#include "agent/routing/disk_time.h"
#include "agent/routing/real.h"
#include "agent/routing/warm.h"

/* The share of a job's time that trials may cost, and the least that one is taken to cost. */
static const double trial_budget = 0.05;
static const double trial_loss_min = 0.1;
static const double trial_health_min = 0.2;
/* See weigh_node_trials(). */
static const uint64_t plain_trial_min_us = 100000;
static const double plain_trial_share = 0.1;
/* Runs of a job that share the cost of one cold start. */
static const double cold_shared_by = 16;
/* The longest cold start that a run waits for only to save the forwarding of later runs. */
static const uint64_t cold_short_us = 1000000;
/* A difference between two classes is clear if it exceeds this many standard deviations. */
static const double clear_sds = 2;
/* Scores are compared as whole microseconds; this is far more than any wait. */
static const double score_max = 9e18;

static uint64_t round_us(double us)
{
    /* This runs six times for each candidate, and fmin() is a call. */
    return (uint64_t)(int64_t)((us < score_max ? us : score_max) + 0.5);
}

/* The bytes cross the network and are written to a disk: about 250 MB/s. */
static uint64_t estimate_copy_us(uint64_t bytes)
{
    enum { BYTES_PER_US = 250 };

    return bytes / BYTES_PER_US;
}

uint64_t route_forward_us(uint64_t payload_bytes)
{
    enum { OFFER_US = 2000 };

    return OFFER_US + estimate_copy_us(payload_bytes);
}

/* Linux shares the processors among the runs that want them. A run that mostly waits is delayed
 * only in the part of its time in which it computes. */
static double compute_slowdown(double cores_milli, double crowding)
{
    return crowding > 1 ? 1 + fmin(cores_milli / 1000, 1) * (crowding - 1) : 1;
}

uint64_t route_stretch_us(uint64_t alone_us, uint32_t cores_milli, double crowding)
{
    return round_us((double)alone_us * compute_slowdown(cores_milli, crowding));
}

uint64_t route_estimate_left_us(uint64_t expected_us, uint64_t age_us)
{
    /* A run that is overdue is expected to take as much longer again. */
    return expected_us > age_us ? expected_us - age_us : age_us - expected_us;
}

/* Returns what the other runs on the candidate hold while this run is there. */
static double sum_others_milli(const struct route_request *req, const struct route_candidate *c)
{
    const struct route_share share = route_find_share(&c->sharing, req->turn.key);
    const bool replaces = share.runs != 0 && route_judge_room(req, c) == ROUTE_ROOM_TURN;

    return fmax(0, c->cpu_held_milli - (replaces ? (double)share.held_milli / share.runs : 0));
}

static double compute_crowding(const struct route_request *req, const struct route_candidate *c,
                               double others_milli)
{
    const double own = route_get_cores_on(req, c);
    /* A batch's runs start together. If they mostly wait, about half still compute at one time. */
    const double together_milli = (c->batch_runs + 1) * 1000.0 / 2;
    const double wanted_milli = fmax(own + others_milli, together_milli);

    if (c->cpu_milli == 0) {
        return 1;
    }
    return route_cores_of(req) / own * compute_slowdown(own, wanted_milli / c->cpu_milli) +
           route_estimate_disk_crowding(req, c).slowdown - 1;
}

double route_crowding(const struct route_request *req, const struct route_candidate *c)
{
    return compute_crowding(req, c, sum_others_milli(req, c));
}

/* Returns the sum of the delays that the run causes to the runs on the candidate, for each second
 * that it would take alone. They lose the processor time that it takes beyond what is idle. */
static double estimate_harm(const struct route_request *req, const struct route_candidate *c,
                            double others_milli)
{
    const double own = route_get_cores_on(req, c);
    const double excess = own + others_milli - c->cpu_milli;

    if (c->cpu_milli == 0 || excess <= 0) {
        return 0;
    }
    return fmin(fmin(own, 1000), excess) / 1000 * others_milli / c->cpu_milli;
}

double route_estimate_error_us(const struct route_candidate *a, const struct route_candidate *b)
{
    const double x = a->learned.ratio_spread;
    const double y = b->learned.ratio_spread;

    return str_eq(a->class_id, b->class_id)
               ? 0
               : clear_sds * sqrt(x * x + y * y) *
                     fmin((double)a->learned.mean_us, (double)b->learned.mean_us);
}

/* Returns the number of runs that share the cost of a cold start. The image stays warm, and a job
 * that ran n times will likely run n times more. A warm peer serves few of these runs, whereas a
 * cold entry node would have to forward each run that it gets. */
static double count_cold_sharers(const struct route_request *req, const struct route_candidate *c)
{
    const double runs = fmax(c->learned.runs, 0);

    if (c->local && runs > 0 && req->image_bytes != 0 && c->cold_us <= cold_short_us) {
        return cold_shared_by + runs;
    }
    return 1 + runs / cold_shared_by;
}

/* Fills in v's times and scores. mean_us is the expected time alone there, drawn_us a draw of it.
 */
static void score_times(const struct route_request *req, const struct route_candidate *c,
                        uint64_t mean_us, uint64_t drawn_us, struct route_verdict *v)
{
    const double others_milli = sum_others_milli(req, c);
    const double crowding = compute_crowding(req, c, others_milli);
    const double harm =
        estimate_harm(req, c, others_milli) + route_estimate_disk_crowding(req, c).harm;
    const double cold_us = c->image_warm ? 0 : (double)c->cold_us;
    const double ready_us = (double)v->data_us + (double)v->warmth.wait_us;
    struct route_times *t = &v->expected;

    t->wait_us = c->wait_us;
    if (v->job_full && t->wait_us == 0 && req->turn.alone_us != 0) {
        /* The first of n runs that began at any time ends after 1 / (n + 1) of a run's time. */
        const uint32_t runs = route_find_share(&c->sharing, req->turn.key).runs;
        t->wait_us = round_us((double)mean_us * crowding / (runs + 1.0));
    }
    t->transfer_us = c->forward_us + (c->local ? 0 : estimate_copy_us(c->learned.output_bytes));
    t->start_us = round_us(cold_us + ready_us);
    t->run_us = round_us((double)mean_us * crowding);
    t->harm_us = round_us((double)mean_us * harm);
    const double before_us = (double)t->wait_us + (double)t->transfer_us + ready_us +
                             cold_us / count_cold_sharers(req, c);
    v->mean_score_us = round_us(before_us + (double)mean_us * (crowding + harm));
    v->score_us = round_us(before_us + (double)drawn_us * (crowding + harm));
}

/* Millionths of its slots in use or waited for: what waits beside a free slot waits for another
 * node's, or is just being placed. */
static uint64_t load_score(const struct route_candidate *c)
{
    if (c->cpu_room_milli != 0) { /* processors run out before slots do */
        const bool full =
            c->slots_free == 0 || c->cpu_held_milli + UINT64_C(1000) > c->cpu_room_milli;
        const uint64_t held =
            full ? c->cpu_room_milli + (uint64_t)c->queued * 1000 : c->cpu_held_milli;
        return held * 1000000 / c->cpu_room_milli;
    }
    uint64_t used = (c->slots > c->slots_free ? c->slots - c->slots_free : 0) +
                    (c->slots_free == 0 ? (uint64_t)c->queued : 0);

    return used * 1000000 / (c->slots != 0 ? c->slots : 1);
}

/* Does the job have a worker somewhere, though none of its runs is measured yet? Its times are then
 * draws of the prior, seconds perhaps for a handler of 2 ms, and no reason to start another one. */
static bool is_warm_but_unknown(const struct route_candidate *c, size_t n,
                                const struct route_verdict *v)
{
    bool warm = false;

    for (size_t i = 0; i < n; i++) {
        if (c[i].learned.runs > 0) {
            return false;
        }
        warm = warm || route_is_warm(&v[i]);
    }
    return warm;
}

/* Is a kind or a node due for a trial? There may be many, so they share one budget. A first run
 * there may as well gain as lose, so its loss counts little while few have been tried. */
static bool is_due(const struct route_tried *t, double loss, double runs)
{
    static const double few = 8;

    if (t->sharers == 0) {
        return false;
    }
    const double tries = (double)t->tries + 1;
    const double cost =
        t->tries < 0.5F ? fmax(trial_loss_min, loss * fmin(1, t->sharers / few)) : loss;

    return cost * t->sharers * tries * tries * tries < trial_budget * runs;
}

/* Nodes of one kind mostly differ in their disks and devices. So a job that uses neither tries
 * other nodes less often, and not at all if forwarding would take much of its time. */
static double weigh_node_trials(const struct route_request *req, const struct route_candidate *c)
{
    const bool has_volume = req->needs != NULL && !needs_has_cache(req->needs);

    if (req->turn.disk_milli != 0 || has_volume ||
        (req->needs != NULL && req->needs->devices_len != 0)) {
        return 1;
    }
    return c->learned.mean_us >= plain_trial_min_us ? plain_trial_share : 0;
}

/* A class gets a run when the expected loss is small beside the job's time so far, and ever more
 * rarely: draws alone never try a class that the first runs or the prior have written off. A node
 * that would be the fastest but for its health gets a run now and then, within the same budget. */
static bool is_trial(const struct route_request *req, const struct route_candidate *c,
                     const struct route_verdict *v, uint64_t mean_min_us)
{
    const struct route_learned *l = &c->learned;
    const double tries = l->class_tries + 1;

    if (!l->may_try || c->is_surplus || v->kind != ROUTE_FIT || l->mean_us == 0 ||
        mean_min_us == 0) {
        return false;
    }
    const double ratio = (double)l->mean_us / (double)mean_min_us;
    const double loss = fmax(ratio - 1, trial_loss_min);
    if (req->batch_waiting != 0 && l->class_tries >= 0.5 && loss > trial_loss_min) {
        return false; /* the whole batch would wait for the trial */
    }
    if (req->batch_waiting == 0 && (is_due(&l->kind, loss, l->runs) ||
                                    is_due(&l->node, loss, l->runs * weigh_node_trials(req, c)))) {
        return true;
    }
    if (l->mean_us <= mean_min_us) {
        return false;
    }
    if (loss * tries * tries * tries < trial_budget * l->runs) {
        return true;
    }
    return l->health > trial_health_min && route_ln(ratio) < l->health - trial_loss_min &&
           req->rng != NULL && rng_unit(req->rng) * loss < trial_budget;
}

/* A node of which nothing is known is taken to be as fast as the fastest. */
bool route_score_candidates(const struct route_request *req, const struct route_candidate *c,
                            size_t n, struct route_verdict *v)
{
    uint64_t run_min = UINT64_MAX;
    uint64_t mean_min = UINT64_MAX;
    const bool timed = !req->has_worker || !is_warm_but_unknown(c, n, v);

    for (size_t i = 0; timed && i < n; i++) {
        if (route_is_scored(&v[i]) && c[i].run_us != 0) {
            run_min = c[i].run_us < run_min ? c[i].run_us : run_min;
            if (c[i].learned.mean_us != 0 && c[i].learned.mean_us < mean_min) {
                mean_min = c[i].learned.mean_us;
            }
        }
    }
    run_min = run_min != UINT64_MAX ? run_min : 0;
    mean_min = mean_min != UINT64_MAX ? mean_min : 0;
    for (size_t i = 0; i < n; i++) {
        if (!route_is_scored(&v[i])) {
            continue;
        }
        v[i].tie = req->rng != NULL ? rng_u64(req->rng) : 0;
        if (req->policy != ROUTE_LEARNED) {
            v[i].score_us = v[i].mean_score_us = load_score(&c[i]);
            continue;
        }
        uint64_t run = timed && c[i].run_us != 0 ? c[i].run_us : run_min;
        uint64_t mean = timed && c[i].learned.mean_us != 0 ? c[i].learned.mean_us : mean_min;
        v[i].trial = is_trial(req, &c[i], &v[i], mean_min);
        mean = mean != 0 ? mean : run;
        /* A batch ends with its slowest run, so its runs are not placed by draws. */
        run = req->batch_waiting != 0 ? mean : run;
        score_times(req, &c[i], mean, v[i].trial ? run_min / 2 : run, &v[i]);
    }
    return timed;
}
