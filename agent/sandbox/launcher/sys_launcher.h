/*
 * launcher - the launcher process's own structures: one epoll loop over the agent's socket, the
 * slots' sockets, pidfds and timers. Nothing in it waits: mounts happen in spawners, trees are
 * removed and layers unpacked in errands.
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

/* What can wait, waits until no run has been ordered for so long, or nothing else is left. */
enum { QUIET_US = 1000 };

/* What an epoll event is about. */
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
    int fd; /* -1: not watched; owned */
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
    CG_CPUSET, /* limits nothing of ours: programs look for it */
    CG_V2,
    CG_COUNT
};

struct cgroups {
    int version;           /* 2, 1 or 0 */
    int parent[CG_COUNT];  /* directories that hold the slots' groups; -1 */
    bool can[CG_COUNT];    /* controllers that limit or count (v2: of the unified group) */
    int earlier;           /* v2: the parent that an older agent made at the top; -1 */
    uint64_t memory_limit; /* of our group and those above; UINT64_MAX: none */
    uint64_t cpus_milli;   /* the same, thousandths of processors */
    char group[32];        /* the parents' name */
};
struct cgroup_dirs {
    int fd[CG_COUNT]; /* one slot's groups; -1 */
};

int sandbox_cgroup_find(struct cgroups *c, const struct settings *s, uint32_t tag, struct err *e);
/* What jobs have in all, in thousandths of processors: those that the launcher may run on, and the
 * share of them that its groups are limited to. */
uint64_t sandbox_cgroup_cpus(const struct cgroups *c);
/* Makes (or finds) the slot's groups. v2: a fresh leaf, empty. */
int sandbox_cgroup_open(const struct cgroups *c, uint32_t slot, struct cgroup_dirs *ret,
                        struct err *e);
/* Only what is there. */
void sandbox_cgroup_open_existing(const struct cgroups *c, uint32_t slot, struct cgroup_dirs *ret);
void sandbox_cgroup_close(struct cgroup_dirs *d);
/* The caller moves into the v1 groups (a spawner, once). */
int sandbox_cgroup_join(const struct cgroup_dirs *d, struct err *e);
/* Did the slot's spawner call sandbox_cgroup_renew() since d was opened? */
bool sandbox_cgroup_renewed(const struct cgroups *c, uint32_t slot, const struct cgroup_dirs *d);
int sandbox_cgroup_limit(const struct cgroups *c, const struct cgroup_dirs *d,
                         const struct sandbox_limits *l, struct err *e);
/* The memory of all slots together. */
void sandbox_cgroup_limit_all(const struct cgroups *c, uint64_t memory_bytes);
enum { CGROUP_WEIGHT = 100 }; /* the usual share of the processors */
/* 1 to 10000. A preference: where it can not be set, nobody has another. */
void sandbox_cgroup_weight(const struct cgroups *c, const struct cgroup_dirs *d, uint64_t weight);
/* v2: removes the leaf. -EBUSY: something lives in it. */
int sandbox_cgroup_remove(const struct cgroups *c, uint32_t slot);
/* Kills every process in the slot's groups but `spare`; returns how many it saw. */
unsigned sandbox_cgroup_kill(const struct cgroups *c, const struct cgroup_dirs *d, pid_t spare);
/* Removes every group of slots that is empty (at start and end). */
void sandbox_cgroup_sweep(const struct cgroups *c, uint32_t slots);
/* Removes the slots' parents where no slot is left (at the end). */
void sandbox_cgroup_end(const struct cgroups *c);
/* -EPERM: limits cannot be enforced, in a container, where that is the operator's oversight. */
int sandbox_cgroup_require(const struct cgroups *c, const struct settings *s, struct err *e);
void sandbox_cgroup_telemetry(const struct cgroup_dirs *d, struct telemetry_dirs *ret);
/* v1: an eventfd that fires when the memory limit is hit; -1. */
int sandbox_cgroup_oom_event(const struct cgroup_dirs *d);

