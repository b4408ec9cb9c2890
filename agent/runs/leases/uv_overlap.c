/*
 * Enforces a schedule's `overlap`, which says what happens if the schedule fires while one of its
 * earlier runs is unfinished.
 *
 * The owner of each unfinished run of the schedule holds a ticket (a record in agent/lease) with
 * attempt number 0. Before a node fires the schedule, it requests such a ticket from the job's
 * coordinator. The verdict says whether an unfinished run exists anywhere; for `replace` the
 * coordinator makes the owners cancel those runs. The attempts of a schedule's runs take turns
 * (lease_use.schedule), so the new run starts only when the cancelled run has ended. With
 * `overlap_of: pipeline`, a run that has begun keeps the turn until its pipeline has ended.
 */
#include <errno.h>

#include "agent/runs/leases/uv_limits.h"
#include "common/sys/sys.h"

enum { ANSWER_MS = 5000 }; /* timeout for the verdict; the firing is then tried again */

struct firing {
    struct list link;
    struct scope_hook leave;
    struct scope_timer timer;
    struct node *node;
    struct lease_id id;
    runs_overlap_fn *fn;
    void *arg;
};

static struct lease_use make_permit_request(const struct node *n, struct ulid run, const char *job,
                                            const char *schedule, struct lease_job *spec)
{
    (void)runs_get_job_limits(n, job, NULL, spec);
    return (struct lease_use){ .id = { run, 0 }, .job = spec, .key = schedule, .amount.runs = 1 };
}

static void release_firing_permit(void *arg)
{
    struct firing *f = arg;

    list_remove(&f->link);
    lease_release_permit(runs_get_lease_core(f->node), f->id, true);
}

static void finish_permit_request(struct firing *f, int status)
{
    list_remove(&f->link);
    scope_timer_stop(&f->timer);
    f->fn(f->arg, status);
}

static void on_verdict_timeout(void *arg)
{
    finish_permit_request(arg, -ETIMEDOUT);
}

void runs_overlap_request_permit(struct node *n, struct scope *scope, const char *job,
                                 const char *schedule, bool replace, runs_overlap_fn *fn, void *arg)
{
    struct firing *f = scope_alloc(scope, sizeof *f, NULL);
    struct lease_job spec;
    const struct lease_use use =
        make_permit_request(n, runs_new_id(n, sys_wall_us()), job, schedule, &spec);

    *f = (struct firing){ .node = n, .id = use.id, .fn = fn, .arg = arg };
    list_push_back(&n->runs->leases->firings, &f->link);
    scope_hook_add(scope, &f->leave, release_firing_permit, f);
    scope_timer_start(scope, &f->timer, ANSWER_MS, 0, on_verdict_timeout, f);
    lease_request_permit(runs_get_lease_core(n), &use, 0, replace ? LEASE_REPLACES : 0);
}

void runs_overlap_hold_permit(struct node *n, struct ulid run, const char *job,
                              const char *schedule)
{
    struct lease_job spec;
    const struct lease_use use = make_permit_request(n, run, job, schedule, &spec);

    lease_hold_permit_for_active_attempt(runs_get_lease_core(n), &use);
}

static struct lease_use describe_turn(const struct node *n, struct ulid root, const char *job,
                                      const char *schedule, struct lease_job *ret_spec)
{
    (void)runs_get_job_limits(n, job, NULL, ret_spec);
    return (struct lease_use){ .id = { root, LEASE_PIPELINE_ATTEMPT },
                               .job = ret_spec,
                               .key = "",
                               .amount.runs = 1,
                               .schedule = schedule };
}

void runs_overlap_hold_turn(struct node *n, struct ulid root, const char *job, const char *schedule)
{
    struct lease_job spec;
    const struct lease_use use = describe_turn(n, root, job, schedule, &spec);

    lease_hold_permit_for_active_attempt(runs_get_lease_core(n), &use);
}

void runs_overlap_request_turn(struct node *n, struct ulid root, const char *job,
                               const char *schedule)
{
    struct lease_job spec;
    const struct lease_use use = describe_turn(n, root, job, schedule, &spec);

    lease_request_permit(runs_get_lease_core(n), &use, 0, 0);
}

bool runs_overlap_is_turn_granted(struct node *n, struct ulid root, const char *job)
{
    const struct lease_id id = { root, LEASE_PIPELINE_ATTEMPT };

    return lease_get_wait_reason(runs_get_lease_core(n), id, job).verdict == LEASE_GRANTED;
}

void runs_overlap_finish_loading_turns(struct node *n)
{
    n->runs->leases->has_loaded_turns = true;
    (void)runs_get_lease_core(n);
}

void runs_overlap_release_permit(struct node *n, struct ulid run, const struct run *end)
{
    const struct lease_id id = { run, 0 };

    if (end != NULL && end->reason == RUN_REASON_NODE_LOST) {
        lease_copy_possibly_running_mark(runs_get_lease_core(n), id,
                                         (struct lease_id){ run, end->attempt });
    }
    lease_release_permit(runs_get_lease_core(n), id, end != NULL);
    lease_release_permit(runs_get_lease_core(n), (struct lease_id){ run, LEASE_PIPELINE_ATTEMPT },
                         end != NULL);
}

static void on_run_cancelled(void *arg, const struct answer_error *error, const struct run *run,
                             bool replayed)
{
}

void runs_overlap_handle_verdict(struct node *n, struct lease_id id, enum lease_verdict verdict)
{
    if (verdict == LEASE_REPLACED && !n->runs->above->replace_pipeline(n, id.run)) {
        runs_cancel(n, id.run, on_run_cancelled, n->runs->leases);
        return;
    }
    if (verdict != LEASE_GRANTED && verdict != LEASE_KEY_CONCURRENCY) {
        return;
    }
    LIST_EACH (pos, &n->runs->leases->firings) {
        struct firing *f = LIST_ITEM(pos, struct firing, link);
        if (ulid_eq(f->id.run, id.run)) {
            finish_permit_request(f, verdict == LEASE_GRANTED ? 0 : -EBUSY);
            return;
        }
    }
}
