#include "agent/routing/routing.h"

#include <math.h>

#include "agent/routing/batch.h"
#include "agent/routing/data.h"
#include "agent/routing/real.h"
#include "agent/routing/score.h"
#include "agent/routing/surplus.h"
#include "agent/routing/warm.h"

/* Within this share of the best score the local node is preferred: forwarding is not free. */
enum { LOCAL_SLACK_PERCENT = 2 };

/* A draw takes a run from its entry node only while the error of the estimates could hide a
 * difference of this share of the run's time. */
static const double explored_error = 0.2;
/* If forwarding costs more than this share of the run's processor time, draws lead only to classes
 * with fewer runs than explored_runs. */
static const double cheap_forward = 0.2;
static const double explored_runs = 2.5;
/* If a job's times scatter more than this (standard deviation of ln), so few runs can hide a large
 * difference between classes. The run's whole time then counts in place of its processor time. */
static const double steady_noise = 0.4;

/* Differences in health up to this share of a run's time are mostly noise. Health is
 * measured over all jobs, and says less about the time in which a run does not compute. */
static const double health_error = 0.1;
static const double health_error_waiting = 0.4;
/* Forwarding also takes the two agents processor time that does not delay the run. */
static const double forward_cpu_us = 8000;

/* The one of an index that the candidate would run, or the lowest of its architecture when all are
 * above it; NULL: none is for its architecture. */
static const struct route_platform *platform_for(const struct route_request *req,
                                                 const struct route_candidate *c)
{
    const struct route_platform *best = NULL;
    const struct route_platform *lowest = NULL;

    for (size_t i = 0; i < req->platforms_len; i++) {
        const struct route_platform *p = &req->platforms[i];
        if (!str_eq(p->arch, c->arch)) {
            continue;
        }
        lowest = lowest == NULL || p->level < lowest->level ? p : lowest;
        /* The level of other architectures is not told apart. */
        if (p->level <= (c->isa > 1 ? c->isa : 1) && (best == NULL || p->level > best->level)) {
            best = p;
        }
    }
    return best != NULL ? best : lowest;
}

bool route_needs(const struct route_request *req, const struct route_candidate *c,
                 uint8_t *ret_level)
{
    *ret_level = req->isa;
    if (c->arch.n == 0) {
        return true; /* it did not say */
    }
    if (req->platforms_len == 0) {
        return req->arch.n == 0 || str_eq(req->arch, c->arch);
    }
    const struct route_platform *p = platform_for(req, c);
    if (p == NULL) {
        return false;
    }
    uint8_t made_for = p->level > 1 ? p->level : 0;
    *ret_level = p->isa > made_for ? p->isa : made_for;
    return true;
}

bool route_is_scored(const struct route_verdict *v)
{
    return v->kind == ROUTE_FIT || v->kind == ROUTE_BUSY;
}

uint32_t route_cores_of(const struct route_request *req)
{
    return req->cores_milli != 0 ? req->cores_milli : 1000;
}

bool route_lacks_cpu(const struct route_candidate *c, uint32_t cores_milli)
{
    return c->cpu_room_milli != 0 && c->cpu_held_milli != 0 &&
           (uint64_t)c->cpu_held_milli + cores_milli > c->cpu_room_milli;
}

/* Can the node ever take it (ROUTE_FIT, ROUTE_BUSY), and if not, why? */
static struct route_verdict judge(const struct route_request *req, const struct route_candidate *c)
{
    struct route_verdict v = { .kind = ROUTE_FIT };
    uint8_t level;

