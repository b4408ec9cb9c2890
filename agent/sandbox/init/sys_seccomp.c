/*
 * The seccomp filter for jobs: an allow-list based on moby's default profile. It omits io_uring,
 * the keyring calls, and the calls that moby allows only with a capability, except for chroot and a
 * process's own memory policy (mbind moves shared pages only with a capability on the host).
 * Strict nodes and the layer unpacker also lose chroot, ptrace and process_vm_*.
 *
 * A known but refused call gets EPERM. An unknown call gets ENOSYS, so that C libraries fall back.
 * So does io_setup, because one call could use up the whole machine's fs.aio-max-nr. A call of
 * another architecture (int 0x80, x32) kills the process, since it would bypass the argument
 * checks.
 *
 * The filter is built once, as a binary search over ranges of call numbers with the same action.
 * That takes a fifth of the instructions that libseccomp generates. A slot's filter ends with two
 * "gates": blocks that allow a call only if it carries the seccomp key (sys_keyed.h).
 */
#include <errno.h>
#include <linux/audit.h>
#include <linux/seccomp.h>
#include <netinet/in.h>
#include <sched.h>
#include <seccomp.h>
#include <stddef.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_calls.h"
#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sys_sandbox.h"
#include "common/insist.h"
#include "common/mem.h"

