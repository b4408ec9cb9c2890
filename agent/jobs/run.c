/* The states of a run, their transitions, and small helpers for its record (run.h). */
#include "agent/jobs/run.h"

#include <errno.h>

_Static_assert(RUN_STATE_COUNT <= 32, "sets of states are 32 bits");

/* Each state's name and legal next states. run.h has the diagram. */
static const struct {
    const char *name;
    uint32_t next;
} run_states[RUN_STATE_COUNT] = {
    [RUN_QUEUED] = { "queued", BIT(RUN_PLACED) | BIT(RUN_FAILED) | BIT(RUN_TIMED_OUT) |
                                   BIT(RUN_CANCELLED) | BIT(RUN_LOST) },
    [RUN_PLACED] = { "placed", BIT(RUN_QUEUED) | BIT(RUN_PREPARING) | BIT(RUN_FAILED) |
                                   BIT(RUN_CANCELLED) | BIT(RUN_LOST) },
    [RUN_PREPARING] = { "preparing", BIT(RUN_QUEUED) | BIT(RUN_RUNNING) | BIT(RUN_FAILED) |
                                         BIT(RUN_CANCELLED) | BIT(RUN_LOST) },
    [RUN_RUNNING] = { "running", BIT(RUN_QUEUED) | RUN_STATES_ENDED },
    [RUN_SUCCEEDED] = { "succeeded", 0 },
    [RUN_FAILED] = { "failed", BIT(RUN_QUEUED) },
    [RUN_TIMED_OUT] = { "timed_out", BIT(RUN_QUEUED) },
    [RUN_CANCELLED] = { "cancelled", BIT(RUN_QUEUED) },
    [RUN_LOST] = { "lost", BIT(RUN_QUEUED) },
};

static const char *const run_reasons[RUN_REASON_COUNT] = {
    [RUN_REASON_NONE] = "none",           [RUN_REASON_EXIT] = "exit",
    [RUN_REASON_SIGNAL] = "signal",       [RUN_REASON_OOM] = "oom",
    [RUN_REASON_TIMEOUT] = "timeout",     [RUN_REASON_IMAGE] = "image",
    [RUN_REASON_NODE_LOST] = "node_lost", [RUN_REASON_NO_MATCH] = "no_match",
    [RUN_REASON_CANCELLED] = "cancelled", [RUN_REASON_DEADLINE] = "deadline",
    [RUN_REASON_QUOTA] = "quota",         [RUN_REASON_OUTPUT] = "output",
    [RUN_REASON_SANDBOX] = "sandbox",     [RUN_REASON_SECRET] = "secret",
    [RUN_REASON_MISSED] = "missed",       [RUN_REASON_INPUT] = "input",
};

static const char *const run_triggers[RUN_TRIGGER_COUNT] = {
    [RUN_TRIGGER_API] = "api",     [RUN_TRIGGER_SCHEDULE] = "schedule",
    [RUN_TRIGGER_HOOK] = "hook",   [RUN_TRIGGER_SENSOR] = "sensor",
    [RUN_TRIGGER_AFTER] = "after", [RUN_TRIGGER_EVENT] = "event",
};

static const char *const run_starts[RUN_START_COUNT] = {
    [RUN_START_NONE] = "none", [RUN_START_COLD] = "cold",     [RUN_START_CACHED] = "cached",
    [RUN_START_WARM] = "warm", [RUN_START_WORKER] = "worker",
};

static const char *const run_peaks[RUN_PEAK_COUNT] = {
    [RUN_PEAK_NONE] = "none",
    [RUN_PEAK_KERNEL] = "kernel",
    [RUN_PEAK_SAMPLED] = "sampled",
};

void run_init(struct run *r, struct ulid id, int64_t now_us)
{
    memset(r, 0, sizeof *r);
    r->id = id;
    r->epoch = 1;
    r->attempt = 1;
    r->state = RUN_QUEUED;
    r->exit_code = -1;
    r->created_us = now_us;
    r->queued_us = now_us;
}

bool run_may_move(enum run_state from, enum run_state to)
{
    REQUIRE(from < RUN_STATE_COUNT && to < RUN_STATE_COUNT);
    return (run_states[from].next & BIT(to)) != 0;
}

