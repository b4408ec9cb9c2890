/* Views of the server's JSON: lists and the status page. */
#include <errno.h>
#include <string.h>

#include "agent/cli/cli_internal.h"
#include "common/ids.h"
#include "common/insist.h"

int cli_format_parse(const char *text, enum cli_format *ret, bool *ret_yaml, struct err *e)
{
    *ret_yaml = text != NULL && strcmp(text, "yaml") == 0;
    if (text == NULL || strcmp(text, "table") == 0) {
        *ret = CLI_FORMAT_TABLE;
    } else if (strcmp(text, "json") == 0 || *ret_yaml) {
        *ret = CLI_FORMAT_JSON;
    } else if (strcmp(text, "name") == 0) {
        *ret = CLI_FORMAT_NAME;
    } else {
        return err_say(e, -EINVAL, "'-o %s': expected table, json, yaml or name", text);
    }
    return 0;
}

enum cli_colour cli_state_colour(struct str state)
{
    if (str_eqs(state, "succeeded") || str_eqs(state, "alive")) {
        return CLI_GREEN;
    }
    if (str_eqs(state, "failed") || str_eqs(state, "timed_out") || str_eqs(state, "lost") ||
        str_among(state, "dead missing")) {
        return CLI_RED;
    }
    if (str_eqs(state, "running") || str_eqs(state, "preparing")) {
        return CLI_BLUE;
    }
    return str_eqs(state, "cancelled") ? CLI_DIM : CLI_YELLOW;
}

bool cli_run_progress(struct buf *out, const struct json *run)
{
    const struct json *p = json_get(run, "progress");
    struct str text = json_slice(p, "text");
    if (p != NULL) {
        (void)buf_addf(out, "%.0f%%%s", cli_json_num(p, "percent"), text.n != 0 ? " " : "");
        cli_text_safe(out, text);
    }
    return p != NULL;
}

int64_t cli_run_due_us(const struct json *run, int64_t now_us)
{
    const int64_t us = cli_json_time(run, "retry_at");
    return us > now_us && str_eqs(json_slice(run, "state"), "queued") ? us : 0;
}

bool cli_no_table(struct cli_view *v, const struct json *list, const struct json *array,
                  const char *kind, const char *key)
{
    if (v->format == CLI_FORMAT_TABLE) {
        return false;
    }
    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, list);
        return true;
    }
    JSON_EACH (item, array) {
        if (v->format == CLI_FORMAT_NAME && kind != NULL) {
            (void)buf_addf(v->out, "%s/", kind);
        }
        cli_text_line(v->out, "%s", json_text(item, key));
    }
    return true;
}

static void age_cell(struct cli_view *v, struct cli_table *t, int64_t then_us)
{
    cli_table_text(t, str_of(CLI_AGE(v->now_us, then_us)));
}

static void bytes_cell(struct cli_table *t, double bytes)
{
    cli_table_text(t, str_of(CLI_BYTES(bytes)));
}

/* Adds a cell with a timestamp, without its fraction of a second. */
static void moment_cell(struct cli_table *t, struct str time)
{
    ptrdiff_t dot = str_find(time, '.');
    if (dot < 0 || !str_ends(time, "Z")) {
        cli_table_text(t, time);
        return;
    }
    cli_table_cellf(t, CLI_PLAIN, "%.*sZ", STR_ARG(str_slice(time, 0, (size_t)dot)));
}

static void number_cell(struct cli_table *t, const struct json *o, const char *key)
{
    if (cli_json_null(o, key)) {
        cli_table_cell(t, CLI_PLAIN, STR("-"));
        return;
    }
    cli_table_cellf(t, CLI_PLAIN, "%.0f", cli_json_num(o, key));
}

/* Adds a cell that says how long the run took, or has been running. */
void cli_add_time_cell(struct cli_view *v, struct cli_table *t, const struct json *run)
{
    const int64_t started = cli_json_time(run, "started_at");
    const int64_t ended = cli_json_time(run, "ended_at");
    double seconds;
    if (started == 0) {
        seconds = -1;
    } else if (ended > started && cli_json_null(run, "run_seconds")) { /* no measured duration */
        seconds = (double)(ended - started) / 1e6;
    } else if (cli_run_ended(run)) {
        seconds = cli_json_num(run, "run_seconds");
    } else {
        seconds = v->now_us > started ? (double)(v->now_us - started) / 1e6 : 0;
    }
    cli_table_text(t, str_of(CLI_SECONDS(seconds)));
}

