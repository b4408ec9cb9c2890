/*
 * The file `recent` in data_dir names the last run of each slot. Only those runs can be alive or
 * have unread totals, so a starting launcher opens only their directories. The file is never
 * synced, because no run survives a power cut. Without the file, all directories are opened.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>

#include "agent/sandbox/launcher/sys_launcher.h"

int sandbox_recent_open(struct launcher *l, int data, struct err *e)
{
    struct stat st;
    l->recent_whole = fstatat(data, "recent", &st, 0) == 0;
    l->recent = openat(data, "recent", O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    return l->recent < 0 ? err_set(e, -errno, "cannot open 'recent' in node.data_dir") : 0;
}

int sandbox_recent_note(struct launcher *l, uint32_t slot, struct ulid run, uint32_t attempt)
{
    char name[SANDBOX_DIR_CAP] = "";
    sandbox_dir_name(run, attempt, name);
    return sys_pwrite_full(l->recent, name, sizeof(name), slot * sizeof(name));
}

static void each_directory(struct launcher *l, void (*fn)(struct launcher *l, const char *name))
{
    int fd = openat(l->runs, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *d = fd >= 0 ? fdopendir(fd) : NULL;
    struct dirent *entry;
    while (d != NULL && (entry = readdir(d)) != NULL) {
        fn(l, entry->d_name);
    }
    if (d != NULL) {
        (void)closedir(d);
    }
}

void sandbox_recent_each(struct launcher *l, void (*fn)(struct launcher *l, const char *name))
{
    char name[SANDBOX_DIR_CAP + 1] = "";
    int rc = 0;
    if (!l->recent_whole) {
        each_directory(l, fn);
    }
    for (uint64_t at = 0;
         l->recent_whole && sys_pread_full(l->recent, name, SANDBOX_DIR_CAP, at) > 0;
         at += SANDBOX_DIR_CAP) {
        fn(l, name);
    }
    for (uint32_t i = 0; rc == 0 && i < l->slots_len; i++) {
        const struct slot *s = &l->slots[i];
        rc = s->state == SLOT_ADOPTED ? sandbox_recent_note(l, i, s->run, s->attempt) : 0;
    }
}
