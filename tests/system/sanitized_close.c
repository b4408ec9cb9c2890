/*
 * libuv closes descriptors with syscall(), which ThreadSanitizer does not see. It would take the
 * next descriptor with the same number for the old one, and report a race. Programs that are linked
 * with this file and --wrap=syscall use close() instead.
 */
#include <sys/syscall.h>
#include <unistd.h>

long __real_syscall(long number, long a, long b, long c, long d, long e, long f);
long __wrap_syscall(long number, long a, long b, long c, long d, long e, long f);

long __wrap_syscall(long number, long a, long b, long c, long d, long e, long f)
{
    return number == SYS_close ? close((int)a) : __real_syscall(number, a, b, c, d, e, f);
}
