/*
 * One decision of the pools' coordinator, a "round":
 *
 *   census -> every owner reports its runs (uv_work.c) -> route_scale_decide() -> rows, responses
 *
 * Rounds never overlap, and only a census settles orders. So a machine is either in the round's
 * census or in its orders.
 */
#include <string.h>

#include "agent/cluster/uv_ask.h"
#include "agent/cluster/uv_roster.h"
#include "agent/runs/pools/uv_pools_internal.h"
#include "common/mem.h"

enum {
    REPORT_MS = 2000,
    FAILOVER_MS = 30 * 1000, /* by then, other owners have the runs of a missing owner */
    SEARCH_MS = 15 * 1000,   /* by then, a node that starts has met the runners */
    WORK_MAX = 4096,
    REPORT_NODES_MAX = 1024 * 1024,
};

struct runs_round {
    struct node *node;
    struct runs_census *census;
    struct buf request;
    struct buf partial;
    struct list requests;
    unsigned pending; /* this node's report, and those of the others */
    struct runs_scaling scaling;
    struct runs_work *work;
    struct route_scale_machine *machines; /* their left_us is a sum until all have reported */
    size_t machines_len;
    struct route_running *running;
    size_t running_len, running_cap;
    size_t running_kinds;
};

/* ---- reports ---- */

static uint64_t get_number(const struct json *v)
{
    uint64_t number = 0;

    (void)json_uint(v, UINT64_C(1) << 50, &number);
    return number;
}

static void read_times(const struct json *report, uint64_t *times_us, size_t len)
{
    size_t i = 0;

    for (const struct json *v = json_first(report, "times"); v != NULL && v->next != NULL;
         v = v->next->next) {
        for (uint64_t k = get_number(v); k > 0 && i < len; k--) {
            times_us[i++] = v->next->type == JSON_NULL ? ROUTE_SCALE_UNFIT : get_number(v->next);
        }
    }
    while (i < len) {
        times_us[i++] = ROUTE_SCALE_UNFIT;
    }
}

static struct route_amount read_amount(const struct json *kind)
{
    const uint64_t cores_milli = get_number(json_get(kind, "cores_milli"));
    struct route_amount a = { .slots = 1,
                              .cpu_milli = cores_milli != 0 ? cores_milli : 1000,
                              .memory_bytes = get_number(json_get(kind, "memory_bytes")),
                              .disk_bytes = get_number(json_get(kind, "disk_bytes")),
                              .disk_time_milli = get_number(json_get(kind, "disk_time_milli")) };

    for (const struct json *v = json_first(kind, "devices");
         v != NULL && a.kinds_len < ARRAY_LEN(a.devices); v = v->next) {
        const uint64_t count = get_number(json_at(v, 1));
        a.devices[a.kinds_len++] = (struct route_devices){ (uint32_t)get_number(json_at(v, 0)),
                                                           count != 0 ? count : ROUTE_DEVICES_ALL };
    }
    return a;
}

/* The result lasts as long as the round. */
static struct route_scale_work *read_kind(struct runs_round *r, const struct json *kind)
{
    const size_t len = r->scaling.pools_len + r->machines_len;
    struct route_scale_work *work = scope_alloc(scope_of(r), sizeof *work, NULL);
    uint64_t *times_us = scope_alloc(scope_of(r), (len + 1) * sizeof *times_us, NULL);

    *work = (struct route_scale_work){ .runs = get_number(json_get(kind, "runs")),
                                       .each = read_amount(kind),
                                       .names_pools = json_flag(kind, "names_pools"),
                                       .pool_us = times_us,
                                       .machine_us = times_us + r->scaling.pools_len };
    for (const struct json *v = json_first(kind, "measured"); v != NULL; v = v->next) {
        work->measured_pools |= UINT64_C(1) << get_number(v) % ROUTE_SCALE_POOLS_MAX;
    }
    read_times(kind, times_us, len);
    return work;
}

static void list_running(struct runs_round *r, struct route_running running)
{
    if (r->running_len == r->running_cap) {
        r->running_cap = 2 * r->running_cap + 16;
        r->running = mem_realloc(r->running, r->running_cap * sizeof *r->running);
    }
    r->running[r->running_len++] = running;
}

