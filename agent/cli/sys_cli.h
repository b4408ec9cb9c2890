/*
 * sys_cli - what the commands share: the context of one call, HTTP to a node, the terminal.
 */
#ifndef AGENT_CLI_SYS_CLI_H
#define AGENT_CLI_SYS_CLI_H

#include <limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "agent/cli/cli_internal.h"
#include "common/http1.h"
#include "common/loop/tls.h"
#include "common/token.h"

enum {
    CLI_ANSWER_MAX = 64 * 1024 * 1024, /* bytes of an answer that is held in memory */
    CLI_TARGET_MAX = 16 * 1024,        /* bytes of a path with its query */
    CLI_CONNECT_MS = 5000,             /* for a connection, and again for its TLS handshake */
    CLI_ADDR_CAP = 280,
    CLI_CONTEXT_CAP = STR_NAME_MAX + 2, /* a context's name, and the newline of its file */
};

/* AGENT_ADDR, AGENT_CA and AGENT_TOKEN, wherever they were found. "": it was not said. */
struct cli_access {
    char addr[CLI_ADDR_CAP];
    char ca[PATH_MAX];
    char token[1024];
};

struct cli_ctx {
    struct cli_args args;
    struct cli_access access; /* options win over it */
    char host[256];
    uint16_t port;
    char addr[CLI_ADDR_CAP];    /* for messages */
    char token[TOKEN_TEXT_CAP]; /* "": none is shown */
    struct tls_context *tls;    /* NULL: plain HTTP */
    const char *tls_name;       /* that the node's certificate must have; NULL: host */
    unsigned answer_ms;         /* how long an answer may take; 0: for ever */
    struct cli_http *http;      /* the connection of cli_call(); commands for a node have it */
    const char *ca;             /* the file of authorities that was named, or NULL */
    struct buf out;             /* what goes to stdout at the end */
    struct cli_view view;       /* writes to out */
    cli_files_fn *files;        /* for `agent config check` */
    cli_scan_fn *scan;          /* for `agent doctor` */
    bool yaml;                  /* the JSON in out is printed as YAML */
    size_t yaml_documents;      /* so many have been printed */
    bool tty_err;
    bool warned_of_outdated;
    bool closed; /* stdout takes no more: whatever goes on and on has to end */
};

/* ---- the context (sys_io.c, sys_connect.c) ---- */

