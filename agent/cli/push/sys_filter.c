#include "agent/cli/push/sys_filter.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/insist.h"
#include "common/sys/sys.h"
#include "common/text.h"

static int read_rules(struct cli_ignore *to, int dir, const char *name, size_t dir_len,
                      struct err *e)
{
    AUTO_BUF struct buf raw = BUF_INIT(CLI_IGNORE_BYTES_MAX + 1);
    AUTO_BUF struct buf text = BUF_INIT((size_t)2 * CLI_IGNORE_BYTES_MAX);
    int rc = sys_read_file(dir, name, CLI_IGNORE_BYTES_MAX, &raw, e);

    rc = rc != 0 ? rc : text_to_utf8(buf_str(&raw), &text, e);
    return rc != 0 ? rc : cli_ignore_add(to, dir_len, buf_str(&text), e);
}

/* ---- git's own files ---- */

/* Opens the directory `name`, or the directory whose path the file `name` has. Submodules and
 * linked work trees have such files. Returns -1 if there is neither. */
static int open_git_dir(int dir, const char *name)
{
    AUTO_BUF struct buf text = BUF_INIT(PATH_MAX + 1);
    char path[PATH_MAX];
    const int fd = openat(dir, name, O_PATH | O_DIRECTORY | O_CLOEXEC);

    if (fd >= 0 || errno != ENOTDIR || sys_read_file(dir, name, PATH_MAX, &text, NULL) != 0) {
        return fd;
    }
    const size_t skip = str_starts(buf_str(&text), "gitdir:") ? strlen("gitdir:") : 0;
    return str_copy(path, sizeof path, str_trim(str_slice(buf_str(&text), skip, SIZE_MAX))) == 0
               ? openat(dir, path, O_PATH | O_DIRECTORY | O_CLOEXEC)
               : -1;
}

static int open_variable(const char *name)
{
    const char *path = cli_variable(name);

    return path != NULL ? open(path, O_PATH | O_DIRECTORY | O_CLOEXEC) : -1;
}

static void append_config(int dir, const char *name, struct buf *config)
{
    (void)sys_read_file(dir, name, CLI_IGNORE_BYTES_MAX, config, NULL);
    (void)buf_addc(config, '\n');
}

/* Adds the global excludes and those of the repository, and appends git's configuration. Any of
 * these files may be missing. */
static void read_excludes(struct cli_filter *f, int repository, size_t dir_len, struct buf *config)
{
    AUTO_FD int home = open_variable("HOME");
    AUTO_FD int xdg = open_variable("XDG_CONFIG_HOME");
    char path[PATH_MAX];

    xdg = xdg >= 0 ? xdg : openat(home, ".config", O_PATH | O_DIRECTORY | O_CLOEXEC);
    append_config(xdg, "git/config", config);
    append_config(home, ".gitconfig", config);
    append_config(repository, "config", config);
    const struct str named = cli_git_config_get(buf_str(config), "excludesFile", STR("git/ignore"));
    const bool in_home = str_starts(named, "~/");
    if (str_copy(path, sizeof path, str_slice(named, in_home ? 2 : 0, SIZE_MAX)) == 0) {
        (void)read_rules(&f->git_all, in_home ? home : xdg, path, dir_len, NULL);
    }
    (void)read_rules(&f->git_all, repository, "info/exclude", dir_len, NULL);
}

/* Returns 1 if the directory is the top of a work tree, 0 if not, or -Exxx. */
static int read_repository(struct cli_filter *f, int dir, size_t dir_len,
                           struct cli_git_index *index, struct err *e)
{
    AUTO_BUF struct buf config = BUF_INIT((size_t)4 * CLI_IGNORE_BYTES_MAX);
    AUTO_BUF struct buf file = BUF_INIT(CLI_GIT_INDEX_MAX + 1);
    AUTO_FD int own = open_git_dir(dir, ".git");

    if (own < 0) {
        return 0;
    }
    AUTO_FD int common = open_git_dir(own, "commondir");
    read_excludes(f, common >= 0 ? common : own, dir_len, &config);
    const struct str hash = cli_git_config_get(buf_str(&config), "objectFormat", STR("sha1"));
    int rc = sys_read_file(own, "index", CLI_GIT_INDEX_MAX, &file, e);
    if (rc == 0) {
        rc = cli_git_index_parse(buf_str(&file),
                                 str_eqs(hash, "sha256") ? CLI_GIT_SHA256 : CLI_GIT_SHA1, index, e);
    }
    if (rc != 0 && rc != -ENOENT && !f->has_dockerignore) {
        return err_prefix(e,
                          ".gitignore could leave out tracked files (add a .dockerignore), because "
                          "git's index of './%.*s' cannot be read",
                          (int)dir_len, f->path);
    }
    return 1;
}

int cli_filter_enter(struct cli_filter *f, int dir, size_t dir_len, struct cli_verdict *v,
                     struct cli_git_index *index, struct err *e)
{
    const int is_top = read_repository(f, dir, dir_len, index, e);
    struct stat st;

