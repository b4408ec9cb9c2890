/*
 * Reports a remote attempt's start and result to the owner of its run.
 *
 *   ended ─ gather small files (pool) ─ PUT each large one ─ POST end ─┬ kept, stale: free it
 *             ^                            ^                           └ anything else: retry
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/executor/uv_executor_internal.h"
#include "common/backoff.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { AGAIN_MS = 250, AGAIN_MAX_MS = 5000, STARTED_MS = 5000, END_MS = 30 * 1000 };
/* An owner that has no room for a file is asked this often, while its retention may make room. */
enum { REFUSALS_MAX = 4 };

/* Returns how long a result is kept for an owner that is down; 0: without limit. A runner that
 * leaves when idle is paid for by the hour, and the owner starts a lost attempt again. */
static uint64_t get_result_keep_ms(const struct node *n)
{
    enum { HOUR_MS = 3600 * 1000 };

    return n->settings.cluster.leave_when_idle_ms != UINT64_MAX ? HOUR_MS
                                                                : n->settings.store.retention_ms;
}

/* Schedules a retry with exponential backoff, or drops the attempt if its owner stays down. */
static void again(struct attempt *a, const char *why)
{
    struct node *n = a->node;
    uint64_t now = loop_now_ms(n->loop);
    uint64_t wait = backoff_get_pause_ms(a->tries + 1, AGAIN_MS, 32 * AGAIN_MS);
    uint64_t keep = get_result_keep_ms(n);
    const struct member *p = member_find(n, str_of(a->owner));

    if (a->tries++ == 2) {
        log_warn("the result of run %s has not been accepted by node '%s' yet: %s",
                 ULID_TEXT(a->run.id), a->owner, why);
    }
    if (a->stage == ATTEMPT_ENDED && (p == NULL || !p->alive) && keep != 0 &&
        now - a->ended_ms > keep) {
        log_warn("the result of run %s is discarded: its owner node '%s' did not come back",
                 ULID_TEXT(a->run.id), a->owner);
        remote_attempt_over(a);
        return;
    }
    a->due_ms = now + (wait < AGAIN_MAX_MS ? wait : AGAIN_MAX_MS);
}

/* ---- started ---- */

static void on_only_start_answered(void *arg, const struct peer_call_end *end)
{
    struct attempt *a = arg;
    struct peer_answer answer;

    a->call = NULL;
    if (end->rc != 0 || peer_answer_parse(end->text, &answer, NULL) != 0) {
        attempt_announced(a, false);
    } else if (answer.says != PEER_SAYS_KEPT) {
        remote_attempt_let_go(a);
    } else {
        attempt_note_confirmation(a);
        attempt_announced(a, true);
    }
}

void report_before_only_start(struct attempt *a)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
    struct peer_report r = { .run = a->run };

    run_move(&r.run, RUN_RUNNING, sys_wall_us());
    r.run.launch_boot = a->node->executor->hello.boot_hash;
    peer_write_attempt_report(&body, &r);
    a->call = peer_post(a->node, scope_of(a), a->owner, "/v1/peer/started", &body, END_MS,
                        on_only_start_answered, a);
}

static void on_reported(void *arg, const struct peer_call_end *end)
{
    struct attempt *a = arg;
    struct peer_answer answer = { .says = PEER_SAYS_KEPT };

    a->call = NULL;
    if (end->rc != 0 || peer_answer_parse(end->text, &answer, NULL) != 0) {
        if (a->stage == ATTEMPT_RUNNING) {
            again(a, end->why);
        }
        return;
    }
    a->reported = true;
    if (answer.says != PEER_SAYS_KEPT) {
        remote_attempt_let_go(a); /* the run has another owner or attempt, or has ended */
    } else {
        attempt_note_confirmation(a);
    }
}

static void report_running(struct attempt *a, peer_call_fn *fn)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
    struct peer_report r = { .run = a->run };

    if (a->call == NULL && !a->unwanted) {
        peer_write_attempt_report(&body, &r);
        a->call =
            peer_post(a->node, scope_of(a), a->owner, "/v1/peer/started", &body, STARTED_MS, fn, a);
    }
}

