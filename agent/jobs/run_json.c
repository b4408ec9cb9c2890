/* The field table of a run's record. The JSON writer, the reader and the queue's packing are all
 * driven by it. */
#include <errno.h>

#include "agent/jobs/job_fields.h"
#include "agent/jobs/job_retry.h"
#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/run.h"

/* --- limits: common/limits.h has their table --- */

/* Returns the row that reads and writes one resource limit as the JSON member `key`. The row refers
 * to a plain uint64_t, not to a member of struct run. */
static struct fields_row limit_row(const char *key, const struct limits_row *limit)
{
    static const enum fields_type types[] = {
        [LIMITS_COUNT] = FIELDS_UINT, [LIMITS_BYTES] = FIELDS_UINT, [LIMITS_MILLI] = FIELDS_MILLI,
        [LIMITS_TIME] = FIELDS_MILLI, [LIMITS_WORD] = FIELDS_ENUM,  [LIMITS_SWITCH] = FIELDS_BOOL,
    };

    /* A limit that documents can set has no maximum here, because other nodes' settings may allow
     * more than ours. */
    return (struct fields_row){ .name = str_of(key),
                                .size = sizeof(uint64_t),
                                .type = types[limit->kind],
                                .max = limit->document != NULL ? 0 : limit->max,
                                .words = limit->words };
}

void job_w_limit(struct json_w *w, const char *key, const struct limits_row *row,
                 const struct run_limits *l)
{
    const uint64_t value = limits_get(l, row);

    if (value != 0 || !row->optional) {
        const struct fields_row f = limit_row(key, row);
        fields_write_row(w, &f, &value, FIELDS_EXTERNAL);
    }
}

static const struct fields_row cores_row =
    FIELD(run, limits.cores_milli, "cpus_reserved", MILLI, .flags = FIELDS_OMIT);

static void w_limits(struct json_w *w, const struct fields_row *f, const void *s)
{
    json_kv_obj(w, f->name.p);
    for (const struct limits_row *row = limits_table; row->size != 0; row++) {
        job_w_limit(w, row->record, row, &((const struct run *)s)->limits);
    }
    fields_write_row(w, &cores_row, s, FIELDS_EXTERNAL);
    json_w_end(w);
}

static int r_limits(struct fields_reader *r, const struct json *v, void *s)
{
    int rc = fields_read_row(r, &cores_row, json_get(v, cores_row.name.p), s);

    for (const struct limits_row *row = limits_table; rc == 0 && row->size != 0; row++) {
        const struct fields_row f = limit_row(row->record, row);
        uint64_t value = 0;
        rc = fields_read_row(r, &f, json_get(v, row->record), &value);
        limits_set(&((struct run *)s)->limits, row, value);
    }
    return rc;
}

/* --- resources --- */

/* The names in "limits_hit", in the order of their bits. */
static const char *const hit_names[] = { "pids", "disk", "files", "shm", NULL };
_Static_assert(RUN_HIT_PIDS == BIT(0) && RUN_HIT_SHM == BIT(3), "the names' order");

static bool has_cache_class(const void *s)
{
    const struct run_usage *u = s;

    return u->knows != 0 || u->cache_class != RUN_CACHE_DEFAULT;
}

static const char *const refusal_names[] = { "none", "node", "closed", "egress", "service", NULL };
_Static_assert(ARRAY_LEN(refusal_names) == RUN_REFUSAL_COUNT + 1, "a word for each reason");

static const struct fields_row refused_fields[] = {
    FIELD(run_refused, count, "count", UINT),
    FIELD(run_refused, first, "first", TEXT),
    FIELD(run_refused, why, "reason", ENUM, .words = refusal_names, .flags = FIELDS_LENIENT),
    FIELDS_END,
};

static bool has_refused(const void *s)
{
    return ((const struct run_usage *)s)->refused.count != 0;
}

