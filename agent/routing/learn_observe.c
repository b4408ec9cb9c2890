/* Adds an ended attempt to a row: this node's own row, or its local copy of a peer's row. */
#include <errno.h>
#include <math.h>

#include "agent/routing/learn_internal.h"
#include "agent/routing/size.h"

/* runs that a job needs before its times are used to judge how fast this node is */
static const double health_runs = 8;
/* runs of a variant on a node after which a far-off time counts as an outlier */
static const double settled_runs = 3;
/* A change of speed has lasted if so many of the node's runs show it, over so many runs of the
 * variant on all nodes. Until then it is left to the node's health, which recovers sooner. */
enum { LASTING_RUNS = 3, LASTING_TICKS = 150 };
static const double change_min = 0.2;
static const double change_sds = 2;

/* decayed runs of a variant on a node class after which another ordinary run is little news */
static const double known_runs = 64;
static const double news_sds = 3;
/* So many ordinary runs are news together: they may show a drift, and they fade the nodes' health.
 */
enum { NEWS_RUNS = 16 };

static struct route_candidate self_of(const struct route_learn *l)
{
    return (struct route_candidate){ .node = str_of(l->node),
                                     .class_id = str_of(l->class_id),
                                     .features = l->features };
}

/* Initialises *ret with the job, the variant, and the class and name of the node `at`, which
 * identify a row. -EINVAL: the job's name is empty, or a name is too long. */
static int key_fields(struct str job, uint32_t variant, const struct route_candidate *at,
                      struct route_row *ret)
{
    *ret = (struct route_row){ .variant = variant };
    return job.n == 0 || str_copy(ret->job, sizeof ret->job, job) != 0 ||
                   str_copy(ret->class_id, sizeof ret->class_id, at->class_id) != 0 ||
                   str_copy(ret->origin, sizeof ret->origin, at->node) != 0
               ? -EINVAL
               : 0;
}

const struct route_row *route_learn_own(const struct route_learn *l, struct str job,
                                        uint32_t variant)
{
    const struct route_candidate self = self_of(l);
    struct route_row keyed;
    char key[ROUTE_KEY_MAX];

    if (key_fields(job, variant, &self, &keyed) != 0) {
        return NULL;
    }
    size_t n = route_row_key(&keyed, key);
    const struct route_entry *e = map_get(&l->rows, (struct str){ key, n });
    return e != NULL ? &e->row : NULL;
}

/* Returns what the row's own runs say of ln(seconds) at the size x. */
static double expect_from_row(const struct route_posterior *p, const struct route_row *r, double x)
{
    struct route_point larger = { .unseen = 0 };

    route_point_add(&larger, p, r->class_id, &r->features, x, 1);
    route_point_add(&larger, p, r->class_id, &r->features, r->sized ? r->time.x / r->time.n : x,
                    -1);
    return r->time.y / r->time.n + route_posterior_at(p, &larger).mean;
}

/* Returns what the model expected of the attempt. *ret_runs gets the number of runs behind that
 * expectation. */
static struct route_expected expect(struct route_learn *l, const struct route_entry *entry,
                                    const struct route_observation *o, double *ret_runs)
{
    const struct route_row *r = &entry->row;
    const struct route_posterior *p = route_learn_model(l, str_of(r->job), r->variant);
    struct route_expected e = { .health = route_learn_health(l, str_of(r->origin)) };
    struct route_totals known;

    *ret_runs = p != NULL ? p->n : 0;
    if (p != NULL && p->n > 0) {
        const double x = route_size_x(o->size_bytes);
        struct route_point at = { .unseen = 0 };
        route_point_add(&at, p, r->class_id, &r->features, x, 1);
        const struct route_estimate y = route_posterior_at(p, &at);
        e.y = y.mean + entry->offset;
        e.sd = sqrt(y.sd * y.sd + p->noise_var);
        e.settled = r->time.n >= settled_runs - 0.5;
    }
    if (e.settled) {
        /* A run surprises only as far as neither the model nor the node's own runs explain it. So
         * a node that has always differed for this job gets an offset, and keeps its health. */
        const double own = expect_from_row(p, r, route_size_x(o->size_bytes));
        const double seen = route_observed_y(o->elapsed_us);
        e.y = fmax(fmin(e.y, own), fmin(fmax(e.y, own), seen));
        if (fabs(e.health) > change_min && fabs(seen - e.y) < fabs(e.health) / 2) {
            e.health = 0; /* the node has recovered, or its change does not concern this job */
        }
    }
    const uint64_t need_bytes = route_observed_need(o);
    if (need_bytes != 0 && route_learn_totals(l, str_of(r->job), r->variant, &known)) {
        e.memory_bytes = route_size_line(&known, o->size_bytes, need_bytes);
    }
    return e;
}

