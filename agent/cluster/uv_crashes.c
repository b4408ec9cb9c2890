/*
 * Finds out that this node keeps crashing. Gossip does not, because each new process answers before
 * the node is declared dead. Each start appends a byte to the file db/starts, and a process that
 * lasts, or ends in order, deletes the file.
 */
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/cluster/uv_fitness_internal.h"
#include "common/sys/sys.h"

enum { PATH_CAP = SETTINGS_PATH_MAX + 16 };

static const char *format_starts_path(const struct node *n, char dst[PATH_CAP])
{
    (void)snprintf(dst, PATH_CAP, "%s/db/starts", n->settings.node.data_dir);
    return dst;
}

void fitness_count_start(struct node *n)
{
    struct fitness_shell *f = n->cluster->fitness;
    char path[PATH_CAP];
    AUTO_FD int fd =
        open(format_starts_path(n, path), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);

    /* A node has to start on a full or failing disk too, and is then unfit for that reason. */
    f->is_start_counted = fd >= 0;
    f->keeps_crashing = fd >= 0 && lseek(fd, 0, SEEK_END) >= FITNESS_CRASHES;
    if (fd >= 0 && !f->keeps_crashing) {
        (void)sys_write_full(fd, "\n", 1);
    }
}

static void remove_file_in_thread(void *path)
{
    (void)unlink(path);
}

void fitness_note_long_life(struct node *n)
{
    struct fitness_shell *f = n->cluster->fitness;

    if (f->is_start_counted) { /* not on the loop, because the disk may hang */
        char *path = scope_open(&n->scope, PATH_CAP, NULL);
        (void)format_starts_path(n, path);
        scope_work_last(path, remove_file_in_thread);
    }
    f->is_start_counted = f->keeps_crashing = false;
}

void fitness_forget_starts(struct node *n)
{
    struct fitness_shell *f = n->cluster->fitness;
    char path[PATH_CAP];

    if (f->is_start_counted) {
        (void)unlink(format_starts_path(n, path));
    }
    f->is_start_counted = f->keeps_crashing = false;
}
