#include "agent/jobs/uv_store.h"

#include <errno.h>
#include <fcntl.h>

#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/store/sys_db_internal.h"
#include "agent/jobs/store/uv_store_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys_clock.h"
#include "common/sys/sys_fd.h"
#include "common/sys/sys_file.h"
#include "common/sys/sys_random.h"

/* The store's threads. A lane is one thread with its database connection, its waiting requests and
 * its completed requests. For each request, q->work() runs on the lane's thread and q->done() on
 * the loop. */

/* --- on the threads --- */

static void free_request(struct store_request *q)
{
    if (q->free_op != NULL) {
        q->free_op(q->op);
    }
    if (q->scope != NULL) {
        scope_drop(q->scope);
    }
    mem_free(q);
}

/* Runs one request inside the open transaction, in a savepoint, so that a failure leaves nothing
 * behind. */
static int work_in_savepoint(struct job_db *db, struct store_request *q)
{
    int r = sys_sqlite_exec(&db->sql, "SAVEPOINT request");

    if (r != 0) {
        return r;
    }
    r = q->work(db, q->op);
    r = r != 0 ? r : job_db_settle(db);
    if (r != 0 && job_db_in_transaction(db)) {
        job_db_unsettle(db);
        int undo = sys_sqlite_exec(&db->sql, "ROLLBACK TO request");
        return undo != 0 ? undo : sys_sqlite_exec(&db->sql, "RELEASE request") != 0 ? -EIO : r;
    }
    return r != 0 ? r : sys_sqlite_exec(&db->sql, "RELEASE request");
}

/* Runs one request without a savepoint, which would copy every page that the request writes. A
 * failed request has usually written nothing; *ret_undo is set if it has. */
static int work_at_once(struct job_db *db, struct store_request *q, bool *ret_undo)
{
    uint64_t before = job_db_changes(db);

    int r = q->work(db, q->op);
    *ret_undo = r != 0 && job_db_changes(db) != before;
    return r;
}

static bool refused_by_floor(const struct store_lane *l, const struct store_request *q)
{
    return q->takes_work && atomic_load(&l->store->is_full);
}

/* A result of work_each() besides 0 and -Exxx: a failed request wrote something, so roll the
 * transaction back and repeat it with savepoints. */
enum { REDO = 1 };

/* Runs the batch's requests in the open transaction. */
static int work_each(struct store_lane *l, struct list *batch, bool savepoints)
{
    struct job_db *db = l->db;

    LIST_EACH (i, batch) {
        struct store_request *q = LIST_ITEM(i, struct store_request, link);
        bool undo = false;
        if (refused_by_floor(l, q)) {
            q->status = -ENOSPC;
        } else if (savepoints) {
            q->status = work_in_savepoint(db, q);
        } else {
            q->status = work_at_once(db, q, &undo);
        }
        if (!job_db_in_transaction(db)) {
            return q->status != 0 ? q->status : -EIO; /* SQLite rolled everything back */
        }
        if (undo) {
            return REDO;
        }
    }
    return job_db_settle(db);
}

/* Runs the whole batch in one transaction. Returns 0, or the error that made the whole transaction
 * fail. */
static int work_together(struct store_lane *l, struct list *batch, bool savepoints)
{
    struct job_db *db = l->db;
    int r = job_db_begin_write(db);

    if (r != 0) {
        return r;
    }
    r = work_each(l, batch, savepoints);
    uint64_t before = sys_mono_us();
    r = r != 0 ? r : job_db_commit(db);
    uint64_t took = sys_mono_us() - before;
    if (r != 0 && job_db_in_transaction(db)) {
        (void)sys_sqlite_exec(&db->sql, "ROLLBACK");
    }
    if (r == REDO) {
        return work_together(l, batch, true);
    }
    uv_mutex_lock(&l->mutex);
    l->counters.commits++;
    l->counters.commit_us += took;
    if (took > l->counters.commit_max_us) {
        l->counters.commit_max_us = took;
    }
    uv_mutex_unlock(&l->mutex);
    return r;
}

