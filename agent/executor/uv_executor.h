/*
 * uv_executor - attempts on this machine, whoever owns them.
 *
 * The owner of a run gives each attempt to an executor and hears of it again: that it runs, and how
 * it ended. The owner here is the queue of this node (struct executor_owner); an owner at another
 * node says the same things with messages (agent/cluster/peer_msg.h), and is told with messages.
 */
#ifndef AGENT_EXECUTOR_UV_EXECUTOR_H
#define AGENT_EXECUTOR_UV_EXECUTOR_H

#include "agent/base/doc.h"
#include "agent/base/uv_base.h"
#include "agent/cluster/peer_msg.h"
#include "agent/executor/capacity.h"
#include "agent/jobs/jobs_core.h"
#include "agent/sandbox/uv_sandbox.h"
#include "common/token.h"

extern const struct node_part executor_part;

/* What the queue of this node hears: from the loop, never from inside a call to the executor. */
struct executor_owner {
    /* The launcher has said what there is: the queue can be loaded. */
    void (*hello)(struct node *n);
    /* All that an earlier life left running, or ended, was told. */
    void (*adopted)(struct node *n);
    void (*started)(struct node *n, struct ulid run, uint32_t attempt, enum run_start how,
                    int64_t at_us);
    void (*ended)(struct node *n, struct ulid run, uint32_t attempt,
                  const struct job_result *result);
    /* Nothing of it has run: it waits again, as the same attempt. */
    void (*returned)(struct node *n, struct ulid run, uint32_t attempt);
    /* Room became free. */
    void (*capacity)(struct node *n);
    /* Directories have gone, and few are left that have to. */
    void (*removed)(struct node *n);
    /* A copy of the record of a run that is the queue's. */
    bool (*knows)(struct node *n, struct ulid run, struct run *ret);
    /* The run is the queue's, or is being taken over: so is its payload. */
    bool (*has)(struct node *n, struct ulid run);
    /* May an attempt begin that this node took at that time (0: before a restart), as far as the
     * limits of its job go? */
    bool (*permits)(struct node *n, const struct run *run, uint64_t taken_ms);
    /* An attempt of another node's run has begun here. */
    void (*remote_attempt_began)(struct node *n, const struct run *run);
    /* The whole quota that a job is under; UINT64_MAX where there is no limit. */
    struct job_amount (*quota)(const struct node *n, const char *job);
};
void executor_set_owner(struct node *n, const struct executor_owner *owner);

/* ---- for the queue of this node ---- */

/* This machine as a place for runs. */
struct capacity *executor_capacity(const struct node *n);
/* The most that a run of this job may grow to on any node: sandbox.memory_max and its quota. */
uint64_t executor_memory_max(const struct node *n, const char *job);
struct executor_attempt {
    const struct run *run;
    bool running;
    uint64_t grown_bytes; /* it takes so much more of a quota than its owner counts for it */
};
/* Walks the attempts here that have not ended, whoever owns them. *pos is NULL at first. */
bool executor_each_attempt(const struct node *n, const void **pos, struct executor_attempt *ret);
/* Is an attempt of an earlier life still being stopped, whose run is another node's by now? */
bool executor_has_strays(const struct node *n);
/* Of the attempts of jobs with this prefix, kills the one that has grown furthest above its limit;
 * none while the last one is still ending. */
void executor_kill_grown(struct node *n, const char *prefix);
/* An attempt begins here; room is held for it. payload: copied; empty when it is a file in spool/.
 */
void executor_begin(struct node *n, const struct run *run, struct doc *doc, struct str payload);
/* Stop signal, grace, kill; the end comes as ended() or returned(). */
void executor_stop(struct node *n, struct ulid run, uint32_t attempt);
/* Somebody else speaks for the run: what has not been started is let go, and what becomes of the
 * rest is told to nobody. */
void executor_let_go(struct node *n, struct ulid run);
/* The run is this node's now, and was another one's. True: that attempt is here, and goes on as one
 * of the queue's. */
bool executor_take_over(struct node *n, const struct run *run);

/* ---- for owners at other nodes ---- */

void executor_offered(struct node *n, struct query *q, struct str from, struct str body);
void executor_cancelled(struct node *n, struct query *q, struct str from, struct str body);
void executor_checked(struct node *n, struct query *q, struct str from, struct str body);
/* Answers a question of another node, with this one's load. */
void executor_say(struct query *q, enum peer_says says);

/* ---- looking in ---- */

