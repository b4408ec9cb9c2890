/* Views of what was learned from runs: job profiles, and why a run was placed on its node. */
#include "agent/cli/cli_internal.h"
#include "common/insist.h"

static void seconds_cell(struct cli_table *t, const struct json *o, const char *key)
{
    AUTO_BUF struct buf b = BUF_INIT(64);

    if (cli_json_null(o, key)) {
        (void)buf_addc(&b, '-');
    } else {
        cli_text_seconds(&b, cli_json_num(o, key));
    }
    cli_table_cell(t, CLI_PLAIN, buf_str(&b));
}

static void bytes_cell(struct cli_table *t, const struct json *o, const char *key)
{
    AUTO_BUF struct buf b = BUF_INIT(64);

    cli_text_bytes(&b, cli_json_num(o, key));
    cli_table_cell(t, CLI_PLAIN, buf_str(&b));
}

static const struct json *list_of(const struct json *root, const char *key)
{
    static const struct json none = { .type = JSON_ARRAY };
    const struct json *list = json_get(root, key);

    return list != NULL && list->type == JSON_ARRAY ? list : &none;
}

static void render(struct cli_view *v, struct cli_table *t)
{
    (void)cli_table_render(t, v);
    cli_table_release(t);
}

void cli_view_profiles(struct cli_view *v, const struct json *root)
{
    static const char *const heads[] = { "JOB",     ">REVISION", ">RUNS",      ">CPU",
                                         ">MEMORY", ">LIMIT",    ">OOM KILLS", NULL };
    struct cli_table t;

    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, root);
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (p, list_of(root, "profiles")) {
        if (v->format != CLI_FORMAT_TABLE) {
            cli_text_safe(v->out, cli_json_str(p, "job"));
            (void)buf_addc(v->out, '\n');
            continue;
        }
        cli_table_cell(&t, CLI_BOLD, cli_json_str(p, "job"));
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(p, "revision"));
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(p, "runs"));
        seconds_cell(&t, p, "cpu_seconds");
        bytes_cell(&t, p, "memory_p99_bytes");
        bytes_cell(&t, p, "memory_limit_bytes");
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(p, "oom_kills"));
    }
    if (v->format == CLI_FORMAT_TABLE) {
        render(v, &t);
    } else {
        cli_table_release(&t);
    }
}

/* Adds a cell with the processor features of a node class, such as "aes sha avx2, 32 MiB cache, 2.4
 * GHz". */
static void features_cell(struct cli_table *t, const struct json *class_)
{
    AUTO_BUF struct buf b = BUF_INIT(256);
    const struct json *f = json_get(class_, "features");

    if (f != NULL && f->type == JSON_OBJECT) {
        JSON_EACH (item, f) {
            bool on = false;
            if (json_bool(item, &on) && on) {
                (void)buf_adds(&b, b.len > 0 ? " " : "");
                cli_text_safe(&b, item->key);
            }
        }
        if (cli_json_num(f, "llc_mib") > 0) {
            (void)buf_addf(&b, "%s%.0f MiB cache", b.len > 0 ? ", " : "",
                           cli_json_num(f, "llc_mib"));
        }
        if (cli_json_num(f, "ghz") > 0) {
            (void)buf_addf(&b, ", %.1f GHz", cli_json_num(f, "ghz"));
        }
    }
    cli_table_cell(t, CLI_PLAIN, b.len > 0 ? buf_str(&b) : STR("-"));
}

/* Appends the processor's name for a node class (the nodes that have the same processor); the
 * caller escapes it. The class id is added if two classes have the same name, and is used alone if
 * no node of the class is left to supply the name. */
static void class_name(struct buf *out, const struct json *root, const struct json *class_)
{
    const struct str brand = cli_json_str(class_, "brand");
    bool ambiguous = false;

    JSON_EACH (other, list_of(root, "classes")) {
        ambiguous = ambiguous || (other != class_ && str_eq(cli_json_str(other, "brand"), brand));
    }
    (void)buf_addstr(out, brand.n != 0 ? brand : cli_json_str(class_, "class"));
    if (brand.n != 0 && ambiguous) {
        (void)buf_addf(out, " (%.*s)", STR_ARG(cli_json_str(class_, "class")));
    }
}

