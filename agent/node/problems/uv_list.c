/* The list of problems: the table of its sources, and the sources for nodes and for the cluster. */
#include "agent/node/problems/uv_list.h"

#include "agent/base/uv_disk.h"
#include "agent/cluster/uv_keyring.h"
#include "agent/node/problems/uv_notify.h"
#include "agent/node/uv_node_internal.h"
#include "agent/runs/accepting/uv_firing.h"
#include "agent/runs/pools/uv_pools.h"
#include "agent/triggers/uv_problems.h"
#include "agent/triggers/uv_rows.h"
#include "common/sys/sys.h"

enum {
    STALLED_MS = 10 * 1000, /* a step of a key rotation normally takes two seconds */
    TEXT_MAX = 512 * 1024,
};

static struct problem make_node_problem(enum problem_code code, const char *node, int64_t at_us)
{
    return (struct problem){ .code = code, .subject = str_of(node), .at_us = at_us };
}

static int64_t convert_loop_time(const struct node *n, uint64_t loop_ms)
{
    return sys_wall_us() - (int64_t)(loop_now_ms(n->loop) - loop_ms) * 1000;
}

/* Returns what `write` adds to the object or array that `begin` opens. */
static struct json_doc *capture_json(const struct node *n, void (*begin)(struct json_w *w),
                                     void (*write)(const struct node *n, struct json_w *w))
{
    AUTO_BUF struct buf text = BUF_INIT(TEXT_MAX);
    struct json_doc *doc = NULL;
    struct json_w w;

    json_w_init(&w, &text, false);
    begin(&w);
    write(n, &w);
    json_w_end(&w);
    (void)json_parse(text.data, text.len, NULL, &doc, NULL);
    return doc;
}

/* ---- nodes that are not active, or have a fault ---- */

static const struct {
    enum problem_code code;
    const char *text; /* for a member: gossip carries only the reason */
} reasons[] = {
    [FITNESS_CATCHING_UP] = { PROBLEM_NODE_CATCHING_UP,
                              "it has not synchronized its data with the cluster yet" },
    [FITNESS_DISK] = { PROBLEM_NODE_DISK, "its disk is full or fails, or a database is damaged" },
    [FITNESS_CLOCK] = { PROBLEM_NODE_CLOCK, "its clock differs from the cluster's" },
    [FITNESS_UNREACHABLE] = { PROBLEM_NODE_UNREACHABLE,
                              "other members cannot exchange requests with it" },
    [FITNESS_REFUSED] = { PROBLEM_NODE_REFUSED, "its cluster has not admitted it" },
    [FITNESS_CRASHING] = { PROBLEM_NODE_CRASHING, "its process keeps dying soon after its start" },
};

/* Runners join all the time, so a runner itself reports its catching up, and only after a minute.
 */
static bool is_runner_joining(const struct node *n, const struct member *m)
{
    enum { JOIN_MS = 60 * 1000 };

    if (m != NULL) {
        return m->is_runner;
    }
    return base_is_runner(n) && loop_now_ms(n->loop) - fitness_get_state_start_ms(n) < JOIN_MS;
}

