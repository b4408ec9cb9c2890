/* Scans a folder that is to be pushed. */
#include "agent/cli/push/sys_folder.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include "agent/cli/push/sys_credential.h"
#include "agent/cli/push/sys_filter.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { DEPTH_MAX = 200, NAMES_MAX = 256 * 1024 * 1024 };

/* The names by which `agent apply` knows a job's document. */
#define DOCUMENT_NAMES \
    "job.json job.jsonc job.yaml job.yml *.job.json *.job.jsonc *.job.yaml *.job.yml"

struct scan {
    struct cli_folder *folder;
    struct cli_filter filter;
    const char *installed;
    bool omits_documents;
    bool has_document; /* one was left out */
    unsigned depth;
};

struct cli_file_stamp cli_file_stamp_of(const struct stat *st)
{
    const uint64_t second = 1000000000;

    return (struct cli_file_stamp){
        .size = (uint64_t)st->st_size,
        .device = st->st_dev,
        .inode = st->st_ino,
        .mtime_ns =
            (int64_t)((uint64_t)st->st_mtim.tv_sec * second + (uint64_t)st->st_mtim.tv_nsec),
        .ctime_ns =
            (int64_t)((uint64_t)st->st_ctim.tv_sec * second + (uint64_t)st->st_ctim.tv_nsec),
    };
}

/* Is this a .pyc file that Python checks against its source's hash? Only those are safe and useful
 * in an image. Python uses any other without reading the source: if the source's time and size
 * match, or if it was compiled as "unchecked". */
static bool is_checked_pyc(int dir, const char *name)
{
    enum { FLAGS_AT = 4, CHECKED_HASH = 3 }; /* offset and value of the .pyc flags (PEP 552) */
    unsigned char head[FLAGS_AT + 1];
    AUTO_FD int fd = openat(dir, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);

    return fd >= 0 && sys_read_full(fd, head, sizeof head) == sizeof head &&
           head[FLAGS_AT] == CHECKED_HASH;
}

/* Returns a file's type and mode for the image. Files belong to root there, but the job may run as
 * any user. So everyone may read them, and execute what the owner may. No other bit is kept that
 * depends on a umask; a directory with the mode of /tmp was made so on purpose. */
static struct cli_entry entry_of(const struct stat *st)
{
    if (S_ISLNK(st->st_mode)) {
        return (struct cli_entry){ .type = USTAR_LINK, .mode = 0777 };
    }
    if (S_ISDIR(st->st_mode)) {
        const bool is_public = (st->st_mode & 01777) == 01777;
        return (struct cli_entry){ .type = USTAR_DIR, .mode = is_public ? 01777 : 0755 };
    }
    return (struct cli_entry){ .type = USTAR_FILE,
                               .mode = (st->st_mode & 0100) != 0 ? 0755 : 0644,
                               .stamp = cli_file_stamp_of(st) };
}

static int add(struct scan *s, int dir, const char *name, const struct stat *st, struct err *e)
{
    const struct cli_entry x = entry_of(st);
    const char *path = s->filter.path + s->filter.top_len;
    char link[PATH_MAX];
    const ssize_t len = x.type == USTAR_LINK ? readlinkat(dir, name, link, sizeof link) : 0;

    if (len < 0) {
        return err_set(e, -errno, "cannot read the link '%s'", path);
    }
    if (str_starts(str_of(name), ".wh.")) {
        return err_say(e, -EINVAL,
                       "'%s': in an image a name that begins with '.wh.' deletes a file; rename or "
                       "ignore it",
                       path);
    }
    const int rc = cli_folder_add(s->folder, &x, str_of(path), (struct str){ link, (size_t)len });
    if (rc == -ENOBUFS) {
        return err_say(e, -E2BIG, "it has over %d files; leave some out with .dockerignore",
                       CLI_FOLDER_ENTRIES_MAX);
    }
    return rc == 0 ? 0 : err_set(e, rc, "cannot list the files");
}

static int scan_dir(struct scan *s, int dir, size_t dir_len, struct cli_verdict v, struct err *e);

/* Scans the subdirectory `name`, whose own entry was just added to s->folder. With only_if_filled,
 * that entry is removed again if nothing in the subdirectory is included. */
