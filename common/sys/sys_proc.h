/*
 * sys_proc - processes by pidfd, and by (pid, start time) across restarts.
 */
#ifndef COMMON_SYS_PROC_H
#define COMMON_SYS_PROC_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

/* The descriptor (close-on-exec) or -Exxx (-ESRCH). */
int sys_pidfd_open(pid_t pid);
/* 0 or -Exxx (-ESRCH: it ended). */
int sys_pidfd_signal(int pidfd, int sig);

/* What every user may know of a process or a thread. */
struct sys_proc_stat {
    char name[64];
    char state; /* as ps shows it */
    pid_t parent;
    uint64_t start_ticks;
};
/* 0, -ESRCH or another -Exxx. */
int sys_proc_read_stat(pid_t pid, struct sys_proc_stat *ret);
/* Field 22 of /proc/PID/stat: clock ticks after boot; tells a recycled pid from the one that was
 * meant. 0 or -Exxx (-ESRCH). */
int sys_proc_start_time(pid_t pid, uint64_t *ret_ticks);
/* Opens the process that has this pid and this start time. The pidfd, or -ESRCH when it ended or
 * the number belongs to another one. */
int sys_pidfd_open_started(pid_t pid, uint64_t start_ticks);
/* Is it over? (A pidfd polls readable then.) */
bool sys_pidfd_ended(int pidfd);
/* Lets go of the program's own code, most of which only the start needed: it stays in the page
 * cache, and what is used again is there again. For a process that will sleep. */
void sys_proc_rest(void);
/* For a process that lives long, before its first thread: large blocks are pages of their own,
 * which are there when they are written to, and what a burst took goes back to the machine. */
void sys_proc_give_back(void);
/* Unsets the variable, and overwrites its value, which /proc/PID/environ would go on showing. */
void sys_env_forget(const char *name);
/* This machine's boot, as the kernel names it: 36 characters. 0 or -Exxx. */
int sys_boot_id(char dst[37]);

#endif
