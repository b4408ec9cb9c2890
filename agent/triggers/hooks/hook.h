/*
 * hook - verifies the sender of a web hook. There are schemes for the common senders, and a generic
 * one:
 *
 *   github    X-Hub-Signature-256: sha256=<hex>, HMAC over the body; Gitea and Forgejo, too;
 *             Bitbucket: X-Hub-Signature
 *   gitlab    X-Gitlab-Token equals the secret, or a signature as in `standard`
 *   stripe    Stripe-Signature: t=<s>,v1=<hex>[,v1=…], HMAC over "t.body"
 *   slack     X-Slack-Signature: v0=<hex>, HMAC over "v0:<X-Slack-Request-Timestamp>:body"
 *   standard  Standard Webhooks 1.0: webhook-id, webhook-timestamp, webhook-signature: v1,<base64>
 *             (v1a: Ed25519), or svix-id and so on; secrets whsec_<base64>, whpk_<base64>, <base64>
 *   hmac      the document sets the header, algorithm, encoding, prefix and signed parts
 *   bearer    Authorization: Bearer <secret>
 *   basic     Authorization: Basic, with NAME:PASSWORD or only a password as the secret
 *   shopify   X-Shopify-Hmac-Sha256: <base64>, HMAC over the body
 *   graph     Microsoft Graph: clientState in the body equals the secret
 *
 * Signatures are computed over the bytes as received, before anything is parsed, and compared in
 * constant time. A secret may have several lines (the new key and the one being rotated out), and
 * every line is tried. The response does not reveal which part was wrong. Pure.
 */
#ifndef AGENT_TRIGGERS_HOOKS_HOOK_H
#define AGENT_TRIGGERS_HOOKS_HOOK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/digest.h"
#include "common/err.h"
#include "common/http1.h"
#include "common/json.h"
#include "common/str.h"

enum {
    TRIGGER_HOOK_HEADER_MAX = 64, /* bytes of a header's name */
    TRIGGER_HOOK_PREFIX_MAX = 32,
    TRIGGER_HOOK_PARTS_MAX = 8,
    TRIGGER_HOOK_PART_MAX = 80, /* bytes of one signed part's text */
    /* Most keys in one secret. A secret has one key per line, so that an old key and a new one can
     * both be valid. */
    TRIGGER_HOOK_SECRETS_MAX = 8,
    TRIGGER_HOOK_TOLERANCE_S = 300, /* default for how far a signed time may be from now */
    TRIGGER_HOOK_TOLERANCE_MAX_S = 86400,
    /* a longer body is not checked for a sender's endpoint challenge */
    TRIGGER_HOOK_HANDSHAKE_MAX = 4096,
};

enum trigger_hook_kind {
    TRIGGER_HOOK_NONE, /* no verification; never a default, the document must say "none" */
    TRIGGER_HOOK_GITHUB,
    TRIGGER_HOOK_GITLAB,
    TRIGGER_HOOK_STRIPE,
    TRIGGER_HOOK_SLACK,
    TRIGGER_HOOK_STANDARD,
    TRIGGER_HOOK_HMAC,
    TRIGGER_HOOK_BEARER,
    TRIGGER_HOOK_BASIC,
    TRIGGER_HOOK_SHOPIFY,
    TRIGGER_HOOK_GRAPH,
};

/* One part of the text that an `hmac` hook signs: the body, a header's value, or a literal string.
 */
struct trigger_hook_part {
    enum { TRIGGER_PART_TEXT, TRIGGER_PART_BODY, TRIGGER_PART_HEADER } kind;
    char text[TRIGGER_HOOK_PART_MAX + 1];
};

/* How a hook is verified. The struct has no pointers and may be copied. */
struct trigger_hook_rule {
    enum trigger_hook_kind kind;
    uint32_t tolerance_s;
    /* The rest is for TRIGGER_HOOK_HMAC only, except id_header, which any kind may have. "" means
     * not set. */
    char header[TRIGGER_HOOK_HEADER_MAX + 1];
    char prefix[TRIGGER_HOOK_PREFIX_MAX + 1];
    char id_header[TRIGGER_HOOK_HEADER_MAX + 1];
    char time_header[TRIGGER_HOOK_HEADER_MAX + 1];
    enum hmac_algo algo;
    bool base64;
    size_t parts_len; /* 0: only the body is signed */
    struct trigger_hook_part parts[TRIGGER_HOOK_PARTS_MAX];
};

