/* uv_executor_internal - what the files of executor/ share. */
#ifndef AGENT_EXECUTOR_UV_EXECUTOR_INTERNAL_H
#define AGENT_EXECUTOR_UV_EXECUTOR_INTERNAL_H

#include "agent/cluster/peer_msg.h"
#include "agent/cluster/uv_cluster.h"
#include "agent/executor/memory.h"
#include "agent/executor/uv_executor.h"
#include "agent/executor/uv_learn.h"
#include "agent/jobs/uv_store_bodies.h"
#include "agent/sandbox/uv_sandbox_dns.h"
#include "agent/supply/uv_supply.h"
#include "common/map.h"
#include "common/service.h"
#include "common/share.h"

/*
 * The stages of an attempt. A remote attempt is one whose run another node owns.
 *
 *   remote ───────────> NOTING ─> FETCHING ─┐                          ┌─> (local: freed)
 *   local, or from                          v                          │
 *   before a restart ─> BACK ─────────> PREPARING ─> LAUNCHING ─> RUNNING ─> ENDED ─> OVER
 *                                         │  ^           │
 *                                         └> WAITING <───┘ (remote: tried again)
 */
enum attempt_stage {
    /* it is being recorded in a file (its note); then the owner's offer is accepted */
    ATTEMPT_NOTING,
    ATTEMPT_BACK,      /* new, or from before a restart and waiting for the launcher's report */
    ATTEMPT_FETCHING,  /* the payload is being fetched from the owner */
    ATTEMPT_PREPARING, /* waiting for the image, then verifying the payload */
    ATTEMPT_WAITING,   /* waiting for a retry: no slot was free, or fetching the payload failed */
    ATTEMPT_LAUNCHING, /* the launcher was asked to start its sandbox */
    ATTEMPT_RUNNING,
    ATTEMPT_ENDED, /* waiting until the remote owner has accepted the result */
    ATTEMPT_OVER,  /* freed as soon as no pool job uses it */
};

/* What still has to be sent to the remote owner of an attempt. */
struct report {
    bool uncharged;
    struct bytes samples;
    struct bytes files[OUTPUT_FILES];
    bool gathered; /* `files` holds the contents of those output files that are small */
    /* the file is small enough to go with the report, or has been uploaded */
    bool sent[OUTPUT_FILES];
    size_t putting;    /* index of the file that is being uploaded */
    unsigned refusals; /* how often the owner had no room for a file */
};

/* What this process has told a sandbox's init about its lease (uv_sandbox_lease.c). */
enum executor_lease_state {
    EXECUTOR_LEASE_UNKNOWN, /* nothing: an earlier process may have given it a lease */
    EXECUTOR_LEASE_NONE,
    EXECUTOR_LEASE_HELD, /* it gets each renewal */
};
struct executor_sandbox_lease {
    enum executor_lease_state state;
    struct sandbox_lease times; /* at a runner, where each sandbox has its own */
};

struct invocation;

struct attempt {
    struct list link; /* executor.attempts */
    struct node *node;
    struct run run;      /* run.id is the key in executor.by_run */
    struct doc *doc;     /* NULL for a local attempt from before a restart */
    struct body payload; /* a small payload; a large one is a file in spool/ */
    bool output_is_row;  /* the worker's output is staged in the store, and there is no directory */
    uint64_t taken_ms;   /* when this node accepted it; 0: before a restart */
    enum attempt_stage stage;
    bool stop; /* its owner has asked to stop it */
    bool is_stopped_for_deadline;
    struct executor_sandbox_lease lease; /* of its own sandbox; a worker has its own */
    uint64_t
        confirmed_ms; /* sys_boot_ms() when an active owner last wanted the attempt; 0: never */
    bool decrypted;   /* its decrypted payload goes to the sandbox as a secret */
    struct supply_reference *image;
    struct invocation *invocation; /* for a job with a worker, from LAUNCHING on; else NULL */
    /* Why the attempt did not start, for the deferred callback to the queue. NONE: queue it
     * again. */
    enum run_reason reason;
    bool may_get_image_later; /* it lacks its image, but the next attempt may get that */
    /* It failed to start although capacity was free, so releasing its reservation must not wake the
     * queue. */
    bool slotless;
    char why[ERR_TEXT_MAX];
    struct scope_defer later;
    /* Used while the attempt runs. */
    uint64_t started_us; /* monotonic: samples are dated from here */
    struct telemetry_fds fds;
    uint8_t cache;        /* enum run_cache: the class of its share in the processor's cache */
    bool has_more_weight; /* as a short run, in a sandbox of its own */
    uint32_t threads;     /* as its sandbox was told: spec_input.threads */
    struct telemetry_meter meter;
    struct telemetry_delay delay;
    uint64_t io_wait_us; /* its cgroup's pressure of I/O at the last reading of `delay` */
    struct telemetry_series series;
    struct executor_memory memory;
    bool over_quota; /* executor_kill_grown() has killed it */
    /* the progress that the job last reported through the API (executor_set_progress()) */
    struct run_progress said;