/* Runs each request in a transaction of its own. After a whole transaction has failed, this shows
 * which requests are to blame. */
static void work_apart(struct store_lane *l, struct list *batch)
{
    LIST_EACH_SAFE (i, batch) {
        struct store_request *q = LIST_ITEM(i, struct store_request, link);
        struct list alone;
        struct list *after = i->next;
        list_init(&alone);
        list_remove(i);
        list_push_back(&alone, i);
        int r = work_together(l, &alone, false);
        if (r != 0) {
            q->status = r;
        }
        list_remove(i);
        list_insert_before(after, i);
    }
}

static void check_space(struct store_lane *l)
{
    struct job_store *s = l->store;
    uint64_t now = sys_mono_ms();
    struct sys_space space;

    if (now >= l->space_ms) {
        l->space_ms = now + STORE_SPACE_MS;
        if (sys_space(s->dirfd, &space) == 0) {
            atomic_store(&s->is_full, space.free_bytes < atomic_load(&s->min_free_bytes));
        }
    }
}

static void write_batch(struct store_lane *l, struct list *batch)
{
    check_space(l);
    if (work_together(l, batch, false) != 0) {
        work_apart(l, batch);
    }
}

/* Runs the read requests, each in a transaction, so that a run that moves between the tables of
 * replicas and of own runs is found in exactly one of them. */
static void read_batch(struct store_lane *l, struct list *batch)
{
    LIST_EACH (i, batch) {
        struct store_request *q = LIST_ITEM(i, struct store_request, link);
        const int r = job_db_begin_read(l->db);
        q->status = r != 0 ? r : q->work(l->db, q->op);
        job_db_end_read(l->db);
    }
}

/* Waits for a request. Returns false if the lane is closing and no request is left. The caller
 * holds the mutex. */
static bool await_work(struct store_lane *l)
{
    while (list_empty(&l->in) && !l->closing) {
        uv_cond_wait(&l->cond, &l->mutex);
    }
    return !list_empty(&l->in);
}

/* Waits for more requests: briefly after a large transaction, and as long as the wait limits of all
 * queued requests allow. Larger transactions mean fewer commits, and a page that several requests
 * change is written once. The caller holds the mutex. */
static void gather(struct store_lane *l)
{
    const uint64_t least = l->crowded ? sys_mono_us() + STORE_GATHER_US : 0;

    while (!l->closing && (l->crowded || l->wait_limit_us != 0)) {
        const uint64_t patient = l->done_us + l->wait_limit_us;
        const uint64_t until = patient > least ? patient : least;
        const uint64_t now = sys_mono_us();
        if (now >= until) {
            return;
        }
        (void)uv_cond_timedwait(&l->cond, &l->mutex, (until - now) * 1000);
    }
}

static bool is_searcher(const struct store_lane *l)
{
    return l == &l->store->lanes[STORE_SEARCHER];
}

/* The writer can only start the write-ahead log anew while no search runs. If searches follow each
 * other without a gap, the log grows without end. So the searcher pauses when the log is too large.
 */
static void await_checkpoint(struct store_lane *l)
{
    enum { POLL_MS = 5 };
    uint64_t bytes = job_db_read_log_size(l->db);
    const bool has_grown = bytes > l->log_bytes;

    for (unsigned ms = 0; has_grown && bytes > JOB_DB_LOG_BYTES && ms < STORE_PAUSE_MS;
         ms += POLL_MS) {
        uv_sleep(POLL_MS);
        bytes = job_db_read_log_size(l->db);
    }
    l->log_bytes = bytes;
}

static void take_batch(struct store_lane *l, struct list *batch)
{
    /* A batch is answered as a whole, and no search should wait for a later search. */
    const size_t max = is_searcher(l) ? 1 : STORE_BATCH_MAX;
    size_t n = 0;

    while (n < max && !list_empty(&l->in)) {
        struct list *i = l->in.next;
        list_remove(i);
        list_push_back(batch, i);
        n++;
    }
    l->crowded = l->writes && n >= STORE_CROWD;
    l->wait_limit_us = 0; /* requests that are left in the list do not wait any longer */
}

