#include "common/sys/sys_settings.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/mem.h"
#include "common/sys/sys_fd.h"
#include "common/sys/sys_file.h"
#include "common/sys/sys_outbound.h"
#include "common/sys/sys_user.h"

#define MAIN_NAME "agent.conf"

enum { FILES_MAX = 1 + SYS_SETTINGS_CONF_D_MAX };

/* The configuration files: the main file first, then those of conf.d. */
struct files {
    size_t len;
    char *paths[FILES_MAX];
    struct buf texts[FILES_MAX];
};

static void files_release(struct files *f)
{
    for (size_t i = 0; i < f->len; i++) {
        mem_free(f->paths[i]);
        buf_release(&f->texts[i]);
    }
}

#define AUTO_FILES __attribute__((cleanup(files_release)))

static void files_add(struct files *f, const char *path)
{
    char *copy = mem_strdup(path);
    buf_init(&f->texts[f->len], CONF_FILE_MAX);
    f->paths[f->len++] = copy;
}

/* --- finding the files --- */

static bool has_conf_d(const char *absolute)
{
    return absolute[0] == '/' && str_ends(str_of(absolute), "/agent/" MAIN_NAME);
}

/* Stores the absolute form of path in ret, without resolving its last component, which may be a
 * link. Returns true if it ends in /agent/agent.conf, the only case in which the directory conf.d
 * beside the file is read too. */
static bool beside_conf_d(const char *path, char ret[PATH_MAX])
{
    char dir[PATH_MAX];
    char real[PATH_MAX];
    const char *slash = strrchr(path, '/');
    const char *name = slash != NULL ? slash + 1 : path;

    if (has_conf_d(path)) {
        return str_copy(ret, PATH_MAX, str_of(path)) == 0;
    }
    return snprintf(dir, sizeof dir, "%.*s.", (int)(name - path), path) < PATH_MAX &&
           realpath(dir, real) != NULL && snprintf(ret, PATH_MAX, "%s/%s", real, name) < PATH_MAX &&
           has_conf_d(ret);
}

int sys_settings_path(const char *path, char ret[PATH_MAX])
{
    if (beside_conf_d(path, ret) || realpath(path, ret) != NULL) {
        return 0;
    }
    ret[0] = '\0';
    return -errno;
}

/* Opens path for reading, treating the directory `root` as "/" unless it is AT_FDCWD. Does not wait
 * for the writer of a pipe. Returns the descriptor or -Exxx. */
static int open_in(int root, const char *path, int flags)
{
    if (root != AT_FDCWD) {
        return sys_open_beneath(root, path, O_RDONLY | O_NONBLOCK | flags, 0, SYS_IN_ROOT);
    }
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC | flags);
    return fd < 0 ? -errno : fd;
}

static int list_entries(DIR *dir, const char *dir_path, struct files *f, struct err *e)
{
    char path[PATH_MAX];

    while (true) {
        errno = 0;
        const struct dirent *entry = readdir(dir);
        if (entry == NULL) {
            return errno == 0 ? 0 : err_set(e, -errno, "cannot read '%s'", dir_path);
        }
        if (entry->d_name[0] == '.' || !str_ends(str_of(entry->d_name), ".conf")) {
            continue;
        }
        if (f->len == FILES_MAX) {
            return err_say(e, -EINVAL, "'%s' holds more than %d *.conf files: merge some of them",
                           dir_path, SYS_SETTINGS_CONF_D_MAX);
        }
        if (snprintf(path, sizeof path, "%s/%s", dir_path, entry->d_name) >= PATH_MAX) {
            return err_set(e, -ENAMETOOLONG, "cannot open '%s' in '%s'", entry->d_name, dir_path);
        }
        files_add(f, path);
    }
    return 0;
}

