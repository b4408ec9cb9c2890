/*
 * Applies, reads and deletes job documents.
 *
 * The shared table decides which documents exist. The store has a copy of them, with the earlier
 * revisions that runs and the API refer to (uv_node_follow.c). So a change is written to the table
 * first, and the response is sent when the table has confirmed it and this node's store has it too.
 * The change holds the job's lock (uv_node_lock.c) all that time, so it is checked against the
 * latest document.
 */
#include <errno.h>

#include "agent/cluster/uv_fitness.h"
#include "agent/node/uv_node_internal.h"
#include "agent/supply/uv_supply.h"
#include "agent/triggers/uv_triggers.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { ROW_MAX = 1024 * 1024 };
_Static_assert((int)JOB_APPLIED_BY_CAP == (int)TOKEN_NAME_CAP, "a token's name");

int node_job_write_row(struct node *n, const struct job *job, table_done_fn *done, void *arg,
                       struct err *e)
{
    AUTO_BUF struct buf out = BUF_INIT(ROW_MAX);

    row_job_write(&out, job);
    if (buf_error(&out) != 0) {
        return err_set(e, buf_error(&out), "cannot write the job to the cluster's shared state");
    }
    n->jobs->writing = true;
    const int rc = table_write(n->table, TABLE_JOB, str_of(job->name), buf_str(&out), done, arg, e);
    n->jobs->writing = false;
    return rc;
}

/* ---- applying and deleting ---- */

static void on_job(void *arg, int status, const struct job *job, bool created, bool changed)
{
    struct answer_error e = { 0 };

    if (status != 0) {
        e = answer_of_store(status, ANSWER_UNKNOWN_JOB, "job");
    }
    query_answer_job(arg, status != 0 ? &e : NULL, status != 0 ? NULL : job, created, changed);
}

struct change {
    struct query *query;
    struct job *job;
    char name[RUN_JOB_CAP]; /* the job's name, for a deletion */
    struct node_locked locked;
    struct caller caller;
    struct node_change how;
    struct scope_timer subscribing;
    int64_t began_us;
    bool created, changed;
    unsigned waits; /* pending writes: to the table and to the store */
    int status;     /* the first error of those writes */
};

static void change_release(void *p)
{
    job_free(((struct change *)p)->job);
}

/* Allocates the state of one change to a job, in the query's scope. It takes ownership of `job`,
 * which may be NULL. */
static struct change *change_new(struct query *q, struct job *job)
{
    struct change *x = scope_alloc(scope_of(q), sizeof *x, change_release);

    *x = (struct change){ .query = q, .job = job };
    return x;
}

/* A user may publish a message right after the response, so this node's sensors have to listen. */
static void answer_change(void *arg)
{
    struct change *x = arg;
    const struct node *n = x->query->node;

    if (!n->closing && triggers_is_subscribing(n)) {
        scope_timer_start(scope_of(x->query), &x->subscribing, NODE_SUBSCRIBING_MS, 0,
                          answer_change, x);
    } else {
        on_job(x->query, x->status, x->job, x->created, x->changed);
    }
}

static void change_step_done(void *arg, int status)
{
    struct change *x = arg;

    x->status = x->status != 0 ? x->status : status;
    if (--x->waits == 0) {
        answer_change(x);
    }
}

static void on_stored(void *arg, int status, const struct job *job, bool created, bool changed)
{
    struct change *x = arg;

    if (status == 0) {
        const struct job_news news = {
            .job = job, .here = true, .changed = changed, .refreshes = !x->how.is_refreshed
        };
        node_job_in_force(x->query->node, &news);
    } else {
        node_follow_again(x->query->node, status);
    }
    change_step_done(x, status);
}

static bool same_document(const struct job *a, const struct job *b)
{
    AUTO_BUF struct buf first = BUF_INIT(JOB_TEXT_MAX);
    AUTO_BUF struct buf second = BUF_INIT(JOB_TEXT_MAX);

    job_to_text(a, &first);
    job_to_text(b, &second);
    return buf_error(&first) == 0 && buf_error(&second) == 0 &&
           str_eq(buf_str(&first), buf_str(&second));
}

/* Returns the job as the table has it, or NULL. */
static struct job *read_current(const struct node *n, const char *name)
{
    struct table_row_view row;
    struct job *job = NULL;

    if (table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(name), &row)) {
        (void)row_job_parse(row.key, row.value, &job, NULL);
    }
    return job;
}

/* Completes a new document from the current one, which may be NULL. A tag that has moved makes the
 * two differ, but the first arrival of its image does not. */
