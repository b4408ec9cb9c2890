/* This node's current load and workers: for a peer's probe, and for placement on this node. */
#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"

/* A probe whose body is an offer asks for a worker of that run's job. The run itself is not taken.
 */
static void prestart_worker_for_probe(struct node *n, struct str body)
{
    struct peer_offer o;

    if (str_eqs(body, "{}") || peer_parse_run_offer(body, &o, NULL) != 0) {
        return;
    }
    struct doc *doc = doc_new(TAKE(o.job));
    if (doc == NULL) {
        base_out_of_memory("a job document");
    }
    executor_start_worker_ahead(n, &o.run, doc);
    doc_unref(doc);
    peer_free_run_offer(&o);
}

void runs_serve_load_probe(struct node *n, struct query *q, struct str from, struct str body)
{
    struct capacity_load load;

    prestart_worker_for_probe(n, body);
    capacity_load_of(executor_capacity(n), loop_now_ms(n->loop), &load);
    struct peer_answer a = { .says = load.draining          ? PEER_SAYS_DRAINING
                                     : load.slots_free == 0 ? PEER_SAYS_BUSY
                                                            : PEER_SAYS_TAKEN,
                             .slots_free = load.slots_free,
                             .cpu = load.cpu,
                             .memory_free_bytes = load.memory_free_bytes,
                             .wait_us = load.wait_us };
    executor_workers_publish(n, &a.workers);
    peer_answer_write(&q->text, &a);
    query_text(q);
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
