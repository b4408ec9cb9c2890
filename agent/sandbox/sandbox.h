/*
 * sandbox - runs a job's processes in a sandbox of their own, and says how they ended.
 *
 * Three parties (README.md draws them): the launcher (root, one thread, sandbox_launcher_main), one
 * init per sandbox (pid 1 inside), and the agent, which asks the launcher over a socket
 * (uv_sandbox.h) and reads outputs from the run's directory (sandbox_output_…).
 *
 * What is asked for is a spec: plain values that are encoded into one bounded blob, checked again
 * by the launcher. What came of it is a result: init's exit record.
 *
 * Sizes are bytes, times microseconds (_us) or milliseconds (_ms), CPUs thousandths (_milli).
 */
#ifndef AGENT_SANDBOX_SANDBOX_H
#define AGENT_SANDBOX_SANDBOX_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/telemetry/telemetry.h"
#include "common/buf.h"
#include "common/digest.h"
#include "common/egress.h"
#include "common/err.h"
#include "common/ids.h"
#include "common/json.h"
#include "common/limits.h"
#include "common/needs.h"
#include "common/settings.h"

enum {
    SANDBOX_SPEC_MAX = 256 * 1024, /* bytes of an encoded spec */
    SANDBOX_ARGS_MAX = 4096,
    SANDBOX_ENV_MAX = 4096,
    SANDBOX_LAYERS_MAX = 127,
    SANDBOX_VOLUMES_MAX = 64,
    SANDBOX_ATTEMPT_MAX = 9999,
    SANDBOX_RETRY_MAX = 32, /* of a retry-after file, with a NUL */
    SANDBOX_TEXT_MAX = 256, /* an error sentence in a record or message, with its NUL */
    SANDBOX_SLOTS_MAX = 4096,
    SANDBOX_WEIGHT_MAX = 10000, /* of sandbox_limits.cpu_weight */
    SANDBOX_ENV_NAME_MAX = 256,
    SANDBOX_KEEP_MAX = 8 * 1024 * 1024, /* bytes of a list of layers to keep, or of runs to adopt */
    SANDBOX_EGRESS_MAX = 512,           /* destinations of a run, names resolved */
    SANDBOX_SECRETS_MAX = 16,           /* files in /run/agent/secrets */
    SANDBOX_SECRET_NAME_MAX = 128,      /* bytes of such a file's name */
    SANDBOX_SECRETS_BYTES = 1 << 20,    /* of all of a run's secrets */
    SANDBOX_INDEX_MAX = 4 * 1024 * 1024, /* bytes that are kept of a layer's content */
    SANDBOX_INVENTORY_MAX = 8 * 1024 * 1024,
    SANDBOX_DEVICES_MAX = 16 * 1024, /* bytes of the names of a run's devices */
    SANDBOX_FILES_MAX = 100000,      /* entries of a run's results */
};

/* ---- what to run ---- */

/* Pinned: in specs and in the launcher's files. */
enum sandbox_network { SANDBOX_NETWORK_NONE, SANDBOX_NETWORK_HOST, SANDBOX_NETWORK_NAT };

/* The sandbox of a worker, and that of a debug run, has a door: a socket that the agent gets. */
enum sandbox_door {
    SANDBOX_NO_DOOR,
    SANDBOX_DOOR_LISTENS,  /* a TCP socket that listens at 127.0.0.1:SANDBOX_DOOR_PORT in there */
    SANDBOX_DOOR_DIALS,    /* sandbox_door_ask() gets TCP sockets of that network from it */
    SANDBOX_DOOR_TERMINAL, /* carries stdin, stdout and stderr, of which nothing is stored */
};
enum { SANDBOX_DOOR_PORT = 9001, SANDBOX_PORTS_MAX = 1 + NEEDS_SERVICES_MAX };

/* A message on a SANDBOX_DOOR_TERMINAL, which is a SOCK_SEQPACKET socket: one of these bytes, then
 * up to SANDBOX_TERMINAL_DATA_MAX bytes of data. Shutting the socket down hangs the job up. */
enum sandbox_terminal_message {
    SANDBOX_TERMINAL_INPUT = 'i',
    SANDBOX_TERMINAL_INPUT_END = 'z',
    SANDBOX_TERMINAL_SIZE = 'w', /* rows and columns, 16 bits each, little-endian */
    SANDBOX_TERMINAL_STDOUT = 'o',
    SANDBOX_TERMINAL_STDERR = 'e',
};
enum { SANDBOX_TERMINAL_DATA_MAX = 32 * 1024 };
/* As the whole command of such a sandbox: the first of bash, sh and busybox's sh that it has. */
#define SANDBOX_ANY_SHELL "(shell)"

