/*
 * inquiry - the question "which record and attempt of this run do you have?": what is sent, how a
 * node answers, and how the answers add up. Pure; uv_inquiry.c carries the messages.
 */
#ifndef AGENT_RUNS_REPLICAS_INQUIRY_H
#define AGENT_RUNS_REPLICAS_INQUIRY_H

#include "agent/cluster/peer_msg.h"
#include "agent/runs/replicas/ownership.h"

enum inquiry_part { INQUIRY_RECORD, INQUIRY_ATTEMPT, INQUIRY_PARTS };

/* The question about one run. */
struct inquiry {
    struct peer_about about;
    bool asks[INQUIRY_PARTS];
    bool takes_any_record; /* also a record that loses to the record here */
    /* The owner and one more node (or 0), whose record counts even if it is not later. */
    uint32_t owner, preferred;
    bool is_owner_replaced; /* it may answer, as when it is unfit, but counts like other members */
    /* The remaining members are results. */
    struct ownership_answers answers;
    uint32_t found_at[INQUIRY_PARTS]; /* a node that has such a record, and the executor; or 0 */
};

/* Returns the question whether a node has a later record than `run`. */
struct inquiry inquiry_make_question(const struct run *run);
/* Returns the entry for the request to the node `to`. */
struct peer_about inquiry_write_request(const struct inquiry *q, enum inquiry_part part,
                                        uint32_t to);
void inquiry_add_answer(struct inquiry *q, enum inquiry_part part, uint32_t from, bool is_known);
/* Could the owner have refused the run of this replica? Not once the run has had another owner. */
bool inquiry_may_be_refused(const struct inquiry *q);
void inquiry_add_silence(struct inquiry *q, enum ownership_silence silence);

/* Does `have`, the record at the node `self`, count for a request from the node `asker`? is_own:
 * the store has the record as a run of this node, and not as a replica. */
bool inquiry_does_record_count(const struct peer_about *asked, const struct run *have, bool is_own,
                               uint32_t self, uint32_t asker);
/* Does the request mean that `asker` is about to take over the run of the replica `have`? */
bool inquiry_is_from_successor(const struct peer_about *asked, const struct run *have,
                               uint32_t asker);
/* Replicas with different replica nodes can make two nodes successors at once. The lower id wins,
 * but not over its preferred node.
 * For such a request about the run of q: returns true if `self` wins, or else makes q yield. */
bool inquiry_settle_rivalry(struct inquiry *q, uint32_t self, uint32_t asker);

#endif
