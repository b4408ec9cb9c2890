/*
 * jobs - job documents: what to run, with which limits, and how often to retry.
 *
 * Pure. A document is untrusted JSON: every field is checked, every problem is reported with its
 * field, and an unknown field is a problem. The result is normalised: defaults are filled in, sizes
 * are bytes, times milliseconds and CPUs thousandths. Writing it as JSON and parsing it again gives
 * the same job.
 *
 * See also run.h (the record of a run), jobs_core.h (the queue) and uv_store.h (the durable store).
 */
#ifndef AGENT_JOBS_JOBS_H
#define AGENT_JOBS_JOBS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/run.h"
#include "common/err.h"
#include "common/json.h"
#include "common/needs.h"
#include "common/settings.h"
#include "common/str.h"

enum {
    JOB_NAME_MAX = RUN_JOB_CAP - 1,
    JOB_IMAGE_MAX = RUN_IMAGE_CAP - 1,
    JOB_DOCUMENT_MAX = 256 * 1024, /* bytes of text */
    /* The size limit of a normalised document (defaults filled in), wherever it is stored or sent.
     * An incoming document may use only half of it, because it can grow: an escaped character takes
     * up to six bytes, a run's options add to the job's document, and so does a call-back given
     * with the run. */
    JOB_TEXT_MAX = 4 * JOB_DOCUMENT_MAX,
    JOB_ARGS_MAX = 1024,       /* elements of entrypoint, and of command */
    JOB_STEP_ARGS_MAX = 4000,  /* elements of a workflow step's command */
    JOB_ARG_BYTES_MAX = 65536, /* bytes of one argument, or of one NAME=value */
    JOB_ENV_MAX = 512,
    JOB_REQUIRE_MAX = 16,
    JOB_REQUIRE_TEXT_MAX = 128,
    JOB_LABELS_MAX = 16,
    JOB_LABEL_TEXT_MAX = 63,      /* bytes of a label's name, and of its value */
    JOB_PAYLOAD_MAX = 128 * 1024, /* bytes of a payload inside a one-off's document */
    JOB_TRIGGERS_MAX = 64 * 1024, /* bytes of "triggers" or "callbacks" as compact JSON */
    JOB_DESCRIPTION_MAX = 1024,   /* bytes */
    JOB_PROBLEMS_MAX = 32,
    JOB_SECRETS_MAX = 16,
    JOB_SUBMITS_MAX = 16,
};

/* Strings that the job owns; each NUL-terminated. */
struct job_list {
    char **v;
    size_t n;
};
void job_list_add(struct job_list *l, struct str s); /* appends a copy of s */
bool job_list_has(const struct job_list *l, const char *entry);
void job_list_release(struct job_list *l);

/* A rate limit: at most `starts` starts in any interval of period_ms. */
struct job_rate {
    uint32_t starts; /* 0: no limit */
    uint64_t period_ms;
};
enum { JOB_RATE_STARTS_MAX = 100000, JOB_RATE_CAP = 32 };

/* Which program is process 1 in the job's runs. */
enum job_init {
    JOB_INIT_BY_PROGRAM, /* the agent's init, unless the program's name shows it to be an init */
    JOB_INIT_AGENT,
    JOB_INIT_JOB, /* the job's own program */
};

/* The protocol by which a job's worker receives its payloads. */
enum job_speaks { JOB_NO_WORKER, JOB_SPEAKS_LAMBDA, JOB_SPEAKS_HTTP };
enum { JOB_WORKER_PATH_CAP = 256, JOB_WORKER_CONCURRENCY_MAX = 1000 };

/* Settings of a worker: a program that is started once and handles one payload after another
 * (agent/executor/workers). */
struct job_worker {
    enum job_speaks speaks;
    bool per_key;         /* a worker serves one value of the profile_key */
    bool extensions;      /* start the extensions in /opt/extensions of a Lambda worker */
    uint32_t max_runs;    /* runs that one worker handles at most; 0: no limit */
    uint32_t concurrency; /* payloads at a time */
    uint64_t idle_timeout_ms, init_timeout_ms;
    uint32_t port; /* port and path are only for JOB_SPEAKS_HTTP */
    char path[JOB_WORKER_PATH_CAP];
};

enum { JOB_TYPE_CAP = 128, JOB_APPLIED_BY_CAP = 65 };

