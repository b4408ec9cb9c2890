/*
 * sys_calls - numbers of system calls by name, also of those that are newer than libseccomp.
 */
#ifndef AGENT_SANDBOX_INIT_SYS_CALLS_H
#define AGENT_SANDBOX_INIT_SYS_CALLS_H

/* Of the architecture that this is built for. Negative: it has none of that name, or nobody here
 * knows it. */
int sandbox_call_number(const char *name);

#endif
