/* What is written to a run's control group, on a directory that looks like one of v2. */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

static const char *const files[] = { "cpu.max",         "cpu.weight",       "memory.max",
                                     "memory.swap.max", "memory.oom.group", "pids.max" };

/* Like the kernel's, each write is the whole value. */
static void empty_files(int dir)
{
    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        AUTO_FD int fd = openat(dir, files[i], O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
        assert_true(fd >= 0);
    }
}

static void expect(int dir, const char *name, const char *want)
{
    char text[64];
    assert_true(sys_read_text(dir, name, text, sizeof(text)) >= 0);
    assert_string_equal(text, want);
}

/* A sandbox that was built with one run's limits, then taken by another's. */
TEST(limits_of_the_next)
{
    char path[] = "/tmp/agent-cgroup-XXXXXX";
    struct cgroups c = { .version = 2, .can = { [CG_MEMORY] = true, [CG_CPU] = true } };
    struct cgroup_dirs d;
    struct sandbox_limits l = { .memory_bytes = 1u << 20, .cpus_milli = 500, .pids = 7 };
    struct err e = { 0 };
    c.can[CG_PIDS] = true;
    assert_non_null(mkdtemp(path));
    for (size_t i = 0; i < CG_COUNT; i++) {
        d.fd[i] = -1;
    }
    d.fd[CG_V2] = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    empty_files(d.fd[CG_V2]);
    assert_int_equal(sandbox_cgroup_limit(&c, &d, &l, &e), 0);
    expect(d.fd[CG_V2], "cpu.max", "50000 100000");
    expect(d.fd[CG_V2], "memory.max", "1048576");
    expect(d.fd[CG_V2], "pids.max", "8");
    empty_files(d.fd[CG_V2]);
    l.cpus_milli = 0;
    assert_int_equal(sandbox_cgroup_limit(&c, &d, &l, &e), 0);
    expect(d.fd[CG_V2], "cpu.max", "max");
    sandbox_cgroup_close(&d);
    assert_int_equal(sys_remove_tree(AT_FDCWD, path, NULL), 0);
}
