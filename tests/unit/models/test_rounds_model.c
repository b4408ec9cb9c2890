/*
 * A model of a fan-in's rounds (agent/triggers/after/README.md), on the product's own join and
 * decisions. Two nodes own the ends of the jobs X and Y. A row reaches the other node at any later
 * time or never, which covers late rows and splits. An owner may crash, and its end is then taken
 * up by either node, with or without the round's number in its outbox entry.
 *
 * By symmetry the first end is at node 0.
 * An idempotency key names one run. That fails only if both sides of a split go on, or if the key
 * expires, which it does only when both nodes have the same rows.
 */
#include <stdio.h>
#include <string.h>

#include "agent/triggers/after/round.h"
#include "tests/lib/cases.h"
#include "tests/lib/explorer.h"

enum { NODES = 2, JOBS = 2, BOTH = 3, ENDS = 4, ROUNDS = 4 /* numbers are below this */ };
enum phase { UNBORN, WAITING, SUBMITTING, USED, SKIPPED };

/* The row of a round. An end is known by its index plus 1, and 0 is none. */
struct row {
    uint8_t ends[JOBS][TRIGGER_ROUND_RIVALS], ranks[JOBS][TRIGGER_ROUND_RIVALS];
};

struct end {
    uint8_t phase, owner, number, passed, has_met_rival;
    uint8_t inputs[JOBS]; /* while it submits; none: the round fails */
};

struct state {
    struct row rows[NODES][ROUNDS];
    struct end ends[ENDS];
    uint8_t runs[ROUNDS][JOBS]; /* the inputs of each round's run */
    uint8_t has_failed[ROUNDS];
    uint8_t has_key[ROUNDS];
    uint8_t has_second_run;
    uint8_t crashes;
};

struct world {
    uint8_t jobs[ENDS];
    uint8_t times[ENDS]; /* planned times; 0: the rounds are counted */
    bool is_unfit[ENDS];
    uint8_t crashing; /* a bit for each end; one of them is taken up again */
    bool has_expiry;
    bool forgets_marks; /* no end is marked as used */
    bool forgets_rows;  /* a fault to be found: a received row replaces the known one */
};

static struct ulid id_of(size_t end)
{
    return (struct ulid){ { (uint8_t)end } };
}

static struct trigger_round unpack(const struct row *row, size_t number)
{
    struct trigger_round r = { .number = 0 };

    for (size_t job = 0; job < JOBS; job++) {
        for (size_t i = 0; i < TRIGGER_ROUND_RIVALS && row->ends[job][i] != 0; i++) {
            const struct trigger_round_end end = { id_of(row->ends[job][i]), row->ranks[job][i] };
            (void)trigger_round_add(&r, number, job, end);
        }
    }
    return r;
}

static struct row pack(const struct trigger_round *r)
{
    struct row row;

    for (size_t job = 0; job < JOBS; job++) {
        for (size_t i = 0; i < TRIGGER_ROUND_RIVALS; i++) {
            row.ends[job][i] = r->ends[job][i].run.b[0];
            row.ranks[job][i] = (uint8_t)r->ends[job][i].rank;
        }
    }
    return row;
}

static struct trigger_round_entry entry_of(const struct world *w, const struct state *s, size_t i)
{
    const struct end *e = &s->ends[i];

    return (struct trigger_round_entry){ .run = id_of(i + 1),
                                         .number = w->times[i] != 0 ? w->times[i] : e->number,
                                         .passed = e->passed,
                                         .job = w->jobs[i],
                                         .is_unfit = w->is_unfit[i],
                                         .has_met_rival = e->has_met_rival };
}

static void take_step(struct end *e, const struct trigger_round_entry *entry,
                      enum trigger_round_step step, const struct run_inputs *inputs)
{
    *e = (struct end){
        WAITING, e->owner, (uint8_t)entry->number, (uint8_t)entry->passed, entry->has_met_rival,
        { 0 }
    };
    if (step == TRIGGER_ROUND_SKIP || step == TRIGGER_ROUND_CLOSE) {
        *e = (struct end){ .phase = step == TRIGGER_ROUND_SKIP ? SKIPPED : USED };
    } else if (step != TRIGGER_ROUND_WAIT) {
        e->phase = SUBMITTING;
    }
    for (size_t job = 0; step == TRIGGER_ROUND_START && job < JOBS; job++) {
        e->inputs[job] = inputs->runs[job].b[0];
    }
}

