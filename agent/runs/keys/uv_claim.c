/*
 * Claims keys that may be used only once in the whole cluster: idempotency keys, event ids, webhook
 * deliveries, firings of schedules.
 *
 *   ask one arbiter ─ granted ─> ask the others ─ a quorum has granted it ─> the key is ours
 *          └──────────────────────────┴─ another run has the key ─ it is found ─> replayed
 *                  no live node has that run ─ the claim is renewed ─> we create it under its id
 *
 * A key's arbiters are the first three nodes in the roster's order for the key. Of two simultaneous
 * requests the second loses at the first arbiter, and writes nothing. Missing arbiters are not
 * waited for: the next live nodes stand in, and pass the claim on later. Nodes that have not moved
 * their claims since the roster changed (uv_claim_move.c) get a read-only request (a "look") too.
 * Each side of a network split has its own arbiters.
 */
#include "agent/runs/keys/uv_claim.h"

#include <errno.h>
#include <string.h>
#include <sys/param.h>

#include "agent/cluster/uv_roster.h"
#include "agent/runs/accepting/uv_firing.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/code_probe.h"
#include "common/fields.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/rendezvous.h"
#include "common/sys/sys.h"

enum {
    /* wait for the last arbiter (a node that records the key) once a quorum has granted it */
    GRACE_MS = 20,
    WAIT_MS = 100,   /* poll interval while the key's run is being accepted elsewhere */
    WAITS_MS = 3000, /* after polling this long, the client gets ANSWER_KEY_IN_FLIGHT */
    /* The key's run is created again if all live members still lack it after this time. */
    SEARCH_MS = 1000,
    STALL_MS = 5000, /* after a round of this length, this node may have counted as dead */
    ROUNDS_MAX = 3,
    /* Limit for the nodes that get a "look", a read-only request for an earlier claim of the key.
     * The first in the key's rendezvous order are chosen. */
    LOOKS_MAX = 64,
};

enum reply { REPLY_NOT_ASKED, REPLY_PENDING, REPLY_GRANTED, REPLY_OTHER };

struct question {
    struct claiming *claiming;
    uint32_t node;
    /* the response is required: the node may have the only record of an earlier claim */
    bool is_needed;
    enum reply reply;
    uint64_t asked_ms;
};

struct claiming {
    struct list link;
    struct scope_hook unlink;
    struct node *node;
    char key[JOB_STORE_KEY_MAX + 1];
    struct job_claim claim;
    runs_claim_fn *fn;
    runs_claim_won_fn *won;
    void *arg;
    struct scope *round;
    /* The first `voters` nodes are asked to grant the key, in this order. The others only get a
     * read-only request. */
    struct question questions[RUNS_ARBITERS + LOOKS_MAX];
    size_t len, voters;
    struct job_claim theirs; /* the claim of the other request that has the key */
    int64_t seen_us;         /* see job_claim_judge_vote() */
    bool is_contested;       /* a voter of this round has answered JOB_CLAIM_CONTESTED */
    bool is_creating;        /* this request may still create the run `claim.run` */
    /* If the key names a run that may be only on nodes that are down, the result is
     * ANSWER_KEY_IN_FLIGHT. Without this flag that run is created again. */
    bool awaits_missing;
    unsigned waits, rounds;
    struct scope_timer again;
    uint64_t round_ms; /* when the current round began */
    uint64_t waits_since_ms;
};

/* ---- messages ---- */

static const char *const hows[] = { [JOB_CLAIM_ASK] = "ask",
                                    [JOB_CLAIM_SET] = "set",
                                    [JOB_CLAIM_LOOK] = "look",
                                    [JOB_CLAIM_DROP] = "drop",
                                    NULL };

struct message {
    uint8_t version;
    struct job_store_key k;
};

#define MESSAGE(...) FIELD(message, __VA_ARGS__, .flags = FIELDS_REQUIRED)

static const struct fields_row message_fields[] = {
    MESSAGE(version, "v", UINT, .min = 1, .max = 1),
    MESSAGE(k.claim.how, "how", ENUM, .words = hows),
    MESSAGE(k.key, "key", TEXT, .min = 1),
    MESSAGE(k.claim.run, "run", ULID),
    MESSAGE(k.claim.instead_of, "instead_of", ULID),
    MESSAGE(k.claim.hash, "hash", HEX),
    MESSAGE(k.claim.at_us, "at_us", INT),
    MESSAGE(k.claim.granted, "granted", BOOL),
    MESSAGE(k.claim.is_known, "known", BOOL),
    FIELD(message, k.tombstone, "tombstone", JSON_OBJECT, .flags = FIELDS_OMIT),
    FIELDS_END,
};

