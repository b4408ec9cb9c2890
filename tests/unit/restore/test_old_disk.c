/* The verdict on a stored run, for every combination of two witnesses. */
#include "agent/runs/replicas/old_disk.h"
#include "tests/lib/cases.h"

/* Rows and columns: awaited, silent, lacks, knows. Cells: Wait, Go on, Lost. */
static const char *const verdicts[][4] = {
    [RUNS_DISK_UNCHECKED] = { "WWWG", "WWWG", "WWWG", "GGGG" },
    [RUNS_DISK_CURRENT] = { "GGGG", "GGGG", "GGGG", "GGGG" },
    [RUNS_DISK_OLD] = { "WWWG", "WGLG", "WLLG", "GGGG" },
};

TEST(only_a_no_about_an_old_disk_loses_a_run)
{
    for (enum runs_disk_age disk = 0; disk <= RUNS_DISK_OLD; disk++) {
        for (enum runs_witness a = 0; a <= RUNS_WITNESS_KNOWS; a++) {
            for (enum runs_witness b = 0; b <= RUNS_WITNESS_KNOWS; b++) {
                const enum runs_witness both[] = { a, b };
                assert_int_equal("WGL"[runs_judge_stored_run(disk, both, 2)], verdicts[disk][a][b]);
            }
        }
    }
}
