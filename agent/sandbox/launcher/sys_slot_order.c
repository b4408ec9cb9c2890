/*
 * Orders to a sandbox's init are queued signals, so that a restarted launcher can send them too. If
 * init's signal queue is full, the order is retried for as long as the job would have had to end.
 * After that init is killed, and with it everything in the sandbox. A lease that does not fit is
 * only sent again.
 */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "common/log.h"

enum { AGAIN_MS = 50, OOM_WAIT_MS = 50 };

static int order_send(const struct slot *s, uint64_t order)
{
    siginfo_t si = { 0 };
    si.si_signo = INIT_SIGNAL;
    si.si_code = SI_QUEUE;
    si.si_pid = getpid();
    _Static_assert(sizeof(si.si_value) == sizeof(order) &&
                       __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__,
                   "sival_int is the lower half of an order");
    memcpy(&si.si_value, &order, sizeof(order));
    if (s->init.fd < 0) {
        return -ESRCH;
    }
    return syscall(SYS_pidfd_send_signal, s->init.fd, INIT_SIGNAL, &si, 0) < 0 ? -errno : 0;
}

int sandbox_slot_order(struct slot *s, enum init_order order)
{
    int rc = order_send(s, order);
    if (rc != -EAGAIN) {
        return rc;
    }
    const uint64_t grace = s->grace_ms != 0 ? s->grace_ms : s->l->settings->sandbox.grace_ms;
    const uint64_t until = sys_mono_ms() + (order == INIT_OOM ? OOM_WAIT_MS : grace);
    if (s->pending == 0 || until < s->pending_until_ms) {
        s->l->orders += s->pending == 0 ? 1 : 0;
        s->pending = order;
        s->pending_until_ms = until;
    }
    return 0;
}

void sandbox_slot_order_over(struct slot *s)
{
    s->l->orders -= s->pending != 0 ? 1 : 0;
    s->pending = 0;
}

static void order_again(struct slot *s, uint64_t now)
{
    if (s->pending_until_ms == 0) {
        return; /* init has already been killed */
    }
    if (order_send(s, s->pending) != -EAGAIN) {
        sandbox_slot_order_over(s);
    } else if (now >= s->pending_until_ms) {
        log_warn("slot %u: its init process does not respond, and is killed", s->box.slot);
        s->pending_until_ms = 0;
        (void)sys_pidfd_signal(s->init.fd, SIGKILL);
    }
}

int sandbox_slot_orders(struct launcher *l, int ms)
{
    const uint64_t now = sys_mono_ms();
    for (uint32_t i = 0; i < l->slots_len && l->orders > 0; i++) {
        if (l->slots[i].pending != 0) {
            order_again(&l->slots[i], now);
        }
    }
    return l->orders > 0 && (ms < 0 || ms > AGAIN_MS) ? AGAIN_MS : ms;
}

void sandbox_slot_order_record(struct slot *s)
{
    struct sandbox_result r;
    if (s->pending != INIT_STOP || s->pending_until_ms != 0 ||
        sandbox_rundir_record_read(s->run_dir, &r) == 0) {
        return;
    }
    r = (struct sandbox_result){ .reason = SANDBOX_STOPPED,
                                 .exit_code = 128 + SIGKILL,
                                 .signal = SIGKILL,
                                 .started_wall_us = s->file.started_wall_us,
                                 .ended_wall_us = sys_wall_us(),
                                 .setup_us = s->file.setup_us };
    snprintf(r.text, sizeof(r.text),
             "killed at once: its sandbox did not accept the request to stop");
    (void)sandbox_rundir_record_write(s->run_dir, &r);
}

/* ---- leases ---- */

void sandbox_slot_set_lease(struct slot *s, struct sandbox_lease lease)
{
    const uint64_t order =
        INIT_LEASE | (uint64_t)(uint16_t)(lease.kill_s - lease.stop_s) << INIT_LEASE_KILL_SHIFT |
        (uint64_t)lease.stop_s << INIT_LEASE_STOP_SHIFT;

    s->start.lease = lease;
    /* While the start request is held back, that request will bring the lease. */
    s->is_lease_unsent = s->pend_spec < 0 && order_send(s, order) == -EAGAIN;
}

void sandbox_slot_renew_leases(struct launcher *l, struct sandbox_lease lease)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (l->slots[i].start.lease.stop_s != 0) {
            sandbox_slot_set_lease(&l->slots[i], lease);
        }
    }
}

void sandbox_slot_resend_leases(struct launcher *l)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (l->slots[i].is_lease_unsent) {
            sandbox_slot_set_lease(&l->slots[i], l->slots[i].start.lease);
        }
    }
}

void sandbox_slot_forget_leases(struct launcher *l)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (l->slots[i].pend_spec < 0 && !l->slots[i].is_lease_unsent) {
            l->slots[i].start.lease = SANDBOX_NO_LEASE;
        }
    }
}
