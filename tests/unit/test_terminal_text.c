/* What a terminal gets of a job's output, however that is cut into pieces. */
#include "agent/cli/cli_internal.h"
#include "tests/lib/cases.h"

TEST(colours_pass_and_commands_are_shown)
{
    const struct str sent =
        STR("\033[1;31mred\033[0m\r\033[K\t\xc2\xa7 \033]52;c;eA==\a\033[2J\xc2\x9b"
            "6n\033\033c\n");

    for (size_t cut = 0; cut <= sent.n; cut++) {
        AUTO_BUF struct buf shown = BUF_INIT(256);
        struct cli_terminal_text t = { .len = 0 };
        cli_terminal_text_add(&t, str_slice(sent, 0, cut), &shown);
        cli_terminal_text_add(&t, str_slice(sent, cut, sent.n), &shown);
        assert_string_equal(
            buf_cstr(&shown),
            "\033[1;31mred\033[0m\r\033[K\t\xc2\xa7 ^[]52;c;eA==^G^[[2J\\u009b6n^[^[c\n");
    }
}
