/*
 * learn - between what runs say of themselves and what routing learns from. Pure.
 */
#ifndef AGENT_EXECUTOR_LEARN_H
#define AGENT_EXECUTOR_LEARN_H

#include "agent/jobs/jobs_core.h"
#include "agent/routing/learn.h"
#include "agent/telemetry/telemetry.h"

/* What a run's measurements are kept under: its job ("JOB#VALUE": a part of its profile), or the
 * image of a one-off. part: false gives the whole job's. The text is in dst. */
struct str learn_name(const struct run *run, bool part, char dst[ROUTE_JOB_CAP]);
/* The variant of its job that a run belongs to (routing/profile.h). */
uint32_t learn_variant(const struct run *run);
/* The size that its call stated, else its payload's. */
uint64_t learn_size_bytes(const struct run *run);
/* An attempt's end as routing wants it. t: what the executor measured; NULL at the owner, which has
 * only the result. */
void learn_observation_of(const struct run *run, const struct job_result *r,
                          const struct telemetry_totals *t, struct route_observation *ret);
/* Does the run count in a part of its job's profile, too? */
bool learn_has_part(const struct route_learn *l, const struct run *run);

#endif
