/* Learns job profiles from runs, exchanges them through the shared table, and sizes new runs. */
#include <errno.h>
#include <math.h>
#include <stdio.h>

#include "agent/base/uv_feed.h"
#include "agent/cluster/rows.h"
#include "agent/executor/spec.h"
#include "agent/executor/uv_executor_internal.h"
#include "agent/jobs/job_key.h"
#include "agent/routing/fold.h"
#include "agent/routing/size.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* A node's health is the logarithm of how much slower it is than usual. */
static const char health_key[] = "health";

/* How long a row with little news waits to be published. A runner's waiting rows die with it. */
enum { HOLD_MS = 120 * 1000, RUNNER_HOLD_MS = 10 * 1000 };

_Static_assert((int)ROUTE_LEARNED == (int)SETTINGS_POLICY_LEARNED &&
                   (int)ROUTE_LEAST_LOADED == (int)SETTINGS_POLICY_LEAST_LOADED &&
                   (int)ROUTE_POWER_OF_TWO == (int)SETTINGS_POLICY_POWER_OF_TWO &&
                   (int)ROUTE_RANDOM == (int)SETTINGS_POLICY_RANDOM,
               "the same policies in the same order");
struct learn {
    struct route_learn *model;
    int health_published; /* the health value that was last published, in thousandths */
    bool said;            /* the warning about an invalid row was logged */
    uint64_t most_bytes;  /* memory of the largest node, from learn_set_cluster() */
    bool is_stopping;     /* no row waits any more */
    struct scope_timer *hold_timer;
};

struct route_learn *learn_model(const struct node *n)
{
    return n->executor->learn->model;
}

void learn_set_cluster(struct node *n, size_t nodes, uint64_t largest_bytes)
{
    n->executor->learn->most_bytes = largest_bytes;
    route_learn_set_nodes(learn_model(n), nodes);
}

/* ---- rows ---- */

static void write_row(struct node *n, struct str key, struct str value)
{
    struct err e = { .code = 0 };

    if (table_write_node(n->table, TABLE_PROFILE, key, value, &e) != 0) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("profile"), 1);
    }
}

static void publish_health(struct node *n)
{
    const int milli = (int)(route_learn_health_self(learn_model(n)) * 1000);
    char health[16];

    if (route_learn_has_health_changed(learn_model(n),
                                       n->executor->learn->health_published / 1000.0)) {
        n->executor->learn->health_published = milli;
        (void)snprintf(health, sizeof health, "%d", milli);
        write_row(n, str_of(health_key), str_of(health));
    }
}

static void odd_row(struct node *n, struct str origin, const char *why)
{
    if (!n->executor->learn->said) {
        n->executor->learn->said = true;
        log_warn("job measurements from node '%.*s' are ignored (logged only once): %s",
                 STR_ARG(origin), why);
    }
}

static void row_take(struct node *n, const struct table_row_view *row)
{
    struct route_row keyed = { .variant = 0 };
    struct err e = { .code = 0 };
    int64_t milli;

    if (str_eqs(row->key, health_key)) {
        if (str_i64(row->value, &milli) == 0 && milli >= -5000 && milli <= 5000) {
            route_learn_health_put(learn_model(n), row->owner, (double)milli / 1000);
        }
        return;
    }
    if (route_row_key_parse(row->key, &keyed) != 0 || !str_eqs(row->owner, keyed.origin)) {
        odd_row(n, row->owner, "its key names another node than its writer");
    } else if (route_learn_put(learn_model(n), row->key, row->value, &e) != 0) {
        odd_row(n, row->owner, err_text(&e));
    }
}

static void row_came(void *arg, const struct table_row_view *row, const struct table_row_view *old)
{
    struct node *n = arg;

    if (row != NULL) {
        row_take(n, row);
        /* this node's health (its slowness relative to its class) fades as other nodes report runs
         */
        publish_health(n);
    } else if (old != NULL && str_eqs(old->key, health_key)) {
        /* If our own health row was evicted to make space for profiles, publish it again later. */
        n->executor->learn->health_published =
            str_eqs(old->owner, n->settings.node.name) ? 0 : n->executor->learn->health_published;
        route_learn_health_put(learn_model(n), old->owner, 0);
    } else if (old != NULL && !route_learn_is_row_folded(learn_model(n), old->key, old->value)) {
        /* What the learner still has under a folded row's key are newer attempts. */
        route_learn_remove(learn_model(n), old->key);
    }
}

/* Loads the table's profile rows, including this node's from before a restart, and watches for
 * more. */
