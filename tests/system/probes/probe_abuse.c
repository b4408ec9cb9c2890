/* probe_abuse WHAT: takes more than it may have. Prints what it got. */
#include <dirent.h>
#include <fcntl.h>
#include <mqueue.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/ipc.h>
#include <sys/mman.h>
#include <sys/msg.h>
#include <sys/prctl.h>
#include <sys/sem.h>
#include <sys/shm.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "probe.h"

static int forks(long n)
{
    long made = 0;
    for (; made < n; made++) {
        pid_t pid = fork();
        if (pid == 0) {
            pause();
            _exit(0);
        }
        if (pid < 0) {
            break;
        }
    }
    printf("forks %ld %s\n", made, made < n ? strerror(errno) : "all");
    return 0;
}

static int memory(long mib)
{
    for (long i = 0; i < mib; i++) {
        char *p = mmap(NULL, 1 << 20, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        if (p == MAP_FAILED) {
            printf("mmap %ld %s\n", i, strerror(errno));
            return 1;
        }
        memset(p, 1, 1 << 20);
    }
    printf("memory all\n");
    return 0;
}

/* The limit is hit by a child: the job itself is small and would go on. */
static int child_memory(long mib)
{
    pid_t pid = fork();
    if (pid == 0) {
        _exit(memory(mib));
    }
    waitpid(pid, NULL, 0);
    sleep(20);
    printf("the parent went on\n");
    return 0;
}

static int fill(const char *dir, long mib)
{
    static char mb[1 << 20];
    char path[256];
    snprintf(path, sizeof(path), "%s/filled", dir);
    int fd = open(path, O_WRONLY | O_CREAT, 0600);
    long i = 0;
    memset(mb, 1, sizeof(mb));
    ssize_t n = 0;
    while (i < mib && (n = write(fd, mb, sizeof(mb))) == (ssize_t)sizeof(mb)) {
        i++;
    }
    if (n >= 0 && i < mib) {
        (void)!write(fd, mb, sizeof(mb)); /* a short write: the next one says why */
    }
    printf("fill %ld %s\n", i, i < mib ? strerror(errno) : "all");
    return 0;
}

static int inodes(const char *dir, long n)
{
    long i = 0;
    for (; i < n; i++) {
        char path[256];
        snprintf(path, sizeof(path), "%s/i%ld", dir, i);
        int fd = open(path, O_WRONLY | O_CREAT, 0600);
        if (fd < 0) {
            break;
        }
        close(fd);
    }
    printf("inodes %ld %s\n", i, i < n ? strerror(errno) : "all");
    return 0;
}

static int descriptors(long n)
{
    long i = 0;
    while (i < n && open("/dev/null", O_RDONLY) >= 0) {
        i++;
    }
    printf("descriptors %ld %s\n", i, i < n ? strerror(errno) : "all");
    return 0;
}

/* Connections with ourselves, full of bytes that nobody reads. */
static int sockets(void)
{
    static char piece[65536];
    struct sockaddr_in a = { .sin_family = AF_INET, .sin_addr = { htonl(INADDR_LOOPBACK) } };
    socklen_t len = sizeof(a);
    long held = 0;
    int from = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(from, (void *)&a, len) < 0 || listen(from, 8) < 0 ||
        getsockname(from, (void *)&a, &len) < 0) {
        return 1;
    }
    for (;;) {
        int ends[2] = { socket(AF_INET, SOCK_STREAM, 0), -1 };
        if (ends[0] < 0 || connect(ends[0], (void *)&a, len) < 0 ||
            (ends[1] = accept(from, NULL, NULL)) < 0) {
            break;
        }
        for (int i = 0; i < 2; i++) {
            ssize_t n;
            while ((n = send(ends[i], piece, sizeof(piece), MSG_DONTWAIT)) > 0) {
                held += n;
            }
        }
    }
    printf("sockets %ld\n", held >> 20);
    return 0;
}

static int flood(int fd, long mib)
{
    static char mb[1 << 20];
    for (size_t i = 0; i < sizeof(mb); i++) {
        mb[i] = (char)('a' + i % 26);
    }
    for (long i = 0; i < mib; i++) {
        size_t at = 0;
        while (at < sizeof(mb)) {
            ssize_t n = write(fd, mb + at, sizeof(mb) - at);
            if (n < 0) {
                return 1;
            }
            at += (size_t)n;
        }
    }
    return 0;
}

