/*
 * sys_sandbox - declarations for the code that makes system calls in the spawner and in init, with
 * one file per kernel feature. The launcher's own declarations are in launcher/sys_launcher.h.
 *
 * The launcher forks one spawner per slot (sys_spawner.c). For each run the spawner clones the
 * set-up process, which builds the sandbox (sys_mount.c), forks the job's first process
 * (sys_job.c) and becomes init (sys_init.c, sys_pump.c). None of them ever returns to main().
 */
#ifndef AGENT_SANDBOX_SYS_SANDBOX_H
#define AGENT_SANDBOX_SYS_SANDBOX_H

#include <linux/filter.h>
#include <poll.h>
#include <signal.h>
#include <sys/types.h>

#include "agent/sandbox/sandbox_internal.h"
#include "agent/sandbox/sandbox_mask.h"
#include "common/sys/sys.h"

enum { IDS_PER_SLOT = 65536, SLOT_LAYERS_MAX = 160 };
/* Up to this much memory of the previous run may still be charged to a slot when a run starts. */
enum { SLOT_LITTLE_BYTES = 2 * 1024 * 1024 };

/* Everything about a slot that its spawner needs; filled by the launcher before the fork. */
struct slot_box {
    uint32_t slot;
    uint32_t root_id; /* host id of the sandbox's root */
    uint32_t init_id; /* init's id, which no job has mapped; it owns userns */
    /* the first of the ids that own the files in layers/ on disk ("storage ids") */
    uint32_t storage_id;
    uint32_t agent_gid;
    int sock;       /* socket for the launcher's requests and the spawner's reports */
    int userns;     /* user namespace made by init_id; maps 0..65535 to root_id and up */
    int idmap;      /* user namespace for id-mapped mounts; maps storage ids to root_id and up */
    int netns;      /* network namespace with only a loopback; owned by userns */
    int host_netns; /* the host's network namespace; -1: jobs may not use it */
    /* cgroup v1: the slot's memory cgroup, to reclaim leftover page cache; -1: none */
    int memory_dir;
    bool limit_nproc; /* there is no pids controller, so use RLIMIT_NPROC */
    bool strict;      /* sandbox.strict: root in a job has no capabilities */
    bool is_rootless; /* all ids above are 0, the only one there is (ROOTLESS.md) */
    int job_oom_score;
    const struct sock_fprog *filter;
    const char *resolv_conf;
};

/* Requests from the launcher to a spawner. */
enum spawn_kind {
    SPAWN_BUILD = 1,  /* build a sandbox; the descriptors come in the order of enum spawn_fd */
    SPAWN_CLEAN = 2,  /* remove what the last run left, then report CLEANED */
    SPAWN_FORGET = 3, /* detach a layer */
    SPAWN_HOLD = 4,   /* hold a dead sandbox's mount namespace; CLEAN or DROP follows */
    SPAWN_DROP = 5,   /* close the namespace from SPAWN_HOLD, without a report */
};
enum spawn_fd {
    SPAWN_FD_SPEC, /* the spec to build from, without arguments or environment */
    SPAWN_FD_SOCK, /* the sandbox's socket, for its start request and its reports */
    SPAWN_FD_STDOUT,
    SPAWN_FD_STDERR,
    SPAWN_FD_TAIL,
    SPAWN_FD_INDEX,
    SPAWN_FD_EXIT,
    SPAWN_FD_CGROUP, /* the sandbox's cgroup; only with cgroup v2 */
    SPAWN_FD_NET,    /* network nat: the namespace to run in */
    SPAWN_FD_FILES,  /* the file that receives the tar archive of results */
    /* The descriptors from here on are needed only for a run with a disk, mounts or devices. The
     * set-up process closes them right after the clone. */
    SPAWN_FD_INVENTORY,
    SPAWN_FD_DISKS,
    SPAWN_FD_HOST_MOUNTS,
    SPAWN_FD_HOST_ROOT,
    /* a user namespace that maps the on-disk ids of volumes without an owner */
    SPAWN_FD_STORAGE_USERNS,
    SPAWN_FDS_MAX
};
struct spawn_request {
    uint32_t kind;
    uint32_t ahead; /* BUILD: if set, the sandbox reports PREPARED before it waits for its run */
    uint32_t payload_layer;  /* BUILD: the payload is the topmost layer, at <dir>/in */
    uint32_t has;            /* BUILD: one bit for each enum spawn_fd that is attached */
    uint32_t freeing;        /* BUILD: the disk of an ended run is still being freed */
    uint64_t disks_bytes;    /* BUILD: disk size of all live runs, including this one */
    uint64_t min_free_bytes; /* BUILD: store.min_free_bytes */
    uint32_t proc_needless;  /* BUILD: bit i is set if sandbox_masked_proc[i] needs no mask */
    char dir[SANDBOX_DIR_CAP];
    char hostname[64];   /* BUILD: the host name; "": use the spec's */
    struct digest layer; /* FORGET: the layer to detach */
};

