/* Decides whether an attempt that has ended is retried. */
#include "agent/jobs/queue/job_core_internal.h"
#include "common/needs.h"

enum {
    SIGNAL_ILLEGAL = 4,
    SHELL_SIGNAL_BASE = 128,
    CLASSES_TRIED_MAX = 4,
    BYSTANDER_TRIES_MAX = 5,
    DISK_GROWTH = 4,
    DISK_TRIES_MAX = 10,
};

bool job_result_is_illegal(const struct job_result *r)
{
    return (r->reason == RUN_REASON_SIGNAL && r->signal == SIGNAL_ILLEGAL) ||
           (r->reason == RUN_REASON_EXIT && r->exit_code == SHELL_SIGNAL_BASE + SIGNAL_ILLEGAL);
}

bool job_result_is_bystander(const struct job_result *r)
{
    return r->reason == RUN_REASON_OOM && r->uncharged;
}

/* Is a run that was killed for memory tried again without using up a retry? It is if it gets more
 * memory, and a few times if its machine ran out, unless the document says "retries": {"max": 0}.
 */
static bool is_oom_retry_free(const struct run *r, const struct job_result *res)
{
    return r->policy.retries_asked_max != 0 &&
           (res->grow_bytes != 0 ||
            (job_result_is_bystander(res) && r->attempt <= r->retries + BYSTANDER_TRIES_MAX));
}

void job_core_set_alternatives(struct job_core *c, struct ulid id, bool other_class,
                               bool larger_disk)
{
    struct job_entry *e = map_get(&c->entries, ulid_key(&id));

    if (e != NULL) {
        e->other_class = other_class;
        e->has_largest_disk = !larger_disk;
    }
}

bool job_core_has_outgrown(const struct job_core *c, struct ulid id)
{
    const struct job_entry *e = map_get(&c->entries, ulid_key(&id));

    return e != NULL && e->has_outgrown;
}

bool job_core_was_disk_crowded(const struct job_core *c, struct ulid id)
{
    const struct job_entry *e = map_get(&c->entries, ulid_key(&id));

    return e != NULL && e->was_disk_crowded;
}

bool job_result_needs_disk(const struct job_result *r)
{
    return r->disk_learned && (r->usage.hits & (RUN_HIT_DISK | RUN_HIT_FILES)) != 0 &&
           (r->reason == RUN_REASON_SIGNAL || r->reason == RUN_REASON_TIMEOUT ||
            r->reason == RUN_REASON_QUOTA || (r->reason == RUN_REASON_EXIT && r->exit_code != 0));
}

/* Has the attempt filled a disk which nobody declared, and could the next one get a larger disk? */
static bool may_grow_disk(const struct job_entry *e, const struct run *r,
                          const struct job_result *res)
{
    return job_result_needs_disk(res) && r->reason == res->reason && !e->has_largest_disk &&
           r->attempt <= r->retries + DISK_TRIES_MAX;
}

void job_core_size_again(const struct job_entry *e, const struct run *former,
                         const struct job_result *res, struct run_limits *l)
{
    if (former->reason == RUN_REASON_OOM && res->grow_bytes != 0) {
        const bool within = res->grow_bytes < l->memory_bytes;
        l->memory_reserve_bytes = within ? res->grow_bytes : 0;
        l->memory_bytes = within ? l->memory_bytes : res->grow_bytes;
    }
    if (former->reason == RUN_REASON_TIMEOUT && res->uncharged) {
        l->cores_milli = 0;
    }
    if (may_grow_disk(e, former,
                      res)) { /* an attempt repeats all its writing, so steps are large */
        l->disk_bytes = l->disk_bytes < NEEDS_DISK_MAX / DISK_GROWTH ? DISK_GROWTH * l->disk_bytes
                                                                     : NEEDS_DISK_MAX;
    }
}

/* Did the attempt die of SIGILL because placement chose an unsuitable processor? */
static bool is_sigill_retry_free(const struct job_entry *e, const struct run *r,
                                 const struct job_result *res)
{
    return e->other_class && r->reason == res->reason && job_result_is_illegal(res) &&
           r->policy.retries_asked_max != 0 && r->attempt <= CLASSES_TRIED_MAX &&
           job_exit_means(&r->policy, r->exit_code) != RUN_EXIT_FAILS;
}

