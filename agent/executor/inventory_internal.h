/* inventory_internal - what inventory.c and inventory_show.c share. */
#ifndef AGENT_EXECUTOR_INVENTORY_INTERNAL_H
#define AGENT_EXECUTOR_INVENTORY_INTERNAL_H

#include "agent/executor/inventory.h"
#include "common/volume.h"

enum {
    UNITS_MAX = 256, /* reported devices, plus vanished ones that runs still hold */
    UNIT_FAILS = 3,
    LESSONS_MAX = 256,
    FACTS_TEXT_MAX = 8 * 1024, /* half of the 16 KiB row in which a node publishes its facts */
};

struct unit {
    char id[2 * NEEDS_NAME_CAP];
    const struct json *device; /* its entry in the inventory document; NULL: it has vanished */
    unsigned holds;
    /* true at the index of each device in inventory.units that is the same physical card */
    bool overlaps[UNITS_MAX];
    unsigned workers;                /* workers, busy or idle, that have the device open */
    char worker_job[NEEDS_NAME_CAP]; /* the job of the latest such worker */
    uint64_t used;                   /* inventory.clock at its last release */
    uint64_t rest_until_ms;          /* end of its suspension; 0: not suspended */
    unsigned failed_len;
    char failed[UNIT_FAILS - 1][NEEDS_NAME_CAP]; /* jobs that failed since the last success */
};

/* How much time a job's caches save on this node: the run that filled them took cold_us, and later
 * runs take warm_us. */
struct lesson {
    char job[NEEDS_NAME_CAP];
    uint64_t cold_us, warm_us; /* 0: not known */
    uint64_t saved_ms;         /* the saving that was last published */
    bool measured;
};

struct inventory {
    struct json_doc *inventory;
    struct route_stock free;
    uint64_t disk_held_bytes;
    uint64_t clock;
    size_t units_len, lessons_len;
    struct unit units[UNITS_MAX];
    struct lesson lessons[LESSONS_MAX];
    /* The facts volume-id.NAME from before the restart. They stand until the first document, which
     * a hung file server can delay. */
    size_t recalled_len;
    struct {
        char name[sizeof ROUTE_FACT_VOLUME_ID + NEEDS_NAME_CAP];
        char value[32];
    } recalled[VOLUME_COUNT_MAX];
    char facts_text[FACTS_TEXT_MAX];
};

/* Returns a top-level member of the inventory document, or NULL. */
const struct json *inventory_part(const struct inventory *s, const char *key);
const struct json *inventory_first_cache(const struct inventory *s);
struct str inventory_unit_kind(const struct unit *u);
bool inventory_unit_is_usable(const struct unit *u);
/* Returns true if a run has reserved this device, or another that is the same physical card. */
bool inventory_unit_is_taken(const struct inventory *s, const struct unit *u);
bool inventory_unit_has_name(const struct unit *u, struct str name);
const struct lesson *inventory_lesson(const struct inventory *s, struct str job);

#endif
