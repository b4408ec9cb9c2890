/*
 * Pipelines of random graphs, while a user retries, repeats, cancels, edits, pauses and deletes.
 * README.md lists the checks. The same seed gives the same lines.
 *
 * Each program prints its run's id, and each payload has the outputs of the step's inputs. So the
 * model learns from the programs alone what each run has consumed.
 */
#include <stdio.h>
#include <string.h>

#include "agent/runs/retention/uv_delete.h"
#include "agent/triggers/uv_pipelines.h"
#include "agent/triggers/uv_triggers.h"
#include "common/insist.h"
#include "tests/lib/virtual_play.h"
#include "tests/lib/virtual_script.h"

enum {
    JOBS_MAX = 14,
    INPUTS_MAX = 3,
    RUNS_MAX = 1024,
    PIPELINES = 3,
    ACTS_MAX = 14,
    RETRIES_MAX = 6, /* of the mended pipeline */
    SECOND_US = 1000000,
    RETENTION_S = 100,
};

enum act {
    RETRY,
    REPEAT,
    REPEAT_AGAIN, /* so that repetitions are frequent */
    RETRY_PIPELINE,
    CANCEL_PIPELINE,
    CANCEL_RUN,
    EDIT,
    PAUSE_TRIGGER,
    PAUSE_JOB,
    DELETE_JOB,
    DELETE_RUN,
    RESTART,
    ACTS
};

struct graph_job {
    char name[8];
    unsigned inputs[INPUTS_MAX], inputs_len; /* of earlier jobs; none for the root */
    bool has_condition;                      /* its first input must have printed a true flag */
    bool follows_failure;                    /* no job follows such a job */
    bool fails, flag;
    bool is_deleted, was_deleted; /* the latter since the pipeline began */
    bool is_trigger_paused, is_paused;
};

struct graph_run {
    struct ulid id;
    unsigned job;
    const struct graph_run *inputs[INPUTS_MAX];
    uint64_t began_us;    /* of its first attempt; 0: that has not begun */
    uint64_t repeated_us; /* when a repetition was confirmed; 0: never */
    bool is_repetition, is_deleted, flag, will_succeed, has_succeeded;
};

struct response {
    bool came, is_good;
    struct ulid run;
};

static struct {
    /* not the cluster's, so that a seed keeps its acts when the product changes */
    struct rng rng;
    uint32_t nodes;
    struct graph_job jobs[JOBS_MAX];
    unsigned jobs_len;
    struct graph_run runs[RUNS_MAX];
    unsigned runs_len;
    struct ulid root;
    struct buf text;    /* of the last response */
    enum run_state end; /* as last seen, unless the user has retried since; else RUN_RUNNING */
    bool has_deleted_run;
    unsigned acts;
} world;

static unsigned draw_below(size_t n)
{
    return (unsigned)rng_below(&world.rng, n);
}

/* ---- the programs ---- */

static struct graph_run *find_or_add_run(struct ulid id)
{
    for (unsigned i = 0; i < world.runs_len; i++) {
        if (ulid_eq(world.runs[i].id, id)) {
            return &world.runs[i];
        }
    }
    INSIST(world.runs_len < RUNS_MAX);
    world.runs[world.runs_len] = (struct graph_run){ .id = id, .job = JOBS_MAX };
    return &world.runs[world.runs_len++];
}

static void note_inputs(struct graph_run *run, struct str payload)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct graph_job *job = &world.jobs[run->job];
    struct ulid id;

    for (unsigned k = 0; !job->follows_failure && k < job->inputs_len; k++) {
        virtual_check(doc != NULL || json_parse(payload.p, payload.n, NULL, &doc, NULL) == 0,
                      "%s has the payload '%s'", job->name, payload.p);
        const struct json *output = job->inputs_len == 1
                                        ? json_root(doc)
                                        : json_get(json_root(doc), world.jobs[job->inputs[k]].name);
        virtual_check(ulid_parse(json_slice(output, "run"), &id) == 0, "%s lacks an input in '%s'",
                      job->name, payload.p);
        run->inputs[k] = find_or_add_run(id);
    }
}

/* The argument has a letter for the job, and digits that say whether it fails and its flag. */
static int run_program(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    struct graph_run *run = find_or_add_run(x->run);
    char id[ULID_TEXT_CAP];

    run->job = (unsigned)(x->argument[0] - 'a');
    run->will_succeed = x->argument[1] == '0';
    run->flag = x->argument[2] == '1';
    run->began_us = x->attempt == 1 ? x->prepared_us : run->began_us;
    note_inputs(run, payload);
    (void)buf_addf(output, "{\"run\":\"%s\",\"flag\":%d}", ulid_format(x->run, id), run->flag);
    log_debug("%s %s begins attempt %u with %s", x->argument, id, x->attempt, payload.p);
    return run->will_succeed ? 0 : 1;
}

