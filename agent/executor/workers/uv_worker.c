/* One worker's sandbox: its start, log, memory use and end. */
#include <errno.h>
#include <stdio.h>

#include "agent/base/uv_tenants.h"
#include "agent/executor/spec.h"
#include "agent/executor/workers/uv_workers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    ATTEMPT = 1,              /* for the launcher a worker is a run with one attempt */
    LOG_CHUNK = 64 * 1024,    /* bytes of log read at a time */
    LOG_PIPE_MAX = 1 << 20,   /* capacity of the log pipe */
    START_LOG_MAX = 32 * 1024 /* log kept of a failed start, for the runs that waited */
};

struct executor_worker *executor_worker_find(const struct node *n, struct ulid id)
{
    LIST_EACH (pos, &workers_of(n)->live) {
        struct executor_worker *w = LIST_ITEM(pos, struct executor_worker, link);
        if (ulid_eq(w->facts.id, id)) {
            return w;
        }
    }
    return NULL;
}

/* ---- the worker's log ---- */

/* Returns the journal for the worker's log lines: its run's if it has exactly one, else its own. */
static struct journal *journal_of(const struct executor_worker *w)
{
    return w->rules.busy == 1 && invocation_of(w) != NULL ? invocation_of(w)->journal : w->journal;
}

static void make_mask(struct executor_worker *w, struct str secrets)
{
    w->is_mask_made = true;
    INSIST(sandbox_mask_add_encoded(&w->mask, secrets) == 0);
}

/* A restart of the agent loses the mask of a worker that goes on running. The mask is then made
 * again from the job's present secrets, leaving out those that have been deleted since. */
struct sandbox_mask *executor_worker_get_mask(struct executor_worker *w)
{
    const struct job *job = w->pool->doc->job;

    for (size_t i = 0; !w->is_mask_made && i < job->secrets.n; i++) {
        AUTO_WIPED struct buf secret = BUF_INIT(2 * CLUSTER_SECRET_MAX);
        struct str name;
        const struct str file = job_secret_file(job->secrets.v[i], &name);
        if (cluster_secret_get(w->pool->node, name, &secret, NULL) == 0) {
            INSIST(sandbox_mask_add(&w->mask, file, buf_str(&secret)) == 0);
        }
    }
    w->is_mask_made = true;
    return w->mask;
}

static void log_store(struct executor_worker *w, struct str bytes)
{
    struct buf *start = &w->starting.log;

    journal_add(journal_of(w), SANDBOX_STDERR, bytes);
    w->log_bytes += bytes.n;
    executor_workers_flush_soon(w->pool->node);
    if (w->facts.init_us == 0) {
        const size_t cut = bytes.n > START_LOG_MAX ? bytes.n - START_LOG_MAX : 0;
        const size_t all = start->len + bytes.n - cut;
        buf_consume(start, all > START_LOG_MAX ? all - START_LOG_MAX : 0);
        (void)buf_addstr(start, str_slice(bytes, cut, SIZE_MAX));
    }
}

static void log_take(struct executor_worker *w, struct str bytes)
{
    struct sandbox_mask *mask = executor_worker_get_mask(w);

    log_store(w, mask != NULL ? sandbox_mask_feed(mask, bytes, false) : bytes);
}

void executor_worker_end_log_line(struct executor_worker *w)
{
    const struct str held = w->mask != NULL ? sandbox_mask_feed(w->mask, STR(""), true) : STR("");

    if (held.n != 0) {
        log_store(w, held);
    }
}

/* Reads about `most` bytes of log, or until the pipe is empty. */
static void log_read(struct executor_worker *w, size_t most)
{
    char piece[LOG_CHUNK];
    ssize_t n = LOG_CHUNK;
    size_t got = 0;

    (void)journal_stop_pulling(invocation_of(w) != NULL ? invocation_of(w)->journal : w->journal);
    while (w->log_fd >= 0 && !w->log_ended && got < most && n == LOG_CHUNK) {
        n = sys_read(w->log_fd, piece, sizeof piece);
        if (n > 0) {
            log_take(w, (struct str){ piece, (size_t)n });
            got += (size_t)n;
        } else if (n != -EAGAIN) {
            w->log_ended = true; /* no process in the sandbox has the pipe open any more */
            (void)uv_poll_stop(&w->log_poll);
        }
    }
}

