/* Finds out whether any process of the sandbox is at work. Runs in init, whose /proc has no others.
 */
#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>

#include "agent/sandbox/sys_sandbox.h"
#include "common/sys/sys_file.h"

/* Calls fn for each process or thread in the directory, except init, until it returns true. */
static bool any_id(int parent, const char *path, bool (*fn)(int dir, uint64_t id))
{
    const int fd = openat(parent, path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    bool is_found = false;
    uint64_t id;

    if (dir == NULL) {
        fd_close(fd);
        return false;
    }
    for (const struct dirent *d; !is_found && (d = readdir(dir)) != NULL;) {
        is_found = str_u64(str_of(d->d_name), &id) == 0 && id != 1 && fn(fd, id);
    }
    (void)closedir(dir);
    return is_found;
}

static bool is_thread_busy(int tasks, uint64_t id)
{
    char path[32];
    char text[2048];

    (void)snprintf(path, sizeof path, "%llu/stat", (unsigned long long)id);
    if (sys_read_text(tasks, path, text, sizeof text) <= 0) {
        return false;
    }
    const struct str line = str_of(text); /* "ID (NAME) STATE ..." */
    const struct str state = str_slice(line, (size_t)str_rfind(line, ')'), SIZE_MAX);
    return str_starts(state, ") R") || str_starts(state, ") D");
}

static bool is_process_busy(int proc, uint64_t id)
{
    char path[32];

    (void)snprintf(path, sizeof path, "%llu/task", (unsigned long long)id);
    return any_id(proc, path, is_thread_busy);
}

bool sandbox_has_busy_process(void)
{
    return any_id(AT_FDCWD, "/proc", is_process_busy);
}
