/*
 * Clusters that run many pipelines at once and live through one fault after another, while clients
 * cancel and retry. README.md lists the checks. The same seed gives the same lines.
 *
 *   split ─┬─ encode (a batch: each line) ─┬─ publish (a join)      tidy (after the pipeline)
 *          └─ caption (the whole output) ──┘
 *
 * Every output consists of parts that name their pipeline, so each program can check its payload.
 */
#include <stdio.h>
#include <string.h>

#include "agent/runs/replicas/uv_ownership.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "agent/triggers/uv_pipelines.h"
#include "common/insist.h"
#include "tests/lib/virtual_play.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_split.h"

enum {
    EPISODES = 2,
    PER_EPISODE = 6, /* pipelines */
    LINES = 3,
    DIGITS = 3,   /* of a pipeline's number */
    ENDS_MAX = 8, /* of a pipeline */
    REPLICATED_BYTES = 1000,
    PART_MAX = JOB_BODY_MAX + 1000,
    TICK_US = 50000,
    SECOND_US = 1000000,
    STOP_US = SECOND_US, /* a cancel has reached the launcher of a placed attempt by then */
    WAIT_MAX_S = 150,
};

enum step { ENCODE, CAPTION = ENCODE + LINES, SPLIT, PUBLISH, STEPS };
enum fault { KILL, QUIT, POWER, WIPE, DEATH, DRAIN, LEAVE, BLACKOUT, CABLE, FAULTS };
/* A request that is in doubt has failed, and may have had its effect. */
enum request { UNSENT, IN_DOUBT, CONFIRMED };

struct pipeline {
    unsigned number;
    size_t part_bytes;
    enum step failing; /* its program fails until the retry; STEPS: none */
    struct ulid root;  /* zero: not accepted */
    struct {
        struct ulid run; /* zero: it has not begun */
        bool will_succeed, has_succeeded;
        bool has_failed_offline; /* its last attempt ended on a node without a network */
        const struct virtual_host *running_on;
    } steps[STEPS];
    uint64_t cancel_us;    /* when the client cancels; 0: never */
    uint64_t cancelled_us; /* when that was confirmed */
    uint64_t retry_us;     /* when the client sends its retry, or repeats it */
    bool wants_retry;
    enum request cancel, retry;
    struct ulid cleanups[ENDS_MAX];
    unsigned ends;
    unsigned retried_ends; /* `ends` when the last retry was sent */
    bool has_progress;     /* a step has begun since the last clean-up */
    enum run_state state;  /* as the last clean-up was told */
};

static struct {
    /* not the cluster's, so that a seed keeps its faults when the product changes */
    struct rng rng;
    struct pipeline pipelines[EPISODES * PER_EPISODE];
    unsigned len;
    const struct virtual_host *faulty;
    struct buf summary; /* the response to the last pipelines_get() */
} world;

static unsigned draw_below(size_t n)
{
    return (unsigned)rng_below(&world.rng, n);
}

static void check_pipeline(const struct pipeline *p, bool good, const char *subject,
                           const char *fault)
{
    virtual_check(good, "pipeline %s: %s %s", ULID_TEXT(p->root), subject, fault);
}

/* ---- the programs ---- */

/* The text is valid until the next call. */
static struct str make_part(const struct pipeline *p, unsigned index)
{
    static char text[PART_MAX];

    (void)snprintf(text, sizeof text, "%0*u", DIGITS, p->number);
    memset(text + DIGITS, 'a' + (int)index, p->part_bytes - DIGITS);
    return (struct str){ text, p->part_bytes };
}

/* Writes parts as JSON strings, one on each line. */
static void write_parts(const struct pipeline *p, unsigned first, unsigned len, struct buf *out)
{
    for (unsigned i = first; i < first + len; i++) {
        (void)buf_adds(out, "\"");
        (void)buf_addstr(out, make_part(p, i));
        (void)buf_adds(out, "\"\n");
    }
}