/* Adds the RESULT cell of a run: how it ended ("exit 3", "signal 9", or its reason), its progress,
 * or what a queued run waits for ("in 10m", "for rate"). */
void cli_add_result_cell(struct cli_view *v, struct cli_table *t, const struct json *run)
{
    struct str reason = json_slice(run, "reason");
    const struct json *batch = json_get(run, "batch");
    const struct json *counts = json_get(batch, "counts");
    const int64_t due_us = cli_run_due_us(run, v->now_us);
    if (due_us != 0) {
        cli_table_cellf(t, CLI_PLAIN, "in %s", CLI_AGE(due_us, v->now_us));
    } else if (!cli_json_null(run, "waits_for")) {
        cli_table_cellf(t, CLI_PLAIN, "for %s", json_text(run, "waits_for"));
    } else if (counts != NULL) {
        cli_table_cellf(t, CLI_PLAIN, "%.0f of %.0f", cli_json_num(counts, "succeeded"),
                        cli_json_num(batch, "count"));
    } else if (str_eqs(reason, "exit") && !cli_json_null(run, "exit_code")) {
        cli_table_cellf(t, CLI_PLAIN, "exit %.0f", cli_json_num(run, "exit_code"));
    } else if (str_eqs(reason, "signal") && !cli_json_null(run, "signal")) {
        cli_table_cellf(t, CLI_PLAIN, "signal %.0f", cli_json_num(run, "signal"));
    } else if (reason.n == 0 && !cli_json_null(run, "progress")) {
        cli_table_cellf(t, CLI_PLAIN, "%.0f%%", cli_json_num(json_get(run, "progress"), "percent"));
    } else {
        cli_table_text(t, reason);
    }
}

static struct str job_or_image(const struct json *run)
{
    struct str job = json_slice(run, "job");
    return job.n > 0 ? job : json_slice(run, "image");
}

/* For drawing the tree of `inspect --tree`: does a run of this depth follow `run` in the list,
 * before the tree returns to a lesser depth? */
static bool has_sibling(const struct json *run, int depth)
{
    for (run = run->next; run != NULL && cli_json_num(run, "depth") > depth; run = run->next) {
    }
    return run != NULL && cli_json_num(run, "depth") >= depth;
}

/* Adds a cell with the run's id. A run with a "depth" (`inspect --tree`) gets the tree's branch
 * lines before its id. */
static void id_cell(struct cli_table *t, const struct json *run)
{
    AUTO_BUF struct buf b = BUF_INIT(1024);
    const double depth = cli_json_num(run, "depth");
    for (int i = 1; i <= depth && buf_error(&b) == 0; i++) {
        bool goes_on = has_sibling(run, i);
        (void)buf_adds(&b, i < depth ? goes_on ? "|  " : "   " : goes_on ? "|- " : "`- ");
    }
    (void)buf_addstr(&b, json_slice(run, "id"));
    cli_table_text(t, buf_str(&b));
}

static void runs_table(struct cli_view *v, const struct json *runs)
{
    static const char *const heads[] = { "RUN",    "JOB",    "STATE",    "RESULT", "4NODE",
                                         ">3TIME", ">2PEAK", ">1OUTPUT", ">AGE",   NULL };
    struct cli_table t;
    cli_table_init(&t, heads);
    JSON_EACH (run, runs) {
        struct str state = json_slice(run, "state");
        const struct json *used = json_get(run, "resources");
        if (json_get(run, "debug") != NULL && str_eqs(state, "succeeded")) {
            state = STR("debug");
        }
        id_cell(&t, run);
        cli_table_text(&t, job_or_image(run));
        cli_table_cell(&t, cli_state_colour(state), state);
        cli_add_result_cell(v, &t, run);
        cli_table_text(&t, json_slice(run, "node"));
        cli_add_time_cell(v, &t, run);
        bytes_cell(&t, cli_json_measure(used, "memory_peak_bytes"));
        bytes_cell(&t, cli_json_measure(run, "output_bytes"));
        age_cell(v, &t, cli_json_time(run, "created_at"));
    }
    cli_table_finish(&t, v);
}

void cli_view_runs(struct cli_view *v, const struct json *list)
{
    const struct json *runs = json_list(list, "runs");
    if (!cli_no_table(v, list, runs, "run", "id")) {
        runs_table(v, runs);
        const bool more = json_flag(list, "more");
        (void)buf_adds(v->out, more ? "... and more: 'agent runs --parent RUN' lists them\n" : "");
    }
}