/* Pids in the slot's groups but `spare`, into ret; how many, at most max. 0 without groups. */
size_t sandbox_cgroup_list(const struct cgroups *c, const struct cgroup_dirs *d, pid_t spare,
                           pid_t *ret, size_t max);

/* ---- slots (sys_slot.c) ---- */

/*
 * EMPTY -> MAKING -> FREE -> SETUP -> RUNNING -> ENDED -> DIRTY -> CLEANING -> FREE
 *   ^                 | |__________(spawner died)___________________|
 *   |____ ENDING <____| |-> PREPARING -> READY -> SETUP      (a sandbox built ahead)
 *       (idle for long)         |__________|-> DROPPING -> FREE
 * EMPTY -> ADOPTED -> EMPTY   (a sandbox of an earlier launcher)
 * It waits in MAKING, CLEANING, ENDING (for the spawner), PREPARING, SETUP (for the set-up
 * process), READY (for a run), RUNNING, ENDED, DROPPING (for init's death), ADOPTED. From PREPARING
 * a run may be taken, too: SETUP then waits for both.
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
    SLOT_ENDED, /* its end was told; init is going, or waits until it may */
    SLOT_DIRTY, /* init is gone: to be cleaned when there is time */
    SLOT_CLEANING,
    SLOT_ENDING,
    SLOT_ADOPTED
};

/* What STARTED says of a start: enum sandbox_start_kind, of the agent's side. */
enum slot_kind { SLOT_KIND_COLD, SLOT_KIND_CACHED, SLOT_KIND_WARM };

struct launcher;
struct nat;
struct slot_nat;
struct resctrl;

/* A run's directory before it has a name (sys_rundir.c). */
struct spare {
    unsigned long number;
    int dir;
    int fds[SPAWN_FDS_MAX];
};

/* A kind of run: what its sandboxes are built from (sys_pool.c). */
struct box_key {
    struct sandbox_spec spec; /* points into blob; no arguments or environment but one word */
    struct buf blob;
    int fd;                       /* the same, for spawners; -1: the place is free */
    struct sandbox_limits limits; /* of its last run: the next one's, as a rule */
    struct pool_use use;
    uint64_t bad_until_ms; /* a sandbox of this kind could not be built */
};
enum { BOX_KEYS_MAX = 32 };

struct slot {
    struct launcher *l;
    enum slot_state state;
    struct slot_box box;
    struct watch sock, spawner, init, oom;
    pid_t spawner_pid;
    uint64_t free_since_ms; /* FREE: the monotonic clock */
    struct cgroup_dirs dirs;
    struct telemetry_fds fds;
    struct telemetry_perf perf;    /* of the spawner, so of every sandbox that it makes */
    struct sandbox_limits applied; /* v1: what the groups are set to */
    bool limited;
    bool based;       /* file.base was read since the last run */
    bool left_little; /* its last run ended with at most SLOT_LITTLE_BYTES of memory in use */
    /* The sandbox, in PREPARING, READY, DROPPING and from SETUP to ENDED: */
    struct watch job;    /* the sandbox's own socket */
    struct spare home;   /* PREPARING, READY, DROPPING: the directory that a run will have */
    struct box_key *key; /* NULL: of no kind that is known */
    int uts;             /* READY: its UTS namespace; -1 */
    struct start_request start;
    int pend_spec, pend_payload, pend_secrets; /* a run that waits for CLONED or PREPARED; -1 */
    int secrets;                               /* READY: its directory for secrets; -1 */
    uint32_t job_uid, job_gid;                 /* READY: its job's, as the sandbox counts */
    char pend_hostname[64];
    bool cloned;          /* init exists */
    bool outfitted;       /* its spawner holds a run's disk and caches, until CLEANED */
    uint64_t disk_bytes;  /* of that disk */
    struct slot_nat *nat; /* sys_nat.c; NULL: no interface yet */
    /* The run, in SETUP, RUNNING and ADOPTED: */
    struct ulid run;
    uint32_t attempt;
    struct sandbox_state file; /* as in the run's directory */
    int run_dir;
    int mounts;                   /* the sandbox's mount namespace; -1 */
    int door, log;                /* of a worker or a debug run; -1 */
    int ports[SANDBOX_PORTS_MAX]; /* listening sockets on the sandbox's loopback */
    size_t ports_len;
    unsigned resolv_seen; /* of the launcher's resolv_changes, by its spawner */
    bool stop_asked;
    bool out_of_room;          /* sandbox_memory_kill() has killed it */
    uint64_t grace_ms;         /* of the run; 0: taken over, and not known */
    enum init_order pending;   /* did not fit into init's queue; 0: none */
    uint64_t pending_until_ms; /* then init is killed; the monotonic clock. 0: it was */
    /* Its run's words wait for PREPARED: it is built ahead, gets secrets, or both its processes
     * must be there to be put into groups. */
    bool tells_prepared;
    bool rdt_live;     /* it has a run or a worker: set by sandbox_resctrl_enter() and _adopt() */
    uint32_t rdt_life; /* with file.rdt_group: of which life of the file system that is */
};

