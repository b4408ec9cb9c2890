/* Gathers, job by job, the sums behind the advice on node classes and oversized jobs (advise.h). */
#include <math.h>
#include <string.h>

#include "agent/routing/advise_internal.h"
#include "agent/routing/learn_internal.h"
#include "agent/routing/size.h"
#include "common/mem.h"

/* Thresholds on counts of runs are scaled by this factor: weights decay, so N recent runs weigh a
 * little less than N. */
static const double decayed = 0.9;
/* A job is oversized if it asks for at least this factor times what it uses, and the excess is at
 * least one of the next two amounts. */
static const double oversized_factor = 3;
static const double oversized_bytes = 128 * 1024 * 1024;
static const double oversized_processors = 0.5;

/* ---- classes ---- */

static size_t class_find(const struct route_advice *a, struct str id)
{
    size_t k = 0;

    while (k < a->classes && !str_eqs(id, a->class[k].id)) {
        k++;
    }
    return k;
}

/* Finds or adds the node's class. Returns NULL if the table of classes is full. */
static struct route_advice_class *class_of(struct route_advice *a,
                                           const struct route_advice_node *n)
{
    struct route_advice_class fresh = { .first = n };
    size_t k = class_find(a, n->class_id);

    if (k < a->classes) {
        return &a->class[k];
    }
    if (k == ROUTE_ADVICE_CLASSES || str_copy(fresh.id, sizeof fresh.id, n->class_id) != 0) {
        return NULL;
    }
    for (a->classes++; k > 0 && strcmp(a->class[k - 1].id, fresh.id) > 0; k--) {
        a->class[k] = a->class[k - 1];
    }
    a->class[k] = fresh;
    return &a->class[k];
}

struct route_advice *route_advice_new(const struct route_learn *l,
                                      const struct route_advice_node *nodes, size_t nodes_len,
                                      double peak_runs)
{
    struct route_advice *a = mem_zalloc(sizeof *a);

    a->learn = l;
    a->peak_runs = peak_runs;
    a->nodes = nodes;
    a->nodes_len = nodes_len;
    for (size_t i = 0; i < nodes_len; i++) {
        const struct route_advice_node *n = &nodes[i];
        struct route_advice_class *c = class_of(a, n);
        if (c == NULL) {
            a->nodes_left_out++;
            continue;
        }
        c->has_several_kinds |= n->kind != c->first->kind;
        c->first = str_cmp(n->name, c->first->name) < 0 ? n : c->first;
        c->nodes++;
        c->processors += (double)n->size.cpu_milli / 1000;
        if (n->price_milli != 0 && n->size.cpu_milli != 0) {
            const double price = (double)n->price_milli / (double)n->size.cpu_milli;
            c->least_price = c->priced_nodes == 0 ? price : fmin(c->least_price, price);
            c->most_price = fmax(c->most_price, price);
            c->priced_nodes++;
            c->priced_processors += (double)n->size.cpu_milli / 1000;
            c->price += (double)n->price_milli / 1000;
        }
    }
    for (size_t k = 0; k < a->classes; k++) {
        route_fleet_add(&a->cost.fleet, str_of(a->class[k].id), 1); /* no spread is asked for */
    }
    a->held.fleet = a->cost.fleet;
    return a;
}

struct route_advice *route_advice_free(struct route_advice *a)
{
    return mem_free(a);
}

/* ---- the load ---- */

/* The reservation is that for an empty payload, so a usual run may need more. */
static struct route_amount measure_job(const struct route_advice_job *job,
                                       const struct route_totals *t, const struct route_size *size)
{
    return route_measure_run(&(struct route_request){
        .cores_milli = (uint32_t)route_cores_mean(&t->cores),
        .memory_bytes =
            size->reserve_bytes > size->p50_bytes ? size->reserve_bytes : size->p50_bytes,
        .disk_bytes = job->disk_bytes == 0 && size->needs_disk ? size->disk_bytes : job->disk_bytes,
        .turn.disk_milli = t->disk_milli,
        .needs = job->needs,
    });
}

/* Computes how many processors a run's part of a node of class k is worth, as a mean over the nodes
 * that have room for the run. If none has, it counts as a whole node. */
