/*
 * launcher - the launcher process's own structures. It is one epoll loop over the agent's socket,
 * the slots' sockets, pidfds and timers, and it never blocks: spawners do the mounting, and helper
 * processes unpack layers and remove directory trees.
 */
#ifndef AGENT_SANDBOX_LAUNCHER_SYS_LAUNCHER_H
#define AGENT_SANDBOX_LAUNCHER_SYS_LAUNCHER_H

#include <dirent.h>

#include "agent/sandbox/sys_sandbox.h"
#include "common/list.h"

enum {
    RESOLV_MAX = 8192,
    QUEUE_MAX = 4096,
    HELPERS_MAX = 4,
    JOBS_MAX = 1024,
    SPARES_MAX = 16,
    REMOVALS_MAX = 64
};

/* Deferrable work ("chores") waits until no run has been requested for this long, unless nothing
 * else is left to do. */
enum { QUIET_US = 1000 };

/* The source of an epoll event. */
enum watch_kind {
    WATCH_NONE,
    WATCH_SIGNALS,
    WATCH_AGENT_SOCK,
    WATCH_AGENT_PID,
    WATCH_SLOT_SOCK,
    WATCH_SLOT_SPAWNER,
    WATCH_SLOT_INIT,
    WATCH_SLOT_BOX,
    WATCH_SLOT_OOM,
    WATCH_COMMON_OOM,
    WATCH_HELPER,
    WATCH_NAT,
    WATCH_SCAN,
};
struct watch {
    enum watch_kind kind;
    int fd; /* owned by the watch; -1: not watched */
    void *owner;
};

/* ---- cgroups (sys_cgroup.c) ---- */

enum cgroup_kind {
    CG_MEMORY,
    CG_CPU,
    CG_CPUACCT,
    CG_PIDS,
    CG_BLKIO,
    CG_FREEZER,
    CG_CPUSET, /* we set no limit in it, but programs look for it */
    CG_V2,
    CG_COUNT
};

struct cgroups {
    int version;           /* cgroup version 2 or 1; 0: no cgroups */
    int parent[CG_COUNT];  /* directories that hold the slots' cgroups, or -1 */
    bool can[CG_COUNT];    /* which controllers are usable for limits or accounting */
    uint64_t memory_limit; /* lowest limit of our cgroup and its ancestors; UINT64_MAX: none */
    uint64_t cpus_milli;   /* likewise for CPU time, in thousandths of a CPU */
    char group[32];        /* name of the parent directories */
};
struct cgroup_dirs {
    int fd[CG_COUNT]; /* one slot's cgroup directories, or -1 */
};

int sandbox_cgroup_find(struct cgroups *c, const struct settings *s, uint32_t tag, struct err *e);
/* The CPU capacity for all jobs, in thousandths of a CPU: the CPUs that the launcher may run on,
 * capped by the CPU limit of its cgroups. */
uint64_t sandbox_cgroup_cpus(const struct cgroups *c);
/* Creates or opens the slot's cgroups. With cgroup v2 it always creates a new, empty leaf. */
int sandbox_cgroup_open(const struct cgroups *c, uint32_t slot, struct cgroup_dirs *ret,
                        struct err *e);
/* Opens those of the slot's cgroups that exist, and creates none. */
void sandbox_cgroup_open_existing(const struct cgroups *c, uint32_t slot, struct cgroup_dirs *ret);
void sandbox_cgroup_close(struct cgroup_dirs *d);
/* Moves the calling process into the slot's cgroups under cgroup v1. Each spawner does this once.
 */
int sandbox_cgroup_join(const struct cgroup_dirs *d, struct err *e);
/* Has the slot's spawner replaced the slot's memory cgroup (sandbox_cgroup_renew()) since d was
 * opened? */
bool sandbox_cgroup_renewed(const struct cgroups *c, uint32_t slot, const struct cgroup_dirs *d);
int sandbox_cgroup_limit(const struct cgroups *c, const struct cgroup_dirs *d,
                         const struct sandbox_limits *l, struct err *e);
/* Returns a cgroup's own memory limit, without those of its ancestors; UINT64_MAX: none. */
uint64_t sandbox_cgroup_read_memory_limit(int dir);
/* Sets the memory limit of all slots together. */
void sandbox_cgroup_limit_all(const struct cgroups *c, uint64_t memory_bytes);
enum { CGROUP_WEIGHT = 100 }; /* the default CPU weight */
/* Sets the CPU weight, 1 to 10000. Failure is ignored: all runs then have the same weight. */
void sandbox_cgroup_weight(const struct cgroups *c, const struct cgroup_dirs *d, uint64_t weight);
/* cgroup v2: removes the slot's leaf cgroup. -EBUSY: it still has processes. */
int sandbox_cgroup_remove(const struct cgroups *c, uint32_t slot);
/* Kills every process in the slot's cgroups except `spare`. Returns how many it found. */
unsigned sandbox_cgroup_kill(const struct cgroups *c, const struct cgroup_dirs *d, pid_t spare);
/* Removes all empty slot cgroups. Called at start-up and at shutdown. */
void sandbox_cgroup_sweep(const struct cgroups *c, uint32_t slots);
/* Removes the parent cgroups if no slot cgroup is left in them. Called at shutdown. */
void sandbox_cgroup_end(const struct cgroups *c);
/* Returns -EPERM if we run in a container without usable cgroups. Limits could not be enforced, and
 * in a container that is a configuration mistake. */
