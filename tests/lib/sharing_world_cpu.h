/* sharing_world_cpu - what programs really do on one machine, whose processors they share as
 * cgroups of equal weight do. The programs' counters are exact. */
#ifndef TESTS_LIB_SHARING_WORLD_CPU_H
#define TESTS_LIB_SHARING_WORLD_CPU_H

#include "agent/jobs/jobs_core.h"
#include "common/list.h"
#include "tests/lib/sharing_world.h"

struct sharing_process {
    struct list link; /* in sharing_cpu.processes */
    const struct sharing_job *job;
    unsigned threads;                 /* that it was told; 0: none */
    bool spins;                       /* an OpenMP program was not told to wait passively */
    double wait_s, work_s, timeout_s; /* what is left of each */
    double wanted, used;              /* processors, now */
    double speed;                     /* of the work, now */
    double age_s, cpu_s, wanted_s, delayed_s;
};

struct sharing_cpu {
    unsigned processors;
    uint64_t at_us;
    struct list processes;
};

/* Lets the processes run until now. Call it before any change to them. */
void sharing_cpu_advance_time(struct sharing_cpu *cpu, uint64_t now_us);
/* Divides the processors. Returns the microseconds until a process changes its demand or ends. */
uint64_t sharing_cpu_divide_processors(struct sharing_cpu *cpu);
bool sharing_is_process_done(const struct sharing_process *p);
/* Returns what the executor reports of a process that has ended, or has timed out. */
struct job_result sharing_describe_result(const struct sharing_process *p, int64_t ended_us);

#endif
