/* Views of one run, one worker, one job, one node: a name and a value per line. */
#include <string.h>

#include "agent/cli/cli_internal.h"
#include "agent/jobs/job_fields.h"
#include "common/insist.h"

enum { NAME_WIDTH = 16, LIST_WIDTH = 92 };

static void row(struct cli_view *v, const char *name, struct str text)
{
    (void)buf_addf(v->out, "%s%-*s%s", cli_colour_on(CLI_DIM, v->colour), NAME_WIDTH, name,
                   cli_colour_off(v->colour));
    cli_text_safe(v->out, text);
    (void)buf_addc(v->out, '\n');
}

static void row_if(struct cli_view *v, const char *name, struct str text)
{
    if (text.n > 0) {
        row(v, name, text);
    }
}

__attribute__((format(printf, 3, 4))) static void rowf(struct cli_view *v, const char *name,
                                                       const char *fmt, ...)
{
    AUTO_BUF struct buf text = BUF_INIT(CLI_TABLE_MAX);
    va_list ap;

    va_start(ap, fmt);
    (void)buf_vaddf(&text, fmt, ap);
    va_end(ap);
    row(v, name, buf_str(&text));
}

/* Prints a record in any output format but the table, like cli_no_table(). */
static bool print_unless_table(struct cli_view *v, const struct json *record, const char *kind,
                               const char *key)
{
    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, record);
    } else if (v->format != CLI_FORMAT_TABLE) {
        cli_text_line(v->out, "%s%s", v->format == CLI_FORMAT_NAME ? kind : "",
                      json_text(record, key));
    }
    return v->format != CLI_FORMAT_TABLE;
}

void cli_view_lines(struct cli_view *v, const char *name, struct str text)
{
    text = str_trim(text);
    for (struct str line; text.n > 0 && str_split(&text, '\n', &line); name = "") {
        row(v, name, line);
    }
}

/* Appends a line of a log without its colours. A tab becomes a blank. */
static void add_plain_line(struct buf *out, struct str line)
{
    for (size_t i = 0; i < line.n; i++) {
        if (str_starts(str_slice(line, i, line.n), "\033[")) {
            size_t end = i + 2;
            while (end < line.n && line.p[end] >= '0' && line.p[end] <= ';') {
                end++;
            }
            if (end < line.n && line.p[end] == 'm') {
                i = end;
                continue;
            }
        }
        (void)buf_addc(out, line.p[i] == '\t' ? ' ' : line.p[i]);
    }
}

void cli_view_log_end(struct cli_view *v, const char *name, struct str text)
{
    enum { SHOWN_BYTES = 300 };

    for (struct str line; str_split(&text, '\n', &line); name = "") {
        AUTO_BUF struct buf plain = BUF_INIT(line.n + sizeof "...");
        add_plain_line(&plain, line);
        cli_cut_middle(&plain, SHOWN_BYTES);
        row(v, name, buf_str(&plain));
    }
}

void cli_cut_middle(struct buf *text, size_t most)
{
    const struct str all = buf_str(text);

    if (all.n <= most + strlen("...")) {
        return;
    }
    size_t head = most / 2;
    size_t tail = all.n - most / 2;
    /* A character of UTF-8 has up to three continuation bytes, and stays whole. */
    for (int i = 0; i < 3; i++) {
        head -= (all.p[head] & 0xc0) == 0x80;
        tail += (all.p[tail] & 0xc0) == 0x80;
    }
    AUTO_BUF struct buf cut = BUF_INIT(all.n + 1);
    (void)buf_addstr(&cut, str_slice(all, 0, head));
    (void)buf_adds(&cut, "...");
    (void)buf_addstr(&cut, str_slice(all, tail, all.n));
    buf_reset(text);
    (void)buf_addstr(text, buf_str(&cut));
}

/* Prints any JSON value on one line. */
static void row_json(struct cli_view *v, const char *name, const struct json *value)
{
    if (value == NULL || value->type == JSON_NULL) {
        return;
    }
    AUTO_BUF struct buf b = BUF_INIT(1024 * 1024);
    struct str s = { NULL, 0 };
    if (json_str(value, &s)) {
        (void)buf_addstr(&b, s);
    } else {
        json_format(&b, value);
    }
    row(v, name, buf_str(&b));
}

/* Prints a time with its age: "2026-11-23T08:36:23.1Z (4m ago)". */
static void row_time(struct cli_view *v, const char *name, const struct json *o, const char *key)
{
    const int64_t us = cli_json_time(o, key);
    if (us != 0) {
        rowf(v, name, "%s  (%s ago)", json_text(o, key), CLI_AGE(v->now_us, us));
    }
}