void cli_view_counts(struct cli_view *v, const struct json *counts)
{
    static const char *const heads[] = { "STATE", ">RUNS", NULL };
    struct cli_table t;
    int64_t all = 0;

    if (counts == NULL) {
        return;
    }
    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, counts);
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (state, counts) {
        int64_t n = 0;
        if (json_int(state, &n) && n != 0) {
            cli_table_cell(&t, cli_state_colour(state->key), state->key);
            cli_table_cellf(&t, CLI_PLAIN, "%lld", (long long)n);
            all += n;
        }
    }
    cli_table_cell(&t, CLI_BOLD, STR("all"));
    cli_table_cellf(&t, CLI_BOLD, "%lld", (long long)all);
    if (v->format == CLI_FORMAT_TABLE) {
        (void)cli_table_render(&t, v);
    } else {
        (void)buf_addf(v->out, "%lld\n", (long long)all);
    }
    cli_table_release(&t);
}

void cli_view_batches(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "BATCH",    "JOB",     "STATE", ">RUNS", ">WAITING",
                                         ">RUNNING", ">FAILED", ">LEFT", ">AGE",  NULL };
    const struct json *batches = json_list(list, "batches");
    struct cli_table t;

    if (cli_no_table(v, list, batches, "batch", "id")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (b, batches) {
        const struct json *counts = json_get(b, "counts");
        const bool is_paused = json_flag(b, "paused") && cli_json_null(b, "ended_at");
        const struct str state = is_paused ? STR("paused") : json_slice(b, "state");
        const double left = is_paused ? -1 : cli_json_measure(b, "remaining_seconds");
        cli_table_text(&t, json_slice(b, "id"));
        cli_table_text(&t, json_slice(b, "job"));
        cli_table_cell(&t, cli_state_colour(state), state);
        number_cell(&t, b, "count");
        number_cell(&t, counts, "queued");
        number_cell(&t, counts, "running");
        cli_table_cellf(&t, CLI_PLAIN, "%.0f",
                        cli_json_num(counts, "failed") + cli_json_num(counts, "timed_out") +
                            cli_json_num(counts, "lost"));
        cli_table_text(&t, str_of(CLI_SECONDS(left)));
        age_cell(v, &t, cli_json_time(b, "created_at"));
    }
    cli_table_finish(&t, v);
}

static void caps_cell(struct cli_table *t, const struct json *node)
{
    AUTO_BUF struct buf b = BUF_INIT(256);
    cli_text_features(&b, node);
    cli_table_text(t, buf_str(&b));
}

static void data_cells(struct cli_table *t, const struct json *node)
{
    AUTO_BUF struct buf b = BUF_INIT(16 * 1024);
    const double disk = cli_json_num(json_get(node, "disk"), "bytes");
    bytes_cell(t, disk > 0 ? disk : -1);
    cli_data_offered(&b, node);
    cli_table_text(t, buf_str(&b));
}

/* "alive", or for a node that is not active "alive,catching_up" or "alive,unfit:disk". */
static void add_node_state_cell(struct cli_table *t, const struct json *node)
{
    const struct str state = json_slice(node, "state");
    const char *reason = json_text(node, "unfit_reason");

    if (str_among(json_slice(node, "fitness"), "catching_up unfit")) {
        cli_table_cellf(t, reason[0] != '\0' ? CLI_RED : CLI_YELLOW, "%.*s,%s%s%s", STR_ARG(state),
                        json_text(node, "fitness"), reason[0] != '\0' ? ":" : "", reason);
    } else {
        cli_table_cell(t, cli_state_colour(state), state);
    }
}

/* Prints the table of nodes. The DISK and HAS columns appear only if some node has the member
 * "volumes", which none has in the response for `agent status`. ROLE appears only with a runner. Of
 * the nodes that are gone, the first gone_max get a row. */
