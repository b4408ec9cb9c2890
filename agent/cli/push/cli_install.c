#include "agent/cli/push/cli_install.h"

#include <errno.h>

#include "common/insist.h"

/* Members that go to the run's document as they are. Only the first kind can change the layer. */
#define CONTENT_MEMBERS "secrets user"
#define OTHER_MEMBERS "network egress services require memory cpus disk timeout"

static const char cli_install_python[] = {
#embed "install_python.py" suffix(, 0)
};

#define NEXT_LINE(text) "\n" text
#define TEXT_LOCK_LINES CLI_INSTALL_TEXT_LOCKS(NEXT_LINE)
#define FIND_PYTHON "python=$(command -v python3 || echo python)\n"
/* The program is run from /tmp, so that no module of the folder hides one that it imports. */
#define RUN_PYTHON(tool) \
    "printf %s \"$1\" >/tmp/install.py\nexec $python /tmp/install.py " tool " $2"

enum { PIP, UV, NPM };

static const struct cli_install_tool tools[] = {
    /* install_python.py needs Python 3.6. An older one can still install a requirements.txt
     * that has no lock beside it. */
    [PIP] = { .name = "pip",
              .lists = { "requirements.txt", "pyproject.toml" },
              .inputs = "pyproject.toml\nuv.toml\npdm.toml\n"
                        "uv.lock\npoetry.lock\npdm.lock\nPipfile.lock\npylock.toml" TEXT_LOCK_LINES,
              .locks = { "requirements.txt" },
              .script = FIND_PYTHON
              "if $python -c 'import sys; sys.exit(sys.version_info >= (3, 6))'; then\n"
              "    for lock in *.lock pylock.toml requirements?lock.txt; do\n"
              "        [ -e \"$lock\" ] || continue\n"
              "        echo \"obeying $lock needs Python 3.6: set code.install.command\" >&2\n"
              "        exit 1\n"
              "    done\n"
              "    exec $python -m pip install -r requirements.txt\n"
              "fi\n" RUN_PYTHON("pip"),
              .argument = cli_install_python },
    [UV] = { .name = "uv",
             .lists = { "pyproject.toml" },
             .more_lists = "**/pyproject.toml",
             .inputs = "uv.lock\nuv.toml",
             .locks = { "uv.lock" },
             .output = ".venv",
             .script = FIND_PYTHON RUN_PYTHON("uv"),
             .argument = cli_install_python },
    /* The script "prepare" usually needs development packages and sources, which are not there.
     * npm links to a local package without checking that it exists. */
    [NPM] = { .name = "npm",
              .lists = { "package.json" },
              .more_lists = "**/package.json",
              .inputs = "package-lock.json\nnpm-shrinkwrap.json\n.npmrc\npatches",
              .locks = { "package-lock.json", "npm-shrinkwrap.json" },
              .output = "node_modules",
              .script =
                  "while read -r line || [ \"$line\" ]; do\n"
                  "    case $line in *'\"prepare\"'*) has_prepare=1; esac\n"
                  "done <package.json\n"
                  "[ -z \"$has_prepare\" ] || npm pkg delete scripts.prepare\n"
                  "[ -e package-lock.json ] || [ -e npm-shrinkwrap.json ] || verb=install\n"
                  "npm ${verb:-ci} --omit=dev\n"
                  "for link in node_modules/* node_modules/@*/*; do\n"
                  "    [ -L \"$link\" -a ! -e \"$link\" ] || continue\n"
                  "    echo \"the dependency ${link#*/} is outside the folder, or ignored:\" \\\n"
                  "        \"move it into the folder, or put its 'npm pack' there\" >&2\n"
                  "    exit 1\n"
                  "done" },
};

/* These keep caches out of the layer, and questions and advertisements out of the log. */
static const char *const variables[][2] = {
    { "DEBIAN_FRONTEND", "noninteractive" },
    { "PIP_BREAK_SYSTEM_PACKAGES", "1" },
    { "PIP_CACHE_DIR", "/tmp/pip-cache" },
    { "PIP_DISABLE_PIP_VERSION_CHECK", "1" },
    { "PIP_NO_INPUT", "1" },
    { "PIP_ROOT_USER_ACTION", "ignore" },
    { "npm_config_audit", "false" },
    { "npm_config_cache", "/tmp/npm-cache" },
    { "npm_config_fund", "false" },
    { "npm_config_update_notifier", "false" },
};

static bool is_text_list(const struct json *v)
{
    if (v->type != JSON_ARRAY) {
        return false;
    }
    JSON_EACH (item, v) {
        if (item->type != JSON_STRING) {
            return false;
        }
    }
    return true;
}

