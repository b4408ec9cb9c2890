/* Creates a client's TLS context from a file of certificate authorities. */
#include <fcntl.h>

#include "common/loop/tls.h"
#include "common/sys/sys_file.h"

enum { AUTHORITIES_MAX = 4 << 20 };

int tls_context_of_file(const char *path, struct tls_context **ret, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(AUTHORITIES_MAX);
    const int rc = sys_read_file(AT_FDCWD, path, AUTHORITIES_MAX, &text, e);
    const struct tls_config config = { .foreign = true, .ca = buf_str(&text) };

    return rc == 0 ? tls_context_new(&config, ret, e) : rc;
}
