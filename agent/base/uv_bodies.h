/*
 * uv_bodies - opens a run's payload or output, wherever it is stored. Small bodies are rows of the
 * store; large ones, and those written by earlier releases, are files. These functions block like a
 * file read, and any thread may call them.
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
/* Like bodies_open_output(), but never blocks, so the loop may call it. Returns -ENOENT unless the
 * output is in memory, as it is from the attempt's end until some time after the commit. */
int bodies_peek_output(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       struct sandbox_output **ret);

/* Are the output and the log of this attempt small enough for a row? */
static inline bool bodies_output_is_small(uint64_t output_bytes, uint64_t log_bytes)
{
    return output_bytes <= JOB_BODY_MAX && log_bytes <= JOB_BODY_MAX - output_bytes;
}

#endif
