/*
 * The job's first process, from init's clone to exec. It starts in the sandbox's root and first
 * enters the user namespace. So every access to the image (passwd, the working directory, the
 * program) happens without privileges on the host, and under the job's seccomp filter. It becomes
 * the job's user before it waits for the run, so that little work is left when the run arrives.
 */
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sys_data.h"
#include "common/insist.h"
#include "common/mem.h"

static const char default_path[] = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/* Reads a regular file of at most 1 MiB from the image. Refuses FIFOs, devices and links that lead
 * out of the image. A missing file reads as empty. */
static int read_image_file(const char *path, struct buf *out, struct err *e)
{
    struct stat st;
    AUTO_FD int fd = sys_open_beneath(AT_FDCWD, path, O_RDONLY | O_NONBLOCK | O_NOCTTY, 0,
                                      SYS_IN_ROOT | SYS_NO_XDEV);
    if (fd == -ENOENT || fd == -ENOTDIR) {
        return 0;
    }
    if (fd < 0) {
        return err_set(e, fd, "cannot open the image's '/%s'", path);
    }
    if (fstat(fd, &st) < 0 || !S_ISREG(st.st_mode)) {
        return err_say(e, -EINVAL, "the image's '/%s' is not a regular file", path);
    }
    if (st.st_size > SANDBOX_PASSWD_MAX) {
        return err_say(e, -EFBIG, "the image's '/%s' is over 1 MiB", path);
    }
    char *p = buf_reserve(out, (size_t)st.st_size + 1);
    ssize_t n = p != NULL ? sys_read_full(fd, p, (size_t)st.st_size) : buf_error(out);
    if (n < 0) {
        return err_set(e, (int)n, "cannot read the image's '/%s'", path);
    }
    buf_grow(out, (size_t)n);
    return 0;
}

int sandbox_job_user(const struct sandbox_spec *s, struct sandbox_user *ret, struct err *e)
{
    struct buf AUTO_BUF passwd = BUF_INIT(SANDBOX_PASSWD_MAX + 16);
    struct buf AUTO_BUF group = BUF_INIT(SANDBOX_PASSWD_MAX + 16);
    int rc = read_image_file("etc/passwd", &passwd, e);
    if (rc == 0) {
        rc = read_image_file("etc/group", &group, e);
    }
    return rc == 0 ? sandbox_user_find(s->user, buf_str(&passwd), buf_str(&group), ret, e) : rc;
}

/* Adds a line to /etc/passwd for a user that the image does not list, as podman does, because
 * programs such as ssh-keygen, initdb and whoami look their user up. Failure is ignored. */
static void name_user(const struct sandbox_user *u)
{
    struct stat st;
    char last = '\n';
    char line[400];
    AUTO_FD int fd =
        sys_open_beneath(AT_FDCWD, "etc/passwd", O_RDWR | O_APPEND | O_NONBLOCK | O_NOCTTY, 0,
                         SYS_IN_ROOT | SYS_NO_XDEV);
    if (fd < 0 || fstat(fd, &st) < 0 || !S_ISREG(st.st_mode) || st.st_size == 0 ||
        pread(fd, &last, 1, st.st_size - 1) != 1) {
        return;
    }
    int n = snprintf(line, sizeof(line), "%s%u:*:%u:%u:container user:%s:/bin/sh\n",
                     last == '\n' ? "" : "\n", u->uid, u->uid, u->gid, u->home);
    (void)!write(fd, line, (size_t)n);
}

static int become_user(const struct sandbox_user *u, struct err *e)
{
    gid_t groups[SANDBOX_GROUPS_MAX];
    for (size_t i = 0; i < u->groups_len; i++) {
        groups[i] = u->groups[i];
    }
    if (setgroups(u->groups_len, groups) < 0 || setresgid(u->gid, u->gid, u->gid) < 0 ||
        setresuid(u->uid, u->uid, u->uid) < 0) {
        return err_set(e, -errno, "cannot become user %u:%u", u->uid, u->gid);
    }
    return 0;
}

