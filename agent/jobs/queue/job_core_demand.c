/* Maintains the sums of job_demand.h. Each queue has two sums for each requirement: one of all its
 * WAITING entries, and one of those that have a permit. So a pause, or a change of the job's
 * limits, only changes which sum is read. */
#include <errno.h>
#include <string.h>

#include "agent/jobs/queue/job_core_internal.h"
#include "common/mem.h"
#include "common/rendezvous.h"

/* Values of job_entry.demand_group. */
enum { GROUP_NONE, GROUP_PLAIN, GROUP_OTHER, GROUP_FIRST };

/* Returns what a node reserves for `runs` runs like r. Keep this consistent with
 * agent/executor/capacity.c. */
static struct job_demand_sum sum_of(const struct run *r, uint64_t runs)
{
    const struct run_limits *l = &r->limits;
    const uint64_t cores = l->cores_milli != 0 ? l->cores_milli : 1000;
    const bool reserves_less =
        l->memory_reserve_bytes != 0 && l->memory_reserve_bytes < l->memory_bytes;

    return (struct job_demand_sum){
        .runs = runs,
        .cpu_milli = runs * cores,
        .memory_bytes = runs * (reserves_less ? l->memory_reserve_bytes : l->memory_bytes),
    };
}

static void add(struct job_demand_sum *to, struct job_demand_sum s)
{
    to->runs += s.runs;
    to->cpu_milli += s.cpu_milli;
    to->memory_bytes += s.memory_bytes;
}

static uint64_t less(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

static void subtract(struct job_demand_sum *from, struct job_demand_sum s)
{
    from->runs = less(from->runs, s.runs);
    from->cpu_milli = less(from->cpu_milli, s.cpu_milli);
    from->memory_bytes = less(from->memory_bytes, s.memory_bytes);
}

/* ---- kinds of runs ---- */

enum { QUEUE_KINDS_MAX = 128 };

/* Clears all but the highest `bits` bits of a value. */
static uint64_t round_down(uint64_t value, int bits)
{
    const int low = value != 0 ? 64 - __builtin_clzll(value) - bits : 0;

    return low > 0 ? value >> low << low : value;
}

static uint64_t mix_number(uint64_t hash, uint64_t value)
{
    hash = (hash ^ value) * UINT64_C(0x9e3779b97f4a7c15);
    return hash ^ hash >> 32;
}

static uint64_t hash_kind(const struct run *r)
{
    const struct run_limits *l = &r->limits;
    const char *const texts[] = { r->job, r->image, r->requirement, r->profile, r->step };
    const uint64_t size = r->size != 0 ? r->size : r->payload_bytes;
    uint64_t hash = mix_number(r->revision, size < 1024 && r->size == 0 ? 0 : round_down(size, 2));

    hash = mix_number(hash, round_down(l->memory_bytes, l->memory_learned ? 3 : 64));
    hash = mix_number(hash, l->cpus_milli);
    hash = mix_number(hash, l->network);
    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        hash = mix_number(hash, rendezvous_key(str_of(texts[i])));
    }
    return hash;
}

/* Finds or creates the queue's counts for a kind, and returns their job_entry.demand_kind. Beyond
 * QUEUE_KINDS_MAX, a run counts as one of another kind. */
static uint8_t find_queue_kind(struct job_queue_demand *d, uint64_t hash)
{
    size_t unused = d->kinds_len;

    for (size_t i = 0; i < d->kinds_len; i++) {
        if (d->kinds[i].hash == hash) {
            return (uint8_t)(i + 1);
        }
        unused = d->kinds[i].waiting == 0 ? i : unused;
    }
    if (unused == d->kinds_len) {
        struct job_queue_kind *more =
            unused < QUEUE_KINDS_MAX ? mem_realloc(d->kinds, (unused + 1) * sizeof *more) : NULL;
        if (more == NULL) {
            return unused != 0 ? (uint8_t)(hash % unused + 1) : 0;
        }
        d->kinds = more;
        d->kinds_len++;
    }
    d->kinds[unused] = (struct job_queue_kind){ .hash = hash };
    return (uint8_t)(unused + 1);
}

static void enter_kind(struct job_entry *e, const struct run *r)
{
    e->demand_kind = find_queue_kind(&e->queue->demand, hash_kind(r));
    if (e->demand_kind != 0) {
        struct job_queue_kind *k = &e->queue->demand.kinds[e->demand_kind - 1];
        if (k->waiting++ == 0 || memcmp(&e->id, &k->sample, sizeof e->id) > 0) {
            k->sample = e->id;
        }
        k->granted += e->demand_granted;
    }
}

static void leave_kind(struct job_entry *e)
{
    if (e->demand_kind != 0) {
        struct job_queue_kind *k = &e->queue->demand.kinds[e->demand_kind - 1];
        k->waiting--;
        k->granted -= e->demand_granted;
        e->demand_kind = 0;
    }
}