static void nodes_table(struct cli_view *v, const struct json *nodes, size_t gone_max)
{
    const char *heads[] = { "NODE",     "4ADDRESS", "STATE",   "ROLE",   "1CLASS", "7CAN",
                            ">CPUS",    ">MEMORY",  ">RUN",    ">QUEUE", ">SLOTS", ">6LOAD",
                            "2VERSION", ">5UP",     ">3KNOWN", ">8DISK", "9HAS",   NULL };
    struct cli_table t;
    bool data = false;
    bool has_runner = false;
    size_t gone = 0;
    JSON_EACH (node, nodes) {
        data = data || json_get(node, "volumes") != NULL;
        has_runner = has_runner || str_eqs(json_slice(node, "role"), "runner");
    }
    if (!data) {
        heads[ARRAY_LEN(heads) - 3] = NULL;
    }
    for (size_t i = 3; !has_runner && i + 1 < ARRAY_LEN(heads); i++) {
        heads[i] = heads[i + 1];
    }
    cli_table_init(&t, heads);
    for (const struct json *node = NULL; (node = cli_next_by_name(nodes, node)) != NULL;) {
        if (str_among(json_slice(node, "state"), "dead missing left") && ++gone > gone_max) {
            continue;
        }
        double load = 0;
        bool has_load = json_real(json_first(node, "load"), &load);
        cli_table_text(&t, json_slice(node, "name"));
        cli_table_text(&t, json_slice(node, "address"));
        add_node_state_cell(&t, node);
        if (has_runner) {
            cli_table_text(&t, json_slice(node, "role"));
        }
        cli_table_text(&t, json_slice(node, "class"));
        caps_cell(&t, node);
        number_cell(&t, node, "cpus");
        bytes_cell(&t, cli_json_num(node, "memory_bytes"));
        number_cell(&t, node, "running");
        number_cell(&t, node, "queued");
        number_cell(&t, node, "slots");
        cli_table_cellf(&t, CLI_PLAIN, has_load ? "%.2f" : "-", load);
        cli_table_text(&t, json_slice(node, "version"));
        double up = cli_json_num(node, "uptime_seconds");
        age_cell(v, &t, up > 0 && up < 1e12 ? v->now_us - (int64_t)(up * 1e6) : 0);
        /* The column KNOWN: the age of this information about the node. */
        double age = cli_json_measure(node, "age_seconds");
        age_cell(v, &t, age >= 0 && age < 1e12 ? v->now_us - (int64_t)(age * 1e6) : 0);
        if (data) {
            data_cells(&t, node);
        }
    }
    cli_table_finish(&t, v);
    if (gone > gone_max) {
        (void)buf_addf(v->out, "... and %zu more that are gone: 'agent nodes' lists all\n",
                       gone - gone_max);
    }
}

struct node_line {
    struct buf *out;
    struct str node;
};

static void out_line(void *arg, struct str text)
{
    const struct node_line *l = arg;
    cli_text_safef(l->out, "%.*s: ", STR_ARG(l->node));
    cli_text_safe(l->out, text);
    (void)buf_addc(l->out, '\n');
}

void cli_view_nodes(struct cli_view *v, const struct json *list)
{
    const struct json *nodes = json_list(list, "nodes");
    if (cli_no_table(v, list, nodes, "node", "name")) {
        return;
    }
    nodes_table(v, nodes, SIZE_MAX);
    for (const struct json *n = nodes->child; v->heads && n != NULL; n = n->next) {
        cli_data_each_out(n, out_line, &(struct node_line){ v->out, json_slice(n, "name") });
    }
}

void cli_view_files(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "2MODE", ">SIZE", "1MODIFIED", "PATH", NULL };
    const struct json *files = json_list(list, "files");
    struct cli_table t;
    if (cli_no_table(v, list, files, "file", "path")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (f, files) {
        const struct str type = json_slice(f, "type");
        cli_table_text(&t, json_slice(f, "mode"));
        bytes_cell(&t, str_eqs(type, "file") ? cli_json_num(f, "size") : -1);
        moment_cell(&t, json_slice(f, "modified_at"));
        cli_table_cellf(&t, CLI_PLAIN, "%s%s%s", json_text(f, "path"),
                        str_eqs(type, "directory") ? "/"
                        : str_eqs(type, "link")    ? " -> "
                                                   : "",
                        json_text(f, "target"));
    }
    cli_table_finish(&t, v);
}

void cli_view_caches(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "CACHE", "NODE", ">SIZE", ">1SAVES", ">LAST USED", NULL };
    const struct json *caches = json_list(list, "caches");
    struct cli_table t;
    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, list);
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (c, caches) {
        AUTO_BUF struct buf b = BUF_INIT(1024);
        (void)buf_addf(&b, "%s%s/%s", v->format == CLI_FORMAT_NAME ? "cache/" : "",
                       json_text(c, "job"), json_text(c, "name"));
        if (v->format != CLI_FORMAT_TABLE) {
            cli_text_line(v->out, "%s", buf_cstr(&b));
            continue;
        }
        cli_table_text(&t, buf_str(&b));
        cli_table_text(&t, json_slice(c, "node"));
        bytes_cell(&t, cli_json_measure(c, "bytes"));
        cli_table_text(&t, str_of(CLI_SECONDS(cli_json_measure(c, "saves_seconds"))));
        if (json_flag(c, "in_use")) {
            cli_table_text(&t, STR("now"));
        } else {
            age_cell(v, &t, cli_json_time(c, "used_at"));
        }
    }
    if (v->format == CLI_FORMAT_TABLE) {
        (void)cli_table_render(&t, v);
    }
    cli_table_release(&t);
}

