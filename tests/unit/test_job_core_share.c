/* How much of the queue one job may hold (its share grows with what is free), and how many runs are
 * placed at a time. */
#include <errno.h>
#include <string.h>

#include "agent/jobs/jobs_core.h"
#include "common/insist.h"
#include "common/str.h"
#include "tests/lib/cases.h"

struct bench {
    struct job_core *c;
    struct job_effects fx;
    uint32_t next_id;
    uint32_t asked; /* the number of the run that was placed last */
    uint64_t later_ms;
    bool elsewhere; /* what all runs wait for is another node's room */
    unsigned room;  /* so many it takes */
    bool paused;    /* the job of what is submitted */
};

static void step(struct bench *b, struct job_event ev)
{
    ev.now_ms = 500000 + b->later_ms;
    ev.now_us = 1700000000000000;
    job_step(b->c, &ev, &b->fx);
}

/* Nobody has room (but for b->room): whatever is placed comes back. */
static void no_room(struct bench *b)
{
    struct ulid placed[JOB_EFFECTS_MAX];
    size_t n = 0;

    for (size_t i = 0; i < b->fx.n; i++) {
        if (b->fx.v[i].type == JOB_FX_PLACE) {
            placed[n++] = b->fx.v[i].id;
        }
    }
    for (size_t i = 0; i < n; i++) {
        b->asked = (uint32_t)placed[i].b[14] << 8 | placed[i].b[15];
        step(b, (struct job_event){ .type = b->room > 0 ? JOB_EV_PLACED : JOB_EV_NO_ROOM,
                                    .id = placed[i],
                                    .attempt = 1,
                                    .node = "other",
                                    .elsewhere = b->elsewhere });
        b->room -= b->room > 0;
        no_room(b);
    }
}

/* 0, or how it was refused. Every accepted run waits. */
static int submit(struct bench *b, const char *job)
{
    struct ulid id = { { 0 } };
    struct run r;

    b->next_id++;
    id.b[14] = (uint8_t)(b->next_id >> 8);
    id.b[15] = (uint8_t)b->next_id;
    run_init(&r, id, 1700000000000000 + b->next_id);
    run_set_text(r.job, sizeof r.job, str_of(job));
    r.revision = job[0] != '\0';
    step(b,
         (struct job_event){ .type = JOB_EV_SUBMIT, .run = &r, .token = 1, .paused = b->paused });
    struct job_effect first = b->fx.v[0];
    if (first.type == JOB_FX_ANSWER) {
        return first.status;
    }
    assert_int_equal(first.type, JOB_FX_STORE);
    step(b, (struct job_event){ .type = JOB_EV_STORED, .id = first.id, .seq = first.seq });
    no_room(b);
    return 0;
}

static size_t fill(struct bench *b, const char *job)
{
    size_t n = 0;
    int rc;

    while ((rc = submit(b, job)) == 0) {
        n++;
        assert_true(n <= 1000);
    }
    assert_true(rc == -EUSERS || rc == -ENOBUFS);
    return n;
}

TEST(a_job_leaves_room_for_others)
{
    const struct job_core_config cfg = { .max_queued = 800, .seed = 5, .k0 = 1, .k1 = 2 };
    struct bench b = { 0 };

    b.c = job_core_new(&cfg);
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    size_t noisy = fill(&b, "noisy");
    assert_in_range(noisy, 693, 707); /* seven eighths, but for the rounding */
    size_t second = fill(&b, "second");
    assert_in_range(second, 80, 90); /* seven eighths of the rest */
    for (int i = 0; i < 5; i++) {
        char name[8] = { (char)('a' + i), '\0' };
        assert_int_equal(submit(&b, name), 0);
    }
    /* The whole is a cap all the same. */
    size_t rest = 0;
    for (int i = 0; i < 26; i++) {
        char name[8] = { 'x', (char)('a' + i), '\0' };
        rest += submit(&b, name) == 0;
    }
    assert_int_equal(noisy + second + 5 + rest, 800);
    job_core_free(b.c);
}

