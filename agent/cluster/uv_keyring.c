/*
 * The keyring of a managed cluster (common/keyring.h) at one member. Each member publishes the
 * stamp (version) of its keyring in the shared table. A member that sees a greater stamp fetches
 * that keyring.
 *
 * A node that has missed a rotation cannot decrypt gossip any more, but its certificate is still
 * valid. So the keyring file remembers the members' addresses, and the node periodically requests
 * the keyring from those members that gossip cannot reach. If the authority was replaced, that
 * handshake fails, but the member's certificate carries the old authority's retirement notice.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/base/uv_disk.h"
#include "agent/cluster/uv_cluster_internal.h"
#include "agent/cluster/uv_keyring.h"
#include "agent/cluster/uv_roster.h"
#include "common/loop/tls.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_keyring.h"
#include "common/token.h"

#define ROW_KEY "keyring"
#define JOIN_ADVICE "run 'agent join' here with a new token"
#define REFUSED_TEXT "the cluster has replaced its authority without this node: " JOIN_ADVICE
enum {
    ANSWER_MS = 3000,
    /* minimum length of one step of a key rotation, so that packets encrypted with the previous
     * keys have arrived */
    STEP_MS = 2000,
    SEEK_ALONE_MS = 1000,
    SEEK_MS = 10000,
    PEERS_MS = 2000,
    FETCHES_MAX = 4,
};

struct cluster_keyring {
    struct node *node;
    struct keyring_file file; /* as on disk */
    char stamp[KEYRING_STAMP_CAP];
    uint64_t changed_ms, seek_ms, peers_ms;
    size_t turn; /* index of the next address to try (get_fetch_address()) */
    unsigned fetches;
    void (*on_change)(void *arg);
    void *change_arg;
};

static void wipe_keyring_buffer(struct keyring_file *f)
{
    mem_wipe(f, sizeof *f);
}
#define AUTO_FILE __attribute__((cleanup(wipe_keyring_buffer)))

static bool is_node_live(const struct member *m)
{
    return m->alive && !m->hidden;
}

/* Writes the keyring to disk. Its stamp is published to the members only once it is durable. */
static int store_keyring(struct cluster_keyring *k, const struct keyring_file *next, struct err *e)
{
    struct node *n = k->node;
    char stamp[KEYRING_STAMP_CAP];
    const int rc = sys_keyring_write(n->settings.node.data_dir, next, e);

    if (rc != 0) {
        return rc;
    }
    k->file = *next;
    if (strcmp(keyring_stamp(&next->ring, stamp), k->stamp) != 0) {
        memcpy(k->stamp, stamp, sizeof stamp);
        k->changed_ms = loop_now_ms(n->loop);
        cluster_secrets_set_keys(n, &next->ring.secrets, &next->ring.tasks);
        if (k->on_change != NULL) {
            k->on_change(k->change_arg);
        }
        cluster_publish_node_row(n, TABLE_RUNS, STR(ROW_KEY), str_of(k->stamp));
        log_info("audit: the cluster's keys are at version %llu (%s)",
                 (unsigned long long)next->ring.version, keyring_step_name(next->ring.step));
    }
    return 0;
}

static void store_keyring_or_warn(struct cluster_keyring *k, const struct keyring_file *next)
{
    struct err e = { .code = 0 };

    if (store_keyring(k, next, &e) != 0 && base_may_warn(k->node)) {
        log_warn("cannot update the cluster's keys on this node: %s", err_text(&e));
    }
}

/* Compares a member's stamp with this node's, like memcmp(). The result is also negative if the
 * member has published no stamp. */
static int compare_keyring_version(const struct cluster_keyring *k, const struct member *m)
{
    struct table_row_view row;

    return table_get(table_core(k->node->table), TABLE_RUNS, str_of(m->name), STR(ROW_KEY), &row) &&
                   row.value.n == KEYRING_STAMP_CAP - 1
               ? memcmp(row.value.p, k->stamp, row.value.n)
               : -1;
}

