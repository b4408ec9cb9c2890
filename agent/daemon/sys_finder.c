/*
 * Member discovery by `join = exec:PROGRAM`. Neither the launcher nor the agent process may start a
 * program, so a child of `agent serve` runs it periodically, as node.user. The child saves the
 * addresses that the program prints in a file that gossip reads.
 */
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/daemon/daemon.h"
#include "agent/gossip/gossip.h"
#include "common/backoff.h"
#include "common/log.h"
#include "common/settings.h"
#include "common/sys/sys.h"
#include "common/sys/sys_child.h"
#include "common/sys/sys_settings.h"

enum { PAUSE_FIRST_MS = 1000, PAUSE_MAX_MS = 30 * 1000 };

/* Runs the program once and appends the addresses that it prints to out, one per line. hosts_only
 * drops their ports. That is for a program that the setting cluster.join names too: it prints API
 * ports, not gossip ports. */
static int find_once(const char *program, bool hosts_only, struct buf *out, struct err *e)
{
    AUTO_BUF struct buf printed = BUF_INIT(SETTINGS_FOUND_MAX);
    const int rc = sys_child_output(program, SETTINGS_FIND_S, &printed, e);
    char host[SETTINGS_TEXT_MAX];
    uint16_t port = 0;

    for (struct str rest = buf_str(&printed), place;
         rc == 0 && settings_place_next(&rest, &place);) {
        if (outbound_host_parse(place, 0, host, sizeof host, &port) != 0) {
            return err_say(e, -EINVAL, "'%s' prints '%.*s', which is not HOST or HOST:PORT",
                           program, STR_ARG(str_slice(place, 0, 80)));
        }
        const bool is_ip6 = strchr(host, ':') != NULL;
        (void)buf_addf(out, "%s%s%s", is_ip6 ? "[" : "", host, is_ip6 ? "]" : "");
        (void)(port != 0 && !hosts_only ? buf_addf(out, ":%u\n", port) : buf_addc(out, '\n'));
    }
    return rc;
}

static _Noreturn void find_for_ever(const struct settings *s, const char *program)
{
    char path[SETTINGS_PATH_MAX + 32];
    const bool hosts_only = strstr(s->cluster.join, program) != NULL;
    bool has_failed = false;

    (void)signal(SIGHUP, SIG_IGN);
    (void)snprintf(path, sizeof path, "%s/db/" GOSSIP_FOUND_FILE, s->node.data_dir);
    for (uint64_t round = 1;; round++) {
        AUTO_BUF struct buf found = BUF_INIT(2 * (size_t)SETTINGS_FOUND_MAX);
        AUTO_BUF struct buf before = BUF_INIT(2 * (size_t)SETTINGS_FOUND_MAX);
        struct err e = { .code = 0 };
        int rc = find_once(program, hosts_only, &found, &e);
        (void)sys_read_file(AT_FDCWD, path, before.max, &before, NULL);
        if (rc == 0 && !str_eq(buf_str(&found), buf_str(&before))) {
            rc = sys_write_file_atomic(AT_FDCWD, path, buf_cstr(&found), found.len, 0600, &e);
        }
        if (rc != 0 && !has_failed) {
            log_warn("gossip.join: %s; retrying", err_text(&e));
        }
        has_failed = rc != 0;
        sys_sleep_ms(backoff_get_pause_ms(round, PAUSE_FIRST_MS, PAUSE_MAX_MS));
    }
}

int daemon_finder_start(const struct settings *s, struct err *e)
{
    char program[SETTINGS_PATH_MAX];

    for (struct str rest = str_of(s->gossip.join), place; str_split(&rest, ',', &place);) {
        if (settings_place_program(place, program)) {
            const int rc = sys_settings_db_dir(s, e);
            const pid_t pid = rc == 0 ? sys_child_fork(s->node.user, e) : rc;
            if (pid == 0) {
                find_for_ever(s, program);
            }
            return pid < 0 ? pid : 0;
        }
    }
    return 0;
}