static void lane_main(void *arg)
{
    struct store_lane *l = arg;

    uv_mutex_lock(&l->mutex);
    while (await_work(l)) {
        struct list batch;
        list_init(&batch);
        gather(l);
        take_batch(l, &batch);
        bool cancel = l->closing && !l->writes;
        uv_mutex_unlock(&l->mutex);
        if (cancel) {
            LIST_EACH (i, &batch) {
                LIST_ITEM(i, struct store_request, link)->status = -ECANCELED;
            }
        } else if (l->writes) {
            write_batch(l, &batch);
        } else {
            if (is_searcher(l)) {
                await_checkpoint(l);
            }
            read_batch(l, &batch);
        }
        uv_mutex_lock(&l->mutex);
        l->done_us = sys_mono_us();
        LIST_EACH_SAFE (i, &batch) {
            list_remove(i);
            list_push_back(&l->out, i);
        }
        uv_mutex_unlock(&l->mutex);
        (void)uv_async_send(&l->async);
        uv_mutex_lock(&l->mutex);
    }
    l->ended = true;
    (void)uv_async_send(&l->async);
    uv_mutex_unlock(&l->mutex);
}

/* --- on the loop: requests --- */

struct store_request *job_store_request_new(struct scope *scope, store_work_fn *work, void *op,
                                            store_free_fn *free_op, job_store_done_fn *done,
                                            void *arg)
{
    struct store_request *q = mem_alloc(sizeof *q);

    *q = (struct store_request){
        .scope = scope, .work = work, .op = op, .free_op = free_op, .done = done, .arg = arg
    };
    list_init(&q->link);
    return q;
}

void job_store_free_op(void *op)
{
    mem_free(op);
}

/* Fails a request that never reached its thread. The callbacks run later on the loop, in the order
 * of the failures. */
static void fail_soon(struct job_store *s, struct store_request *q, int status)
{
    q->status = status;
    list_push_back(&s->failed, &q->link);
    loop_defer_post(s->owner.loop, &s->fail_defer);
}

static int take_request(const struct job_store *s)
{
    if (s->closing) {
        return -ECANCELED;
    }
    return s->pending >= s->max_pending ? -ENOBUFS : 0;
}

/* Counts the request as pending and holds its scope. answer() and free_request() undo this. */
static void count_pending(struct job_store *s, const struct store_request *q)
{
    s->pending++;
    if (q->scope != NULL) {
        scope_hold(q->scope);
    }
}

/* Moves the requests, in order, to the queue of the thread l, and wakes it if necessary. */
static void hand_over(struct store_lane *l, struct list *requests)
{
    uv_mutex_lock(&l->mutex);
    bool wake = false;
    while (!list_empty(requests)) {
        struct list *i = requests->next;
        const uint32_t wait_limit_us = LIST_ITEM(i, struct store_request, link)->wait_limit_us;
        if (list_empty(&l->in) || wait_limit_us < l->wait_limit_us) {
            l->wait_limit_us = wait_limit_us;
            wake = true;
        }
        list_remove(i);
        list_push_back(&l->in, i);
        l->store->health.writes += l->writes;
    }
    uv_mutex_unlock(&l->mutex);
    if (wake) { /* after the unlock, or the thread would wake only to wait for the mutex */
        uv_cond_signal(&l->cond);
    }
}

void job_store_send(struct job_store *s, enum store_lane_id lane, struct store_request *q)
{
    int err = take_request(s);
    struct list alone;

    count_pending(s, q);
    if (err != 0) {
        fail_soon(s, q, err);
        return;
    }
    list_init(&alone);
    list_push_back(&alone, &q->link);
    hand_over(&s->lanes[lane], &alone);
}

void job_store_read(struct job_store *s, struct scope *scope, store_work_fn *work, void *op,
                    store_free_fn *free_op, job_store_done_fn *done, void *arg)
{
    job_store_send(s, STORE_READER, job_store_request_new(scope, work, op, free_op, done, arg));
}

