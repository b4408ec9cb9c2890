/*
 * jobs - job documents: what to run, with which limits, how often to try.
 *
 * Pure. A document is JSON from outside: every field is checked, every problem is reported by
 * field, an unknown field is one. What comes out is normalised: defaults filled in, sizes in bytes,
 * times in milliseconds, CPUs in thousandths; written as JSON and read again it is the same.
 *
 * Beside this header: run.h (the record of a run), jobs_core.h (the queue), uv_store.h (the durable
 * store).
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
    /* Of the normal form, wherever it is kept or sent. A document that comes may take half of it:
     * some characters are written as six, an override adds to its job, a submit its call-back. */
    JOB_TEXT_MAX = 4 * JOB_DOCUMENT_MAX,
    JOB_ARGS_MAX = 1024,       /* of entrypoint, of command */
    JOB_ARG_BYTES_MAX = 65536, /* one argument, one NAME=value */
    JOB_ENV_MAX = 512,
    JOB_REQUIRE_MAX = 16,
    JOB_REQUIRE_TEXT_MAX = 128,
    JOB_LABELS_MAX = 16,
    JOB_LABEL_TEXT_MAX = 63,      /* a label's name, a label's value */
    JOB_PAYLOAD_MAX = 128 * 1024, /* inside a one-off's document */
    JOB_TRIGGERS_MAX = 64 * 1024, /* bytes of "triggers", of "callbacks", as compact JSON */
    JOB_PROBLEMS_MAX = 32,
    JOB_SECRETS_MAX = 16,
    JOB_SUBMITS_MAX = 16,
};

/* Strings that the job owns; each NUL-terminated. */
struct job_list {
    char **v;
    size_t n;
};
int job_list_add(struct job_list *l, struct str s); /* a copy; -ENOMEM */
void job_list_release(struct job_list *l);

/* At most so many starts in any time of that length. */
struct job_rate {
    uint32_t starts; /* 0: no limit */
    uint64_t period_ms;
};
enum { JOB_RATE_STARTS_MAX = 100000, JOB_RATE_CAP = 32 };

/* Who is process 1 of its runs. */
enum job_init {
    JOB_INIT_BY_PROGRAM, /* the agent's init, unless the program's name says that it is one */
    JOB_INIT_AGENT,
    JOB_INIT_JOB, /* the job's own program */
};

/* How a job's worker is given its payloads. */
enum job_speaks { JOB_NO_WORKER, JOB_SPEAKS_LAMBDA, JOB_SPEAKS_HTTP };
enum { JOB_WORKER_PATH_CAP = 256, JOB_WORKER_CONCURRENCY_MAX = 1000 };

/* A program that is started once and takes one payload after another (agent/executor/workers). */
struct job_worker {
    enum job_speaks speaks;
    bool per_key;         /* a worker serves one value of the profile_key */
    bool extensions;      /* a Lambda worker's /opt/extensions are started */
    uint32_t max_runs;    /* 0: any number */
    uint32_t concurrency; /* payloads at a time */
    uint64_t idle_timeout_ms, init_timeout_ms;
    uint32_t port; /* this and the path: JOB_SPEAKS_HTTP only */
    char path[JOB_WORKER_PATH_CAP];
};

enum { JOB_TYPE_CAP = 128, JOB_APPLIED_BY_CAP = 65 };

struct job {
    /* Set by the store; 0 and "" before. */
    uint32_t revision;
    int64_t created_us;
    int64_t updated_us;
    char applied_by[JOB_APPLIED_BY_CAP]; /* the name of a token */

