/* The outbox in a run's record: the call-backs and job starts that are due when the run ends, and
 * the state of each. */
#include "agent/jobs/run.h"

static bool is_open(const struct run_outbox_entry *entry)
{
    return entry->state == RUN_OUTBOX_WAITING;
}

bool run_has_open_outbox(const struct run *r)
{
    for (size_t i = 0; i < r->outbox.len; i++) {
        if (is_open(&r->outbox.entries[i])) {
            return true;
        }
    }
    return false;
}

static bool is_for_callback(const struct run_outbox_entry *entry)
{
    return entry->kind == RUN_OUTBOX_CALLBACK || entry->kind == RUN_OUTBOX_RECEIVERS;
}

bool run_outbox_is_given_up(const struct run_outbox_entry *entry)
{
    return is_for_callback(entry) && !is_open(entry) && entry->state != RUN_OUTBOX_DELIVERED;
}

unsigned run_count_given_up_callbacks(const struct run *r)
{
    unsigned count = r->outbox.dropped;

    for (size_t i = 0; i < r->outbox.len; i++) {
        count += run_outbox_is_given_up(&r->outbox.entries[i]) ? 1 : 0;
    }
    return count;
}

struct run_outbox_entry run_outbox_entry_of(const struct run *ended, enum run_outbox_kind kind,
                                            uint32_t place)
{
    return (struct run_outbox_entry){ .kind = (uint8_t)kind,
                                      .place = place,
                                      .attempt = (uint16_t)ended->attempt,
                                      .user_retries = (uint16_t)ended->user_retries,
                                      .end = ended->state,
                                      .ended_us = ended->ended_us };
}

/* Hashes the job's name and then the index with FNV-1a. */
uint32_t run_outbox_follower(struct str job, uint32_t index)
{
    uint64_t hash = 2166136261U;

    for (size_t i = 0; i <= job.n; i++) {
        hash = (hash ^ (i < job.n ? (uint8_t)job.p[i] : index)) * 16777619U & UINT32_MAX;
    }
    return (uint32_t)hash;
}

/* Returns the index of the entry with the same kind, place, attempt and role, or o->len. */
static size_t index_of(const struct run_outbox *o, const struct run_outbox_entry *like)
{
    size_t i = 0;

    while (i < o->len &&
           (o->entries[i].kind != like->kind || o->entries[i].place != like->place ||
            o->entries[i].attempt != like->attempt || o->entries[i].role != like->role)) {
        i++;
    }
    return i;
}

/* Drops the oldest finished entry, or else the oldest entry. */
static void make_room(struct run_outbox *o)
{
    size_t at = 0;

    while (at < o->len && (is_open(&o->entries[at]) || o->entries[at].role == RUN_ROLE_PIPELINE)) {
        at++;
    }
    if (at == o->len) {
        at = o->entries[0].role == RUN_ROLE_PIPELINE ? 1 : 0;
        if (is_for_callback(&o->entries[at]) && o->dropped < UINT16_MAX) {
            o->dropped++;
        }
    }
    o->len--;
    memmove(&o->entries[at], &o->entries[at + 1], (o->len - at) * sizeof o->entries[0]);
}

bool run_outbox_add(struct run_outbox *o, const struct run_outbox_entry *entry)
{
    if (index_of(o, entry) < o->len) {
        return false;
    }
    if (o->len == RUN_OUTBOX_MAX) {
        make_room(o);
    }
    o->entries[o->len++] = *entry;
    o->version++;
    return true;
}

/* A shorter prefix cancels more steps. */
static unsigned rank_tries_or_cancel(const struct run_outbox_entry *e)
{
    return e->role == RUN_ROLE_PIPELINE && e->cancel_scope != 0 ? 256U - e->cancel_scope : e->tries;
}

/* Is `a` the later form of an entry? The order is total: the last rows only break ties. */
static bool is_later(const struct run_outbox_entry *a, const struct run_outbox_entry *b)
{
    const bool is_pipeline = a->role == RUN_ROLE_PIPELINE;
    const uint64_t tests[][2] = {
        { is_pipeline ? a->continuations : 0, is_pipeline ? b->continuations : 0 },
        { a->reopenings, b->reopenings },
        { !is_open(a), !is_open(b) },
        { a->state == RUN_OUTBOX_DELIVERED, b->state == RUN_OUTBOX_DELIVERED },
        { rank_tries_or_cancel(a), rank_tries_or_cancel(b) },
        { a->round, b->round },
        { a->user_retries, b->user_retries },
        { (uint64_t)a->at_us, (uint64_t)b->at_us },
        { (uint64_t)a->ended_us, (uint64_t)b->ended_us },
        { a->state, b->state },
        { a->status, b->status },
        { a->end, b->end },
    };

    for (size_t i = 0; i < ARRAY_LEN(tests); i++) {
        if (tests[i][0] != tests[i][1]) {
            return tests[i][0] > tests[i][1];
        }
    }
    return false;
}

bool run_outbox_mark(struct run_outbox *o, const struct run_outbox_entry *entry)
{
    const size_t at = index_of(o, entry);

    if (at == o->len) {
        return false;
    }
    struct run_outbox_entry next = *entry;
    next.reopenings = o->entries[at].reopenings;
    if (is_later(&o->entries[at], &next) && next.reopenings < UINT16_MAX) {
        next.reopenings++;
    }
    o->entries[at] = next;
    o->version++;
    return true;
}

bool run_outbox_join(struct run_outbox *o, const struct run_outbox *other)
{
    bool has_changed = false;

    for (size_t i = 0; i < other->len; i++) {
        const struct run_outbox_entry *entry = &other->entries[i];
        const size_t at = index_of(o, entry);
        if (at == RUN_OUTBOX_MAX) {
            continue; /* the entry may have been dropped to make room */
        }
        if (at == o->len) {
            o->len++;
        } else if (!is_later(entry, &o->entries[at])) {
            continue;
        }
        o->entries[at] = *entry;
        has_changed = true;
    }
    return has_changed;
}

const struct run_outbox_entry *run_find_pipeline_entry(const struct run *r)
{
    for (size_t i = 0; i < r->outbox.len; i++) {
        if (r->outbox.entries[i].role == RUN_ROLE_PIPELINE) {
            return &r->outbox.entries[i];
        }
    }
    return NULL;
}

const char *run_outbox_state_name(enum run_outbox_state s)
{
    static const char *const names[RUN_OUTBOX_STATES] = { "waiting", "delivered", "gone", "failed",
                                                          "off" };

    REQUIRE(s < RUN_OUTBOX_STATES);
    return names[s];
}
