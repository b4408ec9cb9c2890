#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

#include "agent/executor/capacity.h"
#include "agent/executor/spec.h"
#include "agent/jobs/job_iron.h"
#include "agent/jobs/job_retry.h"
#include "agent/jobs/run_mark.h"
#include "common/insist.h"
#include "common/mem.h"

/* What the agent itself puts into a run's environment. */
enum { OWN_ENV_MAX = 39 + RUN_WILDCARDS_MAX, OWN_ENV_TEXT_MAX = 1024 };

struct own_env {
    char text[OWN_ENV_MAX][OWN_ENV_TEXT_MAX];
    size_t n;
};

static void own(struct own_env *o, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

static void own(struct own_env *o, const char *fmt, ...)
{
    va_list ap;

    REQUIRE(o->n < OWN_ENV_MAX);
    va_start(ap, fmt);
    (void)vsnprintf(o->text[o->n++], OWN_ENV_TEXT_MAX, fmt, ap);
    va_end(ap);
}

/* Adds the variables that describe what triggered the run. */
static int own_env_cause(const struct run *r, struct own_env *o)
{
    static const struct {
        const char *member, *name;
    } rows[] = {
        { "trigger", "AGENT_TRIGGER_NAME" }, { "run", "AGENT_CAUSE_RUN" },
        { "job", "AGENT_CAUSE_JOB" },        { "state", "AGENT_CAUSE_STATE" },
        { "topic", "AGENT_TOPIC" },
    };
    AUTO_JSON struct json_doc *doc = NULL;
    struct str text;
    struct run_trace trace;
    struct run_payload payload;
    int64_t code;

    if (r->cause[0] == '\0') {
        return 0;
    }
    if (json_parse(r->cause, strlen(r->cause), NULL, &doc, NULL) != 0) {
        return -EINVAL;
    }
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        if (json_str(json_get(json_root(doc), rows[i].member), &text)) {
            own(o, "%s=%.*s", rows[i].name, STR_ARG(text));
        }
    }
    const struct json *wildcards = json_get(json_root(doc), "wildcards");
    for (size_t i = 0; i < RUN_WILDCARDS_MAX && json_str(json_at(wildcards, i), &text); i++) {
        own(o, "AGENT_TOPIC_%zu=%.*s", i + 1, STR_ARG(text));
    }
    if (json_int(json_get(json_root(doc), "exit_code"), &code)) {
        own(o, "AGENT_CAUSE_EXIT_CODE=%" PRId64, code);
    }
    run_payload_of(r, &payload);
    if (payload.content_type[0] != '\0') {
        own(o, "AGENT_PAYLOAD_TYPE=%s", payload.content_type);
    }
    if (payload.file_name[0] != '\0') {
        own(o, "AGENT_PAYLOAD_NAME=%s", payload.file_name);
    }
    run_trace_of(r, &trace);
    if (trace.parent[0] != '\0') {
        own(o, "TRACEPARENT=%s", trace.parent);
    }
    if (trace.state[0] != '\0') {
        own(o, "TRACESTATE=%s", trace.state);
    }
    return 0;
}

/* Adds the variables of a debug run: the id, trigger and batch of the run that it was made from. */
static int own_env_debug(const struct run *r, struct own_env *o)
{
    AUTO_JSON struct json_doc *doc = NULL;
    int64_t index;
    int64_t count;

    if (json_parse(r->cause, strlen(r->cause), NULL, &doc, NULL) != 0) {
        return -EINVAL;
    }
    const struct json *of = json_get(json_root(doc), "debug_of");
    own(o, "AGENT_DEBUG_OF=%s", json_text(of, "run"));
    own(o, "AGENT_TRIGGER=%s", json_text(of, "trigger"));
    if (json_int(json_get(of, "index"), &index) && json_int(json_get(of, "count"), &count)) {
        own(o, "AGENT_BATCH_ID=%s", json_text(of, "batch"));
        own(o, "AGENT_INDEX=%" PRId64, index);
        own(o, "AGENT_COUNT=%" PRId64, count);
    }
    return 0;
}

