
#include "agent/jobs/job_fields.h"
#include "agent/jobs/queue/job_core_internal.h"
#include "common/mem.h"

/* Entries, job queues and packed records. A packed record has a bitmap with one bit for each 8-byte
 * word of struct run's numbers, then the words that are not 0 (most are 0 while a run waits), then
 * each text with its NUL. The texts are the rows of run_fields from PACKED_HEAD on. */
enum {
    PACKED_WORD = 8,
    PACKED_HEAD = offsetof(struct run, job),
    PACKED_WORDS = PACKED_HEAD / PACKED_WORD,
    PACKED_BITS = (PACKED_WORDS + 7) / 8, /* bytes of the bitmap */
    PACKED_SPARE = RUN_NODE_CAP,
    /* Spare bytes for what can still change in a waiting run: its state, end time and replica
     * nodes. */
    PACKED_WAIT_SPARE = (2 + (RUN_REPLICA_NODES_MAX + 1) / 2 + 1) * PACKED_WORD,
};

_Static_assert(PACKED_HEAD % PACKED_WORD == 0, "whole words");
_Static_assert(sizeof(struct job_entry) <= 256, "a queued run stays small");

static bool is_packed_text(const struct fields_row *f)
{
    return f->at >= PACKED_HEAD;
}

size_t job_core_unpacked_bytes(void)
{
    size_t n = sizeof(struct run) - PACKED_HEAD;

    FIELDS_EACH (f, run_fields) {
        const bool is_text =
            f->type == FIELDS_TEXT || f->type == FIELDS_JSON_OBJECT || f->type == FIELDS_JSON_ARRAY;
        n -= is_packed_text(f) && is_text ? f->size : 0;
    }
    return n;
}

static bool word_is_zero(const uint8_t *word)
{
    uint64_t v;

    memcpy(&v, word, sizeof v);
    return v == 0;
}

static size_t texts_size(const struct run *r)
{
    size_t n = 0;

    FIELDS_EACH (f, run_fields) {
        n += is_packed_text(f) ? strlen((const char *)r + f->at) + 1 : 0;
    }
    return n;
}

static size_t packed_size(const struct run *r)
{
    size_t n = PACKED_BITS + texts_size(r);

    for (size_t i = 0; i < PACKED_WORDS; i++) {
        n += word_is_zero((const uint8_t *)r + i * PACKED_WORD) ? 0 : PACKED_WORD;
    }
    return n;
}

/* Returns the packed size of r if every number were set and a node name were added. */
static size_t packed_most(const struct run *r)
{
    return PACKED_BITS + PACKED_HEAD + texts_size(r) + PACKED_SPARE;
}

struct run *job_core_scratch(struct job_core *c)
{
    INSIST(c->runs_n < JOB_EFFECTS_MAX);
    return &c->runs[c->runs_n++];
}

void job_core_read(const struct job_entry *e, struct run *ret)
{
    const uint8_t *p = e->packed + PACKED_BITS;

    memset(ret, 0, PACKED_HEAD);
    for (size_t i = 0; i < PACKED_WORDS; i++) {
        if ((e->packed[i / 8] & BIT(i % 8)) != 0) {
            memcpy((uint8_t *)ret + i * PACKED_WORD, p, PACKED_WORD);
            p += PACKED_WORD;
        }
    }
    FIELDS_EACH (f, run_fields) {
        if (is_packed_text(f)) {
            size_t n = strlen((const char *)p) + 1;
            memcpy((char *)ret + f->at, p, n);
            p += n;
        }
    }
}

struct run *job_core_unpack(struct job_core *c, const struct job_entry *e)
{
    struct run *r = job_core_scratch(c);

    job_core_read(e, r);
    return r;
}

