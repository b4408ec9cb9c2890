/*
 * One node, the sender, works in rounds:
 *
 *   ask the members for their problems -> update the notices -> send the changes -> mark them sent
 *
 * Between rounds all state is in the shared table, so any node can do the next round. Without a
 * receiver no timer runs. After a failed delivery the next node becomes the sender, since the fault
 * may be the node's own, such as its proxy.
 */
#include "agent/node/problems/uv_notify.h"

#include "agent/cluster/uv_ask.h"
#include "agent/node/problems/uv_list.h"
#include "agent/node/problems/uv_notices.h"
#include "agent/node/uv_node_internal.h"
#include "agent/triggers/chat.h"
#include "common/rendezvous.h"

enum {
    ROUND_MS = 2000,
    ROUND_PER_MEMBER_MS = 50, /* so that a cluster of any size has 20 requests a second at most */
    ASK_MS = 2000,
    SPREAD_US = 2000000,     /* time for the row of a run's end to reach the sender */
    ANSWER_MAX = 240 * 1024, /* peer_post() takes 256 KiB */
    BURST = 10,              /* messages; then one per PERIOD_S */
    PERIOD_S = 60,
    RETRY_MIN_S = 5,
    RETRY_MAX_S = 60,
    RETRY_AFTER_MAX_S = 3600,
    ROW_MAX = 2048,
    /* A minority sends its message after this time, and again this long after a failed try. */
    MINORITY_MS = 15000,
};
#define RECEIVER_KEY "receiver"

/* The row RECEIVER_KEY. */
struct receiver {
    /* The states of two token buckets. The second is a reserve for nodes and the cluster. */
    int64_t full_s, cluster_full_s;
    uint32_t failed_id; /* the node whose delivery failed last; 0: none */
    int64_t read_us;    /* when that node had read the lists */
    int64_t sent_s;
    int64_t failing_s; /* since when messages have failed */
    int64_t retry_s;
    char failure[ERR_TEXT_MAX]; /* why the last message failed, or "" */
};

struct notifier {
    struct node *node;
    struct scope_timer timer;
    int64_t read_us; /* when this node last read the lists, or was not the sender */
    bool was_sender; /* at the previous round */
    /* in a minority: when its message is due, or UINT64_MAX once it is sent; otherwise 0 */
    uint64_t minority_due_ms;
    struct scope *round; /* NULL between rounds; it owns what follows */
    struct node_notices *notices;
    struct list reports; /* sorted by member, so that a problem has the same source in each round */
};

/* One member's problems. */
struct report {
    struct list link;
    char member[RUN_NODE_CAP];
    struct buf list;
};

static int64_t read_clock_s(const struct node *n)
{
    return fitness_get_schedule_time_us(n) / 1000000;
}

static struct receiver read_receiver(const struct node *n)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct receiver r = { 0 };
    struct table_row_view row;

    if (callbacks_has_default_receiver(n) &&
        table_get(table_core(n->table), TABLE_NOTICE, STR(""), STR(RECEIVER_KEY), &row) &&
        json_parse(row.value.p, row.value.n, NULL, &doc, NULL) == 0) {
        const struct json *v = json_root(doc);
        r.full_s = (int64_t)json_count(v, "full_s");
        r.cluster_full_s = (int64_t)json_count(v, "cluster_full_s");
        r.failed_id = (uint32_t)json_count(v, "failed_id");
        r.read_us = (int64_t)json_count(v, "read_us");
        r.sent_s = (int64_t)json_count(v, "sent_s");
        r.failing_s = (int64_t)json_count(v, "failing_s");
        r.retry_s = (int64_t)json_count(v, "retry_s");
        (void)str_copy(r.failure, sizeof r.failure, json_slice(v, "failure"));
    }
    return r;
}

