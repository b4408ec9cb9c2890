/* The namespaces in which an ordinary user runs a launcher; see ../ROOTLESS.md. */
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <seccomp.h>
#include <stdio.h>
#include <sys/mount.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sandbox.h"
#include "common/insist.h"
#include "common/sys/sys.h"

static int explain_refusal(int rc, const char *what, struct err *e)
{
    char text[8] = "";

    (void)sys_read_text(AT_FDCWD, "/proc/sys/kernel/apparmor_restrict_unprivileged_userns", text,
                        sizeof text);
    return err_say(e, rc, "cannot %s (%s): %s", what, err_name(rc),
                   text[0] == '1' ? "AppArmor restricts user namespaces; dev.md in the manual has "
                                    "a profile that allows them"
                                  : "a container or a sysctl restricts user namespaces; see dev.md "
                                    "in the manual, or use 'sudo agent serve'");
}

int sandbox_rootless_enter_userns(struct err *e)
{
    char uid_map[32];
    char gid_map[32];

    REQUIRE(getuid() != 0 && geteuid() != 0);
    (void)snprintf(uid_map, sizeof uid_map, "0 %u 1", geteuid());
    (void)snprintf(gid_map, sizeof gid_map, "0 %u 1", getegid());
    int rc = sandbox_keyed_unshare(CLONE_NEWUSER | CLONE_NEWPID) == 0 ? 0 : -errno;
    rc = rc == 0 ? sys_write_text(AT_FDCWD, "/proc/self/setgroups", "deny") : rc;
    rc = rc == 0 ? sys_write_text(AT_FDCWD, "/proc/self/uid_map", uid_map) : rc;
    rc = rc == 0 ? sys_write_text(AT_FDCWD, "/proc/self/gid_map", gid_map) : rc;
    return rc == 0 ? 0 : explain_refusal(rc, "create a user namespace", e);
}

/* Makes the calls that change owners and supplementary groups succeed without effect, for this
 * process and all below it. With one id they would fail, in the launcher as in a job's tar. */
static int ignore_owner_changes(struct err *e)
{
    static const int calls[] = { SCMP_SYS(chown), SCMP_SYS(fchown), SCMP_SYS(lchown),
                                 SCMP_SYS(fchownat), SCMP_SYS(setgroups) };
    scmp_filter_ctx ctx = seccomp_init(SCMP_ACT_ALLOW);

    /* The filters of the agent process and of jobs decide about no_new_privs and other ABIs. */
    int rc = ctx != NULL ? seccomp_attr_set(ctx, SCMP_FLTATR_CTL_NNP, 0) : -ENOMEM;
    rc = rc == 0 ? seccomp_attr_set(ctx, SCMP_FLTATR_ACT_BADARCH, SCMP_ACT_ALLOW) : rc;
    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(calls); i++) {
        rc = seccomp_rule_add(ctx, SCMP_ACT_ERRNO(0), calls[i], 0);
    }
    rc = rc == 0 ? seccomp_load(ctx) : rc;
    seccomp_release(ctx);
    return rc == 0 ? 0 : err_set(e, rc, "cannot load a filter of system calls");
}

int sandbox_rootless_confine_child(struct err *e)
{
    REQUIRE(getpid() == 1);
    if (sandbox_keyed_unshare(CLONE_NEWNS | CLONE_NEWUTS | CLONE_NEWIPC) != 0 ||
        sandbox_keyed_mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) != 0 ||
        sandbox_keyed_mount("proc", "/proc", "proc", MS_NOSUID | MS_NODEV | MS_NOEXEC, NULL) != 0) {
        return explain_refusal(-errno, "mount /proc in a user namespace", e);
    }
    return ignore_owner_changes(e);
}