void executor_worker_read_log(struct executor_worker *w)
{
    log_read(w, LOG_PIPE_MAX);
}

/* Called when the log pipe is readable. Normally it only stops polling, and the lines stay in the
 * pipe until the next flush. There they survive a restart of this process, and a chatty worker
 * causes no wakeups. Only a flood is read as it arrives. */
static void on_log(uv_poll_t *poll, int status, int events)
{
    struct executor_worker *w = CONTAINER_OF(poll, struct executor_worker, log_poll);

    if (w->log_floods) {
        log_read(w, LOG_CHUNK);
    }
    if (!w->log_floods || journal_is_full(journal_of(w))) {
        w->log_paused = true;
        (void)uv_poll_stop(poll);
    }
    executor_workers_flush_soon(w->pool->node);
}

void executor_worker_resume_log(struct executor_worker *w)
{
    if (w->log_paused && !w->log_ended && !w->gone) {
        w->log_paused = false;
        (void)uv_poll_start(&w->log_poll, UV_READABLE, on_log);
    }
}

void executor_worker_flush(struct executor_worker *w)
{
    struct journal *j = journal_of(w);

    if (journal_is_writing(j) || journal_is_young(j)) {
        executor_workers_flush_soon(w->pool->node);
    } else {
        w->log_floods = w->log_bytes + journal_stop_pulling(j) >= LOG_CHUNK / 2;
        w->log_bytes = 0;
        if (w->log_paused && j != w->journal && !w->log_floods &&
            executor_worker_get_mask(w) == NULL) {
            /* Let the pool thread move the lines straight into the run's file, so that none is lost
             * if the run outlives this process. Lines that need masking cannot go that way. */
            journal_pull(j, w->log_fd);
        } else if (w->log_paused) {
            executor_worker_read_log(w);
            executor_worker_resume_log(w);
        }
    }
    journal_flush(w->journal);
    LIST_EACH (pos, &w->runs) {
        j = LIST_ITEM(pos, struct invocation, link)->journal;
        if (journal_is_young(j)) {
            executor_workers_flush_soon(w->pool->node);
        } else {
            journal_flush(j);
        }
    }
}

static void on_room(void *arg)
{
    executor_worker_resume_log(arg);
}

/* Starts polling the log pipe, and takes ownership of fd. */
static int log_start(struct executor_worker *w, int fd)
{
    const int rc = uv_poll_init(w->owner.loop->uv, &w->log_poll, fd);

    if (rc != 0) {
        fd_close(fd);
        return rc;
    }
    loop_hold(&w->owner);
    w->log_fd = fd;
    return uv_poll_start(&w->log_poll, UV_READABLE, on_log);
}

/* Reads the log that the sandbox's init saved from the pipe when the worker ended. It is no larger
 * than the pipe and was just written, so reading it on the loop is cheap. */
static void log_take_rest(struct executor_worker *w)
{
    struct sandbox_output *o = NULL;
    char piece[LOG_CHUNK];
    uint64_t pos = 0;
    size_t n = 0;

    executor_worker_read_log(w);
    if (sandbox_output_open(w->pool->node->dirs.runs, w->facts.id, ATTEMPT, &o, NULL) == 0) {
        while (sandbox_output_read(o, SANDBOX_STDERR, &pos, piece, sizeof piece, &n, NULL) == 0 &&
               n != 0) {
            log_take(w, (struct str){ piece, n });
        }
        sandbox_output_free(o);
    }
    executor_worker_end_log_line(w);
}

/* ---- memory use ---- */

