/*
 * sys_cli - what the commands share: the context of one invocation, HTTP to a node, the terminal.
 */
#ifndef AGENT_CLI_SYS_CLI_H
#define AGENT_CLI_SYS_CLI_H

#include <limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include <sys/types.h>

#include "agent/cli/cli_internal.h"
#include "common/http1.h"
#include "common/loop/tls.h"
#include "common/outbound.h"
#include "common/settings.h"
#include "common/token.h"

enum {
    CLI_ANSWER_MAX = 64 * 1024 * 1024, /* bytes of a response that is held in memory */
    CLI_TARGET_MAX = 16 * 1024,        /* bytes of a path with its query */
    CLI_CONNECT_MS = 5000,             /* timeout to connect, and again for the TLS handshake */
    CLI_SILENCE_MS = 10 * 1000, /* a waiting command then asks whether its node still answers */
    CLI_LOST_MS = 30 * 1000, /* a waiting command gives up when no node has answered for so long */
    CLI_ADDR_CAP = 280,
    CLI_MEMBERS_CAP = 1024,
    /* size for the name of a saved login (a "context"), a newline and the NUL */
    CLI_CONTEXT_CAP = STR_NAME_MAX + 2,
};

/* The values of AGENT_ADDR, AGENT_CA and AGENT_TOKEN, from the environment or a file. "": not set.
 */
struct cli_access {
    char addr[CLI_ADDR_CAP];
    char ca[PATH_MAX];
    char token[TOKEN_JWT_MAX + 1];
    bool is_dev;                   /* they are those of the node of `agent dev` */
    char members[CLI_MEMBERS_CAP]; /* "host:port,host:port" (sys_members.c) */
    char context[CLI_CONTEXT_CAP]; /* the saved login that keeps the members; "": none */
};

#define CLI_CONFIG_DEFAULT "/etc/agent/agent.conf"
/* Below ~/.config/agent: a link to the --config of `agent init` or `agent join`. */
#define CLI_CONFIG_LINK "/node.conf"

struct cli_ctx {
    struct cli_args args;
    struct cli_access access; /* from the environment or a saved login; options override it */
    char host[256];
    uint16_t port;
    char addr[CLI_ADDR_CAP];       /* "host:port", for messages */
    char token[TOKEN_JWT_MAX + 1]; /* a token or a JWT; "": none is sent */
    unsigned token_renewals;
    struct tls_context *tls;    /* NULL: plain HTTP */
    const char *tls_name;       /* the name required in the node's certificate; NULL: host */
    char root_at[TLS_NAME_CAP]; /* the node whose login for root is in use; "": another login */
    char root_dir[SETTINGS_PATH_MAX]; /* that node's data directory */
    bool has_own_authority; /* a pin or a CA file, which can prove that an address is a member's */
    bool wants_members;     /* requests ask the node for them */
    size_t members_used;    /* by cli_members_use_next() */
    struct outbound outbound; /* AGENT_PROXY and no_proxy; zeroed: no proxy */
    unsigned answer_ms;       /* timeout for a response; 0: none */
    struct cli_http *http;    /* the connection for cli_call(); set if the command uses a node */
    struct cli_http *ahead;   /* the connections of cli_http_send_ahead(), as a list */
    struct {                  /* the socket address that was last dialed for `addr` */
        char addr[CLI_ADDR_CAP];
        struct sockaddr_storage to;
        socklen_t len;
    } dialed;
    const char *ca;        /* path of the file of trusted CA certificates, or NULL */
    struct buf out;        /* buffered output for stdout */
    struct cli_view view;  /* writes to out */
    cli_files_fn *files;   /* checks the files that settings name, for `agent config check` */
    cli_scan_fn *scan;     /* probes disks and devices, for `agent doctor` */
    bool yaml;             /* the JSON in out is printed as YAML */
    size_t yaml_documents; /* the number of YAML documents printed so far */
    bool tty_err;
    bool warned_of_outdated;
    bool warned_of_missing; /* that some nodes have not confirmed a change */
    bool has_partial_list;  /* a list that the command has read lacks some node's part */
    bool is_stdout_log;     /* a run's stdout is shown to a person, and is not the result */
    int64_t target_changed; /* when the --target of a step had last changed before the step */
    bool closed;            /* a write to stdout has failed: commands that loop must end */
};

