/* This node's reports about itself: the API's Node and Status objects, and the metrics. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/jobs/uv_store_health.h"
#include "agent/node/problems/uv_list.h"
#include "agent/node/uv_node_internal.h"
#include "agent/otlp/uv_otlp.h"
#include "agent/routing/savings.h"
#include "agent/runs/pools/uv_pools.h"
#include "common/loop/tls.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/version.h"

enum {
    STATUS_JOBS_MAX = 200,
    STATUS_FAILURES_MAX = 10,
    CERTIFICATE_SOON_S = 14 * 86400,
    JOIN_WAIT_LIMIT_MS = 10 * 1000, /* a new node may take this long to join without a warning */
};

/* ---- the API's Node object ---- */

static void labels_write(struct json_w *w, const char *labels)
{
    struct str rest = str_of(labels);
    struct str piece;

    json_w_obj(w);
    while (str_split(&rest, ',', &piece)) {
        ptrdiff_t eq = str_find(piece, '=');
        if (eq > 0) {
            json_w_keystr(w, str_slice(piece, 0, (size_t)eq));
            json_w_str(w, str_slice(piece, (size_t)eq + 1, piece.n));
        }
    }
    json_w_end(w);
}

static void load_write(struct json_w *w)
{
    double load[3] = { 0 };

    json_kv_arr(w, "load");
    if (getloadavg(load, 3) == 3) {
        for (size_t i = 0; i < 3; i++) {
            json_w_real(w, load[i], 2);
        }
    }
    json_w_end(w);
}

static const char *state_of(const struct node *n)
{
    return n->draining ? "draining" : n->ready && !n->loading ? "alive" : "starting";
}

static void brief_write(struct node *n, struct json_w *w)
{
    const struct facts_size *capacity = capacity_size_of(executor_capacity(n));
    char address[SETTINGS_TEXT_MAX];
    char id[17];

    (void)snprintf(id, sizeof id, "%08x", n->id32);
    json_kv_cstr(w, "name", n->settings.node.name);
    json_kv_cstr(w, "id", id);
    json_kv_cstr(w, "address", cluster_get_own_address(n, address));
    json_kv_cstr(w, "state", state_of(n));
    json_kv_cstr(w, "role", base_is_runner(n) ? "runner" : "full");
    row_write_fitness_json(w, fitness_get_own_state(n));
    if (roster_is_drain_persistent(n)) {
        json_kv_bool(w, "drain_kept", true);
    }
    json_kv_cstr(w, "version", version_number);
    json_kv_cstr(w, "class", n->class_id);
    json_kv_cstr(w, "brand", n->facts.brand);
    json_kv_u64(w, "cpus", n->facts.cpus_usable);
    json_kv_u64(w, "memory_bytes", capacity->memory_bytes);
    json_kv_u64(w, "memory_reserved_bytes", capacity_memory_used(executor_capacity(n)));
    json_kv_real(w, "cpus_reserved", capacity_cpu_held(executor_capacity(n)) / 1000.0, 3);
    json_kv_u64(w, "slots", capacity_slots(executor_capacity(n)));
    json_kv_u64(w, "slots_max", capacity->slots);
    json_kv_u64(w, "running", executor_running(n));
    json_kv_u64(w, "active", capacity_slots_used(executor_capacity(n)));
    json_kv_u64(w, "queued", node_published_get_queued(n));
    load_write(w);
    json_kv_u64(w, "age_seconds", 0);
    json_kv_u64(w, "uptime_seconds", (loop_now_ms(n->loop) - n->started_ms) / 1000);
    json_kv_arr(w, "capabilities");
    for (int c = 0; c < HARDWARE_CAP_COUNT; c++) {
        const char *name = hardware_cap_name((enum hardware_cap)c);
        if (name != NULL && hardware_caps_has(&n->facts.usable, (enum hardware_cap)c)) {
            json_w_cstr(w, name);
        }
    }
    json_w_end(w);
    json_w_key(w, "labels");
    labels_write(w, n->settings.node.labels);
}

