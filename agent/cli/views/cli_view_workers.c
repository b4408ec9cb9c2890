/* Workers as a table, and as text for other views. */
#include "agent/cli/cli_internal.h"

static enum cli_colour state_colour(struct str state)
{
    if (str_eqs(state, "idle")) {
        return CLI_GREEN;
    }
    return str_eqs(state, "busy") ? CLI_BLUE : str_eqs(state, "ended") ? CLI_DIM : CLI_YELLOW;
}

void cli_worker_state(struct buf *out, const struct json *worker)
{
    (void)buf_addstr(out, json_slice(worker, "state"));
    if (!cli_json_null(worker, "reason")) {
        (void)buf_addf(out, " (%s)", json_text(worker, "reason"));
    }
}

void cli_worker_of_run(struct buf *out, const struct json *run)
{
    static const char *const ends[] = { "th", "st", "nd", "rd" };
    const struct json *worker = json_get(run, "worker");
    int64_t n = 0;

    (void)buf_addstr(out, json_slice(worker, "id"));
    if (json_int(json_get(worker, "run"), &n) && n > 0) {
        (void)buf_addf(out, ", its %s%s run", CLI_COUNT((double)n),
                       ends[n % 10 > 3 || n % 100 / 10 == 1 ? 0 : n % 10]);
    }
    if (json_flag(worker, "shared")) {
        (void)buf_adds(out, "; it shared the worker, and what was measured, with other runs");
    }
}

static void worker_cells(const struct cli_view *v, struct cli_table *t, const struct json *w)
{
    AUTO_BUF struct buf b = BUF_INIT(256);
    const double memory = cli_json_num(w, "memory_bytes");

    cli_table_cell(t, CLI_PLAIN, json_slice(w, "id"));
    cli_table_cell(t, CLI_PLAIN, json_slice(w, "job"));
    cli_worker_state(&b, w);
    cli_table_cell(t, state_colour(json_slice(w, "state")), buf_str(&b));
    cli_table_cell(t, CLI_PLAIN, json_slice(w, "node"));
    cli_table_cellf(t, CLI_PLAIN, "%.0f", cli_json_num(w, "runs"));
    cli_table_text(t, str_of(CLI_SECONDS(cli_json_measure(w, "init_seconds"))));
    cli_table_text(t, str_of(CLI_BYTES(memory > 0 ? memory : -1)));
    cli_table_text(t, str_of(CLI_AGE(v->now_us, cli_json_time(w, "idle_since"))));
}

void cli_view_workers(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "WORKER", "JOB",      "STATE", "NODE", ">RUNS",
                                         ">2INIT", ">1MEMORY", ">IDLE", NULL };
    const struct json *workers = json_list(list, "workers");
    struct cli_table t;

    if (cli_no_table(v, list, workers, "worker", "id")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (w, workers) {
        worker_cells(v, &t, w);
    }
    cli_table_finish(&t, v);
}
