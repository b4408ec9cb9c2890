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

#include <stdbool.h>
#include <stddef.h>

#include "common/err.h"

enum {
    CLI_EXIT_OK = 0,
    CLI_EXIT_FAILED = 1,
    CLI_EXIT_USAGE = 2,
    CLI_EXIT_TIMEOUT = 124,
    CLI_EXIT_AGENT = 125,
};

/* The options of `agent serve` or `agent dev`. The strings stay valid. */
struct cli_serve {
    bool is_dev;
    const char *config;     /* path of agent.conf, or NULL */
    const char **overrides; /* "--section.key=value"; heap: free with mem_free() */
    size_t overrides_len;
};

/* Is this the command line of a daemon ("agent serve …" or "agent dev …", but no call for help)? */
int cli_is_serve(int argc, char **argv);
/* Parses such a command line. Returns 0, or an exit code after it has printed the
 * error to stderr. */
int cli_serve_parse(int argc, char **argv, struct cli_serve *ret);

/* Creates the file by which the user's commands find the node of `agent dev`, locks it, and appends
 * its path to ret_path. The caller keeps listening at addr until it has closed *ret_fd. Returns
 * -EBUSY if the user has such a node already. */
struct buf;
int cli_dev_publish(const char *addr, const char *token, struct buf *ret_path, int *ret_fd,
                    struct err *e);

struct settings;
/* Validates the settings whose values other modules parse (registry.upstreams,
 * node.capabilities_mask), so that `agent serve` and `agent config check` reject the same values.
 * Returns 0 or -EINVAL. */
int cli_config_words(const struct settings *s, struct err *e);

/* If the node lacks its cluster's keys, fetches them from a member with the join token ("": none),
 * and waits for one to respond. `agent serve` calls this if cluster.managed is set. Returns -EINVAL
 * if the token is refused, and -ETIME if no member responds within cluster.leave_when_idle. */
int cli_enrol_if_needed(const struct settings *s, const char *token, struct err *e);

/* Checks the files that the settings name, as `agent serve` would. main.c supplies this function
 * for `agent config check`. */
typedef int cli_files_fn(const struct settings *s, struct err *e);

/* Probes disks and devices as `agent serve` would; main.c supplies this function for `agent
 * doctor`. It writes these members into the open JSON object: "devices" and "device_problems";
 * "exposed" if a volume is not nosuid; "no_disks" with the reason if runs cannot have disks;
 * "no_limits" if missing cgroups would keep the node from starting. dir is on the data directory's
 * file system. Returns -Exxx if the devices could not be read. */
struct json_w;
typedef int cli_scan_fn(const struct settings *s, const char *dir, struct json_w *w, struct err *e);

/* Runs any command but `agent serve`; returns the exit code. Uses stdin, stdout, stderr and the
 * environment (AGENT_ADDR, AGENT_CA, AGENT_TOKEN, NO_COLOR, TERM, TMPDIR). */
int cli_main(int argc, char **argv, cli_files_fn *files, cli_scan_fn *scan);

#endif
