/*
 * rows - what a node says of itself in the shared table, as JSON.
 *
 *   capability  key ""          what it is: room, class, version, facts; once per start
 *   load        key ""          how busy it is; at most once a second
 *   runs        key ""          its runs by state, its store and images, what it warns of
 *               key "job:NAME"  that job's runs by state; NAME empty: one-offs
 *               key "failures"  its last failures in short form
 *               key "places"    of jobs with a `concurrency`: how many run, for members of 0.3.0
 *               key "claims"    for which roster it has moved its claims (uv_claim_move.c)
 *   image       key "repo:tag"  the digest behind a tag that it holds, since when, and what the
 *                               image's programs need
 *               key ""          which images are unpacked there
 *   job         key NAME        a document with its revision (cluster-owned)
 *
 * Pure. What is parsed comes from another machine: what is missing or out of range is an error,
 * members that are not known are passed over.
 */
#ifndef AGENT_CLUSTER_ROWS_H
#define AGENT_CLUSTER_ROWS_H

#include "agent/cluster/facts.h"
#include "agent/cluster/roster.h"
#include "agent/image/programs.h"
#include "agent/jobs/jobs.h"
#include "agent/routing/cold.h"
#include "common/buf.h"
#include "common/json.h"
#include "common/settings.h"

/* -- load -- */

struct row_load {
    unsigned slots_free;
    struct facts_cpu cpu;
    uint64_t memory_free_bytes;
    uint64_t wait_us;
    unsigned running, active, queued;
    unsigned polluters;          /* runs there with high memory bandwidth */
    struct route_cold_line cold; /* of images that it has to fetch; runs 0: nothing measured */
    struct route_stock stock;
    struct route_workers workers;
    bool draining;
};
enum { ROW_LOAD_BYTES = 512 }; /* the type's value_max, which older nodes hold rows to as well */
/* Writes into an empty buffer; of the workers the first ones, as many as fit. */
void row_load_write(struct buf *out, const struct row_load *l);
/* The same, but it repeats the row `before` when only the waits for busy workers differ from it:
 * they count down all the time. */
void row_load_write_after(struct buf *out, const struct row_load *l, struct str before);
int row_load_parse(struct str text, struct row_load *ret, struct err *e); /* -EINVAL */

/* -- runs: what GET /v1/status says of a member -- */

enum {
    ROW_FAILURES_MAX = 3,      /* in one row */
    ROW_FAILURES_BYTES = 1024, /* of one row: the type's value_max */
    ROW_JOBS_BYTES = 5120,     /* keys and values of all jobs' rows: with both of the others they
                                       stay below the type's rows_bytes */
};
#define ROW_FAILURES "failures"
#define ROW_JOB "job:"

/* What a node warns of, as bits: of a newer node unknown ones may be set. */
enum row_warning {
    ROW_WARN_NO_CGROUP = 1,
    ROW_WARN_NO_MEMORY = 2,
    ROW_WARN_INSECURE = 4,
    ROW_WARN_FULL = 8,
    ROW_WARN_NAME = 16,
    ROW_WARN_SHARED_IDS = 32,
    ROW_WARN_BROKER = 64,
    ROW_WARN_OUTDATED = 128,
    ROW_WARN_BROKEN = 256,
    ROW_WARN_CERTIFICATE_ENDS = 512,
    ROW_WARN_CERTIFICATE_ENDED = 1024,
    ROW_WARN_TOKENS_WITHOUT_TLS = 1 << 11,
    ROW_WARN_TLS_WITHOUT_CA = 1 << 12,
    ROW_WARN_HTTP_ON_LOOPBACK = 1 << 13,
    ROW_WARN_GOSSIP_ON_LOOPBACK = 1 << 14,
    ROW_WARN_SECRETS_KEY = 1 << 15,
    ROW_WARN_GOSSIP_KEY = 1 << 16,
    ROW_WARN_GOSSIP_LABEL = 1 << 17,
    ROW_WARN_GOSSIP_VSN = 1 << 18,
};
/* The bits of the obstacles that these settings have; has_members as in settings_has_obstacle(). */
unsigned row_warnings_of_settings(const struct settings *s, bool has_members);
/* The sentences of the bits that are set, into an array that is open. */
void row_warnings_write(struct json_w *w, unsigned bits);

