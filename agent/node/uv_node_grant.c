/*
 * The coordinator's side of a job's lock (uv_node_lock.c). It keeps nothing on disk.
 *
 *   {"job", "ticket", "age_ms", "source", "release": false}
 *       ->  {"granted": true, "clock", "exists", "revision", "overtaken"}
 *           or {"granted": false}: ask again
 *   {"job", "ticket", "release": true}  ->  {}
 *
 * The oldest request for a job holds its lock. A node has one request for a job at a time, so a new
 * request replaces the node's earlier one, whose release may still be on its way.
 *
 * "overtaken" says whether a change that began later has had the lock; it is absent if no other
 * change is remembered. Revisions cannot tell that: a deploy that reverts a slower one makes none.
 * Requests carry ages instead of times, so the clocks of clients and nodes need not agree. Only a
 * change that began before this node started is compared with the time in the job's row.
 */
#include <string.h>

#include "agent/node/uv_node_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { GRANTS_MAX = 16384, LATEST_MAX = 16384 };

/* Of the changes that have had a job's lock, the one that began last. */
struct latest_change {
    struct list link;
    int64_t began_ms;
    uint64_t source; /* as in struct node_change */
    char job[RUN_JOB_CAP];
};

struct grant {
    struct list link;
    struct node *node;
    char job[RUN_JOB_CAP];
    uint32_t member;
    uint64_t ticket;
    int64_t began_ms; /* when the change began, in the loop's time */
    uint64_t source;
    bool holds;
    struct query *query; /* NULL once the response was sent */
    struct scope_hook unlink;
    struct scope_timer lapse;
};

/* Returns the member's request for the job's lock. With member 0 it returns the oldest request. */
static struct grant *find(const struct node *n, const char *job, uint32_t member)
{
    LIST_EACH (pos, &n->jobs->grants) {
        struct grant *g = LIST_ITEM(pos, struct grant, link);
        if ((member == 0 || g->member == member) && strcmp(g->job, job) == 0) {
            return g;
        }
    }
    return NULL;
}

/* Reads the latest change from the job's row or tombstone. Its time is from another node's clock.
 * It is taken to be no later than this node's start, so that a clock that is ahead refuses no
 * change that begins afterwards. */
static void recall_latest(const struct grant *g, struct latest_change *ret)
{
    const struct node *n = g->node;
    const struct table *table = table_core(n->table);
    struct table_row_view row;
    struct job *job = NULL;
    int64_t at_ms = 0;

    if (table_get(table, TABLE_JOB, STR(""), str_of(g->job), &row) &&
        row_job_parse(row.key, row.value, &job, NULL) == 0) {
        at_ms = job->change_began_us / 1000;
    } else {
        (void)table_deleted(table, TABLE_JOB, STR(""), str_of(g->job), &at_ms);
    }
    at_ms += (int64_t)loop_now_ms(n->loop) - sys_wall_us() / 1000;
    ret->began_ms = at_ms < (int64_t)n->started_ms ? at_ms : (int64_t)n->started_ms;
    ret->source = job != NULL ? job->change_source : 0;
    job_free(job);
}

/* Returns an entry that is not in the map. At the limit it is that of the job that has not been
 * changed for longest; `agent apply` then warns of a revision that it replaces. */
static struct latest_change *allocate_latest(struct jobs *all)
{
    struct latest_change *latest;

    if (all->latest_by_job.len == LATEST_MAX) {
        latest = LIST_ITEM(all->latest.next, struct latest_change, link);
        (void)map_remove(&all->latest_by_job, str_of(latest->job));
    } else {
        latest = mem_zalloc(sizeof *latest);
        list_init(&latest->link);
    }
    return latest;
}

/* Remembers when the change began, and writes "overtaken". */
static void compare_with_latest(const struct grant *g, struct json_w *w)
{
    struct jobs *all = g->node->jobs;
    const bool is_remembered = map_get(&all->latest_by_job, str_of(g->job)) != NULL;
    struct latest_change *latest =
        is_remembered ? map_remove(&all->latest_by_job, str_of(g->job)) : allocate_latest(all);

    if (!is_remembered) {
        recall_latest(g, latest);
    }
    const bool is_older = g->began_ms < latest->began_ms;
    const bool is_overtaken = is_older && (g->source == 0 || g->source != latest->source);
    if (is_remembered || is_overtaken) {
        json_kv_bool(w, "overtaken", is_overtaken);
    }
    if (!is_older) {
        latest->began_ms = g->began_ms;
        latest->source = g->source;
    }
    memcpy(latest->job, g->job, sizeof latest->job);
    list_remove(&latest->link);
    list_push_back(&all->latest, &latest->link);
    INSIST(map_add(&all->latest_by_job, str_of(latest->job), latest) == 0);
}