    if (c->draining) {
        v.kind = ROUTE_DRAINING;
        return v;
    }
    for (size_t i = 0; i < req->require_len; i++) {
        if (!route_require_holds(req->require[i], c->facts, c->facts_len)) {
            v.kind = ROUTE_REQUIREMENT;
            v.require_index = i;
            return v;
        }
    }
    if (!route_needs(req, c, &level)) {
        v.kind = ROUTE_OTHER_ARCH;
    } else if (level != 0 && c->isa != 0 && level > c->isa) {
        v.kind = ROUTE_ISA;
    } else if (req->memory_bytes > c->memory_bytes || req->memory_limit_bytes > c->memory_bytes) {
        v.kind = ROUTE_TOO_MUCH_MEMORY;
    } else if (req->cpu_milli > c->cpu_milli) {
        v.kind = ROUTE_TOO_MANY_CPUS;
    } else if (c->refused) {
        v.kind = ROUTE_REFUSED;
    } else {
        const enum route_room room = route_judge_room(req, c);
        v.kind = room >= ROUTE_ROOM_FREE ? ROUTE_FIT : ROUTE_BUSY;
        v.job_full = room == ROUTE_ROOM_TURN;
    }
    if (route_is_scored(&v) && (req->needs != NULL || req->disk_bytes != 0)) {
        route_data_judge(req, c, &v);
    }
    for (size_t i = 0; i < req->prefer_len; i++) {
        v.preferred += route_require_holds(req->prefer[i], c->facts, c->facts_len);
    }
    return v;
}

bool route_is_equipped(const struct route_verdict *v)
{
    /* One that refused has room again some day. */
    return route_is_scored(v) || v->kind == ROUTE_REFUSED || v->kind == ROUTE_DISK_TAKEN ||
           v->kind == ROUTE_DEVICE_TAKEN;
}

bool route_could_take(const struct route_request *req, const struct route_candidate *c)
{
    const struct route_verdict v = judge(req, c);

    return route_is_equipped(&v);
}

static bool eligible(const struct route_verdict *v)
{
    return v->kind == ROUTE_FIT && !v->job_full;
}

/* Is a to be taken before b? A total order: failures, preferences, score, local, draw, name. */
static bool before(const struct route_candidate *c, const struct route_verdict *v, size_t a,
                   size_t b, bool by_mean)
{
    uint64_t sa = by_mean ? v[a].mean_score_us : v[a].score_us;
    uint64_t sb = by_mean ? v[b].mean_score_us : v[b].score_us;

    if (c[a].fails != c[b].fails) {
        return c[a].fails < c[b].fails;
    }
    if (c[a].failed_last != c[b].failed_last) {
        return c[b].failed_last;
    }
    if (v[a].preferred != v[b].preferred) {
        return v[a].preferred > v[b].preferred;
    }
    if (sa != sb) {
        return sa < sb;
    }
    if (c[a].local != c[b].local) {
        return c[a].local;
    }
    if (v[a].tie != v[b].tie) {
        return v[a].tie < v[b].tie;
    }
    return str_cmp(c[a].node, c[b].node) < 0;
}

static ptrdiff_t best_of(const struct route_candidate *c, size_t n, const struct route_verdict *v,
                         bool by_mean)
{
    ptrdiff_t best = -1;

    for (size_t i = 0; i < n; i++) {
        if (eligible(&v[i]) && (best < 0 || before(c, v, i, (size_t)best, by_mean))) {
            best = (ptrdiff_t)i;
        }
    }
    return best;
}

/* Is there a busy node so much better than the best with room that waiting for it pays? By a
 * quarter at least, and as long as the wait so far is less than the gain; or the job fails there
 * and not here. */
static ptrdiff_t worth_waiting(const struct route_request *req, const struct route_candidate *c,
                               size_t n, const struct route_verdict *v, size_t chosen)
{
    ptrdiff_t best = -1;
    bool broken = c[chosen].fails == ROUTE_FAILS_ALL;

    if (c[chosen].run_us == 0 && !broken) {
        return -1;
    }
    for (size_t i = 0; i < n; i++) {
        /* A busy node that does not say for how long is not waited for. */
        bool good = broken ? c[i].fails != ROUTE_FAILS_ALL
                           : c[i].run_us != 0 && v[i].expected.wait_us != 0 &&
                                 v[i].preferred >= v[chosen].preferred &&
                                 !(v[i].job_full && req->batch_waiting != 0); /* batch.h decides */
        if (v[i].kind == ROUTE_BUSY && good && (best < 0 || before(c, v, i, (size_t)best, false))) {
            best = (ptrdiff_t)i;
        }
    }
    if (broken || best < 0) {
        return best;
    }
    if (v[best].score_us > v[chosen].score_us - v[chosen].score_us / 4 ||
        v[best].score_us > v[chosen].score_us) {
        return -1;
    }
    return req->waited_us < v[chosen].score_us - v[best].score_us ? best : -1;
}

