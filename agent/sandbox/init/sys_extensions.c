/*
 * Starts the extensions of a Lambda worker. The job's process does this right before its exec, so
 * the extensions inherit its user, environment, limits and seccomp filter. They become children of
 * init, which ends the sandbox when one of them ends. If the job is process 1, they are the job's
 * children instead, and init does not see them end.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/sandbox/sys_sandbox.h"

enum { PATH_CAP = 512 };

static const char *folder_of(char **env)
{
    static const char prefix[] = SANDBOX_EXTENSIONS_VARIABLE "=";

    for (size_t i = 0; env[i] != NULL; i++) {
        if (str_starts(str_of(env[i]), prefix)) {
            return env[i] + sizeof(prefix) - 1;
        }
    }
    return NULL;
}

/* Lists the folder's extensions in x->names. A file that is not executable is skipped, with a line
 * in the worker's log. */
static int list(const char *folder, struct sandbox_extensions *x, size_t *ret_len, struct err *e)
{
    DIR *dir = opendir(folder);
    size_t len = 0;
    int rc = 0;

    if (dir == NULL && errno != ENOENT && errno != ENOTDIR) {
        dprintf(2, "agent: no extension is started: %s: %s\n", folder, err_name(-errno));
    }
    for (struct dirent *d; dir != NULL && rc == 0 && (d = readdir(dir)) != NULL;) {
        const struct str name = str_of(d->d_name);
        struct stat st;
        if (fstatat(dirfd(dir), d->d_name, &st, 0) == 0 && S_ISDIR(st.st_mode)) {
            continue;
        }
        if (faccessat(dirfd(dir), d->d_name, X_OK, 0) < 0) {
            dprintf(2, "agent: %s/%s is not started: it is not executable\n", folder, d->d_name);
        } else if (name.n >= SANDBOX_EXTENSION_NAME_CAP || !str_is_printable(name)) {
            rc = err_say(e, -EINVAL,
                         "the name of an extension in %.60s is not ASCII of up to %d bytes", folder,
                         SANDBOX_EXTENSION_NAME_CAP - 1);
        } else if (len == SANDBOX_EXTENSIONS_MAX) {
            rc = err_say(e, -E2BIG, "%.60s has more than %d extensions", folder,
                         SANDBOX_EXTENSIONS_MAX);
        } else {
            (void)str_copy(x->names[len++], SANDBOX_EXTENSION_NAME_CAP, name);
        }
    }
    if (dir != NULL) {
        (void)closedir(dir);
    }
    *ret_len = len;
    return rc;
}

/* Posts the names of the Lambda extensions to the agent, which holds the worker's first payload
 * back until they have registered. The agent gets the listening socket only after our exec, so we
 * do not wait for a response. The request stays queued there, ahead of all others. */
static int announce(const struct sandbox_extensions *x, size_t len, struct err *e)
{
    const struct sockaddr_in door = { .sin_family = AF_INET,
                                      .sin_port = htons(SANDBOX_DOOR_PORT),
                                      .sin_addr = { htonl(INADDR_LOOPBACK) } };
    AUTO_BUF struct buf request = BUF_INIT(2 * sizeof(x->names));
    AUTO_FD int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    (void)buf_adds(&request, "POST " SANDBOX_EXTENSIONS_PATH " HTTP/1.1\r\nHost: sandbox\r\n"
                             "Connection: close\r\n" SANDBOX_EXTENSIONS_HEADER ": ");
    for (size_t i = 0; i < len; i++) {
        (void)buf_addf(&request, "%s/", x->names[i]);
    }
    int rc = buf_adds(&request, "\r\n\r\n");
    if (rc == 0 && (fd < 0 || connect(fd, (const struct sockaddr *)&door, sizeof(door)) < 0)) {
        rc = -errno;
    }
    rc = rc == 0 ? sys_write_full(fd, request.data, request.len) : rc;
    return rc < 0 ? err_set(e, rc, "cannot report the worker's extensions to the agent") : 0;
}

/* Adds to /etc/hosts the host names under which extensions listen for telemetry. */
static void name_sandbox(int hosts)
{
    static const char line[] = "127.0.0.1\tsandbox.localdomain sandbox\n";
    struct stat st;

    if (fstat(hosts, &st) == 0) {
        (void)sys_pwrite_full(hosts, line, sizeof(line) - 1, (uint64_t)st.st_size);
    }
}

/* Starts an extension, as init's child if `beside` is set. Returns its pid or -Exxx. The child gets
 * a copy of the memory that we share with init. */
static pid_t spawn(char *path, char **env, bool beside)
{
    const long pid = syscall(SYS_clone, (beside ? CLONE_PARENT : 0) | SIGCHLD, 0, 0, 0, 0);

    if (pid == 0) {
        char *const argv[] = { path, NULL };
        setsid();
        execve(path, argv, env);
        const int rc = -errno;
        dprintf(2, "agent: run '%s': %s\n", path, err_name(rc));
        _exit(rc == -ENOENT ? 127 : 126);
    }
    return pid < 0 ? -errno : (pid_t)pid;
}

int sandbox_extensions_start(struct sandbox_job *job, char **env, int hosts, struct err *e)
{
    struct sandbox_extensions *x = &job->extensions;
    const char *folder = job->spec.door == SANDBOX_DOOR_LISTENS ? folder_of(env) : NULL;
    size_t len = 0;
    int rc = folder != NULL ? list(folder, x, &len, e) : 0;

    if (rc < 0 || len == 0) {
        return rc;
    }
    name_sandbox(hosts);
    rc = announce(x, len, e);
    for (size_t i = 0; rc == 0 && i < len; i++) {
        char path[PATH_CAP];
        (void)snprintf(path, sizeof(path), "%.400s/%s", folder, x->names[i]);
        x->pids[i] = spawn(path, env, !job->spec.process_one);
        rc = x->pids[i] < 0 ? err_set(e, x->pids[i], "cannot start its extension '%s'", x->names[i])
                            : 0;
    }
    x->command_group = getpid();
    x->len = rc == 0 && !job->spec.process_one ? len : 0;
    return rc;
}

bool sandbox_extensions_ended(struct sandbox_extensions *x, pid_t pid, int status)
{
    for (size_t i = 0; i < x->len; i++) {
        if (x->pids[i] == pid) {
            (void)snprintf(x->ended, sizeof(x->ended), SANDBOX_EXTENSION_ENDED "'%.63s' %s %d",
                           x->names[i],
                           WIFSIGNALED(status) ? "was killed by signal" : "ended with exit code",
                           WIFSIGNALED(status) ? WTERMSIG(status) : WEXITSTATUS(status));
            return true;
        }
    }
    return false;
}
