#include "common/sys/sys_root_login.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/digest.h"
#include "common/sys/sys.h"

#define PATH_FORMAT "%s/root-login"
enum { TEXT_CAP = sizeof(struct sys_root_login) + 1 };

static bool take_line(struct str *rest, char *dst, size_t cap)
{
    struct str line;

    return str_split(rest, '\n', &line) && str_copy(dst, cap, line) == 0;
}

int sys_root_login_read(const char *data_dir, struct sys_root_login *ret, struct err *e)
{
    char path[PATH_MAX];
    char text[TEXT_CAP];
    struct stat st;

    (void)snprintf(path, sizeof path, PATH_FORMAT, data_dir);
    AUTO_FD int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &st) != 0) {
        return err_set(e, -errno, "cannot open '%s'", path);
    }
    if (st.st_uid != 0 || (st.st_mode & 077) != 0) {
        return err_say(e, -EPERM, "'%s' is accessible to users other than root: restart the agent",
                       path);
    }
    const ssize_t len = sys_read_full(fd, text, sizeof text);
    struct str rest = { text, len > 0 ? (size_t)len : 0 };
    const bool is_whole = take_line(&rest, ret->token, sizeof ret->token) &&
                          take_line(&rest, ret->listen, sizeof ret->listen) &&
                          take_line(&rest, ret->node, sizeof ret->node) &&
                          take_line(&rest, ret->user, sizeof ret->user) &&
                          take_line(&rest, ret->ca, sizeof ret->ca) &&
                          token_text_check(str_of(ret->token)) == 0;
    mem_wipe(text, sizeof text);
    return is_whole ? 0 : err_say(e, -EBADMSG, "'%s' is damaged: restart the agent", path);
}

/* Writes nothing if the file is right already, so that the login outlasts a full disk. */
static int write_if_changed(const char *path, const struct settings *s,
                            const struct sys_root_login *had, struct err *e)
{
    const char *given = s->cluster.managed ? "" : s->http.tls_client_ca;
    char dir[PATH_MAX] = "";
    AUTO_BUF struct buf ca = BUF_INIT(sizeof had->ca - 1);
    char text[TEXT_CAP];

    if (given[0] != '\0' && given[0] != '/' && getcwd(dir, sizeof dir) != NULL) {
        (void)buf_addf(&ca, "%s/", dir);
    }
    if (buf_adds(&ca, given) != 0) {
        return err_set(e, buf_error(&ca), "cannot write '%s'", path);
    }
    if (strcmp(had->listen, s->http.listen) == 0 && strcmp(had->node, s->node.name) == 0 &&
        strcmp(had->user, s->node.user) == 0 && str_eqs(buf_str(&ca), had->ca)) {
        return 0;
    }
    (void)snprintf(text, sizeof text, "%s\n%s\n%s\n%s\n%s\n", had->token, s->http.listen,
                   s->node.name, s->node.user, buf_cstr(&ca));
    const int rc = sys_write_file_atomic(AT_FDCWD, path, text, strlen(text), 0600, e);
    mem_wipe(text, sizeof text);
    return rc;
}

int sys_root_login_update(const struct settings *s, uint8_t ret_hash[TOKEN_HASH_BYTES],
                          struct err *e)
{
    struct sys_root_login login = { .token = "" };
    uint8_t secret[TOKEN_SECRET_BYTES];
    char path[PATH_MAX];

    (void)snprintf(path, sizeof path, PATH_FORMAT, s->node.data_dir);
    if (!s->cluster.managed &&
        (s->http.tls_client_ca[0] == '\0' || s->auth.tokens_file[0] == '\0')) {
        (void)unlink(path);
        return 0;
    }
    /* The file of a node with another name came with a cloned disk. */
    if (sys_root_login_read(s->node.data_dir, &login, NULL) != 0 ||
        strcmp(login.node, s->node.name) != 0) {
        mem_wipe(&login, sizeof login);
        sys_random(secret, sizeof secret);
        (void)token_format(secret, login.token);
        mem_wipe(secret, sizeof secret);
    }
    int rc = write_if_changed(path, s, &login, e);
    if (rc == 0) {
        token_hash(str_of(login.token), ret_hash);
    }
    mem_wipe(&login, sizeof login);
    return rc;
}
