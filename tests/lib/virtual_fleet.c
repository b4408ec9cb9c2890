#include "tests/lib/virtual_fleet.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/cluster/uv_fitness.h"
#include "agent/jobs/uv_store.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/map.h"
#include "common/mem.h"
#include "tests/lib/virtual_cluster.h"
#include "tests/lib/virtual_snapshot.h"
#include "tests/lib/virtual_split.h"

enum {
    HOSTS = 24,
    RUNS_MAX = 4096,
    KEYS_MAX = 512,
    BATCH_LEN = 12,
    TICK_US = 100000,
    SECOND_US = 1000000,
    DISK_US = 1000,
    SLOW_DISK_US = 400000,
    REPAIR_AFTER_S = 15,
    REPAIRED_S = 25, /* after that */
    TOLD_S = 3,      /* an end has reached the replicas by then */
    LEAVE_MAX_S = 120,
    SETTLE_MAX_S = 400, /* the third try of a call-back comes after five minutes */
    FAILOVER_MAX_S = 90,
    CHURN_WAIT_MAX_S = 20,
    CHURN_ROUNDS = 4,
    STEADY_HOSTS = 3, /* the churn passes the first so many hosts by */
    ROUND_S = 10,     /* between two looks at the fan-in */
    FIRING_S = 20,
    FIRINGS_MAX = 256,
    END_CAP = 128,
    RETRIES = 100,
    REPLICATED_BYTES = 64 * 1024, /* the launchers' large outputs are more */
};

struct tracked {
    struct ulid id;
    bool accepted, has_follower, has_callback, may_be_lost;
    bool exposed;       /* a machine went without notice before the end could reach the replicas */
    bool ended_offline; /* a program exits with 1 while its machine is cut off */
    uint32_t begun, followers, owners;
    uint32_t interrupted; /* attempts that outlasted the grace of a stopping node */
    uint64_t ended_us;
    int64_t scheduled_us;
    const struct virtual_host *success_at; /* told of its success, and still has that disk */
    /* The receiver's record. */
    char end[END_CAP];            /* webhook-id and time of the first success that it heard of */
    uint32_t tries, tries_max;    /* it answers the last try with 200 */
    bool took_success, took_lost; /* took: answered with 200 */
};

static struct {
    struct virtual_fleet_counts *n;
    bool rough, zones, loaded, stalls;
    uint32_t size, next_host;
    uint64_t loss_us; /* a machine last went without notice */
    struct tracked runs[RUNS_MAX];
    uint32_t runs_len;
    struct map by_id;
    struct ulid keys[KEYS_MAX]; /* zero: not answered yet */
    uint32_t keys_len;
    struct ulid pair[2];              /* the runs of the fan-in's round; zero: not answered yet */
    uint64_t round_us;                /* the next look at it */
    struct ulid firings[FIRINGS_MAX]; /* by planned time */
    int64_t first_firing;             /* its planned time, in periods */
    uint32_t tries_max;               /* for the runs that the receiver hears of next */
    struct virtual_host *doomed; /* is cut off when it tells the success of a run without retries */
    uint32_t pending;            /* answers to the final questions */
    const char *why;             /* the final state is not reached */
    struct {
        struct virtual_host *host;  /* is going down, or is down; or NULL */
        bool is_stop;               /* it stops as on SIGTERM, and does not leave */
        uint64_t since_us, next_us; /* next_us is 0 in a world without churn */
    } churn;
    char payload[VIRTUAL_PAYLOAD_LARGE];
} fleet;

static struct tracked *track(struct ulid id)
{
    struct tracked *x = map_get(&fleet.by_id, ulid_key(&id));

    if (x == NULL) {
        virtual_check(fleet.runs_len < RUNS_MAX, "there are more runs than clients asked for");
        x = &fleet.runs[fleet.runs_len++];
        x->id = id;
        INSIST(map_add(&fleet.by_id, ulid_key(&x->id), x) == 0);
    }
    return x;
}

static const char *name_of(const struct tracked *x)
{
    static char text[ULID_TEXT_CAP];

    return ulid_format(x->id, text);
}

/* ---- what launchers and watchers see ---- */

/* May the replicas have lacked the run's end at the last loss? */
static bool may_be_untold(const struct tracked *x)
{
    return x->ended_us == 0 || x->ended_us + TOLD_S * (uint64_t)SECOND_US > fleet.loss_us;
}

static void note_firing(struct tracked *x)
{
    const int64_t at = x->scheduled_us / SECOND_US / FIRING_S;
    struct ulid *run = &fleet.firings[at % FIRINGS_MAX];

    virtual_check(ulid_is_zero(*run) || ulid_eq(*run, x->id),
                  "run %s is the second one for its time of the schedule", name_of(x));
    fleet.n->firings += ulid_is_zero(*run) ? 1 : 0;
    *run = x->id;
    x->accepted = true;
    fleet.first_firing =
        fleet.first_firing == 0 || at < fleet.first_firing ? at : fleet.first_firing;
}

