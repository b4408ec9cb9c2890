/*
 * cli - the client commands of `agent`, and the one table that help, completion and the manual
 * pages are made from.
 *
 * The commands speak HTTP to a node like any other client; only `doctor`, `config`, `completion`,
 * `version` and `help` do their work here. `agent serve` is described in the same table, but run by
 * main.c.
 *
 * Exit codes: 0 done, 1 the request failed, 2 wrong usage. `submit --wait` gives the run's own
 * code: 0-255 as the program ended, 124 timed out, 125 the agent's side failed, 126 not executable,
 * 127 not found, 128+n ended by signal n.
 */
#ifndef AGENT_CLI_CLI_H
#define AGENT_CLI_CLI_H

#include <stddef.h>

#include "common/err.h"

enum {
    CLI_EXIT_OK = 0,
    CLI_EXIT_FAILED = 1,
    CLI_EXIT_USAGE = 2,
    CLI_EXIT_TIMEOUT = 124,
    CLI_EXIT_AGENT = 125,
};

/* What `agent serve` was asked for. The pointers are argv's. */
struct cli_serve {
    const char *config;     /* path of agent.conf, or NULL */
    const char **overrides; /* "--section.key=value"; heap: free with mem_free() */
    size_t overrides_len;
};

/* Is this the command line of a daemon ("agent serve …" that is not a call for help)? */
int cli_is_serve(int argc, char **argv);
/* Reads it. 0, or the exit code to leave with after the trouble has been printed to stderr. */
int cli_serve_parse(int argc, char **argv, struct cli_serve *ret);

struct settings;
/* The settings that other parts have to understand, too: `agent serve` and `agent config check`
 * refuse the same. -EINVAL, -ENOMEM. */
int cli_config_words(const struct settings *s, struct err *e);

/* For `agent serve` on a managed node. If the node lacks the cluster's keys, gets them with the
 * join token ("": none), and waits for a member as long as that takes. -EINVAL: the token is
 * refused. */
int cli_enrol_if_needed(const struct settings *s, const char *token, struct err *e);

/* Would `agent serve` take the files that the settings name? The daemon's answer, for `agent config
 * check`. */
typedef int cli_files_fn(const struct settings *s, struct err *e);

/* What would `agent serve` find of disks and devices? The daemon's answer, for `agent doctor`: it
 * writes a node's members "devices" and "device_problems" into the object that is open, and
 * "exposed" for a volume that is not nosuid, "no_disks" with the reason when runs can have none,
 * "no_limits" when the node would not start for want of cgroups. dir is on the data directory's
 * file system. -Exxx: the devices could not be looked at. */
struct json_w;
typedef int cli_scan_fn(const struct settings *s, const char *dir, struct json_w *w, struct err *e);

/* Runs any other command; returns the exit code. Uses stdin, stdout, stderr and the environment
 * (AGENT_ADDR, AGENT_CA, AGENT_TOKEN, NO_COLOR, TERM, TMPDIR). */
int cli_main(int argc, char **argv, cli_files_fn *files, cli_scan_fn *scan);

#endif
