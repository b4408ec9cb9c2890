#include "tests/lib/virtual_play.h"

#include <stdio.h>
#include <string.h>

#include "agent/node/uv_node.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "tests/lib/virtual_snapshot.h"
#include "tests/lib/virtual_split.h"

enum {
    TICK_US = 10000,
    SETTLE_US = 20 * 1000000,   /* at the start: all know all */
    SETTLED_US = 300 * 1000000, /* after the last fault */
    WIPE_US = 60 * 1000000, /* between two lost disks: what one held has other holders by then */
    CALM_US = 20 * 1000000, /* what faults set off has come by then */
    KEYS_US = 70 * 1000000, /* nodes leave out for a minute who did not answer about keys */
    AGAIN_US = 500000,      /* a client tries again */
    TRIES = 8,
    SECOND_US = 1000000,
};

/* A client that wants one run. Clients of one key want the same one. */
struct client {
    struct virtual_event ev;
    uint32_t tries, key; /* key 0: none */
    bool fails, done;
    size_t payload;
    uint64_t asked_us;
    struct virtual_host *at;
    struct ulid id;
};

struct key {
    struct ulid run;
    uint64_t begun_us;
};

/* A fault that ends by itself. */
struct trouble {
    struct virtual_event ev;
    struct virtual_host *at;
    bool mild; /* only its disk: nothing may go wrong for that */
};

static struct {
    struct virtual_play opt;
    struct virtual_counts *n;
    struct client *clients;
    uint32_t clients_len;
    struct key *keys;
    struct trouble *troubles; /* by the host's number; the last one is the split */
    char *payload;
    uint64_t fault_us; /* when the last one began or ended */
    uint64_t wiped_us;
    bool clean; /* the network is, and no program fails */
} play;

static bool in_trouble(const struct trouble *t)
{
    return t->ev.fn != NULL && t->ev.node.index != SIZE_MAX;
}

/* Has there been no fault for so long? */
static bool is_calm(uint64_t since_us, uint64_t us)
{
    for (uint32_t i = 0; i <= play.opt.nodes; i++) {
        if (in_trouble(&play.troubles[i]) && !play.troubles[i].mild) {
            return false;
        }
    }
    return since_us > play.fault_us + us;
}

static bool runs_calm(uint64_t since_us)
{
    return play.clean && is_calm(since_us, CALM_US);
}

/* ---- clients ---- */

static void client_submits(struct virtual_event *ev);

static struct virtual_host *some_host(uint32_t entries)
{
    bool busy = virtual_chance(900);
    uint64_t i = virtual_between(0, (busy ? entries : play.opt.nodes - play.opt.runners) - 1);

    return &virtual_hosts[i];
}

static void tries_again(struct client *c)
{
    if (++c->tries < TRIES) {
        virtual_in(&c->ev, NULL, AGAIN_US, client_submits);
    } else {
        c->done = true;
        play.n->denied++;
    }
}

/* One key, one run: but for faults, which may leave two sides that do not know of each other. */
static void key_given(const struct client *c)
{
    struct key *k = &play.keys[c->key];

    if (!ulid_is_zero(k->run) && !ulid_eq(k->run, c->id)) {
        virtual_check(!play.clean || !is_calm(k->begun_us, KEYS_US),
                      "two runs have the idempotency key %u, and all was calm", c->key);
    }
    k->run = c->id;
}

static void on_submitted(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    struct client *c = arg;

    if (c->at->dying) {
        return; /* the answer does not leave any more */
    }
    virtual_cancel(&c->ev); /* it waits no longer */
    if (error != NULL) {
        virtual_check(answer_code_status(error->code) == 503 ||
                          error->code == ANSWER_KEY_IN_FLIGHT || error->code == ANSWER_DISK_FULL ||
                          error->code ==
                              ANSWER_CONFLICT, /* it was taken over before it was accepted */
                      "a run is refused: %s, %s", answer_code_name(error->code), error->detail);
        tries_again(c);
        return;
    }
    c->done = true;
    c->id = run->id;
    log_debug("%s answers a submit with key %u%s", c->at->name, c->key, replayed ? ", again" : "");
    play.n->replayed += replayed ? 1 : 0;
    play.n->accepted += replayed ? 0 : 1;
    virtual_run_accepted(run->id, c->fails);
    if (c->key != 0) {
        key_given(c);
    }
}

