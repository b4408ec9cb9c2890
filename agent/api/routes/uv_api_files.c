/*
 * A run's result files: their list, a single file, or the whole tar file in which they are stored.
 *
 *   the run's record ─> (an earlier attempt's) ─> open and search (pool) ─> the list, or a slice
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/base/results.h"
#include "common/sys/sys.h"

enum { PATH_CAP = 4096 };
enum wanted { WANTED_LIST, WANTED_FILE, WANTED_TAR };

/* The request's state, which is also its pool job. */
struct reading {
    struct node_dirs dirs;
    enum wanted wanted;
    struct ulid id;
    uint32_t attempt; /* 0 means the last attempt, until the record has been read */
    char path[PATH_CAP];
    int fd;
    uint64_t at, bytes; /* the range of the tar file to send */
    struct buf list;
    int rc;
    struct err why;
};

static void reading_release(void *arg)
{
    struct reading *r = arg;
    fd_close(r->fd);
    buf_release(&r->list);
}

static int list_write(struct reading *r)
{
    struct json_w w;
    json_w_begin(&w, &r->list);
    json_kv_u64(&w, "attempt", r->attempt);
    json_kv_arr(&w, "files");
    int rc = files_results_list(r->fd, &w, &r->why);
    json_w_end(&w);
    json_w_end(&w);
    return rc == 0 && buf_error(&r->list) != 0
               ? err_say(
                     &r->why, -ENOBUFS,
                     "the run has too many result files to list; download them all as files.tar")
               : rc;
}

static void work_read(void *job)
{
    struct reading *r = job;
    r->fd = runs_open_result_archive(&r->dirs, r->id, r->attempt, r->bytes);
    if (r->fd < 0) {
        r->rc = err_set(&r->why, r->fd, "cannot open the run's result files");
    } else if (r->wanted == WANTED_LIST) {
        r->rc = list_write(r);
    } else if (r->wanted == WANTED_FILE) {
        r->rc = files_results_find(r->fd, str_of(r->path), &r->at, &r->bytes, &r->why);
    }
}

static void was_read(void *arg)
{
    struct api_call *c = arg;
    struct reading *r = c->state;
    if (r->fd == -ENOENT) {
        api_fail_output_lost(c);
    } else if (r->rc == -ENOENT || r->rc == -EISDIR || r->rc == -ELOOP) {
        api_fail(c, 404, "unknown_file", "%s", r->why.text);
    } else if (r->rc != 0) {
        api_fail(c, 500, "internal", "the run's files could not be read: %s", r->why.text);
    } else if (r->wanted == WANTED_LIST) {
        api_send_json(c, api_begin_result(c), &r->list);
    } else {
        runs_note_result_read(c->api->node, r->id);
        api_send_slice(c, fd_take(&r->fd), r->at, r->bytes, "the file");
    }
}

/* Starts reading the attempt's result files on a pool thread, or sends a 404 if it left none.
 * `attempt` is the record of an attempt that has ended. */
static void read_begin(struct api_call *c, const struct run *attempt)
{
    struct reading *r = c->state;
    if (attempt->files_bytes == 0) {
        api_fail(c, 404, "no_files", "%s",
                 run_is_batch(attempt)
                     ? "a batch has no files of its own: ask for those of its runs"
                     : "the run left no files in a folder that its job names as \"files\"");
        return;
    }
    api_check_result(c, attempt);
    r->attempt = attempt->attempt;
    r->bytes = attempt->files_bytes;
    api_state_work(c, work_read, was_read);
}

static void attempts_came(void *arg, const struct answer_error *error, const struct run *runs,
                          size_t runs_len, bool more)
{
    struct api_call *c = arg;
    struct reading *r = c->state;
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    for (size_t i = 0; i < runs_len; i++) {
        if (runs[i].attempt == r->attempt) {
            read_begin(c, &runs[i]);
            return;
        }
    }
    api_fail(c, 410, "gone", "this node has no files of attempt %lu", (unsigned long)r->attempt);
}

static void run_came(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed)
{
    struct api_call *c = arg;
    struct reading *r = c->state;
    if (error != NULL) {
        api_fail_node(c, error);
    } else if (r->attempt > run->attempt) {
        api_fail(c, 404, "not_found", "no such attempt: the run has %lu attempts",
                 (unsigned long)run->attempt);
    } else if (r->attempt != 0 && r->attempt < run->attempt) {
        runs_list_attempts(c->api->node, r->id, attempts_came, c);
    } else if (!run_is_ended(run) && !run_is_batch(run)) {
        api_fail(c, 409, "not_ended",
                 "the run has not ended yet: its result files are available only after it ends");
    } else {
        read_begin(c, run);
    }
}

static void files_get(struct api_call *c, enum wanted wanted)
{
    static const char *const names[] = { "attempt", NULL };
    if (!api_query_known(c, names)) {
        return;
    }
    struct reading *r = api_reader_new(c, sizeof(*r), reading_release);
    if (r == NULL) {
        return;
    }
    r->dirs = c->api->node->dirs;
    r->wanted = wanted;
    r->fd = -1;
    buf_init(&r->list, API_JSON_MAX - 1);
    if (api_param_attempt(c, &r->id, &r->attempt) &&
        api_param_second(c, r->path, sizeof(r->path))) {
        runs_get(c->api->node, r->id, run_came, c);
    }
}

void api_run_files(struct api_call *c)
{
    files_get(c, WANTED_LIST);
}

void api_run_file(struct api_call *c)
{
    files_get(c, WANTED_FILE);
}

void api_run_files_tar(struct api_call *c)
{
    files_get(c, WANTED_TAR);
}