/* Adds the variables that differ from run to run. A worker receives them with each payload. */
static int own_env_run(const struct run *r, struct own_env *o)
{
    char id[ULID_TEXT_CAP];
    char when[TIME_TEXT_CAP];
    const int rc = own_env_cause(r, o);

    ulid_format(r->id, id);
    own(o, "AGENT_RUN_ID=%s", id);
    ulid_format(run_get_pipeline(r), id);
    own(o, "AGENT_PIPELINE_ID=%s", id);
    own(o, "AGENT_ATTEMPT=%" PRIu32, r->attempt);
    own(o, "AGENT_TRIGGER=%s", run_trigger_name((enum run_trigger)r->trigger));
    if (run_is_of_batch(r)) {
        ulid_format(run_batch(r), id);
        own(o, "AGENT_BATCH_ID=%s", id);
        own(o, "AGENT_INDEX=%" PRIu32, r->batch_index - 1);
        own(o, "AGENT_COUNT=%" PRIu32, r->batch_len);
    }
    if (r->scheduled_us != 0) {
        own(o, "AGENT_SCHEDULED_AT=%s", time_format(r->scheduled_us, when));
    }
    return rc == 0 && r->debug != RUN_DEBUG_NONE ? own_env_debug(r, o) : rc;
}

/* Adds the variables for a run that has a sandbox of its own, not a worker. */
static int own_env_alone(const struct spec_input *in, struct own_env *o)
{
    const struct run *r = in->run;
    struct run_payload payload;
    char id[ULID_TEXT_CAP];
    char when[TIME_TEXT_CAP];

    if (job_is_task(in->job)) {
        ulid_format_short(r->id, id);
    } else {
        ulid_format(r->id, id);
    }
    own(o, "TASK_ID=%s", id);
    run_payload_of(r, &payload);
    if (in->decrypted) {
        own(o, "PAYLOAD_FILE=/run/agent/secrets/" JOB_IRON_PAYLOAD_FILE);
    } else if (payload.file_name[0] != '\0') {
        own(o, "PAYLOAD_FILE=" SANDBOX_PAYLOAD_DIR "%s", payload.file_name);
    } else {
        own(o, "PAYLOAD_FILE=/run/agent/payload");
    }
    own(o, "AGENT_RETRY_AFTER_FILE=/run/agent/retry-after");
    own(o, "AGENT_PROGRESS_FILE=/run/agent/progress");
    own(o, "AGENT_RESPONSE_FILE=/run/agent/response");
    if (r->limits.timeout_ms != 0) {
        int64_t deadline = in->now_us + (int64_t)r->limits.timeout_ms * 1000;
        own(o, "AGENT_DEADLINE=%s", time_format(deadline, when));
    }
    return own_env_run(r, o);
}

/* Adds the variables that every sandbox gets. */
static void own_env_fill(const struct spec_input *in, struct own_env *o)
{
    const struct run *r = in->run;
    char mask[HARDWARE_MASK_ENV_MAX];

    own(o, "AGENT_JOB=%s", r->job);
    own(o, "AGENT_REVISION=%" PRIu32, r->revision);
    own(o, "AGENT_NODE=%s", r->node);
    own(o, "AGENT_MEMORY_BYTES=%" PRIu64, r->limits.memory_bytes);
    if (r->limits.cpus_milli != 0) {
        own(o, "AGENT_CPUS=%" PRIu64 ".%03" PRIu64, r->limits.cpus_milli / 1000,
            r->limits.cpus_milli % 1000);
    }
    if (in->job->secrets.n != 0) {
        own(o, "AGENT_SECRETS_DIR=/run/agent/secrets");
    }
    hardware_mask_openssl(in->mask, mask);
    if (mask[0] != '\0') {
        own(o, "OPENSSL_ia32cap=%s", mask);
    }
    hardware_mask_glibc(in->mask, mask);
    if (mask[0] != '\0') {
        own(o, "GLIBC_TUNABLES=%s", mask);
    }
}

int spec_context(const struct run *run, const struct job *job, struct buf *out)
{
    struct own_env *o = mem_alloc(sizeof *o);
    struct run_trace mark;

    o->n = 0;
    const int rc = own_env_run(run, o);
    if (run_read_mark(run, &mark)) {
        own(o, "TRACESTATE=%s", mark.state);
    }
    for (size_t i = 0; i < o->n; i++) {
        (void)buf_add(out, o->text[i], strlen(o->text[i]) + 1);
    }
    for (size_t i = 0; i < job->context.n; i++) {
        (void)buf_add(out, job->context.v[i], strlen(job->context.v[i]) + 1);
    }
    mem_free(o);
    return rc != 0 ? rc : buf_error(out);
}

