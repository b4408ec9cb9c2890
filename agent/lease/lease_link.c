/* Decides which node coordinates each shard (a 64th of the jobs), when a member's report is due,
 * and when a coordinator knows enough to grant. A session is one member's unbroken series of
 * reports. A coordinator begins a new term whenever it needs fresh reports from all members. */
#include <errno.h>

#include "agent/lease/lease_internal.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/num.h"
#include "common/rendezvous.h"

enum {
    RETRY_MS = 200, /* delay after a failed report, and between two polls */
    /* while permit requests wait, member and coordinator each check this often if the other has
     * restarted */
    HEARTBEAT_MS = 2000,
    VIEW_MS = 5000, /* how long after a membership change to wait for members whose view differs */
    /* An absent member's permit requests keep their place in line this long, for their runs' next
     * owner. */
    KEEP_TURN_MS = 2000,
    /* A gap this long between two ticks is a stall: the members may have given up on this node. */
    STALL_MS = 2000,
    /* how often to drop an absent member's expired starts from the rate limits, once its lease has
     * expired */
    SWEEP_MS = 60000,
};

static struct lease_link *find_member_link(const struct lease *l, uint32_t id)
{
    LIST_EACH (pos, &l->links) {
        struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        if (link->member.id == id) {
            return link;
        }
    }
    return NULL;
}

/* ---- terms ---- */

static void allow_grants_in_confirmed_shards(struct lease *l)
{
    l->open = UINT64_MAX;
    LIST_EACH (pos, &l->links) {
        const struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        if (link->member.present) {
            l->open &= link->in.confirmed == l->term ? link->in.shards : 0;
        }
    }
    for (size_t shard = 0; shard < LEASE_SHARDS; shard++) {
        lease_wake_first_waiter(l, &l->shards[shard].gate);
    }
}

static void begin_new_term(struct lease *l)
{
    l->term++;
    l->open = 0;
    LIST_EACH (pos, &l->links) {
        LIST_ITEM(pos, struct lease_link, link)->in.poll_ms = 0;
    }
}

/* ---- members ---- */

static struct lease_link *create_member_link(struct lease *l, uint32_t id)
{
    struct lease_link *link = mem_zalloc(sizeof *link);

    link->member.id = id;
    link->absent_ms = l->now_ms;
    link->out.session = ++l->serial;
    list_init(&link->in.entries);
    list_init(&link->in.untold);
    list_push_back(&l->links, &link->link);
    return link;
}

static void free_member_link(struct lease *l, struct lease_link *link)
{
    LIST_EACH_SAFE (pos, &link->in.entries) {
        lease_drop_reported_ticket(l, LIST_ITEM(pos, struct lease_entry, of_link));
    }
    list_remove(&link->link);
    mem_free(link);
}

static struct lease_link *pick_shard_coordinator(const struct lease *l, size_t shard,
                                                 bool or_silent)
{
    const uint64_t key = rendezvous_weight(shard, 0);
    struct lease_link *best = NULL;
    uint64_t best_weight = 0;

    LIST_EACH (pos, &l->links) {
        struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        const uint64_t weight = link->member.is_runner
                                    ? 0
                                    : (uint64_t)!link->member.draining << 63 |
                                          rendezvous_weight(key, link->member.id) >> 1;
        if ((link->member.present || (or_silent && link->has_lease)) &&
            (best == NULL || weight > best_weight)) {
            best = link;
            best_weight = weight;
        }
    }
    INSIST(best != NULL); /* this node itself is always present */
    return best;
}

static void choose_coordinators(struct lease *l)
{
    uint64_t moved = 0;

    for (size_t shard = 0; shard < LEASE_SHARDS; shard++) {
        struct lease_link *first = pick_shard_coordinator(l, shard, true);
        l->shards[shard].silent = first->member.present ? NULL : first;
        struct lease_link *coordinator =
            first->member.present ? first : pick_shard_coordinator(l, shard, false);
        moved |= coordinator != l->shards[shard].coordinator ? lease_get_shard_bit(shard) : 0;
        l->shards[shard].coordinator = coordinator;
        lease_wake_first_waiter(l, &l->shards[shard].fence);
    }
    LIST_EACH (pos, &l->links) {
        struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        uint64_t shards = 0;
        for (size_t shard = 0; shard < LEASE_SHARDS; shard++) {
            shards |= l->shards[shard].coordinator == link ? lease_get_shard_bit(shard) : 0;
        }
        link->in.known_shards &= link->member.present || link->has_lease ? ~moved : 0;
        if (shards != link->out.shards) {
            link->out.shards = shards;
            lease_tickets_resend(l, link);
        }
    }
}