/* The start request, from the launcher to a built sandbox. It carries the run's spec and, if the
 * payload is to be copied in, the payload. */
enum start_fd { START_FD_SPEC, START_FD_PAYLOAD, START_FDS_MAX };
struct start_request {
    uint64_t arrival_us;    /* when the launcher received the run (monotonic clock) */
    uint64_t payload_bytes; /* size of START_FD_PAYLOAD */
    uint32_t has_payload;
    int32_t isolated; /* with limits.isolate: 0, or -Exxx if core isolation failed */
    struct sandbox_lease lease;
};

/* Reports to the launcher. READY, CLONED, FAILED and CLEANED come from the spawner; the others come
 * over the sandbox's own socket. */
enum report_kind {
    REPORT_READY = 1,   /* the spawner waits for requests */
    REPORT_CLONED = 2,  /* pid of the new init; carries its pidfd */
    REPORT_STARTED = 3, /* the job's program runs; carries the sandbox's mount namespace */
    REPORT_FAILED = 4,  /* the spawner could not clone: rc, text */
    REPORT_CLEANED = 5,
    /* The sandbox is built and waits for its run; sets uid and gid. Carries its UTS namespace, and
     * its secrets directory if it has one. */
    REPORT_PREPARED = 6,
    /* The exit record is written and only init is left; sets `record`. For a run that ended at
     * once, this also has everything that STARTED has. */
    REPORT_ENDED = 7,
    REPORT_DOOR = 8, /* carries the worker's socket and its log pipe; sent before PREPARED */
    REPORT_PORT = 9, /* carries the listening socket of one port; sent before PREPARED */
};
struct slot_report {
    uint32_t kind;
    int32_t rc;
    int64_t pid;
    int64_t wall_us;
    uint64_t setup_us;
    uint32_t attached; /* CLONED: how many image layers had to be newly mounted */
    uint32_t uid, gid; /* PREPARED: the job's ids inside the sandbox */
    union {
        char text[SANDBOX_TEXT_MAX];         /* READY, FAILED */
        uint8_t record[SANDBOX_RECORD_SIZE]; /* ENDED */
    };
};

/* The Lambda extensions that are init's children. The job's process fills this in before its
 * exec. */
struct sandbox_extensions {
    size_t len;
    pid_t pids[SANDBOX_EXTENSIONS_MAX];
    char names[SANDBOX_EXTENSIONS_MAX][SANDBOX_EXTENSION_NAME_CAP];
    pid_t command_group;
    char ended[SANDBOX_TEXT_MAX]; /* message about the first extension that ended early, or "" */
};

