#include "common/sys/sys_user.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>

#include "common/buf.h"
#include "common/sys/sys_file.h"

enum { PASSWD_MAX = 4 << 20 };

static int take(struct str uid, struct str gid, uint32_t *ret_uid, uint32_t *ret_gid)
{
    uint64_t u;
    uint64_t g;
    if (str_u64_in(uid, 0, UINT32_MAX - 1, &u) != 0 ||
        str_u64_in(gid, 0, UINT32_MAX - 1, &g) != 0) {
        return -EINVAL;
    }
    *ret_uid = (uint32_t)u;
    *ret_gid = (uint32_t)g;
    return 0;
}

int sys_user_find(const char *user, uint32_t *ret_uid, uint32_t *ret_gid, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(PASSWD_MAX);
    struct str rest = str_of(user);
    struct str line;
    struct str word[4];
    struct err why = { .code = 0 };
    if (str_split(&rest, ':', &line) &&
        take(line, rest.n > 0 ? rest : line, ret_uid, ret_gid) == 0) {
        return 0;
    }
    int rc = sys_read_file(AT_FDCWD, "/etc/passwd", PASSWD_MAX, &text, &why);
    rest = buf_str(&text);
    while (rc == 0 && str_split(&rest, '\n', &line)) {
        size_t n = 0;
        while (n < 4 && str_split(&line, ':', &word[n])) {
            n++;
        }
        if (n == 4 && str_eqs(word[0], user) && take(word[2], word[3], ret_uid, ret_gid) == 0) {
            return 0;
        }
    }
    if ((rc == 0 || rc == -ENOENT) && strcmp(user, SYS_USER_DEFAULT) == 0) {
        *ret_uid = *ret_gid = SYS_USER_FALLBACK_ID;
        return 0;
    }
    return rc != 0
               ? err_say(e, rc, "%s", err_text(&why))
               : err_say(e, -ENOENT,
                         "there is no user '%s' in /etc/passwd (node.user): create it with "
                         "'useradd --system --no-create-home --shell /usr/sbin/nologin %s', or set "
                         "node.user to an existing one or to 'uid:gid'",
                         user, user);
}