/* The connection broke, or nobody answers. */
static void no_answer(struct virtual_event *ev)
{
    struct client *c = CONTAINER_OF(ev, struct client, ev);

    virtual_check(!is_calm(c->asked_us, CALM_US), "%s does not answer a submit", c->at->name);
    play.n->unanswered++;
    if (c->at->node != NULL) {
        query_forget(c->at->node, c);
    }
    if (c->key != 0) {
        tries_again(c);
    } else {
        c->done = true; /* it may be there or not */
    }
}

static void client_submits(struct virtual_event *ev)
{
    struct client *c = CONTAINER_OF(ev, struct client, ev);
    struct virtual_host *h = some_host(play.opt.entries);
    char key[32] = "";

    if (!virtual_node_is_ready(h) || h->hung_until_us > virtual_now_us()) {
        tries_again(c);
        return;
    }
    if (c->key != 0) {
        (void)snprintf(key, sizeof key, "key-%u", c->key);
    }
    const struct runs_submit_args s = {
        .document = c->fails ? STR("{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"]}")
                             : STR("{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"],"
                                   "\"retries\":{\"max\":100,\"delay\":\"0s\"}}"),
        .trigger = RUN_TRIGGER_API,
        .idempotency_key = str_of(key),
        .payload = { play.payload, c->payload },
    };
    struct virtual_host *was = virtual_be(h);
    c->at = h;
    c->asked_us = virtual_now_us();
    virtual_in(&c->ev, NULL, 10 * (uint64_t)SECOND_US, no_answer);
    runs_submit(h->node, &s, on_submitted, c);
    (void)virtual_be(was);
}

static void client_new(void)
{
    struct client *c = &play.clients[play.clients_len++];

    c->fails = virtual_chance(play.opt.fails_permille);
    c->payload = !virtual_chance(play.opt.payload_permille) ? 0
                 : virtual_chance(300)                      ? VIRTUAL_PAYLOAD_LARGE
                                                            : VIRTUAL_PAYLOAD_SMALL;
    c->key = virtual_chance(play.opt.keys_permille) ? play.clients_len : 0;
    play.keys[c->key].begun_us = virtual_now_us();
    virtual_in(&c->ev, NULL, 0, client_submits);
    if (c->key != 0 && virtual_chance(500) && play.clients_len < play.opt.runs) {
        play.clients[play.clients_len] = *c; /* another one wants the same run */
        c = &play.clients[play.clients_len++];
        c->ev = (struct virtual_event){ .fn = NULL };
        virtual_in(&c->ev, NULL, virtual_between(0, AGAIN_US), client_submits);
    }
}

static void on_cancelled(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    const struct virtual_host *h = arg;

    if (error == NULL && !h->dying) {
        play.n->cancelled++;
        virtual_run_cancelled(run->id, true);
    }
}

static void on_retried(void *arg, const struct answer_error *error, const struct run *run,
                       bool replayed)
{
    const struct virtual_host *h = arg;

    if (error == NULL && !h->dying) {
        play.n->retried++;
        virtual_run_retried(run->id);
    }
}

/* Somebody changes his mind about one of the last runs. */
static void change_one(void)
{
    uint64_t back = virtual_between(1, play.clients_len < 30 ? play.clients_len : 30);
    const struct client *c = &play.clients[play.clients_len - back];

    if (!c->done || ulid_is_zero(c->id)) {
        return;
    }
    struct virtual_host *h = virtual_run_speaker(c->id);
    if (h != NULL && !virtual_run_has_ended(c->id)) {
        struct virtual_host *was = virtual_be(h);
        virtual_run_cancelled(c->id, false);
        runs_cancel(h->node, c->id, on_cancelled, h);
        (void)virtual_be(was);
    } else if (c->at->node != NULL && virtual_node_is_ready(c->at)) {
        struct virtual_host *was = virtual_be(c->at);
        virtual_run_retried(c->id);
        runs_retry(c->at->node, CALLER_NODE, c->id, false, on_retried, c->at);
        (void)virtual_be(was);
    }
}

