/*
 * Accepts a batch. Every line is parsed and checked as a run before the batch is accepted. The body
 * is rewritten into a normalized file: the rules, then one line of JSON for each run. The batch is
 * then submitted as a run with that file as its payload.
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>

#include "agent/base/files.h"
#include "agent/jobs/batch.h"
#include "agent/jobs/job_fields.h"
#include "agent/jobs/job_key.h"
#include "agent/runs/accepting/uv_request.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_lines.h"

enum { BUFFERED = 256 * 1024 };

/* The pool job that reads the request's body and writes the normalized file. */
struct taking {
    int spool;
    char body[64]; /* name of the body's file in spool/ */
    char kept[64]; /* name of the normalized file in spool/ */
    enum runs_batch_form form;
    bool is_caller; /* the client may set only the options that the job's `callers` allows */
    bool has_rules; /* the batch's rules were given, either outside the body or in its first line */
    struct batch_rules rules;
    struct settings settings;
    struct job *job;
    struct job *base; /* the job with the options for all runs */
    struct buf out;
    int fd; /* of the file `kept` */
    uint32_t runs;
    uint64_t bytes;
    struct job_level level; /* the protocol level that the lines need */
    int status;
    struct err why;
};

/* A batch that is being submitted. It is allocated in the scope of its query. */
struct batch_submit {
    struct query *query;
    struct runs_submit_args *submit;
    struct taking *taking;
};

static void free_parser_state(void *p)
{
    struct taking *t = p;

    files_remove(t->spool, t->body);
    if (t->kept[0] != '\0') {
        files_remove(t->spool, t->kept);
    }
    job_free(t->job);
    job_free(t->base);
    buf_release(&t->out);
}

static void on_batch_submitted(void *arg, const struct answer_error *error, const struct run *run,
                               bool replayed)
{
    struct batch_submit *b = arg;
    struct query *q = b->query;
    const char *then = b->taking->rules.then;
    struct run warned;

    if (run != NULL && !run_is_ended(run) && then[0] != '\0' &&
        !table_get(table_core(q->node->table), TABLE_JOB, STR(""), str_of(then), NULL)) {
        warned = *run;
        (void)snprintf(warned.detail, sizeof warned.detail,
                       "then: there is no job '%s' yet; without it the batch fails at its end",
                       then);
        run = &warned;
    }
    b->taking = scope_free(b->taking);
    query_answer_run(q, error, run, replayed);
}

static void refuse_batch(struct batch_submit *b, enum answer_code code)
{
    struct answer_error e = { .code = code };

    (void)snprintf(e.detail, sizeof e.detail, "%s", err_text(&b->taking->why));
    on_batch_submitted(b, &e, NULL, false);
}

/* ---- on a pool thread ---- */

static int flush_lines(struct taking *t, size_t keep)
{
    int rc = buf_error(&t->out);

    if (rc != 0 || t->out.len <= keep) {
        return rc;
    }
    rc = sys_write_full(t->fd, t->out.data, t->out.len);
    t->bytes += t->out.len;
    buf_reset(&t->out);
    return rc;
}

static int check_profile_key(struct taking *t, struct str payload)
{
    const struct job_key_args args = { .bytes = payload.n, .memory = payload.p };
    char value[RUN_PROFILE_CAP];

    return job_key_is_enforced(t->base) ? job_key_read(t->base, &args, value, &t->why) : 0;
}

/* Checks one line and appends it to the file. The rules are written before the first run; they
 * cannot change after that. */
