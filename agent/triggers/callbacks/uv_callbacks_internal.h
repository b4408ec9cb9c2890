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
    CALLBACKS_WEBHOOK_ID_CAP = CALLBACKS_DELIVERY_ID_CAP + 16, /* and perhaps ".<state>" */
    CALLBACKS_DELIVERY_DETAIL_CAP = 200,
    CALLBACKS_LOSSES_MAX = 64,
    CALLBACKS_OFFS_MAX = 4096,
};

#define CALLBACKS_SECRET_SCHEME "secret:"

/* One call-back to deliver: an entry of a run's outbox, with its receiver. */
struct callbacks_delivery {
    struct heap_node due; /* in callbacks.due while it waits for its next try */
    struct list link;     /* in callbacks.over, callbacks.blocked or callbacks.postponed */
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
    bool has_state_in_id; /* its webhook-id ends with the state that it reports */
    uint64_t place;       /* a hash of the receiver's host and port */
    uint32_t revision;
    struct scope *saving; /* scope of the write of `entry` that is under way, or NULL */
    bool dirty;           /* the entry has changed since that write began */
};

/* A pool job that builds a delivery's request body. */
struct callbacks_body {
    struct run run; /* the run's record, as it was when the reported attempt ended */
    char id[CALLBACKS_WEBHOOK_ID_CAP];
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

/* The waiting call-backs that are not in memory. */
struct callbacks_backlog {
    uint64_t len;   /* each scan corrects it */
    int64_t due_us; /* when the first of them is due; INT64_MAX: there is none */
    struct scope_timer timer;
    uint64_t scanned_ms; /* when the last scan ended */
    uint64_t gap_end_ms; /* the next scan begins no sooner */
    bool is_scanning;
    int64_t cursor_us;     /* the end of the run that the scan has reached */
    uint64_t scanned_runs; /* by this scan */
    uint64_t recounted;    /* the next value of `len` */
};

/* The call-backs of one job that were given up, for the list of problems. */
struct callbacks_loss {
    char job[RUN_JOB_CAP];
    struct ulid run; /* of the latest */
    int64_t at_us;   /* when that was given up; 0: this struct is unused */
    uint64_t count;
};

/* Why a run's outbox is loaded. */
enum callbacks_source {
    CALLBACKS_FROM_NEWS, /* the run has just ended or been adopted, or a user asks */
    CALLBACKS_FROM_SCAN,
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
    struct list postponed;     /* in `due`, and not due when they were put there */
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
    struct callbacks_backlog backlog;
    struct callbacks_loss losses[CALLBACKS_LOSSES_MAX];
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
/* Writes the id by which the receiver recognises a repeat, and returns dst. */
char *callbacks_format_webhook_id(const struct callbacks_delivery *d,
                                  char dst[CALLBACKS_WEBHOOK_ID_CAP]);
/* Creates the delivery for an outbox entry. Returns NULL if memory has no room for it. */
struct callbacks_delivery *callbacks_delivery_new(struct callbacks *c, const struct run *run,
                                                  const struct run_outbox_entry *entry,
                                                  const struct trigger_callback *to,
                                                  enum callbacks_source source);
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

/* -- uv_callbacks_load.c -- */

/* Creates the deliveries that the run's outbox lacks in memory, as far as there is room. */
void callbacks_load_run(struct callbacks *c, const struct run *run, enum callbacks_source source);
/* The last step at startup: loads the newest finished call-backs, and then begins to send. */
void callbacks_load_finished(struct callbacks *c);

/* -- uv_callbacks_backlog.c -- */

/* Claims memory for one waiting call-back. If that is due, a delivery that cannot be sent now may
 * be freed for it. Returns false if there is no room. `tenant` must outlive the claim. */
bool callbacks_claim_memory(struct callbacks *c, struct share_claim *claim, const char *tenant,
                            int64_t due_us, enum callbacks_source source);
/* Notes that this waiting entry has no delivery in memory. A later scan loads it. */
void callbacks_leave_on_disk(struct callbacks *c, const struct run_outbox_entry *entry,
                             enum callbacks_source source);
void callbacks_watch_backlog(struct callbacks *c); /* plans the next scan, if one is needed */

/* -- uv_callbacks_problems.c -- */

/* Notes that a call-back of this run was given up at that time. */
void callbacks_note_loss(struct callbacks *c, const char *job, struct ulid run, int64_t at_us);
/* Takes back one such note, because a user sends the call-back again. */
void callbacks_retract_loss(struct callbacks *c, const struct callbacks_delivery *d);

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

/* -- uv_callbacks_send.c -- */

/* Has the time for a delivery's next try come? */
bool callbacks_is_due(int64_t due_us, int64_t now_us);
bool callbacks_is_address_allowed(void *arg, const struct sockaddr *to);
/* Makes the next loop turn send the due deliveries, as far as the limits allow. */
void callbacks_schedule_sending(struct callbacks *c);

#endif
