/*
 * orders - a pool's open orders for machines, and the machines that have been counted. Pure.
 *
 * Both are one row of the shared table, so a machine settles exactly one order, whichever node
 * sees it first. Times are Unix times of the pools' coordinator.
 */
#ifndef AGENT_RUNS_POOLS_ORDERS_H
#define AGENT_RUNS_POOLS_ORDERS_H

#include "common/buf.h"
#include "common/err.h"

enum {
    RUNS_ORDERS_MAX = 16,           /* a further order is added to the newest */
    RUNS_ORDERS_PRESENT_MAX = 1000, /* further machines settle no order */
    RUNS_ORDERS_GONE_MAX = 128,     /* beyond that, the machine that went first is forgotten */
    /* A machine that has gone may only be restarting, and keeps its place for this long. */
    RUNS_ORDERS_RESTART_S = 10,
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

struct runs_orders {
    size_t len, present_len, gone_len;
    struct runs_order v[RUNS_ORDERS_MAX];      /* oldest first */
    uint32_t present[RUNS_ORDERS_PRESENT_MAX]; /* ids of machines */
    struct runs_gone_machine gone[RUNS_ORDERS_GONE_MAX];
};

void runs_orders_write(struct buf *out, const struct runs_orders *o);
int runs_orders_parse(struct str text, struct runs_orders *ret, struct err *e); /* -EINVAL */

/* Returns the id of the order that has the machines. */
uint64_t runs_orders_add(struct runs_orders *o, uint32_t machines, uint64_t now_ms);
/* Returns false if that order is not open. */
bool runs_orders_fail(struct runs_orders *o, uint64_t id);
/* Notes a live machine. A new machine settles one machine of the oldest order. A machine that
 * returns settles an order only if it had announced its stop before that order. */
void runs_orders_add_machine(struct runs_orders *o, uint32_t id);
/* Notes that present[index] has gone. */
void runs_orders_remove_machine(struct runs_orders *o, size_t index, bool has_stopped,
                                uint64_t now_ms);
/* Forgets the machines that went before that time. They are new if they return. */
void runs_orders_forget_machines(struct runs_orders *o, uint64_t before_ms);

unsigned runs_orders_count_machines(const struct runs_orders *o);
/* Counts the machines that have gone within RUNS_ORDERS_RESTART_S. */
unsigned runs_orders_count_restarting(const struct runs_orders *o, uint64_t now_ms);
/* Returns an order that has failed or is older than timeout_ms, or NULL. */
const struct runs_order *runs_orders_find_late(const struct runs_orders *o, uint64_t now_ms,
                                               uint64_t timeout_ms);

#endif
