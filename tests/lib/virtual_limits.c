#include "tests/lib/virtual_limits.h"

#include <stdio.h>
#include <string.h>

#include "agent/cluster/uv_fitness.h"
#include "agent/gossip/uv_gossip.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "tests/lib/virtual_split.h"

enum {
    HOSTS = 10,
    EVENTS = 5,
    KEYS = 2,
    BACKLOG = 5, /* of a job: clients submit no more while so many runs are unfinished */
    TICK_US = 100000,
    SECOND_US = 1000000,
    ANSWER_MAX_S = 20,
    NOTICED_S = 10, /* gossip has called a silent node dead */
    IDLE_MAX_S = 20,
    DOWN_MAX_S = 120,
    SETTLE_MAX_S = 200,
};

#define WRITTEN "written" /* the job that is applied and paused again and again */
#define SCHEDULED "scheduled"
#define QUOTA "team-"
#define BY_KEY "\"profile_key\":\"header:X-Key\","

static const struct {
    const char *name, *fields;
    bool has_keys;
} jobs[] = {
    { "serial", "\"concurrency\":1", false },
    { "wide", "\"concurrency\":3", false },
    { "keyed", BY_KEY "\"concurrency_per_key\":1", true },
    { "rated", "\"rate\":\"2/10s\"", false },
    { "metered", BY_KEY "\"rate_per_key\":\"1/10s\"", true },
    { QUOTA "a", "\"concurrency\":1", false },
    { QUOTA "b", "\"priority\":0", false },
    { SCHEDULED, "\"triggers\":{\"schedules\":[{\"cron\":\"@every 3s\",\"overlap\":\"forbid\"}]}",
      false },
};

static const struct ledger_limit limits[] = {
    { .jobs = "serial", .most = 1, .ordered = true },
    { .jobs = "wide", .most = 3 },
    { .jobs = "keyed", .most = 1, .per_key = true, .ordered = true },
    { .jobs = "rated", .most = 2, .period_s = 10 },
    { .jobs = "metered", .most = 1, .period_s = 10, .per_key = true },
    { .jobs = QUOTA "a", .most = 1 },
    { .jobs = QUOTA, .most = 2 },
    { .jobs = SCHEDULED, .most = 1, .of_schedule = true },
};

enum fault { QUIT, STOP, KILL, STALL, POWER };

static struct {
    struct virtual_limits_counts *n;
    bool rough, loaded, answered, has_minority_wait, has_runners;
    uint32_t next_host, version, deaths;
    uint64_t lease_s;
    uint64_t calm_us; /* no fault holds up a run from then on */
    struct {
        uint64_t from_us, until_us;
    } limited[EVENTS + 1]; /* when WRITTEN had `concurrency: 1` */
    uint32_t limited_len;
} world;

static uint64_t in_seconds(uint64_t seconds)
{
    return virtual_now_us() + seconds * SECOND_US;
}

/* ---- clients ---- */

static bool is_serving(const struct virtual_host *h)
{
    return virtual_node_is_ready(h) && !h->node->draining && h->hung_until_us <= virtual_now_us();
}

static struct virtual_host *pick_serving_host(bool or_runner)
{
    struct virtual_host *servers[HOSTS];
    uint32_t len = 0;

    for (uint32_t i = 0; i < HOSTS; i++) {
        if (is_serving(&virtual_hosts[i]) && (or_runner || !virtual_hosts[i].is_runner)) {
            servers[len++] = &virtual_hosts[i];
        }
    }
    return len == 0 ? NULL : servers[virtual_between(0, len - 1)];
}

/* NULL: no full member serves. */
static struct virtual_host *some_server(void)
{
    return pick_serving_host(false);
}

static void on_submitted(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    struct ledger_run *x = arg;

    (void)replayed;
    if (error == NULL && !x->entry->dying) {
        ledger_accepted(x, run->id);
    }
}

static struct ledger_run *submit(struct virtual_host *h, const char *job, uint32_t key)
{
    struct ledger_run *x = ledger_submit(job, h);
    const char value[] = { (char)('a' + key), '\0' };
    const struct http1_header header = { .name = STR("X-Key"), .value = str_of(value) };
    const struct runs_submit_args s = { .job = str_of(job), .headers = &header, .headers_len = 1 };
    struct virtual_host *was = virtual_be(h);

