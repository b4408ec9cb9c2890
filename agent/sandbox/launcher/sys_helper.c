/*
 * Helper processes: one for each tree to remove, each layer to unpack and each sync of unpacked
 * layers, so that the launcher never blocks. A few run at a time, in the order of the requests. A
 * second request for the same layer waits for the first.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "agent/sandbox/network/sys_nat.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys_child.h"

static const char removing[] = "rm-";

/* Returns a listing of the directory with a read position of its own, or NULL. */
static DIR *open_listing(int dir)
{
    int fd = openat(dir, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *d = fd >= 0 ? fdopendir(fd) : NULL;
    if (d == NULL) {
        fd_close(fd);
    }
    return d;
}

static void helper_notify(struct launcher *l, const struct helper *w, const struct helper_answer *a)
{
    struct sandbox_msg m = { .rc = a->rc };
    /* The agent does not request syncs of layers, so it gets no reply. */
    if (w->kind == HELPER_SYNC_LAYERS) {
        if (a->rc < 0) {
            log_warn("%s: new layers will be unpacked again", a->text);
        }
        return;
    }
    if (w->kind == HELPER_REMOVE_RUN) {
        m.type = SANDBOX_MSG_RUN_REMOVED;
        m.run = w->run;
        m.attempt = w->attempt;
    } else {
        m.type = w->kind == HELPER_UNPACK ? SANDBOX_MSG_UNPACKED : SANDBOX_MSG_LAYER_REMOVED;
        m.digest = w->layer;
    }
    if (w->kind == HELPER_UNPACK) {
        m.number[0] = a->bytes;
        m.number[1] = a->entries;
    }
    snprintf(m.text, sizeof(m.text), "%s", a->text);
    AUTO_FD int index = -1;
    if (w->kind == HELPER_UNPACK && a->rc == 0) {
        char name[SANDBOX_INDEX_NAME_CAP];
        sandbox_index_name(&w->layer, name);
        index = openat(l->layers, name, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    }
    sandbox_agent_send(l, &m, &index, index >= 0 ? 1 : 0);
}

static void helper_free(struct helper *w)
{
    sandbox_launcher_unwatch(w->l, &w->watch);
    fd_close(w->blob);
    fd_close(w->report);
    list_remove(&w->link);
    w->l->helpers_len--;
    mem_free(w);
}

/* Gives the name of the tree that a helper removes, and its temporary name during the removal.
 * Returns the directory that holds it. */
enum { MOVED_CAP = sizeof(removing) + SANDBOX_DIR_CAP + DIGEST_TEXT_CAP };
static int moved_name(const struct helper *w, char name[DIGEST_TEXT_CAP + SANDBOX_DIR_CAP],
                      char moved[MOVED_CAP])
{
    if (w->kind == HELPER_REMOVE_RUN) {
        sandbox_dir_name(w->run, w->attempt, name);
    } else {
        (void)digest_hex(&w->layer, name);
    }
    snprintf(moved, MOVED_CAP, "%s%s", removing, name);
    return w->kind == HELPER_REMOVE_RUN ? w->l->runs : w->l->layers;
}

/* Renames the directory that w is to remove to its temporary name. This happens before the launcher
 * handles another request, so that no run can start in a layer that is being removed. If the
 * removal is interrupted, sandbox_helpers_sweep() finishes it at the next start. */
static int move_away(const struct helper *w)
{
    char name[DIGEST_TEXT_CAP + SANDBOX_DIR_CAP];
    char moved[MOVED_CAP];
    int dir = moved_name(w, name, moved);
    return renameat(dir, name, dir, moved) < 0 && errno != ENOENT ? -errno : 0;
}

/* Closes the launcher's sockets in a helper. Spawners and sandboxes detect the launcher's exit by
 * end of file on them, and a helper may outlive the launcher. */
static void close_sockets(struct launcher *l)
{
    fd_close(l->agent_sock.fd);
    sandbox_nat_forked(l);
    for (uint32_t i = 0; i < l->slots_len; i++) {
        fd_close(l->slots[i].sock.fd);
        fd_close(l->slots[i].job.fd);
    }
}

/* Closes all descriptors above stderr except `one` and `other`. The helper that syncs layers cannot
 * be interrupted and may outlive the launcher, so it must not keep the launcher's sockets and files
 * open. */
static void close_all_but(int one, int other)
{
    const unsigned low = (unsigned)(one < other ? one : other);
    const unsigned high = (unsigned)(one < other ? other : one);
    (void)syscall(SYS_close_range, 3, low - 1, 0);
    (void)syscall(SYS_close_range, low + 1, high - 1, 0);
    (void)syscall(SYS_close_range, high + 1, ~0u, 0);
}

static void helper_child(struct helper *w, pid_t launcher, int report)
{
    struct helper_answer a = { .rc = 0 };
    struct err e = { 0 };
    sigset_t none;
    if (w->kind != HELPER_SYNC_LAYERS) {
        sys_child_die_with(launcher);
    }
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    close_sockets(w->l);
    if (w->kind == HELPER_UNPACK) {
        sandbox_unpack_layer(w->l, &w->layer, w->blob, w->is_verified, &a);
    } else if (w->kind == HELPER_SYNC_LAYERS) {
        close_all_but(w->l->layers, report);
        a.rc = sandbox_layers_sync(w->l->layers, &e);
    } else {
        char name[DIGEST_TEXT_CAP + SANDBOX_DIR_CAP];
        char moved[MOVED_CAP];
        int dir = moved_name(w, name, moved);
        if (w->kind == HELPER_REMOVE_LAYER) {
            char index[SANDBOX_INDEX_NAME_CAP];
            sandbox_index_name(&w->layer, index);
            (void)unlinkat(dir, index, 0);
        }
        a.rc = sys_remove_tree(dir, moved, &e);
    }
    if (e.code != 0) {
        sandbox_text(a.text, e.text);
    }
    (void)sys_write_full(report, &a, sizeof(a));
    _exit(0);
}

static int helper_start(struct helper *w)
{
    int report[2];
    int rc = w->kind == HELPER_UNPACK || w->kind == HELPER_SYNC_LAYERS ? 0 : move_away(w);
    if (rc < 0 || (rc = fd_pipe(report)) < 0) {
        return rc;
    }
    const pid_t launcher = getpid();
    pid_t pid = fork();
    if (pid == 0) {
        helper_child(w, launcher, report[1]);
    }
    fd_close(report[1]);
    w->report = report[0];
    w->pid = pid;
    int pidfd = pid < 0 ? -errno : sys_pidfd_open(pid);
    rc = pidfd < 0 ? pidfd
                   : sandbox_launcher_watch(w->l, &w->watch, WATCH_HELPER, pidfd, w, EPOLLIN);
    if (rc == 0) {
        w->l->helpers_running++;
    } else if (pid > 0) { /* kill it: a later helper may work on the same layer */
        (void)kill(pid, SIGKILL);
        (void)waitpid(pid, NULL, 0);
    }
    return rc;
}

/* Checks whether helper w may start. Returns -EBUSY for the removal of a live run, or of a layer
 * that a live sandbox uses. Otherwise returns 0, after dropping a layer that is to be removed from
 * prepared sandboxes and spawners. */
static int helper_allowed(const struct helper *w)
{
    struct launcher *l = w->l;
    if (w->kind == HELPER_REMOVE_RUN) {
        return sandbox_slot_find(l, w->run, w->attempt) != NULL ? -EBUSY : 0;
    }
    if (w->kind != HELPER_REMOVE_LAYER) {
        return 0;
    }
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (sandbox_slot_uses_layer(&l->slots[i], &w->layer)) {
            return -EBUSY;
        }
    }
    sandbox_pool_forget_layer(l, &w->layer);
    for (uint32_t i = 0; i < l->slots_len; i++) {
        sandbox_slot_forget_layer(&l->slots[i], &w->layer);
    }
    return 0;
}

/* Must w wait, because a helper ahead of it in the queue has the same layer? Two helpers that sync
 * layers also match, as their digests are empty. */
static bool helper_must_wait(const struct helper *w)
{
    LIST_EACH (pos, &w->l->helpers) {
        const struct helper *o = LIST_ITEM(pos, struct helper, link);
        if (o == w) {
            return false;
        }
        if (o->kind != HELPER_REMOVE_RUN && w->kind != HELPER_REMOVE_RUN &&
            digest_eq(&o->layer, &w->layer)) {
            return true;
        }
    }
    return false;
}

static void helpers_next(struct launcher *l)
{
    LIST_EACH_SAFE (pos, &l->helpers) {
        struct helper *w = LIST_ITEM(pos, struct helper, link);
        if (l->helpers_running >= HELPERS_MAX) {
            return;
        }
        if (w->watch.fd >= 0 || helper_must_wait(w)) {
            continue;
        }
        struct helper_answer a = { .rc = helper_allowed(w) };
        if (a.rc == 0) {
            a.rc = helper_start(w);
        }
        if (a.rc < 0) {
            struct err e;
            l->unfinished = l->unfinished || a.rc != -EBUSY;
            err_set(&e, a.rc,
                    a.rc == -EBUSY ? "a live sandbox uses it"
                                   : "cannot start the process that unpacks or removes files");
            sandbox_text(a.text, e.text);
            helper_notify(l, w, &a);
            helper_free(w);
        }
    }
}

/* Removes a file's name if the file has another link. That is quick, because no data is freed. */
static bool unlink_shared(int dir, const char *name)
{
    struct stat st;
    return fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && st.st_nlink > 1 &&
           unlinkat(dir, name, 0) == 0;
}

/* The layer's directories are not reused: a descriptor of one may have outlived the run. */
static void remove_payload_layer(int dir)
{
    static const char *const parents[] = { "in/run/agent", "in/run", "in" };
    if (!unlink_shared(dir, "in/run/agent/payload")) {
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(parents); i++) {
        (void)unlinkat(dir, parents[i], AT_REMOVEDIR);
    }
}

static bool is_large_file(int dir, const char *name)
{
    enum { SMALL = 1 << 20 };
    struct stat st;
    return fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && st.st_size > SMALL;
}

/* Returns false if the directory has more than the usual files, such as a payload layer. */
static bool recycle_or_remove(struct launcher *l, const char *name, int dir)
{
    static const char *const names[] = { "stdout", "stderr", "stderr.tail", "index",
                                         "exit",   "usage",  "sandbox" };
    remove_payload_layer(dir);
    if (sandbox_rundir_recycle(l, name, dir)) {
        return true;
    }
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        (void)unlinkat(dir, names[i], 0);
    }
    return unlinkat(l->runs, name, AT_REMOVEDIR) == 0;
}