void executor_worker_uses(struct executor_worker *w, uint64_t used_bytes)
{
    const uint64_t reserved = capacity_reserve_of(&w->limits);
    const uint64_t ceiling = executor_memory_ceiling(w->pool->node, w->facts.job, &w->limits);
    uint64_t *limit = &w->facts.memory_limit_bytes;

    w->rules.size.memory_bytes = used_bytes > reserved ? used_bytes : reserved;
    *limit = executor_memory_grown(*limit, used_bytes, ceiling);
}

uint64_t executor_workers_memory(struct node *n)
{
    uint64_t idle = 0;

    LIST_EACH (at, &workers_of(n)->live) {
        struct executor_worker *w = LIST_ITEM(at, struct executor_worker, link);
        if (w->started) {
            executor_memory_read(n, &w->fds, capacity_reserve_of(&w->limits), &w->memory);
            executor_worker_uses(w, w->memory.used_bytes);
        }
        idle += w->facts.init_us != 0 && w->rules.busy == 0 ? w->rules.size.memory_bytes : 0;
        LIST_EACH (pos, &w->runs) {
            struct attempt *a = LIST_ITEM(pos, struct invocation, link)->attempt;
            if (a != NULL && w->rules.busy != 0) {
                a->memory.used_bytes = w->memory.used_bytes / w->rules.busy;
            }
        }
    }
    return idle;
}

int executor_worker_kill_for_memory(struct invocation *v)
{
    return v->worker != NULL
               ? sandbox_client_kill_for_memory(v->node->launcher, v->worker->facts.id, ATTEMPT)
               : -ESRCH;
}

/* ---- processor weight ---- */

void executor_worker_set_weight(struct executor_worker *w, const struct attempt *a)
{
    const uint32_t times = capacity_get_weight_times(a->node->executor->capacity, a->run.id);

    /* A worker from before a restart may have any weight. */
    if (times != w->weight_times && (w->weight_times != 0 || times != 1 || w->inherited)) {
        w->weight_times = times;
        (void)sandbox_client_set_weight(a->node->launcher, w->facts.id, ATTEMPT,
                                        spec_compute_weight(&w->limits, times));
    }
}

/* ---- the lease ---- */

/* Returns 0 if the worker has no attempt. */
static uint64_t find_oldest_confirmation_ms(const struct executor_worker *w)
{
    uint64_t oldest_ms = UINT64_MAX;

    LIST_EACH (pos, &w->runs) {
        const struct attempt *a = LIST_ITEM(pos, struct invocation, link)->attempt;
        oldest_ms = a != NULL && a->confirmed_ms < oldest_ms ? a->confirmed_ms : oldest_ms;
    }
    return oldest_ms != UINT64_MAX ? oldest_ms : 0;
}

void executor_worker_update_lease(struct executor_worker *w)
{
    /* A worker that is being stopped may still be working on a run that it has lost. */
    const bool is_busy = !list_empty(&w->runs) ||
                         (w->rules.state == WORKER_ENDING && w->lease.state != EXECUTOR_LEASE_NONE);

    if (w->started) {
        executor_update_sandbox_lease(w->pool->node, w->facts.id, ATTEMPT,
                                      is_busy ? &w->pool->run : NULL,
                                      find_oldest_confirmation_ms(w), &w->lease);
    }
}

void executor_workers_update_leases(struct node *n)
{
    LIST_EACH (pos, &workers_of(n)->live) {
        executor_worker_update_lease(LIST_ITEM(pos, struct executor_worker, link));
    }
}

/* ---- creating and freeing ---- */

static void on_closed(struct loop_owner *o)
{
    struct executor_worker *w = CONTAINER_OF(o, struct executor_worker, owner);
    struct loop_owner *node = w->node_owner;

    fd_close(w->log_fd);
    fd_close(w->door_fd);
    lambda_extensions_free(w);
    sandbox_mask_free(w->mask);
    buf_release(&w->starting.output);
    buf_release(&w->starting.log);
    mem_free(w);
    loop_drop(node);
}

struct executor_worker *executor_worker_new(struct executor_pool *p, struct ulid id)
{
    struct node *n = p->node;
    struct executor_worker *w = mem_zalloc(sizeof *w);

