#include "agent/routing/routing.h"

#include <math.h>

#include "agent/routing/data.h"
#include "agent/routing/real.h"
#include "agent/routing/warm.h"
#include "common/insist.h"

/* Within this share of the best score the local node is preferred: forwarding is not free. */
enum { LOCAL_SLACK_PERCENT = 2 };

/* The share of a job's time that trials may cost, and the least that one is taken to cost. */
static const double trial_budget = 0.05;
static const double trial_loss_min = 0.1;
static const double trial_health_min = 0.2;
/* Runs of a job that share the cost of one cold start. */
static const double cold_shared_by = 16;
/* Scores are compared as whole microseconds; this is far more than any wait. */
static const double score_max = 9e18;

static uint64_t add_sat(uint64_t a, uint64_t b)
{
    return a > UINT64_MAX - b ? UINT64_MAX : a + b;
}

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

/* A peer writes the payload to its disk, and checks its digest: about 250 MB/s. */
uint64_t route_forward_us(uint64_t payload_bytes)
{
    enum { OFFER_US = 2000, BYTES_PER_US = 250 };

    return OFFER_US + payload_bytes / BYTES_PER_US;
}

uint32_t route_cores_of(const struct route_request *req)
{
    return req->cores_milli != 0 ? req->cores_milli : 1000;
}

/* Linux shares the processors among the runs that want them. A run that mostly waits is delayed
 * only in the part of its time in which it computes. */
double route_crowding(const struct route_request *req, const struct route_candidate *c)
{
    const double own = route_cores_of(req);
    const double demand = own + c->cpu_held_milli;

    if (c->cpu_milli == 0 || demand <= c->cpu_milli) {
        return 1;
    }
    return 1 + fmin(own / 1000, 1) * (demand / c->cpu_milli - 1);
}

bool route_lacks_cpu(const struct route_candidate *c, uint32_t cores_milli)
{
    return c->cpu_room_milli != 0 && c->cpu_held_milli != 0 &&
           (uint64_t)c->cpu_held_milli + cores_milli > c->cpu_room_milli;
}

bool route_has_room(const struct route_request *req, const struct route_candidate *c)
{
    return c->slots_free != 0 && req->memory_bytes <= c->memory_free_bytes &&
           !route_lacks_cpu(c, route_cores_of(req));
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
    } else if (!route_has_room(req, c)) {
        v.kind = ROUTE_BUSY;
    }
    if (route_is_scored(&v) && (req->needs != NULL || req->disk_bytes != 0)) {
        route_data_judge(req, c, &v);
    }
    for (size_t i = 0; i < req->prefer_len; i++) {
        v.preferred += route_require_holds(req->prefer[i], c->facts, c->facts_len);
    }
    return v;
}

static bool is_equipped(const struct route_verdict *v)
{
    /* One that refused has room again some day. */
    return route_is_scored(v) || v->kind == ROUTE_REFUSED || v->kind == ROUTE_DISK_TAKEN ||
           v->kind == ROUTE_DEVICE_TAKEN;
}

bool route_could_take(const struct route_request *req, const struct route_candidate *c)
{
    const struct route_verdict v = judge(req, c);

    return is_equipped(&v);
}

/* What a cold start weighs: less, the more often the job has run, since the image stays warm for
 * the runs to come and a job seen n times will likely be seen n times more. */
static uint64_t cold_cost(const struct route_candidate *c)
{
    double runs = c->learned.runs > 0 ? c->learned.runs : 0;

    return c->image_warm ? 0 : (uint64_t)((double)c->cold_us / (1 + runs / cold_shared_by));
}

/* How much a node that is slow for this job is shunned beyond the time itself: ratio^(5/16). It
 * keeps the fast nodes' room for the jobs that gain most by them. */
static double shunned(double ratio)
{
    const double fourth_root = sqrt(sqrt(ratio));

    return fourth_root * sqrt(sqrt(fourth_root));
}

