/* The zip of an upload: what is taken becomes whole blocks of a tar file, within the limit. */
#include <errno.h>
#include <stdint.h>
#include <stdlib.h>

#include "agent/iron/iron_zip.h"
#include "common/ustar.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { BYTES_MAX = 256 * 1024 };

static int keep(void *arg, struct str bytes)
{
    if (buf_addstr(arg, bytes) != 0) {
        abort();
    }
    return 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    /* An entry takes 46 bytes of the zip at least, and six blocks beside its content at most. */
    AUTO_BUF struct buf tar = BUF_INIT(BYTES_MAX + (size / 46 + 1) * 6 * USTAR_BLOCK);
    const struct iron_zip_options options = { .bytes_max = BYTES_MAX, .write = keep, .arg = &tar };
    struct err e = { 0 };
    const int rc = iron_zip_to_tar((struct str){ (const char *)data, size }, &options, &e);

    if (rc == 0 ? tar.len % USTAR_BLOCK != 0 : rc != -EINVAL || e.text[0] == '\0') {
        abort();
    }
    return 0;
}