struct job {
    /* The database sets the next four members; until then they are 0 and "". */
    uint32_t revision;
    int64_t created_us;
    int64_t updated_us;
    char applied_by[JOB_APPLIED_BY_CAP]; /* the name of the token that applied this revision */
    /* Only in the table's row: when the latest change began (Unix time), and its
     * node_change.source.
     */
    int64_t change_began_us;
    uint64_t change_source;

    /* A hash of the registered document's command, environment and `cpus`; a run's options do not
     * change it. 0 in a one-off (a run without a registered job). Together with the image's digest,
     * it tells the job's profile whether two runs executed the same program. */
    uint32_t variant;
    char name[RUN_JOB_CAP];  /* "" in a one-off */
    char step[RUN_STEP_CAP]; /* the name that a one-off is learned under; "": none */
    char *description;       /* text for people, which may have several lines; NULL: none */
    char image[RUN_IMAGE_CAP];
    /* What the image's tag named when this revision was applied, if that is known. Only a rollback
     * reads it: runs follow the tag. */
    struct digest image_digest;
    bool has_entrypoint; /* false: use the image's entrypoint */
    bool has_command;    /* false: use the image's command, or none if has_entrypoint is set */
    struct job_list entrypoint;
    struct job_list command;
    struct job_list env; /* "NAME=value", sorted by name */
    struct job_list
        /* Node requirements, as agent/routing/routing.h describes them. Only their syntax is
         * checked here. */
        require;
    /* Preferences, written like `require`: a node that meets more of them is preferred. */
    struct job_list prefer;
    bool wait_for_node;     /* if no known node fits, a run waits instead of being refused */
    bool has_egress;        /* false: runs may reach whatever the node does not block */
    struct job_list egress; /* with network nat: the allowed destinations (common/egress.h) */
    /* Entries "name=file", sorted by name. See job_secret_file() and job_secret_env(). */
    struct job_list secrets;
    /* File modes ("name=0600") and link paths ("name=/path" or "name=~/path") of those secrets that
     * have them. */
    struct job_list secret_modes, secret_places;
    struct job_list submits;  /* str_matches() patterns of the jobs that its runs may start */
    struct job_list services; /* entries "service.NAME"; each is also a node requirement */
    char hostname[64];        /* "": each run gets a different hostname */
    struct needs *needs;      /* mounts and devices; NULL: none */
    char *files;              /* the directory that is saved as a run's result files; NULL: none */
    char *workdir;            /* an absolute path; NULL: the image's working directory */
    char *user;               /* NULL: the image's user */
    int stop_signal;          /* 0: the image's stop signal, or else SIGTERM */
    enum job_init init;
    char labels[RUN_LABELS_CAP]; /* JSON object, sorted by name; "": none */
    struct run_limits limits;
    struct run_policy policy;
    bool retries_given; /* the document has "retries.max" */
    char *profile_key;  /* the payload field or header that groups the runs; NULL: none */
    /* The next three members are compact JSON, or NULL. agent/triggers interprets them; this folder
     * only checks that they are an object, an object and an array. */
    char *triggers; /* registered jobs only */
    char *trigger_options;
    char *trigger_ids; /* see agent/triggers/identity.h; not shown to clients */
    char *callbacks;
    /* Data about the web hook request that started the run, as compact JSON. It is not shown to
     * clients. */
    char *delivery;
    /* In a run's document: the names of the options that it was given (document/job_given.c). */
    struct job_list given;
    char *iron; /* data for IronWorker's clients (job_iron.h), as compact JSON; NULL: none */
    bool has_callers;
    struct job_list callers; /* run options that a submit-only token may set, such as "env.Q" */
    struct job_rate rate;
    struct job_rate rate_per_key;   /* applies to the runs with the same profile_key value */
    char output_type[JOB_TYPE_CAP]; /* media type of a response with a run's output; "": unset */
    struct job_worker worker;
    /* The variables of the web hook or event that started a run, such as "CE_TYPE=value", sorted.
     * Only a job with a worker uses this list, and the worker receives them with the payload; an
     * ordinary run finds them in `env`. */
    struct job_list context;

    /* The remaining members apply to one run, and are never written to JSON. */
    bool has_payload;
    char *payload;
    size_t payload_len;
    uint64_t size;     /* the size of the input if the payload only refers to it; 0: not stated */
    uint64_t delay_ms; /* the run starts after this delay; 0: no delay */
    int64_t at_us;     /* the run does not start before this time; 0: no such time */
};