/* Removes or recycles a run's directory directly if it has only the usual small files, because a
 * process would cost more. Returns false if something is left for a helper process. */
static bool remove_small_run(struct launcher *l, const struct removal *r)
{
    struct helper done = {
        .l = l, .kind = HELPER_REMOVE_RUN, .run = r->run, .attempt = r->attempt
    };
    const struct helper_answer a = { .rc = 0 };
    char name[DIGEST_TEXT_CAP + SANDBOX_DIR_CAP];
    char moved[MOVED_CAP];
    if (sandbox_slot_find(l, r->run, r->attempt) != NULL) {
        return false;
    }
    (void)moved_name(&done, name, moved);
    AUTO_FD int dir = openat(l->runs, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (dir < 0 || is_large_file(dir, "stderr")) {
        return false;
    }
    if (!unlink_shared(dir, "stdout") && is_large_file(dir, "stdout")) {
        /* The helper finds only the output under the temporary name, unless the directory stays. */
        if (renameat(dir, "stdout", l->runs, moved) == 0 && !recycle_or_remove(l, name, dir) &&
            renameat(l->runs, moved, dir, moved) < 0) {
            (void)unlinkat(l->runs, moved, 0);
        }
        return false;
    }
    if (!recycle_or_remove(l, name, dir)) {
        return false;
    }
    helper_notify(l, &done, &a);
    return true;
}

static void helper_add(struct launcher *l, const struct helper *wanted)
{
    struct helper *w = l->helpers_len < JOBS_MAX ? mem_zalloc(sizeof(*w)) : NULL;
    if (w == NULL) {
        struct helper_answer a = { .rc = -EAGAIN, .text = "too many requests wait" };
        helper_notify(l, wanted, &a);
        fd_close(wanted->blob);
        return;
    }
    *w = *wanted;
    list_push_back(&l->helpers, &w->link);
    l->helpers_len++;
    helpers_next(l);
}

static void remove_run(struct launcher *l, const struct removal *r)
{
    if (!remove_small_run(l, r)) {
        const struct helper w = { .l = l,
                                  .kind = HELPER_REMOVE_RUN,
                                  .run = r->run,
                                  .attempt = r->attempt,
                                  .blob = -1,
                                  .report = -1,
                                  .watch = { .fd = -1 } };
        helper_add(l, &w);
    }
}

bool sandbox_helper_chore(struct launcher *l)
{
    if (l->removals_len == 0) {
        return false;
    }
    /* Take the oldest, whose files are least likely to be still open. */
    const struct removal r = l->removals[0];
    l->removals_len--;
    memmove(l->removals, l->removals + 1, l->removals_len * sizeof(l->removals[0]));
    remove_run(l, &r);
    return true;
}

void sandbox_helper_remove_run(struct launcher *l, struct ulid run, uint32_t attempt)
{
    const struct removal r = { .run = run, .attempt = attempt };
    if (l->removals_len < REMOVALS_MAX) {
        l->removals[l->removals_len++] = r;
        l->chores = true;
    } else {
        remove_run(l, &r);
    }
}

void sandbox_helper_unpack(struct launcher *l, const struct digest *layer, int blob,
                           bool is_verified)
{
    const struct helper w = { .l = l,
                              .kind = HELPER_UNPACK,
                              .layer = *layer,
                              .blob = blob,
                              .is_verified = is_verified,
                              .report = -1,
                              .watch = { .fd = -1 } };
    helper_add(l, &w);
}

void sandbox_helper_layer(struct launcher *l, enum helper_kind kind, const struct digest *layer)
{
    const struct helper w = {
        .l = l, .kind = kind, .layer = *layer, .blob = -1, .report = -1, .watch = { .fd = -1 }
    };
    helper_add(l, &w);
}

static int keep_list(int fd, struct buf *text, struct map *keep)
{
    char *p = buf_reserve(text, SANDBOX_KEEP_MAX);
    ssize_t n = p == NULL ? buf_error(text) : sys_pread_full(fd, p, SANDBOX_KEEP_MAX, 0);
    if (n < 0) {
        return (int)n;
    }
    buf_grow(text, (size_t)n);
    struct str rest = buf_str(text);
    struct str line;
    while (str_split(&rest, '\n', &line)) {
        int rc = line.n == 0 ? 0 : map_add(keep, line, text);
        if (rc < 0 && rc != -EEXIST) {
            return rc;
        }
    }
    return 0;
}

void sandbox_helper_keep_layers(struct launcher *l, int list_fd)
{
    enum { LAYERS_KNOWN_MAX = 65536 };
    AUTO_BUF struct buf text = BUF_INIT(SANDBOX_KEEP_MAX);
    struct map keep;
    char id[DIGEST_TEXT_CAP];
    struct digest layer;
    map_init(&keep, LAYERS_KNOWN_MAX, sys_random_u64(), sys_random_u64());
    int rc = keep_list(list_fd, &text, &keep);
    DIR *d = rc == 0 ? open_listing(l->layers) : NULL;
    struct dirent *entry;
    /* Leave half of the queue for other requests. The next KEEP_LAYERS request removes the rest. */
    while (d != NULL && l->helpers_len < JOBS_MAX / 2 && (entry = readdir(d)) != NULL) {
        if (sandbox_layer_of_name(str_of(entry->d_name), &layer) &&
            map_get(&keep, str_of(digest_format(&layer, id))) == NULL) {
            sandbox_helper_layer(l, HELPER_REMOVE_LAYER, &layer);
        }
    }
    if (d != NULL) {
        (void)closedir(d);
    }
    map_release(&keep);
}

/* Queues a helper that syncs new layers to disk, unless one is already waiting. One such helper
 * covers all the layers that it finds. */
static void sync_layers(struct launcher *l)
{
    LIST_EACH (pos, &l->helpers) {
        const struct helper *w = LIST_ITEM(pos, struct helper, link);
        if (w->kind == HELPER_SYNC_LAYERS && w->watch.fd < 0) {
            return;
        }
    }
    sandbox_helper_layer(l, HELPER_SYNC_LAYERS, &(const struct digest){ .algo = DIGEST_NONE });
}

void sandbox_helper_on_exit(struct helper *w)
{
    struct launcher *l = w->l;
    struct helper_answer a;
    ssize_t n = sys_read_full(w->report, &a, sizeof(a));
    if (n != (ssize_t)sizeof(a)) {
        a = (struct helper_answer){ .rc = -EIO, .text = "the helper process was killed" };
    }
    a.text[sizeof(a.text) - 1] = '\0';
    a.rc = a.rc > 0 || a.rc < -4095 ? -EIO : a.rc;
    (void)waitpid(w->pid, NULL, 0); /* the helper has exited, so this does not block */
    l->helpers_running--;
    l->unfinished = l->unfinished || a.rc < 0;
    const bool unpacked = w->kind == HELPER_UNPACK && a.made;
    helper_notify(l, w, &a);
    helper_free(w);
    if (unpacked) {
        sync_layers(l);
    }
    helpers_next(l);
}

/* Closes the node's listening sockets in the process that deletes leftovers. That process may
 * outlive this launcher, and the next launcher must be able to bind them. */
static void let_go(struct launcher *l)
{
    for (size_t i = 0; i < l->config->listen_fds_len; i++) {
        fd_close(l->config->listen_fds[i]);
    }
}

/* Renames half-unpacked layers to names that sandbox_helpers_sweep() removes, because a new unpack
 * may soon need their old names. The new names are random, as an interrupted sweep leaves some. */
static void move_unfinished(struct launcher *l)
{
    DIR *d = open_listing(l->layers);
    struct dirent *entry;
    while (d != NULL && (entry = readdir(d)) != NULL) {
        if (str_starts(str_of(entry->d_name), SANDBOX_UNPACKING)) {
            char moved[MOVED_CAP];
            snprintf(moved, sizeof(moved), "%s%llx", removing,
                     (unsigned long long)sys_random_u64());
            (void)renameat(l->layers, entry->d_name, l->layers, moved);
        }
    }
    if (d != NULL) {
        (void)closedir(d);
    }
}

/* Renames a layer to a name that sandbox_helpers_sweep() removes later, and deletes its index file.
 */
static void discard_layer(struct launcher *l, const struct digest *layer)
{
    char name[DIGEST_TEXT_CAP];
    char index[SANDBOX_INDEX_NAME_CAP];
    char moved[MOVED_CAP];
    struct err e = { 0 };
    snprintf(moved, sizeof(moved), "%s%s-%llx", removing, digest_hex(layer, name),
             (unsigned long long)sys_random_u64());
    sandbox_index_name(layer, index);
    (void)unlinkat(l->layers, index, 0);
    /* On a full disk the rename may fail; then remove the tree directly. */
    if (renameat(l->layers, name, l->layers, moved) < 0 &&
        sys_remove_tree(l->layers, name, &e) < 0) {
        log_error("layer %s may be damaged and cannot be removed: %s", name, e.text);
    }
}

/* Discards layers that are not known to be synced to disk. Those that a live sandbox uses are
 * synced instead. Returns true if this must be repeated later, because a layer whose sync failed is
 * still in use. */
static bool discard_unsynced(struct launcher *l)
{
    DIR *d = open_listing(l->layers);
    struct helper removal = { .l = l, .kind = HELPER_REMOVE_LAYER };
    enum layer_sync mark;
    bool unsynced = false;
    bool failed = false;
    if (d == NULL) {
        return true;
    }
    while ((mark = sandbox_layer_next_marked(d, &removal.layer)) != LAYER_SYNCED) {
        if (helper_allowed(&removal) == 0) {
            discard_layer(l, &removal.layer);
        } else {
            unsynced = unsynced || mark == LAYER_UNSYNCED;
            failed = failed || mark == LAYER_SYNC_FAILED;
        }
    }
    (void)closedir(d);
    if (unsynced) {
        sync_layers(l);
    }
    return failed;
}

/* Removes what killed helpers left half-done, whether ours or an earlier launcher's. No helper may
 * be running. The slow part runs in a detached process. */
void sandbox_helpers_sweep(struct launcher *l)
{
    const int dirs[] = { l->layers, l->runs };
    move_unfinished(l);
    const bool left = discard_unsynced(l);
    pid_t pid = fork();
    l->unfinished = left || pid < 0;
    if (pid < 0) {
        return;
    }
    if (pid > 0) {
        (void)waitpid(pid, NULL, 0); /* the child only forks; nobody waits for the grandchild */
        return;
    }
    if (fork() != 0) {
        _exit(0);
    }
    let_go(l);
    close_sockets(l);
    for (size_t i = 0; i < 2; i++) {
        DIR *d = open_listing(dirs[i]);
        struct dirent *entry;
        while (d != NULL && (entry = readdir(d)) != NULL) {
            struct str name = str_of(entry->d_name);
            if (str_starts(name, removing) ||
                (str_starts(name, SANDBOX_SPARE) && !str_starts(name, l->spare_prefix))) {
                (void)sys_remove_tree(dirs[i], entry->d_name, NULL);
            }
        }
    }
    _exit(0);
}

void sandbox_helpers_end_unpacking(struct launcher *l)
{
    LIST_EACH (pos, &l->helpers) {
        const struct helper *w = LIST_ITEM(pos, struct helper, link);
        if (w->kind == HELPER_UNPACK && w->watch.fd >= 0) {
            (void)kill(w->pid, SIGKILL); /* its children die with it */
            (void)waitpid(w->pid, NULL, 0);
        }
    }
    DIR *d = open_listing(l->layers);
    struct dirent *entry;
    while (d != NULL && (entry = readdir(d)) != NULL) {
        struct err e = { 0 };
        if (str_starts(str_of(entry->d_name), SANDBOX_UNPACKING) &&
            sys_remove_tree(l->layers, entry->d_name, &e) < 0) {
            log_warn("a half-unpacked layer stays until the next start: %s", e.text);
        }
    }
    if (d != NULL) {
        (void)closedir(d);
    }
}
