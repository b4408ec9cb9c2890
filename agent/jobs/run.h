/*
 * run - the record of one run: one execution of a job, in one or more attempts.
 *
 * A plain value without pointers: copy it freely. Pure. Wall-clock times are microseconds since
 * 1970 (0: not yet), sizes are bytes, and CPUs are thousandths. Text is NUL-terminated UTF-8, and
 * "" where it is not known.
 *
 *                  .------------------ a retry, or no capacity after all -------------------.
 *                  v                                                                        |
 *              +--------+      +--------+      +-----------+      +---------+               |
 *   accepted ->| queued |----->| placed |----->| preparing |----->| running |---------------+
 *              +--------+      +--------+      +-----------+      +---------+               |
 *                  |               |                 |                 |                    |
 *                  v               v                 v                 v                    |
 *        timed_out, cancelled,   failed, cancelled, lost    succeeded, failed, timed_out,   |
 *        failed (no_match), lost                            cancelled, lost                 |
 *                                                              | all but succeeded          |
 *                                                              '--- agent retry RUN --------'
 *
 * A queued run waits for capacity or for its retry delay, a placed run for the executor, a
 * preparing run for its image and the launcher, and a running run for its program. An end is
 * reported only after it has been stored.
 */
#ifndef AGENT_JOBS_RUN_H
#define AGENT_JOBS_RUN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/digest.h"
#include "common/err.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/json.h"
#include "common/limits.h"

enum {
    RUN_JOB_CAP = 64,     /* a job's name and its NUL */
    RUN_IMAGE_CAP = 256,  /* repository:tag or repository@digest, as requested */
    RUN_NODE_CAP = 64,    /* a longer node name is truncated */
    RUN_DETAIL_CAP = 256, /* one sentence that explains why the run ended */
    /* the command as a JSON array; a longer one is cut after a whole argument, and ends with "…" */
    RUN_COMMAND_CAP = 512,
    RUN_LABELS_CAP = 512, /* a JSON object; a document with longer labels is refused */
    RUN_ATTEMPT_MAX = 9999,
    RUN_PROFILE_CAP = 48, /* the run's profile_key value and its NUL */
    RUN_CAUSE_CAP = 1024, /* a JSON object that says what triggered the run */
    RUN_TRACEPARENT_CAP = 56,
    RUN_TRACESTATE_CAP = 513,
    RUN_CONTENT_TYPE_CAP = 256,
    RUN_FILE_NAME_CAP = 129,
    RUN_WILDCARDS_MAX = 8,
    RUN_REPLICA_NODES_MAX = 6, /* nodes besides the owner that keep a replica */
    RUN_DEVICES_CAP = 512,
    RUN_REQUIREMENT_CAP = 192,
    RUN_STEP_CAP = 128, /* the name of a workflow step and its NUL */
};

/* The longest delay that may be requested for a run's start. */
#define RUN_DELAY_MAX_MS (UINT64_C(90) * 24 * 3600 * 1000)

/* States are stored and sent by name. The numbers are only used in memory, and for sets such as
 * BIT(RUN_QUEUED). */
enum run_state {
    RUN_QUEUED,
    RUN_PLACED,
    RUN_PREPARING,
    RUN_RUNNING,
    RUN_SUCCEEDED,
    RUN_FAILED,
    RUN_TIMED_OUT,
    RUN_CANCELLED,
    RUN_LOST,
    RUN_STATE_COUNT
};

enum {
    RUN_STATES_LIVE = BIT(RUN_QUEUED) | BIT(RUN_PLACED) | BIT(RUN_PREPARING) | BIT(RUN_RUNNING),
    RUN_STATES_ENDED = BIT(RUN_SUCCEEDED) | BIT(RUN_FAILED) | BIT(RUN_TIMED_OUT) |
                       BIT(RUN_CANCELLED) | BIT(RUN_LOST),
    RUN_STATES_FAILED =
        BIT(RUN_FAILED) | BIT(RUN_TIMED_OUT) | BIT(RUN_LOST), /* listed as failures */
};

enum run_reason {
    RUN_REASON_NONE,      /* not ended */
    RUN_REASON_EXIT,      /* the program exited by itself; see exit_code */
    RUN_REASON_SIGNAL,    /* killed by a signal that the agent did not send */
    RUN_REASON_OOM,       /* the run exceeded its memory limit */
    RUN_REASON_TIMEOUT,   /* the run exceeded its timeout */
    RUN_REASON_IMAGE,     /* the image is gone, broken or for another platform */
    RUN_REASON_NODE_LOST, /* the outcome is unknown, because the node was lost */
    RUN_REASON_NO_MATCH,  /* no node can ever take the run */
    RUN_REASON_CANCELLED,
    RUN_REASON_DEADLINE, /* the run waited longer than its queue_timeout */
    RUN_REASON_QUOTA,    /* the run exceeded its disk limit */
    RUN_REASON_OUTPUT,   /* the run exceeded the output limit */
    RUN_REASON_SANDBOX,  /* the run could not be started; see `detail` */
    RUN_REASON_SECRET,   /* a secret of the job is missing or cannot be opened; see `detail` */
    RUN_REASON_MISSED,   /* the run stands for times at which no run could be started */
    RUN_REASON_INPUT,    /* the payload could not be made from the preceding runs */
    RUN_REASON_COUNT
};

