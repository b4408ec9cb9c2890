/* Finds the nodes and classes on which a job keeps failing (failures.h). */
#include "agent/routing/failures.h"

#include <math.h>
#include <string.h>

#include "agent/routing/learn_internal.h"
#include "common/insist.h"

enum {
    STREAK_COUNTED = 64, /* a longer streak adds no more evidence */
    /* if a job never succeeded and failed on this many nodes, no node is blamed */
    EVERYWHERE_NODES = 3,
    RUNS_PER_FAILURE = 6, /* runs elsewhere, for each failure, before a node is tried again */
    SCATTERED_MAX = 8,    /* the most non-consecutive failures that count for RUNS_PER_FAILURE */
    BROKEN_JOBS = 3,
    /* runs of later variants, for each failure up to ROUTE_STREAK_MIN, before a class is tried
       again */
    LATER_RUNS_PER_FAILURE = 32,
};
#define SECOND_US INT64_C(1000000)
static const int64_t pause_min_us = 10 * SECOND_US;
static const int64_t pause_max_us = 600 * SECOND_US;
static const int64_t broken_us = 86400 * SECOND_US;
static const double improbable = 0.02;
static const double impossible = 1e-4;

struct tally {
    double tries, fails;
    unsigned nodes_failed; /* nodes whose last attempt failed */
};

static bool is_fold(const struct route_row *r)
{
    return strcmp(r->origin, ROUTE_FOLD_ORIGIN) == 0;
}

static void counters_add(struct tally *t, const struct route_row *r, uint64_t tick, int sign)
{
    const double f = sign * route_row_decay(r, tick);

    t->tries = fmax(0, t->tries + f * (double)r->tries);
    t->fails = fmin(t->tries, fmax(0, t->fails + f * (double)r->fails));
    if (sign > 0) {
        t->nodes_failed += is_fold(r) ? r->failing_nodes : r->streak != 0;
    }
}

static bool has_success(const struct tally *t)
{
    return t->tries - t->fails > 0.01;
}

/* The attempts and failures of one variant, summed over all nodes. */
struct evidence {
    const struct route_profile *profile;
    struct tally all;
    /* the same sums without the nodes that keep failing, so that those do not excuse each other */
    struct tally sound;
};

static struct evidence evidence_of(const struct route_profile *p)
{
    struct evidence e = { .profile = p };

    for (size_t i = 0; i < p->len; i++) {
        const struct route_row *r = &p->rows[i]->row;
        counters_add(&e.all, r, p->tick, 1);
        if (is_fold(r)) {
            const double f = route_row_decay(r, p->tick);
            e.sound.tries += f * fmax(0, (double)(r->tries - r->stuck_tries));
            e.sound.fails += f * fmax(0, (double)(r->fails - r->stuck_fails));
            e.sound.fails = fmin(e.sound.fails, e.sound.tries);
        } else if (r->streak < ROUTE_STREAK_MIN) {
            counters_add(&e.sound, r, p->tick, 1);
        }
    }
    return e;
}

/* Returns the probability of the row's streak of failures if the job fails here as often as
 * elsewhere (beta-binomial). Each of the row's attempts could have begun such a streak. */
static double streak_chance(const struct route_row *r, const struct tally *elsewhere)
{
    double chance = 1 + fmax(0, (double)r->tries - r->streak);

    for (uint32_t i = 0; i < r->streak && i < STREAK_COUNTED; i++) {
        chance *= (elsewhere->fails + 1 + i) / (elsewhere->tries + 2 + i);
    }
    return chance;
}

static double log_likelihood(const struct tally *t)
{
    const double good = t->tries - t->fails;

    return (t->fails > 0 ? t->fails * route_ln(t->fails / t->tries) : 0) +
           (good > 0 ? good * route_ln(good / t->tries) : 0);
}

/* Estimates the probability of so high a share of failures if the node makes no difference. This is
 * the likelihood ratio, times ten because the test is repeated after each run. */
static double share_chance(const struct tally *here, const struct tally *elsewhere)
{
    const struct tally both = { here->tries + elsewhere->tries, here->fails + elsewhere->fails, 0 };

    if (here->fails * elsewhere->tries <= elsewhere->fails * here->tries) {
        return 1;
    }
    return 10 * route_exp(log_likelihood(&both) - log_likelihood(here) - log_likelihood(elsewhere));
}

/* Decides whether the job fails on the node of row r more than chance explains, regardless of how
 * long ago the failures were. */
static enum route_fails judge_node(const struct evidence *e, const struct route_row *r)
{
    struct tally elsewhere = e->sound;
    struct tally here = { .tries = 0 };

    if (r->fails <= 0 || (!has_success(&e->all) && e->all.nodes_failed >= EVERYWHERE_NODES)) {
        return ROUTE_FAILS_NONE;
    }
    if (r->streak < ROUTE_STREAK_MIN) {
        counters_add(&elsewhere, r, e->profile->tick, -1);
    }
    const double chance = streak_chance(r, &elsewhere);
    if (r->streak >= ROUTE_STREAK_MIN && (elsewhere.fails < 0.5 || chance < impossible)) {
        return ROUTE_FAILS_ALL;
    }
    counters_add(&here, r, e->profile->tick, 1);
    return chance < improbable || share_chance(&here, &elsewhere) < improbable ? ROUTE_FAILS_SOME
                                                                               : ROUTE_FAILS_NONE;
}

