/*
 * POST /v1/peer/work: an owner describes its runs to the pools' coordinator. The owner has the
 * documents, so it works out where the runs fit and how long they take.
 *
 *   request   {"pools": [NAME], "machines": [[NAME, POOL]]}
 *   response  {"waiting": [KIND], "running": [KIND],
 *              "active": [[MACHINE, RUNS, CPU_MILLI, MEMORY_BYTES, LEFT_US]], "left_out": RUNS}
 *   KIND      {"job", "runs", "cores_milli", "memory_bytes", "disk_bytes", "disk_time_milli",
 *              "devices": [[HASH, COUNT]], "prefers", "measured", "times", "on": [[MACHINE, RUNS]]}
 *
 * "times" is for the pools and then the machines, as pairs of a count and a time that is repeated
 * so often; null means that the runs do not fit. "measured" and MACHINE are indexes. "runs" wait,
 * and those in "on" are active. "running" has the kinds of which no run waits. A COUNT of null is
 * all devices of the kind. Release 0.6.0 neither sends nor reads "running", "on", disks or devices.
 */
#include <errno.h>
#include <string.h>

#include "agent/jobs/job_demand.h"
#include "agent/routing/failures.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/runs/pools/uv_pools_internal.h"
#include "common/mem.h"

/* This node's runs on one machine. */
struct active {
    uint64_t runs, cpu_milli, memory_bytes, left_us;
};

struct report {
    struct query *query;
    struct json_doc *request;
    size_t pools_len, len; /* len includes the machines */
    struct job_demand_kinds kinds;
    struct run *samples;                    /* one run of each kind */
    struct doc *docs[JOB_DEMAND_KINDS_MAX]; /* NULL: not readable */
    size_t next;                            /* the kind whose document is read next */
    /* For each pool and machine. The candidates point into the node, and last for one event. */
    struct route_candidate *candidates;
    const struct runs_pool *pools[ROUTE_SCALE_POOLS_MAX];
    struct active *active;
    unsigned *on[JOB_DEMAND_KINDS_MAX]; /* active runs of the kind, as `active`; NULL: none */
};

void runs_write_work_request(const struct node *n, const struct runs_census *census,
                             struct buf *out)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_arr(&w, "pools");
    for (size_t i = 0; i < n->pools->len; i++) {
        json_w_cstr(&w, n->pools->v[i]->name);
    }
    json_w_end(&w);
    json_kv_arr(&w, "machines");
    for (size_t i = 0; i < census->len; i++) {
        if (census->v[i].takes_runs) {
            json_w_arr(&w);
            json_w_cstr(&w, census->v[i].name);
            json_w_cstr(&w, census->v[i].pool);
            json_w_end(&w);
        }
    }
    json_w_end(&w);
    json_w_end(&w);
}

/* ---- the pools and machines that were asked about ---- */

static struct str get_text(const struct json *v)
{
    struct str text = STR("");

    (void)json_str(v, &text);
    return text;
}

/* Every time and fit that is asked of a pool is asked of this candidate. */
static struct route_candidate describe_pool(const struct runs_pool *pool)
{
    return pool != NULL && pool->machine != NULL ? runs_describe_saved_machine("", pool->machine)
                                                 : (struct route_candidate){ .node = STR("") };
}

/* A machine that this node does not know yet is taken to be like its pool's. */
struct route_candidate runs_describe_live_machine(struct node *n, struct str name, struct str pool)
{
    struct route_candidate machine = describe_pool(runs_pools_find(n, pool));
    struct facts_class class_of;
    struct runs_peer peer;

    if (base_is_self(n, name)) {
        machine = capacity_candidate(executor_capacity(n));
        machine.draining = false;
    } else if (runs_core_get_peer_state(n->runs->core, name, &peer) && peer.facts_len != 0) {
        machine = (struct route_candidate){ .memory_bytes = peer.size.memory_bytes,
                                            .cpu_milli = peer.size.cpu_milli,
                                            .slots = peer.size.slots,
                                            .sharing = peer.cpu.sharing,
                                            .facts = peer.facts,
                                            .facts_len = peer.facts_len };
        facts_read_machine_class(peer.facts, peer.facts_len, &class_of);
        facts_copy_class_to_candidate(&class_of, &machine);
        machine.leaves_when_idle = class_of.leaves_when_idle;
    }
    machine.node = name;
    return machine;
}

