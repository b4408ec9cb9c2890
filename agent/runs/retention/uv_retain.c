/* Retention: deletes ended runs that are too old or too many, with all their files. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/base/problem.h"
#include "agent/runs/keys/uv_claim.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/sys/sys.h"

enum {
    FIRST_MS = 2000, /* delay of the first check after the start */
    EVERY_MS = 1000,
    MINUTE_MS = 60000,
    PASS_BYTES =
        2 << 20, /* when runs of this size have ended, a pass does not wait for the timer */
    KEY_MS = JOB_STORE_KEY_HOURS * 3600 * 1000,
    SWEEP_ROUNDS = 60, /* minutes between two sweeps of unused image layers */
    /* interval for marking the images of waiting runs as used; the image store keeps a used image
     * for an hour */
    USES_MS = 1200000,
    USES_KNOWN = 64,
};

struct runs_retention {
    struct node *node;
    struct scope_timer timer;
    bool asking;        /* a retention request to the store is in flight */
    bool more;          /* the store has more runs to delete */
    uint64_t new_bytes; /* of the runs that have ended since the last pass began */
    uint64_t commits;   /* the store's commit count after the last retention pass */
    uint64_t busy_ms;   /* when the store was last seen with more commits than that */
    uint64_t minute_ms; /* when the once-a-minute work was last done */
    unsigned rounds;
    uint64_t uses_ms; /* when the images of waiting runs were last marked as used */
    /* the store's count of idempotency keys that it has dropped early, and when that last grew */
    uint64_t dropped_keys, dropped_keys_ms;
};

/* A pool job that removes the outputs which peers uploaded for deleted runs. They may be large. */
struct outputs_gone {
    int dir; /* the node's dirs.outputs */
    size_t n;
    struct job_store_gone v[];
};

static void remove_outputs_in_thread(void *p)
{
    const struct outputs_gone *x = p;
    char name[SANDBOX_DIR_CAP];

    for (size_t i = 0; i < x->n; i++) {
        for (uint32_t a = 1; a <= x->v[i].attempts; a++) {
            sandbox_dir_name(x->v[i].id, a, name);
            (void)sys_remove_tree(x->dir, name, NULL); /* most attempts have no directory here */
        }
    }
}

static void outputs_remove(struct node *n, const struct job_store_gone *gone, size_t len)
{
    if (len == 0) {
        return;
    }
    struct outputs_gone *x = scope_open(&n->scope, sizeof(*x) + len * sizeof(x->v[0]), NULL);
    x->dir = n->dirs.outputs;
    x->n = len;
    memcpy(x->v, gone, len * sizeof(x->v[0]));
    scope_work_last(x, remove_outputs_in_thread);
}

/* Removes an attempt's directory if it exists. The check saves the launcher a process for each
 * missing directory, and most runs that never started have none. */
static void remove_attempt_dir(struct node *n, struct ulid run, uint32_t attempt)
{
    char name[SANDBOX_DIR_CAP];
    struct run remote_attempt;

    /* The executor removes a remote attempt's directory itself. If it were removed here, an attempt
     * that is just being recovered after a restart would start again. */
    if (executor_remote_attempt(n, run, &remote_attempt) && remote_attempt.attempt == attempt) {
        return;
    }
    sandbox_dir_name(run, attempt, name);
    if (faccessat(executor_dir_of(&n->dirs, name), name, F_OK, 0) == 0 || errno != ENOENT) {
        executor_remove(n, run, attempt);
    }
}

void runs_retention_remove_files(struct node *n, const struct job_store_gone *gone, size_t len)
{
    char name[ULID_TEXT_CAP];
    char samples[SAMPLES_NAME_CAP];
    struct run remote_attempt;

    for (size_t i = 0; i < len; i++) {
        ulid_format(gone[i].id, name);
        if (!executor_remote_attempt(n, gone[i].id, &remote_attempt)) {
            files_remove(n->dirs.spool, name); /* else the attempt needs it, and removes it */
        }
        files_remove(n->dirs.copies, name);
        for (uint32_t a = 1; a <= gone[i].attempts; a++) {
            remove_attempt_dir(n, gone[i].id, a);
            executor_samples_name(gone[i].id, a, samples);
            files_remove(n->dirs.samples, samples);
        }
    }
    outputs_remove(n, gone, len);
}

void runs_retention_drop_replica(struct node *n, const struct run *run)
{
    const struct job_store_gone gone = { .id = run->id, .attempts = run->attempt };

    runs_retention_remove_files(n, &gone, 1);
}

