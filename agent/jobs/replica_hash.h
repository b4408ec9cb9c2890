/* replica_hash - a short stand-in for the text of a run's record, by which two nodes find out
 * whether they have the same record. Pure. */
#ifndef AGENT_JOBS_REPLICA_HASH_H
#define AGENT_JOBS_REPLICA_HASH_H

#include <stdint.h>

#include "common/ids.h"
#include "common/rendezvous.h"

struct job_replica_hash {
    struct ulid id;
    uint64_t hash;
};

/* Hashes the text from run_to_record(). All nodes get the same value, which is never 0. */
static inline uint64_t job_replica_hash_record(struct str record)
{
    const uint64_t hash = rendezvous_key(record);

    return hash != 0 ? hash : 1;
}

#endif