static void describe_candidates(struct report *r)
{
    struct node *n = r->query->node;
    const struct json *root = json_root(r->request);
    size_t i = 0;

    for (const struct json *v = json_first(root, "pools"); v != NULL; v = v->next, i++) {
        r->pools[i] = runs_pools_find(n, get_text(v));
        r->candidates[i] = describe_pool(r->pools[i]);
    }
    for (const struct json *v = json_first(root, "machines"); v != NULL; v = v->next, i++) {
        r->candidates[i] =
            runs_describe_live_machine(n, get_text(json_at(v, 0)), get_text(json_at(v, 1)));
    }
}

static void predict_times(const struct node *n, const struct run *run, unsigned absent,
                          struct route_candidate *candidates, size_t len)
{
    char name[ROUTE_JOB_CAP];
    const struct route_query query = { .job = learn_name(run, true, name),
                                       .variant = learn_variant(run),
                                       .size_bytes = learn_size_bytes(run),
                                       .absent = absent };

    for (size_t i = 0; i < len; i++) {
        candidates[i].learned = (struct route_learned){ .mean_us = 0 };
    }
    route_learn_predict(learn_model(n), &query, candidates, len);
    for (size_t i = 0; i < len; i++) {
        if (candidates[i].learned.runs <= 0) {
            candidates[i].learned.mean_us = 0; /* it is only the model's prior */
        }
    }
}

/* ---- kinds of runs ---- */

/* A pool has no node's name, so its failures are those of its class. */
static uint64_t get_time_us(const struct report *r, size_t i, const struct route_request *request)
{
    const struct route_candidate *c = &r->candidates[i];
    const bool is_pool = i < r->pools_len;
    const bool fails = c->fails == ROUTE_FAILS_ALL ||
                       (is_pool && c->fails == ROUTE_FAILS_SOME && c->learned.class_runs <= 0);
    const bool fits = is_pool ? r->pools[i] != NULL && runs_pools_could_take(r->pools[i], request)
                              : route_could_take(request, c);

    return fits && !fails ? c->learned.mean_us : ROUTE_SCALE_UNFIT;
}

static void write_times(const struct report *r, const struct route_request *request,
                        struct json_w *w)
{
    uint64_t time_us = r->len != 0 ? get_time_us(r, 0, request) : 0;

    json_kv_arr(w, "times");
    for (size_t from = 0, to = 1; from < r->len; to++) {
        const uint64_t next_us = to < r->len ? get_time_us(r, to, request) : 0;
        if (to < r->len && next_us == time_us) {
            continue;
        }
        json_w_u64(w, to - from);
        if (time_us == ROUTE_SCALE_UNFIT) {
            json_w_null(w);
        } else {
            json_w_u64(w, time_us);
        }
        from = to;
        time_us = next_us;
    }
    json_w_end(w);
}

