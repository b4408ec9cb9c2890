/* Writes the outcome of an attempt into the record of its run. */
#include "agent/jobs/jobs_core.h"
#include "common/insist.h"

void job_run_advance(struct run *r, enum run_state to, int64_t now_us)
{
    static const enum run_state way[] = { RUN_PLACED, RUN_PREPARING, RUN_RUNNING };

    for (size_t i = 0; i < ARRAY_LEN(way) && !run_may_move((enum run_state)r->state, to); i++) {
        if (run_may_move((enum run_state)r->state, way[i])) {
            run_move(r, way[i], now_us);
        }
    }
}

void job_run_end(struct run *r, enum run_reason why, const struct job_result *res, int64_t now_us)
{
    enum run_state end = run_state_of(why, res->exit_code);

    job_run_advance(r, end, res->started_us != 0 ? res->started_us : now_us);
    if (res->started_us != 0) {
        run_set_start_time(r, res->started_us);
    }
    run_move(r, end, res->ended_us != 0 ? res->ended_us : now_us);
    r->reason = (uint8_t)why;
    r->exit_code = (int16_t)(res->exit_code >= 0 && res->exit_code <= 255 ? res->exit_code : -1);
    r->signal = (int16_t)(res->signal > 0 && res->signal <= 64 ? res->signal : 0);
    r->output_bytes = res->output_bytes;
    r->log_bytes = res->log_bytes;
    r->files_bytes = res->files_bytes;
    r->files_count = res->files_count;
    r->output_truncated = res->output_truncated;
    r->log_truncated = res->log_truncated;
    r->usage = res->usage;
    if (r->limits.memory_learned && res->memory_bytes != 0) {
        r->limits.memory_bytes = res->memory_bytes;
        r->limits.memory_reserve_bytes =
            res->memory_reserve_bytes < res->memory_bytes ? res->memory_reserve_bytes : 0;
    }
    if (res->disk_learned) {
        r->limits.disk_learned = 1;
        r->limits.on_disk = res->disk_bytes != 0;
        r->limits.disk_bytes = res->disk_bytes != 0 ? res->disk_bytes : r->limits.disk_bytes;
    } else if (res->disk_bytes > r->limits.disk_bytes) { /* the executor chose an install's disk */
        r->limits.disk_bytes = res->disk_bytes;
        r->limits.on_disk = 1;
    }
    r->start = ulid_is_zero(res->usage.worker.id) ? r->start : RUN_START_WORKER;
    if (res->progress.at_us >= r->progress.at_us) {
        r->progress = res->progress;
    }
    run_set_text(r->detail, sizeof r->detail, str_of(res->detail));
}
