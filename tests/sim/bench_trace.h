/* bench_trace - public traces of real jobs' memory and arrivals. */
#ifndef TESTS_SIM_BENCH_TRACE_H
#define TESTS_SIM_BENCH_TRACE_H

#include "tests/sim/route_sim_memory.h"
#include "tests/sim/route_sim_scalers.h"

/* All return false when the file is not in `dir`. */

/* wfinstances/runs.csv: job, input_bytes, seconds, cpu_percent and memory_bytes of each run. */
bool bench_trace_workflows(const char *dir, struct rsim_memory *m);
/* azure2019/100/memory.csv has percentiles of 100 functions' memory: `each` runs are drawn for each
 * function. */
bool bench_trace_azure(const char *dir, unsigned each, struct rsim_memory *m);
/* azure2019/100/invocations.csv has the calls of 100 functions in each of 480 minutes. */
bool bench_trace_read_calls(const char *dir, struct rsim_calls *ret);

#endif
