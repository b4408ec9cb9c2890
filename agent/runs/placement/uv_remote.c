/*
 * This node's runs that have an attempt on a peer: offers, the peer's reports, and lost peers.
 *
 *   offered ─ taken ─────────> held ─ started, ended ─> the end is durable: the peer may forget it
 *      │                         ├─ the peer is gone, or does not know the attempt: lost
 *      ├─ refused ─> next peer   └─ cancelled: the cancel is repeated until the attempt ends
 *      └─ no response ─> lost; a peer that took the attempt after all gets "stale" when it reports
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/base/uv_feed.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    OFFER_MS = 3000, /* timeout of an offer */
    CANCEL_MS = 3000,
    CHECK_ANSWER_MS = 3000,
    CHECK_MS = 5000,    /* interval for asking peers whether they still have their attempts */
    MISSING_MS = 30000, /* attempts on a peer that is not a live member for this long are lost */
};

struct runs_remote *runs_find_remote_attempt(const struct node *n, struct ulid id)
{
    return map_get(&n->runs->remotes.by_run, ulid_key(&id));
}

static void unlink_remote_attempt(void *arg)
{
    struct runs_remote *r = arg;

    (void)map_remove(&r->node->runs->remotes.by_run, ulid_key(&r->id));
    list_remove(&r->link);
}

static struct runs_remote *create_remote_attempt(struct node *n, const struct run *run,
                                                 const char *peer)
{
    struct runs_remote *r = scope_open(&n->scope, sizeof(*r), NULL);

    *r = (struct runs_remote){
        .node = n,
        .id = run->id,
        .epoch = run->epoch,
        .attempt = run->attempt,
        .heard_ms = loop_now_ms(n->loop),
        .memory_bytes = capacity_reserve_of(&run->limits),
        .cores_milli = run->limits.cores_milli,
    };
    (void)str_copy(r->peer, sizeof(r->peer), str_of(peer));
    list_push_back(&n->runs->remotes.list, &r->link);
    scope_hook_add(scope_of(r), &r->unlink, unlink_remote_attempt, r);
    INSIST(map_add(&n->runs->remotes.by_run, ulid_key(&r->id), r) == 0);
    return r;
}

static void free_remote_attempt(struct runs_remote *r)
{
    (void)scope_end(scope_of(r));
}

static struct runs_remote *find_matching_attempt(struct node *n, struct str peer, struct ulid id,
                                                 uint32_t epoch, uint32_t attempt)
{
    struct runs_remote *r = runs_find_remote_attempt(n, id);

    return r != NULL && r->epoch == epoch && r->attempt == attempt && str_eqs(peer, r->peer) ? r
                                                                                             : NULL;
}

/* Like find_matching_attempt(), for a report, which may have been sent before a reclaim. */
static struct runs_remote *find_attempt_of_report(struct node *n, struct str peer,
                                                  const struct run *run)
{
    const struct runs_remote *r = runs_find_remote_attempt(n, run->id);
    const bool is_former = r != NULL && r->former_epoch == run->epoch;

    return find_matching_attempt(n, peer, run->id, is_former ? r->epoch : run->epoch, run->attempt);
}

bool runs_is_attempt_on_other_node(struct node *n, struct ulid id, uint32_t attempt,
                                   char dst[RUN_NODE_CAP])
{
    const struct runs_remote *r = runs_find_remote_attempt(n, id);

    if (r == NULL || r->state != REMOTE_TAKEN || (attempt != 0 && r->attempt != attempt)) {
        return false;
    }
    return str_copy(dst, RUN_NODE_CAP, str_of(r->peer)) == 0;
}

/* ---- cancelling ---- */

static void give_up_attempt(struct runs_remote *r, const char *why, uint64_t silent_ms);

struct recall {
    struct node *node;
    struct peer_about about;
    char peer[RUN_NODE_CAP];
};