static uint64_t get_min(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* A job under a quota returns its permits when it finds no room, so they say too little. */
static uint64_t count_quota_room(const struct node *n, const struct run *run)
{
    const struct job_amount most = runs_quota_get_limits(n, run->job);
    const struct job_amount used = runs_get_quota_usage(n, run->job).active;
    const struct job_amount each = job_amount_of(run);
    const uint64_t amounts[][3] = { { most.runs, used.runs, 1 },
                                    { most.memory_bytes, used.memory_bytes, each.memory_bytes },
                                    { most.disk_bytes, used.disk_bytes, each.disk_bytes } };
    uint64_t room = UINT64_MAX;

    for (size_t i = 0; i < ARRAY_LEN(amounts); i++) {
        const uint64_t *a = amounts[i];
        room = a[2] != 0 ? get_min(room, (a[0] - get_min(a[0], a[1])) / a[2]) : room;
    }
    return room != 0 ? room : 1;
}

/* Counts the runs that their job's limits let start within the horizon: each run that may start now
 * makes way for another when it ends. */
static uint64_t count_startable_runs(const struct report *r, const struct run *run,
                                     const struct job_demand_kind *kind)
{
    const struct node *n = r->query->node;
    const uint64_t horizon_ms = n->settings.cluster.scale_horizon_ms;
    uint64_t longest_us = 0;
    struct lease_job job;

    if (runs_get_job_limits(n, run->job, run, &job) == 0) {
        return kind->runs;
    }
    uint64_t runs = kind->runs + kind->held_back;
    uint64_t at_once =
        job.quota_prefix[0] != '\0' ? get_min(runs, count_quota_room(n, run)) : kind->runs;
    for (const struct lease_limit *l = job.limits; l < job.limits + LEASE_SCOPES; l++) {
        at_once = l->concurrency != 0 ? get_min(at_once, l->concurrency) : at_once;
        if (l->starts != 0 && l->period_ms != 0) {
            runs = get_min(runs, at_once + l->starts * horizon_ms / l->period_ms);
        }
    }
    for (size_t i = 0; i < r->len; i++) {
        const uint64_t time_us = r->candidates[i].learned.mean_us;
        longest_us = time_us > longest_us ? time_us : longest_us;
    }
    return get_min(runs,
                   at_once * (longest_us != 0 ? (horizon_ms * 1000 - 1) / longest_us + 1 : 1));
}

static void write_amount(const struct route_amount *a, struct json_w *w)
{
    json_kv_u64(w, "cores_milli", a->cpu_milli);
    json_kv_u64(w, "memory_bytes", a->memory_bytes);
    json_kv_u64(w, "disk_bytes", a->disk_bytes);
    json_kv_u64(w, "disk_time_milli", a->disk_time_milli);
    json_kv_arr(w, "devices");
    for (const struct route_devices *d = a->devices; d < a->devices + a->kinds_len; d++) {
        json_w_arr(w);
        json_w_u64(w, d->kind);
        if (d->count == ROUTE_DEVICES_ALL) {
            json_w_null(w);
        } else {
            json_w_u64(w, d->count);
        }
        json_w_end(w);
    }
    json_w_end(w);
}

static void write_machines_of_kind(const struct report *r, const unsigned *on, struct json_w *w)
{
    json_kv_arr(w, "on");
    for (size_t i = r->pools_len; on != NULL && i < r->len; i++) {
        if (on[i] != 0) {
            json_w_arr(w);
            json_w_u64(w, i - r->pools_len);
            json_w_u64(w, on[i]);
            json_w_end(w);
        }
    }
    json_w_end(w);
}

static void write_kind(struct report *r, size_t index, struct json_w *w)
{
    struct node *n = r->query->node;
    const struct job_demand_kind *kind = &r->kinds.v[index];
    struct run *run = &r->samples[index];
    struct str texts[CAPACITY_TEXTS_MAX];
    struct route_request request;
    char name[ROUTE_JOB_CAP];
    char part[ROUTE_JOB_CAP];
    const struct route_failures_query failures = { .job = learn_name(run, false, name),
                                                   .variant = learn_variant(run),
                                                   .now_us = sys_wall_us() };

    if (kind->runs != 0) {
        (void)learn_size_again(n, run, r->docs[index]->job); /* as its placement will */
    }
    runs_make_route_request(n, run, r->docs[index]->job, texts, &request);
    if (learn_should_wait_for_disk(learn_model(n), run, &request)) {
        route_reserve_learned_disk(&request, r->candidates, r->len);
    }
    request.turn.disk_milli =
        route_learn_disk_milli(learn_model(n), learn_name(run, true, part), failures.variant);
    const struct route_amount each = route_measure_run(&request);
    route_failures_mark(learn_model(n), &failures, r->candidates, r->len);
    predict_times(n, run, request.absent, r->candidates, r->len);
    json_w_obj(w);
    json_kv_cstr(w, "job", run->job);
    json_kv_u64(w, "runs", kind->runs != 0 ? count_startable_runs(r, run, kind) : 0);
    write_amount(&each, w);
    json_kv_bool(w, "prefers", request.prefer_len != 0);
    json_kv_bool(w, "names_pools", runs_does_ask_for_pool(&request));
    json_kv_arr(w, "measured");
    for (size_t i = 0; i < r->pools_len; i++) {
        if (r->candidates[i].learned.kind.runs > 0) {
            json_w_u64(w, i);
        }
    }
    json_w_end(w);
    write_times(r, &request, w);
    write_machines_of_kind(r, r->on[index], w);
    json_w_end(w);
}

/* ---- active runs ---- */

/* Returns at most the horizon, or one long run would make its whole machine look taken. The profile
 * says nothing about a run that is far overdue, such as a parent whose child has no machine. */
static uint64_t estimate_left_us(const struct node *n, uint64_t mean_us, uint64_t age_us)
{
    enum { OVERDUE_FACTOR = 8, OVERDUE_MIN_US = 10 * 1000 * 1000 };
    const uint64_t horizon_us = n->settings.cluster.scale_horizon_ms * 1000;

    if (mean_us == 0 || age_us > OVERDUE_MIN_US + OVERDUE_FACTOR * mean_us) {
        return horizon_us;
    }
    return get_min(route_estimate_left_us(mean_us, age_us), horizon_us);
}

static void count_active_kind(struct report *r, const struct run *run, size_t machine)
{
    const size_t k = job_demand_index_kind(&r->kinds, run);

    if (k == JOB_DEMAND_KINDS_MAX) {
        return;
    }
    if (r->on[k] == NULL) {
        r->on[k] = scope_alloc(scope_of(r), r->len * sizeof *r->on[k], NULL);
    }
    if (r->kinds.v[k].runs == 0) {
        r->kinds.v[k].sample = run->id;
    }
    r->on[k][machine]++;
}

static void count_active_run(struct report *r, const struct run *run)
{
    struct node *n = r->query->node;
    const int64_t age_us = run->started_us != 0 ? sys_wall_us() - run->started_us : 0;
    size_t i = r->pools_len;

    while (i < r->len && !str_eqs(r->candidates[i].node, run->node)) {
        i++;
    }
    if (i == r->len) {
        return;
    }
    predict_times(n, run, 0, &r->candidates[i], 1);
    const uint64_t mean_us = r->candidates[i].learned.mean_us;
    count_active_kind(r, run, i);
    r->active[i].runs++;
    r->active[i].cpu_milli += capacity_cores_of(&run->limits);
    r->active[i].memory_bytes += capacity_reserve_of(&run->limits);
    r->active[i].left_us += estimate_left_us(n, mean_us, age_us > 0 ? (uint64_t)age_us : 0);
}

static void gather_active_runs(struct report *r)
{
    AUTO_MEM struct run *run = mem_zalloc(sizeof *run);
    struct node *n = r->query->node;
    struct executor_attempt here;
    const void *pos = NULL;

    while (executor_each_attempt(n, &pos, &here)) {
        if (job_core_run(get_run_queue(n), here.run->id, run) && run->state != RUN_QUEUED) {
            count_active_run(r, run);
        }
    }
    LIST_EACH (l, &n->runs->remotes.list) {
        const struct runs_remote *remote = LIST_ITEM(l, struct runs_remote, link);
        if (remote->state == REMOTE_TAKEN && job_core_run(get_run_queue(n), remote->id, run)) {
            count_active_run(r, run);
        }
    }
}

static void write_active_runs(const struct report *r, struct json_w *w)
{
    json_kv_arr(w, "active");
    for (size_t i = r->pools_len; i < r->len; i++) {
        const struct active *a = &r->active[i];
        const uint64_t items[] = { i - r->pools_len, a->runs, a->cpu_milli, a->memory_bytes,
                                   a->left_us };
        if (a->runs != 0) {
            json_w_arr(w);
            for (size_t k = 0; k < ARRAY_LEN(items); k++) {
                json_w_u64(w, items[k]);
            }
            json_w_end(w);
        }
    }
    json_w_end(w);
}

/* Lists the machines that have started an attempt of this owner since its previous report. */
static void write_working_machines(const struct report *r, struct json_w *w)
{
    json_kv_arr(w, "worked");
    for (size_t i = r->pools_len; i < r->len; i++) {
        if (member_take_attempt_note(r->query->node, r->candidates[i].node)) {
            json_w_u64(w, i - r->pools_len);
        }
    }
    json_w_end(w);
}

/* ---- the request ---- */

static void send_report(struct report *r)
{
    struct json_w w;

    describe_candidates(r);
    json_w_begin(&w, &r->query->text);
    json_kv_arr(&w, "waiting");
    for (size_t i = 0; i < r->kinds.len; i++) {
        if (r->docs[i] == NULL) {
            r->kinds.left_out += r->kinds.v[i].runs;
        } else if (r->kinds.v[i].runs != 0) {
            write_kind(r, i, &w);
        }
    }
    json_w_end(&w);
    json_kv_arr(&w, "running");
    for (size_t i = 0; i < r->kinds.len; i++) {
        if (r->docs[i] != NULL && r->kinds.v[i].runs == 0) {
            write_kind(r, i, &w);
        }
    }
    json_w_end(&w);
    write_active_runs(r, &w);
    write_working_machines(r, &w);
    json_kv_u64(&w, "left_out", r->kinds.left_out);
    json_w_end(&w);
    query_text(r->query);
}

static void read_documents(struct report *r);

static void on_document_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct report *r = arg;
    struct job *copy = status == 0 && spec != NULL ? job_dup(spec) : NULL;

    r->docs[r->next++] = copy != NULL ? doc_new(copy) : NULL;
    read_documents(r);
}

