/*
 * The list of members. Gossip supplies the members, and the shared table supplies what each member
 * publishes about itself.
 *
 *   gossip ── member changed ──> table, struct member ──> the node's parts (struct member_news)
 *   a request ── certificate refused ──> member hidden for REFUSED_MS ──> tried again
 */
#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/base/uv_feed.h"
#include "agent/cluster/rows.h"
#include "agent/cluster/uv_cluster_internal.h"
#include "agent/cluster/uv_roster.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { REFUSED_MS = 30 * 1000 }; /* wait after a refused certificate, before the next handshake */

const struct list *member_list(const struct node *n)
{
    return &n->cluster->members;
}

size_t member_count(const struct node *n)
{
    return n->cluster->names.len;
}

static struct member *find_member_by_name(const struct node *n, struct str name)
{
    return map_get(&n->cluster->names, name);
}

const struct member *member_find(const struct node *n, struct str name)
{
    return find_member_by_name(n, name);
}

void member_note_attempt(struct node *n, struct str name)
{
    struct member *m = find_member_by_name(n, name);

    if (m != NULL) {
        m->has_started_attempt = true;
    }
}

bool member_take_attempt_note(struct node *n, struct str name)
{
    struct member *m = find_member_by_name(n, name);

    if (m == NULL || !m->has_started_attempt) {
        return false;
    }
    m->has_started_attempt = false;
    return true;
}

static const struct member *find_member_by_id(const struct node *n, uint32_t id)
{
    LIST_EACH (pos, &n->cluster->members) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->id == id) {
            return m;
        }
    }
    return NULL;
}

const struct member *member_find_live_by_id(const struct node *n, uint32_t id)
{
    const struct member *m = find_member_by_id(n, id);

    return m != NULL && m->alive && !m->hidden ? m : NULL;
}

const char *member_get_name(const struct node *n, uint32_t id)
{
    const struct member *m = find_member_by_id(n, id);

    return m != NULL ? m->name : NULL;
}

bool member_is_reported_dead(const struct node *n, const char *name)
{
    return n->cluster->gossip != NULL && gossip_is_reported_dead(n->cluster->gossip, str_of(name));
}

uint32_t cluster_hash_node_name(struct str name)
{
    struct digest d = { .algo = DIGEST_NONE };

    digest_of(DIGEST_SHA256, name.p, name.n, &d);
    return (uint32_t)d.b[0] << 24 | (uint32_t)d.b[1] << 16 | (uint32_t)d.b[2] << 8 | d.b[3];
}

bool member_is_alive(const struct member *m)
{
    return m != NULL && m->alive &&
           (!m->hidden || m->refused_ms != 0 || m->outdated || m->is_cut_off);
}

bool member_can_take_work(const struct node *n, const struct member *m)
{
    const unsigned state = m != NULL ? m->announced.state : n->cluster->announced.state;

    if (m != NULL ? m->draining || m->is_runner : n->draining || base_is_runner(n)) {
        return false;
    }
    return state == FITNESS_ACTIVE;
}

bool cluster_is_first_active_member(const struct node *n)
{
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (member_takes_requests(m) && !m->is_runner && m->fitness == FITNESS_ACTIVE &&
            m->id < n->id32) {
            return false;
        }
    }
    return !base_is_runner(n) && n->cluster->announced.state == FITNESS_ACTIVE;
}

bool cluster_has_other_full_member(const struct node *n)
{
    LIST_EACH (pos, member_list(n)) {
        if (!LIST_ITEM(pos, struct member, link)->is_runner) {
            return true;
        }
    }
    return false;
}

bool member_has_older_release(const struct member *m, enum protocol_level level)
{
    return !m->hidden && m->state != GOSSIP_LEFT && m->level < level;
}

bool cluster_supports_protocol(const struct node *n, enum protocol_level level)
{
    LIST_EACH (pos, member_list(n)) {
        if (member_has_older_release(LIST_ITEM(pos, struct member, link), level)) {
            return false;
        }
    }
    return true;
}

size_t member_list_schedulable_ids(const struct node *n, uint32_t *ids, size_t cap)
{
    size_t len = 0;

    REQUIRE(cap > 0);
    if (member_can_take_work(n, NULL)) {
        ids[len++] = n->id32;
    }
    LIST_EACH (pos, &n->cluster->members) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (len < cap && m->alive && !m->hidden && member_can_take_work(n, m)) {
            ids[len++] = m->id;
        }
    }
    return len;
}