void job_core_pack(struct job_entry *e, const struct run *r)
{
    size_t need = packed_size(r);
    /* Take the old record out of the queue's demand sums; the new one is added at the end. */
    const bool is_demand = job_core_demand_leave(e);

    if (need > e->packed_cap) {
        e->packed = mem_realloc(e->packed, need);
        e->packed_cap = (uint32_t)need;
    }
    uint8_t *p = e->packed + PACKED_BITS;
    memset(e->packed, 0, PACKED_BITS);
    for (size_t i = 0; i < PACKED_WORDS; i++) {
        const uint8_t *word = (const uint8_t *)r + i * PACKED_WORD;
        if (!word_is_zero(word)) {
            e->packed[i / 8] = (uint8_t)(e->packed[i / 8] | BIT(i % 8));
            memcpy(p, word, PACKED_WORD);
            p += PACKED_WORD;
        }
    }
    FIELDS_EACH (f, run_fields) {
        if (!is_packed_text(f)) {
            continue;
        }
        const char *text = (const char *)r + f->at;
        const size_t n = strlen(text);
        memcpy(p, text, n);
        p[n] = '\0';
        p += n + 1;
    }
    e->attempt = r->attempt;
    e->priority = (uint8_t)r->policy.priority;
    if (is_demand) {
        job_core_demand_enter(e, r);
    }
}

static void move_packed(struct job_entry *e, size_t used, size_t cap)
{
    INSIST(used <= cap && used <= e->packed_cap);
    if (cap == e->packed_cap) {
        return;
    }
    /* Copy instead of resizing in place, so that the next run can reuse the large block. */
    uint8_t *p = mem_alloc(cap);
    memcpy(p, e->packed, used);
    mem_free(e->packed);
    e->packed = p;
    e->packed_cap = (uint32_t)cap;
}

void job_core_fold(struct job_entry *e, const struct run *r)
{
    size_t used = packed_size(r);

    if (used + PACKED_WAIT_SPARE < e->packed_cap) {
        move_packed(e, used, used + PACKED_WAIT_SPARE);
    }
}

void job_core_unfold(struct job_entry *e, const struct run *r)
{
    size_t most = packed_most(r);

    if (e->packed_cap < most) {
        move_packed(e, packed_size(r), most);
    }
}

struct job_queue *job_core_queue(const struct job_core *c, struct str name)
{
    return map_get(&c->names, name);
}

bool job_core_has_job(const struct job_core *c, const char *job)
{
    return job_core_queue(c, str_of(job)) != NULL;
}

size_t job_core_ids(const struct job_core *c, const char *job, struct ulid *dst)
{
    const struct job_queue *own = job_core_queue(c, str_of(job));
    const struct job_queue *batches = job_core_queue(c, STR(JOB_QUEUE_BATCHES));
    const struct job_entry *e;
    size_t len = 0;

    for (size_t i = 0; (e = map_next(&c->entries, &i)) != NULL;) {
        if (e->queue == own || e->queue == batches) {
            dst[len++] = e->id;
        }
    }
    return len;
}

static uint64_t budget_key(const struct job_core *c, const struct job_queue *q)
{
    return map_hash(c->cfg.k0, c->cfg.k1, q->name, strlen(q->name)) | 1;
}

/* Saves the retry budget when the job's last run here is gone, in case another run comes soon. */
static void budget_keep(struct job_core *c, const struct job_queue *q)
{
    if (q->budget.again[0] != 0 || q->budget.again[1] != 0) {
        unsigned at = c->budgets_next++ % JOB_BUDGETS_KEPT;
        c->budgets[at].job = budget_key(c, q);
        c->budgets[at].budget = q->budget;
    }
}

static void budget_find(struct job_core *c, struct job_queue *q)
{
    const uint64_t key = budget_key(c, q);

    for (size_t i = 0; i < JOB_BUDGETS_KEPT; i++) {
        if (c->budgets[i].job == key) {
            c->budgets[i].job = 0;
            q->budget = c->budgets[i].budget;
            return;
        }
    }
}

static int queue_get(struct job_core *c, const char *name, struct job_queue **ret)
{
    struct job_queue *q = job_core_queue(c, str_of(name));

    if (q == NULL) {
        q = mem_zalloc(sizeof *q);
        run_set_text(q->name, sizeof q->name, str_of(name));
        list_init(&q->link);
        list_init(&q->rest);
        list_init(&q->asking);
        list_init(&q->in_quota);
        q->ready.tie = c->next_tie++;
        int r = map_add(&c->names, str_of(q->name), q);
        if (r != 0) {
            mem_free(q);
            return r;
        }
        list_push_back(&c->queues, &q->link);
        budget_find(c, q);
        job_core_permit_reset(c, q, name[0] != '\0' && name[0] != '/' ? c->limits : 0);
    }
    *ret = q;
    return 0;
}

