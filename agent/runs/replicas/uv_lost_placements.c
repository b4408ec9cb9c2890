/* After a start, asks the members which attempts they execute for this node. */
#include "agent/cluster/uv_ask.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/mem.h"

enum { ATTEMPTS_MS = 1000 };

static bool write_attempts_request(void *arg, const struct member *m, struct buf *body)
{
    peer_write_attempt_list(body, NULL, 0);
    return true;
}

static bool read_attempt_list(void *arg, const struct cluster_reply *reply)
{
    struct node *n = arg;
    AUTO_MEM struct peer_about *v = mem_zalloc(PEER_MSG_LIST_MAX * sizeof *v);
    size_t len = 0;

    if (reply->kind == CLUSTER_ANSWERED &&
        peer_parse_attempt_list(reply->text, v, PEER_MSG_LIST_MAX, &len, NULL) == 0) {
        for (size_t i = 0; i < len; i++) {
            runs_restore_placement(n, str_of(reply->name), &v[i]);
        }
        return true;
    }
    if (reply->kind != CLUSTER_MISSING) {
        const struct ownership_facts f = {
            .owner = OWNERSHIP_OWNER_SELF,
            .answers.silence =
                contact_note_silence(&runs_get_contact(n, reply->id)->core, loop_now_ms(n->loop)),
        };
        n->replicas->lost_placements.lacks_answer |= ownership_decide_run(&f) == OWNERSHIP_WAIT;
    }
    return false;
}

static void on_attempts_listed(void *arg, const struct cluster_tally *tally)
{
    ((struct node *)arg)->replicas->lost_placements.calls--;
}

/* A placement is stored some time after the offer, so after a crash the store may say `queued` of a
 * run that a peer is executing. */
void runs_ask_for_lost_placements(struct node *n, uint32_t only)
{
    const struct cluster_question question = { "/v1/peer/check",
                                               ATTEMPTS_MS,
                                               only,
                                               .write_request = write_attempts_request,
                                               .on_reply = read_attempt_list,
                                               .on_done = on_attempts_listed,
                                               .asks_runners = true };

    if (n->replicas->lost_placements.are_possible && n->ready && member_count(n) != 0) {
        n->replicas->lost_placements.lacks_answer &= only != 0;
        n->replicas->lost_placements.calls++;
        cluster_ask_nodes(n, &n->scope, &question, n);
    }
}