static void on_program_ended(const struct virtual_execution *x)
{
    struct graph_run *run = find_or_add_run(x->run);

    run->has_succeeded = x->completed && run->will_succeed;
}

/* ---- requests ---- */

static void on_text(void *arg, const struct answer_error *error, struct str text)
{
    *(struct response *)arg = (struct response){ .came = true, .is_good = error == NULL };
    buf_reset(&world.text);
    (void)buf_addstr(&world.text, error != NULL ? str_of(error->detail) : text);
    if (error != NULL) {
        log_debug("refused: %s", error->detail);
    }
}

static void on_run(void *arg, const struct answer_error *error, const struct run *run,
                   bool replayed)
{
    on_text(arg, error, STR(""));
    ((struct response *)arg)->run = error == NULL ? run->id : (struct ulid){ { 0 } };
}

static void on_job(void *arg, const struct answer_error *error, const struct job *job, bool created,
                   bool changed)
{
    on_text(arg, error, STR(""));
}

/* The node n0 accepts every root, and so owns every run. */
static struct node *enter_node(size_t host)
{
    (void)virtual_be(&virtual_hosts[host]);
    return virtual_hosts[host].node;
}

static bool await_response(const struct response *r)
{
    SCRIPT_AWAIT(r->came);
    return r->is_good;
}

static void write_trigger(const struct graph_job *job, struct buf *out)
{
    (void)buf_adds(out, ",\"triggers\":{\"after\":[{\"job\":[");
    for (unsigned k = 0; k < job->inputs_len; k++) {
        (void)buf_addf(out, "%s\"%s\"", k != 0 ? "," : "", world.jobs[job->inputs[k]].name);
    }
    (void)buf_adds(out, job->follows_failure ? "],\"on\":\"failed\"" : "],\"payload\":\"json\"");
    if (job->has_condition && job->inputs_len == 1) {
        (void)buf_adds(out, ",\"when\":\"payload.flag == 1\"");
    } else if (job->has_condition) {
        (void)buf_addf(out, ",\"when\":\"payload.%s.flag == 1\"", world.jobs[job->inputs[0]].name);
    }
    (void)buf_adds(out, "}]}");
}

static void apply_job(struct graph_job *job)
{
    AUTO_BUF struct buf text = BUF_INIT(1024);
    struct response r = { .came = false };

    (void)buf_addf(&text, "{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\",\"%c%d%d\"]",
                   (int)('a' + (job - world.jobs)), job->fails, job->flag);
    if (job->inputs_len != 0) {
        write_trigger(job, &text);
    }
    (void)buf_adds(&text, "}");
    log_debug("user: applies %s: %s", job->name, buf_cstr(&text));
    node_job_put(enter_node(0), CALLER_NODE, str_of(job->name), buf_str(&text), 0, on_job, &r);
    virtual_check(await_response(&r), "%s is refused: %s", job->name, buf_cstr(&world.text));
    job->is_deleted = false;
}

static void delete_job(struct graph_job *job)
{
    struct response r = { .came = false };

    node_job_delete(enter_node(0), str_of(job->name), 0, on_job, &r);
    (void)await_response(&r);
    job->is_deleted = job->was_deleted = true;
    job->is_paused = job->is_trigger_paused = false;
}

static void set_pause(struct graph_job *job, bool of_trigger, bool is_paused)
{
    struct response r = { .came = false };

    (of_trigger ? triggers_set_paused : runs_set_job_paused)(
        enter_node(0), CALLER_NODE, str_of(job->name), is_paused, on_text, &r);
    if (await_response(&r)) {
        *(of_trigger ? &job->is_trigger_paused : &job->is_paused) = is_paused;
    }
}

/* ---- the checks ---- */

/* Returns when a run was first repeated that this run has consumed, directly or not; or UINT64_MAX.
 */
static uint64_t find_replacement_us(const struct graph_run *run)
{
    bool is_consumed[RUNS_MAX] = { false };
    uint64_t first_us = UINT64_MAX;

    is_consumed[run - world.runs] = true;
    for (unsigned job = run->job + 1; job-- > 0;) {
        for (const struct graph_run *r = world.runs; r < world.runs + world.runs_len; r++) {
            if (r->job != job || !is_consumed[r - world.runs]) {
                continue;
            }
            for (unsigned k = 0; k < INPUTS_MAX && r->inputs[k] != NULL; k++) {
                is_consumed[r->inputs[k] - world.runs] = true;
            }
            if (r->repeated_us != 0 && r->repeated_us < first_us && r != run) {
                first_us = r->repeated_us;
            }
        }
    }
    return first_us;
}