void runs_claim_write(struct json_w *w, const struct job_store_key *k)
{
    fields_write_object(w, message_fields, &(struct message){ 1, *k }, FIELDS_INTERNAL);
}

static void write_claim(struct json_w *w, const char *key, const struct job_claim *c)
{
    struct job_store_key k = { .claim = *c };

    (void)str_copy(k.key, sizeof k.key, str_of(key));
    runs_claim_write(w, &k);
}

int runs_claim_read(const struct json *v, struct job_store_key *ret, struct err *e)
{
    struct message m = { .version = 0 };
    int rc = fields_read(v, message_fields, &m, true, "the claim", e);

    if (rc == 0) {
        *ret = m.k;
    }
    return rc;
}

/* Converts the store's result into a response, whose run, hash and time are the earlier claim's. */
static struct job_claim make_claim_answer(const struct job_claim *result)
{
    struct job_claim c = *result;

    c.run = result->known;
    c.at_us = result->known_us;
    memcpy(c.hash, result->known_hash, sizeof c.hash);
    return c;
}

static void store_claim(struct node *n, struct scope *scope, const char *key,
                        const struct job_claim *c, job_store_claim_fn *fn, void *arg)
{
    if (c->how == JOB_CLAIM_ASK || c->how == JOB_CLAIM_SET) {
        runs_on_claim_stored(n, str_of(key));
        roster_note_store_change(n);
    }
    job_store_claim(n->store, scope, str_of(key), c, fn, arg);
}

static void send_claim_to_peer(struct node *n, struct scope *scope, uint32_t to, const char *key,
                               const struct job_claim *c, peer_call_fn *fn, void *arg)
{
    AUTO_BUF struct buf body = BUF_INIT(4096);
    const char *name = member_get_name(n, to);
    struct json_w w;

    json_w_init(&w, &body, false);
    write_claim(&w, key, c);
    peer_post(n, scope, name != NULL ? name : "", "/v1/peer/claim", &body, RUNS_CLAIM_ANSWER_MS, fn,
              arg);
}

static void on_peer_claim_stored(void *arg, int status, const struct job_claim *claim)
{
    struct query *q = arg;

    if (status != 0) {
        query_refuse(q, ANSWER_STARTING, "the idempotency key could not be stored: %s",
                     err_name(status));
        return;
    }
    const struct job_claim answer = make_claim_answer(claim);
    json_w_init(&q->json, &q->text, false);
    write_claim(&q->json, "-", &answer);
    query_text(q);
}

void runs_serve_key_claim(struct node *n, struct query *q, struct str from, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct job_store_key k;
    struct err e = { .code = 0 };
    const int rc = json_parse(body.p, body.n, NULL, &doc, &e);

    if (rc == 0 && json_root(doc)->type == JSON_ARRAY) {
        runs_store_moved_claims(n, q, json_root(doc));
    } else if (rc == 0 && runs_claim_read(json_root(doc), &k, &e) == 0) {
        store_claim(n, scope_of(q), k.key, &k.claim, on_peer_claim_stored, q);
    } else {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
    }
}

/* ---- choosing the nodes ---- */

size_t runs_get_key_arbiters(const struct node *n, struct str key, uint32_t ret[RUNS_ARBITERS])
{
    return roster_choose_replica_nodes(n, rendezvous_key(key), 0, ret, RUNS_ARBITERS);
}

static bool is_node_reachable(const struct node *n, uint32_t id)
{
    return id == n->id32 || member_find_live_by_id(n, id) != NULL;
}

/* Gets the nodes that are asked to grant the key: its live arbiters and, if they are too few for a
 * quorum, the next live nodes in the roster's order. Returns their number. */
static size_t choose_voters(const struct node *n, struct str key, uint32_t ret[RUNS_ARBITERS])
{
    uint32_t order[ROSTER_NODES_MAX];
    size_t len = 0;

    for (size_t seen = 0, want = RUNS_ARBITERS;
         len < RUNS_QUORUM && seen < roster_count_replica_nodes(n); want *= 4) {
        const size_t have = roster_choose_replica_nodes(n, rendezvous_key(key), 0, order, want);
        for (; seen < have && (seen < RUNS_ARBITERS || len < RUNS_QUORUM); seen++) {
            if (is_node_reachable(n, order[seen])) {
                CODE_PROBE_IF(claim_at_stand_in, seen >= RUNS_ARBITERS);
                ret[len++] = order[seen];
            }
        }
    }
    return len;
}

