/* Views of a pipeline: the table of its steps, its progress line, and what to do next. */
#include "agent/cli/cli_internal.h"

enum { CELL_MAX = 4096, NODES_SHOWN = 3, PROGRESS_WIDTH = 56 };

const char *const cli_step_heads[] = { "STEP",  "3AFTER",     "STATE", "RESULT", ">TIME",
                                       "4NODE", "2PROCESSOR", "1RUN",  NULL };

const struct json *cli_batch_counts(const struct json *run)
{
    return json_get(json_get(run, "batch"), "counts");
}

void cli_text_join(struct buf *out, const struct json *words, const char *between)
{
    struct str word;

    for (const struct json *v = json_at(words, 0); v != NULL && json_str(v, &word); v = v->next) {
        (void)buf_addf(out, "%.*s%s", STR_ARG(word), v->next != NULL ? between : "");
    }
}

/* Returns the step's run, or NULL if it has none or a newer step replaces it. */
static const struct json *get_current_run(const struct json *step)
{
    return json_flag(step, "replaced") ? NULL : json_get(step, "run");
}

bool cli_step_is_last(const struct json *step)
{
    struct str job;

    for (const struct json *later = step->next; later != NULL; later = later->next) {
        for (const struct json *v = json_first(later, "after"); json_str(v, &job); v = v->next) {
            if (get_current_run(later) != NULL && str_eq(job, json_slice(step, "job"))) {
                return false;
            }
        }
    }
    return get_current_run(step) != NULL;
}

const struct json *cli_pipeline_find_failure(const struct json *pipeline)
{
    JSON_EACH (step, json_list(pipeline, "steps")) {
        const struct json *run = get_current_run(step);
        if (str_among(json_slice(run, "state"), "failed timed_out lost")) {
            return run;
        }
    }
    return NULL;
}

/* ---- the table ---- */

static void add_cell(struct cli_table *t, struct buf *text)
{
    cli_table_cell(t, CLI_PLAIN, text->len != 0 ? buf_str(text) : STR("-"));
    buf_reset(text);
}

/* Appends "Intel Xeon (aes,avx2)": the brand without trade marks and clock rate. */
static void add_processor(struct buf *out, const struct json *node)
{
    AUTO_BUF struct buf features = BUF_INIT(CELL_MAX);
    struct str brand = json_slice(node, "brand");
    struct str word;

    while (str_split(&brand, ' ', &word) && !str_eqs(word, "@")) {
        const ptrdiff_t mark = str_find(word, '(');
        word.n = mark >= 0 ? (size_t)mark : word.n;
        if (word.n != 0 && !str_among(word, "CPU Processor") && !str_ends(word, "-Core")) {
            (void)buf_addf(out, "%s%.*s", out->len != 0 ? " " : "", STR_ARG(word));
        }
    }
    cli_text_features(&features, node);
    if (features.len != 0) {
        (void)buf_addf(out, " (%s)", buf_cstr(&features));
    }
}

static size_t count_runs_on(const struct json *items, struct str node)
{
    size_t n = 0;

    JSON_EACH (item, json_list(items, "runs")) {
        n += str_eq(json_slice(item, "node"), node);
    }
    return n;
}

/* Adds NODE and PROCESSOR. A batch has the nodes of its runs, and the processor that ran most. */
static void add_place_cells(struct cli_table *t, const struct json *run, const struct json *items,
                            const struct json *nodes)
{
    AUTO_BUF struct buf text = BUF_INIT(CELL_MAX);
    const struct str own = cli_batch_counts(run) == NULL ? json_slice(run, "node") : STR("");
    const struct json *main_node = NULL;
    size_t most = 0;
    size_t used = 0;

    (void)buf_addstr(&text, own);
    JSON_EACH (node, json_list(nodes, "nodes")) {
        const struct str name = json_slice(node, "name");
        const size_t n = count_runs_on(items, name);
        if (n > most || str_eq(name, own)) {
            main_node = node;
            most = n;
        }
        if (n != 0 && used++ < NODES_SHOWN) {
            (void)buf_addf(&text, "%s%.*s", used > 1 ? "," : "", STR_ARG(name));
        }
    }
    if (used > NODES_SHOWN) {
        (void)buf_addf(&text, ",+%zu", used - NODES_SHOWN);
    }
    add_cell(t, &text);
    add_processor(&text, main_node);
    add_cell(t, &text);
}

void cli_view_step_row(struct cli_view *v, struct cli_table *t, const struct json *step,
                       const struct json *items, const struct json *nodes)
{
    AUTO_BUF struct buf text = BUF_INIT(CELL_MAX);
    const struct json *run = json_get(step, "run");
    const struct str state =
        json_flag(step, "replaced") ? STR("replaced") : json_slice(step, "state");

    cli_table_cell(t, CLI_PLAIN, json_slice(step, "job"));
    cli_text_join(&text, json_get(step, "after"), ",");
    add_cell(t, &text);
    cli_table_cell(t, get_current_run(step) != NULL ? cli_state_colour(state) : CLI_DIM, state);
    cli_add_result_cell(v, t, run);
    cli_add_time_cell(v, t, run);
    add_place_cells(t, run, items, nodes);
    (void)buf_addstr(&text, json_slice(run, "id"));
    add_cell(t, &text);
}

/* ---- sentences ---- */

