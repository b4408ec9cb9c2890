/* Finds what a project says of its packages in files that its install does not read. */
#include "agent/cli/push/cli_install.h"

#include <errno.h>

#include "common/insist.h"

enum { FILE_BYTES_MAX = 64 * 1024 * 1024, PARENTS_MAX = 8 };

#define MAKE_PATHS_RELATIVE " && sed -i \"s|.*file://$(pwd -P)|.|\" requirements.txt"
/* As for the word npm, the script "prepare" is not run. */
#define NPX "npm pkg delete scripts.prepare; npx -y "
#define PNPM_INSTALL " install --prod --frozen-lockfile --store-dir /tmp/pnpm"
#define PNPM_FILES "pnpm-lock.yaml\npnpm-workspace.yaml\n.pnpmfile.cjs"

/* How to install what a lock file says. The first row that fits counts. */
static const struct foreign_lock {
    const char *tools; /* the words that ignore the file */
    const char *file;
    const char *mark;    /* a text in the file, for formats that need another program; or NULL */
    const char *word;    /* the word that reads it; or */
    const char *export;  /* a command that makes a requirements.txt of it; or */
    const char *command; /* a script that the install runs instead of its own */
    const char *files;   /* lines of patterns for what that script needs */
} foreign_locks[] = {
    { "pip", "uv.lock", .word = "uv" },
    { "pip uv", "poetry.lock",
      .export = "poetry export --without-hashes -o requirements.txt" MAKE_PATHS_RELATIVE },
    { "pip uv", "pdm.lock",
      .export = "pdm export --prod --no-hashes -o requirements.txt" MAKE_PATHS_RELATIVE },
    { "pip uv", "Pipfile.lock", .export = "pipenv requirements > requirements.txt" },
    { "pip uv", "requirements.lock",
      .export = "grep -v '^-e file:.$' requirements.lock > requirements.txt" },
    { "pip uv", "pylock.toml", .command = NULL },
    { "pip uv", "pixi.lock", .command = NULL },
    { "uv", "requirements.txt", .word = "pip" },
    { "npm", "pnpm-lock.yaml", "lockfileVersion: '6.", .command = NPX "pnpm@8" PNPM_INSTALL,
      .files = PNPM_FILES },
    { "npm", "pnpm-lock.yaml",
      .command = NPX "pnpm@10" PNPM_INSTALL " --config.manage-package-manager-versions=false",
      .files = PNPM_FILES },
    { "npm", "yarn.lock", "\n__metadata:",
      .command = "export YARN_NODE_LINKER=node-modules YARN_GLOBAL_FOLDER=/tmp/yarn "
                 "YARN_ENABLE_TELEMETRY=0; " NPX
                 "-p @yarnpkg/cli-dist@4 yarn workspaces focus --all --production",
      .files = "yarn.lock\n.yarnrc.yml\n.yarn\n!.yarn/install-state.gz" },
    { "npm", "yarn.lock",
      .command = NPX "yarn@1 install --production --frozen-lockfile --non-interactive "
                     "--cache-folder /tmp/yarn",
      .files = "yarn.lock\n.yarnrc" },
    { "npm", "bun.lock", .command = NULL },
    { "npm", "bun.lockb", .command = NULL },
};

/* Is the install that of one of these words, and not the user's own command? */
static bool uses_tool(const struct cli_install *install, const char *names)
{
    return install->tool != NULL && str_among(str_of(install->tool->name), names) &&
           json_given(install->members, "command") == NULL;
}

static bool has_own_lock(const struct cli_install *install, const struct cli_folder *f)
{
    return cli_folder_find_at_top(f, install->tool->locks[0]) != NULL ||
           cli_folder_find_at_top(f, install->tool->locks[1]) != NULL;
}

/* Does the file exist and contain the text? */
static bool has_text(cli_install_read_fn *read_file, void *arg, const char *path, const char *text)
{
    AUTO_BUF struct buf file = BUF_INIT(FILE_BYTES_MAX);

    return read_file(arg, path, &file, NULL) == 0 &&
           (text[0] == '\0' || str_contains(buf_str(&file), text));
}

/* ---- lock files ---- */

/* Returns the row of a lock file that the install ignores, or NULL. */
static const struct foreign_lock *find_foreign_lock(const struct cli_install *install,
                                                    const struct cli_folder *f,
                                                    cli_install_read_fn *read_file, void *arg)
{
    for (size_t i = 0; i < ARRAY_LEN(foreign_locks); i++) {
        const struct foreign_lock *lock = &foreign_locks[i];
        if (uses_tool(install, lock->tools) && !has_own_lock(install, f) &&
            cli_folder_find_at_top(f, lock->file) != NULL &&
            (lock->mark == NULL || has_text(read_file, arg, lock->file, lock->mark))) {
            return lock;
        }
    }
    return NULL;
}

