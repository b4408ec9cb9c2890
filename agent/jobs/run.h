/*
 * run - the record of one run: one execution of a job, in one or more attempts.
 *
 * A plain value without pointers: copy it freely. Pure. Times of the wall clock are microseconds
 * since 1970 (0: not yet), sizes bytes, CPUs thousandths. Text is NUL-terminated UTF-8, "" where
 * not known.
 *
 *                  .-------------------- a retry, or no room after all ---------------------.
 *                  v                                                                        |
 *              +--------+      +--------+      +-----------+      +---------+               |
 *   accepted ->| queued |----->| placed |----->| preparing |----->| running |---------------+
 *              +--------+      +--------+      +-----------+      +---------+               |
 *                  |               |                 |                 |                    |
 *                  v               v                 v                 v                    |
 *        timed_out, cancelled,   failed, cancelled, lost    succeeded, failed, timed_out,   |
 *        failed (no_match)                                  cancelled, lost                 |
 *                                                              | all but succeeded          |
 *                                                              '--- agent retry RUN --------'
 *
 * Where it waits: queued for room (and for its retry delay); placed for the executor; preparing for
 * image and launcher; running for the program. An end waits for the store before anyone is told.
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
    RUN_JOB_CAP = 64,      /* a job's name and its NUL */
    RUN_IMAGE_CAP = 256,   /* repository:tag or repository@digest as asked for */
    RUN_NODE_CAP = 64,     /* a longer node name is cut */
    RUN_DETAIL_CAP = 256,  /* a sentence */
    RUN_COMMAND_CAP = 512, /* a JSON array; longer ones end with "…" at a whole argument */
    RUN_LABELS_CAP = 512,  /* a JSON object; a job document may not have longer ones */
    RUN_ATTEMPT_MAX = 9999,
    RUN_PROFILE_CAP = 48, /* the value of its job's profile_key, and a NUL */
    RUN_CAUSE_CAP = 1024, /* a JSON object */
    RUN_TRACEPARENT_CAP = 56,
    RUN_TRACESTATE_CAP = 513,
    RUN_CONTENT_TYPE_CAP = 256,
    RUN_FILE_NAME_CAP = 129,
    RUN_WILDCARDS_MAX = 8,
    RUN_REPLICA_NODES_MAX = 6, /* other nodes that have copies */
    RUN_DEVICES_CAP = 512,
    RUN_REQUIREMENT_CAP = 192,
};

/* The longest that a run may be put off. */
#define RUN_DELAY_MAX_MS (UINT64_C(90) * 24 * 3600 * 1000)

/* Stored and sent by name; the numbers are only for memory and for sets: BIT(RUN_QUEUED). */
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
    RUN_REASON_EXIT,      /* it exited by itself: exit_code */
    RUN_REASON_SIGNAL,    /* killed by a signal that nobody of us sent */
    RUN_REASON_OOM,       /* over its memory limit */
    RUN_REASON_TIMEOUT,   /* over its time */
    RUN_REASON_IMAGE,     /* the image is gone, broken or for another platform */
    RUN_REASON_NODE_LOST, /* nobody knows how it ended */
    RUN_REASON_NO_MATCH,  /* no node can ever take it */
    RUN_REASON_CANCELLED,
    RUN_REASON_DEADLINE, /* it waited longer than its queue_timeout */
    RUN_REASON_QUOTA,    /* over its disk limit */
    RUN_REASON_OUTPUT,   /* over the output limit */
    RUN_REASON_SANDBOX,  /* it could not be started: detail */
    RUN_REASON_SECRET,   /* one of its job's secrets is not there, or not to be opened: detail */
    RUN_REASON_COUNT
};