size_t member_list_active_ids(const struct node *n, uint32_t *ids, size_t cap)
{
    size_t len = 0;

    REQUIRE(cap > 0);
    if (!base_is_runner(n) && n->cluster->announced.state == FITNESS_ACTIVE) {
        ids[len++] = n->id32;
    }
    LIST_EACH (pos, &n->cluster->members) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (len < cap && m->alive && !m->hidden && !m->is_runner &&
            m->announced.state == FITNESS_ACTIVE) {
            ids[len++] = m->id;
        }
    }
    return len;
}

/* ---- changes ---- */

static void report_member_change(struct node *n, const struct member *m, const struct member *was)
{
    bool before = was != NULL && member_takes_requests(was);
    /* A restart counts as an arrival, however short it was: the member may have lost its disk. */
    const struct member_news news = {
        .member = m,
        .came = member_takes_requests(m) && (!before || was->boot != m->boot),
        .went = before && !member_takes_requests(m),
        .died = was != NULL && was->alive && !m->alive && m->state != GOSSIP_LEFT,
    };

    if (m->alive != (was != NULL && was->alive)) {
        const bool has_left = m->state == GOSSIP_LEFT || m->is_runner;
        feed_member(n, m->alive ? "joined" : has_left ? "left" : "failed", m->name);
    }
    BASE_NOTIFY(n, member, n, &news);
}

static void remove_member(struct node *n, struct member *m)
{
    struct member was = *m;

    (void)map_remove(&n->cluster->names, str_of(m->name));
    list_remove(&m->link);
    if (m->alive) {
        m->alive = false;
        m->state = GOSSIP_DEAD;
        report_member_change(n, m, &was);
    }
    mem_free(m);
}

/* Adds a member. Gossip may know more than MEMBERS_MAX, so in a full list a live member replaces
 * the one that has been dead longest. Returns NULL if the member cannot be added. */
static struct member *add_member(struct node *n, const struct member *from)
{
    struct cluster *c = n->cluster;
    struct member *oldest = NULL;

    LIST_EACH (pos, &c->members) {
        struct member *m = LIST_ITEM(pos, struct member, link);
        if (!m->alive && (oldest == NULL || m->gone_ms < oldest->gone_ms)) {
            oldest = m;
        }
    }
    if (c->names.len >= MEMBERS_MAX && (!from->alive || oldest == NULL)) {
        if (from->alive && base_may_warn(n)) {
            log_warn("member '%s' is ignored: this node has reached its limit of %d other members",
                     from->name, MEMBERS_MAX);
        }
        return NULL;
    }
    if (c->names.len >= MEMBERS_MAX) {
        remove_member(n, oldest);
    }
    struct member *m = mem_zalloc(sizeof *m);
    (void)str_copy(m->name, sizeof m->name, str_of(from->name));
    m->id = cluster_hash_node_name(str_of(m->name));
    list_push_back(&c->members, &m->link);
    INSIST(map_add(&c->names, str_of(m->name), m) == 0);
    return m;
}

void member_add_or_update(struct node *n, const struct member *from)
{
    struct member *m = find_member_by_name(n, str_of(from->name));
    bool is_new = m == NULL;

    if (is_new && (m = add_member(n, from)) == NULL) {
        return;
    }
    const struct member was = *m;
    bool again = from->alive && (!was.alive || was.boot != from->boot);
    *m = *from;
    m->link = was.link;
    m->id = was.id;
    m->has_started_attempt = was.has_started_attempt && !again;
    m->refused_ms = again || from->hidden || !from->alive ? 0 : was.refused_ms;
    m->hidden = from->hidden || m->refused_ms != 0;
    m->gone_ms = from->alive                     ? 0
                 : was.alive || was.gone_ms == 0 ? loop_now_ms(n->loop)
                                                 : was.gone_ms;
    if (fitness_is_unfit(m->fitness)) {
        m->unfit_ms = was.unfit_ms != 0 ? was.unfit_ms : loop_now_ms(n->loop);
    }
    report_member_change(n, m, is_new ? NULL : &was);
}