static double compute_held_processors(const struct route_advice *a, size_t k,
                                      const struct route_amount *run)
{
    struct route_amount reserved = *run;
    double processors = 0;
    double nodes = 0;

    reserved.cpu_milli = reserved.disk_time_milli = 0;
    for (const struct route_advice_node *n = a->nodes; n < a->nodes + a->nodes_len; n++) {
        if (str_eqs(n->class_id, a->class[k].id) && route_count_places(&reserved, &n->size) != 0) {
            processors +=
                fmin(1, route_measure_part(run, &n->size)) * (double)n->size.cpu_milli / 1000;
            nodes++;
        }
    }
    return fmax(0.001, nodes > 0 ? processors / nodes
                                 : a->class[k].processors / (double)a->class[k].nodes);
}

/* Processor time is measured more exactly than elapsed time, so it stands for the held time of a
 * job whose largest part is that of the processors on every class. */
static void add_cost(struct route_advice *a, struct str job, const struct route_amount *run)
{
    double held[ROUTE_ADVICE_CLASSES] = { 0 };
    const double held_s = a->held.cpu_s;
    bool holds_more = false;

    for (size_t k = 0; k < a->classes; k++) {
        held[k] = compute_held_processors(a, k, run);
        holds_more = holds_more || held[k] * 1000 > (double)run->cpu_milli + 0.5;
    }
    route_cost_add(&a->cost, a->learn, job);
    route_cost_add_held(&a->held, a->learn, job, holds_more ? held : NULL);
    a->held_more_s += holds_more ? a->held.cpu_s - held_s : 0;
}

static void add_load(struct route_advice *a, const struct route_known *known,
                     const struct route_totals *t, const struct route_amount *run)
{
    /* A run that names its devices counts as holding one of them. */
    struct route_amount more = route_measure_run_on(run, &(struct route_amount){ 0 });
    double seconds = 0;

    for (size_t v = 0; t->weight > 0 && v < known->len; v++) {
        seconds +=
            (double)known->profiles[v]->tick * t->cpu_s / t->weight * 1000 / (double)run->cpu_milli;
    }
    if (seconds > 0) {
        a->busy_s += seconds;
        route_amount_scale(&a->mix, 1 - seconds / a->busy_s);
        route_amount_scale(&more, ROUTE_ADVICE_MIX * seconds / a->busy_s);
        route_amount_add(&a->mix, &more);
    }
}

double route_advice_capacity(const struct route_advice *a, size_t k)
{
    const double speed = a->cost.cpu_s / route_cost_on(&a->cost, k).value;
    struct route_amount mix = a->mix;
    double runs = 0;

    /* A faster node needs less processor time for a run. The run is taken to hold its other
     * resources for as long as before. */
    mix.cpu_milli = (uint64_t)((double)mix.cpu_milli / fmax(1, speed));
    for (const struct route_advice_node *n = a->nodes; n < a->nodes + a->nodes_len; n++) {
        const double part = route_measure_part(&mix, &n->size) / ROUTE_ADVICE_MIX;
        if (part > 0 && str_eqs(n->class_id, a->class[k].id)) {
            runs += fmin(1, speed) / part;
        }
    }
    return runs;
}

/* ---- which classes a job can use ---- */

enum record { UNTRIED, WORKS, FAILS };

/* Returns whether the job works on this node class, fails there, or was never tried. The job's
 * newest variant that was tried there decides. */
static enum record record_on(const struct route_known *known, const char *class_id)
{
    for (size_t v = known != NULL ? known->len : 0; v-- > 0;) {
        const struct route_profile *p = known->profiles[v];
        double tries = 0;
        double fails = 0;
        for (size_t i = 0; i < p->len; i++) {
            const struct route_row *r = &p->rows[i]->row;
            if (strcmp(r->class_id, class_id) == 0) {
                tries += route_row_decay(r, p->tick) * (double)r->tries;
                fails += route_row_decay(r, p->tick) * (double)r->fails;
            }
        }
        if (tries > 0) {
            return fails > tries / 2 ? FAILS : WORKS;
        }
    }
    return UNTRIED;
}

static bool node_suits(const struct route_advice_node *n, const struct route_advice_job *job,
                       uint64_t memory_bytes)
{
    bool suits = n->size.memory_bytes >= memory_bytes && n->size.cpu_milli >= job->cpus_milli;

    for (size_t i = 0; suits && i < job->require_len; i++) {
        suits = route_require_holds(job->require[i], n->facts, n->facts_len);
    }
    return suits;
}

/* Has the job worked on a class all of whose programs class k can execute? */
static bool can_execute(const struct route_advice *a, const enum record *record, size_t k)
{
    const struct route_advice_node *n = a->class[k].first;

    for (size_t other = 0; other < a->classes; other++) {
        const struct route_advice_node *proven = a->class[other].first;
        if (record[other] == WORKS && str_eq(proven->arch, n->arch) && proven->isa <= n->isa) {
            return true;
        }
    }
    return false;
}

