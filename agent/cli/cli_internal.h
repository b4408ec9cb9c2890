/*
 * cli_internal - what the pure files of cli share: the command table, option parsing, tables, text
 * for people, and the views of the server's JSON. Nothing here reads a clock or a descriptor.
 */
#ifndef AGENT_CLI_CLI_INTERNAL_H
#define AGENT_CLI_CLI_INTERNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/cli/cli.h"
#include "agent/image/image.h"
#include "common/buf.h"
#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

/* ---- the command table (cli_commands.c) ---- */

/* The sections whose settings `agent dev` accepts. */
#define CLI_DEV_SECTIONS "callbacks image log mqtt otlp registry services store"

enum cli_id {
    CLI_SERVE,
    CLI_DEV,
    CLI_STATUS,
    CLI_SUBMIT,
    CLI_JOBS,
    CLI_RUNS,
    CLI_BATCHES,
    CLI_WORKERS,
    CLI_LOGS,
    CLI_OUTPUT,
    CLI_FILES,
    CLI_PAYLOAD,
    CLI_INSPECT,
    CLI_EXPLAIN,
    CLI_PROFILE,
    CLI_ADVISE,
    CLI_TOP,
    CLI_HISTORY,
    CLI_WAIT,
    CLI_CANCEL,
    CLI_RETRY,
    CLI_DEBUG,
    CLI_PAUSE,
    CLI_RESUME,
    CLI_FAILED,
    CLI_APPLY,
    CLI_REVISIONS,
    CLI_ROLLBACK,
    CLI_PUSH,
    CLI_IMAGES,
    CLI_CACHE,
    CLI_NODES,
    CLI_MEMBERS,
    CLI_DRAIN,
    CLI_LEAVE,
    CLI_TABLE,
    CLI_TRIGGER,
    CLI_SCHEDULE,
    CLI_HOOK,
    CLI_CALLBACK,
    CLI_ACKNOWLEDGE,
    CLI_NOTIFY,
    CLI_AUDIT,
    CLI_EVENTS,
    CLI_SECRET,
    CLI_TOKEN,
    CLI_QUOTA,
    CLI_SCALE,
    CLI_IRON,
    CLI_LOGIN,
    CLI_CONTEXT,
    CLI_INIT,
    CLI_JOIN,
    CLI_KEY,
    CLI_CA,
    CLI_KEYGEN,
    CLI_BACKUP,
    CLI_RESTORE,
    CLI_DOCTOR,
    CLI_CONFIG,
    CLI_COMPLETION,
    CLI_VERSION,
    CLI_HELP,
    CLI_COMMANDS, /* the number of commands */
};

/* What kind of positional arguments a command takes, for shell completion. */
enum cli_words {
    CLI_NO_WORDS,
    CLI_WORD_JOB,
    CLI_WORD_RUN,
    CLI_WORD_NODE,
    CLI_WORD_FILE,
    CLI_WORD_LIST
};

struct cli_option {
    const char *name;  /* without "--" */
    char letter;       /* 0: none */
    const char *value; /* the value's placeholder in help, e.g. "FILE"; NULL: takes no value */
    bool many;         /* may be given more than once */
    const char *help;
};

/* Groups of options that many commands have. */
enum {
    CLI_HAS_NODE = 1,   /* --node */
    CLI_HAS_FORMAT = 2, /* -o, --no-headers */
    CLI_HAS_QUIET = 4,  /* -q */
};

struct cli_example {
    const char *line;
    const char *text;
};

struct cli_command {
    const char *name;
    const char *usage;   /* the synopsis that follows "agent NAME" in help */
    const char *summary; /* one line, no full stop */
    const char *text;    /* paragraphs, '\n' between them */
    const struct cli_option *options;
    size_t options_len;
    unsigned groups;
    unsigned args_min, args_max;
    bool rest; /* accepts further arguments after "--" */
    enum cli_words words;
    const char *list; /* subcommands to complete as the first argument, e.g. "ls rm prune" */
    /* the agent command whose output completes the words after a subcommand, e.g. "secret ls -q" */
    const char *then;
    const struct cli_example *examples;
    size_t examples_len;
};

