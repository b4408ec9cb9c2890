/* Keeps in memory the bodies (small payloads, outputs and samples of runs) that are not written
 * yet, and a cache of the newest written bodies. Only the loop changes entries. Other threads look
 * them up under the lock, and copy their bytes. */
#include <errno.h>
#include <string.h>

#include "agent/jobs/store/uv_store_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    UNWRITTEN_BYTES_MAX = 64 * 1024 * 1024,
    CACHED_BYTES_MAX = 2 * 1024 * 1024,
    CACHED_MAX = 512,
    /* Delay before a body whose write failed is written again by itself. Usually it goes earlier,
     * with its run's ended record, whose write the queue repeats much sooner. */
    AGAIN_MS = 30000,
};

_Static_assert(sizeof(struct job_body_key) == sizeof(struct ulid) + 8, "a key has no padding");

enum entry_state { ENTRY_STAGED, ENTRY_WRITING, ENTRY_CACHED };

struct entry {
    struct list link; /* in `staged`, in a request's `bodies`, or in `cached` */
    struct job_body_key key;
    enum entry_state state;
    bool report;
    bool dropped; /* removed from the map while it was being written */
    /* while staged: when to write the body by itself, if its run's record has not come */
    uint64_t due_ms;
    size_t len;
    char bytes[];
};

struct job_bodies {
    uv_mutex_t lock; /* guards the map */
    struct map by_key;
    uv_mutex_t db_lock;
    struct job_db *db; /* NULL: the store is closed */
    /* Only the loop's thread uses the members below. */
    unsigned refs;
    struct list staged, cached; /* the oldest first */
    size_t unwritten_bytes, cached_bytes, cached_len;
    void (*on_kept)(void *arg, struct job_body_key key);
    void *kept_arg;
};

static struct str key_text(const struct job_body_key *key)
{
    return (struct str){ (const char *)key, sizeof *key };
}

/* ---- readers ---- */

int job_bodies_peek(struct job_bodies *b, struct job_body_key key, struct body *ret)
{
    int r = -ENOENT;

    uv_mutex_lock(&b->lock);
    const struct entry *x = map_get(&b->by_key, key_text(&key));
    if (x != NULL) {
        if (ret != NULL) {
            body_of_bytes((struct str){ x->bytes, x->len }, ret);
        }
        r = 0;
    }
    uv_mutex_unlock(&b->lock);
    return r;
}

/* Looks for the body in memory, then in the database. An entry leaves memory only after its commit,
 * so a body cannot be missed between the two lookups. */
int job_bodies_read(struct job_bodies *b, struct job_body_key key, struct body *ret)
{
    int r = job_bodies_peek(b, key, ret);

    if (r == -ENOENT) {
        uv_mutex_lock(&b->db_lock);
        r = b->db != NULL ? job_db_body_get(b->db, &key, ret) : -ECANCELED;
        uv_mutex_unlock(&b->db_lock);
    }
    return r;
}

/* ---- entries ---- */

static void entry_free(struct job_bodies *b, struct entry *x)
{
    if (x->state == ENTRY_CACHED) {
        b->cached_bytes -= x->len;
        b->cached_len--;
    } else {
        b->unwritten_bytes -= x->len;
    }
    list_remove(&x->link);
    mem_free(x);
}

/* Removes a body from memory. Returns true if the database has the body or a write of it is under
 * way; false if it was only staged. */
static bool forget(struct job_bodies *b, struct job_body_key key)
{
    uv_mutex_lock(&b->lock);
    struct entry *x = map_remove(&b->by_key, key_text(&key));
    uv_mutex_unlock(&b->lock);

    const bool was_staged = x != NULL && x->state == ENTRY_STAGED;
    if (x != NULL && x->state == ENTRY_WRITING) {
        x->dropped = true;
    } else if (x != NULL) {
        entry_free(b, x);
    }
    return !was_staged;
}

