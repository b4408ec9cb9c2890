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

enum cli_id {
    CLI_SERVE,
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
    CLI_CANCEL,
    CLI_RETRY,
    CLI_DEBUG,
    CLI_PAUSE,
    CLI_RESUME,
    CLI_FAILED,
    CLI_APPLY,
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
    CLI_AUDIT,
    CLI_EVENTS,
    CLI_SECRET,
    CLI_TOKEN,
    CLI_QUOTA,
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
    CLI_COMMANDS, /* how many */
};

/* What a command's arguments are, for completion. */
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
    const char *value; /* what stands for the value in help; NULL: a switch */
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
    const char *usage;   /* after "agent NAME" */
    const char *summary; /* one line, no full stop */
    const char *text;    /* paragraphs, '\n' between them */
    const struct cli_option *options;
    size_t options_len;
    unsigned groups;
    unsigned args_min, args_max;
    bool rest; /* takes words after "--" */
    enum cli_words words;
    const char *list; /* CLI_WORD_LIST, or first words beside the others: "ls rm prune" */
    const char *then; /* the command that lists what may stand behind these: "secret ls -q" */
    const struct cli_example *examples;
    size_t examples_len;
};

extern const struct cli_command cli_commands[CLI_COMMANDS]; /* by enum cli_id */
extern const struct cli_option cli_common_options[];
extern const unsigned cli_common_groups[]; /* 0: every command */
extern const size_t cli_common_options_len;

/* NULL when there is none. */
const struct cli_command *cli_command_find(struct str name);
/* By a word of its neighbours': ps, kill. NULL: nobody calls a command so. */
const struct cli_command *cli_command_synonym(struct str name);
/* The command that was probably meant, or NULL. */
const struct cli_command *cli_command_guess(struct str name);
/* The i-th option of a command, its own first, then those of its groups; NULL at the end. */
const struct cli_option *cli_command_option(const struct cli_command *c, size_t i);

/* ---- command lines (cli_args.c) ---- */

/* xargs gives several thousand ids at a time. */
enum { CLI_GIVEN_MAX = 512, CLI_POS_MAX = 16384 };

struct cli_given {
    const struct cli_option *option;
    const char *value; /* NULL for a switch */
};

/* Everything points into argv. */
struct cli_args {
    const struct cli_command *command; /* NULL: none was named */
    const char *word;                  /* the command as typed */
    size_t given_len;
    size_t pos_len;
    char **rest; /* after "--" */
    size_t rest_len;
    bool rest_given; /* there was a "--" */
    struct cli_given given[CLI_GIVEN_MAX];
    const char *pos[CLI_POS_MAX];
};

/* argv[1..] into *ret. -EINVAL: e says what is wrong (unknown option with the nearest known one,
 * a value missing, too few or too many arguments). With --help nothing else is checked.
 * ret->command is set also on failure when it could be found. */
int cli_args_parse(int argc, char **argv, struct cli_args *ret, struct err *e);
bool cli_args_has(const struct cli_args *a, const char *option);
/* The last value given, or NULL. */
const char *cli_args_value(const struct cli_args *a, const char *option);
/* All values in turn; start with *i = 0. NULL at the end. */
const char *cli_args_next(const struct cli_args *a, const char *option, size_t *i);

/* ---- help, completion, manual (cli_help.c, cli_man.c) ---- */

void cli_help_all(struct buf *out);
void cli_help_command(const struct cli_command *c, struct buf *out);
void cli_man(struct buf *out);      /* agent(8), roff */
void cli_man_conf(struct buf *out); /* agent.conf(5), roff */
/* shell: "bash", "zsh", "fish"; -EINVAL otherwise. */
int cli_completion(struct str shell, struct buf *out);

/* ---- names (cli_names.c) ---- */

enum cli_scheme { CLI_SCHEME_NONE, CLI_SCHEME_HTTP, CLI_SCHEME_HTTPS };

/* host:port, host, :port, [v6]:port, with or without "http://" or "https://" and a final "/".
 * -EINVAL. */
int cli_addr_parse(const char *text, char *host, size_t host_cap, uint16_t *ret_port,
                   enum cli_scheme *ret_scheme, struct err *e);