static void look(const struct world *w, struct state *s, size_t i)
{
    static struct trigger_round rounds[TRIGGER_ROUND_ROWS];
    struct row *rows = s->rows[s->ends[i].owner];
    struct trigger_round_entry entry = entry_of(w, s, i);
    enum trigger_round_step step;
    bool has_changed;

    for (size_t number = 1; number < ROUNDS; number++) {
        rounds[number] = unpack(&rows[number], number);
    }
    if (w->times[i] == 0) {
        step = trigger_round_count_end(rounds, BOTH, &entry, &has_changed);
    } else {
        rounds[entry.number].number = entry.number;
        (void)trigger_round_add_planned_end(&rounds[entry.number], &entry);
        step = trigger_round_judge(&rounds[entry.number], BOTH, 0);
    }
    assert_true(entry.number < ROUNDS);
    rows[entry.number] = pack(&rounds[entry.number]);
    const struct run_inputs inputs = trigger_round_list_inputs(&rounds[entry.number], BOTH, &entry);
    take_step(&s->ends[i], &entry, step, &inputs);
}

static bool send_row(const struct world *w, struct state *s, size_t from, size_t number)
{
    const struct row before = s->rows[1 - from][number];

    if (memcmp(&before, &s->rows[from][number], sizeof before) == 0) {
        return false;
    }
    const struct trigger_round sent = unpack(&s->rows[from][number], number);
    struct trigger_round r = unpack(&before, number);

    if (w->forgets_rows && sent.number != 0) {
        r = sent;
    }
    (void)trigger_round_join(&r, &sent);
    s->rows[1 - from][number] = pack(&r);
    return memcmp(&before, &s->rows[1 - from][number], sizeof before) != 0;
}

static void submit(const struct world *w, struct state *s, size_t i)
{
    struct end *e = &s->ends[i];
    struct trigger_round_entry entry = entry_of(w, s, i);
    uint8_t *run = s->runs[e->number];

    if (e->inputs[0] == 0) {
        /* The members confirm a row before its round fails, and the end looks again after that. */
        (void)send_row(w, s, e->owner, e->number);
        s->has_failed[e->number] = true;
        look(w, s, i);
        if (e->inputs[0] == 0) {
            *e = (struct end){ .phase = USED };
        }
        return;
    }
    if (!s->has_key[e->number]) {
        s->has_second_run |= run[0] != 0;
        s->has_key[e->number] = true;
        memcpy(run, e->inputs, JOBS);
    }
    const struct run_inputs inputs = { .runs = { id_of(run[0]), id_of(run[1]) }, .len = JOBS };
    struct trigger_round r = unpack(&s->rows[e->owner][e->number], e->number);
    if (!w->forgets_marks && trigger_round_mark_used(&r, &inputs)) {
        s->rows[e->owner][e->number] = pack(&r);
    }
    take_step(e, &entry,
              w->times[i] != 0 ? TRIGGER_ROUND_CLOSE : trigger_round_settle(&entry, &inputs),
              &inputs);
}

static unsigned count_uses(const struct state *s, size_t i)
{
    unsigned uses = 0;

    for (size_t number = 1; number < ROUNDS; number++) {
        uses += s->runs[number][0] == i + 1 || s->runs[number][1] == i + 1;
    }
    return uses;
}

