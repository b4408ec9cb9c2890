/*
 * The set-up process, which then becomes pid 1. It builds the sandbox as root, drops its
 * privileges, and clones the job's first process (sys_job.c). From then on it only copies output,
 * reaps children, enforces the deadlines and writes the exit record. Once the job runs, the
 * launcher and the agent may be killed and restarted without affecting it. Before that, the sandbox
 * ends with its launcher, because the job's process sees end of file on the socket.
 */
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sys_data.h"
#include "common/insist.h"
#include "common/sys/sys_proc.h"

enum { PIPE_BYTES = 1 << 20, OOM_GRACE_US = 50000, JOB_STACK = 128 * 1024 };

/* init reports STARTED to the launcher this long after the job's exec, so that a very short run
 * needs only one message. */
enum { REPORT_AFTER_US = 1000 };

enum { PROGRESS_US = 1000000 };

/* The longest time between two checks of the lease. A lease runs on while the machine is suspended,
 * but the timeout of poll() does not. */
enum { LEASE_CHECK_MS = 1000 };

struct init {
    struct sandbox_job *job;
    struct pump pump;
    struct sandbox_result result;
    int signals;          /* signalfd */
    int mounts;           /* our mount namespace, to send to the launcher; or -1 */
    int upper;            /* the overlay's upper directory, if the result is a layer; or -1 */
    pid_t child;          /* the job's first process; 0: reaped */
    bool alone;           /* no other process is left in the sandbox */
    bool rest;            /* waiting for the remaining processes to end within the grace period */
    int status;           /* the wait status of `child` */
    uint64_t report_us;   /* when to report STARTED; 0: already reported */
    uint64_t progress_us; /* when to read the job's progress file next; 0: never */
    uint64_t disk_us;     /* when the run's disk is sampled next; 0: never */
    uint64_t deadline_us; /* 0: none */
    uint64_t kill_us;     /* when SIGKILL follows the stop signal; 0: not stopping */
    uint64_t all_us;      /* when all remaining processes get the stop signal; 0: not pending */
    bool is_shutdown;     /* SIGTERM has come from outside the sandbox */
    struct sandbox_lease lease;
    bool is_stopped_for_lease; /* `why` is SANDBOX_LOST because the lease has expired */
    enum sandbox_reason why;   /* why init ended the job; 0: it ended by itself */
    /* The key that the seccomp filter demands (sys_keyed.h). The job's process erases it in the
     * memory that we share. init needs it to look at the job, and to enter the job's user namespace
     * for its results. */
    uint64_t filter_key;
    bool has_cut_work; /* the job's process succeeded, and another was killed at work */
};

/* Sends a STARTED or ENDED report. Whichever comes first carries the mount namespace. */
static void init_report(struct init *in, struct slot_report *r)
{
    r->setup_us = in->result.setup_us;
    r->wall_us = in->result.started_wall_us;
    (void)sys_send_fds(in->job->fd[SPAWN_FD_SOCK], r, sizeof(*r), &in->mounts,
                       in->mounts >= 0 ? 1 : 0);
    in->mounts = fd_close(in->mounts);
    in->report_us = 0;
}

static void init_report_started(struct init *in)
{
    struct slot_report r = { .kind = REPORT_STARTED };
    init_report(in, &r);
}

static void write_record(const struct init *in, uint8_t record[SANDBOX_RECORD_SIZE])
{
    int fd = in->job->fd[SPAWN_FD_EXIT];
    sandbox_record_encode(&in->result, record);
    (void)sys_pwrite_full(fd, record, SANDBOX_RECORD_SIZE, 0); /* not synced here, to save time */
}

/* Writes an exit record which says that the set-up or the exec failed, and exits. */
static void init_fail(struct init *in, int exit_code, const char *text)
{
    uint8_t record[SANDBOX_RECORD_SIZE];
    in->result.reason = SANDBOX_SETUP;
    in->result.exit_code = exit_code;
    in->result.ended_wall_us = sys_wall_us();
    in->result.ended_mono_us = sys_mono_us();
    sandbox_text(in->result.text, text);
    write_record(in, record);
    _exit(0);
}

/* ---- set-up ---- */

/* Opens the files that the job's process writes or reads once the run is known. They are all in
 * directories that we created, so the image cannot redirect the paths. */
static int open_own_files(struct sandbox_job *job, struct err *e)
{
    const int flags = O_CLOEXEC | O_NOFOLLOW | O_NOCTTY;
    struct {
        const char *path;
        int flags;
        int *fd;
    } files[] = {
        { "/dev/null", O_RDWR, &job->null_fd },
        { "/etc/hostname", O_WRONLY, &job->hostname_fd },
        { "/etc/hosts", O_WRONLY, &job->hosts_fd },
        { "/run/agent/retry-after", O_RDONLY, &job->retry_fd },
        { "/run/agent/payload", O_RDONLY, &job->payload_in },
        { "/run/agent/payload", O_WRONLY, &job->payload_out },
    };
    size_t n = ARRAY_LEN(files) - (job->request.payload_layer != 0 ? 1 : 0);
    job->payload_out = job->secrets_fd = -1;
    if (job->spec.secrets) {
        job->secrets_fd = open("/run/agent/secrets", O_RDONLY | O_DIRECTORY | flags);
        if (job->secrets_fd < 0) {
            return err_set(e, -errno, "cannot open the sandbox's directory for secrets");
        }
    }
    for (size_t i = 0; i < n; i++) {
        *files[i].fd = open(files[i].path, files[i].flags | flags);
        if (*files[i].fd < 0) {
            return err_set(e, -errno, "cannot open '%s' in the sandbox", files[i].path);
        }
    }
    return 0;
}

