/* The store's operations that delete runs: retention, another node's evictions, and a user's
 * deletion (uv_store_tombstones.h). */
#include <errno.h>

#include "agent/jobs/store/uv_store_internal.h"
#include "agent/jobs/uv_store_tombstones.h"
#include "common/mem.h"
#include "common/sys/sys_file.h"

_Static_assert((int)JOB_EVICTIONS_MAX <= STORE_RETAIN_MAX, "struct deleted serves both");

/* The result of each deletion, and the first member of its struct. */
struct deleted {
    struct job_store *store;
    job_store_gone_fn *fn;
    void *arg;
    size_t len;
    bool more;
    struct job_store_gone runs[STORE_RETAIN_MAX];
};

static void report_deleted(void *op, int status)
{
    const struct deleted *x = op;
    const size_t len = status == 0 ? x->len : 0;

    for (size_t i = 0; i < len; i++) {
        job_store_forget_bodies(x->store, x->runs[i].id, x->runs[i].attempts);
    }
    x->fn(x->arg, status, x->runs, len, status == 0 && x->more);
}

/* --- retention --- */

struct retaining {
    struct deleted deleted;
    int64_t now_us;
    struct job_retention keep;
    int dirfd;
    uint64_t min_free_bytes;
    struct buf tenants;
    struct buf reads; /* struct ulid: the runs of job_store_note_read() */
    uint64_t excess_bytes, replica_room_bytes, dropped_keys;
    struct job_store_overflows overflows;
};

static int retain(struct job_db *db, void *op)
{
    struct retaining *x = op;
    struct deleted *d = &x->deleted;
    const struct ulid *reads = (const void *)x->reads.data;
    int r = buf_error(&x->tenants);

    d->len = 0;
    for (size_t i = 0; r == 0 && i < x->reads.len / sizeof *reads; i++) {
        r = job_db_note_read(db, &reads[i], x->now_us);
    }
    r = r != 0 ? r
               : job_db_retain(db, x->now_us, &x->keep,
                               sys_read_disk_budget(x->dirfd, x->min_free_bytes),
                               buf_str(&x->tenants), d->runs, STORE_RETAIN_MAX, &d->len, &d->more);
    x->excess_bytes = db->excess_bytes;
    x->replica_room_bytes = db->replica_room_bytes;
    x->dropped_keys = db->dropped_keys;
    x->overflows = db->overflows;
    return r != 0 ? r : job_db_index_rows_fill(db, &d->more);
}

static void report_retained(void *op, int status)
{
    struct retaining *x = op;
    struct job_store *s = x->deleted.store;
    const struct ulid *reads = (const void *)x->reads.data;

    for (size_t i = 0; status != 0 && i < x->reads.len / sizeof *reads; i++) {
        job_store_note_read(s, reads[i]);
    }
    s->counters.excess_bytes = x->excess_bytes;
    s->counters.replica_room_bytes = x->replica_room_bytes;
    s->counters.dropped_keys += status == 0 ? x->dropped_keys : 0;
    s->overflows = x->overflows;
    report_deleted(&x->deleted, status);
}

static void free_retaining(void *op)
{
    struct retaining *x = op;

    buf_release(&x->tenants);
    buf_release(&x->reads);
    mem_free(x);
}

void job_store_retain(struct job_store *s, struct scope *scope, int64_t now_us, struct str tenants,
                      job_store_gone_fn *fn, void *arg)
{
    struct retaining *x = STORE_OP(retaining, .deleted = { .store = s, .fn = fn, .arg = arg },
                                   .now_us = now_us, .keep = s->cfg.retention, .dirfd = s->dirfd,
                                   .min_free_bytes = atomic_load(&s->min_free_bytes),
                                   .tenants = BUF_INIT(JOB_TEXT_MAX), .reads = s->reads);

    buf_init(&s->reads, STORE_READS_MAX * sizeof(struct ulid));
    (void)buf_addstr(&x->tenants, tenants);
    job_store_write(s, scope, retain, x, free_retaining, report_retained, x);
}

void job_store_note_read(struct job_store *s, struct ulid id)
{
    (void)buf_add(&s->reads, &id, sizeof id);
}

const struct job_store_overflows *job_store_get_overflows(const struct job_store *s)
{
    return &s->overflows;
}

/* --- another node's evictions --- */

struct evicting {
    struct deleted deleted;
    struct job_evictions *page;
    int64_t now_us;
};

static int apply_evictions(struct job_db *db, void *op)
{
    struct evicting *x = op;

    x->deleted.len = 0;
    return job_db_apply_evictions(db, x->page, x->now_us, x->deleted.runs, &x->deleted.len);
}

void job_store_apply_evictions(struct job_store *s, struct scope *scope, struct job_evictions *page,
                               int64_t now_us, job_store_gone_fn *fn, void *arg)
{
    struct evicting *x = STORE_OP(evicting, { .store = s, .fn = fn, .arg = arg }, page, now_us);

    job_store_write(s, scope, apply_evictions, x, job_store_free_op, report_deleted, x);
}

/* --- tombstones --- */

struct deleting {
    struct deleted deleted;
    struct run tombstone;
    int64_t deleted_us;
};

static int delete_runs(struct job_db *db, void *op)
{
    struct deleting *x = op;
    struct deleted *d = &x->deleted;
    int r = job_db_put_tombstone(db, &x->tombstone, x->deleted_us);

    d->len = 0;
    r = r != 0 ? r : job_db_delete_covered(db, &x->tombstone, d->runs, STORE_RETAIN_MAX, &d->len);
    d->more = d->len == STORE_RETAIN_MAX;
    return r;
}

void job_store_delete_runs(struct job_store *s, struct scope *scope, const struct run *tombstone,
                           int64_t deleted_us, job_store_gone_fn *fn, void *arg)
{
    struct deleting *x =
        STORE_OP(deleting, { .store = s, .fn = fn, .arg = arg }, *tombstone, deleted_us);

    job_store_lazy_first(s, &tombstone->id);
    job_store_write(s, scope, delete_runs, x, job_store_free_op, report_deleted, x);
}

static int check_closed(struct job_db *db, void *run)
{
    bool is_open = false;
    const int r = job_db_find_open_run(db, run, &is_open);

    return r == 0 && is_open ? -EBUSY : r;
}

void job_store_check_closed(struct job_store *s, struct scope *scope, const struct run *run,
                            job_store_done_fn *fn, void *arg)
{
    job_store_read(s, scope, check_closed, mem_dup(run, sizeof *run), job_store_free_op, fn, arg);
}

static int expire_tombstones(struct job_db *db, void *before_us)
{
    return job_db_expire_tombstones(db, *(const int64_t *)before_us);
}

void job_store_expire_tombstones(struct job_store *s, int64_t before_us)
{
    job_store_write(s, NULL, expire_tombstones, mem_dup(&before_us, sizeof before_us),
                    job_store_free_op, NULL, NULL);
}
