#include "tests/sim/route_sim.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "agent/routing/batch.h"
#include "agent/routing/savings.h"
#include "agent/routing/size.h"
#include "common/insist.h"
#include "common/mem.h"

enum {
    SLOTS = 32 * RSIM_PROCESSORS, /* node.slots = auto, like cpu_room_milli below */
    LIVE_MAX = RSIM_NODES * SLOTS,
    MISSES_MAX = 4, /* waiting runs that are tried in vain before the rest wait too */
};
static const double publish_seconds = 10; /* between two values of one row */
static const double gossip_seconds = 0.1;
static const double wait_error_sd = 0.1; /* of the measured wait for a processor */

static const char *const class_ids[RSIM_CLASSES] = { "00000000000000a0", "00000000000000a1",
                                                     "00000000000000a2", "00000000000000a3" };
static const struct route_features class_features[RSIM_CLASSES] = {
    { ROUTE_HAS_AES | ROUTE_HAS_SHA | ROUTE_HAS_AVX2 | ROUTE_HAS_AVX512, 32, 3.0F },
    { ROUTE_HAS_AES | ROUTE_HAS_SHA | ROUTE_HAS_AVX2, 32, 3.0F },
    { ROUTE_HAS_AES | ROUTE_HAS_AVX2, 32, 2.6F },
    { ROUTE_HAS_AVX2, 16, 2.6F },
};

struct run {
    size_t number;
    unsigned job, entry, node;
    uint32_t variant, cores_milli;
    bool is_of_batch;
    struct route_turn turn;         /* from its placement on */
    const struct rsim_input *input; /* or NULL */
    double bytes, luck;
    double came, began, wakes; /* seconds */
    double cpu_left;
};

/* A value that a node has written and that the others have not got yet. */
struct outgoing {
    bool waits;
    double due, next; /* when it arrives; when the value after it may be sent */
    uint32_t variant;
};

struct rsim_state {
    enum route_policy policy;
    struct rng dice; /* of placement */
    double now;
    struct run live[LIVE_MAX];
    size_t live_len;
    struct run waiting[RSIM_RUNS_MAX];
    size_t waiting_len;
    uint32_t batch_waiting;
    char job_name[RSIM_JOBS][8];
    struct outgoing row[RSIM_NODES_MAX][RSIM_JOBS];
    struct outgoing health_row[RSIM_NODES_MAX];
    double health[RSIM_NODES_MAX]; /* the value that each node has written last */
};

static double cpu_seconds_on(const struct rsim *s, const struct run *r, unsigned node)
{
    const struct rsim_job *j = &s->job[r->job];
    const double by_size = j->seconds * r->bytes / 1e6 * j->factor[s->node[node].class];

    if (r->input != NULL) {
        return r->input->seconds[s->node[node].class];
    }
    return (j->fixed_seconds + by_size) * j->level * s->node[node].slow * r->luck;
}

static double count_threads(const struct rsim_job *j, const struct rsim_node *n)
{
    return j->fits_threads ? fmin(j->threads, n->processors) : j->threads;
}

static double waiting_seconds_on(const struct rsim *s, const struct run *r, unsigned node)
{
    const struct rsim_job *j = &s->job[r->job];

    return j->sleep_seconds + j->part_seconds[s->node[node].part] * r->luck;
}

static double seconds_alone(const struct rsim *s, const struct run *r, unsigned node,
                            double cpu_seconds)
{
    return cpu_seconds / count_threads(&s->job[r->job], &s->node[node]) +
           waiting_seconds_on(s, r, node);
}

double rsim_get_usual_seconds(const struct rsim *s, unsigned job, unsigned node)
{
    const struct run usual = { .job = job, .bytes = 1e6, .luck = 1 };

    return seconds_alone(s, &usual, node, cpu_seconds_on(s, &usual, node));
}

static struct str job_name(const struct rsim *s, unsigned job)
{
    return str_of(s->state->job_name[job]);
}

/* ---- the table ---- */

static void queue_value(struct outgoing *out, double now)
{
    if (!out->waits) {
        out->waits = true;
        out->due = fmax(now, out->next) + gossip_seconds;
        out->next = fmax(now, out->next) + publish_seconds;
    }
}

static void write_health(struct rsim *s, unsigned node)
{
    struct rsim_state *w = s->state;

    if (route_learn_has_health_changed(s->node[node].learn, w->health[node])) {
        w->health[node] = route_learn_health_self(s->node[node].learn);
        queue_value(&w->health_row[node], w->now);
    }
}

