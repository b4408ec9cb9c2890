/*
 * Makes the mask for a run's log. init may not read the secrets' files, so the job's process does
 * it right before its exec, while it shares init's memory.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>

#include "agent/sandbox/sys_sandbox.h"

/* The file is mapped, so that no copy of it stays in init's memory. */
static int add_file(struct sandbox_mask **mask, int dir, const char *name)
{
    AUTO_FD int fd = openat(dir, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    struct stat st;

    if (fd < 0 || fstat(fd, &st) < 0) {
        return errno == EACCES ? 0 : -errno; /* with such a mode the job cannot print it either */
    }
    const size_t size = (size_t)st.st_size;
    if (size == 0) {
        return 0;
    }
    void *content = mmap(NULL, size, PROT_READ, MAP_PRIVATE, fd, 0);
    if (content == MAP_FAILED) {
        return -errno;
    }
    const int rc = sandbox_mask_add(mask, str_of(name), (struct str){ content, size });
    (void)munmap(content, size);
    return rc;
}

int sandbox_secrets_make_mask(struct sandbox_mask **mask, struct err *e)
{
    DIR *dir = opendir("/run/agent/secrets");
    int rc = 0;

    if (dir == NULL) {
        return err_set(e, -errno, "cannot read the run's secrets");
    }
    for (const struct dirent *d = readdir(dir); rc == 0 && d != NULL; d = readdir(dir)) {
        rc = d->d_type == DT_REG ? add_file(mask, dirfd(dir), d->d_name) : 0;
    }
    (void)closedir(dir);
    return rc < 0 ? err_set(e, rc, "cannot read the run's secrets") : 0;
}