/* Appends an array's elements, or an object's members as key=value, separated by `between`. */
static void words(struct buf *out, const struct json *list, const char *between)
{
    if (list == NULL || (list->type != JSON_ARRAY && list->type != JSON_OBJECT)) {
        return;
    }
    bool first = true;
    JSON_EACH (item, list) {
        struct str s = { NULL, 0 };
        double d = 0;
        (void)buf_adds(out, first ? "" : between);
        first = false;
        if (list->type == JSON_OBJECT) {
            (void)buf_addf(out, "%.*s=", STR_ARG(item->key));
        }
        if (json_str(item, &s)) {
            (void)buf_addstr(out, s);
        } else if (json_real(item, &d)) {
            (void)buf_addf(out, "%g", d);
        } else {
            json_format(out, item);
        }
    }
}

static void row_words(struct cli_view *v, const char *name, const struct json *list,
                      const char *between)
{
    AUTO_BUF struct buf b = BUF_INIT(1024 * 1024);
    words(&b, list, between);
    row_if(v, name, buf_str(&b));
}

/* Prints a command, quoted as for a shell. */
static void row_command(struct cli_view *v, const char *name, const struct json *list)
{
    AUTO_BUF struct buf b = BUF_INIT(1024 * 1024);
    if (list == NULL || list->type != JSON_ARRAY) {
        return;
    }
    JSON_EACH (item, list) {
        struct str s = { NULL, 0 };
        (void)json_str(item, &s);
        (void)buf_adds(&b, b.len > 0 ? " " : "");
        cli_text_shell(&b, s);
    }
    row_if(v, name, buf_str(&b));
}

/* Appends `word` and the duration in the member `key`. Returns false if the member is missing. */
static bool add_time(const struct json *run, const char *word, const char *key, struct buf *b)
{
    if (cli_json_null(run, key)) {
        return false;
    }
    (void)buf_addf(b, "%s%s %s", b->len > 0 ? ", " : "", word, CLI_SECONDS_AT(run, key));
    return true;
}

static void add_times(const struct json *run, struct buf *b)
{
    struct str kind = json_slice(run, "start_kind");

    (void)add_time(run, "queued", "queue_seconds", b);
    if (add_time(run, "set up", "start_seconds", b) && kind.n > 0) {
        cli_text_safef(b, " (%.*s)", STR_ARG(kind));
    }
    (void)add_time(run, "ran", "run_seconds", b);
}

/* Appends what caused the run: the trigger, and the message's topic or the parent run. */
static void add_cause(struct buf *b, const struct json *cause)
{
    static const char *const members[] = { "trigger", "topic", "run", "state" };

    for (size_t i = 0; i < ARRAY_LEN(members); i++) {
        struct str s = json_slice(cause, members[i]);
        if (s.n != 0) {
            (void)buf_adds(b, i == 2 ? ", caused by run " : " ");
            cli_text_safe(b, s);
        }
    }
}

static void run_data(struct cli_view *v, const struct json *run)
{
    AUTO_BUF struct buf b = BUF_INIT(1024);
    (void)buf_addf(&b, "payload %s", CLI_BYTES_AT(run, "payload_bytes"));
    if (json_get(run, "size") != NULL) {
        (void)buf_addf(&b, " for an input of %s", CLI_BYTES_AT(run, "size"));
    }
    (void)buf_addf(&b, ", output %s", CLI_BYTES_AT(run, "output_bytes"));
    if (json_flag(run, "output_truncated")) {
        (void)buf_adds(&b, " (truncated)");
    }
    (void)buf_addf(&b, ", log %s", CLI_BYTES_AT(run, "log_bytes"));
    row(v, "data", buf_str(&b));
}

static bool is_on_disk(const struct json *run)
{
    return str_eqs(json_slice(json_get(run, "limits"), "disk_on"), "disk");
}

static void run_disk(struct cli_view *v, const struct json *run)
{
    const struct json *used = json_get(run, "resources");
    const double files = cli_json_num(used, "disk_peak_files");
    if (cli_json_num(used, "disk_peak_bytes") <= 0 && files <= 0) {
        return;
    }
    rowf(v, "disk", "peak %s of %s, %s file%s, %s", CLI_BYTES_AT(used, "disk_peak_bytes"),
         CLI_BYTES_AT(json_get(run, "limits"), "disk_bytes"), CLI_COUNT(files),
         files == 1 ? "" : "s", is_on_disk(run) ? "on disk" : "in memory");
}