static bool is_node_slow(const struct node *n, uint32_t id)
{
    return runs_sort_slow_nodes_last(n, &id, 1, RUNS_CLAIM_ANSWER_MS - 1) == 0;
}

static bool is_only_member(const struct node *n)
{
    return !cluster_has_other_full_member(n) && roster_count_replica_nodes(n) <= 1;
}

/* Should the claim wait? A node that has just started may have an old roster, and may not know the
 * live members yet. */
static bool should_await_member_discovery(struct node *n, struct str key)
{
    uint32_t arbiters[RUNS_ARBITERS];
    struct roster_absent absent;
    size_t pos = 0;
    size_t live = 0;
    bool agrees = false;

    if (fitness_is_member_search_over(n) ||
        (is_only_member(n) && !roster_next_absent_node(n, &pos, &absent) &&
         roster_find_identity_problem(n) == ROSTER_NO_DOUBT)) {
        return false;
    }
    LIST_EACH (l, member_list(n)) {
        const struct member *m = LIST_ITEM(l, struct member, link);
        agrees = agrees || (m->alive && !m->is_runner && !runs_may_have_unsent_claims(n, m->name));
    }
    for (size_t i = runs_get_key_arbiters(n, key, arbiters); i-- > 0;) {
        live += is_node_reachable(n, arbiters[i]);
    }
    return !agrees || live < RUNS_QUORUM;
}

static bool may_node_have_unsent_claims(struct node *n, uint32_t id, const char *name)
{
    return runs_may_have_unsent_claims(n, name) && !is_node_slow(n, id);
}

static void add_non_voting_nodes(struct claiming *x)
{
    struct node *n = x->node;
    uint32_t lagging[MEMBER_IDS_MAX];
    uint32_t first[LOOKS_MAX];
    size_t len = 0;

    if (is_only_member(n) || may_node_have_unsent_claims(n, n->id32, n->settings.node.name)) {
        lagging[len++] = n->id32;
    }
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (member_takes_requests(m) && !m->is_runner &&
            may_node_have_unsent_claims(n, m->id, m->name)) {
            lagging[len++] = m->id;
        }
    }
    len = rendezvous_pick(rendezvous_key(str_of(x->key)), lagging, len, first, LOOKS_MAX);
    for (size_t i = 0; i < len; i++) {
        size_t at = 0;
        while (at < x->len && x->questions[at].node != first[i]) {
            at++;
        }
        x->len += at == x->len;
        x->questions[at] = (struct question){ .claiming = x, .node = first[i], .is_needed = true };
    }
}

/* Fills x->questions with the nodes to ask: the voters, which are to grant the key, slow ones last,
 * and then the nodes that are only checked for an earlier claim. A node without members has no
 * voters. It only checks its own store for a claim from the time when it had members. */
static void choose_nodes_to_query(struct claiming *x)
{
    uint32_t voters[RUNS_ARBITERS];
    const size_t len = is_only_member(x->node) ? 0 : choose_voters(x->node, str_of(x->key), voters);

    x->len = 0;
    for (int slow = 0; slow <= 1; slow++) {
        for (size_t i = 0; i < len; i++) {
            if (is_node_slow(x->node, voters[i]) == slow) {
                x->questions[x->len++] = (struct question){ .claiming = x, .node = voters[i] };
            }
        }
    }
    x->voters = x->claim.how == JOB_CLAIM_LOOK ? 0 : x->len;
    add_non_voting_nodes(x);
}

/* ---- messages whose response is not awaited ---- */

static void on_claim_outcome_stored(void *arg, int status, const struct job_claim *claim)
{
}

static void send_claim_outcome(struct node *n, uint32_t to, const char *key,
                               const struct job_claim *c)
{
    if (to == n->id32) {
        store_claim(n, &n->scope, key, c, on_claim_outcome_stored, n);
    } else {
        send_claim_to_peer(n, &n->scope, to, key, c, NULL, NULL);
    }
}

void runs_claim_drop(struct node *n, struct str key, struct ulid run, int64_t at_us)
{
    const struct job_claim c = { .how = JOB_CLAIM_DROP, .run = run, .at_us = at_us };
    uint32_t voters[RUNS_ARBITERS];
    char name[JOB_STORE_KEY_MAX + 1];

    if (str_copy(name, sizeof(name), key) == 0) {
        for (size_t i = choose_voters(n, key, voters); i-- > 0;) {
            send_claim_outcome(n, voters[i], name, &c);
        }
    }
}

