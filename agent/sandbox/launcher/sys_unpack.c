/*
 * Unpacks one layer, in a helper process. Only its two confined children touch the blob's bytes:
 * one decompresses and hashes, and the other extracts the tar. Neither can reach the other's input,
 * the network, other processes, or any file but its own. The helper itself only compares the
 * digest, sets attributes and renames. Another helper syncs the layer later (sys_layer_sync.c).
 */
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <linux/capability.h>
#include <linux/sched.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_mount_attr.h"
#include "agent/sandbox/launcher/sys_launcher.h"
#include "common/insist.h"
#include "common/log.h"

enum { OPAQUE_MAX = 8 << 20, UNPACK_SECONDS = 1800, UNPACK_MEMORY = 1 << 30, NOBODY = 65534 };

struct unpack {
    struct launcher *l;
    struct digest diff_id;
    struct sandbox_unpack_limits limits;
    char tmp[DIGEST_TEXT_CAP + 8];
    int blob;
    bool is_verified; /* the agent process has hashed the blob, and found diff_id */
    int helper; /* pidfd of the helper process, by which its children see whether it has died */
    int pipe[2];
    int result;  /* memfd with each child's struct child_answer, at a fixed offset */
    int opaque;  /* memfd with the paths of opaque directories, which hide lower layers' files */
    int index;   /* memfd with the layer's index, which describes its contents to the agent */
    bool marked; /* the layer is marked as unsynced, so it may be renamed before a sync */
};

struct child_answer {
    int32_t done;
    int32_t rc;
    char text[SANDBOX_TEXT_MAX];
    struct digest digest;
    uint64_t bytes, entries, opaque_len, index_len;
};

static void answer(const struct unpack *u, int place, struct child_answer *a, const struct err *e)
{
    a->done = 1;
    a->rc = e->code;
    sandbox_text(a->text, e->text);
    (void)sys_pwrite_full(u->result, a, sizeof(*a), (uint64_t)place * sizeof(*a));
    _exit(0);
}

static void child_limits(const struct unpack *u)
{
    const struct {
        __rlimit_resource_t which;
        rlim_t value;
    } limits[] = {
        { RLIMIT_AS, UNPACK_MEMORY },
        { RLIMIT_CORE, 0 },
        { RLIMIT_NOFILE, 256 },
        { RLIMIT_CPU, UNPACK_SECONDS },
        { RLIMIT_FSIZE, u->limits.bytes + (1 << 20) },
    };
    for (size_t i = 0; i < ARRAY_LEN(limits); i++) {
        const struct rlimit r = { limits[i].value, limits[i].value };
        (void)setrlimit(limits[i].which, &r);
    }
}

/* Chroots into `root`, becomes user `id` in the user namespace of the ids that own layers on disk,
 * and keeps only the capabilities in `caps`. */