/* ---- the members' addresses ---- */

static void add_peer_address(struct keyring_file *f, const struct keyring_peer *p)
{
    for (size_t i = 0; i < f->peers_len; i++) {
        if (strcmp(f->peers[i].http, p->http) == 0) {
            return;
        }
    }
    if (f->peers_len < KEYRING_PEERS_MAX) {
        f->peers[f->peers_len++] = *p;
    }
}

static void add_peer_address_by_name(const struct node *n, struct keyring_file *f, const char *name,
                                     const char *http)
{
    struct keyring_peer p = { .http = "" };
    struct gossip_view v;
    char text[GOSSIP_ADDR_TEXT_CAP];

    if (n->cluster->gossip != NULL && gossip_find(n->cluster->gossip, str_of(name), &v)) {
        (void)snprintf(p.gossip, sizeof p.gossip, "%s", gossip_addr_format(&v.addr, text));
        (void)snprintf(p.http, sizeof p.http, "%s", http);
        add_peer_address(f, &p);
    }
}

/* Adds the addresses of the members to the keyring file `f`. Missing members are included, as they
 * may be behind a network split, but get at most half of the entries. */
static void add_member_addresses(const struct node *n, struct keyring_file *f)
{
    for (int wants_live = 0; wants_live < 2; wants_live++) {
        LIST_EACH (pos, member_list(n)) {
            const struct member *m = LIST_ITEM(pos, struct member, link);
            const bool is_missing =
                !m->alive && m->state != GOSSIP_LEFT && roster_get_node_name(n, m->id) != NULL;
            if (!m->is_runner &&
                (wants_live != 0 ? is_node_live(m)
                                 : is_missing && f->peers_len < KEYRING_PEERS_MAX / 2)) {
                AUTO_BUF struct buf http = BUF_INIT(KEYRING_ADDRESS_CAP);
                outbound_address_write(&http, m->host, m->port);
                add_peer_address_by_name(n, f, m->name, buf_cstr(&http));
            }
        }
    }
}

static bool is_only_member(const struct node *n)
{
    LIST_EACH (pos, member_list(n)) {
        if (is_node_live(LIST_ITEM(pos, struct member, link))) {
            return false;
        }
    }
    return true;
}

static void store_peer_addresses(struct cluster_keyring *k)
{
    AUTO_FILE struct keyring_file next = k->file;

    memset(next.peers, 0, sizeof next.peers);
    next.peers_len = 0;
    add_member_addresses(k->node, &next);
    if (next.peers_len != k->file.peers_len ||
        memcmp(next.peers, k->file.peers, sizeof next.peers) != 0) {
        store_keyring_or_warn(k, &next);
    }
}

/* ---- fetching a member's keyring ---- */

struct fetch {
    struct cluster_keyring *keyring;
    size_t len;
    char text[KEYRING_TEXT_MAX];
};

static void wipe_fetch_buffer(void *p)
{
    mem_wipe(p, sizeof(struct fetch));
}

static void on_fetch_data(void *arg, struct http_call *call, struct str data)
{
    struct fetch *f = arg;

    /* cannot overflow: the request fails if the body is larger than f->text */
    memcpy(f->text + f->len, data.p, data.n);
    f->len += data.n;
}

static void detect_retired_keyring(struct cluster_keyring *k, const char *why)
{
    struct node *n = k->node;

    if (cluster_keyring_is_refused(n)) {
        return;
    }
    if (keyring_is_retired(&k->file.ring, tls_context_refusal_comment(n->tls))) {
        /* Set in memory first: the refusal counts even if the disk fails. */
        memcpy(k->file.refused, k->file.ring.authorities[0].pin, KEYRING_PIN_CAP);
        AUTO_FILE struct keyring_file next = k->file;
        store_keyring_or_warn(k, &next);
        log_error(REFUSED_TEXT);
    } else if (is_only_member(n) && base_may_warn(n)) {
        log_warn("%s; if the cluster's authority was rotated meanwhile, " JOIN_ADVICE, why);
    }
}

