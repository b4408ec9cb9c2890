/* Lines of `agent top`: what a running run uses now, from its last two samples. */
#include "agent/cli/cli_internal.h"
#include "common/insist.h"

const char *const cli_top_heads[] = { "RUN",      "JOB",    "5NODE",     ">CPU",
                                      ">MEMORY",  ">3READ", ">4WRITE",   ">1CACHE",
                                      ">2MEM BW", ">TIME",  "6PROGRESS", NULL };

static double seconds_between(const struct json *before, const struct json *last)
{
    return cli_json_num(last, "t") - cli_json_num(before, "t");
}

/* Returns a counter's growth per second between two samples, or since the run's start if before is
 * NULL. */
static double rate(const struct json *before, const struct json *last, const char *key)
{
    double time = seconds_between(before, last);
    double grown = cli_json_num(last, key) - cli_json_num(before, key);

    return time > 0 && grown > 0 ? grown / time : 0;
}

static void bytes_cell(struct cli_table *t, const struct json *last, const char *key, double bytes,
                       const char *per)
{
    if (last == NULL || cli_json_null(last, key)) {
        /* not measured yet, or that node cannot measure it */
        cli_table_cell(t, CLI_PLAIN, STR("-"));
        return;
    }
    cli_table_cellf(t, CLI_PLAIN, "%s%s", CLI_BYTES(bytes), per);
}

void cli_view_top_row(struct cli_table *t, const struct json *run, const struct json *samples)
{
    static const char *const flows[] = { "io_read_bytes", "io_write_bytes" };
    static const char bandwidth[] = "memory_bandwidth_bytes";
    const struct json *list = json_list(samples, "samples");
    const struct json *last = NULL;
    const struct json *before = NULL;
    struct str job = json_slice(run, "job");

    JSON_EACH (s, list) {
        before = last;
        last = s;
    }
    cli_table_cell(t, CLI_BOLD, json_slice(run, "id"));
    cli_table_cell(t, CLI_PLAIN, job.n > 0 ? job : json_slice(run, "image"));
    cli_table_cell(t, CLI_PLAIN, json_slice(run, "node"));
    if (last == NULL || cli_json_null(last, "cpu_seconds")) {
        cli_table_cell(t, CLI_PLAIN, STR("-"));
    } else {
        cli_table_cellf(t, CLI_PLAIN, "%.0f %%", 100 * rate(before, last, "cpu_seconds"));
    }
    bytes_cell(t, last, "memory_bytes", cli_json_num(last, "memory_bytes"), "");
    for (size_t i = 0; i < ARRAY_LEN(flows); i++) {
        bytes_cell(t, last, flows[i], rate(before, last, flows[i]), "/s");
    }
    bytes_cell(t, last, "cache_bytes", cli_json_num(last, "cache_bytes"), "");
    bytes_cell(t, last, bandwidth, rate(before, last, bandwidth), "/s");
    cli_table_cellf(t, CLI_PLAIN, "%.1f s", cli_json_num(last, "t"));
    AUTO_BUF struct buf progress = BUF_INIT(1024);
    (void)cli_run_progress(&progress, run);
    cli_table_cell(t, CLI_PLAIN, buf_str(&progress));
}
