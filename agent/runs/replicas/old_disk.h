/*
 * old_disk - what becomes of an unfinished run that a node finds on its disk at a start. Pure;
 * uv_old_disk.c gathers the facts.
 *
 * After a crash the disk is current, so a run that no other node knows has never started. A disk
 * from a backup or a snapshot is old: the run may have ended since, and retention may have deleted
 * its records. The witnesses are the other nodes that had the run's record.
 */
#ifndef AGENT_RUNS_REPLICAS_OLD_DISK_H
#define AGENT_RUNS_REPLICAS_OLD_DISK_H

#include <stddef.h>

enum runs_disk_age {
    RUNS_DISK_UNCHECKED, /* the node has not compared its table with the cluster's yet */
    RUNS_DISK_CURRENT,
    RUNS_DISK_OLD,
};

enum runs_witness {
    RUNS_WITNESS_AWAITED,
    RUNS_WITNESS_SILENT, /* it is no longer awaited, or has a new disk itself */
    RUNS_WITNESS_LACKS,
    RUNS_WITNESS_KNOWS,
};

enum runs_verdict { RUNS_VERDICT_WAIT, RUNS_VERDICT_GO_ON, RUNS_VERDICT_LOST };

/* The first row that applies decides:
 *
 *   the disk is current, or a witness knows the run    GO_ON
 *   the disk is unchecked, or a witness is awaited     WAIT
 *   a witness lacks the run                            LOST
 *   all witnesses are silent                           GO_ON
 */
enum runs_verdict runs_judge_stored_run(enum runs_disk_age disk, const enum runs_witness *witnesses,
                                        size_t len);

#endif
