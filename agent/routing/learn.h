/*
 * learn - everything that a node knows about what jobs cost, from the rows of the shared table.
 *
 * Pure. Rows come in from the table in any order, and repeatedly. An attempt that ends here is
 * added to this node's own row, which the caller publishes. From all rows the learner predicts run
 * times. A job's model is refitted on first use after a change. profile.h defines rows and
 * variants.
 */
#ifndef AGENT_ROUTING_LEARN_H
#define AGENT_ROUTING_LEARN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/routing/model.h"
#include "agent/routing/profile.h"
#include "agent/routing/routing.h"
#include "common/map.h"

struct route_learn;

struct route_learn_config {
    const char *node;     /* this node's name, without '/'; copied */
    const char *class_id; /* this node's class; copied */
    struct route_features features;
    size_t rows_max; /* 0: 65,536. Beyond this limit, the oldest rows of other nodes are dropped. */
    uint64_t k0, k1; /* random keys for the hash tables */
};

struct route_learn *route_learn_new(const struct route_learn_config *cfg);
struct route_learn *route_learn_free(struct route_learn *l); /* NULL is fine; returns NULL */

/* Stores a profile row (one node's measurements of a job) from the shared table. The row is ignored
 * if the local version is newer, which happens for this node's own rows and for rows that
 * route_learn_heard() has added to. -EINVAL: the row is refused, and e says why. -ENOBUFS: this
 * node's own rows fill rows_max. */
int route_learn_put(struct route_learn *l, struct str key, struct str value, struct err *e);
/* Removes a row that the shared table has dropped. */
void route_learn_remove(struct route_learn *l, struct str key);
size_t route_learn_rows(const struct route_learn *l);

/* Adds an attempt that ended on this node to this node's row. *ret is that row; it is valid until
 * the next call. After -ENOBUFS the attempt is not counted. */
int route_learn_observe(struct route_learn *l, struct str job, uint32_t variant,
                        const struct route_observation *o, const struct route_row **ret);
/* Returns the next of this node's rows that have changed since this function last returned them,
 * for the caller to publish; or NULL. With only_news, it leaves out the rows that have only gained
 * a few runs like those that the other nodes know already. */
const struct route_row *route_learn_take_unpublished(struct route_learn *l, bool only_news);
/* Adds an attempt that this node owns and that ended on a peer. `at` gives the peer's name, class
 * and features. The peer's row may take minutes to arrive, so the attempt is added to the local
 * copy of that row at once, unless the copy includes it already. If the learner is full, the
 * attempt counts only when the peer's row arrives. */
void route_learn_heard(struct route_learn *l, struct str job, uint32_t variant,
                       const struct route_candidate *at, const struct route_observation *o);

/* Returns this node's own row for a variant of a job, or NULL. It is valid until the next call that
 * changes l. */
const struct route_row *route_learn_own(const struct route_learn *l, struct str job,
                                        uint32_t variant);
/* A node keeps its own measurements for at most this many variants (image, command and environment)
 * of a job. */
enum { ROUTE_VARIANTS_MAX = 12 };
/* The profile of a workflow step has a name that begins with ROUTE_STEP_MARK. Callers invent such
 * names freely, so their rows have limits of their own, and do not count in rows_max. */
enum { ROUTE_STEP_MARK = '@', ROUTE_OWN_STEP_ROWS_MAX = 256, ROUTE_STEP_ROWS_MAX = 4096 };
bool route_is_step(struct str name);
/* If this node has too many rows for the job, or for all workflow steps, writes the key of the
 * oldest and returns the key's length; otherwise returns 0. The caller removes that row from l and
 * from the shared table. */
size_t route_learn_surplus(const struct route_learn *l, struct str job, char key[ROUTE_KEY_MAX]);

/* ---- health ----
 *
 * A node's health is one number for all jobs: the logarithm of how much slower than usual the
 * node currently is. Each node estimates its own health (health.c) and publishes it in the table.
 */

/* Stores the health that a node has published, for at most 4,096 nodes. NaN and absurd values count
 * as 0. A value for this node is used only until this process has measured its own. */
void route_learn_health_put(struct route_learn *l, struct str node, double health);
/* Returns ln of how much slower than usual a node is, or 0 if the magnitude is below 0.05. */
double route_learn_health(const struct route_learn *l, struct str node);
/* Returns this node's own health, to be published. The value also fades as runs end on other nodes.
 */
