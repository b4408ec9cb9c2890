/* The launcher's handling of the agent process: its user, starting and restarting it, and its
 * requests. */
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_idmap.h"
#include "agent/sandbox/launcher/sys_launcher.h"
#include "agent/sandbox/network/sys_nat.h"
#include "agent/sandbox/sys_data.h"
#include "common/backoff.h"
#include "common/log.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys_child.h"
#include "common/sys/sys_user.h"

enum { BACKOFF_FIRST_MS = 200, BACKOFF_MAX_MS = 10000, LIVED_LONG_MS = 60000 };

/* ---- the agent's user ---- */

int sandbox_agent_user_find(struct launcher *l, const char *user, struct err *e)
{
    if (l->settings->is_rootless) {
        return 0; /* the only id is 0; the agent process has it without capabilities */
    }
    int rc = sys_user_find(user, &l->agent_uid, &l->agent_gid, e);
    if (rc < 0) {
        return rc;
    }
    if (l->agent_uid == 0) {
        return err_say(e, -EINVAL,
                       "node.user '%s' is root, but the agent process must run without "
                       "privileges: name another user",
                       user);
    }
    return 0;
}

/* ---- starting ---- */

static int agent_drop_rights(const struct launcher *l, struct err *e)
{
    gid_t gid = l->agent_gid;
    sandbox_rlimit_raise_nofile();
    for (int cap = 0; cap <= 63 && prctl(PR_CAPBSET_DROP, cap, 0, 0, 0) == 0; cap++) {
    }
    if (setgroups(1, &gid) < 0 || setresgid(gid, gid, gid) < 0 ||
        setresuid(l->agent_uid, l->agent_uid, l->agent_uid) < 0) {
        return err_set(e, -errno, "cannot become user %u to start the agent process", l->agent_uid);
    }
    if (prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0) < 0 ||
        prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0) {
        return err_set(e, -errno, "cannot drop privileges to start the agent process");
    }
    return 0;
}

/* Puts the launcher's socket at descriptor 3 and the listening sockets from 4 on. All others are
 * closed, now or on exec. Returns a descriptor of the program to execute, or -Exxx. */
static int agent_descriptors(const struct launcher *l, int sock, struct err *e)
{
    int high[SANDBOX_LISTEN_MAX + 2];
    size_t n = l->config->listen_fds_len;
    for (size_t i = 0; i <= n; i++) {
        high[i] = fd_dup(i == 0 ? sock : l->config->listen_fds[i - 1], 600);
        if (high[i] < 0) {
            return err_set(e, high[i], "cannot pass a descriptor to start the agent process");
        }
    }
    int exe = fd_dup(l->exe, 600);
    for (size_t i = 0; i <= n; i++) {
        if (dup2(high[i], SANDBOX_AGENT_FD + (int)i) < 0) {
            return err_set(e, -errno, "cannot pass a descriptor to start the agent process");
        }
    }
    if (exe < 0 || syscall(SYS_close_range, SANDBOX_LISTEN_FD + n, 599u, 0) < 0) {
        return err_set(e, -errno, "cannot close descriptors to start the agent process");
    }
    (void)syscall(SYS_close_range, 600u, ~0u, 4 /* CLOSE_RANGE_CLOEXEC */);
    return exe;
}

static void agent_child(struct launcher *l, int sock, pid_t parent)
{
    struct err e = { 0 };
    sigset_t none;
    int exe = -1;
    int rc = setns(l->host_mnt, CLONE_NEWNS) < 0
                 ? err_set(&e, -errno, "cannot enter the host's mounts to start the agent process")
                 : 0;
    /* setns() leaves any chroot, so return to the root that the launcher was started with. */
    if (rc == 0 && (fchdir(l->host_root) < 0 || chroot(".") < 0)) {
        rc = err_set(&e, -errno, "cannot enter the host's root to start the agent process");
    }
    if (rc == 0) {
        rc = exe = agent_descriptors(l, sock, &e);
    }
    if (rc >= 0) {
        rc = agent_drop_rights(l, &e);
    }
    for (int sig = 1; sig <= 64; sig++) {
        (void)signal(sig, SIG_DFL);
    }
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    if (rc == 0) {
        sys_child_die_with(parent);
        static char empty[] = "";
        (void)syscall(SYS_execveat, exe, empty, l->config->agent_argv, environ, AT_EMPTY_PATH);
        err_set(&e, -errno, "cannot start the agent process");
    }
    log_error("%s", e.text);
    _exit(1);
}

