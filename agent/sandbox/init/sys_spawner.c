/*
 * A slot's spawner. The launcher forks it once; it lives in the slot's cgroups (under cgroup v1),
 * and in a mount namespace with the slot's prepared mounts and id-mapped layers. For each run it
 * clones a set-up process into new namespaces, as the launcher's child (CLONE_PARENT). The clone
 * inherits the cgroups, so starting a run never writes cgroup.procs. The spawner holds a live run's
 * disk and caches, and keeps nothing else of a run. It runs under the jobs' seccomp filter
 * (sys_keyed.h).
 */
#include <errno.h>
#include <fcntl.h>
#include <linux/sched.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/init/sys_mount_attr.h"
#include "agent/sandbox/sys_data.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"

struct spawner {
    const struct slot_box *box;
    struct {
        struct digest id; /* DIGEST_NONE: free */
        uint64_t used;    /* `clock` at the last use, for LRU eviction */
    } layer[SLOT_LAYERS_MAX];
    uint64_t clock;
    int disk;   /* the disk of the live or just ended run, or -1 */
    int mounts; /* an ended sandbox's mount namespace, from SPAWN_HOLD; or -1 */
    struct cache_holds caches;
    /* The message queue directory of the IPC namespace that the slot's sandboxes share; -1: each
     * gets its own namespace. */
    int queues;
    struct slot_tcp tcp; /* to end connections left in the slot's loopback-only network namespace */
    bool tcp_empty;      /* no sandbox has used that namespace since its connections were ended */
    bool had_door;       /* the last sandbox had sockets that the agent may still be reading */
    /* cgroup v1: the memory hierarchy's directory name in /sys/fs/cgroup */
    char memory_view[PLAN_GROUP_CAP];
    size_t spec_len;
    char spec[SANDBOX_SPEC_MAX];
};

static void spawner_report(const struct spawner *s, uint32_t kind, const struct err *e)
{
    struct slot_report r = { .kind = kind };
    if (e != NULL) {
        r.rc = e->code;
        sandbox_text(r.text, e->text);
    }
    (void)sys_send_fds(s->box->sock, &r, sizeof(r), NULL, 0);
}

/* Finds the number n of the layer's mount l/<n>. If the layer is not attached yet, attaches it in
 * place of the least recently used one. */
static int spawner_layer(struct spawner *s, const struct digest *id, unsigned *ret,
                         uint32_t *attached, struct err *e)
{
    size_t oldest = 0;
    for (size_t i = 0; i < SLOT_LAYERS_MAX; i++) {
        if (digest_eq(&s->layer[i].id, id)) {
            s->layer[i].used = ++s->clock;
            *ret = (unsigned)i;
            return 0;
        }
        if (s->layer[i].used < s->layer[oldest].used) {
            oldest = i;
        }
    }
    if (s->layer[oldest].id.algo != DIGEST_NONE) {
        (void)sandbox_mount_detach_layer((unsigned)oldest);
        s->layer[oldest].id = (struct digest){ .algo = DIGEST_NONE };
    }
    int rc = sandbox_mount_attach_layer(s->box, DIGEST_HEX_TEXT(id), (unsigned)oldest, e);
    if (rc == 0) {
        s->layer[oldest].id = *id;
        s->layer[oldest].used = ++s->clock;
        *ret = (unsigned)oldest;
        (*attached)++;
    }
    return rc;
}

static void spawner_forget(struct spawner *s, const struct digest *id)
{
    for (size_t i = 0; i < SLOT_LAYERS_MAX; i++) {
        if (s->layer[i].id.algo != DIGEST_NONE && digest_eq(&s->layer[i].id, id)) {
            (void)sandbox_mount_detach_layer((unsigned)i);
            s->layer[i].id = (struct digest){ .algo = DIGEST_NONE };
            s->layer[i].used = 0;
        }
    }
}

/* Does the same layer appear again higher up? Images do repeat layers, mostly empty ones, but an
 * overlay accepts each directory only once. Keeping only the highest gives the same contents. */
