/*
 * What differs in the sanitized agent process that sanitized_launcher.c starts: the sanitizers'
 * options, and no system call filter, which would refuse the calls that a sanitizer makes.
 */
#include <sys/syscall.h>
#include <unistd.h>

#include "common/err.h"

int __wrap_sandbox_agent_confine(struct err *e);
long __real_syscall(long number, long a, long b, long c, long d, long e, long f);
long __wrap_syscall(long number, long a, long b, long c, long d, long e, long f);
const char *__asan_default_options(void);
const char *__ubsan_default_options(void);
const char *__tsan_default_options(void);

int __wrap_sandbox_agent_confine(struct err *e)
{
    return 0;
}

/* libuv closes descriptors with syscall(), which ThreadSanitizer does not see. It would take the
 * next descriptor with the same number for the old one, and report a race. */
long __wrap_syscall(long number, long a, long b, long c, long d, long e, long f)
{
    return number == SYS_close ? close((int)a) : __real_syscall(number, a, b, c, d, e, f);
}

const char *__asan_default_options(void)
{
    return "detect_stack_use_after_return=1:allocator_may_return_null=1:handle_abort=1";
}

const char *__ubsan_default_options(void)
{
    return "print_stacktrace=1";
}

const char *__tsan_default_options(void)
{
    return "allocator_may_return_null=1:second_deadlock_stack=1:atexit_sleep_ms=0";
}
