#include "tests/lib/virtual_fleet.h"

#include <stdio.h>
#include <string.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/jobs/uv_store.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/map.h"
#include "common/mem.h"
#include "tests/lib/virtual_cluster.h"

enum {
    HOSTS = 24,
    RUNS_MAX = 4096,
    KEYS_MAX = 512,
    BATCH_LEN = 12,
    TICK_US = 100000,
    SECOND_US = 1000000,
    REPAIR_AFTER_S = 15,
    REPAIRED_S = 25, /* after that */
    TOLD_S = 3,      /* an end has reached the replicas by then */
    LEAVE_MAX_S = 120,
    SETTLE_MAX_S = 300,
    REPLICATED_BYTES = 64 * 1024, /* the launchers' large outputs are more */
};

struct tracked {
    struct ulid id;
    bool accepted, is_first;
    uint32_t begun, followers, owners;
    uint64_t ended_us;
};

static struct {
    struct virtual_fleet_counts *n;
    bool rough, zones, loaded;
    uint32_t size, next_host;
    uint64_t loss_us; /* a machine last went without notice */
    struct tracked runs[RUNS_MAX];
    uint32_t runs_len;
    struct map by_id;
    struct ulid keys[KEYS_MAX]; /* zero: not answered yet */
    uint32_t keys_len;
    uint32_t pending; /* answers to the final questions */
    const char *why;  /* the final state is not reached */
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

    return base_id_text(x->id, text);
}

/* ---- what launchers and watchers see ---- */

static void on_began(const struct virtual_host *h, struct ulid run, uint32_t attempt)
{
    struct tracked *x = track(run);
    const bool excused =
        fleet.loss_us != 0 &&
        (x->ended_us == 0 || x->ended_us + TOLD_S * (uint64_t)SECOND_US > fleet.loss_us);

    log_debug("attempt %u of run %s begins", attempt, name_of(x));
    virtual_check(x->begun++ == 0 || excused, "run %s begins again on %s", name_of(x), h->name);
}

static void on_change(void *arg, const struct run *run)
{
    const struct virtual_host *h = arg;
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

/* ---- clients ---- */

static bool is_serving(const struct virtual_host *h)
{
    return virtual_node_is_ready(h) && !h->node->draining && h->hung_until_us <= virtual_now_us();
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
    if (error != NULL || h->dying) {
        return;
    }
    if (keyed != NULL) {
        virtual_check(ulid_is_zero(*keyed) || ulid_eq(*keyed, run->id),
                      "key %u names a second run at %s", (unsigned)(keyed - fleet.keys), h->name);
        *keyed = run->id;
    }
    fleet.n->replayed += replayed ? 1 : 0;
    fleet.n->runs += replayed ? 0 : 1;
    track(run->id)->accepted = true;
    track(run->id)->is_first = strcmp(run->job, "first") == 0;
    for (uint32_t i = 1; i <= run->batch_len; i++) {
        track(ulid_plus(run->id, i))->accepted = true;
    }
}

static void submit_batch(struct virtual_host *h)
{
    char body[64];
    char name[32];
    const int len = snprintf(body, sizeof body, "{\"count\":%d,\"concurrency\":1}", BATCH_LEN);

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
    }
    runs_submit(h->node, &s, on_submitted, keyed);
}

static void pass_seconds(uint64_t seconds)
{
    for (uint64_t i = 0; i < seconds * SECOND_US / TICK_US; i++) {
        virtual_run(virtual_now_us() + TICK_US);
        struct virtual_host *h = fleet.loaded && virtual_chance(60) ? some_server() : NULL;
        if (h != NULL) {
            struct virtual_host *was = virtual_be(h);
            (virtual_chance(40) ? submit_batch : submit)(h);
            (void)virtual_be(was);
        }
    }
}

static void on_applied(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    virtual_check(error == NULL, "a document is refused: %s", error != NULL ? error->detail : "");
}

static void apply(const char *name, const char *more)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    char text[256];

    (void)snprintf(text, sizeof text,
                   "{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"],"
                   "\"retries\":{\"max\":100,\"delay\":\"0s\"}%s}",
                   more);
    node_job_put(virtual_hosts[0].node, str_of(name), str_of(text), 0, on_applied, NULL);
    (void)virtual_be(was);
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

/* So many of the oldest machines leave at about the same time. */
static void leave(uint32_t len)
{
    struct virtual_host *leaving[HOSTS];
    uint32_t have = 0;

    for (uint32_t i = 0; i < HOSTS && have < len; i++) {
        if (!virtual_node_is_down(&virtual_hosts[i])) {
            log_debug("n%u leaves", i);
            leaving[have++] = &virtual_hosts[i];
            virtual_node_hand_over(&virtual_hosts[i]);
            pass_seconds(virtual_between(0, 1));
        }
    }
    for (uint32_t i = 0; i < have; i++) {
        await_down(leaving[i]);
        fleet.n->left++;
    }
}

