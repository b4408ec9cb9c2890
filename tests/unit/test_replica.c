/* The rules of replicated runs, and the messages that carry their records. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/peer_replica.h"
#include "agent/jobs/replica.h"
#include "agent/jobs/replica_hash.h"
#include "common/buf.h"
#include "common/mem.h"
#include "common/rendezvous.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"

static uint64_t below(struct rng *r, uint64_t n)
{
    return rng_u64(r) % n;
}

/* Few values of each member, so that records often agree in some and differ in others. */
static void random_run(struct rng *r, struct run *ret)
{
    static const enum run_state states[] = { RUN_QUEUED, RUN_RUNNING,   RUN_SUCCEEDED,
                                             RUN_FAILED, RUN_CANCELLED, RUN_LOST };
    struct ulid id = { { 1, 2, 3, 4, 5, 6, 0, 0, 0, 7, 9 } };

    run_init(ret, id, 1000);
    ret->epoch = 1 + (uint32_t)below(r, 2);
    ret->owner = (uint32_t)below(r, 3);
    ret->attempt = 1 + (uint32_t)below(r, 2);
    ret->state = (uint8_t)states[below(r, ARRAY_LEN(states))];
    if (run_is_ended(ret)) {
        ret->ended_us = 2000 + (int64_t)below(r, 2);
        ret->reason = RUN_REASON_EXIT;
        ret->exit_code = ret->state == RUN_SUCCEEDED ? 0 : 1;
    }
    if (ret->state != RUN_QUEUED) {
        ret->started_us = 1500 + (int64_t)below(r, 2);
    }
    run_set_text(ret->node, sizeof ret->node, below(r, 2) ? STR("a") : STR("b"));
    ret->replica_nodes_len = (uint8_t)below(r, 3);
    for (size_t i = 0; i < ret->replica_nodes_len; i++) {
        ret->replica_nodes[i] = (uint32_t)below(r, 2);
    }
}

/* The same, with retries and marks. */
static void random_retried_run(struct rng *r, struct run *ret)
{
    random_run(r, ret);
    ret->reclaims = (uint16_t)below(r, 2);
    ret->user_retries = (uint16_t)below(r, 2);
    ret->epoch += ret->user_retries;
    ret->outbox.version = (uint32_t)below(r, 2);
}

static const struct run *better(const struct run *a, const struct run *b)
{
    return job_replica_cmp(a, b) >= 0 ? a : b;
}

TEST(merging_is_a_total_order)
{
    struct rng r;
    struct run v[3];

    rng_init(&r, test_seed("replica"));
    for (int i = 0; i < 200000; i++) {
        for (size_t k = 0; k < 3; k++) {
            random_retried_run(&r, &v[k]);
        }
        int ab = job_replica_cmp(&v[0], &v[1]);
        assert_int_equal(job_replica_cmp(&v[0], &v[0]), 0);           /* idempotent */
        assert_true((ab > 0) == (job_replica_cmp(&v[1], &v[0]) < 0)); /* commutative */
        assert_true((ab == 0) == (job_replica_cmp(&v[1], &v[0]) == 0));
        const struct run *left = better(better(&v[0], &v[1]), &v[2]);
        const struct run *right = better(&v[0], better(&v[1], &v[2])); /* associative */
        assert_int_equal(job_replica_cmp(left, right), 0);
    }
}

static struct run record_of(uint16_t user_retries, uint32_t epoch, enum run_state state)
{
    struct run r;

    run_init(&r, (struct ulid){ { 1 } }, 1000);
    r.user_retries = user_retries;
    r.epoch = r.owner = epoch;
    r.state = (uint8_t)state;
    r.ended_us = run_is_ended(&r) ? 2000 + epoch : 0;
    return r;
}

/* Does the body of `come` replace that of `have`? */
static bool replaces(struct run have, const struct run *come)
{
    return job_replica_join(&have, come).has_new_body;
}

static struct run join(struct run have, const struct run *come)
{
    (void)job_replica_join(&have, come);
    return have;
}