static void read_documents(struct report *r)
{
    struct node *n = r->query->node;

    for (; r->next < r->kinds.len; r->next++) {
        const struct job_demand_kind *kind = &r->kinds.v[r->next];
        if ((kind->runs != 0 || r->on[r->next] != NULL) &&
            (r->docs[r->next] = runs_get_cached_document(n, kind->sample)) == NULL) {
            job_store_get_run(n->store, scope_of(r), kind->sample, on_document_read, r);
            return;
        }
    }
    send_report(r);
}

static void gather_kinds(struct node *n, struct report *r)
{
    AUTO_MEM struct job_demand *demand = mem_zalloc(sizeof *demand);

    demand->kinds = &r->kinds;
    job_core_demand(get_run_queue(n), demand);
    runs_add_placement_demand(n, demand);
    runs_add_batch_resource_demand(n, demand);
    describe_candidates(r);
    gather_active_runs(r);
    r->samples = scope_alloc(scope_of(r), (r->kinds.len + 1) * sizeof *r->samples, NULL);
    for (size_t i = 0; i < r->kinds.len; i++) {
        if (!job_core_run(get_run_queue(n), r->kinds.v[i].sample, &r->samples[i])) {
            r->kinds.v[i].runs = 0; /* it was cancelled during its placement */
            r->on[i] = NULL;
        }
    }
}