/* Creates the missing directories of `path`, owned by root with mode 0755, as Docker does. Links
 * resolve inside the sandbox's root, and magic links are refused (CVE-2024-21626). */
static int make_dir(const char *path, struct err *e)
{
    char part[4096];
    size_t n = strlen(path);
    for (size_t i = 1; i <= n; i++) {
        if (path[i] != '/' && path[i] != '\0') {
            continue;
        }
        memcpy(part, path, i);
        part[i] = '\0';
        AUTO_FD int fd = sys_open_beneath(AT_FDCWD, part, O_PATH | O_DIRECTORY, 0, SYS_IN_ROOT);
        if (fd == -ENOENT && mkdir(part, 0755) < 0 && errno != EEXIST) {
            return err_set(e, -errno, "cannot create the directory '%s'", part);
        }
        if (fd < 0 && fd != -ENOENT) {
            return err_set(e, fd, "cannot open the directory '%s'", part);
        }
    }
    return 0;
}

/* If the image lacks the directory, creates it with the job's user as its owner. */
static int make_users_dir(const char *path, const struct sandbox_user *u, struct err *e)
{
    AUTO_FD int there = sys_open_beneath(AT_FDCWD, path, O_PATH | O_DIRECTORY, 0, SYS_IN_ROOT);
    const int rc = there >= 0 ? 0 : make_dir(path, e);
    if (there < 0 && rc == 0) {
        (void)!chown(path, u->uid, u->gid);
    }
    return rc;
}

/* Creates a writable home for a user that the image does not list. If the image has prepared "/" as
 * a home (it has /.cache or the like), the home stays "/", as under Docker. */
static void make_home(struct sandbox_user *u)
{
    char home[32];
    snprintf(home, sizeof(home), "/home/%u", u->uid);
    if (!sandbox_walk_has_dot_dir("/") && make_users_dir(home, u, NULL) == 0) {
        (void)str_copy(u->home, sizeof(u->home), str_of(home));
    }
}

static int enter_workdir(const char *path, struct err *e)
{
    char cwd[4096];
    AUTO_FD int fd = sys_open_beneath(AT_FDCWD, path, O_PATH | O_DIRECTORY, 0, SYS_IN_ROOT);
    if (fd < 0 || fchdir(fd) < 0) {
        return err_set(e, fd < 0 ? fd : -errno, "cannot enter the working directory '%s'", path);
    }
    if (getcwd(cwd, sizeof(cwd)) == NULL || cwd[0] != '/') {
        return err_say(e, -EINVAL, "the working directory '%s' is outside the sandbox", path);
    }
    return 0;
}

/* Returns the variable's place in env, or that of the final NULL. */
static char **env_find(char **env, const char *name)
{
    const size_t n = strlen(name);

    while (*env != NULL && (strncmp(*env, name, n) != 0 || (*env)[n] != '=')) {
        env++;
    }
    return env;
}

/* Appends our directory to PYTHONPATH, unless the job or its image has chosen Python's buffering.
 */
static void add_python_path(char **env)
{
    char **place = env_find(env, "PYTHONPATH");
    const char *before = *place != NULL ? *place : "PYTHONPATH=";
    const size_t cap = strlen(before) + sizeof ":" SANDBOX_PYTHON_DIR;

    if (*env_find(env, "PYTHONUNBUFFERED") != NULL) {
        return;
    }
    *place = mem_alloc(cap);
    snprintf(*place, cap, "%s%s" SANDBOX_PYTHON_DIR, before,
             strcmp(before, "PYTHONPATH=") != 0 ? ":" : "");
}

