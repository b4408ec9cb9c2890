/* Any bytes as a secret, a zero byte, and a log: the masked log is no longer than the log, and a
 * secret of one line is masked alike in one piece and byte by byte. */
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include "agent/sandbox/sandbox_mask.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    AUTO_BUF struct buf whole = BUF_INIT(2 * n + 1);
    AUTO_BUF struct buf joined = BUF_INIT(2 * n + 1);
    struct str log = { (const char *)data, n };
    struct sandbox_mask *m = NULL;
    struct str secret;

    if (!str_split(&log, '\0', &secret) || sandbox_mask_add(&m, STR("a"), secret) != 0 ||
        m == NULL) {
        return 0;
    }
    sandbox_mask_text(m, log, &whole);
    for (size_t i = 0; i < log.n; i++) {
        (void)buf_addstr(&joined, sandbox_mask_feed(m, str_slice(log, i, 1), i + 1 == log.n));
    }
    const bool is_one_line = str_find(secret, '\n') < 0 && str_find(secret, '\r') < 0;
    if (whole.len > log.n || (is_one_line && !str_eq(buf_str(&whole), buf_str(&joined)))) {
        abort();
    }
    sandbox_mask_free(m);
    return 0;
}
