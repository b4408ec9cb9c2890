/*
 * Limits in a cluster with members of release 0.3.0, which have no leases. The usage in their rows
 * is counted here, this node publishes its own usage in the row "places", and their requests are
 * served without keeping state. So a limit can be exceeded until the last of them is upgraded.
 */
#include <stdio.h>
#include <string.h>

#include "agent/runs/leases/uv_limits.h"
#include "common/rendezvous.h"

#define ROW_PLACES "places"

enum { ROW_JOBS_MAX = 32, ROW_BYTES = 800, JOB_ID_CAP = 9, RATE_AGAIN_MS = 100 };

static bool is_old(const struct member *m)
{
    return m->alive && !m->hidden && m->level < PROTOCOL_0_4;
}

static bool has_old_members(const struct node *n)
{
    return !runs_level_reached(n, PROTOCOL_0_4);
}

static const char *id_text(uint32_t id, char dst[JOB_ID_CAP])
{
    (void)snprintf(dst, JOB_ID_CAP, "%08x", id);
    return dst;
}

/* ---- what members of release 0.3.0 use of the limits ---- */

/* Reports what a member of release 0.3.0 uses of a limit to the lease core, as if it were one
 * attempt. Every newer member derives the same id for it, so that the coordinator counts the amount
 * once. */
static void observe(struct lease *l, const struct member *m, const struct lease_job *job,
                    struct lease_amount amount)
{
    const uint64_t name = rendezvous_key(str_of(job->name));
    struct lease_use use = { .id.attempt = m->id | 1, .job = job, .key = "", .amount = amount };

    memcpy(use.id.run.b + sizeof name, &name, sizeof name);
    if (amount.runs != 0 && amount.runs <= RUNS_MAX) {
        runs_lease_asked(lease_observe(l, &use, false));
        /* Date its start so far back that it counts against no rate limit. */
        runs_lease_asked(lease_started(l, &use, LEASE_LONG_AGO_MS));
    }
}

static void observe_member(struct node *n, struct lease *l, const struct member *m)
{
    AUTO_JSON struct json_doc *places = NULL;
    struct table_row_view row;
    struct job_job_counts here;
    struct lease_job job;
    struct quota use;
    char id[JOB_ID_CAP];

    if (table_get(table_core(n->table), TABLE_RUNS, str_of(m->name), STR(ROW_PLACES), &row)) {
        (void)json_parse(row.value.p, row.value.n, NULL, &places, NULL);
    }
    for (const void *pos = NULL; job_core_each(queue_of(n), &pos, &here);) {
        uint64_t active = 0;
        if (runs_limits_of(n, here.job, NULL, &job) == 0) {
            continue;
        }
        if (job.quota_prefix[0] != '\0' &&
            table_get(table_core(n->table), TABLE_QUOTA_USE, str_of(m->name),
                      str_of(job.quota_prefix), &row) &&
            quota_row_parse(row.value, 0, &use) == 0) {
            struct lease_job quota = { .quota = job.quota };
            (void)snprintf(quota.name, sizeof quota.name, "/%.62s", job.quota_prefix);
            memcpy(quota.quota_prefix, job.quota_prefix, sizeof quota.quota_prefix);
            observe(l, m, &quota,
                    (struct lease_amount){ use.active.runs, use.active.memory_bytes,
                                           use.active.disk_bytes });
        }
        (void)id_text(cluster_id_of(str_of(here.job)), id);
        if (places != NULL &&
            json_uint(json_at(json_get(json_root(places), id), 0), RUNS_MAX, &active)) {
            observe(l, m, &job, (struct lease_amount){ .runs = active });
        }
    }
}

void runs_limits_old_observe(struct node *n, struct lease *l)
{
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (is_old(m)) {
            observe_member(n, l, m);
        }
    }
}

/* ---- this node's usage ---- */

/* Writes the active runs of jobs with a concurrency as {"<job id>": [runs, 0], ...}. If `job` is
 * given, it writes only that job's runs, with this node's id as the key. */
