/* Encodes a node's list of workers, and estimates a run's wait for a worker (warm.h). */
#include "agent/routing/warm.h"

#include <math.h>

#include "agent/routing/data.h"
#include "agent/routing/score.h"

enum { WORKER_BYTES = ROUTE_WORKER_TEXT_LEN / 2, CLASSES_MAX = 16 };

const struct route_worker *route_workers_find(const struct route_workers *w, uint32_t job)
{
    for (size_t i = 0; w != NULL && i < w->len; i++) {
        if (w->v[i].job == job) {
            return &w->v[i];
        }
    }
    return NULL;
}

void route_workers_set_idle(struct route_workers *w, uint32_t job)
{
    const struct route_worker *known = route_workers_find(w, job);

    if (known != NULL) {
        w->v[known - w->v].wait_ms = 0;
        return;
    }
    w->len += w->len < ROUTE_WORKERS_MAX ? 1 : 0;
    w->v[w->len - 1] = (struct route_worker){ .job = job };
}

/* ---- as text ---- */

/* Packs a time into a floating-point number of one byte. It is exact up to 15 ms; longer times are
 * rounded down by less than a ninth. */
static uint8_t time_pack(uint32_t ms)
{
    unsigned shift = 0;

    while (ms >> shift >= 16) {
        shift++;
    }
    return (uint8_t)(8 * shift + (ms >> shift));
}

static uint32_t time_unpack(uint8_t code)
{
    const uint64_t ms = code < 16 ? code : (uint64_t)(8 + code % 8) << (code / 8 - 1);

    return ms < UINT32_MAX ? (uint32_t)ms : UINT32_MAX;
}

void route_workers_format(const struct route_workers *w, size_t max,
                          char dst[ROUTE_WORKERS_TEXT_CAP])
{
    struct route_worker sorted[ROUTE_WORKERS_MAX];
    const size_t len = w->len < max ? w->len : max;

    for (size_t i = 0; i < len; i++) {
        size_t at = i;
        for (; at > 0 && sorted[at - 1].job > w->v[i].job; at--) {
            sorted[at] = sorted[at - 1];
        }
        sorted[at] = w->v[i];
    }
    dst[0] = '\0';
    for (size_t i = 0; i < len; i++) {
        const struct route_worker *k = &sorted[i];
        const uint8_t b[WORKER_BYTES] = { (uint8_t)(k->job >> 24), (uint8_t)(k->job >> 16),
                                          (uint8_t)(k->job >> 8),  (uint8_t)k->job,
                                          time_pack(k->init_ms),   time_pack(k->wait_ms) };
        str_hex(dst + i * ROUTE_WORKER_TEXT_LEN, b, sizeof b);
    }
}

void route_workers_parse(struct str text, struct route_workers *ret)
{
    uint8_t b[WORKER_BYTES];

    ret->len = 0;
    while (ret->len < ROUTE_WORKERS_MAX && text.n >= ROUTE_WORKER_TEXT_LEN &&
           str_unhex(str_slice(text, 0, ROUTE_WORKER_TEXT_LEN), b, sizeof b) == 0) {
        ret->v[ret->len++] = (struct route_worker){
            .job = (uint32_t)b[0] << 24 | (uint32_t)b[1] << 16 | (uint32_t)b[2] << 8 | b[3],
            .init_ms = time_unpack(b[4]),
            .wait_ms = time_unpack(b[5]),
        };
        text = str_slice(text, ROUTE_WORKER_TEXT_LEN, text.n);
    }
}

/* ---- in a placement decision ---- */

/* Returns the mean start-up time of the job's worker that the nodes of this class report, or that
 * all nodes report if class_id is empty; 0 if no node reports one. Nodes that cannot take the run
 * count too. */
static uint64_t init_mean_us(const struct route_candidate *c, size_t n, uint32_t job,
                             struct str class_id)
{
    uint64_t sum = 0;
    uint64_t count = 0;

    for (size_t i = 0; i < n; i++) {
        const struct route_worker *k = route_workers_find(c[i].workers, job);
        if (k != NULL && k->init_ms != 0 && (class_id.n == 0 || str_eq(c[i].class_id, class_id))) {
            sum += k->init_ms;
            count++;
        }
    }
    return count != 0 ? sum * 1000 / count : 0;
}

/* Caches each node class's mean worker start-up time during one decision. A cluster has few
 * classes. */
struct class_means {
    size_t len;
    struct {
        struct str class_id;
        uint64_t init_us;
    } v[CLASSES_MAX];
};

static uint64_t class_mean_us(struct class_means *m, const struct route_candidate *c, size_t n,
                              uint32_t job, struct str class_id)
{
    for (size_t i = 0; i < m->len; i++) {
        if (str_eq(m->v[i].class_id, class_id)) {
            return m->v[i].init_us;
        }
    }
    const size_t at = m->len < CLASSES_MAX ? m->len++ : CLASSES_MAX - 1;
    m->v[at].class_id = class_id;
    m->v[at].init_us = init_mean_us(c, n, job, class_id);
    return m->v[at].init_us;
}

