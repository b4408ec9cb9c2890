/*
 * uv_after_payload - turns a run's output or result files into the payload of the job that follows
 * it. The data is copied from file to file, never into memory as a whole. Used by uv_after.c.
 */
#ifndef AGENT_TRIGGERS_AFTER_UV_AFTER_PAYLOAD_H
#define AGENT_TRIGGERS_AFTER_UV_AFTER_PAYLOAD_H

#include "agent/base/uv_base.h"

/* A pool job that makes the payload of a run that follows another. */
struct triggers_payload {
    struct node_dirs dirs;
    struct ulid run; /* the preceding run */
    uint32_t attempt;
    char spool[32];     /* file name in spool/; "": no file, or runs_submit() owns it */
    uint32_t *attempts; /* after a batch: the last attempt of each of its runs; 0: none */
    uint32_t attempts_len;
    bool files;              /* copy the result files instead of the output */
    uint64_t files_bytes;    /* size of the result files' tar; 0: there are none */
    uint64_t bytes;          /* size of the payload written */
    struct run_payload said; /* the payload's type and name, for the new run's record */
    int rc;
    struct err error;
};

/* On a pool thread: writes the file `spool`, and sets bytes, rc and error. */
void triggers_payload_work(void *p);
/* Removes the spool file, unless runs_submit() has taken ownership of it. */
void triggers_payload_release(void *p);

#endif