static int refuse_lock(const struct foreign_lock *lock, struct buf *ret_line, struct err *e)
{
    const char *cure = str_eqs(str_of(lock->tools), "npm")
                           ? "add a package-lock.json, or set code.install.command"
                           : "export it as requirements.txt, or set code.install.command";

    if (lock->word != NULL) {
        cure = "write the line above in \"code\"";
        (void)buf_addf(ret_line, "\"install\": \"%s\"", lock->word);
    } else if (lock->export != NULL) {
        cure = "use the word pip, and run the line above in the folder whenever the lock changes";
        (void)buf_adds(ret_line, lock->export);
    }
    return err_say(e, -EINVAL, "the install would ignore the versions in %s: %s", lock->file, cure);
}

/* Refuses a requirements.txt that disagrees with a lock beside it, as after a forgotten export. */
static int check_export(const struct cli_folder *f, cli_install_read_fn *read_file, void *arg,
                        struct buf *ret_line, struct err *e)
{
    for (size_t i = 0; i < ARRAY_LEN(foreign_locks); i++) {
        const struct foreign_lock *lock = &foreign_locks[i];
        AUTO_BUF struct buf requirements = BUF_INIT(FILE_BYTES_MAX);
        AUTO_BUF struct buf text = BUF_INIT(FILE_BYTES_MAX);
        struct str line;
        if (!str_among(STR("pip"), lock->tools) || cli_folder_find_at_top(f, lock->file) == NULL) {
            continue;
        }
        int rc = read_file(arg, "requirements.txt", &requirements, e);
        rc = rc != 0 ? rc : read_file(arg, lock->file, &text, e);
        if (rc != 0) {
            return rc;
        }
        rc = cli_install_compare_pins(buf_str(&requirements), buf_str(&text), &line);
        if (rc == -ESTALE) {
            (void)refuse_lock(lock, ret_line, e);
            (void)err_prefix(e, "requirements.txt has '%.*s'", STR_ARG(str_slice(line, 0, 60)));
            return -EINVAL;
        }
        if (rc != 0) {
            return err_set(e, rc, "cannot compare requirements.txt with %s", lock->file);
        }
    }
    return 0;
}

/* ---- builds ---- */

/* Returns the first of the words that is a script in a directory that the folder lacks, or "". */
static struct str find_missing_script(const struct cli_folder *f, struct str words)
{
    struct str word;

    while (str_split(&words, ' ', &word)) {
        const struct str path = str_starts(word, "./") ? str_slice(word, 2, SIZE_MAX) : word;
        const struct str top = str_slice(path, 0, (size_t)str_find(path, '/'));
        char name[64];
        if (top.n < path.n && str_is_name(top) && !str_eqs(top, "node_modules") &&
            (str_ends(path, ".js") || str_ends(path, ".cjs") || str_ends(path, ".mjs")) &&
            str_copy(name, sizeof name, top) == 0 && cli_folder_find_at_top(f, name) == NULL) {
            return path;
        }
    }
    return STR("");
}

void cli_install_warn_of_build(const struct cli_install *install, const struct cli_folder *f,
                               cli_install_read_fn *read_file, void *arg, struct buf *out,
                               struct buf *ret_line)
{
    AUTO_BUF struct buf text = BUF_INIT(FILE_BYTES_MAX);
    AUTO_JSON struct json_doc *doc = NULL;

    if (!uses_tool(install, "npm") || read_file(arg, "package.json", &text, NULL) != 0 ||
        json_parse(text.data, text.len, NULL, &doc, NULL) != 0) {
        return;
    }
    const struct json *scripts = json_get(json_root(doc), "scripts");
    struct str path = find_missing_script(f, json_slice(scripts, "start"));
    path = path.n != 0 ? path : find_missing_script(f, json_slice(json_root(doc), "main"));
    if (path.n == 0 || json_get(scripts, "build") == NULL ||
        json_get(scripts, "postinstall") != NULL) {
        return;
    }
    (void)buf_addf(out, "package.json names %.*s, which is neither sent nor built",
                   STR_ARG(str_slice(path, 0, 200)));
    if (find_foreign_lock(install, f, read_file, arg) != NULL) {
        (void)buf_adds(out, "; give code.install all \"files\", and a \"command\" that installs "
                            "the development packages too and runs the script \"build\"");
        return;
    }
    (void)buf_adds(out, ". Write this in \"code\":");
    (void)buf_addf(ret_line,
                   "\"install\": {\"use\": \"npm\", \"files\": [\".\"], \"command\": \"npm pkg "
                   "delete scripts.prepare; npm %s --include=dev; npm run build; npm prune "
                   "--omit=dev\"}",
                   has_own_lock(install, f) ? "ci" : "install");
}

/* ---- sources of packages ---- */

#define PIP_ADVICE \
    "A private package needs its path in requirements.txt or its index in PIP_INDEX_URL, or pip takes a public package of that name"

