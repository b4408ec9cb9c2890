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
    CALLBACKS_DELIVERY_ID_CAP = ULID_TEXT_CAP + 16, /* "<RUN>.<attempt>.<receiver index>" */
    CALLBACKS_DELIVERY_DETAIL_CAP = 200,
    CALLBACKS_OFFS_MAX = 4096,
};

#define CALLBACKS_SECRET_SCHEME "secret:"

/* One call-back to deliver: an entry of a run's outbox, with its receiver. */
struct callbacks_delivery {
    struct heap_node due; /* in callbacks.due while it waits for its next try */
    struct list link;     /* in callbacks.over or callbacks.blocked */
    struct list siblings; /* a ring of the deliveries of one run */
    struct callbacks *c;
    struct callbacks_request *flight; /* the request in flight, or NULL */
    struct ulid run;
    struct run_outbox_entry entry;
    char id[CALLBACKS_DELIVERY_ID_CAP];
    char job[RUN_JOB_CAP];
    char secret[TRIGGER_NAME_MAX + 1];
    char detail[CALLBACKS_DELIVERY_DETAIL_CAP]; /* why the last try in this process failed */
    struct share_claim waiting;                 /* its claim on callbacks.waiting */
    struct share_claim flying;                  /* its claim on callbacks.flying */
    char tenant[TOKEN_TENANT_MAX + 1];
    char *url; /* as it is shown: the URL, or CALLBACKS_SECRET_SCHEME and a secret's name */
    bool is_chat;
    uint64_t place; /* a hash of the receiver's host and port */
    uint32_t revision;
    struct scope *saving; /* scope of the write of `entry` that is under way, or NULL */
    bool dirty;           /* the entry has changed since that write began */
};

/* A pool job that builds a delivery's request body. */
struct callbacks_body {
    struct run run; /* the run's record, as it was when the reported attempt ended */
    char id[CALLBACKS_DELIVERY_ID_CAP];
    bool is_chat; /* the loop has built the text */
    struct buf text;
};

/* The request in flight for a delivery, or for callbacks_send_chat(). It has its own scope. */
struct callbacks_request {
    struct list link; /* in callbacks.flights */
    struct callbacks *c;
    struct callbacks_delivery *d; /* NULL: the result goes to fn */
    callbacks_sent_fn *fn;
    void *arg;
    struct trigger_callback to; /* its url is filled in from url_secret */
    struct err error;           /* why there is no usable URL */
    struct callbacks_body *body;
    struct trigger_url url;
    int status;
    uint64_t retry_after_s;
};

/* A receiver that is switched off because it answered 410. */
struct callbacks_off {
    struct list link;
    uint32_t revision; /* the job's revision at that time */
    char *key;         /* job, newline, URL */
};

/* A pool job that loads the system's CA certificates. */
struct callbacks_trust {
    char path[SETTINGS_PATH_MAX];
    struct tls_context *tls;
    struct err error;
};

struct callbacks {
    struct node *node;
    struct http_client *http;
    struct tls_context *tls; /* NULL until it is needed */
    struct err tls_error;    /* why tls could not be created */
    struct map ids;
    struct map runs; /* one delivery of each run, by the run's id */
    struct map offs; /* struct callbacks_off by key */
    struct list off_list;
    struct heap due;
    struct share_pool waiting; /* waiting deliveries per tenant; CALLBACKS_MAX in total */
    struct share_pool tests;   /* test messages in flight, per tenant */
    struct list over;          /* finished deliveries, in the order in which they finished */
    struct list blocked;       /* due, but their host or tenant has too many requests in flight */
    struct list flights;
    struct share_pool flying;      /* `flights` per tenant; CALLBACKS_FLYING in total */
    bool may_unblock;              /* a request has ended since `blocked` was last searched */
    struct scope_timer timer;      /* fires when the next delivery is due */
    struct scope_queue queue;      /* serializes all pool jobs */
    struct callbacks_trust *trust; /* NULL while a pool thread uses it */
    struct list unread;            /* runs whose documents are to be read */
    unsigned reads;                /* documents that are being read */
    size_t called;                 /* runs with finished call-backs found at startup */
    bool scanned;                  /* the startup scan has found all runs with call-backs */
    bool loaded;                   /* the documents of those runs have been read, too */
    struct log_limit limit;
    uint64_t ended_total[RUN_OUTBOX_STATES];
    uint64_t dropped_total;
    uint64_t suppressed_total; /* ends that were not sent to a chat */
    uint64_t answers_total[6]; /* responses by status class (1xx to 5xx); [0]: no response */
};

