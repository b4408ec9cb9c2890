/* The rules of .dockerignore. Those of .gitignore are compared with git's own by a system test. */
#include <errno.h>
#include <string.h>

#include "agent/cli/push/cli_ignore.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

static bool ignores(bool docker, const char *file, const char *path)
{
    struct cli_ignore ig;

    cli_ignore_init(&ig, docker);
    assert_int_equal(cli_ignore_add(&ig, 0, str_of(file), NULL), 0);
    const bool ignored = cli_ignore_matches(&ig, str_of(path), false);
    cli_ignore_release(&ig);
    return ignored;
}

TEST(dockers_rules)
{
    static const struct {
        const char *file, *path;
        bool ignored;
    } rows[] = {
        { "*.log", "a.log", true },
        { "*.log", "d/a.log", false },
        { "**/*.log", "a.log", true },
        { "**/*.log", "d/e/a.log", true },
        { "**.log", "d/a.log", true },
        { "*/temp*", "d/temporary/x", true },
        { "*/temp*", "temp", false },
        { "temp?", "temp\xc3\xa4", true },
        { "temp?", "temp", false },
        { "build/", "build", true },
        { " /a/./b/../c \r\n", "a/c/d", true },
        { "a", "ab", false },
        { "a/**", "a/b/c", true },
        { "a/**", "a", false },
        { "a/**/z", "a/z", true },
        { "#a\n", "#a", false },
        { "\xef\xbb\xbf"
          "a",
          "a", true },
        { "[a-c]x", "bx", true },
        { "[^a-c]x", "bx", false },
        { "\\*", "a", false },
        { "docs\n!docs/keep", "docs/keep", false },
        { "docs\n! docs/keep", "docs/other", true },
        { "*\n!src", "src/a/b", false },
        { "*.md\n!README*.md\nREADME-secret.md", "README-secret.md", true },
        { "*.md\nREADME-secret.md\n!README*.md", "README-secret.md", false },
        { ".", "a", false },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        if (ignores(true, rows[i].file, rows[i].path) != rows[i].ignored) {
            fail_msg("'%s' with the rules '%s'", rows[i].path, rows[i].file);
        }
    }
}

TEST(a_malformed_pattern_is_an_error_only_for_docker)
{
    struct cli_ignore ig;
    struct err e;

    cli_ignore_init(&ig, true);
    assert_int_equal(cli_ignore_add(&ig, 0, STR("a\n\n[b\n"), &e), -EINVAL);
    assert_string_equal(e.text, "line 3: the pattern '[b' is malformed");
    cli_ignore_release(&ig);
    assert_false(ignores(false, "[b", "[b"));
}

TEST(many_stars_need_no_backtracking)
{
    char path[CLI_IGNORE_PATH_MAX + 1] = "";

    memset(path, 'a', CLI_IGNORE_PATH_MAX);
    assert_false(ignores(false, "*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*b*", path));
}
