/*
 * uv_iron_internal - what the uv_ files of agent/iron share.
 *
 * A struct iron_call is one request, and the `arg` of all that it waits for. It lives in a scope
 * (common/loop/scope.h) that ends when the request is over. Its memory, its pool jobs and its
 * requests to /v1 belong to that scope.
 */
#ifndef AGENT_IRON_UV_IRON_INTERNAL_H
#define AGENT_IRON_UV_IRON_INTERNAL_H

#include "agent/iron/iron.h"
#include "agent/iron/uv_iron.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    IRON_JSON_MAX = 64 * 1024 * 1024, /* an answer, ours or /v1's */
    IRON_BODY_MAX = 8 * 1024 * 1024,  /* a request in JSON */
    IRON_ITEMS_MAX = 1000,            /* tasks or schedules of one request */
    IRON_TARGET_MAX = 4096,
};

struct iron {
    struct node *node;
    struct api *api; /* NULL from iron_close() on */
    struct loop_owner owner;
    struct scope scope;        /* the parent of all requests */
    struct http_client *inner; /* to /v1 */
    struct iron_plan *plan;
    bool stopped;
    unsigned packages;
    /* One at a time: the pool's other threads are needed for payloads and outputs. */
    struct scope_queue builds;
    void (*on_closed)(void *arg);
    void *closed_arg;
};

struct iron_call;
typedef void iron_step_fn(struct iron_call *c);

struct iron_call {
    struct iron *iron;
    struct node *node;
    struct http_req *req;
    const struct http1_head *head;
    const struct iron_route *route;
    struct iron_project project;
    struct token token;
    char token_text[TOKEN_TEXT_CAP]; /* "": none is asked for, or a task calls */
    struct ulid caller;              /* that task; zero: none */
    char id[IRON_LABEL_CAP];         /* of the path, behind the project's */
    struct json_doc *body;
    /* What the id names. */
    struct job *job; /* of a task: NULL when it was deleted */
    struct run run;
    struct iron_schedule schedule;
    /* An image that it needs, and one that it makes (uv_images.c). */
    struct image_resolved *image;
    struct iron_pushing *pushing;
    /* The last question to /v1, and its answer. */
    struct http_call *up;
    iron_step_fn *then;
    int status;
    struct buf text;
    struct json_doc *reply; /* NULL: it is no JSON */
    /* The answer, as far as it is written. */
    struct buf out;
    struct json_w w;
    uint64_t skip, want; /* of a list: items before its page; items that the page still takes */
    size_t done;         /* steps of an operation that has several */
    void *state;         /* the operation's own, in the request's scope */
};

/* ---- uv_call.c: answers, and questions to /v1 ---- */