/* Creates an output pipe. Its mode is 0666, so that any user in the sandbox can reopen
 * /dev/stdout. */
static int open_pipe(int fds[2], struct err *e)
{
    int rc = fd_pipe(fds);
    if (rc < 0 || fchmod(fds[1], 0666) < 0) {
        return err_set(e, rc < 0 ? rc : -errno, "cannot create a pipe for a run's sandbox");
    }
    (void)fcntl(fds[1], F_SETPIPE_SZ, PIPE_BYTES); /* a smaller pipe is only slower */
    return fd_set_nonblock(fds[0], 1);
}

/* Builds the root file system and enters it. in->upper lies outside of that root. The job's process
 * closes it before it resolves any path of the image or the document. */
static int mount_root(struct init *in, struct err *e)
{
    const bool makes_layer = sandbox_spec_makes_layer(&in->job->spec);
    AUTO_FD int slot = makes_layer ? open(".", O_PATH | O_DIRECTORY | O_CLOEXEC) : -1;
    const int rc = sandbox_mount_apply(in->job->box, &in->job->plan, e);

    in->upper = -1;
    if (rc != 0 || !makes_layer) {
        return rc;
    }
    in->upper = openat(slot, "u/d", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return in->upper >= 0 ? 0 : err_set(e, -errno, "cannot open the run's writable layer");
}

static int init_build(struct init *in, struct err *e)
{
    struct sandbox_job *job = in->job;
    if (sandbox_keyed_unshare(CLONE_NEWCGROUP) < 0) {
        return err_set(e, -errno, "cannot create a cgroup namespace for a run's sandbox");
    }
    /* Init inherits the spawner's network namespace: the host's on a rootless node, and otherwise
     * the slot's. It switches if the run wants the other namespace. */
    if (job->box->is_rootless && job->spec.limits.network != SANDBOX_NETWORK_HOST &&
        sandbox_keyed_setns(job->box->netns, CLONE_NEWNET) < 0) {
        return err_set(e, -errno, "cannot enter the sandbox's network namespace");
    }
    if (!job->box->is_rootless && job->spec.limits.network == SANDBOX_NETWORK_HOST &&
        (job->box->host_netns < 0 || sandbox_keyed_setns(job->box->host_netns, CLONE_NEWNET) < 0)) {
        return err_say(e, -EPERM, "this node does not allow the host's network to jobs");
    }
    if (job->spec.limits.network == SANDBOX_NETWORK_NAT &&
        (job->fd[SPAWN_FD_NET] < 0 ||
         sandbox_keyed_setns(job->fd[SPAWN_FD_NET], CLONE_NEWNET) < 0)) {
        return err_set(e, -errno, "cannot enter the run's network namespace");
    }
    job->empty_fd = job->spec.process_one ? sandbox_mount_empty() : -1;
    if (job->spec.process_one && job->empty_fd < 0) {
        return err_set(e, job->empty_fd, "cannot open the sandbox's empty directory");
    }
    int rc = job->attachments != NULL && job->attachments->has_dev
                 ? sandbox_mount_own_dev(job->box, e)
                 : 0;
    rc = rc == 0 ? mount_root(in, e) : rc;
    if (rc == 0) {
        rc = open_own_files(job, e);
    }
    if (rc == 0 && job->attachments != NULL) {
        rc = sandbox_attachments_attach(job, e);
        in->result.caches = (uint8_t)job->attachments->caches;
        job->attachments = sandbox_attachments_free(job->attachments);
    }
    if (rc == 0) {
        rc = open_pipe(job->out_pipe, e);
    }
    if (rc == 0) {
        rc = open_pipe(job->err_pipe, e);
    }
    if (rc == 0 && (rc = fd_pipe(job->exec_pipe)) < 0) {
        err_set(e, rc, "cannot create a pipe for a run's sandbox");
    }
    if (rc == 0 && job->spec.door == SANDBOX_DOOR_TERMINAL) {
        rc = sandbox_terminal_open(job, e);
    }
    rc = rc == 0 ? sandbox_ports_open(job, e) : rc;
    return rc == 0 && job->spec.door != SANDBOX_NO_DOOR ? sandbox_door_open(job, e) : rc;
}

/* Sets up what the job's process inherits but would lack the privileges to set: its OOM score (the
 * launcher later lowers init's own again), a session keyring, and the limit of locked memory. */
static void init_bequeath(const struct init *in)
{
    char score[16];
    snprintf(score, sizeof(score), "%d", in->job->box->job_oom_score);
    (void)sys_write_text(AT_FDCWD, "/proc/self/oom_score_adj", score);
    (void)sandbox_keyed_new_keyring();
    sandbox_rlimit_memlock(&in->job->spec);
}

/* Switches the caller to user and group `id` and drops all capabilities. init does so with an id
 * that no job has, and stays outside the job's user namespace, so no job process has any rights
 * over it. That id owns the namespace, so init has full rights over the job. */
int sandbox_init_confine(uint32_t id, struct err *e)
{
    if (setgroups(0, NULL) < 0 || setresgid(id, id, id) < 0 || setresuid(id, id, id) < 0 ||
        prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) < 0) {
        return err_set(e, -errno,
                       "cannot switch the sandbox's init process to its unprivileged user");
    }
    return sandbox_caps_drop_all(e);
}

