#include "agent/cluster/fitness.h"

#include "common/insist.h"

const char *fitness_get_state_name(enum fitness f)
{
    if (fitness_is_unfit(f)) {
        return "unfit";
    }
    return f == FITNESS_ACTIVE ? "active" : "catching_up";
}

const char *fitness_get_reason_name(enum fitness f)
{
    static const char *const names[] = { [FITNESS_DISK] = "disk",
                                         [FITNESS_CLOCK] = "clock",
                                         [FITNESS_UNREACHABLE] = "unreachable",
                                         [FITNESS_REFUSED] = "refused",
                                         [FITNESS_CRASHING] = "crashing" };

    REQUIRE(f <= FITNESS_CRASHING);
    return names[f];
}

/* ---- the state ---- */

void fitness_init(struct fitness_core *c, uint64_t now_ms)
{
    *c = (struct fitness_core){
        .state = FITNESS_CATCHING_UP, .state_ms = now_ms, .fault_ms = now_ms, .away_ms = now_ms
    };
}

static bool has_caught_up(const struct fitness_core *c, const struct fitness_input *in)
{
    REQUIRE(in->compared <= in->awaited);
    if (!in->is_loaded || in->may_be_cut_off) {
        return false;
    }
    const uint64_t waited_ms = in->now_ms - c->state_ms;
    if (waited_ms >= in->alone_after_ms) {
        return true;
    }
    if (in->is_runner) {
        return in->are_runs_compared && in->compared_active;
    }
    if (in->awaited == 0) {
        return !in->may_find_members || waited_ms >= FITNESS_SEARCH_MS;
    }
    const bool has_majority = 2 * (in->compared + 1) > in->awaited + 1;
    return in->are_runs_compared && (in->compared_active || has_majority);
}

static enum fitness choose_next_state(const struct fitness_core *c, const struct fitness_input *in)
{
    const bool yields = c->fault != FITNESS_ACTIVE && in->has_stand_in;
    const uint64_t stable_ms = in->now_ms - c->fault_ms;

    if (c->fault == FITNESS_REFUSED || (yields && stable_ms >= FITNESS_YIELD_MS)) {
        return c->fault;
    }
    if (fitness_is_unfit(c->state)) {
        return in->has_stand_in && stable_ms < FITNESS_RETURN_MS ? c->state : FITNESS_CATCHING_UP;
    }
    if (in->was_away) {
        return FITNESS_CATCHING_UP;
    }
    if (c->state == FITNESS_CATCHING_UP && !yields && has_caught_up(c, in)) {
        return FITNESS_ACTIVE;
    }
    return c->state;
}

bool fitness_advance_state(struct fitness_core *c, const struct fitness_input *in)
{
    REQUIRE(in->fault != FITNESS_CATCHING_UP && in->now_ms >= c->state_ms);
    if (in->fault != c->fault) {
        c->fault = in->fault;
        c->fault_ms = in->now_ms;
    }
    if (in->has_rejoined && c->state == FITNESS_CATCHING_UP) {
        c->state_ms = in->now_ms;
    }
    const enum fitness next = choose_next_state(c, in);
    const bool has_changed = next != c->state;
    const bool begins = next == FITNESS_CATCHING_UP && (has_changed || in->was_away);
    if (has_changed) {
        c->state = next;
        c->state_ms = in->now_ms;
    }
    if (begins) {
        c->away_ms = in->now_ms;
    }
    return has_changed || begins;
}

/* ---- clocks ---- */

bool fitness_is_clock_skewed(int64_t difference_ms)
{
    return difference_ms > FITNESS_SKEW_MS || difference_ms < -FITNESS_SKEW_MS;
}

static bool is_clock_more_reliable(const struct fitness_clock *a, const struct fitness_clock *b)
{
    enum { PRECISION_MS = 1000 }; /* set_ms depends on a round trip, which each node measures */

    if (a->is_synchronised != b->is_synchronised) {
        return a->is_synchronised;
    }
    if (a->is_outvoted != b->is_outvoted) {
        return b->is_outvoted;
    }
    if ((a->set_ms - b->set_ms) / PRECISION_MS != 0) {
        return a->set_ms < b->set_ms;
    }
    return a->id < b->id;
}

const struct fitness_clock *fitness_pick_trusted_clock(const struct fitness_clock *v, size_t len)
{
    const struct fitness_clock *best = v;
    size_t most = 0;

    REQUIRE(len != 0);
    for (size_t i = 0; i < len; i++) {
        size_t agreeing = 0;
        for (size_t k = 0; k < len; k++) {
            agreeing += !fitness_is_clock_skewed(v[i].ahead_ms - v[k].ahead_ms);
        }
        if (agreeing > most || (agreeing == most && is_clock_more_reliable(&v[i], best))) {
            most = agreeing;
            best = &v[i];
        }
    }
    return best;
}

/* ---- requests that fail ---- */

static uint64_t score_broken_links(uint32_t id, const struct fitness_break *v, size_t len)
{
    uint64_t outgoing = 0;
    uint64_t incoming = 0;
    uint64_t is_cut_off = 0;

    for (size_t i = 0; i < len; i++) {
        outgoing += v[i].from == id;
        incoming += v[i].to == id;
        is_cut_off |= v[i].to == id && v[i].is_to_cut_off;
    }
    return (outgoing + incoming) << 48 | is_cut_off << 47 | incoming << 32 | id;
}

bool fitness_is_node_unreachable(uint32_t id, const struct fitness_break *v, size_t len)
{
    REQUIRE(len <= INT16_MAX);
    const uint64_t own = score_broken_links(id, v, len);

    for (size_t i = 0; i < len; i++) {
        if ((v[i].from == id && score_broken_links(v[i].to, v, len) < own) ||
            (v[i].to == id && score_broken_links(v[i].from, v, len) < own)) {
            return true;
        }
    }
    return false;
}
