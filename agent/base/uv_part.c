/* Opens and closes what all subsystems of a node share: hardware facts, directories, metrics, the
 * event feed and the store. This struct node_part starts before all others and closes after them.
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>

#include "agent/base/files.h"
#include "agent/base/uv_base_internal.h"
#include "agent/jobs/uv_store.h"
#include "common/insist.h"
#include "common/sys/sys.h"
#include "common/version.h"

static int probe(struct node *n, struct err *e)
{
    const char *resctrl = n->settings.telemetry.resctrl_path;
    struct hardware_options opt = { .resctrl_path = resctrl,
                                    .resctrl_any_fs = strcmp(resctrl, SETTINGS_RESCTRL_PATH) != 0,
                                    .data_dir = n->settings.node.data_dir };
    int rc = hardware_mask_parse(str_of(n->settings.node.capabilities_mask), &opt.mask, e);

    if (rc != 0) {
        return err_prefix(e, "node.capabilities_mask");
    }
    rc = hardware_probe(&n->facts, &opt, e);
    if (rc == 0) {
        hardware_class(&n->facts, n->class_id);
    }
    return rc;
}

static int dirs_open(struct node *n, struct err *e)
{
    const struct {
        const char *name;
        int *fd;
        bool make; /* false: the launcher creates the directory */
    } dirs[] = {
        { "runs", &n->dirs.runs, false },         { "spool", &n->dirs.spool, false },
        { "db/samples", &n->dirs.samples, true }, { "db/guests", &n->dirs.remote_attempts, true },
        { "db/outputs", &n->dirs.outputs, true }, { "db/copies", &n->dirs.copies, true },
        { "db/ahead", &n->dirs.ahead, true },     { "db/programs", &n->dirs.programs, true },
        { "db/answers", &n->dirs.answers, true }, { "db/workers", &n->dirs.workers, true },
    };
    char path[SETTINGS_PATH_MAX + 16];
    int rc = 0;

    for (size_t i = 0; i < ARRAY_LEN(dirs); i++) {
        (void)snprintf(path, sizeof path, "%s/%s", n->settings.node.data_dir, dirs[i].name);
        if (dirs[i].make && (rc = sys_mkdirs(AT_FDCWD, path, 0700, e)) != 0) {
            return rc;
        }
        *dirs[i].fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        if (*dirs[i].fd < 0) {
            return err_set(e, -errno, "cannot open '%s'", path);
        }
    }
    files_sweep(n->dirs.spool);
    return 0;
}

static struct job_retention retention_of(const struct settings_store *s)
{
    enum { UNREAD_MS = 3600 * 1000 };

    return (struct job_retention){ .age_ms = s->retention_ms,
                                   .failed_ms = s->retention_failed_ms,
                                   .bytes = s->retention_bytes,
                                   .copies = s->replicas,
                                   .unread_ms = UNREAD_MS };
}

static int start(struct node *n, struct err *e)
{
    char db[SETTINGS_PATH_MAX + 16];
    const struct job_store_config runs = {
        .dir = db,
        .min_free_bytes = n->settings.store.min_free_bytes,
        .retention = retention_of(&n->settings.store),
    };
    int rc = probe(n, e);

    rc = rc == 0 ? dirs_open(n, e) : rc;
    if (rc == 0) {
        n->metrics = telemetry_metrics_new(0, 0, version_number, version_revision, sys_random_u64(),
                                           sys_random_u64());
    }
    if (rc != 0) {
        return rc;
    }
    n->watches = watch_new();
    n->feed = feed_new(n);
    (void)snprintf(db, sizeof db, "%s/db", n->settings.node.data_dir);
    rc = job_store_open(n->loop, &runs, &n->store, e);
    n->dirs.rows = rc == 0 ? job_store_bodies(n->store) : NULL;
    return rc;
}

static void reload(struct node *n)
{
    const struct job_retention keep = retention_of(&n->settings.store);

    job_store_set_retention(n->store, &keep);
    job_store_set_min_free(n->store, n->settings.store.min_free_bytes);
}

static void close_store(struct node *n, void (*done)(struct node *n))
{
    job_store_close(n->store, base_closed, base_closing_new(n, done));
}

static void release(struct node *n)
{
    int *const fds[] = { &n->dirs.runs,    &n->dirs.spool,
                         &n->dirs.samples, &n->dirs.remote_attempts,
                         &n->dirs.outputs, &n->dirs.copies,
                         &n->dirs.ahead,   &n->dirs.programs,
                         &n->dirs.answers, &n->dirs.workers };

    n->watches = watch_free_all(n->watches);
    n->feed = feed_free(n->feed);
    n->dirs.rows = job_bodies_unref(n->dirs.rows);
    telemetry_metrics_free(n->metrics);
    for (size_t i = 0; i < ARRAY_LEN(fds); i++) {
        *fds[i] = fd_close(*fds[i]);
    }
}

const struct node_part base_part = {
    .start = start, .reload = reload, .close = close_store, .release = release
};
