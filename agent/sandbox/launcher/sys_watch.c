/* The descriptors that the launcher's epoll loop watches. */
#include <errno.h>
#include <sys/epoll.h>

#include "agent/sandbox/launcher/sys_launcher.h"

int sandbox_launcher_watch(struct launcher *l, struct watch *w, enum watch_kind kind, int fd,
                           void *owner, uint32_t events)
{
    struct epoll_event ev = { .events = events, .data = { .ptr = w } };
    *w = (struct watch){ .kind = kind, .fd = fd, .owner = owner };
    if (epoll_ctl(l->epoll, EPOLL_CTL_ADD, fd, &ev) < 0) {
        int rc = -errno;
        w->fd = fd_close(fd);
        return rc;
    }
    return 0;
}

void sandbox_launcher_unwatch(struct launcher *l, struct watch *w)
{
    if (w->fd >= 0) {
        (void)epoll_ctl(l->epoll, EPOLL_CTL_DEL, w->fd, NULL);
        w->fd = fd_close(w->fd);
    }
}