bool run_is_batch(const struct run *r)
{
    return (r->batch_len != 0 || r->is_empty_batch) && r->batch_index == 0;
}

bool run_is_of_batch(const struct run *r)
{
    return r->batch_index != 0;
}

struct run_policy run_make_batch_policy(const struct run_policy *of_runs, uint32_t concurrency)
{
    return (struct run_policy){ .retries_asked_max = of_runs->retries_asked_max,
                                .concurrency = concurrency,
                                .priority = of_runs->priority };
}

struct ulid run_batch(const struct run *r)
{
    return ulid_plus(r->id, -(int64_t)r->batch_index);
}

_Static_assert((int)RUN_STATE_COUNT <= (int)RUN_COUNTS, "a count for each state");

uint64_t *run_batch_count(struct run *r, enum run_state s)
{
    REQUIRE(run_is_batch(r) && s < RUN_STATE_COUNT);
    return &r->usage.counts[s];
}

uint64_t run_batch_sum(const struct run *r, uint32_t states)
{
    uint64_t sum = 0;

    for (unsigned s = 0; s < RUN_STATE_COUNT; s++) {
        sum += (states & BIT(s)) != 0 ? r->usage.counts[s] : 0;
    }
    return sum;
}

uint32_t run_owner(const struct run *r)
{
    return r->owner != 0 ? r->owner : ulid_node(r->id);
}

void run_set_replica_nodes(struct run *r, const uint32_t *replica_nodes, size_t len)
{
    REQUIRE(len <= RUN_REPLICA_NODES_MAX);
    for (size_t i = 0; i < RUN_REPLICA_NODES_MAX; i++) {
        r->replica_nodes[i] = i < len ? replica_nodes[i] : 0;
    }
    r->replica_nodes_len = (uint8_t)len;
}

/* Clears the members that describe the run's end. */
static void run_forget_end(struct run *r)
{
    r->ended_us = 0;
    r->reason = RUN_REASON_NONE;
    r->exit_code = -1;
    r->signal = 0;
    r->output_bytes = 0;
    r->log_bytes = 0;
    r->files_bytes = 0;
    r->files_count = 0;
    r->output_truncated = 0;
    r->log_truncated = 0;
    r->detail[0] = '\0';
    memset(&r->usage, 0, sizeof r->usage);
}

/* Clears the members that belong to one attempt. */
static void run_forget_attempt(struct run *r)
{
    run_forget_end(r);
    r->placed_us = 0;
    r->preparing_us = 0;
    if (r->started_us != 0) { /* keep progress that a client reported while the run waited */
        memset(&r->progress, 0, sizeof r->progress);
    }
    r->started_us = 0;
    r->launch_boot = 0;
    r->start = RUN_START_NONE;
    r->node[0] = '\0';
}

void run_set_start_time(struct run *r, int64_t started_us)
{
    const int64_t latest_us = started_us > r->queued_us ? started_us : r->queued_us;

    r->started_us = started_us;
    r->placed_us = r->placed_us < latest_us ? r->placed_us : latest_us;
    r->preparing_us = r->preparing_us < latest_us ? r->preparing_us : latest_us;
}

void run_move(struct run *r, enum run_state to, int64_t now_us)
{
    INSIST(run_may_move((enum run_state)r->state, to));
    r->state = (uint8_t)to;
    if (to == RUN_QUEUED) {
        run_forget_attempt(r);
        /* If the run got a disk only because the job's earlier runs needed one, the next node
         * decides that again. */
        r->limits.on_disk = r->limits.on_disk && !r->limits.disk_learned;
        r->queued_us = now_us;
    } else if (to == RUN_PLACED) {
        r->placed_us = now_us;
        r->retry_at_us = 0;
    } else if (to == RUN_PREPARING) {
        r->preparing_us = now_us;
    } else if (to == RUN_RUNNING) {
        run_set_start_time(r, now_us);
    } else {
        r->ended_us = now_us;
        r->retry_at_us = 0;
    }
}

bool run_is_ended(const struct run *r)
{
    return (BIT(r->state) & RUN_STATES_ENDED) != 0;
}

