/*
 * Who counts the starts of a job, or of one of its keys, for the whole cluster: its keeper, the
 * first live member in an order that all have alike. The second is told the same, so that it can
 * follow.
 *
 *   POST /v1/peer/rate   what this node has of it, and how much it wants {"granted":3,"next_ms":0}
 *
 * When members come or go, every node tells the keepers what it has once more. Whoever becomes the
 * first grants nothing for two seconds (or a period, if that is shorter), in which all that
 * arrives.
 */
#include <errno.h>

#include "agent/cluster/rows.h"
#include "agent/runs/uv_rate_internal.h"
#include "common/rendezvous.h"

enum {
    TELL_MS = 20,     /* several starts go in one message */
    YOUNG_MS = 15000, /* after a start: members come to be known */
    HUNG_MS = 1500,   /* who did nothing for so long may have been given up by others */
};

/* ---- who ---- */

static void keepers_set(struct node *n, struct rate_tap *t, const uint32_t *ids, size_t len,
                        bool again)
{
    uint32_t who[RATE_KEEPERS];
    size_t who_len = rate_keepers(str_of(t->job->name), str_of(t->key), ids, len, who);
    bool was_first = t->keepers_len != 0 && t->keepers[0].node == n->id32;

    if (t->keepers_len != 0 && !was_first && who_len != 0 && who[0] == n->id32) {
        t->first_ms = rates_now_ms(n);
    }
    for (size_t i = 0; i < who_len; i++) {
        struct rate_told *k = &t->keepers[i];
        if (again || i >= t->keepers_len || k->node != who[i]) {
            k->call = peer_cancel(k->call);
            k->node = who[i];
            k->version = 0;
            k->again_ms = 0;
            t->ask_ms = i == 0 ? 0 : t->ask_ms;
        }
    }
    t->keepers_len = who_len;
}

/* Restarts count, too: who was away for a moment knows nothing. */
void rates_members(struct node *n)
{
    struct runs_rates *r = n->runs->rates;
    uint32_t ids[MEMBER_IDS_MAX];
    size_t len = member_ids(n, ids, MEMBER_IDS_MAX);
    struct rate_tap *t;
    uint64_t sum = len;

    for (size_t i = 0; i < len; i++) {
        const struct member *m = ids[i] != n->id32 ? member_by_id(n, ids[i]) : NULL;
        sum += rendezvous_weight(m != NULL ? m->boot : 0, ids[i]);
    }
    if (sum == r->members) {
        return;
    }
    r->members = sum;
    r->members_ms = rates_now_ms(n);
    if (r->members_ms < r->start_ms + YOUNG_MS) {
        r->new_ms = r->members_ms;
    }
    for (size_t i = 0; (t = map_next(&r->taps, &i)) != NULL;) {
        keepers_set(n, t, ids, len, true);
        rates_soon(n, t);
    }
}

void runs_rate_member(struct node *n, const struct member_news *news)
{
    struct rate_tap *t;

    for (size_t i = 0;
         (news->came || news->went) && (t = map_next(&n->runs->rates->taps, &i)) != NULL;) {
        rate_book_gone(&t->book, news->member->id, rates_of(t)->period_ms, rates_now_ms(n));
    }
    rates_members(n);
}

static void keepers_find(struct node *n, struct rate_tap *t)
{
    uint32_t ids[MEMBER_IDS_MAX];

    if (t->keepers_len == 0) { /* changes come from rates_members() */
        keepers_set(n, t, ids, member_ids(n, ids, MEMBER_IDS_MAX), false);
    }
}

/* ---- granting ---- */