/* Builds the environment. The agent's variables come after the job's, and so override them. */
static int env_make(const struct spec_input *in, const struct image_strv *argv,
                    struct image_strv *ret, struct err *e)
{
    AUTO_BUF struct buf data = BUF_INIT(SANDBOX_SPEC_MAX);
    spec_data_env(in, &data);
    spec_loopback_env(in, &data);
    spec_add_thread_variables(in, &data);
    const bool is_worker = in->job->worker.speaks != JOB_NO_WORKER;
    if (is_worker) {
        spec_worker_env(in, argv, &data);
    } else if (job_is_task(in->job) && spec_task_env(in, &data) != 0) {
        return err_set(e, -EINVAL, "cannot build the run's environment");
    }
    if (buf_error(&data) != 0) {
        return err_set(e, buf_error(&data), "cannot build the run's environment");
    }
    AUTO_MEM struct own_env *o = mem_zalloc(sizeof *o);
    if (!is_worker && own_env_alone(in, o) != 0) {
        return err_set(e, -EINVAL, "cannot build the run's environment");
    }
    /* `data` holds at most data.len / 2 variables: each has at least one character and a NUL. */
    AUTO_MEM char **v = mem_calloc(in->job->env.n + data.len / 2 + OWN_ENV_MAX, sizeof *v);
    struct image_strv all = { .v = v, .n = 0 };
    own_env_fill(in, o);
    for (size_t i = 0; i < in->job->env.n; i++) {
        v[all.n++] = in->job->env.v[i];
    }
    for (size_t at = 0; at < data.len; at += strlen(data.data + at) + 1) {
        v[all.n++] = data.data + at;
    }
    for (size_t i = 0; i < o->n; i++) {
        v[all.n++] = o->text[i];
    }
    return image_env(in->config, &all, ret, e);
}

static int argv_make(const struct spec_input *in, struct image_strv *ret, struct err *e)
{
    const struct job *j = in->job;
    struct image_strv entrypoint = { .v = j->entrypoint.v, .n = j->entrypoint.n };
    struct image_strv command = { .v = j->command.v, .n = j->command.n };

    return image_argv(in->config, j->has_entrypoint ? &entrypoint : NULL,
                      j->has_command ? &command : NULL, ret, e);
}

static int stop_signal(const struct spec_input *in)
{
    int sig = SIGTERM;

    if (in->job->stop_signal != 0) {
        return in->job->stop_signal;
    }
    /* If the image names an unknown signal, keep SIGTERM: that must not keep its job from running.
     */
    (void)image_signal_parse(str_of(in->config->stop_signal), &sig);
    return sig;
}

/* Returns true if the job's program runs as process 1. Init programs such as tini need that: they
 * refuse to start otherwise, or warn. */
static bool process_one(const struct spec_input *in, const struct image_strv *argv)
{
    static const char *const names[] = { "init", "tini", "s6-svscan" };
    const char *slash = strrchr(argv->v[0], '/');
    const char *name = slash != NULL ? slash + 1 : argv->v[0];
    bool is_one = false;

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        is_one = is_one || strcmp(name, names[i]) == 0;
    }
    return in->job->init == JOB_INIT_JOB || (in->job->init == JOB_INIT_BY_PROGRAM && is_one);
}

uint64_t spec_compute_weight(const struct run_limits *l, uint32_t times)
{
    enum { USUAL = 100 };
    uint64_t weight = l->cpu_weight;

    if (times > 1) {
        weight = (weight != 0 ? weight : USUAL) * times;
        weight = weight < SANDBOX_WEIGHT_MAX ? weight : SANDBOX_WEIGHT_MAX;
    }
    /* As for processes, each nice level takes a fifth off. */
    for (uint8_t i = 0; i < l->nice && weight != 1; i++) {
        weight = (weight != 0 ? weight : USUAL) * 4 / 5;
    }
    return weight;
}

