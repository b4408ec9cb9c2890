/*
 * A model of three requests with one key, at three nodes and with three revisions of the job. It
 * calls the product's verdicts (agent/jobs/claim.h). Requests ask the arbiters in any order, a node
 * crashes and returns, and the drops of lost claims are late or lost.
 */
#include "agent/jobs/claim.h"
#include "agent/jobs/replica.h"
#include "tests/lib/cases.h"
#include "tests/lib/explorer.h"

enum { REQUESTS = 3, ARBITERS = 3, QUORUM = 2, ALL = (1 << ARBITERS) - 1 };
enum { RENEWALS_MAX = 2 };

enum variant { PRODUCT, NEW_ID, BLIND_RENEWAL, RENEWAL_NEEDS_ALL };
enum phase { ASKING, SEARCHING, MISSED, CREATED, OVER };

struct claim {
    uint8_t id, at; /* id 0: none */
};

struct request {
    struct claim own, theirs;
    uint8_t seen, instead_of;
    uint8_t phase, asked, granted, is_opposed;
    uint8_t is_down, has_crashed;
    struct claim dropped;
    uint8_t drops; /* the arbiters to which a drop is on its way */
};

struct state {
    struct claim arbiters[ARBITERS];
    struct request requests[REQUESTS];
    uint8_t renewals;
};

static struct ulid make_id(uint8_t id)
{
    return (struct ulid){ .b[15] = id };
}

static struct job_claim make_request(enum job_claim_how how, struct claim own, struct claim had)
{
    return (struct job_claim){ .how = how,
                               .run = make_id(own.id),
                               .at_us = own.at,
                               .is_known = had.id != 0,
                               .known = make_id(had.id),
                               .known_us = had.at };
}

static void lose(struct request *r, bool drops)
{
    r->phase = SEARCHING;
    if (drops) {
        r->drops = r->granted;
        r->dropped = r->own;
    }
    r->asked = r->granted = r->is_opposed = r->seen = 0;
    r->dropped = r->drops != 0 ? r->dropped : (struct claim){};
}

static void ask(struct state *s, struct request *r, int arbiter, enum variant variant)
{
    const struct claim had = s->arbiters[arbiter];
    const struct job_claim known = { .run = make_id(had.id), .at_us = had.at };
    struct job_claim own = make_request(JOB_CLAIM_ASK, r->own, had);
    const bool counts = had.id != 0 && had.id != r->instead_of;
    const enum job_claim_vote vote = job_claim_judge_vote(&own, r->seen, counts ? &known : NULL);

    own.instead_of = make_id(r->instead_of);
    r->asked |= 1 << arbiter;
    if (job_claim_is_granted(&own)) {
        s->arbiters[arbiter] = (struct claim){ r->own.id, (uint8_t)job_claim_get_stored_us(&own) };
        r->granted |= 1 << arbiter;
    }
    if (vote == JOB_CLAIM_UNOPPOSED || (vote == JOB_CLAIM_RENEWED && variant == BLIND_RENEWAL)) {
        return;
    }
    r->theirs = had;
    if (vote == JOB_CLAIM_CONTESTED && variant != RENEWAL_NEEDS_ALL) {
        r->is_opposed = true;
    } else {
        lose(r, vote != JOB_CLAIM_RENEWED);
    }
}

/* Does a live node show the run, or say that it is accepting the run? */
static bool is_run_in_sight(const struct state *s, uint8_t id)
{
    for (const struct request *r = s->requests; r < s->requests + REQUESTS; r++) {
        if (!r->is_down && r->own.id == id && (r->phase == ASKING || r->phase == CREATED)) {
            return true;
        }
    }
    return false;
}

static void renew(struct state *s, int i, enum variant variant)
{
    struct request *r = &s->requests[i];

    r->phase = ASKING;
    if (variant == NEW_ID) {
        r->instead_of = r->theirs.id;
        return;
    }
    r->seen = r->own.id == r->theirs.id && r->own.at > r->theirs.at ? r->own.at : r->theirs.at;
    r->own = (struct claim){ r->theirs.id, (uint8_t)((r->seen / REQUESTS + 1) * REQUESTS + i) };
}

static struct run make_creation(const struct state *s, int i)
{
    const struct request *r = &s->requests[i];

    return (struct run){ .id = make_id(r->own.id),
                         .state = RUN_QUEUED,
                         .attempt = 1,
                         .epoch = r->seen == r->own.at ? 1 : 2,
                         .owner = (uint32_t)i + 1,
                         .revision = (uint32_t)i + 1,
                         .payload_bytes = 1,
                         .payload_checksum = (uint32_t)i + 1 };
}

static void check_pair(struct explorer *e, const struct state *s, int i, int k)
{
    struct run have = make_creation(s, i);
    const struct run come = make_creation(s, k);

    explorer_require(e, ulid_eq(have.id, come.id), "a key names one id");
    explorer_require(e, s->requests[i].has_crashed || s->requests[k].has_crashed,
                     "a run is created again only if it is out of sight");
    if (ulid_eq(have.id, come.id)) {
        explorer_require(e, run_has_other_document(&have, &come),
                         "the winner's document and payload replace the loser's");
        (void)job_replica_join(&have, &come);
        explorer_require(e, have.payload_checksum == have.revision && have.owner == have.revision,
                         "record and payload come from one creation");
    }
}