    /* Used for remote attempts. */
    char owner[RUN_NODE_CAP]; /* the owning node; "": this node's queue */
    bool unwanted;            /* the owner wants no reports about it */
    bool reported;            /* the owner knows that it runs */
    unsigned tries;
    uint64_t due_ms;   /* time of the next retry; 0: none is pending */
    uint64_t ended_ms; /* when it ended here */
    struct report report;
    bool working;                 /* a pool thread is working on `noting` or `gathering` */
    struct note_job *noting;      /* the pool job that writes its note file (uv_remote_attempt.c) */
    struct gather_job *gathering; /* the pool job that reads its output files (uv_report.c) */
    struct peer_fetch *fetch;
    struct peer_call *call; /* the `started` or `end` report in flight */
    struct http_call *put;
    struct query *asks; /* the offer request that waits for its response */
};

/* Callbacks through which the executor informs the workers' code about attempts and the launcher.
 * Workers are a separate node part (uv_workers_part.c), layered on top of the executor. */
struct executor_workers_hooks {
    /* the launcher is up: load the files that record the workers from before a restart */
    int (*load)(struct node *n);
    /* the launcher has reported all sandboxes from before a restart */
    void (*adopted)(struct node *n);
    /* Launcher events about a sandbox. They return false if it is not a worker's. */
    bool (*started)(struct node *n, struct sandbox_started *s);
    bool (*ended)(struct node *n, const struct sandbox_ended *s);
    bool (*failed)(struct node *n, struct ulid id, int rc, const char *text);
    void (*fullness)(struct node *n, struct ulid id, const struct sandbox_fullness *f);
    /* Returns true if the attempt's devices are free of workers that cannot take it. Otherwise
     * tells those workers to end, and returns false. */
    bool (*clear)(struct attempt *a);
    /* The attempt's image is ready: queue it for a worker, and create its invocation. */
    void (*join)(struct attempt *a);
    void (*stop)(struct invocation *v);
    void (*drop)(struct invocation *v); /* its attempt is being freed */
    /* re-check which workers must end: runs need capacity, or the node is draining */
    void (*poke)(struct node *n);
    /* Updates the memory use of workers and their attempts. Returns the memory of idle workers. */
    uint64_t (*memory)(struct node *n);
    int (*kill)(struct invocation *v); /* kills its worker to free memory; 0 or -Exxx */
    /* gives the busy workers of limited jobs a lease, and lifts that of the other workers */
    void (*update_leases)(struct node *n);
    bool (*any)(const struct node *n);
    /* true if id is that of a live or recently ended worker */
    bool (*knows)(const struct node *n, struct ulid id);
};

