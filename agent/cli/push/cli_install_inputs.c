/*
 * Chooses the files that an install gets. The install sees no other file of the folder. So a file
 * that is missed here makes it fail visibly, and never leaves an outdated layer in use.
 */
#include <errno.h>
#include <string.h>

#include "agent/cli/push/cli_ignore.h"
#include "agent/cli/push/cli_install.h"

enum { LIST_BYTES_MAX = 64 * 1024 * 1024 };

#define WAS_READ (CLI_INSTALL_INPUTS << 1) /* a bit of cli_entry.layers */

struct marking {
    struct cli_folder *folder;
    /* Patterns as in .dockerignore, which also match all that is below a directory. */
    struct cli_ignore inputs;
    struct cli_ignore lists; /* the inputs that may refer to further inputs */
    bool reads_uv_paths;
};

static void add_path(struct cli_ignore *to, struct str dir, struct str path)
{
    AUTO_BUF struct buf line = BUF_INIT((size_t)2 * CLI_IGNORE_PATH_MAX);

    if (path.n != 0) {
        path = str_among(path, ". ./") ? STR("**") : path;
        (void)buf_addf(&line, "/%.*s%.*s", STR_ARG(dir), STR_ARG(path));
        (void)cli_ignore_add(to, 0, buf_str(&line), NULL);
    }
}

/* Adds a path that a list in the directory `dir` names. Some options of pip count from there and
 * others from the top, so both are added. */
static void add_reference(struct cli_ignore *to, struct str dir, struct str path)
{
    add_path(to, dir, path);
    add_path(to, STR(""), path);
}

/* Takes the next word off a line. A quoted word that follows an option may have spaces. The word is
 * empty at the line's end. */
static struct str take_word(struct str *line, struct str previous)
{
    static const char separators[] = " \t\r\"'=,;[]@";
    size_t from = 0;

    while (from < line->n && strchr(separators, line->p[from]) != NULL) {
        from++;
    }
    const bool is_quoted = (str_starts(previous, "-") || str_ends(previous, "path")) && from > 0 &&
                           strchr("\"'", line->p[from - 1]) != NULL;
    size_t to = from;
    while (to < line->n && strchr(is_quoted ? "\"'[" : separators, line->p[to]) == NULL) {
        to++;
    }
    const struct str word = str_slice(*line, from, to - from);
    *line = str_slice(*line, to, SIZE_MAX);
    return word;
}

/* Adds the local paths in one line of a requirements file. In JSON and TOML only "file:" counts. */
static void read_line(struct marking *m, struct str dir, struct str line, bool is_requirements)
{
    struct str option = STR("");

    for (struct str word = take_word(&line, option); word.n != 0 && word.p[0] != '#';
         word = take_word(&line, option)) {
        if (word.n > 2 && str_among(str_slice(word, 0, 2), "-r -c -e -f")) {
            option = str_slice(word, 0, 2);
            word = str_slice(word, 2, SIZE_MAX);
        }
        if (str_starts(word, "file:")) {
            word = str_slice(word, strlen("file:"), SIZE_MAX);
            add_reference(&m->inputs, dir, str_slice(word, 0, (size_t)str_find(word, '#')));
        } else if (is_requirements && str_among(option, "-r --requirement -c --constraint")) {
            add_reference(&m->lists, dir, word);
        } else if (is_requirements &&
                   (str_among(option, "-e --editable -f --find-links") || word.p[0] == '.' ||
                    str_find(word, '/') >= 0 || str_ends(word, ".whl") ||
                    str_ends(word, ".tar.gz") || str_ends(word, ".zip"))) {
            add_reference(&m->inputs, dir, word);
        }
        option = word;
    }
}

/* Adds the paths that uv's tables in a pyproject.toml name: local packages, and flat indexes. */
static void read_uv_paths(struct marking *m, struct str dir, struct str text)
{
    bool is_uv_table = false;
    struct str line;

    for (struct str rest = text; str_split(&rest, '\n', &line);) {
        struct str key = STR("");
        is_uv_table = str_starts(line, "[") ? str_contains(line, "[tool.uv") : is_uv_table;
        for (struct str word = take_word(&line, key);
             is_uv_table && word.n != 0 && word.p[0] != '#'; word = take_word(&line, key)) {
            if (str_among(key, "path {path url find-links") || str_ends(key, ".path")) {
                add_path(&m->inputs, dir, word);
            }
            key = word;
        }
    }
}

/* Adds the local packages that a package.json names without "file:". */
static void add_local_packages(struct marking *m, struct str dir, const struct json *manifest)
{
    struct str path;

    JSON_EACH (list, manifest) {
        if (list->type != JSON_OBJECT ||
            !str_among(list->key, "dependencies devDependencies optionalDependencies overrides")) {
            continue;
        }
        JSON_EACH (v, list) {
            if (json_str(v, &path) && str_matches(path, STR("./* ../* *.tgz *.tar.gz *.tar"))) {
                add_path(&m->inputs, dir, path);
            }
        }
    }
}

/* Adds a package.json's local packages, and a workspace's commands: npm links only those whose
 * files exist. */
