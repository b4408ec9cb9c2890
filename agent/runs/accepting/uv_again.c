/* Submits a new run with the payload and the document of an earlier run in any state: either a
 * plain repetition or a debug run. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/base/uv_bodies.h"
#include "agent/base/uv_tenants.h"
#include "agent/jobs/job_key.h"
#include "agent/runs/accepting/uv_request.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { DEBUG_TIMEOUT_MS = 60 * 60 * 1000, COMMAND_TEXT_MAX = 16 << 20 };

struct again {
    struct query *query;
    struct caller caller;
    uint64_t delay_ms;
    bool current;
    enum run_debug debug;
    struct json_doc *command;               /* NULL: a shell */
    struct str term;                        /* in the scope's memory */
    struct run run;                         /* the earlier run */
    char read_key[JOB_PROFILE_KEY_MAX + 1]; /* the profile_key of that run; "": none */
    struct answer_error error;
};

static void set_error_response(struct again *x, enum answer_code code, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));

static void set_error_response(struct again *x, enum answer_code code, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    (void)vsnprintf(x->error.detail, sizeof x->error.detail, fmt, ap);
    va_end(ap);
    x->error.code = code;
}

/* Shares the earlier run's payload with the new run. A payload in the database is read into *row. A
 * payload file gets a hard link, `name`: the file never changes, and stays until both runs are
 * deleted. */
static int reuse_original_payload(struct node *n, struct ulid from, struct body *row, char name[64])
{
    const int rc = bodies_open_payload(&n->dirs, from, row);

    if (rc != 0 || body_bytes(row, NULL)) {
        return rc;
    }
    (void)snprintf(name, 64, "again-%s", ULID_TEXT(runs_new_id(n, sys_wall_us())));
    return linkat(n->dirs.spool, ULID_TEXT(from), n->dirs.spool, name, 0) == 0 ? 0 : -errno;
}

/* Turns the document into that of a debug run. A shell exposes everything that the document gives
 * access to, so the caller must be allowed to apply the document. */
static void make_debug_document(struct again *x, struct job *job)
{
    struct node *n = x->query->node;
    const uint64_t most_ms = n->settings.sandbox.timeout_max_ms;
    const struct job_debug_args debug = {
        .command = x->command != NULL ? json_root(x->command) : NULL,
        .shell = SANDBOX_ANY_SHELL,
        .term = x->term,
        .node = x->run.node,
        .timeout_ms = most_ms != 0 && most_ms < DEBUG_TIMEOUT_MS ? most_ms : DEBUG_TIMEOUT_MS,
    };
    struct err e = { .code = 0 };

    if (!base_caller_could_apply(n, &x->caller, job)) {
        set_error_response(x, ANSWER_FORBIDDEN,
                           "the run's document uses settings that this token may not apply");
    } else if (run_is_batch(&x->run)) {
        set_error_response(x, ANSWER_CONFLICT, "this is a batch: debug one of its runs");
    } else if (job_make_debug(job, &debug, &e) != 0) {
        set_error_response(x, ANSWER_INVALID_OPTIONS, "%s", err_text(&e));
    }
}

/* Removes the earlier run's web hook delivery from the document, except for the flag that its
 * payload is a function URL's event. Forgets its key's value if the job's profile_key has changed.
 */
static void keep_key_sources(struct again *x, struct job *job)
{
    const bool is_wrapped = job_key_is_payload_wrapped(job);

    job->delivery = mem_free(job->delivery);
    if (is_wrapped) {
        job->delivery = mem_strdup(JOB_KEY_WRAPPED);
    }
    if (!str_eqs(str_of(job->profile_key), x->read_key)) {
        x->run.profile[0] = '\0'; /* the value of another key */
    }
}

/* Submits the new run, or responds with x->error, and frees the query. Ownership of `job`, which is
 * NULL after an error, passes to this function. */
