#include "agent/sandbox/init/sys_calls.h"

#include <seccomp.h>
#include <stddef.h>
#include <string.h>

#include "common/insist.h"

/* What Debian 12's libseccomp (2.5.4) does not know. A program that gets ENOSYS falls back, but
 * then jobs lack what the kernel has. From 424 on a call has the same number everywhere. */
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