/* Watches the agent's pidfd and socket. On failure it kills the process, so that the next try
 * starts afresh. */
static int agent_watch(struct launcher *l, pid_t pid, int sock)
{
    int pidfd = sys_pidfd_open(pid);
    int rc = pidfd < 0
                 ? pidfd
                 : sandbox_launcher_watch(l, &l->agent_pid, WATCH_AGENT_PID, pidfd, l, EPOLLIN);
    if (rc < 0) {
        fd_close(sock);
    } else {
        rc = sandbox_launcher_watch(l, &l->agent_sock, WATCH_AGENT_SOCK, sock, l, EPOLLIN);
    }
    if (rc < 0) {
        sandbox_launcher_unwatch(l, &l->agent_pid);
        (void)kill(pid, SIGKILL);
        (void)waitpid(pid, NULL, 0);
    }
    return rc;
}

static void agent_hello(struct launcher *l)
{
    struct sandbox_msg m = { .type = SANDBOX_MSG_HELLO };
    m.number[SANDBOX_H_SLOTS] = l->run_slots;
    m.number[SANDBOX_H_WORKER_SLOTS] = l->extra_at - l->run_slots;
    m.number[SANDBOX_H_EXTRA_SLOTS] = (l->slots_max - l->extra_at) / 2;
    m.number[SANDBOX_H_CGROUP_VERSION] = (uint64_t)l->cg.version;
    m.number[SANDBOX_H_FLAGS] = (l->cg.can[CG_MEMORY] ? SANDBOX_HELLO_MEMORY : 0u) |
                                (l->cg.can[CG_CPU] ? SANDBOX_HELLO_CPU : 0u) |
                                (l->cg.can[CG_PIDS] ? SANDBOX_HELLO_PIDS : 0u) |
                                (l->cg.can[CG_BLKIO] ? SANDBOX_HELLO_IO : 0u) |
                                (sandbox_idmap_shared(l) ? SANDBOX_HELLO_SHARED_IDS : 0u) |
                                (l->settings->is_rootless ? SANDBOX_HELLO_ROOTLESS : 0u);
    m.number[SANDBOX_H_MEMORY] = sandbox_launcher_memory(l);
    m.number[SANDBOX_H_MEMORY_LEFT] = sandbox_memory_measure_left(l);
    m.number[SANDBOX_H_CPUS_MILLI] = sandbox_cgroup_cpus(&l->cg);
    m.number[SANDBOX_H_UID_BASE] = l->settings->sandbox.uid_base;
    m.number[SANDBOX_H_BOOT_HASH] = (uint32_t)map_hash(0, 0, l->boot_id, strlen(l->boot_id)) | 1;
    sandbox_agent_send(l, &m, NULL, 0);
}

int sandbox_agent_fork(struct launcher *l, struct err *e)
{
    int sock[2];
    pid_t parent = getpid();
    int rc = sys_seqpacket_pair(sock);
    if (rc < 0) {
        return err_set(e, rc, "cannot create a socket pair to start the agent process");
    }
    (void)fd_set_nonblock(sock[0], 1);
    pid_t pid = fork();
    if (pid == 0) {
        agent_child(l, sock[1], parent);
    }
    fd_close(sock[1]);
    if (pid < 0) {
        rc = err_set(e, -errno, "cannot start the agent process");
        fd_close(sock[0]);
        return rc;
    }
    l->agent = pid;
    l->agent_end = sock[0];
    return 0;
}

int sandbox_agent_start(struct launcher *l, struct err *e)
{
    int rc = l->agent == 0 ? sandbox_agent_fork(l, e) : 0;
    if (rc < 0) {
        return rc;
    }
    rc = agent_watch(l, l->agent, l->agent_end);
    if (rc < 0) {
        l->agent = 0;
        return err_set(e, rc, "cannot start the agent process");
    }
    l->agent_ready = false;
    l->agent_started_ms = sys_mono_ms();
    l->agent_restart_ms = 0;
    sandbox_scan_report(l);
    agent_hello(l);
    return 0;
}

/* ---- the agent's socket ---- */

static void queue_drop(struct launcher *l, struct queued_msg *q)
{
    list_remove(&q->link);
    for (size_t i = 0; i < q->fds_len; i++) {
        fd_close(q->fds[i]);
    }
    mem_free(q);
    l->queue_len--;
}

