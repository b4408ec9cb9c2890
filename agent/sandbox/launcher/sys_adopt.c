/*
 * Adopts the runs of an earlier launcher, and reports how runs ended. A run's directory has all
 * that is needed: the state file `sandbox` identifies its init, and `exit` says how it ended. An
 * adopted init is not our child (waitid would give ECHILD), so we watch its pidfd and then read its
 * record.
 */
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "agent/sandbox/network/sys_nat.h"
#include "common/log.h"

/* Did the run end for lack of memory, although init did not know? cgroup v1 kills one process only.
 * A script may go on without that process and exit with any code, even 0, before the launcher's
 * order INIT_OOM arrives. */
static bool ran_out_of_memory(const struct sandbox_result *r, const struct sandbox_usage *usage)
{
    const bool counted = (usage->base.has & usage->end.has & TELEMETRY_HAS_OOM) != 0 &&
                         usage->end.oom_kills > usage->base.oom_kills;
    const bool killed = r->reason == SANDBOX_LOST ||
                        (r->reason == SANDBOX_SIGNAL && r->signal == 9) ||
                        (r->reason == SANDBOX_EXIT && r->exit_code == 137);

    return killed ? counted || (usage->hits & SANDBOX_HIT_ROOM) != 0
                  : counted && (r->reason == SANDBOX_EXIT || r->reason == SANDBOX_SIGNAL);
}

/* Completes init's exit record, or makes one up if it could not be read (rc < 0). `shutdown`: the
 * machine may have been going down, which also stops the servers that a job uses. Returns true if
 * *r needs rewriting. */
static bool complete(struct sandbox_result *r, int rc, const struct sandbox_usage *usage,
                     const struct sandbox_state *state, bool shutdown)
{
    bool changed = false;
    if (rc < 0) {
        *r = (struct sandbox_result){ .reason = SANDBOX_LOST,
                                      .exit_code = 137,
                                      .signal = 9,
                                      .started_wall_us = state->started_wall_us,
                                      .ended_wall_us = sys_wall_us(),
                                      .setup_us = state->setup_us };
        snprintf(r->text, sizeof(r->text),
                 "the sandbox's init process ended without recording an exit status");
        changed = true;
    }
    if (ran_out_of_memory(r, usage)) {
        r->reason = SANDBOX_OOM;
        changed = true;
    }
    if (r->reason == SANDBOX_OOM && (changed || r->text[0] == '\0')) {
        r->exit_code = 137;
        r->signal = 9;
        snprintf(r->text, sizeof(r->text), "used more memory than its limit");
        changed = true;
    }
    if (shutdown && r->exit_code != 0 &&
        (r->reason == SANDBOX_EXIT || r->reason == SANDBOX_SIGNAL)) {
        r->reason = SANDBOX_LOST;
        r->signal = SIGTERM; /* tells the agent to retry without charging the attempt */
        snprintf(r->text, sizeof(r->text), "the machine was shut down");
        changed = true;
    }
    r->hits |= usage->hits;
    /* Adding that text does not set `changed`, because it is redone for every report. */
    sandbox_hits_say(r);
    return changed;
}

/* Gives a large output to the agent's user, so that the agent can link it as another run's payload.
 * The launcher never reads these files. If this fails, the agent copies the output. */
static void hand_over_output(const struct launcher *l, int run_dir, const struct sandbox_result *r)
{
    enum { COPIED_MAX = 32 * 1024 };
    if (r->stdout_kept > COPIED_MAX &&
        fchownat(run_dir, "stdout", l->agent_uid, (gid_t)-1, AT_SYMLINK_NOFOLLOW) < 0) {
        log_debug("cannot give a run's output to the agent: %s", err_name(-errno));
    }
    if (r->files_bytes > COPIED_MAX &&
        fchownat(run_dir, "files", l->agent_uid, (gid_t)-1, AT_SYMLINK_NOFOLLOW) < 0) {
        log_debug("cannot give a run's files to the agent: %s", err_name(-errno));
    }
}

