/*
 * Finds the limits that are full of runs which wait, directly or through other runs, for a run that
 * needs a place in such a limit. README.md of agent/runs has the rules ("Parents that wait").
 */
#include <stdio.h>
#include <string.h>

#include "agent/base/problem.h"
#include "agent/runs/leases/uv_limits.h"

/* No quota's prefix has a blank, so older releases ignore these rows. */
#define ROW_PREFIX "wait "

enum {
    CHECK_MS = 2000,
    LONG_MS = 15 * 1000,       /* a parent that has asked for this long waits for its child */
    FORGET_MS = 5 * 60 * 1000, /* a parent that has not asked for this long no longer waits */
    WAITS_MAX = 256,           /* that one node notes */
    WAITS_PER_PARENT_MAX = 16,
    EDGES_MAX = 1024, /* rows of the whole cluster that are judged */
    ROW_KEY_CAP = sizeof ROW_PREFIX + 2 * ULID_TEXT_CAP,
};

/* What the limits see of a run. */
struct party {
    struct ulid id, batch; /* `batch` is as run_batch() returns it */
    char job[RUN_JOB_CAP];
    uint64_t key; /* a hash of the profile_key value; 0: none */
    struct job_amount amount;
};

/* A parent that waits for a child, as a row has it. */
struct edge {
    struct party parent, child;
    bool is_child_queued;
    bool is_child_held_by_quota;
    /* The rest is the result of find_deadlocks(). */
    bool is_own;
    size_t first;          /* the index of the parent's first edge */
    bool is_stuck;         /* the child can never end */
    bool is_parent_stuck;  /* in a parent's first edge: one of its edges is stuck */
    enum run_waits filled; /* the child's limit that stuck parents fill */
};

/* A child about which a parent has asked this node. */
struct wait {
    struct list link;
    struct scope_hook unlink;
    struct node *node;
    struct edge edge;
    bool is_worker;       /* the parent is a worker, which has no record */
    bool is_parent_known; /* the parent's record has been read */
    bool is_reading;
    uint64_t first_ms, last_ms;
    struct list requests; /* struct request_link: the parent's requests that are still open */
};

struct request_link {
    struct list link;
    struct scope_hook unlink;
};

struct runs_deadlocks {
    struct list waits;
    uint64_t check_ms;
    struct edge *edges;
    size_t len;
};

static struct party describe_party(const struct run *run)
{
    struct party p = { .id = run->id, .batch = run_batch(run), .amount = job_amount_of(run) };

    memcpy(p.job, run->job, sizeof p.job);
    if (run->profile[0] != '\0') {
        p.key = (uint32_t)map_hash(0, 0, run->profile, strlen(run->profile)) | 1;
    }
    return p;
}

/* ---- rows ---- */

static void write_party(struct json_w *w, const char *name, const struct party *p)
{
    json_kv_obj(w, name);
    json_kv_ulid(w, "id", p->id);
    json_kv_ulid(w, "batch", p->batch);
    json_kv_cstr(w, "job", p->job);
    json_kv_u64(w, "key", p->key);
    json_kv_u64(w, "memory", p->amount.memory_bytes);
    json_kv_u64(w, "disk", p->amount.disk_bytes);
    json_w_end(w);
}

static bool parse_party(const struct json *v, struct party *ret)
{
    ret->key = json_count(v, "key");
    ret->amount = (struct job_amount){ 1, json_count(v, "memory"), json_count(v, "disk") };
    return ulid_parse(json_slice(v, "id"), &ret->id) == 0 &&
           ulid_parse(json_slice(v, "batch"), &ret->batch) == 0 &&
           str_copy(ret->job, sizeof ret->job, json_slice(v, "job")) == 0;
}

static bool parse_edge(struct str text, struct edge *ret)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (json_parse(text.p, text.n, NULL, &doc, NULL) != 0) {
        return false;
    }
    *ret = (struct edge){ .is_child_queued = json_flag(json_root(doc), "queued"),
                          .is_child_held_by_quota = json_flag(json_root(doc), "quota") };
    return parse_party(json_get(json_root(doc), "parent"), &ret->parent) &&
           parse_party(json_get(json_root(doc), "child"), &ret->child);
}

static struct str format_row_key(const struct edge *e, char dst[ROW_KEY_CAP])
{
    (void)snprintf(dst, ROW_KEY_CAP, ROW_PREFIX "%s %s", ULID_TEXT(e->parent.id),
                   ULID_TEXT(e->child.id));
    return str_of(dst);
}

