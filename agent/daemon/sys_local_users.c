#include "agent/daemon/sys_local_users.h"

#include <stdlib.h>
#include <unistd.h>

bool daemon_serves_local_user(const struct settings *s, uint32_t uid)
{
    uint64_t sudo_uid = 0;

    return uid == 0 || uid == geteuid() || settings_has_local_user(s, uid) ||
           (str_u64(str_of(getenv("SUDO_UID")), &sudo_uid) == 0 && uid == sudo_uid);
}
