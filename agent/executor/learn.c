/* Converts runs and their results into observations for routing's model. */
#include "agent/executor/learn.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "agent/routing/data.h"
#include "agent/routing/size.h"
#include "common/cur.h"
#include "common/json.h"
#include "common/map.h"

_Static_assert(RUN_JOB_CAP + 1 + RUN_PROFILE_CAP <= ROUTE_JOB_CAP, "a part's name fits");

bool learn_is_named(const struct run *run)
{
    return run->job[0] != '\0' || run->step[0] != '\0';
}

/* Writes "@STEP@IMAGE". A name that is too long, or whose step has characters that profile names
 * reserve or that are not ASCII, is changed to fit and ends with a hash of the original. */
static void format_step_name(const struct run *run, char dst[ROUTE_JOB_CAP])
{
    enum { HASH_LEN = 17 };
    char whole[2 + RUN_STEP_CAP + RUN_IMAGE_CAP];
    const size_t step_len = strlen(run->step);
    bool is_changed = false;

    (void)snprintf(whole, sizeof whole, "%c%s@%s", ROUTE_STEP_MARK, run->step, run->image);
    const size_t len = strlen(whole);
    const uint64_t hash = map_hash(step_len, 0, whole, len);
    for (char *c = whole + 1; c <= whole + step_len; c++) {
        if (*c == '#' || *c == '@' || (unsigned char)*c >= 0x80) {
            *c = '_';
            is_changed = true;
        }
    }
    if (is_changed || len >= ROUTE_JOB_CAP) {
        (void)snprintf(dst, ROUTE_JOB_CAP, "%.*s~%016" PRIx64, ROUTE_JOB_CAP - 1 - HASH_LEN, whole,
                       hash);
    } else {
        memcpy(dst, whole, len + 1);
    }
}

struct str learn_name(const struct run *run, bool part, char dst[ROUTE_JOB_CAP])
{
    if (run->step[0] != '\0') {
        format_step_name(run, dst);
    } else if (run->job[0] == '\0') {
        (void)str_copy(dst, ROUTE_JOB_CAP, str_slice(str_of(run->image), 0, ROUTE_JOB_CAP - 1));
    } else if (part && run->profile[0] != '\0') {
        (void)snprintf(dst, ROUTE_JOB_CAP, "%s#%s", run->job, run->profile);
    } else {
        (void)str_copy(dst, ROUTE_JOB_CAP, str_of(run->job));
    }
    return str_of(dst);
}

uint32_t learn_hash_program(const struct run *run)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct str word = { NULL, 0 };
    struct str flag;
    struct str script;

    if (learn_is_named(run) || run->command[0] == '\0' ||
        json_parse(run->command, strlen(run->command), NULL, &doc, NULL) != 0) {
        return 0;
    }
    (void)json_str(json_at(json_root(doc), 0), &word);
    if (json_str(json_at(json_root(doc), 1), &flag) && str_eqs(flag, "-c") &&
        json_str(json_at(json_root(doc), 2), &script)) {
        (void)str_split(&script, ' ', &word);
    }
    return route_kind_hash(word);
}

uint32_t learn_variant(const struct run *run)
{
    /* A run that release 0.3.0 stored has no variant, so use the job's revision instead. The high
     * bit keeps the result distinct from the revision numbers in that release's stored profiles. */
    const uint32_t program =
        run->variant != 0 ? run->variant : run->revision + learn_hash_program(run);

    return (uint32_t)map_hash(program, 0, run->image_digest.b, sizeof(uint64_t)) | 1U << 31;
}

uint64_t learn_size_bytes(const struct run *run)
{
    return run->size != 0 ? run->size : run->payload_bytes;
}

bool learn_has_part(const struct route_learn *l, const struct run *run)
{
    char name[ROUTE_JOB_CAP];

    return run->job[0] != '\0' && run->profile[0] != '\0' &&
           route_learn_fits(l, learn_name(run, true, name), run->revision);
}

bool learn_should_wait_for_disk(const struct route_learn *l, const struct run *run,
                                const struct route_request *req)
{
    char name[ROUTE_JOB_CAP];

    if (run->attempt > 1 || l == NULL) {
        return true;
    }
    return !req->turn.has_waited_long &&
           (run->policy.retries_asked_max == 0 ||
            route_learn_last_disk_bytes(l, learn_name(run, true, name), learn_variant(run)) >
                0.9 * (double)req->disk_default_bytes);
}

static enum route_outcome outcome_of(const struct run *run, const struct job_result *r)
{
    if (job_result_needs_disk(r)) {
        return ROUTE_OUTCOME_CUT;
    }
    /* ROUTE_OUTCOME_ILLEGAL only for a job or a step: other runs share their image's profile
     * but are different programs, so an illegal instruction in one says nothing about the others.
     */
    if (job_result_is_illegal(r)) {
        return learn_is_named(run) ? ROUTE_OUTCOME_ILLEGAL : ROUTE_OUTCOME_FAILED;
    }
    if (r->reason == RUN_REASON_EXIT) {
        return r->exit_code == 0 ? ROUTE_OUTCOME_OK : ROUTE_OUTCOME_FAILED;
    }
    if (r->reason == RUN_REASON_SIGNAL || r->reason == RUN_REASON_IMAGE ||
        r->reason == RUN_REASON_SANDBOX || (r->reason == RUN_REASON_QUOTA && r->uncharged)) {
        return ROUTE_OUTCOME_FAILED;
    }
    return r->reason == RUN_REASON_TIMEOUT ? ROUTE_OUTCOME_TIMEOUT
           : r->reason == RUN_REASON_OOM   ? ROUTE_OUTCOME_OOM
                                           : ROUTE_OUTCOME_CUT;
}

