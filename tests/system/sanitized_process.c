/*
 * What differs in the sanitized agent process that sanitized_launcher.c starts: the sanitizers'
 * options, and no system call filter, which would refuse the calls that a sanitizer makes.
 */
#include "common/err.h"

int __wrap_sandbox_agent_confine(struct err *e);
const char *__asan_default_options(void);
const char *__ubsan_default_options(void);
const char *__tsan_default_options(void);

int __wrap_sandbox_agent_confine(struct err *e)
{
    return 0;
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
