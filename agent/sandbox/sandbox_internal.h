/*
 * sandbox_internal - pure declarations shared by this folder and its unit tests: a sandbox's mount
 * plan, user look-up, the log's layout and file formats. sys_sandbox.h declares the impure part.
 */
#ifndef AGENT_SANDBOX_SANDBOX_INTERNAL_H
#define AGENT_SANDBOX_SANDBOX_INTERNAL_H

#include "agent/sandbox/sandbox.h"
#include "agent/sandbox/sandbox_msg.h"
#include "common/cur.h"

uint64_t sandbox_checksum(const void *p, size_t n);
/* Copies text to dst, truncating it to fit. */
void sandbox_text(char dst[SANDBOX_TEXT_MAX], const char *text);
void sandbox_put_le(uint8_t *p, uint64_t v, size_t bytes);

/* ---- egress destinations ---- */

/* Checks the list's length and each entry's range. Returns 0, or -EINVAL with a message in e. */
int sandbox_egress_check(const struct sandbox_egress *g, struct err *e);
void sandbox_egress_encode(const struct sandbox_egress *g, struct buf *out);
/* Checks only lengths; call sandbox_egress_check() afterwards. Malformed input sets c->failed. The
 * caller frees ret->nets with mem_free(). */
void sandbox_egress_decode(struct cur *c, struct sandbox_egress *ret);

/* ---- secrets ---- */

struct sandbox_secret_at {
    char file[SANDBOX_SECRET_NAME_MAX + 1];
    uint64_t at; /* offset of the contents in the memory file */
    uint32_t len;
    uint16_t mode;
};
/* Lists the secrets in a memory file that sandbox_secrets_encode() wrote, given the file's header
 * and total size. Returns 0 or -EBADMSG. */
int sandbox_secrets_decode(const uint8_t head[SANDBOX_SECRETS_HEAD], uint64_t size,
                           struct sandbox_secret_at v[SANDBOX_SECRETS_MAX], size_t *ret_n);

/* ---- the mount plan: the steps that build a sandbox's file tree, in a new mount namespace ---- */

enum plan_op {
    PLAN_TMPFS = 1, /* mount a tmpfs at path, with size, inodes and mode */
    PLAN_DISK,      /* attach the detached mount fd at path */
    PLAN_SECRETS,   /* like PLAN_TMPFS, for a run's secrets */
    PLAN_DIR,       /* create the directory path with mode, owned by the sandbox's root */
    PLAN_FILE,      /* create the file path with mode and the contents text */
    PLAN_LINK,      /* create a symbolic link at path that points to text */
    PLAN_OVERLAY,   /* mount an overlay at path with the options in text; uses nosuid */
    PLAN_MOVE,      /* move the mount at text, with its submounts, to path */
    PLAN_PROC,      /* mount the new pid namespace's /proc at path */
    /* Mount the process's own cgroup at path, read-only: cgroup v2 if text is "", else the cgroup
     * v1 hierarchy with the controllers in text. A failure is ignored. */
    PLAN_CGROUP,
    PLAN_SEAL,     /* make the mount at path read-only */
    PLAN_MASK,     /* cover path, if it exists, so that it reads as empty */
    PLAN_READONLY, /* make path and everything below it read-only, if it exists */
    PLAN_HOSTNAME, /* set the host name to text */
    PLAN_ROOT,     /* move path on top of all mounts, and make it the root and working directory */
};

struct plan_step {
    enum plan_op op;
    const char *path; /* relative to the root of the spawner's mount namespace */
    const char *text;
    uint64_t size;
    uint64_t inodes;
    uint32_t mode;
    int fd;
    bool nosuid; /* ignore set-uid bits and file capabilities */
};

enum { PLAN_STEPS_MAX = 96, PLAN_TEXT_MAX = 32768, PLAN_OPTIONS_MAX = 4095 };