static void on_began(const struct virtual_host *h, struct ulid run, uint32_t attempt)
{
    struct tracked *x = track(run);
    /* An owner that wakes from a stall may start an attempt before it hears of the failover. */
    const bool excused = (fleet.loss_us != 0 && may_be_untold(x)) || (fleet.stalls && x->exposed);

    log_debug("attempt %u of run %s begins", attempt, name_of(x));
    virtual_check(x->begun == 0 || !x->may_be_lost,
                  "run %s allows no retry, and begins again on %s", name_of(x), h->name);
    virtual_check(x->begun++ <= x->interrupted || excused, "run %s begins again on %s", name_of(x),
                  h->name);
    if (x->scheduled_us != 0) {
        note_firing(x);
    }
}

/* A run that allows no retry is lost with its machine, or when it outlasts a stop's grace. */
static bool is_loss_expected(const struct tracked *x)
{
    return x->may_be_lost && (x->exposed || x->interrupted != 0);
}

static bool is_failure_expected(const struct tracked *x)
{
    return x->may_be_lost && x->ended_offline;
}

static void count_interruption(const struct virtual_execution *x)
{
    track(x->run)->ended_offline |= x->host->is_offline;
    if (!x->completed && x->host == fleet.churn.host && fleet.churn.is_stop) {
        track(x->run)->interrupted++;
    }
}

static void on_change(void *arg, const struct run *run)
{
    struct virtual_host *h = arg;
    struct tracked *x = track(run->id);
    AUTO_JSON struct json_doc *cause = NULL;
    struct ulid parent;
    struct str text;

    log_debug("run %s, epoch %u, attempt %u: %s on '%s'", name_of(x), run->epoch, run->attempt,
              run_state_name((enum run_state)run->state), run->node);
    if (h->dying || run_owner(run) != h->node->id32) {
        return;
    }
    x->ended_us = x->ended_us == 0 && run_is_ended(run) ? virtual_now_us() : x->ended_us;
    x->scheduled_us = run->trigger == RUN_TRIGGER_SCHEDULE ? run->scheduled_us : 0;
    x->may_be_lost = strcmp(run->job, "once") == 0;
    if (run->state == RUN_SUCCEEDED && x->success_at == NULL) {
        x->success_at = h;
        h->group = h == fleet.doomed && x->may_be_lost ? 1 : h->group;
    }
    if (!x->accepted && run->trigger == RUN_TRIGGER_AFTER) {
        INSIST(json_parse(run->cause, strlen(run->cause), NULL, &cause, NULL) == 0 &&
               json_str(json_get(json_root(cause), "run"), &text) &&
               ulid_parse(text, &parent) == 0);
        x->accepted = true;
        fleet.n->followers++;
        virtual_check(track(parent)->followers++ == 0 || fleet.rough,
                      "run %s has started its follower twice", name_of(track(parent)));
    }
}

static void on_start(struct virtual_host *h)
{
    INSIST(watch_run(h->node, NULL, on_change, h) != NULL);
}

/* ---- the receiver of call-backs ---- */

static int on_callback(const char *webhook_id, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct str subject;
    struct str type;
    struct str time;
    struct ulid id;
    char end[END_CAP];

    INSIST(json_parse(body.p, body.n, NULL, &doc, NULL) == 0);
    INSIST(json_str(json_get(json_root(doc), "subject"), &subject) &&
           json_str(json_get(json_root(doc), "type"), &type) &&
           json_str(json_get(json_root(doc), "time"), &time) && ulid_parse(subject, &id) == 0);
    struct tracked *x = track(id);
    const bool succeeded = str_eqs(type, "agent.run.succeeded");
    (void)snprintf(end, sizeof end, "%s at %.*s", webhook_id, STR_ARG(time));
    log_debug("the receiver hears %.*s: %s", STR_ARG(type), end);
    virtual_check(succeeded || (str_eqs(type, "agent.run.lost") && is_loss_expected(x)) ||
                      (str_eqs(type, "agent.run.failed") && is_failure_expected(x)),
                  "the receiver hears %.*s of run %s", STR_ARG(type), name_of(x));
    if (succeeded && x->end[0] == '\0') {
        memcpy(x->end, end, sizeof end);
    }
    const bool is_same_id = strncmp(x->end, end, strlen(webhook_id) + 1) == 0;
    virtual_check(!succeeded || (x->exposed && (is_same_id || x->begun > 1)) ||
                      strcmp(x->end, end) == 0,
                  "the receiver hears of two ends: %s, and %s", x->end, end);
    fleet.n->calls++;
    if (x->tries++ == 0) {
        x->tries_max = (uint32_t)virtual_between(1, fleet.tries_max);
    }
    if (x->tries < x->tries_max) {
        return virtual_chance(500) ? 503 : -ECONNRESET;
    }
    *(succeeded ? &x->took_success : &x->took_lost) = true;
    return 200;
}