static int append_run_line(struct taking *t, struct str line)
{
    struct job *job = NULL;
    bool differs;
    int rc = 0;

    if (t->runs++ == 0) {
        batch_rules_line(&t->rules, &t->out);
    }
    if (t->runs > RUN_BATCH_MAX) {
        return err_say(&t->why, -EFBIG,
                       "the batch has more than 100,000 runs; split it into smaller batches");
    }
    if (t->form == RUNS_BATCH_TEXT) {
        if (line.n > JOB_PAYLOAD_MAX) {
            return err_say(&t->why, -E2BIG, "it is over %d bytes", JOB_PAYLOAD_MAX);
        }
        batch_text_line(line, &t->out);
        rc = check_profile_key(t, line);
        return rc != 0 ? rc : flush_lines(t, BUFFERED);
    }
    if (t->is_caller) {
        rc = job_callers_check(t->job, line, &t->why);
    }
    rc = rc != 0 ? rc : batch_run(line, t->base, &t->settings, &job, &differs, &t->why);
    if (rc == 0) {
        job_level_raise(&t->level, job, t->base);
        rc = check_profile_key(t, (struct str){ job->payload, job->payload_len });
        job_free(job);
    }
    if (rc == 0) {
        (void)buf_addstr(&t->out, line);
        (void)buf_addc(&t->out, '\n');
        rc = flush_lines(t, BUFFERED);
    }
    return rc;
}

static int parse_rules_or_run_line(struct taking *t, size_t number, struct str line)
{
    struct batch_rules rules;

    if (t->form == RUNS_BATCH_TEXT) {
        line.n -= str_ends(line, "\r") ? 1 : 0;
        return append_run_line(t, line);
    }
    line = str_trim(line);
    int rc = t->runs == 0 && line.n != 0 ? batch_rules_are(line, &rules, &t->why) : 0;
    if (rc == 1 && (t->has_rules || number != 1)) {
        return err_say(&t->why, -EINVAL, "the batch's options are given twice");
    }
    if (rc == 1) {
        t->rules = rules;
        t->has_rules = true;
        return rules.count == 0
                   ? 0
                   : err_say(&t->why, -EINVAL,
                             "batch.count: is allowed only with Content-Type application/json; in "
                             "this request each line is one run");
    }
    return rc != 0 || line.n == 0 ? rc : append_run_line(t, line);
}

/* Puts the line's number before the message. The parser's own position is within the trimmed line,
 * and becomes one within the whole input. */
static int add_line_number_to_error(struct err *e, size_t number, struct str line)
{
    static const char position[] = "line 1, column ";
    const struct err said = *e;
    struct str rest = str_slice(str_of(said.text), sizeof position - 1, SIZE_MAX);
    struct str digits;
    uint64_t column;

    if (!str_starts(str_of(said.text), position) || !str_split(&rest, ':', &digits) ||
        str_u64(digits, &column) != 0) {
        return err_prefix(e, "line %zu", number);
    }
    return err_say(e, said.code, "line %zu, column %zu:%.*s", number,
                   (size_t)column + (size_t)(str_trim(line).p - line.p), STR_ARG(rest));
}

static int parse_lines(struct taking *t, struct sys_lines *in)
{
    struct str line = STR("");
    int rc;

    while ((rc = sys_lines_next(in, &line)) == 1) {
        rc = parse_rules_or_run_line(t, in->line, line);
        if (rc != 0) {
            break;
        }
    }
    if (rc == -E2BIG && err_text(&t->why)[0] == '\0') {
        (void)err_say(&t->why, rc, "it is over %d bytes", BATCH_LINE_MAX);
        in->line++;
    }
    return rc == 0 || rc == -EFBIG ? rc : add_line_number_to_error(&t->why, in->line, line);
}

static int parse_run_count_body(struct taking *t)
{
    AUTO_BUF struct buf body = BUF_INIT(BATCH_LINE_MAX);
    AUTO_BUF struct buf line = BUF_INIT(2 * BATCH_LINE_MAX);
    struct batch_rules rules;
    int rc = sys_read_file(t->spool, t->body, BATCH_LINE_MAX, &body, &t->why);

    if (rc == -EFBIG) {
        return err_say(&t->why, rc,
                       "the request is too large: the payload that a batch with a count gives to "
                       "all its runs may have %d KiB",
                       JOB_PAYLOAD_MAX / 1024);
    }
    rc = rc == 0 ? batch_one(buf_str(&body), &rules, &line, &t->why) : rc;
    if (rc != 0) {
        return rc;
    }
    t->rules = t->has_rules ? t->rules : rules;
    t->rules.count = rules.count;
    rc = append_run_line(t, str_trim(buf_str(&line)));
    t->runs = t->rules.count;
    return rc;
}

