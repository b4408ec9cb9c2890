/*
 * Creates reusable namespaces. A child enters a new user namespace, waits for its id maps, and then
 * creates a network namespace in it. The parent opens both through /proc/<child> before the child
 * exits. A slot keeps its namespaces, so this is not repeated for each run.
 */
#include <errno.h>
#include <fcntl.h>
#include <linux/capability.h>
#include <net/if.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sys_sandbox.h"

static int loopback_up(void)
{
    AUTO_FD int s = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    struct ifreq r = { .ifr_name = "lo" };
    r.ifr_flags = IFF_UP | IFF_RUNNING;
    if (s < 0 || ioctl(s, SIOCSIFFLAGS, &r) < 0) {
        return -errno;
    }
    return 0;
}

/* Sets sysctls of a new network namespace so that, as under Docker, ping and low ports need no
 * capability inside. Some kernels and hosts lack these sysctls; then only those two features are
 * missing. */
static void net_sysctls(void)
{
    (void)sys_write_text(AT_FDCWD, "/proc/sys/net/ipv4/ping_group_range", "0 65535");
    (void)sys_write_text(AT_FDCWD, "/proc/sys/net/ipv4/ip_unprivileged_port_start", "0");
    /* Turn TIME_WAIT off: such a connection would keep its port from the slot's next runs for a
     * minute. */
    (void)sys_write_text(AT_FDCWD, "/proc/sys/net/ipv4/tcp_max_tw_buckets", "0");
}

/* Creates the user namespace as user `maker`. The kernel also charges what is used inside (queued
 * signals, message queues, inotify, locked memory) to the creator. If that were root, one job could
 * exhaust these for all jobs, including the signals that stop them. CAP_SYS_ADMIN is kept because
 * some hosts require it. */
static int userns_enter(uint32_t maker, uint64_t pids_max)
{
    sandbox_rlimits_of_namespace(pids_max);
    int rc = seteuid(maker) < 0 ? -errno : 0;
    rc = rc == 0 ? sandbox_caps_keep_only(UINT64_C(1) << CAP_SYS_ADMIN, NULL) : rc;
    return rc == 0 && sandbox_keyed_unshare(CLONE_NEWUSER) < 0 ? -errno : rc;
}

/* Called by the child process after it has tried to create a namespace. Sends the result (0 or
 * -Exxx), and returns true if it was 0 and the parent process then tells the child to go on. */
static bool step_report(int sock, int rc)
{
    uint8_t byte = (uint8_t)-rc;

    return write(sock, &byte, 1) == 1 && read(sock, &byte, 1) == 1 && rc == 0;
}

/* Waits until the child process has tried to create a namespace: 0, -Exxx, or -EIO if it died. */
static int step_result(int sock)
{
    uint8_t byte = 0;

    return read(sock, &byte, 1) == 1 ? -(int)byte : -EIO;
}

/* The child that creates a user namespace, waits for its id maps, and then creates a network
 * namespace if with_net is set. It exits when the parent has opened the namespaces. */
static void userns_child(int sock, uint32_t maker, uint64_t pids_max, bool with_net)
{
    int rc = userns_enter(maker, pids_max);
    if (!step_report(sock, rc)) {
        _exit(1);
    }
    if (with_net) {
        /* Forbid nested user namespaces, as a second defence behind seccomp. */
        if (sys_write_text(AT_FDCWD, "/proc/sys/user/max_user_namespaces", "0") < 0 ||
            sandbox_keyed_unshare(CLONE_NEWNET) < 0) {
            rc = errno != 0 ? -errno : -EIO;
        } else {
            rc = loopback_up();
            net_sysctls();
        }
    }
    (void)step_report(sock, rc);
    _exit(0);
}

/* Sets the IPv6 defaults for the interface that is added later: no duplicate address detection, no
 * router advertisements and no link-local address. With a link-local network, a job could fill the
 * machine's neighbour table. */
static void net_sysctls_nat(void)
{
    (void)sys_write_text(AT_FDCWD, "/proc/sys/net/ipv6/conf/default/addr_gen_mode", "1");
    (void)sys_write_text(AT_FDCWD, "/proc/sys/net/ipv6/conf/default/accept_dad", "0");
    (void)sys_write_text(AT_FDCWD, "/proc/sys/net/ipv6/conf/default/accept_ra", "0");
    net_sysctls();
}

static int map_write(pid_t pid, const char *file, uint32_t inside, uint32_t outside, int count)
{
    char path[64];
    char text[64];
    snprintf(text, sizeof(text), "%u %u %d", inside, outside, count);
    snprintf(path, sizeof(path), "/proc/%d/%s", (int)pid, file);
    return sys_write_text(AT_FDCWD, path, text);
}

