/* When a new image is called slower, and when nothing may be said. */
#include <math.h>

#include "agent/routing/slower.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"

/* Runs of one variant: a second to start and a second for each MiB, times `factor`. */
struct runs {
    uint32_t variant;
    uint64_t image;
    unsigned count;
    double factor, mib;
    bool elsewhere; /* on another class with the same features */
};

static bool slower(uint64_t seed, const struct runs *runs, size_t len, struct route_slower *ret)
{
    struct route_learn *here = learners_new("a", "00000000000000aa", 0);
    struct route_learn *there = learners_new("b", "00000000000000bb", 0);
    struct rng rng;

    rng_init(&rng, seed);
    for (const struct runs *r = runs; r < runs + len; r++) {
        for (unsigned i = 0; i < r->count; i++) {
            const double mib = r->mib * exp(route_normal(&rng));
            struct route_observation o = learners_took(
                (uint64_t)(1e6 * r->factor * (1 + mib) * exp(0.2 * route_normal(&rng))));
            o.size_bytes = (uint64_t)(mib * 1024 * 1024);
            o.image = r->image;
            learners_pass_on(r->elsewhere ? here : there,
                             learners_observe(r->elsewhere ? there : here, "j", r->variant, &o));
        }
    }
    const bool is = route_slower_image(here, STR("j"), ret);
    route_learn_free(here);
    route_learn_free(there);
    return is;
}

TEST(a_slower_image_is_named_with_an_interval_that_holds_the_truth)
{
    const struct runs runs[] = { { 1, 11, 40, 1, 20, false }, { 2, 22, 20, 1.5, 30, false } };
    unsigned said = 0;
    unsigned held = 0;

    for (uint64_t seed = 0; seed < 100; seed++) {
        struct route_slower s;
        if (slower(seed, runs, 2, &s)) {
            assert_true(s.image == 22 && s.previous_image == 11);
            said++;
            held += s.low < 1.5 && s.high > 1.5;
        }
    }
    assert_in_range(said, 80, 100);
    assert_in_range(held, said * 9 / 10, said);
}

TEST(nothing_is_said_when_something_else_explains_the_times)
{
    const struct runs cases[][3] = {
        { { 1, 11, 40, 1, 20, false }, { 2, 22, 10, 1, 20, false } },   /* chance */
        { { 1, 11, 40, 1, 20, false }, { 2, 22, 20, 0.5, 20, false } }, /* faster */
        { { 1, 11, 40, 1, 20, false }, { 2, 22, 3, 3, 20, false } },    /* too few runs */
        { { 1, 11, 40, 1, 20, false }, { 2, 22, 20, 1, 50, false } },   /* larger payloads */
        { { 1, 11, 40, 1, 0.01, false }, { 2, 22, 5, 1, 500, false } }, /* far larger ones */
        { { 1, 11, 40, 1, 20, false }, { 2, 22, 20, 4, 20, true } },    /* a slower class */
        { { 1, 11, 40, 1, 20, false }, { 2, 11, 20, 3, 20, false } },   /* the same image */
        /* an edit after the new image */
        { { 1, 11, 40, 1, 20, false }, { 2, 22, 20, 1, 20, false }, { 3, 22, 20, 3, 20, false } },
    };

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        for (uint64_t seed = 0; seed < 50; seed++) {
            struct route_slower s;
            if (slower(seed, cases[i], 3, &s)) {
                fail_msg("case %zu, seed %u: x %.2f", i, (unsigned)seed, s.ratio);
            }
        }
    }
}