static void limits_make(const struct spec_input *in, struct sandbox_limits *l)
{
    sandbox_limits_default(&in->settings->sandbox, l);
    for (const struct limits_row *r = limits_table; r->size != 0; r++) {
        limits_set(l, r, limits_get(&in->run->limits, r));
    }
    if (l->memory_learned && in->memory_ceiling_bytes != 0) {
        l->memory_bytes = in->memory_ceiling_bytes;
    }
    l->memory_reserve_bytes = capacity_reserve_of(&in->run->limits);
    if (l->shm_bytes == 0) {
        l->shm_bytes = in->settings->sandbox.shm_bytes;
    }
    if (l->shm_bytes == 0) {
        l->shm_bytes = l->memory_bytes; /* the content of /dev/shm counts as memory */
    }
    if (str_eqs(str_of(in->job->files), NEEDS_FILES_LAYER)) {
        l->output_bytes = in->settings->image.layer_bytes;
    }
    l->cpu_weight = spec_compute_weight(&in->run->limits, in->weight_times);
}

/* Adds the egress rules that are addresses. Rules with host names are applied as the run's resolver
 * answers queries (uv_dns.c). */
static int egress_make(const struct spec_input *in, struct spec *s, struct err *e)
{
    const struct job_list *list = &in->job->egress;

    if (in->run->limits.network != RUN_NETWORK_NAT || !in->job->has_egress) {
        return 0;
    }
    s->spec.egress.limited = true;
    s->egress = mem_calloc(list->n + 1, sizeof s->egress[0]);
    for (size_t i = 0; i < list->n; i++) {
        struct egress_rule rule;
        int rc = egress_parse(str_of(list->v[i]), &rule, e);
        if (rc != 0) {
            return err_prefix(e, "egress[%zu]", i);
        }
        if (rule.net.kind != EGRESS_NAME) {
            s->egress[s->spec.egress.nets_len++] = rule.net;
        }
    }
    s->spec.egress.nets = s->egress;
    return 0;
}

/* Writes the default host name: "run-" and the last 12 characters of the run's id, in lower case.
 */
static void hostname_make(struct ulid id, char dst[32])
{
    char text[ULID_TEXT_CAP];

    ulid_format(id, text);
    for (char *p = text; *p != '\0'; p++) {
        *p = str_lower_char(*p);
    }
    (void)snprintf(dst, 32, "run-%s", text + ULID_TEXT_LEN - 12);
}

static void secret_links_make(const struct job *job, struct spec *s)
{
    char link[JOB_NAME_MAX + 2 + NEEDS_PATH_CAP];
    struct str name;

    for (size_t i = 0; i < job->secrets.n; i++) {
        const struct str at = job_secret_place(job, job->secrets.v[i]);
        const struct str file = job_secret_file(job->secrets.v[i], &name);
        (void)snprintf(link, sizeof link, "%.*s=%.*s", STR_ARG(file), STR_ARG(at));
        if (at.n != 0) {
            job_list_add(&s->secret_links, str_of(link));
        }
    }
    s->spec.secret_links = (const char *const *)s->secret_links.v;
    s->spec.secret_links_len = s->secret_links.n;
}