static void write_receiver(struct node *n, const struct receiver *r)
{
    AUTO_BUF struct buf value = BUF_INIT(ROW_MAX);
    struct json_w w;

    json_w_begin(&w, &value);
    json_kv_int(&w, "full_s", r->full_s);
    json_kv_int(&w, "cluster_full_s", r->cluster_full_s);
    json_kv_u64(&w, "failed_id", r->failed_id);
    json_kv_int(&w, "read_us", r->read_us);
    json_kv_int(&w, "sent_s", r->sent_s);
    json_kv_int(&w, "failing_s", r->failing_s);
    json_kv_int(&w, "retry_s", r->retry_s);
    json_kv_cstr(&w, "failure", r->failure);
    json_w_end(&w);
    node_notices_write_row(n, RECEIVER_KEY, &value);
}

/* ---- the sender ---- */

static uint64_t compute_ring_position(uint32_t id)
{
    return rendezvous_weight(rendezvous_key(STR("notify")), id) >> 1;
}

/* The nodes take turns in the descending order of their positions, beginning after the node that
 * failed last. An unfit node sends if no node is active, so a single node reports its own disk. A
 * node that is catching up does not know what has been sent. */
static uint64_t weigh_node(uint32_t id, enum fitness state, uint32_t failed_id)
{
    const uint64_t start = failed_id != 0 ? compute_ring_position(failed_id) : 0;

    if (state == FITNESS_CATCHING_UP || state == FITNESS_REFUSED) {
        return 0;
    }
    return ((uint64_t)(state == FITNESS_ACTIVE) << 63) |
           ((compute_ring_position(id) - start) & INT64_MAX) | 1;
}

/* Returns the sender's name, or "" if no node can send. */
static const char *choose_sender(const struct node *n)
{
    const uint32_t failed_id = read_receiver(n).failed_id;
    uint64_t best =
        base_is_runner(n) ? 0 : weigh_node(n->id32, fitness_get_own_state(n), failed_id);
    const char *name = best != 0 ? n->settings.node.name : "";

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        const uint64_t weight = weigh_node(m->id, m->fitness, failed_id);
        if (member_takes_requests(m) && !m->is_runner && weight > best) {
            best = weight;
            name = m->name;
        }
    }
    return name;
}

static bool is_sender(const struct node *n)
{
    return n->ready && !n->loading && base_is_self(n, str_of(choose_sender(n)));
}

/* ---- a round ---- */

static void begin_round(void *arg);

static void await_next_round(struct notifier *x)
{
    x->round = scope_end(x->round);
    scope_timer_start(&x->node->scope, &x->timer,
                      ROUND_MS + ROUND_PER_MEMBER_MS * member_count(x->node), 0, begin_round, x);
}

static int64_t clamp_time(int64_t value, int64_t low, int64_t high)
{
    value = value < high ? value : high;
    return value > low ? value : low;
}

/* Takes a token for the unsent changes. Failing jobs cannot use up those of nodes and the cluster.
 */
static bool consume_token(const struct notifier *x, struct receiver *r, int64_t now_s)
{
    return trigger_chat_consume_rate_token(&r->full_s, now_s, BURST, PERIOD_S) ||
           (node_notices_have_cluster_news(x->notices) &&
            trigger_chat_consume_rate_token(&r->cluster_full_s, now_s, BURST, PERIOD_S));
}

static void on_sent(void *arg, const char *failure, uint64_t retry_after_s)
{
    struct notifier *x = arg;
    struct receiver r = read_receiver(x->node);
    const int64_t now_s = read_clock_s(x->node);

    if (failure[0] == '\0') {
        r = (struct receiver){ r.full_s, r.cluster_full_s, r.failed_id, .sent_s = now_s };
        (void)consume_token(x, &r, now_s);
        node_notices_mark_sent(x->notices);
    } else {
        if (r.failure[0] == '\0') {
            log_warn("a notification could not be delivered to the default receiver: %s", failure);
            r.failing_s = now_s;
        }
        const int64_t backoff_s = clamp_time(now_s - r.failing_s, RETRY_MIN_S, RETRY_MAX_S);
        r.retry_s = now_s + clamp_time((int64_t)retry_after_s, backoff_s, RETRY_AFTER_MAX_S);
        r.failed_id = x->node->id32;
        r.read_us = x->read_us;
        (void)snprintf(r.failure, sizeof r.failure, "%s (sent by %s)", failure,
                       x->node->settings.node.name);
    }
    write_receiver(x->node, &r);
    (void)table_confirm(x->node->table, NULL, NULL);
    await_next_round(x);
}

