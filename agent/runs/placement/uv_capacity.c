/* Capacity claims between nodes (core_capacity.c): sends and renews this node's claims, and
 * responds to the claims of peers. */
#include "agent/runs/uv_runs_internal.h"

struct asked {
    struct node *node;
    struct ulid run;
    char peer[RUN_NODE_CAP];
};

static void on_claim_response(void *arg, const struct peer_call_end *end)
{
    struct asked *x = arg;
    struct peer_answer a;
    struct runs_event ev = { .type = RUNS_EV_CLAIMED,
                             .job = { .id = x->run },
                             .peer = { .name = x->peer } };

    ev.ready =
        end->rc == 0 && peer_answer_parse(end->text, &a, NULL) == 0 && a.says == PEER_SAYS_TAKEN;
    (void)runs_process_event(x->node, &ev);
    (void)scope_end(scope_of(x));
}

void runs_send_capacity_claims(struct node *n)
{
    struct peer_capacity claim;
    struct asked next = { .node = n };

    while (runs_core_next_claim_to_send(n->runs->core, next.peer, &claim)) {
        AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
        struct asked *x = scope_open(&n->scope, sizeof *x, NULL);
        next.run = claim.id;
        *x = next;
        peer_write_capacity_claim(&body, &claim);
        peer_post(n, scope_of(x), x->peer, "/v1/peer/room", &body, RUNS_CLAIM_LEASE_MS,
                  on_claim_response, x);
    }
}

void runs_serve_capacity_claim(struct node *n, struct query *q, struct str from, struct str body)
{
    struct peer_capacity claim;
    struct err e = { .code = 0 };

    if (peer_parse_capacity_claim(body, &claim, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    (void)runs_process_event(n, &(struct runs_event){ .type = RUNS_EV_CLAIM, .claim = &claim });
    executor_say(q, capacity_claim_ready(executor_capacity(n), claim.id) ? PEER_SAYS_TAKEN
                                                                         : PEER_SAYS_BUSY);
}
