/* Asks the other nodes one question (uv_ask.h), AT_ONCE of them at a time. */
#include "agent/cluster/uv_ask.h"

#include <errno.h>

#include "agent/cluster/peer_msg.h"
#include "agent/cluster/uv_roster.h"

enum { AT_ONCE = 64 };

struct addressee {
    struct asking *asking;
    char name[RUN_NODE_CAP];
    struct buf *text; /* the response to a request from create_call() */
};

struct asking {
    struct node *node;
    struct cluster_question question;
    void *arg;
    struct scope_defer begin;
    struct cluster_tally tally;
    struct addressee *nodes; /* the members and the roster's nodes, as they were at the start */
    size_t len, next, in_flight;
};

static void on_response(void *arg, const struct peer_call_end *end);

static void post_request(struct addressee *a, const struct buf *body)
{
    struct asking *x = a->asking;

    x->in_flight++;
    peer_post(x->node, scope_of(x), a->name, x->question.target, body, x->question.deadline_ms,
              on_response, a);
}

static void deliver_reply(struct addressee *a, struct cluster_reply *reply)
{
    AUTO_BUF struct buf follow_up = BUF_INIT(PEER_MSG_MAX);
    struct asking *x = a->asking;

    reply->follow_up = reply->kind == CLUSTER_ANSWERED ? &follow_up : NULL;
    const bool is_usable = x->question.on_reply == NULL || x->question.on_reply(x->arg, reply);
    if (reply->kind == CLUSTER_MISSING) {
        x->tally.missing += reply->counts;
    } else if (reply->kind == CLUSTER_SILENT || !is_usable) {
        x->tally.silent++;
    } else if (follow_up.len != 0 || buf_error(&follow_up) != 0) {
        post_request(a, &follow_up);
    } else {
        x->tally.answered++;
    }
}

static struct cluster_reply make_reply(const struct addressee *a, enum cluster_reply_kind kind)
{
    struct cluster_reply reply = { kind, cluster_hash_node_name(str_of(a->name)), .name = a->name };

    reply.counts = roster_is_valid_replica_node(a->asking->node, reply.id);
    return reply;
}

static void ask_next_nodes(struct asking *x);

static void on_response(void *arg, const struct peer_call_end *end)
{
    struct addressee *a = arg;
    struct asking *x = a->asking;
    const struct member *m = member_find(x->node, str_of(a->name));
    const bool is_alive = m != NULL && member_takes_requests(m);
    struct cluster_reply reply = make_reply(a, is_alive ? CLUSTER_SILENT : CLUSTER_MISSING);

    if (end->rc == 0) {
        reply.kind = CLUSTER_ANSWERED;
        reply.text = end->text;
    }
    reply.status = end->rc == -EREMOTEIO ? end->status : 0;
    x->in_flight--;
    deliver_reply(a, &reply);
    ask_next_nodes(x);
}

static void release_text(void *text)
{
    buf_release(text);
}

static void on_call_data(void *arg, struct http_call *call, struct str data)
{
    (void)buf_addstr(((struct addressee *)arg)->text, data);
}

static void on_call_done(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct buf *text = ((struct addressee *)arg)->text;

    if (rc == 0) {
        rc = status != 200 ? -EREMOTEIO : buf_error(text);
    }
    on_response(arg, &(struct peer_call_end){ rc, status, .text = buf_str(text) });
    buf_release(text);
}

static void send_own_call(struct addressee *a, const struct member *m)
{
    struct asking *x = a->asking;
    const struct http_call_events events = {
        .on_data = on_call_data, .on_done = on_call_done, .arg = a, .scope = scope_of(x)
    };
    struct http_call *call = x->question.create_call(x->arg, m, &events);

    if (call != NULL) {
        a->text = scope_alloc(scope_of(x), sizeof *a->text, release_text);
        buf_init(a->text, SIZE_MAX / 2); /* the call has the limit */
        x->in_flight++;
        http_call_send(call);
    }
}

static bool may_ask_member(const struct asking *x, const struct member *m)
{
    return member_takes_requests(m) ||
           (x->question.asks_missing_node != NULL && x->question.asks_missing_node(x->arg, m->id));
}

static void ask_node(struct addressee *a)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
    struct asking *x = a->asking;
    const struct cluster_question *q = &x->question;
    const struct member *m = member_find(x->node, str_of(a->name));

    if (m == NULL || !may_ask_member(x, m)) {
        struct cluster_reply reply = make_reply(a, CLUSTER_MISSING);
        deliver_reply(a, &reply);
    } else if (q->create_call != NULL) {
        send_own_call(a, m);
    } else if (q->write_request(x->arg, m, &body)) {
        post_request(a, &body);
    }
}

static void ask_next_nodes(struct asking *x)
{
    const size_t at_once = x->question.create_call != NULL ? SIZE_MAX : AT_ONCE;

    while (x->next < x->len && x->in_flight < at_once && !scope_ended(scope_of(x))) {
        ask_node(&x->nodes[x->next++]);
    }
    if (x->in_flight == 0 && !scope_ended(scope_of(x))) {
        (void)scope_end(scope_of(x));
        if (x->question.on_done != NULL) {
            x->question.on_done(x->arg, &x->tally);
        }
    }
}

static void add_addressee(struct asking *x, const char *name)
{
    if (x->question.only == 0 || x->question.only == cluster_hash_node_name(str_of(name))) {
        struct addressee *a = &x->nodes[x->len++];
        a->asking = x;
        (void)str_copy(a->name, sizeof a->name, str_of(name));
    }
}

static void begin_asking(void *arg)
{
    struct asking *x = arg;
    struct node *n = x->node;
    struct roster_absent absent;
    size_t cap = member_count(n) + 1;

    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        cap++;
    }
    x->nodes = scope_alloc(scope_of(x), cap * sizeof *x->nodes, NULL);
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->alive && (!m->is_runner || x->question.asks_runners || x->question.only != 0)) {
            add_addressee(x, m->name);
        }
    }
    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        if (absent.is_missing) {
            add_addressee(x, absent.name);
        }
    }
    ask_next_nodes(x);
}

void cluster_ask_nodes(struct node *n, struct scope *scope, const struct cluster_question *q,
                       void *arg)
{
    struct asking *x = scope_open(scope, sizeof *x, NULL);

    *x = (struct asking){ .node = n, .question = *q, .arg = arg };
    scope_defer_post(scope_of(x), &x->begin, begin_asking, x);
}
