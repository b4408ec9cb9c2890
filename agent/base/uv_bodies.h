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