/* Prints the node classes on which the job has failed. */
static void failures(struct cli_view *v, const struct json *root)
{
    JSON_EACH (c, list_of(root, "classes")) {
        const double illegal = cli_json_num(c, "illegal_instructions");
        const double failed = cli_json_num(c, "failures");
        if (illegal == 0 && failed < 0.5) {
            continue;
        }
        AUTO_BUF struct buf name = BUF_INIT(512);
        class_name(&name, root, c);
        (void)buf_adds(v->out, "failed  on ");
        cli_text_safe(v->out, buf_str(&name));
        (void)buf_addf(v->out, ": %.0f of the recent attempts", failed);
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
    (void)buf_adds(v->out, "slower  image ");
    cli_text_safe(v->out, cli_json_str(slower, "image"));
    (void)buf_addf(v->out, " takes %.2f times as long (%.2f to %.2f)\n        as image ",
                   cli_json_num(ratio, "value"), cli_json_num(ratio, "low"),
                   cli_json_num(ratio, "high"));
    cli_text_safe(v->out, cli_json_str(slower, "previous_image"));
    (void)buf_addf(v->out, " at equal size, by %.0f and %.0f runs\n", cli_json_num(slower, "runs"),
                   cli_json_num(slower, "previous_runs"));
}

static void classes(struct cli_view *v, const struct json *root)
{
    static const char *const heads[] = { "NODE CLASS", ">RUNS",   ">EXPECTED", ">2SPREAD",
                                         ">3CPU",      ">4NODES", "1HAS",      NULL };
    struct cli_table t;

    cli_table_init(&t, heads);
    JSON_EACH (c, list_of(root, "classes")) {
        AUTO_BUF struct buf name = BUF_INIT(512);
        class_name(&name, root, c);
        cli_table_cell(&t, CLI_PLAIN, buf_str(&name));
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(c, "runs"));
        seconds_cell(&t, c, "seconds");
        if (cli_json_null(c, "spread")) {
            cli_table_cell(&t, CLI_PLAIN, STR("-"));
        } else {
            cli_table_cellf(&t, CLI_PLAIN, "x %.2f", cli_json_num(c, "spread"));
        }
        seconds_cell(&t, c, "cpu_seconds");
        cli_table_cellf(&t, CLI_PLAIN, "%zu", list_of(c, "nodes")->count);
        features_cell(&t, c);
    }
    render(v, &t);
}

static void add_bytes(struct buf *b, const char *name, const struct json *o, const char *key)
{
    (void)buf_adds(b, name);
    cli_text_bytes(b, cli_json_num(o, key));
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
    (void)buf_adds(v->out, " (");
    cli_text_safe(v->out, cli_json_str(l, "basis"));
    (void)buf_addf(v->out, ", margin %.0f %% of %.0f runs)", cli_json_num(l, "memory_margin") * 100,
                   cli_json_num(l, "runs"));
    if (asked > 0) {
        add_bytes(v->out, "; learned ", l, "memory_learned_bytes");
        add_bytes(v->out, ", counted as ", l, "memory_reserved_bytes");
    } else {
        add_bytes(v->out, "; reserves ", l, "memory_reserved_bytes");
    }
    bool by_size = false;
    if (json_bool(json_get(l, "memory_follows_size"), &by_size) && by_size) {
        add_bytes(v->out, " at a size of ", root, "usual_size_bytes");
    }
    (void)buf_addf(v->out, "\ncpu     p95 of %.2f processors, weight %.0f\n",
                   cli_json_num(json_get(root, "cpu"), "cores_p95"), cli_json_num(l, "cpu_weight"));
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
        cli_text_safe(v->out, cli_json_str(cache, "class"));
        add_bytes(v->out, ", ", cache, "bandwidth_per_cpu_second");
        (void)buf_addf(v->out, " per processor second, %.0f runs\n", cli_json_num(cache, "runs"));
    }
}

