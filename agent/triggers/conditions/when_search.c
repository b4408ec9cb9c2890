/*
 * Finds a text in a text, 16 positions at a time. Eight bytes of the wanted text select the
 * positions that are compared in full. memmem() takes several times as long for short texts, and
 * has inputs on which it compares at every position without the budget knowing.
 */
#include <string.h>

#include "agent/triggers/conditions/when_internal.h"

enum { LANES = 16, PROBES = 8 };

typedef unsigned char lanes __attribute__((vector_size(LANES)));

struct search {
    struct str text, wanted;
    size_t probes[PROBES]; /* offsets into `wanted` */
    size_t misses;
    int64_t spare; /* what comparisons in full may still cost before the budget is charged */
    int64_t *budget;
};

static lanes compare_lanes(const struct search *s, size_t at, size_t probe)
{
    lanes v;

    memcpy(&v, s->text.p + at + probe, sizeof v);
    return (lanes)(v == (unsigned char)s->wanted.p[probe]);
}

static inline lanes apply_four_probes(const struct search *s, size_t at, const size_t *probes)
{
    return compare_lanes(s, at, probes[0]) & compare_lanes(s, at, probes[1]) &
           compare_lanes(s, at, probes[2]) & compare_lanes(s, at, probes[3]);
}

static bool has_any_lane(lanes v)
{
    uint64_t halves[2];

    memcpy(halves, &v, sizeof halves);
    return (halves[0] | halves[1]) != 0;
}

/* Compares in full at one position. The byte that differs becomes a probe, so that a text which
 * repeats itself does not pass the probes again and again. */
static bool is_match_at(struct search *s, size_t at)
{
    size_t same = 0;

    while (same < s->wanted.n && s->text.p[at + same] == s->wanted.p[same]) {
        same++;
    }
    if (same == s->wanted.n) {
        return true;
    }
    s->probes[s->misses++ % PROBES] = same;
    s->spare -= (int64_t)(2 * TRIGGER_WHEN_STEP + 4 * same);
    if (s->spare < 0) {
        *s->budget += s->spare;
        s->spare = 0;
    }
    return false;
}

/* Returns the first block of LANES positions from `at` on in which a position passes the probes,
 * with those positions in *ret; or else the start of the last positions, too few for a block. */
static size_t skip_blocks(const struct search *s, size_t at, size_t positions, lanes *ret)
{
    for (; at + LANES <= positions; at += LANES) {
        lanes passed = apply_four_probes(s, at, s->probes);
        if (has_any_lane(passed) &&
            has_any_lane(passed &= apply_four_probes(s, at, s->probes + 4))) {
            *ret = passed;
            return at;
        }
    }
    *ret = ~(lanes){ 0 };
    return at;
}

bool trigger_search_text(struct str text, struct str wanted, int64_t *budget)
{
    if (wanted.n == 0 || wanted.n > text.n) {
        return wanted.n == 0;
    }
    const size_t positions = text.n - wanted.n + 1;
    struct search s = { .text = text,
                        .wanted = wanted,
                        .probes = { 0, wanted.n / 3, wanted.n * 2 / 3, wanted.n - 1 },
                        .spare = (int64_t)(text.n / 2) + 2 * LANES * TRIGGER_WHEN_STEP,
                        .budget = budget };

    for (size_t at = 0; at < positions && *budget >= 0; at += LANES) {
        lanes passed;
        at = skip_blocks(&s, at, positions, &passed);
        for (size_t i = 0; i < LANES && at + i < positions && *budget >= 0; i++) {
            if (passed[i] != 0 && is_match_at(&s, at + i)) {
                return true;
            }
        }
    }
    return false;
}
