/* Tests whether a node can make sandboxes here; see sys_environment.h. */
#include "common/sys/sys_environment.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/capability.h>
#include <linux/magic.h>
#include <sched.h>
#include <signal.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/insist.h"
#include "common/str.h"
#include "common/sys/sys_file.h"

#define PRIVILEGES_CURE \
    "start the container with --privileged, or leave the service root's capabilities"

enum {
    IDS_PER_SANDBOX = 65536,
    SANDBOXES_WANTED = 256, /* at a time, where node.slots is not set */
};

int sys_environment_run_probe(int (*probe)(const void *arg), const void *arg)
{
    int status = 0;
    const pid_t pid = fork();

    if (pid < 0) {
        return errno;
    }
    if (pid == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
        _exit(probe(arg) & 0xff);
    }
    while (waitpid(pid, &status, 0) < 0) {
        if (errno != EINTR) {
            return errno;
        }
    }
    return WIFEXITED(status) ? WEXITSTATUS(status) : ECHILD;
}

void sys_environment_find_existing_dir(const char *dir, char dst[SETTINGS_PATH_MAX])
{
    struct str s = str_of(dir);

    while (str_copy(dst, SETTINGS_PATH_MAX, s) == 0 && s.n > 1 && access(dst, F_OK) != 0) {
        const ptrdiff_t slash = str_rfind(s, '/');
        s = str_slice(s, 0, slash > 0 ? (size_t)slash : 1);
    }
}

/* The capability alone proves nothing: a container's seccomp or AppArmor profile may forbid these
 * calls too. */
static int try_mounts(const void *arg)
{
    if (unshare(CLONE_NEWNS) != 0 || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) != 0) {
        return errno;
    }
    return fsopen("overlay", FSOPEN_CLOEXEC) < 0 ? errno : 0;
}

static int try_userns(const void *arg)
{
    return unshare(CLONE_NEWUSER) != 0 ? errno : 0;
}

static struct sys_obstacle make_fatal_obstacle(enum sys_obstacle_kind kind, const char *cause,
                                               const char *cure)
{
    struct sys_obstacle o = { .kind = kind, .is_fatal = true, .cure = cure };

    (void)err_say(&o.cause, -EPERM, "%s", cause);
    return o;
}

/* Errors that are not listed here may pass, such as a fork that fails, and are no obstacle. */
static struct sys_obstacle check_privileges(void)
{
    char limit[32] = "";

    if (geteuid() != 0) {
        return make_fatal_obstacle(SYS_OBSTACLE_NOT_ROOT, "a node needs root to make sandboxes",
                                   "use sudo; the process that meets the network drops root");
    }
    int code = sys_environment_run_probe(try_mounts, NULL);
    if (code == EPERM || code == EACCES) {
        return make_fatal_obstacle(SYS_OBSTACLE_PRIVILEGES,
                                   "root may not mount file systems here, which sandboxes need",
                                   PRIVILEGES_CURE);
    }
    if (code == ENOSYS) {
        return make_fatal_obstacle(SYS_OBSTACLE_KERNEL,
                                   "the system calls with which sandboxes are mounted are missing",
                                   "use Linux 5.10 or newer, and --privileged in a container");
    }
    if (code == ENODEV) {
        return make_fatal_obstacle(SYS_OBSTACLE_OVERLAY, "this kernel has no overlay file system",
                                   "run 'modprobe overlay' on the host");
    }
    code = sys_environment_run_probe(try_userns, NULL);
    if (code == EPERM || code == EACCES) {
        return make_fatal_obstacle(SYS_OBSTACLE_USERNS,
                                   "root may not make user namespaces here, which sandboxes need",
                                   "leave the chroot, or start the container with --privileged");
    }
    (void)sys_read_text(AT_FDCWD, "/proc/sys/user/max_user_namespaces", limit, sizeof limit);
    if (code == EINVAL || (code == ENOSPC && limit[0] == '0')) {
        return make_fatal_obstacle(
            SYS_OBSTACLE_USERNS, "user namespaces, which sandboxes need, are switched off",
            "run 'sysctl user.max_user_namespaces=15000', on a kernel with CONFIG_USER_NS");
    }
    return (struct sys_obstacle){ .kind = SYS_OBSTACLE_NONE };
}