/* If the job groups its runs by a payload field or header (its "profile_key"), prints a table with
 * a row for each value of that field. */
static void keys(struct cli_view *v, const struct json *root)
{
    static const char *const heads[] = { "KEY", ">RUNS", ">CPU", ">MEMORY", ">LIMIT", NULL };
    struct cli_table t;

    if (list_of(root, "keys")->count == 0) {
        return;
    }
    (void)buf_addc(v->out, '\n');
    cli_table_init(&t, heads);
    JSON_EACH (k, list_of(root, "keys")) {
        cli_table_cell(&t, CLI_BOLD, cli_json_str(k, "key"));
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(k, "runs"));
        seconds_cell(&t, k, "cpu_seconds");
        bytes_cell(&t, k, "memory_p99_bytes");
        bytes_cell(&t, k, "memory_limit_bytes");
    }
    render(v, &t);
}

void cli_view_profile(struct cli_view *v, const struct json *root)
{
    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, root);
        return;
    }
    (void)buf_adds(v->out, "job ");
    cli_text_safe(v->out, cli_json_str(root, "job"));
    (void)buf_addf(v->out,
                   ", revision %.0f: %.0f run%s, one run is within x %.2f of the expected\n\n",
                   cli_json_num(root, "revision"), cli_json_num(root, "runs"),
                   cli_json_num(root, "runs") == 1 ? "" : "s", cli_json_num(root, "noise"));
    classes(v, root);
    limits(v, root);
    failures(v, root);
    slower_image(v, json_get(root, "slower_image"));
    keys(v, root);
}

/* Appends whether the candidate node has an idle worker, or how long a run would wait for one. "~"
 * marks a time that the node has not measured itself. */
static void add_worker(struct buf *b, const struct json *worker)
{
    const double wait = cli_json_num(worker, "wait_seconds");
    const bool own = str_eqs(cli_json_str(worker, "source"), "node");

    if (worker == NULL) {
        return;
    }
    if (wait <= 0) {
        (void)buf_adds(b, ", worker idle");
        return;
    }
    const bool starts = !own || wait == cli_json_num(worker, "init_seconds");
    (void)buf_addf(b, ", worker %s in %s", starts ? "starts" : "ready", own ? "" : "~");
    cli_text_seconds(b, wait);
}

static void why_cell(struct cli_table *t, const struct json *c)
{
    AUTO_BUF struct buf b = BUF_INIT(512);
    struct str verdict = cli_json_str(c, "verdict");

    cli_text_safe(&b, verdict);
    if (cli_json_str(c, "requirement").n > 0) {
        (void)buf_adds(&b, " ");
        cli_text_safe(&b, cli_json_str(c, "requirement"));
    }
    if (cli_json_str(c, "needs").n > 0) {
        (void)buf_adds(&b, " (needs ");
        cli_text_safe(&b, cli_json_str(c, "needs"));
        (void)buf_adds(&b, ", has ");
        cli_text_safe(&b, cli_json_str(c, "has"));
        (void)buf_addc(&b, ')');
    }
    if (cli_json_str(c, "detail").n > 0) {
        (void)buf_adds(&b, ": ");
        cli_text_safe(&b, cli_json_str(c, "detail"));
    }
    bool warm = false;
    if (json_bool(json_get(c, "caches_warm"), &warm)) {
        (void)buf_adds(&b, warm ? ", caches warm" : ", caches cold");
    }
    if (cli_json_num(c, "data_seconds") > 0) {
        (void)buf_adds(&b, ", data costs ");
        cli_text_seconds(&b, cli_json_num(c, "data_seconds"));
    }
    add_worker(&b, json_get(c, "worker"));
    if (!cli_json_null(c, "illegal_instruction_there")) {
        (void)buf_adds(&b, ", illegal instruction there");
    } else if (!cli_json_null(c, "fails_there")) {
        (void)buf_adds(&b, ", fails there");
    }
    if (cli_json_num(c, "crowding") > 1) {
        (void)buf_addf(&b, ", crowded x %.1f", cli_json_num(c, "crowding"));
    }
    if (!cli_json_null(c, "trial")) {
        (void)buf_adds(&b, ", due for a trial");
    }
    cli_table_cell(t, str_eqs(verdict, "fit") ? CLI_PLAIN : CLI_DIM, buf_str(&b));
}