static void check_starts(void)
{
    char id[ULID_TEXT_CAP];

    for (const struct graph_run *r = world.runs; r < world.runs + world.runs_len; r++) {
        virtual_check(r->began_us < SECOND_US || r->is_repetition ||
                          r->began_us - SECOND_US <= find_replacement_us(r),
                      "run %s began on a replaced input", ulid_format(r->id, id));
    }
}

static const struct graph_run *find_newest_run(unsigned job, const struct graph_run *const *inputs)
{
    const struct graph_run *newest = NULL;

    for (const struct graph_run *r = world.runs; r < world.runs + world.runs_len; r++) {
        if (r->job == job && !r->is_deleted && memcmp(r->inputs, inputs, sizeof r->inputs) == 0 &&
            (newest == NULL || ulid_cmp(r->id, newest->id) > 0)) {
            newest = r;
        }
    }
    return newest;
}

/* Every job that the graph leads to has a success, which has consumed the newest successes. A
 * deleted job takes its followers with it, but not a join that another branch has reached. */
static void check_success(void)
{
    const struct graph_run *current[JOBS_MAX] = { NULL };
    bool is_absent[JOBS_MAX] = { false };

    for (unsigned i = 0; i < world.jobs_len; i++) {
        const struct graph_job *job = &world.jobs[i];
        const struct graph_run *inputs[INPUTS_MAX] = { NULL };
        unsigned ready = 0;
        unsigned absent = 0;
        for (unsigned k = 0; k < job->inputs_len; k++) {
            inputs[k] = current[job->inputs[k]];
            ready += inputs[k] != NULL;
            absent += is_absent[job->inputs[k]];
        }
        if (job->follows_failure || ready + absent < job->inputs_len ||
            (absent == 0 && job->has_condition && inputs[0] != NULL && !inputs[0]->flag)) {
            continue;
        }
        current[i] = absent == 0 ? find_newest_run(i, inputs) : NULL;
        is_absent[i] = current[i] == NULL && (job->was_deleted || (absent != 0 && ready == 0));
        virtual_check(is_absent[i] || (current[i] != NULL && current[i]->has_succeeded),
                      "the pipeline has succeeded without %s: %s", job->name,
                      buf_cstr(&world.text));
    }
}

/* Returns the pipeline's state, or RUN_LOST if its root is gone. */
static enum run_state check_pipeline(void)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct response r = { .came = false };
    enum run_state state = RUN_LOST;

    pipelines_get(enter_node(draw_below(world.nodes)), CALLER_NODE, world.root, 0, on_text, &r);
    if (!await_response(&r)) {
        return RUN_LOST;
    }
    INSIST(json_parse(world.text.data, world.text.len, NULL, &doc, NULL) == 0 &&
           run_state_parse(json_slice(json_root(doc), "state"), &state) == 0);
    virtual_check(world.end == RUN_RUNNING || state == world.end, "the end %s has changed: %s",
                  run_state_name(world.end), buf_cstr(&world.text));
    if (state == RUN_SUCCEEDED && world.end == RUN_RUNNING) {
        check_success();
    }
    world.end = state;
    return state;
}

/* ---- the user ---- */

/* Chooses among the runs of the last summary, which include those that have not begun. */
static struct ulid choose_step(void)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct ulid id = world.root;
    unsigned seen = 0;

    if (json_parse(world.text.data, world.text.len, NULL, &doc, NULL) != 0) {
        return id;
    }
    for (const struct json *s = json_first(json_root(doc), "steps"); s != NULL; s = s->next) {
        if (json_get(s, "run") != NULL && draw_below(++seen) == 0) {
            INSIST(ulid_parse(json_slice(json_get(s, "run"), "id"), &id) == 0);
        }
    }
    return id;
}

static void repeat_step(struct ulid id)
{
    const struct runs_again_args args = { .caller = *CALLER_NODE, .current = draw_below(4) != 0 };
    struct response r = { .came = false };

    if (ulid_eq(id, world.root)) {
        return; /* that begins another pipeline */
    }
    runs_repeat_run(enter_node(0), id, &args, on_run, &r);
    if (await_response(&r)) {
        struct graph_run *old = find_or_add_run(id);
        old->repeated_us = old->repeated_us != 0 ? old->repeated_us : virtual_now_us();
        find_or_add_run(r.run)->is_repetition = true;
        world.end = RUN_RUNNING;
    }
}