static int userns_map(pid_t pid, const struct userns_ids *ids)
{
    const int count = ids->single ? 1 : IDS_PER_SLOT;
    int rc = map_write(pid, "gid_map", ids->single ? ids->group_inside : ids->inside,
                       ids->single ? ids->group_outside : ids->outside, count);
    return rc == 0 ? map_write(pid, "uid_map", ids->inside, ids->outside, count) : rc;
}

static int ns_open(pid_t pid, const char *name)
{
    char path[64];
    snprintf(path, sizeof(path), "/proc/%d/ns/%s", (int)pid, name);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    return fd < 0 ? -errno : fd;
}

static int userns_parent(pid_t pid, int sock, const struct userns_ids *ids, int *ret_userns,
                         int *ret_netns, struct err *e)
{
    int rc = step_result(sock);
    if (rc < 0) {
        return err_set(e, rc, "cannot create a user namespace (user.max_user_namespaces?)");
    }
    rc = userns_map(pid, ids);
    if (rc < 0) {
        return err_set(e, rc, "cannot map ids %u to %u for a sandbox's users", ids->inside,
                       ids->outside);
    }
    rc = write(sock, "", 1) == 1 ? step_result(sock) : -EIO;
    if (rc < 0) {
        return err_set(e, rc, "cannot create a network namespace for a run's sandbox");
    }
    AUTO_FD int userns = ns_open(pid, "user");
    AUTO_FD int netns = ret_netns != NULL ? ns_open(pid, "net") : -1;
    if (userns < 0 || (ret_netns != NULL && netns < 0)) {
        return err_set(e, userns < 0 ? userns : netns,
                       "cannot open the user and network namespaces for a run's sandbox");
    }
    *ret_userns = fd_take(&userns);
    if (ret_netns != NULL) {
        *ret_netns = fd_take(&netns);
    }
    return 0;
}

int sandbox_userns_make(const struct userns_ids *ids, uint64_t pids_max, int *ret_userns,
                        int *ret_netns, struct err *e)
{
    int sock[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, sock) < 0) {
        return err_set(e, -errno, "cannot create a socket pair for a run's sandbox");
    }
    pid_t pid = fork();
    if (pid < 0) {
        int rc = -errno;
        fd_close(sock[0]);
        fd_close(sock[1]);
        return err_set(e, rc, "cannot start the process that creates a sandbox's namespaces");
    }
    if (pid == 0) {
        fd_close(sock[0]);
        userns_child(sock[1], ids->maker, pids_max, ret_netns != NULL);
    }
    fd_close(sock[1]);
    int rc = userns_parent(pid, sock[0], ids, ret_userns, ret_netns, e);
    fd_close(sock[0]);
    while (waitpid(pid, NULL, 0) < 0 && errno == EINTR) {
    }
    return rc;
}

/* The child that creates a network namespace inside `userns`. It exits when the parent has opened
 * the namespace. */
static void netns_child(int sock, int userns)
{
    int rc =
        sandbox_keyed_setns(userns, CLONE_NEWUSER) < 0 || sandbox_keyed_unshare(CLONE_NEWNET) < 0
            ? -errno
            : 0;
    if (rc == 0) {
        rc = loopback_up();
        net_sysctls_nat();
    }
    (void)step_report(sock, rc);
    _exit(0);
}

int sandbox_userns_netns(int userns, int *ret_netns, struct err *e)
{
    int sock[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, sock) < 0) {
        return err_set(e, -errno, "cannot create a socket pair for a run's sandbox");
    }
    pid_t pid = fork();
    int rc =
        pid < 0 ? err_set(e, -errno, "cannot start the process that creates a sandbox's namespaces")
                : 0;
    if (pid == 0) {
        fd_close(sock[0]);
        netns_child(sock[1], userns);
    }
    fd_close(sock[1]);
    const int made = rc == 0 ? step_result(sock[0]) : 0;
    if (made < 0) {
        rc = err_set(e, made, "cannot create a network namespace for a run's sandbox");
    }
    if (rc == 0) {
        int fd = ns_open(pid, "net");
        rc = fd < 0 ? err_set(e, fd, "cannot open the network namespace for a run's sandbox") : 0;
        *ret_netns = fd < 0 ? -1 : fd;
    }
    fd_close(sock[0]);
    while (pid > 0 && waitpid(pid, NULL, 0) < 0 && errno == EINTR) {
    }
    return rc;
}