/* Prints the image's own requirements and its size. */
static void image_line(struct cli_view *v, const struct json *root)
{
    struct str needs = cli_json_str(root, "image_needs");
    const struct json *without = json_get(root, "image_without");
    double bytes = cli_json_num(root, "image_bytes");
    struct str name;
    const char *between = "";

    if (needs.n == 0 && without == NULL && bytes <= 0) {
        return;
    }
    (void)buf_adds(v->out, "\nimage   ");
    if (needs.n > 0) {
        (void)buf_adds(v->out, "needs ");
        cli_text_safe(v->out, needs);
        between = ", ";
    }
    if (without != NULL && without->type == JSON_ARRAY) {
        (void)buf_addf(v->out, "%shas no code for ", between);
        between = "";
        JSON_EACH (i, without) {
            if (json_str(i, &name)) {
                (void)buf_adds(v->out, between);
                cli_text_safe(v->out, name);
                between = ", ";
            }
        }
        between = ", ";
    }
    if (bytes > 0) {
        (void)buf_adds(v->out, between);
        cli_text_bytes(v->out, bytes);
    }
}

/* Adds a cell with the time that the candidate node needs for a cold start, when it does not have
 * the image ready. "~" marks a guess: no cold start was measured there yet. */
static void cold_cell(struct cli_table *t, const struct json *candidate)
{
    AUTO_BUF struct buf b = BUF_INIT(64);

    if (cli_json_null(candidate, "cold_seconds")) {
        (void)buf_addc(&b, '-');
    } else {
        double seconds = cli_json_num(candidate, "cold_seconds");
        bool guess = seconds > 0 && cli_json_num(candidate, "cold_starts") <= 0;
        (void)buf_adds(&b, guess ? "~" : "");
        cli_text_seconds(&b, seconds);
    }
    cli_table_cell(t, CLI_PLAIN, buf_str(&b));
}

/* Appends how long the run is expected to take on the candidate node, like ": 200 ms; no wait", if
 * that has been learned from runs of the job. */
static void expected(struct buf *b, const struct json *candidate)
{
    double wait = cli_json_num(candidate, "wait_seconds") +
                  cli_json_num(json_get(candidate, "worker"), "wait_seconds");

    if (cli_json_num(json_get(candidate, "learned"), "runs") < 1) {
        return;
    }
    (void)buf_adds(b, ": ");
    cli_text_seconds(b, cli_json_num(candidate, "score"));
    if (wait <= 0) {
        (void)buf_adds(b, "; no wait");
    } else {
        (void)buf_adds(b, ", of which ");
        cli_text_seconds(b, wait);
        (void)buf_adds(b, " are its wait");
    }
}

/* Prints in one sentence why the run was placed on its node, for users who do not know the terms in
 * the table of candidate nodes. */
