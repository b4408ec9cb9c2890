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

enum { PARTS_MAX = 256 };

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
static void add_part(void *arg, struct str text)
{
    struct sandbox_secret_parts *x = arg;

    if (text.n >= SANDBOX_MASK_MIN && x->parts_len++ < PARTS_MAX) {
        x->parts[x->parts_len - 1].text = text;
        x->parts[x->parts_len - 1].name = x->secrets[x->secrets_len - 1].name;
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
    sandbox_mask_each_login(buf_str(text), add_part, x);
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