enum job_mode {
    JOB_REGISTERED, /* PUT /v1/jobs/{job} */
    JOB_ONE_OFF,    /* POST /v1/runs: no name; payload or payload_base64 allowed */
    JOB_OVERRIDE,   /* options of one run of a registered job, on top of its document */
};

struct job_problem {
    char field[112]; /* "retries.max", "env.PATH", "command[3]"; "" for the document itself */
    char detail[160];
};
struct job_problems {
    size_t n;        /* problems in `items` */
    size_t more;     /* further problems that did not fit into `items` */
    bool for_worker; /* one problem is a valid option that cannot be passed to the job's worker */
    struct job_problem items[JOB_PROBLEMS_MAX];
};

/* Adds a problem, truncating its texts to fit. If the list is full, the problem is only counted in
 * `more`. */
void job_problem_add(struct job_problems *ps, const char *field, const char *detail);
/* Returns 0 if there is no problem. Otherwise returns -EINVAL, with the first problem in e. */
int job_problems_say(const struct job_problems *ps, struct err *e);

/* Parses a document. name: the job name from the request path ("" for a one-off); a name in the
 * document must equal it. base: the job that a JOB_OVERRIDE applies to, otherwise NULL. settings
 * give the defaults and upper bounds (sandbox.*, node.memory, auth.*). Returns 0 and sets *ret_job.
 * -EBADMSG: not JSON (e has line and column). -EINVAL: `problems` lists what is wrong, by field,
 * and e has the first problem. -E2BIG: the text exceeds JOB_DOCUMENT_MAX or the JSON limits, or its
 * normalised form exceeds half of JOB_TEXT_MAX. */
int job_parse(struct str text, enum job_mode mode, struct str name, const struct job *base,
              const struct settings *settings, struct job **ret_job, struct job_problems *problems,
              struct err *e);
/* Parses a document that job_to_text() wrote, here or on another node. This node's upper bounds are
 * not applied, because they may have changed since. Fails like job_parse(), but without a list of
 * problems. */
int job_parse_stored(struct str text, struct job **ret_job, struct err *e);
struct job *job_free(struct job *j);      /* NULL is fine; returns NULL */
struct job *job_dup(const struct job *j); /* copies all but the payload */

/* Writes the members of the normalised document ("name" unless it is a one-off, "image", …) into a
 * JSON object that the caller opens and closes. Revision and times are not written. job_parse()
 * accepts the result in the same mode, for a registered job even with the revision and times that
 * an API response adds. Unless defaults is NULL, a "memory" or "disk" of the default size that
 * nobody has asked for is left out, since it would come back as a limit. */
void job_to_json(struct json_w *w, const struct job *j, const struct settings *defaults);
/* Is this a member that API responses add to a registered document? Such members are ignored, so
 * that a client can fetch a document, edit it and put it back. So is "$schema", which is for
 * editors. */
bool job_is_reported_member(struct str member);
/* Writes a document of a backup or of a member's revisions so that it can be applied again: without
 * a "memory" or "disk" that is its default as a number, and with that image unless it is NULL. */
void job_write_again(struct buf *out, const struct json *kept, const struct settings *defaults,
                     const char *image);
/* Writes the document as one compact object, for the store and for other nodes. Equal text
 * means equal jobs. job_parse_stored() reads it. Lack of memory shows as the buffer's sticky error.
 */
void job_to_text(const struct job *j, struct buf *out);

/* Is this a valid job name? It must have 1 to JOB_NAME_MAX letters, digits, '.', '_' or '-', and
 * begin with a letter or digit. */
bool job_name_ok(struct str name);

/* Splits an entry of `secrets`: returns the file name, and puts the secret's name in *ret_name.
 * Both satisfy job_name_ok(). */
struct str job_secret_file(const char *entry, struct str *ret_name);
/* Returns the environment variable that gets this secret; empty if the secret is a file. */
struct str job_secret_env(const char *entry);

/* Returns the path at which a link to this secret's file is made; empty if there is no link. */
struct str job_secret_place(const struct job *j, const char *entry);
/* Returns the mode of this secret's file; 0: the sandbox's default. */
uint16_t job_secret_mode(const struct job *j, const char *entry);

/* Returns NAME from an entry "service.NAME" of `services`. */
struct str job_service_name(const char *entry);

const char *job_speaks_name(enum job_speaks speaks); /* such as "lambda" */