/* ---- another run has the key ---- */

static void begin_voting_round(void *arg);
static void find_winning_run(void *arg);

static void finish_claim(struct claiming *x, enum answer_code code, const struct run *run)
{
    (void)scope_end(scope_of(x));
    x->fn(x->arg, code, run);
}

/* No live node has the run that the key names. */
static void renew_claim(struct claiming *x)
{
    enum { SPREAD_US = 1000 }; /* two requests must not choose the same time */

    if (ulid_eq(x->claim.run, x->theirs.run)) {
        x->seen_us = MAX(x->theirs.at_us, x->claim.at_us);
    } else {
        x->seen_us = x->theirs.at_us;
    }
    x->claim.run = x->theirs.run;
    x->claim.at_us = MAX(sys_wall_us(), x->seen_us) + 1 + (int64_t)(sys_random_u64() % SPREAD_US);
    x->is_creating = x->claim.how == JOB_CLAIM_ASK;
    begin_voting_round(x);
}

static void on_run_located(void *arg, const char *name, const struct run *run)
{
    struct claiming *x = arg;
    struct node *n = x->node;

    if (x->waits++ == 0) {
        x->waits_since_ms = loop_now_ms(n->loop);
    }
    const uint64_t waited_ms = loop_now_ms(n->loop) - x->waits_since_ms;
    if (run != NULL) {
        finish_claim(x, ANSWER_OK, run);
    } else if (name == NULL && waited_ms >= SEARCH_MS && x->rounds < ROUNDS_MAX) {
        CODE_PROBE(claim_renewed);
        renew_claim(x);
    } else if (waited_ms < WAITS_MS) {
        scope_timer_start(scope_of(x), &x->again, WAIT_MS, 0, find_winning_run, x);
    } else {
        CODE_PROBE(claim_wait_ends);
        finish_claim(x, ANSWER_KEY_IN_FLIGHT, NULL);
    }
}

static void find_winning_run(void *arg)
{
    struct claiming *x = arg;

    if (x->claim.how != JOB_CLAIM_LOOK &&
        memcmp(x->theirs.hash, x->claim.hash, sizeof(x->claim.hash)) != 0) {
        finish_claim(x, ANSWER_KEY_REUSED, NULL);
    } else {
        runs_locate_accepted_run(x->node, scope_of(x), x->theirs.run, x->awaits_missing,
                                 on_run_located, x);
    }
}

/* ---- a round of requests ---- */

static void end_voting_round(struct claiming *x)
{
    scope_timer_stop(&x->again);
    x->round = scope_end(x->round);
}

static size_t count_votes(const struct claiming *x, enum reply reply)
{
    size_t count = 0;

    for (size_t i = 0; i < x->voters; i++) {
        count += x->questions[i].reply == reply;
    }
    return count;
}

/* Reports that the key is ours. Ending the round of requests may cancel one before it was sent, so
 * the arbiters that have not responded get the claim again. */
static void report_claim_won(void *arg)
{
    struct claiming *x = arg;

    end_voting_round(x);
    if (x->voters != 0 && x->rounds < ROUNDS_MAX &&
        loop_now_ms(x->node->loop) - x->round_ms > STALL_MS) {
        /* Another request may have renewed the claim meanwhile. */
        begin_voting_round(x);
        return;
    }
    for (size_t i = 0; i < x->voters; i++) {
        if (x->questions[i].reply == REPLY_PENDING) {
            CODE_PROBE(claim_won_before_last_arbiter);
            send_claim_outcome(x->node, x->questions[i].node, x->key, &x->claim);
        }
    }
    if (x->claim.how == JOB_CLAIM_LOOK) {
        finish_claim(x, ANSWER_OK, NULL);
    } else {
        x->won(x->arg, x->claim.run,
               x->claim.at_us); /* x ends with the request: runs_claim_is_pending() */
    }
}

static void report_claim_lost(struct claiming *x, bool drops_votes)
{
    const struct job_claim drop = { .how = JOB_CLAIM_DROP,
                                    .run = x->claim.run,
                                    .at_us = x->claim.at_us };

    x->is_creating = false;
    end_voting_round(x);
    for (size_t i = 0; drops_votes && i < x->voters; i++) {
        if (x->questions[i].reply == REPLY_GRANTED || x->questions[i].reply == REPLY_PENDING) {
            send_claim_outcome(x->node, x->questions[i].node, x->key, &drop);
        }
    }
    find_winning_run(x);
}

