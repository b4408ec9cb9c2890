/*
 * Jobs after jobs. The record of an end says in the same transaction which jobs have to start after
 * it; the transaction that accepts such a run takes that back. So whatever is cut off in between is
 * known to the next start, however late that is, and nothing comes twice.
 *
 *   run ends ── STORE: record + what it owes ── ENDED ─┬─ alone: the job is submitted
 *                                                      └─ fan-in: uv_fan.c
 *   start ── documents are read ── what is owed is read ── goes the same way
 *
 * Before the documents are read nobody knows who comes after a run that ends: it owes "whoever".
 * An output or results that become a payload go from file to file, never into memory as a whole.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/base/uv_bodies.h"
#include "agent/triggers/after.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/ustar.h"

enum {
    OUTPUT_MAX = 64 * 1024 * 1024, /* bytes of an output that becomes a payload */
    OUTPUT_PIECE = 64 * 1024,
    FLYING_MAX = 64,      /* submitted at a time */
    WAITING_MAX = 100000, /* more stay in the store until the next start */
    AGAIN_MS = 2000,      /* after a refusal */
    AGAIN_AT_ONCE = 1000, /* that many of those that were refused */
    PATIENCE = 15,        /* tries while no node is known that has the image, or could run it */
};

/* Jobs that have to start after others. */
struct triggers_after {
    struct node *node;
    struct list waiting;          /* struct following */
    struct list late;             /* refused: again when the timer says */
    size_t flying_len;            /* being submitted */
    size_t len;                   /* all of them */
    uint64_t files;               /* payloads made so far */
    const struct job_owed *ended; /* while an end is told: what it owes */
    size_t ended_len;
    uint64_t rows_written, rows_durable; /* of fan-ins */
    struct scope_timer timer;
    struct log_limit limit;
    bool named;    /* what comes after ends of before the documents were read */
    bool taken_up; /* what earlier lives owe */
};

static struct triggers_after *own(const struct node *n)
{
    return n->triggers->own[TRIGGER_AFTER];
}

/* A pool job: makes the payload of a run that follows another. */
struct payload_job {
    struct node_dirs dirs;
    struct ulid run; /* that it follows */
    uint32_t attempt;
    char spool[32];     /* the payload in spool/; "": there is none, or it is handed over */
    uint32_t *attempts; /* it follows a batch: the last of each of its runs; 0: none */
    uint32_t attempts_len;
    bool files;           /* its payload is the other's results, not its output */
    uint64_t files_bytes; /* of those; 0: it left none */
    uint64_t bytes;       /* of its payload */
    int rc;
    struct err error;
};

/* A run that follows another, in a scope of its own. */
struct following {
    struct list link; /* after.waiting or .late */
    struct node *node;
    struct job_owed owed;
    uint64_t rows; /* it waits until so many rows are durable */
    unsigned tries;
    unsigned lacks;              /* those that ended for want of the image, or of a node */
    struct payload_job *payload; /* of this try; NULL: it wants none */
};

/* An end on its way to the disk, with what it owes. */
struct ending {
    struct node *node;
    job_store_done_fn *fn;
    void *arg;
    struct job_owed *v;
    size_t len;
};

/* ---- what an end owes ---- */

static void owe(struct node *n, enum job_owed_name which, const char *name,
                const struct job_owed *v, size_t len)
{
    base_asked(job_store_owe(n->store, which, str_of(name), v, len));
}

/* ---- circles ---- */

/* Is `start` the job? If not, what it comes after is to be looked at, unless this walk was there.
 */
static bool look_behind(struct triggers *t, const char *job, const char *start, struct list *behind)
{
    struct trigger_entry *x = map_get(&t->jobs, str_of(job));

    if (x != NULL && x->walk != t->walks) {
        x->walk = t->walks;
        list_push_back(behind, &x->behind);
    }
    return strcmp(job, start) == 0;
}

/* Does any chain of jobs after jobs lead from `job` back to `start`? A walk looks at each job once,
 * however many chains lead there. */
static bool leads_back(struct triggers *t, const char *job, const char *start)
{
    struct list behind;

    list_init(&behind);
    bool found = look_behind(t, job, start, &behind);
    while (!list_empty(&behind)) {
        struct trigger_entry *x = LIST_ITEM(behind.next, struct trigger_entry, behind);
        list_remove(&x->behind);
        for (size_t i = 0; !found && i < x->set->after_len; i++) {
            const struct trigger_after *a = &x->set->after[i];
            for (size_t k = 0; !found && k < a->jobs_len; k++) {
                found = look_behind(t, a->jobs[k], start, &behind);
            }
        }
    }
    return found;
}