/* In a small queue the rounding gives a job the whole of it. */
TEST(a_small_queue_is_used_up)
{
    const struct job_core_config cfg = { .max_queued = 5, .seed = 5, .k0 = 1, .k1 = 2 };
    struct bench b = { 0 };

    b.c = job_core_new(&cfg);
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    assert_int_equal(fill(&b, "one"), 5);
    job_core_free(b.c);
}

/* store.max_queued is taken from a reload; what waits beyond it stays. */
TEST(the_cap_can_change)
{
    const struct job_core_config cfg = { .max_queued = 5, .seed = 5, .k0 = 1, .k1 = 2 };
    struct bench b = { 0 };
    struct job_counts n;

    b.c = job_core_new(&cfg);
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    assert_int_equal(fill(&b, "one"), 5);
    job_core_set_max_queued(b.c, 12);
    for (int i = 0; i < 7; i++) {
        char name[8] = { (char)('a' + i), '\0' };
        assert_int_equal(submit(&b, name), 0);
    }
    assert_int_equal(submit(&b, "x"), -ENOBUFS);
    job_core_set_max_queued(b.c, 3);
    assert_int_equal(submit(&b, "x"), -ENOBUFS);
    job_core_counts(b.c, &n);
    assert_int_equal(n.queued, 12);
    job_core_free(b.c);
}

/* The runs that are being placed, the oldest first. */
struct asked {
    struct ulid ids[64];
    size_t first, n;
};

/* Those of the last step, too; how many they are. */
static size_t more_asked(const struct bench *b, struct asked *a)
{
    size_t before = a->n;

    for (size_t i = 0; i < b->fx.n; i++) {
        if (b->fx.v[i].type == JOB_FX_PLACE) {
            a->ids[a->n++] = b->fx.v[i].id;
        }
    }
    return a->n - before;
}

/* It comes back when no node has room, so its place in the queue is not free yet. */
TEST(a_run_that_is_being_placed_counts_as_queued)
{
    const struct job_core_config cfg = { .max_queued = 2, .seed = 5, .k0 = 1, .k1 = 2 };
    struct bench b = { 0 };
    struct asked a = { .n = 0 };

    b.c = job_core_new(&cfg);
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    assert_int_equal(fill(&b, "j"), 2);
    step(&b, (struct job_event){ .type = JOB_EV_CAPACITY });
    assert_int_equal(more_asked(&b, &a), 1);
    assert_int_equal(submit(&b, "other"), -ENOBUFS);
    step(&b,
         (struct job_event){ .type = JOB_EV_PLACED, .id = a.ids[0], .attempt = 1, .node = "here" });
    assert_int_equal(submit(&b, "other"), 0);
    job_core_free(b.c);
}

/* When nothing was free the runs are asked for one after the other, until there is room again. */
TEST(after_no_room_one_place_at_a_time)
{
    const struct job_core_config cfg = { .max_queued = 100, .seed = 5, .k0 = 1, .k1 = 2 };
    struct bench b = { 0 };
    static struct asked a;

    b.c = job_core_new(&cfg);
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    for (int i = 0; i < 60; i++) {
        assert_int_equal(submit(&b, "j"), 0);
    }
    step(&b, (struct job_event){ .type = JOB_EV_CAPACITY });
    assert_int_equal(more_asked(&b, &a), 1);
    /* One that hangs holds up the others for a moment only. */
    assert_int_equal(job_deadline_ms(b.c), 500000 + JOB_PLACE_SLOW_MS);
    step(&b, (struct job_event){ .type = JOB_EV_TICK });
    assert_int_equal(more_asked(&b, &a), 0);
    b.later_ms = JOB_PLACE_SLOW_MS;
    step(&b, (struct job_event){ .type = JOB_EV_TICK });
    assert_int_equal(more_asked(&b, &a), 1);
    assert_int_equal(job_deadline_ms(b.c), 500000 + 2 * JOB_PLACE_SLOW_MS);
    /* Each second one that finds room makes it one more. */
    while (a.n < 60) {
        step(&b, (struct job_event){
                     .type = JOB_EV_PLACED, .id = a.ids[a.first++], .attempt = 1, .node = "n" });
        assert_in_range(more_asked(&b, &a), a.first == 1 ? 0 : 1, 2);
    }
    struct job_counts n;
    job_core_counts(b.c, &n);
    assert_in_range(n.placing, 10, JOB_PLACING_MAX);
    job_core_free(b.c);
}