/* Prints the run's result files, and the caches and devices that it was given. */
static void run_attachments(struct cli_view *v, const struct json *run)
{
    const struct str caches = json_slice(run, "caches");
    const double count = cli_json_num(run, "files_count");
    if (count > 0) {
        rowf(v, "results", "%s %s, %s as a tar file ('agent files' has them)", CLI_COUNT(count),
             count == 1 ? "entry" : "entries", CLI_BYTES_AT(run, "files_bytes"));
    }
    row_if(v, "caches",
           str_eqs(caches, "found")     ? STR("found from an earlier run")
           : str_eqs(caches, "made")    ? STR("made new, empty")
           : str_eqs(caches, "missing") ? STR("missing: the node had no room for one")
                                        : caches);
    row_words(v, "devices", json_get(run, "devices"), ", ");
}

static void run_due(struct cli_view *v, const struct json *run)
{
    const int64_t due_us = cli_run_due_us(run, v->now_us);
    if (due_us != 0) {
        rowf(v, "waits until", "%s  (in %s)", json_text(run, "retry_at"),
             CLI_AGE(due_us, v->now_us));
    }
}

static void run_limits(struct cli_view *v, const struct json *limits)
{
    if (limits == NULL || limits->type != JSON_OBJECT) {
        return;
    }
    AUTO_BUF struct buf b = BUF_INIT(1024);
    (void)buf_addf(&b, "memory %s", CLI_BYTES_AT(limits, "memory_bytes"));
    double cpus = cli_json_num(limits, "cpus");
    if (cpus > 0) {
        (void)buf_addf(&b, ", %g CPUs", cpus);
    } else {
        (void)buf_adds(&b, ", all CPUs");
    }
    (void)buf_addf(&b, ", %.0f processes, disk %s", cli_json_num(limits, "pids"),
                   CLI_BYTES_AT(limits, "disk_bytes"));
    if (cli_json_num(limits, "shm_bytes") > 0) {
        (void)buf_addf(&b, ", /dev/shm %s", CLI_BYTES_AT(limits, "shm_bytes"));
    }
    /* A batch's record has the timeout 0, because only the batch's runs have a time limit. */
    if (cli_json_num(limits, "timeout_seconds") > 0) {
        (void)add_time(limits, "time", "timeout_seconds", &b);
    }
    (void)buf_addf(&b, ", network %s", json_text(limits, "network"));
    row(v, "limits", buf_str(&b));
}

static void run_network(struct cli_view *v, const struct json *r)
{
    const double received = cli_json_num(r, "network_rx_packets");
    const double sent = cli_json_num(r, "network_tx_packets");
    if (received > 0 || sent > 0) {
        rowf(v, "network", "received %s in %.0f packets, sent %s in %.0f",
             CLI_BYTES_AT(r, "network_rx_bytes"), received, CLI_BYTES_AT(r, "network_tx_bytes"),
             sent);
    }
}

/* Prints the run's CPU cache use, its memory bandwidth, and the class of service (its share of that
 * cache) that it ran in. */
static void run_cache(struct cli_view *v, const struct json *r)
{
    AUTO_BUF struct buf b = BUF_INIT(1024);
    struct str class = json_slice(r, "cache_class");
    if (class.n == 0) {
        return;
    }
    if (!cli_json_null(r, "cache_max_bytes")) {
        (void)buf_addf(&b, "mean %s, most %s, ", CLI_BYTES_AT(r, "cache_mean_bytes"),
                       CLI_BYTES_AT(r, "cache_max_bytes"));
    }
    if (!cli_json_null(r, "memory_bandwidth_bytes")) {
        (void)buf_addf(&b, "to and from memory %s, ", CLI_BYTES_AT(r, "memory_bandwidth_bytes"));
    }
    cli_text_safef(&b, "class %.*s", STR_ARG(class));
    row(v, "cache", buf_str(&b));
}

/* Prints the run's event counters that are above 0, such as page faults. */
static void run_counts(struct cli_view *v, const struct json *r)
{
    static const struct {
        const char *member, *what;
    } counts[] = {
        { "page_faults", "page faults" },           { "page_faults_major", "of them from disk" },
        { "context_switches", "context switches" }, { "cycles", "cycles" },
        { "instructions", "instructions" },         { "cache_misses", "cache misses" },
    };
    AUTO_BUF struct buf b = BUF_INIT(1024);
    for (size_t i = 0; i < ARRAY_LEN(counts); i++) {
        double n = cli_json_num(r, counts[i].member);
        if (n > 0) {
            (void)buf_addf(&b, "%s%.0f %s", b.len > 0 ? ", " : "", n, counts[i].what);
        }
    }
    row_if(v, "counted", buf_str(&b));
}