struct executor {
    struct node *node;
    const struct executor_owner *owner;
    struct capacity *capacity;
    struct facts facts;
    size_t own_facts; /* count of the node's fixed facts; service and inventory facts follow */
    struct diskstats diskstats;
    uint64_t diskstats_us; /* when that was read */
    struct learn *learn;
    struct executor_workers *workers;
    const struct executor_workers_hooks *hooks;
    struct executor_sockets sockets;
    struct list services;     /* uv_services.c: the listeners of each sandbox that has some */
    struct share_pool relays; /* the open connections of those listeners */
    char service_facts[SERVICE_COUNT_MAX][sizeof NEEDS_SERVICE + NEEDS_NAME_CAP];
    bool said_hello;
    bool lacks_nat; /* as last published */
    struct sandbox_hello hello;
    struct sandbox_dns *dns; /* NULL once it is closed */
    struct list attempts;
    struct map by_run;
    uint64_t last_attempt_ms; /* when an attempt was last freed, or else the node's start */
    /* A struct ulid for each run whose sandbox from before a restart is being stopped, because
     * another node has taken the run over. */
    struct buf strays;
    size_t remote_attempts, remote_attempts_live; /* total count; those not ended */
    /* In a drain: when remote attempts are stopped, and until when their owners may take to accept
     * the results. */
    uint64_t remote_attempts_stop_ms, remote_attempts_wait_ms;
    uint64_t deadline_ms; /* executor_set_deadline(), on the loop's clock; 0: none */
    struct {
        struct sandbox_lease times; /* of the last renewal; zero: none, or leases are not in use */
        uint64_t renewed_ms;
        uint64_t catching_up_ms; /* since when this node is seen catching up; 0: it is not */
        struct scope_defer update;
    } lease;
    /* The latest attempts that were cancelled before their offers arrived, in a ring. */
    struct peer_about withdrawn[64];
    size_t withdrawals;
    uint64_t began_us; /* monotonic: the start of this process */
    uint64_t busy_us;  /* running time of the attempts that have ended since then */
    struct scope_timer sample, ping;
    struct {
        struct scope_timer timer;
        unsigned looks;
        uint64_t idle_bytes; /* memory of idle workers, as last sent to the launcher */
    } memory;
    struct scope_timer delays; /* timer of the next reading for a struct telemetry_delay */
    uint64_t delays_due_us;    /* when that timer is due, on the monotonic clock */
    struct list removals;      /* directories to remove, a few at a time */
    size_t removals_len;
    unsigned removing;
    struct buf answers_gone;         /* names in db/answers that are to be removed */
    struct answers_job *answers_job; /* NULL while a pool thread is removing directories */
    /* names of the directories of runs that had not ended before the restart, for executor_adopt()
     */
    struct buf unfinished;
    struct files_walk *walk; /* scan for orphaned directories; NULL when it is done */
    int walked_dir;    /* the scan is in dirs.runs, then in dirs.answers, then in dirs.spool */
    unsigned checking; /* store lookups in flight for that scan */
};

static inline bool attempt_is_own(const struct attempt *a)
{
    return a->owner[0] == '\0';
}

/* -- uv_executor.c -- */
/* Recomputes the node's capacity and facts, and publishes them. */
void executor_publish_capacity(struct node *n);
/* Returns how much of a monotonic time span lies after the start of this process. */
uint64_t executor_share_us(const struct executor *x, uint64_t from_us, uint64_t to_us);
/* Converts a past wall-clock time to the monotonic clock. */
uint64_t executor_mono_of(int64_t wall_us);

/* -- uv_attempt.c -- */
struct attempt *attempt_find(const struct node *n, struct ulid run);
struct attempt *attempt_match(const struct node *n, struct ulid run, uint32_t attempt);
struct attempt *attempt_new(struct node *n, const struct run *run, struct doc *doc,
                            const char *owner, enum attempt_stage stage);
void attempt_free(struct attempt *a);
void attempt_move(struct attempt *a, enum attempt_stage to);
/* Schedules the callback that reports the attempt's state to this node's queue. */
void attempt_notify_queue(struct attempt *a);
/* Gets the image ready, and then launches the attempt. */
void attempt_prepare(struct attempt *a);
/* Launches the attempt `arg`, whose owner has been told that it is about to start. */
void attempt_announced(void *arg, bool is_confirmed);
/* Reports that the attempt did not start. With RUN_REASON_NONE it is tried again later. */
void attempt_not_started(struct attempt *a, enum run_reason reason, const char *why);
/* Is a failure to start for this reason free of charge, because the next attempt may fare better?
 */
