/*
 * POST /v1/peer/probe, which tests that a node can be reached (cluster/uv_reach.c), and may ask it
 * to start a worker for later runs. The response has the node's load, as that to an offer has.
 */
#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"

struct runs_peer runs_describe_answered_load(const char *peer, const struct peer_answer *a)
{
    return (struct runs_peer){ .name = peer,
                               .has = RUNS_PEER_HAS_LOAD,
                               .slots_free = a->slots_free,
                               .cpu = a->cpu,
                               .memory_free_bytes = a->memory_free_bytes,
                               .wait_us = a->wait_us,
                               .workers = a->workers.len != 0 ? &a->workers : NULL };
}

/* A probe whose body is an offer asks for a worker of that run's job. The run itself is not taken.
 */
static void prestart_worker_for_probe(struct node *n, struct str body)
{
    struct peer_offer o;

    if (str_eqs(body, "{}") || peer_parse_run_offer(body, &o, NULL) != 0) {
        return;
    }
    struct doc *doc = doc_new(TAKE(o.job));
    executor_start_worker_ahead(n, &o.run, doc);
    doc_unref(doc);
    peer_free_run_offer(&o);
}

void runs_serve_load_probe(struct node *n, struct query *q, struct str from, struct str body)
{
    struct capacity_load load;

    prestart_worker_for_probe(n, body);
    capacity_load_of(executor_capacity(n), loop_now_ms(n->loop), &load);
    if (load.draining) {
        executor_say(q, PEER_SAYS_DRAINING);
    } else {
        executor_say(q, load.slots_free == 0 ? PEER_SAYS_BUSY : PEER_SAYS_TAKEN);
    }
}

void runs_add_workers_to_placement(struct node *n, const struct job *job,
                                   struct route_request *request)
{
    struct route_workers own = { .len = 0 };

    request->has_worker = job->worker.speaks != JOB_NO_WORKER;
    if (request->has_worker) {
        executor_workers_publish(n, &own);
        runs_core_set_workers(n->runs->core, &own);
    }
}