/* When PAYLOAD_FILE names a file in this directory, that file has the payload, too. It is no
 * symbolic link, because Chromium judges a file by the name that a link leads to. */
/* Has a sitecustomize.py that makes Python write whole lines at once (init/sandbox_plan.c). */
#define SANDBOX_PYTHON_DIR "/run/agent/python"
#define SANDBOX_PAYLOAD_DIR "/run/agent/in/"

static inline bool sandbox_door_is_workers(enum sandbox_door door)
{
    return door == SANDBOX_DOOR_LISTENS || door == SANDBOX_DOOR_DIALS;
}

/* What a sandbox on SANDBOX_NETWORK_NAT may reach, names already resolved. Closed to every sandbox
 * whatever it says: network/README.md. */
struct sandbox_egress {
    bool limited; /* false: everything that is not closed; then no nets */
    const struct egress_net *nets;
    size_t nets_len; /* at most SANDBOX_EGRESS_MAX */
};

/* Which share of the last level cache a run gets, where the processor can part it (sandbox_rdt.h).
 * Pinned: in specs and in the launcher's files. */
enum sandbox_cache_class {
    SANDBOX_CACHE_DEFAULT,
    SANDBOX_CACHE_RETIRED, /* "sensitive" of release 0.3.0; such a run is in the default class */
    SANDBOX_CACHE_POLLUTER,
    SANDBOX_CACHE_CLASSES
};
const char *sandbox_cache_class_name(enum sandbox_cache_class c); /* "default", … */

/* What the job asks for (common/limits.h), and what the node's settings say beside it. With
 * memory_learned, memory_bytes is the most that the sandbox may grow to, and it may be killed for
 * the node's sake while it uses more than memory_reserve_bytes. */
struct sandbox_limits {
    LIMITS_MEMBERS;
    uint64_t disk_inodes;
    uint64_t nofile;       /* RLIMIT_NOFILE */
    uint64_t core_bytes;   /* RLIMIT_CORE */
    uint64_t output_bytes; /* stdout kept */
    uint64_t log_bytes;    /* stderr kept: the first and the last half. 1 KiB or more */
};

#define SANDBOX_DISK_WAS_FULL "its worker's disk was full" /* the result's text, by guards_disk */

/* The image's and the job's wishes, already joined (image config, then job document). Strings are
 * NUL-terminated; NULL stands for "". */
struct sandbox_spec {
    struct ulid run;
    uint32_t attempt;        /* 1 to SANDBOX_ATTEMPT_MAX */
    const char *const *argv; /* argv_len of them, at least one; argv[0] is looked up in PATH */
    size_t argv_len;
    const char *const *env; /* "NAME=value"; PATH, HOME and HOSTNAME are added where missing */
    size_t env_len;
    const char *workdir;        /* absolute; "": "/" */
    const char *const *volumes; /* directories that are made where the image lacks them; absolute */
    size_t volumes_len;         /* at most SANDBOX_VOLUMES_MAX */
    const char *user;     /* as an image's config says it: "", "name", "uid", "user:group", … */
    const char *hostname; /* 1 to 63 letters, digits, '-', '.' */
    int stop_signal;      /* 1 to 64 */
    const struct digest *layers; /* DiffIDs, the lowest first; at least one; one may come again */
    size_t layers_len;
    /* It has a payload, for stdin and /run/agent/payload: what comes along (sandbox_client_run),
     * or else spool/<run>. */
    bool payload;
    /* Files come along (sandbox_client_run) for /run/agent/secrets: a tmpfs, read-only before the
     * job starts; struct sandbox_secret says who may read them. Such a run leaves no
     * core dump, neither in a file nor to a program of the host's: RLIMIT_CORE is 1, which the
     * kernel takes as neither. */
    bool secrets;
    /* "FILE=PATH": a link to that secret's file. PATH is absolute, or begins with "~/". */
    const char *const *secret_links;
    size_t secret_links_len; /* at most SANDBOX_SECRETS_MAX */
    /* The job's first process is process 1 of a pid namespace of its own, and takes care of its
     * orphans; init is not seen there. The kernel keeps signals from it that it does not handle. */
    bool process_one;
    /* With a worker's door it gets one of the workers' slots, and its stdout and stderr
     * are one pipe that the agent reads. init keeps only what is left in there at the end, as
     * stderr. */
    enum sandbox_door door;
    /* init ends the sandbox when its disk is full. A worker outlives its runs, so a file that was
     * cut at its start or between runs would spoil all later ones. */
    bool guards_disk;
    bool has_no_retry; /* when the node lacks memory, other runs are killed first */
    bool pty; /* SANDBOX_DOOR_TERMINAL: the job gets a pseudo-terminal instead of three pipes */
    /* TCP ports of the sandbox's 127.0.0.1. The agent gets a listening socket for each. */
    uint16_t ports[SANDBOX_PORTS_MAX];
    size_t ports_len;
    struct sandbox_limits limits;
    struct sandbox_egress egress; /* all zero unless limits.network is NAT */
    /* Its data (data/README.md). Volumes and devices are names of the node's inventory. */
    const char *job;    /* whose volumes and caches they are; "": a one-off's */
    uint8_t tenant_len; /* so many bytes of `job` are its tenant's prefix */
    const struct needs_mount *mounts;
    size_t mounts_len;
    const char *devices; /* "kind=name", with commas between */
    const char *files;   /* the folder of its results; "": none */
};