struct sandbox_plan {
    struct plan_step steps[PLAN_STEPS_MAX + 1]; /* the extra step absorbs writes on overflow */
    size_t len;
    char text[PLAN_TEXT_MAX]; /* storage for the steps' non-static strings */
    size_t text_len;
    int error;
};

/* The inputs of a sandbox's mount plan that do not come from its spec. */
struct plan_facts {
    uint32_t proc_needless;  /* bit i: sandbox_masked_proc[i] needs no mask on this host */
    const unsigned *layers;  /* for each of spec->layers, the n of its mount point "l/<n>" */
    const char *payload_dir; /* relative path of the top layer with the payload, or NULL */
    bool strict;             /* sandbox.strict: ignore the image's set-uid bits */
    bool is_rootless;        /* the overlay is mounted in a user namespace */
    bool groups_v2;          /* the sandbox has a cgroup v2 leaf of its own */
    int disk;                /* with limits.on_disk: the detached mount of the run's disk */
};

/* The inputs of a slot's mount plan, which are the same for all runs in that slot. The strings must
 * outlive the plan. */
struct plan_slot {
    uint32_t slot;
    const char *resolv_conf; /* the text of /etc/resolv.conf */
    const char *resolv_nat;  /* the text of /etc/resolv.conf for runs on network nat */
    /* the spawner's /proc/self/cgroup; it names the slot's cgroups under cgroup v1 */
    struct str groups;
};
/* Plans the mounts that are made once per slot: the shared base layers "b/own" and (for network
 * nat) "b/nat", and the slot's cgroup v1 directories in /sys. Returns 0 or -E2BIG. */
int sandbox_plan_slot(const struct plan_slot *s, struct sandbox_plan *p, struct err *e);
/* Does this plan from sandbox_plan_slot() mount cgroup v1 hierarchies? If so, it must be applied in
 * a new cgroup namespace. */
bool sandbox_plan_has_groups(const struct sandbox_plan *p);
/* Where cgroups are mounted in a sandbox. Each cgroup v1 hierarchy gets a directory named after all
 * its controllers. */
#define PLAN_GROUPS "sys/fs/cgroup"
enum { PLAN_GROUP_CAP = 160 };
/* Returns the directory name of the cgroup v1 hierarchy that has the memory controller; "" if the
 * plan mounts none. */
const char *sandbox_plan_memory_group(const struct sandbox_plan *p);
/* Plans a sandbox's mounts into *p. Returns -E2BIG if there are too many steps or too much text. */
int sandbox_plan_make(const struct sandbox_spec *s, const struct plan_facts *f,
                      struct sandbox_plan *p, struct err *e);
/* Writes the text of /etc/hosts to dst and returns its length. */
enum { SANDBOX_HOSTS_CAP = 400 };
size_t sandbox_plan_hosts(const char *hostname, char dst[SANDBOX_HOSTS_CAP]);
/* NULL-terminated lists of the paths in /proc and /sys that are masked or made read-only. Each
 * sandbox's plan uses the /proc lists, and the slot's prepared /sys mount uses the /sys list. */
extern const char *const sandbox_masked_proc[];
extern const char *const sandbox_masked_sys[];
extern const char *const sandbox_readonly_proc[];
/* Where a run on network nat finds its resolver, inside its own network namespace. */
#define SANDBOX_DNS_ADDR "127.0.0.53"
/* Derives the resolv.conf of a run on network nat from the host's: SANDBOX_DNS_ADDR replaces the
 * nameserver lines, and the other lines are kept. */
void sandbox_resolv_nat(struct str text, struct buf *out);
/* Copies the first 8 KiB of the host's resolv.conf without its comments, for runs on the host's
 * network. Resolvers on the host's loopback (systemd-resolved) are reachable there, so they
 * stay. */
void sandbox_resolv_filter(struct str text, struct buf *out);

/* ---- prepared sandboxes: built ahead of time for any run of the same "kind" ---- */

