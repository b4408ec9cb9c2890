/*
 * run_filter - which runs a list or a count is about. A plain value; all zero lets every run pass
 * but those of batches. Pure.
 */
#ifndef AGENT_JOBS_RUN_FILTER_H
#define AGENT_JOBS_RUN_FILTER_H

#include "agent/jobs/run.h"

enum { RUN_FILTER_LABELS_MAX = 4, RUN_FILTER_WORD_CAP = 65 };

enum run_filter_batched {
    RUN_FILTER_NO_BATCHED, /* a batch is one line */
    RUN_FILTER_ALL_BATCHED,
    RUN_FILTER_ONE_BATCH, /* only the runs of `batch` */
    RUN_FILTER_BATCHES,   /* only batches themselves */
};

/* An empty text, a zero id and an empty set ask for nothing. */
struct run_filter {
    char job[RUN_JOB_CAP]; /* as run_filter_has_job() wants it */
    uint32_t states;       /* BIT(RUN_…) */
    struct ulid from;      /* the lowest id */
    struct ulid before;    /* ids are below it */
    enum run_filter_batched batched;
    struct ulid batch;
    struct ulid parent; /* the run that caused them */
    char node[RUN_NODE_CAP];
    char reason[RUN_FILTER_WORD_CAP];
    char trigger[RUN_FILTER_WORD_CAP]; /* its kind, or its name */
    /* As they stand in a record: "key":"value", or "key": for any value. */
    char labels[RUN_FILTER_LABELS_MAX][RUN_LABELS_CAP];
    size_t labels_len;
    bool counts; /* all that pass are counted, too */
    /* One page of a list; counts do not look at these. */
    struct ulid after; /* the last id of the page before */
    size_t limit;
};

/* Is this job among the wanted ones? Those are all (empty), one by its name, or all whose names
 * begin with PREFIX ("PREFIX*"). */
bool run_filter_has_job(struct str wanted, struct str job);
/* The text that a list of jobs by name has to begin after, so that the wanted ones come first. */
struct str run_filter_before_jobs(struct str wanted, char dst[RUN_JOB_CAP + 1]);

/* What run_filter_set() takes, for a list of names. */
#define RUN_FILTER_NAMES \
    "job", "state", "after", "batch", "node", "trigger", "reason", "label", "parent", "since", \
        "until", "id"

/* Narrows the filter by one parameter of a query. Only `label` makes sense more than once. -EINVAL:
 * e names the parameter and says what it takes. */
int run_filter_set(struct run_filter *f, const char *name, struct str value, int64_t now_us,
                   struct err *e);

#endif