/* ---- clients ---- */

static bool is_serving(const struct virtual_host *h)
{
    return virtual_node_is_ready(h) && !h->node->draining && !h->is_offline &&
           h->hung_until_us <= virtual_now_us();
}

static struct virtual_host *some_server(void)
{
    const uint64_t first = virtual_between(0, HOSTS - 1);

    for (uint32_t i = 0; i < HOSTS; i++) {
        if (is_serving(&virtual_hosts[(first + i) % HOSTS])) {
            return &virtual_hosts[(first + i) % HOSTS];
        }
    }
    return NULL;
}

/* arg: the run that its key names, or NULL. */
static void on_submitted(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    struct virtual_host *h = virtual_be(NULL);
    struct ulid *keyed = arg;

    (void)virtual_be(h);
    virtual_check(error == NULL || error->code != ANSWER_INVALID_OPTIONS, "a submit is invalid: %s",
                  error != NULL ? error->detail : "");
    if (error != NULL || h->dying) {
        return;
    }
    struct tracked *x = track(run->id);
    if (keyed != NULL) {
        virtual_check(ulid_is_zero(*keyed) || ulid_eq(*keyed, run->id),
                      "a key names a second run at %s: %s", h->name, name_of(x));
        *keyed = run->id;
    }
    fleet.n->replayed += replayed ? 1 : 0;
    fleet.n->runs += replayed ? 0 : 1;
    x->accepted = true;
    x->has_follower = strcmp(run->job, "first") == 0 || run->batch_len != 0;
    x->has_callback = x->has_follower || strcmp(run->job, "once") == 0;
    for (uint32_t i = 1; i <= run->batch_len; i++) {
        track(ulid_plus(run->id, i))->accepted = true;
    }
}

static void submit_batch(struct virtual_host *h)
{
    char body[64];
    char name[32];
    const int len =
        snprintf(body, sizeof body,
                 "{\"count\":%d,\"batch\":{\"concurrency\":1,\"then\":\"report\"}}", BATCH_LEN);

    (void)snprintf(name, sizeof name, "batch-%llu", (unsigned long long)virtual_now_us());
    INSIST(files_write(h->node->dirs.spool, name, body, (size_t)len) == 0);
    const struct runs_submit_args s = { .job = STR("lines"),
                                        .spool_name = str_of(name),
                                        .payload_bytes = (uint64_t)len };
    runs_submit_batch(h->node, &s, RUNS_BATCH_ONE, STR(""), on_submitted, NULL);
}

static void submit(struct virtual_host *h)
{
    struct runs_submit_args s = { .job = STR("first"), .payload = { fleet.payload, 0 } };
    struct ulid *keyed = NULL;
    char key[32];

    if (virtual_chance(400) && fleet.keys_len < KEYS_MAX) {
        const bool repeats = fleet.keys_len != 0 && virtual_chance(600);
        const uint64_t k = repeats ? virtual_between(0, fleet.keys_len - 1) : fleet.keys_len++;
        (void)snprintf(key, sizeof key, "key-%llu", (unsigned long long)k);
        s.idempotency_key = str_of(key);
        keyed = &fleet.keys[k];
    } else if (virtual_chance(600)) {
        s.payload.n = virtual_chance(300) ? VIRTUAL_PAYLOAD_LARGE : VIRTUAL_PAYLOAD_SMALL;
        s.document = virtual_chance(300) ? STR("{\"delay\":\"40s\"}") : STR("");
    } else {
        s.job = STR("once");
    }
    runs_submit(h->node, &s, on_submitted, keyed);
}

static uint32_t starts_of_round(void)
{
    return ulid_is_zero(fleet.pair[0]) || ulid_is_zero(fleet.pair[1])
               ? 0
               : track(fleet.pair[0])->followers + track(fleet.pair[1])->followers;
}

/* A round of the fan-in begins when the round before has started its follower. A submit without an
 * answer is repeated under its key. Nodes that have just come back get none: such a node may count
 * an end for a round that is over (agent/triggers/after/README.md). */
static void play_fan_in(void)
{
    static const char *const jobs[] = { "left", "right" };
    char key[32];

    virtual_check(starts_of_round() <= 1 || fleet.rough, "a fan-in has started its job twice");
    if (starts_of_round() != 0 && fleet.loaded) {
        memset(fleet.pair, 0, sizeof fleet.pair);
        fleet.n->rounds++;
    }
    for (size_t i = 0; i < ARRAY_LEN(jobs); i++) {
        struct virtual_host *h = ulid_is_zero(fleet.pair[i]) ? some_server() : NULL;
        if (h != NULL) {
            struct virtual_host *was = virtual_be(h);
            (void)snprintf(key, sizeof key, "%s-%u", jobs[i], fleet.n->rounds);
            const struct runs_submit_args s = { .job = str_of(jobs[i]),
                                                .idempotency_key = str_of(key) };
            runs_submit(h->node, &s, on_submitted, &fleet.pair[i]);
            (void)virtual_be(was);
        }
    }
}

