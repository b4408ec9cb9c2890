/*
 * measure - what part of a machine a run takes. Pure.
 *
 * The part is the largest of the run's parts of the machine's slots, processors, memory, disk
 * space, disk time and devices of each kind. Scaling and advice count runs by this measure alone.
 * Whether a run may go to a machine at all is decided by the filters of routing.h.
 */
#ifndef AGENT_ROUTING_MEASURE_H
#define AGENT_ROUTING_MEASURE_H

#include "agent/routing/routing.h"

enum { ROUTE_DISK_TIME_MILLI = 1000 }; /* the disk time of each of a machine's ways (disk_time.h) */
/* As a run's count of devices: all that the machine has of the kind. */
#define ROUTE_DEVICES_ALL UINT64_MAX

/* What a machine offers, or what one or more runs hold. */
struct route_amount {
    uint64_t slots;
    uint64_t cpu_milli;
    uint64_t memory_bytes;
    uint64_t disk_bytes;
    uint64_t disk_time_milli; /* in thousandths of a pure reader */
    size_t kinds_len;
    struct route_devices {
        uint32_t kind; /* route_kind_hash() */
        uint64_t count;
    } devices[NEEDS_KINDS_MAX];
};

/* What one run holds. A run that names its devices counts as holding all of their kind, because no
 * second such run can start beside it. */
struct route_amount route_measure_run(const struct route_request *req);
/* Returns the run with ROUTE_DEVICES_ALL replaced by that machine's count, so that it can be added.
 */
struct route_amount route_measure_run_on(const struct route_amount *run,
                                         const struct route_amount *machine);
/* What a machine offers. Reads the candidate's slots, processors, memory, disk, ways and facts. */
struct route_amount route_measure_machine(const struct route_candidate *c);

/* Returns the part of `machine` that `run` takes, which may exceed 1. Resources that the machine
 * does not have at all are left out. */
double route_measure_part(const struct route_amount *run, const struct route_amount *machine);
/* Returns how many such runs fit into `room`. Processors and disk time are rounded to the nearest
 * run, since a measured 1.02 processors still fit twice into 2. */
uint64_t route_count_places(const struct route_amount *run, const struct route_amount *room);
/* Does `room` have as much of every resource as `load`? */
bool route_amount_fits(const struct route_amount *load, const struct route_amount *room);

/* These stop at UINT64_MAX and at 0. A sum leaves out the kinds beyond NEEDS_KINDS_MAX. */
void route_amount_add(struct route_amount *sum, const struct route_amount *more);
void route_amount_subtract(struct route_amount *rest, const struct route_amount *less);
/* Multiplies each resource by `factor`, rounding down. */
void route_amount_scale(struct route_amount *a, double factor);

#endif