/* What a queued run waits for. The queue keeps this in memory only; it is not stored. */
enum run_waits {
    RUN_WAITS_NOTHING,
    RUN_WAITS_DELAY, /* a requested delay, or the delay of a retry */
    RUN_WAITS_PAUSE, /* its job or its batch is paused */
    RUN_WAITS_COORDINATOR,
    RUN_WAITS_LEASE,   /* for the lease of an earlier attempt on a silent node to expire */
    RUN_WAITS_OVERLAP, /* for the end of an earlier run of its schedule */
    RUN_WAITS_KEY_CONCURRENCY,
    RUN_WAITS_KEY_RATE,
    RUN_WAITS_CONCURRENCY,
    RUN_WAITS_RATE,
    RUN_WAITS_QUOTA,
    RUN_WAITS_ROOM,
    RUN_WAITS_NODE, /* none of the nodes in service could take the run */
    RUN_WAITS_COUNT
};

enum run_trigger {
    RUN_TRIGGER_API,
    RUN_TRIGGER_SCHEDULE,
    RUN_TRIGGER_HOOK,
    RUN_TRIGGER_SENSOR,
    RUN_TRIGGER_AFTER,
    RUN_TRIGGER_EVENT,
    RUN_TRIGGER_COUNT
};

enum run_start {
    RUN_START_NONE,
    RUN_START_COLD,
    RUN_START_CACHED,
    RUN_START_WARM,
    RUN_START_WORKER,
    RUN_START_COUNT
};
enum run_network { RUN_NETWORK_NONE, RUN_NETWORK_HOST, RUN_NETWORK_NAT, RUN_NETWORK_COUNT };
/* A run's class for the use of the processor's last-level cache. Only runs that release 0.3.0
 * accepted are RUN_CACHE_SENSITIVE; they are treated as default. */
enum run_cache { RUN_CACHE_DEFAULT, RUN_CACHE_SENSITIVE, RUN_CACHE_POLLUTER, RUN_CACHE_COUNT };
enum run_peak { RUN_PEAK_NONE, RUN_PEAK_KERNEL, RUN_PEAK_SAMPLED, RUN_PEAK_COUNT };

/* How a document has declared a disk of the default size, sandbox.disk_bytes: by that size alone,
 * or with "on": "memory". Any other disk is a limit by itself, and has RUN_DISK_SAID_NOTHING. */
enum run_disk_said { RUN_DISK_SAID_NOTHING, RUN_DISK_SAID_SIZE, RUN_DISK_SAID_MEMORY };

/* The limits that apply to this run. common/limits.h defines LIMITS_MEMBERS. */
struct run_limits {
    LIMITS_MEMBERS;
    /* The processors that the run keeps busy, for which capacity is reserved. 0: unknown, counted
     * as one processor. The sandbox does not enforce this value. */
    uint32_t cores_milli;
    /* The document set the memory explicitly, even if the value equals the default sandbox.memory.
     * Not stored in the record. */
    uint8_t memory_said;
    /* enum run_disk_said. Not stored in the record. */
    uint8_t disk_said;
};

/* Whether an exit code fails the run or asks for a retry. Of several rules that match, the one with
 * the narrowest range applies. */
enum run_exit_means { RUN_EXIT_FAILS = 1, RUN_EXIT_RETRIES = 2 };
enum { RUN_EXIT_RULES_MAX = 8, RUN_EXIT_RULES_TEXT = RUN_EXIT_RULES_MAX * 16 };
struct run_exit_rule {
    uint8_t first, last; /* an inclusive range of exit codes, within 1 to 255 */
    uint8_t means;       /* enum run_exit_means */
};

/* How the queue treats this run. Copied from the job document when the run is accepted. */
struct run_policy {
    uint32_t retries_max;       /* attempts after the first, for any failure */
    uint32_t retries_asked_max; /* the retry limit for exit code 75; never less than retries_max */
    uint32_t retry_backoff_milli;
    uint32_t retry_jitter_milli; /* jitter as a fraction of the delay, 0 to 1000 */
    uint64_t retry_delay_ms;
    uint64_t retry_max_delay_ms;
    uint64_t queue_timeout_ms;    /* 0: the run may wait without limit */
    uint32_t concurrency;         /* runs of this job at a time; 0: no limit */
    uint32_t concurrency_per_key; /* runs with the same profile_key at a time; 0: no limit */
    uint32_t priority;            /* 0 to 100 */
    uint32_t retry_budget_milli;  /* retries per first attempt (job_retry.h); 0: no limit */
    uint8_t exit_rules_len;
    struct run_exit_rule exit_rules[RUN_EXIT_RULES_MAX];
};

/* Further counters of a run, where the node can measure them; 0 means unknown. RUN_WAITED_…_US is
 * how long at least one of the run's processes was stalled for lack of that resource. Cycles,
 * instructions and cache misses are hardware counters. */