struct sandbox_job {
    const struct slot_box *box;
    struct spawn_request request;
    struct start_request start;
    struct sandbox_spec spec; /* the spec that the sandbox was built from; later the run's spec */
    struct sandbox_plan plan;
    int fd[SPAWN_FDS_MAX];
    /* the run's disk, mounts and devices (sys_data.h); NULL: none */
    struct attachments *attachments;
    int listener; /* of the seccomp filter, which a slot's sandboxes have in turn; or -1 */
    /* The members below are used from the set-up process on. */
    int null_fd;
    int uts;        /* the sandbox's UTS namespace, or -1 */
    int in_pipe[2]; /* only with SANDBOX_DOOR_TERMINAL; else -1 */
    int out_pipe[2];
    int err_pipe[2];
    int exec_pipe[2]; /* the job's process reports errors here; its exec closes the pipe */
    /* Only with spec.process_one: an empty directory for masking paths, and the socket pair (init's
     * end first) over which init and the job's process take turns to drop their privileges. */
    int empty_fd, turn[2];
    /* Files that are filled in when the run arrives. They are opened early, in directories that the
     * image cannot interfere with. payload_out is -1 if the payload is mounted as a layer. */
    int hostname_fd, hosts_fd, payload_in, payload_out;
    int secrets_fd;   /* the secrets directory; -1: the run has no secrets */
    void *secret_env; /* pages that hold the job's secret variables until its exec; NULL: none */
    struct sandbox_mask *mask; /* for the log; NULL: there is no secret to find */
    int retry_fd;              /* /run/agent/retry-after, which init reads at the end */
    int dial_fd;               /* init's end of a SANDBOX_DOOR_DIALS or _TERMINAL socket, or -1 */
    struct sandbox_extensions extensions;
    /* When the job's process called exec. It records the time itself, since init may wake much
     * later. */
    uint64_t exec_mono_us;
    int64_t exec_wall_us;
    char run_spec[SANDBOX_SPEC_MAX];
};

/* The launcher sends orders to init as this queued signal, with an enum init_order in sigval. */
#define INIT_SIGNAL SIGRTMIN
/* An init that an older release started also understands these values. */
enum init_order { INIT_STOP = 1 << 8, INIT_OOM = 3 << 8 };
/* The order that sets or lifts a lease fills all 64 bits of sigval: from the lowest bit on, 16 have
 * this value, 16 have kill_s - stop_s, and 32 have stop_s. An init of an older release ignores it.
 */
enum { INIT_LEASE = 4 << 8, INIT_LEASE_KILL_SHIFT = 16, INIT_LEASE_STOP_SHIFT = 32 };

/* sys_spawner.c: the launcher's child executes the spawner with these descriptors, numbered from
 * SPAWNER_FD on. SPAWNER_BOX is a memory file with the struct slot_box, the seccomp filter and
 * resolv.conf. sandbox_spawner_exec() returns only on failure. */
enum spawner_fd {
    SPAWNER_SOCK,
    SPAWNER_USERNS,
    SPAWNER_IDMAP,
    SPAWNER_NETNS,
    SPAWNER_HOST_NETNS, /* may be missing */
    SPAWNER_MEMORY,     /* may be missing */
    SPAWNER_EXE,        /* the mount that the spawner was executed from */
    SPAWNER_BOX,
    SPAWNER_FDS
};
enum { SPAWNER_FD = 10 };
int sandbox_spawner_exec(const struct slot_box *box, int exe_tree, struct err *e);

/* sys_init.c: runs as the set-up process, then as pid 1 of the sandbox. Never returns. */
void sandbox_init_main(struct sandbox_job *job) __attribute__((noreturn));
/* Switches the caller to user and group `id` and drops all capabilities. */
int sandbox_init_confine(uint32_t id, struct err *e);

/* sys_job.c: the job's first process, from clone() to exec. `arg` is the struct sandbox_job. Never
 * returns. It shares init's memory until exec, so init blocks on exec_pipe meanwhile. */
int sandbox_job_main(void *arg);
/* Makes the caller root of the job's user namespace. Also erases the random key with which the
 * seccomp filter allows the system calls that build a sandbox (sys_keyed.h). */