/* "127.0.0.1:7575", "[::1]:7575". */
void cli_addr_format(const char *host, uint16_t port, char *dst, size_t cap);
/* Do two addresses name one host and port? */
bool cli_addr_same(const char *a, const char *b);
/* A name with '/', ':' or '@' is an image, any other a job. */
bool cli_is_image(struct str name);
/* The whole reference, with the registry's HOST:PORT if there was one: the node knows whose it is.
 */
void cli_image_format(struct buf *out, struct str said, const struct image_ref *ref);
/* An image's name out of an archive without the registry that it came from: the first part goes
 * when it has a dot or a colon or is "localhost", and so does Docker Hub's "library/". */
struct str cli_image_strip(struct str image);
/* Does a full run id begin or end with these characters (any case)? At least 4. */
bool cli_run_matches(struct str id, struct str abbreviated);
/* A duration as older nodes read it, too; another text as it is. */
enum { CLI_DURATION_CAP = 64 };
const char *cli_duration(const char *text, char dst[CLI_DURATION_CAP]);
/* Percent-encodes all but unreserved characters (and '/' when slash). */
void cli_escape_url(struct buf *out, struct str s, bool slash);
/* Percent-encodes what no query may have: "a=1&b=x y" keeps its signs. */
void cli_escape_query(struct buf *out, struct str s);
/* The Content-Type that a sender would give a web hook's body: a form's or JSON's; NULL: empty. */
const char *cli_payload_type(struct str body);

/* ---- text for people (cli_text.c) ---- */

/* Appends s without anything that moves a terminal: control characters, C1, DEL, bidirectional
 * overrides and bytes that are not UTF-8 come out as \x1b, \u202e. Newline and tab too. */
void cli_text_safe(struct buf *out, struct str s);
/* The same for a stream that comes in pieces, and may have colours and lines. All zero at first. */
struct cli_terminal_text {
    char held[64]; /* the beginning of a sequence */
    size_t len;
    bool keeps_lines;  /* a carriage return ends its line, which the next one would overwrite */
    bool in_line;      /* with keeps_lines: the present line has text */
    bool after_return; /* and that line has ended so */
};
void cli_terminal_text_add(struct cli_terminal_text *t, struct str piece, struct buf *out);
/* The same for JSON that was written to out from `from` on: \u009b, which means what it was. */
void cli_text_json(struct buf *out, size_t from);
/* Is this JSON or YAML free of such characters, but for those below the blank, which both escape?
 */
bool cli_text_is_safe_document(struct str s);
/* One word as a shell would read it again, in quotes where it needs them. */
void cli_text_shell(struct buf *out, struct str word);
/* Columns that the text takes on a terminal (code points; safe text only). */
size_t cli_text_width(struct str s);
/* "4s", "3m", "5h", "2d", "6w", "3y": how long ago; "-" when then is 0. */
void cli_text_age(struct buf *out, int64_t now_us, int64_t then_us);
/* Seconds for people: "850 ms", "12.4 s", "3m 20s". */
void cli_text_seconds(struct buf *out, double seconds);
void cli_text_bytes(struct buf *out, double bytes);
/* Words wrapped to the width, each line behind an indent. '\n' begins a new paragraph line. */
void cli_text_wrap(struct buf *out, const char *text, unsigned indent, unsigned width);

/* ---- tables (cli_table.c) ---- */

enum cli_colour { CLI_PLAIN, CLI_RED, CLI_GREEN, CLI_YELLOW, CLI_BLUE, CLI_DIM, CLI_BOLD };
enum { CLI_COLUMNS_MAX = 16, CLI_TABLE_MAX = 64 * 1024 * 1024 };

struct cli_table {
    const char *heads[CLI_COLUMNS_MAX]; /* '>': aligned to the right; then a digit: left out when
                                           the terminal is too narrow, 1 first */
    size_t columns;
    struct buf text;  /* the cells' text, safe, one after another */
    struct buf cells; /* struct cli_cell each */
};

