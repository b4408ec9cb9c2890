/*
 * Other nodes reuse the permits of a silent node after cluster.lease. So the sandbox of an attempt
 * with a concurrency, a quota or an `overlap` has a lease, at whose end its init stops it. This
 * file decides which sandboxes have one, and renews it while the other nodes can count on this
 * node. Only its owner counts on an attempt at a runner, so that lease is renewed only as far as
 * the owner confirms the attempt. README.md, "Leases of sandboxes", explains the times.
 */
#include "agent/executor/uv_executor_internal.h"
#include "common/code_probe.h"
#include "common/sys/sys.h"

enum {
    RENEW_MS = 2000,
    /* A shorter cluster.lease counts as this, so that a busy machine loses no attempts. */
    LEASE_MIN_MS = 30000,
    /* SIGKILL comes this long before the lease's end. A node that is cut off may go on renewing for
     * 2 s after the other nodes have begun to count its lease. */
    KILL_MARGIN_MS = 5000,
    /* After a start or a stall, a node knows within this time whether it is in a minority. */
    MINORITY_KNOWN_MS = 8000,
};

/* ---- this node's lease ---- */

/* A node that keeps crashing or stalling behind a split must not renew at each return. */
static bool may_renew_lease(struct node *n)
{
    uint64_t *since_ms = &n->executor->lease.catching_up_ms;
    const uint64_t now_ms = loop_now_ms(n->loop);

    if (fitness_get_own_state(n) != FITNESS_CATCHING_UP) {
        *since_ms = 0;
    } else if (*since_ms == 0) {
        *since_ms = now_ms;
    }
    return !fitness_is_in_minority(n) && !fitness_is_in_second_half(n) &&
           !fitness_is_node_isolated(n) &&
           (*since_ms == 0 || now_ms - *since_ms >= MINORITY_KNOWN_MS);
}

static struct sandbox_lease compute_lease(uint64_t boot_ms, uint64_t setting_ms)
{
    const uint64_t lease_ms = setting_ms > LEASE_MIN_MS ? setting_ms : LEASE_MIN_MS;

    return (struct sandbox_lease){
        .stop_s = (uint32_t)((boot_ms + lease_ms * 2 / 3) / 1000),
        .kill_s = (uint32_t)((boot_ms + lease_ms - KILL_MARGIN_MS) / 1000),
    };
}

void executor_renew_lease_if_due(struct node *n)
{
    struct executor *x = n->executor;
    const uint64_t boot_ms = sys_boot_ms();
    const bool may_renew = may_renew_lease(n);
    const bool is_due = x->lease.times.stop_s == 0 || boot_ms - x->lease.renewed_ms >= RENEW_MS;

    if (!fitness_is_minority_wait_enabled(n)) {
        x->lease.times = SANDBOX_NO_LEASE;
    } else if (may_renew && is_due) {
        const struct sandbox_lease next = compute_lease(boot_ms, n->settings.cluster.lease_ms);
        if (base_is_runner(n) || sandbox_client_renew_leases(n->launcher, next) == 0) {
            x->lease.times = next;
            x->lease.renewed_ms = boot_ms;
        }
    }
}

/* ---- the sandboxes ---- */

static bool needs_lease(const struct node *n, const struct run *run)
{
    return fitness_is_minority_wait_enabled(n) && n->executor->owner->is_exclusive(n, run);
}

bool executor_lacks_lease(struct node *n, const struct run *run)
{
    const struct sandbox_lease *times = &n->executor->lease.times;

    if (!needs_lease(n, run)) {
        return false;
    }
    executor_renew_lease_if_due(n);
    return times->stop_s == 0 || sandbox_lease_has_expired(*times, sys_boot_ms());
}

void attempt_note_confirmation(struct attempt *a)
{
    const struct member *owner = member_find(a->node, str_of(a->owner));

    if (owner != NULL && owner->fitness == FITNESS_ACTIVE && !owner->announced.is_in_second_half) {
        a->confirmed_ms = sys_boot_ms();
    }
}

/* Returns SANDBOX_NO_LEASE until this process has renewed, or has heard from the owner. */
static struct sandbox_lease choose_lease(const struct node *n, uint64_t confirmed_ms)
{
    const struct executor *x = n->executor;

    if (!base_is_runner(n) || x->lease.times.stop_s == 0 || confirmed_ms >= x->lease.renewed_ms) {
        return x->lease.times;
    }
    return confirmed_ms != 0 ? compute_lease(confirmed_ms, n->settings.cluster.lease_ms)
                             : SANDBOX_NO_LEASE;
}

struct sandbox_lease attempt_take_lease(struct attempt *a)
{
    const bool is_needed = needs_lease(a->node, &a->run);

    a->lease.state = is_needed ? EXECUTOR_LEASE_HELD : EXECUTOR_LEASE_NONE;
    a->lease.times = is_needed ? choose_lease(a->node, a->confirmed_ms) : SANDBOX_NO_LEASE;
    return a->lease.times;
}

void executor_update_sandbox_lease(struct node *n, struct ulid id, uint32_t attempt,
                                   const struct run *run, uint64_t confirmed_ms,
                                   struct executor_sandbox_lease *told)
{
    const bool is_needed = run != NULL && needs_lease(n, run);
    const struct executor_sandbox_lease next = {
        .state = is_needed ? EXECUTOR_LEASE_HELD : EXECUTOR_LEASE_NONE,
        .times = is_needed ? choose_lease(n, confirmed_ms) : SANDBOX_NO_LEASE,
    };
    const bool is_renewal = base_is_runner(n) && next.times.stop_s != told->times.stop_s;

    /* Without a new lease, a sandbox keeps the lease that an earlier process gave it. */
    if ((next.state == told->state && !is_renewal) || (is_needed && next.times.stop_s == 0)) {
        return;
    }
    if (sandbox_client_set_lease(n->launcher, id, attempt, next.times) == 0) {
        CODE_PROBE_IF(sandbox_lease_lifted, told->state == EXECUTOR_LEASE_HELD && !is_needed);
        *told = next;
    }
}

bool executor_has_sandbox_lease_expired(const struct node *n,
                                        const struct executor_sandbox_lease *told)
{
    return told->state == EXECUTOR_LEASE_HELD &&
           sandbox_lease_has_expired(base_is_runner(n) ? told->times : n->executor->lease.times,
                                     sys_boot_ms());
}