int spec_make(const struct spec_input *in, struct spec *ret, struct err *e)
{
    struct spec s = { 0 };
    int rc;

    if (in->run->debug != RUN_DEBUG_NONE && in->run->attempt > 1) {
        return err_say(e, -EINVAL, "the node of the debug session was lost");
    }
    if (in->layers_len == 0) {
        return err_say(e, -EINVAL, "the image has no layers: there is nothing to run in it");
    }
    s.layers = mem_dup(in->layers, in->layers_len * sizeof in->layers[0]);
    rc = argv_make(in, &s.argv, e);
    if (rc == 0) {
        rc = env_make(in, &s.argv, &s.env, e);
    }
    if (rc != 0) {
        spec_release(&s);
        return rc;
    }
    hostname_make(in->run->id, s.hostname);
    *ret = s;
    ret->spec = (struct sandbox_spec){
        .run = in->run->id,
        .attempt = in->run->attempt,
        .argv = (const char *const *)ret->argv.v,
        .argv_len = ret->argv.n,
        .env = (const char *const *)ret->env.v,
        .env_len = ret->env.n,
        .workdir = in->job->workdir != NULL ? in->job->workdir : in->config->workdir,
        .volumes = (const char *const *)in->config->volumes.v,
        .volumes_len = in->config->volumes.n,
        .user = in->job->user != NULL ? in->job->user : in->config->user,
        .hostname = in->job->hostname[0] != '\0' ? in->job->hostname : ret->hostname,
        .stop_signal = stop_signal(in),
        .layers = ret->layers,
        .layers_len = in->layers_len,
        .payload = in->run->payload_bytes != 0 && !in->decrypted,
        .secrets = in->job->secrets.n != 0 || job_iron_has_config(in->job) || in->decrypted,
        .door = in->run->debug != RUN_DEBUG_NONE ? SANDBOX_DOOR_TERMINAL : SANDBOX_NO_DOOR,
        .pty = in->run->debug == RUN_DEBUG_TERMINAL,
        .process_one = process_one(in, &ret->argv),
        .has_no_retry = in->run->policy.retries_asked_max == 0,
    };
    limits_make(in, &ret->spec.limits);
    spec_data_make(in, &ret->spec);
    if (in->job->worker.speaks != JOB_NO_WORKER) {
        spec_worker_make(in, &ret->spec);
    }
    rc = egress_make(in, ret, e);
    if (rc == 0) {
        secret_links_make(in->job, ret);
    }
    rc = rc != 0 ? rc : spec_loopback_ports(in, &ret->spec, e);
    rc = rc != 0 ? rc : sandbox_spec_check(&ret->spec, e);
    if (rc != 0) {
        spec_release(ret);
    }
    return rc;
}

void spec_release(struct spec *s)
{
    image_strv_release(&s->argv);
    image_strv_release(&s->env);
    job_list_release(&s->secret_links);
    s->layers = mem_free(s->layers);
    s->egress = mem_free(s->egress);
}

_Static_assert((int)RUN_NETWORK_HOST == (int)SANDBOX_NETWORK_HOST &&
                   (int)RUN_NETWORK_NAT == (int)SANDBOX_NETWORK_NAT,
               "the same networks");

_Static_assert((int)RUN_CACHE_SENSITIVE == (int)SANDBOX_CACHE_RETIRED &&
                   (int)RUN_CACHE_POLLUTER == (int)SANDBOX_CACHE_POLLUTER &&
                   (int)RUN_CACHE_COUNT == (int)SANDBOX_CACHE_CLASSES,
               "the same classes in the same order");

_Static_assert((int)RUN_HIT_PIDS == (int)SANDBOX_HIT_PIDS &&
                   (int)RUN_HIT_DISK == (int)SANDBOX_HIT_DISK &&
                   (int)RUN_HIT_FILES == (int)SANDBOX_HIT_FILES &&
                   (int)RUN_HIT_SHM == (int)SANDBOX_HIT_SHM,
               "the same limits");

_Static_assert((int)RUN_CACHES_FOUND == (int)SANDBOX_CACHES_FOUND &&
                   (int)RUN_CACHES_MADE == (int)SANDBOX_CACHES_MADE &&
                   (int)RUN_CACHES_MISSING == (int)SANDBOX_CACHES_MISSING,
               "the same ways to find a cache");

static uint32_t kib_of(uint64_t bytes)
{
    return bytes >> 10 < UINT32_MAX ? (uint32_t)(bytes >> 10) : UINT32_MAX;
}

/* Returns true if the cgroup's count of I/O operations is valid: the cgroup must have seen
 * (group_bytes) at least 90% of the bytes that the run transferred. */
static bool has_ops(const struct telemetry_totals *t, uint64_t group_bytes, uint64_t bytes)
{
    return (t->has & TELEMETRY_HAS_IO) != 0 && group_bytes >= bytes - bytes / 10;
}