static void read_package_json(struct marking *m, struct str dir, struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct str path;

    if (json_parse(text.p, text.n, NULL, &doc, NULL) != 0 || json_root(doc)->type != JSON_OBJECT) {
        return; /* npm names the mistake */
    }
    add_local_packages(m, dir, json_root(doc));
    const struct json *bin = dir.n != 0 ? json_get(json_root(doc), "bin") : NULL;
    const bool has_several = bin != NULL && bin->type == JSON_OBJECT;
    for (const struct json *v = has_several ? bin->child : bin; json_str(v, &path);
         v = has_several ? v->next : NULL) {
        add_path(&m->inputs, dir, path);
    }
}

/* Reads the lists that have not been read. Returns their number, or -Exxx. */
static int read_new_lists(struct marking *m, cli_install_read_fn *read_file, void *arg,
                          struct err *e)
{
    int count = 0;

    for (size_t i = 1; i < cli_folder_len(m->folder); i++) {
        AUTO_BUF struct buf text = BUF_INIT(LIST_BYTES_MAX);
        struct cli_entry *x = cli_folder_at(m->folder, i);
        const struct str path = cli_folder_path(m->folder, x);
        const struct str dir = str_slice(path, 0, (size_t)(str_rfind(path, '/') + 1));
        struct str line;
        if (x->type == USTAR_DIR || (x->layers & WAS_READ) != 0 ||
            !cli_ignore_matches(&m->lists, path, false)) {
            continue;
        }
        x->layers |= WAS_READ | CLI_INSTALL_INPUTS;
        count++;
        if (x->type == USTAR_LINK) {
            add_reference(&m->lists, dir, cli_folder_link(m->folder, x));
        } else if (read_file(arg, path.p, &text, e) != 0) {
            return err_prefix(e, "%s", path.p);
        }
        if (str_eqs(str_slice(path, dir.n, SIZE_MAX), "package.json")) {
            read_package_json(m, dir, buf_str(&text));
        }
        if (m->reads_uv_paths) {
            read_uv_paths(m, dir, buf_str(&text));
        }
        for (struct str rest = buf_str(&text); str_split(&rest, '\n', &line);) {
            read_line(m, dir, line, !str_ends(path, ".json") && !str_ends(path, ".toml"));
        }
    }
    return count;
}

/* Marks the entries that match m->inputs, and forgets those patterns. Returns whether any did. */
static bool mark_matches(struct marking *m)
{
    bool found = false;

    for (size_t i = 1; i < cli_folder_len(m->folder); i++) {
        struct cli_entry *x = cli_folder_at(m->folder, i);
        if (cli_ignore_matches(&m->inputs, cli_folder_path(m->folder, x), x->type == USTAR_DIR)) {
            x->layers |= CLI_INSTALL_INPUTS;
            found = true;
        }
    }
    cli_ignore_leave(&m->inputs, 0);
    return found;
}

static int mark_tool_inputs(struct marking *m, const struct cli_install_tool *tool,
                            cli_install_read_fn *read_file, void *arg, struct err *e)
{
    const char *list = cli_install_find_list(tool, m->folder);

    m->reads_uv_paths = str_eqs(str_of(tool->name), "uv");
    if (list == NULL) {
        return err_say(e, -ENOENT, "the folder has no %s, or %s leaves it out", tool->lists[0],
                       m->folder->ignore_file);
    }
    if (cli_ignore_add(&m->lists, 0, str_of(list), e) != 0 ||
        cli_ignore_add(&m->lists, 0, str_of(tool->more_lists), e) != 0 ||
        cli_ignore_add(&m->inputs, 0, str_of(tool->inputs), e) != 0) {
        return -ENOMEM;
    }
    int rc;
    do {
        rc = read_new_lists(m, read_file, arg, e);
    } while (rc > 0);
    (void)mark_matches(m);
    return rc;
}

static void mark_directories(const struct cli_folder *f)
{
    size_t next_input = SIZE_MAX;

    for (size_t i = cli_folder_len(f); i-- > 0;) {
        struct cli_entry *x = cli_folder_at(f, i);
        if (i == 0 || (x->layers & CLI_INSTALL_INPUTS) != 0 || next_input < x->end) {
            x->layers |= CLI_INSTALL_INPUTS;
            next_input = i;
        }
    }
}

int cli_install_mark_inputs(const struct cli_install *install, struct cli_folder *f,
                            cli_install_read_fn *read_file, void *arg, struct err *e)
{
    struct marking m = { .folder = f };

    cli_ignore_init(&m.inputs, true);
    cli_ignore_init(&m.lists, true);
    int rc = cli_ignore_add(&m.inputs, 0, str_of(install->lock_inputs), e);
    if (rc == 0 && install->tool != NULL) {
        rc = mark_tool_inputs(&m, install->tool, read_file, arg, e);
    }
    for (const struct json *v = json_first(install->members, "files"); rc == 0 && v != NULL;
         v = v->next) {
        add_path(&m.inputs, STR(""), v->u.s);
        if (!mark_matches(&m)) {
            rc = err_say(e, -ENOENT, "files: the folder has no '%.*s', or %s leaves it out",
                         STR_ARG(str_slice(v->u.s, 0, 100)), f->ignore_file);
        }
    }
    mark_directories(f);
    cli_ignore_release(&m.inputs);
    cli_ignore_release(&m.lists);
    return rc;
}
