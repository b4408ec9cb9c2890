/*
 * Finds members that gossip, but do not respond to requests.
 *
 *   a member arrives, or a request to it fails ─> probes ─┬─ any response: done
 *                                                         └─ none for long: named in the metadata
 *
 * A probe needs neither a disk nor a slot, and its failure counts only while the member
 * gossips. So a member that is busy, stalled or dead is not named. All nodes see the
 * same metadata, from which fitness_is_node_unreachable() picks the node that steps back.
 *
 * A link between a runner and a full member is judged by the other links of both:
 *
 *   two full members, or the only one, cannot use the runner    the runner steps back
 *   one member alone cannot use half of the runners, or three   it steps back after LONE_MEMBER_MS
 *   that member has not stepped back after LONE_RUNNER_MS       the runner steps back
 *
 * A refused certificate is a response. It fails the requests of both nodes alike, so as a failure
 * it could make the node with the good certificate step back.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/cluster/uv_fitness_internal.h"
#include "common/mem.h"

enum {
    PROBE_MS = 3000, /* a probe's deadline, and the interval between probes */
    /* Both grow by PROBE_MS for each so many members whose probes fail: many failures are a sign of
     * overload, and each failed probe costs the next one a handshake. */
    FAILING_PER_STEP = 4,
    FAILURES_MIN = 3,
    /* Concurrent probes. A member for which there is no room gets its probe at a later failure. */
    PROBES_MAX = 16,
    CONTROLS = 3, /* others of a role that are probed after a failure, to tell which side failed */
    BREAKS_MAX = 1024, /* more say nothing new about a single node */
    /* By then, the other full members have probed the same runners. */
    LONE_MEMBER_MS = 2 * FAILURES_MIN * PROBE_MS,
    LONE_RUNNER_MS = 2 * LONE_MEMBER_MS,
};

struct probe {
    struct node *node; /* NULL: unused */
    char name[RUN_NODE_CAP];
    uint64_t boot, sent_ms;
    unsigned failures;
    bool is_sent;
    bool has_failed; /* the last probe has, whether or not that counted in `failures` */
    bool is_heard;   /* a message of the member has arrived since the last probe ended */
};

struct fitness_reach {
    struct probe probes[PROBES_MAX];
    uint64_t lone_ms; /* since when a link to a runner is broken at one full member only, or 0 */
};

void fitness_init_reachability(struct node *n)
{
    n->cluster->fitness->reach = scope_alloc(&n->scope, sizeof(struct fitness_reach), NULL);
}

static struct probe *find_probe(const struct node *n, const char *name)
{
    struct probe *v = n->cluster->fitness->reach->probes;

    for (size_t i = 0; i < PROBES_MAX; i++) {
        if (strcmp(v[i].name, name) == 0) {
            return &v[i];
        }
    }
    return NULL;
}

/* Returns an unused probe, else the probe of a dead member, else NULL. */
static struct probe *find_free_probe_slot(const struct node *n)
{
    struct probe *v = n->cluster->fitness->reach->probes;
    struct probe *spare = find_probe(n, "");

    for (size_t i = 0; i < PROBES_MAX && spare == NULL; i++) {
        const struct member *m = member_find(n, str_of(v[i].name));
        if (!v[i].is_sent && (m == NULL || !m->alive)) {
            spare = &v[i];
        }
    }
    return spare;
}

void cluster_suspect_unreachable(struct node *n, const char *name)
{
    const struct member *m = member_find(n, str_of(name));

    if (n->cluster->fitness == NULL || m == NULL || !m->alive ||
        (m->hidden && !m->is_cut_off && m->refused_ms == 0) || find_probe(n, name) != NULL) {
        return;
    }
    struct probe *p = find_free_probe_slot(n);
    if (p != NULL) {
        *p = (struct probe){ .node = n, .boot = m->boot, .sent_ms = loop_now_ms(n->loop) };
        p->sent_ms -= PROBE_MS;
        (void)str_copy(p->name, sizeof p->name, str_of(name));
    }
}

/* The shared table needs gossip's TCP port for large differences. */
static bool is_gossip_port_closed(const struct node *n, const char *name)
{
    return n->cluster->gossip != NULL && gossip_is_port_closed(n->cluster->gossip, str_of(name));
}

void cluster_mark_member_reachable(struct node *n, const char *name)
{
    struct probe *p = n->cluster->fitness != NULL ? find_probe(n, name) : NULL;

    if (p != NULL && !is_gossip_port_closed(n, name)) {
        p->failures = 0;
    }
}

