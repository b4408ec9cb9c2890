/*
 * uv_workers_internal - what the files about workers share. agent/executor/workers/README.md tells
 * the story; the rules are there, and here they meet sandboxes, sockets and attempts.
 */
#ifndef AGENT_EXECUTOR_WORKERS_UV_WORKERS_INTERNAL_H
#define AGENT_EXECUTOR_WORKERS_UV_WORKERS_INTERNAL_H

#include "agent/executor/uv_executor_internal.h"
#include "agent/executor/workers/invoke.h"
#include "agent/executor/workers/uv_journal.h"
#include "agent/executor/workers/workers.h"
#include "common/loop/http_server.h"

enum { WORKERS_ENDED_MAX = 64 };             /* that can still be looked at, with their logs */
enum { INVOCATION_ERROR_MAX = 1024 * 1024 }; /* of an error that is read for its message */

/* Why the last worker of a pool did not become ready: what its runs are told. */
struct executor_failure {
    struct sandbox_result result;
    uint64_t memory_bytes; /* its reservation */
    struct buf output;     /* what it posted to init/error */
    struct buf log;        /* the end of what it wrote */
};

struct executor_pool {
    struct worker_pool rules;
    struct node *node;
    struct digest key; /* spec_worker_key() */
    uint64_t secrets;  /* cluster_secrets_stamp() */
    char *devices;     /* that its runs hold; NULL: none */
    struct doc *doc;
    struct run run; /* the last one that came: a new worker gets its limits */
    bool scheduled; /* a schedule's run was among them */
    struct executor_failure failure;
};

/* What is shown of a worker, and stays when it has ended. */
struct executor_worker_facts {
    struct ulid id;
    char job[RUN_JOB_CAP];
    char key[RUN_PROFILE_CAP];
    uint32_t revision;
    enum job_speaks speaks;
    uint32_t runs;
    int64_t started_us, ended_us; /* of the wall clock */
    uint64_t init_us;             /* 0: it was never ready */
    uint64_t memory_bytes, memory_limit_bytes;
    uint64_t idle_cpu_us;
    enum worker_reason reason;
    char detail[RUN_DETAIL_CAP];
};

/* What uv_worker_meter.c has read. */
struct executor_worker_meter {
    struct telemetry_reading whole; /* the last reading of all counters */
    struct telemetry_reading last;  /* whole or brief */
    uint64_t last_us, whole_due_us;
    bool skipped; /* a run has ended since `whole` */
};

/* What uv_worker_limits.c has been told. */
struct executor_worker_fill {
    uint32_t asked;         /* questions that the launcher has not answered yet */
    bool known, pids_known; /* the figures are those of an earlier look */
    uint8_t percent[SANDBOX_FILLS];
    uint8_t pids_percent;
};

struct lambda_extensions;

struct executor_worker {
    struct worker rules;
    struct list link; /* executor_workers.live */
    struct loop_owner owner;
    struct loop_owner *node_owner; /* held until it is freed */
    struct executor_pool *pool;
    struct executor_worker_facts facts;
    struct run_limits limits;
    struct supply_reference *image;
    bool inherited; /* an earlier life of the agent started it */
    bool asked;     /* the launcher has it */
    bool started;   /* and has said that its program runs */
    bool yields_devices;
    bool gone;        /* it has left its pool, and is closing */
    int note;         /* uv_worker_notes.c; -1 */
    bool note_is_old; /* an earlier release wrote it */
    uint64_t exec_us; /* of the monotonic clock */
    struct list runs; /* struct invocation that it has, the oldest first */
    /* Its log. */
    int log_fd;
    uv_poll_t log_poll;
    bool log_paused, log_ended;
    bool log_floods;                  /* much came before the last flush */
    size_t log_bytes;                 /* since then */
    struct journal *journal;          /* what belongs to no run */
    struct executor_failure starting; /* until it is ready */
    /* What it uses. */
    struct telemetry_fds fds;
    struct telemetry_reading base; /* of its sandbox */
    uint8_t cache;                 /* enum run_cache */
    uint64_t cpu_us;               /* the counter when it last had no run and was looked at */
    uint64_t peak_bytes, peak_reported_bytes;
    struct executor_worker_meter meter;
    struct executor_memory memory;
    struct executor_worker_fill fill;
    /* Advances by the time that passes, divided by the runs that the worker has then. */
    uint64_t share_us, shared_at_us;
    /* Its door: uv_lambda.c, or uv_dial.c. */
    struct http_server *server;
    struct http_req *next; /* the request that waits for a payload */
    struct invoke_function function;
    struct lambda_extensions *extensions; /* NULL: it has none */
    int door_fd;
    uv_poll_t door_poll;
    struct list dials; /* those that wait for a socket first */
    uint64_t probe_us; /* when its port is tried again; 0: it is not */
};