static void send_health(struct rsim *s, unsigned node)
{
    s->state->health_row[node].waits = false;
    for (unsigned i = 0; i < s->nodes; i++) {
        route_learn_health_put(s->node[i].learn, str_of(s->node[node].name),
                               s->state->health[node]);
    }
}

static void row_send(struct rsim *s, unsigned node, unsigned job)
{
    struct outgoing *out = &s->state->row[node][job];
    const struct route_row *row =
        route_learn_own(s->node[node].learn, job_name(s, job), out->variant);
    AUTO_BUF struct buf value = BUF_INIT(ROUTE_VALUE_MAX);
    char key[ROUTE_KEY_MAX];

    out->waits = false;
    if (row == NULL) {
        return;
    }
    const struct str name = { key, route_row_key(row, key) };
    route_row_encode(row, &value);
    for (unsigned i = 0; i < s->nodes; i++) {
        INSIST(route_learn_put(s->node[i].learn, name, buf_str(&value), NULL) == 0);
        write_health(s, i);
    }
}

static void row_written(struct rsim *s, const struct run *r)
{
    struct rsim_state *w = s->state;
    struct outgoing *out = &w->row[r->node][r->job];
    char key[ROUTE_KEY_MAX];

    if (out->variant != r->variant) {
        if (out->waits) {
            row_send(s, r->node, r->job);
        }
        *out = (struct outgoing){ .variant = r->variant };
    }
    queue_value(out, w->now);
    write_health(s, r->node);
    const size_t len = route_learn_surplus(s->node[r->node].learn, job_name(s, r->job), key);
    for (unsigned i = 0; len != 0 && i < s->nodes; i++) {
        route_learn_remove(s->node[i].learn, (struct str){ key, len });
    }
}

static void rows_arrive(struct rsim *s)
{
    struct rsim_state *w = s->state;

    for (unsigned node = 0; node < s->nodes; node++) {
        for (unsigned job = 0; job < RSIM_JOBS; job++) {
            if (w->row[node][job].waits && w->row[node][job].due <= w->now) {
                row_send(s, node, job);
            }
        }
        if (w->health_row[node].waits && w->health_row[node].due <= w->now) {
            send_health(s, node);
        }
    }
}

/* ---- placement ---- */

static struct route_candidate candidate_of(const struct rsim *s, unsigned node)
{
    const struct rsim_node *n = &s->node[node];

    return (struct route_candidate){ .node = str_of(n->name),
                                     .draining = n->down,
                                     .image_warm = true,
                                     .probed = true,
                                     .cpu_milli = n->processors * 1000,
                                     .cpu_room_milli =
                                         n->processors < 2 ? 8000 : n->processors * 4000,
                                     .slots = n->slots,
                                     .slots_free = n->slots,
                                     .kind = n->kind,
                                     .class_id = str_of(class_ids[n->class]),
                                     .features = n->features };
}

static ptrdiff_t place_as_told(const struct rsim *s, const struct run *r,
                               const struct route_candidate *c)
{
    static const double crowded = 100; /* more than any ratio of two classes' times */
    double least = INFINITY;
    ptrdiff_t best = -1;

    for (unsigned i = 0; i < s->nodes; i++) {
        const double demand = (c[i].cpu_held_milli + 1000.0) / c[i].cpu_milli;
        const double cost =
            s->job[r->job].told_seconds[s->node[i].class] * (demand <= 1 ? 1 : crowded * demand);
        if (!route_lacks_cpu(&c[i], 1000) && cost < least) {
            least = cost;
            best = i;
        }
    }
    return best;
}

static ptrdiff_t place_as_oracle(const struct rsim *s, const struct run *r,
                                 const struct route_candidate *c)
{
    double busy[RSIM_NODES_MAX] = { 0 };
    double least = INFINITY;
    ptrdiff_t best = -1;

    for (const struct run *o = s->state->live; o < s->state->live + s->state->live_len; o++) {
        const double cpu_seconds = cpu_seconds_on(s, o, o->node);
        busy[o->node] += cpu_seconds / seconds_alone(s, o, o->node, cpu_seconds);
    }
    for (unsigned i = 0; i < s->nodes; i++) {
        const double processors = s->node[i].processors;
        const double own = count_threads(&s->job[r->job], &s->node[i]);
        const double excess = fmax(0, busy[i] + own - processors) / processors;
        const double harm = excess * busy[i] / (busy[i] + own);
        const double cost = rsim_get_usual_seconds(s, r->job, i) * (1 + excess + harm);
        if (c[i].slots_free != 0 && cost < least) {
            least = cost;
            best = i;
        }
    }
    return best;
}