static bool is_whole_join(const struct pipeline *p, struct str payload)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct str part;

    if (json_parse(payload.p, payload.n, NULL, &doc, NULL) != 0) {
        return false;
    }
    const struct json *encoded = json_get(json_root(doc), "encode");
    for (unsigned i = 0; i < LINES; i++) {
        if (!json_str(json_at(encoded, i), &part) || !str_eq(part, make_part(p, i))) {
            return false;
        }
    }
    return json_at(encoded, LINES) == NULL &&
           str_eq(json_slice(json_root(doc), "caption"), make_part(p, CAPTION));
}

static bool is_whole_input(const struct pipeline *p, enum step step, struct str payload)
{
    AUTO_BUF struct buf expected = BUF_INIT((size_t)(LINES + 1) * PART_MAX);

    if (step == PUBLISH) {
        return is_whole_join(p, payload);
    }
    if (step == CAPTION) {
        write_parts(p, 0, LINES, &expected);
        return str_eq(payload, buf_str(&expected));
    }
    write_parts(p, step, 1, &expected);
    return step == SPLIT || str_eq(payload, str_slice(buf_str(&expected), 0, expected.len - 1));
}

/* Finds pipeline and step by the first part in the payload. */
static struct pipeline *identify_step(const char *job, struct str payload, enum step *ret)
{
    const struct str part = str_slice(payload, strcspn(payload.p, "0123456789"), SIZE_MAX);
    uint64_t number = 0;

    virtual_check(part.n > DIGITS &&
                      str_u64_in(str_slice(part, 0, DIGITS), 0, world.len - 1, &number) == 0,
                  "%s begins with the payload '%.80s'", job, payload.p);
    if (strcmp(job, "encode") == 0) {
        *ret = (enum step)(part.p[DIGITS] - 'a');
    } else if (strcmp(job, "caption") == 0) {
        *ret = CAPTION;
    } else {
        *ret = strcmp(job, "split") == 0 ? SPLIT : PUBLISH;
    }
    return &world.pipelines[number];
}

static unsigned count_due_ends(const struct pipeline *p)
{
    return p->retried_ends + 1;
}

static int run_step(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    const char *job = x->argument;
    enum step step;
    struct pipeline *p = identify_step(job, payload, &step);

    p->root = step == SPLIT ? x->run : p->root;
    check_pipeline(p, is_whole_input(p, step, payload), job, "has a wrong or partial input");
    if (ulid_is_zero(p->steps[step].run)) {
        p->steps[step].run = x->run;
        check_pipeline(p, p->ends < count_due_ends(p), job, "begins after the clean-up");
        check_pipeline(p,
                       p->cancel != CONFIRMED || p->retry != UNSENT || x->host == world.faulty ||
                           virtual_now_us() < p->cancelled_us + STOP_US,
                       job, "begins after the cancel");
    }
    check_pipeline(p, ulid_eq(p->steps[step].run, x->run), job, "has a second run");
    for (enum step before = 0; step == PUBLISH && before < PUBLISH; before++) {
        check_pipeline(p, p->steps[before].has_succeeded, job, "begins before a branch succeeded");
    }
    write_parts(p, step == SPLIT ? 0 : step, step == SPLIT ? LINES : 1, output);
    p->has_progress = true;
    p->steps[step].running_on = x->host;
    p->steps[step].has_failed_offline = false;
    p->steps[step].will_succeed = p->failing != step || p->retry != UNSENT;
    return p->steps[step].will_succeed ? 0 : 1;
}

/* A cable that is out for too short a time for a failover can use up the retries of a step. */
static bool has_step_failed_offline(const struct pipeline *p)
{
    for (enum step step = 0; step < STEPS; step++) {
        if (p->steps[step].has_failed_offline) {
            return true;
        }
    }
    return false;
}

static bool is_true_end(const struct pipeline *p, enum run_state state)
{
    if (p->retry == UNSENT && (p->cancel == CONFIRMED || state == RUN_CANCELLED)) {
        return p->cancel != UNSENT && state == RUN_CANCELLED;
    }
    if (p->retry == UNSENT && p->cancel == IN_DOUBT && ulid_is_zero(p->steps[CAPTION].run)) {
        return state == RUN_FAILED; /* a cancel stops an unfinished root before it is stored */
    }
    if (has_step_failed_offline(p) && state == RUN_FAILED) {
        return true;
    }
    if (p->retry == UNSENT && p->failing != STEPS) {
        return state == RUN_FAILED;
    }
    if (state != RUN_SUCCEEDED) { /* a retry that failed may have reached only some steps */
        return p->retry == IN_DOUBT && p->has_progress;
    }
    return p->steps[PUBLISH].has_succeeded;
}