void job_store_write(struct job_store *s, struct scope *scope, store_work_fn *work, void *op,
                     store_free_fn *free_op, job_store_done_fn *done, void *arg)
{
    job_store_send(s, STORE_WRITER, job_store_request_new(scope, work, op, free_op, done, arg));
}

/* --- on the loop: lazy writes, which have no callback --- */

static void lazy_flush(struct job_store *s)
{
    struct list all;

    loop_timer_stop(&s->lazy_timer);
    list_init(&all);
    while (!list_empty(&s->lazy)) {
        struct list *i = s->lazy.next;
        const struct store_put *put = LIST_ITEM(i, struct store_request, link)->op;
        (void)map_remove(&s->lazy_of, ulid_key(&put->run.id));
        list_remove(i);
        list_push_back(&all, i);
    }
    if (!list_empty(&all)) {
        hand_over(&s->lanes[STORE_WRITER], &all);
    }
}

static void lazy_due(struct loop_timer *t)
{
    lazy_flush(CONTAINER_OF(t, struct job_store, lazy_timer));
}

void job_store_send_lazily(struct job_store *s, struct store_request *q)
{
    const struct store_put *put = q->op;
    const int err = take_request(s);

    count_pending(s, q);
    if (err != 0) {
        fail_soon(s, q, err);
        return;
    }
    const int added = map_add(&s->lazy_of, ulid_key(&put->run.id), q);
    INSIST(added == 0); /* the map holds max_pending requests */
    if (list_empty(&s->lazy)) {
        loop_timer_start(&s->lazy_timer, STORE_LAZY_MS, 0);
    }
    list_push_back(&s->lazy, &q->link);
}

void job_store_lazy_first(struct job_store *s, const struct ulid *id)
{
    struct store_request *q = map_remove(&s->lazy_of, ulid_key(id));
    struct list alone;

    if (q != NULL) {
        list_init(&alone);
        list_remove(&q->link);
        list_push_back(&alone, &q->link);
        hand_over(&s->lanes[STORE_WRITER], &alone);
    }
}

bool job_store_lazy_replace(struct job_store *s, const struct run *run, bool lazily)
{
    struct store_request *q = map_get(&s->lazy_of, ulid_key(&run->id));

    if (q == NULL) {
        return false;
    }
    struct store_put *put = q->op;
    const struct run *had = &put->run;
    bool newer =
        run->epoch > had->epoch || (run->epoch == had->epoch && run->attempt >= had->attempt);
    if (put->former != NULL || !newer || run_is_ended(had)) {
        job_store_lazy_first(s, &run->id);
        return false;
    }
    if (lazily) {
        put->run = *run; /* the write keeps its position in the list */
        return true;
    }
    (void)map_remove(&s->lazy_of, ulid_key(&run->id));
    list_remove(&q->link);
    s->pending--;
    free_request(q);
    return false;
}

static void answer(struct job_store *s, struct store_request *q)
{
    s->pending--;
    if (q->status == 0) {
        s->counters.requests++;
    }
    if (q->bodies != NULL) {
        job_store_bodies_written(s, q->bodies, q->status);
    }
    if (q->done == NULL) {
        s->counters.lazy_failed += q->status != 0;
    } else if (q->scope == NULL || !scope_ended(q->scope)) {
        q->done(q->arg, q->status);
    }
    free_request(q);
}

static void failed_run(struct loop_defer *d)
{
    struct job_store *s = CONTAINER_OF(d, struct job_store, fail_defer);
    struct list now;

    list_init(&now);
    list_move_all(&now, &s->failed);
    while (!list_empty(&now)) {
        struct list *i = now.next;
        list_remove(i);
        answer(s, LIST_ITEM(i, struct store_request, link));
    }
}

static void lane_closed(struct store_lane *l)
{
    uv_thread_join(&l->thread);
    l->joined = true;
    loop_handle_close(&l->store->owner, (uv_handle_t *)&l->async);
}

