/* The top of `agent status`: the list of problems, as the nodes have computed it. */
#include "agent/cli/cli_internal.h"

/* Machines go missing by the dozen, and their entries differ only in the name. */
enum { SHOWN_PER_CODE = 20, SHOWN_MISSING = 3, AGE_MIN_US = 5 * 1000 * 1000 };

static void print_code(struct cli_view *v, const struct json *problem, size_t width)
{
    const struct str code = json_slice(problem, "code");
    const bool is_info = str_eqs(json_slice(problem, "severity"), "info");

    (void)buf_adds(v->out, cli_colour_on(is_info ? CLI_YELLOW : CLI_RED, v->colour));
    cli_text_safe(v->out, code);
    (void)buf_addf(v->out, "%s%*s  ", cli_colour_off(v->colour), (int)(width - code.n), "");
}

static void print_problem(struct cli_view *v, const struct json *problem, size_t width)
{
    const int64_t at_us = cli_json_time(problem, "at");

    print_code(v, problem, width);
    cli_text_safef(v->out, "%s: %s", json_text(problem, "detail"), json_text(problem, "help"));
    if (at_us != 0 && v->now_us - at_us >= AGE_MIN_US) {
        (void)buf_addf(v->out, "  (%s ago)", CLI_AGE(v->now_us, at_us));
    }
    (void)buf_adds(v->out, json_flag(problem, "acknowledged") ? "  (acknowledged)\n" : "\n");
}

static size_t count_unacknowledged(const struct json *problems)
{
    size_t count = 0;

    JSON_EACH (p, problems) {
        count += !json_flag(p, "acknowledged");
    }
    return count;
}

/* Entries with the same code follow each other. */
static void print_problems(struct cli_view *v, const struct json *problems)
{
    size_t width = 0;
    size_t alike = 0;

    JSON_EACH (p, problems) {
        const size_t len = json_slice(p, "code").n;
        width = len > width ? len : width;
    }
    JSON_EACH (p, problems) {
        const size_t shown =
            str_eqs(json_slice(p, "code"), "node_missing") ? SHOWN_MISSING : SHOWN_PER_CODE;
        if (++alike <= shown) {
            print_problem(v, p, width);
        }
        if (str_eq(json_slice(p, "code"), json_slice(p->next, "code"))) {
            continue;
        }
        if (alike > shown) {
            print_code(v, p, width);
            (void)buf_addf(v->out, "and %zu more: agent status -o json\n", alike - shown);
        }
        alike = 0;
    }
}

static bool has_failure_in_last_day(const struct cli_view *v, const struct json *status)
{
    JSON_EACH (run, json_list(status, "failures")) {
        if (v->now_us - cli_json_time(run, "ended_at") < INT64_C(86400) * 1000000) {
            return true;
        }
    }
    return false;
}

void cli_view_attention(struct cli_view *v, const struct json *status)
{
    const struct json *problems = json_get(status, "problems");
    const char *off = cli_colour_off(v->colour);

    (void)buf_adds(v->out, cli_colour_on(CLI_BOLD, v->colour));
    if (problems == NULL || problems->type != JSON_ARRAY) {
        (void)buf_addf(v->out, "The node sent no list of problems%s\n", off);
    } else if (problems->count == 0 && has_failure_in_last_day(v, status)) {
        (void)buf_addf(v->out, "Runs failed in the last 24 hours%s: agent failed\n", off);
    } else if (problems->count == 0) {
        (void)buf_addf(v->out, "All is well%s\n", off);
    } else {
        const size_t count = count_unacknowledged(problems);
        if (count == 0) {
            (void)buf_addf(v->out, "Nothing new%s\n", off);
        } else {
            (void)buf_addf(v->out, "%zu %s a look%s\n", count,
                           count == 1 ? "thing needs" : "things need", off);
        }
        print_problems(v, problems);
    }
    (void)buf_addc(v->out, '\n');
}