int sandbox_job_enter(int userns, struct err *e);
/* Looks the spec's user up in the image. Call it after sandbox_job_enter(). */
int sandbox_job_user(const struct sandbox_spec *s, struct sandbox_user *ret, struct err *e);

/* sys_door.c: init keeps the worker's or terminal's socket, the worker's log pipe and the ports'
 * sockets at these descriptor numbers, where a restarted launcher can fetch them. */
enum { INIT_FD_DOOR = 200, INIT_FD_LOG = 201, INIT_FD_PORTS = 202 };
/* Creates the worker's or terminal's socket and sends it to the launcher. Call it in the sandbox's
 * network namespace, after the pipes were made. */
int sandbox_door_open(struct sandbox_job *job, struct err *e);
void sandbox_door_serve(int dial_fd); /* sends a TCP socket for each request of the agent */
/* Listens on the spec's ports and sends the sockets to the launcher. Call it in the sandbox's
 * network namespace. */
int sandbox_ports_open(const struct sandbox_job *job, struct err *e);
/* Waits up to a second until the agent has accepted all connections that the job made. */
void sandbox_ports_drain(const struct sandbox_job *job);

/* sys_terminal.c: init relays between a debug run's standard streams and a socket to the agent. */
enum { TERMINAL_POLLS = 4 };
/* Creates the job's stdin pipe; with spec.pty, a terminal replaces all three pipes. Call it before
 * sandbox_door_open(). */
int sandbox_terminal_open(struct sandbox_job *job, struct err *e);
void sandbox_terminal_polls(const struct sandbox_job *job, struct pollfd p[TERMINAL_POLLS]);
/* Relays the data that poll() found ready. Returns false if the agent has just hung up. */
bool sandbox_terminal_step(struct sandbox_job *job, const struct pollfd p[TERMINAL_POLLS]);
/* Sends the remaining output of an ended job. Gives up if the agent reads nothing for ten
 * seconds. */
void sandbox_terminal_drain(struct sandbox_job *job);

/* sys_links.c: creates the spec's links to secrets. Runs in the job's process while it is still
 * root inside the sandbox. */
int sandbox_links_to_secrets(const struct sandbox_spec *s, const struct sandbox_user *u,
                             struct err *e);

/* sys_extensions.c: starts a Lambda worker's extensions. Runs in the job's process, right before
 * its exec. `hosts` is /etc/hosts, open for writing. */
int sandbox_extensions_start(struct sandbox_job *job, char **env, int hosts, struct err *e);
/* Was the child `pid`, which init has just reaped, a Lambda extension? If so, also writes a message
 * about its end to x->ended. */
bool sandbox_extensions_ended(struct sandbox_extensions *x, pid_t pid, int status);

/* sys_results.c: writes the job's folder of results to SPAWN_FD_FILES as a tar file, and stores
 * their size and count in *r. -E2BIG: the results exceed a limit. -ENOSPC: they exceed the disk's
 * budget. After any failure the file is empty. */
int sandbox_results_pack(const struct sandbox_job *job, struct sandbox_result *r, struct err *e);
/* The same for the overlay's upper directory, as an image layer. Takes ownership of `upper`.
 * -EPERM: a file contains one of the run's secrets. */
int sandbox_results_pack_layer(const struct sandbox_job *job, int upper, struct sandbox_result *r,
                               struct err *e);

/* sys_secrets_search.c: finds the text of the run's secrets in files. */
struct sandbox_secret_parts;
int sandbox_secrets_load_parts(const struct sandbox_secret_parts **ret, struct err *e);
/* Returns -EPERM if the open file contains a secret. `path` is for the message. */
int sandbox_secrets_search(const struct sandbox_secret_parts *parts, int fd, uint64_t size,
                           const char *path, struct err *e);