static bool names_sources(cli_install_read_fn *read_file, void *arg, const char *path)
{
    static const char *const marks[][2] = {
        { "[tool.uv.sources", "" },  { "[tool.uv.index", "" },     { "[tool.poetry.source", "" },
        { "[tool.pdm.source", "" },  { "[tool.uv]", "\nsources" }, { "[tool.uv]", "\nindex" },
        { "[tool.uv", "index-url" },
    };

    for (size_t i = 0; i < ARRAY_LEN(marks); i++) {
        if (has_text(read_file, arg, path, marks[i][0]) &&
            has_text(read_file, arg, path, marks[i][1])) {
            return true;
        }
    }
    return false;
}

/* Sets *path to the nearest file of this name above the folder that contains the mark. */
static bool find_above(cli_install_read_fn *read_file, void *arg, const char *name,
                       const char *mark, struct buf *path)
{
    for (int levels = 1; levels <= PARENTS_MAX; levels++) {
        buf_reset(path);
        for (int i = 0; i < levels; i++) {
            (void)buf_adds(path, "../");
        }
        if (buf_adds(path, name) == 0 && has_text(read_file, arg, buf_cstr(path), mark)) {
            return true;
        }
    }
    return false;
}

/* Sets *path to the file that defines a Python workspace above the folder. */
static bool find_python_workspace(cli_install_read_fn *read_file, void *arg, struct buf *path)
{
    return find_above(read_file, arg, "pyproject.toml", "[tool.uv.workspace", path) ||
           (find_above(read_file, arg, "pyproject.toml", "\nworkspace", path) &&
            has_text(read_file, arg, buf_cstr(path), "[tool.uv]"));
}

void cli_install_warn_of_sources(const struct cli_install *install, const struct cli_folder *f,
                                 cli_install_read_fn *read_file, void *arg, struct buf *out)
{
    AUTO_BUF struct buf path = BUF_INIT(256);

    /* Without a requirements.txt, install_python.py checks the sources itself. */
    if (!uses_tool(install, "pip") || !has_own_lock(install, f)) {
        return;
    }
    if (names_sources(read_file, arg, "pyproject.toml")) {
        (void)buf_adds(out, "pip ignores the sources in pyproject.toml. " PIP_ADVICE);
    } else if (has_text(read_file, arg, "uv.toml", "index")) {
        (void)buf_adds(out, "pip ignores the sources in uv.toml. " PIP_ADVICE);
    } else if (has_text(read_file, arg, "pdm.toml", "[pypi")) {
        (void)buf_adds(out, "pip ignores the sources in pdm.toml. " PIP_ADVICE);
    }
    if (find_python_workspace(read_file, arg, &path) &&
        names_sources(read_file, arg, buf_cstr(&path))) {
        (void)buf_adds(out, out->len != 0 ? ". " : "");
        (void)buf_addf(out,
                       "pip ignores the sources in %s. " PIP_ADVICE
                       ". Or set code.dir to that workspace, with \"install\": \"uv\"",
                       buf_cstr(&path));
    }
}

/* ---- all that an install must obey ---- */

static bool find_workspace(const struct cli_install *install, cli_install_read_fn *read_file,
                           void *arg, struct buf *path)
{
    if (uses_tool(install, "npm")) {
        return find_above(read_file, arg, "package.json", "\"workspaces\"", path) ||
               find_above(read_file, arg, "pnpm-workspace.yaml", "packages", path);
    }
    return find_python_workspace(read_file, arg, path);
}

int cli_install_obey_lock(struct cli_install *install, const struct cli_folder *f,
                          cli_install_read_fn *read_file, void *arg, struct buf *ret_line,
                          struct err *e)
{
    AUTO_BUF struct buf path = BUF_INIT(256);

    if (uses_tool(install, "pip") && has_own_lock(install, f)) {
        return check_export(f, read_file, arg, ret_line, e);
    }
    if (!uses_tool(install, "pip uv npm") || has_own_lock(install, f)) {
        return 0;
    }
    const struct foreign_lock *lock = find_foreign_lock(install, f, read_file, arg);
    if (lock != NULL && lock->command != NULL) {
        install->lock_script = lock->command;
        install->lock_inputs = lock->files;
        return 0;
    }
    if (lock != NULL) {
        return refuse_lock(lock, ret_line, e);
    }
    if (find_workspace(install, read_file, arg, &path)) {
        return err_say(
            e, -EINVAL,
            "the folder lies in the workspace of %s. The install would get neither its lock nor its packages, and take public ones of their names: set code.dir to that workspace, or give the folder a %s of its own",
            buf_cstr(&path), install->tool->locks[0]);
    }
    if (uses_tool(install, "uv") && (has_text(read_file, arg, "pyproject.toml", "[tool.poetry") ||
                                     has_text(read_file, arg, "pyproject.toml", "[tool.pdm"))) {
        return err_say(e, -EINVAL,
                       "uv ignores the dependencies and sources that pyproject.toml has for Poetry "
                       "or PDM: use the word pip, which checks them, or add a uv.lock");
    }
    return 0;
}
