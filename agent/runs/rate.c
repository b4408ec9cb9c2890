#include "agent/runs/rate.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "common/fields.h"
#include "common/json.h"
#include "common/mem.h"
#include "common/rendezvous.h"

enum { LONGEST_MS = 2 * 24 * 3600 * 1000 }; /* no period is */

/* ---- starts of one node ---- */

/* Those near each other get one mark, as of the last of them: none counts for less than a period.
 */
static void thin_out(struct rate_log *l, uint64_t period_ms)
{
    const uint64_t grain = period_ms / (RATE_MARKS_MAX / 2) + 1;
    size_t len = 0;

    for (size_t i = 0; i < l->len; i++) {
        if (len > 0 && l->v[len - 1].at_ms / grain == l->v[i].at_ms / grain) {
            l->v[len - 1].at_ms = l->v[i].at_ms;
            l->v[len - 1].starts += l->v[i].starts;
        } else {
            l->v[len++] = l->v[i];
        }
    }
    l->len = len;
}

static int grow(struct rate_log *l)
{
    size_t cap = l->cap != 0 ? 2 * l->cap : 4;
    struct rate_mark *v = mem_realloc(l->v, cap * sizeof *v);

    if (v == NULL) {
        return -ENOMEM;
    }
    l->v = v;
    l->cap = cap;
    return 0;
}

uint64_t rate_log_count(struct rate_log *l, uint64_t period_ms, uint64_t now_ms)
{
    uint64_t sum = 0;
    size_t old = 0;

    while (old < l->len && l->v[old].at_ms + period_ms + RATE_SLACK_MS <= now_ms) {
        old++;
    }
    if (old > 0) {
        l->len -= old;
        memmove(l->v, l->v + old, l->len * sizeof l->v[0]);
    }
    for (size_t i = 0; i < l->len; i++) {
        sum += l->v[i].starts;
    }
    return sum;
}

int rate_log_add(struct rate_log *l, uint64_t at_ms, uint32_t starts, uint64_t period_ms,
                 uint64_t now_ms)
{
    size_t at;

    (void)rate_log_count(l, period_ms, now_ms);
    if (l->len >= RATE_MARKS_MAX) {
        thin_out(l, period_ms);
    }
    if (l->len == l->cap && grow(l) != 0) {
        return -ENOMEM;
    }
    for (at = l->len; at > 0 && l->v[at - 1].at_ms > at_ms; at--) {
        l->v[at] = l->v[at - 1];
    }
    l->v[at] = (struct rate_mark){ at_ms, starts };
    l->len++;
    return 0;
}

void rate_log_release(struct rate_log *l)
{
    mem_free(l->v);
    *l = (struct rate_log){ 0 };
}

/* ---- what a keeper knows ---- */

static struct rate_part *find(const struct rate_book *b, uint32_t node)
{
    for (size_t i = 0; i < b->len; i++) {
        if (b->v[i].node == node) {
            return &b->v[i];
        }
    }
    return NULL;
}

struct rate_part *rate_book_part(struct rate_book *b, uint32_t node)
{
    struct rate_part *p = find(b, node);

    if (p == NULL) {
        struct rate_part *v = mem_realloc(b->v, (b->len + 1) * sizeof *v);
        if (v == NULL) {
            return NULL;
        }
        b->v = v;
        p = &b->v[b->len++];
        *p = (struct rate_part){ .node = node };
    }
    return p;
}

uint32_t rate_book_left(struct rate_book *b, const struct job_rate *rate, uint64_t now_ms,
                        uint64_t *ret_next_ms)
{
    uint64_t first_ms = UINT64_MAX;
    uint64_t sum = 0;

    for (size_t i = 0; i < b->len; i++) {
        struct rate_part *p = &b->v[i];
        sum += p->open + rate_log_count(&p->log, rate->period_ms, now_ms);
        if (p->log.len > 0 && p->log.v[0].at_ms < first_ms) {
            first_ms = p->log.v[0].at_ms;
        }
    }
    if (sum < rate->starts) {
        return rate->starts - (uint32_t)sum;
    }
    *ret_next_ms =
        first_ms != UINT64_MAX ? first_ms + rate->period_ms + RATE_SLACK_MS - now_ms : RATE_OPEN_MS;
    return 0;
}

/* How many other nodes wait; *ret_longer: longer than this one. */
static uint32_t others(const struct rate_book *b, const struct rate_part *me, uint64_t now_ms,
                       uint32_t *ret_longer)
{
    uint32_t n = 0;

    *ret_longer = 0;
    for (size_t i = 0; i < b->len; i++) {
        const struct rate_part *p = &b->v[i];
        if (p != me && p->since_ms != 0 && now_ms <= p->due_ms + RATE_LATE_MS) {
            n++;
            *ret_longer +=
                p->since_ms < me->since_ms || (p->since_ms == me->since_ms && p->node < me->node);
        }
    }
    return n;
}

int rate_book_grant(struct rate_book *b, const struct job_rate *rate, uint32_t node, uint32_t want,
                    uint64_t now_ms, struct rate_answer *ret)
{
    struct rate_answer a = { 0 };
    uint32_t longer = 0;
    struct rate_part *me = rate_book_part(b, node);

    if (me == NULL) {
        return -ENOMEM;
    }
    uint32_t left = rate_book_left(b, rate, now_ms, &a.next_ms);
    me->since_ms = me->since_ms != 0 ? me->since_ms : now_ms;
    uint32_t rivals = others(b, me, now_ms, &longer);
    if (left > longer) {
        uint32_t share = (left + rivals) / (rivals + 1);
        a.granted = want < share ? want : share;
        me->open += a.granted;
        me->since_ms = a.granted < want ? now_ms : 0;
    } else if (left > 0) {
        a.next_ms = RATE_TURN_MS;
    }
    me->due_ms = now_ms + a.next_ms;
    *ret = a;
    return 0;
}