/* Hides a member after a TLS certificate was refused, so that runs and requests to claim a run's
 * key do not wait for it. Certificates get renewed, so the member is probed every REFUSED_MS.
 * The member's restart or death ends the hiding too. */
void member_hide_after_tls_refusal(struct node *n, struct str name, const char *why)
{
    struct member *m = find_member_by_name(n, name);

    if (m == NULL || !member_takes_requests(m)) {
        return;
    }
    const struct member was = *m;
    m->hidden = true;
    m->refused_ms = loop_now_ms(n->loop) + REFUSED_MS;
    log_warn("member '%s' gets no runs, replicas or requests until a TLS handshake "
             "with it succeeds: %s",
             m->name, why);
    report_member_change(n, m, &was);
}

void member_update_tls_refusal(struct node *n, struct str name, bool is_refused)
{
    struct member *m = find_member_by_name(n, name);

    if (m == NULL || m->refused_ms == 0) {
        return;
    }
    if (is_refused) {
        m->refused_ms = loop_now_ms(n->loop) + REFUSED_MS;
        return;
    }
    const struct member was = *m;
    m->refused_ms = 0;
    m->hidden = false; /* the refused certificate was the only reason to hide it */
    report_member_change(n, m, &was);
}

static void tick_cluster(struct node *n)
{
    uint64_t now = loop_now_ms(n->loop);

    LIST_EACH (pos, &n->cluster->members) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->refused_ms != 0 && now >= m->refused_ms) {
            cluster_suspect_unreachable(n, m->name);
        }
        /* Rows from other members may have shown that this one belongs to the cluster. */
        struct gossip_view v;
        if (m->has_other_origin && !cluster_refuses_origin(n, m) && n->cluster->gossip != NULL &&
            gossip_find(n->cluster->gossip, str_of(m->name), &v)) {
            cluster_on_member_changed(n, GOSSIP_UPDATED, &v);
        }
    }
    cluster_store_origin(n);
    cluster_check_secrets_decryptable(n);
}

/* ---- events from gossip ---- */

/* A reason that only a newer release knows is shown as "unreachable". */
static enum fitness decode_fitness_state(uint8_t announced)
{
    return announced <= FITNESS_CRASHING ? (enum fitness)announced : FITNESS_UNREACHABLE;
}

static void read_member_from_gossip(const struct node *n, struct member *m,
                                    const struct gossip_view *v)
{
    struct gossip_meta meta;
    const uint8_t *ip = v->addr.ip;
    uint8_t len = v->addr.len;

    *m = (struct member){ .state = v->state,
                          .alive = v->state == GOSSIP_ALIVE || v->state == GOSSIP_SUSPECT };
    (void)str_copy(m->name, sizeof m->name, v->name);
    m->hidden = !v->ours || !gossip_meta_read(v->meta, &meta) || meta.http_port == 0;
    if (m->hidden) {
        return;
    }
    if (meta.http_ip_len != 0) {
        ip = meta.http_ip;
        len = meta.http_ip_len;
    }
    (void)inet_ntop(len == 4 ? AF_INET : AF_INET6, ip, m->host, sizeof m->host);
    m->port = meta.http_port;
    m->boot = meta.boot;
    m->tls = meta.tls;
    m->is_runner = meta.is_runner;
    m->level = meta.level;
    m->outdated = meta.level < PROTOCOL_OLDEST;
    m->announced = meta.fitness;
    const struct member *known = find_member_by_name(n, v->name);
    m->shares_table = cluster_get_origin(n) == 0 ||
                      (known != NULL && known->boot == m->boot && known->shares_table);
    m->has_other_origin = cluster_refuses_origin(n, m);
    m->foreign = m->has_other_origin || (meta.cluster != 0 && roster_hash_cluster_id(n) != 0 &&
                                         meta.cluster != roster_hash_cluster_id(n));
    /* A node with TLS sends nothing unencrypted, so a member without TLS gets no runs or replicas.
     */
    m->hidden = m->outdated || m->foreign || (n->tls != NULL && !m->tls);
    m->fitness = decode_fitness_state(meta.fitness.state);
    m->fault = decode_fitness_state(meta.fitness.fault);
    m->is_cut_off = !m->hidden && m->alive && meta.fitness.is_cut_off;
    m->hidden |= m->is_cut_off;
}