#define USAGE(...) FIELD(run_usage, __VA_ARGS__)
#define MEASURED(member, key, type, what) \
    USAGE(member, key, type, FIELDS_UNLESS(run_usage, lacks, RUN_LACKS_##what))
#define KNOWN(what) FIELDS_IF(run_usage, knows, RUN_KNOWS_##what)
#define COUNT(index, key) USAGE(counts[index], key, UINT, .flags = FIELDS_OMIT)

static const struct fields_row usage_fields[] = {
    MEASURED(cpu_user_us, "cpu_user_seconds", SECONDS, CPU_SPLIT),
    MEASURED(cpu_system_us, "cpu_system_seconds", SECONDS, CPU_SPLIT),
    USAGE(cpu_total_us, "cpu_seconds", SECONDS),
    MEASURED(cpu_throttled_us, "cpu_throttled_seconds", SECONDS, THROTTLED),
    MEASURED(memory_peak_bytes, "memory_peak_bytes", UINT, MEMORY_PEAK),
    USAGE(peak_source, "memory_peak_source", ENUM, FIELDS_NAMES(run_peak_name, RUN_PEAK_COUNT)),
    MEASURED(memory_mean_bytes, "memory_mean_bytes", UINT, MEMORY_MEAN),
    MEASURED(io_read_bytes, "io_read_bytes", UINT, IO_BYTES),
    MEASURED(io_write_bytes, "io_write_bytes", UINT, IO_BYTES),
    MEASURED(io_read_ops, "io_read_ops", UINT, READ_OPS),
    MEASURED(io_write_ops, "io_write_ops", UINT, WRITE_OPS),
    MEASURED(network_rx_bytes, "network_rx_bytes", UINT, NETWORK),
    MEASURED(network_tx_bytes, "network_tx_bytes", UINT, NETWORK),
    MEASURED(network_rx_packets, "network_rx_packets", UINT, NETWORK),
    MEASURED(network_tx_packets, "network_tx_packets", UINT, NETWORK),
    USAGE(cache_mean_kib, "cache_mean_bytes", UINT, .unit = 1024, KNOWN(CACHE)),
    USAGE(cache_max_kib, "cache_max_bytes", UINT, .unit = 1024, KNOWN(CACHE)),
    USAGE(bandwidth_bytes, "memory_bandwidth_bytes", UINT, KNOWN(BANDWIDTH)),
    USAGE(cache_class, "cache_class", ENUM, FIELDS_NAMES(run_cache_name, RUN_CACHE_COUNT),
          .flags = FIELDS_OMIT, .has = has_cache_class),
    COUNT(RUN_MEMORY_ANONYMOUS, "memory_anonymous_bytes"),
    COUNT(RUN_MEMORY_FILE, "memory_file_bytes"),
    COUNT(RUN_MEMORY_KERNEL, "memory_kernel_bytes"),
    COUNT(RUN_FAULTS, "page_faults"),
    COUNT(RUN_FAULTS_MAJOR, "page_faults_major"),
    COUNT(RUN_SWITCHES, "context_switches"),
    COUNT(RUN_SWITCHES_FORCED, "context_switches_forced"),
    COUNT(RUN_WAITED_CPU_US, "cpu_pressure_us"),
    COUNT(RUN_WAITED_MEMORY_US, "memory_pressure_us"),
    COUNT(RUN_WAITED_IO_US, "io_pressure_us"),
    COUNT(RUN_CYCLES, "cycles"),
    COUNT(RUN_INSTRUCTIONS, "instructions"),
    COUNT(RUN_CACHE_MISSES, "cache_misses"),
    COUNT(RUN_DISK_PEAK_BYTES, "disk_peak_bytes"),
    COUNT(RUN_DISK_PEAK_FILES, "disk_peak_files"),
    COUNT(RUN_DELAYED_US, "delayed_us"),
    COUNT(RUN_DISK_DELAYED_US, "disk_delayed_us"),
    COUNT(RUN_THREADS, "thread_share"),
    USAGE(hits, "limits_hit", BITS, .words = hit_names, .flags = FIELDS_OMIT | FIELDS_LENIENT),
    USAGE(refused, "refused", OBJECT, .rows = refused_fields, .flags = FIELDS_OMIT,
          .has = has_refused),
    MEASURED(oom_kills, "oom_kills", UINT, OOM_KILLS),
    USAGE(samples, "samples", UINT),
    FIELDS_END,
};

/* --- the smaller objects --- */

#define RUN(...) FIELD(run, __VA_ARGS__)

static bool is_of_batch(const void *s)
{
    return run_is_of_batch(s);
}

static bool is_batch(const void *s)
{
    return run_is_batch(s);
}

static void w_batch_place(struct json_w *w, const struct fields_row *f, const void *s)
{
    const struct run *run = s;

    json_kv_ulid(w, "id", run_batch(run));
    json_kv_u64(w, f->name.p, run->batch_index - 1);
}

static int r_batch_index(struct fields_reader *r, const struct json *v, void *s)
{
    if (v->type != JSON_INT || v->u.i < 0 || v->u.i >= RUN_BATCH_MAX) {
        return -EINVAL;
    }
    ((struct run *)s)->batch_index = (uint32_t)v->u.i + 1;
    return 0;
}

static struct fields_row state_count_row(unsigned state)
{
    struct fields_row f = RUN(usage.counts[0], "", UINT, .max = RUN_BATCH_MAX);

    f.name = str_of(run_state_name((enum run_state)state));
    f.at += state * f.size;
    return f;
}

static void w_batch_counts(struct json_w *w, const struct fields_row *f, const void *s)
{
    json_kv_obj(w, f->name.p);
    for (unsigned state = 0; state < RUN_STATE_COUNT; state++) {
        const struct fields_row count = state_count_row(state);
        fields_write_row(w, &count, s, FIELDS_EXTERNAL);
    }
    json_w_end(w);
}

static int r_batch_counts(struct fields_reader *r, const struct json *v, void *s)
{
    int rc = 0;

    for (unsigned state = 0; rc == 0 && state < RUN_STATE_COUNT; state++) {
        const struct fields_row count = state_count_row(state);
        rc = fields_read_row(r, &count, json_get(v, count.name.p), s);
    }
    return rc;
}

static const struct fields_row batch_fields[] = {
    RUN(batch_len, "count", UINT, .max = RUN_BATCH_MAX),
    FIELD_KEY("index", CUSTOM, .flags = FIELDS_OMIT, .has = is_of_batch, .write = w_batch_place,
              .read = r_batch_index),
    FIELD_KEY("counts", CUSTOM, .flags = FIELDS_OMIT, .has = is_batch, .write = w_batch_counts,
              .read = r_batch_counts),
    FIELDS_END,
};

static const struct fields_row progress_fields[] = {
    FIELD(run_progress, percent, "percent", UINT, .max = 100),
    FIELD(run_progress, text, "text", TEXT),
    FIELD(run_progress, at_us, "at", TIME),
    FIELDS_END,
};

static int r_worker_id(struct fields_reader *r, const struct json *v, void *s)
{
    if (v->type == JSON_STRING && ulid_parse(v->u.s, &((struct run_worker *)s)->id) != 0) {
        r->bad = "worker"; /* an error about "id" would be mistaken for the run's id */
        return -EINVAL;
    }
    return 0;
}

static const struct fields_row worker_fields[] = {
    FIELD(run_worker, id, "id", ULID, .read = r_worker_id),
    FIELD(run_worker, number, "run", UINT),
    FIELD(run_worker, shared, "shared", BOOL, .flags = FIELDS_OMIT),
    FIELDS_END,
};

static void w_exit_rules(struct json_w *w, const struct fields_row *f, const void *s)
{
    char rules[RUN_EXIT_RULES_TEXT];

    job_exit_rules_format(s, rules);
    json_kv_cstr(w, f->name.p, rules);
}

static int r_exit_rules(struct fields_reader *r, const struct json *v, void *s)
{
    struct str text;

    return json_str(v, &text) && job_exit_rules_read(text, s) == 0 ? 0 : -EINVAL;
}

#define POLICY(member, ...) FIELD(run_policy, member, #member, __VA_ARGS__)

static const struct fields_row policy_fields[] = {
    POLICY(retries_max, UINT),
    POLICY(retries_asked_max, UINT),
    POLICY(retry_backoff_milli, UINT),
    POLICY(retry_jitter_milli, UINT, .max = 1000),
    POLICY(retry_delay_ms, UINT),
    POLICY(retry_max_delay_ms, UINT),
    POLICY(retry_budget_milli, UINT, .flags = FIELDS_OMIT),
    FIELD(run_policy, exit_rules_len, "exit_rules", CUSTOM, .flags = FIELDS_OMIT,
          .write = w_exit_rules, .read = r_exit_rules),
    POLICY(queue_timeout_ms, UINT),
    POLICY(concurrency, UINT),
    POLICY(concurrency_per_key, UINT, .flags = FIELDS_OMIT),
    POLICY(priority, UINT, .max = 100),
    FIELDS_END,
};

static const char *const outbox_kinds[] = { "follower", "after", "receivers", "callback", NULL };
_Static_assert(ARRAY_LEN(outbox_kinds) == RUN_OUTBOX_KINDS + 1, "a word for each kind");
static const char *const outbox_roles[] = { "single", "join", "round", "pipeline", "ending", NULL };
_Static_assert(ARRAY_LEN(outbox_roles) == RUN_ROLES + 1, "a word for each role");

#define ENTRY(member, ...) FIELD(run_outbox_entry, member, #member, __VA_ARGS__)

static const struct fields_row outbox_entry_fields[] = {
    ENTRY(kind, ENUM, .words = outbox_kinds, .flags = FIELDS_REQUIRED),
    ENTRY(role, ENUM, .words = outbox_roles, .flags = FIELDS_OMIT),
    ENTRY(place, UINT, .flags = FIELDS_OMIT),
    ENTRY(attempt, UINT, .max = RUN_ATTEMPT_MAX),
    ENTRY(user_retries, UINT, .flags = FIELDS_OMIT),
    ENTRY(end, ENUM, FIELDS_NAMES(run_state_name, RUN_STATE_COUNT)),
    ENTRY(ended_us, INT),
    ENTRY(state, ENUM, FIELDS_NAMES(run_outbox_state_name, RUN_OUTBOX_STATES)),
    ENTRY(at_us, INT, .flags = FIELDS_OMIT),
    ENTRY(tries, UINT, .flags = FIELDS_OMIT),
    ENTRY(status, UINT, .flags = FIELDS_OMIT),
    ENTRY(round, UINT, .flags = FIELDS_OMIT),
    ENTRY(reopenings, UINT, .flags = FIELDS_OMIT),
    FIELDS_END,
};

static const struct fields_row outbox_fields[] = {
    FIELD(run_outbox, version, "version", UINT),
    FIELD(run_outbox, entries, "entries", LIST, FIELDS_LEN(run_outbox, entries, len),
          .rows = outbox_entry_fields),
    FIELD(run_outbox, dropped, "dropped", UINT, .flags = FIELDS_OMIT),
    FIELDS_END,
};

/* --- the record --- */

static bool has_outbox(const void *s)
{
    return ((const struct run *)s)->outbox.len != 0;
}

static bool in_batch(const void *s)
{
    return ((const struct run *)s)->batch_len != 0 || run_is_batch(s);
}

static bool has_exit_code(const void *s)
{
    return ((const struct run *)s)->exit_code >= 0;
}

static bool has_progress(const void *s)
{
    return ((const struct run *)s)->progress.at_us != 0;
}

static bool has_files(const void *s)
{
    return ((const struct run *)s)->files_bytes != 0;
}

static bool has_worker(const void *s)
{
    return !ulid_is_zero(((const struct run *)s)->usage.worker.id);
}

/* Writes "trigger" for a stored record. An event is stored as "sensor", with an extra member that
 * marks it as an event. */
static void w_stored_trigger(struct json_w *w, const struct fields_row *f, const void *s)
{
    const enum run_trigger trigger = ((const struct run *)s)->trigger;

    json_kv_cstr(w, "trigger",
                 run_trigger_name(trigger == RUN_TRIGGER_EVENT ? RUN_TRIGGER_SENSOR : trigger));
    if (trigger == RUN_TRIGGER_EVENT) {
        json_kv_bool(w, f->name.p, true);
    }
}

/* Writes "reason" for a stored record. "missed" and "input" are stored as "sandbox", with an extra
 * member. */
static void write_stored_reason(struct json_w *w, const struct fields_row *f, const void *s)
{
    const enum run_reason reason = ((const struct run *)s)->reason;
    const bool is_new = reason == RUN_REASON_MISSED || reason == RUN_REASON_INPUT;
    const char *name = run_reason_name(is_new ? RUN_REASON_SANDBOX : reason);

    json_kv_cstr_or_null(w, "reason", reason != RUN_REASON_NONE ? name : "");
    if (is_new) {
        json_kv_bool(w, run_reason_name(reason), true);
    }
}

/* Writes "start_kind" for a stored record. "worker" is stored as "warm", with an extra member that
 * marks it as a start in a worker. */
static void w_stored_start(struct json_w *w, const struct fields_row *f, const void *s)
{
    const enum run_start start = ((const struct run *)s)->start;

    if (start == RUN_START_WORKER) {
        json_kv_bool(w, f->name.p, true);
    }
    json_kv_cstr_or_null(w, "start_kind",
                         start == RUN_START_NONE
                             ? ""
                             : run_start_name(start == RUN_START_WORKER ? RUN_START_WARM : start));
}

static void w_duration(struct json_w *w, const char *key, const struct run *r,
                       bool (*duration)(const struct run *r, uint64_t *ret))
{
    uint64_t us = 0;

    json_w_key(w, key);
    if (duration(r, &us)) {
        json_w_real(w, (double)us / 1e6, 6);
    } else {
        json_w_null(w);
    }
}

static void write_given_up_callbacks(struct json_w *w, const struct fields_row *f, const void *s)
{
    const unsigned count = run_count_given_up_callbacks(s);

    if (count != 0) {
        json_kv_u64(w, f->name.p, count);
    }
}

static void w_queue_time(struct json_w *w, const struct fields_row *f, const void *s)
{
    w_duration(w, f->name.p, s, run_queue_us);
}

static void w_start_time(struct json_w *w, const struct fields_row *f, const void *s)
{
    w_duration(w, f->name.p, s, run_start_us);
}

static void w_run_time(struct json_w *w, const struct fields_row *f, const void *s)
{
    w_duration(w, f->name.p, s, run_time_us);
}

static void w_devices(struct json_w *w, const struct fields_row *f, const void *s)
{
    struct str rest = str_of(((const struct run *)s)->usage.devices);
    struct str device;

    json_kv_arr(w, f->name.p);
    while (str_split(&rest, ',', &device)) {
        json_w_str(w, device);
    }
    json_w_end(w);
}

static int r_devices(struct fields_reader *r, const struct json *v, void *s)
{
    struct str name;

    for (const struct json *item = json_at(v, 0); item != NULL; item = item->next) {
        if (json_str(item, &name)) {
            run_add_devices(&((struct run *)s)->usage, name);
        }
    }
    return 0;
}

static const char *const debug_names[] = { "none", "pipes", "terminal", NULL };

/* Rows shared by run_fields and attempt_fields. */
#define ATTEMPT \
    RUN(attempt, "attempt", UINT, .min = 1, .max = RUN_ATTEMPT_MAX, .flags = FIELDS_REQUIRED)
#define STATE \
    RUN(state, "state", ENUM, FIELDS_NAMES(run_state_name, RUN_STATE_COUNT), \
        .flags = FIELDS_REQUIRED)
#define REASON \
    RUN(reason, "reason", ENUM, FIELDS_NAMES(run_reason_name, RUN_REASON_COUNT), \
        .flags = FIELDS_NULL | FIELDS_EXTERNAL)
#define EXIT_CODE \
    RUN(exit_code, "exit_code", UINT, .max = 255, .flags = FIELDS_NULL, .has = has_exit_code)
#define SIGNAL RUN(signal, "signal", UINT, .max = 64, .flags = FIELDS_NULL)

/* The JSON members of a run's record. Stored records are compared as text, so the order of the rows
 * is part of the format. */
const struct fields_row run_fields[] = {
    RUN(id, "id", ULID, .flags = FIELDS_REQUIRED),
    RUN(job, "job", TEXT, .flags = FIELDS_NULL),
    RUN(revision, "revision", UINT),
    RUN(image, "image", TEXT, .flags = FIELDS_NULL, .label = "image"),
    RUN(image_digest, "image_digest", DIGEST, .flags = FIELDS_NULL, .label = "digest"),
    RUN(command, "command", JSON_ARRAY),
    RUN(trigger, "trigger", ENUM, FIELDS_NAMES(run_trigger_name, RUN_TRIGGER_COUNT),
        .flags = FIELDS_EXTERNAL),
    FIELD_KEY("event", CUSTOM, .flags = FIELDS_INTERNAL, .write = w_stored_trigger),
    /* A cause from a newer node may be too long for this node. It is then dropped. */
    RUN(cause, "cause", JSON_OBJECT, .flags = FIELDS_OMIT | FIELDS_LENIENT),
    RUN(debug, "debug", ENUM, .words = debug_names, .flags = FIELDS_OMIT),
    FIELD_KEY("batch", OBJECT, .rows = batch_fields, .flags = FIELDS_OMIT, .has = in_batch),
    STATE,
    REASON,
    FIELD_KEY("missed", CUSTOM, .flags = FIELDS_INTERNAL, .write = write_stored_reason),
    RUN(detail, "detail", TEXT, .flags = FIELDS_NULL),
    RUN(waits_for, "waits_for", ENUM, FIELDS_NAMES(run_waits_name, RUN_WAITS_COUNT),
        .flags = FIELDS_EXTERNAL | FIELDS_OMIT | FIELDS_LENIENT),
    RUN(node, "node", TEXT, .flags = FIELDS_NULL),
    RUN(entry_node, "entry_node", TEXT, .flags = FIELDS_NULL),
    ATTEMPT,
    RUN(epoch, "epoch", UINT, .min = 1, .flags = FIELDS_REQUIRED),
    RUN(merged, "merged", UINT),
    EXIT_CODE,
    SIGNAL,
    RUN(progress, "progress", OBJECT, .rows = progress_fields, .flags = FIELDS_OMIT,
        .has = has_progress),
    RUN(created_us, "created_at", TIME),
    RUN(scheduled_us, "scheduled_at", TIME),
    RUN(queued_us, "queued_at", TIME),
    RUN(retry_at_us, "retry_at", TIME),
    RUN(placed_us, "placed_at", TIME),
    RUN(preparing_us, "preparing_at", TIME),
    RUN(started_us, "started_at", TIME),
    RUN(ended_us, "ended_at", TIME),
    FIELD_KEY("queue_seconds", CUSTOM, .write = w_queue_time),
    FIELD_KEY("start_seconds", CUSTOM, .write = w_start_time),
    FIELD_KEY("run_seconds", CUSTOM, .write = w_run_time),
    FIELD_KEY("start_in_worker", CUSTOM, .flags = FIELDS_INTERNAL, .write = w_stored_start),
    RUN(start, "start_kind", ENUM, FIELDS_NAMES(run_start_name, RUN_START_COUNT),
        .flags = FIELDS_EXTERNAL | FIELDS_NULL),
    RUN(payload_bytes, "payload_bytes", UINT),
    RUN(size, "size", UINT, .flags = FIELDS_OMIT),
    RUN(output_bytes, "output_bytes", UINT),
    RUN(log_bytes, "log_bytes", UINT),
    RUN(output_truncated, "output_truncated", BOOL),
    RUN(log_truncated, "log_truncated", BOOL),
    RUN(cancel_asked, "cancel_requested", BOOL),
    FIELD_KEY("callbacks_given_up", CUSTOM, .flags = FIELDS_EXTERNAL,
              .write = write_given_up_callbacks),
    RUN(is_deleted, "deleted", BOOL, .flags = FIELDS_OMIT),
    RUN(files_bytes, "files_bytes", UINT, .flags = FIELDS_OMIT),
    RUN(files_count, "files_count", UINT, .flags = FIELDS_OMIT, .has = has_files),
    RUN(usage.caches, "caches", ENUM, FIELDS_NAMES(run_caches_name, RUN_CACHES_COUNT),
        .flags = FIELDS_OMIT),
    RUN(usage.devices, "devices", TEXT, .flags = FIELDS_OMIT, .write = w_devices,
        .read = r_devices),
    RUN(usage.worker, "worker", OBJECT, .rows = worker_fields, .flags = FIELDS_OMIT,
        .has = has_worker),
    RUN(limits, "limits", CUSTOM, .write = w_limits, .read = r_limits),
    RUN(usage, "resources", OBJECT, .rows = usage_fields, .flags = FIELDS_NULL,
        FIELDS_IF(run, usage.measured, 1)),
    RUN(labels, "labels", JSON_OBJECT),
    RUN(profile, "profile_key", TEXT, .flags = FIELDS_OMIT),
    RUN(step, "step", TEXT, .flags = FIELDS_OMIT, .label = "step"),
    RUN(request_hash, "request_hash", HEX, .flags = FIELDS_INTERNAL),
    RUN(owner, "owner", UINT, .flags = FIELDS_INTERNAL),
    RUN(variant, "variant", UINT, .flags = FIELDS_INTERNAL | FIELDS_OMIT),
    RUN(replica_nodes, "holders", LIST, FIELDS_LEN(run, replica_nodes, replica_nodes_len),
        .flags = FIELDS_INTERNAL),
    RUN(retries, "retries_used", UINT, .flags = FIELDS_INTERNAL),
    RUN(policy, "policy", OBJECT, .rows = policy_fields, .flags = FIELDS_INTERNAL),
    RUN(batch_retries, "batch_retries", UINT, .flags = FIELDS_INTERNAL | FIELDS_OMIT),
    RUN(batch_ends, "batch_ends", UINT, .flags = FIELDS_INTERNAL | FIELDS_OMIT),
    RUN(is_reopened, "reopened", BOOL, .flags = FIELDS_INTERNAL | FIELDS_OMIT),
    RUN(ends_stand, "ends_stand", BOOL, .flags = FIELDS_INTERNAL | FIELDS_OMIT),
    RUN(success_stands, "success_stands", BOOL, .flags = FIELDS_INTERNAL | FIELDS_OMIT),
    RUN(reclaims, "reclaims", UINT, .flags = FIELDS_INTERNAL | FIELDS_OMIT),
    RUN(user_retries, "user_retries", UINT, .flags = FIELDS_INTERNAL | FIELDS_OMIT),
    RUN(outbox, "outbox", OBJECT, .rows = outbox_fields, .flags = FIELDS_INTERNAL | FIELDS_OMIT,
        .has = has_outbox),
    RUN(requirement, "requirement", TEXT, .flags = FIELDS_INTERNAL | FIELDS_OMIT | FIELDS_LENIENT),
    RUN(incarnation, "inc", UINT, .flags = FIELDS_INTERNAL | FIELDS_OMIT),
    RUN(launch_boot, "launch_boot", UINT, .flags = FIELDS_INTERNAL | FIELDS_OMIT),
    RUN(payload_checksum, "payload_checksum", UINT, .flags = FIELDS_INTERNAL | FIELDS_OMIT),
    RUN(seq, "seq", UINT, .flags = FIELDS_INTERNAL | FIELDS_OMIT), /* last: see replica_hash.h */
    FIELDS_END,
};

static bool has_peak(const void *s)
{
    const struct run_usage *u = &((const struct run *)s)->usage;

    return u->measured && (u->lacks & RUN_LACKS_MEMORY_PEAK) == 0;
}

static const struct fields_row attempt_fields[] = {
    ATTEMPT,
    STATE,
    REASON,
    RUN(detail, "detail", TEXT, .flags = FIELDS_NULL),
    RUN(node, "node", TEXT, .flags = FIELDS_NULL),
    EXIT_CODE,
    SIGNAL,
    RUN(started_us, "started_at", TIME),
    RUN(ended_us, "ended_at", TIME),
    RUN(usage.cpu_total_us, "cpu_seconds", SECONDS, FIELDS_IF(run, usage.measured, 1)),
    RUN(usage.memory_peak_bytes, "memory_peak_bytes", UINT, .flags = FIELDS_OMIT, .has = has_peak),
    RUN(revision, "revision", UINT),
    RUN(image, "image", TEXT, .flags = FIELDS_NULL),
    RUN(command, "command", JSON_ARRAY),
    RUN(limits, "limits", CUSTOM, .write = w_limits),
    RUN(output_bytes, "output_bytes", UINT),
    FIELDS_END,
};

void run_members_json(struct json_w *w, const struct run *r)
{
    fields_write(w, run_fields, r, FIELDS_EXTERNAL);
}

void run_to_json(struct json_w *w, const struct run *r)
{
    fields_write_object(w, run_fields, r, FIELDS_EXTERNAL);
}

void run_attempt_json(struct json_w *w, const struct run *r)
{
    fields_write_object(w, attempt_fields, r, FIELDS_EXTERNAL);
}

void run_to_record(struct json_w *w, const struct run *r)
{
    fields_write_object(w, run_fields, r, FIELDS_INTERNAL);
}

int run_from_json(const struct json *v, struct run *ret, struct err *e)
{
    struct run r;

    if (v == NULL || v->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "run: not an object");
    }
    memset(&r, 0, sizeof r);
    r.exit_code = -1;
    r.usage.lacks = RUN_LACKS_ALL;
    int rc = fields_read(v, run_fields, &r, false, "run", e);
    if (rc != 0) {
        return rc;
    }
    r.usage.lacks = r.usage.measured ? r.usage.lacks : 0;
    if (r.trigger == RUN_TRIGGER_SENSOR && json_flag(v, "event")) {
        r.trigger = RUN_TRIGGER_EVENT;
    }
    if (r.reason == RUN_REASON_SANDBOX && json_flag(v, "missed")) {
        r.reason = RUN_REASON_MISSED;
    }
    if (r.reason == RUN_REASON_SANDBOX && json_flag(v, "input")) {
        r.reason = RUN_REASON_INPUT;
    }
    r.is_empty_batch = r.batch_len == 0 && r.batch_index == 0 && json_given(v, "batch") != NULL;
    if (r.start == RUN_START_WARM && json_flag(v, "start_in_worker")) {
        r.start = RUN_START_WORKER;
    }
    *ret = r;
    return 0;
}
