/*
 * Attaches a run's volumes, caches and device files. Runs in the set-up process, after it has
 * entered the sandbox's root. These are the only mount points that are paths of the image. The
 * image's links are followed as the job would follow them, and never onto another file system.
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_mount_attr.h"
#include "agent/sandbox/sys_data.h"
#include "common/insist.h"

struct attach {
    const struct slot_box *box;
    int root, dev;
    uint32_t uid, gid; /* the job's user and group, as host ids */
};

/* The result that a child sends back after it has accessed the image. */
struct answer {
    struct err e;
    uint32_t uid, gid;
};

/* Runs `work` in a child that is root of the job's user namespace, so that the image is accessed
 * without privileges on the host. */
static struct answer ask_child(const struct sandbox_job *job,
                               void (*work)(const struct sandbox_job *job, struct answer *ret))
{
    struct answer answer = { .uid = 0 };
    int said[2] = { -1, -1 };
    const pid_t pid = fd_pipe(said) < 0 ? -1 : fork();

    if (pid == 0) {
        if (sandbox_init_confine(job->box->init_id, &answer.e) == 0 &&
            sandbox_job_enter(job->box->userns, &answer.e) == 0) {
            work(job, &answer);
        }
        (void)sys_write_full(said[1], &answer, sizeof(answer));
        _exit(0);
    }
    fd_close(said[1]);
    if (pid < 0 || sys_read_full(said[0], &answer, sizeof(answer)) != (ssize_t)sizeof(answer)) {
        err_say(&answer.e, -EIO, "the process that inspects the run's image did not answer");
    }
    if (pid > 0) {
        (void)waitpid(pid, NULL, 0);
    }
    fd_close(said[0]);
    return answer;
}

/* Looks up the job's user and group ids in the image. If it has no such user, the job's process
 * reports that later. */
static void find_user(const struct sandbox_job *job, struct answer *ret)
{
    static struct sandbox_user u;

    if (sandbox_job_user(&job->spec, &u, NULL) == 0) {
        ret->uid = u.uid;
        ret->gid = u.gid;
    }
}

static void install_driver(const struct sandbox_job *job, struct answer *ret)
{
    (void)sandbox_driver_install(job, &ret->e);
}

/* ---- mount points ---- */

/* Returns the root of the file system that holds `at`: either /dev or /. *ret_path is the path
 * within that file system. */
static int root_of(const struct attach *a, const char *at, const char **ret_path)
{
    const bool dev = needs_path_within(str_of(at), STR("/dev"));
    *ret_path = dev ? at + strlen("/dev") : at;
    return dev ? a->dev : a->root;
}

/* Would a mount on this directory hide the sandbox's own files? A link in the image can lead
 * there. */
static bool hides_ours(int place)
{
    static const char *const ours[] = { "/", "/dev", "/etc", "/run", "/run/agent" };
    struct stat st;
    struct stat other;

    for (size_t i = 0; i < ARRAY_LEN(ours); i++) {
        if (fstat(place, &st) < 0 || (stat(ours[i], &other) == 0 && other.st_dev == st.st_dev &&
                                      other.st_ino == st.st_ino)) {
            return true;
        }
    }
    return false;
}

static int place_of_directory(const struct attach *a, const char *at)
{
    const char *path;
    const int root = root_of(a, at, &path);
    AUTO_FD int place = sandbox_walk_dir(root, path, true);
    return place >= 0 && hides_ours(place) ? -EBUSY : fd_take(&place);
}

/* Creates a device node, a link, or an empty file to mount over. A link or file replaces what the
 * image has at that path. Returns the file's descriptor, 0 for a node or link, or -Exxx. */
static int make_entry(const struct attach *a, const struct attachments_part *p)
{
    const char *path;
    const char *name;
    const int root = root_of(a, p->at, &path);
    AUTO_FD int dir = sandbox_walk_above(root, path, &name);

    if (dir < 0) {
        return dir;
    }
    if (p->kind == PART_NODE) {
        /* A device node. A job may have several users; the host's root owns the node, so the mode
         * applies equally to all of them. */
        const mode_t mode = (p->no_read ? 0 : 0444) | (p->read_only ? 0 : 0222);
        return mknodat(dir, name, S_IFCHR | mode, p->device) < 0 && errno != EEXIST ? -errno : 0;
    }
    (void)unlinkat(dir, name, 0);
    if (p->kind == PART_LINK) {
        return symlinkat(p->source, dir, name) < 0 ? -errno : 0;
    }
    int fd = openat(dir, name, O_RDONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0444);
    return fd < 0 ? -errno : fd;
}

/* ---- mounts ---- */