static void on_cancel_response(void *arg, const struct peer_call_end *end)
{
    struct recall c = *(struct recall *)arg;
    struct peer_answer a;

    (void)scope_end(scope_of(arg));
    if (end->rc != 0 || peer_answer_parse(end->text, &a, NULL) != 0 ||
        a.says != PEER_SAYS_UNKNOWN) {
        return; /* the peer will report the end, or the cancel is repeated */
    }
    struct runs_remote *r =
        find_matching_attempt(c.node, str_of(c.peer), c.about.id, c.about.epoch, c.about.attempt);
    if (r != NULL && r->state == REMOTE_TAKEN && !r->ending) {
        give_up_attempt(r, "the node that ran the attempt has no record of it any more", 0);
    }
}

static void send_cancel(struct node *n, const char *peer, struct ulid id, uint32_t epoch,
                        uint32_t attempt)
{
    AUTO_BUF struct buf body = BUF_INIT(4096);
    struct recall *c = scope_open(&n->scope, sizeof(*c), NULL);

    c->node = n;
    c->about = (struct peer_about){ .id = id, .epoch = epoch, .attempt = attempt };
    (void)str_copy(c->peer, sizeof(c->peer), str_of(peer));
    peer_write_attempt_list(&body, &c->about, 1);
    peer_post(n, scope_of(c), peer, "/v1/peer/cancel", &body, CANCEL_MS, on_cancel_response, c);
}

bool runs_stop_remote_attempt(struct node *n, struct ulid id, uint32_t attempt)
{
    struct runs_remote *r = runs_find_remote_attempt(n, id);

    if (r == NULL || r->attempt != attempt) {
        return false;
    }
    r->stop = true;
    if (r->state == REMOTE_TAKEN && !r->ending && !r->is_adopting) {
        send_cancel(n, r->peer, r->id, r->epoch, r->attempt);
    }
    return true;
}

/* ---- ends ---- */

/* Reports the attempt's end to the queue, and frees r. */
static void finish_remote_attempt(struct runs_remote *r, const struct job_result *result)
{
    struct node *n = r->node;
    char peer[RUN_NODE_CAP];
    struct job_event ev = { .type = JOB_EV_ENDED,
                            .id = r->id,
                            .attempt = r->attempt,
                            .node = peer,
                            .elsewhere = true,
                            .result = result };

    memcpy(peer, r->peer, sizeof(peer));
    free_remote_attempt(r);
    runs_process_job_event(n, &ev);
}

/* Ends an attempt as lost. Its program may still be running, even if the peer does not know the
 * attempt as ours: the peer may be stopping it for a former owner. The peer's lease began silent_ms
 * ago. */
static void give_up_attempt(struct runs_remote *r, const char *why, uint64_t silent_ms)
{
    struct run run;
    char detail[ERR_TEXT_MAX];
    const struct job_result lost = {
        .reason = RUN_REASON_NODE_LOST,
        .exit_code = -1,
        .uncharged = !r->started,
        .is_start_unknown = true,
        .detail = detail,
    };

    if (job_core_run(get_run_queue(r->node), r->id, &run) && run.attempt == r->attempt) {
        runs_add_replaced_attempt(r->node, &run, r->peer, silent_ms);
    }
    (void)snprintf(detail, sizeof(detail), "%s: %s", r->peer, why);
    log_warn("run %s, attempt %u: %s", ULID_TEXT(r->id), r->attempt, detail);
    finish_remote_attempt(r, &lost);
}

/* ---- offers ---- */

/* `a` is the peer's response, or NULL if none has come. */
static void handle_offer_accepted(struct runs_remote *r, const struct peer_answer *a)
{
    struct node *n = r->node;
    struct runs_event ev = { .type = RUNS_EV_OFFERED,
                             .job = { .id = r->id, .attempt = r->attempt },
                             .peer = { .name = r->peer },
                             .request = { .memory_bytes = r->memory_bytes,
                                          .cores_milli = r->cores_milli },
                             .offered = RUNS_OFFER_ACCEPTED };

    if (a != NULL) {
        ev.peer = runs_describe_answered_load(r->peer, a);
    }
    r->offer = peer_ignore_answer(r->offer);
    r->state = REMOTE_TAKEN;
    r->heard_ms = loop_now_ms(n->loop);
    runs_end_placement(TAKE(r->placing));
    if (runs_process_event(n, &ev).recall) {
        send_cancel(n, r->peer, r->id, r->epoch, r->attempt);
        free_remote_attempt(r);
    }
}

