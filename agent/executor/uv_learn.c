/* What runs teach this node, and what it says of it. */
#include <errno.h>
#include <stdio.h>

#include "agent/base/uv_feed.h"
#include "agent/cluster/rows.h"
#include "agent/executor/uv_executor_internal.h"
#include "agent/jobs/run_filter.h"
#include "agent/routing/savings.h"
#include "agent/routing/size.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { PROFILE_DECIMALS = 4 };

static const char health_key[] = "health";

_Static_assert((int)ROUTE_LEARNED == (int)SETTINGS_POLICY_LEARNED &&
                   (int)ROUTE_LEAST_LOADED == (int)SETTINGS_POLICY_LEAST_LOADED &&
                   (int)ROUTE_POWER_OF_TWO == (int)SETTINGS_POLICY_POWER_OF_TWO &&
                   (int)ROUTE_RANDOM == (int)SETTINGS_POLICY_RANDOM,
               "the same policies in the same order");
_Static_assert((int)ROUTE_CACHE_SENSITIVE == (int)RUN_CACHE_SENSITIVE &&
                   (int)ROUTE_CACHE_POLLUTER == (int)RUN_CACHE_POLLUTER,
               "the same classes in the same order");

struct learn {
    struct route_learn *model;
    int health_told;     /* thousandths of ln(time) */
    bool said;           /* that a row was odd */
    uint64_t most_bytes; /* learn_set_largest() */
};

struct route_learn *learn_model(const struct node *n)
{
    return n->executor->learn->model;
}

void learn_set_largest(struct node *n, uint64_t memory_bytes)
{
    n->executor->learn->most_bytes = memory_bytes;
}

/* ---- rows ---- */

static void odd_row(struct node *n, struct str origin, const char *why)
{
    if (!n->executor->learn->said) {
        n->executor->learn->said = true;
        log_warn("a profile row of '%.*s' is passed over (said once): %s", STR_ARG(origin), why);
    }
}

static void row_take(struct node *n, const struct table_row_view *row)
{
    struct route_row keyed = { .revision = 0 };
    struct err e = { .code = 0 };
    int64_t milli;

    if (str_eqs(row->key, health_key)) {
        if (str_i64(row->value, &milli) == 0 && milli >= -5000 && milli <= 5000) {
            route_learn_health_put(learn_model(n), row->owner, (double)milli / 1000);
        }
        return;
    }
    if (route_row_key_parse(row->key, &keyed) != 0 || !str_eqs(row->owner, keyed.origin)) {
        odd_row(n, row->owner, "it speaks for another node");
    } else if (route_learn_put(learn_model(n), row->key, row->value, &e) != 0) {
        odd_row(n, row->owner, err_text(&e));
    }
}

static void row_came(void *arg, const struct table_row_view *row, const struct table_row_view *old)
{
    struct node *n = arg;

    if (n->closing) {
        return;
    }
    if (row != NULL) {
        row_take(n, row);
    } else if (old != NULL && str_eqs(old->key, health_key)) {
        /* Our own made room for profiles: it is said again. */
        n->executor->learn->health_told =
            str_eqs(old->owner, n->settings.node.name) ? 0 : n->executor->learn->health_told;
        route_learn_health_put(learn_model(n), old->owner, 0);
    } else if (old != NULL) {
        route_learn_remove(learn_model(n), old->key);
    }
}

/* What the table has, our own rows of an earlier life among it, and what comes. */
int learn_start(struct node *n, struct err *e)
{
    struct table_walk walk = { .type = TABLE_PROFILE };
    struct facts_class own;
    struct table_row_view row;
    char name[RUN_NODE_CAP];

    facts_class_of(n->executor->facts.v, n->executor->facts.len, &own);
    run_set_text(name, sizeof name, str_of(n->settings.node.name));
    const struct route_learn_config cfg = {
        .node = name,
        .class_id = n->class_id,
        .features = own.features,
        .k0 = sys_random_u64(),
        .k1 = sys_random_u64(),
    };
    n->executor->learn = base_new(sizeof(struct learn), "what runs teach");
    int rc = route_learn_new(&cfg, &n->executor->learn->model);
    if (rc != 0) {
        return err_set(e, rc, "what runs teach");
    }
    while (table_next(table_core(n->table), &walk, &row)) {
        row_take(n, &row);
    }
    return table_watch(n->table, TABLE_PROFILE, row_came, n);
}

void learn_release(struct node *n)
{
    if (n->executor->learn != NULL) {
        route_learn_free(n->executor->learn->model);
    }
    n->executor->learn = mem_free(n->executor->learn);
}

static void write_row(struct node *n, struct str key, struct str value)
{
    struct err e = { .code = 0 };

    if (table_write_node(n->table, TABLE_PROFILE, key, value, &e) != 0) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("profile"), 1);
    }
}

