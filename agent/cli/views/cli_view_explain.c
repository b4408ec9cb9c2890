/* The view of a placement: a headline, and the expected times on each candidate node.
 *
 * The headline is computed from the table's figures, so that the two agree whatever decided. */
#include <math.h>

#include "agent/cli/cli_internal.h"
#include "common/insist.h"

/* What a run is expected to take on a candidate node, in seconds. */
struct times {
    double wait, transfer, start, run;
    double end; /* the sum of these four; an unknown part counts as 0 */
    double delay_to_others;
    bool wait_known, transfer_known, run_known;
};

/* Could the candidate take the run, now or later? */
static bool is_scored(const struct json *c)
{
    return !cli_json_null(c, "score");
}

static bool is_full(const struct json *c)
{
    return str_eqs(json_slice(c, "verdict"), "busy") || json_flag(c, "batch_full") ||
           json_flag(c, "job_full");
}

static struct times read_times(const struct json *c)
{
    const struct json *expected = json_get(c, "expected");
    const struct json *learned = json_get(c, "learned");
    struct times t = { .transfer_known = expected != NULL || json_flag(c, "local") };

    if (expected != NULL) {
        t.wait = cli_json_num(expected, "wait_seconds");
        t.transfer = cli_json_num(expected, "transfer_seconds");
        t.start = cli_json_num(expected, "start_seconds");
        t.run = cli_json_num(expected, "run_seconds");
        t.delay_to_others = cli_json_num(expected, "delay_to_others_seconds");
    } else { /* another policy than "learned" */
        t.wait = cli_json_num(c, "wait_seconds");
        t.start = cli_json_num(c, "cold_seconds") + cli_json_num(c, "data_seconds") +
                  cli_json_num(json_get(c, "worker"), "wait_seconds");
        if (cli_json_num(learned, "runs") > 0) {
            t.run = cli_json_num(learned, "seconds") * fmax(cli_json_num(c, "crowding"), 1);
        }
    }
    t.wait_known = t.wait > 0 || !is_full(c);
    t.run_known = t.run > 0;
    t.end = t.wait + t.transfer + t.start + t.run;
    return t;
}

/* Candidates without an end come last. */
static double rank_by_end(const struct json *c)
{
    const struct times t = read_times(c);

    return is_scored(c) && t.wait_known ? t.end : INFINITY;
}

/* The other policies compare loads, and their score is the share of a node that is in use. */
static bool compares_times(const struct json *root)
{
    return str_eqs(json_slice(root, "policy"), "learned");
}

static double rank_by_load(const struct json *c)
{
    return is_scored(c) ? cli_json_num(c, "score") : INFINITY;
}

/* Returns the name of the node that got the run, or that the run waits for; else "". */
static struct str read_chosen_name(const struct json *root)
{
    return json_slice(root, cli_json_null(root, "node") ? "waits_for" : "node");
}

static const struct json *find_chosen(const struct json *root)
{
    JSON_EACH (c, json_list(root, "candidates")) {
        if (str_eq(json_slice(c, "node"), read_chosen_name(root))) {
            return c;
        }
    }
    return NULL;
}

/* ---- the headline ---- */

/* Returns the candidate to compare the chosen one with: the earliest if that is earlier, else the
 * node where the run came in, else the second earliest. NULL: no other candidate has an end. */
static const struct json *find_rival(const struct json *root, const struct json *chosen)
{
    const struct json *earliest = NULL;
    const struct json *entry = NULL;

    JSON_EACH (c, json_list(root, "candidates")) {
        if (c != chosen && !isinf(rank_by_end(c))) {
            earliest = earliest == NULL || rank_by_end(c) < rank_by_end(earliest) ? c : earliest;
            entry = json_flag(c, "local") ? c : entry;
        }
    }
    return entry == NULL || rank_by_end(earliest) < rank_by_end(chosen) ? earliest : entry;
}

/* Returns why a rival with an earlier end was not chosen, or "" if the placement does not show it.
 */