    worker_add(&w->rules, &p->rules, sys_mono_us());
    list_push_back(&workers_of(n)->live, &w->link);
    loop_owner_init(&w->owner, n->loop, on_closed);
    w->node_owner = &n->owner;
    loop_hold(w->node_owner);
    w->pool = p;
    w->limits = p->run.limits;
    w->threads = p->threads;
    w->facts = (struct executor_worker_facts){ .id = id,
                                               .revision = p->run.revision,
                                               .speaks = p->doc->job->worker.speaks,
                                               .started_us = (int64_t)ulid_ms(id) * 1000,
                                               .memory_limit_bytes = w->limits.memory_bytes };
    memcpy(w->facts.job, p->run.job, sizeof w->facts.job);
    if (p->doc->job->worker.per_key) {
        memcpy(w->facts.key, p->run.profile, sizeof w->facts.key);
    }
    w->note = w->log_fd = w->door_fd = -1;
    inventory_worker(capacity_inventory(n->executor->capacity), str_of(p->devices),
                     str_of(p->run.job), true);
    w->journal = journal_new(n, id, ATTEMPT, on_room, w);
    journal_use_files(w->journal);
    list_init(&w->runs);
    list_init(&w->dials);
    buf_init(&w->starting.output, INVOCATION_ERROR_MAX);
    buf_init(&w->starting.log, START_LOG_MAX);
    telemetry_fds_init(&w->fds);
    return w;
}

void executor_worker_yield_devices(struct executor_worker *w)
{
    if (!w->yields_devices) {
        w->yields_devices = true;
        inventory_worker(capacity_inventory(w->pool->node->executor->capacity),
                         str_of(w->pool->devices), str_of(w->facts.job), false);
    }
}

void executor_worker_close(struct executor_worker *w)
{
    struct executor *x = w->pool->node->executor;

    w->gone = true;
    while (!list_empty(&w->runs)) {
        invocation_abandon(invocation_of(w));
    }
    lambda_close(w);
    dial_close(w);
    if (x->dns != NULL) {
        sandbox_dns_end(x->dns, w->facts.id, ATTEMPT);
    }
    worker_remove(&w->rules, sys_mono_us());
    list_remove(&w->link);
    executor_worker_yield_devices(w);
    if (!x->node->closing && (x->node->draining || w->pool->devices != NULL)) {
        x->owner->capacity(x->node); /* a drain or a run may be waiting for this worker's end */
    }
    w->image = supply_reference_free(w->image);
    w->journal = journal_close(w->journal);
    w->note = fd_close(w->note);
    telemetry_fds_close(&w->fds);
    loop_owner_close(&w->owner);
    if (w->log_fd >= 0) {
        loop_handle_close(&w->owner, (uv_handle_t *)&w->log_poll);
    }
}

void executor_worker_gone(struct executor_worker *w, const char *detail)
{
    struct node *n = w->pool->node;

    executor_note_remove(w);
    executor_worker_close(w);
    run_set_text(w->facts.detail, sizeof w->facts.detail, str_of(detail));
    executor_worker_remember(w);
    executor_workers_poke(n);
}

/* ---- starting ---- */

/* Discards a worker whose sandbox could not be started. It is not listed among the ended
 * workers. */
static void refused(struct executor_worker *w, int rc, const char *why)
{
    struct executor_pool *p = w->pool;

    if (rc == -ESTALE) {
        supply_reference_lost(w->image);
    }
    worker_stop(&w->rules, WORKER_ROOM);
    executor_note_remove(w);
    executor_worker_close(w);
    executor_pool_refused(p, rc, why);
    executor_workers_poke(p->node);
}

