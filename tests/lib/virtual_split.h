/*
 * virtual_split - splits of the network, and what they must not do to runs. In a cluster with
 * `has_splits`, these checks apply to every run, whichever world has submitted it:
 *
 *   - A node that has reported a run's success reports no other end later, except a cancel.
 *   - A success that was reported during a split keeps its output.
 *   - No attempt is stopped whose executor and whose run's owner were on one side with at least
 *     half of the full members, unless the run was cancelled or has succeeded. This is judged only
 * if the split met no other fault. Of two attempts that run in equal halves, one that began during
 *     the split may be stopped.
 */
#ifndef TESTS_LIB_VIRTUAL_SPLIT_H
#define TESTS_LIB_VIRTUAL_SPLIT_H

#include "tests/lib/virtual.h"

enum { VIRTUAL_MINORITY_WAIT_MS = 3600 * 1000 }; /* longer than any split of a world */

/* Cuts these hosts (a bit for each) off from the others. They reach each other, but programs that
 * end there fail, as without their database. */
void virtual_split_begin(uint32_t hosts);
void virtual_split_end(void);
/* Are all running nodes active, and alive for each other? */
bool virtual_split_has_healed(void);
/* Reports a fault other than a split, which may stop attempts until so long from now. */
void virtual_split_note_other_fault(uint64_t us);

/* For virtual_cluster.c and virtual_sandbox.c. */
void virtual_split_start_checks(void);
void virtual_split_watch_node(struct virtual_host *h);
void virtual_split_note_stop(const struct virtual_execution *x);
void virtual_split_note_lost_disk(const struct virtual_host *h);
void virtual_split_finish_checks(void);

#endif
