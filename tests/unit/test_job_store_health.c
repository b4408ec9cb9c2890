#include <errno.h>
#include <signal.h>
#include <sys/resource.h>

#include "agent/jobs/uv_store_health.h"
#include "common/sys/sys_sqlite.h"
#include "tests/lib/cases.h"
#include "tests/unit/paper_store.h"

enum { TICK_MS = 250 };

static uint64_t now_ms = 1000000;

static struct job_store_counters await_writes(struct fixture *f)
{
    struct job_store_counters c;

    for (job_store_counters(f->s, &c); c.pending != 0; job_store_counters(f->s, &c)) {
        (void)uv_run(&f->uv, UV_RUN_ONCE);
    }
    return c;
}

/* Checks the health on each tick for so long, and returns the last result. */
static int pass_time(struct fixture *f, uint64_t ms)
{
    for (const uint64_t end_ms = now_ms + ms; now_ms < end_ms; now_ms += TICK_MS) {
        (void)job_store_check_health(f->s, now_ms);
        (void)await_writes(f);
    }
    return job_store_check_health(f->s, now_ms);
}

TEST(probes_find_the_fault_of_an_idle_store_and_its_end)
{
    struct fixture *f = make();
    struct rlimit usual;

    assert_int_equal(pass_time(f, JOB_STORE_PROBE_MS - TICK_MS), 0);
    assert_int_equal(await_writes(f).commits, 0);
    (void)signal(SIGXFSZ, SIG_IGN);
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &usual), 0);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &(struct rlimit){ 0, usual.rlim_max }), 0);
    const int first = pass_time(f, 1000);
    const int later = pass_time(f, 10000);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &usual), 0);
    assert_int_not_equal(first, 0);
    assert_int_equal(later, first);
    assert_non_null(strstr(job_store_get_fault(f->s)->text, "/agent.db"));
    assert_int_equal(pass_time(f, 5000), 0);
    unmake(f);
}

TEST(a_refused_request_is_no_fault_but_the_floor_is)
{
    struct fixture *f = make_with((struct job_store_config){ .min_free_bytes = UINT64_MAX });
    struct run r = new_run(f, "j", T0);

    assert_int_equal(pass_time(f, 5000), -ENOSPC);
    assert_int_equal(accept_run(f, &r, ""), -ENOSPC);
    job_store_set_min_free(f->s, 0);
    assert_int_equal(pass_time(f, 0), 0);
    unmake(f);
}

TEST(an_unanswered_write_is_a_hang_but_a_stalled_process_is_not)
{
    struct fixture *f = make();
    struct run r = new_run(f, "j", T0);

    assert_int_equal(pass_time(f, 1000), 0);
    job_store_accept_run(f->s, NULL, &r, NULL, STR(""), on_accept, f);
    now_ms += 60000;
    for (int ms = 1000; ms < JOB_STORE_HUNG_MS; ms += TICK_MS, now_ms += TICK_MS) {
        assert_int_equal(job_store_check_health(f->s, now_ms), 0);
    }
    assert_int_equal(job_store_check_health(f->s, now_ms), -ETIMEDOUT);
    await(f, 1);
    assert_int_equal(job_store_check_health(f->s, now_ms), 0);
    unmake(f);
}

TEST(damage_of_any_database_lasts_and_concerns_only_its_directory)
{
    static const struct sys_sqlite_file file = { .name = "other.db", .value_max = 1000 };

    for (size_t len = 0; len <= 11; len += 11) {
        struct fixture *f = make();
        struct fixture *healthy = make();
        AUTO_FD int dir = sys_open_dir(AT_FDCWD, f->dir, false);
        sqlite3 *c = NULL;
        assert_int_equal(sys_write_file_atomic(dir, file.name, "no database", len, 0600, NULL), 0);
        assert_int_equal(sys_sqlite_open(f->dir, &file, true, &c, NULL), -EBADMSG);
        assert_int_equal(pass_time(f, 10000), -EBADMSG);
        assert_non_null(strstr(job_store_get_fault(f->s)->text, "/other.db is damaged"));
        assert_int_equal(pass_time(healthy, 1000), 0);
        unmake(f);
        unmake(healthy);
    }
}