/* -- uv_callbacks_deliveries.c -- */

/* Writes the id of the entry's delivery to `id`, and returns the delivery, or NULL if it is not in
 * memory. */
struct callbacks_delivery *callbacks_delivery_find(const struct callbacks *c, struct ulid run,
                                                   const struct run_outbox_entry *entry,
                                                   char id[CALLBACKS_DELIVERY_ID_CAP]);
/* Counts the delivery as waiting. Returns false if its job's tenant has used up its share. */
bool callbacks_delivery_admit(struct callbacks *c, struct callbacks_delivery *d);
/* Creates the delivery for an outbox entry. Returns NULL if CALLBACKS_MAX or the tenant's share is
 * reached. */
struct callbacks_delivery *callbacks_delivery_new(struct callbacks *c, const struct run *run,
                                                  const struct run_outbox_entry *entry,
                                                  const struct trigger_callback *to);
/* Writes the delivery's entry to the run's outbox. */
void callbacks_delivery_save(struct callbacks_delivery *d);
void callbacks_schedule_delivery(struct callbacks *c, struct callbacks_delivery *d, int64_t due_us);
void callbacks_delivery_finish(struct callbacks *c, struct callbacks_delivery *d,
                               enum run_outbox_state state);
/* Frees the delivery. It must not be in flight. */
void callbacks_delivery_free(struct callbacks_delivery *d);
/* Parses the text of a document's "callbacks". On -EINVAL, field names the bad member and e has the
 * reason. */
int callbacks_parse(const char *text, struct trigger_callbacks *ret, char field[64], struct err *e);
/* Frees the deliveries that finished longer ago than store.retention. */
void callbacks_free_expired_deliveries(struct callbacks *c);
struct callbacks_off *callbacks_find_disabled_receiver(const struct callbacks *c, const char *job,
                                                       const char *url);
void callbacks_disable_receiver(struct callbacks *c, const struct callbacks_delivery *d);
void callbacks_free_disabled_receiver(struct callbacks *c,
                                      struct callbacks_off *o); /* NULL is fine */

/* -- uv_callbacks_url.c -- */

/* Returns 0, -EINVAL (no URL) or -EPERM (not public), with a message that may name the host. */
int callbacks_check_url(const struct node *n, struct str url, struct err *e);
/* Fills in to->url from to->url_secret, if there is one, and parses it. *ret points into *to. */
int callbacks_resolve_url(struct node *n, struct trigger_callback *to, struct trigger_url *ret,
                          struct err *e);

/* -- uv_callbacks_chat.c -- */

/* Records this end of a run, and returns whether its job's chat call-backs get it. is_wanted: one
 * of them asks for such ends. */
bool callbacks_chat_admit_message(struct node *n, const struct run *run,
                                  const struct run_outbox_entry *end, bool is_wanted);
/* Lets the job's next failure be sent, because a message was not delivered. */
void callbacks_chat_clear_failure_state(struct node *n, const char *job);

/* -- uv_callbacks_send.c -- */

bool callbacks_is_address_allowed(void *arg, const struct sockaddr *to);
/* Makes the next loop turn send the due deliveries, as far as the limits allow. */
void callbacks_schedule_sending(struct callbacks *c);

#endif
