/* The member's side: a ticket for each attempt for which this node wants or holds a permit, that it
 * observes as the executor, or that may still run on a silent node (a doubt). */
#include <string.h>

#include "agent/lease/lease_ticket.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/rendezvous.h"

enum { IN_USE = LEASE_LINE_WANTS | LEASE_LINE_HOLDS | LEASE_LINE_OBSERVED | LEASE_LINE_DOUBTS };
/* Added to an attempt's number to name an earlier start of that attempt. Odd, so that repeated
 * additions reach every number. */
enum { DETACHED_STEP = 0x1000001 };

uint8_t lease_get_job_shard(const struct lease_job *job)
{
    const char *name = job->quota_prefix[0] != '\0' ? job->quota_prefix : job->name;

    return (uint8_t)(rendezvous_key(str_of(name)) % LEASE_SHARDS);
}

static struct ticket *find_ticket(const struct lease *l, const struct lease_id *id)
{
    return map_get(&l->tickets, lease_make_attempt_key(id));
}

static void job_free_if_unused(struct lease *l, struct job *job)
{
    if (list_empty(&job->tickets)) {
        (void)map_remove(&l->jobs, str_of(job->spec.name));
        mem_free(job);
    }
}

static struct job *find_or_add_job(struct lease *l, const struct lease_job *spec)
{
    struct job *job = map_get(&l->jobs, str_of(spec->name));

    if (job == NULL) {
        job = mem_zalloc(sizeof *job);
        job->spec = *spec;
        job->shard = lease_get_job_shard(spec);
        list_init(&job->tickets);
        INSIST(map_add(&l->jobs, str_of(job->spec.name), job) == 0);
    }
    return job;
}

/* Sets the ticket's schedule. Returns true if it changed. */
static bool set_ticket_schedule(struct ticket *t, const struct lease_use *use)
{
    const struct str name =
        str_slice(str_of(use->schedule != NULL ? use->schedule : ""), 0, sizeof t->schedule - 1);

    return !str_eqs(name, t->schedule) && str_copy(t->schedule, sizeof t->schedule, name) == 0;
}

/* Finds or creates the attempt's ticket. */
static struct ticket *find_or_add_ticket(struct lease *l, const struct lease_use *use)
{
    struct ticket *t = find_ticket(l, &use->id);

    if (t != NULL) {
        return t;
    }
    struct job *job = find_or_add_job(l, use->job);
    t = mem_alloc(sizeof *t);
    *t = (struct ticket){ .id = use->id, .job = job, .amount = use->amount };
    INSIST(map_add(&l->tickets, lease_make_attempt_key(&t->id), t) == 0);
    (void)str_copy(t->key, sizeof t->key, str_slice(str_of(use->key), 0, sizeof t->key - 1));
    (void)set_ticket_schedule(t, use);
    t->expiry.tie = ++l->serial;
    list_init(&t->changed);
    list_init(&t->news);
    list_init(&t->observed);
    list_push_back(&job->tickets, &t->of_job);
    list_push_back(&l->shards[job->shard].tickets, &t->of_shard);
    return t;
}

static void mark_ticket_unchanged(struct lease *l, struct ticket *t)
{
    list_remove(&t->changed);
    if (list_empty(&l->shards[t->job->shard].changed)) {
        l->changed &= ~lease_get_shard_bit(t->job->shard);
        l->urgent &= l->changed;
    }
}

static void mark_ticket_changed(struct lease *l, struct ticket *t)
{
    const uint8_t shard = t->job->shard;

    if (l->changed == 0) {
        l->lazy_ms = l->now_ms + LEASE_LAZY_MS;
    }
    l->changed |= lease_get_shard_bit(shard);
    l->urgent |=
        (t->state & (LEASE_LINE_WANTS | LEASE_LINE_DOUBTS)) != 0 ? lease_get_shard_bit(shard) : 0;
    if (list_empty(&t->changed)) {
        list_push_back(&l->shards[shard].changed, &t->changed);
    }
}

static void set_ticket_state(struct lease *l, struct ticket *t, unsigned state)
{
    struct lease_shard *shard = &l->shards[t->job->shard];

    shard->asking -= (t->state & LEASE_LINE_WANTS) != 0;
    shard->asking += (state & LEASE_LINE_WANTS) != 0;
    l->asking &= ~lease_get_shard_bit(t->job->shard);
    l->asking |= shard->asking != 0 ? lease_get_shard_bit(t->job->shard) : 0;
    l->starts -= (t->state & LEASE_LINE_STARTED) != 0;
    l->starts += (state & LEASE_LINE_STARTED) != 0;
    t->held_ms = (state & ~(unsigned)t->state & LEASE_LINE_HOLDS) != 0 ? l->now_ms : t->held_ms;
    t->state = (uint8_t)state;
}

