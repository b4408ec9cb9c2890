/* A slot's state machine: starting a run, handling the reports of the spawner and of init, and
 * cleaning up for the next run. */
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "agent/sandbox/network/sys_nat.h"
#include "common/insist.h"
#include "common/log.h"

static void slot_close_spawner(struct slot *s)
{
    sandbox_launcher_unwatch(s->l, &s->sock);
    sandbox_launcher_unwatch(s->l, &s->spawner);
    telemetry_perf_close(&s->perf);
    s->spawner_pid = 0;
    s->outfitted = false;
}

bool sandbox_slot_soon_free(const struct launcher *l)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        enum slot_state state = l->slots[i].state;
        if (state == SLOT_CLEANING || state == SLOT_ENDING || state == SLOT_ENDED ||
            state == SLOT_DIRTY || state == SLOT_DROPPING || state == SLOT_MAKING) {
            return true;
        }
    }
    return false;
}

void sandbox_slot_trim(struct launcher *l)
{
    enum { IDLE_MS = 60000 };
    uint64_t now = sys_mono_ms();
    sandbox_launcher_resolv(l);
    sandbox_pool_trim(l);
    for (uint32_t i = 0; i < l->slots_len; i++) {
        struct slot *s = &l->slots[i];
        if (s->state == SLOT_FREE &&
            (now - s->free_since_ms > IDLE_MS || s->resolv_seen != l->resolv_changes)) {
            sandbox_launcher_unwatch(l, &s->sock); /* the spawner exits on end of file */
            sandbox_nat_slot_drop(s);
            s->state = SLOT_ENDING;
        }
    }
}

static void slot_set_free(struct slot *s)
{
    s->state = SLOT_FREE;
    if (s->outfitted) {
        /* Scan the inventory again: the run's caches are idle now, or a volume or device that it
         * needed was missing. */
        sandbox_scan_ask(s->l);
    }
    s->outfitted = false;
    s->free_since_ms = sys_mono_ms();
    sandbox_groups_follow(s);
    sandbox_agent_slot_free(s->l);
    s->l->chores = true;
}

struct slot *sandbox_slot_find(struct launcher *l, struct ulid run, uint32_t attempt)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        struct slot *s = &l->slots[i];
        if ((s->state == SLOT_SETUP || s->state == SLOT_RUNNING || s->state == SLOT_ADOPTED) &&
            s->attempt == attempt && ulid_eq(s->run, run)) {
            return s;
        }
    }
    return NULL;
}

bool sandbox_slot_uses_layer(const struct slot *s, const struct digest *id)
{
    if (s->state != SLOT_SETUP && s->state != SLOT_RUNNING && s->state != SLOT_ADOPTED) {
        return false;
    }
    for (uint32_t i = 0; i < s->file.layers_len; i++) {
        if (digest_eq(&s->file.layers[i], id)) {
            return true;
        }
    }
    return false;
}

void sandbox_slot_forget_layer(struct slot *s, const struct digest *id)
{
    struct spawn_request r = { .kind = SPAWN_FORGET, .layer = *id };
    /* A spawner that cannot be notified would show later runs the removed layer, so kill it. */
    if (s->sock.fd >= 0 && sys_send_fds(s->sock.fd, &r, sizeof(r), NULL, 0) < 0) {
        (void)sys_pidfd_signal(s->spawner.fd, SIGKILL);
    }
}

/* ---- a sandbox ---- */

/* Forgets a sandbox that never got a run (PREPARING, READY or DROPPING), and removes its spare
 * directory. */
static void slot_unbox(struct slot *s)
{
    sandbox_launcher_unwatch(s->l, &s->job);
    sandbox_launcher_unwatch(s->l, &s->init);
    s->uts = fd_close(s->uts);
    s->secrets = fd_close(s->secrets);
    sandbox_rundir_spare_drop(s->l, &s->home);
    sandbox_groups_done(s);
    s->key = NULL;
    s->cloned = false;
    s->based = false;
    s->file.layers_len = 0;
}

void sandbox_slot_drop(struct slot *s)
{
    REQUIRE(s->state == SLOT_PREPARING || s->state == SLOT_READY);
    s->state = SLOT_DROPPING;
    sandbox_launcher_unwatch(s->l, &s->job); /* the sandbox exits on end of file */
    if (s->init.fd >= 0) {
        (void)sys_pidfd_signal(s->init.fd, SIGKILL);
    }
}

/* ---- a run ---- */

