/*
 * `agent dev`: a temporary node of an ordinary user. This process makes the node's port, token and
 * folder, waits for a signal, and removes them again. The node is its child, and process 1 of a pid
 * namespace: when that child is killed, the kernel kills every job.
 */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/cli/cli.h"
#include "agent/daemon/daemon.h"
#include "agent/sandbox/sandbox.h"
#include "common/digest.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_settings.h"
#include "common/token.h"

#define DATA_NAME "data"
enum { USUAL_PORT = 7575 };

/* A global, because print_welcome() gets no argument of ours. */
static struct dev {
    int listener;
    int file;   /* the locked file with the token */
    int folder; /* the locked folder whose DATA_NAME is node.data_dir */
    char addr[32];
    char token[TOKEN_TEXT_CAP];
    struct buf file_path;
    char folder_path[PATH_MAX];
    bool has_welcomed;
} dev = { .listener = -1, .file = -1, .folder = -1 };

/* ---- what the node needs ---- */

/* Listens on the loopback; port 0 is any free one. Returns 0 or -Exxx. */
static int listen_on_port(uint16_t port)
{
    struct sockaddr_in at = { .sin_family = AF_INET,
                              .sin_port = htons(port),
                              .sin_addr = { htonl(INADDR_LOOPBACK) } };
    socklen_t len = sizeof at;
    const int one = 1;
    AUTO_FD int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one) != 0 ||
        bind(fd, (struct sockaddr *)&at, len) != 0 || listen(fd, SOMAXCONN) != 0 ||
        getsockname(fd, (struct sockaddr *)&at, &len) != 0) {
        return -errno;
    }
    (void)snprintf(dev.addr, sizeof dev.addr, "127.0.0.1:%u", ntohs(at.sin_port));
    dev.listener = fd_take(&fd);
    return 0;
}

static int publish_login(struct err *e)
{
    uint8_t secret[TOKEN_SECRET_BYTES];
    const int rc = listen_on_port(USUAL_PORT) == 0 ? 0 : listen_on_port(0);

    if (rc != 0) {
        return err_set(e, rc, "cannot listen on 127.0.0.1");
    }
    sys_random(secret, sizeof secret);
    (void)token_format(secret, dev.token);
    mem_wipe(secret, sizeof secret);
    buf_init(&dev.file_path, PATH_MAX);
    return cli_dev_publish(dev.addr, dev.token, &dev.file_path, &dev.file, e);
}

/* Opens and locks ~/.cache/agent/dev. Images are too large for a /tmp that is in memory. */
static int lock_folder(struct err *e)
{
    const char *cache = getenv("XDG_CACHE_HOME");
    const char *home = getenv("HOME");
    const bool has_cache = str_of(cache).n != 0;
    AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);
    struct stat st;

    if (!has_cache && str_of(home).n == 0) {
        return err_say(e, -ENOENT, "neither HOME nor XDG_CACHE_HOME is set");
    }
    (void)buf_addf(&path, "%s%s/agent/dev", has_cache ? cache : home, has_cache ? "" : "/.cache");
    const int rc = sys_mkdirs(AT_FDCWD, buf_cstr(&path), 0700, e);
    if (rc != 0) {
        return rc;
    }
    AUTO_FD int fd = open(buf_cstr(&path), O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &st) != 0 || realpath(buf_cstr(&path), dev.folder_path) == NULL) {
        return err_set(e, -errno, "cannot open '%s'", buf_cstr(&path));
    }
    if (st.st_uid != geteuid() || fchmod(fd, 0700) != 0) {
        return err_say(e, -EPERM, "'%s' is not yours: set XDG_CACHE_HOME", buf_cstr(&path));
    }
    if (flock(fd, LOCK_EX | LOCK_NB) != 0) {
        return err_say(e, -EBUSY, "another such node uses '%s'", buf_cstr(&path));
    }
    dev.folder = fd_take(&fd);
    return 0;
}

/* Replaces what a killed node has left by a folder with nothing but the hash of the token. */
static int prepare_data(struct err *e)
{
    AUTO_BUF struct buf line = BUF_INIT(1024);
    struct token t = { .name = "dev", .scopes = TOKEN_ADMIN };

    token_hash(str_of(dev.token), t.hash);
    token_line_write(&line, &t);
    int rc = sys_remove_tree(dev.folder, DATA_NAME, e);
    rc = rc == 0 ? sys_mkdirs(dev.folder, DATA_NAME, 0700, e) : rc;
    return rc == 0 ? sys_write_file_atomic(dev.folder, DATA_NAME "/tokens", line.data, line.len,
                                           0600, e)
                   : rc;
}

/* ---- the node ---- */

/* The token is printed only to a terminal: other users may be able to read a log file. */
static void print_welcome(const struct settings *s)
{
    if (dev.has_welcomed) {
        return;
    }
    dev.has_welcomed = true;
    (void)printf("Dashboard: http://%s/\n"
                 "Token:     %s%sin %s\n\n"
                 "Your commands go to this node. Ctrl-C ends its jobs and removes its data.\n"
                 "Without root it lacks:\n"
                 "  - limits of memory and processor time\n"
                 "  - users: a job is root in its sandbox, and you outside it\n"
                 "  - a filtered network: \"nat\" is this machine's own, with its loopback\n"
                 "  - disks, caches, volumes and devices\n",
                 s->http.listen, isatty(STDOUT_FILENO) ? dev.token : "",
                 isatty(STDOUT_FILENO) ? "\n           also " : "", buf_cstr(&dev.file_path));
    (void)fflush(stdout);
}