/* Could the attempt change what other nodes decide? Call this before it is added to e's row. */
static bool is_news(struct route_learn *l, const struct route_entry *e,
                    const struct route_observation *o, const struct route_expected *expected)
{
    const struct route_row *r = &e->row;
    const struct route_posterior *p = route_learn_model(l, str_of(r->job), r->variant);
    const struct route_model_class *class =
        p != NULL ? route_posterior_class(p, r->class_id) : NULL;
    struct route_totals known;

    if (class == NULL || class->own_runs < known_runs || e->unpublished + 1 >= NEWS_RUNS ||
        (o->outcome != ROUTE_OUTCOME_OK && o->outcome != ROUTE_OUTCOME_CUT) || r->streak != 0 ||
        (double)o->disk_need_bytes > 1.25 * (double)r->disk_last_bytes ||
        o->revision != e->profile->revision ||
        e->profile != e->profile->job->profiles[e->profile->job->len - 1]) {
        return true;
    }
    if (route_observed_time(o) &&
        fabs(route_observed_excess(o, expected)) > news_sds * expected->sd) {
        return true;
    }
    return o->memory_need_bytes != 0 &&
           (!route_learn_totals(l, str_of(r->job), r->variant, &known) ||
            o->size_bytes > known.largest_size_bytes ||
            route_memory_bucket(o->memory_need_bytes) > route_dense_quantile(&known.memory, 0.99));
}

static void mark_unpublished(struct route_learn *l, struct route_entry *e, bool has_news)
{
    e->unpublished++;
    e->is_news = e->is_news || has_news;
    list_remove(&e->link);
    if (e->is_news) {
        list_push_front(&l->unpublished, &e->link);
    } else {
        list_push_back(&l->unpublished, &e->link);
    }
}

const struct route_row *route_learn_take_unpublished(struct route_learn *l, bool only_news)
{
    if (list_empty(&l->unpublished)) {
        return NULL;
    }
    struct route_entry *e = LIST_ITEM(l->unpublished.next, struct route_entry, link);
    if (only_news && !e->is_news) {
        return NULL;
    }
    list_remove(&e->link);
    e->unpublished = 0;
    e->is_news = false;
    return &e->row;
}

/* Lets a new row begin after its node's attempts that a fold has. Returns false if an attempt that
 * ended at ended_us is among those. */
static bool skip_folded_runs(const struct route_learn *l, struct route_row *r, int64_t ended_us)
{
    struct route_fold f;

    if (!route_learn_load_fold(l, r, &f)) {
        return true;
    }
    const struct route_fold_node *listed = route_fold_find_node(&f, r->origin);
    r->skipped = listed != NULL ? listed->runs : 0;
    return ended_us > (listed != NULL ? listed->ended_us : f.floor_us);
}

static void learn_output(struct route_known *j, const struct route_observation *o)
{
    static const double window_runs = 16;

    if (j != NULL && o->outcome == ROUTE_OUTCOME_OK) {
        j->outputs_seen = fmin(j->outputs_seen + 1, window_runs);
        j->output_bytes += ((double)o->output_bytes - j->output_bytes) / j->outputs_seen;
        j->size_bytes += ((double)o->size_bytes - j->size_bytes) / j->outputs_seen;
    }
}

