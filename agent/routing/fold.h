/*
 * fold - the rows of departed nodes, summed into one row for each job, variant and class.
 *
 * Pure. A fold has the sum, and a list that says which attempts are in the sum: for each node, its
 * first `runs` attempts of the variant. A row holds the attempts from `skipped` + 1 to `skipped` +
 * `runs`. So any node can tell what is left of any row beside a fold, and what one fold lacks of
 * another. Nothing depends on who folds, or on whether a node has really departed.
 *
 * Counts of attempts stay exact. Where only a part of a row or of a fold is new, its other sums are
 * taken in proportion.
 *
 * A full list drops its older half, and raises `floor_us`: every row whose last attempt ended by
 * then counts as folded. The rows of live nodes that are so old are therefore folded too.
 */
#ifndef AGENT_ROUTING_FOLD_H
#define AGENT_ROUTING_FOLD_H

#include "agent/routing/learn.h"

/* The origin in a fold's key and sum. No node can have this name. */
#define ROUTE_FOLD_ORIGIN "(departed)"

enum {
    ROUTE_FOLD_NODES = 128,     /* the list is full */
    ROUTE_FOLD_NODES_MAX = 256, /* a merge of two lists may be this long */
    ROUTE_FOLD_VALUE_MAX = 8192,
};

struct route_fold_node {
    uint32_t id; /* route_fold_hash_node() */
    uint64_t runs;
    int64_t ended_us; /* of the node's last attempt */
};

struct route_fold {
    struct route_row sum;
    int64_t floor_us; /* 0: the list is complete */
    size_t len;
    struct route_fold_node nodes[ROUTE_FOLD_NODES_MAX]; /* ascending by ended_us */
};

uint32_t route_fold_hash_node(struct str name);
/* Returns the list's entry for a node, or NULL. */
const struct route_fold_node *route_fold_find_node(const struct route_fold *f, const char *name);
/* Removes from *r the attempts that the fold has. Returns false, with *r unchanged, if the fold
 * has them all. */
bool route_fold_trim_row(const struct route_fold *f, struct route_row *r);
/* Adds a trimmed row to the sum and to the list. tick: the variant's logical clock. */
void route_fold_add_row(struct route_fold *f, const struct route_row *r, uint64_t tick);
/* Lists a node, or raises the numbers of its entry. */
void route_fold_list_node(struct route_fold *f, struct route_fold_node node);
/* Raises floor_us, and drops the entries up to it. */
void route_fold_raise_floor(struct route_fold *f, int64_t floor_us);
/* Adds to *f what only `other` has. Returns false if that is nothing. */
bool route_fold_merge(struct route_fold *f, const struct route_fold *other);

void route_fold_encode(const struct route_fold *f, struct buf *out);
/* The key is route_row_key() of the sum. -EINVAL. */
int route_fold_decode(struct str key, struct str value, struct route_fold *ret, struct err *e);

/* ---- in a learner (learn_fold.c) ---- */

/* Stores a fold from the shared table, and trims the rows of its class. route_learn_remove()
 * removes it. Errors are those of route_learn_put(). */
int route_learn_put_fold(struct route_learn *l, struct str key, struct str value, struct err *e);
/* Does a fold have all attempts of this row of the shared table? */
bool route_learn_is_row_folded(const struct route_learn *l, struct str key, struct str value);

struct route_fold_args {
    const uint32_t *present; /* route_fold_hash_node() of the cluster's nodes, ascending */
    size_t present_len;
    /* The learner has all rows up to this Unix time, so a floor may rise to it. While a full list
     * has no older entries, further rows wait. */
    int64_t complete_us;
};
/* Appends the folds that gain rows of departed nodes, each as a u8 length and the key, then a le16
 * length and the value. Stops when `out` has no room for another fold. Changes nothing in l: the
 * caller writes the folds to the shared table. */
void route_learn_make_folds(const struct route_learn *l, const struct route_fold_args *args,
                            struct buf *out);

#endif