/* An earlier process of this node may have known attempts on the member, or doubted them. */
static bool may_be_unheard(const struct lease *l, const struct lease_member *m, uint64_t absent_ms)
{
    return !m->present && m->is_awaited && absent_ms < l->began_ms + l->cfg.lease_ms &&
           l->now_ms < absent_ms + l->cfg.lease_ms;
}

/* Updates a member's state. Returns true if the member was present and no longer is. */
static bool update_member_presence(struct lease *l, struct lease_link *link,
                                   const struct lease_member *m)
{
    const bool is_lost = link->member.present && !m->present;

    if (is_lost) {
        link->absent_ms = l->now_ms;
        link->has_lease = !link->member.said_goodbye;
        link->in.seq = 0;
    }
    if (is_lost || (!m->present && m->said_goodbye && !link->member.said_goodbye)) {
        link->sweep_ms = l->now_ms + num_min(KEEP_TURN_MS, l->cfg.lease_ms);
    }
    /* Keep an absent member's last `draining` flag: it may still coordinate the shards that it had
     * then. */
    link->member.draining = m->present ? m->draining : link->member.draining;
    link->member.is_runner = m->is_runner;
    link->member.present = m->present;
    link->member.said_goodbye = m->said_goodbye;
    link->member.is_awaited = m->is_awaited;
    link->has_lease = link->has_lease && !m->present && !m->said_goodbye;
    link->is_unheard = link->in.confirmed == 0 && may_be_unheard(l, m, link->absent_ms);
    return is_lost;
}

static void choose_coordinators_if_changed(struct lease *l)
{
    uint64_t view = 0;
    uint64_t leases = 0;

    LIST_EACH (pos, &l->links) {
        const struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        const uint64_t hash =
            rendezvous_weight(link->member.is_runner ? 2 : link->member.draining, link->member.id);
        view += link->member.present ? hash : 0;
        leases += (link->has_lease ? hash : 0) + (link->is_unheard ? hash : 0);
    }
    if (view != l->view || leases != l->leases) {
        choose_coordinators(l);
    }
    if (view != l->view) {
        l->view_ms = l->now_ms;
        begin_new_term(l);
    }
    l->view = view;
    l->leases = leases;
}

int lease_set_members(struct lease *l, const struct lease_member *v, size_t len)
{
    struct list *hint = l->links.next; /* the members usually come in the same order as last time */
    int lost = 0;

    for (size_t i = 0; i < len; i++) {
        struct lease_link *link =
            hint != &l->links ? LIST_ITEM(hint, struct lease_link, link) : NULL;
        link = link != NULL && link->member.id == v[i].id ? link : find_member_link(l, v[i].id);
        if (link == NULL && (v[i].present || may_be_unheard(l, &v[i], l->now_ms))) {
            link = create_member_link(l, v[i].id);
        }
        if (link != NULL) {
            struct lease_member m = v[i];
            /* A member that was cut off may then die, again and again if it keeps crashing. */
            m.present = m.present && !(m.is_silent && link->has_lease);
            lost += update_member_presence(l, link, &m);
            link->named = true;
            hint = link->link.next;
        }
    }
    LIST_EACH (pos, &l->links) {
        struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        struct lease_member m = link->member;
        m.present = m.id == l->cfg.self || (m.present && link->named);
        lost += update_member_presence(l, link, &m);
        link->named = false;
        l->draining = m.id == l->cfg.self ? m.draining : l->draining;
    }
    choose_coordinators_if_changed(l);
    lease_decide_waiting_requests(l);
    return lost;
}

void lease_set_ready_to_report(struct lease *l, bool ready)
{
    l->ready = ready;
}

uint32_t lease_get_coordinator(const struct lease *l, const struct lease_job *job)
{
    return l->shards[lease_get_job_shard(job)].coordinator->member.id;
}

/* ---- the member reports ---- */

/* Returns when this node, as a coordinator, should poll the member for a report. */
static uint64_t get_next_poll_ms(const struct lease *l, const struct lease_link *link)
{
    if (!list_empty(&link->in.untold) || (l->waiting != 0 && link->in.confirmed != l->term)) {
        return link->in.poll_ms;
    }
    for (size_t shard = 0; l->waiting != 0 && shard < LEASE_SHARDS; shard++) {
        if (l->shards[shard].gate.refs != 0 &&
            (link->in.shards & lease_get_shard_bit(shard)) == 0) {
            return link->in.poll_ms;
        }
    }
    return l->waiting != 0 && !list_empty(&link->in.entries)
               ? num_max(link->in.poll_ms, link->in.heard_ms + HEARTBEAT_MS)
               : UINT64_MAX;
}