static void check_wait(uint64_t since_us, uint64_t *longest_us, const char *what, const char *name)
{
    const uint64_t waited_us = virtual_now_us() - since_us;

    virtual_check(waited_us <= CHURN_WAIT_MAX_S * (uint64_t)SECOND_US, "%s %s takes over %d s",
                  what, name, CHURN_WAIT_MAX_S);
    *longest_us = waited_us > *longest_us ? waited_us : *longest_us;
}

/* One machine after the other stops or leaves, and starts again. */
static void advance_churn(void)
{
    struct virtual_host *h = fleet.churn.host;
    const uint64_t now_us = virtual_now_us();

    if (h != NULL && !virtual_node_is_down(h)) {
        check_wait(fleet.churn.since_us, &fleet.n->leave_max_us, "the stop of", h->name);
        fleet.churn.next_us = now_us + SECOND_US;
    } else if (h != NULL && now_us >= fleet.churn.next_us) {
        *(h->has_left ? &fleet.n->left : &fleet.n->restarted) += 1;
        virtual_node_start(h);
        fleet.churn.host = NULL;
        fleet.churn.next_us = now_us + virtual_between(3 * SECOND_US, 7 * SECOND_US);
    } else if (fleet.loaded && fleet.churn.next_us != 0 && now_us >= fleet.churn.next_us) {
        h = fleet.churn.host = &virtual_hosts[virtual_between(STEADY_HOSTS, fleet.size - 1)];
        fleet.churn.since_us = now_us;
        log_debug("%s stops or leaves", h->name);
        fleet.churn.is_stop = virtual_chance(500);
        (fleet.churn.is_stop ? virtual_node_leave : virtual_node_hand_over)(h);
    }
}

static void pass_seconds(uint64_t seconds)
{
    for (uint64_t i = 0; i < seconds * SECOND_US / TICK_US; i++) {
        virtual_run(virtual_now_us() + TICK_US);
        struct virtual_host *h = fleet.loaded && virtual_chance(50) ? some_server() : NULL;
        if (h != NULL) {
            struct virtual_host *was = virtual_be(h);
            (virtual_chance(40) ? submit_batch : submit)(h);
            (void)virtual_be(was);
        }
        if (virtual_now_us() >= fleet.round_us) {
            fleet.round_us = virtual_now_us() + ROUND_S * (uint64_t)SECOND_US;
            play_fan_in();
        }
        advance_churn();
    }
}

static void on_applied(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    virtual_check(error == NULL, "a document is refused: %s", error != NULL ? error->detail : "");
}

static void apply(const char *name, unsigned retries, const char *more)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    char text[256];

    (void)snprintf(text, sizeof text,
                   "{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"],"
                   "\"retries\":{\"max\":%u,\"delay\":\"0s\"}%s}",
                   retries, more);
    node_job_put(virtual_hosts[0].node, CALLER_NODE, str_of(name), str_of(text), 0, on_applied,
                 NULL);
    (void)virtual_be(was);
}

static void apply_jobs(void)
{
    static const char callback[] = ",\"callbacks\":[{\"url\":\"http://" VIRTUAL_RECEIVER "/\"}]";
    char schedule[128];

    /* After a zone's death the survivors may wait for 40 s as a minority. With clocks that are 30 s
     * apart, that outage exceeds the default start_deadline. */
    (void)snprintf(schedule, sizeof schedule,
                   ",\"triggers\":{\"schedules\":[{\"cron\":\"@every %ds\"%s}]}", FIRING_S,
                   fleet.zones ? ",\"catch_up\":\"all\"" : "");
    apply("first", RETRIES, callback);
    apply("follower", RETRIES, ",\"triggers\":{\"after\":[{\"job\":\"first\"}]}");
    apply("once", 0, callback);
    apply("lines", RETRIES, callback);
    apply("report", RETRIES, "");
    apply("left", RETRIES, "");
    apply("right", RETRIES, "");
    apply("both", RETRIES, ",\"triggers\":{\"after\":[{\"jobs\":[\"left\",\"right\"]}]}");
    apply("scheduled", RETRIES, schedule);
}

/* ---- machines ---- */

static uint32_t count_up(void)
{
    uint32_t len = 0;

    for (uint32_t i = 0; i < HOSTS; i++) {
        len += virtual_node_is_down(&virtual_hosts[i]) ? 0 : 1;
    }
    return len;
}

