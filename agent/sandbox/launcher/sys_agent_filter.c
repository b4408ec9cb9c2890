/*
 * The seccomp filter of the agent process. That process faces the network, so it gets only what a
 * file server needs: no new processes, namespaces or mounts, and no new executable code.
 *
 * A call is refused in one of three ways. Calls that only an intruder would make are logged by name
 * and kill the process; the launcher starts a new one, which adopts the live runs. Calls that a
 * library tries and can do without get ENOSYS. Any other call gets EPERM and is logged with its
 * number, so that a gap in the allow-list is noticed.
 */
#include <errno.h>
#include <linux/sockios.h>
#include <sched.h>
#include <seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <ucontext.h>
#include <unistd.h>

#include "agent/sandbox/sandbox.h"
#include "common/insist.h"

/* The calls that the event loop, the store and the image code make, and the variants that libuv,
 * SQLite, OpenSSL and the C library may choose depending on size, flags or kernel. */
static const char *const allowed[] = {
    /* files */
    "access",
    "chmod",
    "close",
    "close_range",
    "copy_file_range",
    "dup",
    "dup2",
    "dup3",
    "faccessat",
    "faccessat2",
    "fadvise64",
    "fallocate",
    "fchmod",
    "fchmodat",
    "fcntl",
    "fdatasync",
    "flock",
    "fstat",
    "fstatfs",
    "fsync",
    "ftruncate",
    "getcwd",
    "getdents64",
    "link",
    "linkat",
    "lseek",
    "lstat",
    "memfd_create",
    "mkdir",
    "mkdirat",
    "newfstatat",
    "open",
    "openat",
    "openat2",
    "pipe2",
    "pread64",
    "preadv",
    "preadv2",
    "pwrite64",
    "pwritev",
    "pwritev2",
    "read",
    "readlink",
    "readlinkat",
    "readv",
    "rename",
    "renameat",
    "renameat2",
    "rmdir",
    "sendfile",
    "stat",
    "statfs",
    "statx",
    "sync_file_range",
    "truncate",
    "umask",
    "unlink",
    "unlinkat",
    "utimensat",
    "write",
    "writev",
    /* memory */
    "brk",
    "madvise",
    "mremap",
    "munmap",
    "msync",
    /* sockets and waiting */
    "accept",
    "accept4",
    "bind",
    "connect",
    "epoll_create1",
    "epoll_ctl",
    "epoll_pwait",
    "epoll_wait",
    "eventfd2",
    "getpeername",
    "getsockname",
    "getsockopt",
    "listen",
    "poll",
    "ppoll",
    "recvfrom",
    "recvmmsg",
    "recvmsg",
    "sendmmsg",
    "sendmsg",
    "sendto",
    "setsockopt",
    "shutdown",
    /* threads, time, signals and process information */
    "clock_getres",
    "clock_gettime",
    "clock_adjtime", /* only reads: the agent lacks CAP_SYS_TIME */
    "adjtimex",
    "clock_nanosleep",
    "exit",
    "exit_group",
    "futex",
    "get_robust_list",
    "getcpu",
    "getegid",
    "geteuid",
    "getgid",
    "getpid",
    "getppid",
    "getpriority",
    "getrandom",
    "getresgid",
    "getresuid",
    "getrlimit",
    "getrusage",
    "gettid",
    "gettimeofday",
    "getuid",
    "membarrier",
    "nanosleep",
    "restart_syscall",
    "rseq",
    "rt_sigprocmask",
    "rt_sigreturn",
    "sched_getaffinity",
    "sched_getparam",
    "sched_getscheduler",
    "sched_yield",
    "set_robust_list",
    "set_tid_address",
    "sigaltstack",
    "sysinfo",
    "time",
    "times",
    "uname",
};

/* The C library falls back to clone, whose flags a filter can read, and libuv to epoll. */
static const char *const absent[] = { "clone3", "io_uring_setup" };

static const char *const deadly[] = {
    "acct",
    "add_key",
    "bpf",
    "chroot",
    "delete_module",
    "execve",
    "execveat",
    "finit_module",
    "fork",
    "fsconfig",
    "fsmount",
    "fsopen",
    "fspick",
    "init_module",
    "ioperm",
    "iopl",
    "kcmp",
    "kexec_file_load",
    "kexec_load",
    "keyctl",
    "mount",
    "mount_setattr",
    "move_mount",
    "name_to_handle_at",
    "open_by_handle_at",
    "open_tree",
    "perf_event_open",
    "personality",
    "pidfd_getfd",
    "pivot_root",
    "process_vm_readv",
    "process_vm_writev",
    "ptrace",
    "quotactl",
    "reboot",
    "request_key",
    "setdomainname",
    "setgid",
    "setgroups",
    "sethostname",
    "setns",
    "setregid",
    "setresgid",
    "setresuid",
    "setreuid",
    "settimeofday",
    "setuid",
    "swapoff",
    "swapon",
    "syslog",
    "umount2",
    "unshare",
    "userfaultfd",
    "vfork",
};

