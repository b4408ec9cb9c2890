/*
 * callback - call-backs, the HTTP requests that report a run's end to a receiver. This header has
 * the parser of a job document's "callbacks", the retry schedule, the signature, and the check of
 * a receiver's address.
 *
 * Deliveries follow Standard Webhooks 1.0 (github.com/standard-webhooks/standard-webhooks, spec/
 * standard-webhooks.md): the headers webhook-id, webhook-timestamp and webhook-signature, and the
 * waits of its section "Retry schedule". 2xx is success, 410 turns the receiver off, and any other
 * status, even a redirect, is retried. Pure.
 */
#ifndef AGENT_TRIGGERS_CALLBACK_H
#define AGENT_TRIGGERS_CALLBACK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/triggers/triggers.h"
#include "common/buf.h"
#include "common/egress.h"
#include "common/err.h"
#include "common/json.h"

enum {
    TRIGGER_CALLBACKS_MAX = 8, /* call-backs per run */
    TRIGGER_URL_MAX = 2048,
    TRIGGER_CALLBACK_TRIES = 10,
    TRIGGER_CALLBACK_WAIT_MAX_S = 86400, /* a longer Retry-After is cut to this */
};

/* Bit flags: which outcomes of a run a receiver wants reported. */
enum {
    TRIGGER_CALLBACK_SUCCEEDED = 1,
    TRIGGER_CALLBACK_FAILED = 2, /* any outcome other than success */
    TRIGGER_CALLBACK_ENDED = 3,
};

/* The secret with the address of the cluster's default receiver. It is no valid name, so no job
 * can read it, and no tenant can write it. */
#define TRIGGER_DEFAULT_SECRET "_notify"

struct trigger_callback {
    char url[TRIGGER_URL_MAX + 1];         /* accepted by trigger_callback_parse_url(), or "" */
    char url_secret[TRIGGER_NAME_MAX + 1]; /* without url: the secret that has the URL */
    char secret[TRIGGER_NAME_MAX + 1];     /* name of the signing secret; "": unsigned */
    unsigned on;
    bool is_chat;
};

struct trigger_callbacks {
    size_t n;
    struct trigger_callback items[TRIGGER_CALLBACKS_MAX];
};

/* The parts of a URL. target points into the URL's text. */
struct trigger_url {
    bool tls;
    char host[EGRESS_NAME_CAP]; /* a name, or an address without brackets */
    uint16_t port;
    struct str target; /* path and query; empty means "/" */
};

/* Parses a receiver's URL: http or https, a host, and optionally a port, path and query, all in
 * printable ASCII. A user or a fragment is not allowed. Returns 0, or -EINVAL with a message in e.
 */
int trigger_callback_parse_url(struct str text, struct trigger_url *ret, struct err *e);

/* Parses [{"url" or "url_secret", "secret", "format", "on"}]. On -EINVAL, field
 * names the bad member ("callbacks[1].url") and e has the reason. */
int trigger_callbacks_parse(const struct json *v, struct trigger_callbacks *ret, char field[64],
                            struct err *e);

/* What the HTTP status of a receiver's response means. Status 0 stands for no response. */
enum trigger_callback_verdict {
    TRIGGER_CALLBACK_DELIVERED,
    TRIGGER_CALLBACK_GONE, /* 410: do not send to this receiver again */
    TRIGGER_CALLBACK_AGAIN,
};
enum trigger_callback_verdict trigger_callback_classify_status(int status);

/* Computes the wait after failed try number `tries` (1, 2, …): 5 s, 5 min, 30 min, then 2, 5, 10,
 * 14, 20 and 24 h. `random` (any 64 bits) adds up to 10 % of jitter either way. The wait is at
 * least retry_after_s (0: the response had no Retry-After). Returns false when no tries are left.
 */
bool trigger_callback_get_retry_delay(unsigned tries, uint64_t random, uint64_t retry_after_s,
                                      uint64_t *ret_ms);

/* Appends the value of the webhook-signature header: "v1,<base64>" for each line of the secret (the
 * new key and the one being rotated out), separated by spaces. A line that could be either the key
 * or its base64 form gives two signatures. Returns 0, -EINVAL (no usable key) or -ENOMEM. */
int trigger_callback_sign(struct str secret, struct str id, int64_t now_s, struct str body,
                          struct buf *out, struct err *e);

/* Returns true for a public internet address. Not public are this machine, private and link-local
 * networks, the ranges for documentation, benchmarks and multicast (IANA's special-purpose
 * registries, RFC 6890), and any of these embedded in an IPv6 address (mapped, NAT64, 6to4). kind
 * is EGRESS_IP4 or EGRESS_IP6. */
bool trigger_is_public_address(enum egress_kind kind, const uint8_t *addr);

#endif
