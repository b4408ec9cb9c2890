#include "tests/sim/route_sim_memory.h"

#include <math.h>
#include <stdio.h>

#include "agent/routing/size.h"
#include "common/insist.h"

static const double mib = 1024.0 * 1024.0;

void rsim_memory_init(struct rsim_memory *m)
{
    const struct route_learn_config cfg = { .node = "n", .class_id = "c" };

    *m = (struct rsim_memory){ .runs = 0 };
    m->learn = route_learn_new(&cfg);
}

void rsim_memory_release(struct rsim_memory *m)
{
    m->learn = route_learn_free(m->learn);
}

void rsim_memory_run(struct rsim_memory *m, const char *job, double size_bytes, double seconds,
                     double need_bytes)
{
    const struct route_size_ask ask = { .size_bytes = (uint64_t)size_bytes };
    const struct route_observation o = { .size_bytes = ask.size_bytes,
                                         .elapsed_us = (uint64_t)(seconds * 1e6),
                                         .memory_need_bytes = (uint64_t)need_bytes };
    const struct route_row *row;
    struct route_totals known;
    struct route_size size;

    route_size_decide(route_learn_totals(m->learn, str_of(job), 1, &known) ? &known : NULL, &ask,
                      &size);
    INSIST(route_learn_observe(m->learn, str_of(job), 1, &o, &row) == 0);
    m->runs++;
    m->above += o.memory_need_bytes > size.reserve_bytes;
    m->needed += need_bytes * seconds;
    m->held += fmax(need_bytes, (double)size.reserve_bytes) * seconds;
}

void rsim_memory_draw(struct rsim_memory *m, unsigned jobs, unsigned each, double base_mib,
                      double per_byte)
{
    struct rng rng;
    char name[16];

    rng_init(&rng, 1);
    for (unsigned i = 0; i < jobs * each; i++) {
        const double size = 20 * mib * route_exp(1.17 * route_normal(&rng));
        const double need =
            (base_mib * mib + per_byte * size) * route_exp(0.05 * route_normal(&rng));
        (void)snprintf(name, sizeof name, "job%u", i / each);
        rsim_memory_run(m, name, size, 0.1 + size / 2e7, need);
    }
}

double rsim_memory_slack(const struct rsim_memory *m)
{
    return 1 - m->needed / m->held;
}
