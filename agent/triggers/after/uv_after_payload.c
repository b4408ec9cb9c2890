/*
 *   records ─> list of parts ─> copy (pool) ─┬─ all are copied
 *                                 ^          └─ a part is not here ─┬─ no node has it, or its node
 *                                 └──────── fetch it from a peer <──┘  is missing
 *
 * input.h converts the parts while they are copied. A condition that reads the outputs has a pass
 * of its own first, into memory. A large payload that is one part unchanged is linked, not copied.
 */
#include "agent/triggers/after/uv_after_payload.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/runs/reports/uv_results.h"
#include "agent/triggers/after/input.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { RECORDS_MAX = 1024 * 1024, WHEN_PAYLOAD = 0 /* index of the condition's variable */ };

/* A preceding run, which has one part, or a batch, which has one for each of its runs. */
struct source {
    struct run record; /* only its id, until has_record */
    bool has_record;
    uint32_t attempt;
    uint32_t parts_len;
    struct runs_result *parts;
};

/* The pool job that appends parts to the payload, until a part is not here. */
struct copying {
    struct node_dirs dirs;
    char spool[32];   /* the payload's name in spool/ */
    char fetched[40]; /* the file in spool/ that has the current part; "": none */
    bool files;       /* this pass reads result files, not outputs */
    int fd;           /* of the payload; -1 before the first write */
    bool is_given;    /* a submit owns the file */
    int rc;
    uint64_t bytes, bytes_max; /* bytes beyond the limit are only counted */
    struct trigger_input input;
    struct trigger_when *when;
    bool holds;            /* the result of `when` */
    uint32_t source, part; /* the current ones */
    bool is_source_open;
    uint32_t sources_len;
    struct source sources[];
};

struct making {
    struct triggers_payload result; /* first, so that scope_of() works for it */
    struct node *node;
    bool wants_payload;
    bool is_files;                /* of the result files, not the output */
    struct run_payload said;      /* the payload's type and name, for the new run's record */
    enum trigger_input_form form; /* of the payload */
    struct batch_rules rules;
    struct runs_holders holders; /* of the part that is not here */
    struct err fetch_error;      /* of a member that may have that part */
    struct copying *job;
    void (*fn)(void *arg);
    void *arg;
};

static struct source *get_current_source_run(struct copying *job)
{
    return &job->sources[job->source];
}

/* The current part, as the files of runs are addressed. */
struct part {
    struct ulid run;
    uint32_t attempt;
    uint64_t bytes;
};

static struct part get_current_output(struct copying *job)
{
    const struct source *s = get_current_source_run(job);
    const struct runs_result *r = &s->parts[job->part];

    return (struct part){ ulid_plus(s->record.id, run_is_batch(&s->record) ? job->part + 1 : 0),
                          r->attempt, job->files ? r->files_bytes : r->output_bytes };
}

/* ---- on a pool thread ---- */

static int open_run_output(const struct copying *job, const struct part *part)
{
    if (job->fetched[0] != '\0') {
        const int fd = openat(job->dirs.spool, job->fetched, O_RDONLY | O_CLOEXEC);
        return fd < 0 ? -EIO : fd;
    }
    return (job->files ? runs_open_result_archive : bodies_open_stdout)(&job->dirs, part->run,
                                                                        part->attempt, part->bytes);
}

/* Moves the converted bytes to the payload's file, if there are at least `least`. */
static int flush_payload_buffer(struct copying *job, size_t least)
{
    struct buf *out = &job->input.out;
    int rc = job->input.error.code != 0 ? job->input.error.code : buf_error(out);

    if (rc != 0 || out->len < least || job->input.form == TRIGGER_INPUT_VALUES) {
        return rc;
    }
    job->bytes += out->len;
    if (job->bytes <= job->bytes_max) {
        job->fd = job->fd >= 0 ? job->fd : files_new(job->dirs.spool, job->spool);
        rc = job->fd < 0 ? job->fd : sys_write_full(job->fd, out->data, out->len);
    }
    buf_reset(out);
    return rc == -ENOENT ? -EIO : rc;
}

