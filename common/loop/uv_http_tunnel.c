/* TLS through a proxy: sends CONNECT (RFC 9110, 9.3.6) after connecting and before the handshake.
 */
#include <errno.h>

#include "common/loop/http_client_internal.h"

void http_tunnel_begin(struct http_link *l)
{
    AUTO_BUF struct buf head = BUF_INIT(HTTP_CALL_HEAD_MAX);
    const struct http_place *p = l->place;

    (void)buf_adds(&head, "CONNECT ");
    outbound_address_write(&head, p->host, p->port);
    (void)buf_adds(&head, " HTTP/1.1\r\nHost: ");
    outbound_address_write(&head, p->host, p->port);
    (void)buf_adds(&head, "\r\n");
    outbound_authorization_write(&head, p->proxy);
    l->state = HTTP_LINK_TUNNEL;
    if (buf_adds(&head, "\r\n") != 0) {
        http_link_lost(l, -ENOBUFS, "the request to the proxy for %s is too large", p->host);
        return;
    }
    const uv_buf_t iov = loop_buf(head.data, head.len);
    http1_expect_no_body(l->parser);
    http_link_write(l, &iov, 1);
    http_link_reading(l);
}

/* Parses the proxy's response. In TLS the client sends first, so no bytes follow the response's
 * head. */
void http_tunnel_read(struct http_link *l, const char *p, size_t n)
{
    struct err e = { .code = 0 };
    struct str body;
    size_t used = 0;
    const int rc = http1_feed(l->parser, p, n, &used, &body, &e);

    if (rc == HTTP1_MORE) {
        return;
    }
    const int status = rc == HTTP1_HEAD ? http1_head(l->parser)->status : 0;
    const char *name = HTTP_LINK_TEXT(l->place);
    if (status / 100 == 2) {
        http1_reset(l->parser);
        http_link_handshake(l);
    } else if (status == 0) {
        http_link_lost(l, -EPROTO, "connect to %s: the proxy's answer is not HTTP: %s", name,
                       err_text(&e));
    } else {
        http_link_lost(l, -ECONNREFUSED, "connect to %s: the proxy answers %d%s", name, status,
                       status == 401 || status == 407 ? " (check the account in the proxy URL)"
                                                      : "");
    }
}