static void publish_edge(struct node *n, const struct edge *e)
{
    AUTO_BUF struct buf out = BUF_INIT(QUOTA_TEXT_MAX);
    char key[ROW_KEY_CAP];
    struct json_w w;

    json_w_begin(&w, &out);
    write_party(&w, "parent", &e->parent);
    write_party(&w, "child", &e->child);
    json_kv_bool(&w, "queued", e->is_child_queued);
    json_kv_bool(&w, "quota", e->is_child_held_by_quota);
    json_w_end(&w);
    cluster_publish_node_row(n, TABLE_QUOTA_USE, format_row_key(e, key), buf_str(&out));
}

/* ---- the waits that this node knows ---- */

static void unlink_request(void *arg)
{
    list_remove(&((struct request_link *)arg)->link);
}

static void unlink_wait(void *arg)
{
    struct wait *w = arg;

    list_remove(&w->link);
    while (!list_empty(&w->requests)) {
        list_remove(w->requests.next);
    }
    if (w->is_reading) {
        query_forget(w->node, w);
    }
}

static void end_wait(struct wait *w)
{
    char key[ROW_KEY_CAP];

    if (w->is_parent_known) {
        (void)table_remove(w->node->table, TABLE_QUOTA_USE, format_row_key(&w->edge, key), NULL,
                           NULL, NULL);
    }
    (void)scope_end(scope_of(w));
}

/* Prefers a wait that has not been asked about for long, whose child has most likely ended, and
 * otherwise the newer one, so that a parent that polls many children in turn keeps the first. */
static struct wait *pick_wait_to_drop(struct wait *older, struct wait *newer)
{
    if (older != NULL && loop_now_ms(older->node->loop) - older->last_ms >= LONG_MS) {
        return older;
    }
    return newer;
}

/* Returns NULL if too many waits are noted, and all are published or have an open request. */
static struct wait *find_or_add_wait(struct node *n, struct ulid parent, struct ulid child)
{
    struct wait *idle = NULL;
    struct wait *idle_of_parent = NULL;
    size_t len = 0;
    size_t of_parent = 0;

    LIST_EACH (pos, &n->runs->deadlocks->waits) {
        struct wait *w = LIST_ITEM(pos, struct wait, link);
        const bool is_of_parent = ulid_eq(w->edge.parent.id, parent);
        if (is_of_parent && ulid_eq(w->edge.child.id, child)) {
            return w;
        }
        len++;
        of_parent += is_of_parent;
        if (!w->is_parent_known && list_empty(&w->requests)) {
            idle = pick_wait_to_drop(idle, w);
            idle_of_parent = is_of_parent ? pick_wait_to_drop(idle_of_parent, w) : idle_of_parent;
        }
    }
    if (of_parent >= WAITS_PER_PARENT_MAX || len >= WAITS_MAX) {
        idle = of_parent >= WAITS_PER_PARENT_MAX ? idle_of_parent : idle;
        if (idle == NULL) {
            return NULL;
        }
        end_wait(idle);
    }
    struct wait *w = scope_open(&n->scope, sizeof *w, NULL);
    w->node = n;
    w->first_ms = loop_now_ms(n->loop);
    w->edge.parent = (struct party){ .id = parent, .batch = parent };
    w->edge.child.id = child;
    list_init(&w->requests);
    list_push_back(&n->runs->deadlocks->waits, &w->link);
    scope_hook_add(scope_of(w), &w->unlink, unlink_wait, w);
    return w;
}

void runs_note_waiting_parent(struct node *n, struct scope *request,
                              const struct runs_parent *parent, const struct run *child)
{
    if (n->closing || run_is_ended(child)) {
        return;
    }
    struct wait *w = find_or_add_wait(n, parent->id, child->id);
    if (w == NULL) {
        return;
    }
    struct request_link *r = scope_alloc(request, sizeof *r, NULL);
    list_push_back(&w->requests, &r->link);
    scope_hook_add(request, &r->unlink, unlink_request, r);
    w->last_ms = loop_now_ms(n->loop);
    w->is_worker = parent->is_worker;
    (void)str_copy(w->edge.parent.job, RUN_JOB_CAP, str_of(parent->job));
}

static void on_parent_read(void *arg, const struct answer_error *error, const struct run *run,
                           bool replayed)
{
    struct wait *w = arg;

    w->is_reading = false;
    if (error != NULL && error->code != ANSWER_UNKNOWN_RUN) {
        return;
    }
    if (error != NULL || run_is_ended(run) || run->state == RUN_QUEUED) {
        end_wait(w);
        return;
    }
    w->edge.parent = describe_party(run);
    w->is_parent_known = true;
    publish_edge(w->node, &w->edge);
}

