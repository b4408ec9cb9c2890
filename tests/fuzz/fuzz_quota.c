/* Quotas as operators write them. */
#include <stdlib.h>
#include <string.h>

#include "agent/runs/leases/quota.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str text = { (const char *)data, size };
    AUTO_BUF struct buf out = BUF_INIT(QUOTA_TEXT_MAX);
    struct quota quotas[2];
    struct err e = { .code = 0 };

    if (quota_parse(text, &quotas[0], &e) == 0) {
        quota_row_write(&out, &quotas[0]);
        if (quota_row_parse(buf_str(&out), QUOTA_NONE, &quotas[1]) != 0 ||
            memcmp(&quotas[0], &quotas[1], sizeof quotas[0]) != 0) {
            abort();
        }
    } else if (e.text[0] == '\0') {
        abort();
    }
    return 0;
}
