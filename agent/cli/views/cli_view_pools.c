/* The table of `agent scale`. */
#include "agent/cli/cli_internal.h"

static void print_remarks(struct cli_view *v, const struct json *root)
{
    for (const struct json *u = json_first(root, "unfit"); u != NULL; u = u->next) {
        const uint64_t runs = json_count(u, "runs");
        (void)buf_addf(v->out, "%llu waiting %s of ", (unsigned long long)runs,
                       runs == 1 ? "run" : "runs");
        cli_text_safe(v->out, cli_json_null(u, "job") ? STR("one-offs") : json_slice(u, "job"));
        (void)buf_addf(v->out, " %s no node and no pool, so no machine is wanted for %s\n",
                       runs == 1 ? "fits" : "fit", runs == 1 ? "it" : "them");
    }
    if (json_count(root, "uncounted_runs") != 0) {
        (void)buf_addf(v->out, "%llu waiting runs are not counted: there are too many kinds\n",
                       (unsigned long long)json_count(root, "uncounted_runs"));
    }
}

void cli_view_pools(struct cli_view *v, const struct json *root)
{
    static const char *const heads[] = { "POOL",     ">MACHINES", ">WANTED", ">ORDERED",
                                         ">MAXIMUM", "WHY",       NULL };
    static const char *const keys[] = { "machines", "wanted", "ordered", "maximum", NULL };
    struct cli_table t;

    if (cli_no_table(v, root, json_list(root, "pools"), NULL, "name")) {
        return;
    }
    cli_table_init(&t, heads);
    for (const struct json *p = json_first(root, "pools"); p != NULL; p = p->next) {
        cli_table_cell(&t, CLI_BOLD, json_slice(p, "name"));
        for (size_t i = 0; keys[i] != NULL; i++) {
            cli_table_cellf(&t, CLI_PLAIN, "%llu", (unsigned long long)json_count(p, keys[i]));
        }
        cli_table_cell(&t, str_eqs(json_slice(p, "reason"), "late") ? CLI_YELLOW : CLI_PLAIN,
                       json_slice(p, "why"));
    }
    if (json_first(root, "pools") == NULL) {
        (void)buf_adds(v->out, "no pools: give nodes the label pool=NAME, or run "
                               "'agent scale NAME --max N'\n");
    } else {
        (void)cli_table_render(&t, v);
        print_remarks(v, root);
    }
    cli_table_release(&t);
}
