/* Quotas as operators write them, and claims as other nodes send them. */
#include <stdlib.h>
#include <string.h>

#include "agent/runs/quota.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str text = { (const char *)data, size };
    AUTO_BUF struct buf out = BUF_INIT(QUOTA_TEXT_MAX);
    char prefix[RUN_JOB_CAP];
    struct quota_claim claims[2];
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
    if (quota_claim_parse(text, prefix, &claims[0]) == 0) {
        buf_reset(&out);
        quota_claim_write(&out, prefix, &claims[0]);
        if (quota_claim_parse(buf_str(&out), prefix, &claims[1]) != 0 ||
            memcmp(&claims[0].held, &claims[1].held, sizeof claims[0].held) != 0) {
            abort();
        }
    }
    return 0;
}