    /* A hash of the registered document's command, environment and `cpus`, which a run's options
     * leave as it is; 0 in a one-off. With the image's digest it tells a job's variants apart. */
    uint32_t variant;
    char name[RUN_JOB_CAP]; /* "" in a one-off */
    char image[RUN_IMAGE_CAP];
    bool has_entrypoint; /* false: the image's */
    bool has_command;    /* false: the image's (unless has_entrypoint: none) */
    struct job_list entrypoint;
    struct job_list command;
    struct job_list env; /* "NAME=value", sorted by name */
    struct job_list
        require; /* as agent/routing/routing.h describes; the form only is checked here */
    struct job_list prefer;  /* the same, but wishes: a node that meets more of them goes first */
    bool wait_for_node;      /* a run that no known node fits waits, and is not refused */
    bool has_egress;         /* false: whatever the node does not close */
    struct job_list egress;  /* with network nat: what may be reached (common/egress.h) */
    struct job_list secrets; /* "name=file", sorted by name: job_secret_file(), job_secret_env() */
    /* Of some of those secrets: "name=0600", and "name=/path" or "name=~/path". */
    struct job_list secret_modes, secret_places;
    struct job_list submits;  /* patterns for str_matches(): the jobs that its runs may start */
    struct job_list services; /* "service.NAME", which is also the requirement of a node */
    char hostname[64];        /* "": each run has another one */
    struct needs *needs;      /* mounts and devices; NULL: none */
    char *files;              /* the folder whose content is kept with a run; NULL: none */
    char *workdir;            /* absolute; NULL: the image's */
    char *user;               /* NULL: the image's */
    int stop_signal;          /* 0: the image's, else SIGTERM */
    enum job_init init;
    char labels[RUN_LABELS_CAP]; /* JSON object, sorted by name; "": none */
    struct run_limits limits;
    struct run_policy policy;
    bool retries_given; /* the document has "retries.max" */
    char *profile_key;  /* what its runs are told apart by; NULL: nothing */
    /* Compact JSON, NULL: none. What is in them is for agent/triggers; here only their form is
     * checked: an object, an object, an array. */
    char *triggers; /* registered jobs only */
    char *trigger_options;
    char *callbacks;
    char *delivery; /* of the web hook that started the run: compact JSON that only nodes see */
    char *iron; /* what it is to IronWorker's clients (job_iron.h); compact JSON, NULL: nothing */
    bool has_callers;
    struct job_list callers; /* options that a token may set which may only submit: "env.Q" */
    struct job_rate rate;
    struct job_rate rate_per_key;   /* of the runs with the same profile_key */
    char output_type[JOB_TYPE_CAP]; /* of an answer that is a run's output; "": not said */
    struct job_worker worker;
    /* "CE_TYPE=value", sorted: a worker is told with the payload what a run finds in `env`. */
    struct job_list context;

    /* Of one run, never written back. */
    bool has_payload;
    char *payload;
    size_t payload_len;
    uint64_t size;     /* of its input, where the payload only names that; 0: not stated */
    uint64_t delay_ms; /* it begins so much later, or */
    int64_t at_us;     /* not before this time; both 0: at once */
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
    size_t n;        /* in items */
    size_t more;     /* found beyond the room for them */
    bool for_worker; /* one is an option that is well formed, and cannot reach the job's worker */
    struct job_problem items[JOB_PROBLEMS_MAX];
};

/* Adds one, its texts cut to their room; counts it only when there are JOB_PROBLEMS_MAX. */
void job_problem_add(struct job_problems *ps, const char *field, const char *detail);
/* 0 when there is none, else -EINVAL and the first in e. */
int job_problems_say(const struct job_problems *ps, struct err *e);

/* Reads a document. name: what the path says ("" in a one-off); a name in the document must equal
 * it. base: the job that a JOB_OVERRIDE goes on top of, else NULL. settings give defaults and upper
 * bounds (sandbox.*, node.memory, auth.*).
 *
 * 0 and *ret_job. -EBADMSG: not JSON (e has line and column). -EINVAL: problems lists what is
 * wrong, by field, and e has the first. -E2BIG: over JOB_DOCUMENT_MAX, JSON limits, or half of
 * JOB_TEXT_MAX in its normal form. -ENOMEM. */
int job_parse(struct str text, enum job_mode mode, struct str name, const struct job *base,
              const struct settings *settings, struct job **ret_job, struct job_problems *problems,
              struct err *e);
/* A document that job_to_text() wrote, here or on another node: without this node's bounds, which
 * may be others now. Errors as above, without problems. */
int job_parse_stored(struct str text, struct job **ret_job, struct err *e);
struct job *job_free(struct job *j);      /* NULL is fine; returns NULL */
struct job *job_dup(const struct job *j); /* without payload; NULL: no memory */

/* The normalised document's members into an object that the caller has opened and ends: "name"
 * (unless a one-off), "image", …; without revision and times. job_parse() reads it again, as the
 * same mode; a registered one also with the revision and the times that an answer adds. */
void job_to_json(struct json_w *w, const struct job *j);
/* The same as one compact object, for stores and nodes of any release; equal text means equal jobs.
 * job_parse_stored() reads it. The buf's sticky error tells of no
 * memory. */
void job_to_text(const struct job *j, struct buf *out);
/* For other nodes, without trigger_options, callers and rates. A profile_key goes only with the
 * concurrency_per_key that needs it: release 0.1.0 knows neither and refuses the document, 0.2.0
 * refuses the second without the first. */