static bool comes_again(const struct sandbox_spec *spec, size_t at)
{
    for (size_t i = at + 1; i < spec->layers_len; i++) {
        if (digest_eq(&spec->layers[i], &spec->layers[at])) {
            return true;
        }
    }
    return false;
}

static int spawner_plan(struct spawner *s, struct sandbox_job *job, uint32_t *attached,
                        struct err *e)
{
    unsigned layers[SANDBOX_LAYERS_MAX];
    char payload[SANDBOX_DIR_CAP + 16];
    struct sandbox_spec spec = job->spec;
    spec.layers_len = 0;
    for (size_t i = 0; i < job->spec.layers_len; i++) {
        if (comes_again(&job->spec, i)) {
            continue;
        }
        int rc = spawner_layer(s, &job->spec.layers[i], &layers[spec.layers_len++], attached, e);
        if (rc < 0) {
            return rc;
        }
    }
    snprintf(payload, sizeof(payload), "runs/%s/in", job->request.dir);
    const struct plan_facts facts = {
        .layers = layers,
        .payload_dir = job->request.payload_layer != 0 ? payload : NULL,
        .strict = s->box->strict,
        .is_rootless = s->box->is_rootless,
        .proc_needless = job->request.proc_needless,
        .groups_v2 = job->fd[SPAWN_FD_CGROUP] >= 0,
        .disk = job->attachments != NULL ? job->attachments->disk : -1,
    };
    return sandbox_plan_make(&spec, &facts, &job->plan, e);
}

static int spawner_decode(struct spawner *s, struct sandbox_job *job, struct err *e)
{
    struct stat st;
    if (fstat(job->fd[SPAWN_FD_SPEC], &st) < 0 || st.st_size > SANDBOX_SPEC_MAX) {
        return err_say(e, -EINVAL, "the sandbox's spec (the run's settings) is too large");
    }
    ssize_t n = sys_pread_full(job->fd[SPAWN_FD_SPEC], s->spec, (size_t)st.st_size, 0);
    if (n < 0) {
        return err_set(e, (int)n, "cannot read the sandbox's spec (the run's settings)");
    }
    s->spec_len = (size_t)n;
    int rc = sandbox_spec_decode(s->spec, (size_t)n, &job->spec, e);
    if (rc == 0 && job->request.hostname[0] != '\0') {
        job->spec.hostname = job->request.hostname;
    }
    return rc;
}

/* Clones the set-up process as our sibling, so that the launcher is its parent and reaps it. */
static pid_t spawner_clone(const struct spawner *s, struct sandbox_job *job, int *ret_pidfd)
{
    struct clone_args a = {
        .flags = (uint64_t)(CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWUTS | CLONE_PARENT | CLONE_PIDFD |
                            (s->queues >= 0 ? 0 : CLONE_NEWIPC)),
        .pidfd = (uint64_t)(uintptr_t)ret_pidfd,
    };
    if (job->fd[SPAWN_FD_CGROUP] >= 0) {
        a.flags |= CLONE_INTO_CGROUP;
        a.cgroup = (unsigned)job->fd[SPAWN_FD_CGROUP];
    }
    const pid_t pid = sandbox_keyed_clone3(&a, sizeof(a));
    return pid < 0 ? -errno : pid;
}

/* Runs in the new clone. Closes the descriptors that lead to the host or to earlier runs'
 * caches. */
static void clone_forget(struct spawner *s, struct sandbox_job *job)
{
    for (size_t i = SPAWN_FD_INVENTORY; i < SPAWN_FDS_MAX; i++) {
        job->fd[i] = fd_close(job->fd[i]);
    }
    for (size_t i = 0; i < s->caches.len; i++) {
        fd_close(s->caches.v[i].mount);
        fd_close(s->caches.v[i].file);
    }
    fd_close(s->queues);
    sandbox_tcp_close(&s->tcp);
}

