/* Assigns each attempt to the pool of workers that can take it, and carries out the decisions of
 * workers.h. */
#include <errno.h>

#include "agent/base/uv_tenants.h"
#include "agent/executor/spec.h"
#include "agent/executor/workers/uv_workers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    SLOT_AGAIN_US = 20 * 1000,
    REFUSED_AGAIN_US = 250 * 1000,
    BUSY_MILLI = 500, /* a run that keeps less of a processor busy does not depend on its threads */
};

static struct str key_of(const struct digest *key)
{
    return (struct str){ (const char *)key->b, digest_len(key->algo) };
}

static struct invocation *first_waiting(const struct executor_pool *p)
{
    return list_empty(&p->rules.waits)
               ? NULL
               : LIST_ITEM(p->rules.waits.next, struct invocation, wait.link);
}

/* ---- pools ---- */

/* Sets up a new pool from its job's other pools: it inherits their mean start and run times, and
 * marks as outdated those with an older revision, or with other secrets or another image. */
static void pool_follow(struct executor_pool *p)
{
    LIST_EACH (pos, &workers_of(p->node)->rules.pools) {
        struct executor_pool *o = pool_at(pos);
        if (o == p || strcmp(o->run.job, p->run.job) != 0) {
            continue;
        }
        if (p->rules.init_us == 0) {
            p->rules.init_us = o->rules.init_us;
            p->rules.run_us = o->rules.run_us;
        }
        if (o->run.revision < p->run.revision ||
            (o->run.revision == p->run.revision &&
             (o->secrets != p->secrets ||
              !digest_eq(&o->run.image_digest, &p->run.image_digest)))) {
            worker_pool_outdate(&o->rules);
        }
    }
}

static struct executor_pool *pool_new(struct node *n, const struct digest *key, struct doc *doc)
{
    const struct job_worker *wishes = &doc->job->worker;
    struct executor_pool *p = mem_zalloc(sizeof *p);

    worker_pool_init(&p->rules, &workers_of(n)->rules);
    p->rules.max_runs = wishes->max_runs;
    p->rules.concurrency = wishes->concurrency;
    p->rules.idle_timeout_us = wishes->idle_timeout_ms * 1000;
    p->rules.init_timeout_us = wishes->init_timeout_ms * 1000;
    p->node = n;
    p->key = *key;
    p->doc = doc_ref(doc);
    p->failure.result = (struct sandbox_result){ .reason = SANDBOX_EXIT,
                                                 .exit_code = 1,
                                                 .text = "its workers end soon after their start" };
    INSIST(map_add(&workers_of(n)->pools, key_of(&p->key), p) == 0);
    return p;
}

/* A run that still waits may need the memory or the disk of `before`. */
static void keep_larger_limits(struct run_limits *l, const struct run_limits *before)
{
    const struct run_limits disk = capacity_disk_of(before) > capacity_disk_of(l) ? *before : *l;

    if (before->memory_bytes > l->memory_bytes ||
        capacity_reserve_of(before) > capacity_reserve_of(l)) {
        *l = *before;
    }
    l->disk_bytes = disk.disk_bytes;
    l->on_disk = disk.on_disk;
    l->disk_learned = disk.disk_learned;
}

struct executor_pool *executor_pool_of(struct node *n, const struct run *run, struct doc *doc,
                                       uint64_t secrets, struct str devices)
{
    struct digest key;

    INSIST(spec_worker_key(run, doc->job, secrets, devices, &key) == 0);
    struct executor_pool *known = map_get(&workers_of(n)->pools, key_of(&key));
    struct executor_pool *p = known != NULL ? known : pool_new(n, &key, doc);
    const struct run_limits before = p->run.limits;
    const char *tenant = base_tenant_of(n, str_of(run->job));
    p->rules.tenant = map_hash(0, 0, tenant, strlen(tenant));
    p->run = *run;
    if (p->rules.waiting != 0) {
        keep_larger_limits(&p->run.limits, &before);
    }
    p->secrets = secrets;
    p->scheduled = p->scheduled || run->trigger == RUN_TRIGGER_SCHEDULE;
    p->rules.size = (struct worker_size){ capacity_reserve_of(&p->run.limits),
                                          capacity_disk_of(&p->run.limits) };
    if (known == NULL && devices.n != 0) {
        p->rules.has_devices = true;
        p->devices = mem_zalloc(devices.n + 1);
        memcpy(p->devices, devices.p, devices.n);
    }
    if (known == NULL) {
        pool_follow(p);
    }
    return p;
}

