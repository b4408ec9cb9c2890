/*
 * Makes build/san/bin/agent and build/tsan/bin/agent: the ordinary static program, except that its
 * launcher starts AGENT_PROCESS, a sanitized build, as the agent process. The launcher, the
 * sandboxes and the client are not sanitized: a sanitizer needs a dynamically linked program.
 *
 * The linker's --wrap puts this in place, so the released binary has no trace of it.
 */
#include <errno.h>
#include <fcntl.h>

#include "agent/sandbox/launcher/sys_launcher.h"

int __real_sandbox_agent_fork(struct launcher *l, struct err *e);
int __wrap_sandbox_agent_fork(struct launcher *l, struct err *e);

/* The launcher keeps l->exe, so an agent process that it starts again is sanitized too. */
int __wrap_sandbox_agent_fork(struct launcher *l, struct err *e)
{
    fd_close(l->exe);
    l->exe = open(AGENT_PROCESS, O_PATH | O_CLOEXEC);
    if (l->exe < 0) {
        return err_set(e, -errno, "open %s", AGENT_PROCESS);
    }
    return __real_sandbox_agent_fork(l, e);
}
