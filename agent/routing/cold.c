/* Fits and evaluates a node's line of cold start time over image size (cold.h). */
#include "agent/routing/cold.h"

#include <math.h>

static const double mib = 1024 * 1024;
static const double decay = 0.95; /* roughly the last twenty measurements count */
/* The default line enters the fit as two made-up points, at the sizes in guess_mib. Each starts
 * with the weight guess_first and decays like a measurement. The weight guess_rest remains, which
 * keeps the line determined if all images have the same size. */
static const double guess_first = 0.5;
static const double guess_rest = 0.02;
static const double guess_mib[] = { 1, 64 };

struct route_cold_line route_cold_guess(enum route_cold_kind kind)
{
    return kind == ROUTE_COLD_HERE ? (struct route_cold_line){ .base_us = 50000, .mib_us = 5000 }
                                   : (struct route_cold_line){ .base_us = 100000, .mib_us = 10000 };
}

uint64_t route_cold_us(const struct route_cold_line *l, uint64_t bytes)
{
    double size = (double)(bytes != 0 ? bytes : ROUTE_COLD_TYPICAL) / mib;
    double us = (double)l->base_us + (double)l->mib_us * size;

    return us < (double)INT64_MAX ? (uint64_t)llround(us) : (uint64_t)INT64_MAX;
}

static uint32_t as_us(double seconds, uint32_t most)
{
    double us = seconds * 1e6;

    return us <= 0 ? 0 : us < (double)most ? (uint32_t)llround(us) : most;
}

struct route_cold_line route_cold_fit(const struct route_cold *c, enum route_cold_kind kind)
{
    const struct route_cold_line guess = route_cold_guess(kind);
    struct route_cold s = *c;
    /* The factor in parentheses is decay^runs, since n = (1 - decay^runs) / (1 - decay). */
    double guess_weight = guess_first * (1 - c->n * (1 - decay));

    guess_weight = guess_weight > guess_rest ? guess_weight : guess_rest;
    if (c->runs == 0) {
        return guess;
    }
    for (unsigned i = 0; i < sizeof guess_mib / sizeof guess_mib[0]; i++) {
        double x = guess_mib[i];
        double y = ((double)guess.base_us + (double)guess.mib_us * x) / 1e6;
        s.n += guess_weight;
        s.x += guess_weight * x;
        s.y += guess_weight * y;
        s.xx += guess_weight * x * x;
        s.xy += guess_weight * x * y;
    }
    double slope = (s.n * s.xy - s.x * s.y) / (s.n * s.xx - s.x * s.x);
    slope = slope > 0 ? slope : 0;
    double base = (s.y - slope * s.x) / s.n;
    if (base < 0) { /* a negative start time: use the best line through (0, 0) instead */
        base = 0;
        slope = s.xy / s.xx;
    }
    return (struct route_cold_line){ .base_us = as_us(base, ROUTE_COLD_BASE_MAX_US),
                                     .mib_us = as_us(slope, ROUTE_COLD_MIB_MAX_US),
                                     .runs = c->runs };
}

void route_cold_add(struct route_cold *c, enum route_cold_kind kind, uint64_t bytes, uint64_t us)
{
    const struct route_cold_line now = route_cold_fit(c, kind);
    double x = (double)bytes / mib;
    double most = (double)route_cold_us(&now, bytes != 0 ? bytes : 1) * ROUTE_COLD_CLIP;
    double y = ((double)us < most ? (double)us : most) / 1e6;

    c->n = decay * c->n + 1;
    c->x = decay * c->x + x;
    c->y = decay * c->y + y;
    c->xx = decay * c->xx + x * x;
    c->xy = decay * c->xy + x * y;
    c->runs += c->runs < ROUTE_COLD_RUNS_MAX;
}