static void waiting_drop(struct launcher *l, struct waiting_run *w)
{
    list_remove(&w->link);
    l->waiting_len--;
    fd_close(w->spec_fd);
    fd_close(w->payload_fd);
    sandbox_secrets_drop(w->secrets_fd);
    mem_free(w);
}

static void hang_up(struct launcher *l, const char *why)
{
    if (why != NULL) {
        log_error("closing the connection to the agent process: %s", why);
    }
    sandbox_launcher_unwatch(l, &l->agent_sock);
    while (!list_empty(&l->waiting)) {
        waiting_drop(l, LIST_ITEM(l->waiting.next, struct waiting_run, link));
    }
    while (!list_empty(&l->queue)) {
        queue_drop(l, LIST_ITEM(l->queue.next, struct queued_msg, link));
    }
    sandbox_adopt_stop(l);
    sandbox_slot_forget_leases(l);
    if (why != NULL && l->agent > 0) {
        (void)kill(l->agent, SIGKILL);
    }
}

void sandbox_agent_on_exit(struct launcher *l)
{
    int status = 0;
    uint64_t now = sys_mono_ms();
    (void)waitpid(l->agent, &status, WNOHANG);
    sandbox_launcher_unwatch(l, &l->agent_pid);
    hang_up(l, NULL);
    l->agent = 0;
    if (WIFEXITED(status) && WEXITSTATUS(status) == SANDBOX_AGENT_DONE) {
        l->stopping = true;
    }
    if (l->stopping) {
        return;
    }
    bool lived = now - l->agent_started_ms >= LIVED_LONG_MS;
    l->agent_failures = lived ? 1 : l->agent_failures + 1;
    const uint64_t pause_ms =
        backoff_get_pause_ms(l->agent_failures, BACKOFF_FIRST_MS, BACKOFF_MAX_MS);
    l->agent_restart_ms = now + pause_ms;
    /* Feed systemd's watchdog: no pings arrive until the next agent process is up. */
    (void)sys_sd_notify("WATCHDOG=1");
    log_error("the agent process ended (%s %d); restarting it in %llu ms",
              WIFSIGNALED(status) ? "signal" : "exit",
              WIFSIGNALED(status) ? WTERMSIG(status) : WEXITSTATUS(status),
              (unsigned long long)pause_ms);
}

bool sandbox_agent_send_room(const struct launcher *l)
{
    return l->agent_sock.fd >= 0 && l->queue_len < 64;
}

static void agent_want(struct launcher *l, uint32_t events)
{
    struct epoll_event ev = { .events = events, .data = { .ptr = &l->agent_sock } };
    (void)epoll_ctl(l->epoll, EPOLL_CTL_MOD, l->agent_sock.fd, &ev);
}

static void agent_queue(struct launcher *l, const uint8_t *bytes, const int *fds, size_t fds_len)
{
    struct queued_msg *q = l->queue_len < QUEUE_MAX ? mem_zalloc(sizeof(*q)) : NULL;
    if (q == NULL) {
        hang_up(l, "it does not read its messages");
        return;
    }
    memcpy(q->bytes, bytes, SANDBOX_MSG_SIZE);
    while (q->fds_len < fds_len && (q->fds[q->fds_len] = fd_dup(fds[q->fds_len], 3)) >= 0) {
        q->fds_len++;
    }
    while (q->fds_len < fds_len && q->fds_len > 0) { /* a dup failed: send no descriptors */
        fd_close(q->fds[--q->fds_len]);
    }
    list_push_back(&l->queue, &q->link);
    l->queue_len++;
    agent_want(l, EPOLLIN | EPOLLOUT);
}

void sandbox_agent_send(struct launcher *l, const struct sandbox_msg *m, const int *fds,
                        size_t fds_len)
{
    uint8_t bytes[SANDBOX_MSG_SIZE];
    if (l->agent_sock.fd < 0) {
        return; /* no agent process now; the next one catches up with an ADOPT request */
    }
    sandbox_msg_encode(m, bytes);
    int rc = list_empty(&l->queue)
                 ? sys_send_fds(l->agent_sock.fd, bytes, sizeof(bytes), fds, fds_len)
                 : -EAGAIN;
    if (rc == -EAGAIN) {
        agent_queue(l, bytes, fds, fds_len);
    } else if (rc < 0) {
        hang_up(l, rc == -EPIPE ? NULL : "its socket fails");
    }
}