/* Returns the RUN_LACKS_… bits of the figures in u that were not measured. */
static uint16_t lacks_of(const struct sandbox_result *r, const struct telemetry_totals *t,
                         const struct run_usage *u)
{
    const bool waited = r->maxrss_bytes != 0; /* r has the processes' own rusage */
    const struct {
        enum run_lacks bit;
        bool measured;
    } figures[] = {
        { RUN_LACKS_CPU_SPLIT,
          telemetry_cpu_split_known(u->cpu_total_us, u->cpu_user_us, u->cpu_system_us) },
        { RUN_LACKS_THROTTLED, (t->has & TELEMETRY_HAS_THROTTLE) != 0 },
        { RUN_LACKS_MEMORY_PEAK, u->memory_peak_bytes != 0 },
        /* Without a sample there is no mean: only the memory use at the run's end is known. */
        { RUN_LACKS_MEMORY_MEAN, u->samples != 0 && u->memory_mean_bytes != 0 },
        { RUN_LACKS_OOM_KILLS, (t->has & TELEMETRY_HAS_OOM) != 0 },
        { RUN_LACKS_IO_BYTES, (t->has & TELEMETRY_HAS_IO) != 0 || waited },
        { RUN_LACKS_READ_OPS, has_ops(t, t->io_read_bytes, u->io_read_bytes) },
        { RUN_LACKS_WRITE_OPS, has_ops(t, t->io_write_bytes, u->io_write_bytes) },
        { RUN_LACKS_NETWORK, (t->has & TELEMETRY_HAS_NET) != 0 },
    };
    unsigned lacks = 0;

    for (size_t i = 0; i < ARRAY_LEN(figures); i++) {
        lacks |= figures[i].measured ? 0U : figures[i].bit;
    }
    return (uint16_t)lacks;
}

static void usage_of(const struct sandbox_result *r, const struct telemetry_totals *t,
                     struct run_usage *u)
{
    static const uint8_t peaks[] = {
        [TELEMETRY_PEAK_NONE] = RUN_PEAK_NONE,
        [TELEMETRY_PEAK_KERNEL] = RUN_PEAK_KERNEL,
        [TELEMETRY_PEAK_SAMPLED] = RUN_PEAK_SAMPLED,
    };

    u->hits = r->hits & (RUN_HIT_PIDS | RUN_HIT_DISK | RUN_HIT_FILES | RUN_HIT_SHM);
    u->caches = r->caches;
    u->counts[RUN_DISK_PEAK_BYTES] = r->disk_peak_bytes;
    u->counts[RUN_DISK_PEAK_FILES] = r->disk_peak_files;
    if ((t->has & TELEMETRY_HAS_CPU) == 0) {
        /* There is no cgroup data: use the rusage of the processes. */
        u->measured = r->started_wall_us != 0 && r->maxrss_bytes != 0;
        u->cpu_user_us = r->cpu_user_us;
        u->cpu_system_us = r->cpu_system_us;
        u->cpu_total_us = r->cpu_user_us + r->cpu_system_us;
        u->memory_peak_bytes = r->maxrss_bytes;
        u->peak_source = RUN_PEAK_SAMPLED;
        u->io_read_bytes = r->read_bytes;
        u->io_write_bytes = r->written_bytes;
        u->lacks = lacks_of(r, &(const struct telemetry_totals){ .has = 0 }, u);
        return;
    }
    u->measured = 1;
    u->samples = t->samples;
    u->cpu_user_us = t->cpu_user_us;
    u->cpu_system_us = t->cpu_system_us;
    u->cpu_total_us = t->cpu_total_us;
    u->cpu_throttled_us = t->throttled_us;
    u->memory_peak_bytes = t->mem_peak_bytes;
    u->memory_mean_bytes = t->mem_mean_bytes;
    u->peak_source = peaks[t->mem_peak_source];
    if (t->mem_peak_bytes == 0 && r->maxrss_bytes != 0) {
        /* The kernel charges a cgroup in batches, so the first pages may be missing from its
         * count. */
        u->memory_peak_bytes = r->maxrss_bytes;
        u->peak_source = RUN_PEAK_SAMPLED;
    }
    /* cgroup v1 does not count what goes through the page cache; the processes themselves do. */
    u->io_read_bytes = t->io_read_bytes > r->read_bytes ? t->io_read_bytes : r->read_bytes;
    u->io_write_bytes = t->io_write_bytes > r->written_bytes ? t->io_write_bytes : r->written_bytes;
    u->io_read_ops = t->io_read_ops;
    u->io_write_ops = t->io_write_ops;
    u->network_rx_bytes = t->net_rx_bytes;
    u->network_tx_bytes = t->net_tx_bytes;
    u->network_rx_packets = t->net_rx_packets;
    u->network_tx_packets = t->net_tx_packets;
    u->oom_kills = t->oom_kills;
    u->lacks = lacks_of(r, t, u);
    u->knows = (uint8_t)(((t->has & TELEMETRY_HAS_LLC) != 0 ? RUN_KNOWS_CACHE : 0) |
                         ((t->has & TELEMETRY_HAS_MBM) != 0 ? RUN_KNOWS_BANDWIDTH : 0));
    u->cache_mean_kib = kib_of(t->llc_mean_bytes);
    u->cache_max_kib = kib_of(t->llc_max_bytes);
    u->bandwidth_bytes = t->mbm_bytes;
    u->counts[RUN_MEMORY_ANONYMOUS] = t->mem_mean_anon;
    u->counts[RUN_MEMORY_FILE] = t->mem_mean_file;
    u->counts[RUN_MEMORY_KERNEL] = t->mem_mean_kernel;
    u->counts[RUN_FAULTS] = t->faults_minor;
    u->counts[RUN_FAULTS_MAJOR] = t->faults_major;
    u->counts[RUN_SWITCHES] = r->switches_voluntary;
    u->counts[RUN_SWITCHES_FORCED] = r->switches_involuntary;
    u->counts[RUN_DELAYED_US] = t->delayed_us;
    u->counts[RUN_WAITED_CPU_US] = t->psi_cpu_us;
    u->counts[RUN_WAITED_MEMORY_US] = t->psi_memory_us;
    u->counts[RUN_WAITED_IO_US] = t->psi_io_us;
    u->counts[RUN_CYCLES] = t->cycles;
    u->counts[RUN_INSTRUCTIONS] = t->instructions;
    u->counts[RUN_CACHE_MISSES] = t->cache_misses;
}

