/* Outgoing call-backs: checks a receiver's URL, and reads it from a secret. */
#include <errno.h>

#include "agent/triggers/callbacks/uv_callbacks_internal.h"

int callbacks_check_url(const struct node *n, struct str url, struct err *e)
{
    struct trigger_url u;
    uint8_t addr[16];
    struct str host;
    bool closed = false;
    int rc = trigger_callback_parse_url(url, &u, e);

    if (rc != 0 || n->settings.callbacks.allow_private) {
        return rc;
    }
    host = str_of(u.host);
    if (egress_ip4_parse(host, addr) == 0) {
        closed = !trigger_is_public_address(EGRESS_IP4, addr);
    } else if (egress_ip6_parse(host, addr) == 0) {
        closed = !trigger_is_public_address(EGRESS_IP6, addr);
    } else {
        closed = str_eqs(host, "localhost") || str_ends(host, ".localhost");
    }
    return closed ? err_say(e, -EPERM,
                            "'%.80s' is not a public address: call-backs to it need "
                            "callbacks.allow_private = yes",
                            u.host)
                  : 0;
}

int callbacks_check_secret_url(const struct node *n, struct str url, struct err *e)
{
    const int rc = callbacks_check_url(n, url, e);

    return rc == -EPERM ? err_say(e, rc,
                                  "url has no public address: call-backs to it need "
                                  "callbacks.allow_private = yes")
                        : rc;
}

int callbacks_resolve_url(struct node *n, struct trigger_callback *to, struct trigger_url *ret,
                          struct err *e)
{
    AUTO_WIPED struct buf secret = BUF_INIT(CLUSTER_SECRET_MAX);

    if (to->url_secret[0] != '\0') {
        const int rc = cluster_secret_get(n, str_of(to->url_secret), &secret, e);
        const struct str url = str_trim(buf_str(&secret));
        if (rc != 0) {
            return rc;
        }
        if (callbacks_check_secret_url(n, url, e) != 0) {
            return err_prefix(e, "secret '%s'", to->url_secret);
        }
        (void)str_copy(to->url, sizeof to->url, url);
    }
    return trigger_callback_parse_url(str_of(to->url), ret, e);
}