static void check(struct node *n, const char *job, const struct trigger_set *set,
                  struct job_problems *problems)
{
    n->triggers->walks++;
    for (size_t i = 0; i < set->after_len; i++) {
        for (size_t k = 0; k < set->after[i].jobs_len; k++) {
            if (leads_back(n->triggers, set->after[i].jobs[k], job)) {
                char field[64];
                char detail[160];
                (void)snprintf(field, sizeof field, "triggers.after[%zu].job", i);
                (void)snprintf(detail, sizeof detail,
                               "'%.60s' runs after this job, in the end: a circle",
                               set->after[i].jobs[k]);
                job_problem_add(problems, field, detail);
                return;
            }
        }
    }
}

/* It would go on for ever. Such a document is refused, but two can be applied at once. */
static bool in_circle(struct node *n, const char *prior, const char *job)
{
    unsigned hidden = 0;

    n->triggers->walks++;
    if (!leads_back(n->triggers, prior, job)) {
        return false;
    }
    if (log_limit_ok(&own(n)->limit, loop_now_ms(n->loop), &hidden)) {
        log_error("job '%s' is not started after '%s': they come after each other, in a circle",
                  job, prior);
    }
    return true;
}

/* All that comes after this end, as the documents stand; the caller frees *ret. */
static size_t owed_after(struct node *n, const struct job_owed *end, struct job_owed **ret)
{
    const struct trigger_group *g = triggers_group(n, TRIGGER_AFTER, false, end->prior);
    size_t len = 0;

    *ret = NULL;
    if (g == NULL) {
        return 0;
    }
    LIST_EACH (l, &g->refs) {
        len++;
    }
    struct job_owed *v = mem_calloc(len, sizeof *v);
    if (v == NULL) {
        base_out_of_memory("what comes after a run");
    }
    len = 0;
    LIST_EACH (l, &g->refs) {
        const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
        const struct trigger_after *a = &r->entry->set->after[r->i];
        if (!a->common.paused && trigger_after_wants(a, end->prior, end->succeeded) &&
            !in_circle(n, end->prior, r->entry->name)) {
            v[len] = *end;
            triggers_owed_name(r->entry, r->i, end->prior, &v[len++]);
        }
    }
    *ret = v;
    return len;
}

/* What an end owes before the documents are read: a job that is named later. */
static void end_of(const struct run *run, struct job_owed *ret)
{
    char id[ULID_TEXT_CAP];

    *ret = (struct job_owed){ .run = run->id,
                              .attempt = run->attempt,
                              .succeeded = run->state == RUN_SUCCEEDED };
    (void)str_copy(ret->prior, sizeof ret->prior, str_of(run->job));
    ulid_format(run->id, id);
    (void)snprintf(ret->key, sizeof ret->key, "ended:%s", id);
    memcpy(ret->together, ret->key, sizeof ret->together);
}

/* fn() tells everybody of the end. What comes after it is what was written down with it, whatever
 * the documents say by now. */
static void on_end(void *arg, int status)
{
    const struct ending *x = arg;
    struct triggers_after *a = own(x->node);

    a->ended = x->v;
    a->ended_len = x->len;
    x->fn(x->arg, status);
    a->ended = NULL;
    a->ended_len = 0;
}

static void ending_release(void *p)
{
    mem_free(((struct ending *)p)->v);
}

void triggers_after_store(struct node *n, struct scope *scope, const struct run *run,
                          job_store_done_fn *fn, void *arg)
{
    struct ending *x = base_alloc(scope, sizeof *x, ending_release);
    struct job_owed whoever;

    end_of(run, &whoever);
    /* A batch is one end. */
    bool counts = run->job[0] != '\0' && !run_is_of_batch(run);
    bool unknown = !n->triggers->loaded && counts;
    *x = (struct ending){ .node = n, .fn = fn, .arg = arg };
    x->len = unknown || !counts ? 0 : owed_after(n, &whoever, &x->v);
    base_asked(job_store_end_run(n->store, scope, run, unknown ? &whoever : x->v,
                                 unknown ? 1 : x->len, on_end, x));
}