static void queue_drop(struct job_core *c, struct job_queue *q)
{
    if (q->entries == 0) {
        INSIST(q->wait.root == NULL && q->active == 0 && q->waiting == 0);
        budget_keep(c, q);
        pq_remove(&c->ready, &q->ready);
        list_remove(&q->rest);
        list_remove(&q->asking);
        list_remove(&q->in_quota);
        list_remove(&q->link);
        map_remove(&c->names, str_of(q->name));
        mem_free(q->demand.groups);
        mem_free(q->demand.kinds);
        mem_free(q);
    }
}

int job_core_enter(struct job_core *c, const struct run *r, struct job_entry **ret)
{
    struct job_queue *q = NULL;
    struct job_entry *e = mem_zalloc(sizeof *e);

    e->packed_cap = (uint32_t)packed_most(r);
    e->packed = mem_alloc(e->packed_cap);
    e->id = r->id;
    /* A batch needs no capacity and no permit of its job, so batches have a queue of their own. */
    const char *name = run_is_batch(r) ? JOB_QUEUE_BATCHES : r->job;
    int err = queue_get(c, name, &q);
    if (err == 0) {
        err = map_add(&c->entries, ulid_key(&e->id), e);
    }
    if (err != 0) {
        if (q != NULL) {
            queue_drop(c, q);
        }
        mem_free(e->packed);
        mem_free(e);
        return err;
    }
    e->queue = q;
    e->key = job_core_key(c, r);
    e->image = job_hash_image(&r->image_digest);
    e->wait.key = job_core_rank(r);
    e->wait.tie = e->timer.tie = c->next_tie++;
    list_init(&e->link);
    job_core_pack(e, r);
    q->entries++;
    *ret = e;
    return 0;
}

static void entry_free(struct job_entry *e)
{
    mem_free(e->packed);
    mem_free(e);
}

void job_core_forget(struct job_core *c, struct job_entry *e)
{
    struct job_queue *q = e->queue;

    INSIST(!e->wait.in);
    c->first = c->first == e ? NULL : c->first;
    pq_remove(&c->timers, &e->timer);
    list_remove(&e->link);
    map_remove(&c->entries, ulid_key(&e->id));
    entry_free(e);
    q->entries--;
    queue_drop(c, q);
}

struct job_entry *job_core_find(const struct job_core *c, const struct ulid *id)
{
    return map_get(&c->entries, ulid_key(id));
}

void job_core_release(struct job_core *c)
{
    void *v;

    for (size_t i = 0; (v = map_next(&c->entries, &i)) != NULL;) {
        entry_free(v);
    }
    for (size_t i = 0; (v = map_next(&c->keys, &i)) != NULL;) {
        mem_free(v);
    }
    map_release(&c->entries);
    map_release(&c->names);
    map_release(&c->keys);
    LIST_EACH_SAFE (l, &c->queues) {
        struct job_queue *q = LIST_ITEM(l, struct job_queue, link);
        mem_free(q->demand.groups);
        mem_free(q->demand.kinds);
        mem_free(q);
    }
}

bool job_core_has_room(const struct job_core *c)
{
    /* 10 effects and 5 records are the most that one entry's event needs (job_core.c). */
    return c->fx->n + 10 <= JOB_EFFECTS_MAX && c->runs_n + 5 <= JOB_EFFECTS_MAX;
}

struct job_effect *job_core_fx(struct job_core *c, enum job_effect_type type,
                               const struct job_entry *e, const struct run *r)
{
    INSIST(c->fx->n < JOB_EFFECTS_MAX);
    struct job_effect *fx = &c->fx->v[c->fx->n++];
    *fx = (struct job_effect){ .type = type, .run = r };
    if (e != NULL) {
        fx->id = e->id;
        fx->attempt = e->attempt;
    }
    return fx;
}