/* Returns a waiting run of the queue's kind. The newest run usually leaves last, so the search is
 * rare. */
static struct ulid find_sample(const struct job_core *c, const struct job_queue *q, size_t kind)
{
    struct job_queue_kind *k = &q->demand.kinds[kind];
    const struct job_entry *e = job_core_find(c, &k->sample);

    for (size_t pos = 0; e == NULL || e->queue != q || e->demand_kind != kind + 1;) {
        e = map_next(&c->entries, &pos);
        INSIST(e != NULL);
    }
    k->sample = e->id;
    return e->id;
}

static struct job_demand_kind *find_kind(struct job_demand_kinds *all, uint64_t hash)
{
    for (size_t i = 0; i < all->len; i++) {
        if (all->v[i].hash == hash) {
            return &all->v[i];
        }
    }
    return NULL;
}

static void add_kind(struct job_demand_kinds *all, struct job_demand_kind kind)
{
    struct job_demand_kind *known = find_kind(all, kind.hash);

    if (known != NULL) {
        known->runs += kind.runs;
        known->held_back += kind.held_back;
    } else if (all->len < JOB_DEMAND_KINDS_MAX) {
        all->v[all->len++] = kind;
    } else {
        all->left_out += kind.runs;
    }
}

static void add_queue_kinds(const struct job_core *c, const struct job_queue *q,
                            struct job_demand_kinds *all)
{
    for (size_t i = 0; i < q->demand.kinds_len; i++) {
        const struct job_queue_kind *k = &q->demand.kinds[i];
        const size_t runs = q->limits != 0 ? k->granted : k->waiting;
        if (runs != 0) {
            add_kind(all, (struct job_demand_kind){ k->hash, runs, k->waiting - runs,
                                                    find_sample(c, q, i) });
        }
    }
}

/* ---- a queue's sums ---- */

static struct job_demand_pair *pair_of(struct job_queue_demand *d, unsigned group)
{
    return group == GROUP_PLAIN   ? &d->plain
           : group == GROUP_OTHER ? &d->other
                                  : &d->groups[group - GROUP_FIRST].sums;
}

/* Finds or creates the queue's sums for a node requirement, and returns their GROUP_… number. Sums
 * that count no run are reused. Returns GROUP_OTHER if there is no free group. */
static uint8_t group_for(struct job_queue_demand *d, const char *requirement)
{
    size_t unused = d->len;

    if (requirement[0] == '\0') {
        return GROUP_PLAIN;
    }
    for (size_t i = 0; i < d->len; i++) {
        if (strcmp(d->groups[i].requirement, requirement) == 0) {
            return (uint8_t)(GROUP_FIRST + i);
        }
        unused = d->groups[i].sums.waiting.runs == 0 ? i : unused;
    }
    if (unused == d->len) {
        struct job_demand_group *more = d->len < JOB_DEMAND_ROWS_MAX
                                            ? mem_realloc(d->groups, (d->len + 1) * sizeof *more)
                                            : NULL;
        if (more == NULL) {
            return GROUP_OTHER;
        }
        d->groups = more;
        memset(&more[d->len++], 0, sizeof *more);
    }
    (void)str_copy(d->groups[unused].requirement, RUN_REQUIREMENT_CAP, str_of(requirement));
    return (uint8_t)(GROUP_FIRST + unused);
}

void job_core_demand_enter(struct job_entry *e, const struct run *r)
{
    REQUIRE(e->demand_group == GROUP_NONE);
    e->demand_group = group_for(&e->queue->demand, r->requirement);
    e->demand_granted = e->permit == JOB_GRANTED;
    struct job_demand_pair *p = pair_of(&e->queue->demand, e->demand_group);
    add(&p->waiting, sum_of(r, 1));
    add(&p->granted, sum_of(r, e->demand_granted));
    enter_kind(e, r);
}

bool job_core_demand_leave(struct job_entry *e)
{
    struct run r;

    if (e->demand_group == GROUP_NONE) {
        return false;
    }
    job_core_read(e, &r);
    struct job_demand_pair *p = pair_of(&e->queue->demand, e->demand_group);
    subtract(&p->waiting, sum_of(&r, 1));
    subtract(&p->granted, sum_of(&r, e->demand_granted));
    leave_kind(e);
    e->demand_group = GROUP_NONE;
    return true;
}

void job_core_demand_permit(struct job_entry *e)
{
    struct run r;

    if (e->demand_granted != (e->permit == JOB_GRANTED) && job_core_demand_leave(e)) {
        job_core_read(e, &r);
        job_core_demand_enter(e, &r);
    }
}

/* ---- reading ---- */

static struct job_demand_sum *row_for(struct job_demand *d, const char *requirement)
{
    if (requirement[0] == '\0') {
        return &d->plain;
    }
    for (size_t i = 0; i < d->len; i++) {
        if (strcmp(d->rows[i].requirement, requirement) == 0) {
            return &d->rows[i].sum;
        }
    }
    if (d->len == JOB_DEMAND_ROWS_MAX) {
        return &d->other;
    }
    struct job_demand_row *row = &d->rows[d->len++];
    (void)str_copy(row->requirement, sizeof row->requirement, str_of(requirement));
    return &row->sum;
}