/* heads: NULL-terminated. */
void cli_table_init(struct cli_table *t, const char *const *heads);
void cli_table_release(struct cli_table *t);
/* Cells come row by row. The text is made safe. */
void cli_table_cell(struct cli_table *t, enum cli_colour colour, struct str text);
void cli_table_cellf(struct cli_table *t, enum cli_colour colour, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* Appends the table to v->out: columns as wide as needed, two spaces between. 0 or the sticky error
 * of a buffer. */
struct cli_view;
int cli_table_render(const struct cli_table *t, const struct cli_view *v);
/* For rows in the order of their "name": the element of the array that comes after `last`. NULL
 * stands for the beginning and the end. */
const struct json *cli_next_by_name(const struct json *array, const struct json *last);
/* Escape sequences, "" when off. */
const char *cli_colour_on(enum cli_colour c, bool on);
const char *cli_colour_off(bool on);

/* ---- views of the server's JSON (cli_view*.c) ---- */

enum cli_format { CLI_FORMAT_TABLE, CLI_FORMAT_JSON, CLI_FORMAT_NAME, CLI_FORMAT_QUIET };

struct cli_view {
    struct buf *out;
    enum cli_format format;
    bool heads;
    bool colour;
    size_t width;   /* of the terminal; 0: no limit */
    int64_t now_us; /* wall clock, for ages */
    size_t *widths; /* a table in pages: its columns so far, which never shrink; else NULL */
};

/* "table", "json", "yaml", "name". Views write JSON for "yaml", and *ret_yaml says that it is to be
 * converted. -EINVAL. */
int cli_format_parse(const char *text, enum cli_format *ret, bool *ret_yaml, struct err *e);
/* Readers with a default. */
struct str cli_json_str(const struct json *o, const char *key); /* "" */
double cli_json_num(const struct json *o, const char *key);     /* 0 */
int64_t cli_json_time(const struct json *o, const char *key);   /* microseconds; 0 */
bool cli_json_null(const struct json *o, const char *key);      /* absent or null */
/* The document again, indented, with a newline. */
void cli_view_json(struct cli_view *v, const struct json *root);
/* One answer each; list answers take the whole answer ({"runs": […]}). */
void cli_view_runs(struct cli_view *v, const struct json *list);
void cli_view_run(struct cli_view *v, const struct json *run);
void cli_view_counts(struct cli_view *v, const struct json *counts); /* of runs, by state */
void cli_view_batches(struct cli_view *v, const struct json *list);
void cli_view_workers(struct cli_view *v, const struct json *list);
void cli_view_worker(struct cli_view *v, const struct json *worker);
void cli_view_jobs(struct cli_view *v, const struct json *list);
void cli_view_job(struct cli_view *v, const struct json *job);
void cli_view_files(struct cli_view *v, const struct json *list);
void cli_view_caches(struct cli_view *v, const struct json *list);
void cli_view_nodes(struct cli_view *v, const struct json *list);
/* The table's rows of images, as far as others hold them only. */
void cli_view_elsewhere(struct cli_view *v, const struct json *list, const struct json *table);
void cli_view_members(struct cli_view *v, const struct json *list);
void cli_view_table(struct cli_view *v, const struct json *list);
/* Prints a list in every format but the table. False: a table is wanted. */
bool cli_no_table(struct cli_view *v, const struct json *list, const struct json *array,
                  const char *kind, const char *key);
void cli_view_audit(struct cli_view *v, const struct json *list);
void cli_view_callbacks(struct cli_view *v, const struct json *list);
void cli_view_deliveries(struct cli_view *v, const struct json *list);
void cli_view_delivery(struct cli_view *v, const struct json *d);
void cli_view_triggers(struct cli_view *v, const struct json *list);
void cli_view_schedule(struct cli_view *v, const struct json *list);
/* Is one of the listed triggers a schedule? */
bool cli_has_schedule(const struct json *list);
void cli_view_secrets(struct cli_view *v, const struct json *list);
void cli_view_contexts(struct cli_view *v, const struct json *list);
void cli_view_node(struct cli_view *v, const struct json *node);
void cli_view_profiles(struct cli_view *v, const struct json *root);
void cli_view_profile(struct cli_view *v, const struct json *root);
void cli_view_advice(struct cli_view *v, const struct json *root);
void cli_view_explain(struct cli_view *v, const struct json *root);
/* A line of `agent top` in a table of cli_top_heads. samples: the answer about the run's samples;
 * NULL: there is none. Rates are of the last two. */
extern const char *const cli_top_heads[];
void cli_view_top_row(struct cli_table *t, const struct json *run, const struct json *samples);
void cli_view_history(struct cli_view *v, const struct json *root);
void cli_view_images(struct cli_view *v, const struct json *list);
void cli_view_status(struct cli_view *v, const struct json *status);
/* The head of the status page: what needs a look, and the command that shows more of it. */
void cli_view_attention(struct cli_view *v, const struct json *status);
/* Appends "42% page 7 of 19", safe. False: the run's job has said nothing. */
bool cli_run_progress(struct buf *out, const struct json *run);
/* The time that a queued run waits for, because it is put off or is to be retried; 0: none. */
int64_t cli_run_due_us(const struct json *run, int64_t now_us);
enum cli_colour cli_state_colour(struct str state);

/* An object with the member "quotas" (cli_view_quotas.c). */
void cli_view_quotas(struct cli_view *v, const struct json *root);

/* ---- disks, volumes and devices in words (cli_view_data.c); the text is not yet safe ---- */

/* "41,200". */
void cli_data_count(struct buf *out, double n);
/* Appends what a node can give to runs: "data(ro),shared,2*nvidia.com/gpu". */
void cli_data_offered(struct buf *out, const struct json *node);
/* Appends a device as "nvidia.com/gpu=GPU-abc". */
void cli_data_device(struct buf *out, const struct json *device);
/* Calls fn with a sentence for each disk, volume, device and CDI file of the node that is out. */
void cli_data_each_out(const struct json *node, void (*fn)(void *arg, struct str text), void *arg);

/* ---- workers in words (cli_view_workers.c); the text is not yet safe ---- */

/* Appends "idle", or "ended (revision)". */
void cli_worker_state(struct buf *out, const struct json *worker);
/* Appends "ID, its 312th run"; nothing when the run had no worker. */
void cli_worker_of_run(struct buf *out, const struct json *run);

/* ---- answers and requests (cli_request.c) ---- */

enum {
    CLI_SPEC_MAX = 6 * 1024,   /* of a one-off's document in the query, escaped */
    CLI_SUBMIT_MAX = 8 * 1024, /* with the options of a job's run; nodes take no longer ones */
};

/* The sentence for an answer that is no success: the problem document's detail and field errors, or
 * the status. Returns -EREMOTEIO with e set; code (may be NULL, cap 64) gets the problem's code. */
int cli_problem(int status, struct str body, char *code, struct err *e);
/* The document of a one-off from the flags of `agent submit IMAGE`. -EINVAL. */
int cli_submit_document(const struct cli_args *a, struct buf *out, struct err *e);
/* The options of one run of a job; nothing when there are none. -EINVAL. */
int cli_submit_run_options(const struct cli_args *a, struct buf *out, struct err *e);
/* Flags that only make sense for an image: the first one given, or NULL. */
const char *cli_submit_image_flag(const struct cli_args *a);
/* Is the run over? */
bool cli_run_ended(const struct json *run);
/* The exit code that `submit --wait` ends with, and the sentence for stderr in *why (empty when the
 * program simply ended by itself). */
int cli_run_exit(const struct json *run, struct buf *why);

/* ---- job documents in a file (cli_documents.c) ---- */

/* Comments, and commas before a closing bracket, become blanks: places stay as they are. */
void cli_documents_relax(char *text, size_t n);
/* Does the first document begin as one of JSON? */
bool cli_documents_are_json(struct str text);
/* Appends each document of a YAML text as JSON and a newline. -EINVAL: e says "line 3, column 7:
 * …"; -ENOBUFS, -ENOMEM. */
int cli_yaml_to_json(struct str text, struct buf *out, struct err *e);
/* Appends each JSON value of a text as a YAML document that is safe for a terminal. *documents
 * counts them: "---" stands before all but the first. -EINVAL: the text is no JSON. */
int cli_json_to_yaml(struct str text, size_t *documents, struct buf *out);
/* The next JSON value of a text of several: 1 and *ret_doc, 0 at the end, -EINVAL. */
int cli_documents_next(struct str *rest, struct str *ret_doc, struct err *e);

/* ---- two documents of a job (cli_diff.c) ---- */

/* Are these two answers about a job the same document? */
bool cli_documents_same(const struct json *a, const struct json *b);
/* Appends a line for each value that goes ("- limits.cpus: 1") and that comes ("+ limits.cpus: 2").
 */
void cli_documents_diff(struct cli_view *v, const struct json *old, const struct json *now);

#endif
