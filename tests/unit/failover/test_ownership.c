/* The verdict on a run's record: against the README's table, and in all states of three nodes. */
#include <fcntl.h>

#include "agent/runs/replicas/inquiry.h"
#include "common/sys/sys.h"
#include "tests/lib/cases.h"

/* ---- the table ---- */

enum { ROWS = 19, OWNER_ROWS = 8, README_MAX = 64 * 1024 };

static const char *const verdicts[] = { "keep", "yield", "adopt", "attach", "drop", "ask", "wait" };

static bool does_term_hold(const struct ownership_facts *f, struct str name)
{
    const struct ownership_answers *a = &f->answers;
    const struct {
        const char *name;
        bool holds;
    } terms[] = {
        { "later record", a->has_later_record },
        { "attempt found", a->has_attempt && f->stage == OWNERSHIP_QUEUED },
        { "asked", a->were_asked },
        { "silence", a->silence == OWNERSHIP_NEW_SILENCE ||
                         (a->silence == OWNERSHIP_LONG_SILENCE && f->stage == OWNERSHIP_ENDED) },
        { "may reclaim", f->may_reclaim },
        { "may take over", f->may_take_over },
        { "successor", f->is_successor },
        { "unchecked", f->age == OWNERSHIP_UNCHECKED },
        { "restored", f->age == OWNERSHIP_RESTORED },
        { "expired", f->age == OWNERSHIP_EXPIRED },
        { "witness unasked", f->witness == OWNERSHIP_WITNESS_UNASKED },
        { "witness lacks", f->witness == OWNERSHIP_WITNESS_LACKS },
        { "witness awaited", f->witness == OWNERSHIP_WITNESS_AWAITED },
        { "witness knows", f->witness == OWNERSHIP_WITNESS_KNOWS },
        { "owner present", f->owner == OWNERSHIP_OWNER_PRESENT },
        { "owner releasing", f->owner == OWNERSHIP_OWNER_RELEASING },
        { "owner returning", f->owner == OWNERSHIP_OWNER_RETURNING },
        { "owner given up", f->owner == OWNERSHIP_OWNER_GIVEN_UP },
    };

    for (size_t i = 0; i < ARRAY_LEN(terms); i++) {
        if (str_eqs(name, terms[i].name)) {
            return terms[i].holds;
        }
    }
    fail_msg("unknown term: %.*s", (int)name.n, name.p);
    return false;
}

/* The condition alternates between words such as "or not" and terms in backticks. */
static bool does_condition_hold(const struct ownership_facts *f, struct str condition)
{
    struct str words;
    struct str term;
    bool holds = true;

    while (str_split(&condition, '`', &words) && str_split(&condition, '`', &term)) {
        words = str_trim(words);
        if (str_starts(words, "or")) {
            if (holds) {
                return true;
            }
            holds = true;
        }
        holds = holds && does_term_hold(f, term) != str_ends(words, "not");
    }
    return holds;
}

struct row {
    struct str condition, verdict;
    size_t uses;
};

static void read_table(struct buf *readme, struct row rows[ROWS])
{
    size_t len = 0;

    assert_int_equal(
        sys_read_file(AT_FDCWD, "agent/runs/replicas/README.md", README_MAX, readme, NULL), 0);
    for (struct str rest = buf_str(readme), line; str_split(&rest, '\n', &line);) {
        struct str cells[4];
        if (line.n > 2 && line.p[0] == '|' && line.p[2] >= '1' && line.p[2] <= '9') {
            for (size_t i = 0; i < ARRAY_LEN(cells); i++) {
                assert_true(str_split(&line, '|', &cells[i]));
            }
            assert_true(len < ROWS);
            rows[len++] = (struct row){ cells[2], str_trim(cells[3]), .uses = 0 };
        }
    }
    assert_int_equal(len, ROWS);
}

/* Takes the next digit, in that base, from a number that counts through all combinations. */
static unsigned take_digit(unsigned *number, unsigned base)
{
    const unsigned digit = *number % base;

    *number /= base;
    return digit;
}

static bool make_facts(unsigned number, struct ownership_facts *f)
{
    f->owner = take_digit(&number, OWNERSHIP_OWNER_GIVEN_UP + 1);
    f->stage = take_digit(&number, OWNERSHIP_ENDED + 1);
    f->age = take_digit(&number, OWNERSHIP_EXPIRED + 1);
    f->witness = take_digit(&number, OWNERSHIP_WITNESS_KNOWS + 1);
    f->answers.silence = take_digit(&number, OWNERSHIP_NEW_SILENCE + 1);
    f->answers.were_asked = take_digit(&number, 2);
    f->answers.has_later_record = take_digit(&number, 2);
    f->answers.has_attempt = take_digit(&number, 2);
    f->may_reclaim = take_digit(&number, 2);
    f->may_take_over = take_digit(&number, 2);
    f->is_successor = take_digit(&number, 2);
    return number == 0;
}