static int ask_launcher(struct executor_worker *w, struct str secrets, struct err *e)
{
    struct node *n = w->pool->node;
    struct run run = w->pool->run;
    struct spec spec;
    struct spec_input in = {
        .run = &run,
        .job = w->pool->doc->job,
        .config = supply_config(w->image),
        .settings = &n->settings,
        .mask = &n->facts.masked,
        .memory_ceiling_bytes = executor_memory_ceiling(n, run.job, &w->limits),
        .threads = w->threads,
        .tenant = base_tenant_of(n, str_of(run.job)),
        .devices = w->pool->devices,
        .inventory = inventory_document(capacity_inventory(n->executor->capacity)),
    };

    run.id = w->facts.id;
    run.attempt = ATTEMPT;
    run.limits = w->limits;
    char token[TOKEN_TEXT_CAP];
    if (in.job->submits.n != 0) {
        executor_run_token(n, run.id, ATTEMPT, token);
        in.token = token;
    }
    in.layers = supply_layers(w->image, &in.layers_len);
    int rc = spec_make(&in, &spec, e);
    if (rc == 0) {
        invoke_function_of(in.job, in.config->env.v, in.config->env.n,
                           invoke_variable(spec.env.v, spec.env.n, "_HANDLER"), &w->function);
        make_mask(w, secrets);
        executor_note_write(w);
        w->lease.state = EXECUTOR_LEASE_NONE;
        rc = sandbox_client_run(n->launcher, &spec.spec, secrets, NULL, SANDBOX_NO_LEASE, e);
        spec_release(&spec);
    }
    return rc;
}

static void on_image(void *arg, int rc, const char *why)
{
    struct executor_worker *w = arg;
    AUTO_BUF struct buf secrets = BUF_INIT(2 * SANDBOX_SECRETS_FILE_MAX);
    struct err e = { .code = 0 };

    if (rc != 0) {
        refused(w, rc, why);
        return;
    }
    rc = cluster_collect_job_secrets(w->pool->node, w->pool->doc->job, NULL, 0, &secrets, &e) != 0
             ? -ENOKEY
             : ask_launcher(w, buf_str(&secrets), &e);
    buf_wipe(&secrets);
    w->asked = rc == 0;
    if (rc != 0) {
        refused(w, rc, err_text(&e));
    }
}

void executor_worker_start(struct executor_pool *p)
{
    struct node *n = p->node;
    const uint64_t now_ms = (uint64_t)sys_wall_us() / 1000;
    struct executor_worker *w =
        executor_worker_new(p, ulid_next(&workers_of(n)->ids, now_ms, sys_random_u64()));
    bool ready;

    w->image = supply_reference_new(n, &p->run, "", on_image, w, &ready);
    if (ready) {
        on_image(w, 0, "");
    }
}

void executor_worker_open(struct executor_worker *w, uint32_t open)
{
    struct telemetry_metrics *metrics = w->pool->node->metrics;
    const uint64_t now = sys_mono_us();
    struct telemetry_reading unused;

    if (w->rules.state == WORKER_STARTING && open != 0) {
        w->facts.init_us = now > w->exec_us ? now - w->exec_us : 1;
        buf_release(&w->starting.log);
        executor_note_update(w);
        (void)executor_worker_measure(w, &unused);
        telemetry_count(metrics, TELEMETRY_WORKER_STARTS_TOTAL,
                        TELEMETRY_LABELS(w->facts.job, "ready"), 1);
        telemetry_observe_us(metrics, TELEMETRY_WORKER_INIT, TELEMETRY_LABELS(w->facts.job),
                             w->facts.init_us);
    }
    worker_open(&w->rules, open, w->facts.init_us, now);
}

/* ---- ending ---- */

void executor_worker_end(struct executor_worker *w, enum worker_reason reason)
{
    worker_stop(&w->rules, reason);
    w->probe_us = 0;
    if (w->asked) {
        (void)sandbox_client_stop(w->pool->node->launcher, w->facts.id, ATTEMPT);
        lambda_extensions_stop(w);
    } else {
        executor_worker_gone(w, "");
    }
}

bool executor_worker_stop(struct node *n, struct ulid id)
{
    struct executor_worker *w = executor_worker_find(n, id);

    if (w != NULL) {
        worker_retire(&w->rules, WORKER_ASKED);
        executor_workers_poke(n);
    }
    return executor_worker_is_known(n, id);
}