/* The report's "active" has the slots, processors and memory of these runs. A job that prefers
 * some nodes is not listed, so the runners that have its runs are not replaced. */
static void add_running(struct runs_round *r, const struct json *kind,
                        const struct route_scale_work *work)
{
    for (const struct json *v = json_first(kind, "on"); v != NULL; v = v->next) {
        const struct route_running running = { .machine = get_number(json_at(v, 0)),
                                               .runs = get_number(json_at(v, 1)),
                                               .work = work };

        if (running.machine >= r->machines_len) {
            continue;
        }
        struct route_scale_machine *m = &r->machines[running.machine];
        struct route_amount held = route_measure_run_on(&work->each, &m->size);

        held.slots = held.cpu_milli = held.memory_bytes = 0;
        route_amount_scale(&held, (double)running.runs);
        route_amount_add(&m->held, &held);
        if (!json_flag(kind, "prefers")) {
            list_running(r, running);
        }
    }
}

static void add_work(struct runs_round *r, const struct json *kind)
{
    if (r->scaling.work_len == WORK_MAX) {
        r->scaling.left_out += get_number(json_get(kind, "runs"));
        return;
    }
    struct runs_work *more = mem_realloc(r->work, (r->scaling.work_len + 1) * sizeof *more);
    r->work = more;
    struct runs_work *work = &more[r->scaling.work_len++];
    const struct route_scale_work *scale = read_kind(r, kind);

    *work = (struct runs_work){ .scale = *scale };
    run_set_text(work->job, sizeof work->job, json_slice(kind, "job"));
    add_running(r, kind, scale);
}

static bool add_report(struct runs_round *r, struct str text)
{
    const struct json_limits limits = { .nodes_max = REPORT_NODES_MAX };
    AUTO_JSON struct json_doc *doc = NULL;

    if (json_parse(text.p, text.n, &limits, &doc, NULL) != 0) {
        return false;
    }
    for (const struct json *v = json_first(json_root(doc), "waiting"); v != NULL; v = v->next) {
        add_work(r, v);
    }
    for (const struct json *v = json_first(json_root(doc), "running");
         v != NULL && r->running_kinds < WORK_MAX; v = v->next, r->running_kinds++) {
        add_running(r, v, read_kind(r, v));
    }
    for (const struct json *v = json_first(json_root(doc), "active"); v != NULL; v = v->next) {
        if (get_number(json_at(v, 0)) < r->machines_len) {
            struct route_scale_machine *m = &r->machines[get_number(json_at(v, 0))];
            m->held.slots += get_number(json_at(v, 1));
            m->held.cpu_milli += get_number(json_at(v, 2));
            m->held.memory_bytes += get_number(json_at(v, 3));
            m->left_us += get_number(json_at(v, 4));
        }
    }
    for (const struct json *v = json_first(json_root(doc), "worked"); v != NULL; v = v->next) {
        if (get_number(v) < r->machines_len && runs_is_pool_coordinator(r->node)) {
            runs_note_working_machine(r->node, r->census, r->machines[get_number(v)].name);
        }
    }
    r->scaling.left_out += json_count(json_root(doc), "left_out");
    return true;
}

static void note_unreported_owner(struct runs_round *r, const char *name)
{
    (void)buf_addf(&r->partial, "%s%s", r->partial.len != 0 ? "," : "", name);
}

/* ---- the decision ---- */

static struct route_scale_pool describe_pool(const struct node *n, const char *name)
{
    const struct runs_pool *pool = runs_pools_find(n, str_of(name));
    struct route_scale_pool ret = { .name = str_of(name) };

    if (pool != NULL) {
        ret.maximum = pool->maximum;
        ret.ordered = runs_orders_count_machines(&pool->orders);
        ret.is_late = runs_pools_is_late(n, pool);
    }
    if (pool != NULL && pool->machine != NULL) {
        const struct route_candidate machine = runs_describe_saved_machine("", pool->machine);
        ret.is_seen = true;
        ret.size = route_measure_machine(&machine);
        ret.price_milli = pool->machine->price_milli;
    }
    return ret;
}