static void handle_offer_refused(struct runs_remote *r, const struct peer_answer *a)
{
    struct node *n = r->node;
    struct runs_placing *p = r->placing;
    struct runs_event ev = { .type = RUNS_EV_OFFERED,
                             .job = { .id = r->id, .attempt = r->attempt },
                             .peer = { .name = r->peer },
                             .request = { .memory_bytes = r->memory_bytes,
                                          .cores_milli = r->cores_milli,
                                          .turn = r->turn },
                             .offered = a != NULL ? RUNS_OFFER_REFUSED : RUNS_OFFER_UNREACHED };

    if (a != NULL) {
        ev.peer = runs_describe_answered_load(r->peer, a);
    }
    (void)runs_process_event(n, &ev);
    free_remote_attempt(r);
    runs_retry_placement(p);
}

/* Handles an offer that got no response. The peer may have accepted it, so this attempt is given
 * up, and the next offer has a new attempt number. */
static void handle_offer_unanswered(struct runs_remote *r, const char *why)
{
    struct node *n = r->node;
    struct ulid id = r->id;
    char peer[RUN_NODE_CAP];
    struct runs_event slow = { .type = RUNS_EV_OFFERED,
                               .job = { .id = r->id, .attempt = r->attempt },
                               .peer = { .name = peer },
                               .request = { .cores_milli = r->cores_milli },
                               .offered = RUNS_OFFER_UNREACHED };

    (void)str_copy(peer, sizeof(peer), str_of(r->peer));
    send_cancel(n, peer, r->id, r->epoch, r->attempt);
    handle_offer_accepted(r, NULL);
    (void)runs_process_event(n, &slow); /* prefer other peers for a while */
    r = runs_find_remote_attempt(n, id);
    if (r != NULL) {
        give_up_attempt(r, why, 0);
    }
}

static void on_offer_response(void *arg, const struct peer_call_end *end)
{
    struct runs_remote *r = arg;
    struct peer_answer a;
    struct err e = { .code = 0 };

    r->offer = NULL;
    if (end->rc != 0 && end->never) {
        handle_offer_refused(r, NULL);
    } else if (end->rc != 0) {
        handle_offer_unanswered(r, end->why);
    } else if (peer_answer_parse(end->text, &a, &e) != 0) {
        handle_offer_unanswered(r, err_text(&e));
    } else if (a.says == PEER_SAYS_TAKEN) {
        handle_offer_accepted(r, &a);
    } else {
        handle_offer_refused(r, &a);
    }
}

void runs_offer_run_to_peer(struct node *n, struct runs_placing *p, const struct run *run,
                            const struct job *job, struct str payload,
                            const struct runs_outcome *to)
{
    const char *peer = to->offer;
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
    struct runs_remote *old = runs_find_remote_attempt(n, run->id);

    if (old != NULL) {
        /* the entry is left over from an earlier attempt, so no offer is open */
        INSIST(old->placing == NULL);
        free_remote_attempt(old);
    }
    _Static_assert((int)JOB_BODY_MAX <= PEER_MSG_PAYLOAD_MAX, "a row fits into an offer");
    /* The peer links or downloads a large payload itself. */
    const struct runs_replication *c = runs_replication_find(n, run->id);
    peer_write_placed_offer(&body, run, job, payload, c != NULL ? c->linked : NULL, &to->turn);
    struct runs_remote *r = create_remote_attempt(n, run, peer);
    r->placing = p;
    r->turn = to->turn;
    r->state = REMOTE_OFFERED;
    r->offer =
        peer_post(n, scope_of(r), peer, "/v1/peer/offer", &body, OFFER_MS, on_offer_response, r);
}