static void check_laws(struct explorer *x, const struct world *w, const struct state *s,
                       bool is_at_rest)
{
    unsigned waiting[JOBS] = { 0 };

    for (size_t i = 0; i < ENDS; i++) {
        const uint8_t phase = s->ends[i].phase;
        const uint8_t *run = s->runs[w->times[i]];
        explorer_require(x, count_uses(s, i) <= 1, "an end is used once at most");
        explorer_require(x, phase != SKIPPED || count_uses(s, i) == 0, "a skipped end is not used");
        waiting[w->jobs[i]] += phase == WAITING;
        if (w->times[i] == 0) {
            explorer_require(x, phase != USED || count_uses(s, i) == 1, "no end is lost");
            continue;
        }
        explorer_require(x, count_uses(s, i) == 0 || run[w->jobs[i]] == i + 1, "periods match");
        explorer_require(x, !w->is_unfit[i] || count_uses(s, i) == 0, "a failure is no input");
        explorer_require(x, !is_at_rest || run[0] != 0 || s->has_failed[w->times[i]],
                         "each period has a run");
        for (size_t k = 0; is_at_rest && k < ENDS; k++) {
            const bool are_pair = w->times[k] == w->times[i] && w->jobs[k] != w->jobs[i];
            explorer_require(x, !are_pair || w->is_unfit[i] || w->is_unfit[k] || run[0] != 0,
                             "a retry repeats a failed round");
        }
    }
    explorer_require(x, !s->has_second_run, "a round starts once");
    explorer_require(x, !is_at_rest || waiting[0] == 0 || waiting[1] == 0, "a full round starts");
}

static void offer_crashes(struct explorer *x, const struct state *s, size_t i)
{
    for (uint8_t owner = 0; owner < (uint8_t)NODES; owner++) {
        for (int has_number = 0; has_number < 2; has_number++) {
            struct state next = *s;
            next.crashes++;
            next.ends[i] = (struct end){ .phase = WAITING,
                                         .owner = owner,
                                         .number = has_number ? s->ends[i].number : 0 };
            /* Without the number, the next owner relies on having caught up with the table. */
            for (size_t number = 1; !has_number && number < ROUNDS; number++) {
                (void)send_row(&(struct world){ .crashing = 0 }, &next, 1U - owner, number);
            }
            explorer_offer(x, &next, has_number ? "adopt" : "adopt_without_number", (int)i);
        }
    }
}

/* An end that waits may be on a node that is down for a day. A submit does not take that long. */
static void offer_expiry(struct explorer *x, const struct state *s)
{
    struct state next = *s;

    for (size_t i = 0; i < ENDS; i++) {
        if (s->ends[i].phase == SUBMITTING) {
            return;
        }
    }
    if (memcmp(s->rows[0], s->rows[1], sizeof s->rows[0]) == 0) {
        memset(next.has_key, 0, sizeof next.has_key);
        explorer_offer(x, &next, "keys_expire", 0);
    }
}

static void expand(struct explorer *x, const void *state, void *arg)
{
    const struct world *w = arg;
    const struct state *s = state;
    bool is_at_rest = true;

    for (size_t i = 0; i < ENDS; i++) {
        const uint8_t phase = s->ends[i].phase;
        for (uint8_t owner = 0; phase == UNBORN && owner < (i == 0 ? 1 : NODES); owner++) {
            struct state next = *s;
            next.ends[i].owner = owner;
            look(w, &next, i);
            explorer_offer(x, &next, owner == 0 ? "end_at_0" : "end_at_1", (int)i);
            is_at_rest = false;
        }
        if (phase == WAITING || phase == SUBMITTING) {
            struct state next = *s;
            (phase == WAITING ? look : submit)(w, &next, i);
            explorer_offer(x, &next, phase == WAITING ? "look" : "submit", (int)i);
            is_at_rest &= memcmp(&next, s, sizeof next) == 0;
            if (s->crashes == 0 && (w->crashing >> i & 1) != 0) {
                offer_crashes(x, s, i);
            }
        }
    }
    for (size_t k = 0; k < NODES * ROUNDS; k++) {
        struct state next = *s;
        if (send_row(w, &next, k % NODES, k / NODES)) {
            explorer_offer(x, &next, k % NODES == 0 ? "row_from_0" : "row_from_1",
                           (int)(k / NODES));
            is_at_rest = false;
        }
    }
    if (w->has_expiry) {
        offer_expiry(x, s);
    }
    check_laws(x, w, s, is_at_rest);
}

static const char *find_broken_law(struct world w)
{
    static const struct state first;
    const struct exploration result = explore(&first, sizeof first, expand, &w);

    printf("     %zu states %s\n", result.states, result.trace);
    return result.broken_law != NULL ? result.broken_law : "none";
}