enum run_count {
    RUN_MEMORY_ANONYMOUS, /* mean bytes over the run's samples, like the next two */
    RUN_MEMORY_FILE,
    RUN_MEMORY_KERNEL,
    RUN_FAULTS,
    RUN_FAULTS_MAJOR,
    RUN_SWITCHES,
    RUN_SWITCHES_FORCED,
    RUN_WAITED_CPU_US,
    RUN_WAITED_MEMORY_US,
    RUN_WAITED_IO_US,
    RUN_CYCLES,
    RUN_INSTRUCTIONS,
    RUN_CACHE_MISSES,
    RUN_DISK_PEAK_BYTES, /* of the run's own file system, in memory or on disk, without mounts */
    RUN_DISK_PEAK_FILES,
    RUN_DELAYED_US,      /* time that the run lost to other runs and to its `cpus` limit */
    RUN_THREADS,         /* that the run was told to use, because it shared its node */
    RUN_DISK_DELAYED_US, /* the part of RUN_DELAYED_US in which a disk served other runs */
    RUN_COUNTS
};

/* Flags for the resource limits that a run reached without being killed for it. */
enum run_hit { RUN_HIT_PIDS = 1, RUN_HIT_DISK = 2, RUN_HIT_FILES = 4, RUN_HIT_SHM = 8 };

/* Connections that the node refused to an attempt, and why it refused the first of them. */
enum run_refusal {
    RUN_REFUSED_NONE,
    RUN_REFUSED_NODE,   /* the address is the node's own */
    RUN_REFUSED_CLOSED, /* the address is closed to all jobs */
    RUN_REFUSED_EGRESS, /* the address or name is not in the job's egress list */
    /* The service does not answer, was withdrawn, or has too many connections. */
    RUN_REFUSED_SERVICE,
    RUN_REFUSAL_COUNT
};
struct run_refused {
    uint32_t count;
    uint8_t why; /* enum run_refusal */
    /* the first refused destination: "ADDRESS:PORT", a host name or a service name */
    char first[67];
};

/* A debug run has its standard streams connected to a client (`agent debug`). It is left out of the
 * job's profile, and its end triggers nothing. */
enum run_debug { RUN_DEBUG_NONE, RUN_DEBUG_PIPES, RUN_DEBUG_TERMINAL };

/* The state in which an attempt found its job's cache mounts, the directories that a node keeps
 * between runs. With several caches, the worst state counts. */
enum run_caches {
    RUN_CACHES_NONE,
    RUN_CACHES_FOUND,
    RUN_CACHES_MADE,
    RUN_CACHES_MISSING, /* the node had no space, so the job got an ordinary directory */
    RUN_CACHES_COUNT
};

/* The worker (a sandbox that stays for one payload after another) that ran an attempt. */
struct run_worker {
    struct ulid id;  /* zero: none */
    uint32_t number; /* 1 for the worker's first attempt, 2 for its second, … */
    /* The worker ran other attempts at the same time, so the measurements are divided among them.
     */
    uint8_t shared;
};

enum { RUN_KNOWS_CACHE = 1, RUN_KNOWS_BANDWIDTH = 2 };
/* Flags for the members of struct run_usage that were not measured. The JSON leaves these members
 * out, whatever they hold. */
enum run_lacks {
    RUN_LACKS_CPU_SPLIT = 1, /* user and system time */
    RUN_LACKS_THROTTLED = 2,
    RUN_LACKS_MEMORY_PEAK = 4,
    RUN_LACKS_MEMORY_MEAN = 8,
    RUN_LACKS_OOM_KILLS = 16,
    RUN_LACKS_IO_BYTES = 32,
    RUN_LACKS_READ_OPS = 64,
    RUN_LACKS_WRITE_OPS = 128,
    RUN_LACKS_NETWORK = 256,
    RUN_LACKS_ALL = 511
};
struct run_usage {
    uint8_t measured;    /* 0: the JSON says "resources": null */
    uint8_t peak_source; /* enum run_peak */
    uint8_t knows;       /* RUN_KNOWS_… bits: which values the processor reported */
    uint8_t cache_class; /* enum run_cache: the cache class of service that the run had */
    uint8_t hits;        /* enum run_hit */
    uint8_t caches;      /* enum run_caches */
    uint16_t lacks;      /* enum run_lacks */
    uint32_t samples;
    uint64_t cpu_user_us, cpu_system_us, cpu_total_us, cpu_throttled_us;
    uint64_t memory_peak_bytes, memory_mean_bytes;
    uint64_t io_read_bytes, io_write_bytes, io_read_ops, io_write_ops;
    uint64_t oom_kills;
    /* Only for network nat. On the host's network, a run's traffic cannot be told from other
     * traffic. */
    uint64_t network_rx_bytes, network_tx_bytes, network_rx_packets, network_tx_packets;
    uint32_t cache_mean_kib, cache_max_kib; /* last-level cache use; needs RUN_KNOWS_CACHE */
    uint64_t bandwidth_bytes;               /* memory traffic; needs RUN_KNOWS_BANDWIDTH */
    uint64_t counts[RUN_COUNTS];
    struct run_worker worker;
    struct run_refused refused;
    char devices[RUN_DEVICES_CAP]; /* comma-separated "kind=name" entries, as many as fit */
};

