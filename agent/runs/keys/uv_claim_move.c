/*
 * Moves claims of keys to their current arbiters. Whenever the roster changes, each node walks the
 * keys that it knows, and sends those that an arbiter may lack (uv_claim_changes.c), a page at a
 * time and at cluster.repair_bytes_per_s. After a start it sends all keys, since the node may have
 * crashed during a walk. When a quorum has every key,
 * the node publishes the roster's fingerprint in its row "claims" of the shared table. Until that
 * row matches the roster, each new claim also checks this node. Claims that have moved stay here
 * until they expire.
 *
 * The tombstones that retention leaves for keys move in the same walk, with their run's id as the
 * key.
 */
#include <stdio.h>
#include <string.h>

#include "agent/runs/keys/uv_claim.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "common/code_probe.h"
#include "common/mem.h"
#include "common/rendezvous.h"
#include "common/sys/sys.h"

#define ROW_KEY "claims"
enum { AGAIN_MS = 2000, SEND_MS = 10000, PAGE_BYTES = JOB_STORE_KEYS_PAGE * 2048, TEXT_CAP = 17 };

struct runs_claims_walk {
    struct node *node;
    enum job_store_keys which;
    bool has_failed; /* some claim has not reached a quorum */
    bool has_read_error;
    size_t pending; /* arbiters that have not responded for this page */
    uint64_t bytes; /* bytes sent for this page */
    struct scope_timer pause;
    size_t len;
    struct job_store_key page[JOB_STORE_KEYS_PAGE];
    struct {
        uint32_t arbiters[RUNS_ARBITERS];
        size_t len, placed; /* len is 0 for a key that need not move */
    } of[JOB_STORE_KEYS_PAGE];
};

/* ---- which nodes have moved their claims ---- */

static void detect_roster_change(struct node *n)
{
    struct runs_claims *c = n->runs->claims;

    if (c->version == roster_get_version(n)) {
        return;
    }
    c->version = roster_get_version(n);
    if (c->fingerprint != roster_get_fingerprint(n)) {
        c->fingerprint = roster_get_fingerprint(n);
        c->is_due = true;
        c->next_ms = 0;
        runs_record_roster_for_claims(n);
    }
}

static struct str format_fingerprint(const struct runs_claims *c, char dst[TEXT_CAP])
{
    (void)snprintf(dst, TEXT_CAP, "%016llx", (unsigned long long)c->fingerprint);
    return str_of(dst);
}

bool runs_are_claims_replicated(struct node *n)
{
    const struct runs_claims *c = n->runs->claims;

    detect_roster_change(n);
    return c->are_placed && !c->is_due;
}

bool runs_may_have_unsent_claims(struct node *n, const char *name)
{
    struct table_row_view row;
    char text[TEXT_CAP];

    if (base_is_self(n, str_of(name))) {
        return !runs_are_claims_replicated(n);
    }
    detect_roster_change(n);
    return !table_get(table_core(n->table), TABLE_RUNS, str_of(name), STR(ROW_KEY), &row) ||
           !str_eq(row.value, format_fingerprint(n->runs->claims, text));
}

static size_t count_live_arbiters(const struct node *n, const uint32_t *arbiters, size_t len)
{
    size_t alive = 0;

    for (size_t i = 0; i < len; i++) {
        alive += arbiters[i] == n->id32 || member_find_live_by_id(n, arbiters[i]) != NULL ? 1 : 0;
    }
    return alive;
}

static void note_stored_key(struct node *n, enum job_store_keys which, struct str key)
{
    struct runs_claims *c = n->runs->claims;
    uint32_t arbiters[RUNS_ARBITERS];
    const size_t len = runs_get_key_arbiters(n, key, arbiters);
    const bool is_arbiter = runs_id_list_contains(arbiters, len, n->id32);
    const bool lacks_arbiter = count_live_arbiters(n, arbiters, len) < len;

    detect_roster_change(n);
    if (!is_arbiter || lacks_arbiter) {
        runs_mark_key_for_move(n, which, key);
    }
    c->may_have_claims = true;
    c->is_due |= !is_arbiter;
    c->has_skipped |= lacks_arbiter;
}

void runs_on_claim_stored(struct node *n, struct str key)
{
    note_stored_key(n, JOB_STORE_CLAIMS, key);
}

/* ---- receiving ---- */

struct taking {
    size_t pending;
    int status;
};

static void on_moved_item_stored(void *arg, int status)
{
    struct query *q = arg;
    struct taking *t = q->state;

    t->status = t->status != 0 ? t->status : status;
    if (--t->pending == 0) {
        query_written(q, t->status);
    }
}

static void on_claims_stored(void *arg, int status, const struct job_claim *claim)
{
    on_moved_item_stored(arg, status);
}