static void count_dropped_keys(struct node *n, uint64_t total)
{
    struct runs_retention *x = n->runs->retention;

    if (total != x->dropped_keys) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("keys"),
                        total - x->dropped_keys);
        x->dropped_keys = total;
        x->dropped_keys_ms = loop_now_ms(n->loop);
    }
}

void runs_retention_clean_up(struct node *n, const struct job_store_gone *gone, size_t len)
{
    for (size_t i = 0; i < len; i++) { /* a new tombstone is not at its arbiters yet */
        runs_mark_key_for_move(n, JOB_STORE_EXPIRED, str_of(ULID_TEXT(gone[i].id)));
    }
    runs_retention_remove_files(n, gone, len);
}

static void on_runs_deleted(void *arg, int status, const struct job_store_gone *gone, size_t len,
                            bool more)
{
    struct node *n = arg;
    struct job_store_counters counters;

    n->runs->retention->asking = false;
    if (status != 0) {
        return;
    }
    runs_retention_clean_up(n, gone, len);
    n->replicas->has_evictions |= len != 0;
    job_store_counters(n->store, &counters);
    n->runs->retention->commits = counters.commits;
    n->runs->retention->more = more;
    count_dropped_keys(n, counters.dropped_keys);
    runs_delete_next_expired_runs(n);
}

static void request_expired_run_deletion(struct node *n)
{
    AUTO_BUF struct buf tenants = BUF_INIT((size_t)TOKEN_ENTRIES_MAX * TOKEN_PREFIX_CAP);
    const bool trusts_clock = fitness_get_own_state(n) != FITNESS_CATCHING_UP &&
                              fitness_get_own_state(n) != FITNESS_CLOCK &&
                              fitness_get_own_fault(n) != FITNESS_CLOCK;
    const int64_t now_us = trusts_clock ? sys_wall_us() : 0; /* at time 0 nothing is old */

    base_tenants_write(n, &tenants);
    n->runs->retention->asking = true;
    n->runs->retention->more = false;
    n->runs->retention->new_bytes = 0;
    job_store_retain(n->store, &n->scope, now_us, buf_str(&tenants), on_runs_deleted, n);
}

/* Asks the store to delete the next ended runs, if it has more, but only after the files of the
 * previous ones are removed. So the list of removals stays short, and other work gets its turn. */
void runs_delete_next_expired_runs(struct node *n)
{
    const struct runs_retention *x = n->runs->retention;

    if ((x->more || x->new_bytes >= PASS_BYTES) && !x->asking && !executor_is_removing(n)) {
        request_expired_run_deletion(n);
    }
}

void runs_retention_on_run_ended(struct node *n, const struct run *run)
{
    n->runs->retention->busy_ms = loop_now_ms(n->loop);
    n->runs->retention->new_bytes +=
        run->payload_bytes + run->output_bytes + run->log_bytes + run->files_bytes;
    if (n->ready && n->runs->retention->new_bytes >= PASS_BYTES) {
        runs_delete_next_expired_runs(n);
    }
}

void runs_note_result_read(struct node *n, struct ulid id)
{
    job_store_note_read(n->store, id);
    /* Retention spares the run for a few seconds, and has to look at it again after those. */
    n->runs->retention->busy_ms = loop_now_ms(n->loop);
}

static void describe_overflow(const struct node *n, const struct job_store_overflow *o,
                              char dst[RUNS_OVERFLOW_TEXT_CAP])
{
    (void)snprintf(
        dst, RUNS_OVERFLOW_TEXT_CAP, "%s refuses new %s%s%s, because %s of its disk are taken %s",
        n->settings.node.name, o->job[0] != '\0' ? "runs of '" : "one-off runs", o->job,
        o->job[0] != '\0' ? "'" : "", STR_SIZE_TEXT(o->bytes),
        o->is_unfinished ? "by an unfinished batch or pipeline: cancel that, or free disk space"
                         : "by unread results: read or delete them, or wait up to an hour");
}

bool runs_find_overflow(const struct node *n, const char *job, bool is_of_batch,
                        char why[RUNS_OVERFLOW_TEXT_CAP])
{
    const struct job_store_overflows *all = job_store_get_overflows(n->store);

    for (size_t i = 0; i < all->len; i++) {
        if (strcmp(all->v[i].job, job) == 0 && (!is_of_batch || all->v[i].is_unfinished)) {
            describe_overflow(n, &all->v[i], why);
            return true;
        }
    }
    return false;
}

