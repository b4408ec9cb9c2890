/*
 * The inventory scan: a child of the launcher examines the host's disk, volumes, caches and
 * devices, and writes the inventory into a memory file. The launcher does not read that file; it
 * passes it to the agent process and to spawners. So a hung network file system blocks only the
 * scan.
 */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/hardware/sys_cdi.h"
#include "agent/sandbox/launcher/sys_idmap.h"
#include "agent/sandbox/launcher/sys_launcher.h"
#include "agent/sandbox/sys_data.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys_child.h"

enum {
    EVERY_MS = 30000,
    APART_MS = 100,       /* minimum interval between scans */
    FIRST_WAIT_MS = 2000, /* after this, the node starts without an inventory */
    UNHEALTHY_MAX = 65536,
    CACHES_PART = 5, /* caches get at most 1/CACHES_PART of the disk */
};

/* ---- in the scan's process ---- */

static uint64_t least(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* Rounds down to about two significant digits. Free space changes with every write, and other nodes
 * need not hear of each change. */
static uint64_t roughly(uint64_t bytes)
{
    uint64_t unit = 1 << 20;
    while (bytes / unit >= 128) {
        unit *= 2;
    }
    return bytes / unit * unit;
}

/* Writes the inventory's members "disk" and "caches". Unless node.disk sets a size, runs may have
 * nine tenths of the room that the disk's budget would have without runs' disks and caches. */
static void scan_disk(const struct launcher *l, int dir, struct json_w *w)
{
    const struct settings *s = l->scan.settings;
    struct disk_budget space = sys_read_disk_budget(dir, s->store.min_free_bytes);
    struct err why = { 0 };
    char said[SETTINGS_PATH_MAX + 8];
    char path[PATH_MAX];
    uint64_t bytes = s->node.disk;

    snprintf(said, sizeof(said), "%s/" SANDBOX_DISKS, l->settings->node.data_dir);
    if (s->is_rootless) {
        bytes = 0;
        err_say(&why, -EPERM, "'agent dev' has no disks, which need root");
    } else if (bytes == 0) {
        err_say(&why, -EPERM, "node.disk is 0");
    } else if (sandbox_disk_try(dir, &why) < 0) {
        bytes = 0;
    } else if (bytes == UINT64_MAX) {
        space.free_bytes += sandbox_cache_bytes(dir) +
                            (realpath(said, path) != NULL ? sandbox_disk_live_bytes(path) : 0);
        bytes = space.total_bytes != 0 ? roughly(disk_budget_compute_room(space) / 10 * 9) : 0;
    }
    json_kv_obj(w, "disk");
    json_kv_u64(w, "bytes", bytes);
    if (why.code != 0) {
        json_kv_cstr(w, "out", why.text);
    }
    json_w_end(w);
    sandbox_cache_scan(dir,
                       least(least(s->caches.max_bytes, space.total_bytes / CACHES_PART), bytes),
                       s->caches.age_ms, w);
}

/* Describes the host's devices in w. Reads their CDI (Container Device Interface) files as root,
 * then parses them without privileges and under the strict seccomp filter. */
static int scan_devices(const struct launcher *l, struct json_w *w, struct err *e)
{
    const struct settings_devices *s = &l->scan.settings->devices;
    const uint32_t nobody = (uint32_t)l->settings->sandbox.uid_base + IDS_PER_SLOT - 1;
    struct buf AUTO_BUF unhealthy = BUF_INIT(UNHEALTHY_MAX);
    struct hardware_cdi *files = NULL;

    (void)sys_read_file(AT_FDCWD, s->unhealthy, UNHEALTHY_MAX, &unhealthy, NULL);
    int rc = hardware_cdi_read(s->dirs, &files, e);
    rc = rc == 0 ? sandbox_filter_load(&l->filter, e) : rc;
    rc = rc == 0 ? sandbox_init_confine(l->settings->is_rootless ? 0 : nobody, e) : rc;
    rc = rc == 0 ? hardware_cdi_write(files, buf_str(&unhealthy), s->left_out, w, e) : rc;
    hardware_cdi_free(files);
    return rc;
}

/* Moves the descriptors in v to 3, 4, … and closes all others. Otherwise a hung scan would keep
 * sockets and runs' files open, and they would seem to be in use. */
static void keep_only(int *v, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        v[i] = fd_dup(v[i], 3 + (int)n);
    }
    for (size_t i = 0; i < n; i++) {
        v[i] = dup2(v[i], 3 + (int)i);
    }
    (void)syscall(SYS_close_range, 3 + n, ~0u, 0);
}

