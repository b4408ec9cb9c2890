/* Tells the user which files of a folder go into the image, and which do not. */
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

static bool is_env_file(struct str path)
{
    return str_starts(str_slice(path, (size_t)(str_rfind(path, '/') + 1), SIZE_MAX), ".env");
}

/* Names the entries that are sent although they are hidden. A directory stands for its files, and
 * .env files come first. */
static void warn_of_hidden(const struct cli_folder *f, const char *dir)
{
    struct names list = { .text = BUF_INIT(PATH_MAX) };

    for (int pass = 0; pass < 2; pass++) {
        for (size_t i = 1; i < cli_folder_len(f);) {
            const struct cli_entry *x = cli_folder_at(f, i);
            const struct str path = cli_folder_path(f, x);
            if (x->is_hidden && is_env_file(path) == (pass == 0)) {
                add_name(&list, path, x->type == USTAR_DIR);
            }
            i = x->is_hidden ? x->end : i + 1;
        }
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

/* A .env that no rule ignores may still have passwords. */
static void note_env_file(const struct cli_folder *f, const char *dir)
{
    const struct cli_entry *x = cli_folder_find_at_top(f, ".env");

    if (x != NULL && !x->is_hidden && x->type == USTAR_FILE) {
        (void)cli_fail(0, "note: folder '%s': .env is sent; if it has passwords, list it in %s",
                       dir, f->ignore_file);
    }
}

void cli_folder_report(const struct cli_ctx *ctx, const struct cli_folder *f, const char *dir)
{
    const bool shows_all = cli_args_has(&ctx->args, "show-files");
    struct names left_out = { .text = BUF_INIT(PATH_MAX) };
    uint64_t bytes = 0;
    size_t files = 0;
    char size[24];

    for (size_t i = 1; i < cli_folder_len(f); i++) {
        const struct cli_entry *x = cli_folder_at(f, i);
        files += x->type != USTAR_DIR ? 1 : 0;
        bytes += x->stamp.size;
        if (shows_all && x->type != USTAR_DIR) {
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
                       files == 1 ? "" : "s", str_fmt_size(size, sizeof size, bytes),
                       left_out.len != 0 ? finish_names(&left_out) : "nothing");
    }
    buf_release(&left_out.text);
    note_env_file(f, dir);
    warn_of_hidden(f, dir);
}