/* Builds the job's environment: the spec's entries, plus defaults. */
static char **make_env(const struct sandbox_spec *s, const struct sandbox_user *u)
{
    static char home[300];
    static char hostname[96];
    static char path[128];
    static const char *const names[] = { "PATH", "HOSTNAME", "HOME" };
    char **env = mem_calloc(s->env_len + ARRAY_LEN(names) + 2 + SANDBOX_SECRETS_MAX, sizeof(*env));
    memcpy(env, s->env, s->env_len * sizeof(*env));
    size_t n = s->env_len;
    snprintf(home, sizeof(home), "HOME=%s", u->home);
    snprintf(hostname, sizeof(hostname), "HOSTNAME=%s", s->hostname);
    snprintf(path, sizeof(path), "PATH=%s", default_path);
    char *const defaults[] = { path, hostname, home };
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if (*env_find(env, names[i]) == NULL) {
            env[n++] = defaults[i];
        }
    }
    add_python_path(env);
    return env;
}

/* Calls execve(), searching PATH as a shell does. Returns the most informative error: EACCES takes
 * precedence over ENOENT. */
static int exec_program(const char *const *words, char **env)
{
    union {
        const char *const *in;
        char *const *out;
    } argv = { .in = words };
    const char *name = words[0];
    if (strchr(name, '/') != NULL) {
        execve(name, argv.out, env);
        return -errno;
    }
    const char *list = default_path;
    for (size_t i = 0; env[i] != NULL; i++) {
        if (strncmp(env[i], "PATH=", 5) == 0) {
            list = env[i] + 5;
        }
    }
    int rc = -ENOENT;
    struct str rest = str_of(list);
    struct str dir;
    while (str_split(&rest, ':', &dir)) {
        char path[4096];
        int n = snprintf(path, sizeof(path), "%.*s/%s", STR_ARG(dir.n == 0 ? STR(".") : dir), name);
        if (n < 0 || (size_t)n >= sizeof(path)) {
            continue;
        }
        execve(path, argv.out, env);
        if (errno != ENOENT && errno != ENOTDIR) {
            rc = -errno;
            if (rc != -EACCES) {
                break;
            }
        }
    }
    return rc;
}

static int exec_any_shell(char **env, struct err *e)
{
    static const char *const shells[][3] = {
        { "bash" }, { "sh" }, { "/bin/sh" }, { "busybox", "sh" }
    };
    for (size_t i = 0; i < ARRAY_LEN(shells); i++) {
        (void)exec_program(shells[i], env);
    }
    return err_say(e, -ENOENT, "the image has no shell: name a command after '--'");
}

/* Explains in e why exec gave ENOENT for a program that does exist: either its dynamic loader is
 * missing, or the interpreter named in its first line, which may end in a Windows carriage return.
 */
