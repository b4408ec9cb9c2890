/* Numbers of system calls: the library's, and those that it is too old for. */
#include <sys/syscall.h>

#include "agent/sandbox/init/sys_calls.h"
#include "tests/lib/cases.h"

TEST(old_and_new_calls_have_numbers)
{
    assert_int_equal(sandbox_call_number("openat"), SYS_openat);
    assert_int_equal(sandbox_call_number("mseal"), 462);
    assert_int_equal(sandbox_call_number("removexattrat"), 466);
    assert_true(sandbox_call_number("no_such_call") < 0);
}
