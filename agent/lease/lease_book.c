/* The coordinator's bookkeeping. What one member reports about one attempt (its ticket) is kept as
 * an entry. The entries of one attempt make up a permit, and a permit counts in the counters of its
 * run, schedule, profile_key value, job and quota. */
#include <string.h>

#include "agent/lease/lease_internal.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/num.h"

/* ---- counters ---- */

/* Finds or creates a counter, and returns a new reference to it. */
static struct lease_counter *find_or_add_counter(struct lease *l, char kind, struct str a,
                                                 struct str b)
{
    char name[2 + 2 * LEASE_NAME_CAP] = { kind, (char)a.n };
    const size_t len = 2 + a.n + b.n;

    memcpy(name + 2, a.p, a.n);
    memcpy(name + 2 + a.n, b.p, b.n);
    struct lease_counter *c = map_get(&l->counters, (struct str){ name, len });
    if (c == NULL) {
        c = mem_zalloc(sizeof *c + len);
        c->name = (struct str){ memcpy(c + 1, name, len), len };
        c->timer.tie = ++l->serial;
        list_init(&c->permits);
        INSIST(map_add(&l->counters, c->name, c) == 0);
    }
    c->refs++;
    return c;
}

void lease_counter_unref(struct lease *l, struct lease_counter *c)
{
    if (c != NULL && --c->refs == 0 && c->name.n != 0) {
        INSIST(c->held.runs == 0 && c->held.memory_bytes == 0 && c->held.disk_bytes == 0);
        pq_remove(&l->wakeups, &c->timer);
        (void)map_remove(&l->counters, c->name);
        mem_free(c);
    }
}

/* Gets a new reference to each counter (of run, schedule, profile_key value, job and quota) in
 * which the reported attempt counts. */
static void ref_limit_counters(struct lease *l, const struct lease_line *line,
                               struct lease_counter *ret[LEASE_COUNTERS])
{
    const struct str job = str_of(line->job.name);
    const struct str none = STR("");
    const bool is_pipeline = line->id.attempt == LEASE_PIPELINE_ATTEMPT;
    const bool is_attempt = line->id.attempt != 0 && !is_pipeline;
    const struct {
        bool has;
        char kind;
        struct str a, b;
    } names[LEASE_COUNTERS] = {
        [LEASE_PER_KEY] = { line->key[0] != '\0', is_attempt ? 'k' : 's', job, str_of(line->key) },
        [LEASE_PER_JOB] = { is_attempt, 'j', job, none },
        [LEASE_BY_QUOTA] = { is_attempt && line->job.quota_prefix[0] != '\0', 'q',
                             str_of(line->job.quota_prefix), none },
        [LEASE_BY_RUN] = { is_attempt && line->job.exclusive, 'r', ulid_key(&line->id.run), none },
        [LEASE_BY_SCHEDULE] = { (is_attempt || is_pipeline) && line->schedule[0] != '\0', 'o', job,
                                str_of(line->schedule) },
    };

    for (size_t i = 0; i < LEASE_COUNTERS; i++) {
        ret[i] =
            names[i].has ? find_or_add_counter(l, names[i].kind, names[i].a, names[i].b) : NULL;
    }
}

/* ---- permits ---- */

static void remove_permit_from_counters(struct lease *l, struct lease_permit *p)
{
    for (size_t i = 0; i < LEASE_COUNTERS; i++) {
        struct lease_counter *c = p->counters[i];
        if (c == NULL) {
            continue;
        }
        /* Members' reports could make the sums of bytes wrap, so lease_counter_unref() checks
         * those. */
        INSIST(c->held.runs >= p->held.runs && c->unstarted >= p->unstarted);
        c->held.runs -= p->held.runs;
        c->held.memory_bytes -= p->held.memory_bytes;
        c->held.disk_bytes -= p->held.disk_bytes;
        c->unstarted -= p->unstarted;
        if (i < LEASE_SCOPES && p->starts[i].node.in) {
            INSIST(c->starts_len >= p->starts[i].times);
            pq_remove(&c->starts, &p->starts[i].node);
            c->starts_len -= p->starts[i].times;
        }
        if (p->held.runs != 0) {
            lease_wake_first_waiter(l, c);
        }
    }
    p->held = (struct lease_amount){ 0 };
    p->unstarted = false;
    list_remove(&p->of_key);
}

static bool may_attempt_still_start(const struct lease_entry *e)
{
    return (e->state & (LEASE_LINE_HOLDS | LEASE_LINE_OBSERVED)) != 0 &&
           (e->state & LEASE_LINE_STARTED) == 0;
}

