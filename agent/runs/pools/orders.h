/*
 * orders - a pool's open orders for machines, and the machines that have been counted. Pure.
 *
 * Both are one row of the shared table, so a machine settles exactly one order, whichever node
 * sees it first. Times are Unix times of the pools' coordinator.
 *
 *   ordered ─ joins ─> on trial ─ starts an attempt, or stays fit ─> delivered: no pause
 *      └ timeout ─┐       └ is unfit, or goes ─┐
 *                 └────────────────────────────┴─> a failure: the pool pauses, longer each time
 */
#ifndef AGENT_RUNS_POOLS_ORDERS_H
#define AGENT_RUNS_POOLS_ORDERS_H

#include "agent/cluster/fitness.h"
#include "common/buf.h"
#include "common/err.h"

enum {
    RUNS_ORDERS_MAX = 16,           /* a further order is added to the newest */
    RUNS_ORDERS_PRESENT_MAX = 1000, /* further machines settle no order */
    RUNS_ORDERS_GONE_MAX = 128,     /* beyond that, the machine that went first is forgotten */
    /* A machine that has gone may only be restarting, and keeps its place for this long. */
    RUNS_ORDERS_RESTART_S = 10,
    RUNS_ORDERS_TRIALS_MAX = 12, /* a further trial replaces the oldest */
    RUNS_ORDERS_TRIAL_S = 60,    /* by then, a machine with a closed port has become unfit */
    RUNS_ORDERS_PAUSE_MAX = 6,   /* in timeouts; the first pause is one timeout */
};

/* Why an order was not delivered. The values are stored. */
enum runs_order_failure {
    RUNS_ORDER_NOT_JOINED,
    RUNS_ORDER_PROGRAM_FAILED,
    RUNS_ORDER_MACHINE_GONE,
    RUNS_ORDER_MACHINE_UNFIT,
};

struct runs_order {
    uint64_t at_ms;    /* also the order's id */
    uint32_t machines; /* that have not joined yet */
    bool has_failed;   /* the operator's program has failed, but may have started machines */
};

struct runs_gone_machine {
    uint32_t id;
    uint32_t at_s;
    uint8_t has_stopped; /* it has announced its stop; otherwise it may still be running */
};

/* A machine that has joined, and has not shown yet that it can work. */
struct runs_trial {
    uint32_t id;
    uint32_t fit_s; /* since when it is fit; 0: it is unfit */
};

struct runs_orders {
    size_t len, present_len, gone_len, trials_len;
    struct runs_order v[RUNS_ORDERS_MAX];      /* oldest first */
    uint32_t present[RUNS_ORDERS_PRESENT_MAX]; /* ids of machines */
    struct runs_gone_machine gone[RUNS_ORDERS_GONE_MAX];
    struct runs_trial trials[RUNS_ORDERS_TRIALS_MAX];
    uint32_t failures;  /* since the last delivery; those within one pause count once */
    uint64_t paused_ms; /* when the latest pause began */
    uint8_t failure;    /* the latest, an enum runs_order_failure */
    uint8_t fitness;    /* with RUNS_ORDER_MACHINE_UNFIT: the machine's enum fitness */
};

void runs_orders_write(struct buf *out, const struct runs_orders *o);
int runs_orders_parse(struct str text, struct runs_orders *ret, struct err *e); /* -EINVAL */

/* Returns the id of the order that has the machines. */
uint64_t runs_orders_add(struct runs_orders *o, uint32_t machines, uint64_t now_ms);
/* Returns false if that order is not open. */
bool runs_orders_fail(struct runs_orders *o, uint64_t id);
/* Notes a live machine. A new machine settles one machine of the oldest order. A machine that
 * returns settles an order only if it had announced its stop before that order. A machine
 * that settles an order, or comes after a failure, begins its trial. */
void runs_orders_add_machine(struct runs_orders *o, uint32_t id, uint64_t now_ms);
/* Notes that present[index] has gone. */
void runs_orders_remove_machine(struct runs_orders *o, size_t index, bool has_stopped,
                                uint64_t now_ms);
/* Forgets the machines that went before that time. They are new if they return. */
void runs_orders_forget_machines(struct runs_orders *o, uint64_t before_ms);

/* Drops the orders that are older than timeout_ms, as failures. */
void runs_orders_expire(struct runs_orders *o, uint64_t now_ms, uint64_t timeout_ms);
/* Reports the state of a live machine, which matters during its trial. */
void runs_orders_note_fitness(struct runs_orders *o, uint32_t id, enum fitness fitness,
                              uint64_t now_ms, uint64_t timeout_ms);
/* Reports that a machine has gone although the pool needed it, which matters during its trial. Call
 * this before runs_orders_remove_machine(). */
void runs_orders_note_loss(struct runs_orders *o, uint32_t id, uint64_t now_ms,
                           uint64_t timeout_ms);
/* If the machine is on trial, counts it as delivered, which ends the pause, and returns true. */
bool runs_orders_pass_trial(struct runs_orders *o, uint32_t id);
/* Forgets the open orders, the trials and the failures. */
void runs_orders_clear(struct runs_orders *o);
/* Returns the time before which nothing is ordered, or 0. */
uint64_t runs_orders_get_pause_end_ms(const struct runs_orders *o, uint64_t timeout_ms);

unsigned runs_orders_count_machines(const struct runs_orders *o);
/* Counts the machines that have gone within RUNS_ORDERS_RESTART_S. */
unsigned runs_orders_count_restarting(const struct runs_orders *o, uint64_t now_ms);
/* Returns an order that has failed or is older than timeout_ms, or NULL. */
const struct runs_order *runs_orders_find_late(const struct runs_orders *o, uint64_t now_ms,
                                               uint64_t timeout_ms);

#endif