/* ---- messages, stdout, input files, choosing the node (sys_io.c, sys_connect.c) ---- */

/* Prints "agent: TEXT" to stderr. Returns code. */
int cli_fail(int code, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* With -o yaml, converts the JSON in ctx->out to YAML. cli_print() calls this itself. */
void cli_convert(struct cli_ctx *ctx);
/* Writes ctx->out to stdout and empties it. Returns code, or CLI_EXIT_FAILED when it failed. */
int cli_print(struct cli_ctx *ctx, int code);
/* Like read() and write(), but they also wait on a non-blocking descriptor: another process may
 * have set that flag on a shared terminal or pipe. cli_write() writes all bytes and returns 0 or
 * -Exxx. */
ssize_t cli_read(int fd, void *p, size_t n);
int cli_write(int fd, const void *p, size_t n);
/* Notes where a run's output begins on stdout, for cli_take_back_output(). */
off_t cli_mark_output(void);
/* Removes a failed attempt's output from stdout. Returns false if a pipe or file keeps it, so that
 * another attempt's output must not follow. A terminal or /dev/null keeps nothing. A file that has
 * more after the mark than the attempt's bytes on stdout and stderr is shared, and is not cut. */
bool cli_take_back_output(off_t mark, uint64_t out_bytes, uint64_t err_bytes);
/* Writes a job's untrusted data to stdout or stderr. On a terminal, control sequences other than
 * colours are escaped. */
int cli_write_foreign(int fd, struct str piece);
/* Like cli_write_foreign(), for a stored log, output or payload on stdout. On a terminal, a
 * carriage return does not overwrite the line. */
int cli_write_stored(struct str piece);
/* Opens a file that the user named; "-" is stdin. */
int cli_open_input(const char *file, int *ret_fd, struct err *e);
/* Appends the whole file ("-": stdin) to out. Fails if it exceeds the buffer's limit. */
int cli_read_input(const char *file, struct buf *out, struct err *e);
/* Reads the file of --token-file into text. *ret is its first line, without a byte order mark. */
enum { CLI_TOKEN_FILE_MAX = 128 * 1024 };
int cli_read_token_file(const char *file, struct buf *text, struct str *ret, struct err *e);
/* Appends the payload given by --payload, --data or stdin, or else the text `otherwise`. */
int cli_read_payload(const struct cli_args *a, const char *otherwise, struct buf *out,
                     struct err *e);
/* Checks that each --header has the form "Name: value". Returns 0 or -EINVAL. */
int cli_check_headers(const struct cli_args *a, struct err *e);
/* Prepares the connection to the node at addr. `from` names the address's source in error messages.
 * The CA file and the token come from the options, or else from ctx->access. */
int cli_connect(struct cli_ctx *ctx, const char *addr, const char *from, struct err *e);
/* Calls cli_connect() for the node that --node, the environment or a saved login names; by default
 * 127.0.0.1:7575. */
int cli_use_node(struct cli_ctx *ctx, struct err *e);
/* Connects to the node with these settings by root's login; without one, as cli_use_node(). */
int cli_use_local_node(struct cli_ctx *ctx, const struct settings *s, struct err *e);
/* For commands that run for long: reads the token and the authorities again, and keeps the present
 * ones if that fails. */
void cli_renew_login(struct cli_ctx *ctx);
/* Reads the file of --token-file, or root's login, again. Returns true if the token is another. */
bool cli_renew_token(struct cli_ctx *ctx);
/* Makes new connections go to that node. */
void cli_use_address(struct cli_ctx *ctx, const char *host, uint16_t port);
/* Sets the API token that requests send. Returns -EINVAL if the text is not a valid token; `from`
 * names its source in the error message. */
int cli_use_token(struct cli_ctx *ctx, struct str text, const char *from, struct err *e);
/* Sets *ret to whether a progress line is shown, according to --progress ("auto", "always" or
 * "never"). Returns 0 or -EINVAL. */
int cli_wants_progress(const struct cli_ctx *ctx, bool *ret, struct err *e);

/* ---- going on at another member (sys_members.c) ---- */

void cli_members_read(const char *context, char dst[CLI_MEMBERS_CAP]);
void cli_members_save(const char *context, const char *members);
bool cli_members_contain(const char *members, const char *addr);
/* Takes the header Agent-Members of a response. */
void cli_members_learn(struct cli_ctx *ctx, struct str members);
/* Returns the number of members that this command may use, perhaps with the present one. */
size_t cli_members_count(const struct cli_ctx *ctx);
/* Makes new connections go to the next member in turn. Returns false if there is no other. */
bool cli_members_use_next(struct cli_ctx *ctx);

/* ---- a waiting command's contact with the cluster (sys_contact.c) ---- */

struct cli_contact {
    uint64_t heard_ms, polled_ms;
    uint64_t failed_ms; /* when the first poll failed since heard_ms; 0: none has */
    bool is_refused;
    bool is_repeatable; /* see cli_contact_follow() */
    struct err why;     /* of the last poll that failed */
};

/* Replaces *state by the document at `target`, if a node sends it. */
void cli_contact_poll(struct cli_ctx *ctx, struct cli_contact *c, const char *target,
                      struct json_doc **state);
void cli_contact_note(struct cli_contact *c); /* a node has just sent something of use */
/* Is it time for a poll although streams are open? A node that hangs keeps its connections. */
bool cli_contact_is_due(const struct cli_contact *c);
/* Should the command end, with the message in c->why? */
bool cli_contact_is_lost(const struct cli_contact *c);

/* ---- deciding whether stdin is a payload (sys_stdin.c) ---- */

enum cli_stdin {
    CLI_STDIN_NONE,   /* there is no payload */
    CLI_STDIN_FILE,   /* a whole file; its offset must stay 0 for the caller's next command */
    CLI_STDIN_STREAM, /* to be read to its end */
};
/* Waits until it is known whether stdin is the payload. A filter takes its caller's input too, as
 * ssh does. Returns -EINVAL, with the cure, if stdin is ambiguous. */
int cli_stdin_classify(bool is_filter, enum cli_stdin *ret, struct err *e);
/* Is stdin a file, pipe or socket that is not at its end? Neither waits nor reads. */
bool cli_stdin_may_have_data(void);

/* ---- the progress line (sys_terminal.c) ---- */

struct cli_progress {
    bool on;
    bool tty;         /* redraw one line in place; false: print a new line each time */
    bool shown;       /* a progress text is on the screen */
    bool taken;       /* the line holds a run's unfinished output, which a redraw would erase */
    uint64_t next_us; /* the earliest time of the next update */
};

void cli_progress_init(struct cli_progress *p, bool on);
/* Is it time to update the progress line with cli_progress_show()? */
bool cli_progress_due(const struct cli_progress *p);
void cli_progress_show(struct cli_progress *p, const char *text);
/* Notes that data was written to fd. If that leaves an unfinished line on the terminal, progress is
 * not drawn until the line ends. */
void cli_progress_wrote(struct cli_progress *p, int fd, struct str data);
/* Erases the progress line. */
void cli_progress_clear(struct cli_progress *p);
bool cli_is_tty(int fd);
/* Reports an option of the command that stands among the program's arguments. Returns
 * CLI_EXIT_USAGE. */
int cli_refuse_passed_option(const struct cli_args *a, struct str option);
/* Waits between two screen refreshes. Returns true if the user pressed q. */
bool cli_pause(int ms);
/* Appends a line from stdin to out. On a terminal it shows the prompt and turns echo off. */
int cli_read_secret(const char *prompt, struct buf *out, struct err *e);
/* Is fd a terminal that can redraw a line? TERM=dumb, as in an editor's shell, cannot. */
bool cli_can_redraw(int fd);
/* Appends a progress bar of 20 columns, like "[#####     ]". */
void cli_progress_bar(struct buf *out, uint64_t done, uint64_t total);

/* ---- the settings of this machine's node (sys_node_settings.c, doctor/sys_doctor_pool.c) ---- */

/* Returns the path of agent.conf: `given`, or else AGENT_CONFIG, the target of CLI_CONFIG_LINK (in
 * dst), CLI_CONFIG_DEFAULT if that file is readable, or NULL. */
const char *cli_settings_find(const char *given, char dst[PATH_MAX]);
/* Returns the agent.conf for these arguments of `agent serve`, or NULL. Without --config and
 * --node.data_dir the node is this machine's: its file is that of cli_settings_find(), and this
 * process gets the variables of agent.env that it lacks. The path stays valid. */
const char *cli_settings_find_for_serve(const struct cli_args *a);
/* If `config` ends in /agent/agent.conf and has an agent.env beside it, replaces the variables
 * `names` (separated by spaces) of this process with those of that file. */
void cli_settings_use_variables(const char *config, const char *names);
/* Fails if that agent.env has a line that systemd ignores. */
int cli_settings_check_variables(const char *config, struct err *e);
/* Calls sys_settings_load() with the variables of agent.env. If process 1 is `agent serve`, its
 * settings come before `overrides`. */
int cli_settings_load(const char *config, const char *const *overrides, size_t overrides_len,
                      struct settings *ret, struct err *e);
/* Fails if sandbox.nat_pool4 is too small for the slots, or overlaps a network of this machine. */
int cli_settings_check_pool(const struct settings *s, struct err *e);

/* ---- HTTP (uv_http.c, sys_dial.c) ---- */

/* Connects to ctx->host or its proxy; blocks. The error message says what to do. */
int cli_dial(struct cli_ctx *ctx, int timeout_ms, int *ret_fd, struct err *e);
/* Begins a further connection without blocking. Returns the socket or -Exxx. */
int cli_dial_begin(struct cli_ctx *ctx);
/* Waits for that connection. Returns 0, -ETIMEDOUT while it is still being made, or the error. */
int cli_dial_await(int fd, int timeout_ms);

struct cli_http; /* a connection to the node; connects when it is needed */

/* Supplies a request's body: reads up to n bytes into p. Returns the count, 0 at the end, or -Exxx
 * with e set. */
typedef ssize_t cli_source_fn(void *arg, void *p, size_t n, struct err *e);
/* Receives a chunk of a response body. Returns 0, or -Exxx to stop. */
typedef int cli_sink_fn(void *arg, struct str data, struct err *e);

struct cli_request {
    const char *method;
    const char *target;    /* path and query, escaped */
    const char *type;      /* Content-Type, or NULL */
    const char *headers;   /* more header lines, each ending in CRLF; or NULL */
    struct str body;       /* the body, if source is NULL */
    cli_source_fn *source; /* a streamed body */
    void *source_arg;
    bool has_length; /* the source's length is known; false: chunked encoding */
    uint64_t length;
    int answer_ms; /* a node that takes longer to respond is given up; 0: five minutes */
};

/* Creates a connection object, but does not connect yet. */
int cli_http_new(struct cli_ctx *ctx, struct cli_http **ret, struct err *e);
struct cli_http *cli_http_free(struct cli_http *h); /* returns NULL */
static inline void cli_http_cleanup(struct cli_http **h)
{
    *h = cli_http_free(*h);
}
#define AUTO_HTTP __attribute__((cleanup(cli_http_cleanup)))

/* Sends the request and reads the response's status and headers; after 0, see cli_http_status(). If
 * a kept-alive connection turns out to be closed, the request is sent again, unless its body is
 * streamed (req->source) or it is a POST without an idempotency key. After a 401 it is sent again
 * if the token has been renewed. A node that cannot be reached is replaced by another member.
 * Returns -ECONNREFUSED or similar if no node is reachable, and -ECONNRESET or -EPIPE if the
 * connection broke. */
int cli_http_request(struct cli_http *h, const struct cli_request *req, struct err *e);
/* Like cli_http_request(), but does not wait for the response. Call cli_http_pump() to receive it.
 */
int cli_http_begin(struct cli_http *h, const struct cli_request *req, struct err *e);
/* ctx->http is the top of a stack of idle connections. cli_http_take() gives the caller that one,
 * and cli_http_put_back() makes h (NULL: nothing) the top again. */
int cli_http_take(struct cli_ctx *ctx, struct cli_http **ret, struct err *e);
void cli_http_put_back(struct cli_http *h);
bool cli_http_is_connected(const struct cli_http *h);
/* Begins to open a second connection for a later cli_http_take(). */
void cli_http_open_spare(struct cli_ctx *ctx);
/* For sys_window.c. Begins a request without blocking; it goes on while any connection waits.
 * cli_http_request() with the same `req` then gets the response, or sends the request if that has
 * not been possible. `req` must live until then, or until cli_http_forget_ahead(). */
void cli_http_send_ahead(struct cli_http *h, const struct cli_request *req);
bool cli_http_await_ahead(struct cli_http *h, int timeout_ms); /* false: no response so far */
void cli_http_forget_ahead(struct cli_http *h);
/* Returns the response's status, even if the connection has broken since; 0 until the head has
 * arrived. */
int cli_http_status(const struct cli_http *h);
struct str cli_http_location(const struct cli_http *h); /* or Content-Location; may be empty */
/* Was the request sent to a node that the command has given up since? */
bool cli_http_is_at_former_node(const struct cli_http *h);
/* Makes every wait on this connection end with -EINTR as soon as fd is readable. */
void cli_http_stop_on(struct cli_http *h, int fd);
enum { CLI_CANCEL_MS = 2000 };
/* Ignores that descriptor for CLI_CANCEL_MS, so that a node can confirm a cancellation although the
 * signal has come twice: timeout(1) signals its child, and then its process group. */
void cli_http_defer_stop(struct cli_http *h);
/* Returns the descriptor to poll(2) for more of the response. If cli_http_pending() is true, call
 * cli_http_pump() without polling. */
int cli_http_fd(const struct cli_http *h);
bool cli_http_pending(const struct cli_http *h);
/* Passes the data that has arrived to the sink, without blocking. Returns 1 when the response is
 * complete, 0 if more may come, or -Exxx. */
int cli_http_pump(struct cli_http *h, cli_sink_fn *sink, void *arg, struct err *e);
/* Passes the rest of the response to the sink; blocks until it is complete. */
int cli_http_drain(struct cli_http *h, cli_sink_fn *sink, void *arg, struct err *e);
/* Appends the rest of the response body to out; blocks. */
int cli_http_body(struct cli_http *h, struct buf *out, struct err *e);
/* Sends a request and appends the response body to `answer`. *ret_status is set only if the whole
 * response arrived. */
int cli_http_call(struct cli_http *h, const struct cli_request *req, struct buf *answer,
                  int *ret_status, struct err *e);

/* ---- the environment (sys_env.c); call these before any thread is started ---- */

/* Returns the value of an environment variable, or NULL if it is unset or empty. */
const char *cli_variable(const char *name);
/* Finds the node's address, CA file and token. Fills a zeroed *ret from a context (a login that
 * `agent login` saved), the environment or ~/.config/agent/env, in the order given at the top of
 * sys_env.c. *ret may stay empty. */
int cli_access_find(const struct cli_args *a, struct cli_access *ret, struct err *e);
int cli_access_from_variables(struct cli_access *ret, struct err *e);
/* Returns the name of the first of AGENT_ADDR, AGENT_CA and AGENT_TOKEN that is set, or NULL. */
const char *cli_access_variable(void);
/* Appends the path ~/.config/agent, followed by `below`. If context, the name of a saved login, is
 * not NULL, the path is that of its directory instead. Returns -ENOENT if there is no home
 * directory, -EINVAL for an invalid context name. */
int cli_config_path(struct buf *ret, const char *below, const char *context, struct err *e);
/* -ENOENT: no login is saved under this name */
int cli_context_read(const char *name, struct cli_access *ret, struct err *e);
void cli_context_current(char dst[CLI_CONTEXT_CAP]); /* gets the current login's name; "": none */

/* Parses lines that set AGENT_ADDR, AGENT_CA and AGENT_TOKEN. Errors name `path`. A relative
 * AGENT_CA is resolved against dir. */
int cli_access_parse(struct str text, const char *path, const char *dir, struct cli_access *ret,
                     struct err *e);

/* ---- the node of `agent dev` (sys_dev.c) ---- */

/* Fills *ret if the user has such a node. Returns 0; -ENOENT if there is none; or another -Exxx if
 * its file must not be trusted. */
int cli_dev_find(struct cli_access *ret, struct err *e);
/* Call it after each connect(). Fails if the node has ended, and so anybody may have its port. */
int cli_dev_check_listener(const struct cli_access *used, struct err *e);

/* Saves ctx's node address and token, and these CA certificates (PEM, or empty), as the context
 * (saved login) `name`, and makes it the current one (sys_login.c). */
int cli_context_save(const struct cli_ctx *ctx, const char *name, struct str authorities,
                     struct err *e);
/* Makes the named context the one that later commands use. With "", they use none. */
int cli_context_make_current(const char *name, struct err *e);
/* Generates a token: the text goes to `text` and its hash to *t (sys_token.c). */
void cli_token_make(struct token *t, char text[TOKEN_TEXT_CAP]);

/* ---- single requests (sys_call.c) ---- */

/* Appends before, the URL-escaped name, and after; e.g. "/v1/jobs/" NAME "/runs". */
void cli_target(struct buf *target, const char *before, struct str name, const char *after);
/* The same as an expression, whose text lasts until the end of the enclosing block. */
const char *cli_target_format(const char *before, struct str name, const char *after,
                              char dst[CLI_TARGET_MAX + 1]);
#define CLI_TARGET(before, name, after) \
    cli_target_format(before, name, after, (char[CLI_TARGET_MAX + 1]){})
/* Appends name=value to the query of the URL in target; nothing if value is NULL. */
void cli_target_add(struct buf *target, const char *name, const char *value);
/* Appends a command-line option's value to the query of the URL in target, under the option's name;
 * nothing if the option was not given. */
void cli_target_option(const struct cli_ctx *ctx, struct buf *target, const char *option);

/* Sends a request and parses its JSON response. A status other than 2xx is an error with the
 * server's message. body may be empty and ret_doc NULL. *ret_status (may be NULL) is set whenever a
 * response arrived. */
int cli_call(struct cli_ctx *ctx, const char *method, const char *target, struct str body,
             struct json_doc **ret_doc, int *ret_status, struct err *e);
int cli_get(struct cli_ctx *ctx, const char *target, struct json_doc **ret_doc, struct err *e);
/* Returns the request that cli_call() sends. */
struct cli_request cli_json_request(const char *method, const char *target, struct str body);
/* Like cli_call(), but the caller supplies the whole request, with Content-Type and headers. */
int cli_call_as(struct cli_ctx *ctx, const struct cli_request *req, struct json_doc **ret_doc,
                int *ret_status, struct err *e);
/* Streams the body of a 200 response to the sink. Any other status is an error with the server's
 * message. *ret_status is 0 if no response arrived. */
int cli_stream(struct cli_ctx *ctx, const struct cli_request *req, cli_sink_fn *sink, void *arg,
               int *ret_status, struct err *e);
/* Like cli_stream() with a GET, for a stream of `run` that may be silent for long. Meanwhile the
 * run is polled (sys_contact.c). Fails when the command has gone on at another member, or *c is
 * lost. If the node names a target that gives the same bytes again, that replaces `target`, and
 * c->is_repeatable is set. */
int cli_contact_follow(struct cli_ctx *ctx, struct cli_contact *c, const char *run,
                       struct buf *target, cli_sink_fn *sink, void *arg, int *ret_status,
                       struct err *e);
/* GETs the JSON at target and prints it with the function `view`. Returns the exit code. */
int cli_show(struct cli_ctx *ctx, const char *target,
             void (*view)(struct cli_view *v, const struct json *root));
/* The same for a list of `items`, such as "runs", which all nodes make together. */
int cli_show_items(struct cli_ctx *ctx, const char *target,
                   void (*view)(struct cli_view *v, const struct json *root), const char *items);
/* Appends the names in a response's "partial" list: the nodes whose data the response lacks. */
void cli_silent_nodes(struct buf *names, const struct json *root);

/* Resolves `word` to a full run id. It may be an id, the beginning or end of an id, the name of a
 * job or an image, or "last". cap must be at least 64. */
int cli_resolve_run(struct cli_ctx *ctx, const char *word, char *dst, size_t cap, struct err *e);
/* The same for a command that prints a run's result or changes a run. A list that lacks a node's
 * part cannot tell which run is meant: -EAGAIN. */
int cli_resolve_run_exactly(struct cli_ctx *ctx, const char *word, char *dst, size_t cap,
                            struct err *e);
struct cli_window;
/* The same in a loop. What a word other than a whole id means may depend on the
 * window's requests, so those are finished first. */
int cli_resolve_run_in_window(struct cli_window *w, const char *word, char *dst, size_t cap,
                              struct err *e);

/* Sends a request about the worker whose id is, begins with or ends with `word` (sys_workers.c).
 * The response describes the worker. */
int cli_call_worker(struct cli_ctx *ctx, const char *method, const char *word,
                    struct json_doc **ret_doc, struct err *e);

/* Fetches the tree of runs that `run` belongs to: the run that first caused it, and all runs that
 * this one caused directly or indirectly (sys_chain.c). *ret is {"runs": [each with its "depth"],
 * "more": false}. */
int cli_chain(struct cli_ctx *ctx, const struct json *run, struct json_doc **ret, struct err *e);

/* cli_push_stored() pushes the image with ref's digest from an archive that stores blobs like an
 * OCI layout, and tags it if ref has a tag (sys_push.c). Of a multi-platform image, only the
 * platforms that the archive has are pushed. */
struct cli_archive;
struct image_ref;
int cli_push_stored(struct cli_ctx *ctx, struct cli_archive *archive, const struct image_ref *ref,
                    struct err *e);

/* Downloads the tar file at `target` and unpacks it into dir (sys_unpack.c). Returns the exit code.
 */
int cli_unpack(struct cli_ctx *ctx, const char *target, const char *dir);

/* Unpacks the files of a run that has ended into dir (sys_logs.c). Returns the exit code. */
int cli_fetch_files(struct cli_ctx *ctx, const char *run, const char *dir);

/* Reads --limit. Returns 0 or an exit code. */
int cli_read_limit(const struct cli_ctx *ctx, uint64_t standard, uint64_t *ret);
/* Writes the path and query of the list of runs that the options select. job may be NULL. */
int cli_target_runs(struct cli_ctx *ctx, const char *job, struct buf *target, struct err *e);
/* Returns the name of a given option that selects runs, except --job and --since; or NULL. */
const char *cli_find_run_filter(const struct cli_args *args);
/* logs --all. `query` selects the stream and lines of each log, and ends with '&'. Returns the
 * exit code. */
int cli_print_all_logs(struct cli_ctx *ctx, const char *query);

/* ---- long lists (sys_pages.c) ---- */

struct cli_pages {
    const char *target; /* the list's path and query, e.g. "/v1/runs?job=x" */
    const char *key;    /* the response's member with the array, e.g. "runs" */
    uint64_t limit;     /* 0: all */
    void (*view)(struct cli_view *v, const struct json *list);
    bool filters_labels; /* leave out the elements that lack a --label */
};
typedef int cli_page_fn(struct cli_ctx *ctx, const struct json *root, void *arg, struct err *e);
/* Calls fn with each page; only the first page may be empty. Returns 0 at the end of the list, 1 if
 * there is more than the limit, or -Exxx from a request or from fn. */
int cli_each_page(struct cli_ctx *ctx, const struct cli_pages *p, cli_page_fn *fn, void *arg,
                  struct err *e);
/* These two print a list and return the exit code. If the list is truncated and the user gave no
 * --limit, both say so on stderr. cli_show_pages() fetches page after page. cli_show_list() makes a
 * single request and reads the response's "more"; advice says how to see the rest. */
int cli_show_pages(struct cli_ctx *ctx, const struct cli_pages *p);
int cli_show_list(struct cli_ctx *ctx, const char *target,
                  void (*view)(struct cli_view *v, const struct json *root), const char *advice);
/* If the response's "partial" names nodes, says that `items`, such as "runs", may be missing, and
 * returns CLI_EXIT_FAILED. Otherwise returns `code`. */
int cli_check_partial(const struct json *root, const char *items, int code);

/* POSTs to /v1/runs/RUN/VERB (plus /current with --current), and prints the run or the error, in
 * which the run is called `shown`. */
void cli_run_post(struct cli_window *w, const char *run, const char *shown, const char *verb);
/* The same for the runs that the arguments name, from the `first` on. Returns the exit code. */
int cli_post_to_runs(struct cli_ctx *ctx, size_t first, const char *verb);
/* POSTs to the run's pipeline (sys_pipeline.c). Returns false after it has printed the error. */
bool cli_pipeline_post(struct cli_ctx *ctx, const char *run, const char *shown, const char *verb);
int cli_get_pipeline(struct cli_ctx *ctx, struct str run, struct json_doc **ret, struct err *e);
/* Appends the run's pipeline to ctx->out, if it has several steps. Returns how many runs it shows.
 */
size_t cli_show_pipeline(struct cli_ctx *ctx, struct str run);
/* Appends the job's description and the end of the log to ctx->out: of the run if it has failed,
 * or else of a failed attempt, or of a failed step of its pipeline. */
void cli_show_failure(struct cli_ctx *ctx, const struct json *run, bool has_pipeline);
/* Warns, once per command, if the node's response about a run has "outdated": the run keeps an
 * older revision or image than its job now has. */
void cli_warn_of_outdated(struct cli_ctx *ctx, const struct json *run);

/* POSTs to /v1/nodes/NODE followed by `what`, and prints the node's state. Returns the exit code.
 */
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
int cli_cmd_wait(struct cli_ctx *ctx);
int cli_cmd_cancel(struct cli_ctx *ctx);
int cli_cmd_retry(struct cli_ctx *ctx);
int cli_cmd_debug(struct cli_ctx *ctx);
int cli_cmd_apply(struct cli_ctx *ctx);
int cli_cmd_revisions(struct cli_ctx *ctx);
int cli_inspect_revision(struct cli_ctx *ctx);
int cli_cmd_rollback(struct cli_ctx *ctx);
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
int cli_cmd_acknowledge(struct cli_ctx *ctx);
int cli_cmd_notify(struct cli_ctx *ctx);
int cli_cmd_events(struct cli_ctx *ctx);
int cli_cmd_schedule(struct cli_ctx *ctx);
int cli_cmd_hook(struct cli_ctx *ctx);
int cli_cmd_secret(struct cli_ctx *ctx);
int cli_cmd_token(struct cli_ctx *ctx);
int cli_cmd_quota(struct cli_ctx *ctx);
int cli_cmd_scale(struct cli_ctx *ctx);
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

/* Calls fn with the name and version of each linked library (sys_dependencies.c). */
void cli_dependencies(void (*fn)(void *arg, const char *name, const char *version), void *arg);

/* Blocks SIGINT and SIGTERM, and ignores SIGPIPE. Returns a signalfd for the first two, or -Exxx.
 * The cli_wait_ functions take it as `signals`, and then cancel what they wait for on a signal or a
 * closed stdout. With -1 they cancel nothing. */
int cli_catch_signals(struct err *e);
/* Adds SIGHUP and SIGQUIT to those signals, unless they are ignored, as under nohup. */
void cli_catch_hangup(int signals);
void cli_unblock_signals(void);
/* Waits for the end of the run's pipeline, and prints the outputs of its last steps
 * (sys_pipeline.c). Returns the exit code. */
int cli_wait_pipeline(struct cli_ctx *ctx, const char *id, int signals,
                      struct cli_progress *progress);
/* Waits for a submitted run to end, and copies its stdout and stderr to ours (sys_wait.c). Returns
 * the run's exit code. It takes over `record`, the node's latest word about the run, or NULL. */
int cli_wait_run(struct cli_ctx *ctx, const char *id, struct json_doc *record, int signals,
                 struct cli_progress *progress);
/* Appends the HTTP headers for a request that submits runs: the idempotency key, the parent run and
 * the trace context. nth counts this command's requests from 0, so that each gets its own key. */
int cli_submit_headers(const struct cli_ctx *ctx, unsigned nth, struct buf *headers, struct err *e);
enum { CLI_BATCH_MAX = 100000, CLI_BATCH_FAILED_MAX = 101 };
/* Prints the results of a batch as they arrive (sys_batch_wait.c). lines is the batch's input;
 * signals is a signalfd that cancels the batch. Returns the number of failed runs, at most
 * CLI_BATCH_FAILED_MAX, or a higher exit code. */
int cli_wait_batch(struct cli_ctx *ctx, const char *id, struct str lines, int signals,
                   struct cli_progress *progress);
/* Implements `submit --each` and `submit --count` (sys_batch.c). Returns the exit code. */
int cli_submit_batch(struct cli_ctx *ctx, bool waits, struct cli_progress *progress);
/* For `submit --step` without --workdir: stores the current directory in dst, which is otherwise
 * left as it is. -EINVAL: it lies in no --volume, or an argument is not UTF-8 (sys_step.c). */
int cli_prepare_step(struct cli_ctx *ctx, char dst[PATH_MAX], struct err *e);
/* After an interrupted step: renames its --target if the step has changed that file. */
void cli_rename_unfinished_target(const struct cli_ctx *ctx);

#endif
