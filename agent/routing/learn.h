/*
 * learn - everything that a node knows about what jobs cost, from the rows of the shared table.
 *
 * Pure. Rows go in as the table brings them (any order, again and again); an attempt that ended
 * here is added to this node's own row, which goes out as bytes; predictions come out. The model of
 * a job is made again when it is asked for after a change. profile.h says what a variant is.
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
    const char *class_id; /* its class; copied */
    struct route_features features;
    size_t rows_max; /* 0: 65,536. When there are more, other nodes' oldest make room */
    uint64_t k0, k1; /* hash key, from the caller's entropy */
};

int route_learn_new(const struct route_learn_config *cfg, struct route_learn **ret); /* -ENOMEM */
struct route_learn *route_learn_free(struct route_learn *l); /* NULL is fine; returns NULL */

/* A row as the table has it. It is passed over while the row here is ahead of it: this node's own,
 * or one that route_learn_heard() has added to. 0; -EINVAL (refused, e says why); -ENOBUFS
 * (rows_max of this node's own); -ENOMEM. */
int route_learn_put(struct route_learn *l, struct str key, struct str value, struct err *e);
/* The table dropped it. */
void route_learn_remove(struct route_learn *l, struct str key);
size_t route_learn_rows(const struct route_learn *l);

/* An attempt ended on this node. *ret is this node's row of it, to be published; it is valid until
 * the next call. -ENOBUFS, -ENOMEM: not counted. */
int route_learn_observe(struct route_learn *l, struct str job, uint32_t variant,
                        const struct route_observation *o, const struct route_row **ret);
/* An attempt that this node owns ended on a peer, of which `at` gives name, class and features. The
 * peer's row may take ten seconds to come, so the end is added to the copy here at once, unless the
 * copy has it already. Without memory the end waits for the peer's row. */
void route_learn_heard(struct route_learn *l, struct str job, uint32_t variant,
                       const struct route_candidate *at, const struct route_observation *o);

/* This node's own row of a job, or NULL. Valid until the next call that changes l. */
const struct route_row *route_learn_own(const struct route_learn *l, struct str job,
                                        uint32_t variant);
/* A node keeps its rows of so many variants of a job. */
enum { ROUTE_VARIANTS_MAX = 12 };
/* The key of this node's oldest row of the job, when there are too many: the caller removes the row
 * here and from the table. The key's length, or 0. */
size_t route_learn_surplus(const struct route_learn *l, struct str job, char key[ROUTE_KEY_MAX]);

/* ---- health ----
 *
 * One number per node, in ln(seconds) and shared by all jobs: how much slower than its class the
 * node is just now. Each node estimates its own (health.c) and says so in the table. */

/* Health of a node as it said itself; NaN and absurd values count as 0. At most 4,096 nodes. This
 * node's own is taken until it has measured any in this life. */
void route_learn_health_put(struct route_learn *l, struct str node, double health);
/* 0 when it is below 0.05. */
double route_learn_health(const struct route_learn *l, struct str node);
/* This node's own, to be published. It also changes with the runs of other nodes. */
double route_learn_health_self(const struct route_learn *l);
/* How many nodes the cluster has, this one counted. */
void route_learn_set_nodes(struct route_learn *l, size_t nodes);

/* ---- predictions ---- */

struct route_query {
    struct str job;
    uint32_t variant;
    uint64_t size_bytes;
    unsigned absent; /* enum route_feature_bit of instructions that the image has nowhere */
    struct rng *rng; /* draws (Thompson); NULL: the mean */
};
/* Fills run_us and learned of every candidate that has a class_id. */
void route_learn_predict(struct route_learn *l, const struct route_query *q,
                         struct route_candidate *candidates, size_t candidates_len);
/* A run was sent to this class as a trial (route_verdict.trial). The job gets no other trial until
 * an attempt has ended there. */
void route_learn_trying(struct route_learn *l, struct str job, struct str class_id);

/* ---- parts of a profile ----
 *
 * A job with a profile_key has a profile of all its runs under its name, and one under "NAME#VALUE"
 * for each value, up to ROUTE_KEYS_MAX of a revision (as far as this node knows); what comes later
 * counts only in the whole. To a part the whole is one more variant. */
enum { ROUTE_KEYS_MAX = 16 };
/* May runs be learned under this name: is it a whole, a known part, or is there room for one? */
bool route_learn_fits(const struct route_learn *l, struct str name, uint32_t revision);

/* ---- what is known of one variant ---- */

/* Sums over all rows of one variant, aged to its newest tick. */
struct route_totals {
    uint64_t runs, oom; /* ever */
    double weight;      /* measured runs, decayed */
    double cpu_s, read_bytes, write_bytes, io_ops;
    double cache_weight, cache_mean, cache_max, bandwidth;
    bool files_killed; /* of any variant */
    /* While the variant has few runs, those of other variants fill the rest up. */
    double own_memory_runs; /* of memory.total */
    struct route_dense memory, memory_ratio, cores;
    struct route_sums memory_line;
    uint64_t largest_size_bytes, largest_need_bytes;
};
/* False when nothing is known of the job. Of a variant without rows the usage is that of the newest
 * other one. */
bool route_learn_totals(const struct route_learn *l, struct str job, uint32_t variant,
                        struct route_totals *ret);

/* The variant whose latest run was accepted last. */
struct route_newest {
    uint32_t variant, revision;
    uint64_t runs, oom; /* also of other variants whose latest run had this revision */
};
/* False when the job has no rows. */
bool route_learn_newest(const struct route_learn *l, struct str job, struct route_newest *ret);
/* Of the time. NULL when the rows make no model. Valid until the next call with l. */
const struct route_posterior *route_learn_model(struct route_learn *l, struct str job,
                                                uint32_t variant);
/* The same of the processor time, made anew for each call. False: there is none. */
bool route_learn_cpu_model(const struct route_learn *l, struct str job, uint32_t variant,
                           struct route_posterior *ret);

/* Job names with rows, ascending: the first one after `after`; false at the end. */
bool route_learn_next(const struct route_learn *l, struct str after, struct str *ret);

#endif