static void pend_close(struct slot *s)
{
    s->pend_spec = fd_close(s->pend_spec);
    s->pend_payload = fd_close(s->pend_payload);
    s->pend_secrets = sandbox_secrets_drop(s->pend_secrets);
}

static void slot_forget_run(struct slot *s)
{
    sandbox_nat_run_over(s);
    sandbox_resctrl_over(s);
    sandbox_door_shut(s);
    pend_close(s);
    s->uts = fd_close(s->uts);
    s->secrets = fd_close(s->secrets);
    s->run_dir = fd_close(s->run_dir);
    s->run = (struct ulid){ { 0 } };
    s->attempt = 0;
    s->stop_asked = false;
    s->start.lease = SANDBOX_NO_LEASE;
    s->is_lease_unsent = false;
    s->out_of_room = false;
    s->file.layers_len = 0;
    sandbox_slot_order_over(s);
    if (s->key != NULL) {
        sandbox_pool_end(&s->key->use);
        s->key = NULL;
    }
}

static void slot_forget_init(struct slot *s)
{
    sandbox_launcher_unwatch(s->l, &s->job);
    sandbox_launcher_unwatch(s->l, &s->init);
    s->cloned = false;
    s->based = false;
}

/* Sets the sandbox's host name by briefly entering its UTS namespace. No process inside has the
 * privilege to do so. */
static int name_host(struct slot *s, const char *hostname)
{
    if (s->uts < 0 || (s->key != NULL && strcmp(hostname, s->key->spec.hostname) == 0)) {
        s->uts = fd_close(s->uts);
        return 0;
    }
    int rc =
        setns(s->uts, CLONE_NEWUTS) < 0 || sethostname(hostname, strlen(hostname)) < 0 ? -errno : 0;
    if (setns(s->l->host_uts, CLONE_NEWUTS) < 0) {
        rc = -errno;
    }
    s->uts = fd_close(s->uts);
    return rc;
}

/* Gives the job's process, and so all its descendants, its own core-scheduling cookie. Jobs may not
 * do that themselves. ENODEV is not an error: it means that the cores have no sibling threads. */
static int slot_isolate(const struct slot *s)
{
    pid_t pids[4]; /* init and the job's process */
    size_t n = sandbox_cgroup_list(&s->l->cg, &s->dirs, s->spawner_pid, pids, ARRAY_LEN(pids));
    int rc = -ESRCH;
    for (size_t i = 0; i < n && i < ARRAY_LEN(pids); i++) {
        if (pids[i] != s->file.pid) {
            rc = prctl(PR_SCHED_CORE, PR_SCHED_CORE_CREATE, pids[i],
                       PR_SCHED_CORE_SCOPE_THREAD_GROUP, 0) < 0 &&
                         errno != ENODEV
                     ? -errno
                     : 0;
        }
    }
    return rc;
}

static int slot_send_start(struct slot *s, const char *hostname, int spec_fd, int payload,
                           int *secrets)
{
    const int fds[] = { spec_fd, payload };
    struct err e = { 0 };
    int rc = name_host(s, hostname);
    sandbox_resctrl_enter(s); /* init and the job's process both exist and are waiting */
    s->start.isolated = s->start.isolated > 0 ? slot_isolate(s) : 0;
    if (rc == 0 && *secrets >= 0) {
        enum { NOBODY = 65534 };
        const bool may_step_down = s->job_uid == 0 && !s->box.strict;
        const struct sandbox_secrets_owner owner = { .uid = s->box.root_id + s->job_uid,
                                                     .gid = s->box.root_id + s->job_gid,
                                                     .nobody = may_step_down
                                                                   ? s->box.root_id + NOBODY
                                                                   : 0 };
        rc = sandbox_secrets_put(s->secrets, *secrets, &owner, &e);
        if (rc < 0) {
            log_error("slot %u: %s", s->box.slot, e.text);
        }
        s->secrets = fd_close(s->secrets);
    }
    rc = rc < 0 ? rc
                : sys_send_fds(s->job.fd, &s->start, sizeof(s->start), fds, payload >= 0 ? 2 : 1);
    if (rc == 0) {
        *secrets = sandbox_secrets_drop(*secrets);
    }
    return rc;
}

/* Sends the start request at once if the slot was READY (`from`). Otherwise saves it until the
 * state file has init's pid and the host name can be set. So a restarted launcher can find every
 * job that has started. */