int sandbox_cgroup_require(const struct cgroups *c, const struct settings *s, struct err *e);
void sandbox_cgroup_telemetry(const struct cgroup_dirs *d, struct telemetry_dirs *ret);
/* cgroup v1: returns an eventfd that fires when the memory limit is hit, or -1. */
int sandbox_cgroup_oom_event(const struct cgroup_dirs *d);

/* Stores up to `max` pids from the slot's cgroups in ret, except `spare`, and returns how many.
 * Returns 0 if there are no cgroups. */
size_t sandbox_cgroup_list(const struct cgroups *c, const struct cgroup_dirs *d, pid_t spare,
                           pid_t *ret, size_t max);

/* ---- slots (sys_slot.c) ---- */

/*
 * EMPTY -> MAKING -> FREE -> SETUP -> RUNNING -> ENDED -> DIRTY -> CLEANING -> FREE
 *   ^                 | |__________(spawner died)___________________|
 *   |____ ENDING <____| |-> PREPARING -> READY -> SETUP      (a sandbox built ahead)
 *       (idle for long)         |__________|-> DROPPING -> FREE
 * EMPTY -> ADOPTED -> EMPTY   (a sandbox of an earlier launcher)
 *
 * A slot waits for its spawner in MAKING, CLEANING and ENDING; for the set-up process in PREPARING
 * and SETUP; for a run in READY; and for init's death in RUNNING, ENDED, DROPPING and ADOPTED.
 * A run may also claim a PREPARING slot. SETUP then waits for the build and for the start.
 */
enum slot_state {
    SLOT_EMPTY,
    SLOT_MAKING,
    SLOT_FREE,
    SLOT_PREPARING,
    SLOT_READY,
    SLOT_DROPPING,
    SLOT_SETUP,
    SLOT_RUNNING,
    SLOT_ENDED, /* the run's end was reported; init is exiting, or waits for permission to */
    SLOT_DIRTY, /* init is gone; the slot is cleaned when there is time */
    SLOT_CLEANING,
    SLOT_ENDING,
    SLOT_ADOPTED
};

/* The start kind in a STARTED message. Same values as the agent's enum sandbox_start_kind. */
enum slot_kind { SLOT_KIND_COLD, SLOT_KIND_CACHED, SLOT_KIND_WARM };

struct launcher;
struct nat;
struct slot_nat;
struct resctrl;

/* A spare run directory: created ahead of time, and renamed when a run takes it (sys_rundir.c). */
struct spare {
    unsigned long number;
    int dir;
    int fds[SPAWN_FDS_MAX];
};

/* A "kind" of sandbox: the part of a spec that runs must have in common to use the same prepared
 * (built ahead) sandbox. See sys_pool.c. */
struct box_key {
    struct sandbox_spec spec; /* points into blob; has a dummy command and no environment */
    struct buf blob;
    int fd; /* memory file with blob, for spawners; -1: unused entry */
    /* limits of this kind's last run; the next usually has the same */
    struct sandbox_limits limits;
    struct pool_use use;
    uint64_t bad_until_ms; /* after a failed build, none is built ahead until this time */
};
enum { BOX_KEYS_MAX = 32 };

