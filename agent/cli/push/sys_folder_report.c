/* Tells the user which files of a folder go into the image, and which do not. */
#include <errno.h>

#include "agent/cli/push/sys_folder.h"

enum { NAMED_MAX = 6, NAME_SHOWN_MAX = 60 };

/* The first names of a list, and the number of all. */
struct names {
    struct buf text;
    size_t len;
};

static void add_name(struct names *list, struct str path, bool is_dir)
{
    if (list->len++ < NAMED_MAX) {
        const struct str start = str_slice(path, 0, NAME_SHOWN_MAX);
        (void)buf_addf(&list->text, "%s%.*s%s%s", list->len > 1 ? ", " : "", STR_ARG(start),
                       start.n < path.n ? "..." : "", is_dir ? "/" : "");
    }
}

static const char *finish_names(struct names *list)
{
    if (list->len > NAMED_MAX) {
        (void)buf_addf(&list->text, " and %zu more (--show-files)", list->len - NAMED_MAX);
    }
    return buf_cstr(&list->text);
}

int cli_folder_check_credentials(const struct cli_folder *f, struct err *e)
{
    struct names list = { .text = BUF_INIT(PATH_MAX) };
    bool has_tracked = false;
    int rc = 0;

    for (size_t i = 1; i < cli_folder_len(f); i++) {
        if (cli_folder_at(f, i)->is_refused) {
            add_name(&list, cli_folder_path(f, cli_folder_at(f, i)), false);
            has_tracked = has_tracked || cli_folder_at(f, i)->is_tracked;
        }
    }
    if (list.len != 0) {
        rc = err_say(e, -EPERM,
                     "whoever may read images could download these credentials%s; list each in %s "
                     "and use a secret, or write '!PATH' there to send it: %s",
                     has_tracked ? " (git tracks some, but they are not committed: "
                                   "'git rm --cached' lets .gitignore leave those out)"
                                 : "",
                     f->ignore_file, finish_names(&list));
    }
    buf_release(&list.text);
    return rc;
}

/* Names the entries that are sent although they are hidden. A directory stands for its files. */
static void warn_of_hidden(const struct cli_folder *f, const char *dir)
{
    struct names list = { .text = BUF_INIT(PATH_MAX) };

    for (size_t i = 1; i < cli_folder_len(f);) {
        const struct cli_entry *x = cli_folder_at(f, i);
        if (x->is_hidden) {
            add_name(&list, cli_folder_path(f, x), x->type == USTAR_DIR);
        }
        i = x->is_hidden ? x->end : i + 1;
    }
    if (list.len != 0) {
        (void)cli_fail(
            0,
            "warning: folder '%s': sent although git or .containerignore ignores them: %s; "
            "whoever may read images can download them, unless you list them in %s",
            dir, finish_names(&list), f->ignore_file);
    }
    buf_release(&list.text);
}

void cli_folder_report(const struct cli_ctx *ctx, const struct cli_folder *f, const char *dir)
{
    const bool shows_all = cli_args_has(&ctx->args, "show-files");
    struct names left_out = { .text = BUF_INIT(PATH_MAX) };
    uint64_t bytes = 0;
    size_t files = 0;

    for (size_t i = 1; i < cli_folder_len(f); i++) {
        const struct cli_entry *x = cli_folder_at(f, i);
        files += x->type != USTAR_DIR ? 1 : 0;
        bytes += x->stamp.size;
        if (shows_all && x->is_refused) {
            (void)cli_fail(0, "refused: %s", cli_folder_path(f, x).p);
        } else if (shows_all && x->type != USTAR_DIR) {
            (void)cli_fail(0, "sent%s: %s", x->is_hidden ? " although ignored" : "",
                           cli_folder_path(f, x).p);
        }
    }
    for (size_t at = 0; at < f->left_out.len; at += strlen(f->left_out.data + at) + 1) {
        add_name(&left_out, str_of(f->left_out.data + at), false);
        if (shows_all) {
            (void)cli_fail(0, "left out: %s", f->left_out.data + at);
        }
    }
    if (ctx->view.format != CLI_FORMAT_QUIET) {
        (void)cli_fail(0, "folder '%s': the image gets %zu file%s (%s); left out: %s", dir, files,
                       files == 1 ? "" : "s", STR_SIZE_TEXT(bytes),
                       left_out.len != 0 ? finish_names(&left_out) : "nothing");
    }
    buf_release(&left_out.text);
    warn_of_hidden(f, dir);
}
