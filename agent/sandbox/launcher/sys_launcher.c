/*
 * The launcher's start-up, epoll loop and shutdown. It holds the listening sockets but reads
 * nothing from the network. It lives in an almost empty mount namespace, from which the mount
 * namespaces of new sandboxes are copied.
 */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_idmap.h"
#include "agent/sandbox/launcher/sys_launcher.h"
#include "agent/sandbox/network/sandbox_nft.h"
#include "agent/sandbox/network/sys_nat.h"
#include "common/insist.h"
#include "common/log.h"

/* ---- start ---- */

/* Computes the tag that identifies this agent on the machine, across restarts. It combines a hash
 * of data_dir's real path with a random number from the lock file, because containers that share
 * cgroups or a network may use the same path. Releases up to 0.2 hashed the path as configured
 * (`said`), so a second stored number keeps their tag unchanged. */
static uint32_t tag_of(int data, int lock, const char *path, const char *said)
{
    uint32_t kept[2] = { 0, 0 };
    uint32_t sum = (uint32_t)sandbox_checksum(path, strlen(path));
    bool fresh = faccessat(data, "runs", F_OK, AT_SYMLINK_NOFOLLOW) < 0; /* a new data_dir */
    ssize_t n = fresh ? 0 : sys_pread_full(lock, kept, sizeof(kept), 0);
    if (n != (ssize_t)sizeof(kept)) {
        kept[0] = n == (ssize_t)sizeof(kept[0]) ? kept[0] : 0;
        kept[1] = fresh ? 0 : sum ^ (uint32_t)sandbox_checksum(said, strlen(said));
        if (fresh) {
            sys_random(&kept[0], sizeof(kept[0]));
        }
        (void)!pwrite(lock, kept, sizeof(kept), 0);
    }
    return sum ^ kept[0] ^ kept[1];
}

/* Locks data_dir, because two launchers there would kill each other's runs. The descriptor stays
 * open; the lock ends with this process, and no child inherits it. */