/* Gives the run its job's share under the learned policy. The rivals fill a node's whole room. */
static void describe_turn(const struct rsim *s, const struct run *r, struct route_request *req,
                          struct route_candidate *c)
{
    const struct rsim_state *w = s->state;
    const struct route_learned *fastest = &c[0].learned;

    for (unsigned i = 0; i < s->nodes; i++) {
        fastest = c[i].learned.mean_us < fastest->mean_us ? &c[i].learned : fastest;
        c[i].sharing.kept_slots = c[i].slots_free;
        c[i].sharing.disk_width = c[i].sharing.disk_ways = c[i].slots; /* readers never contend */
    }
    req->turn = (struct route_turn){ .key = r->job + 1,
                                     .is_of_batch = r->is_of_batch,
                                     .disk_milli = s->job[r->job].part_seconds[0] > 0 ? 1000 : 0 };
    route_add_learned_turn(req, fastest, 0);
    for (const struct run *other = w->live; other < w->live + w->live_len; other++) {
        const struct route_request its = { .cores_milli = other->cores_milli, .turn = other->turn };
        if (other->turn.key == req->turn.key) {
            route_sharing_add(&c[other->node].sharing, &its, route_cores_of(&its));
        } else if (other->turn.is_short) {
            c[other->node].sharing.short_milli += route_cores_of(&its);
        }
    }
}

/* Returns the processors that the job's runs keep busy, as the entry node knows; 0: not known. */
static uint32_t find_learned_cores(const struct rsim *s, const struct run *r)
{
    struct route_totals known;
    struct route_size size = { .cores_milli = 0 };

    if (s->state->policy == ROUTE_LEARNED &&
        route_learn_totals(s->node[r->entry].learn, job_name(s, r->job), r->variant, &known)) {
        route_size_decide(&known, &(struct route_size_ask){ .size_bytes = (uint64_t)r->bytes },
                          &size);
    }
    return size.cores_milli;
}

/* The node, or -1: the run waits. */
static ptrdiff_t place(struct rsim *s, struct run *r)
{
    struct rsim_state *w = s->state;
    struct route_learn *learn = s->node[r->entry].learn;
    struct route_candidate c[RSIM_NODES_MAX];
    struct route_verdict v[RSIM_NODES_MAX];
    struct route_decision d;
    r->cores_milli = r->cores_milli != 0 ? r->cores_milli : find_learned_cores(s, r);
    struct route_request req = { .policy = w->policy,
                                 .rng = &w->dice,
                                 .cores_milli = r->cores_milli,
                                 .batch_waiting = r->is_of_batch ? w->batch_waiting : 0,
                                 .waited_us = (uint64_t)((w->now - r->came) * 1e6) };
    const struct route_query q = { .job = job_name(s, r->job),
                                   .variant = r->variant,
                                   .size_bytes = (uint64_t)r->bytes,
                                   .absent = s->job[r->job].absent,
                                   .rng = &w->dice };

    for (unsigned i = 0; i < s->nodes; i++) {
        c[i] = candidate_of(s, i);
        c[i].local = i == r->entry;
        c[i].forward_us = c[i].local ? 0 : route_forward_us(r->input != NULL ? 0 : q.size_bytes);
    }
    for (const struct run *other = w->live; other < w->live + w->live_len; other++) {
        c[other->node].slots_free--;
        c[other->node].cpu_held_milli += other->cores_milli != 0 ? other->cores_milli : 1000;
    }
    if (s->is_oracle) {
        return place_as_oracle(s, r, c);
    }
    if (s->is_told) {
        return place_as_told(s, r, c);
    }
    if (w->policy == ROUTE_LEARNED) {
        route_learn_predict(learn, &q, c, s->nodes);
        describe_turn(s, r, &req, c);
        r->turn = req.turn;
    }
    for (size_t i = 0; i < w->live_len && r->is_of_batch; i++) {
        const struct run *other = &w->live[i];
        if (other->is_of_batch) {
            route_batch_count_run(&c[other->node], (uint64_t)((w->now - other->began) * 1e6));
        }
    }
    route_decide(&req, c, s->nodes, v, &d);
    if (d.chosen >= 0 && v[d.chosen].trial) {
        route_learn_trying(learn, q.job, c[d.chosen].node);
    }
    return d.chosen;
}

