/* `agent history`: prints a line for each time step in which the cluster had slots (places to
 * execute a run). */
#include "agent/cli/cli_internal.h"

/* Sums the member `key` of one time step's record, which has a number for each node class (nodes
 * with the same processor). */
static double sum_of(const struct json *bucket, const char *key)
{
    const struct json *classes = json_get(bucket, key);
    double sum = 0;
    double one;

    for (const struct json *c = classes != NULL ? classes->child : NULL; c != NULL; c = c->next) {
        sum += json_real(c, &one) ? one : 0;
    }
    return sum;
}

void cli_view_history(struct cli_view *v, const struct json *root)
{
    static const char *const heads[] = { "FROM",    ">SUCCEEDED", ">FAILED", ">1CANCELLED",
                                         ">QUEUED", ">SLOTS",     ">BUSY",   NULL };
    const double step = cli_json_num(root, "step_seconds");
    struct cli_table t;

    if (v->format != CLI_FORMAT_TABLE) {
        cli_view_json(v, root);
        return;
    }
    cli_table_init(&t, heads);
    for (const struct json *b = json_at(json_get(root, "buckets"), 0); b != NULL; b = b->next) {
        const double slots = sum_of(b, "slots");
        const double failed =
            cli_json_num(b, "failed") + cli_json_num(b, "timed_out") + cli_json_num(b, "lost");
        const double so_far = (double)(v->now_us - cli_json_time(b, "at")) / 1e6;
        const double there = slots * (so_far >= 1 && so_far < step ? so_far : step);
        if (there <= 0) {
            continue;
        }
        cli_table_cellf(&t, CLI_PLAIN, "%.*sZ", STR_ARG(str_slice(json_slice(b, "at"), 0, 16)));
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(b, "succeeded"));
        cli_table_cellf(&t, failed > 0 ? CLI_RED : CLI_PLAIN, "%.0f", failed);
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(b, "cancelled"));
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(b, "queued_max"));
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", slots);
        cli_table_cellf(&t, CLI_PLAIN, "%.0f %%", 100 * sum_of(b, "busy_seconds") / there);
    }
    cli_table_finish(&t, v);
}