enum invocation_stage {
    INVOCATION_WAITING,   /* for a worker */
    INVOCATION_HANDED,    /* the worker has the payload */
    INVOCATION_ANSWERING, /* its answer is coming */
    INVOCATION_ANSWERED,  /* it may still log and clean up */
    INVOCATION_WRITING,   /* it has left its worker; its journal is being written */
};

struct dial;

/* An attempt of a job with a worker, from its image being ready to its end. */
struct invocation {
    struct worker_wait wait;
    struct list link; /* executor_worker.runs */
    struct node *node;
    struct attempt *attempt; /* NULL: nobody wants to hear of it any more */
    struct executor_worker *worker;
    enum invocation_stage stage;
    struct ulid id;
    uint32_t number;      /* of the attempt */
    bool resumed;         /* it was handed out by an earlier life of the agent */
    bool stopped;         /* result.reason says why we ended it */
    bool broke_off;       /* its connection did: the end of its worker may still say why */
    bool is_only;         /* its worker takes no other run */
    bool reads_whole;     /* all counters were read at its hand-out */
    bool output_truncate; /* of its limits */
    /* It has failed, and stays until the launcher has said which limits its worker is at. Then
     * due_us becomes this; 0: it does not wait for that. */
    uint64_t due_after_limits_us;
    uint64_t due_us;   /* its timeout, or the end of its time to clean up; 0: none */
    uint64_t share_us; /* the worker's at the hand-out */
    struct journal *journal;
    uint64_t output_bytes;
    struct sandbox_result result; /* what is known so far */
    struct telemetry_reading end;
    struct run_worker reported; /* for the record */
    uint64_t memory_lesson_bytes, memory_limit_bytes;
    struct http_req *answer; /* Lambda: the request that brings it */
    bool is_error;           /* Lambda: the answer is an error, and this is its beginning */
    struct buf error;
    struct dial *dial;
};

/* A run that a worker of an earlier life had. */
struct executor_recovered {
    struct ulid id;
    uint32_t attempt;
};

struct executor_workers {
    struct node *node;
    struct workers rules;
    struct map pools; /* by key */
    struct list live;
    struct ulid_gen ids;
    struct buf recovered; /* struct executor_recovered, until the launcher has told all */
    struct scope_defer settle;
    struct scope_timer timer;
    uint64_t looked_ms;                  /* at secrets, schedules and memory */
    uint64_t flush_us;                   /* when journals are written; 0: none has anything */
    struct executor_worker_facts *ended; /* a ring of WORKERS_ENDED_MAX; NULL: none has */
    size_t ended_len;                    /* of all that have */
};

static inline struct executor_workers *workers_of(const struct node *n)
{
    return n->executor->workers;
}

static inline struct executor_pool *pool_at(struct list *pos)
{
    return LIST_ITEM(pos, struct executor_pool, rules.link);
}

static inline const struct job_worker *worker_wishes(const struct executor_worker *w)
{
    return &w->pool->doc->job->worker;
}

/* -- uv_pools.c -- */
void attempt_join_pool(struct attempt *a);
bool attempt_clear_devices(struct attempt *a);
void executor_pool_free(struct executor_pool *p);
/* Something has changed that the rules go by: they are looked at soon. */
void executor_workers_poke(struct node *n);
void executor_workers_on_timer(void *arg);
/* The pool of this run's key, known or new. */
struct executor_pool *executor_pool_of(struct node *n, const struct run *run, struct doc *doc,
                                       uint64_t secrets, struct str devices);