static const char *const allowed[] = {
    "accept",
    "accept4",
    "access",
    "adjtimex",
    "alarm",
    "arch_prctl",
    "bind",
    "brk",
    "cachestat",
    "capget",
    "capset",
    "chdir",
    "chmod",
    "chown",
    "clock_adjtime",
    "clock_getres",
    "clock_gettime",
    "clock_nanosleep",
    "close",
    "close_range",
    "connect",
    "copy_file_range",
    "creat",
    "dup",
    "dup2",
    "dup3",
    "epoll_create",
    "epoll_create1",
    "epoll_ctl",
    "epoll_pwait",
    "epoll_pwait2",
    "epoll_wait",
    "eventfd",
    "eventfd2",
    "execve",
    "execveat",
    "exit",
    "exit_group",
    "faccessat",
    "faccessat2",
    "fadvise64",
    "fallocate",
    "fchdir",
    "fchmod",
    "fchmodat",
    "fchmodat2",
    "fchown",
    "fchownat",
    "fcntl",
    "fdatasync",
    "fgetxattr",
    "flistxattr",
    "flock",
    "fork",
    "fremovexattr",
    "fsetxattr",
    "fstat",
    "fstatfs",
    "fsync",
    "ftruncate",
    "futex",
    "futex_requeue",
    "futex_wait",
    "futex_waitv",
    "futex_wake",
    "futimesat",
    "get_mempolicy",
    "get_robust_list",
    "get_thread_area",
    "getcpu",
    "getcwd",
    "getdents",
    "getdents64",
    "getegid",
    "geteuid",
    "getgid",
    "getgroups",
    "getitimer",
    "getpeername",
    "getpgid",
    "getpgrp",
    "getpid",
    "getppid",
    "getpriority",
    "getrandom",
    "getresgid",
    "getresuid",
    "getrlimit",
    "getrusage",
    "getsid",
    "getsockname",
    "getsockopt",
    "gettid",
    "gettimeofday",
    "getuid",
    "getxattr",
    "getxattrat",
    "inotify_add_watch",
    "inotify_init",
    "inotify_init1",
    "inotify_rm_watch",
    "ioprio_get",
    "ioprio_set",
    "kill",
    "landlock_add_rule",
    "landlock_create_ruleset",
    "landlock_restrict_self",
    "lchown",
    "lgetxattr",
    "link",
    "linkat",
    "listen",
    "listmount",
    "listxattr",
    "listxattrat",
    "llistxattr",
    "lremovexattr",
    "lseek",
    "lsetxattr",
    "lstat",
    "madvise",
    "map_shadow_stack",
    "mbind",
    "membarrier",
    "memfd_create",
    "memfd_secret",
    "mincore",
    "mkdir",
    "mkdirat",
    "mknod",
    "mknodat",
    "mlock",
    "mlock2",
    "mlockall",
    "mmap",
    "mprotect",
    "mq_getsetattr",
    "mq_notify",
    "mq_open",
    "mq_timedreceive",
    "mq_timedsend",
    "mq_unlink",
    "mremap",
    "mseal",
    "msgctl",
    "msgget",
    "msgrcv",
    "msgsnd",
    "msync",
    "munlock",
    "munlockall",
    "munmap",
    "name_to_handle_at",
    "nanosleep",
    "newfstatat",
    "open",
    "openat",
    "openat2",
    "pause",
    "pidfd_open",
    "pidfd_send_signal",
    "pipe",
    "pipe2",
    "pkey_alloc",
    "pkey_free",
    "pkey_mprotect",
    "poll",
    "ppoll",
    "prctl",
    "pread64",
    "preadv",
    "preadv2",
    "prlimit64",
    "process_mrelease",
    "pselect6",
    "pwrite64",
    "pwritev",
    "pwritev2",
    "read",
    "readahead",
    "readlink",
    "readlinkat",
    "readv",
    "recvfrom",
    "recvmmsg",
    "recvmsg",
    "remap_file_pages",
    "removexattr",
    "removexattrat",
    "rename",
    "renameat",
    "renameat2",
    "restart_syscall",
    "riscv_hwprobe",
    "rmdir",
    "rseq",
    "rt_sigaction",
    "rt_sigpending",
    "rt_sigprocmask",
    "rt_sigqueueinfo",
    "rt_sigreturn",
    "rt_sigsuspend",
    "rt_sigtimedwait",
    "rt_tgsigqueueinfo",
    "sched_get_priority_max",
    "sched_get_priority_min",
    "sched_getaffinity",
    "sched_getattr",
    "sched_getparam",
    "sched_getscheduler",
    "sched_rr_get_interval",
    "sched_setaffinity",
    "sched_setattr",
    "sched_setparam",
    "sched_setscheduler",
    "sched_yield",
    "seccomp",
    "select",
    "semctl",
    "semget",
    "semop",
    "semtimedop",
    "sendfile",
    "sendmmsg",
    "sendmsg",
    "sendto",
    "set_mempolicy",
    "set_robust_list",
    "set_thread_area",
    "set_tid_address",
    "setfsgid",
    "setfsuid",
    "setgid",
    "setgroups",
    "setitimer",
    "setpgid",
    "setpriority",
    "setregid",
    "setresgid",
    "setresuid",
    "setreuid",
    "setrlimit",
    "setsid",
    "setsockopt",
    "setuid",
    "setxattr",
    "setxattrat",
    "shmat",
    "shmctl",
    "shmdt",
    "shmget",
    "shutdown",
    "sigaltstack",
    "signalfd",
    "signalfd4",
    "splice",
    "stat",
    "statfs",
    "statmount",
    "statx",
    "symlink",
    "symlinkat",
    "sync",
    "sync_file_range",
    "syncfs",
    "sysinfo",
    "tee",
    "tgkill",
    "time",
    "timer_create",
    "timer_delete",
    "timer_getoverrun",
    "timer_gettime",
    "timer_settime",
    "timerfd_create",
    "timerfd_gettime",
    "timerfd_settime",
    "times",
    "tkill",
    "truncate",
    "umask",
    "uname",
    "unlink",
    "unlinkat",
    "uretprobe",
    "utime",
    "utimensat",
    "utimes",
    "vfork",
    "vmsplice",
    "wait4",
    "waitid",
    "write",
    "writev",
};