static void join(uint32_t len)
{
    for (uint32_t i = 0; i < len && fleet.next_host < HOSTS; i++) {
        log_debug("n%u joins", fleet.next_host);
        virtual_node_start(&virtual_hosts[fleet.next_host++]);
        fleet.n->joined++;
    }
    pass_seconds(virtual_between(4, 8));
}

static void await_down(struct virtual_host *h)
{
    for (uint32_t s = 0; !virtual_node_is_down(h); s++) {
        virtual_check(s < LEAVE_MAX_S, "%s does not end", h->name);
        pass_seconds(1);
    }
}

static void set_disks(uint64_t write_us)
{
    for (uint32_t i = 0; i < HOSTS; i++) {
        virtual_hosts[i].disk_us = write_us;
    }
}

/* So many of the oldest machines leave at about the same time, sometimes while the disks of the
 * other machines are slow. */
static void leave(uint32_t len)
{
    struct virtual_host *leaving[HOSTS];
    uint32_t have = 0;

    set_disks(virtual_chance(300) ? SLOW_DISK_US : DISK_US);
    for (uint32_t i = 0; i < HOSTS && have < len; i++) {
        if (!virtual_node_is_down(&virtual_hosts[i])) {
            log_debug("n%u leaves", i);
            leaving[have++] = &virtual_hosts[i];
            virtual_hosts[i].disk_us = DISK_US;
            virtual_node_hand_over(&virtual_hosts[i]);
            pass_seconds(virtual_between(0, 1));
        }
    }
    for (uint32_t i = 0; i < have; i++) {
        await_down(leaving[i]);
        fleet.n->left++;
    }
    set_disks(DISK_US);
}

static void note_loss(void)
{
    fleet.loss_us = virtual_now_us();
    for (uint32_t i = 0; i < fleet.runs_len; i++) {
        fleet.runs[i].exposed |= may_be_untold(&fleet.runs[i]);
    }
}

static void power_off(struct virtual_host *h)
{
    log_debug("%s goes down", h->name);
    note_loss();
    virtual_node_kill(h, true);
}

static void note_disk_gone(const struct virtual_host *h)
{
    for (uint32_t i = 0; i < fleet.runs_len; i++) {
        fleet.runs[i].success_at = fleet.runs[i].success_at == h ? NULL : fleet.runs[i].success_at;
    }
}

/* New machines bring a side that waits no vote, so the operator uses `agent nodes activate`. */
static void activate_survivors(void)
{
    pass_seconds(15);
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + HOSTS; h++) {
        struct virtual_host *was = virtual_be(h);
        if (!virtual_node_is_down(h) && !fitness_may_drop_voters(h->node)) {
            fitness_stop_awaiting_nodes(h->node);
        }
        (void)virtual_be(was);
    }
}

/* The oldest machine, or all machines of its zone. */
static void die(bool whole_zone)
{
    const uint32_t were_up = count_up();
    uint32_t killed = 0;
    uint32_t first = 0;

    while (virtual_node_is_down(&virtual_hosts[first])) {
        first++;
    }
    for (uint32_t i = first; i < (whole_zone ? HOSTS : first + 1); i += 2) {
        if (!virtual_node_is_down(&virtual_hosts[i])) {
            power_off(&virtual_hosts[i]);
            note_disk_gone(&virtual_hosts[i]);
            fleet.n->died++;
            killed++;
        }
    }
    if (2 * killed >= were_up) {
        activate_survivors();
    }
    pass_seconds(REPAIR_AFTER_S + REPAIRED_S);
}

/* The new machine has a slow disk, and its share of the replicas is still on the way. */
static void die_while_replicas_move(void)
{
    struct virtual_host *h = &virtual_hosts[fleet.next_host++];

    INSIST(fleet.next_host <= HOSTS);
    log_debug("%s joins", h->name);
    virtual_node_start(h);
    fleet.n->joined++;
    h->disk_us = SLOW_DISK_US;
    virtual_run(virtual_now_us() + virtual_between(SECOND_US / 2, 3 * SECOND_US));
    die(false);
    h->disk_us = DISK_US;
}

static void come_back(struct virtual_host *h, uint64_t after_s, bool wiped)
{
    await_down(h);
    pass_seconds(after_s);
    if (wiped) {
        virtual_node_lose_disk(h);
        note_disk_gone(h);
    }
    log_debug("%s comes back%s", h->name, wiped ? " with an empty disk" : "");
    virtual_node_start(h);
    pass_seconds(wiped || after_s > 10 ? REPAIR_AFTER_S + REPAIRED_S : 5);
}

/* The machine goes down when it has told an end that no replica has yet. */
static void power_off_at_end(struct virtual_host *h)
{
    const struct runs_submit_args s = { .job = STR("once") };
    struct virtual_host *was = virtual_be(h);

    runs_submit(h->node, &s, on_submitted, NULL);
    (void)virtual_be(was);
    fleet.doomed = h;
    for (uint32_t i = 0; i < 5 * SECOND_US / TICK_US && h->group == 0; i++) {
        virtual_run(virtual_now_us() + TICK_US);
    }
    power_off(h);
    fleet.doomed = NULL;
    h->group = 0;
}