/* Returns the node that suits the run better than `chosen` does, even if the run has to wait there
 * for its job's other runs; or -1. */
static ptrdiff_t find_node_for_turn(const struct route_request *req,
                                    const struct route_candidate *c, size_t n,
                                    const struct route_verdict *v, ptrdiff_t chosen)
{
    ptrdiff_t best = -1;

    /* The job's share must not send a run to a node where the job fails. */
    for (size_t i = 0; i < n; i++) {
        if (route_is_scored(&v[i]) && v[i].job_full &&
            (chosen < 0 || c[i].fails < c[chosen].fails) &&
            (best < 0 || before(c, v, i, (size_t)best, true))) {
            best = (ptrdiff_t)i;
        }
    }
    return best < 0 && chosen >= 0 ? route_batch_find_sooner(req, c, n, v, (size_t)chosen) : best;
}

static double get_computing_share(const struct route_request *req)
{
    return fmin(route_cores_of(req) / 1000.0, 1);
}

/* Would a run on `peer` teach enough to pay for its forwarding? */
static bool is_worth_drawing(const struct route_request *req, const struct route_candidate *local,
                             const struct route_candidate *peer, double forward_us)
{
    const double run_us = (double)peer->learned.mean_us;
    const double share = peer->learned.noise > steady_noise ? 1 : get_computing_share(req);

    return route_estimate_error_us(local, peer) > explored_error * run_us &&
           (forward_us <= cheap_forward * share * run_us ||
            peer->learned.class_runs < explored_runs);
}

/* Returns the part of the gain on `peer` that may be noise in the two nodes' health. */
static double estimate_health_noise_us(const struct route_request *req,
                                       const struct route_candidate *local,
                                       const struct route_candidate *peer)
{
    const double computing = get_computing_share(req);
    const double error = computing * health_error + (1 - computing) * health_error_waiting;
    const double noise = fmin(route_exp(local->learned.health - peer->learned.health) - 1, error);

    return fmax(0, noise) * (double)peer->learned.mean_us;
}

/* Is there a reason to send the run from the local node to `peer`, which has the better score? */
static bool is_worth_leaving(const struct route_request *req, const struct route_candidate *c,
                             const struct route_verdict *v, size_t local, size_t peer)
{
    /* A second worker would hold its memory for minutes. */
    if (route_is_warm(&v[peer]) && v[local].warmth.wait_us > v[peer].warmth.wait_us) {
        return v[peer].score_us < v[local].score_us;
    }
    const double error = route_estimate_error_us(&c[local], &c[peer]);
    const double cost = c[peer].forward_us != 0 ? forward_cpu_us : 0;
    const double forward_us = cost + (double)v[peer].expected.transfer_us;
    const bool explores = v[peer].trial || is_worth_drawing(req, &c[local], &c[peer], forward_us);
    const double here = (double)(explores ? v[local].score_us : v[local].mean_score_us);
    const double there = (double)(explores ? v[peer].score_us : v[peer].mean_score_us);
    const double slack = there * LOCAL_SLACK_PERCENT / 100;
    const double noise = estimate_health_noise_us(req, &c[local], &c[peer]);

    return here - there > fmax(cost, explores ? slack : fmax(error, slack + noise));
}

/* Returns the local node in place of the peer `best`, unless the run has a reason to leave. */
static ptrdiff_t prefer_local(const struct route_request *req, const struct route_candidate *c,
                              size_t n, const struct route_verdict *v, ptrdiff_t best)
{
    for (size_t i = 0; i < n && best >= 0 && !c[best].local; i++) {
        if (c[i].local && eligible(&v[i]) && c[i].fails <= c[best].fails &&
            (!c[i].failed_last || c[best].failed_last) && v[i].preferred == v[best].preferred &&
            !is_worth_leaving(req, c, v, i, (size_t)best)) {
            const ptrdiff_t by_mean = best_of(c, n, v, true);
            return is_worth_leaving(req, c, v, i, (size_t)by_mean) ? by_mean : (ptrdiff_t)i;
        }
    }
    return best;
}