/* A record that differs from `like` in a few members, so that every test of the order decides. */
static void vary_run(struct rng *r, const struct run *like, struct run *ret)
{
    struct run other;

    random_retried_run(r, &other);
    *ret = below(r, 3) == 0 ? other : *like;
    if (below(r, 2) == 0 && !run_is_ended(ret) && !run_is_ended(&other)) {
        ret->state = other.state;
    }
    run_set_replica_nodes(ret, other.replica_nodes, other.replica_nodes_len);
    if (below(r, 3) == 0) { /* adopted */
        ret->epoch += (uint32_t)below(r, 3);
    }
    ret->seq = below(r, 3);
    ret->cancel_asked = below(r, 3) == 0;
    ret->outbox.version = (uint32_t)below(r, 3);
    ret->outbox.dropped = (uint16_t)below(r, 2);
    ret->outbox.len = (uint16_t)below(r, 4);
    const uint64_t first = below(r, 3);
    for (size_t i = 0; i < ret->outbox.len; i++) {
        const uint32_t place = (uint32_t)((first + i) % 3);
        ret->outbox.entries[i] =
            (struct run_outbox_entry){ .place = place,
                                       .role = place == 0 ? RUN_ROLE_PIPELINE : RUN_ROLE_SINGLE,
                                       .state = (uint8_t)below(r, 3),
                                       .tries = (uint8_t)below(r, 3),
                                       .status = (uint16_t)below(r, 2),
                                       .reopenings = (uint16_t)below(r, 2),
                                       .at_us = (int64_t)below(r, 2) };
    }
}

/* The entries may be in any order. */
static void assert_same_entries(const struct run_outbox *a, const struct run_outbox *b)
{
    assert_int_equal(a->len, b->len);
    for (const struct run_outbox_entry *x = a->entries; x < a->entries + a->len; x++) {
        const struct run_outbox_entry *y = b->entries;
        while (y->place != x->place) {
            assert_true(++y < b->entries + b->len);
        }
        assert_true(x->state == y->state && x->tries == y->tries && x->status == y->status &&
                    x->reopenings == y->reopenings && x->at_us == y->at_us);
    }
}

/* Does `between` discard an outbox that the other two records would merge? */
static bool separates_ends(const struct run *low, const struct run *between, const struct run *high)
{
    return job_replica_is_same_end(low, high) && !job_replica_is_same_end(low, between) &&
           (job_replica_cmp(between, low) > 0) == (job_replica_cmp(high, between) > 0);
}

static void assert_same_record(struct run a, struct run b)
{
    assert_int_equal(job_replica_cmp(&a, &b), 0);
    assert_int_equal(a.cancel_asked, b.cancel_asked);
    assert_int_equal(a.outbox.version, b.outbox.version);
    assert_int_equal(a.outbox.dropped, b.outbox.dropped);
    assert_same_entries(&a.outbox, &b.outbox);
}

TEST(the_join_is_commutative_associative_and_idempotent)
{
    struct rng r;
    struct run like, a, b, c;

    rng_init(&r, test_seed("replica join"));
    for (int i = 0; i < 30000; i++) {
        random_retried_run(&r, &like);
        vary_run(&r, &like, &a);
        vary_run(&r, &like, &b);
        vary_run(&r, &like, &c);
        struct run ab = join(a, &b);
        const struct run bc = join(b, &c);
        assert_same_record(ab, join(b, &a));
        if (separates_ends(&a, &b, &c) || separates_ends(&b, &c, &a) ||
            separates_ends(&c, &a, &b)) {
            assert_same_record(join(join(join(ab, &c), &a), &b), join(join(join(a, &bc), &b), &c));
        } else {
            assert_same_record(join(ab, &c), join(a, &bc));
        }
        assert_same_record(join(a, &a), a);
        const struct job_replica_joined again = job_replica_join(&ab, &b);
        assert_false(again.has_new_body || again.has_gained);
    }
}

TEST(a_cancel_stays_until_a_retry)
{
    struct run cancelled = record_of(0, 1, RUN_RUNNING);
    const struct run lost = record_of(0, 2, RUN_LOST);
    const struct run adopted = record_of(0, 3, RUN_RUNNING);
    const struct run retried = record_of(1, 3, RUN_QUEUED);

    cancelled.cancel_asked = 1;
    assert_true(join(adopted, &cancelled).cancel_asked);
    assert_true(join(join(cancelled, &lost), &adopted).cancel_asked);
    assert_false(join(retried, &cancelled).cancel_asked);
}

