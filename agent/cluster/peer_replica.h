/*
 * peer_replica - records of runs on their way to the nodes that keep copies: the body of
 * POST /v1/peer/replicate, and its answer.
 *
 * Pure. Version 1; all numbers little-endian:
 *
 *   "AGR1"  then entries:  flags u8 | run id 16 | record: u32 n, n bytes of JSON (run_to_record)
 *           FULL:  document: u32 n, n bytes | payload: u32 n, n bytes (small ones; else n = 0)
 *           FILES: of the last attempt, the first five of files_output_names: u32 n, n bytes each;
 *                  n = 0xffffffff: there is none
 *   answer  JSON: {"v": 1, "others": [{"id", "said", "run"}]}; what is not named is kept, durably
 *
 * What is parsed comes from another machine: lengths, ids and records are checked.
 */
#ifndef AGENT_CLUSTER_PEER_REPLICA_H
#define AGENT_CLUSTER_PEER_REPLICA_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/cluster/peer_msg.h"
#include "agent/jobs/replica.h"

enum {
    PEER_REPLICA_BATCH_MAX = 256,             /* entries of one message */
    PEER_REPLICA_BYTES_MAX = 2 * 1024 * 1024, /* no entry is added beyond this */
    PEER_REPLICA_PAYLOAD_MAX = 32 * 1024,     /* inside a message; larger ones are sent before it */
    PEER_REPLICA_FILES_MAX = 64 * 1024,       /* all files of one entry */
};

/* The flags, and the words of the answer (enum job_replica_said). */
enum { PEER_REPLICA_FULL = 1, PEER_REPLICA_GONE = 2, PEER_REPLICA_FILES = 4 };

void peer_replica_begin(struct buf *out);
/* files NULL: none go along. spec and payload count when full. */
void peer_replica_add(struct buf *out, struct ulid id, unsigned flags, struct str record,
                      struct str spec, struct str payload, const struct bytes *files);

struct peer_replica_files {
    bool has;
    struct str v[OUTPUT_FILES]; /* p NULL: none */
};
/* n records, and what came with each. Texts point into the message. */
struct peer_replicas {
    size_t n;
    struct job_replica *v;
    struct peer_replica_files *files;
};
/* At most max entries. -EINVAL, -E2BIG, -ENOMEM. */
int peer_replica_parse(struct str body, size_t max, struct peer_replicas *ret, struct err *e);
void peer_replicas_release(struct peer_replicas *c);

/* One entry's answer that is not "kept". */
struct peer_replica_answer {
    struct ulid id;
    enum job_replica_said said; /* WANTED or REFUSED */
    struct run stands;          /* REFUSED */
};
void peer_replica_answer_write(struct buf *out, const struct job_replica *v, size_t n);
/* *ret is the caller's (mem_free), NULL when there are none; at most max. -EINVAL, -ENOMEM. */
int peer_replica_answer_parse(struct str text, size_t max, struct peer_replica_answer **ret,
                              size_t *ret_n, struct err *e);

#endif
