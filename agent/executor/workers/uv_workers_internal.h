/*
 * uv_workers_internal - declarations shared by the files that connect the pure rules of workers.h
 * to sandboxes, sockets and attempts. README.md in this folder has the overview.
 */
#ifndef AGENT_EXECUTOR_WORKERS_UV_WORKERS_INTERNAL_H
#define AGENT_EXECUTOR_WORKERS_UV_WORKERS_INTERNAL_H

#include "agent/executor/uv_executor_internal.h"
#include "agent/executor/workers/invoke.h"
#include "agent/executor/workers/uv_journal.h"
#include "agent/executor/workers/workers.h"
#include "common/loop/http_server.h"

enum { WORKERS_ENDED_MAX = 64 }; /* ended workers that are remembered, with their logs */
enum { INVOCATION_ERROR_MAX = 1024 * 1024 }; /* bytes of a posted error that are parsed */

/* Why a pool's last worker did not become ready. The runs that waited for it get this result. */
struct executor_failure {
    struct sandbox_result result;
    uint64_t memory_bytes, disk_bytes; /* the worker's reservations */
    struct buf output;                 /* what the worker posted to init/error */
    struct buf log;                    /* the end of the worker's log */
};

struct executor_pool {
    struct worker_pool rules;
    struct node *node;
    struct digest key; /* hash of all that its runs must have in common: spec_worker_key() */
    uint64_t secrets;  /* changes when the job's secrets do: cluster_hash_job_secrets() */
    char *devices;     /* the devices that its runs reserve; NULL: none */
    struct doc *doc;
    struct run run;   /* the last run that joined this pool; new workers get its limits */
    uint32_t threads; /* and that run's share of the processors: spec_input.threads */
    bool on_trial;    /* placement has asked for a worker, and no run has come for it yet */
    bool scheduled;   /* a scheduled run has used this pool */
    struct executor_failure failure;
};

/* The data that the API shows about a worker. It is kept after the worker has ended. */
struct executor_worker_facts {
    struct ulid id;
    char job[RUN_JOB_CAP];
    char key[RUN_PROFILE_CAP];
    uint32_t revision;
    enum job_speaks speaks;
    uint32_t runs;
    int64_t started_us, ended_us; /* wall clock */
    uint64_t init_us;             /* 0: it was never ready */
    uint64_t memory_bytes, memory_limit_bytes;
    uint64_t idle_cpu_us;
    enum worker_reason reason;
    char detail[RUN_DETAIL_CAP];
};

/* The latest readings of a worker's resource counters (uv_worker_meter.c). */
struct executor_worker_meter {
    struct telemetry_reading whole; /* the last reading of all counters */
    /* the last reading: of all counters, or only of CPU time and memory */
    struct telemetry_reading last;
    uint64_t last_us, whole_due_us;
    bool skipped; /* a run has ended since `whole` was read */
};

/* How close a worker is to its limits (uv_worker_limits.c). */
struct executor_worker_fill {
    uint32_t asked;         /* requests that the launcher has not answered yet */
    bool known, pids_known; /* percent and pids_percent hold an earlier reading */
    uint8_t percent[SANDBOX_FILLS];
    uint8_t pids_percent;
    uint64_t disk_bytes, disk_files; /* at the last reading */
    uint64_t asked_us;               /* the last request */
    /* When its runs can have filled the disk at the earliest. Moves on while the worker is idle. */
    uint64_t disk_safe_us;
};

struct lambda_extensions;

struct executor_worker {
    struct worker rules;
    struct list link; /* executor_workers.live */
    struct loop_owner owner;
    struct loop_owner *node_owner; /* referenced until the worker is freed */
    struct executor_pool *pool;
    struct executor_worker_facts facts;
    struct run_limits limits;
    uint32_t threads;      /* spec_input.threads */
    uint32_t weight_times; /* as last set; 0: not since its start */
    struct supply_reference *image;
    bool inherited; /* an earlier agent process started it */
    bool asked;     /* the launcher was asked to start it */
    bool started;   /* the launcher has reported that its program runs */
    bool yields_devices;
    struct executor_sandbox_lease lease;
    bool gone; /* it has left its pool, and is closing */
    int note;  /* descriptor of the file that records it for a restart (uv_worker_notes.c), or -1 */
    uint64_t exec_us; /* when its program started, on the monotonic clock */
    struct list runs; /* its current invocations, oldest first */
    /* Its log. */
    int log_fd;
    uv_poll_t log_poll;
    bool log_paused, log_ended;
    struct sandbox_mask *mask; /* see executor_worker_get_mask() */
    bool is_mask_made;
    bool log_floods;                  /* it logged a lot before the last flush */
    size_t log_bytes;                 /* bytes logged since the last flush */
    struct journal *journal;          /* for log lines that belong to no run */
    struct executor_failure starting; /* its log and error while it starts, in case it fails */
    /* Its resource use. */
    struct telemetry_fds fds;
    struct telemetry_reading base; /* the reading at the start of its sandbox */
    uint8_t cache;   /* enum run_cache: the class of its share in the processor's cache */
    uint64_t cpu_us; /* its CPU time at the last reading, to compute idle CPU time */
    uint64_t peak_bytes, peak_reported_bytes;
    struct executor_worker_meter meter;
    struct executor_memory memory;
    struct executor_worker_fill fill;
    /* share_us advances by the elapsed time divided by the number of concurrent runs. It is used to
     * split resource use among those runs. */
    uint64_t share_us, shared_at_us;
    /* The connection to the worker: uv_lambda.c or uv_dial.c. door_fd is the socket through which
     * the sandbox hands out sockets of its loopback. */
    struct http_server *server;
    struct http_req *next; /* the worker's GET …/invocation/next, which waits for a payload */
    struct invoke_function function;
    struct lambda_extensions *extensions; /* NULL: it has none */
    int door_fd;
    uv_poll_t door_poll;
    /* connections to an HTTP worker; those that wait for a socket get one in this order */
    struct list dials;
    uint64_t probe_us; /* time of the next probe of its port; 0: none is due */
};

