/*
 * A tracker ends a pipeline. A node has a tracker for each pipeline in which it owns a running root
 * or a step that has changed. Only the tracker of the root's owner writes the root's entry.
 *
 *   a change, or a timer ─ no work is known here ─> check: read the view
 *     ├─ another node owns the root ─> wake that node's tracker
 *     ├─ a step was repeated, or a user has asked ─> reopen the entry, or store the cancel
 *     ├─ work is left ─> cancel it if that was asked, or if it waits and its input is replaced
 *     └─ none ─> cancel what steps have submitted ─> the replicas have the ends ─> close the entry
 */
#include <string.h>

#include "agent/triggers/after/uv_graph.h"
#include "agent/triggers/pipelines/uv_pipelines_internal.h"
#include "agent/triggers/uv_outbox.h"
#include "common/sys/sys.h"

enum {
    CHECKS_MAX = 32, /* in flight */
    AGAIN_MS = 1000,
    IDLE_MS = 10 * 1000,    /* the same while work is known here, whose end wakes the tracker */
    REPLICA_WAITS_MAX = 30, /* a replica node that confirms nothing delays the end this often */
    /* in case an entry starts no step time after time */
    MISSED_STARTS_MAX = 2 * PIPELINE_STEPS_MAX,
};

struct pipelines {
    /* struct tracker by root. Each needs a stored run, so the store's limits cap their number. */
    struct map trackers;
    struct list due;       /* struct tracker */
    struct list observers; /* struct observer */
    size_t checks;
    struct scope_defer begin;
};

struct tracker {
    struct node *node;
    struct ulid root;
    struct list link; /* in pipelines.due */
    struct scope_timer again;
    struct scope *check; /* NULL: none is in flight */
    const struct pipeline_view *view;
    struct ulid unfinished; /* a step that was last seen in this node's queue */
    size_t holds;
    unsigned replica_waits, missed_starts;
    enum pipelines_verb request; /* CANCEL or RETRY, until that is stored; else WAKE */
    enum pipelines_verb writing; /* the request that is being stored */
    bool is_open, is_cancelled;  /* as in the entry of a root that this node owns */
    bool is_root_elsewhere;      /* as of the last check */
    bool may_have_replaced_steps;
    bool may_have_needless_steps;    /* since the last check */
    char cancel_prefix[RUN_JOB_CAP]; /* while a cancel is requested or stored */
    bool is_changed;                 /* since the check began */
};

struct observer {
    struct list link;
    struct scope_hook end;
    struct ulid root;
    scope_fn *fn;
    void *arg;
};

static struct pipelines *get_pipelines_state(const struct node *n)
{
    return n->triggers->pipelines;
}

static struct tracker *find_tracker(const struct node *n, struct ulid root)
{
    return map_get(&get_pipelines_state(n)->trackers, ulid_key(&root));
}

static struct tracker *ensure_tracker(struct node *n, struct ulid root)
{
    struct tracker *t = find_tracker(n, root);

    if (t == NULL) {
        t = scope_open(&n->scope, sizeof *t, NULL);
        t->node = n;
        t->root = root;
        list_init(&t->link);
        INSIST(map_add(&get_pipelines_state(n)->trackers, ulid_key(&t->root), t) == 0);
    }
    return t;
}

static bool has_cancel(const struct tracker *t)
{
    return t->is_cancelled || t->request == PIPELINES_CANCEL;
}

/* Both prefixes are beginnings of the root's job, so the shorter includes the other. */
static void widen_cancel(struct tracker *t, const char *prefix)
{
    if (!has_cancel(t) || strlen(prefix) < strlen(t->cancel_prefix)) {
        run_set_text(t->cancel_prefix, sizeof t->cancel_prefix, str_of(prefix));
    }
}

static uint8_t make_cancel_scope(const struct tracker *t)
{
    return t != NULL && has_cancel(t) ? (uint8_t)(1 + strlen(t->cancel_prefix)) : 0;
}