void job_to_wire(const struct job *j, struct buf *out);

/* A name for a job: letters, digits, '.', '_', '-', first a letter or digit, 1 to JOB_NAME_MAX. */
bool job_name_ok(struct str name);

/* The two halves of an entry of secrets; both are names as a job's (job_name_ok). */
struct str job_secret_file(const char *entry, struct str *ret_name);
/* The variable that it is; empty: it is a file. */
struct str job_secret_env(const char *entry);

/* The place of that entry's link; empty: it has none. */
struct str job_secret_place(const struct job *j, const char *entry);
/* The mode of that entry's file; 0: the sandbox's default. */
uint16_t job_secret_mode(const struct job *j, const char *entry);

/* The name in an entry of services. */
struct str job_service_name(const char *entry);

const char *job_speaks_name(enum job_speaks speaks); /* "lambda" */

/* A run of this job, as run_init() and with image, command, labels, limits and policy filled in.
 * The caller adds trigger, digest, payload size, entry node. */
void job_make_run(const struct job *j, struct ulid id, int64_t now_us, struct run *ret);

/* What another node says beside the document, as JSON; NULL: nothing. -ENOMEM. */
int job_take_trigger_options(struct job *j, const struct json *v);
int job_take_callers(struct job *j, const struct json *v);
void job_take_rates(struct job *j, const struct json *row); /* an object that may have both */

/* May somebody who may only submit set all options of this text, a JOB_OVERRIDE? -EPERM: e says
 * which one not, and what he may set. What is wrong with the text is for job_parse() to say.
 * -ENOMEM. */
int job_callers_check(const struct job *j, struct str text, struct err *e);

/* ---- the options of a run, recovered from its document (job_options.c) ---- */

/* Appends a JOB_OVERRIDE that makes `run` of `base`. Without with_event it leaves out the variables
 * that a web hook or an event has added. The buf's sticky error tells of no memory. */
void job_options_between(const struct job *base, const struct job *run, bool with_event,
                         struct buf *out);
/* Appends the JOB_OVERRIDE that the job's trigger_options give to the trigger of this run. */
void job_options_of_trigger(const struct job *j, const struct run *r, struct buf *out);
/* Gives `to` what `run` has beside `base` and its options: the submit's call-back, the delivery of
 * a web hook. -ENOMEM. */
int job_options_copy_rest(const struct job *base, const struct job *run, struct job *to);

/* Turns a run's document into that of a debug run: `command` (a JSON array, or NULL for `shell`)
 * runs once in a sandbox of its own, preferably on `node`, and nobody is called back. term: the
 * value of TERM, or empty. -EINVAL with a sentence, -ENOMEM. */
struct job_debug_args {
    const struct json *command;
    const char *shell;
    struct str term;
    const char *node;
    uint64_t timeout_ms;
};
int job_make_debug(struct job *j, const struct job_debug_args *d, struct err *e);
/* The cause of a debug run: that of the run `of`, so that the job gets the same variables, with the
 * name of the caller's token, and with "debug_of": what else of that run its variables tell. */
void job_debug_cause(const struct run *of, const char *token, char dst[RUN_CAUSE_CAP]);

/* ---- rates (job_rate.c) ---- */

/* "10/m", "5/s", "100/30s". -EINVAL: e says what is wrong. */
int job_rate_parse(struct str s, struct job_rate *ret, struct err *e);
char *job_rate_text(const struct job_rate *r, char dst[JOB_RATE_CAP]); /* returns dst */
/* Members of a document, or beside it, for those that are set. */
void job_w_rates(struct json_w *w, const struct job *j);

/* ---- profile_key ---- */

enum { JOB_PROFILE_KEY_MAX = 128, JOB_PROFILE_PAYLOAD_MAX = 64 * 1024 };
/* What another node says of it beside the document. -EINVAL (nothing is taken), -ENOMEM. */
int job_take_profile_key(struct job *j, const struct json *v);
/* Is it by a header of the request? */
bool job_profile_header(const struct job *j, struct str *ret_name);
/* The value in this payload, as job_profile_text() writes it; "": the key is by a header, there is
 * none, the payload is no JSON, or no string, number, true or false is there. */
void job_profile_of(const struct job *j, struct str payload, char dst[RUN_PROFILE_CAP]);
/* A value as part of a profile's name: letters, digits, '.', '_', '-'; one that has others or is
 * too long ends with '~' and a hash of all of it. */
void job_profile_text(struct str value, char dst[RUN_PROFILE_CAP]);

#endif