static bool has_results(const struct init *in)
{
    return in->job->fd[SPAWN_FD_FILES] >= 0;
}

/* Drops init's privileges when the job is process 1. Such a job was cloned as root, in order to
 * mount its own /proc. It shares our memory, so we take turns: it drops its privileges, then init
 * does, then the job continues. */
static int init_take_turns(struct init *in, struct err *e)
{
    struct sandbox_job *job = in->job;
    char c = 0;
    (void)close(job->turn[1]); /* not set to -1: the job's process shares this memory */
    (void)close(job->empty_fd);
    /* Wait for our turn. On end of file the job's process has failed, and reports that in
     * exec_pipe. */
    (void)!read(job->turn[0], &c, 1);
    int rc = sandbox_init_confine(job->box->init_id, e);
    if (rc == 0) {
        (void)send(job->turn[0], &c, 1, MSG_NOSIGNAL);
    }
    (void)close(job->turn[0]);
    return rc;
}

/* Reads the job's progress and response files once, as a warm-up in a sandbox that is built ahead.
 * At the end of the run, when latency matters, the overlay has then cached both names and this code
 * is paged in. */
static void init_rehearse(const struct init *in)
{
    sandbox_note_take(in->job->fd[SPAWN_FD_EXIT], SANDBOX_NOTE_PROGRESS);
    sandbox_note_take(in->job->fd[SPAWN_FD_EXIT], SANDBOX_NOTE_RESPONSE);
}

/* Clones the job's process, which shares init's memory until its exec. */
static int init_clone(struct init *in, struct err *e)
{
    static char stack[JOB_STACK] __attribute__((aligned(64)));
    struct sandbox_job *job = in->job;
    const bool one = job->spec.process_one;
    if (one && socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, job->turn) < 0) {
        return err_set(e, -errno, "cannot create a socket pair for a run's sandbox");
    }
    if (one && sandbox_keyed_unshare(CLONE_NEWPID) < 0) {
        return err_set(e, -errno, "cannot create the job's pid namespace");
    }
    int rc = one ? 0 : sandbox_init_confine(job->box->init_id, e);
    if (rc < 0) {
        return rc;
    }
    if (!one && job->request.ahead != 0) {
        init_rehearse(in);
    }
    in->filter_key = sandbox_seccomp_key();
    in->child = clone(sandbox_job_main, stack + sizeof(stack), CLONE_VM | SIGCHLD, job);
    if (in->child < 0) {
        return err_set(e, -errno, "cannot create the job's process");
    }
    if (one && (rc = init_take_turns(in, e)) < 0) {
        return rc;
    }
    int *const theirs[] = { &job->out_pipe[1], &job->err_pipe[1], &job->exec_pipe[1],
                            &job->hostname_fd, &job->hosts_fd,    &job->payload_in,
                            &job->payload_out, &job->uts,         &job->secrets_fd,
                            &job->in_pipe[0] };
    if (!has_results(in)) {
        (void)close(job->box->userns);
    }
    for (size_t i = 0; i < ARRAY_LEN(theirs); i++) {
        if (*theirs[i] >= 0) {
            (void)close(*theirs[i]); /* not set to -1: the job's process shares this memory */
        }
    }
    return prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0
               ? err_set(e, -errno, "cannot forbid new privileges in the sandbox (prctl)")
               : 0;
}

/* Waits until the job's exec has succeeded (end of file) or an error is reported. Until then the
 * job's process uses our memory, so init must do nothing else. */
static void init_await_exec(struct init *in)
{
    struct job_error report;
    ssize_t n = sys_read_full(in->job->exec_pipe[0], &report, sizeof(report));
    fd_close(in->job->exec_pipe[0]);
    if (n == 0) {
        sandbox_secrets_forget(&in->job->secret_env);
        sandbox_seccomp_set_key(in->filter_key);
        return;
    }
    if (n != (ssize_t)sizeof(report)) {
        init_fail(in, 125, "the sandbox's set-up was interrupted");
    }
    /* The launcher closed the socket without sending a run. Write an exit record anyway, because it
     * may have given the sandbox's directory to a run by now. */
    if (report.exit_code == 0) {
        uint8_t record[SANDBOX_RECORD_SIZE];
        in->result = sandbox_result_not_begun(sys_wall_us());
        write_record(in, record);
        _exit(0);
    }
    report.text[sizeof(report.text) - 1] = '\0';
    init_fail(in, report.exit_code, report.text);
}

