/* Recounts a member's tickets, and a coordinator's permits and counters (common/recount.h). */
#include "agent/lease/lease_ticket.h"
#include "common/recount.h"

/* ---- the member ---- */

struct ticket_totals {
    size_t tickets, starts, news, observed, expiries;
};

static const char *recount_shard(const struct lease *l, size_t at, struct ticket_totals *all)
{
    const struct lease_shard *shard = &l->shards[at];
    size_t asking = 0;
    size_t changed = 0;

    LIST_EACH (pos, &shard->tickets) {
        const struct ticket *t = LIST_ITEM(pos, struct ticket, of_shard);
        RECOUNT(t->job->shard == at);
        RECOUNT((t->state & LEASE_LINE_ALIVE) != 0 || !list_empty(&t->changed));
        RECOUNT((t->state & LEASE_LINE_DOUBTS) == 0 || t->expiry.in);
        asking += (t->state & LEASE_LINE_WANTS) != 0;
        changed += !list_empty(&t->changed);
        all->tickets++;
        all->starts += (t->state & LEASE_LINE_STARTED) != 0;
        all->observed += (t->state & LEASE_LINE_OBSERVED) != 0;
        all->news += !list_empty(&t->news);
        all->expiries += t->expiry.in;
    }
    RECOUNT(shard->asking == asking);
    RECOUNT(recount_list(&shard->changed) == changed);
    RECOUNT((l->asking >> at & 1) == (asking != 0));
    RECOUNT((l->changed >> at & 1) == (changed != 0));
    return NULL;
}

static const char *recount_tickets(const struct lease *l)
{
    struct ticket_totals all = { 0 };
    const struct job *job;
    uint64_t shards = l->asking | l->changed;
    size_t of_jobs = 0;

    for (size_t i = 0; (job = map_next(&l->jobs, &i)) != NULL;) {
        RECOUNT(!list_empty(&job->tickets));
        of_jobs += recount_list(&job->tickets);
        shards |= lease_get_shard_bit(job->shard);
    }
    for (; shards != 0; shards &= shards - 1) {
        RECOUNT_PART(recount_shard(l, (size_t)__builtin_ctzll(shards), &all));
    }
    RECOUNT(l->tickets.len == all.tickets && of_jobs == all.tickets);
    RECOUNT(l->starts == all.starts);
    RECOUNT((l->urgent & ~l->changed) == 0);
    RECOUNT(recount_list(&l->news) == all.news);
    RECOUNT(recount_list(&l->observed) + recount_list(&l->unobserved) == all.observed);
    RECOUNT(recount_pq(&l->expiries) == all.expiries);
    return NULL;
}

/* ---- the coordinator ---- */

/* Checksums over all named counters. Each counter's share is multiplied by a weight of its own, so
 * that one pass over the permits also finds an amount that went to the wrong counter. */
struct checksums {
    uint64_t refs, runs, memory_bytes, disk_bytes, unstarted, starts_len, starts, permits, parked;
};

struct book_totals {
    struct checksums sum;
    size_t entries, waiting, turns, doubts, untold;
    size_t at_shards; /* entries that wait at a shard's gate or fence */
};

static uint64_t get_counter_checksum_factor(const struct lease_counter *c)
{
    return 2 * c->timer.tie + 1;
}

static void add_permit_to_checksums(const struct lease_permit *p, struct checksums *sum)
{
    for (size_t i = 0; i < LEASE_COUNTERS; i++) {
        if (p->counters[i] == NULL) {
            continue;
        }
        const uint64_t weight = get_counter_checksum_factor(p->counters[i]);
        sum->refs += weight;
        sum->runs += weight * p->held.runs;
        sum->memory_bytes += weight * p->held.memory_bytes;
        sum->disk_bytes += weight * p->held.disk_bytes;
        sum->unstarted += weight * p->unstarted;
        sum->permits += weight * (i == LEASE_PER_KEY);
        if (i < LEASE_SCOPES && p->starts[i].node.in) {
            sum->starts += weight;
            sum->starts_len += weight * p->starts[i].times;
        }
    }
}