static void to_staged(struct job_store *s, struct entry *x, uint64_t wait_ms)
{
    x->state = ENTRY_STAGED;
    x->due_ms = loop_now_ms(s->owner.loop) + wait_ms;
    list_remove(&x->link);
    list_push_back(&s->bodies->staged, &x->link);
    if (!s->closing && !s->bodies_timer_runs) {
        s->bodies_timer_runs = true;
        loop_timer_start(&s->bodies_timer, STORE_LAZY_MS, 0);
    }
}

static void to_writing(struct store_bodies *bodies, struct entry *x)
{
    x->state = ENTRY_WRITING;
    list_remove(&x->link);
    list_push_back(&bodies->list, &x->link);
}

static void to_cached(struct job_bodies *b, struct entry *x)
{
    x->state = ENTRY_CACHED;
    b->unwritten_bytes -= x->len;
    b->cached_bytes += x->len;
    b->cached_len++;
    list_remove(&x->link);
    list_push_back(&b->cached, &x->link);
}

int job_store_stage_body(struct job_store *s, struct job_body_key key, struct str bytes,
                         bool report)
{
    struct job_bodies *b = s->bodies;

    if (s->closing) {
        return -ECANCELED;
    }
    if (key.kind != JOB_BODY_PAYLOAD && b->unwritten_bytes + bytes.n > UNWRITTEN_BYTES_MAX) {
        return -ENOBUFS; /* payloads are exempt: the number of pending requests limits them */
    }
    struct entry *x = mem_alloc(sizeof *x + bytes.n);
    *x = (struct entry){ .key = key, .report = report, .len = bytes.n };
    list_init(&x->link);
    memcpy(x->bytes, bytes.n != 0 ? bytes.p : "", bytes.n);
    (void)forget(b, key);
    uv_mutex_lock(&b->lock);
    const int r = map_add(&b->by_key, key_text(&x->key), x);
    uv_mutex_unlock(&b->lock);
    INSIST(r == 0);
    b->unwritten_bytes += x->len;
    to_staged(s, x, STORE_LAZY_MS);
    return 0;
}

void job_store_on_body_kept(struct job_store *s, void (*fn)(void *arg, struct job_body_key key),
                            void *arg)
{
    s->bodies->on_kept = fn;
    s->bodies->kept_arg = arg;
}

void job_store_forget_bodies(struct job_store *s, struct ulid id, uint32_t attempts)
{
    (void)forget(s->bodies, (struct job_body_key){ id, JOB_BODY_PAYLOAD, 0 });
    for (uint32_t attempt = 1; attempt <= attempts; attempt++) {
        (void)forget(s->bodies, (struct job_body_key){ id, JOB_BODY_OUTPUT, attempt });
        (void)forget(s->bodies, (struct job_body_key){ id, JOB_BODY_SAMPLES, attempt });
    }
}

/* ---- bodies that are written with a record ---- */

bool job_store_has_staged(const struct job_store *s, const struct ulid *id)
{
    LIST_EACH (pos, &s->bodies->staged) {
        if (ulid_eq(LIST_ITEM(pos, struct entry, link)->key.id, *id)) {
            return true;
        }
    }
    return false;
}

void job_store_take_staged(struct job_store *s, const struct ulid *id, struct store_bodies *ret)
{
    list_init(&ret->list);
    LIST_EACH_SAFE (pos, &s->bodies->staged) {
        struct entry *x = LIST_ITEM(pos, struct entry, link);
        if (ulid_eq(x->key.id, *id)) {
            to_writing(ret, x);
        }
    }
}

int job_store_write_bodies(struct job_db *db, void *bodies)
{
    const struct store_bodies *all = bodies;

    LIST_EACH (pos, &all->list) {
        const struct entry *x = LIST_ITEM(pos, struct entry, link);
        const int r = job_db_body_put(db, &x->key, (struct str){ x->bytes, x->len }, all->alone_us);
        if (r != 0) {
            return r;
        }
    }
    return 0;
}

