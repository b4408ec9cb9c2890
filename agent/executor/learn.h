/*
 * learn - converts the records and results of runs into observations for routing's model. Pure.
 */
#ifndef AGENT_EXECUTOR_LEARN_H
#define AGENT_EXECUTOR_LEARN_H

#include "agent/jobs/jobs_core.h"
#include "agent/routing/learn.h"
#include "agent/telemetry/telemetry.h"

/* Does the run belong to a job or a workflow step? Then the earlier runs in its profile did the
 * same work. The other one-offs of an image share a profile, whatever their commands. */
bool learn_is_named(const struct run *run);
/* Returns the name of the profile that a run's measurements go to: the job's name, "@STEP@IMAGE"
 * for a workflow step, or the image of any other one-off. With `part`, a run that has a value for
 * its job's profile_key gets "JOB#VALUE". The text is stored in dst. */
struct str learn_name(const struct run *run, bool part, char dst[ROUTE_JOB_CAP]);
/* Returns a hash of the program that a one-off runs: the command's first word, and for a shell the
 * first word of its script. Returns 0 if learn_is_named(), and for the image's own command. */
uint32_t learn_hash_program(const struct run *run);
/* Returns a hash that identifies the run's program: its image, command and environment, or a
 * one-off's image and program. Profiles are learned separately for each such variant of a job
 * (routing/profile.h). */
uint32_t learn_variant(const struct run *run);
/* Returns the run's input size: the size that the caller stated, or else that of the payload. */
uint64_t learn_size_bytes(const struct run *run);
/* Builds routing's observation from an attempt's result. t is the executor's measurements, or NULL
 * on the owner node, which has only the result. */
void learn_observation_of(const struct run *run, const struct job_result *r,
                          const struct telemetry_totals *t, struct route_observation *ret);
/* Returns true if the run is also learned in a separate profile "JOB#VALUE", for its value of the
 * job's profile_key. */
bool learn_has_part(const struct route_learn *l, const struct run *run);
/* Is the run's learned disk reserved, or does the run take what is free? A first attempt may need
 * far less than the job's largest run. So it waits only if the latest run was large too, or if it
 * cannot be repeated, and only for a while. `l` may be NULL. */
bool learn_should_wait_for_disk(const struct route_learn *l, const struct run *run,
                                const struct route_request *req);

#endif
