/* The store's operations for replication. Most work on a struct that the caller owns. */
#include "agent/jobs/uv_store_replicas.h"

#include "agent/jobs/store/uv_store_internal.h"
#include "common/mem.h"

/* --- incoming records --- */

struct replicating {
    struct job_store *store;
    job_store_done_fn *fn;
    void *arg;
    struct job_replica *v;
    size_t len;
};

static int replicate(struct job_db *db, void *op)
{
    const struct replicating *x = op;
    int r = 0;

    for (size_t i = 0; r == 0 && i < x->len; i++) {
        r = job_db_replicate(db, &x->v[i]);
    }
    return r;
}

static void report_replicated(void *op, int status)
{
    const struct replicating *x = op;

    for (size_t i = 0; status == 0 && i < x->len; i++) {
        if (x->v[i].said == JOB_REPLICA_DEMOTED) {
            job_store_forget_bodies(x->store, x->v[i].run.id, x->v[i].stands.attempt);
        }
    }
    x->fn(x->arg, status);
}

void job_store_replicate(struct job_store *s, struct scope *scope, struct job_replica *v, size_t n,
                         job_store_done_fn *fn, void *arg)
{
    struct replicating *x = STORE_OP(replicating, s, fn, arg, v, n);
    struct store_request *q =
        job_store_request_new(scope, replicate, x, job_store_free_op, report_replicated, x);

    q->takes_work = true;
    for (size_t i = 0; i < n; i++) {
        job_store_lazy_first(s, &v[i].run.id);
    }
    job_store_send(s, STORE_WRITER, q);
}

static int list_hashes(struct job_db *db, void *page)
{
    return job_db_list_replica_hashes(db, page);
}

void job_store_list_replica_hashes(struct job_store *s, struct scope *scope,
                                   struct job_replica_hashes *page, job_store_done_fn *fn,
                                   void *arg)
{
    job_store_read(s, scope, list_hashes, page, NULL, fn, arg);
}

static int check_replicas(struct job_db *db, void *check)
{
    return job_db_check_replicas(db, check);
}

/* The writer does this reading, so that an adoption that waits for the disk is not overlooked. */
void job_store_check_replicas(struct job_store *s, struct scope *scope,
                              struct job_replica_check *check, job_store_done_fn *fn, void *arg)
{
    for (size_t i = 0; i < check->len; i++) {
        job_store_lazy_first(s, &check->hashes[i].id);
    }
    job_store_write(s, scope, check_replicas, check, NULL, fn, arg);
}

/* --- which nodes keep an ended run --- */

static int list_placements(struct job_db *db, void *page)
{
    return job_db_placements(db, page);
}

void job_store_placements(struct job_store *s, struct scope *scope, struct job_placements *page,
                          job_store_done_fn *fn, void *arg)
{
    job_store_read(s, scope, list_placements, page, NULL, fn, arg);
}

struct run_list {
    const struct run *v;
    size_t len;
};

static int set_replica_nodes(struct job_db *db, void *op)
{
    const struct run_list *runs = op;
    int r = 0;

    for (size_t i = 0; r == 0 && i < runs->len; i++) {
        r = job_db_set_replica_nodes(db, &runs->v[i]);
    }
    return r;
}

void job_store_set_replica_nodes(struct job_store *s, struct scope *scope, const struct run *runs,
                                 size_t len, job_store_done_fn *fn, void *arg)
{
    job_store_write(s, scope, set_replica_nodes, STORE_OP(run_list, runs, len), job_store_free_op,
                    fn, arg);
}

struct run_at_node {
    struct ulid id;
    uint32_t node;
};

static int note_files_sent(struct job_db *db, void *op)
{
    const struct run_at_node *x = op;

    return job_db_note_files_sent(db, &x->id, x->node);
}

void job_store_note_files_sent(struct job_store *s, struct scope *scope, struct ulid id,
                               uint32_t node, job_store_done_fn *fn, void *arg)
{
    job_store_write(s, scope, note_files_sent, STORE_OP(run_at_node, id, node), job_store_free_op,
                    fn, arg);
}

struct disk_list {
    struct job_disk *v;
    size_t len;
};

static int note_disks(struct job_db *db, void *op)
{
    const struct disk_list *disks = op;
    int r = 0;

    for (size_t i = 0; r == 0 && i < disks->len; i++) {
        r = job_db_note_disk(db, &disks->v[i]);
    }
    return r;
}

void job_store_note_disks(struct job_store *s, struct scope *scope, struct job_disk *disks,
                          size_t len, job_store_done_fn *fn, void *arg)
{
    job_store_write(s, scope, note_disks, STORE_OP(disk_list, disks, len), job_store_free_op, fn,
                    arg);
}

static int forget_replica_node(struct job_db *db, void *node)
{
    return job_db_forget_replica_node(db, *(const uint32_t *)node);
}

void job_store_forget_replica_node(struct job_store *s, struct scope *scope, uint32_t node,
                                   job_store_done_fn *fn, void *arg)
{
    job_store_write(s, scope, forget_replica_node, mem_dup(&node, sizeof node), job_store_free_op,
                    fn, arg);
}

/* --- owed records --- */

static int owe_record(struct job_db *db, void *op)
{
    const struct run_at_node *x = op;

    return job_db_owe_record(db, &x->id, x->node);
}

void job_store_owe_record(struct job_store *s, struct ulid id, uint32_t node)
{
    job_store_write(s, NULL, owe_record, STORE_OP(run_at_node, id, node), job_store_free_op, NULL,
                    NULL);
}

static int clear_owed(struct job_db *db, void *page)
{
    return job_db_clear_owed(db, page);
}

void job_store_clear_owed(struct job_store *s, struct scope *scope, struct job_owed *page,
                          job_store_done_fn *fn, void *arg)
{
    job_store_write(s, scope, clear_owed, page, NULL, fn, arg);
}

/* --- evictions --- */

static int list_evictions(struct job_db *db, void *page)
{
    return job_db_list_evictions(db, page);
}

void job_store_list_evictions(struct job_store *s, struct scope *scope, struct job_evictions *page,
                              job_store_done_fn *fn, void *arg)
{
    job_store_read(s, scope, list_evictions, page, NULL, fn, arg);
}

static int count_evictions(struct job_db *db, void *page)
{
    return job_db_count_evicted_replicas(db, page);
}

void job_store_count_evicted_replicas(struct job_store *s, struct scope *scope,
                                      struct job_evictions *page, job_store_done_fn *fn, void *arg)
{
    job_store_read(s, scope, count_evictions, page, NULL, fn, arg);
}

static int forget_evictions(struct job_db *db, void *page)
{
    return job_db_forget_evictions(db, page);
}

void job_store_forget_evictions(struct job_store *s, struct scope *scope,
                                struct job_evictions *page, job_store_done_fn *fn, void *arg)
{
    job_store_write(s, scope, forget_evictions, page, NULL, fn, arg);
}
