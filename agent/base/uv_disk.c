#include "agent/base/uv_disk.h"

#include <errno.h>
#include <stdio.h>

#include "agent/base/uv_base.h"
#include "agent/jobs/uv_store_health.h"

enum { STALLED_MS = 1000 };

static enum disk_fault classify_error(int code)
{
    switch (code) {
    case 0:
        return DISK_OK;
    case -ENOSPC:
        return DISK_FULL;
    case -ETIMEDOUT:
        return DISK_HUNG;
    case -EBADMSG:
        return DISK_DAMAGED;
    default:
        return DISK_FAILING;
    }
}

enum disk_fault disk_find_fault(struct node *n)
{
    return classify_error(job_store_check_health(n->store, loop_now_ms(n->loop)));
}

const char *disk_explain_fault(const struct node *n, char *dst, size_t cap)
{
    static const char *const remedies[] = {
        [DISK_OK] = "",
        [DISK_FULL] = ": free some space",
        [DISK_FAILING] = ": see 'dmesg', and repair or replace the disk",
        [DISK_HUNG] = ": see 'dmesg', and check whether the disk is frozen or detached",
        [DISK_DAMAGED] = "", /* the message has the remedy */
    };
    const struct err *fault = job_store_get_fault(n->store);

    (void)snprintf(dst, cap, "%s%s", err_text(fault), remedies[classify_error(fault->code)]);
    return dst;
}

bool disk_is_stalled(const struct node *n)
{
    return job_store_get_stall_ms(n->store) >= STALLED_MS;
}
