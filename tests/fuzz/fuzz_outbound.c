/* The text as a proxy's URL and as no_proxy: nothing of it can add a line to a request. */
#include <string.h>

#include "common/insist.h"
#include "common/outbound.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct outbound o;
    const struct str text = { (const char *)data, size };
    AUTO_BUF struct buf line = BUF_INIT(4096);

    o.tls = (struct outbound_proxy){ .host = "proxy" };
    if (outbound_proxy_parse(text, &o.tls, NULL) == 0) {
        INSIST(o.tls.port != 0 && o.tls.host[0] != '\0' && strpbrk(o.tls.host, "\r\n /") == NULL);
        outbound_authorization_write(&line, &o.tls);
        INSIST(line.len == 0 || str_find(buf_str(&line), '\r') == (ptrdiff_t)line.len - 2);
    }
    (void)str_copy(o.no_proxy, sizeof o.no_proxy, text);
    (void)outbound_proxy_for(&o, true, "a.example.org", 443);
    (void)outbound_proxy_for(&o, true, "10.1.2.3", 443);
    INSIST(outbound_proxy_for(&o, true, "::1", 443) == NULL);
    return 0;
}