/* Reports the state of the member m or, for NULL, of this node. The part is the reason's name. */
static void report_fitness(const struct node *n, const struct member *m,
                           const struct problem_sink *sink)
{
    const enum fitness state = m != NULL ? m->fitness : fitness_get_own_state(n);
    const enum fitness fault = m != NULL ? m->fault : fitness_get_own_fault(n);
    const enum fitness reason = fault != FITNESS_ACTIVE ? fault : state;
    const uint64_t since_ms = m != NULL ? m->unfit_ms : fitness_get_state_start_ms(n);
    const char *name = m != NULL ? m->name : n->settings.node.name;
    const char *verb = "is catching up";
    char text[FITNESS_TEXT_CAP];

    if (reason == FITNESS_ACTIVE || (reason == FITNESS_CATCHING_UP && is_runner_joining(n, m))) {
        return;
    }
    struct problem p = make_node_problem(reasons[reason].code, name, 0);
    if (state == reason && since_ms != 0) {
        p.at_us = convert_loop_time(n, since_ms) + table_clock_off_ms(table_core(n->table)) * 1000;
    }
    if (fitness_is_unfit(reason)) {
        p.part = str_of(fitness_get_reason_name(reason));
        verb = fitness_is_unfit(state) ? "is unfit" : "has a fault";
    } else if (m == NULL && fitness_is_in_minority(n)) {
        verb = "is waiting";
    }
    problem_report(sink, p, "%s %s: %s", name, verb,
                   m != NULL ? reasons[reason].text : fitness_explain_state(n, text));
}

/* ---- this node ---- */

static void report_own_fitness(struct node *n, const struct problem_sink *sink)
{
    if (n->ready && disk_find_fault(n) != DISK_OK) {
        fitness_update(n); /* a request may have met the fault since the last tick */
    }
    report_fitness(n, NULL, sink);
}

static void report_second_half(struct node *n, const struct problem_sink *sink)
{
    AUTO_BUF struct buf why = BUF_INIT(4 * FITNESS_TEXT_CAP);
    const char *name = n->settings.node.name;

    if (fitness_is_in_second_half(n) && fitness_is_active(n)) {
        fitness_explain_split(n, &why);
        problem_report(sink, make_node_problem(PROBLEM_NODE_SECOND_HALF, name, 0), "%s: %s", name,
                       buf_cstr(&why));
    }
}

static void report_refused_reload(struct node *n, const struct problem_sink *sink)
{
    const char *name = n->settings.node.name;

    if (n->refused_reload.code != 0) {
        problem_report(sink, make_node_problem(PROBLEM_RELOAD_REFUSED, name, 0),
                       "%s keeps its former settings and tokens: %s", name,
                       err_text(&n->refused_reload));
    }
}

static void report_warnings(const struct node *n, const char *node, unsigned bits,
                            const struct problem_sink *sink)
{
    const bool is_own = strcmp(node, n->settings.node.name) == 0;
    struct row_warning_view w;

    for (size_t pos = 0; row_get_next_warning(bits, &pos, &w);) {
        struct problem p =
            make_node_problem(w.code, node, is_own ? node_published_since_us(n, w.bit) : 0);
        p.part = str_of(w.part);
        problem_report(sink, p, "%s: %s", node, w.text);
    }
}

static void report_own_warnings(struct node *n, const struct problem_sink *sink)
{
    report_warnings(n, n->settings.node.name, node_warnings(n), sink);
}

static void report_doubt(struct node *n, const struct problem_sink *sink)
{
    static const enum problem_code codes[] = {
        [ROSTER_NOT_JOINED] = PROBLEM_NODE_NOT_JOINED,
        [ROSTER_TWIN] = PROBLEM_NODE_TWIN,
        [ROSTER_JOINS_OTHER_CLUSTER] = PROBLEM_NODE_OTHER_CLUSTER,
        [ROSTER_DISK_OF_OTHER_CLUSTER] = PROBLEM_NODE_OTHER_CLUSTER,
    };
    const enum roster_doubt doubt = roster_find_identity_problem(n);
    const char *name = n->settings.node.name;
    const int64_t started_us = convert_loop_time(n, n->started_ms);

    if (doubt != ROSTER_NO_DOUBT) {
        problem_report(sink, make_node_problem(codes[doubt], name, started_us), "%s: %s", name,
                       roster_describe_identity_problem(doubt));
    } else if (!n->ready || n->loading) {
        const struct problem p = { PROBLEM_LIST_INCOMPLETE, .part = STR("starting"),
                                   .at_us = started_us };
        problem_report(sink, p, "this list may be incomplete: a node is still starting");
    }
}

