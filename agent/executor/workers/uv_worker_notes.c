/*
 * Workers outlive the agent process. Each has a note file, db/workers/<ID>, from which the next
 * process learns the worker's job and current run. Notes are never synced, because no worker
 * survives a reboot. A note contains:
 *
 *   "AWN2", init time, count of runs, current run, attempt and its start time (rewritten in place)
 *   the events that its extensions registered for (rewritten in place); its region and handler
 *   the stamp of its secrets; a run and its job document, encoded as in an offer
 *
 * A note that begins with "AWN1" lacks the second line. Its run is settled, and its worker is
 * stopped.
 */
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/executor/spec.h"
#include "agent/executor/workers/uv_workers_internal.h"
#include "common/cur.h"
#include "common/mem.h"
#include "common/sys/sys.h"

static const char magic[4] = { 'A', 'W', 'N', '2' };
static const char old_magic[4] = { 'A', 'W', 'N', '1' };
enum { HEAD = sizeof magic + 8 + 4 + sizeof(struct ulid) + 4 + 8 };

struct head {
    bool is_old;
    uint64_t init_us; /* 0: the worker is still starting */
    uint32_t runs;
    struct ulid run; /* all zero: the worker has no run */
    uint32_t attempt;
    int64_t handed_us;
};

static void head_write(const struct executor_worker *w, struct buf *out)
{
    const struct invocation *v = invocation_of(w);
    const struct ulid run = v != NULL ? v->id : (struct ulid){ { 0 } };

    (void)buf_add(out, magic, sizeof magic);
    (void)buf_add_le64(out, w->facts.init_us);
    (void)buf_add_le32(out, w->rules.runs);
    (void)buf_add(out, run.b, sizeof run.b);
    (void)buf_add_le32(out, v != NULL ? v->number : 0);
    (void)buf_add_le64(out, v != NULL ? (uint64_t)v->result.started_wall_us : 0);
}

static bool head_read(struct cur *c, struct head *ret)
{
    const struct str begin = cur_bytes(c, sizeof magic);

    ret->is_old = str_eq(begin, (struct str){ old_magic, sizeof old_magic });
    ret->init_us = cur_le64(c);
    ret->runs = cur_le32(c);
    cur_copy(c, ret->run.b, sizeof ret->run.b);
    ret->attempt = cur_le32(c);
    ret->handed_us = (int64_t)cur_le64(c);
    return (ret->is_old || str_eq(begin, (struct str){ magic, sizeof magic })) && cur_ok(c);
}

static int note_open(const struct executor_worker *w, int flags)
{
    return openat(w->pool->node->dirs.workers, ULID_TEXT(w->facts.id),
                  O_RDWR | O_NOFOLLOW | O_CLOEXEC | flags, 0600);
}

/* Creates the worker's note file, from which the next agent process resumes it. If that fails the
 * worker still works, but does not survive a restart of the agent. */
void executor_note_write(struct executor_worker *w)
{
    AUTO_BUF struct buf offer = BUF_INIT(PEER_MSG_MAX);
    AUTO_BUF struct buf note = BUF_INIT(2 * PEER_MSG_MAX);
    const uint8_t no_extensions[SANDBOX_EXTENSIONS_MAX] = { 0 };
    struct run run = w->pool->run;

    run.state = RUN_QUEUED;
    run.reason = RUN_REASON_NONE;
    run.limits = w->limits;
    peer_write_run_offer(&offer, &run, w->pool->doc->job, (struct str){ NULL, 0 });
    head_write(w, &note);
    (void)buf_add(&note, no_extensions, sizeof no_extensions);
    (void)buf_add(&note, w->function.region, sizeof w->function.region);
    (void)buf_add(&note, w->function.handler, sizeof w->function.handler);
    (void)buf_add_le64(&note, w->pool->secrets);
    (void)buf_addstr(&note, buf_str(&offer));
    w->note = note_open(w, O_CREAT | O_TRUNC);
    if (w->note >= 0 && (buf_error(&offer) != 0 || buf_error(&note) != 0 ||
                         sys_write_full(w->note, note.data, note.len) != 0)) {
        executor_note_remove(w);
    }
}

