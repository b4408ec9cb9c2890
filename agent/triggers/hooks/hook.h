/*
 * hook - is this web hook from who it says? Verifiers of the common senders and a generic one.
 *
 *   github    X-Hub-Signature-256: sha256=<hex>, HMAC over the body; Gitea and Forgejo, too;
 *             Bitbucket: X-Hub-Signature
 *   gitlab    X-Gitlab-Token equals the secret, or a signature as in `standard`
 *   stripe    Stripe-Signature: t=<s>,v1=<hex>[,v1=…], HMAC over "t.body"
 *   slack     X-Slack-Signature: v0=<hex>, HMAC over "v0:<X-Slack-Request-Timestamp>:body"
 *   standard  Standard Webhooks 1.0: webhook-id, webhook-timestamp, webhook-signature: v1,<base64>
 *             (v1a: Ed25519), or svix-id and so on; secrets whsec_<base64>, whpk_<base64>, <base64>
 *   hmac      a header, an algorithm, hex or base64, a prefix, the parts that are signed: all given
 *   bearer    Authorization: Bearer <secret>
 *   basic     Authorization: Basic, with NAME:PASSWORD or only a password as the secret
 *   shopify   X-Shopify-Hmac-Sha256: <base64>, HMAC over the body
 *   graph     Microsoft Graph: clientState in the body equals the secret
 *
 * Signatures are made over the bytes as received, before anything is parsed, and compared in
 * constant time; every secret is tried (a secret's text may have several lines: the new one and
 * the one that is being rotated out). The answer says nothing of which part was wrong. Pure.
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
    TRIGGER_HOOK_PART_MAX = 80,     /* bytes of one signed part's text */
    TRIGGER_HOOK_SECRETS_MAX = 8,   /* lines of a secret */
    TRIGGER_HOOK_TOLERANCE_S = 300, /* a signed time may differ from ours by this, default */
    TRIGGER_HOOK_TOLERANCE_MAX_S = 86400,
    TRIGGER_HOOK_HANDSHAKE_MAX = 4096, /* bytes of a body; a longer one is no handshake */
};

enum trigger_hook_kind {
    TRIGGER_HOOK_NONE, /* no verification: must be asked for by name */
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

/* A piece of what an `hmac` hook signs: the body, a header's value, or a text as it is. */
struct trigger_hook_part {
    enum { TRIGGER_PART_TEXT, TRIGGER_PART_BODY, TRIGGER_PART_HEADER } kind;
    char text[TRIGGER_HOOK_PART_MAX + 1];
};

/* How a hook is verified. A value. */
struct trigger_hook_rule {
    enum trigger_hook_kind kind;
    uint32_t tolerance_s;
    /* The rest belongs to TRIGGER_HOOK_HMAC; the headers for id and time to any kind ("": none). */
    char header[TRIGGER_HOOK_HEADER_MAX + 1];
    char prefix[TRIGGER_HOOK_PREFIX_MAX + 1];
    char id_header[TRIGGER_HOOK_HEADER_MAX + 1];
    char time_header[TRIGGER_HOOK_HEADER_MAX + 1];
    enum hmac_algo algo;
    bool base64;
    size_t parts_len; /* 0: the body */
    struct trigger_hook_part parts[TRIGGER_HOOK_PARTS_MAX];
};

/* "github" and so on, or an object {"kind": "hmac", "header": …, "algorithm": "sha256", "encoding":
 * "hex", "prefix": "sha256=", "signed": ["header:X-Time", ".", "body"], "id_header": …,
 * "time_header": …, "tolerance": "5m"}. -EINVAL: e names the member. */
int trigger_hook_rule_parse(const struct json *v, struct trigger_hook_rule *ret, struct err *e);
/* Writes what trigger_hook_rule_parse() reads: the normal form. */
void trigger_hook_rule_to_json(struct json_w *w, const struct trigger_hook_rule *r);
const char *trigger_hook_kind_name(enum trigger_hook_kind kind);

/* A request as it came. */
struct trigger_hook_request {
    const struct http1_header *headers;
    size_t headers_len;
    struct str body;
    int64_t now_s; /* wall clock */
};
/* Empty: there is none. */
struct str trigger_hook_header(const struct trigger_hook_request *req, const char *name);

/* Is it genuine? 0; -EACCES (signature missing or wrong); -ESTALE (genuine, but its time is outside
 * the tolerance: a replay, or a clock that is wrong); -ENOMEM; -EINVAL (the secret's text cannot be
 * a secret of this kind). e is for our own log, never for the sender. */
int trigger_hook_verify(const struct trigger_hook_rule *r, struct str secret,
                        const struct trigger_hook_request *req, struct err *e);
/* Is a token that came without a body (hub.verify_token) one line of the secret? As above. */
int trigger_hook_token(const struct trigger_hook_rule *r, struct str secret, struct str token,
                       struct err *e);

/* ---- what a genuine delivery says of itself: hook_sender.c ---- */

/* Does any of the following look into the payload of this kind? Else it may be NULL. */
bool trigger_hook_reads(const struct trigger_hook_rule *r);

/* How a repeated delivery is known; slices of the request and of the payload. */
struct trigger_hook_known {
    struct str id;     /* empty: the sender says none */
    struct str beside; /* two events may share an id, and differ in this */
    bool alone;        /* the id is enough; else repeats have the same body, too */
};
struct trigger_hook_known trigger_hook_known(const struct trigger_hook_rule *r,
                                             const struct trigger_hook_request *req,
                                             const struct json *payload);
/* Writes the headers as an object with names in small letters; of several with one name the first
 * counts. all: with those that hold a secret. */
void trigger_hook_headers(const struct trigger_hook_request *req, bool all, struct json_w *w);
/* Appends the query without parameters that hold a secret: by their name, or because they contain
 * a line of the hook's own secret. */
void trigger_hook_query(struct str query, struct str secret, struct buf *out);
/* By its name: does a header hold a secret? */
bool trigger_hook_is_secret(struct str name);
/* Only a trial of the connection, which no run is wanted for? */
bool trigger_hook_is_ping(const struct trigger_hook_request *req);

/* ---- hook_handshake.c ---- */

/* Does a genuine delivery only ask whether events may come? Then out, which has to be empty, gets
 * what its sender wants back: an object in JSON, or a text. secret: as for trigger_hook_verify().
 */
bool trigger_hook_handshake(const struct trigger_hook_rule *r, struct str secret,
                            const struct trigger_hook_request *req, struct buf *out);

/* The header lines ("Name: value\r\n" each) that a sender of this kind would add to body: for `hook
 * test` and for the signatures of call-backs. id and now_s are the delivery's. -EINVAL: a kind or
 * secret that cannot sign. */
int trigger_hook_sign(const struct trigger_hook_rule *r, struct str secret, struct str id,
                      int64_t now_s, struct str body, struct buf *out, struct err *e);

#endif
