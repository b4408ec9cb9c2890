/* How many rows a learner keeps, and which go. */
#include <errno.h>

#include "agent/routing/learn.h"
#include "tests/lib/cases.h"

static const struct route_observation second = { .elapsed_us = 1000000, .cpu_us = 1000000 };

static struct route_learn *learner(const char *node, size_t rows_max)
{
    const struct route_learn_config cfg = { .node = node, .class_id = "c", .rows_max = rows_max };
    struct route_learn *l = route_learn_new(&cfg);

    return l;
}

/* A run of the job has ended on l's node. */
static const struct route_row *observe(struct route_learn *l, const char *job)
{
    const struct route_row *row;

    assert_int_equal(route_learn_observe(l, str_of(job), 1, &second, &row), 0);
    return row;
}

TEST(rows_of_this_node_have_a_cap)
{
    struct route_learn *l = learner("a", 2);
    const struct route_row *row;
    struct str name;

    (void)observe(l, "one");
    (void)observe(l, "two");
    assert_int_equal(route_learn_observe(l, STR("three"), 1, &second, &row), -ENOBUFS);
    (void)observe(l, "two");
    assert_int_equal(route_learn_rows(l), 2);
    assert_true(route_learn_next(l, STR(""), &name) && str_eqs(name, "one"));
    assert_true(route_learn_next(l, name, &name) && str_eqs(name, "two"));
    assert_false(route_learn_next(l, name, &name));
    route_learn_free(l);
}

/* A large cluster knows more jobs than that, and new ones come all the time. */
TEST(old_rows_of_others_make_room)
{
    struct route_learn *other = learner("b", 0);
    struct route_learn *l = learner("a", 4);
    AUTO_BUF struct buf value = BUF_INIT(ROUTE_VALUE_MAX);
    char key[ROUTE_KEY_MAX];
    char name[] = "j0";
    struct str found;

    (void)observe(l, "own");
    for (; name[1] <= '9'; name[1]++) {
        const struct route_row *row = observe(other, name);
        buf_reset(&value);
        route_row_encode(row, &value);
        const struct str k = { key, route_row_key(row, key) };
        assert_int_equal(route_learn_put(l, k, buf_str(&value), NULL), 0);
    }
    (void)observe(l, "new");
    assert_int_equal(route_learn_rows(l), 4);
    assert_non_null(route_learn_own(l, STR("own"), 1));
    assert_true(route_learn_next(l, STR("j"), &found) && str_eqs(found, "j8"));
    route_learn_free(other);
    route_learn_free(l);
}