static const char *find_objection(struct str basis, const struct json *chosen,
                                  const struct json *rival)
{
    const struct times own = read_times(chosen);
    const struct times other = read_times(rival);
    const double loss = own.end + own.delay_to_others - other.end - other.delay_to_others;

    if (json_flag(rival, "fails_there") || json_flag(rival, "failed_last")) {
        return ", but the job has failed there";
    }
    if (cli_json_num(rival, "preferences_held") < cli_json_num(chosen, "preferences_held")) {
        return ", but lacks what the job prefers";
    }
    if (is_full(rival)) {
        return ", but has no room now";
    }
    if (loss <= 0) {
        return ", but the run would delay the others there by more";
    }
    if (str_eqs(basis, "explore") || json_flag(chosen, "trial")) {
        return ", but this run is a trial";
    }
    if (cli_json_num(chosen, "cold_seconds") - cli_json_num(rival, "cold_seconds") >= loss) {
        return ", but fetching the image also serves later runs";
    }
    if (!read_times(chosen).run_known && !str_eqs(basis, "local")) {
        return ", but its processor is guessed to be slower";
    }
    return str_eqs(basis, "local") ? ", but that gain is too small or uncertain to move the run"
                                   : "";
}

/* Appends the expected end on the chosen node, and compares it with a rival's. For a job that never
 * ran these are the starts. */
static void add_expectation(struct buf *b, const struct json *root, const struct json *chosen)
{
    const struct json *rival = find_rival(root, chosen);
    const struct times t = read_times(chosen);
    const double lead = rival != NULL ? rank_by_end(rival) - t.end : 0;

    (void)buf_addf(b, " The run is expected to %s %s", t.run_known ? "end" : "start",
                   t.end > 0 ? "in " : "at once");
    if (t.end > 0) {
        (void)buf_adds(b, CLI_SECONDS(t.end));
    }
    if (lead > 0) {
        cli_text_safef(b, ", %s sooner than on %s%s", CLI_SECONDS(lead), json_text(rival, "node"),
                       json_flag(rival, "local") ? ", the entry node" : "");
    } else if (lead < 0) {
        (void)buf_adds(b, ".\n");
        cli_text_safef(b, "%s would be %s sooner%s", json_text(rival, "node"), CLI_SECONDS(-lead),
                       find_objection(json_slice(root, "basis"), chosen, rival));
    }
    (void)buf_adds(b, t.run_known ? "." : ".\nThe job's run time has not been measured yet.");
}

/* Returns the rest of the sentence that begins with the chosen node's name. */
static const char *describe_basis(const struct json *root)
{
    static const struct {
        const char *basis, *text;
    } texts[] = {
        { "local", ", the entry node, keeps the run." },
        { "require", " is the only node that has what the job requires." },
        { "prefer", " has what the job prefers." },
        { "explore", " is tried, to learn how fast the job is there." },
        { "least_loaded", " is chosen by its load." },
        { "power_of_two", " is the less loaded of two nodes drawn at random." },
        { "random", " was drawn at random." },
        { "hold", " is busy, and the run waits for it." },
        { "forgotten", " took the run, too long ago to know why." },
    };

    if (json_flag(root, "waits_for_disk")) {
        return " has other runs on the same disk, and the run waits for its turn.";
    }
    if (json_flag(root, "waits_for_batch")) {
        return " is busy with the same batch, and the run waits until one of those runs has ended.";
    }
    if (json_flag(root, "waits_for_job")) {
        return " is busy with the same job, and the run waits until one of those runs has ended.";
    }
    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        if (str_eqs(json_slice(root, "basis"), texts[i].basis)) {
            return texts[i].text;
        }
    }
    return " is chosen.";
}

static void add_least_wait(struct buf *b, const struct json *root)
{
    double least = INFINITY;

    JSON_EACH (c, json_list(root, "candidates")) {
        const double wait = is_scored(c) ? read_times(c).wait : 0;
        least = wait > 0 && wait < least ? wait : least;
    }
    if (!isinf(least)) {
        (void)buf_addf(b, ": it is expected to start in %s", CLI_SECONDS(least));
    }
}

static void print_headline(struct cli_view *v, const struct json *root)
{
    AUTO_BUF struct buf b = BUF_INIT(8192);
    const struct json *chosen = find_chosen(root);

    if (read_chosen_name(root).n != 0) {
        cli_text_safe(&b, read_chosen_name(root));
        (void)buf_adds(&b, describe_basis(root));
        if (chosen != NULL && compares_times(root) && !isinf(rank_by_end(chosen))) {
            add_expectation(&b, root, chosen);
        }
    } else if (json_slice(root, "detail").n != 0) {
        cli_text_safef(&b, "the run %s", json_text(root, "detail"));
    } else if (cli_json_null(root, "possible")) {
        (void)buf_adds(&b, "the run is not placed yet");
    } else if (json_flag(root, "possible")) {
        (void)buf_adds(&b, "no node has room for the run now");
        add_least_wait(&b, root);
    } else {
        (void)buf_adds(&b, "no node can take the run: VERDICT says why");
    }
    cli_text_paragraph(v->out, buf_cstr(&b), v->width);
}