static void retry_pipeline(void)
{
    struct response r = { .came = false };

    pipelines_retry(enter_node(draw_below(world.nodes)), CALLER_NODE, world.root, true, on_text,
                    &r);
    if (await_response(&r) || world.end != RUN_SUCCEEDED) {
        world.end = RUN_RUNNING; /* a refused retry may have reached some steps */
    }
}

static void restart_owner(void)
{
    script_pass(1);
    virtual_node_kill(&virtual_hosts[0], false);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[0]) && fitness_is_active(enter_node(0)));
}

/* The deletion of a repetition brings back the run that it has replaced. */
static void forget_run(struct graph_run *deleted)
{
    for (struct graph_run *r = world.runs; r < world.runs + world.runs_len; r++) {
        r->repeated_us = deleted->is_repetition ? 0 : r->repeated_us;
    }
    deleted->is_deleted = world.has_deleted_run = true;
}

static void act_on_run(enum act act, struct ulid id)
{
    struct response r = { .came = false };

    if (act == RETRY) {
        runs_retry(enter_node(0), CALLER_NODE, id, draw_below(2) == 0, on_run, &r);
        world.end = await_response(&r) ? RUN_RUNNING : world.end;
    } else if (act == CANCEL_RUN) {
        runs_cancel(enter_node(0), id, on_run, &r);
    } else if (act == CANCEL_PIPELINE) {
        pipelines_cancel(enter_node(draw_below(world.nodes)), CALLER_NODE, id, on_text, &r);
    } else {
        runs_delete(enter_node(0), CALLER_NODE, id, on_text, &r);
        if (await_response(&r)) {
            (void)check_pipeline(); /* it may have ended just before, with that run */
            forget_run(find_or_add_run(id));
        }
    }
    (void)await_response(&r);
}

static void play_act(void)
{
    static const char *const names[ACTS] = { "retries",     "repeats",           "repeats",
                                             "retries all", "cancels all",       "cancels",
                                             "edits",       "toggles a trigger", "toggles",
                                             "deletes",     "removes",           "restarts n0" };
    const enum act act = (enum act)draw_below(ACTS);
    struct graph_job *job = &world.jobs[1 + draw_below(world.jobs_len - 1)];
    const struct ulid id = choose_step();

    log_debug("user: %s (job %s, run %s)", names[act], job->name, ULID_TEXT(id));
    world.acts++;
    if (act == REPEAT || act == REPEAT_AGAIN) {
        repeat_step(id);
    } else if (act == RETRY_PIPELINE) {
        retry_pipeline();
    } else if (act == EDIT || (act == DELETE_JOB && job->is_deleted)) {
        job->fails = draw_below(4) == 0;
        job->flag = draw_below(2) == 0;
        apply_job(job);
    } else if (act == PAUSE_TRIGGER || act == PAUSE_JOB) {
        set_pause(job, act == PAUSE_TRIGGER,
                  !(act == PAUSE_TRIGGER ? job->is_trigger_paused : job->is_paused));
    } else if (act == DELETE_JOB) {
        delete_job(job);
    } else if (act == RESTART) {
        restart_owner();
    } else {
        act_on_run(act, id);
    }
}

/* ---- the world ---- */

static enum run_state await_end(void)
{
    enum run_state state;

    for (unsigned waited_s = 0; (state = check_pipeline()) == RUN_RUNNING; waited_s++) {
        virtual_check(waited_s < SCRIPT_AWAIT_S, "the pipeline does not end: %s",
                      buf_cstr(&world.text));
        script_pass(1);
    }
    return state;
}

static void mend_jobs(void)
{
    for (struct graph_job *job = world.jobs; job < world.jobs + world.jobs_len; job++) {
        job->fails = false;
        apply_job(job);
        if (job->is_trigger_paused) {
            set_pause(job, true, false);
        }
    }
}

/* With its jobs mended, a pipeline that has all its records succeeds by retries alone. */
static void finish_pipeline(void)
{
    for (struct graph_job *job = world.jobs; job < world.jobs + world.jobs_len; job++) {
        if (job->is_paused) {
            set_pause(job, false, false);
        }
    }
    enum run_state state = await_end();
    if (strstr(buf_cstr(&world.text), " failed\",") != NULL && draw_below(4) == 0) {
        script_pass(2ULL * RETENTION_S); /* the failure keeps the other runs */
    }
    mend_jobs();
    for (unsigned i = 0; state != RUN_SUCCEEDED && i < RETRIES_MAX; i++) {
        retry_pipeline();
        state = await_end();
    }
    virtual_check(state == RUN_SUCCEEDED || world.has_deleted_run, "retries do not help: %s",
                  buf_cstr(&world.text));
    script_pass(3);
    (void)check_pipeline();
}

