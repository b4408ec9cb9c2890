/* run_filter - selects the runs for a list or a count. A plain value; a zeroed filter matches every
 * run except the runs within batches. Pure. */
#ifndef AGENT_JOBS_RUN_FILTER_H
#define AGENT_JOBS_RUN_FILTER_H

#include "agent/jobs/run.h"

enum { RUN_FILTER_LABELS_MAX = 4, RUN_FILTER_WORD_CAP = 65 };

enum run_filter_batched {
    RUN_FILTER_NO_BATCHED, /* list a batch as one entry, without its runs */
    RUN_FILTER_ALL_BATCHED,
    RUN_FILTER_ONE_BATCH, /* only the runs of `batch` */
    RUN_FILTER_BATCHES,   /* only batches themselves */
};

/* An empty text, a zero id or an empty set does not restrict the result. */
struct run_filter {
    char job[RUN_JOB_CAP]; /* a name or "PREFIX*"; see run_filter_has_job() */
    uint32_t states;       /* a set of BIT(RUN_…) */
    struct ulid from;      /* the lowest id that matches */
    struct ulid before;    /* only ids below this one match */
    enum run_filter_batched batched;
    struct ulid batch;
    struct ulid parent;        /* the run that triggered the wanted runs */
    uint32_t parent_batch_len; /* `parent` is a batch, and stands for its runs */
    struct ulid pipeline;      /* a root: it and its steps match */
    char node[RUN_NODE_CAP];
    char reason[RUN_FILTER_WORD_CAP];
    char trigger[RUN_FILTER_WORD_CAP]; /* the trigger's kind or its name */
    /* Labels in the form that a record has: "key":"value", or only "key": to match any value. */
    char labels[RUN_FILTER_LABELS_MAX][RUN_LABELS_CAP];
    size_t labels_len;
    bool counts; /* also count all matching runs */
    /* The next two members select one page of a list. Counts ignore them. */
    struct ulid after; /* the last id of the previous page */
    size_t limit;
};

/* Does the job match `wanted`? An empty pattern matches all jobs, "PREFIX*" matches the names that
 * begin with PREFIX, and any other pattern matches one name. */
bool run_filter_has_job(struct str wanted, struct str job);
/* Returns a text that sorts just before the job names that match the pattern `wanted`, using dst
 * for it. A list of jobs by name that starts after this text has the matching jobs first. */
struct str run_filter_before_jobs(struct str wanted, char dst[RUN_JOB_CAP + 1]);

/* The parameter names that run_filter_set() accepts, for use in an array initialiser. */
#define RUN_FILTER_NAMES \
    "job", "state", "after", "batch", "node", "trigger", "reason", "label", "parent", "since", \
        "until", "id", "pipeline"

/* Narrows the filter by one query parameter. Only `label` is meant to be given more than once.
 * -EINVAL: e names the parameter and the values that it accepts. */
int run_filter_set(struct run_filter *f, const char *name, struct str value, int64_t now_us,
                   struct err *e);

#endif