static enum route_basis find_basis(const struct route_request *req, const struct route_candidate *c,
                                   size_t n, const struct route_verdict *v, bool timed,
                                   ptrdiff_t chosen)
{
    if (c[chosen].local) {
        return ROUTE_BASIS_LOCAL;
    }
    for (size_t i = 0; i < n; i++) {
        if (eligible(&v[i]) && v[i].preferred < v[chosen].preferred) {
            return ROUTE_BASIS_PREFER;
        }
    }
    if (c[chosen].run_us == 0 || !timed) {
        return ROUTE_BASIS_WAIT;
    }
    return chosen == best_of(c, n, v, true) || (req->batch_waiting != 0 && !v[chosen].trial)
               ? ROUTE_BASIS_LEARNED
               : ROUTE_BASIS_EXPLORE;
}

/* The learned choice, and on what ground. */
static void choose_learned(const struct route_request *req, const struct route_candidate *c,
                           size_t n, const struct route_verdict *v, bool timed,
                           struct route_decision *d)
{
    const ptrdiff_t alone = prefer_local(req, c, n, v, best_of(c, n, v, false));
    const ptrdiff_t for_turn = find_node_for_turn(req, c, n, v, alone);
    const ptrdiff_t best = for_turn >= 0 ? for_turn : alone;

    if (best < 0) {
        return;
    }
    const bool is_full = !eligible(&v[best]);
    d->hold = is_full ? best : worth_waiting(req, c, n, v, (size_t)best);
    d->waits_for_job = d->hold >= 0 && (is_full || v[d->hold].job_full);
    if (d->hold < 0) {
        d->chosen = best;
        d->basis = find_basis(req, c, n, v, timed, best);
        d->start_ahead = route_warm_find_better(req, c, n, v, (size_t)best);
    }
}

/* The k-th of those that may be chosen and hold the most preferences. */
static ptrdiff_t nth(size_t n, const struct route_verdict *v, unsigned preferred, uint64_t k)
{
    for (size_t i = 0; i < n; i++) {
        if (eligible(&v[i]) && v[i].preferred == preferred && k-- == 0) {
            return (ptrdiff_t)i;
        }
    }
    return -1;
}

static void choose_drawn(const struct route_request *req, const struct route_candidate *c, size_t n,
                         const struct route_verdict *v, struct route_decision *d)
{
    struct rng fixed;
    struct rng *rng = req->rng;
    unsigned preferred = 0;
    uint64_t count = 0;

    for (size_t i = 0; i < n; i++) {
        if (!eligible(&v[i])) {
            continue;
        }
        if (count == 0 || v[i].preferred > preferred) {
            preferred = v[i].preferred;
            count = 0;
        }
        count += v[i].preferred == preferred;
    }
    if (count == 0) {
        return;
    }
    if (rng == NULL) {
        rng_init(&fixed, 0);
        rng = &fixed;
    }
    uint64_t first = rng_below(rng, count);
    d->chosen = nth(n, v, preferred, first);
    d->basis = ROUTE_BASIS_RANDOM;
    if (req->policy == ROUTE_POWER_OF_TWO) {
        d->basis = ROUTE_BASIS_POWER_OF_TWO;
        if (count > 1) {
            uint64_t second = rng_below(rng, count - 1);
            ptrdiff_t other = nth(n, v, preferred, second < first ? second : second + 1);
            d->chosen = before(c, v, (size_t)other, (size_t)d->chosen, false) ? other : d->chosen;
        }
    }
}