static int slot_give(struct slot *s, const struct run_order *o, enum slot_state from)
{
    int payload = sandbox_slot_layered(o) ? -1 : o->payload;
    s->start = (struct start_request){ .arrival_us = o->arrival_us,
                                       .lease = o->lease,
                                       .has_payload = o->payload >= 0 ? 1 : 0,
                                       .isolated = o->spec->limits.isolate ? 1 : 0,
                                       .payload_bytes = payload >= 0 ? o->payload_bytes : 0 };
    if (from == SLOT_READY) {
        return slot_send_start(s, o->spec->hostname, o->spec_fd, payload, o->secrets);
    }
    s->pend_spec = fd_dup(o->spec_fd, 3);
    s->pend_payload = payload >= 0 ? fd_dup(payload, 3) : -1;
    if (s->pend_spec < 0 || (payload >= 0 && s->pend_payload < 0)) {
        return -EMFILE;
    }
    s->pend_secrets = fd_take(o->secrets);
    (void)str_copy(s->pend_hostname, sizeof(s->pend_hostname), str_of(o->spec->hostname));
    return 0;
}

/* Sends the saved start request. On failure, for example to copy the secrets, kills the sandbox,
 * which would otherwise wait for its run forever. */
static void slot_start_pending(struct slot *s)
{
    int rc = slot_send_start(s, s->pend_hostname, s->pend_spec, s->pend_payload, &s->pend_secrets);
    if (rc < 0 && s->init.fd >= 0) {
        (void)sys_pidfd_signal(s->init.fd, SIGKILL);
    }
    pend_close(s); /* a failure is reported when init's death is seen */
}

/* Reads the cgroup counters of a sandbox that was built ahead, as the baseline for its run's usage,
 * and writes its state file. */
static int slot_note_base(struct slot *s)
{
    sandbox_groups_base(s);
    int rc = sandbox_rundir_state_write(s->home.dir, &s->file);
    s->based = rc == 0;
    return rc;
}

/* Assigns a sandbox that was built ahead to this run. */
static int slot_claim(struct slot *s, const struct run_order *o, struct err *e)
{
    int rc = sandbox_groups_limit(s, &o->spec->limits, e);
    if (rc == 0 && !s->based && (rc = slot_note_base(s)) < 0) {
        err_set(e, rc, "cannot write the run's state");
    }
    return rc == 0 ? sandbox_rundir_name(s, o->spec->run, o->spec->attempt, e) : rc;
}

static int slot_build_for(struct slot *s, const struct run_order *o, struct err *e)
{
    const bool of_a_kind = sandbox_pool_has_kind(o->spec);
    struct box_key *key = of_a_kind ? sandbox_pool_key(s->l, o->spec) : NULL;
    return of_a_kind && key == NULL ? err_set(e, -EIO, "cannot build a sandbox")
                                    : sandbox_slot_build(s, key, o, e);
}

int sandbox_slot_start(struct slot *s, const struct run_order *o, struct err *e)
{
    const enum slot_state from = s->state;
    bool ahead = from == SLOT_READY || from == SLOT_PREPARING;
    int rc = sandbox_nat_run(s, o->spec, e);
    if (rc < 0) {
        if (ahead) {
            /* Discard the prepared sandbox: the network namespace that it was built in may be gone.
             */
            sandbox_slot_drop(s);
        }
        return rc;
    }
    rc = ahead ? slot_claim(s, o, e) : slot_build_for(s, o, e);
    if (rc < 0) {
        sandbox_nat_run_over(s);
        return rc;
    }
    sandbox_nat_base(s);
    s->file.cache = o->spec->limits.cache;
    s->file.has_no_retry = o->spec->has_no_retry;
    sandbox_memory_begin(s, &o->spec->limits);
    s->file.kind = from == SLOT_READY ? SLOT_KIND_WARM : SLOT_KIND_CACHED;
    rc = slot_give(s, o, from);
    if (rc < 0) { /* the sandbox has just died; -EAGAIN asks for another slot */
        s->start.lease = SANDBOX_NO_LEASE;
        sandbox_nat_run_over(s);
        sandbox_resctrl_over(s);
        pend_close(s);
        sandbox_rundir_spare_close(&s->home);
        sandbox_rundir_undo(s->l, o->spec->run, o->spec->attempt);
        s->state = SLOT_PREPARING;
        sandbox_slot_drop(s);
        return err_set(e, -EAGAIN, "cannot start the run in slot %u", s->box.slot);
    }
    s->run_dir = fd_take(&s->home.dir);
    sandbox_rundir_spare_close(&s->home);
    s->run = o->spec->run;
    s->attempt = o->spec->attempt;
    s->grace_ms = o->spec->limits.grace_ms;
    s->state = SLOT_SETUP;
    if (s->key != NULL) {
        s->key->limits = o->spec->limits;
        sandbox_pool_begin(&s->key->use, sys_mono_ms());
    }
    return 0;
}