/* The progress that the job reports for its attempt. */
struct run_progress {
    int64_t at_us; /* time of the report; 0: no report yet */
    uint8_t percent;
    char text[201];
};
/* Parses the last line of the job's progress file. Returns false unless the line begins with a
 * number from 0 to 100. */
bool run_progress_read(struct str file, int64_t at_us, struct run_progress *ret);

/* The outbox lists the actions that are due when a run ends: call-backs, and starts of follower
 * jobs (jobs that run `after` this one). It is part of the record, so it is replicated with the
 * run, and the run's current owner processes it (agent/triggers). A run ends more than once if a
 * user retries it. */
enum { RUN_OUTBOX_MAX = 20, RUN_OUTBOX_FOLLOWERS_MAX = 8 /* each time a run ends */ };
enum run_outbox_kind {
    /* Start one follower job, or count this run towards a follower that waits for several runs (a
     * fan-in). The entry's `place` is run_outbox_follower(). */
    RUN_OUTBOX_FOLLOWER,
    RUN_OUTBOX_AFTER,     /* like FOLLOWER, for all followers that have no entry of their own */
    RUN_OUTBOX_RECEIVERS, /* read the run's document, and add an entry for each call-back in it */
    RUN_OUTBOX_CALLBACK,  /* deliver one call-back; `place` is its index in the document */
    RUN_OUTBOX_KINDS
};
/* What a RUN_OUTBOX_FOLLOWER entry means for the run's pipeline (agent/triggers/pipelines). A
 * stored record has the role beside the entry's kind. */
enum run_outbox_role {
    RUN_ROLE_SINGLE,   /* the follower waits for this job alone, or the run is in no pipeline */
    RUN_ROLE_JOIN,     /* the follower waits for several steps of the run's pipeline */
    RUN_ROLE_ROUND,    /* the follower waits for unrelated jobs, and is not in the pipeline */
    RUN_ROLE_PIPELINE, /* in a root: waiting while the pipeline runs */
    RUN_ROLE_ENDING,   /* in a root: start the jobs that follow the end of the pipeline */
    RUN_ROLES
};
/* callbacks.db of release 0.3.0 stores these numbers, so they must not change. Only call-backs use
 * the last three states. */
enum run_outbox_state {
    RUN_OUTBOX_WAITING,
    RUN_OUTBOX_DELIVERED,
    RUN_OUTBOX_GONE,   /* the receiver answered 410 */
    RUN_OUTBOX_FAILED, /* all tries failed, or the address is blocked */
    RUN_OUTBOX_OFF,    /* not sent: the receiver had answered 410 to this job before */
    RUN_OUTBOX_STATES
};
struct run_outbox_entry {
    /* When the run ended. With attempt, user_retries and `end` (the final state), this describes
     * the outcome that created the entry; the run may have been retried since. */
    int64_t ended_us;
    int64_t at_us; /* while waiting: time of the next try, 0 for at once; later: when it finished */
    /* Both members are stored under the key "round". Release 0.6.0 drops that key from records, so
     * they stay 0 while a node of the cluster runs that release. */
    union {
        uint64_t round; /* a follower: the round that the end has joined (triggers/after), or 0 */
        uint64_t steps; /* a pipeline: how many runs it had at its last end */
    };
    uint32_t place;
    uint16_t attempt;
    uint16_t user_retries;
    /* How often the entry has gone back in the order of run_outbox_join(), as when a retry reopens
     * it. run_outbox_mark() counts that. */
    uint16_t reopenings;
    union {               /* stored as "status" */
        uint16_t status;  /* a call-back: the receiver's last HTTP status; 0: no response */
        uint16_t outcome; /* a follower: enum pipeline_outcome */
        /* a pipeline: how often a retry has continued it after a cancel or with a held step */
        uint16_t continuations;
    };
    uint8_t kind;                /* enum run_outbox_kind */
    uint8_t state;               /* enum run_outbox_state */
    uint8_t end;                 /* enum run_state */
    union {                      /* stored as "tries" */
        uint8_t tries;           /* a call-back */
        uint8_t completes_round; /* by 0.6.0: this end was the last that its round awaited */
        uint8_t started_steps;   /* RUN_OUTBOX_AFTER, without joins; stays at UINT8_MAX */
        /* A pipeline: 0 unless a cancel was requested, else 1 plus the length of the caller's
         * prefix, with which the root's job begins. */
        uint8_t cancel_scope;
    };
    uint8_t role; /* enum run_outbox_role */
};
struct run_outbox {
    uint32_t version; /* grows with every change */
    uint16_t len;
    uint16_t dropped; /* waiting call-backs that had to make room for newer entries */
    struct run_outbox_entry entries[RUN_OUTBOX_MAX];
};

/* A batch is itself a run, which starts other runs and ends when they have ended. The ids of those
 * runs follow the batch's id, in the order of its lines. */
enum { RUN_BATCH_MAX = 100000 };