void route_decide(const struct route_request *req, const struct route_candidate *candidates,
                  size_t candidates_len, struct route_verdict *verdicts, struct route_decision *ret)
{
    struct route_decision d = {
        .chosen = -1, .hold = -1, .start_ahead = -1, .basis = ROUTE_BASIS_NONE
    };
    size_t passed = 0;
    bool required = false;

    for (size_t i = 0; i < candidates_len; i++) {
        verdicts[i] = judge(req, &candidates[i]);
        passed += route_is_scored(&verdicts[i]);
        const enum route_verdict_kind kind = verdicts[i].kind;
        required = required || kind == ROUTE_REQUIREMENT || kind == ROUTE_NO_VOLUME ||
                   kind == ROUTE_NO_DEVICE;
        d.equipped = d.equipped || route_is_equipped(&verdicts[i]);
        d.possible = d.possible || d.equipped || kind == ROUTE_NO_VOLUME || kind == ROUTE_NO_DEVICE;
    }
    route_exclude_slow_runners(req, candidates, candidates_len, verdicts);
    route_exclude_surplus(candidates, candidates_len, verdicts);
    route_data_weigh(req, candidates, candidates_len, verdicts);
    route_warm_weigh(req, candidates, candidates_len, verdicts);
    const bool timed = route_score_candidates(req, candidates, candidates_len, verdicts);
    switch (req->policy) {
    case ROUTE_LEARNED:
        route_batch_adjust(req, candidates, candidates_len, verdicts);
        choose_learned(req, candidates, candidates_len, verdicts, timed, &d);
        break;
    case ROUTE_LEAST_LOADED:
        d.chosen = best_of(candidates, candidates_len, verdicts, false);
        d.basis = ROUTE_BASIS_LEAST_LOADED;
        break;
    case ROUTE_POWER_OF_TWO:
    case ROUTE_RANDOM:
        choose_drawn(req, candidates, candidates_len, verdicts, &d);
        break;
    }
    if (d.chosen < 0 && req->policy != ROUTE_LEARNED) {
        d.hold = find_node_for_turn(req, candidates, candidates_len, verdicts, -1);
        d.waits_for_job = d.hold >= 0;
    }
    if (d.chosen < 0 && d.hold < 0) {
        d.basis = ROUTE_BASIS_NONE;
    } else if (d.chosen < 0) {
        d.basis = ROUTE_BASIS_HOLD;
    } else if (passed == 1 && required) {
        d.basis = ROUTE_BASIS_REQUIRE;
    }
    *ret = d;
}

static bool is_shown(const struct route_shown *shown, size_t i)
{
    for (size_t k = 0; k < shown->len; k++) {
        if (shown->v[k] == i) {
            return true;
        }
    }
    return false;
}

static void add_shown(struct route_shown *shown, size_t i)
{
    size_t at = shown->len++;

    for (; at > 0 && shown->v[at - 1] > i; at--) {
        shown->v[at] = shown->v[at - 1];
    }
    shown->v[at] = i;
}

/* Returns how much candidate i would add to the shown candidates; more is better. */
static unsigned rate_rival(const struct route_candidate *c, const struct route_verdict *v,
                           const struct route_shown *shown, size_t i)
{
    bool is_new = true;

    for (size_t k = 0; k < shown->len && is_new; k++) {
        const size_t other = shown->v[k];
        is_new = route_is_scored(&v[i])
                     ? !route_is_scored(&v[other]) || !str_eq(c[i].class_id, c[other].class_id)
                     : v[i].kind != v[other].kind;
    }
    return (route_is_scored(&v[i]) ? 4U : 0) + (is_new ? 2U : 0) + (eligible(&v[i]) ? 1U : 0);
}

void route_pick_shown(const struct route_candidate *candidates, size_t candidates_len,
                      const struct route_verdict *verdicts, const struct route_decision *decision,
                      struct route_shown *ret)
{
    const ptrdiff_t wanted = decision->chosen >= 0 ? decision->chosen : decision->hold;

    ret->len = 0;
    for (size_t i = 0; i < candidates_len && ret->len < ROUTE_SHOWN_MAX; i++) {
        if (candidates[i].local || (ptrdiff_t)i == wanted) {
            add_shown(ret, i);
        }
    }
    while (ret->len < ROUTE_SHOWN_MAX && ret->len < candidates_len) {
        size_t best = SIZE_MAX;
        unsigned best_rate = 0;
        for (size_t i = 0; i < candidates_len; i++) {
            if (is_shown(ret, i)) {
                continue;
            }
            const unsigned rate = rate_rival(candidates, verdicts, ret, i);
            if (best == SIZE_MAX || rate > best_rate ||
                (rate == best_rate && before(candidates, verdicts, i, best, false))) {
                best = i;
                best_rate = rate;
            }
        }
        add_shown(ret, best);
    }
}