static void parse_input_in_thread(void *p)
{
    struct taking *t = p;
    struct sys_lines in = { .fd = -1 };
    AUTO_FD int body = openat(t->spool, t->body, O_RDONLY | O_CLOEXEC);

    t->fd = files_new(t->spool, t->kept);
    if (body < 0 || t->fd < 0) {
        t->status = err_set(&t->why, body < 0 ? -errno : t->fd, "cannot store a batch");
        t->fd = fd_close(t->fd);
        return;
    }
    if (t->form == RUNS_BATCH_ONE) {
        t->status = parse_run_count_body(t);
    } else {
        sys_lines_open(&in, fd_take(&body), BATCH_LINE_MAX);
        t->status = parse_lines(t, &in);
        sys_lines_close(&in);
    }
    if (t->status == 0 && t->runs == 0 && t->has_rules) {
        batch_rules_line(&t->rules, &t->out);
    } else if (t->status == 0 && t->runs == 0) {
        t->status = err_say(&t->why, -EINVAL, "a batch needs at least one run");
    }
    t->status = t->status == 0 ? flush_lines(t, 0) : t->status;
    t->fd = fd_close(t->fd);
}

/* ---- on the loop ---- */

/* Writes the JSON options that apply to all runs of the batch (`said`) into `text`, together with
 * the labels from the batch's rules. */
static void write_options_with_labels(const struct taking *t, struct str said, struct buf *text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w w;

    json_w_begin(&w, text);
    json_kv_raw(&w, "labels", str_of(t->rules.labels));
    if (said.n != 0 && json_parse(said.p, said.n, NULL, &doc, NULL) == 0) {
        JSON_EACH (m, json_root(doc)) {
            json_w_keystr(&w, m->key);
            json_w_value(&w, m);
        }
    }
    json_w_end(&w);
}

static void on_input_parsed(void *arg)
{
    AUTO_BUF struct buf document = BUF_INIT(JOB_TEXT_MAX);
    struct batch_submit *b = arg;
    struct taking *t = b->taking;
    struct runs_submit_args *s = b->submit;

    if (t->status == 0 && t->rules.then[0] != '\0' &&
        !str_starts(str_of(t->rules.then), s->caller.prefix)) {
        t->status =
            err_say(&t->why, -EPERM,
                    "batch.then: the job '%s' is not allowed: the caller may start only jobs "
                    "whose names begin with '%s'",
                    t->rules.then, s->caller.prefix);
    }
    if (t->status == 0 && t->rules.then[0] != '\0' && s->then_only.n != 0 &&
        !str_matches(str_of(t->rules.then), s->then_only)) {
        t->status = err_say(&t->why, -EPERM,
                            "batch.then: the job '%s' is not in the calling job's \"submits\" list",
                            t->rules.then);
    }
    t->status =
        t->status == 0 ? runs_check_protocol_level(b->query->node, &t->level, &t->why) : t->status;
    if (t->status != 0) {
        bool large = t->status == -EFBIG;
        bool ours = t->status == -ENOMEM || t->status == -EIO;
        struct err why = t->why;
        (void)err_say(&t->why, t->status, "%.400s%s", err_text(&why),
                      large || ours ? "" : "; no run was accepted");
        refuse_batch(b, large                   ? ANSWER_TOO_LARGE
                        : t->status == -EPERM   ? ANSWER_FORBIDDEN
                        : t->status == -EBUSY   ? ANSWER_CONFLICT
                        : t->status == -ENOSPC  ? ANSWER_DISK_FULL
                        : t->status == -ENOTSUP ? ANSWER_INVALID_DOCUMENT
                        : ours                  ? ANSWER_INTERNAL
                                                : ANSWER_INVALID_OPTIONS);
        return;
    }
    if (t->rules.labels[0] != '\0') {
        write_options_with_labels(t, s->document, &document);
        s->document = buf_str(&document);
    }
    s->spool_name = str_of(t->kept);
    s->payload_bytes = t->bytes;
    s->is_batch = true;
    s->batch_len = t->runs;
    s->batch_concurrency = t->rules.concurrency;
    runs_submit(b->query->node, s, on_batch_submitted, b);
    t->kept[0] = '\0'; /* runs_submit() owns the file now */
}