/* A RUN as it came from the agent, decoded and checked. */
struct run_order {
    const struct sandbox_spec *spec;
    int spec_fd;
    int payload;  /* -1: none */
    int *secrets; /* *secrets -1: none; taken when they are kept */
    uint64_t payload_bytes;
    uint64_t arrival_us;
};

int sandbox_slot_make(struct slot *s, struct err *e);
/* Does its payload become a layer, instead of a copy? NULL: no run, so no. */
bool sandbox_slot_layered(const struct run_order *o);
/* Builds a sandbox in a slot that has none, for the run of `order`, or ahead (NULL). A run with an
 * outfit, or a worker, is of no kind: its key is NULL. */
int sandbox_slot_build(struct slot *s, struct box_key *key, const struct run_order *order,
                       struct err *e);
/* A FREE slot, or one that sandbox_pool_choose() gave. */
int sandbox_slot_start(struct slot *s, const struct run_order *order, struct err *e);
bool sandbox_slot_soon_free(const struct launcher *l); /* will one be without a run's end? */
/* Lets one ended init go, or cleans one DIRTY slot; false: there is none. */
bool sandbox_slot_chore(struct launcher *l);
/* Takes the reading that the next run of one free slot counts from; false: no slot lacks it. */
bool sandbox_slot_chore_base(struct launcher *l);
bool sandbox_slot_is_going(const struct launcher *l); /* is a slot ENDED, its init not yet gone? */
/* ENDED: init may go. */
void sandbox_slot_let_go(struct slot *s);
void sandbox_slot_clean(struct slot *s); /* DIRTY -> CLEANING */
/* DIRTY -> FREE, for a run that waits, if the last one left little; else false. The last one's
 * mounts stay until sandbox_slot_drop_mounts(), so that they go while the new sandbox is built. */
bool sandbox_slot_skip_cleaning(struct slot *s);
void sandbox_slot_drop_mounts(struct slot *s);
/* Ends the spawners of slots that nobody has used for a minute. */
void sandbox_slot_trim(struct launcher *l);
/* PREPARING or READY: the sandbox goes. */
void sandbox_slot_drop(struct slot *s);
void sandbox_slot_on_sock(struct slot *s);
void sandbox_slot_on_spawner(struct slot *s);
void sandbox_slot_on_init(struct slot *s);
void sandbox_slot_on_box(struct slot *s);
void sandbox_slot_watch_oom(struct slot *s); /* v1: until the slot is made again */
void sandbox_slot_on_oom(struct slot *s);
struct slot *sandbox_slot_find(struct launcher *l, struct ulid run, uint32_t attempt);
void sandbox_slot_report_started(struct slot *s, bool adopted);
bool sandbox_slot_uses_layer(const struct slot *s, const struct digest *id);
void sandbox_slot_forget_layer(struct slot *s, const struct digest *id);

/* ---- orders to a slot's init (sys_slot_order.c) ---- */

/* Reaches init, or ends it. -ESRCH: there is none yet, or none any more. */
int sandbox_slot_order(struct slot *s, enum init_order order);
/* Tries again what init had no room for. Returns how long the loop may sleep, at most `ms` (-1: no
 * limit). */