struct run {
    struct ulid id;
    uint32_t batch_len;   /* in a batch and in its runs: the number of runs; 0: no batch */
    uint32_t batch_index; /* the run's position in its batch, from 1; 0: the batch itself */
    uint32_t revision;    /* the job's revision; 0: a one-off */
    /* a hash of what the run executes, for the job's profile; not shown to clients */
    uint32_t variant;
    uint32_t epoch;        /* a fencing token, from 1; grows with each failover and user retry */
    uint32_t attempt;      /* from 1 */
    uint32_t retries;      /* retries that the policy has granted so far */
    uint16_t user_retries; /* how often a user has asked for a retry */
    /* how often an owner has undone a takeover that was made in a split (replica.h) */
    uint16_t reclaims;
    /* In a run of a batch: the batch's user_retries when the run was created or last retried.
     * Release 0.6.0 drops this member, so a batch may retry such a run once more. */
    uint16_t batch_retries;
    /* In a run of a batch: how often the batch had ended when a user last retried this run alone.
     */
    uint16_t batch_ends;
    /* Set in every new run, and read by nobody here. A member of release 0.6.0 needs both to merge
     * in the order of replica.h. */
    uint8_t ends_stand;
    uint8_t success_stands;
    uint8_t is_empty_batch; /* a batch, although batch_len is 0 */
    uint8_t is_reopened;    /* a batch whose attempt was begun by the retry of one of its runs */
    uint8_t is_deleted;     /* the record is a tombstone (uv_store_tombstones.h) */
    uint8_t state;          /* enum run_state */
    uint8_t reason;         /* enum run_reason */
    uint8_t trigger;        /* enum run_trigger */
    uint8_t start;          /* enum run_start */
    uint8_t output_truncated;
    uint8_t log_truncated;
    uint8_t cancel_asked; /* a cancel was requested, and the end is still to come */
    uint8_t replica_nodes_len;
    uint8_t debug;      /* enum run_debug */
    uint8_t waits_for;  /* enum run_waits; set only in responses to clients */
    int16_t exit_code;  /* -1: none */
    int16_t signal;     /* 0: none */
    int64_t created_us; /* when the run was accepted */
    int64_t queued_us;  /* when this attempt entered the queue */
    int64_t placed_us;  /* when an executor took this attempt */
    int64_t preparing_us;
    int64_t started_us;
    int64_t ended_us;
    int64_t scheduled_us; /* The planned start time of a scheduled or delayed run. */
    int64_t retry_at_us;  /* while queued: the earliest start time; 0: at once */
    uint64_t payload_bytes;
    uint64_t size; /* the input's size as the caller stated it; 0: use payload_bytes */
    uint64_t output_bytes;
    uint64_t log_bytes;
    uint64_t files_bytes; /* size of the tar file with the result files; 0: there is none */
    uint64_t files_count; /* entries in that tar file */
    /* In a replica: orders the records that one owner has sent (replica.h). The owner's own record
     * has 0, and so has a record from release 0.6.0. */
    uint64_t seq;
    /* The nodes besides the owner that keep the run's record and payload, in order of succession.
     * Each value is 32 bits of a node's id, as in the run's id. */
    uint32_t replica_nodes[RUN_REPLICA_NODES_MAX];
    uint32_t owner; /* the node that owns the run; 0: the entry node, which the run's id names */
    /* How many records of this run, written by other owners around a failover, lost against this
     * one (replica.h). The store computes the number on each read. */
    uint32_t merged;
    uint32_t payload_checksum; /* from run_finish_checksum(); 0: the record has none */
    /* Not 0 once the executor of a run that starts only once may launch this attempt: the
     * executor's sandbox_hello.boot_hash at that time (agent/runs/replicas/uv_start_once.c). */
    uint32_t launch_boot;
    /* Tells a job from one of the same name that was deleted: job_get_incarnation(). 0: a one-off,
     * or a record of release 0.6.0. */
    uint32_t incarnation;
    struct digest image_digest;
    /* SHA-256 of the request that created the run; not shown to clients */
    uint8_t request_hash[32];
    struct run_limits limits;
    struct run_policy policy;
    struct run_usage usage;
    struct run_progress progress; /* the queue has this only once the attempt has ended */
    struct run_outbox outbox;     /* the store's value is authoritative; the queue's may be older */
    /* The texts come last, because the queue keeps only their used part in memory. Each text needs
     * a row in run_fields (run_json.c), and a size that is a multiple of 8. */
    char job[RUN_JOB_CAP]; /* "": a one-off */
    char image[RUN_IMAGE_CAP];
    char node[RUN_NODE_CAP];       /* the node that runs the attempt */
    char entry_node[RUN_NODE_CAP]; /* the node that accepted the run */
    /* the document's command as a JSON array; "": the image's command */
    char command[RUN_COMMAND_CAP];
    char labels[RUN_LABELS_CAP]; /* JSON object; "": none */
    /* the profile_key value, which selects a part of the job's profile; "": none */
    char profile[RUN_PROFILE_CAP];
    char step[RUN_STEP_CAP];   /* the name that a one-off is learned under; "": none */
    char cause[RUN_CAUSE_CAP]; /* JSON object from run_cause_text(); "": a plain API call */
    /* The document's `require`, services and kinds of devices, joined by commas. job_demand.h
     * groups waiting runs by this text. Not shown to clients. */
    char requirement[RUN_REQUIREMENT_CAP];
    char detail[RUN_DETAIL_CAP];
};