/* ---- the table ---- */

/* Appends whether the candidate node has an idle worker, or how long a run would wait for one. "~"
 * marks a time that the node has not measured itself. */
static void add_worker(struct buf *b, const struct json *worker)
{
    const double wait = cli_json_num(worker, "wait_seconds");
    const bool own = str_eqs(json_slice(worker, "source"), "node");

    if (worker == NULL) {
        return;
    }
    if (wait <= 0) {
        (void)buf_adds(b, ", worker idle");
        return;
    }
    const bool starts = !own || wait == cli_json_num(worker, "init_seconds");
    (void)buf_addf(b, ", worker %s in %s%s", starts ? "starts" : "ready", own ? "" : "~",
                   CLI_SECONDS(wait));
}

/* Appends what makes RUN differ from the time in the job's profile, and what counts beside END. */
static void add_load_notes(struct buf *b, const struct json *c)
{
    const double health = cli_json_num(json_get(c, "learned"), "health");
    const double delay = read_times(c).delay_to_others;

    if (health > 0 && fabs(health - 1) >= 0.05) {
        (void)buf_addf(b, ", now takes %.2f x its usual time", health);
    }
    if (cli_json_num(c, "crowding") >= 1.05) {
        (void)buf_addf(b, ", crowded x %.1f", cli_json_num(c, "crowding"));
    }
    if (delay > 0) {
        (void)buf_addf(b, ", delays others by %s", CLI_SECONDS(delay));
    }
    if (json_flag(c, "surplus")) {
        (void)buf_adds(b, ", surplus in its pool");
    }
    if (json_flag(c, "disk_busy")) {
        (void)buf_adds(b, ", waits for its turn on the disk");
    } else if (json_flag(c, "batch_full")) {
        (void)buf_adds(b, ", full with this batch");
    } else if (json_flag(c, "job_full")) {
        (void)buf_adds(b, ", full with this job");
    }
}

static void add_verdict_cell(struct cli_table *t, const struct json *c)
{
    AUTO_BUF struct buf b = BUF_INIT(512);
    struct str verdict = json_slice(c, "verdict");

    cli_text_safe(&b, verdict);
    if (json_slice(c, "requirement").n > 0) {
        cli_text_safef(&b, " %s", json_text(c, "requirement"));
    }
    if (json_slice(c, "needs").n > 0) {
        cli_text_safef(&b, " (needs %s, has %s)", json_text(c, "needs"), json_text(c, "has"));
    }
    if (json_slice(c, "detail").n > 0) {
        cli_text_safef(&b, ": %s", json_text(c, "detail"));
    }
    bool warm = false;
    if (json_bool(json_get(c, "caches_warm"), &warm)) {
        (void)buf_adds(&b, warm ? ", caches warm" : ", caches cold");
    }
    if (cli_json_num(c, "data_seconds") > 0) {
        (void)buf_addf(&b, ", data costs %s", CLI_SECONDS_AT(c, "data_seconds"));
    }
    add_worker(&b, json_get(c, "worker"));
    if (!cli_json_null(c, "illegal_instruction_there")) {
        (void)buf_adds(&b, ", illegal instruction there");
    } else if (!cli_json_null(c, "fails_there")) {
        (void)buf_adds(&b, ", fails there");
    }
    if (is_scored(c)) {
        add_load_notes(&b, c);
    }
    if (!cli_json_null(c, "trial")) {
        (void)buf_adds(&b, ", due for a trial");
    }
    cli_table_cell(t, str_eqs(verdict, "fit") ? CLI_PLAIN : CLI_DIM, buf_str(&b));
}

static void add_time_cell(struct cli_table *t, double seconds, bool known, bool guessed)
{
    if (known && seconds > 0) {
        cli_table_cellf(t, CLI_PLAIN, "%s%s", guessed ? "~" : "", CLI_SECONDS(seconds));
    } else {
        cli_table_text(t, known ? STR("0") : STR("-"));
    }
}

static void add_time_cells(struct cli_table *t, const struct json *c)
{
    const bool scored = is_scored(c);
    const struct times x = scored ? read_times(c) : (struct times){ .end = 0 };
    const bool cold_guessed =
        cli_json_num(c, "cold_seconds") > 0 && cli_json_num(c, "cold_starts") <= 0;
    const bool class_untried = cli_json_num(json_get(c, "learned"), "class_runs") <= 0;

    add_time_cell(t, x.wait, x.wait_known, false);
    add_time_cell(t, x.transfer, x.transfer_known, false);
    add_time_cell(t, x.start, scored, cold_guessed);
    add_time_cell(t, x.run, x.run_known, class_untried);
    add_time_cell(t, x.end, x.wait_known && x.run_known, !x.transfer_known);
}

