/* uv_callbacks_internal - what the files uv_callbacks*.c share. */
#ifndef AGENT_TRIGGERS_UV_CALLBACKS_INTERNAL_H
#define AGENT_TRIGGERS_UV_CALLBACKS_INTERNAL_H

#include "agent/base/files.h"
#include "agent/cluster/facts.h"
#include "agent/cluster/uv_cluster.h"
#include "agent/jobs/jobs_core.h"
#include "agent/runs/uv_runs.h"
#include "agent/supply/uv_supply.h"
#include "agent/triggers/callback.h"
#include "agent/triggers/sys_callbacks.h"
#include "agent/triggers/uv_callbacks.h"
#include "common/heap.h"
#include "common/loop/tls.h"

enum {
    CALLBACKS_DELIVERY_ID_CAP = ULID_TEXT_CAP + 16, /* "<RUN>.<attempt>.<place>" */
    CALLBACKS_DELIVERY_DETAIL_CAP = 200,
    CALLBACKS_WRITE_ROWS_MAX = 256, /* rows of one transaction */
    CALLBACKS_OFFS_MAX = 4096,
};
/* This node may hear of a run's end so much later than the end itself says. */
#define CALLBACKS_SEEN_MARGIN_US (INT64_C(120) * 1000000)

/* Kept in the database: never renumber. */
enum callbacks_delivery_state {
    CALLBACKS_DELIVERY_WAITING,
    CALLBACKS_DELIVERY_DELIVERED,
    CALLBACKS_DELIVERY_GONE,
    CALLBACKS_DELIVERY_FAILED,
    CALLBACKS_DELIVERY_OFF,
    CALLBACKS_DELIVERY_STATES
};
extern const char *const callbacks_delivery_states[CALLBACKS_DELIVERY_STATES];

struct callbacks_delivery {
    struct heap_node due;            /* callbacks.due while it waits for its time */
    struct list link;                /* callbacks.over, or callbacks.blocked */
    struct list dirty;               /* callbacks.dirty while its row has to be written */
    struct callbacks_flight *flight; /* while it is being sent */
    char id[CALLBACKS_DELIVERY_ID_CAP];
    char job[RUN_JOB_CAP];
    char type[32];
    char secret[TRIGGER_NAME_MAX + 1];
    char detail[CALLBACKS_DELIVERY_DETAIL_CAP];
    char *url;
    char *body;     /* until it is in the database */
    uint64_t place; /* a hash of host and port */
    uint32_t revision;
    enum callbacks_delivery_state state;
    unsigned tries;
    int status;
    int64_t created_us, due_us, done_us;
    bool stored;
    bool saving; /* the pool writes its row now */
};

/* A pool job: reads a delivery's body. */
struct callbacks_read {
    struct callbacks_db *db;
    char id[CALLBACKS_DELIVERY_ID_CAP];
    struct buf body;
    int rc;
};

/* One that is being sent, in a scope of its own. */
struct callbacks_flight {
    struct list link; /* callbacks.flights */
    struct callbacks *c;
    struct callbacks_delivery *d;
    struct callbacks_read *read;
    struct trigger_url url;
    int status;
    uint64_t retry_after_s;
};

/* A receiver that has answered 410. */
struct callbacks_off {
    struct list link;
    uint32_t revision; /* of the job then */
    char *key;         /* job, newline, URL */
};

/* A pool job: one transaction. */
struct callbacks_write {
    struct callbacks_db *db;
    struct callbacks_change changes[CALLBACKS_WRITE_ROWS_MAX];
    char *texts[CALLBACKS_WRITE_ROWS_MAX]; /* what each row points to */
    size_t n;
    int64_t seen_us;
    int rc;
};

/* A pool job: reads the system's authorities. */
struct callbacks_trust {
    struct tls_context *tls;
    struct err error;
};

struct callbacks {
    struct node *node;
    struct callbacks_db *db;
    struct http_client *http;
    struct tls_context *tls; /* NULL until it is needed */
    struct err tls_error;    /* why it could not be made */
    struct map ids;
    struct map offs; /* struct callbacks_off by key */
    struct list off_list;
    struct heap due;
    struct list over;    /* ended deliveries, the oldest end first */
    struct list blocked; /* due, but their host has enough */
    struct list dirty;
    struct list flights;
    size_t readings; /* ended runs whose documents are being read */
    unsigned flying;
    struct scope_timer timer;       /* the next due one, or a write to be tried again */
    struct scope_queue queue;       /* of all pool jobs */
    struct callbacks_write *write;  /* NULL while the pool has it: changes gather meanwhile */
    struct callbacks_trust *trust;  /* NULL while the pool has it */
    struct list drops;              /* struct callbacks_drop: rows to be removed */
    struct scope_timer again_timer; /* when to read the earlier runs */
    bool earlier; /* runs that ended before this start are still to be read: seen_us stays before
                     them */
    bool want_seen;
    int64_t seen_us;
    uint64_t again_ms;
    struct log_limit limit;
    uint64_t ended_total[CALLBACKS_DELIVERY_STATES];
    uint64_t dropped_total;
    uint64_t answers_total[6]; /* by class of status; 0: none came */
};

struct callbacks_drop {
    struct list link;
    char id[CALLBACKS_DELIVERY_ID_CAP];
};

/* -- uv_callbacks_deliveries.c -- */

/* NULL: there is no room, or it is there already. */
struct callbacks_delivery *callbacks_delivery_new(struct callbacks *c, const char *id,
                                                  struct str url);
void callbacks_delivery_dirty(struct callbacks *c, struct callbacks_delivery *d);
void callbacks_delivery_wait(struct callbacks *c, struct callbacks_delivery *d, int64_t due_us);
void callbacks_delivery_over(struct callbacks *c, struct callbacks_delivery *d,
                             enum callbacks_delivery_state state);
void callbacks_delivery_free(struct callbacks_delivery *d);
/* Forgets those that have been over for longer than retention. */
void callbacks_deliveries_retain(struct callbacks *c);
struct callbacks_off *callbacks_off_find(const struct callbacks *c, const char *job,
                                         const char *url);
void callbacks_off_set(struct callbacks *c, const struct callbacks_delivery *d);
void callbacks_off_free(struct callbacks *c, struct callbacks_off *o); /* NULL is fine */

/* -- uv_callbacks_save.c -- */

/* Makes the pool jobs. After the database is open. */
void callbacks_jobs_init(struct callbacks *c);
/* Writes what has changed. */
void callbacks_save(struct callbacks *c);
/* Reads the body, and the authorities when they are needed; then go(f). */
void callbacks_flight_read(struct callbacks_flight *f, scope_fn *go);

/* -- uv_callbacks_send.c -- */

bool callbacks_may_connect(void *arg, const struct sockaddr *to);
void callbacks_on_timer(void *arg);
/* Sends what is due, as far as there is room. */
void callbacks_pump(struct callbacks *c);

#endif
