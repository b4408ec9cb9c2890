/*
 * uv_base - struct node, the state that all parts of a node share: event loop, settings, hardware,
 * stores and directories, and pointers to the parts themselves.
 *
 * Each part (cluster, supply, executor, runs, triggers, …) keeps its state in a struct that is
 * private to its folder; struct node has the pointer. A part calls the parts below it directly. It
 * notifies the parts above it through the hooks in their struct node_part.
 */
#ifndef AGENT_BASE_UV_BASE_H
#define AGENT_BASE_UV_BASE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/base/answer.h"
#include "agent/base/caller.h"
#include "agent/base/problem.h"
#include "agent/hardware/hardware.h"
#include "agent/telemetry/telemetry.h"
#include "common/err.h"
#include "common/ids.h"
#include "common/json.h"
#include "common/log.h"
#include "common/loop/scope.h"
#include "common/settings.h"

struct member;
struct node;

/* A change in the state of a cluster member (agent/cluster). */
struct member_news {
    const struct member *member;
    bool came; /* the member has become reachable, or has restarted */
    bool went; /* the member is no longer reachable */
    bool died; /* the member was alive and is not any more, without having announced a leave */
};

/* A job document has been applied (agent/node/uv_node_jobs.c). */
struct job_news {
    const struct job *job;
    bool here;      /* a client applied it at this node, not at another */
    bool changed;   /* false: the same document was applied again */
    bool refreshes; /* the image's upstream is to be asked whether its tag has moved */
};

/* The callbacks by which one part (subsystem) of a node is started, notified of events, and
 * stopped. Any of them may be NULL. */
struct node_part {
    /* Sets the part up. Parts are started in the order of node.parts; the process exits if one
     * fails. */
    int (*start)(struct node *n, struct err *e);
    /* Called when the runs in the store have been reloaded after the start. New runs are accepted
     * from then on. */
    void (*ready)(struct node *n);
    /* Called four times a second, once the node is ready. */
    void (*tick)(struct node *n);
    void (*reload)(struct node *n); /* n->settings have been reloaded */
    /* The node's state (agent/cluster/uv_fitness.h) has changed, or it catches up anew. */
    void (*fitness)(struct node *n);
    /* Has the part compared its data with the live members, since the node began to catch up? */
    bool (*is_compared)(struct node *n);
    void (*member)(struct node *n, const struct member_news *news);
    void (*job)(struct node *n, const struct job_news *news);
    void (*job_gone)(struct node *n, const char *name);
    /* Validates a job document, and may rewrite it in an equivalent form. Returns 0; -EINVAL with
     * every mistake in problems and the first in e; -EBUSY if cluster members of an older release
     * would ignore some of the document. */
    int (*check)(struct node *n, struct job *job, struct job_problems *problems, struct err *e);
    void (*run_recovered)(struct node *n,
                          const struct run *run);             /* it was unfinished at a restart */
    void (*run_ended)(struct node *n, const struct run *run); /* the run's final state is on disk */
    void (*run_let_go)(struct node *n, struct ulid run);      /* another node owns the run now */
    /* A user has deleted the run or batch. Called on every node, and again after each start. */
    void (*run_deleted)(struct node *n, const struct run *tombstone);
    /* This node has become the run's owner in place of another node. The run may already have
     * ended. */
    void (*adopted)(struct node *n, const struct run *run);
    /* Lowers *at_us to the next time at which a schedule of this job fires. */
    void (*next_firing)(struct node *n, const char *job, int64_t *at_us);
    /* the caller with this callback argument has gone (query_forget()): do not call it back */
    void (*forget)(struct node *n, const void *arg);
    /* The node has drained in order to stop. The members still get the rows that are written now.
     */
    void (*drained)(struct node *n);
    /* Begins the part's shutdown: it starts no new requests, and calls done(n) when its pending
     * ones have completed. Parts are closed in the reverse of their start order. */
    void (*close)(struct node *n, void (*done)(struct node *n));
    void (*release)(struct node *n); /* frees the part's state: the last hook, in reverse order */
};

/* Calls the member `hook` of each struct node_part that has it, in the order in which the parts
 * start. */
