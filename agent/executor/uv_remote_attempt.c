/*
 * Remote attempts: attempts that run here for runs that other nodes own.
 *
 *   offered ─ capacity? ─ note on disk ─> "taken" ─ payload ─ image ─ launcher ─> running ─> ended
 *                 └─ no: "busy"                                                                │
 *        note, files and directory are removed <─ the owner has stored the result durably <────┘
 *
 * A started attempt survives a restart of this process: its note file names its owner, and its
 * directory shows how far it got. It is never offered on to a third node, and only its owner lists
 * the run.
 */
#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/cluster/uv_roster.h"
#include "agent/executor/uv_executor_internal.h"
#include "agent/jobs/job_retry.h"
#include "agent/jobs/uv_store.h"
#include "agent/jobs/uv_store_health.h"
#include "agent/jobs/uv_store_tombstones.h"
#include "common/backoff.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    AGAIN_MS = 250,      /* delay before a retry */
    AGAIN_MAX_MS = 5000, /* how long a drain waits for owners to accept results */
    FAILOVER_MS = 25000, /* the same at a runner */
    SLOT_TRIES = 40,
    FETCH_TRIES = 5,
    REMOTE_ATTEMPTS_MAX = 65536, /* including ended ones whose result is not accepted yet */
};

static bool has_ended(const struct attempt *a)
{
    return a->stage >= ATTEMPT_ENDED;
}

static void due_in(struct attempt *a, uint64_t ms)
{
    a->due_ms = loop_now_ms(a->node->loop) + ms;
}

/* Returns the attempt that a message refers to, if the sender owns it under this epoch; else
 * NULL. */
static struct attempt *remote_attempt_match(struct node *n, struct str from,
                                            const struct peer_about *about)
{
    struct attempt *a = attempt_match(n, about->id, about->attempt);

    return a != NULL && str_eqs(from, a->owner) && a->run.epoch == about->epoch ? a : NULL;
}

bool executor_remote_attempt(struct node *n, struct ulid run, struct run *ret)
{
    const struct attempt *a = attempt_find(n, run);

    if (a == NULL || attempt_is_own(a)) {
        return false;
    }
    *ret = a->run;
    return true;
}

bool executor_has_remote_attempt(struct node *n, struct ulid run, uint32_t attempt)
{
    const struct attempt *a = attempt_match(n, run, attempt);

    return a != NULL && !attempt_is_own(a) && !a->stop;
}

void executor_say(struct query *q, enum peer_says says)
{
    struct peer_answer a = { .says = says };

    if (peer_has_answer_load(says)) {
        struct capacity_load load;
        capacity_load_of(q->node->executor->capacity, loop_now_ms(q->node->loop), &load);
        a.slots_free = load.slots_free;
        a.cpu = load.cpu;
        a.memory_free_bytes = load.memory_free_bytes;
        a.wait_us = load.wait_us;
        executor_workers_publish(q->node, &a.workers);
    }
    peer_answer_write(&q->text, &a);
    query_text(q);
}

/* ---- note files, which record each remote attempt on disk ---- */

/* Appends the content of the attempt's note, the file from which it is restored after a restart:
 * the owner's name and a newline, then the owner's offer, with the payload if that is small. */
static void note_write(const struct attempt *a, struct buf *out)
{
    AUTO_BUF struct buf offer = BUF_INIT(PEER_MSG_MAX);
    struct run run = a->run;
    struct str payload = { NULL, 0 };

    if (run.state != RUN_QUEUED) {
        run.state = RUN_QUEUED;
        run.reason = RUN_REASON_NONE;
    }
    if (job_starts_once(&run.policy) && run.launch_boot == 0) {
        run.launch_boot = a->node->executor->hello.boot_hash;
    }
    (void)body_bytes(&a->payload, &payload);
    peer_write_run_offer(&offer, &run, a->doc->job, payload);
    (void)buf_addf(out, "%s\n", a->owner);
    (void)buf_addstr(out, buf_str(&offer));
    INSIST(buf_error(&offer) == 0);
    INSIST(buf_error(out) == 0);
}