static void spawner_free_ports(struct spawner *s)
{
    const int rc = s->tcp_empty ? 0 : sandbox_tcp_end_leftovers(&s->tcp, false);
    if (rc < 0) {
        log_warn(
            "slot %u: cannot end the connections that its last run left (%s): their ports stay in use",
            s->box->slot, err_name(rc));
    }
    s->tcp_empty = true;
}

/* Releases the last run's disk and caches, and discards what it left in the IPC namespace. */
static void spawner_let_go(struct spawner *s)
{
    s->disk = sandbox_disk_end(s->disk);
    sandbox_cache_rest(&s->caches);
    sandbox_ipc_renew(&s->queues);
}

/* Cleans up after building a sandbox. One that could not have been built ahead
 * (sandbox_pool_has_kind()) was built from the run's full spec, which is wiped so that later
 * sandboxes do not inherit it. */
static void spawner_built(struct spawner *s, struct sandbox_job *job)
{
    if (!sandbox_pool_has_kind(&job->spec)) {
        mem_wipe(s->spec, s->spec_len);
    }
    if (job->attachments != NULL) {
        s->disk = fd_take(&job->attachments->disk);
        job->attachments = sandbox_attachments_free(job->attachments);
    }
    sandbox_spec_release(&job->spec);
}

static void spawner_build(struct spawner *s, struct sandbox_job *job)
{
    struct err e = { 0 };
    struct slot_report r = { .kind = REPORT_CLONED };
    AUTO_FD int pidfd = -1;
    int rc = spawner_decode(s, job, &e);
    spawner_let_go(s);
    spawner_free_ports(s);
    if (rc == 0 && sandbox_spec_has_outfit(&job->spec)) {
        rc = sandbox_attachments_gather(job, &s->caches, &e);
    }
    if (rc == 0) {
        rc = spawner_plan(s, job, &r.attached, &e);
    }
    if (rc == 0) {
        pid_t pid = spawner_clone(s, job, &pidfd);
        if (pid == 0) {
            clone_forget(s, job);
            sandbox_init_main(job);
        }
        s->tcp_empty = false;
        s->had_door = job->spec.door != SANDBOX_NO_DOOR || job->spec.ports_len != 0;
        r.pid = pid;
        rc = pid < 0 ? err_set(&e, (int)pid, "cannot create the sandbox's first process") : 0;
    }
    if (rc == 0) {
        (void)sys_send_fds(s->box->sock, &r, sizeof(r), &pidfd, 1);
    }
    spawner_built(s, job);
    if (rc < 0) {
        spawner_let_go(s);
        spawner_report(s, REPORT_FAILED, &e);
    }
}

static void spawner_renew(struct spawner *s)
{
    if (sandbox_cgroup_renew(s->box->memory_dir, s->box->slot) == 0) {
        sandbox_mount_group_again(s->memory_view);
    } else { /* another process is in the cgroup, so keep it and drop its page cache */
        (void)sys_write_text(s->box->memory_dir, "memory.force_empty", "0");
    }
}

/* Does the cleanup that was deferred so as not to delay the last run's end. It releases the run's
 * mounts and, under cgroup v1, replaces the memory cgroup so that leftover page cache is not
 * charged to the next run. The pages stay cached, since they are mostly the image's and will be
 * needed again. Replacing the cgroup takes milliseconds, so it is skipped if little memory is
 * charged. */
static void spawner_clean(struct spawner *s)
{
    char text[32];
    uint64_t used = UINT64_MAX;
    s->mounts = fd_close(s->mounts);
    spawner_let_go(s);
    if (!s->had_door) {
        spawner_free_ports(s);
    }
    ssize_t n = s->box->memory_dir < 0 ? -1
                                       : sys_read_text(s->box->memory_dir, "memory.usage_in_bytes",
                                                       text, sizeof(text));
    if (n > 0) {
        (void)str_u64((struct str){ text, (size_t)n }, &used);
    }
    if (s->box->memory_dir >= 0 && used > SLOT_LITTLE_BYTES) {
        spawner_renew(s);
    }
    spawner_report(s, REPORT_CLEANED, NULL);
}

