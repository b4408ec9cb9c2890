/*
 * rows - the JSON rows that a node publishes in the shared table.
 *
 *   capability  key ""          the node's capacity, class, version and facts; once per start
 *   load        key ""          how busy the node is; at most once a second
 *   runs        key ""          the node's runs by state, its store and images, its warnings
 *               key "job:NAME"  that job's runs by state; NAME empty: one-offs
 *               key "failures"  the node's last failures in short form
 *               key "claims"    the roster for which its claims were moved (uv_claim_move.c)
 *   image       key "repo:tag"  the digest behind a tag that the node holds, since when, and what
 *                               the image's programs need
 *               key ""          the images that are unpacked on the node
 *   job         key NAME        a document with its revision (cluster-owned)
 *
 * Pure. The input comes from another machine: a missing or out-of-range field is an error, and
 * unknown fields are ignored.
 */
#ifndef AGENT_CLUSTER_ROWS_H
#define AGENT_CLUSTER_ROWS_H

#include "agent/base/problem.h"
#include "agent/cluster/facts.h"
#include "agent/cluster/fitness.h"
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
    uint64_t memory_foreign_bytes; /* neither free nor reserved: other programs use it */
    uint64_t wait_us;
    unsigned running, active, queued;
    unsigned polluters; /* the node's runs that use much memory bandwidth */
    /* cost of a cold start when the node has to fetch the image; cold.runs is 0 if nothing was
     * measured */
    struct route_cold_line cold;
    struct route_stock stock;
    struct route_workers workers;
    bool draining;
};
/* the table's size limit (value_max) for a load row; nodes of older releases enforce it too */
enum { ROW_LOAD_BYTES = 512 };
/* Writes the load row into an empty buffer. It lists as many of l->workers, from the first on, as
 * fit. */
void row_write_node_load(struct buf *out, const struct row_load *l);
/* Like row_write_node_load(), but repeats `before`, the row that was last published, if only the
 * waiting times for busy workers have changed. Those times count down continuously, and would cause
 * a new row at every tick. */
void row_write_node_load_if_changed(struct buf *out, const struct row_load *l, struct str before);
int row_parse_node_load(struct str text, struct row_load *ret, struct err *e); /* -EINVAL */

/* -- runs: the figures that GET /v1/status shows for a member -- */

enum {
    ROW_FAILURES_MAX = 3,      /* failures in one row */
    ROW_FAILURES_BYTES = 1024, /* size of the failures row: the row type's value_max */
    /* Limit for the bytes in the keys and values of all "job:" rows. Together with the rows that
     * have the keys "" and "failures", they stay below the table's limit for this row type
     * (rows_bytes). */
    ROW_JOBS_BYTES = 5120,
};
#define ROW_FAILURES "failures"
#define ROW_JOB "job:"

/* A node's warnings, as bits. A node of a newer release may set bits that are unknown here. */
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
    ROW_WARN_BROKER_ALONE = 1 << 19,
};
/* Returns the warning bits for those settings that keep a node from working in a cluster. For
 * has_members, see settings_has_obstacle(). */
unsigned row_find_settings_warnings(const struct settings *s, bool has_members);
struct row_warning_view {
    enum row_warning bit;
    enum problem_code code;
    const char *part; /* tells the warnings of one code apart */
    const char *text;
};
/* Iterates over the known warnings among `bits`. Start with *pos = 0. */
bool row_get_next_warning(unsigned bits, size_t *pos, struct row_warning_view *ret);
/* Appends a sentence for each set bit to an open JSON array. */
void row_warnings_write(struct json_w *w, unsigned bits);

struct row_published {
    uint64_t by_state[RUN_STATE_COUNT];
    int64_t started_us;     /* Unix time of the node's start */
    uint32_t load_centi[3]; /* the machine's load averages, in hundredths */
    uint64_t store_bytes, kept_bytes, runs, jobs;
    uint64_t images, image_bytes, image_limit_bytes;
    unsigned warnings;
    uint64_t lacking[ROSTER_ITEMS]; /* the node's runs and images that have too few replicas */
    unsigned jobs_left_out;         /* jobs whose counts did not fit into the rows */
};
void row_write_node_stats(struct buf *out, const struct row_published *t);
int row_parse_node_stats(struct str text, struct row_published *ret, struct err *e); /* -EINVAL */

