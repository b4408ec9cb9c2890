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
};

struct route_entry {
    /* Another node's row is in route_learn.others. This node's row may be in .unpublished. */
    struct list link;
    char key[ROUTE_KEY_MAX];
    size_t key_len;
    struct route_profile *profile;
    int64_t published_us; /* ended_us of the latest row that came from the table */
    bool ahead;   /* attempts were added locally that the shared table's row does not have yet */
    bool is_news; /* this node's row has a change that the other nodes should know soon */
    unsigned
        unpublished; /* attempts of this node that route_learn_take_unpublished() has to give */
    char *fold;      /* if the row is the sum of a fold: the fold's value; else NULL */
    size_t fold_len;
    struct route_row row;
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
};

struct route_known {
    char name[ROUTE_JOB_CAP];
    struct route_profile **profiles; /* the newest last */
    size_t len, cap;
    char trial_class[ROUTE_CLASS_CAP];
    /* A trial is a run sent to trial_class to measure the job there. If it does not end, it counts
     * as lost after this many more changes of the job's rows. 0: no trial is pending. */
    unsigned trial_left;
    /* Moving means over the successful attempts that this node has owned or executed since its
     * start. Rows do not carry them. */
    double outputs_seen, output_bytes, size_bytes;
    bool fresh;     /* `model` matches the current rows, for model_variant and `absent` */
    uint8_t absent; /* enum route_feature_bit: the instruction sets that `model` assumes unused */
    uint32_t model_variant;
    struct route_posterior model;
};

struct route_health {
    char node[ROUTE_NODE_CAP];
    double h;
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
    struct map health; /* struct route_health of other nodes, by name; see health_self */
    double health_self;
    /* How certain health_self is, from 0 to 1: the share of the prior variance that measurements
     * have removed. */
    double health_known;
    bool health_measured; /* this process has measured its health, so the table's value is older */
    size_t nodes;
    struct route_posterior stranger; /* scratch model for a job without rows */
};

/* -- learn.c -- */
struct route_profile *route_learn_find(const struct route_learn *l, struct str job,
                                       uint32_t variant);
/* Finds the row with the same job, variant, class and origin as `keyed`, or creates an empty one.
 * -ENOBUFS, -ENOMEM. */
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

/* -- learn_model.c -- */
enum route_response { ROUTE_TIME, ROUTE_CPU };
/* Sums p's measurements of run time or processor time by node class, into at most `max` cells with
 * `level` 0. Returns the number of cells. */
size_t route_profile_cells(const struct route_profile *p, enum route_response response,
                           struct route_cell *ret, size_t max);

/* Moves r's times towards the median of the n rows of its class, as the model does. */
void route_pull_in_row(struct route_entry *const *rows, size_t n, struct route_row *r);

/* -- learn_fold.c -- */
/* Finds the fold for the job, variant and class of r. Returns false if there is none. */
bool route_learn_load_fold(const struct route_learn *l, const struct route_row *r,
                           struct route_fold *ret);

/* -- health.c -- */
/* Moves the estimate of how much slower than its class this node is back towards 0, because `runs`
 * more attempts have ended in the cluster. */
void route_health_pass(struct route_learn *l, uint64_t runs);
/* Updates the estimate of how much slower than its class this node is, with one run. residual: how
 * much longer the run took than expected for this class, in ln(seconds). sd: the standard deviation
 * of that value. */
void route_health_measure(struct route_learn *l, double residual, double sd);
/* Returns how much slower than its learned times a whole class is now, in ln: of its nodes that
 * have run the job, the health that is nearest to 0. */
double route_health_of_class(const struct route_learn *l, const struct route_known *job,
                             const char *class_id);

#endif