static void request_vote(struct question *q, enum job_claim_how how);
static void on_voting_round_begun(void *x);

static bool has_quorum(const struct claiming *x)
{
    uint32_t arbiters[RUNS_ARBITERS];
    const size_t len = runs_get_key_arbiters(x->node, str_of(x->key), arbiters);
    size_t granted = 0;

    for (size_t i = 0; i < x->voters; i++) {
        for (size_t k = 0; k < len; k++) {
            granted +=
                x->questions[i].node == arbiters[k] && x->questions[i].reply == REPLY_GRANTED;
        }
    }
    return x->voters == 0 || granted >= RUNS_QUORUM || granted == len;
}

/* Continues a round of requests in which no response has named another run so far. The voters are
 * asked to grant the key only after all read-only requests have ended, so that an old claim that is
 * moving to an arbiter does not meet a new claim there. */
static void continue_voting_round(struct claiming *x)
{
    const size_t granted = count_votes(x, REPLY_GRANTED);
    bool waits = false;

    for (size_t i = x->voters; i < x->len; i++) {
        if (x->questions[i].reply == REPLY_PENDING) {
            return;
        }
    }
    for (size_t i = 0; i < x->voters; i++) {
        struct question *q = &x->questions[i];
        if (q->reply == REPLY_NOT_ASKED && (granted != 0 || count_votes(x, REPLY_PENDING) == 0)) {
            request_vote(q, JOB_CLAIM_ASK);
        }
        waits = waits || (q->reply == REPLY_PENDING && (q->is_needed || granted < RUNS_QUORUM));
    }
    if (waits) {
        return;
    }
    if (x->is_contested && granted < RUNS_QUORUM) {
        report_claim_lost(x, true);
    } else if (count_votes(x, REPLY_PENDING) != 0) {
        scope_timer_start(scope_of(x), &x->again, GRACE_MS, 0, report_claim_won, x);
    } else if (fitness_is_in_minority(x->node) && x->claim.how == JOB_CLAIM_ASK) {
        end_voting_round(x);
        if (x->seen_us == x->claim.at_us) { /* not a renewal, so no run has this id */
            runs_claim_drop(x->node, str_of(x->key), x->claim.run, x->claim.at_us);
        }
        finish_claim(x, ANSWER_STARTING, NULL);
    } else if (granted != 0 && !has_quorum(x) && !fitness_confirm_majority(x->node, x->round_ms)) {
        /* The silent arbiters may be granting the key on the other side of a split. */
        scope_timer_start(scope_of(x), &x->again, WAIT_MS, 0, on_voting_round_begun, x);
    } else if (granted != 0 || x->voters == 0) {
        if (!has_quorum(x)) {
            x->node->runs->claims->short_of_quorum++;
            runs_mark_key_for_move(x->node, JOB_STORE_RUN_KEYS, str_of(x->key));
        }
        report_claim_won(x);
    } else if (x->rounds < ROUNDS_MAX) {
        end_voting_round(x);
        begin_voting_round(x);
    } else {
        CODE_PROBE(claim_without_arbiter);
        finish_claim(x, ANSWER_STARTING, NULL);
    }
}

/* Handles a node's response. `answer` is NULL if the request failed. */
static void handle_vote(struct question *q, const struct job_claim *answer)
{
    struct claiming *x = q->claiming;

    runs_record_peer_latency(x->node, q->node, q->asked_ms);
    q->reply = answer != NULL && answer->granted ? REPLY_GRANTED : REPLY_OTHER;
    const enum job_claim_vote vote = job_claim_judge_vote(
        &x->claim, x->seen_us, answer != NULL && answer->is_known ? answer : NULL);
    if (answer == NULL || vote == JOB_CLAIM_UNOPPOSED) {
        continue_voting_round(x);
        return;
    }
    CODE_PROBE_IF(claim_renewed_by_another_request, vote == JOB_CLAIM_RENEWED);
    x->theirs = *answer;
    if (vote == JOB_CLAIM_CONTESTED && q < x->questions + x->voters) {
        x->is_contested = true;
        continue_voting_round(x);
    } else {
        report_claim_lost(x, vote != JOB_CLAIM_RENEWED);
    }
}

static void on_local_vote(void *arg, int status, const struct job_claim *claim)
{
    const struct job_claim answer =
        status == 0 ? make_claim_answer(claim) : (struct job_claim){ 0 };

    handle_vote(arg, status == 0 ? &answer : NULL);
}