static unsigned certificate_warning(const struct node *n)
{
    const int64_t left_s =
        n->tls != NULL ? tls_context_not_after(n->tls) - sys_wall_us() / 1000000 : INT64_MAX;

    return left_s < 0 ? ROW_WARN_CERTIFICATE_ENDED
           : left_s < CERTIFICATE_SOON_S && !n->settings.cluster.managed ? ROW_WARN_CERTIFICATE_ENDS
                                                                         : 0;
}

unsigned node_warnings(const struct node *n)
{
    unsigned bits = executor_hello(n)->cgroup_version == 0 ? ROW_WARN_NO_CGROUP
                    : !executor_hello(n)->cgroup_memory    ? ROW_WARN_NO_MEMORY
                                                           : 0;

    bits |= n->settings.auth.insecure ? ROW_WARN_INSECURE : 0;
    bits |= cluster_has_duplicate_name(n) ? ROW_WARN_NAME : 0;
    bits |= executor_hello(n)->shared_ids ? ROW_WARN_SHARED_IDS : 0;
    bits |= triggers_is_mqtt_broker_down(n) ? ROW_WARN_BROKER : 0;
    bits |= triggers_has_stepped_back_from_broker(n) ? ROW_WARN_BROKER_ALONE : 0;
    bits |= cluster_has_outdated_member(n) ? ROW_WARN_OUTDATED : 0;
    bits |= learn_is_broken(n) ? ROW_WARN_BROKEN : 0;
    bits |= certificate_warning(n);
    bits |= cluster_get_mismatch_warnings(n);
    return bits | (job_store_is_full(n->store) ? ROW_WARN_FULL : 0);
}

static void warnings_write(struct node *n, struct json_w *w)
{
    const enum roster_doubt doubt = roster_find_identity_problem(n);
    const bool is_early = loop_now_ms(n->loop) - n->started_ms < JOIN_WAIT_LIMIT_MS;

    json_kv_arr(w, "warnings");
    row_warnings_write(w, node_warnings(n));
    cluster_write_member_mismatches(n, w);
    if (doubt != ROSTER_NO_DOUBT && !(doubt == ROSTER_NOT_JOINED && is_early)) {
        json_w_cstr(w, roster_describe_identity_problem(doubt));
    }
    json_w_end(w);
}

void node_self_json(struct node *n, struct json_w *w)
{
    json_w_obj(w);
    brief_write(n, w);
    json_kv_cstr(w, "kernel", n->facts.kernel);
    json_kv_obj(w, "cgroup");
    json_kv_u64(w, "version", executor_hello(n)->cgroup_version);
    json_kv_bool(w, "memory", executor_hello(n)->cgroup_memory);
    json_kv_bool(w, "cpu", executor_hello(n)->cgroup_cpu);
    json_kv_bool(w, "pids", executor_hello(n)->cgroup_pids);
    json_kv_bool(w, "io", executor_hello(n)->cgroup_io);
    json_w_end(w);
    warnings_write(n, w);
    executor_data_json(n, w);
    json_w_key(w, "hardware");
    hardware_to_json(&n->facts, w);
    json_w_end(w);
}

/* ---- caches ---- */

static void cache_write(struct json_w *w, const char *node, const struct json *cache)
{
    json_w_obj(w);
    json_kv_cstr(w, "node", node);
    json_w_members(w, cache, "");
    json_w_end(w);
}