static void agent_flush(struct launcher *l)
{
    while (!list_empty(&l->queue)) {
        struct queued_msg *q = LIST_ITEM(l->queue.next, struct queued_msg, link);
        int rc = sys_send_fds(l->agent_sock.fd, q->bytes, sizeof(q->bytes), q->fds, q->fds_len);
        if (rc == -EAGAIN) {
            return;
        }
        queue_drop(l, q);
    }
    agent_want(l, EPOLLIN);
    sandbox_adopt_continue(l);
}

/* ---- the agent's requests ---- */

static int run_start(struct launcher *l, struct waiting_run *m, const struct sandbox_spec *spec,
                     struct slot **ret, struct err *e)
{
    struct run_order o = {
        .spec = spec,
        .spec_fd = m->spec_fd,
        .payload = -1,
        .secrets = &m->secrets_fd,
        .arrival_us = m->arrival_us,
        .lease = m->lease,
    };
    AUTO_FD int payload = -1;
    if (spec->payload) {
        o.payload = payload =
            sandbox_rundir_payload_open(l, spec->run, m->payload_fd, &o.payload_bytes, e);
        if (payload < 0) {
            return payload;
        }
    }
    const bool fresh = sandbox_slot_layered(&o) || !sandbox_pool_has_kind(spec);
    struct slot *s = sandbox_pool_choose(l, spec, fresh ? NULL : sandbox_pool_key(l, spec));
    if (s == NULL) {
        return err_say(e, -EAGAIN, "no slot is free: all of this node's sandboxes are in use");
    }
    *ret = s;
    int rc = sandbox_slot_start(s, &o, e);
    sandbox_slot_drop_mounts(s);
    return rc;
}

static int run_request(struct launcher *l, struct waiting_run *m, struct err *e)
{
    static char blob[SANDBOX_SPEC_MAX];
    const int seals = F_SEAL_WRITE | F_SEAL_SHRINK | F_SEAL_GROW;
    int spec_fd = m->spec_fd;
    struct sandbox_spec spec;
    int have = fcntl(spec_fd, F_GET_SEALS);
    if (have < 0 || (have & seals) != seals) {
        return err_say(e, -EINVAL,
                       "internal error: the sandbox's spec is not sealed against changes");
    }
    ssize_t n = sys_pread_full(spec_fd, blob, sizeof(blob), 0);
    int rc = n < 0 ? (int)n : sandbox_spec_decode(blob, (size_t)n, &spec, e);
    if (rc < 0) {
        return rc;
    }
    if (!ulid_eq(spec.run, m->run) || spec.attempt != m->attempt) {
        rc = err_say(e, -EINVAL, "internal error: the sandbox's spec belongs to another run");
    } else if (spec.limits.network == SANDBOX_NETWORK_HOST && l->host_net < 0) {
        rc = err_say(e, -EPERM, "network = host needs sandbox.allow_host_network = yes");
    } else if (l->stopping) {
        rc = err_say(e, -ESHUTDOWN, "the node is stopping");
    } else if (spec.secrets != (m->secrets_fd >= 0)) {
        rc = err_say(e, -EINVAL,
                     "internal error: the sandbox's spec and its secrets do not belong together");
    } else if (spec.secrets) {
        struct sandbox_secret_at files[SANDBOX_SECRETS_MAX];
        size_t files_len;
        rc = sandbox_secrets_check(m->secrets_fd, files, &files_len, e);
    }
    for (size_t i = 0; rc == 0 && i < spec.layers_len; i++) {
        char hex[DIGEST_TEXT_CAP];
        if (faccessat(l->layers, digest_hex(&spec.layers[i], hex), F_OK, 0) < 0) {
            rc = err_say(e, -ESTALE,
                         "the image's layer %zu is not unpacked here, so the run cannot start",
                         i + 1);
        }
    }
    struct slot *s = NULL;
    if (rc == 0) {
        rc = run_start(l, m, &spec, &s, e);
    }
    if (rc == 0) {
        s->stop_asked = m->stop_asked;
    }
    sandbox_spec_release(&spec);
    return rc;
}

static void run_refused(struct launcher *l, const struct waiting_run *m, int rc, const char *text)
{
    struct sandbox_msg answer = {
        .type = SANDBOX_MSG_FAILED, .run = m->run, .attempt = m->attempt, .rc = rc
    };
    sandbox_text(answer.text, text);
    sandbox_agent_send(l, &answer, NULL, 0);
}