/* ---- faults ---- */

static void mends(struct virtual_event *ev)
{
    struct virtual_host *h = CONTAINER_OF(ev, struct trouble, ev)->at;

    play.fault_us = CONTAINER_OF(ev, struct trouble, ev)->mild ? play.fault_us : virtual_now_us();
    h->cut_to = 0;
    h->disk_us = 1000;
    virtual_node_fill_disk(h, false);
}

static void comes_back(struct virtual_event *ev)
{
    struct virtual_host *h = CONTAINER_OF(ev, struct trouble, ev)->at;

    if (!virtual_node_is_down(h)) {
        virtual_in(ev, NULL, SECOND_US, comes_back); /* it still drains, or just ended */
        return;
    }
    play.fault_us = virtual_now_us();
    virtual_node_start(h);
    if (virtual_chance(300)) { /* nothing of its disk is in memory yet */
        h->disk_us = 500000;
        CONTAINER_OF(ev, struct trouble, ev)->mild = true;
        virtual_in(ev, NULL, 5 * SECOND_US, mends);
    }
}

static void wiped(struct virtual_event *ev)
{
    struct virtual_host *h = CONTAINER_OF(ev, struct trouble, ev)->at;

    virtual_node_lose_disk(h);
    virtual_runs_disk_lost(h);
    comes_back(ev);
}

static void reverted(struct virtual_event *ev)
{
    struct virtual_host *h = CONTAINER_OF(ev, struct trouble, ev)->at;

    if (!virtual_node_is_down(h)) {
        virtual_in(ev, NULL, SECOND_US, reverted);
        return;
    }
    (virtual_chance(700) ? virtual_snapshot_revert : virtual_snapshot_restore)(h);
    virtual_runs_disk_lost(h);
    comes_back(ev);
}

static void heals(struct virtual_event *ev)
{
    play.fault_us = virtual_now_us();
    virtual_split_end();
}

/* A disk may be lost when what was on it is elsewhere, too. */
static bool may_wipe(void)
{
    uint64_t now = virtual_now_us();

    return now > play.wiped_us + WIPE_US && is_calm(now, CALM_US / 2);
}

/* Where splits are the only fault, each split is judged by itself. */
static bool may_split(void)
{
    return !in_trouble(&play.troubles[play.opt.nodes]) &&
           (!play.opt.splits_only || play.n->faults[VIRTUAL_SPLIT] == 0 ||
            is_calm(virtual_now_us(), 2 * (uint64_t)CALM_US));
}

static void split(void)
{
    struct trouble *t = &play.troubles[play.opt.nodes];
    uint32_t hosts = 0;

    for (uint32_t i = 0; i < play.opt.nodes; i++) {
        hosts |= virtual_chance(400) ? BIT(i) : 0;
    }
    virtual_split_begin(hosts);
    virtual_in(&t->ev, NULL, virtual_between(2, 40) * SECOND_US, heals);
}

static enum virtual_fault draw(void)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < VIRTUAL_FAULTS; i++) {
        sum += play.opt.weights[i];
    }
    uint64_t at = virtual_between(1, sum);
    size_t f = 0;
    while (at > play.opt.weights[f]) {
        at -= play.opt.weights[f++];
    }
    return (enum virtual_fault)f;
}

