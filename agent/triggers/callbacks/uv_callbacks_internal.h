/* uv_callbacks_internal - what the files uv_callbacks*.c share. */
#ifndef AGENT_TRIGGERS_CALLBACKS_UV_CALLBACKS_INTERNAL_H
#define AGENT_TRIGGERS_CALLBACKS_UV_CALLBACKS_INTERNAL_H

#include "agent/base/files.h"
#include "agent/cluster/facts.h"
#include "agent/cluster/uv_cluster.h"
#include "agent/jobs/jobs_core.h"
#include "agent/runs/uv_runs.h"
#include "agent/supply/uv_supply.h"
#include "agent/triggers/callback.h"
#include "agent/triggers/uv_callbacks.h"
#include "agent/triggers/uv_outbox.h"
#include "common/heap.h"
#include "common/loop/tls.h"
#include "common/share.h"
#include "common/sys/sys.h"

enum {
    CALLBACKS_DELIVERY_ID_CAP = ULID_TEXT_CAP + 16, /* "<RUN>.<attempt>.<place>" */
    CALLBACKS_DELIVERY_DETAIL_CAP = 200,
    CALLBACKS_OFFS_MAX = 4096,
};

/* An entry of a run's outbox, with its receiver. */
struct callbacks_delivery {
    struct heap_node due; /* callbacks.due while it waits for its time */
    struct list link;     /* callbacks.over, or callbacks.blocked */
    struct list siblings; /* a ring of the deliveries of one run */
    struct callbacks *c;
    struct callbacks_request *flight; /* while it is being sent */
    struct ulid run;
    struct run_outbox_entry entry;
    char id[CALLBACKS_DELIVERY_ID_CAP];
    char job[RUN_JOB_CAP];
    char secret[TRIGGER_NAME_MAX + 1];
    char detail[CALLBACKS_DELIVERY_DETAIL_CAP]; /* of the last try in this process */
    struct share_claim waiting;                 /* in callbacks.waiting */
    char tenant[TOKEN_TENANT_MAX + 1];
    char *url;
    uint64_t place; /* a hash of host and port */
    uint32_t revision;
    struct scope *saving; /* of the write of its entry; NULL: there is none */
    bool dirty;           /* the entry has changed since that write began */
};

/* A pool job: makes a delivery's body. */
struct callbacks_body {
    struct run run; /* at the end that is told */
    char id[CALLBACKS_DELIVERY_ID_CAP];
    struct buf text;
};

/* One that is being sent, in a scope of its own. */
struct callbacks_request {
    struct list link; /* callbacks.flights */
    struct callbacks *c;
    struct callbacks_delivery *d;
    struct callbacks_body *body;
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

/* A pool job: reads the system's authorities. */
struct callbacks_trust {
    char path[SETTINGS_PATH_MAX];
    struct tls_context *tls;
    struct err error;
};

struct callbacks {
    struct node *node;
    struct http_client *http;
    struct tls_context *tls; /* NULL until it is needed */
    struct err tls_error;    /* why it could not be made */
    struct map ids;
    struct map runs; /* one delivery of each run, by the run's id */
    struct map offs; /* struct callbacks_off by key */
    struct list off_list;
    struct heap due;
    struct share_pool waiting; /* of CALLBACKS_MAX, by the tenants of their jobs */
    struct list over;          /* ended deliveries, the oldest end first */
    struct list blocked;       /* due, but their host has enough */
    struct list flights;
    unsigned flying;
    struct scope_timer timer;      /* the next due one */
    struct scope_queue queue;      /* of all pool jobs */
    struct callbacks_trust *trust; /* NULL while the pool has it */
    struct list unread;            /* runs whose documents are to be read */
    unsigned reads;                /* documents that are being read */
    size_t called;                 /* runs with finished call-backs that the start has found */
    bool scanned;                  /* the start has found all runs with call-backs, */
    bool loaded;                   /* and has read their documents */
    struct log_limit limit;
    uint64_t ended_total[RUN_OUTBOX_STATES];
    uint64_t dropped_total;
    uint64_t answers_total[6]; /* by class of status; 0: none came */
};

/* -- uv_callbacks_deliveries.c -- */

/* Writes the id of that entry's delivery. NULL: it is not in memory. */
struct callbacks_delivery *callbacks_delivery_find(const struct callbacks *c, struct ulid run,
                                                   const struct run_outbox_entry *entry,
                                                   char id[CALLBACKS_DELIVERY_ID_CAP]);
/* Counts the delivery among those that wait. False: its job's tenant has its share. */
bool callbacks_delivery_admit(struct callbacks *c, struct callbacks_delivery *d);
/* NULL: there is no room. */
struct callbacks_delivery *callbacks_delivery_new(struct callbacks *c, const struct run *run,
                                                  const struct run_outbox_entry *entry,
                                                  const struct trigger_callback *to);
/* Writes its entry to the run's outbox. */
void callbacks_delivery_save(struct callbacks_delivery *d);
void callbacks_delivery_wait(struct callbacks *c, struct callbacks_delivery *d, int64_t due_us);
void callbacks_delivery_over(struct callbacks *c, struct callbacks_delivery *d,
                             enum run_outbox_state state);
/* Takes it out of memory. It must not be in flight. */
void callbacks_delivery_forget(struct callbacks_delivery *d);
/* The member "callbacks" of a document. -EINVAL: field says where, e why. */
int callbacks_parse(const char *text, struct trigger_callbacks *ret, char field[64], struct err *e);
/* Forgets those that have been over for longer than retention. */
void callbacks_deliveries_retain(struct callbacks *c);
struct callbacks_off *callbacks_off_find(const struct callbacks *c, const char *job,
                                         const char *url);
void callbacks_off_set(struct callbacks *c, const struct callbacks_delivery *d);
void callbacks_off_free(struct callbacks *c, struct callbacks_off *o); /* NULL is fine */

/* -- uv_callbacks_send.c -- */

bool callbacks_may_connect(void *arg, const struct sockaddr *to);
/* Sends what is due, as far as there is room. */
void callbacks_pump_soon(struct callbacks *c);

#endif
