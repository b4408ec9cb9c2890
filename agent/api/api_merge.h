/*
 * api_merge - one answer out of many nodes' answers. Pure.
 *
 * Each part is what one node said of itself, parsed; a node that said nothing has root NULL and
 * is named in the answer's "partial" when it should have said something. Members that are not
 * understood are passed over.
 */
#ifndef AGENT_API_MERGE_H
#define AGENT_API_MERGE_H

#include <stddef.h>

#include "common/buf.h"
#include "common/json.h"
#include "common/str.h"

struct api_part {
    const char *node;
    const char *state;   /* of a node that said nothing: "unreachable", "dead", … */
    const char *address; /* of it, or "" */
    const struct json *root;
    bool whole;   /* all is there that it says of itself */
    bool missed;  /* it is not, though it should be: named in "partial" */
    bool older;   /* its release does not know the question: named in "left_out", too */
    bool missing; /* it is known to be down, and was not asked: named in "missing", too */
};

/* How the documents are merged. `key` names a member that each of them has. */
enum api_merge {
    API_MERGE_NONE,   /* one node answers */
    API_MERGE_ALL,    /* the arrays `key`, one after the other */
    API_MERGE_NODES,  /* the same; a node that did not answer gets an entry with its state */
    API_MERGE_NEWEST, /* the `limit` greatest ids of the arrays `key`, each sorted so; "more" */
    API_MERGE_RUNS, /* the same with a cursor, "next", in place of "more"; "counts" are added up */
    API_MERGE_SUMS, /* the numbers in the objects `key`, added up */
    /* Nodes, jobs with their counts added up, the last failures, warnings. The time grows with the
     * members and with the jobs that all of them name, not with the product. */
    API_MERGE_STATUS,
};

/* Appends the merged document. The first part is this node's. */
void api_merge(struct buf *out, enum api_merge how, const char *key, const struct api_part *parts,
               size_t n, size_t limit);

#endif