static void on_job_read(void *arg, int status, const struct job *job, bool created, bool changed)
{
    struct batch_submit *b = arg;
    struct taking *t = b->taking;
    struct answer_error e = { 0 };
    struct job_problems *problems = mem_zalloc(sizeof *problems);
    struct str options = b->submit->document;

    t->is_caller = status == 0 && !base_caller_could_apply(b->query->node, &b->submit->caller, job);
    if (status == 0) {
        t->job = job_dup(job);
    }
    if (status == -ENOENT && fitness_awaits_first_data(b->query->node)) {
        e.code = ANSWER_STARTING;
        (void)snprintf(e.detail, sizeof e.detail, "this node is joining, and has no jobs yet");
    } else if (status != 0) {
        e = answer_of_store(status, ANSWER_UNKNOWN_JOB, "job");
    } else if (t->is_caller && options.n != 0 && job_callers_check(t->job, options, &t->why) != 0) {
        e.code = ANSWER_FORBIDDEN;
        (void)snprintf(e.detail, sizeof e.detail, "%s", err_text(&t->why));
    } else {
        t->base = runs_job_parse(b->query->node, options.n != 0 ? options : STR("{}"), JOB_OVERRIDE,
                                 STR(""), t->job, problems, &e);
    }
    if (e.code != ANSWER_OK) {
        on_batch_submitted(b, &e, NULL, false);
    } else {
        SCOPE_WORK(&b->taking, parse_input_in_thread, on_input_parsed, b);
    }
    mem_free(problems);
}

static int check_batch_rules(struct taking *t, struct str rules)
{
    AUTO_JSON struct json_doc *doc = NULL;
    int rc = 0;

    t->has_rules = rules.n != 0;
    if (t->has_rules) {
        rc = json_parse(rules.p, rules.n, NULL, &doc, &t->why);
        rc = rc == 0 ? batch_rules_read(json_root(doc), &t->rules, &t->why) : rc;
    }
    return rc;
}

void runs_submit_batch(struct node *n, const struct runs_submit_args *s, enum runs_batch_form form,
                       struct str rules, answer_run_fn *fn, void *arg)
{
    struct query *q = query_new(n, NULL, arg);
    struct batch_submit *b = scope_alloc(scope_of(q), sizeof *b, NULL);
    struct taking *t = scope_alloc(scope_of(q), sizeof *t, free_parser_state);
    struct answer_error e = { 0 };

    q->fn.run = fn;
    *b = (struct batch_submit){ q, runs_submit_keep(scope_of(q), s), t };
    b->submit->document = str_trim(b->submit->document);
    t->spool = n->dirs.spool;
    t->form = form;
    t->fd = -1;
    t->settings = n->settings;
    buf_init(&t->out, BUFFERED + 4 * BATCH_LINE_MAX);
    REQUIRE(str_copy(t->body, sizeof t->body, s->spool_name) == 0);
    (void)snprintf(t->kept, sizeof t->kept, "batch-%.50s", t->body);
    int rc = check_batch_rules(t, rules);
    if (rc != 0) {
        e.code = rc == -EBUSY ? ANSWER_CONFLICT : ANSWER_INVALID_OPTIONS;
        (void)snprintf(e.detail, sizeof e.detail, "%s", err_text(&t->why));
        runs_refuse_request(n, &e, on_batch_submitted, b);
    } else if (runs_check_admission(n, s->payload_bytes, &e) != ANSWER_OK) {
        runs_refuse_request(n, &e, on_batch_submitted, b);
    } else {
        job_store_get_job(n->store, scope_of(q), s->job, 0, on_job_read, b);
    }
}
