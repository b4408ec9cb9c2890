/*
 * Searches the files of an install's layer for the run's secrets. This guards against a package
 * manager that records its login. It does not stop a command that encodes a secret on purpose.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>

#include "agent/sandbox/sys_sandbox.h"
#include "common/insist.h"

enum { PART_MIN = 8 /* a shorter text would be found by chance */, PARTS_MAX = 256 };

struct sandbox_secret_parts {
    struct {
        char name[NAME_MAX + 1];
        struct buf text;
    } secrets[SANDBOX_SECRETS_MAX];
    size_t secrets_len;
    struct {
        struct str text;
        const char *name;
    } parts[PARTS_MAX];
    size_t parts_len; /* may exceed PARTS_MAX, which is an error */
};

/* Adds a part of the secret that was read last. */
static void add_part(struct sandbox_secret_parts *x, struct str text)
{
    if (text.n >= PART_MIN && x->parts_len++ < PARTS_MAX) {
        x->parts[x->parts_len - 1].text = text;
        x->parts[x->parts_len - 1].name = x->secrets[x->secrets_len - 1].name;
    }
}

/* Adds the logins within a secret that is a URL or a file such as pip.conf, .npmrc or .netrc. */
static void add_logins(struct sandbox_secret_parts *x, const char *secret)
{
    static const char *const keys[] = { "_authToken", "_auth", "password" };

    for (const char *p = secret; (p = strstr(p, "://")) != NULL;) {
        p += strlen("://");
        const size_t n = strcspn(p, "@/ \t\r\n");
        add_part(x, (struct str){ p, p[n] == '@' ? n + 1 : 0 });
    }
    for (size_t i = 0; i < ARRAY_LEN(keys); i++) {
        for (const char *p = secret; (p = strstr(p, keys[i])) != NULL;) {
            p += strlen(keys[i]);
            const char *value = p + strspn(p, " \t=\"'");
            if (value != p && *value != '$') { /* "${TOKEN}" is no login */
                add_part(x, (struct str){ value, strcspn(value, " \t\r\n\"'") });
            }
        }
    }
}

static int load_secret(struct sandbox_secret_parts *x, int dir, const char *file, struct err *e)
{
    const size_t skip =
        str_starts(str_of(file), SANDBOX_SECRET_ENV) ? strlen(SANDBOX_SECRET_ENV) : 0;

    if (x->secrets_len == SANDBOX_SECRETS_MAX) {
        return err_say(e, -E2BIG,
                       "left files in the directory of its secrets; write them elsewhere");
    }
    struct buf *text = &x->secrets[x->secrets_len].text;
    (void)str_copy(x->secrets[x->secrets_len++].name, NAME_MAX + 1, str_of(file + skip));
    buf_init(text, SANDBOX_SECRETS_BYTES + 1);
    const int rc = sys_read_file(dir, file, SANDBOX_SECRETS_BYTES, text, e);
    if (rc != 0) {
        return rc;
    }
    add_part(x, str_trim(buf_str(text)));
    add_logins(x, buf_cstr(text));
    return x->parts_len <= PARTS_MAX
               ? 0
               : err_say(
                     e, -E2BIG,
                     "has more than %d passwords in its secrets, too many to check its files for them",
                     PARTS_MAX);
}

int sandbox_secrets_load_parts(const struct sandbox_secret_parts **ret, struct err *e)
{
    static struct sandbox_secret_parts parts; /* init packs once, and then exits */
    DIR *dir = opendir("/run/agent/secrets");
    int rc = 0;

    *ret = &parts;
    if (dir == NULL) {
        return errno == ENOENT ? 0 : err_set(e, -errno, "cannot read the run's secrets");
    }
    for (const struct dirent *d = readdir(dir); rc == 0 && d != NULL; d = readdir(dir)) {
        rc = d->d_type == DT_REG ? load_secret(&parts, dirfd(dir), d->d_name, e) : 0;
    }
    (void)closedir(dir);
    return rc;
}

int sandbox_secrets_search(const struct sandbox_secret_parts *parts, int fd, uint64_t size,
                           const char *path, struct err *e)
{
    int rc = 0;

    if (parts->parts_len == 0 || size == 0) {
        return 0;
    }
    void *content = mmap(NULL, size, PROT_READ, MAP_PRIVATE, fd, 0);
    if (content == MAP_FAILED) {
        return err_set(e, -errno, "cannot read '/%.150s' to check it for secrets", path);
    }
    for (size_t i = 0; rc == 0 && i < parts->parts_len; i++) {
        const struct str part = parts->parts[i].text;
        if (memmem(content, size, part.p, part.n) != NULL) {
            rc = err_say(e, -EPERM,
                         "left the secret %.64s in '/%.130s': delete that file in the command",
                         parts->parts[i].name, path);
        }
    }
    (void)munmap(content, size);
    return rc;
}