static void update_tracker_from_root(struct tracker *t, const struct run *root)
{
    const struct run_outbox_entry *e = root != NULL ? run_find_pipeline_entry(root) : NULL;
    char prefix[RUN_JOB_CAP];

    t->is_open = e != NULL && e->state == RUN_OUTBOX_WAITING;
    if (t->is_open && e->cancel_scope != 0) {
        widen_cancel(t, pipeline_read_cancel_prefix(root, prefix));
    }
    t->is_cancelled = t->is_open && e->cancel_scope != 0;
    t->may_have_replaced_steps |= t->is_open && e->end != RUN_RUNNING;
    if (t->is_open) {
        triggers_track_scheduled_pipeline(t->node, root);
    }
}

/* ---- beginning and ending checks ---- */

static void begin_due_pipeline_checks(void *arg);

static void wake_tracker(void *arg)
{
    struct tracker *t = arg;
    struct pipelines *p = get_pipelines_state(t->node);

    t->is_changed = true;
    if (t->check == NULL && list_empty(&t->link)) {
        list_push_back(&p->due, &t->link);
        scope_defer_post(&t->node->scope, &p->begin, begin_due_pipeline_checks, t->node);
    }
}

/* is_done: the tracker is not needed any more, unless something has changed meanwhile. */
static void end_pipeline_check(struct tracker *t, bool is_done)
{
    struct pipelines *p = get_pipelines_state(t->node);

    t->check = scope_end(t->check);
    p->checks--;
    scope_defer_post(&t->node->scope, &p->begin, begin_due_pipeline_checks, t->node);
    if (t->is_changed) {
        wake_tracker(t);
    } else if (!is_done) {
        scope_timer_start(scope_of(t), &t->again, AGAIN_MS, 0, wake_tracker, t);
    } else if (t->holds == 0) {
        triggers_untrack_scheduled_pipeline(t->node, t->root, true);
        (void)map_remove(&p->trackers, ulid_key(&t->root));
        (void)scope_end(scope_of(t));
    }
}

static void on_commands_done(void *arg, const struct pipelines_result *result)
{
    end_pipeline_check(arg, false);
}

/* ---- writing the root's entry ---- */

static void on_pipeline_state_stored(void *arg, const struct run *root)
{
    struct tracker *t = arg;

    update_tracker_from_root(t, root);
    const struct run_outbox_entry *e = root != NULL ? run_find_pipeline_entry(root) : NULL;
    const bool is_widened = t->is_cancelled && e != NULL && e->cancel_scope != make_cancel_scope(t);
    t->request = t->request == t->writing && !is_widened ? PIPELINES_WAKE : t->request;
    if (root != NULL) {
        triggers_after_load_outbox(t->node, root, false);
        LIST_EACH_SAFE (l, &get_pipelines_state(t->node)->observers) {
            const struct observer *o = LIST_ITEM(l, struct observer, link);
            if (ulid_eq(o->root, t->root) && t->request == PIPELINES_WAKE) {
                o->fn(o->arg);
            }
        }
    }
    t->is_changed = t->is_changed || t->is_open;
    end_pipeline_check(t, root != NULL);
}

static void write_root_outbox_entries(struct tracker *t, const struct run_outbox_entry *entries,
                                      size_t len)
{
    t->writing = t->request;
    triggers_update_outbox(t->node, t->check, t->root, JOB_OUTBOX_PUT, entries, len,
                           on_pipeline_state_stored, t);
}

