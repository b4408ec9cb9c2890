/* Shows the pools: GET /v1/pools, the gauges and the problems. */
#include <inttypes.h>
#include <string.h>

#include "agent/runs/pools/uv_pools_internal.h"
#include "common/ids.h"

enum { TIME_CAP = 32 };

static const char *get_plural(uint64_t count)
{
    return count == 1 ? "" : "s";
}

/* route_scale_decide() does not know of the machines that drain or may be restarting. */
unsigned runs_count_machines_to_order(const struct node *n, const struct runs_pool *pool,
                                      const struct runs_pool_outcome *outcome)
{
    const unsigned ordered = runs_orders_count_machines(&pool->orders);
    const unsigned taken = outcome->machines + ordered +
                           runs_orders_count_restarting(&pool->orders, runs_pools_get_wall_ms());
    const unsigned room = pool->maximum > taken ? pool->maximum - taken : 0;

    if (runs_pools_is_late(n, pool)) {
        return 0;
    }
    return outcome->verdict.to_order < room ? outcome->verdict.to_order : room;
}

static void describe_waiting_runs(const struct runs_scaling *s, const struct route_scale_verdict *v,
                                  struct buf *out)
{
    if (v->runs == 0 || v->work >= s->work_len) {
        (void)buf_adds(out, "runs wait");
        return;
    }
    const char *job = s->work[v->work].job;
    (void)buf_addf(out, "%" PRIu64 " %s", v->runs, v->runs == 1 ? "run waits" : "runs wait");
    if (job[0] != '\0') {
        (void)buf_addf(out, ", %sof job '%s'", s->work_len > 1 && v->runs > 1 ? "mainly " : "",
                       job);
    }
}

static void describe_failure(unsigned failure, enum fitness fitness, uint64_t timeout_ms,
                             struct buf *out)
{
    if (failure == RUNS_ORDER_PROGRAM_FAILED) {
        (void)buf_adds(out, "the program has failed to order machines");
    } else if (failure == RUNS_ORDER_MACHINE_GONE) {
        (void)buf_adds(out, "a new machine has gone before it started an attempt");
    } else if (failure == RUNS_ORDER_MACHINE_UNFIT) {
        const char *reason = fitness <= FITNESS_CRASHING ? fitness_get_reason_name(fitness) : NULL;
        (void)buf_addf(out, "a new machine was unfit (%s)", reason != NULL ? reason : "unknown");
    } else {
        (void)buf_addf(out, "an ordered machine has not joined within %s",
                       STR_DURATION_TEXT(timeout_ms * 1000));
    }
}

/* Says why the pool's machines are not delivered, and when it is tried again. */
static void describe_late_order(const struct node *n, const struct runs_pool *pool, struct buf *out)
{
    const uint64_t timeout_ms = n->settings.cluster.order_timeout_ms;
    const uint64_t now_ms = runs_pools_get_wall_ms();
    const uint64_t end_ms = runs_orders_get_pause_end_ms(&pool->orders, timeout_ms);
    const struct runs_order *late = runs_orders_find_late(&pool->orders, now_ms, timeout_ms);

    if (late != NULL && late->has_failed) {
        (void)buf_addf(out, "the program has failed to order %u machine%s", late->machines,
                       get_plural(late->machines));
        return;
    }
    describe_failure(late != NULL ? RUNS_ORDER_NOT_JOINED : pool->orders.failure,
                     (enum fitness)pool->orders.fitness, timeout_ms, out);
    if (end_ms > now_ms) {
        (void)buf_addf(out, "; orders pause until %.19sZ", TIME_TEXT((int64_t)end_ms * 1000));
    }
}

/* A failure stays listed during the next try, so that a lasting fault is one problem. */
static bool is_failure_current(const struct runs_pool *pool)
{
    const struct runs_orders *o = &pool->orders;

    return o->failures != 0 &&
           (o->len != 0 || o->trials_len != 0 || pool->decision.unserved_ms != 0);
}

