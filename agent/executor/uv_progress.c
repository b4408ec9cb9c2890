/* Reads the progress that attempts report, once a second, and passes it on to their owners. */
#include "agent/base/files.h"
#include "agent/base/uv_feed.h"
#include "agent/executor/uv_executor_internal.h"
#include "common/sys/sys.h"

bool attempt_progress_read(const struct attempt *a, struct run_progress *ret)
{
    char dir[SANDBOX_DIR_CAP];
    struct sandbox_note note;
    uint64_t bytes = 0;

    *ret = a->run.progress;
    sandbox_dir_name(a->run.id, a->run.attempt, dir);
    AUTO_FD int fd =
        a->invocation == NULL ? files_output_open(a->node->dirs.runs, dir, "exit", &bytes) : -1;
    const struct body exit_file = body_borrow(fd);
    if (fd >= 0 && bytes > SANDBOX_RECORD_SIZE &&
        sandbox_note_read(&exit_file, SANDBOX_NOTE_PROGRESS, &note) &&
        note.wall_us > a->said.at_us) {
        return note.wall_us != ret->at_us &&
               run_progress_read((struct str){ note.text, note.len }, note.wall_us, ret);
    }
    if (a->said.at_us == 0 || a->said.at_us == ret->at_us) {
        return false;
    }
    *ret = a->said;
    return true;
}

static void look_at(struct attempt *a)
{
    struct node *n = a->node;
    struct run_progress now;
    struct run run;

    if (a->stage != ATTEMPT_RUNNING || a->invocation != NULL || a->call != NULL ||
        !attempt_progress_read(a, &now)) {
        return;
    }
    a->run.progress = now;
    if (!attempt_is_own(a)) {
        report_progress(a);
    } else if (n->executor->owner->knows(n, a->run.id, &run)) {
        run.progress = now;
        feed_progress(n, &run);
    }
}

void executor_progress_tick(struct node *n)
{
    LIST_EACH (pos, &n->executor->attempts) {
        look_at(LIST_ITEM(pos, struct attempt, link));
    }
}

bool executor_set_progress(struct node *n, struct ulid run, const struct run_progress *progress)
{
    /* an update that comes sooner than this after the last is passed on at the next tick */
    enum { REPORT_US = 1000000 };
    struct attempt *a = attempt_find(n, run);

    if (a == NULL || a->stage != ATTEMPT_RUNNING || a->invocation != NULL) {
        return false;
    }
    a->said = *progress;
    if (progress->at_us - a->run.progress.at_us >= REPORT_US) {
        look_at(a);
    }
    return true;
}

void executor_say_progress(const struct node *n, struct run *run)
{
    const struct attempt *a = attempt_match(n, run->id, run->attempt);

    if (a != NULL) {
        run->progress = a->said.at_us > a->run.progress.at_us ? a->said : a->run.progress;
        run->usage.worker = a->run.usage.worker;
        memcpy(run->usage.devices, a->run.usage.devices, sizeof run->usage.devices);
    }
}