static void report_ended(struct launcher *l, struct ulid run, uint32_t attempt,
                         const struct sandbox_result *r, const struct sandbox_usage *usage,
                         bool adopted)
{
    struct sandbox_msg m = { .type = SANDBOX_MSG_ENDED,
                             .run = run,
                             .attempt = attempt,
                             .value = adopted ? 1 : 0,
                             .base = usage->base,
                             .end = usage->end };
    m.number[SANDBOX_N_PEAK_RESET] = usage->peak_was_reset ? 1 : 0;
    m.number[SANDBOX_N_RDT] = sandbox_resctrl_free(l);
    m.number[SANDBOX_N_REFUSED] = usage->refused.count;
    m.number[SANDBOX_N_REFUSED_WHY] = usage->refused.why;
    sandbox_text(m.text, usage->refused.first);
    sandbox_record_encode(r, m.record);
    sandbox_agent_send(l, &m, NULL, 0);
}

/* Returns the enum sandbox_hit bits of the limits that an ended run hit, from its slot's cgroups.
 * Valid only if no later run has used those cgroups. */
static uint8_t hits_of(const struct launcher *l, const struct sandbox_state *state)
{
    struct cgroup_dirs groups;

    if (strcmp(state->boot_id, l->boot_id) != 0 || state->slot >= SANDBOX_SLOTS_MAX) {
        return 0;
    }
    sandbox_cgroup_open_existing(&l->cg, state->slot, &groups);
    uint8_t hits = sandbox_groups_hits(state, &groups);
    sandbox_cgroup_close(&groups);
    return hits;
}

void sandbox_adopt_end(struct launcher *l, int run_dir, struct ulid run, uint32_t attempt,
                       const struct sandbox_usage *usage, bool adopted)
{
    struct sandbox_result r;
    struct sandbox_state state = { .pid = 0 };
    struct sandbox_usage kept = *usage;
    (void)sandbox_rundir_state_read(run_dir, &state);
    int rc = sandbox_rundir_record_read(run_dir, &r);
    /* A job never starts before its state file has init's pid, so without a pid it has not begun.
     * That proves nothing after a reboot, when the file may be out of date. */
    if (rc < 0 && adopted && state.pid == 0 && strcmp(state.boot_id, l->boot_id) == 0) {
        r = sandbox_result_not_begun(sys_wall_us());
        (void)sandbox_rundir_record_write(run_dir, &r);
        rc = 0;
    }
    /* Prefer the usage file that a launcher wrote when the run ended. Without that file, no
     * launcher saw the run end. If such a run is from an earlier boot, its failure is taken to
     * have been caused by the machine's shutdown. */
    bool unseen = sandbox_rundir_usage_read(run_dir, &kept) < 0;
    bool shutdown = unseen && strcmp(state.boot_id, l->boot_id) != 0;
    if (unseen) {
        kept = *usage;
        kept.hits |= hits_of(l, &state);
        (void)sandbox_rundir_usage_write(run_dir, &kept);
    }
    if (complete(&r, rc, &kept, &state, shutdown)) {
        (void)sandbox_rundir_record_write(run_dir, &r);
    }
    hand_over_output(l, run_dir, &r);
    report_ended(l, run, attempt, &r, &kept, adopted);
}

void sandbox_adopt_end_reported(struct launcher *l, const struct slot *s, struct sandbox_result *r,
                                const struct sandbox_usage *usage)
{
    struct sandbox_usage kept = *usage;
    kept.hits |= r->exit_code != 0 ? sandbox_groups_hits(&s->file, &s->dirs) : 0;
    if (complete(r, 0, &kept, &s->file, false)) {
        (void)sandbox_rundir_record_write(s->run_dir, r);
    }
    hand_over_output(l, s->run_dir, r);
    report_ended(l, s->run, s->attempt, r, &kept, false);
    (void)sandbox_rundir_usage_write(s->run_dir, &kept); /* for a restarted agent */
}

/* ---- at start ---- */