static void init_started(struct init *in)
{
    uint64_t at = in->job->exec_mono_us;
    in->result.started_mono_us = at;
    in->result.started_wall_us = in->job->exec_wall_us;
    in->result.setup_us = at - in->job->start.arrival_us;
    in->report_us = at + REPORT_AFTER_US;
    in->lease = in->job->start.lease;
    /* A worker's progress file is not polled, so an idle worker's init wakes only to guard its
     * disk. */
    in->progress_us = !sandbox_door_is_workers(in->job->spec.door) ? at + PROGRESS_US / 4 : 0;
    in->disk_us = in->job->spec.guards_disk || in->progress_us != 0 ? at : 0;
    if (in->job->spec.limits.timeout_ms != 0) {
        in->deadline_us = at + in->job->spec.limits.timeout_ms * 1000;
    }
}

/* ---- pid 1 ---- */

static void job_signal(const struct init *in, int sig)
{
    if (in->child > 0) {
        (void)kill(in->child, sig);
    }
}

/* Sends the stop signal to the job's process, and schedules SIGKILL for all processes after the
 * grace period. A shell may wait for its child, or exit and leave it behind. So the other processes
 * get the stop signal too, when the job's process ends or at half of the grace period. SIGCONT
 * wakes a suspended job so that it can react. */
static void init_stop(struct init *in, enum sandbox_reason why)
{
    if (in->why == 0) {
        in->why = why;
    }
    if (in->kill_us == 0) {
        const uint64_t now = sys_mono_us();
        in->kill_us = now + in->job->spec.limits.grace_ms * 1000;
        in->all_us = now + in->job->spec.limits.grace_ms * 500;
        job_signal(in, in->job->spec.stop_signal);
        job_signal(in, SIGCONT);
    }
}

/* Sends the stop signal to all processes except Lambda extensions. The agent tells the extensions
 * about the shutdown, and they get the whole grace period to finish. */
static void init_stop_all(struct init *in)
{
    const struct sandbox_extensions *x = &in->job->extensions;
    in->all_us = 0;
    (void)kill(x->len != 0 ? -x->command_group : -1, in->job->spec.stop_signal);
    (void)kill(-1, SIGCONT);
}

static void init_kill(struct init *in, enum sandbox_reason why)
{
    if (in->why == 0) {
        in->why = why;
    }
    in->rest = false;
    (void)kill(-1, SIGKILL);
}

/* Handles the launcher's order INIT_OOM by scheduling SIGKILL for all processes. The kernel is
 * about to kill one process and count the kill, so that is given a moment to happen first. */
static void init_out_of_memory(struct init *in)
{
    uint64_t at = sys_mono_us() + OOM_GRACE_US;
    in->why = SANDBOX_OOM;
    in->all_us = 0;
    if (in->kill_us == 0 || in->kill_us > at) {
        in->kill_us = at;
    }
}

/* Decides, once the job's first process has ended, whether to wait for the remaining processes.
 * During a stop, they get the stop signal and the rest of the grace period. */
static void init_child_ended(struct init *in)
{
    const bool stopping = in->kill_us != 0 && sys_mono_us() < in->kill_us;
    in->rest = stopping && !in->alone && in->why != SANDBOX_OOM && in->why != SANDBOX_OUTPUT;
    if (in->rest && in->all_us != 0) {
        init_stop_all(in);
    }
}

/* Reaps all ended children. Every process in the sandbox descends from init, so ECHILD means that
 * init is alone. */
static void init_reap(struct init *in)
{
    int status;
    pid_t pid;
    bool ended = false;
    while ((pid = waitpid(-1, &status, WNOHANG | __WALL)) > 0) {
        if (pid == in->child) {
            in->child = 0;
            in->status = status;
            ended = true;
        } else if (in->why == 0 && in->child > 0 &&
                   sandbox_extensions_ended(&in->job->extensions, pid, status)) {
            init_stop(in, SANDBOX_EXIT);
        }
    }
    in->alone = pid < 0 && errno == ECHILD;
    if (ended) {
        init_child_ended(in);
    }
    in->rest = in->rest && !in->alone;
}

static struct sandbox_lease read_lease_order(uint64_t order)
{
    const uint32_t stop_s = (uint32_t)(order >> INIT_LEASE_STOP_SHIFT);
    return (struct sandbox_lease){ stop_s, stop_s + (uint16_t)(order >> INIT_LEASE_KILL_SHIFT) };
}

static void init_take_signals(struct init *in)
{
    struct signalfd_siginfo si;
    while (read(in->signals, &si, sizeof(si)) == (ssize_t)sizeof(si)) {
        if (si.ssi_signo == SIGTERM && si.ssi_pid == 0) { /* sent from outside the sandbox */
            in->is_shutdown = true;
            init_stop(in, in->why);
        }
        if (si.ssi_signo == SIGIO) {
            sandbox_hits_note_full_cache(in->job, &in->result);
        }
        if ((int)si.ssi_signo != INIT_SIGNAL) {
            continue;
        }
        switch ((uint16_t)si.ssi_int) {
        case INIT_LEASE:
            in->lease = read_lease_order(si.ssi_ptr);
            break;
        case INIT_STOP:
            init_stop(in, SANDBOX_STOPPED);
            break;
        case INIT_OOM:
            init_out_of_memory(in);
            break;
        default:
            break;
        }
    }
}