bool run_has_other_payload(const struct run *a, const struct run *b)
{
    if (a->payload_checksum == 0 || b->payload_checksum == 0) { /* release 0.6.0 drops it */
        return a->created_us != b->created_us && a->payload_bytes != b->payload_bytes;
    }
    return a->payload_checksum != b->payload_checksum;
}

bool run_has_other_document(const struct run *a, const struct run *b)
{
    if (run_has_other_payload(a, b)) {
        return true;
    }
    return a->revision != b->revision || a->variant != b->variant ||
           strcmp(a->image, b->image) != 0;
}

bool run_has_ended_unsuccessfully(const struct run *r)
{
    return run_is_ended(r) && r->state != RUN_SUCCEEDED;
}

void run_before_end(struct run *r)
{
    REQUIRE(run_is_ended(r));
    run_forget_end(r);
    r->state = r->started_us != 0     ? RUN_RUNNING
               : r->preparing_us != 0 ? RUN_PREPARING
               : r->placed_us != 0    ? RUN_PLACED
                                      : RUN_QUEUED;
}

enum run_state run_state_of(enum run_reason reason, int exit_code)
{
    switch (reason) {
    case RUN_REASON_EXIT:
        return exit_code == 0 ? RUN_SUCCEEDED : RUN_FAILED;
    case RUN_REASON_TIMEOUT:
    case RUN_REASON_DEADLINE:
        return RUN_TIMED_OUT;
    case RUN_REASON_NODE_LOST:
        return RUN_LOST;
    case RUN_REASON_CANCELLED:
        return RUN_CANCELLED;
    case RUN_REASON_SIGNAL:
    case RUN_REASON_OOM:
    case RUN_REASON_IMAGE:
    case RUN_REASON_NO_MATCH:
    case RUN_REASON_QUOTA:
    case RUN_REASON_OUTPUT:
    case RUN_REASON_SANDBOX:
    case RUN_REASON_SECRET:
    case RUN_REASON_MISSED:
    case RUN_REASON_INPUT:
        return RUN_FAILED;
    case RUN_REASON_NONE:
    case RUN_REASON_COUNT:
        break;
    }
    INSIST(false); /* NONE and COUNT are not reasons for an end */
    return RUN_FAILED;
}

const char *run_state_name(enum run_state s)
{
    REQUIRE(s < RUN_STATE_COUNT);
    return run_states[s].name;
}

const char *run_reason_name(enum run_reason r)
{
    REQUIRE(r < RUN_REASON_COUNT);
    return run_reasons[r];
}

const char *run_trigger_name(enum run_trigger t)
{
    REQUIRE(t < RUN_TRIGGER_COUNT);
    return run_triggers[t];
}

const char *run_start_name(enum run_start s)
{
    REQUIRE(s < RUN_START_COUNT);
    return run_starts[s];
}

const char *run_waits_name(enum run_waits w)
{
    static const char *const names[RUN_WAITS_COUNT] = {
        [RUN_WAITS_NOTHING] = "none",
        [RUN_WAITS_DELAY] = "delay",
        [RUN_WAITS_PAUSE] = "pause",
        [RUN_WAITS_COORDINATOR] = "coordinator",
        [RUN_WAITS_LEASE] = "lease",
        [RUN_WAITS_OVERLAP] = "overlap",
        [RUN_WAITS_KEY_CONCURRENCY] = "concurrency_per_key",
        [RUN_WAITS_KEY_RATE] = "rate_per_key",
        [RUN_WAITS_CONCURRENCY] = "concurrency",
        [RUN_WAITS_RATE] = "rate",
        [RUN_WAITS_QUOTA] = "quota",
        [RUN_WAITS_ROOM] = "room",
        [RUN_WAITS_NODE] = "node",
    };

    REQUIRE(w < RUN_WAITS_COUNT);
    return names[w];
}

const char *run_cache_name(enum run_cache c)
{
    static const char *const names[] = { "default", "sensitive", "polluter" };

    REQUIRE(c < RUN_CACHE_COUNT);
    return names[c];
}