static void inherit_from_current(struct node *n, struct job *job, const struct job *now)
{
    struct image_ref ref;
    struct digest tagged;

    /* A member of 0.6.0 would drop the digest from the revision. */
    if (!cluster_supports_protocol(n, PROTOCOL_0_7) ||
        !supply_find_movable_tag(n, str_of(job->image), &ref, &tagged)) {
        tagged = (struct digest){ .algo = DIGEST_NONE };
    }
    if (now != NULL && now->trigger_ids != NULL) {
        job->trigger_ids = mem_strdup(now->trigger_ids);
    }
    job->image_digest = now != NULL ? now->image_digest : tagged;
    if (now == NULL) {
        return;
    }
    const bool is_known = now->image_digest.algo != DIGEST_NONE;
    if (!same_document(now, job) ||
        (tagged.algo != DIGEST_NONE &&
         (is_known || supply_get_tag_times(n, &ref).moved_us > now->updated_us))) {
        job->image_digest = tagged;
    }
}

void node_job_inherit(struct node *n, struct job *job)
{
    struct job *now = read_current(n, job->name);

    inherit_from_current(n, job, now);
    job_free(now);
}

/* Gives x->job its revision and times. A name's revisions only grow, even across a deletion, so
 * that an old If-Match cannot match a new job. Returns -EAGAIN if If-Match does not match. */
static int revision_choose(struct change *x, const struct job *now, uint32_t last_stored)
{
    const uint32_t current = now != NULL ? now->revision : 0;
    const uint32_t last_here = current > last_stored ? current : last_stored;
    const uint32_t last = last_here > x->locked.last_revision ? last_here : x->locked.last_revision;

    if (x->how.if_match != 0 && x->how.if_match != current) {
        return -EAGAIN;
    }
    x->created = now == NULL;
    inherit_from_current(x->query->node, x->job, now);
    const bool is_latest = now == NULL || !x->locked.is_overtaken;
    x->job->change_began_us = is_latest ? x->began_us : now->change_began_us;
    x->job->change_source = is_latest ? x->how.source : now->change_source;
    x->changed = now == NULL || x->locked.is_behind || !same_document(now, x->job);
    x->job->revision = x->changed ? last + 1 : current;
    x->job->updated_us =
        x->changed ? fitness_get_schedule_time_us(x->query->node) : now->updated_us;
    memcpy(x->job->applied_by, x->changed ? x->caller.name : now->applied_by,
           sizeof x->job->applied_by);
    x->job->created_us = x->created ? x->job->updated_us : now->created_us;
    if (x->changed) {
        triggers_assign_ids(x->query->node, now, x->job);
    }
    return x->job->revision <= INT32_MAX ? 0 : -ERANGE;
}

/* Responds with q->error, and frees the query. */
static void refuse(struct query *q)
{
    query_answer_job(q, &q->error, NULL, false, false);
}

static void refuse_row(struct query *q, int rc, const struct err *e)
{
    q->error = answer_of_store(rc, ANSWER_INTERNAL, "job");
    if (rc == -EDQUOT || rc == -E2BIG) {
        q->error.code = rc == -EDQUOT ? ANSWER_DISK_FULL : ANSWER_TOO_LARGE;
        (void)snprintf(q->error.detail, sizeof q->error.detail,
                       "the cluster has no room for this document: %.300s", err_text(e));
    }
    refuse(q);
}

/* Returns true after refusing a change that would undo a newer one. */
static bool refuse_if_overtaken(const struct change *x)
{
    if (!x->locked.is_overtaken || !x->how.is_deploy) {
        return false;
    }
    x->query->error = (struct answer_error){
        .code = ANSWER_PRECONDITION,
        .detail = "a newer apply or change of the job has overtaken this one, and stays in force; "
                  "to replace it, apply again",
    };
    refuse(x->query);
    return true;
}

static int row_admit(const struct node *n, const struct change *x, struct err *e)
{
    AUTO_BUF struct buf row = BUF_INIT(ROW_MAX);

    if (x->caller.prefix[0] != '\0') {
        row_job_write(&row, x->job);
    }
    return base_rows_admit(n, x->caller.prefix, TABLE_JOB, str_of(x->job->name), row.len, e);
}