enum {
    POOL_WINDOW_MS = 30000,
    POOL_IDLE_MS = 60000,
    POOL_BURST_MS = 25, /* roughly the time needed to build a few sandboxes */
    POOL_BAD_MS = 10000 /* pause after a sandbox of a kind failed to build */
};

/* Can this spec's sandbox be built ahead of time? Not if it needs a disk, mounts or devices, a
 * worker or terminal socket, or ports. */
bool sandbox_pool_has_kind(const struct sandbox_spec *s);
/* Are two specs of the same kind, so that one prepared sandbox fits both? Compares the layers,
 * user, working directory, network, file system sizes, use of secrets and links to them, volume
 * directories, results folder and process_one. */
bool sandbox_pool_same(const struct sandbox_spec *a, const struct sandbox_spec *b);

/* Recent demand for one kind of sandbox, that is, for specs that sandbox_pool_same() finds alike.
 * Initialize it with zeroes. */
struct pool_use {
    uint64_t used_ms; /* when the last run began */
    uint64_t since_ms;
    uint64_t burst_ms;
    uint32_t live;  /* runs that are live now */
    uint32_t burst; /* runs started since burst_ms */
    /* The highest value of `live` or `burst` in the current window of POOL_WINDOW_MS, which began
     * at since_ms, and in the window before. */
    uint32_t peak, peak_before;
};
void sandbox_pool_begin(struct pool_use *u, uint64_t now_ms);
void sandbox_pool_end(struct pool_use *u);
/* How many sandboxes of this kind should be ready: the recent peak of concurrent runs or of runs
 * started in one burst. Returns 0 after POOL_IDLE_MS without a run. */
uint32_t sandbox_pool_wanted(struct pool_use *u, uint64_t now_ms);

/* ---- users of an image ---- */

enum { SANDBOX_GROUPS_MAX = 256, SANDBOX_PASSWD_MAX = 1 << 20, SANDBOX_PASSWD_LINES = 65536 };

struct sandbox_user {
    uint32_t uid;
    uint32_t gid;
    uint32_t groups[SANDBOX_GROUPS_MAX];
    size_t groups_len;
    char home[256]; /* "/" when unknown */
    bool homeless;  /* a non-root user that /etc/passwd does not list */
    bool unnamed;   /* like `homeless`, but only if /etc/passwd is not empty */
};
/* Resolves `user` (as written in an image's config) against the image's passwd and group files,
 * which are "" if missing. -ENOENT: no such user or group. -EINVAL: an id above 65535, or
 * malformed. */
int sandbox_user_find(const char *user, struct str passwd, struct str group,
                      struct sandbox_user *ret, struct err *e);

/* ---- the two files that store a run's log (its stderr) ---- */

/* The file `stderr` holds the log's first `head` bytes. The file `stderr.tail` holds a header, then
 * a ring buffer with the most recent of the later bytes. */
enum { LOG_HEADER = 32, LOG_MARK_MAX = 96 };

struct log_shape {
    uint64_t head; /* capacity of the file `stderr` */
    uint64_t ring; /* capacity of the ring buffer */
};
struct log_shape sandbox_log_shape_of(uint64_t log_bytes);
/* Returns how many of the oldest bytes in the log's full ring buffer readers must skip while the
 * run is live, because init may overwrite them at any moment. init writes at most half as many at a
 * time (but at least one). */
uint64_t sandbox_log_margin(const struct log_shape *s);
void sandbox_log_header_encode(const struct log_shape *s, uint64_t total, uint8_t dst[LOG_HEADER]);
int sandbox_log_header_decode(const uint8_t src[LOG_HEADER], struct log_shape *ret,
                              uint64_t *ret_total);