/* The job gets a file whose name begins so as a variable, too: ".env.DB_PASSWORD". */
#define SANDBOX_SECRET_ENV ".env."
/* One file of /run/agent/secrets; letters, digits, '.', '_', '-'. */
struct sandbox_secret {
    struct str file;
    struct str bytes;
    /* Up to 0777, and the job's user owns the file. With 0 the mode is 0400, unless that user is
     * root and may become others: then it is 0444, and the file belongs to nobody (65534). */
    uint16_t mode;
};
/* Appends n of them, file names all different, as sandbox_client_run() takes them; the caller wipes
 * out. -EINVAL (none, too many, a bad name), -E2BIG (over SANDBOX_SECRETS_BYTES). */
enum { SANDBOX_SECRETS_HEAD = 4096, SANDBOX_SECRETS_FILE_MAX = 4096 + SANDBOX_SECRETS_BYTES };
int sandbox_secrets_encode(const struct sandbox_secret *v, size_t n, struct buf *out,
                           struct err *e);

/* The path in PAYLOAD_FILE if that is one of SANDBOX_PAYLOAD_DIR itself; else NULL. */
const char *sandbox_spec_named_payload(const struct sandbox_spec *s);

/* Does it need a disk, a mount or a device? Its sandbox is built when the run comes, never ahead.
 */
bool sandbox_spec_has_outfit(const struct sandbox_spec *s);
bool sandbox_spec_makes_layer(const struct sandbox_spec *s); /* see NEEDS_FILES_LAYER */
/* Ranges and lengths as above. -EINVAL with the sentence. */
int sandbox_spec_check(const struct sandbox_spec *s, struct err *e);
/* Appends the blob. -EINVAL (does not pass the check), -E2BIG (over SANDBOX_SPEC_MAX). */
int sandbox_spec_encode(const struct sandbox_spec *s, struct buf *out, struct err *e);
/* Decodes and checks bytes from outside. The spec points into p, which must outlive it; its arrays
 * are released with sandbox_spec_release(). -EINVAL; *ret is untouched then. */
int sandbox_spec_decode(const void *p, size_t n, struct sandbox_spec *ret, struct err *e);
/* Only for specs that sandbox_spec_decode() made. */
void sandbox_spec_release(struct sandbox_spec *s);
/* The limits that agent.conf gives to a job that asks for nothing. */
void sandbox_limits_default(const struct settings_sandbox *s, struct sandbox_limits *ret);

/* The figures of /proc/meminfo. available_bytes is UINT64_MAX if the text lacks MemAvailable. */
struct sandbox_meminfo {
    uint64_t total_bytes, available_bytes;
};
struct sandbox_meminfo sandbox_meminfo_parse(struct str text);
/* Other programs leave measured_bytes of total_bytes. Returns how much of that sandboxes may use.
 * The result moves in steps, and stays at before_bytes unless it falls, or rises by two steps: a
 * small change of the other programs changes nothing. */
uint64_t sandbox_memory_round_left(uint64_t before_bytes, uint64_t measured_bytes,
                                   uint64_t total_bytes);

