/* Takes resource samples of running attempts, serves them, and stores them until the run is
 * deleted. */
#include <errno.h>
#include <stdio.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/executor/uv_executor_internal.h"
#include "agent/jobs/uv_store.h"
#include "common/mem.h"
#include "common/sys/sys.h"

static const char *job_label(const struct attempt *a)
{
    return a->run.job[0] != '\0' ? a->run.job : "(one-off)";
}

/* Starts counting the attempt's resource use in the metrics. If it began before a restart
 * (`adopted`), its use so far is skipped: the previous agent process has counted that. */
void executor_used_begin(struct attempt *a, bool adopted)
{
    struct telemetry_reading now;

    if (adopted && telemetry_read(&a->fds, TELEMETRY_CHEAP, &now) == 0) {
        telemetry_meter_add(&a->meter, &now, sys_mono_us() - a->started_us, NULL);
    }
    telemetry_use(a->node->metrics, job_label(a), &a->meter.last, &a->meter.last, 0);
    executor_delay_begin(a);
}

void executor_used_end(const struct attempt *a, const struct telemetry_meter *m,
                       const struct telemetry_reading *end, uint64_t oom_kills)
{
    struct telemetry_meter last = *m;

    if (end->has != 0) {
        telemetry_meter_add(&last, end, last.last.at_us, NULL);
    }
    telemetry_use(a->node->metrics, job_label(a), &m->last, &last.last, oom_kills);
}

void executor_sample_all(void *arg)
{
    struct executor *x = arg;

    LIST_EACH (pos, &x->attempts) {
        struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        struct telemetry_reading now;
        struct telemetry_sample before = a->meter.last;
        struct telemetry_sample sample;
        if (a->stage != ATTEMPT_RUNNING || telemetry_read(&a->fds, TELEMETRY_CHEAP, &now) != 0) {
            continue;
        }
        telemetry_meter_add(&a->meter, &now, sys_mono_us() - a->started_us, &sample);
        (void)telemetry_series_add(&a->series, &sample);
        telemetry_use(a->node->metrics, job_label(a), &before, &sample, 0);
    }
}

void executor_metrics(struct node *n, struct buf *out)
{
    struct telemetry_live *live = mem_calloc(n->executor->by_run.len + 1, sizeof *live);
    size_t count = 0;

    LIST_EACH (pos, &n->executor->attempts) {
        const struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (a->stage == ATTEMPT_RUNNING) {
            uint64_t processes = a->meter.last.pids;
            (void)telemetry_processes(&a->fds, &processes);
            live[count++] = (struct telemetry_live){
                .job = job_label(a),
                .now = a->meter.last,
                .processes = processes,
                /* the spawner, the helper process that stays in the sandbox's cgroup */
                .idle_processes = 1,
                .mem_peak_bytes = a->meter.mem_peak,
                .mem_limit_bytes = a->run.limits.memory_bytes,
                .start_wall_us = a->meter.start_wall_us,
            };
        }
    }
    (void)telemetry_prom_live(out, n->metrics, live, count);
    mem_free(live);
}

/* ---- as JSON ---- */

static void sample_write(struct json_w *w, const struct telemetry_sample *s)
{
    json_w_obj(w);
    json_kv_real(w, "t", (double)s->at_us / 1e6, 3);
    json_kv_time(w, "time", s->wall_us);
    if ((s->has & TELEMETRY_HAS_CPU) != 0) {
        json_kv_real(w, "cpu_seconds", (double)s->cpu_total_us / 1e6, 6);
    }
    if (telemetry_cpu_split_known(s->cpu_total_us, s->cpu_user_us, s->cpu_system_us)) {
        json_kv_real(w, "cpu_user_seconds", (double)s->cpu_user_us / 1e6, 6);
        json_kv_real(w, "cpu_system_seconds", (double)s->cpu_system_us / 1e6, 6);
    }
    if ((s->has & TELEMETRY_HAS_THROTTLE) != 0) {
        json_kv_real(w, "cpu_throttled_seconds", (double)s->throttled_us / 1e6, 6);
    }
    if ((s->has & TELEMETRY_HAS_MEMORY) != 0) {
        json_kv_u64(w, "memory_bytes", s->mem_bytes);
    }
    if ((s->has & TELEMETRY_HAS_MEMORY_STAT) != 0) {
        json_kv_u64(w, "memory_anon_bytes", s->mem_anon);
        json_kv_u64(w, "memory_file_bytes", s->mem_file);
        json_kv_u64(w, "memory_kernel_bytes", s->mem_kernel);
        json_kv_u64(w, "memory_shmem_bytes", s->mem_shmem);
    }
    if ((s->has & TELEMETRY_HAS_IO) != 0) {
        json_kv_u64(w, "io_read_bytes", s->io_read_bytes);
        json_kv_u64(w, "io_write_bytes", s->io_write_bytes);
        json_kv_u64(w, "io_read_ops", s->io_read_ops);
        json_kv_u64(w, "io_write_ops", s->io_write_ops);
    }
    if ((s->has & TELEMETRY_HAS_NET) != 0) {
        json_kv_u64(w, "network_rx_bytes", s->net_rx_bytes);
        json_kv_u64(w, "network_tx_bytes", s->net_tx_bytes);
    }
    if ((s->has & TELEMETRY_HAS_PIDS) != 0) {
        json_kv_u64(w, "pids", s->pids);
    }
    if ((s->rdt & TELEMETRY_HAS_LLC) != 0) {
        json_kv_u64(w, "cache_bytes", s->llc_bytes);
    }
    if ((s->rdt & TELEMETRY_HAS_MBM) != 0) {
        json_kv_u64(w, "memory_bandwidth_bytes", s->mbm_bytes);
    }
    json_w_end(w);
}

