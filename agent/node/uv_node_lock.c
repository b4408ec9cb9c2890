/*
 * The writer's side of a job's lock, which orders the changes of one job in the whole cluster.
 *
 *   wait for this node's earlier changes of the job
 *   -> get the lock from the job's coordinator, then from the next node in the roster's order
 *   -> wait until this node has the newest row that those two nodes know
 *   -> the caller checks and writes its change; the end of its scope releases the lock
 *
 * A node that does not respond is skipped. Two writers that disagree about one coordinator still
 * share the other one. All writers lock in the same order, so they cannot deadlock.
 */
#include <string.h>

#include "agent/node/uv_node_internal.h"
#include "common/rendezvous.h"

enum {
    GRANTS = 2,         /* nodes that have to grant a lock */
    CANDIDATES_MAX = 4, /* nodes that are asked at most */
    ORDER_MAX = 16,     /* nodes of the roster's order that are considered */
    ASK_MS = NODE_LOCK_POLL_MS + 1000,
    CATCH_UP_MS = 3000,
    CATCH_UP_STEP_MS = 5,
    MESSAGE_MAX = 512,
};

struct job_lock {
    struct list link;
    struct node *node;
    char job[RUN_JOB_CAP];
    uint64_t ticket; /* distinguishes this request from the node's other requests */
    uint32_t candidates[CANDIDATES_MAX];
    size_t candidates_len;
    size_t asked;   /* how many candidates were sent the request */
    size_t granted; /* how many of them have granted the lock */
    /* the table's logical clock of the newest row of the job that the granting nodes know */
    uint64_t clock;
    int64_t began_ms; /* in the loop's time; a deploy may have begun before the node */
    uint64_t source;
    bool is_latest; /* a coordinator knows of other changes of the job, and none began later */
    uint64_t catch_up_until_ms;
    struct node_locked locked;
    struct scope_hook release;
    struct scope_defer begin;
    struct scope_timer catch_up;
    node_locked_fn *fn;
    void *arg;
};

static uint64_t clock_here(const struct job_lock *x)
{
    return table_clock_of(table_core(x->node->table), TABLE_JOB, str_of(x->job));
}

/* ---- requesting the lock ---- */

static void ask_next(struct job_lock *x);
static void ask(struct job_lock *x);

static void on_answer(void *arg, const struct answer_error *error, struct str text)
{
    struct job_lock *x = arg;
    AUTO_JSON struct json_doc *doc = NULL;
    uint64_t revision = 0;

    if (error != NULL || json_parse(text.p, text.n, NULL, &doc, NULL) != 0) {
        ask_next(x);
        return;
    }
    const struct json *root = json_root(doc);
    if (!json_flag(root, "granted")) {
        ask(x);
        return;
    }
    const uint64_t clock = json_count(root, "clock");
    if (json_uint(json_get(root, "revision"), INT32_MAX, &revision) &&
        revision > x->locked.last_revision) {
        x->locked.last_revision = (uint32_t)revision;
    }
    /* Remember the clock of the coordinator's row if it is newer; catch_up() waits until this node
     * has that row. If the row is a deletion (tombstone), wait only when this node still has a live
     * row, because tombstones expire at different times on different nodes. */
    if (clock > x->clock &&
        (json_flag(root, "exists") ||
         table_get(table_core(x->node->table), TABLE_JOB, STR(""), str_of(x->job), NULL))) {
        x->clock = clock;
    }
    /* One denial is enough: a coordinator that was stalled takes an old request for a new one. */
    if (json_get(root, "overtaken") != NULL) {
        x->is_latest = x->is_latest || !json_flag(root, "overtaken");
        x->locked.is_overtaken = !x->is_latest;
    }
    x->granted++;
    ask_next(x);
}

static void on_peer_answer(void *arg, const struct peer_call_end *end)
{
    static const struct answer_error silent = { .code = ANSWER_INTERNAL };

    on_answer(arg, end->rc != 0 ? &silent : NULL, end->text);
}

static void on_released(void *arg, const struct answer_error *error, struct str text)
{
}