void report_started(struct attempt *a)
{
    if (!a->reported) {
        report_running(a, on_reported);
    }
}

/* If the request failed, clears the progress's time, so that it is read and sent again. An owner
 * does not ask about an attempt that reports progress, so its response is the confirmation. */
static void on_progress_reported(void *arg, const struct peer_call_end *end)
{
    struct attempt *a = arg;
    struct peer_answer answer;

    a->call = NULL;
    if (end->rc != 0) {
        a->run.progress.at_us = 0;
    } else if (peer_answer_parse(end->text, &answer, NULL) == 0 && answer.says == PEER_SAYS_KEPT) {
        attempt_note_confirmation(a);
    }
}

void report_progress(struct attempt *a)
{
    if (a->reported) {
        report_running(a, on_progress_reported);
    }
}

/* ---- files ---- */

struct gather_job {
    struct node_dirs dirs;
    struct ulid id;
    uint32_t attempt;
    bool is_row;
    struct bytes files[OUTPUT_FILES];
    bool sent[OUTPUT_FILES];
    int rc;
};

static void gather_release(void *p)
{
    for (size_t i = 0; i < OUTPUT_FILES; i++) {
        mem_free(((struct gather_job *)p)->files[i].p);
    }
}

/* Reads the attempt's small output files, on a pool thread. It opens only what this attempt wrote:
 * a replica on this node may hold another owner's attempt with the same number. */
static void gather_work(void *p)
{
    struct gather_job *job = p;
    struct sandbox_output *o = NULL;
    char dir[SANDBOX_DIR_CAP];

    sandbox_dir_name(job->id, job->attempt, dir);
    const int rc = job->is_row ? bodies_open_output(&job->dirs, job->id, job->attempt, &o, NULL)
                               : sandbox_output_open(executor_dir_of(&job->dirs, dir), job->id,
                                                     job->attempt, &o, NULL);
    job->rc = rc == 0 || rc == -ENOENT ? files_output_gather(o, job->files, job->sent) : rc;
    sandbox_output_free(o);
}

/* Reads the attempt's small output files into a->report without a pool job. Returns false if the
 * output is not in memory. */
static bool gather_now(struct attempt *a)
{
    struct sandbox_output *o = NULL;

    a->report.gathered = a->output_is_row &&
                         bodies_peek_output(&a->node->dirs, a->run.id, a->run.attempt, &o) == 0 &&
                         files_output_gather(o, a->report.files, a->report.sent) == 0;
    sandbox_output_free(o);
    return a->report.gathered;
}

static void gather_done(void *arg)
{
    struct attempt *a = arg;
    const int rc = a->gathering->rc;

    for (size_t i = 0; i < OUTPUT_FILES; i++) {
        mem_free(a->report.files[i].p);
        a->report.files[i] = a->gathering->files[i];
        a->gathering->files[i].p = NULL;
        a->report.sent[i] = a->gathering->sent[i];
    }
    a->gathering = scope_free(a->gathering);
    a->working = false;
    if (attempt_is_own(a)) {
        attempt_notify_queue(a); /* this node has taken the run over meanwhile */
        return;
    }
    if (a->stage == ATTEMPT_OVER) {
        remote_attempt_over(a);
        return;
    }
    if (rc != 0) {
        again(a, err_name(rc));
        return;
    }
    a->report.sent[OUTPUT_RESULTS] = a->run.files_bytes == 0;
    a->report.gathered = true;
    report_end(a);
}