double route_learn_health_self(const struct route_learn *l);
/* Is this node's health so far from the value that it last published, that it should publish again?
 */
bool route_learn_has_health_changed(const struct route_learn *l, double published);
/* Sets the number of nodes in the cluster, including this node. */
void route_learn_set_nodes(struct route_learn *l, size_t nodes);

/* ---- predictions ---- */

struct route_query {
    struct str job;
    uint32_t variant;
    uint64_t size_bytes;
    unsigned absent; /* enum route_feature_bit: instruction sets that the image does not use */
    struct rng *rng; /* for Thompson sampling; NULL: predict the mean */
};
/* Fills in `run_us` and `learned` for every candidate that has a class_id. A candidate without a
 * node's name stands for any machine of its class and kind. Rows do not say their kind, so l
 * remembers the kind of each named candidate. */
void route_learn_predict(struct route_learn *l, const struct route_query *q,
                         struct route_candidate *candidates, size_t candidates_len);
/* Records that a run was sent to this node as a trial, to find out how fast the job is there
 * (route_verdict.trial). The job gets no further trial until an attempt has ended there. */
void route_learn_trying(struct route_learn *l, struct str job, struct str node);

/* ---- parts of a profile ----
 *
 * A job with a profile_key has one profile of all its runs under its name, and a part under
 * "NAME#VALUE" for each value of the key. A revision has at most ROUTE_KEYS_MAX parts, as far as
 * this node knows; runs with further values count only in the whole profile. A part's model treats
 * the whole profile as one more variant. */
enum { ROUTE_KEYS_MAX = 16 };
/* May runs be recorded under this profile name? True for a job's plain name, for a known
 * "NAME#VALUE", and for a new one if the job has fewer than ROUTE_KEYS_MAX such names. */
bool route_learn_fits(const struct route_learn *l, struct str name, uint32_t revision);

/* ---- what is known of one variant ---- */

/* Returns the disk time that a run holds (disk_time.h). A variant that has not run yet is taken to
 * be like the job's newest. */
uint32_t route_learn_disk_milli(const struct route_learn *l, struct str job, uint32_t variant);

/* Returns what the job's latest run with a learned disk wrote to it, or 0. */
double route_learn_last_disk_bytes(const struct route_learn *l, struct str job, uint32_t variant);

/* What the runs of one variant of a job (image, command and environment) used, summed over all
 * nodes. Older runs are decayed up to the variant's latest attempt. */
struct route_totals {
    uint64_t runs, oom; /* all attempts and OOM kills, not decayed */
    double weight;      /* measured runs, decayed */
    double cpu_s, read_bytes, write_bytes, io_ops;
    double cache_weight, cache_mean, cache_max, bandwidth;
    double disk_need_bytes; /* of the newest variant that has any */
    uint32_t disk_milli;    /* as from route_learn_disk_milli() */
    bool files_killed; /* in any variant, a run was killed because its files filled its memory */
    /* While the variant has few runs, the members below are topped up with runs of other variants.
     */
    double own_memory_runs; /* the part of memory.total that comes from this variant */
    struct route_dense memory, memory_ratio, cores;
    struct route_sums memory_line;
    uint64_t largest_size_bytes, largest_need_bytes;
};
/* Sums up all nodes' measurements of one variant of a job. Returns false if nothing is known of the
 * job. A variant without measurements gets the usage of the job's newest variant. */
bool route_learn_totals(const struct route_learn *l, struct str job, uint32_t variant,
                        struct route_totals *ret);

/* A job's newest variant: the one with the most recently accepted run. */
struct route_newest {
    uint32_t variant, revision;
    uint64_t runs, oom; /* including other variants whose latest run had this revision */
};
/* Finds the job's newest variant. Returns false if the job has no rows. */
bool route_learn_newest(const struct route_learn *l, struct str job, struct route_newest *ret);
/* Returns the model of the variant's run time, or NULL if no model can be fitted. It is valid until
 * the next call with l. */
const struct route_posterior *route_learn_model(struct route_learn *l, struct str job,
                                                uint32_t variant);

/* Iterates over the names of jobs that have rows, in ascending order: gives the first name after
 * `after`, or returns false at the end. */
bool route_learn_next(const struct route_learn *l, struct str after, struct str *ret);

#endif