struct slot {
    struct launcher *l;
    enum slot_state state;
    struct slot_box box;
    struct watch sock, spawner, init, oom;
    pid_t spawner_pid;
    uint64_t free_since_ms; /* when the slot became FREE (monotonic clock) */
    struct cgroup_dirs dirs;
    struct telemetry_fds fds;
    struct telemetry_perf perf; /* perf counters of the spawner, inherited by its sandboxes */
    /* cgroup v1: the limits that the slot's cgroups currently have */
    struct sandbox_limits applied;
    bool limited;
    bool based;       /* the baseline reading file.base was taken since the last run */
    bool left_little; /* its last run ended with at most SLOT_LITTLE_BYTES of memory in use */
    /* The sandbox. Valid in PREPARING, READY, DROPPING, and from SETUP to ENDED. */
    struct watch job;  /* the sandbox's own socket */
    struct spare home; /* PREPARING, READY, DROPPING: the future run's directory */
    /* which runs the sandbox fits; NULL: it has no kind, or that was forgotten */
    struct box_key *key;
    int uts; /* READY: the sandbox's UTS namespace, or -1 */
    /* start.lease follows the renewals. It is zero if this agent process has given no lease. */
    struct start_request start;
    /* The run's spec, payload and secrets, held for the start request until the report CLONED or
     * PREPARED arrives; else -1. */
    int pend_spec, pend_payload, pend_secrets;
    int secrets;               /* READY: the secrets directory, or -1 */
    uint32_t job_uid, job_gid; /* READY: the job's ids inside the sandbox */
    char pend_hostname[64];
    bool cloned;          /* init exists */
    bool outfitted;       /* the spawner holds a run's disk and caches, until CLEANED */
    uint64_t disk_bytes;  /* size of that disk */
    struct slot_nat *nat; /* sys_nat.c; NULL: no interface yet */
    /* The run. Valid in SETUP, RUNNING and ADOPTED. */
    struct ulid run;
    uint32_t attempt;
    struct sandbox_state file; /* contents of the state file in the run's directory */
    int run_dir;
    int mounts;                   /* the sandbox's mount namespace, or -1 */
    int door, log;                /* the worker's or terminal's socket, and the log pipe; or -1 */
    int ports[SANDBOX_PORTS_MAX]; /* listening sockets on the sandbox's loopback */
    size_t ports_len;
    unsigned resolv_seen; /* launcher.resolv_changes when the spawner was started */
    bool stop_asked;
    bool is_lease_unsent; /* init has yet to be told of start.lease */
    bool out_of_room;     /* sandbox_memory_kill() has killed the run to free memory */
    uint64_t grace_ms;    /* the run's grace period; 0: unknown, as for an adopted run */
    /* an order (a signal) that did not fit into init's signal queue; 0: none */
    enum init_order pending;
    uint64_t pending_until_ms; /* when to kill init (monotonic clock); 0: already killed */
    /* If set, the start request is held back until the sandbox reports PREPARED. That is needed if
     * it is built ahead or gets secrets, or if init and the job's process must both exist first, to
     * be put into resctrl groups or isolated on their cores. */
    bool tells_prepared;
    bool rdt_live; /* the slot has a run or worker; set by sandbox_resctrl_enter() and _adopt() */
    /* The value of resctrl.life, which counts mounts of resctrl, when the run got file.rdt_group.
     */
    uint32_t rdt_life;
};

/* A RUN request from the agent, decoded and checked. */
struct run_order {
    const struct sandbox_spec *spec;
    int spec_fd;
    int payload;  /* -1: none */
    int *secrets; /* *secrets is the memory file or -1; a callee that keeps it sets it to -1 */
    uint64_t payload_bytes;
    uint64_t arrival_us;
    struct sandbox_lease lease;
};

int sandbox_slot_make(struct slot *s, struct err *e);
/* Is the run's payload mounted as a layer instead of being copied in? False if o is NULL. */
bool sandbox_slot_layered(const struct run_order *o);
/* Builds a sandbox in a free slot, for the run in `order`, or ahead of time if order is NULL. `key`
 * is the sandbox's kind from sandbox_pool_key(). It is NULL for a run that cannot use a prepared
 * sandbox, such as a worker or one with a disk, mounts or devices. */
int sandbox_slot_build(struct slot *s, struct box_key *key, const struct run_order *order,
                       struct err *e);
/* Starts a run in a slot that is FREE or that sandbox_pool_choose() returned. */
int sandbox_slot_start(struct slot *s, const struct run_order *order, struct err *e);
/* Will a slot become free without any further run having to end? */
bool sandbox_slot_soon_free(const struct launcher *l);
/* Does one piece of deferred work: lets the init of an ENDED slot exit, or cleans a DIRTY slot.
 * Returns false if there was nothing to do. */
bool sandbox_slot_chore(struct launcher *l);
/* Reads the cgroup counters of one free slot, as the baseline for its next run's usage. Returns
 * false if no slot needs that. */
bool sandbox_slot_chore_base(struct launcher *l);
bool sandbox_slot_is_going(const struct launcher *l); /* is any slot in the state ENDED? */
/* Makes the init of an ENDED slot exit. */
void sandbox_slot_let_go(struct slot *s);
void sandbox_slot_clean(struct slot *s); /* DIRTY -> CLEANING */
/* Moves a DIRTY slot straight to FREE for a waiting run, if the last run left little memory in use;
 * otherwise returns false. The last run's mounts stay until sandbox_slot_drop_mounts(), so that
 * they are torn down while the new sandbox is built. */
bool sandbox_slot_skip_cleaning(struct slot *s);
void sandbox_slot_drop_mounts(struct slot *s);
/* Ends the spawners of slots that have been unused for a minute. */
void sandbox_slot_trim(struct launcher *l);
/* Discards the sandbox of a PREPARING or READY slot. */
void sandbox_slot_drop(struct slot *s);
void sandbox_slot_on_sock(struct slot *s);
void sandbox_slot_on_spawner(struct slot *s);
void sandbox_slot_on_init(struct slot *s);
void sandbox_slot_on_box(struct slot *s);
void sandbox_slot_watch_oom(struct slot *s); /* cgroup v1: watches the memory cgroup's OOM event */
void sandbox_slot_on_oom(struct slot *s);
struct slot *sandbox_slot_find(struct launcher *l, struct ulid run, uint32_t attempt);
void sandbox_slot_report_started(struct slot *s, bool adopted);
bool sandbox_slot_uses_layer(const struct slot *s, const struct digest *id);
void sandbox_slot_forget_layer(struct slot *s, const struct digest *id);

/* ---- orders (stop, out of memory, lease) to a slot's init, as signals (sys_slot_order.c) ---- */

/* Sends an order to init. If the order cannot be delivered in time, init is killed instead. -ESRCH:
 * the slot has no init. */