/* meminfo: the text of /proc/meminfo. Is less than a twentieth of the memory available? Then no
 * prepared sandbox and no idle worker stays. */
bool sandbox_pool_pressed(struct str meminfo);

/* ---- a lease: the deadline by which init ends a sandbox whose agent does not renew it ---- */

/* The times of the stop signal and of SIGKILL, in seconds of sys_boot_ms(). They are absolute, so a
 * renewal that was delayed on its way grants no more time. All zero: no lease. */
struct sandbox_lease {
    uint32_t stop_s;
    uint32_t kill_s; /* at most UINT16_MAX later */
};
#define SANDBOX_NO_LEASE ((struct sandbox_lease){ 0, 0 })

static inline bool sandbox_lease_has_expired(struct sandbox_lease lease, uint64_t boot_ms)
{
    return lease.stop_s != 0 && boot_ms / 1000 >= lease.stop_s;
}

/* The result's text when that has happened. Its reason is SANDBOX_LOST, and its signal SIGTERM. */
#define SANDBOX_LEASE_EXPIRED \
    "stopped to keep its job's limits: for most of cluster.lease, its node's agent did not run " \
    "or was cut off from the other nodes"

/* ---- how it ended ---- */

/* Pinned: on disk. Append only. */
enum sandbox_reason {
    SANDBOX_EXIT = 1,    /* by itself: exit_code counts */
    SANDBOX_SIGNAL = 2,  /* by a signal that we did not send: signal counts */
    SANDBOX_OOM = 3,     /* over its memory limit */
    SANDBOX_TIMEOUT = 4, /* over timeout_ms */
    SANDBOX_STOPPED = 5, /* asked to (STOP) */
    SANDBOX_OUTPUT = 6,  /* over output_bytes */
    SANDBOX_SETUP = 7,   /* never started: exit_code 125 (set-up), 126 (not executable), 127 (not
                            found); text says why */
    SANDBOX_LOST = 8, /* no record: init was killed, or the machine went down; or its output could
                         not be kept (a full disk), and text says so. With signal SIGTERM the job
                         is not to blame, and is tried again at no charge. */
};

/* Limits that a run reached without being ended for it: its program heard of an error, and made of
 * that what it wanted. Bits, pinned: on disk. */
enum sandbox_hit {
    SANDBOX_HIT_PIDS = 1,  /* no more processes and threads */
    SANDBOX_HIT_DISK = 2,  /* its file system was full */
    SANDBOX_HIT_FILES = 4, /* and had no inode left, that or /dev/shm */
    SANDBOX_HIT_SHM = 8,   /* /dev/shm was full */
    /* With SANDBOX_OOM: killed below its own limit, because its node or its quota had no room. */
    SANDBOX_HIT_ROOM = 16,
    SANDBOX_HIT_REFUSED = 32, /* a fallocate() asked for more than its file system had free */
};

struct sandbox_cache_fill {
    uint8_t mount;   /* the cache's index in the spec's mounts */
    uint8_t percent; /* of its bytes or its files, whichever is higher; 0 also without a cache */
};
enum { SANDBOX_CACHE_FULL_PERCENT = 99 };

/* How near a live sandbox is to the limits of its file systems. */
enum { SANDBOX_FILL_DISK, SANDBOX_FILL_FILES, SANDBOX_FILL_SHM, SANDBOX_FILLS };
struct sandbox_fullness {
    uint8_t hits; /* enum sandbox_hit: what is full now; processes were refused since its start */
    uint8_t percent[SANDBOX_FILLS];
    struct sandbox_cache_fill fullest_cache;
    uint64_t disk_bytes, disk_files; /* in use now; with guards_disk, the most so far */
    uint64_t disk_safe_us;           /* the fastest writer takes so long to fill the disk */
};

/* How a run found its caches; of several, the highest. Pinned: on disk. */
enum sandbox_caches {
    SANDBOX_CACHES_NONE,
    SANDBOX_CACHES_FOUND,
    SANDBOX_CACHES_MADE,
    SANDBOX_CACHES_MISSING
};

