/*
 * uv_base - a node as all its parts know it: its loop and settings, its machine, its stores and
 * directories, and the parts themselves.
 *
 * Each part (cluster, supply, executor, runs, triggers, …) keeps its state in a struct of its own,
 * which only its folder knows; struct node has the pointer. A part calls the parts below it
 * directly. What the parts above it want to hear goes through their struct node_part.
 */
#ifndef AGENT_BASE_UV_BASE_H
#define AGENT_BASE_UV_BASE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/base/answer.h"
#include "agent/base/caller.h"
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

/* What became of a member (agent/cluster). */
struct member_news {
    const struct member *member;
    bool came; /* it can be asked, and could not before, or was started again */
    bool went; /* it can not be asked any more */
    bool died; /* ... and did not say goodbye, or was forgotten */
};

/* A job's document is in force (agent/node/uv_node_jobs.c). */
struct job_news {
    const struct job *job;
    bool here;    /* it was applied at this node */
    bool changed; /* else it was applied again as it is */
};

/* One part of a node: what it wants to be called for. Any function may be NULL. */
struct node_part {
    /* In the order of the parts; the process ends when one fails. */
    int (*start)(struct node *n, struct err *e);
    /* Earlier runs are taken up; new ones are accepted from here on. */
    void (*ready)(struct node *n);
    /* Four times a second from then on. */
    void (*tick)(struct node *n);
    void (*reload)(struct node *n); /* n->settings are others */
    void (*member)(struct node *n, const struct member_news *news);
    void (*job)(struct node *n, const struct job_news *news);
    void (*job_gone)(struct node *n, const char *name);
    /* What this part has to say against a document: 0, -EINVAL with a problem for each and the
     * first in e, -EBUSY (older members would pass over a part of it), -ENOMEM. It may write the
     * same in another form. */
    int (*check)(struct node *n, struct job *job, struct job_problems *problems, struct err *e);
    void (*run_recovered)(struct node *n,
                          const struct run *run);             /* unfinished, of an earlier life */
    void (*run_ended)(struct node *n, const struct run *run); /* durably */
    void (*run_let_go)(struct node *n, struct ulid run);      /* it is another node's from now on */
    void (*adopted)(struct node *n, const struct run *run);   /* from another owner; ended or not */
    /* Lowers *at_us to the next time at which a schedule of this job fires. */
    void (*next_firing)(struct node *n, const char *job, int64_t *at_us);
    void (*forget)(struct node *n, const void *arg); /* as query_forget() */
    /* Nothing new is asked for, and done(n) comes when all answers have. In reverse order. */
    void (*close)(struct node *n, void (*done)(struct node *n));
    void (*release)(struct node *n); /* the last; in reverse order */
};

/* Calls `hook` of each part that has one, the lowest part first. */
#define BASE_NOTIFY(n, hook, ...) \
    do { \
        for (const struct node_part *const *part_ = (n)->parts; *part_ != NULL; part_++) { \
            if ((*part_)->hook != NULL) { \
                (*part_)->hook(__VA_ARGS__); \
            } \
        } \
    } while (0)

/* Where bytes are kept, for any thread: directories below node.data_dir, and rows of the store. */
struct node_dirs {
    struct job_bodies *rows; /* small payloads, outputs and samples (uv_bodies.h) */
    int runs;                /* the launcher's: what attempts on this node wrote */
    int spool;               /* large payloads, by run */
    int samples;             /* of ended attempts */
    int remote_attempts;     /* notes about other nodes' attempts here */
    int outputs;             /* what attempts elsewhere wrote */
    int answers;             /* what workers here answered and logged, by attempt; their own logs */
    int workers;             /* notes about the workers that live here */
    int copies;              /* payloads of other nodes' runs */
    int ahead;               /* those whose records are to follow */
    int programs;            /* what images' programs need */
};

struct node {
    struct loop *loop;
    struct loop_owner owner; /* of whatever the parts hold open */
    /* Of all their operations. It is stopped before the first part's close(), and its memory is
     * freed between the last close() and the first release(). */
    struct scope scope;
    struct settings settings;
    struct tls_context *tls; /* for calls to other nodes; NULL: plain HTTP */
    void (*on_ready)(void *arg);
    void (*on_broken)(void *arg, const char *why); /* the process has to end */
    void *arg;                                     /* of both */
    int launcher_fd;                               /* until its client has it */
    const struct node_part *const *parts;          /* NULL ends them */
    uint64_t started_ms;
    struct log_limit warnings; /* base_may_warn() */
    bool ready, draining, closing;
    bool loading; /* ready, but the triggers are being read: clients are told "starting" */

    /* The API's, for uv_tenants.h. tokens NULL: none are asked for, or the API has closed. */
    const struct token_table *tokens;
    int (*tenant_check)(const struct node *n, const char *prefix, const struct job *job,
                        struct job_problems *problems, struct err *e);