static void report_mismatch(struct node *n, const struct problem_sink *sink)
{
    AUTO_JSON struct json_doc *doc = capture_json(n, json_w_arr, cluster_write_member_mismatches);
    const char *name = n->settings.node.name;
    struct str first;

    if (doc != NULL && json_str(json_at(json_root(doc), 0), &first)) {
        problem_report(sink, make_node_problem(PROBLEM_MEMBER_MISMATCH, name, 0), "%s: %.*s%s",
                       name, STR_ARG(first), json_root(doc)->count > 1 ? " (and other nodes)" : "");
    }
}

static void report_proxy(struct node *n, const struct problem_sink *sink)
{
    const char *name = n->settings.node.name;
    const int64_t started_us = convert_loop_time(n, n->started_ms);

    if (n->settings.outbound.problem[0] != '\0') {
        problem_report(sink, make_node_problem(PROBLEM_PROXY_UNUSABLE, name, started_us), "%s: %s",
                       name, n->settings.outbound.problem);
    }
}

static void report_api_problems(struct node *n, const struct problem_sink *sink)
{
    if (n->api_problems.report != NULL) {
        n->api_problems.report(n->api_problems.arg, sink);
    }
}

/* A refusal is listed for a day, so that the operator also sees that of a nightly script. */
static void report_refused_user(struct node *n, const struct problem_sink *sink)
{
    const int64_t listed_us = INT64_C(86400) * 1000000;
    const struct node_refused_user *u = &n->refused_user;
    const char *name = n->settings.node.name;

    if (u->at_us == 0 || sink->now_us - u->at_us >= listed_us) {
        return;
    }
    if (u->uid == NODE_USER_UNKNOWN) {
        problem_report(sink, make_node_problem(PROBLEM_USER_REFUSED, name, u->at_us),
                       "%s has refused a request whose connection no local user held: a client "
                       "must keep it open until the response begins",
                       name);
    } else if (!settings_has_local_user(&n->settings, u->uid)) {
        problem_report(sink, make_node_problem(PROBLEM_USER_REFUSED, name, u->at_us),
                       "%s has refused the local user %u", name, u->uid);
    }
}

/* Other programs are usual, so they are reported only when they use a quarter of the node. */
static void report_foreign_memory(struct node *n, const struct problem_sink *sink)
{
    const char *name = n->settings.node.name;
    const uint64_t size = capacity_size_of(executor_capacity(n))->memory_bytes;
    const uint64_t foreign = executor_memory_foreign(n);
    char left[24], all[24];

    if (foreign != 0 && foreign >= size / 4) {
        problem_report(
            sink, make_node_problem(PROBLEM_MEMORY_TAKEN, name, 0),
            "%s: other programs leave %s of its %s for runs; a run that needs more waits", name,
            str_fmt_size(left, sizeof left, size - foreign), str_fmt_size(all, sizeof all, size));
    }
}

/* Placement keeps half of a node from such runs, but not a single slot, and not from their children
 * that start further runs. */
static void report_waiting_parents(struct node *n, const struct problem_sink *sink)
{
    enum { LONG_S = 120 };
    const char *name = n->settings.node.name;
    const int64_t since_us = capacity_find_wait_for_parents_us(executor_capacity(n));
    const int64_t due_us = since_us + LONG_S * INT64_C(1000000);

    if (since_us != 0 && sink->now_us >= due_us) {
        problem_report(sink, make_node_problem(PROBLEM_PARENTS_FILL_NODE, name, due_us),
                       "a run has waited over %d s for room on %s, where all runs are of jobs with "
                       "\"submits\" and may be waiting for that run",
                       LONG_S, name);
    }
}