/* Prints the limits that the run reached. */
static void run_hits(struct cli_view *v, const struct json *list)
{
    static const struct {
        const char *name;
        const char *text;
    } words[] = {
        { "pids", "processes and threads" },
        { "disk", "disk" },
        { "files", "files" },
        { "shm", "/dev/shm" },
    };
    AUTO_BUF struct buf b = BUF_INIT(1024);
    struct str name;

    JSON_EACH (item, list) {
        if (!json_str(item, &name)) {
            continue;
        }
        for (size_t i = 0; i < ARRAY_LEN(words); i++) {
            name = str_eqs(name, words[i].name) ? str_of(words[i].text) : name;
        }
        cli_text_safef(&b, "%s%.*s", b.len != 0 ? ", " : "", STR_ARG(name));
    }
    row_if(v, "limits hit", buf_str(&b));
}

static void run_refused(struct cli_view *v, const struct json *refused)
{
    if (refused != NULL) {
        const double count = cli_json_num(refused, "count");
        rowf(v, "refused", "%.0f connection%s, first to %s (%s)", count, count == 1 ? "" : "s",
             json_text(refused, "first"), json_text(refused, "reason"));
    }
}

/* Appends "read 6 GiB in 5120 operations". The operations are left out if none were counted. */
static void add_io(struct buf *b, const char *what, double bytes, double operations)
{
    (void)buf_addf(b, "%s%s", what, CLI_BYTES(bytes));
    if (operations > 0) {
        (void)buf_addf(b, " in %.0f operation%s", operations, operations > 1 ? "s" : "");
    }
}

static void run_io(struct cli_view *v, const struct json *r)
{
    AUTO_BUF struct buf b = BUF_INIT(1024);
    if (cli_json_null(r, "io_read_bytes")) {
        return;
    }
    add_io(&b, "read ", cli_json_num(r, "io_read_bytes"), cli_json_num(r, "io_read_ops"));
    add_io(&b, ", written ", cli_json_num(r, "io_write_bytes"), cli_json_num(r, "io_write_ops"));
    row(v, "block I/O", buf_str(&b));
}

/* Prints the time that the run lost to other runs, if that is a hundredth or more. */
static void run_delay(struct cli_view *v, const struct json *run, const struct json *resources)
{
    const double delayed_us = cli_json_num(resources, "delayed_us");
    const int64_t elapsed_us = cli_json_time(run, "ended_at") - cli_json_time(run, "started_at");

    if (elapsed_us <= 0 || delayed_us < 1000 || delayed_us * 100 < (double)elapsed_us) {
        return;
    }
    const bool is_disk = cli_json_num(resources, "disk_delayed_us") > delayed_us / 2;
    rowf(v, "slowed by", "about %s waiting for a %s, %.0f%% of its time",
         CLI_SECONDS(delayed_us / 1e6), is_disk ? "disk" : "processor",
         delayed_us < (double)elapsed_us ? delayed_us * 100 / (double)elapsed_us : 100);
}

static void run_resources(struct cli_view *v, const struct json *run)
{
    const struct json *r = json_get(run, "resources");
    if (r == NULL || r->type != JSON_OBJECT) {
        return;
    }
    AUTO_BUF struct buf b = BUF_INIT(1024);
    (void)buf_adds(&b, CLI_SECONDS_AT(r, "cpu_seconds"));
    /* Show the split into user and system time only if it was measured. Records of release 0.3.0
     * have 0 for what was not. */
    if (cli_json_num(r, "cpu_user_seconds") + cli_json_num(r, "cpu_system_seconds") > 0) {
        (void)buf_addf(&b, " (user %s, system %s)", CLI_SECONDS_AT(r, "cpu_user_seconds"),
                       CLI_SECONDS_AT(r, "cpu_system_seconds"));
    }
    if (cli_json_num(r, "cpu_throttled_seconds") > 0) {
        (void)buf_addf(&b, ", throttled %s", CLI_SECONDS_AT(r, "cpu_throttled_seconds"));
    }
    run_hits(v, json_list(r, "limits_hit"));
    run_refused(v, json_get(r, "refused"));
    row(v, "cpu", buf_str(&b));
    run_delay(v, run, r);

    buf_reset(&b);
    (void)buf_addf(&b, "peak %s", CLI_BYTES(cli_json_measure(r, "memory_peak_bytes")));
    struct str source = json_slice(r, "memory_peak_source");
    if (source.n > 0 && !cli_json_null(r, "memory_peak_bytes")) {
        (void)buf_addf(&b, " (%.*s)", STR_ARG(source));
    }
    const double samples = cli_json_num(r, "samples");
    if (samples > 0 && !cli_json_null(r, "memory_mean_bytes")) {
        (void)buf_addf(&b, ", mean %s of %.0f sample%s", CLI_BYTES_AT(r, "memory_mean_bytes"),
                       samples, samples > 1 ? "s" : "");
    }
    if (cli_json_num(r, "oom_kills") > 0) {
        (void)buf_addf(&b, ", %.0f out-of-memory kills", cli_json_num(r, "oom_kills"));
    }
    (void)buf_adds(&b, is_on_disk(run) ? "; the peak includes the page cache of its disk" : "");
    row(v, "memory", buf_str(&b));
    run_disk(v, run);
    run_io(v, r);
    run_network(v, r);
    run_cache(v, r);
    run_counts(v, r);
}

