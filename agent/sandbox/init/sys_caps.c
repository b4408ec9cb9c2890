/* The capabilities of root in a job, and functions that drop capabilities. */
#include <errno.h>
#include <linux/capability.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "agent/sandbox/sys_sandbox.h"
#include "common/insist.h"

static int caps_set(uint64_t permitted, struct err *e)
{
    struct __user_cap_header_struct h = { .version = _LINUX_CAPABILITY_VERSION_3 };
    struct __user_cap_data_struct d[2] = { { 0 } };
    for (size_t i = 0; i < 2; i++) {
        d[i].permitted = (uint32_t)(permitted >> (32 * i));
        d[i].effective = d[i].permitted;
    }
    if (syscall(SYS_capset, &h, d) < 0) {
        return err_set(e, -errno, "cannot set capabilities of a sandbox's process");
    }
    return 0;
}

uint64_t sandbox_caps_of_job(bool strict)
{
    static const int root[] = {
        CAP_CHOWN,   CAP_DAC_OVERRIDE, CAP_FOWNER,
        CAP_FSETID, /* the first four: to manage the image's files */
        CAP_SETUID,  CAP_SETGID,       CAP_KILL,
        CAP_SETPCAP, /* these four: to manage its own processes */
        CAP_SETFCAP, CAP_SYS_CHROOT,   CAP_NET_BIND_SERVICE,
        CAP_NET_RAW, /* these four: common programs expect them */
    };
    uint64_t caps = 0;
    for (size_t i = 0; !strict && i < ARRAY_LEN(root); i++) {
        caps |= UINT64_C(1) << root[i];
    }
    return caps;
}

int sandbox_caps_bound(uint64_t keep, struct err *e)
{
    for (int cap = 0; cap <= 63; cap++) {
        if ((keep >> cap & 1) == 0 && prctl(PR_CAPBSET_DROP, cap, 0, 0, 0) < 0) {
            if (errno == EINVAL) {
                break; /* past the kernel's last capability */
            }
            return err_set(e, -errno,
                           "cannot drop capability %d from the bounding set of a sandbox's process",
                           cap);
        }
    }
    return 0;
}

int sandbox_caps_drop_all(struct err *e)
{
    if (prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0) < 0) {
        return err_set(e, -errno, "cannot clear ambient capabilities of a sandbox's process");
    }
    return caps_set(0, e);
}

int sandbox_caps_keep_only(uint64_t caps, struct err *e)
{
    return caps_set(caps, e);
}