static int path_order(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

/* Appends the paths of the files in conf.d, sorted, after the main file's path. */
static int list_conf_d(int root, const char *path, struct files *f, struct err *e)
{
    char absolute[PATH_MAX];
    char dir_path[PATH_MAX];

    if (root == AT_FDCWD) {
        (void)sys_settings_path(path, absolute);
        path = absolute;
    }
    if (!has_conf_d(path)) {
        return 0;
    }
    (void)snprintf(dir_path, sizeof dir_path, "%.*sconf.d", (int)(strlen(path) - strlen(MAIN_NAME)),
                   path);
    AUTO_FD int fd = open_in(root, dir_path, O_DIRECTORY);
    if (fd == -ENOENT || fd == -ENOTDIR) {
        return 0;
    }
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    if (dir == NULL) {
        return err_set(e, fd < 0 ? fd : -errno, "cannot open '%s'", dir_path);
    }
    (void)fd_take(&fd);
    int r = list_entries(dir, dir_path, f, e);
    (void)closedir(dir);
    qsort(f->paths + 1, f->len - 1, sizeof *f->paths, path_order);
    return r;
}

/* --- reading the files --- */

static int read_regular(int root, const char *path, struct buf *text, struct err *e)
{
    AUTO_FD int fd = open_in(root, path, 0);
    struct stat st;

    if (fd < 0 || fstat(fd, &st) < 0) {
        return err_set(e, fd < 0 ? fd : -errno, "cannot open '%s'", path);
    }
    if (!S_ISREG(st.st_mode)) {
        return err_say(e, -EINVAL, "'%s' is not a regular file", path);
    }
    for (;;) {
        char piece[4096];
        ssize_t got = sys_read(fd, piece, sizeof piece);
        if (got <= 0) {
            return got == 0 ? 0 : err_set(e, (int)got, "cannot read '%s'", path);
        }
        int r = buf_add(text, piece, (size_t)got);
        if (r != 0) {
            return r == -ENOBUFS
                       ? err_say(e, -EFBIG, "'%s' is larger than %d bytes", path, CONF_FILE_MAX)
                       : err_set(e, r, "cannot read '%s'", path);
        }
    }
}

static const char *find_text(const struct buf *text, const char *part)
{
    return memmem(text->data, text->len, part, strlen(part));
}

bool sys_settings_upgrade_text(struct buf *text)
{
    static const char line[] = "\nminority_wait = 1h\n";
    static const char mark[] = "\n" SYS_SETTINGS_OWN_FORMAT;
    _Static_assert(sizeof mark <= sizeof line, "the text does not grow");

    if (!str_starts(buf_str(text), SYS_SETTINGS_OWN_MARK) || find_text(text, mark) != NULL ||
        find_text(text, "\nmanaged = yes\n") == NULL || find_text(text, line) == NULL) {
        return false;
    }
    const size_t at = (size_t)(find_text(text, line) - text->data);
    const size_t rest = at + strlen(line);
    memcpy(text->data + at, mark, strlen(mark));
    memmove(text->data + at + strlen(mark), text->data + rest, text->len - rest);
    text->len -= sizeof line - sizeof mark;
    text->data[text->len] = '\0';
    return true;
}

void sys_settings_upgrade_file(const char *path)
{
    AUTO_BUF struct buf text = BUF_INIT(CONF_FILE_MAX);
    char main_path[PATH_MAX];
    char own[PATH_MAX + sizeof SYS_SETTINGS_OWN_FILE];
    struct stat st;

    if (!beside_conf_d(path, main_path)) {
        return;
    }
    (void)snprintf(own, sizeof own, "%.*s" SYS_SETTINGS_OWN_FILE,
                   (int)(strlen(main_path) - strlen(MAIN_NAME)), main_path);
    if (lstat(own, &st) == 0 && S_ISREG(st.st_mode) &&
        read_regular(AT_FDCWD, own, &text, NULL) == 0 && sys_settings_upgrade_text(&text)) {
        (void)sys_write_file_atomic(AT_FDCWD, own, text.data, text.len, st.st_mode & 0777, NULL);
    }
}

static int files_read(int root, const char *path, struct files *f, struct err *e)
{
    files_add(f, path);

    /* The file that a user names may be a pipe, as in "agent config check /dev/stdin". */
    int r = root == AT_FDCWD ? sys_read_file(AT_FDCWD, path, CONF_FILE_MAX, &f->texts[0], e)
                             : read_regular(root, path, &f->texts[0], e);
    if (r == 0) {
        r = list_conf_d(root, path, f, e);
    }
    for (size_t i = 1; r == 0 && i < f->len; i++) {
        r = read_regular(root, f->paths[i], &f->texts[i], e);
        (void)sys_settings_upgrade_text(&f->texts[i]);
    }
    return r;
}

int sys_settings_read(int root, const char *path, const char *const *overrides,
                      size_t overrides_len, struct settings *ret, struct err *e)
{
    AUTO_FILES struct files f = { .len = 0 };
    struct settings_file list[FILES_MAX] = { { .name = NULL } };
    int r = path != NULL ? files_read(root, path, &f, e) : 0;

    for (size_t i = 0; i < f.len; i++) {
        list[i] = (struct settings_file){ f.paths[i], buf_str(&f.texts[i]) };
    }
    AUTO_BUF struct buf join = BUF_INIT(2 * (size_t)SETTINGS_LIST_MAX);
    AUTO_MEM const char **all = mem_calloc(overrides_len + 2, sizeof *all);
    const char *variable = getenv(SETTINGS_JOIN_VARIABLE);
    const char *role = getenv(SYS_SETTINGS_ROLE_VARIABLE);
    size_t len = 0;
    if (r != 0) {
        return r;
    }
    if (variable != NULL && variable[0] != '\0') {
        if (buf_addf(&join, "--cluster.join=%s", variable) != 0) {
            return err_say(e, -EINVAL, SETTINGS_JOIN_VARIABLE " is longer than %d bytes",
                           SETTINGS_LIST_MAX);
        }
        all[len++] = buf_cstr(&join);
    }
    if (role != NULL && role[0] != '\0') {
        if (!str_among(str_of(role), "full runner")) {
            return err_say(e, -EINVAL, SYS_SETTINGS_ROLE_VARIABLE " takes full or runner");
        }
        all[len++] = strcmp(role, "full") == 0 ? "--node.role=full" : "--node.role=runner";
    }
    for (size_t i = 0; i < overrides_len; i++) {
        all[len++] = overrides[i];
    }
    return settings_parse_files(list, f.len, all, len, ret, e);
}

int sys_settings_load(const char *path, const char *const *overrides, size_t overrides_len,
                      struct settings *ret, struct err *e)
{
    AUTO_MEM struct settings *s = mem_alloc(sizeof *s);
    int r = sys_settings_read(AT_FDCWD, path, overrides, overrides_len, s, e);
    if (r != 0) {
        return r;
    }
    if (s->node.name[0] == '\0') {
        if (gethostname(s->node.name, sizeof s->node.name) < 0 || s->node.name[0] == '\0') {
            return err_say(e, -EINVAL, "the machine has no host name: set node.name");
        }
        s->node.name[sizeof s->node.name - 1] = '\0';
        r = settings_check(s, e);
        if (r != 0) {
            return err_prefix(e, "the host name is not a valid node name, set node.name");
        }
    }
    sys_outbound_read(&s->outbound);
    *ret = *s;
    return 0;
}

void sys_settings_doubts(const char *path, void (*fn)(const char *sentence))
{
    AUTO_FILES struct files f = { .len = 0 };
    AUTO_BUF struct buf doubts = BUF_INIT(CONF_FILE_MAX);
    struct str line;

    if (path == NULL || files_read(AT_FDCWD, path, &f, NULL) != 0) {
        return;
    }
    for (size_t i = 0; i < f.len; i++) {
        conf_doubts(&settings_table, f.paths[i], buf_str(&f.texts[i]), &doubts);
    }
    struct str rest = buf_str(&doubts);
    while (str_split(&rest, '\n', &line)) {
        char sentence[512];
        (void)snprintf(sentence, sizeof sentence, "%.*s", STR_ARG(line));
        fn(sentence);
    }
}

int sys_settings_db_dir(const struct settings *s, struct err *e)
{
    uint32_t uid = 0;
    uint32_t gid = 0;
    int rc = sys_user_find(s->node.user, &uid, &gid, e);

    rc = rc == 0 ? sys_mkdirs(AT_FDCWD, s->node.data_dir, 0711, e) : rc;
    if (rc != 0) {
        return rc;
    }
    AUTO_FD int data = open(s->node.data_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    const bool is_there =
        data >= 0 && fchmod(data, 0711) == 0 && (mkdirat(data, "db", 0700) == 0 || errno == EEXIST);
    return is_there && fchownat(data, "db", uid, gid, AT_SYMLINK_NOFOLLOW) == 0
               ? 0
               : err_set(e, -errno, "cannot make '%s/db'", s->node.data_dir);
}
