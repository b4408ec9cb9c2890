/* Ranks the nodes by a job's time on them, and names the cause of each difference (ranking.h). */
#include "agent/routing/ranking.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "agent/routing/learn_internal.h"
#include "common/mem.h"

/* Times within this factor count as equal. */
static const double equal_within = 1.15;
enum { TEXT_MAX = 1024, NAMED_MAX = 2 };

enum verdict { BEST, EQUAL, SLOWER, GONE, UNMEASURED };
static const char *const verdict_names[] = { "best", "equal", "slower", "gone", "unmeasured" };
enum cause { UNKNOWN, PROCESSOR, DISK, CARD };
static const char *const cause_names[] = { "unknown", "processor", "disk", "card" };

struct usage {
    uint64_t revision_runs, earlier_runs;
    /* The sums below are of the newest variant that ran on a node. Older runs weigh less. */
    struct route_sums time, cpu;
    double tries, disk_time;
};

/* A node on which the job has run. */
struct tried_node {
    const struct route_row *row; /* any of the node's rows, for its name and class */
    double offset;
    struct usage usage;
};

struct rank {
    const struct tried_node *nodes;
    size_t len;
    struct usage usage;
    double seconds, spread; /* 0 seconds: no time is measured */
    enum verdict verdict;
    enum cause cause;
};

struct ranking {
    const struct route_ranked_machine *machines;
    size_t machines_len;
    struct str device;
    struct tried_node *nodes;
    struct rank *ranks;
    size_t nodes_len, len;
    /* The fastest and the slowest rank that have a live node. `slowest` is NULL unless it is
     * clearly slower than `best`. */
    const struct rank *best, *slowest;
    size_t compared; /* the ranks that have a time and a live node */
    uint64_t runs;   /* of the newest revision */
};

/* ---- the nodes ---- */

static void add_usage(struct usage *to, const struct usage *u)
{
    to->revision_runs += u->revision_runs;
    to->earlier_runs += u->earlier_runs;
    route_sums_add(&to->time, &u->time, 1);
    route_sums_add(&to->cpu, &u->cpu, 1);
    to->tries += u->tries;
    to->disk_time += u->disk_time;
}

static void add_row(struct usage *u, const struct route_entry *e, uint32_t newest_revision)
{
    const struct route_row *r = &e->row;
    const double decay = route_row_decay(r, e->profile->tick);

    if (e->profile->revision == newest_revision) {
        u->revision_runs += r->runs;
    } else {
        u->earlier_runs += r->runs;
    }
    if (u->tries + u->time.n <= 0) {
        route_sums_add(&u->time, &r->time, decay);
        route_sums_add(&u->cpu, &r->cpu, decay);
        u->tries = decay * (double)r->tries;
        u->disk_time = decay * (double)r->disk_time;
    }
}

static struct tried_node read_node(const struct route_known *job, const struct route_node_offset *o)
{
    struct tried_node node = { .offset = o->group->offset + o->offset };

    for (size_t i = job->len; i-- > 0;) {
        const struct route_profile *p = job->profiles[i];
        for (size_t k = 0; k < p->len; k++) {
            const struct route_entry *e = p->rows[k];
            if (e->node == o->node && strcmp(e->row.class_id, o->group->class_id) == 0) {
                node.row = &e->row;
                add_row(&node.usage, e, job->profiles[job->len - 1]->revision);
            }
        }
    }
    return node;
}

static int compare_times(const struct tried_node *a, const struct tried_node *b)
{
    const int order = strcmp(a->row->class_id, b->row->class_id);

    return order != 0 ? order : (a->offset > b->offset) - (a->offset < b->offset);
}

static int compare_nodes(const void *left, const void *right)
{
    const struct tried_node *a = left, *b = right;
    const int order = compare_times(a, b);

    return order != 0 ? order : strcmp(a->row->origin, b->row->origin);
}

static void list_nodes(struct ranking *r, const struct route_known *job)
{
    for (size_t i = 0; i < job->offsets.nodes_len; i++) {
        r->nodes[r->nodes_len] = read_node(job, &job->offsets.nodes[i]);
        r->nodes_len += r->nodes[r->nodes_len].row != NULL;
    }
    qsort(r->nodes, r->nodes_len, sizeof *r->nodes, compare_nodes);
}