/* Known calls that jobs may not make. They get EPERM. */
static const char *const refused[] = {
    "_sysctl",
    "acct",
    "add_key",
    "bpf",
    "chroot",
    "clock_settime",
    "create_module",
    "delete_module",
    "fanotify_init",
    "fanotify_mark",
    "finit_module",
    "fsconfig",
    "fsmount",
    "fsopen",
    "fspick",
    "get_kernel_syms",
    "init_module",
    "io_uring_enter",
    "io_uring_register",
    "io_uring_setup",
    "ioperm",
    "iopl",
    "kcmp",
    "kexec_file_load",
    "kexec_load",
    "keyctl",
    "lookup_dcookie",
    "lsm_get_self_attr",
    "lsm_list_modules",
    "lsm_set_self_attr",
    "migrate_pages",
    "modify_ldt",
    "mount",
    "mount_setattr",
    "move_mount",
    "move_pages",
    "nfsservctl",
    "open_by_handle_at",
    "open_tree",
    "open_tree_attr",
    "perf_event_open",
    "pidfd_getfd",
    "pivot_root",
    "process_madvise",
    "process_vm_readv",
    "process_vm_writev",
    "ptrace",
    "query_module",
    "quotactl",
    "quotactl_fd",
    "reboot",
    "request_key",
    "set_mempolicy_home_node",
    "setdomainname",
    "sethostname",
    "setns",
    "settimeofday",
    "swapoff",
    "swapon",
    "sysfs",
    "syslog",
    "umount2",
    "unshare",
    "uselib",
    "userfaultfd",
    "ustat",
    "vhangup",
};

/* Allowed unless the filter is strict. sshd and postfix need chroot; debuggers, LeakSanitizer and
 * MPI need the others, which reach only the job's own processes. */
static const char *const usual[] = {
    "chroot",
    "process_vm_readv",
    "process_vm_writev",
    "ptrace",
};

/* The calls that build a sandbox, apart from clone3, and one with which init looks at the job. A
 * slot's filter allows them only if their sixth argument is the spawner's secret key (sys_keyed.h).
 */
static const char *const gated[] = {
    "chroot",     "fsconfig",  "fsmount",     "fsopen",      "keyctl", "mount",   "mount_setattr",
    "move_mount", "open_tree", "pidfd_getfd", "sethostname", "setns",  "umount2", "unshare",
};

#define LOAD(field) \
    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, (uint32_t)offsetof(struct seccomp_data, field))
/* Loads the upper half of a 64-bit field. Both supported architectures are little-endian. */
#define LOAD_UPPER(field) \
    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, (uint32_t)(offsetof(struct seccomp_data, field) + 4))
#define JEQ(value, yes, no) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, yes, no)
#define RET(value) BPF_STMT(BPF_RET | BPF_K, value)

#if defined(__x86_64__)
#define OUR_ARCH AUDIT_ARCH_X86_64
#elif defined(__aarch64__)
#define OUR_ARCH AUDIT_ARCH_AARCH64
#else
#error "the sandbox supports only x86-64 and arm64"
#endif

enum {
    NAMESPACES = CLONE_NEWNS | CLONE_NEWCGROUP | CLONE_NEWUTS | CLONE_NEWIPC | CLONE_NEWUSER |
                 CLONE_NEWPID | CLONE_NEWNET,
};

/* The filter's first part. It kills on a foreign architecture or an x32 call number, then handles
 * the seven calls that are judged by their arguments. It compares only the low 32 bits, as the
 * kernel does, so that the upper half cannot bypass a check (CVE-2019-10063). Other calls go on to
 * the search over ranges. */
