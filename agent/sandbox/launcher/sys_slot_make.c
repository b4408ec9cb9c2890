/* Sets a slot up: creates its namespaces and cgroups, and starts its spawner. */
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <sys/epoll.h>
#include <sys/mount.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "common/log.h"

/* Leaves any real-time scheduling policy inherited from the launcher. A spinning real-time job
 * would monopolize a CPU, and under cgroup v1 a cgroup without a real-time budget refuses such a
 * process. */
static void be_ordinary(void)
{
    const struct sched_param none = { .sched_priority = 0 };
    const int policy = sched_getscheduler(0);
    if (policy == SCHED_FIFO || policy == SCHED_RR) {
        (void)sched_setscheduler(0, SCHED_OTHER, &none);
    }
}

/* Runs in the launcher's child: joins the slot's cgroups, then executes the spawner from a private
 * mount of the agent's binary. */
static void spawner_child(struct slot *s, int sock)
{
    struct err e = { 0 };
    be_ordinary();
    sigset_t none;
    for (int sig = 1; sig <= 64; sig++) {
        (void)signal(sig, SIG_DFL);
    }
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    s->box.sock = sock;
    s->box.memory_dir = s->dirs.fd[CG_MEMORY];
    AUTO_FD int exe = open_tree(AT_FDCWD, "exe", OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    int rc = exe < 0 ? err_set(&e, -errno, "cannot mount the agent's program for a sandbox") : 0;
    if (rc == 0) {
        rc = sandbox_cgroup_join(&s->dirs, &e);
    }
    if (rc == 0) {
        (void)sandbox_spawner_exec(&s->box, exe, &e);
    }
    log_error("slot %u: %s", s->box.slot, e.text);
    _exit(1);
}

static int slot_namespaces(struct slot *s, struct err *e)
{
    enum { PIDS_MAX = 32768 };
    struct slot_box *b = &s->box;
    const struct userns_ids ids = { .outside = b->root_id,
                                    .maker = b->init_id,
                                    .single = b->is_rootless };
    const struct userns_ids files = { .inside = b->storage_id,
                                      .outside = b->root_id,
                                      .maker = b->init_id };
    int rc = 0;
    if (b->userns < 0) {
        rc = sandbox_userns_make(&ids, b->limit_nproc ? PIDS_MAX : 0, &b->userns, &b->netns, e);
    }
    if (rc == 0 && b->idmap < 0 && !b->is_rootless) {
        rc = sandbox_userns_make(&files, 0, &b->idmap, NULL, e);
    }
    return rc;
}

void sandbox_slot_watch_oom(struct slot *s)
{
    int event = sandbox_cgroup_oom_event(&s->dirs);
    sandbox_launcher_unwatch(s->l, &s->oom); /* the event of the slot's previous cgroup */
    if (event >= 0) {
        (void)sandbox_launcher_watch(s->l, &s->oom, WATCH_SLOT_OOM, event, s, EPOLLIN);
    }
}

int sandbox_slot_make(struct slot *s, struct err *e)
{
    struct launcher *l = s->l;
    int sock[2] = { -1, -1 };
    int rc = slot_namespaces(s, e);
    if (rc == 0 && l->cg.version == 1) {
        sandbox_cgroup_close(&s->dirs); /* left from the slot's previous spawner */
        rc = sandbox_cgroup_open(&l->cg, s->box.slot, &s->dirs, e);
    }
    if (rc == 0 && (rc = sys_seqpacket_pair(sock)) < 0) {
        err_set(e, rc, "cannot create a socket pair for a run's sandbox");
    }
    if (rc < 0) {
        return rc;
    }
    pid_t pid = fork();
    if (pid == 0) {
        spawner_child(s, sock[1]);
    }
    fd_close(sock[1]);
    int pidfd = pid > 0 ? sys_pidfd_open(pid) : -1;
    if (pidfd < 0) {
        fd_close(sock[0]);
        return err_set(e, pid < 0 ? -errno : pidfd,
                       "cannot start the process that creates sandboxes (slot %u)", s->box.slot);
    }
    (void)fd_set_nonblock(sock[0], 1);
    s->spawner_pid = pid;
    s->state = SLOT_MAKING;
    s->resolv_seen = l->resolv_changes;
    s->limited = false;
    sandbox_groups_count(s);
    rc = sandbox_launcher_watch(l, &s->spawner, WATCH_SLOT_SPAWNER, pidfd, s, EPOLLIN);
    if (rc < 0) {
        telemetry_perf_close(&s->perf);
        s->spawner_pid = 0;
        s->state = SLOT_EMPTY;
        fd_close(sock[0]); /* the spawner exits on end of file */
        return err_set(e, rc, "cannot watch the process that creates sandboxes (slot %u)",
                       s->box.slot);
    }
    rc = sandbox_launcher_watch(l, &s->sock, WATCH_SLOT_SOCK, sock[0], s, EPOLLIN);
    if (rc == 0 && l->cg.version == 1) {
        struct telemetry_dirs dirs;
        sandbox_cgroup_telemetry(&s->dirs, &dirs);
        telemetry_fds_close(&s->fds);
        (void)telemetry_open(&dirs, &s->fds, NULL);
        sandbox_slot_watch_oom(s);
    }
    return rc < 0 ? err_set(e, rc, "cannot watch the process that creates sandboxes (slot %u)",
                            s->box.slot)
                  : 0;
}