/* ---- the ranks ---- */

static const char *get_class(const struct rank *rank)
{
    return rank->nodes->row->class_id;
}

static int compare_ranks(const void *left, const void *right)
{
    const struct rank *a = left, *b = right;

    if ((a->seconds > 0) != (b->seconds > 0)) {
        return a->seconds > 0 ? -1 : 1;
    }
    const int order = (a->seconds > b->seconds) - (a->seconds < b->seconds);
    return order != 0 ? order : compare_times(a->nodes, b->nodes);
}

/* The rows' times are corrected for health, so that of the class is added again. */
static void estimate_time(const struct route_learn *l, const struct route_known *job,
                          struct rank *rank)
{
    const struct route_row *row = rank->nodes->row;
    struct route_point at = { .unseen = 0 };

    route_point_add(&at, &job->model, row->class_id, &row->features, job->model.mean_x, 1);
    const struct route_estimate y = route_posterior_at(&job->model, &at);
    rank->seconds =
        route_exp(y.mean + rank->nodes->offset + route_health_of_class(l, job, row->class_id));
    rank->spread = route_exp(y.sd);
}

static void list_ranks(struct ranking *r, const struct route_learn *l,
                       const struct route_known *job)
{
    for (size_t from = 0, to = 0; from < r->nodes_len; from = to) {
        struct rank rank = { .nodes = &r->nodes[from] };
        for (; to < r->nodes_len && compare_times(rank.nodes, &r->nodes[to]) == 0; to++) {
            add_usage(&rank.usage, &r->nodes[to].usage);
            rank.len++;
        }
        if (rank.usage.time.n > 0) {
            estimate_time(l, job, &rank);
        }
        if (rank.usage.tries + rank.usage.time.n > 0) {
            r->ranks[r->len++] = rank;
            r->runs += rank.usage.revision_runs;
        }
    }
    qsort(r->ranks, r->len, sizeof *r->ranks, compare_ranks);
}

static bool has_node(const struct tried_node *nodes, size_t len, struct str name)
{
    for (size_t i = 0; i < len; i++) {
        if (str_eqs(name, nodes[i].row->origin)) {
            return true;
        }
    }
    return false;
}

/* A node on which the job has not run is expected to be like its class. */
static bool has_live_node(const struct ranking *r, const struct rank *rank)
{
    for (size_t i = 0; i < r->machines_len; i++) {
        const struct route_ranked_machine *m = &r->machines[i];
        if (m->is_alive && str_eqs(m->class_id, get_class(rank)) &&
            (has_node(rank->nodes, rank->len, m->name) ||
             (rank->nodes->offset == 0 && !has_node(r->nodes, r->nodes_len, m->name)))) {
            return true;
        }
    }
    return false;
}

/* ---- the comparison with the best ---- */

static bool is_same_class(const struct rank *a, const struct rank *b)
{
    return strcmp(get_class(a), get_class(b)) == 0;
}

/* Within a class the model has given an offset only for a difference beyond chance. */
static bool is_slower(const struct rank *rank, const struct rank *best)
{
    const double error = is_same_class(rank, best) ? 1 : rank->spread * best->spread;

    return rank->seconds >= best->seconds * equal_within * error;
}

static double compute_disk_seconds(const struct rank *rank)
{
    const struct usage *u = &rank->usage;

    return u->tries > 0 ? rank->seconds * u->disk_time / u->tries : 0;
}

/* Returns the part of the time in which a processor works for the run. */
static double compute_busy_seconds(const struct rank *rank)
{
    const struct usage *u = &rank->usage;

    if (u->cpu.n <= 0) {
        return 0;
    }
    return rank->seconds * route_exp(fmin(0, u->cpu.y / u->cpu.n - u->time.y / u->time.n));
}

/* A cause explains half of the difference at least. A card's time is not measured, and a program
 * may keep a processor busy while it waits for a card. */
static enum cause find_cause(const struct ranking *r, const struct rank *rank)
{
    const double half = (rank->seconds - r->best->seconds) / 2;
    const bool is_busier = compute_busy_seconds(rank) - compute_busy_seconds(r->best) >= half;