/* Writes the document of GET /v1/runs/{id}/samples, with times in seconds. A long run's samples are
 * merged in pairs, so the document gives their real interval, not the configured one. */
static void samples_write(struct node *n, struct buf *out, const struct telemetry_series *s)
{
    struct json_w w;
    double apart_ms = (double)n->settings.telemetry.interval_ms * (s->stride > 0 ? s->stride : 1);

    json_w_begin(&w, out);
    json_kv_real(&w, "interval_seconds", apart_ms / 1000, 3);
    json_kv_arr(&w, "samples");
    for (uint32_t i = 0; i < s->n; i++) {
        sample_write(&w, &s->s[i]);
    }
    if (s->pending > 0) {
        sample_write(&w, &s->open);
    }
    json_w_end(&w);
    json_w_end(&w);
}

/* Appends the samples of an ended attempt. */
static int samples_read(const struct node *n, struct ulid id, uint32_t attempt, struct buf *out)
{
    AUTO_BODY struct body text = { .form = BODY_NONE };
    char name[SAMPLES_NAME_CAP];
    int rc = job_bodies_read(n->dirs.rows, (struct job_body_key){ id, JOB_BODY_SAMPLES, attempt },
                             &text);

    executor_samples_name(id, attempt, name);
    rc = rc == -ENOENT ? body_of_file(n->dirs.samples, name, &text) : rc;
    return rc == 0 ? body_read(&text, QUERY_TEXT_MAX, out) : rc;
}

static void on_record(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct query *q = arg;
    struct node *n = q->node;
    const struct attempt *a = attempt_find(n, q->id); /* local or remote */
    struct telemetry_series none;

    if (a != NULL && a->stage == ATTEMPT_RUNNING &&
        (q->attempt == 0 || q->attempt == a->run.attempt)) {
        samples_write(n, &q->text, &a->series);
    } else if (status != 0) {
        query_refuse(q, status == -ENOENT ? ANSWER_UNKNOWN_RUN : ANSWER_INTERNAL,
                     status == -ENOENT ? "there is no such run"
                                       : "the node's database failed with %s; see the node's log",
                     err_name(status));
        return;
    } else if (samples_read(n, q->id, q->attempt != 0 ? q->attempt : run->attempt, &q->text) != 0) {
        telemetry_series_init(&none, 0);
        buf_reset(&q->text);
        samples_write(n, &q->text, &none);
    }
    query_answer(q);
}

void executor_samples(struct node *n, struct ulid run, uint32_t attempt, answer_text_fn *fn,
                      void *arg)
{
    struct query *q = query_new(n, fn, arg);

    q->id = run;
    q->attempt = attempt;
    job_store_get_record(n->store, scope_of(q), run, on_record, q);
}

void executor_samples_name(struct ulid id, uint32_t attempt, char dst[SAMPLES_NAME_CAP])
{
    (void)snprintf(dst, SAMPLES_NAME_CAP, "%s.%u", ULID_TEXT(id), attempt);
}

/* A samples file. A pool thread writes it, so that a busy disk does not block the loop. */
struct samples_file {
    int dir; /* borrowed from the node */
    struct buf text;
    char name[SAMPLES_NAME_CAP];
};

static void samples_work(void *p)
{
    const struct samples_file *f = p;

    files_write_samples(f->dir, f->name, f->text.data, f->text.len);
}

static void samples_release(void *p)
{
    buf_release(&((struct samples_file *)p)->text);
}

void executor_samples_text(struct attempt *a, struct bytes *ret)
{
    AUTO_BUF struct buf text = BUF_INIT(PEER_MSG_SAMPLES_MAX);

    if (a->series.n == 0 && a->series.pending == 0) {
        return;
    }
    samples_write(a->node, &text, &a->series);
    if (buf_error(&text) == 0) {
        mem_free(ret->p);
        ret->n = text.len;
        ret->p = buf_take(&text);
    }
}

void executor_samples_put(struct node *n, struct ulid run, uint32_t attempt, struct str text)
{
    const struct job_body_key key = { run, JOB_BODY_SAMPLES, attempt };

    if (text.n <= JOB_BODY_MAX && job_store_stage_body(n->store, key, text, false) == 0) {
        return;
    }
    struct samples_file *f = scope_open(&n->scope, sizeof(*f), samples_release);
    f->dir = n->dirs.samples;
    buf_init(&f->text, QUERY_TEXT_MAX);
    executor_samples_name(run, attempt, f->name);
    if (buf_addstr(&f->text, text) == 0) {
        scope_work_last(f, samples_work);
    } else {
        (void)scope_end(scope_of(f));
    }
}

void executor_samples_keep(struct attempt *a)
{
    AUTO_BUF struct buf text = BUF_INIT(QUERY_TEXT_MAX);

    if (a->series.n == 0 && a->series.pending == 0) {
        return;
    }
    samples_write(a->node, &text, &a->series);
    if (buf_error(&text) == 0) {
        executor_samples_put(a->node, a->run.id, a->run.attempt, buf_str(&text));
    }
}
