/*
 * Symbolic links to secrets, at the places that the job asks for. The job's process makes them
 * before its exec, as root of the job's user namespace.
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/sandbox/sys_data.h"

/* Opens the parent directory of `path`. It must be in the run's own file system, because a link in
 * a volume or a cache would outlive the run. Directories created after offset `own_from` of the
 * path belong to the job's user. */
static int open_parent(char *path, size_t own_from, const struct sandbox_user *u,
                       const char **ret_name)
{
    AUTO_FD int root = open("/", O_PATH | O_DIRECTORY | O_CLOEXEC);

    for (char *p = strchr(path + own_from, '/'); p != NULL; p = strchr(p + 1, '/')) {
        *p = '\0';
        AUTO_FD int dir = sandbox_walk_dir(root, path, false);
        if (dir == -ENOENT && (dir = sandbox_walk_dir(root, path, true)) >= 0) {
            (void)!fchownat(dir, "", u->uid, u->gid, AT_EMPTY_PATH);
        }
        *p = '/';
    }
    return sandbox_walk_above(root, path, ret_name);
}

static int link_secret(struct str entry, const struct sandbox_user *u, struct err *e)
{
    char target[64 + SANDBOX_SECRET_NAME_MAX];
    char path[sizeof(u->home) + NEEDS_PATH_CAP];
    const char *name = NULL;
    struct str file = STR("");

    (void)str_split(&entry, '=', &file);
    const bool in_home = str_starts(entry, "~");
    const char *home = in_home && strcmp(u->home, "/") != 0 ? u->home : "";
    (void)snprintf(target, sizeof(target), "/run/agent/secrets/%.*s", STR_ARG(file));
    (void)snprintf(path, sizeof(path), "%s%s", home, entry.p + (in_home ? 1 : 0));
    AUTO_FD int dir = open_parent(path, in_home ? strlen(home) : strlen(path), u, &name);
    if (dir == -EXDEV) {
        return err_say(e, dir, "secret '%.*s' cannot be at '%.100s': that is inside a mount",
                       STR_ARG(file), path);
    }
    int rc = dir < 0 ? dir : 0;
    if (rc == 0 &&
        ((unlinkat(dir, name, 0) < 0 && errno != ENOENT) || symlinkat(target, dir, name) < 0 ||
         fchownat(dir, name, u->uid, u->gid, AT_SYMLINK_NOFOLLOW) < 0)) {
        rc = -errno;
    }
    return rc < 0 ? err_set(e, rc, "cannot put secret '%.*s' at '%.100s'", STR_ARG(file), path) : 0;
}

int sandbox_links_to_secrets(const struct sandbox_spec *s, const struct sandbox_user *u,
                             struct err *e)
{
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < s->secret_links_len; i++) {
        rc = link_secret(str_of(s->secret_links[i]), u, e);
    }
    return rc;
}