static uint64_t learned_score(const struct route_request *req, const struct route_candidate *c,
                              const struct route_verdict *v, uint64_t run_us, uint64_t run_min_us)
{
    uint64_t there =
        add_sat(add_sat(c->wait_us, c->forward_us), add_sat(v->data_us, v->warmth.wait_us));
    uint64_t crowded_us = (uint64_t)fmin((double)run_us * route_crowding(req, c), score_max);
    uint64_t sum = add_sat(add_sat(there, cold_cost(c)), crowded_us);

    if (run_us == run_min_us) {
        return sum; /* exact, and nothing to compute while nothing is learned */
    }
    double ratio = run_min_us != 0 ? (double)run_us / (double)run_min_us : 1;
    double score = (double)sum * shunned(ratio);
    return score < score_max ? (uint64_t)llround(score) : (uint64_t)score_max;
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

/* A node goes on naming a job whose workers have all ended: its wait is then a whole start. */
static bool is_warm(const struct route_verdict *v)
{
    return v->warmth.source == ROUTE_WARMTH_NODE &&
           (v->warmth.wait_us == 0 || v->warmth.wait_us < v->warmth.init_us);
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
        warm = warm || is_warm(&v[i]);
    }
    return warm;
}

/* A class gets a run when the expected loss is small beside the job's time so far, and ever more
 * rarely: draws alone never try a class that the first runs or the prior have written off. A node
 * that would be the fastest but for its health gets a run now and then, within the same budget. */
static bool is_trial(const struct route_request *req, const struct route_candidate *c,
                     const struct route_verdict *v, uint64_t mean_min_us)
{
    const struct route_learned *l = &c->learned;
    const double tries = l->class_tries + 1;

    if (!l->may_try || v->kind != ROUTE_FIT || l->mean_us <= mean_min_us || mean_min_us == 0) {
        return false;
    }
    const double ratio = (double)l->mean_us / (double)mean_min_us;
    const double loss = fmax(ratio - 1, trial_loss_min);
    if (loss * tries * tries * tries < trial_budget * l->runs) {
        return true;
    }
    return l->health > trial_health_min && route_ln(ratio) < l->health - trial_loss_min &&
           req->rng != NULL && rng_unit(req->rng) * loss < trial_budget;
}

/* A node of which nothing is known is taken to be as fast as the fastest. */
static void score_all(const struct route_request *req, const struct route_candidate *c, size_t n,
                      struct route_verdict *v)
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
        v[i].score_us = v[i].trial ? learned_score(req, &c[i], &v[i], run_min / 2, run_min / 2)
                                   : learned_score(req, &c[i], &v[i], run, run_min);
        v[i].mean_score_us = learned_score(req, &c[i], &v[i], mean, mean_min);
    }
}