static void submit_new_run(struct again *x, struct job *job)
{
    struct query *q = x->query;
    const struct run *run = &x->run;
    const bool is_debug = x->debug != RUN_DEBUG_NONE;
    AUTO_BODY struct body payload = { .form = BODY_NONE };
    char name[64] = "";
    int rc = 0;

    if (job != NULL && is_debug) {
        make_debug_document(x, job);
    }
    if (x->error.code == ANSWER_OK && run->payload_bytes != 0 &&
        (rc = reuse_original_payload(q->node, run->id, &payload, name)) != 0) {
        set_error_response(x, ANSWER_CONFLICT, "the run's payload is not here any more: %s",
                           err_name(rc));
    }
    if (job == NULL || x->error.code != ANSWER_OK) {
        job_free(job);
        runs_refuse_request(q->node, &x->error, q->fn.run, q->arg);
        query_free(q);
        return;
    }
    struct runs_submit_args s = {
        .caller = x->caller,
        .spool_name = str_of(name),
        .payload_bytes = run->payload_bytes,
        .payload_checksum = run->payload_checksum,
        .trigger = RUN_TRIGGER_API,
        .is_batch = run_is_batch(run),
        .batch_len = run_is_batch(run) ? run->batch_len : 0,
        .batch_concurrency = run->policy.concurrency,
        .cause = { .run = run->id, .job = str_of(run->job), .end = run_is_ended(run) ? run : NULL },
        .debug = x->debug,
        /* A repeat starts now, so it cannot keep a planned time that has yet to come. */
        .scheduled_us = is_debug || run->scheduled_us <= sys_wall_us() ? run->scheduled_us : 0,
    };
    s.image = is_debug && !x->current ? run->image_digest : s.image;
    s.cause.step = run_is_of_batch(run) ? s.cause.step : run_read_step(run);
    job->delay_ms = x->delay_ms;
    job->size = run->size;
    keep_key_sources(x, job);
    (void)body_bytes(&payload, &s.payload);
    run_payload_of(run, &s.cause.payload);
    runs_submit_document(q->node, job, run, &s, q->fn.run, q->arg);
    query_free(q);
}

static void on_document_revised(void *arg, const struct answer_error *error, struct job *job)
{
    struct again *x = arg;

    if (error != NULL) {
        set_error_response(x, error->code, "%s", error->detail);
    }
    submit_new_run(x, job);
}

static void on_run_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct again *x = arg;
    struct node *n = x->query->node;
    struct job *job = NULL;

    if (status != 0) {
        x->error = answer_of_store(status, ANSWER_UNKNOWN_RUN, "run");
        submit_new_run(x, NULL);
        return;
    }
    x->run = *run;
    (void)str_copy(x->read_key, sizeof x->read_key, str_of(spec != NULL ? spec->profile_key : ""));
    if (spec == NULL) {
        set_error_response(x, ANSWER_CONFLICT, "the job's document is not in the store any more");
    } else if (run->debug != RUN_DEBUG_NONE) {
        set_error_response(x, ANSWER_CONFLICT,
                           "this is a debug run: name the run that it was made from");
    } else if (run_lacks_input(run, x->error.detail)) {
        x->error.code = ANSWER_CONFLICT;
    } else if (x->current) {
        const struct runs_revise_args args = { &x->caller, run, spec, 0, false };
        runs_revise_document(n, scope_of(x), &args, on_document_revised, x);
        return;
    } else if (runs_may_caller_repeat_run(n, &x->caller, run->job, spec, &x->error)) {
        job = job_dup(spec);
    }
    submit_new_run(x, job);
}

static void release_repeat_request(void *p)
{
    json_free(((struct again *)p)->command);
}

static struct json_doc *copy_command_json(const struct json *command)
{
    AUTO_BUF struct buf text = BUF_INIT(COMMAND_TEXT_MAX);
    struct json_doc *copy = NULL;
    struct json_w w;

    json_w_init(&w, &text, false);
    json_w_value(&w, command);
    INSIST(buf_error(&text) == 0);
    INSIST(json_parse(text.data, text.len, NULL, &copy, NULL) == 0);
    return copy;
}

void runs_repeat_run(struct node *n, struct ulid id, const struct runs_again_args *args,
                     answer_run_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, NULL, arg);
    struct again *x = scope_alloc(scope_of(q), sizeof *x + args->term.n, release_repeat_request);

    q->id = id;
    q->fn.run = fn;
    x->query = q;
    x->caller = args->caller;
    x->delay_ms = args->delay_ms;
    x->current = args->current;
    x->debug = args->debug;
    x->command = args->command != NULL ? copy_command_json(args->command) : NULL;
    if (args->term.n != 0) {
        x->term = (struct str){ memcpy(x + 1, args->term.p, args->term.n), args->term.n };
    }
    job_store_get_run(n->store, scope_of(q), id, on_run_read, x);
}