/* Follows the runs that differ from the row in one direction. Returns true if that has lasted. */
static bool follow_change(struct route_entry *e, double excess, double sd)
{
    struct route_change *c = &e->change;

    if (c->runs != 0 && fabs(excess - c->mean) > fmax(change_sds * sd, fabs(c->mean) / 2)) {
        c->runs = 0;
    }
    if (c->runs == 0) {
        *c = (struct route_change){ .first_tick = e->profile->tick };
    }
    c->mean += (excess - c->mean) / ++c->runs;
    if (fabs(c->mean) < fmax(change_min, change_sds * sd / sqrt(c->runs))) {
        c->runs = 0;
    }
    return c->runs >= LASTING_RUNS && e->profile->tick >= c->first_tick + LASTING_TICKS;
}

/* Moves the row's time to where the latest runs were. It keeps the weight of only a few runs, so
 * that trials can show the next change. */
static void accept_change(struct route_learn *l, struct route_entry *e)
{
    struct route_sums time = { .n = 0 };

    route_row_age(&e->row, e->profile->tick);
    route_sums_add(&time, &e->row.time, settled_runs / fmax(settled_runs, e->row.time.n));
    route_shift_sums(&time, e->change.mean);
    e->row.time = time;
    e->change.runs = 0;
    mark_unpublished(l, e, true);
    route_learn_changed(l, e);
}

static int add_end(struct route_learn *l, struct str job, uint32_t variant,
                   const struct route_candidate *at, const struct route_observation *o,
                   struct route_entry **ret)
{
    const bool here = str_eqs(at->node, l->node);
    struct route_row keyed;
    struct route_entry *e;
    double runs;

    int rc = key_fields(job, variant, at, &keyed);
    if (rc != 0 || (rc = route_learn_entry(l, &keyed, &e)) != 0) {
        return rc;
    }
    if (e->row.runs == 0 && !skip_folded_runs(l, &e->row, o->ended_us) && !here) {
        route_learn_remove(l, (struct str){ e->key, e->key_len });
        return 0;
    }
    *ret = e;
    learn_output(map_get(&l->by_name, job), o);
    if (!here && e->row.runs != 0 && o->ended_us <= e->published_us) {
        return 0;
    }
    e->row.features = at->features;
    struct route_expected expected = expect(l, e, o, &runs);
    if (here && route_observed_time(o) && expected.settled &&
        follow_change(e, route_observed_excess(o, &expected) + expected.health, expected.sd)) {
        accept_change(l, e);
        expected = expect(l, e, o, &runs);
    }
    if (here) {
        mark_unpublished(l, e, e->is_news || is_news(l, e, o, &expected));
    }
    if (!o->mixed) {
        route_health_pass(l, 1);
    }
    if (here && !o->mixed && route_observed_time(o) && expected.settled && runs >= health_runs) {
        route_health_measure(l, route_observed_excess(o, &expected) + expected.health, expected.sd);
    }
    route_row_add(&e->row, o, e->profile->tick + 1, &expected);
    e->ahead = true;
    route_learn_changed(l, e);
    return 0;
}

int route_learn_observe(struct route_learn *l, struct str job, uint32_t variant,
                        const struct route_observation *o, const struct route_row **ret)
{
    const struct route_candidate self = self_of(l);
    struct route_entry *e = NULL;

    const int rc = add_end(l, job, variant, &self, o, &e);
    if (rc == 0) {
        *ret = &e->row;
    }
    return rc;
}

void route_learn_heard(struct route_learn *l, struct str job, uint32_t variant,
                       const struct route_candidate *at, const struct route_observation *o)
{
    struct route_entry *e;

    if (at->class_id.n != 0 && !str_eqs(at->node, l->node)) {
        (void)add_end(l, job, variant, at, o, &e);
    }
}