/* Waits for the next request, and meanwhile releases idle caches when their time is up. */
static void spawner_await(struct spawner *s)
{
    struct pollfd p = { .fd = s->box->sock, .events = POLLIN };
    for (int ms; (ms = sandbox_cache_check(&s->caches)) >= 0 && poll(&p, 1, ms) == 0;) {
    }
}

/* Moves each of the n descriptors that came with a request, which fill job->fd without gaps, to the
 * index given by its bit in request.has. */
static void spread_fds(struct sandbox_job *job, size_t n)
{
    for (size_t i = SPAWN_FDS_MAX; i > 0 && n > 0; i--) {
        if ((job->request.has & BIT(i - 1)) != 0) {
            const int fd = fd_take(&job->fd[--n]);
            job->fd[i - 1] = fd;
        }
    }
}

static void spawner_serve(struct spawner *s, struct sandbox_job *job)
{
    for (;;) {
        spawner_await(s);
        size_t fds = 0;
        for (size_t i = 0; i < SPAWN_FDS_MAX; i++) {
            job->fd[i] = -1;
        }
        ssize_t n = sys_recv_fds(s->box->sock, &job->request, sizeof(job->request), job->fd,
                                 SPAWN_FDS_MAX, &fds);
        if (n != (ssize_t)sizeof(job->request)) {
            _exit(0); /* the launcher is gone */
        }
        job->request.dir[SANDBOX_DIR_CAP - 1] = '\0';
        job->request.hostname[sizeof(job->request.hostname) - 1] = '\0';
        if (job->request.kind == SPAWN_BUILD) {
            spread_fds(job, fds);
            spawner_build(s, job);
        } else if (job->request.kind == SPAWN_FORGET) {
            spawner_forget(s, &job->request.layer);
        } else if (job->request.kind == SPAWN_HOLD) {
            s->mounts = fd_take(&job->fd[0]);
        } else if (job->request.kind == SPAWN_DROP) {
            s->mounts = fd_close(s->mounts);
        } else {
            spawner_clean(s);
        }
        for (size_t i = 0; i < SPAWN_FDS_MAX; i++) {
            job->fd[i] = fd_close(job->fd[i]);
        }
    }
}

/* ---- starting ---- */

/* The header of the memory file SPAWNER_BOX, which configures a spawner. The seccomp filter's
 * instructions and resolv.conf's text follow. */
struct box_file {
    struct slot_box box;
    uint32_t has; /* bit n: descriptor SPAWNER_FD + n is open */
    uint32_t filter_len;
    uint32_t resolv_len;
};

static int box_write(const struct slot_box *box, const int fds[SPAWNER_FDS], struct err *e)
{
    struct box_file f = { .box = *box,
                          .filter_len = box->filter->len,
                          .resolv_len = (uint32_t)strlen(box->resolv_conf) };
    for (size_t i = 0; i < SPAWNER_FDS; i++) {
        f.has |= fds[i] >= 0 || i == SPAWNER_BOX ? BIT(i) : 0;
    }
    AUTO_FD int fd = memfd_create("box", MFD_CLOEXEC);
    int rc = fd < 0 ? -errno : sys_write_full(fd, &f, sizeof(f));
    if (rc == 0) {
        rc = sys_write_full(fd, box->filter->filter, box->filter->len * sizeof(struct sock_filter));
    }
    if (rc == 0) {
        rc = sys_write_full(fd, box->resolv_conf, f.resolv_len);
    }
    return rc < 0 ? err_set(e, rc, "cannot configure the process that creates sandboxes")
                  : fd_take(&fd);
}

