/*
 * uv_iron_internal - what the uv_ files of agent/iron share.
 *
 * A struct iron_call is one request, and the `arg` of every call-back that the request waits for.
 * It lives in a scope (common/loop/scope.h) that ends when the request is over. Its memory, its
 * pool jobs and its requests to /v1 belong to that scope.
 */
#ifndef AGENT_IRON_UV_IRON_INTERNAL_H
#define AGENT_IRON_UV_IRON_INTERNAL_H

#include "agent/iron/iron.h"
#include "agent/iron/uv_iron.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/share.h"
#include "common/sys/sys.h"

enum {
    IRON_JSON_MAX = 64 * 1024 * 1024, /* bytes of a response, to a client or from /v1 */
    IRON_BODY_MAX = 8 * 1024 * 1024,  /* bytes of a JSON request body */
    IRON_ITEMS_MAX = 1000,            /* tasks or schedules in one request */
    IRON_TARGET_MAX = 4096,
};

struct iron {
    struct node *node;
    struct api *api; /* NULL from iron_close() on */
    struct loop_owner owner;
    struct scope scope;        /* the parent of all requests */
    struct http_client *inner; /* the client for requests to this node's own /v1 */
    struct iron_plan *plan;
    bool stopped;
    struct share_pool packages; /* zips that are being uploaded */
    /* Runs one package build at a time, because the pool's other threads are needed for payloads
     * and outputs. */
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
    char token_text[TOKEN_TEXT_CAP]; /* "": no token is required, or the caller is a task */
    struct ulid caller;              /* the calling task's run; zero: none */
    char id[IRON_LABEL_CAP];         /* the id in the path, after the project's id */
    struct json_doc *body;
    /* The code package (a job), task (a run) or schedule that the id in the path names. */
    struct job *job; /* for a task: NULL if its job was deleted */
    struct run run;
    struct iron_schedule schedule;
    /* The image that the request needs, and the image that it is pushing (uv_images.c). */
    struct image_resolved *image;
    struct iron_pushing *pushing;
    /* The latest request to /v1, and its response. */
    struct http_call *up;
    iron_step_fn *then;
    int status;
    struct buf text;
    struct json_doc *reply; /* the parsed text; NULL if it is not JSON */
    /* The response to the client, as far as it is written. */
    struct buf out;
    struct json_w w;
    uint64_t skip, want; /* paging: items still to skip, and items that the page still takes */
    size_t done;         /* counts the steps of an operation that has several */
    void *state;         /* the operation's private state, in the request's scope */
};

/* ---- uv_call.c: responses to the client, and requests to /v1 ---- */

