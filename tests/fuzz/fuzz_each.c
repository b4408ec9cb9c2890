/* The scripts of `submit --each`. A line with special characters appears in the assignment at the
 * script's start, and never after it. */
#include <stddef.h>
#include <stdint.h>

#include "agent/cli/cli_each.h"
#include "common/insist.h"

#define LINE "; $(line)"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str script = { (const char *)data, size };
    const struct str words[] = { STR("sh"), script, script };
    AUTO_BUF struct buf out = BUF_INIT(16 * size + 64);

    INSIST(cli_each_find_script(words, ARRAY_LEN(words)) < (ptrdiff_t)ARRAY_LEN(words));
    if (cli_each_write_script(script, STR(LINE), &out, NULL) == 0 && !str_contains(script, LINE)) {
        const size_t assignment = sizeof "agent_line='" LINE "';";
        INSIST(buf_error(&out) == 0);
        INSIST(!str_contains(str_slice(buf_str(&out), assignment, SIZE_MAX), LINE));
    }
    return 0;
}
