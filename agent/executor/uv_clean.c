/* Removes the directories of attempts that are no longer needed, and payloads without a run. The
 * launcher's directories are removed by requests to the launcher. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/executor/uv_executor_internal.h"
#include "agent/jobs/uv_store.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { REMOVING_MAX = 32 }; /* removal requests in flight to the launcher */
/* More pending removals than this count as a backlog. Every small run adds a removal, so a busy
 * node always has some. */
enum { WAITING_MANY = 128 };
/* store lookups in flight while scanning for directories without a run */
enum { CHECKING_MAX = 128 };
enum { STRAY_MS = 60 * 1000 };

struct executor_removal {
    struct list link;
    struct ulid run;
    uint32_t attempt;
};

void executor_removals_tick(struct node *n)
{
    while (n->executor->removing < REMOVING_MAX && !list_empty(&n->executor->removals) &&
           !n->closing) {
        struct executor_removal *r =
            LIST_ITEM(n->executor->removals.next, struct executor_removal, link);
        if (sandbox_client_remove_run(n->launcher, r->run, r->attempt) != 0) {
            return; /* the launcher is busy: continue at the next tick */
        }
        n->executor->removing++;
        n->executor->removals_len--;
        list_remove(&r->link);
        mem_free(r);
    }
}

void executor_remove_sandbox(struct node *n, struct ulid run, uint32_t attempt)
{
    struct executor_removal *r = mem_zalloc(sizeof(*r));

    r->run = run;
    r->attempt = attempt;
    list_push_back(&n->executor->removals, &r->link);
    n->executor->removals_len++;
    executor_removals_tick(n);
}

void executor_on_removed(void *arg, struct ulid run, uint32_t attempt, int rc, const char *text)
{
    struct node *n = arg;

    if (n->executor->removing > 0) {
        n->executor->removing--;
    }
    if (rc != 0 && rc != -ENOENT && rc != -EBUSY) {
        log_warn("the directory of run %s, attempt %u, was not removed: %s", ULID_TEXT(run),
                 attempt, text);
    }
    executor_removals_tick(n);
    if (!executor_is_removing(n)) {
        n->executor->owner->removed(n);
    }
}

/* ---- workers' outputs in db/answers, which the agent process removes itself ---- */

struct answers_job {
    int dir;
    struct buf names; /* SANDBOX_DIR_CAP bytes each */
};

static void answers_release(void *p)
{
    buf_release(&((struct answers_job *)p)->names);
}

static void answers_work(void *p)
{
    struct answers_job *job = p;

    for (size_t at = 0; at < job->names.len; at += SANDBOX_DIR_CAP) {
        /* remove stdout before the other files, as sandbox_output_open() expects */
        char first[SANDBOX_DIR_CAP + 8];
        (void)snprintf(first, sizeof first, "%.*s/stdout", SANDBOX_DIR_CAP - 1,
                       job->names.data + at);
        (void)unlinkat(job->dir, first, 0);
        (void)sys_remove_tree(job->dir, job->names.data + at, NULL);
    }
    buf_release(&job->names);
}

static void answers_tick(struct node *n);

static void answers_done(void *arg)
{
    struct node *n = arg;

    answers_tick(n);
    if (!executor_is_removing(n)) {
        n->executor->owner->removed(n);
    }
}

static void answers_tick(struct node *n)
{
    struct executor *x = n->executor;

    if (x->answers_job != NULL && x->answers_gone.len != 0) {
        x->answers_job->names = x->answers_gone;
        buf_init(&x->answers_gone, SIZE_MAX / 2);
        SCOPE_WORK(&x->answers_job, answers_work, answers_done, n);
    }
}

void executor_remove_answer(struct node *n, struct ulid run, uint32_t attempt)
{
    char name[SANDBOX_DIR_CAP] = "";

    sandbox_dir_name(run, attempt, name);
    INSIST(buf_add(&n->executor->answers_gone, name, sizeof name) == 0);
    answers_tick(n);
}

void executor_remove(struct node *n, struct ulid run, uint32_t attempt)
{
    char name[SANDBOX_DIR_CAP];

    sandbox_dir_name(run, attempt, name);
    if (executor_dir_of(&n->dirs, name) == n->dirs.answers) {
        executor_remove_answer(n, run, attempt);
    } else {
        executor_remove_sandbox(n, run, attempt);
    }
}

void executor_removals_init(struct node *n)
{
    struct executor *x = n->executor;

    list_init(&x->removals);
    buf_init(&x->answers_gone, SIZE_MAX / 2);
    x->answers_job = scope_alloc(&n->scope, sizeof *x->answers_job, answers_release);
    x->answers_job->dir = n->dirs.answers;
}

void executor_removals_free(struct node *n)
{
    struct list *removals = &n->executor->removals;

    buf_release(&n->executor->answers_gone);
    while (!list_empty(removals)) {
        struct executor_removal *r = LIST_ITEM(removals->next, struct executor_removal, link);
        list_remove(&r->link);
        mem_free(r);
    }
}