static void run_state(struct cli_view *v, const struct json *run)
{
    AUTO_BUF struct buf b = BUF_INIT(4096);
    struct str state = json_slice(run, "state");
    struct str reason = json_slice(run, "reason");
    cli_text_safe(&b, state);
    if (reason.n > 0) {
        cli_text_safef(&b, " (%.*s", STR_ARG(reason));
        if (!cli_json_null(run, "exit_code")) {
            (void)buf_addf(&b, ", exit code %.0f", cli_json_num(run, "exit_code"));
        }
        if (!cli_json_null(run, "signal")) {
            (void)buf_addf(&b, ", signal %.0f", cli_json_num(run, "signal"));
        }
        (void)buf_addc(&b, ')');
    }
    (void)buf_addf(v->out, "%s%-*s%s%s%s%s\n", cli_colour_on(CLI_DIM, v->colour), NAME_WIDTH,
                   "state", cli_colour_off(v->colour),
                   cli_colour_on(cli_state_colour(state), v->colour), buf_cstr(&b),
                   cli_colour_off(v->colour));
}

/* Prints a table of the run's attempts, if there were several. */
static void run_attempts(struct cli_view *v, const struct json *attempts)
{
    static const char *const heads[] = { ">ATTEMPT", "STATE",   "REASON",  "NODE", ">TIME",
                                         ">CPU",     ">MEMORY", "1DETAIL", NULL };
    struct cli_table t;

    if (attempts == NULL || attempts->count < 2) {
        return;
    }
    (void)buf_addc(v->out, '\n');
    cli_table_init(&t, heads);
    JSON_EACH (a, attempts) {
        struct str state = json_slice(a, "state");
        int64_t started = cli_json_time(a, "started_at");
        int64_t ended = cli_json_time(a, "ended_at");
        cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(a, "attempt"));
        cli_table_cell(&t, cli_state_colour(state), state);
        if (str_eqs(json_slice(a, "reason"), "exit")) {
            cli_table_cellf(&t, CLI_PLAIN, "exit %.0f", cli_json_num(a, "exit_code"));
        } else {
            cli_table_cell(&t, CLI_PLAIN, json_slice(a, "reason"));
        }
        cli_table_cell(&t, CLI_PLAIN, json_slice(a, "node"));
        const char *time =
            started != 0 && ended != 0 ? CLI_SECONDS((double)(ended - started) / 1e6) : "";
        const char *cpu = cli_json_null(a, "cpu_seconds") ? "" : CLI_SECONDS_AT(a, "cpu_seconds");
        const char *memory =
            cli_json_null(a, "memory_peak_bytes") ? "" : CLI_BYTES_AT(a, "memory_peak_bytes");
        cli_table_cell(&t, CLI_PLAIN, str_of(time));
        cli_table_cell(&t, CLI_PLAIN, str_of(cpu));
        cli_table_cell(&t, CLI_PLAIN, str_of(memory));
        cli_table_cell(&t, CLI_PLAIN, json_slice(a, "detail"));
    }
    cli_table_finish(&t, v);
}

