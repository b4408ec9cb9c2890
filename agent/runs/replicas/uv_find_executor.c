/*
 * Finds the node that executes an attempt, for a successor whose replica still says `queued`.
 * An owner replicates a placement shortly after the offer, and may die in between.
 *
 *   searches ─> waiting ─ one round at a time ─> POST /v1/peer/check to every live member
 *            ─> all have responded or timed out ─> the call-backs
 */
#include <string.h>

#include "agent/runs/replicas/uv_replication.h"

enum { ANSWER_MS = 1000 };

struct search {
    struct list link;
    struct peer_about about;
    char executor[RUN_NODE_CAP];
    runs_executor_fn *fn;
    void *arg;
};

struct runs_executor_searches {
    struct node *node;
    struct list waiting; /* struct search */
    struct search *asked[PEER_MSG_CHECK_MAX];
    size_t asked_len;
    size_t calls; /* requests of the current round that have not ended */
    struct scope_defer next_round;
};

struct call {
    struct runs_executor_searches *searches;
    char member[RUN_NODE_CAP];
};

static void start_search_round(void *arg);

static void end_search_round(struct runs_executor_searches *s)
{
    for (size_t i = 0; i < s->asked_len; i++) {
        s->asked[i]->fn(s->asked[i]->arg, s->asked[i]->executor);
        (void)scope_end(scope_of(s->asked[i]));
    }
    s->asked_len = 0;
    scope_defer_post(&s->node->scope, &s->next_round, start_search_round, s);
}

static void on_member_response(void *arg, const struct peer_call_end *end)
{
    const struct call *c = arg;
    struct runs_executor_searches *s = c->searches;
    struct peer_about said[PEER_MSG_CHECK_MAX];
    size_t len = 0;

    if (end->rc != 0 || peer_parse_attempt_list(end->text, said, s->asked_len, &len, NULL) != 0) {
        len = 0;
    }
    for (size_t i = 0; i < len; i++) {
        if (said[i].known && ulid_eq(said[i].id, s->asked[i]->about.id)) {
            memcpy(s->asked[i]->executor, c->member, sizeof c->member);
        }
    }
    (void)scope_end(scope_of(arg));
    if (--s->calls == 0) {
        end_search_round(s);
    }
}

static void start_search_round(void *arg)
{
    struct runs_executor_searches *s = arg;
    struct node *n = s->node;
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
    struct peer_about attempts[PEER_MSG_CHECK_MAX];

    if (s->asked_len != 0 || list_empty(&s->waiting)) {
        return;
    }
    while (!list_empty(&s->waiting) && s->asked_len < PEER_MSG_CHECK_MAX) {
        struct search *x = LIST_ITEM(s->waiting.next, struct search, link);
        list_remove(&x->link);
        if (executor_has_remote_attempt(n, x->about.id, x->about.attempt)) {
            (void)str_copy(x->executor, sizeof x->executor, str_of(n->settings.node.name));
        }
        attempts[s->asked_len] = x->about;
        s->asked[s->asked_len++] = x;
    }
    peer_write_attempt_list(&body, attempts, s->asked_len);
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (member_takes_requests(m)) {
            struct call *c = base_open(&n->scope, sizeof *c, NULL);
            c->searches = s;
            memcpy(c->member, m->name, sizeof c->member);
            s->calls++;
            peer_post(n, scope_of(c), m->name, "/v1/peer/check", &body, ANSWER_MS,
                      on_member_response, c);
        }
    }
    if (s->calls == 0) {
        end_search_round(s);
    }
}

struct runs_executor_searches *runs_init_executor_searches(struct node *n)
{
    struct runs_executor_searches *s = base_alloc(&n->scope, sizeof *s, NULL);

    s->node = n;
    list_init(&s->waiting);
    return s;
}

void runs_find_executor(struct runs_executor_searches *s, const struct run *run,
                        runs_executor_fn *fn, void *arg)
{
    struct search *x = base_open(&s->node->scope, sizeof *x, NULL);

    x->about =
        (struct peer_about){ .id = run->id, .epoch = PEER_ANY_EPOCH, .attempt = run->attempt };
    x->fn = fn;
    x->arg = arg;
    list_push_back(&s->waiting, &x->link);
    scope_defer_post(&s->node->scope, &s->next_round, start_search_round, s);
}