enum { LARGE_FALLOCATE = 13 }; /* the instruction that returns the action for that call */
static const struct sock_filter prologue[] = {
    LOAD(arch),
    JEQ(OUR_ARCH, 1, 0),
    RET(SECCOMP_RET_KILL_PROCESS),
    LOAD(nr),
    BPF_JUMP(BPF_JMP | BPF_JGE | BPF_K, 0x40000000, 0, 1),
    RET(SECCOMP_RET_KILL_PROCESS),
    JEQ(SYS_fallocate, 0, 8),
    LOAD(args[4]),
    JEQ(SANDBOX_OWN_FALLOCATE, 5, 0),
    LOAD_UPPER(args[3]), /* the length */
    JEQ(0, 0, 2),
    LOAD(args[3]),
    BPF_JUMP(BPF_JMP | BPF_JGE | BPF_K, 1 << 20, 0, 1),
    [LARGE_FALLOCATE] = RET(SECCOMP_RET_ALLOW),
    RET(SECCOMP_RET_ALLOW), /* end of the fallocate block, 8 instructions */
    JEQ(SYS_ioctl, 0, 6),
    LOAD(args[1]),
    JEQ(0x5412 /* TIOCSTI */, 3, 0),
    JEQ(0x541c /* TIOCLINUX */, 2, 0),
    JEQ(0x5423 /* TIOCSETD */, 1, 0),
    RET(SECCOMP_RET_ALLOW),
    RET(SECCOMP_RET_ERRNO | EPERM), /* end of the ioctl block, 6 instructions */
    JEQ(SYS_prctl, 0, 6),
    LOAD(args[0]),
    /* With core scheduling, a job could force its core's sibling thread to stay idle. */
    JEQ(PR_SCHED_CORE, 0, 3),
    LOAD(args[1]),
    JEQ(PR_SCHED_CORE_GET, 1, 0),
    RET(SECCOMP_RET_ERRNO | EPERM),
    RET(SECCOMP_RET_ALLOW), /* end of the prctl block, 6 instructions */
    JEQ(SYS_clone, 0, 4),
    LOAD(args[0]),
    BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, NAMESPACES, 0, 1),
    RET(SECCOMP_RET_ERRNO | EPERM),
    RET(SECCOMP_RET_ALLOW), /* end of the clone block, 4 instructions */
    JEQ(SYS_personality, 0, 8),
    LOAD(args[0]),
    JEQ(0, 5, 0),
    JEQ(8, 4, 0),
    JEQ(0x20000, 3, 0),
    JEQ(0x20008, 2, 0),
    JEQ(0xffffffff, 1, 0),
    RET(SECCOMP_RET_ERRNO | EPERM),
    RET(SECCOMP_RET_ALLOW),    /* end of the personality block, 8 instructions */
    JEQ(SYS_socketpair, 1, 0), /* socketpair() creates sockets of any family, too */
    JEQ(SYS_socket, 0, 26),
    LOAD(args[0]),
    JEQ(AF_UNIX, 4, 0),
    JEQ(AF_INET, 7, 0),
    JEQ(AF_INET6, 6, 0),
    JEQ(AF_NETLINK, 16, 0),
    RET(SECCOMP_RET_ERRNO | EPERM),
    LOAD(args[1]), /* AF_UNIX */
    BPF_STMT(BPF_ALU | BPF_AND | BPF_K, 0xf),
    JEQ(SOCK_SEQPACKET, 14, 0),
    BPF_STMT(BPF_JMP | BPF_JA, 2),
    LOAD(args[1]), /* AF_INET, AF_INET6 */
    BPF_STMT(BPF_ALU | BPF_AND | BPF_K, 0xf),
    JEQ(SOCK_STREAM, 1, 0),
    JEQ(SOCK_DGRAM, 0, 10),
    LOAD(args[2]), /* the protocol: others would load modules such as SCTP or L2TP */
    JEQ(0, 7, 0),
    JEQ(IPPROTO_ICMP /* 1 is also AF_UNIX's protocol */, 6, 0),
    JEQ(IPPROTO_TCP, 5, 0),
    JEQ(IPPROTO_UDP, 4, 0),
    JEQ(IPPROTO_ICMPV6, 3, 0),
    RET(SECCOMP_RET_ERRNO | EPROTONOSUPPORT),
    LOAD(args[2]), /* AF_NETLINK: the protocol */
    JEQ(0 /* NETLINK_ROUTE */, 0, 2),
    RET(SECCOMP_RET_ALLOW),
    RET(SECCOMP_RET_ERRNO | EPERM),
    /* Other netlink protocols look absent, as in a kernel built without audit, which useradd and
     * sudo accept. */
    RET(SECCOMP_RET_ERRNO | EPROTONOSUPPORT),
};