void executor_pool_free(struct executor_pool *p)
{
    (void)map_remove(&workers_of(p->node)->pools, key_of(&p->key));
    worker_pool_release(&p->rules);
    doc_unref(p->doc);
    mem_free(p->devices);
    buf_release(&p->failure.output);
    buf_release(&p->failure.log);
    mem_free(p);
}

void executor_pool_fail(struct executor_pool *p)
{
    if (p->on_trial) { /* no run fails, but placement has to learn that the job does here */
        learn_not_started(p->node, &p->run, RUN_REASON_SANDBOX);
    }
    for (struct invocation *v; !worker_pool_serves(&p->rules) && (v = first_waiting(p)) != NULL;) {
        worker_wait_end(&v->wait);
        invocation_fail(v, &p->failure);
    }
}

void executor_pool_refused(struct executor_pool *p, int rc, const char *why)
{
    const bool soon = rc == -EAGAIN || rc == -ENOBUFS || rc == -ESTALE;

    p->rules.paused_until_us = sys_mono_us() + (soon ? SLOT_AGAIN_US : REFUSED_AGAIN_US);
    for (struct invocation *v;
         !soon && !worker_pool_serves(&p->rules) && (v = first_waiting(p)) != NULL;) {
        struct attempt *a = v->attempt;
        invocation_drop(v);
        a->slotless = rc == -ESHUTDOWN || rc == -ENODEV;
        if (rc == -ENOKEY) {
            attempt_not_started(a, RUN_REASON_SECRET, why);
        } else {
            attempt_refused(a, rc, why);
        }
    }
}

static struct executor_pool *pool_for(const struct attempt *a)
{
    struct node *n = a->node;

    return executor_pool_of(n, &a->run, a->doc, cluster_hash_job_secrets(n, a->doc->job),
                            str_of(capacity_devices_of(n->executor->capacity, a->run.id)));
}

/* Returns true if no worker that cannot take the attempt has its devices open. Otherwise retires
 * those workers, and the run must wait until they have gone: memory may be overcommitted for a
 * second, but a device cannot be shared. */
bool attempt_clear_devices(struct attempt *a)
{
    struct node *n = a->node;
    const struct str devices = str_of(capacity_devices_of(n->executor->capacity, a->run.id));
    bool clear = true;

    if (devices.n == 0 || n->closing) {
        return true;
    }
    const struct executor_pool *own =
        a->doc->job->worker.speaks != JOB_NO_WORKER ? pool_for(a) : NULL;
    LIST_EACH (pos, &workers_of(n)->live) {
        struct executor_worker *w = LIST_ITEM(pos, struct executor_worker, link);
        if (inventory_devices_overlap(capacity_inventory(n->executor->capacity), devices,
                                      str_of(w->pool->devices)) &&
            (w->pool != own || w->rules.reason != WORKER_LIVES)) {
            worker_retire(&w->rules, WORKER_ROOM);
            executor_worker_yield_devices(w);
            clear = false;
        }
    }
    executor_workers_poke(n);
    return clear;
}

/* Retires the workers that are too small for a run that is being retried with more memory or disk,
 * or whose job is known to need more disk. A learned disk has a margin, which a worker may lack. */
static void retire_smaller(const struct executor_pool *p, const struct run *run)
{
    const uint64_t disk_bytes = capacity_disk_of(&run->limits) / 4 * (run->attempt > 1 ? 4 : 3);

    LIST_EACH (pos, &p->rules.workers) {
        struct executor_worker *w = LIST_ITEM(pos, struct executor_worker, rules.link);
        const bool lacks_memory =
            run->attempt > 1 && run->limits.memory_learned &&
            capacity_reserve_of(&w->limits) <= capacity_reserve_of(&run->limits) / 2;
        if (lacks_memory || capacity_disk_of(&w->limits) < disk_bytes) {
            worker_retire(&w->rules, WORKER_FULL);
        }
    }
}

/* A worker keeps the threads that it was started with. This retires the idle workers whose threads
 * would cost the run more than a new worker's start does: too few for a run that is alone, or the
 * whole machine's for a run of many threads that has to share. */