void runs_store_moved_claims(struct node *n, struct query *q, const struct json *claims)
{
    struct job_store_key k;
    struct err e = { .code = 0 };

    if (claims->count == 0 || claims->count > JOB_STORE_KEYS_PAGE) {
        query_refuse(
            q, ANSWER_BAD_JSON,
            "another node sent invalid data: expected an array of 1 to %d claims of idempotency keys",
            JOB_STORE_KEYS_PAGE);
        return;
    }
    JSON_EACH (v, claims) {
        if (runs_claim_read(v, &k, &e) != 0) {
            query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
            return;
        }
    }
    struct taking *t = q->state = mem_zalloc(sizeof *t);
    t->pending = claims->count;
    JSON_EACH (v, claims) {
        uint32_t arbiters[RUNS_ARBITERS];
        (void)runs_claim_read(v, &k, NULL);
        note_stored_key(n, k.tombstone[0] != '\0' ? JOB_STORE_EXPIRED : JOB_STORE_CLAIMS,
                        str_of(k.key));
        const size_t len = runs_get_key_arbiters(n, str_of(k.key), arbiters);
        /* If too few of the key's arbiters are alive for a quorum, this node has to pass the claim
         * on when one is back, because the sender may be leaving. */
        n->runs->claims->is_due |=
            len >= RUNS_QUORUM && count_live_arbiters(n, arbiters, len) < RUNS_QUORUM;
        CODE_PROBE_IF(claim_tombstone_moved, k.tombstone[0] != '\0');
        if (k.tombstone[0] != '\0') {
            job_store_put_expired(n->store, scope_of(q), &k, on_moved_item_stored, q);
        } else {
            job_store_claim(n->store, scope_of(q), str_of(k.key), &k.claim, on_claims_stored, q);
        }
    }
}

/* ---- sending ---- */

static void read_claim_page(struct runs_claims_walk *w, struct str after);

static bool is_claim_for_node(const struct runs_claims_walk *w, size_t at, uint32_t arbiter)
{
    for (size_t i = 0; i < w->of[at].len; i++) {
        if (w->of[at].arbiters[i] == arbiter) {
            return true;
        }
    }
    return false;
}

static void count_arbiter_confirmation(struct runs_claims_walk *w, uint32_t arbiter)
{
    for (size_t i = 0; i < w->len; i++) {
        w->of[i].placed += is_claim_for_node(w, i, arbiter);
    }
}

static void read_next_claim_page(void *arg)
{
    struct runs_claims_walk *w = arg;

    read_claim_page(w, str_of(w->page[w->len - 1].key));
}

/* Returns the pause before the next page. A leaving node sends as fast as it can. */
static uint64_t get_page_pause_ms(const struct runs_claims_walk *w)
{
    const uint64_t per_s = w->node->settings.cluster.repair_bytes_per_s;

    return runs_is_node_leaving(w->node) ? 0 : w->bytes * 1000 / per_s;
}

/* Have enough arbiters stored this claim? A leaving node cannot wait for missing arbiters, so for
 * it the live ones are enough. */
static bool is_claim_on_enough_arbiters(const struct runs_claims_walk *w, size_t at)
{
    const size_t placed = w->of[at].placed;

    return placed >= RUNS_QUORUM || placed >= w->of[at].len ||
           (placed != 0 && runs_is_node_leaving(w->node) &&
            placed >= count_live_arbiters(w->node, w->of[at].arbiters, w->of[at].len));
}

static void finish_claim_page(struct runs_claims_walk *w)
{
    struct runs_claims *c = w->node->runs->claims;

    for (size_t i = 0; i < w->len; i++) {
        w->has_failed |= !is_claim_on_enough_arbiters(w, i);
        if (w->of[i].placed < w->of[i].len) {
            runs_mark_key_for_move(w->node, w->which, str_of(w->page[i].key));
        }
    }
    if (w->len == JOB_STORE_KEYS_PAGE) {
        scope_timer_start(scope_of(w), &w->pause, get_page_pause_ms(w), 0, read_next_claim_page, w);
    } else if (w->which != JOB_STORE_EXPIRED) {
        w->which++;
        read_claim_page(w, STR(""));
    } else {
        runs_end_claim_selection(w->node, !w->has_read_error);
        c->are_placed = !w->has_failed;
        c->next_ms = c->is_due && c->next_ms == 0 ? 0 : loop_now_ms(w->node->loop) + AGAIN_MS;
        c->walk = NULL;
        (void)scope_end(scope_of(w));
    }
}

struct sending {
    struct runs_claims_walk *walk;
    uint32_t arbiter;
};

static void on_claim_page_sent(void *arg, const struct peer_call_end *end)
{
    const struct sending s = *(struct sending *)arg;

    (void)scope_end(scope_of(arg));
    if (end->rc == 0) {
        count_arbiter_confirmation(s.walk, s.arbiter);
    } else {
        s.walk->node->runs->claims->is_due = true;
    }
    if (--s.walk->pending == 0) {
        finish_claim_page(s.walk);
    }
}

