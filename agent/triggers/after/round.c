#include "agent/triggers/after/round.h"

#include "common/cur.h"
#include "common/insist.h"

/* ---- the value of a row: number u64, then for each end: job u8, rank u64, id ---- */

static bool is_better(const struct trigger_round_end *a, const struct trigger_round_end *b)
{
    if (a->rank != b->rank) {
        return a->rank > b->rank;
    }
    return ulid_cmp(a->run, b->run) > 0; /* any order would do, if all nodes use the same */
}

bool trigger_round_add(struct trigger_round *r, uint64_t number, size_t job,
                       struct trigger_round_end end)
{
    const struct ulid run = end.run;
    bool has_changed = number > r->number;

    if (number < r->number) {
        return false;
    }
    if (number > r->number) {
        *r = (struct trigger_round){ .number = number };
    }
    for (size_t i = 0; i < TRIGGER_ROUND_RIVALS; i++) {
        const struct trigger_round_end kept = r->ends[job][i];
        if (is_better(&end, &kept)) {
            r->ends[job][i] = end;
            end = kept;
            has_changed = true;
        }
        if (ulid_eq(kept.run, run)) {
            break; /* a run has one rank, its highest */
        }
    }
    return has_changed;
}

bool trigger_round_join(struct trigger_round *r, const struct trigger_round *other)
{
    const uint64_t before = r->number;
    bool has_changed = false;

    for (size_t job = 0; job < TRIGGER_AFTER_JOBS_MAX; job++) {
        for (size_t i = 0; i < TRIGGER_ROUND_RIVALS; i++) {
            has_changed |= trigger_round_add(r, other->number, job, other->ends[job][i]);
        }
    }
    INSIST(r->number >= before && r->number >= other->number);
    return has_changed;
}

static bool has_input(const struct run_inputs *inputs, struct ulid run)
{
    for (size_t i = 0; i < inputs->len; i++) {
        if (ulid_eq(inputs->runs[i], run)) {
            return true;
        }
    }
    return false;
}

bool trigger_round_mark_used(struct trigger_round *r, const struct run_inputs *inputs)
{
    bool has_changed = false;

    for (size_t job = 0; job < TRIGGER_AFTER_JOBS_MAX; job++) {
        for (size_t i = 0; i < TRIGGER_ROUND_RIVALS; i++) {
            struct trigger_round_end end = r->ends[job][i];
            if (end.rank != 0 && has_input(inputs, end.run)) {
                end.rank |= TRIGGER_ROUND_USED;
                has_changed |= trigger_round_add(r, r->number, job, end);
            }
        }
    }
    return has_changed;
}

uint32_t trigger_round_list_fit_jobs(const struct trigger_round *r)
{
    uint32_t jobs = 0;

    for (size_t job = 0; job < TRIGGER_AFTER_JOBS_MAX; job++) {
        jobs |= r->ends[job][0].rank != 0 ? 1U << job : 0;
    }
    return jobs;
}

void trigger_round_encode(const struct trigger_round *r, struct buf *out)
{
    (void)buf_add_le64(out, r->number);
    for (size_t job = 0; job < TRIGGER_AFTER_JOBS_MAX; job++) {
        for (size_t i = 0; i < TRIGGER_ROUND_RIVALS && !ulid_is_zero(r->ends[job][i].run); i++) {
            (void)buf_add_u8(out, (uint8_t)job);
            (void)buf_add_le64(out, r->ends[job][i].rank);
            (void)buf_add(out, &r->ends[job][i].run, sizeof(struct ulid));
        }
    }
}

struct trigger_round trigger_round_decode(struct str value)
{
    struct cur c;

    cur_init(&c, value.p, value.n);
    struct trigger_round r = { .number = cur_le64(&c) };
    while (cur_ok(&c) && cur_left(&c) != 0) {
        const size_t job = cur_u8(&c) % TRIGGER_AFTER_JOBS_MAX;
        struct trigger_round_end end = { .rank = cur_le64(&c) };
        cur_copy(&c, &end.run, sizeof end.run);
        (void)trigger_round_add(&r, r.number, job, end);
    }
    return cur_ok(&c) && r.number < INT64_MAX ? r : (struct trigger_round){ .number = 0 };
}

static bool is_full(const struct trigger_round *r, uint32_t jobs)
{
    return (trigger_round_list_fit_jobs(r) & jobs) == jobs;
}

static bool has_fit_end(const struct trigger_round *r, const struct trigger_round_entry *e)
{
    for (size_t i = 0; i < TRIGGER_ROUND_RIVALS; i++) {
        if (r->ends[e->job][i].rank != 0 && ulid_eq(r->ends[e->job][i].run, e->run)) {
            return true;
        }
    }
    return false;
}

/* ---- counted rounds ---- */

uint64_t trigger_round_find_open(const struct trigger_round *rounds, uint32_t jobs)
{
    const struct trigger_round *last = rounds;

    for (size_t i = 1; i < TRIGGER_ROUND_ROWS; i++) {
        last = rounds[i].number > last->number ? &rounds[i] : last;
    }
    return last->number == 0 || is_full(last, jobs) ? last->number + 1 : last->number;
}

