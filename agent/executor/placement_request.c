/* Builds a run's placement request, and validates a job document's requirements. */
#include <stdio.h>
#include <string.h>

#include "agent/executor/capacity.h"
#include "agent/executor/learn.h"
#include "agent/image/image.h"
#include "agent/routing/data.h"
#include "agent/routing/disk_time.h"
#include "common/insist.h"

struct route_turn capacity_describe_turn(const struct run *run, const struct job *job)
{
    char name[ROUTE_JOB_CAP];
    char parent[RUN_JOB_CAP];
    const bool submits = job != NULL && job->submits.n != 0;
    const bool is_nested =
        run_read_parent_job(run, parent) && (submits || strcmp(parent, run->job) == 0);
    /* A nested run does not wait for the share of its job's other runs, because those may wait for
     * the nested run. */
    const uint32_t hash =
        route_kind_hash(learn_name(run, false, name)) + is_nested + learn_hash_program(run);

    return (struct route_turn){ .key = hash % INT32_MAX + 1,
                                .priority = run->policy.priority,
                                .timeout_ms = run->limits.timeout_ms,
                                .threads_min = (uint32_t)((run->limits.cpus_milli + 999) / 1000),
                                .is_of_batch = run_is_of_batch(run),
                                .is_parent = submits && !is_nested,
                                .is_nested = is_nested };
}

void capacity_request_of(const struct run *run, const struct job *job,
                         struct str texts[CAPACITY_TEXTS_MAX], struct route_request *ret)
{
    *ret = (struct route_request){ .memory_bytes = capacity_reserve_of(&run->limits),
                                   .memory_limit_bytes = run->limits.memory_bytes,
                                   .cpu_milli = (uint32_t)run->limits.cpus_milli,
                                   .cores_milli = run->limits.cores_milli,
                                   .turn = capacity_describe_turn(run, job),
                                   .size_bytes = learn_size_bytes(run),
                                   .payload_bytes = run->payload_bytes,
                                   .require = texts,
                                   .prefer = texts + CAPACITY_REQUIRE_MAX,
                                   .pollutes = run->limits.cache == RUN_CACHE_POLLUTER,
                                   .profile_key = str_of(run->profile),
                                   .job = str_of(run->job),
                                   .needs = job->needs,
                                   .disk_default_bytes = job->limits.disk_bytes,
                                   .disk_max_bytes = NEEDS_DISK_MAX,
                                   .disk_bytes = capacity_disk_of(&run->limits) };
    if (run->limits.disk_learned && !run->limits.on_disk &&
        run->limits.disk_bytes > job->limits.disk_bytes) {
        ret->disk_learned_bytes = run->limits.disk_bytes;
    }
    for (size_t i = 0; i < job->require.n && i < JOB_REQUIRE_MAX; i++) {
        texts[i] = str_of(job->require.v[i]);
        ret->require_len = i + 1;
    }
    for (size_t i = 0; i < job->services.n && i < NEEDS_SERVICES_MAX; i++) {
        texts[ret->require_len++] = str_of(job->services.v[i]);
    }
    if (run->limits.isolate) {
        texts[ret->require_len++] = str_of(hardware_cap_name(HARDWARE_CAP_SCHED_CORE));
    }
    if (run->limits.network == RUN_NETWORK_NAT) {
        texts[ret->require_len++] = STR(FACT_NAT_REQUIREMENT);
    }
    for (size_t i = 0; i < job->prefer.n && i < JOB_REQUIRE_MAX; i++) {
        texts[CAPACITY_REQUIRE_MAX + i] = str_of(job->prefer.v[i]);
        ret->prefer_len = i + 1;
    }
}

/* Would the run come to harm among many that were all taken for lighter than they are? */
static bool needs_caution(const struct run *run, const struct route_request *req)
{
    if (run->policy.retries_asked_max == 0) {
        return true;
    }
    /* The job's earlier runs may have found in the page cache what this run has to read. */
    const struct route_turn of_new_job = { .timeout_ms = req->turn.timeout_ms };
    return req->turn.disk_milli == 0 && req->needs != NULL && req->needs->mounts_len != 0 &&
           route_is_timeout_near(&of_new_job);
}

void capacity_apply_caution(const struct run *run, struct route_request *req)
{
    enum { BUSY_MILLI = 850 }; /* a run that keeps so much busy has one busy thread */
    const uint32_t first = req->cpu_milli != 0 && req->cpu_milli < 1000 ? req->cpu_milli : 1000;

    if (req->cores_milli < first && needs_caution(run, req)) {
        /* With 0 the run counts as not known, and frees its processor once it is seen to wait. */
        req->cores_milli = first < 1000 || req->cores_milli >= BUSY_MILLI ? first : 0;
    }
}

static void requirements_check(const char *key, const struct job_list *list,
                               struct job_problems *problems)
{
    for (size_t i = 0; i < list->n; i++) {
        struct err e = { .code = 0 };
        char field[32];
        if (route_require_check(str_of(list->v[i]), &e) != 0) {
            (void)snprintf(field, sizeof field, "%s[%zu]", key, i);
            job_problem_add(problems, field, err_text(&e));
        }
    }
}

int capacity_document_check(const struct job *job, struct job_problems *problems, struct err *e)
{
    requirements_check("require", &job->require, problems);
    requirements_check("prefer", &job->prefer, problems);
    struct err bad = { .code = 0 };
    if (job->user != NULL && image_user_check(str_of(job->user), &bad) != 0) {
        job_problem_add(problems, "user", err_text(&bad));
    }
    return job_problems_say(problems, e);
}