static int scan_main(const struct launcher *l, int file, struct err *e)
{
    enum { FILE_FD, DISKS, USERNS, HOST_MOUNTS, HOST_ROOT };
    int fds[] = { file, l->disks, l->storage_userns, l->host_mnt, l->host_root };
    struct buf AUTO_BUF text = BUF_INIT(SANDBOX_INVENTORY_MAX);
    struct json_w w;

    keep_only(fds, ARRAY_LEN(fds));
    if (setns(fds[HOST_MOUNTS], CLONE_NEWNS) < 0 || fchdir(fds[HOST_ROOT]) < 0 || chroot(".") < 0) {
        return err_set(e, -errno, "cannot enter the host's mounts to inspect volumes and devices");
    }
    const struct volume_host host = { .data_dir = l->settings->node.data_dir,
                                      .storage_id = (uint32_t)l->settings->sandbox.uid_base,
                                      .userns = fds[USERNS],
                                      .shared_ids = sandbox_idmap_shared(l),
                                      .is_runner = l->settings->node.role == SETTINGS_ROLE_RUNNER };
    json_w_begin(&w, &text);
    scan_disk(l, fds[DISKS], &w);
    sandbox_volume_scan(l->scan.settings->volumes.lines, &host, &w);
    (void)syscall(SYS_close_range, fds[DISKS], ~0u, 0);
    int rc = scan_devices(l, &w, e);
    if (rc < 0) {
        return rc;
    }
    json_w_end(&w);
    rc =
        buf_error(&text) < 0 ? buf_error(&text) : sys_write_full(fds[FILE_FD], text.data, text.len);
    return rc < 0 ? err_set(e, rc, "cannot write the inventory of volumes and devices") : 0;
}

/* ---- in the launcher ---- */

/* Returns a fingerprint that changes when a device's CDI (Container Device Interface) file or the
 * list of unhealthy devices changes. */
static uint64_t stamp_of(const struct launcher *l)
{
    const struct settings_devices *s = &l->scan.settings->devices;
    struct stat st = { 0 };
    AUTO_FD int fd = sys_open_beneath(l->host_root, s->unhealthy, O_PATH, 0, SYS_IN_ROOT);
    if (fd >= 0) {
        (void)fstat(fd, &st);
    }
    const uint64_t words[] = { hardware_cdi_stamp(l->host_root, s->dirs), st.st_ino,
                               (uint64_t)st.st_size, (uint64_t)st.st_ctim.tv_sec,
                               (uint64_t)st.st_ctim.tv_nsec };
    return sandbox_checksum(words, sizeof(words));
}

static void scan_begin(struct launcher *l)
{
    struct scan *s = &l->scan;
    const pid_t launcher = getpid();
    s->began_ms = sys_mono_ms();
    s->due_ms = s->began_ms + EVERY_MS;
    s->stamp = stamp_of(l);
    s->making = memfd_create("inventory", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    s->pid = s->making < 0 ? -1 : fork();
    if (s->pid == 0) {
        struct err e = { 0 };
        sys_child_die_with(launcher);
        if (scan_main(l, s->making, &e) < 0) {
            log_warn("cannot inspect disks, volumes and devices: %s", e.text);
            _exit(1);
        }
        _exit(0);
    }
    const int pidfd = s->pid < 0 ? -1 : sys_pidfd_open(s->pid);
    if (pidfd >= 0 && sandbox_launcher_watch(l, &s->watch, WATCH_SCAN, pidfd, l, EPOLLIN) == 0) {
        return;
    }
    if (s->pid > 0) {
        (void)kill(s->pid, SIGKILL);
        (void)waitpid(s->pid, NULL, 0);
    }
    s->making = fd_close(s->making);
}

void sandbox_scan_report(struct launcher *l)
{
    const struct sandbox_msg m = { .type = SANDBOX_MSG_INVENTORY };
    if (l->scan.inventory >= 0) {
        sandbox_agent_send(l, &m, &l->scan.inventory, 1);
    }
}

void sandbox_scan_on_exit(struct launcher *l)
{
    const int seals = F_SEAL_SEAL | F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_WRITE;
    struct scan *s = &l->scan;
    int status = -1;

    (void)waitpid(s->pid, &status, 0); /* the scan has exited, so this does not block */
    sandbox_launcher_unwatch(l, &s->watch);
    if (status == 0 && fcntl(s->making, F_ADD_SEALS, seals) == 0) {
        fd_close(s->inventory);
        s->inventory = fd_take(&s->making);
        sandbox_scan_report(l);
    }
    s->making = fd_close(s->making);
}

void sandbox_scan_start(struct launcher *l)
{
    l->scan.settings = mem_dup(l->settings, sizeof(*l->settings));
    scan_begin(l);
}

void sandbox_scan_await(struct launcher *l)
{
    struct pollfd p = { .fd = l->scan.watch.fd, .events = POLLIN };
    if (p.fd >= 0 && poll(&p, 1, FIRST_WAIT_MS) == 1) {
        sandbox_scan_on_exit(l);
    }
}

void sandbox_scan_ask(struct launcher *l)
{
    const uint64_t soon = l->scan.began_ms + APART_MS;
    l->scan.due_ms = least(l->scan.due_ms, soon);
}

void sandbox_scan_tick(struct launcher *l)
{
    if (stamp_of(l) != l->scan.stamp) {
        sandbox_scan_ask(l);
    }
}

void sandbox_scan_reload(struct launcher *l)
{
    if (l->config->reload != NULL) {
        l->config->reload(l->config->reload_arg, l->host_root, l->scan.settings);
    }
    sandbox_scan_ask(l);
}

int sandbox_scan_due(struct launcher *l, int ms)
{
    struct scan *s = &l->scan;
    const uint64_t now = sys_mono_ms();
    if (s->watch.fd < 0 && !l->stopping && now >= s->due_ms) {
        scan_begin(l);
    }
    const int left = s->watch.fd >= 0 || now >= s->due_ms ? -1 : (int)(s->due_ms - now);
    return left >= 0 && (ms < 0 || left < ms) ? left : ms;
}