/* What a queued run waits for. The queue keeps it where it decides; it is not stored. */
enum run_waits {
    RUN_WAITS_NOTHING,
    RUN_WAITS_DELAY, /* it was put off, or waits for its retry */
    RUN_WAITS_PAUSE, /* of its job or its batch */
    RUN_WAITS_COORDINATOR,
    RUN_WAITS_LEASE,   /* for the lease of an earlier attempt on a silent node to expire */
    RUN_WAITS_OVERLAP, /* for the end of an earlier run of its schedule */
    RUN_WAITS_KEY_CONCURRENCY,
    RUN_WAITS_KEY_RATE,
    RUN_WAITS_CONCURRENCY,
    RUN_WAITS_RATE,
    RUN_WAITS_QUOTA,
    RUN_WAITS_ROOM,
    RUN_WAITS_NODE, /* no node that serves could take it */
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
/* Only runs that release 0.3.0 accepted are RUN_CACHE_SENSITIVE; they are treated as default. */
enum run_cache { RUN_CACHE_DEFAULT, RUN_CACHE_SENSITIVE, RUN_CACHE_POLLUTER, RUN_CACHE_COUNT };
enum run_peak { RUN_PEAK_NONE, RUN_PEAK_KERNEL, RUN_PEAK_SAMPLED, RUN_PEAK_COUNT };

/* The limits in force for this run: common/limits.h has them. */
struct run_limits {
    LIMITS_MEMBERS;
    /* The processors that the run keeps busy, which room is held for; 0: not known, counts as one.
     * The sandbox does not enforce this. */
    uint32_t cores_milli;
    uint8_t memory_said; /* by the document's words, although it is sandbox.memory; not kept */
    uint8_t disk_said;   /* the same of "on": "memory" for a disk of sandbox.disk_bytes */
};

/* What an exit code means, by the narrowest range that it is in. */
enum run_exit_means { RUN_EXIT_FAILS = 1, RUN_EXIT_RETRIES = 2 };
enum { RUN_EXIT_RULES_MAX = 8, RUN_EXIT_RULES_TEXT = RUN_EXIT_RULES_MAX * 16 };
struct run_exit_rule {
    uint8_t first, last; /* 1 to 255 */
    uint8_t means;       /* enum run_exit_means */
};

/* How the queue treats this run; taken from the job document when it is accepted. */
struct run_policy {
    uint32_t retries_max;       /* attempts after the first, for any failure */
    uint32_t retries_asked_max; /* the same for exit code 75; never less than retries_max */
    uint32_t retry_backoff_milli;
    uint32_t retry_jitter_milli; /* share of the delay, 0 to 1000 */
    uint64_t retry_delay_ms;
    uint64_t retry_max_delay_ms;
    uint64_t queue_timeout_ms;    /* 0: waits as long as it takes */
    uint32_t concurrency;         /* runs of this job at a time; 0: no limit */
    uint32_t concurrency_per_key; /* of those with the same profile_key; 0: no limit */
    uint32_t priority;            /* 0 to 100 */
    uint32_t retry_budget_milli;  /* retries for each first attempt, see job_retry.h; 0: any */
    uint8_t exit_rules_len;
    struct run_exit_rule exit_rules[RUN_EXIT_RULES_MAX];
};

/* What else is counted of a run, where it can be: 0 says nothing. Times (…_US) are how long at
 * least one of its processes waited for want of something; cycles, instructions and misses are the
 * processor's own counters. */
enum run_count {
    RUN_MEMORY_ANONYMOUS, /* bytes, the mean over its samples; so are the next two */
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
    RUN_DISK_PEAK_BYTES, /* of its own file system, in memory or on disk; without mounts */
    RUN_DISK_PEAK_FILES,
    RUN_DELAYED_US, /* of its time: what it would not have needed alone and without `cpus` */
    RUN_COUNTS
};

/* Limits that it reached without being ended for it. */
enum run_hit { RUN_HIT_PIDS = 1, RUN_HIT_DISK = 2, RUN_HIT_FILES = 4, RUN_HIT_SHM = 8 };

/* Connections that the node refused to an attempt, and why it refused the first of them. */
enum run_refusal {
    RUN_REFUSED_NONE,
    RUN_REFUSED_NODE,    /* the address is the node's own */
    RUN_REFUSED_CLOSED,  /* the address is closed to all jobs */
    RUN_REFUSED_EGRESS,  /* the job's egress list lacks the address or the name */
    RUN_REFUSED_SERVICE, /* the service does not answer, was withdrawn, or has too many connections
                          */
    RUN_REFUSAL_COUNT
};
struct run_refused {
    uint32_t count;
    uint8_t why;    /* enum run_refusal */
    char first[67]; /* "ADDRESS:PORT", a host's name, or a service's */
};

/* A debug run has its standard streams connected to a client (`agent debug`). It teaches nothing,
 * and its end triggers nothing. */
enum run_debug { RUN_DEBUG_NONE, RUN_DEBUG_PIPES, RUN_DEBUG_TERMINAL };

/* How an attempt found its job's caches; of several, the worst. */
enum run_caches {
    RUN_CACHES_NONE,
    RUN_CACHES_FOUND,
    RUN_CACHES_MADE,
    RUN_CACHES_MISSING, /* the node had no room: the job found an ordinary directory */
    RUN_CACHES_COUNT
};

/* The worker that an attempt was handed to. */
struct run_worker {
    struct ulid id;  /* zero: none */
    uint32_t number; /* the attempt was its first, second, … */
    uint8_t shared;  /* it had others at the same time: what was measured is divided among them */
};

enum { RUN_KNOWS_CACHE = 1, RUN_KNOWS_BANDWIDTH = 2 };
/* Figures that were not measured. The JSON leaves them out, whatever their members hold. */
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
    uint8_t knows;       /* RUN_KNOWS_… bits: what the processor told */
    uint8_t cache_class; /* enum run_cache: of service, that it ran in */
    uint8_t hits;        /* enum run_hit */
    uint8_t caches;      /* enum run_caches */
    uint16_t lacks;      /* enum run_lacks */
    uint32_t samples;
    uint64_t cpu_user_us, cpu_system_us, cpu_total_us, cpu_throttled_us;
    uint64_t memory_peak_bytes, memory_mean_bytes;
    uint64_t io_read_bytes, io_write_bytes, io_read_ops, io_write_ops;
    uint64_t oom_kills;
    /* Of network nat; on the machine's own network nobody can tell a run's traffic apart. */
    uint64_t network_rx_bytes, network_tx_bytes, network_rx_packets, network_tx_packets;
    uint32_t cache_mean_kib, cache_max_kib; /* of the last level, with RUN_KNOWS_CACHE */
    uint64_t bandwidth_bytes;               /* to and from memory, with RUN_KNOWS_BANDWIDTH */
    uint64_t counts[RUN_COUNTS];
    struct run_worker worker;
    struct run_refused refused;
    char devices[RUN_DEVICES_CAP]; /* "kind=name", with commas between; as many as fit */
};