static void ticket_free(struct lease *l, struct ticket *t)
{
    struct job *job = t->job;

    set_ticket_state(l, t, 0);
    mark_ticket_unchanged(l, t);
    list_remove(&t->of_job);
    list_remove(&t->of_shard);
    list_remove(&t->news);
    list_remove(&t->observed);
    pq_remove(&l->expiries, &t->expiry);
    (void)map_remove(&l->tickets, lease_make_attempt_key(&t->id));
    mem_free(t);
    job_free_if_unused(l, job);
}

/* Returns until when a start at started_ms counts in any rate of the job; 0 if it counts in none.
 */
static uint64_t get_rate_expiry_ms(const struct lease_job *job, const char *key, int64_t started_ms)
{
    int64_t longest = 0;

    for (size_t i = key[0] != '\0' ? LEASE_PER_KEY : LEASE_PER_JOB; i < LEASE_SCOPES; i++) {
        const int64_t to_ms = started_ms + job->limits[i].period_ms + LEASE_SLACK_MS;
        longest = job->limits[i].starts != 0 && to_ms > longest ? to_ms : longest;
    }
    return (uint64_t)longest;
}

/* Sets the ticket's LEASE_LINE_… state bits, and marks it for the next report to the coordinator.
 * May free the ticket. */
static void update_ticket(struct lease *l, struct ticket *t, unsigned state)
{
    const uint64_t start_to_ms = get_rate_expiry_ms(&t->job->spec, t->key, t->started_ms);

    if ((state & IN_USE) == 0 && start_to_ms <= l->now_ms) {
        state &= ~(unsigned)(LEASE_LINE_STARTED | LEASE_LINE_HERE);
    }
    set_ticket_state(l, t, state);
    if ((state & LEASE_LINE_ALIVE) == 0 && !t->reported) {
        ticket_free(l, t);
        return;
    }
    if ((state & LEASE_LINE_OBSERVED) == 0) {
        list_remove(&t->observed);
    }
    pq_remove(&l->expiries, &t->expiry);
    if ((state & LEASE_LINE_DOUBTS) != 0 || (state & LEASE_LINE_ALIVE) == LEASE_LINE_STARTED) {
        t->expiry.key = (state & LEASE_LINE_DOUBTS) != 0 ? t->doubt_to_ms : start_to_ms;
        pq_add(&l->expiries, &t->expiry);
    }
    mark_ticket_changed(l, t);
}

static unsigned combine_state_bits(const struct ticket *t, unsigned set, unsigned clear)
{
    return (t->state & ~clear) | set;
}

/* ---- calls from the run's owner and its executor ---- */

void lease_move_start_to_own_ticket(struct lease *l, struct lease_id id)
{
    const unsigned start_bits = LEASE_LINE_STARTED | LEASE_LINE_HERE;
    struct ticket *t = find_ticket(l, &id);

    if (t == NULL || (t->state & LEASE_LINE_STARTED) == 0) {
        return;
    }
    struct lease_use use = { .id = id, .job = &t->job->spec, .key = t->key };
    while (find_ticket(l, &use.id) != NULL) {
        use.id.attempt += DETACHED_STEP;
    }
    struct ticket *detached = find_or_add_ticket(l, &use);
    detached->started_ms = t->started_ms;
    update_ticket(l, detached, t->state & start_bits);
    update_ticket(l, t, combine_state_bits(t, 0, start_bits | LEASE_LINE_ENDED));
}

void lease_request_permit(struct lease *l, const struct lease_use *use, uint64_t rank,
                          unsigned flags)
{
    lease_move_start_to_own_ticket(l, use->id);
    struct ticket *t = find_or_add_ticket(l, use);

    t->number = ++l->serial;
    t->rank = rank;
    t->ask_flags = (uint8_t)flags;
    t->amount = use->amount;
    (void)set_ticket_schedule(t, use);
    t->why = (struct lease_why){ .verdict = LEASE_PENDING };
    list_remove(&t->news);
    update_ticket(l, t,
                  combine_state_bits(t, LEASE_LINE_WANTS, LEASE_LINE_HOLDS | LEASE_LINE_ENDED));
}