static void mark_pipeline_running(struct tracker *t)
{
    const struct pipeline_view *v = t->view;
    struct run_outbox_entry e =
        v->entry != NULL ? *v->entry : pipelines_make_root_outbox_entry(t->node, v->root);

    if (t->request == PIPELINES_CANCEL && v->entry != NULL && v->state != RUN_RUNNING) {
        write_root_outbox_entries(t, &e,
                                  0); /* the end came first, and its followers may have started */
        return;
    }
    e.state = RUN_OUTBOX_WAITING;
    if (t->request == PIPELINES_CANCEL) {
        e.cancel_scope = make_cancel_scope(t);
    } else if (t->request == PIPELINES_RETRY || !v->is_cancelled) {
        e.cancel_scope = 0;
    }
    if (t->request == PIPELINES_RETRY &&
        (v->state == RUN_CANCELLED || (v->state != RUN_RUNNING && v->held != PIPELINE_NO_STEP))) {
        e.continuations++;
    }
    write_root_outbox_entries(t, &e, 1);
}

static bool has_pipeline_end_entry(const struct run *root, const struct run_outbox_entry *ending)
{
    for (size_t i = 0; i < root->outbox.len; i++) {
        const struct run_outbox_entry *e = &root->outbox.entries[i];
        if (e->role == RUN_ROLE_ENDING && e->place == ending->place && e->end == ending->end) {
            return true;
        }
    }
    return false;
}

/* The end has a number, which only users' retries increase. It is part of the followers' keys, so
 * an end that a failover repeats starts them once. */
static void mark_pipeline_ended(void *arg, bool is_replicated)
{
    struct tracker *t = arg;
    const struct pipeline_view *v = t->view;
    struct run_outbox_entry e[2] = { *v->entry };

    if (t->is_changed || t->holds != 0 ||
        (!is_replicated && t->replica_waits++ < REPLICA_WAITS_MAX)) {
        end_pipeline_check(t, false);
        return;
    }
    e[0].state = RUN_OUTBOX_DELIVERED;
    e[0].end = (uint8_t)v->outcome;
    e[0].cancel_scope = e[0].cancel_scope != 0 ? e[0].cancel_scope : v->keeps_cancel;
    e[0].at_us = v->keeps_cancel ? e[0].at_us : sys_wall_us();
    e[0].user_retries = (uint16_t)v->retries;
    e[0].steps = cluster_supports_protocol(t->node, PROTOCOL_0_7) ? v->len : 0;
    const uint16_t number = (uint16_t)(v->retries + e[0].continuations);
    e[1] = (struct run_outbox_entry){ .kind = RUN_OUTBOX_FOLLOWER,
                                      .role = RUN_ROLE_ENDING,
                                      .place = number,
                                      .user_retries = number,
                                      .end = e[0].end,
                                      .ended_us = e[0].at_us };
    const bool is_followed =
        !v->keeps_cancel && triggers_has_pipeline_follower(t->node, v->root->job);
    write_root_outbox_entries(t, e, is_followed && !has_pipeline_end_entry(v->root, &e[1]) ? 2 : 1);
}

/* A step whose end no replica has could run again after a failover, beside the clean-up. */
static void await_replicas(void *arg, const struct pipelines_result *result)
{
    struct tracker *t = arg;

    if (result->error.code != ANSWER_OK) {
        end_pipeline_check(t, false);
        return;
    }
    struct ulid *ids = scope_alloc(t->check, t->view->len * sizeof *ids, NULL);
    for (size_t i = 0; i < t->view->len; i++) {
        ids[i] = t->view->steps[i].run.id;
    }
    runs_await_replicas(t->node, t->check, ids, t->view->len, mark_pipeline_ended, t);
}

/* ---- a check ---- */

static bool should_cancel_step(const struct tracker *t, const struct pipeline_step *s)
{
    return pipeline_is_step_needless(s) ||
           (!run_is_ended(&s->run) && !s->run.cancel_asked &&
            pipelines_is_job_cancelled(t->node, t->root, s->run.job));
}

static void cancel_steps(struct tracker *t)
{
    struct pipelines_commands *all =
        pipelines_create_command_queue(t->node, t->check, on_commands_done, t);

    for (size_t i = 0; i < t->view->len; i++) {
        const struct run *run = &t->view->steps[i].run;
        const struct pipelines_command cancel = { PIPELINES_CANCEL_STEP, .run = run->id };
        if (should_cancel_step(t, &t->view->steps[i])) {
            pipelines_add_command(all, run_owner(run), &cancel);
        }
    }
}

