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
        (void)buf_adds(out, ", its ");
        cli_data_count(out, (double)n);
        (void)buf_addf(out, "%s run", ends[n % 10 > 3 || n % 100 / 10 == 1 ? 0 : n % 10]);
    }
    if (json_flag(worker, "shared")) {
        (void)buf_adds(out, "; it shared the worker, and what was measured, with other runs");
    }
}

/* Adds the text in b as a cell ("-" if it is empty), and empties b. */
static void cell_take(struct cli_table *t, enum cli_colour colour, struct buf *b)
{
    cli_table_cell(t, colour, b->len != 0 ? buf_str(b) : STR("-"));
    buf_reset(b);
}

static void worker_cells(const struct cli_view *v, struct cli_table *t, const struct json *w)
{
    AUTO_BUF struct buf b = BUF_INIT(256);

    cli_table_cell(t, CLI_PLAIN, json_slice(w, "id"));
    cli_table_cell(t, CLI_PLAIN, json_slice(w, "job"));
    cli_worker_state(&b, w);
    cell_take(t, state_colour(json_slice(w, "state")), &b);
    cli_table_cell(t, CLI_PLAIN, json_slice(w, "node"));
    cli_table_cellf(t, CLI_PLAIN, "%.0f", cli_json_num(w, "runs"));
    if (!cli_json_null(w, "init_seconds")) {
        cli_text_seconds(&b, cli_json_num(w, "init_seconds"));
    }
    cell_take(t, CLI_PLAIN, &b);
    if (cli_json_num(w, "memory_bytes") > 0) {
        cli_text_bytes(&b, cli_json_num(w, "memory_bytes"));
    }
    cell_take(t, CLI_PLAIN, &b);
    cli_text_age(&b, v->now_us, cli_json_time(w, "idle_since"));
    cell_take(t, CLI_PLAIN, &b);
}

void cli_view_workers(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "WORKER", "JOB",      "STATE", "NODE", ">RUNS",
                                         ">2INIT", ">1MEMORY", ">IDLE", NULL };
    const struct json *first = json_first(list, "workers");
    struct cli_table t;

    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, list);
        return;
    }
    if (v->format != CLI_FORMAT_TABLE) {
        for (const struct json *w = first; w != NULL; w = w->next) {
            cli_view_worker(v, w);
        }
        return;
    }
    cli_table_init(&t, heads);
    for (const struct json *w = first; w != NULL; w = w->next) {
        worker_cells(v, &t, w);
    }
    (void)cli_table_render(&t, v);
    cli_table_release(&t);
}