static void fault(void)
{
    enum virtual_fault f = draw();
    uint64_t i = virtual_between(0, play.opt.nodes - 1);
    struct trouble *t = &play.troubles[i];
    struct virtual_host *h = &virtual_hosts[i];
    uint64_t us = virtual_between(200000, 20 * SECOND_US);

    if (in_trouble(t) || !virtual_node_is_ready(h) ||
        (f == VIRTUAL_WIPE && !h->is_runner && !may_wipe()) ||
        (f == VIRTUAL_SPLIT && !may_split()) ||
        (f == VIRTUAL_REVERT && !(may_wipe() && virtual_snapshot_is_ripe(h)))) {
        return;
    }
    if (f != VIRTUAL_SPLIT) {
        virtual_split_note_other_fault(us);
    }
    log_debug("fault %d at %s for %llu ms", (int)f, h->name, (unsigned long long)us / 1000);
    play.n->faults[f]++;
    t->at = h;
    t->mild = f == VIRTUAL_SLOW || f == VIRTUAL_FULL;
    play.fault_us = t->mild ? play.fault_us : virtual_now_us();
    switch (f) {
    case VIRTUAL_KILL:
    case VIRTUAL_POWER:
        virtual_node_kill(h, f == VIRTUAL_POWER);
        virtual_in(&t->ev, NULL, us, comes_back);
        return;
    case VIRTUAL_WIPE:
    case VIRTUAL_REVERT:
        play.wiped_us = h->is_runner ? play.wiped_us : virtual_now_us();
        virtual_node_kill(h, true);
        virtual_in(&t->ev, NULL, us, f == VIRTUAL_WIPE ? wiped : reverted);
        return;
    case VIRTUAL_HANG:
        h->hung_until_us = virtual_now_us() + us;
        virtual_in(&t->ev, NULL, us, mends);
        return;
    case VIRTUAL_SPLIT:
        split();
        return;
    case VIRTUAL_CUT:
        h->cut_to = (uint32_t)((i + virtual_between(1, play.opt.nodes - 1)) % play.opt.nodes) + 1;
        virtual_in(&t->ev, NULL, us, mends);
        return;
    case VIRTUAL_LEAVE:
        virtual_node_leave(h);
        virtual_in(&t->ev, NULL, us, comes_back);
        return;
    case VIRTUAL_SLOW:
        h->disk_us = 500000;
        virtual_in(&t->ev, NULL, us, mends);
        return;
    case VIRTUAL_FULL:
        virtual_node_fill_disk(h, true);
        h->disk_us = play.opt.storm && virtual_chance(500) ? 500000 : h->disk_us;
        virtual_in(&t->ev, NULL, us, mends);
        return;
    case VIRTUAL_FAULTS:
        return;
    }
}

/* ---- the course of a world ---- */

static void tick(void)
{
    virtual_run(virtual_now_us() + TICK_US);
    if (virtual_now_us() % SECOND_US < TICK_US) {
        virtual_runs_look();
        if (play.opt.weights[VIRTUAL_REVERT] != 0) {
            virtual_snapshots_take_some();
        }
    }
}

static void load(void)
{
    uint64_t next = virtual_now_us() + play.opt.fault_ms * UINT64_C(1000);
    uint64_t due = 0;

    if (play.opt.weights[VIRTUAL_REVERT] != 0 && play.opt.weights[VIRTUAL_WIPE] == 0) {
        next += CALM_US; /* for snapshots to ripen */
    }
    while (play.clients_len < play.opt.runs) {
        tick();
        for (due += play.opt.per_s * TICK_US; due >= SECOND_US; due -= SECOND_US) {
            if (play.clients_len < play.opt.runs) {
                client_new();
            }
            if (virtual_chance(play.opt.cancel_permille)) {
                change_one();
            }
        }
        if (play.opt.fault_ms != 0 && virtual_now_us() >= next) {
            next += virtual_between(1, 2 * play.opt.fault_ms) * 1000;
            fault();
        }
    }
}

static bool is_busy(void)
{
    bool busy = !is_calm(virtual_now_us(), 0);

    for (uint32_t i = 0; i < play.clients_len; i++) {
        busy = busy || !play.clients[i].done;
    }
    return busy;
}

static void settle(void)
{
    const char *why = "";

    while (is_busy()) {
        tick();
    }
    uint64_t calm = virtual_now_us();
    virtual_network.late_permille = virtual_network.reset_permille = 0;
    do {
        for (int i = 0; i < 100; i++) {
            tick();
        }
        virtual_check(virtual_now_us() - calm < SETTLED_US, "it does not come to rest: %s", why);
    } while (!virtual_runs_settled(&why));
    play.n->settled_ms = (virtual_now_us() - calm) / 1000;
}

static void *zeroed(size_t n, size_t size)
{
    void *p = mem_calloc(n, size);

    INSIST(p != NULL);
    return p;
}