/* Calls that the prologue does not handle are looked up by number. All numbers from CALLS_MAX on
 * count as unknown. */
enum { CALLS_MAX = 1024, RANGES_MAX = 256 };
/* Placeholder actions for calls that need the secret key of sys_keyed.h; put_gates() replaces them
 * with jumps to the checks of that key. Without the key, clone3 gets ENOSYS, so that C libraries
 * fall back to clone, whose flags the filter can read. */
enum { NEEDS_KEY_EPERM = 1, NEEDS_KEY_ENOSYS = 2 };
struct range {
    uint32_t from;
    uint32_t action;
};

static void name_calls(const char *const *names, size_t n, uint32_t action,
                       uint32_t actions[CALLS_MAX])
{
    for (size_t i = 0; i < n; i++) {
        int nr = sandbox_call_number(names[i]);
        if (nr >= 0 && nr < CALLS_MAX) { /* other names are unknown here and keep ENOSYS */
            actions[nr] = action;
        }
    }
}

/* Groups consecutive call numbers with the same action into ranges. -E2BIG: more than
 * RANGES_MAX. */
static int find_ranges(unsigned kind, struct range ret[RANGES_MAX], size_t *ret_len)
{
    uint32_t actions[CALLS_MAX];
    size_t n = 0;
    for (size_t i = 0; i < CALLS_MAX; i++) {
        actions[i] = SECCOMP_RET_ERRNO | ENOSYS;
    }
    name_calls(allowed, ARRAY_LEN(allowed), SECCOMP_RET_ALLOW, actions);
    name_calls(refused, ARRAY_LEN(refused), SECCOMP_RET_ERRNO | EPERM, actions);
    if ((kind & FILTER_GATED) != 0) {
        name_calls(gated, ARRAY_LEN(gated), NEEDS_KEY_EPERM, actions);
        actions[SYS_clone3] = NEEDS_KEY_ENOSYS;
    }
    if ((kind & FILTER_STRICT) == 0) {
        name_calls(usual, ARRAY_LEN(usual), SECCOMP_RET_ALLOW, actions);
    }
    for (uint32_t i = 0; i < CALLS_MAX; i++) {
        if (i > 0 && actions[i] == actions[i - 1]) {
            continue;
        }
        if (n == RANGES_MAX) {
            return -E2BIG;
        }
        ret[n++] = (struct range){ .from = i, .action = actions[i] };
    }
    *ret_len = n;
    return 0;
}

/* Emits a binary search over n ranges, and returns its length: 2n - 1 instructions. RANGES_MAX
 * keeps every jump offset within one byte. */
static size_t put_ranges(const struct range *r, size_t n, struct sock_filter *out)
{
    if (n == 1) {
        out[0] = (struct sock_filter)RET(r->action);
        return 1;
    }
    const size_t half = n / 2;
    const size_t lower = put_ranges(r, half, out + 1);
    out[0] =
        (struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JGE | BPF_K, r[half].from, (uint8_t)lower, 0);
    return 1 + lower + put_ranges(r + half, n - half, out + 1 + lower);
}

/* A "gate" is a block of GATE instructions that allows a call only if its sixth argument is the
 * secret key of sys_keyed.h. The instructions at KEY_LOW and KEY_HIGH hold the key's halves. Both
 * are tested in one comparison, so that timing reveals nothing about either half. */