void cli_view_run(struct cli_view *v, const struct json *run)
{
    if (print_unless_table(v, run, "run/", "id")) {
        return;
    }
    AUTO_BUF struct buf b = BUF_INIT(4096);
    row(v, "run", json_slice(run, "id"));
    if (!cli_json_null(run, "job")) {
        rowf(v, "job", "%s (revision %.0f)", json_text(run, "job"), cli_json_num(run, "revision"));
    }
    run_state(v, run);
    row_if(v, "waits for", json_slice(run, "waits_for"));
    row_if(v, "detail", json_slice(run, "detail"));
    (void)cli_run_progress(&b, run);
    row_if(v, "progress", buf_str(&b));
    if (json_count(run, "callbacks_given_up") != 0) {
        rowf(v, "call-backs", "%.0f given up", cli_json_num(run, "callbacks_given_up"));
    }
    FIELDS_EACH (f, run_fields) {
        if (f->label != NULL) {
            row_if(v, f->label, json_slice(run, f->name.p));
        }
    }
    row_command(v, "command", json_get(run, "command"));
    buf_reset(&b);
    (void)buf_addstr(&b, json_slice(run, "node"));
    (void)buf_addf(&b, "%sattempt %.0f, trigger %s", b.len > 0 ? ", " : "",
                   cli_json_num(run, "attempt"), json_text(run, "trigger"));
    add_cause(&b, json_get(run, "cause"));
    row(v, "node", buf_str(&b));
    buf_reset(&b);
    cli_worker_of_run(&b, run);
    row_if(v, "worker", buf_str(&b));
    row_if(v, "token", json_slice(json_get(run, "cause"), "token"));
    row_if(v, "trace", json_slice(json_get(run, "cause"), "traceparent"));
    row_time(v, "created", run, "created_at");
    run_due(v, run);
    row_time(v, "started", run, "started_at");
    row_time(v, "ended", run, "ended_at");
    buf_reset(&b);
    add_times(run, &b);
    row_if(v, "times", buf_str(&b));
    run_data(v, run);
    run_attachments(v, run);
    run_limits(v, json_get(run, "limits"));
    run_resources(v, run);
    row_words(v, "labels", json_get(run, "labels"), ", ");
    run_attempts(v, json_get(run, "attempts"));
}

static void worker_use(struct cli_view *v, const struct json *worker)
{
    AUTO_BUF struct buf b = BUF_INIT(1024);
    row(v, "runs", str_of(CLI_COUNT(cli_json_num(worker, "runs"))));
    row_if(v, "busy with", json_slice(worker, "run"));
    (void)add_time(worker, "init", "init_seconds", &b);
    (void)add_time(worker, "CPU between runs", "idle_cpu_seconds", &b);
    row_if(v, "times", buf_str(&b));
    buf_reset(&b);
    if (cli_json_num(worker, "memory_bytes") > 0) {
        (void)buf_addf(&b, "%s, ", CLI_BYTES_AT(worker, "memory_bytes"));
    }
    (void)buf_addf(&b, "limit %s", CLI_BYTES_AT(worker, "memory_limit_bytes"));
    row(v, "memory", buf_str(&b));
}

void cli_view_worker(struct cli_view *v, const struct json *worker)
{
    if (print_unless_table(v, worker, "worker/", "id")) {
        return;
    }
    AUTO_BUF struct buf b = BUF_INIT(4096);
    row(v, "worker", json_slice(worker, "id"));
    rowf(v, "job", "%s (revision %.0f)", json_text(worker, "job"),
         cli_json_num(worker, "revision"));
    row_if(v, "key", json_slice(worker, "key"));
    cli_worker_state(&b, worker);
    row(v, "state", buf_str(&b));
    row_if(v, "detail", json_slice(worker, "detail"));
    row(v, "node", json_slice(worker, "node"));
    row(v, "speaks", json_slice(worker, "speaks"));
    row_time(v, "started", worker, "started_at");
    row_time(v, "idle since", worker, "idle_since");
    row_time(v, "ended", worker, "ended_at");
    worker_use(v, worker);
}

/* Prints a numeric time or size of a job document with its unit. Returns false for any other
 * member, or one given as text. */
static bool job_number(struct cli_view *v, const char *name, const struct json *value)
{
    double d = 0;
    if (!json_real(value, &d)) {
        return false;
    }
    if (str_among(str_of(name), "timeout grace queue_timeout")) {
        row(v, name, str_of(CLI_SECONDS(d)));
    } else if (str_among(str_of(name), "memory disk shm")) {
        row(v, name, str_of(CLI_BYTES(d)));
    } else if (strcmp(name, "cpus") == 0 && d == 0) {
        row(v, name, STR("all"));
    } else {
        return false;
    }
    return true;
}