TEST(the_readme_has_the_verdict_for_all_facts)
{
    AUTO_BUF struct buf readme = BUF_INIT(README_MAX + 1);
    struct row rows[ROWS] = { { .uses = 0 } };
    struct ownership_facts f;

    read_table(&readme, rows);
    for (unsigned number = 0; make_facts(number, &f); number++) {
        size_t at = f.owner == OWNERSHIP_OWNER_SELF ? 0 : OWNER_ROWS;
        if (f.owner == OWNERSHIP_OWNER_SELF && f.age == OWNERSHIP_EXPIRED) {
            continue; /* only replicas expire */
        }
        while (!does_condition_hold(&f, rows[at].condition)) {
            at++;
        }
        rows[at].uses++;
        if (!str_eqs(rows[at].verdict, verdicts[ownership_decide_run(&f)])) {
            fail_msg("facts %u: row %zu, but %s", number, at + 1,
                     verdicts[ownership_decide_run(&f)]);
        }
    }
    for (size_t i = 0; i < ROWS; i++) {
        assert_true(rows[i].uses != 0);
    }
}

TEST(only_a_no_about_an_old_disk_loses_a_run)
{
    /* Columns: void, lacks, awaited, knows. Cells: the verdict's first letter. */
    static const char *const expected[] = {
        [OWNERSHIP_CURRENT] = "kkwk",
        [OWNERSHIP_UNCHECKED] = "wwwk",
        [OWNERSHIP_RESTORED] = "kdwk",
    };
    struct ownership_facts f = { .owner = OWNERSHIP_OWNER_SELF, .answers.were_asked = true };

    for (f.age = 0; f.age <= OWNERSHIP_RESTORED; f.age++) {
        for (f.witness = 1; f.witness <= OWNERSHIP_WITNESS_KNOWS; f.witness++) {
            assert_int_equal(verdicts[ownership_decide_run(&f)][0], expected[f.age][f.witness - 1]);
        }
    }
}

/* ---- three nodes ---- */

enum { NODES = 3 };
enum health { ANSWERS, SILENT, DEAD, HEALTHS };
/* In the order in which they win. Node 0 has accepted the run, and node 1 may have adopted it. */
enum record { NONE, QUEUED_AT_0, RUNNING_AT_0, QUEUED_AT_1, SUCCEEDED_AT_0, RECORDS };

struct world {
    enum health health[NODES];
    enum record records[NODES];
    size_t executor; /* the node that has the attempt; NODES: none */
};

static bool make_world(unsigned number, struct world *w)
{
    for (size_t i = 0; i < NODES; i++) {
        w->health[i] = take_digit(&number, HEALTHS);
        w->records[i] = take_digit(&number, RECORDS);
    }
    w->executor = take_digit(&number, NODES + 1);
    return number == 0;
}

static uint32_t get_node_id(size_t node)
{
    return (uint32_t)node + 1;
}

static size_t get_owner(enum record r)
{
    return r == QUEUED_AT_1;
}

static struct run make_record(enum record r)
{
    struct run run = { .id = { { 1 } }, .attempt = 1, .ends_stand = true, .state = RUN_QUEUED };

    run.owner = get_node_id(get_owner(r));
    run.epoch = r == QUEUED_AT_1 ? 2 : 1;
    if (r == RUNNING_AT_0 || r == SUCCEEDED_AT_0) {
        run.state = r == RUNNING_AT_0 ? RUN_RUNNING : RUN_SUCCEEDED;
    }
    return run;
}

static void ask_node(const struct world *w, size_t asker, size_t node, struct inquiry *q)
{
    const uint32_t id = get_node_id(node);
    const struct peer_about asked = inquiry_write_request(q, INQUIRY_RECORD, id);
    const struct run have = make_record(w->records[node]);

    if (w->health[node] == SILENT) {
        inquiry_add_silence(q, OWNERSHIP_NEW_SILENCE);
    } else if (w->health[node] == ANSWERS) {
        inquiry_add_answer(q, INQUIRY_ATTEMPT, id, w->executor == node);
        inquiry_add_answer(
            q, INQUIRY_RECORD, id,
            w->records[node] != NONE &&
                inquiry_does_record_count(&asked, &have, have.owner == id, id, get_node_id(asker)));
    }
}