static const struct {
    const char *name;
    const char *text; /* follows the waiting runs, if the reason has any */
} reasons[] = {
    [ROUTE_SCALE_IDLE] = { "idle", "no work needs a machine" },
    [ROUTE_SCALE_RUNNING] = { "running", "its machines are enough for the work" },
    [ROUTE_SCALE_REPLACING] = { "replacing",
                                "the work of another pool's runner may cost less here" },
    [ROUTE_SCALE_WAITING] = { "waiting", "" },
    [ROUTE_SCALE_NEW_JOB] = { "new_job", "; a job that never ran at most doubles the pool" },
    [ROUTE_SCALE_TRIAL] = { "trial", "; one machine first, to measure the pool" },
    [ROUTE_SCALE_AT_MAXIMUM] = { "at_maximum", "; the maximum allows no more" },
    [ROUTE_SCALE_NO_MAXIMUM] = { "no_maximum", "; the pool grows only with a maximum" },
    [ROUTE_SCALE_LATE] = { "late", "" },
};

void runs_write_pool_reason(const struct node *n, const struct runs_scaling *scaling,
                            const struct runs_pool_outcome *of, struct json_w *w)
{
    const struct runs_pool *pool = runs_pools_find(n, str_of(of->name));
    const enum route_scale_reason reason = of->verdict.reason;
    AUTO_BUF struct buf why = BUF_INIT(1024);

    if (pool != NULL && runs_pools_is_late(n, pool)) {
        json_kv_cstr(w, "reason", reasons[ROUTE_SCALE_LATE].name);
        describe_late_order(n, pool, &why);
    } else if (of->is_kept) {
        json_kv_cstr(w, "reason", "partial");
        (void)buf_adds(&why, "as before, until all members have reported");
    } else {
        json_kv_cstr(w, "reason", reasons[reason].name);
        if (reason >= ROUTE_SCALE_WAITING) {
            describe_waiting_runs(scaling, &of->verdict, &why);
        }
        (void)buf_adds(&why, reasons[reason].text);
    }
    json_kv_str(w, "why", buf_str(&why));
}

static void write_machine(const struct row_capability *machine, struct json_w *w)
{
    if (machine == NULL) {
        json_kv_null(w, "machine");
        return;
    }
    json_kv_obj(w, "machine");
    json_kv_str(w, "class", machine->class_id);
    json_kv_str(w, "processor", machine->brand);
    json_kv_real(w, "cpus", machine->size.cpu_milli / 1000.0, 3);
    json_kv_u64(w, "memory_bytes", machine->size.memory_bytes);
    if (machine->price_milli != 0) {
        json_kv_real(w, "price", (double)machine->price_milli / 1000, 3);
    }
    json_w_end(w);
}

static void write_pool(const struct node *n, const struct runs_scaling *scaling,
                       const struct runs_pool_outcome *of, struct json_w *w)
{
    const struct runs_pool *pool = runs_pools_find(n, str_of(of->name));

    if (pool == NULL) {
        return;
    }
    json_w_obj(w);
    json_kv_cstr(w, "name", pool->name);
    json_kv_u64(w, "machines", of->machines);
    json_kv_u64(w, "wanted", of->verdict.wanted);
    json_kv_u64(w, "ordered", runs_orders_count_machines(&pool->orders));
    json_kv_u64(w, "maximum", pool->maximum);
    json_kv_u64(w, "to_order", runs_count_machines_to_order(n, pool, of));
    json_kv_u64(w, "surplus", pool->decision.surplus_len);
    runs_write_pool_reason(n, scaling, of, w);
    write_machine(pool->machine, w);
    json_w_end(w);
}

/* Writes one entry for each job, at the first of its work that fits nowhere. */
static void write_unfit_jobs(const struct runs_scaling *s, struct json_w *w)
{
    json_kv_arr(w, "unfit");
    for (size_t i = 0; i < s->work_len; i++) {
        uint64_t runs = 0;
        bool is_first = s->fits_nowhere[i];
        for (size_t k = 0; k < s->work_len && is_first; k++) {
            if (s->fits_nowhere[k] && strcmp(s->work[k].job, s->work[i].job) == 0) {
                is_first = k >= i;
                runs += s->work[k].scale.runs;
            }
        }
        if (is_first) {
            json_w_obj(w);
            json_kv_cstr_or_null(w, "job", s->work[i].job);
            json_kv_u64(w, "runs", runs);
            json_w_end(w);
        }
    }
    json_w_end(w);
}

