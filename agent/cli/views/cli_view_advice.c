/* What the jobs cost: the view of `agent advise`, and the saving in `agent status`. */
#include "agent/cli/cli_internal.h"

static void ratio_cell(struct cli_table *t, const struct json *ratio, bool is_reference)
{
    if (ratio == NULL) {
        cli_table_cell(t, CLI_PLAIN, STR("-"));
    } else if (is_reference) {
        cli_table_cell(t, CLI_PLAIN, STR("x 1"));
    } else {
        cli_table_cellf(t, CLI_PLAIN, "x %.2f (%.2f to %.2f)", cli_json_num(ratio, "value"),
                        cli_json_num(ratio, "low"), cli_json_num(ratio, "high"));
    }
}

static void class_row(struct cli_table *t, const struct json *c, bool is_reference, bool priced)
{
    cli_table_cell(t, CLI_PLAIN, json_slice(c, "class"));
    cli_table_cell(t, CLI_BOLD, json_slice(c, "node"));
    cli_table_cellf(t, CLI_PLAIN, "%.0f", cli_json_num(c, "nodes"));
    cli_table_text(t, str_of(CLI_SECONDS(cli_json_measure(c, "cpu_seconds"))));
    ratio_cell(t, json_get(c, "cpu_ratio"), is_reference);
    if (!priced) {
        return;
    }
    const double cost = cli_json_num(c, "cost_per_1000_runs");
    if (cli_json_null(c, "cost_per_1000_runs")) {
        cli_table_cell(t, CLI_PLAIN, STR("-"));
    } else {
        cli_table_cellf(t, CLI_PLAIN, cost < 100 ? "%.3g" : "%.0f", cost);
    }
    ratio_cell(t, json_get(c, "cost_ratio"), is_reference);
}

/* Prints a paragraph with one line for each item: a string, or an object's "text". */
static void sentences(struct cli_view *v, const struct json *list)
{
    if (list->count != 0) {
        (void)buf_addc(v->out, '\n');
    }
    JSON_EACH (item, list) {
        struct str text;
        cli_text_safe(v->out, json_str(item, &text) ? text : json_slice(item, "text"));
        (void)buf_addc(v->out, '\n');
    }
}

void cli_view_advice(struct cli_view *v, const struct json *root)
{
    const char *heads[] = { "1NODE CLASS",     "LIKE",       ">2NODES", ">CPU/RUN", "CPU RATIO",
                            ">COST/1000 RUNS", "COST RATIO", NULL };
    enum { FIRST_COST_COLUMN = 5 };
    struct cli_table t;
    bool priced = false;

    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, root);
        return;
    }
    JSON_EACH (c, json_list(root, "classes")) {
        priced = priced || !cli_json_null(c, "processor_price");
    }
    if (!priced) {
        heads[FIRST_COST_COLUMN] = NULL;
    }
    cli_table_init(&t, heads);
    JSON_EACH (c, json_list(root, "classes")) {
        class_row(&t, c, str_eq(json_slice(c, "class"), json_slice(root, "reference")), priced);
    }
    cli_table_finish(&t, v);
    sentences(v, json_list(root, "changes"));
    sentences(v, json_list(root, "oversized"));
    sentences(v, json_list(root, "notes"));
}

void cli_view_savings(struct cli_view *v, const struct json *savings)
{
    const double jobs = cli_json_num(savings, "jobs");

    if (cli_json_null(savings, "share")) {
        return;
    }
    const bool about = json_flag(savings, "about");
    (void)buf_addf(v->out, "%ssaved%s    %s%.0f %% of processor time (",
                   cli_colour_on(CLI_GREEN, v->colour), cli_colour_off(v->colour),
                   about ? "about " : "", cli_json_num(savings, "share") * 100);
    if (!cli_json_null(savings, "low")) {
        (void)buf_addf(v->out, "%.0f to %.0f %%; ", cli_json_num(savings, "low") * 100,
                       cli_json_num(savings, "high") * 100);
    }
    (void)buf_addf(v->out, "%s) by the choice of processors, in %s runs of %.0f job%s\n",
                   CLI_SECONDS(cli_json_num(savings, "spread_cpu_seconds") -
                               cli_json_num(savings, "cpu_seconds")),
                   CLI_COUNT(cli_json_num(savings, "runs")), jobs, jobs == 1 ? "" : "s");
}
