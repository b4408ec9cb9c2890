/*
 * uv_after_payload - the output or the results of a run become the payload of the job after it.
 * They go from file to file, never into memory as a whole. For uv_after.c.
 */
#ifndef AGENT_TRIGGERS_AFTER_UV_AFTER_PAYLOAD_H
#define AGENT_TRIGGERS_AFTER_UV_AFTER_PAYLOAD_H

#include "agent/base/uv_base.h"

/* A pool job: makes the payload of a run that follows another. */
struct triggers_payload {
    struct node_dirs dirs;
    struct ulid run; /* that it follows */
    uint32_t attempt;
    char spool[32];     /* the payload in spool/; "": there is none, or it is handed over */
    uint32_t *attempts; /* it follows a batch: the last of each of its runs; 0: none */
    uint32_t attempts_len;
    bool files;              /* its payload is the other's results, not its output */
    uint64_t files_bytes;    /* of those; 0: it left none */
    uint64_t bytes;          /* of its payload */
    struct run_payload said; /* its type and name, for the record */
    int rc;
    struct err error;
};

/* On a pool thread: writes the file `spool`, and sets bytes, rc and error. */
void triggers_payload_work(void *p);
/* Removes the file, unless it was handed over. */
void triggers_payload_release(void *p);

#endif