/* The process does not move for so long that the other nodes may take it for dead. */
static void stall(struct virtual_host *h)
{
    const uint64_t seconds = virtual_between(5, 14);

    log_debug("%s stalls", h->name);
    h->hung_until_us = virtual_now_us() + seconds * SECOND_US;
    virtual_split_note_other_fault(seconds * SECOND_US);
    fleet.stalls = true;
    for (uint64_t s = 0; s < seconds + TOLD_S; s++) {
        note_loss();
        pass_seconds(1);
    }
    fleet.stalls = false;
    pass_seconds(10);
}

/* The machine has no network for a moment, or for longer than cluster.repair_after. */
static void pull_cable(const struct virtual_host *h)
{
    virtual_split_begin(BIT(h->i));
    fleet.stalls = true;
    for (uint64_t s = virtual_between(3, REPAIR_AFTER_S + REPAIRED_S); s > 0; s--) {
        note_loss();
        pass_seconds(1);
    }
    virtual_split_end();
    for (uint32_t s = 0; !virtual_split_has_healed(); s++) {
        virtual_check(s < FAILOVER_MAX_S, "the split does not heal");
        note_loss();
        pass_seconds(1);
    }
    fleet.stalls = false;
    pass_seconds(REPAIRED_S);
}

/* The machine works on after a snapshot, goes down, and comes back with that snapshot. */
static void revert(struct virtual_host *h)
{
    virtual_snapshot_take(h);
    while (!virtual_snapshot_is_ripe(h)) {
        pass_seconds(virtual_between(1, 30));
    }
    power_off(h);
    await_down(h);
    virtual_snapshot_revert(h);
    note_disk_gone(h);
    come_back(h, virtual_between(1, 10), false);
    pass_seconds(REPAIR_AFTER_S + REPAIRED_S);
}

static void disturb(void)
{
    struct virtual_host *h = some_server();
    const uint64_t what = virtual_between(0, fleet.rough ? 7 : 0);

    INSIST(h != NULL);
    if (what == 0) { /* it leaves, and rejoins with its disk */
        virtual_node_hand_over(h);
        come_back(h, virtual_between(0, 10), false);
        fleet.n->restarted++;
    } else if (what == 1) {
        power_off(h);
        come_back(h, virtual_between(1, 10), true);
        fleet.n->wiped++;
    } else if (what == 2) {
        log_debug("the process of %s is killed", h->name);
        note_loss();
        virtual_node_kill(h, false);
        come_back(h, virtual_between(0, 10), false);
        pass_seconds(10);
        fleet.n->restarted++;
    } else if (what == 3) {
        stall(h);
        fleet.n->returned++;
    } else if (what == 4) {
        revert(h);
        fleet.n->wiped++;
    } else if (what >= 6 && count_up() >= 3) {
        pull_cable(h);
        fleet.n->returned++;
    } else {
        (virtual_chance(500) ? power_off_at_end : power_off)(h);
        come_back(h, REPAIR_AFTER_S + REPAIRED_S, false);
        fleet.n->returned++;
    }
}

static bool has_first_node(void)
{
    for (uint32_t i = 0; i < fleet.size; i++) {
        if (!virtual_node_is_down(&virtual_hosts[i])) {
            return true;
        }
    }
    return false;
}

static void replace_all(void)
{
    while (has_first_node()) {
        const bool dies = fleet.rough && virtual_chance(600);
        const bool whole_zone = dies && fleet.zones && virtual_chance(500);
        if (dies && !whole_zone && virtual_chance(500)) {
            die_while_replicas_move();
        } else if (dies) {
            join(fleet.size + (uint32_t)virtual_between(1, 2) - count_up());
            die(whole_zone);
            join(count_up() < fleet.size ? fleet.size - count_up() : 0);
            pass_seconds(whole_zone ? REPAIRED_S : 0);
        } else {
            join(fleet.size + (uint32_t)virtual_between(1, 2) - count_up());
            leave((uint32_t)virtual_between(1, count_up() - fleet.size));
        }
        if (virtual_chance(400)) {
            disturb();
        }
    }
}

static bool awaits_callback(const struct tracked *x)
{
    return x->has_callback && x->ended_us != 0 && !x->took_success && !x->took_lost &&
           x->tries_max <= 2;
}

/* A machine stays down, and keeps its place in the roster. The call-backs that it had still to send
 * do not wait for cluster.repair_after. */
