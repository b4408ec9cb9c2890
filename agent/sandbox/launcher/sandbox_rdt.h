/*
 * sandbox_rdt - the decisions for Intel RDT (cache and memory bandwidth control through resctrl):
 * parsing resctrl's files, defining classes of service, choosing a run's monitoring group, and
 * interpreting the kernel's errors. Pure; sys_resctrl.c carries the decisions out.
 *
 * The file system is described in the kernel's Documentation/filesystems/resctrl.rst and
 * fs/resctrl. Jobs never get a class each: per-job partitions gain 1.7 % and hurt 30 % of
 * workloads, while clusters gain 24 % (KPart, HPCA'18). There are two classes:
 *
 *   default    the root group, which the whole machine shares and which we never change
 *   polluter   for runs with high memory bandwidth. While other runs are live too, the class is
 *              confined to the lowest two cache ways that devices do not share (default overlaps
 *              them), and to half of the memory bandwidth if that can be set in percent.
 *              Otherwise it has the root group's allocation.
 */
#ifndef AGENT_SANDBOX_LAUNCHER_SANDBOX_RDT_H
#define AGENT_SANDBOX_LAUNCHER_SANDBOX_RDT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/hardware/hardware.h"
#include "agent/sandbox/sandbox.h"
#include "common/buf.h"
#include "common/str.h"

enum {
    RDT_DOMAINS_MAX = 64,
    RDT_GROUPS_MAX = 1024,
    RDT_TEXT_MAX = 8192, /* most bytes read of a schemata file; enough for large machines */
    RDT_NAME_CAP = 64,
    RDT_RETRY_MS = 1000, /* the kernel rechecks freed monitoring ids once a second */
    /* wait before retrying a class of service that could not be created */
    RDT_CLASS_RETRY_MS = 60000
};

/* ---- schemata ---- */

enum rdt_resource { RDT_L3, RDT_L3CODE, RDT_L3DATA, RDT_MB, RDT_RESOURCES };
/* The unit of the memory bandwidth values in a schemata file. */
enum rdt_bandwidth {
    RDT_NO_BANDWIDTH,
    RDT_PERCENT,
    RDT_MIBPS,  /* -o mba_MBps: the default is 4294967295 */
    RDT_EIGHTHS /* AMD: units of 1/8 GB/s, up to 2048 */
};

struct rdt_schemata {
    bool has[RDT_RESOURCES];
    uint32_t len[RDT_RESOURCES]; /* number of domains of each resource */
    uint32_t id[RDT_RESOURCES][RDT_DOMAINS_MAX];
    uint64_t value[RDT_RESOURCES][RDT_DOMAINS_MAX];
};

/* Parses a schemata file of an old kernel (padded values) or a new one. Skips lines of other
 * resources (L2, SMBA) and lines without values ("L3:uninitialized"). Returns 0, or -EINVAL if no
 * line was understood. */
int sandbox_rdt_schemata_parse(struct str text, struct rdt_schemata *ret);
/* Works out the unit of the memory bandwidth values in `root`, the root group's schemata. `linear`
 * is resctrl's info/MB/delay_linear, which is 0 only on AMD. */
enum rdt_bandwidth sandbox_rdt_bandwidth(const struct rdt_schemata *root, bool linear);

/* The limits of a class of service. A member that is 0 keeps the root group's value. */
struct rdt_class {
    uint64_t mask;    /* cache ways */
    uint32_t percent; /* memory bandwidth; 0: all */
};

/* Computes the limits on this machine of the "polluter" class, which confines runs with high memory
 * bandwidth. Returns false, with *ret zeroed, if the cache cannot be partitioned (no L3 allocation,
 * too few ways or too few classes of service). */
bool sandbox_rdt_polluter_class(const struct hardware_rdt *r, enum rdt_bandwidth bandwidth,
                                struct rdt_class *ret);
/* Appends the text to write to a class's schemata file in a single write: one line per resource,
 * with every domain of the root group. The caller checks `out` for overflow. */
void sandbox_rdt_schemata_write(const struct rdt_schemata *root, const struct rdt_class *c,
                                struct buf *out);
/* Like sandbox_rdt_schemata_write(), but lifts the limits: each resource that *c limits gets the
 * root group's values. */
void sandbox_rdt_schemata_lift(const struct rdt_schemata *root, const struct rdt_class *c,
                               struct buf *out);

/* ---- errors from the kernel ---- */

