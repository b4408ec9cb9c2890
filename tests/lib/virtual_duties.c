#include "tests/lib/virtual_duties.h"

#include <stdio.h>
#include <string.h>

#include "agent/base/uv_bodies.h"
#include "agent/node/problems/uv_list.h"
#include "agent/node/uv_node.h"
#include "common/insist.h"
#include "common/log.h"
#include "tests/lib/virtual_script.h"

enum {
    SECOND_US = 1000000,
    RUNS_MAX = 1024,
    FIRINGS_MAX = 8192, /* each fault of a world may last for `cluster.minority_wait`, an hour */
    /* Jobs by number. There are several of each kind, so that each node is in charge of some. */
    SCHEDULED = 0,
    WITHDRAWN = SCHEDULED + 6,
    LIMITED = WITHDRAWN + 6,
    PLAIN = LIMITED + 8,
    FOR_RUNNERS,
    REVISED,
    JOBS,
    PERIOD_S = 15,
    SUBMIT_EVERY_S = 10,
    CANCELLED_DELAY_S = 45,
    FAR_DELAY_S = 1500,
    SLACK_US = 2 * SECOND_US, /* from a decision to its program's start, by any healthy clock */
};

struct duty {
    struct ulid id;
    const struct virtual_host *entry;
    unsigned job, delay_s;
    uint64_t earliest_us, due_us;
    uint64_t promised_us; /* due_us without excuses */
    bool is_accepted, is_excused, is_executed, is_ended;
    bool may_lack_replica; /* its entry node was cut off when it accepted the run */
    const char *withdrawn; /* how; NULL: it may be executed */
    unsigned copies;       /* of its record, which have to stay */
};

struct duties_excuses duties_excuses;

static struct {
    struct duty runs[RUNS_MAX];
    struct virtual_execution firings[FIRINGS_MAX];
    size_t runs_len, firings_len;
    size_t prepared; /* the first run of the last duties_prepare() */
    struct {
        char name[24];
        uint64_t ended_us, withdrawn_us;
    } jobs[JOBS];
    uint64_t patience_us, excused_us;
    uint32_t members, seconds, executions, revision;
    struct script_answer answer;
} all;

static const char *name_run(const struct duty *d)
{
    static char text[128];

    (void)snprintf(text, sizeof text, "run %s of %s, accepted by %s,", ULID_TEXT(d->id),
                   all.jobs[d->job].name, d->entry->name);
    return text;
}

static bool is_awake(const struct virtual_host *h)
{
    return virtual_node_is_ready(h) && h->hung_until_us <= virtual_now_us();
}

bool duties_can_ask(const struct virtual_host *h)
{
    return h->i < all.members && is_awake(h) && (duties_excuses.crashing >> h->i & 1) == 0;
}

/* ---- executions ---- */

/* Returns by how much something may seem to start early. */
static uint64_t get_slack_us(void)
{
    return SLACK_US + virtual_get_clock_skew_us();
}

static void check_firing(const struct virtual_execution *x, unsigned job)
{
    const uint64_t withdrawn_us = all.jobs[job].withdrawn_us;

    virtual_check(withdrawn_us == 0 ||
                      x->planned_us < virtual_wall_us(withdrawn_us + get_slack_us()),
                  "%s fires, and runs on %s, although it is %s", x->argument, x->host->name,
                  job % 2 == 0 ? "paused" : "deleted");
    virtual_check(duties_excuses.timing ||
                      x->planned_us < virtual_wall_us(x->began_us + get_slack_us()),
                  "%s fires early, and runs on %s", x->argument, x->host->name);
    for (size_t i = 0; i < all.firings_len && !duties_excuses.timing && !duties_excuses.split;
         i++) {
        const struct virtual_execution *other = &all.firings[i];
        virtual_check(other->planned_us != x->planned_us || ulid_eq(other->run, x->run) ||
                          strcmp(other->argument, x->argument) != 0,
                      "%s fires twice for one time, and runs on %s and %s", x->argument,
                      other->host->name, x->host->name);
    }
    INSIST(all.firings_len < FIRINGS_MAX);
    all.firings[all.firings_len++] = *x;
}

