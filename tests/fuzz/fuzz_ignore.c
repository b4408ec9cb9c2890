/* .gitignore and .dockerignore. The first line is a path, the rest is the file. A last rule that
 * matches everything decides; and by Docker's rules, a directory that is not walked has nothing to
 * include. */
#include <stddef.h>
#include <stdint.h>

#include "agent/cli/push/cli_ignore.h"
#include "common/insist.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void try_rules(bool docker, struct str path, struct str file)
{
    struct cli_ignore ig;

    cli_ignore_init(&ig, docker);
    if (cli_ignore_add(&ig, 0, file, NULL) == 0) {
        const bool ignored = cli_ignore_matches(&ig, path, false);
        (void)cli_ignore_names_file(&ig, path);
        const ptrdiff_t slash = str_find(path, '/');
        const struct str dir = str_slice(path, 0, slash > 0 ? (size_t)slash : 0);
        if (docker && dir.n != 0 && cli_ignore_matches(&ig, dir, true) &&
            !cli_ignore_may_include(&ig, dir)) {
            INSIST(ignored);
        }
        INSIST(cli_ignore_add(&ig, 0, ignored ? STR("!**") : STR("**"), NULL) == 0);
        INSIST(cli_ignore_matches(&ig, path, false) == !ignored);
        cli_ignore_leave(&ig, 0);
        INSIST(!cli_ignore_matches(&ig, path, true));
    }
    cli_ignore_release(&ig);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str rest = { (const char *)data, size };
    struct str path;

    if (size < CLI_IGNORE_BYTES_MAX / 2 && str_split(&rest, '\n', &path) && path.n != 0 &&
        path.n <= CLI_IGNORE_PATH_MAX && !str_ends(path, "/")) {
        try_rules(false, path, rest);
        try_rules(true, path, rest);
    }
    return 0;
}
