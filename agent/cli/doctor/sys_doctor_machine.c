/* The checks of `agent doctor` for clock, disk, memory, limits, user, port and data directory. */
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/sysinfo.h>
#include <sys/timex.h>
#include <sys/vfs.h>
#include <time.h>
#include <unistd.h>

#include "agent/cli/doctor/sys_doctor.h"
#include "common/insist.h"
#include "common/num.h"
#include "common/sys/sys.h"
#include "common/sys/sys_user.h"

enum {
    JUMP_US = 5000, /* allowed drift between wall and monotonic clock during PAUSE_MS */
    PAUSE_MS = 50,
    SYNCS = 9,
    SYNC_SLOW_US = 20 * 1000,
    NOFILE_WANTED = 65536,
    IDS_PER_SLOT = 65536,
    /* assumed if node.slots is not set: the most runs that a node can execute at once */
    SLOTS_GUESS = 4096,
};

static const char *reason(int code)
{
    const char *text = strerrordesc_np(code < 0 ? -code : code);
    return text != NULL ? text : "unknown error";
}

static void clock_row(struct cli_doctor *d)
{
    struct timex t = { .modes = 0 };
    int state = adjtimex(&t);
    int64_t before = sys_wall_us() - (int64_t)sys_mono_us();
    sys_sleep_ms(PAUSE_MS);
    int64_t jump = sys_wall_us() - (int64_t)sys_mono_us() - before;
    jump = jump < 0 ? -jump : jump;
    if (jump > JUMP_US) {
        cli_doctor_note(d, CLI_CHECK_CLOCK, CLI_WARN, "it jumped by %lld ms just now",
                        (long long)(jump / 1000));
    } else if (state == TIME_ERROR || (t.status & STA_UNSYNC) != 0) {
        cli_doctor_note(d, CLI_CHECK_CLOCK, CLI_WARN,
                        "the kernel does not report the clock as synchronised");
    } else {
        cli_doctor_note(d, CLI_CHECK_CLOCK, CLI_OK, "synchronised, error at most %ld ms",
                        (long)t.maxerror / 1000);
    }
}