TEST(an_end_that_was_told_stands)
{
    /* Each record beats all that come before it. */
    const struct run v[] = {
        record_of(0, 1, RUN_RUNNING),   record_of(0, 1, RUN_LOST),
        record_of(0, 2, RUN_RUNNING),   record_of(0, 3, RUN_LOST),
        record_of(0, 2, RUN_FAILED),    record_of(0, 1, RUN_SUCCEEDED),
        record_of(0, 1, RUN_CANCELLED), record_of(0, 9, RUN_CANCELLED),
        record_of(1, 4, RUN_QUEUED),    record_of(1, 2, RUN_FAILED),
        record_of(2, 3, RUN_QUEUED),
    };

    for (size_t i = 0; i < ARRAY_LEN(v); i++) {
        for (size_t k = 0; k < i; k++) {
            assert_true(job_replica_cmp(&v[i], &v[k]) > 0);
        }
    }
    assert_true(replaces(v[2], &v[4]));
    assert_false(replaces(v[4], &v[3]));
    assert_true(job_replica_doubled(&v[4], &v[3]));
}

static struct run make_current_record(uint16_t reclaims, uint32_t epoch, enum run_state state)
{
    struct run r = record_of(0, epoch, state);

    r.reclaims = reclaims;
    return r;
}

TEST(a_success_stands_and_a_reclaim_beats_a_failure)
{
    /* Each record beats all that come before it. */
    const struct run v[] = {
        make_current_record(0, 3, RUN_RUNNING),   make_current_record(0, 2, RUN_FAILED),
        make_current_record(1, 3, RUN_RUNNING),   make_current_record(1, 3, RUN_FAILED),
        make_current_record(0, 1, RUN_SUCCEEDED), make_current_record(0, 2, RUN_SUCCEEDED),
        make_current_record(0, 1, RUN_CANCELLED),
    };

    for (size_t i = 0; i < ARRAY_LEN(v); i++) {
        for (size_t k = 0; k < i; k++) {
            assert_true(job_replica_cmp(&v[i], &v[k]) > 0);
        }
    }
}

TEST(only_the_owner_of_a_running_attempt_reclaims_and_only_once)
{
    const struct run own = make_current_record(0, 1, RUN_RUNNING);
    const struct run reclaimed = make_current_record(1, 3, RUN_RUNNING);
    const struct run queued = make_current_record(0, 1, RUN_QUEUED);
    struct run come = make_current_record(0, 2, RUN_RUNNING);

    assert_true(job_replica_should_reclaim(&own, &come));
    assert_false(job_replica_should_reclaim(&come, &own));
    assert_false(job_replica_should_reclaim(&come, &reclaimed));
    assert_false(job_replica_should_reclaim(&queued, &come));
    for (unsigned end = RUN_SUCCEEDED; end < RUN_STATE_COUNT; end++) {
        come = make_current_record(0, 2, (enum run_state)end);
        assert_int_equal(job_replica_should_reclaim(&own, &come),
                         end != RUN_SUCCEEDED && end != RUN_CANCELLED);
    }
}

TEST(a_failure_that_a_user_has_retried_elsewhere_is_no_second_end)
{
    const struct run failed = make_current_record(0, 1, RUN_FAILED);
    const struct run succeeded = make_current_record(0, 1, RUN_SUCCEEDED);
    struct run retried = make_current_record(0, 2, RUN_QUEUED);

    assert_true(job_replica_doubled(&retried, &failed));
    retried.user_retries++;
    assert_false(job_replica_doubled(&retried, &failed));
    assert_true(job_replica_doubled(&retried, &succeeded));
}

TEST(an_adopted_end_is_no_second_end)
{
    for (unsigned end = RUN_SUCCEEDED; end < RUN_STATE_COUNT; end++) {
        struct run before = record_of(0, 1, (enum run_state)end);
        struct run adopted = before;
        adopted.epoch++;
        adopted.owner++;
        before.outbox.version = 5;
        assert_true(replaces(before, &adopted));
        assert_false(replaces(adopted, &before));
        assert_false(job_replica_doubled(&adopted, &before));
    }
}