void rate_book_gone(struct rate_book *b, uint32_t node, uint64_t period_ms, uint64_t now_ms)
{
    struct rate_part *p = find(b, node);

    if (p != NULL && p->open != 0 &&
        rate_log_add(&p->log, now_ms, p->open, period_ms, now_ms) == 0) {
        p->open = 0;
    }
}

bool rate_book_is_empty(struct rate_book *b, uint64_t period_ms, uint64_t now_ms)
{
    for (size_t i = 0; i < b->len; i++) {
        if (b->v[i].open != 0 || rate_log_count(&b->v[i].log, period_ms, now_ms) != 0) {
            return false;
        }
    }
    return true;
}

void rate_book_release(struct rate_book *b)
{
    for (size_t i = 0; i < b->len; i++) {
        rate_log_release(&b->v[i].log);
    }
    mem_free(b->v);
    *b = (struct rate_book){ 0 };
}

size_t rate_keepers(struct str job, struct str key, const uint32_t *nodes, size_t n,
                    uint32_t ret[RATE_KEEPERS])
{
    char text[sizeof("rate:#") + RUN_JOB_CAP + RUN_PROFILE_CAP];

    (void)snprintf(text, sizeof text, "rate:%.*s#%.*s", STR_ARG(job), STR_ARG(key));
    return rendezvous_pick(rendezvous_key(str_of(text)), nodes, n, ret, RATE_KEEPERS);
}

/* ---- messages ---- */

#define NEEDED(s, member, key, ...) FIELD(s, member, key, __VA_ARGS__, .flags = FIELDS_REQUIRED)

static const struct fields_row ask_fields[] = {
    NEEDED(rate_ask, job, "job", TEXT),
    NEEDED(rate_ask, key, "key", TEXT),
    NEEDED(rate_ask, want, "want", UINT, .max = JOB_RATE_STARTS_MAX),
    NEEDED(rate_ask, part.boot, "boot", UINT),
    NEEDED(rate_ask, part.seq, "seq", UINT),
    NEEDED(rate_ask, part.open, "open", UINT),
    FIELDS_END,
};

void rate_ask_write(struct buf *out, const struct rate_ask *a, uint64_t now_ms)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_int(&w, "v", 1);
    fields_write(&w, ask_fields, a, FIELDS_INTERNAL);
    json_kv_arr(&w, "started");
    for (size_t i = 0; i < a->part.log.len; i++) {
        const struct rate_mark *m = &a->part.log.v[i];
        json_w_u64(&w, now_ms > m->at_ms ? now_ms - m->at_ms : 0);
        json_w_u64(&w, m->starts);
    }
    json_w_end(&w);
    json_w_end(&w);
}

static int read_started(const struct json *v, struct rate_log *l, uint64_t now_ms)
{
    uint64_t ago = 0;
    uint64_t starts = 0;
    int rc = 0;

    if (v == NULL || v->type != JSON_ARRAY || v->count > 2 * RATE_MARKS_MAX || v->count % 2 != 0) {
        return -EINVAL;
    }
    for (const struct json *at = v->child; rc == 0 && at != NULL; at = at->next->next) {
        if (!json_uint(at, INT64_MAX, &ago) || !json_uint(at->next, JOB_RATE_STARTS_MAX, &starts)) {
            return -EINVAL;
        }
        if (ago <= now_ms) { /* else it was before this machine's clock began */
            rc = rate_log_add(l, now_ms - ago, (uint32_t)starts, LONGEST_MS, now_ms);
        }
    }
    return rc;
}

int rate_ask_parse(struct str text, struct rate_ask *ret, uint64_t now_ms)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct rate_ask a = { .want = 0 };
    int rc = fields_parse(text, ask_fields, &a, &doc, "", NULL);

    rc = rc == 0 ? read_started(json_get(json_root(doc), "started"), &a.part.log, now_ms) : rc;
    if (rc != 0) {
        rate_log_release(&a.part.log);
        return rc;
    }
    *ret = a;
    return 0;
}

bool rate_book_take(struct rate_book *b, uint32_t node, struct rate_ask *a)
{
    struct rate_part *p = rate_book_part(b, node);

    if (p == NULL || (p->boot == a->part.boot && p->seq >= a->part.seq)) {
        return false;
    }
    rate_log_release(&p->log);
    p->open = a->part.open;
    p->boot = a->part.boot;
    p->seq = a->part.seq;
    p->log = a->part.log;
    a->part.log = (struct rate_log){ 0 };
    return true;
}

static const struct fields_row answer_fields[] = {
    NEEDED(rate_answer, granted, "granted", UINT, .max = JOB_RATE_STARTS_MAX),
    NEEDED(rate_answer, next_ms, "next_ms", UINT),
    FIELDS_END,
};

void rate_answer_write(struct buf *out, const struct rate_answer *a)
{
    fields_format(out, answer_fields, a);
}

int rate_answer_parse(struct str text, struct rate_answer *ret)
{
    struct rate_answer a = { .granted = 0 };

    if (fields_parse(text, answer_fields, &a, NULL, "", NULL) != 0) {
        return -EINVAL;
    }
    *ret = a;
    return 0;
}