TEST(counted_rounds_use_or_skip_each_end_once)
{
    /* The marks would multiply this world's states, and law 1 must hold without them. */
    const struct world w = { .jobs = { 0, 0, 1, 1 }, .crashing = 1, .forgets_marks = true };

    assert_string_equal(find_broken_law(w), "none");
    assert_string_equal(find_broken_law((struct world){ .jobs = { 0, 0, 0, 1 }, .crashing = 2 }),
                        "none");
}

TEST(rounds_of_planned_times_pair_one_period_in_any_order)
{
    const struct world w = { .jobs = { 0, 0, 1, 1 }, .times = { 1, 2, 1, 2 }, .crashing = 3 };

    assert_string_equal(find_broken_law(w), "none");
}

TEST(retries_of_both_branches_repeat_a_failed_round)
{
    const struct world w = {
        .jobs = { 0, 0, 1, 1 }, .times = { 1, 1, 1, 1 }, .is_unfit = { 1, 0, 1, 0 }, .crashing = 3
    };

    assert_string_equal(find_broken_law(w), "none");
}

TEST(a_round_does_not_start_again_when_its_key_has_expired)
{
    struct world counted = { .jobs = { 0, 0, 1, 1 }, .has_expiry = true };
    struct world planned = { .jobs = { 0, 0, 1, 1 }, .times = { 1, 2, 1, 2 }, .has_expiry = true };

    assert_string_equal(find_broken_law(counted), "none");
    assert_string_equal(find_broken_law(planned), "none");
    counted.forgets_marks = planned.forgets_marks = true;
    assert_string_equal(find_broken_law(counted), "a round starts once");
    assert_string_equal(find_broken_law(planned), "a round starts once");
}

TEST(the_model_finds_what_rows_without_a_join_lose)
{
    const struct world w = { .jobs = { 0, 0, 1, 1 }, .crashing = 1, .forgets_rows = true };

    assert_string_not_equal(find_broken_law(w), "none");
}

/* Returns the k-th of 32 values: two numbers, and the subsets of four ends of which three are
 * rivals, and two of those the same run. */
static struct trigger_round make_value(unsigned k)
{
    struct trigger_round r = { .number = 1 + k / 16 };

    for (unsigned i = 0; i < 4; i++) {
        if ((k >> i & 1) != 0) {
            (void)trigger_round_add(&r, r.number, i / 3,
                                    (struct trigger_round_end){ id_of(i == 1 ? 1 : i + 1), i % 2 });
        }
    }
    return r;
}

static struct trigger_round join(struct trigger_round a, struct trigger_round b)
{
    const struct trigger_round before = a;
    const bool has_changed = trigger_round_join(&a, &b);

    assert_int_equal(has_changed, memcmp(&a, &before, sizeof a) != 0);
    return a;
}

static void assert_same(struct trigger_round a, struct trigger_round b)
{
    assert_true(memcmp(&a, &b, sizeof a) == 0);
}

TEST(the_join_is_commutative_associative_and_idempotent)
{
    for (unsigned k = 0; k < 32 * 32 * 32; k++) {
        const struct trigger_round a = make_value(k % 32);
        const struct trigger_round b = make_value(k / 32 % 32);
        const struct trigger_round c = make_value(k / 32 / 32);
        assert_same(join(a, a), a);
        assert_same(join(a, b), join(b, a));
        assert_same(join(join(a, b), c), join(a, join(b, c)));
    }
}

TEST(the_largest_round_fits_its_row_and_a_cut_one_is_ignored)
{
    AUTO_BUF struct buf value = BUF_INIT(TRIGGER_ROUND_BYTES_MAX);
    struct trigger_round r = { .number = 0 };

    for (size_t i = 0; i < 3 * TRIGGER_AFTER_JOBS_MAX; i++) {
        (void)trigger_round_add(&r, 7, i / 3, (struct trigger_round_end){ id_of(i + 1), i });
    }
    trigger_round_encode(&r, &value);
    assert_int_equal(buf_error(&value), 0);
    assert_same(trigger_round_decode(buf_str(&value)), r);
    assert_int_equal(trigger_round_decode(str_slice(buf_str(&value), 0, value.len - 1)).number, 0);
}