/* How far the job says that its attempt is. */
struct run_progress {
    int64_t at_us; /* 0: it has said nothing */
    uint8_t percent;
    char text[201];
};
/* By the last line of what the job wrote. False: that does not begin with 0 to 100. */
bool run_progress_read(struct str file, int64_t at_us, struct run_progress *ret);

/* The outbox lists what the ends of a run set off. It is part of the record, so it is replicated
 * with the run, and whichever node owns the run works it off (agent/triggers). A run has several
 * ends when a user retries it. */
enum { RUN_OUTBOX_MAX = 20, RUN_OUTBOX_FOLLOWERS_MAX = 8 /* of one end */ };
enum run_outbox_kind {
    /* Start one job that comes after this one, or count the end for its fan-in. place:
     * run_outbox_follower(). tries is 1 when the end is known to have completed the fan-in. */
    RUN_OUTBOX_FOLLOWER,
    RUN_OUTBOX_AFTER,     /* the same for all such jobs that have no entry of their own */
    RUN_OUTBOX_RECEIVERS, /* read the run's document, and add an entry for each call-back in it */
    RUN_OUTBOX_CALLBACK,  /* place: the receiver's index in the document */
    RUN_OUTBOX_KINDS
};
/* callbacks.db of release 0.3.0 has these numbers. Only call-backs use the last three. */
enum run_outbox_state {
    RUN_OUTBOX_WAITING,
    RUN_OUTBOX_DELIVERED,
    RUN_OUTBOX_GONE,   /* the receiver answered 410 */
    RUN_OUTBOX_FAILED, /* all tries are used up, or the address is closed */
    RUN_OUTBOX_OFF,    /* not sent: the receiver had answered 410 to this job before */
    RUN_OUTBOX_STATES
};
struct run_outbox_entry {
    int64_t ended_us; /* of the end that made the entry; so are attempt, user_retries and end */
    int64_t at_us;    /* waiting: the next try, 0 for at once; otherwise when it finished */
    uint32_t place;
    uint16_t attempt;
    uint16_t user_retries;
    uint16_t status; /* of the receiver's last answer; 0: none came */
    uint8_t kind;    /* enum run_outbox_kind */
    uint8_t state;   /* enum run_outbox_state */
    uint8_t end;     /* enum run_state */
    uint8_t tries;
};
struct run_outbox {
    uint32_t version; /* grows with every change */
    uint32_t len;
    struct run_outbox_entry entries[RUN_OUTBOX_MAX];
};