/* The record of an attempt that another node owns, as it is here. False: there is none. */
bool executor_remote_attempt(struct node *n, struct ulid run, struct run *ret);
/* Adds how far the run is and which devices or worker it has, when its attempt is here. */
void executor_say_progress(const struct node *n, struct run *run);
size_t executor_running(const struct node *n);
/* How long attempts have run here since this process started, all together. */
uint64_t executor_busy_us(const struct node *n);
const struct sandbox_hello *executor_hello(const struct node *n);
/* Sets the gauges of disk, caches and devices. */
void executor_data_metrics(struct node *n);
/* container_* of what runs. */
void executor_metrics(struct node *n, struct buf *out);
/* What was sampled of a run, as a JSON document. attempt 0: the last. */
void executor_samples(struct node *n, struct ulid run, uint32_t attempt, answer_text_fn *fn,
                      void *arg);
/* Keeps that document of an ended attempt: a row when it is small, else a file that is not synced.
 */
void executor_samples_put(struct node *n, struct ulid run, uint32_t attempt, struct str text);
enum { SAMPLES_NAME_CAP = ULID_TEXT_CAP + 12 };
void executor_samples_name(struct ulid id, uint32_t attempt, char dst[SAMPLES_NAME_CAP]);

/* The members "disk", "volumes", "caches", "devices" and "device_problems" of this node, into an
 * object that is open. */
void executor_data_json(const struct node *n, struct json_w *w);
/* No later run finds this cache of the job (name empty: any of them) on this node. Returns how many
 * it knew of, or -Exxx: the launcher cannot be asked. */
int executor_forget_caches(struct node *n, struct str job, struct str name);

/* The directory that has this one of an attempt here ("<RUNID>.<attempt>"), or would have it: the
 * launcher's, unless a worker had the attempt. For any thread. */
int executor_dir_of(const struct node_dirs *dirs, const char *name);

/* ---- uv_sockets.c: the sockets of sandboxes that a higher part serves ---- */

struct executor_sandbox {
    struct ulid id; /* of the run, or of the worker */
    uint32_t attempt;
    const struct run *run; /* for a worker: a run of its job and revision */
    const struct job *job; /* NULL: the sandbox was started by an earlier process */
};

/* Each fd is taken over. */
struct executor_sockets {
    /* A socket that listens on the sandbox's own loopback, for calls of the API. */
    void (*api)(void *arg, const struct executor_sandbox *sandbox, int fd);
    /* The SANDBOX_DOOR_TERMINAL of a debug run. */
    void (*terminal)(void *arg, const struct run *run, int fd);
    /* Called for every sandbox. exit_code: as a shell would report it. */
    void (*ended)(void *arg, struct ulid sandbox, int exit_code);
    void *arg;
};

/* Copied. NULL: such sockets are closed. */
void executor_set_sockets(struct node *n, const struct executor_sockets *sockets);
/* The token that a sandbox gets for its API; a restart does not change it. "": no memory. */
void executor_run_token(const struct node *n, struct ulid run, uint32_t attempt,
                        char dst[TOKEN_TEXT_CAP]);
/* As if the job had written it to its progress file. False: the run does not run here. */
bool executor_set_progress(struct node *n, struct ulid run, const struct run_progress *progress);

/* ---- workers ---- */

extern const struct node_part executor_workers_part; /* right above executor_part */

/* Writes an object for each worker of this node into an array that is open. job: empty for all
 * jobs. ended: the last ones that have ended, too. */
void executor_workers_json(struct node *n, struct str job, bool ended, struct json_w *w);
/* Writes one such object. False: this node knows no such worker. ulid_node() of a worker's id is
 * its node. */
bool executor_worker_json(struct node *n, struct ulid id, struct json_w *w);
/* An idle worker ends at once, a busy one after its runs. False: this node knows no such worker. */
bool executor_worker_stop(struct node *n, struct ulid id);
/* The worker's own log, as the stream SANDBOX_STDERR. -ENOENT: it has logged nothing. */
int executor_worker_log(struct node *n, struct ulid id, struct sandbox_output **ret, struct err *e);
void executor_workers_metrics(struct node *n); /* sets their gauges */
/* What placement is told of them. */
void executor_workers_publish(struct node *n, struct route_workers *ret);

/* ---- the end of a life, and what it leaves ---- */

/* Asks the launcher what an earlier life left. */
void executor_adopt(struct node *n);
/* Clients are served from now on: systemd hears that the service has started, and signals come. */
void executor_announce_ready(struct node *n);
/* Attempts of other nodes get grace_ms to end; then they are stopped. */
void executor_drain(struct node *n, uint64_t grace_ms);
/* None of theirs runs any more, their owners know it or had time enough, and no worker is left. */
bool executor_is_drained(struct node *n);
/* Was a sandbox made for the attempt on this machine, perhaps by an earlier process? */
bool executor_has_launched(const struct node *n, struct ulid run, uint32_t attempt);
/* The directory of an ended attempt is not needed any more. */
void executor_remove(struct node *n, struct ulid run, uint32_t attempt);
/* The same, unless the attempt is here still: then it goes with its end. */
void executor_remove_ended(struct node *n, struct ulid run, uint32_t attempt);
/* Do many still have to go? */
bool executor_is_removing(const struct node *n);

#endif