struct iron_call *iron_call_new(struct iron *x, struct http_req *req); /* NULL: answered */
void iron_headers(struct iron_call *c);
/* Opens the answer's object, and an array in it unless list is NULL. */
void iron_begin(struct iron_call *c, const char *list);
/* Closes what is open in it, and sends it with 200. */
void iron_send(struct iron_call *c);
/* {"msg": …} */
void iron_say(struct iron_call *c, int status, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* Answers unless rc is 0: 400 with the sentence, 503 for -ENOMEM. True: it was 0. */
bool iron_ok(struct iron_call *c, int rc, const struct err *e);
/* The same for the status with which a body has ended. */
bool iron_body_ok(struct iron_call *c, int status, uint64_t max);
/* Reads a JSON object as c->body; an empty text is {}. False: answered. */
bool iron_body_parse(struct iron_call *c, struct str text);
/* The query's parameters as c->body, as far as they are among these words. False: answered. */
bool iron_query_parse(struct iron_call *c, const char *names);
/* Sets skip and want by c->body. False: answered. */
bool iron_page(struct iron_call *c, uint64_t usual);
/* Counts an item of a list. Does it belong on the page? */
bool iron_page_takes(struct iron_call *c);

enum iron_rights {
    IRON_AS_CALLER, /* its own token */
    IRON_AS_READER, /* may read below the project's prefix, also when the caller may not */
    IRON_AS_PUSHER, /* may push images, and mount any layer */
};

/* A question that is not sent yet. `then` goes on with status, text and reply; status is 502 when
 * no answer came. events: NULL, or those of an answer that is streamed. NULL: answered. */
struct http_call *iron_ask_new(struct iron_call *c, enum iron_rights rights, const char *method,
                               const char *target, iron_step_fn *then,
                               const struct http_call_events *events);
/* Sends one without a body. */
void iron_ask(struct iron_call *c, enum iron_rights rights, const char *method, iron_step_fn *then,
              const char *fmt, ...) __attribute__((format(printf, 5, 6)));
/* The two ends of such an answer, for those who stream others. */
void iron_ask_data(void *arg, struct http_call *up, struct str data);
void iron_ask_done(void *arg, struct http_call *up, int rc, int status, const char *why);
/* Did /v1 say yes? If not, the client has heard why. */
bool iron_agreed(struct iron_call *c);
const struct json *iron_reply(const struct iron_call *c); /* NULL: none */
const char *iron_reply_detail(const struct iron_call *c);

/* ---- uv_codes.c ---- */

/* The job as the shared table has it; the caller's. NULL: there is none. */
struct job *iron_job(const struct node *n, struct str name);
/* Makes the project's code with this name c->job. -ENOENT, -EINVAL: e says it. */
int iron_find_code(struct iron_call *c, struct str name, struct err *e);
/* The same by c->id. False: answered. */
bool iron_find_code_id(struct iron_call *c);
iron_step_fn iron_project_get, iron_project_list;
iron_step_fn iron_code_list, iron_code_get, iron_code_delete, iron_code_revisions;
iron_step_fn iron_code_pause, iron_code_resume;

/* ---- uv_upload.c ---- */

iron_step_fn iron_code_upload;

/* ---- uv_images.c ---- */

iron_step_fn iron_code_download;

/* ---- uv_tasks.c ---- */

/* Makes the project's task c->id c->run, with c->job, and goes on; or answers. */
void iron_find_task(struct iron_call *c, iron_step_fn *then);
iron_step_fn iron_task_get, iron_task_log, iron_task_outlog, iron_task_cancel, iron_task_progress;

/* ---- uv_lists.c ---- */

iron_step_fn iron_task_list, iron_code_stats, iron_code_cancel_all;

/* ---- uv_queue.c ---- */

/* The array of tasks or schedules in c->body. NULL: answered. */
const struct json *iron_items(struct iron_call *c, const char *key);
/* Makes the code that this task or schedule names c->job. False: answered. */
bool iron_item_code(struct iron_call *c, const struct json *item);
/* Would a run of c->job be taken with these? False: answered. */
bool iron_options_ok(struct iron_call *c, const struct iron_options *options);
iron_step_fn iron_task_queue, iron_task_webhook, iron_task_retry;

/* ---- uv_schedules.c ---- */

/* Makes the project's schedule c->id c->schedule, with c->job. False: answered. */
bool iron_find_schedule(struct iron_call *c);
iron_step_fn iron_schedule_create, iron_schedule_list, iron_schedule_get, iron_schedule_put;
iron_step_fn iron_schedule_cancel;

/* ---- uv_plan.c: the schedules of all projects ---- */

int iron_plan_start(struct iron *x, struct err *e);
void iron_plan_stop(struct iron *x);
void iron_plan_free(struct iron *x);
int64_t iron_plan_now_us(const struct node *n); /* the cluster's time */
/* NULL: there is none. Valid until the table changes. */
const struct iron_schedule *iron_plan_find(const struct iron *x, struct str id);
/* All of them: start with *pos = 0. *ret_bytes: of its row. */
const struct iron_schedule *iron_plan_next(const struct iron *x, size_t *pos, size_t *ret_bytes);
void iron_plan_firings(const struct iron *x, const char *id, struct iron_firings *ret);
/* Appends its payload. -ENOMEM. */
int iron_plan_payload(const struct iron *x, const char *id, struct buf *out);

/* ---- uv_clusters.c ---- */

iron_step_fn iron_cluster_list, iron_cluster_get, iron_cluster_stats, iron_cluster_change;
iron_step_fn iron_stack_list, iron_credentials;

#endif