static uint64_t get_next_report_ms(const struct lease *l, const struct lease_link *link)
{
    const bool hurries = link->out.contended || l->draining || link->member.id == l->cfg.self;

    if (!l->ready || !link->member.present || link->out.busy_session != 0) {
        return UINT64_MAX;
    }
    uint64_t at = get_next_poll_ms(l, link);
    if (link->out.due || ((hurries ? l->changed : l->urgent) & link->out.shards) != 0) {
        at = 0;
    } else if ((l->changed & link->out.shards) != 0) {
        at = num_min(at, l->lazy_ms);
    }
    if ((l->asking & link->out.shards) != 0) {
        at = num_min(at, link->out.sent_ms + HEARTBEAT_MS);
    }
    return num_max(at, link->out.retry_ms);
}

static struct lease_link *find_link_with_due_report(const struct lease *l)
{
    LIST_EACH (pos, &l->links) {
        struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        if (get_next_report_ms(l, link) <= l->now_ms) {
            return link;
        }
    }
    return NULL;
}

bool lease_needs_local_attempt_list(const struct lease *l)
{
    const struct lease_link *link = find_link_with_due_report(l);

    return link != NULL && (link->member.id != l->cfg.self || link->out.echoed != l->term);
}

bool lease_write_next_report(struct lease *l, uint32_t *ret_to, struct buf *out)
{
    AUTO_BUF struct buf lines = BUF_INIT(LEASE_MESSAGE_MAX);
    struct lease_link *link = find_link_with_due_report(l);

    if (link == NULL) {
        return false;
    }
    struct lease_report_head h = { .boot = l->cfg.boot,
                                   .session = link->out.session,
                                   .seq = ++link->out.seq,
                                   .shards = link->out.shards,
                                   .view = l->view,
                                   .echo = link->out.echo,
                                   .term = l->term,
                                   .lines = lease_tickets_write(l, link->out.shards, &lines) };
    link->out.due = (l->changed & link->out.shards) != 0;
    h.flags |= link->out.due ? LEASE_REPORT_MORE : 0;
    h.flags |= (l->recheck & link->out.shards) != 0 ? LEASE_REPORT_RECHECK : 0;
    if (get_next_poll_ms(l, link) <= l->now_ms) {
        h.flags |= LEASE_REPORT_POLL;
        link->in.poll_ms = l->now_ms + RETRY_MS;
    }
    l->recheck &= ~link->out.shards;
    link->out.echoed = h.echo;
    link->out.busy_session = h.session;
    link->out.sent_ms = l->now_ms;
    lease_write_report_header(out, &h);
    /* If this fails, the report has fewer lines than its head says, and the coordinator refuses it.
     */
    (void)buf_addstr(out, buf_str(&lines));
    *ret_to = link->member.id;
    return true;
}

void lease_handle_report_response(struct lease *l, uint32_t to, struct str answer)
{
    struct lease_link *link = find_member_link(l, to);
    struct lease_answer_head h;
    struct lease_wire_verdict v;
    struct cur c;

    REQUIRE(link != NULL && link->out.busy_session != 0);
    const bool is_current = link->out.busy_session == link->out.session;
    link->out.busy_session = 0;
    if (!is_current) {
        return;
    }
    cur_init(&c, answer.p, answer.n);
    const bool came = lease_read_response_header(&c, &h);
    bool ok = came && (h.flags & LEASE_ANSWER_REFUSED) == 0;
    for (uint32_t i = 0; ok && i < h.verdicts && (ok = lease_verdict_read(&c, &v)); i++) {
        lease_ticket_apply_verdict(l, link, &v);
    }
    if (!ok) {
        CODE_PROBE(lease_report_failed);
        link->out.retry_ms = !came || link->out.seq == 1 ? l->now_ms + RETRY_MS : 0;
        lease_tickets_resend(l, link);
        return;
    }
    link->out.echo = h.term;
    link->out.contended = (h.flags & LEASE_ANSWER_CONTENDED) != 0;
    link->out.due = link->out.due || (h.flags & LEASE_ANSWER_MORE) != 0 ||
                    (link->out.contended && h.term != link->out.echoed);
}

bool lease_are_reports_delivered(const struct lease *l)
{
    LIST_EACH (pos, &l->links) {
        if (LIST_ITEM(pos, struct lease_link, link)->out.busy_session != 0) {
            return false;
        }
    }
    return l->changed == 0;
}

/* ---- the coordinator responds ---- */

/* Returns true if the report is the next one in the member's session (its series of reports), or
 * begins a newer session. A new session also begins a new term, so all members must report again.
 */