/* A run can be executed before its client has the answer, so its last argument is its number. */
static unsigned check_execution(const struct virtual_execution *x, struct duty *d)
{
    virtual_check(d->withdrawn == NULL, "%s is executed on %s, although it %s", name_run(d),
                  x->host->name, d->withdrawn != NULL ? d->withdrawn : "");
    virtual_check(duties_excuses.timing || x->began_us + get_slack_us() >= d->earliest_us,
                  "%s starts on %s before its delay is over", name_run(d), x->host->name);
    virtual_check(d->job >= PLAIN || x->began_us >= all.jobs[d->job].ended_us,
                  "%s exceeds the job's concurrency on %s", name_run(d), x->host->name);
    /* If such a program fails for lack of a network, no other node can run it again. */
    const bool is_failure_final = d->may_lack_replica && x->host == d->entry && x->host->is_offline;
    d->is_executed = d->is_executed || x->completed || is_failure_final;
    return d->job;
}

static void on_execution(const struct virtual_execution *x)
{
    uint64_t number = 0;
    unsigned job = 0;

    log_debug("run %s (%s) was executed", ULID_TEXT(x->run), x->argument);
    all.executions++;
    if (str_u64(str_of(x->argument), &number) == 0) {
        job = check_execution(x, &all.runs[number]);
    } else {
        while (strcmp(all.jobs[job].name, x->argument) != 0) {
            job++;
            INSIST(job < LIMITED);
        }
        check_firing(x, job);
    }
    all.jobs[job].ended_us = x->ended_us;
}

/* ---- writes ---- */

static void on_written(void *arg, const struct answer_error *error, struct str text)
{
    all.answer.came = true;
    all.answer.code = error != NULL ? error->code : ANSWER_OK;
    log_debug("a write is answered: %s", error != NULL ? error->detail : "ok");
}

static void on_applied(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    on_written(arg, error, STR(""));
}

static struct node *begin_write(struct virtual_host *h)
{
    (void)virtual_be(h);
    all.answer.came = false;
    return h->node;
}

static bool await_write(void)
{
    (void)virtual_be(NULL);
    SCRIPT_AWAIT(all.answer.came);
    return all.answer.code == ANSWER_OK;
}

static bool apply_job(struct virtual_host *h, unsigned job, const char *argument)
{
    char fields[96];
    char text[256];

    if (job < LIMITED) {
        (void)snprintf(fields, sizeof fields,
                       "\"triggers\":{\"schedules\":[{\"cron\":\"@every %ds\"}]}", PERIOD_S);
    } else if (job == FOR_RUNNERS) {
        (void)snprintf(fields, sizeof fields, "\"require\":[\"" DUTIES_RUNNER_LABEL "\"]");
    } else {
        (void)snprintf(fields, sizeof fields, "\"concurrency\":%d", job < PLAIN);
    }
    (void)snprintf(text, sizeof text,
                   "{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\",\"%s\"],%s}", argument,
                   fields);
    node_job_put(begin_write(h), CALLER_NODE, str_of(all.jobs[job].name), str_of(text), 0,
                 on_applied, NULL);
    return await_write();
}

static void register_jobs(struct virtual_host *h, unsigned first, unsigned end)
{
    for (unsigned job = first; job < end; job++) {
        virtual_check(apply_job(h, job, all.jobs[job].name), "%s refuses a document", h->name);
    }
}

static const char *name_revision(uint32_t revision)
{
    static char text[32];

    (void)snprintf(text, sizeof text, "revision-%04u", revision);
    return text;
}

bool duties_revise(struct virtual_host *h)
{
    const bool is_applied = apply_job(h, REVISED, name_revision(all.revision + 1));

    all.revision += is_applied ? 1 : 0;
    return is_applied;
}

bool duties_has_last_revision(const struct virtual_host *h)
{
    const char *wanted = name_revision(all.revision);
    struct table_row_view row;

    return all.revision == 0 || (table_get(table_core(h->node->table), TABLE_JOB, STR(""),
                                           str_of(all.jobs[REVISED].name), &row) &&
                                 memmem(row.value.p, row.value.n, wanted, strlen(wanted)) != NULL);
}

void duties_add_triggers(struct virtual_host *h)
{
    for (unsigned job = WITHDRAWN; job < LIMITED; job++) {
        all.jobs[job].withdrawn_us = 0;
        register_jobs(h, job, job + 1);
        triggers_set_paused(begin_write(h), CALLER_NODE, str_of(all.jobs[job].name), false,
                            on_written, NULL);
        virtual_check(await_write(), "%s does not resume a trigger", h->name);
    }
}

