/* Converts a task's options to a run's, and a run to a task object. Values that a run's record
 * lacks are kept in its labels. */
#include <errno.h>
#include <stdio.h>

#include "agent/iron/iron.h"

#define LABEL_PRIORITY "iron.priority"

enum { PRIORITY_STEP = 50, TIMEOUT_MAX_S = 366 * 86400 };

/* Reads "label" or "cluster". Unlike other members, these two are cleared by "". */
static int read_label(const struct json *o, const char *key, char dst[IRON_LABEL_CAP],
                      struct err *e)
{
    struct str text = STR("");
    const int rc = iron_read_text(o, key, JOB_LABEL_TEXT_MAX, &text, e);

    return rc == 0 && json_get(o, key) != NULL ? str_copy(dst, IRON_LABEL_CAP, text) : rc;
}

int iron_options_read(const struct json *o, struct iron_options *options, struct err *e)
{
    int rc = iron_read_count(o, "timeout", TIMEOUT_MAX_S, &options->timeout_s, e);

    rc = rc != 0 ? rc : iron_read_count(o, "delay", IRON_DELAY_MAX_S, &options->delay_s, e);
    rc = rc != 0 ? rc : read_label(o, "label", options->label, e);
    rc = rc != 0 ? rc : read_label(o, "cluster", options->cluster, e);
    iron_read_priority(o, "priority", &options->priority);
    if (strcmp(options->cluster, "default") == 0) {
        options->cluster[0] = '\0';
    }
    return rc;
}

static void write_labels(struct json_w *w, const struct iron_options *o, const struct job *job,
                         const char *schedule)
{
    bool may_label = !job->has_callers;

    for (size_t i = 0; i < job->callers.n; i++) {
        may_label = may_label || strcmp(job->callers.v[i], "labels") == 0;
    }
    json_kv_obj(w, "labels");
    if (o->label[0] != '\0') {
        json_kv_cstr(w, "label", o->label);
    }
    if (o->cluster[0] != '\0') {
        json_kv_cstr(w, "cluster", o->cluster);
    }
    /* The next two labels are our own bookkeeping, not the client's wish. Leave them out if the job
     * forbids its callers to set labels, because the run would then be refused. */
    if (may_label && o->priority >= 0) {
        json_kv_str(w, LABEL_PRIORITY, str_slice(STR("012"), (size_t)o->priority, 1));
    }
    if (may_label && job->iron == NULL) {
        json_kv_cstr(w, JOB_IRON_TASK_LABEL, "yes");
    }
    if (schedule != NULL) {
        json_kv_cstr(w, JOB_IRON_SCHEDULE_LABEL, schedule);
    }
    json_w_end(w);
}

void iron_options_spec(const struct iron_options *o, const struct job *job, const char *schedule,
                       struct buf *out)
{
    char require[sizeof "cluster=" + IRON_LABEL_CAP];
    struct json_w w;

    json_w_begin(&w, out);
    if (o->priority >= 0) {
        json_kv_int(&w, "priority", (int64_t)o->priority * PRIORITY_STEP);
    }
    if (o->timeout_s != 0) {
        json_kv_u64(&w, "timeout", o->timeout_s);
    }
    if (o->delay_s != 0) {
        json_kv_u64(&w, "delay", o->delay_s);
    }
    if (o->cluster[0] != '\0') {
        (void)snprintf(require, sizeof require, "cluster=%s", o->cluster);
        json_kv_arr(&w, "require");
        json_w_cstr(&w, require);
        json_w_end(&w);
    }
    write_labels(&w, o, job, schedule);
    json_w_end(&w);
}

/* ---- from a run to a task ---- */

/* Returns IronWorker's status word for a run. It is never "preparing", because clients stop waiting
 * when they see that. It is "cancelled" as soon as a cancel was requested, because clients check
 * right afterwards. */
const char *iron_task_status(const struct run *run)
{
    static const char *const words[RUN_STATE_COUNT] = {
        [RUN_QUEUED] = "queued",     [RUN_PLACED] = "queued",       [RUN_PREPARING] = "queued",
        [RUN_RUNNING] = "running",   [RUN_SUCCEEDED] = "complete",  [RUN_FAILED] = "error",
        [RUN_TIMED_OUT] = "timeout", [RUN_CANCELLED] = "cancelled", [RUN_LOST] = "error",
    };
    return run->cancel_asked && !run_is_ended(run) ? "cancelled" : words[run->state];
}

