/* learn_internal - the rows of a learner by job and variant; for the files of routing/. */
#ifndef AGENT_ROUTING_LEARN_INTERNAL_H
#define AGENT_ROUTING_LEARN_INTERNAL_H

#include "agent/routing/learn.h"
#include "common/list.h"

enum {
    ROUTE_HEALTH_MAX = 4096,
    ROUTE_RELATIVES_MAX = 64, /* variants of one job that are looked at */
    ROUTE_CELLS_MAX = 256,    /* and their classes, over all of them */
};

struct route_entry {
    struct list link; /* in route_learn.others; this node's own is in none */
    char key[ROUTE_KEY_MAX];
    size_t key_len;
    struct route_profile *profile;
    int64_t published_us; /* ended_us of the latest row that came from the table */
    bool ahead;           /* ends were added here that no row from the table has had */
    struct route_row row;
};

/* One variant of a job. */
struct route_profile {
    struct route_known *job;
    uint32_t variant;
    struct route_entry **rows; /* ascending by class, then origin */
    size_t len, cap;
    uint64_t tick;      /* the variant's clock: its attempts over all origins */
    bool failed;        /* some attempt did */
    int64_t created_us; /* these three are of the run that was accepted last */
    uint32_t revision;
    uint64_t image;
};

struct route_known {
    char name[ROUTE_JOB_CAP];
    struct route_profile **profiles; /* the newest last */
    size_t len, cap;
    char trial_class[ROUTE_CLASS_CAP];
    unsigned trial_left; /* changes of the job's rows until the trial counts as lost; 0: none */
    bool fresh;          /* model is of the rows as they are, for model_variant without absent */
    uint8_t absent;      /* enum route_feature_bit */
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
    struct list others;        /* of them those of other nodes, the one said longest ago first */
    struct map by_name;        /* struct route_known by name */
    struct route_known **jobs; /* ascending by name */
    size_t jobs_len, jobs_cap;
    struct map health; /* struct route_health by node; this node's is health_self */
    double health_self;
    double health_known;  /* 0 to 1: the share of its prior variance that measurements removed */
    bool health_measured; /* in this life: what the table has of it is older */
    size_t nodes;
    struct route_posterior stranger; /* of a job without rows */
};

/* -- learn.c -- */
struct route_profile *route_learn_find(const struct route_learn *l, struct str job,
                                       uint32_t variant);
/* The row with the key fields of `keyed`; a new one is empty. -ENOBUFS, -ENOMEM. */
int route_learn_entry(struct route_learn *l, const struct route_row *keyed,
                      struct route_entry **ret);
/* The entry's row has changed. */
void route_learn_changed(struct route_learn *l, struct route_entry *e);

/* The profiles that say something of a variant, and by how much the runs since have aged each. Its
 * own comes first, and is NULL when it has no rows; then the job's others, the newest first; then,
 * of a part, the whole job's. */
struct route_relatives {
    size_t len;
    struct {
        const struct route_profile *profile;
        double factor;
    } v[ROUTE_RELATIVES_MAX];
};
void route_learn_relatives(const struct route_learn *l, struct str job, uint32_t variant,
                           struct route_relatives *ret);

/* -- learn_model.c -- */
enum route_response { ROUTE_TIME, ROUTE_CPU };
/* One cell of level 0 for each class of p, at most `max`; how many. */
size_t route_profile_cells(const struct route_profile *p, enum route_response response,
                           struct route_cell *ret, size_t max);

/* -- health.c -- */
/* So many attempts have ended in the cluster. */
void route_health_pass(struct route_learn *l, uint64_t runs);
/* A run here took so much longer than expected on this class, in ln(seconds), give or take sd. */
void route_health_measure(struct route_learn *l, double residual, double sd);

#endif
