/*
 * The coordinator's side of a job's lock (uv_node_lock.c). It keeps nothing on disk.
 *
 *   {"job", "ticket", "release": false}  ->  {"granted": true, "clock", "exists", "revision"}
 *                                            or {"granted": false}: ask again
 *   {"job", "ticket", "release": true}   ->  {}
 *
 * The oldest request for a job holds its lock. A node has one request for a job at a time, so a new
 * request replaces the node's earlier one, whose release may still be on its way.
 */
#include <string.h>

#include "agent/node/uv_node_internal.h"

enum { GRANTS_MAX = 16384 };

struct grant {
    struct list link;
    struct node *node;
    char job[RUN_JOB_CAP];
    uint32_t member;
    uint64_t ticket;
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
        base_asked(job_store_last_revision(n->store, scope_of(g), name, answer_granted, g));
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
    g = base_open(&n->scope, sizeof *g, NULL);
    *g = (struct grant){ .node = n, .member = member, .ticket = ticket, .query = q };
    (void)str_copy(g->job, sizeof g->job, str_of(job));
    list_push_back(&n->jobs->grants, &g->link);
    n->jobs->grants_len++;
    scope_hook_add(scope_of(g), &g->unlink, grant_unlink, g);
    scope_timer_start(scope_of(g), &g->lapse, NODE_LOCK_POLL_MS, 0, end, g);
    grant_first(n, job);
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
