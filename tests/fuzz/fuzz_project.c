/* The files of a project that a push parses: git's index and configuration, and the lists of pip,
 * uv and npm. The input is each of them in turn. A list is always an input of the install. */
#include <stddef.h>
#include <stdint.h>

#include "agent/cli/push/cli_git.h"
#include "agent/cli/push/cli_install.h"
#include "common/insist.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static int read_input(void *arg, const char *path, struct buf *out, struct err *e)
{
    return buf_addstr(out, *(const struct str *)arg);
}

static void try_list(const char *name, struct str text)
{
    const char *const paths[] = { "", name, "a.txt", "b.whl", "uv.lock" };
    struct cli_folder folder;

    cli_folder_init(&folder);
    for (size_t i = 0; i < ARRAY_LEN(paths); i++) {
        const struct cli_entry x = { .type = i == 0 ? USTAR_DIR : USTAR_FILE };
        INSIST(cli_folder_add(&folder, &x, str_of(paths[i]), STR("")) == 0);
    }
    cli_folder_at(&folder, 0)->end = ARRAY_LEN(paths);
    const struct cli_install install = { .tool = cli_install_suggest_tool(&folder) };
    INSIST(cli_install_mark_inputs(&install, &folder, read_input, &text, NULL) == 0);
    INSIST((cli_folder_at(&folder, 1)->layers & CLI_INSTALL_INPUTS) != 0);
    cli_folder_release(&folder);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str text = { (const char *)data, size };
    struct cli_git_index index;
    const int rc = cli_git_index_parse(text, CLI_GIT_SHA1, &index, NULL);

    INSIST(!cli_git_index_has(&index, STR("lib")) || rc == 0);
    INSIST(cli_git_index_find(&index, STR("lib")).hash.n == 0 || rc == 0);
    cli_git_index_release(&index);
    INSIST(cli_git_config_get(text, "excludesFile", STR("")).n <= size);
    try_list("requirements.txt", text);
    try_list("package.json", text);
    try_list("pyproject.toml", text);
    return 0;
}
