/*
 * disk_time - how runs that wait for a disk share a node: they take turns, as busy runs do on the
 * processors (sharing.h). Pure.
 *
 * A run holds the part of its time in which it would wait for a disk if it were alone, so a pure
 * reader holds 1000. A node measures two figures of each disk (agent/executor/disk_gauge.h): its
 * *ways*, the readers that it serves without slowing each other, and its *width* W, the readers
 * that it lets a job have.
 *
 *   share   one job's runs hold at most W.
 *   room    all runs together hold at most 2 W + 2, or less for a run whose timeout is near. A
 *           short run passes, as does a run with a
 *           priority, and a run that has waited long: other jobs may read for days.
 */
#ifndef AGENT_ROUTING_DISK_TIME_H
#define AGENT_ROUTING_DISK_TIME_H

#include "agent/routing/routing.h"

/* A run that waits for a disk for less of its time holds nothing. */
enum { ROUTE_DISK_MILLI_MIN = 150 };

/* Returns what a run holds that waits for this part of its time. */
uint32_t route_round_disk_milli(double part);
/* Returns what a run holds until it is measured. It may do all its reading first. */
uint32_t route_get_first_disk_hold(const struct route_turn *turn);
/* Might the run time out if it shared its disk with a few others? */
bool route_is_timeout_near(const struct route_turn *turn);
/* Does the run have to wait for its turn on the candidate's disks? */
bool route_is_disk_busy(const struct route_request *req, const struct route_candidate *c);

struct route_disk_crowding {
    double slowdown; /* how many times as long the run takes as it would alone; at least 1 */
    double harm;     /* the delay to the other runs, for each second that it would take alone */
};
struct route_disk_crowding route_estimate_disk_crowding(const struct route_request *req,
                                                        const struct route_candidate *c);

#endif