static bool run_wait(struct launcher *l, struct waiting_run *m)
{
    bool can = l->agent_sock.fd >= 0 && l->waiting_len < l->slots_max && sandbox_slot_soon_free(l);
    struct waiting_run *w = can ? mem_zalloc(sizeof(*w)) : NULL;
    if (w == NULL) {
        return false;
    }
    *w = *m;
    w->spec_fd = fd_dup(m->spec_fd, 3);
    if (w->spec_fd < 0) {
        mem_free(w);
        return false;
    }
    m->secrets_fd = m->payload_fd = -1; /* ownership has passed to w */
    list_push_back(&l->waiting, &w->link);
    l->waiting_len++;
    return true;
}

void sandbox_agent_slot_free(struct launcher *l)
{
    while (!list_empty(&l->waiting)) {
        struct err e = { 0 };
        struct waiting_run *w = LIST_ITEM(l->waiting.next, struct waiting_run, link);
        /* Unlink w first: if a send fails below, hang_up() frees every run on the list. */
        list_remove(&w->link);
        int rc = run_request(l, w, &e);
        if (rc == -EAGAIN && l->agent_sock.fd >= 0 && sandbox_slot_soon_free(l)) {
            list_push_front(&l->waiting, &w->link);
            return;
        }
        if (rc < 0) {
            run_refused(l, w, rc, e.text);
        }
        waiting_drop(l, w);
    }
}

static struct sandbox_lease read_lease(const struct sandbox_msg *m)
{
    return (struct sandbox_lease){ (uint32_t)m->number[SANDBOX_L_STOP_S],
                                   (uint32_t)m->number[SANDBOX_L_KILL_S] };
}

static void on_run(struct launcher *l, const struct sandbox_msg *m, int *fds)
{
    struct waiting_run w = {
        .run = m->run,
        .attempt = m->attempt,
        .spec_fd = fds[0],
        .payload_fd = m->value == 1 ? fd_take(&fds[1]) : -1,
        .secrets_fd = fd_take(&fds[m->value == 1 ? 2 : 1]),
        .arrival_us = sys_mono_us(),
        .lease = read_lease(m),
    };
    struct err e = { 0 };
    l->ordered_us = w.arrival_us;
    l->chores = true;
    int rc = run_request(l, &w, &e);
    if (rc < 0 && !(rc == -EAGAIN && run_wait(l, &w))) {
        run_refused(l, &w, rc, e.text);
    }
    fd_close(w.payload_fd);
    sandbox_secrets_drop(w.secrets_fd);
}

static struct waiting_run *find_waiting_run(struct launcher *l, const struct sandbox_msg *m)
{
    LIST_EACH (pos, &l->waiting) {
        struct waiting_run *w = LIST_ITEM(pos, struct waiting_run, link);
        if (w->attempt == m->attempt && ulid_eq(w->run, m->run)) {
            return w;
        }
    }
    return NULL;
}

static void stop_waiting(struct launcher *l, const struct sandbox_msg *m)
{
    struct waiting_run *w = find_waiting_run(l, m);
    if (w != NULL) {
        w->stop_asked = true;
    }
}

static void on_stop(struct launcher *l, const struct sandbox_msg *m)
{
    struct slot *s = sandbox_slot_find(l, m->run, m->attempt);
    if (s == NULL) {
        stop_waiting(l, m); /* the run is waiting for a slot, or has already ended */
        return;
    }
    if (sandbox_slot_order(s, INIT_STOP) < 0) {
        s->stop_asked = true; /* the run's init does not exist yet */
    }
}

static void on_set_lease(struct launcher *l, const struct sandbox_msg *m)
{
    struct slot *s = sandbox_slot_find(l, m->run, m->attempt);
    struct waiting_run *w = find_waiting_run(l, m);
    if (s != NULL) {
        sandbox_slot_set_lease(s, read_lease(m));
    } else if (w != NULL) {
        w->lease = read_lease(m);
    }
}

static void on_renew_leases(struct launcher *l, const struct sandbox_msg *m)
{
    sandbox_slot_renew_leases(l, read_lease(m));
    LIST_EACH (pos, &l->waiting) {
        struct waiting_run *w = LIST_ITEM(pos, struct waiting_run, link);
        if (w->lease.stop_s != 0) {
            w->lease = read_lease(m);
        }
    }
}