/* Memory that is the kernel's: what sockets have to deliver. */
static int buffers(long mib)
{
    static char block[4096];
    int64_t left = (int64_t)mib << 20;
    while (left > 0) {
        int pair[2];
        if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair) < 0) {
            break;
        }
        for (ssize_t n; (n = write(pair[0], block, sizeof(block))) > 0;) {
            left -= n;
        }
    }
    printf("buffers %lld %s\n", (long long)(mib - (left >> 20)),
           left > 0 ? strerror(errno) : "all");
    return 0;
}

/* Three grandchildren that ignore SIGTERM, in sessions of their own, holding our stdout. */
static int orphans(void)
{
    for (int i = 0; i < 3; i++) {
        if (fork() == 0) {
            setsid();
            if (fork() == 0) {
                signal(SIGTERM, SIG_IGN);
                signal(SIGHUP, SIG_IGN);
                for (;;) {
                    pause();
                }
            }
            _exit(0);
        }
    }
    while (wait(NULL) > 0) {
    }
    printf("orphans\n");
    return 0;
}

/* Ignores everything that can be ignored. */
static int stubborn(void) __attribute__((noreturn));
static int stubborn(void)
{
    for (int sig = 1; sig < 32; sig++) {
        signal(sig, SIG_IGN);
    }
    printf("stubborn\n");
    fflush(stdout);
    for (;;) {
        pause();
    }
}

static int suspends(void) __attribute__((noreturn));
static int suspends(void)
{
    printf("suspends\n");
    fflush(stdout);
    kill(0, SIGSTOP);
    raise(SIGSTOP);
    for (;;) {
        pause();
    }
}

/* Leaves System V and POSIX objects; says how many it found. */
static int ipc(void)
{
    int found = 0;
    for (int id = 0; id < 64; id++) {
        struct shmid_ds ds;
        found += shmctl(id, SHM_STAT, &ds) >= 0;
    }
    int q = mq_open("/left", O_RDWR, 0600, NULL) >= 0;
    int seg = shmget(0x1234, 4096, 0);
    printf("found %d %d %d\n", found, q, seg >= 0);
    if (shmget(0x1234, 4096, IPC_CREAT | 0666) < 0 || semget(0x1234, 1, IPC_CREAT | 0666) < 0) {
        printf("no System V: %s\n", strerror(errno));
    }
    (void)mq_open("/left", O_RDWR | O_CREAT, 0600, NULL);
    struct sockaddr_un a = { .sun_family = AF_UNIX, .sun_path = "\0left" };
    int s = socket(AF_UNIX, SOCK_STREAM, 0);
    printf("abstract %d\n", bind(s, (struct sockaddr *)&a, sizeof(a)));
    return 0;
}

/* Leaves one object of the nth kind, and says whether an earlier run had left it. */
static int leave(long kind)
{
    const int flags = IPC_CREAT | IPC_EXCL | 0666;
    const int rc = kind == 0   ? shmget(0x4321, 4096, flags)
                   : kind == 1 ? semget(0x4321, 1, flags)
                   : kind == 2 ? msgget(0x4321, flags)
                               : mq_open("/one", O_RDWR | O_CREAT | O_EXCL, 0600, NULL);
    printf("%s\n", rc >= 0 ? "made" : strerror(errno));
    return 0;
}

/* Fills the kernel's queues that are counted by user, and keeps them full. */
static int queues(void) __attribute__((noreturn));
static int queues(void)
{
    const union sigval none = { 0 };
    sigset_t set;
    int messages = 0;
    int signals = 0;
    char name[16];
    do {
        snprintf(name, sizeof(name), "/q%d", messages++);
    } while (mq_open(name, O_RDWR | O_CREAT, 0600, NULL) >= 0);
    sigemptyset(&set);
    sigaddset(&set, SIGRTMAX);
    sigprocmask(SIG_BLOCK, &set, NULL);
    while (sigqueue(getpid(), SIGRTMAX, none) == 0) {
        signals++;
    }
    printf("queues %d, signals %d\n", messages - 1, signals);
    fflush(stdout);
    for (;;) {
        (void)sigqueue(getpid(), SIGRTMAX, none);
        usleep(100);
    }
}