/* Adds the labels of a JSON object that the document lacks, as options of a run. *ret_dropped
 * counts those that exceed the limits. */
void job_inherit_labels(struct job *j, struct str labels, size_t *ret_dropped);
/* Initialises a run of this job: calls run_init() and fills in image, command, labels, limits and
 * policy. The caller adds the trigger, digest, payload size and entry node. */
void job_make_run(const struct job *j, struct ulid id, int64_t now_us, struct run *ret);
/* Differs between a deleted job and a later one of its name. Odd, or 0 if j has no creation time.
 */
static inline uint32_t job_get_incarnation(const struct job *j)
{
    return j->created_us != 0 ? (uint32_t)j->created_us | 1 : 0;
}

/* The next three functions fill in the fields that a job's row has beside its document, if a
 * release before 0.5 wrote the row. A NULL value changes nothing. */
void job_take_trigger_options(struct job *j, const struct json *v);
void job_take_callers(struct job *j, const struct json *v);
void job_take_rates(struct job *j, const struct json *row); /* "rate" and "rate_per_key" */

/* Checks that a submit-only token may set all options in `text`, a JOB_OVERRIDE. -EPERM: e names
 * the forbidden option and lists the allowed ones. Invalid text passes, because job_parse() reports
 * it. */
int job_callers_check(const struct job *j, struct str text, struct err *e);

/* ---- the options of a run, recovered from its document (job_options.c) ---- */

/* Appends to `out` the JSON run options (JOB_OVERRIDE) that turn the job's document `base` into the
 * run's document `run`. Unless with_event is set, variables that a web hook or an event added are
 * left out. Lack of memory shows as the buffer's sticky error. */
void job_options_between(const struct job *base, const struct job *run, bool with_event,
                         struct buf *out);
/* Appends to `out` the JSON run options (JOB_OVERRIDE) that the job's trigger_options define for
 * the trigger that started r. */
void job_options_of_trigger(const struct job *j, const struct run *r, struct buf *out);
/* Copies to `to` what the run's document `run` has beyond its job's document `base` and beyond run
 * options: the call-back given at submission, and `delivery`. */
int job_options_copy_rest(const struct job *base, const struct job *run, struct job *to);
/* Turns j, a copy of r's document, into a `base` for the functions above, for a node that lacks r's
 * revision. Returns -ENOENT if the document does not say which options it was given. */
int job_remove_given(struct job *j, const struct run *r);
/* Can the run, with its document j, have been made from that revision of its job? Only the image
 * and the fields of job.variant are compared. */
bool job_matches_revision(const struct job *j, const struct run *r, const struct job *revision);

/* job_make_debug() turns a run's document into that of a debug run: `command` (a JSON array, or
 * NULL for `shell`) runs once in a sandbox of its own, preferably on `node`, without call-backs.
 * term: the value of TERM, or empty. Fails with -EINVAL (e has a message). */
struct job_debug_args {
    const struct json *command;
    const char *shell;
    struct str term;
    const char *node;
    uint64_t timeout_ms;
};
int job_make_debug(struct job *j, const struct job_debug_args *d, struct err *e);
/* Writes run.cause, the JSON that says what triggered a run, for a run that debugs the run `of`. It
 * copies the cause of `of`, so that the program gets the same environment variables. It adds the
 * name of the caller's token, and "debug_of" with the other facts of `of` that appear in variables.
 */
void job_debug_cause(const struct run *of, const char *token, char dst[RUN_CAUSE_CAP]);

/* ---- rates (job_rate.c) ---- */

/* Parses a rate such as "10/m", "5/s" or "100/30s". -EINVAL: e says what is wrong. */
int job_rate_parse(struct str s, struct job_rate *ret, struct err *e);
char *job_rate_text(const struct job_rate *r, char dst[JOB_RATE_CAP]); /* returns dst */
/* Writes the members "rate" and "rate_per_key", each only if it is set. */
void job_w_rates(struct json_w *w, const struct job *j);

/* ---- profile_key ---- */

enum { JOB_PROFILE_KEY_MAX = 128 };
/* Sets the profile_key that another node sends separately from the document. -EINVAL (the job is
 * unchanged). */
int job_take_profile_key(struct job *j, const struct json *v);
/* If the profile_key names a request header, returns true and that header's name. */
bool job_profile_header(const struct job *j, struct str *ret_name);

#endif