int sandbox_slot_order(struct slot *s, enum init_order order);
/* Retries orders that did not fit into an init's signal queue. Returns how long the loop may sleep,
 * at most `ms` (-1: no limit). */
int sandbox_slot_orders(struct launcher *l, int ms);
/* Writes the exit record for an init that was killed because a stop order could not be delivered;
 * otherwise does nothing. Call it when init is gone. */
void sandbox_slot_order_record(struct slot *s);
void sandbox_slot_order_over(struct slot *s);
/* Gives the slot's run a lease, or lifts it. */
void sandbox_slot_set_lease(struct slot *s, struct sandbox_lease lease);
void sandbox_slot_renew_leases(struct launcher *l, struct sandbox_lease lease);
/* Sends each lease again that its init did not get because its signal queue was full. */
void sandbox_slot_resend_leases(struct launcher *l);
/* Leaves the running sandboxes' leases as they are, until the next agent process sets them. */
void sandbox_slot_forget_leases(struct launcher *l);

/* ---- a worker's socket and a run's ports (sys_door.c) ---- */

#define SANDBOX_DOOR_FILE "door"                /* empty file that marks a worker's directory */
void sandbox_door_adopt(struct slot *s);        /* fetches a worker's socket and log from init */
void sandbox_door_adopt_of_run(struct slot *s); /* fetches a debug run's socket, if any */
void sandbox_ports_adopt(struct slot *s);
void sandbox_door_shut(struct slot *s);

/* ---- a slot's cgroups (sys_slot_groups.c) ---- */

/* Applies `limits` to the slot's cgroups. With cgroup v2 it first creates a leaf if there is none.
 */
int sandbox_groups_limit(struct slot *s, const struct sandbox_limits *limits, struct err *e);
/* Takes the baseline reading from which the next run's usage is counted. */
void sandbox_groups_base(struct slot *s);
void sandbox_groups_done(struct slot *s);
/* Returns the enum sandbox_hit bits for limits that the cgroups have hit since `base` was taken. */
uint8_t sandbox_groups_hits(const struct sandbox_state *base, const struct cgroup_dirs *d);
/* Reads the slot's current counters. Leaves *ret unchanged if none can be read. */
void sandbox_groups_read(struct slot *s, struct telemetry_reading *ret);
/* Opens perf counters that cover every process that the slot's spawner starts. */
void sandbox_groups_count(struct slot *s);
/* Open and close the cgroups' counter files around each use. If the launcher has enough
 * descriptors, the files stay open and these do nothing. */
void sandbox_groups_open(struct slot *s);
void sandbox_groups_rest(struct slot *s);
/* Reopens the slot's cgroups if the spawner has replaced the memory cgroup, which it does under
 * cgroup v1 to shed the last run's page cache. Call it when the slot has become free. */
void sandbox_groups_follow(struct slot *s);

/* ---- the memory of all runs together (sys_memory.c) ---- */

struct launcher_memory {
    uint64_t total_bytes; /* the machine's memory, or our own cgroup's limit */
    uint64_t size_bytes;  /* node.memory; 0: not yet set by the agent */
    uint64_t idle_bytes;  /* what idle workers hold */
    uint64_t first_bytes; /* what a run reserves when nothing is known of its job */
    bool yields;          /* the sandboxes get at most left_bytes */
    uint64_t left_bytes;  /* what other programs leave of total_bytes, as the agent was told */
    uint64_t kernel_limit_bytes; /* of the slots' parent cgroup, as last written */
    uint64_t fill_bytes_per_ms;
    /* next check (monotonic clock); 0: no live run may grow beyond its reservation */
    uint64_t due_ms;
    /* cgroup v1: fires when the limit of an ancestor of the slots' cgroups is hit */
    struct watch oom;
    /* After `oom` has fired, look until this time for the run that the kernel killed; 0: not
     * looking. */
    uint64_t oom_until_ms;
};
void sandbox_memory_start(struct launcher *l);
/* Sets the memory that all sandboxes together may use, to room_bytes plus idle_bytes (what idle
 * workers hold). See sandbox_client_memory(). */
void sandbox_memory_set(struct launcher *l, uint64_t room_bytes, uint64_t idle_bytes, bool yields,
                        uint64_t first_bytes);
/* Measures the memory that other programs leave for the sandboxes. Returns the new left_bytes. */
uint64_t sandbox_memory_measure_left(struct launcher *l);
/* Measures the memory that the machine's other programs use, and reports a change to the agent.
 * Does nothing unless sandbox_memory_set() was called with `yields`. */
void sandbox_memory_follow_others(struct launcher *l);
/* Records the memory reservation of a run that is starting in the slot. */
void sandbox_memory_begin(struct slot *s, const struct sandbox_limits *limits);
/* Kills the slot's run as out of memory. The slot must have an init. */
void sandbox_memory_kill(struct slot *s);
/* cgroup v1: was the memory limit of an ancestor of the slots' cgroups just hit? If so, a slot's
 * own OOM event does not mean that its run exceeded its limit. sys_memory.c then finds and ends the
 * run in which the kernel killed a process. */
