/* Connects placement to what was learned: node classes, run times and failures. */
#include "agent/executor/learn.h"
#include "agent/routing/data.h"
#include "agent/routing/failures.h"
#include "agent/runs/core/core_internal.h"

void runs_core_set_run_time_model(struct runs_core *c, struct route_learn *learn)
{
    c->learn = learn;
}

void runs_core_set_policy(struct runs_core *c, enum route_policy policy)
{
    c->policy = policy;
}

void runs_core_set_workers(struct runs_core *c, const struct route_workers *workers)
{
    c->workers = *workers;
}

/* Fills in the candidates' node classes and, if there is a run, its predicted cost on each. */
void runs_core_predict_costs(struct runs_core *c, const struct run *run, struct route_request *req,
                             size_t len)
{
    char name[ROUTE_JOB_CAP];

    req->policy = c->policy;
    req->rng = &c->rng;
    req->horizon_us = c->scale_horizon_ms * 1000;
    for (size_t i = 1; i < len; i++) {
        facts_copy_class_to_candidate(&c->peers[i - 1]->class_of, &c->candidates[i]);
    }
    if (run == NULL || c->learn == NULL) {
        return;
    }
    const struct route_failures_query failures = { .job = learn_name(run, false, name),
                                                   .variant = learn_variant(run),
                                                   .is_retry = run->attempt > 1,
                                                   .now_us = c->now_us };
    route_failures_mark(c->learn, &failures, c->candidates, len);
    if (c->policy == ROUTE_LEARNED) {
        const struct route_query q = { .job = learn_name(run, true, name),
                                       .variant = failures.variant,
                                       .size_bytes = learn_size_bytes(run),
                                       .absent = req->absent,
                                       .rng = &c->rng };
        route_learn_predict(c->learn, &q, c->candidates, len);
    }
}

void runs_core_record_chosen_node(struct runs_core *c, const struct run *run,
                                  const struct route_request *req, size_t chosen, size_t len)
{
    const struct route_candidate *there = &c->candidates[chosen];
    char name[ROUTE_JOB_CAP];
    bool other_class = false;
    uint64_t disk_bytes = 0;

    for (size_t i = 0; i < len; i++) {
        other_class =
            other_class || (route_is_scored(&c->verdicts[i]) && !c->candidates[i].illegal_there &&
                            !str_eq(c->candidates[i].class_id, there->class_id));
        if (route_is_equipped(&c->verdicts[i]) && c->candidates[i].disk_bytes > disk_bytes) {
            disk_bytes = c->candidates[i].disk_bytes;
        }
    }
    const uint64_t has = req->disk_bytes != 0 ? req->disk_bytes : req->disk_default_bytes;
    job_core_set_alternatives(c->jobs, run->id, other_class && learn_is_named(run),
                              route_get_learned_disk_max(disk_bytes) > has &&
                                  has < req->disk_max_bytes);
    if (c->learn != NULL && c->verdicts[chosen].trial) {
        route_learn_trying(c->learn, learn_name(run, true, name), there->node);
    }
}

void runs_core_record_peer_measurements(struct runs_core *c, const struct run *run,
                                        const struct runs_core_peer *peer,
                                        const struct job_result *result)
{
    struct route_candidate at = { .node = str_of(peer->name) };
    struct route_observation o;
    char name[ROUTE_JOB_CAP];

    learn_observation_of(run, result, NULL, &o);
    if (c->learn == NULL || o.outcome == ROUTE_OUTCOME_CUT || run->debug != RUN_DEBUG_NONE) {
        return;
    }
    facts_copy_class_to_candidate(&peer->class_of, &at);
    o.ended_us = o.ended_us != 0 ? o.ended_us : c->now_us;
    if (learn_has_part(c->learn, run)) {
        route_learn_heard(c->learn, learn_name(run, true, name), learn_variant(run), &at, &o);
        o.mixed = true;
    }
    route_learn_heard(c->learn, learn_name(run, false, name), learn_variant(run), &at, &o);
}