/* Parses a hook's "verify": a name such as "github", or an object {"kind": "hmac", "header": …,
 * "algorithm": "sha256", "encoding": "hex", "prefix": "sha256=", "signed": ["header:X-Time", ".",
 * "body"], "id_header": …, "time_header": …, "tolerance": "5m"}. On -EINVAL, e names the bad
 * member. */
int trigger_hook_rule_parse(const struct json *v, struct trigger_hook_rule *ret, struct err *e);
/* Writes the rule in normalized form, which trigger_hook_rule_parse() can read. */
void trigger_hook_rule_to_json(struct json_w *w, const struct trigger_hook_rule *r);
const char *trigger_hook_get_kind_name(enum trigger_hook_kind kind);

/* A web hook request as received. */
struct trigger_hook_request {
    const struct http1_header *headers;
    size_t headers_len;
    struct str body;
    int64_t now_s; /* wall clock */
};
/* Returns the value of the first header of that name, or an empty slice. */
struct str trigger_hook_get_header(const struct trigger_hook_request *req, const char *name);

/* Verifies a request. Returns 0, -EACCES (signature missing or wrong), -ESTALE (validly signed, but
 * the time is outside the tolerance: a replay or a wrong clock), -ENOMEM, or -EINVAL (the secret
 * has the wrong form for this kind). e is for the node's log, never for the sender. */
int trigger_hook_verify(const struct trigger_hook_rule *r, struct str secret,
                        const struct trigger_hook_request *req, struct err *e);
/* Checks that a token sent without a body (hub.verify_token) equals a line of the secret. Returns
 * the same codes as trigger_hook_verify(). */
int trigger_hook_verify_token(const struct trigger_hook_rule *r, struct str secret,
                              struct str token, struct err *e);

/* ---- identifying a verified delivery: hook_sender.c ---- */

/* Does trigger_hook_identify_delivery() need the parsed payload to identify a delivery under this
 * rule? If not, NULL may be passed as its payload. */
bool trigger_hook_is_id_in_body(const struct trigger_hook_rule *r);

/* The values that identify a delivery, for detecting repeats. They point into the request and the
 * payload. */
struct trigger_hook_known {
    struct str id;     /* empty: the sender gives no id */
    struct str beside; /* distinguishes two events that share an id */
    bool alone;        /* the id suffices; otherwise a repeat must also have the same body */
};
struct trigger_hook_known trigger_hook_identify_delivery(const struct trigger_hook_rule *r,
                                                         const struct trigger_hook_request *req,
                                                         const struct json *payload);
/* Writes the headers as a JSON object with lower-case names. If a name is repeated, the first
 * header wins. Headers that hold a secret, and the queries of URLs such as Referer, are written
 * only if `all` is set. */
void trigger_hook_write_headers_json(const struct trigger_hook_request *req, bool all,
                                     struct json_w *w);
/* Appends the query without parameters that hold a secret: by their name, or because they contain
 * a line of the hook's own secret. */
void trigger_hook_redact_query(struct str query, struct str secret, struct buf *out);
/* Appends the query without those parameters that contain a line of the hook's own secret. */
void trigger_hook_strip_secret(struct str query, struct str secret, struct buf *out);
/* Does the header's name suggest that it holds a secret? */
bool trigger_hook_is_secret_header(struct str name);
/* Is the request only a connection test (a ping), which should start no run? */
bool trigger_hook_is_ping(const struct trigger_hook_request *req);

/* ---- hook_handshake.c ---- */

/* Returns true if a verified delivery is a handshake, by which a sender checks the endpoint before
 * it sends events. out, which must be empty, then gets the expected response: a JSON object or
 * plain text. secret is as for trigger_hook_verify(). */
bool trigger_hook_answer_handshake(const struct trigger_hook_rule *r, struct str secret,
                                   const struct trigger_hook_request *req, struct buf *out);

/* Appends the header lines ("Name: value\r\n" each) that a sender of this kind would send with
 * body. Used by `hook test` and to sign call-backs. id and now_s are the delivery's id and time.
 * Returns -EINVAL if the kind or the secret cannot sign. */
int trigger_hook_sign(const struct trigger_hook_rule *r, struct str secret, struct str id,
                      int64_t now_s, struct str body, struct buf *out, struct err *e);

#endif