#define BASE_NOTIFY(n, hook, ...) \
    do { \
        for (const struct node_part *const *part_ = (n)->parts; *part_ != NULL; part_++) { \
            if ((*part_)->hook != NULL) { \
                (*part_)->hook(__VA_ARGS__); \
            } \
        } \
    } while (0)

/* Where the data of runs is stored: `rows` is in the database, and the rest are descriptors of
 * directories below node.data_dir. Any thread may use them. */
struct node_dirs {
    struct job_bodies *rows; /* small payloads, outputs and samples (uv_bodies.h) */
    int runs;                /* output of attempts on this node; the launcher owns it */
    int spool;               /* large payloads, named by run id */
    int samples;             /* resource measurements of ended attempts */
    int remote_attempts;     /* a state file for each attempt that runs here for another node */
    int outputs;             /* output of attempts that ran on other nodes */
    /* output and logs of the attempts that local workers ran, and the workers' own logs */
    int answers;
    int workers;  /* a state file for each worker on this node */
    int copies;   /* payloads of other nodes' runs that are replicated here */
    int ahead;    /* such payloads that arrived before the run's record */
    int programs; /* for each scanned image, the CPU features that its programs need */
};

struct node {
    struct loop *loop;
    struct loop_owner owner; /* counts the event loop's resources that are still open */
    /* The parent of the scopes (common/loop/scope.h) of all asynchronous operations of the node. At
     * shutdown it is stopped before the first node_part.close(), and its memory is freed between
     * the last close() and the first release(). */
    struct scope scope;
    struct settings settings;
    struct tls_context *tls; /* for calls to other nodes; NULL: plain HTTP */
    void (*on_ready)(void *arg);
    void (*on_broken)(void *arg, const char *why); /* fatal error: the process must exit */
    void *arg;                                     /* passed to on_ready and on_broken */
    /* the socket to the launcher process, until `launcher` below takes ownership of it */
    int launcher_fd;
    /* the node's subsystems in start order; NULL-terminated */
    const struct node_part *const *parts;
    uint64_t started_ms;
    struct log_limit warnings; /* the rate limit of base_may_warn() */
    struct err refused_reload; /* why the last SIGHUP changed nothing; its code is 0 if it did */
    bool ready, draining, closing;
    bool loading; /* ready, but the triggers are still being read: clients get "starting" */

    /* Set by the API, for the checks in uv_tenants.h: the known API tokens, and the function that
     * checks a job document against the rules for tenants. tokens is NULL if no tokens are
     * required, or the API has closed. */
    const struct token_table *tokens;
    int (*tenant_check)(const struct node *n, const char *prefix, const struct job *job,
                        struct job_problems *problems, struct err *e);
    /* Set by the API: reports the problems that only the API knows. `report` may be NULL. */
    struct node_api_problems {
        void (*report)(const void *arg, const struct problem_sink *sink);
        const void *arg;
    } api_problems;

    /* This machine's identity, hardware and metrics. */
    uint32_t id32; /* the node's id: a hash of its name (cluster_hash_node_name()) */
    char class_id[HARDWARE_CLASS_LEN + 1];
    struct hardware_facts facts;
    struct telemetry_metrics *metrics;

    /* State that outlives this process. */
    struct node_dirs dirs;
    struct job_store *store;         /* agent/jobs/uv_store.h */
    struct table_shell *table;       /* agent/table/uv_table.h; NULL once it is closed */
    struct image_store *images;      /* agent/image/image_store.h */
    struct sandbox_client *launcher; /* agent/sandbox/uv_sandbox.h */

    /* The private state of each part. */
    struct list queries;
    struct watches *watches;
    struct feed *feed;
    struct cluster *cluster;
    struct supply *supply;
    struct executor *executor;
    struct runs *runs;
    struct runs_replicas *replicas; /* of runs; runs_part starts and frees this too */
    struct history *history;
    struct runs_pools *pools;
    struct triggers *triggers;
    struct firings *firings;
    struct callbacks *callbacks;
    struct otlp *otlp;
    struct jobs *jobs;
    struct status *status;
    struct successes *successes;
    struct token_uses *token_uses;
    /* The local user whom the API or gossip has refused last. */
    struct node_refused_user {
        uint32_t uid;  /* NODE_USER_UNKNOWN: no user held the client's socket */
        int64_t at_us; /* 0: nobody was refused */
    } refused_user;
};