static void print_candidates(struct cli_view *v, const struct json *root)
{
    static const char *const time_heads[] = { "",         "NODE",   ">WAIT",  ">+ TRANSFER",
                                              ">+ START", ">+ RUN", ">= END", "VERDICT",
                                              NULL };
    static const char *const load_heads[] = { "", "NODE", ">LOAD", "VERDICT", NULL };
    const struct json *all = json_list(root, "candidates");
    const struct json *chosen = find_chosen(root);
    const bool timed = compares_times(root);
    const struct json *c = NULL;
    struct cli_table t;

    cli_table_init(&t, timed ? time_heads : load_heads);
    while ((c = cli_next_by_rank(all, c, timed ? rank_by_end : rank_by_load)) != NULL) {
        cli_table_cell(&t, CLI_GREEN, c == chosen ? STR("*") : STR(""));
        cli_table_cell(&t, c == chosen ? CLI_BOLD : CLI_PLAIN, json_slice(c, "node"));
        if (timed) {
            add_time_cells(&t, c);
        } else if (is_scored(c)) {
            cli_table_cellf(&t, CLI_PLAIN, "%.0f %%", rank_by_load(c) * 100);
        } else {
            cli_table_cell(&t, CLI_PLAIN, STR("-"));
        }
        add_verdict_cell(&t, c);
    }
    (void)buf_addc(v->out, '\n');
    cli_table_finish(&t, v);
    if (cli_json_num(root, "candidates_omitted") > 0) {
        (void)buf_addf(v->out, "and %.0f more; 'agent explain --job JOB' compares all nodes\n",
                       cli_json_num(root, "candidates_omitted"));
    }
}

/* ---- the lines below the table ---- */

/* Prints the image's own requirements and its size. */
static void print_image(struct cli_view *v, const struct json *root)
{
    struct str needs = json_slice(root, "image_needs");
    const struct json *without = json_get(root, "image_without");
    double bytes = cli_json_num(root, "image_bytes");
    const char *between = "";

    if (needs.n == 0 && without == NULL && bytes <= 0) {
        return;
    }
    (void)buf_adds(v->out, "\nimage   ");
    if (needs.n > 0) {
        cli_text_safef(v->out, "needs %.*s", STR_ARG(needs));
        between = ", ";
    }
    if (without != NULL && without->type == JSON_ARRAY) {
        AUTO_BUF struct buf names = BUF_INIT(CLI_TABLE_MAX);
        cli_text_join(&names, without, ", ");
        cli_text_safef(v->out, "%shas no code for %s", between, buf_cstr(&names));
        between = ", ";
    }
    if (bytes > 0) {
        (void)buf_addf(v->out, "%s%s", between, CLI_BYTES(bytes));
    }
}

static void print_size(struct cli_view *v, const struct json *root)
{
    if (cli_json_null(root, "size_bytes")) {
        return;
    }
    (void)buf_addf(v->out, "\nsize    %s", CLI_BYTES_AT(root, "size_bytes"));
    if (json_flag(root, "size_is_usual")) {
        (void)buf_adds(v->out, ", the job's usual size");
    }
    if (json_count(root, "payload_bytes") != json_count(root, "size_bytes")) {
        (void)buf_addf(v->out, ", with a payload of %s", CLI_BYTES_AT(root, "payload_bytes"));
    }
}

static void print_field(struct cli_view *v, const char *label, struct str value)
{
    if (value.n != 0) {
        (void)buf_addf(v->out, "\n%-8s", label);
        cli_text_safe(v->out, value);
    }
}

void cli_view_explain(struct cli_view *v, const struct json *root)
{
    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, root);
        return;
    }
    print_headline(v, root);
    if (json_list(root, "candidates")->count != 0) {
        print_candidates(v, root);
    }
    print_size(v, root);
    print_field(v, "node", cli_json_null(root, "node") ? STR("none") : json_slice(root, "node"));
    print_field(v, "basis", json_slice(root, "basis"));
    print_field(v, "policy", json_slice(root, "policy"));
    print_field(v, "profile", json_slice(root, "profile_key"));
    print_image(v, root);
    (void)buf_addc(v->out, '\n');
}