int sandbox_slot_orders(struct launcher *l, int ms);
/* init is gone: writes the record of one that was killed because no order reached it. */
void sandbox_slot_order_record(struct slot *s);
void sandbox_slot_order_over(struct slot *s);

/* ---- a worker's door (sys_door.c) ---- */

#define SANDBOX_DOOR_FILE "door"                /* in the directory of a worker; empty */
void sandbox_door_adopt(struct slot *s);        /* takes copies of its init's */
void sandbox_door_adopt_of_run(struct slot *s); /* if the run has one */
void sandbox_ports_adopt(struct slot *s);
void sandbox_door_shut(struct slot *s);

/* ---- groups of a slot (sys_slot_groups.c) ---- */

/* The groups with these limits. v2: a fresh leaf, when there is none. */
int sandbox_groups_limit(struct slot *s, const struct sandbox_limits *limits, struct err *e);
/* The reading that the next run counts from. */
void sandbox_groups_base(struct slot *s);
void sandbox_groups_done(struct slot *s);
/* enum sandbox_hit: what the groups tell since that base. */
uint8_t sandbox_groups_hits(const struct sandbox_state *base, const struct cgroup_dirs *d);
/* All that is known of it now; nothing known leaves *ret as it was. */
void sandbox_groups_read(struct slot *s, struct telemetry_reading *ret);
/* Has the processor count what the slot's spawner starts. */
void sandbox_groups_count(struct slot *s);
/* Its groups' files, open as long as something is read or told; where there are enough descriptors
 * they stay open between. */
void sandbox_groups_open(struct slot *s);
void sandbox_groups_rest(struct slot *s);
/* The slot has become free. Its spawner may have left the last run's page cache behind, with the
 * v1 group that it counted in: the slot then opens the new group. */
void sandbox_groups_follow(struct slot *s);

/* ---- the memory of all runs together (sys_memory.c) ---- */

struct launcher_memory {
    uint64_t total_bytes; /* the machine's, or the limit of our own group */
    uint64_t room_bytes;  /* what all sandboxes may use; 0: the agent has not said it yet */
    uint64_t fill_bytes_per_ms;
    uint64_t due_ms;       /* the next look, by the monotonic clock; 0: no run may grow */
    struct watch oom;      /* v1: a limit above the slots' groups was reached */
    uint64_t oom_until_ms; /* the kernel's kill for that is looked for so long; 0: none is */
};
void sandbox_memory_start(struct launcher *l);
/* See sandbox_client_memory(). */
void sandbox_memory_set(struct launcher *l, uint64_t room_bytes, uint64_t idle_bytes);
void sandbox_memory_begin(struct slot *s, const struct sandbox_limits *limits); /* of its run */
void sandbox_memory_kill(struct slot *s);                                       /* it has an init */
/* v1: was a limit above the slots' groups reached just now? Then a slot's own event says nothing of
 * its run, and the run in which the kernel has killed a process is found and ended here. */
bool sandbox_memory_common_oom(struct launcher *l);
/* Looks when it is time. Returns how long the loop may sleep, at most `ms` (-1: no limit). */
int sandbox_memory_due(struct launcher *l, int ms);

/* ---- secrets of runs (sys_secrets.c) ---- */

/* The memory file that came with a run: sealed in size, its list whole. -EINVAL. */
int sandbox_secrets_check(int fd, struct sandbox_secret_at v[SANDBOX_SECRETS_MAX], size_t *ret_n,
                          struct err *e);
/* Who may read them inside: the host's ids. */
struct sandbox_secrets_owner {
    uint32_t uid;
    uint32_t gid;
    uint32_t nobody; /* owns the files that every user of the job may read; 0: there are none */
};
/* Its files into dir (an empty tmpfs); then the file system is read-only. */
int sandbox_secrets_put(int dir, int fd, const struct sandbox_secrets_owner *owner, struct err *e);
/* Overwrites the memory file (not one over SANDBOX_SECRETS_FILE_MAX) and closes it: -1. -1 is fine.
 */
int sandbox_secrets_drop(int fd);