    x->key = key;
    runs_submit(h->node, &s, on_submitted, x);
    (void)virtual_be(was);
    return x;
}

static void submit_some(void)
{
    const uint64_t i = virtual_between(0, ARRAY_LEN(jobs) - 2); /* the schedule's job is last */
    struct virtual_host *h = some_server();
    const struct ledger_run *oldest;

    if (h != NULL && ledger_unfinished(jobs[i].name, &oldest) < BACKLOG) {
        (void)submit(h, jobs[i].name, jobs[i].has_keys ? (uint32_t)virtual_between(1, KEYS) : 0);
    }
}

static bool is_executing(const struct ledger_run *run)
{
    for (uint32_t i = 0; i < HOSTS; i++) {
        if (virtual_boxes_have(&virtual_hosts[i], run->id, true)) {
            return true;
        }
    }
    return false;
}

static void check_progress(void)
{
    const uint64_t now = virtual_now_us();

    for (size_t i = 0; i < ARRAY_LEN(jobs) && world.calm_us < now; i++) {
        const struct ledger_run *oldest = NULL;
        const uint64_t end_us = ledger_last_end_us(jobs[i].name, NULL);
        uint64_t since_us = end_us > world.calm_us ? end_us : world.calm_us;
        if (ledger_unfinished(jobs[i].name, &oldest) != 0) {
            since_us = oldest->accepted_us > since_us ? oldest->accepted_us : since_us;
            if (str_starts(str_of(jobs[i].name), QUOTA)) { /* the quota's older runs go first */
                const uint64_t turn_us = ledger_last_end_us(QUOTA, oldest);
                since_us = turn_us > since_us ? turn_us : since_us;
            }
        } else if (strcmp(jobs[i].name, SCHEDULED) != 0) {
            continue;
        } else {
            since_us += ledger_clock_spread_us(); /* the next node that fires may be behind */
        }
        virtual_check(now < since_us + IDLE_MAX_S * (uint64_t)SECOND_US ||
                          (oldest != NULL && is_executing(oldest)),
                      "%s is idle, and %s waits", jobs[i].name,
                      oldest != NULL ? ULID_TEXT(oldest->id) : "its schedule");
    }
}

static void pass_ticks(uint64_t ticks)
{
    for (uint64_t i = 0; i < ticks; i++) {
        virtual_run(virtual_now_us() + TICK_US);
        if (world.loaded && virtual_chance(400)) {
            submit_some();
        }
    }
    check_progress();
}

static void pass_seconds(uint64_t seconds)
{
    for (uint64_t i = 0; i < seconds; i++) {
        pass_ticks(SECOND_US / TICK_US);
    }
}

/* ---- writes: each returns as soon as the write is confirmed ---- */

static void on_written(void *arg, const struct answer_error *error, struct str text)
{
    (void)text;
    virtual_check(error == NULL, "a write for %s is refused: %s", (const char *)arg,
                  error != NULL ? error->detail : "");
    world.answered = true;
}

static void on_applied(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    (void)job;
    (void)created;
    (void)changed;
    on_written(arg, error, STR(""));
}

static struct node *begin_write(void)
{
    struct virtual_host *h = some_server();

    INSIST(h != NULL);
    (void)virtual_be(h);
    world.answered = false;
    return h->node;
}

static void await_write(void)
{
    const uint64_t until_us = in_seconds(ANSWER_MAX_S);

    (void)virtual_be(NULL);
    while (!world.answered) {
        virtual_check(virtual_now_us() < until_us, "a write gets no answer");
        virtual_run(virtual_now_us() + 100);
    }
}

static void apply(const char *name, const char *fields)
{
    char text[512];

    (void)snprintf(text, sizeof text,
                   "{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\",\"%s.%u\"],"
                   "\"retries\":{\"max\":100,\"delay\":\"0s\"},%s}",
                   name, ++world.version, fields);
    node_job_put(begin_write(), CALLER_NODE, str_of(name), str_of(text), 0, on_applied, text);
    await_write();
}

