/* Decides which waiting entry gets a permit. Entries are judged in the order of their ranks. An
 * entry that cannot have a permit is parked at the first counter that refuses it, and costs no work
 * until that counter changes. Entries of a later rank cannot overtake it at that counter. */
#include "agent/lease/lease_internal.h"
#include "common/code_probe.h"
#include "common/insist.h"

enum { SAME_TIME_MS = 50 }; /* a member is not told if its expected wait grows by less than this */

void lease_enqueue_permit_request(struct lease *l, struct lease_entry *e, uint64_t rank)
{
    struct lease_counter *job = e->permit->counters[LEASE_PER_JOB];

    if ((e->ask_flags & LEASE_YIELDS) != 0 && job != NULL) {
        job->yields_to_ms = l->now_ms + 1;
    }
    e->turn.key = rank;
    pq_add(&l->turns, &e->turn);
    l->waiting++;
}

void lease_wake_first_waiter(struct lease *l, struct lease_counter *c)
{
    if (c->parked.root != NULL) {
        struct lease_entry *e = CONTAINER_OF(c->parked.root, struct lease_entry, turn);
        pq_remove(&c->parked, &e->turn);
        pq_add(&l->turns, &e->turn);
        e->parked = false;
    }
}

/* Detaches the entry from the counter at which it waited, and lets the next entry there be judged.
 */
static void wake_next_waiter(struct lease *l, struct lease_entry *e)
{
    if (e->counter != NULL) {
        lease_wake_first_waiter(l, e->counter);
        lease_counter_unref(l, e->counter);
        e->counter = NULL;
    }
}

void lease_dequeue_permit_request(struct lease *l, struct lease_entry *e)
{
    if (lease_is_request_queued(e)) {
        pq_remove(e->parked ? &e->counter->parked : &l->turns, &e->turn);
        e->parked = false;
        l->waiting--;
        wake_next_waiter(l, e);
    }
}

void lease_queue_verdict(struct lease_entry *e)
{
    if (list_empty(&e->untold)) {
        e->link->in.poll_ms = list_empty(&e->link->in.untold) ? 0 : e->link->in.poll_ms;
        list_push_back(&e->link->in.untold, &e->untold);
    }
}

static void report_verdict(struct lease_entry *e, struct lease_why why)
{
    if (why.verdict != e->why.verdict || why.verdict == LEASE_REPLACED || why.node != e->why.node ||
        why.until_ms > e->why.until_ms + SAME_TIME_MS) {
        e->why = why;
        lease_queue_verdict(e);
    }
}

/* ---- the limits ---- */

static struct lease_why make_verdict(enum lease_verdict v)
{
    return (struct lease_why){ .verdict = v };
}

static struct lease_why check_shard_can_grant(const struct lease *l, const struct lease_entry *e)
{
    if ((l->open & lease_get_shard_bit(e->shard)) != 0) {
        return make_verdict(LEASE_GRANTED);
    }
    LIST_EACH (pos, &l->links) {
        const struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        if (link->member.present && link != e->link &&
            (link->in.confirmed != l->term ||
             (link->in.shards & lease_get_shard_bit(e->shard)) == 0)) {
            return (struct lease_why){ .verdict = LEASE_UNCONFIRMED, .node = link->member.id };
        }
    }
    return (struct lease_why){ .verdict = LEASE_UNCONFIRMED, .node = e->link->member.id };
}

/* Must this request wait until the lease of a former coordinator that went silent has expired? Not
 * for a job with only rate limits, and not for a schedule's firing, which would be missed. */
static bool must_await_lease_expiry(const struct lease_entry *e)
{
    return e->permit->counters[LEASE_BY_RUN] != NULL;
}

/* May the silent member have attempts in this shard that it has not reported to this node? They got
 * their permits from an earlier coordinator, or began before their job had limits. */
static bool may_have_unreported_attempts(const struct lease *l, const struct lease_link *link,
                                         size_t shard)
{
    const uint64_t limited_ms = l->shards[shard].limited_ms;

    return (link->in.known_shards & lease_get_shard_bit(shard)) == 0 ||
           (limited_ms != 0 && link->absent_ms < limited_ms + l->cfg.lease_ms);
}