static void say_missing(const char *program, struct err *e)
{
    char head[128] = "";
    AUTO_FD int fd = open(program, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    ssize_t n = fd < 0 ? -1 : sys_pread_full(fd, head, sizeof(head) - 1, 0);
    if (n <= 0) {
        return;
    }
    if (!str_starts(str_of(head), "#!")) {
        err_say(e, -ENOENT, "cannot execute '%.100s': its dynamic loader is not in the image",
                program);
        return;
    }
    size_t at = 2 + strspn(head + 2, " \t");
    int len = (int)strcspn(head + at, " \t\r\n");
    bool windows = head[at + (size_t)len] == '\r';
    err_say(e, -ENOENT, "cannot execute '%.60s': its interpreter '%.*s%s' is not in the image%s",
            program, len, head + at, windows ? "\\r" : "",
            windows ? ": its lines end as on Windows" : "");
}

/* The fixed numbers of the descriptors that stay open until exec. */
enum job_fd {
    JOB_FD_EXEC = 3,
    JOB_FD_SOCK,
    JOB_FD_USERNS, /* closed once the namespace is entered */
    JOB_FD_HOSTNAME,
    JOB_FD_HOSTS,
    JOB_FD_PAYLOAD_IN,
    JOB_FD_PAYLOAD_OUT, /* may be missing */
    JOB_FD_UTS,         /* may be missing */
    JOB_FD_SECRETS,     /* may be missing */
    JOB_FDS
};

static void job_fail(int exit_code, const struct err *e)
{
    struct job_error report = { .rc = e->code, .exit_code = exit_code };
    sandbox_text(report.text, e->text);
    (void)!write(JOB_FD_EXEC, &report, sizeof(report));
    _exit(exit_code);
}

/* Moves each descriptor to its fixed number, via high temporary numbers to avoid collisions, and
 * closes all others. */
static int job_descriptors(struct sandbox_job *job, struct err *e)
{
    const int out = sandbox_door_is_workers(job->spec.door) ? job->err_pipe[1] : job->out_pipe[1];
    const int from[JOB_FDS] = { job->in_pipe[0] >= 0 ? job->in_pipe[0] : job->null_fd,
                                out,
                                job->err_pipe[1],
                                job->exec_pipe[1],
                                job->fd[SPAWN_FD_SOCK],
                                job->box->userns,
                                job->hostname_fd,
                                job->hosts_fd,
                                job->payload_in,
                                job->payload_out,
                                job->uts,
                                job->secrets_fd };
    int high[JOB_FDS];
    for (size_t i = 0; i < JOB_FDS; i++) {
        high[i] = from[i] < 0 ? -1 : fd_dup(from[i], JOB_FDS);
    }
    for (int i = 0; i < JOB_FDS; i++) {
        if (high[i] >= 0 && dup3(high[i], i, i < JOB_FD_EXEC ? 0 : O_CLOEXEC) < 0) {
            return err_set(e, -errno,
                           "cannot set up stdin, stdout and stderr for the job's command");
        }
        if (high[i] < 0) {
            (void)close(i);
        }
    }
    return syscall(SYS_close_range, JOB_FDS, ~0u, 0) < 0
               ? err_set(e, -errno,
                         "cannot close inherited files before starting the job's command")
               : 0;
}

int sandbox_job_enter(int userns, struct err *e)
{
    int rc = sandbox_keyed_setns(userns, CLONE_NEWUSER) < 0 ? -errno : 0;
    sandbox_seccomp_set_key(0);
    (void)close(userns);
    if (rc < 0) {
        return err_set(e, rc, "cannot enter the user namespace of the run's sandbox");
    }
    if (setresgid(0, 0, 0) < 0 || setresuid(0, 0, 0) < 0 || setgroups(0, NULL) < 0) {
        return err_set(e, -errno, "cannot become root inside the sandbox");
    }
    return 0;
}

/* Creates the results folder before the job starts. If it is empty, the job's user becomes its
 * owner. */
static int make_results(const char *folder, const struct sandbox_user *u, struct err *e)
{
    int rc = make_dir(folder, e);
    AUTO_FD int dir = sys_open_beneath(AT_FDCWD, folder, O_PATH | O_DIRECTORY, 0, SYS_IN_ROOT);
    (void)sandbox_walk_give_empty(dir, u->uid, u->gid);
    return rc;
}

/* Prepares the job's directories, links and terminal, then switches to the job's user. Runs inside
 * the user namespace, with no host descriptor open that the job may not have. */
static int job_confine(struct sandbox_job *job, struct sandbox_user *u, struct err *e)
{
    const char *workdir = job->spec.workdir[0] != '\0' ? job->spec.workdir : "/";
    const uint64_t caps = sandbox_caps_of_job(job->box->strict);
    int rc = sandbox_job_user(&job->spec, u, e);
    if (rc == 0 && u->homeless) {
        make_home(u);
    }
    if (rc == 0 && u->unnamed) {
        name_user(u);
    }
    if (job->box->is_rootless) {
        u->uid = u->gid = 0;
    }
    if (rc == 0) {
        rc = make_users_dir(workdir, u, e);
    }
    for (size_t i = 0; rc == 0 && i < job->spec.volumes_len; i++) {
        /* This fails if the image has a file at the volume's path; that file stays. */
        (void)make_dir(job->spec.volumes[i], NULL);
    }
    if (rc == 0 && str_of(job->spec.files).n != 0) {
        rc = make_results(job->spec.files, u, e);
    }
    if (rc == 0) {
        rc = sandbox_links_to_secrets(&job->spec, u, e);
    }
    if (rc == 0 && job->spec.pty && ioctl(STDIN_FILENO, TIOCSCTTY, 0) < 0) {
        rc = err_set(e, -errno, "cannot give the job its terminal");
    }
    /* Enter the working directory while still root: the job's user may lack the permission. */
    if (rc == 0) {
        rc = enter_workdir(workdir, e);
    }
    if (rc == 0 && job->box->strict && prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0) {
        rc = err_set(e, -errno, "cannot forbid new privileges in the sandbox (prctl)");
    }
    if (rc == 0) {
        rc = sandbox_caps_bound(caps, e);
    }
    if (rc == 0) {
        rc = become_user(u, e);
    }
    /* Drop all capabilities, unless the job runs as root. Root would regain them at exec anyway,
     * but a process that gains capabilities at exec becomes non-dumpable (no core dumps, no access
     * to /proc/self). */
    return rc == 0 ? sandbox_caps_keep_only(u->uid == 0 ? caps : 0, e) : rc;
}

/* Switches SCHED_BATCH on or off, around the wait for the start request. A batch process does not
 * preempt the process that wakes it, here the launcher. So the launcher is asleep again by the time
 * of the job's exec, and the kernel has no reason to migrate it to another CPU. */
static void job_be_batch(bool batch)
{
    const struct sched_param none = { .sched_priority = 0 };
    const int from = batch ? SCHED_OTHER : SCHED_BATCH;
    if (sched_getscheduler(0) == from) { /* any other policy is the node's choice, and stays */
        (void)sched_setscheduler(0, batch ? SCHED_BATCH : SCHED_OTHER, &none);
    }
}

/* Waits in the finished sandbox for the launcher's start request. Exits if the socket is closed. */
static void job_await_run(struct sandbox_job *job, const struct sandbox_user *u,
                          int fds[START_FDS_MAX], struct err *e)
{
    size_t n = 0;
    struct slot_report r = { .kind = REPORT_PREPARED, .uid = u->uid, .gid = u->gid };
    const int reported[] = { JOB_FD_UTS, JOB_FD_SECRETS };
    fds[START_FD_SPEC] = fds[START_FD_PAYLOAD] = -1;
    if (job->request.ahead != 0) {
        (void)sys_send_fds(JOB_FD_SOCK, &r, sizeof(r), reported, job->spec.secrets ? 2 : 1);
        (void)close(JOB_FD_UTS);
        (void)close(JOB_FD_SECRETS);
        job_be_batch(true);
    }
    ssize_t got =
        sys_recv_fds(JOB_FD_SOCK, &job->start, sizeof(job->start), fds, START_FDS_MAX, &n);
    if (job->request.ahead != 0) {
        job_be_batch(false);
    }
    if (got != (ssize_t)sizeof(job->start) || fds[START_FD_SPEC] < 0) {
        err_set(e, got < 0 ? (int)got : -ECANCELED,
                "the prepared sandbox did not receive the run to start");
        job_fail(got == 0 || got == -ECONNRESET ? 0 : 125, e);
    }
}

/* Replaces the spec that the sandbox was built from with the run's spec, and rewrites /etc/hostname
 * and /etc/hosts if the host name differs. */
static int job_take_spec(struct sandbox_job *job, int fd, struct err *e)
{
    struct sandbox_spec run;
    ssize_t n = sys_pread_full(fd, job->run_spec, sizeof(job->run_spec), 0);
    int rc = n < 0 ? err_set(e, (int)n, "cannot read the sandbox's spec (the run's settings)")
                   : sandbox_spec_decode(job->run_spec, (size_t)n, &run, e);
    if (rc == 0 && strcmp(run.hostname, job->spec.hostname) != 0) {
        char hosts[SANDBOX_HOSTS_CAP];
        size_t len = sandbox_plan_hosts(run.hostname, hosts);
        char name[72];
        int name_len = snprintf(name, sizeof(name), "%.63s\n", run.hostname);
        /* Truncate only for a shorter name; a longer one overwrites all of the old text. */
        if (strlen(run.hostname) < strlen(job->spec.hostname) &&
            (ftruncate(JOB_FD_HOSTNAME, 0) < 0 || ftruncate(JOB_FD_HOSTS, 0) < 0)) {
            rc = -errno;
        }
        rc = rc == 0 ? sys_pwrite_full(JOB_FD_HOSTNAME, name, (size_t)name_len, 0) : rc;
        rc = rc == 0 ? sys_pwrite_full(JOB_FD_HOSTS, hosts, len, 0) : rc;
        if (rc < 0) {
            sandbox_spec_release(&run);
            return err_set(e, rc, "cannot write the sandbox's host name");
        }
    }
    if (rc == 0) {
        sandbox_spec_release(&job->spec);
        job->spec = run;
    }
    return rc;
}

static int copy_payload(int from, int to, uint64_t bytes, struct err *e)
{
    for (off_t at = 0; (uint64_t)at < bytes;) {
        const ssize_t n = sendfile(to, from, &at, (size_t)(bytes - (uint64_t)at));
        if (n <= 0) {
            return err_set(e, n < 0 ? -errno : -EIO, "cannot copy the payload in the sandbox");
        }
    }
    return 0;
}

/* Copies the payload to the file that PAYLOAD_FILE names, if any. The name arrives with the run,
 * when this process is already the job's user, which is why the directory is world-writable. */
static int name_payload(const struct sandbox_job *job, int fd, struct err *e)
{
    const char *path = sandbox_spec_named_payload(&job->spec);
    if (path == NULL || job->request.payload_layer != 0) {
        return 0;
    }
    (void)unlink(path); /* the image may have a file of this name */
    AUTO_FD int named = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0444);
    return named < 0 ? err_set(e, -errno, "cannot give the payload its file name in the sandbox")
                     : copy_payload(fd, named, job->start.payload_bytes, e);
}