    if (is_top < 0) {
        return is_top;
    }
    if (is_top == 1) {
        v->index = index;
        v->index_at = dir_len;
    }
    /* Git does not follow a .gitignore that is a symbolic link. */
    if (fstatat(dir, ".gitignore", &st, AT_SYMLINK_NOFOLLOW) != 0 || !S_ISREG(st.st_mode)) {
        return 0;
    }
    (void)read_rules(&f->git_all, dir, ".gitignore", dir_len, NULL);
    return f->has_dockerignore || read_rules(&f->git, dir, ".gitignore", dir_len, e) == 0
               ? 0
               : err_prefix(e, "%.*s.gitignore", (int)dir_len, f->path);
}

void cli_filter_leave(struct cli_filter *f, size_t dir_len)
{
    cli_ignore_leave(&f->git, dir_len);
    cli_ignore_leave(&f->git_all, dir_len);
}

/* ---- above the folder ---- */

/* Opens the directory that the first n bytes of an absolute path name. */
static int open_above(const char *path, size_t n)
{
    char above[PATH_MAX];

    (void)str_copy(above, sizeof above, n != 0 ? (struct str){ path, n } : STR("/"));
    return open(above, O_PATH | O_DIRECTORY | O_CLOEXEC);
}

/* Returns the length of the longest prefix of this absolute path that is a git work tree, or -1. */
static ptrdiff_t find_work_tree(struct str path)
{
    for (ptrdiff_t n = (ptrdiff_t)path.n; n >= 0;
         n = str_rfind(str_slice(path, 0, (size_t)n), '/')) {
        AUTO_FD int fd = open_above(path.p, (size_t)n);
        if (fd >= 0 && faccessat(fd, ".git", F_OK, 0) == 0) {
            return n;
        }
    }
    return -1;
}

/* If the folder `dir` is inside a git work tree, adds the rules of the directories above it. If
 * they ignore the folder itself, such as dist/, they are dropped: the user has overruled them by
 * naming it. */
static int read_rules_above(struct cli_filter *f, const char *dir, struct cli_verdict *v,
                            struct err *e)
{
    struct cli_ignore *const sets[] = { &f->git, &f->git_all };
    char real[PATH_MAX];

    if (realpath(dir, real) == NULL) {
        return err_set(e, -errno, "cannot find the folder's path");
    }
    const ptrdiff_t top = find_work_tree(str_of(real));
    struct str rest = top >= 0 ? str_slice(str_of(real), (size_t)top + 1, SIZE_MAX) : STR("");
    struct str name;
    while (str_split(&rest, '/', &name)) {
        AUTO_FD int fd = open_above(real, (size_t)top + f->top_len);
        const int rc = fd >= 0 ? cli_filter_enter(f, fd, f->top_len, v, &f->above, e) : 0;
        if (rc != 0) {
            return rc;
        }
        memcpy(f->path + f->top_len, name.p, name.n);
        f->top_len += name.n;
        for (size_t i = 0; i < ARRAY_LEN(sets); i++) {
            if (cli_ignore_matches(sets[i], (struct str){ f->path, f->top_len }, true)) {
                cli_ignore_leave(sets[i], 0);
            }
        }
        f->path[f->top_len++] = '/';
    }
    return 0;
}

int cli_filter_open(struct cli_filter *f, int fd, const char *dir, struct cli_verdict *ret,
                    struct err *e)
{
    *f = (struct cli_filter){ .has_dockerignore = faccessat(fd, ".dockerignore", F_OK, 0) == 0 };
    *ret = (struct cli_verdict){ .index = &f->above };
    cli_ignore_init(&f->docker, true);
    cli_ignore_init(&f->container, true);
    cli_ignore_init(&f->git, false);
    cli_ignore_init(&f->git_all, false);
    if (f->has_dockerignore && read_rules(&f->docker, fd, ".dockerignore", 0, e) != 0) {
        return err_prefix(e, ".dockerignore");
    }
    (void)read_rules(&f->container, fd, ".containerignore", 0, NULL);
    return read_rules_above(f, dir, ret, e);
}

void cli_filter_release(struct cli_filter *f)
{
    cli_ignore_release(&f->docker);
    cli_ignore_release(&f->container);
    cli_ignore_release(&f->git);
    cli_ignore_release(&f->git_all);
    cli_git_index_release(&f->above);
}

/* ---- verdicts ---- */

struct cli_verdict cli_filter_judge(const struct cli_filter *f, const struct cli_verdict *parent,
                                    bool is_dir)
{
    const struct str path = str_of(f->path);
    const struct str inside = str_slice(path, f->top_len, SIZE_MAX);
    struct cli_verdict v = *parent;

    v.is_tracked = cli_git_index_has(v.index, str_slice(path, v.index_at, SIZE_MAX));
    v.matches_git = v.matches_git || cli_ignore_matches(&f->git, path, is_dir);
    v.matches_git_all = v.matches_git_all || cli_ignore_matches(&f->git_all, path, is_dir);
    v.is_hidden =
        (v.matches_git_all && !v.is_tracked) || cli_ignore_matches(&f->container, inside, is_dir);
    v.is_left_out = f->has_dockerignore ? cli_ignore_matches(&f->docker, inside, is_dir)
                                        : v.matches_git && !v.is_tracked;
    v.may_have_included = v.is_left_out && is_dir && cli_ignore_may_include(&f->docker, inside);
    return v;
}

bool cli_filter_admits_file(const struct cli_filter *f)
{
    return f->has_dockerignore ? cli_ignore_names_file(&f->docker, str_of(f->path + f->top_len))
                               : cli_ignore_names_file(&f->git, str_of(f->path));
}