/* ---- starting what is owed ---- */

static void pump(struct node *n);

static void on_time(void *arg);

static void payload_release(void *p)
{
    struct payload_job *job = p;

    if (job->spool[0] != '\0') {
        files_remove(job->dirs.spool, job->spool);
    }
    mem_free(job->attempts);
}

static void following_free(struct following *f)
{
    list_remove(&f->link);
    (void)scope_end(scope_of(f));
}

/* Neither the store nor this node has to start it any more. */
static void settled(struct following *f)
{
    owe(f->node, JOB_OWED_KEY, f->owed.key, NULL, 0);
    own(f->node)->len--;
    following_free(f);
}

/* Its submit was answered, or did not begin. */
static void landed(struct following *f)
{
    own(f->node)->flying_len--;
}

static void give_up(struct following *f, const char *why)
{
    log_warn("job '%s' is not started after a run of '%s': %s", f->owed.job, f->owed.prior, why);
    settled(f);
}

/* Does it help to wait? */
static bool may_pass(struct following *f, enum answer_code code)
{
    if (code == ANSWER_UNKNOWN_IMAGE || code == ANSWER_NO_MATCH) {
        return f->lacks++ < PATIENCE;
    }
    return code != ANSWER_UNKNOWN_JOB && code != ANSWER_BAD_JSON &&
           code != ANSWER_INVALID_DOCUMENT && code != ANSWER_INVALID_OPTIONS &&
           code != ANSWER_KEY_REUSED;
}

static void try_again(struct following *f, const char *why)
{
    struct triggers_after *a = own(f->node);

    if (f->tries++ == 0) {
        unsigned hidden = 0;
        if (log_limit_ok(&a->limit, loop_now_ms(f->node->loop), &hidden)) {
            log_warn("job '%s' waits to be started after a run of '%s': %s", f->owed.job,
                     f->owed.prior, why);
        }
    }
    f->payload = scope_free(f->payload);
    list_push_back(&a->late, &f->link);
    if (!scope_timer_active(&a->timer)) {
        scope_timer_start(&a->node->scope, &a->timer, AGAIN_MS, 0, on_time, a);
    }
}

static void on_followed(void *arg, const struct answer_error *error, const struct run *run,
                        bool replayed)
{
    struct following *f = arg;
    struct node *n = f->node;

    if (scope_ended(scope_of(f))) {
        return; /* the next start finds it in the store */
    }
    landed(f);
    if (error == NULL && replayed) {
        settled(f); /* another node has started it, and this store still owes it */
    } else if (error == NULL) {
        own(n)->len--;
        following_free(f);
    } else if (may_pass(f, error->code)) {
        if (error->code == ANSWER_TOO_FEW || error->code == ANSWER_CONFLICT) {
            /* It was accepted here, but not by enough others, and is forgotten again: then so is
             * what it was owed for. */
            owe(n, JOB_OWED_KEY, f->owed.key, &f->owed, 1);
        }
        try_again(f, error->detail);
    } else {
        give_up(f, error->detail);
    }
    pump(n);
}

/* The `after` that the job is owed for, as the documents stand now; NULL: there is none any more.
 */
static const struct trigger_after *after_of(const struct node *n, const struct job_owed *o)
{
    const struct trigger_entry *x = triggers_entry(n, str_of(o->job));
    const struct trigger_after *a =
        x != NULL && o->place < x->set->after_len ? &x->set->after[o->place] : NULL;

    return a != NULL && trigger_after_wants(a, o->prior, o->succeeded) ? a : NULL;
}

/* prior: the record of the run that it follows; NULL: that has gone on, or is gone. */
static void submit(struct following *f, const struct run *prior)
{
    const struct trigger_after *a = after_of(f->node, &f->owed);
    struct payload_job *job = f->payload;
    struct runs_submit_args s = { .job = str_of(f->owed.job),
                                  .trigger = RUN_TRIGGER_AFTER,
                                  .cause = { .trigger =
                                                 str_of(a != NULL ? a->common.name : f->owed.prior),
                                             .run = f->owed.run,
                                             .job = str_of(f->owed.prior),
                                             .end = prior },
                                  .spool_name = str_of(job != NULL ? job->spool : ""),
                                  .payload_bytes = job != NULL ? job->bytes : 0,
                                  .idempotency_key = str_of(f->owed.key) };

    if (prior != NULL) {
        run_trace_of(prior, &s.cause.trace);
    }
    triggers_hash(s.idempotency_key, s.request_hash);
    runs_submit(f->node, &s, on_followed, f);
    if (job != NULL) {
        job->spool[0] = '\0'; /* runs_submit() has it, whatever it answers */
    }
}