/* Prints "agent: TEXT" to stderr. Returns code. */
int cli_fail(int code, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* With -o yaml, the JSON in ctx->out becomes YAML. cli_print() does it by itself. */
void cli_convert(struct cli_ctx *ctx);
/* Writes ctx->out to stdout and empties it. Returns code, or CLI_EXIT_FAILED when it failed. */
int cli_print(struct cli_ctx *ctx, int code);
/* read() and write() that wait where somebody else has made the descriptor non-blocking: terminals
 * and pipes are shared. cli_write() writes all of it: 0 or -Exxx. */
ssize_t cli_read(int fd, void *p, size_t n);
int cli_write(int fd, const void *p, size_t n);
/* For what a job wrote or got, on stdout or stderr: a terminal gets no commands from it. */
int cli_write_foreign(int fd, struct str piece);
/* The same for a log, output or payload on stdout: on a terminal no line overwrites another. */
int cli_write_stored(struct str piece);
/* A file that the user named; "-" is stdin. */
int cli_open_input(const char *file, int *ret_fd, struct err *e);
/* All of it, as far as out's cap allows. */
int cli_read_input(const char *file, struct buf *out, struct err *e);
/* What --payload or --data says; when neither is there, otherwise. */
int cli_read_payload(const struct cli_args *a, const char *otherwise, struct buf *out,
                     struct err *e);
/* Has each --header the form "Name: value"? -EINVAL. */
int cli_check_headers(const struct cli_args *a, struct err *e);
/* Prepares the connection to the node at addr; `from` names where that came from, for errors. The
 * authority and the token are those of the options, or else of ctx->access. */
int cli_connect(struct cli_ctx *ctx, const char *addr, const char *from, struct err *e);
/* cli_connect() to the node that the options, the environment or the context name. */
int cli_use_node(struct cli_ctx *ctx, struct err *e);
/* Makes the text the token that requests show. -EINVAL: it is none. */
int cli_use_token(struct cli_ctx *ctx, struct str text, const char *from, struct err *e);
/* "auto", "always", "never" of --progress. -EINVAL. */
int cli_wants_progress(const struct cli_ctx *ctx, bool *ret, struct err *e);

/* ---- whose stdin is (sys_stdin.c) ---- */

/* May there be something for a command that waits? Not on a terminal, /dev/null, a closed one. */
bool cli_stdin_is_payload(void);
/* A regular file that nobody has read from yet. Somewhere within a file is the list of a loop, or
 * the script that a shell reads. */
bool cli_stdin_is_fresh_file(void);
/* Is stdin a pipe that only we read, and that brings something? It does in a shell's pipeline, and
 * when bytes come within a moment. The pipe of ssh or of a CI runner may be silent for ever. */
bool cli_stdin_is_pipeline(void);
/* Has a pipe or socket that was made for this command bytes that nobody has read? */
bool cli_stdin_is_ignored(void);

/* ---- the progress line (sys_terminal.c) ---- */

struct cli_progress {
    bool on;
    bool tty;         /* one line that is redrawn; else lines */
    bool shown;       /* something stands on the line */
    bool taken;       /* a run's text without a newline stands there: it would be wiped out */
    uint64_t next_us; /* not before */
};

void cli_progress_init(struct cli_progress *p, bool on);
/* Is it time for a new text? */
bool cli_progress_due(const struct cli_progress *p);
void cli_progress_show(struct cli_progress *p, const char *text);
/* This was written to fd: another one's line, when both are terminals, until it ends. */
void cli_progress_wrote(struct cli_progress *p, int fd, struct str data);
/* Takes the line away. */
void cli_progress_clear(struct cli_progress *p);
bool cli_is_tty(int fd);
/* Waits between two pictures. True: the user pressed q. */
bool cli_pause(int ms);
/* Appends a line of stdin. A terminal shows the prompt, and not what is typed. */
int cli_read_secret(const char *prompt, struct buf *out, struct err *e);
/* One on which a line can be drawn again: not TERM=dumb, as in an editor's shell. */
bool cli_can_redraw(int fd);
/* "[#####     ]" of 20 columns. */
void cli_progress_bar(struct buf *out, uint64_t done, uint64_t total);

/* ---- HTTP (uv_http.c, sys_dial.c) ---- */

/* Connects to ctx->host, waiting. The error says how to start or name a node. */
int cli_dial(const struct cli_ctx *ctx, int *ret_fd, struct err *e);

struct cli_http; /* a connection to the node; connects when it is needed */

/* Reads up to n bytes of a body into p: the count, 0 at the end, -Exxx with e set. */
typedef ssize_t cli_source_fn(void *arg, void *p, size_t n, struct err *e);
/* Takes a piece of an answer's body. 0, or -Exxx to stop. */
typedef int cli_sink_fn(void *arg, struct str data, struct err *e);

struct cli_request {
    const char *method;
    const char *target;    /* path and query, escaped */
    const char *type;      /* Content-Type, or NULL */
    const char *headers;   /* more lines, each with CRLF; or NULL */
    struct str body;       /* when source is NULL */
    cli_source_fn *source; /* a streamed body */
    void *source_arg;
    bool has_length; /* of the source; else chunked */
    uint64_t length;
};

/* -ENOMEM. */
int cli_http_new(const struct cli_ctx *ctx, struct cli_http **ret, struct err *e);
struct cli_http *cli_http_free(struct cli_http *h); /* returns NULL */
static inline void cli_http_cleanup(struct cli_http **h)
{
    *h = cli_http_free(*h);
}
#define AUTO_HTTP __attribute__((cleanup(cli_http_cleanup)))

/* Sends the request and reads the head of its answer: 0, then see cli_http_status(). A
 * connection that was kept alive and has gone meanwhile is made again for requests without a
 * source. -ECONNREFUSED and the like: nobody answers; -ECONNRESET, -EPIPE: lost on the way. */
int cli_http_request(struct cli_http *h, const struct cli_request *req, struct err *e);
/* As cli_http_request(), but does not wait for the answer: pump until the head is there. */
int cli_http_begin(struct cli_http *h, const struct cli_request *req, struct err *e);
/* The answer's status, also when the connection broke since; 0 until its head has come. */
int cli_http_status(const struct cli_http *h);
struct str cli_http_location(const struct cli_http *h); /* the answer's header; may be empty */
/* Whatever waits on this connection ends with -EINTR once there is something to read from fd. */
void cli_http_stop_on(struct cli_http *h, int fd);
/* For poll(2). When cli_http_pending() says so, pump without waiting for it. */
int cli_http_fd(const struct cli_http *h);
bool cli_http_pending(const struct cli_http *h);
/* Gives the sink what has come in, without waiting: 1 the answer is over, 0 there may
 * be more, -Exxx. */
int cli_http_pump(struct cli_http *h, cli_sink_fn *sink, void *arg, struct err *e);
/* The whole rest of the answer, waiting. */
int cli_http_drain(struct cli_http *h, cli_sink_fn *sink, void *arg, struct err *e);
/* Appends the whole rest to out. */
int cli_http_body(struct cli_http *h, struct buf *out, struct err *e);
/* Request and answer in one. *ret_status is set when all of it came. */
int cli_http_call(struct cli_http *h, const struct cli_request *req, struct buf *answer,
                  int *ret_status, struct err *e);

/* ---- the environment (sys_env.c); before any thread ---- */

/* Set and not empty, or NULL. */
const char *cli_variable(const char *name);
/* Fills a zeroed *ret from a context, the environment or the client's file; the head of sys_env.c
 * has their order. It may stay empty. */
int cli_access_find(const struct cli_args *a, struct cli_access *ret, struct err *e);
int cli_access_from_variables(struct cli_access *ret, struct err *e);
/* The name of the first of the three variables that is set, or NULL. */
const char *cli_access_variable(void);
/* Appends ~/.config/agent, or the directory of a context (may be NULL) in it, and then `below`.
 * -ENOENT: there is no home; -EINVAL: the context's name is none. */
int cli_config_path(struct buf *ret, const char *below, const char *context, struct err *e);
int cli_context_read(const char *name, struct cli_access *ret, struct err *e); /* -ENOENT */
void cli_context_current(char dst[CLI_CONTEXT_CAP]);                           /* "": none is */

/* Saves ctx's node and token, with these authorities (PEM, or empty), as the current context
 * (sys_login.c). */
int cli_context_save(const struct cli_ctx *ctx, const char *name, struct str authorities,
                     struct err *e);
/* A new token, and its hash in *t (sys_token.c). -ENOMEM. */
int cli_token_make(struct token *t, char text[TOKEN_TEXT_CAP]);

/* ---- one request, one answer (sys_call.c) ---- */

/* Appends "/v1/jobs/", the name escaped, "/runs". */
void cli_target(struct buf *target, const char *before, struct str name, const char *after);
/* Appends a parameter to the query; nothing when value is NULL. */
void cli_target_add(struct buf *target, const char *name, const char *value);
/* Appends the option's value as a parameter of the same name; nothing when it was not given. */
void cli_target_option(const struct cli_ctx *ctx, struct buf *target, const char *option);

/* A JSON answer with a 2xx status; anything else is an error whose sentence is the server's. body
 * may be empty. ret_doc may be NULL; *ret_status (may be NULL) is set whenever an answer came. */
int cli_call(struct cli_ctx *ctx, const char *method, const char *target, struct str body,
             struct json_doc **ret_doc, int *ret_status, struct err *e);
int cli_get(struct cli_ctx *ctx, const char *target, struct json_doc **ret_doc, struct err *e);
/* As cli_call(), with a type and headers of its own. */
int cli_call_as(struct cli_ctx *ctx, const struct cli_request *req, struct json_doc **ret_doc,
                int *ret_status, struct err *e);
/* Gives the sink what a 200 brings, as it comes; anything else is an error as above. *ret_status: 0
 * when no answer came. */
int cli_stream(struct cli_ctx *ctx, const struct cli_request *req, cli_sink_fn *sink, void *arg,
               int *ret_status, struct err *e);
/* Gets a document and prints what view makes of it. Returns the exit code. */
int cli_show(struct cli_ctx *ctx, const char *target,
             void (*view)(struct cli_view *v, const struct json *root));
/* Appends the nodes that an answer names as "partial": it says nothing of them. */
void cli_silent_nodes(struct buf *names, const struct json *root);

/* The whole run id that was meant by `word`: an id, the beginning or end of one, the name of a job
 * or an image, or "last". cap is at least 64. */
int cli_resolve_run(struct cli_ctx *ctx, const char *word, char *dst, size_t cap, struct err *e);

/* One request about the worker that `word` means: its id, or the beginning or end of it
 * (sys_workers.c). The answer is the worker. */
int cli_call_worker(struct cli_ctx *ctx, const char *method, const char *word,
                    struct json_doc **ret_doc, struct err *e);

/* The chain that a run is in (sys_chain.c): {"runs": [each with its "depth"], "more": false}. */
int cli_chain(struct cli_ctx *ctx, const struct json *run, struct json_doc **ret, struct err *e);

/* Pushes the image of ref's digest, whose blobs the archive has as an OCI layout does, under ref's
 * tag if it has one (sys_push.c). An index goes with those of its platforms that are there. */
struct cli_archive;
struct image_ref;
int cli_push_stored(struct cli_ctx *ctx, struct cli_archive *archive, const struct image_ref *ref,
                    struct err *e);

/* Unpacks the tar file at that target into dir (sys_unpack.c). Returns the exit code. */
int cli_unpack(struct cli_ctx *ctx, const char *target, const char *dir);

/* ---- long lists (sys_pages.c) ---- */

struct cli_pages {
    const char *target; /* "/v1/runs?job=x" */
    const char *key;    /* "runs" */
    uint64_t limit;     /* 0: all */
    void (*view)(struct cli_view *v, const struct json *list);
};
typedef int cli_page_fn(struct cli_ctx *ctx, const struct json *root, void *arg, struct err *e);
/* Gives fn each page; only the first may be empty. 0: that was all; 1: there is more than the
 * limit; -Exxx, also fn's. */
int cli_each_page(struct cli_ctx *ctx, const struct cli_pages *p, cli_page_fn *fn, void *arg,
                  struct err *e);
/* Both return the exit code. When they cut a list and the user has named no limit, they say so on
 * stderr. cli_show_list() is cli_show() for an answer with "more"; advice: how to see the rest. */
int cli_show_pages(struct cli_ctx *ctx, const struct cli_pages *p);
int cli_show_list(struct cli_ctx *ctx, const char *target,
                  void (*view)(struct cli_view *v, const struct json *root), const char *advice);
void cli_warn_of_partial(const struct json *root);

/* POSTs to /v1/runs/RUN/VERB, with /current behind it for --current, and prints the run. False: it
 * was refused, and stderr says why under the name `shown`. */
bool cli_run_post(struct cli_ctx *ctx, const char *run, const char *shown, const char *verb);
/* Says once that a run keeps an older revision or image, if the answer has "outdated". */
void cli_warn_of_outdated(struct cli_ctx *ctx, const struct json *run);

/* POSTs to /v1/nodes/NODE + what and says in what state the node is. Returns the exit code. */
int cli_node_post(struct cli_ctx *ctx, struct str node, const char *what, struct str body);

/* ---- commands; each returns the exit code ---- */

int cli_cmd_status(struct cli_ctx *ctx);
int cli_cmd_submit(struct cli_ctx *ctx);
int cli_cmd_jobs(struct cli_ctx *ctx);
int cli_cmd_runs(struct cli_ctx *ctx);
int cli_cmd_batches(struct cli_ctx *ctx);
int cli_cmd_workers(struct cli_ctx *ctx);
int cli_cmd_logs(struct cli_ctx *ctx);
int cli_cmd_output(struct cli_ctx *ctx);
int cli_cmd_files(struct cli_ctx *ctx);
int cli_cmd_cache(struct cli_ctx *ctx);
int cli_cmd_inspect(struct cli_ctx *ctx);
int cli_cmd_explain(struct cli_ctx *ctx);
int cli_cmd_profile(struct cli_ctx *ctx);
int cli_cmd_history(struct cli_ctx *ctx);
int cli_cmd_advise(struct cli_ctx *ctx);
int cli_cmd_top(struct cli_ctx *ctx);
int cli_cmd_cancel(struct cli_ctx *ctx);
int cli_cmd_retry(struct cli_ctx *ctx);
int cli_cmd_debug(struct cli_ctx *ctx);
int cli_cmd_apply(struct cli_ctx *ctx);
int cli_cmd_push(struct cli_ctx *ctx);
int cli_cmd_images(struct cli_ctx *ctx);
int cli_cmd_nodes(struct cli_ctx *ctx);
int cli_cmd_members(struct cli_ctx *ctx);
int cli_cmd_payload(struct cli_ctx *ctx);
int cli_cmd_pause(struct cli_ctx *ctx);
int cli_cmd_resume(struct cli_ctx *ctx);
int cli_cmd_drain(struct cli_ctx *ctx);
int cli_cmd_leave(struct cli_ctx *ctx);
int cli_cmd_table(struct cli_ctx *ctx);
int cli_cmd_failed(struct cli_ctx *ctx);
int cli_cmd_trigger(struct cli_ctx *ctx);
int cli_cmd_audit(struct cli_ctx *ctx);
int cli_cmd_callback(struct cli_ctx *ctx);
int cli_cmd_events(struct cli_ctx *ctx);
int cli_cmd_schedule(struct cli_ctx *ctx);
int cli_cmd_hook(struct cli_ctx *ctx);
int cli_cmd_secret(struct cli_ctx *ctx);
int cli_cmd_token(struct cli_ctx *ctx);
int cli_cmd_quota(struct cli_ctx *ctx);
int cli_cmd_iron(struct cli_ctx *ctx);
int cli_cmd_login(struct cli_ctx *ctx);
int cli_cmd_context(struct cli_ctx *ctx);
int cli_cmd_init(struct cli_ctx *ctx);
int cli_cmd_join(struct cli_ctx *ctx);
int cli_cmd_key(struct cli_ctx *ctx);
int cli_cmd_ca(struct cli_ctx *ctx);
int cli_cmd_keygen(struct cli_ctx *ctx);
int cli_cmd_backup(struct cli_ctx *ctx);
int cli_cmd_restore(struct cli_ctx *ctx);
int cli_cmd_doctor(struct cli_ctx *ctx);
int cli_cmd_config(struct cli_ctx *ctx);

/* The libraries that are linked, by name, each with its version (sys_dependencies.c). */
void cli_dependencies(void (*fn)(void *arg, const char *name, const char *version), void *arg);

/* Follows a submitted run to its end (sys_wait.c): the run's streams to stdout and stderr. Returns
 * the run's exit code. */
int cli_wait_run(struct cli_ctx *ctx, const char *id, struct cli_progress *progress);
/* The headers of a command's nth submit, from 0: its key, and the run and trace that it is in. */
int cli_submit_headers(const struct cli_ctx *ctx, unsigned nth, struct buf *headers, struct err *e);
enum { CLI_BATCH_MAX = 100000, CLI_BATCH_FAILED_MAX = 101 };
/* Shows the results of a batch as they come (sys_batch_wait.c). lines: its input; signals: a
 * signalfd that cancels it. Returns how many runs failed, up to CLI_BATCH_FAILED_MAX, or a higher
 * exit code. */
int cli_wait_batch(struct cli_ctx *ctx, const char *id, struct str lines, int signals,
                   struct cli_progress *progress);
/* submit --each, --count (sys_batch.c). Returns the exit code. */
int cli_submit_batch(struct cli_ctx *ctx, bool waits, struct cli_progress *progress);

#endif
