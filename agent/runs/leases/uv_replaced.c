/*
 * Attempts that this node has given up without a report of their end. They may still be
 * running there, so they keep their permits for cluster.lease, and are cancelled when the executor
 * is reachable again. If this process ends before that, the executor asks the run's owner about the
 * attempt as soon as it learns of the restart.
 */
#include <string.h>

#include "agent/runs/leases/uv_limits.h"

enum { REPLACED_MAX = 65536, ANSWER_MS = 3000, KEEP_MS = 24 * 3600 * 1000 };

struct replaced {
    struct list link;
    struct node *node;
    struct peer_about about;
    char where[RUN_NODE_CAP];
    char job[RUN_JOB_CAP], key[RUN_PROFILE_CAP];
    char schedule[LEASE_NAME_CAP];
    struct job_amount amount;
    uint64_t since_ms;
    bool is_reported; /* a cancel request is in flight */
};

void runs_init_replaced_attempts(struct node *n)
{
    list_init(&n->runs->replaced.list);
}

static void forget_replaced_attempt(struct replaced *x)
{
    list_remove(&x->link);
    x->node->runs->replaced.len--;
    (void)scope_end(scope_of(x));
}

void runs_add_replaced_attempt(struct node *n, const struct run *run, const char *where,
                               uint64_t silent_ms)
{
    runs_lease_mark_possibly_running(n, run, where, silent_ms);
    if (n->runs->replaced.len == REPLACED_MAX) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("replaced_attempts"),
                        1);
        forget_replaced_attempt(LIST_ITEM(n->runs->replaced.list.next, struct replaced, link));
    }
    struct replaced *x = scope_open(&n->scope, sizeof *x, NULL);
    *x =
        (struct replaced){ .node = n,
                           .about = { .id = run->id, .epoch = run->epoch, .attempt = run->attempt },
                           .amount = job_amount_of(run),
                           .since_ms = loop_now_ms(n->loop) - silent_ms };
    (void)str_copy(x->where, sizeof x->where, str_of(where));
    memcpy(x->job, run->job, sizeof x->job);
    (void)str_copy(x->schedule, sizeof x->schedule,
                   str_of(runs_find_schedule_with_overlap_rule(n, run)));
    memcpy(x->key, run->profile, sizeof x->key);
    list_push_back(&n->runs->replaced.list, &x->link);
    n->runs->replaced.len++;
}

void runs_count_replaced_attempts_in_limits(struct node *n, const struct lease_job *job)
{
    const struct list *all = &n->runs->replaced.list;

    for (struct list *pos = all->prev; pos != all && job->exclusive; pos = pos->prev) {
        const struct replaced *x = LIST_ITEM(pos, struct replaced, link);
        const uint64_t ago_ms = loop_now_ms(n->loop) - x->since_ms;
        const struct lease_use use = {
            .id = { x->about.id, x->about.attempt },
            .job = job,
            .key = x->key,
            .amount = { x->amount.runs, x->amount.memory_bytes, x->amount.disk_bytes },
            .schedule = x->schedule,
        };
        if (ago_ms < n->settings.cluster.lease_ms && strcmp(x->job, job->name) == 0) {
            lease_mark_possibly_running(runs_get_lease_core(n), &use,
                                        cluster_hash_node_name(str_of(x->where)), ago_ms);
        }
    }
}

static void on_cancel_response(void *arg, const struct peer_call_end *end)
{
    struct replaced *x = arg;

    x->is_reported = false;
    if (end->rc == 0) {
        forget_replaced_attempt(x);
    }
}

void runs_cancel_replaced_attempts(struct node *n)
{
    LIST_EACH_SAFE (pos, &n->runs->replaced.list) {
        struct replaced *x = LIST_ITEM(pos, struct replaced, link);
        const struct member *m = member_find(n, str_of(x->where));
        if (loop_now_ms(n->loop) - x->since_ms > KEEP_MS) {
            forget_replaced_attempt(x);
        } else if (m != NULL && m->alive && !m->hidden && !x->is_reported) {
            AUTO_BUF struct buf body = BUF_INIT(4096);
            peer_write_attempt_list(&body, &x->about, 1);
            x->is_reported = true;
            peer_post(n, scope_of(x), x->where, "/v1/peer/cancel", &body, ANSWER_MS,
                      on_cancel_response, x);
        }
    }
}
