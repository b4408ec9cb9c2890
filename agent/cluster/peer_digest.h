/*
 * peer_digest - the messages by which an owner and a replica node compare unfinished runs without
 * sending their records.
 *
 * Pure. All numbers are little-endian:
 *
 *   hash list   "AGH1"  then 1 to 256 entries: run id 16 | hash of the record u64
 *   digest      "AGS1"  then 1, 2, 4, … or 1024 buckets: the sum of the bucket's hashes u64
 *
 * A hash belongs to the bucket that its lowest bits name. An owner sends a hash list to
 * POST /v1/peer/replicate, and gets the response of peer_replica.h. A replica node sends either
 * message to POST /v1/peer/copies, and gets the positions of the entries or buckets that differ:
 * {"differing": [0, 17]}.
 */
#ifndef AGENT_CLUSTER_PEER_DIGEST_H
#define AGENT_CLUSTER_PEER_DIGEST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/replica_hash.h"
#include "common/buf.h"

enum { PEER_HASHES_MAX = 256, PEER_BUCKETS_MAX = 1024 };

struct peer_hash_list {
    size_t len;
    struct job_replica_hash v[PEER_HASHES_MAX];
};
bool peer_is_hash_list(struct str body);
void peer_write_hash_list(struct buf *out, const struct peer_hash_list *list);
/* Returns 0 or -EINVAL. */
int peer_parse_hash_list(struct str body, struct peer_hash_list *ret);

/* The digest of a set of records. All zero is the empty set. */
struct peer_digest {
    uint64_t sums[PEER_BUCKETS_MAX];
};
void peer_add_to_digest(struct peer_digest *d, uint64_t hash);
void peer_remove_from_digest(struct peer_digest *d, uint64_t hash);
bool peer_is_digest(struct str body);
/* Writes the digest with fewer, larger buckets. Their number must be a power of two. */
void peer_write_digest(struct buf *out, const struct peer_digest *d, size_t buckets);

/* Which entries or buckets of a message differ. */
struct peer_differences {
    size_t len; /* of the message */
    bool differs[PEER_BUCKETS_MAX];
};
/* Compares the digest in a message with `own`. Returns 0 or -EINVAL. */
int peer_compare_digest(struct str body, const struct peer_digest *own,
                        struct peer_differences *ret);
void peer_write_differences(struct buf *out, const struct peer_differences *d);
/* Parses the response to a message of `len` entries or buckets. Returns 0, -EINVAL or -ENOMEM. */
int peer_parse_differences(struct str text, size_t len, struct peer_differences *ret);

#endif