void duties_withdraw_triggers(struct virtual_host *h)
{
    for (unsigned job = WITHDRAWN; job < LIMITED; job++) {
        const struct str name = str_of(all.jobs[job].name);
        if (job % 2 == 0) {
            triggers_set_paused(begin_write(h), CALLER_NODE, name, true, on_written, NULL);
        } else {
            node_job_delete(begin_write(h), name, 0, on_applied, NULL);
        }
        virtual_check(await_write(), "%s does not withdraw %s", h->name, name.p);
        all.jobs[job].withdrawn_us = virtual_now_us();
    }
}

/* ---- runs ---- */

static void on_submitted(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    struct duty *d = arg;

    if (error != NULL) {
        log_debug("a run is refused: %s", error->detail);
    } else if (!d->entry->dying) {
        d->id = run->id;
        d->is_accepted = true;
        d->may_lack_replica = d->entry->is_offline;
        d->is_excused = (duties_excuses.hosts >> d->entry->i & 1) != 0;
        d->due_us = d->promised_us = virtual_now_us() + (uint64_t)d->delay_s * SECOND_US;
        log_debug("%s has a delay of %u s", name_run(d), d->delay_s);
    }
}

static struct duty *submit_run(struct virtual_host *h, unsigned job, unsigned delay_s)
{
    char options[96];

    INSIST(all.runs_len < RUNS_MAX);
    (void)snprintf(options, sizeof options, "{\"args\":[\"%zu\"],\"delay\":\"%us\"}", all.runs_len,
                   delay_s);
    const struct runs_submit_args args = { .job = str_of(all.jobs[job].name),
                                           .document = str_of(options) };
    struct duty *d = &all.runs[all.runs_len++];
    *d = (struct duty){ .entry = h,
                        .job = job,
                        .delay_s = delay_s,
                        .earliest_us = virtual_now_us() + (uint64_t)delay_s * SECOND_US };
    struct virtual_host *was = virtual_be(h);
    runs_submit(h->node, &args, on_submitted, d);
    (void)virtual_be(was);
    return d;
}

static void submit_anywhere(unsigned job, uint32_t runs)
{
    for (uint32_t i = 0; i < runs; i++) {
        struct virtual_host *h = &virtual_hosts[virtual_between(0, all.members - 1)];
        if (is_awake(h)) {
            (void)submit_run(h, job, 0);
        }
    }
}

void duties_submit_burst(uint32_t runs)
{
    submit_anywhere(PLAIN, runs);
}

void duties_submit_limited(void)
{
    for (unsigned job = LIMITED; job < PLAIN; job++) {
        submit_anywhere(job, 2);
    }
}

void duties_submit_for_runners(uint32_t runs)
{
    for (uint32_t i = 0; i < runs * all.members; i++) {
        (void)submit_run(&virtual_hosts[i % all.members], FOR_RUNNERS, 0);
    }
}

static bool is_owed(const struct duty *d)
{
    return d->is_accepted && !d->is_executed && d->withdrawn == NULL;
}

static bool is_overdue(uint64_t due_us)
{
    return virtual_now_us() > (due_us > all.excused_us ? due_us : all.excused_us) +
                                  all.patience_us + (uint64_t)duties_excuses.extra_s * SECOND_US;
}

static void note_refused_job(void *arg, const struct problem *p)
{
    for (unsigned job = SCHEDULED; job < WITHDRAWN && p->code == PROBLEM_RESULTS_FILL_DISK; job++) {
        if (str_eqs(p->subject, all.jobs[job].name)) {
            all.jobs[job].ended_us = virtual_now_us();
        }
    }
}

static void excuse_refused_schedules(void)
{
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + all.members; h++) {
        struct virtual_host *was = virtual_be(h);
        node_problems_each_own(h->node, note_refused_job, NULL);
        (void)virtual_be(was);
    }
}