static void publish(struct node *n, const struct route_row *row)
{
    AUTO_BUF struct buf value = BUF_INIT(ROUTE_VALUE_MAX);
    char key[ROUTE_KEY_MAX];
    char health[16];
    size_t len = route_row_key(row, key);

    route_row_encode(row, &value);
    if (buf_error(&value) != 0) {
        return; /* no memory: the next run says it again */
    }
    write_row(n, (struct str){ key, len }, buf_str(&value));
    int milli = (int)(route_learn_health_self(learn_model(n)) * 1000);
    if (milli != n->executor->learn->health_told) {
        n->executor->learn->health_told = milli;
        (void)snprintf(health, sizeof health, "%d", milli);
        write_row(n, str_of(health_key), str_of(health));
    }
}

/* False: it was dropped, and is counted as such. */
static bool observe(struct node *n, const char *name, uint32_t revision,
                    const struct route_observation *o)
{
    const struct route_row *row;

    if (route_learn_observe(learn_model(n), str_of(name), revision, o, &row) != 0) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("profile"), 1);
        return false;
    }
    publish(n, row);
    return true;
}

void learn_profile(struct node *n, const struct job *job, struct str payload, struct str header,
                   struct run *run)
{
    struct str unused;
    char name[ROUTE_JOB_CAP];

    if (job->profile_key == NULL) {
        return;
    }
    if (!job_profile_header(job, &unused)) {
        job_profile_of(job, payload, run->profile);
    } else if (header.n != 0) {
        run_set_text(run->profile, sizeof run->profile, header);
    }
    bool is_counted = job->policy.concurrency_per_key != 0 || job->rate_per_key.starts != 0 ||
                      job->worker.per_key;
    if (!is_counted &&
        !route_learn_fits(learn_model(n), learn_name(run, true, name), run->revision)) {
        run->profile[0] = '\0'; /* one value too many: it counts in the whole */
    }
}

void learn_ended(struct node *n, const struct run *run, const struct job_result *result,
                 const struct telemetry_totals *totals, const struct learn_lesson *lesson)
{
    struct route_observation o;
    char name[ROUTE_JOB_CAP];

    learn_observation_of(result, totals, &run->limits, &o);
    if (lesson != NULL) {
        o.throttled = o.throttled || lesson->untimed;
        o.memory_need_bytes = lesson->memory_need_bytes;
        o.memory_limit_bytes = lesson->memory_limit_bytes;
    }
    if (run->job[0] != '\0' && run->profile[0] != '\0' &&
        route_learn_fits(learn_model(n), learn_name(run, true, name), run->revision)) {
        (void)observe(n, name, run->revision, &o);
        o.mixed = true;
    }
    (void)learn_name(run, false, name);
    if (observe(n, name, run->revision, &o)) {
        feed_profile(n, name, run->revision);
    }
}

/* ---- sizes ---- */

/* limits NULL: nobody asks for anything. What earlier runs needed lowers the reservation, but never
 * the limit below sandbox.memory: the next payload may be larger, and a JVM sizes its heap by the
 * limit. */
static struct route_size_ask ask_of(const struct node *n, const struct run_limits *limits)
{
    struct route_size_ask ask = { .first_bytes = n->settings.sandbox.memory,
                                  .node_max_bytes = room_size_of(n->executor->room)->memory_bytes,
                                  .largest_bytes = n->executor->learn->most_bytes };

    if (limits != NULL && (limits->memory_said || limits->memory_bytes != ask.first_bytes)) {
        ask.fixed_bytes = limits->memory_bytes;
    }
    ask.least_bytes = ask.first_bytes;
    return ask;
}

/* The same for the next run of a profile's name: a job's (and perhaps "#" and a key), an image's.
 */
static struct route_size_ask ask_next(const struct node *n, struct str name)
{
    struct table_row_view row;
    struct job *known = NULL;
    ptrdiff_t key = str_find(name, '#');

    name = str_slice(name, 0, key < 0 ? name.n : (size_t)key);
    /* Out of the table: n->jobs has only documents that were used lately. */
    if (table_get(table_core(n->table), TABLE_JOB, STR(""), name, &row)) {
        (void)row_job_parse(row.key, row.value, &known, NULL);
    }
    struct route_size_ask ask = ask_of(n, known != NULL ? &known->limits : NULL);

    job_free(known);
    return ask;
}

/* Who asks for so many processors has said which share it wants. */
static uint64_t weight_asked(uint64_t cpus_milli)
{
    uint64_t weight = cpus_milli / 10;

    return cpus_milli == 0                 ? 0
           : weight < ROUTE_CPU_WEIGHT_MIN ? ROUTE_CPU_WEIGHT_MIN
           : weight > ROUTE_CPU_WEIGHT_MAX ? ROUTE_CPU_WEIGHT_MAX
                                           : weight;
}

/* The class of cache that its measurements speak for. */
static uint8_t cache_of(const struct route_totals *known)
{
    struct route_cache_use use;

    route_cache_decide(known, &use);
    return (uint8_t)use.class;
}