/* ---- what executors report ---- */

/* The error text with which a leaving node refuses an executor's report, instead of responding
 * PEER_SAYS_STALE. On that response the executor would abandon its attempt, perhaps before the
 * run's next owner has asked for it. */
static const char handed_over[] = "this node is handing its runs over";

struct unmatched_report {
    struct query *query;
    uint32_t epoch, attempt, executor;
};

static void on_untracked_run_read(void *arg, int status, const struct run *run, bool own)
{
    const struct unmatched_report *x = arg;

    if (status == 0 && !own && run->epoch > x->epoch && run->attempt == x->attempt &&
        (run->state == RUN_PREPARING || run->state == RUN_RUNNING) &&
        cluster_hash_node_name(str_of(run->node)) == x->executor) {
        CODE_PROBE(failover_report_to_former_owner);
        query_refuse(x->query, ANSWER_STARTING, "another node owns this run now");
    } else {
        executor_say(x->query, PEER_SAYS_STALE);
    }
}

/* Responds to a report on an attempt that this node does not track. If a successor has taken the
 * attempt over, the executor must keep the attempt until that successor asks for it. */
static void answer_untracked_attempt_report(struct query *q, struct str from, const struct run *run)
{
    struct unmatched_report *x = scope_alloc(scope_of(q), sizeof *x, NULL);
    struct run now;

    /* This node has lost the placement in a crash, and could not restore it. It counts the start
     * too, because the executor forgets the start when it restarts. */
    if (run->started_us != 0 && job_core_run(get_run_queue(q->node), run->id, &now) &&
        now.state == RUN_QUEUED && now.attempt == run->attempt) {
        runs_lease_record_start(q->node, &now);
        runs_lease_prepare_attempt_restart(q->node, &now);
    }
    *x = (struct unmatched_report){ q, run->epoch, run->attempt, cluster_hash_node_name(from) };
    job_store_get_known(q->node->store, scope_of(q), run->id, on_untracked_run_read, x);
}

void runs_restore_placement(struct node *n, struct str peer, const struct peer_about *about)
{
    char name[RUN_NODE_CAP];
    struct job_event ev = {
        .type = JOB_EV_FOUND, .id = about->id, .attempt = about->attempt, .node = name
    };
    struct run run;

    /* A node that is leaving the cluster restores nothing: it may have handed the run over as
     * queued, and the new owner will then start this attempt itself. */
    if (n->replicas->leave != NULL || runs_find_remote_attempt(n, about->id) != NULL ||
        !job_core_run(get_run_queue(n), about->id, &run) ||
        str_copy(name, sizeof name, peer) != 0) {
        return;
    }
    const struct ownership_facts facts = {
        .owner = OWNERSHIP_OWNER_SELF,
        .stage = ownership_get_stage(&run),
        .answers.has_attempt = run.epoch == about->epoch && run.attempt == about->attempt,
    };
    if (ownership_decide_run(&facts) != OWNERSHIP_ATTACH) {
        return;
    }
    runs_process_job_event(n, &ev);
    if (job_core_run(get_run_queue(n), about->id, &run) && run.state == RUN_PREPARING) {
        CODE_PROBE(restart_placement_restored);
        runs_recover_remote_attempt(n, &run);
    }
}

/* Finds the entry for a peer's report. A report on an attempt whose offer is still open means that
 * the peer has accepted it. */
static struct runs_remote *find_reported_attempt(struct node *n, struct str from,
                                                 const struct run *run)
{
    const struct peer_about about = { run->id, run->epoch, run->attempt, .known = true };

    runs_restore_placement(n, from, &about);
    struct runs_remote *r = find_attempt_of_report(n, from, run);
    if (r != NULL && r->state == REMOTE_OFFERED) {
        handle_offer_accepted(r, NULL);
        r = find_attempt_of_report(n, from, run);
    }
    if (r != NULL && r->epoch == run->epoch) {
        r->heard_ms = loop_now_ms(n->loop);
        r->is_adopting = false;
    }
    if (r != NULL && run->started_us != 0) {
        member_note_attempt(n, from);
    }
    return r;
}