static void answer_granted(void *arg, int status, uint32_t last_revision)
{
    struct grant *g = arg;
    struct query *q = g->query;
    const struct table *table = table_core(g->node->table);

    g->query = NULL;
    json_w_begin(&q->json, &q->text);
    json_kv_bool(&q->json, "granted", true);
    json_kv_u64(&q->json, "clock", table_clock_of(table, TABLE_JOB, str_of(g->job)));
    json_kv_bool(&q->json, "exists", table_get(table, TABLE_JOB, STR(""), str_of(g->job), NULL));
    json_kv_u64(&q->json, "revision", status == 0 ? last_revision : 0);
    compare_with_latest(g, &q->json);
    json_w_end(&q->json);
    query_text(q);
}

/* Finds the job's last revision, and then responds that the lock is granted. For a deleted job only
 * the store knows that revision, so the response may have to wait for the disk. */
static void find_revision(struct grant *g)
{
    struct node *n = g->node;
    const struct str name = str_of(g->job);
    struct table_row_view row;
    struct job *job = NULL;
    int64_t deleted_ms = 0;

    if (table_deleted(table_core(n->table), TABLE_JOB, STR(""), name, &deleted_ms)) {
        job_store_last_revision(n->store, scope_of(g), name, answer_granted, g);
        return;
    }
    if (table_get(table_core(n->table), TABLE_JOB, STR(""), name, &row)) {
        (void)row_job_parse(row.key, row.value, &job, NULL);
    }
    answer_granted(g, 0, job != NULL ? job->revision : 0);
    job_free(job);
}

static void end(void *arg);

static void grant_first(struct node *n, const char *job)
{
    struct grant *g = find(n, job, 0);

    if (g != NULL && !g->holds) {
        g->holds = true;
        scope_timer_start(scope_of(g), &g->lapse, NODE_LOCK_HOLD_MS, 0, end, g);
        find_revision(g);
    }
}

static void end(void *arg)
{
    struct grant *g = arg;

    if (g->query != NULL) {
        (void)buf_adds(&g->query->text, "{\"granted\":false}");
        query_text(g->query);
    }
    (void)scope_end(scope_of(g));
    grant_first(g->node, g->job);
}

static void grant_unlink(void *arg)
{
    struct grant *g = arg;

    list_remove(&g->link);
    g->node->jobs->grants_len--;
}

void node_asked_for_job_lock(struct node *n, struct query *q, struct str from, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (json_parse(body.p, body.n, NULL, &doc, NULL) != 0 ||
        !job_name_ok(json_slice(json_root(doc), "job"))) {
        query_refuse(q, ANSWER_BAD_JSON, "the request names no job");
        return;
    }
    const char *job = json_text(json_root(doc), "job");
    const uint64_t ticket = json_count(json_root(doc), "ticket");
    const bool release = json_flag(json_root(doc), "release");
    const uint32_t member = cluster_hash_node_name(from);
    struct grant *g = find(n, job, member);

    if (n->closing || (g != NULL && ticket < g->ticket)) {
        query_refuse(q, ANSWER_CONFLICT,
                     "the request to lock the job for a change arrived too late");
        return;
    }
    if (g != NULL) {
        end(g);
    }
    if (release) {
        query_written(q, 0);
        return;
    }
    if (n->jobs->grants_len == GRANTS_MAX) {
        /* Pool: lock requests. The node that is refused here still changes the job, with a lock
         * from another coordinator or without any. */
        query_refuse(q, ANSWER_QUEUE_FULL, "too many jobs are being changed at once");
        return;
    }
    g = scope_open(&n->scope, sizeof *g, NULL);
    *g = (struct grant){ .node = n, .member = member, .ticket = ticket, .query = q };
    uint64_t age_ms = 0;
    (void)json_uint(json_get(json_root(doc), "age_ms"), INT64_MAX, &age_ms);
    g->began_ms = (int64_t)loop_now_ms(n->loop) - (int64_t)age_ms;
    (void)json_uint(json_get(json_root(doc), "source"), INT64_MAX, &g->source);
    (void)str_copy(g->job, sizeof g->job, str_of(job));
    list_push_back(&n->jobs->grants, &g->link);
    n->jobs->grants_len++;
    scope_hook_add(scope_of(g), &g->unlink, grant_unlink, g);
    scope_timer_start(scope_of(g), &g->lapse, NODE_LOCK_POLL_MS, 0, end, g);
    grant_first(n, job);
}

void node_grants_init(struct node *n)
{
    list_init(&n->jobs->grants);
    list_init(&n->jobs->latest);
    map_init(&n->jobs->latest_by_job, LATEST_MAX, n->jobs->last_ticket, n->id32);
}

void node_grants_release(struct node *n)
{
    LIST_EACH_SAFE (pos, &n->jobs->latest) {
        mem_free(LIST_ITEM(pos, struct latest_change, link));
    }
    map_release(&n->jobs->latest_by_job);
}

void node_grants_forget(struct node *n, uint32_t member)
{
    LIST_EACH_SAFE (pos, &n->jobs->grants) {
        struct grant *g = LIST_ITEM(pos, struct grant, link);
        if (g->member == member) {
            end(g);
        }
    }
}