/* What is free here is not kept for a run that only a busy node can take, nor do one-offs wait for
 * each other. */
TEST(who_waits_for_another_node_holds_up_nobody)
{
    const struct job_core_config cfg = { .max_queued = 100, .seed = 5, .k0 = 1, .k1 = 2 };
    static const char *const jobs[] = { "far", "" };

    for (size_t i = 0; i < 2; i++) {
        struct bench b = { .elsewhere = true };
        b.c = job_core_new(&cfg);
        step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
        assert_int_equal(submit(&b, jobs[i]), 0);
        for (int k = 0; k < 2 * JOB_PASSED_MAX; k++) {
            step(&b, (struct job_event){ .type = JOB_EV_CAPACITY });
            no_room(&b);
            assert_int_equal(b.asked, 1);
            assert_true(job_core_oldest_us(b.c) != 0); /* it is still seen to wait */
        }
        assert_int_equal(submit(&b, ""), 0);
        step(&b, (struct job_event){ .type = JOB_EV_CAPACITY });
        no_room(&b);
        assert_int_equal(b.asked, 2);
        /* Nor do many of them. */
        for (char name[] = "a"; name[0] <= 'z'; name[0]++) {
            assert_int_equal(submit(&b, name), 0);
            assert_int_equal(b.asked, b.next_id);
            assert_int_equal(submit(&b, ""), 0);
            step(&b, (struct job_event){ .type = JOB_EV_CAPACITY });
            no_room(&b);
        }
        assert_int_equal(submit(&b, "near"), 0);
        assert_int_equal(b.asked, b.next_id);
        job_core_free(b.c);
    }
}

/* One word of it is enough for all that wait for that node. */
TEST(room_of_another_node_is_filled_at_once)
{
    enum { RUNS = 26 };
    const struct job_core_config cfg = { .max_queued = 100, .seed = 5, .k0 = 1, .k1 = 2 };

    for (int one_offs = 0; one_offs < 2; one_offs++) {
        struct bench b = { .elsewhere = true };
        b.c = job_core_new(&cfg);
        step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
        for (int i = 0; i < RUNS; i++) {
            const char name[] = { (char)('a' + i), '\0' };
            assert_int_equal(submit(&b, one_offs ? "" : name), 0);
            step(&b, (struct job_event){ .type = JOB_EV_CAPACITY });
            no_room(&b);
        }
        b.room = RUNS;
        step(&b, (struct job_event){ .type = JOB_EV_CAPACITY });
        no_room(&b);
        assert_int_equal(b.room, 0);
        job_core_free(b.c);
    }
}

/* What waits stays, and what comes in joins it; a queue that begins anew knows it, too. */
TEST(a_paused_queue)
{
    const struct job_core_config cfg = { .max_queued = 100, .seed = 5, .k0 = 1, .k1 = 2 };
    struct bench b = { .room = 1 };
    struct job_counts now;

    b.c = job_core_new(&cfg);
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    assert_int_equal(submit(&b, "j"), 0);
    step(&b, (struct job_event){ .type = JOB_EV_PAUSE, .job = "j", .paused = true });
    b.room = 100;
    b.paused = true;
    assert_int_equal(submit(&b, "j"), 0);
    assert_int_equal(submit(&b, "new"), 0);
    step(&b, (struct job_event){ .type = JOB_EV_CAPACITY });
    no_room(&b);
    job_core_counts(b.c, &now);
    assert_int_equal(now.active, 1);
    b.paused = false;
    assert_int_equal(submit(&b, "other"), 0); /* nobody else is held up */
    step(&b, (struct job_event){ .type = JOB_EV_PAUSE, .job = "j" });
    no_room(&b);
    step(&b, (struct job_event){ .type = JOB_EV_PAUSE, .job = "new" });
    no_room(&b);
    job_core_counts(b.c, &now);
    assert_int_equal(now.active, 4);
    assert_int_equal(now.queued, 0);
    job_core_free(b.c);
}