/* The earlier of two times, where 0 means not set. */
static uint64_t earlier(uint64_t a, uint64_t b)
{
    return a == 0 || (b != 0 && b < a) ? b : a;
}

/* Stops the job if its lease has expired. The grace period, also of a stop that is under way, then
 * ends with the lease, and a later renewal does not take that back. Returns when to check again, or
 * 0 without a lease. */
static uint64_t init_check_lease(struct init *in, uint64_t now_us)
{
    if (in->lease.stop_s == 0) {
        return 0;
    }
    const uint64_t boot_ms = sys_boot_ms();
    if (!sandbox_lease_has_expired(in->lease, boot_ms)) {
        return now_us + 1000 * earlier((uint64_t)in->lease.stop_s * 1000 - boot_ms, LEASE_CHECK_MS);
    }
    const uint64_t kill_ms = (uint64_t)in->lease.kill_s * 1000;
    const uint64_t left_us = kill_ms > boot_ms ? (kill_ms - boot_ms) * 1000 : 0;
    in->lease = SANDBOX_NO_LEASE;
    in->is_stopped_for_lease |= in->why == 0;
    init_stop(in, SANDBOX_LOST);
    in->kill_us = earlier(in->kill_us, now_us + left_us);
    in->all_us = in->all_us != 0 ? earlier(in->all_us, now_us + left_us / 2) : 0;
    return 0;
}

/* Runs the timers that are due. Returns the milliseconds until the next one, or -1 if there is
 * none. */
static int init_timers(struct init *in)
{
    uint64_t now = sys_mono_us();
    if (in->report_us != 0 && now >= in->report_us) {
        init_report_started(in);
    }
    if (in->deadline_us != 0 && now >= in->deadline_us) {
        in->deadline_us = 0;
        init_stop(in, SANDBOX_TIMEOUT);
    }
    const uint64_t lease_us = init_check_lease(in, now);
    if (in->all_us != 0 && now >= in->all_us) {
        init_stop_all(in);
    }
    if (in->kill_us != 0 && now >= in->kill_us) {
        init_kill(in, in->why);
        in->kill_us = now + 1000000; /* repeat, in case a fork escaped the kill */
    }
    if (in->progress_us != 0 && now >= in->progress_us) {
        sandbox_note_take(in->job->fd[SPAWN_FD_EXIT], SANDBOX_NOTE_PROGRESS);
        in->progress_us = now + PROGRESS_US;
        sandbox_hits_check(&in->job->spec, &in->result, false);
    }
    if (in->disk_us != 0 && now >= in->disk_us) {
        in->disk_us = now + sandbox_hits_sample_disk(in->job, &in->result);
        if (in->job->spec.guards_disk && (in->result.hits & ~SANDBOX_HIT_REFUSED) != 0) {
            sandbox_text(in->result.text, SANDBOX_DISK_WAS_FULL);
            init_kill(in, SANDBOX_SIGNAL);
        }
    }
    uint64_t next =
        earlier(earlier(in->kill_us, in->all_us), earlier(in->deadline_us, in->report_us));
    next = earlier(next, earlier(earlier(in->progress_us, in->disk_us), lease_us));
    return next == 0 ? -1 : (int)((next - now + 999) / 1000);
}

enum { OWN_POLLS = 2 };

/* Waits for the n descriptors. It fills in the first OWN_POLLS itself, and serves the listener. */
static void init_poll(struct init *in, struct pollfd *p, size_t n, int timeout_ms)
{
    p[0] = (struct pollfd){ .fd = in->signals, .events = POLLIN };
    p[1] = (struct pollfd){ .fd = in->job->listener, .events = POLLIN };
    (void)poll(p, n, timeout_ms);
    if ((p[1].revents & POLLIN) != 0) {
        sandbox_fallocate_serve(in->job, &in->result);
    }
}

/* Copies the job's output from the pipes to the files. The text of /run/agent/response is saved
 * before the first stdout bytes, so that a reader who sees output also finds the response text that
 * the job wrote before it. */
static void init_pump(struct init *in, short out_events)
{
    struct pump_stream *out = &in->pump.out;
    if (out->total == 0 && (out_events & POLLIN) != 0) {
        sandbox_note_take(in->job->fd[SPAWN_FD_EXIT], SANDBOX_NOTE_RESPONSE);
    }
    if (out_events != 0) {
        (void)sandbox_pump_step(&in->pump, out);
    }
    if (sandbox_pump_step(&in->pump, &in->pump.err) > 0) {
        sandbox_hits_check(&in->job->spec, &in->result, true);
    }
    if (out->total > out->cap && !in->job->spec.limits.output_truncate &&
        in->why != SANDBOX_OUTPUT) {
        init_kill(in, SANDBOX_OUTPUT);
    } else if (out->error != 0 && in->why == 0) {
        init_kill(in, SANDBOX_OUTPUT); /* sandbox_pump_give_up() decides who is to blame */
    }
}

/* The main loop for a debug run. If the agent hangs up, the job is stopped, but the record says how
 * the job itself ended. */