/* Where the byte at position pos of a log of `total` bytes is stored. */
enum log_where { LOG_HEAD, LOG_GAP, LOG_RING, LOG_END };
struct log_chunk {
    enum log_where where;
    uint64_t offset; /* offset in the file; for LOG_RING, counted from the header's end */
    uint64_t n;      /* contiguous bytes from there; for LOG_GAP, the number of lost bytes */
};
struct log_chunk sandbox_log_locate(const struct log_shape *s, uint64_t total, uint64_t pos,
                                    bool live);
/* Writes the "bytes left out" marker that readers see in place of a gap. Returns its length, which
 * is below LOG_MARK_MAX. */
size_t sandbox_log_mark(uint64_t lost, char dst[LOG_MARK_MAX]);

/* An entry of the file `index`: the stream's bytes from `offset` on were written at wall_us. */
enum { INDEX_ENTRY = 16, INDEX_ENTRIES_MAX = 262144, INDEX_STEP_US = 10000 };
void sandbox_index_entry_encode(enum sandbox_stream s, int64_t wall_us, uint64_t offset,
                                uint8_t dst[INDEX_ENTRY]);
void sandbox_index_entry_decode(const uint8_t src[INDEX_ENTRY], enum sandbox_stream *ret_s,
                                int64_t *ret_wall_us, uint64_t *ret_offset);

/* For a run that a worker executed, the file `exit` also holds the worker's id and which of the
 * worker's runs this was. They lie between the job's stored progress text and response text (see
 * sys_notes.c). */
enum { ANSWER_WORKER_AT = 896, ANSWER_SIZE = ANSWER_WORKER_AT + sizeof(struct ulid) + 4 };
_Static_assert(ANSWER_SIZE <= (int)SANDBOX_RESPONSE_AT, "before the response");
void sandbox_answer_encode(const struct sandbox_answer *a, uint8_t dst[ANSWER_SIZE]);

/* ---- the launcher's own files in a run's directory ---- */

/* The state file `sandbox`: what a restarted launcher needs to adopt a live run. */
struct sandbox_state {
    char boot_id[37];
    uint32_t slot;
    int64_t pid; /* 0: not started yet */
    uint64_t start_ticks;
    int64_t started_wall_us;
    uint64_t setup_us;
    uint32_t kind;
    bool peak_was_reset;
    bool nat;           /* the run is on network nat */
    uint32_t rdt_group; /* the number of its resctrl monitoring group plus 1; 0: none */
    enum sandbox_cache_class cache;
    /* How many forks the slot's cgroup had refused before the run began, modulo STATE_REFUSED_MAX +
     * 1. pids_known is false if the counter was not read, as by release 0.2.0. */
    uint32_t pids_refused;
    bool pids_known;
    bool has_no_retry;     /* as in the spec */
    uint32_t reserved_mib; /* memory reservation of a run that may grow; 0: its limit is fixed */
    struct telemetry_reading base;
    uint32_t layers_len;
    struct digest layers[SANDBOX_LAYERS_MAX];
};
enum { STATE_REFUSED_MAX = (1 << 21) - 1 };
enum { STATE_MAX = 128 + 8 * SANDBOX_READING_WORDS + 72 * SANDBOX_LAYERS_MAX };
size_t sandbox_state_encode(const struct sandbox_state *s, uint8_t dst[STATE_MAX]);
int sandbox_state_decode(const void *p, size_t n, struct sandbox_state *ret);

/* Explains a failure by the limits that the run reached: writes the names of the bits in r->hits to
 * r->text. Does so only if the program failed by itself and r->text is empty. */
void sandbox_hits_say(struct sandbox_result *r);

/* The file `usage`: a run's resource counters at its start and at its end. */
enum { USAGE_SIZE = 8 + 8 + 2 * 8 * SANDBOX_READING_WORDS + 8 };
void sandbox_usage_encode(const struct sandbox_usage *u, uint8_t dst[USAGE_SIZE]);
int sandbox_usage_decode(const void *p, size_t n, struct sandbox_usage *ret);

#endif