static enum run_reason reason_of(const struct sandbox_result *r)
{
    switch (r->reason) {
    case SANDBOX_EXIT:
        return RUN_REASON_EXIT;
    case SANDBOX_SIGNAL:
        return RUN_REASON_SIGNAL;
    case SANDBOX_OOM:
        return RUN_REASON_OOM;
    case SANDBOX_TIMEOUT:
        return RUN_REASON_TIMEOUT;
    case SANDBOX_STOPPED:
        return RUN_REASON_CANCELLED;
    case SANDBOX_OUTPUT:
        return RUN_REASON_OUTPUT;
    case SANDBOX_SETUP:
        /* 126 and 127: the program is not there or cannot be executed, which is the image's
         * fault. */
        return r->exit_code == 126 || r->exit_code == 127 ? RUN_REASON_IMAGE : RUN_REASON_SANDBOX;
    case SANDBOX_LOST:
        break;
    }
    return RUN_REASON_NODE_LOST;
}

/* Returns the text that explains the sandbox's end: the launcher's, or else one for SIGSYS. The
 * seccomp filter sends that signal only for system calls of another word size than the machine's. A
 * shell reports such a kill of its child as an exit code. */
static const char *detail_of(const struct sandbox_result *r)
{
    bool killed = (r->reason == SANDBOX_SIGNAL && r->signal == SIGSYS) ||
                  (r->reason == SANDBOX_EXIT && r->exit_code == 128 + SIGSYS);

    return killed && r->text[0] == '\0'
               ? "killed by SIGSYS: 32-bit programs do not run in a sandbox"
               : r->text;
}

void spec_result_of(const struct sandbox_result *r, const struct telemetry_totals *t,
                    struct job_result *ret)
{
    struct job_result res = {
        .reason = reason_of(r),
        .exit_code = r->reason == SANDBOX_LOST ? -1 : r->exit_code,
        .signal = r->signal,
        /* Not the job's fault: the machine shut down, or the agent restarted while a worker had the
         * run. */
        .uncharged = r->reason == SANDBOX_LOST && r->signal == SIGTERM,
        .output_truncated = r->stdout_truncated,
        .log_truncated = r->stderr_truncated,
        .output_bytes = r->stdout_kept,
        .log_bytes = r->stderr_bytes,
        .files_bytes = r->files_bytes,
        .files_count = r->files_count,
        .started_us = r->started_wall_us,
        .ended_us = r->ended_wall_us,
        .detail = detail_of(r),
        .retry_after_ms = job_retry_after_ms(str_of(r->retry_after), r->ended_wall_us),
    };

    usage_of(r, t, &res.usage);
    res.usage.counts[RUN_DISK_DELAYED_US] = t->disk_delayed_us;
    *ret = res;
}