/* A runner holds back its local volumes by design, which is no problem. */
static void report_unavailable_volumes(struct node *n, const struct problem_sink *sink)
{
    const struct json_doc *doc = inventory_document(capacity_inventory(executor_capacity(n)));
    const char *name = n->settings.node.name;

    for (const struct json *v = doc != NULL ? json_first(json_root(doc), "volumes") : NULL;
         v != NULL; v = v->next) {
        if (json_get(v, "out") != NULL && !json_flag(v, "held_back")) {
            struct problem p = make_node_problem(PROBLEM_VOLUME_UNAVAILABLE, name, 0);
            p.part = json_slice(v, "name");
            problem_report(sink, p, "%s: the volume '%s' is unavailable: %s", name,
                           json_text(v, "name"), json_text(v, "out"));
        }
    }
}

static void report_paused_queues(struct node *n, const struct problem_sink *sink)
{
    struct job_job_counts c;

    for (const void *pos = NULL; job_core_each(runs_get_queue(n), &pos, &c);) {
        if (c.queued != 0 && runs_is_job_paused(n, c.job)) {
            const struct problem p = { PROBLEM_QUEUE_PAUSED, .subject = str_of(c.job) };
            problem_report(sink, p, "%s is paused, and runs wait in its queue", c.job);
        }
    }
}

/* ---- other nodes ---- */

static bool has_live_member(const struct node *n)
{
    LIST_EACH (pos, member_list(n)) {
        if (member_is_alive(LIST_ITEM(pos, struct member, link))) {
            return true;
        }
    }
    return false;
}

static void report_missing(struct node *n, const struct problem_sink *sink)
{
    const char *name = n->settings.node.name;
    struct roster_absent absent;
    int64_t last_us = INT64_MIN;

    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        const int64_t at_us = sink->now_us - (int64_t)absent.away_ms * 1000;
        if (absent.is_missing) {
            problem_report(sink, make_node_problem(PROBLEM_NODE_MISSING, absent.name, at_us),
                           "%s is missing", absent.name);
            last_us = at_us > last_us ? at_us : last_us;
        }
    }
    if (last_us != INT64_MIN && !has_live_member(n)) {
        problem_report(sink, make_node_problem(PROBLEM_NODE_ALONE, name, last_us),
                       "%s sees none of the other nodes", name);
    }
}

static void report_members(struct node *n, const struct problem_sink *sink)
{
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (!member_is_alive(m)) {
            continue;
        }
        report_fitness(n, m, sink);
        if (m->state == GOSSIP_SUSPECT && !m->is_runner) {
            problem_report(sink, make_node_problem(PROBLEM_NODE_SILENT, m->name, 0),
                           "%s does not answer gossip", m->name);
        }
    }
}

/* Only a full member accepts a run, so runners do not count. */
static void report_draining_members(struct node *n, const struct problem_sink *sink)
{
    size_t members = !base_is_runner(n);
    size_t draining = !base_is_runner(n) && n->draining;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        members += member_is_alive(m) && !m->is_runner;
        draining += member_is_alive(m) && !m->is_runner && m->draining;
    }
    if (members != 0 && draining == members) {
        problem_report(
            sink, (struct problem){ .code = PROBLEM_MEMBERS_DRAINING },
            "all full members are draining, so no run is accepted and no schedule fires");
    }
}

static void report_published_warnings(struct node *n, const struct problem_sink *sink)
{
    struct table_row_view row;
    struct row_published t;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (!member_is_alive(m) ||
            !table_get(table_core(n->table), TABLE_RUNS, str_of(m->name), STR(""), &row) ||
            row_parse_node_stats(row.value, &t, NULL) != 0) {
            continue;
        }
        report_warnings(n, m->name, t.warnings, sink);
        if (t.jobs_left_out != 0) {
            problem_report(sink, make_node_problem(PROBLEM_COUNTS_INCOMPLETE, m->name, 0),
                           "%s has too many jobs: the cluster's run counts omit %u of them",
                           m->name, t.jobs_left_out);
        }
    }
}