static void on_prior(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct following *f = arg;

    /* Several that were waited for together are known without their attempts. */
    bool same = status == 0 && run_is_ended(run) &&
                (f->owed.attempt == 0 || f->owed.attempt == run->attempt);
    submit(f, same ? run : NULL);
}

/* How the run ended that it follows: the new one is told. */
static void ask_prior(struct following *f)
{
    base_asked(job_store_get_record(f->node->store, scope_of(f), f->owed.run, on_prior, f));
}

/* The whole output into the file. */
static int copy_output(struct payload_job *job, struct sandbox_output *o, int fd, struct err *e)
{
    char *piece = mem_alloc(OUTPUT_PIECE);
    int rc = piece == NULL ? err_set(e, -ENOMEM, "read its output") : 0;
    uint64_t pos = 0;
    size_t n = 1;

    while (rc == 0 && n != 0) {
        rc = sandbox_output_read(o, SANDBOX_STDOUT, &pos, piece, OUTPUT_PIECE, &n, e);
        job->bytes += rc == 0 ? n : 0;
        if (job->bytes > OUTPUT_MAX) {
            rc = err_say(e, -EFBIG, "its output is over %d bytes", OUTPUT_MAX);
        } else if (rc == 0 && (rc = sys_write_full(fd, piece, n)) != 0) {
            (void)err_set(e, rc, "keep its output");
        }
    }
    mem_free(piece);
    return rc;
}

static int copy_run(struct payload_job *job, struct ulid run, uint32_t attempt, int fd,
                    struct err *e)
{
    struct sandbox_output *o = NULL;
    int rc = bodies_open_output(&job->dirs, run, attempt, &o, e);

    rc = rc == 0 ? copy_output(job, o, fd, e) : rc;
    sandbox_output_free(o);
    return rc;
}

/* One after the other, in the order of the batch's lines. */
static int copy_batch(struct payload_job *job, int fd, struct err *e)
{
    int rc = 0;

    for (uint32_t i = 0; rc == 0 && i < job->attempts_len; i++) {
        rc = job->attempts[i] != 0
                 ? copy_run(job, ulid_plus(job->run, (int64_t)i + 1), job->attempts[i], fd, e)
                 : 0;
        rc = rc == -ENOENT ? 0 : rc; /* it never came so far as to write anything */
    }
    return rc;
}

/* A run that left no files hands on a tar file without entries, which every tar can read. */
static int copy_results(struct payload_job *job, int fd, struct err *e)
{
    AUTO_FD int tar = -1;

    if (job->files_bytes != 0 &&
        (tar = runs_results_open(&job->dirs, job->run, job->attempt, job->files_bytes)) < 0) {
        return err_set(e, tar, "open its files");
    }
    char *piece = mem_zalloc(OUTPUT_PIECE);
    int rc = piece == NULL ? -ENOMEM : 0;
    while (rc == 0 && job->bytes < (tar >= 0 ? job->files_bytes : USTAR_END)) {
        ssize_t n = tar >= 0 ? sys_pread_full(tar, piece, OUTPUT_PIECE, job->bytes) : USTAR_END;
        rc = n < 0 ? (int)n : n == 0 ? -EIO : sys_write_full(fd, piece, (size_t)n);
        job->bytes += rc == 0 ? (uint64_t)n : 0;
    }
    mem_free(piece);
    return rc == 0 ? 0 : err_set(e, rc, "copy its files");
}

static void read_output(void *p)
{
    struct payload_job *job = p;
    AUTO_FD int fd = files_new(job->dirs.spool, job->spool);

    if (fd < 0) {
        job->rc = err_set(&job->error, fd, "keep its output");
    } else if (job->files) {
        job->rc = copy_results(job, fd, &job->error);
    } else {
        job->rc = job->attempts != NULL ? copy_batch(job, fd, &job->error)
                                        : copy_run(job, job->run, job->attempt, fd, &job->error);
    }
    if (job->rc != 0 || job->bytes == 0) {
        files_remove(job->dirs.spool, job->spool);
        job->spool[0] = '\0';
    }
}