/* Returns -ENOENT, before anything is written, if the part is not here. */
static int copy_run_output(struct copying *job, char piece[TRIGGER_INPUT_PIECE])
{
    const struct part part = get_current_output(job);
    AUTO_FD int from = part.bytes != 0 ? open_run_output(job, &part) : -1;

    if (part.bytes != 0 && from < 0) {
        return from;
    }
    trigger_input_begin_run_output(&job->input, job->part);
    for (uint64_t left = part.bytes; left != 0;) {
        const size_t n = left < TRIGGER_INPUT_PIECE ? (size_t)left : TRIGGER_INPUT_PIECE;
        if (sys_pread_full(from, piece, n, part.bytes - left) != (ssize_t)n) {
            return -EIO;
        }
        trigger_input_feed_bytes(&job->input, (struct str){ piece, n });
        const int rc = flush_payload_buffer(job, TRIGGER_INPUT_PIECE);
        if (rc != 0) {
            return rc;
        }
        left -= n;
    }
    trigger_input_end_run_output(&job->input, get_current_source_run(job)->parts[job->part].state ==
                                                  RUN_SUCCEEDED);
    return flush_payload_buffer(job, TRIGGER_INPUT_PIECE);
}

static void remove_fetched_file(struct copying *job)
{
    if (job->fetched[0] != '\0') {
        files_remove(job->dirs.spool, job->fetched);
        job->fetched[0] = '\0';
    }
}

static int copy_source_outputs(struct copying *job, char piece[TRIGGER_INPUT_PIECE])
{
    const struct source *s = get_current_source_run(job);

    if (!job->is_source_open) {
        trigger_input_begin_source_job(&job->input, s->record.job, run_is_batch(&s->record),
                                       s->record.ended_us);
        job->is_source_open = true;
    }
    for (; job->part < s->parts_len; job->part++) {
        const int rc = s->parts[job->part].attempt != 0 ? copy_run_output(job, piece) : 0;
        remove_fetched_file(job);
        if (rc != 0) {
            return rc;
        }
    }
    trigger_input_end_source_job(&job->input);
    job->is_source_open = false;
    job->part = 0;
    job->source++;
    return 0;
}

static bool hard_link_single_output(struct copying *job)
{
    const int dirs[] = { job->dirs.runs, job->dirs.answers, job->dirs.outputs };
    const struct part part = get_current_output(job);
    char dir[SANDBOX_DIR_CAP];
    int rc = -ENOENT;

    if (part.bytes <= JOB_BODY_MAX) {
        return false;
    }
    if (job->fetched[0] != '\0') {
        return renameat(job->dirs.spool, job->fetched, job->dirs.spool, job->spool) == 0;
    }
    sandbox_dir_name(part.run, part.attempt, dir);
    for (size_t i = 0; rc == -ENOENT && i < ARRAY_LEN(dirs); i++) {
        rc = files_output_link(dirs[i], dir, job->files, part.bytes, job->dirs.spool, job->spool);
    }
    return rc == 0;
}

static void copy_outputs_to_payload(void *p)
{
    struct copying *job = p;

    if (job->input.form == TRIGGER_INPUT_BYTES && job->sources[0].parts_len == 1 &&
        hard_link_single_output(job)) {
        job->bytes = get_current_output(job).bytes;
        job->rc = 0;
        return;
    }
    AUTO_MEM char *piece = mem_alloc(TRIGGER_INPUT_PIECE);
    job->rc = 0;
    while (job->rc == 0 && job->source < job->sources_len) {
        job->rc = copy_source_outputs(job, piece);
    }
    if (job->rc == 0) {
        trigger_input_finish(&job->input);
        job->rc = flush_payload_buffer(job, 1);
    }
}