void cli_view_members(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "MEMBER",        "ADDRESS", "STATE",
                                         ">1INCARNATION", ">RTT",    "3KIND",
                                         ">2HTTP",        ">SINCE",  NULL };
    const struct json *members = json_list(list, "members");
    struct cli_table t;
    if (cli_no_table(v, list, members, "member", "name")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (m, members) {
        struct str state = json_slice(m, "state");
        const bool is_self = json_flag(m, "self");
        const bool is_ours = json_flag(m, "agent");
        double rtt = cli_json_num(m, "rtt_us");
        cli_table_text(&t, json_slice(m, "name"));
        cli_table_text(&t, json_slice(m, "address"));
        cli_table_cell(&t, cli_state_colour(state), state);
        number_cell(&t, m, "incarnation");
        cli_table_cellf(&t, CLI_PLAIN, rtt > 0 ? "%.1f ms" : "-", rtt / 1000);
        cli_table_cell(&t, CLI_PLAIN,
                       is_self   ? STR("self")
                       : is_ours ? STR("agent")
                                 : STR("other"));
        double port = cli_json_num(json_get(m, "meta"), "http_port");
        cli_table_cellf(&t, CLI_PLAIN, port > 0 ? "%.0f" : "-", port);
        age_cell(v, &t, v->now_us - (int64_t)(cli_json_num(m, "state_ms") * 1000));
    }
    cli_table_finish(&t, v);
}

void cli_view_table(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "TYPE",     "OWNER",  "KEY",  "WRITER",
                                         ">VERSION", ">BYTES", ">AGE", NULL };
    const struct json *rows = json_list(list, "rows");
    struct cli_table t;
    if (cli_no_table(v, list, rows, "row", "key")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (row, rows) {
        struct str owner = json_slice(row, "owner");
        cli_table_text(&t, json_slice(row, "type"));
        cli_table_text(&t, owner.n != 0 ? owner : STR("cluster"));
        cli_table_text(&t, json_slice(row, "key"));
        cli_table_text(&t, json_slice(row, "writer"));
        number_cell(&t, row, "version");
        number_cell(&t, row, "bytes");
        age_cell(v, &t, cli_json_time(row, "written_at"));
    }
    cli_table_finish(&t, v);
}

/* Returns the text for a trigger's WHEN column: the member that says what makes it fire, such as a
 * schedule's "cron"; or "-". */
static struct str trigger_when(const struct json *t)
{
    static const char *const members[] = { "cron", "verify", "mqtt", "node", "type", "on" };

    for (size_t i = 0; i < ARRAY_LEN(members); i++) {
        struct str s = json_slice(t, members[i]);
        if (s.n != 0) {
            return s;
        }
    }
    return STR("-");
}

/* A fan-in also names its jobs and its kind: "a and b succeeded (round, awaits b)". */
static void add_when_cell(struct cli_table *t, const struct json *trigger)
{
    AUTO_BUF struct buf text = BUF_INIT(4096);
    const struct json *jobs = json_list(trigger, "jobs");
    const struct str kind = json_slice(trigger, "waits_for");
    const struct json *awaited = json_list(str_eqs(kind, "round") ? trigger : NULL, "awaited");

    if (jobs->count > 1) {
        cli_text_join(&text, jobs, " and ");
        (void)buf_addc(&text, ' ');
    }
    (void)buf_addstr(&text, trigger_when(trigger));
    if (str_among(kind, "join round pipeline")) {
        (void)buf_addf(&text, " (%.*s%s", STR_ARG(kind), awaited->count != 0 ? ", awaits " : "");
        cli_text_join(&text, awaited, " and ");
        (void)buf_addc(&text, ')');
    }
    cli_table_text(t, buf_str(&text));
}