/* How to handle a failed resctrl operation. */
enum rdt_answer {
    RDT_LATER,   /* retry in a second: freed monitoring ids wait for their cache lines to drain */
    RDT_NO_MORE, /* other users hold all monitoring ids or all classes of service */
    RDT_TASK,    /* the task is gone or may not be moved: only this run is not measured */
    RDT_CLASS,   /* the class cannot be configured: its runs use the default class */
    RDT_GONE,    /* the file system is no longer mounted */
    RDT_BROKEN   /* unknown error: handled like RDT_CLASS, and logged with the kernel's message */
};
/* Classifies a failure. rc is the call's negative errno, and status is info/last_cmd_status as read
 * afterwards ("" if unreadable). A known message, in upper or lower case, takes precedence over
 * rc. */
enum rdt_answer sandbox_rdt_answer(int rc, struct str status);
/* Formats `status`, the text of info/last_cmd_status, as one printable line for the log, of at most
 * cap - 1 bytes. */
void sandbox_rdt_status_line(struct str status, char *dst, size_t cap);

/* ---- monitoring groups ---- */

/*
 *   ABSENT -> FREE -> USED -> FREE …      A group is created once and reused, because the kernel
 *     ^________|                          holds a freed monitoring id back for a while ("limbo").
 */
enum rdt_group_state { RDT_ABSENT, RDT_FREE, RDT_USED };
struct rdt_group {
    enum rdt_group_state state;
    enum sandbox_cache_class class; /* if FREE or USED: the class whose mon_groups holds it */
    uint64_t since_ms;              /* if FREE: when it became free */
};

struct rdt_pool {
    struct rdt_group *groups; /* array of len groups, allocated and zeroed by the caller */
    uint32_t len;
    uint64_t retry_ms; /* create no group before this time; 0: no wait */
};

enum rdt_act {
    RDT_NONE,   /* no group is available for this run */
    RDT_USE,    /* the group exists and is now marked USED */
    RDT_MAKE,   /* create the group, then call sandbox_rdt_made() */
    RDT_REPLACE /* like RDT_MAKE, but first remove the group from the class `was` */
};
struct rdt_step {
    enum rdt_act act;
    uint32_t group;
    enum sandbox_cache_class was;
};

/* Returns how many monitoring groups to keep, given the processor's number of monitoring ids
 * (`rmids`): at most one per slot, and at most RDT_GROUPS_MAX. A quarter of the ids is left to
 * other programs, and each class of service takes one id. */
uint32_t sandbox_rdt_pool_len(uint32_t rmids, uint32_t slots);
/* Returns how many monitoring groups can count memory bandwidth, on hardware where each group takes
 * two of a cache domain's few counters. `available` is info/L3_MON/available_mbm_cntrs
 * ("0=28;1=30"), and `ours` is the number of our groups that already have counters. Counters for
 * the polluter class itself are set aside. */
uint32_t sandbox_rdt_counted(struct str available, uint32_t ours);
/* Chooses a monitoring group in this class. Prefers the group that has been free longest, whose
 * cache lines are most likely gone; then a new group; then a free group of another class. */
struct rdt_step sandbox_rdt_want(struct rdt_pool *p, enum sandbox_cache_class class,
                                 uint64_t now_ms);
/* Records the result rc of the step RDT_MAKE or RDT_REPLACE from sandbox_rdt_want(). If rc is 0,
 * the group becomes USED. `removed`: RDT_REPLACE has removed the old group. */
void sandbox_rdt_made(struct rdt_pool *p, uint32_t group, enum sandbox_cache_class class, int rc,
                      bool removed, uint64_t now_ms);
void sandbox_rdt_over(struct rdt_pool *p, uint32_t group, uint64_t now_ms); /* USED -> FREE */
/* Records a group found at start-up, as USED by a live run or as FREE. Returns false if its number
 * is out of range or already taken. */
bool sandbox_rdt_found(struct rdt_pool *p, uint32_t group, enum sandbox_cache_class class,
                       bool used, uint64_t now_ms);
uint32_t sandbox_rdt_free(const struct rdt_pool *p); /* groups that are free or could be created */

/* These format "PREFIX.N" for a monitoring group, and "PREFIX.polluter" for a class. */
void sandbox_rdt_group_name(const char *prefix, uint32_t group, char dst[RDT_NAME_CAP]);
void sandbox_rdt_class_name(const char *prefix, enum sandbox_cache_class class,
                            char dst[RDT_NAME_CAP]); /* not for the default class */
/* Does the name begin with "PREFIX."? If so, *ret_group is its monitoring group's number, or
 * UINT32_MAX if it is not a monitoring group's name. */
bool sandbox_rdt_name_ours(const char *prefix, const char *name, uint32_t *ret_group);

#endif