static bool is_report_in_sequence(struct lease *l, struct lease_link *link,
                                  const struct lease_report_head *h)
{
    const bool same_boot = h->boot == link->in.boot;

    if (h->seq != 1) {
        return same_boot && h->session == link->in.session && link->in.seq != 0 &&
               h->seq == link->in.seq + 1;
    }
    if (same_boot && h->session <= link->in.session) {
        return false;
    }
    link->in.boot = h->boot;
    link->in.session = h->session;
    link->in.sessions++;
    link->in.syncing = true;
    while (!list_empty(&link->in.untold)) {
        list_remove(link->in.untold.next);
    }
    begin_new_term(l);
    return true;
}

static int apply_report_lines(struct lease *l, struct lease_link *link,
                              const struct lease_report_head *h, struct cur *c)
{
    bool recheck = (h->flags & LEASE_REPORT_RECHECK) != 0;
    struct lease_line line;

    for (uint32_t i = 0; i < h->lines; i++) {
        const int rc =
            lease_read_report_line(c, &line) ? lease_apply_report_line(l, link, &line) : -EINVAL;
        if (rc < 0) {
            return rc;
        }
        recheck = recheck || rc == 1;
    }
    if (recheck) {
        begin_new_term(l);
    }
    return 0;
}

static void confirm_reported_shards(struct lease *l, struct lease_link *link,
                                    const struct lease_report_head *h)
{
    const bool is_whole = (h->flags & LEASE_REPORT_MORE) == 0;
    const bool was_confirmed = link->in.confirmed == l->term;

    if (is_whole && link->in.syncing) {
        link->in.syncing = false;
        LIST_EACH_SAFE (pos, &link->in.entries) {
            struct lease_entry *e = LIST_ITEM(pos, struct lease_entry, of_link);
            if (e->session != link->in.sessions) {
                lease_drop_reported_ticket(l, e);
            }
        }
    }
    /* Do not trust the report yet if the member sees a different membership, for up to VIEW_MS: it
     * may still have to take over the runs of a lost node. */
    const bool agrees = was_confirmed || h->view == l->view || l->now_ms >= l->view_ms + VIEW_MS;
    const bool is_confirmed = is_whole && agrees && h->echo == l->term;
    link->in.shards = h->shards;
    link->in.known_shards = is_confirmed ? h->shards : link->in.known_shards & h->shards;
    if (is_confirmed && !was_confirmed) {
        link->in.confirmed = l->term;
        lease_drop_suspected_attempts(l, link);
        allow_grants_in_confirmed_shards(l);
    }
}

static void write_report_response(struct lease *l, struct lease_link *link, struct buf *out)
{
    struct lease_answer_head h = { .term = l->term };

    for (struct list *pos = link->in.untold.next; pos != &link->in.untold; pos = pos->next) {
        if (h.verdicts == LEASE_LINES_MAX) {
            h.flags |= LEASE_ANSWER_MORE;
            break;
        }
        h.verdicts++;
    }
    h.flags |= l->waiting != 0 ? LEASE_ANSWER_CONTENDED : 0;
    lease_write_response_header(out, &h);
    for (uint32_t i = 0; i < h.verdicts; i++) {
        struct lease_entry *e = LIST_ITEM(link->in.untold.next, struct lease_entry, untold);
        const uint64_t wait_ms = num_max(e->why.until_ms, l->now_ms) - l->now_ms;
        const struct lease_wire_verdict v = { e->permit->id, e->number, e->why.verdict, e->why.node,
                                              (uint32_t)num_min(wait_ms, UINT32_MAX) };
        list_remove(&e->untold);
        lease_verdict_write(out, &v);
    }
}

int lease_receive_report(struct lease *l, uint32_t from, struct str report, struct buf *answer)
{
    struct lease_link *link = find_member_link(l, from);
    struct lease_report_head h;
    struct cur c;

    cur_init(&c, report.p, report.n);
    if (!lease_read_report_header(&c, &h)) {
        return -EINVAL;
    }
    if (link != NULL && (h.flags & LEASE_REPORT_POLL) != 0) {
        link->out.echo = h.term;
        link->out.due = true;
        link->out.retry_ms = 0;
    }
    if (link == NULL || !link->member.present || !is_report_in_sequence(l, link, &h)) {
        lease_write_response_header(answer,
                                    &(struct lease_answer_head){ LEASE_ANSWER_REFUSED, 0, 0 });
        return buf_error(answer);
    }
    link->in.seq = h.seq;
    link->in.heard_ms = l->now_ms;
    const int rc = apply_report_lines(l, link, &h, &c);
    if (rc != 0) {
        link->in.seq = 0;
        begin_new_term(l);
        return rc;
    }
    confirm_reported_shards(l, link, &h);
    lease_decide_waiting_requests(l);
    write_report_response(l, link, answer);
    return buf_error(answer);
}

