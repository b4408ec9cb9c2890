/* Views of what was learned from runs: the list of profiles, and the profile of one job. */
#include "agent/cli/cli_internal.h"

/* The names of a class's nodes are listed up to this width; further nodes are counted. */
enum { NAMES_WIDTH = 20 };

void cli_view_profiles(struct cli_view *v, const struct json *root)
{
    static const char *const heads[] = { "JOB",     ">REVISION", ">RUNS",      ">MEAN CPU",
                                         ">MEMORY", ">LIMIT",    ">OOM KILLS", NULL };
    struct cli_table t;

    if (cli_no_table(v, root, json_list(root, "profiles"), NULL, "job")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (p, json_list(root, "profiles")) {
        cli_table_cell(&t, CLI_BOLD, json_slice(p, "job"));
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(p, "revision"));
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(p, "runs"));
        cli_table_text(&t, str_of(CLI_SECONDS(cli_json_measure(p, "cpu_seconds"))));
        cli_table_text(&t, str_of(CLI_BYTES_AT(p, "memory_p99_bytes")));
        cli_table_text(&t, str_of(CLI_BYTES_AT(p, "memory_limit_bytes")));
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(p, "oom_kills"));
    }
    cli_table_finish(&t, v);
}

/* Appends the nodes of a class that ran the job, "a, b and 7 more"; the caller escapes the text.
 * only_failed leaves out the nodes that are known to have no failures. */
static void add_node_names(struct buf *out, const struct json *class_, bool only_failed)
{
    size_t more = 0;

    JSON_EACH (node, json_list(class_, "nodes")) {
        const struct str name = json_slice(node, "node");
        if (only_failed && !cli_json_null(node, "failures") &&
            cli_json_num(node, "failures") <= 0) {
            continue;
        }
        if (more != 0 || (out->len != 0 && out->len + name.n > NAMES_WIDTH)) {
            more++;
        } else {
            (void)buf_addf(out, "%s%.*s", out->len != 0 ? ", " : "", STR_ARG(name));
        }
    }
    if (more != 0) {
        (void)buf_addf(out, " and %zu more", more);
    }
}

/* Prints the node classes on which the job has failed. */
static void failures(struct cli_view *v, const struct json *root)
{
    JSON_EACH (c, json_list(root, "classes")) {
        const double illegal = cli_json_num(c, "illegal_instructions");
        const double failed = cli_json_num(c, "failures");
        if (illegal == 0 && failed < 0.5) {
            continue;
        }
        AUTO_BUF struct buf name = BUF_INIT(512);
        add_node_names(&name, c, failed >= 0.5);
        cli_text_safef(v->out, "failed  on %s: %.0f of the recent attempts", buf_cstr(&name),
                       failed);
        if (illegal != 0) {
            (void)buf_addf(v->out, "; %.0f illegal instruction%s", illegal,
                           illegal == 1 ? "" : "s");
        }
        (void)buf_addc(v->out, '\n');
    }
}

static void slower_image(struct cli_view *v, const struct json *slower)
{
    const struct json *ratio = json_get(slower, "ratio");

    if (ratio == NULL) {
        return;
    }
    cli_text_safef(v->out, "slower  image %s", json_text(slower, "image"));
    (void)buf_addf(v->out, " takes %.2f times as long (%.2f to %.2f)\n        as image ",
                   cli_json_num(ratio, "value"), cli_json_num(ratio, "low"),
                   cli_json_num(ratio, "high"));
    cli_text_line(v->out, "%s at equal size, by %.0f and %.0f runs",
                  json_text(slower, "previous_image"), cli_json_num(slower, "runs"),
                  cli_json_num(slower, "previous_runs"));
}

/* Prints the title, whose counts are the sums of the table's. */
static void print_title(struct cli_view *v, const struct json *root)
{
    AUTO_BUF struct buf b = BUF_INIT(4096);
    double runs = 0;
    double earlier = 0;

    JSON_EACH (c, json_list(root, "classes")) {
        runs += cli_json_num(c, "revision_runs");
        earlier += cli_json_num(c, "earlier_runs");
    }
    cli_text_safef(&b, "%s, revision %.0f: %.0f run%s", json_text(root, "job"),
                   cli_json_num(root, "revision"), runs, runs == 1 ? "" : "s");
    if (earlier > 0) {
        (void)buf_addf(&b, " (+%.0f of earlier revisions)", earlier);
    }
    if (cli_json_num(root, "runs") > runs) {
        (void)buf_addf(&b, ", and %.0f without a measured time", cli_json_num(root, "runs") - runs);
    }
    if (json_given(root, "finding") != NULL) {
        (void)buf_addc(&b, '\n');
        cli_text_safe(&b, json_slice(root, "finding"));
    }
    (void)buf_addf(&b, "\nTIME is for its usual size of %s, on an idle node.",
                   CLI_BYTES_AT(root, "usual_size_bytes"));
    cli_text_paragraph(v->out, buf_cstr(&b), v->width);
    (void)buf_addc(v->out, '\n');
}

static void add_rank(struct cli_table *t, const struct json *rank)
{
    AUTO_BUF struct buf names = BUF_INIT(512);
    const double earlier = cli_json_num(rank, "earlier_runs");

    add_node_names(&names, rank, false);
    cli_table_cell(t, CLI_BOLD, buf_str(&names));
    cli_table_text(t, str_of(CLI_SECONDS(cli_json_measure(rank, "seconds"))));
    cli_table_text(t, json_slice(rank, "comparison"));
    if (earlier > 0) {
        cli_table_cellf(t, CLI_PLAIN, "%.0f (+%.0f)", cli_json_num(rank, "revision_runs"), earlier);
    } else {
        cli_table_cellf(t, CLI_PLAIN, "%.0f", cli_json_num(rank, "revision_runs"));
    }
    cli_table_cell(t, CLI_DIM, json_slice(rank, "brand"));
}