struct sandbox_result {
    enum sandbox_reason reason;
    int exit_code;           /* 0 to 255; 128 + signal when killed by one; 124 on TIMEOUT */
    int signal;              /* 0: none */
    int64_t started_wall_us; /* just before exec; 0: never */
    int64_t ended_wall_us;
    uint64_t started_mono_us; /* the kernel's monotonic clock */
    uint64_t ended_mono_us;
    uint64_t setup_us;     /* from the request's arrival at the launcher to exec */
    uint64_t stdout_bytes; /* written by the job */
    uint64_t stdout_kept;  /* in the file */
    uint64_t stderr_bytes;
    uint64_t stderr_kept;
    bool stdout_truncated;
    bool stderr_truncated;
    uint64_t cpu_user_us; /* rusage of all waited-for processes: the fallback without cgroups */
    uint64_t cpu_system_us;
    uint64_t maxrss_bytes; /* largest single process */
    uint64_t switches_voluntary;
    uint64_t switches_involuntary;
    uint64_t read_bytes, written_bytes; /* from and for block devices */
    char text[SANDBOX_TEXT_MAX];        /* "" or a sentence */
    char
        retry_after[SANDBOX_RETRY_MAX]; /* what the job wrote to /run/agent/retry-after, as it is */
    uint8_t hits;                       /* enum sandbox_hit */
    uint8_t caches;                     /* enum sandbox_caches */
    /* Of its caches, the one that init saw fullest at any time. */
    struct sandbox_cache_fill fullest_cache;
    uint64_t disk_peak_bytes; /* of its own file system, as init saw it each second */
    uint64_t disk_peak_files;
    uint64_t files_bytes; /* of the file `files`, a tar of its results; 0: it left none */
    uint64_t files_count;
};

enum { SANDBOX_RECORD_SIZE = 512 };
/* The exit record as it stands in the file `exit`: fixed size, with a checksum. */
void sandbox_record_encode(const struct sandbox_result *r, uint8_t dst[SANDBOX_RECORD_SIZE]);
/* -EBADMSG: torn, of another version, or not a record. */
int sandbox_record_decode(const void *p, size_t n, struct sandbox_result *ret);
/* The result of a run whose launcher died before it let the job begin. */
struct sandbox_result sandbox_result_not_begun(int64_t wall_us);

/* Connections of a run on network nat that the node's rules refused. */
enum sandbox_refusal { SANDBOX_REFUSED_NODE = 1, SANDBOX_REFUSED_CLOSED, SANDBOX_REFUSED_EGRESS };
struct sandbox_refused {
    uint32_t count; /* a lower bound, since the kernel limits the rate of ICMP errors */
    enum sandbox_refusal why;
    char first[64]; /* "ADDRESS:PORT" */
};

/* What the kernel counted, as the launcher read it before the slot was used again. Give base and
 * end to telemetry_meter_init() and telemetry_meter_end(). has == 0: nothing was read. */
struct sandbox_usage {
    struct telemetry_reading base;
    struct telemetry_reading end;
    bool peak_was_reset;
    uint8_t hits;                   /* enum sandbox_hit: what only the kernel's counters tell */
    struct sandbox_refused refused; /* not in the file `usage` */
};

/* ---- outputs, as the agent reads them ---- */

enum sandbox_stream { SANDBOX_STDOUT = 1, SANDBOX_STDERR = 2 };

/* The name of a run's directory: "<RUNID>.<attempt>". */
enum { SANDBOX_DIR_CAP = 40 };
void sandbox_dir_name(struct ulid run, uint32_t attempt, char dst[SANDBOX_DIR_CAP]);
/* The inverse; -EINVAL. */
int sandbox_dir_parse(struct str name, struct ulid *ret_run, uint32_t *ret_attempt);

/* The files of an attempt's output. Pinned: rows and messages between nodes have this order. */
enum sandbox_part {
    SANDBOX_PART_STDOUT,
    SANDBOX_PART_STDERR,
    SANDBOX_PART_TAIL,
    SANDBOX_PART_INDEX,
    SANDBOX_PART_EXIT,
    SANDBOX_PARTS
};

/* A row is all of those files as one value (sandbox_row.c). */
enum { SANDBOX_ROW_PARTS_MAX = 64 * 1024, SANDBOX_ROW_MAX = SANDBOX_ROW_PARTS_MAX + 64 };
/* Appends a row. -EFBIG: the parts have more than SANDBOX_ROW_PARTS_MAX bytes. */
int sandbox_row_encode(const struct str parts[SANDBOX_PARTS], struct buf *out);
/* The parts point into the row. -EBADMSG. */
int sandbox_row_decode(struct str row, struct str ret[SANDBOX_PARTS]);

