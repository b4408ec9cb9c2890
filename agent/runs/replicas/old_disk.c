#include "agent/runs/replicas/old_disk.h"

#include "common/insist.h"

enum runs_verdict runs_judge_stored_run(enum runs_disk_age disk, const enum runs_witness *witnesses,
                                        size_t len)
{
    unsigned said = 0;

    for (size_t i = 0; i < len; i++) {
        said |= BIT(witnesses[i]);
    }
    if (disk == RUNS_DISK_CURRENT || (said & BIT(RUNS_WITNESS_KNOWS)) != 0) {
        return RUNS_VERDICT_GO_ON;
    }
    if (disk == RUNS_DISK_UNCHECKED || (said & BIT(RUNS_WITNESS_AWAITED)) != 0) {
        return RUNS_VERDICT_WAIT;
    }
    return (said & BIT(RUNS_WITNESS_LACKS)) != 0 ? RUNS_VERDICT_LOST : RUNS_VERDICT_GO_ON;
}
