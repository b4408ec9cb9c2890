/*
 * Passes secrets to a job as environment variables. The launcher has stored them in the sandbox's
 * secrets directory as files ".env.NAME". The job's process reads them into separate pages right
 * before its exec. Those pages are in init's memory, so init unmaps them as soon as the program
 * runs. From then on, no process memory but the program's own environment holds them.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "agent/sandbox/sys_sandbox.h"

enum { PAGES_BYTES = SANDBOX_SECRETS_BYTES + SANDBOX_SECRETS_MAX * (SANDBOX_SECRET_NAME_MAX + 2) };

/* Writes "NAME=value" for one secret file to p, which has `left` bytes. Returns the length
 * including the NUL, or -Exxx. */
static ssize_t read_one(int dir, const char *file, char *p, size_t left)
{
    AUTO_FD int fd = openat(dir, file, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    int n = snprintf(p, left, "%s=", file + strlen(SANDBOX_SECRET_ENV));
    if (fd < 0 || n < 0 || (size_t)n + 1 >= left) {
        return fd < 0 ? -errno : -E2BIG;
    }
    ssize_t got = sys_read_full(fd, p + n, left - (size_t)n - 1);
    if (got < 0) {
        return got;
    }
    p[n + got] = '\0';
    return n + got + 1;
}

/* Replaces the variable of the same name in env, or appends the entry. */
static void put(char **env, char *entry)
{
    size_t name = (size_t)(strchrnul(entry, '=') - entry) + 1;
    size_t i = 0;
    while (env[i] != NULL && strncmp(env[i], entry, name) != 0) {
        i++;
    }
    env[i] = entry;
}

int sandbox_secrets_env(void **ret_pages, char **env, struct err *e)
{
    size_t used = 0;
    int rc = 0;
    DIR *dir = opendir("/run/agent/secrets");
    char *pages =
        mmap(NULL, PAGES_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (dir == NULL || pages == MAP_FAILED) {
        return err_set(e, -errno, "cannot read the run's secrets");
    }
    *ret_pages = pages;
    for (struct dirent *d = readdir(dir); rc == 0 && d != NULL; d = readdir(dir)) {
        if (strncmp(d->d_name, SANDBOX_SECRET_ENV, strlen(SANDBOX_SECRET_ENV)) == 0) {
            ssize_t n = read_one(dirfd(dir), d->d_name, pages + used, PAGES_BYTES - used);
            if (n < 0) {
                rc = (int)n;
            } else {
                put(env, pages + used);
                used += (size_t)n;
            }
        }
    }
    (void)closedir(dir);
    return rc < 0 ? err_set(e, rc, "cannot read the run's secrets") : 0;
}

void sandbox_secrets_forget(void **pages)
{
    if (*pages != NULL) {
        (void)munmap(*pages, PAGES_BYTES);
        *pages = NULL;
    }
}
