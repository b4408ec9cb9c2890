/*
 * uv_bodies - finds the bytes of a run, wherever they are: small ones are rows of the store, large
 * ones and those of earlier releases are files. Blocks as reading a file does; for any thread.
 */
#ifndef AGENT_BASE_UV_BODIES_H
#define AGENT_BASE_UV_BODIES_H

#include "agent/base/uv_base.h"
#include "agent/jobs/uv_store_bodies.h"
#include "agent/sandbox/sandbox.h"

/* The payload of a run of this node, or of a copy. -ENOENT: it is gone, or there was none. */
int bodies_open_payload(const struct node_dirs *from, struct ulid id, struct body *ret);
/* An attempt's output: of one that runs or ran here, or that another node has handed over.
 * -ENOENT: neither. */
int bodies_open_output(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       struct sandbox_output **ret, struct err *e);
/* The same without blocking, for the loop: -ENOENT unless the output is in memory, as it is from
 * its attempt's end until some time after the commit. */
int bodies_peek_output(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       struct sandbox_output **ret);

/* Are the output and the log of this attempt small enough for a row? */
static inline bool bodies_output_is_small(uint64_t output_bytes, uint64_t log_bytes)
{
    return output_bytes <= JOB_BODY_MAX && log_bytes <= JOB_BODY_MAX - output_bytes;
}

#endif