/* Returns the pipeline that a summary is about. */
static struct pipeline *parse_summary(struct str text, enum run_state *ret)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct pipeline *p = world.pipelines;
    struct ulid root = { { 0 } };

    virtual_check(json_parse(text.p, text.n, NULL, &doc, NULL) == 0 &&
                      ulid_parse(json_slice(json_root(doc), "id"), &root) == 0 &&
                      run_state_parse(json_slice(json_root(doc), "state"), ret) == 0,
                  "this is no summary: %s", text.p);
    while (!ulid_eq(p->root, root)) {
        virtual_check(++p < world.pipelines + world.len, "unknown pipeline: %s", text.p);
    }
    return p;
}

static int run_cleanup(const struct virtual_execution *x, struct str payload)
{
    enum run_state state = RUN_QUEUED;
    struct pipeline *p = parse_summary(payload, &state);

    for (unsigned i = 0; i < p->ends; i++) {
        if (ulid_eq(p->cleanups[i], x->run)) {
            return 0; /* a further attempt */
        }
    }
    check_pipeline(p, p->ends < count_due_ends(p), "tidy", "has a second run for one end");
    check_pipeline(p, is_true_end(p, state), "tidy is told a wrong end:", payload.p);
    for (enum step step = 0; step < STEPS; step++) {
        const struct virtual_host *h = p->steps[step].running_on;
        check_pipeline(p, h == NULL || h == world.faulty, "tidy", "begins while a step runs");
    }
    INSIST(p->ends < ENDS_MAX);
    p->retry = p->retry == CONFIRMED && has_step_failed_offline(p) ? IN_DOUBT : p->retry;
    p->has_progress = false;
    p->cleanups[p->ends++] = x->run;
    p->state = state;
    p->retry_us = virtual_now_us() + virtual_between(0, 2ULL * SECOND_US);
    return 0;
}

static int run_program(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    log_debug("%s %s begins attempt %u", x->argument, ULID_TEXT(x->run), x->attempt);
    return strcmp(x->argument, "tidy") == 0 ? run_cleanup(x, payload)
                                            : run_step(x, payload, output);
}

static void on_program_ended(const struct virtual_execution *x)
{
    for (struct pipeline *p = world.pipelines; p < world.pipelines + world.len; p++) {
        for (enum step step = 0; step < STEPS; step++) {
            if (ulid_eq(p->steps[step].run, x->run)) {
                p->steps[step].has_succeeded |= x->completed && p->steps[step].will_succeed;
                p->steps[step].running_on = NULL;
                p->steps[step].has_failed_offline = x->host->is_offline && x->attempt > EPISODES;
            }
        }
    }
}

/* ---- the clients ---- */

/* Makes a node that serves clients the current one. Returns NULL if there is none. */
static struct node *enter_some_node(void)
{
    const uint64_t first = virtual_between(0, virtual_hosts_len - 1);

    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        struct virtual_host *h = &virtual_hosts[(first + i) % virtual_hosts_len];
        if (virtual_node_is_ready(h) && !h->node->draining && !h->is_offline) {
            (void)virtual_be(h);
            return h->node;
        }
    }
    return NULL;
}

/* The responses of a process that is being killed reach no client. */
static bool is_confirmation(const struct pipeline *p, const char *request,
                            const struct answer_error *error)
{
    struct virtual_host *h = virtual_be(NULL);

    (void)virtual_be(h);
    log_debug("%s of %s: %s", request, ULID_TEXT(p->root),
              error != NULL ? error->detail : "confirmed");
    return error == NULL && !h->dying;
}

static void on_submitted(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    struct pipeline *p = arg;

    if (is_confirmation(p, "submit", error)) {
        p->root = run->id;
    }
}

