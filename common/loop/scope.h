/*
 * scope - the lifetime of an asynchronous operation. Its memory, timers, deferred calls, pool jobs
 * and requests belong to its scope and end with it.
 *
 *   1. After scope_end(), no callback of the scope or its descendants fires. So a callback never
 *      checks whether its operation still exists, and frees nothing: it just ends the scope.
 *   2. The memory is freed later, from the loop, when no thread, request or child uses it any more.
 *      A pointer into a scope therefore stays valid until the code returns to the loop.
 *   3. A pool thread gets its job and nothing else, and the loop's pointer to the job is NULL
 *      meanwhile. A job holds descriptors and copies, never a pointer to data that the loop uses.
 *
 *   struct upload *u = scope_open(parent, sizeof *u, NULL);    a child scope and its struct
 *   u->job = scope_alloc(scope_of(u), sizeof *u->job, job_release);
 *   SCOPE_WORK(&u->job, write_file, written, u);
 *   ... written(u): scope_end(scope_of(u));
 *
 * A long-lived scope would accumulate memory, so each operation gets a child scope. Work that must
 * finish even if its client disconnects is a child of a scope that outlives the client's. Starting
 * anything in a scope that has ended is harmless: its callback never fires. Use all functions on
 * the loop's thread only.
 */
#ifndef COMMON_LOOP_SCOPE_H
#define COMMON_LOOP_SCOPE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/list.h"
#include "common/loop/loop.h"

typedef void scope_fn(void *arg);

/* The lifetime of one asynchronous operation. The struct is public only so that a root scope can be
 * embedded in another struct; the members are private to uv_scope.c. */
struct scope {
    struct loop_owner *owner;
    struct scope *parent; /* NULL: a root */
    struct list sibling, children, hooks, blocks;
    struct loop_defer settle;
    unsigned holds;
    bool ended, stopped, holds_owner;
};

/* --- scopes --- */

/* Initializes a root scope, whose memory must live until o's on_closed. The root keeps o open until
 * the root has ended and all its descendants are freed. */
void scope_init(struct scope *root, struct loop_owner *o);
/* Creates a child scope, which ends with its parent at the latest. */
struct scope *scope_new(struct scope *parent);
/* Ends a scope: first ends its children, then runs its hooks (scope_hook_add()), newest first. s
 * may be NULL, and a second call is harmless while the memory is valid. Returns NULL. */
struct scope *scope_end(struct scope *s);
/* Like scope_end(), but the memory of s and its descendants stays valid until scope_end(s). For a
 * shutdown in steps, during which modules that do not use scopes can make their last callbacks. */
void scope_stop(struct scope *s);
/* Has the scope ended? Check this after calling code that may have ended it. */
bool scope_ended(const struct scope *s);

/* --- memory --- */

/* Allocates zeroed memory in s. release (may be NULL) frees what the struct owns,
 * such as buffers and descriptors. It runs on the loop just before the memory is freed: children
 * before their parent, and the newest allocation first. */
void *scope_alloc(struct scope *s, size_t size, scope_fn *release);
/* Combines scope_new() and scope_alloc(): creates a child scope and the struct of a new operation.
 */
void *scope_open(struct scope *parent, size_t size, scope_fn *release);
/* Returns the scope that owns memory from scope_alloc() or scope_open(). */
struct scope *scope_of(const void *p);
/* Releases and frees p before its scope ends. No pool thread may be using it. Accepts NULL; returns
 * NULL. */
void *scope_free(void *p);

/* --- hooks: functions that run when a scope ends --- */

/* Embed this in the caller's struct, initially zeroed. */
struct scope_hook {
    struct list link;
    scope_fn *fn;
    void *arg;
};
/* Registers fn(arg) to run once inside scope_end(), for example to unlink the operation from lists
 * and maps or to cancel a request. If s has already ended, fn runs soon from the loop. Replaces any
 * earlier registration of h. */
void scope_hook_add(struct scope *s, struct scope_hook *h, scope_fn *fn, void *arg);
void scope_hook_remove(struct scope_hook *h); /* harmless if h is not registered */

/* For requests that cannot be cancelled: scope_hold() keeps the memory of s valid until
 * scope_drop(). The request's module must check scope_ended() before it calls back. */
void scope_hold(struct scope *s);
void scope_drop(struct scope *s);

/* --- timers and deferred calls: keep them, initially zeroed, in memory of s or an ancestor --- */

struct scope_timer {
    struct scope *scope; /* NULL: never started */
    struct scope_hook hook;
    struct loop_owner owner;
    struct loop_timer timer;
    scope_fn *fn;
    void *arg;
};
/* Starts or restarts a timer that calls fn(arg) after delay_ms, then every repeat_ms (0: only
 * once), until s ends. A timer must always be started with the same scope. */
void scope_timer_start(struct scope *s, struct scope_timer *t, uint64_t delay_ms,
                       uint64_t repeat_ms, scope_fn *fn, void *arg);
void scope_timer_stop(struct scope_timer *t);
bool scope_timer_active(const struct scope_timer *t);

struct scope_defer {
    struct scope_hook hook;
    struct loop_defer defer;
    scope_fn *fn; /* NULL: not pending */
    void *arg;
};
/* Calls fn(arg) once, soon, from the loop, like loop_defer_post(). The call is cancelled if s ends
 * first. */
void scope_defer_post(struct scope *s, struct scope_defer *d, scope_fn *fn, void *arg);
void scope_defer_cancel(struct scope_defer *d);

/* --- watched descriptors: keep the struct, initially zeroed, in memory of s --- */

struct scope_poll {
    struct scope *scope; /* NULL: never started */
    struct scope_hook hook;
    uv_poll_t uv;
    int fd; /* the caller reads from and writes to this descriptor */
    int wanted;
    scope_fn *fn;
    void *arg;
};
/* Prepares to watch fd; scope_poll_want() selects the events that call fn(arg). Takes ownership of
 * fd, even on failure, makes it non-blocking, and closes it when s ends. Returns 0 or a libuv
 * error. */
int scope_poll_start(struct scope *s, struct scope_poll *p, int fd, scope_fn *fn, void *arg);
/* Selects the events to watch: fn(arg) is called for as long as fd is readable or writable, as
 * requested. After an error on fd, fn is called once, and not again until the next
 * scope_poll_want(). */
void scope_poll_want(struct scope_poll *p, bool readable, bool writable);

/* --- pool jobs --- */

/* Serializes thread-pool jobs (see SCOPE_WORK_IN): they run one at a time, in the order in which
 * they were started, and a job begins when done() of the previous job has returned. Initially
 * zeroed. It must outlive the scopes of its jobs. */
struct scope_queue {
    struct list waiting;
    bool busy;
};

/* Runs work(*job) in a pool thread and sets *job to NULL meanwhile; *job must come from
 * scope_alloc(). Afterwards, unless the job's scope has ended, *job is restored and done(arg) is
 * called (done may be NULL). The work runs even if the scope ends first, so a write that was
 * started completes. `job` must point into memory that lives as long as the job's scope is open. */
#define SCOPE_WORK(job, work, done, arg) SCOPE_WORK_IN(NULL, job, work, done, arg)
#define SCOPE_WORK_IN(queue, job, work, done, arg) \
    ((void)sizeof(**(job)), scope_work(queue, job, work, done, arg))
void scope_work(struct scope_queue *queue, void *job, scope_fn *work, scope_fn *done, void *arg);
/* Runs work(job) in a pool thread without a completion callback, and ends the job's scope, so that
 * the job is freed afterwards. `job` must come from scope_open(). */
void scope_work_last(void *job, scope_fn *work);

#endif