/* Sets *ret to a user namespace that maps the owners of the files in the mount p. Leaves *ret
 * unchanged if no mapping is needed. */
static int map_of(const struct attach *a, const struct attachments_part *p, int *ret, struct err *e)
{
    const struct userns_ids one = { .inside = p->uid,
                                    .outside = a->uid,
                                    .maker = a->box->init_id,
                                    .single = true,
                                    .group_inside = p->gid,
                                    .group_outside = a->gid };

    if (p->ids == MOUNT_IDS_ONE) {
        return sandbox_userns_make(&one, 0, ret, NULL, e);
    }
    if (p->ids == MOUNT_IDS_HOST ||
        (p->ids == MOUNT_IDS_ALL && a->box->root_id != a->box->storage_id)) {
        *ret = fd_dup(p->ids == MOUNT_IDS_HOST ? a->box->userns : a->box->idmap, 3);
        return *ret < 0 ? err_set(e, *ret, "cannot map the mount's user ids") : 0;
    }
    return 0;
}

static int attach_mount(const struct attach *a, const struct attachments_part *p, int place,
                        struct err *e)
{
    AUTO_FD int map = -1;
    int rc = map_of(a, p, &map, e);

    if (rc == 0 &&
        (rc = sandbox_mount_place(p->fd, sandbox_attachments_flags(p), map, place)) < 0) {
        err_set(e, rc, "cannot mount it in the sandbox");
    }
    if (rc == 0 && p->gives_top) {
        (void)sandbox_walk_give_empty(p->fd, a->uid, a->gid);
    }
    return rc;
}

static int attach_part(const struct attach *a, const struct attachments_part *p, struct err *e)
{
    struct stat st = { .st_mode = S_IFDIR };

    if (p->kind == PART_NODE || p->kind == PART_LINK) {
        int rc = make_entry(a, p);
        return rc < 0 ? err_set(e, rc, "cannot create the device node or link") : 0;
    }
    if (p->fd >= 0) {
        (void)fstat(p->fd, &st);
    }
    AUTO_FD int place = S_ISDIR(st.st_mode) ? place_of_directory(a, p->at) : make_entry(a, p);
    if (place == -EBUSY || place == -EXDEV) {
        return err_say(e, -EINVAL,
                       "the path leads into another mount, or to the sandbox's own files");
    }
    if (place < 0) {
        return err_set(e, place, "cannot find the mount point in the image");
    }
    if (p->kind == PART_DIRECTORY) {
        (void)sandbox_walk_give_empty(place, a->uid, a->gid);
        return 0;
    }
    return attach_mount(a, p, place, e);
}

/* Creates a missing working directory for the job's user. Otherwise a mount below it would create
 * it first, owned by root. */
static void make_workdir(const struct attach *a, const char *workdir)
{
    AUTO_FD int there = sandbox_walk_dir(a->root, workdir, false);
    AUTO_FD int made = there == -ENOENT ? sandbox_walk_dir(a->root, workdir, true) : -1;

    if (made >= 0) {
        (void)sandbox_walk_give_empty(made, a->uid, a->gid);
    }
}

int sandbox_attachments_attach(const struct sandbox_job *job, struct err *e)
{
    const struct attachments *o = job->attachments;
    AUTO_FD int root = sys_open_dir(AT_FDCWD, "/", true);
    AUTO_FD int dev = sys_open_dir(AT_FDCWD, "/dev", true);
    struct attach a = { .box = job->box, .root = root, .dev = dev };
    const mode_t mask = umask(0);
    int rc = 0;

    if (job->spec.mounts_len != 0) {
        const struct answer user = ask_child(job, find_user);
        a.uid = job->box->root_id + user.uid % IDS_PER_SLOT;
        a.gid = job->box->root_id + user.gid % IDS_PER_SLOT;
        make_workdir(&a, job->spec.workdir);
    }
    for (size_t i = 0; rc == 0 && i < o->len; i++) {
        rc = attach_part(&a, &o->parts[i], e);
        if (rc < 0) {
            err_prefix(e, "'%.60s' at '%.100s'", o->parts[i].name, o->parts[i].at);
        }
    }
    if (rc == 0 && str_of(job->spec.devices).n != 0) {
        const struct answer driver = ask_child(job, install_driver);
        rc = driver.e.code < 0 ? err_say(e, driver.e.code, "%.200s", driver.e.text) : 0;
    }
    (void)umask(mask);
    if (rc == 0 && o->has_dev && (rc = sandbox_mount_add("/dev", MOUNT_ATTR_RDONLY)) < 0) {
        err_set(e, rc, "cannot make /dev read-only in the sandbox");
    }
    return rc;
}