/* Combines all members' reports of the attempt into the resources that its permit holds, and the
 * starts that it counts as in rate limits. */
static void merge_reported_usage(struct lease_permit *p)
{
    uint32_t executors = 0;

    for (size_t i = 0; i < LEASE_SCOPES; i++) {
        p->starts[i].node.key = 0;
    }
    LIST_EACH (pos, &p->entries) {
        const struct lease_entry *e = LIST_ITEM(pos, struct lease_entry, of_permit);
        executors += (e->state & LEASE_LINE_HERE) != 0 ? 1 : 0;
        /* An attempt that may still start counts as a start, even if another member has reported
         * one: that start may belong to an earlier placement. */
        p->unstarted = p->unstarted || may_attempt_still_start(e);
        if (!p->ended &&
            (e->state & (LEASE_LINE_HOLDS | LEASE_LINE_OBSERVED | LEASE_LINE_DOUBTS)) != 0) {
            p->held.runs = num_max(p->held.runs, e->amount.runs);
            p->held.memory_bytes = num_max(p->held.memory_bytes, e->amount.memory_bytes);
            p->held.disk_bytes = num_max(p->held.disk_bytes, e->amount.disk_bytes);
        }
        for (size_t i = 0; i < LEASE_SCOPES; i++) {
            p->starts[i].node.key = num_max(p->starts[i].node.key, e->counts_to_ms[i]);
        }
    }
    for (size_t i = 0; i < LEASE_SCOPES; i++) {
        CODE_PROBE_IF(lease_started_on_two_nodes, executors > 1);
        p->starts[i].times = executors > 1 ? executors : 1;
    }
}

void lease_update_permit_counters(struct lease *l, struct lease_permit *p)
{
    const bool had_start = p->unstarted || p->starts[0].node.in || p->starts[1].node.in;

    remove_permit_from_counters(l, p);
    merge_reported_usage(p);
    for (size_t i = 0; i < LEASE_COUNTERS; i++) {
        struct lease_counter *c = p->counters[i];
        if (c == NULL) {
            continue;
        }
        c->held.runs += p->held.runs;
        c->held.memory_bytes += p->held.memory_bytes;
        c->held.disk_bytes += p->held.disk_bytes;
        c->unstarted += p->unstarted;
        if (i < LEASE_SCOPES && p->starts[i].node.key > l->now_ms) {
            pq_add(&c->starts, &p->starts[i].node);
            c->starts_len += p->starts[i].times;
        }
        if (i == LEASE_PER_KEY) {
            list_push_back(&c->permits, &p->of_key);
        }
        if (i < LEASE_SCOPES && had_start) {
            lease_wake_first_waiter(l, c);
        }
    }
}

static void permit_free_if_unused(struct lease *l, struct lease_permit *p)
{
    if (list_empty(&p->entries)) {
        remove_permit_from_counters(l, p);
        for (size_t i = 0; i < LEASE_COUNTERS; i++) {
            lease_counter_unref(l, p->counters[i]);
        }
        (void)map_remove(&l->permits, lease_make_attempt_key(&p->id));
        mem_free(p);
    }
}

static struct lease_permit *permit_new(struct lease *l, const struct lease_id *id)
{
    struct lease_permit *p = mem_zalloc(sizeof *p);

    p->id = *id;
    p->starts[0].node.tie = p->starts[1].node.tie = ++l->serial;
    list_init(&p->entries);
    list_init(&p->of_key);
    INSIST(map_add(&l->permits, lease_make_attempt_key(&p->id), p) == 0);
    return p;
}

/* Attaches the permit to the counters that the line names. */
static void attach_permit_to_counters(struct lease *l, struct lease_permit *p,
                                      const struct lease_line *line)
{
    struct lease_counter *counters[LEASE_COUNTERS];

    ref_limit_counters(l, line, counters);
    /* A line that only reports a past start, which the member has read from its store, names no
     * schedule. Keep the schedule that is known. */
    if ((line->state & LEASE_LINE_ALIVE) == LEASE_LINE_STARTED &&
        counters[LEASE_BY_SCHEDULE] == NULL && p->counters[LEASE_BY_SCHEDULE] != NULL) {
        counters[LEASE_BY_SCHEDULE] = p->counters[LEASE_BY_SCHEDULE];
        counters[LEASE_BY_SCHEDULE]->refs++;
    }
    if (memcmp(counters, p->counters, sizeof counters) != 0) {
        remove_permit_from_counters(l, p);
    }
    for (size_t i = 0; i < LEASE_COUNTERS; i++) {
        lease_counter_unref(l, p->counters[i]);
        p->counters[i] = counters[i];
    }
}