static void note_remove(const struct attempt *a)
{
    char name[SANDBOX_DIR_CAP];

    sandbox_dir_name(a->run.id, a->run.attempt, name);
    files_remove(a->node->dirs.remote_attempts, name);
}

/* ---- changes of owner ---- */

/* Transfers the attempt to `owner`, which has taken its run over. Returns false if there is no such
 * remote attempt, it was abandoned, or the epoch in `about` is not higher than the attempt's. */
static bool adopt(struct node *n, const struct peer_about *about, struct str owner)
{
    struct attempt *a = attempt_match(n, about->id, about->attempt);
    AUTO_BUF struct buf note = BUF_INIT(2 * PEER_MSG_MAX);
    char name[SANDBOX_DIR_CAP];

    if (a == NULL || attempt_is_own(a) || a->unwanted || a->run.epoch >= about->epoch ||
        owner.n >= sizeof a->owner) {
        return false;
    }
    (void)str_copy(a->owner, sizeof a->owner, owner);
    log_info("run %s, which executes on this node, is now owned by node '%s' (epoch %u)",
             ULID_TEXT(a->run.id), a->owner, about->epoch);
    a->run.epoch = about->epoch;
    a->reported = false;
    a->report.gathered = false; /* the new owner needs all files again */
    a->tries = 0;
    sandbox_dir_name(a->run.id, a->run.attempt, name);
    if (a->stage != ATTEMPT_NOTING) {
        note_write(a, &note);
        (void)files_write(n->dirs.remote_attempts, name, note.data, note.len);
    }
    const bool awaits_start = a->stage == ATTEMPT_PREPARING && a->call != NULL;
    a->call = peer_cancel(a->call);
    a->put = http_call_cancel(a->put);
    if (awaits_start) {
        report_before_only_start(a);
    } else if (a->stage == ATTEMPT_RUNNING || a->stage == ATTEMPT_ENDED) {
        a->due_ms = 1; /* report to the new owner at the next tick */
    }
    return true;
}

/* Turns a remote attempt into one of the local queue, because this node owns its run now. Returns
 * true if the attempt continues. One that has not reached the launcher yet is dropped instead, and
 * the queue starts it again. The attempt's note file is removed: the store has the run's record, so
 * a restart no longer needs that file. */
bool executor_take_over(struct node *n, const struct run *run)
{
    struct attempt *a = attempt_match(n, run->id, run->attempt);

    if (a == NULL || attempt_is_own(a) || a->unwanted) {
        return false;
    }
    if (a->stage < ATTEMPT_LAUNCHING) {
        remote_attempt_let_go(a);
        return false;
    }
    a->call = peer_cancel(a->call);
    a->put = http_call_cancel(a->put);
    note_remove(a);
    n->executor->remote_attempts--;
    n->executor->remote_attempts_live -= has_ended(a) ? 0 : 1;
    a->owner[0] = '\0';
    a->run.epoch = run->epoch;
    a->due_ms = 0;
    if (a->stage != ATTEMPT_LAUNCHING) {
        attempt_notify_queue(a); /* it is running, or has ended */
    }
    return true;
}

/* ---- ending an attempt ---- */

/* Frees the attempt and removes its files. Its note file, which records it for a restart, goes
 * before its directory: a note without a directory would report the attempt as never started. */
void remote_attempt_over(struct attempt *a)
{
    struct node *n = a->node;
    char id[ULID_TEXT_CAP];

    if (!has_ended(a)) {
        n->executor->remote_attempts_live--;
        attempt_release_reservation(a);
    }
    a->stage = ATTEMPT_OVER;
    a->due_ms = 0;
    if (a->working) {
        return; /* the pool job's completion calls this again */
    }
    note_remove(a);
    /* Keep the payload if the local queue owns the run now. */
    if (!n->executor->owner->has(n, a->run.id)) {
        files_remove(n->dirs.spool, ulid_format(a->run.id, id));
    }
    attempt_drop_output(a);
    if (!a->output_is_row) {
        executor_remove(n, a->run.id, a->run.attempt);
    }
    attempt_free(a);
}

