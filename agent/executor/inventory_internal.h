/* stock_internal - what inventory.c and inventory_show.c share. */
#ifndef AGENT_EXECUTOR_INVENTORY_INTERNAL_H
#define AGENT_EXECUTOR_INVENTORY_INTERNAL_H

#include "agent/executor/inventory.h"

enum {
    UNITS_MAX = 256, /* an inventory's devices, and those that it has lost while runs hold them */
    UNIT_FAILS = 3,
    LESSONS_MAX = 256,
    FACTS_TEXT_MAX = 8 * 1024, /* of a capability row's 16 KiB */
};

struct unit {
    char id[2 * NEEDS_NAME_CAP];
    const struct json *device; /* in the inventory; NULL: it has gone */
    unsigned holds;
    bool overlaps[UNITS_MAX];        /* by index: that unit is the same card */
    unsigned workers;                /* that have it open, whether they have a run or not */
    char worker_job[NEEDS_NAME_CAP]; /* of the last of them */
    uint64_t used;                   /* the stock's clock */
    uint64_t rest_until_ms;          /* 0: it does not rest */
    unsigned failed_len;
    char failed[UNIT_FAILS - 1][NEEDS_NAME_CAP]; /* jobs, since the last success */
};

/* What a job's caches save here: its first good run took cold_us, later ones take warm_us. */
struct lesson {
    char job[NEEDS_NAME_CAP];
    uint64_t cold_us, warm_us; /* 0: not known */
    uint64_t saved_ms;         /* as it is told */
    bool measured;
};

struct inventory {
    struct json_doc *inventory;
    struct route_stock free;
    uint64_t disk_held_bytes;
    uint64_t disk_moved_bytes, disk_busy_ms; /* the newest weigh most */
    uint64_t disk_mib_per_s;                 /* as it is told; 0: not known */
    uint64_t clock;
    size_t units_len, lessons_len;
    struct unit units[UNITS_MAX];
    struct lesson lessons[LESSONS_MAX];
    char facts_text[FACTS_TEXT_MAX];
};

/* The member of the inventory's top object, or NULL. */
const struct json *inventory_part(const struct inventory *s, const char *key);
const struct json *inventory_first_cache(const struct inventory *s);
struct str inventory_unit_kind(const struct unit *u);
bool inventory_unit_is_usable(const struct unit *u);
/* Does a run hold the unit, or another that is the same card? */
bool inventory_unit_is_taken(const struct inventory *s, const struct unit *u);
bool inventory_unit_has_name(const struct unit *u, struct str name);
const struct lesson *inventory_lesson(const struct inventory *s, struct str job);

#endif