bool attempt_is_uncharged(const struct attempt *a, enum run_reason reason);
/* Like attempt_not_started(), when the launcher has refused the attempt with the error rc. */
void attempt_refused(struct attempt *a, int rc, const char *why);
void attempt_release_reservation(struct attempt *a);
/* Stops the attempt's sandbox or invocation. Its end is then reported in the usual way. */
void attempt_stop(struct attempt *a);

/* -- uv_launcher.c -- */
extern const struct sandbox_client_events executor_launcher_events;
/* Returns what `test` says of the end of that stream, in the attempt's files in dirfd. */
bool attempt_test_stream_end(const struct attempt *a, int dirfd, enum sandbox_stream stream,
                             const struct sandbox_result *r, bool (*test)(struct str end));
/* Finds the attempt that the launcher or a worker reports, or creates it from the queue's record of
 * the run. Returns NULL if this node has no use for it. `adopted` means that it began before a
 * restart, so the run's record may still have a lower attempt number. */
struct attempt *attempt_of(struct node *n, struct ulid id, uint32_t attempt, bool adopted);
/* Makes the attempt's reservation if it has none, without checking for free capacity. Attempts from
 * before a restart need this. */
void attempt_hold_reservation(const struct attempt *a);
/* These report the attempt's start and its end to its owner. Either may free the attempt. */
void attempt_started(struct attempt *a, enum run_start how, int64_t at_us);
void attempt_finish(struct attempt *a, const struct job_result *result);

/* -- uv_sandbox_lease.c -- */

/* Renews this node's lease, and so that of each sandbox that has one, if the node may. */
void executor_renew_lease_if_due(struct node *n);
/* Does the run need a lease while this node has none that is valid? Then it must not start. */
bool executor_lacks_lease(struct node *n, const struct run *run);
/* Returns the lease with which the attempt's sandbox is to start, and records that it has it. */
struct sandbox_lease attempt_take_lease(struct attempt *a);
/* Gives a sandbox this node's lease if `run` needs it, and lifts it otherwise. `run` is NULL for an
 * idle worker. A runner's lease counts from confirmed_ms, the oldest confirmation of the sandbox's
 * attempts. The launcher gets a message only if *told changes. */
void executor_update_sandbox_lease(struct node *n, struct ulid id, uint32_t attempt,
                                   const struct run *run, uint64_t confirmed_ms,
                                   struct executor_sandbox_lease *told);
bool executor_has_sandbox_lease_expired(const struct node *n,
                                        const struct executor_sandbox_lease *told);
/* Call when the attempt's owner has shown that it still wants the attempt. */
void attempt_note_confirmation(struct attempt *a);

/* -- uv_keep.c -- */

/* If the attempt's output is small, hands it to the store, which commits it together with the run's
 * record. Call it before this node's queue writes the ended run's record. */
void attempt_keep_output(struct attempt *a, const struct job_result *result);
/* Discards output that waits in the store for the run's record: this node will not write that
 * record. */
void attempt_drop_output(struct attempt *a);
void executor_on_body_kept(void *arg, struct job_body_key key);
/* Copies a small payload. `bytes` is empty if the payload is a file or there is none. */
void attempt_set_payload(struct attempt *a, struct str bytes);
int attempt_open_payload(const struct attempt *a, struct body *ret);

/* -- uv_remote_attempt.c -- */
/* at startup: loads the remote attempts from their files on disk */
int remote_attempts_load(struct node *n);
/* Continues the remote attempts that never got a sandbox. Called when the launcher has reported all
 * sandboxes from before a restart. */
void remote_attempts_adopted(struct node *n);
void remote_attempts_tick(struct node *n);
void remote_attempts_drop_deleted(struct node *n, const struct run *tombstone);
/* Returns false if the run needs the host's network and this node's settings forbid that. */
bool executor_allows_network(const struct node *n, const struct run *r);
void remote_attempts_member(struct node *n, const struct member_news *news);
void remote_attempt_started(struct attempt *a, int64_t at_us, enum run_start how);
void remote_attempt_not_started(struct attempt *a, enum run_reason reason, const char *why);
void remote_attempt_ended(struct attempt *a, const struct job_result *result);
void remote_attempt_over(struct attempt *a); /* removes it: no report is needed any more */
void remote_attempt_let_go(struct attempt *a);