/* A batch is a run, too: one that starts others and ends when they have. Theirs are the ids that
 * follow its own, in the order of its lines. */
enum { RUN_BATCH_MAX = 100000 };

struct run {
    struct ulid id;
    uint32_t batch_len;    /* of a batch, and of its runs: how many they are; 0: a run by itself */
    uint32_t batch_index;  /* of its runs, from 1; 0: the batch itself */
    uint32_t revision;     /* of the job; 0: a one-off */
    uint32_t variant;      /* a hash of what the run executes, for its job's profile; not shown */
    uint32_t epoch;        /* from 1 */
    uint32_t attempt;      /* from 1 */
    uint32_t retries;      /* attempts that the policy has granted so far */
    uint16_t user_retries; /* how often a user has asked for a retry */
    uint8_t ends_stand;    /* accepted while no member was of release 0.3.0: see replica.h */
    uint8_t state;         /* enum run_state */
    uint8_t reason;        /* enum run_reason */
    uint8_t trigger;       /* enum run_trigger */
    uint8_t start;         /* enum run_start */
    uint8_t output_truncated;
    uint8_t log_truncated;
    uint8_t cancel_asked; /* somebody asked for the end; it comes */
    uint8_t replica_nodes_len;
    uint8_t debug;      /* enum run_debug */
    uint8_t waits_for;  /* enum run_waits; only in answers to clients */
    int16_t exit_code;  /* -1: none */
    int16_t signal;     /* 0: none */
    int64_t created_us; /* accepted */
    int64_t queued_us;  /* this attempt went into the queue */
    int64_t placed_us;  /* an executor took this attempt */
    int64_t preparing_us;
    int64_t started_us;
    int64_t ended_us;
    int64_t
        scheduled_us;    /* the planned time of a schedule's firing, or of a run that was put off */
    int64_t retry_at_us; /* queued: not before this moment; 0: at once */
    uint64_t payload_bytes;
    uint64_t size; /* of the input, as the call stated it; 0: payload_bytes counts */
    uint64_t output_bytes;
    uint64_t log_bytes;
    uint64_t files_bytes; /* of the tar file with its results; 0: it has none */
    uint64_t files_count; /* entries in it */
    /* Who has the run's record and payload beside its owner, the first heir first; 32 bits of each
     * node's id, as in the run's id. */
    uint32_t replica_nodes[RUN_REPLICA_NODES_MAX];
    uint32_t owner;  /* who speaks for it; 0: the entry node, as its id says */
    uint32_t merged; /* records of other owners that did not stand; read by the store, not kept */
    struct digest image_digest;
    uint8_t request_hash[32]; /* SHA-256 of the request that made it; not shown */
    struct run_limits limits;
    struct run_policy policy;
    struct run_usage usage;
    struct run_progress progress; /* the queue has it from the attempt's end on */
    struct run_outbox outbox;     /* the store's is the valid one, the queue's may be older */
    /* Text last: the queue keeps only the used part of it in memory. Each text needs a row in
     * run_json.c, and a size that is a multiple of 8. */
    char job[RUN_JOB_CAP]; /* "": a one-off */
    char image[RUN_IMAGE_CAP];
    char node[RUN_NODE_CAP];       /* the executor */
    char entry_node[RUN_NODE_CAP]; /* who accepted it */
    char command[RUN_COMMAND_CAP]; /* JSON array, as the document says; "": the image's */
    char labels[RUN_LABELS_CAP];   /* JSON object; "": none */
    char profile[RUN_PROFILE_CAP]; /* which part of its job's profile it belongs to; "": all */
    char cause[RUN_CAUSE_CAP];     /* JSON object: run_cause_text(); "": a call of the API */
    /* Its document's `require` and kinds of devices, as a label for job_demand.h; not shown. */
    char requirement[RUN_REQUIREMENT_CAP];
    char detail[RUN_DETAIL_CAP];
};