enum { KEY_LOW = 1, KEY_HIGH = 4, GATE = 9, GATES = 2 };
static void put_gate(uint32_t refusal, struct sock_filter out[GATE])
{
    const struct sock_filter gate[GATE] = {
        LOAD(args[5]),
        [KEY_LOW] = BPF_STMT(BPF_ALU | BPF_XOR | BPF_K, 0),
        BPF_STMT(BPF_MISC | BPF_TAX, 0),
        LOAD_UPPER(args[5]),
        [KEY_HIGH] = BPF_STMT(BPF_ALU | BPF_XOR | BPF_K, 0),
        BPF_STMT(BPF_ALU | BPF_OR | BPF_X, 0),
        JEQ(0, 0, 1),
        RET(SECCOMP_RET_ALLOW),
        RET(SECCOMP_RET_ERRNO | refusal),
    };
    memcpy(out, gate, sizeof(gate));
}

/* Appends the two key checks (one refuses with EPERM, one with ENOSYS) to the first `len`
 * instructions, and turns the NEEDS_KEY_… actions into jumps to them. Returns the new length. */
static size_t put_gates(struct sock_filter *code, size_t len)
{
    for (size_t i = 0; i < len; i++) {
        if (code[i].code == (BPF_RET | BPF_K) &&
            (code[i].k == NEEDS_KEY_EPERM || code[i].k == NEEDS_KEY_ENOSYS)) {
            const size_t gate = len + (code[i].k == NEEDS_KEY_EPERM ? 0 : GATE);
            code[i] = (struct sock_filter)BPF_STMT(BPF_JMP | BPF_JA, (uint32_t)(gate - i - 1));
        }
    }
    put_gate(EPERM, code + len);
    put_gate(ENOSYS, code + len + GATE);
    return len + (size_t)GATES * GATE;
}

int sandbox_filter_build(unsigned kind, struct sock_fprog *ret, struct err *e)
{
    _Static_assert(RANGES_MAX / 2 * 2 - 1 <= UINT8_MAX, "a jump over half of the ranges");
    struct range ranges[RANGES_MAX];
    size_t n = 0;
    int rc = find_ranges(kind, ranges, &n);
    if (rc < 0) {
        return err_set(e, rc, "cannot build the seccomp filter that limits the job's system calls");
    }
    size_t len = ARRAY_LEN(prologue);
    struct sock_filter *code = mem_calloc(len + 2 * n - 1 + (size_t)GATES * GATE, sizeof(*code));
    memcpy(code, prologue, sizeof(prologue));
    len += put_ranges(ranges, n, code + len);
    len = (kind & FILTER_GATED) != 0 ? put_gates(code, len) : len;
    *ret = (struct sock_fprog){ .len = (unsigned short)len, .filter = code };
    return 0;
}

int sandbox_filter_load(const struct sock_fprog *filter, struct err *e)
{
    return syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, 0, filter) < 0
               ? err_set(e, -errno,
                         "cannot load the seccomp filter that limits the job's system calls")
               : 0;
}

static void put_key(const struct sock_fprog *filter, uint64_t key)
{
    for (size_t i = 1; i <= GATES; i++) {
        struct sock_filter *gate = filter->filter + filter->len - i * GATE;
        gate[KEY_LOW].k = (uint32_t)key;
        gate[KEY_HIGH].k = (uint32_t)(key >> 32);
    }
}

int sandbox_filter_load_gated(const struct sock_fprog *filter, int *ret_listener, struct err *e)
{
    sandbox_seccomp_set_key(sys_random_u64());
    put_key(filter, sandbox_seccomp_key());
    filter->filter[LARGE_FALLOCATE].k = SECCOMP_RET_USER_NOTIF;
    *ret_listener = (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER,
                                 SECCOMP_FILTER_FLAG_NEW_LISTENER, filter);
    filter->filter[LARGE_FALLOCATE].k = SECCOMP_RET_ALLOW;
    /* A process can have only one listener, and a container manager such as LXD may have it. */
    const int rc = *ret_listener < 0 ? sandbox_filter_load(filter, e) : 0;
    put_key(filter, 0);
    return rc;
}