void sandbox_slot_report_started(struct slot *s, bool adopted)
{
    struct sandbox_msg m = { .type = SANDBOX_MSG_STARTED, .run = s->run, .attempt = s->attempt };
    int fds[SYS_FDS_MAX];
    size_t n = 0;
    m.number[SANDBOX_N_SLOT] = s->box.slot;
    m.number[SANDBOX_N_PID] = (uint64_t)s->file.pid;
    m.number[SANDBOX_N_KIND] = s->file.kind;
    m.number[SANDBOX_N_SETUP_US] = s->file.setup_us;
    m.number[SANDBOX_N_WALL_US] = (uint64_t)s->file.started_wall_us;
    m.number[SANDBOX_N_ADOPTED] = adopted ? 1 : 0;
    m.number[SANDBOX_N_PEAK_RESET] = s->file.peak_was_reset ? 1 : 0;
    m.number[SANDBOX_N_RDT] = sandbox_resctrl_free(s->l);
    m.number[SANDBOX_N_CACHE] = s->file.cache;
    m.base = s->file.base;
    const bool over = s->state == SLOT_ENDED; /* an ended run has no descriptors to pass on */
    if (!over) {
        sandbox_groups_open(s);
    }
    for (size_t i = 0; i < TELEMETRY_FILE_COUNT && n < SYS_FDS_MAX && !over; i++) {
        /* The cgroup's memory peak file (one per cgroup version) is writable, to reset the peak. So
         * the agent gets it only for a worker, whose peak it resets for each run. */
        bool ours = (s->door < 0 || !sandbox_launcher_is_worker_slot(s->l, s->box.slot)) &&
                    (i == TELEMETRY_V1_MEMORY_MAX_USAGE || i == TELEMETRY_V2_MEMORY_PEAK);
        if (s->fds.fd[i] >= 0 && !ours) {
            m.number[SANDBOX_N_FILES] |= UINT64_C(1) << i;
            fds[n++] = s->fds.fd[i];
        }
    }
    if (sandbox_nat_dns(s) >= 0 && n < SYS_FDS_MAX && !over) {
        m.number[SANDBOX_N_DNS] = 1;
        fds[n++] = sandbox_nat_dns(s);
    }
    if (m.number[SANDBOX_N_DNS] == 1 && sandbox_nat_dns_tcp(s) >= 0 && n < SYS_FDS_MAX) {
        m.number[SANDBOX_N_DNS] = 2;
        fds[n++] = sandbox_nat_dns_tcp(s);
    }
    for (size_t i = 0; i < s->ports_len && n < SYS_FDS_MAX && !over; i++) {
        m.number[SANDBOX_N_PORTS]++;
        fds[n++] = s->ports[i];
    }
    if (s->door >= 0 && n + 2 <= SYS_FDS_MAX && !over) {
        m.number[SANDBOX_N_DOOR] = 1;
        fds[n++] = s->door;
        fds[n++] = s->log;
    }
    sandbox_agent_send(s->l, &m, fds, n);
    sandbox_groups_rest(s);
}

static void slot_report_failed(struct slot *s, int rc, const char *text)
{
    struct sandbox_msg m = {
        .type = SANDBOX_MSG_FAILED, .run = s->run, .attempt = s->attempt, .rc = rc < 0 ? rc : -EIO
    };
    sandbox_text(m.text, text);
    struct ulid run = s->run;
    uint32_t attempt = s->attempt;
    slot_forget_run(s);
    slot_forget_init(s);
    sandbox_groups_done(s);
    sandbox_rundir_undo(s->l, run, attempt);
    sandbox_agent_send(s->l, &m, NULL, 0);
}