/* The two W3C Trace Context headers; "": the header is absent. */
struct run_trace {
    char parent[RUN_TRACEPARENT_CAP];
    char state[RUN_TRACESTATE_CAP];
};
/* Parses untrusted header values. A malformed value is ignored, as the specification requires. */
void run_trace_read(struct str traceparent, struct str tracestate, struct run_trace *ret);
/* Returns the trace headers that the current attempt passes on: those of the request that triggered
 * the run, with the attempt's own span id. */
void run_trace_of(const struct run *r, struct run_trace *ret);
/* run_trace_given() returns the trace headers as the run's caller sent them, and run_trace_span()
 * the span id of the current attempt. run_trace_of() combines the two. */
void run_trace_given(const struct run *r, struct run_trace *ret);
enum { RUN_SPAN_BYTES = 8 };
void run_trace_span(const struct run *r, uint8_t ret[RUN_SPAN_BYTES]);
/* run_trace_own_id() gives the trace id of a run whose caller sent no trace. It is computed from
 * the id of the run's pipeline, so nothing needs to be stored. -ENOMEM. */
enum { RUN_TRACE_ID_CAP = 33 };
int run_trace_own_id(const struct run *r, char ret_hex[RUN_TRACE_ID_CAP]);
/* Returns the trace headers for runs that r triggers: those of run_trace_of(), or a trace of r's
 * own if its caller sent none. */
void run_trace_onward(const struct run *r, struct run_trace *ret);
/* Convert from and to AWS X-Ray's header, "Root=1-…-…;Parent=…;Sampled=1". "" means no trace. */
enum { RUN_XRAY_CAP = 80 };
void run_trace_read_xray(struct str header, struct run_trace *ret);
void run_trace_write_xray(const struct run_trace *trace, char dst[RUN_XRAY_CAP]);

/* The content type and file name that the sender gave for a run's payload; "": not given. */
struct run_payload {
    char content_type[RUN_CONTENT_TYPE_CAP]; /* printable ASCII */
    char file_name[RUN_FILE_NAME_CAP];       /* UTF-8; no slash, control character, "." or ".." */
};
/* Parses the untrusted headers Content-Type and Content-Disposition. application/octet-stream
 * counts as no type. A type that is too long loses its parameters, and a name that is too long
 * loses the end of its stem. */
void run_payload_read(struct str content_type, struct str disposition, struct run_payload *ret);
/* Reads the payload's content type and file name from a run's record, with the checks of
 * run_payload_read(). */
void run_payload_of(const struct run *r, struct run_payload *ret);

/* A payload's checksum is its CRC-32, or 1 in place of 0. For a payload in pieces, begin with 0,
 * add each piece, and finish. */
uint32_t run_compute_checksum(struct str payload);
uint32_t run_add_to_checksum(uint32_t crc, struct str piece);
uint32_t run_finish_checksum(uint32_t crc);

/* Makes a payload's file name from the last component of any path. Bytes that the name may not have
 * become '_'. */
void run_make_file_name(struct str path, char dst[RUN_FILE_NAME_CAP]);
/* Adds the payload's file name to a cause that has none. A tracestate gives way if necessary. */
void run_add_file_name(struct run *r, const char *name);

/* The times that a run with RUN_REASON_MISSED stands for. */
struct run_missed {
    int64_t first_us, last_us;
    uint64_t count; /* 0: the run is an ordinary run */
};

enum { RUN_INPUTS_MAX = 16 };
/* The ends that a step, or the run of a round, has consumed. */
struct run_inputs {
    struct ulid runs[RUN_INPUTS_MAX];
    uint32_t len;     /* 0: not recorded, as by release 0.5.0 and for a batch's `then` */
    uint32_t retries; /* the sum of their user_retries at those ends */
};

/* A run's place in a pipeline: the first run (the root) and the runs that follow it (the steps). */
struct run_step {
    struct ulid root; /* zero: the run is no step */
    /* the job from which `after` triggers lead to the step: the root's job, or a batch's `then` */
    char origin[RUN_JOB_CAP];
    uint32_t after;   /* the id of the `after` trigger that started the step */
    bool is_backfill; /* a user has asked for the planned time of the run that the step follows */
    struct run_inputs inputs;
};

