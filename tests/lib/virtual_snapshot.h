/* virtual_snapshot - a copy of a machine's disk, which is put back later. Each host has one at
 * most.
 */
#ifndef TESTS_LIB_VIRTUAL_SNAPSHOT_H
#define TESTS_LIB_VIRTUAL_SNAPSHOT_H

#include "tests/lib/virtual_cluster.h"

/* Copies the disk as it is now, also while the node runs. */
void virtual_snapshot_take(struct virtual_host *h);
/* Replaces the disk of a node that is down by its snapshot, which is then used up. */
void virtual_snapshot_revert(struct virtual_host *h);
/* The same as `agent restore` does it: without db/identity. */
void virtual_snapshot_restore(struct virtual_host *h);

/* For random worlds, once a second: takes a snapshot of some ready nodes that have none. */
void virtual_snapshots_take_some(void);
/* Has the host a snapshot that is so old that the node has to notice a return to it? */
bool virtual_snapshot_is_ripe(const struct virtual_host *h);

#endif