static void slot_cloned(struct slot *s, const struct slot_report *r, int pidfd)
{
    s->cloned = true;
    if (s->outfitted) {
        /* Scan the inventory again: the spawner may have created or deleted a cache. */
        sandbox_scan_ask(s->l);
    }
    s->file.pid = r->pid;
    if (s->file.kind != SLOT_KIND_WARM) {
        s->file.kind = r->attached > 0 ? SLOT_KIND_COLD : SLOT_KIND_CACHED;
    }
    (void)sys_proc_start_time((pid_t)r->pid, &s->file.start_ticks);
    if (s->state == SLOT_SETUP) {
        (void)sandbox_rundir_state_write(s->run_dir, &s->file);
    }
    if (sandbox_launcher_watch(s->l, &s->init, WATCH_SLOT_INIT, pidfd, s, EPOLLIN) < 0) {
        log_error("slot %u: cannot watch its sandbox for the end of the run", s->box.slot);
    }
    if (s->job.fd >= 0 &&
        sandbox_launcher_watch(s->l, &s->job, WATCH_SLOT_BOX, s->job.fd, s, EPOLLIN) < 0) {
        log_error("slot %u: cannot watch its sandbox for the end of the run", s->box.slot);
    }
    if (s->pend_spec >= 0 && !s->tells_prepared) {
        slot_start_pending(s);
    }
    if (s->state == SLOT_DROPPING) {
        (void)sys_pidfd_signal(s->init.fd, SIGKILL);
    } else if (s->stop_asked) {
        (void)sandbox_slot_order(s, INIT_STOP);
    }
}

static bool waits_for_clone(const struct slot *s)
{
    return !s->cloned &&
           (s->state == SLOT_SETUP || s->state == SLOT_PREPARING || s->state == SLOT_DROPPING);
}

/* Handles the spawner's report that it could not clone a sandbox: fails the run or, for a sandbox
 * built ahead, pauses building its kind. The slot is free again. */
static void slot_build_failed(struct slot *s, const struct slot_report *r)
{
    if (s->state == SLOT_SETUP) {
        slot_report_failed(s, r->rc, r->text);
    } else {
        log_warn("slot %u: cannot prepare a sandbox in advance: %s", s->box.slot, r->text);
        if (s->key != NULL) {
            s->key->bad_until_ms = sys_mono_ms() + POOL_BAD_MS;
        }
        slot_unbox(s);
    }
    slot_set_free(s);
}

static bool slot_take_report(struct slot *s)
{
    struct slot_report r;
    int pidfd = -1;
    size_t fds = 0;
    ssize_t n = sys_recv_fds(s->sock.fd, &r, sizeof(r), &pidfd, 1, &fds);
    if (n != (ssize_t)sizeof(r)) {
        /* No whole report came. Unless the socket is just empty, kill the spawner; its exit handler
         * cleans up. This also covers having no free descriptor for the pidfd. */
        if (n != -EAGAIN) {
            (void)epoll_ctl(s->l->epoll, EPOLL_CTL_DEL, s->sock.fd, NULL);
            (void)sys_pidfd_signal(s->spawner.fd, SIGKILL);
        }
        fd_close(pidfd);
        return false;
    }
    r.text[sizeof(r.text) - 1] = '\0';
    if (r.kind == REPORT_READY && r.rc < 0) {
        log_error("slot %u: %s", s->box.slot, r.text);
    } else if (r.kind == REPORT_READY && s->state == SLOT_MAKING) {
        slot_set_free(s);
    } else if (r.kind == REPORT_CLONED && waits_for_clone(s) && fds == 1) {
        slot_cloned(s, &r, fd_take(&pidfd));
    } else if (r.kind == REPORT_FAILED && waits_for_clone(s)) {
        slot_build_failed(s, &r);
    } else if (r.kind == REPORT_CLEANED && s->state == SLOT_CLEANING) {
        slot_set_free(s);
    }
    fd_close(pidfd);
    return true;
}

void sandbox_slot_on_sock(struct slot *s)
{
    while (s->sock.fd >= 0 && slot_take_report(s)) {
    }
}

void sandbox_slot_on_spawner(struct slot *s)
{
    siginfo_t si;
    (void)waitid(P_PIDFD, (id_t)s->spawner.fd, &si, WEXITED | WNOHANG);
    if (s->state != SLOT_ENDING) {
        log_warn("slot %u: its spawner ended (the process that creates its sandboxes)",
                 s->box.slot);
    }
    if (waits_for_clone(s)) {
        sandbox_slot_on_sock(s); /* a CLONED report may still be queued */
    }
    /* The spawner may have died after cloning but before reporting it. Kill any such sandbox. */
    if (waits_for_clone(s)) {
        (void)sandbox_cgroup_kill(&s->l->cg, &s->dirs, 0);
    }
    slot_close_spawner(s);
    bool alive = s->cloned; /* a cloned init does not depend on the spawner */
    if (s->state == SLOT_SETUP && !alive) {
        slot_report_failed(s, -EIO,
                           "the process that creates the run's sandbox ended unexpectedly");
        s->state = SLOT_EMPTY;
    } else if (s->state == SLOT_PREPARING || s->state == SLOT_READY) {
        sandbox_slot_drop(s);
    }
    if (s->state == SLOT_DROPPING && !alive) {
        slot_unbox(s);
        s->state = SLOT_EMPTY;
    } else if (s->state != SLOT_RUNNING && s->state != SLOT_SETUP && s->state != SLOT_ENDED &&
               s->state != SLOT_DROPPING) {
        s->mounts = fd_close(s->mounts); /* still open if the slot was DIRTY */
        s->state = SLOT_EMPTY;
    }
    sandbox_agent_slot_free(s->l);
}