int learn_start(struct node *n, struct err *e)
{
    struct table_walk walk = { .type = TABLE_PROFILE };
    struct facts_class own;
    struct table_row_view row;
    char name[RUN_NODE_CAP];

    facts_read_machine_class(n->executor->facts.v, n->executor->facts.len, &own);
    run_set_text(name, sizeof name, str_of(n->settings.node.name));
    const struct route_learn_config cfg = {
        .node = name,
        .class_id = n->class_id,
        .features = own.features,
        .k0 = sys_random_u64(),
        .k1 = sys_random_u64(),
    };
    n->executor->learn = mem_zalloc(sizeof(struct learn));
    n->executor->learn->model = route_learn_new(&cfg);
    n->executor->learn->hold_timer = scope_alloc(&n->scope, sizeof(struct scope_timer), NULL);
    int rc = learn_start_folding(n, learn_model(n));
    if (rc != 0) {
        return err_set(e, rc, "cannot watch the cluster's shared state");
    }
    while (table_next(table_core(n->table), &walk, &row)) {
        row_take(n, &row);
    }
    n->executor->learn->health_published = (int)(route_learn_health_self(learn_model(n)) * 1000);
    return table_watch(n->table, &n->scope, TABLE_PROFILE, row_came, n);
}

void learn_release(struct node *n)
{
    if (n->executor->learn != NULL) {
        route_learn_free(n->executor->learn->model);
    }
    n->executor->learn = mem_free(n->executor->learn);
}

/* May this node write a workflow step's row? Those rows and their tombstones stay within their part
 * of the table's budget, so that the table never evicts a job's row for them. */
static bool has_room_for_step_row(const struct node *n, struct str key)
{
    /* The table delays a row that changes often, and such rows are not counted yet. */
    enum { DELAYED_BYTES = 32 * 1024 };
    struct table_walk walk = { .type = TABLE_PROFILE,
                               .owner = str_of(n->settings.node.name),
                               .with_deleted = true };
    struct table_row_view row;
    struct route_row keyed;
    size_t bytes = key.n + ROUTE_VALUE_MAX;

    while (table_next(table_core(n->table), &walk, &row)) {
        if (!str_eq(row.key, key) && route_row_key_parse(row.key, &keyed) == 0 &&
            route_is_step(str_of(keyed.job))) {
            bytes += row.key.n + row.value.n;
        }
    }
    return bytes + DELAYED_BYTES <= TABLE_STEP_PROFILES_BYTES;
}

static void publish(struct node *n, const struct route_row *row)
{
    AUTO_BUF struct buf value = BUF_INIT(ROUTE_VALUE_MAX);
    char key[ROUTE_KEY_MAX];
    size_t len = route_row_key(row, key);

    if (route_is_step(str_of(row->job)) && !has_room_for_step_row(n, (struct str){ key, len })) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("profile"), 1);
        return;
    }
    route_row_encode(row, &value);
    if (buf_error(&value) == 0) { /* otherwise the next run publishes the row */
        write_row(n, (struct str){ key, len }, buf_str(&value));
    }
}

static void publish_held_rows(void *arg)
{
    struct node *n = arg;
    const struct route_row *row;

    table_begin_group(n->table);
    while ((row = route_learn_take_unpublished(learn_model(n), false)) != NULL) {
        publish(n, row);
    }
    table_end_group(n->table);
}

void learn_publish_all(struct node *n)
{
    n->executor->learn->is_stopping = true;
    scope_timer_stop(n->executor->learn->hold_timer);
    publish_held_rows(n);
}

/* Publishes the rows with news now, and the others within HOLD_MS. */
static void publish_news(struct node *n)
{
    struct learn *x = n->executor->learn;
    const struct route_row *row;

    while ((row = route_learn_take_unpublished(x->model, !x->is_stopping)) != NULL) {
        publish(n, row);
    }
    if (!x->is_stopping && !scope_timer_active(x->hold_timer)) {
        scope_timer_start(&n->scope, x->hold_timer, base_is_runner(n) ? RUNNER_HOLD_MS : HOLD_MS, 0,
                          publish_held_rows, n);
    }
}

/* Adds an observation to a profile and publishes the profile. Returns false if the observation was
 * dropped, which is counted in a metric. */