static void send_to(struct job_lock *x, uint32_t to, bool release)
{
    struct node *n = x->node;
    AUTO_BUF struct buf body = BUF_INIT(MESSAGE_MAX);
    struct json_w w;

    json_w_begin(&w, &body);
    json_kv_cstr(&w, "job", x->job);
    json_kv_u64(&w, "ticket", x->ticket);
    json_kv_bool(&w, "release", release);
    json_kv_int(&w, "age_ms", (int64_t)loop_now_ms(n->loop) - x->began_ms);
    json_kv_u64(&w, "source", x->source);
    json_w_end(&w);
    if (to == n->id32) {
        struct query *q = release ? query_new(n, on_released, NULL) : query_new(n, on_answer, x);
        node_asked_for_job_lock(n, q, str_of(n->settings.node.name), buf_str(&body));
        return;
    }
    const char *name = roster_get_node_name(n, to);
    (void)peer_post(n, release ? &n->scope : scope_of(x), name != NULL ? name : "",
                    "/v1/peer/job-lock", &body, release ? NODE_LOCK_HOLD_MS : ASK_MS,
                    release ? NULL : on_peer_answer, x);
}

static void ask(struct job_lock *x)
{
    send_to(x, x->candidates[x->asked - 1], false);
}

static void catch_up(void *arg)
{
    struct job_lock *x = arg;

    x->locked.is_behind = clock_here(x) < x->clock;
    if (x->locked.is_behind && loop_now_ms(x->node->loop) < x->catch_up_until_ms) {
        scope_timer_start(scope_of(x), &x->catch_up, CATCH_UP_STEP_MS, 0, catch_up, x);
    } else {
        x->fn(x->arg, &x->locked);
    }
}

static void ask_next(struct job_lock *x)
{
    if (x->granted < GRANTS && x->asked < x->candidates_len) {
        x->asked++;
        ask(x);
    } else {
        x->catch_up_until_ms = loop_now_ms(x->node->loop) + CATCH_UP_MS;
        catch_up(x);
    }
}

static bool can_grant(const struct node *n, uint32_t id)
{
    const struct member *m = member_find_live_by_id(n, id);

    return id == n->id32 ||
           (m != NULL && m->alive && !table_is_late(table_core(n->table), str_of(m->name)));
}

static void begin(void *arg)
{
    struct job_lock *x = arg;
    uint32_t order[ORDER_MAX];
    const size_t len =
        roster_choose_replica_nodes(x->node, rendezvous_key(str_of(x->job)), 0, order, ORDER_MAX);

    for (size_t i = 0; i < len && x->candidates_len < CANDIDATES_MAX; i++) {
        if (can_grant(x->node, order[i])) {
            x->candidates[x->candidates_len++] = order[i];
        }
    }
    ask_next(x);
}

/* ---- this node's changes of one job, one after the other ---- */

static struct job_lock *first_of(const struct node *n, const char *job)
{
    LIST_EACH (pos, &n->jobs->locks) {
        struct job_lock *x = LIST_ITEM(pos, struct job_lock, link);
        if (strcmp(x->job, job) == 0) {
            return x;
        }
    }
    return NULL;
}

static void release(void *arg)
{
    struct job_lock *x = arg;
    struct node *n = x->node;
    const bool was_first = first_of(n, x->job) == x;

    list_remove(&x->link);
    /* Nothing to send: only the job's first change has asked for the lock, and the coordinators
     * themselves release the locks of a node that stops. */
    if (n->closing || !was_first) {
        return;
    }
    query_forget(n, x);
    for (size_t i = 0; i < x->asked; i++) {
        send_to(x, x->candidates[i], true);
    }
    struct job_lock *next = first_of(n, x->job);
    if (next != NULL) {
        scope_defer_post(scope_of(next), &next->begin, begin, next);
    }
}

void node_job_lock(struct node *n, struct scope *scope, const char *job,
                   const struct node_change *how, node_locked_fn *fn, void *arg)
{
    struct job_lock *x = scope_alloc(scope, sizeof *x, NULL);

    *x = (struct job_lock){ .node = n, .ticket = ++n->jobs->last_ticket, .fn = fn, .arg = arg };
    x->began_ms = (int64_t)loop_now_ms(n->loop) - (int64_t)how->age_ms;
    x->source = how->source;
    (void)str_copy(x->job, sizeof x->job, str_of(job));
    if (first_of(n, job) == NULL) {
        scope_defer_post(scope, &x->begin, begin, x);
    }
    list_push_back(&n->jobs->locks, &x->link);
    scope_hook_add(scope, &x->release, release, x);
}