/* Handles the cgroup v1 event that the slot's memory limit was hit. The kernel kills only one
 * process, but we end the whole run. */
void sandbox_slot_on_oom(struct slot *s)
{
    uint64_t count;
    if (read(s->oom.fd, &count, sizeof(count)) < 0) {
        return; /* the event belonged to a cgroup that no longer exists */
    }
    if (sandbox_memory_common_oom(s->l)) {
        return;
    }
    if (s->state == SLOT_RUNNING || s->state == SLOT_SETUP || s->state == SLOT_ADOPTED) {
        (void)sandbox_slot_order(s, INIT_OOM);
    }
}

/* ---- the sandbox's own reports ---- */

/* Exempts init from the OOM killer, so that it can record an OOM kill. Until now it had the job's
 * score, for the job to inherit. If the host forbids this (no CAP_SYS_RESOURCE), we do not try
 * again, and the launcher writes the record of a killed init. */
static void slot_spare_init(struct slot *s)
{
    char path[48];
    if (s->l->cannot_spare) {
        return;
    }
    snprintf(path, sizeof(path), "/proc/%lld/oom_score_adj", (long long)s->file.pid);
    int rc = sys_write_text(AT_FDCWD, path, "-1000");
    s->l->cannot_spare = rc == -EACCES || rc == -EPERM;
}

static void slot_started(struct slot *s, const struct slot_report *r)
{
    s->file.started_wall_us = r->wall_us;
    s->file.setup_us = r->setup_us;
    sandbox_slot_report_started(s, false);
    if (s->state == SLOT_RUNNING) {
        (void)sandbox_rundir_state_write(s->run_dir, &s->file);
        slot_spare_init(s);
    }
}

/* Handles the sandbox's report that it is built and waits for its run. Takes ownership of fds: the
 * UTS namespace, and the secrets directory or -1. */
static void slot_prepared(struct slot *s, const struct slot_report *r, int fds[2])
{
    s->uts = fd_take(&fds[0]);
    s->secrets = fd_take(&fds[1]);
    s->job_uid = r->uid < IDS_PER_SLOT ? r->uid : IDS_PER_SLOT - 1;
    s->job_gid = r->gid < IDS_PER_SLOT ? r->gid : IDS_PER_SLOT - 1;
    if (s->state == SLOT_PREPARING) {
        s->state = SLOT_READY;
        /* Take the usage baseline now, so that the run is not charged for building the sandbox. */
        (void)slot_note_base(s);
    } else if (s->pend_spec >= 0) {
        slot_start_pending(s);
    }
}

/* Reads the run's totals, completes its exit record and sends ENDED to the agent. `report` is
 * init's report with the record; if it is NULL, the record is read from the run's directory. */