static void write_msg(struct json_w *w, const struct run *run)
{
    const bool failed = (BIT(run->state) & RUN_STATES_FAILED) != 0;
    char text[RUN_DETAIL_CAP] = "";

    if (run->progress.text[0] != '\0' || !failed) {
        (void)snprintf(text, sizeof text, "%s", run->progress.text);
    } else if (run->reason == RUN_REASON_OOM) {
        (void)snprintf(text, sizeof text, "out of memory at %s",
                       STR_SIZE_TEXT(run->limits.memory_bytes));
    } else if (run->detail[0] != '\0') {
        (void)snprintf(text, sizeof text, "%s", run->detail);
    } else if (run->reason == RUN_REASON_EXIT) {
        (void)snprintf(text, sizeof text, "exit code %d", run->exit_code);
    } else if (run->reason == RUN_REASON_SIGNAL) {
        (void)snprintf(text, sizeof text, "killed by signal %d", run->signal);
    } else {
        (void)snprintf(text, sizeof text, "%s", run_reason_name((enum run_reason)run->reason));
    }
    json_kv_cstr(w, "msg", text);
    json_kv_u64(w, "percent",
                run->progress.at_us == 0 && run->state == RUN_SUCCEEDED ? 100
                                                                        : run->progress.percent);
}

static void write_code(struct json_w *w, const struct iron_project *p, const struct run *run,
                       const struct job *job)
{
    const int64_t created_us = job != NULL ? job->created_us : 0;
    char text[IRON_NAME_CAP];

    iron_code_id(str_of(run->job), created_us, 0, text);
    json_kv_cstr(w, "code_id", text);
    iron_code_name(p, run->job, job, text);
    json_kv_cstr(w, "code_name", text);
    (void)snprintf(text, sizeof text, "%lu", (unsigned long)run->revision);
    json_kv_cstr(w, "code_rev", text);
    iron_code_id(str_of(run->job), created_us, run->revision, text);
    json_kv_cstr(w, "code_history_id", text);
}

static void write_times(struct json_w *w, const struct run *run)
{
    const int64_t times[] = { run->queued_us, run->started_us, run->progress.at_us, run->ended_us };
    const bool put_off = run->trigger == RUN_TRIGGER_API && run->scheduled_us > run->created_us;
    int64_t updated_us = run->created_us;
    uint64_t took_us = 0;

    for (size_t i = 0; i < ARRAY_LEN(times); i++) {
        updated_us = times[i] > updated_us ? times[i] : updated_us;
    }
    (void)run_time_us(run, &took_us);
    json_kv_u64(w, "timeout", (run->limits.timeout_ms + 999) / 1000);
    json_kv_int(w, "delay", put_off ? (run->scheduled_us - run->created_us) / 1000000 : 0);
    json_kv_u64(w, "duration", took_us / 1000);
    iron_write_time(w, "created_at", run->created_us);
    iron_write_time(w, "updated_at", updated_us);
    iron_write_time(w, "start_time", run->started_us);
    iron_write_time(w, "end_time", run->ended_us);
}

int iron_task_write(struct json_w *w, const struct iron_project *p, const struct run *run,
                    const struct job *job)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct str text = run->labels[0] != '\0' ? str_of(run->labels) : STR("{}");
    int priority = job != NULL ? (int)(job->policy.priority / PRIORITY_STEP) : 0;
    char id[ULID_SHORT_CAP];

    if (json_parse(text.p, text.n, NULL, &doc, NULL) != 0) {
        return -EINVAL;
    }
    const struct json *labels = json_root(doc);
    const char *cluster = json_text(labels, "cluster");
    ulid_format_short(run->id, id);
    json_kv_cstr(w, "id", id);
    json_kv_cstr(w, "project_id", p->id);
    write_code(w, p, run, job);
    json_kv_cstr(w, "status", iron_task_status(run));
    write_msg(w, run);
    json_kv_cstr(w, "label", json_text(labels, "label"));
    json_kv_cstr(w, "cluster", cluster[0] != '\0' ? cluster : "default");
    if (json_get(labels, JOB_IRON_SCHEDULE_LABEL) != NULL) {
        json_kv_cstr(w, "schedule_id", json_text(labels, JOB_IRON_SCHEDULE_LABEL));
    }
    iron_read_priority(labels, LABEL_PRIORITY, &priority);
    json_kv_int(w, "priority", priority);
    (void)snprintf(id, sizeof id, "%lu", (unsigned long)(run->attempt - 1));
    json_kv_cstr(w, "retry_count", id);
    json_kv_u64(w, "run_times", run->attempt - (run->started_us == 0 ? 1 : 0));
    json_kv_u64(w, "log_size", run->output_bytes + run->log_bytes);
    write_times(w, run);
    return 0;
}
