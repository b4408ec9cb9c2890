/*
 * cli_doctor - the rows of `agent doctor`. A row says what was checked, what was found, what is
 * lost without the feature, and how to get it. Pure.
 */
#ifndef AGENT_CLI_CLI_DOCTOR_H
#define AGENT_CLI_CLI_DOCTOR_H

#include "agent/cli/cli_internal.h"

enum cli_check {
    CLI_CHECK_ROOT,
    CLI_CHECK_SETTINGS,
    CLI_CHECK_KERNEL,
    CLI_CHECK_USERNS,
    CLI_CHECK_NAMESPACES,
    CLI_CHECK_IDMAP,
    CLI_CHECK_OVERLAY,
    CLI_CHECK_TMPFS,
    CLI_CHECK_SECCOMP,
    CLI_CHECK_PIDFD,
    CLI_CHECK_OPENAT2,
    CLI_CHECK_VETH,
    CLI_CHECK_NFT,
    CLI_CHECK_FORWARD,
    CLI_CHECK_FIREWALL,
    CLI_CHECK_CGROUP,
    CLI_CHECK_CGROUP_MEMORY,
    CLI_CHECK_CGROUP_CPU,
    CLI_CHECK_CGROUP_PIDS,
    CLI_CHECK_CGROUP_IO,
    CLI_CHECK_PRESSURE,
    CLI_CHECK_CPU,
    CLI_CHECK_RESCTRL,
    CLI_CHECK_CLOCK,
    CLI_CHECK_DISK,
    CLI_CHECK_SYNC,
    CLI_CHECK_RUN_DISKS,
    CLI_CHECK_VOLUMES,
    CLI_CHECK_DEVICES,
    CLI_CHECK_MEMORY,
    CLI_CHECK_FILES,
    CLI_CHECK_CORE,
    CLI_CHECK_USER,
    CLI_CHECK_IDS,
    CLI_CHECK_DATA_DIR,
    CLI_CHECK_PORT,
    CLI_CHECK_TLS,
    CLI_CHECK_PROXY,
    CLI_CHECK_AUTHORITIES,
    CLI_CHECK_SPLITS,
    CLI_CHECKS, /* the number of checks */
};

enum cli_verdict { CLI_SKIPPED, CLI_OK, CLI_WARN, CLI_BAD };

struct cli_finding {
    enum cli_verdict verdict;
    char found[256];
    const char *lost; /* what is lost on this machine; NULL: the check's general text */
    const char *fix;  /* how to mend it on this machine; NULL: the check's general advice */
};

struct cli_doctor {
    struct cli_finding rows[CLI_CHECKS];
    /* Why the checks that make parts of a sandbox are skipped; NULL: they are made. */
    const char *why_skipped;
    /* a line for each unusable device or device description (CDI) file */
    char devices_out[32 * 1024];
};

/* The name of the internal command `agent try-network POOL`, where POOL is the address range
 * sandbox.nat_pool4. `agent doctor` runs it to test a job's NAT network
 * (agent/sandbox/sys_nat_try.h); its exit code is an errno value. */
#define CLI_DOCTOR_NAT_WORD "try-network"

/* Records the result of a check. A text that is too long is truncated. */
void cli_doctor_note(struct cli_doctor *d, enum cli_check check, enum cli_verdict verdict,
                     const char *fmt, ...) __attribute__((format(printf, 4, 5)));
/* Replaces the general advice on how to make a check pass by advice for this machine. The text must
 * outlive d. */
void cli_doctor_fix(struct cli_doctor *d, enum cli_check check, const char *fix);
/* Records the result of CLI_CHECK_DEVICES from the JSON members "devices" and "device_problems" of
 * `node`. */
void cli_doctor_devices(struct cli_doctor *d, const struct json *node);
/* Prints the rows as JSON or as a table. The table shows, under each row that is not ok, what is
 * lost and how to get it. */
void cli_doctor_view(const struct cli_doctor *d, struct cli_view *v);
/* Returns the exit code of `agent doctor`: CLI_EXIT_FAILED if a check is CLI_BAD, else CLI_EXIT_OK.
 */
int cli_doctor_exit(const struct cli_doctor *d);

/* ---- interpreting what the system reports ---- */

/* Rates a kernel release such as "6.1.0-25-amd64". 6.1 and newer are ok; jobs also run on 5.10 and
 * newer. An older or unparsable release is bad. */
enum cli_verdict cli_doctor_release(struct str release);
/* Returns the name of a file system for its statfs() magic number, or NULL if it is unknown. */
const char *cli_doctor_fs_name(unsigned long magic);
/* Returns true if a range in the text of /etc/subuid overlaps [base, base + len). ret_owner (64
 * bytes) receives the range's owner. */
bool cli_doctor_subid_meets(struct str text, uint64_t base, uint64_t len, char *ret_owner);

#endif