/* Prints a line about the last request that a web hook refused. */
static void last_refusal(struct cli_view *v, const struct json *t)
{
    const struct json *r = json_get(t, "refused");

    cli_text_line(v->out, "%s/%s was refused %s ago, from %s: %s", json_text(t, "job"),
                  json_text(t, "name"), CLI_AGE(v->now_us, cli_json_time(r, "at")),
                  json_text(r, "from"), json_text(r, "detail"));
}

void cli_view_triggers(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "JOB",      "KIND",      "NAME", "WHEN", "1ZONE",
                                         ">3MISSED", ">2SKIPPED", "NEXT", NULL };
    const struct json *triggers = json_list(list, "triggers");
    struct cli_table t;

    if (cli_no_table(v, list, triggers, "trigger", "name")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (m, triggers) {
        struct str next = json_slice(json_first(m, "next"), "at");
        const bool paused = json_flag(m, "paused");
        cli_table_text(&t, json_slice(m, "job"));
        cli_table_text(&t, json_slice(m, "kind"));
        cli_table_text(&t, json_slice(m, "name"));
        add_when_cell(&t, m);
        cli_table_text(&t, json_slice(m, "time_zone"));
        number_cell(&t, m, "missed");
        number_cell(&t, m, "skipped");
        moment_cell(&t, paused ? STR("paused") : next.n != 0 ? next : json_slice(m, "problem"));
    }
    cli_table_finish(&t, v);
    JSON_EACH (m, triggers) {
        if (v->heads && json_get(m, "refused") != NULL) {
            last_refusal(v, m);
        }
    }
}

bool cli_has_schedule(const struct json *list)
{
    const struct json *triggers = json_list(list, "triggers");
    JSON_EACH (m, triggers) {
        if (str_eqs(json_slice(m, "kind"), "schedule")) {
            return true;
        }
    }
    return false;
}

void cli_view_schedule(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "SCHEDULE", "2CRON", "UTC", "LOCAL", "1ZONE", NULL };
    const struct json *triggers = json_list(list, "triggers");
    struct cli_table t;

    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, list);
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (m, triggers) {
        const struct json *next = json_list(m, "next");
        if (!str_eqs(json_slice(m, "kind"), "schedule")) {
            continue;
        }
        JSON_EACH (one, next) {
            cli_table_text(&t, json_slice(m, "name"));
            cli_table_text(&t, json_slice(m, "cron"));
            moment_cell(&t, json_slice(one, "at"));
            cli_table_text(&t, json_slice(one, "local"));
            cli_table_text(&t, json_slice(m, "time_zone"));
        }
    }
    cli_table_finish(&t, v);
}

void cli_view_callbacks(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "ID",    "JOB",  "STATE", ">1TRIES", ">2STATUS",
                                         "3NEXT", "4URL", "WHY",   NULL };
    const struct json *callbacks = json_list(list, "callbacks");
    struct cli_table t;

    if (cli_no_table(v, list, callbacks, "callback", "id")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (m, callbacks) {
        cli_table_text(&t, json_slice(m, "id"));
        cli_table_text(&t, json_slice(m, "job"));
        cli_table_text(&t, json_slice(m, "state"));
        number_cell(&t, m, "tries");
        number_cell(&t, m, "status");
        moment_cell(&t, json_slice(m, "next_at"));
        cli_table_text(&t, json_slice(m, "url"));
        cli_table_text(&t, json_slice(m, "detail"));
    }
    cli_table_finish(&t, v);
}

void cli_view_deliveries(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "ID",   "2AT",   "JOB", "HOOK", "RESULT",
                                         "3RUN", "1FROM", "WHY", NULL };
    const struct json *deliveries = json_list(list, "deliveries");
    struct cli_table t;

    if (cli_no_table(v, list, deliveries, "delivery", "id")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (m, deliveries) {
        cli_table_text(&t, json_slice(m, "id"));
        moment_cell(&t, json_slice(m, "at"));
        cli_table_text(&t, json_slice(m, "job"));
        cli_table_text(&t, json_slice(m, "hook"));
        cli_table_text(&t, json_slice(m, "result"));
        cli_table_text(&t, json_slice(m, "run"));
        cli_table_text(&t, json_slice(m, "from"));
        cli_table_text(&t, json_slice(m, "detail"));
    }
    cli_table_finish(&t, v);
}

