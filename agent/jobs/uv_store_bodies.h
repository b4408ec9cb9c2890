/*
 * uv_store_bodies - small payloads, outputs and samples ("bodies"), kept as rows of the store.
 *
 *   staged ─> committed with the next write of its run's record ─> cached a while ─> only a row
 *      └─ no record follows within 50 ms, or the store closes: committed alone
 *
 * A body can be read from the moment it is staged. Larger bodies are files (base/uv_bodies.h).
 */
#ifndef AGENT_JOBS_UV_STORE_BODIES_H
#define AGENT_JOBS_UV_STORE_BODIES_H

#include <stdbool.h>
#include <stdint.h>

#include "common/ids.h"
#include "common/str.h"
#include "common/sys/sys_body.h"

/* The largest body that is kept in a database row. The limit applies to a payload, to an attempt's
 * resource samples, and to an output and its log together. */
enum { JOB_BODY_MAX = 32 * 1024 };

/* These numbers are stored, so they must not change. */
enum job_body_kind { JOB_BODY_PAYLOAD, JOB_BODY_OUTPUT, JOB_BODY_SAMPLES };

struct job_body_key {
    struct ulid id;
    uint32_t kind;    /* enum job_body_kind */
    uint32_t attempt; /* 0 for a payload */
};

struct job_store;

/* ---- writing: for the loop's thread ---- */

/* Copies `bytes` into memory, to be written with the run's record: the run's next
 * job_store_accept_run(), _put_run() or _end_run() commits the body in the same transaction. A
 * payload is dropped if its run's acceptance fails. report: call the function set by
 * job_store_on_body_kept() after that commit. -ENOBUFS: 64 MiB are waiting to be written already.
 * -ECANCELED: the store is closing. -ENOMEM. */
int job_store_stage_body(struct job_store *s, struct job_body_key key, struct str bytes,
                         bool report);
/* Discards a staged body, from memory and from the database, when its run's record will not be
 * written on this node. */
void job_store_drop_body(struct job_store *s, struct job_body_key key);
void job_store_on_body_kept(struct job_store *s, void (*fn)(void *arg, struct job_body_key key),
                            void *arg);

/* ---- reading: for any thread ---- */

/* A counted handle for reading bodies, which thread pool jobs may hold. It can outlive the store,
 * but then finds only cached bodies. job_store_bodies() takes a reference. */
struct job_bodies;
struct job_bodies *job_store_bodies(struct job_store *s);
struct job_bodies *job_bodies_unref(struct job_bodies *b); /* NULL is fine; returns NULL */
/* Copies a staged or cached body, and never waits for the disk. With ret NULL it only tests whether
 * the body exists. -ENOENT. */
int job_bodies_peek(struct job_bodies *b, struct job_body_key key, struct body *ret);
/* Like job_bodies_peek(), but falls back to the database row, so it may block on the disk. -ENOENT,
 * -Exxx. */
int job_bodies_read(struct job_bodies *b, struct job_body_key key, struct body *ret);

#endif