extern const struct cli_command cli_commands[CLI_COMMANDS]; /* by enum cli_id */
extern const struct cli_option cli_common_options[];
/* For each of cli_common_options, the CLI_HAS_… bit of the commands that accept it; 0: all do. */
extern const unsigned cli_common_groups[];
extern const size_t cli_common_options_len;

/* Returns the command with this name, or NULL. */
const struct cli_command *cli_command_find(struct str name);
/* Returns the command that other tools call by this name (ps, kill, …), or NULL. */
const struct cli_command *cli_command_synonym(struct str name);
/* Returns the command that a user who typed this unknown name probably meant, or NULL. */
const struct cli_command *cli_command_guess(struct str name);
/* Returns the i-th option that a command accepts: its own first, then the common ones. NULL at the
 * end. */
const struct cli_option *cli_command_option(const struct cli_command *c, size_t i);

/* ---- command lines (cli_args.c) ---- */

/* The most options and positional arguments on a command line. The latter is large because xargs
 * passes several thousand ids at a time. */
enum { CLI_GIVEN_MAX = 512, CLI_POS_MAX = 16384 };

struct cli_given {
    const struct cli_option *option;
    const char *value; /* NULL for an option that takes no value */
};

/* A parsed command line. All strings point into argv. */
struct cli_args {
    const struct cli_command *command; /* NULL: none was named */
    const char *word;                  /* the command as typed */
    size_t given_len;
    size_t pos_len;
    char **rest; /* the arguments after "--" */
    size_t rest_len;
    bool rest_given; /* there was a "--" */
    /* The first of the command's own options in `rest` that no "--" precedes; empty: none. */
    struct str passed_option;
    struct str passed_long_option; /* the same without letters and --help, for an image's command */
    struct cli_given given[CLI_GIVEN_MAX + 2]; /* + 2 for the variables of `submit --step` */
    const char *pos[CLI_POS_MAX];
};

/* Parses argv[1..] into *ret. On -EINVAL, e says what is wrong: an unknown option (with the nearest
 * known one), a missing value, too few or too many arguments. With --help the arguments are not
 * counted. ret->command is set even on failure if the command was found. */
int cli_args_parse(int argc, char **argv, struct cli_args *ret, struct err *e);
bool cli_args_has(const struct cli_args *a, const char *option);
/* Returns the last value that was given for the option, or NULL. */
const char *cli_args_value(const struct cli_args *a, const char *option);
/* Iterates over the values of a repeated option; start with *i = 0. Returns NULL at the end. */
const char *cli_args_next(const struct cli_args *a, const char *option, size_t *i);

/* ---- help, completion, manual (cli_help.c, cli_man.c) ---- */

void cli_help_all(struct buf *out);
void cli_help_command(const struct cli_command *c, struct buf *out);
void cli_man(struct buf *out);      /* agent(8), roff */
void cli_man_conf(struct buf *out); /* agent.conf(5), roff */
/* Appends the completion script for the shell "bash", "zsh" or "fish". Returns -EINVAL for any
 * other. */
int cli_completion(struct str shell, struct buf *out);

/* ---- names (cli_names.c) ---- */

enum cli_scheme { CLI_SCHEME_NONE, CLI_SCHEME_HTTP, CLI_SCHEME_HTTPS };

/* Parses host:port, host, :port or [v6]:port, with or without "http://" or "https://" and a final
 * "/". Returns 0 or -EINVAL. */
int cli_addr_parse(const char *text, char *host, size_t host_cap, uint16_t *ret_port,
                   enum cli_scheme *ret_scheme, struct err *e);