static const char *recount_permit(const struct lease_permit *p, struct book_totals *all)
{
    const unsigned holding = LEASE_LINE_HOLDS | LEASE_LINE_OBSERVED | LEASE_LINE_DOUBTS;
    bool is_held = false;

    RECOUNT(!list_empty(&p->entries));
    LIST_EACH (pos, &p->entries) {
        const struct lease_entry *e = LIST_ITEM(pos, struct lease_entry, of_permit);
        RECOUNT(e->permit == p);
        RECOUNT(lease_is_request_queued(e) == ((e->state & LEASE_LINE_WANTS) != 0));
        is_held = is_held || ((e->state & holding) != 0 && e->amount.runs != 0);
        all->entries++;
        all->waiting += lease_is_request_queued(e);
        all->turns += lease_is_request_queued(e) && !e->parked;
        all->doubts += !list_empty(&e->doubt);
        all->untold += !list_empty(&e->untold);
        if (e->counter != NULL && e->counter->name.n == 0) {
            all->at_shards++;
        } else if (e->counter != NULL) {
            all->sum.refs += get_counter_checksum_factor(e->counter);
            all->sum.parked += get_counter_checksum_factor(e->counter) * e->parked;
        }
    }
    RECOUNT((p->held.runs != 0) == (is_held && !p->ended));
    add_permit_to_checksums(p, &all->sum);
    return NULL;
}

static const char *recount_counters(const struct lease *l, const struct checksums *permits)
{
    struct checksums counters = { 0 };
    const struct lease_counter *c;

    for (size_t i = 0; (c = map_next(&l->counters, &i)) != NULL;) {
        const uint64_t weight = get_counter_checksum_factor(c);
        RECOUNT(c->refs != 0);
        counters.refs += weight * c->refs;
        counters.runs += weight * c->held.runs;
        counters.memory_bytes += weight * c->held.memory_bytes;
        counters.disk_bytes += weight * c->held.disk_bytes;
        counters.unstarted += weight * c->unstarted;
        counters.starts_len += weight * c->starts_len;
        counters.starts += weight * recount_pq(&c->starts);
        counters.permits += weight * recount_list(&c->permits);
        counters.parked += weight * recount_pq(&c->parked);
    }
    RECOUNT(counters.refs == permits->refs);
    RECOUNT(counters.runs == permits->runs);
    RECOUNT(counters.memory_bytes == permits->memory_bytes);
    RECOUNT(counters.disk_bytes == permits->disk_bytes);
    RECOUNT(counters.unstarted == permits->unstarted);
    RECOUNT(counters.starts_len == permits->starts_len);
    RECOUNT(counters.starts == permits->starts);
    RECOUNT(counters.permits == permits->permits);
    RECOUNT(counters.parked == permits->parked);
    return NULL;
}

static const char *recount_coordinator_state(const struct lease *l)
{
    struct book_totals all = { .entries = 0 };
    const struct lease_permit *p;
    size_t of_links = 0;
    size_t untold = 0;
    size_t at_shards = 0;

    for (size_t i = 0; (p = map_next(&l->permits, &i)) != NULL;) {
        RECOUNT_PART(recount_permit(p, &all));
    }
    LIST_EACH (pos, &l->links) {
        const struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        of_links += recount_list(&link->in.entries);
        untold += recount_list(&link->in.untold);
    }
    for (size_t i = 0; all.entries != 0 && i < LEASE_SHARDS; i++) {
        at_shards += l->shards[i].gate.refs + l->shards[i].fence.refs;
    }
    RECOUNT(of_links == all.entries);
    RECOUNT(untold == all.untold);
    RECOUNT(at_shards == all.at_shards);
    RECOUNT(l->waiting == all.waiting);
    RECOUNT(recount_pq(&l->turns) == all.turns);
    RECOUNT(recount_list(&l->doubts) == all.doubts);
    return recount_counters(l, &all.sum);
}

const char *lease_recount(const struct lease *l)
{
    RECOUNT_PART(recount_tickets(l));
    return recount_coordinator_state(l);
}