static void output_read(void *arg)
{
    struct following *f = arg;
    struct node *n = f->node;

    if (f->payload->rc == 0) {
        ask_prior(f);
        return;
    }
    landed(f);
    if (f->payload->rc == -ENOENT || f->payload->rc == -EFBIG) {
        give_up(f, err_text(&f->payload->error));
    } else {
        try_again(f, err_text(&f->payload->error)); /* a full disk, for one */
    }
    pump(n);
}

static void begin_reading(struct following *f)
{
    struct triggers_after *a = own(f->node);

    (void)snprintf(f->payload->spool, sizeof f->payload->spool, "after-%llu",
                   (unsigned long long)++a->files);
    SCOPE_WORK(&f->payload, read_output, output_read, f);
}

static void on_batched(void *arg, int status, const struct job_store_batched *v, size_t n)
{
    struct following *f = arg;

    for (size_t i = 0; status == 0 && i < n; i++) {
        f->payload->attempts[v[i].index] = v[i].attempt;
    }
    begin_reading(f);
}

/* attempt: the record of the one that the job follows; NULL: there is none any more. */
static void begin_results(struct following *f, const struct run *attempt)
{
    struct node *n = f->node;
    const char *why = attempt == NULL ? "its record is gone, and its files with it"
                      : run_is_batch(attempt)
                          ? "a batch has no files to hand on; \"payload\": \"output\" works for one"
                      : attempt->files_bytes > n->settings.http.max_body_bytes
                          ? "its files are more than a payload may be (http.max_body_bytes)"
                          : NULL;

    if (why != NULL) {
        landed(f);
        give_up(f, why);
        pump(n);
        return;
    }
    f->payload->files_bytes = attempt->files_bytes;
    begin_reading(f);
}

static void on_attempts(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct following *f = arg;
    const struct run *attempt = NULL;

    for (size_t i = 0; status == 0 && i < len; i++) {
        attempt = runs[i].attempt == f->owed.attempt ? &runs[i] : attempt;
    }
    begin_results(f, attempt);
}

static void on_source(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct following *f = arg;

    if (f->payload->files && status == 0 &&
        run->attempt != f->owed.attempt) { /* it was retried since */
        base_asked(job_store_attempts(f->node->store, scope_of(f), run->id, on_attempts, f));
        return;
    }
    if (f->payload->files && status != 0 && status != -ENOENT) {
        landed(f);
        try_again(f, err_name(status));
        return;
    }
    if (f->payload->files) {
        begin_results(f, status == 0 ? run : NULL);
        return;
    }
    if (status != 0 || !run_is_batch(run)) {
        begin_reading(f);
        return;
    }
    f->payload->attempts = mem_calloc(run->batch_len, sizeof f->payload->attempts[0]);
    f->payload->attempts_len = run->batch_len;
    if (f->payload->attempts == NULL) {
        base_out_of_memory("a run after a batch");
    }
    base_asked(
        job_store_batched(f->node->store, scope_of(f), run->id, run->batch_len, on_batched, f));
}

static void fly(struct following *f, bool wants_output, bool files)
{
    struct node *n = f->node;
    struct triggers_after *a = own(n);
    struct answer_error error;

    list_remove(&f->link);
    if (wants_output && runs_admits(n, 0, &error) != ANSWER_OK) {
        try_again(f, error.detail); /* the output is copied when there is room for the run */
        return;
    }
    a->flying_len++;
    if (!wants_output) {
        ask_prior(f);
        return;
    }
    f->payload = base_alloc(scope_of(f), sizeof *f->payload, payload_release);
    *f->payload = (struct payload_job){
        .dirs = n->dirs, .run = f->owed.run, .attempt = f->owed.attempt, .files = files
    };
    base_asked(job_store_get_record(n->store, scope_of(f), f->owed.run, on_source, f));
}

/* Starts what waits, as far as there is room. */
static void pump(struct node *n)
{
    struct triggers_after *a = own(n);

    while (a->flying_len < FLYING_MAX && !list_empty(&a->waiting)) {
        struct following *f = LIST_ITEM(a->waiting.next, struct following, link);
        if (f->rows > a->rows_durable) {
            return;
        }
        const struct trigger_after *now = after_of(n, &f->owed);
        if (now == NULL || now->common.paused) {
            settled(f); /* paused, or gone, while it waited */
        } else {
            fly(f, now->payload, now->files);
        }
    }
}