    if (compute_disk_seconds(rank) - compute_disk_seconds(r->best) >= half) {
        return DISK;
    }
    if (r->device.n == 0) {
        return is_busier ? PROCESSOR : UNKNOWN;
    }
    return is_busier && !is_same_class(rank, r->best) ? UNKNOWN : CARD;
}

static void judge_ranks(struct ranking *r)
{
    for (struct rank *rank = r->ranks; rank < r->ranks + r->len; rank++) {
        if (!has_live_node(r, rank)) {
            rank->verdict = GONE;
        } else if (rank->seconds <= 0) {
            rank->verdict = UNMEASURED;
        } else if (r->compared++ == 0) {
            rank->verdict = BEST;
            r->best = rank;
        } else if (is_slower(rank, r->best)) {
            rank->verdict = SLOWER;
            rank->cause = find_cause(r, rank);
            r->slowest = rank;
        } else {
            rank->verdict = EQUAL;
        }
    }
}

/* ---- words ---- */

static void add_factor(struct buf *out, double factor)
{
    (void)buf_addf(out, "%.*f", factor < 10 ? 1 : 0, factor);
}

/* Appends `before` and the instruction sets that only the best processor has, if there are any. */
static bool add_lacks(struct buf *out, const char *before, const struct rank *rank,
                      const struct rank *best)
{
    static const struct {
        const char *name;
        unsigned bit;
    } sets[] = { { "aes", ROUTE_HAS_AES },
                 { "sha", ROUTE_HAS_SHA },
                 { "avx2", ROUTE_HAS_AVX2 },
                 { "avx512", ROUTE_HAS_AVX512 } };
    const unsigned lacks =
        best->nodes->row->features.bits & ~rank->nodes->row->features.bits & 0xffU;

    for (size_t i = 0; i < ARRAY_LEN(sets); i++) {
        if ((lacks & sets[i].bit) != 0) {
            (void)buf_addf(out, "%s%s", before, sets[i].name);
            before = ", ";
        }
    }
    return lacks != 0;
}

static void add_comparison(struct buf *out, const struct ranking *r, const struct rank *rank)
{
    static const char *const texts[] = { [BEST] = "best",
                                         [EQUAL] = "no clear difference",
                                         [GONE] = "no such node is up",
                                         [UNMEASURED] = "no time measured" };

    if (rank->verdict != SLOWER) {
        (void)buf_adds(out, texts[rank->verdict]);
        return;
    }
    add_factor(out, rank->seconds / r->best->seconds);
    (void)buf_adds(out, " x as long");
    const bool may_be_processor = rank->cause == PROCESSOR || rank->cause == UNKNOWN;
    if (may_be_processor && add_lacks(out, "; lacks ", rank, r->best)) {
        return;
    }
    if (rank->cause != UNKNOWN) {
        (void)buf_addf(out, "; slower %s", cause_names[rank->cause]);
    }
}

static void add_names(struct buf *out, const struct rank *rank)
{
    for (size_t i = 0; i < rank->len && i < NAMED_MAX; i++) {
        (void)buf_addf(out, "%s%s", i != 0 ? ", " : "", rank->nodes[i].row->origin);
    }
    if (rank->len > NAMED_MAX) {
        (void)buf_addf(out, " and %zu more", rank->len - NAMED_MAX);
    }
}

static void add_gain(struct buf *out, const struct ranking *r)
{
    const enum cause cause = r->slowest->cause;

    (void)buf_adds(out, "It runs best on ");
    add_names(out, r->best);
    (void)buf_adds(out, ": ");
    add_factor(out, r->slowest->seconds / r->best->seconds);
    (void)buf_adds(out, " times as fast as on ");
    add_names(out, r->slowest);
    if (cause == CARD) {
        (void)buf_addf(out, ", probably with a faster card (%.*s)", STR_ARG(r->device));
    } else if (cause == DISK) {
        (void)buf_adds(out, ", with a faster disk");
    } else if (!add_lacks(out, ", with a processor that has ", r->slowest, r->best) &&
               cause == PROCESSOR) {
        (void)buf_adds(out, ", with a faster processor");
    }
    (void)buf_addc(out, '.');
}