static void init_serve_terminal(struct init *in)
{
    in->pump.out.pipe = in->pump.err.pipe = -1;
    while (in->child > 0 || in->rest) {
        struct pollfd p[OWN_POLLS + TERMINAL_POLLS] = {};
        sandbox_terminal_polls(in->job, p + OWN_POLLS);
        init_poll(in, p, ARRAY_LEN(p), init_timers(in));
        if (!sandbox_terminal_step(in->job, p + OWN_POLLS)) {
            init_stop(in, in->why);
        }
        init_take_signals(in);
        init_reap(in);
    }
}

/* What init has seen of the readers (struct sandbox_work). A reader that has taken all its input
 * may only be sleeping between two lines. */
struct reading {
    uint64_t idle_us; /* readers that have not run for so long count as idle */
    uint64_t hash;    /* the last readers_hash */
    uint64_t changed_us;
};

/* Waits until no process works. Returns 0, or one that still does at until_us. One look is not
 * enough, because work may pass between processes during it. */
static pid_t init_await_work(struct init *in, struct reading *seen, uint64_t until_us)
{
    enum { IDLE_LOOKS = 3, BUSY_MS = 5 };

    for (int idle = 0; idle < IDLE_LOOKS && !in->alone && in->why == 0;) {
        struct pollfd p[] = {
            [OWN_POLLS] = { .fd = in->pump.out.pipe, .events = POLLIN },
            { .fd = in->pump.err.pipe, .events = POLLIN },
        };
        const struct sandbox_work work = sandbox_find_work();
        const uint64_t now_us = sys_mono_us();
        if (work.readers_hash != seen->hash) {
            *seen = (struct reading){ seen->idle_us, work.readers_hash, now_us };
        }
        const pid_t reader = now_us - seen->changed_us < seen->idle_us ? work.reader : 0;
        const pid_t busy = work.busy != 0 ? work.busy : reader;
        if (busy != 0 && now_us >= until_us) {
            return busy;
        }
        idle = busy != 0 ? 0 : idle + 1;
        (void)init_timers(in);
        init_poll(in, p, ARRAY_LEN(p), idle == 0 ? BUSY_MS : 1);
        init_pump(in, p[OWN_POLLS].revents);
        init_take_signals(in);
        init_reap(in);
    }
    return 0;
}

/* Gives the processes that outlive the job's own the grace period to finish: a shell does not wait
 * for the reader in `exec > >(curl ...)`. One that still works then fails the run. */
static void init_await_rest(struct init *in)
{
    enum { WAIT_MIN_MS = 1000 }; /* a process that was just started, or killed, is busy too */
    enum { IDLE_MAX_MS = 5000 };
    const uint64_t grace_ms = in->job->spec.limits.grace_ms;
    const uint64_t wait_ms = grace_ms > WAIT_MIN_MS ? grace_ms : WAIT_MIN_MS;
    const uint64_t until_us = sys_mono_us() + wait_ms * 1000;
    struct reading seen = { .idle_us =
                                (wait_ms / 2 < IDLE_MAX_MS ? wait_ms / 2 : IDLE_MAX_MS) * 1000 };
    struct sys_proc_stat st = { .name = "" };

    in->deadline_us = 0;
    pid_t busy = init_await_work(in, &seen, until_us);
    if (busy == 0 && !in->alone && in->why == 0) {
        /* A server that was left running may keep a reader from seeing the end of its input. */
        sandbox_kill_all_but_readers();
        busy = init_await_work(in, &seen, until_us + WAIT_MIN_MS * UINT64_C(1000));
    }
    if (busy != 0 && in->status == 0) {
        (void)sys_proc_read_stat(busy, &st);
        (void)snprintf(in->result.text, sizeof in->result.text,
                       "'%.16s' " LIMITS_GRACE_PASSED
                       ", and was killed: wait for it or end it, or raise 'grace'",
                       st.name);
        in->has_cut_work = true;
    }
}

static void init_serve(struct init *in)
{
    const bool pumps =
        !sandbox_door_is_workers(in->job->spec.door); /* the agent reads a worker's log */
    if (!pumps) {
        sandbox_hits_watch_log(in->job);
    }
    while (in->child > 0 || in->rest) {
        struct pollfd p[] = {
            [OWN_POLLS] = { .fd = pumps ? in->pump.out.pipe : -1, .events = POLLIN },
            { .fd = pumps ? in->pump.err.pipe : -1, .events = POLLIN },
            { .fd = in->job->dial_fd, .events = POLLIN },
        };
        init_poll(in, p, ARRAY_LEN(p), init_timers(in));
        if (pumps) {
            init_pump(in, p[OWN_POLLS].revents);
        } else if ((p[OWN_POLLS + 2].revents & POLLIN) != 0) {
            sandbox_door_serve(in->job->dial_fd);
        }
        init_take_signals(in);
        init_reap(in);
    }
    if (pumps) {
        init_await_rest(in);
    }
}

/* After the job has ended, kills the remaining processes and copies what is left in the pipes,
 * without waiting for the pipes to be closed. */