static void begin(struct rsim *s, struct run r, unsigned node)
{
    struct rsim_state *w = s->state;
    struct rsim_outcome *o = &s->outcome[r.number];
    double up = 0;

    w->batch_waiting -= r.is_of_batch;
    r.node = node;
    r.began = w->now;
    r.wakes = w->now + waiting_seconds_on(s, &r, node);
    r.cpu_left = cpu_seconds_on(s, &r, node);
    *o = (struct rsim_outcome){ .cpu_seconds = r.cpu_left,
                                .least_cpu_seconds = r.cpu_left,
                                .forwarded = node != r.entry,
                                .node = node };
    for (unsigned i = 0; i < s->nodes; i++) {
        if (!s->node[i].down) {
            o->least_cpu_seconds = fmin(o->least_cpu_seconds, cpu_seconds_on(s, &r, i));
            o->mean_cpu_seconds += cpu_seconds_on(s, &r, i);
            up++;
        }
    }
    o->mean_cpu_seconds /= up;
    INSIST(w->live_len < LIVE_MAX);
    w->live[w->live_len++] = r;
}

static void place_waiting(struct rsim *s)
{
    struct rsim_state *w = s->state;

    if (w->waiting_len != 0 && w->policy == ROUTE_LEARNED) {
        rows_arrive(s);
    }
    for (size_t i = 0; i < w->waiting_len && i < MISSES_MAX;) {
        const ptrdiff_t node = place(s, &w->waiting[i]);
        if (node < 0) {
            i++;
            continue;
        }
        begin(s, w->waiting[i], (unsigned)node);
        memmove(&w->waiting[i], &w->waiting[i + 1], (--w->waiting_len - i) * sizeof w->waiting[0]);
    }
}

static struct run *add_waiting(struct rsim *s, unsigned job, unsigned entry, double median_bytes)
{
    struct rsim_state *w = s->state;
    const struct rsim_job *j = &s->job[job];
    struct run r = {
        .number = s->runs++, .job = job, .entry = entry, .variant = j->variant, .came = w->now
    };

    INSIST(s->runs <= RSIM_RUNS_MAX);
    r.bytes = median_bytes * route_exp(j->size_sd * route_normal(&s->rng));
    r.luck = route_exp(j->noise_sd * route_normal(&s->rng));
    if (j->outlier_share != 0 && rng_unit(&s->rng) < j->outlier_share) {
        r.luck *= 3;
    }
    if (j->inputs != NULL) {
        r.input = &j->inputs[rng_below(&s->rng, j->inputs_len)];
        r.bytes = r.input->bytes;
    }
    w->waiting[w->waiting_len] = r;
    return &w->waiting[w->waiting_len++];
}

void rsim_submit(struct rsim *s, unsigned job, unsigned entry, double median_bytes)
{
    (void)add_waiting(s, job, entry, median_bytes);
    place_waiting(s);
}

void rsim_submit_batch(struct rsim *s, unsigned job, unsigned entry, unsigned runs)
{
    for (unsigned i = 0; i < runs; i++) {
        add_waiting(s, job, entry, 1e6)->is_of_batch = true;
    }
    s->state->batch_waiting = runs;
    place_waiting(s);
}

/* ---- time ---- */

static void end(struct rsim *s, const struct run *r)
{
    struct rsim_state *w = s->state;
    const struct rsim_job *j = &s->job[r->job];
    struct rsim_outcome *outcome = &s->outcome[r->number];
    const double alone = seconds_alone(s, r, r->node, outcome->cpu_seconds);
    const double waited = fmax(0, w->now - r->began - alone);
    const struct route_candidate there = candidate_of(s, r->node);
    const struct route_row *row;

    outcome->response_seconds = w->now - r->came;
    outcome->slowdown =
        outcome->response_seconds / seconds_alone(s, r, r->node, outcome->least_cpu_seconds);
    if (w->policy != ROUTE_LEARNED) {
        return;
    }
    const double measured =
        fmax(alone / 2, alone + waited * wait_error_sd * route_normal(&w->dice));
    const struct route_observation o = { .revision = r->variant,
                                         .created_us = (int64_t)(r->came * 1e6),
                                         .ended_us = (int64_t)(w->now * 1e6),
                                         .size_bytes = (uint64_t)r->bytes,
                                         .output_bytes = (uint64_t)j->output_bytes,
                                         .elapsed_us = (uint64_t)(measured * 1e6) + 1,
                                         .cpu_us = (uint64_t)(outcome->cpu_seconds * 1e6) };
    INSIST(route_learn_observe(s->node[r->node].learn, job_name(s, r->job), r->variant, &o, &row) ==
           0);
    route_learn_heard(s->node[r->entry].learn, job_name(s, r->job), r->variant, &there, &o);
    row_written(s, r);
}