enum invocation_stage {
    INVOCATION_WAITING,   /* for a worker */
    INVOCATION_HANDED,    /* the worker has the payload */
    INVOCATION_ANSWERING, /* the worker's response is arriving */
    INVOCATION_ANSWERED,  /* the response is complete; the worker may still log and clean up */
    INVOCATION_WRITING,   /* it has left its worker; its journal is being written */
};

struct dial;

/* An attempt of a job with a worker, from its image being ready to its end. */
struct invocation {
    struct worker_wait wait;
    struct list link; /* in executor_worker.runs */
    struct node *node;
    struct attempt *attempt; /* NULL once the attempt was dropped */
    struct executor_worker *worker;
    enum invocation_stage stage;
    struct ulid id;
    uint32_t number;      /* the attempt's number */
    bool resumed;         /* an earlier agent process handed it to the worker */
    bool stopped;         /* the agent interrupted it; result.reason says why */
    bool broke_off;       /* the connection broke; the worker's exit may still explain why */
    bool is_only;         /* the worker takes only this one run (max_runs is 1) */
    bool reads_whole;     /* all counters were read when the worker got it */
    bool output_truncate; /* copied from the run's limits */
    bool is_disk_unsaid;  /* nobody has declared its disk, so filling it is no success */
    /* Not 0 while an answered run waits for the launcher to report which limits its worker has
     * reached. due_us is then set to this value. */
    uint64_t due_after_limits_us;
    uint64_t due_us;   /* its timeout, or the end of its cleanup time; 0: none */
    uint64_t share_us; /* the worker's share_us when it got this run */
    struct journal *journal;
    uint64_t output_bytes;
    struct sandbox_result result; /* filled in as the run proceeds */
    struct telemetry_reading end;
    struct run_worker reported; /* the worker's data for the run's record */
    uint64_t memory_lesson_bytes, memory_limit_bytes;
    uint64_t disk_bytes;     /* capacity_disk_of() its worker */
    struct http_req *answer; /* Lambda: the worker's POST that carries its response */
    bool is_error;           /* Lambda: the response is an error, whose start is in `error` */
    struct buf error;
    struct dial *dial;
};

/* A run that a worker had before a restart of the agent. */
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
    /* an array of struct executor_recovered, kept until the launcher has reported all sandboxes
     * from before the restart */
    struct buf recovered;
    struct scope_defer settle;
    struct scope_timer timer;
    uint64_t looked_ms;                  /* last check of secrets, schedules and memory */
    uint64_t flush_us;                   /* when journals are flushed next; 0: nothing to flush */
    struct executor_worker_facts *ended; /* a ring of WORKERS_ENDED_MAX; NULL at first */
    size_t ended_len;                    /* total number of workers that have ended */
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
/* Schedules executor_workers_settle(), which hands out payloads and starts and ends workers. Call
 * it when anything that those decisions depend on has changed. */
void executor_workers_poke(struct node *n);
void executor_workers_on_timer(void *arg);
/* Finds or creates the pool of the workers that can take this run. */
struct executor_pool *executor_pool_of(struct node *n, const struct run *run, struct doc *doc,
                                       uint64_t secrets, struct str devices);
/* Fails the waiting runs with p->failure, unless another worker can take them. Called when a worker
 * did not become ready. */
void executor_pool_fail(struct executor_pool *p);
/* Pauses the pool after the launcher has refused to start a worker with the error rc. Unless the
 * error is brief or another worker can take them, the waiting runs are reported as not started. */