static void lane_wakes(uv_async_t *a)
{
    struct store_lane *l = CONTAINER_OF(a, struct store_lane, async);
    struct list out;

    list_init(&out);
    uv_mutex_lock(&l->mutex);
    list_move_all(&out, &l->out);
    bool ended = l->ended;
    l->store->lane_counters[l->writes] = l->counters;
    uv_mutex_unlock(&l->mutex);
    while (!list_empty(&out)) {
        struct store_request *q = LIST_ITEM(out.next, struct store_request, link);
        list_remove(&q->link);
        if (l->writes) {
            job_store_note_write(l->store, q->status);
        }
        answer(l->store, q);
    }
    if (ended && !l->joined) {
        lane_closed(l);
    }
}

/* --- opening and closing --- */

static void store_closed(struct loop_owner *o)
{
    struct job_store *s = CONTAINER_OF(o, struct job_store, owner);
    void (*on_closed)(void *) = s->on_closed;
    void *arg = s->closed_arg;

    while (!list_empty(&s->failed)) {
        failed_run(&s->fail_defer);
    }
    loop_defer_cancel(&s->fail_defer);
    map_release(&s->lazy_of);
    buf_release(&s->reads);
    sys_sqlite_watch_release(&s->health.watch);
    job_store_bodies_close(s->bodies);
    for (size_t i = 0; i < ARRAY_LEN(s->lanes); i++) {
        job_db_close(s->lanes[i].db);
        uv_cond_destroy(&s->lanes[i].cond);
        uv_mutex_destroy(&s->lanes[i].mutex);
    }
    (void)fd_close(s->dirfd);
    mem_free(s);
    if (on_closed != NULL) {
        on_closed(arg);
    }
}

static int lane_init(struct job_store *s, struct store_lane *l, bool writes, struct err *e)
{
    l->store = s;
    l->writes = writes;
    list_init(&l->in);
    list_init(&l->out);
    int r = job_db_open(s->cfg.dir, writes, writes ? s->cfg.max_bytes : 0, &l->db, e);
    if (r != 0) {
        return r;
    }
    r = uv_mutex_init(&l->mutex);
    if (r != 0) {
        l->db = job_db_close(l->db);
        return err_set(e, r, "cannot open the store of runs");
    }
    r = uv_cond_init(&l->cond);
    if (r != 0) {
        uv_mutex_destroy(&l->mutex);
        l->db = job_db_close(l->db);
        return err_set(e, r, "cannot open the store of runs");
    }
    return 0;
}

static void lane_release(struct store_lane *l)
{
    if (l->db != NULL) {
        uv_cond_destroy(&l->cond);
        uv_mutex_destroy(&l->mutex);
        l->db = job_db_close(l->db);
    }
}

static void lane_stop(struct store_lane *l)
{
    uv_mutex_lock(&l->mutex);
    l->closing = true;
    uv_cond_signal(&l->cond);
    uv_mutex_unlock(&l->mutex);
}

/* Creates the async handle and starts the thread. From here on, closing the lane needs the loop. */
static int lane_start(struct store_lane *l, struct err *e)
{
    struct loop_owner *o = &l->store->owner;
    int r = uv_async_init(o->loop->uv, &l->async, lane_wakes);

    if (r != 0) {
        l->joined = true;
        return err_set(e, r, "cannot start the store of runs");
    }
    loop_hold(o);
    r = uv_thread_create(&l->thread, lane_main, l);
    if (r != 0) {
        l->joined = true;
        loop_handle_close(o, (uv_handle_t *)&l->async);
        return err_set(e, r, "cannot start the store's thread");
    }
    return 0;
}

int job_store_open(struct loop *loop, const struct job_store_config *cfg, struct job_store **ret,
                   struct err *e)
{
    struct job_store *s = mem_zalloc(sizeof *s);