static bool has_untried_class(const struct ranking *r)
{
    for (size_t i = 0; i < r->machines_len; i++) {
        const struct route_ranked_machine *m = &r->machines[i];
        size_t k = 0;
        while (k < r->len && !str_eqs(m->class_id, get_class(&r->ranks[k]))) {
            k++;
        }
        if (m->is_alive && k == r->len) {
            return true;
        }
    }
    return false;
}

/* Appends nothing if there is nothing to compare the best node with. */
static void add_finding(struct buf *out, const struct ranking *r)
{
    if (r->slowest != NULL) {
        add_gain(out, r);
    } else if (r->compared == 1 && has_untried_class(r)) {
        (void)buf_adds(out, "Still learning: it has run on one kind of processor.");
    } else if (r->compared > 1 || (r->best != NULL && r->best->len > 1)) {
        (void)buf_adds(out, "No clear difference between the nodes on which it has run.");
    }
}

/* ---- JSON ---- */

static void write_rank(struct json_w *w, const struct ranking *r, const struct rank *rank)
{
    AUTO_BUF struct buf comparison = BUF_INIT(TEXT_MAX);

    json_w_obj(w);
    json_kv_arr(w, "nodes");
    for (size_t i = 0; i < rank->len; i++) {
        json_w_obj(w);
        json_kv_cstr(w, "node", rank->nodes[i].row->origin);
        json_w_end(w);
    }
    json_w_end(w);
    json_kv_cstr(w, "class", get_class(rank));
    for (size_t i = 0; i < r->machines_len; i++) {
        if (str_eqs(r->machines[i].class_id, get_class(rank))) {
            json_kv_str(w, "brand", r->machines[i].brand);
            break;
        }
    }
    json_kv_u64(w, "revision_runs", rank->usage.revision_runs);
    json_kv_u64(w, "earlier_runs", rank->usage.earlier_runs);
    json_kv_real(w, "share", (double)rank->usage.revision_runs / fmax(1, (double)r->runs), 3);
    if (rank->seconds > 0) {
        json_kv_real(w, "seconds", rank->seconds, 6);
        json_kv_real(w, "spread", rank->spread, 3);
    }
    json_kv_cstr(w, "verdict", verdict_names[rank->verdict]);
    if (rank->verdict == SLOWER) {
        json_kv_cstr(w, "cause", cause_names[rank->cause]);
    }
    add_comparison(&comparison, r, rank);
    json_kv_str(w, "comparison", buf_str(&comparison));
    json_w_end(w);
}

static void write_ranking(struct json_w *w, const struct ranking *r)
{
    AUTO_BUF struct buf finding = BUF_INIT(TEXT_MAX);

    json_kv_arr(w, "ranking");
    for (size_t i = 0; i < r->len; i++) {
        write_rank(w, r, &r->ranks[i]);
    }
    json_w_end(w);
    if (r->slowest != NULL) {
        json_kv_real(w, "gain", r->slowest->seconds / r->best->seconds, 3);
    }
    add_finding(&finding, r);
    if (finding.len != 0) {
        json_kv_str(w, "finding", buf_str(&finding));
    }
}

void route_ranking_write(struct route_learn *l, const struct route_ranking_args *args,
                         struct json_w *w)
{
    struct route_newest newest;

    for (size_t i = 0; i < args->machines_len; i++) {
        (void)route_learn_note_kind(l, args->machines[i].name, args->machines[i].kind);
    }
    if (!route_learn_newest(l, args->job, &newest) ||
        route_learn_model(l, args->job, newest.variant) == NULL) {
        return;
    }
    const struct route_known *job = map_get(&l->by_name, args->job);
    AUTO_MEM struct tried_node *nodes = mem_calloc(job->offsets.nodes_len + 1, sizeof *nodes);
    AUTO_MEM struct rank *ranks = mem_calloc(job->offsets.nodes_len + 1, sizeof *ranks);
    struct ranking r = { .machines = args->machines,
                         .machines_len = args->machines_len,
                         .device = args->device,
                         .nodes = nodes,
                         .ranks = ranks };

    list_nodes(&r, job);
    list_ranks(&r, l, job);
    judge_ranks(&r);
    write_ranking(w, &r);
}
