/* replica_hash - a short stand-in for the text of a run's record, by which two nodes find out
 * whether they have the same record. Pure. */
#ifndef AGENT_JOBS_REPLICA_HASH_H
#define AGENT_JOBS_REPLICA_HASH_H

#include <stdint.h>

#include "common/buf.h"
#include "common/ids.h"

struct job_replica_hash {
    struct ulid id;
    uint64_t hash;
};

/* Writes the text from run_to_record() with another `seq`. */
void job_replica_write_numbered(struct buf *out, struct str record, uint64_t seq);
/* Hashes the text from run_to_record() without its `seq`, so that a replica has the hash of the
 * owner's record. All nodes get the same value, which is never 0. */
uint64_t job_replica_hash_record(struct str record);

#endif