static void set_paused(bool paused)
{
    char name[] = WRITTEN;

    runs_set_job_paused(begin_write(), CALLER_NODE, str_of(name), paused, on_written, name);
    await_write();
}

static void apply_all(void)
{
    char prefix[] = QUOTA;

    runs_quota_put(begin_write(), prefix, STR("{\"runs\":2}"), on_written, prefix);
    await_write();
    for (size_t i = 0; i < ARRAY_LEN(jobs); i++) {
        apply(jobs[i].name, jobs[i].fields);
    }
}

/* Returns the number of runs that it has put into ret. */
static uint32_t submit_everywhere(struct ledger_run *ret[HOSTS])
{
    uint32_t len = 0;

    for (uint32_t i = 0; i < HOSTS; i++) {
        if (is_serving(&virtual_hosts[i]) && !virtual_hosts[i].is_runner) {
            ret[len] = submit(&virtual_hosts[i], WRITTEN, 0);
            ret[len++]->version = world.version;
        }
    }
    return len;
}

/* The job loses its limit, is paused, and gets a limit again while runs wait. */
static void play_writes(void)
{
    struct ledger_run *runs[HOSTS];

    if (world.limited_len != 0) {
        world.limited[world.limited_len - 1].until_us = virtual_now_us();
    }
    apply(WRITTEN, "\"concurrency\":0");
    uint32_t len = submit_everywhere(runs);
    pass_seconds(1);
    for (uint32_t i = 0; i < len; i++) {
        virtual_check(runs[i]->accepted_us != 0, "%s refuses a job that was confirmed",
                      runs[i]->entry->name);
    }
    set_paused(true);
    len = submit_everywhere(runs);
    pass_seconds(1);
    apply(WRITTEN, "\"concurrency\":1");
    for (uint32_t i = 0; i < len; i++) {
        runs[i]->resumed_us = virtual_now_us();
    }
    world.limited[world.limited_len].from_us = virtual_now_us();
    world.limited[world.limited_len++].until_us = UINT64_MAX;
    set_paused(false);
}

/* ---- machines ---- */

static void on_start(struct virtual_host *h)
{
    (void)h;
}

/* Counts the full members that are up. */
static uint32_t count_up(void)
{
    uint32_t len = 0;

    for (uint32_t i = 0; i < HOSTS; i++) {
        len += virtual_node_is_down(&virtual_hosts[i]) || virtual_hosts[i].is_runner ? 0 : 1;
    }
    return len;
}

static void await_down(const struct virtual_host *h)
{
    const uint64_t until_us = in_seconds(DOWN_MAX_S);

    while (!virtual_node_is_down(h)) {
        virtual_check(virtual_now_us() < until_us, "%s does not end", h->name);
        pass_ticks(1);
    }
}

static void await_serving(const struct virtual_host *h)
{
    const uint64_t until_us = in_seconds(ANSWER_MAX_S);

    while (!is_serving(h)) {
        virtual_check(virtual_now_us() < until_us, "%s does not become ready", h->name);
        pass_ticks(1);
    }
}

static void join(void)
{
    struct virtual_host *h = &virtual_hosts[world.next_host++];

    INSIST(world.next_host <= HOSTS);
    h->is_runner = world.has_runners && h->i != 0 && virtual_chance(600);
    log_debug("%s joins%s", h->name, h->is_runner ? " as a runner" : "");
    virtual_node_start(h);
    await_serving(h);
}

static void leave(struct virtual_host *h)
{
    log_debug("%s leaves", h->name);
    virtual_boxes_prolong(h, virtual_between(1, 8) * SECOND_US);
    virtual_node_hand_over(h);
    await_down(h);
}

static void drain(struct virtual_host *h)
{
    log_debug("%s drains", h->name);
    virtual_boxes_prolong(h, virtual_between(1, 8) * SECOND_US);
    for (int step = 0; step < 2; step++) {
        struct virtual_host *was = virtual_be(h);
        runs_set_draining(h->node, step == 0);
        (void)virtual_be(was);
        pass_seconds(step == 0 ? virtual_between(2, 10) : 0);
    }
}

