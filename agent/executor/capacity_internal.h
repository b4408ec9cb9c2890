/* capacity_internal - the state behind capacity.h, for the capacity*.c files. */
#ifndef AGENT_EXECUTOR_CAPACITY_INTERNAL_H
#define AGENT_EXECUTOR_CAPACITY_INTERNAL_H

#include "agent/executor/capacity.h"
#include "common/list.h"
#include "common/map.h"

enum { CAPACITY_LAST_DEMANDS = 64, CAPACITY_DISKS = 16 };

/* The runs whose volumes are on one block device. capacity.disks[0] has all other runs, and counts
 * all busy devices together. */
struct capacity_disk {
    uint64_t device;                     /* inventory_find_block_device() */
    uint32_t runs, milli, waiting_milli; /* sums over the holds */
    double crowd;                        /* runs that waited when the gauge was last fed */
    double most_waiting; /* since then, the largest part of a reading in which a run waited */
    uint64_t idle_us;    /* the time in which runs waited but not for the device, less that in which
                            they did */
    struct disk_gauge gauge;
};

struct hold {
    struct ulid run; /* the map's key */
    uint32_t attempt;
    uint64_t memory_bytes;
    struct list link; /* in capacity.order */
    struct route_turn turn;
    /* In thousandths of a processor: */
    uint32_t cores_milli;  /* the run's part of the node's room */
    uint32_t busy_milli;   /* its part of its job's share */
    uint32_t guess_milli;  /* busy_milli before it was measured */
    uint32_t first_milli;  /* cores_milli before it was measured */
    uint32_t demand_milli; /* as measured */
    uint32_t most_milli;   /* its `cpus`, or the machine */
    uint32_t threads;      /* capacity_threads.count */
    bool is_known;         /* route_is_known() */
    bool is_measured;
    bool was_misjudged;   /* capacity_was_misjudged() */
    bool has_grown;       /* its memory has grown since it was last measured */
    uint64_t expected_us; /* its time with those threads; 0: not known */
    uint64_t age_us,
        grown_us; /* its age when it was last measured, and when its memory last grew */
    struct {
        struct capacity_disk *on;
        uint32_t milli;              /* the disk time that it holds */
        uint32_t waiting_milli;      /* the part of its last reading in which it waited */
        uint64_t age_us;             /* at that reading */
        double recent;               /* the part in which it would have waited alone, of late */
        double crowd, most_crowd;    /* runs that waited at that reading, and at any */
        double alone_us, delayed_us; /* struct capacity_disk_time */
    } disk;
    enum run_cache cache;
    uint64_t disk_bytes;
    char *devices; /* NULL: none */
};

struct capacity {
    char name[RUN_NODE_CAP];
    struct facts_size size;
    struct map holds;  /* struct hold */
    struct list order; /* the holds, the oldest first */
    /* The demand of a job's last run that ended here, if that was measured. The key selects the
     * entry. */
    struct capacity_last_demand {
        uint32_t key, milli;
    } last_demands[CAPACITY_LAST_DEMANDS];
    unsigned slots_used;
    uint64_t memory_used;
    uint64_t memory_foreign; /* the part of size.memory_bytes that other programs use */
    uint64_t cpu_held_milli;
    struct capacity_disk disks[CAPACITY_DISKS];
    unsigned cache_used[RUN_CACHE_COUNT]; /* slots_used, split by CPU cache class */
    struct capacity_queue queue;
    struct inventory *stock;
    struct capacity_claims claims;
    uint64_t run_us; /* moving mean of attempts' durations; 0: none has ended yet */
    struct facts_class class_of;
    struct route_fact facts[FACTS_MAX];
    size_t facts_len;
};

/* -- capacity_sharing.c -- */
/* Fills in c->sharing but for its shares, and takes what is kept out of c's free slots. */
void capacity_describe_sharing(const struct capacity *r, struct route_candidate *c);
struct route_share capacity_sum_share(const struct capacity *r, uint32_t key);
void capacity_list_shares(const struct capacity *r, struct route_sharing *s);
/* Returns what a run that is about to get its hold is expected to keep busy. */
uint32_t capacity_guess_busy(const struct capacity *r, const struct route_request *req,
                             const struct route_share *share, uint32_t held_milli);
/* Returns capacity_threads.count for a run that is about to get its hold. */
uint32_t capacity_choose_threads(const struct capacity *r, const struct route_request *req);

/* -- capacity_disk.c -- */
void capacity_hold_disk_time(struct capacity *r, struct hold *h, const struct needs *needs);
void capacity_release_disk_time(struct hold *h);
/* Sets the disk's figures in s: those of the disk of a run with `req`, or else of the busiest. */
void capacity_describe_disk(const struct capacity *r, const struct route_request *req,
                            struct route_sharing *s);

/* For tests: returns NULL, or the first inconsistency in the state (common/recount.h). */
const char *capacity_recount(const struct capacity *r);

#endif