static void on_cancelled(void *arg, const struct answer_error *error, struct str text)
{
    struct pipeline *p = arg;

    if (is_confirmation(p, "cancel", error)) {
        p->cancel = CONFIRMED;
        p->cancelled_us = virtual_now_us();
        if (p->retry == CONFIRMED) { /* a slow cancel has met the retried pipeline */
            p->retry = IN_DOUBT;
            p->has_progress = true;
        }
    }
}

static void on_retried(void *arg, const struct answer_error *error, struct str text)
{
    struct pipeline *p = arg;

    if (is_confirmation(p, "retry", error)) {
        p->retry = CONFIRMED;
    }
}

static void submit_pipeline(struct node *n)
{
    static const size_t sizes[] = { 10, 10, REPLICATED_BYTES + 1, REPLICATED_BYTES + 1, PART_MAX };
    struct pipeline *p = &world.pipelines[world.len];

    p->number = world.len++;
    p->part_bytes = sizes[draw_below(ARRAY_LEN(sizes))];
    p->failing = draw_below(4) == 0 ? (enum step)draw_below(STEPS) : STEPS;
    p->cancel_us = draw_below(5) == 0 ? virtual_now_us() + draw_below(3ULL * SECOND_US) : 0;
    p->wants_retry = draw_below(2) == 0;
    const struct runs_submit_args s = { .job = STR("split"),
                                        .payload = str_slice(make_part(p, 0), 0, DIGITS + 1) };
    runs_submit(n, &s, on_submitted, p);
}

static bool awaits_retry(const struct pipeline *p)
{
    return p->wants_retry && p->ends != 0 && p->state != RUN_SUCCEEDED;
}

static void play_client(struct pipeline *p)
{
    const uint64_t now_us = virtual_now_us();
    const bool cancels =
        p->cancel == UNSENT && p->ends == 0 && p->cancel_us != 0 && now_us >= p->cancel_us;
    const bool retries = awaits_retry(p) && p->retry != CONFIRMED && now_us >= p->retry_us;
    struct node *n = (cancels || retries) && !ulid_is_zero(p->root) ? enter_some_node() : NULL;

    if (n != NULL && cancels) {
        p->cancel = IN_DOUBT;
        pipelines_cancel(n, CALLER_NODE, p->root, on_cancelled, p);
    } else if (n != NULL) {
        p->retry = IN_DOUBT;
        p->retried_ends = p->ends;
        p->retry_us = now_us + 15ULL * SECOND_US;
        pipelines_retry(n, CALLER_NODE, p->root, false, on_retried, p);
    }
}

static void play_for(uint64_t us)
{
    for (; us > TICK_US; us -= TICK_US) {
        virtual_run(virtual_now_us() + TICK_US);
        for (struct pipeline *p = world.pipelines; p < world.pipelines + world.len; p++) {
            play_client(p);
        }
    }
    virtual_run(virtual_now_us() + us);
}

static void on_summary(void *arg, const struct answer_error *error, struct str text)
{
    (void)buf_addstr(&world.summary, error != NULL ? str_of(error->detail) : text);
}

static struct str fetch_summary(const struct pipeline *p)
{
    buf_reset(&world.summary);
    pipelines_get(enter_some_node(), CALLER_NODE, p->root, 0, on_summary, NULL);
    SCRIPT_AWAIT(world.summary.len != 0);
    return buf_str(&world.summary);
}

/* Without `retries`, the first end of each pipeline is enough. */
static void await_cleanups(bool retries)
{
    unsigned waited_s = 0;

    for (struct pipeline *p = world.pipelines; p < world.pipelines + world.len; p++) {
        while (!ulid_is_zero(p->root) && (p->ends == 0 || (retries && awaits_retry(p)))) {
            if (waited_s++ == WAIT_MAX_S) {
                check_pipeline(p, false, "tidy does not begin:", fetch_summary(p).p);
            }
            play_for(SECOND_US);
        }
    }
}

static void on_applied(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    virtual_check(error == NULL, "a document is refused: %s", error != NULL ? error->detail : "");
    *(bool *)arg = true;
}