/* What triggered a run; filled in by the code that creates the run. Every member may be empty. */
struct run_cause {
    struct run_step step;
    struct str trigger;    /* the trigger's name within the job */
    struct str trigger_id; /* a schedule's id; stored if it differs from the name */
    struct str topic;      /* the topic of the triggering message */
    struct str wildcards[RUN_WILDCARDS_MAX]; /* the topic's parts that matched '+' and '#' */
    size_t wildcards_len;
    /* The run that triggered this one (zero: none), that run's job, and its record if it has ended.
     */
    struct ulid run;
    struct str job;
    const struct run *end;
    struct str token;        /* the name of the caller's token */
    struct str input_error;  /* why the run's payload could not be made; `payload` is then empty */
    enum run_reason refusal; /* why the run could not start; RUN_REASON_NONE: it can */
    struct str refusal_detail;
    struct run_missed missed;
    struct run_trace trace;
    struct run_payload payload;
};
/* Formats a cause for the record: a JSON object of the members that are set, or "" if none is. If
 * the text is too long, first the tracestate and then the topic is left out, then a refusal is cut,
 * and then the content type and the inputs are left out; the other members always fit. */
void run_cause_text(const struct run_cause *c, char dst[RUN_CAUSE_CAP]);

/* A cause as a record has it. The texts are NUL-terminated, and live until the struct is released.
 * An absent member is empty or zero. */
struct run_stored_cause {
    struct json_doc *doc;
    int error; /* -EINVAL: all members are empty */
    struct run_step step;
    struct ulid run;
    struct str job, state; /* of that run; a state means that this run follows or repeats it */
    struct str trigger, trigger_id, token;
    struct str content_type, file_name;
    struct str traceparent, tracestate;
};
struct run_stored_cause run_read_cause(const struct run *r);
void run_release_cause(struct run_stored_cause *c);
#define AUTO_CAUSE __attribute__((cleanup(run_release_cause)))

/* A run whose cause has missed times, a refusal or an input_error is accepted only to fail. Returns
 * the reason, and its detail in `why`, which may be NULL. Returns RUN_REASON_NONE for other runs,
 * and after a user's retry. */
enum run_reason run_read_refusal(const struct run *r, char *why /* RUN_DETAIL_CAP */);
/* Was the run accepted without its payload or options? Then it cannot be repeated. */
bool run_lacks_input(const struct run *r, char why[RUN_DETAIL_CAP]);
struct run_missed run_read_missed(const struct run *r);
/* run_write_missed() adds "first", "last" and "count" to an open object, and
 * run_describe_missed() puts such an object into words: "missed 3 times, from … to …". */
void run_write_missed(struct json_w *w, const struct run_missed *missed);
void run_describe_missed(const struct json *missed, char dst[RUN_DETAIL_CAP]);
/* Did another run submit this run? If so, dst gets that run's job. */
bool run_read_parent_job(const struct run *r, char dst[RUN_JOB_CAP]);
/* The runs of a batch have the step of their batch. */
struct run_step run_read_step(const struct run *r);
bool run_is_step(const struct run *r);
/* Returns the id of the run's pipeline: its root, else its batch, else the run itself. */
struct ulid run_get_pipeline(const struct run *r);
const char *run_read_trigger_id(const struct run *r, char dst[RUN_JOB_CAP]); /* returns dst */

/* Initialises a queued run with attempt 1, epoch 1 and exit_code -1, created and queued at now_us.
 * All other members are zero. */
void run_init(struct run *r, struct ulid id, int64_t now_us);

/* May a run go from one state to the other? */
bool run_may_move(enum run_state from, enum run_state to);
/* Changes the run's state and sets the matching timestamp; all state transitions go through here.
 * The move must be legal. A move back to queued clears the data of the previous attempt. */
void run_move(struct run *r, enum run_state to, int64_t now_us);
/* Also moves the placement back to that time: a peer may start an attempt before the owner reads
 * the response to its offer. */
void run_set_start_time(struct run *r, int64_t started_us);
bool run_is_ended(const struct run *r);
/* Do two records of a run have different documents, as after a retry with the current revision?
 * The revision does not always tell: both sides of a network split can use one number. Another
 * payload counts too. */
bool run_has_other_document(const struct run *a, const struct run *b);
bool run_has_other_payload(const struct run *a, const struct run *b); /* of two creations */
bool run_has_ended_unsuccessfully(const struct run *r); /* a cancelled run counts too */
/* Resets an ended run to how it was just before it ended. This is for clients that must not see the
 * outcome before it is on disk. */
void run_before_end(struct run *r);

/* Returns the final state for a reason. Only an exit with code 0 is a success. */
enum run_state run_state_of(enum run_reason reason, int exit_code);

const char *run_state_name(enum run_state s);     /* "timed_out" */
const char *run_reason_name(enum run_reason r);   /* "oom"; RUN_REASON_NONE: "none" */
const char *run_trigger_name(enum run_trigger t); /* "api" */
const char *run_start_name(enum run_start s);     /* "cold"; RUN_START_NONE: "none" */
const char *run_waits_name(enum run_waits w);     /* "concurrency"; NOTHING: "none" */
const char *run_cache_name(enum run_cache c);
const char *run_caches_name(enum run_caches c); /* "found" */
const char *run_peak_name(enum run_peak p);     /* "kernel" */
/* Parses the name of a state. -EINVAL. */
int run_state_parse(struct str s, enum run_state *ret);
/* Parses a list such as "failed,timed_out" into a set of BIT(state). "" is the empty set. -EINVAL:
 * e names the unknown state. */
int run_states_parse(struct str list, uint32_t *ret, struct err *e);