/* Writes the condition's variable `run`. */
static void write_source_runs_json(const struct copying *job, struct buf *out)
{
    struct json_w w;

    json_w_init(&w, out, false);
    if (job->sources_len == 1) {
        run_to_json(&w, &job->sources[0].record);
        return;
    }
    json_w_obj(&w);
    for (uint32_t i = 0; i < job->sources_len; i++) {
        json_w_key(&w, job->sources[i].record.job);
        run_to_json(&w, &job->sources[i].record);
    }
    json_w_end(&w);
}

static void evaluate_condition(void *p)
{
    static const struct json_limits limits = { .big_numbers = true,
                                               .nodes_max = TRIGGER_INPUT_VALUES_MAX };
    struct copying *job = p;
    const struct str outputs = job->input.out.len != 0 ? buf_str(&job->input.out) : STR("null");
    AUTO_BUF struct buf records = BUF_INIT(RECORDS_MAX);
    AUTO_JSON struct json_doc *payload = NULL;
    AUTO_JSON struct json_doc *run = NULL;

    write_source_runs_json(job, &records);
    job->rc = json_parse(outputs.p, outputs.n, &limits, &payload, &job->input.error);
    if (job->rc == 0) {
        job->rc = json_parse(records.data, records.len, &limits, &run, &job->input.error);
    }
    if (job->rc == 0) {
        const struct json *const values[] = { json_root(payload), json_root(run) };
        AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();
        struct trigger_when_part part;
        /* A condition that compares the text itself expects outputs that are not JSON. */
        work.has_text = job->input.has_text &&
                        !trigger_condition_reads_string(job->when, values, &work, WHEN_PAYLOAD);
        job->holds = trigger_eval_with_work(job->when, values, &work, NULL);
        if (work.budget < 0) {
            job->rc = err_say(&job->input.error, -E2BIG, TRIGGER_WHEN_SPENT);
        } else if (work.is_undecided ||
                   (!job->holds && job->input.has_text &&
                    !trigger_is_condition_applicable(job->when, values, &work, &part))) {
            job->rc = err_say(&job->input.error, -ENODATA, "it is not JSON");
        }
    }
}

static void free_copy_state(void *p)
{
    struct copying *job = p;

    remove_fetched_file(job);
    if (!job->is_given) {
        files_remove(job->dirs.spool, job->spool);
    }
    fd_close(job->fd);
    trigger_input_release(&job->input);
    trigger_free_condition(job->when);
    for (uint32_t i = 0; i < job->sources_len; i++) {
        mem_free(job->sources[i].parts);
    }
}

/* ---- copying and fetching ---- */

static void report_error(struct making *m, int rc, const char *action)
{
    (void)err_set(&m->result.error, rc, "%s", action);
    m->fn(m->arg);
}

/* `run` is the current source, or one of its runs if that is a batch. */
static void report_missing_input(struct making *m, int rc, struct ulid run, const char *what)
{
    const struct ulid source = get_current_source_run(m->job)->record.id;

    if (ulid_eq(run, source)) {
        (void)err_say(&m->result.error, rc, "run %s: %s", ULID_TEXT(run), what);
    } else {
        (void)err_say(&m->result.error, rc, "run %s: %s (that run is an item of batch %s)",
                      ULID_TEXT(run), what, ULID_TEXT(source));
    }
    m->fn(m->arg);
}

static void report_limit_exceeded(struct making *m, uint64_t number, const char *what,
                                  uint64_t limit)
{
    (void)err_say(&m->result.error, -ENODATA, "%" PRIu64 " %s: the limit is %" PRIu64, number, what,
                  limit);
    m->fn(m->arg);
}

static void report_payload_too_large(struct making *m, uint64_t bytes)
{
    report_limit_exceeded(m, bytes, "bytes are more than a payload may have (http.max_body_bytes)",
                          m->job->bytes_max);
}

static void fetch_output_from_peer(struct making *m);
static void on_condition_evaluated(void *arg);

