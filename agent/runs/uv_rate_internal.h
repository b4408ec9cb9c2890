/*
 * uv_rate_internal - what the files of rates share.
 *
 *   uv_rate.c       documents and their starts so far; what the queue wants and gets
 *   uv_rate_keep.c  who grants: this node for others, others for this one
 */
#ifndef AGENT_RUNS_UV_RATE_INTERNAL_H
#define AGENT_RUNS_UV_RATE_INTERNAL_H

#include "agent/runs/rate.h"
#include "agent/runs/uv_runs_internal.h"

enum {
    RATES_ANSWER_MS = 1000,
    RATES_AGAIN_MS = 200,   /* who did not answer is asked again */
    RATES_SETTLE_MS = 2000, /* a new keeper grants nothing until the others have told it theirs */
};

/* A job, as its document says; most have no rate. */
struct rated {
    struct node *node;
    char name[RUN_JOB_CAP];
    struct job_rate rate[2];                                 /* of all its runs, of each key */
    enum { RATED_UNREAD, RATED_READING, RATED_READ } starts; /* of the store */
    uint64_t read_ms;                                        /* UNREAD: not before this */
    uint64_t since_ms; /* it has these rates; 0: as long as its starts are known */
    size_t taps;
    bool gone; /* there is no such job any more: forgotten with its last run */
};

struct rate_tap;
/* What a keeper was told, and is being asked. */
struct rate_told {
    struct rate_tap *tap;
    uint32_t node;
    uint64_t version, sent; /* of the tap */
    uint64_t again_ms;
    uint32_t wanted;
    struct peer_call *call;
};

/* A rate: a job's, or one key's of it. */
struct rate_tap {
    struct list link; /* in now or later */
    struct rated *job;
    char name[RUN_JOB_CAP + RUN_PROFILE_CAP]; /* job#key */
    char key[RUN_PROFILE_CAP];
    /* As the queue said last. */
    uint32_t wants, may;
    uint64_t may_ms;       /* when those were granted */
    struct rate_book book; /* v[0] is this node's own part */
    uint64_t version;      /* of that part; 0: it has never had anything */
    uint64_t version_ms;
    uint64_t seq;
    struct rate_told keepers[RATE_KEEPERS];
    size_t keepers_len;
    uint64_t first_ms;  /* since when this node is the first of them */
    uint64_t ask_ms;    /* for a start, not before this */
    uint64_t next_ms;   /* when there is one, as the keeper said; may be over */
    uint64_t silent_ms; /* since when the keeper owes an answer; 0: it owes none */
    uint64_t due_ms;    /* in later */
};

struct runs_rates {
    struct node *node;
    struct map jobs; /* struct rated */
    size_t gone_len; /* how many of these are `gone` */
    struct map taps;
    struct list now, later;
    struct scope_defer soon;
    struct scope_timer timer;
    uint64_t timer_ms; /* when it fires; 0: it does not */
    uint64_t boot;
    uint64_t members; /* who could be a keeper, as one number */
    uint64_t members_ms;
    uint64_t start_ms;
    uint64_t awake_ms; /* this process ran */
    uint64_t new_ms;   /* since then it knows what it knows: it started, others came, or it hung */
    bool full;         /* a tap had no place */
    size_t sweep, sweep_jobs;
};

/* -- uv_rate.c -- */
uint64_t rates_now_ms(const struct node *n);
struct rated *rates_job(struct node *n, struct str name);
/* NULL: there are too many. */
struct rate_tap *rates_tap(struct node *n, struct rated *j, const char *key);
static inline const struct job_rate *rates_of(const struct rate_tap *t)
{
    return &t->job->rate[t->key[0] != '\0'];
}
/* Have its starts of an earlier time been read? Else they soon are. */
bool rates_know(struct rated *j);
void rates_soon(struct node *n, struct rate_tap *t);
/* The queue may start so many. */
void rates_give(struct node *n, struct rate_tap *t, uint32_t starts);

/* -- uv_rate_keep.c -- */
void rates_members(struct node *n); /* have they changed? */
void rates_awake(struct node *n);
void rates_ask(struct node *n, struct rate_tap *t);
/* Tells the keepers what is new. When to look again. */
uint64_t rates_tell(struct node *n, struct rate_tap *t);

#endif