void executor_note_update(const struct executor_worker *w)
{
    AUTO_BUF struct buf head = BUF_INIT(HEAD);

    head_write(w, &head);
    if (w->note >= 0 && buf_error(&head) == 0) {
        (void)sys_pwrite_full(w->note, head.data, head.len, 0);
    }
}

void executor_note_extensions(const struct executor_worker *w)
{
    uint8_t saved[SANDBOX_EXTENSIONS_MAX];

    lambda_extensions_save(w, saved);
    if (w->note >= 0) {
        (void)sys_pwrite_full(w->note, saved, sizeof saved, HEAD);
    }
}

void executor_note_remove(struct executor_worker *w)
{
    files_remove(w->pool->node->dirs.workers, ULID_TEXT(w->facts.id));
    w->note = fd_close(w->note);
}

/* ---- recovery after a restart ---- */

static void recovered_add(struct node *n, struct ulid id, uint32_t attempt)
{
    const struct executor_recovered r = { id, attempt };

    if (attempt != 0) {
        INSIST(buf_add(&workers_of(n)->recovered, &r, sizeof r) == 0);
    }
}

static void load_one(void *arg, const char *name, struct str text)
{
    struct node *n = arg;
    char dir[SANDBOX_DIR_CAP] = "";
    AUTO_BUF struct buf devices = BUF_INIT(SANDBOX_DEVICES_MAX);
    struct peer_offer o;
    struct head head;
    struct ulid id;
    struct cur c;
    uint8_t extensions[SANDBOX_EXTENSIONS_MAX] = { 0 };
    struct invoke_function function = { .region = "" };

    cur_init(&c, text.p, text.n);
    const bool whole = head_read(&c, &head);
    if (whole) {
        recovered_add(n, head.run, head.attempt);
    }
    cur_copy(&c, extensions, sizeof extensions);
    cur_copy(&c, function.region, sizeof function.region);
    cur_copy(&c, function.handler, sizeof function.handler);
    function.region[sizeof function.region - 1] = '\0';
    function.handler[sizeof function.handler - 1] = '\0';
    const uint64_t secrets = cur_le64(&c);
    if (!whole || head.is_old || ulid_parse(str_of(name), &id) != 0 ||
        peer_parse_run_offer(cur_bytes(&c, cur_left(&c)), &o, NULL) != 0) {
        files_remove(n->dirs.workers, name);
        return;
    }
    struct doc *doc = doc_new(TAKE(o.job));
    executor_devices_read(n, id, 1, &devices);
    struct executor_worker *w =
        executor_worker_new(executor_pool_of(n, &o.run, doc, secrets, buf_str(&devices)), id);
    w->asked = w->inherited = true;
    w->function = function;
    lambda_extensions_load(w, extensions);
    w->note = note_open(w, 0);
    w->facts.init_us = head.init_us;
    w->facts.runs = head.runs;
    sandbox_dir_name(id, 1, dir);
    (void)buf_add(&n->executor->unfinished, dir, sizeof dir);
    doc_unref(doc);
    peer_free_run_offer(&o);
}

int executor_workers_load(struct node *n)
{
    return files_each(n->dirs.workers, load_one, n);
}

void executor_note_resume(struct executor_worker *w)
{
    struct node *n = w->pool->node;
    uint8_t bytes[HEAD];
    struct head head;
    struct cur c;

    cur_init(&c, bytes, sys_pread_full(w->note, bytes, sizeof bytes, 0) == HEAD ? HEAD : 0);
    if (!head_read(&c, &head) || head.init_us == 0) {
        return;
    }
    /* Only a Lambda worker's run can continue: its client reconnects to the new server, whereas an
     * HTTP worker's response has lost its connection. */
    const bool busy = !ulid_is_zero(head.run);
    struct attempt *a = busy && w->facts.speaks == JOB_SPEAKS_LAMBDA
                            ? attempt_of(n, head.run, head.attempt, true)
                            : NULL;
    const bool goes_on = a != NULL && a->stage == ATTEMPT_BACK;
    worker_resume(&w->rules, head.runs, goes_on ? 1 : 0, sys_mono_us());
    w->pool->rules.init_us = head.init_us;
    if (goes_on) {
        attempt_hold_reservation(a);
        attempt_hold_data(a, str_of(w->pool->devices));
        invocation_resume(invocation_new(a), w, head.handed_us);
    } else if (busy) {
        executor_worker_end(w, WORKER_LOST);
    }
}