/* This node's row "keyring" is written at each step of a rotation, and at each start. */
static void report_rotation(struct node *n, const struct problem_sink *sink)
{
    const struct keyring_file *keys = cluster_get_keyring(n);
    struct table_row_view row;
    struct str first = STR("secrets to be sealed again");

    if (keys == NULL || keys->ring.step == KEYRING_STEADY ||
        !table_get(table_core(n->table), TABLE_RUNS, str_of(n->settings.node.name), STR("keyring"),
                   &row) ||
        sink->now_us / 1000 - row.written_ms < STALLED_MS) {
        return;
    }
    AUTO_JSON struct json_doc *doc = capture_json(n, json_w_obj, cluster_keyring_status_write);
    const struct json *awaited = doc != NULL ? json_first(json_root(doc), "waits_for") : NULL;
    const struct problem p = { PROBLEM_ROTATION_STALLED, .at_us = row.written_ms * 1000 };
    (void)json_str(awaited, &first);
    problem_report(sink, p, "the key rotation waits for %.*s%s", STR_ARG(first),
                   awaited != NULL && awaited->next != NULL ? " and other nodes" : "");
}

/* ---- the list ---- */

/* A list that is too long loses its end, so the problems of nodes come before those of jobs. */
static const struct {
    void (*report)(struct node *n, const struct problem_sink *sink);
    enum node_problems_reach reach;
} sources[] = {
    { report_own_fitness, NODE_PROBLEMS_OWN },
    { report_second_half, NODE_PROBLEMS_OWN },
    { report_refused_reload, NODE_PROBLEMS_OWN },
    { report_doubt, NODE_PROBLEMS_OWN },
    { report_own_warnings, NODE_PROBLEMS_OWN },
    { report_mismatch, NODE_PROBLEMS_OWN },
    { report_proxy, NODE_PROBLEMS_OWN },
    { report_api_problems, NODE_PROBLEMS_OWN },
    { report_refused_user, NODE_PROBLEMS_OWN },
    { report_foreign_memory, NODE_PROBLEMS_OWN },
    { report_waiting_parents, NODE_PROBLEMS_OWN },
    { report_unavailable_volumes, NODE_PROBLEMS_OWN },
    { supply_report_own_problems, NODE_PROBLEMS_OWN },
    { node_risks_report, NODE_PROBLEMS_CLUSTER },
    { runs_report_differing_volumes, NODE_PROBLEMS_CLUSTER },
    { report_rotation, NODE_PROBLEMS_CLUSTER },
    { node_notify_report, NODE_PROBLEMS_CLUSTER },
    { report_missing, NODE_PROBLEMS_CLUSTER },
    { report_members, NODE_PROBLEMS_CLUSTER },
    { report_draining_members, NODE_PROBLEMS_CLUSTER },
    { runs_report_pool_problems, NODE_PROBLEMS_CLUSTER },
    { runs_report_ignored_pool, NODE_PROBLEMS_OWN },
    { supply_refresh_report_problems, NODE_PROBLEMS_OWN },
    { node_report_tokens, NODE_PROBLEMS_OWN },
    { node_ends_report, NODE_PROBLEMS_CLUSTER },
    { triggers_report_schedule_problems, NODE_PROBLEMS_CLUSTER },
    { triggers_report_unknown_jobs, NODE_PROBLEMS_CLUSTER },
    { triggers_report_missed_runs, NODE_PROBLEMS_CLUSTER },
    { runs_report_retention_over_limit, NODE_PROBLEMS_OWN },
    { runs_report_nodes_without_room, NODE_PROBLEMS_OWN },
    { runs_report_ended_twice, NODE_PROBLEMS_OWN },
    { runs_report_overdue_firings, NODE_PROBLEMS_OWN },
    { runs_report_long_preparations, NODE_PROBLEMS_OWN },
    { runs_report_deadlocks, NODE_PROBLEMS_OWN },
    { triggers_report_cycles, NODE_PROBLEMS_OWN },
    { triggers_report_sensor_problems, NODE_PROBLEMS_OWN },
    { triggers_report_refused_rows, NODE_PROBLEMS_OWN },
    { callbacks_report_failing_receivers, NODE_PROBLEMS_OWN },
    { callbacks_report_backlog, NODE_PROBLEMS_OWN },
    { report_paused_queues, NODE_PROBLEMS_OWN },
    { triggers_report_pauses, NODE_PROBLEMS_CLUSTER },
    { report_published_warnings, NODE_PROBLEMS_ALL },
};

