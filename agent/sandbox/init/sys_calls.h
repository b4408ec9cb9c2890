/*
 * sys_calls - looks up system call numbers by name, including calls newer than libseccomp.
 */
#ifndef AGENT_SANDBOX_INIT_SYS_CALLS_H
#define AGENT_SANDBOX_INIT_SYS_CALLS_H

/* Returns the call's number on the build architecture. The result is negative if the architecture
 * lacks the call, or the name is unknown. */
int sandbox_call_number(const char *name);

#endif