#define NODE_USER_UNKNOWN UINT32_MAX

extern const struct node_part base_part;

bool base_is_self(const struct node *n, struct str name);
/* Does this node only execute, and keep no data (node.role)? */
static inline bool base_is_runner(const struct node *n)
{
    return n->settings.node.role == SETTINGS_ROLE_RUNNER;
}
/* Remembers the done() callback of a node_part.close() that takes several asynchronous steps. The
 * last step passes this struct to base_closed(). */
struct base_closing {
    struct node *node;
    void (*done)(struct node *n);
};
struct base_closing *base_closing_new(struct node *n, void (*done)(struct node *n));
void base_closed(void *closing); /* frees the struct base_closing and calls its done() */
/* Rate limit for warnings that another machine could cause without end. Returns true if one may be
 * logged now. */
bool base_may_warn(struct node *n);

/* -- uv_query.c: requests from the API and from other nodes, from the call to the response -- */

enum { QUERY_TEXT_MAX = 8 * 1024 * 1024 };

/* A request in progress, from the API or from another node. The memory and the asynchronous
 * operations that serve it belong to its scope, scope_of(q), and end with it. */
struct query {
    struct list link;
    struct scope_hook unlink;
    struct node *node;
    void *arg; /* the caller's argument for fn */
    bool is_cancellable;
    struct ulid id;   /* the run that the request is about */
    uint32_t attempt; /* which attempt of that run; 0: the last */
    struct scope_defer later;
    struct answer_error error;     /* the error response, unless its code is ANSWER_OK */
    struct job_problems *problems; /* owned storage for error.problems, or NULL */
    union {
        answer_job_fn *job;
        answer_jobs_fn *jobs;
        answer_run_fn *run;
        answer_runs_fn *runs;
        answer_found_fn *found;
        answer_text_fn *text;
    } fn;            /* NULL once the caller has gone */
    struct buf text; /* the response text, which may be built in several steps */
    struct json_w json;
    void *state; /* state between those steps; freed with the query */
};
/* Creates a query, which ends when query_answer() or one of its relatives passes the response to
 * fn. Its work completes even if the caller goes. For a response that is not a text, pass NULL as
 * fn and set a member of q->fn. */
struct query *query_new(struct node *n, answer_text_fn *fn, void *arg);
/* Like query_new(), for work that only serves the caller: the query ends when the caller goes. So
 * everything that points to the query must belong to its scope, and may call q->fn directly. */
struct query *query_new_cancellable(struct node *n, answer_text_fn *fn, void *arg);
void query_free(struct query *q); /* frees it and cancels its pending operations */
/* Passes q->error, or else q->text, to the query's callback at once and frees the query. Call it
 * only from a callback of the event loop, never inside the call that made the request. */
void query_answer(struct query *q);
/* Like query_answer(), with the response as arguments. `arg` is the query, so these can be the
 * callback of another request. */
answer_text_fn query_answer_text;
answer_run_fn query_answer_run;
answer_job_fn query_answer_job;
void query_text(struct query *q); /* like query_answer(), but deferred to the event loop */
void query_refuse(struct query *q, enum answer_code code, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* Sends an error response because a write that the query waited for failed with -Exxx. */
void query_not_durable(struct query *q, int status);
/* The completion callback for a write that the query `arg` waits for. Responds with "{}" if status
 * is 0, else calls query_not_durable(). */
void query_written(void *arg, int status);
/* The caller with this arg has gone: ends its cancellable queries, and all its callbacks. */
void query_forget(struct node *n, const void *arg);

/* -- uv_watch.c: subscriptions to the state changes of runs -- */

/* A watch calls fn for every later state change of one run, or of all runs if id is NULL. It lives
 * until watch_end(), which may be called from the callback. With an id, watch_run() returns NULL
 * beyond 65,536 watches. */
struct watch;
typedef void watch_fn(void *arg, const struct run *run);
struct watch *watch_run(struct node *n, const struct ulid *id, watch_fn *fn, void *arg);
struct watch *watch_end(struct watch *w); /* NULL is fine; returns NULL */
void watch_notify(struct node *n, const struct run *run);

#endif
