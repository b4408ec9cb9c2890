/*
 * Large payloads that arrive at a replica node ahead of their records.
 *
 *   PUT /v1/peer/copy ─> db/ahead/ID ─> record arrives ─> link in db/copies ─> stored: a replica
 *                            │                                              └─ not stored ─┐
 *                            └─ no record for a minute, or a restart ─> cleanup <──────────┘
 *
 * The cleanup removes db/ahead/ID, and also db/copies/ID if the store does not know the run.
 *
 * The record fails to arrive or to be stored when the sender or this node is killed, when the
 * sender gave up on this node before the payload arrived, and when the disk is full.
 */
#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/runs/replicas/uv_replication.h"

enum {
    WAIT_MS = 60 * 1000,
    AHEAD_MAX = 4096, /* above this number the oldest entries are cleaned up early */
};

struct ahead {
    struct list link; /* in runs.ahead.list, the newest last */
    struct node *node;
    struct ulid id;
    unsigned storing; /* writes of the run's record that are in flight */
    uint64_t since_ms;
};

static struct ahead *find_early_payload(const struct node *n, struct ulid id)
{
    LIST_EACH (pos, &n->replicas->ahead.list) {
        struct ahead *a = LIST_ITEM(pos, struct ahead, link);
        if (ulid_eq(a->id, id)) {
            return a;
        }
    }
    return NULL;
}

static struct ahead *add_or_renew_early_payload(struct node *n, struct ulid id)
{
    struct ahead *a = find_early_payload(n, id);

    if (a == NULL) {
        a = scope_open(&n->scope, sizeof(*a), NULL);
        *a = (struct ahead){ .node = n, .id = id };
        list_init(&a->link);
        n->replicas->ahead.len++;
    }
    list_remove(&a->link);
    list_push_back(&n->replicas->ahead.list, &a->link);
    a->since_ms = loop_now_ms(n->loop);
    return a;
}

static void untrack_early_payload(struct ahead *a)
{
    list_remove(&a->link);
    a->node->replicas->ahead.len--;
}

/* ---- cleanup of payloads without a stored record ---- */

/* Removes a payload whose record has not come, after the store was asked for the run. If the store
 * knows the run, the file in db/copies belongs to the run's replica and stays. */
static void on_run_looked_up(void *arg, int status, const struct run *run, bool own)
{
    struct ahead *a = arg;
    struct node *n = a->node;
    char id[ULID_TEXT_CAP];

    if (find_early_payload(n, a->id) ==
        NULL) { /* otherwise the payload has arrived again meanwhile */
        files_remove(n->dirs.ahead, ulid_format(a->id, id));
        if (status == -ENOENT) {
            files_remove(n->dirs.copies, id);
        }
    }
    (void)scope_end(scope_of(a));
}

static bool is_early_payload_expired(const struct node *n, const struct ahead *a)
{
    return a->storing == 0 &&
           (n->replicas->ahead.len > AHEAD_MAX || loop_now_ms(n->loop) - a->since_ms >= WAIT_MS);
}

void runs_expire_early_payloads(struct node *n)
{
    LIST_EACH_SAFE (pos, &n->replicas->ahead.list) {
        struct ahead *a = LIST_ITEM(pos, struct ahead, link);
        if (is_early_payload_expired(n, a)) {
            untrack_early_payload(a);
            job_store_get_known(n->store, scope_of(a), a->id, on_run_looked_up, a);
        }
    }
}

/* ---- arriving payloads and records ---- */

void runs_begin_storing_early_payload(struct node *n, struct ulid id)
{
    add_or_renew_early_payload(n, id)->storing++;
}

bool runs_link_early_payload(const struct node_dirs *dirs, struct ulid id, uint64_t bytes)
{
    struct stat st;

    const char *name = ULID_TEXT(id);
    if ((linkat(dirs->ahead, name, dirs->copies, name, 0) != 0 && errno != EEXIST &&
         errno != ENOENT) || /* EEXIST: already linked; ENOENT: it was never sent */
        fstatat(dirs->copies, name, &st, AT_SYMLINK_NOFOLLOW) != 0) {
        return false;
    }
    /* The file in copies/ may be of another creation, or truncated by a power cut. It is replaced
     * only if the record wins. */
    return (uint64_t)st.st_size == bytes ||
           (fstatat(dirs->ahead, name, &st, 0) == 0 && (uint64_t)st.st_size == bytes);
}

void runs_end_storing_early_payload(struct node *n, const struct job_replica *v, bool is_stored)
{
    struct ahead *a = find_early_payload(n, v->run.id);

    const char *name = ULID_TEXT(v->run.id);
    if (is_stored && v->full && v->said != JOB_REPLICA_REFUSED) {
        (void)renameat(n->dirs.ahead, name, n->dirs.copies, name); /* mostly the same file */
    }
    if (a == NULL || --a->storing != 0 || !is_stored || v->said == JOB_REPLICA_WANTED) {
        return; /* keep the payload: the record may be sent again */
    }
    files_remove(n->dirs.ahead, name);
    untrack_early_payload(a);
    (void)scope_end(scope_of(a));
}

/* ---- start and end ---- */

static void track_leftover_file(void *arg, const char *name)
{
    struct ulid id;

    if (ulid_parse(str_of(name), &id) == 0) {
        add_or_renew_early_payload(arg, id)->since_ms = 0; /* due at the first tick */
    }
}

void runs_early_payloads_init(struct node *n)
{
    list_init(&n->replicas->ahead.list);
    files_names(n->dirs.ahead, track_leftover_file, n);
}

int runs_store_replica_file(struct node *n, struct ulid id, uint32_t attempt, struct str file,
                            const char *spool_name)
{
    char dir[SANDBOX_DIR_CAP];
    int rc = -EINVAL;

    if (str_eqs(file, "payload")) {
        (void)add_or_renew_early_payload(n, id);
        rc = renameat(n->dirs.spool, spool_name, n->dirs.ahead, ULID_TEXT(id)) == 0 ? 0 : -errno;
    }
    for (size_t i = 0; i < OUTPUT_FILES && rc == -EINVAL; i++) {
        if (str_eqs(file, files_output_names[i])) {
            sandbox_dir_name(id, attempt, dir);
            /* The sender uploads the output files in the order of files_output_names, and skips
             * empty ones. So create those that come before this file as empty files, if they are
             * missing. */
            rc = files_output_touch(n->dirs.outputs, dir, i < OUTPUT_INSIDE ? i : 0);
            rc = rc != 0 ? rc
                         : files_output_move(n->dirs.outputs, dir, files_output_names[i],
                                             n->dirs.spool, spool_name);
        }
    }
    if (rc != 0) {
        files_remove(n->dirs.spool, spool_name);
    }
    return rc;
}