/* sys_secrets_env.c: adds the run's secret variables to env, which must have space for
 * SANDBOX_SECRETS_MAX more entries. Their text is in *ret_pages until sandbox_secrets_forget(). */
int sandbox_secrets_env(void **ret_pages, char **env, struct err *e);
void sandbox_secrets_forget(void **pages);

/* sys_secrets_mask.c: adds the run's secrets to *mask, as sandbox_mask_add() does. */
int sandbox_secrets_make_mask(struct sandbox_mask **mask, struct err *e);

/* What the job process reports through exec_pipe. */
struct job_error {
    int32_t rc;
    int32_t exit_code; /* 125, 126 or 127; 0: the launcher closed the socket without a run */
    char text[SANDBOX_TEXT_MAX];
};

/* sys_mount.c */
int sandbox_mount_apply(const struct slot_box *box, const struct sandbox_plan *plan, struct err *e);
/* Mounts the /proc of the caller's pid namespace over the existing one, with the same masks. Call
 * it as the host's root, inside the sandbox's root. `empty` comes from sandbox_mount_empty(). */
int sandbox_mount_proc(int empty, struct err *e);
/* Returns one bit for each entry of sandbox_masked_proc that needs no mask, because this kernel
 * lacks the file or already denies jobs access to it. Call it in the launcher's root. */
uint32_t sandbox_mount_proc_needless(void);
/* Opens the slot's empty directory; call it before the plan is applied. Returns the descriptor or
 * -Exxx. */
int sandbox_mount_empty(void);
/* Gives the spawner its own mount namespace: unmounts what only the launcher needs, prepares the
 * slot's /dev (with terminals) and /sys, and applies `base`, the plan from sandbox_plan_slot(). */
int sandbox_mount_prepare_slot(const struct slot_box *box, const struct sandbox_plan *base,
                               struct err *e);
/* Enters the slot's network namespace, and mounts the slot's /sys, which shows that network. */
int sandbox_mount_prepare_network(const struct slot_box *box, struct err *e);
/* Mounts a new, still writable /dev for this sandbox over the slot's. Call it before the plan is
 * applied. */
int sandbox_mount_own_dev(const struct slot_box *box, struct err *e);
/* Mounts the image layer layers/<hex> read-only at l/<n>, with its owners mapped to the slot's ids.
 */
int sandbox_mount_attach_layer(const struct slot_box *box, const char *hex, unsigned n,
                               struct err *e);
int sandbox_mount_detach_layer(unsigned n);

/* cgroup v1: mounts the hierarchy with these controllers again, so that runs see the caller's
 * current cgroup. */
void sandbox_mount_group_again(const char *controllers);

/* sys_cgroup.c, only for cgroup v1: replaces the slot's memory cgroup `dir`, which must hold only
 * the caller, with a new one of the same name. `dir` then refers to the new cgroup. The old
 * cgroup's page cache stays in memory but is charged to no slot. On -Exxx nothing has changed. */
int sandbox_cgroup_renew(int dir, uint32_t slot);

/* sys_caps.c */
/* The capabilities, one bit each, that root in a job has within its user namespace. Other users in
 * the job can gain at most these through a set-uid program. With `strict` there are none. */
uint64_t sandbox_caps_of_job(bool strict);
/* Reduces the bounding set to `keep`. Needs CAP_SETPCAP, so call it before changing ids. */
int sandbox_caps_bound(uint64_t keep, struct err *e);
int sandbox_caps_drop_all(struct err *e); /* clears all sets except the bounding set */
int sandbox_caps_keep_only(uint64_t caps, struct err *e); /* sets permitted and effective */