TEST(a_replica_takes_a_newer_outbox)
{
    struct run open = record_of(0, 1, RUN_SUCCEEDED);
    struct run_outbox_entry entry = run_outbox_entry_of(&open, RUN_OUTBOX_CALLBACK, 3);

    assert_true(run_outbox_add(&open.outbox, &entry) && !run_outbox_add(&open.outbox, &entry));
    struct run done = open;
    entry.state = RUN_OUTBOX_DELIVERED;
    assert_true(run_outbox_mark(&done.outbox, &entry));
    assert_true(run_has_open_outbox(&open) && !run_has_open_outbox(&done));
    open.seq = 1; /* a later message, written from an earlier read of the store */
    const struct run taken = join(open, &done);
    const struct run kept = join(done, &open);
    assert_false(run_has_open_outbox(&taken) || run_has_open_outbox(&kept));
}

static struct run adopt_end(struct run ended)
{
    ended.epoch++;
    ended.owner++;
    return ended;
}

TEST(two_owners_outboxes_of_one_end_are_merged_per_entry)
{
    struct run former = record_of(0, 1, RUN_SUCCEEDED);
    struct run_outbox_entry pipeline = { .role = RUN_ROLE_PIPELINE };
    struct run_outbox_entry callback = run_outbox_entry_of(&former, RUN_OUTBOX_CALLBACK, 0);

    assert_true(run_outbox_add(&former.outbox, &pipeline));
    assert_true(run_outbox_add(&former.outbox, &callback));
    struct run adopted = adopt_end(former);
    pipeline.cancel_scope = 1;
    callback.state = RUN_OUTBOX_DELIVERED;
    assert_true(run_outbox_mark(&former.outbox, &pipeline));
    assert_true(run_outbox_mark(&adopted.outbox, &callback));
    assert_true(job_replica_join(&adopted, &former).has_new_entries);
    assert_int_equal(adopted.outbox.entries[0].cancel_scope, 1);
    assert_int_equal(adopted.outbox.entries[1].state, RUN_OUTBOX_DELIVERED);

    pipeline.cancel_scope = 0; /* a retry takes the cancel back */
    assert_true(run_outbox_mark(&adopted.outbox, &pipeline));
    assert_false(job_replica_join(&adopted, &former).has_gained);
}

TEST(a_reopened_entry_wins_over_its_finished_form)
{
    struct run done = record_of(0, 1, RUN_SUCCEEDED);
    struct run_outbox_entry entry = { .state = RUN_OUTBOX_DELIVERED };

    assert_true(run_outbox_add(&done.outbox, &entry));
    struct run reopened = done;
    entry.state = RUN_OUTBOX_WAITING;
    assert_true(run_outbox_mark(&reopened.outbox, &entry));
    const struct run joined = join(adopt_end(done), &reopened);
    assert_true(run_has_open_outbox(&joined));
}

TEST(a_losing_end_triggers_nothing)
{
    struct run failed = record_of(0, 1, RUN_FAILED);
    const struct run_outbox_entry entry = run_outbox_entry_of(&failed, RUN_OUTBOX_CALLBACK, 0);

    assert_true(run_outbox_add(&failed.outbox, &entry));
    assert_int_equal(join(record_of(0, 2, RUN_SUCCEEDED), &failed).outbox.len, 0);
}

TEST(a_dropped_entry_does_not_come_back)
{
    struct run now = record_of(0, 1, RUN_FAILED);
    struct run before = now;

    for (uint32_t place = 0; place <= RUN_OUTBOX_MAX; place++) {
        before = now;
        assert_true(run_outbox_add(&now.outbox, &(struct run_outbox_entry){ .place = place }));
    }
    assert_false(job_replica_join(&before, &now).has_new_entries);
    assert_same_entries(&before.outbox, &now.outbox);
}

TEST(what_comes_never_undoes_what_stands)
{
    struct rng r;
    struct run have;
    struct run come;

    rng_init(&r, test_seed("replica judge"));
    for (int i = 0; i < 200000; i++) {
        random_run(&r, &have);
        random_run(&r, &come);
        const bool is_taken = replaces(have, &come);
        if (come.epoch != have.epoch) {
            assert_int_equal(is_taken, job_replica_cmp(&come, &have) > 0);
        } else if (run_is_ended(&have) && !run_is_ended(&come)) {
            assert_false(is_taken); /* a tombstone outlives every retry */
        } else if (run_owner(&have) != run_owner(&come)) {
            /* Two owners of one epoch: both sides say the same. */
            assert_true(is_taken != replaces(come, &have));
        }
        assert_false(replaces(have, &have));
    }
}

