/*
 * scope - the lifetime of an asynchronous operation. Its memory, timers, deferred calls, pool jobs
 * and requests belong to its scope and end with it.
 *
 *   1. After scope_end() no call-back of the scope, or of a scope below it, fires. So a call-back
 *      never asks whether its operation still exists, and frees nothing: it ends the scope.
 *   2. The memory is freed later, from the loop, when no thread, request or child uses it any more.
 *      A pointer into a scope therefore stays valid until the code returns to the loop.
 *   3. A pool thread gets its job and nothing else, and the loop's pointer to the job is NULL
 *      meanwhile. A job holds descriptors and copies, never a pointer to what the loop uses.
 *
 *   struct upload *u = scope_open(parent, sizeof *u, NULL);    a child scope and its struct
 *   u->job = scope_alloc(scope_of(u), sizeof *u->job, job_release);
 *   SCOPE_WORK(&u->job, write_file, written, u);
 *   ... written(u): scope_end(scope_of(u));
 *
 * A long-lived scope would grow, so each operation gets a child. Work that must finish although
 * its client has gone is a child of a scope that lives longer than the client's. Starting anything
 * in a scope that has ended is harmless: its call-back never fires. All calls are for the loop's
 * thread.
 */
#ifndef COMMON_LOOP_SCOPE_H
#define COMMON_LOOP_SCOPE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/list.h"
#include "common/loop/loop.h"

typedef void scope_fn(void *arg);

/* Public so that a root can be embedded in its owner. The members are private to uv_scope.c. */
struct scope {
    struct loop_owner *owner;
    struct scope *parent; /* NULL: a root */
    struct list sibling, children, hooks, blocks;
    struct loop_defer settle;
    unsigned holds;
    bool ended, stopped, holds_owner;
};

/* --- scopes --- */

/* A root, in memory that lives until o's on_closed. It keeps o open until it has ended and all
 * below it is freed. */
void scope_init(struct scope *root, struct loop_owner *o);
/* A child: it ends when its parent does, if not before. NULL: no memory. */
struct scope *scope_new(struct scope *parent);
/* Ends the children, then runs the hooks, the newest first. NULL is fine, and so is a second call
 * while the memory is valid. Returns NULL. */
struct scope *scope_end(struct scope *s);
/* For a shutdown in steps: as scope_end(), but the memory of s and of all below it stays until
 * scope_end(s). Meanwhile modules that know no scopes can give their last answers. */
void scope_stop(struct scope *s);
/* For code that goes on after it has called out: did that call end the scope? */
bool scope_ended(const struct scope *s);

/* --- memory --- */

/* Zeroed memory of s. release (may be NULL) frees what the struct owns, such as buffers and
 * descriptors: it runs on the loop just before the memory is freed, children's before their
 * parent's and the newest first. NULL: no memory. */
void *scope_alloc(struct scope *s, size_t size, scope_fn *release);
/* scope_new() and scope_alloc() in one: the struct of a new operation. */
void *scope_open(struct scope *parent, size_t size, scope_fn *release);
/* The scope of memory from scope_alloc() or scope_open(). */
struct scope *scope_of(const void *p);
/* Releases and frees p before its scope ends. No thread may have it. NULL is fine; returns NULL. */
void *scope_free(void *p);

/* --- hooks: what has to happen at the moment of the end --- */

/* Lives in the caller's struct, zeroed at first. */
struct scope_hook {
    struct list link;
    scope_fn *fn;
    void *arg;
};
/* fn(arg) runs once, inside scope_end(): it takes the operation out of lists and maps, or cancels
 * a request. If s has ended already it runs soon, from the loop. Replaces what h was set to. */
void scope_hook_add(struct scope *s, struct scope_hook *h, scope_fn *fn, void *arg);
void scope_hook_remove(struct scope_hook *h); /* fine if it is not added */

/* For requests that cannot be cancelled: the memory of s stays until the drop. Their module asks
 * scope_ended() before it calls back. */
void scope_hold(struct scope *s);
void scope_drop(struct scope *s);

/* --- timers and deferred calls: in memory of s or of a scope above it, zeroed at first --- */

struct scope_timer {
    struct scope *scope; /* NULL: never started */
    struct scope_hook hook;
    struct loop_owner owner;
    struct loop_timer timer;
    scope_fn *fn;
    void *arg;
};
/* As loop_timer_start(). A timer stays with the scope of its first start. */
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
/* As loop_defer_post(). */
void scope_defer_post(struct scope *s, struct scope_defer *d, scope_fn *fn, void *arg);
void scope_defer_cancel(struct scope_defer *d);

/* --- descriptors: in memory of s, zeroed at first --- */

struct scope_poll {
    struct scope *scope; /* NULL: never started */
    struct scope_hook hook;
    uv_poll_t uv;
    int fd; /* for the owner's reads and writes */
    int wanted;
    scope_fn *fn;
    void *arg;
};
/* Takes fd over in every case, makes it non-blocking, and closes it when s ends. 0, or libuv's
 * error. */
int scope_poll_start(struct scope *s, struct scope_poll *p, int fd, scope_fn *fn, void *arg);
/* fn(arg) is called for as long as fd is ready in one of these ways. After an error of fd it is
 * called once, and then not before the next scope_poll_want(). */
void scope_poll_want(struct scope_poll *p, bool readable, bool writable);

/* --- pool jobs --- */

/* Jobs that run one at a time, in the order of their starts; the next one begins when done() of
 * the last has returned. Zeroed at first; it outlives the scopes of its jobs. */
struct scope_queue {
    struct list waiting;
    bool busy;
};

/* Hands *job, which is from scope_alloc(), to a pool thread for work(job), and sets *job to NULL.
 * Afterwards, unless the job's scope has ended, *job is set again and done(arg) is called (done may
 * be NULL). The work is done even if the scope ends first, so a write that was started completes.
 * job must point into memory that lives as long as the job's scope is open. */
#define SCOPE_WORK(job, work, done, arg) SCOPE_WORK_IN(NULL, job, work, done, arg)
#define SCOPE_WORK_IN(queue, job, work, done, arg) \
    ((void)sizeof(**(job)), scope_work(queue, job, work, done, arg))
void scope_work(struct scope_queue *queue, void *job, scope_fn *work, scope_fn *done, void *arg);
/* For a job from scope_open() that nobody waits for: starts it, and ends its scope. */
void scope_work_last(void *job, scope_fn *work);

#endif