void cli_pipeline_describe(struct buf *out, const struct json *pipeline)
{
    const struct str detail = json_slice(pipeline, "detail");

    cli_text_safef(out, "pipeline %s %s", json_text(pipeline, "id"), json_text(pipeline, "state"));
    if (json_flag(pipeline, "cancel_asked") && !cli_run_ended(pipeline)) {
        (void)buf_adds(out, ", is being cancelled");
    } else if (detail.n != 0) {
        cli_text_safef(out, ": %.*s", STR_ARG(detail));
    }
}

static void add_command(struct buf *out, const char *words, const struct json *of, const char *does)
{
    cli_text_line(out, "'agent %s %s' %s", words, json_text(of, "id"), does);
}

/* Says what to do about a step whose input was not JSON. A retry of the pipeline would read the
 * same output again. */
static void advise_on_input(struct buf *out, const struct json *pipeline, struct str detail)
{
    if (str_contains(detail, "not one JSON value")) {
        (void)buf_adds(out, "a step's output is all that it writes to stdout: let that job print "
                            "anything else to stderr\n");
    }
    JSON_EACH (step, json_list(pipeline, "steps")) {
        const struct json *run = get_current_run(step);
        if (json_text(run, "id")[0] != '\0' && str_contains(detail, json_text(run, "id"))) {
            add_command(out, "retry --new --current", run,
                        "repeats that run once its job is fixed, and then the steps after it");
            return;
        }
    }
    (void)buf_adds(out, "fix the job that gave that input, and submit the pipeline again\n");
}

void cli_pipeline_advise(struct buf *out, const struct json *pipeline)
{
    const struct json *failure = cli_pipeline_find_failure(pipeline);

    JSON_EACH (step, json_list(pipeline, "steps")) {
        const struct json *run = get_current_run(step);
        const struct str detail = json_slice(run != NULL ? run : step, "detail");
        if (detail.n != 0 && !str_among(json_slice(step, "state"), "succeeded cancelled")) {
            cli_text_safe(out, json_slice(step, "job"));
            if (run == NULL) {
                cli_text_safef(out, " is %s", json_text(step, "state"));
            }
            cli_text_safef(out, ": %.*s", STR_ARG(detail));
            if (str_eqs(detail, "its trigger was paused")) {
                cli_text_safef(out, " ('agent trigger resume %s')", json_text(step, "job"));
            }
            (void)buf_addc(out, '\n');
        }
    }
    if (cli_batch_counts(failure) != NULL) {
        add_command(out, "runs -s failed,timed_out,lost --batch", failure, "lists the failed runs");
    } else if (!cli_json_null(failure, "started_at")) {
        add_command(out, "logs", failure, "prints the failed step's log");
    }
    if (!cli_run_ended(pipeline)) {
        add_command(out, "wait --pipeline", pipeline, "waits for the end");
    } else if (str_eqs(json_slice(failure, "reason"), "input") &&
               str_contains(json_slice(failure, "detail"), "JSON")) {
        advise_on_input(out, pipeline, json_slice(failure, "detail"));
    } else if (!str_eqs(json_slice(pipeline, "state"), "succeeded")) {
        add_command(out, "retry --pipeline", pipeline, "runs what did not succeed");
    }
}

/* Appends an unfinished step for the progress line. Returns how much of it is done, from 0 to 1. */
static double add_active_step(struct buf *out, const struct json *run)
{
    const double done = cli_json_num(cli_batch_counts(run), "succeeded");
    const double all = cli_json_num(json_get(run, "batch"), "count");

    cli_text_safef(out, "%s%s", out->len != 0 ? ", " : ": ", json_text(run, "job"));
    if (all > 0) {
        (void)buf_addf(out, " %.0f of %.0f", done, all);
        return done / all;
    }
    const bool is_running = str_eqs(json_slice(run, "state"), "running");
    cli_text_safef(out, "%s%s", is_running ? " on " : " ",
                   json_text(run, is_running ? "node" : "state"));
    return cli_json_num(json_get(run, "progress"), "percent") / 100;
}

unsigned cli_pipeline_add_progress(struct buf *out, const struct json *pipeline, int64_t now_us)
{
    AUTO_BUF struct buf active = BUF_INIT(CELL_MAX);
    unsigned ended = 0;
    unsigned all = 0;
    double parts = 0;

    JSON_EACH (step, json_list(pipeline, "steps")) {
        const struct json *run = get_current_run(step);
        all += run != NULL || str_eqs(json_slice(step, "state"), "awaited");
        if (cli_run_ended(run)) {
            ended++;
        } else if (run != NULL) {
            const double part = add_active_step(&active, run);
            parts += part > 0 && part <= 1 ? part : 0;
        }
    }
    (void)buf_addf(out, "%u of %u steps, %s", ended, all,
                   CLI_AGE(now_us, cli_json_time(pipeline, "created_at")));
    /* A line that wraps cannot be redrawn. */
    const bool is_long = out->len + active.len > PROGRESS_WIDTH;
    const size_t shown = is_long ? PROGRESS_WIDTH - 3 - out->len : active.len;
    (void)buf_addf(out, "%.*s%s", (int)shown, buf_cstr(&active), is_long ? "..." : "");
    return all != 0 ? (unsigned)(100 * (ended + parts) / all) : 0;
}
