/* The table of quotas and their current use. */
#include "agent/cli/cli_internal.h"
#include "common/insist.h"

static void amount(struct buf *out, const struct json *o, const char *key)
{
    const double n = cli_json_num(o, key);

    (void)buf_adds(out, str_ends(str_of(key), "_bytes") ? CLI_BYTES(n) : CLI_COUNT(n));
}

/* Adds a cell such as "3 of 10", or only the amount used if there is no limit. */
static void limit_cell(struct cli_table *t, const struct json *quota, const char *key)
{
    AUTO_BUF struct buf text = BUF_INIT(128);
    const struct json *used = json_get(quota, "used");
    const bool limited = !cli_json_null(quota, key);
    const bool full = limited && cli_json_num(used, key) >= cli_json_num(quota, key);

    amount(&text, used, key);
    if (limited) {
        (void)buf_adds(&text, " of ");
        amount(&text, quota, key);
    }
    cli_table_cell(t, full ? CLI_YELLOW : CLI_PLAIN, buf_str(&text));
}

void cli_view_quotas(struct cli_view *v, const struct json *root)
{
    static const char *const heads[] = { "PREFIX", ">RUNS", ">QUEUED", ">MEMORY", ">DISK", NULL };
    static const char *const keys[] = { "runs", "queued", "memory_bytes", "disk_bytes" };
    struct cli_table t;

    if (cli_no_table(v, root, json_list(root, "quotas"), NULL, "prefix")) {
        return;
    }
    cli_table_init(&t, heads);
    for (const struct json *q = json_first(root, "quotas"); q != NULL; q = q->next) {
        cli_table_cell(&t, CLI_BOLD, json_slice(q, "prefix"));
        for (size_t i = 0; i < ARRAY_LEN(keys); i++) {
            limit_cell(&t, q, keys[i]);
        }
    }
    cli_table_finish(&t, v);
}