static void power_off(struct virtual_host *h)
{
    log_debug("%s goes down", h->name);
    fleet.loss_us = virtual_now_us();
    virtual_node_kill(h, true);
}

/* The oldest machine, or all machines of its zone. */
static void die(bool whole_zone)
{
    uint32_t first = 0;

    while (virtual_node_is_down(&virtual_hosts[first])) {
        first++;
    }
    for (uint32_t i = first; i < (whole_zone ? HOSTS : first + 1); i += 2) {
        if (!virtual_node_is_down(&virtual_hosts[i])) {
            power_off(&virtual_hosts[i]);
            fleet.n->died++;
        }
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
    h->disk_us = 400000;
    virtual_run(virtual_now_us() + virtual_between(SECOND_US / 2, 3 * SECOND_US));
    die(false);
    h->disk_us = 1000;
}

static void come_back(struct virtual_host *h, uint64_t after_s, bool wiped)
{
    await_down(h);
    pass_seconds(after_s);
    if (wiped) {
        virtual_node_lose_disk(h);
    }
    log_debug("%s comes back%s", h->name, wiped ? " with an empty disk" : "");
    virtual_node_start(h);
    pass_seconds(wiped || after_s > 10 ? REPAIR_AFTER_S + REPAIRED_S : 5);
}

static void disturb(void)
{
    struct virtual_host *h = some_server();
    const uint64_t what = virtual_between(0, fleet.rough ? 2 : 0);

    INSIST(h != NULL);
    if (what == 0) { /* it leaves, and rejoins with its disk */
        virtual_node_hand_over(h);
        come_back(h, virtual_between(0, 10), false);
        fleet.n->restarted++;
    } else if (what == 1) {
        power_off(h);
        come_back(h, virtual_between(1, 10), true);
        fleet.n->wiped++;
    } else {
        power_off(h);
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
    track(run->id)->owners++;
    if (!run_is_ended(run)) {
        fleet.why = "has not ended";
        return;
    }
    virtual_check(run->state == RUN_SUCCEEDED, "run %s ended as %s: %s", name_of(track(run->id)),
                  run_state_name((enum run_state)run->state), run->detail);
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
            INSIST(job_store_get_known(h->node->store, NULL, x->id, on_record, h) == 0);
            (void)virtual_be(was);
        }
    }
    while (fleet.pending != 0) {
        virtual_run(virtual_now_us() + 1000);
    }
    return x->owners == 0                     ? "is lost"
           : x->owners > 1                    ? "has several owners"
           : x->is_first && x->followers == 0 ? "has not started its follower"
                                              : fleet.why;
}

static void settle(void)
{
    uint32_t waited_s = 0;

    for (uint32_t i = 0; i < fleet.runs_len; i++) {
        struct tracked *x = &fleet.runs[i];
        for (const char *why; x->accepted && (why = problem_of(x)) != NULL; waited_s++) {
            virtual_check(waited_s < SETTLE_MAX_S, "run %s %s", name_of(x), why);
            pass_seconds(1);
        }
    }
}

void virtual_fleet(uint64_t seed, struct virtual_fleet_counts *ret)
{
    static struct virtual_cluster cluster;

    memset(&fleet, 0, sizeof fleet);
    *ret = (struct virtual_fleet_counts){ .runs = 0 };
    fleet.n = ret;
    fleet.rough = seed % 2 == 1;
    fleet.zones = seed % 3 == 0;
    fleet.size = (fleet.zones ? 4 : 2) + (uint32_t)(seed / 6 % 3);
    map_init(&fleet.by_id, SIZE_MAX, 1, 2);
    cluster = (struct virtual_cluster){
        .seed = seed, .nodes = HOSTS, .zones = fleet.zones ? 2 : 0, .on_start = on_start
    };
    settings_defaults(&cluster.settings);
    cluster.settings.store.replicas = seed % 5 == 0 ? 3 : 2;
    cluster.settings.store.replicate_output_bytes = REPLICATED_BYTES;
    cluster.settings.cluster.repair_after_ms = REPAIR_AFTER_S * UINT64_C(1000);
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs = (struct virtual_jobs){
        .run_min_us = 5000, .run_max_us = 3000000, .write_permille = 600, .slots = 3
    };
    virtual_sent = NULL;
    virtual_box_began = on_began;
    virtual_cluster_start(&cluster);
    const uint64_t began_us = virtual_now_us();
    join(fleet.size);
    apply("first", "");
    apply("lines", "");
    apply("follower", ",\"triggers\":{\"after\":[{\"job\":\"first\"}]}");
    pass_seconds(16);
    fleet.loaded = true;
    pass_seconds(20);
    replace_all();
    pass_seconds(10);
    fleet.loaded = false;
    settle();
    ret->seconds = (virtual_now_us() - began_us) / SECOND_US;
    ret->trace = virtual_trace();
    virtual_cluster_stop();
    virtual_box_began = NULL;
    map_release(&fleet.by_id);
}