/* Estimates the attempt's duration on an otherwise idle node, within its own `cpus` limit. A run
 * that was told to use fewer threads than its job does alone would have had them all there. */
static uint64_t alone_us(const struct run *run, const struct job_result *r, uint64_t elapsed_us)
{
    const uint64_t delayed_us = r->usage.counts[RUN_DELAYED_US];
    const uint64_t cpus_milli = run->limits.cpus_milli;
    const uint64_t quota_us = cpus_milli != 0 ? r->usage.cpu_total_us * 1000 / cpus_milli : 0;
    uint64_t us = elapsed_us > delayed_us ? elapsed_us - delayed_us : 1;

    const uint64_t threads = r->usage.counts[RUN_THREADS];
    const uint64_t cores_milli = run->limits.cores_milli;
    if (threads != 0 && cores_milli > threads * 1000 + threads * 1000 / 8) {
        const uint64_t wide_us = r->usage.cpu_total_us * 1000 / cores_milli;
        const uint64_t least_us = us / cores_milli * threads * 1000;
        us = wide_us > least_us ? wide_us : least_us + 1;
    }
    us = us > quota_us ? us : quota_us;
    return us < elapsed_us ? us : elapsed_us;
}

static uint64_t get_disk_need(const struct run *run, const struct job_result *r)
{
    const uint64_t by_bytes = r->usage.counts[RUN_DISK_PEAK_BYTES];
    const uint64_t by_files = r->usage.counts[RUN_DISK_PEAK_FILES] * NEEDS_DISK_BYTES_A_FILE;
    const uint64_t size = r->disk_bytes != 0 ? r->disk_bytes : run->limits.disk_bytes;
    const uint64_t peak = by_bytes > by_files ? by_bytes : by_files;

    if (!r->disk_learned) {
        return 0;
    }
    /* A run that fills disk after disk may write without end, so only its success tells. But a
     * run without retries, or a workflow's step, may be repeated only as a new run. Each of those
     * costs the user a failure, so the disk grows much. */
    if (job_result_needs_disk(r) && (run->policy.retries_asked_max == 0 || run->step[0] != '\0')) {
        return 2 * (size > peak ? size : peak);
    }
    return r->reason == RUN_REASON_EXIT && r->exit_code == 0 ? peak + 1 : 0;
}

static uint64_t image_id(const struct digest *d)
{
    struct cur c;

    cur_init(&c, d->b, sizeof d->b);
    return cur_be64(&c);
}

void learn_observation_of(const struct run *run, const struct job_result *r,
                          const struct telemetry_totals *t, struct route_observation *ret)
{
    const bool began = r->started_us != 0 && r->ended_us > r->started_us;
    const uint64_t elapsed_us = t != NULL ? t->elapsed_us
                                : began   ? (uint64_t)(r->ended_us - r->started_us)
                                          : 0;
    struct route_observation o = {
        .outcome = outcome_of(run, r),
        /* Do not learn the duration of a run that filled a cache, or that was a worker's first and
         * so loaded its imports: it says nothing about the machine's speed. */
        .untimed = r->usage.caches > RUN_CACHES_FOUND || (t == NULL && r->usage.worker.number == 1),
        .files_killed = r->files_killed,
        .disk_need_bytes = get_disk_need(run, r),
        .revision = run->revision,
        .image = image_id(&run->image_digest),
        .created_us = run->created_us > 0 ? run->created_us : 0,
        .ended_us = r->ended_us,
        .size_bytes = learn_size_bytes(run),
        .output_bytes = r->output_bytes + r->log_bytes + r->files_bytes,
        .elapsed_us = alone_us(run, r, elapsed_us),
        .cpu_us = r->usage.cpu_total_us,
        .memory_limit_bytes = run->limits.memory_bytes,
        .read_bytes = r->usage.io_read_bytes,
        .write_bytes = r->usage.io_write_bytes,
        .io_ops = r->usage.io_read_ops + r->usage.io_write_ops,
    };

    /* Require both the processor cache counter (LLC) and the memory bandwidth counter (MBM): the
     * profile divides both sums by the same count of runs. */
    o.has_cache =
        t != NULL && (t->has & TELEMETRY_HAS_LLC) != 0 && (t->has & TELEMETRY_HAS_MBM) != 0;
    if (o.has_cache) {
        o.cache_mean_bytes = t->llc_mean_bytes;
        o.cache_max_bytes = t->llc_max_bytes;
        o.bandwidth_bytes = t->mbm_bytes;
    }
    if (t != NULL) {
        o.disk_wait_us = t->disk_alone_us;
        o.memory_need_bytes = t->mem_peak_bytes != 0
                                  ? route_memory_need(t->mem_peak_bytes, t->mem_fixed_peak_bytes,
                                                      t->samples, run->limits.memory_bytes)
                                  : r->usage.memory_peak_bytes;
    }
    *ret = o;
}
