/*
 * limits - the resource limits of a run, all defined in one table.
 *
 * Each row of LIMITS generates everything for one limit: the member of struct run_limits
 * (agent/jobs) and of struct sandbox_limits, the field of job documents, the option of
 * `agent submit`, the member of "limits" in a run's record, and its entry in a sandbox's spec. To
 * add a limit, append a row and enforce the limit in agent/sandbox; the tests of openapi.json and
 * of document fields then point out what else is missing.
 *
 *   OPTION(type, member, "field", letter, "VALUE", "help", .column = …, …)   a command-line option
 *   OTHER(type, member, .column = …, …)                                      no command-line option
 *
 * The columns are those of struct limits_row. Records list the limits in the order of the rows.
 */
#ifndef COMMON_LIMITS_H
#define COMMON_LIMITS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/str.h"

#define LIMITS(OPTION, OTHER) \
    OPTION(uint64_t, memory_bytes, "memory", 'm', "SIZE", "memory limit, such as 512MiB", \
           .record = "memory_bytes", .kind = LIMITS_BYTES, .min = 1 << 20, .max = INT64_MAX) \
    /* The user did not set the memory limit, so it may grow after an OOM kill. */ \
    OTHER(uint8_t, memory_learned, .record = "memory_basis", .kind = LIMITS_WORD, \
          .words = { "asked", "learned" }) \
    /* The memory reserved for the run on its node; 0: the whole limit. */ \
    OTHER(uint64_t, memory_reserve_bytes, .record = "memory_reserved_bytes", .kind = LIMITS_BYTES, \
          .max = INT64_MAX, .optional = true) \
    /* The run's CPU share under contention: 100 is one processor; 0: unknown. */ \
    OTHER(uint64_t, cpu_weight, .record = "cpu_weight", .max = 10000, .optional = true) \
    /* The CPU limit in thousandths of a processor; 0: no limit. */ \
    OPTION(uint64_t, cpus_milli, "cpus", 0, "N", "CPU limit, such as 1.5", .record = "cpus", \
           .kind = LIMITS_MILLI, .min = 10, .max = 1024 * 1000) \
    OPTION(uint64_t, pids, "pids", 0, "N", "image: most processes and threads", .record = "pids", \
           .min = 2, .max = 4194304) \
    OPTION(uint64_t, disk_bytes, "disk", 0, "SIZE", \
           "image: most bytes written; over 1GiB on a disk", .record = "disk_bytes", \
           .kind = LIMITS_BYTES, .min = 1 << 20, .max = INT64_MAX) \
    /* The size of /dev/shm; 0: the node's default. */ \
    OPTION(uint64_t, shm_bytes, "shm", 0, "SIZE", "image: size of /dev/shm", \
           .record = "shm_bytes", .kind = LIMITS_BYTES, .min = 1 << 16, .max = INT64_MAX, \
           .optional = true) \
    /* The time limit of one attempt; 0: no limit. */ \
    OPTION(uint64_t, timeout_ms, "timeout", 't', "TIME", "most time for an attempt, such as 10m", \
           .record = "timeout_seconds", .kind = LIMITS_TIME, .min = 1, \
           .max = UINT64_C(10000) * 3600000) \
    OPTION(uint64_t, grace_ms, "grace", 0, "TIME", \
           "image: time between the stop signal and SIGKILL", .record = "grace_seconds", \
           .kind = LIMITS_TIME, .max = 3600000) \
    /* The network mode, with the values of enum run_network and enum sandbox_network. */ \
    OPTION(uint8_t, network, "network", 0, "MODE", "image: none, nat or host", \
           .record = "network", .kind = LIMITS_WORD, .words = { "none", "host", "nat" }) \
    /* The run's CPU cache class of service: enum run_cache, enum sandbox_cache_class. */ \
    OTHER(uint8_t, cache, .record = "cache_class", .kind = LIMITS_WORD, \
          .words = { "default", "sensitive", "polluter" }) \
    /* If set, output beyond the output limit is dropped, instead of ending the run. */ \
    OTHER(uint8_t, output_truncate, .document = "output_overflow", .record = "output_overflow", \
          .kind = LIMITS_WORD, .words = { "fail", "truncate" }) \
    /* Needs core scheduling in the kernel (CONFIG_SCHED_CORE), or the run's set-up fails. */ \
    OPTION(uint8_t, isolate, "isolate", 0, NULL, \
           "image: nobody else on the sibling threads of its cores", .record = "isolate", \
           .kind = LIMITS_SWITCH, .optional = true) \
    OPTION(uint8_t, nice, "nice", 0, "N", "image: 0 to 19: how willingly it gives way to others", \
           .record = "nice", .max = 19, .optional = true) \
    /* The other members of a document's "disk": whether it is in memory or on disk, and how many \
     * files it may hold (0: derived from its size). */ \
    OTHER(uint8_t, on_disk, .record = "disk_on", .kind = LIMITS_WORD, \
          .words = { "memory", "disk" }, .max = 1, .optional = true) \
    OTHER(uint64_t, disk_files, .record = "disk_files", .max = 1000000000, .optional = true) \
    /* The files of an earlier run or attempt have filled its memory or its disk, so this run gets \
     * a disk of up to disk_bytes. on_disk then says whether it got one. */ \
    OTHER(uint8_t, disk_learned, .record = "disk_basis", .kind = LIMITS_WORD, \
          .words = { "asked", "learned" }, .max = 1, .optional = true)

/* Declares one struct member for each limit. LIMITS_MEMBERS must come first in its struct. */
#define LIMITS_MEMBER(type, member, ...) type member;
#define LIMITS_MEMBERS \
    struct { \
        LIMITS(LIMITS_MEMBER, LIMITS_MEMBER) \
    }

enum limits_kind {
    LIMITS_COUNT,
    LIMITS_BYTES,
    LIMITS_MILLI,  /* thousandths */
    LIMITS_TIME,   /* milliseconds; seconds in JSON */
    LIMITS_WORD,   /* an index into limits_row.words */
    LIMITS_SWITCH, /* true or false */
};

struct limits_row {
    const char *document; /* the field in job documents; NULL: users cannot set it */
    const char *record;   /* the member of "limits" in a run's record */
    enum limits_kind kind;
    bool optional;     /* written only if it is not 0, because earlier releases do not know it */
    uint64_t min, max; /* range allowed in a document; the node's settings may narrow it */
    const char *words[4];
    uint8_t at, size; /* offset and size of the struct member */
};

/* The rows of all limits. The table ends with a row of size 0. */
extern const struct limits_row limits_table[];

/* Returns the row for a field of job documents, or NULL. */
const struct limits_row *limits_find(struct str field);
/* Get and set the limit that `row` describes. `limits` points to a struct that begins with
 * LIMITS_MEMBERS. limits_set() clamps the value to the maximum of the member's type. */
uint64_t limits_get(const void *limits, const struct limits_row *row);
void limits_set(void *limits, const struct limits_row *row, uint64_t value);

/* In the detail of a run that has failed for a process that outlived the job's own. */
#define LIMITS_GRACE_PASSED \
    "was still at work after the job's own process had ended and its grace had passed"

#endif