/* True if a waiting run fits the machines of the pool at `index`, and fits no live machine. */
static bool does_work_depend_on_pool(const struct runs_round *r, size_t index)
{
    for (size_t w = 0; w < r->scaling.work_len; w++) {
        const uint64_t *machine_us = r->work[w].scale.machine_us;
        size_t i = 0;
        while (i < r->machines_len && machine_us[i] == ROUTE_SCALE_UNFIT) {
            i++;
        }
        if (i == r->machines_len && r->work[w].scale.pool_us[index] != ROUTE_SCALE_UNFIT) {
            return true;
        }
    }
    return false;
}

/* Returns the wall-clock time since which the pool has lacked machines that are not ordered, or 0.
 * An order or a new machine resets that time. A round that lacks an owner's report keeps it. */
static uint64_t find_unserved_since_ms(const struct runs_round *r, size_t index,
                                       const struct runs_pool *pool)
{
    const struct runs_pool_outcome *outcome = &r->scaling.pools[index];

    if (pool->orders.len != 0 || outcome->machines > pool->decision.machines ||
        outcome->verdict.reason == ROUTE_SCALE_REPLACING) {
        return 0;
    }
    const bool is_lacking =
        runs_count_machines_to_order(r->node, pool, outcome) != 0 ||
        (outcome->verdict.reason == ROUTE_SCALE_NO_MAXIMUM && does_work_depend_on_pool(r, index));
    if (!is_lacking) {
        return r->partial.len != 0 ? pool->decision.unserved_ms : 0;
    }
    return pool->decision.unserved_ms != 0 ? pool->decision.unserved_ms : runs_pools_get_wall_ms();
}

/* Lists the replaced runners. Of the others, chooses those beyond the maximum: first those chosen
 * before, then idle runners. */
static void choose_excess_runners(const struct runs_round *r, size_t index, unsigned maximum,
                                  struct runs_pool_decision *d)
{
    enum { CHOSEN, IDLE, BUSY };
    size_t staying = 0;

    for (size_t i = 0; i < r->machines_len; i++) {
        const struct route_scale_machine *m = &r->machines[i];
        staying += m->pool == index && !m->is_replaced;
        if (m->pool == index && m->is_replaced && d->excess_len < ARRAY_LEN(d->excess)) {
            d->excess[d->excess_len++] = runs_pools_hash_name(m->name.p);
            d->replaced[d->replaced_len++] = runs_pools_hash_name(m->name.p);
        }
    }
    for (int turn = CHOSEN; turn <= BUSY && maximum != 0; turn++) {
        for (size_t i = 0; i < r->machines_len && staying > maximum; i++) {
            const struct route_scale_machine *m = &r->machines[i];
            const int rank = runs_is_excess_runner(r->node, m->name.p) ? CHOSEN
                             : m->held.slots == 0                      ? IDLE
                                                                       : BUSY;
            if (m->pool == index && m->may_leave && !m->is_replaced && rank == turn &&
                d->excess_len < ARRAY_LEN(d->excess)) {
                d->excess[d->excess_len++] = runs_pools_hash_name(m->name.p);
                staying--;
            }
        }
    }
}

/* Without the runs of every owner, no number falls and no further runner becomes surplus. */
static void store_decision(struct runs_round *r, size_t index, const bool *is_surplus)
{
    struct runs_pool_outcome *outcome = &r->scaling.pools[index];
    const struct runs_pool *pool = runs_pools_find(r->node, str_of(outcome->name));
    AUTO_MEM struct runs_pool_decision *d = mem_zalloc(sizeof *d);
    const bool is_partial = r->partial.len != 0;

    if (pool == NULL) {
        return;
    }
    const unsigned before = pool->decision.wanted < pool->maximum || pool->maximum == 0
                                ? pool->decision.wanted
                                : pool->maximum;
    if (is_partial && outcome->verdict.wanted < before) {
        outcome->verdict.wanted = before;
        outcome->is_kept = true;
    }
    if (!r->node->pools->has_met_machines) {
        outcome->verdict.to_order = 0;
        return;
    }
    d->machines = outcome->machines;
    d->wanted = outcome->verdict.wanted;
    d->unserved_ms = find_unserved_since_ms(r, index, pool);
    for (size_t i = 0; i < r->machines_len && d->surplus_len < ARRAY_LEN(d->surplus); i++) {
        const struct route_scale_machine *m = &r->machines[i];
        d->has_runners |= m->pool == index && m->may_leave;
        if (m->pool == index && is_surplus[i] && (!is_partial || m->was_surplus)) {
            d->surplus[d->surplus_len++] = runs_pools_hash_name(m->name.p);
        }
    }
    choose_excess_runners(r, index, pool->maximum, d);
    runs_pools_write_decision(r->node, outcome->name, d);
}

