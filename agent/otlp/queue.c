/* The queue of records for the collector. Only one batch is sent at a time, so records arrive in
 * order. */
#include "agent/otlp/otlp.h"
#include "common/backoff.h"
#include "common/mem.h"

struct item {
    struct list link;
    uint64_t added_ms;
    uint64_t records;
    size_t len;
    char text[];
};

static struct item *oldest(const struct otlp_queue *q)
{
    return LIST_ITEM(q->items.next, struct item, link);
}

/* Removes the oldest item, and returns how many records it had. */
static uint64_t pop(struct otlp_queue *q)
{
    struct item *it = oldest(q);
    const uint64_t records = it->records;

    q->bytes -= it->len;
    q->records -= records;
    list_remove(&it->link);
    mem_free(it);
    return records;
}

void otlp_queue_init(struct otlp_queue *q)
{
    *q = (struct otlp_queue){ .bytes = 0 };
    list_init(&q->items);
}

void otlp_queue_release(struct otlp_queue *q)
{
    while (!list_empty(&q->items)) {
        (void)pop(q);
    }
    q->flying = 0;
}

bool otlp_queue_add(struct otlp_queue *q, struct str text, uint64_t records, uint64_t now_ms)
{
    REQUIRE(text.n != 0 && text.n <= OTLP_ITEM_BYTES);
    struct item *it = q->bytes + text.n <= OTLP_QUEUE_BYTES ? mem_alloc(sizeof *it + text.n) : NULL;

    if (it == NULL) {
        q->dropped[OTLP_DROP_FULL] += records;
        return false;
    }
    it->added_ms = now_ms;
    it->records = records;
    it->len = text.n;
    memcpy(it->text, text.p, text.n);
    list_push_back(&q->items, &it->link);
    q->bytes += text.n;
    q->records += records;
    return true;
}

uint64_t otlp_queue_deadline_ms(const struct otlp_queue *q)
{
    if (q->flying != 0 || list_empty(&q->items)) {
        return UINT64_MAX;
    }
    const uint64_t due_ms = oldest(q)->added_ms + (q->bytes < OTLP_BATCH_BYTES ? OTLP_BATCH_MS : 0);
    return due_ms > q->not_before_ms ? due_ms : q->not_before_ms;
}

int otlp_queue_take(struct otlp_queue *q, struct buf *out)
{
    size_t bytes = 0;

    REQUIRE(otlp_queue_deadline_ms(q) != UINT64_MAX);
    LIST_EACH (pos, &q->items) {
        const struct item *it = LIST_ITEM(pos, struct item, link);
        bytes += it->len + 1;
        if (q->flying != 0 && bytes > OTLP_BATCH_BYTES) {
            break;
        }
        (void)buf_adds(out, q->flying++ != 0 ? "," : "");
        (void)buf_add(out, it->text, it->len);
    }
    return buf_error(out);
}

/* Returns how long to wait before a retry: exponential backoff with jitter (50 to 100 % of the
 * delay), so that nodes do not all retry at once. If the response's Retry-After asks for longer,
 * that is used. */
static uint64_t backoff_ms(unsigned failures, const struct otlp_answer *a)
{
    const uint64_t most = backoff_get_pause_ms(failures, OTLP_BACKOFF_MIN_MS, OTLP_BACKOFF_MAX_MS);
    uint64_t asked = a->retry_after_ms;

    asked = asked < OTLP_RETRY_AFTER_MAX_MS ? asked : OTLP_RETRY_AFTER_MAX_MS;
    const uint64_t own = most - a->random % (most / 2 + 1);
    return own > asked ? own : asked;
}

enum otlp_verdict otlp_queue_answered(struct otlp_queue *q, const struct otlp_answer *a,
                                      uint64_t now_ms)
{
    const int status = a->status;
    const bool taken = status >= 200 && status < 300;
    uint64_t records = 0;

    REQUIRE(q->flying != 0);
    q->failures_total += taken ? 0 : 1;
    /* OTLP allows a retry after these statuses and forbids it after all others. */
    if (status == 0 || status == 429 || status == 502 || status == 503 || status == 504) {
        q->flying = 0;
        q->not_before_ms = now_ms + backoff_ms(++q->failures, a);
        while (!list_empty(&q->items) && now_ms - oldest(q)->added_ms >= OTLP_EXPIRE_MS) {
            q->dropped[OTLP_DROP_EXPIRED] += pop(q);
        }
        return OTLP_AGAIN;
    }
    for (; q->flying != 0; q->flying--) {
        records += pop(q);
    }
    const uint64_t refused = taken && a->rejected < records ? a->rejected : records;
    q->failures = 0;
    q->sent += records - refused;
    q->dropped[OTLP_DROP_REFUSED] += refused;
    return refused == 0 ? OTLP_TAKEN : OTLP_REFUSED;
}