void executor_pool_refused(struct executor_pool *p, int rc, const char *why);
/* Carries out all that workers_next() asks for now: hands out payloads, and starts and ends
 * workers. Must not be called inside a call from the queue. */
void executor_workers_settle(struct node *n);
/* Schedules a flush of the journals. */
void executor_workers_flush_soon(struct node *n);

/* -- uv_worker.c -- */
bool executor_worker_started(struct node *n, struct sandbox_started *s);
bool executor_worker_ended(struct node *n, const struct sandbox_ended *s);
bool executor_worker_failed(struct node *n, struct ulid id, int rc, const char *text);
struct executor_worker *executor_worker_find(const struct node *n, struct ulid id);
struct executor_worker *executor_worker_new(struct executor_pool *p, struct ulid id);
void executor_worker_start(struct executor_pool *p);
/* Records the worker's memory use, and updates its size for the rules and its growing limit. */
void executor_worker_uses(struct executor_worker *w, uint64_t used_bytes);
uint64_t executor_workers_memory(struct node *n); /* implements executor_workers_hooks.memory */
/* Gives the worker the processor weight of the run that it is about to get. */
void executor_worker_set_weight(struct executor_worker *w, const struct attempt *a);
/* Gives the worker a lease if it has a run that needs one, and lifts its lease otherwise. */
void executor_worker_update_lease(struct executor_worker *w);
void executor_workers_update_leases(struct node *n); /* the same for all workers */
int executor_worker_kill_for_memory(struct invocation *v);
/* Records that the worker can take `open` payloads now. */
void executor_worker_open(struct executor_worker *w, uint32_t open);
/* Stops the worker's sandbox. If the worker is WORKER_ENDING already, it keeps the reason that it
 * has. */
void executor_worker_end(struct executor_worker *w, enum worker_reason reason);
/* Removes a worker that has no sandbox and no runs any more, and lists it among the ended workers.
 * It is freed soon. */
void executor_worker_gone(struct executor_worker *w, const char *detail);
/* Stops counting a worker's devices as open, because the worker is about to end. So a run that is
 * placed again chooses them, and does not displace a second worker. */
void executor_worker_yield_devices(struct executor_worker *w);
/* Frees the worker soon, but leaves its sandbox and its note file for the next agent process. */
void executor_worker_close(struct executor_worker *w);
/* Reads all that is in the worker's log pipe into a journal. */
void executor_worker_read_log(struct executor_worker *w);
/* Stores the end of an unfinished line, which the mask has held back. Call it only while no run can
 * continue that line. */
void executor_worker_end_log_line(struct executor_worker *w);
/* Returns the mask of the worker's secrets, or NULL if it has none. */
struct sandbox_mask *executor_worker_get_mask(struct executor_worker *w);
void executor_worker_resume_log(struct executor_worker *w);
/* Flushes the worker's journal and those of its runs. */
void executor_worker_flush(struct executor_worker *w);

/* -- uv_worker_meter.c -- */

/* Reads all of the worker's counters. If it has no run, CPU time since the last reading counts as
 * idle. */
int executor_worker_measure(struct executor_worker *w, struct telemetry_reading *ret);
/* Takes the base reading for a run that the worker is about to get. Returns true if all counters
 * were read just now. */
bool executor_worker_measure_begin(struct executor_worker *w, struct telemetry_reading *ret);
/* Reads the worker's counters at the end of a run; ret->has says which. A short run may get only
 * CPU time and memory, unless `whole` requests all counters. */
void executor_worker_measure_end(struct executor_worker *w, bool whole, uint64_t took_us,
                                 struct telemetry_reading *ret);

/* -- uv_worker_limits.c -- */

/* Makes an answered run wait briefly while the launcher checks whether its worker has reached a
 * limit, if the run has failed or may have filled its disk. */
void invocation_ask_limits(struct invocation *v);
/* Checks at the end of a run whether the worker is near a limit. r is a reading of all its
 * counters. */
void executor_worker_check_limits(struct executor_worker *w, const struct telemetry_reading *r);
void executor_worker_on_fullness(struct node *n, struct ulid id, const struct sandbox_fullness *f);
/* Retires the job's workers after its cache was removed: each keeps the old cache mounted. */
void executor_workers_retire_job(struct node *n, const char *job);

/* -- uv_worker_notes.c: the note files that the next agent process needs -- */
int executor_workers_load(struct node *n);
void executor_workers_recovered(struct node *n, const struct run *run);
void executor_workers_adopted(struct node *n);
void executor_note_write(struct executor_worker *w);
/* Rewrites the part of the worker's note file that says whether it is ready and which run it has.
 */
void executor_note_update(const struct executor_worker *w);
/* Rewrites the part of the worker's note file that lists the events its extensions have registered
 * for. */