static void on_fetch_done(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct fetch *f = arg;
    struct cluster_keyring *k = f->keyring;
    AUTO_FILE struct keyring_file next = k->file;
    AUTO_FILE struct keyring_file theirs = { .peers_len = 0 };

    k->fetches--;
    if (rc == 0 && status == 200 &&
        keyring_file_parse((struct str){ f->text, f->len }, &theirs, NULL) == 0 &&
        keyring_merge(&next.ring, &theirs.ring)) {
        store_keyring_or_warn(k, &next);
    } else if (rc == -EACCES) {
        detect_retired_keyring(k, why);
    }
    (void)scope_end(scope_of(f));
}

static void fetch_keyring(struct cluster_keyring *k, const char *host, uint16_t port)
{
    struct node *n = k->node;
    struct fetch *f = scope_open(&n->scope, sizeof *f, wipe_fetch_buffer);
    const struct http_target to = { host, port, n->tls, KEYRING_TLS_NAME };
    const struct http_call_events events = {
        .on_data = on_fetch_data, .on_done = on_fetch_done, .arg = f, .scope = scope_of(f)
    };
    struct http_call *call =
        http_call_new(n->cluster->http, &to, "GET", "/v1/peer/keyring", sizeof f->text, &events);

    f->keyring = k;
    k->fetches++;
    http_call_deadline(call, ANSWER_MS);
    http_call_send(call);
}

static bool has_live_member_at_address(const struct node *n, const char *host, uint16_t port)
{
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (is_node_live(m) && m->port == port && strcmp(m->host, host) == 0) {
            return true;
        }
    }
    return false;
}

/* Returns the address with index `at` among those from which a keyring can be fetched: first the
 * remembered members, then, if this node sees no live member, the addresses of cluster.join.
 * Returns an empty string past the end. */
static struct str get_fetch_address(const struct cluster_keyring *k, size_t at)
{
    struct str rest = str_of(k->node->settings.cluster.join);
    struct str place = STR("");

    if (at < k->file.peers_len) {
        return str_of(k->file.peers[at].http);
    }
    for (size_t i = k->file.peers_len; i <= at && is_only_member(k->node); i++) {
        if (!str_split(&rest, ',', &place)) {
            return STR("");
        }
    }
    return place;
}

/* Requests the keyring from the next addresses at which gossip sees no live member. */
static void fetch_from_next_addresses(struct cluster_keyring *k)
{
    char host[SETTINGS_TEXT_MAX];
    uint16_t port = 0;
    struct str place;

    while (k->fetches < FETCHES_MAX && (place = get_fetch_address(k, k->turn++)).n != 0) {
        if (outbound_host_parse(place, SETTINGS_HTTP_PORT, host, sizeof host, &port) == 0 &&
            !has_live_member_at_address(k->node, host, port)) {
            fetch_keyring(k, host, port);
        }
    }
    k->turn = get_fetch_address(k, k->turn).n != 0 ? k->turn : 0;
}

/* ---- rotation ---- */

/* Counts the nodes that the key rotation's next step waits for, because their keyring's version
 * differs from ours, and writes their names if w is not NULL. A rotation of the certificate
 * authority also waits for missing nodes, which could not catch up later. */
static size_t count_nodes_blocking_rotation(const struct cluster_keyring *k, struct json_w *w)
{
    const struct node *n = k->node;
    struct roster_absent absent;
    size_t len = 0;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->alive && !m->foreign && m->port != 0 && compare_keyring_version(k, m) != 0 &&
            ++len != 0 && w != NULL) {
            json_w_cstr(w, m->name);
        }
    }
    for (size_t pos = 0;
         k->file.ring.authorities_len == 2 && roster_next_absent_node(n, &pos, &absent);) {
        if (absent.is_missing && ++len != 0 && w != NULL) {
            json_w_cstr(w, absent.name);
        }
    }
    return len;
}