/* Asking either of two arbiters with the same history leads to like states. */
static bool is_like_previous(const struct state *s, int a)
{
    if (a == 0 || memcmp(&s->arbiters[a], &s->arbiters[a - 1], sizeof(struct claim)) != 0) {
        return false;
    }
    for (const struct request *r = s->requests; r < s->requests + REQUESTS; r++) {
        const int differs = (r->asked ^ r->asked << 1) | (r->granted ^ r->granted << 1) |
                            (r->drops ^ r->drops << 1);
        if ((differs & 1 << a) != 0) {
            return false;
        }
    }
    return true;
}

static void expand_request(struct explorer *e, const struct state *s, int i, enum variant variant)
{
    const struct request *r = &s->requests[i];
    const bool has_quorum = __builtin_popcount(r->granted) >= QUORUM;
    struct state next;

    for (int a = 0; a < ARBITERS && r->phase == ASKING; a++) {
        if ((r->asked & 1 << a) == 0 && !is_like_previous(s, a)) {
            next = *s;
            ask(&next, &next.requests[i], a, variant);
            explorer_offer(e, &next, "ask", 10 * i + a);
        }
    }
    next = *s;
    if (r->phase == ASKING && has_quorum) {
        next.requests[i] = (struct request){ .own = r->own,
                                             .seen = r->seen,
                                             .phase = CREATED,
                                             .drops = r->drops,
                                             .dropped = r->dropped };
        explorer_offer(e, &next, "create", i);
    } else if (r->phase == ASKING && r->asked == ALL && r->is_opposed) {
        lose(&next.requests[i], true);
        explorer_offer(e, &next, "lose", i);
    } else if (r->phase == SEARCHING && !is_run_in_sight(s, r->theirs.id) &&
               s->renewals < RENEWALS_MAX) {
        next.renewals++;
        next.requests[i].phase = MISSED;
        explorer_offer(e, &next, "miss", i);
    } else if (r->phase == MISSED) {
        renew(&next, i, variant);
        explorer_offer(e, &next, "renew", i);
    }
}

static void expand_faults(struct explorer *e, const struct state *s, int i)
{
    const struct request *r = &s->requests[i];
    struct state next = *s;

    if (r->is_down && r->phase == CREATED) {
        next.requests[i].is_down = false;
        explorer_offer(e, &next, "return", i);
    } else if (i == 0 && !r->has_crashed) { /* the requests are alike */
        if (r->phase != CREATED) {
            next.requests[i] =
                (struct request){ .phase = OVER, .drops = r->drops, .dropped = r->dropped };
        }
        next.requests[i].is_down = next.requests[i].has_crashed = true;
        explorer_offer(e, &next, "crash", i);
    }
    for (int a = 0; a < ARBITERS; a++) {
        if ((r->drops & 1 << a) != 0) {
            next = *s;
            next.requests[i].drops &= (uint8_t) ~(1 << a);
            const struct job_claim drop = make_request(JOB_CLAIM_DROP, r->dropped, s->arbiters[a]);
            if (job_claim_is_granted(&drop)) {
                next.arbiters[a] = (struct claim){};
            }
            if (next.requests[i].drops == 0) {
                next.requests[i].dropped = (struct claim){};
            }
            explorer_offer(e, &next, "drop", 10 * i + a);
        }
    }
}

static void expand(struct explorer *e, const void *state, void *variant)
{
    const struct state *s = state;

    for (int i = 0; i < REQUESTS; i++) {
        for (int k = 0; k < REQUESTS && s->requests[i].phase == CREATED; k++) {
            if (k != i && s->requests[k].phase == CREATED) {
                check_pair(e, s, i, k);
            }
        }
        if (i != 2 || s->requests[1].asked != 0 || s->requests[1].phase != ASKING ||
            s->renewals != 0) { /* of two like requests, the first begins */
            expand_request(e, s, i, *(enum variant *)variant);
        }
        expand_faults(e, s, i);
    }
}

static struct exploration explore_variant(enum variant variant)
{
    struct state first = {};

    for (uint8_t i = 0; i < (uint8_t)REQUESTS; i++) {
        first.requests[i] = (struct request){ .own = { i + 1, i }, .seen = i };
    }
    const struct exploration result = explore(&first, sizeof first, expand, &variant);
    print_message("%zu states; %s\n", result.states, result.trace);
    return result;
}

TEST(a_key_names_one_id_whose_creations_merge_whole)
{
    const struct exploration result = explore_variant(PRODUCT);

    assert_string_equal(result.broken_law != NULL ? result.broken_law : "", "");
}

TEST(the_model_refutes_a_new_id_for_a_run_that_is_gone)
{
    assert_string_equal(explore_variant(NEW_ID).broken_law, "a key names one id");
}

TEST(the_model_refutes_a_renewal_that_ignores_other_renewals)
{
    assert_string_equal(explore_variant(BLIND_RENEWAL).broken_law,
                        "a run is created again only if it is out of sight");
}

TEST(the_model_refutes_a_renewal_that_one_arbiter_can_overrule)
{
    assert_string_equal(explore_variant(RENEWAL_NEEDS_ALL).broken_law, "a key names one id");
}
