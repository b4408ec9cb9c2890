/* learn_internal - the learner's rows, organised by job and variant. Only for the files of
 * routing/. */
#ifndef AGENT_ROUTING_LEARN_INTERNAL_H
#define AGENT_ROUTING_LEARN_INTERNAL_H

#include "agent/routing/fold.h"
#include "agent/routing/learn.h"
#include "common/list.h"

enum {
    ROUTE_HEALTH_MAX = 4096,
    ROUTE_RELATIVES_MAX = 64, /* the most variants of one job that a model uses */
    ROUTE_CELLS_MAX = 256,    /* the most pairs of variant and class that a model uses */
    ROUTE_DEPARTED_MAX = 8,
};

/* A node that has rows or a health. */
struct route_node {
    char name[ROUTE_NODE_CAP];
    double health;        /* of another node; see route_learn.health_self */
    double health_factor; /* e to the power of `health`, which every prediction needs */
    uint32_t kind;        /* as its latest candidate said */
    size_t rows;
    /* While `stamp` equals route_learn.stamp, `slot` is the node's index in the route_offsets that
     * are being fitted or read. */
    uint64_t stamp;
    size_t slot;
};

/* This node's latest runs of a variant, if they all took clearly longer or shorter than its row
 * says. */
struct route_change {
    unsigned runs;
    double mean; /* of ln(time / expected time) */
    uint64_t first_tick;
};

struct route_entry {
    /* Another node's row is in route_learn.others. This node's row may be in .unpublished. */
    struct list link;
    char key[ROUTE_KEY_MAX];
    size_t key_len;
    struct route_profile *profile;
    struct route_node *node;
    /* As of the job's latest fit: route_row_decay(), and the offsets of the node and its kind. */
    double decay, offset;
    struct route_change change;
    int64_t published_us; /* ended_us of the latest row that came from the table */
    bool ahead;   /* attempts were added locally that the shared table's row does not have yet */
    bool is_news; /* this node's row has a change that the other nodes should know soon */
    unsigned
        unpublished; /* attempts of this node that route_learn_take_unpublished() has to give */
    char *fold;      /* if the row is the sum of a fold: the fold's value; else NULL */
    size_t fold_len;
    struct route_row row;
};

/* The times of folded rows of one kind. A fold mixes the kinds of its class, so each node keeps
 * these for as long as it runs. */
struct route_departed {
    char class_id[ROUTE_CLASS_CAP];
    uint32_t kind;
    uint64_t tick;
    struct route_sums time;
};

/* All nodes' measurements of one variant of a job: one image, command and environment. */
struct route_profile {
    struct route_known *job;
    uint32_t variant;
    struct route_entry **rows; /* ascending by class, then by the node that measured them */
    size_t len, cap;
    uint64_t tick;      /* the variant's logical clock: the number of its attempts on all nodes */
    bool failed;        /* some attempt has failed */
    int64_t created_us; /* this and the next two members describe the most recently accepted run */
    uint32_t revision;
    uint64_t image;
    struct route_departed departed[ROUTE_DEPARTED_MAX]; /* the used ones first */
};

/* A mean of ln(seconds), and the inverse of its variance. */
struct route_mean {
    double y, weight;
};

struct route_kind_offset {
    const char *class_id; /* points into a row */
    uint32_t kind;
    struct route_mean mean;
    double offset; /* ln(time on this kind / time on its class) */
    struct route_tried tried;
};

struct route_node_offset {
    struct route_node *node; /* NULL: a route_departed */
    uint32_t kind;
    const struct route_kind_offset *group;
    struct route_mean mean;
    double offset; /* ln(time on this node / time on its kind) */
    struct route_tried tried;
    bool is_in_doubt; /* it seems slower or faster than its kind, so a further trial may pay */
};

/* What a job's rows show below the class. It is valid until one of those rows is removed. */
struct route_offsets {
    struct route_node_offset *nodes;
    struct route_kind_offset *kinds; /* those of one class are adjacent */
    size_t nodes_len, kinds_len, cap;
    uint32_t nodes_tried, nodes_in_doubt;
};

struct route_known {
    char name[ROUTE_JOB_CAP];
    struct route_profile **profiles; /* the newest last */
    size_t len, cap;
    char trial_node[ROUTE_NODE_CAP];
    /* A trial is a run sent to trial_node to measure the job there. If it does not end, it counts
     * as lost after this many more changes of the job's rows. 0: no trial is pending. */
    unsigned trial_left;
    /* Moving means over the successful attempts that this node has owned or executed since its
     * start. Rows do not carry them. */
    double outputs_seen, output_bytes, size_bytes;
    bool fresh;     /* `model` matches the current rows, for model_variant and `absent` */
    uint8_t absent; /* enum route_feature_bit: the instruction sets that `model` assumes unused */
    uint32_t model_variant;
    uint64_t kinds_version; /* route_learn.kinds_version when `model` was fitted */
    struct route_posterior model;
    struct route_offsets offsets;
};

