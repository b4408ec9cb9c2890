/*
 * sys_doctor - the probes of `agent doctor`, which find out what this machine can and cannot do.
 * Each fills some rows; cli_doctor.c has the texts that explain the rows.
 */
#ifndef AGENT_CLI_DOCTOR_SYS_DOCTOR_H
#define AGENT_CLI_DOCTOR_SYS_DOCTOR_H

#include "agent/cli/cli_doctor.h"
#include "common/settings.h"

/* Probes kernel features in short-lived child processes (sys_doctor_kernel.c). path is on the data
 * directory's file system. */
void cli_doctor_kernel(struct cli_doctor *d, const char *path, uint64_t uid_base);
/* Probes what jobs with network "nat" need (sys_doctor_network.c). */
void cli_doctor_network(struct cli_doctor *d, const struct settings *s);
/* Checks the certificate, the trusted authorities and the proxies (sys_doctor_tls.c). */
void cli_doctor_tls(struct cli_doctor *d, const struct settings *s);
/* Checks clock, disk, memory, limits, user, port and data directory (sys_doctor_machine.c). */
void cli_doctor_machine(struct cli_doctor *d, const struct settings *s, const char *path);

#endif