/* ---- runs that workers had before the restart ---- */

void executor_workers_recovered(struct node *n, const struct run *run)
{
    uint32_t last = 0;
    char name[SANDBOX_DIR_CAP];

    if (run->state == RUN_RUNNING && run->start == RUN_START_WORKER &&
        base_is_self(n, str_of(run->node))) {
        last = run->attempt;
    }
    /* Look for the directories of later attempts too: the run's record may lag behind them. */
    for (uint32_t attempt = run->attempt; attempt <= RUN_ATTEMPT_MAX; attempt++) {
        sandbox_dir_name(run->id, attempt, name);
        if (faccessat(n->dirs.answers, name, F_OK, 0) == 0) {
            last = attempt;
        } else if (attempt > run->attempt) {
            break;
        }
    }
    recovered_add(n, run->id, last);
}

/* Ends a run from before the restart that no worker has any more: with its exit record if that was
 * written, otherwise as lost. Its resource use is not known. */
static void settle_run(struct node *n, struct executor_recovered r, bool was_handed)
{
    static const struct telemetry_totals unmeasured;
    struct sandbox_result end = {
        .reason = SANDBOX_LOST,
        .signal = SIGTERM,
        .text = "the agent was restarted, and the worker's answer did not arrive"
    };
    struct sandbox_output *o = NULL;
    struct run_worker worker = { .number = 0 };
    bool is_row = false;
    struct job_result result;

    if (bodies_open_output(&n->dirs, r.id, r.attempt, &o, NULL) == 0) {
        struct sandbox_output_stat stat;
        struct sandbox_result kept;
        /* After a power cut the exit record may exist without the whole output. */
        const bool ended = sandbox_output_result(o, &kept, NULL) == 0 &&
                           sandbox_output_stat(o, SANDBOX_STDOUT, &stat, NULL) == 0 &&
                           stat.readable == kept.stdout_kept;
        end = ended ? kept : end;
        was_handed = true;
        is_row = body_bytes(sandbox_output_part(o, SANDBOX_PART_STDOUT), NULL);
        sandbox_output_worker(o, &worker.id, &worker.number);
        sandbox_output_free(o);
    }
    struct attempt *a = was_handed ? attempt_of(n, r.id, r.attempt, true) : NULL;
    if (a != NULL && a->stage == ATTEMPT_BACK) {
        spec_result_of(&end, &unmeasured, &result);
        result.usage.measured = 0;
        result.usage.worker = worker;
        a->output_is_row = is_row;
        attempt_finish(a, &result);
    }
}

void executor_workers_adopted(struct node *n)
{
    struct executor_workers *all = workers_of(n);
    struct executor_recovered r;

    LIST_EACH_SAFE (pos, &all->live) {
        struct executor_worker *w = LIST_ITEM(pos, struct executor_worker, link);
        if (!w->started) { /* if its sandbox is reported later, it is stopped as unknown */
            worker_stop(&w->rules, WORKER_LOST);
            executor_worker_gone(w, "");
        }
    }
    for (size_t at = 0; at < all->recovered.len; at += sizeof r) {
        memcpy(&r, all->recovered.data + at, sizeof r);
        settle_run(n, r, true);
    }
    buf_release(&all->recovered);
    /* End remote attempts that have output. The others never reached a worker, and start
     * normally. */
    LIST_EACH_SAFE (pos, &n->executor->attempts) {
        const struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (a->stage == ATTEMPT_BACK && !attempt_is_own(a) &&
            a->doc->job->worker.speaks != JOB_NO_WORKER) {
            settle_run(n, (struct executor_recovered){ a->run.id, a->run.attempt }, false);
        }
    }
}