/* A worker did not become ready: the runs that no other worker will take fail as it did. */
void executor_pool_fail(struct executor_pool *p);
/* The launcher has refused a worker with -Exxx. */
void executor_pool_refused(struct executor_pool *p, int rc, const char *why);
/* Carries out what the rules ask for now; never inside a call of the queue. */
void executor_workers_settle(struct node *n);
/* A journal has something: it is written soon. */
void executor_workers_flush_soon(struct node *n);

/* -- uv_worker.c -- */
bool executor_worker_started(struct node *n, struct sandbox_started *s);
bool executor_worker_ended(struct node *n, const struct sandbox_ended *s);
bool executor_worker_failed(struct node *n, struct ulid id, int rc, const char *text);
struct executor_worker *executor_worker_find(const struct node *n, struct ulid id);
struct executor_worker *executor_worker_new(struct executor_pool *p, struct ulid id);
void executor_worker_start(struct executor_pool *p);
/* It has this much memory now: its size for the rules follows. */
void executor_worker_uses(struct executor_worker *w, uint64_t used_bytes);
uint64_t executor_workers_memory(struct node *n); /* the hook `memory` */
int executor_worker_kill_for_memory(struct invocation *v);
/* It would take so many payloads now. */
void executor_worker_open(struct executor_worker *w, uint32_t open);
/* The rules have decided on its end, or the caller does with this reason. */
void executor_worker_end(struct executor_worker *w, enum worker_reason reason);
/* It has no sandbox (any more); its runs have ended. Frees it soon. */
void executor_worker_gone(struct executor_worker *w, const char *detail);
/* It will end: a run that is placed again chooses its devices, and not those of a second worker. */
void executor_worker_yield_devices(struct executor_worker *w);
/* Frees it soon and leaves its sandbox and its note to the next life. */
void executor_worker_close(struct executor_worker *w);
/* Takes all that it has logged so far. */
void executor_worker_read_log(struct executor_worker *w);
void executor_worker_resume_log(struct executor_worker *w);
/* Writes what it has logged and what its runs have been answered so far. */
void executor_worker_flush(struct executor_worker *w);

/* -- uv_worker_meter.c -- */

/* Reads all of its counters. CPU time since the last look is idle time when it has no run. */
int executor_worker_measure(struct executor_worker *w, struct telemetry_reading *ret);
/* The base of a run that is about to join. True: all counters were read just now. */
bool executor_worker_measure_begin(struct executor_worker *w, struct telemetry_reading *ret);
/* The reading at a run's end; ret->has says what was read. whole: all counters are wanted. */
void executor_worker_measure_end(struct executor_worker *w, bool whole, uint64_t took_us,
                                 struct telemetry_reading *ret);

/* -- uv_worker_limits.c -- */

/* The run has failed: it waits for a moment, to learn whether its worker is at a limit. */
void invocation_ask_limits(struct invocation *v);
/* A run has left the worker, and this is a reading of all its counters. */
void executor_worker_check_limits(struct executor_worker *w, const struct telemetry_reading *r);
void executor_worker_on_fullness(struct node *n, struct ulid id, const struct sandbox_fullness *f);

/* -- uv_worker_notes.c: what the next life of the agent needs -- */
int executor_workers_load(struct node *n);
void executor_workers_recovered(struct node *n, const struct run *run);
void executor_workers_adopted(struct node *n);
void executor_note_write(struct executor_worker *w);
/* Says again whether it is ready and which run it has. */
void executor_note_update(const struct executor_worker *w);
/* Says again what its extensions have registered for. */
void executor_note_extensions(const struct executor_worker *w);
void executor_note_remove(struct executor_worker *w);
/* The launcher has said that a worker of an earlier life lives: takes up the run that it has. */
void executor_note_resume(struct executor_worker *w);