void virtual_play(const struct virtual_play *opt, struct virtual_counts *ret)
{
    static struct virtual_cluster cluster;

    *ret = (struct virtual_counts){ .accepted = 0 };
    play.opt = *opt;
    if (opt->weights[VIRTUAL_REVERT] != 0 && opt->seed % 4 < 2) {
        /* A lost disk would come before any snapshot is ripe, and rule a revert out. */
        play.opt.weights[VIRTUAL_REVERT] += play.opt.weights[VIRTUAL_WIPE];
        play.opt.weights[VIRTUAL_WIPE] = 0;
    }
    play.n = ret;
    play.clients = zeroed(opt->runs, sizeof *play.clients);
    play.keys = zeroed(opt->runs + 1, sizeof *play.keys);
    play.troubles = zeroed(opt->nodes + 1, sizeof *play.troubles);
    play.payload = zeroed(1, VIRTUAL_PAYLOAD_LARGE);
    play.clients_len = 0;
    play.wiped_us = play.fault_us = 0;
    play.clean = opt->fault_ms == 0 || opt->seed % 2 == 0 || opt->splits_only;
    virtual_runs_calm = runs_calm;
    settings_defaults(&cluster.settings);
    cluster.settings.store.min_free_bytes = 0;
    cluster.settings.store.replicas = opt->replicas;
    cluster.settings.cluster.minority_wait_ms = opt->seed % 11 < 7 ? VIRTUAL_MINORITY_WAIT_MS : 0;
    cluster.has_splits = true;
    cluster.seed = opt->seed;
    cluster.nodes = opt->nodes;
    cluster.on_start = virtual_runs_watch;
    virtual_wire_counts = (struct virtual_wire_counts){ .calls = 0 };
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs = (struct virtual_jobs){ .run_min_us = 5000,
                                          .run_max_us = 3000000,
                                          .long_permille = opt->fault_ms != 0 ? 50 : 0,
                                          .fail_permille = play.clean ? 0 : 20,
                                          .write_permille = 500,
                                          .slots = 3 };
    virtual_jobs.long_permille *= opt->splits_only ? 2 : 1;
    virtual_cluster_start(&cluster);
    virtual_runs_start(4 * opt->runs, &ret->runs);
    for (uint32_t i = 0; i < opt->nodes; i++) {
        virtual_hosts[i].is_runner = i >= opt->nodes - opt->runners;
        virtual_node_start(&virtual_hosts[i]);
    }
    virtual_run(virtual_now_us() + SETTLE_US);
    if (!play.clean) {
        virtual_network.late_permille = (uint32_t)virtual_between(0, 10);
        virtual_network.reset_permille = (uint32_t)virtual_between(0, 10);
        virtual_network.loss_permille = (uint32_t)virtual_between(0, 100);
    }
    uint64_t began = virtual_now_us();
    load();
    ret->load_ms = (virtual_now_us() - began) / 1000;
    settle();
    ret->calls = virtual_wire_counts.calls;
    ret->trace = virtual_trace();
    virtual_cluster_stop();
    virtual_runs_stop();
    mem_free(play.clients);
    mem_free(play.keys);
    mem_free(play.troubles);
    mem_free(play.payload);
}

/* ---- the programs ---- */

static void print(const char *what, const struct virtual_play *opt, const struct virtual_counts *n)
{
    printf(
        "ok   %s seed %llu: %u nodes, %u runners, %u runs (%u denied, %u unanswered, %u replayed), %u "
        "cancelled, %u retried in %llu s; %u killed, %u down, %u disks lost, %u hung, %u splits, "
        "%u cuts, %u left, %u slow, %u full, %u reverted\n",
        what, (unsigned long long)opt->seed, opt->nodes, opt->runners, n->accepted, n->denied,
        n->unanswered, n->replayed, n->cancelled, n->retried,
        (unsigned long long)(n->load_ms / 1000), n->faults[VIRTUAL_KILL], n->faults[VIRTUAL_POWER],
        n->faults[VIRTUAL_WIPE], n->faults[VIRTUAL_HANG], n->faults[VIRTUAL_SPLIT],
        n->faults[VIRTUAL_CUT], n->faults[VIRTUAL_LEAVE], n->faults[VIRTUAL_SLOW],
        n->faults[VIRTUAL_FULL], n->faults[VIRTUAL_REVERT]);
    printf(
        "     %u programs began, %u on peers, %u runs twice, %u taken over; all ended after %llu "
        "s; %llu calls, trace %016llx\n",
        n->runs.begun, n->runs.forwarded, n->runs.twice, n->runs.taken_over,
        (unsigned long long)(n->settled_ms / 1000), (unsigned long long)n->calls,
        (unsigned long long)n->trace);
}