bool sandbox_memory_common_oom(struct launcher *l);
/* Checks memory use if a check is due. Returns how long the loop may sleep, at most `ms` (-1: no
 * limit). */
int sandbox_memory_due(struct launcher *l, int ms);

/* ---- secrets of runs (sys_secrets.c) ---- */

/* Checks that a run's secrets file has a sealed size and a valid header, and lists its entries in
 * v. Returns 0 or -EINVAL. */
int sandbox_secrets_check(int fd, struct sandbox_secret_at v[SANDBOX_SECRETS_MAX], size_t *ret_n,
                          struct err *e);
/* The owners of the secret files, as host ids. */
struct sandbox_secrets_owner {
    uint32_t uid;
    uint32_t gid;
    uint32_t nobody; /* owns the files that every user of the job may read; 0: there are none */
};
/* Copies the secrets from the memory file fd into dir, an empty tmpfs, then makes dir read-only. */
int sandbox_secrets_put(int dir, int fd, const struct sandbox_secrets_owner *owner, struct err *e);
/* Overwrites the memory file, unless it is larger than SANDBOX_SECRETS_FILE_MAX, and closes it.
 * Accepts -1, and always returns -1. */
int sandbox_secrets_drop(int fd);

/* ---- cache and memory bandwidth (sys_resctrl.c) ----
 *
 * A run that gets no monitoring group still runs, unmeasured. A run that cannot get its class uses
 * the default class. Each kind of problem is logged once. */

/* Looks for resctrl at telemetry.resctrl_path. Returns false if runs cannot be measured. */
bool sandbox_resctrl_start(struct launcher *l);
/* Reuses or removes the resctrl groups that an earlier launcher left and that no live run uses.
 * Call it after sandbox_adopt_at_start(). */
void sandbox_resctrl_sweep(struct launcher *l);
/* Are runs put into resctrl groups? While resctrl is missing, this checks for it now and then. */
bool sandbox_resctrl_on(struct launcher *l);
/* Moves a sandbox's waiting processes into its class of service (file.cache, reset to the default
 * class on failure) and into a monitoring group, and stores that group's counters in file.base.
 * Like sandbox_resctrl_sweep() and sandbox_resctrl_over(), it also applies or lifts the limits of
 * the class for runs with high memory bandwidth ("polluters"). */
void sandbox_resctrl_enter(struct slot *s);
/* Marks an adopted run's monitoring group (file.rdt_group) as in use, and opens its counters. */
void sandbox_resctrl_adopt(struct slot *s);
/* Opens the resctrl counter files of an ended run, if its monitoring group still exists. */
void sandbox_resctrl_open(struct launcher *l, const struct sandbox_state *state,
                          struct telemetry_fds *fds);
/* Releases the run's monitoring group. Call it after the run's totals were read. */
void sandbox_resctrl_over(struct slot *s);
/* Returns the number of free monitoring groups plus 1, or 0 if runs are not measured. */
uint32_t sandbox_resctrl_free(struct launcher *l);
void sandbox_resctrl_end(struct launcher *l); /* removes groups that no live run is in */

/* ---- sandboxes built ahead (sys_pool.c) ---- */

/* Finds or registers the spec's kind of sandbox: the entry that it shares with all specs that the
 * same prepared sandbox fits. */
struct box_key *sandbox_pool_key(struct launcher *l, const struct sandbox_spec *spec);
/* Chooses the best slot for a run, or returns NULL if none is available now. `key` is the run's
 * kind from sandbox_pool_key(), or NULL if the run cannot use a prepared sandbox. */
struct slot *sandbox_pool_choose(struct launcher *l, const struct sandbox_spec *spec,
                                 const struct box_key *key);
/* Builds one sandbox ahead in a free slot, of the kind that lacks the most prepared sandboxes. With
 * `busy`, only if that kind has none at all. Returns false if none is needed or no slot is free. */
bool sandbox_pool_refill(struct launcher *l, bool busy);
/* Discards prepared sandboxes that are no longer needed, or all of them if memory is short. */
void sandbox_pool_trim(struct launcher *l);
/* Forgets the kinds of sandbox that use this image layer, and discards their prepared sandboxes. */
void sandbox_pool_forget_layer(struct launcher *l, const struct digest *id);
void sandbox_pool_release(struct launcher *l);

/* ---- runs on disk (sys_rundir.c) ---- */

/* The name prefix of spare directories, which wait in runs/ until a run takes one. The launcher's
 * pid follows it. */
#define SANDBOX_SPARE ".spare-"
/* Creates one spare run directory, for a later run. Returns false if there are enough already, or
 * on failure. */
bool sandbox_rundir_refill(struct launcher *l);
int sandbox_rundir_spare_take(struct launcher *l, struct spare *ret, struct err *e);
void sandbox_rundir_spare_close(struct spare *s);
void sandbox_rundir_spare_drop(struct launcher *l, struct spare *s); /* closes and removes it */
/* Empties the files of an ended run's directory (open as `dir`) and keeps it as a spare, because
 * creating files is the largest cost of a short run. If a file is still open elsewhere, the
 * directory is removed instead. Returns false if nothing was done: there are enough spares, or the
 * directory has extra files. */