static bool observe(struct node *n, struct str name, uint32_t variant,
                    const struct route_observation *o)
{
    const struct route_row *row;
    char key[ROUTE_KEY_MAX];

    if (route_learn_observe(learn_model(n), name, variant, o, &row) != 0) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("profile"), 1);
        return false;
    }
    const bool is_new = row->runs == 1;
    publish_news(n);
    for (size_t len; is_new && (len = route_learn_surplus(learn_model(n), name, key)) != 0;) {
        route_learn_remove(learn_model(n), (struct str){ key, len });
        (void)table_remove(n->table, TABLE_PROFILE, (struct str){ key, len }, NULL, NULL, NULL);
    }
    return true;
}

static void observe_run(struct node *n, const struct run *run, struct route_observation *o)
{
    char name[ROUTE_JOB_CAP];

    o->ended_us = o->ended_us > 0 ? o->ended_us : sys_wall_us();
    if (learn_has_part(learn_model(n), run)) {
        (void)observe(n, learn_name(run, true, name), learn_variant(run), o);
        o->mixed = true;
    }
    if (observe(n, learn_name(run, false, name), learn_variant(run), o)) {
        feed_profile(n, name, run->revision);
    }
    publish_health(n);
}

void learn_limit_profiles(struct node *n, const struct job *job, struct run *run)
{
    char name[ROUTE_JOB_CAP];

    if (job->profile_key != NULL && !job_key_is_enforced(job) &&
        !route_learn_fits(learn_model(n), learn_name(run, true, name), run->revision)) {
        run->profile[0] = '\0'; /* too many distinct values: use only the job's whole profile */
    }
}

void learn_ended(struct node *n, const struct run *run, const struct job_result *result,
                 const struct telemetry_totals *totals, const struct learn_lesson *lesson)
{
    const struct attempt *a = attempt_find(n, run->id);
    const struct job *job = a != NULL && a->doc != NULL ? a->doc->job : NULL;
    struct route_observation o;

    learn_observation_of(run, result, totals, &o);
    o.pinned = job == NULL || job->require.n != 0 || job->prefer.n != 0;
    if (lesson != NULL) {
        o.untimed = o.untimed || lesson->untimed;
        o.memory_need_bytes = lesson->memory_need_bytes;
        o.memory_limit_bytes = lesson->memory_limit_bytes;
    }
    observe_run(n, run, &o);
}

void learn_not_started(struct node *n, const struct run *run, enum run_reason reason)
{
    const struct job_result result = { .reason = reason, .exit_code = -1, .uncharged = true };
    struct route_observation o;

    learn_observation_of(run, &result, NULL, &o);
    if (o.outcome == ROUTE_OUTCOME_FAILED && !n->closing && run->debug == RUN_DEBUG_NONE) {
        observe_run(n, run, &o);
    }
}

/* ---- sizes ---- */

struct route_size_ask learn_ask(const struct node *n, const struct run_limits *limits, bool one_off)
{
    /* Beside other programs, a guess and a margin have to fit into what those leave. */
    const uint64_t size = capacity_size_of(n->executor->capacity)->memory_bytes;
    const uint64_t left = capacity_memory_alone(n->executor->capacity);
    const uint64_t fitting =
        left - left / 8 > ROUTE_MEMORY_FLOOR ? left - left / 8 : ROUTE_MEMORY_FLOOR;
    struct route_size_ask ask = { .first_bytes = n->settings.sandbox.memory,
                                  .one_off = one_off,
                                  .node_max_bytes = left < size && fitting < size ? fitting : size,
                                  .largest_bytes = n->executor->learn->most_bytes };

    if (limits != NULL && (limits->memory_said || limits->memory_bytes != ask.first_bytes)) {
        ask.fixed_bytes = limits->memory_bytes;
    }
    return ask;
}

/* Derives the CPU weight from a requested number of processors. Returns 0 if none was requested. */
static uint64_t weight_asked(uint64_t cpus_milli)
{
    enum { WEIGHT_MIN = 10, WEIGHT_MAX = 1000 };
    const uint64_t weight = cpus_milli / 10;

    if (weight > WEIGHT_MAX) {
        return WEIGHT_MAX;
    }
    return cpus_milli != 0 && weight < WEIGHT_MIN ? WEIGHT_MIN : weight;
}

/* Returns the CPU cache class that the job's measurements suggest. */
static uint8_t cache_of(const struct route_totals *known)
{
    struct route_cache_use use;

    route_cache_decide(known, &use);
    return use.class == ROUTE_CACHE_POLLUTER ? RUN_CACHE_POLLUTER : RUN_CACHE_DEFAULT;
}