/* cgroup v1: watches an adopted run for OOM kills. At the memory limit the kernel kills only one
 * process, so if its counter shows such a kill while no launcher was running, this ends the whole
 * run now. */
static void adopt_oom(struct slot *s)
{
    struct telemetry_reading now;
    sandbox_slot_watch_oom(s);
    if (s->oom.fd >= 0 && telemetry_read(&s->fds, TELEMETRY_ALL, &now) == 0 &&
        now.oom_kills > s->file.base.oom_kills) {
        (void)sandbox_slot_order(s, INIT_OOM);
    }
}

/* Adopts the run into its slot if its init is still alive. Returns false if it was not adopted. */
static bool adopt_live(struct launcher *l, int dir, const struct sandbox_state *state,
                       struct ulid run, uint32_t attempt)
{
    if (state->pid == 0 || strcmp(state->boot_id, l->boot_id) != 0) {
        return false;
    }
    int pidfd = sys_pidfd_open_started((pid_t)state->pid, state->start_ticks);
    if (pidfd < 0) {
        return false;
    }
    const bool worker = faccessat(dir, SANDBOX_DOOR_FILE, F_OK, AT_SYMLINK_NOFOLLOW) == 0;
    if (state->slot < l->slots_max) {
        sandbox_launcher_add_slots(l, state->slot + 1);
    }
    if (state->slot >= l->slots_len || worker != sandbox_launcher_is_worker_slot(l, state->slot) ||
        l->slots[state->slot].state != SLOT_EMPTY) {
        log_warn("cannot resume control of the run in slot %u after the restart (was "
                 "node.slots changed?); killing it",
                 state->slot);
        (void)sys_pidfd_signal(pidfd, SIGKILL);
        fd_close(pidfd);
        return false;
    }
    struct slot *s = &l->slots[state->slot];
    struct telemetry_dirs dirs;
    s->run_dir = fd_dup(dir, 3);
    s->run = run;
    s->attempt = attempt;
    s->file = *state;
    sandbox_cgroup_open_existing(&l->cg, state->slot, &s->dirs);
    sandbox_cgroup_telemetry(&s->dirs, &dirs);
    (void)telemetry_open(&dirs, &s->fds, NULL);
    sandbox_resctrl_adopt(s);
    if (state->nat) {
        sandbox_nat_adopt(s);
    }
    s->state = SLOT_ADOPTED;
    if (sandbox_launcher_watch(l, &s->init, WATCH_SLOT_INIT, pidfd, s, EPOLLIN) < 0) {
        log_error("slot %u: cannot watch its sandbox for the end of the run", s->box.slot);
    }
    if (worker) {
        sandbox_door_adopt(s);
    } else {
        sandbox_door_adopt_of_run(s);
    }
    sandbox_ports_adopt(s);
    adopt_oom(s);
    return true;
}

/* Saves the usage of a run that ended while no launcher was running. Its cgroups still have the
 * totals. */
static void adopt_totals(struct launcher *l, int dir, const struct sandbox_state *state)
{
    struct sandbox_usage usage = { .base = state->base, .peak_was_reset = state->peak_was_reset };
    struct cgroup_dirs groups;
    struct telemetry_dirs dirs;
    struct telemetry_fds fds;
    if (strcmp(state->boot_id, l->boot_id) != 0 || state->slot >= SANDBOX_SLOTS_MAX) {
        return;
    }
    telemetry_fds_init(&fds);
    sandbox_cgroup_open_existing(&l->cg, state->slot, &groups);
    sandbox_cgroup_telemetry(&groups, &dirs);
    bool any = telemetry_open(&dirs, &fds, NULL) == 0;
    sandbox_resctrl_open(l, state, &fds);
    usage.hits = sandbox_groups_hits(state, &groups);
    if (any && telemetry_read(&fds, TELEMETRY_ALL, &usage.end) == 0) {
        (void)sandbox_rundir_usage_write(dir, &usage);
    }
    telemetry_fds_close(&fds);
    sandbox_cgroup_close(&groups);
}