bool sandbox_rundir_recycle(struct launcher *l, const char *name, int dir);
/* Renames the slot's spare directory to the run's name. -EEXIST: the run already has a
 * directory. */
int sandbox_rundir_name(const struct slot *s, struct ulid run, uint32_t attempt, struct err *e);
void sandbox_rundir_drop_spares(struct launcher *l);
/* Opens and checks a run's payload: the memory file `given`, or spool/<run> if that is -1. Returns
 * a new descriptor or -Exxx. */
int sandbox_rundir_payload_open(struct launcher *l, struct ulid run, int given, uint64_t *ret_bytes,
                                struct err *e);
/* Makes the payload the only file of a topmost layer, <dir>/in. The job then reads it as
 * /run/agent/payload, without a bind mount that would reveal a host path. `named` is a second path
 * for the payload, or NULL. */
int sandbox_rundir_payload_link(int dir, int payload, const char *named, struct err *e);
/* Creates the files that only some runs have: `files` for the results (its descriptor goes to
 * home->fds), `devices` with the device names for a restarted agent, and a worker's marker
 * `door`. */
int sandbox_rundir_add_data(struct spare *home, const struct sandbox_spec *spec, struct err *e);
void sandbox_rundir_undo(struct launcher *l, struct ulid run, uint32_t attempt);
int sandbox_rundir_state_write(int dir, const struct sandbox_state *s);
int sandbox_rundir_state_read(int dir, struct sandbox_state *ret);
/* Returns where a worker's caches are mounted, as sandbox_hits_from_outside() takes that. */
enum { RUNDIR_CACHES_MAX = NEEDS_MOUNTS_MAX * NEEDS_PATH_CAP };
struct str sandbox_rundir_read_caches(int dir, char dst[RUNDIR_CACHES_MAX]);
int sandbox_rundir_record_read(int dir, struct sandbox_result *ret);
int sandbox_rundir_record_write(int dir, const struct sandbox_result *r);
int sandbox_rundir_usage_write(int dir, const struct sandbox_usage *u);
int sandbox_rundir_usage_read(int dir, struct sandbox_usage *ret);

/* ---- adopting the runs of an earlier launcher (sys_adopt.c) ---- */

/* At start-up, turns live sandboxes into ADOPTED slots and kills what is left in other slots'
 * cgroups. */
void sandbox_adopt_at_start(struct launcher *l);
/* These start and abort the response to the agent's ADOPT request, which asks for the state of runs
 * from before the agent's start. `names` is the request's file of run directory names, and its
 * ownership passes to the callee. */
void sandbox_adopt_begin(struct launcher *l, int names);
void sandbox_adopt_stop(struct launcher *l);
/* Continues the response to ADOPT for as long as the agent's socket accepts messages. */
void sandbox_adopt_continue(struct launcher *l);
/* Completes *r, the exit record that the slot's init reported, and sends ENDED to the agent. */
void sandbox_adopt_end_reported(struct launcher *l, const struct slot *s, struct sandbox_result *r,
                                const struct sandbox_usage *usage);
/* Reads and completes the exit record of a run whose init is gone, and sends ENDED to the agent. */
void sandbox_adopt_end(struct launcher *l, int run_dir, struct ulid run, uint32_t attempt,
                       const struct sandbox_usage *usage, bool adopted);

/* ---- helper processes, which do the slow work (sys_helper.c) ---- */

enum helper_kind { HELPER_UNPACK, HELPER_REMOVE_RUN, HELPER_REMOVE_LAYER, HELPER_SYNC_LAYERS };
struct helper {
    struct list link;
    struct launcher *l;
    enum helper_kind kind;
    struct digest layer;
    struct ulid run;
    uint32_t attempt;
    int blob;         /* HELPER_UNPACK: the compressed layer */
    bool is_verified; /* HELPER_UNPACK: the agent process has found that the blob has this digest */
    struct watch watch; /* the helper's pidfd; fd is -1 while it is queued */
    pid_t pid;
    int report; /* read end of the pipe for its struct helper_answer */
};
/* A run whose directory is to be removed when the launcher has time. */
struct removal {
    struct ulid run;
    uint32_t attempt;
};
struct helper_answer {
    int32_t rc;
    char text[SANDBOX_TEXT_MAX];
    uint64_t bytes, entries;
    bool made; /* HELPER_UNPACK: the layer did not exist before */
};
void sandbox_helper_remove_run(struct launcher *l, struct ulid run, uint32_t attempt);
/* Unpacks a layer from `blob`, and takes ownership of blob. */
void sandbox_helper_unpack(struct launcher *l, const struct digest *layer, int blob,
                           bool is_verified);