static void add_own_list(struct notifier *x, enum node_problems_reach reach, const char *source)
{
    AUTO_BUF struct buf list = BUF_INIT(QUERY_TEXT_MAX);

    node_problems_write(x->node, reach, "", &list);
    node_notices_add_list(x->notices, source, buf_str(&list));
}

/* Adds the jobs that have failed and then succeeded since the last round. */
static void add_short_failures(struct notifier *x)
{
    AUTO_BUF struct buf list = BUF_INIT(QUERY_TEXT_MAX);
    struct json_w w;
    const struct problem_sink sink = { problem_write, &w, fitness_get_schedule_time_us(x->node) };

    json_w_begin(&w, &list);
    json_kv_bool(&w, "partial", true);
    json_kv_arr(&w, "problems");
    node_ends_report_former(x->node, x->read_us - SPREAD_US, &sink);
    json_w_end(&w);
    json_w_end(&w);
    node_notices_add_list(x->notices, "", buf_str(&list));
    x->read_us = sink.now_us;
}

static void send_changes(void *arg, const struct cluster_tally *tally)
{
    AUTO_BUF struct buf text = BUF_INIT(TRIGGER_CHAT_TEXT_MAX);
    struct notifier *x = arg;
    struct node *n = x->node;
    struct receiver r = read_receiver(n);
    const int64_t now_s = read_clock_s(n);
    const bool is_early = r.retry_s > now_s && r.retry_s - now_s <= RETRY_AFTER_MAX_S;

    if (!is_sender(n)) {
        await_next_round(x);
        return;
    }
    x->notices = node_notices_read(n, x->round);
    add_own_list(x, NODE_PROBLEMS_OWN, n->settings.node.name);
    LIST_EACH (pos, &x->reports) {
        const struct report *a = LIST_ITEM(pos, struct report, link);
        node_notices_add_list(x->notices, a->member, buf_str(&a->list));
    }
    add_own_list(x, NODE_PROBLEMS_ALL, "");
    add_short_failures(x);
    node_notices_update(x->notices, now_s);
    node_notices_describe(x->notices, &text);
    if (text.len == 0 && r.failure[0] != '\0') { /* the unsent message has become obsolete */
        r.failure[0] = '\0';
        write_receiver(n, &r);
    }
    /* The token is taken from a copy: only a delivered message uses one up. */
    if (text.len != 0 && !is_early && consume_token(x, &r, now_s)) {
        callbacks_send_chat(n, x->round, &CALLBACKS_DEFAULT, buf_str(&text), on_sent, x);
    } else {
        await_next_round(x);
    }
}

/* Writes the list that stands in for a member's missing answer. */
static void write_silence(struct report *a)
{
    struct json_w w;
    const struct problem_sink sink = { problem_write, &w, 0 };
    const struct problem p = { PROBLEM_NODE_SILENT, .subject = str_of(a->member) };

    json_w_begin(&w, &a->list);
    json_kv_bool(&w, "partial", true);
    json_kv_arr(&w, "problems");
    problem_report(&sink, p, "%s does not answer requests", a->member);
    json_w_end(&w);
    json_w_end(&w);
}

static void release_report(void *arg)
{
    buf_release(&((struct report *)arg)->list);
}

static bool write_problems_request(void *arg, const struct member *m, struct buf *body)
{
    (void)buf_adds(body, "{}");
    return true;
}

/* A member without a complete list keeps its open problems. This node's own list reports the nodes
 * that are missing. */
static bool keep_report(void *arg, const struct cluster_reply *reply)
{
    struct notifier *x = arg;
    struct report *a = scope_alloc(x->round, sizeof *a, release_report);
    struct list *next = x->reports.next;

    (void)str_copy(a->member, sizeof a->member, str_of(reply->name));
    buf_init(&a->list, QUERY_TEXT_MAX);
    while (next != &x->reports &&
           strcmp(LIST_ITEM(next, struct report, link)->member, a->member) < 0) {
        next = next->next;
    }
    list_insert_before(next, &a->link);
    if (reply->kind == CLUSTER_ANSWERED) {
        (void)buf_addstr(&a->list, reply->text);
    } else if (reply->kind == CLUSTER_SILENT && reply->status == 0) {
        write_silence(a);
    }
    return true;
}