/* Saves a failed start in the pool. The waiting runs get the result that a run in its own sandbox
 * would have had. */
static void failure_keep(struct executor_worker *w, const struct sandbox_result *r)
{
    struct executor_failure *f = &w->pool->failure;

    buf_release(&f->output);
    buf_release(&f->log);
    *f = w->starting;
    f->memory_bytes = capacity_reserve_of(&w->limits);
    f->disk_bytes = capacity_disk_of(&w->limits);
    spec_worker_failure(r, w->starting.result.text, worker_wishes(w), &f->result);
    w->starting.output = w->starting.log = BUF_INIT(0);
    telemetry_count(w->pool->node->metrics, TELEMETRY_WORKER_STARTS_TOTAL,
                    TELEMETRY_LABELS(w->facts.job, "failed"), 1);
}

/* ---- events from the launcher ---- */

bool executor_worker_started(struct node *n, struct sandbox_started *s)
{
    struct executor_worker *w = executor_worker_find(n, s->run);

    /* A worker from before a restart whose note file is missing is not found here, and is stopped
     * like any unknown sandbox. */
    if (w == NULL || w->started) {
        s->log_fd = fd_close(s->log_fd);
        if (w != NULL) {
            s->door_fd = fd_close(s->door_fd);
            telemetry_fds_close(&s->fds);
            executor_dns_started(n, false, NULL, s);
            executor_ports_started(n, NULL, NULL, s);
        }
        return w != NULL;
    }
    w->started = true;
    w->fds = s->fds;
    w->base = s->base;
    w->cache = (uint8_t)s->cache;
    w->exec_us = executor_mono_of(s->started_wall_us);
    executor_dns_started(n, true, w->pool->doc->job, s);
    executor_ports_started(n, &w->pool->run, w->pool->doc->job, s);
    int rc = s->door_fd < 0 ? -ENOENT : log_start(w, s->log_fd);
    if (rc == 0) {
        rc = w->facts.speaks == JOB_SPEAKS_LAMBDA ? lambda_start(w, s->door_fd)
                                                  : dial_start(w, s->door_fd);
    } else {
        fd_close(s->door_fd);
    }
    if (rc == 0 && s->adopted) {
        executor_note_resume(w);
    } else if (s->adopted || (rc != 0 && rc != -ENOENT)) {
        /* A new worker without a socket (-ENOENT) needs no stop: it is ending already. */
        executor_worker_end(w, WORKER_LOST);
    }
    executor_workers_poke(n);
    return true;
}

bool executor_worker_ended(struct node *n, const struct sandbox_ended *s)
{
    struct executor_worker *w = executor_worker_find(n, s->run);
    char detail[ERR_TEXT_MAX];

    if (w == NULL) {
        return false;
    }
    struct executor_pool *p = w->pool;
    /* It was still starting when the agent restarted, so do not count this as a failed start. */
    if (w->inherited && w->rules.state == WORKER_STARTING) {
        worker_stop(&w->rules, WORKER_LOST);
    }
    const bool failed = w->rules.reason == WORKER_FAILED ||
                        (w->rules.state == WORKER_STARTING && w->rules.reason == WORKER_LIVES);
    log_take_rest(w);
    while (!list_empty(&w->runs)) {
        invocation_worker_ended(invocation_of(w), s);
    }
    if (failed) {
        failure_keep(w, &s->result);
    }
    spec_worker_end_text(failed ? &p->failure.result : &s->result, detail);
    const bool is_news =
        !lambda_extensions_stopping(w) || !str_starts(str_of(detail), SANDBOX_EXTENSION_ENDED);
    executor_worker_gone(w, is_news ? detail : "");
    executor_remove_sandbox(n, s->run, ATTEMPT);
    if (failed) {
        executor_pool_fail(p);
    }
    return true;
}

bool executor_worker_failed(struct node *n, struct ulid id, int rc, const char *text)
{
    struct executor_worker *w = executor_worker_find(n, id);

    if (w != NULL) {
        refused(w, rc, text);
    }
    return w != NULL;
}