void fitness_record_message_from_member(struct node *n, struct str name)
{
    const struct member *m = member_find(n, name);
    struct probe *p = m != NULL ? find_probe(n, m->name) : NULL;

    if (p != NULL) {
        p->is_heard = true;
    } else if (m != NULL && is_gossip_port_closed(n, m->name)) {
        cluster_suspect_unreachable(n, m->name);
    }
}

static void probe_other_members(struct node *n, bool are_runners)
{
    unsigned left = CONTROLS;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (left != 0 && member_takes_requests(m) && m->is_runner == are_runners &&
            find_probe(n, m->name) == NULL) {
            cluster_suspect_unreachable(n, m->name);
            left--;
        }
    }
}

static void on_probe_response(void *arg, struct http_call *call, int rc, int status,
                              const char *why)
{
    struct probe *p = arg;
    struct node *n = p->node;
    const struct member *m = member_find(n, str_of(p->name));

    p->is_sent = false;
    /* A revoked certificate fails a new handshake, and gets 403 on an older connection. */
    const bool is_refused = rc == -EACCES || (rc == 0 && status == 403);
    if (rc == 0 || is_refused) {
        member_update_tls_refusal(n, str_of(p->name), is_refused);
    }
    if (m == NULL || is_refused || (rc == 0 && !is_gossip_port_closed(n, p->name))) {
        *p = (struct probe){ .node = NULL };
        return;
    }
    /* A member whose address has changed is heard, but is suspected again and again. When many
     * members die at once, gossip slows down, and calls some of them alive for half a minute. */
    const bool is_gossip_slow =
        n->cluster->gossip != NULL && gossip_health(n->cluster->gossip) != 0;
    const bool is_running = (m->state == GOSSIP_ALIVE && !is_gossip_slow) || p->is_heard;
    p->is_heard = false;
    p->has_failed = true;
    if (fitness_is_in_minority(n)) {
        p->failures = 0;
        return;
    }
    if (!is_running || fitness_has_process_stalled(n) || p->failures == FAILURES_MIN) {
        return;
    }
    if (++p->failures == 1) {
        probe_other_members(n, false);
        if (m->is_runner) {
            probe_other_members(n, true);
        }
    } else if (p->failures == FAILURES_MIN) {
        log_warn("member '%s' sends membership messages (gossip), but does not respond to "
                 "requests: %s",
                 p->name, rc == 0 ? "its gossip port takes no TCP connections" : err_name(rc));
    }
}

static uint64_t get_probe_interval_ms(const struct node *n)
{
    uint64_t failing = 0;

    for (size_t i = 0; i < PROBES_MAX; i++) {
        const struct probe *p = &n->cluster->fitness->reach->probes[i];
        const struct member *m = p->has_failed ? member_find(n, str_of(p->name)) : NULL;
        failing += m != NULL && m->alive;
    }
    return failing > FAILING_PER_STEP
               ? (failing + FAILING_PER_STEP - 1) / FAILING_PER_STEP * PROBE_MS
               : PROBE_MS;
}

/* The body is larger than a frame, so that a path that drops large frames fails too. */
static void send_probe(struct probe *p, const struct http_target *to, uint64_t deadline_ms)
{
    struct node *n = p->node;
    const struct http_call_events events = { .on_done = on_probe_response,
                                             .arg = p,
                                             .scope = &n->scope };
    char body[CLUSTER_PROBE_BYTES + 1];
    struct http_call *call =
        http_call_new(peer_get_stream_client(n), to, "POST", "/v1/peer/probe", UINT16_MAX, &events);

    p->is_sent = true;
    p->sent_ms = loop_now_ms(n->loop);
    (void)snprintf(body, sizeof body, "%*s", CLUSTER_PROBE_BYTES, "{}");
    peer_add_node_header(n, call);
    http_call_header(call, "Content-Type", "application/json");
    http_call_body(call, body, CLUSTER_PROBE_BYTES);
    http_call_deadline(call, deadline_ms);
    http_call_send(call);
}

void fitness_send_due_probes(struct node *n, struct gossip_fitness *ret)
{
    const uint64_t interval_ms = get_probe_interval_ms(n);
    size_t named = 0;

    for (size_t i = 0; i < PROBES_MAX; i++) {
        struct probe *p = &n->cluster->fitness->reach->probes[i];
        const struct member *m = p->node != NULL ? member_find(n, str_of(p->name)) : NULL;
        struct http_target to;
        if (m == NULL && !p->is_sent) {
            *p = (struct probe){ .node = NULL };
        }
        if (m == NULL) {
            continue;
        }
        if (m->boot != p->boot) {
            p->boot = m->boot;
            p->failures = 0;
        }
        if (m->alive && !p->is_sent && loop_now_ms(n->loop) - p->sent_ms >= interval_ms &&
            peer_find_address(n, str_of(p->name), &to)) {
            send_probe(p, &to, interval_ms);
        }
        if (p->failures == FAILURES_MIN && named < GOSSIP_UNREACHED_MAX) {
            ret->unreached[named++] = m->id;
        }
    }
}