void remote_attempt_ended(struct attempt *a, const struct job_result *res)
{
    struct run *r = &a->run;
    enum run_reason why = res->reason;

    if (has_ended(a)) {
        return;
    }
    if (why == RUN_REASON_CANCELLED && !a->stop) {
        why = RUN_REASON_NODE_LOST; /* this node stopped it for a drain */
        a->report.uncharged = true;
    }
    a->report.uncharged = a->report.uncharged || res->uncharged;
    job_run_end(r, why, res, sys_wall_us());
    /* Pass the job's retry delay on to the owner, which decides whether there is another
     * attempt. */
    r->retry_at_us =
        res->retry_after_ms != 0 ? r->ended_us + (int64_t)res->retry_after_ms * 1000 : 0;
    a->image = supply_reference_free(a->image);
    attempt_move(a, ATTEMPT_ENDED);
    a->node->executor->remote_attempts_live--;
    a->tries = 0;
    a->ended_ms = loop_now_ms(a->node->loop);
    attempt_release_reservation(a);
    watch_notify(a->node, r);
    if (a->unwanted) {
        remote_attempt_over(a);
    } else {
        a->node->executor->owner->remote_attempt_ended(a->node, r, a->owner);
        report_end(a);
    }
}

static void end_as(struct attempt *a, enum run_reason why, bool uncharged, const char *detail)
{
    const struct job_result res = {
        .reason = why, .exit_code = -1, .uncharged = uncharged, .detail = detail
    };

    remote_attempt_ended(a, &res);
}

void remote_attempt_not_started(struct attempt *a, enum run_reason reason, const char *why)
{
    char detail[ERR_TEXT_MAX];

    (void)snprintf(detail, sizeof detail, "%s", why);
    if (reason != RUN_REASON_NONE) {
        end_as(a, reason, attempt_is_uncharged(a, reason), detail);
    } else if (++a->tries < SLOT_TRIES) {
        attempt_move(a, ATTEMPT_WAITING);
        due_in(a, AGAIN_MS);
    } else {
        end_as(a, RUN_REASON_NODE_LOST, true,
               detail[0] != '\0' ? detail : "the node accepted the run, but then had no free slot");
    }
}

/* ---- starting ---- */

static void prepare(struct attempt *a)
{
    int64_t now_us = sys_wall_us();

    if (a->stop) {
        end_as(a, RUN_REASON_CANCELLED, false, "");
        return;
    }
    if (a->run.state == RUN_QUEUED) {
        run_move(&a->run, RUN_PLACED, now_us);
        run_move(&a->run, RUN_PREPARING, now_us);
    }
    attempt_prepare(a);
}

static void on_payload(void *arg, int rc, const char *why)
{
    struct attempt *a = arg;

    a->fetch = NULL;
    if (rc == 0) {
        a->tries = 0;
        prepare(a);
        return;
    }
    log_warn("cannot fetch the payload of run %s from node '%s': %s", ULID_TEXT(a->run.id),
             a->owner, why);
    if (rc == -ERANGE) {
        end_as(a, RUN_REASON_SANDBOX, false,
               "the payload is damaged on the run's owner node: it is too short");
        return;
    }
    if (++a->tries >= FETCH_TRIES) {
        end_as(a, RUN_REASON_NODE_LOST, true,
               "the payload could not be fetched from its owner node");
        return;
    }
    attempt_move(a, ATTEMPT_WAITING);
    due_in(a, backoff_get_pause_ms(a->tries + 1, AGAIN_MS, UINT64_MAX));
}

