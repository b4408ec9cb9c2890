/*
 * Keys that are claimed for the whole cluster: idempotency keys, event ids, webhook deliveries,
 * firings of schedules.
 *
 *   ask the key's first arbiter, look at the second ─┬─ nobody had it: ours; the second is told
 *                                                    └─ somebody's run ─ its record ─> replayed
 *                                                          └─ nowhere (its node died before it was
 *                                                             durable): after a while it is ours
 *
 * Arbiters are the first `store.replicas` live members in rendezvous order of the key. A member
 * that joined since is asked first and knows nothing: that is what the look at the second is for,
 * and why one that does not answer in time is left out when there are two others. Each side of a
 * split has its own.
 */
#include <errno.h>
#include <string.h>

#include "agent/runs/uv_copy.h"
#include "common/fields.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    ANSWER_MS = 2000,
    WAIT_MS = 100,            /* for a run that is just being accepted elsewhere */
    WAITS_MS = 3000,          /* then the client is told so */
    STRANDED_MS = 10000,      /* a claim this old without a run is given to the next who asks */
    STRANDED_WAITS_MS = 1000, /* but not at once: its age is by two clocks */
};

struct claiming {
    struct node *node;
    char key[JOB_STORE_KEY_MAX + 1];
    struct job_claim claim;
    runs_claim_fn *fn;
    void *arg;
    uint32_t arbiters[2];
    size_t n, pending;
    struct job_claim said[2];
    bool heard[2];
    unsigned waits, rounds;
    struct scope_timer again;
    uint64_t waits_since_ms;
    uint64_t asked_ms; /* the arbiters, in this round */
};

/* ---- messages ---- */

static const char *const hows[] = { [JOB_CLAIM_ASK] = "ask",
                                    [JOB_CLAIM_SET] = "set",
                                    [JOB_CLAIM_LOOK] = "look",
                                    [JOB_CLAIM_DROP] = "drop",
                                    NULL };

struct message {
    uint8_t version;
    char key[JOB_STORE_KEY_MAX + 1];
    struct job_claim claim;
};

#define MESSAGE(...) FIELD(message, __VA_ARGS__, .flags = FIELDS_REQUIRED)

static const struct fields_row message_fields[] = {
    MESSAGE(version, "v", UINT, .min = 1, .max = 1),
    MESSAGE(claim.how, "how", ENUM, .words = hows),
    MESSAGE(key, "key", TEXT, .min = 1),
    MESSAGE(claim.run, "run", ULID),
    MESSAGE(claim.instead_of, "instead_of", ULID),
    MESSAGE(claim.hash, "hash", HEX),
    MESSAGE(claim.at_us, "at_us", INT),
    MESSAGE(claim.granted, "granted", BOOL),
    MESSAGE(claim.is_known, "known", BOOL),
    FIELDS_END,
};

static void claim_write(struct buf *out, const char *key, const struct job_claim *c, bool answer)
{
    struct message m = { .version = 1, .claim = *c };

    (void)str_copy(m.key, sizeof m.key, str_of(key));
    if (answer) {
        m.claim.run = c->known;
        m.claim.at_us = c->known_us;
        memcpy(m.claim.hash, c->known_hash, sizeof m.claim.hash);
    }
    fields_format(out, message_fields, &m);
}

static int claim_parse(struct str text, char key[JOB_STORE_KEY_MAX + 1], struct job_claim *ret,
                       struct err *e)
{
    struct message m = { .version = 0 };
    int rc = fields_parse(text, message_fields, &m, NULL, "the claim", e);

    if (rc == 0) {
        memcpy(key, m.key, sizeof m.key);
        *ret = m.claim;
    }
    return rc;
}

static void on_asked(void *arg, int status, const struct job_claim *claim)
{
    struct query *q = arg;

    if (status != 0) {
        query_refuse(q, ANSWER_STARTING, "the claim could not be stored: %s", err_name(status));
        return;
    }
    claim_write(&q->text, "-", claim, true);
    query_text(q);
}