static uint64_t later_of(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

void rates_awake(struct node *n)
{
    struct runs_rates *r = n->runs->rates;
    uint64_t now = rates_now_ms(n);

    if (now > r->awake_ms + HUNG_MS) {
        r->new_ms = now;
    }
    r->awake_ms = now;
}

/* When this node has heard from all others what they started. */
static uint64_t settled_ms(const struct node *n, const struct rate_tap *t)
{
    const struct runs_rates *r = n->runs->rates;
    uint64_t period_ms = rates_of(t)->period_ms;
    uint64_t since = list_empty(member_list(n))
                         ? r->start_ms
                         : later_of(r->new_ms, later_of(t->first_ms, t->job->since_ms));

    return since + (period_ms < RATES_SETTLE_MS ? period_ms : RATES_SETTLE_MS);
}

/* To the node with this part of the book. */
static struct rate_answer grant(struct node *n, struct rate_tap *t, uint32_t node, uint32_t want)
{
    rates_awake(n);
    uint64_t now = rates_now_ms(n);
    uint64_t settled = settled_ms(n, t);
    struct rate_answer a = { .next_ms = settled > now ? settled - now : 0 };

    if (a.next_ms != 0) {
        return a;
    }
    if (rate_book_grant(&t->book, rates_of(t), node, want, now, &a) != 0) {
        base_out_of_memory("a job's rate");
    }
    return a;
}

/* ---- asked by others ---- */

static void answer(struct query *q, struct rate_answer a)
{
    rate_answer_write(&q->text, &a);
    query_text(q);
}

static void asked(struct node *n, struct query *q, uint32_t from, struct rate_ask *ask)
{
    struct rated *j = rates_job(n, str_of(ask->job));
    struct rate_tap *t =
        j->rate[ask->key[0] != '\0'].starts != 0 ? rates_tap(n, j, ask->key) : NULL;

    if (t == NULL) {
        query_refuse(q, ANSWER_CONFLICT, "this node knows of no such rate yet");
        return;
    }
    keepers_find(n, t);
    bool is_news = rate_book_take(&t->book, from, ask);
    if (ask->want == 0) {
        answer(q, (struct rate_answer){ 0 });
    } else if (t->keepers_len == 0 || t->keepers[0].node != n->id32) {
        query_refuse(q, ANSWER_CONFLICT, "another node grants this job's starts");
    } else if (!is_news || !rates_know(j)) {
        answer(q, (struct rate_answer){ .next_ms = RATE_OPEN_MS });
    } else {
        answer(q, grant(n, t, from, ask->want));
    }
}

void runs_asked_for_starts(struct node *n, struct query *q, struct str from, struct str body)
{
    struct rate_ask ask;

    if (rate_ask_parse(body, &ask, rates_now_ms(n)) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "a job and its starts are wanted");
        return;
    }
    asked(n, q, cluster_id_of(from), &ask);
    rate_log_release(&ask.part.log);
}

/* ---- asking others ---- */

static void on_answer(void *arg, const struct peer_call_end *end)
{
    struct rate_told *k = arg;
    struct rate_tap *t = k->tap;
    struct node *n = t->job->node;
    struct rate_answer a = { 0 };
    uint64_t now = rates_now_ms(n);

    k->call = NULL;
    if (end->rc != 0 || rate_answer_parse(end->text, &a) != 0) {
        k->version = 0; /* it may have granted something: that is told back */
        k->again_ms = now + RATES_AGAIN_MS;
        t->ask_ms = k->wanted != 0 ? k->again_ms : t->ask_ms;
    } else {
        k->version = k->sent;
        if (k->wanted != 0) {
            t->silent_ms = 0;
            t->ask_ms = t->next_ms = now + a.next_ms;
        }
    }
    if (a.granted != 0) {
        rates_give(n, t, a.granted);
    }
    rates_soon(n, t);
}

static void call(struct node *n, struct rate_tap *t, struct rate_told *k, uint32_t want)
{
    AUTO_BUF struct buf body = BUF_INIT(RATE_ASK_BYTES);
    struct rate_ask ask = { .want = want, .part = t->book.v[0] };
    const char *peer = member_name(n, k->node);

    ask.part.boot = n->runs->rates->boot;
    ask.part.seq = ++t->seq;
    run_set_text(ask.job, sizeof ask.job, str_of(t->job->name));
    run_set_text(ask.key, sizeof ask.key, str_of(t->key));
    rate_ask_write(&body, &ask, rates_now_ms(n));
    k->sent = t->version;
    k->wanted = want;
    k->call = peer_post(n, &n->scope, peer != NULL ? peer : "", "/v1/peer/rate", &body,
                        RATES_ANSWER_MS, on_answer, k);
}

void rates_ask(struct node *n, struct rate_tap *t)
{
    uint64_t now = rates_now_ms(n);

    keepers_find(n, t);
    struct rate_told *first = &t->keepers[0];
    t->silent_ms = t->silent_ms != 0 ? t->silent_ms : now;
    if (t->keepers_len == 0) {
        t->ask_ms = now + RATES_AGAIN_MS;
    } else if (first->node != n->id32) {
        if (first->call == NULL) {
            call(n, t, first, t->wants);
        }
        t->ask_ms = now + RATES_ANSWER_MS; /* the answer says it better */
    } else {
        struct rate_answer a = grant(n, t, n->id32, t->wants);
        t->silent_ms = 0;
        t->ask_ms = t->next_ms = now + a.next_ms;
        if (a.granted != 0) {
            rates_give(n, t, a.granted);
        }
    }
}

uint64_t rates_tell(struct node *n, struct rate_tap *t)
{
    uint64_t now = rates_now_ms(n);
    uint64_t due = UINT64_MAX;

    keepers_find(n, t);
    for (size_t i = 0; i < t->keepers_len; i++) {
        struct rate_told *k = &t->keepers[i];
        if (k->node == n->id32 || k->version == t->version || k->call != NULL) {
            continue;
        }
        uint64_t at = later_of(k->again_ms, t->version_ms + TELL_MS);
        if (at <= now) {
            call(n, t, k, 0);
        } else if (at < due) {
            due = at;
        }
    }
    return due;
}