/* A power cut may have truncated the file. */
static bool has_whole_payload(const struct attempt *a, int dir, const char *id)
{
    struct stat st;

    return fstatat(dir, id, &st, AT_SYMLINK_NOFOLLOW) == 0 &&
           (uint64_t)st.st_size == a->run.payload_bytes;
}

/* Hard-links the payload from this node's replica of the run into the spool directory, which saves
 * fetching it. Returns false if there is no complete copy here. */
static bool link_copy(const struct attempt *a, const char *id)
{
    const struct node_dirs *dirs = &a->node->dirs;

    return has_whole_payload(a, dirs->copies, id) &&
           linkat(dirs->copies, id, dirs->spool, id, 0) == 0;
}

/* Fetches the payload if it is not here yet, and then prepares the image. */
static void go_on(struct attempt *a)
{
    struct node *n = a->node;
    char target[64];

    const char *id = ULID_TEXT(a->run.id);
    if (a->run.payload_bytes == 0 || body_exists(&a->payload) ||
        has_whole_payload(a, n->dirs.spool, id) || link_copy(a, id)) {
        prepare(a);
        return;
    }
    (void)snprintf(target, sizeof target, "/v1/peer/payload/%s", id);
    attempt_move(a, ATTEMPT_FETCHING);
    a->fetch = peer_fetch_start(n, scope_of(a), a->owner, target, n->dirs.spool, id,
                                a->run.payload_bytes, on_payload, a);
}

/* ---- offers ---- */

/* The pool job that writes the note file, which records an offered attempt on disk. */
struct note_job {
    int dir;
    char name[SANDBOX_DIR_CAP];
    struct buf note;
    int rc;
};

static void note_release(void *p)
{
    buf_release(&((struct note_job *)p)->note);
}

static void note_work(void *p)
{
    struct note_job *job = p;

    job->rc = files_write(job->dir, job->name, job->note.data, job->note.len);
}

/* Answers the offer once the attempt's note file is written, and goes on to start the attempt. If
 * the node closes before this is called, the next start finds the file. */
static void note_done(void *arg)
{
    struct attempt *a = arg;
    struct query *q = TAKE(a->asks);
    const int rc = a->noting->rc;

    a->working = false;
    a->noting = scope_free(a->noting);
    if (rc != 0 || a->unwanted || a->stage == ATTEMPT_OVER) {
        if (rc != 0) {
            log_warn("a run offered by node '%s' is refused: %s", a->owner, err_name(rc));
        }
        executor_say(q, PEER_SAYS_BUSY);
        remote_attempt_over(a);
        return;
    }
    executor_say(q, PEER_SAYS_TAKEN);
    go_on(a);
}

/* Creates an attempt from an offer. Ownership of o->job passes to the attempt. */
static struct attempt *remote_attempt_new(struct node *n, struct peer_offer *o, const char *owner,
                                          enum attempt_stage stage)
{
    struct doc *doc = doc_new(TAKE(o->job));

    struct attempt *a = attempt_new(n, &o->run, doc, owner, stage);
    attempt_set_payload(a, (struct str){ o->payload, o->payload_len });
    run_set_text(a->run.node, sizeof a->run.node, str_of(n->settings.node.name));
    return a;
}

static void take(struct node *n, struct query *q, struct peer_offer *o, const char *owner)
{
    struct attempt *a = remote_attempt_new(n, o, owner, ATTEMPT_NOTING);

    a->confirmed_ms = sys_boot_ms();
    a->noting = scope_alloc(scope_of(a), sizeof *a->noting, note_release);
    a->noting->dir = n->dirs.remote_attempts;
    sandbox_dir_name(a->run.id, a->run.attempt, a->noting->name);
    buf_init(&a->noting->note, 2 * PEER_MSG_MAX);
    note_write(a, &a->noting->note);
    a->asks = q;
    a->working = true;
    SCOPE_WORK(&a->noting, note_work, note_done, a);
}