static void reason(struct cli_view *v, const struct json *root)
{
    static const struct {
        const char *basis, *text;
        bool times;
    } reasons[] = {
        { "local", " is the node that was asked, and no other is expected to end it sooner", true },
        { "wait", " is expected to start it first; how long it takes is not known yet", false },
        { "require", " is the only node that can take it", false },
        { "prefer", " has what the job prefers", false },
        { "learned", " is expected to end it first", true },
        { "explore", " is tried: too little is known of the job there", false },
        { "least_loaded", " has the least to do", false },
        { "power_of_two", " has less to do than another node that was drawn", false },
        { "random", " was drawn by lot", false },
        { "hold", " is busy, and still expected to end it first: the run waits for it", false },
        { "forgotten", " took it, too long ago to know why", false },
    };
    struct str basis = cli_json_str(root, "basis");
    struct str node = cli_json_str(root, str_eqs(basis, "hold") ? "waits_for" : "node");
    bool possible = true;

    struct str detail = cli_json_str(root, "detail");

    if (node.n == 0 && detail.n != 0) {
        (void)buf_adds(v->out, "the run ");
        cli_text_safe(v->out, detail);
        (void)buf_adds(v->out, "\n\n");
        return;
    }
    if (node.n == 0) {
        bool decided = json_bool(json_get(root, "possible"), &possible);
        (void)buf_adds(v->out, !decided   ? "it is not placed yet\n\n"
                               : possible ? "no node has room for it now\n\n"
                                          : "no node can take it: VERDICT says why\n\n");
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(reasons); i++) {
        if (!str_eqs(basis, reasons[i].basis)) {
            continue;
        }
        cli_text_safe(v->out, node);
        (void)buf_adds(v->out, reasons[i].text);
        JSON_EACH (c, list_of(root, "candidates")) {
            if (reasons[i].times && str_eq(cli_json_str(c, "node"), node)) {
                expected(v->out, c);
            }
        }
        (void)buf_adds(v->out, "\n\n");
    }
}

void cli_view_explain(struct cli_view *v, const struct json *root)
{
    static const char *const heads[] = { "",         "NODE",  "VERDICT",    ">SCORE",   ">WAIT",
                                         ">COLD",    ">TIME", ">4EXPECTED", ">2SPREAD", ">3RUNS",
                                         ">5HEALTH", ">1AGE", NULL };
    struct cli_table t;
    struct str node = cli_json_str(root, "node");

    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, root);
        return;
    }
    reason(v, root);
    (void)buf_adds(v->out, "node    ");
    cli_text_safe(v->out, node.n > 0 ? node : STR("none"));
    (void)buf_adds(v->out, "\nbasis   ");
    cli_text_safe(v->out, cli_json_str(root, "basis"));
    (void)buf_adds(v->out, "\npolicy  ");
    cli_text_safe(v->out, cli_json_str(root, "policy"));
    if (cli_json_str(root, "profile_key").n > 0) {
        (void)buf_adds(v->out, "\nprofile ");
        cli_text_safe(v->out, cli_json_str(root, "profile_key"));
    }
    image_line(v, root);
    (void)buf_adds(v->out, "\n\n");
    cli_table_init(&t, heads);
    JSON_EACH (c, list_of(root, "candidates")) {
        const struct json *l = json_get(c, "learned");
        bool known = l != NULL && l->type == JSON_OBJECT;
        bool chosen = node.n > 0 && str_eq(cli_json_str(c, "node"), node);
        cli_table_cell(&t, CLI_GREEN, chosen ? STR("*") : STR(""));
        cli_table_cell(&t, chosen ? CLI_BOLD : CLI_PLAIN, cli_json_str(c, "node"));
        why_cell(&t, c);
        seconds_cell(&t, c, "score");
        seconds_cell(&t, c, "wait_seconds");
        cold_cell(&t, c);
        seconds_cell(&t, c, "run_seconds");
        seconds_cell(&t, known ? l : c, known ? "seconds" : "none");
        cli_table_cellf(&t, CLI_PLAIN, known ? "x %.2f" : "-",
                        known ? cli_json_num(l, "spread") : 0);
        cli_table_cellf(&t, CLI_PLAIN, known ? "%.0f" : "-",
                        known ? cli_json_num(l, "class_runs") : 0);
        cli_table_cellf(&t, CLI_PLAIN, known ? "x %.2f" : "-",
                        known ? cli_json_num(l, "health") : 0);
        seconds_cell(&t, c, "age_seconds");
    }
    render(v, &t);
}