static void end_pipeline(struct tracker *t)
{
    struct pipelines_command reopen = { .verb = PIPELINES_REOPEN_STEP };
    const struct run *prior = pipelines_find_missed_start(t->node, t->view, &reopen.follower);

    if (prior != NULL && ++t->missed_starts == MISSED_STARTS_MAX) {
        log_warn("pipeline %s: a step after '%s' is due, but has not started in %d tries",
                 ULID_TEXT(t->root), prior->job, MISSED_STARTS_MAX);
    }
    /* A pipeline never succeeds without a due step. It keeps trying until a user cancels it. */
    if (prior != NULL &&
        (t->missed_starts < MISSED_STARTS_MAX || t->view->outcome == RUN_SUCCEEDED)) {
        reopen.run = prior->id;
        pipelines_add_command(
            pipelines_create_command_queue(t->node, t->check, on_commands_done, t),
            run_owner(prior), &reopen);
        return;
    }
    struct pipelines_commands *all =
        pipelines_create_command_queue(t->node, t->check, await_replicas, t);
    if (t->is_cancelled) {
        pipelines_queue_child_run_cancels(all, t->view, t->cancel_prefix);
    }
}

static void on_root_owner_notified(void *arg, const struct pipelines_result *result)
{
    struct tracker *t = arg;
    const struct run_outbox_entry *e = t->view->entry;
    const bool goes_on =
        result->error.code == ANSWER_OK && e != NULL && e->state == RUN_OUTBOX_WAITING;

    if (goes_on) {
        triggers_untrack_scheduled_pipeline(t->node, t->root, false);
    }
    end_pipeline_check(t, goes_on);
}

static void check_pipeline_owned_by_peer(struct tracker *t)
{
    const struct pipeline_view *v = t->view;
    const struct pipelines_command wake = { PIPELINES_WAKE, .run = t->root };

    update_tracker_from_root(t, NULL);
    t->request = PIPELINES_WAKE;
    if (v->root == NULL || v->state != RUN_RUNNING) {
        end_pipeline_check(t, v->root != NULL || v->is_exhaustive);
        return;
    }
    if (!v->steps[0].is_from_owner) { /* until the root has failed over too */
        triggers_track_scheduled_pipeline(t->node, v->root);
        end_pipeline_check(t, false);
        return;
    }
    pipelines_add_command(
        pipelines_create_command_queue(t->node, t->check, on_root_owner_notified, t),
        run_owner(v->root), &wake);
}

static void on_pipeline_read(void *arg, const struct pipeline_view *v)
{
    struct tracker *t = arg;

    t->view = v;
    t->may_have_replaced_steps = v->retries != 0 || (t->may_have_replaced_steps && t->is_changed);
    t->is_root_elsewhere =
        v->root == NULL || run_owner(v->root) != t->node->id32 || !v->steps[0].is_from_owner;
    if (t->is_root_elsewhere) {
        check_pipeline_owned_by_peer(t);
        return;
    }
    update_tracker_from_root(t, v->root);
    for (size_t i = 0; i < v->len; i++) {
        if (runs_is_in_local_queue(t->node, v->steps[i].run.id)) {
            t->unfinished = v->steps[i].run.id;
        }
    }
    /* The outbox of an unfinished root is not replicated, so a cancel waits for the root's end. */
    const bool may_write =
        run_is_ended(v->root) || (v->entry != NULL && t->request != PIPELINES_CANCEL);
    if (may_write && (t->request != PIPELINES_WAKE || (!t->is_open && v->state == RUN_RUNNING))) {
        mark_pipeline_running(t);
    } else if (v->has_work && (has_cancel(t) || t->may_have_replaced_steps)) {
        cancel_steps(t);
    } else if (!t->is_open || v->has_work || v->has_attempt ||
               (v->lacks_step && !v->is_exhaustive)) {
        end_pipeline_check(t, v->state != RUN_RUNNING);
    } else {
        end_pipeline(t);
    }
}