static void sync_row(struct cli_doctor *d, const char *path)
{
    static const char block[4096];
    uint64_t took[SYNCS];
    AUTO_FD int fd = open(path, O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    if (fd < 0) {
        cli_doctor_note(d, CLI_CHECK_SYNC, geteuid() == 0 ? CLI_WARN : CLI_SKIPPED,
                        "no file could be made in %s: %s", path, reason(errno));
        return;
    }
    for (size_t i = 0; i < SYNCS; i++) {
        uint64_t start = sys_mono_us();
        if (sys_write_full(fd, block, sizeof(block)) != 0 || fdatasync(fd) != 0) {
            cli_doctor_note(d, CLI_CHECK_SYNC, CLI_BAD, "fdatasync in %s: %s", path, reason(errno));
            return;
        }
        took[i] = sys_mono_us() - start;
    }
    qsort(took, SYNCS, sizeof(took[0]), num_order);
    uint64_t median = took[SYNCS / 2];
    cli_doctor_note(d, CLI_CHECK_SYNC, median > SYNC_SLOW_US ? CLI_WARN : CLI_OK,
                    "fdatasync of 4 KiB: %.2f ms (median of %d), %.2f ms at most",
                    (double)median / 1e3, SYNCS, (double)took[SYNCS - 1] / 1e3);
}

static void disk_row(struct cli_doctor *d, const struct settings *s, const char *path)
{
    struct statfs fs;
    if (statfs(path, &fs) != 0) {
        cli_doctor_note(d, CLI_CHECK_DISK, CLI_BAD, "%s: %s", path, reason(errno));
        return;
    }
    uint64_t unit = (uint64_t)fs.f_bsize;
    uint64_t left = (uint64_t)fs.f_bavail * unit;
    const char *name = cli_doctor_fs_name((unsigned long)fs.f_type);
    bool few_inodes = fs.f_files > 0 && fs.f_ffree < 100000;
    bool short_of = left < s->store.min_free_bytes || few_inodes;
    cli_doctor_note(d, CLI_CHECK_DISK, short_of ? CLI_WARN : CLI_OK, "%s free of %s on %s (%s)%s",
                    STR_SIZE_TEXT(left), STR_SIZE_TEXT((uint64_t)fs.f_blocks * unit), path,
                    name != NULL ? name : "unknown file system", few_inodes ? ", few inodes" : "");
}

static void memory_row(struct cli_doctor *d)
{
    struct sysinfo info;
    if (sysinfo(&info) != 0) {
        return;
    }
    uint64_t unit = info.mem_unit;
    uint64_t available = ((uint64_t)info.freeram + info.bufferram) * unit;
    AUTO_BUF struct buf text = BUF_INIT(16 * 1024);
    if (sys_read_file(AT_FDCWD, "/proc/meminfo", 16 * 1024, &text, NULL) == 0) {
        struct str rest = buf_str(&text);
        struct str line;
        while (str_split(&rest, '\n', &line)) {
            struct str number = str_slice(line, sizeof("MemAvailable:") - 1, line.n);
            uint64_t kib = 0;
            if (str_starts(line, "MemAvailable:") && str_ends(number, " kB") &&
                str_u64(str_trim(str_slice(number, 0, number.n - 3)), &kib) == 0) {
                available = kib * 1024;
            }
        }
    }
    cli_doctor_note(d, CLI_CHECK_MEMORY, available < (256ULL << 20) ? CLI_WARN : CLI_OK,
                    "%s available of %s", STR_SIZE_TEXT(available),
                    STR_SIZE_TEXT((uint64_t)info.totalram * unit));
}

static void files_row(struct cli_doctor *d)
{
    struct rlimit r;
    if (getrlimit(RLIMIT_NOFILE, &r) == 0) {
        cli_doctor_note(d, CLI_CHECK_FILES, r.rlim_max < NOFILE_WANTED ? CLI_WARN : CLI_OK,
                        "hard limit %llu", (unsigned long long)r.rlim_max);
    }
}

/* Warns if the kernel sends core dumps to a socket (core_pattern "@..."). RLIMIT_CORE keeps a job's
 * secrets out of core files and core handlers ("|..."), but not out of such a socket. */
static void core_row(struct cli_doctor *d)
{
    char text[256] = "";
    (void)sys_read_text(AT_FDCWD, "/proc/sys/kernel/core_pattern", text, sizeof(text));
    if (text[0] == '@') {
        cli_doctor_note(d, CLI_CHECK_CORE, CLI_WARN, "go to a socket: %.128s", text);
    } else if (text[0] == '|' && geteuid() == 0 &&
               setrlimit(RLIMIT_CORE, &(struct rlimit){ 1, 1 }) != 0) {
        cli_doctor_note(d, CLI_CHECK_CORE, CLI_WARN,
                        "go to a program, because root may not raise the core limit from 0 to 1");
    } else {
        cli_doctor_note(d, CLI_CHECK_CORE, CLI_OK, "sandbox.core_bytes says how much is kept");
    }
}

static void pressure_row(struct cli_doctor *d)
{
    const bool there = access("/proc/pressure/memory", R_OK) == 0;
    cli_doctor_note(d, CLI_CHECK_PRESSURE, there ? CLI_OK : CLI_WARN, "%s",
                    there ? "of processors, memory and disks" : "is switched off in this kernel");
}

static void user_row(struct cli_doctor *d, const struct settings *s)
{
    uint32_t uid;
    uint32_t gid;
    if (sys_user_find(s->node.user, &uid, &gid, NULL) != 0) {
        cli_doctor_note(d, CLI_CHECK_USER, CLI_BAD, "there is no user '%s' (node.user)",
                        s->node.user);
    } else if (uid == 0) {
        cli_doctor_note(d, CLI_CHECK_USER, CLI_BAD, "'%s' (node.user) is root", s->node.user);
    } else {
        cli_doctor_note(d, CLI_CHECK_USER, CLI_OK, "%s (uid %u)", s->node.user, uid);
    }
}

static void ids_row(struct cli_doctor *d, const struct settings *s)
{
    static const char *const files[] = { "/etc/subuid", "/etc/subgid" };
    uint64_t base = s->sandbox.uid_base;
    uint64_t slots = s->node.slots != 0 ? s->node.slots : SLOTS_GUESS;
    /* Each sandbox has a slot with its own range of ids. Add the slots of workers, which are
     * separate from those of runs. */
    slots += slots + settings_idle_workers(s, slots);
    uint64_t len = (slots + 1) * IDS_PER_SLOT;
    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        AUTO_BUF struct buf text = BUF_INIT(1024 * 1024);
        char owner[64];
        if (sys_read_file(AT_FDCWD, files[i], 1024 * 1024, &text, NULL) == 0 &&
            cli_doctor_subid_meets(buf_str(&text), base, len, owner)) {
            cli_doctor_note(d, CLI_CHECK_IDS, CLI_WARN, "%s gives '%s' ids from %llu on as well",
                            files[i], owner, (unsigned long long)base);
            return;
        }
    }
    cli_doctor_note(d, CLI_CHECK_IDS, CLI_OK, "%llu and on, up to %llu slots",
                    (unsigned long long)base, (unsigned long long)slots);
}

