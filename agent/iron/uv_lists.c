/* Operations on many tasks: list, count and cancel all. All three use GET /v1/runs. */
#include <errno.h>

#include "agent/iron/uv_iron_internal.h"
#include "common/form.h"

enum { TASKS_PER_PAGE = 30, RUNS_PER_ASK = 500, ASKS_MAX = 40, TIME_MAX_S = INT32_MAX };

#define LIVE "queued,placed,preparing,running"

static const struct {
    const char *filter; /* name of the query parameter */
    const char *status; /* the task status that it selects */
    const char *states; /* the run states that such tasks can have */
} statuses[] = {
    { "queued", "queued", "queued,placed,preparing" },
    { "preparing", "queued", "placed,preparing" },
    { "running", "running", "running" },
    { "complete", "complete", "succeeded" },
    { "error", "error", "failed,lost" },
    { "cancelled", "cancelled", "cancelled," LIVE },
    { "timeout", "timeout", "timed_out" },
    { "killed", "killed", "lost" }, /* no task has this status */
};

/* ---- the list ---- */

struct listing {
    char filter[IRON_TARGET_MAX / 2]; /* query parameters for /v1/runs */
    unsigned statuses;                /* bit i selects statuses[i]; 0: any status */
    bool no_cluster;                  /* only tasks of the cluster "default" */
    bool partial;
};

static bool passes(struct iron_call *c)
{
    const struct listing *l = c->state;
    bool passed = l->statuses == 0;

    for (size_t i = 0; i < ARRAY_LEN(statuses); i++) {
        passed = passed || ((l->statuses & BIT(i)) != 0 &&
                            strcmp(iron_task_status(&c->run), statuses[i].status) == 0);
    }
    if (!passed || !str_starts(str_of(c->run.job), c->project.prefix) ||
        (l->no_cluster && strstr(c->run.labels, "\"cluster\":\"") != NULL)) {
        return false;
    }
    if (c->job == NULL || strcmp(c->job->name, c->run.job) != 0) {
        job_free(c->job);
        c->job = iron_job(c->node, str_of(c->run.job));
    }
    return iron_project_has(&c->project, c->run.job, c->job);
}

static void ask_page(struct iron_call *c, const char *after);

static void page_came(struct iron_call *c)
{
    struct listing *l = c->state;
    int rc = 0;

    if (!iron_agreed(c)) {
        return;
    }
    for (const struct json *v = json_first(iron_reply(c), "runs");
         rc == 0 && v != NULL && c->want != 0; v = v->next) {
        if (run_from_json(v, &c->run, NULL) == 0 && passes(c) && iron_page_takes(c)) {
            json_w_obj(&c->w);
            rc = iron_task_write(&c->w, &c->project, &c->run, c->job);
            json_w_end(&c->w);
        }
    }
    const char *next = c->want != 0 ? json_text(iron_reply(c), "next") : "";
    l->partial = l->partial || json_first(iron_reply(c), "partial") != NULL;
    if (!iron_ok(c, rc, NULL)) {
        return;
    }
    if (next[0] != '\0' && ++c->done < ASKS_MAX) {
        ask_page(c, next);
        return;
    }
    json_w_end(&c->w);
    if (next[0] != '\0') {
        json_kv_cstr(&c->w, "msg",
                     "older tasks were not searched: filter with code_name or to_time");
    } else if (l->partial) {
        json_kv_cstr(&c->w, "msg", "tasks may be missing: not every node has answered");
    }
    iron_send(c);
}

/* Requests a page of runs. The first request asks for just enough runs, because usually all of them
 * pass the filter. */
static void ask_page(struct iron_call *c, const char *after)
{
    const struct listing *l = c->state;
    const uint64_t enough = c->skip + c->want;

    iron_ask(c, IRON_AS_READER, "GET", page_came, "/v1/runs?limit=%u&after=%s%s",
             c->done == 0 && enough < RUNS_PER_ASK ? (unsigned)enough : RUNS_PER_ASK, after,
             l->filter);
}

/* If the query has `key`, in seconds since 1970, adds plus_s and appends the result to out as
 * &name=TIME. */
static int filter_time(const struct json *query, const char *key, const char *name, uint64_t plus_s,
                       struct buf *out, struct err *e)
{
    uint64_t seconds = 0;
    const int rc = iron_read_count(query, key, (uint64_t)TIME_MAX_S * 4, &seconds, e);

    if (seconds != 0) {
        (void)buf_addf(out, "&%s=%s", name, TIME_TEXT((int64_t)(seconds + plus_s) * 1000000));
    }
    return rc;
}

static void filter_label(const struct json *query, const char *key, struct buf *out)
{
    if (json_text(query, key)[0] != '\0') {
        (void)buf_addf(out, "&label=%s%%3D", key);
        form_encode(out, str_of(json_text(query, key)));
    }
}