/* A disk that refuses the row holds no job back. */
static void on_row_durable(void *arg, int status)
{
    struct node *n = arg;

    if (!n->closing) {
        own(n)->rows_durable++;
        pump(n);
    }
}

int triggers_after_write(struct node *n, struct str key, struct str value, struct err *e)
{
    int rc = table_write(n->table, TABLE_SCHEDULE, key, value, on_row_durable, n, e);

    own(n)->rows_written += rc == 0 ? 1 : 0;
    return rc;
}

static void take_up(struct node *n);

static void on_time(void *arg)
{
    struct triggers_after *a = arg;
    struct node *n = a->node;

    if (!a->taken_up) {
        take_up(n);
        return;
    }
    for (size_t i = 0; i < AGAIN_AT_ONCE && !list_empty(&a->late); i++) {
        struct list *l = a->late.next;
        list_remove(l);
        list_push_back(&a->waiting, l);
    }
    if (!list_empty(&a->late)) {
        scope_timer_start(&a->node->scope, &a->timer, AGAIN_MS, 0, on_time, a);
    }
    pump(n);
}

static void follow(struct node *n, const struct job_owed *o)
{
    struct triggers_after *a = own(n);
    unsigned hidden = 0;

    if (a->len == WAITING_MAX) {
        if (log_limit_ok(&a->limit, loop_now_ms(n->loop), &hidden)) {
            log_error("job '%s' is started after a run of '%s' when this node starts again: %d "
                      "others wait already",
                      o->job, o->prior, WAITING_MAX);
        }
        return;
    }
    struct following *f = base_open(&n->scope, sizeof *f, NULL);
    a->len++;
    f->node = n;
    f->owed = *o;
    f->rows = a->rows_written;
    list_init(&f->link);
    list_push_back(&a->waiting, &f->link);
}

/* An end, now or of an earlier life, and one job that comes after it. */
static void came(struct node *n, const struct job_owed *o, bool earlier)
{
    const struct trigger_entry *x = triggers_entry(n, str_of(o->job));
    const struct trigger_after *a = after_of(n, o);
    struct job_owed alone = *o;

    if (a == NULL) {
        owe(n, JOB_OWED_KEY, o->key, NULL, 0); /* the document has changed since */
        return;
    }
    if (strcmp(o->together, o->key) == 0) {
        if (a->jobs_len > 1) {
            triggers_fan_started(n, x, o);
        }
    } else if (a->jobs_len > 1) {
        if (!triggers_fan_came(n, x, o, earlier, &alone)) {
            return;
        }
    } else {
        /* The job waited for several others when this was written, and waits for one now. */
        memcpy(alone.together, alone.key, sizeof alone.together);
        owe(n, JOB_OWED_UNTIL, alone.key, &alone, 1);
    }
    follow(n, &alone);
}

void triggers_after_ended(struct node *n)
{
    struct triggers_after *a = own(n);

    if (!a->taken_up || n->closing) {
        return; /* it is in the store */
    }
    for (size_t i = 0; i < a->ended_len; i++) {
        came(n, &a->ended[i], false);
    }
    pump(n);
}

void triggers_after_row(void *arg, const struct table_row_view *row,
                        const struct table_row_view *old)
{
    struct node *n = arg;
    struct job_owed alone;

    if (row != NULL && own(n)->taken_up && !n->triggers->recording &&
        triggers_fan_row(n, row->key, &alone)) {
        follow(n, &alone);
        pump(n);
    }
}

/* ---- documents ---- */

/* What was counted for a fan-in goes on counting as long as it waits for the same. */
static void changed(struct node *n, const struct trigger_entry *before,
                    const struct trigger_entry *now, const int64_t *resumed_us)
{
    for (size_t i = 0; before != NULL && i < before->set->after_len; i++) {
        const struct trigger_after *a = &before->set->after[i];
        if (a->jobs_len > 1 && (now == NULL || i >= now->set->after_len ||
                                !trigger_after_same(a, &now->set->after[i]))) {
            triggers_fan_drop(n, before, i);
        }
    }
}

static const char *text(const void *item, size_t k, bool *ret_pattern)
{
    const struct trigger_after *a = item;

    *ret_pattern = false;
    return k < a->jobs_len ? a->jobs[k] : NULL;
}