/* sys_seccomp.c: the launcher builds the seccomp filters once. These flags select the variant. */
enum filter_kind {
    FILTER_STRICT = 1, /* also refuses chroot, ptrace and process_vm_* */
    /* Also allows the calls that build sandboxes, if they pass a secret key (sys_keyed.h). */
    FILTER_GATED = 2,
};
int sandbox_filter_build(unsigned kind, struct sock_fprog *ret, struct err *e);
/* Loads a filter built without FILTER_GATED. Needs no_new_privs or root's privileges. */
int sandbox_filter_load(const struct sock_fprog *filter, struct err *e);
/* Loads a FILTER_GATED filter, with a new random key for the calls that build sandboxes. Afterwards
 * only sandbox_seccomp_key() knows that key. *ret_listener is for sandbox_fallocate_serve(). */
int sandbox_filter_load_gated(const struct sock_fprog *filter, int *ret_listener, struct err *e);

/* sys_ipc.c: moves the caller into a new IPC namespace, unless its current one is empty. No process
 * of a run may be alive. *queues is the directory of the namespace's message queues. It is -1 at
 * first, and whenever each sandbox has to create its own namespace. */
void sandbox_ipc_renew(int *queues);

/* sys_tcp.c: descriptors for inspecting the TCP sockets of one of a slot's network namespaces. A
 * descriptor that could not be opened is negative. */
struct slot_tcp {
    int diag;        /* a sock_diag netlink socket in the namespace */
    int sockstat[2]; /* its /proc/net/sockstat and sockstat6 */
};
#define SLOT_TCP_NONE ((struct slot_tcp){ -1, { -1, -1 } })
void sandbox_tcp_open(struct slot_tcp *t); /* for the caller's network namespace */
void sandbox_tcp_close(struct slot_tcp *t);
/* Destroys all TCP connections in the namespace. No process of a run may be alive. has_listener:
 * the namespace has one IPv4 listener of ours, which stays. Returns 0 if no connection is left. */
int sandbox_tcp_end_leftovers(const struct slot_tcp *t, bool has_listener);

/* sys_userns.c: creates a slot's reusable namespaces, in a short-lived child process. */
struct userns_ids {
    uint32_t inside;  /* first of the 65,536 ids inside the namespace */
    uint32_t outside; /* the host id that `inside` maps to */
    uint32_t maker;   /* host id that owns the namespace, and so has full rights over it */
    bool single;      /* map only one user, and the one group below */
    uint32_t group_inside, group_outside;
};
/* Creates a user namespace and, unless ret_netns is NULL, a network namespace that it owns.
 * pids_max limits the processes of all its ids together; 0: no limit. */
int sandbox_userns_make(const struct userns_ids *ids, uint64_t pids_max, int *ret_userns,
                        int *ret_netns, struct err *e);

/* Creates another network namespace, owned by the slot's user namespace, with only a loopback that
 * is up. sys_nat.c adds the interface for network nat. */
int sandbox_userns_netns(int userns, int *ret_netns, struct err *e);

/* sys_rlimit.c: sets the job's rlimits. Failures are ignored: a host may forbid raising a limit. */
void sandbox_rlimits_apply(const struct sandbox_limits *l, bool limit_nproc);
/* Sets RLIMIT_MEMLOCK. Call it in the set-up process, which may still raise a hard limit. */
void sandbox_rlimit_memlock(const struct sandbox_spec *s);
/* Sets the rlimits for pending signals and processes that will apply to all ids of a new user
 * namespace together. Call it before creating the namespace. pids_max 0: no process limit. */
void sandbox_rlimits_of_namespace(uint64_t pids_max);
void sandbox_rlimit_raise_nofile(void);
/* Lifts a hard core limit of 0, as sudo sets it, under which no job could get the limit 1. */
void sandbox_rlimit_raise_core(void);

