/* Reads the file with the collector's headers, and wipes temporary copies, which may hold
 * credentials. */
#include "agent/otlp/sys_otlp.h"

#include <fcntl.h>

#include "common/sys/sys_file.h"

int otlp_headers_load(const struct settings_otlp *s, struct otlp_headers *ret, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(OTLP_HEADERS_BYTES);
    int rc = s->headers_file[0] != '\0'
                 ? sys_read_file(AT_FDCWD, s->headers_file, OTLP_HEADERS_BYTES, &text, e)
                 : 0;

    rc = rc == 0 ? otlp_headers_parse(buf_str(&text), ret, e) : rc;
    buf_wipe(&text);
    return rc == 0 ? 0 : err_prefix(e, "otlp.headers_file");
}

int otlp_settings_check(const struct settings_otlp *s, struct err *e)
{
    struct otlp_endpoint endpoint;
    struct otlp_headers headers;

    if (s->endpoint[0] == '\0') {
        return 0;
    }
    int rc = otlp_endpoint_parse(str_of(s->endpoint), &endpoint, e);
    rc = rc == 0 ? otlp_headers_load(s, &headers, e) : rc;
    mem_wipe(&headers, sizeof headers);
    return rc;
}