static int add_names(scmp_filter_ctx ctx, uint32_t action, const char *const *names, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        int nr = seccomp_syscall_resolve_name(names[i]);
        /* A negative number: the call is not on this architecture, or is newer than libseccomp. The
         * default action refuses it anyway. */
        int rc = nr < 0 ? 0 : seccomp_rule_add_exact(ctx, action, nr, 0);
        if (rc < 0) {
            return rc;
        }
    }
    return 0;
}

/* Adds the rules that depend on a call's arguments. */
static int add_judged(scmp_filter_ctx ctx)
{
    const scmp_datum_t spaces = CLONE_NEWNS | CLONE_NEWCGROUP | CLONE_NEWUTS | CLONE_NEWIPC |
                                CLONE_NEWUSER | CLONE_NEWPID | CLONE_NEWNET;
    const scmp_datum_t thread = CLONE_THREAD | CLONE_VM | CLONE_SIGHAND;
    const scmp_datum_t self = (scmp_datum_t)getpid();
    const struct {
        int nr;
        struct scmp_arg_cmp cmp;
    } rules[] = {
        { SCMP_SYS(clone), SCMP_A0(SCMP_CMP_MASKED_EQ, thread | spaces, thread) },
        { SCMP_SYS(mmap), SCMP_A2(SCMP_CMP_MASKED_EQ, PROT_EXEC, 0) },
        { SCMP_SYS(mprotect), SCMP_A2(SCMP_CMP_MASKED_EQ, PROT_EXEC, 0) },
        { SCMP_SYS(socket), SCMP_A0(SCMP_CMP_MASKED_EQ, UINT32_MAX, AF_UNIX) },
        { SCMP_SYS(socket), SCMP_A0(SCMP_CMP_MASKED_EQ, UINT32_MAX, AF_INET) },
        { SCMP_SYS(socket), SCMP_A0(SCMP_CMP_MASKED_EQ, UINT32_MAX, AF_INET6) },
        { SCMP_SYS(socketpair), SCMP_A0(SCMP_CMP_MASKED_EQ, UINT32_MAX, AF_UNIX) },
        { SCMP_SYS(ioctl), SCMP_A1(SCMP_CMP_MASKED_EQ, UINT32_MAX, FIONBIO) },
        { SCMP_SYS(ioctl), SCMP_A1(SCMP_CMP_MASKED_EQ, UINT32_MAX, FIONREAD) },
        { SCMP_SYS(ioctl), SCMP_A1(SCMP_CMP_MASKED_EQ, UINT32_MAX, SIOCOUTQ) },
        { SCMP_SYS(ioctl), SCMP_A1(SCMP_CMP_MASKED_EQ, UINT32_MAX, FIOCLEX) },
        { SCMP_SYS(ioctl), SCMP_A1(SCMP_CMP_MASKED_EQ, UINT32_MAX, TCGETS) },
        { SCMP_SYS(prctl), SCMP_A0(SCMP_CMP_MASKED_EQ, UINT32_MAX, PR_SET_NAME) },
        { SCMP_SYS(prctl), SCMP_A0(SCMP_CMP_MASKED_EQ, UINT32_MAX, PR_SCHED_CORE) },
        /* abort() signals its own process */
        { SCMP_SYS(tgkill), SCMP_A0(SCMP_CMP_MASKED_EQ, UINT32_MAX, self) },
    };
    for (size_t i = 0; i < ARRAY_LEN(rules); i++) {
        int rc = seccomp_rule_add_exact_array(ctx, SCMP_ACT_ALLOW, rules[i].nr, 1, &rules[i].cmp);
        if (rc < 0) {
            return rc;
        }
    }
    /* getaddrinfo() opens a netlink socket to sort addresses, but copes without one. */
    const struct scmp_arg_cmp netlink[] = { SCMP_A0(SCMP_CMP_MASKED_EQ, UINT32_MAX, AF_NETLINK) };
    int rc = seccomp_rule_add_exact_array(ctx, SCMP_ACT_ERRNO(EAFNOSUPPORT), SCMP_SYS(socket), 1,
                                          netlink);
    if (rc < 0) {
        return rc;
    }
    /* prlimit64 is allowed only on the process itself (pid 0). */
    const struct scmp_arg_cmp own[] = { SCMP_A0(SCMP_CMP_MASKED_EQ, UINT32_MAX, 0) };
    return seccomp_rule_add_exact_array(ctx, SCMP_ACT_ALLOW, SCMP_SYS(prlimit64), 1, own);
}