/* A line of a node: the time and its name stand before it. */
static void log_line(void *arg, enum log_level level, const char *line, size_t len)
{
    struct virtual_host *h = virtual_be(NULL);

    (void)virtual_be(h);
    printf("%8llu %-4s %.*s", (unsigned long long)virtual_now_ms(), h != NULL ? h->name : "",
           (int)len, line);
}

void virtual_play_log(const char *what)
{
    log_init(LOG_DEBUG, LOG_TEXT, what, log_line, NULL, NULL);
}

static void choose_storm(struct virtual_play *p)
{
    static const unsigned kinds[] = {
        BIT(VIRTUAL_SLOW) | BIT(VIRTUAL_FULL),
        BIT(VIRTUAL_SLOW),
        BIT(VIRTUAL_HANG) | BIT(VIRTUAL_SLOW),
        BIT(VIRTUAL_WIPE) | BIT(VIRTUAL_REVERT) | BIT(VIRTUAL_SLOW),
        BIT(VIRTUAL_KILL) | BIT(VIRTUAL_SLOW),
        BIT(VIRTUAL_POWER) | BIT(VIRTUAL_FULL),
        BIT(VIRTUAL_SPLIT) | BIT(VIRTUAL_CUT) | BIT(VIRTUAL_LEAVE),
        BIT(VIRTUAL_SPLIT),
        BIT(VIRTUAL_SPLIT),
    };

    for (size_t f = 0; f < VIRTUAL_FAULTS; f++) {
        p->weights[f] = (kinds[p->seed % ARRAY_LEN(kinds)] & BIT(f)) != 0 ? 1 : 0;
    }
    p->splits_only = kinds[p->seed % ARRAY_LEN(kinds)] == BIT(VIRTUAL_SPLIT);
    if (p->nodes == 0) {
        p->nodes = p->splits_only ? 2 + (uint32_t)(p->seed / 9 % 4) : 3 + (uint32_t)(p->seed % 3);
    }
    p->replicas = p->seed % 5 < 3 ? 2 : 3;
}

int virtual_play_main(const char *what, const struct virtual_play *opt, uint64_t worlds, int argc,
                      char **argv)
{
    struct virtual_play p = *opt;
    struct virtual_counts n;

    for (int i = 1; i < argc; i++) {
        uint64_t v = 0;
        if (strcmp(argv[i], "--log") == 0) {
            virtual_play_log(what);
        } else if (i + 1 == argc || str_u64(str_of(argv[i + 1]), &v) != 0) {
            printf(
                "usage: sim_%s [--worlds N] [--seed N] [--nodes N] [--runners N] [--runs N] [--log]\n",
                what);
            return 2;
        } else if (strcmp(argv[i], "--seed") == 0) {
            p.seed = v;
        } else if (strcmp(argv[i], "--nodes") == 0) {
            p.nodes = (uint32_t)v;
        } else if (strcmp(argv[i], "--runners") == 0) {
            p.runners = (uint32_t)v;
        } else if (strcmp(argv[i], "--runs") == 0) {
            p.runs = (uint32_t)v;
        } else if (strcmp(argv[i], "--worlds") == 0) {
            worlds = v;
        }
        i += strcmp(argv[i], "--log") == 0 ? 0 : 1;
    }
    for (uint64_t i = 0; i < worlds; i++, p.seed++) {
        struct virtual_play one = p;
        if (p.storm) {
            choose_storm(&one);
        }
        one.nodes = one.nodes != 0 ? one.nodes : 5 + (uint32_t)(p.seed * 5 % 8);
        one.entries = p.entries != 0 ? p.entries : 1 + one.nodes / 4;
        one.runners = p.runners != 0 || p.seed % 4 != 3 ? p.runners : 2 + (uint32_t)(p.seed % 3);
        one.nodes += one.runners;
        virtual_play(&one, &n);
        print(what, &one, &n);
        (void)fflush(stdout);
    }
    return 0;
}