void runs_report_retention_over_limit(struct node *n, const struct problem_sink *sink)
{
    const struct runs_retention *x = n->runs->retention;
    const struct job_store_overflows *overflows = job_store_get_overflows(n->store);
    const char *name = n->settings.node.name;
    struct job_store_counters counters;

    job_store_counters(n->store, &counters);
    for (size_t i = 0; i < overflows->len; i++) {
        char text[RUNS_OVERFLOW_TEXT_CAP];
        describe_overflow(n, &overflows->v[i], text);
        problem_report(
            sink,
            (struct problem){ PROBLEM_RESULTS_FILL_DISK, .subject = str_of(overflows->v[i].job) },
            "%s", text);
    }
    if (counters.excess_bytes != 0 && overflows->len == 0) {
        problem_report(
            sink, (struct problem){ PROBLEM_RETENTION_EXCEEDED, .subject = str_of(name) },
            "%s keeps %llu bytes beyond store.retention_bytes or its disk's budget, for unfinished batches, pipelines and call-backs",
            name, (unsigned long long)counters.excess_bytes);
    }
    if (x->dropped_keys != 0 && loop_now_ms(n->loop) - x->dropped_keys_ms < KEY_MS) {
        problem_report(sink, (struct problem){ PROBLEM_KEYS_DROPPED, .subject = str_of(name) },
                       "%s forgets idempotency keys early: its retention has deleted more than %d "
                       "runs with keys within a day",
                       name, JOB_STORE_EXPIRED_MAX);
    }
}

/* ---- images of runs that wait ---- */

/* The state of a pass that marks the images of waiting runs as used, so that they are not deleted.
 * An image is pinned only once its run starts, but a run that waits for over an hour still needs
 * its image, even if the tag names another image by then. */
struct image_uses {
    struct node *node;
    size_t len;
    struct digest known[USES_KNOWN]; /* ring of the images that were marked last */
};

static bool is_digest_known(const struct image_uses *u, const struct digest *d)
{
    for (size_t i = 0; i < u->len && i < USES_KNOWN; i++) {
        if (digest_eq(&u->known[i], d)) {
            return true;
        }
    }
    return false;
}

static void on_unfinished_run_page_read(void *arg, int status, const struct run *runs, size_t len,
                                        bool more)
{
    struct image_uses *u = arg;

    for (size_t i = 0; i < len; i++) {
        const struct image_ref ref = { .digest = runs[i].image_digest };
        if (runs[i].state == RUN_QUEUED && ref.digest.algo != DIGEST_NONE &&
            !is_digest_known(u, &ref.digest)) {
            u->known[u->len++ % USES_KNOWN] = ref.digest;
            supply_keep_for(u->node, &runs[i]);
        }
    }
}

static void on_unfinished_runs_loaded(void *arg, int status)
{
    (void)scope_end(scope_of(arg));
}

static void keep_needed_images(struct node *n)
{
    uint64_t now = loop_now_ms(n->loop);
    struct job_counts counts;
    struct image_uses *u;

    job_core_counts(get_run_queue(n), &counts);
    if (counts.queued == 0 ||
        (n->runs->retention->uses_ms != 0 && now - n->runs->retention->uses_ms < USES_MS)) {
        return;
    }
    u = scope_open(&n->scope, sizeof(*u), NULL);
    n->runs->retention->uses_ms = now;
    u->node = n;
    job_store_load_unfinished(n->store, scope_of(u), on_unfinished_run_page_read,
                              on_unfinished_runs_loaded, u);
}

/* Runs retention once a second. If the store has written nothing for a minute, runs can only expire
 * by age, and once a minute is enough. */
static void on_retention_timer(void *arg)
{
    struct runs_retention *x = arg;
    struct node *n = x->node;
    uint64_t now = loop_now_ms(n->loop);
    struct job_store_counters counters;

    if (!n->ready) {
        return;
    }
    job_store_counters(n->store, &counters);
    bool minute = x->minute_ms == 0 || now - x->minute_ms >= MINUTE_MS;
    if (counters.commits != x->commits && !x->asking) {
        x->busy_ms = now;
    }
    if (!x->asking && !executor_is_removing(n) &&
        (minute || x->more || now - x->busy_ms < MINUTE_MS ||
         job_store_get_overflows(n->store)->len != 0)) {
        request_expired_run_deletion(n);
    }
    if (minute) {
        x->minute_ms = now;
        if (x->rounds++ % SWEEP_ROUNDS == 0) {
            supply_sweep_layers(n);
        }
        keep_needed_images(n);
    }
}

void runs_retention_init(struct node *n)
{
    struct runs_retention *x = scope_alloc(&n->scope, sizeof *x, NULL);

    n->runs->retention = x;
    x->node = n;
    scope_timer_start(&n->scope, &x->timer, FIRST_MS, EVERY_MS, on_retention_timer, x);
}