/* ---- for the API ---- */

static void list(const struct triggers_one *t, struct json_w *w)
{
    const struct trigger_after *a = t->item;

    json_kv_cstr(w, "on", trigger_after_on_name(a->on));
    json_kv_bool(w, "paused", a->common.paused);
}

static void test(const struct triggers_one *t, const struct triggers_input *in, struct json_w *w)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct trigger_after *a = t->item;
    struct str state = { 0 };
    struct str job = { 0 };
    bool named = false;

    if (json_parse(in->body.p, in->body.n, NULL, &doc, NULL) == 0) {
        (void)json_str(json_get(json_root(doc), "state"), &state);
        (void)json_str(json_get(json_root(doc), "job"), &job);
    }
    for (size_t i = 0; i < a->jobs_len; i++) {
        named = named || job.n == 0 || str_eqs(job, a->jobs[i]);
    }
    bool end = a->on == TRIGGER_AFTER_ENDED ||
               (a->on == TRIGGER_AFTER_SUCCEEDED) == str_eqs(state, "succeeded");
    triggers_verdict(w, t, named && end && state.n != 0,
                     state.n == 0      ? "say how the other job ended: {\"state\": \"succeeded\"}"
                     : !named          ? "it does not come after that job"
                     : !end            ? "it does not come after such an end"
                     : a->jobs_len > 1 ? "it comes when all of its jobs have ended so"
                                       : "it comes after such an end");
}

/* ---- start and end ---- */

/* Ends of before the documents were read get what comes after them. False: there were none. */
static bool whoever_named(struct node *n, const struct job_owed *v, size_t len)
{
    bool any = false;

    for (size_t i = 0; i < len; i++) {
        struct job_owed *after;
        if (v[i].job[0] == '\0') {
            size_t after_len = owed_after(n, &v[i], &after);
            owe(n, JOB_OWED_KEY, v[i].key, after, after_len);
            mem_free(after);
            any = true;
        }
    }
    return any;
}

/* What earlier lives owe. Ends that were written before this was asked for are among it; those that
 * are written later are heard of after this. */
static void on_owed(void *arg, int status, const struct job_owed *v, size_t len)
{
    struct node *n = arg;
    struct triggers_after *a = own(n);

    if (status != 0) {
        unsigned hidden = 0;
        if (log_limit_ok(&a->limit, loop_now_ms(n->loop), &hidden)) {
            log_error("which jobs have to start after earlier runs could not be read: %s; trying "
                      "again",
                      err_name(status));
        }
        scope_timer_start(&a->node->scope, &a->timer, AGAIN_MS, 0, on_time, a);
        return;
    }
    if (whoever_named(n, v, len)) {
        /* They are the newest now, and counted in the order of the rows. On a full disk they stay
         * what they were, and are tried again. */
        if (!a->named) {
            take_up(n);
        } else {
            scope_timer_start(&a->node->scope, &a->timer, AGAIN_MS, 0, on_time, a);
        }
        a->named = true;
        return;
    }
    a->taken_up = true;
    if (len == JOB_OWED_MAX) {
        log_warn("more than %d jobs have to start after earlier runs: the others wait for the next "
                 "start",
                 JOB_OWED_MAX);
    }
    for (size_t i = 0; i < len; i++) {
        came(n, &v[i], true);
    }
    if (a->len != 0) {
        log_info("%zu jobs are started after runs that ended before this start", a->len);
    }
    pump(n);
}

static void take_up(struct node *n)
{
    base_asked(job_store_owed(n->store, &n->scope, on_owed, n));
}

static int start(struct node *n, void *arg, struct err *e)
{
    struct triggers_after *a = arg;

    a->node = n;
    list_init(&a->waiting);
    list_init(&a->late);
    a->limit = (struct log_limit){ .period_ms = 60000, .burst = 5 };
    return 0;
}

const struct trigger_kind triggers_kind_after = {
    .name = "after",
    .size = sizeof(struct trigger_after),
    .name_at = offsetof(struct trigger_after, jobs),
    .unnamed = true,
    .run = RUN_TRIGGER_AFTER,
    .read = trigger_read_after,
    .check = check,
    .own_size = sizeof(struct triggers_after),
    .start = start,
    .loaded = take_up,
    .changed = changed,
    .text = text,
    .list = list,
    .test = test,
};