int sandbox_spawner_exec(const struct slot_box *box, int exe_tree, struct err *e)
{
    int fds[SPAWNER_FDS] = {
        [SPAWNER_SOCK] = box->sock,
        [SPAWNER_USERNS] = box->userns,
        [SPAWNER_IDMAP] = box->idmap,
        [SPAWNER_NETNS] = box->netns,
        [SPAWNER_HOST_NETNS] = box->host_netns,
        [SPAWNER_MEMORY] = box->memory_dir,
        [SPAWNER_EXE] = exe_tree,
    };
    char name[] = "init";
    char empty[] = "";
    char *argv[] = { name, NULL };
    char *env[] = { NULL };
    fds[SPAWNER_BOX] = box_write(box, fds, e);
    if (fds[SPAWNER_BOX] < 0) {
        return fds[SPAWNER_BOX];
    }
    int high[SPAWNER_FDS];
    for (size_t i = 0; i < SPAWNER_FDS; i++) {
        high[i] = fds[i] < 0 ? -1 : fd_dup(fds[i], 600);
    }
    for (size_t i = 0; i < SPAWNER_FDS; i++) {
        if (high[i] >= 0 && dup2(high[i], SPAWNER_FD + (int)i) < 0) {
            return err_set(e, -errno,
                           "cannot pass open files to the process that creates sandboxes");
        }
    }
    (void)syscall(SYS_close_range, 3, SPAWNER_FD - 1, 0);
    (void)syscall(SYS_close_range, SPAWNER_FD + SPAWNER_FDS, ~0u, 0);
    (void)syscall(SYS_execveat, SPAWNER_FD + SPAWNER_EXE, empty, argv, env, AT_EMPTY_PATH);
    return err_set(e, -errno, "cannot start the process that creates sandboxes");
}

/* Reads the struct slot_box back from the memory file, and marks all descriptors close-on-exec. */
static int box_read(struct slot_box *ret)
{
    static struct sock_fprog filter;
    struct box_file f;
    uint64_t at = sizeof(f);
    int fd = SPAWNER_FD + SPAWNER_BOX;
    if (sys_pread_full(fd, &f, sizeof(f), 0) != (ssize_t)sizeof(f)) {
        return -EBADF;
    }
    size_t filter_size = f.filter_len * sizeof(struct sock_filter);
    filter.filter = mem_alloc(filter_size);
    char *resolv = mem_zalloc(f.resolv_len + 1);
    if (sys_pread_full(fd, filter.filter, filter_size, at) != (ssize_t)filter_size ||
        sys_pread_full(fd, resolv, f.resolv_len, at + filter_size) != (ssize_t)f.resolv_len) {
        return -EIO;
    }
    filter.len = (unsigned short)f.filter_len;
    *ret = f.box;
    ret->filter = &filter;
    ret->resolv_conf = resolv;
    int *const places[] = { &ret->sock,  &ret->userns,     &ret->idmap,
                            &ret->netns, &ret->host_netns, &ret->memory_dir };
    for (size_t i = 0; i < ARRAY_LEN(places); i++) {
        *places[i] = (f.has & BIT(i)) != 0 ? SPAWNER_FD + (int)i : -1;
    }
    fd_close(fd);
    (void)syscall(SYS_close_range, 3, ~0u, 4 /* CLOSE_RANGE_CLOEXEC */);
    return 0;
}

/* Makes the agent's binary non-executable through /proc/self/exe, both for a job's process before
 * its exec and for a "#!/proc/self/exe" script in an image (CVE-2019-5736). */
static int forbid_exe(void)
{
    int fd = SPAWNER_FD + SPAWNER_EXE;
    int rc = sandbox_mount_forbid_exec(fd, "exe");
    fd_close(fd);
    return rc;
}

struct network_step {
    struct spawner *s;
    struct err *e;
    int rc;
};

static int enter_network(void *arg)
{
    struct network_step *step = arg;

    step->rc = sandbox_mount_prepare_network(step->s->box, step->e);
    if (step->rc == 0) {
        /* This must precede loading the seccomp filter, which refuses sock_diag sockets. */
        sandbox_tcp_open(&step->s->tcp);
    }
    return 0;
}

/* Does what needs the slot's network namespace. A rootless spawner could never return to the host's
 * network, which some runs get. It leaves this to a child that shares its memory, descriptors and
 * mounts, and then drops the host's /dev and /sys. */