int node_caches(struct node *n, struct str job, struct str name, bool forget, struct buf *out)
{
    AUTO_BUF struct buf all = BUF_INIT(QUERY_TEXT_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w w;

    json_w_begin(&w, &all);
    executor_data_json(n, &w);
    json_w_end(&w);
    int rc = buf_error(&all);
    rc = rc == 0 ? json_parse(all.data, all.len, NULL, &doc, NULL) : rc;
    rc = rc == 0 && forget ? executor_forget_caches(n, job, name) : rc;
    if (rc < 0) {
        return rc;
    }
    json_w_begin(&w, out);
    json_kv_arr(&w, "caches");
    for (const struct json *c = json_first(json_root(doc), "caches"); c != NULL; c = c->next) {
        if (run_filter_has_job(job, str_of(json_text(c, "job"))) &&
            (name.n == 0 || str_eqs(name, json_text(c, "name")))) {
            cache_write(&w, n->settings.node.name, c);
        }
    }
    json_w_end(&w);
    json_w_end(&w);
    return buf_error(out);
}

/* ---- the API's Status object ---- */

/* The state that a Status request keeps between its reads of the store. */
struct counts {
    char wanted[RUN_JOB_CAP]; /* selects a tenant's jobs for run_filter_has_job(); "": all jobs */
    size_t n;
    struct job_store_job_stats v[STATUS_JOBS_MAX];
};

/* Counts the cluster's image tags. It takes the larger count, because this node's image store has a
 * new tag a moment before the table does. */
static uint64_t images_count(struct node *n)
{
    const uint64_t tags = member_count(n) != 0 ? supply_tag_count(n) : 0;
    struct image_store_stats here;

    image_store_stats(n->images, &here);
    return tags > here.images ? tags : here.images;
}

static void finish(struct query *q)
{
    const struct counts *c = q->state;
    struct node *n = q->node;
    struct json_w *w = &q->json;
    struct row_published t = { .images = 0 };

    if (c->wanted[0] == '\0') {
        node_published_set_images(&t, n);
        row_write_image_status(w, &t);
        warnings_write(n, w);
    } else {
        json_kv_arr(w, "warnings");
        json_w_end(w);
    }
    json_w_end(w);
    query_answer(q);
}

static void on_failures(void *arg, int status, struct job_store_found *found)
{
    struct query *q = arg;
    struct json_w *w = &q->json;

    json_kv_arr(w, "failures");
    for (size_t i = 0; i < found->n; i++) {
        run_to_json(w, &found->runs[i]);
    }
    json_w_end(w);
    finish(q);
}

/* Writes one entry of "jobs". Each registered job gets an entry, with its counts if it has run.
 * After those come one-offs and deleted jobs, for which `job` is NULL. */
static void job_write(struct json_w *w, const char *name, const struct job *job,
                      const struct job_store_job_stats *stats)
{
    static const struct job_store_job_stats none;

    stats = stats != NULL ? stats : &none;
    row_write_job_json(w, str_of(name), job, stats->by_state, stats->last_us);
}

static void on_jobs(void *arg, int status, const struct job *const *jobs, size_t n, bool more)
{
    struct query *q = arg;
    struct json_w *w = &q->json;
    struct counts *c = q->state;
    struct run_filter filter = {
        .states = RUN_STATES_FAILED,
        .limit = STATUS_FAILURES_MAX,
    };

    memcpy(filter.job, c->wanted, sizeof filter.job);
    json_kv_arr(w, "jobs");
    for (size_t i = 0;
         status == 0 && i < n && run_filter_has_job(str_of(c->wanted), str_of(jobs[i]->name));
         i++) {
        struct job_store_job_stats *stats = NULL;
        for (size_t k = 0; k < c->n && stats == NULL; k++) {
            stats = strcmp(c->v[k].job, jobs[i]->name) == 0 ? &c->v[k] : NULL;
        }
        job_write(w, jobs[i]->name, jobs[i], stats);
        if (stats != NULL) {
            *stats = c->v[--c->n];
        }
    }
    for (size_t k = 0; k < c->n; k++) {
        job_write(w, c->v[k].job, NULL, &c->v[k]);
    }
    json_w_end(w);
    job_store_find(q->node->store, scope_of(q), &filter, NULL, on_failures, q);
}

/* Writes the run counts of a tenant's jobs. A tenant must not see the totals of the store. */
static void tenant_runs_write(struct json_w *w, const struct job_store_job_stats *jobs, size_t n)
{
    json_kv_obj(w, "runs");
    for (unsigned s = 0; s < RUN_STATE_COUNT; s++) {
        uint64_t sum = 0;
        for (size_t i = 0; i < n; i++) {
            sum += jobs[i].by_state[s];
        }
        json_kv_u64(w, run_state_name((enum run_state)s), sum);
    }
    json_w_end(w);
}

static void on_stats(void *arg, int status, const struct job_store_stats *stats,
                     const struct job_store_job_stats *jobs, size_t jobs_n)
{
    struct query *q = arg;
    struct json_w *w = &q->json;
    struct counts *c = q->state;
    struct row_published t = { .runs = 0 };
    char before[RUN_JOB_CAP + 1];
    static const struct job_store_stats none;

    if (status != 0) {
        stats = &none;
        jobs_n = 0;
    }
    for (; c->n < jobs_n && c->n < STATUS_JOBS_MAX; c->n++) {
        c->v[c->n] = jobs[c->n];
    }
    if (c->wanted[0] == '\0') {
        node_published_set_store(&t, stats);
        row_write_run_status(w, &t);
    } else {
        tenant_runs_write(w, jobs, jobs_n);
    }
    job_store_list_jobs(q->node->store, scope_of(q),
                        run_filter_before_jobs(str_of(c->wanted), before), STATUS_JOBS_MAX, on_jobs,
                        q);
}

/* A read would wait for the disk that hangs, and the status has to name that disk. */
static void finish_without_store(void *arg)
{
    struct query *q = arg;
    const struct counts *c = q->state;

    if (c->wanted[0] == '\0') {
        row_write_run_status(&q->json, &(struct row_published){ .runs = 0 });
    } else {
        tenant_runs_write(&q->json, NULL, 0);
    }
    json_kv_arr(&q->json, "jobs");
    json_w_end(&q->json);
    on_failures(q, 0, &(struct job_store_found){ .n = 0 });
}

void node_status(struct node *n, answer_text_fn *fn, void *arg)
{
    node_tenant_status(n, "", fn, arg);
}

void node_tenant_status(struct node *n, const char *prefix, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct counts *c = mem_zalloc(sizeof *c);
    struct route_savings savings;

    q->state = c;
    json_w_begin(&q->json, &q->text);
    json_kv_obj(&q->json, "cluster");
    json_kv_u64(&q->json, "nodes", 1);
    json_kv_cstr(&q->json, "version", version_number);
    json_kv_cstr(&q->json, "revision", version_revision);
    json_kv_bool(&q->json, "insecure", n->settings.auth.insecure);
    if (prefix[0] == '\0') {
        json_kv_u64(&q->json, "images", images_count(n));
        learn_savings(n, &savings);
        json_w_key(&q->json, "savings");
        route_savings_to_json(&savings, &q->json);
    } else {
        (void)snprintf(c->wanted, sizeof c->wanted, "%.62s*", prefix);
        json_kv_cstr(&q->json, "tenant", prefix);
    }
    node_risks_json(n, str_of(c->wanted), &q->json);
    json_w_key(&q->json, "quotas");
    runs_write_quotas_json(n, prefix, &q->json);
    json_w_end(&q->json);
    json_kv_arr(&q->json, "nodes");
    json_w_obj(&q->json);
    brief_write(n, &q->json);
    json_w_end(&q->json);
    json_w_end(&q->json);
    if (job_store_is_stuck(n->store) && fitness_get_own_fault(n) == FITNESS_DISK) {
        scope_defer_post(scope_of(q), &q->later, finish_without_store, q);
        return;
    }
    job_store_stats_of(n->store, scope_of(q), str_of(c->wanted),
                       prefix[0] == '\0' ? STATUS_JOBS_MAX : JOB_STORE_LIST_MAX, on_stats, q);
}

/* ---- metrics ---- */

static void on_run_ended(struct node *n, const struct run *run)
{
    const char *job = run->job[0] != '\0' ? run->job : "(one-off)";
    uint64_t us;

    if (run_is_batch(run)) {
        return; /* the batch's runs are counted individually */
    }
    telemetry_count(n->metrics, TELEMETRY_RUNS_TOTAL,
                    TELEMETRY_LABELS(job, run_state_name((enum run_state)run->state),
                                     run_reason_name((enum run_reason)run->reason)),
                    1);
    if (run_time_us(run, &us)) {
        telemetry_observe_us(n->metrics, TELEMETRY_RUN_DURATION, TELEMETRY_LABELS(job), us);
    }
    if (run_queue_us(run, &us)) {
        telemetry_observe_us(n->metrics, TELEMETRY_RUN_QUEUE, TELEMETRY_LABELS(job), us);
    }
    if (run->start != RUN_START_NONE && run_start_us(run, &us)) {
        telemetry_observe_us(n->metrics, TELEMETRY_RUN_START,
                             TELEMETRY_LABELS(run_start_name((enum run_start)run->start)), us);
    }
    if (run->usage.measured) {
        telemetry_count(n->metrics, TELEMETRY_RUN_CPU_SECONDS_TOTAL, TELEMETRY_LABELS(job),
                        run->usage.cpu_total_us);
    }
}

static void gauge(struct buf *out, const char *name, const char *help, uint64_t v)
{
    telemetry_prom_family(out, name, TELEMETRY_GAUGE, help);
    telemetry_prom_u64(out, name, NULL, 0, v);
}

static void counter(struct buf *out, const char *name, const char *help, uint64_t v)
{
    telemetry_prom_family(out, name, TELEMETRY_COUNTER, help);
    telemetry_prom_u64(out, name, NULL, 0, v);
}

/* Writes the metrics of the agent process, under Prometheus' standard process_* names. */
static void process_metrics(const struct node *n, struct buf *out)
{
    static const char start[] = "process_start_time_seconds";
    static const char cpu[] = "process_cpu_seconds_total";
    uint64_t up_us = (loop_now_ms(n->loop) - n->started_ms) * 1000;
    size_t resident = 0;
    uv_rusage_t used;

    telemetry_prom_family(out, start, TELEMETRY_GAUGE, "When the agent process began.");
    telemetry_prom_seconds(out, start, NULL, 0, (uint64_t)sys_wall_us() - up_us);
    if (uv_getrusage(&used) == 0) {
        uint64_t sum = (uint64_t)(used.ru_utime.tv_sec + used.ru_stime.tv_sec) * 1000000;
        telemetry_prom_family(out, cpu, TELEMETRY_COUNTER, "Processor time of the agent process.");
        telemetry_prom_seconds(out, cpu, NULL, 0,
                               sum + (uint64_t)(used.ru_utime.tv_usec + used.ru_stime.tv_usec));
    }
    if (uv_resident_set_memory(&resident) == 0) {
        gauge(out, "process_resident_memory_bytes", "Memory of the agent process.", resident);
    }
}

static void savings_metrics(const struct node *n, struct buf *out)
{
    static const char ratio[] = "agent_routing_saved_ratio";
    static const char seconds[] = "agent_routing_saved_cpu_seconds";
    struct route_savings s;

    learn_savings(n, &s);
    double millionths = route_savings_share(&s) * 1e6;
    telemetry_prom_family(out, ratio, TELEMETRY_GAUGE,
                          "Share of the whole cluster's processor time that placement saved.");
    telemetry_prom_seconds(out, ratio, NULL, 0, (uint64_t)millionths);
    telemetry_prom_family(
        out, seconds, TELEMETRY_GAUGE,
        "Processor time that placement saved the runs that had a choice of nodes.");
    telemetry_prom_seconds(out, seconds, NULL, 0,
                           (uint64_t)fmin(millionths * s.spread_cpu_s, 1e19));
}

void node_metrics(struct node *n, struct buf *out)
{
    struct job_job_counts per_job;
    struct job_store_counters store;
    struct image_store_stats images;
    const void *pos = NULL;

    telemetry_gauge_clear(n->metrics, TELEMETRY_QUEUE_DEPTH);
    telemetry_gauge_clear(n->metrics, TELEMETRY_RUNS_RUNNING);
    while (job_core_each(runs_get_queue(n), &pos, &per_job)) {
        const char *job = per_job.job[0] != '\0' ? per_job.job : "(one-off)";
        const struct telemetry_labels *labels = TELEMETRY_LABELS(job);
        telemetry_gauge_add(n->metrics, TELEMETRY_QUEUE_DEPTH, labels, per_job.queued);
        telemetry_gauge_add(n->metrics, TELEMETRY_RUNS_RUNNING, labels, per_job.active);
    }
    int64_t oldest_us = job_core_oldest_us(runs_get_queue(n));
    int64_t waits = oldest_us == 0 ? 0 : sys_wall_us() - oldest_us;
    telemetry_gauge(n->metrics, TELEMETRY_QUEUE_OLDEST, TELEMETRY_NO_LABELS,
                    waits > 0 ? (uint64_t)waits : 0);
    node_risks_metrics(n, out);
    executor_data_metrics(n);
    executor_workers_metrics(n);
    telemetry_metrics_write(n->metrics, out);
    executor_metrics(n, out);
    savings_metrics(n, out);
    process_metrics(n, out);
    gauge(out, "machine_cpu_cores", "Logical processors of this machine.", n->facts.cpus_online);
    gauge(out, "machine_memory_bytes", "Memory of this machine.", n->facts.memory_bytes);
    gauge(out, "agent_slots",
          "Slots in use, and those that are free for runs that keep a processor busy.",
          capacity_slots(executor_capacity(n)));
    gauge(out, "agent_slots_used", "Slots in use.", capacity_slots_used(executor_capacity(n)));
    gauge(out, "agent_memory_reserved_bytes", "Memory promised to live runs.",
          capacity_memory_used(executor_capacity(n)));
    job_store_counters(n->store, &store);
    counter(out, "agent_store_commits_total", "Transactions of the store.", store.commits);
    counter(out, "agent_store_requests_total", "Writes that these transactions held.",
            store.requests);
    counter(out, "agent_store_lazy_failed_total", "Writes nobody waited for that failed.",
            store.lazy_failed);
    runs_write_demand_metrics(n, out);
    runs_write_pool_metrics(n, out);
    runs_write_claim_metrics(n, out);
    callbacks_write_metrics(n, out);
    triggers_write_sensor_metrics(n, out);
    triggers_write_schedule_metrics(n, out);
    node_success_metrics(n, out);
    node_problems_write_metric(n, out);
    otlp_metrics(n, out);
    image_store_stats(n->images, &images);
    gauge(out, "agent_images", "Tags in the image store.", images.images);
    gauge(out, "agent_image_bytes", "Bytes of all blobs.", images.bytes);
    counter(out, "agent_image_upload_bytes_total", "Bytes taken by the registry.",
            images.uploads_bytes_total);
    counter(out, "agent_image_download_bytes_total", "Bytes given by the registry.",
            images.downloads_bytes_total);
}

/* ---- the hooks of this node_part ---- */

static int start(struct node *n, struct err *e)
{
    n->status = node_published_new(n);
    return 0;
}

static void release(struct node *n)
{
    n->status = mem_free(n->status);
}

const struct node_part status_part = {
    .start = start,
    .tick = node_published_tick,
    .run_ended = on_run_ended,
    .release = release,
};