/* ---- cache and memory bandwidth (sys_resctrl.c) ----
 *
 * A run that could not get a group or its class still runs: it is not measured, or is in the
 * default class. Each kind of trouble is said once. */

/* Looks at telemetry.resctrl_path; false: nothing is measured. */
bool sandbox_resctrl_start(struct launcher *l);
/* After adoption: what an earlier life left, and no live run uses, is taken over or removed. */
void sandbox_resctrl_sweep(struct launcher *l);
/* Are runs put into groups? Looks again now and then when it was not there. */
bool sandbox_resctrl_on(struct launcher *l);
/* A sandbox's processes wait for their run: they go into its class (file.cache, which becomes
 * default when that cannot be) and a monitoring group; file.base counts from here. Polluters are
 * confined or released here, by the sweep, and when a run is over. */
void sandbox_resctrl_enter(struct slot *s);
void sandbox_resctrl_adopt(struct slot *s); /* by file.rdt_group */
/* An ended run's files, as far as its group is still there. */
void sandbox_resctrl_open(struct launcher *l, const struct sandbox_state *state,
                          struct telemetry_fds *fds);
void sandbox_resctrl_over(struct slot *s);         /* the run's totals were read */
uint32_t sandbox_resctrl_free(struct launcher *l); /* for SANDBOX_N_RDT */
void sandbox_resctrl_end(struct launcher *l);      /* removes groups that no live run is in */

/* ---- sandboxes built ahead (sys_pool.c) ---- */

/* The run's kind: known, or made known. NULL: no memory. */
struct box_key *sandbox_pool_key(struct launcher *l, const struct sandbox_spec *spec);
/* The best slot for a run. key NULL: no sandbox that was built ahead will do. NULL: none now. */
struct slot *sandbox_pool_choose(struct launcher *l, const struct sandbox_spec *spec,
                                 const struct box_key *key);
/* Builds one sandbox ahead in a free slot, of the kind that lacks most; false: none is wanted, or
 * no slot is free. `busy`: only when that kind has none. */
bool sandbox_pool_refill(struct launcher *l, bool busy);
/* Drops what is not wanted any more, and all when memory is short. */
void sandbox_pool_trim(struct launcher *l);
/* Kinds with this layer are no longer known, and their sandboxes go. */
void sandbox_pool_forget_layer(struct launcher *l, const struct digest *id);
void sandbox_pool_release(struct launcher *l);

/* ---- runs on disk (sys_rundir.c) ---- */

/* Names of spare directories begin so; then the launcher's pid. */
#define SANDBOX_SPARE ".spare-"
/* Makes one spare directory ahead; false: there are enough, or it failed. */
bool sandbox_rundir_refill(struct launcher *l);
int sandbox_rundir_spare_take(struct launcher *l, struct spare *ret, struct err *e);
void sandbox_rundir_spare_close(struct spare *s);
void sandbox_rundir_spare_drop(struct launcher *l, struct spare *s); /* removes it, too */
/* An ended run's directory (open as `dir`) becomes a spare one, its files emptied, instead of being
 * removed and made anew: files cost more than anything else around a short run. Where that is not
 * safe (somebody reads them) it is removed. False: nothing was done (there are enough; it has more
 * than the usual files). */
bool sandbox_rundir_recycle(struct launcher *l, const char *name, int dir);
/* The spare directory becomes the run's. -EEXIST: that has one. */
int sandbox_rundir_name(const struct slot *s, struct ulid run, uint32_t attempt, struct err *e);
void sandbox_rundir_drop_spares(struct launcher *l);
/* The memory file that came with the request, or (-1) spool/<run>, checked: a new descriptor, or
 * -Exxx. */
int sandbox_rundir_payload_open(struct launcher *l, struct ulid run, int given, uint64_t *ret_bytes,
                                struct err *e);
/* The payload becomes the one file of a layer of its own, dir/in, the topmost: readable inside as
 * /run/agent/payload, without a mount that would tell a host path. named: a second path for it, or
 * NULL. */