/* The headers of W3C Trace Context; "": there is none. */
struct run_trace {
    char parent[RUN_TRACEPARENT_CAP];
    char state[RUN_TRACESTATE_CAP];
};
/* From outside. What is malformed is passed over, as the specification wants it. */
void run_trace_read(struct str traceparent, struct str tracestate, struct run_trace *ret);
/* What the run's present attempt hands on: the trace that set it off, with a span of its own. */
void run_trace_of(const struct run *r, struct run_trace *ret);
/* Its two parts: the headers as the caller sent them, and the id of the present attempt's span. */
void run_trace_given(const struct run *r, struct run_trace *ret);
enum { RUN_SPAN_BYTES = 8 };
void run_trace_span(const struct run *r, uint8_t ret[RUN_SPAN_BYTES]);
/* The id of the trace of a run that no caller has given one. It is computed from the run's id, so a
 * plain call stores nothing. -ENOMEM. */
enum { RUN_TRACE_ID_CAP = 33 };
int run_trace_own_id(const struct run *r, char ret_hex[RUN_TRACE_ID_CAP]);
/* For the runs that come after r: as run_trace_of(), or else the run's own trace. */
void run_trace_onward(const struct run *r, struct run_trace *ret);
/* AWS X-Ray's form of a trace, "Root=1-…-…;Parent=…;Sampled=1", and back. "": there is none. */
enum { RUN_XRAY_CAP = 80 };
void run_trace_read_xray(struct str header, struct run_trace *ret);
void run_trace_write_xray(const struct run_trace *trace, char dst[RUN_XRAY_CAP]);

/* What the sender said about a run's payload; "": nothing. */
struct run_payload {
    char content_type[RUN_CONTENT_TYPE_CAP]; /* printable ASCII */
    char file_name[RUN_FILE_NAME_CAP];       /* UTF-8; no slash, control character, "." or ".." */
};
/* From the values of the headers Content-Type and Content-Disposition, which anybody may have
 * written. application/octet-stream names no type. A type that is too long loses its parameters,
 * and a name that is too long loses the end of its stem. */
void run_payload_read(struct str content_type, struct str disposition, struct run_payload *ret);
/* From a run's record, checked in the same way. */
void run_payload_of(const struct run *r, struct run_payload *ret);

/* What set a run off, for whoever makes one. All may be empty. */
struct run_cause {
    struct str trigger;                      /* its name within the job */
    struct str topic;                        /* of the message that it was */
    struct str wildcards[RUN_WILDCARDS_MAX]; /* what stood for '+' and '#' in it */
    size_t wildcards_len;
    /* The run that caused it (zero: none), its job, and its record when it has ended. */
    struct ulid run;
    struct str job;
    const struct run *end;
    struct str token; /* the name of the caller's */
    struct run_trace trace;
    struct run_payload payload;
};
/* As the record has it: members that say something, "" without any. When there is no room, first
 * the tracestate and then the topic is left out; the other members always fit. */
void run_cause_text(const struct run_cause *c, char dst[RUN_CAUSE_CAP]);

/* A queued run of this image, with attempt 1, epoch 1, exit_code -1 and everything else empty. */
void run_init(struct run *r, struct ulid id, int64_t now_us);

/* May a run go from one state to the other? */
bool run_may_move(enum run_state from, enum run_state to);
/* The only place where a state changes, with the time that goes with it. The move must be legal.
 * Back to queued clears what belongs to the attempt that ended. */
void run_move(struct run *r, enum run_state to, int64_t now_us);
bool run_is_ended(const struct run *r);
/* An ended run as it was just before: for those who may not hear of an end that is not durable. */
void run_before_end(struct run *r);