/* A moment, some seconds less than the lease, or more than the lease. */
static uint64_t choose_seconds(void)
{
    const uint64_t kind = virtual_between(0, world.rough ? 4 : 1);

    world.n->outlasted += kind == 4 ? 1 : 0;
    return kind < 2   ? virtual_between(0, 3)
           : kind < 4 ? virtual_between(4, world.lease_s - 8)
                      : world.lease_s + virtual_between(NOTICED_S, 2 * NOTICED_S);
}

/* What runs there goes on for a while after the silence; sometimes for so long that an attempt
 * which nobody stops is noticed. */
static void prolong(struct virtual_host *h, uint64_t seconds)
{
    const uint64_t more_s = seconds > world.lease_s ? 25 : virtual_between(1, 8);

    virtual_boxes_prolong(h, (seconds + more_s) * SECOND_US);
    world.calm_us =
        in_seconds(seconds + more_s) > world.calm_us ? in_seconds(seconds + more_s) : world.calm_us;
}

static struct ledger_silence *silence(struct virtual_host *h, enum fault fault, uint64_t seconds)
{
    static const char *const verbs[] = { "quits", "stops", "is killed", "stalls", "loses power" };

    log_debug("%s %s, for %llu s", h->name, verbs[fault], (unsigned long long)seconds);
    prolong(h, seconds);
    world.n->silences++;
    if (fault == QUIT) {
        virtual_node_quit(h);
    } else if (fault == STOP) {
        virtual_node_leave(h);
    } else if (fault == STALL) {
        h->hung_until_us = in_seconds(seconds);
        virtual_split_note_other_fault(seconds * SECOND_US);
    } else {
        virtual_node_kill(h, fault == POWER);
    }
    struct ledger_silence *s = ledger_silence_begins(h);
    s->is_fenced = world.has_minority_wait;
    return s;
}

static uint32_t count_full_members(struct virtual_host *const *hosts, uint32_t len)
{
    uint32_t count = 0;

    for (uint32_t i = 0; i < len; i++) {
        count += hosts[i]->is_runner ? 0 : 1;
    }
    return count;
}

static void activate_node(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);

    fitness_stop_awaiting_nodes(h->node);
    (void)virtual_be(was);
}

/* Nodes that have all restarted wait for the dead nodes, unless they are the majority. The operator
 * ends that wait with `agent nodes activate`. */
static void activate_minority(struct virtual_host *const *hosts, uint32_t len)
{
    const uint32_t full_members = count_full_members(hosts, len);

    if (full_members != count_up() || world.deaths < full_members) {
        return;
    }
    pass_seconds(3);
    for (uint32_t i = 0; i < len; i++) {
        activate_node(hosts[i]);
    }
}

/* No machine waits for another: a node that stops may itself wait for a run's owner to return. */
static void start_each_when_down(struct virtual_host *const *hosts, uint32_t len)
{
    const uint64_t until_us = in_seconds(DOWN_MAX_S);
    uint32_t stopping = BIT(len) - 1;

    for (;; pass_ticks(1)) {
        for (uint32_t i = 0; i < len; i++) {
            if ((stopping & BIT(i)) != 0 && virtual_node_is_down(hosts[i])) {
                log_debug("%s starts", hosts[i]->name);
                virtual_node_start(hosts[i]);
                stopping &= ~BIT(i);
            }
            virtual_check((stopping & BIT(i)) == 0 || virtual_now_us() < until_us,
                          "%s does not end", hosts[i]->name);
        }
        if (stopping == 0) {
            return;
        }
    }
}

/* So many nodes are away together. */
static void interrupt(struct virtual_host *const *hosts, uint32_t len, uint64_t seconds)
{
    const enum fault fault = (enum fault)virtual_between(QUIT, world.rough ? POWER : STOP);
    struct ledger_silence *silences[HOSTS];

    for (uint32_t i = 0; i < len; i++) {
        silences[i] = silence(hosts[i], fault, seconds);
    }
    pass_seconds(seconds);
    if (fault != STALL) {
        start_each_when_down(hosts, len);
    }
    for (uint32_t i = 0; i < len; i++) {
        await_serving(hosts[i]);
        silences[i]->until_us = virtual_now_us();
    }
    if (fault != STALL && world.deaths != 0 && in_seconds(world.lease_s) > world.calm_us) {
        world.calm_us = in_seconds(world.lease_s); /* they do not know since when a node is dead */
    }
    if (fault != STALL) {
        activate_minority(hosts, len);
    }
}