static size_t add_broken_links(const struct node *n, uint32_t from,
                               const struct gossip_fitness *said, struct fitness_break *v,
                               size_t len)
{
    for (size_t i = 0; i < GOSSIP_UNREACHED_MAX && said->unreached[i] != 0; i++) {
        const struct roster_node *to = roster_find_node(n, said->unreached[i]);
        if (len < BREAKS_MAX && to != NULL && to->alive && !to->is_runner) {
            const bool is_cut_off =
                to->id == n->id32 ? n->cluster->announced.is_cut_off : to->is_cut_off;
            v[len++] = (struct fitness_break){ from, to->id, is_cut_off };
        }
    }
    return len;
}

static bool names_unreached_node(const struct gossip_fitness *said, uint32_t id)
{
    for (size_t i = 0; i < GOSSIP_UNREACHED_MAX; i++) {
        if (said->unreached[i] == id) {
            return true;
        }
    }
    return false;
}

/* ---- links between runners and full members ---- */

void fitness_probe_runners_named_by(struct node *n, const struct member *m)
{
    for (size_t i = 0; i < GOSSIP_UNREACHED_MAX && m->announced.unreached[i] != 0; i++) {
        const struct member *named = member_find_live_by_id(n, m->announced.unreached[i]);
        if (!base_is_runner(n) && named != NULL && named->is_runner != m->is_runner) {
            cluster_suspect_unreachable(n, m->is_runner ? m->name : named->name);
        }
    }
}

static bool is_own_link_broken(const struct node *n, const struct member *m)
{
    return names_unreached_node(&m->announced, n->id32) ||
           names_unreached_node(&n->cluster->announced, m->id);
}

/* Returns whether `is_lone` has been true for delay_ms. A node that has stepped back does not wait
 * again. */
static bool has_lone_break_lasted(const struct node *n, bool is_lone, uint64_t delay_ms)
{
    struct fitness_reach *r = n->cluster->fitness->reach;
    const uint64_t now_ms = loop_now_ms(n->loop);

    r->lone_ms = !is_lone ? 0 : r->lone_ms != 0 ? r->lone_ms : now_ms;
    return is_lone &&
           (now_ms - r->lone_ms >= delay_ms || n->cluster->announced.state == FITNESS_UNREACHABLE);
}

static bool is_runner_unreachable(const struct node *n)
{
    size_t members = 0;
    size_t broken = 0;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (member_takes_requests(m) && !m->is_runner) {
            members++;
            broken += is_own_link_broken(n, m);
        }
    }
    return has_lone_break_lasted(n, broken != 0, broken == 1 && members > 1 ? LONE_RUNNER_MS : 0);
}

/* Is there another full member, and are the links of all others to the runner known to work? A
 * member whose list is full may have left the runner out. */
static bool do_others_reach_runner(const struct node *n, const struct member *runner)
{
    bool has_other = false;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (!member_is_alive(m) || m->is_runner) {
            continue;
        }
        if (m->announced.unreached[GOSSIP_UNREACHED_MAX - 1] != 0 ||
            names_unreached_node(&m->announced, runner->id) ||
            names_unreached_node(&runner->announced, m->id)) {
            return false;
        }
        has_other |= member_takes_requests(m);
    }
    return has_other;
}

bool fitness_misses_runners_alone(const struct node *n)
{
    size_t runners = 0;
    size_t missed = 0;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (member_takes_requests(m) && m->is_runner) {
            runners++;
            missed += is_own_link_broken(n, m) && do_others_reach_runner(n, m);
        }
    }
    return !base_is_runner(n) && missed != 0 &&
           (2 * missed >= runners || missed >= GOSSIP_UNREACHED_MAX);
}

bool fitness_is_own_node_unreachable(const struct node *n)
{
    struct fitness_break v[BREAKS_MAX];

    if (base_is_runner(n)) {
        return is_runner_unreachable(n);
    }
    if (has_lone_break_lasted(n, fitness_misses_runners_alone(n), LONE_MEMBER_MS)) {
        return true;
    }
    size_t len = add_broken_links(n, n->id32, &n->cluster->announced, v, 0);

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->alive && !m->is_runner) {
            len = add_broken_links(n, m->id, &m->announced, v, len);
        }
    }
    return len != 0 && fitness_is_node_unreachable(n->id32, v, len);
}
