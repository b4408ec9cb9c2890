/*
 * sys_sandbox - what the shells of this folder share: the spawner and init side. One file per
 * kernel feature; sys_launcher.h has the launcher's own.
 *
 * Who runs what: the launcher forks one spawner per slot (sys_spawner.c). For a run the spawner
 * clones the set-up process, which builds the sandbox (sys_mount.c), forks the job's first process
 * (sys_job.c) and becomes init (sys_init.c, sys_pump.c). None of them ever returns to main().
 */
#ifndef AGENT_SANDBOX_SYS_SANDBOX_H
#define AGENT_SANDBOX_SYS_SANDBOX_H

#include <linux/filter.h>
#include <poll.h>
#include <signal.h>
#include <sys/types.h>

#include "agent/sandbox/sandbox_internal.h"
#include "common/sys/sys.h"

enum { IDS_PER_SLOT = 65536, SLOT_LAYERS_MAX = 160 };
/* A run may find so much of its slot's memory still in use. */
enum { SLOT_LITTLE_BYTES = 2 * 1024 * 1024 };

/* Everything about a slot that its spawner needs; filled by the launcher before the fork. */
struct slot_box {
    uint32_t slot;
    uint32_t root_id;    /* the host's id of root inside */
    uint32_t init_id;    /* init's own: in no job's map; it owns userns */
    uint32_t storage_id; /* the first id of files in layers/ */
    uint32_t agent_gid;
    int sock;         /* reports to the launcher, requests from it */
    int userns;       /* ids 0 to 65535 -> root_id …; made by init_id */
    int idmap;        /* storage_id … -> root_id …, for mounts */
    int netns;        /* empty, loopback up, owned by userns */
    int host_netns;   /* -1: not allowed */
    int memory_dir;   /* v1 memory group, to reclaim leftover page cache; -1 */
    bool limit_nproc; /* no pids controller: RLIMIT_NPROC has to do */
    bool strict;      /* sandbox.strict: root in a job has no rights */
    int job_oom_score;
    const struct sock_fprog *filter;
    const char *resolv_conf;
};

/* Launcher to spawner. */
enum spawn_kind {
    SPAWN_BUILD = 1,  /* with those descriptors that it has, in the order of enum spawn_fd */
    SPAWN_CLEAN = 2,  /* removes all that the last run left, and answers */
    SPAWN_FORGET = 3, /* a layer */
    SPAWN_HOLD = 4,   /* with a dead sandbox's mount namespace; CLEAN or DROP follows */
    SPAWN_DROP = 5,   /* closes that namespace, and says nothing */
};
enum spawn_fd {
    SPAWN_FD_SPEC, /* what the sandbox is built from: no arguments, no environment */
    SPAWN_FD_SOCK, /* the sandbox's own: its run comes over it, its reports go */
    SPAWN_FD_STDOUT,
    SPAWN_FD_STDERR,
    SPAWN_FD_TAIL,
    SPAWN_FD_INDEX,
    SPAWN_FD_EXIT,
    SPAWN_FD_CGROUP, /* v2 only */
    SPAWN_FD_NET,    /* network nat: the namespace to run in */
    SPAWN_FD_FILES,  /* for its results */
    /* For an outfit; the spawner closes them before the clone. */
    SPAWN_FD_INVENTORY,
    SPAWN_FD_DISKS,
    SPAWN_FD_HOST_MOUNTS,
    SPAWN_FD_HOST_ROOT,
    SPAWN_FD_STORAGE_USERNS, /* maps the ids that volumes without an owner have on disk */
    SPAWN_FDS_MAX
};
struct spawn_request {
    uint32_t kind;
    uint32_t ahead;         /* BUILD: it says PREPARED before its run comes */
    uint32_t payload_layer; /* BUILD: dir/in is the topmost layer */
    uint32_t has;           /* BUILD: a bit for each enum spawn_fd that comes along */
    uint32_t freeing;       /* BUILD: the disk of a run that has ended is still being freed */
    uint64_t disks_bytes;   /* BUILD: of all live runs, this one's too */
    uint32_t proc_needless; /* BUILD: see struct plan_facts */
    char dir[SANDBOX_DIR_CAP];
    char hostname[64];   /* BUILD: "": the spec's */
    struct digest layer; /* SPAWN_FORGET */
};

