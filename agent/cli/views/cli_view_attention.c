/* The top of `agent status`: the nodes, jobs and warnings that need attention. */
#include "agent/cli/cli_internal.h"

enum { NODES_SHOWN = 5, TEXT_MAX = 1024 * 1024 };
#define RECENT_US (INT64_C(3600) * 1000000)

struct attention {
    const struct cli_view *view;
    struct buf lines;
    size_t count;
};

/* Counts one more problem and begins its line. */
static struct buf *thing(struct attention *a, enum cli_colour colour, const char *kind)
{
    a->count++;
    (void)buf_addf(&a->lines, "%s%-7s%s  ", cli_colour_on(colour, a->view->colour), kind,
                   cli_colour_off(a->view->colour));
    return &a->lines;
}

/* Adds a line for each missing, dead or suspect node, up to NODES_SHOWN. A node that drains or has
 * left is not a problem: its operator asked for that. */
static void add_nodes(struct attention *a, const struct json *status)
{
    size_t silent = 0;

    for (const struct json *n = json_first(status, "nodes"); n != NULL; n = n->next) {
        struct str state = cli_json_str(n, "state");
        const bool missing = str_eqs(state, "missing");
        if ((!missing && !str_among(state, "dead suspect")) || ++silent > NODES_SHOWN) {
            continue;
        }
        bool dead = str_eqs(state, "dead");
        struct buf *line = thing(a, dead || missing ? CLI_RED : CLI_YELLOW, "node");
        cli_text_safe(line, cli_json_str(n, "name"));
        if (missing) {
            (void)buf_adds(line, " is missing: start it, or agent nodes rm ");
            cli_text_safe(line, cli_json_str(n, "name"));
        } else {
            (void)buf_addf(line, " %s: agent members", dead ? "is dead" : "does not answer");
        }
        (void)buf_addc(line, '\n');
    }
    if (silent > NODES_SHOWN) {
        (void)buf_addf(thing(a, CLI_RED, "node"), "%zu more %s not answer\n", silent - NODES_SHOWN,
                       silent == NODES_SHOWN + 1 ? "does" : "do");
        a->count += silent - NODES_SHOWN - 1;
    }
}

static void add_schedules(struct attention *a, const struct json *cluster)
{
    double more = cli_json_num(cluster, "refused_schedules_count");

    for (const struct json *s = json_first(cluster, "refused_schedules"); s != NULL; s = s->next) {
        struct buf *line = thing(a, CLI_RED, "job");
        cli_text_safe(line, cli_json_str(s, "job"));
        (void)buf_adds(line, " is not started by its schedule ");
        cli_text_safe(line, cli_json_str(s, "schedule"));
        (void)buf_adds(line, ": ");
        cli_text_safe(line, cli_json_str(s, "detail"));
        (void)buf_addc(line, '\n');
        more--;
    }
    if (more > 0) {
        (void)buf_addf(thing(a, CLI_RED, "job"), "and %.0f more: agent trigger ls\n", more);
    }
}

static const struct json *find(const struct json *first, const char *key, struct str value)
{
    while (first != NULL && !str_eq(cli_json_str(first, key), value)) {
        first = first->next;
    }
    return first;
}

/* Is this failed run still worth reporting? It is for an hour, and beyond that until its job has a
 * newer run. */
static bool still_counts(const struct json *status, const struct json *run, int64_t now_us)
{
    const struct json *job = find(json_first(status, "jobs"), "name", cli_json_str(run, "job"));
    int64_t last_us = cli_json_time(job, "last_run");

    return now_us - cli_json_time(run, "ended_at") < RECENT_US ||
           (last_us != 0 && !cli_json_null(job, "revision") &&
            cli_json_time(run, "created_at") >= last_us);
}

static void say_end(struct buf *line, const struct json *run)
{
    struct str reason = cli_json_str(run, "reason");

    if (str_eqs(reason, "timeout")) {
        (void)buf_adds(line, " timed out");
    } else if (str_eqs(reason, "oom")) {
        (void)buf_adds(line, " ran out of memory");
    } else if (str_eqs(reason, "exit") && !cli_json_null(run, "exit_code")) {
        (void)buf_addf(line, " failed with exit %.0f", cli_json_num(run, "exit_code"));
    } else {
        (void)buf_adds(line, " failed (");
        cli_text_safe(line, reason.n != 0 ? reason : cli_json_str(run, "state"));
        (void)buf_addc(line, ')');
    }
}

/* Lists each failed job once, by its newest failure. One-off runs are skipped: their submitter has
 * seen the result. */
static void add_jobs(struct attention *a, const struct json *status)
{
    const struct json *first = json_first(status, "failures");

    for (const struct json *run = first; run != NULL; run = run->next) {
        struct str job = cli_json_str(run, "job");
        if (job.n == 0 || find(first, "job", job) != run ||
            !still_counts(status, run, a->view->now_us)) {
            continue;
        }
        struct buf *line = thing(a, CLI_RED, "job");
        int64_t ended_us = cli_json_time(run, "ended_at");
        cli_text_safe(line, job);
        say_end(line, run);
        if (ended_us != 0) {
            (void)buf_addc(line, ' ');
            cli_text_age(line, a->view->now_us, ended_us);
            (void)buf_adds(line, " ago");
        }
        (void)buf_adds(line, ": agent inspect ");
        cli_text_safe(line, cli_json_str(run, "id"));
        (void)buf_addc(line, '\n');
    }
}

static void add_warnings(struct attention *a, const struct json *status)
{
    struct str s;

    for (const struct json *w = json_first(status, "warnings"); w != NULL; w = w->next) {
        struct buf *line = thing(a, CLI_YELLOW, "warning");
        cli_text_safe(line, json_str(w, &s) ? s : cli_json_str(w, "detail"));
        (void)buf_addc(line, '\n');
    }
}

void cli_view_attention(struct cli_view *v, const struct json *status)
{
    struct attention a = { .view = v, .lines = BUF_INIT(TEXT_MAX) };

    add_nodes(&a, status);
    add_warnings(&a, json_get(status, "cluster"));
    add_schedules(&a, json_get(status, "cluster"));
    add_jobs(&a, status);
    add_warnings(&a, status);
    (void)buf_adds(v->out, cli_colour_on(CLI_BOLD, v->colour));
    if (a.count == 0) {
        (void)buf_adds(v->out, "All is well");
    } else {
        (void)buf_addf(v->out, "%zu %s a look", a.count,
                       a.count == 1 ? "thing needs" : "things need");
    }
    (void)buf_addf(v->out, "%s\n%s\n", cli_colour_off(v->colour), buf_cstr(&a.lines));
    buf_release(&a.lines);
}
