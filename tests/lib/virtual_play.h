/*
 * virtual_play - clients that submit, cancel and retry runs in a virtual cluster, and the faults
 * that it lives through meanwhile. virtual_runs.h has what is checked.
 */
#ifndef TESTS_LIB_VIRTUAL_PLAY_H
#define TESTS_LIB_VIRTUAL_PLAY_H

#include "tests/lib/virtual_runs.h"

enum virtual_fault {
    VIRTUAL_KILL,   /* the agent process ends; what runs goes on */
    VIRTUAL_POWER,  /* the machine goes down */
    VIRTUAL_WIPE,   /* and comes back with an empty disk */
    VIRTUAL_HANG,   /* nothing moves for a while */
    VIRTUAL_SPLIT,  /* two groups do not reach each other */
    VIRTUAL_CUT,    /* one node does not reach one other */
    VIRTUAL_LEAVE,  /* a node drains, leaves, and comes back */
    VIRTUAL_SLOW,   /* a disk takes half a second for a write */
    VIRTUAL_FULL,   /* a disk has no room */
    VIRTUAL_REVERT, /* the machine goes down, and comes back with a snapshot of its disk */
    VIRTUAL_FAULTS
};

struct virtual_play {
    uint64_t seed;
    uint32_t nodes;
    uint32_t runners; /* the last so many of the nodes; their disks may be lost at any time */
    uint32_t runs;
    uint32_t per_s;    /* submits in a second */
    uint32_t entries;  /* nodes that nine of ten runs are submitted to; 0: a quarter */
    uint32_t replicas; /* store.replicas */
    uint32_t fault_ms; /* between two faults; 0: none */
    uint32_t weights[VIRTUAL_FAULTS];
    bool storm;       /* the seed chooses nodes, replicas and a few kinds of fault */
    bool splits_only; /* there is no other fault, and a calm between two splits */
    /* Of submits: with an idempotency key, which others use at the same time; with a payload; that
     * are cancelled; whose document grants no retries. */
    uint32_t keys_permille, payload_permille, cancel_permille, fails_permille;
};

struct virtual_counts {
    struct virtual_runs_counts runs;
    uint32_t accepted, denied, unanswered, replayed, cancelled, retried;
    uint32_t faults[VIRTUAL_FAULTS];
    uint64_t load_ms, settled_ms; /* of faults, and until all was done after them */
    uint64_t calls;
    uint64_t trace; /* equal for equal worlds */
};

void virtual_play(const struct virtual_play *opt, struct virtual_counts *ret);
/* Prints what the nodes log, each line behind the time and the node's name. */
void virtual_play_log(const char *what);
/* A simulator: plays so many worlds, one seed after the other, and prints each. nodes 0: five to
 * twelve, as the seed says; every fourth seed adds runners. --worlds, --seed, --nodes, --runners
 * and --runs change *opt; --log tells what the nodes log, and more. Returns the exit code. */
int virtual_play_main(const char *what, const struct virtual_play *opt, uint64_t worlds, int argc,
                      char **argv);

#endif