/* One attempt's output: a row, or open files. Files can be read while the run writes (for
 * following) and after, also when their directory has been removed meanwhile. Reading them blocks:
 * call it on a pool thread or for small pieces. */
struct sandbox_output;
/* runs_dirfd: data_dir/runs. -ENOENT: there is no such attempt here. */
int sandbox_output_open(int runs_dirfd, struct ulid run, uint32_t attempt,
                        struct sandbox_output **ret, struct err *e);
int sandbox_output_of_row(struct str row, struct sandbox_output **ret); /* -EBADMSG */
/* Appends the row of an output that is complete, without waiting for a disk. -EFBIG, -EAGAIN: the
 * page cache lacks a part. */
int sandbox_output_to_row(const struct sandbox_output *o, struct buf *out);
struct sandbox_output *sandbox_output_free(struct sandbox_output *o); /* NULL is fine */

struct sandbox_output_stat {
    bool ended;        /* the exit record is there: nothing more will come */
    uint64_t total;    /* bytes that the job wrote (so far) to the stream */
    uint64_t readable; /* bytes that reading from 0 to the end gives now, marks included */
};
int sandbox_output_stat(struct sandbox_output *o, enum sandbox_stream s,
                        struct sandbox_output_stat *ret, struct err *e);

enum { SANDBOX_READ_MIN = 128 };
/* Reads up to n (SANDBOX_READ_MIN or more) bytes of a stream from *pos on, and moves *pos. *pos
 * counts what the job wrote, beginning with 0: where bytes of the log were left out, one visible
 * mark ("\n[... 123 bytes left out ...]\n", with a real ellipsis) comes instead and *pos jumps past
 * the gap. *ret_n == 0: nothing more for now (or for ever, when ended). */
int sandbox_output_read(struct sandbox_output *o, enum sandbox_stream s, uint64_t *pos, void *dst,
                        size_t n, size_t *ret_n, struct err *e);
/* One part as it is kept (common/sys/sys_body.h); it stays the owner's. */
struct body;
const struct body *sandbox_output_part(const struct sandbox_output *o, enum sandbox_part part);

/* Both streams by time. Zero it to begin. */
struct sandbox_merge {
    uint64_t pos[3]; /* by enum sandbox_stream */
    uint64_t entry;  /* of the index */
    uint64_t next;   /* before it is no other one of that entry's stream */
};
/* One piece of one stream (never more than n bytes): *ret_stream and *ret_wall_us (when it was
 * written, to about 10 ms) say of what. *ret_n == 0 as above. */
int sandbox_output_merge(struct sandbox_output *o, struct sandbox_merge *m, void *dst, size_t n,
                         size_t *ret_n, enum sandbox_stream *ret_stream, int64_t *ret_wall_us,
                         struct err *e);
/* One piece of stream s from m->pos[s] on, all of it written at *ret_wall_us. */
int sandbox_output_timed(struct sandbox_output *o, enum sandbox_stream s, struct sandbox_merge *m,
                         void *dst, size_t n, size_t *ret_n, int64_t *ret_wall_us, struct err *e);
/* The position in a stream of the first byte written at or after wall_us (or its end). */
int sandbox_output_seek(struct sandbox_output *o, enum sandbox_stream s, int64_t wall_us,
                        uint64_t *ret_pos, struct err *e);

/* What the job last wrote to /run/agent/progress or /run/agent/response (sys_notes.c). */
enum sandbox_note_kind { SANDBOX_NOTE_PROGRESS, SANDBOX_NOTE_RESPONSE };
enum { SANDBOX_NOTE_MAX = 4096, SANDBOX_RESPONSE_AT = 1024 /* in the file `exit` */ };
struct sandbox_note {
    int64_t wall_us; /* when init saw it */
    size_t len;
    char text[SANDBOX_NOTE_MAX];
};
/* False: there is none. */
bool sandbox_note_read(const struct body *exit_file, enum sandbox_note_kind kind,
                       struct sandbox_note *ret);
bool sandbox_output_note(struct sandbox_output *o, enum sandbox_note_kind kind,
                         struct sandbox_note *ret);

/* The run's exit record. -ENOENT: it has not ended (or left none). -EBADMSG. */
int sandbox_output_result(struct sandbox_output *o, struct sandbox_result *ret, struct err *e);

/* ---- outputs that the agent writes itself, of a worker's runs (sys_scribe.c) ---- */