void executor_note_extensions(const struct executor_worker *w);
void executor_note_remove(struct executor_worker *w);
/* Resumes a worker from before a restart, and its run, once the launcher has reported it alive. */
void executor_note_resume(struct executor_worker *w);

/* -- uv_worker_show.c -- */
bool executor_worker_is_known(const struct node *n, struct ulid id);
/* Keeps an ended worker's data for the API. */
void executor_worker_remember(const struct executor_worker *w);

/* -- uv_invocation.c -- */
struct invocation *invocation_new(struct attempt *a);
void invocation_stop(struct invocation *v);
void invocation_drop(struct invocation *v); /* its attempt is being freed; accepts NULL */
/* Returns the worker's oldest run, or NULL. */
struct invocation *invocation_of(const struct executor_worker *w);
void invocation_hand(struct invocation *v, struct executor_worker *w);
/* Attaches a run to the worker that got it at handed_wall_us, before a restart of the agent. The
 * payload is not sent again. */
void invocation_resume(struct invocation *v, struct executor_worker *w, int64_t handed_wall_us);
/* Returns the attempt's payload: a small one in *ret_bytes, else as a descriptor. 0 or -Exxx. */
int invocation_payload(const struct invocation *v, struct buf *ret_bytes, int *ret_fd);
/* Adds a chunk of the worker's response. Returns false if the output exceeds sandbox.output_bytes
 * and the run has to fail. */
bool invocation_output(struct invocation *v, struct str bytes);
/* Records the run's outcome. The run ends at invocation_end(), or after wait_us at the latest. */
void invocation_answered(struct invocation *v, enum sandbox_reason reason, int exit_code,
                         const char *detail, uint64_t wait_us);
void invocation_too_long(struct invocation *v, uint64_t wait_us);
/* Marks the run as lost: it is executed again, and this attempt is not charged to its retries. */
void invocation_lost(struct invocation *v, const char *detail);
/* Detaches the run from its worker. The attempt ends once its journal is written. */
void invocation_end(struct invocation *v);
/* Frees the invocation because the node is closing. The next agent process resumes the run. */
void invocation_abandon(struct invocation *v);
/* Ends the run because its worker's sandbox has ended. */
void invocation_worker_ended(struct invocation *v, const struct sandbox_ended *s);
/* Fails a waiting run with the result of the pool's last failed start. */
void invocation_fail(struct invocation *v, const struct executor_failure *f);
void invocation_due(struct invocation *v);

/* -- the two kinds of workers: Lambda's Runtime API (uv_lambda.c), HTTP servers (uv_dial.c) -- */
/* These begin talking to a started worker through `door`, its socket, and take ownership of that.
 * They return 0 or -Exxx. */
int lambda_start(struct executor_worker *w, int door);
int dial_start(struct executor_worker *w, int door);
void lambda_close(struct executor_worker *w);
void dial_close(struct executor_worker *w);
void lambda_hand(struct invocation *v);
void dial_hand(struct invocation *v);
/* These resume reading the worker's response when the run's journal has space again. */
void lambda_resume(struct invocation *v);
void dial_resume(struct invocation *v);
/* These stop reading the worker's response because the run has ended. */
void lambda_let_go(struct invocation *v);
void dial_let_go(struct invocation *v);
/* Probes whether the worker's port is open yet. */
void dial_probe(struct executor_worker *w);
/* Checks again whether the current run can end and the worker can take the next payload. Call it
 * after any relevant change other than a request from the runtime. */
void lambda_tick(struct executor_worker *w);
void lambda_refuse(struct http_req *req, int status, const char *type, const char *message);
void lambda_accept(struct http_req *req);
/* Reads the error that a runtime or an extension posts while the worker starts. */
void lambda_init_error(struct executor_worker *w, struct http_req *req);

/* -- uv_lambda_extensions.c -- */
void lambda_extensions_request(struct executor_worker *w, struct http_req *req,
                               enum invoke_route route);
/* Returns true if none of the worker's extensions holds up the next payload. */
bool lambda_extensions_ready(const struct executor_worker *w);
void lambda_extensions_invoke(struct executor_worker *w, const struct invoke_lambda_args *a);
/* Tells the extensions that the worker is about to be stopped, for w->rules.reason. */
void lambda_extensions_stop(struct executor_worker *w);
/* Returns true if the extensions were sent SHUTDOWN, so that their exit is expected. */
bool lambda_extensions_stopping(const struct executor_worker *w);
/* These save and restore which events the extensions have registered for, one byte per extension,
 * for the file from which the worker is resumed after a restart. */
void lambda_extensions_save(const struct executor_worker *w, uint8_t ret[SANDBOX_EXTENSIONS_MAX]);
void lambda_extensions_load(struct executor_worker *w, const uint8_t saved[SANDBOX_EXTENSIONS_MAX]);
void lambda_extensions_free(struct executor_worker *w);

#endif