/* Creates the state for one request to /2. Returns NULL after it has sent an error response. */
struct iron_call *iron_call_new(struct iron *x, struct http_req *req);
void iron_headers(struct iron_call *c);
/* Opens the response's JSON object, and in it an array named `list` unless that is NULL. */
void iron_begin(struct iron_call *c, const char *list);
/* Closes all open JSON objects and arrays, and sends the response with status 200. */
void iron_send(struct iron_call *c);
/* Sends {"msg": …} with the given status. */
void iron_say(struct iron_call *c, int status, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* Returns true if rc is 0. Otherwise sends an error response: 404 for -ENOENT, 503 for -ENOMEM and
 * -EAGAIN, else 400 with e's message. */
bool iron_ok(struct iron_call *c, int rc, const struct err *e);
/* Like iron_ok(), for the status with which reading the request's body has ended. */
bool iron_body_ok(struct iron_call *c, int status, uint64_t max);
/* Parses a JSON object into c->body; an empty text counts as {}. Returns false after it has sent an
 * error response. */
bool iron_body_parse(struct iron_call *c, struct str text);
/* Puts the query parameters listed in `names` (separated by spaces) into c->body. Returns false
 * after it has sent an error response. */
bool iron_query_parse(struct iron_call *c, const char *names);
/* Sets c->skip and c->want from "page" and "per_page" in c->body; `usual` is the default page size.
 * Returns false after it has sent an error response. */
bool iron_page(struct iron_call *c, uint64_t usual);
/* Counts one item of a list. Returns true if it belongs on the requested page. */
bool iron_page_takes(struct iron_call *c);

enum iron_rights {
    IRON_AS_CALLER, /* use the caller's own token */
    IRON_AS_READER, /* may read under the project's prefix, even if the caller may not */
    IRON_AS_PUSHER, /* may push images, and mount any layer */
};

/* Creates a request to /v1, without sending it. `then` is called with c->status (502 if no response
 * came), c->text and c->reply set. events is NULL, or has the handlers for a streamed response.
 * Returns NULL after it has sent an error response. */
struct http_call *iron_ask_new(struct iron_call *c, enum iron_rights rights, const char *method,
                               const char *target, iron_step_fn *then,
                               const struct http_call_events *events);
/* Creates and sends a request to /v1 without a body; fmt gives its target. */
void iron_ask(struct iron_call *c, enum iron_rights rights, const char *method, iron_step_fn *then,
              const char *fmt, ...) __attribute__((format(printf, 5, 6)));
/* The default on_data and on_done handlers, for callers that pass their own events. */
void iron_ask_data(void *arg, struct http_call *up, struct str data);
void iron_ask_done(void *arg, struct http_call *up, int rc, int status, const char *why);
/* Returns true if /v1 responded with success. Otherwise passes the error on to the client. */
bool iron_agreed(struct iron_call *c);
const struct json *iron_reply(const struct iron_call *c); /* /v1's JSON response, or NULL */
const char *iron_reply_detail(const struct iron_call *c);

/* ---- uv_codes.c ---- */

/* Reads a job from the shared table; the caller frees it. Returns NULL if there is no such job. */
struct job *iron_job(const struct node *n, struct str name);
/* Sets c->job to the job of the project's code package with this name. Returns 0, or -ENOENT or
 * -EINVAL with a message in e. */
int iron_find_code(struct iron_call *c, struct str name, struct err *e);
/* Sets c->job to the job of the project's code package with the id c->id. Returns false after it
 * has sent an error response. */
bool iron_find_code_id(struct iron_call *c);
iron_step_fn iron_project_get, iron_project_list;
iron_step_fn iron_code_list, iron_code_get, iron_code_delete, iron_code_revisions;
iron_step_fn iron_code_pause, iron_code_resume;

/* ---- uv_upload.c ---- */

iron_step_fn iron_code_upload;

/* ---- uv_images.c ---- */

iron_step_fn iron_code_download;

/* ---- uv_tasks.c ---- */

/* Loads the project's task c->id into c->run and c->job, and calls `then`. On failure it sends an
 * error response instead. */
void iron_find_task(struct iron_call *c, iron_step_fn *then);
iron_step_fn iron_task_get, iron_task_log, iron_task_outlog, iron_task_cancel, iron_task_progress;

/* ---- uv_lists.c ---- */

iron_step_fn iron_task_list, iron_code_stats, iron_code_cancel_all;

/* ---- uv_queue.c ---- */

/* Returns the array of tasks or schedules in c->body, or NULL after it has sent an error response.
 */
const struct json *iron_items(struct iron_call *c, const char *key);
/* Sets c->job to the job of the code package that a task or schedule names in "code_name". Returns
 * false after it has sent an error response. */
bool iron_item_code(struct iron_call *c, const struct json *item);
/* Checks that a run of c->job would be accepted with these options. Returns false after it has sent
 * an error response. */
bool iron_options_ok(struct iron_call *c, const struct iron_options *options);
iron_step_fn iron_task_queue, iron_task_webhook, iron_task_retry;

/* ---- uv_schedules.c ---- */

/* Loads the project's schedule c->id into c->schedule and c->job. Returns false after it has sent
 * an error response. */
bool iron_find_schedule(struct iron_call *c);
iron_step_fn iron_schedule_create, iron_schedule_list, iron_schedule_get, iron_schedule_put;
iron_step_fn iron_schedule_cancel;

/* ---- uv_plan.c: the schedules of all projects ---- */

int iron_plan_start(struct iron *x, struct err *e);
void iron_plan_stop(struct iron *x);
void iron_plan_free(struct iron *x);
int64_t iron_plan_now_us(const struct node *n); /* the cluster's time */
/* Finds a schedule by id, or returns NULL. The result is valid until the table changes. */
const struct iron_schedule *iron_plan_find(const struct iron *x, struct str id);
/* Iterates over all schedules; start with *pos = 0. *ret_bytes is the size of the schedule's row.
 */
const struct iron_schedule *iron_plan_next(const struct iron *x, size_t *pos, size_t *ret_bytes);
void iron_plan_firings(const struct iron *x, const char *id, struct iron_firings *ret);
/* Appends the schedule's payload. */
int iron_plan_payload(const struct iron *x, const char *id, struct buf *out);

/* ---- uv_clusters.c ---- */

iron_step_fn iron_cluster_list, iron_cluster_get, iron_cluster_stats, iron_cluster_change;
iron_step_fn iron_stack_list, iron_credentials;

#endif