/* Launcher to a built sandbox, with the run's spec and, when it is to be copied in, its payload. */
enum start_fd { START_FD_SPEC, START_FD_PAYLOAD, START_FDS_MAX };
struct start_request {
    uint64_t arrival_us;    /* monotonic */
    uint64_t payload_bytes; /* of START_FD_PAYLOAD */
    uint32_t has_payload;
    int32_t isolated; /* for a run that wants its cores' siblings: 0, or -Exxx when it has not */
};

/* Spawner to launcher, and over the sandbox's own socket from PREPARED on. */
enum report_kind {
    REPORT_READY = 1,   /* the spawner waits for requests */
    REPORT_CLONED = 2,  /* pid; with its pidfd */
    REPORT_STARTED = 3, /* the job's program runs; with the sandbox's mount namespace */
    REPORT_FAILED = 4,  /* the spawner could not clone: rc, text */
    REPORT_CLEANED = 5,
    REPORT_PREPARED = 6, /* waits for its run; uid, gid; with its UTS namespace, and the directory
                            for secrets if it has one */
    REPORT_ENDED = 7,    /* the record is written, and init is alone: record; of what was over at
                            once, also all that STARTED says */
    REPORT_DOOR = 8,     /* a worker's, before all others; with its door and the pipe of its log */
    REPORT_PORT = 9,     /* before PREPARED; with the listening socket of one of the spec's ports */
};
struct slot_report {
    uint32_t kind;
    int32_t rc;
    int64_t pid;
    int64_t wall_us;
    uint64_t setup_us;
    uint32_t attached; /* layers that were not attached before */
    uint32_t uid, gid; /* PREPARED: the job's, as the sandbox counts */
    union {
        char text[SANDBOX_TEXT_MAX];         /* READY, FAILED */
        uint8_t record[SANDBOX_RECORD_SIZE]; /* ENDED */
    };
};

/* One sandbox, in the spawner and below. */
/* The extensions that are init's children. The job's process fills this in before its exec. */
struct sandbox_extensions {
    size_t len;
    pid_t pids[SANDBOX_EXTENSIONS_MAX];
    char names[SANDBOX_EXTENSIONS_MAX][SANDBOX_EXTENSION_NAME_CAP];
    pid_t command_group;
    char ended[SANDBOX_TEXT_MAX]; /* init's sentence about the first that ended too early; "" */
};

struct sandbox_job {
    const struct slot_box *box;
    struct spawn_request request;
    struct start_request start;
    struct sandbox_spec spec; /* what it was built from, then the run's */
    struct sandbox_plan plan;
    int fd[SPAWN_FDS_MAX];
    struct attachments *attachments; /* sys_data.h; NULL: it needs none */
    /* In the set-up process: */
    int null_fd;
    int uts;        /* its UTS namespace; -1 */
    int in_pipe[2]; /* only with SANDBOX_DOOR_TERMINAL; else -1 */
    int out_pipe[2];
    int err_pipe[2];
    int exec_pipe[2]; /* errors of the job process before exec; closed by exec */
    /* process_one only: an empty directory for masks; init's end, and the job process's, of the
     * socket over which they take turns. */
    int empty_fd, turn[2];
    /* Files that the run fills in, opened where nothing of the image can be in the way. */
    int hostname_fd, hosts_fd, payload_in, payload_out; /* payload_out: -1, it is a layer */
    int secrets_fd;   /* the directory for secrets; -1: it has none */
    void *secret_env; /* pages with the job's secret variables until its exec; NULL: none */
    int retry_fd;     /* init's: what the job may say of its next attempt */
    int dial_fd;      /* init's end of a door that dials, or of a terminal's; -1 */
    struct sandbox_extensions extensions;
    /* When the job's process went to its exec: init may wake much later. */
    uint64_t exec_mono_us;
    int64_t exec_wall_us;
    char run_spec[SANDBOX_SPEC_MAX];
};