static void slot_report_end(struct slot *s, const struct slot_report *report)
{
    struct sandbox_result r;
    struct sandbox_usage usage = { .base = s->file.base, .peak_was_reset = s->file.peak_was_reset };
    usage.hits = s->out_of_room ? SANDBOX_HIT_ROOM : 0;
    sandbox_nat_refused(s, &usage.refused);
    sandbox_groups_open(s);
    sandbox_groups_read(s, &usage.end);
    sandbox_groups_rest(s);
    if (usage.end.oom_kills > usage.base.oom_kills) {
        sandbox_memory_follow_others(s->l); /* before the run's next attempt is placed */
    }
    s->left_little =
        (usage.end.has & TELEMETRY_HAS_MEMORY) != 0 && usage.end.mem_bytes <= SLOT_LITTLE_BYTES;
    if (report != NULL && sandbox_record_decode(report->record, SANDBOX_RECORD_SIZE, &r) == 0) {
        sandbox_adopt_end_reported(s->l, s, &r, &usage);
    } else {
        sandbox_adopt_end(s->l, s->run_dir, s->run, s->attempt, &usage, false);
    }
    if (s->l->agent_sock.fd < 0) { /* with no agent to store the result, make the record durable */
        AUTO_FD int record = openat(s->run_dir, "exit", O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
        (void)fdatasync(record);
    }
    slot_forget_run(s);
}

static bool another_waits_ready(const struct slot *s)
{
    for (uint32_t i = 0; i < s->l->slots_len; i++) {
        if (s->l->slots[i].state == SLOT_READY) {
            return true;
        }
    }
    return false;
}

/* Handles init's report that the run has ended, and tells the agent. init then waits for permission
 * to exit. If another sandbox is READY, that is deferred, because the teardown would delay the next
 * start in a burst. */
static void slot_ended(struct slot *s, const struct slot_report *report)
{
    slot_report_end(s, report);
    if (!s->outfitted && another_waits_ready(s)) {
        s->l->chores = true;
    } else {
        sandbox_slot_let_go(s);
    }
}

static bool box_take_report(struct slot *s)
{
    struct slot_report r;
    int fd[2] = { -1, -1 }; /* the descriptors that come with the report */
    size_t fds = 0;
    ssize_t n = sys_recv_fds(s->job.fd, &r, sizeof(r), fd, 2, &fds);
    if (n != (ssize_t)sizeof(r)) {
        if (n != -EAGAIN) { /* cleanup follows when init's death is seen */
            (void)epoll_ctl(s->l->epoll, EPOLL_CTL_DEL, s->job.fd, NULL);
        }
        if (n == -EMSGSIZE && (s->state == SLOT_PREPARING || s->pend_spec >= 0)) {
            /* We could not receive the descriptors of the PREPARED report, having no free ones.
             * Kill the sandbox, which would otherwise wait for its run forever. */
            (void)sys_pidfd_signal(s->init.fd, SIGKILL);
        }
        fd_close(fd[0]);
        fd_close(fd[1]);
        return false;
    }
    if (r.kind == REPORT_PREPARED && (s->state == SLOT_PREPARING || s->state == SLOT_SETUP) &&
        fds >= 1 && s->uts < 0) {
        slot_prepared(s, &r, fd);
    } else if (r.kind == REPORT_DOOR && s->state == SLOT_SETUP && fds == 2 && s->door < 0) {
        s->door = fd_take(&fd[0]);
        s->log = fd_take(&fd[1]);
    } else if (r.kind == REPORT_PORT && s->state == SLOT_SETUP && fds == 1 &&
               s->ports_len < SANDBOX_PORTS_MAX) {
        s->ports[s->ports_len++] = fd_take(&fd[0]);
    } else if ((r.kind == REPORT_STARTED || r.kind == REPORT_ENDED) && s->state == SLOT_SETUP &&
               s->cloned) {
        fd_close(s->mounts);
        s->mounts = fd_take(&fd[0]);
        s->state = r.kind == REPORT_STARTED ? SLOT_RUNNING : SLOT_ENDED;
        slot_started(s, &r);
        if (s->state == SLOT_ENDED) {
            slot_ended(s, &r);
        }
    } else if (r.kind == REPORT_ENDED && s->state == SLOT_RUNNING) {
        s->state = SLOT_ENDED;
        slot_ended(s, &r);
    }
    fd_close(fd[0]);
    fd_close(fd[1]);
    return true;
}

void sandbox_slot_on_box(struct slot *s)
{
    sandbox_slot_on_sock(s); /* handle the spawner's CLONED before the sandbox's reports */
    while (s->cloned && s->job.fd >= 0 && box_take_report(s)) {
    }
}

/* ---- the end of a sandbox ---- */

/* Hands an ended sandbox's mount namespace to the spawner, and then sends it the request `then`,
 * which makes it close the namespace. Our own descriptor is closed in between, because the last
 * close blocks: the kernel waits twice for all CPUs, then frees the run's files. */
static void slot_pass_mounts(struct slot *s, enum spawn_kind then)
{
    struct spawn_request r = { .kind = SPAWN_HOLD };
    int rc = s->mounts >= 0 ? sys_send_fds(s->sock.fd, &r, sizeof(r), &s->mounts, 1) : 0;
    s->mounts = fd_close(s->mounts);
    r.kind = then;
    if (rc < 0 || sys_send_fds(s->sock.fd, &r, sizeof(r), NULL, 0) < 0) {
        (void)sys_pidfd_signal(s->spawner.fd, SIGKILL);
    }
}

void sandbox_slot_clean(struct slot *s)
{
    REQUIRE(s->state == SLOT_DIRTY);
    s->state = SLOT_CLEANING;
    slot_pass_mounts(s, SPAWN_CLEAN);
}

bool sandbox_slot_skip_cleaning(struct slot *s)
{
    REQUIRE(s->state == SLOT_DIRTY);
    if (s->outfitted || !s->left_little) {
        return false;
    }
    s->state = SLOT_FREE;
    s->free_since_ms = sys_mono_ms();
    return true;
}

void sandbox_slot_drop_mounts(struct slot *s)
{
    if (s->mounts >= 0) {
        slot_pass_mounts(s, SPAWN_DROP);
    }
}

/* Makes the init of an ENDED slot exit. Closing its socket is not enough, because a helper process
 * forked meanwhile may hold it open. So init is also killed. */
void sandbox_slot_let_go(struct slot *s)
{
    REQUIRE(s->state == SLOT_ENDED);
    sandbox_launcher_unwatch(s->l, &s->job);
    if (s->init.fd >= 0) {
        (void)sys_pidfd_signal(s->init.fd, SIGKILL);
    }
}

bool sandbox_slot_is_going(const struct launcher *l)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (l->slots[i].state == SLOT_ENDED) {
            return true;
        }
    }
    return false;
}