/* Copies the payload into its files, unless it is mounted as a layer, and puts it on stdin. */
static int job_take_payload(struct sandbox_job *job, int fd, struct err *e)
{
    const int rc = copy_payload(fd, JOB_FD_PAYLOAD_OUT, job->start.payload_bytes, e);
    if (rc < 0) {
        return rc;
    }
    if (job->start.has_payload != 0 && job->spec.door != SANDBOX_DOOR_TERMINAL &&
        dup3(JOB_FD_PAYLOAD_IN, 0, 0) < 0) {
        return err_set(e, -errno, "cannot open the payload in the sandbox");
    }
    return name_payload(job, fd, e);
}

/* Sets the nice value, and sets RLIMIT_NICE to 0 so that only a privileged host process could lower
 * it again. Child processes inherit both. */
static int job_be_nice(int nice, struct err *e)
{
    const struct rlimit never = { 0, 0 };
    int rc = nice != 0 ? setrlimit(RLIMIT_NICE, &never) : 0;
    if (rc == 0 && nice > getpriority(PRIO_PROCESS, 0)) { /* we may have inherited a higher value */
        rc = setpriority(PRIO_PROCESS, 0, nice);
    }
    return rc < 0 ? err_set(e, -errno, "cannot set the run's CPU priority (nice) to %d", nice) : 0;
}