/* -- uv_data.c -- */
void executor_data_start(struct node *n);
void executor_on_inventory(void *arg, struct json_doc *inventory);
void executor_data_tick(struct node *n); /* once a second */
/* Does a quota limit the job's disks? */
bool executor_has_disk_quota(const struct node *n, const char *job);
/* If earlier runs of the job have shown that it needs a real disk and not a tmpfs (disk_learned),
 * or the run is an install, reserves one for the attempt, if there is space. Call it before
 * capacity_equip(). */
void attempt_choose_disk(struct attempt *a);
/* Reserves the disk and the devices that an attempt from before a restart is using. */
void attempt_adopt_data(struct attempt *a);
/* The two steps of attempt_adopt_data(): read the device list from the sandbox's directory, and
 * reserve the devices and the disk. */
void executor_devices_read(const struct node *n, struct ulid id, uint32_t attempt, struct buf *out);
void attempt_hold_data(struct attempt *a, struct str devices);
/* If a full cache has made the attempt fail, names the cache in the result and removes it, so that
 * the next run gets an empty one. Returns true then, and r->detail points into `detail`. A full
 * cache of the default size also turns a success into a failure. */
bool attempt_remove_full_cache(struct attempt *a, struct sandbox_cache_fill fullest,
                               bool reports_no_space, struct job_result *r,
                               char detail[ERR_TEXT_MAX]);
/* Returns true if nobody has declared the size of the attempt's disk. */
bool attempt_is_disk_unsaid(const struct attempt *a);
/* Adds the attempt's disk to its result. Returns true if it has filled a disk that nobody declared,
 * and *r is then no success. `hits` are the sandbox's. r->detail may point into `detail`
 * afterwards. */
bool attempt_end_disk(const struct attempt *a, uint64_t shared_bytes, uint8_t hits,
                      struct job_result *r, char detail[ERR_TEXT_MAX]);
/* Adds the attempt's disk and devices to its result, and learns from them. r->detail may point into
 * `detail` afterwards. */
void attempt_end_data(struct attempt *a, const struct sandbox_ended *s, uint64_t elapsed_us,
                      struct job_result *r, char detail[ERR_TEXT_MAX]);

/* -- uv_memory.c -- */
/* Returns the memory limit that the kernel enforces for a sandbox of this job. */
uint64_t executor_memory_ceiling(const struct node *n, const char *job, const struct run_limits *l);
/* tells the launcher how much memory runs may use, and how much idle workers hold */
void executor_memory_publish(struct node *n);
void executor_on_memory_left(void *arg, uint64_t bytes); /* the launcher's event `memory_left` */
void executor_memory_follow(struct node *n); /* starts the timer that polls attempts' memory */
/* Polls a sandbox's memory. The exact use is computed only when it may be above reserved_bytes. */
void executor_memory_read(const struct node *n, const struct telemetry_fds *fds,
                          uint64_t reserved_bytes, struct executor_memory *m);
/* Returns the attempt's reserved memory, or its actual use if that is more. */
uint64_t attempt_memory_held(const struct attempt *a);
/* For a job without a "memory" field, stores the attempt's final limit in *r and returns its peak
 * use; r->detail may point into `detail` afterwards. Returns 0 for other jobs. `hits` has the bits
 * of enum sandbox_hit. For any job, marks a kill below the run's own limit in *r. */
uint64_t attempt_end_memory(struct attempt *a, const struct telemetry_reading *last, uint8_t hits,
                            struct str log_end, struct job_result *r, char detail[ERR_TEXT_MAX]);

/* -- uv_progress.c -- */
/* Reads the progress that the job last reported. Returns true if it is newer than the record's. */
bool attempt_progress_read(const struct attempt *a, struct run_progress *ret);
void executor_progress_tick(struct node *n);

/* -- uv_tasks.c -- */