static void fit_threads(struct executor_pool *p, const struct attempt *a)
{
    const struct capacity_threads t = capacity_get_threads(a->node->executor->capacity, a->run.id);
    const uint32_t cores_milli = a->run.limits.cores_milli;

    p->threads = t.is_short ? 0 : t.count; /* short calls come and go, and would not be alike */
    if (t.alone_us <= p->rules.init_us || cores_milli < BUSY_MILLI ||
        a->run.limits.cpus_milli != 0) {
        return;
    }
    LIST_EACH (pos, &p->rules.workers) {
        struct executor_worker *w = LIST_ITEM(pos, struct executor_worker, rules.link);
        const bool is_narrow = t.count == 0 && w->threads != 0;
        const bool is_wide = p->threads != 0 && w->threads == 0 && cores_milli > p->threads * 1500;
        if (w->rules.state == WORKER_READY && w->rules.busy == 0 && (is_narrow || is_wide)) {
            worker_retire(&w->rules, WORKER_ROOM);
        }
    }
}

void attempt_join_pool(struct attempt *a)
{
    struct node *n = a->node;
    char dir[SANDBOX_DIR_CAP];

    if (n->closing) {
        return; /* the next agent process resumes the run */
    }
    sandbox_dir_name(a->run.id, a->run.attempt, dir);
    if (executor_dir_of(&n->dirs, dir) == n->dirs.answers) {
        attempt_refused(a, -EEXIST, "");
        return;
    }
    if (n->executor->hello.worker_slots == 0) {
        attempt_not_started(a, RUN_REASON_SANDBOX,
                            "this node has no slot for workers: raise its limit of open files");
        return;
    }
    struct executor_pool *p = pool_for(a);
    if ((p->failure.result.reason == SANDBOX_OOM &&
         capacity_reserve_of(&a->run.limits) > p->failure.memory_bytes) ||
        (a->run.limits.disk_learned && capacity_disk_of(&a->run.limits) > p->failure.disk_bytes)) {
        /* End the pool's pause: its last worker may have failed to start for lack of memory or
         * disk, and this run has more. */
        p->rules.paused_until_us = 0;
    }
    p->on_trial = false;
    retire_smaller(p, &a->run);
    fit_threads(p, a);
    a->run.usage.devices[0] = '\0';
    run_add_devices(&a->run.usage, str_of(p->devices));
    supply_reference_started(a->image);
    worker_wait_begin(&invocation_new(a)->wait, &p->rules, sys_mono_us());
    executor_workers_poke(n);
}

void executor_start_worker_ahead(struct node *n, const struct run *run, struct doc *doc)
{
    const struct job *job = doc->job;
    struct run like = *run;

    /* Devices and a learned disk are granted only to an attempt. */
    if (n->closing || job->worker.speaks == JOB_NO_WORKER || !executor_allows_network(n, run) ||
        (job->needs != NULL && job->needs->devices_len != 0) || run->limits.disk_learned) {
        return;
    }
    like.trigger = RUN_TRIGGER_API; /* the pool follows a schedule only after a run of it here */
    run_set_text(like.node, sizeof like.node, str_of(n->settings.node.name));
    struct executor_pool *p =
        executor_pool_of(n, &like, doc, cluster_hash_job_secrets(n, job), STR(""));
    if (!worker_pool_serves(&p->rules) && p->rules.waiting == 0 &&
        p->rules.paused_until_us <= sys_mono_us()) {
        p->rules.spare = p->on_trial = true;
    }
    executor_workers_poke(n);
}

/* ---- carrying out effects ---- */

/* Updates the node-wide limits in struct workers. Workers get the memory and disk that attempts
 * without a worker leave free. */
static void report_room(struct node *n)
{
    struct workers *rules = &workers_of(n)->rules;
    const struct sandbox_hello *h = &n->executor->hello;
    struct worker_size held = { 0, 0 };
    struct inventory_counts stock;

    LIST_EACH (pos, &n->executor->attempts) {
        const struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        const bool has_worker = a->invocation != NULL ||
                                (a->doc != NULL && a->doc->job->worker.speaks != JOB_NO_WORKER);
        if (a->stage < ATTEMPT_ENDED && !has_worker) {
            held.memory_bytes += attempt_memory_held(a);
            held.disk_bytes += capacity_disk_of(&a->run.limits);
        }
    }
    inventory_count(capacity_inventory(n->executor->capacity), &stock);
    const uint64_t memory = capacity_memory_room(n->executor->capacity);
    rules->capacity.memory_bytes = memory > held.memory_bytes ? memory - held.memory_bytes : 0;
    rules->capacity.disk_bytes =
        stock.disk_bytes > held.disk_bytes ? stock.disk_bytes - held.disk_bytes : 0;
    rules->cpus = (capacity_size_of(n->executor->capacity)->cpu_milli + 999) / 1000;
    rules->max = h->worker_slots + h->extra_slots;
    rules->idle_max = (uint32_t)settings_idle_workers(&n->settings, h->slots);
    rules->draining = n->draining;
}

