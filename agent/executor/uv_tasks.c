/* The sockets in the sandboxes of IronWorker's tasks: handed to whoever serves /2. */
#include <stdio.h>

#include "agent/executor/uv_executor_internal.h"
#include "common/sys/sys.h"

void executor_set_tasks(struct node *n, const struct executor_tasks *tasks)
{
    n->executor->tasks = tasks != NULL ? *tasks : (struct executor_tasks){ 0 };
}

void executor_task_token(const struct node *n, struct ulid run, uint32_t attempt,
                         char dst[TOKEN_TEXT_CAP])
{
    char dir[SANDBOX_DIR_CAP];
    char purpose[SANDBOX_DIR_CAP + 16];
    uint8_t secret[HMAC_BYTES_MAX];

    sandbox_dir_name(run, attempt, dir);
    (void)snprintf(purpose, sizeof purpose, "task token %s", dir);
    dst[0] = '\0';
    if (cluster_secret_derive(n, str_of(purpose), secret) == 0) {
        (void)token_format(secret, dst);
    }
    mem_wipe(secret, sizeof secret);
}

void executor_task_started(struct node *n, const struct attempt *a, struct sandbox_started *s)
{
    const struct executor_tasks *tasks = &n->executor->tasks;
    const int fd = fd_take(&s->door_fd);

    if (fd >= 0 && a != NULL && a->stage < ATTEMPT_RUNNING && tasks->began != NULL) {
        tasks->began(tasks->arg, &a->run, a->doc != NULL ? a->doc->job : NULL, fd);
    } else {
        fd_close(fd);
    }
}

void executor_task_ended(struct node *n, struct ulid run)
{
    if (n->executor->tasks.ended != NULL) {
        n->executor->tasks.ended(n->executor->tasks.arg, run);
    }
}