static void begin_due_pipeline_checks(void *arg)
{
    struct node *n = arg;
    struct pipelines *p = get_pipelines_state(n);

    while (!list_empty(&p->due) && p->checks < CHECKS_MAX) {
        struct tracker *t = LIST_ITEM(p->due.next, struct tracker, link);
        list_remove(&t->link);
        if (!n->triggers->loaded || !fitness_may_start_runs(n) ||
            runs_find_awaited_replica(n, t->root) != 0) {
            scope_timer_start(scope_of(t), &t->again, AGAIN_MS, 0, wake_tracker, t);
        } else if (t->is_open && !t->is_cancelled && t->request == PIPELINES_WAKE &&
                   !t->may_have_needless_steps &&
                   (t->holds != 0 || runs_is_in_local_queue(n, t->unfinished))) {
            scope_timer_start(scope_of(t), &t->again, IDLE_MS, 0, wake_tracker, t);
        } else {
            scope_timer_stop(&t->again);
            t->is_changed = t->may_have_needless_steps = false;
            t->check = scope_new(scope_of(t));
            p->checks++;
            pipelines_read_steps_and_state(n, t->check, t->root, on_pipeline_read, t);
        }
    }
}

/* ---- for the other files ---- */

bool pipelines_is_tracked(const struct node *n, struct ulid root)
{
    return find_tracker(n, root) != NULL;
}

bool pipelines_is_running_locally(const struct node *n, struct ulid root)
{
    const struct tracker *t = find_tracker(n, root);

    return t != NULL && t->is_open;
}

bool pipelines_is_being_reopened(const struct node *n, struct ulid root)
{
    const struct tracker *t = find_tracker(n, root);

    return t != NULL && !t->is_open && !t->is_root_elsewhere;
}

bool pipelines_is_cancelled(const struct node *n, struct ulid root)
{
    const struct tracker *t = find_tracker(n, root);

    return t != NULL && has_cancel(t);
}

bool pipelines_is_job_cancelled(const struct node *n, struct ulid root, const char *job)
{
    const struct tracker *t = find_tracker(n, root);

    return t != NULL && has_cancel(t) && str_starts(str_of(job), t->cancel_prefix);
}

bool pipelines_may_have_replaced_steps(const struct node *n, struct ulid root)
{
    const struct tracker *t = find_tracker(n, root);

    return t == NULL || t->may_have_replaced_steps;
}

struct run_outbox_entry pipelines_make_root_outbox_entry(const struct node *n,
                                                         const struct run *root)
{
    return (struct run_outbox_entry){ .kind = RUN_OUTBOX_FOLLOWER,
                                      .role = RUN_ROLE_PIPELINE,
                                      .end = RUN_RUNNING,
                                      .ended_us = root->ended_us,
                                      .cancel_scope =
                                          make_cancel_scope(find_tracker(n, root->id)) };
}

void pipelines_wake_tracker(struct node *n, struct ulid root)
{
    if (!n->closing) {
        wake_tracker(ensure_tracker(n, root));
    }
}

static struct tracker *record_run_change(struct node *n, const struct run *run)
{
    if (n->closing || run_is_of_batch(run) ||
        (!run_is_step(run) && run_find_pipeline_entry(run) == NULL)) {
        return NULL;
    }
    struct tracker *t = ensure_tracker(n, run_get_pipeline(run));
    t->unfinished = run_is_ended(run) ? t->unfinished : run->id;
    t->may_have_replaced_steps |=
        run->user_retries != 0 || (run_is_step(run) && run->trigger == RUN_TRIGGER_API);
    t->may_have_needless_steps |= t->may_have_replaced_steps;
    wake_tracker(t);
    return t;
}