void learn_size(struct node *n, struct run *run)
{
    struct route_size_ask ask = ask_of(n, &run->limits);
    char name[ROUTE_JOB_CAP];
    struct route_totals *known;
    struct route_size size;

    uint64_t cpus = run->limits.cpus_milli;

    run->limits.cpu_weight = weight_asked(cpus != n->settings.sandbox.cpus_milli ? cpus : 0);
    run->limits.cache = RUN_CACHE_DEFAULT;
    run->limits.memory_learned = ask.fixed_bytes == 0; /* it may grow under every policy */
    if (n->settings.routing.policy != SETTINGS_POLICY_LEARNED) {
        return;
    }
    known = mem_zalloc(sizeof *known);
    if (known == NULL) {
        return; /* the default will do */
    }
    bool any =
        route_learn_totals(learn_model(n), learn_name(run, true, name), run->revision, known);
    if (any) {
        run->limits.cache = cache_of(known);
    }
    /* Other jobs' needs say little of this one's: never less than the default for a first run. */
    route_size_decide(any ? known : NULL, &ask, &size);
    if (run->limits.cpu_weight == 0) {
        run->limits.cpu_weight = size.cpu_weight;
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

/* ---- showing ---- */

static void brand_add(struct route_brands *b, struct str class_id, struct str brand)
{
    for (size_t i = 0; i < b->len; i++) {
        if (str_eqs(class_id, b->v[i].class_id)) {
            return;
        }
    }
    if (brand.n != 0 && b->len < ARRAY_LEN(b->v)) {
        run_set_text(b->v[b->len].class_id, sizeof b->v[0].class_id, class_id);
        run_set_text(b->v[b->len++].brand, sizeof b->v[0].brand, brand);
    }
}

/* As the members that are known now name their processors. */
static void brands_of(const struct node *n, struct route_brands *ret)
{
    struct row_capability *c = base_new(sizeof *c, "a capability row");
    struct table_walk walk = { .type = TABLE_CAPABILITY };
    struct table_row_view row;

    while (table_next(table_core(n->table), &walk, &row)) {
        if (row_capability_parse(row.value, c, NULL) == 0) {
            brand_add(ret, c->class_id, c->brand);
            row_capability_release(c);
        }
    }
    mem_free(c);
}

void learn_savings(const struct node *n, struct route_savings *ret)
{
    struct row_capability *c = base_new(sizeof *c, "a capability row");
    struct table_walk walk = { .type = TABLE_CAPABILITY };
    struct route_fleet fleet = { .len = 0 };
    struct table_row_view row;

    while (table_next(table_core(n->table), &walk, &row)) {
        const struct member *m = member_find(n, row.owner);
        bool lives = m != NULL ? m->alive : str_eqs(row.owner, n->settings.node.name);
        if (lives && row_capability_parse(row.value, c, NULL) == 0) {
            route_fleet_add(&fleet, c->class_id, facts_slots(&c->size, 0, 0));
            row_capability_release(c);
        }
    }
    mem_free(c);
    route_savings_of(learn_model(n), &fleet, ret);
}

void learn_profiles_json(struct node *n, struct str wanted, bool classes, struct json_w *w)
{
    struct route_brands brands = { .len = 0 };
    char before[RUN_JOB_CAP + 1];
    struct str name = run_filter_before_jobs(wanted, before);
    struct route_totals *t = mem_zalloc(sizeof *t);
    uint32_t revision;

    if (classes) {
        brands_of(n, &brands);
    }
    json_w_obj(w);
    json_kv_arr(w, "profiles");
    size_t shown = 0;
    while (t != NULL && route_learn_next(learn_model(n), name, &name)) {
        if (!run_filter_has_job(wanted, name) ||
            !route_learn_revision(learn_model(n), name, &revision) ||
            !route_learn_totals(learn_model(n), name, revision, t)) {
            continue;
        }
        if (++shown > LEARN_SHOWN_MAX) {
            break;
        }
        struct route_size_ask ask = ask_next(n, name);
        struct route_size size;
        route_size_decide(t, &ask, &size);
        json_w_obj(w);
        json_kv_str(w, "job", name);
        json_kv_u64(w, "revision", revision);
        json_kv_u64(w, "runs", t->runs);
        json_kv_real(w, "cpu_seconds", t->weight > 0 ? t->cpu_s / t->weight : 0, PROFILE_DECIMALS);
        json_kv_u64(w, "memory_p99_bytes", size.p99_bytes);
        json_kv_u64(w, "memory_limit_bytes", size.limit_bytes);
        json_kv_u64(w, "oom_kills", t->oom);
        if (classes) {
            route_learn_classes_to_json(learn_model(n), name, revision, &brands, w);
        }
        json_w_end(w);
    }
    mem_free(t);
    json_w_end(w);
    json_kv_bool(w, "more", shown > LEARN_SHOWN_MAX);
    json_kv_real(w, "health", route_learn_health_self(learn_model(n)), 3);
    json_w_end(w);
}

bool learn_profile_json(struct node *n, struct str job, struct json_w *w)
{
    struct route_size_ask ask = ask_next(n, job);
    struct route_brands brands = { .len = 0 };

    brands_of(n, &brands);
    return route_learn_to_json(learn_model(n), job, &ask, &brands, w);
}
