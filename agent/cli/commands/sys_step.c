/* `agent submit --step`: finds the caller's directory in the volumes that the step mounts. A step
 * that ran anywhere else would write files that its workflow tool never sees. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/needs.h"
#include "common/volume.h"

static bool has_volume_mark(const char *dir)
{
    return getxattr(dir, VOLUME_ATTRIBUTE, NULL, 0) > 0;
}

/* Refuses a directory that lies below the one which a node has marked as a volume. */
static int check_top_of_volume(struct str name, const char *dir, struct err *e)
{
    char above[PATH_MAX];

    if (has_volume_mark(dir) || str_copy(above, sizeof above, str_of(dir)) != 0) {
        return 0;
    }
    for (char *slash; (slash = strrchr(above, '/')) != NULL && slash != above;) {
        *slash = '\0';
        if (has_volume_mark(above)) {
            return err_say(e, -EINVAL,
                           "'%s' lies inside a volume, and '--volume' needs the volume's own "
                           "directory: %.*s:%s",
                           dir, STR_ARG(name), above);
        }
    }
    return 0;
}

/* Returns 1 if the value of --volume contains cwd, 0 if it does not, or -EINVAL. */
static int contains_dir(const char *value, const char *cwd, struct err *e)
{
    struct str name = { NULL, 0 };
    const char *dir = "";
    char real[PATH_MAX];
    int rc = cli_submit_split_volume(value, &name, &dir, e);

    if (rc != 0 || realpath(dir, real) == NULL || !needs_path_within(str_of(cwd), str_of(real))) {
        return rc;
    }
    struct str given = str_of(dir);
    given.n -= str_ends(given, "/") ? 1 : 0;
    if (!str_eqs(given, real)) {
        return err_say(e, -EINVAL,
                       "'%s' is a symbolic link or leads through one, and '--volume' needs the "
                       "real path: %.*s:%s",
                       dir, STR_ARG(name), real);
    }
    rc = check_top_of_volume(name, real, e);
    return rc != 0 ? rc : 1;
}

static int find_dir(const struct cli_args *a, char dst[PATH_MAX], struct err *e)
{
    const char *value;

    if (getcwd(dst, PATH_MAX) == NULL) {
        return err_set(e, -errno, "cannot find the current directory");
    }
    if (!str_is_utf8(str_of(dst))) {
        return err_say(e, -EINVAL, "the path of the current directory is not UTF-8");
    }
    for (size_t i = 0; (value = cli_args_next(a, "volume", &i)) != NULL;) {
        const int rc = contains_dir(value, dst, e);
        if (rc != 0) {
            return rc < 0 ? rc : 0;
        }
    }
    return err_say(e, -EINVAL,
                   "a step runs in the current directory, whose real path '%s' lies in no "
                   "'--volume NAME:DIR': change to a directory in a volume, or give '--workdir'",
                   dst);
}

/* Returns 0 if there is no such regular file. */
static int64_t read_change_us(const char *path)
{
    struct stat st;

    return path != NULL && stat(path, &st) == 0 && S_ISREG(st.st_mode)
               ? st.st_ctim.tv_sec * 1000000 + st.st_ctim.tv_nsec / 1000
               : 0;
}

/* Make deletes an interrupted target at once, but the step goes on until the cancel reaches it and
 * may create the file again. The file is not deleted here, since it may be .PRECIOUS. */
void cli_rename_unfinished_target(const struct cli_ctx *ctx)
{
    const char *target = cli_args_value(&ctx->args, "target");
    const int64_t changed = read_change_us(target);
    char aside[PATH_MAX + sizeof ".unfinished"];

    if (target == NULL || changed == 0 || changed == ctx->target_changed) {
        return;
    }
    (void)snprintf(aside, sizeof aside, "%s.unfinished", target);
    if (rename(target, aside) == 0) {
        (void)cli_fail(CLI_EXIT_FAILED, "renamed '%s' to '%s'", target, aside);
    } else if (errno != ENOENT) {
        struct err e;
        (void)err_set(&e, -errno, "cannot rename the unfinished '%s'", target);
        (void)cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
}

int cli_prepare_step(struct cli_ctx *ctx, char dst[PATH_MAX], struct err *e)
{
    const struct cli_args *a = &ctx->args;

    if (!cli_args_has(a, "step")) {
        return 0;
    }
    ctx->target_changed = read_change_us(cli_args_value(a, "target"));
    /* JSON would replace such bytes, and the step would then name another file. */
    for (size_t i = 0; i < a->rest_len; i++) {
        if (!str_is_utf8(str_of(a->rest[i]))) {
            return err_say(e, -EINVAL, "the step's argument %zu is not UTF-8", i + 1);
        }
    }
    return cli_args_has(a, "workdir") ? 0 : find_dir(a, dst, e);
}