void job_store_bodies_written(struct job_store *s, struct store_bodies *bodies, int status)
{
    struct job_bodies *b = s->bodies;
    const bool refused = bodies->are_refused || status == -ESTALE || status == -ENOENT;

    LIST_EACH_SAFE (pos, &bodies->list) {
        struct entry *x = LIST_ITEM(pos, struct entry, link);
        if (x->dropped) {
            entry_free(b, x);
        } else if (refused || (status != 0 && x->key.kind == JOB_BODY_PAYLOAD)) {
            (void)forget(b, x->key);
            entry_free(b, x);
        } else if (status != 0) {
            to_staged(s, x, AGAIN_MS);
        } else {
            to_cached(b, x);
            if (x->report && bodies->alone_us == 0 && b->on_kept != NULL) {
                b->on_kept(b->kept_arg, x->key);
            }
        }
    }
    while (b->cached_bytes > CACHED_BYTES_MAX || b->cached_len > CACHED_MAX) {
        (void)forget(b, LIST_ITEM(b->cached.next, struct entry, link)->key);
    }
}

/* ---- without a record: outputs of other nodes' runs that their owners have not taken yet ---- */

void job_store_flush_bodies(struct job_store *s, uint64_t until_ms)
{
    struct store_bodies *due = NULL;

    LIST_EACH_SAFE (pos, &s->bodies->staged) {
        struct entry *x = LIST_ITEM(pos, struct entry, link);
        if (x->due_ms > until_ms) {
            continue;
        }
        if (due == NULL) {
            due = STORE_OP(store_bodies, .alone_us = sys_wall_us());
            list_init(&due->list);
        }
        to_writing(due, x);
    }
    if (due != NULL) {
        struct store_request *q =
            job_store_request_new(NULL, job_store_write_bodies, due, job_store_free_op, NULL, NULL);
        q->bodies = due;
        job_store_send(s, STORE_WRITER, q);
    }
}

void job_store_bodies_due(struct loop_timer *t)
{
    struct job_store *s = CONTAINER_OF(t, struct job_store, bodies_timer);

    job_store_flush_bodies(s, loop_now_ms(s->owner.loop));
    s->bodies_timer_runs = !list_empty(&s->bodies->staged);
    if (s->bodies_timer_runs) {
        loop_timer_start(t, STORE_LAZY_MS, 0);
    }
}

static int drop_body(struct job_db *db, void *key)
{
    return job_db_body_drop_alone(db, key);
}

void job_store_drop_body(struct job_store *s, struct job_body_key key)
{
    if (forget(s->bodies, key)) {
        job_store_write(s, NULL, drop_body, mem_dup(&key, sizeof key), job_store_free_op, NULL,
                        NULL);
    }
}

/* ---- opening and closing ---- */

int job_store_bodies_open(const char *dir, struct job_bodies **ret, struct err *e)
{
    struct job_bodies *b = mem_zalloc(sizeof *b);
    const int r = job_db_open(dir, false, 0, &b->db, e);

    if (r != 0) {
        mem_free(b);
        return r;
    }
    INSIST(uv_mutex_init(&b->lock) == 0 && uv_mutex_init(&b->db_lock) == 0);
    map_init(&b->by_key, SIZE_MAX, sys_random_u64(), sys_random_u64());
    list_init(&b->staged);
    list_init(&b->cached);
    b->refs = 1;
    *ret = b;
    return 0;
}

void job_store_bodies_close(struct job_bodies *b)
{
    uv_mutex_lock(&b->db_lock);
    b->db = job_db_close(b->db);
    uv_mutex_unlock(&b->db_lock);
    (void)job_bodies_unref(b);
}

struct job_bodies *job_store_bodies(struct job_store *s)
{
    s->bodies->refs++;
    return s->bodies;
}

struct job_bodies *job_bodies_unref(struct job_bodies *b)
{
    if (b == NULL || --b->refs != 0) {
        return NULL;
    }
    struct entry *x;
    for (size_t i = 0; (x = map_next(&b->by_key, &i)) != NULL;) {
        mem_free(x);
    }
    map_release(&b->by_key);
    uv_mutex_destroy(&b->lock);
    uv_mutex_destroy(&b->db_lock);
    return mem_free(b);
}
