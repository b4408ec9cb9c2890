/* What the core knows of classes of nodes and of learned times. */
#include "agent/executor/learn.h"
#include "agent/runs/core_internal.h"

void runs_core_set_learn(struct runs_core *c, struct route_learn *learn)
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

/* What a run of this job reads and writes, in the mean. */
static uint64_t io_bytes_of(const struct runs_core *c, const struct run *run)
{
    static const double most = 1e15;
    char name[ROUTE_JOB_CAP];
    struct route_totals t;

    if (!route_learn_totals(c->learn, learn_name(run, true, name), run->revision, &t) ||
        !(t.weight > 0)) {
        return 0;
    }
    const double bytes = (t.read_bytes + t.write_bytes) / t.weight;
    return bytes < most ? (uint64_t)bytes : (uint64_t)most;
}

/* What is known of the nodes' classes, and with a job what it would cost there. */
void runs_core_learned(struct runs_core *c, const struct run *run, struct route_request *req,
                       size_t len)
{
    char name[ROUTE_JOB_CAP];

    req->policy = c->policy;
    req->rng = &c->rng;
    for (size_t i = 1; i < len; i++) {
        facts_class_tell(&c->peers[i - 1]->class_of, &c->candidates[i]);
    }
    if (run != NULL && c->learn != NULL && c->policy == ROUTE_LEARNED) {
        route_learn_predict(c->learn, learn_name(run, true, name), run->revision, req->absent,
                            &c->rng, c->candidates, len);
        req->io_bytes = req->disk_bytes != 0 || req->needs != NULL ? io_bytes_of(c, run) : 0;
    }
}