void cli_view_contexts(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "CONTEXT", "CURRENT", "NODE", "TOKEN", NULL };
    const struct json *contexts = json_list(list, "contexts");
    struct cli_table t;

    if (cli_no_table(v, list, contexts, "context", "name")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (c, contexts) {
        const bool current = json_flag(c, "current");
        const bool has_token = json_flag(c, "has_token");
        cli_table_text(&t, json_slice(c, "name"));
        cli_table_text(&t, str_of(current ? "*" : ""));
        cli_table_text(&t, json_slice(c, "node"));
        cli_table_text(&t, str_of(has_token ? "saved" : ""));
    }
    cli_table_finish(&t, v);
}

void cli_view_secrets(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "SECRET", "SET", "BY", NULL };
    const struct json *secrets = json_list(list, "secrets");
    struct cli_table t;

    if (cli_no_table(v, list, secrets, "secret", "name")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (m, secrets) {
        cli_table_text(&t, json_slice(m, "name"));
        moment_cell(&t, json_slice(m, "updated_at"));
        cli_table_text(&t, json_slice(m, "by"));
    }
    cli_table_finish(&t, v);
}

/* Appends the image's name: "repository:tag", or "repository@digest" if it has no tag. */
static void image_name(struct buf *out, const struct json *image)
{
    struct str tag = json_slice(image, "tag");
    cli_text_safe(out, json_slice(image, "repository"));
    (void)buf_addc(out, tag.n > 0 ? ':' : '@');
    cli_text_safe(out, tag.n > 0 ? tag : json_slice(image, "digest"));
}

/* Adds a cell with the architecture or x86-64 level that the image's program needs. */
static void needs_cell(struct cli_table *t, const struct json *programs)
{
    AUTO_BUF struct buf platforms = BUF_INIT(1024);
    double level = cli_json_num(programs, "x86_64_level");

    cli_text_join(&platforms, json_get(programs, "platforms"), " or ");
    if (platforms.len > 0) {
        cli_table_text(t, buf_str(&platforms));
    } else if (level > 1) {
        cli_table_cellf(t, CLI_PLAIN, "x86-64-v%.0f", level);
    } else {
        cli_table_text(t, json_slice(programs, "arch"));
    }
}

static void add_holders_cell(struct cli_table *t, const struct json *nodes)
{
    enum { NAMED_MAX = 3 };
    AUTO_BUF struct buf b = BUF_INIT(4096);
    struct str name;

    for (size_t i = 0; i < NAMED_MAX && json_str(json_at(nodes, i), &name); i++) {
        (void)buf_addf(&b, "%s%.*s", i != 0 ? ", " : "", STR_ARG(name));
    }
    if (nodes->count > NAMED_MAX) {
        (void)buf_addf(&b, " and %zu more", nodes->count - NAMED_MAX);
    }
    cli_table_text(t, buf_str(&b));
}

void cli_view_images(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "REPOSITORY", "TAG",      "5DIGEST",  ">1LAYERS",
                                         ">SIZE",      ">2SHARED", ">4PUSHED", ">LAST USED",
                                         "3KEPT",      "6NEEDS",   ">8JOBS",   "7NODES",
                                         NULL };
    const struct json *images = json_list(list, "images");
    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, list);
        return;
    }
    if (v->format != CLI_FORMAT_TABLE) {
        JSON_EACH (image, images) {
            (void)buf_adds(v->out, v->format == CLI_FORMAT_NAME ? "image/" : "");
            image_name(v->out, image);
            (void)buf_addc(v->out, '\n');
        }
        return;
    }
    struct cli_table t;
    cli_table_init(&t, heads);
    JSON_EACH (image, images) {
        cli_table_text(&t, json_slice(image, "repository"));
        cli_table_text(&t, json_slice(image, "tag"));
        cli_table_text(&t, str_slice(json_slice(image, "digest"), 0, 7 + 12));
        const struct json *layers = json_get(image, "layers");
        if (layers != NULL && layers->type == JSON_ARRAY) {
            cli_table_cellf(&t, CLI_PLAIN, "%zu", layers->count);
        } else {
            number_cell(&t, image, "layers");
        }
        const bool kept = json_flag(image, "kept");
        bytes_cell(&t, cli_json_num(image, "size_bytes"));
        bytes_cell(&t, cli_json_num(image, "shared_bytes"));
        age_cell(v, &t, cli_json_time(image, "pushed_at"));
        age_cell(v, &t, cli_json_time(image, "last_used_at"));
        cli_table_cell(&t, CLI_PLAIN, kept ? STR("yes") : STR("-"));
        needs_cell(&t, json_get(image, "programs"));
        cli_table_cellf(&t, CLI_PLAIN, "%zu",
                        json_list(image, "jobs")->count + json_list(image, "base_of")->count);
        add_holders_cell(&t, json_list(image, "nodes"));
    }
    cli_table_finish(&t, v);
}