void runs_write_pools_json(const struct node *n, const struct runs_scaling *scaling,
                           struct buf *out)
{
    struct str rest = scaling->partial;
    struct str name;
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_arr(&w, "pools");
    for (size_t i = 0; i < scaling->pools_len; i++) {
        write_pool(n, scaling, &scaling->pools[i], &w);
    }
    json_w_end(&w);
    write_unfit_jobs(scaling, &w);
    json_kv_u64(&w, "uncounted_runs", scaling->left_out);
    if (rest.n != 0) {
        json_kv_arr(&w, "partial");
        while (str_split(&rest, ',', &name)) {
            json_w_str(&w, name);
        }
        json_w_end(&w);
    }
    json_w_end(&w);
}

void runs_write_pool_metrics(const struct node *n, struct buf *out)
{
    static const char *const gauges[][2] = {
        { "agent_pool_machines", "Live machines of the pool." },
        { "agent_pool_wanted_machines", "Machines that the pool should have in all." },
        { "agent_pool_ordered_machines", "Machines that were ordered and have not joined." },
        { "agent_pool_maximum_machines", "The pool's maximum; 0: the pool is never grown." },
    };

    /* A node that starts has old rows, and an autoscaler would follow them. */
    if (n->pools->len == 0 || !fitness_is_active(n)) {
        return;
    }
    for (size_t g = 0; g < ARRAY_LEN(gauges); g++) {
        telemetry_prom_family(out, gauges[g][0], TELEMETRY_GAUGE, gauges[g][1]);
        for (size_t i = 0; i < n->pools->len; i++) {
            const struct runs_pool *pool = n->pools->v[i];
            const struct telemetry_label label = { "pool", str_of(pool->name) };
            const unsigned values[] = { pool->decision.machines, pool->decision.wanted,
                                        runs_orders_count_machines(&pool->orders), pool->maximum };
            telemetry_prom_u64(out, gauges[g][0], &label, 1, values[g]);
        }
    }
}

static void report_unserved_pool(const struct node *n, const struct runs_pool *pool,
                                 const struct problem_sink *sink)
{
    const uint64_t since_ms = pool->decision.unserved_ms;
    const struct problem problem = { PROBLEM_POOL_UNSERVED, .part = str_of(pool->name),
                                     .at_us = (int64_t)since_ms * 1000 };

    if (since_ms != 0 &&
        runs_pools_get_wall_ms() >= since_ms + n->settings.cluster.order_timeout_ms) {
        problem_report(sink, problem, "runs wait for machines of pool '%s', %s", pool->name,
                       pool->maximum != 0 ? "and nothing orders or starts them"
                                          : "which has no maximum and so does not grow");
    }
}

void runs_report_pool_problems(struct node *n, const struct problem_sink *sink)
{
    const struct runs_pools *all = n->pools;

    for (size_t i = 0; i < all->len; i++) {
        const struct str name = str_of(all->v[i]->name);
        AUTO_BUF struct buf why = BUF_INIT(256);
        if (runs_pools_is_late(n, all->v[i]) || is_failure_current(all->v[i])) {
            describe_late_order(n, all->v[i], &why);
            problem_report(sink, (struct problem){ PROBLEM_POOL_LATE, .part = name, .id = name },
                           "pool '%s' does not get its machines: %s", name.p, buf_cstr(&why));
        }
        report_unserved_pool(n, all->v[i], sink);
    }
    if (all->has_left_out) {
        problem_report(sink, (struct problem){ .code = PROBLEM_POOL_IGNORED },
                       "there are more than %d pools, and some are ignored", ROUTE_SCALE_POOLS_MAX);
    }
}

void runs_report_ignored_pool(struct node *n, const struct problem_sink *sink)
{
    const struct runs_pools *all = n->pools;

    if (all->ignored_node[0] != '\0' && !all->has_left_out) {
        problem_report(sink, (struct problem){ .code = PROBLEM_POOL_IGNORED },
                       "the pool of node '%s' is ignored: there can be %d pools, and a name has %s",
                       all->ignored_node, ROUTE_SCALE_POOLS_MAX, STR_NAME_RULE);
    }
}