/* A container with CAP_SYS_ADMIN alone may mount, but lacks some of these. */
static struct sys_obstacle check_capabilities(void)
{
    static const struct {
        const char *name;
        unsigned bit;
        bool is_fatal;
    } needed[] = {
        { "CAP_SYS_PTRACE", CAP_SYS_PTRACE, true },
        { "CAP_SYS_CHROOT", CAP_SYS_CHROOT, true },
        { "CAP_SETUID", CAP_SETUID, true },
        { "CAP_SETGID", CAP_SETGID, true },
        { "CAP_CHOWN", CAP_CHOWN, true },
        { "CAP_FOWNER", CAP_FOWNER, true },
        { "CAP_DAC_OVERRIDE", CAP_DAC_OVERRIDE, false },
        { "CAP_MKNOD", CAP_MKNOD, false },
        { "CAP_FSETID", CAP_FSETID, false },
        { "CAP_KILL", CAP_KILL, false },
    };
    struct __user_cap_header_struct head = { .version = _LINUX_CAPABILITY_VERSION_3 };
    struct __user_cap_data_struct have[2] = { { .effective = UINT32_MAX } };
    struct sys_obstacle o = { .kind = SYS_OBSTACLE_NONE, .cure = PRIVILEGES_CURE };

    (void)syscall(SYS_capget, &head, have);
    for (size_t i = 0; i < ARRAY_LEN(needed) && o.kind == SYS_OBSTACLE_NONE; i++) {
        if ((have[0].effective & BIT(needed[i].bit)) == 0) {
            o.kind = SYS_OBSTACLE_PRIVILEGES;
            o.is_fatal = needed[i].is_fatal;
            (void)err_say(&o.cause, -EPERM, "root lacks %s here, which sandboxes need",
                          needed[i].name);
        }
    }
    return o;
}

static uint64_t take_number(struct str *rest)
{
    struct str word;
    uint64_t number = 0;

    *rest = str_trim(*rest);
    return str_split(rest, ' ', &word) && str_u64(word, &number) == 0 ? number : 0;
}

/* Counts the consecutive ids from `first` on that this process's uid_map or gid_map has. */
static uint64_t count_mapped_ids(const char *path, uint64_t first)
{
    char text[4096];

    if (sys_read_text(AT_FDCWD, path, text, sizeof text) <= 0) {
        return UINT32_MAX;
    }
    for (struct str rest = str_of(text), line; str_split(&rest, '\n', &line);) {
        const uint64_t inside = take_number(&line);
        (void)take_number(&line); /* the id outside the container */
        const uint64_t end = inside + take_number(&line);
        if (inside <= first && first < end) {
            return end - first;
        }
    }
    return 0;
}

/* The first range of ids owns the images' files, and each sandbox has a further range. */
static struct sys_obstacle check_ids(const struct settings *s)
{
    const uint64_t base = s->sandbox.uid_base;
    const uint64_t uids = count_mapped_ids("/proc/self/uid_map", base);
    const uint64_t gids = count_mapped_ids("/proc/self/gid_map", base);
    const uint64_t have = uids < gids ? uids : gids;
    const uint64_t sandboxes = s->node.slots != 0 ? s->node.slots : SANDBOXES_WANTED;
    const uint64_t wanted = (sandboxes + 1) * IDS_PER_SANDBOX;

    if (have >= wanted || base + have >= UINT32_MAX) {
        return (struct sys_obstacle){ .kind = SYS_OBSTACLE_NONE };
    }
    struct sys_obstacle o = {
        .kind = SYS_OBSTACLE_IDS,
        .is_fatal = have < IDS_PER_SANDBOX,
        .cure = "use a virtual machine or a privileged container of root, or map more ids and set "
                "sandbox.uid_base among them",
    };
    (void)err_say(&o.cause, -EPERM,
                  "this container has %llu user ids from %llu (sandbox.uid_base) on, and %llu "
                  "sandboxes need %llu",
                  (unsigned long long)have, (unsigned long long)base, (unsigned long long)sandboxes,
                  (unsigned long long)wanted);
    return o;
}

/* An overlay refuses to store whiteouts, with which an image's layer marks deleted files. */
static struct sys_obstacle check_data_dir(const char *dir)
{
    struct sys_obstacle o = { .kind = SYS_OBSTACLE_NONE };
    char path[SETTINGS_PATH_MAX];
    struct statfs fs;

    sys_environment_find_existing_dir(dir, path);
    if (statfs(path, &fs) == 0 && fs.f_type == OVERLAYFS_SUPER_MAGIC) {
        o.kind = SYS_OBSTACLE_DATA_DIR;
        o.cure = "mount a volume there (docker run -v), or choose another node.data_dir";
        (void)err_say(&o.cause, -EPERM,
                      "%s is on an overlay file system, so an image whose layer deletes a file "
                      "cannot be unpacked",
                      dir);
    }
    return o;
}

struct sys_obstacle sys_environment_find_obstacle(const struct settings *s)
{
    const struct sys_obstacle found[] = { check_privileges(), check_capabilities(), check_ids(s),
                                          check_data_dir(s->node.data_dir) };
    size_t worst = 0;

    for (size_t i = 1; i < ARRAY_LEN(found) && !found[worst].is_fatal; i++) {
        if (found[i].is_fatal || found[worst].kind == SYS_OBSTACLE_NONE) {
            worst = i;
        }
    }
    return found[worst];
}