uint64_t trigger_round_find_end(const struct trigger_round *rounds,
                                const struct trigger_round_entry *e)
{
    uint64_t number = 0;

    for (size_t i = 0; i < TRIGGER_ROUND_ROWS; i++) {
        if (rounds[i].number > number && has_fit_end(&rounds[i], e)) {
            number = rounds[i].number;
        }
    }
    return number;
}

enum trigger_round_step trigger_round_count_end(struct trigger_round *rounds, uint32_t jobs,
                                                struct trigger_round_entry *e, bool *ret_changed)
{
    const uint64_t found = trigger_round_find_end(rounds, e);

    *ret_changed = false;
    if (found > e->number && found > e->passed) {
        e->number = found; /* an earlier owner of the run has added the end */
    }
    if (e->number == 0) {
        const uint64_t open = trigger_round_find_open(rounds, jobs);
        const uint64_t number = open > e->passed ? open : e->passed + 1;
        const struct trigger_round *r = &rounds[number % TRIGGER_ROUND_ROWS];
        if (r->number == number && r->ends[e->job][0].rank != 0) {
            return TRIGGER_ROUND_SKIP;
        }
        e->number = number;
    }
    INSIST(e->number > e->passed);
    struct trigger_round *r = &rounds[e->number % TRIGGER_ROUND_ROWS];
    if (r->number == e->number && (r->ends[e->job][0].rank & TRIGGER_ROUND_USED) != 0) {
        return trigger_round_settle(e,
                                    &(struct run_inputs){ { r->ends[e->job][0].run }, .len = 1 });
    }
    *ret_changed = trigger_round_add(r, e->number, e->job,
                                     (struct trigger_round_end){ e->run, TRIGGER_ROUND_FIT });
    if (r->number > e->number || is_full(r, jobs)) {
        return TRIGGER_ROUND_START;
    }
    e->has_met_rival |= r->ends[e->job][1].rank != 0;
    return TRIGGER_ROUND_WAIT;
}

struct run_inputs trigger_round_list_inputs(const struct trigger_round *r, uint32_t jobs,
                                            const struct trigger_round_entry *e)
{
    struct run_inputs inputs = { .len = 0 };

    for (size_t job = 0; r->number == e->number && job < TRIGGER_AFTER_JOBS_MAX; job++) {
        if ((jobs >> job & 1) != 0) {
            inputs.runs[inputs.len++] = r->ends[job][0].run;
        }
    }
    return inputs;
}

enum trigger_round_step trigger_round_settle(struct trigger_round_entry *e,
                                             const struct run_inputs *inputs)
{
    if (inputs->len == 0 || has_input(inputs, e->run)) {
        return TRIGGER_ROUND_CLOSE;
    }
    if (e->has_met_rival) {
        return TRIGGER_ROUND_SKIP;
    }
    /* The round may have been over when this end came, so the end belongs to a later round. */
    INSIST(e->number > e->passed);
    e->passed = e->number;
    e->number = 0;
    return TRIGGER_ROUND_WAIT;
}

/* ---- rounds of planned times ---- */

bool trigger_round_add_planned_end(struct trigger_round *r, const struct trigger_round_entry *e)
{
    REQUIRE(r->number == e->number);
    if (has_fit_end(r, e)) {
        return false;
    }
    const uint64_t best = r->ends[e->job][0].rank & ~(uint64_t)TRIGGER_ROUND_USED;
    const uint64_t rank = e->is_unfit ? 0 : best + TRIGGER_ROUND_FIT;
    return trigger_round_add(r, e->number, e->job, (struct trigger_round_end){ e->run, rank });
}

uint32_t trigger_round_list_failed_jobs(const struct trigger_round *r, uint32_t absent)
{
    uint32_t jobs = absent;

    for (size_t job = 0; job < TRIGGER_AFTER_JOBS_MAX; job++) {
        jobs |= ulid_is_zero(r->ends[job][0].run) ? 0 : 1U << job;
    }
    return jobs & ~trigger_round_list_fit_jobs(r);
}

enum trigger_round_step trigger_round_judge(const struct trigger_round *r, uint32_t jobs,
                                            uint32_t absent)
{
    uint32_t unused = jobs;

    for (size_t job = 0; job < TRIGGER_AFTER_JOBS_MAX; job++) {
        unused &= (r->ends[job][0].rank & TRIGGER_ROUND_USED) != 0 ? ~(1U << job) : UINT32_MAX;
    }
    if (is_full(r, jobs)) {
        return unused != 0 ? TRIGGER_ROUND_START : TRIGGER_ROUND_CLOSE;
    }
    if (trigger_round_list_failed_jobs(r, absent) != 0) {
        return TRIGGER_ROUND_FAIL;
    }
    return TRIGGER_ROUND_WAIT;
}