static int prepare_network(struct spawner *s, struct err *e)
{
    static char stack[64 * 1024] __attribute__((aligned(64)));
    struct network_step step = { .s = s, .e = e, .rc = -ECHILD };

    if (!s->box->is_rootless) {
        (void)enter_network(&step);
        return step.rc;
    }
    const pid_t pid = clone(enter_network, stack + sizeof(stack),
                            CLONE_VM | CLONE_VFORK | CLONE_FILES | SIGCHLD, &step);
    if (pid < 0 || waitpid(pid, NULL, 0) < 0 ||
        sandbox_keyed_umount2("host", MNT_DETACH | UMOUNT_NOFOLLOW) < 0) {
        return err_set(e, -errno, "cannot prepare the sandbox's network");
    }
    return step.rc;
}

static int spawner_prepare(struct spawner *s, struct sandbox_plan *plan, struct err *e)
{
    const struct slot_box *box = s->box;
    struct buf AUTO_BUF nat = BUF_INIT(16384);
    struct buf AUTO_BUF groups = BUF_INIT(65536);
    sandbox_resolv_nat(str_of(box->resolv_conf), &nat);
    int rc = buf_error(&nat) < 0
                 ? err_set(e, buf_error(&nat), "cannot write resolv.conf for sandboxes")
                 : sys_read_file(AT_FDCWD, "/proc/self/cgroup", 65535, &groups, e);
    if (rc < 0) {
        return rc;
    }
    const struct plan_slot slot = {
        .slot = box->slot,
        .resolv_conf = box->resolv_conf,
        .resolv_nat = buf_cstr(&nat),
        .groups = buf_str(&groups),
    };
    rc = sandbox_plan_slot(&slot, plan, e);
    rc = rc == 0 ? sandbox_mount_prepare_slot(box, plan, e) : rc;
    rc = rc == 0 ? prepare_network(s, e) : rc;
    return rc == 0 ? sandbox_mount_apply(box, plan, e) : rc;
}

static void spawner_main(const struct slot_box *box)
{
    struct err e = { 0 };
    struct spawner *s = mem_zalloc(sizeof(*s));
    struct sandbox_job *job = mem_zalloc(sizeof(*job));
    sigset_t all;
    prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
    /* Block all signals. init inherits this mask, so an order from the launcher (a signal) that
     * arrives before init's signalfd exists stays pending. */
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, NULL);
    s->box = box;
    s->disk = s->mounts = s->queues = -1;
    job->box = box;
    (void)sandbox_keyed_new_keyring();
    /* init should survive an OOM kill, to record what happened. This write fails without
     * CAP_SYS_RESOURCE; the launcher then writes the record if init is killed. */
    (void)sys_write_text(AT_FDCWD, "/proc/self/oom_score_adj", "-1000");
    int rc = forbid_exe();
    if (rc < 0) {
        err_set(&e, rc, "cannot make the agent's binary non-executable inside sandboxes");
    } else {
        rc = spawner_prepare(s, &job->plan, &e);
        (void)str_copy(s->memory_view, sizeof(s->memory_view),
                       str_of(sandbox_plan_memory_group(&job->plan)));
    }
    /* As root we can load the filter without no_new_privs, which the job's process would
     * inherit. */
    rc = rc == 0 ? sandbox_filter_load_gated(box->filter, &job->listener, &e) : rc;
    spawner_report(s, REPORT_READY, rc < 0 ? &e : NULL);
    if (rc < 0) {
        _exit(1);
    }
    spawner_serve(s, job);
    _exit(0);
}

void sandbox_main_hook(int argc, char **argv)
{
    static struct slot_box box;
    struct stat st;
    if (argc != 1 || argv == NULL || strcmp(argv[0], "init") != 0 || environ[0] != NULL ||
        fstat(SPAWNER_FD + SPAWNER_BOX, &st) < 0 || st.st_nlink != 0) {
        return;
    }
    if (box_read(&box) < 0) {
        _exit(1);
    }
    spawner_main(&box);
}