static struct route_warmth start_of(enum route_warmth_source source, uint64_t init_us)
{
    return (struct route_warmth){ .source = source, .wait_us = init_us, .init_us = init_us };
}

void route_warm_weigh(const struct route_request *req, const struct route_candidate *c, size_t n,
                      struct route_verdict *v)
{
    struct class_means means = { .len = 0 };

    if (!req->has_worker) {
        return;
    }
    const uint32_t job = route_kind_hash(req->job);
    const uint64_t of_all = init_mean_us(c, n, job, STR(""));
    for (size_t i = 0; i < n; i++) {
        if (!route_is_scored(&v[i])) {
            continue;
        }
        const struct route_worker *k = route_workers_find(c[i].workers, job);
        if (k != NULL) {
            v[i].warmth = (struct route_warmth){ .source = ROUTE_WARMTH_NODE,
                                                 .wait_us = (uint64_t)k->wait_ms * 1000,
                                                 .init_us = (uint64_t)k->init_ms * 1000 };
        } else if (of_all == 0) {
            v[i].warmth = start_of(ROUTE_WARMTH_GUESS, (uint64_t)ROUTE_INIT_GUESS_MS * 1000);
        } else {
            const struct str id = c[i].class_id;
            const uint64_t of_class = id.n != 0 ? class_mean_us(&means, c, n, job, id) : 0;
            v[i].warmth = of_class != 0 ? start_of(ROUTE_WARMTH_CLASS, of_class)
                                        : start_of(ROUTE_WARMTH_CLUSTER, of_all);
        }
    }
}

/* A node goes on naming a job whose workers have all ended: its wait is then a whole start. */
bool route_is_warm(const struct route_verdict *v)
{
    return v->warmth.source == ROUTE_WARMTH_NODE &&
           (v->warmth.wait_us == 0 || v->warmth.wait_us < v->warmth.init_us);
}

/* ---- starting a worker ahead ---- */

/* Returns what each run would gain with a worker on candidate i, against its worker on `chosen`.
 * Only a faster processor counts: a shorter way would give every entry node a worker of its own. */
static double estimate_gain_us(const struct route_candidate *c, const struct route_verdict *v,
                               size_t chosen, size_t i)
{
    const struct route_learned *l = &c[i].learned;
    const struct route_times *t = &v[i].expected;
    const double now_us = (double)c[chosen].learned.mean_us;
    const double extra_us =
        (double)(t->run_us - l->mean_us) + (double)t->harm_us +
        fmax(0, (double)t->transfer_us - (double)v[chosen].expected.transfer_us);

    if (v[i].trial || (l->class_tries < 0.5 && (double)l->mean_us <= now_us)) {
        return now_us / 2 - extra_us; /* as every trial is scored */
    }
    return now_us - (double)l->mean_us - route_estimate_error_us(&c[chosen], &c[i]) - extra_us;
}

static bool has_warm_node(const struct route_candidate *c, size_t n, const struct route_verdict *v,
                          const struct route_candidate *like)
{
    for (size_t i = 0; i < n; i++) {
        if (route_is_warm(&v[i]) && str_eq(c[i].class_id, like->class_id) &&
            c[i].kind == like->kind) {
            return true;
        }
    }
    return false;
}

ptrdiff_t route_warm_find_better(const struct route_request *req, const struct route_candidate *c,
                                 size_t n, const struct route_verdict *v, size_t chosen)
{
    /* A job whose worker is in use is expected to run twice as often again as it has so far. */
    const double runs_to_come = 2 * c[chosen].learned.runs;
    double most_us = 0;
    ptrdiff_t best = -1;

    if (!route_is_warm(&v[chosen]) || !(runs_to_come > 0) ||
        (req->needs != NULL && req->needs->devices_len != 0)) {
        return -1; /* only a run can reserve devices */
    }
    for (size_t i = 0; i < n; i++) {
        if (v[i].kind != ROUTE_FIT || c[i].fails != ROUTE_FAILS_NONE || c[i].learned.mean_us == 0 ||
            v[i].preferred < v[chosen].preferred) {
            continue;
        }
        const double profit_us =
            runs_to_come * estimate_gain_us(c, v, chosen, i) - (double)v[i].expected.start_us;
        /* Ties go by name, so that all decisions name the same node while its worker starts. */
        const bool wins = profit_us > most_us || (best >= 0 && profit_us >= most_us &&
                                                  str_cmp(c[i].node, c[best].node) < 0);
        if (wins && !has_warm_node(c, n, v, &c[i])) {
            most_us = profit_us;
            best = (ptrdiff_t)i;
        }
    }
    return best;
}