const char *run_caches_name(enum run_caches c)
{
    static const char *const names[RUN_CACHES_COUNT] = { "none", "found", "made", "missing" };

    REQUIRE(c < RUN_CACHES_COUNT);
    return names[c];
}

const char *run_peak_name(enum run_peak p)
{
    REQUIRE(p < RUN_PEAK_COUNT);
    return run_peaks[p];
}

int run_state_parse(struct str s, enum run_state *ret)
{
    for (unsigned i = 0; i < RUN_STATE_COUNT; i++) {
        if (str_eqs(s, run_states[i].name)) {
            *ret = (enum run_state)i;
            return 0;
        }
    }
    return -EINVAL;
}

int run_states_parse(struct str list, uint32_t *ret, struct err *e)
{
    struct str piece;
    uint32_t set = 0;

    while (str_split(&list, ',', &piece)) {
        enum run_state s;
        if (run_state_parse(piece, &s) != 0) {
            return err_say(e, -EINVAL,
                           "'%.*s' is not a state; the states are queued, placed, preparing, "
                           "running, succeeded, failed, timed_out, cancelled and lost",
                           (int)(piece.n < 64 ? piece.n : 64), piece.n != 0 ? piece.p : "");
        }
        set |= BIT(s);
    }
    *ret = set;
    return 0;
}

static bool run_between(int64_t from, int64_t to, uint64_t *ret)
{
    if (from == 0 || to == 0) {
        return false;
    }
    *ret = to > from ? (uint64_t)(to - from) : 0;
    return true;
}

bool run_is_put_off(const struct run *r)
{
    return r->retry_at_us != 0 && r->retry_at_us == r->scheduled_us;
}

int64_t run_waits_since(const struct run *r)
{
    return r->queued_us != 0 && r->scheduled_us > r->queued_us ? r->scheduled_us : r->queued_us;
}

bool run_is_queue_timeout_near(const struct run *r, int64_t now_us)
{
    enum { NEAR_MS = 10000 };
    const int64_t timeout_ms = (int64_t)r->policy.queue_timeout_ms;
    const int64_t left_ms = timeout_ms - (now_us - run_waits_since(r)) / 1000;

    return timeout_ms != 0 && r->queued_us != 0 && left_ms < NEAR_MS && left_ms < timeout_ms / 2;
}

bool run_was_delayed_by_disk(const struct run_usage *u)
{
    return u->counts[RUN_DISK_DELAYED_US] > u->counts[RUN_DELAYED_US] / 2;
}

bool run_queue_us(const struct run *r, uint64_t *ret)
{
    return run_between(run_waits_since(r), r->placed_us, ret);
}

bool run_start_us(const struct run *r, uint64_t *ret)
{
    return run_between(r->placed_us, r->started_us, ret);
}

bool run_time_us(const struct run *r, uint64_t *ret)
{
    return run_between(r->started_us, r->ended_us, ret);
}

void run_set_text(char *dst, size_t cap, struct str s)
{
    size_t n = s.n < cap ? s.n : cap - 1;

    if (n < s.n) {
        /* Do not cut inside a UTF-8 character: move back to its first byte. */
        while (n > 0 && ((unsigned char)s.p[n] & 0xc0U) == 0x80U) {
            n--;
        }
    }
    if (n != 0) {
        memcpy(dst, s.p, n);
    }
    dst[n] = '\0';
    if (str_is_utf8((struct str){ dst, n })) {
        return;
    }
    /* Replace invalid bytes, so that the text can be parsed again after it is written as JSON. */
    for (size_t i = 0; i < n; i++) {
        if (dst[i] == '\0' || ((unsigned char)dst[i] & 0x80U) != 0) {
            dst[i] = '?';
        }
    }
}

void run_add_devices(struct run_usage *u, struct str names)
{
    size_t len = strlen(u->devices);
    struct str name;

    while (str_split(&names, ',', &name) && len + name.n + 1 < sizeof u->devices) {
        if (name.n != 0 && str_is_printable(name)) {
            u->devices[len] = ',';
            len += len != 0 ? 1 : 0;
            (void)str_copy(u->devices + len, sizeof u->devices - len, name);
            len += name.n;
        }
    }
}