int cluster_keyring_rotate(struct node *n, bool with_authority, struct err *e)
{
    struct cluster_keyring *k = n->cluster->keyring;
    AUTO_FILE struct keyring_file next = k->file;
    AUTO_FILE struct keyring_file fresh = { .peers_len = 0 };

    if (next.ring.step != KEYRING_STEADY) {
        return err_say(e, -EBUSY, "a key rotation is already under way: see 'agent key show'");
    }
    int rc = sys_keyring_new(&fresh.ring, e);
    rc = rc == 0 && with_authority ? cluster_revoke_join_tokens(n, e) : rc;
    if (rc != 0) {
        return rc;
    }
    keyring_rotate(&next.ring, fresh.ring.gossip.v[0], fresh.ring.secrets.v[0],
                   with_authority ? &fresh.ring.authorities[0] : NULL);
    return store_keyring(k, &next, e);
}

/* Join tokens that were made while the new authority was staged name the old authority, so they
 * are revoked too. */
static void advance_rotation(struct cluster_keyring *k)
{
    AUTO_FILE struct keyring_file next = k->file;
    struct err e = { .code = 0 };

    if (next.ring.step == KEYRING_STAGED && next.ring.authorities_len == 2 &&
        cluster_revoke_join_tokens(k->node, &e) != 0) {
        log_warn("the key rotation is delayed, because the join tokens could not be "
                 "revoked: %s",
                 err_text(&e));
        k->changed_ms = loop_now_ms(k->node->loop);
        return;
    }
    keyring_advance(&next.ring);
    store_keyring_or_warn(k, &next);
}

void cluster_keyring_status_write(const struct node *n, struct json_w *w)
{
    const struct cluster_keyring *k = n->cluster->keyring;
    const struct keyring *r = &k->file.ring;
    AUTO_BUF struct buf trusted = BUF_INIT(2 * (size_t)KEYRING_PEM_CAP);

    sys_keyring_trusted(r, &trusted);
    json_kv_u64(w, "version", r->version);
    json_kv_cstr(w, "step", keyring_step_name(r->step));
    json_kv_cstr(w, "pin", r->authorities[0].pin);
    json_kv_str(w, "authorities", buf_str(&trusted));
    json_kv_u64(w, "secrets_to_seal", cluster_count_secrets_with_old_key(n));
    json_kv_arr(w, "waits_for");
    (void)count_nodes_blocking_rotation(k, w);
    json_w_end(w);
}

/* ---- functions for other parts ---- */

bool cluster_keyring_is_refused(const struct node *n)
{
    const struct keyring_file *f = cluster_get_keyring(n);

    return f != NULL && strcmp(f->refused, f->ring.authorities[0].pin) == 0;
}

const struct keyring_file *cluster_get_keyring(const struct node *n)
{
    return n->cluster->keyring != NULL ? &n->cluster->keyring->file : NULL;
}

void cluster_keyring_watch(struct node *n, void (*on_change)(void *arg), void *arg)
{
    n->cluster->keyring->on_change = on_change;
    n->cluster->keyring->change_arg = arg;
}

int cluster_keyring_export(const struct node *n, struct buf *out)
{
    AUTO_FILE struct keyring_file f = { .ring = n->cluster->keyring->file.ring };
    char address[SETTINGS_TEXT_MAX];

    add_peer_address_by_name(n, &f, n->settings.node.name, cluster_get_own_address(n, address));
    add_member_addresses(n, &f);
    return keyring_file_write(out, &f);
}

/* ---- the hooks of this node_part ---- */

static void on_tokens_stored(void *arg, int status)
{
    struct cluster_keyring *k = arg;
    AUTO_FILE struct keyring_file next = k->file;

    next.tokens[0] = '\0';
    if (status == 0) {
        store_keyring_or_warn(k, &next);
    }
}