/* Formats an address as "127.0.0.1:7575" or "[::1]:7575". */
void cli_addr_format(const char *host, uint16_t port, char *dst, size_t cap);
/* Do the two addresses have the same host and port? */
bool cli_addr_same(const char *a, const char *b);
/* Does the name mean an image rather than a job? It does if it contains '/', ':' or '@'. */
bool cli_is_image(struct str name);
/* Appends the full text of the image reference *ref, which was parsed from the user's text `said`.
 * If that began with a registry's HOST:PORT, this prefix is kept for the node to interpret. */
void cli_image_format(struct buf *out, struct str said, const struct image_ref *ref);
/* Strips the registry from an image name found in an archive. The first component is removed if it
 * has a dot or a colon or is "localhost"; so is Docker Hub's "library/". */
struct str cli_image_strip(struct str image);
/* Does the run id begin or end with `abbreviated`? Case is ignored, and at least 4 characters are
 * required. */
bool cli_run_matches(struct str id, struct str abbreviated);
/* cli_duration() rewrites a duration that the user typed into the short form that nodes of every
 * release understand, and returns dst. It returns any other text unchanged. */
enum { CLI_DURATION_CAP = 64 };
const char *cli_duration(const char *text, char dst[CLI_DURATION_CAP]);
/* Percent-encodes only the characters that a query must not contain: "a=1&b=x y" keeps = and &. */
void cli_escape_query(struct buf *out, struct str s);
/* Guesses the Content-Type of a web hook's body: form data or JSON. Returns NULL for an empty body.
 */
const char *cli_payload_type(struct str body);

/* ---- text for people (cli_text.c) ---- */

/* Appends s, made safe for a terminal: control characters (newline and tab too), C1, DEL,
 * bidirectional overrides and invalid UTF-8 are escaped as \x1b, \u202e and so on. */