/* ---- time ---- */

/* Starts new sessions with all other members, and a new term, after this process has stalled. That
 * invalidates the responses that were queued in its sockets meanwhile. */
static void resume_after_stall(struct lease *l)
{
    LIST_EACH (pos, &l->links) {
        struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        if (link->member.id != l->cfg.self) {
            CODE_PROBE(lease_resumed_after_stall);
            l->resumed_ms = l->now_ms;
            link->in.known_shards = 0;
            lease_tickets_resend(l, link);
        }
    }
    begin_new_term(l);
}

uint64_t lease_get_stall_end_ms(const struct lease *l)
{
    return l->resumed_ms;
}

void lease_tick(struct lease *l, uint64_t now_ms)
{
    l->steps++;
    if (now_ms <= l->now_ms) {
        return;
    }
    const bool has_stalled = l->now_ms != 0 && now_ms - l->now_ms >= STALL_MS;
    l->began_ms = l->now_ms == 0 ? now_ms : l->began_ms;
    l->now_ms = now_ms;
    if (has_stalled) {
        resume_after_stall(l);
    }
    lease_tickets_expire(l);
    LIST_EACH_SAFE (pos, &l->links) {
        struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        const uint64_t lease_end_ms = link->absent_ms + l->cfg.lease_ms;
        if (link->member.present || now_ms < link->sweep_ms) {
            continue;
        }
        lease_prune_absent_member(l, link);
        link->sweep_ms = now_ms < lease_end_ms ? lease_end_ms : now_ms + SWEEP_MS;
        link->has_lease = link->has_lease && now_ms < lease_end_ms;
        link->is_unheard = link->is_unheard && now_ms < lease_end_ms;
        choose_coordinators_if_changed(l);
        if (!link->has_lease && !link->is_unheard && list_empty(&link->in.entries) &&
            link->out.busy_session == 0) {
            free_member_link(l, link);
        }
    }
    lease_decide_waiting_requests(l);
}

uint64_t lease_get_deadline_ms(const struct lease *l)
{
    uint64_t at = l->expiries.root != NULL ? l->expiries.root->key : UINT64_MAX;

    at = l->wakeups.root != NULL ? num_min(at, l->wakeups.root->key) : at;
    LIST_EACH (pos, &l->links) {
        const struct lease_link *link = LIST_ITEM(pos, struct lease_link, link);
        at = num_min(at, link->member.present ? get_next_report_ms(l, link) : link->sweep_ms);
    }
    return at;
}

/* ---- start and end ---- */

struct lease *lease_new(const struct lease_config *cfg)
{
    const struct lease_member self = { .id = cfg->self, .present = true };
    struct lease *l = mem_zalloc(sizeof *l);

    l->cfg = *cfg;
    l->resumed_ms = 1;
    /* Start at a random term, so that a member's echo of an earlier process's term cannot match. */
    l->term = cfg->boot >> 1 | 1;
    /* The maps need no limit: the queue bounds the tickets that want or hold a permit, and
     * LEASE_STARTS_MAX bounds the others. */
    map_init(&l->tickets, SIZE_MAX, cfg->k0, cfg->k1);
    map_init(&l->jobs, SIZE_MAX, cfg->k0, cfg->k1);
    map_init(&l->permits, SIZE_MAX, cfg->k0, cfg->k1);
    map_init(&l->counters, SIZE_MAX, cfg->k0, cfg->k1);
    list_init(&l->links);
    list_init(&l->news);
    list_init(&l->observed);
    list_init(&l->unobserved);
    list_init(&l->doubts);
    for (size_t shard = 0; shard < LEASE_SHARDS; shard++) {
        list_init(&l->shards[shard].tickets);
        list_init(&l->shards[shard].changed);
    }
    (void)create_member_link(l, cfg->self);
    (void)lease_set_members(l, &self, 1);
    return l;
}

void lease_configure(struct lease *l, uint64_t lease_ms, uint64_t replicas)
{
    l->cfg.replicas = replicas;
    l->cfg.lease_ms = lease_ms;
}

struct lease *lease_free(struct lease *l)
{
    if (l == NULL) {
        return NULL;
    }
    lease_free_tickets(l);
    LIST_EACH_SAFE (pos, &l->links) {
        free_member_link(l, LIST_ITEM(pos, struct lease_link, link));
    }
    map_release(&l->permits);
    map_release(&l->counters);
    return mem_free(l);
}
