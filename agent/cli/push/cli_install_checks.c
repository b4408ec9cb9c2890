/* Refuses an install that would ignore what a project says of its packages. */
#include "agent/cli/push/cli_install.h"

#include <errno.h>

#include "common/insist.h"

enum { FILE_BYTES_MAX = 64 * 1024 * 1024, PARENTS_MAX = 8 };

#define TEXT_LOCK(file) \
    { "pip uv", file, .export = "grep -v '^-e file:.$' " file " > requirements.txt" },
#define MAKE_PATHS_RELATIVE " && sed -i \"s|.*file://$(pwd -P)|.|\" requirements.txt"
#define SET_COMMAND "set code.install.command"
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
    const char *cure;    /* what else the user can do; or */
    const char *command; /* a script that the install runs instead of its own */
    const char *files;   /* lines of patterns for what that script needs */
} foreign_locks[] = {
    { "pip", "uv.lock", .word = "uv" },
    { "pip uv", "poetry.lock",
      .export = "poetry export --without-hashes -o requirements.txt" MAKE_PATHS_RELATIVE },
    { "pip uv", "pdm.lock",
      .export = "pdm export --prod --no-hashes -o requirements.txt" MAKE_PATHS_RELATIVE },
    { "pip uv", "Pipfile.lock", .export = "pipenv requirements > requirements.txt" },
    CLI_INSTALL_TEXT_LOCKS(TEXT_LOCK) /* a row for each */
    { "pip uv", "pylock.toml",
      .cure = "export it as requirements.txt for the word pip, or " SET_COMMAND },
    { "pip uv", "pixi.lock", .cure = SET_COMMAND },
    { "uv", "requirements.txt", .word = "pip" },
    { "npm", "pnpm-lock.yaml", "lockfileVersion: '6.", .command = NPX "pnpm@8" PNPM_INSTALL,
      .files = PNPM_FILES },
    { "npm", "pnpm-lock.yaml",
      .command = NPX "pnpm@10" PNPM_INSTALL " --config.manage-package-manager-versions=false"
                     " --config.strict-dep-builds=true",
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
    { "npm", "bun.lock", .cure = "add a package-lock.json, or " SET_COMMAND },
    { "npm", "bun.lockb", .cure = "add a package-lock.json, or " SET_COMMAND },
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
    const char *cure = lock->cure;

    if (lock->word != NULL) {
        cure = "write the line above in \"code\"";
        (void)buf_addf(ret_line, "\"install\": \"%s\"", lock->word);
    } else if (lock->export != NULL) {
        cure = "use the word pip, and run the line above in the folder whenever the lock changes";
        (void)buf_adds(ret_line, lock->export);
    }
    return err_say(e, -EINVAL, "the install would ignore the versions in %s: %s", lock->file, cure);
}

/* Refuses a lock that is on disk, but that the install would not get. It gets the target of a link
 * only for a requirements.txt. */
static int check_lock_is_sent(const struct cli_folder *f, const char *name, struct err *e)
{
    const struct cli_entry *x = cli_folder_find_at_top(f, name);

    if (cli_folder_is_left_out(f, name)) {
        return err_say(e, -EINVAL,
                       "the install would ignore the versions in %s, because %s leaves it out: add "
                       "the line !%s at the end of the folder's %s, or delete %s",
                       name, f->ignore_file, name, f->ignore_file, name);
    }
    if (x != NULL && x->type == USTAR_LINK && !str_eqs(str_of(name), "requirements.txt")) {
        return err_say(e, -EINVAL,
                       "the install would ignore the versions in %s, because it is a symbolic "
                       "link: replace it by the file",
                       name);
    }
    return 0;
}

/* npm and uv obey one lock, so another may be left out, as package-lock.json is in a project of
 * Yarn. pip obeys requirements.txt and each lock beside it. */
static int check_locks_are_sent(const struct cli_install *install, const struct cli_folder *f,
                                const struct foreign_lock *found, struct err *e)
{
    int rc = 0;

    if (found != NULL && found->command != NULL) {
        return check_lock_is_sent(f, found->file, e);
    }
    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(install->tool->locks); i++) {
        rc = check_lock_is_sent(f, install->tool->locks[i], e);
    }
    if (has_own_lock(install, f) && !uses_tool(install, "pip")) {
        return rc;
    }
    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(foreign_locks); i++) {
        if (uses_tool(install, foreign_locks[i].tools)) {
            rc = check_lock_is_sent(f, foreign_locks[i].file, e);
        }
    }
    return rc;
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