/* ---- entries ---- */

static struct lease_entry *find_reported_ticket(const struct lease_permit *p,
                                                const struct lease_link *link)
{
    LIST_EACH (pos, &p->entries) {
        struct lease_entry *e = LIST_ITEM(pos, struct lease_entry, of_permit);
        if (e->link == link) {
            return e;
        }
    }
    return NULL;
}

static struct lease_entry *create_reported_ticket(struct lease *l, struct lease_permit *p,
                                                  struct lease_link *link)
{
    struct lease_entry *e = mem_zalloc(sizeof *e);

    e->permit = p;
    e->link = link;
    e->turn.tie = ++l->serial;
    list_init(&e->untold);
    list_init(&e->doubt);
    list_push_back(&p->entries, &e->of_permit);
    list_push_back(&link->in.entries, &e->of_link);
    return e;
}

void lease_drop_reported_ticket(struct lease *l, struct lease_entry *e)
{
    struct lease_permit *p = e->permit;

    lease_dequeue_permit_request(l, e);
    list_remove(&e->of_permit);
    list_remove(&e->of_link);
    list_remove(&e->untold);
    list_remove(&e->doubt);
    mem_free(e);
    lease_update_permit_counters(l, p);
    permit_free_if_unused(l, p);
}

static void set_rate_window_end(const struct lease *l, struct lease_entry *e, uint32_t ago_ms)
{
    for (size_t i = 0; i < LEASE_SCOPES; i++) {
        const uint64_t length_ms = (uint64_t)e->limits[i].period_ms + LEASE_SLACK_MS;
        const bool counts =
            (e->state & LEASE_LINE_STARTED) != 0 && e->limits[i].starts != 0 && ago_ms < length_ms;
        e->counts_to_ms[i] = counts ? l->now_ms + length_ms - ago_ms : 0;
    }
}

static void update_ticket_from_report(struct lease *l, struct lease_entry *e,
                                      const struct lease_line *line)
{
    const bool wants = (line->state & LEASE_LINE_WANTS) != 0;
    /* The same request may come again: the member has not received the verdict yet, or something
     * else about the ticket has changed. */
    const bool is_repeated =
        wants && e->number == line->number && e->session == e->link->in.sessions;
    const bool is_granted = is_repeated && e->why.verdict == LEASE_GRANTED;

    e->session = e->link->in.sessions;
    e->state =
        is_granted ? (uint8_t)((line->state & ~LEASE_LINE_WANTS) | LEASE_LINE_HOLDS) : line->state;
    e->shard = line->shard;
    e->ask_flags = line->ask_flags;
    e->doubted = line->doubted;
    e->number = line->number;
    e->amount = line->amount;
    e->quota = line->job.quota;
    memcpy(e->limits, line->job.limits, sizeof e->limits);
    set_rate_window_end(l, e, line->started_ago_ms);
    list_remove(&e->doubt);
    if ((e->state & LEASE_LINE_DOUBTS) != 0) {
        list_push_back(&l->doubts, &e->doubt);
    }
    if (is_repeated) {
        return;
    }
    lease_dequeue_permit_request(l, e);
    if (wants || e->why.verdict != LEASE_REPLACED) {
        list_remove(&e->untold);
        e->why = (struct lease_why){ .verdict = LEASE_PENDING };
    } else {
        lease_queue_verdict(e); /* the verdict may have been lost with the last session */
    }
    if (wants) {
        e->permit->ended = false;
        lease_enqueue_permit_request(l, e, line->rank);
    }
}

int lease_apply_report_line(struct lease *l, struct lease_link *from, const struct lease_line *line)
{
    struct lease_permit *p = map_get(&l->permits, lease_make_attempt_key(&line->id));
    const bool is_gone = (line->state & LEASE_LINE_ALIVE) == 0;

    if (p == NULL && is_gone) {
        return 0;
    }
    if (p == NULL) {
        p = permit_new(l, &line->id);
    }
    struct lease_entry *e = find_reported_ticket(p, from);
    p->ended = p->ended || (line->state & LEASE_LINE_ENDED) != 0;
    if (is_gone && e != NULL) {
        lease_drop_reported_ticket(l, e);
        return 0;
    }
    if (!is_gone) {
        attach_permit_to_counters(l, p, line);
        if (e == NULL) {
            e = create_reported_ticket(l, p, from);
        }
        update_ticket_from_report(l, e, line);
    }
    lease_update_permit_counters(l, p);
    permit_free_if_unused(l, p);
    return (line->state & LEASE_LINE_DOUBTS) != 0;
}