struct route_learn {
    char node[ROUTE_NODE_CAP];
    char class_id[ROUTE_CLASS_CAP];
    struct route_features features;
    size_t rows_max;
    struct map rows;           /* struct route_entry by key */
    struct list others;        /* other nodes' rows, the least recently updated first */
    struct list other_steps;   /* like `others`, for the rows of workflow steps */
    size_t step_rows;          /* of all nodes */
    struct list unpublished;   /* this node's changed rows; those with news first */
    struct map by_name;        /* struct route_known by name */
    struct route_known **jobs; /* ascending by name */
    size_t jobs_len, jobs_cap;
    struct map by_node;     /* struct route_node by name */
    uint64_t kinds_version; /* counts the changes of the nodes' kinds */
    uint64_t stamp;         /* see route_node */
    double health_self;
    /* How certain health_self is, from 0 to 1: the share of the prior variance that measurements
     * have removed. */
    double health_known;
    bool health_measured; /* this process has measured its health, so the table's value is older */
    size_t nodes;
    struct route_known stranger; /* scratch model for a job without rows */
};

/* -- learn.c -- */
/* Finds a node, or adds it. Returns NULL if the name is too long or there are too many nodes. */
struct route_node *route_learn_add_node(struct route_learn *l, struct str name);
/* Removes the node if it has no rows and no health. */
void route_learn_prune_node(struct route_learn *l, struct route_node *node);
struct route_profile *route_learn_find(const struct route_learn *l, struct str job,
                                       uint32_t variant);
/* Finds the row with the same job, variant, class and origin as `keyed`, or creates an empty one.
 * -ENOBUFS. */
int route_learn_entry(struct route_learn *l, const struct route_row *keyed,
                      struct route_entry **ret);
/* Updates the profile's sums and marks its model as stale. Call it after the entry's row has
 * changed. */
void route_learn_changed(struct route_learn *l, struct route_entry *e);

/* The profiles that help to predict one variant of a job, each with the factor by which later runs
 * have decayed it. The variant's own profile comes first, and is NULL if it has no rows. Then come
 * the job's other variants, newest first. Last, if the name is "JOB#VALUE" for one profile_key
 * value, comes the whole job's profile. */
struct route_relatives {
    size_t len;
    struct {
        const struct route_profile *profile;
        double factor;
    } v[ROUTE_RELATIVES_MAX];
};
void route_learn_relatives(const struct route_learn *l, struct str job, uint32_t variant,
                           struct route_relatives *ret);
/* Iterates over the names "JOB#VALUE" of a job's profiles, one for each profile_key value. Start
 * with *name = job. Returns false at the end. */
bool route_learn_next_part(const struct route_learn *l, struct str job, struct str *name);

/* -- learn_offsets.c -- */
/* The rows of one variant on one class. */
struct route_span {
    struct route_entry *const *rows;
    size_t len;
    uint64_t tick;
    const struct route_departed *departed; /* route_profile.departed */
    double factor;                         /* as in route_relatives */
    unsigned level;                        /* as in route_cell */
    size_t class_of;                       /* pass 0; route_offsets_fit() numbers the classes */
};
/* Fills *out, and `decay` and `offset` of the spans' rows. The spans of newer variants come first.
 */
void route_offsets_fit(struct route_learn *l, struct route_span *spans, size_t len,
                       struct route_offsets *out);
void route_offsets_release(struct route_offsets *o);
/* Keeps the time of a row that a fold is about to replace, if its node's kind is known. */
void route_offsets_keep_departed(const struct route_entry *e);

/* -- learn_model.c -- */
/* Remembers a node's kind, unless that is 0. Returns NULL for a node without rows and health. */
struct route_node *route_learn_note_kind(struct route_learn *l, struct str name, uint32_t kind);
void route_shift_sums(struct route_sums *s, double shift); /* adds `shift` to each y */
/* ROUTE_CLASS_TIME is the time without the offsets of kinds and nodes. It needs a fitted model. */
enum route_response { ROUTE_TIME, ROUTE_CLASS_TIME, ROUTE_CPU };
/* Sums p's measurements of run time or processor time by node class, into at most `max` cells with
 * `level` 0. Returns the number of cells. */
size_t route_profile_cells(const struct route_profile *p, enum route_response response,
                           struct route_cell *ret, size_t max);

/* Moves r's times towards the median of the n rows of its class. */
void route_pull_in_row(struct route_entry *const *rows, size_t n, struct route_row *r);

/* -- learn_fold.c -- */
/* Finds the fold for the job, variant and class of r. Returns false if there is none. */
bool route_learn_load_fold(const struct route_learn *l, const struct route_row *r,
                           struct route_fold *ret);

/* -- health.c -- */
/* Moves the estimate of how much slower than usual this node is back towards 0, because `runs`
 * more attempts have ended in the cluster. */
void route_health_pass(struct route_learn *l, uint64_t runs);
/* Updates the estimate of how much slower than usual this node is, with one run. residual: how
 * much longer the run took than expected on this node, in ln(seconds). sd: the standard deviation
 * of that value. */
void route_health_measure(struct route_learn *l, double residual, double sd);
/* route_learn_health() of a node that has been looked up; `node` may be NULL. */
double route_health_of_node(const struct route_learn *l, struct str name,
                            const struct route_node *node);
/* Returns how much slower than its learned times a whole class is now, in ln: of its nodes that
 * have run the job, the health that is nearest to 0. */
double route_health_of_class(const struct route_learn *l, const struct route_known *job,
                             const char *class_id);

#endif