static int serve_with_settings(const struct daemon_options *given)
{
    static char data_dir[PATH_MAX + 64];
    static char tokens[PATH_MAX + 64];
    static char address[64];
    const char *const own[] = { data_dir,
                                tokens,
                                address,
                                "--node.name=dev",
                                "--node.user=0",
                                "--registry.docker_hub=auto",
                                "--sandbox.nat_forwarding=yes",
                                "--sandbox.allow_host_network=yes",
                                "--sandbox.allow_no_limits=yes",
                                "--log.level=warn" };
    const size_t len = ARRAY_LEN(own) + given->overrides_len;
    AUTO_MEM const char **all = mem_calloc(len, sizeof *all);
    const struct daemon_dev prepared = { .listen_fd = dev.listener, .on_ready = print_welcome };

    (void)snprintf(data_dir, sizeof data_dir, "--node.data_dir=%s/" DATA_NAME, dev.folder_path);
    (void)snprintf(tokens, sizeof tokens, "--auth.tokens_file=%s/" DATA_NAME "/tokens",
                   dev.folder_path);
    (void)snprintf(address, sizeof address, "--http.listen=%s", dev.addr);
    for (size_t i = 0; i < len; i++) {
        all[i] = i < ARRAY_LEN(own) ? own[i] : given->overrides[i - ARRAY_LEN(own)];
    }
    sys_env_forget(SETTINGS_JOIN_VARIABLE);
    sys_env_forget(SYS_SETTINGS_ROLE_VARIABLE);
    sys_env_forget(SETTINGS_TOKEN_VARIABLE);
    const struct daemon_options options = { .overrides = all,
                                            .overrides_len = len,
                                            .dev = &prepared };
    return daemon_serve(&options);
}

/* Process 1 of the pid namespace. It reaps orphans until the launcher has ended. */
static int run_pid1(const struct daemon_options *opt, int parent, struct err *e)
{
    struct pollfd has_ended = { .fd = parent, .events = POLLIN };
    int status = 0;

    if (prctl(PR_SET_PDEATHSIG, SIGKILL, 0, 0, 0) != 0 || poll(&has_ended, 1, 0) != 0) {
        return err_say(e, -ESRCH, "the node's parent process has ended");
    }
    (void)close(parent);
    (void)close(dev.file);
    (void)close(dev.folder);
    (void)setsid(); /* only the parent gets the terminal's signals */
    const int rc = sandbox_rootless_confine_child(e);
    if (rc != 0) {
        return rc;
    }
    const pid_t launcher = fork();
    if (launcher == 0) {
        _exit(serve_with_settings(opt));
    }
    if (launcher < 0) {
        return err_set(e, -errno, "cannot start the node");
    }
    while (wait(&status) != launcher) {
    }
    return WIFEXITED(status) ? WEXITSTATUS(status) : 1;
}

/* Runs the node until it ends or one of the signals arrives. Returns an exit status, or -Exxx. */
static int run_node(const struct daemon_options *opt, const sigset_t *signals, struct err *e)
{
    AUTO_FD int self = sys_pidfd_open(getpid());
    const pid_t child = self >= 0 ? fork() : -1;
    int status = 0;

    if (child == 0) {
        (void)sigprocmask(SIG_UNBLOCK, signals, NULL);
        const int rc = run_pid1(opt, self, e);
        if (rc < 0) {
            (void)fprintf(stderr, "agent dev: %s\n", err_text(e));
        }
        _exit(rc < 0 ? 1 : rc);
    }
    if (child < 0) {
        return err_set(e, -errno, "cannot start the node");
    }
    while (waitpid(child, &status, WNOHANG) == 0) {
        const int number = sigwaitinfo(signals, NULL);
        if (number > 0 && number != SIGCHLD) {
            (void)kill(child, SIGKILL);
            (void)waitpid(child, NULL, 0); /* returns when the whole namespace is dead */
            return 0;
        }
    }
    return WIFEXITED(status) ? WEXITSTATUS(status) : 1;
}

/* The token's file goes last, so that no second node starts while the data is being removed. */
static int remove_all(struct err *e)
{
    const int rc = dev.folder >= 0 ? sys_remove_tree(dev.folder, DATA_NAME, e) : 0;

    if (dev.folder >= 0) {
        (void)rmdir(dev.folder_path);
    }
    if (dev.file >= 0) {
        (void)unlink(buf_cstr(&dev.file_path));
        (void)close(dev.file);
    }
    return rc;
}

int daemon_dev(const struct daemon_options *opt)
{
    static const int wanted[] = { SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGCHLD };
    struct err e = { .code = 0 };
    sigset_t signals;

    if (getuid() == 0 || geteuid() == 0) {
        (void)fputs("agent dev: this is for an ordinary user, since a job has its user's id: run "
                    "it without sudo, or use 'agent serve'\n",
                    stderr);
        return CLI_EXIT_USAGE;
    }
    (void)sigemptyset(&signals);
    for (size_t i = 0; i < ARRAY_LEN(wanted); i++) {
        (void)sigaddset(&signals, wanted[i]);
    }
    (void)signal(SIGCHLD, SIG_DFL);
    (void)signal(SIGPIPE, SIG_IGN);
    (void)sigprocmask(SIG_BLOCK, &signals, NULL);
    int rc = publish_login(&e);
    rc = rc == 0 ? lock_folder(&e) : rc;
    /* In the namespace this process can also remove an image's folders that lack permissions. */
    rc = rc == 0 ? sandbox_rootless_enter_userns(&e) : rc;
    rc = rc == 0 ? prepare_data(&e) : rc;
    rc = rc == 0 ? run_node(opt, &signals, &e) : rc;
    const int removed = remove_all(rc < 0 ? NULL : &e);
    if (rc < 0 || removed < 0) {
        (void)fprintf(stderr, "agent dev: %s\n", err_text(&e));
        return 1;
    }
    return rc;
}
