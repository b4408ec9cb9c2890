/*
 * share - a job's `concurrency` is for the whole cluster: how many of its places are this
 * node's for now.
 *
 * Each node tells the others, in a row of the shared table, how many runs of such jobs it has
 * started and whether more of them wait. The places that are not taken are dealt out evenly among
 * those who want them; what is left over goes round by time. A node fills the places that it holds
 * without asking anybody; uv_share.c has how it comes to hold them.
 *
 * Pure.
 */
#ifndef AGENT_RUNS_SHARE_H
#define AGENT_RUNS_SHARE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/str.h"

#define ROW_SHARES "places"

enum {
    SHARE_JOBS_MAX = 32, /* jobs in one row; a row with more says that it is truncated */
    SHARE_BYTES = 800,   /* of one row */
    SHARE_RIVALS_MAX = 64,
};

struct share_use {
    uint32_t job; /* cluster_id_of(its name) */
    uint32_t active;
    bool wants; /* more would start if they had a place */
};

/* Writes the first SHARE_JOBS_MAX, and a mark when there are more. */
void share_uses_write(struct buf *out, const struct share_use *v, size_t n);
/* At most SHARE_JOBS_MAX into v; what makes no sense is passed over. The number. */
size_t share_uses_parse(struct str text, struct share_use *v);
/* Has the row that mark? Then its node may hold places of any job, and has to be asked. */
bool share_uses_truncated(struct str text);

/* Of one job. */
struct share {
    uint64_t idle; /* runs of it on live nodes that want no more */
    size_t len;
    struct share_rival {
        uint32_t id;
        uint32_t active;
    } v[SHARE_RIVALS_MAX]; /* who wants more; of more than these nothing is known */
};
/* Places of the node `id`, as it tells them; told twice, the greater number counts. */
void share_add(struct share *s, const struct share_use *p, uint32_t id);
/* How many of `limit` places the node `self` may have, which is among s->v. Nodes that know the
 * same give out no place twice. turn: a number that all nodes have alike, and that grows. Sorts
 * s->v. */
uint32_t share_of(struct share *s, uint32_t limit, uint32_t self, uint64_t turn);

#endif