static void store_change(struct change *x, const struct job *now, uint32_t last_stored)
{
    struct query *q = x->query;
    struct node *n = q->node;
    struct err e = { .code = 0 };
    int status = revision_choose(x, now, last_stored);

    if (status != 0) {
        on_job(q, status, NULL, false, false);
        return;
    }
    if (x->changed && refuse_if_overtaken(x)) {
        return;
    }
    status = x->changed ? row_admit(n, x, &e) : 0;
    if (status == 0 && x->changed) {
        triggers_prepare_sessions(n, x->job);
    }
    /* An unchanged document is written too, with its revision. Otherwise an earlier change on the
     * other side of a network split would replace it after the repair. */
    if (status == 0) {
        status = node_job_write_row(n, x->job, change_step_done, x, &e);
    }
    if (status != 0) {
        refuse_row(q, status, &e);
        return;
    }
    x->waits = 2;
    job_store_take_job(n->store, scope_of(q), x->job, on_stored, x);
}

static void on_last_revision(void *arg, int status, uint32_t last_stored)
{
    struct change *x = arg;

    if (status != 0) {
        on_job(x->query, status, NULL, false, false);
        return;
    }
    struct job *now = read_current(x->query->node, x->job->name);
    store_change(x, now, last_stored);
    job_free(now);
}

/* If-Match cannot be checked while this node lacks the job's latest revision. Returns true after
 * refusing the change for that reason. */
static bool refuse_if_behind(const struct change *x, const struct node_locked *locked)
{
    if (!locked->is_behind || x->how.if_match == 0) {
        return false;
    }
    x->query->error = (struct answer_error){
        .code = ANSWER_STARTING,
        .detail = "this node does not have the job's latest revision yet: try again",
        .retry_after_s = 1,
    };
    refuse(x->query);
    return true;
}

/* Returns true after refusing a change that the majority could not see. */
static bool refuse_in_minority(const struct change *x)
{
    if (!fitness_is_in_minority(x->query->node)) {
        return false;
    }
    x->query->error = (struct answer_error){
        .code = ANSWER_STARTING,
        .detail = "this node reaches fewer than half of its cluster's nodes, and changes no job "
                  "while it waits for them: use another node, or see 'agent status'",
        .retry_after_s = 1,
    };
    refuse(x->query);
    return true;
}

static void on_locked_to_put(void *arg, const struct node_locked *locked)
{
    struct change *x = arg;
    struct query *q = x->query;

    x->locked = *locked;
    if (refuse_in_minority(x) || refuse_if_behind(x, locked)) {
        return;
    }
    job_store_last_revision(q->node->store, scope_of(q), str_of(x->job->name), on_last_revision, x);
}

/* Responds with the parsed job, or with q->error if there is none. It is deferred, because all
 * responses come from the loop. */
static void answer_parsed(void *arg)
{
    const struct change *x = arg;
    struct query *q = x->query;

    query_answer_job(q, x->job == NULL ? &q->error : NULL, x->job, false, false);
}

/* Parses and checks a document. If that fails, or if `answer` is set, it schedules the response and
 * returns NULL. */
static struct job *parse(struct query *q, const struct caller *caller, struct str name,
                         struct str document, answer_job_fn *fn, bool answer)
{
    struct job_problems *problems = mem_zalloc(sizeof *problems);

    q->fn.job = fn;
    q->problems = problems;
    struct job *job =
        runs_job_parse(q->node, document, JOB_REGISTERED, name, NULL, problems, &q->error);
    if (job != NULL && !base_tenant_fits(q->node, caller, job, problems, &q->error)) {
        job = job_free(job);
    }
    if (job != NULL && !answer) {
        return job;
    }
    scope_defer_post(scope_of(q), &q->later, answer_parsed, change_new(q, job));
    return NULL;
}

void node_job_put(struct node *n, const struct caller *caller, struct str name, struct str document,
                  uint32_t if_match, answer_job_fn *fn, void *arg)
{
    const struct node_change how = { .if_match = if_match };

    node_job_put_with(n, caller, name, document, &how, fn, arg);
}

void node_job_put_with(struct node *n, const struct caller *caller, struct str name,
                       struct str document, const struct node_change *how, answer_job_fn *fn,
                       void *arg)
{
    struct query *q = query_new(n, NULL, arg);
    struct job *job = parse(q, caller, name, document, fn, false);

    if (job != NULL) {
        struct change *x = change_new(q, job);
        x->how = *how;
        x->began_us = sys_wall_us() - (int64_t)how->age_ms * 1000;
        x->caller = *caller;
        node_job_lock(n, scope_of(q), job->name, how, on_locked_to_put, x);
    }
}

void node_job_check(struct node *n, const struct caller *caller, struct str name,
                    struct str document, answer_job_fn *fn, void *arg)
{
    (void)parse(query_new(n, NULL, arg), caller, name, document, fn, true);
}