/* Returns the verdict `fails`, softened by the time since the last failure, because nodes get
 * repaired. After a pause that doubles with each further failure, runs stop waiting for other
 * nodes. Once the job has also run elsewhere for a while, the node is tried again. r: the row with
 * the latest failure. */
static enum route_fails lapsed(enum route_fails fails, const struct evidence *e,
                               const struct route_row *r, double failures, int64_t now_us)
{
    const int64_t failing_us = r->failed_us - r->streak_us;
    const int64_t pause_us = failing_us < pause_min_us   ? pause_min_us
                             : failing_us > pause_max_us ? pause_max_us
                                                         : failing_us;
    const double runs_since = (double)e->profile->tick - (double)r->failed_tick;

    if (fails == ROUTE_FAILS_NONE || now_us - r->failed_us < pause_us) {
        return fails;
    }
    return runs_since < RUNS_PER_FAILURE * fmax(r->streak, fmin(failures, SCATTERED_MAX))
               ? ROUTE_FAILS_SOME
               : ROUTE_FAILS_NONE;
}

/* Decides whether the job fails on a whole node class, whose rows are rows[from] to rows[to - 1] of
 * the profile. *ret_illegal: an attempt died of SIGILL there. */
static enum route_fails judge_class(const struct evidence *e, size_t from, size_t to,
                                    int64_t now_us, bool *ret_illegal)
{
    const struct route_profile *p = e->profile;
    const struct route_row *latest = &p->rows[from]->row;
    struct tally elsewhere = e->all;
    struct tally here = { .tries = 0 };
    bool illegal = false;

    for (size_t i = from; i < to; i++) {
        const struct route_row *r = &p->rows[i]->row;
        counters_add(&here, r, p->tick, 1);
        counters_add(&elsewhere, r, p->tick, -1);
        illegal = illegal || r->illegal != 0;
        latest = r->failed_us > latest->failed_us ? r : latest;
    }
    *ret_illegal = illegal;
    if (illegal) {
        /* If the class also has successes, the SIGILL may have been a trap for bad input, which any
         * class would raise. */
        return has_success(&here) ? lapsed(ROUTE_FAILS_SOME, e, latest, here.fails, now_us)
                                  : ROUTE_FAILS_ALL;
    }
    return here.nodes_failed > 1 && share_chance(&here, &elsewhere) < improbable
               ? lapsed(ROUTE_FAILS_SOME, e, latest, here.fails, now_us)
               : ROUTE_FAILS_NONE;
}

static void mark(struct route_candidate *c, enum route_fails fails)
{
    c->fails = fails > c->fails ? fails : c->fails;
}

static void mark_node(const struct evidence *e, const struct route_row *r,
                      const struct route_failures_query *q, struct route_candidate *candidates,
                      size_t len)
{
    enum route_fails fails = lapsed(judge_node(e, r), e, r, (double)r->fails, q->now_us);
    const struct tally here = { (double)r->tries, (double)r->fails, 0 };
    const bool only_failed = r->streak != 0 && !has_success(&here) && has_success(&e->all);

    if (fails == ROUTE_FAILS_NONE && q->is_retry && r->streak != 0) {
        fails = ROUTE_FAILS_SOME;
    }
    for (size_t i = 0; (only_failed || fails != ROUTE_FAILS_NONE) && i < len; i++) {
        if (str_eqs(candidates[i].node, r->origin)) {
            mark(&candidates[i], fails);
            candidates[i].only_failed |=
                only_failed && str_eqs(candidates[i].class_id, r->class_id);
        }
    }
}

/* Sets failed_last for the candidate on which the job failed most recently. If several nodes' last
 * attempts failed, that failure is most likely the one of the run being retried. */
static void mark_newest(const struct route_profile *p, struct route_candidate *candidates,
                        size_t len)
{
    const struct route_row *newest = NULL;

    for (size_t i = 0; i < p->len; i++) {
        const struct route_row *r = &p->rows[i]->row;
        if (r->streak != 0 && (newest == NULL || r->failed_us > newest->failed_us)) {
            newest = r;
        }
    }
    for (size_t i = 0; newest != NULL && i < len; i++) {
        candidates[i].failed_last = str_eqs(candidates[i].node, newest->origin);
    }
}

/* Sums the attempts of p on one class. */
static struct tally tally_class(const struct route_profile *p, const char *class_id,
                                uint64_t *ret_failed_tick)
{
    struct tally here = { .tries = 0 };

    *ret_failed_tick = 0;
    for (size_t i = 0; i < p->len; i++) {
        const struct route_row *r = &p->rows[i]->row;
        if (strcmp(r->class_id, class_id) == 0) {
            counters_add(&here, r, p->tick, 1);
            *ret_failed_tick =
                r->failed_tick > *ret_failed_tick ? r->failed_tick : *ret_failed_tick;
        }
    }
    return here;
}