void executor_remove_ended(struct node *n, struct ulid run, uint32_t attempt)
{
    if (attempt_match(n, run, attempt) == NULL) {
        executor_remove(n, run, attempt);
    }
}

bool executor_is_removing(const struct node *n)
{
    return n->executor->removals_len + n->executor->answers_gone.len / SANDBOX_DIR_CAP >
           WAITING_MANY;
}

/* ---- orphaned directories ---- */

struct orphan {
    struct node *node;
    struct ulid run;
    uint32_t attempt;
};

static void on_looked_up(void *arg, int status, const struct run *run, bool own)
{
    struct orphan o = *(struct orphan *)arg;

    (void)scope_end(scope_of(arg));
    o.node->executor->checking--;
    /* Keep the directory of an attempt that still exists: its remote owner may need the output. */
    const struct attempt *a = attempt_find(o.node, o.run);
    bool is_here = a != NULL && a->run.attempt == o.attempt;
    /* Another node owns the run. If the run has ended here, this may be the only copy of its
     * output. */
    const bool is_foreign = status == 0 && !own &&
                            !(run_is_ended(run) && o.attempt <= run->attempt &&
                              base_is_self(o.node, str_of(run->node)));
    /* -ENOENT: retention deleted the run (or it was never durable) before its directory. */
    const bool forgotten =
        (status == -ENOENT || is_foreign) && !o.node->executor->owner->has(o.node, o.run);
    /* The directory is also obsolete if its output is in the store: the agent stopped after that
     * commit, but before the removal. */
    const bool is_row =
        status == 0 && (run_is_ended(run) || o.attempt < run->attempt) &&
        job_bodies_read(o.node->dirs.rows,
                        (struct job_body_key){ o.run, JOB_BODY_OUTPUT, o.attempt }, NULL) == 0;
    if (!is_here && (forgotten || is_row)) {
        executor_remove(o.node, o.run, o.attempt);
    }
}

void executor_orphan_check(struct node *n, struct ulid id, uint32_t attempt)
{
    struct orphan *o = scope_open(&n->scope, sizeof(*o), NULL);

    *o = (struct orphan){ .node = n, .run = id, .attempt = attempt };
    n->executor->checking++;
    job_store_get_known(n->store, scope_of(o), id, on_looked_up, o);
}

/* ---- orphaned payloads ---- */

/* A payload is written before its run's record, so a crash can leave it behind. A run that is
 * being accepted looks alike, so a file is removed only if it is unchanged and unknown a minute
 * later. */
struct stray_payload {
    struct node *node;
    struct ulid run;
    struct scope_timer timer;
    ino_t inode; /* of the file at the first store lookup; 0: that lookup is under way */
};

static void look_up_payload(void *arg);

static void on_payload_looked_up(void *arg, int status, const struct run *run, bool own)
{
    struct stray_payload *p = arg;
    struct node *n = p->node;
    char id[ULID_TEXT_CAP];
    struct stat st;

    if (status == -ENOENT && attempt_find(n, p->run) == NULL &&
        !n->executor->owner->has(n, p->run) &&
        fstatat(n->dirs.spool, ulid_format(p->run, id), &st, AT_SYMLINK_NOFOLLOW) == 0) {
        if (p->inode == 0) {
            p->inode = st.st_ino;
            scope_timer_start(scope_of(p), &p->timer, STRAY_MS, 0, look_up_payload, p);
            return;
        }
        if (p->inode == st.st_ino) {
            files_remove(n->dirs.spool, id);
        }
    }
    n->executor->checking--;
    (void)scope_end(scope_of(p));
}

static void look_up_payload(void *arg)
{
    struct stray_payload *p = arg;

    job_store_get_known(p->node->store, scope_of(p), p->run, on_payload_looked_up, p);
}

static void check_payload(struct node *n, struct ulid run)
{
    struct stray_payload *p = scope_open(&n->scope, sizeof *p, NULL);

    *p = (struct stray_payload){ .node = n, .run = run };
    n->executor->checking++;
    look_up_payload(p);
}

/* ---- the scan for orphaned directories and payloads, after each start ---- */

void executor_orphans_tick(struct node *n)
{
    struct executor *x = n->executor;
    struct ulid run;
    uint32_t attempt;

    while (x->walk != NULL && x->checking < CHECKING_MAX) {
        const char *name = files_walk_next(x->walk);
        if (name == NULL) {
            files_walk_free(x->walk);
            const bool is_done = x->walked_dir == n->dirs.spool;
            x->walked_dir = x->walked_dir == n->dirs.runs ? n->dirs.answers : n->dirs.spool;
            x->walk = is_done ? NULL : files_walk_new(x->walked_dir);
        } else if (x->walked_dir == n->dirs.spool) {
            if (ulid_parse(str_of(name), &run) == 0) {
                check_payload(n, run);
            }
        } else if (sandbox_dir_parse(str_of(name), &run, &attempt) == 0 &&
                   !x->hooks->knows(n, run)) {
            executor_orphan_check(n, run, attempt);
        }
    }
}