/* Goes on to the next end or waking of a run, `until` at the latest. False: there was none. */
static bool step(struct rsim *s, double until)
{
    struct rsim_state *w = s->state;
    double demand[RSIM_NODES_MAX] = { 0 };
    double rate[LIVE_MAX];
    double seconds = until - w->now;
    struct run *first = NULL;

    for (size_t i = 0; i < w->live_len; i++) {
        const struct run *r = &w->live[i];
        rate[i] = r->wakes <= w->now ? count_threads(&s->job[r->job], &s->node[r->node]) : 0;
        demand[r->node] += rate[i];
    }
    for (size_t i = 0; i < w->live_len; i++) {
        struct run *r = &w->live[i];
        const double processors = s->node[r->node].processors;
        rate[i] *= processors / fmax(demand[r->node], processors);
        const double left = rate[i] > 0 ? r->cpu_left / rate[i] : r->wakes - w->now;
        if (left < seconds) {
            seconds = left;
            first = r;
        }
    }
    for (size_t i = 0; i < w->live_len; i++) {
        w->live[i].cpu_left = fmax(0, w->live[i].cpu_left - rate[i] * seconds);
    }
    const bool wakes = first != NULL && first->wakes > w->now;
    w->now = wakes ? first->wakes : w->now + seconds;
    if (first != NULL && !wakes) {
        const struct run ended = *first;
        *first = w->live[--w->live_len];
        end(s, &ended);
        place_waiting(s);
    }
    return first != NULL;
}

void rsim_pass(struct rsim *s, double seconds)
{
    const double until = s->state->now + seconds;

    while (step(s, until)) {
    }
}

void rsim_finish(struct rsim *s)
{
    while (s->state->live_len != 0) {
        (void)step(s, INFINITY);
    }
    INSIST(s->state->waiting_len == 0);
}

/* ---- the cluster ---- */

void rsim_set_machine(struct rsim *s, unsigned node, unsigned processors,
                      struct route_features features)
{
    struct rsim_node *n = &s->node[node];
    const struct route_learn_config cfg = { .node = n->name,
                                            .class_id = class_ids[n->class],
                                            .features = features };

    n->processors = processors;
    n->features = features;
    route_learn_free(n->learn);
    n->learn = route_learn_new(&cfg);
    route_learn_set_nodes(n->learn, s->nodes);
}

struct rsim *rsim_new(enum route_policy policy, uint64_t seed, unsigned classes)
{
    return rsim_new_fleet(policy, seed, classes, RSIM_NODES);
}

struct rsim *rsim_new_fleet(enum route_policy policy, uint64_t seed, unsigned classes,
                            unsigned nodes)
{
    struct rsim *s = mem_zalloc(sizeof *s);

    INSIST(s != NULL && (s->state = mem_zalloc(sizeof *s->state)) != NULL);
    REQUIRE(nodes <= RSIM_NODES_MAX);
    s->nodes = nodes;
    s->state->policy = policy;
    s->state->now = 1000;
    rng_init(&s->rng, seed);
    rng_init(&s->state->dice, seed + 7777);
    for (unsigned i = 0; i < s->nodes; i++) {
        struct rsim_node *n = &s->node[i];
        *n = (struct rsim_node){ .class = i % classes, .slots = SLOTS, .slow = 1 };
        (void)snprintf(n->name, sizeof n->name, "n%u", i);
        rsim_set_machine(s, i, RSIM_PROCESSORS, class_features[n->class]);
    }
    for (unsigned i = 0; i < RSIM_JOBS; i++) {
        (void)snprintf(s->state->job_name[i], sizeof s->state->job_name[i], "job%u", i);
        s->job[i] = (struct rsim_job){ .seconds = 1,
                                       .factor = { 1, 1.15, 1.5, 2 },
                                       .noise_sd = 0.1,
                                       .threads = 1,
                                       .level = 1,
                                       .variant = 1 };
    }
    return s;
}

void rsim_free(struct rsim *s)
{
    for (unsigned i = 0; i < s->nodes; i++) {
        route_learn_free(s->node[i].learn);
    }
    mem_free(s->state);
    mem_free(s);
}

unsigned rsim_any_node(struct rsim *s)
{
    for (;;) {
        const unsigned i = (unsigned)rng_below(&s->rng, s->nodes);
        if (!s->node[i].down) {
            return i;
        }
    }
}

double rsim_saving_shown(struct rsim *s)
{
    struct route_fleet fleet = { .len = 0 };
    struct route_savings shown;

    rsim_pass(s, 2 * publish_seconds);
    rows_arrive(s);
    for (unsigned i = 0; i < s->nodes; i++) {
        route_fleet_add(&fleet, str_of(class_ids[s->node[i].class]), SLOTS);
    }
    route_savings_of(s->node[0].learn, &fleet, &shown);
    return route_savings_share(&shown);
}