/* As many signals as fit, to processes of n users; they stay queued. Who may not become another
 * user fills the one queue. */
static int signals_of_users(long n) __attribute__((noreturn));
static int signals_of_users(long n)
{
    const union sigval none = { 0 };
    sigset_t set;
    int counts[2];
    long total = 0;
    sigemptyset(&set);
    sigaddset(&set, SIGRTMAX);
    sigprocmask(SIG_BLOCK, &set, NULL);
    if (pipe(counts) < 0) {
        exit(1);
    }
    for (long i = 0; i < n; i++) {
        int mine = 0;
        if (fork() == 0) {
            (void)!setuid((uid_t)(2000 + i));
            while (sigqueue(getpid(), SIGRTMAX, none) == 0) {
                mine++;
            }
            (void)!write(counts[1], &mine, sizeof(mine));
            for (;;) {
                (void)sigqueue(getpid(), SIGRTMAX, none);
                usleep(1000);
            }
        }
        total += read(counts[0], &mine, sizeof(mine)) == sizeof(mine) ? mine : 0;
    }
    printf("signals %ld\n", total);
    fflush(stdout);
    for (;;) {
        pause();
    }
}

static int odd_names(void)
{
    static const char *const names[] = { "a\nb", "\033[31mred", "\xff\xfe", "-rf", " ", "..." };
    int made = 0;
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        char path[64];
        snprintf(path, sizeof(path), "/tmp/%s", names[i]);
        made += open(path, O_WRONLY | O_CREAT, 0600) >= 0;
    }
    printf("names %d\n", made);
    return 0;
}

/* Spins on every CPU for some seconds, niced up as far as it may. */
static int spin(long seconds)
{
    for (int i = 0; i < 4; i++) {
        if (fork() == 0) {
            (void)!nice(-20);
            time_t end = time(NULL) + seconds;
            while (time(NULL) < end) {
            }
            _exit(0);
        }
    }
    while (wait(NULL) > 0) {
    }
    return 0;
}

/* Who may be on a sibling thread of its core: those with the same cookie; 0 is everybody's. */
static int cookie(void)
{
    uint64_t own = 0;
    if (prctl(PR_SCHED_CORE, PR_SCHED_CORE_GET, 0, PR_SCHED_CORE_SCOPE_THREAD, &own) < 0) {
        printf("cookie %s\n", strerrorname_np(errno));
        return 1;
    }
    printf("cookie %s %llx\n", own == 0 ? "shared" : "own", (unsigned long long)own);
    return 0;
}

int main(int argc, char **argv)
{
    const char *what = argc > 1 ? argv[1] : "";
    const char *a = argc > 2 ? argv[2] : "";
    long n = argc > 2 ? atol(argv[argc - 1]) : 0;
    if (strcmp(what, "fork") == 0) {
        return forks(n);
    } else if (strcmp(what, "mem") == 0) {
        return memory(n);
    } else if (strcmp(what, "child-mem") == 0) {
        return child_memory(n);
    } else if (strcmp(what, "fill") == 0) {
        return fill(a, n);
    } else if (strcmp(what, "inode") == 0) {
        return inodes(a, n);
    } else if (strcmp(what, "fd") == 0) {
        return descriptors(n);
    } else if (strcmp(what, "sockets") == 0) {
        return sockets();
    } else if (strcmp(what, "flood") == 0) {
        return flood(1, n);
    } else if (strcmp(what, "flood-log") == 0) {
        return flood(2, n);
    } else if (strcmp(what, "buffers") == 0) {
        return buffers(n);
    } else if (strcmp(what, "orphan") == 0) {
        return orphans();
    } else if (strcmp(what, "stubborn") == 0) {
        return stubborn();
    } else if (strcmp(what, "suspend") == 0) {
        return suspends();
    } else if (strcmp(what, "ipc") == 0) {
        return ipc();
    } else if (strcmp(what, "leave") == 0) {
        return leave(n);
    } else if (strcmp(what, "queues") == 0) {
        queues();
    } else if (strcmp(what, "signals") == 0) {
        signals_of_users(n);
    } else if (strcmp(what, "names") == 0) {
        return odd_names();
    } else if (strcmp(what, "cookie") == 0) {
        return cookie();
    } else if (strcmp(what, "spin") == 0) {
        return spin(n);
    }
    printf("probe_abuse: what?\n");
    return 2;
}
