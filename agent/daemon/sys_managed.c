/* Issues the certificate of a node in a managed cluster (one that makes its own keys). The node
 * signs it itself, with the key of the cluster's certificate authority. */
#include <errno.h>
#include <string.h>

#include "agent/daemon/secrets.h"
#include "common/digest.h"
#include "common/insist.h"
#include "common/sys/sys_cert.h"
#include "common/sys/sys_keyring.h"

struct names {
    char texts[SYS_CERT_SANS_MAX][SETTINGS_TEXT_MAX];
    const char *v[SYS_CERT_SANS_MAX];
    size_t len;
};

/* Adds a host name or address to those that the certificate will be valid for. Names that a
 * certificate cannot hold, such as patterns, are skipped. */
static void name_add(struct names *names, struct str name)
{
    if (names->len == SYS_CERT_SANS_MAX || str_eqs(name, "0.0.0.0") || str_eqs(name, "::") ||
        str_copy(names->texts[names->len], SETTINGS_TEXT_MAX, name) != 0 ||
        !sys_cert_san_ok(names->texts[names->len])) {
        return;
    }
    names->v[names->len] = names->texts[names->len];
    names->len++;
}

static void host_add(struct names *names, struct str place)
{
    char host[SETTINGS_TEXT_MAX];
    uint16_t port = 0;

    if (outbound_host_parse(place, 0, host, sizeof host, &port) == 0) {
        name_add(names, str_of(host));
    }
}

int daemon_secrets_issue(const struct keyring *ring, const struct settings *s, const char *address,
                         struct daemon_secrets *ret, struct err *e)
{
    const char *const places[] = { KEYRING_TLS_NAME, "localhost",    "127.0.0.1",      "[::1]",
                                   address,          s->http.listen, s->http.advertise };
    struct names names = { .len = 0 };
    char keys[SEAL_KEYS_TEXT_CAP];

    for (size_t i = 0; i < ARRAY_LEN(places); i++) {
        host_add(&names, str_of(places[i]));
    }
    for (struct str rest = str_of(s->http.names), name; str_split(&rest, ',', &name);) {
        host_add(&names, name);
    }
    const struct sys_cert_request request = { .name = s->node.name,
                                              .sans = names.v,
                                              .sans_len = names.len,
                                              .seconds =
                                                  (unsigned)(s->cluster.certificate_ms / 1000) };
    const int rc = sys_keyring_issue(ring, &request, &ret->items[DAEMON_TLS_CERT],
                                     &ret->items[DAEMON_TLS_KEY], e);
    sys_keyring_trusted(ring, &ret->items[DAEMON_TLS_CLIENT_CA]);
    (void)buf_adds(&ret->items[DAEMON_GOSSIP_KEYS], seal_keys_format(&ring->gossip, keys));
    mem_wipe(keys, sizeof keys);
    return rc == 0 && (buf_error(&ret->items[DAEMON_TLS_CLIENT_CA]) != 0 ||
                       buf_error(&ret->items[DAEMON_GOSSIP_KEYS]) != 0)
               ? err_set(e, -ENOMEM, "make this node's certificate")
               : rc;
}