static int lock_directory(struct launcher *l, int data, const char *path, struct err *e)
{
    pid_t holder = 0;
    AUTO_FD int fd = openat(data, SANDBOX_LOCK, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    int rc = fd < 0 ? -errno : sys_lock_file(fd, &holder);

    if (rc == -EBUSY) {
        return err_say(e, rc,
                       "'%s' (node.data_dir) is in use: another agent runs there, process %d", path,
                       (int)holder);
    }
    if (rc != 0) {
        return err_set(e, rc, "cannot lock '%s/%s'", path, SANDBOX_LOCK);
    }
    const char *said = l->config->data_dir_said;
    l->tag = tag_of(data, fd, path, said != NULL ? said : path);
    (void)fd_take(&fd);
    return 0;
}

/* Opens a folder of data_dir. The folders for images and runs' disks (`movable`) may be root-owned
 * links to another disk. The other folders may not, because files are moved between them. */
static int open_folder(int data, const char *path, const char *name, bool movable, struct err *e)
{
    struct stat above = { 0 };
    struct stat st = { 0 };
    bool link = fstatat(data, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISLNK(st.st_mode);
    if (link && (!movable || fstat(data, &above) < 0 || above.st_uid != 0 || st.st_uid != 0)) {
        return err_say(e, -EINVAL,
                       "'%s/%s' is a symbolic link: in node.data_dir only root's links 'blobs', "
                       "'layers' and 'disks' are followed; to move all of it, make '%s' the link",
                       path, name, path);
    }
    int fd = openat(data, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | (link ? 0 : O_NOFOLLOW));
    return fd < 0 ? err_set(e, -errno, "cannot open '%s/%s'%s", path, name,
                            link ? ", a symbolic link" : "")
                  : fd;
}

/* Creates data_dir and its folders, with owners that keep the agent process from forging
 * outputs. */
static int make_directories(struct launcher *l, struct err *e)
{
    static const struct {
        const char *name;
        mode_t mode;
        bool agents, movable;
    } dirs[] = {
        { "spool", 0700, true, false },       { "blobs", 0700, true, true },
        { "db", 0700, true, false },          { "runs", 0711, false, false },
        { "layers", 0700, false, true },      { "slots", 0700, false, false },
        { SANDBOX_DISKS, 0700, false, true },
    };
    const char *path = l->settings->node.data_dir;
    int rc = sys_mkdirs(AT_FDCWD, path, 0711, e);
    AUTO_FD int data = rc == 0 ? open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    if (rc < 0 || data < 0 || fchmod(data, 0711) < 0) {
        return rc < 0 ? rc : err_set(e, -errno, "cannot open '%s' (node.data_dir)", path);
    }
    if ((rc = lock_directory(l, data, path, e)) != 0 ||
        (rc = sandbox_recent_open(l, data, e)) != 0) {
        return rc;
    }
    for (size_t i = 0; i < ARRAY_LEN(dirs); i++) {
        uid_t uid = dirs[i].agents ? l->agent_uid : 0;
        gid_t gid = dirs[i].agents ? l->agent_gid : 0;
        if (mkdirat(data, dirs[i].name, dirs[i].mode) < 0 && errno != EEXIST) {
            return err_set(e, -errno, "cannot make '%s/%s'", path, dirs[i].name);
        }
        AUTO_FD int fd = open_folder(data, path, dirs[i].name, dirs[i].movable, e);
        if (fd < 0) {
            return fd;
        }
        if (fchown(fd, uid, gid) < 0 || fchmod(fd, dirs[i].mode) < 0) {
            return err_set(e, -errno, "cannot open '%s/%s'", path, dirs[i].name);
        }
        if (strcmp(dirs[i].name, "spool") == 0) {
            l->spool = fd_take(&fd);
        } else if (strcmp(dirs[i].name, "runs") == 0) {
            /* The agent lists and opens runs through its group, which the set-gid bit passes on to
             * new files. */
            if (fchown(fd, 0, l->agent_gid) < 0 || fchmod(fd, 02750) < 0) {
                return err_set(e, -errno, "cannot open '%s/runs'", path);
            }
            l->runs = fd_take(&fd);
        } else if (strcmp(dirs[i].name, "layers") == 0) {
            l->layers = fd_take(&fd);
        } else if (strcmp(dirs[i].name, SANDBOX_DISKS) == 0) {
            l->disks = fd_take(&fd);
        }
    }
    return 0;
}

/* Enters a new, private mount namespace and moves to its real root. Under chroot, "/" is not a
 * mount point, so changing its propagation and pivot_root would fail. setns() into our own
 * namespace gets us out of the chroot. *ret_data is the data directory in the new namespace. */
static int own_mounts(struct launcher *l, int *ret_data, struct err *e)
{
    const char *data_dir = l->settings->node.data_dir;
    AUTO_FD int data = -1;
    AUTO_FD int own = -1;
    if (unshare(CLONE_NEWNS) < 0 || (data = open(data_dir, O_PATH | O_DIRECTORY | O_CLOEXEC)) < 0 ||
        (own = open("/proc/self/ns/mnt", O_RDONLY | O_CLOEXEC)) < 0 ||
        setns(own, CLONE_NEWNS) < 0 || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) < 0) {
        return err_set(e, -errno,
                       "cannot set up sandboxing: cannot create the launcher's mount namespace");
    }
    *ret_data = fd_take(&data);
    return 0;
}

/* Binds the host's /dev and /sys below root/host, for rootless spawners. They take the devices from
 * there, and can mount a /sys only while their mount namespace has one. */
static int bind_host_folders(const char *root, struct err *e)
{
    static const char *const folders[] = { "/dev", "/sys" };
    char to[128];

    snprintf(to, sizeof(to), "%s/host", root);
    if (mkdir(to, 0755) < 0 || mount("tmpfs", to, "tmpfs", 0, "size=4k,nr_inodes=4") < 0) {
        return err_set(e, -errno, "cannot set up sandboxing: cannot mount a tmpfs");
    }
    for (size_t i = 0; i < ARRAY_LEN(folders); i++) {
        snprintf(to, sizeof(to), "%s/host%s", root, folders[i]);
        if (mkdir(to, 0755) < 0 || mount(folders[i], to, NULL, MS_BIND | MS_REC, NULL) < 0) {
            return err_set(e, -errno, "cannot bind %s to set up sandboxing", folders[i]);
        }
    }
    return 0;
}

/* Moves into an almost empty root, because every mount in it is copied for each sandbox. */
static int enter_empty_root(struct launcher *l, struct err *e)
{
    static const char *const kept[] = { "layers", "runs" };
    AUTO_FD int data = -1;
    char path[64];
    char to[128];
    int rc = own_mounts(l, &data, e);
    if (rc < 0) {
        return rc;
    }
    snprintf(path, sizeof(path), "/proc/self/fd/%d/slots", data);
    if (mount("tmpfs", path, "tmpfs", MS_NOSUID | MS_NODEV, "size=64k,nr_inodes=64,mode=755") < 0) {
        return err_set(e, -errno, "cannot set up sandboxing: cannot mount the launcher's root");
    }
    for (size_t i = 0; i < ARRAY_LEN(kept); i++) {
        char from[64];
        snprintf(from, sizeof(from), "/proc/self/fd/%d/%s", data, kept[i]);
        snprintf(to, sizeof(to), "%s/%s", path, kept[i]);
        if (mkdir(to, 0755) < 0 || mount(from, to, NULL, MS_BIND, NULL) < 0 ||
            mount(NULL, to, NULL, MS_REMOUNT | MS_BIND | MS_NOSUID | MS_NODEV, NULL) < 0) {
            return err_set(e, -errno, "cannot bind '%s' to set up sandboxing", from);
        }
    }
    snprintf(to, sizeof(to), "%s/proc", path);
    if (mkdir(to, 0755) < 0 || mount("/proc", to, NULL, MS_BIND, NULL) < 0) {
        return err_set(e, -errno, "cannot bind /proc to set up sandboxing");
    }
    if (l->settings->is_rootless && (rc = bind_host_folders(path, e)) < 0) {
        return rc;
    }
    /* The binary that spawners are executed from. Each spawner uses its own clone of this mount
     * (sys_slot_make.c). */
    snprintf(to, sizeof(to), "%s/exe", path);
    AUTO_FD int file = open(to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0444);
    if (file < 0 || move_mount(l->exe_tree, "", AT_FDCWD, to, MOVE_MOUNT_F_EMPTY_PATH) < 0) {
        return err_set(e, -errno,
                       "cannot set up sandboxing: cannot attach the launcher's own program");
    }
    l->exe_tree = fd_close(l->exe_tree);
    snprintf(to, sizeof(to), "%s/slot", path);
    if (mkdir(to, 0755) < 0 || chdir(path) < 0 || syscall(SYS_pivot_root, ".", ".") < 0 ||
        umount2(".", MNT_DETACH) < 0 || chdir("/") < 0) {
        return err_set(e, -errno, "cannot set up sandboxing: cannot enter the launcher's root");
    }
    return 0;
}

void sandbox_launcher_resolv(struct launcher *l)
{
    char text[RESOLV_MAX];
    struct buf AUTO_BUF kept = BUF_INIT(RESOLV_MAX - 1);
    AUTO_FD int fd =
        sys_open_beneath(l->host_root, "/etc/resolv.conf", O_RDONLY | O_NONBLOCK, 0, SYS_IN_ROOT);
    ssize_t n = fd < 0 ? 0 : sys_read_full(fd, text, sizeof(text));
    sandbox_resolv_filter((struct str){ text, n > 0 ? (size_t)n : 0 }, &kept);
    if (!str_eqs(buf_str(&kept), l->resolv_conf)) {
        (void)str_copy(l->resolv_conf, sizeof(l->resolv_conf), buf_str(&kept));
        l->resolv_changes++;
    }
}

static int host_descriptors(struct launcher *l, struct err *e)
{
    char exe[PATH_MAX] = "/proc/self/exe";
    /* That link leads to a mount of the namespace in which the program was started. A rootless
     * launcher has left that namespace, and needs the same file in its own. */
    if (l->settings->is_rootless && realpath("/proc/self/exe", exe) == NULL) {
        return err_set(e, -errno, "cannot set up sandboxing: cannot find this program's file");
    }
    l->exe = open("/proc/self/exe", O_PATH | O_CLOEXEC);
    l->host_mnt = open("/proc/self/ns/mnt", O_RDONLY | O_CLOEXEC);
    l->host_uts = open("/proc/self/ns/uts", O_RDONLY | O_CLOEXEC);
    l->host_root = open("/", O_PATH | O_DIRECTORY | O_CLOEXEC);
    l->host_net = l->settings->sandbox.allow_host_network
                      ? open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC)
                      : -1;
    l->exe_tree = open_tree(AT_FDCWD, exe, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    if (l->exe_tree < 0) {
        return err_set(e, -errno,
                       "cannot set up sandboxing: cannot clone the mount of /proc/self/exe");
    }
    int rc = l->exe < 0 || l->host_mnt < 0 || l->host_root < 0 || l->host_uts < 0
                 ? err_set(e, -errno, "cannot open /proc/self to set up sandboxing")
                 : 0;
    telemetry_disks_below(l->host_root);
    sandbox_launcher_resolv(l);
    if (rc == 0 && (rc = sys_boot_id(l->boot_id)) < 0) {
        err_set(e, rc, "cannot read the boot id of the kernel");
    }
    return rc;
}

static int start_loop(struct launcher *l, struct err *e)
{
    static const int wanted[] = { SIGTERM, SIGINT, SIGQUIT, SIGUSR2, SIGPWR, SIGHUP, SIGCHLD };
    sigset_t set;
    sigemptyset(&set);
    for (size_t i = 0; i < ARRAY_LEN(wanted); i++) {
        sigaddset(&set, wanted[i]);
    }
    sigprocmask(SIG_BLOCK, &set, NULL);
    (void)signal(SIGPIPE, SIG_IGN);
    (void)signal(SIGIO, SIG_IGN); /* sent if a file is opened while we hold a lease on it */
    l->epoll = epoll_create1(EPOLL_CLOEXEC);
    int fd = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    if (l->epoll < 0 || fd < 0) {
        return err_set(e, -errno, "cannot start the event loop of the process that starts runs");
    }
    int rc = sandbox_launcher_watch(l, &l->signals, WATCH_SIGNALS, fd, l, EPOLLIN);
    return rc < 0 ? err_set(e, rc, "cannot watch signals in the process that starts runs") : 0;
}

static void log_cgroups(const struct launcher *l)
{
    static const struct {
        enum cgroup_kind kind;
        const char *without;
    } wanted[] = {
        { CG_MEMORY, "memory is not limited" },
        { CG_CPU, "CPU time is not limited" },
        { CG_PIDS, "processes are limited by RLIMIT_NPROC" },
        { CG_BLKIO, "block I/O is not counted" },
    };
    for (size_t i = 0; i < ARRAY_LEN(wanted); i++) {
        if (!l->cg.can[wanted[i].kind] && !l->settings->is_rootless) {
            log_warn("a cgroup controller is missing: %s", wanted[i].without);
        }
    }
}

static int launcher_start(struct launcher *l, struct err *e)
{
    if (geteuid() != 0) {
        return err_say(e, -EPERM,
                       "'agent serve' must be started as root: it builds sandboxes (its "
                       "network side then runs as '%s')",
                       l->settings->node.user);
    }
    umask(0022);
    sandbox_rlimit_raise_nofile();
    sandbox_rlimit_raise_core();
    /* The id maps of a child that is not dumpable can be written only by the host's root. */
    if (!l->settings->is_rootless) {
        prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
    }
    int reported = sys_sd_notify_open();
    if (reported < 0) {
        log_warn("$NOTIFY_SOCKET: %s", err_name(reported));
    }
    int rc = sandbox_agent_user_find(l, l->settings->node.user, e);
    rc = rc == 0 ? host_descriptors(l, e) : rc;
    rc = rc == 0 ? make_directories(l, e) : rc;
    rc = rc == 0 ? sandbox_cgroup_find(&l->cg, l->settings, l->tag, e) : rc;
    rc = rc == 0 ? sandbox_cgroup_require(&l->cg, l->settings, e) : rc;
    rc = rc == 0 ? start_loop(l, e) : rc; /* from here on, signals go to the signalfd */
    /* The agent process starts up in parallel. We do not use its socket until our own set-up is
     * done. */
    rc = rc == 0 ? sandbox_agent_fork(l, e) : rc;
    rc = rc == 0 ? sandbox_filter_build(FILTER_STRICT, &l->filter, e) : rc;
    const unsigned of_jobs = FILTER_GATED | (l->settings->sandbox.strict ? FILTER_STRICT : 0);
    rc = rc == 0 ? sandbox_filter_build(of_jobs, &l->job_filter, e) : rc;
    rc = rc == 0 ? enter_empty_root(l, e) : rc;
    rc = rc == 0 ? sandbox_launcher_make_slots(l, e) : rc;
    if (rc == 0) {
        (void)sandbox_resctrl_start(l);
        const struct slot_box *box = &l->slots[0].box;
        const struct userns_ids ids = { .outside = box->storage_id,
                                        .maker = box->storage_id,
                                        .single = box->is_rootless };
        rc = sandbox_userns_make(&ids, 0, &l->storage_userns, NULL, e);
    }
    /* Refuse to start if no run could: such a node looks idle, and would attract all the cluster's
     * runs. */
    rc = rc == 0 ? sandbox_idmap_find(l, e) : rc;
    if (rc == 0) {
        sandbox_scan_start(l);
    }
    if (rc < 0) {
        return rc;
    }
    log_cgroups(l);
    sandbox_memory_start(l);
    sandbox_adopt_at_start(l);
    sandbox_resctrl_sweep(l);
    sandbox_nat_start(l);
    sandbox_scan_await(l);
    rc = sandbox_agent_start(l, e);
    if (rc == 0) {
        sandbox_helpers_sweep(l);
    }
    return rc;
}

/* ---- the loop ---- */

void sandbox_launcher_refresh(struct launcher *l, bool asked)
{
    const struct sandbox_launcher_config *c = l->config;
    l->news = (c->refresh != NULL && c->refresh(c->refresh_arg, l->host_root, asked)) || l->news;
    if (l->news && l->agent_ready) { /* SIGUSR1 would kill an agent process that is not ready */
        l->news = false;
        (void)kill(l->agent, SIGUSR1);
    }
}

static void on_signals(struct launcher *l)
{
    struct signalfd_siginfo si;
    while (read(l->signals.fd, &si, sizeof(si)) == (ssize_t)sizeof(si)) {
        if (si.ssi_signo == SIGHUP) {
            if (l->agent > 0) {
                (void)sys_sd_notify("RELOADING=1");
                sandbox_launcher_refresh(l, true);
                sandbox_scan_reload(l);
                if (l->agent_ready) {
                    (void)kill(l->agent, SIGHUP);
                } else {
                    l->hup = true; /* SIGHUP would kill it now; send it when it is ready */
                }
                (void)sys_sd_notify("READY=1");
            }
        } else if (si.ssi_signo == SIGTERM || si.ssi_signo == SIGINT || si.ssi_signo == SIGQUIT ||
                   si.ssi_signo == SIGUSR2 || si.ssi_signo == SIGPWR) {
            if (!l->stopping) {
                (void)sys_sd_notify("STOPPING=1");
            }
            l->stopping = true;
            l->agent_restart_ms = 0;
            if (l->agent > 0) {
                (void)kill(l->agent, si.ssi_signo == SIGINT ? SIGTERM : (int)si.ssi_signo);
            }
        }
    }
}

static void on_event(struct launcher *l, struct watch *w, uint32_t events)
{
    switch (w->kind) {
    case WATCH_SIGNALS:
        on_signals(l);
        break;
    case WATCH_AGENT_SOCK:
        sandbox_agent_on_sock(l, events);
        break;
    case WATCH_AGENT_PID:
        sandbox_agent_on_exit(l);
        break;
    case WATCH_SLOT_SOCK:
        sandbox_slot_on_sock(w->owner);
        break;
    case WATCH_SLOT_SPAWNER:
        sandbox_slot_on_spawner(w->owner);
        break;
    case WATCH_SLOT_INIT:
        sandbox_slot_on_init(w->owner);
        break;
    case WATCH_SLOT_BOX:
        sandbox_slot_on_box(w->owner);
        break;
    case WATCH_SLOT_OOM:
        sandbox_slot_on_oom(w->owner);
        break;
    case WATCH_COMMON_OOM:
        (void)sandbox_memory_common_oom(l);
        break;
    case WATCH_HELPER:
        sandbox_helper_on_exit(w->owner);
        break;
    case WATCH_NAT:
        sandbox_nat_on_news(l);
        break;
    case WATCH_SCAN:
        sandbox_scan_on_exit(l);
        break;
    case WATCH_NONE:
    default:
        break;
    }
}

/* Does one piece of deferred work. While runs keep arriving (`busy`), it only builds a sandbox
 * ahead, and only of a kind that has none prepared. Returns false if there is nothing to do. */
static bool do_chore(struct launcher *l, bool busy)
{
    if (busy) {
        return sandbox_pool_refill(l, true);
    }
    if (sandbox_slot_chore(l)) {
        return true;
    }
    if (sandbox_slot_is_going(l)) {
        /* Wait: an exiting init still holds the files of a run whose directory may be removed next.
         */
        return false;
    }
    return sandbox_helper_chore(l) || sandbox_pool_refill(l, false) || sandbox_slot_chore_base(l) ||
           sandbox_rundir_refill(l);
}

/* Does deferred work. Returns how long the loop may sleep, at most `ms` (-1: no limit). */
static int do_chores(struct launcher *l, int ms)
{
    uint64_t passed = sys_mono_us() - l->ordered_us;
    bool busy = passed < QUIET_US;
    if (!l->chores) {
        return ms;
    }
    if (do_chore(l, busy)) {
        return 0;
    }
    l->chores = busy;
    int left = busy ? (int)((QUIET_US - passed + 999) / 1000) : -1;
    return left >= 0 && (ms < 0 || left < ms) ? left : ms;
}

static int next_timeout(struct launcher *l)
{
    if (l->agent_restart_ms == 0) {
        return -1;
    }
    uint64_t now = sys_mono_ms();
    return now >= l->agent_restart_ms ? 0 : (int)(l->agent_restart_ms - now);
}

static void launcher_serve(struct launcher *l)
{
    while (!l->stopping || l->agent > 0) {
        struct epoll_event events[32];
        int timeout = sandbox_slot_orders(l, do_chores(l, sandbox_scan_due(l, next_timeout(l))));
        int n = epoll_wait(l->epoll, events, ARRAY_LEN(events), sandbox_memory_due(l, timeout));
        for (int i = 0; i < n; i++) {
            struct watch *w = events[i].data.ptr;
            if (w->fd >= 0) { /* otherwise an earlier event of this batch closed the watch */
                on_event(l, w, events[i].events);
            }
        }
        if (!l->stopping && l->agent == 0 && next_timeout(l) == 0) {
            struct err e = { 0 };
            if (sandbox_agent_start(l, &e) < 0) {
                log_error("%s", e.text);
                l->agent_restart_ms = sys_mono_ms() + 1000;
            }
        }
    }
}

/* Shuts down: closes the spawners' sockets so that they exit, then removes the empty cgroups and
 * half-unpacked layers. Live runs keep their cgroups. */
static void launcher_end(struct launcher *l)
{
    enum { SPAWNER_END_MS = 2000 };
    sandbox_pool_release(l);
    for (uint32_t i = 0; i < l->slots_len; i++) {
        struct slot *s = &l->slots[i];
        sandbox_launcher_unwatch(l, &s->sock);
        if (s->state == SLOT_ENDED) {
            sandbox_slot_let_go(s);
        }
        if (s->state == SLOT_DROPPING) {
            sandbox_rundir_spare_drop(l, &s->home);
        }
    }
    uint64_t until = sys_mono_ms() + SPAWNER_END_MS;
    for (uint32_t i = 0; i < l->slots_len; i++) {
        struct slot *s = &l->slots[i];
        const bool going = s->state == SLOT_DROPPING || s->state == SLOT_ENDED;
        struct pollfd p[] = { { .fd = s->spawner.fd, .events = POLLIN },
                              { .fd = going ? s->init.fd : -1, .events = POLLIN } };
        for (size_t k = 0; k < ARRAY_LEN(p); k++) {
            uint64_t now = sys_mono_ms();
            if (p[k].fd >= 0) {
                (void)poll(&p[k], 1, now < until ? (int)(until - now) : 0);
            }
        }
        sandbox_cgroup_close(&l->slots[i].dirs);
    }
    sandbox_nat_end(l);
    sandbox_resctrl_end(l);
    sandbox_rundir_drop_spares(l);
    sandbox_cgroup_sweep(&l->cg, l->slots_max);
    sandbox_cgroup_end(&l->cg);
    sandbox_helpers_end_unpacking(l); /* last, as it can take seconds */
}

int sandbox_launcher_main(const struct sandbox_launcher_config *config)
{
    static struct launcher l;
    struct err e = { 0 };
    REQUIRE(config->listen_fds_len <= SANDBOX_LISTEN_MAX);
    l.config = config;
    l.settings = config->settings;
    snprintf(l.spare_prefix, sizeof(l.spare_prefix), "%s%d-%06x-", SANDBOX_SPARE, (int)getpid(),
             (unsigned)(sys_random_u64() & 0xffffff));
    l.exe = l.exe_tree = l.host_mnt = l.host_root = l.host_net = l.host_uts = l.layers = l.runs =
        l.spool = l.storage_userns = -1;
    l.agent_sock.fd = l.agent_pid.fd = l.signals.fd = l.memory.oom.fd = -1;
    l.disks = l.scan.watch.fd = l.scan.making = l.scan.inventory = -1;
    for (size_t i = 0; i < BOX_KEYS_MAX; i++) {
        l.keys[i].fd = -1;
    }
    list_init(&l.queue);
    list_init(&l.waiting);
    list_init(&l.helpers);
    if (launcher_start(&l, &e) < 0) {
        log_error("%s", e.text);
        return 1;
    }
    sys_proc_rest();
    launcher_serve(&l);
    launcher_end(&l);
    return 0;
}
