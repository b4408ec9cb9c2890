/*
 * uv_after_payload - turns a run's output or result files into the payload of the job that follows
 * it. The payload has every byte that the records name, or is an error. The data is linked, or
 * copied from file to file, never into memory as a whole. Used by uv_after.c.
 */
#ifndef AGENT_TRIGGERS_AFTER_UV_AFTER_PAYLOAD_H
#define AGENT_TRIGGERS_AFTER_UV_AFTER_PAYLOAD_H

#include "agent/base/uv_base.h"

struct triggers_payload {
    /* The file's name in spool/; "": no file. Clear the name to take ownership of the file. */
    char spool[32];
    uint64_t bytes;
    bool is_files;           /* the result files, not the output */
    struct run_payload said; /* the payload's type and name, for the new run's record */
    /* The code is 0, -ENODATA (the payload can never be made), -EAGAIN (a part may still come), or
     * an error of the store, the disk or a peer. */
    struct err error;
    uint32_t awaited; /* with -EAGAIN: the node that may have the part; 0: none */
};

struct triggers_payload_args {
    struct ulid run; /* the preceding run */
    uint32_t attempt;
    bool files;      /* copy the result files instead of the output */
    uint64_t number; /* unique in this process; names the file */
};
/* Begins to make a payload, and calls fn when the result is filled in. The result has its own
 * scope, a child of `scope`, whose end removes the file. */
struct triggers_payload *triggers_payload_make(struct node *n, struct scope *scope,
                                               const struct triggers_payload_args *args,
                                               void (*fn)(void *arg), void *arg);

#endif