static void on_child_read(void *arg, const struct answer_error *error, const struct run *run,
                          bool replayed)
{
    struct wait *w = arg;

    w->is_reading = false;
    if (error != NULL && error->code != ANSWER_UNKNOWN_RUN) {
        return;
    }
    if (error != NULL || run_is_ended(run)) {
        end_wait(w);
        return;
    }
    w->edge.child = describe_party(run);
    w->edge.is_child_queued = run->state == RUN_QUEUED || run_is_batch(run);
    w->edge.is_child_held_by_quota =
        job_core_waits_for(get_run_queue(w->node), run->id) == RUN_WAITS_QUOTA;
    if (w->is_worker) {
        w->is_parent_known = true;
        publish_edge(w->node, &w->edge);
    } else {
        w->is_reading = true;
        runs_get_record_from_any_node(w->node, w->edge.parent.id, on_parent_read, w);
    }
}

static void check_waits(struct node *n, uint64_t now_ms)
{
    LIST_EACH_SAFE (pos, &n->runs->deadlocks->waits) {
        struct wait *w = LIST_ITEM(pos, struct wait, link);
        if (!list_empty(&w->requests)) {
            w->last_ms = now_ms;
        }
        if (now_ms - w->last_ms >= FORGET_MS) {
            end_wait(w);
        } else if (!w->is_reading && w->last_ms - w->first_ms >= LONG_MS) {
            w->is_reading = true;
            runs_get_record_from_any_node(n, w->edge.child.id, on_child_read, w);
        }
    }
}

/* ---- judging the waits of all nodes ---- */

static void read_edges(struct node *n)
{
    struct runs_deadlocks *d = n->runs->deadlocks;
    struct table_walk walk = { .type = TABLE_QUOTA_USE };
    struct table_row_view row;

    d->len = 0;
    while (d->len < EDGES_MAX && table_next(table_core(n->table), &walk, &row)) {
        const struct member *m = member_find(n, row.owner);
        const bool is_own = base_is_self(n, row.owner);
        if (!str_starts(row.key, ROW_PREFIX) || (!is_own && (m == NULL || !m->alive))) {
            continue;
        }
        if (d->edges == NULL) {
            d->edges = scope_alloc(&n->scope, EDGES_MAX * sizeof *d->edges, NULL);
        }
        struct edge *e = &d->edges[d->len];
        if (parse_edge(row.value, e)) {
            e->is_own = is_own;
            e->is_stuck = true;
            while (!ulid_eq(d->edges[e->first].parent.id, e->parent.id)) {
                e->first++;
            }
            d->len++;
        }
    }
}

/* Returns the limit of `run` in which the stuck parents leave it no place, or RUN_WAITS_NOTHING. */
static enum run_waits find_filled_limit(const struct node *n, const struct party *run,
                                        bool is_held_by_quota)
{
    const struct runs_deadlocks *d = n->runs->deadlocks;
    struct job_amount of_quota = { .runs = 0 };
    uint32_t of_job = 0;
    uint32_t of_key = 0;
    struct lease_job job;
    struct quota most;

    if (d->len == 0 || runs_get_job_limits(n, run->job, NULL, &job) == 0) {
        return RUN_WAITS_NOTHING;
    }
    const char *prefix = runs_find_quota(n, run->job, &most);
    for (const struct edge *e = d->edges; e < d->edges + d->len; e++) {
        struct quota unused;
        if (!e->is_parent_stuck) {
            continue;
        }
        if (strcmp(e->parent.job, run->job) == 0) {
            of_job++;
            of_key += run->key != 0 && e->parent.key == run->key;
        }
        if (prefix != NULL && runs_find_quota(n, e->parent.job, &unused) == prefix) {
            of_quota = job_amount_plus(of_quota, e->parent.amount);
        }
    }
    const uint32_t key_max = job.limits[LEASE_PER_KEY].concurrency;
    const uint32_t job_max = job.limits[LEASE_PER_JOB].concurrency;
    if (key_max != 0 && of_key >= key_max) {
        return RUN_WAITS_KEY_CONCURRENCY;
    }
    if (job_max != 0 && of_job >= job_max) {
        return RUN_WAITS_CONCURRENCY;
    }
    if (of_quota.runs == 0) {
        return RUN_WAITS_NOTHING;
    }
    if (!job_amount_fits(job_amount_plus(of_quota, run->amount), most.active)) {
        return RUN_WAITS_QUOTA;
    }
    /* The run would fit, but an earlier run does not, and no other run can end and make room. */
    if (is_held_by_quota && of_quota.runs >= runs_get_quota_usage(n, run->job).active.runs) {
        return RUN_WAITS_QUOTA;
    }
    return RUN_WAITS_NOTHING;
}