static void check_progress(void)
{
    if (duties_excuses.small_disk) {
        excuse_refused_schedules();
    }
    all.excused_us = duties_excuses.waiting ? virtual_now_us() : all.excused_us;
    for (struct duty *d = all.runs; d < all.runs + all.runs_len; d++) {
        d->is_excused = d->is_excused && duties_excuses.hosts != 0;
        if (d->is_excused ||
            (duties_excuses.second_half && d->job < PLAIN && d->due_us < virtual_now_us())) {
            d->due_us = virtual_now_us();
        }
        if (is_owed(d) && is_overdue(d->due_us)) {
            virtual_check(false, "%s does not start", name_run(d));
        }
    }
    for (unsigned job = SCHEDULED; job < WITHDRAWN; job++) {
        uint64_t last_us = all.jobs[job].ended_us;
        for (size_t i = 0; i < duties_excuses.fired_len; i++) {
            const struct duties_period *p = &duties_excuses.fired[i];
            last_us = virtual_now_us() >= p->from_us && last_us < p->to_us ? p->to_us : last_us;
        }
        virtual_check(!is_overdue(last_us + (uint64_t)PERIOD_S * SECOND_US), "%s does not fire",
                      all.jobs[job].name);
    }
}

/* Retention may delete a run before anybody looks for its record. */
static void on_run_changed(void *arg, const struct run *run)
{
    const struct virtual_host *h = arg;

    if (!run_is_ended(run) || run_owner(run) != h->node->id32 || h->dying) {
        return;
    }
    for (struct duty *d = all.runs; d < all.runs + all.runs_len; d++) {
        d->is_ended = d->is_ended || ulid_eq(d->id, run->id);
    }
}

void duties_watch_node(struct virtual_host *h)
{
    INSIST(watch_run(h->node, NULL, on_run_changed, h) != NULL);
}

static bool has_any_record(const struct duty *d, bool must_be_ended)
{
    for (uint32_t i = 0; i < all.members; i++) {
        if (duties_can_ask(&virtual_hosts[i])) {
            const struct run run = script_record(i, d->id);
            if (run.epoch != 0 && (!must_be_ended || run_is_ended(&run))) {
                return true;
            }
        }
    }
    return false;
}

void duties_excuse_runs_without_replica(void)
{
    for (struct duty *d = all.runs; d < all.runs + all.runs_len; d++) {
        d->is_excused = d->is_excused || (is_owed(d) && !has_any_record(d, false));
    }
}

static bool is_late(const struct duty *d)
{
    const uint64_t allowed_us = all.patience_us + (uint64_t)duties_excuses.extra_s * SECOND_US;

    return d->is_accepted && !d->is_ended && !(duties_excuses.timing && d->delay_s != 0) &&
           virtual_now_us() > d->promised_us + allowed_us;
}

const char *duties_find_late_run(void)
{
    for (struct duty *d = all.runs; d < all.runs + all.runs_len; d++) {
        if (is_late(d)) {
            d->is_ended = has_any_record(d, true);
        }
        if (is_late(d)) {
            return name_run(d);
        }
    }
    return NULL;
}

/* ---- copies ---- */

static bool has_output(const struct virtual_host *h, const struct run *run)
{
    struct sandbox_output *o = NULL;
    const bool has = bodies_open_output(&h->node->dirs, run->id, run->attempt, &o, NULL) == 0;

    (void)sandbox_output_free(o);
    return has;
}

/* Counts the nodes that have the ended run's record and output. A node that cannot be asked counts.
 */
static unsigned count_copies(const struct duty *d)
{
    unsigned copies = 0;

    for (uint32_t i = 0; i < all.members; i++) {
        if (duties_can_ask(&virtual_hosts[i])) {
            const struct run run = script_record(i, d->id);
            copies += run.state == RUN_SUCCEEDED && has_output(&virtual_hosts[i], &run) ? 1 : 0;
        } else {
            copies++;
        }
    }
    return copies;
}

void duties_check_copies(void)
{
    for (const struct duty *d = all.runs; d < all.runs + all.runs_len; d++) {
        if (d->copies != 0 && !duties_excuses.small_disk && count_copies(d) < d->copies) {
            virtual_check(false, "%s has lost a copy of its record or output", name_run(d));
        }
    }
}

/* ---- steps of a world ---- */

void duties_pass_second(void)
{
    if (++all.seconds % SUBMIT_EVERY_S == 0) {
        submit_anywhere(LIMITED + all.seconds / SUBMIT_EVERY_S % (FOR_RUNNERS - LIMITED), 2);
    }
    script_pass(1);
    check_progress();
}