void lease_drop_suspected_attempts(struct lease *l, const struct lease_link *link)
{
    LIST_EACH_SAFE (pos, &l->doubts) {
        struct lease_entry *e = LIST_ITEM(pos, struct lease_entry, doubt);
        if (e->doubted == link->member.id &&
            (link->in.shards & lease_get_shard_bit(e->shard)) != 0) {
            list_remove(&e->doubt);
            CODE_PROBE(lease_doubt_cleared);
            e->state &= (uint8_t)~LEASE_LINE_DOUBTS;
            lease_update_permit_counters(l, e->permit);
        }
    }
}

/* Returns the mask of LEASE_LINE_… bits that may still be true of the entry, now that the member
 * that reported it is absent. */
static unsigned get_flags_valid_while_absent(const struct lease *l, const struct lease_entry *e)
{
    const struct lease_link *link = e->link;
    const bool never_heard = e->why.verdict == LEASE_GRANTED && !list_empty(&e->untold);

    /* A firing's permit stands for no run yet. If the member has submitted one, that run has a
     * ticket of its own, and its attempts take turns with those of later runs. */
    if (e->permit->id.attempt == 0 && e->why.verdict == LEASE_GRANTED) {
        return 0;
    }
    if (l->now_ms >= link->absent_ms + l->cfg.lease_ms) {
        CODE_PROBE(lease_of_absent_member_expired);
        return LEASE_LINE_STARTED | LEASE_LINE_HERE;
    }
    return LEASE_LINE_STARTED | LEASE_LINE_HERE | LEASE_LINE_OBSERVED | LEASE_LINE_DOUBTS |
           (link->member.said_goodbye || never_heard ? 0 : LEASE_LINE_HOLDS);
}

void lease_prune_absent_member(struct lease *l, struct lease_link *link)
{
    LIST_EACH_SAFE (pos, &link->in.entries) {
        struct lease_entry *e = LIST_ITEM(pos, struct lease_entry, of_link);
        lease_dequeue_permit_request(l, e);
        e->state &= (uint8_t)get_flags_valid_while_absent(l, e);
        if (may_attempt_still_start(e)) {
            /* The absent member may have started the attempt. Count it as started now, so that a
             * rate limit need not wait for the lease to expire. */
            e->state |= LEASE_LINE_STARTED;
            set_rate_window_end(l, e, 0);
        }
        if ((e->state & LEASE_LINE_ALIVE & ~LEASE_LINE_STARTED) == 0 &&
            num_max(e->counts_to_ms[0], e->counts_to_ms[1]) <= l->now_ms) {
            lease_drop_reported_ticket(l, e);
        } else {
            lease_update_permit_counters(l, e->permit);
        }
    }
}

/* Returns false if the entry has no start that still counts. */
static bool read_rate_limited_start(const struct lease *l, const struct lease_entry *e,
                                    struct lease_left_start *ret)
{
    struct lease_counter *const *counters = e->permit->counters;
    const struct lease_counter *c =
        counters[counters[LEASE_PER_KEY] != NULL ? LEASE_PER_KEY : LEASE_PER_JOB];

    for (size_t i = 0; c != NULL && i < LEASE_SCOPES; i++) {
        if (e->counts_to_ms[i] > l->now_ms) {
            const size_t key_at = 2 + (size_t)(uint8_t)c->name.p[1]; /* see find_or_add_counter() */
            ret->id = e->permit->id;
            ret->ago_ms = l->now_ms + e->limits[i].period_ms + LEASE_SLACK_MS - e->counts_to_ms[i];
            (void)str_copy(ret->job, sizeof ret->job, (struct str){ c->name.p + 2, key_at - 2 });
            (void)str_copy(ret->key, sizeof ret->key, str_slice(c->name, key_at, SIZE_MAX));
            return true;
        }
    }
    return false;
}

bool lease_iterate_departed_member_starts(const struct lease *l, const void **pos,
                                          struct lease_left_start *ret)
{
    const struct lease_entry *last = *pos;

    for (struct list *i = last != NULL ? &last->link->link : l->links.next; i != &l->links;
         i = i->next, last = NULL) {
        const struct lease_link *link = LIST_ITEM(i, struct lease_link, link);
        for (struct list *k = last != NULL ? last->of_link.next : link->in.entries.next;
             link->member.said_goodbye && k != &link->in.entries; k = k->next) {
            *pos = LIST_ITEM(k, struct lease_entry, of_link);
            if (read_rate_limited_start(l, *pos, ret)) {
                return true;
            }
        }
    }
    return false;
}