static void on_kill_for_memory(struct launcher *l, const struct sandbox_msg *m)
{
    struct slot *s = sandbox_slot_find(l, m->run, m->attempt);
    if (s != NULL && s->init.fd >= 0) {
        sandbox_memory_kill(s);
    }
}

static void on_weight(struct launcher *l, const struct sandbox_msg *m)
{
    struct slot *s = sandbox_slot_find(l, m->run, m->attempt);
    if (s != NULL && m->number[0] <= SANDBOX_WEIGHT_MAX) {
        s->applied.cpu_weight = m->number[0];
        sandbox_cgroup_weight(&l->cg, &s->dirs, m->number[0] != 0 ? m->number[0] : CGROUP_WEIGHT);
    }
}

static void on_ask_fullness(struct launcher *l, const struct sandbox_msg *m)
{
    const struct slot *s = sandbox_slot_find(l, m->run, m->attempt);
    struct sandbox_msg answer = { .type = SANDBOX_MSG_FULLNESS,
                                  .run = m->run,
                                  .attempt = m->attempt };
    struct sandbox_fullness f = { .disk_safe_us = UINT32_MAX };
    if (s != NULL && s->init.fd >= 0 && s->door >= 0) {
        char text[RUNDIR_CACHES_MAX];
        const struct str caches = sandbox_rundir_read_caches(s->run_dir, text);
        sandbox_hits_from_outside(s->file.pid, m->number[0] != 0, caches, &f);
        sandbox_hits_recall(s->run_dir, m->number[1], &f);
        f.hits |= sandbox_groups_hits(&s->file, &s->dirs);
    }
    for (size_t i = 0; i < SANDBOX_FILLS; i++) {
        answer.number[i] = f.percent[i];
    }
    answer.number[SANDBOX_FILLS] = f.hits;
    answer.number[SANDBOX_FILLS + 1] = f.fullest_cache.mount;
    answer.number[SANDBOX_FILLS + 2] = f.fullest_cache.percent;
    answer.number[SANDBOX_FILLS + 3] = f.disk_bytes;
    answer.number[SANDBOX_FILLS + 4] = f.disk_files;
    answer.number[SANDBOX_FILLS + 5] = f.disk_safe_us;
    sandbox_agent_send(l, &answer, NULL, 0);
}

/* Opens the addresses that a name on the run's egress list has just resolved to. */
static void on_egress(struct launcher *l, const struct sandbox_msg *m)
{
    struct slot *s = sandbox_slot_find(l, m->run, m->attempt);
    struct sandbox_msg answer = { .type = SANDBOX_MSG_EGRESS_SET,
                                  .run = m->run,
                                  .attempt = m->attempt };
    struct egress_net nets[SANDBOX_MSG_NETS];
    size_t n = 0;
    struct err e = { 0 };
    answer.rc = sandbox_msg_nets_get(m, nets, &n);
    if (answer.rc == 0) {
        answer.rc = s == NULL ? err_say(&e, -ENOENT, "the run has already ended")
                              : sandbox_nat_egress(s, nets, n, &e);
    }
    sandbox_text(answer.text, e.text);
    sandbox_agent_send(l, &answer, NULL, 0);
}

/* Tells systemd that we are ready. Only the status's first line is passed on, so that the agent
 * process cannot inject other sd_notify commands. */
static void report_ready(const char *status)
{
    char text[SANDBOX_TEXT_MAX + 32];
    snprintf(text, sizeof(text), "READY=1\nSTATUS=%.*s", (int)strcspn(status, "\r\n"), status);
    (void)sys_sd_notify(text);
}

static void on_ping(struct launcher *l)
{
    /* While stopping, extend systemd's stop timeout: the runs' grace periods may be longer. */
    (void)sys_sd_notify(l->stopping ? "WATCHDOG=1\nEXTEND_TIMEOUT_USEC=60000000" : "WATCHDOG=1");
    sandbox_memory_follow_others(l);
    sandbox_slot_trim(l);
    sandbox_slot_resend_leases(l);
    sandbox_nat_keep(l);
    if (l->unfinished && l->helpers_len == 0) {
        sandbox_helpers_sweep(l);
    }
    sandbox_launcher_refresh(l, false);
    sandbox_scan_tick(l);
}