static void places_write(struct node *n, const struct str *job, struct buf *out)
{
    struct job_job_counts here;
    struct lease_job spec;
    struct json_w w;
    char id[JOB_ID_CAP];
    size_t len = 0;

    json_w_begin(&w, out);
    for (const void *pos = NULL; len < ROW_JOBS_MAX && job_core_each(queue_of(n), &pos, &here);) {
        if (here.active == 0 || runs_limits_of(n, here.job, NULL, &spec) == 0 ||
            spec.limits[LEASE_PER_JOB].concurrency == 0) {
            continue;
        }
        (void)id_text(cluster_id_of(str_of(here.job)), id);
        if (job == NULL || str_eqs(*job, id)) {
            json_kv_arr(&w, job == NULL ? id : id_text(n->id32, id));
            json_w_u64(&w, here.active);
            json_w_u64(&w, 0);
            json_w_end(&w);
            len++;
        }
    }
    json_w_end(&w);
}

void runs_limits_old_tick(struct node *n)
{
    AUTO_BUF struct buf out = BUF_INIT(ROW_BYTES);

    if (has_old_members(n)) {
        places_write(n, NULL, &out);
        cluster_write(n, TABLE_RUNS, STR(ROW_PLACES), buf_str(&out));
    }
}

/* ---- requests from members of release 0.3.0 ---- */

static const struct json *question(struct query *q, struct str body, struct json_doc **doc)
{
    if (json_parse(body.p, body.n, NULL, doc, NULL) != 0 || json_root(*doc)->type != JSON_OBJECT ||
        json_root(*doc)->child == NULL) {
        query_refuse(q, ANSWER_BAD_JSON, "an object with members is wanted");
        return NULL;
    }
    return json_root(*doc);
}

void runs_asked_for_places(struct node *n, struct query *q, struct str from, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct json *ask = question(q, body, &doc);

    if (ask != NULL) {
        places_write(n, &ask->child->key, &q->text);
        query_text(q);
    }
}

/* Tells a member of release 0.3.0 how many attempts it may start under a rate limit. The member
 * sends its starts of the last period, as pairs of "ms ago" and a count. */
void runs_asked_for_starts(struct node *n, struct query *q, struct str from, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct json *ask = question(q, body, &doc);
    struct lease_job job;

    if (ask == NULL) {
        return;
    }
    (void)runs_limits_of(n, json_text(ask, "job"), NULL, &job);
    const struct lease_limit *rate =
        &job.limits[json_text(ask, "key")[0] != '\0' ? LEASE_PER_KEY : LEASE_PER_JOB];
    uint64_t used = json_count(ask, "open");
    for (const struct json *v = json_first(ask, "started"); v != NULL && v->next != NULL;
         v = v->next->next) {
        uint64_t ago_ms = 0;
        uint64_t starts = 0;
        if (json_uint(v, rate->period_ms, &ago_ms) && json_uint(v->next, UINT32_MAX, &starts)) {
            used += starts;
        }
    }
    const uint64_t left = used < rate->starts ? rate->starts - used : 0;
    const uint64_t want = json_count(ask, "want");
    (void)buf_addf(&q->text, "{\"granted\":%u,\"next_ms\":%d}",
                   (unsigned)(want < left ? want : left), left == 0 ? RATE_AGAIN_MS : 0);
    query_text(q);
}

static struct job_amount amount_of(const struct json *v)
{
    return (struct job_amount){ json_count(v, "runs"), json_count(v, "memory_bytes"),
                                json_count(v, "disk_bytes") };
}

/* Tells a member of release 0.3.0 whether a quota allows the amount that it wants. Its usage row in
 * the shared table may be older or newer than its request, so the amount has to fit on top of both:
 * what the request says it holds, and what the rows say is used. */
void runs_asked_for_quota(struct node *n, struct query *q, struct str from, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct json *ask = question(q, body, &doc);
    struct quota most;

    if (ask == NULL) {
        return;
    }
    const char *prefix = json_text(ask, "prefix");
    const struct job_amount want = amount_of(json_get(ask, "want"));
    const bool allowed =
        want.runs != 0 && runs_quota_of(n, prefix, &most) != NULL &&
        job_amount_fits(job_amount_plus(amount_of(json_get(ask, "held")), want), most.active) &&
        job_amount_fits(job_amount_plus(runs_quota_used(n, prefix).active, want), most.active);
    (void)buf_addf(&q->text, "{\"allowed\":%s}", allowed ? "true" : "false");
    query_text(q);
}