/* Have the latest variants that ran on a class only failed there, while they succeeded elsewhere?
 * The queried variant, all->v[0], does not suffice: judge_class() decides on that. */
static bool has_failed_before(const struct route_relatives *all, const char *class_id)
{
    double fails = 0;
    double runs_since = 0;
    bool is_earlier = false;

    for (size_t i = 0; i < all->len; i++) {
        const struct route_profile *p = all->v[i].profile;
        uint64_t failed_tick;
        if (p == NULL) {
            continue;
        }
        const struct tally here = tally_class(p, class_id, &failed_tick);
        if (has_success(&here)) {
            break;
        }
        const struct evidence e = evidence_of(p);
        const bool is_blamed = here.fails > 0 && has_success(&e.all);
        if (fails <= 0) {
            runs_since += (double)p->tick - (is_blamed ? (double)failed_tick : 0);
        }
        fails += is_blamed ? here.fails : 0;
        is_earlier = is_earlier || (is_blamed && i != 0);
    }
    return is_earlier && runs_since < LATER_RUNS_PER_FAILURE * fmin(ceil(fails), ROUTE_STREAK_MIN);
}

/* Lets the classes on which earlier variants only failed go last. A candidate without a name stands
 * for a pool, and is left alone: the edit may have cured the job, and no other pool may be left. */
static void mark_earlier_failures(const struct route_learn *l, const struct route_failures_query *q,
                                  struct route_candidate *candidates, size_t len)
{
    const char *judged[ROUTE_MODEL_CLASSES];
    size_t judged_len = 0;
    struct route_relatives all;

    route_learn_relatives(l, q->job, q->variant, &all);
    for (size_t v = 1; v < all.len; v++) {
        const struct route_profile *p = all.v[v].profile;
        for (size_t i = 0; p->failed && i < p->len && judged_len < ARRAY_LEN(judged); i++) {
            const struct route_row *r = &p->rows[i]->row;
            size_t at = 0;
            while (at < judged_len && strcmp(judged[at], r->class_id) != 0) {
                at++;
            }
            if (r->fails < r->tries || r->fails <= 0 || at < judged_len) {
                continue;
            }
            judged[judged_len++] = r->class_id;
            const bool has_failed = has_failed_before(&all, r->class_id);
            for (size_t k = 0; has_failed && k < len; k++) {
                if (candidates[k].node.n != 0 && str_eqs(candidates[k].class_id, r->class_id)) {
                    mark(&candidates[k], ROUTE_FAILS_SOME);
                }
            }
        }
    }
}

void route_failures_mark(const struct route_learn *l, const struct route_failures_query *q,
                         struct route_candidate *candidates, size_t candidates_len)
{
    const struct route_profile *p = route_learn_find(l, q->job, q->variant);

    for (size_t i = 0; i < candidates_len; i++) {
        candidates[i].fails = ROUTE_FAILS_NONE;
        candidates[i].illegal_there = false;
        candidates[i].failed_last = false;
        candidates[i].only_failed = false;
    }
    mark_earlier_failures(l, q, candidates, candidates_len);
    if (p == NULL || !p->failed) {
        return;
    }
    if (q->is_retry) {
        mark_newest(p, candidates, candidates_len);
    }
    const struct evidence e = evidence_of(p);
    for (size_t from = 0, to = 0; from < p->len; from = to) {
        const char *class_id = p->rows[from]->row.class_id;
        for (; to < p->len && strcmp(p->rows[to]->row.class_id, class_id) == 0; to++) {
            mark_node(&e, &p->rows[to]->row, q, candidates, candidates_len);
        }
        bool illegal;
        const enum route_fails fails = judge_class(&e, from, to, q->now_us, &illegal);
        for (size_t i = 0; (illegal || fails != ROUTE_FAILS_NONE) && i < candidates_len; i++) {
            if (str_eqs(candidates[i].class_id, class_id)) {
                mark(&candidates[i], fails);
                candidates[i].illegal_there = illegal;
            }
        }
    }
}

bool route_failures_broken(const struct route_learn *l, int64_t now_us)
{
    unsigned jobs = 0;

    for (size_t i = 0; i < l->jobs_len && jobs < BROKEN_JOBS; i++) {
        const struct route_known *j = l->jobs[i];
        const struct route_profile *p = j->profiles[j->len - 1];
        const struct route_row *r =
            p->failed ? route_learn_own(l, str_of(j->name), p->variant) : NULL;
        if (r == NULL || r->streak == 0 || r->illegal != 0 || now_us - r->failed_us > broken_us ||
            strchr(j->name, '#') != NULL) {
            continue;
        }
        const struct evidence e = evidence_of(p);
        jobs += has_success(&e.sound) && judge_node(&e, r) != ROUTE_FAILS_NONE;
    }
    return jobs == BROKEN_JOBS;
}
