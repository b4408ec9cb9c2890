/*
 * Makes build/fast/agent: the ordinary program, except that its clocks run SPEED times as fast. It
 * is for tests that mostly wait for the product's timers. The programs of jobs, the tests and the
 * times of files keep real time.
 *
 * The linker's --wrap puts these functions in place.
 */
#include <poll.h>
#include <pthread.h>
#include <stdint.h>
#include <sys/epoll.h>
#include <time.h>

enum { SPEED = 4, NS_PER_S = 1000000000 };

__typeof__(clock_gettime) __real_clock_gettime, __wrap_clock_gettime;
__typeof__(epoll_pwait) __real_epoll_pwait, __wrap_epoll_pwait;
__typeof__(epoll_wait) __wrap_epoll_wait;
__typeof__(poll) __real_poll, __wrap_poll;
__typeof__(pthread_cond_timedwait) __real_pthread_cond_timedwait, __wrap_pthread_cond_timedwait;

/* The Unix time at which the wall clock is right. conftest.py writes it behind the mark in each
 * test's copy of the program, because a sandbox's spawner gets no environment. */
static volatile struct {
    char mark[16];
    int64_t seconds;
} epoch = { .mark = "fast clock from" };

static int shorten_timeout(int ms)
{
    return ms > 0 ? (ms - 1) / SPEED + 1 : ms;
}

int __wrap_clock_gettime(clockid_t id, struct timespec *t)
{
    const int rc = __real_clock_gettime(id, t);

    if (rc == 0 && (id == CLOCK_REALTIME || id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_COARSE ||
                    id == CLOCK_BOOTTIME)) {
        const int64_t from_s = id == CLOCK_REALTIME ? epoch.seconds : 0;
        const int64_t ns = ((t->tv_sec - from_s) * NS_PER_S + t->tv_nsec) * SPEED;
        *t = (struct timespec){ from_s + ns / NS_PER_S, ns % NS_PER_S };
    }
    return rc;
}

int __wrap_epoll_pwait(int fd, struct epoll_event *events, int len, int ms, const sigset_t *mask)
{
    return __real_epoll_pwait(fd, events, len, shorten_timeout(ms), mask);
}

int __wrap_epoll_wait(int fd, struct epoll_event *events, int len, int ms)
{
    return __wrap_epoll_pwait(fd, events, len, ms, NULL);
}

int __wrap_poll(struct pollfd *fds, nfds_t len, int ms)
{
    return __real_poll(fds, len, shorten_timeout(ms));
}

/* libuv's condition variables wait until a time of the monotonic clock. */
int __wrap_pthread_cond_timedwait(pthread_cond_t *cond, pthread_mutex_t *mutex,
                                  const struct timespec *until)
{
    const int64_t ns = (until->tv_sec * NS_PER_S + until->tv_nsec) / SPEED;
    const struct timespec real = { ns / NS_PER_S, ns % NS_PER_S };

    return __real_pthread_cond_timedwait(cond, mutex, &real);
}