/* Goes on without the file that is being sent. A run that loses its result with it fails. */
static void give_up_file(struct attempt *a)
{
    struct run *r = &a->run;
    const bool is_stdout = a->report.putting == SANDBOX_PART_STDOUT;
    uint64_t *bytes = is_stdout ? &r->output_bytes : &r->files_bytes;

    a->report.sent[a->report.putting] = true;
    if (!is_stdout && a->report.putting != OUTPUT_RESULTS) {
        r->log_truncated = true;
        return;
    }
    if (r->reason == RUN_REASON_EXIT && r->exit_code == 0) {
        r->state = RUN_FAILED;
        r->reason = RUN_REASON_OUTPUT;
        (void)snprintf(r->detail, sizeof r->detail,
                       "the disk of node %s has no room for the run's %s (%s)", a->owner,
                       is_stdout ? "output" : "result files", STR_SIZE_TEXT(*bytes));
    }
    *bytes = 0;
    r->output_truncated = r->output_truncated || is_stdout;
    r->files_count = r->files_bytes != 0 ? r->files_count : 0;
}

static void on_put(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct attempt *a = arg;

    a->put = NULL;
    if (rc == 0 && (status == 200 || status == 409)) {
        /* 409 means that the owner does not want the file. Go on: its response to the final report
         * says why. */
        a->report.sent[a->report.putting] = true;
        report_end(a);
    } else if (status == 413 && ++a->report.refusals >= REFUSALS_MAX) {
        give_up_file(a);
        report_end(a);
    } else {
        again(a, rc != 0 && why != NULL ? why : "it was refused");
    }
}

static void put_file(struct attempt *a, size_t i)
{
    const struct http_call_events events = { .on_done = on_put, .arg = a, .scope = scope_of(a) };
    struct node *n = a->node;
    char dir[SANDBOX_DIR_CAP];
    char target[128];
    uint64_t bytes = 0;

    sandbox_dir_name(a->run.id, a->run.attempt, dir);
    int fd = files_output_open(executor_dir_of(&n->dirs, dir), dir, files_output_names[i], &bytes);
    /* the file was removed together with this node's replica of the run: report without it */
    if (fd == -ENOENT) {
        a->report.sent[i] = true;
        a->due_ms = 1;
        return;
    }
    if (fd < 0) {
        again(a, "its files cannot be read");
        return;
    }
    (void)snprintf(target, sizeof(target), "/v1/peer/output/%s?attempt=%u&file=%s",
                   ULID_TEXT(a->run.id), a->run.attempt, files_output_names[i]);
    a->report.putting = i;
    a->put = peer_put_file(n, a->owner, target, fd, bytes, &events);
    if (a->put == NULL) {
        again(a, "no address is known");
    }
}

/* ---- the end ---- */

static void on_end(void *arg, const struct peer_call_end *end)
{
    struct attempt *a = arg;
    struct peer_answer answer;

    a->call = NULL;
    if (end->rc != 0 || peer_answer_parse(end->text, &answer, NULL) != 0) {
        again(a, end->why);
        return;
    }
    remote_attempt_over(a);
}

void report_end(struct attempt *a)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);

    if (a->put != NULL || a->working) {
        return;
    }
    a->call = peer_ignore_answer(a->call); /* a `started` report in flight is obsolete */
    if (!a->report.gathered && !gather_now(a)) {
        a->gathering = scope_alloc(scope_of(a), sizeof *a->gathering, gather_release);
        a->gathering->dirs = a->node->dirs;
        a->gathering->id = a->run.id;
        a->gathering->attempt = a->run.attempt;
        a->gathering->is_row = a->output_is_row;
        a->working = true;
        SCOPE_WORK(&a->gathering, gather_work, gather_done, a);
        return;
    }
    for (size_t i = 0; i < OUTPUT_FILES; i++) {
        if (!a->report.sent[i]) {
            put_file(a, i);
            return;
        }
    }
    struct peer_report r = { .run = a->run,
                             .uncharged = a->report.uncharged,
                             .samples = a->report.samples };
    memcpy(r.files, a->report.files, sizeof(r.files));
    peer_write_attempt_report(&body, &r);
    a->call = peer_post(a->node, scope_of(a), a->owner, "/v1/peer/end", &body, END_MS, on_end, a);
}