static int scan_subdir(struct scan *s, int dir, const char *name, bool only_if_filled,
                       struct cli_verdict v, struct err *e)
{
    const size_t index = cli_folder_len(s->folder) - 1;
    const size_t len = strlen(s->filter.path);
    AUTO_FD int fd = openat(dir, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    int rc = 0;

    if (fd < 0 && !(only_if_filled && errno == EACCES)) {
        return err_set(e, -errno, "cannot open '%s'", s->filter.path + s->filter.top_len);
    }
    if (s->depth == DEPTH_MAX) {
        return err_say(e, -E2BIG, "directories are nested more than %d deep", DEPTH_MAX);
    }
    if (fd >= 0) {
        s->filter.path[len] = '/';
        s->depth++;
        rc = scan_dir(s, fd, len + 1, v, e);
        s->depth--;
    }
    cli_folder_at(s->folder, index)->end = cli_folder_len(s->folder);
    if (only_if_filled && cli_folder_len(s->folder) == index + 1) {
        s->folder->entries.len -= sizeof(struct cli_entry);
    }
    return rc;
}

static int scan_entry(struct scan *s, int dir, size_t dir_len, const char *name,
                      const struct cli_verdict *above, struct err *e)
{
    const struct str parent = { s->filter.path, dir_len };
    const bool in_pycache = str_ends(parent, "/__pycache__/") || str_eqs(parent, "__pycache__/");
    struct stat st;

    if (dir_len + strlen(name) > CLI_IGNORE_PATH_MAX) {
        return err_say(e, -ENAMETOOLONG, "the path of '%s' has over %d bytes", name,
                       CLI_IGNORE_PATH_MAX);
    }
    memcpy(s->filter.path + dir_len, name, strlen(name) + 1);
    if (fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) != 0) {
        /* A file may vanish during the scan, such as an editor's temporary file. */
        return errno == ENOENT
                   ? 0
                   : err_set(e, -errno, "cannot inspect '%s'", s->filter.path + s->filter.top_len);
    }
    const bool is_dir = S_ISDIR(st.st_mode);
    const struct cli_verdict v = cli_filter_judge(&s->filter, above, is_dir);
    if (in_pycache && !(S_ISREG(st.st_mode) && is_checked_pyc(dir, name))) {
        return 0;
    }
    const bool is_document = s->omits_documents && dir_len == s->filter.top_len && !is_dir &&
                             str_matches(str_of(name), STR(DOCUMENT_NAMES));
    s->has_document = s->has_document || is_document;
    if (is_document || (v.is_left_out && !v.may_have_included) ||
        (!v.is_tracked && str_eq(str_of(name), str_of(s->installed)))) {
        const int rc = buf_addf(&s->folder->left_out, "%s%s%c", s->filter.path + s->filter.top_len,
                                is_dir ? "/" : "", '\0');
        return rc == 0 ? 0 : err_set(e, rc, "cannot list the ignored files");
    }
    if (!is_dir && !S_ISREG(st.st_mode) && !S_ISLNK(st.st_mode)) {
        return cli_fail(0, "warning: '%s' is left out: it is a socket, a FIFO or a device",
                        s->filter.path + s->filter.top_len);
    }
    const int rc = add(s, dir, name, &st, e);
    if (rc != 0) {
        return rc;
    }
    struct cli_entry *x = cli_folder_at(s->folder, cli_folder_len(s->folder) - 1);
    x->is_refused = S_ISREG(st.st_mode) &&
                    cli_is_private_credential(
                        dir, s->filter.path + s->filter.top_len, x->stamp.size,
                        cli_git_index_find(v.index, str_of(s->filter.path + v.index_at))) &&
                    !cli_filter_admits_file(&s->filter);
    x->is_tracked = v.is_tracked;
    x->is_hidden = v.is_hidden;
    return is_dir
               ? scan_subdir(s, dir, name, v.is_left_out || strcmp(name, "__pycache__") == 0, v, e)
               : 0;
}

/* Appends each name in the directory, except .git, with its NUL. Returns the count or -Exxx. */
static ptrdiff_t names_read(int dir, struct buf *names)
{
    AUTO_FD int own = fd_dup(dir, 3);
    DIR *d = own >= 0 ? fdopendir(own) : NULL;
    const struct dirent *x;
    ptrdiff_t n = 0;

    if (d == NULL) {
        return own < 0 ? own : -ENOMEM;
    }
    (void)fd_take(&own);
    for (errno = 0; (x = readdir(d)) != NULL; errno = 0) {
        if (!str_among(str_of(x->d_name), ". .. .git")) {
            (void)buf_add(names, x->d_name, strlen(x->d_name) + 1);
            n++;
        }
    }
    const int rc = errno != 0 ? -errno : buf_error(names);
    (void)closedir(d);
    return rc != 0 ? rc : n;
}

static int name_order(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static int scan_dir(struct scan *s, int dir, size_t dir_len, struct cli_verdict v, struct err *e)
{
    AUTO_BUF struct buf names = BUF_INIT(NAMES_MAX);
    const ptrdiff_t n = names_read(dir, &names);

    if (n < 0) {
        return err_set(e, (int)n, "cannot list './%.*s'", (int)(dir_len - s->filter.top_len),
                       s->filter.path + s->filter.top_len);
    }
    AUTO_MEM const char **sorted = mem_calloc((size_t)n + 1, sizeof *sorted);
    for (size_t i = 0, at = 0; i < (size_t)n; i++) {
        sorted[i] = names.data + at;
        at += strlen(sorted[i]) + 1;
    }
    qsort(sorted, (size_t)n, sizeof *sorted, name_order);
    struct cli_git_index index = { .text = { 0 } };
    int rc = cli_filter_enter(&s->filter, dir, dir_len, &v, &index, e);
    for (size_t i = 0; rc == 0 && i < (size_t)n; i++) {
        rc = scan_entry(s, dir, dir_len, sorted[i], &v, e);
    }
    cli_filter_leave(&s->filter, dir_len);
    cli_git_index_release(&index);
    return rc;
}

int cli_folder_scan(int fd, const char *dir, const char *installed, bool omits_documents,
                    struct cli_folder *f, struct err *e)
{
    struct scan s = { .folder = f, .installed = installed, .omits_documents = omits_documents };
    struct cli_verdict top;
    struct stat st;

    if (fstat(fd, &st) != 0) {
        return err_set(e, -errno, "cannot inspect the folder");
    }
    int rc = cli_filter_open(&s.filter, fd, dir, &top, e);
    f->ignore_file = s.filter.has_dockerignore ? ".dockerignore" : ".gitignore";
    rc = rc != 0 ? rc : add(&s, fd, ".", &st, e);
    rc = rc != 0 ? rc : scan_dir(&s, fd, s.filter.top_len, top, e);
    cli_filter_release(&s.filter);
    if (rc != 0) {
        return rc;
    }
    cli_folder_at(f, 0)->end = cli_folder_len(f);
    if (cli_folder_len(f) == 1 && !s.has_document) {
        return err_say(e, -ENOENT, "it is empty, or %s leaves out all of its files",
                       f->ignore_file);
    }
    return 0;
}