void cluster_on_member_changed(struct node *n, enum gossip_change change,
                               const struct gossip_view *v)
{
    struct member m;

    if (n->closing || v->self || v->name.n == 0 || v->name.n >= RUN_NODE_CAP) {
        return;
    }
    read_member_from_gossip(n, &m, v);
    if (m.alive && !m.foreign) {
        cluster_adopt_origin(n, &m);
    }
    /* Tell the shared table about the change, unless the member has only become suspect. A suspect
     * member counts as alive, and reporting it as UP again would make writes wait for a member that
     * the table has already found too slow to confirm them. */
    if (change != GOSSIP_SUSPECTED) {
        table_on_member(n->table, v->name,
                        change == GOSSIP_REAPED ? TABLE_MEMBER_REAPED
                        : m.alive               ? TABLE_MEMBER_UP
                                                : TABLE_MEMBER_DOWN,
                        v->ours && !m.outdated && !m.foreign);
    }
    struct member *known = find_member_by_name(n, v->name);
    if (m.outdated && m.alive && (known == NULL || !known->alive || !known->outdated)) {
        log_warn(MEMBER_OUTDATED_FORMAT, m.name);
    }
    if (m.foreign && m.alive &&
        (known == NULL || !known->alive || !known->foreign || known->level != m.level)) {
        log_warn("node '%s' is refused: %s", m.name, member_explain_foreign(&m));
    }
    if (change != GOSSIP_REAPED) {
        /* keep what the member's load row last said */
        m.draining = known != NULL && known->alive && known->draining;
        member_add_or_update(n, &m);
    } else if (known != NULL) {
        remove_member(n, known);
    }
}

void member_note_table_message(struct node *n, struct str name)
{
    struct member *m = find_member_by_name(n, name);

    if (m != NULL && !m->foreign) {
        m->shares_table = true;
    }
}

struct gossip_fitness cluster_set_fitness_callback(struct node *n, cluster_announce_fn *fn,
                                                   void *arg)
{
    n->cluster->announce = fn;
    n->cluster->announce_arg = arg;
    return n->cluster->announced;
}

static bool is_same_fitness(const struct gossip_fitness *a, const struct gossip_fitness *b)
{
    return a->state == b->state && a->fault == b->fault && a->is_cut_off == b->is_cut_off &&
           a->is_in_second_half == b->is_in_second_half && a->is_exiting == b->is_exiting &&
           a->origin == b->origin && a->disk == b->disk && a->last_active == b->last_active &&
           a->is_clock_synchronised == b->is_clock_synchronised &&
           a->is_clock_outvoted == b->is_clock_outvoted && a->clock_set_ms == b->clock_set_ms &&
           memcmp(a->unreached, b->unreached, sizeof a->unreached) == 0;
}

void cluster_announce_fitness(struct node *n, const struct gossip_fitness *state)
{
    struct cluster *c = n->cluster;

    if (is_same_fitness(&c->announced, state)) {
        return;
    }
    c->announced = *state;
    if (c->gossip != NULL && c->announce != NULL) {
        c->announce(c->announce_arg, state);
    }
}

void cluster_set_gossip_state(struct node *n, const struct gossip *core)
{
    n->cluster->gossip = core;
}

bool cluster_is_gossip_closed(const struct node *n)
{
    return n->cluster->gossip == NULL && n->settings.gossip.listen[0] != '\0';
}

const char *cluster_get_own_address(const struct node *n, char dst[SETTINGS_TEXT_MAX])
{
    const struct settings_http *http = &n->settings.http;
    const char *said = http->advertise[0] != '\0' ? http->advertise : http->listen;
    struct gossip_view self;
    uint16_t port = 0;

    if (n->cluster->gossip == NULL ||
        settings_addr_split(said, dst, SETTINGS_TEXT_MAX, &port) != 0 ||
        (dst[0] != '\0' && strcmp(dst, "0.0.0.0") != 0 && strcmp(dst, "::") != 0) ||
        !gossip_find(n->cluster->gossip, str_of(n->settings.node.name), &self)) {
        return said;
    }
    self.addr.port = port;
    return gossip_addr_format(&self.addr, dst);
}

bool cluster_has_duplicate_name(const struct node *n)
{
    return n->cluster->gossip != NULL && gossip_has_twin(n->cluster->gossip);
}