static void apply_umask(char **env)
{
    const char *entry = *env_find(env, "STEP_UMASK");
    uint64_t mask;

    if (entry != NULL && str_octal_u64(str_of(strchr(entry, '=') + 1), &mask) == 0) {
        umask((mode_t)(mask & 0777));
    }
}

/* As under nohup, each read of stdin fails with EBADF. */
static int apply_unreadable_stdin(const struct sandbox_job *job, char **env, struct err *e)
{
    if (job->start.has_payload != 0 || job->spec.door == SANDBOX_DOOR_TERMINAL ||
        *env_find(env, "STEP_STDIN") == NULL) {
        return 0;
    }
    AUTO_FD int fd = open("/dev/null", O_WRONLY | O_CLOEXEC);
    return fd < 0 || dup3(fd, 0, 0) < 0 ? err_set(e, -errno, "cannot replace the step's stdin") : 0;
}

static void job_start(struct sandbox_job *job, const struct sandbox_user *u)
{
    struct err e = { 0 };
    int fds[START_FDS_MAX];
    sigset_t none;
    job_await_run(job, u, fds, &e);
    int rc = job_take_spec(job, fds[START_FD_SPEC], &e);
    if (rc == 0) {
        rc = job_take_payload(job, fds[START_FD_PAYLOAD], &e);
    }
    if (rc == 0 && job->spec.limits.isolate && job->start.isolated < 0) {
        rc = err_set(&e, job->start.isolated, "cannot enable core scheduling for the run");
    }
    rc = rc == 0 ? job_be_nice(job->spec.limits.nice, &e) : rc;
    char **env = rc == 0 ? make_env(&job->spec, u) : NULL;
    rc = rc == 0 ? apply_unreadable_stdin(job, env, &e) : rc;
    if (rc == 0 && job->spec.secrets) {
        rc = sandbox_secrets_env(&job->secret_env, env, &e);
        rc = rc == 0 ? sandbox_secrets_make_mask(&job->mask, &e) : rc;
    }
    if (rc < 0 || env == NULL) {
        job_fail(125, &e);
        return;
    }
    if (job->spec.secrets) {
        /* A core dump would hold the secrets. The limit 1 prevents both a core file and the host's
         * core handler. */
        job->spec.limits.core_bytes = 1;
    }
    sandbox_rlimits_apply(&job->spec.limits, job->box->limit_nproc);
    apply_umask(env);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    if (sandbox_extensions_start(job, env, JOB_FD_HOSTS, &e) < 0) {
        job_fail(126, &e);
    }
    job->exec_mono_us = sys_mono_us();
    job->exec_wall_us = sys_wall_us();
    if (job->spec.door == SANDBOX_DOOR_TERMINAL &&
        strcmp(job->spec.argv[0], SANDBOX_ANY_SHELL) == 0) {
        rc = exec_any_shell(env, &e);
    } else {
        rc = exec_program(job->spec.argv, env);
        err_set(&e, rc, "run '%.100s'", job->spec.argv[0]);
    }
    if (rc == -ENOENT && strchr(job->spec.argv[0], '/') != NULL) {
        say_missing(job->spec.argv[0], &e);
    }
    job_fail(rc == -ENOENT || rc == -ENOTDIR ? 127 : 126, &e);
}