static int filter_read(struct iron_call *c, struct listing *l, struct err *e)
{
    AUTO_BUF struct buf out = BUF_INIT(sizeof l->filter - 1);
    const struct json *query = json_root(c->body);
    const struct str code = str_of(json_text(query, "code_name"));
    char job[RUN_JOB_CAP] = "";
    int rc = code.n != 0 ? iron_job_name(&c->project, code, job, e) : 0;

    for (size_t i = 0; i < ARRAY_LEN(statuses); i++) {
        const char *value = json_text(query, statuses[i].filter);
        if (value[0] != '\0' && strcmp(value, "0") != 0) {
            (void)buf_addf(&out, "%s%s", l->statuses == 0 ? "&state=" : ",", statuses[i].states);
            l->statuses |= (unsigned)BIT(i);
        }
    }
    if (job[0] != '\0') {
        (void)buf_addf(&out, "&job=%s", job);
    } else if (c->project.prefix[0] != '\0') {
        (void)buf_addf(&out, "&job=%s*", c->project.prefix);
    }
    filter_label(query, "label", &out);
    l->no_cluster = strcmp(json_text(query, "cluster"), "default") == 0;
    if (!l->no_cluster) {
        filter_label(query, "cluster", &out);
    }
    rc = rc != 0 ? rc : filter_time(query, "from_time", "since", 0, &out, e);
    rc = rc != 0 ? rc : filter_time(query, "to_time", "until", 1, &out, e);
    (void)str_copy(l->filter, sizeof l->filter, buf_str(&out));
    return rc == 0 && buf_error(&out) != 0 ? -ENOMEM : rc;
}

void iron_task_list(struct iron_call *c)
{
    struct err e = { 0 };

    c->state = scope_alloc(scope_of(c), sizeof(struct listing), NULL);
    if (iron_query_parse(c, "page per_page code_name label cluster from_time to_time queued "
                            "preparing running complete error cancelled timeout killed") &&
        iron_page(c, TASKS_PER_PAGE) && iron_ok(c, filter_read(c, c->state, &e), &e)) {
        iron_begin(c, "tasks");
        ask_page(c, "");
    }
}

/* ---- counts ---- */

static void counts_came(struct iron_call *c)
{
    const struct json *n = json_get(iron_reply(c), "counts");

    if (iron_agreed(c)) {
        iron_begin(c, NULL);
        json_kv_u64(&c->w, "queued",
                    json_count(n, "queued") + json_count(n, "placed") + json_count(n, "preparing"));
        json_kv_u64(&c->w, "preparing", 0);
        json_kv_u64(&c->w, "running", json_count(n, "running"));
        json_kv_u64(&c->w, "complete", json_count(n, "succeeded"));
        json_kv_u64(&c->w, "error", json_count(n, "failed") + json_count(n, "lost"));
        json_kv_u64(&c->w, "cancelled", json_count(n, "cancelled"));
        json_kv_u64(&c->w, "timeout", json_count(n, "timed_out"));
        json_kv_u64(&c->w, "killed", 0);
        iron_send(c);
    }
}

/* Appends a date filter, given as seconds since 1970 or as a date or time that /v1 accepts. */
static void filter_date(const struct json *query, const char *key, const char *name,
                        struct buf *out)
{
    if (filter_time(query, key, name, 0, out, NULL) != 0) {
        (void)buf_addf(out, "&%s=", name);
        form_encode(out, str_of(json_text(query, key)));
    }
}

void iron_code_stats(struct iron_call *c)
{
    AUTO_BUF struct buf filter = BUF_INIT(IRON_TARGET_MAX / 2);

    if (iron_query_parse(c, "start_date end_date")) {
        filter_date(json_root(c->body), "start_date", "since", &filter);
        filter_date(json_root(c->body), "end_date", "until", &filter);
        iron_ask(c, IRON_AS_READER, "GET", counts_came, "/v1/runs?job=%s&counts=1&limit=1%s",
                 c->job->name, filter.len != 0 ? buf_cstr(&filter) : "&since=24h");
    }
}

/* ---- cancel all ---- */

/* Did a live node fail to contribute to this response from /v1? Nodes listed as "missing" do not
 * count, because their runs are cancelled at their replicas. */
static bool lacks_live_node(const struct json *list)
{
    const struct json *partial = json_get(list, "partial");
    const struct json *missing = json_get(list, "missing");

    return partial != NULL && partial->count > (missing != NULL ? missing->count : 0);
}

static void on_all_cancelled(struct iron_call *c)
{
    if (!iron_agreed(c)) {
        return;
    }
    if (lacks_live_node(iron_reply(c))) {
        iron_say(c, 503, "not every node has answered: some tasks may not be cancelled");
    } else {
        iron_say(c, 200, "Cancelled");
    }
}

void iron_code_cancel_all(struct iron_call *c)
{
    iron_ask(c, IRON_AS_CALLER, "POST", on_all_cancelled, "/v1/jobs/%s/cancel", c->job->name);
}