static void fail_over_outboxes(struct settings settings)
{
    struct virtual_host *h = some_server();
    const uint32_t len = fleet.runs_len;
    uint32_t waited_s = 0;

    INSIST(h != NULL);
    settings.cluster.repair_after_ms = UINT64_C(3600) * 1000;
    virtual_cluster_reload(&settings);
    power_off_at_end(h);
    for (uint32_t i = 0; i < len; i++) {
        for (; awaits_callback(&fleet.runs[i]); waited_s++) {
            virtual_check(waited_s < FAILOVER_MAX_S, "the call-back of run %s does not fail over",
                          name_of(&fleet.runs[i]));
            pass_seconds(1);
        }
    }
    come_back(h, 0, false);
    fleet.n->returned++;
}

/* ---- while the churn goes on ---- */

static void leave_under_churn(struct virtual_host *h)
{
    log_debug("%s leaves", h->name);
    virtual_node_hand_over(h);
    for (const uint64_t since_us = virtual_now_us(); !virtual_node_is_down(h);) {
        pass_seconds(1);
        check_wait(since_us, &fleet.n->leave_max_us, "the leave of", h->name);
    }
    fleet.n->left++;
}

static void die_with_callbacks(struct virtual_host *h)
{
    const struct runs_submit_args s = { .job = STR("first") };
    struct virtual_host *was = virtual_be(h);

    for (unsigned i = 0; i < 10; i++) {
        runs_submit(h->node, &s, on_submitted, NULL);
    }
    (void)virtual_be(was);
    pass_seconds(4);
    const uint32_t len = fleet.runs_len;
    power_off(h);
    fleet.n->died++;
    const uint64_t due_us = fleet.loss_us + virtual_get_clock_skew_us();
    for (uint32_t i = 0; i < len; i++) {
        while (awaits_callback(&fleet.runs[i]) && fleet.runs[i].ended_us <= fleet.loss_us) {
            pass_seconds(1);
            if (virtual_now_us() > due_us) {
                check_wait(due_us, &fleet.n->callback_max_us, "the call-back of run",
                           name_of(&fleet.runs[i]));
            }
        }
    }
}

static void play_under_churn(void)
{
    fleet.churn.next_us = virtual_now_us();
    for (uint32_t round = 0; round < CHURN_ROUNDS; round++) {
        struct virtual_host *dead = &virtual_hosts[round % STEADY_HOSTS];
        struct virtual_host *leaving = &virtual_hosts[(round + 1) % STEADY_HOSTS];
        pass_seconds(virtual_between(10, 20));
        die_with_callbacks(dead);
        leave_under_churn(leaving);
        come_back(leaving, 0, false);
        come_back(dead, 0, false);
    }
}

/* ---- the final state ---- */

static void check_bytes(const struct virtual_host *h, const struct run *run)
{
    const struct tracked *x = track(run->id);
    AUTO_BODY struct body payload = { .form = BODY_NONE };
    struct sandbox_output_stat st = { .total = 0 };
    struct sandbox_output *o = NULL;

    virtual_check(run->payload_bytes == 0 ||
                      (bodies_open_payload(&h->node->dirs, run->id, &payload) == 0 &&
                       body_size(&payload) == run->payload_bytes),
                  "%s owns run %s without its payload", h->name, name_of(x));
    if (run->output_bytes == 0 || x->begun > 1 ||
        (fleet.rough && run->output_bytes > REPLICATED_BYTES)) {
        return;
    }
    virtual_check(bodies_open_output(&h->node->dirs, run->id, run->attempt, &o, NULL) == 0 &&
                      sandbox_output_stat(o, SANDBOX_STDOUT, &st, NULL) == 0 &&
                      st.total == run->output_bytes,
                  "%s owns run %s without its output of %llu bytes", h->name, name_of(x),
                  (unsigned long long)run->output_bytes);
    (void)sandbox_output_free(o);
}

static void on_record(void *arg, int status, const struct run *run, bool own)
{
    const struct virtual_host *h = arg;

    fleet.pending--;
    if (status != 0 || !own) {
        return;
    }
    struct tracked *x = track(run->id);
    x->owners++;
    if (!run_is_ended(run)) {
        fleet.why = "has not ended";
        return;
    }
    const bool is_lost = (run->state == RUN_LOST && is_loss_expected(x)) ||
                         (run->state == RUN_FAILED && is_failure_expected(x));
    virtual_check(run->state == RUN_SUCCEEDED || is_lost, "run %s ended as %s: %s", name_of(x),
                  run_state_name((enum run_state)run->state), run->detail);
    if (is_lost && x->success_at != NULL) {
        fleet.why = "is lost, though a node that came back had told its success";
    } else if (x->has_callback && !(is_lost ? x->took_lost : x->took_success)) {
        fleet.why = "has an end that the receiver has not taken";
    }
    check_bytes(h, run);
}