static void on_minority_reported(void *arg, const char *failure, uint64_t retry_after_s)
{
    struct notifier *x = arg;

    x->minority_due_ms = failure[0] == '\0'
                             ? UINT64_MAX
                             : loop_now_ms(x->node->loop) + MINORITY_MS + retry_after_s * 1000;
    await_next_round(x);
}

static void on_end_of_minority_reported(void *arg, const char *failure, uint64_t retry_after_s)
{
    await_next_round(arg);
}

/* Takes back the advice to activate this node, in one try. Returns true if that is being sent. */
static bool report_end_of_minority(struct notifier *x)
{
    AUTO_BUF struct buf text = BUF_INIT(TRIGGER_CHAT_TEXT_MAX);
    struct node *n = x->node;
    const bool was_reported = x->minority_due_ms == UINT64_MAX;
    char sentence[sizeof n->settings.node.name + 32];

    x->minority_due_ms = 0;
    if (was_reported) {
        (void)snprintf(sentence, sizeof sentence, "%s is waiting", n->settings.node.name);
        (void)buf_adds(&text, "Ended: ");
        trigger_chat_quote_text(&text, str_of(sentence));
        x->round = scope_new(&n->scope);
        callbacks_send_chat(n, x->round, &CALLBACKS_DEFAULT, buf_str(&text),
                            on_end_of_minority_reported, x);
    }
    return was_reported;
}

/* A minority has no sender, and may be all that is left of the cluster. So one of its nodes sends a
 * single message, and writes no rows. Returns true if that message is being sent. */
static bool report_minority(struct notifier *x)
{
    AUTO_BUF struct buf text = BUF_INIT(TRIGGER_CHAT_TEXT_MAX);
    struct node *n = x->node;
    const char *name = n->settings.node.name;
    char why[FITNESS_TEXT_CAP];
    char sentence[FITNESS_TEXT_CAP + RUN_NODE_CAP + 32];

    if (!fitness_is_in_minority(n)) {
        return fitness_is_active(n) && report_end_of_minority(x);
    }
    if (x->minority_due_ms == 0) {
        x->minority_due_ms = loop_now_ms(n->loop) + MINORITY_MS;
    }
    if (loop_now_ms(n->loop) < x->minority_due_ms || !fitness_speaks_for_minority(n)) {
        return false;
    }
    (void)snprintf(sentence, sizeof sentence, "%s is waiting: %s", name,
                   fitness_explain_state(n, why));
    (void)buf_adds(&text, "Problem: ");
    trigger_chat_quote_text(&text, str_of(sentence));
    (void)buf_adds(&text,
                   ". Repair the network, or start those nodes. If they are gone for good, run ");
    (void)snprintf(sentence, sizeof sentence, "agent nodes activate %s", name);
    trigger_chat_quote_text(&text, str_of(sentence));
    x->round = scope_new(&n->scope);
    callbacks_send_chat(n, x->round, &CALLBACKS_DEFAULT, buf_str(&text), on_minority_reported, x);
    return true;
}

static void begin_round(void *arg)
{
    static const struct cluster_question question = { "/v1/peer/problems",
                                                      ASK_MS,
                                                      .write_request = write_problems_request,
                                                      .on_reply = keep_report,
                                                      .on_done = send_changes,
                                                      .asks_runners = true };
    struct notifier *x = arg;
    const bool was_sender = x->was_sender;

    if (!callbacks_has_default_receiver(x->node)) {
        x->was_sender = false;
        return;
    }
    if (report_minority(x)) {
        return;
    }
    /* A new sender skips a round, in which the previous sender's last rows can arrive. */
    x->was_sender = is_sender(x->node);
    if (!was_sender) {
        const struct receiver r = read_receiver(x->node);
        const int64_t round_us = fitness_get_schedule_time_us(x->node) - ROUND_MS * INT64_C(1000);
        x->read_us = r.failure[0] != '\0' && r.read_us != 0 ? r.read_us : round_us;
    }
    if (!x->was_sender || (!was_sender && cluster_has_other_full_member(x->node))) {
        await_next_round(x);
        return;
    }
    x->round = scope_new(&x->node->scope);
    list_init(&x->reports);
    cluster_ask_nodes(x->node, x->round, &question, x);
}