/* Allows a handler for every signal but SIGSYS, whose handler carries out the filter's kills. */
static int add_signal_handlers(scmp_filter_ctx ctx)
{
    int rc = 0;

    for (unsigned sig = 1; sig < NSIG && rc == 0; sig++) {
        const struct scmp_arg_cmp is[] = { SCMP_A0(SCMP_CMP_MASKED_EQ, UINT32_MAX, sig) };
        if (sig != SIGSYS) {
            rc = seccomp_rule_add_exact_array(ctx, SCMP_ACT_ALLOW, SCMP_SYS(rt_sigaction), 1, is);
        }
    }
    return rc;
}

/* For the SIGSYS handler: if the call is in deadly[], logs its name and does not return. */
static void kill_if_deadly(int nr)
{
    for (size_t i = 0; i < ARRAY_LEN(deadly); i++) {
        if (seccomp_syscall_resolve_name(deadly[i]) != nr) {
            continue;
        }
        char text[128] = "the agent process's filter refused a system call and kills the process: ";
        char *end = mempcpy(text + strlen(text), deadly[i], strlen(deadly[i]));
        *end++ = '\n';
        (void)!write(STDERR_FILENO, text, (size_t)(end - text));
        /* SIGSYS is blocked in its handler, so the kernel kills the process for a second try. */
        (void)syscall(nr);
    }
}

/* The SIGSYS handler: logs the refused call's number and makes the call return EPERM. It only reads
 * constant tables and calls write(2), which is async-signal-safe. */
static void on_refused(int sig, siginfo_t *si, void *context)
{
    static volatile sig_atomic_t said;
    ucontext_t *uc = context;
    char text[] = "the agent process's filter refused system call 0000\n";
    size_t at = sizeof(text) - 3;

    kill_if_deadly(si->si_syscall);
    for (int nr = si->si_syscall; nr > 0 && text[at] == '0'; nr /= 10) {
        text[at--] = (char)('0' + nr % 10);
    }
    if (said < 100) {
        said++;
        (void)!write(STDERR_FILENO, text, sizeof(text) - 1);
    }
#if defined(__x86_64__)
    uc->uc_mcontext.gregs[REG_RAX] = -EPERM;
#elif defined(__aarch64__)
    uc->uc_mcontext.regs[0] = (unsigned long long)-EPERM;
#else
#error "the seccomp filter supports only x86-64 and arm64"
#endif
}

int sandbox_agent_confine(struct err *e)
{
    const struct sigaction sa = { .sa_sigaction = on_refused, .sa_flags = SA_SIGINFO };
    scmp_filter_ctx ctx = seccomp_init(SCMP_ACT_TRAP);

    /* Forbid core dumps, because the process has keys and secrets in memory. RLIMIT_CORE keeps them
     * out of core files and core handlers, but not out of a core dump socket (Linux 6.16). */
    (void)prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
    if (ctx == NULL || sigaction(SIGSYS, &sa, NULL) < 0) {
        seccomp_release(ctx);
        return err_set(e, -ENOMEM, "cannot create the agent process's filter of system calls");
    }
    int rc = seccomp_attr_set(ctx, SCMP_FLTATR_CTL_OPTIMIZE, 2);
    rc = rc == 0 ? seccomp_attr_set(ctx, SCMP_FLTATR_CTL_TSYNC, 1) : rc;
    rc = rc == 0 ? seccomp_attr_set(ctx, SCMP_FLTATR_ACT_BADARCH, SCMP_ACT_KILL_PROCESS) : rc;
    rc = rc == 0 ? add_names(ctx, SCMP_ACT_ALLOW, allowed, ARRAY_LEN(allowed)) : rc;
    rc = rc == 0 ? add_names(ctx, SCMP_ACT_ERRNO(ENOSYS), absent, ARRAY_LEN(absent)) : rc;
    /* Only a rootless node's agent process has the id 0, for which SQLite calls fchown(). */
    if (rc == 0 && geteuid() == 0) {
        rc = seccomp_rule_add(ctx, SCMP_ACT_ERRNO(EPERM), SCMP_SYS(fchown), 0);
    }
    rc = rc == 0 ? add_signal_handlers(ctx) : rc;
    rc = rc == 0 ? add_judged(ctx) : rc;
    rc = rc == 0 ? seccomp_load(ctx) : rc;
    seccomp_release(ctx);
    return rc < 0 ? err_set(e, rc, "cannot load the agent process's filter of system calls") : 0;
}
