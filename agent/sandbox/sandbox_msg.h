/*
 * sandbox_msg - the messages between the agent process and the launcher. Pure.
 *
 * Every message is one SOCK_SEQPACKET packet of exactly SANDBOX_MSG_SIZE bytes, little-endian. The
 * receiver ends the connection on a wrong length, an unknown type, a type of the other direction,
 * a non-zero field that the type does not use, or a wrong number of descriptors. A RUN message
 * carries its spec in a sealed memfd, and its secrets in another memfd.
 */
#ifndef AGENT_SANDBOX_SANDBOX_MSG_H
#define AGENT_SANDBOX_SANDBOX_MSG_H

#include <stdint.h>

#include "agent/sandbox/sandbox.h"

enum { SANDBOX_MSG_SIZE = 1536, SANDBOX_MSG_NUMBERS = 16, SANDBOX_READING_WORDS = 32 };

/* The values are part of the wire format. Types below 32 go from the agent to the launcher. Each
 * comment lists the fields of struct sandbox_msg and the descriptors that the type uses. */
enum sandbox_msg_type {
    SANDBOX_MSG_READY = 1, /* text: status */
    SANDBOX_MSG_PING = 2,
    /* run, attempt, number: a lease; fds: spec, payload (if value is 1), secrets */
    SANDBOX_MSG_RUN = 3,
    SANDBOX_MSG_STOP = 4,       /* run, attempt */
    SANDBOX_MSG_UNPACK = 6,     /* digest, value: not 0 if the blob is verified; fd: blob */
    SANDBOX_MSG_REMOVE_RUN = 7, /* run, attempt */
    SANDBOX_MSG_ADOPT = 9,      /* fd (if any): names of directories, SANDBOX_DIR_CAP bytes each */
    SANDBOX_MSG_KEEP_LAYERS = 10,     /* fd: digests, one a line */
    SANDBOX_MSG_EGRESS = 11,          /* run, attempt, record: see sandbox_msg_nets_put() */
    SANDBOX_MSG_FORGET_CACHES = 12,   /* text: "JOB" or "JOB/NAME" */
    SANDBOX_MSG_MEMORY = 13,          /* number: SANDBOX_M_… */
    SANDBOX_MSG_KILL_FOR_MEMORY = 14, /* run, attempt */
    SANDBOX_MSG_WEIGHT = 15,          /* run, attempt, number: its processor weight */
    SANDBOX_MSG_SET_LEASE = 16,       /* run, attempt, number: a lease */
    SANDBOX_MSG_RENEW_LEASES = 17,    /* number: a lease */
    SANDBOX_MSG_ASK_FULLNESS = 20,    /* run, attempt, number: on_disk, since_mono_us */
    SANDBOX_MSG_HELLO = 32,           /* number: SANDBOX_H_… */
    SANDBOX_MSG_STARTED = 33,         /* run, attempt, number, base; fds: telemetry */
    SANDBOX_MSG_ENDED = 34,           /* run, attempt, value: adopted, record, number, base, end */
    SANDBOX_MSG_FAILED = 35,          /* run, attempt, rc, text */
    SANDBOX_MSG_UNPACKED = 36,        /* digest, rc, text, number: bytes, entries; fd: index */
    SANDBOX_MSG_RUN_REMOVED = 37,     /* run, attempt, rc, text */
    SANDBOX_MSG_LAYER_REMOVED = 38,   /* digest, rc, text */
    SANDBOX_MSG_ADOPTED = 39,
    SANDBOX_MSG_EGRESS_SET = 40, /* run, attempt, rc, text */
    SANDBOX_MSG_INVENTORY = 41,  /* fd: a sealed memory file with the inventory's JSON */
    /* run, attempt, number: a percentage for each SANDBOX_FILL_…, then enum sandbox_hit bits,
     * then the mount and the percentage of the fullest cache, then the disk's bytes, files and safe
     * time */
    SANDBOX_MSG_FULLNESS = 48,
    SANDBOX_MSG_MEMORY_LEFT = 49, /* number: the bytes that other programs leave for sandboxes */
};

enum sandbox_msg_side { SANDBOX_FROM_AGENT, SANDBOX_FROM_LAUNCHER };