/* Each hears what the other one said a while ago. A state may go back, an attempt may not. */
TEST(of_two_owners_one_stays)
{
    struct rng r;
    struct run v[2][2]; /* by owner: earlier, later */

    rng_init(&r, test_seed("replica owners"));
    for (int i = 0; i < 200000; i++) {
        for (size_t k = 0; k < 4; k++) {
            struct run *one = &v[k / 2][k % 2];
            do {
                random_run(&r, one);
            } while (run_is_ended(one));
            one->epoch = 2;
            one->owner = 7 + (uint32_t)(k / 2);
            one->attempt =
                k % 2 != 0 && one->attempt < one[-1].attempt ? one[-1].attempt : one->attempt;
        }
        if (replaces(v[0][1], &v[1][0])) {
            assert_false(replaces(v[1][1], &v[0][0]));
        }
    }
}

TEST(the_first_live_holder_takes_over)
{
    const uint32_t holders[] = { 40, 20 };
    const uint32_t live[] = { 10, 20, 30, 40 };
    struct run run;

    run_init(&run, (struct ulid){ { 1 } }, 1);
    run_set_replica_nodes(&run, holders, 2);
    assert_int_equal(job_replica_successor(&run, live, 4), 40);
    assert_int_equal(job_replica_successor(&run, live, 3), 20);
    assert_int_equal(job_replica_successor(&run, live, 0), 0);
    assert_true(job_replica_enough(0, 1) && !job_replica_enough(0, 2) && job_replica_enough(1, 2));
}

TEST(an_heir_speaks_with_the_next_epoch)
{
    const uint32_t holders[] = { 7, 8 };
    const uint32_t live[] = { 7, 9 };
    struct run r;
    struct run before;

    run_init(&r, (struct ulid){ { 1 } }, 1);
    before = r;
    job_replica_take_over(&r, 5, holders, 2);
    assert_int_equal(r.epoch, 2);
    assert_int_equal(run_owner(&r), 5);
    assert_true(job_replica_cmp(&r, &before) > 0);
    assert_false(job_replica_add_node(&r, 7, live, 2));
    assert_true(job_replica_add_node(&r, 9, live, 2)); /* in the place of 8, which is gone */
    assert_int_equal(r.replica_nodes_len, 2);
    assert_int_equal(r.replica_nodes[1], 9);
    assert_true(job_replica_add_node(&r, 11, live, 2));
    assert_int_equal(r.replica_nodes_len, 3);
}

/* ---- messages ---- */

static void record(struct buf *out, const struct run *r)
{
    struct json_w w;

    json_w_init(&w, out, false);
    run_to_record(&w, r);
}

TEST(a_numbered_record_has_the_hash_of_the_plain_one)
{
    AUTO_BUF struct buf plain = BUF_INIT(65536);
    AUTO_BUF struct buf written = BUF_INIT(65536);
    AUTO_BUF struct buf numbered = BUF_INIT(65536);
    AUTO_BUF struct buf renumbered = BUF_INIT(65536);
    struct run r = record_of(0, 1, RUN_RUNNING);

    r.payload_checksum = 5;
    record(&plain, &r);
    r.seq = 1790000000000000;
    record(&written, &r);
    job_replica_write_numbered(&numbered, buf_str(&plain), 7);
    job_replica_write_numbered(&renumbered, buf_str(&numbered), r.seq);
    assert_string_equal(buf_cstr(&renumbered), buf_cstr(&written));
    assert_int_equal(job_replica_hash_record(buf_str(&written)), rendezvous_key(buf_str(&plain)));
    assert_int_equal(job_replica_hash_record(buf_str(&plain)), rendezvous_key(buf_str(&plain)));
}