void cli_text_safe(struct buf *out, struct str s);
/* The same for a formatted text. cli_text_line() adds a newline, which the format cannot have. */
void cli_text_safef(struct buf *out, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
void cli_text_line(struct buf *out, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
void cli_text_vsafef(struct buf *out, const char *fmt, va_list ap)
    __attribute__((format(printf, 2, 0)));
/* Makes a stream safe for a terminal, chunk by chunk, but lets colours and line breaks pass.
 * Initialise the struct to zero. */
struct cli_terminal_text {
    char held[64]; /* an incomplete control sequence, held back until more bytes arrive */
    size_t len;
    bool keeps_lines;  /* turn a carriage return into a newline, so that no line is overwritten */
    bool in_line;      /* with keeps_lines: the current line has text */
    bool after_return; /* with keeps_lines: a carriage return has just ended the line */
};
void cli_terminal_text_add(struct cli_terminal_text *t, struct str piece, struct buf *out);
/* Makes the JSON in out, from offset `from` on, safe for a terminal. It uses JSON escapes such as
 * \u009b, so the values do not change. */
void cli_text_json(struct buf *out, size_t from);
/* Is this JSON or YAML text safe for a terminal? Characters below 0x20 are not checked, because
 * both formats escape them in values. */
bool cli_text_is_safe_document(struct str s);
/* Appends one word, quoted for a shell if necessary. */
void cli_text_shell(struct buf *out, struct str word);
void cli_text_quoted(struct buf *out, struct str word); /* always in single quotes */
/* Returns the columns that s takes on a terminal, counted as code points. s must already be escaped
 * by cli_text_safe(). */
size_t cli_text_width(struct str s);
/* These format a figure for people, with dst as room. A macro's text lasts until the end of the
 * enclosing block. A negative duration or size, or a then_us of 0, gives "-". */
enum { CLI_FIGURE_CAP = 32 };
const char *cli_text_age(int64_t now_us, int64_t then_us,
                         char dst[CLI_FIGURE_CAP]);                     /* "4s", "6w" */
const char *cli_text_seconds(double seconds, char dst[CLI_FIGURE_CAP]); /* "850 ms", "3m 20s" */
const char *cli_text_bytes(double bytes, char dst[CLI_FIGURE_CAP]);     /* "1.5 KiB" */
const char *cli_text_count(double n, char dst[CLI_FIGURE_CAP]);         /* "41,200" */
#define CLI_AGE(now_us, then_us) cli_text_age(now_us, then_us, (char[CLI_FIGURE_CAP]){})
#define CLI_SECONDS(seconds) cli_text_seconds(seconds, (char[CLI_FIGURE_CAP]){})
#define CLI_BYTES(bytes) cli_text_bytes(bytes, (char[CLI_FIGURE_CAP]){})
#define CLI_COUNT(n) cli_text_count(n, (char[CLI_FIGURE_CAP]){})
/* The same for a member of a JSON object. */
#define CLI_SECONDS_AT(o, key) CLI_SECONDS(cli_json_num(o, key))
#define CLI_BYTES_AT(o, key) CLI_BYTES(cli_json_num(o, key))
/* Appends text, word-wrapped to the width and with each line indented. '\n' begins a new line. */
void cli_text_wrap(struct buf *out, const char *text, unsigned indent, unsigned width);
/* Appends text that is already escaped, and a newline. Wraps at the width, unless that is 0. */
void cli_text_paragraph(struct buf *out, const char *text, size_t width);

/* ---- tables (cli_table.c) ---- */

enum cli_colour { CLI_PLAIN, CLI_RED, CLI_GREEN, CLI_YELLOW, CLI_BLUE, CLI_DIM, CLI_BOLD };
enum { CLI_COLUMNS_MAX = 17, CLI_TABLE_MAX = 64 * 1024 * 1024 };

struct cli_table {
    /* Column headings. A leading '>' aligns the column to the right. A digit after that lets a
     * narrow terminal drop the column; columns with 1 are dropped first. */
    const char *heads[CLI_COLUMNS_MAX];
    size_t columns;
    struct buf text;  /* the escaped texts of all cells, concatenated */
    struct buf cells; /* an array of struct cli_cell */
};

/* Starts an empty table with these column headings (NULL-terminated; see cli_table.heads). */
void cli_table_init(struct cli_table *t, const char *const *heads);
void cli_table_release(struct cli_table *t);
/* Adds the next cell; cells are added row by row. The text is escaped for the terminal. */
void cli_table_cell(struct cli_table *t, enum cli_colour colour, struct str text);
void cli_table_cellf(struct cli_table *t, enum cli_colour colour, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
void cli_table_text(struct cli_table *t, struct str text); /* a plain cell; "-" if it is empty */
/* Appends the table to v->out, with columns as wide as needed and two spaces between them. Returns
 * 0, or the error that a buffer recorded while the table was built or written. */
struct cli_view;
int cli_table_render(const struct cli_table *t, const struct cli_view *v);
void cli_table_finish(struct cli_table *t, const struct cli_view *v); /* renders and releases */
/* Iterates over a JSON array in the order of the elements' "name". Returns the element after `last`
 * (the first if last is NULL), or NULL at the end. */
const struct json *cli_next_by_name(const struct json *array, const struct json *last);
/* The same in the order of another member. */
const struct json *cli_next_by_text(const struct json *array, const struct json *last,
                                    const char *key);
/* The same in the ascending order of rank(element). */
const struct json *cli_next_by_rank(const struct json *array, const struct json *last,
                                    double (*rank)(const struct json *));
/* Return the escape sequences that begin and end a colour, or "" if `on` is false. */
const char *cli_colour_on(enum cli_colour c, bool on);
const char *cli_colour_off(bool on);

/* ---- views of the server's JSON (cli_view*.c) ---- */

enum cli_format { CLI_FORMAT_TABLE, CLI_FORMAT_JSON, CLI_FORMAT_NAME, CLI_FORMAT_QUIET };

struct cli_view {
    struct buf *out;
    enum cli_format format;
    bool heads;
    bool colour;
    size_t width;   /* the terminal's columns; 0: no limit */
    int64_t now_us; /* wall clock, for ages */
    size_t *widths; /* for a table printed in pages: the largest column widths so far; else NULL */
};

/* Parses "table", "json", "yaml" or "name". For "yaml" the views write JSON, and *ret_yaml says
 * that it must be converted. Returns 0 or -EINVAL. */
int cli_format_parse(const char *text, enum cli_format *ret, bool *ret_yaml, struct err *e);
/* Read a member of a JSON object, with a default if it is missing. */
double cli_json_num(const struct json *o, const char *key);     /* default: 0 */
double cli_json_measure(const struct json *o, const char *key); /* default: -1, shown as "-" */
int64_t cli_json_time(const struct json *o, const char *key);   /* microseconds; default: 0 */
bool cli_json_null(const struct json *o, const char *key);      /* absent or null */
/* Prints the document as indented JSON, with a final newline. */
void cli_view_json(struct cli_view *v, const struct json *root);
/* Each view prints one response of the API. List views take the whole response ({"runs": […]}). */
void cli_view_runs(struct cli_view *v, const struct json *list);
void cli_view_run(struct cli_view *v, const struct json *run);
/* Prints each line of the text as a row of that page, with the name beside the first. */
void cli_view_lines(struct cli_view *v, const char *name, struct str text);
/* The same for lines of a log: it drops their colours, and shortens long ones. */
void cli_view_log_end(struct cli_view *v, const char *name, struct str text);
/* Keeps about `most` bytes (at least 8) of a longer text: its beginning, "..." and its end. */
void cli_cut_middle(struct buf *text, size_t most);
void cli_view_counts(struct cli_view *v, const struct json *counts); /* run counts by state */
void cli_view_batches(struct cli_view *v, const struct json *list);
void cli_view_workers(struct cli_view *v, const struct json *list);
void cli_view_worker(struct cli_view *v, const struct json *worker);
void cli_view_jobs(struct cli_view *v, const struct json *list);
void cli_view_job(struct cli_view *v, const struct json *job);
void cli_view_files(struct cli_view *v, const struct json *list);
void cli_view_caches(struct cli_view *v, const struct json *list);
void cli_view_nodes(struct cli_view *v, const struct json *list);
void cli_view_members(struct cli_view *v, const struct json *list);
void cli_view_table(struct cli_view *v, const struct json *list);
/* Prints a list in any output format but the table: the whole response `list` as JSON, or the
 * member `key` of each element of `array` (after "kind/" with -o name, unless kind is NULL).
 * Returns false, having printed nothing, if the caller has to print a table. */
bool cli_no_table(struct cli_view *v, const struct json *list, const struct json *array,
                  const char *kind, const char *key);
void cli_view_audit(struct cli_view *v, const struct json *list);
void cli_view_callbacks(struct cli_view *v, const struct json *list);
void cli_view_deliveries(struct cli_view *v, const struct json *list);
void cli_view_delivery(struct cli_view *v, const struct json *d);
void cli_view_triggers(struct cli_view *v, const struct json *list);
void cli_view_schedule(struct cli_view *v, const struct json *list);
/* Does this response with a list of triggers contain a schedule? */
bool cli_has_schedule(const struct json *list);
void cli_view_secrets(struct cli_view *v, const struct json *list);
void cli_view_contexts(struct cli_view *v, const struct json *list);
void cli_view_node(struct cli_view *v, const struct json *node);
void cli_view_profiles(struct cli_view *v, const struct json *root);
void cli_view_profile(struct cli_view *v, const struct json *root);
void cli_view_advice(struct cli_view *v, const struct json *root);
void cli_view_savings(struct cli_view *v, const struct json *savings);
void cli_view_explain(struct cli_view *v, const struct json *root);
/* Adds a run's line of `agent top` to a table with cli_top_heads. samples is the API's response
 * with the run's samples, or NULL. Rates are computed from the last two samples. */
extern const char *const cli_top_heads[];
void cli_view_top_row(struct cli_table *t, const struct json *run, const struct json *samples);
void cli_view_history(struct cli_view *v, const struct json *root);
void cli_view_images(struct cli_view *v, const struct json *list);
void cli_view_status(struct cli_view *v, const struct json *status);
/* Prints the top of the status page: problems that need attention, each with the command that shows
 * more. */
void cli_view_attention(struct cli_view *v, const struct json *status);
/* Appends the run's progress, escaped: "42% page 7 of 19". Returns false if the run has reported
 * none. */
bool cli_run_progress(struct buf *out, const struct json *run);
/* Returns the time until which a queued run is delayed or waits for its retry; 0: none. */
int64_t cli_run_due_us(const struct json *run, int64_t now_us);
enum cli_colour cli_state_colour(struct str state);
/* Add the cells RESULT and TIME of a run, which may be NULL. */
void cli_add_result_cell(struct cli_view *v, struct cli_table *t, const struct json *run);
void cli_add_time_cell(struct cli_view *v, struct cli_table *t, const struct json *run);
/* Fills an empty buffer with the node's processor features that matter for placement: "aes,sha". */
void cli_text_features(struct buf *out, const struct json *node);

/* Prints the quotas in the response's member "quotas", with their current use (cli_view_quotas.c).
 */
void cli_view_quotas(struct cli_view *v, const struct json *root);
/* Prints the response of GET /v1/pools (cli_view_pools.c). */
void cli_view_pools(struct cli_view *v, const struct json *root);

/* ---- pipelines, as GET /v1/runs/ID/pipeline describes them (cli_view_pipeline.c) ---- */

/* Adds a step to a table with cli_step_heads. items is a list of a batch's runs and nodes the list
 * of nodes; both may be NULL. */
extern const char *const cli_step_heads[];
void cli_view_step_row(struct cli_view *v, struct cli_table *t, const struct json *step,
                       const struct json *items, const struct json *nodes);
/* Has this step a run that no other step's run follows or replaces? */
bool cli_step_is_last(const struct json *step);
/* Returns the run of the first step that failed, or NULL. */
const struct json *cli_pipeline_find_failure(const struct json *pipeline);
/* Appends "pipeline ID failed: encode failed". */
void cli_pipeline_describe(struct buf *out, const struct json *pipeline);
/* Appends lines that say why steps failed or were skipped, and which commands help. */
void cli_pipeline_advise(struct buf *out, const struct json *pipeline);
/* Fills an empty buffer with "1 of 4 steps, 9s: encode 3 of 8". Returns the percentage done. */
unsigned cli_pipeline_add_progress(struct buf *out, const struct json *pipeline, int64_t now_us);
/* Returns a batch's counts by state, or NULL if the record is not a batch. */
const struct json *cli_batch_counts(const struct json *run);
/* Appends the strings of a JSON array, unescaped. */
void cli_text_join(struct buf *out, const struct json *words, const char *between);

/* ---- disks, volumes and devices as text; the caller escapes it (cli_view_data.c) ---- */

/* Appends the node's usable volumes, and its count of usable devices of each kind:
 * "data(ro),shared,2*nvidia.com/gpu". */
void cli_data_offered(struct buf *out, const struct json *node);
/* Appends a device as "nvidia.com/gpu=GPU-abc". */
void cli_data_device(struct buf *out, const struct json *device);
/* Calls fn with a message for each unusable disk, volume, device and device description (CDI) file
 * of the node. */
void cli_data_each_out(const struct json *node, void (*fn)(void *arg, struct str text), void *arg);

/* ---- workers as text; the caller escapes it (cli_view_workers.c) ---- */

/* Appends a worker's state, with the reason if it has one: "idle", "ended (revision)". */
void cli_worker_state(struct buf *out, const struct json *worker);
/* Appends which worker served the run, as "ID, its 312th run"; nothing if the run had no worker. */
void cli_worker_of_run(struct buf *out, const struct json *run);

/* ---- requests and responses (cli_request.c) ---- */

enum {
    /* the most bytes of a one-off run's job document in a URL's query, after escaping */
    CLI_SPEC_MAX = 6 * 1024,
    CLI_SUBMIT_MAX = 8 * 1024, /* the same for the options of a job's run; nodes accept no more */
};

/* Turns an error response into a message: the "detail" and the field errors in its JSON body, or
 * else the HTTP status. Sets e and returns -EREMOTEIO. code (64 bytes, or NULL) receives the
 * error's name from the body, e.g. "unknown_job". */
int cli_problem(int status, struct str body, char *code, struct err *e);
/* Writes the job document of a one-off run from the options of `agent submit IMAGE`. step_dir is
 * the working directory of a step without --workdir, or "". Returns -EINVAL for a bad option. */
int cli_submit_document(const struct cli_args *a, const char *step_dir, struct buf *out,
                        struct err *e);
/* Splits the value of --volume; the results point into it. Returns 0 or -EINVAL. */
int cli_submit_split_volume(const char *value, struct str *ret_name, const char **ret_dir,
                            struct err *e);
/* Writes the per-run options of `agent submit JOB` as JSON, or nothing if none were given. Returns
 * -EINVAL for a bad option. */
int cli_submit_run_options(const struct cli_args *a, struct buf *out, struct err *e);
/* Returns the name of the first given option that only `agent submit IMAGE` accepts and `agent
 * submit JOB` does not, or NULL. */
const char *cli_submit_image_flag(const struct cli_args *a);
/* Has the run reached a final state (succeeded, failed, timed_out, cancelled or lost)? */
bool cli_run_ended(const struct json *run);
/* Returns the exit code of `submit --wait` for an ended run, and appends an explanation for stderr
 * to *why (nothing if the program simply exited by itself). */
int cli_run_exit(const struct json *run, struct buf *why);

/* ---- job documents in a file (cli_documents.c) ---- */

/* Turns relaxed JSON into strict JSON in place, by overwriting comments and trailing commas with
 * spaces. Positions are kept, so the parser's error locations stay right. */
void cli_documents_relax(char *text, size_t n);
/* Does the text begin like JSON rather than YAML? */
bool cli_documents_are_json(struct str text);
/* Appends each document of a YAML text as JSON and a newline. Returns 0, -ENOBUFS, or -EINVAL with
 * a message such as "line 3, column 7: …". */
int cli_yaml_to_json(struct str text, struct buf *out, struct err *e);
/* Appends each JSON value in text as a YAML document that is safe for a terminal. *documents counts
 * the documents; all but the first are preceded by "---". Returns -EINVAL if the text is not JSON.
 */
int cli_json_to_yaml(struct str text, size_t *documents, struct buf *out);
/* Takes the next JSON value from a text that may hold several. Returns 1 with *ret_doc set, 0 at
 * the end, or -EINVAL. */
int cli_documents_next(struct str *rest, struct str *ret_doc, struct err *e);
/* Returns the first --label (KEY or KEY=VALUE) that the job lacks, or NULL. */
const char *cli_find_missing_label(const struct cli_args *a, const struct json *job);

/* ---- comparing two documents of a job (cli_diff.c) ---- */

/* Do two API responses about a job hold the same document, apart from metadata such as the
 * revision? */
bool cli_documents_same(const struct json *a, const struct json *b);
/* Appends a line for each value that is removed or added: "- limits.cpus: 1", "+ limits.cpus: 2".
 */
void cli_documents_diff(struct cli_view *v, const struct json *old, const struct json *now);
/* Fills an empty buffer with the top-level fields that differ, unescaped: "image,env". */
void cli_documents_name_changes(struct buf *out, const struct json *old, const struct json *now);

/* ---- revisions (cli_view_revisions.c) ---- */

/* Prints the first `limit` elements of an array of revisions. */
void cli_view_revisions(struct cli_view *v, const struct json *array, size_t limit);
void cli_view_comparison(struct cli_view *v, const struct json *from, const struct json *to);
void cli_view_rollback(struct cli_view *v, const struct json *before, const struct json *answer);

#endif
