#include "agent/sandbox/init/sys_calls.h"

#include <seccomp.h>
#include <stddef.h>
#include <string.h>

#include "common/insist.h"

/* System calls that Debian 12's libseccomp (2.5.4) does not know. Without this table they would get
 * ENOSYS, and jobs could not use them. Numbers from 424 on are the same on all architectures. */
static const struct {
    const char *name;
    int number;
} newer[] = {
    { "statmount", 457 },  { "listmount", 458 },   { "mseal", 462 },         { "setxattrat", 463 },
    { "getxattrat", 464 }, { "listxattrat", 465 }, { "removexattrat", 466 },
};

int sandbox_call_number(const char *name)
{
    int number = seccomp_syscall_resolve_name(name);

    for (size_t i = 0; number == __NR_SCMP_ERROR && i < ARRAY_LEN(newer); i++) {
        if (strcmp(name, newer[i].name) == 0) {
            number = newer[i].number;
        }
    }
    return number;
}