/* What a worker wrote to one stream at one time. Pieces follow each other in a buffer. */
struct sandbox_piece {
    enum sandbox_stream stream;
    int64_t wall_us;
    struct str bytes;
};
int sandbox_piece_add(struct buf *pieces, const struct sandbox_piece *piece);
bool sandbox_piece_next(struct str *pieces, struct sandbox_piece *ret); /* takes the first away */

/* The exit record of a run that a worker had. */
struct sandbox_answer {
    struct sandbox_result result;
    struct ulid worker;
    uint32_t number; /* which of the worker's runs this was */
};
/* Fills in the result's counts of both streams, and appends the row of these pieces. log_bytes: as
 * in struct sandbox_limits. -EFBIG: the output needs files. */
int sandbox_row_of_pieces(struct str pieces, uint64_t log_bytes, struct sandbox_answer *a,
                          struct buf *out);
/* Reads worker and number again; zero when there are none. */
void sandbox_output_worker(const struct sandbox_output *o, struct ulid *ret_worker,
                           uint32_t *ret_number);

/* A directory like an attempt's, which sandbox_output_open() reads. Blocks: for pool threads, one
 * at a time. */
struct sandbox_scribe;
/* Makes dirfd/<RUNID>.<attempt>. Of one that a restart has cut off the log goes on, and the output
 * begins anew. log_bytes: as in struct sandbox_limits. */
int sandbox_scribe_new(int dirfd, struct ulid run, uint32_t attempt, uint64_t log_bytes,
                       uint64_t min_free_bytes, struct sandbox_scribe **ret);
struct sandbox_scribe *sandbox_scribe_free(struct sandbox_scribe *s); /* NULL is fine */
/* Appends what was written at wall_us. 0 or -Exxx. */
int sandbox_scribe_add(struct sandbox_scribe *s, enum sandbox_stream stream, struct str bytes,
                       int64_t wall_us);
/* Fills in the result's counts of both streams, and writes the exit record. */
int sandbox_scribe_end(struct sandbox_scribe *s, struct sandbox_answer *a);

/* ---- Lambda's extensions (sys_extensions.c) ---- */

/* A sandbox whose door listens, and whose environment has this variable, starts the programs in
 * that folder before its command. It posts their names to the door, with slashes between them. */
#define SANDBOX_EXTENSIONS_VARIABLE "AGENT_EXTENSIONS_DIR"
#define SANDBOX_EXTENSIONS_PATH "/agent/extensions"
#define SANDBOX_EXTENSIONS_HEADER "Lambda-Extension-Name"
/* The result's text begins so when the end of an extension has ended the sandbox. */
#define SANDBOX_EXTENSION_ENDED "its extension "
enum { SANDBOX_EXTENSIONS_MAX = 10, SANDBOX_EXTENSION_NAME_CAP = 64 };

/* ---- a door that dials (sys_door.c) ---- */

/* Asks for one socket. It comes when the door is readable. 0 or -Exxx. */
int sandbox_door_ask(int door);
/* An unconnected TCP socket, which does not block; -EAGAIN: none has come; -Exxx. */
int sandbox_door_take(int door);

/* ---- the inventory: a node's disk, volumes, caches and devices, as JSON (data/README.md) ---- */

/* Reads and parses its memory file. -EINVAL, -E2BIG. */
int sandbox_inventory_read(int fd, struct json_doc **ret, struct err *e);
/* The device "kind=name", by the first of its names; NULL: there is none. */
const struct json *sandbox_inventory_device(const struct json_doc *inventory, struct str id);

/* ---- the launcher ---- */

struct sandbox_unpack_limits {
    uint64_t bytes; /* of the unpacked layer */
    uint64_t entries;
    uint64_t disk_bytes; /* what the disk's budget allows */
};

/* What the confined children of an UNPACK run, injected by main.c (the code is image's). Both work
 * in a process of their own: they may allocate, and are killed by the launcher when they take too
 * long. 0 or -Exxx with the sentence. */