static void carry_out(const struct worker_effect *fx)
{
    struct executor_pool *p = CONTAINER_OF(fx->pool, struct executor_pool, rules);

    switch (fx->type) {
    case WORKER_FX_HAND:
        invocation_hand(CONTAINER_OF(fx->wait, struct invocation, wait),
                        CONTAINER_OF(fx->worker, struct executor_worker, rules));
        return;
    case WORKER_FX_START:
        executor_worker_start(p);
        return;
    case WORKER_FX_END:
        executor_worker_end(CONTAINER_OF(fx->worker, struct executor_worker, rules),
                            fx->worker->reason);
        return;
    case WORKER_FX_FAIL:
        invocation_fail(CONTAINER_OF(fx->wait, struct invocation, wait), &p->failure);
        return;
    }
}

static uint64_t earlier(uint64_t next, uint64_t due)
{
    return due != 0 && due < next ? due : next;
}

static void timer_set(struct executor_workers *all, uint64_t now)
{
    uint64_t next = earlier(workers_deadline_us(&all->rules, now), all->flush_us);

    LIST_EACH (at, &all->live) {
        const struct executor_worker *w = LIST_ITEM(at, struct executor_worker, link);
        next = earlier(next, w->probe_us);
        LIST_EACH (pos, &w->runs) {
            next = earlier(next, LIST_ITEM(pos, struct invocation, link)->due_us);
        }
    }
    if (next == UINT64_MAX) {
        scope_timer_stop(&all->timer);
    } else {
        scope_timer_start(&all->node->scope, &all->timer,
                          next > now ? (next - now + 999) / 1000 : 0, 0, executor_workers_on_timer,
                          all);
    }
}

void executor_workers_settle(struct node *n)
{
    struct executor_workers *all = workers_of(n);
    struct worker_effect fx;
    uint64_t now;

    scope_defer_cancel(&all->settle);
    if (n->closing || !n->ready) { /* until ready, workers from before a restart may be unknown */
        return;
    }
    report_room(n);
    while (workers_next(&all->rules, now = sys_mono_us(), &fx)) {
        carry_out(&fx);
    }
    timer_set(all, now);
}

static void on_settle(void *n)
{
    executor_workers_settle(n);
}

void executor_workers_poke(struct node *n)
{
    if (!list_empty(&workers_of(n)->rules.pools)) {
        scope_defer_post(&n->scope, &workers_of(n)->settle, on_settle, n);
    }
}

/* ---- time ---- */

void executor_workers_flush_soon(struct node *n)
{
    if (workers_of(n)->flush_us == 0) {
        workers_of(n)->flush_us = sys_mono_us() + JOURNAL_FLUSH_MS * 1000;
        executor_workers_poke(n);
    }
}

static void worker_tick(struct executor_worker *w, uint64_t now, bool flush)
{
    if (flush) {
        executor_worker_flush(w);
    }
    if (w->probe_us != 0 && w->probe_us <= now) {
        dial_probe(w);
    }
    LIST_EACH_SAFE (pos, &w->runs) {
        struct invocation *v = LIST_ITEM(pos, struct invocation, link);
        if (v->due_us != 0 && v->due_us <= now) {
            invocation_due(v);
        }
    }
}

void executor_workers_on_timer(void *arg)
{
    struct executor_workers *all = arg;
    const uint64_t now = sys_mono_us();
    const bool flush = all->flush_us != 0 && all->flush_us <= now;

    all->flush_us = flush ? 0 : all->flush_us;
    LIST_EACH (pos, &all->live) {
        worker_tick(LIST_ITEM(pos, struct executor_worker, link), now, flush);
    }
    executor_workers_settle(all->node);
}