static void apply_job(const char *name, const char *after)
{
    static bool is_applied; /* static, or clang takes the wait below for an endless loop */
    char text[512];

    is_applied = false;
    (void)snprintf(text, sizeof text,
                   "{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\",\"%s\"],"
                   "\"retries\":{\"max\":%d,\"delay\":\"0s\"},\"triggers\":{\"after\":[%s]}}",
                   name, EPISODES, after);
    node_job_put(enter_some_node(), CALLER_NODE, str_of(name), str_of(text), 0, on_applied,
                 &is_applied);
    SCRIPT_AWAIT(is_applied);
}

/* ---- the faults ---- */

static bool has_all_replicas(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h); /* by another clock the node seems to have stalled */
    uint32_t takers[MEMBER_IDS_MAX];
    const bool has_all = virtual_node_is_ready(h) && runs_is_membership_settled(h->node) &&
                         runs_list_replica_candidates(h->node, takers) + 1 == virtual_hosts_len &&
                         runs_count_under_replicated(h->node) == 0;

    (void)virtual_be(was);
    return has_all;
}

static bool has_recovered(void)
{
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + virtual_hosts_len; h++) {
        if (!has_all_replicas(h)) {
            return false;
        }
    }
    return virtual_split_has_healed();
}

static void start_stopped_nodes(void)
{
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        if (virtual_node_is_down(&virtual_hosts[i])) {
            virtual_node_start(&virtual_hosts[i]);
        }
    }
    for (unsigned waited_s = 0; !has_recovered(); waited_s++) {
        virtual_check(waited_s < WAIT_MAX_S, "the cluster does not recover");
        play_for(SECOND_US);
    }
}

static void begin_fault(enum fault fault, struct virtual_host *h)
{
    static const char *const names[FAULTS] = { "kill",      "quit",     "power cut",
                                               "lost disk", "death",    "drain",
                                               "leave",     "blackout", "pulled cable" };

    printf("     at %llu ms: %s, %s of %u nodes\n", (unsigned long long)virtual_now_ms(),
           names[fault], h->name, virtual_hosts_len);
    (void)fflush(stdout);
    world.faulty = h;
    if (fault == QUIT) {
        virtual_node_quit(h);
    } else if (fault == DRAIN) {
        virtual_node_leave(h);
    } else if (fault == LEAVE) {
        virtual_node_hand_over(h);
    } else if (fault == CABLE) {
        virtual_split_begin(BIT(h->i));
    } else if (fault != BLACKOUT) {
        virtual_node_kill(h, fault != KILL);
    }
    for (uint32_t i = 0; fault == BLACKOUT && i < virtual_hosts_len; i++) {
        virtual_node_kill(&virtual_hosts[i], true);
    }
}

static enum fault choose_fault(void)
{
    if (virtual_hosts_len >= 3 && draw_below(4) == 0) {
        return CABLE;
    }
    return (enum fault)draw_below(virtual_hosts_len > 1 ? CABLE : WIPE);
}

/* The faulty node owns most of the episode's pipelines. */
static void play_episode(void)
{
    const enum fault fault = choose_fault();
    struct virtual_host *h = &virtual_hosts[draw_below(virtual_hosts_len)];

    for (unsigned i = 0; i < PER_EPISODE; i++) {
        (void)virtual_be(h);
        submit_pipeline(draw_below(3) == 0 ? enter_some_node() : h->node);
        play_for(draw_below(SECOND_US / 2));
    }
    play_for(draw_below(2ULL * SECOND_US));
    begin_fault(fault, h);
    for (unsigned waited_s = 0; fault != CABLE && !virtual_node_is_down(h); waited_s++) {
        virtual_check(waited_s < WAIT_MAX_S, "%s does not end", h->name);
        play_for(SECOND_US);
    }
    play_for(draw_below((draw_below(2) == 0 ? 2ULL : 20ULL) * SECOND_US));
    if (fault == DEATH || fault == LEAVE) {
        await_cleanups(false);
    } else if (fault == WIPE) {
        virtual_node_lose_disk(h);
    } else if (fault == CABLE) {
        play_for(draw_below(2) * 30ULL * SECOND_US);
        virtual_split_end();
    }
    start_stopped_nodes();
}

/* ---- the world ---- */

