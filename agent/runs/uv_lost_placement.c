/*
 * Restores placements that this node lost in a crash. A placement is stored some time after the
 * offer, so after a restart the store may say `queued` of a run that a peer is executing.
 *
 *   unfinished runs are loaded ─> each live member lists the attempts that it has for this node
 *                              ─> all have responded or timed out ─> the node may become active
 *
 * A peer's report of a start or an end restores a placement too, unless the run is being placed
 * again by then.
 */
#include <string.h>

#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"

enum { ANSWER_MS = 1000 };

struct call {
    struct node *node;
    char member[RUN_NODE_CAP];
};

static void on_attempts_listed(void *arg, const struct peer_call_end *end)
{
    const struct call *c = arg;
    struct node *n = c->node;
    AUTO_MEM struct peer_about *v = base_new(PEER_MSG_LIST_MAX * sizeof *v, "a list of attempts");
    size_t len = 0;

    if (end->rc != 0 || peer_parse_attempt_list(end->text, v, PEER_MSG_LIST_MAX, &len, NULL) != 0) {
        len = 0;
    }
    for (size_t i = 0; i < len; i++) {
        runs_restore_placement(n, str_of(c->member), &v[i]);
    }
    n->runs->lost_placements.calls--;
    (void)scope_end(scope_of(arg));
}

void runs_ask_for_lost_placements(struct node *n, const struct member *m)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);

    if (!n->runs->lost_placements.are_possible || !n->ready || !member_takes_requests(m)) {
        return;
    }
    struct call *c = base_open(&n->scope, sizeof *c, NULL);
    c->node = n;
    memcpy(c->member, m->name, sizeof c->member);
    n->runs->lost_placements.calls++;
    peer_write_attempt_list(&body, NULL, 0);
    peer_post(n, scope_of(c), m->name, "/v1/peer/check", &body, ANSWER_MS, on_attempts_listed, c);
}
