/*
 * limits - what a run may use of its node, told in one table.
 *
 * A row of LIMITS makes all that a limit is: the member of struct run_limits (agent/jobs) and of
 * struct sandbox_limits that holds it, the field of job documents, the option of `agent submit`,
 * the member of "limits" in a run's record, and its place in a sandbox's spec. A new limit is a new
 * row at the end, and the code in agent/sandbox that makes it hold; the tests of openapi.json and
 * of document fields then ask for the rest.
 *
 *   OPTION(type, member, "field", letter, "VALUE", "help", .column = …, …)   people ask for it
 *   OTHER(type, member, .column = …, …)                              it is no option of the command
 *
 * The columns are those of struct limits_row. Records have the limits in the order of the rows.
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
    /* Nobody asked for just this much memory: it may grow after a kill. */ \
    OTHER(uint8_t, memory_learned, .record = "memory_basis", .kind = LIMITS_WORD, \
          .words = { "asked", "learned" }) \
    /* The memory that room is held for; 0: all of it. */ \
    OTHER(uint64_t, memory_reserve_bytes, .record = "memory_reserved_bytes", .kind = LIMITS_BYTES, \
          .max = INT64_MAX, .optional = true) \
    /* The share when processors are short: 100 is one processor; 0: nobody knows. */ \
    OTHER(uint64_t, cpu_weight, .record = "cpu_weight", .max = 10000, .optional = true) \
    /* 0: no limit. */ \
    OPTION(uint64_t, cpus_milli, "cpus", 0, "N", "CPU limit, such as 1.5", .record = "cpus", \
           .kind = LIMITS_MILLI, .min = 10, .max = 1024 * 1000) \
    OPTION(uint64_t, pids, "pids", 0, "N", "image: most processes and threads", .record = "pids", \
           .min = 2, .max = 4194304) \
    OPTION(uint64_t, disk_bytes, "disk", 0, "SIZE", \
           "image: most bytes written; over 1GiB on a disk", .record = "disk_bytes", \
           .kind = LIMITS_BYTES, .min = 1 << 20, .max = INT64_MAX) \
    /* 0: the node's. */ \
    OPTION(uint64_t, shm_bytes, "shm", 0, "SIZE", "image: size of /dev/shm", \
           .record = "shm_bytes", .kind = LIMITS_BYTES, .min = 1 << 16, .max = INT64_MAX, \
           .optional = true) \
    /* Of one attempt; 0: no limit. */ \
    OPTION(uint64_t, timeout_ms, "timeout", 't', "TIME", "most time for an attempt, such as 10m", \
           .record = "timeout_seconds", .kind = LIMITS_TIME, .min = 1, \
           .max = UINT64_C(10000) * 3600000) \
    OPTION(uint64_t, grace_ms, "grace", 0, "TIME", \
           "image: time between the stop signal and SIGKILL", .record = "grace_seconds", \
           .kind = LIMITS_TIME, .max = 3600000) \
    /* enum run_network, enum sandbox_network */ \
    OPTION(uint8_t, network, "network", 0, "MODE", "image: none, nat or host", \
           .record = "network", .kind = LIMITS_WORD, .words = { "none", "host", "nat" }) \
    /* enum run_cache, enum sandbox_cache_class: the class of service that it is to have */ \
    OTHER(uint8_t, cache, .record = "cache_class", .kind = LIMITS_WORD, \
          .words = { "default", "sensitive", "polluter" }) \
    /* Past the output limit: drop the rest instead of ending the run. */ \
    OTHER(uint8_t, output_truncate, .document = "output_overflow", .record = "output_overflow", \
          .kind = LIMITS_WORD, .words = { "fail", "truncate" }) \
    /* A kernel without core scheduling (CONFIG_SCHED_CORE) fails the run's set-up. */ \
    OPTION(uint8_t, isolate, "isolate", 0, NULL, \
           "image: nobody else on the sibling threads of its cores", .record = "isolate", \
           .kind = LIMITS_SWITCH, .optional = true) \
    OPTION(uint8_t, nice, "nice", 0, "N", "image: 0 to 19: how willingly it gives way to others", \
           .record = "nice", .max = 19, .optional = true) \
    /* The other members of a document's "disk": where it is, and how many files it holds (0: by \
     * its size). */ \
    OTHER(uint8_t, on_disk, .record = "disk_on", .kind = LIMITS_WORD, \
          .words = { "memory", "disk" }, .max = 1, .optional = true) \
    OTHER(uint64_t, disk_files, .record = "disk_files", .max = 1000000000, .optional = true) \
    /* A run of its job was killed for its files in memory: it gets a disk if its node has one \
     * free. on_disk then says whether it got one. */ \
    OTHER(uint8_t, disk_learned, .record = "disk_basis", .kind = LIMITS_WORD, \
          .words = { "asked", "learned" }, .max = 1, .optional = true)

/* The members, for the beginning of a struct. */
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
    LIMITS_WORD,   /* the index of one of the words */
    LIMITS_SWITCH, /* true or false */
};

struct limits_row {
    const char *document; /* the field of job documents; NULL: nobody can ask for it */
    const char *record;   /* the member of "limits" in a run's record */
    enum limits_kind kind;
    bool optional;     /* is written only when it is not 0, as earlier releases do not know it */
    uint64_t min, max; /* of what a document may say, where the node's settings do not say less */
    const char *words[4];
    uint8_t at, size; /* of the member */
};

/* Ends with a row of size 0. */
extern const struct limits_row limits_table[];

/* The row of a document's field, or NULL. */
const struct limits_row *limits_find(struct str field);
/* limits: a struct that begins with LIMITS_MEMBERS. A value that the member has no room for becomes
 * the greatest that it has. */
uint64_t limits_get(const void *limits, const struct limits_row *row);
void limits_set(void *limits, const struct limits_row *row, uint64_t value);

#endif