/* NULL: the run is as it should be. */
static const char *problem_of(struct tracked *x)
{
    x->owners = 0;
    fleet.why = NULL;
    for (uint32_t i = 0; i < HOSTS; i++) {
        struct virtual_host *h = &virtual_hosts[i];
        if (!virtual_node_is_down(h)) {
            struct virtual_host *was = virtual_be(h);
            fleet.pending++;
            job_store_get_known(h->node->store, NULL, x->id, on_record, h);
            (void)virtual_be(was);
        }
    }
    while (fleet.pending != 0) {
        virtual_run(virtual_now_us() + 1000);
    }
    return x->owners == 0                         ? "is lost"
           : x->owners > 1                        ? "has several owners"
           : x->has_follower && x->followers == 0 ? "has not started its follower"
                                                  : fleet.why;
}

/* NULL: the fan-in and the schedule have started all their runs. */
static const char *problem_of_triggers(int64_t firings)
{
    for (int64_t i = 0; i < firings; i++) {
        if (ulid_is_zero(fleet.firings[(fleet.first_firing + i) % FIRINGS_MAX])) {
            return "a time of the schedule has no run";
        }
    }
    return starts_of_round() == 0 ? "a fan-in has not started its job" : NULL;
}

static void settle(int64_t firings)
{
    uint32_t waited_s = 0;

    for (const char *why; (why = problem_of_triggers(firings)) != NULL; waited_s++) {
        virtual_check(waited_s < SETTLE_MAX_S, "%s", why);
        pass_seconds(1);
    }
    for (uint32_t i = 0; i < fleet.runs_len; i++) {
        struct tracked *x = &fleet.runs[i];
        for (const char *why; x->accepted && (why = problem_of(x)) != NULL; waited_s++) {
            virtual_check(waited_s < SETTLE_MAX_S, "run %s %s", name_of(x), why);
            pass_seconds(1);
        }
        fleet.n->replaced += x->took_lost && x->took_success ? 1 : 0;
    }
}

static void play_world(uint64_t seed, bool churns, struct virtual_fleet_counts *ret)
{
    static struct virtual_cluster cluster;

    memset(&fleet, 0, sizeof fleet);
    *ret = (struct virtual_fleet_counts){ .runs = 0 };
    fleet.n = ret;
    fleet.round_us = UINT64_MAX;
    fleet.rough = seed % 2 == 1 || churns;
    fleet.zones = seed % 3 == 0;
    fleet.size = (churns ? 6 : fleet.zones ? 4 : 2) + (uint32_t)(seed / 6 % 3);
    map_init(&fleet.by_id, SIZE_MAX, 1, 2);
    cluster = (struct virtual_cluster){
        .seed = seed, .nodes = HOSTS, .zones = fleet.zones ? 2 : 0, .on_start = on_start
    };
    cluster.has_splits = true;
    settings_defaults(&cluster.settings);
    cluster.settings.cluster.minority_wait_ms = VIRTUAL_MINORITY_WAIT_MS;
    cluster.settings.store.replicas = seed % 5 == 0 ? 3 : 2;
    cluster.settings.store.replicate_output_bytes = REPLICATED_BYTES;
    if (!churns) {
        cluster.settings.cluster.repair_after_ms = REPAIR_AFTER_S * UINT64_C(1000);
    }
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs = (struct virtual_jobs){
        .run_min_us = 5000, .run_max_us = 3000000, .write_permille = 600, .slots = 3
    };
    virtual_sent = NULL;
    virtual_box_began = on_began;
    virtual_box_ended = count_interruption;
    virtual_receive = on_callback;
    virtual_cluster_start(&cluster);
    for (uint32_t i = 0; churns && virtual_get_clock_skew_us() == 0 && i < HOSTS; i++) {
        virtual_hosts[i].wall_off_us = 0; /* a call-back is due by its former owner's clock */
    }
    const uint64_t began_us = virtual_now_us();
    join(fleet.size);
    apply_jobs();
    const uint64_t applied_us = virtual_now_us();
    pass_seconds(16);
    fleet.loaded = true;
    fleet.round_us = 0;
    fleet.tries_max = seed % 7 == 0 ? 3 : 2; /* 3: outboxes stay open for five minutes */
    pass_seconds(20);
    fleet.tries_max = 2;
    (churns ? play_under_churn : replace_all)();
    pass_seconds(10);
    fleet.loaded = false;
    if (fleet.rough && !churns) {
        fail_over_outboxes(cluster.settings);
    }
    settle((int64_t)((virtual_now_us() - applied_us) / SECOND_US / FIRING_S) - 1);
    ret->seconds = (virtual_now_us() - began_us) / SECOND_US;
    ret->trace = virtual_trace();
    virtual_cluster_stop();
    virtual_box_began = NULL;
    virtual_box_ended = NULL;
    virtual_receive = NULL;
    map_release(&fleet.by_id);
}

void virtual_fleet(uint64_t seed, struct virtual_fleet_counts *ret)
{
    play_world(seed, false, ret);
}

void virtual_fleet_play_churn(uint64_t seed, struct virtual_fleet_counts *ret)
{
    play_world(seed, true, ret);
}
