/* What ends of runs owe: it stands and falls with the records that it is about. */
#include "tests/lib/cases.h"
#include "tests/unit/paper_store.h"

struct owed {
    struct fixture *f;
    size_t n;
    char keys[16][JOB_OWED_KEY_CAP];
    struct job_owed last;
};

static void on_owed(void *arg, int status, const struct job_owed *v, size_t n)
{
    struct owed *o = arg;

    o->n = n;
    for (size_t i = 0; i < n && i < ARRAY_LEN(o->keys); i++) {
        memcpy(o->keys[i], v[i].key, sizeof o->keys[i]);
        o->last = v[i];
    }
    on_done(o->f, status);
}

/* The keys, in their order: "a b c". */
static void assert_owed(struct fixture *f, const char *want)
{
    struct owed o = { .f = f };
    char text[256] = "";
    size_t len = 0;

    assert_int_equal(job_store_owed(f->s, NULL, on_owed, &o), 0);
    await(f, 1);
    assert_int_equal(f->status, 0);
    for (size_t i = 0; i < o.n; i++) {
        len +=
            (size_t)snprintf(text + len, sizeof text - len, "%s%s", i != 0 ? " " : "", o.keys[i]);
    }
    assert_string_equal(text, want);
}

static struct job_owed one(const char *key, const char *together)
{
    struct job_owed v = { .place = 3, .attempt = 2, .succeeded = true };

    (void)str_copy(v.key, sizeof v.key, str_of(key));
    (void)str_copy(v.together, sizeof v.together, str_of(together));
    (void)str_copy(v.job, sizeof v.job, STR("next"));
    (void)str_copy(v.prior, sizeof v.prior, STR("first"));
    v.run.b[0] = 9;
    return v;
}

static int end_run(struct fixture *f, struct run *r, const struct job_owed *v, size_t n)
{
    assert_int_equal(job_store_end_run(f->s, NULL, r, v, n, on_done, f), 0);
    await(f, 1);
    return f->status;
}

TEST(an_end_that_waits_for_others_is_written_without_them_too)
{
    struct fixture *f = make();
    struct run r[2] = { new_run(f, "first", T0), new_run(f, "first", T0) };
    const struct job_owed v[] = { one("x", "x"), one("y", "y") };

    for (size_t i = 0; i < ARRAY_LEN(r); i++) {
        assert_int_equal(accept_run(f, &r[i], ""), 0);
        finish(&r[i], RUN_SUCCEEDED, T0 + 3600 * INT64_C(1000000)); /* it has all the patience */
    }
    assert_int_equal(end_run(f, &r[0], &v[0], 1), 0);
    assert_int_equal(job_store_end_run(f->s, NULL, &r[1], &v[1], 1, on_done, f), 0);
    close_store(f); /* nor does closing lose it */
    open_store(f, (struct job_store_config){ 0 });
    f->answers = 0;
    assert_owed(f, "x y");
    unmake(f);
}

TEST(an_end_and_what_it_owes_are_one)
{
    struct fixture *f = make();
    struct run r = new_run(f, "first", T0);
    struct run next = new_run(f, "next", T0 + 100);
    const struct job_owed v[] = { one("x", "x"), one("y", "y") };
    struct owed o = { .f = f };

    struct run unknown = r;
    finish(&unknown, RUN_SUCCEEDED, T0 + 10);
    assert_int_equal(end_run(f, &unknown, v, 2), -ENOENT);
    assert_owed(f, "");
    assert_int_equal(accept_run(f, &r, ""), 0);
    finish(&r, RUN_SUCCEEDED, T0 + 10);
    assert_int_equal(end_run(f, &r, v, 2), 0);
    close_store(f);
    open_store(f, (struct job_store_config){ 0 });
    assert_owed(f, "x y");
    assert_int_equal(job_store_owed(f->s, NULL, on_owed, &o), 0);
    await(f, 1);
    assert_string_equal(o.last.together, "y");
    assert_string_equal(o.last.job, "next");
    assert_string_equal(o.last.prior, "first");
    assert_true(o.last.place == 3 && o.last.attempt == 2 && o.last.succeeded);
    assert_true(ulid_eq(o.last.run, v[1].run));
    /* A run with this key takes it with it, when it comes after another. */
    next.trigger = RUN_TRIGGER_API;
    assert_int_equal(accept_run(f, &next, "x"), 0);
    assert_owed(f, "x y");
    next = new_run(f, "next", T0 + 200);
    next.trigger = RUN_TRIGGER_AFTER;
    assert_int_equal(accept_run(f, &next, "y"), 0);
    assert_owed(f, "x");
    unmake(f);
}

TEST(what_is_waited_for_together_goes_together)
{
    struct fixture *f = make();
    const struct job_owed v[] = { one("a1", "ab"), one("c1", "c1"), one("b1", "ab"),
                                  one("a2", "ab"), one("d1", "cd") };
    struct run next = new_run(f, "next", T0);

    assert_int_equal(job_store_owe(f->s, JOB_OWED_KEY, STR("none"), v, ARRAY_LEN(v)), 0);
    assert_owed(f, "a1 c1 b1 a2 d1");
    next.trigger = RUN_TRIGGER_AFTER;
    assert_int_equal(accept_run(f, &next, "b1"), 0);
    assert_owed(f, "c1 a2 d1"); /* a2 is of the next round */
    assert_int_equal(job_store_owe(f->s, JOB_OWED_UNTIL, STR("none"), NULL, 0), 0);
    assert_int_equal(job_store_owe(f->s, JOB_OWED_KEY, STR("c1"), v, 1), 0);
    assert_owed(f, "a2 d1 a1");
    assert_int_equal(job_store_owe(f->s, JOB_OWED_TOGETHER, STR("ab"), NULL, 0), 0);
    assert_owed(f, "d1");
    /* Owed again: once, and the newest. */
    assert_int_equal(job_store_owe(f->s, JOB_OWED_KEY, STR("none"), v, ARRAY_LEN(v)), 0);
    assert_int_equal(job_store_owe(f->s, JOB_OWED_KEY, STR("none"), v, 1), 0);
    assert_owed(f, "c1 b1 a2 d1 a1");
    unmake(f);
}