int sandbox_rundir_payload_link(int dir, int payload, const char *named, struct err *e);
/* The files that only some runs have: `files` for its results, whose descriptor goes to home->fds,
 * `devices` with their names, for an agent that comes later, and a worker's `door`. */
int sandbox_rundir_add_data(struct spare *home, const struct sandbox_spec *spec, struct err *e);
void sandbox_rundir_undo(struct launcher *l, struct ulid run, uint32_t attempt);
int sandbox_rundir_state_write(int dir, const struct sandbox_state *s);
int sandbox_rundir_state_read(int dir, struct sandbox_state *ret);
int sandbox_rundir_record_read(int dir, struct sandbox_result *ret);
int sandbox_rundir_record_write(int dir, const struct sandbox_result *r);
int sandbox_rundir_usage_write(int dir, const struct sandbox_usage *u);
int sandbox_rundir_usage_read(int dir, struct sandbox_usage *ret);

/* ---- taking runs up again (sys_adopt.c) ---- */

/* At start: live sandboxes become ADOPTED slots; groups of dead ones are emptied. */
void sandbox_adopt_at_start(struct launcher *l);
/* Begins the answer to an ADOPT, and takes its descriptor over; or ends it before its time. */
void sandbox_adopt_begin(struct launcher *l, int names);
void sandbox_adopt_stop(struct launcher *l);
/* ADOPT: goes on with telling as long as the agent's socket takes messages. */
void sandbox_adopt_continue(struct launcher *l);
/* Completes and tells the end of a slot's run: *r is its record, as its init told it. */
void sandbox_adopt_end_reported(struct launcher *l, const struct slot *s, struct sandbox_result *r,
                                const struct sandbox_usage *usage);
/* Reads, completes and tells the end of a run whose init is gone. */
void sandbox_adopt_end(struct launcher *l, int run_dir, struct ulid run, uint32_t attempt,
                       const struct sandbox_usage *usage, bool adopted);

/* ---- errands (sys_helper.c): what takes long, in processes of their own ---- */

enum helper_kind { HELPER_UNPACK, HELPER_REMOVE_RUN, HELPER_REMOVE_LAYER, HELPER_SYNC_LAYERS };
struct helper {
    struct list link;
    struct launcher *l;
    enum helper_kind kind;
    struct digest layer;
    struct ulid run;
    uint32_t attempt;
    int blob;           /* UNPACK */
    struct watch watch; /* pidfd; fd -1: waits for its turn */
    pid_t pid;
    int report; /* read end of its answer */
};
/* A run whose directory goes when there is time. */
struct removal {
    struct ulid run;
    uint32_t attempt;
};
struct helper_answer {
    int32_t rc;
    char text[SANDBOX_TEXT_MAX];
    uint64_t bytes, entries;
    bool made; /* UNPACK: the layer is new */
};
void sandbox_helper_remove_run(struct launcher *l, struct ulid run, uint32_t attempt);
/* Unpacks a layer out of blob (taken over), or removes one (-1). */
void sandbox_helper_layer(struct launcher *l, enum helper_kind kind, const struct digest *layer,
                          int blob);
/* Removes one of the runs that wait for that; false: none waits. */
bool sandbox_helper_chore(struct launcher *l);
/* Removes every layer whose digest is not in list_fd's text. */
void sandbox_helper_keep_layers(struct launcher *l, int list_fd);
void sandbox_helper_on_exit(struct helper *w);
void sandbox_helpers_sweep(struct launcher *l); /* left-overs; none may be at work */
/* Names in layers/ of what is being unpacked begin so. */
#define SANDBOX_UNPACKING "tmp-"
/* What is kept of a layer's content, beside it in layers/. */
enum { SANDBOX_INDEX_NAME_CAP = DIGEST_TEXT_CAP + 8 };
void sandbox_index_name(const struct digest *layer, char dst[SANDBOX_INDEX_NAME_CAP]);
/* sys_unpack.c: the whole of an unpack, in the errand process. */
void sandbox_unpack_layer(struct launcher *l, const struct digest *diff_id, int blob,
                          struct helper_answer *ret);