struct filter {
    const struct node *node;
    struct problem_sink to;
    const char *prefix;
    size_t count;
};

static void filter_problem(void *arg, const struct problem *p)
{
    struct filter *f = arg;
    const bool is_visible = f->prefix[0] == '\0' || p->code == PROBLEM_LIST_INCOMPLETE ||
                            p->code == PROBLEM_MEMBERS_DRAINING ||
                            (p->tenant != NULL && str_starts(str_of(p->tenant), f->prefix)) ||
                            (problem_is_of_job(p->code) && str_starts(p->subject, f->prefix));

    if (is_visible && ++f->count <= PROBLEMS_MAX) {
        struct problem entry = *p;
        entry.is_acknowledged = node_is_problem_acknowledged(f->node, p);
        f->to.fn(f->to.arg, &entry);
    }
}

static void list_problems(struct node *n, enum node_problems_reach reach, const char *prefix,
                          problem_fn *fn, void *arg)
{
    struct filter f = { .node = n, .to = { fn, arg, sys_wall_us() }, .prefix = prefix };
    const struct problem_sink sink = { filter_problem, &f, f.to.now_us };

    if (n->closing) {
        const struct problem p = { PROBLEM_LIST_INCOMPLETE, .part = STR("stopping") };
        problem_report(&sink, p, "this list may be incomplete: a node is stopping");
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(sources); i++) {
        if (sources[i].reach <= reach) {
            sources[i].report(n, &sink);
        }
    }
    if (f.count > PROBLEMS_MAX) {
        problem_report_cut(&f.to);
    }
}

void node_problems_each(struct node *n, problem_fn *fn, void *arg)
{
    list_problems(n, NODE_PROBLEMS_ALL, "", fn, arg);
}

void node_problems_each_own(struct node *n, problem_fn *fn, void *arg)
{
    list_problems(n, NODE_PROBLEMS_OWN, "", fn, arg);
}

void node_problems_write(struct node *n, enum node_problems_reach reach, const char *prefix,
                         struct buf *out)
{
    struct json_w w;

    if (n->ready && !n->closing && (!fitness_is_active(n) || fitness_is_in_second_half(n))) {
        fitness_update(n); /* so that the effect of `agent nodes rm` shows at once */
    }
    json_w_begin(&w, out);
    json_kv_time(&w, "at", sys_wall_us());
    if (prefix[0] != '\0') {
        json_kv_cstr(&w, "tenant", prefix);
    }
    json_kv_arr(&w, "problems");
    list_problems(n, reach, prefix, problem_write, &w);
    json_w_end(&w);
    json_w_end(&w);
}

static void write_sample(void *out, const struct problem *p)
{
    const struct telemetry_label labels[] = {
        { "code", str_of(problem_code_name(p->code)) },
        { "severity", str_of(problem_severity_name(p)) },
        { "subject", p->subject },
        { "part", p->part },
    };

    telemetry_prom_u64(out, "agent_problem", labels, ARRAY_LEN(labels), 1);
}

void node_problems_write_metric(struct node *n, struct buf *out)
{
    telemetry_prom_family(out, "agent_problem", TELEMETRY_GAUGE,
                          "1 for each problem that this node knows; agent status explains it.");
    list_problems(n, NODE_PROBLEMS_CLUSTER, "", write_sample, out);
}