/* Signals from the launcher to init: queued, with sigval. */
#define INIT_SIGNAL SIGRTMIN
enum init_order { INIT_STOP = 1 << 8, INIT_OOM = 3 << 8 }; /* an older init knows them, too */

/* sys_spawner.c: the slot's own process, executed with these descriptors by the launcher's child:
 * from SPAWNER_FD on, as here, and the box (its bytes, the filter's, resolv.conf) in a memory file.
 * Never returns. */
enum spawner_fd {
    SPAWNER_SOCK,
    SPAWNER_USERNS,
    SPAWNER_IDMAP,
    SPAWNER_NETNS,
    SPAWNER_HOST_NETNS, /* may be missing */
    SPAWNER_MEMORY,     /* may be missing */
    SPAWNER_EXE,        /* the mount that it was executed from */
    SPAWNER_BOX,
    SPAWNER_FDS
};
enum { SPAWNER_FD = 10 };
int sandbox_spawner_exec(const struct slot_box *box, int exe_tree, struct err *e);

/* sys_init.c: set-up process, then pid 1; never returns. */
void sandbox_init_main(struct sandbox_job *job) __attribute__((noreturn));
/* The caller becomes this user, without a capability. */
int sandbox_init_confine(uint32_t id, struct err *e);

/* sys_job.c: the job's first process (of a struct sandbox_job), from clone() to exec; never
 * returns. It shares init's memory until exec, so only one of both may run: init waits at exec_pipe
 * meanwhile. */
int sandbox_job_main(void *arg);
/* The caller becomes root of the job's user namespace, and forgets the gate's key. */
int sandbox_job_enter(int userns, struct err *e);
/* As that root: who the spec's user is in the image. */
int sandbox_job_user(const struct sandbox_spec *s, struct sandbox_user *ret, struct err *e);

/* sys_door.c: init keeps the door, a worker's log and the ports' sockets under these numbers, for a
 * later launcher. */
enum { INIT_FD_DOOR = 200, INIT_FD_LOG = 201, INIT_FD_PORTS = 202 };
/* In the sandbox's network, once its pipes are there: makes the door and gives it to the launcher.
 */
int sandbox_door_open(struct sandbox_job *job, struct err *e);
void sandbox_door_serve(int dial_fd); /* answers what the agent has asked for */
/* In the sandbox's network: listens at the spec's ports, and gives the sockets to the launcher. */
int sandbox_ports_open(const struct sandbox_job *job, struct err *e);
/* Waits up to a second until the agent has accepted all connections that the job made. */
void sandbox_ports_drain(const struct sandbox_job *job);

/* sys_terminal.c: init relays between a debug run's standard streams and its door. */
enum { TERMINAL_POLLS = 4 };
/* Before the door is made: the job's stdin, and with spec.pty a terminal in place of its pipes. */
int sandbox_terminal_open(struct sandbox_job *job, struct err *e);
void sandbox_terminal_polls(const struct sandbox_job *job, struct pollfd p[TERMINAL_POLLS]);
/* Moves what poll() has found. False: the agent has just hung up. */
bool sandbox_terminal_step(struct sandbox_job *job, const struct pollfd p[TERMINAL_POLLS]);
/* The job has ended: sends the rest of its output, unless the agent takes none for ten seconds. */
void sandbox_terminal_drain(struct sandbox_job *job);

/* sys_links.c: in the job's process, while that is root inside. */
int sandbox_links_to_secrets(const struct sandbox_spec *s, const struct sandbox_user *u,
                             struct err *e);

/* sys_extensions.c: in the job's process, right before its exec. hosts: /etc/hosts, to write to. */
int sandbox_extensions_start(struct sandbox_job *job, char **env, int hosts, struct err *e);
/* In init, of a child that it has reaped. True: that was an extension, and x->ended says so. */
bool sandbox_extensions_ended(struct sandbox_extensions *x, pid_t pid, int status);