/* Could the node not get the image for now? The program never began, so "max": 0 is no bar. */
static bool is_image_retry_free(const struct run *r, const struct job_result *res)
{
    return r->reason == RUN_REASON_IMAGE && res->uncharged;
}

/* An entry in limbo has an attempt from before a restart or a failover. */
static bool may_have_begun(const struct job_entry *e, const struct run *r,
                           const struct job_result *res)
{
    return r->started_us != 0 ||
           (r->launch_boot != 0 && (res->is_start_unknown || e->phase == JOB_PH_LIMBO));
}

static enum job_again may_again(const struct job_core *c, const struct job_entry *e,
                                const struct run *r, const struct job_result *res)
{
    uint32_t most = r->policy.retries_max;

    if (r->attempt >= RUN_ATTEMPT_MAX || run_is_batch(r)) {
        return JOB_AGAIN_NO;
    }
    if (is_sigill_retry_free(e, r, res) || is_image_retry_free(r, res) ||
        (r->policy.retries_asked_max != 0 && may_grow_disk(e, r, res))) {
        return JOB_AGAIN_FREE;
    }
    switch ((enum run_reason)r->reason) {
    case RUN_REASON_EXIT:
        if (r->exit_code == 0) {
            return JOB_AGAIN_NO;
        }
        if (job_exit_means(&r->policy, r->exit_code) == RUN_EXIT_FAILS) {
            return JOB_AGAIN_NO;
        }
        if ((r->exit_code == 75 || job_exit_means(&r->policy, r->exit_code) == RUN_EXIT_RETRIES) &&
            r->policy.retries_asked_max > most) {
            most = r->policy.retries_asked_max;
        }
        break;
    case RUN_REASON_OOM:
        if (is_oom_retry_free(r, res)) {
            return JOB_AGAIN_FREE;
        }
        break;
    case RUN_REASON_TIMEOUT:
        if (res->uncharged && r->policy.retries_asked_max != 0) {
            return JOB_AGAIN_FREE;
        }
        break;
    case RUN_REASON_SIGNAL:
    case RUN_REASON_IMAGE:
    case RUN_REASON_SANDBOX:
        break;
    case RUN_REASON_NODE_LOST:
        if (job_starts_once(&r->policy) && may_have_begun(e, r, res)) {
            return JOB_AGAIN_NO;
        }
        if (res->uncharged || res->reason == RUN_REASON_CANCELLED ||
            (c->draining && e->stop_sent)) {
            return JOB_AGAIN_FREE; /* not the run's fault, so it uses up no retry */
        }
        /* A lost run is retried by default, unless the document sets retries.max. */
        if (r->policy.retries_asked_max > most) {
            most = r->policy.retries_asked_max;
        }
        break;
    case RUN_REASON_QUOTA:
        if (!res->uncharged) {
            return JOB_AGAIN_NO;
        }
        most = r->policy.retries_asked_max; /* never less than retries_max */
        break;
    case RUN_REASON_NONE:
    case RUN_REASON_NO_MATCH:
    case RUN_REASON_CANCELLED:
    case RUN_REASON_DEADLINE:
    case RUN_REASON_OUTPUT:
    case RUN_REASON_SECRET:
    case RUN_REASON_MISSED:
    case RUN_REASON_INPUT:
    case RUN_REASON_COUNT:
        return JOB_AGAIN_NO;
    }
    return r->retries < most ? JOB_AGAIN_RETRY : JOB_AGAIN_NO;
}

/* Decides whether the attempt is retried, by the run's policy (may_again()) and then by the job's
 * retry budget. */
enum job_again job_core_again(struct job_core *c, const struct job_entry *e, struct run *r,
                              const struct job_result *res)
{
    enum job_again again = may_again(c, e, r, res);

    if (again != JOB_AGAIN_RETRY ||
        job_budget_take(&e->queue->budget, r->policy.retry_budget_milli, c->now_ms)) {
        return again;
    }
    run_set_text(r->detail, sizeof r->detail,
                 STR("not tried again: too many retries of this job (retries.budget)"));
    return JOB_AGAIN_NO;
}