/* -- uv_worker_show.c -- */
bool executor_worker_is_known(const struct node *n, struct ulid id);
/* Keeps what is shown of a worker that has ended. */
void executor_worker_remember(const struct executor_worker *w);

/* -- uv_invocation.c -- */
struct invocation *invocation_new(struct attempt *a);
void invocation_stop(struct invocation *v);
void invocation_drop(struct invocation *v); /* its attempt goes; NULL is fine */
/* The first run that the worker has; NULL: none. */
struct invocation *invocation_of(const struct executor_worker *w);
void invocation_hand(struct invocation *v, struct executor_worker *w);
/* The same for one that the worker has had since then. */
void invocation_resume(struct invocation *v, struct executor_worker *w, int64_t handed_wall_us);
/* The payload of its attempt: small ones in *ret_bytes, else a descriptor. 0, or -Exxx. */
int invocation_payload(const struct invocation *v, struct buf *ret_bytes, int *ret_fd);
/* A piece of the answer. False: it is over sandbox.output_bytes, and the run has to fail. */
bool invocation_output(struct invocation *v, struct str bytes);
/* The outcome is known; the run ends with invocation_end(), or after wait_us. */
void invocation_answered(struct invocation *v, enum sandbox_reason reason, int exit_code,
                         const char *detail, uint64_t wait_us);
void invocation_too_long(struct invocation *v, uint64_t wait_us);
/* It is executed again, at no charge. */
void invocation_lost(struct invocation *v, const char *detail);
/* It leaves its worker; its attempt ends when its journal is written. */
void invocation_end(struct invocation *v);
/* The node closes: it is freed, and the next life takes its run up. */
void invocation_abandon(struct invocation *v);
/* Its worker's sandbox has ended. */
void invocation_worker_ended(struct invocation *v, const struct sandbox_ended *s);
/* One that waits fails as the pool's last start did. */
void invocation_fail(struct invocation *v, const struct executor_failure *f);
void invocation_due(struct invocation *v);

/* -- uv_lambda.c, uv_dial.c: the two ways to give a worker its payloads -- */
/* Takes the door over. 0 or -Exxx. */
int lambda_start(struct executor_worker *w, int door);
int dial_start(struct executor_worker *w, int door);
void lambda_close(struct executor_worker *w);
void dial_close(struct executor_worker *w);
void lambda_hand(struct invocation *v);
void dial_hand(struct invocation *v);
/* Its journal has room again. */
void lambda_resume(struct invocation *v);
void dial_resume(struct invocation *v);
/* It has ended: nothing more of its answer is taken. */
void lambda_let_go(struct invocation *v);
void dial_let_go(struct invocation *v);
/* Tries whether the worker's port is open. */
void dial_probe(struct executor_worker *w);
/* Something other than the runtime's request has changed that a run's end or the next payload may
 * have waited for. */
void lambda_tick(struct executor_worker *w);
void lambda_refuse(struct http_req *req, int status, const char *type, const char *message);
void lambda_accept(struct http_req *req);
/* Reads the error that a runtime or an extension posts while the worker starts. */
void lambda_init_error(struct executor_worker *w, struct http_req *req);

/* -- uv_lambda_extensions.c -- */
void lambda_extensions_request(struct executor_worker *w, struct http_req *req,
                               enum invoke_route route);
/* May the worker get a payload, as far as its extensions are concerned? */
bool lambda_extensions_ready(const struct executor_worker *w);
void lambda_extensions_invoke(struct executor_worker *w, const struct invoke_lambda_args *a);
/* The worker is about to be stopped, for w->rules.reason. */
void lambda_extensions_stop(struct executor_worker *w);
/* Were they told so? The end of an extension is no news then. */
bool lambda_extensions_stopping(const struct executor_worker *w);
/* For the worker's note: one byte for each. */
void lambda_extensions_save(const struct executor_worker *w, uint8_t ret[SANDBOX_EXTENSIONS_MAX]);
void lambda_extensions_load(struct executor_worker *w, const uint8_t saved[SANDBOX_EXTENSIONS_MAX]);
void lambda_extensions_free(struct executor_worker *w);

#endif
