/*
 * sys_filter - decides which files of a folder are pushed, by ignore files and git's index.
 *
 * Only files that are part of the project leave a file out: .dockerignore, or else .gitignore. So
 * equal checkouts give equal images. What the user's other ignore files hide gets a warning.
 */
#ifndef AGENT_CLI_PUSH_SYS_FILTER_H
#define AGENT_CLI_PUSH_SYS_FILTER_H

#include "agent/cli/push/cli_git.h"
#include "agent/cli/push/cli_ignore.h"

struct cli_filter {
    /* The current entry's path, relative to the top of the git work tree if there is one. */
    char path[CLI_IGNORE_PATH_MAX + 2];
    size_t top_len; /* the offset in path at which the part inside the folder begins */
    bool has_dockerignore;
    struct cli_ignore docker;    /* .dockerignore */
    struct cli_ignore container; /* .containerignore */
    struct cli_ignore git;       /* the .gitignore files */
    struct cli_ignore git_all;   /* those, after the global excludes and .git/info/exclude */
    struct cli_git_index above;  /* of the work tree that the folder is a subdirectory of */
};

/* The verdict on an entry. The entries of a directory inherit from its verdict. */
struct cli_verdict {
    bool is_left_out;
    bool may_have_included; /* a directory that is left out must still be scanned */
    bool is_hidden;         /* git or .containerignore ignores the entry */
    bool is_tracked;
    bool matches_git, matches_git_all; /* the entry or a directory above it */
    const struct cli_git_index *index; /* of the nearest work tree */
    size_t index_at;                   /* the offset in cli_filter.path of that index's paths */
};

/* Reads the rules that apply to the whole folder, which is open as fd and has the path dir. *ret
 * becomes the folder's own verdict. The caller releases *f, also after a failure. */
int cli_filter_open(struct cli_filter *f, int fd, const char *dir, struct cli_verdict *ret,
                    struct err *e);
void cli_filter_release(struct cli_filter *f);
/* Reads the rules of the open directory that the first dir_len bytes of f->path name. If it is the
 * top of a work tree, such as a submodule, its index goes to *index, which *v then refers to. */
int cli_filter_enter(struct cli_filter *f, int dir, size_t dir_len, struct cli_verdict *v,
                     struct cli_git_index *index, struct err *e);
void cli_filter_leave(struct cli_filter *f, size_t dir_len);
/* Judges the entry f->path, whose directory has the verdict *parent. */
struct cli_verdict cli_filter_judge(const struct cli_filter *f, const struct cli_verdict *parent,
                                    bool is_dir);
/* Does the deciding ignore file name the file f->path with "!"? */
bool cli_filter_admits_file(const struct cli_filter *f);

#endif