/* The end state that a reason means: exit with code 0 is success. */
enum run_state run_state_of(enum run_reason reason, int exit_code);

const char *run_state_name(enum run_state s);     /* "timed_out" */
const char *run_reason_name(enum run_reason r);   /* "oom"; RUN_REASON_NONE: "none" */
const char *run_trigger_name(enum run_trigger t); /* "api" */
const char *run_start_name(enum run_start s);     /* "cold"; RUN_START_NONE: "none" */
const char *run_waits_name(enum run_waits w);     /* "concurrency"; NOTHING: "none" */
const char *run_cache_name(enum run_cache c);
const char *run_caches_name(enum run_caches c); /* "found" */
const char *run_peak_name(enum run_peak p);     /* "kernel" */
/* -EINVAL. */
int run_state_parse(struct str s, enum run_state *ret);
/* "failed,timed_out" to a set of BIT(state). "" is the empty set. -EINVAL names the bad one. */
int run_states_parse(struct str list, uint32_t *ret, struct err *e);

/* Does it wait for a time that was asked for? Its scheduled_us is that time, too. */
bool run_is_put_off(const struct run *r);
/* When it began to wait for room, or will begin: being put off is no waiting. */
int64_t run_waits_since(const struct run *r);

/* Durations; false while there is none. Never negative, though the wall clock may have been set. */
bool run_queue_us(const struct run *r, uint64_t *ret); /* queued to placed */
bool run_start_us(const struct run *r, uint64_t *ret); /* placed to started */
bool run_time_us(const struct run *r, uint64_t *ret);  /* started to ended */

bool run_is_batch(const struct run *r);
bool run_is_of_batch(const struct run *r);
/* The batch that it is of; its own id: none. */
struct ulid run_batch(const struct run *r);
/* Of a batch: how many of its runs are in this state. The place is that of other runs' usage. */
uint64_t *run_batch_count(struct run *r, enum run_state s);

/* Does something that an end of the run set off still wait? */
bool run_has_open_outbox(const struct run *r);
/* A waiting entry for the end that the record has. */
struct run_outbox_entry run_outbox_entry_of(const struct run *ended, enum run_outbox_kind kind,
                                            uint32_t place);
/* A hash of a job's name and an index in its `after`. Records have it, so it never changes. */
uint32_t run_outbox_follower(struct str job, uint32_t index);
/* False: the outbox has an entry of this end, kind and place already. A full outbox drops its
 * oldest finished entry, or else its oldest. */
bool run_outbox_add(struct run_outbox *o, const struct run_outbox_entry *entry);
/* Replaces the entry of this end, kind and place. False: there is none. */
bool run_outbox_mark(struct run_outbox *o, const struct run_outbox_entry *entry);
const char *run_outbox_state_name(enum run_outbox_state s); /* "waiting" */

/* Who speaks for the run: 32 bits of a node's id. */
uint32_t run_owner(const struct run *r);
/* Names the nodes that keep its replicas, RUN_REPLICA_NODES_MAX at most. */
void run_set_replica_nodes(struct run *r, const uint32_t *replica_nodes, size_t len);

/* The Run object of the API, without request_hash. */
void run_to_json(struct json_w *w, const struct run *r);
/* The same members into an object that the caller has opened and ends. */
void run_members_json(struct json_w *w, const struct run *r);
/* What became of one attempt, in short. */
void run_attempt_json(struct json_w *w, const struct run *r);
/* Reads one that run_to_json() or run_to_record() wrote: unknown members are passed over, so that
 * an older version reads a newer one's. Values out of range or of the wrong type: -EINVAL with the
 * member's name. Computed members are not read. */
int run_from_json(const struct json *v, struct run *ret, struct err *e);
/* As run_to_json(), with the members that only the store and other nodes need ("policy", …). */
void run_to_record(struct json_w *w, const struct run *r);

/* Adds names with commas between to u->devices, as far as they fit whole. */
void run_add_devices(struct run_usage *u, struct str names);

/* Sets a text member: cut at a whole character when it is too long; when it is not UTF-8 without
 * NUL, the bytes in question become '?'. */
void run_set_text(char *dst, size_t cap, struct str s);

#endif