/* Removes a layer, or syncs the new layers. */
void sandbox_helper_layer(struct launcher *l, enum helper_kind kind, const struct digest *layer);
/* Removes one of the run directories that are queued for removal. False: the queue is empty. */
bool sandbox_helper_chore(struct launcher *l);
/* Removes every layer whose digest is not in list_fd's text. */
void sandbox_helper_keep_layers(struct launcher *l, int list_fd);
void sandbox_helper_on_exit(struct helper *w);
void sandbox_helpers_sweep(struct launcher *l); /* removes leftovers; no helper may be running */
/* Kills the helpers that unpack layers, and removes what they wrote. Blocks: only for shutdown. */
void sandbox_helpers_end_unpacking(struct launcher *l);
/* The name prefix, in layers/, of layers that are still being unpacked. */
#define SANDBOX_UNPACKING "tmp-"
/* Writes the name of a layer's index file to dst. That file describes the layer's contents to the
 * agent, and lies beside the layer in layers/. */
enum { SANDBOX_INDEX_NAME_CAP = DIGEST_TEXT_CAP + 8 };
void sandbox_index_name(const struct digest *layer, char dst[SANDBOX_INDEX_NAME_CAP]);
/* sys_unpack.c: unpacks and verifies one layer. Runs in a helper process. */
void sandbox_unpack_layer(struct launcher *l, const struct digest *diff_id, int blob,
                          bool is_verified, struct helper_answer *ret);
/* sys_layer_sync.c: runs may use a new layer before it is synced to disk. Until then, the layer's
 * directory is marked with an extended attribute. */
enum layer_sync { LAYER_SYNCED, LAYER_UNSYNCED, LAYER_SYNC_FAILED };
/* Durably marks the layer directory `root` as not yet synced. -ENOTSUP: the file system has no
 * extended attributes. */
int sandbox_layer_mark_unsynced(int root);
/* Finds the next layer in the listing of layers/ that is marked as not synced, and returns its
 * state. Returns LAYER_SYNCED if there is none. */
enum layer_sync sandbox_layer_next_marked(DIR *layers, struct digest *ret);
int sandbox_layers_sync(int layers, struct err *e); /* runs in a helper process */
bool sandbox_layer_of_name(struct str name, struct digest *ret);

/* ---- the inventory scan of disks, volumes, caches and devices (sys_scan.c) ---- */

#define SANDBOX_DISKS "disks" /* folder in data_dir for runs' unnamed disk files and for caches */

struct scan {
    struct settings *settings; /* the settings as of the last SIGHUP */
    struct watch watch;        /* the scan process's pidfd; fd is -1 if no scan is running */
    pid_t pid;
    int making;    /* the memory file that the running scan writes */
    int inventory; /* the last complete inventory, or -1 */
    uint64_t began_ms, due_ms;
    uint64_t stamp; /* fingerprint of the device configuration files when the scan began */
};
/* _start() begins the first scan, and _await() waits a short time for it to finish. */
void sandbox_scan_start(struct launcher *l);
void sandbox_scan_await(struct launcher *l);
void sandbox_scan_on_exit(struct launcher *l);
void sandbox_scan_report(struct launcher *l); /* sends the inventory to the agent process */
void sandbox_scan_ask(struct launcher *l);    /* schedules another scan soon */
/* Schedules a scan if the files that describe devices have changed. */
void sandbox_scan_tick(struct launcher *l);
/* Rereads the settings and schedules a scan. Call it on SIGHUP. */
void sandbox_scan_reload(struct launcher *l);
/* Starts a scan if one is due. Returns how long the loop may sleep, at most `ms` (-1: no limit). */
int sandbox_scan_due(struct launcher *l, int ms);

/* ---- the agent process (sys_agent.c) ---- */

int sandbox_agent_user_find(struct launcher *l, const char *user, struct err *e);
/* Only starts the agent process; nothing is sent or read before sandbox_agent_start(). */
int sandbox_agent_fork(struct launcher *l, struct err *e);
int sandbox_agent_start(struct launcher *l, struct err *e);
void sandbox_agent_on_exit(struct launcher *l);
void sandbox_agent_on_sock(struct launcher *l, uint32_t events);
/* Sends a message, or queues it behind waiting messages. The caller keeps ownership of fds; they
 * are duplicated for a queued message. */
void sandbox_agent_send(struct launcher *l, const struct sandbox_msg *m, const int *fds,
                        size_t fds_len);
bool sandbox_agent_send_room(const struct launcher *l);
/* Starts runs that are waiting for a slot. Call it when a slot has become free. */
void sandbox_agent_slot_free(struct launcher *l);

/* ---- the launcher itself ---- */

struct queued_msg {
    struct list link;
    uint8_t bytes[SANDBOX_MSG_SIZE];
    int fds[SYS_FDS_MAX];
    size_t fds_len;
};

/* A RUN request that waits for a slot which will be free soon. There are at most slots_max of
 * them. */
struct waiting_run {
    struct list link;
    struct ulid run;
    uint32_t attempt;
    int spec_fd;
    int payload_fd; /* -1: no payload, or the payload is in spool/ */
    int secrets_fd; /* -1: no secrets */
    uint64_t arrival_us;
    struct sandbox_lease lease;
    bool stop_asked;
};

/* The lock file in data_dir. It holds a random number that goes into launcher.tag. `agent restore`
 * checks the lock too. */
#define SANDBOX_LOCK "lock"

