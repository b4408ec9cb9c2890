/*
 * Adjusts attempts' memory reservations and quota use to the memory that they really use. The
 * launcher enforces the node's total memory independently (../sandbox/launcher/sys_memory.c), even
 * while this process is down.
 */
#include <stdio.h>

#include "agent/executor/spec.h"
#include "agent/executor/uv_executor_internal.h"
#include "common/num.h"
#include "common/sys/sys.h"

enum {
    FOLLOW_MS = 100,
    WHOLE_EVERY = 10, /* every so many polls, read memory.stat even if the total is unchanged */
    MIB = 1 << 20,
};

static uint64_t lesser(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

uint64_t executor_memory_max(const struct node *n, const char *job)
{
    const uint64_t setting = n->settings.sandbox.memory_max;

    return lesser(setting != 0 ? setting : UINT64_MAX,
                  n->executor->owner->quota(n, job).memory_bytes);
}

uint64_t executor_memory_ceiling(const struct node *n, const char *job, const struct run_limits *l)
{
    if (!l->memory_learned) {
        return l->memory_bytes;
    }
    const uint64_t most =
        lesser(executor_memory_max(n, job), capacity_size_of(n->executor->capacity)->memory_bytes);
    return most > l->memory_bytes ? most : l->memory_bytes;
}

/* ---- while attempts run ---- */

void executor_memory_read(const struct node *n, const struct telemetry_fds *fds,
                          uint64_t reserved_bytes, struct executor_memory *m)
{
    struct telemetry_reading r = { .has = 0 };

    telemetry_read_memory(fds, false, &r);
    if (r.mem_bytes <= reserved_bytes) {
        m->used_bytes = lesser(m->used_bytes, r.mem_bytes);
    } else if (r.mem_bytes / MIB != m->charged_bytes / MIB ||
               n->executor->memory.looks % WHOLE_EVERY == 0) {
        telemetry_read_memory(fds, true, &r);
        executor_memory_add(m, &r);
    }
}

uint64_t attempt_memory_held(const struct attempt *a)
{
    const uint64_t reserved = capacity_reserve_of(&a->run.limits);

    return a->memory.used_bytes > reserved ? a->memory.used_bytes / MIB * MIB + MIB : reserved;
}

/* Lowers the node's room by the part of its size that other programs use. The size of a node with a
 * number in node.memory is the operator's promise, and so stays free for runs. */
static void count_foreign_memory(struct node *n)
{
    const struct executor *x = n->executor;
    const uint64_t size = capacity_size_of(x->capacity)->memory_bytes;
    const uint64_t left = n->settings.node.memory == 0 ? x->hello.memory_left_bytes : size;

    capacity_set_foreign_memory(x->capacity, size - lesser(left, size));
}

uint64_t executor_memory_foreign(const struct node *n)
{
    const struct capacity *capacity = n->executor->capacity;

    return capacity_size_of(capacity)->memory_bytes - capacity_memory_room(capacity);
}

void executor_on_memory_left(void *arg, uint64_t bytes)
{
    struct node *n = arg;
    const uint64_t before = executor_memory_foreign(n);

    n->executor->hello.memory_left_bytes = bytes;
    count_foreign_memory(n);
    if (!n->closing && executor_memory_foreign(n) != before) {
        n->executor->hooks->poke(n); /* idle workers may have to free memory */
        n->executor->owner->capacity(n);
    }
}

void executor_memory_publish(struct node *n)
{
    const struct executor *x = n->executor;

    if (x->said_hello && !n->closing) {
        count_foreign_memory(n);
        (void)sandbox_client_memory(n->launcher, capacity_size_of(x->capacity)->memory_bytes,
                                    x->memory.idle_bytes, n->settings.node.memory == 0,
                                    n->settings.sandbox.memory);
    }
}

static uint64_t read_used_bytes(const struct attempt *a)
{
    struct telemetry_reading r = { .has = 0 };

    telemetry_read_memory(&a->fds, false, &r);
    telemetry_read_memory(&a->fds, true, &r);
    return telemetry_memory_used(&r);
}

static bool are_attempts_idle(const struct executor *x)
{
    enum { IDLE_MILLI = 20 };

    if (list_empty(&x->attempts) || capacity_get_busy_milli(x->capacity) > IDLE_MILLI) {
        return false;
    }
    LIST_EACH (pos, &x->attempts) {
        const struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (a->stage != ATTEMPT_RUNNING || a->invocation != NULL) {
            return false;
        }
    }
    return true;
}

/* On an idle node an attempt may be waiting for a queued run, as the reader of a FIFO does for its
 * writer. So it then holds only what it uses, or a first run's memory if that is more. */
static void update_holds(struct node *n)
{
    const uint64_t first = n->settings.sandbox.memory;
    const bool is_idle = are_attempts_idle(n->executor);

    LIST_EACH (pos, &n->executor->attempts) {
        const struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (a->stage != ATTEMPT_RUNNING) {
            continue;
        }
        uint64_t held = attempt_memory_held(a);
        if (is_idle && a->run.limits.memory_learned && held > first &&
            sys_mono_us() >= a->started_us + EXECUTOR_PATIENCE_US) {
            held = num_max(first, read_used_bytes(a) / MIB * MIB + MIB);
        }
        capacity_set_memory(n->executor->capacity, a->run.id, a->run.attempt, held);
    }
}

static void on_timer(void *arg)
{
    struct executor *x = arg;
    struct node *n = x->node;
    const uint64_t before = capacity_memory_used(x->capacity);

    x->memory.looks++;
    const uint64_t idle = x->hooks->memory(n);
    LIST_EACH (pos, &x->attempts) {
        struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (a->stage == ATTEMPT_RUNNING && a->invocation == NULL) {
            executor_memory_read(n, &a->fds, capacity_reserve_of(&a->run.limits), &a->memory);
        }
    }
    update_holds(n);
    if (idle != x->memory.idle_bytes) {
        x->memory.idle_bytes = idle;
        executor_memory_publish(n);
    }
    if (capacity_memory_used(x->capacity) > before) {
        x->hooks->poke(n); /* idle workers may have to free memory */
    } else if (capacity_memory_used(x->capacity) < before) {
        x->owner->capacity(n);
    }
    if (list_empty(&x->attempts)) {
        scope_timer_stop(&x->memory.timer);
    }
}

void executor_memory_follow(struct node *n)
{
    if (!scope_timer_active(&n->executor->memory.timer)) {
        scope_timer_start(&n->scope, &n->executor->memory.timer, FOLLOW_MS, FOLLOW_MS, on_timer,
                          n->executor);
    }
}

bool executor_is_idle(const struct node *n, uint64_t unused_bytes)
{
    uint64_t left = capacity_memory_room(n->executor->capacity);

    if (!are_attempts_idle(n->executor)) {
        return false;
    }
    LIST_EACH (pos, &n->executor->attempts) {
        left -= lesser(left, read_used_bytes(LIST_ITEM(pos, struct attempt, link)));
    }
    return unused_bytes <= left;
}

/* ---- quotas ---- */

/* Rounds down: a run that fills its quota up to the kernel's limit has not exceeded the quota. */
static uint64_t above_limit(const struct attempt *a)
{
    const uint64_t used = a->stage == ATTEMPT_RUNNING ? a->memory.used_bytes / MIB * MIB : 0;

    return a->run.limits.memory_learned ? used - lesser(used, a->run.limits.memory_bytes) : 0;
}

bool executor_each_attempt(const struct node *n, const void **pos, struct executor_attempt *ret)
{
    const struct list *all = &n->executor->attempts;

    for (struct list *l = *pos == NULL ? all->next : ((const struct list *)*pos)->next; l != all;
         l = l->next) {
        const struct attempt *a = LIST_ITEM(l, struct attempt, link);
        if (a->stage < ATTEMPT_ENDED) {
            *pos = l;
            *ret =
                (struct executor_attempt){ &a->run, a->stage == ATTEMPT_RUNNING, above_limit(a) };
            return true;
        }
    }
    return false;
}

void executor_kill_grown(struct node *n, const char *prefix)
{
    struct attempt *victim = NULL;
    uint64_t furthest = 0;

    LIST_EACH (pos, &n->executor->attempts) {
        struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (!str_starts(str_of(a->run.job), prefix) || a->stage != ATTEMPT_RUNNING) {
            continue;
        }
        if (a->over_quota) {
            /* an attempt that was killed earlier is about to free its memory: kill no other */
            return;
        }
        if (above_limit(a) > furthest) {
            furthest = above_limit(a);
            victim = a;
        }
    }
    if (victim != NULL && victim->invocation != NULL) {
        victim->over_quota = n->executor->hooks->kill(victim->invocation) == 0;
    } else if (victim != NULL) {
        victim->over_quota =
            sandbox_client_kill_for_memory(n->launcher, victim->run.id, victim->run.attempt) == 0;
    }
}

/* ---- an attempt's end ---- */

static void explain(const struct attempt *a, const struct executor_memory_end *end,
                    struct str log_end, struct job_result *r, char detail[ERR_TEXT_MAX])
{
    const bool lacked_room = r->reason == RUN_REASON_OOM && end->out_of_room;

    if (lacked_room && !a->over_quota && end->peak_bytes <= capacity_reserve_of(&a->run.limits)) {
        r->detail =
            "its node ran out of memory, and this run made room for one that allows no retry";
    } else if (lacked_room) {
        (void)snprintf(detail, ERR_TEXT_MAX,
                       "its %s ran out of memory, and this run was furthest above its %s (%s)",
                       a->over_quota ? "quota" : "node", a->over_quota ? "limit" : "reservation",
                       STR_SIZE_TEXT(a->over_quota ? a->run.limits.memory_bytes
                                                   : capacity_reserve_of(&a->run.limits)));
        r->detail = detail;
    } else if (executor_memory_heap_was_full(log_end)) {
        (void)snprintf(detail, ERR_TEXT_MAX,
                       "its heap was full. The job has no \"memory\", so its runtime saw a limit "
                       "of %s: set \"memory\" to more, or raise the heap's share of it (-Xmx, "
                       "--max-old-space-size)",
                       STR_SIZE_TEXT(end->ceiling_bytes));
        r->detail = detail;
    }
}

/* Says so in the result if the kernel killed the attempt for lack of memory in the machine. That is
 * not the run's fault, unless it had outgrown its reservation and so needs a larger one. */
static void note_kill_below_limit(const struct attempt *a, const struct telemetry_reading *last,
                                  uint8_t hits, struct job_result *r, char detail[ERR_TEXT_MAX])
{
    const uint64_t limit = executor_memory_ceiling(a->node, a->run.job, &a->run.limits);
    char used[24], allowed[24];

    if (r->reason != RUN_REASON_OOM || (hits & SANDBOX_HIT_ROOM) != 0 ||
        !executor_memory_stayed_below(last, limit)) {
        return;
    }
    (void)snprintf(detail, ERR_TEXT_MAX,
                   "its machine ran out of memory, and the kernel killed this run at %s, below its "
                   "limit of %s",
                   str_fmt_size(used, sizeof used, last->mem_peak_bytes),
                   str_fmt_size(allowed, sizeof allowed, limit));
    r->detail = detail;
    r->uncharged = r->memory_reserve_bytes <= capacity_reserve_of(&a->run.limits);
}

uint64_t attempt_end_memory(struct attempt *a, const struct telemetry_reading *last, uint8_t hits,
                            struct str log_end, struct job_result *r, char detail[ERR_TEXT_MAX])
{
    if (!a->run.limits.memory_learned) {
        note_kill_below_limit(a, last, hits, r, detail);
        return 0;
    }
    executor_memory_add(&a->memory, last);
    const struct executor_memory_end end = {
        .peak_bytes = executor_memory_peak(&a->memory, r->usage.memory_peak_bytes),
        .ceiling_bytes = executor_memory_ceiling(a->node, a->run.job, &a->run.limits),
        .out_of_room = (hits & SANDBOX_HIT_ROOM) != 0,
    };
    executor_memory_result(&a->run.limits, &end, r);
    explain(a, &end, log_end, r, detail);
    note_kill_below_limit(a, last, hits, r, detail);
    return end.peak_bytes;
}