/* Returns a silent member that may run attempts which no present member knows, or NULL. That takes
 * as many silent members as a run has replicas, or a restart of this node. An owner knows its
 * attempts on runners, so silent runners count only beside a silent full member, and then as one.
 */
static const struct lease_link *find_member_with_unreported_attempts(const struct lease *l,
                                                                     size_t shard)
{
    const struct lease_link *found = NULL;
    uint64_t silent = 0;
    bool has_silent_runner = false;

    if (l->leases == 0 || l->cfg.replicas == 0) {
        return NULL;
    }
    LIST_EACH (pos, &l->links) {
        const struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        if (link->is_unheard) {
            CODE_PROBE(lease_waits_for_member_silent_since_start);
            return link;
        }
        silent += link->has_lease && !link->member.is_runner ? 1 : 0;
        has_silent_runner |= link->has_lease && link->member.is_runner;
        found = link->has_lease && may_have_unreported_attempts(l, link, shard) ? link : found;
    }
    return silent != 0 && silent + has_silent_runner >= l->cfg.replicas ? found : NULL;
}

static struct lease_why check_unresponsive_members(const struct lease *l,
                                                   const struct lease_entry *e)
{
    const struct lease_link *silent = l->shards[e->shard].silent;

    CODE_PROBE_IF(lease_waits_for_silent_coordinator, silent != NULL);
    silent = silent != NULL ? silent : find_member_with_unreported_attempts(l, e->shard);
    return silent == NULL ? make_verdict(LEASE_GRANTED)
                          : (struct lease_why){ LEASE_EARLIER_COORDINATOR, silent->member.id,
                                                silent->absent_ms + l->cfg.lease_ms };
}

static struct lease_why check_concurrency_and_rate(const struct lease *l, struct lease_counter *c,
                                                   const struct lease_limit *limit, bool per_key)
{
    if (l->now_ms < c->yields_to_ms) {
        return (struct lease_why){ .verdict = LEASE_QUOTA, .until_ms = c->yields_to_ms };
    }
    if (limit->concurrency != 0 && c->held.runs >= limit->concurrency) {
        return make_verdict(per_key ? LEASE_KEY_CONCURRENCY : LEASE_CONCURRENCY);
    }
    while (c->starts.root != NULL && c->starts.root->key <= l->now_ms) {
        c->starts_len -= CONTAINER_OF(c->starts.root, struct lease_start, node)->times;
        pq_remove(&c->starts, c->starts.root);
    }
    if (limit->starts != 0 && c->starts_len + c->unstarted >= limit->starts) {
        return (struct lease_why){ .verdict = per_key ? LEASE_KEY_RATE : LEASE_RATE,
                                   .until_ms = c->starts.root != NULL ? c->starts.root->key : 0 };
    }
    return make_verdict(LEASE_GRANTED);
}

static bool fits_limit(const struct lease_amount *held, const struct lease_amount *more,
                       const struct lease_amount *most)
{
    return held->runs + more->runs <= most->runs &&
           held->memory_bytes + more->memory_bytes <= most->memory_bytes &&
           held->disk_bytes + more->disk_bytes <= most->disk_bytes;
}

static struct lease_why check_counter_limit(const struct lease *l, const struct lease_entry *e,
                                            size_t which)
{
    const struct lease_amount nothing = { 0 };
    struct lease_counter *c = e->permit->counters[which];

    if (which == LEASE_BY_RUN) {
        return make_verdict(c->held.runs != 0 ? LEASE_EARLIER_ATTEMPT : LEASE_GRANTED);
    }
    if (which == LEASE_BY_SCHEDULE) {
        return make_verdict(c->held.runs != 0 ? LEASE_OVERLAP : LEASE_GRANTED);
    }
    if (which == LEASE_BY_QUOTA) {
        /* A run that needs more than the whole quota is granted, because its owner will end it. */
        return make_verdict(fits_limit(&c->held, &e->amount, &e->quota) ||
                                    !fits_limit(&nothing, &e->amount, &e->quota)
                                ? LEASE_GRANTED
                                : LEASE_QUOTA);
    }
    if (e->permit->id.attempt == 0) {
        const bool overlaps = c->held.runs != 0 && (e->ask_flags & LEASE_REPLACES) == 0;
        return make_verdict(overlaps ? LEASE_KEY_CONCURRENCY : LEASE_GRANTED);
    }
    return check_concurrency_and_rate(l, c, &e->limits[which], which == LEASE_PER_KEY);
}