/* sys_layer_sync.c: a layer is used before it is on the disk, and has a mark until then. */
enum layer_sync { LAYER_SYNCED, LAYER_UNSYNCED, LAYER_SYNC_FAILED };
int sandbox_layer_mark_unsynced(int root); /* durably. -ENOTSUP: no marks on this file system */
/* The next layer of the listing of layers/ that has a mark; LAYER_SYNCED: there is none. */
enum layer_sync sandbox_layer_next_marked(DIR *layers, struct digest *ret);
int sandbox_layers_sync(int layers, struct err *e); /* in the errand process */
bool sandbox_layer_of_name(struct str name, struct digest *ret);

/* ---- the survey of disks, volumes, caches and devices (sys_scan.c) ---- */

#define SANDBOX_DISKS "disks" /* in data_dir: runs' disks without a name, and caches */

struct scan {
    struct settings *settings; /* as the last SIGHUP left them */
    struct watch watch;        /* pidfd; fd -1: none is at work */
    pid_t pid;
    int making;    /* the memory file that it writes */
    int inventory; /* the last one that is whole; -1 */
    uint64_t began_ms, due_ms;
    uint64_t stamp; /* of the devices' files, when it began */
};
/* Begins the first; then waits a short time for its end. */
int sandbox_scan_start(struct launcher *l, struct err *e);
void sandbox_scan_await(struct launcher *l);
void sandbox_scan_on_exit(struct launcher *l);
void sandbox_scan_report(struct launcher *l); /* the agent process gets the inventory */
void sandbox_scan_ask(struct launcher *l);    /* something has changed: another one soon */
void sandbox_scan_tick(struct launcher *l);   /* asks when the devices' files have changed */
void sandbox_scan_reload(struct launcher *l); /* SIGHUP */
/* Begins one when it is time. Returns how long the loop may sleep, at most `ms` (-1: no limit). */
int sandbox_scan_due(struct launcher *l, int ms);

/* ---- the agent process (sys_agent.c) ---- */

int sandbox_agent_user_find(struct launcher *l, const char *user, struct err *e);
/* Only starts the process; nothing is sent or read before sandbox_agent_start(). */
int sandbox_agent_fork(struct launcher *l, struct err *e);
int sandbox_agent_start(struct launcher *l, struct err *e);
void sandbox_agent_on_exit(struct launcher *l);
void sandbox_agent_on_sock(struct launcher *l, uint32_t events);
/* Queues behind what waits already; fds (duplicated when they must wait) stay the caller's. */
void sandbox_agent_send(struct launcher *l, const struct sandbox_msg *m, const int *fds,
                        size_t fds_len);
bool sandbox_agent_send_room(const struct launcher *l);
/* A slot is free: starts a run that waits for one. */
void sandbox_agent_slot_free(struct launcher *l);

/* ---- the whole ---- */

struct queued_msg {
    struct list link;
    uint8_t bytes[SANDBOX_MSG_SIZE];
    int fds[SYS_FDS_MAX];
    size_t fds_len;
};

/* A RUN that came while its slot was still being cleaned: never more than there are slots. */
struct waiting_run {
    struct list link;
    struct ulid run;
    uint32_t attempt;
    int spec_fd;
    int payload_fd; /* -1: it has none, or spool/ has it */
    int secrets_fd; /* -1 */
    uint64_t arrival_us;
    bool stop_asked;
};

#define SANDBOX_LOCK "lock" /* in data_dir, with its number; `agent restore` looks at it, too */