bool cluster_has_outdated_member(const struct node *n)
{
    LIST_EACH (pos, &n->cluster->members) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->alive && m->outdated) {
            return true;
        }
    }
    return false;
}

/* ---- the table ---- */

static void on_load_row_changed(void *arg, const struct table_row_view *row,
                                const struct table_row_view *old)
{
    struct node *n = arg;
    struct member *m = row != NULL ? find_member_by_name(n, row->owner) : NULL;
    struct row_load l;

    if (m == NULL || row_parse_node_load(row->value, &l, NULL) != 0) {
        return;
    }
    if (m->draining != l.draining) {
        feed_member(n, l.draining ? "draining" : "resumed", m->name);
    }
    m->draining = l.draining;
}

void cluster_publish_node_row(struct node *n, unsigned type, struct str key, struct str value)
{
    struct err e = { .code = 0 };

    if (table_write_node(n->table, type, key, value, &e) != 0 && base_may_warn(n)) {
        log_warn("cannot publish a change of shared state to the cluster: %s", err_text(&e));
    }
}

/* ---- start and end ---- */

static int start_cluster(struct node *n, struct err *e)
{
    char dir[SETTINGS_PATH_MAX + 16];
    const struct table_options opt = {
        .loop = n->loop,
        .dir = dir,
        .name = str_of(n->settings.node.name),
        .node_id = n->id32,
        .is_restored = !roster_has_identity_file(n),
        .tombstone_ms = n->settings.table.tombstone_ms,
        .bytes_per_s = n->settings.table.bytes_per_s,
    };

    n->cluster = mem_zalloc(sizeof *n->cluster);
    list_init(&n->cluster->members);
    map_init(&n->cluster->names, MEMBERS_MAX, sys_random_u64(), sys_random_u64());
    (void)snprintf(dir, sizeof dir, "%s/db", n->settings.node.data_dir);
    int rc = table_start(&opt, &n->table, e);
    rc = rc == 0 ? table_watch(n->table, &n->scope, TABLE_LOAD, on_load_row_changed, n) : rc;
    rc = rc == 0 ? cluster_start_token_watch(n) : rc;
    rc = rc == 0 ? cluster_load_secret_keys(n, e) : rc;
    rc = rc == 0 ? cluster_start_mismatch_checks(n) : rc;
    if (rc == 0) {
        peer_start_http_clients(n);
    }
    return rc;
}

static void reload_settings(struct node *n)
{
    table_reload(n->table, n->settings.table.tombstone_ms, n->settings.table.bytes_per_s);
}

static void cancel_table_callbacks(struct node *n, const void *arg)
{
    if (n->table != NULL) {
        table_forget(n->table, arg);
    }
}

/* The steps of closing, in reverse order: close_http_clients() closes the HTTP client for short
 * requests, then the client for long requests closes, then the table. Each step calls the next when
 * it has nothing pending. */
static void on_table_closed(void *arg)
{
    struct base_closing *x = arg;

    x->node->table = NULL;
    base_closed(x);
}

static void on_stream_client_closed(void *arg)
{
    struct base_closing *x = arg;

    x->node->cluster->streams = NULL;
    table_close(x->node->table, on_table_closed, x);
}

static void on_request_client_closed(void *arg)
{
    struct base_closing *x = arg;

    x->node->cluster->http = NULL;
    http_client_close(x->node->cluster->streams, on_stream_client_closed, x);
}

static void close_http_clients(struct node *n, void (*done)(struct node *n))
{
    http_client_close(n->cluster->http, on_request_client_closed, base_closing_new(n, done));
}

static void free_cluster_state(struct node *n)
{
    struct cluster *c = n->cluster;

    while (!list_empty(&c->members)) {
        struct member *m = LIST_ITEM(c->members.next, struct member, link);
        list_remove(&m->link);
        mem_free(m);
    }
    map_release(&c->names);
    mem_wipe(&c->secrets_keys, sizeof c->secrets_keys);
    mem_wipe(c->derive_key, sizeof c->derive_key);
    n->cluster = mem_free(c);
}

const struct node_part cluster_part = {
    .start = start_cluster,
    .tick = tick_cluster,
    .reload = reload_settings,
    .forget = cancel_table_callbacks,
    .close = close_http_clients,
    .release = free_cluster_state,
};