    /* The machine. */
    uint32_t id32; /* cluster_id_of(its name) */
    char class_id[HARDWARE_CLASS_LEN + 1];
    struct hardware_facts facts;
    struct telemetry_metrics *metrics;

    /* What outlives this process. */
    struct node_dirs dirs;
    struct job_store *store;         /* agent/jobs/uv_store.h */
    struct table_shell *table;       /* agent/table/uv_table.h; NULL once it is closed */
    struct image_store *images;      /* agent/image/image_store.h */
    struct sandbox_client *launcher; /* agent/sandbox/uv_sandbox.h */

    /* The parts' own. */
    struct list queries;
    struct watches *watches;
    struct feed *feed;
    struct cluster *cluster;
    struct supply *supply;
    struct executor *executor;
    struct runs *runs;
    struct history *history;
    struct triggers *triggers;
    struct firings *firings;
    struct callbacks *callbacks;
    struct otlp *otlp;
    struct jobs *jobs;
    struct status *status;
    struct successes *successes;
};

extern const struct node_part base_part;

/* Everything accepted is in the store and what runs goes on: the next process takes both up. */
_Noreturn void base_out_of_memory(const char *what);
/* What a request to the store answered: it was taken, or there is no memory for it. */
static inline void base_asked(int rc)
{
    if (rc != 0) {
        base_out_of_memory("a request to the store");
    }
}
/* mem_zalloc(), or the process ends. */
void *base_new(size_t size, const char *what);
/* scope_open(), scope_alloc() and scope_new(), or the process ends. */
void *base_open(struct scope *parent, size_t size, scope_fn *release);
void *base_alloc(struct scope *s, size_t size, scope_fn *release);
struct scope *base_scope(struct scope *parent);
bool base_is_self(const struct node *n, struct str name);
static inline const char *base_id_text(struct ulid id, char dst[ULID_TEXT_CAP])
{
    ulid_format(id, dst);
    return dst;
}
/* For a part whose close() takes several steps: the last of them is base_closed(). */
struct base_closing {
    struct node *node;
    void (*done)(struct node *n);
};
struct base_closing *base_closing_new(struct node *n, void (*done)(struct node *n));
void base_closed(void *closing); /* frees it, and calls done */
/* Warnings that another machine could cause without end. */
bool base_may_warn(struct node *n);

/* -- uv_query.c: questions of the API and of other nodes, from the call to the answer -- */

enum { QUERY_TEXT_MAX = 8 * 1024 * 1024 };

/* An operation: scope_of(q) is its scope, for whatever is needed to answer it. */
struct query {
    struct list link;
    struct scope_hook unlink;
    struct node *node;
    void *arg; /* of the caller */
    bool forgotten;
    struct ulid id;   /* what it is about, for whoever answers */
    uint32_t attempt; /* of that run; 0: its last */
    struct scope_defer later;
    struct answer_error error;     /* the answer, unless its code is ANSWER_OK */
    struct job_problems *problems; /* what it points to; NULL: nothing */
    union {
        answer_job_fn *job;
        answer_jobs_fn *jobs;
        answer_run_fn *run;
        answer_runs_fn *runs;
        answer_found_fn *found;
        answer_text_fn *text;
    } fn;
    struct buf text; /* an answer that is put together in steps */
    struct json_w json;
    void *state; /* of such an answer; freed with it */
};
/* Ends with its answer, in one of the ways below. fn NULL: q->fn is set by the caller, who calls it
 * unless q->forgotten, and frees the question. */
struct query *query_new(struct node *n, answer_text_fn *fn, void *arg);
void query_free(struct query *q); /* ends its scope */
/* With q->error or q->text: now, in a callback of the loop's; */
void query_answer(struct query *q);
void query_text(struct query *q); /* or soon, from the loop */
void query_refuse(struct query *q, enum answer_code code, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* A write that the query waited for has failed with -Exxx. */
void query_not_durable(struct query *q, int status);
/* The callback of such a write, with the query as arg: answers "{}", or as above. */
void query_written(void *arg, int status);
/* The caller behind arg is gone: none of its callbacks is called any more. */
void query_forget(struct node *n, const void *arg);

/* -- uv_watch.c -- */

/* Every state change of one run (or of all: id NULL) from now on, as it happens. The watch lives
 * until watch_end(), which may be called from the callback. At most 65,536 watches: NULL beyond. */
struct watch;
typedef void watch_fn(void *arg, const struct run *run);
struct watch *watch_run(struct node *n, const struct ulid *id, watch_fn *fn, void *arg);
struct watch *watch_end(struct watch *w); /* NULL is fine; returns NULL */
void watch_notify(struct node *n, const struct run *run);

#endif