void lease_hold_permit_for_active_attempt(struct lease *l, const struct lease_use *use)
{
    struct ticket *t = find_or_add_ticket(l, use);

    if (set_ticket_schedule(t, use) || (t->state & LEASE_LINE_HOLDS) == 0) {
        update_ticket(l, t,
                      combine_state_bits(t, LEASE_LINE_HOLDS, LEASE_LINE_WANTS | LEASE_LINE_ENDED));
    }
}

static void record_attempt_start(struct lease *l, const struct lease_use *use, uint64_t ago_ms,
                                 unsigned state)
{
    const int64_t started_ms = (int64_t)l->now_ms - (int64_t)ago_ms;

    if (get_rate_expiry_ms(use->job, use->key, started_ms) == 0 &&
        find_ticket(l, &use->id) == NULL) {
        return;
    }
    struct ticket *t = find_or_add_ticket(l, use);
    if ((t->state & state) != state) {
        const bool is_full = l->starts >= LEASE_STARTS_MAX;
        l->dropped += is_full;
        t->started_ms = is_full ? INT32_MIN : started_ms;
        update_ticket(l, t, combine_state_bits(t, state, 0));
    }
}

void lease_record_attempt_start(struct lease *l, const struct lease_use *use, uint64_t ago_ms)
{
    record_attempt_start(l, use, ago_ms, LEASE_LINE_STARTED);
}

void lease_record_executor_start(struct lease *l, const struct lease_use *use, uint64_t ago_ms)
{
    record_attempt_start(l, use, ago_ms, LEASE_LINE_STARTED | LEASE_LINE_HERE);
}

void lease_overwrite_start_time(struct lease *l, const struct lease_use *use, uint64_t ago_ms)
{
    struct ticket *t = find_ticket(l, &use->id);

    if (t != NULL && t->started_ms < (int64_t)l->now_ms - (int64_t)ago_ms) {
        set_ticket_state(l, t, combine_state_bits(t, 0, LEASE_LINE_STARTED));
    }
    lease_record_attempt_start(l, use, ago_ms);
}

void lease_mark_possibly_running(struct lease *l, const struct lease_use *use, uint32_t node,
                                 uint64_t ago_ms)
{
    if (ago_ms >= l->cfg.lease_ms) {
        return;
    }
    struct ticket *t = find_or_add_ticket(l, use);

    t->doubted = node;
    t->doubt_to_ms = l->now_ms + l->cfg.lease_ms - ago_ms;
    (void)set_ticket_schedule(t, use);
    update_ticket(l, t, combine_state_bits(t, LEASE_LINE_DOUBTS, 0));
}

void lease_copy_possibly_running_mark(struct lease *l, struct lease_id id, struct lease_id like)
{
    struct ticket *t = find_ticket(l, &id);
    const struct ticket *other = find_ticket(l, &like);

    if (t != NULL && other != NULL && (other->state & LEASE_LINE_DOUBTS) != 0) {
        t->doubted = other->doubted;
        t->doubt_to_ms = other->doubt_to_ms;
        update_ticket(l, t, combine_state_bits(t, LEASE_LINE_DOUBTS, 0));
    }
}

void lease_clear_possibly_running_marks(struct lease *l, uint32_t node)
{
    for (size_t shard = 0; shard < LEASE_SHARDS; shard++) {
        LIST_EACH_SAFE (pos, &l->shards[shard].tickets) {
            struct ticket *t = LIST_ITEM(pos, struct ticket, of_shard);
            if ((t->state & LEASE_LINE_DOUBTS) != 0 && t->doubted == node) {
                update_ticket(l, t, combine_state_bits(t, 0, LEASE_LINE_DOUBTS));
            }
        }
    }
}

bool lease_has_permit_expired(const struct lease *l, struct lease_id id)
{
    const struct ticket *t = find_ticket(l, &id);

    return t != NULL && (t->state & (LEASE_LINE_HOLDS | LEASE_LINE_STARTED)) == LEASE_LINE_HOLDS &&
           t->held_ms < l->resumed_ms;
}

void lease_release_permit(struct lease *l, struct lease_id id, bool ended)
{
    const unsigned owned = LEASE_LINE_WANTS | LEASE_LINE_HOLDS;
    struct ticket *t = find_ticket(l, &id);

    if (t == NULL) {
        return;
    }
    list_remove(&t->news);
    update_ticket(l, t,
                  ended && (t->state & LEASE_LINE_DOUBTS) == 0
                      ? combine_state_bits(t, LEASE_LINE_ENDED, owned | LEASE_LINE_OBSERVED)
                      : combine_state_bits(t, 0, owned));
}