static void data_dir_row(struct cli_doctor *d, const struct settings *s)
{
    struct stat st;
    const char *dir = s->node.data_dir;
    if (stat(dir, &st) != 0) {
        if (errno == ENOENT) {
            cli_doctor_note(d, CLI_CHECK_DATA_DIR, CLI_OK, "%s will be made", dir);
        } else {
            cli_doctor_note(d, CLI_CHECK_DATA_DIR, CLI_BAD, "%s: %s", dir, reason(errno));
        }
    } else if (!S_ISDIR(st.st_mode)) {
        cli_doctor_note(d, CLI_CHECK_DATA_DIR, CLI_BAD, "%s is not a directory", dir);
    } else if (st.st_uid != 0 || (st.st_mode & 022) != 0) {
        cli_doctor_note(d, CLI_CHECK_DATA_DIR, CLI_BAD, "%s belongs to uid %u, mode %04o", dir,
                        (unsigned)st.st_uid, (unsigned)(st.st_mode & 07777));
    } else {
        cli_doctor_note(d, CLI_CHECK_DATA_DIR, CLI_OK, "%s, mode %04o", dir,
                        (unsigned)(st.st_mode & 07777));
    }
}

static void port_row(struct cli_doctor *d, const struct settings *s)
{
    char host[256];
    char port_text[8];
    uint16_t port = 0;
    const struct addrinfo hints = { .ai_socktype = SOCK_STREAM,
                                    .ai_flags = AI_PASSIVE | AI_NUMERICSERV };
    struct addrinfo *list = NULL;
    if (settings_addr_split(s->http.listen, host, sizeof(host), &port) != 0) {
        cli_doctor_note(d, CLI_CHECK_PORT, CLI_BAD, "http.listen = %s", s->http.listen);
        return;
    }
    (void)snprintf(port_text, sizeof(port_text), "%u", (unsigned)port);
    int rc = getaddrinfo(host[0] != '\0' ? host : NULL, port_text, &hints, &list);
    if (rc != 0) {
        cli_doctor_note(d, CLI_CHECK_PORT, CLI_BAD, "%s: %s", s->http.listen, gai_strerror(rc));
        return;
    }
    int on = 1;
    AUTO_FD int fd = socket(list->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
    int code = fd >= 0 && bind(fd, list->ai_addr, list->ai_addrlen) == 0 ? 0 : errno;
    freeaddrinfo(list);
    char lock[SETTINGS_PATH_MAX + 8];
    (void)snprintf(lock, sizeof(lock), "%s/lock", s->node.data_dir);
    pid_t agent = code == EADDRINUSE ? sys_lock_holder(AT_FDCWD, lock) : 0;
    if (agent > 0) {
        cli_doctor_note(d, CLI_CHECK_PORT, CLI_OK, "%s: the agent runs (process %d)",
                        s->http.listen, (int)agent);
    } else if (code == EADDRINUSE) {
        cli_doctor_note(d, CLI_CHECK_PORT, CLI_WARN, "%s is in use (a running agent?)",
                        s->http.listen);
    } else if (code != 0) {
        cli_doctor_note(d, CLI_CHECK_PORT, CLI_BAD, "%s: %s", s->http.listen, reason(code));
    } else {
        cli_doctor_note(d, CLI_CHECK_PORT, CLI_OK, "%s is free", s->http.listen);
    }
}

/* The file db/awaited has a line for each other node. */
static void check_minority_wait(struct cli_doctor *d, const struct settings *s)
{
    AUTO_BUF struct buf awaited = BUF_INIT(1 << 20);
    const uint64_t wait_ms = s->cluster.minority_wait_ms;
    char text[SETTINGS_PATH_MAX + 16];
    size_t nodes = 1;

    (void)snprintf(text, sizeof text, "%s/db/awaited", s->node.data_dir);
    (void)sys_read_file(AT_FDCWD, text, awaited.max, &awaited, NULL);
    for (size_t i = 0; i < awaited.len; i++) {
        nodes += awaited.data[i] == '\n';
    }
    if (wait_ms == 0) {
        cli_doctor_note(d, CLI_CHECK_SPLITS, nodes > 1 ? CLI_WARN : CLI_OK,
                        nodes > 1 ? "a minority does not wait" : "no other node is known");
    } else if (nodes == 2) {
        cli_doctor_note(d, CLI_CHECK_SPLITS, CLI_OK,
                        "of two nodes, only the first by name goes on with jobs that have limits");
    } else {
        cli_doctor_note(d, CLI_CHECK_SPLITS, CLI_OK, "a minority waits for %s",
                        wait_ms == UINT64_MAX ? "ever"
                                              : str_put_duration(text, sizeof text, wait_ms));
    }
}

void cli_doctor_machine(struct cli_doctor *d, const struct settings *s, const char *path)
{
    clock_row(d);
    disk_row(d, s, path);
    sync_row(d, path);
    memory_row(d);
    files_row(d);
    core_row(d);
    pressure_row(d);
    user_row(d, s);
    ids_row(d, s);
    data_dir_row(d, s);
    port_row(d, s);
    cli_doctor_tls(d, s);
    check_minority_wait(d, s);
}