struct row_job_published {
    uint64_t by_state[RUN_STATE_COUNT];
    int64_t last_us; /* when the job's newest run was created */
};
void row_write_job_stats(struct buf *out, const struct row_job_published *t);
int row_parse_job_stats(struct str text, struct row_job_published *ret,
                        struct err *e); /* -EINVAL */

/* Writes the first failed runs into an empty buffer: as many as fit, at most ROW_FAILURES_MAX. */
void row_write_failed_runs(struct buf *out, const struct run *runs, size_t n);
/* Appends the runs of a failures row to an open JSON array, each as a Run with only the published
 * fields. Invalid entries are skipped. */
void row_append_failed_runs_json(struct json_w *w, struct str text);

/* These two functions write fields of the API's Status object into an open JSON object: the first
 * writes "runs" and "store", the second "images". */
void row_write_run_status(struct json_w *w, const struct row_published *t);
void row_write_image_status(struct json_w *w, const struct row_published *t);
/* Writes "fitness" and, for an unfit node, "unfit_reason" into an open Node object. */
void row_write_fitness_json(struct json_w *w, enum fitness state);
/* Appends a job with its counts to an open JSON array. `job` is NULL if the job is not registered,
 * or its document is not known. */
void row_write_job_json(struct json_w *w, struct str name, const struct job *job,
                        const uint64_t by_state[RUN_STATE_COUNT], int64_t last_us);

/* -- capability -- */

struct row_capability {
    struct facts_size size;
    struct str version;
    struct str class_id;
    struct str brand;     /* the processor's name */
    uint64_t price_milli; /* node.price; 0: not published */
    struct route_fact facts[FACTS_MAX];
    size_t facts_len;
    struct json_doc *doc; /* after parsing: the document that the strings point into */
};
void row_capability_write(struct buf *out, const struct row_capability *c);
/* Parses a capability row; release *ret with row_capability_release(). Returns 0 or -EINVAL. */
int row_capability_parse(struct str text, struct row_capability *ret, struct err *e);
void row_capability_release(struct row_capability *c);

/* -- image -- */

/* Returns the first eight bytes of an image's digest, which suffice to say that a node has the
 * image. */
uint64_t row_hash_image_digest(const struct digest *d);
/* Writes as many image hashes as fit into `max` bytes, in hex. It sorts `images` first, so that the
 * same images give the same row, which then is not written again. */
void row_write_ready_images(struct buf *out, uint64_t *images, size_t n, size_t max);
/* Parses up to `cap` image hashes, skipping invalid ones. Returns how many it stored. */
size_t row_parse_ready_images(struct str text, uint64_t *images, size_t cap);

struct row_tag {
    struct digest digest;
    int64_t pushed_us;
    uint64_t bytes; /* stored size of the image; 0: unknown, or the row is from an older release */
    /* false: the image's programs are still being inspected, or the row is from an older release */
    bool has_programs;
    struct image_programs programs;
};
void row_write_image_tag(struct buf *out, const struct row_tag *t);
int row_parse_image_tag(struct str text, struct row_tag *ret, struct err *e); /* -EINVAL */

/* -- job -- */

void row_job_write(struct buf *out, const struct job *job);
/* The same with an earlier revision that has lost a merge, or NULL. */
void row_job_write_with_loser(struct buf *out, const struct job *job, const struct job *loser);
/* Reads that earlier revision, which the caller frees. -ENOENT: the row has none. */
int row_job_parse_loser(struct str name, struct str text, struct job **ret);
/* Parses the row of the job `name` into *ret, which the caller frees. Returns 0 or -EINVAL. */
int row_job_parse(struct str name, struct str text, struct job **ret, struct err *e);
/* Is this a faulty row of release 0.2.0, which even other nodes of that release refuse? In such a
 * row the document has a concurrency_per_key, but the profile_key is only outside the document. */
bool row_job_lacks_profile_key(struct str text);

#endif