static void write_problem_if_room(void *arg, const struct problem *p)
{
    struct query *q = arg;

    if (q->text.len < ANSWER_MAX) {
        problem_write(&q->json, p);
    }
}

void node_asked_for_problems(struct node *n, struct query *q, struct str from, struct str body)
{
    json_w_begin(&q->json, &q->text);
    json_kv_arr(&q->json, "problems");
    node_problems_each_own(n, write_problem_if_room, q);
    if (q->text.len >= ANSWER_MAX) {
        problem_report_cut(&(struct problem_sink){ problem_write, &q->json, 0 });
    }
    json_w_end(&q->json);
    json_w_end(&q->json);
    query_text(q);
}

static void on_secret_row(void *arg, const struct table_row_view *row,
                          const struct table_row_view *old)
{
    if (str_eqs((row != NULL ? row : old)->key, TRIGGER_DEFAULT_SECRET)) {
        await_next_round(arg);
    }
}

static int start(struct node *n, struct err *e)
{
    struct notifier *x = scope_alloc(&n->scope, sizeof *x, NULL);

    x->node = n;
    if (callbacks_has_default_receiver(n)) {
        await_next_round(x);
    }
    return table_watch(n->table, &n->scope, TABLE_SECRET, on_secret_row, x);
}

const struct node_part node_notify_part = { .start = start };

/* ---- for the API and the list of problems ---- */

static void reset_rows(struct node *n, void (*reset)(struct node_notices *all))
{
    struct scope *scope = scope_new(&n->scope);

    reset(node_notices_read(n, scope));
    (void)scope_end(scope);
    (void)table_remove(n->table, TABLE_NOTICE, STR(RECEIVER_KEY), NULL, NULL, NULL);
}

void node_notify_set(struct node *n, struct str url, answer_text_fn *fn, void *arg)
{
    AUTO_WIPED struct buf old = BUF_INIT(CLUSTER_SECRET_MAX);
    struct err e = { 0 };

    if (callbacks_check_secret_url(n, url, &e) != 0) {
        query_refuse(query_new(n, fn, arg), ANSWER_INVALID_DOCUMENT, "%s", err_text(&e));
        return;
    }
    if (cluster_secret_get(n, STR(TRIGGER_DEFAULT_SECRET), &old, &e) != 0 ||
        !str_eq(buf_str(&old), url)) {
        reset_rows(n, node_notices_mark_unsent);
    }
    cluster_secret_put(n, STR(TRIGGER_DEFAULT_SECRET), url, fn, arg);
}

void node_notify_delete(struct node *n, answer_text_fn *fn, void *arg)
{
    if (!callbacks_has_default_receiver(n)) {
        query_refuse(query_new(n, fn, arg), ANSWER_UNKNOWN_CALLBACK,
                     "there is no default receiver of notifications: see 'agent notify set'");
        return;
    }
    reset_rows(n, node_notices_delete);
    cluster_secret_delete(n, STR(TRIGGER_DEFAULT_SECRET), fn, arg);
}

void node_notify_show(struct node *n, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    const struct receiver r = read_receiver(n);

    json_w_begin(&q->json, &q->text);
    json_kv_bool(&q->json, "set", callbacks_has_default_receiver(n));
    json_kv_cstr(&q->json, "sender", choose_sender(n));
    json_kv_time(&q->json, "sent_at", r.sent_s * 1000000);
    json_kv_cstr(&q->json, "detail", r.failure);
    json_w_end(&q->json);
    query_text(q);
}

void node_notify_report(struct node *n, const struct problem_sink *sink)
{
    const struct receiver r = read_receiver(n);
    const struct problem p = { PROBLEM_NOTIFY_REFUSED, .at_us = r.failing_s * 1000000 };

    if (r.failure[0] != '\0') {
        problem_report(sink, p, "a notification could not be delivered to the default receiver: %s",
                       r.failure);
    }
}