/* ---- the status page ---- */

static void headline(struct cli_view *v, const char *text)
{
    (void)buf_addf(v->out, "\n%s%s%s\n", cli_colour_on(CLI_BOLD, v->colour), text,
                   cli_colour_off(v->colour));
}

/* The number of failed, timed-out and lost runs, which `agent failed` lists. */
static double failures_of(const struct json *counts)
{
    return cli_json_num(counts, "failed") + cli_json_num(counts, "timed_out") +
           cli_json_num(counts, "lost");
}

static void status_jobs(struct cli_view *v, const struct json *jobs)
{
    static const char *const heads[] = { "JOB",     ">1REV",     "2IMAGE",
                                         ">QUEUED", ">RUNNING",  ">SUCCEEDED",
                                         ">FAILED", ">LAST RUN", NULL };
    struct cli_table t;
    cli_table_init(&t, heads);
    JSON_EACH (job, jobs) {
        cli_table_text(&t, json_slice(job, "name"));
        number_cell(&t, job, "revision");
        cli_table_text(&t, json_slice(job, "image"));
        number_cell(&t, job, "queued");
        number_cell(&t, job, "running");
        number_cell(&t, job, "succeeded");
        cli_table_cellf(&t, failures_of(job) > 0 ? CLI_RED : CLI_PLAIN, "%.0f", failures_of(job));
        /* last_run is a timestamp or a whole run. */
        const struct json *last = json_get(job, "last_run");
        age_cell(v, &t,
                 last != NULL && last->type == JSON_OBJECT ? cli_json_time(last, "created_at")
                                                           : cli_json_time(job, "last_run"));
    }
    cli_table_finish(&t, v);
}

static void status_line(struct cli_view *v, const struct json *status)
{
    const struct json *cluster = json_get(status, "cluster");
    const struct json *runs = json_get(status, "runs");
    const struct json *images = json_get(status, "images");
    double nodes = cli_json_num(cluster, "nodes");
    (void)buf_addf(v->out, "%scluster%s  %.0f node%s, version ", cli_colour_on(CLI_BOLD, v->colour),
                   cli_colour_off(v->colour), nodes, nodes == 1 ? "" : "s");
    cli_text_safef(v->out, "%s; %.0f queued, %.0f running, %.0f succeeded, %.0f failed",
                   json_text(cluster, "version"), cli_json_num(runs, "queued"),
                   cli_json_num(runs, "running"), cli_json_num(runs, "succeeded"),
                   failures_of(runs));
    if (!cli_json_null(cluster, "tenant")) {
        cli_text_safef(v->out, " of the tenant %s", json_text(cluster, "tenant"));
    } else {
        const double count = cli_json_null(cluster, "images") ? cli_json_num(images, "count")
                                                              : cli_json_num(cluster, "images");
        (void)buf_addf(v->out, "; %.0f image%s, %s%s", count, count == 1 ? "" : "s",
                       CLI_BYTES_AT(images, "bytes"), nodes > 1 ? " on all nodes" : "");
    }
    (void)buf_addc(v->out, '\n');
}

void cli_view_status(struct cli_view *v, const struct json *status)
{
    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, status);
        return;
    }
    cli_view_attention(v, status);
    status_line(v, status);
    cli_view_savings(v, json_get(json_get(status, "cluster"), "savings"));
    headline(v, "Nodes");
    nodes_table(v, json_list(status, "nodes"), 3);
    if (json_first(json_get(status, "cluster"), "quotas") != NULL) {
        headline(v, "Quotas");
        cli_view_quotas(v, json_get(status, "cluster"));
    }
    const struct json *jobs = json_list(status, "jobs");
    if (jobs->count > 0) {
        headline(v, "Jobs");
        status_jobs(v, jobs);
    }
    const double documents = cli_json_num(json_get(status, "store"), "jobs");
    double shown = 0;
    JSON_EACH (job, jobs) {
        shown += cli_json_num(job, "revision") > 0 ? 1 : 0;
    }
    if (shown > 0 && shown < documents) {
        (void)buf_addf(v->out, "... %.0f of %.0f jobs: 'agent jobs' lists all\n", shown, documents);
    }
    const struct json *failures = json_list(status, "failures");
    if (failures->count > 0) {
        headline(v, "Last failures");
        runs_table(v, failures);
    }
}