static int child_confine(const struct unpack *u, const char *root, uint32_t id, uint64_t caps,
                         struct err *e)
{
    AUTO_FD int tree = open_tree(AT_FDCWD, root, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    int rc =
        tree < 0 || move_mount(tree, "", AT_FDCWD, "slot", MOVE_MOUNT_F_EMPTY_PATH) < 0
            ? -errno
            : sandbox_mount_add("slot", MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOEXEC);
    if (rc < 0 || chdir("slot") < 0 || chroot(".") < 0) {
        return err_set(e, rc < 0 ? rc : -errno,
                       "cannot enter the directory to unpack an image layer into");
    }
    if (setns(u->l->storage_userns, CLONE_NEWUSER) < 0 || setgroups(0, NULL) < 0 ||
        setresgid(id, id, id) < 0 || setresuid(id, id, id) < 0) {
        return err_set(e, -errno, "cannot enter the user namespace for unpacking an image layer");
    }
    for (int cap = 0; id == 0 && cap <= 63; cap++) {
        if ((caps & (UINT64_C(1) << cap)) == 0) {
            (void)prctl(PR_CAPBSET_DROP, cap, 0, 0, 0);
        }
    }
    struct __user_cap_header_struct h = { .version = _LINUX_CAPABILITY_VERSION_3 };
    struct __user_cap_data_struct d[2] = { { (uint32_t)caps, (uint32_t)caps, 0 }, { 0 } };
    /* Ask to be killed with the helper process only now: changing user ids undoes that request. */
    if (syscall(SYS_capset, &h, d) < 0 || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0 ||
        prctl(PR_SET_PDEATHSIG, SIGKILL, 0, 0, 0) < 0) {
        return err_set(e, -errno, "cannot drop privileges to unpack an image layer");
    }
    /* No signal comes if the helper process had already died, so check its pidfd. getppid() cannot
     * tell, because it is always 0 in a new pid namespace. */
    struct pollfd ended = { .fd = u->helper, .events = POLLIN };
    if (poll(&ended, 1, 0) != 0) {
        _exit(1);
    }
    return 0;
}

/* Moves the descriptors in fds to 3, 4, … and closes all others. */
static void child_descriptors(int *fds[], size_t n)
{
    int high[8];
    for (size_t i = 0; i < n; i++) {
        high[i] = fd_dup(*fds[i], 600);
    }
    for (size_t i = 0; i < n; i++) {
        (void)dup2(high[i], 3 + (int)i);
        *fds[i] = 3 + (int)i;
    }
    (void)syscall(SYS_close_range, 3 + n, ~0u, 0);
}

/* Applies the rlimits and the seccomp filter, which completes the child's confinement. */
static int child_settle(const struct unpack *u, int rc, struct err *e)
{
    child_limits(u);
    return rc == 0 ? sandbox_filter_load(&u->l->filter, e) : rc;
}

static void child_decompress(struct unpack *u)
{
    struct err e = { 0 };
    struct child_answer a = { .done = 0 };
    int rc = child_confine(u, "slot", u->l->settings->is_rootless ? 0 : NOBODY, 0, &e);
    int *fds[] = { &u->blob, &u->pipe[1], &u->result };
    child_descriptors(fds, ARRAY_LEN(fds));
    rc = child_settle(u, rc, &e);
    if (rc == 0) {
        const enum digest_algo algo = u->is_verified ? DIGEST_NONE : u->diff_id.algo;
        rc = u->l->config->unpack->decompress(u->blob, u->pipe[1], algo, &u->limits, &a.digest, &e);
        e.code = rc;
    }
    answer(u, 0, &a, &e);
}

static void child_tar(struct unpack *u)
{
    const uint64_t caps = (UINT64_C(1) << CAP_CHOWN) | (UINT64_C(1) << CAP_DAC_OVERRIDE) |
                          (UINT64_C(1) << CAP_FOWNER) | (UINT64_C(1) << CAP_FSETID) |
                          (UINT64_C(1) << CAP_SETFCAP);
    struct err e = { 0 };
    struct child_answer a = { .done = 0 };
    char path[sizeof(u->tmp) + 8];
    struct buf opaque = BUF_INIT(OPAQUE_MAX);
    struct buf index = BUF_INIT(SANDBOX_INDEX_MAX);
    snprintf(path, sizeof(path), "layers/%s", u->tmp);
    umask(0);
    int rc = child_confine(u, path, 0, caps, &e);
    int root = rc == 0 ? open(".", O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    int *fds[] = { &u->pipe[0], &root, &u->result, &u->opaque, &u->index };
    child_descriptors(fds, ARRAY_LEN(fds));
    rc = child_settle(u, rc, &e);
    if (rc == 0) {
        rc = u->l->config->unpack->unpack(u->pipe[0], root, &u->limits, &opaque, &index, &a.bytes,
                                          &a.entries, &e);
        e.code = rc;
    }
    if (rc == 0 && (rc = sys_write_full(u->opaque, opaque.data, opaque.len)) < 0) {
        err_set(&e, rc, "cannot report the directories that an image layer replaces");
    }
    if (rc == 0 && sys_write_full(u->index, index.data, index.len) == 0) {
        a.index_len = index.len; /* the layer is usable without an index, too */
    }
    a.opaque_len = opaque.len;
    answer(u, 1, &a, &e);
}

static void child_mend(struct unpack *u)
{
    const uint64_t caps = (UINT64_C(1) << CAP_DAC_OVERRIDE) | (UINT64_C(1) << CAP_SETFCAP);
    struct err e = { 0 };
    struct child_answer a = { .done = 0 };
    char path[sizeof(u->tmp) + 8];
    snprintf(path, sizeof(path), "layers/%s", u->tmp);
    int rc = child_confine(u, path, 0, caps, &e);
    int root = rc == 0 ? open(".", O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    int *fds[] = { &root, &u->result };
    child_descriptors(fds, ARRAY_LEN(fds));
    rc = child_settle(u, rc, &e);
    if (rc == 0) {
        e.code = u->l->config->unpack->mend(root, &a.entries, &e);
    }
    answer(u, 0, &a, &e);
}

static pid_t child_start(struct unpack *u, void (*body)(struct unpack *))
{
    const struct clone_args args = {
        .flags = CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWNET | CLONE_NEWIPC | CLONE_NEWUTS |
                 CLONE_NEWCGROUP,
        .exit_signal = SIGCHLD,
    };
    AUTO_FD int self = sys_pidfd_open(getpid());
    if (self < 0) {
        return self;
    }
    long pid = syscall(SYS_clone3, &args, sizeof(args));
    if (pid == 0) {
        u->helper = self;
        body(u);
        _exit(1);
    }
    return pid < 0 ? (pid_t)-errno : (pid_t)pid;
}

/* Waits for a child to exit and reads its result. */
static void child_end(const struct unpack *u, int place, pid_t pid, const char *what,
                      struct child_answer *a)
{
    while (pid > 0 && waitpid(pid, NULL, 0) < 0 && errno == EINTR) {
    }
    if (pid < 0) {
        *a = (struct child_answer){ .rc = pid };
        snprintf(a->text, sizeof(a->text), "start the %s process: %s", what, err_name(pid));
        return;
    }
    ssize_t n = sys_pread_full(u->result, a, sizeof(*a), (uint64_t)place * sizeof(*a));
    if (n != (ssize_t)sizeof(*a) || a->done != 1) {
        *a = (struct child_answer){ .rc = -EIO };
        snprintf(a->text, sizeof(a->text),
                 "the %s process was killed, possibly for exceeding its memory or time limit",
                 what);
    }
    a->text[sizeof(a->text) - 1] = '\0';
}

static int run_children(struct unpack *u, struct child_answer a[2], struct err *e)
{
    pid_t first = child_start(u, child_decompress);
    pid_t second = first > 0 ? child_start(u, child_tar) : first;
    u->pipe[0] = fd_close(u->pipe[0]);
    u->pipe[1] = fd_close(u->pipe[1]);
    if (second < 0 && first > 0) {
        (void)kill(first, SIGKILL);
    }
    child_end(u, 0, first, "decompressing", &a[0]);
    child_end(u, 1, second, "unpacking", &a[1]);
    return second < 0
               ? err_set(e, (int)second, "cannot start the processes that unpack an image layer")
               : 0;
}

/* Returns the result of an unpack, given those of the decompressing child (a[0]) and the extracting
 * child (a[1]). Picks the more informative of their errors, since when one child fails, the other
 * sees only a broken pipe or a truncated stream. Then checks the digest. */
static int judge(const struct unpack *u, const struct child_answer a[2], struct err *e)
{
    if (a[0].rc < 0 && a[0].rc != -EPIPE) {
        return err_say(e, a[0].rc, "%s", a[0].text);
    }
    if (a[1].rc < 0) {
        return err_say(e, a[1].rc, "%s", a[1].text);
    }
    if (a[0].rc < 0) {
        return err_say(e, a[0].rc, "%s", a[0].text);
    }
    if (!u->is_verified && !digest_eq(&a[0].digest, &u->diff_id)) {
        return err_say(e, -EBADMSG,
                       "the layer's content is not what its image's config says (diff_id)");
    }
    return 0;
}

static int mark_opaque(const struct unpack *u, int root, uint64_t len, struct err *e)
{
    static char paths[OPAQUE_MAX + 1];
    const char *mark =
        u->l->settings->is_rootless ? "user.overlay.opaque" : "trusted.overlay.opaque";
    if (len > OPAQUE_MAX || sys_pread_full(u->opaque, paths, (size_t)len, 0) != (ssize_t)len) {
        return err_say(e, -EBADMSG,
                       "the list of directories that an image layer replaces is damaged");
    }
    paths[len] = '\0';
    for (size_t at = 0; at < len; at += strlen(paths + at) + 1) {
        AUTO_FD int fd = sys_open_beneath(root, paths + at, O_RDONLY | O_DIRECTORY, 0,
                                          SYS_IN_ROOT | SYS_NO_XDEV);
        if (fd == -ENOENT || fd == -ENOTDIR || fd == -ELOOP) {
            continue; /* a later entry of the layer removed the directory */
        }
        if (fd < 0 || fsetxattr(fd, mark, "y", 1, 0) < 0) {
            return err_set(e, fd < 0 ? fd : -errno,
                           "cannot mark a directory that an image layer replaces (opaque)");
        }
    }
    return 0;
}

/* This extended attribute marks a layer's directory as being in the current format. Earlier
 * releases neither set it nor touch it. A layer without it is checked and repaired by mend(). */
static const char form_name[] = "trusted.agent.form";

static void mark_form(int root)
{
    (void)fsetxattr(root, form_name, "1", 1, 0);
}

static bool has_form(int root)
{
    /* A file system without extended attributes counts as current too: its files have no
     * capabilities that could need repair. */
    return fgetxattr(root, form_name, NULL, 0) >= 0 || errno == ENOTSUP;
}

/* Stores the layer's index, which describes its contents, in a file beside it. That file is synced
 * with the layer, and sent to the agent with every UNPACKED message. Failure is ignored: the layer
 * is usable without an index. */
static void keep_index(const struct unpack *u, uint64_t len)
{
    char name[SANDBOX_INDEX_NAME_CAP];
    char temporary[sizeof(u->tmp) + 8];
    AUTO_BUF struct buf text = BUF_INIT(SANDBOX_INDEX_MAX);
    char *p = len != 0 && len <= SANDBOX_INDEX_MAX ? buf_reserve(&text, (size_t)len) : NULL;
    sandbox_index_name(&u->diff_id, name);
    (void)unlinkat(u->l->layers, name, 0);
    if (p == NULL || sys_pread_full(u->index, p, (size_t)len, 0) != (ssize_t)len) {
        return;
    }
    snprintf(temporary, sizeof(temporary), "%s.index", u->tmp);
    (void)unlinkat(u->l->layers, temporary, 0);
    AUTO_FD int fd =
        openat(u->l->layers, temporary, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0644);
    if (fd < 0 || sys_write_full(fd, p, (size_t)len) < 0 ||
        renameat(u->l->layers, temporary, u->l->layers, name) < 0) {
        (void)unlinkat(u->l->layers, temporary, 0);
    }
}

static int finish(const struct unpack *u, const struct child_answer a[2], struct err *e)
{
    char hex[DIGEST_TEXT_CAP];
    AUTO_FD int root = sys_open_dir(u->l->layers, u->tmp, false);
    int rc = root < 0 ? err_set(e, root, "cannot open the unpacked layer") : 0;
    if (rc == 0) {
        rc = mark_opaque(u, root, a[1].opaque_len, e);
    }
    if (rc == 0) {
        mark_form(root);
        keep_index(u, a[1].index_len);
    }
    if (rc == 0 && !u->marked && syncfs(root) < 0) {
        rc = err_set(e, -errno, "cannot sync the unpacked layer");
    }
    if (rc == 0 && renameat(u->l->layers, u->tmp, u->l->layers, digest_hex(&u->diff_id, hex)) < 0) {
        rc = err_set(e, -errno, "cannot rename the unpacked layer into place");
    }
    return rc;
}

static int prepare(struct unpack *u, struct err *e)
{
    const struct settings_image *s = &u->l->settings->image;
    uint32_t id = (uint32_t)u->l->settings->sandbox.uid_base;
    const struct disk_budget disk =
        sys_read_disk_budget(u->l->layers, u->l->scan.settings->store.min_free_bytes);
    u->limits = (struct sandbox_unpack_limits){ .bytes = s->layer_bytes,
                                                .entries = s->layer_entries,
                                                .disk_bytes = disk_budget_compute_growth(disk, 0) };
    snprintf(u->tmp, sizeof(u->tmp), SANDBOX_UNPACKING "%s", DIGEST_HEX_TEXT(&u->diff_id));
    u->result = memfd_create("result", MFD_CLOEXEC);
    u->opaque = memfd_create("opaque", MFD_CLOEXEC);
    u->index = memfd_create("index", MFD_CLOEXEC);
    if (u->result < 0 || u->opaque < 0 || u->index < 0 || pipe2(u->pipe, O_CLOEXEC) < 0) {
        return err_set(e, -errno, "cannot prepare to unpack an image layer");
    }
    (void)fcntl(u->pipe[0], F_SETPIPE_SZ, 1 << 20);
    int rc = sys_remove_tree(u->l->layers, u->tmp, e);
    if (rc == 0 && (mkdirat(u->l->layers, u->tmp, 0755) < 0 ||
                    fchownat(u->l->layers, u->tmp, id, id, AT_SYMLINK_NOFOLLOW) < 0)) {
        rc = err_set(e, -errno, "cannot make '%s' to unpack an image layer", u->tmp);
    }
    /* Mark the directory as unsynced now, while it is empty and the mark's fsync has none of the
     * layer's files to wait for. */
    AUTO_FD int root = rc == 0 ? sys_open_dir(u->l->layers, u->tmp, false) : -1;
    u->marked = root >= 0 && sandbox_layer_mark_unsynced(root) == 0;
    return rc;
}

/* Repairs the file capabilities of an existing layer that an earlier release unpacked. If that
 * fails the layer is used as it is, since most programs do not need them. */
static void mend(struct unpack *u)
{
    struct child_answer a;
    (void)digest_hex(&u->diff_id, u->tmp);
    AUTO_FD int root = sys_open_dir(u->l->layers, u->tmp, false);
    if (root < 0 || u->l->settings->is_rootless || has_form(root)) {
        return;
    }
    u->result = memfd_create("result", MFD_CLOEXEC);
    child_end(u, 0, child_start(u, child_mend), "mending", &a);
    if (a.rc == 0 && (a.entries == 0 || syncfs(root) == 0)) {
        mark_form(root);
    } else {
        log_warn("programs in layer %s might fail to start: an earlier release unpacked "
                 "it, and repairing it failed: %s",
                 u->tmp, a.rc < 0 ? a.text : err_name(-errno));
    }
}

void sandbox_index_name(const struct digest *layer, char dst[SANDBOX_INDEX_NAME_CAP])
{
    (void)snprintf(dst, SANDBOX_INDEX_NAME_CAP, "%s.index", DIGEST_HEX_TEXT(layer));
}

void sandbox_unpack_layer(struct launcher *l, const struct digest *diff_id, int blob,
                          bool is_verified, struct helper_answer *ret)
{
    struct unpack u = { .l = l, .diff_id = *diff_id, .blob = blob, .is_verified = is_verified };
    struct child_answer a[2];
    struct err e = { 0 };
    char hex[DIGEST_TEXT_CAP];
    const struct itimerval most = { .it_value = { .tv_sec = UNPACK_SECONDS } };
    (void)setitimer(ITIMER_REAL, &most, NULL); /* SIGALRM kills this helper and its children */
    if (faccessat(l->layers, digest_hex(diff_id, hex), F_OK, 0) == 0) {
        mend(&u);
        return; /* already unpacked: ret->rc stays 0 */
    }
    int rc = prepare(&u, &e);
    if (rc == 0) {
        rc = run_children(&u, a, &e);
    }
    if (rc == 0) {
        rc = judge(&u, a, &e);
    }
    if (rc == 0) {
        rc = finish(&u, a, &e);
    }
    if (rc == 0) {
        ret->bytes = a[1].bytes;
        ret->entries = a[1].entries;
        ret->made = true;
    } else {
        (void)sys_remove_tree(l->layers, u.tmp, NULL);
        ret->rc = rc;
        sandbox_text(ret->text, e.text);
    }
}