void pipelines_track_run(struct node *n, const struct run *run)
{
    struct tracker *t = record_run_change(n, run);

    if (t != NULL && ulid_eq(t->root, run->id)) {
        update_tracker_from_root(t, run);
    }
}

void pipelines_track_recovered_run(struct node *n, const struct run *run)
{
    pipelines_track_run(n, run);
    struct tracker *t = find_tracker(n, run_get_pipeline(run));
    if (t != NULL) {
        t->may_have_replaced_steps = t->may_have_needless_steps = true;
    }
}

void pipelines_request_cancel(struct node *n, struct ulid root, const char *prefix)
{
    struct tracker *t = ensure_tracker(n, root);

    widen_cancel(t, prefix);
    t->request = PIPELINES_CANCEL;
    wake_tracker(t);
}

void pipelines_request_retry(struct node *n, struct ulid root)
{
    struct tracker *t = ensure_tracker(n, root);

    t->request = t->request == PIPELINES_CANCEL ? t->request : PIPELINES_RETRY;
    wake_tracker(t);
}

static void allow_pipeline_end(void *arg)
{
    struct tracker *t = arg;

    if (--t->holds == 0) {
        pipelines_wake_tracker(t->node, t->root);
    }
}

void pipelines_defer_completion(struct node *n, struct scope *scope, struct ulid root)
{
    struct tracker *t = ensure_tracker(n, root);

    t->holds++;
    scope_hook_add(scope, scope_alloc(scope, sizeof(struct scope_hook), NULL), allow_pipeline_end,
                   t);
}

static void unlink_observer(void *arg)
{
    list_remove(&((struct observer *)arg)->link);
}

void pipelines_watch_stored_state(struct node *n, struct scope *scope, struct ulid root,
                                  scope_fn *fn, void *arg)
{
    struct observer *o = scope_alloc(scope, sizeof *o, NULL);

    *o = (struct observer){ .root = root, .fn = fn, .arg = arg };
    list_push_back(&get_pipelines_state(n)->observers, &o->link);
    scope_hook_add(scope, &o->end, unlink_observer, o);
}

/* ---- the part ---- */

static void on_run_changed(void *n, const struct run *run)
{
    if (run->state == RUN_QUEUED || run_is_ended(run)) {
        (void)record_run_change(n, run);
    } else if (!((struct node *)n)->closing) {
        triggers_track_begun_run(n, run);
    }
}

static void on_run_ownership_lost(struct node *n, struct ulid run)
{
    struct tracker *t = n->closing ? NULL : find_tracker(n, run);

    if (t != NULL) {
        update_tracker_from_root(t, NULL);
        wake_tracker(t);
    }
}

static bool track_loaded_run(struct node *n, const struct run *run)
{
    pipelines_track_recovered_run(n, run);
    return true;
}

static void on_pipelines_loaded(struct node *n)
{
    n->triggers->is_loading_pipelines = false;
    runs_overlap_finish_loading_turns(n);
}

void pipelines_load_open_roots(struct node *n)
{
    runs_outbox_scan(n, JOB_OUTBOX_OPEN, track_loaded_run, on_pipelines_loaded);
}

static void free_tracker_map(void *p)
{
    map_release(&((struct pipelines *)p)->trackers);
}

static int start_pipeline_tracking(struct node *n, struct err *e)
{
    struct pipelines *p = scope_alloc(&n->scope, sizeof *p, free_tracker_map);

    map_init(&p->trackers, INT32_MAX, n->id32, n->started_ms);
    list_init(&p->due);
    list_init(&p->observers);
    n->triggers->pipelines = p;
    n->triggers->is_loading_pipelines = true;
    INSIST(watch_run(n, NULL, on_run_changed, n) != NULL);
    return 0;
}

const struct node_part pipelines_part = {
    .start = start_pipeline_tracking,
    .run_recovered = pipelines_track_recovered_run,
    .run_let_go = on_run_ownership_lost,
};
