/* Files of runs that are transferred between nodes: payloads that executors download, and outputs
 * and replicas' files that other nodes upload. */
#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/insist.h"
#include "common/sys/sys.h"

int runs_open_result_archive(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                             uint64_t bytes)
{
    const int dirs[] = { from->runs, from->outputs };
    char dir[SANDBOX_DIR_CAP];

    sandbox_dir_name(id, attempt, dir);
    for (size_t i = 0; i < ARRAY_LEN(dirs); i++) {
        uint64_t has = 0;
        AUTO_FD int fd = files_output_open(dirs[i], dir, files_output_names[OUTPUT_RESULTS], &has);
        if (fd >= 0 ? has == bytes : fd != -ENOENT) {
            return fd_take(&fd);
        }
    }
    return -ENOENT;
}

/* Returns the run's entry if its current attempt is on the peer `from`, and otherwise NULL. */
static struct runs_remote *find_attempt_on_peer(struct node *n, struct str from, struct ulid id)
{
    struct runs_remote *r = runs_find_remote_attempt(n, id);

    return r != NULL && str_eqs(from, r->peer) ? r : NULL;
}

int runs_open_payload_for_peer(struct node *n, struct str from, struct ulid id, uint64_t *ret_bytes)
{
    AUTO_BODY struct body payload = { .form = BODY_NONE };
    const int rc = find_attempt_on_peer(n, from, id) != NULL
                       ? bodies_open_payload(&n->dirs, id, &payload)
                       : -ENOENT;

    *ret_bytes = body_size(&payload);
    return rc != 0 ? rc : body_open(&payload);
}

static bool is_output_file_name(struct str file)
{
    for (size_t i = 0; i < OUTPUT_FILES; i++) {
        if (str_eqs(file, files_output_names[i])) {
            return true;
        }
    }
    return false;
}

/* Returns the largest output file that a peer may send. An install's result is a layer. */
static uint64_t get_output_bytes_max(const struct settings *s, struct str file)
{
    const uint64_t most = s->sandbox.output_bytes + s->sandbox.log_bytes;
    const uint64_t layer =
        str_eqs(file, files_output_names[OUTPUT_RESULTS]) ? s->image.layer_bytes : 0;

    return (layer > most ? layer : most) + 64 * 1024 * 1024;
}

/* May the file take up to 1/part of the disk's room? A small file is taken until the disk is full,
 * like an output that comes inside a message. */
static bool has_room_for_file(const struct node *n, uint64_t bytes, uint64_t part)
{
    enum { SMALL_BYTES = 128 * 1024 };
    const struct disk_budget disk =
        sys_read_disk_budget(n->dirs.spool, n->settings.store.min_free_bytes);

    return bytes <= SMALL_BYTES || bytes <= disk_budget_compute_room(disk) / part;
}

enum answer_code runs_check_replica_upload(struct node *n, struct str file, uint64_t bytes,
                                           struct answer_error *ret)
{
    /* Retention may delete a larger result's replica at once. */
    enum { KEPT_PART = 3 };
    const struct settings *s = &n->settings;
    bool payload = str_eqs(file, "payload");
    struct answer_error e = { .code = ANSWER_OK };

    if ((!payload && !is_output_file_name(file)) ||
        bytes > (payload ? s->http.max_body_bytes : get_output_bytes_max(s, file))) {
        e.code = ANSWER_CONFLICT;
        (void)snprintf(e.detail, sizeof(e.detail), "invalid file name, or file too large");
    } else if (job_store_is_full(n->store) ||
               !has_room_for_file(n, bytes, payload ? 1 : KEPT_PART)) {
        e.code = ANSWER_DISK_FULL;
        (void)snprintf(e.detail, sizeof(e.detail), "the disk of this node is full");
    }
    *ret = e;
    return e.code;
}

enum answer_code runs_check_output_upload(struct node *n, struct str from, struct ulid id,
                                          uint32_t attempt, struct str file, uint64_t bytes,
                                          struct answer_error *ret)
{
    const struct runs_remote *r = find_attempt_on_peer(n, from, id);
    struct answer_error e = { .code = ANSWER_OK };

    if (!n->ready) {
        e.code = ANSWER_STARTING;
        (void)snprintf(e.detail, sizeof(e.detail), "this node is starting");
    } else if (r == NULL || r->attempt != attempt) {
        e.code = ANSWER_CONFLICT;
        (void)snprintf(e.detail, sizeof(e.detail),
                       "this attempt is not assigned to the requesting node");
    } else if (!is_output_file_name(file) || bytes > get_output_bytes_max(&n->settings, file)) {
        e.code = ANSWER_CONFLICT;
        (void)snprintf(e.detail, sizeof(e.detail), "invalid file name, or file too large: '%.64s'",
                       file.n != 0 ? file.p : "");
    } else if (job_store_is_full(n->store)) {
        e.code = ANSWER_DISK_FULL;
        (void)snprintf(e.detail, sizeof(e.detail), "the disk of this node is full");
    } else if (!has_room_for_file(n, bytes, 1)) {
        e.code = ANSWER_TOO_LARGE;
        (void)snprintf(e.detail, sizeof(e.detail),
                       "the disk of this node has no room for the file");
    }
    *ret = e;
    return e.code;
}

int runs_store_output_upload(struct node *n, struct str from, struct ulid id, uint32_t attempt,
                             struct str file, const char *spool_name)
{
    const struct runs_remote *r = find_attempt_on_peer(n, from, id);
    char dir[SANDBOX_DIR_CAP];
    char name[32];
    int rc = -ESTALE;

    if (r != NULL && r->attempt == attempt && is_output_file_name(file) &&
        str_copy(name, sizeof(name), file) == 0) {
        sandbox_dir_name(id, attempt, dir);
        rc = files_output_move(n->dirs.outputs, dir, name, n->dirs.spool, spool_name);
    }
    if (rc != 0) {
        files_remove(n->dirs.spool, spool_name);
    }
    return rc;
}