static void add_stranded(struct route_advice *a, const struct route_advice_job *job,
                         const struct route_known *known, uint64_t memory_bytes)
{
    enum record record[ROUTE_ADVICE_CLASSES] = { UNTRIED };
    bool usable[ROUTE_ADVICE_CLASSES] = { false };
    bool works = false;

    for (size_t k = 0; k < a->classes; k++) {
        record[k] = record_on(known, a->class[k].id);
        works = works || record[k] == WORKS;
        for (size_t i = 0; !usable[k] && i < a->nodes_len; i++) {
            usable[k] = str_eqs(a->nodes[i].class_id, a->class[k].id) &&
                        node_suits(&a->nodes[i], job, memory_bytes);
        }
    }
    /* Failures rule out a node class only if the job works on another class. Otherwise the job
     * itself may be broken. */
    for (size_t k = 0; works && k < a->classes; k++) {
        usable[k] = usable[k] && record[k] != FAILS &&
                    (job->needs_more ? record[k] == WORKS : can_execute(a, record, k));
    }
    for (size_t k = 0; k < a->classes; k++) {
        for (size_t other = 0; usable[k] && other < a->classes; other++) {
            struct route_advice_pair *p = &a->pair[k][other];
            if (!usable[other] &&
                (p->stranded++ == 0 || str_cmp(job->name, str_of(p->first_stranded)) < 0)) {
                (void)str_copy(p->first_stranded, sizeof p->first_stranded, job->name);
            }
        }
    }
}

/* ---- oversized jobs ---- */

static void add_oversized(struct route_advice *a, struct str job, struct route_oversized o)
{
    const double least = o.memory ? oversized_bytes : oversized_processors;
    size_t at = a->oversized_len;

    if (o.runs < decayed * ROUTE_ADVICE_RUNS || o.asked < oversized_factor * o.used ||
        o.asked - o.used < least || str_copy(o.job, sizeof o.job, job) != 0) {
        return;
    }
    if (at == ROUTE_ADVICE_OVERSIZED) {
        a->oversized_left_out++;
    } else {
        a->oversized_len++;
    }
    for (; at > 0 && o.asked * a->oversized[at - 1].used > a->oversized[at - 1].asked * o.used;
         at--) {
        if (at < ROUTE_ADVICE_OVERSIZED) {
            a->oversized[at] = a->oversized[at - 1];
        }
    }
    if (at < ROUTE_ADVICE_OVERSIZED) {
        a->oversized[at] = o;
    }
}

/* Adds the job to the costs and the load, and to the oversized list if it asks for too much.
 * Returns the memory that its runs need, or 0 if that is unknown. */
static uint64_t add_sizes(struct route_advice *a, const struct route_advice_job *job,
                          const struct route_profile *newest)
{
    const struct route_size_ask ask = { .fixed_bytes = job->memory_bytes };
    struct route_totals t;
    struct route_size size;

    if (!route_learn_totals(a->learn, job->name, newest->variant, &t)) {
        return 0;
    }
    route_size_decide(&t, &ask, &size);
    const struct route_amount run = measure_job(job, &t, &size);
    add_cost(a, job->name, &run);
    add_load(a, newest->job, &t, &run);
    /* Do not judge a job with few runs, or one whose document was changed since its latest run:
     * that may describe another program. */
    if (newest->revision != job->revision || t.runs < ROUTE_ADVICE_RUNS) {
        return size.p99_bytes;
    }
    add_oversized(a, job->name,
                  (struct route_oversized){ .memory = true,
                                            .asked = (double)job->memory_bytes,
                                            .used = (double)size.p99_bytes,
                                            .runs = t.own_memory_runs });
    add_oversized(a, job->name,
                  (struct route_oversized){ .asked = (double)job->cpus_milli / 1000,
                                            .used = size.cores_p95_milli / 1000.0,
                                            .runs = t.cores.total });
    return size.p99_bytes;
}

void route_advice_add(struct route_advice *a, const struct route_advice_job *job)
{
    const struct route_known *known = map_get(&a->learn->by_name, job->name);
    uint64_t need_bytes = 0;

    if (known != NULL) {
        need_bytes = add_sizes(a, job, known->profiles[known->len - 1]);
    }
    add_stranded(a, job, known, job->memory_bytes != 0 ? job->memory_bytes : need_bytes);
}