static bool eligible(const struct route_request *req, const struct route_candidate *c,
                     const struct route_verdict *v)
{
    return v->kind == ROUTE_FIT && (!req->probed_only || c->probed || c->local);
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

static ptrdiff_t best_of(const struct route_request *req, const struct route_candidate *c, size_t n,
                         const struct route_verdict *v, bool by_mean)
{
    ptrdiff_t best = -1;

    for (size_t i = 0; i < n; i++) {
        if (eligible(req, &c[i], &v[i]) && (best < 0 || before(c, v, i, (size_t)best, by_mean))) {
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
        bool good =
            broken ? c[i].fails != ROUTE_FAILS_ALL
                   : c[i].run_us != 0 && c[i].wait_us != 0 && v[i].preferred >= v[chosen].preferred;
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

/* Is the local node as good as the best? It gets no slack against a node that has a worker ready
 * sooner: a second worker would hold its memory for minutes. */
static bool is_within_slack(const struct route_verdict *local, const struct route_verdict *best)
{
    const bool colder = is_warm(best) && local->warmth.wait_us > best->warmth.wait_us;
    const uint64_t slack = colder ? 0 : best->score_us / 100 * LOCAL_SLACK_PERCENT;

    return local->score_us <= add_sat(best->score_us, slack);
}

/* The learned choice, and on what ground. */
static void choose_learned(const struct route_request *req, const struct route_candidate *c,
                           size_t n, const struct route_verdict *v, struct route_decision *d)
{
    d->chosen = best_of(req, c, n, v, false);
    if (d->chosen < 0) {
        return;
    }
    d->hold = worth_waiting(req, c, n, v, (size_t)d->chosen);
    if (d->hold >= 0) {
        d->chosen = -1;
        d->basis = ROUTE_BASIS_HOLD;
        return;
    }
    const struct route_verdict *best = &v[d->chosen];
    d->basis = ROUTE_BASIS_WAIT;
    if (c[d->chosen].run_us != 0 && !(req->has_worker && is_warm_but_unknown(c, n, v))) {
        d->basis =
            best_of(req, c, n, v, true) == d->chosen ? ROUTE_BASIS_LEARNED : ROUTE_BASIS_EXPLORE;
    }
    for (size_t i = 0; i < n; i++) {
        if (!eligible(req, &c[i], &v[i])) {
            continue;
        }
        if (v[i].preferred < best->preferred) {
            d->basis = ROUTE_BASIS_PREFER;
        } else if (c[i].local && c[i].fails <= c[d->chosen].fails &&
                   (!c[i].failed_last || c[d->chosen].failed_last) &&
                   v[i].preferred == best->preferred && is_within_slack(&v[i], best)) {
            d->chosen = (ptrdiff_t)i;
            d->basis = ROUTE_BASIS_LOCAL;
            return;
        }
    }
}

/* The k-th of those that may be chosen and hold the most preferences. */
static ptrdiff_t nth(const struct route_request *req, const struct route_candidate *c, size_t n,
                     const struct route_verdict *v, unsigned preferred, uint64_t k)
{
    for (size_t i = 0; i < n; i++) {
        if (eligible(req, &c[i], &v[i]) && v[i].preferred == preferred && k-- == 0) {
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
        if (!eligible(req, &c[i], &v[i])) {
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
    d->chosen = nth(req, c, n, v, preferred, first);
    d->basis = ROUTE_BASIS_RANDOM;
    if (req->policy == ROUTE_POWER_OF_TWO) {
        d->basis = ROUTE_BASIS_POWER_OF_TWO;
        if (count > 1) {
            uint64_t second = rng_below(rng, count - 1);
            ptrdiff_t other = nth(req, c, n, v, preferred, second < first ? second : second + 1);
            d->chosen = before(c, v, (size_t)other, (size_t)d->chosen, false) ? other : d->chosen;
        }
    }
}

void route_decide(const struct route_request *req, const struct route_candidate *candidates,
                  size_t candidates_len, struct route_verdict *verdicts, struct route_decision *ret)
{
    struct route_decision d = { .chosen = -1, .hold = -1, .basis = ROUTE_BASIS_NONE };
    size_t passed = 0;
    bool required = false;

    for (size_t i = 0; i < candidates_len; i++) {
        verdicts[i] = judge(req, &candidates[i]);
        passed += route_is_scored(&verdicts[i]);
        const enum route_verdict_kind kind = verdicts[i].kind;
        required = required || kind == ROUTE_REQUIREMENT || kind == ROUTE_NO_VOLUME ||
                   kind == ROUTE_NO_DEVICE;
        d.equipped = d.equipped || is_equipped(&verdicts[i]);
        d.possible = d.possible || d.equipped || kind == ROUTE_NO_VOLUME || kind == ROUTE_NO_DEVICE;
    }
    route_data_weigh(req, candidates, candidates_len, verdicts);
    route_warm_weigh(req, candidates, candidates_len, verdicts);
    score_all(req, candidates, candidates_len, verdicts);
    switch (req->policy) {
    case ROUTE_LEARNED:
        choose_learned(req, candidates, candidates_len, verdicts, &d);
        break;
    case ROUTE_LEAST_LOADED:
        d.chosen = best_of(req, candidates, candidates_len, verdicts, false);
        d.basis = ROUTE_BASIS_LEAST_LOADED;
        break;
    case ROUTE_POWER_OF_TWO:
    case ROUTE_RANDOM:
        choose_drawn(req, candidates, candidates_len, verdicts, &d);
        break;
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

size_t route_shortlist(const struct route_request *req, const struct route_candidate *candidates,
                       size_t candidates_len, const struct route_verdict *verdicts, size_t max,
                       size_t *ret)
{
    size_t len = 0;

    for (size_t i = 0; i < candidates_len; i++) {
        if (candidates[i].local || candidates[i].probed ||
            !eligible(req, &candidates[i], &verdicts[i])) {
            continue;
        }
        size_t at = len;
        while (at > 0 && before(candidates, verdicts, i, ret[at - 1], false)) {
            at--;
        }
        if (at >= max) {
            continue;
        }
        len += len < max;
        for (size_t k = len - 1; k > at; k--) {
            ret[k] = ret[k - 1];
        }
        ret[at] = i;
    }
    return len;
}