/* Moves the API tokens that the keyring file holds into the shared table. Tokens that the table has
 * ever had are skipped, so a token that was revoked before the file could be rewritten stays
 * revoked. */
static int move_tokens_to_table(struct cluster_keyring *k, struct err *e)
{
    struct table_shell *table = k->node->table;
    struct token t;
    int rc = 0;

    for (struct str rest = str_of(k->file.tokens), line;
         rc == 0 && str_split(&rest, '\n', &line);) {
        if (token_line_parse(line, &t, NULL) == 0 &&
            table_clock_of(table_core(table), TABLE_TOKEN, str_of(t.name)) == 0) {
            rc = table_write(table, TABLE_TOKEN, str_of(t.name), line, NULL, NULL, e);
        }
    }
    return rc == 0 && k->file.tokens[0] != '\0' ? table_confirm(table, on_tokens_stored, k) : rc;
}

/* Re-encrypts secrets that still use an old key with the current key, if this node is the live
 * member with the lowest id. It does so also in a cluster that has key files instead of a keyring.
 */
static void reseal_secrets_if_responsible(struct node *n)
{
    const struct cluster_keyring *k = n->cluster->keyring;

    if (!n->cluster->has_old_secret || !fitness_is_active(n) ||
        !cluster_is_first_active_member(n) ||
        (k != NULL &&
         (k->file.ring.step != KEYRING_STEADY || count_nodes_blocking_rotation(k, NULL) != 0))) {
        return;
    }
    cluster_secrets_reseal(n);
}

static void sync_keyring_with_members(struct node *n)
{
    struct cluster_keyring *k = n->cluster->keyring;
    const uint64_t now = loop_now_ms(n->loop);

    reseal_secrets_if_responsible(n);
    if (k == NULL || disk_is_stalled(n)) { /* most of what follows ends in store_keyring() */
        return;
    }
    cluster_publish_node_row(n, TABLE_RUNS, STR(ROW_KEY), str_of(k->stamp));
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (k->fetches == 0 && is_node_live(m) && compare_keyring_version(k, m) > 0) {
            fetch_keyring(k, m->host, m->port);
        }
    }
    if (now >= k->seek_ms) {
        k->seek_ms = now + (is_only_member(n) ? SEEK_ALONE_MS : SEEK_MS);
        fetch_from_next_addresses(k);
    }
    if (now >= k->peers_ms && !is_only_member(n)) {
        k->peers_ms = now + PEERS_MS;
        store_peer_addresses(k);
    }
    if (k->file.ring.step != KEYRING_STEADY && now >= k->changed_ms + STEP_MS &&
        fitness_is_active(n) && count_nodes_blocking_rotation(k, NULL) == 0) {
        advance_rotation(k);
    }
}

static int load_keyring(struct node *n, struct err *e)
{
    if (!n->settings.cluster.managed) {
        return 0;
    }
    struct cluster_keyring *k = n->cluster->keyring = mem_zalloc(sizeof *k);
    const int rc = sys_keyring_read(n->settings.node.data_dir, &k->file, e);
    if (rc != 0) {
        return rc;
    }
    k->node = n;
    k->changed_ms = loop_now_ms(n->loop);
    (void)keyring_stamp(&k->file.ring, k->stamp);
    cluster_secrets_set_keys(n, &k->file.ring.secrets, &k->file.ring.tasks);
    if (cluster_keyring_is_refused(n)) {
        log_error(REFUSED_TEXT);
    }
    return move_tokens_to_table(k, e);
}

static void free_keyring(struct node *n)
{
    if (n->cluster->keyring != NULL) {
        mem_wipe(n->cluster->keyring, sizeof *n->cluster->keyring);
        n->cluster->keyring = mem_free(n->cluster->keyring);
    }
}

const struct node_part cluster_keyring_part = { .start = load_keyring,
                                                .tick = sync_keyring_with_members,
                                                .release = free_keyring };