bool executor_allows_network(const struct node *n, const struct run *r)
{
    return r->limits.network != RUN_NETWORK_HOST || n->settings.sandbox.allow_host_network;
}

static bool is_newer(const struct run *a, const struct run *b)
{
    return a->epoch != b->epoch ? a->epoch > b->epoch : a->attempt > b->attempt;
}

/* Call when another node than the attempt's owner wants the attempt stopped, because it has taken
 * the run over. That node may have been cut off. So if the owner is alive, the attempt goes on and
 * is reported to the owner, whose response stops it or not. Returns true in that case. */
static bool leave_stop_to_owner(struct attempt *a, struct str from)
{
    const struct member *owner = member_find(a->node, str_of(a->owner));

    if (a->stop || a->stage < ATTEMPT_RUNNING || str_eqs(from, a->owner) || owner == NULL ||
        !member_takes_requests(owner)) {
        return false;
    }
    CODE_PROBE(executor_leaves_stop_to_owner);
    if (a->stage == ATTEMPT_RUNNING) {
        a->reported = false;
        report_started(a);
    }
    return true;
}

/* Responds to an offer for a run that already has an attempt here. */
static void offered_again(struct attempt *a, struct query *q, const struct run *run,
                          const char *from)
{
    bool same = a->run.epoch == run->epoch && a->run.attempt == run->attempt &&
                strcmp(from, a->owner) == 0 && a->stage != ATTEMPT_OVER;

    if (same) {
        executor_say(q, PEER_SAYS_TAKEN);
    } else if (is_newer(run, &a->run)) {
        if (!attempt_is_own(a) && !leave_stop_to_owner(a, str_of(from))) {
            remote_attempt_let_go(a);
        }
        /* the owner must offer again when the old attempt is gone */
        executor_say(q, PEER_SAYS_BUSY);
    } else {
        executor_say(q, PEER_SAYS_STALE);
    }
}

/* Returns true if this node owns the run or already has the attempt's directory. That happens when
 * the sender does not know yet that this node has taken the run over. */
static bool is_own(struct node *n, const struct run *run)
{
    char name[SANDBOX_DIR_CAP];

    sandbox_dir_name(run->id, run->attempt, name);
    return n->executor->owner->has(n, run->id) ||
           faccessat(executor_dir_of(&n->dirs, name), name, F_OK, 0) == 0;
}

/* An offer that has timed out may arrive after its cancel, when the next attempt has the permit. */
static bool is_withdrawn(const struct executor *x, const struct run *run)
{
    for (size_t i = 0; i < x->withdrawals && i < ARRAY_LEN(x->withdrawn); i++) {
        const struct peer_about *w = &x->withdrawn[i];
        if (ulid_eq(w->id, run->id) && w->epoch == run->epoch && w->attempt == run->attempt) {
            return true;
        }
    }
    return false;
}

/* Such an owner's offer may have waited in the network for the end of a split, in which other nodes
 * have taken its runs over. */
static bool is_owner_dead(const struct node *n, struct str owner)
{
    const struct member *m = member_find(n, owner);

    return m != NULL && m->state == GOSSIP_DEAD;
}

static enum peer_says room_for(struct node *n, const struct peer_offer *o)
{
    static const enum peer_says words[] = {
        [CAPACITY_TAKEN] = PEER_SAYS_TAKEN,
        [CAPACITY_BUSY] = PEER_SAYS_BUSY,
        [CAPACITY_DRAINING] = PEER_SAYS_DRAINING,
        [CAPACITY_IMPOSSIBLE] = PEER_SAYS_IMPOSSIBLE,
    };
    struct str texts[CAPACITY_TEXTS_MAX];
    struct route_request request;

