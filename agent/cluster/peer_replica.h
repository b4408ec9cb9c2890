/*
 * peer_replica - the message that carries records of runs to their replica nodes: the body of
 * POST /v1/peer/replicate, and its response.
 *
 * Pure. Version 1; all numbers little-endian:
 *
 *   "AGR1"  then entries:  flags u8 | run id 16 | record: u32 n, n bytes of JSON (run_to_record)
 *           FULL:  document: u32 n, n bytes | payload: u32 n, n bytes (small ones; else n = 0)
 *           FILES: of the last attempt, the first five of files_output_names: u32 n, n bytes each;
 *                  n = 0xffffffff: the file does not exist
 *   response  JSON: {"v": 1, "others": [{"id", "said", "run"}]}; every record that the response
 *           does not list was stored durably
 *
 * The input comes from another machine, so the parser checks lengths, ids and records.
 */
#ifndef AGENT_CLUSTER_PEER_REPLICA_H
#define AGENT_CLUSTER_PEER_REPLICA_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/cluster/peer_msg.h"
#include "agent/jobs/replica.h"

enum {
    PEER_REPLICA_BATCH_MAX = 256, /* entries of one message */
    /* a message that has reached this size gets no further entry */
    PEER_REPLICA_BYTES_MAX = 2 * 1024 * 1024,
    /* limit for a payload inside a message; larger payloads are sent before the message */
    PEER_REPLICA_PAYLOAD_MAX = 32 * 1024,
    PEER_REPLICA_FILES_MAX = 64 * 1024, /* limit for the files of one entry */
};

/* The flags of an entry. The response uses the values of enum job_replica_said. */
enum { PEER_REPLICA_FULL = 1, PEER_REPLICA_GONE = 2, PEER_REPLICA_FILES = 4 };

void peer_replica_begin_message(struct buf *out);
/* Appends an entry. If `files` is NULL, no files are included. `spec` and `payload` are written
 * only with PEER_REPLICA_FULL. */
void peer_replica_add_to_message(struct buf *out, struct ulid id, unsigned flags, struct str record,
                                 struct str spec, struct str payload, const struct bytes *files);

struct peer_replica_files {
    bool has;
    struct str v[OUTPUT_FILES]; /* p is NULL for a file that does not exist */
};
/* A parsed message: n records, each with its files. The strings point into the message. */
struct peer_replicas {
    size_t n;
    struct job_replica *v;
    struct peer_replica_files *files;
};
/* Parses up to `max` entries. Returns 0, -EINVAL or -E2BIG. */
int peer_replica_parse(struct str body, size_t max, struct peer_replicas *ret, struct err *e);
void peer_replicas_release(struct peer_replicas *c);

/* The response for an entry that the replica node did not store. */
struct peer_replica_answer {
    struct ulid id;
    enum job_replica_said said; /* WANTED or REFUSED */
    /* REFUSED: the replica node's own record of the run, which wins over the one that was sent */
    struct run stands;
};
void peer_replica_answer_write(struct buf *out, const struct job_replica *v, size_t n);
/* Parses up to `max` entries into *ret, which the caller frees with mem_free(). *ret is NULL if
 * there are none. Returns 0 or -EINVAL. */
int peer_replica_answer_parse(struct str text, size_t max, struct peer_replica_answer **ret,
                              size_t *ret_n, struct err *e);

#endif
