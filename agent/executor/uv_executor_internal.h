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
 *   a peer's ─> NOTING ─> FETCHING ─> ┐               ┌─> (this node's: gone)
 *   this node's ────────────────────> PREPARING ─> LAUNCHING ─> RUNNING ─┤
 *   of an earlier life ─> BACK ─┘        │  ^             │              └─> ENDED ─> OVER
 *                                        └─ WAITING <─────┘ (a peer's: tried again)
 */
enum attempt_stage {
    ATTEMPT_NOTING,    /* its note and payload are being written; then the offer is answered */
    ATTEMPT_BACK,      /* new; or of an earlier life: the launcher says what became of it */
    ATTEMPT_FETCHING,  /* the payload comes from the owner */
    ATTEMPT_PREPARING, /* the image */
    ATTEMPT_WAITING,   /* for the next try: there was no slot after all, or no payload */
    ATTEMPT_LAUNCHING, /* the launcher was asked */
    ATTEMPT_RUNNING,
    ATTEMPT_ENDED, /* until the owner at another node has taken the end */
    ATTEMPT_OVER,  /* freed as soon as no work is under way for it */
};

/* What an owner at another node is still to have of an attempt. */
struct report {
    bool uncharged;
    struct bytes samples;
    struct bytes files[OUTPUT_FILES];
    bool gathered;           /* files has those that are small */
    bool sent[OUTPUT_FILES]; /* that need no transfer of their own (any more) */
    size_t putting;          /* the number of the file that is being sent */
};

struct invocation;

struct attempt {
    struct list link; /* executor.attempts */
    struct node *node;
    struct run run;      /* id: the map's key */
    struct doc *doc;     /* NULL: of an earlier life */
    struct body payload; /* a small one; else it is a file in spool/ */
    bool output_is_row;  /* its worker's answer is staged in the store, and it has no directory */
    uint64_t taken_ms;   /* 0: before a restart */
    enum attempt_stage stage;
    bool stop;      /* its owner wants its end */
    bool decrypted; /* its payload goes to the sandbox with its secrets */
    struct supply_reference *image;
    struct invocation *invocation; /* of a job with a worker, from LAUNCHING on; NULL */
    /* Why it did not start, for a queue that is told later; NONE: it waits again. */
    enum run_reason reason;
    bool slotless; /* the launcher has no slot for it, though there is room */
    char why[ERR_TEXT_MAX];
    struct scope_defer later;
    /* While it runs. */
    uint64_t started_us; /* monotonic: samples are dated from here */
    struct telemetry_fds fds;
    uint8_t cache; /* enum run_cache: the class that it really is in */
    struct telemetry_meter meter;
    struct telemetry_delay delay;
    struct telemetry_series series;
    struct executor_memory memory;
    bool over_quota;          /* executor_kill_grown() has killed it */
    struct run_progress said; /* by executor_set_progress() */

    /* Of another node. */
    char owner[RUN_NODE_CAP]; /* "": the queue of this one */
    bool unwanted;            /* the owner does not want to hear of it */
    bool reported;            /* the owner knows that it runs */
    unsigned tries;
    uint64_t due_ms;   /* the next try at whatever waits; 0: nothing does */
    uint64_t ended_ms; /* when it ended here */
    struct report report;
    bool working;                 /* one of these two jobs is with a pool thread: */
    struct note_job *noting;      /* uv_remote_attempt.c */
    struct gather_job *gathering; /* uv_report.c */
    struct peer_fetch *fetch;
    struct peer_call *call; /* `started` or `end` */
    struct http_call *put;
    struct query *asks; /* who offered it and waits */
};

/* The counters of the data directory's disk; all 0: it was not looked at a second ago. */
struct disk_reading {
    uint64_t bytes, busy_ms;
};

/* What the workers of this node hear of attempts and of the launcher. They are a part of their own
 * (uv_workers_part.c), which stands on this one. */
struct executor_workers_hooks {
    int (*load)(struct node *n);     /* the launcher has said hello: their notes can be read */
    void (*adopted)(struct node *n); /* it has told all that an earlier life left */
    /* What it says of a sandbox. False: that is no worker's. */
    bool (*started)(struct node *n, struct sandbox_started *s);
    bool (*ended)(struct node *n, const struct sandbox_ended *s);
    bool (*failed)(struct node *n, struct ulid id, int rc, const char *text);
    void (*fullness)(struct node *n, struct ulid id, const struct sandbox_fullness *f);
    /* Are the devices that it holds free of workers that are not for it? If not, these end. */
    bool (*clear)(struct attempt *a);
    /* Its image is ready: it waits for a worker instead of a sandbox, and gets an invocation. */
    void (*join)(struct attempt *a);
    void (*stop)(struct invocation *v);
    void (*drop)(struct invocation *v); /* its attempt goes */
    void (*poke)(struct node *n);       /* runs need room, or the node drains */
    /* Reads the memory of workers, for their attempts too. Returns what the idle workers have. */
    uint64_t (*memory)(struct node *n);
    int (*kill)(struct invocation *v); /* its worker, for memory; 0 or -Exxx */
    bool (*any)(const struct node *n);
    bool (*knows)(const struct node *n, struct ulid id); /* it lives, or has ended lately */
};

struct executor {
    struct node *node;
    const struct executor_owner *owner;
    struct capacity *capacity;
    struct facts facts;
    size_t own_facts; /* of these; the stock's stand behind them */
    struct disk_reading disk;
    struct learn *learn;
    struct executor_workers *workers;
    const struct executor_workers_hooks *hooks;
    struct executor_sockets sockets;
    struct list services;     /* uv_services.c: the listeners of each sandbox that has some */
    struct share_pool relays; /* their open connections */
    char service_facts[SERVICE_COUNT_MAX][sizeof NEEDS_SERVICE + NEEDS_NAME_CAP];
    bool said_hello;
    struct sandbox_hello hello;
    struct sandbox_dns *dns; /* NULL once it is closed */
    struct list attempts;
    struct map by_run;
    struct buf strays; /* executor_has_strays(): a struct ulid for each */
    size_t remote_attempts, remote_attempts_live; /* other nodes'; of these, not ended */
    uint64_t remote_attempts_stop_ms,
        remote_attempts_wait_ms; /* a drain: stop them then; wait for reports so long */
    uint64_t began_us;           /* monotonic: the start of this process */
    uint64_t busy_us;            /* of attempts that have ended since */
    struct scope_timer sample, ping;
    struct {
        struct scope_timer timer;
        unsigned looks;
        uint64_t idle_bytes; /* of idle workers, as the launcher was told */
    } memory;
    struct scope_timer delays; /* the next reading that a struct telemetry_delay wants, */
    uint64_t delays_due_us;    /* ... on the monotonic clock */
    struct list removals;      /* directories to remove, a few at a time */
    size_t removals_len;
    unsigned removing;
    struct buf answers_gone;         /* names in db/answers that are to be removed */
    struct answers_job *answers_job; /* NULL while a pool thread removes some */
    struct buf
        unfinished; /* until the launcher is asked: directories of runs that have not ended */
    struct files_walk
        *walk;          /* once in a life over all directories, for those of nobody; then NULL */
    bool walks_answers; /* the launcher's directories are done */
    unsigned checking;  /* of these, at the store */
};

static inline bool attempt_is_own(const struct attempt *a)
{
    return a->owner[0] == '\0';
}

/* -- uv_executor.c -- */
/* What there is for runs has changed. */
void executor_publish_capacity(struct node *n);
/* How much of the time between two moments of the monotonic clock falls into this life. */
uint64_t executor_share_us(const struct executor *x, uint64_t from_us, uint64_t to_us);
/* The monotonic time of a moment just gone, or for a run that is taken up long gone. */
uint64_t executor_mono_of(int64_t wall_us);

/* -- uv_attempt.c -- */
struct attempt *attempt_find(const struct node *n, struct ulid run);
struct attempt *attempt_match(const struct node *n, struct ulid run, uint32_t attempt);
struct attempt *attempt_new(struct node *n, const struct run *run, struct doc *doc,
                            const char *owner, enum attempt_stage stage);
void attempt_free(struct attempt *a);
void attempt_move(struct attempt *a, enum attempt_stage to);
/* The queue of this node hears soon what has become of the attempt. */
void attempt_notify_queue(struct attempt *a);
/* The image, then the launcher. */
void attempt_prepare(struct attempt *a);
/* It will not run, or not now (RUN_REASON_NONE). */
void attempt_not_started(struct attempt *a, enum run_reason reason, const char *why);
void attempt_refused(struct attempt *a, int rc, const char *why); /* by the launcher, with -Exxx */
/* Its room is free again. */
void attempt_release_reservation(struct attempt *a);
/* Stops what runs of it; its end comes as that of any other. */
void attempt_stop(struct attempt *a);

/* -- uv_launcher.c -- */
extern const struct sandbox_client_events executor_launcher_events;
/* The attempt that the launcher or a worker speaks of. NULL: nobody here has to do with it.
 * adopted: of an earlier life, which may have ended before it wrote down that this is the next
 * attempt. */
struct attempt *attempt_of(struct node *n, struct ulid id, uint32_t attempt, bool adopted);
/* Runs that were alive before this process hold room, though nobody asked whether there is any. */
void attempt_hold_reservation(const struct attempt *a);
/* Its owner hears that it runs; how it has ended. The attempt may be gone after either. */
void attempt_started(struct attempt *a, enum run_start how, int64_t at_us);
void attempt_finish(struct attempt *a, const struct job_result *result);

/* -- uv_keep.c -- */

/* It has ended, and the queue of this node is about to write its record. */
void attempt_keep_output(struct attempt *a, const struct job_result *result);
void attempt_drop_output(struct attempt *a); /* no record of it will be written here */
void executor_on_body_kept(void *arg, struct job_body_key key);
void attempt_set_payload(struct attempt *a, struct str bytes); /* empty: it is a file, or none */
int attempt_open_payload(const struct attempt *a, struct body *ret);

/* -- uv_remote_attempt.c -- */
int remote_attempts_load(struct node *n);     /* at the start */
void remote_attempts_adopted(struct node *n); /* the launcher has told all */
void remote_attempts_tick(struct node *n);
void remote_attempts_member(struct node *n, const struct member_news *news);
void remote_attempt_started(struct attempt *a, int64_t at_us, enum run_start how);
void remote_attempt_not_started(struct attempt *a, enum run_reason reason, const char *why);
void remote_attempt_ended(struct attempt *a, const struct job_result *result);
void remote_attempt_over(struct attempt *a); /* nobody needs to hear of it any more */
void remote_attempt_let_go(struct attempt *a);

/* -- uv_data.c -- */
void executor_data_start(struct node *n);
void executor_on_inventory(void *arg, struct json_doc *inventory);
void executor_data_tick(struct node *n); /* once a second */
/* Before it is equipped: an attempt with disk_learned gets a disk, if one is free. */
void attempt_choose_disk(struct attempt *a);
/* An attempt of an earlier life holds the disk and the devices that it has. */
void attempt_adopt_data(struct attempt *a);
/* Its two halves: the devices that a sandbox's directory names, and holding them. */
void executor_devices_read(const struct node *n, struct ulid id, uint32_t attempt, struct buf *out);
void attempt_hold_data(struct attempt *a, struct str devices);
/* What its end says of them, and what that teaches. r->detail may point into `detail` then. */
void attempt_end_data(struct attempt *a, const struct sandbox_ended *s, uint64_t elapsed_us,
                      struct job_result *r, char detail[ERR_TEXT_MAX]);

/* -- uv_memory.c -- */
/* The limit that the kernel enforces for a sandbox of this job. */
uint64_t executor_memory_ceiling(const struct node *n, const char *job, const struct run_limits *l);
void executor_memory_publish(struct node *n); /* the launcher hears what there is for runs */
void executor_memory_follow(struct node *n);  /* there is an attempt: the timer runs */
/* One look at a sandbox. Its use is only worked out while it may be above reserved_bytes. */
void executor_memory_read(const struct node *n, const struct telemetry_fds *fds,
                          uint64_t reserved_bytes, struct executor_memory *m);
/* Its reservation, or its use when that is more. */
uint64_t attempt_memory_held(const struct attempt *a);
/* Of a job without "memory": *r gets the limit that the attempt ended with, and r->detail may point
 * into `detail`. hits: enum sandbox_hit. Returns the most that it used; 0 for other jobs. */
uint64_t attempt_end_memory(struct attempt *a, const struct telemetry_reading *last, uint8_t hits,
                            struct job_result *r, char detail[ERR_TEXT_MAX]);

/* -- uv_progress.c -- */
/* The last that its job has said. True: the attempt's record does not have that yet. */
bool attempt_progress_read(const struct attempt *a, struct run_progress *ret);
void executor_progress_tick(struct node *n);

/* -- uv_tasks.c -- */

/* As cluster_secrets_of(), with a task's config and its decrypted payload. */
int attempt_secrets(struct attempt *a, struct buf *out, struct err *e);

/* -- uv_sockets.c -- */

/* These take the sockets out of *s. run: the attempt's, or one of the worker's job; with NULL the
 * sockets are closed. job may be NULL. */
void executor_ports_started(struct node *n, const struct run *run, const struct job *job,
                            struct sandbox_started *s);
void executor_terminal_started(struct node *n, const struct run *run, struct sandbox_started *s);
/* Returns the connections to services that were refused. */
struct run_refused executor_sockets_ended(struct node *n, const struct sandbox_ended *s);

/* -- uv_services.c -- */

/* Relays the connections to a port of a sandbox's loopback. Takes the listening socket over. */
void executor_service_listen(struct node *n, struct ulid sandbox, const char *job, uint16_t port,
                             int fd);
struct run_refused executor_services_end(struct node *n, struct ulid sandbox);
/* Appends "service.NAME" to this node's facts for each of its services. */
void executor_services_facts(struct node *n);

/* -- uv_report.c -- */
void report_started(struct attempt *a);
void report_progress(struct attempt *a);
void report_end(struct attempt *a); /* the next step of telling the owner the end */

/* -- uv_samples.c -- */
void executor_sample_all(void *arg);
/* uv_delay.c: how long attempts are delayed. It begins once the attempt's meter has. */
void executor_delay_begin(struct attempt *a);
void executor_delay_end(const struct attempt *a, const struct telemetry_reading *end,
                        struct telemetry_totals *totals);
/* For the metrics: what a run uses counts from now on; what it had used when it ended. */
void executor_used_begin(struct attempt *a, bool adopted);
void executor_used_end(const struct attempt *a, const struct telemetry_meter *m,
                       const struct telemetry_reading *end, uint64_t oom_kills);
/* Keeps an ended attempt's samples for GET /v1/runs/{id}/samples. */
void executor_samples_keep(struct attempt *a);
/* The same document for an owner at another node; none when there are none, or too many. */
void executor_samples_text(struct attempt *a, struct bytes *ret);

/* -- uv_dns.c -- */
/* What a known sandbox asks of DNS is answered; takes its sockets over. job may be NULL. */
void executor_dns_started(struct node *n, bool known, const struct job *job,
                          const struct sandbox_started *s);
void executor_dns_egress_set(void *arg, struct ulid run, uint32_t attempt, int rc,
                             const char *text);

/* -- uv_clean.c -- */
/* The two halves of executor_remove(): the launcher's directory, and the one in db/answers. */
void executor_remove_sandbox(struct node *n, struct ulid run, uint32_t attempt);
void executor_remove_answer(struct node *n, struct ulid run, uint32_t attempt);
void executor_removals_init(struct node *n);
void executor_removals_tick(struct node *n);
void executor_on_removed(void *arg, struct ulid run, uint32_t attempt, int rc, const char *text);
/* An ended attempt has a directory: does anybody know its run? If not, the directory goes. */
void executor_orphan_check(struct node *n, struct ulid id, uint32_t attempt);
void executor_orphans_tick(struct node *n);
void executor_removals_free(struct node *n);

#endif