/* Prints a line for each element of a list such as "hooks": [{"name": …}, …]. */
static void row_each(struct cli_view *v, const char *name, const struct json *list)
{
    JSON_EACH (item, list) {
        row_words(v, name, item, ", ");
    }
}

/* Prints the "worker" settings of a job document on one line, e.g. "lambda, idle_timeout 5m 0s,
 * init_timeout 1m 0s", followed by any others that are not the default. */
static void job_worker(struct cli_view *v, const struct json *worker)
{
    AUTO_BUF struct buf b = BUF_INIT(1024);
    (void)buf_addstr(&b, json_slice(worker, "speaks"));
    if (!cli_json_null(worker, "port")) {
        (void)buf_addf(&b, " (port %.0f, path %s)", cli_json_num(worker, "port"),
                       json_text(worker, "path"));
    }
    (void)add_time(worker, "idle_timeout", "idle_timeout", &b);
    (void)add_time(worker, "init_timeout", "init_timeout", &b);
    if (cli_json_num(worker, "max_runs") > 0) {
        (void)buf_addf(&b, ", max_runs %.0f", cli_json_num(worker, "max_runs"));
    }
    if (cli_json_num(worker, "concurrency") > 1) {
        (void)buf_addf(&b, ", concurrency %.0f", cli_json_num(worker, "concurrency"));
    }
    const bool per_key = json_flag(worker, "per_key");
    (void)buf_adds(&b, per_key ? ", per_key" : "");
    row(v, "worker", buf_str(&b));
}

static void job_member(struct cli_view *v, const struct json *job, const struct json *item)
{
    AUTO_BUF struct buf text = BUF_INIT(256);
    cli_text_safe(&text, item->key);
    const char *name = buf_cstr(&text);
    if (str_ends(item->key, "_at")) {
        row_time(v, name, job, name);
    } else if (strcmp(name, "description") == 0) {
        cli_view_lines(v, name, json_slice(job, name));
    } else if (strcmp(name, "command") == 0 || strcmp(name, "entrypoint") == 0) {
        row_command(v, name, item);
    } else if (strcmp(name, "triggers") == 0 && item->type == JSON_OBJECT) {
        JSON_EACH (kind, item) {
            AUTO_BUF struct buf safe = BUF_INIT(256);
            cli_text_safe(&safe, kind->key);
            row_each(v, buf_cstr(&safe), kind);
        }
    } else if (strcmp(name, "worker") == 0 && item->type == JSON_OBJECT) {
        job_worker(v, item);
    } else if (strcmp(name, "callbacks") == 0 ||
               (strcmp(name, "mounts") == 0 && item->type == JSON_ARRAY)) {
        row_each(v, name, item);
    } else if (item->type == JSON_OBJECT || item->type == JSON_ARRAY) {
        row_words(v, name, item, ", ");
    } else if (!job_number(v, name, item)) {
        row_json(v, name, item);
    }
}

void cli_view_job(struct cli_view *v, const struct json *job)
{
    if (print_unless_table(v, job, "job/", "name")) {
        return;
    }
    row(v, "job", json_slice(job, "name"));
    JSON_EACH (item, job) {
        if (!str_eqs(item->key, "name")) {
            job_member(v, job, item);
        }
    }
}

/* Prints the node's capabilities, word-wrapped. */
static void node_capabilities(struct cli_view *v, const struct json *node)
{
    AUTO_BUF struct buf list = BUF_INIT(256 * 1024);
    AUTO_BUF struct buf safe = BUF_INIT(512 * 1024);
    AUTO_BUF struct buf wrapped = BUF_INIT(1024 * 1024);
    words(&list, json_get(node, "capabilities"), " ");
    if (list.len == 0) {
        return;
    }
    cli_text_safe(&safe, buf_str(&list));
    cli_text_wrap(&wrapped, buf_cstr(&safe), NAME_WIDTH, LIST_WIDTH);
    struct str text = buf_str(&wrapped);
    (void)buf_addf(v->out, "%s%-*s%s", cli_colour_on(CLI_DIM, v->colour), NAME_WIDTH,
                   "capabilities", cli_colour_off(v->colour));
    (void)buf_addstr(v->out, str_slice(text, NAME_WIDTH, text.n));
}

static void row_load(struct cli_view *v, const struct json *node)
{
    AUTO_BUF struct buf b = BUF_INIT(1024);
    (void)buf_addf(&b, "%.0f running, %.0f queued, %.0f slots; load ",
                   cli_json_num(node, "running"), cli_json_num(node, "queued"),
                   cli_json_num(node, "slots"));
    words(&b, json_get(node, "load"), " ");
    row(v, "runs", buf_str(&b));
}