bool learn_forget_memory(const struct node *n, struct run_limits *l)
{
    const struct route_size_ask ask = learn_ask(n, NULL, false);
    struct route_size first;

    route_size_decide(NULL, &ask, &first);
    if (!l->memory_learned || l->memory_bytes <= first.limit_bytes) {
        return false;
    }
    l->memory_bytes = first.limit_bytes;
    l->memory_reserve_bytes = 0;
    return true;
}

struct learn_memory learn_get_memory_need(const struct node *n, const struct run *run)
{
    struct route_size_ask ask = learn_ask(n, NULL, false);
    AUTO_MEM struct route_totals *known = mem_zalloc(sizeof *known);
    char name[ROUTE_JOB_CAP];
    struct route_size size;

    if (!route_learn_totals(learn_model(n), learn_name(run, true, name), learn_variant(run),
                            known)) {
        return (struct learn_memory){ UINT64_MAX, UINT64_MAX };
    }
    ask.size_bytes = learn_size_bytes(run);
    route_size_decide(known, &ask, &size);
    return (struct learn_memory){ size.least_bytes, size.median_bytes };
}

void learn_size_disk(const struct node *n, struct run *run, uint64_t bytes)
{
    struct run_limits *l = &run->limits;

    if (l->disk_learned || spec_disk_is_unsaid(l, &n->settings)) {
        l->disk_learned = 1;
        bytes = bytes < executor_get_disk_max(n) ? bytes : executor_get_disk_max(n);
        if (bytes > l->disk_bytes && !executor_has_disk_quota(n, run->job)) {
            l->disk_bytes = bytes;
        }
    }
}

void learn_size(struct node *n, struct run *run)
{
    struct route_size_ask ask = learn_ask(n, &run->limits, !learn_is_named(run));
    char name[ROUTE_JOB_CAP];
    struct route_totals *known;
    struct route_size size;

    uint64_t cpus = run->limits.cpus_milli;

    run->limits.cpu_weight = weight_asked(cpus != n->settings.sandbox.cpus_milli ? cpus : 0);
    run->limits.cache = RUN_CACHE_DEFAULT;
    /* a job without "memory" gets a limit that grows, under any routing policy */
    run->limits.memory_learned = ask.fixed_bytes == 0;
    if (n->settings.routing.policy != SETTINGS_POLICY_LEARNED) {
        return;
    }
    known = mem_zalloc(sizeof *known);
    bool any =
        route_learn_totals(learn_model(n), learn_name(run, true, name), learn_variant(run), known);
    if (any) {
        run->limits.cache = cache_of(known);
    }
    if (any && ask.one_off) { /* the one-offs of all programs count toward a reservation */
        known->own_memory_runs = round(known->memory.total);
    }
    ask.size_bytes = learn_size_bytes(run);
    ask.has_no_retry = run->policy.retries_asked_max == 0;
    route_size_decide(any ? known : NULL, &ask, &size);
    /* Use no learned CPU need for a run without a job: earlier such runs of the image may have run
     * other commands. */
    run->limits.cores_milli = ask.one_off ? 0 : size.cores_milli;
    if (cpus != 0 && (run->limits.cores_milli == 0 || run->limits.cores_milli > cpus)) {
        run->limits.cores_milli = (uint32_t)cpus;
    }
    if (size.needs_disk && !ask.one_off) {
        learn_size_disk(n, run, size.disk_bytes);
    }
    run->limits.memory_reserve_bytes =
        size.reserve_bytes < size.limit_bytes ? size.reserve_bytes : 0;
    if (ask.fixed_bytes != 0) {
        mem_free(known);
        return;
    }
    run->limits.memory_bytes = size.limit_bytes;
    telemetry_gauge(n->metrics, TELEMETRY_RIGHT_SIZE_BYTES,
                    TELEMETRY_LABELS(run->job[0] != '\0' ? run->job : "(one-off)", "learned"),
                    size.limit_bytes);
    mem_free(known);
}

bool learn_size_again(struct node *n, struct run *run, const struct job *job)
{
    const struct run_limits before = run->limits;
    struct run_limits *l = &run->limits;

    if (run->attempt != 1 || !learn_is_named(run)) {
        return false;
    }
    l->memory_said = !l->memory_learned; /* the record does not have this member */
    l->memory_bytes = l->memory_learned ? n->settings.sandbox.memory : l->memory_bytes;
    l->disk_said = job->limits.disk_said; /* nor this one */
    learn_size(n, run);
    return l->memory_bytes != before.memory_bytes || l->disk_bytes != before.disk_bytes ||
           l->disk_learned != before.disk_learned ||
           l->memory_reserve_bytes != before.memory_reserve_bytes ||
           l->cores_milli != before.cores_milli;
}