/* ---- judging the waiting entries ---- */

/* Makes the entry wait at the counter c, and returns true, if `why` is a refusal or an entry of an
 * earlier rank waits there. Returns false if the entry passes this counter. */
static bool queue_request_if_blocked(struct lease *l, struct lease_entry *e,
                                     struct lease_counter *c, struct lease_why why)
{
    const bool is_behind = c->parked.root != NULL && pq_is_before(c->parked.root, &e->turn);

    if (why.verdict == LEASE_GRANTED && !is_behind) {
        return false;
    }
    c->why = why.verdict != LEASE_GRANTED ? why : c->why;
    if (c != e->counter) {
        c->refs++;
        wake_next_waiter(l, e);
        e->counter = c;
    }
    pq_remove(&l->turns, &e->turn);
    pq_add(&c->parked, &e->turn);
    e->parked = true;
    if (why.until_ms > l->now_ms) {
        pq_remove(&l->wakeups, &c->timer);
        c->timer.key = why.until_ms;
        pq_add(&l->wakeups, &c->timer);
    }
    report_verdict(e, c->why);
    return true;
}

static void mark_overlapping_runs_replaced(const struct lease_permit *own)
{
    const struct lease_counter *schedule = own->counters[LEASE_PER_KEY];

    if (schedule == NULL) {
        return;
    }
    LIST_EACH (of_key, &schedule->permits) {
        const struct lease_permit *p = LIST_ITEM(of_key, struct lease_permit, of_key);
        LIST_EACH (pos, &p->entries) {
            struct lease_entry *e = LIST_ITEM(pos, struct lease_entry, of_permit);
            if ((e->state & LEASE_LINE_HOLDS) != 0 && e->why.verdict != LEASE_GRANTED) {
                report_verdict(e, make_verdict(LEASE_REPLACED));
            }
        }
    }
}

/* A further attempt of a run does not wait for that run's own pipeline. */
static bool has_pipeline_turn(const struct lease *l, struct ulid run)
{
    const struct lease_id id = { run, LEASE_PIPELINE_ATTEMPT };
    const struct lease_permit *p = map_get(&l->permits, lease_make_attempt_key(&id));

    return p != NULL && p->held.runs != 0;
}

static void decide_permit_request(struct lease *l, struct lease_entry *e)
{
    static const size_t order[] = { LEASE_BY_RUN, LEASE_BY_SCHEDULE, LEASE_PER_KEY, LEASE_PER_JOB,
                                    LEASE_BY_QUOTA };

    if (queue_request_if_blocked(l, e, &l->shards[e->shard].gate, check_shard_can_grant(l, e)) ||
        (must_await_lease_expiry(e) &&
         queue_request_if_blocked(l, e, &l->shards[e->shard].fence,
                                  check_unresponsive_members(l, e)))) {
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(order); i++) {
        struct lease_counter *c = e->permit->counters[order[i]];
        if (c != NULL && order[i] == LEASE_BY_SCHEDULE && has_pipeline_turn(l, e->permit->id.run)) {
            continue;
        }
        if (c != NULL && queue_request_if_blocked(l, e, c, check_counter_limit(l, e, order[i]))) {
            return;
        }
    }
    if (e->permit->id.attempt == 0 && (e->ask_flags & LEASE_REPLACES) != 0) {
        mark_overlapping_runs_replaced(e->permit);
    }
    lease_dequeue_permit_request(l, e);
    e->state = (uint8_t)((e->state & ~LEASE_LINE_WANTS) | LEASE_LINE_HOLDS);
    e->permit->ended = false;
    lease_update_permit_counters(l, e->permit);
    report_verdict(e, make_verdict(LEASE_GRANTED));
}

void lease_decide_waiting_requests(struct lease *l)
{
    while (l->wakeups.root != NULL && l->wakeups.root->key <= l->now_ms) {
        struct lease_counter *c = CONTAINER_OF(l->wakeups.root, struct lease_counter, timer);
        pq_remove(&l->wakeups, &c->timer);
        lease_wake_first_waiter(l, c);
    }
    while (l->turns.root != NULL) {
        decide_permit_request(l, CONTAINER_OF(l->turns.root, struct lease_entry, turn));
    }
}