struct sandbox_unpack_ops {
    /* Decompresses in_fd (a blob, as stored) to out_fd, and gives the digest of what it wrote. Of
     * both children only this one sees compressed bytes. With DIGEST_NONE it gives no digest, and
     * rejects a compressed blob. */
    int (*decompress)(int in_fd, int out_fd, enum digest_algo algo,
                      const struct sandbox_unpack_limits *limits, struct digest *ret_diff_id,
                      struct err *e);
    /* Unpacks the tar stream in_fd into the directory root_fd, of which it is root. Appends to
     * opaque the paths of opaque directories, relative to root_fd, each with its NUL (the launcher
     * marks them), and to index (at most SANDBOX_INDEX_MAX bytes) what the agent wants to know of
     * the layer: it is kept beside it and comes with each UNPACKED. The caller drains in_fd. */
    int (*unpack)(int in_fd, int root_fd, const struct sandbox_unpack_limits *limits,
                  struct buf *opaque, struct buf *index, uint64_t *ret_bytes, uint64_t *ret_entries,
                  struct err *e);
    /* Mends what an earlier release unpacked into root_fd, and counts the files that it changed.
     * Live sandboxes may use the layer. */
    int (*mend)(int root_fd, uint64_t *ret_mended, struct err *e);
};

/* The agent process's exit status that says: it is done for good, the launcher ends, too. */
enum { SANDBOX_AGENT_DONE = 3 };

enum { SANDBOX_LISTEN_MAX = 8, SANDBOX_AGENT_FD = 3, SANDBOX_LISTEN_FD = 4 };

struct sandbox_launcher_config {
    const struct settings *settings; /* node.data_dir: the real path */
    const char *data_dir_said;       /* as it was written; NULL: the same */
    /* Inherited by every agent process as descriptors SANDBOX_LISTEN_FD, +1, …; its end of the
     * launcher's socket is SANDBOX_AGENT_FD. The launcher only keeps them. */
    int listen_fds[SANDBOX_LISTEN_MAX];
    size_t listen_fds_len;
    /* The agent process: this binary again, with these arguments (NULL-terminated, argv[0] first).
     */
    char *const *agent_argv;
    const struct sandbox_unpack_ops *unpack; /* static */
    /* May renew what a descriptor of listen_fds shares with the agent process; below the directory
     * `root` are the host's files. asked: on SIGHUP, before it is passed on; else about once a
     * second. True: there is something new, and the agent process gets SIGUSR1. May be NULL. */
    bool (*refresh)(void *arg, int root, bool asked);
    void *refresh_arg;
    /* On SIGHUP: takes what may change of the configuration into *s, as the agent process does;
     * `root` as above. May be NULL. */
    void (*reload)(const void *arg, int root, struct settings *s);
    const void *reload_arg;
    /* Called whenever an agent process has begun to serve. May be NULL. */
    void (*on_ready)(const struct settings *s);
};

/* The two steps by which an ordinary user can run a launcher (ROOTLESS.md). The first enters a user
 * namespace with one id; the next child of the caller is process 1 of a pid namespace. That child
 * makes the second step. Not for root. */
int sandbox_rootless_enter_userns(struct err *e);
int sandbox_rootless_confine_child(struct err *e);

/* First in main(): returns at once, unless this process was started as a slot's spawner (the name
 * "init", no arguments, the launcher's descriptors); then never. A spawner is this binary, executed
 * from a mount that forbids execution from then on, so that no job can run it as /proc/self/exe. */
void sandbox_main_hook(int argc, char **argv);

/* The launcher, until SIGTERM, SIGINT or SIGQUIT: the process's exit status. Call it first in
 * main(), before any thread: it forks, and moves into a mount namespace of its own. Needs root.
 * SIGTERM asks the agent to drain (SIGTERM to it) and waits for its end; SIGQUIT lets it leave at
 * once, and what runs goes on for the next start. So does SIGUSR2, the signal of a restart. SIGHUP
 * is passed on.
 */
int sandbox_launcher_main(const struct sandbox_launcher_config *config);
/* For the doctor: would the launcher refuse to start for want of cgroups? It makes groups, and
 * removes them. */
int sandbox_cgroup_try(const struct settings *s, struct err *e);

/* For the agent process, before its first thread: from here on only the system calls of a file
 * server (sys_agent_filter.c). Needs no_new_privs. -Exxx: not confined. */
int sandbox_agent_confine(struct err *e);

enum {
    SANDBOX_DISK_SAMPLED_BYTES = 256 << 20, /* a smaller disk is sampled only each second */
    /* A sampled disk that nobody declared is so much larger than its limit. A program may fill its
     * disk and delete the file between two samples, but one of them finds it above the limit. */
    SANDBOX_DISK_MARGIN_BYTES = 16 << 20,
};

#endif
