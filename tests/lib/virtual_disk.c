/* A failing disk: SQLite's writes and every sync end with EIO. Reads come from the page cache.
 * A small disk only reports little room, and no write fails. */
#include <errno.h>
#include <fcntl.h>
#include <sqlite3.h>
#include <stdarg.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "common/disk_budget.h"
#include "common/insist.h"
#include "common/sys/sys_sqlite.h"
#include "tests/lib/virtual.h"

static const struct virtual_host *get_present_host(void)
{
    struct virtual_host *h = virtual_be(NULL);

    (void)virtual_be(h);
    return h;
}

static int check_disk(void)
{
    const struct virtual_host *h = get_present_host();

    if (h != NULL && h->disk == VIRTUAL_DISK_FAILS) {
        errno = EIO;
        return -1;
    }
    return 0;
}

/* The files are in /dev/shm, where a sync has nothing to do. */
int fsync(int fd)
{
    return check_disk();
}

int fdatasync(int fildes)
{
    return check_disk();
}

int fstatvfs(int fildes, struct statvfs *buf)
{
    const struct virtual_host *h = get_present_host();
    struct statfs fs;

    if (fstatfs(fildes, &fs) != 0) {
        return -1;
    }
    *buf = (struct statvfs){ .f_frsize = (unsigned long)fs.f_frsize,
                             .f_blocks = fs.f_blocks,
                             .f_bavail = fs.f_bavail,
                             .f_files = fs.f_files,
                             .f_favail = fs.f_ffree };
    if (h != NULL && h->disk_room_bytes != 0) {
        const struct disk_budget empty = { fs.f_blocks * buf->f_frsize, fs.f_blocks * buf->f_frsize,
                                           0 };
        const uint64_t margin_bytes = empty.free_bytes - disk_budget_compute_room(empty);
        buf->f_bavail = (margin_bytes + h->disk_room_bytes) / buf->f_frsize;
    }
    return 0;
}

static ssize_t write_page(int fd, const void *p, size_t n, off_t offset)
{
    return check_disk() == 0 ? pwrite(fd, p, n, offset) : -1;
}

/* All hosts are one process, whose file locks never conflict. Taking them would only cost time. */
static int control_file(int fd, int command, ...)
{
    va_list ap;

    va_start(ap, command);
    void *arg = va_arg(ap, void *);
    va_end(ap);
    return command == F_SETLK ? 0 : fcntl(fd, command, arg);
}

__attribute__((constructor)) static void set_up_sqlite(void)
{
    sys_sqlite_init();
    sqlite3_vfs *vfs = sqlite3_vfs_find(NULL);

    INSIST(vfs->xSetSystemCall(vfs, "pwrite", (sqlite3_syscall_ptr)write_page) == SQLITE_OK);
    INSIST(vfs->xSetSystemCall(vfs, "pwrite64", (sqlite3_syscall_ptr)write_page) == SQLITE_OK);
    INSIST(vfs->xSetSystemCall(vfs, "fcntl", (sqlite3_syscall_ptr)control_file) == SQLITE_OK);
}

void virtual_disk_set(struct virtual_host *h, enum virtual_disk disk)
{
    h->disk = disk;
}

bool virtual_disk_postpones(struct virtual_event *ev)
{
    enum { RETRY_US = 250000 };
    const bool hangs = ev->host->disk == VIRTUAL_DISK_HANGS && !ev->host->dying;

    if (hangs) {
        virtual_in(ev, ev->host, RETRY_US, ev->fn);
    }
    return hangs;
}
