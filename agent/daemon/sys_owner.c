/* Gives a data directory to node.user after that setting has changed. */
#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/daemon/daemon.h"
#include "agent/sandbox/launcher/sys_launcher.h"
#include "common/log.h"
#include "common/sys/sys_user.h"

struct change {
    uint32_t old_uid, old_gid, uid, gid;
};

static int change_owner(const struct change *c, const FTSENT *file)
{
    const struct stat *st = file->fts_statp;
    const uid_t uid = st->st_uid == c->old_uid ? c->uid : st->st_uid;
    const gid_t gid = st->st_gid == c->old_gid && st->st_gid != 0 ? c->gid : st->st_gid;

    return (uid == st->st_uid && gid == st->st_gid) || lchown(file->fts_accpath, uid, gid) == 0
               ? 0
               : -errno;
}

/* Changes a directory after its content. Mounts below `top` are those of running jobs, and stay. */
static int change_tree(const struct change *c, char *top, struct err *e)
{
    char *const tops[] = { top, NULL };
    FTS *tree = fts_open(tops, FTS_PHYSICAL | FTS_XDEV, NULL);
    int rc = 0;

    if (tree == NULL) {
        return err_set(e, -errno, "cannot open '%s'", top);
    }
    for (const FTSENT *at; rc == 0 && (at = fts_read(tree)) != NULL;) {
        if (at->fts_info != FTS_D && at->fts_info != FTS_NS && (rc = change_owner(c, at)) != 0) {
            (void)err_set(e, rc, "cannot give '%s' to node.user", at->fts_path);
        }
    }
    (void)fts_close(tree);
    return rc;
}

int daemon_give_data_to_user(const struct settings *s, struct err *e)
{
    /* The owner of db shows whether this is needed, so db is last: the next start then goes on. */
    static const char *const folders[] = { "runs", "spool", "blobs", "db" };
    AUTO_FD int data = sys_open_dir(AT_FDCWD, s->node.data_dir, false);
    char path[SETTINGS_PATH_MAX + 16];
    struct change c = { .uid = 0 };
    struct stat db;

    int rc = sys_user_find(s->node.user, &c.uid, &c.gid, e);
    if (rc != 0 || fstatat(data, "db", &db, AT_SYMLINK_NOFOLLOW) != 0 || db.st_uid == 0 ||
        (db.st_uid == c.uid && db.st_gid == c.gid) || sys_lock_holder(data, SANDBOX_LOCK) != 0) {
        return rc;
    }
    c.old_uid = db.st_uid;
    c.old_gid = db.st_gid;
    log_info("node.user has changed: giving the data of the user id %u to '%s'", c.old_uid,
             s->node.user);
    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(folders); i++) {
        (void)snprintf(path, sizeof path, "%s/%s/.", s->node.data_dir, folders[i]); /* or a link */
        rc = change_tree(&c, path, e);
    }
    return rc;
}