/* Does the run wait for a start time that its caller requested? If so, scheduled_us is that time.
 */
bool run_is_put_off(const struct run *r);
/* Returns when the run began, or will begin, to wait for capacity. A requested delay does not count
 * as waiting. */
int64_t run_waits_since(const struct run *r);
/* Has the queued run only its last seconds left before its queue_timeout? */
bool run_is_queue_timeout_near(const struct run *r, int64_t now_us);
/* Did the attempt lose more time to other runs on a disk than on the processors? */
bool run_was_delayed_by_disk(const struct run_usage *u);

/* Durations of a run's phases. Each returns false until the phase is complete. A duration is never
 * negative, even if the wall clock was set back. */
bool run_queue_us(const struct run *r, uint64_t *ret); /* queued to placed */
bool run_start_us(const struct run *r, uint64_t *ret); /* placed to started */
bool run_time_us(const struct run *r, uint64_t *ret);  /* started to ended */

bool run_is_batch(const struct run *r);
bool run_is_of_batch(const struct run *r);
/* Returns the policy of a batch whose runs have the policy `of_runs`. The queue never retries a
 * batch; retries_asked_max only tells job_starts_once() about its runs. */
struct run_policy run_make_batch_policy(const struct run_policy *of_runs, uint32_t concurrency);
/* Returns the id of the run's batch, or the run's own id if it belongs to no batch. */
struct ulid run_batch(const struct run *r);
/* Returns the batch's counter of runs in state s. A batch keeps these counters in usage.counts,
 * which it does not need otherwise. */
uint64_t *run_batch_count(struct run *r, enum run_state s);
/* Returns the sum of those counters for a set of BIT(state). */
uint64_t run_batch_sum(const struct run *r, uint32_t states);

/* Is any entry of the run's outbox still waiting? */
bool run_has_open_outbox(const struct run *r);
/* Is this a call-back that was not delivered, and is not tried any more? */
bool run_outbox_is_given_up(const struct run_outbox_entry *entry);
/* Counts such call-backs, and those that the outbox has dropped. */
unsigned run_count_given_up_callbacks(const struct run *r);
/* Returns a waiting outbox entry that carries the attempt, final state and end time of `ended`. */
struct run_outbox_entry run_outbox_entry_of(const struct run *ended, enum run_outbox_kind kind,
                                            uint32_t place);
/* Returns the `place` of a RUN_OUTBOX_FOLLOWER entry: a hash of the follower job's name and of an
 * index into that job's `after` triggers. Records store this value, so the hash function must never
 * change. */
uint32_t run_outbox_follower(struct str job, uint32_t index);
/* Adds an entry. Returns false if the outbox already has an entry with this attempt, kind, role
 * and place. A full outbox drops its oldest finished entry, or else its oldest entry, but never the
 * pipeline's. */
bool run_outbox_add(struct run_outbox *o, const struct run_outbox_entry *entry);
/* Replaces the entry that has the same attempt, kind, role and place. Returns false if there is
 * none. */
bool run_outbox_mark(struct run_outbox *o, const struct run_outbox_entry *entry);
/* Merges the entries of `other` into *o, and returns whether that changes *o. Of two forms of an
 * entry the later one stays: by a pipeline's continuations, then by reopenings, then finished over
 * waiting, then by more tries or a wider cancel. A full outbox takes no further entry. */
bool run_outbox_join(struct run_outbox *o, const struct run_outbox *other);
/* Returns the entry with RUN_ROLE_PIPELINE, or NULL. */
const struct run_outbox_entry *run_find_pipeline_entry(const struct run *r);
const char *run_outbox_state_name(enum run_outbox_state s); /* "waiting" */

/* Returns the run's owner, as 32 bits of the node's id. */
uint32_t run_owner(const struct run *r);
/* Sets the nodes that keep the run's replicas, at most RUN_REPLICA_NODES_MAX. */
void run_set_replica_nodes(struct run *r, const uint32_t *replica_nodes, size_t len);

/* Writes the API's Run object, which has no internal members such as request_hash. */
void run_to_json(struct json_w *w, const struct run *r);
/* Writes the members of the Run object into a JSON object that the caller opens and closes. */
void run_members_json(struct json_w *w, const struct run *r);
/* Writes a short summary of one attempt. */
void run_attempt_json(struct json_w *w, const struct run *r);
/* Parses a run that run_to_json() or run_to_record() wrote. Unknown members are ignored, so that an
 * older version can read a newer version's records. Computed members are not read. -EINVAL: a value
 * is out of range or has the wrong type; e names the member. */
int run_from_json(const struct json *v, struct run *ret, struct err *e);
/* As run_to_json(), with the members that only the store and other nodes need ("policy", …). */
void run_to_record(struct json_w *w, const struct run *r);

/* Appends comma-separated names to u->devices, as long as each name fits completely. */
void run_add_devices(struct run_usage *u, struct str names);

/* Sets a text member. Text that is too long is truncated at a character boundary. If the text is
 * not valid UTF-8 or contains NUL, all NUL and non-ASCII bytes become '?'. */
void run_set_text(char *dst, size_t cap, struct str s);

#endif