/* Is the run a stuck parent, or a batch that has one among its runs? */
static bool is_stuck_parent(const struct runs_deadlocks *d, struct ulid id)
{
    for (const struct edge *e = d->edges; e < d->edges + d->len; e++) {
        if (e->is_parent_stuck && (ulid_eq(e->parent.id, id) || ulid_eq(e->parent.batch, id))) {
            return true;
        }
    }
    return false;
}

/* Begins with all waits as stuck, and frees each whose child can go on, until none is left to free.
 */
static void find_deadlocks(struct node *n)
{
    const struct runs_deadlocks *d = n->runs->deadlocks;

    for (bool has_freed = d->len != 0; has_freed;) {
        has_freed = false;
        for (size_t i = 0; i < d->len; i++) {
            d->edges[i].is_parent_stuck = false;
            d->edges[d->edges[i].first].is_parent_stuck |= d->edges[i].is_stuck;
        }
        for (struct edge *e = d->edges; e < d->edges + d->len; e++) {
            if (e->is_stuck && e->is_child_queued) {
                e->filled = find_filled_limit(n, &e->child, e->is_child_held_by_quota);
            }
            if (e->is_stuck && e->filled == RUN_WAITS_NOTHING && !is_stuck_parent(d, e->child.id)) {
                e->is_stuck = false;
                has_freed = true;
            }
        }
    }
}

/* ---- for the other files ---- */

bool runs_is_limit_full_of_parents(const struct node *n, const struct run *run,
                                   enum run_waits waits)
{
    if (n->runs->deadlocks->len == 0 ||
        (waits != RUN_WAITS_KEY_CONCURRENCY && waits != RUN_WAITS_CONCURRENCY &&
         waits != RUN_WAITS_QUOTA)) {
        return false;
    }
    const struct party p = describe_party(run);
    return find_filled_limit(n, &p, waits == RUN_WAITS_QUOTA) != RUN_WAITS_NOTHING;
}

static bool is_first_to_report_job(const struct runs_deadlocks *d, const struct edge *e)
{
    for (const struct edge *other = d->edges; other <= e; other++) {
        if (other->is_own && other->filled != RUN_WAITS_NOTHING &&
            strcmp(other->child.job, e->child.job) == 0) {
            return other == e;
        }
    }
    return false;
}

void runs_report_deadlocks(struct node *n, const struct problem_sink *sink)
{
    const struct runs_deadlocks *d = n->runs->deadlocks;

    for (size_t i = 0; i < d->len; i++) {
        const struct edge *e = &d->edges[i];
        char limit[RUN_JOB_CAP + 32];
        struct quota most;
        if (e->filled == RUN_WAITS_NOTHING || !is_first_to_report_job(d, e)) {
            continue;
        }
        const char *prefix = runs_find_quota(n, e->child.job, &most);
        if (e->filled == RUN_WAITS_QUOTA && prefix != NULL) {
            (void)snprintf(limit, sizeof limit, "the quota of '%s'", prefix);
        } else {
            (void)snprintf(limit, sizeof limit, "its concurrency%s",
                           e->filled == RUN_WAITS_KEY_CONCURRENCY ? "_per_key" : "");
        }
        const struct problem p = { PROBLEM_PARENTS_FILL_LIMIT, .subject = str_of(e->child.job),
                                   .id = str_of(ULID_TEXT(e->child.id)) };
        problem_report(sink, p,
                       "a run of %s cannot start, because its limit is " RUNS_HELD_BY_PARENTS
                       ": raise %s, or cancel one of them",
                       e->child.job, limit);
    }
}

void runs_deadlocks_tick(struct node *n)
{
    const uint64_t now_ms = loop_now_ms(n->loop);

    if (now_ms >= n->runs->deadlocks->check_ms) {
        n->runs->deadlocks->check_ms = now_ms + CHECK_MS;
        check_waits(n, now_ms);
        read_edges(n);
        find_deadlocks(n);
    }
}

void runs_deadlocks_init(struct node *n)
{
    n->runs->deadlocks = scope_alloc(&n->scope, sizeof *n->runs->deadlocks, NULL);
    list_init(&n->runs->deadlocks->waits);
}