static void free_report(void *arg)
{
    struct report *r = arg;

    json_free(r->request);
    for (size_t i = 0; i < r->kinds.len; i++) {
        doc_unref(r->docs[i]);
    }
}

static size_t count_items(const struct json *root, const char *key)
{
    size_t len = 0;

    for (const struct json *v = json_first(root, key); v != NULL; v = v->next) {
        len++;
    }
    return len;
}

void runs_serve_work_report(struct node *n, struct query *q, struct str from, struct str body)
{
    struct report *r = scope_alloc(scope_of(q), sizeof *r, free_report);

    if (fitness_get_own_state(n) == FITNESS_CATCHING_UP) {
        query_refuse(q, ANSWER_STARTING, "this node is catching up");
        return;
    }
    if (json_parse(body.p, body.n, NULL, &r->request, NULL) != 0 ||
        (r->pools_len = count_items(json_root(r->request), "pools")) > ROUTE_SCALE_POOLS_MAX) {
        query_refuse(q, ANSWER_BAD_JSON, "the request is no list of pools and machines");
        return;
    }
    r->query = q;
    r->len = r->pools_len + count_items(json_root(r->request), "machines");
    r->candidates = scope_alloc(scope_of(q), (r->len + 1) * sizeof *r->candidates, NULL);
    r->active = scope_alloc(scope_of(q), (r->len + 1) * sizeof *r->active, NULL);
    gather_kinds(n, r);
    read_documents(r);
}
