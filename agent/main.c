/*
 * agent - one binary: the daemon of a node (launcher, agent process, inits) and its client.
 */
#include <errno.h>
#include <fcntl.h>
#include <nss.h>
#include <openssl/crypto.h>
#include <string.h>

#include "agent/cli/cli.h"
#include "agent/cli/cli_doctor.h"
#include "agent/daemon/daemon.h"
#include "agent/daemon/secrets.h"
#include "agent/hardware/sys_cdi.h"
#include "agent/sandbox/sandbox.h"
#include "agent/sandbox/sys_data.h"
#include "agent/sandbox/sys_nat_try.h"
#include "common/mem.h"
#include "common/sys/sys_fd.h"

static int serve(int argc, char **argv)
{
    struct cli_serve asked;
    int code = cli_serve_parse(argc, argv, &asked);
    if (code != 0) {
        return code;
    }
    const struct daemon_options options = { .config = asked.config,
                                            .overrides = asked.overrides,
                                            .overrides_len = asked.overrides_len };
    code = asked.is_dev ? daemon_dev(&options) : daemon_serve(&options);
    mem_free(asked.overrides);
    return code;
}

/* Probes disks, cgroups, volumes and devices for `agent doctor`, and writes the findings to w (see
 * cli_scan_fn). It is here because cli/ must not depend on sandbox/. */
static int scan(const struct settings *s, const char *dir, struct json_w *w, struct err *e)
{
    AUTO_BUF struct buf unhealthy = BUF_INIT(64 * 1024);
    AUTO_FD int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    struct hardware_cdi *files = NULL;
    struct err why = { 0 };

    if ((fd < 0 ? err_set(&why, -errno, "cannot open %s", dir) : sandbox_disk_try(fd, &why)) < 0) {
        json_kv_cstr(w, "no_disks", err_text(&why));
    }
    if (sandbox_cgroup_try(s, &why) != 0) {
        json_kv_cstr(w, "no_limits", err_text(&why));
    }
    if (sandbox_volume_check_exposed(s->volumes.lines, &why) != 0) {
        json_kv_cstr(w, "exposed", err_text(&why));
    }
    (void)sys_read_file(AT_FDCWD, s->devices.unhealthy, unhealthy.max, &unhealthy, NULL);
    int rc = hardware_cdi_read(s->devices.dirs, &files, e);
    rc = rc == 0 ? hardware_cdi_write(files, buf_str(&unhealthy), s->devices.left_out, w, e) : rc;
    hardware_cdi_free(files);
    return rc;
}

int main(int argc, char **argv)
{
    /* Must come first: if this binary was executed as the helper process that creates sandboxes,
     * the call does not return. */
    sandbox_main_hook(argc, argv);
    if (fd_fill_std() != 0) {
        return CLI_EXIT_FAILED;
    }
    /* A static glibc program must not load name service modules: they bring a second libc. */
    (void)__nss_configure_lookup("hosts", "files dns");
    (void)__nss_configure_lookup("passwd", "files");
    (void)__nss_configure_lookup("group", "files");
    (void)__nss_configure_lookup("services", "files");
    /* Skip the host's openssl.cnf, which could make this static program load a second libcrypto.
     * No clean-up in exit(): libuv ends its threads later, and they have state in OpenSSL. */
    (void)OPENSSL_init_crypto(OPENSSL_INIT_NO_LOAD_CONFIG | OPENSSL_INIT_NO_ATEXIT, NULL);
    if (argc > 1 && strcmp(argv[1], DAEMON_AGENT_WORD) == 0) {
        return daemon_agent(argc, argv);
    }
    if (argc == 3 && strcmp(argv[1], CLI_DOCTOR_NAT_WORD) == 0) {
        return sandbox_nat_try(argv[2]);
    }
    return cli_is_serve(argc, argv) ? serve(argc, argv)
                                    : cli_main(argc, argv, daemon_files_check, scan);
}