static void init_drain(struct init *in)
{
    sandbox_hits_check(&in->job->spec, &in->result, true);
    if (!in->alone) {
        (void)kill(-1, SIGKILL);
    }
    sandbox_note_take(in->job->fd[SPAWN_FD_EXIT], SANDBOX_NOTE_PROGRESS);
    sandbox_note_take(in->job->fd[SPAWN_FD_EXIT], SANDBOX_NOTE_RESPONSE);
    while (sandbox_pump_step(&in->pump, &in->pump.out) > 0) {
    }
    sandbox_pump_drain_log(&in->pump);
    /* A run succeeds only if its whole output was stored. */
    const struct pump_stream *out = &in->pump.out;
    if (in->why == 0 &&
        (out->error != 0 || (out->total > out->cap && !in->job->spec.limits.output_truncate))) {
        in->why = SANDBOX_OUTPUT;
    }
}

/* Waits until the agent has received the sandbox's terminal and port sockets, and the data that the
 * job sent through them. The launcher shuts those sockets down when the run ends. */
static void init_drain_sockets(struct init *in)
{
    const bool has_terminal = in->job->spec.door == SANDBOX_DOOR_TERMINAL;
    if ((has_terminal || in->job->spec.ports_len != 0) && in->report_us != 0) {
        init_report_started(in);
    }
    if (has_terminal) {
        sandbox_terminal_drain(in->job);
    }
    sandbox_ports_drain(in->job);
}

static void result_status(struct init *in, struct sandbox_result *r)
{
    if (WIFSIGNALED(in->status)) {
        r->signal = WTERMSIG(in->status);
        r->exit_code = 128 + r->signal;
        r->reason = SANDBOX_SIGNAL;
    } else {
        r->exit_code = in->has_cut_work ? 1 : WEXITSTATUS(in->status);
        r->reason = SANDBOX_EXIT;
    }
    /* A machine's shutdown sends SIGTERM to all processes. That ends the attempt as lost even with
     * exit code 0: many programs save their state at SIGTERM and report success. */
    if (in->why == 0 && in->is_shutdown) {
        r->reason = SANDBOX_LOST;
        /* With SIGTERM the agent retries without charging the attempt, as in sys_adopt.c. */
        r->signal = SIGTERM;
        sandbox_text(r->text, "the machine was shut down");
    }
    if (in->why == SANDBOX_EXIT) { /* init stopped the command because a Lambda extension ended */
        r->exit_code = 1;
        r->signal = 0;
        sandbox_text(r->text, in->job->extensions.ended);
    }
    if (in->why == SANDBOX_LOST && in->is_stopped_for_lease) {
        r->signal = SIGTERM; /* as above */
        sandbox_text(r->text, SANDBOX_LEASE_EXPIRED);
    }
    if (in->why != 0) {
        r->reason = in->why;
        r->exit_code = in->why == SANDBOX_TIMEOUT ? 124 : r->exit_code;
    }
}

static void result_text(const struct init *in, struct sandbox_result *r)
{
    const struct sandbox_limits *l = &in->job->spec.limits;
    int error = in->pump.out.error != 0 ? in->pump.out.error : in->pump.err.error;
    struct err e = { 0 };
    if (r->reason == SANDBOX_TIMEOUT) {
        snprintf(r->text, sizeof(r->text), "ran longer than %.10g s", (double)l->timeout_ms / 1000);
    } else if (error != 0) {
        err_set(&e, error, "the run's output could not be stored");
        sandbox_text(r->text, e.text);
    } else if (r->reason == SANDBOX_OUTPUT) {
        snprintf(r->text, sizeof(r->text), "wrote more than %llu bytes to stdout",
                 (unsigned long long)l->output_bytes);
    }
}

/* Copies the printable text that the job wrote to /run/agent/retry-after into r. It is read through
 * the descriptor opened before the job started, so a file that the job put in its place is ignored.
 */
static void result_retry(const struct init *in, struct sandbox_result *r)
{
    char text[SANDBOX_RETRY_MAX - 1];
    ssize_t n = sys_pread_full(in->job->retry_fd, text, sizeof(text), 0);
    for (ssize_t i = 0; i < n && text[i] >= ' ' && text[i] <= '~'; i++) {
        r->retry_after[i] = text[i];
    }
}

/* Packs the job's results. init enters the job's user namespace only after all job processes are
 * dead, because they would have rights over it there. A run whose results cannot be stored
 * fails. */
static void result_files(struct init *in, struct sandbox_result *r)
{
    const struct sandbox_job *job = in->job;
    struct err e = { 0 };
    while (waitpid(-1, NULL, __WALL) > 0) {
        (void)kill(-1, SIGKILL); /* in case a fork escaped the kill */
    }
    in->alone = true;
    in->filter_key = 0;
    int rc = sandbox_job_enter(job->box->userns, &e);
    (void)prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
    if (rc == 0 && in->upper < 0) {
        rc = sandbox_results_pack(job, r, &e);
    } else if (rc == 0 && r->reason == SANDBOX_EXIT && r->exit_code == 0) {
        rc = sandbox_results_pack_layer(job, fd_take(&in->upper), r, &e);
    }
    if (rc < 0 && r->reason == SANDBOX_EXIT && r->exit_code == 0) {
        r->reason = rc == -ENOSPC || rc == -EDQUOT || rc == -EIO ? SANDBOX_LOST : SANDBOX_OUTPUT;
    }
    if (rc < 0 && r->text[0] == '\0') {
        sandbox_text(r->text, e.text);
    }
}