/* Indexes into `number` of a STARTED message. */
enum {
    SANDBOX_N_SLOT,
    SANDBOX_N_PID,
    SANDBOX_N_KIND,
    SANDBOX_N_SETUP_US,
    SANDBOX_N_WALL_US,
    SANDBOX_N_ADOPTED,
    SANDBOX_N_PEAK_RESET, /* also used by ENDED */
    SANDBOX_N_FILES,      /* bit n: a descriptor for enum telemetry_file n is attached, in order */
    SANDBOX_N_DNS,        /* how many DNS sockets follow the telemetry descriptors */
    /* The number of free resctrl monitoring groups plus 1; 0: no resctrl. Also used by ENDED. */
    SANDBOX_N_RDT,
    SANDBOX_N_CACHE, /* the run's enum sandbox_cache_class */
    SANDBOX_N_DOOR,  /* 1: the last two descriptors are the worker's socket and its log pipe */
    SANDBOX_N_PORTS, /* how many listening sockets precede the worker's socket */
    /* ENDED only: how many of the run's connections the node refused. The first refused address is
     * in `text`. */
    SANDBOX_N_REFUSED,
    SANDBOX_N_REFUSED_WHY,
};

/* Indexes into `number` of a MEMORY message: see sandbox_client_memory(). */
enum { SANDBOX_M_ROOM, SANDBOX_M_IDLE, SANDBOX_M_YIELDS, SANDBOX_M_FIRST };

/* Indexes into `number` of a message with a struct sandbox_lease. */
enum { SANDBOX_L_STOP_S, SANDBOX_L_KILL_S };

/* Indexes into `number` of a HELLO message. */
enum {
    SANDBOX_H_SLOTS,
    SANDBOX_H_CGROUP_VERSION,
    SANDBOX_H_FLAGS, /* enum sandbox_hello_flag bits */
    SANDBOX_H_MEMORY,
    SANDBOX_H_CPUS_MILLI,
    SANDBOX_H_UID_BASE,
    SANDBOX_H_WORKER_SLOTS,
    SANDBOX_H_EXTRA_SLOTS,
    SANDBOX_H_MEMORY_LEFT,
    SANDBOX_H_BOOT_HASH,
};
enum sandbox_hello_flag {
    SANDBOX_HELLO_MEMORY = 1,
    SANDBOX_HELLO_CPU = 2,
    SANDBOX_HELLO_PIDS = 4,
    SANDBOX_HELLO_IO = 8,
    SANDBOX_HELLO_SHARED_IDS = 16,
    SANDBOX_HELLO_ROOTLESS = 32,
};

enum { SANDBOX_MSG_REQUEST_FDS = 3 }; /* most descriptors in a message from the agent */

struct sandbox_msg {
    uint32_t type; /* enum sandbox_msg_type */
    int32_t rc;    /* 0 or negative */
    uint32_t attempt;
    uint32_t value;
    struct ulid run;
    struct digest digest;
    uint64_t number[SANDBOX_MSG_NUMBERS];
    char text[SANDBOX_TEXT_MAX];
    uint8_t record[SANDBOX_RECORD_SIZE];
    struct telemetry_reading base, end;
};

void sandbox_msg_encode(const struct sandbox_msg *m, uint8_t dst[SANDBOX_MSG_SIZE]);
/* Decodes and validates the n bytes at p as a message that the side `from` has sent. `fds` is the
 * number of descriptors that arrived with it. On -EBADMSG the caller must drop the message and end
 * the connection. */
int sandbox_msg_decode(const void *p, size_t n, size_t fds, enum sandbox_msg_side from,
                       struct sandbox_msg *ret);

/* Stores or reads the extra addresses that an EGRESS message opens for a run. `record` holds up to
 * SANDBOX_MSG_NETS of them in the format of sandbox_egress_encode(), padded with zeroes. -EBADMSG:
 * an entry is not a single address, or is out of range. */
enum { SANDBOX_MSG_NETS = 20 };
void sandbox_msg_nets_put(struct sandbox_msg *m, const struct egress_net *nets, size_t n);
int sandbox_msg_nets_get(const struct sandbox_msg *m, struct egress_net nets[SANDBOX_MSG_NETS],
                         size_t *ret_n);

/* Converts a telemetry reading to or from SANDBOX_READING_WORDS words, for messages and files.
 * Unused words are 0. */
void sandbox_reading_to_words(const struct telemetry_reading *r, uint64_t *words);
void sandbox_reading_from_words(const uint64_t *words, struct telemetry_reading *ret);

#endif
