/* What a node concludes about an owner from gossip and from that owner's messages. */
#include "agent/cluster/fitness.h"
#include "agent/runs/replicas/contact.h"
#include "tests/lib/cases.h"

enum { NOW = 10000000, HOUR = 3600000 };

static const struct contact_observer observer = { .now_ms = NOW,
                                                  .started_ms = 1,
                                                  .retention_ms = HOUR };

TEST(an_owner_is_classified_by_its_last_contact)
{
    const struct {
        struct contact contact;
        bool has_attempt;
        enum ownership_owner expected;
    } cases[] = {
        { { .state = CONTACT_REACHABLE }, false, OWNERSHIP_OWNER_PRESENT },
        { { .state = CONTACT_HIDDEN }, false, OWNERSHIP_OWNER_PRESENT },
        { { CONTACT_REACHABLE, .unfit_ms = NOW - 1 }, false, OWNERSHIP_OWNER_PRESENT },
        { { CONTACT_REACHABLE, .unfit_ms = NOW - FITNESS_FAILOVER_MS },
          true,
          OWNERSHIP_OWNER_PRESENT },
        { { CONTACT_REACHABLE, .unfit_ms = NOW - FITNESS_FAILOVER_MS },
          false,
          OWNERSHIP_OWNER_GONE },
        { { CONTACT_HIDDEN, .unfit_ms = NOW - FITNESS_FAILOVER_MS }, true, OWNERSHIP_OWNER_GONE },
        { { CONTACT_DEAD, NOW - 100, .heard_ms = NOW - 50 }, true, OWNERSHIP_OWNER_RETURNING },
        { { CONTACT_DEAD, NOW - 100, .heard_ms = NOW - 200 }, true, OWNERSHIP_OWNER_GONE },
        { { CONTACT_DEAD, .gone_ms = NOW - 100 }, true, OWNERSHIP_OWNER_GONE },
        { { CONTACT_DEAD, NOW - HOUR - 1, .heard_ms = 1 }, true, OWNERSHIP_OWNER_GIVEN_UP },
        { { .state = CONTACT_UNKNOWN }, true, OWNERSHIP_OWNER_GIVEN_UP },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_int_equal(contact_classify_owner(&cases[i].contact, &observer, cases[i].has_attempt),
                         cases[i].expected);
    }
}

TEST(an_old_replica_expires_unless_its_owner_has_confirmed_it)
{
    const struct contact unheard = { .state = CONTACT_DEAD };
    const struct contact heard = { CONTACT_DEAD, .reported_ms = NOW - HOUR };

    assert_false(contact_is_replica_expired(&unheard, &observer, HOUR));
    assert_true(contact_is_replica_expired(&unheard, &observer, HOUR + 1));
    assert_false(contact_is_replica_expired(&heard, &observer, HOUR + 1));
}

TEST(a_silence_is_long_only_without_a_pause)
{
    struct contact c = { .state = CONTACT_REACHABLE };
    uint64_t now = NOW;

    for (; now < NOW + OWNERSHIP_PATIENCE_MS; now += 1000) {
        assert_int_equal(contact_note_silence(&c, now), OWNERSHIP_NEW_SILENCE);
    }
    assert_int_equal(contact_note_silence(&c, now), OWNERSHIP_LONG_SILENCE);
    assert_int_equal(contact_note_silence(&c, now + HOUR), OWNERSHIP_NEW_SILENCE);
}
