/*
 * uv_store_bodies - the store's rows with the bytes of small runs: payloads, outputs and samples.
 *
 *   staged ─> committed with the next write of its run's record ─> cached a while ─> only a row
 *      └─ no record follows within 50 ms, or the store closes: committed alone
 *
 * Readers find a body from the moment it is staged. Larger bodies are files (base/uv_bodies.h).
 */
#ifndef AGENT_JOBS_UV_STORE_BODIES_H
#define AGENT_JOBS_UV_STORE_BODIES_H

#include <stdbool.h>
#include <stdint.h>

#include "common/ids.h"
#include "common/str.h"
#include "common/sys/sys_body.h"

/* The most that a row has of a payload, of samples, and of an output and its log together. */
enum { JOB_BODY_MAX = 32 * 1024 };

/* Pinned: in the store. */
enum job_body_kind { JOB_BODY_PAYLOAD, JOB_BODY_OUTPUT, JOB_BODY_SAMPLES };

struct job_body_key {
    struct ulid id;
    uint32_t kind;    /* enum job_body_kind */
    uint32_t attempt; /* 0 for a payload */
};

struct job_store;

/* ---- writing: for the loop's thread ---- */

/* Takes a copy. The next job_store_accept_run(), _put_run() or _end_run() of the run commits the
 * body in its own transaction. A payload whose acceptance fails is dropped. tell: the function of
 * job_store_on_body_kept() is called after that commit.
 * -ENOBUFS: 64 MiB of outputs wait for the disk already. -ECANCELED: the store closes. -ENOMEM. */
int job_store_stage_body(struct job_store *s, struct job_body_key key, struct str bytes,
                         bool report);
/* Forgets a body for which no record will be written on this node. */
void job_store_drop_body(struct job_store *s, struct job_body_key key);
void job_store_on_body_kept(struct job_store *s, void (*fn)(void *arg, struct job_body_key key),
                            void *arg);

/* ---- reading: for any thread ---- */

/* A handle like the descriptor of a directory: pool jobs may hold it. It outlives the store, and
 * finds only cached bodies then. job_store_bodies() takes a reference. */
struct job_bodies;
struct job_bodies *job_store_bodies(struct job_store *s);
struct job_bodies *job_bodies_unref(struct job_bodies *b); /* NULL is fine; returns NULL */
/* A copy of a staged or cached body; never waits for the disk. ret NULL: is there any? -ENOENT. */
int job_bodies_peek(struct job_bodies *b, struct job_body_key key, struct body *ret);
/* The same, or else the row: blocks as reading a file does. -ENOENT, -Exxx. */
int job_bodies_read(struct job_bodies *b, struct job_body_key key, struct body *ret);

#endif