static void on_outputs_copied(void *arg)
{
    struct making *m = arg;
    struct copying *job = m->job;

    if (job->rc == -ENOENT) {
        const struct source *s = get_current_source_run(job);
        runs_init_result_node_iterator(&m->holders, &s->record, s->parts[job->part].node);
        m->fetch_error.code = 0;
        fetch_output_from_peer(m);
    } else if (job->input.error.code == -ENODATA) {
        report_missing_input(m, -ENODATA, get_current_output(job).run, err_text(&job->input.error));
    } else if (job->rc != 0) {
        report_error(m, job->rc, "copy the payload");
    } else if (job->input.form == TRIGGER_INPUT_VALUES) {
        SCOPE_WORK(&m->job, evaluate_condition, on_condition_evaluated, m);
    } else if (job->input.items > RUN_BATCH_MAX) {
        report_limit_exceeded(m, job->input.items, "items are more than a batch may have",
                              RUN_BATCH_MAX);
    } else if (job->bytes > job->bytes_max) {
        report_payload_too_large(m, job->bytes);
    } else {
        m->fn(m->arg);
    }
}

static void on_output_fetched(void *arg, int rc, const char *why)
{
    struct making *m = arg;

    if (rc == 0) {
        SCOPE_WORK(&m->job, copy_outputs_to_payload, on_outputs_copied, m);
        return;
    }
    if (rc != -ENOENT && m->fetch_error.code != -EAGAIN) {
        /* A node that does not respond is about to be missing, or to respond again. */
        (void)err_say(&m->fetch_error, rc == -EPROTO || rc == -ERANGE ? rc : -EAGAIN, "%s", why);
    }
    fetch_output_from_peer(m);
}

/* Asks the next node that may have the current part. */
static void fetch_output_from_peer(struct making *m)
{
    struct copying *job = m->job;
    const struct part part = get_current_output(job);
    const struct member *peer = runs_get_next_result_node(m->node, &m->holders);
    char target[128];

    if (peer != NULL) {
        (void)snprintf(job->fetched, sizeof job->fetched, "%s-part", job->spool);
        (void)snprintf(target, sizeof target, "/v1/peer/%s/%s?attempt=%u&bytes=%" PRIu64,
                       job->files ? "files" : "stdout", ULID_TEXT(part.run), part.attempt,
                       part.bytes);
        (void)peer_fetch_start(m->node, scope_of(m), peer->name, target, job->dirs.spool,
                               job->fetched, part.bytes, on_output_fetched, m);
    } else if (m->holders.missing != 0) {
        m->result.awaited = m->fetch_error.code == 0 ? m->holders.awaited : 0;
        report_missing_input(m, -EAGAIN, part.run, "its result is on a node that is missing");
    } else if (m->fetch_error.code != 0) {
        report_missing_input(m, m->fetch_error.code, part.run, err_text(&m->fetch_error));
    } else {
        report_missing_input(m, -ENODATA, part.run,
                             job->files ? "its files are lost or incomplete"
                                        : "its output is lost or incomplete");
    }
}

/* ---- the passes ---- */

static uint64_t sum_output_bytes(const struct copying *job)
{
    uint64_t bytes = 0;

    for (const struct source *s = job->sources; s < job->sources + job->sources_len; s++) {
        for (uint32_t i = 0; i < s->parts_len; i++) {
            bytes += job->files ? s->parts[i].files_bytes : s->parts[i].output_bytes;
        }
    }
    return bytes;
}

static void begin_copying_outputs(struct making *m, enum trigger_input_form form)
{
    trigger_input_release(&m->job->input);
    trigger_input_init(&m->job->input, form, m->job->sources_len > 1, &m->rules);
    m->job->source = 0;
    SCOPE_WORK(&m->job, copy_outputs_to_payload, on_outputs_copied, m);
}