void lease_record_local_attempt(struct lease *l, const struct lease_use *use, bool running)
{
    struct ticket *t = find_or_add_ticket(l, use);

    t->running = running;
    list_remove(&t->observed);
    list_push_back(&l->observed, &t->observed);
    if (set_ticket_schedule(t, use) || (t->state & LEASE_LINE_OBSERVED) == 0 ||
        memcmp(&t->amount, &use->amount, sizeof t->amount) != 0) {
        t->amount = use->amount;
        update_ticket(l, t, combine_state_bits(t, LEASE_LINE_OBSERVED, 0));
    }
}

void lease_end_local_attempt_list(struct lease *l)
{
    while (!list_empty(&l->unobserved)) {
        struct ticket *t = LIST_ITEM(l->unobserved.next, struct ticket, observed);
        list_remove(&t->observed);
        /* The attempt is no longer on this machine. Report it as ended only if it was running; one
         * that had not started may be placed on another node next. */
        update_ticket(
            l, t, combine_state_bits(t, t->running ? LEASE_LINE_ENDED : 0, LEASE_LINE_OBSERVED));
    }
    list_move_all(&l->unobserved, &l->observed);
}

void lease_tickets_expire(struct lease *l)
{
    while (l->expiries.root != NULL && l->expiries.root->key <= l->now_ms) {
        struct ticket *t = CONTAINER_OF(l->expiries.root, struct ticket, expiry);
        update_ticket(l, t, combine_state_bits(t, 0, LEASE_LINE_DOUBTS));
    }
}

uint64_t lease_pop_dropped_start_count(struct lease *l)
{
    const uint64_t dropped = l->dropped;

    l->dropped = 0;
    return dropped;
}

/* ---- limits that change ---- */

static void move_job_to_shard(struct lease *l, struct job *job, uint8_t to)
{
    struct lease_link *former = l->shards[job->shard].coordinator;
    const uint8_t from = job->shard;

    LIST_EACH (pos, &job->tickets) {
        struct ticket *t = LIST_ITEM(pos, struct ticket, of_job);
        const uint8_t state = t->state;
        job->shard = from;
        set_ticket_state(l, t, 0);
        mark_ticket_unchanged(l, t);
        job->shard = to;
        set_ticket_state(l, t, state);
        list_remove(&t->of_shard);
        list_push_back(&l->shards[to].tickets, &t->of_shard);
    }
    lease_tickets_resend(l, former); /* so that the former coordinator forgets these tickets */
}

void lease_update_job_limits(struct lease *l, const struct lease_job *spec, bool recheck)
{
    struct job *job = map_get(&l->jobs, str_of(spec->name));
    const uint8_t shard = lease_get_job_shard(spec);

    l->recheck |= recheck ? lease_get_shard_bit(shard) : 0;
    if (recheck && spec->exclusive) {
        l->shards[shard].limited_ms = l->now_ms;
    }
    if (job == NULL) {
        return;
    }
    job->spec = *spec;
    if (job->shard != shard) {
        move_job_to_shard(l, job, shard);
    }
    /* The last update_ticket() may free the job, so check for the end of its list before each call.
     */
    for (struct list *pos = job->tickets.next; pos != NULL;) {
        struct ticket *t = LIST_ITEM(pos, struct ticket, of_job);
        pos = pos->next != &job->tickets ? pos->next : NULL;
        t->number = (t->state & LEASE_LINE_WANTS) != 0 ? ++l->serial : t->number;
        update_ticket(l, t, t->state);
    }
}

const char *lease_get_next_job_name(const struct lease *l, size_t *pos)
{
    const struct job *job = map_next(&l->jobs, pos);

    return job != NULL ? job->spec.name : NULL;
}

void lease_drop_job_tickets(struct lease *l, const char *name)
{
    struct job *job = map_get(&l->jobs, str_of(name));

    for (struct list *pos = job != NULL ? job->tickets.next : NULL; pos != NULL;) {
        struct ticket *t = LIST_ITEM(pos, struct ticket, of_job);
        pos = pos->next != &job->tickets ? pos->next : NULL;
        if (t->id.attempt != 0) {
            list_remove(&t->news);
            update_ticket(l, t, 0);
        }
    }
}

/* ---- reports and verdicts ---- */

void lease_tickets_resend(struct lease *l, struct lease_link *link)
{
    link->out.due = link->out.due || link->out.seq != 0;
    link->out.session = ++l->serial;
    link->out.seq = 0;
    for (size_t shard = 0; shard < LEASE_SHARDS; shard++) {
        if ((link->out.shards & lease_get_shard_bit(shard)) == 0) {
            continue;
        }
        LIST_EACH (pos, &l->shards[shard].tickets) {
            struct ticket *t = LIST_ITEM(pos, struct ticket, of_shard);
            if ((t->state & LEASE_LINE_WANTS) != 0) {
                t->why = (struct lease_why){ .verdict = LEASE_PENDING };
            }
            mark_ticket_changed(l, t);
        }
    }
}