/* After a start, the machines of the stored decisions may be busy and only not known yet. */
static bool is_search_for_machines_over(const struct runs_round *r)
{
    struct node *n = r->node;

    for (size_t i = 0; i < r->scaling.pools_len && !n->pools->has_met_machines; i++) {
        const struct runs_pool_outcome *outcome = &r->scaling.pools[i];
        const struct runs_pool *pool = runs_pools_find(n, str_of(outcome->name));
        if (pool != NULL && outcome->machines < pool->decision.machines &&
            loop_now_ms(n->loop) - n->started_ms < SEARCH_MS) {
            return false;
        }
    }
    n->pools->has_met_machines = true;
    return true;
}

static void decide(struct runs_round *r)
{
    struct runs_scaling *s = &r->scaling;
    struct route_scale_pool pools[ROUTE_SCALE_POOLS_MAX];
    struct route_scale_verdict verdicts[ROUTE_SCALE_POOLS_MAX] = { 0 };
    struct route_scale_work *work =
        scope_alloc(scope_of(r), (s->work_len + 1) * sizeof *work, NULL);
    const struct route_scale_result result = {
        .pools = verdicts,
        .is_surplus = scope_alloc(scope_of(r), (r->machines_len + 1) * sizeof(bool), NULL),
        .fits_nowhere = scope_alloc(scope_of(r), (s->work_len + 1) * sizeof(bool), NULL),
    };

    for (size_t i = 0; i < s->pools_len; i++) {
        pools[i] = describe_pool(r->node, s->pools[i].name);
    }
    for (size_t i = 0; i < r->machines_len; i++) {
        struct route_scale_machine *m = &r->machines[i];
        m->left_us = m->held.slots != 0 ? m->left_us / m->held.slots + 1 : 0;
        /* Only a machine at work finds out how many readers its disks serve. */
        if (m->pool < s->pools_len &&
            m->size.disk_time_milli > pools[m->pool].size.disk_time_milli) {
            pools[m->pool].size.disk_time_milli = m->size.disk_time_milli;
        }
    }
    for (size_t i = 0; i < s->work_len; i++) {
        work[i] = r->work[i].scale;
        work[i].job = str_of(r->work[i].job);
    }
    const struct route_scale_args args = {
        .horizon_us = r->node->settings.cluster.scale_horizon_ms * 1000,
        .pools = pools,
        .pools_len = s->pools_len,
        .machines = r->machines,
        .machines_len = r->machines_len,
        .work = work,
        .work_len = s->work_len,
    };
    /* A silent owner may have runs on any machine, so no machine is judged. */
    const struct route_replace_args running = { .now_us = loop_now_ms(r->node->loop) * 1000,
                                                .scale = &args,
                                                .running = r->running,
                                                .running_len =
                                                    r->partial.len == 0 ? r->running_len : 0 };
    route_replacer_step(&r->node->pools->replacer, &running, pools, r->machines);
    route_scale_decide(&args, &result);
    if (!is_search_for_machines_over(r)) {
        note_unreported_owner(r, r->node->settings.node.name);
    }
    for (size_t i = 0; i < s->pools_len; i++) {
        s->pools[i].verdict = verdicts[i];
        store_decision(r, i, result.is_surplus);
    }
    s->work = r->work;
    s->fits_nowhere = result.fits_nowhere;
    s->partial = buf_str(&r->partial);
}

static void count_report(struct runs_round *r)
{
    struct node *n = r->node;

    if (--r->pending != 0) {
        return;
    }
    const bool has_duty = runs_is_pool_coordinator(n);
    if (has_duty) {
        decide(r);
    }
    while (!list_empty(&r->requests)) {
        struct runs_pool_request *request =
            LIST_ITEM(r->requests.next, struct runs_pool_request, link);
        list_remove(&request->link);
        if (has_duty) {
            request->respond(request, &r->scaling);
        } else {
            runs_serve_pool_request(request);
        }
    }
    n->pools->round = NULL;
    n->pools->decided_ms = loop_now_ms(n->loop);
    (void)scope_end(scope_of(r));
    if (!list_empty(&n->pools->requests)) {
        runs_start_round(n);
    }
}