/* sys_pump.c: copies stdout and stderr from their pipes to their files. */
struct pump_stream {
    int pipe; /* -1 after end of file */
    int file;
    int tail; /* the file stderr.tail; stderr only */
    enum sandbox_stream id;
    uint64_t total, kept;
    uint64_t cap;              /* most bytes to keep; stdout only */
    struct log_shape shape;    /* stderr only */
    struct sandbox_mask *mask; /* stderr only; may be NULL */
    uint64_t admitted;         /* the disk's budget has allowed the stream this size */
    uint64_t marked_us;
    bool truncated;
    int error; /* the first write error; later bytes are dropped */
};
struct pump {
    struct pump_stream out, err;
    int index;
    uint64_t index_len;
    int null_fd;
    uint64_t min_free_bytes; /* store.min_free_bytes */
};
/* If stdout could not be stored, frees nearly all of its file. Sets r's reason and text too, unless
 * the run has ended for another cause. */
void sandbox_pump_give_up(struct pump *p, struct sandbox_result *r);
void sandbox_pump_init(struct pump *p, const struct sandbox_job *job);
/* Updates r's disk peaks from the current usage of the sandbox's root file system. With `hits`,
 * also sets the enum sandbox_hit bits of file systems that are full. Runs inside the sandbox. */
void sandbox_hits_check(const struct sandbox_spec *spec, struct sandbox_result *r, bool hits);
/* Updates r's disk peaks, and returns the microseconds until the next call is due. With
 * `guards_disk` it also flags a full disk, and records the peaks in the file `exit`. */
uint64_t sandbox_hits_sample_disk(const struct sandbox_job *job, struct sandbox_result *r);
/* Answers the call that waits at job->listener, and may set SANDBOX_HIT_REFUSED. */
void sandbox_fallocate_serve(const struct sandbox_job *job, struct sandbox_result *r);
/* For a worker's init: records in the file `exit` that a fallocate() does not fit. */
void sandbox_hits_note_refusal(const struct sandbox_job *job);
/* For a worker's init. After sandbox_hits_watch_log(), each write to the log raises SIGIO if the
 * worker has a cache. sandbox_hits_note_full_cache() then updates r's fullest cache, and records
 * in the file `exit` when a cache was last full. */
void sandbox_hits_watch_log(const struct sandbox_job *job);
void sandbox_hits_note_full_cache(const struct sandbox_job *job, struct sandbox_result *r);
/* For the launcher: adds to *f what init has recorded of the disk's peaks, and of a refusal or a
 * full cache since since_mono_us. */
void sandbox_hits_recall(int run_dir, uint64_t since_mono_us, struct sandbox_fullness *f);
/* What the processes do that have outlived the job's own. A reader is a process whose stdin is a
 * pipe. Here it counts only if that pipe is closed, and no server has it too. */
struct sandbox_work {
    /* A process that computes or waits for a disk, or a reader with input left or a TCP connection;
     * or 0. */
    pid_t busy;
    pid_t reader;          /* any reader; or 0 */
    uint64_t readers_hash; /* changes whenever a reader has run */
};
/* These run in init. */
struct sandbox_work sandbox_find_work(void);
void sandbox_kill_all_but_readers(void);
/* Lets the launcher measure how full a live sandbox's file systems are, through its init's /proc
 * entry. Values that cannot be read stay 0. */
/* `caches` has a path with its NUL for each of the spec's mounts; that of a volume is empty. */
void sandbox_hits_from_outside(int64_t init_pid, bool on_disk, struct str caches,
                               struct sandbox_fullness *ret);
/* Copies the job's progress or response file into the file `exit`, if its text has changed. Runs
 * inside the sandbox. */
void sandbox_note_take(int exit_fd, enum sandbox_note_kind kind);
/* Moves the pipe's waiting bytes to the file, a few MiB at most. Returns 1 if it moved any, else 0.
 * At end of file it sets s->pipe to -1. */
int sandbox_pump_step(struct pump *p, struct pump_stream *s);
/* Moves what is left in stderr's pipe, and what its mask has held back. */
void sandbox_pump_drain_log(struct pump *p);
/* Like sandbox_pump_step(), for bytes in memory that were written at wall_us. Returns s->error. */
int sandbox_pump_put(struct pump *p, struct pump_stream *s, struct str bytes, int64_t wall_us);

#endif