static void message(struct buf *out, struct run *r)
{
    AUTO_BUF struct buf text = BUF_INIT(65536);
    char bytes[3] = { 0, 1, 2 };
    const struct bytes files[OUTPUT_FILES] = { [0] = { bytes, 3 } };

    run_init(r, (struct ulid){ { 1, 2, 3 } }, 1000000);
    r->owner = 77;
    r->replica_nodes_len = 2;
    r->replica_nodes[0] = 5;
    r->replica_nodes[1] = UINT32_MAX;
    record(&text, r);
    peer_replica_begin_message(out);
    peer_replica_add_to_message(out, r->id, PEER_REPLICA_FULL, buf_str(&text), STR("{}"),
                                STR("pay"), NULL);
    peer_replica_add_to_message(out, r->id, 0, buf_str(&text), STR(""), STR(""), files);
    peer_replica_add_to_message(out, r->id, PEER_REPLICA_GONE, buf_str(&text), STR(""), STR(""),
                                NULL);
}

TEST(records_survive_the_way)
{
    AUTO_BUF struct buf body = BUF_INIT(1 << 20);
    struct peer_replicas c;
    struct run r;
    struct err e = { 0 };

    message(&body, &r);
    assert_int_equal(peer_replica_parse(buf_str(&body), 3, &c, &e), 0);
    assert_int_equal(c.n, 3);
    for (size_t i = 0; i < 3; i++) {
        assert_int_equal(job_replica_cmp(&c.v[i].run, &r), 0);
        assert_int_equal(c.v[i].run.owner, 77);
        assert_memory_equal(c.v[i].run.replica_nodes, r.replica_nodes, sizeof r.replica_nodes);
    }
    assert_true(c.v[0].full && str_eqs(c.v[0].payload, "pay") && str_eqs(c.v[0].spec, "{}"));
    assert_true(!c.v[1].full && c.files[1].has && c.files[1].v[0].n == 3);
    assert_null(c.files[1].v[1].p);
    assert_true(c.v[2].gone);
    peer_replicas_release(&c);
    assert_int_equal(peer_replica_parse(buf_str(&body), 2, &c, &e), -E2BIG);
}

/* Every cut and every flipped byte is refused or read; nothing is read beyond the end. */
TEST(broken_messages_are_refused)
{
    AUTO_BUF struct buf body = BUF_INIT(1 << 20);
    struct peer_replicas c;
    struct run r;
    struct err e = { 0 };
    unsigned refused = 0;

    message(&body, &r);
    for (size_t n = 0; n < body.len; n++) {
        char *part = n == 0 ? NULL : mem_dup(body.data, n); /* exact: sanitizers see the end */
        int rc = peer_replica_parse((struct str){ part, n }, 8, &c, &e);
        if (rc == 0) {
            peer_replicas_release(&c);
        } else {
            assert_true(rc == -EINVAL || rc == -EBADMSG);
            refused++;
        }
        mem_free(part);
    }
    assert_true(refused >= body.len - 3);
    for (size_t at = 0; at < body.len; at++) {
        body.data[at] = (char)(body.data[at] ^ 0x80);
        if (peer_replica_parse(buf_str(&body), 8, &c, &e) == 0) {
            peer_replicas_release(&c);
        }
        body.data[at] = (char)(body.data[at] ^ 0x80);
    }
}

TEST(answers_survive_the_way)
{
    AUTO_BUF struct buf text = BUF_INIT(1 << 20);
    struct job_replica v[3] = { { .said = JOB_REPLICA_KEPT },
                                { .said = JOB_REPLICA_WANTED },
                                { .said = JOB_REPLICA_REFUSED } };
    struct peer_replica_answer *got = NULL;
    struct err e = { 0 };
    size_t n = 0;

    for (size_t i = 0; i < 3; i++) {
        run_init(&v[i].run, (struct ulid){ { (uint8_t)(i + 1) } }, 1000000);
    }
    v[2].stands = v[2].run;
    v[2].stands.epoch = 9;
    peer_replica_answer_write(&text, v, 3);
    assert_int_equal(peer_replica_answer_parse(buf_str(&text), 3, &got, &n, &e), 0);
    assert_int_equal(n, 2);
    assert_true(ulid_eq(got[0].id, v[1].run.id) && got[0].said == JOB_REPLICA_WANTED);
    assert_true(got[1].said == JOB_REPLICA_REFUSED && got[1].stands.epoch == 9);
    mem_free(got);
    assert_int_equal(peer_replica_answer_parse(buf_str(&text), 1, &got, &n, &e), -EINVAL);
    assert_int_equal(peer_replica_answer_parse(STR("{\"v\":2,\"others\":[]}"), 3, &got, &n, &e),
                     -EINVAL);
}