static uint32_t list_serving_hosts(struct virtual_host *ret[HOSTS])
{
    uint32_t len = 0;

    for (uint32_t i = 0; i < HOSTS; i++) {
        if (is_serving(&virtual_hosts[i])) {
            ret[len++] = &virtual_hosts[i];
        }
    }
    return len;
}

static void restart_all(bool at_once)
{
    struct virtual_host *hosts[HOSTS];
    const uint32_t len = list_serving_hosts(hosts);

    for (uint32_t i = 0; i < (at_once ? 1 : len); i++) {
        interrupt(&hosts[i], at_once ? len : 1, virtual_between(0, 2));
        pass_seconds(virtual_between(0, 2));
    }
}

static bool is_alive_at(const struct virtual_host *h, const struct virtual_host *other)
{
    struct gossip_view v;

    return gossip_find(gossip_shell_core(h->gossip), str_of(other->name), &v) &&
           v.state == GOSSIP_ALIVE;
}

/* A split lasts until gossip has found the other side again. Two nodes that still suspect each
 * other have not: they may declare each other dead a moment after the network is repaired. */
static bool is_split(void)
{
    for (uint32_t i = 0; i < HOSTS * HOSTS; i++) {
        const struct virtual_host *a = &virtual_hosts[i / HOSTS];
        const struct virtual_host *b = &virtual_hosts[i % HOSTS];
        if (a != b && is_serving(a) && is_serving(b) && !is_alive_at(a, b) && !is_alive_at(b, a)) {
            return true;
        }
    }
    return false;
}

/* The two nodes, which may be the same, are cut off from the rest. */
static void split(struct virtual_host *const hosts[2], uint64_t seconds)
{
    struct ledger_silence *s = ledger_silence_begins(NULL);

    log_debug("%s and %s are cut off, for %llu s", hosts[0]->name, hosts[1]->name,
              (unsigned long long)seconds);
    world.n->silences++;
    s->is_fenced = world.has_minority_wait &&
                   count_up() != 2 * count_full_members(hosts, hosts[0] == hosts[1] ? 1 : 2);
    prolong(pick_serving_host(true), seconds);
    virtual_split_begin(BIT(hosts[0]->i) | BIT(hosts[1]->i));
    pass_seconds(seconds);
    virtual_split_end();
    for (unsigned waited = 0; is_split(); waited++) {
        virtual_check(waited < 30, "a split does not heal");
        pass_seconds(1);
    }
    s->until_us = virtual_now_us();
}

static void die(struct virtual_host *h)
{
    struct virtual_host *hosts[HOSTS];
    const uint32_t len = list_serving_hosts(hosts);
    struct ledger_silence *s = silence(h, POWER, world.lease_s + NOTICED_S);

    world.deaths += h->is_runner ? 0 : 1;
    world.n->outlasted++;
    pass_seconds(NOTICED_S);
    /* Survivors that are a minority, or the second of two halves, wait for the operator. */
    bool waits = world.deaths > count_up();
    for (uint32_t i = 0; i < len; i++) { /* a node that joined after a death counts fewer voters */
        waits = waits || (hosts[i] != h && fitness_is_in_second_half(hosts[i]->node));
    }
    if (world.has_minority_wait && waits) {
        for (uint32_t i = 0; i < len; i++) {
            if (hosts[i] != h) {
                activate_node(hosts[i]);
            }
        }
    }
    pass_seconds(world.lease_s);
    s->until_us = virtual_now_us(); /* the other nodes do without it */
}

static void play_event(void)
{
    struct virtual_host *const hosts[] = { pick_serving_host(true), pick_serving_host(true) };
    const uint64_t what = virtual_between(0, world.rough ? 12 : 6);

    INSIST(hosts[0] != NULL && hosts[1] != NULL);
    const bool can_shrink = count_up() > 2 || hosts[0]->is_runner;
    world.n->changes += what < 3 ? 1 : 0;
    if (what == 0 || ((what == 1 || what == 7) && !can_shrink)) {
        join();
    } else if (what == 1) {
        leave(hosts[0]);
    } else if (what == 2) {
        drain(hosts[0]);
    } else if (what == 3 || what == 4) {
        restart_all(what == 4);
    } else if (what == 7) {
        die(hosts[0]);
    } else if (what == 8 || what == 12) {
        split(hosts, choose_seconds());
    } else {
        interrupt(hosts, what == 9 && hosts[0] != hosts[1] ? 2 : 1, choose_seconds());
    }
}