/* sys_results.c: writes what is in the folder to `out` as a tar file, and says in *r how much that
 * is. -E2BIG: it is too much; `out` is empty after any failure. */
int sandbox_results_pack(const char *folder, int out, uint64_t bytes_max, struct sandbox_result *r,
                         struct err *e);

/* sys_secrets_env.c: adds the run's secrets that are variables to env, which has room for
 * SANDBOX_SECRETS_MAX more. *ret_pages has them until somebody forgets it. */
int sandbox_secrets_env(void **ret_pages, char **env, struct err *e);
void sandbox_secrets_forget(void **pages);

/* What the job process reports through exec_pipe. */
struct job_error {
    int32_t rc;
    int32_t exit_code; /* 125, 126 or 127; 0: the launcher is gone, or wants no run here */
    char text[SANDBOX_TEXT_MAX];
};

/* sys_mount.c */
int sandbox_mount_apply(const struct slot_box *box, const struct sandbox_plan *plan, struct err *e);
/* In the sandbox's root, as the host's root: the /proc of the caller's pid namespace covers the one
 * that is there, and is masked as that. `empty`: the empty directory of sandbox_mount_empty(). */
int sandbox_mount_proc(int empty, struct err *e);
/* In the launcher's root: a bit for each of sandbox_masked_proc that this kernel does not have, or
 * closes to a job by itself. */
uint32_t sandbox_mount_proc_needless(void);
/* Before the plan is applied: a descriptor, or -Exxx. */
int sandbox_mount_empty(void);
/* The spawner's own namespace: drops what the launcher needs, makes the templates dev (with its
 * terminals) and sys, and what sandbox_plan_slot() says. */
int sandbox_mount_prepare_slot(const struct slot_box *box, const struct sandbox_plan *base,
                               struct err *e);
/* Before the plan is applied: a /dev of this sandbox's own covers the slot's, and is still
 * writable.
 */
int sandbox_mount_own_dev(const struct slot_box *box, struct err *e);
/* layers/<hex> becomes l/<n>, read-only, with the slot's ids as owners. */
int sandbox_mount_attach_layer(const struct slot_box *box, const char *hex, unsigned n,
                               struct err *e);
int sandbox_mount_detach_layer(unsigned n);

/* v1: what runs see of the hierarchy with these controllers becomes the caller's present group. */
void sandbox_mount_group_again(const char *controllers);

/* sys_cgroup.c: v1: the caller, alone in the slot's memory group `dir`, gets a fresh one of the
 * same name, and so does that descriptor. What the old one counted stays in the page cache and
 * counts for nobody. 0 or -Exxx: all is as it was. */
int sandbox_cgroup_renew(int dir, uint32_t slot);

/* sys_caps.c */
/* A bit for each capability, in this user namespace. What root in a job has, and any of its
 * processes may get by a set-uid program; strict: nothing. */
uint64_t sandbox_caps_of_job(bool strict);
/* Only these stay in the bounding set. Needs CAP_SETPCAP: before the ids change. */
int sandbox_caps_bound(uint64_t keep, struct err *e);
int sandbox_caps_drop_all(struct err *e); /* ambient, inheritable, permitted, effective */
int sandbox_caps_keep_only(uint64_t caps, struct err *e); /* permitted and effective */

/* sys_seccomp.c: built once by the launcher. */
enum filter_kind {
    FILTER_STRICT = 1, /* without the calls that root in a job has, and debuggers */
    FILTER_GATED = 2,  /* a slot's: who knows its key may build sandboxes (sys_keyed.h) */
};
int sandbox_filter_build(unsigned kind, struct sock_fprog *ret, struct err *e);
/* Of one without gates. Needs no_new_privs, or root's rights. */
int sandbox_filter_load(const struct sock_fprog *filter, struct err *e);
/* Of one with gates: draws the key, which only sandbox_seccomp_key() keeps. */
int sandbox_filter_load_gated(const struct sock_fprog *filter, struct err *e);