static void on_peer_vote(void *arg, const struct peer_call_end *end)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct job_store_key k;
    const bool good = end->rc == 0 && json_parse(end->text.p, end->text.n, NULL, &doc, NULL) == 0 &&
                      runs_claim_read(json_root(doc), &k, NULL) == 0;

    handle_vote(arg, good ? &k.claim : NULL);
}

static void request_vote(struct question *q, enum job_claim_how how)
{
    struct claiming *x = q->claiming;
    struct job_claim c = x->claim;

    c.how = how;
    q->reply = REPLY_PENDING;
    q->asked_ms = loop_now_ms(x->node->loop);
    if (q->node == x->node->id32) {
        store_claim(x->node, x->round, x->key, &c, on_local_vote, q);
    } else {
        send_claim_to_peer(x->node, x->round, q->node, x->key, &c, on_peer_vote, q);
    }
}

static void on_voting_round_begun(void *x)
{
    continue_voting_round(x);
}

static void begin_voting_round(void *arg)
{
    struct claiming *x = arg;

    if (should_await_member_discovery(x->node, str_of(x->key))) {
        scope_timer_start(scope_of(x), &x->again, WAIT_MS, 0, begin_voting_round, x);
        return;
    }
    x->rounds++;
    x->is_contested = false;
    x->round_ms = loop_now_ms(x->node->loop);
    x->round = scope_new(scope_of(x));
    choose_nodes_to_query(x);
    for (size_t i = x->voters; i < x->len; i++) {
        request_vote(&x->questions[i], JOB_CLAIM_LOOK);
    }
    if (x->len ==
        0) { /* no node can be asked; fn must not be called from inside runs_claim_key() */
        scope_timer_start(scope_of(x), &x->again, 0, 0, on_voting_round_begun, x);
    } else {
        continue_voting_round(x);
    }
}

bool runs_claim_is_pending(const struct node *n, struct ulid run)
{
    LIST_EACH (pos, &n->runs->claims->pending) {
        const struct claiming *x = LIST_ITEM(pos, struct claiming, link);
        if (x->is_creating && ulid_eq(x->claim.run, run)) {
            return true;
        }
    }
    return false;
}

static void unlink_claim(void *x)
{
    list_remove(&((struct claiming *)x)->link);
}

static struct claiming *create_claim(struct node *n, struct scope *scope, struct str key,
                                     runs_claim_fn *fn, void *arg)
{
    struct claiming *x = scope_open(scope, sizeof(*x), NULL);

    list_push_back(&n->runs->claims->pending, &x->link);
    scope_hook_add(scope_of(x), &x->unlink, unlink_claim, x);
    x->node = n;
    x->fn = fn;
    x->arg = arg;
    x->claim = (struct job_claim){ .how = JOB_CLAIM_LOOK, .at_us = sys_wall_us() };
    x->seen_us = x->claim.at_us;
    REQUIRE(str_copy(x->key, sizeof(x->key), key) == 0);
    return x;
}

void runs_find_by_idempotency_key(struct node *n, struct scope *scope, struct str key,
                                  runs_claim_fn *fn, void *arg)
{
    begin_voting_round(create_claim(n, scope, key, fn, arg));
}

void runs_find_other_run_with_key(struct node *n, struct scope *scope, struct str key,
                                  struct ulid run, runs_claim_fn *fn, void *arg)
{
    struct claiming *x = create_claim(n, scope, key, fn, arg);

    x->claim.run = run;
    x->seen_us = INT64_MAX;
    begin_voting_round(x);
}

bool runs_claim_key(struct node *n, struct scope *scope, struct str key, const struct run *run,
                    runs_claim_won_fn *won, runs_claim_fn *fn, void *arg)
{
    if (is_only_member(n) && !n->runs->claims->may_have_claims && runs_are_claims_replicated(n) &&
        !should_await_member_discovery(n, key)) {
        return false;
    }
    struct claiming *x = create_claim(n, scope, key, fn, arg);
    x->won = won;
    x->is_creating = true;
    x->claim.how = JOB_CLAIM_ASK;
    x->claim.run = run->id;
    memcpy(x->claim.hash, run->request_hash, sizeof(x->claim.hash));
    /* An API client or an `after` trigger tries again later. A schedule or a sensor has to go on
     * even while nodes are down. */
    x->awaits_missing = !runs_is_run_of_firing(run) || run->trigger == RUN_TRIGGER_AFTER;
    begin_voting_round(x);
    return true;
}