struct row_published {
    uint64_t by_state[RUN_STATE_COUNT];
    int64_t started_us;     /* Unix time of the node's start */
    uint32_t load_centi[3]; /* the machine's load averages, in hundredths */
    uint64_t store_bytes, kept_bytes, runs, jobs;
    uint64_t images, image_bytes, image_limit_bytes;
    unsigned warnings;
    uint64_t lacking[ROSTER_ITEMS]; /* its items that are short of replicas */
    unsigned jobs_left_out;         /* jobs whose counts found no room in the rows */
};
void row_published_write(struct buf *out, const struct row_published *t);
int row_published_parse(struct str text, struct row_published *ret, struct err *e); /* -EINVAL */

struct row_job_published {
    uint64_t by_state[RUN_STATE_COUNT];
    int64_t last_us; /* the newest run was created */
};
void row_job_published_write(struct buf *out, const struct row_job_published *t);
int row_job_published_parse(struct str text, struct row_job_published *ret,
                            struct err *e); /* -EINVAL */

/* Into an empty buffer: the first of them, at most ROW_FAILURES_MAX, as many as fit. */
void row_failures_write(struct buf *out, const struct run *runs, size_t n);
/* As members of an array that is open, each a Run with the members that were told. What makes no
 * sense is passed over. */
void row_failures_show(struct json_w *w, struct str text);

/* Of a Status, into an object that is open: "runs" and "store"; "images". */
void row_published_show_runs(struct json_w *w, const struct row_published *t);
void row_published_show_images(struct json_w *w, const struct row_published *t);
/* A job with its counts, into an array that is open. job NULL: it is not registered, or nobody
 * said how. */
void row_job_show(struct json_w *w, struct str name, const struct job *job,
                  const uint64_t by_state[RUN_STATE_COUNT], int64_t last_us);

/* -- capability -- */

struct row_capability {
    struct facts_size size;
    struct str version;
    struct str class_id;
    struct str brand;     /* the processor's name; release 0.2.0 says none */
    uint64_t price_milli; /* node.price; 0: not said */
    struct route_fact facts[FACTS_MAX];
    size_t facts_len;
    struct json_doc *doc; /* what the texts point into, when it was parsed */
};
void row_capability_write(struct buf *out, const struct row_capability *c);
/* -EINVAL, -ENOMEM. */
int row_capability_parse(struct str text, struct row_capability *ret, struct err *e);
void row_capability_release(struct row_capability *c);

/* -- image -- */

/* Eight bytes of an image's digest: enough to say that it is there. */
uint64_t row_image_hash(const struct digest *d);
/* Hashes as text; as many as fit into max bytes. Sorts them: the same images are
 * the same row, which is not written again. */
void row_ready_write(struct buf *out, uint64_t *images, size_t n, size_t max);
/* At most cap of them; what makes no sense is passed over. The number. */
size_t row_ready_parse(struct str text, uint64_t *images, size_t cap);

struct row_tag {
    struct digest digest;
    int64_t pushed_us;
    uint64_t bytes;    /* as it is stored; 0: not known, or an older agent says it */
    bool has_programs; /* false: they are still being looked at, or it is an older agent */
    struct image_programs programs;
};
void row_tag_write(struct buf *out, const struct row_tag *t);
int row_tag_parse(struct str text, struct row_tag *ret, struct err *e); /* -EINVAL */

/* -- job -- */

void row_job_write(struct buf *out, const struct job *job);
/* *ret is the caller's. -EINVAL, -ENOMEM. */
int row_job_parse(struct str name, struct str text, struct job **ret, struct err *e);
/* Did release 0.2.0 write a row that its own other nodes refuse? Its document has a
 * concurrency_per_key, and the profile_key stands beside it only. */
bool row_job_halved(struct str text);

#endif