/* The cancel has to come first, even if the run fails over to a node whose clock is ahead. */
static unsigned get_cancelled_delay_s(void)
{
    return CANCELLED_DELAY_S + (unsigned)(virtual_get_clock_skew_us() / SECOND_US);
}

void duties_prepare(struct virtual_host *h)
{
    const unsigned delays_s[] = { DUTIES_DELAY_S, get_cancelled_delay_s(), FAR_DELAY_S };

    virtual_jobs.write_permille = 1000;
    struct duty *d = submit_run(h, PLAIN, 0);
    d->copies = all.members > 1 ? 2 : 1;
    SCRIPT_AWAIT(d->is_accepted && d->is_executed && count_copies(d) >= d->copies);
    d->withdrawn = "had ended";
    virtual_jobs.write_permille = 0;
    all.prepared = all.runs_len;
    for (size_t i = 0; i < 2 * ARRAY_LEN(delays_s); i++) {
        d = submit_run(h, i % 2 == 0 ? PLAIN : LIMITED, delays_s[i / 2]);
        SCRIPT_AWAIT(d->is_accepted);
    }
}

/* Only the run's owner takes a cancel. */
static void try_cancel(struct duty *d)
{
    for (uint32_t i = 0; i < all.members && is_owed(d); i++) {
        if (is_awake(&virtual_hosts[i]) && script_owns_run(i, d->id)) {
            script_cancel(i, d->id, &all.answer);
            d->withdrawn =
                await_write() && all.answer.run.state == RUN_CANCELLED ? "was cancelled" : NULL;
        }
    }
}

void duties_withdraw_runs(void)
{
    const struct duty *end = all.runs + all.runs_len;

    for (struct duty *d = all.runs + all.prepared; d < end; d++) {
        while (d->delay_s == get_cancelled_delay_s() && is_owed(d)) {
            duties_pass_second();
            try_cancel(d);
        }
    }
    for (struct duty *d = all.runs + all.prepared; d < end; d++) {
        while (d->delay_s == DUTIES_DELAY_S && is_owed(d)) {
            duties_pass_second();
        }
        d->withdrawn = d->delay_s == DUTIES_DELAY_S ? "had ended" : d->withdrawn;
    }
    duties_pass_second(); /* the last end is stored */
}

void duties_expire(void)
{
    for (struct duty *d = all.runs; d < all.runs + all.runs_len; d++) {
        d->copies = 0;
        d->is_ended = !is_owed(d);
        d->earliest_us = d->due_us = d->promised_us = virtual_now_us();
    }
}

void duties_settle(void)
{
    const uint64_t since_us = virtual_now_us();

    for (const struct duty *d = all.runs; d < all.runs + all.runs_len; d++) {
        while (is_owed(d) && d->due_us <= since_us) {
            duties_pass_second();
        }
    }
    for (unsigned job = SCHEDULED; job < WITHDRAWN; job++) {
        while (all.jobs[job].ended_us < since_us) {
            duties_pass_second();
        }
    }
}

void duties_start(uint32_t members)
{
    static const struct {
        unsigned end;
        const char *name;
    } kinds[] = { { WITHDRAWN, "scheduled" },
                  { LIMITED, "withdrawn" },
                  { PLAIN, "limited" },
                  { JOBS, "plain" } };
    struct virtual_host *h = &virtual_hosts[0];

    memset(&all, 0, sizeof all);
    all.members = members;
    duties_excuses = (struct duties_excuses){ .hosts = 0 };
    all.excused_us = virtual_now_us();
    all.patience_us = (h->node->settings.cluster.lease_ms + DUTIES_MARGIN_S * 1000ULL) * 1000 +
                      virtual_get_clock_skew_us();
    for (unsigned job = 0, kind = 0; job < JOBS; job++) {
        all.jobs[job].ended_us = virtual_now_us();
        kind += job == kinds[kind].end ? 1 : 0;
        (void)snprintf(all.jobs[job].name, sizeof all.jobs[job].name, "%s-%u", kinds[kind].name,
                       job);
    }
    virtual_box_ended = on_execution;
    register_jobs(h, SCHEDULED, WITHDRAWN);
    register_jobs(h, LIMITED, REVISED);
}

uint32_t duties_stop(void)
{
    virtual_box_ended = NULL;
    return all.executions;
}
