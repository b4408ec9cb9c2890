/* No job of a simulated cluster has a worker. These stand where the sockets of workers would, which
 * need a real loop. */
#include <stdlib.h>

#include "agent/executor/workers/uv_workers_internal.h"

int lambda_start(struct executor_worker *w, int door)
{
    abort();
}

void lambda_close(struct executor_worker *w)
{
    abort();
}

void lambda_hand(struct invocation *v)
{
    abort();
}

void lambda_resume(struct invocation *v)
{
    abort();
}

void lambda_let_go(struct invocation *v)
{
    abort();
}

void lambda_tick(struct executor_worker *w)
{
    abort();
}

void lambda_extensions_stop(struct executor_worker *w)
{
    abort();
}

bool lambda_extensions_stopping(const struct executor_worker *w)
{
    abort();
}

void lambda_extensions_save(const struct executor_worker *w, uint8_t ret[SANDBOX_EXTENSIONS_MAX])
{
    abort();
}

void lambda_extensions_load(struct executor_worker *w, const uint8_t saved[SANDBOX_EXTENSIONS_MAX])
{
    abort();
}

void lambda_extensions_free(struct executor_worker *w)
{
    abort();
}