void node_job_get(struct node *n, struct str name, uint32_t revision, answer_job_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, NULL, arg);

    q->fn.job = fn;
    job_store_get_job(n->store, scope_of(q), name, revision, on_job, q);
}

static void on_deleted(void *arg, int status)
{
    struct change *x = arg;

    if (status == 0) {
        node_job_deleted(x->query->node, x->job->name, x->job->revision);
    } else if (status != -ENOENT) {
        node_follow_again(x->query->node, status);
    }
    change_step_done(x, status);
}

/* Is that the job's current revision? The store's copy may lag behind the table's row. */
static bool is_at_revision(const struct node *n, const struct job *stored, uint32_t revision)
{
    struct job *now = read_current(n, stored->name);
    const bool is_same = (now != NULL ? now : stored)->revision == revision;

    job_free(now);
    return is_same;
}

static void on_job_to_delete(void *arg, int status, const struct job *job, bool created,
                             bool changed)
{
    struct change *x = arg;
    struct query *q = x->query;
    struct node *n = q->node;

    if (status == 0 && x->how.if_match != 0 && !is_at_revision(n, job, x->how.if_match)) {
        status = -EAGAIN;
    }
    if (status != 0) {
        on_job(q, status, NULL, created, changed);
        return;
    }
    if (refuse_if_overtaken(x)) {
        return;
    }
    x->job = job_dup(job);
    status = runs_end_pause_of_deleted_job(
        n, job->name, (struct runs_deleted_job){ job->revision, job_get_incarnation(job) });
    if (status != 0) {
        on_job(q, status, NULL, false, false);
        return;
    }
    n->jobs->writing = true;
    status = table_remove(n->table, TABLE_JOB, str_of(job->name), change_step_done, x, NULL);
    n->jobs->writing = false;
    /* -ENOENT is no error: the job is in the store, and has not been imported into the table yet.
     */
    if (status != 0 && status != -ENOENT) {
        on_job(q, status, NULL, false, false);
        return;
    }
    x->changed = true;
    x->waits = status == 0 ? 2 : 1;
    job_store_delete_job(n->store, scope_of(q), str_of(job->name), on_deleted, x);
}

static void on_locked_to_delete(void *arg, const struct node_locked *locked)
{
    struct change *x = arg;

    x->locked = *locked;
    if (refuse_in_minority(x) || refuse_if_behind(x, locked)) {
        return;
    }
    job_store_get_job(x->query->node->store, scope_of(x->query), str_of(x->name), 0,
                      on_job_to_delete, x);
}

void node_job_delete(struct node *n, struct str name, uint32_t if_match, answer_job_fn *fn,
                     void *arg)
{
    node_job_delete_with(n, name, &(const struct node_change){ .if_match = if_match }, fn, arg);
}

void node_job_delete_with(struct node *n, struct str name, const struct node_change *how,
                          answer_job_fn *fn, void *arg)
{
    struct query *q = query_new(n, NULL, arg);
    struct change *x = change_new(q, NULL);

    q->fn.job = fn;
    x->how = *how;
    if (str_copy(x->name, sizeof x->name, name) != 0 || !job_name_ok(name)) {
        q->error = answer_of_store(-ENOENT, ANSWER_UNKNOWN_JOB, "job");
        scope_defer_post(scope_of(q), &q->later, answer_parsed, x);
        return;
    }
    node_job_lock(n, scope_of(q), x->name, how, on_locked_to_delete, x);
}

static void on_jobs(void *arg, int status, const struct job *const *jobs, size_t n, bool more)
{
    struct query *q = arg;
    struct answer_error e = { 0 };

    if (status != 0) {
        e = answer_of_store(status, ANSWER_INTERNAL, "job");
    }
    q->fn.jobs(q->arg, status != 0 ? &e : NULL, jobs, status != 0 ? 0 : n,
               status == 0 && more && n > 0 ? jobs[n - 1]->name : NULL);
    query_free(q);
}

void node_job_list(struct node *n, struct str after, size_t limit, answer_jobs_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, NULL, arg);

    q->fn.jobs = fn;
    job_store_list_jobs(n->store, scope_of(q), after, limit, on_jobs, q);
}

void node_job_list_revisions(struct node *n, struct str name, uint32_t below, size_t limit,
                             answer_jobs_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, NULL, arg);

    q->fn.jobs = fn;
    job_store_list_revisions(n->store, scope_of(q), name, below, limit, on_jobs, q);
}
