/*
 * uv_bodies - opens a run's payload or output (its "bodies"), wherever it is stored. Small ones are
 * rows in the store's database; large ones, and those written by earlier releases, are files. These
 * functions block like a file read, and any thread may call them.
 */
#ifndef AGENT_BASE_UV_BODIES_H
#define AGENT_BASE_UV_BODIES_H

#include "agent/base/uv_base.h"
#include "agent/jobs/uv_store_bodies.h"
#include "agent/sandbox/sandbox.h"

/* Opens the payload of a run that this node owns or holds a replica of. Returns -ENOENT if the
 * payload is gone or there was none. */
int bodies_open_payload(const struct node_dirs *from, struct ulid id, struct body *ret);
/* Reads a payload to its end. Returns 0 or -Exxx. */
int bodies_compute_checksum(const struct body *payload, uint32_t *ret);
/* Compares a payload with the length and the checksum in its run's record; a record from before
 * release 0.7.0 has the checksum 0. Returns 0, or -Exxx with a message such as "it has 4 bytes
 * instead of 8". */
int bodies_verify_payload(const struct body *payload, uint64_t bytes, uint32_t checksum,
                          struct err *e);
/* The same for the event loop; takes *payload over. Calls fn unless the scope has ended: at once
 * for a payload in memory, and otherwise after a pool job. The payload is valid during that call,
 * and e->code is 0 if it is whole. */
typedef void bodies_verified_fn(void *arg, const struct body *payload, const struct err *e);
void bodies_begin_verifying_payload(struct scope *scope, const struct run *run,
                                    struct body *payload, bodies_verified_fn *fn, void *arg);
/* Opens the output of an attempt that runs or ran here, or whose output another node has sent here.
 * Returns -ENOENT otherwise. */
int bodies_open_output(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       struct sandbox_output **ret, struct err *e);
/* Opens an attempt's stdout, which according to its record has `bytes` bytes, more than 0. Returns
 * the descriptor, -ENOENT if the output is not here or is shorter, or another -Exxx. */
int bodies_open_stdout(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       uint64_t bytes);
/* Like bodies_open_output(), but never blocks, so the event loop may call it. Returns -ENOENT
 * unless the store has the output in memory, as it does from the attempt's end until some time
 * after writing it to the database. */
int bodies_peek_output(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       struct sandbox_output **ret);

/* Are an attempt's output and log together small enough to be stored in the database instead of
 * files? */
static inline bool bodies_output_is_small(uint64_t output_bytes, uint64_t log_bytes)
{
    return output_bytes <= JOB_BODY_MAX && log_bytes <= JOB_BODY_MAX - output_bytes;
}

#endif