/* ---- asking the owners ---- */

static bool write_request(void *arg, const struct member *m, struct buf *body)
{
    const struct runs_round *r = arg;

    (void)buf_addstr(body, buf_str(&r->request));
    return true;
}

static bool on_reply(void *arg, const struct cluster_reply *reply)
{
    struct runs_round *r = arg;

    if (reply->kind == CLUSTER_SILENT ||
        (reply->kind == CLUSTER_ANSWERED && !add_report(r, reply->text))) {
        note_unreported_owner(r, reply->name);
    }
    return true;
}

static void on_all_replied(void *arg, const struct cluster_tally *tally)
{
    struct runs_round *r = arg;
    struct roster_absent absent;

    for (size_t pos = 0; roster_next_absent_node(r->node, &pos, &absent);) {
        if (absent.is_missing && absent.counts && absent.away_ms < FAILOVER_MS) {
            note_unreported_owner(r, absent.name);
        }
    }
    count_report(r);
}

static void on_own_report(void *arg, const struct answer_error *error, struct str text)
{
    struct runs_round *r = arg;

    if (error != NULL || !add_report(r, text)) {
        note_unreported_owner(r, r->node->settings.node.name);
    }
    count_report(r);
}

static void describe_machines(struct runs_round *r)
{
    const struct runs_pools *all = r->node->pools;

    r->scaling.pools_len = all->len;
    for (size_t i = 0; i < all->len; i++) {
        memcpy(r->scaling.pools[i].name, all->v[i]->name, sizeof all->v[i]->name);
    }
    r->machines = scope_alloc(scope_of(r), (r->census->len + 1) * sizeof *r->machines, NULL);
    for (size_t i = 0; i < r->census->len; i++) {
        const struct runs_machine *m = &r->census->v[i];
        size_t pool = 0;
        while (pool < all->len && strcmp(all->v[pool]->name, m->pool) != 0) {
            pool++;
        }
        if (pool < all->len) {
            r->scaling.pools[pool].machines++;
        }
        if (m->takes_runs) {
            const struct route_candidate live =
                runs_describe_live_machine(r->node, str_of(m->name), str_of(m->pool));
            r->machines[r->machines_len++] = (struct route_scale_machine){
                .name = str_of(m->name),
                .pool = pool < all->len ? pool : ROUTE_SCALE_NO_POOL,
                .may_leave = m->is_runner,
                .leaves_when_idle = m->is_runner && live.leaves_when_idle,
                .is_replaced = runs_is_replaced_runner(r->node, m->name),
                .size = route_measure_machine(&live),
                .was_surplus = runs_is_surplus_runner(r->node, m->name),
            };
        }
    }
}

static void free_round(void *arg)
{
    struct runs_round *r = arg;

    while (!list_empty(&r->requests)) {
        list_remove(r->requests.next);
    }
    mem_free(r->census);
    mem_free(r->work);
    mem_free(r->running);
    buf_release(&r->request);
    buf_release(&r->partial);
}

void runs_start_round(struct node *n)
{
    static const struct cluster_question question = { .target = "/v1/peer/work",
                                                      .deadline_ms = REPORT_MS,
                                                      .write_request = write_request,
                                                      .on_reply = on_reply,
                                                      .on_done = on_all_replied };

    if (n->pools->round != NULL) {
        return;
    }
    struct runs_round *r = scope_open(&n->scope, sizeof *r, free_round);
    n->pools->round = r;
    r->node = n;
    r->pending = 2;
    buf_init(&r->request, PEER_MSG_MAX);
    buf_init(&r->partial, MEMBERS_MAX * RUN_NODE_CAP);
    list_init(&r->requests);
    list_move_all(&r->requests, &n->pools->requests);
    r->census = runs_take_census(n);
    describe_machines(r);
    runs_write_work_request(n, r->census, &r->request);
    cluster_ask_nodes(n, scope_of(r), &question, r);
    runs_serve_work_report(n, query_new(n, on_own_report, r), STR(""), buf_str(&r->request));
}
