/*
 * virtual_sick - clusters with default settings in which a node is faulty without being dead, or
 * returns with old data. virtual_duties.h has the clients and their checks, which apply during each
 * fault. Besides, the list of problems must name the node and the reason, no healthy node may
 * become unfit, and the last apply must win everywhere.
 */
#ifndef TESTS_LIB_VIRTUAL_SICK_H
#define TESTS_LIB_VIRTUAL_SICK_H

#include "tests/lib/virtual_lasting.h"

enum sick_fault {
    SICK_DISK_FAILS,
    SICK_DISK_HANGS,
    SICK_DISK_FULL,
    SICK_API,        /* its API port is closed */
    SICK_FIREWALL,   /* it boots with both TCP ports closed */
    SICK_API_PAIR,   /* the API ports between it and one other node are closed */
    SICK_PAIR,       /* nothing passes between it and one other node */
    SICK_UDP,        /* no datagram reaches it */
    SICK_NO_UDP,     /* no datagram reaches any node, and it restarts meanwhile */
    SICK_CLOCK,      /* its clock steps */
    SICK_CLOCK_BOOT, /* it boots with a wrong clock */
    SICK_CLOCK_LATE, /* the same, some seconds before its network */
    SICK_LATE,       /* it misses ends, cancels, pauses and deletes, and boots before its network */
    SICK_STALL,      /* it stalls, and misses pauses and deletes */
    SICK_MONTHS,     /* all nodes are off for months; it stops last and returns last */
    SICK_OVERLOAD,   /* all nodes have slow disks, loops and links, and too many runs */
    SICK_CABLE,      /* it has no network */
    SICK_CRASHES,    /* its process is killed within seconds of each start */
    SICK_CRASHES_MISSING, /* the same, while the next node is off */
    SICK_SMALL_DISK,      /* the runners' outputs do not fit on its disk */
    SICK_RUNNERS,         /* it alone cannot reach the runners */
    SICK_FAULTS
};

/* A fault of this length outlasts every wait that the checks allow. */
enum { SICK_LONG_S = 115 };

struct sick_episode {
    enum sick_fault fault;
    uint32_t host;
    uint32_t seconds;
    int64_t step_s; /* how far a wrong clock is ahead */
};

const char *sick_fault_name(enum sick_fault fault);
uint32_t sick_fault_nodes_min(enum sick_fault fault, bool lasts);
bool sick_fault_only_lasts(enum sick_fault fault); /* sick_play() does not take it */
void sick_begin(uint64_t seed, uint32_t nodes);
/* Brings the fault about, ends it, and waits until the cluster has recovered. */
void sick_play(const struct sick_episode *e);
/* Brings the fault about for good, with the checks of virtual_lasting.h. e->seconds is ignored.
 * Only sick_end() may follow. */
struct lasting_figures sick_play_lasting(const struct sick_episode *e);
uint32_t sick_end(void); /* returns the number of executions */

#endif