/* The owner while it lives, and otherwise the first live node. */
static size_t find_witness(const struct world *w, size_t owner)
{
    size_t node = 0;

    while (w->health[node] == DEAD) {
        node++;
    }
    return w->health[owner] != DEAD ? owner : node;
}

/* Follows the shells: asks the witness, decides, asks all nodes if need be, and decides again. */
static enum ownership_verdict judge_replica(const struct world *w, size_t self)
{
    const struct run run = make_record(w->records[self]);
    const size_t owner = get_owner(w->records[self]);
    const size_t witness = find_witness(w, owner);
    struct inquiry q = inquiry_make_question(&run);
    struct ownership_facts f = {
        .owner = w->health[owner] == DEAD ? OWNERSHIP_OWNER_GONE : OWNERSHIP_OWNER_PRESENT,
        .stage = ownership_get_stage(&run),
        .may_take_over = true,
        .is_successor = witness == self,
    };

    if (witness != self && w->health[witness] == ANSWERS) {
        q.preferred = get_node_id(witness);
        ask_node(w, self, witness, &q);
        f.witness = q.answers.has_later_record ? OWNERSHIP_WITNESS_KNOWS : OWNERSHIP_WITNESS_LACKS;
    }
    if (ownership_decide_run(&f) == OWNERSHIP_ASK) {
        q = inquiry_make_question(&run);
        for (size_t node = 0; node < NODES; node++) {
            if (node != self) {
                ask_node(w, self, node, &q);
            }
        }
        f.answers = q.answers;
        f.answers.has_attempt |= w->executor == self;
        f.answers.were_asked = true;
    }
    return ownership_decide_run(&f);
}

static bool is_taken(enum ownership_verdict verdict)
{
    return verdict == OWNERSHIP_ADOPT || verdict == OWNERSHIP_ATTACH;
}

static bool has_open_replica(const struct world *w, size_t node)
{
    return w->health[node] != DEAD && w->records[node] != NONE &&
           w->records[node] != SUCCEEDED_AT_0 && get_owner(w->records[node]) != node;
}

/* Records of one owner and epoch are the same record, at different times. */
static unsigned get_rank(enum record r)
{
    return r == RUNNING_AT_0 ? QUEUED_AT_0 : r;
}

static void check_adoption(const struct world *w, size_t self, enum ownership_verdict verdict)
{
    const size_t owner = get_owner(w->records[self]);

    for (size_t node = 0; node < NODES; node++) {
        if (node != self && w->health[node] != DEAD) {
            assert_int_equal(w->health[node], ANSWERS);
            /* A node that has lost its own adoption, to a snapshot, may adopt the run again. */
            assert_true(get_rank(w->records[node]) <= get_rank(w->records[self]) ||
                        (w->records[node] == QUEUED_AT_1 && self == 1));
            assert_false(node == owner && get_rank(w->records[node]) == get_rank(w->records[self]));
        }
    }
    const bool is_executed = w->executor != NODES && w->health[w->executor] != DEAD;
    assert_int_equal(verdict == OWNERSHIP_ATTACH, is_executed && w->records[self] != RUNNING_AT_0);
}

/* Do all live nodes answer, and is the best of their records an open replica without an owner? */
static bool needs_new_owner(const struct world *w)
{
    enum record best = NONE;

    for (size_t node = 0; node < NODES; node++) {
        if (w->health[node] == SILENT) {
            return false;
        }
        if (w->health[node] == ANSWERS && w->records[node] > best) {
            best = w->records[node];
        }
    }
    const size_t owner = get_owner(best);
    return best != NONE && best != SUCCEEDED_AT_0 &&
           (w->health[owner] == DEAD || get_rank(w->records[owner]) != get_rank(best));
}

TEST(among_three_nodes_a_run_is_taken_over_when_it_has_to_be_and_only_then)
{
    size_t orphans = 0;
    struct world w;

    for (unsigned number = 0; make_world(number, &w); number++) {
        size_t takers = 0;
        bool is_owner_dead = true;
        for (size_t self = 0; self < NODES; self++) {
            if (has_open_replica(&w, self) && is_taken(judge_replica(&w, self))) {
                check_adoption(&w, self, judge_replica(&w, self));
                is_owner_dead &= w.health[get_owner(w.records[self])] == DEAD;
                takers++;
            }
        }
        assert_true(takers != 0 || !needs_new_owner(&w));
        /* Two replica nodes may both find that a live owner lacks the run. Their records meet. */
        assert_true(takers <= 1 || !is_owner_dead);
        orphans += needs_new_owner(&w);
    }
    assert_true(orphans > 1000);
}