static void print_ranking(struct cli_view *v, const struct json *root)
{
    static const char *const heads[] = { "NODES",  ">TIME",      "AGAINST THE BEST",
                                         ">2RUNS", "1PROCESSOR", NULL };
    /* A node of the previous release ranks nothing. */
    const char *key = json_get(root, "ranking") != NULL ? "ranking" : "classes";
    struct cli_table t;

    cli_table_init(&t, heads);
    JSON_EACH (rank, json_list(root, key)) {
        add_rank(&t, rank);
    }
    cli_table_finish(&t, v);
}

static void add_bytes(struct buf *b, const char *name, const struct json *o, const char *key)
{
    (void)buf_addf(b, "%s%s", name, CLI_BYTES_AT(o, key));
}

/* Prints the job's resource use and the limits that follow from it: "asked 512 MiB, uses p99 190
 * MiB". */
static void limits(struct cli_view *v, const struct json *root)
{
    const struct json *m = json_get(root, "memory");
    const struct json *l = json_get(root, "limits");
    double asked = cli_json_num(root, "asked_memory_bytes");

    (void)buf_adds(v->out, "\nmemory  ");
    if (asked > 0) {
        add_bytes(v->out, "asked ", root, "asked_memory_bytes");
    } else {
        (void)buf_adds(v->out, "nothing asked");
    }
    add_bytes(v->out, ", uses p50 ", m, "p50_bytes");
    add_bytes(v->out, ", p95 ", m, "p95_bytes");
    add_bytes(v->out, ", p99 ", m, "p99_bytes");
    (void)buf_addf(v->out, "\n        %.0f out-of-memory kills\n", cli_json_num(m, "oom_kills"));
    add_bytes(v->out, "limit   ", l, "memory_bytes");
    cli_text_safef(v->out, " (%s, margin %.0f %%)", json_text(l, "basis"),
                   cli_json_num(l, "memory_margin") * 100);
    if (asked > 0) {
        add_bytes(v->out, "; learned ", l, "memory_learned_bytes");
        add_bytes(v->out, ", counted as ", l, "memory_reserved_bytes");
    } else {
        add_bytes(v->out, "; reserves ", l, "memory_reserved_bytes");
    }
    if (json_flag(l, "memory_follows_size")) {
        add_bytes(v->out, " at a size of ", root, "usual_size_bytes");
    }
    if (!cli_json_null(l, "disk_learned_bytes")) {
        add_bytes(v->out, "\ndisk    learned ", l, "disk_learned_bytes");
    }
    (void)buf_addf(v->out, "\ncpu     mean %s", CLI_SECONDS_AT(json_get(root, "cpu"), "seconds"));
    (void)buf_addf(v->out, " over all sizes and nodes\n        p95 of %.2f processors\n",
                   cli_json_num(json_get(root, "cpu"), "cores_p95"));
    const struct json *io = json_get(root, "io");
    add_bytes(v->out, "I/O     read ", io, "read_bytes");
    add_bytes(v->out, ", written ", io, "write_bytes");
    if (cli_json_num(io, "operations") >= 1) {
        (void)buf_addf(v->out, " in %.0f operations", cli_json_num(io, "operations"));
    }
    (void)buf_addc(v->out, '\n');
    const struct json *cache = json_get(root, "cache");
    if (cache != NULL && cache->type == JSON_OBJECT) {
        add_bytes(v->out, "cache   mean ", cache, "mean_bytes");
        add_bytes(v->out, ", most ", cache, "max_bytes");
        add_bytes(v->out, ", memory traffic ", cache, "bandwidth_bytes");
        (void)buf_adds(v->out, "\n        class ");
        cli_text_safe(v->out, json_slice(cache, "class"));
        add_bytes(v->out, ", ", cache, "bandwidth_per_cpu_second");
        (void)buf_addf(v->out, " per processor second, %.0f runs\n", cli_json_num(cache, "runs"));
    }
}

/* If the job groups its runs by a payload field or header (its "profile_key"), prints a table with
 * a row for each value of that field. */
static void keys(struct cli_view *v, const struct json *root)
{
    static const char *const heads[] = { "KEY", ">RUNS", ">MEAN CPU", ">MEMORY", ">LIMIT", NULL };
    struct cli_table t;

    if (json_list(root, "keys")->count == 0) {
        return;
    }
    (void)buf_addc(v->out, '\n');
    cli_table_init(&t, heads);
    JSON_EACH (k, json_list(root, "keys")) {
        cli_table_cell(&t, CLI_BOLD, json_slice(k, "key"));
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(k, "runs"));
        cli_table_text(&t, str_of(CLI_SECONDS(cli_json_measure(k, "cpu_seconds"))));
        cli_table_text(&t, str_of(CLI_BYTES_AT(k, "memory_p99_bytes")));
        cli_table_text(&t, str_of(CLI_BYTES_AT(k, "memory_limit_bytes")));
    }
    cli_table_finish(&t, v);
}

void cli_view_profile(struct cli_view *v, const struct json *root)
{
    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, root);
        return;
    }
    print_title(v, root);
    print_ranking(v, root);
    limits(v, root);
    failures(v, root);
    slower_image(v, json_get(root, "slower_image"));
    keys(v, root);
}
