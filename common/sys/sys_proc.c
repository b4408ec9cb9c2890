#include "common/sys/sys_proc.h"

#include <errno.h>
#include <fcntl.h>
#include <link.h>
#include <malloc.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/str.h"
#include "common/sys/sys_fd.h"
#include "common/sys/sys_file.h"

int sys_pidfd_open(pid_t pid)
{
    long fd = syscall(SYS_pidfd_open, pid, 0U); /* always close-on-exec */
    return fd < 0 ? -errno : (int)fd;
}

int sys_pidfd_signal(int pidfd, int sig)
{
    return syscall(SYS_pidfd_send_signal, pidfd, sig, NULL, 0U) < 0 ? -errno : 0;
}

int sys_proc_read_stat(pid_t pid, struct sys_proc_stat *ret)
{
    /* field numbers in /proc/PID/stat, which begins with "PID (NAME) " */
    enum { STATE = 3, PARENT = 4, START_TIME = 22 };
    struct str fields[START_TIME + 1];
    uint64_t parent = 0;
    char path[32];
    char text[1024];

    (void)snprintf(path, sizeof path, "/proc/%d/stat", pid);
    ssize_t n = sys_read_text(AT_FDCWD, path, text, sizeof text);
    if (n < 0) {
        return n == -ENOENT ? -ESRCH : (int)n;
    }
    struct str s = { text, (size_t)n };
    ptrdiff_t close = str_rfind(s, ')'); /* the name may hold blanks and parentheses */
    struct str rest = str_slice(s, close < 0 ? SIZE_MAX : (size_t)close + 2, SIZE_MAX);
    for (int i = STATE; i <= START_TIME; i++) {
        if (!str_split(&rest, ' ', &fields[i])) {
            return -EBADMSG;
        }
    }
    const struct str name =
        str_slice(str_slice(s, 0, (size_t)close), (size_t)(str_find(s, '(') + 1), SIZE_MAX);
    if (fields[STATE].n != 1 || str_u64(fields[PARENT], &parent) != 0 ||
        str_u64(fields[START_TIME], &ret->start_ticks) != 0 ||
        str_copy(ret->name, sizeof ret->name, name) != 0) {
        return -EBADMSG;
    }
    ret->state = fields[STATE].p[0];
    ret->parent = (pid_t)parent;
    return 0;
}

int sys_proc_start_time(pid_t pid, uint64_t *ret_ticks)
{
    struct sys_proc_stat st;
    const int rc = sys_proc_read_stat(pid, &st);

    if (rc == 0) {
        *ret_ticks = st.start_ticks;
    }
    return rc;
}

int sys_pidfd_open_started(pid_t pid, uint64_t start_ticks)
{
    uint64_t ticks;
    AUTO_FD int fd = sys_pidfd_open(pid);
    if (fd < 0) {
        return fd == -EINVAL ? -ESRCH : fd;
    }
    /* Read the start time after opening the pidfd. If the pid was reused in between, either the
     * times differ or the pidfd's process has ended. */
    int r = sys_proc_start_time(pid, &ticks);
    if (r != 0 || ticks != start_ticks || sys_pidfd_ended(fd)) {
        return r != 0 && r != -ESRCH ? r : -ESRCH;
    }
    return fd_take(&fd);
}

bool sys_pidfd_ended(int pidfd)
{
    struct pollfd p = { .fd = pidfd, .events = POLLIN };
    int n;
    do {
        n = poll(&p, 1, 0);
    } while (n < 0 && errno == EINTR);
    return n > 0 && (p.revents & POLLIN) != 0;
}

void sys_proc_rest(void)
{
    extern char __ehdr_start[]; /* the program's ELF header, provided by the linker */
    const ElfW(Ehdr) *header = (const void *)__ehdr_start;
    const ElfW(Phdr) *p = (const void *)(__ehdr_start + header->e_phoff);
    for (size_t i = 0; i < header->e_phnum; i++) {
        if (p[i].p_type == PT_LOAD && (p[i].p_flags & PF_W) == 0) {
            (void)madvise(__ehdr_start + p[i].p_vaddr, p[i].p_filesz, MADV_DONTNEED);
        }
    }
}

void sys_proc_give_back(void)
{
    /* Make malloc() return freed memory to the kernel early. Setting these thresholds stops glibc
     * from adjusting them: it would raise the mmap and trim thresholds to tens of MiB when the
     * first large block is freed. */
    (void)mallopt(M_MMAP_THRESHOLD, 64 * 1024);
    (void)mallopt(M_TOP_PAD, 64 * 1024);
    (void)mallopt(M_TRIM_THRESHOLD, 1024 * 1024);
}

int sys_boot_id(char dst[37])
{
    char text[64]; /* larger than dst, because the file ends with a newline */
    ssize_t n = sys_read_text(AT_FDCWD, "/proc/sys/kernel/random/boot_id", text, sizeof text);
    if (n != 36) {
        return n < 0 ? (int)n : -EBADMSG;
    }
    memcpy(dst, text, 37);
    return 0;
}

void sys_env_forget(const char *name)
{
    char *value = getenv(name);

    if (value != NULL) {
        explicit_bzero(value, strlen(value));
        (void)unsetenv(name);
    }
}