    if (!executor_allows_network(n, &o->run)) {
        return PEER_SAYS_IMPOSSIBLE;
    }
    /* Refuse if this process has just been stalled for seconds: the owner may have given up on this
     * offer already. */
    if (fitness_has_process_stalled(n) || !fitness_is_active(n) ||
        n->executor->remote_attempts >= REMOTE_ATTEMPTS_MAX || job_store_is_full(n->store) ||
        job_store_is_stuck(n->store) || is_own(n, &o->run) || is_withdrawn(n->executor, &o->run)) {
        return PEER_SAYS_BUSY;
    }
    capacity_request_of(&o->run, o->job, texts, &request);
    supply_programs_request(n, &o->run, o->job, &request);
    request.turn = o->turn;
    capacity_apply_caution(&o->run, &request);
    request.disk_bytes = request.disk_bytes != 0 ? request.disk_bytes : o->turn.disk_bytes;
    return words[capacity_ask(n->executor->capacity, o->run.id, o->run.attempt, &request,
                              loop_now_ms(n->loop))];
}

void executor_offered(struct node *n, struct query *q, struct str from, struct str body)
{
    struct peer_offer o;
    struct err e = { .code = 0 };
    char owner[RUN_NODE_CAP];

    if (peer_parse_run_offer(body, &o, &e) != 0 || str_copy(owner, sizeof owner, from) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    struct attempt *a = attempt_find(n, o.run.id);
    if (a != NULL) {
        offered_again(a, q, &o.run, owner);
    } else {
        enum peer_says says = is_owner_dead(n, from) ? PEER_SAYS_BUSY : room_for(n, &o);
        if (says == PEER_SAYS_TAKEN) {
            if (o.link.bytes != 0) {
                n->executor->owner->link_payload(n, &o, owner);
            }
            n->executor->owner->remote_attempt_taken(n, &o.run);
            take(n, q, &o, owner);
        } else {
            executor_say(q, says);
        }
    }
    peer_free_run_offer(&o);
}

/* ---- cancelling, and the owner's checks ---- */

static void act_on_stop(struct attempt *a)
{
    switch (a->stage) {
    case ATTEMPT_NOTING: /* a->stop is checked after the note is written */
    case ATTEMPT_ENDED:
    case ATTEMPT_OVER:
        return;
    case ATTEMPT_FETCHING:
    case ATTEMPT_WAITING:
    case ATTEMPT_PREPARING:
        a->fetch = peer_fetch_cancel(a->fetch);
        end_as(a, RUN_REASON_CANCELLED, false, "");
        return;
    case ATTEMPT_BACK:
    case ATTEMPT_LAUNCHING:
    case ATTEMPT_RUNNING:
        attempt_stop(a);
        return;
    }
}

void remote_attempt_let_go(struct attempt *a)
{
    a->unwanted = true;
    a->stop = true;
    if (a->stage == ATTEMPT_ENDED) {
        remote_attempt_over(a);
    } else {
        act_on_stop(a);
    }
}

void remote_attempts_drop_deleted(struct node *n, const struct run *tombstone)
{
    LIST_EACH_SAFE (pos, &n->executor->attempts) {
        struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (!attempt_is_own(a) && !a->unwanted && ulid_cmp(a->run.id, tombstone->id) >= 0 &&
            ulid_cmp(a->run.id, job_get_last_id(tombstone)) <= 0) {
            remote_attempt_let_go(a);
        }
    }
}

void executor_cancelled(struct node *n, struct query *q, struct str from, struct str body)
{
    struct peer_about about;
    struct err e = { .code = 0 };
    size_t len = 0;

    if (peer_parse_attempt_list(body, &about, 1, &len, &e) != 0 || len != 1) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    struct attempt *a = remote_attempt_match(n, from, &about);
    struct attempt *replaced = a == NULL ? attempt_match(n, about.id, about.attempt) : NULL;
    const bool is_abandoned = replaced != NULL && !attempt_is_own(replaced) &&
                              !replaced->unwanted && replaced->run.epoch < about.epoch;
    if (is_abandoned && leave_stop_to_owner(replaced, from)) {
        query_refuse(q, ANSWER_STARTING, "the attempt's owner is being asked; try again");
        return;
    }
    executor_say(q, a != NULL ? PEER_SAYS_KEPT : PEER_SAYS_UNKNOWN);
    if (a == NULL) {
        struct executor *x = n->executor;
        x->withdrawn[x->withdrawals++ % ARRAY_LEN(x->withdrawn)] = about;
    }
    if (a != NULL && !a->stop) {
        a->stop = true;
        act_on_stop(a);
    } else if (is_abandoned) {
        remote_attempt_let_go(replaced); /* the run's new owner has abandoned this attempt */
    }
}

/* Responds with the attempts that this node has for `owner` and is not stopping. */
static void list_attempts_of_owner(struct node *n, struct query *q, struct str owner)
{
    AUTO_MEM struct peer_about *v = mem_zalloc(PEER_MSG_LIST_MAX * sizeof *v);
    const struct list *head = &n->executor->attempts;
    size_t len = 0;

    for (struct list *pos = head->prev; pos != head && len < PEER_MSG_LIST_MAX; pos = pos->prev) {
        const struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (str_eqs(owner, a->owner) && !a->stop && a->stage != ATTEMPT_OVER) {
            v[len++] =
                (struct peer_about){ a->run.id, a->run.epoch, a->run.attempt, .known = true };
        }
    }
    peer_write_attempt_list(&q->text, v, len);
    query_text(q);
}

void executor_checked(struct node *n, struct query *q, struct str from, struct str body)
{
    struct peer_about *v = mem_zalloc(PEER_MSG_CHECK_MAX * sizeof *v);
    struct err e = { .code = 0 };
    size_t len = 0;

    if (peer_parse_attempt_list(body, v, PEER_MSG_CHECK_MAX, &len, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
    } else if (len == 0) {
        list_attempts_of_owner(n, q, from);
    } else {
        for (size_t i = 0; i < len; i++) {
            if (v[i].epoch == PEER_ANY_EPOCH) {
                v[i].known = executor_has_remote_attempt(n, v[i].id, v[i].attempt);
                continue;
            }
            struct attempt *a = attempt_find(n, v[i].id);
            v[i].known = remote_attempt_match(n, from, &v[i]) != NULL || adopt(n, &v[i], from);
            if (v[i].known) {
                attempt_note_confirmation(a);
            } else if (a != NULL && a->run.epoch > v[i].epoch) {
                v[i].epoch = a->run.epoch; /* tell the sender that a newer owner exists */
            }
        }
        peer_write_attempt_list(&q->text, v, len);
        query_text(q);
    }
    mem_free(v);
}

void remote_attempt_started(struct attempt *a, int64_t at_us, enum run_start how)
{
    struct run *r = &a->run;

    if (has_ended(a)) {
        attempt_stop(a);
        return;
    }
    a->tries = 0;
    at_us = at_us != 0 ? at_us : sys_wall_us();
    job_run_advance(r, RUN_RUNNING, at_us);
    if (r->state != RUN_RUNNING) {
        run_move(r, RUN_RUNNING, at_us);
    }
    r->start = (uint8_t)how;
    a->node->executor->owner->remote_attempt_began(a->node, r);
    watch_notify(a->node, r);
    if (a->stop) {
        attempt_stop(a);
    }
    report_started(a);
}

/* ---- recovery after a restart ---- */

static void load_one(void *arg, const char *name, struct str text)
{
    struct node *n = arg;
    struct str owner;
    struct peer_offer o;
    char from[RUN_NODE_CAP];
    struct err e = { .code = 0 };

    if (!str_split(&text, '\n', &owner) || owner.n == 0 ||
        str_copy(from, sizeof from, owner) != 0 || base_is_self(n, owner) ||
        peer_parse_run_offer(text, &o, &e) != 0) {
        /* Remove a note file that cannot be used: a crash truncated it before the offer was
         * accepted, or this node owns the run now. */
        files_remove(n->dirs.remote_attempts, name);
        return;
    }
    /* Only an attempt of an earlier boot keeps its mark, which tells the owner that the program may
     * have begun although the launcher does not know of it. */
    if (o.run.launch_boot == n->executor->hello.boot_hash) {
        o.run.launch_boot = 0;
    }
    if (attempt_find(n, o.run.id) == NULL && n->executor->remote_attempts < REMOTE_ATTEMPTS_MAX) {
        (void)capacity_hold_again(n->executor->capacity, &o.run, o.job);
        remote_attempt_new(n, &o, from, ATTEMPT_BACK)->taken_ms = 0;
    }
    peer_free_run_offer(&o);
}

int remote_attempts_load(struct node *n)
{
    return files_each(n->dirs.remote_attempts, load_one, n);
}

void remote_attempts_adopted(struct node *n)
{
    LIST_EACH_SAFE (pos, &n->executor->attempts) {
        struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (a->stage == ATTEMPT_BACK && !attempt_is_own(a)) {
            /* The launcher never started it, and the run may have been cancelled or executed
             * elsewhere since. Only the owner knows. */
            end_as(a, a->stop ? RUN_REASON_CANCELLED : RUN_REASON_NODE_LOST, true,
                   "the node was restarted before the attempt began");
        }
    }
}

/* ---- timers and draining ---- */

static void look_at(struct attempt *a, uint64_t now)
{
    if (a->due_ms == 0 || a->due_ms > now) {
        return;
    }
    a->due_ms = 0;
    if (a->stage == ATTEMPT_WAITING) {
        go_on(a);
    } else if (a->stage == ATTEMPT_RUNNING) {
        report_started(a);
    } else if (a->stage == ATTEMPT_ENDED) {
        report_end(a);
    }
}

void remote_attempts_tick(struct node *n)
{
    struct executor *x = n->executor;
    uint64_t now = loop_now_ms(n->loop);
    bool stop = x->remote_attempts_stop_ms != 0 && now >= x->remote_attempts_stop_ms;

    if (x->remote_attempts == 0) {
        return;
    }
    x->remote_attempts_stop_ms = stop ? UINT64_MAX : x->remote_attempts_stop_ms;
    LIST_EACH_SAFE (pos, &x->attempts) {
        struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (attempt_is_own(a)) {
            continue;
        }
        if (stop) {
            act_on_stop(a);
        } else {
            look_at(a, now);
        }
    }
}

/* When a member comes back, schedules an immediate report of the attempts that it owns. Running
 * attempts are reported again too, because the owner may have replaced them. */
void remote_attempts_member(struct node *n, const struct member_news *news)
{
    LIST_EACH (pos, &n->executor->attempts) {
        struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (news->came && (a->due_ms != 0 || a->stage == ATTEMPT_RUNNING) &&
            strcmp(a->owner, news->member->name) == 0) {
            a->reported = false;
            a->due_ms = 1;
        }
    }
}

void executor_drain(struct node *n, uint64_t grace_ms)
{
    n->executor->remote_attempts_stop_ms =
        grace_ms > UINT64_MAX / 2 ? UINT64_MAX : loop_now_ms(n->loop) + grace_ms + 1;
}

bool executor_is_drained(struct node *n)
{
    struct executor *x = n->executor;
    uint64_t now = loop_now_ms(n->loop);

    x->hooks->poke(n); /* idle workers end now */
    if (x->remote_attempts_live != 0 || x->hooks->any(n)) {
        return false;
    }
    if (x->remote_attempts == 0) {
        return true;
    }
    /* Results that their owners do not accept in time are kept for the next start. A runner may
     * have no next start, so it waits for as long as a failover of the owner takes. */
    if (x->remote_attempts_wait_ms == 0) {
        x->remote_attempts_wait_ms = now + (base_is_runner(n) ? FAILOVER_MS : AGAIN_MAX_MS);
    }
    return now >= x->remote_attempts_wait_ms;
}