bool sandbox_slot_chore(struct launcher *l)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (l->slots[i].state == SLOT_ENDED && l->slots[i].job.fd >= 0) {
            sandbox_slot_let_go(&l->slots[i]);
            return true;
        }
    }
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (l->slots[i].state == SLOT_DIRTY) {
            sandbox_slot_clean(&l->slots[i]);
            return true;
        }
    }
    return false;
}

bool sandbox_slot_chore_base(struct launcher *l)
{
    for (uint32_t i = 0; i < l->slots_len && l->cg.version != 2; i++) {
        if (l->slots[i].state == SLOT_FREE && !l->slots[i].based) {
            sandbox_groups_base(&l->slots[i]);
            return true;
        }
    }
    return false;
}

/* Frees the slot of a prepared sandbox whose init has died, because we dropped the sandbox or
 * because its build failed. */
static void slot_box_gone(struct slot *s)
{
    struct sandbox_result r;
    if (s->state != SLOT_DROPPING && s->key != NULL) {
        bool said = sandbox_rundir_record_read(s->home.dir, &r) == 0;
        log_debug("slot %u: cannot prepare a sandbox in advance: %s", s->box.slot,
                  said ? r.text : "its init ended");
        s->key->bad_until_ms = sys_mono_ms() + POOL_BAD_MS;
    }
    slot_unbox(s);
    if (s->spawner_pid == 0) {
        s->state = SLOT_EMPTY;
        sandbox_agent_slot_free(s->l);
    } else if (s->outfitted) {
        s->state = SLOT_DIRTY;
        sandbox_slot_clean(s);
    } else {
        slot_set_free(s);
    }
}

/* Handles the exit of the slot's init, and so of everything in the sandbox. Reports the run's end
 * unless init did so itself, and moves the slot on towards its next run. */
void sandbox_slot_on_init(struct slot *s)
{
    struct launcher *l = s->l;
    siginfo_t si;
    bool adopted = s->state == SLOT_ADOPTED;
    if (!adopted) {
        sandbox_slot_on_box(s); /* a queued STARTED report must be handled before the end */
    }
    (void)waitid(P_PIDFD, (id_t)s->init.fd, &si, WEXITED | WNOHANG); /* ECHILD when adopted */
    if (s->state == SLOT_PREPARING || s->state == SLOT_READY || s->state == SLOT_DROPPING) {
        slot_box_gone(s);
        return;
    }
    if (s->state != SLOT_ENDED) {
        sandbox_slot_order_record(s);
        slot_report_end(s, NULL);
    }
    slot_forget_init(s);
    sandbox_groups_done(s);
    if (adopted) {
        telemetry_fds_close(&s->fds);
        sandbox_cgroup_close(&s->dirs);
    }
    if (adopted || s->spawner_pid == 0) {
        s->mounts = fd_close(s->mounts);
        s->state = SLOT_EMPTY;
        sandbox_agent_slot_free(l);
    } else {
        s->state = SLOT_DIRTY;
        /* Clean a run with a disk, mounts or devices at once: the next run may be waiting for its
         * disk space. */
        if (s->outfitted) {
            sandbox_slot_clean(s);
        }
        sandbox_agent_slot_free(l);
    }
    l->chores = true;
}
