/* The table of `agent jobs`. */
#include <stdio.h>

#include "agent/cli/cli_internal.h"

static const char *format_cpus(double cpus, char dst[CLI_FIGURE_CAP])
{
    (void)snprintf(dst, CLI_FIGURE_CAP, cpus > 0 ? "%g" : "all", cpus);
    return dst;
}

/* Adds a limit that the document gives as text unchanged, and a number with its unit. */
static void add_limit_cell(struct cli_table *t, const struct json *value,
                           const char *(*format)(double d, char *dst))
{
    char text[CLI_FIGURE_CAP];
    struct str s = STR("");
    double d = 0;

    if (!json_str(value, &s) && json_real(value, &d)) {
        s = str_of(format(d, text));
    }
    cli_table_text(t, s);
}

/* Adds the beginning of the description's first line. */
static void add_description_cell(struct cli_table *t, const struct json *job)
{
    enum { SHOWN_BYTES = 40 };
    struct str rest = str_trim(json_slice(job, "description"));
    struct str line = STR("-");

    (void)str_split(&rest, '\n', &line);
    const size_t len = str_utf8_span(str_slice(line, 0, SHOWN_BYTES));
    cli_table_cellf(t, CLI_PLAIN, "%.*s%s", (int)len, line.p, len < line.n ? "..." : "");
}

void cli_view_jobs(struct cli_view *v, const struct json *list)
{
    const struct json *jobs = json_list(list, "jobs");
    const char *description = NULL; /* the last column exists only if some job has a description */
    struct cli_table t;

    if (cli_no_table(v, list, jobs, "job", "name")) {
        return;
    }
    JSON_EACH (job, jobs) {
        description = cli_json_null(job, "description") ? description : "1DESCRIPTION";
    }
    const char *const heads[] = { "JOB",      ">3REV",    "IMAGE",     "MEMORY", "1CPUS",
                                  "2TIMEOUT", ">CHANGED", description, NULL };
    cli_table_init(&t, heads);
    JSON_EACH (job, jobs) {
        cli_table_text(&t, json_slice(job, "name"));
        cli_table_cellf(&t, CLI_PLAIN, cli_json_null(job, "revision") ? "-" : "%.0f",
                        cli_json_num(job, "revision"));
        cli_table_text(&t, json_slice(job, "image"));
        if (cli_json_null(job, "memory")) {
            cli_table_text(&t, STR("learned"));
        } else {
            add_limit_cell(&t, json_get(job, "memory"), cli_text_bytes);
        }
        add_limit_cell(&t, json_get(job, "cpus"), format_cpus);
        add_limit_cell(&t, json_get(job, "timeout"), cli_text_seconds);
        cli_table_text(&t, str_of(CLI_AGE(v->now_us, cli_json_time(job, "updated_at"))));
        if (description != NULL) {
            add_description_cell(&t, job);
        }
    }
    cli_table_finish(&t, v);
}
