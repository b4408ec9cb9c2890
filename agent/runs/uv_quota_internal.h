/* uv_quota_internal - what uv_quota.c and uv_quota_keep.c share. */
#ifndef AGENT_RUNS_UV_QUOTA_INTERNAL_H
#define AGENT_RUNS_UV_QUOTA_INTERNAL_H

#include "agent/runs/quota.h"
#include "agent/runs/uv_runs_internal.h"

/* One quota, as this node knows it. */
struct runs_quota {
    struct list link; /* in the order of the prefixes */
    struct node *node;
    char prefix[RUN_JOB_CAP];
    struct quota most;
    struct quota elsewhere; /* what the rows of the other members say */
    struct quota row;       /* what this node's row says */
    struct {                /* what the queue says: quota_gather() */
        struct quota used;
        struct job_amount held;    /* with what is allowed and has not started */
        struct job_limited first;  /* who has wanted an allowance for the longest time */
        struct job_limited unused; /* who has the oldest allowance */
    } here;
    uint64_t over_ms; /* since then runs have used more memory than the quota has; 0: they do not */

    uint32_t keeper;
    struct quota_claim told; /* as the keeper has it */
    uint64_t told_ms;
    struct peer_call *call;
    char asked_for[RUN_JOB_CAP]; /* the job whose run `told` wants */

    struct quota_book book; /* while this node is the keeper */
    uint64_t calm_ms;       /* a new keeper allows nothing before this */
};

struct runs_quotas {
    struct node *node;
    struct list list;
    struct map by_prefix;
    struct scope_defer soon;
    void (*on_event)(struct node *n, struct job_event *ev); /* QUOTA, ALLOW: for the queue */
    uint64_t members; /* a sum over those that the keepers were chosen from; 0: choose again */
};

/* -- uv_quota.c -- */
struct runs_quota *quota_of(const struct node *n, const char *job); /* NULL: it is under none */
/* Fills in `here` of all quotas; the names in it are valid until the next step. */
void quota_gather(const struct node *n);

/* -- uv_quota_keep.c -- */
void quota_soon(void *arg);

#endif