static void on_ready(struct launcher *l, const struct sandbox_msg *m)
{
    if (l->agent_ready) {
        return;
    }
    l->agent_ready = true;
    l->agent_failures = 0;
    report_ready(m->text);
    if (l->config->on_ready != NULL) {
        l->config->on_ready(l->settings);
    }
    if (l->hup) {
        (void)kill(l->agent, SIGHUP);
    }
    l->hup = false;
}

static void agent_request(struct launcher *l, const struct sandbox_msg *m, int *fd)
{
    switch ((enum sandbox_msg_type)m->type) {
    case SANDBOX_MSG_READY:
        on_ready(l, m);
        break;
    case SANDBOX_MSG_PING:
        on_ping(l);
        break;
    case SANDBOX_MSG_RUN:
        on_run(l, m, fd);
        break;
    case SANDBOX_MSG_STOP:
        on_stop(l, m);
        break;
    case SANDBOX_MSG_SET_LEASE:
        on_set_lease(l, m);
        break;
    case SANDBOX_MSG_RENEW_LEASES:
        on_renew_leases(l, m);
        break;
    case SANDBOX_MSG_MEMORY:
        sandbox_memory_set(l, m->number[SANDBOX_M_ROOM], m->number[SANDBOX_M_IDLE],
                           m->number[SANDBOX_M_YIELDS] != 0, m->number[SANDBOX_M_FIRST]);
        break;
    case SANDBOX_MSG_KILL_FOR_MEMORY:
        on_kill_for_memory(l, m);
        break;
    case SANDBOX_MSG_WEIGHT:
        on_weight(l, m);
        break;
    case SANDBOX_MSG_ASK_FULLNESS:
        on_ask_fullness(l, m);
        break;
    case SANDBOX_MSG_EGRESS:
        on_egress(l, m);
        break;
    case SANDBOX_MSG_UNPACK:
        sandbox_helper_unpack(l, &m->digest, fd_take(&fd[0]), m->value != 0);
        break;
    case SANDBOX_MSG_REMOVE_RUN:
        sandbox_helper_remove_run(l, m->run, m->attempt);
        break;
    case SANDBOX_MSG_ADOPT:
        sandbox_adopt_begin(l, fd_take(&fd[0]));
        break;
    case SANDBOX_MSG_KEEP_LAYERS:
        sandbox_helper_keep_layers(l, fd[0]);
        break;
    case SANDBOX_MSG_FORGET_CACHES:
        sandbox_cache_forget(l->disks, m->text);
        sandbox_scan_ask(l);
        break;
    case SANDBOX_MSG_FULLNESS:
    case SANDBOX_MSG_MEMORY_LEFT:
    case SANDBOX_MSG_INVENTORY:
    case SANDBOX_MSG_HELLO:
    case SANDBOX_MSG_STARTED:
    case SANDBOX_MSG_ENDED:
    case SANDBOX_MSG_FAILED:
    case SANDBOX_MSG_UNPACKED:
    case SANDBOX_MSG_RUN_REMOVED:
    case SANDBOX_MSG_LAYER_REMOVED:
    case SANDBOX_MSG_ADOPTED:
    case SANDBOX_MSG_EGRESS_SET:
    default:
        break; /* sandbox_msg_decode() has already rejected these types */
    }
}

void sandbox_agent_on_sock(struct launcher *l, uint32_t events)
{
    if ((events & EPOLLOUT) != 0) {
        agent_flush(l);
    }
    for (int i = 0; i < 64 && l->agent_sock.fd >= 0; i++) {
        uint8_t bytes[SANDBOX_MSG_SIZE + 1];
        struct sandbox_msg m;
        int fd[SANDBOX_MSG_REQUEST_FDS] = { -1, -1, -1 };
        size_t fds = 0;
        ssize_t n = sys_recv_fds(l->agent_sock.fd, bytes, sizeof(bytes), fd, ARRAY_LEN(fd), &fds);
        if (n == -EAGAIN) {
            return;
        }
        if (n == 0 || n == -ECONNRESET) { /* reset: the agent exited with unread messages */
            hang_up(l, NULL);
        } else if (n < 0 || sandbox_msg_decode(bytes, (size_t)n, fds, SANDBOX_FROM_AGENT, &m) < 0) {
            hang_up(l, "it sent a malformed message");
        } else {
            agent_request(l, &m, fd);
        }
        for (size_t k = 0; k < ARRAY_LEN(fd); k++) {
            fd_close(fd[k]);
        }
    }
}