static void on_only_start_recorded(void *arg, bool may_begin)
{
    const struct query *q = arg;

    if (may_begin && !fitness_is_in_second_half(q->node)) {
        executor_say(arg, PEER_SAYS_KEPT);
    } else {
        query_refuse(arg, ANSWER_STARTING, "the attempt's start could not be recorded");
    }
}

/* A report with a launch_boot comes before the start, and asks whether the program may start. */
void runs_serve_start_report(struct node *n, struct query *q, struct str from, struct str body)
{
    struct peer_report report;
    struct err e = { .code = 0 };

    if (peer_parse_attempt_report(body, &report, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    struct runs_remote *r = find_reported_attempt(n, from, &report.run);
    if (r != NULL && report.run.launch_boot != 0) {
        runs_record_only_start(n, scope_of(q), &report.run, on_only_start_recorded, q);
        peer_free_attempt_report(&report);
        return;
    }
    struct job_event ev = { .type = JOB_EV_STARTED,
                            .id = report.run.id,
                            .attempt = report.run.attempt,
                            .node = r != NULL ? r->peer : "",
                            .elsewhere = true,
                            .start = (enum run_start)report.run.start,
                            .started_us = report.run.started_us };
    if (r != NULL && !r->ending) {
        const bool is_news = report.run.progress.at_us != r->progress.at_us;
        struct run now;
        r->progress = report.run.progress;
        r->started = true;
        runs_process_job_event(n, &ev);
        if (is_news && job_core_run(get_run_queue(n), ev.id, &now)) {
            now.progress = report.run.progress;
            feed_progress(n, &now);
        }
    }
    if (r != NULL) {
        executor_say(q, PEER_SAYS_KEPT);
    } else if (n->replicas->leave != NULL) {
        query_refuse(q, ANSWER_STARTING, "%s", handed_over);
    } else {
        answer_untracked_attempt_report(q, from, &report.run);
    }
    peer_free_attempt_report(&report);
}

/* The state for storing a peer's report that an attempt has ended. The output is staged in the
 * store or written by a pool thread, and then the queue is notified. */
struct end_job {
    struct node_dirs dirs;
    struct peer_report report;
    char dir[SANDBOX_DIR_CAP];
    int rc;
};

struct end_write {
    struct query *query;
    char peer[RUN_NODE_CAP];
    struct end_job *job;
};

static void free_end_report(void *p)
{
    peer_free_attempt_report(&((struct end_job *)p)->report);
}

static void write_output_in_thread(void *p)
{
    struct end_job *x = p;

    x->rc = files_output_write(x->dirs.outputs, x->dir, x->report.files);
    if (x->rc == 0 && x->report.run.files_bytes != 0) {
        /* The result files were uploaded before this report; make their renames durable. */
        x->rc = files_output_settle(x->dirs.outputs, x->dir);
    }
}

/* Hands a small output to the store, which writes it with the run's record. Returns false if the
 * output has to be written as files, for example because some files were uploaded ahead of the
 * report. */
static bool stage_output_in_store(struct node *n, const struct end_job *x)
{
    AUTO_BUF struct buf row = BUF_INIT(SANDBOX_ROW_MAX);
    const struct run *run = &x->report.run;
    const struct job_body_key key = { run->id, JOB_BODY_OUTPUT, run->attempt };
    struct str parts[SANDBOX_PARTS];
    size_t bytes = 0;

    if (run->files_bytes != 0 || !bodies_output_is_small(run->output_bytes, run->log_bytes) ||
        faccessat(n->dirs.outputs, x->dir, F_OK, 0) == 0) {
        return false;
    }
    for (size_t i = 0; i < SANDBOX_PARTS; i++) {
        parts[i] = (struct str){ x->report.files[i].p, x->report.files[i].n };
        bytes += parts[i].n;
    }
    return bytes == 0 || (sandbox_row_encode(parts, &row) == 0 &&
                          job_store_stage_body(n->store, key, buf_str(&row), false) == 0);
}

static void on_record_durable(void *arg, int status)
{
    struct query *q = arg;

    if (status == 0 || status == -ESTALE || status == -ENOENT) {
        executor_say(q, PEER_SAYS_KEPT);
    } else {
        query_refuse(q, ANSWER_STARTING, "the attempt's result could not be stored: %s",
                     err_name(status));
    }
}

/* An executor's report that waits until the run's end is durable. */
struct end_wait {
    struct list link;
    struct scope_hook unlink;
    struct query *query;
};

static void unlink_waiting_end_report(void *arg)
{
    list_remove(&((struct end_wait *)arg)->link);
}

/* Responds "kept" to the executor once the attempt's end is durable. */
static void answer_when_durable(struct node *n, struct query *q, struct ulid id)
{
    struct run now;

    if (!job_core_run(get_run_queue(n), id, &now)) {
        executor_say(q, PEER_SAYS_KEPT); /* the run has already ended durably */
    } else if (run_is_ended(&now)) {
        struct end_wait *w = scope_alloc(scope_of(q), sizeof *w, NULL);
        q->id = id;
        w->query = q;
        list_push_back(&n->runs->remotes.end_waits, &w->link);
        scope_hook_add(scope_of(q), &w->unlink, unlink_waiting_end_report, w);
    } else {
        /* The run is queued again. That change went to the store earlier, so write the record once
         * more: when this write is durable, the earlier one is too. */
        job_store_put_run(n->store, scope_of(q), &now, NULL, on_record_durable, q);
    }
}

static void answer_waiting_reports(struct node *n, struct ulid id, bool kept)
{
    LIST_EACH_SAFE (pos, &n->runs->remotes.end_waits) {
        struct query *q = LIST_ITEM(pos, struct end_wait, link)->query;
        if (!ulid_eq(q->id, id)) {
            continue;
        }
        list_remove(pos);
        if (kept) {
            executor_say(q, PEER_SAYS_KEPT);
        } else {
            query_refuse(q, ANSWER_STARTING, "another node owns this run now");
        }
    }
}

void runs_remote_on_run_ended(struct node *n, const struct run *run)
{
    answer_waiting_reports(n, run->id, true);
}

static void on_output_written(void *arg)
{
    const struct end_write *x = arg;
    struct node *n = x->query->node;
    const struct run *run = &x->job->report.run;
    const int rc = x->job->rc;
    struct runs_remote *r = find_attempt_of_report(n, str_of(x->peer), run);
    struct job_result result;

    if (r != NULL) {
        r->ending = false;
    }
    if (rc != 0) {
        query_refuse(x->query, rc == -ENOSPC ? ANSWER_DISK_FULL : ANSWER_INTERNAL,
                     "the run's files could not be stored: %s", err_name(rc));
    } else if (r == NULL) {
        answer_untracked_attempt_report(x->query, str_of(x->peer), run);
    } else {
        struct ulid id = run->id;
        const struct bytes *samples = &x->job->report.samples;
        if (samples->p != NULL) {
            executor_samples_put(n, id, run->attempt, (struct str){ samples->p, samples->n });
        }
        peer_convert_report_to_result(&x->job->report, &result);
        if (result.reason == RUN_REASON_CANCELLED && !r->stop) {
            /* An earlier owner got no response to its offer, took the attempt for lost and
             * cancelled it. No user has cancelled the run, so the attempt counts as lost. */
            result.reason = RUN_REASON_NODE_LOST;
            result.uncharged = true;
        }
        finish_remote_attempt(r, &result);
        answer_when_durable(n, x->query, id);
    }
}

void runs_serve_end_report(struct node *n, struct query *q, struct str from, struct str body)
{
    struct peer_report report;
    struct err e = { .code = 0 };

    if (peer_parse_attempt_report(body, &report, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    struct end_job *job = scope_alloc(scope_of(q), sizeof(*job), free_end_report);
    job->report = report;
    const struct run *run = &job->report.run;
    struct runs_remote *r = run_is_ended(run) ? find_reported_attempt(n, from, run) : NULL;
    if (n->replicas->leave != NULL && (r != NULL ? r->held : !runs_is_in_local_queue(n, run->id))) {
        query_refuse(q, ANSWER_STARTING, "%s", handed_over);
        return;
    }
    if (r == NULL || r->ending) {
        struct run now;
        if (r != NULL) {
            query_refuse(q, ANSWER_STARTING,
                         "the attempt's result is still being stored; try again");
        } else if (job_core_run(get_run_queue(n), run->id, &now) && run_is_ended(&now) &&
                   now.epoch == run->epoch && now.attempt == run->attempt) {
            /* a repeated report of an end that is not durable yet, as when the disk is full */
            answer_when_durable(n, q, run->id);
        } else {
            answer_untracked_attempt_report(q, from, run);
        }
        return;
    }
    r->ending = true;
    struct end_write *x = scope_alloc(scope_of(q), sizeof(*x), NULL);
    *x = (struct end_write){ .query = q, .job = job };
    memcpy(x->peer, r->peer, sizeof(x->peer));
    job->dirs = n->dirs;
    sandbox_dir_name(run->id, run->attempt, job->dir);
    if (stage_output_in_store(n, job)) {
        on_output_written(x);
    } else {
        SCOPE_WORK(&x->job, write_output_in_thread, on_output_written, x);
    }
}

/* ---- after a restart, and when peers go ---- */

void runs_recover_remote_attempt(struct node *n, const struct run *run)
{
    struct job_event ev = { .type = JOB_EV_HELD, .id = run->id, .attempt = run->attempt };
    bool there = run->state == RUN_PREPARING || run->state == RUN_RUNNING;

    if (!there || run->node[0] == '\0' || base_is_self(n, str_of(run->node))) {
        return;
    }
    struct runs_remote *r = create_remote_attempt(n, run, run->node);
    r->state = REMOTE_TAKEN;
    r->started = run->state == RUN_RUNNING;
    r->stop = run->cancel_asked != 0;
    r->heard_ms = 0;
    runs_process_job_event(n, &ev);
}

void runs_adopt_remote_attempt(struct node *n, const struct run *run)
{
    if (runs_find_remote_attempt(n, run->id) == NULL) {
        struct runs_remote *r = create_remote_attempt(n, run, run->node);
        r->state = REMOTE_TAKEN;
        r->started = run->state == RUN_RUNNING;
        r->stop = run->cancel_asked != 0;
        r->heard_ms = 0;
        r->is_adopting = true;
        n->runs->remotes.check_ms = 0;
    }
}

void runs_renew_remote_attempt_epoch(struct node *n, const struct run *run)
{
    struct runs_remote *r = runs_find_remote_attempt(n, run->id);

    if (r != NULL) {
        r->former_epoch = r->epoch;
        r->epoch = run->epoch;
        r->heard_ms = 0;
        r->is_adopting = true;
        n->runs->remotes.check_ms = 0;
    }
}

void runs_untrack_remote_attempt(struct node *n, struct ulid id)
{
    struct runs_remote *r = runs_find_remote_attempt(n, id);

    /* refuse pending end reports: the executor repeats them to the new owner once that asks */
    answer_waiting_reports(n, id, false);
    if (r != NULL) {
        free_remote_attempt(r);
    }
}

void runs_remote_on_peer_gone(struct node *n, const char *peer)
{
    LIST_EACH_SAFE (pos, &n->runs->remotes.list) {
        struct runs_remote *r = LIST_ITEM(pos, struct runs_remote, link);
        if (r->state == REMOTE_TAKEN && !r->ending && strcmp(r->peer, peer) == 0) {
            give_up_attempt(r, "the node is gone", 0);
        }
    }
}

struct check {
    struct node *node;
    char peer[RUN_NODE_CAP];
};

static void on_attempt_states_response(void *arg, const struct peer_call_end *end)
{
    struct check c = *(struct check *)arg;
    struct node *n = c.node;
    struct peer_about *v = mem_calloc(PEER_MSG_CHECK_MAX, sizeof(*v));
    size_t len = 0;

    (void)scope_end(scope_of(arg));
    if (end->rc != 0 ||
        peer_parse_attempt_list(end->text, v, PEER_MSG_CHECK_MAX, &len, NULL) != 0) {
        len = 0; /* the next check asks again */
    }
    for (size_t i = 0; i < len; i++) {
        struct runs_remote *r =
            find_matching_attempt(n, str_of(c.peer), v[i].id, v[i].epoch, v[i].attempt);
        if (r == NULL || r->state != REMOTE_TAKEN || r->ending || r->held) {
            continue;
        }
        r->heard_ms = loop_now_ms(n->loop);
        if (!v[i].known) {
            give_up_attempt(r, "the executing node has no record of the attempt any more", 0);
        } else if (r->is_adopting) {
            r->is_adopting = false;
            if (r->stop) {
                send_cancel(n, r->peer, r->id, r->epoch, r->attempt);
            }
        }
    }
    mem_free(v);
}

/* Asks one peer about those of its attempts that it has not mentioned for CHECK_MS. */
static void query_unreported_attempts(struct node *n, const char *peer)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
    struct peer_about *v = mem_calloc(PEER_MSG_CHECK_MAX, sizeof(*v));
    uint64_t now = loop_now_ms(n->loop);
    size_t len = 0;

    LIST_EACH (pos, &n->runs->remotes.list) {
        struct runs_remote *r = LIST_ITEM(pos, struct runs_remote, link);
        if (len < PEER_MSG_CHECK_MAX && r->state == REMOTE_TAKEN && !r->ending &&
            strcmp(r->peer, peer) == 0 && now - r->heard_ms >= CHECK_MS) {
            v[len++] = (struct peer_about){ r->id, r->epoch, r->attempt, .known = false };
            r->heard_ms = now; /* so that only one check is in flight */
        }
    }
    if (len != 0) {
        struct check *c = scope_open(&n->scope, sizeof(*c), NULL);
        c->node = n;
        (void)str_copy(c->peer, sizeof(c->peer), str_of(peer));
        peer_write_attempt_list(&body, v, len);
        peer_post(n, scope_of(c), peer, "/v1/peer/check", &body, CHECK_ANSWER_MS,
                  on_attempt_states_response, c);
    }
    mem_free(v);
}

void runs_check_remote_attempts(struct node *n)
{
    uint64_t now = loop_now_ms(n->loop);

    if (now < n->runs->remotes.check_ms) {
        return;
    }
    n->runs->remotes.check_ms = now + CHECK_MS;
    LIST_EACH_SAFE (pos, &n->runs->remotes.list) {
        struct runs_remote *r = LIST_ITEM(pos, struct runs_remote, link);
        const struct member *p = member_find(n, str_of(r->peer));
        if (r->state != REMOTE_TAKEN || r->ending) {
            continue;
        }
        if (p != NULL && p->alive && !p->is_cut_off) {
            r->missing_ms = 0;
            if (r->stop && !r->is_adopting) {
                send_cancel(n, r->peer, r->id, r->epoch, r->attempt);
            }
        } else if (r->missing_ms == 0 || fitness_may_be_cut_off(n)) {
            r->missing_ms = now;
        } else if (now - r->missing_ms >= MISSING_MS) {
            give_up_attempt(r, "the node is not in the cluster", now - r->missing_ms);
        }
    }
    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        if (p->alive) {
            query_unreported_attempts(n, p->name);
        }
    }
}
