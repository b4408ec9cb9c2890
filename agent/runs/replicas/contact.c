#include "agent/runs/replicas/contact.h"

#include "agent/cluster/fitness.h"

uint64_t contact_get_failure_time_ms(const struct contact *c)
{
    return c->state >= CONTACT_FOREIGN ? c->unfit_ms : c->gone_ms;
}

uint64_t contact_get_failover_time_ms(const struct contact *c)
{
    if (c->state >= CONTACT_FOREIGN) {
        return c->unfit_ms + FITNESS_FAILOVER_MS;
    }
    return c->gone_ms + (c->state == CONTACT_LEFT ? CONTACT_LEFT_MS : 0);
}

bool contact_does_node_keep_runs(const struct contact *c, uint64_t now_ms)
{
    return c->state >= CONTACT_HIDDEN &&
           (c->unfit_ms == 0 || now_ms < contact_get_failover_time_ms(c));
}

bool contact_has_node_returned(const struct contact *c, uint64_t now_ms)
{
    return c->state < CONTACT_FOREIGN && c->heard_ms > c->gone_ms &&
           now_ms - c->heard_ms < CONTACT_HEARD_MS;
}

bool contact_may_node_be_restarting(const struct contact *c, uint64_t now_ms)
{
    return contact_has_node_returned(c, now_ms) ||
           (c->state == CONTACT_LEFT && now_ms < contact_get_failover_time_ms(c));
}

enum ownership_owner contact_classify_owner(const struct contact *c,
                                            const struct contact_observer *o, bool has_attempt)
{
    const uint64_t away_ms = o->now_ms - (c->gone_ms != 0 ? c->gone_ms : o->started_ms);

    /* An owner with a wrong clock or a full disk still records the ends of its attempts. */
    if (contact_does_node_keep_runs(c, o->now_ms) ||
        (c->state == CONTACT_REACHABLE && has_attempt)) {
        return OWNERSHIP_OWNER_PRESENT;
    }
    if (contact_has_node_returned(c, o->now_ms)) {
        return OWNERSHIP_OWNER_RETURNING;
    }
    if (c->state < CONTACT_HIDDEN && (away_ms > o->retention_ms || away_ms > CONTACT_GIVE_UP_MS)) {
        return OWNERSHIP_OWNER_GIVEN_UP;
    }
    return OWNERSHIP_OWNER_GONE;
}

bool contact_is_replica_expired(const struct contact *c, const struct contact_observer *o,
                                int64_t age_ms)
{
    return age_ms > (int64_t)o->retention_ms &&
           (c->reported_ms == 0 ||
            o->now_ms - c->reported_ms > o->retention_ms + 2 * (uint64_t)CONTACT_ASK_MS);
}

enum ownership_silence contact_note_silence(struct contact *c, uint64_t now_ms)
{
    if (c->silent_last_ms == 0 || now_ms - c->silent_last_ms > OWNERSHIP_PATIENCE_MS) {
        c->silent_since_ms = now_ms;
    }
    c->silent_last_ms = now_ms;
    return now_ms - c->silent_since_ms < OWNERSHIP_PATIENCE_MS ? OWNERSHIP_NEW_SILENCE
                                                               : OWNERSHIP_LONG_SILENCE;
}
