/* Any bytes as an image's /etc/ld.so.cache: they are refused, or the copy grows by just the new
 * entries. */
#include <errno.h>

#include "agent/sandbox/sandbox_libraries.h"
#include "common/insist.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    static const char paths[] = "/a/libcuda.so.1\0/b/libcuda.so.1\0/a/libz.so.10\0/a/lib1.so";
    AUTO_BUF struct buf out = BUF_INIT((size_t)2 * SANDBOX_LDCACHE_BYTES_MAX);
    const int rc = sandbox_ldcache_add((struct str){ (const char *)data, n },
                                       (struct str){ paths, sizeof paths }, &out);

    INSIST(rc == 0 || rc == -EBADMSG);
    INSIST(rc != 0 || (out.len >= sizeof paths && out.len <= n + sizeof paths + (size_t)4 * 24));
    return 0;
}