static void ticket_write(const struct lease *l, const struct ticket *t, struct buf *out)
{
    const int64_t ago_ms = (int64_t)l->now_ms - t->started_ms;
    struct lease_line line = { .id = t->id,
                               .state = t->state,
                               .shard = t->job->shard,
                               .ask_flags = t->ask_flags,
                               .doubted = t->doubted,
                               .started_ago_ms =
                                   ago_ms < UINT32_MAX ? (uint32_t)ago_ms : UINT32_MAX,
                               .number = t->number,
                               .rank = t->rank,
                               .amount = t->amount,
                               .job = t->job->spec };

    memcpy(line.key, t->key, sizeof line.key);
    memcpy(line.schedule, t->schedule, sizeof line.schedule);
    lease_write_report_line(out, &line);
}

uint32_t lease_tickets_write(struct lease *l, uint64_t shards, struct buf *out)
{
    uint32_t lines = 0;

    for (; lines < LEASE_LINES_MAX && (l->changed & shards) != 0; lines++) {
        const struct lease_shard *shard = &l->shards[__builtin_ctzll(l->changed & shards)];
        struct ticket *t = LIST_ITEM(shard->changed.next, struct ticket, changed);
        ticket_write(l, t, out);
        mark_ticket_unchanged(l, t);
        t->reported = true;
        if ((t->state & LEASE_LINE_ALIVE) == 0) {
            ticket_free(l, t);
        }
    }
    return lines;
}

void lease_ticket_apply_verdict(struct lease *l, const struct lease_link *from,
                                const struct lease_wire_verdict *v)
{
    struct ticket *t = find_ticket(l, &v->id);
    const unsigned needs = v->verdict == LEASE_REPLACED ? LEASE_LINE_HOLDS : LEASE_LINE_WANTS;

    if (t == NULL || t->number != v->number || (t->state & needs) == 0 ||
        l->shards[t->job->shard].coordinator != from) {
        return;
    }
    if ((t->why.verdict != v->verdict || v->verdict == LEASE_REPLACED) && list_empty(&t->news)) {
        list_push_back(&l->news, &t->news);
    }
    t->why =
        (struct lease_why){ v->verdict, v->node, v->wait_ms != 0 ? l->now_ms + v->wait_ms : 0 };
    if (v->verdict == LEASE_GRANTED) {
        /* no report is needed: the coordinator knows this already */
        set_ticket_state(l, t, combine_state_bits(t, LEASE_LINE_HOLDS, LEASE_LINE_WANTS));
    } else if (v->verdict == LEASE_UNCONFIRMED || v->verdict == LEASE_RATE ||
               v->verdict == LEASE_EARLIER_COORDINATOR) {
        t->job->why = t->why;
    }
}

bool lease_pop_changed_verdict(struct lease *l, struct lease_id *ret_id, enum lease_verdict *ret)
{
    if (list_empty(&l->news)) {
        return false;
    }
    struct ticket *t = LIST_ITEM(l->news.next, struct ticket, news);
    list_remove(&t->news);
    *ret_id = t->id;
    *ret = t->why.verdict;
    return true;
}

struct lease_why lease_get_wait_reason(const struct lease *l, struct lease_id id, const char *name)
{
    const struct ticket *t = find_ticket(l, &id);
    const struct job *job = map_get(&l->jobs, str_of(name));

    if (job == NULL) {
        return (struct lease_why){ .verdict = LEASE_PENDING };
    }
    /* For a rate limit, the coordinator updates the time of the next start only in the oldest
     * waiting ticket, so prefer the job's verdict if that has a later time. */
    const bool is_job_newer =
        t == NULL || (t->why.verdict == LEASE_RATE && job->why.until_ms > t->why.until_ms);
    struct lease_why why = is_job_newer ? job->why : t->why;
    if (why.verdict == LEASE_PENDING) {
        why.node = l->shards[job->shard].coordinator->member.id;
    }
    return why;
}

void lease_free_tickets(struct lease *l)
{
    for (size_t shard = 0; shard < LEASE_SHARDS; shard++) {
        LIST_EACH_SAFE (pos, &l->shards[shard].tickets) {
            ticket_free(l, LIST_ITEM(pos, struct ticket, of_shard));
        }
    }
    map_release(&l->tickets);
    map_release(&l->jobs);
}
