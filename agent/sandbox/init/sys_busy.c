/* Finds a process of the sandbox that is still at work. Runs in init, whose /proc has no others. */
#include <dirent.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sys_sandbox.h"
#include "common/sys/sys_proc.h"

/* Calls fn for each process or thread in the directory, except init. Returns the first id for which
 * fn is true, or 0. */
static pid_t find_id(const char *path, bool (*fn)(pid_t id))
{
    DIR *dir = opendir(path);
    pid_t found = 0;
    uint64_t id;

    if (dir == NULL) {
        return 0;
    }
    for (const struct dirent *d; found == 0 && (d = readdir(dir)) != NULL;) {
        found = str_u64(str_of(d->d_name), &id) == 0 && id != 1 && fn((pid_t)id) ? (pid_t)id : 0;
    }
    (void)closedir(dir);
    return found;
}

static bool is_thread_busy(pid_t id)
{
    struct sys_proc_stat st;

    return sys_proc_read_stat(id, &st) == 0 && (st.state == 'R' || st.state == 'D');
}

/* Returns the poll events of the process's stdin if that is a pipe, else 0. POLLHUP means that the
 * pipe's writers have gone. */
static int poll_stdin_pipe(pid_t id)
{
    AUTO_FD int process = sys_pidfd_open(id);
    AUTO_FD int input = sandbox_keyed_pidfd_getfd(process, STDIN_FILENO);
    struct pollfd p = { .fd = input, .events = POLLIN };
    struct stat st;

    return input >= 0 && fstat(input, &st) == 0 && S_ISFIFO(st.st_mode) && poll(&p, 1, 0) > 0
               ? p.revents
               : 0;
}

static bool has_work_left(pid_t id)
{
    char path[32];

    (void)snprintf(path, sizeof path, "/proc/%d/task", id);
    return find_id(path, is_thread_busy) != 0 || poll_stdin_pipe(id) == (POLLIN | POLLHUP);
}

static bool may_have_work_left(pid_t id)
{
    return has_work_left(id) || (poll_stdin_pipe(id) & POLLHUP) != 0;
}

pid_t sandbox_find_busy_process(bool counts_readers)
{
    return find_id("/proc", counts_readers ? may_have_work_left : has_work_left);
}