void runs_asked_for_key(struct node *n, struct query *q, struct str from, struct str body)
{
    char key[JOB_STORE_KEY_MAX + 1];
    struct job_claim c;
    struct err e = { .code = 0 };

    if (claim_parse(body, key, &c, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    base_asked(job_store_claim(n->store, scope_of(q), str_of(key), &c, on_asked, q));
}

/* ---- telling without waiting ---- */

static void told_self(void *arg, int status, const struct job_claim *claim)
{
}

static void tell(struct node *n, uint32_t arbiter, const char *key, const struct job_claim *c)
{
    AUTO_BUF struct buf body = BUF_INIT(4096);
    const char *name = member_name(n, arbiter);

    if (arbiter == n->id32) {
        base_asked(job_store_claim(n->store, &n->scope, str_of(key), c, told_self, n));
    } else if (name != NULL) {
        claim_write(&body, key, c, false);
        peer_post(n, &n->scope, name, "/v1/peer/claim", &body, ANSWER_MS, NULL, NULL);
    }
}

void runs_claim_drop(struct node *n, struct str key, struct ulid run)
{
    uint32_t live[MEMBER_IDS_MAX];
    uint32_t arbiters[2];
    const struct job_claim c = { .how = JOB_CLAIM_DROP, .run = run, .at_us = sys_wall_us() };
    char name[JOB_STORE_KEY_MAX + 1];
    size_t len = member_ids(n, live, MEMBER_IDS_MAX);

    len = job_replica_arbiters(key, live, len, arbiters, ARRAY_LEN(arbiters));
    if (str_copy(name, sizeof(name), key) == 0) {
        for (size_t i = 0; i < len; i++) {
            tell(n, arbiters[i], name, &c);
        }
    }
}

/* ---- asking ---- */

static void ask(struct claiming *x);
static void somebodys(void *arg);

static void claim_end(struct claiming *x, enum answer_code code, const struct run *run)
{
    (void)scope_end(scope_of(x));
    x->fn(x->arg, code, run);
}

static void on_located(void *arg, const char *name, const struct run *run)
{
    struct claiming *x = arg;
    struct node *n = x->node;
    int64_t age_us = sys_wall_us() - x->said[0].at_us;

    if (x->waits++ == 0) {
        x->waits_since_ms = loop_now_ms(n->loop);
    }
    const uint64_t waited_ms = loop_now_ms(n->loop) - x->waits_since_ms;
    if (run != NULL) {
        claim_end(x, ANSWER_OK, run);
    } else if (name == NULL && age_us > (int64_t)STRANDED_MS * 1000 &&
               waited_ms >= STRANDED_WAITS_MS && x->rounds < 3) {
        x->claim.instead_of = x->said[0].run;
        ask(x);
    } else if (waited_ms < WAITS_MS) {
        scope_timer_start(scope_of(x), &x->again, WAIT_MS, 0, somebodys, x);
    } else {
        claim_end(x, ANSWER_KEY_IN_FLIGHT, NULL);
    }
}

/* It is the run of said[0]. */
static void somebodys(void *arg)
{
    struct claiming *x = arg;

    if (memcmp(x->said[0].hash, x->claim.hash, sizeof(x->claim.hash)) != 0) {
        claim_end(x, ANSWER_KEY_REUSED, NULL);
    } else {
        runs_locate_accepted(x->node, scope_of(x), x->said[0].run, on_located, x);
    }
}

static void decide(struct claiming *x)
{
    struct node *n = x->node;
    struct job_claim other;

    if (!x->heard[0] && ++x->rounds < 3) {
        ask(x); /* whoever is alive now decides */
        return;
    }
    if (!x->heard[0]) {
        claim_end(x, ANSWER_STARTING, NULL);
        return;
    }
    if (!x->said[0].granted) {
        somebodys(x);
        return;
    }
    bool older = x->n > 1 && x->heard[1] && x->said[1].is_known &&
                 !ulid_eq(x->said[1].run, x->claim.run) &&
                 !ulid_eq(x->said[1].run, x->claim.instead_of);
    if (older) {
        /* Claimed before the first arbiter came. */
        x->said[0] = other = x->said[1];
        other.how = JOB_CLAIM_SET;
        tell(n, x->arbiters[0], x->key, &other);
        somebodys(x);
        return;
    }
    if (x->n > 1) {
        other = x->claim;
        other.how = JOB_CLAIM_SET;
        tell(n, x->arbiters[1], x->key, &other);
    }
    claim_end(x, ANSWER_OK, NULL);
}

struct one {
    struct claiming *all;
    size_t at;
};

static void heard(struct one *one, bool good, const struct job_claim *c)
{
    struct claiming *x = one->all;

    runs_send_took(x->node, x->arbiters[one->at], x->asked_ms);
    x->heard[one->at] = good;
    if (good) {
        x->said[one->at] = *c;
    }
    if (--x->pending == 0) {
        decide(x);
    }
}

static void on_self(void *arg, int status, const struct job_claim *claim)
{
    struct job_claim c = { .how = JOB_CLAIM_LOOK };

    if (status == 0) { /* as an answer over the network */
        c = *claim;
        c.run = claim->known;
        memcpy(c.hash, claim->known_hash, sizeof(c.hash));
        c.at_us = claim->known_us;
    }
    heard(arg, status == 0, &c);
}

static void on_peer(void *arg, const struct peer_call_end *end)
{
    char key[JOB_STORE_KEY_MAX + 1];
    struct job_claim c = { .how = JOB_CLAIM_LOOK };

    heard(arg, end->rc == 0 && claim_parse(end->text, key, &c, NULL) == 0, &c);
}

static void ask_one(struct claiming *x, size_t at)
{
    struct node *n = x->node;
    AUTO_BUF struct buf body = BUF_INIT(4096);
    const char *name = member_name(n, x->arbiters[at]);
    struct job_claim c = x->claim;
    struct one *one = base_alloc(scope_of(x), sizeof(*one), NULL);

    *one = (struct one){ .all = x, .at = at };
    c.how = at == 0 ? JOB_CLAIM_ASK : JOB_CLAIM_LOOK;
    if (x->arbiters[at] == n->id32) {
        base_asked(job_store_claim(n->store, scope_of(x), str_of(x->key), &c, on_self, one));
    } else {
        claim_write(&body, x->key, &c, false);
        peer_post(n, scope_of(x), name != NULL ? name : "", "/v1/peer/claim", &body, ANSWER_MS,
                  on_peer, one);
    }
}

static void ask(struct claiming *x)
{
    uint32_t live[MEMBER_IDS_MAX];
    size_t len = member_ids(x->node, live, MEMBER_IDS_MAX);
    size_t want = x->node->settings.store.replicas > 1 ? 2 : 1;
    size_t quick = want > 1 ? runs_send_quick(x->node, live, len, ANSWER_MS - 1) : 0;

    len = quick >= 2 ? quick : len;
    x->asked_ms = loop_now_ms(x->node->loop);
    x->n = job_replica_arbiters(str_of(x->key), live, len, x->arbiters, want);
    if (x->n == 0) {
        claim_end(x, ANSWER_OK, NULL); /* draining, and alone */
        return;
    }
    x->heard[0] = x->heard[1] = false;
    x->pending = x->n;
    for (size_t i = 0; i < x->n; i++) {
        ask_one(x, i);
    }
}

bool runs_claim(struct node *n, struct scope *scope, struct str key, struct ulid run,
                const uint8_t hash[32], runs_claim_fn *fn, void *arg)
{
    uint32_t live[2];

    if (member_ids(n, live, ARRAY_LEN(live)) < 2 && list_empty(member_list(n))) {
        return false;
    }
    struct claiming *x = base_open(scope, sizeof(*x), NULL);
    x->node = n;
    x->fn = fn;
    x->arg = arg;
    x->claim = (struct job_claim){ .how = JOB_CLAIM_ASK, .run = run, .at_us = sys_wall_us() };
    memcpy(x->claim.hash, hash, sizeof(x->claim.hash));
    REQUIRE(str_copy(x->key, sizeof(x->key), key) == 0);
    ask(x);
    return true;
}