/* Waits for the launcher's permission to exit, or for the launcher's end. Tearing the sandbox down
 * takes CPU time in the kernel, which could delay the start of the next run. */
static void init_await_leave(const struct init *in)
{
    char byte;
    (void)!read(in->job->fd[SPAWN_FD_SOCK], &byte, sizeof(byte));
}

static void init_finish(struct init *in)
{
    struct sandbox_result *r = &in->result;
    struct slot_report ended = { .kind = REPORT_ENDED };
    struct rusage u;
    init_drain(in);
    init_drain_sockets(in);
    r->ended_wall_us = sys_wall_us();
    r->ended_mono_us = sys_mono_us();
    r->stdout_bytes = in->pump.out.total;
    r->stdout_kept = in->pump.out.kept;
    r->stderr_bytes = in->pump.err.total;
    r->stderr_kept = in->pump.err.kept;
    r->stdout_truncated = in->pump.out.truncated;
    r->stderr_truncated = in->pump.err.truncated;
    if (getrusage(RUSAGE_CHILDREN, &u) == 0) {
        r->cpu_user_us = (uint64_t)u.ru_utime.tv_sec * 1000000 + (uint64_t)u.ru_utime.tv_usec;
        r->cpu_system_us = (uint64_t)u.ru_stime.tv_sec * 1000000 + (uint64_t)u.ru_stime.tv_usec;
        r->maxrss_bytes = (uint64_t)u.ru_maxrss * 1024;
        r->switches_voluntary = (uint64_t)u.ru_nvcsw;
        r->switches_involuntary = (uint64_t)u.ru_nivcsw;
        r->read_bytes = (uint64_t)u.ru_inblock * 512;
        r->written_bytes = (uint64_t)u.ru_oublock * 512;
    }
    result_status(in, r);
    result_text(in, r);
    sandbox_pump_give_up(&in->pump, r);
    result_retry(in, r);
    if (has_results(in)) {
        result_files(in, r);
    }
    write_record(in, ended.record);
    /* If no other process is left, report the end now, before the kernel tears the sandbox down. */
    if (in->alone || (kill(-1, 0) < 0 && errno == ESRCH)) {
        init_report(in, &ended);
        init_await_leave(in);
    } else if (in->report_us != 0) {
        init_report_started(in);
    }
    _exit(0);
}

static int init_open_signals(struct init *in, struct err *e)
{
    sigset_t all;
    sigset_t wanted;
    sigfillset(&all);
    sigemptyset(&wanted);
    sigaddset(&wanted, SIGCHLD);
    sigaddset(&wanted, SIGTERM);
    sigaddset(&wanted, SIGIO);
    sigaddset(&wanted, INIT_SIGNAL);
    sigprocmask(SIG_SETMASK, &all, NULL);
    in->signals = signalfd(-1, &wanted, SFD_CLOEXEC | SFD_NONBLOCK);
    return in->signals < 0
               ? err_set(e, -errno, "cannot create a signal descriptor for a run's sandbox")
               : 0;
}

/* Builds the sandbox as root, then drops privileges and clones the job's process. */
static int init_prepare(struct init *in, struct err *e)
{
    struct sandbox_job *job = in->job;
    int rc = init_open_signals(in, e);
    if (rc == 0) {
        rc = init_build(in, e);
    }
    if (rc == 0) {
        /* Open our mount namespace, to send it to the launcher, unless the run has a disk, mounts
         * or devices. The last close of a disk's mount blocks until the disk is freed, and the
         * launcher must not block. */
        in->mounts = sandbox_spec_has_outfit(&job->spec)
                         ? -1
                         : open("/proc/self/ns/mnt", O_RDONLY | O_CLOEXEC);
        job->uts = job->request.ahead != 0 ? open("/proc/self/ns/uts", O_RDONLY | O_CLOEXEC) : -1;
        for (int fd = 0; fd <= 2; fd++) {
            (void)dup2(job->null_fd, fd); /* release the launcher's stdio */
        }
        init_bequeath(in);
    }
    return rc == 0 ? init_clone(in, e) : rc;
}

void sandbox_init_main(struct sandbox_job *job)
{
    static struct init in;
    struct err e = { 0 };
    in.job = job;
    in.mounts = job->uts = job->dial_fd = job->in_pipe[0] = job->in_pipe[1] = -1;
    job->extensions.len = 0;
    fd_close(job->box->sock); /* the spawner's socket */
    if (init_prepare(&in, &e) < 0) {
        init_fail(&in, 125, e.text);
    }
    init_await_exec(&in);
    init_started(&in);
    sandbox_pump_init(&in.pump, job);
    if (in.lease.stop_s != 0) { /* after a slow set-up, renewals are waiting */
        init_take_signals(&in);
        init_reap(&in);
    }
    if (job->spec.door == SANDBOX_DOOR_TERMINAL) {
        init_serve_terminal(&in);
    } else {
        init_serve(&in);
    }
    init_finish(&in);
    _exit(0);
}