static void node_disk(struct cli_view *v, const struct json *disk)
{
    if (cli_json_num(disk, "bytes") > 0) {
        rowf(v, "disk", "%s, of which runs hold %s and caches %s (at most %s)",
             CLI_BYTES_AT(disk, "bytes"), CLI_BYTES_AT(disk, "reserved_bytes"),
             CLI_BYTES_AT(disk, "cache_bytes"), CLI_BYTES_AT(disk, "cache_limit_bytes"));
    }
}

static void row_out(void *arg, struct str text)
{
    row(arg, "out", text);
}

static void node_data(struct cli_view *v, const struct json *node)
{
    AUTO_BUF struct buf b = BUF_INIT(8192);
    node_disk(v, json_get(node, "disk"));
    for (const struct json *x = json_first(node, "volumes"); x != NULL; x = x->next) {
        const char *jobs = json_text(x, "jobs");
        const bool read_only = json_flag(x, "read_only");
        buf_reset(&b);
        (void)buf_addf(&b, "%s, %s%s%s", json_text(x, "name"), read_only ? "read-only" : "writable",
                       jobs[0] != '\0' ? ", for the jobs " : "", jobs);
        row_if(v, "volume", cli_json_null(x, "out") ? buf_str(&b) : STR(""));
    }
    for (const struct json *x = json_first(node, "devices"); x != NULL; x = x->next) {
        const char *warning = json_text(x, "warning");
        const bool in_use = json_flag(x, "in_use");
        buf_reset(&b);
        cli_data_device(&b, x);
        (void)buf_addf(&b, ", %s%s%s", in_use ? "in use" : "free", warning[0] != '\0' ? "; " : "",
                       warning);
        row_if(v, "device", cli_json_null(x, "out") ? buf_str(&b) : STR(""));
    }
    cli_data_each_out(node, row_out, v);
}

void cli_view_node(struct cli_view *v, const struct json *node)
{
    if (print_unless_table(v, node, "node/", "name")) {
        return;
    }
    static const struct {
        const char *name, *key;
    } texts[] = {
        { "node", "name" },
        { "id", "id" },
        { "address", "address" },
        { "state", "state" },
        { "role", "role" },
        { "fitness", "fitness" },
        { "unfit for", "unfit_reason" },
        { "version", "version" },
        { "class", "class" },
        { "kernel", "kernel" },
    };
    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        row_json(v, texts[i].name, json_get(node, texts[i].key));
    }
    row_json(v, "cgroup", json_get(node, "cgroup"));
    rowf(v, "size", "%.0f CPUs, %s, of which runs hold %s", cli_json_num(node, "cpus"),
         CLI_BYTES_AT(node, "memory_bytes"), CLI_BYTES_AT(node, "memory_reserved_bytes"));
    row_load(v, node);
    row_words(v, "cpu", json_get(node, "cpu"), ", ");
    row_each(v, "cache", json_list(node, "caches"));
    node_data(v, node);
    row_words(v, "rdt", json_get(node, "rdt"), ", ");
    node_capabilities(v, node);
    row_words(v, "labels", json_get(node, "labels"), ", ");
    row_words(v, "warnings", json_get(node, "warnings"), "; ");
}

/* ---- a web hook delivery ---- */

void cli_view_delivery(struct cli_view *v, const struct json *d)
{
    static const char *const texts[] = { "id", "job", "hook", "from", "result", "run", "detail" };
    struct str body = json_slice(d, "body");

    if (v->format != CLI_FORMAT_TABLE) {
        cli_view_json(v, d);
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        row_if(v, texts[i], json_slice(d, texts[i]));
    }
    row_time(v, "at", d, "at");
    row_if(v, "query", json_slice(d, "query"));
    const struct json *headers = json_get(d, "headers");
    const char *name = "headers";
    if (headers != NULL && headers->type == JSON_OBJECT) {
        JSON_EACH (header, headers) {
            struct str value = STR("");
            (void)json_str(header, &value);
            rowf(v, name, "%.*s=%.*s", STR_ARG(header->key), STR_ARG(value));
            name = "";
        }
    }
    (void)buf_addc(v->out, '\n');
    for (struct str line; str_split(&body, '\n', &line);) {
        cli_text_safe(v->out, line);
        (void)buf_addc(v->out, '\n');
    }
    row_if(v, "body (base64)", json_slice(d, "body_base64"));
}