static void begin_building_payload(struct making *m)
{
    struct copying *job = m->job;

    job->files = m->is_files;
    const uint64_t bytes = sum_output_bytes(job);
    if (m->form == TRIGGER_INPUT_TAR && job->sources_len == 1 &&
        !run_is_batch(&job->sources[0].record) && bytes != 0) {
        m->form = TRIGGER_INPUT_BYTES;
    }
    if (!m->wants_payload || (m->form == TRIGGER_INPUT_BYTES && bytes == 0)) {
        m->fn(m->arg);
    } else if (m->form == TRIGGER_INPUT_BYTES && bytes > job->bytes_max) {
        report_payload_too_large(m, bytes);
    } else {
        begin_copying_outputs(m, m->form);
    }
}

static void on_condition_evaluated(void *arg)
{
    struct making *m = arg;

    if (m->job->rc != 0) {
        (void)err_say(&m->result.error, -ENODATA, "\"when\" cannot read the output: %s",
                      err_text(&m->job->input.error));
        m->fn(m->arg);
    } else if (m->job->holds) {
        begin_building_payload(m);
    } else {
        m->result.is_skipped = true;
        m->fn(m->arg);
    }
}

static void begin_condition_check(struct making *m)
{
    if (m->job->when == NULL) {
        begin_building_payload(m);
    } else if (!trigger_condition_uses_variable(m->job->when, WHEN_PAYLOAD)) {
        SCOPE_WORK(&m->job, evaluate_condition, on_condition_evaluated, m);
    } else if (sum_output_bytes(m->job) > TRIGGER_INPUT_VALUES_MAX) {
        report_limit_exceeded(m, sum_output_bytes(m->job),
                              "bytes of output are more than \"when\" may read",
                              TRIGGER_INPUT_VALUES_MAX);
    } else {
        begin_copying_outputs(m, TRIGGER_INPUT_VALUES);
    }
}

/* ---- listing the parts ---- */

static void read_source_run(struct making *m);

static void continue_with_next_source_run(struct making *m)
{
    if (++m->job->source < m->job->sources_len) {
        read_source_run(m);
    } else {
        begin_condition_check(m);
    }
}

static void on_batch_results_listed(void *arg, const struct err *e, uint32_t awaited)
{
    struct making *m = arg;

    m->result.awaited = awaited;
    if (e->code != 0) {
        report_missing_input(m, e->code, get_current_source_run(m->job)->record.id, err_text(e));
    } else {
        continue_with_next_source_run(m);
    }
}

static void list_source_outputs(struct making *m)
{
    struct source *s = get_current_source_run(m->job);
    const struct run *r = &s->record;

    s->parts_len = run_is_batch(r) ? r->batch_len : 1;
    s->parts = mem_calloc(s->parts_len, sizeof *s->parts);
    if (run_is_batch(r)) {
        runs_list_results(m->node, scope_of(m), r, s->parts, on_batch_results_listed, m);
    } else {
        s->parts[0] = (struct runs_result){ r->output_bytes, r->files_bytes, 0,
                                            (uint16_t)r->attempt, r->state };
        continue_with_next_source_run(m);
    }
}

static void on_attempts_read(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct making *m = arg;
    struct source *s = get_current_source_run(m->job);

    if (status != 0 && status != -ENOENT) {
        report_error(m, status, "read the preceding run");
        return;
    }
    for (size_t i = 0; i < len; i++) {
        if (runs[i].attempt == s->attempt) {
            s->record = runs[i];
            list_source_outputs(m);
            return;
        }
    }
    report_missing_input(m, -ENODATA, s->record.id, "its record is gone");
}

/* Continues with the source's record. `spec` is its document, or NULL. */
static void on_document_read(void *arg, int status, const struct job *spec, bool created,
                             bool changed)
{
    struct making *m = arg;
    const struct source *s = get_current_source_run(m->job);

    if (status == 0 && spec != NULL && m->wants_payload && m->form == TRIGGER_INPUT_BYTES &&
        !run_is_batch(&s->record)) {
        run_payload_read(str_of(spec->output_type), STR(""), &m->said);
    }
    if (s->record.attempt == s->attempt) {
        list_source_outputs(m);
    } else if (run_is_batch(&s->record)) {
        report_missing_input(m, -ENODATA, s->record.id,
                             "this batch was retried before its output was read");
    } else { /* a user has retried the run since it ended */
        job_store_attempts(m->node->store, scope_of(m), s->record.id, on_attempts_read, m);
    }
}