struct launcher {
    const struct sandbox_launcher_config *config;
    const struct settings *settings;
    int epoll;
    struct watch signals;
    struct watch agent_sock, agent_pid;
    pid_t agent;
    int agent_end; /* ours of its socket, until agent_sock has it */
    uint32_t agent_uid, agent_gid;
    bool agent_ready;
    bool news; /* refresh() had something before the agent process was ready */
    bool hup;  /* so had SIGHUP */
    uint64_t agent_started_ms, agent_restart_ms, agent_backoff_ms;
    struct list queue; /* struct queued_msg */
    size_t queue_len;
    bool stopping;
    int exe, exe_tree, host_mnt, host_root, host_net, host_uts;
    int layers, runs, spool, disks; /* directories */
    struct scan scan;
    int storage_userns;
    char boot_id[37];
    uint32_t tag; /* in the names of our control groups, interfaces and rules */
    struct cgroups cg;
    struct launcher_memory memory;
    struct sock_fprog filter;     /* of what unpacks layers, or surveys devices */
    struct sock_fprog job_filter; /* of slots */
    uint32_t proc_needless;       /* see struct plan_facts */
    uint64_t proc_due_ms;         /* when /proc is looked at again: a kernel module may add to it */
    char resolv_conf[RESOLV_MAX]; /* the host's */
    unsigned resolv_changes;      /* how often that was another one */
    struct spare spares[SPARES_MAX];
    size_t spares_len;
    unsigned long spare_number;
    struct nat *nat;         /* sys_nat.c; NULL: not needed so far */
    struct resctrl *resctrl; /* sys_resctrl.c; NULL: no memory for it */
    struct slot *slots;
    uint32_t slots_len; /* grows from extra_at to slots_max, as extra slots are needed */
    uint32_t slots_max;
    uint32_t run_slots; /* the first so many are for runs, the next ones for workers */
    uint32_t extra_at; /* from here on come the extra slots: one for a run, one for a worker, … */
    bool perf_off;     /* this machine counts no cycles */
    bool frugal;       /* descriptors are short: slots keep none of their groups' files open */
    struct box_key keys[BOX_KEYS_MAX];
    bool pressed;        /* memory is short: nothing is built ahead */
    bool cannot_spare;   /* the host does not let us lower a score for the OOM killer */
    struct list waiting; /* struct waiting_run, the oldest first */
    uint32_t waiting_len;
    struct list helpers; /* struct errand, the oldest first */
    size_t helpers_len, helpers_running;
    bool unfinished; /* one of them failed, and may have left something */
    struct removal removals[REMOVALS_MAX];
    size_t removals_len;
    uint64_t ordered_us; /* when the last run was ordered: the monotonic clock */
    bool chores;         /* there may be something to do that can wait */
    uint32_t orders;     /* slots whose init is owed one */
    struct {             /* the ADOPT that is being answered */
        bool asked;
        int names;     /* what came with it; -1: nothing */
        uint64_t at;   /* in that file */
        uint32_t slot; /* the next to tell of */
    } adopt;
    int recent, slots_dir; /* sys_recent.c */
    bool recent_whole;
};

/* sys_recent.c. Open it before the folders get their modes. */
int sandbox_recent_open(struct launcher *l, int data, struct err *e);
int sandbox_recent_note(struct launcher *l, uint32_t slot, struct ulid run, uint32_t attempt);
/* Once, at the start: calls fn with each directory whose run may be alive; a name may come twice.
 */
void sandbox_recent_each(struct launcher *l, void (*fn)(struct launcher *l, const char *name));

int sandbox_launcher_watch(struct launcher *l, struct watch *w, enum watch_kind kind, int fd,
                           void *owner, uint32_t events);
void sandbox_launcher_unwatch(struct launcher *l, struct watch *w); /* closes */
/* Lets slots_len grow to `len`, which is slots_max at most. The new slots are EMPTY. */
void sandbox_launcher_add_slots(struct launcher *l, uint32_t len);
/* Decides how many slots there are, and allocates them. -EINVAL, -ENOMEM. */
int sandbox_launcher_make_slots(struct launcher *l, struct err *e);
bool sandbox_launcher_is_worker_slot(const struct launcher *l, uint32_t slot);
uint64_t sandbox_launcher_memory(
    const struct launcher *l); /* the machine's, or our group's limit */
/* Are there descriptors left for more than slots need? */
bool sandbox_launcher_has_files(const struct launcher *l);
/* Asks the configuration's refresh(), and tells the agent process of anything new. */
void sandbox_launcher_refresh(struct launcher *l, bool asked);
/* Reads the host's resolv.conf again. Spawners that have an older one end when they are free. */
void sandbox_launcher_resolv(struct launcher *l);

#endif