static void play_pipeline(void)
{
    const struct runs_submit_args s = { .job = str_of(world.jobs[0].name) };
    struct response r = { .came = false };

    world.runs_len = 0;
    world.end = RUN_RUNNING;
    world.has_deleted_run = false;
    for (struct graph_job *job = world.jobs; job < world.jobs + world.jobs_len; job++) {
        job->was_deleted = false;
        job->fails = draw_below(8) == 0;
        job->flag = draw_below(4) != 0;
        apply_job(job);
        if (job != world.jobs && draw_below(6) == 0) {
            set_pause(job, draw_below(4) == 0, true);
        }
    }
    runs_submit(enter_node(0), &s, on_run, &r);
    INSIST(await_response(&r));
    world.root = r.run;
    for (unsigned left = draw_below(ACTS_MAX); left != 0 && check_pipeline() != RUN_LOST; left--) {
        play_act();
        virtual_run(virtual_now_us() +
                    draw_below(draw_below(4) == 0 ? 5 * SECOND_US : SECOND_US / 2));
    }
    finish_pipeline();
    check_starts();
    if (world.has_deleted_run) { /* its steps may go on, although it cannot be read */
        script_pass(30);
    }
}

/* In a wide graph, the root has more followers than an outbox has entries for. */
static void draw_graph(void)
{
    const bool is_wide = draw_below(5) == 0;

    world.jobs_len = is_wide ? JOBS_MAX : 3 + draw_below(7);
    for (unsigned i = 0; i < world.jobs_len; i++) {
        struct graph_job *job = &world.jobs[i];
        const bool follows_root = is_wide && i <= RUN_OUTBOX_FOLLOWERS_MAX + 2;
        (void)snprintf(job->name, sizeof job->name, "%c", 'a' + i);
        for (unsigned left = follows_root ? 1 : 1 + draw_below(INPUTS_MAX); i != 0 && left != 0;
             left--) {
            const unsigned input = follows_root ? 0 : draw_below(i);
            bool is_new = !world.jobs[input].follows_failure;
            for (unsigned k = 0; k < job->inputs_len; k++) {
                is_new = is_new && job->inputs[k] != input;
            }
            job->inputs[job->inputs_len] = is_new ? input : 0;
            job->inputs_len += is_new || (left == 1 && job->inputs_len == 0);
        }
        job->follows_failure = job->inputs_len == 1 && draw_below(8) == 0;
        job->has_condition = i != 0 && !job->follows_failure && draw_below(5) == 0;
    }
}

static void play_world(uint64_t seed)
{
    memset(&world, 0, sizeof world);
    rng_init(&world.rng, ~seed);
    buf_init(&world.text, PEER_MSG_MAX);
    world.nodes = seed % 3 == 0 ? 3 : 1;
    script_begin(&(struct script_cluster){ .seed = seed, .nodes = world.nodes, .replicas = 2 });
    script_set_retention(RETENTION_S, 0);
    virtual_jobs = (struct virtual_jobs){ .run_min_us = 5000, .run_max_us = 900000, .slots = 4 };
    virtual_program = run_program;
    virtual_box_ended = on_program_ended;
    draw_graph();
    for (unsigned i = 0; i < PIPELINES; i++) {
        play_pipeline();
    }
    printf("ok   graphs seed %llu: %u jobs on %u nodes, %u acts; trace %016llx\n",
           (unsigned long long)seed, world.jobs_len, world.nodes, world.acts,
           (unsigned long long)virtual_trace());
    virtual_cluster_stop();
    buf_release(&world.text);
}

int main(int argc, char **argv)
{
    uint64_t seed = 1;
    uint64_t worlds = 30;

    for (int i = 1; i < argc; i++) {
        const char *flag = argv[i];
        if (strcmp(flag, "--log") == 0) {
            virtual_play_log("graphs");
            continue;
        }
        const struct str value = str_of(++i < argc ? argv[i] : "");
        if (!(strcmp(flag, "--seed") == 0 && str_u64(value, &seed) == 0) &&
            !(strcmp(flag, "--worlds") == 0 && str_u64(value, &worlds) == 0)) {
            printf("usage: sim_graphs [--worlds N] [--seed N] [--log]\n");
            return 2;
        }
    }
    for (; worlds > 0; worlds--, seed++) {
        play_world(seed);
    }
    return 0;
}