/* Appends the job's secrets to out, as cluster_collect_job_secrets() does, plus an IronWorker
 * task's config and decrypted payload. */
int attempt_secrets(struct attempt *a, struct buf *out, struct err *e);

/* -- uv_sockets.c -- */

/* These pass a started sandbox's loopback ports, and its terminal socket, to the code that serves
 * them. They take ownership of those sockets in *s. `run` is the attempt's run, or for a worker any
 * run of its job; if it is NULL, the sockets are closed. job may be NULL. */
void executor_ports_started(struct node *n, const struct run *run, const struct job *job,
                            struct sandbox_started *s);
void executor_terminal_started(struct node *n, const struct run *run, struct sandbox_started *s);
/* Stops serving the sockets of a sandbox that has ended. Returns the connections to services that
 * it was refused. */
struct run_refused executor_sockets_ended(struct node *n, const struct sandbox_ended *s);

/* -- uv_services.c -- */

/* Relays the connections to one port of a sandbox's loopback. Takes ownership of the listening
 * fd. */
void executor_service_listen(struct node *n, struct ulid sandbox, const char *job, uint16_t port,
                             int fd);
struct run_refused executor_services_end(struct node *n, struct ulid sandbox);
/* Appends "service.NAME" to this node's facts for each of its services. */
void executor_services_facts(struct node *n);

/* -- uv_report.c -- */
/* Asks the owner whether a run that starts only once may start, then calls attempt_announced(). */
void report_before_only_start(struct attempt *a);
void report_started(struct attempt *a);
void report_progress(struct attempt *a);
void report_end(struct attempt *a); /* takes the next step in reporting the result */

/* -- uv_demand.c -- */
void executor_follow_demand(struct node *n); /* at each tick */

/* -- uv_samples.c -- */
void executor_sample_all(void *arg);
/* In uv_delay.c: measures how long an attempt is delayed by other load. Begin after the attempt's
 * meter is initialized. */
void executor_delay_begin(struct attempt *a);
/* Says in the detail of a timeout which crowd caused it, if any (spec_explain_crowding()). */
void attempt_explain_timeout(struct attempt *a, struct job_result *r, char detail[ERR_TEXT_MAX]);
void executor_delay_end(struct attempt *a, const struct telemetry_reading *end,
                        struct telemetry_totals *totals);
/* These start counting an attempt's resource use in the metrics, and add the rest at its end. */
void executor_used_begin(struct attempt *a, bool adopted);
void executor_used_end(const struct attempt *a, const struct telemetry_meter *m,
                       const struct telemetry_reading *end, uint64_t oom_kills);
/* Keeps an ended attempt's samples for GET /v1/runs/{id}/samples. */
void executor_samples_keep(struct attempt *a);
/* Builds the samples document for a remote owner. *ret is unchanged if there are no samples or too
 * many. */
void executor_samples_text(struct attempt *a, struct bytes *ret);

/* -- uv_dns.c -- */
/* Starts answering the DNS queries of a sandbox, or closes its DNS sockets if it belongs to no
 * `known` attempt or worker. Takes ownership of those sockets. job may be NULL. */
void executor_dns_started(struct node *n, bool known, const struct job *job,
                          const struct sandbox_started *s);
void executor_dns_egress_set(void *arg, struct ulid run, uint32_t attempt, int rc,
                             const char *text);

/* -- uv_clean.c -- */
/* These schedule the removal of an attempt's directory: one that the launcher made for a sandbox,
 * and one in db/answers, which holds the output of a run in a worker. */
void executor_remove_sandbox(struct node *n, struct ulid run, uint32_t attempt);
void executor_remove_answer(struct node *n, struct ulid run, uint32_t attempt);
void executor_removals_init(struct node *n);
void executor_removals_tick(struct node *n);
void executor_on_removed(void *arg, struct ulid run, uint32_t attempt, int rc, const char *text);
/* Removes an ended attempt's directory if its run is unknown or its output is already in the
 * store. */
void executor_orphan_check(struct node *n, struct ulid id, uint32_t attempt);
void executor_orphans_tick(struct node *n);
void executor_removals_free(struct node *n);

#endif