static void on_source_run_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct making *m = arg;
    struct source *s = get_current_source_run(m->job);

    if (status == 0) {
        s->record = s->has_record ? s->record : *run;
        on_document_read(m, 0, spec, false, false);
    } else if (s->has_record) {
        job_store_get_job(m->node->store, scope_of(m), str_of(s->record.job), s->record.revision,
                          on_document_read, m);
    } else {
        on_attempts_read(m, status, NULL, 0, false);
    }
}

static void read_source_run(struct making *m)
{
    job_store_get_run(m->node->store, scope_of(m), get_current_source_run(m->job)->record.id,
                      on_source_run_read, m);
}

/* ---- functions for uv_after.c ---- */

static void choose_payload_format(struct making *m, const struct trigger_after *a)
{
    if (a->each) {
        m->form = a->files  ? TRIGGER_INPUT_FILES
                  : a->json ? TRIGGER_INPUT_ITEMS
                            : TRIGGER_INPUT_LINES;
        m->rules = a->batch != NULL ? *a->batch : m->rules;
    } else if (a->files) {
        m->form = TRIGGER_INPUT_TAR;
        m->said = (struct run_payload){ "application/x-tar", "files.tar" };
    } else if (a->json) {
        m->form = TRIGGER_INPUT_JSON;
        run_payload_read(STR("application/json"), STR(""), &m->said);
    }
}

struct triggers_payload *triggers_payload_make(struct node *n, struct scope *scope,
                                               const struct trigger_after *a,
                                               const struct triggers_follower *end,
                                               const struct pipeline_view *join,
                                               void (*fn)(void *arg), void *arg)
{
    struct making *m = scope_open(scope, sizeof *m, NULL);
    struct copying *job = scope_alloc(
        scope_of(m), sizeof *job + a->jobs_len * sizeof(struct source), free_copy_state);

    *m = (struct making){ .node = n,
                          .wants_payload = a->payload,
                          .is_files = a->files,
                          .job = job,
                          .fn = fn,
                          .arg = arg };
    choose_payload_format(m, a);
    (void)snprintf(job->spool, sizeof job->spool, "after-%" PRIx64, sys_random_u64());
    job->dirs = n->dirs;
    job->fd = -1;
    job->bytes_max = n->settings.http.max_body_bytes;
    job->when = a->when != NULL ? trigger_after_copy_condition(a) : NULL;
    for (; job->sources_len < a->jobs_len; job->sources_len++) {
        struct source *s = &job->sources[job->sources_len];
        s->record = join != NULL ? pipeline_find_newest_step(join, a->jobs[job->sources_len])->run
                                 : (struct run){ .id = end->run, .attempt = end->attempt };
        s->has_record = join != NULL;
        s->attempt = s->record.attempt;
    }
    read_source_run(m);
    return &m->result;
}

bool triggers_payload_is_needed(const struct trigger_after *after)
{
    return after->payload || after->when != NULL;
}

void triggers_attach_payload_to_submit(struct triggers_payload *payload,
                                       struct runs_submit_args *submit)
{
    struct making *m = (struct making *)payload;

    if (payload->error.code != 0) {
        submit->cause.input_error = str_of(err_text(&payload->error));
        return;
    }
    m->job->is_given = true;
    submit->spool_name = str_of(m->job->bytes != 0 ? m->job->spool : "");
    submit->payload_bytes = m->job->bytes;
    submit->cause.payload = m->said;
    if (trigger_input_makes_batch(m->form)) {
        submit->is_batch = true;
        submit->batch_len = (uint32_t)m->job->input.items;
        submit->batch_concurrency = m->rules.concurrency;
    } else if (m->form == TRIGGER_INPUT_BYTES) {
        submit->is_files = m->is_files;
        submit->is_output = !m->is_files;
    }
}
