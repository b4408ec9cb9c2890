/* Issues the certificate of a node in a managed cluster (one that makes its own keys). The node
 * signs it itself, with the key of the cluster's certificate authority. */
#include <errno.h>
#include <string.h>

#include "agent/daemon/secrets.h"
#include "common/digest.h"
#include "common/insist.h"
#include "common/sys/sys_cert.h"
#include "common/sys/sys_keyring.h"

enum { OWN_PLACES = 7 };

/* The names and addresses that the certificate will be valid for. All of http.names fit. */
struct names {
    char texts[SETTINGS_LIST_MAX + OWN_PLACES * SETTINGS_TEXT_MAX]; /* each ends with a NUL */
    size_t texts_len;
    const char *v[SYS_CERT_SANS_MAX];
    size_t len;
};
_Static_assert(SETTINGS_LIST_MAX / 2 + OWN_PLACES <= SYS_CERT_SANS_MAX, "names of one letter");

/* Adds the host of "HOST[:PORT]", unless no client can connect to such a host. */
static void host_add(struct names *names, struct str place)
{
    char *host = names->texts + names->texts_len;
    uint16_t port = 0;

    if (outbound_host_parse(place, 0, host, sizeof names->texts - names->texts_len, &port) == 0 &&
        !str_among(str_of(host), "0.0.0.0 ::") && sys_cert_san_ok(host)) {
        names->v[names->len++] = host;
        names->texts_len += strlen(host) + 1;
    }
}

int daemon_secrets_issue(const struct keyring *ring, const struct settings *s, const char *address,
                         struct daemon_secrets *ret, struct err *e)
{
    const char *const places[OWN_PLACES] = { KEYRING_TLS_NAME, "localhost", "127.0.0.1",
                                             "[::1]",          address,     s->http.listen,
                                             s->http.advertise };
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
               ? err_set(e, -ENOMEM, "cannot create this node's certificate")
               : rc;
}