void job_demand_add(struct job_demand *d, const struct run *r, uint64_t runs)
{
    add(row_for(d, r->requirement), sum_of(r, runs));
    if (d->kinds != NULL && runs != 0) {
        add_kind(d->kinds, (struct job_demand_kind){ hash_kind(r), runs, 0, r->id });
    }
}

void job_demand_subtract(struct job_demand *d, const struct run *r)
{
    struct job_demand_kind *kind = d->kinds != NULL ? find_kind(d->kinds, hash_kind(r)) : NULL;

    subtract(row_for(d, r->requirement), sum_of(r, 1));
    if (kind != NULL) {
        kind->runs = less(kind->runs, 1);
    }
}

size_t job_demand_index_kind(struct job_demand_kinds *kinds, const struct run *r)
{
    const uint64_t hash = hash_kind(r);

    add_kind(kinds, (struct job_demand_kind){ hash, 0, 0, r->id });
    const struct job_demand_kind *kind = find_kind(kinds, hash);
    return kind != NULL ? (size_t)(kind - kinds->v) : JOB_DEMAND_KINDS_MAX;
}

void job_demand_hold_back(struct job_demand *d, const struct run *r, uint64_t runs)
{
    struct job_demand_kind *kind = d->kinds != NULL ? find_kind(d->kinds, hash_kind(r)) : NULL;

    if (kind != NULL) {
        kind->held_back += runs;
    }
}

/* Do this queue's waiting runs count as demand for capacity? Those of a paused job do not, and a
 * batch needs no capacity itself. */
static bool counts(const struct job_queue *q)
{
    return !q->paused && strcmp(q->name, JOB_QUEUE_BATCHES) != 0;
}

static struct job_demand_sum counted(const struct job_queue *q, const struct job_demand_pair *p)
{
    return q->limits != 0 ? p->granted : p->waiting;
}

void job_core_demand(const struct job_core *c, struct job_demand *d)
{
    LIST_EACH (l, &c->queues) {
        const struct job_queue *q = LIST_ITEM(l, struct job_queue, link);
        if (!counts(q)) {
            continue;
        }
        if (d->kinds != NULL) {
            add_queue_kinds(c, q, d->kinds);
        }
        add(&d->plain, counted(q, &q->demand.plain));
        add(&d->other, counted(q, &q->demand.other));
        for (size_t i = 0; i < q->demand.len; i++) {
            const struct job_demand_sum s = counted(q, &q->demand.groups[i].sums);
            if (s.runs != 0) {
                add(row_for(d, q->demand.groups[i].requirement), s);
            }
        }
    }
}

int job_core_demand_has(const struct job_core *c, struct ulid id, struct run *ret)
{
    const struct job_entry *e = job_core_find(c, &id);

    if (e == NULL || (e->phase != JOB_PH_WAITING && e->phase != JOB_PH_DELAYED)) {
        return -ENOENT;
    }
    if (e->demand_group == GROUP_NONE || !counts(e->queue) ||
        (e->queue->limits != 0 && !e->demand_granted)) {
        return 0;
    }
    job_core_read(e, ret);
    return 1;
}

size_t job_core_count_startable(const struct job_core *c, const struct run *run, size_t batch_runs)
{
    const struct job_queue *q = job_core_queue(c, str_of(run->job));
    const uint32_t concurrency = run->policy.concurrency;

    if (q == NULL) {
        return 1;
    }
    const struct job_queue_demand *d = &q->demand;
    size_t waiting = d->plain.waiting.runs + d->other.waiting.runs;
    size_t granted = d->plain.granted.runs + d->other.granted.runs;
    for (size_t i = 0; i < d->len; i++) {
        waiting += d->groups[i].sums.waiting.runs;
        granted += d->groups[i].sums.granted.runs;
    }
    if (q->limits != 0 && (concurrency == 0 || q->waits_for == RUN_WAITS_RATE)) {
        return 1 + granted;
    }
    /* The permits for `concurrency` come one by one, so the limit itself is the better bound. */
    const size_t runs = batch_runs > waiting ? batch_runs : waiting + 1;
    const size_t free = 1 + (concurrency > q->active ? concurrency - q->active : 0);
    return concurrency != 0 && free < runs ? free : runs;
}

size_t job_core_count_ahead(const struct job_core *c, struct ulid id)
{
    const struct job_entry *own = job_core_find(c, &id);
    const struct job_entry *e;
    size_t ahead = 0;

    for (size_t i = 0; own != NULL && (e = map_next(&c->entries, &i)) != NULL;) {
        ahead += e->queue == own->queue && e->phase == JOB_PH_WAITING &&
                 pq_is_before(&e->wait, &own->wait);
    }
    return ahead;
}