struct launcher {
    const struct sandbox_launcher_config *config;
    const struct settings *settings;
    int epoll;
    struct watch signals;
    struct watch agent_sock, agent_pid;
    pid_t agent;
    int agent_end; /* our end of the agent's socket, until agent_sock owns it */
    uint32_t agent_uid, agent_gid;
    bool agent_ready;
    bool news; /* config->refresh() found a change that the agent process is not yet ready for */
    bool hup;  /* SIGHUP arrived before the agent process was ready */
    uint64_t agent_started_ms, agent_restart_ms, agent_failures;
    struct list queue; /* struct queued_msg */
    size_t queue_len;
    bool stopping;
    int exe, exe_tree, host_mnt, host_root, host_net, host_uts;
    int layers, runs, spool, disks; /* directories */
    struct scan scan;
    int storage_userns;
    char boot_id[37];
    uint32_t tag; /* identifies this data_dir in the names of cgroups, interfaces and rules */
    struct cgroups cg;
    struct launcher_memory memory;
    struct sock_fprog filter;     /* seccomp filter for unpacking layers and scanning devices */
    struct sock_fprog job_filter; /* seccomp filter for spawners and jobs */
    uint32_t proc_needless;       /* bit i: sandbox_masked_proc[i] needs no mask on this host */
    uint64_t proc_due_ms;         /* when to recheck /proc, since a kernel module may add files */
    char resolv_conf[RESOLV_MAX]; /* the text of the host's resolv.conf */
    unsigned resolv_changes;      /* how often that text has changed */
    struct spare spares[SPARES_MAX];
    size_t spares_len;
    /* The names of this launcher's spare run directories begin with this text. It has a random
     * part, because in a container each launcher has the same process id. */
    char spare_prefix[28];
    unsigned long spare_number;
    struct nat *nat;         /* sys_nat.c; NULL until it is needed */
    struct resctrl *resctrl; /* sys_resctrl.c; NULL if its allocation failed */
    struct slot *slots;
    uint32_t slots_len; /* grows from extra_at to slots_max, as extra slots are needed */
    uint32_t slots_max;
    uint32_t run_slots; /* this many slots, from 0 on, are for runs; workers' slots follow */
    /* The index of the first extra slot. Extra slots are added only when all others are in use, and
     * alternate between runs and workers. */
    uint32_t extra_at;
    bool perf_off; /* perf counters are not available on this machine */
    bool frugal;   /* descriptors are scarce: slots do not keep cgroup files open */
    struct box_key keys[BOX_KEYS_MAX];
    bool pressed;        /* memory is short: nothing is built ahead */
    bool cannot_spare;   /* the host does not allow lowering oom_score_adj */
    struct list waiting; /* struct waiting_run, the oldest first */
    uint32_t waiting_len;
    struct list helpers; /* struct helper, the oldest first */
    size_t helpers_len, helpers_running;
    bool unfinished; /* a helper process failed, and may have left files behind */
    struct removal removals[REMOVALS_MAX];
    size_t removals_len;
    uint64_t ordered_us; /* when the last RUN request arrived (monotonic clock) */
    bool chores;         /* there may be deferred work to do */
    uint32_t orders;     /* number of slots with an undelivered order to init */
    struct {             /* the ADOPT request that is being answered */
        bool asked;
        int names;     /* the request's file of directory names, or -1 */
        uint64_t at;   /* read offset in that file */
        uint32_t slot; /* the next slot to report */
    } adopt;
    int recent; /* the file `recent`: see sys_recent.c */
    bool recent_whole;
};

/* sys_recent.c: opens the file `recent` in data_dir, where sandbox_recent_note() records each
 * slot's last run. Call this before data_dir's folders get their modes. */
int sandbox_recent_open(struct launcher *l, int data, struct err *e);
int sandbox_recent_note(struct launcher *l, uint32_t slot, struct ulid run, uint32_t attempt);
/* Calls fn for each run directory whose run may still be alive; a name may come twice. Call it
 * once, at start-up. */
void sandbox_recent_each(struct launcher *l, void (*fn)(struct launcher *l, const char *name));

int sandbox_launcher_watch(struct launcher *l, struct watch *w, enum watch_kind kind, int fd,
                           void *owner, uint32_t events);
void sandbox_launcher_unwatch(struct launcher *l, struct watch *w); /* also closes w->fd */
/* Lets slots_len grow to `len`, which is slots_max at most. The new slots are EMPTY. */
void sandbox_launcher_add_slots(struct launcher *l, uint32_t len);
/* Decides how many slots there are, and allocates them. -EINVAL. */
int sandbox_launcher_make_slots(struct launcher *l, struct err *e);
bool sandbox_launcher_is_worker_slot(const struct launcher *l, uint32_t slot);
uint64_t sandbox_launcher_memory(
    const struct launcher *l); /* machine's RAM, or our cgroup's limit */
/* Does the launcher have descriptors to spare for optional uses? */
bool sandbox_launcher_has_files(const struct launcher *l);
/* Calls the configuration's refresh(), and signals the agent process if anything has changed. */
void sandbox_launcher_refresh(struct launcher *l, bool asked);
/* Reads the host's resolv.conf again. Spawners with an outdated copy are ended once they are
 * free. */
void sandbox_launcher_resolv(struct launcher *l);

#endif