    s->cfg = *cfg;
    atomic_init(&s->min_free_bytes, cfg->min_free_bytes);
    s->max_pending = cfg->max_pending != 0 ? cfg->max_pending : 65536;
    list_init(&s->failed);
    list_init(&s->lazy);
    buf_init(&s->reads, STORE_READS_MAX * sizeof(struct ulid));
    map_init(&s->lazy_of, s->max_pending, sys_random_u64(), sys_random_u64());
    loop_defer_init(&s->fail_defer, failed_run);
    s->dirfd = sys_open_dir(AT_FDCWD, cfg->dir, false);
    int r = s->dirfd < 0 ? err_set(e, s->dirfd, "cannot open '%s'", cfg->dir) : 0;
    r = r != 0 ? r : lane_init(s, &s->lanes[STORE_WRITER], true, e);
    r = r != 0 ? r : lane_init(s, &s->lanes[STORE_READER], false, e);
    r = r != 0 ? r : lane_init(s, &s->lanes[STORE_SEARCHER], false, e);
    r = r != 0 ? r : job_store_bodies_open(cfg->dir, &s->bodies, e);
    if (r != 0) {
        for (size_t i = 0; i < ARRAY_LEN(s->lanes); i++) {
            lane_release(&s->lanes[i]);
        }
        s->dirfd = s->dirfd >= 0 ? fd_close(s->dirfd) : -1;
        mem_free(s);
        return r;
    }
    s->cfg.dir = NULL; /* the string belongs to the caller */
    s->health.path = sqlite3_db_filename(s->lanes[STORE_WRITER].db->sql.c, "main");
    sys_sqlite_watch_init(&s->health.watch, s->health.path);
    check_space(&s->lanes[STORE_WRITER]);
    loop_owner_init(&s->owner, loop, store_closed);
    loop_timer_init(&s->lazy_timer, &s->owner, lazy_due);
    loop_timer_init(&s->bodies_timer, &s->owner, job_store_bodies_due);
    for (size_t i = 0; i < ARRAY_LEN(s->lanes); i++) {
        s->lanes[i].joined = r != 0; /* after a failure, the other lanes are never started */
        r = r != 0 ? r : lane_start(&s->lanes[i], e);
    }
    if (r != 0) {
        job_store_close(s, NULL, NULL);
        return r;
    }
    *ret = s;
    return 0;
}

void job_store_close(struct job_store *s, void (*on_closed)(void *arg), void *arg)
{
    REQUIRE(!s->closing);
    lazy_flush(s);
    job_store_flush_bodies(s, UINT64_MAX);
    s->closing = true;
    s->on_closed = on_closed;
    s->closed_arg = arg;
    loop_owner_close(&s->owner);
    loop_timer_close(&s->lazy_timer);
    loop_timer_close(&s->bodies_timer);
    for (size_t i = 0; i < ARRAY_LEN(s->lanes); i++) {
        if (!s->lanes[i].joined) {
            lane_stop(&s->lanes[i]);
        }
    }
}

/* --- settings and status --- */

void job_store_set_retention(struct job_store *s, const struct job_retention *keep)
{
    s->cfg.retention = *keep;
}

void job_store_set_min_free(struct job_store *s, uint64_t bytes)
{
    atomic_store(&s->min_free_bytes, bytes);
}

void job_store_counters(const struct job_store *s, struct job_store_counters *ret)
{
    *ret = s->lane_counters[true];
    ret->requests = s->counters.requests;
    ret->excess_bytes = s->counters.excess_bytes;
    ret->replica_room_bytes = s->counters.replica_room_bytes;
    ret->dropped_keys = s->counters.dropped_keys;
    ret->lazy_failed = s->counters.lazy_failed;
    ret->pending = s->pending;
}

bool job_store_is_full(struct job_store *s)
{
    struct sys_space space;

    /* Check again here. The writer checks only when it has work, and a caller that sees a full disk
     * may refuse all new work. */
    if (atomic_load(&s->is_full) && sys_space(s->dirfd, &space) == 0) {
        atomic_store(&s->is_full, space.free_bytes < atomic_load(&s->min_free_bytes));
    }
    return atomic_load(&s->is_full);
}