/* Sets up a job that is process 1. This process starts as the host's root, mounts its /proc and
 * drops its privileges. It then waits until init has dropped its own, before anything in the image
 * is accessed. */
static void job_be_one(const struct sandbox_job *job)
{
    struct err e = { 0 };
    char c = 0;
    (void)close(job->turn[0]); /* init's end of the pair; init has its own copy */
    int rc = sandbox_mount_proc(job->empty_fd, &e);
    rc = rc == 0 ? sandbox_init_confine(job->box->init_id, &e) : rc;
    if (rc == 0 && (write(job->turn[1], &c, 1) != 1 || read(job->turn[1], &c, 1) != 1)) {
        rc = err_say(&e, -EPIPE, "the sandbox's init process did not drop its privileges");
    }
    if (rc < 0) {
        (void)dup2(job->exec_pipe[1], JOB_FD_EXEC);
        job_fail(125, &e);
    }
}

int sandbox_job_main(void *arg)
{
    static struct sandbox_user u;
    struct sandbox_job *job = arg;
    struct err e = { 0 };
    setsid();
    umask(0022);
    if (job->spec.process_one) {
        job_be_one(job);
    }
    int rc = job_descriptors(job, &e);
    if (rc == 0) { /* errors can be reported only after job_descriptors() */
        rc = sandbox_job_enter(JOB_FD_USERNS, &e);
    }
    if (rc == 0) {
        rc = job_confine(job, &u, &e);
    }
    if (rc < 0) {
        job_fail(125, &e);
    }
    job_start(job, &u);
    _exit(125);
}
