/*
 * api_merge - merges the responses of many nodes into one. Pure.
 *
 * Each part is one node's parsed response. A node that did not respond has a NULL root, and is
 * listed in the result's "partial" if a response was expected. Unknown JSON members are ignored.
 */
#ifndef AGENT_API_MERGE_H
#define AGENT_API_MERGE_H

#include <stddef.h>

#include "agent/cluster/fitness.h"
#include "common/buf.h"
#include "common/json.h"
#include "common/str.h"

struct api_part {
    const char *node;
    const char *state;    /* of a node without a response: "unreachable", "dead", … */
    const char *address;  /* of such a node, or "" */
    enum fitness fitness; /* of such a node, as gossip has it */
    const struct json *root;
    bool whole; /* `root` has all of this node's data for the request */
    /* This node was expected to respond, but its data is incomplete. The merged document names the
     * node in "partial". */
    bool missed;
    /* This node is known to be down and was not asked. The merged document names the node in
     * "missing", unless a responding node took it for alive: see "absent" in runs_cancel_job(). */
    bool missing;
    bool is_runner;
};

/* How the documents are merged. `key` names a member that each of them has. */
enum api_merge {
    API_MERGE_NONE, /* no merge: one node responds */
    API_MERGE_ALL,  /* concatenate the arrays `key` */
    /* like API_MERGE_ALL, plus an entry with the state of each node that did not respond */
    API_MERGE_NODES,
    /* Of the arrays `key`, which are sorted by descending id, take the `limit` greatest ids; sets
     * "more". */
    API_MERGE_NEWEST,
    /* like API_MERGE_NEWEST, with a "next" cursor instead of "more"; adds up "counts" and
       "failed_jobs" */
    API_MERGE_RUNS,
    /* The object `key` has pages of "runs" by name. Each is merged as by API_MERGE_NEWEST, and
     * gets "usual_seconds". */
    API_MERGE_LISTS,
    API_MERGE_SUMS, /* add up the numbers in the objects `key` */
    /* The cluster status: nodes, jobs with their counts added up, the last failures, warnings. The
     * time is linear in the members and in their job entries. */
    API_MERGE_STATUS,
    /* each problem once, the most severe first, with one for each member that did not respond */
    API_MERGE_PROBLEMS,
    /* each revision of a job once, newest first, API_REVISIONS_PAGE at most; sets "next" */
    API_MERGE_REVISIONS,
};

enum { API_REVISIONS_PAGE = 10 };

/* For parsing a node's response, so that a job document in it can be written again unchanged. */
extern const struct json_limits api_merge_limits;

/* Appends the merged document. The first part is this node's. */
void api_merge(struct buf *out, enum api_merge how, const char *key, const struct api_part *parts,
               size_t n, size_t limit);
/* Sets ranks[i] to the position, from 1, of part i's last element in the merged list of the newest.
 * It is 0 if the part has no element, or one beyond `limit`. */
void api_merge_rank_ends(const char *key, const struct api_part *parts, size_t n, size_t limit,
                         size_t *ranks);
/* For API_MERGE_LISTS: copies the parts to `pages`, each with its page `name` as the root. */
void api_merge_select_list(const char *key, const char *name, const struct api_part *parts,
                           size_t n, struct api_part *pages);
/* Writes the members for API_MERGE_PROBLEMS into an open JSON object. */
void api_merge_problems(struct json_w *w, const struct api_part *parts, size_t n);

#endif