static void send_claim_page(struct runs_claims_walk *w, uint32_t arbiter)
{
    struct node *n = w->node;
    const struct member *m = member_find_live_by_id(n, arbiter);
    AUTO_BUF struct buf body = BUF_INIT(PAGE_BYTES);
    struct json_w json;

    if (arbiter == n->id32) {
        count_arbiter_confirmation(w, arbiter);
        return;
    }
    if (m == NULL) {
        n->runs->claims->has_skipped = true;
        return;
    }
    json_w_init(&json, &body, false);
    json_w_arr(&json);
    for (size_t i = 0; i < w->len; i++) {
        if (is_claim_for_node(w, i, arbiter)) {
            runs_claim_write(&json, &w->page[i]);
        }
    }
    json_w_end(&json);
    struct sending *s = scope_open(scope_of(w), sizeof *s, NULL);
    *s = (struct sending){ w, arbiter };
    w->pending++;
    w->bytes += body.len;
    peer_post(n, scope_of(s), m->name, "/v1/peer/claim", &body, SEND_MS, on_claim_page_sent, s);
}

static void on_claim_page_read(void *arg, int status, const struct job_store_key *keys, size_t len)
{
    struct runs_claims_walk *w = arg;
    struct runs_claims *c = w->node->runs->claims;
    uint32_t sent[JOB_STORE_KEYS_PAGE * RUNS_ARBITERS];
    size_t sent_len = 0;

    detect_roster_change(w->node);
    c->is_due |= status != 0;
    w->has_read_error |= status != 0;
    c->may_have_claims |= w->which == JOB_STORE_CLAIMS && (len != 0 || status != 0);
    w->len = len;
    w->bytes = 0;
    for (size_t i = 0; i < len; i++) {
        w->page[i] = keys[i];
        w->of[i].placed = 0;
        w->of[i].len = runs_get_key_arbiters(w->node, str_of(keys[i].key), w->of[i].arbiters);
        if (!runs_must_key_move(w->node, w->which, str_of(keys[i].key), w->of[i].arbiters,
                                w->of[i].len)) {
            w->of[i].len = 0;
        }
    }
    for (size_t i = 0; i < len; i++) {
        for (size_t a = 0; a < w->of[i].len; a++) {
            size_t k = 0;
            for (sent[sent_len] = w->of[i].arbiters[a]; sent[k] != sent[sent_len];) {
                k++;
            }
            if (k == sent_len) {
                send_claim_page(w, sent[sent_len++]);
            }
        }
    }
    if (w->pending == 0) {
        finish_claim_page(w);
    }
}

static void read_claim_page(struct runs_claims_walk *w, struct str after)
{
    job_store_keys(w->node->store, scope_of(w), w->which, after, sys_wall_us(), on_claim_page_read,
                   w);
}

static void on_earlier_writes_done(void *arg, int status, const struct job_claim *claim)
{
    read_claim_page(arg, STR(""));
}

/* The walk must see every claim that was marked before it, or it would use up the mark without
 * sending the claim. So it first waits for a request that passes through the store's writer. */
static void begin_claim_walk(struct node *n)
{
    struct runs_claims_walk *w = scope_open(&n->scope, sizeof *w, NULL);
    const struct job_claim look = { .how = JOB_CLAIM_LOOK, .at_us = sys_wall_us() };

    w->node = n;
    n->runs->claims->walk = w;
    runs_begin_claim_selection(n);
    job_store_claim(n->store, scope_of(w), STR("-"), &look, on_earlier_writes_done, w);
}

/* ---- hooks that uv_runs.c calls ---- */

void runs_rebalance_claims(struct node *n)
{
    struct runs_claims *c = n->runs->claims;
    char text[TEXT_CAP];

    detect_roster_change(n);
    if (c->walk != NULL && scope_timer_active(&c->walk->pause) && runs_is_node_leaving(n)) {
        scope_timer_stop(&c->walk->pause);
        read_next_claim_page(c->walk);
    }
    /* A node that keeps crashing would send all its keys at each start. */
    if (c->is_due && c->walk == NULL && loop_now_ms(n->loop) >= c->next_ms &&
        fitness_get_own_state(n) != FITNESS_CRASHING) {
        c->is_due = c->are_placed = c->has_skipped = false;
        c->next_ms = UINT64_MAX;
        begin_claim_walk(n);
    }
    cluster_publish_node_row(n, TABLE_RUNS, STR(ROW_KEY),
                             runs_are_claims_replicated(n) ? format_fingerprint(c, text)
                                                           : STR("moving"));
}

void runs_claims_on_member_joined(struct node *n)
{
    n->runs->claims->is_due |= n->runs->claims->has_skipped;
}

void runs_claims_init(struct node *n)
{
    n->runs->claims = scope_alloc(&n->scope, sizeof *n->runs->claims, NULL);
    list_init(&n->runs->claims->pending);
    runs_init_claim_changes(n);
}

void runs_write_claim_metrics(const struct node *n, struct buf *out)
{
    static const char name[] = "agent_claims_without_quorum_total";

    telemetry_prom_family(out, name, TELEMETRY_COUNTER,
                          "Keys that were taken as new although too few arbiters answered.");
    telemetry_prom_u64(out, name, NULL, 0, n->runs->claims->short_of_quorum);
}