int cli_install_check_build(const struct cli_install *install, const struct cli_folder *f,
                            cli_install_read_fn *read_file, void *arg, struct buf *ret_line,
                            struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(FILE_BYTES_MAX);
    AUTO_JSON struct json_doc *doc = NULL;

    if (!uses_tool(install, "npm") || read_file(arg, "package.json", &text, NULL) != 0 ||
        json_parse(text.data, text.len, NULL, &doc, NULL) != 0) {
        return 0;
    }
    const struct json *scripts = json_get(json_root(doc), "scripts");
    struct str path = find_missing_script(f, json_slice(scripts, "start"));
    path = path.n != 0 ? path : find_missing_script(f, json_slice(json_root(doc), "main"));
    if (path.n == 0 || json_get(scripts, "build") == NULL ||
        json_get(scripts, "postinstall") != NULL) {
        return 0;
    }
    const char *cure = "give code.install all \"files\", and a \"command\" that installs the "
                       "development packages too and runs the script \"build\"";
    if (install->lock_script == NULL) {
        cure = "write the line above in \"code\"";
        (void)buf_addf(ret_line,
                       "\"install\": {\"use\": \"npm\", \"files\": [\".\"], \"command\": \"npm pkg "
                       "delete scripts.prepare; npm %s --include=dev; npm run build; npm prune "
                       "--omit=dev\"}",
                       has_own_lock(install, f) ? "ci" : "install");
    }
    return err_say(e, -EINVAL,
                   "package.json names %.*s, which is neither sent nor built: %s. If the job does "
                   "not need that file, set a \"command\" that only installs",
                   STR_ARG(str_slice(path, 0, 100)), cure);
}

/* ---- workspaces ---- */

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

/* install_python.py checks a requirements.txt against the folder's own locks and sources. This
 * refuses what that program cannot obey or see. A folder without a pyproject.toml is no member of a
 * workspace. */
static int check_beside_requirements(const struct cli_folder *f, cli_install_read_fn *read_file,
                                     void *arg, struct err *e)
{
    AUTO_BUF struct buf path = BUF_INIT(256);

    if (cli_folder_find_at_top(f, "pixi.lock") != NULL) {
        return err_say(e, -EINVAL,
                       "the install would ignore the versions in pixi.lock: " SET_COMMAND);
    }
    if (cli_folder_find_at_top(f, "pyproject.toml") != NULL &&
        find_python_workspace(read_file, arg, &path) &&
        names_sources(read_file, arg, buf_cstr(&path))) {
        return err_say(e, -EINVAL,
                       "pip would ignore the sources in %s, and take public packages of their "
                       "names: set code.dir to that workspace, with \"install\": \"uv\". If "
                       "requirements.txt needs none of them, set code.install.command to \"pip "
                       "install -r requirements.txt\"",
                       buf_cstr(&path));
    }
    return 0;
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

/* A project may have several locks called pylock.NAME.toml, and nothing says which one applies. */
static int check_named_pylocks(const struct cli_folder *f, struct err *e)
{
    for (size_t i = 1; i < cli_folder_len(f); i = cli_folder_at(f, i)->end) {
        const struct str name = cli_folder_path(f, cli_folder_at(f, i));
        if (str_matches_one(name, STR("pylock.*.toml"))) {
            return err_say(e, -EINVAL,
                           "the install would ignore the versions in %.*s: copy the lock that "
                           "applies to pylock.toml, or " SET_COMMAND,
                           STR_ARG(name));
        }
    }
    return 0;
}

int cli_install_obey_lock(struct cli_install *install, const struct cli_folder *f,
                          cli_install_read_fn *read_file, void *arg, struct buf *ret_line,
                          struct err *e)
{
    AUTO_BUF struct buf path = BUF_INIT(256);

    const struct foreign_lock *lock = find_foreign_lock(install, f, read_file, arg);
    int rc = install->tool != NULL ? check_locks_are_sent(install, f, lock, e) : 0;
    if (rc == 0 && uses_tool(install, "pip uv") &&
        cli_folder_find_at_top(f, "pylock.toml") == NULL &&
        cli_folder_find_at_top(f, "uv.lock") == NULL) {
        rc = check_named_pylocks(f, e);
    }
    if (rc != 0) {
        return rc;
    }
    if (uses_tool(install, "pip") && has_own_lock(install, f)) {
        return check_beside_requirements(f, read_file, arg, e);
    }
    if (!uses_tool(install, "pip uv npm") || has_own_lock(install, f)) {
        return 0;
    }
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
