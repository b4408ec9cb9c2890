/* The variables that tell a run how many threads to use. OpenMP, OpenBLAS, Python and R count the
 * machine's processors and not the run's share of them, and more threads than that share spend it
 * on waiting for each other. */
#include <inttypes.h>

#include "agent/executor/spec.h"

static bool has_variable(char *const *env, size_t n, const char *prefix)
{
    for (size_t i = 0; i < n; i++) {
        if (str_starts(str_of(env[i]), prefix)) {
            return true;
        }
    }
    return false;
}

/* Does the image or the job set a variable that begins so? */
static bool is_set_by_user(const struct spec_input *in, const char *prefix)
{
    return has_variable(in->config->env.v, in->config->env.n, prefix) ||
           has_variable(in->job->env.v, in->job->env.n, prefix);
}

void spec_add_thread_variables(const struct spec_input *in, struct buf *out)
{
    const uint64_t limit = (in->run->limits.cpus_milli + 999) / 1000;
    const uint64_t threads = limit != 0 ? limit : in->threads;

    if (threads == 0) {
        return;
    }
    if (!is_set_by_user(in, "PYTHON_CPU_COUNT=")) {
        (void)buf_addf(out, "PYTHON_CPU_COUNT=%" PRIu64 "%c", threads, '\0');
    }
    if (!is_set_by_user(in, "MC_CORES=")) {
        (void)buf_addf(out, "MC_CORES=%" PRIu64 "%c", threads, '\0');
    }
    if (is_set_by_user(in, "OMP_")) {
        return;
    }
    (void)buf_addf(out, "OMP_NUM_THREADS=%" PRIu64 "%c", threads, '\0');
    if (limit != 0) {
        (void)buf_addf(out, "OMP_THREAD_LIMIT=%" PRIu64 "%c", limit, '\0');
    }
    if (in->threads != 0) {
        (void)buf_addf(out, "OMP_WAIT_POLICY=passive%c", '\0');
    }
}