static void adopt_one(struct launcher *l, const char *name)
{
    struct ulid run;
    uint32_t attempt;
    struct sandbox_state state;
    struct sandbox_usage usage;
    AUTO_FD int dir = openat(l->runs, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (dir < 0 || sandbox_dir_parse(str_of(name), &run, &attempt) < 0 ||
        sandbox_slot_find(l, run, attempt) != NULL || sandbox_rundir_state_read(dir, &state) < 0) {
        return;
    }
    if (adopt_live(l, dir, &state, run, attempt)) {
        log_info("run '%s' has survived the restart, and continues in slot %u", name, state.slot);
    } else if (sandbox_rundir_usage_read(dir, &usage) < 0) {
        adopt_totals(l, dir, &state);
    }
}

/* Kills all processes in the cgroups of slots that were not adopted. They are leftovers of ended
 * runs, or sandboxes whose launcher died between the clone and writing the state file. */
static void sweep_groups(struct launcher *l)
{
    for (uint32_t i = 0; i < l->slots_max; i++) {
        struct cgroup_dirs groups;
        if (i < l->slots_len && l->slots[i].state == SLOT_ADOPTED) {
            continue;
        }
        sandbox_cgroup_open_existing(&l->cg, i, &groups);
        unsigned n = sandbox_cgroup_kill(&l->cg, &groups, 0);
        if (n > 0) {
            log_warn("slot %u: killed %u processes left over from before the agent's restart", i,
                     n);
        }
        sandbox_cgroup_close(&groups);
    }
    sandbox_cgroup_sweep(&l->cg, l->slots_max);
}

void sandbox_adopt_at_start(struct launcher *l)
{
    sandbox_recent_each(l, adopt_one);
    sweep_groups(l);
}

/* ---- responding to the agent's ADOPT request ---- */

/* Reports the end of the run in directory `name`. The name comes from the agent, so it is
 * validated. */
static void report_named(struct launcher *l, const char *name)
{
    struct ulid run;
    uint32_t attempt;
    struct sandbox_usage usage = { .peak_was_reset = false };
    if (sandbox_dir_parse(str_of(name), &run, &attempt) < 0 ||
        sandbox_slot_find(l, run, attempt) != NULL) {
        return;
    }
    AUTO_FD int dir = openat(l->runs, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (dir >= 0) {
        sandbox_adopt_end(l, dir, run, attempt, &usage, true);
    }
}

void sandbox_adopt_stop(struct launcher *l)
{
    if (l->adopt.asked) {
        fd_close(l->adopt.names);
    }
    memset(&l->adopt, 0, sizeof(l->adopt));
}

void sandbox_adopt_begin(struct launcher *l, int names)
{
    sandbox_adopt_stop(l);
    l->adopt.asked = true;
    l->adopt.names = names;
    sandbox_adopt_continue(l);
}

/* Sends the next messages of the response to ADOPT, while the agent's socket accepts them. Reports
 * live runs before ended ones, because an ended attempt may have a later, live attempt. */
void sandbox_adopt_continue(struct launcher *l)
{
    char name[SANDBOX_DIR_CAP + 1] = "";
    while (l->adopt.asked && sandbox_agent_send_room(l)) {
        if (l->adopt.slot < l->slots_len) {
            struct slot *s = &l->slots[l->adopt.slot++];
            if (s->state != SLOT_SETUP && sandbox_slot_find(l, s->run, s->attempt) == s) {
                sandbox_slot_report_started(s, true);
            }
        } else if (l->adopt.at < SANDBOX_KEEP_MAX &&
                   sys_pread_full(l->adopt.names, name, SANDBOX_DIR_CAP, l->adopt.at) > 0) {
            l->adopt.at += SANDBOX_DIR_CAP;
            report_named(l, name);
        } else {
            struct sandbox_msg m = { .type = SANDBOX_MSG_ADOPTED };
            sandbox_adopt_stop(l);
            sandbox_agent_send(l, &m, NULL, 0);
        }
    }
}