/* ---- the world ---- */

static void settle(void)
{
    const struct ledger_run *oldest = NULL;
    const uint64_t loaded_us = virtual_now_us();
    char id[ULID_TEXT_CAP];

    world.loaded = false;
    for (uint32_t s = 0; ledger_unfinished("", &oldest) != 0; s++) {
        virtual_check(s < SETTLE_MAX_S, "run %s of %s does not end", ulid_format(oldest->id, id),
                      oldest->job);
        pass_seconds(1);
    }
    while (ledger_last_end_us(SCHEDULED, NULL) < loaded_us || virtual_now_us() < world.calm_us) {
        pass_seconds(1); /* check_progress() ends this wait */
    }
}

static void judge(void)
{
    const struct ledger_limit written = { .jobs = WRITTEN, .most = 1 };

    for (uint32_t i = 0; i < HOSTS; i++) {
        virtual_boxes_kill(&virtual_hosts[i]); /* so that the ledger has every execution */
    }
    for (size_t i = 0; i < ARRAY_LEN(limits); i++) {
        ledger_check_limit(&limits[i], 0, UINT64_MAX, &world.n->seen);
    }
    for (uint32_t i = 0; i < world.limited_len; i++) {
        ledger_check_limit(&written, world.limited[i].from_us, world.limited[i].until_us,
                           &world.n->seen);
    }
    ledger_check_runs(&world.n->seen);
}

void virtual_limits(uint64_t seed, struct virtual_limits_counts *ret)
{
    static struct virtual_cluster cluster;

    memset(&world, 0, sizeof world);
    *ret = (struct virtual_limits_counts){ .seconds = 0 };
    world.n = ret;
    world.rough = seed % 4 != 0;
    world.has_minority_wait = seed % 3 != 0;
    world.has_runners = seed % 5 == 2 || seed % 5 == 4;
    /* A short lease makes a world cheaper. Sandboxes keep none below 30 s. */
    world.lease_s = world.has_minority_wait ? 30 : 20;
    world.lease_s = seed % 10 == 1 ? 60 : world.lease_s;
    world.calm_us = UINT64_MAX;
    cluster = (struct virtual_cluster){ .seed = seed, .nodes = HOSTS, .on_start = on_start };
    settings_defaults(&cluster.settings);
    cluster.has_splits = true;
    cluster.settings.cluster.lease_ms = world.lease_s * 1000;
    cluster.settings.cluster.minority_wait_ms =
        world.has_minority_wait ? VIRTUAL_MINORITY_WAIT_MS : 0;
    virtual_network = (struct virtual_network){ .delay_max_us = seed % 7 == 0 ? 20000 : 1000 };
    virtual_jobs = (struct virtual_jobs){ .run_min_us = 200000, .run_max_us = 7000000, .slots = 6 };
    virtual_sent = NULL;
    virtual_box_began = NULL;
    virtual_cluster_start(&cluster);
    ledger_start(world.lease_s * SECOND_US);
    const uint64_t began_us = virtual_now_us();
    for (uint64_t len = virtual_between(2, HOSTS - EVENTS); len > 0; len--) {
        join();
    }
    pass_seconds(5);
    apply_all();
    world.loaded = true;
    world.calm_us = virtual_now_us();
    for (uint32_t i = 0; i < EVENTS; i++) {
        pass_seconds(virtual_between(3, 8));
        if (i == 0 || virtual_chance(300)) {
            play_writes();
        }
        pass_ticks(virtual_between(0, 20));
        play_event();
    }
    pass_seconds(8);
    settle();
    judge();
    ret->seconds = (virtual_now_us() - began_us) / SECOND_US;
    ret->trace = virtual_trace();
    virtual_cluster_stop();
    ledger_stop();
}