/* sys_ipc.c: moves the caller into a new IPC namespace, unless its own is empty; no process of a
 * run may live. *queues is the directory of its message queues. -1, also at first: a sandbox needs
 * a new namespace. */
void sandbox_ipc_renew(int *queues);

/* sys_tcp.c: the TCP sockets of one of a slot's network namespaces. A descriptor that could not be
 * opened is negative. */
struct slot_tcp {
    int diag;        /* sock_diag in the namespace */
    int sockstat[2]; /* its /proc/net/sockstat and sockstat6 */
};
#define SLOT_TCP_NONE ((struct slot_tcp){ -1, { -1, -1 } })
void sandbox_tcp_open(struct slot_tcp *t); /* for the caller's network namespace */
void sandbox_tcp_close(struct slot_tcp *t);
/* Ends all connections; no process of a run may live. has_listener: one IPv4 listener of our own is
 * there, and stays. 0: none is left. */
int sandbox_tcp_end_leftovers(const struct slot_tcp *t, bool has_listener);

/* sys_userns.c: pooled namespaces, made in a short-lived child. */
struct userns_ids {
    uint32_t inside;  /* 65,536 ids from here on … */
    uint32_t outside; /* … are these on the host */
    uint32_t maker;   /* the host's id that owns the namespace: it may do everything to it */
    bool single;      /* one user instead of 65,536, and one group: */
    uint32_t group_inside, group_outside;
};
/* With a network namespace of its own unless ret_netns is NULL. pids_max: of all ids in it
 * together; 0: no limit. */
int sandbox_userns_make(const struct userns_ids *ids, uint64_t pids_max, int *ret_userns,
                        int *ret_netns, struct err *e);

/* Another network namespace of the slot's user namespace, with its loopback up and nothing else in
 * it: the base of sys_nat.c. */
int sandbox_userns_netns(int userns, int *ret_netns, struct err *e);

/* sys_rlimit.c: warnings only: a host may not let us raise. */
void sandbox_rlimits_apply(const struct sandbox_limits *l, bool limit_nproc);
/* In the set-up process, which still may raise a hard limit. */
void sandbox_rlimit_memlock(const struct sandbox_spec *s);
/* Before a user namespace is made: what all ids in it may have together. pids_max 0: no limit. */
void sandbox_rlimits_of_namespace(uint64_t pids_max);
void sandbox_rlimit_raise_nofile(void);

/* sys_pump.c: the two streams, from pipe to file. */
struct pump_stream {
    int pipe; /* -1: at its end */
    int file;
    int tail; /* log only */
    enum sandbox_stream id;
    uint64_t total, kept;
    uint64_t cap;           /* stdout */
    struct log_shape shape; /* stderr */
    uint64_t marked_us;
    bool truncated;
    int error; /* first failure to write: later bytes are dropped */
};
struct pump {
    struct pump_stream out, err;
    int index;
    uint64_t index_len;
    int null_fd;
};
void sandbox_pump_init(struct pump *p, const struct sandbox_job *job);
/* In the sandbox: takes what its file system holds now into the peaks; with `hits` also the enum
 * sandbox_hit bits of file systems that have no room. */
void sandbox_hits_check(struct sandbox_result *r, bool hits);
/* In the launcher: the same of the live sandbox whose init this is. What cannot be seen stays 0. */
void sandbox_hits_from_outside(int64_t init_pid, bool on_disk, struct sandbox_fullness *ret);
/* Copies what the job's file says now, when that is news; in the sandbox. */
void sandbox_note_take(int exit_fd, enum sandbox_note_kind kind);
/* Moves what is there, at most a few MiB. 1: moved something, 0: nothing there, and pipe is -1 at
 * the end. */
int sandbox_pump_step(struct pump *p, struct pump_stream *s);
/* The same for bytes in memory, which were written at wall_us. Returns the stream's error. */
int sandbox_pump_put(struct pump *p, struct pump_stream *s, struct str bytes, int64_t wall_us);

#endif