static int check_members(const struct json *v, struct err *e)
{
    const struct json *command = json_given(v, "command");
    const struct json *files = json_given(v, "files");
    const struct json *env = json_given(v, "env");

    JSON_EACH (m, v) {
        if (!str_among(m->key, "use command files env " CONTENT_MEMBERS " " OTHER_MEMBERS)) {
            return err_say(
                e, -EINVAL,
                "code.install.%.*s: is not known; the members are: use command files env " CONTENT_MEMBERS
                " " OTHER_MEMBERS,
                STR_ARG(str_slice(m->key, 0, 50)));
        }
    }
    if (command == NULL && json_given(v, "use") == NULL) {
        return err_say(e, -EINVAL, "code.install: needs \"use\" (pip, uv or npm) or \"command\"");
    }
    if (command != NULL && command->type != JSON_STRING &&
        !(is_text_list(command) && command->child != NULL)) {
        return err_say(e, -EINVAL,
                       "code.install.command: must be a text for sh, or a list of words");
    }
    if (files != NULL && !is_text_list(files)) {
        return err_say(e, -EINVAL,
                       "code.install.files: must be a list such as [Gemfile, \"vendor/*\"]");
    }
    return env == NULL || env->type == JSON_OBJECT
               ? 0
               : err_say(e, -EINVAL, "code.install.env: must be an object such as {NAME: value}");
}

int cli_install_parse(const struct json *v, struct cli_install *ret, struct err *e)
{
    const bool is_object = v != NULL && v->type == JSON_OBJECT;
    const struct json *use = is_object ? json_given(v, "use") : v;
    struct str word = STR("");
    bool is_wanted = true;

    (void)json_str(use, &word);
    (void)json_bool(v, &is_wanted);
    *ret = (struct cli_install){ .members = NULL };
    if (v == NULL || !is_wanted || (!is_object && str_eqs(word, "none"))) {
        return 0;
    }
    ret->members = v;
    for (size_t i = 0; i < ARRAY_LEN(tools); i++) {
        ret->tool = str_eqs(word, tools[i].name) ? &tools[i] : ret->tool;
    }
    if (use != NULL && ret->tool == NULL) {
        return err_say(e, -EINVAL,
                       "code.install%s: must be pip, uv or npm; for anything else write "
                       "install: {command: \"bundle install\", files: [Gemfile]}",
                       is_object ? ".use" : "");
    }
    return is_object ? check_members(v, e) : 0;
}

static bool gets_all_files(const struct cli_install *install)
{
    const struct json *v = json_first(install->members, "files");

    while (v != NULL && !str_among(v->u.s, ". ./ * **")) {
        v = v->next;
    }
    return v != NULL;
}

static void write_command(const struct cli_install *install, struct json_w *w)
{
    const struct json *command = json_given(install->members, "command");

    if (command != NULL && command->type == JSON_ARRAY) {
        json_kv_value(w, "entrypoint", command);
        return;
    }
    json_kv_arr(w, "entrypoint");
    json_w_cstr(w, "sh");
    json_w_cstr(w, "-ec");
    if (command != NULL) {
        json_w_str(w, command->u.s);
    } else {
        json_w_cstr(w, install->lock_script != NULL ? install->lock_script : install->tool->script);
    }
    if (command == NULL && install->tool->argument != NULL) {
        json_w_cstr(w, "sh");
        json_w_cstr(w, install->tool->argument);
        json_w_cstr(w, gets_all_files(install) ? "all" : "lists");
    }
    json_w_end(w);
}

static void write_env(const struct json *env, struct json_w *w)
{
    json_kv_obj(w, "env");
    for (size_t i = 0; i < ARRAY_LEN(variables); i++) {
        if (json_get(env, variables[i][0]) == NULL) {
            json_kv_cstr(w, variables[i][0], variables[i][1]);
        }
    }
    json_w_members(w, env, "");
    json_w_end(w);
}

void cli_install_write(const struct cli_install *install, const char *image, struct buf *out)
{
    const struct json *members = install->members;
    struct json_w w;

    json_w_begin(&w, out);
    write_command(install, &w);
    write_env(json_given(members, "env"), &w);
    for (const struct json *m = members->type == JSON_OBJECT ? members->child : NULL; m != NULL;
         m = m->next) {
        if (m->type != JSON_NULL && (str_among(m->key, CONTENT_MEMBERS) ||
                                     (image != NULL && str_among(m->key, OTHER_MEMBERS)))) {
            json_w_member(&w, m);
        }
    }
    if (json_given(members, "user") == NULL) {
        json_kv_cstr(&w, "user", "0");
    }
    if (image != NULL && json_given(members, "network") == NULL) {
        json_kv_cstr(&w, "network", "nat");
    }
    if (image != NULL) {
        json_kv_cstr(&w, "image", image);
    }
    json_w_end(&w);
}

const char *cli_install_find_list(const struct cli_install_tool *tool, const struct cli_folder *f)
{
    for (size_t i = 0; i < ARRAY_LEN(tool->lists); i++) {
        if (cli_folder_find_at_top(f, tool->lists[i]) != NULL) {
            return tool->lists[i];
        }
    }
    return NULL;
}

const struct cli_install_tool *cli_install_suggest_tool(const struct cli_folder *f)
{
    if (cli_folder_find_at_top(f, "uv.lock") != NULL &&
        cli_install_find_list(&tools[UV], f) != NULL) {
        return &tools[UV];
    }
    for (size_t i = 0; i < ARRAY_LEN(tools); i++) {
        if (cli_install_find_list(&tools[i], f) != NULL &&
            cli_folder_find_at_top(f, tools[i].output) == NULL) {
            return &tools[i];
        }
    }
    return NULL;
}