static void log_change(void *arg, const struct run *run)
{
    log_debug("%s %s of %s, epoch %u, attempt %u: %s on '%s' %s", run->job, ULID_TEXT(run->id),
              ULID_TEXT(run_get_pipeline(run)), run->epoch, run->attempt,
              run_state_name((enum run_state)run->state), run->node, run->detail);
}

static void on_start(struct virtual_host *h)
{
    INSIST(watch_run(h->node, NULL, log_change, NULL) != NULL);
}

static void begin_world(uint64_t seed)
{
    static const uint32_t sizes[] = { 1, 3, 2, 4, 3, 5, 3 };
    static struct virtual_cluster cluster = { .has_splits = true, .on_start = on_start };

    memset(&world, 0, sizeof world);
    rng_init(&world.rng, ~seed);
    buf_init(&world.summary, PEER_MSG_MAX);
    cluster.seed = seed;
    cluster.nodes = sizes[seed % ARRAY_LEN(sizes)];
    settings_defaults(&cluster.settings);
    cluster.settings.cluster.minority_wait_ms = VIRTUAL_MINORITY_WAIT_MS;
    cluster.settings.store.replicas = seed % 5 == 0 ? 3 : 2;
    cluster.settings.store.replicate_output_bytes = REPLICATED_BYTES;
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs = (struct virtual_jobs){
        .run_min_us = 5000, .run_max_us = 900000, .long_permille = 20, .slots = 6
    };
    virtual_program = run_program;
    virtual_box_ended = on_program_ended;
    virtual_cluster_start(&cluster);
    for (uint32_t i = 0; i < cluster.nodes; i++) {
        virtual_hosts[i].disk_us = draw_below(2) == 0 ? 2000 : 30000;
    }
    start_stopped_nodes();
    apply_job("split", "");
    apply_job("encode", "{\"job\":\"split\",\"each\":\"line\"}");
    apply_job("caption", "{\"job\":\"split\",\"payload\":\"output\"}");
    apply_job("publish", "{\"job\":[\"encode\",\"caption\"],\"payload\":\"json\"}");
    apply_job("tidy", "{\"pipeline\":\"split\",\"on\":\"ended\"}");
    play_for(2ULL * SECOND_US);
}

static void play_world(uint64_t seed)
{
    unsigned succeeded = 0;
    unsigned cancelled = 0;
    unsigned retried = 0;

    begin_world(seed);
    for (unsigned i = 0; i < EPISODES; i++) {
        play_episode();
    }
    await_cleanups(true);
    play_for(15ULL * SECOND_US); /* for runs that should not come */
    await_cleanups(true);
    for (struct pipeline *p = world.pipelines; p < world.pipelines + world.len; p++) {
        enum run_state state = RUN_QUEUED;
        if (!ulid_is_zero(p->root)) {
            const struct str summary = fetch_summary(p);
            check_pipeline(p,
                           parse_summary(summary, &state) == p && state == p->state &&
                               is_true_end(p, state),
                           "has a wrong state:", summary.p);
        }
        succeeded += state == RUN_SUCCEEDED;
        cancelled += p->cancel == CONFIRMED;
        retried += p->retry != UNSENT;
    }
    printf("ok   pipelines seed %llu: %u of %u succeeded, %u cancels, %u retries; trace %016llx\n",
           (unsigned long long)seed, succeeded, world.len, cancelled, retried,
           (unsigned long long)virtual_trace());
    virtual_cluster_stop();
    buf_release(&world.summary);
}

int main(int argc, char **argv)
{
    uint64_t seed = 1;
    uint64_t worlds = 28;

    for (int i = 1; i < argc; i++) {
        const char *flag = argv[i];
        if (strcmp(flag, "--log") == 0) {
            virtual_play_log("pipelines");
            continue;
        }
        const struct str value = str_of(++i < argc ? argv[i] : "");
        if (!(strcmp(flag, "--seed") == 0 && str_u64(value, &seed) == 0) &&
            !(strcmp(flag, "--worlds") == 0 && str_u64(value, &worlds) == 0)) {
            printf("usage: sim_pipelines [--worlds N] [--seed N] [--log]\n");
            return 2;
        }
    }
    for (; worlds > 0; worlds--, seed++) {
        play_world(seed);
    }
    return 0;
}
