/*
 * The file ~/.config/agent/dev.env, by which a user's commands find the node of `agent dev`. It
 * sets AGENT_ADDR and AGENT_TOKEN, after a comment that names the machine and its network.
 *
 * `agent dev` holds a lock on the file, and holds the listening socket for longer than that. So if
 * the file is locked after a connect(), the connection leads to that node, and not to another user
 * who has taken its port. packaging/python/agentjobs/_dev.py follows the same rules.
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/cli.h"
#include "agent/cli/sys_cli.h"
#include "common/digest.h"
#include "common/sys/sys.h"

#define FILE_NAME "/dev.env"
enum { PLACE_CAP = 128, TEXT_CAP = 1024 };

/* Writes the file's first line. With a shared home folder, 127.0.0.1 is not always the same. */
static void describe_place(char dst[PLACE_CAP])
{
    char boot[40] = "";
    struct stat network = { .st_ino = 0 };

    (void)sys_read_text(AT_FDCWD, "/proc/sys/kernel/random/boot_id", boot, sizeof boot);
    (void)stat("/proc/self/ns/net", &network);
    (void)snprintf(dst, PLACE_CAP, "# boot %.36s, network %llu\n", boot,
                   (unsigned long long)network.st_ino);
}

static int lock_file(const char *path, int *ret_fd, struct err *e)
{
    AUTO_FD int fd = open(path, O_RDWR | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600);
    struct stat st;
    pid_t holder = 0;
    const int rc = fd < 0 ? -errno : sys_lock_file(fd, &holder);

    if (rc == -EBUSY) {
        return err_say(e, rc, "you have such a node already, process %d", (int)holder);
    }
    if (rc != 0 || fstat(fd, &st) != 0) {
        return err_set(e, rc != 0 ? rc : -errno, "cannot create '%s'", path);
    }
    if (st.st_nlink == 0) {
        return err_say(e, -EBUSY, "your last such node has only just ended: try again");
    }
    if (!S_ISREG(st.st_mode) || st.st_uid != geteuid() || (st.st_mode & 077) != 0) {
        return err_say(e, -EPERM, "'%s' is not a file of yours with mode 0600: remove it", path);
    }
    *ret_fd = fd_take(&fd);
    return 0;
}

int cli_dev_publish(const char *addr, const char *token, struct buf *ret_path, int *ret_fd,
                    struct err *e)
{
    AUTO_BUF struct buf dir = BUF_INIT(PATH_MAX);
    AUTO_FD int fd = -1;
    char place[PLACE_CAP];
    char text[TEXT_CAP];

    int rc = cli_config_path(&dir, "/.", NULL, e);
    rc = rc == 0 ? sys_mkdirs(AT_FDCWD, buf_cstr(&dir), 0700, e) : rc;
    rc = rc == 0 ? cli_config_path(ret_path, FILE_NAME, NULL, e) : rc;
    rc = rc == 0 ? lock_file(buf_cstr(ret_path), &fd, e) : rc;
    if (rc != 0) {
        return rc;
    }
    describe_place(place);
    (void)snprintf(text, sizeof text, "%sAGENT_ADDR=http://%s\nAGENT_TOKEN=%s\n", place, addr,
                   token);
    rc = ftruncate(fd, 0) != 0 ? -errno : sys_write_full(fd, text, strlen(text));
    mem_wipe(text, sizeof text);
    if (rc != 0) {
        (void)unlink(buf_cstr(ret_path));
        return err_set(e, rc, "cannot write '%s'", buf_cstr(ret_path));
    }
    *ret_fd = fd_take(&fd);
    return 0;
}

static int read_locked_file(int fd, const char *path, struct cli_access *ret, struct err *e)
{
    struct flock lock = { .l_type = F_RDLCK, .l_whence = SEEK_SET };
    char place[PLACE_CAP];
    char text[TEXT_CAP];
    const ssize_t len = sys_read_full(fd, text, sizeof text);
    const struct str all = { text, len > 0 ? (size_t)len : 0 };
    int rc = 0;

    describe_place(place);
    if (fcntl(fd, F_GETLK, &lock) != 0 || lock.l_type == F_UNLCK) {
        rc = err_say(e, -ESTALE,
                     "the node of 'agent dev' was killed: start it again, or remove '%s' to use "
                     "other nodes",
                     path);
    } else if (all.n == 0) {
        rc = err_say(e, -EAGAIN, "the node of 'agent dev' is only just starting: try again");
    } else if (!str_starts(all, place)) {
        rc = err_say(e, -EXDEV,
                     "your node of 'agent dev' runs on another machine or in another network "
                     "namespace: end it, or name a node with --context or --node");
    } else {
        rc = cli_access_parse(all, path, NULL, ret, e);
    }
    mem_wipe(text, sizeof text);
    return rc;
}

int cli_dev_find(struct cli_access *ret, struct err *e)
{
    AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);
    struct stat st;

    if (cli_config_path(&path, FILE_NAME, NULL, NULL) != 0) {
        return -ENOENT;
    }
    AUTO_FD int fd = open(buf_cstr(&path), O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    /* sudo may keep HOME, and root then sees the file of another user. */
    if ((fd >= 0 ? fstat(fd, &st) : lstat(buf_cstr(&path), &st)) != 0 || st.st_uid != geteuid()) {
        return -ENOENT;
    }
    if (fd < 0 || !S_ISREG(st.st_mode) || (st.st_mode & 077) != 0) {
        return err_say(e, -EPERM,
                       "'%s' is not a readable file with mode 0600: end 'agent dev', and remove it",
                       buf_cstr(&path));
    }
    const int rc = read_locked_file(fd, buf_cstr(&path), ret, e);
    ret->is_dev = rc == 0;
    return rc;
}

int cli_dev_check_listener(const struct cli_access *used, struct err *e)
{
    struct cli_access now = { .is_dev = false };
    const bool is_same = cli_dev_find(&now, NULL) == 0 && strcmp(now.token, used->token) == 0;

    mem_wipe(&now, sizeof now);
    return is_same ? 0 : err_say(e, -ESTALE, "the node of 'agent dev' has ended");
}
