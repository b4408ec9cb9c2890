#include "agent/triggers/hooks/hook.h"

#include <errno.h>
#include <stdio.h>

#include "agent/triggers/hooks/form.h"
#include "agent/triggers/triggers_internal.h"
#include "common/base64.h"
#include "common/insist.h"
#include "common/json.h"

enum {
    SECRET_BYTES_MAX = 512,
    CHUNKS_MAX = TRIGGER_HOOK_PARTS_MAX,
    SIGNATURES_MAX = 2 * TRIGGER_HOOK_SECRETS_MAX, /* most signatures read from one header */
    ED25519_MAX = 4,
};

/* A sender's signature scheme: the algorithm, the encoding, and the chunks of text that are signed.
 */
struct scheme {
    enum hmac_algo algo;
    bool base64;
    bool standard; /* the secret has the Standard Webhooks format; see derive_hmac_keys() */
    struct str prefix;
    struct str pieces[CHUNKS_MAX];
    size_t chunks_len;
};

static int refuse_request(struct err *e, const char *why)
{
    return err_say(e, -EACCES, "%s", why);
}

/* Takes the next non-empty line off a secret, trimmed. Returns false at the end. */
static bool consume_secret_line(struct str *rest, struct str *ret)
{
    while (str_split(rest, '\n', ret)) {
        *ret = str_trim(*ret);
        if (ret->n != 0) {
            return true;
        }
    }
    return false;
}

/* The candidate HMAC keys that one line of a secret can stand for. */
struct keys {
    struct str v[2];
    size_t len;
    uint8_t bytes[SECRET_BYTES_MAX];
};

/* Derives the HMAC keys from a line of the secret. A Standard Webhooks key is base64, with or
 * without the prefix `whsec_`. A line without the prefix could also be the raw key, so both forms
 * are returned. */
static int derive_hmac_keys(const struct scheme *s, struct str line, struct keys *k)
{
    struct str text = str_starts(line, "v1,whsec_") ? str_slice(line, 3, line.n) : line;
    bool marked = s->standard && str_starts(text, "whsec_");
    size_t n = 0;

    k->len = 0;
    if (!marked) {
        k->v[k->len++] = line;
    }
    if (s->standard) {
        int rc =
            base64_read(str_slice(text, marked ? 6 : 0, text.n), k->bytes, sizeof k->bytes, &n);
        if (marked && (rc != 0 || n == 0)) {
            return -EINVAL;
        }
        if (rc == 0 && n != 0) {
            k->v[k->len++] = (struct str){ (const char *)k->bytes, n };
        }
    }
    return 0;
}

/* ---- comparing ---- */

/* The decoded signatures of a request. They are collected first, so that a long body is hashed only
 * once per key. */
struct sent {
    uint8_t macs[SIGNATURES_MAX][HMAC_BYTES_MAX];
    size_t n;
};

/* Decodes and adds one signature. A value that does not have the scheme's format is ignored. */
static void add_received_signature(const struct scheme *s, struct str value, struct sent *sent)
{
    size_t len = hmac_len(s->algo);
    size_t n = 0;

    if (sent->n == SIGNATURES_MAX || value.n < s->prefix.n ||
        !str_eq(str_slice(value, 0, s->prefix.n), s->prefix)) {
        return;
    }
    struct str text = str_slice(value, s->prefix.n, value.n);
    uint8_t *mac = sent->macs[sent->n];
    bool ok = s->base64 ? base64_read(text, mac, HMAC_BYTES_MAX, &n) == 0 && n == len
                        : text.n == 2 * len && str_unhex(text, mac, len) == 0;
    sent->n += ok ? 1 : 0;
}

/* Sets *ret if any sent signature matches under any line of the secret. Does not stop at the first
 * match, so the timing reveals nothing. */
static int compare_hmac_signatures(const struct scheme *s, struct str secret,
                                   const struct sent *sent, bool *ret)
{
    uint8_t own[HMAC_BYTES_MAX];
    struct keys keys;
    struct str line;
    unsigned tried = 0;
    int rc = 0;

    while (rc == 0 && consume_secret_line(&secret, &line) && tried++ < TRIGGER_HOOK_SECRETS_MAX) {
        if (str_starts(line, "whpk_") && s->standard) {
            continue;
        }
        rc = derive_hmac_keys(s, line, &keys);
        for (size_t i = 0; rc == 0 && i < keys.len; i++) {
            rc = hmac_of(s->algo, keys.v[i], s->pieces, s->chunks_len, own);
            for (size_t k = 0; rc == 0 && k < sent->n; k++) {
                *ret = mem_equal_ct(own, sent->macs[k], hmac_len(s->algo)) || *ret;
            }
        }
        mem_wipe(&keys, sizeof keys);
    }
    return rc;
}

/* Sets *ret if text equals a line of the secret. It compares hashes, so that the timing does not
 * reveal the length. */
static int compare_token_with_secret(struct str secret, struct str text, bool *ret)
{
    uint8_t key[32] = "agent: equal?";
    uint8_t a[HMAC_BYTES_MAX];
    uint8_t b[HMAC_BYTES_MAX];
    struct str line;
    struct str k = { (const char *)key, sizeof key };

    int rc = hmac_of(HMAC_SHA256, k, &text, 1, a);
    while (rc == 0 && consume_secret_line(&secret, &line)) {
        rc = hmac_of(HMAC_SHA256, k, &line, 1, b);
        *ret = rc == 0 && (mem_equal_ct(a, b, HMAC_SHA256_BYTES) || *ret);
    }
    return rc;
}

/* ---- times ---- */

/* Checks a signed Unix time. Returns -ESTALE if it is outside the tolerance, or -EACCES if text is
 * not a time. */
static int check_signed_timestamp(const struct trigger_hook_rule *r,
                                  const struct trigger_hook_request *req, struct str text,
                                  struct err *e)
{
    uint64_t t;

    if (text.n > 12 || str_u64(text, &t) != 0) {
        return refuse_request(e, "the signed timestamp is missing or invalid");
    }
    int64_t off = req->now_s - (int64_t)t;
    if (off < -(int64_t)r->tolerance_s || off > (int64_t)r->tolerance_s) {
        return err_say(e, -ESTALE,
                       "the signed timestamp differs from this node's clock by %lld seconds, "
                       "more than the web hook's tolerance",
                       (long long)off);
    }
    return 0;
}

/* ---- the senders ---- */

static int check_received_signatures(const struct scheme *s, struct str secret,
                                     const struct sent *sent, struct err *e)
{
    bool ok = false;

    if (sent->n == 0) {
        return refuse_request(e, "the request has no signature of the expected form");
    }
    int rc = compare_hmac_signatures(s, secret, sent, &ok);
    if (rc != 0) {
        return err_set(e, rc, "cannot compute a hash with the web hook's secret");
    }
    return ok ? 0 : refuse_request(e, "the signature does not match");
}

static int check_hmac_signature(const struct scheme *s, struct str secret, struct str value,
                                struct err *e)
{
    struct sent sent = { .n = 0 };
    struct str one;

    if (value.n == 0) {
        return refuse_request(e, "the request has no signature: the sender has no secret set");
    }
    add_received_signature(s, value, &sent);
    /* During a key rotation some senders send several signatures: v1=…,v1=… */
    bool several = sent.n == 0 && str_find(s->prefix, ',') < 0;
    while (several && str_split(&value, ',', &one)) {
        add_received_signature(s, str_trim(one), &sent);
    }
    return check_received_signatures(s, secret, &sent, e);
}

/* Verifies the form's `payload` field: Gitea signs the JSON in that field, not the whole form. */
static int verify_form_payload_field(struct scheme *s, struct str secret, struct str value,
                                     const struct trigger_hook_request *req, struct err *e)
{
    AUTO_BUF struct buf payload = BUF_INIT(req->body.n + 1);

    (void)form_get_field(req->body, "payload", &payload);
    s->pieces[0] = buf_str(&payload);
    return check_hmac_signature(s, secret, value, e);
}

static int verify_github(struct str secret, const struct trigger_hook_request *req, struct err *e)
{
    struct scheme s = {
        .algo = HMAC_SHA256, .prefix = STR("sha256="), .pieces = { req->body }, .chunks_len = 1
    };
    struct str value = trigger_hook_get_header(req, "X-Hub-Signature-256");

    /* Bitbucket sends the signature in a header without the -256. */
    value = value.n != 0 ? value : trigger_hook_get_header(req, "X-Hub-Signature");
    int rc = check_hmac_signature(&s, secret, value, e);
    if (rc == -EACCES && value.n != 0 &&
        form_is_content_type(trigger_hook_get_header(req, "Content-Type"))) {
        rc = verify_form_payload_field(&s, secret, value, req, e);
    }
    return rc;
}

static int verify_shopify(struct str secret, const struct trigger_hook_request *req, struct err *e)
{
    const struct scheme s = {
        .algo = HMAC_SHA256, .base64 = true, .pieces = { req->body }, .chunks_len = 1
    };

    return check_hmac_signature(&s, secret, trigger_hook_get_header(req, "X-Shopify-Hmac-Sha256"),
                                e);
}

static int verify_slack(const struct trigger_hook_rule *r, struct str secret,
                        const struct trigger_hook_request *req, struct err *e)
{
    struct str t = trigger_hook_get_header(req, "X-Slack-Request-Timestamp");
    struct scheme s = { .algo = HMAC_SHA256,
                        .prefix = STR("v0="),
                        .pieces = { STR("v0:"), t, STR(":"), req->body },
                        .chunks_len = 4 };
    int rc = check_hmac_signature(&s, secret, trigger_hook_get_header(req, "X-Slack-Signature"), e);

    return rc != 0 ? rc : check_signed_timestamp(r, req, t, e);
}

/* Verifies a signature in Stripe's format. rest is the signature header's value:
 * t=1700000000,v1=<hex>,v1=<hex> */
static int verify_stripe(const struct trigger_hook_rule *r, struct str secret, struct str rest,
                         const struct trigger_hook_request *req, struct err *e)
{
    struct scheme s = { .algo = HMAC_SHA256,
                        .prefix = STR("v1="),
                        .pieces = { { 0 }, STR("."), req->body },
                        .chunks_len = 3 };
    struct sent sent = { .n = 0 };
    struct str one;

    while (str_split(&rest, ',', &one)) {
        one = str_trim(one);
        if (str_starts(one, "t=") && s.pieces[0].n == 0) {
            s.pieces[0] = str_slice(one, 2, one.n);
        }
        add_received_signature(&s, one, &sent);
    }
    int rc = check_received_signatures(&s, secret, &sent, e);
    return rc != 0 ? rc : check_signed_timestamp(r, req, s.pieces[0], e);
}

/* Verifies one base64 Ed25519 signature ("v1a") of content against the secret's public keys,
 * whpk_<base64>. */
static bool ed25519_matches(struct str secret, struct str text, struct str content)
{
    uint8_t signature[64];
    uint8_t key[SECRET_BYTES_MAX];
    struct str line;
    size_t n = 0;
    bool ok = false;

    if (base64_read(text, signature, sizeof signature, &n) != 0 || n != sizeof signature) {
        return false;
    }
    while (consume_secret_line(&secret, &line)) {
        if (str_starts(line, "whpk_") &&
            base64_read(str_slice(line, 5, line.n), key, sizeof key, &n) == 0 && n == 32) {
            ok = digest_ed25519_ok(key, signature, content) || ok;
        }
    }
    return ok;
}

/* Verifies the Ed25519 signatures (marked "v1a") in a Standard Webhooks signature header. One match
 * suffices; only the first ED25519_MAX are tried. */
static int check_ed25519(const struct scheme *s, struct str secret, struct str header,
                         struct err *e)
{
    AUTO_BUF struct buf content = BUF_INIT(SIZE_MAX / 2);
    struct str one;
    unsigned tried = 0;
    bool ok = false;

    while (!ok && tried < ED25519_MAX && str_split(&header, ' ', &one)) {
        if (!str_starts(one, "v1a,")) {
            continue;
        }
        for (size_t i = 0; tried == 0 && i < s->chunks_len; i++) {
            buf_addstr(&content, s->pieces[i]);
        }
        tried++;
        ok = ed25519_matches(secret, str_slice(one, 4, one.n), buf_str(&content));
    }
    return ok ? 0 : refuse_request(e, "the signature does not match");
}

/* Verifies a Standard Webhooks signature. Svix, where the scheme comes from, and its customers name
 * the headers svix-id and so on. */
static int verify_standard_webhook(const struct trigger_hook_rule *r, struct str secret,
                                   const struct trigger_hook_request *req, struct err *e)
{
    bool svix = trigger_hook_get_header(req, "webhook-id").n == 0;
    struct str id = trigger_hook_get_header(req, svix ? "svix-id" : "webhook-id");
    struct str t = trigger_hook_get_header(req, svix ? "svix-timestamp" : "webhook-timestamp");
    struct str header = trigger_hook_get_header(req, svix ? "svix-signature" : "webhook-signature");
    struct scheme s = { .algo = HMAC_SHA256,
                        .base64 = true,
                        .standard = true,
                        .prefix = STR("v1,"),
                        .pieces = { id, STR("."), t, STR("."), req->body },
                        .chunks_len = 5 };
    struct sent sent = { .n = 0 };
    struct str rest = header;
    struct str one;

    if (id.n == 0 || t.n == 0) {
        return refuse_request(
            e, "the headers webhook-id, webhook-timestamp and webhook-signature are required");
    }
    while (str_split(&rest, ' ', &one)) {
        add_received_signature(&s, one, &sent);
    }
    int rc = check_received_signatures(&s, secret, &sent, e);
    if (rc == -EACCES && memmem(secret.p, secret.n, "whpk_", 5) != NULL) {
        rc = check_ed25519(&s, secret, header, e);
    }
    return rc != 0 ? rc : check_signed_timestamp(r, req, t, e);
}

static void build_hmac_scheme(const struct trigger_hook_rule *r,
                              const struct trigger_hook_request *req, struct scheme *s)
{
    *s = (struct scheme){ .algo = r->algo, .base64 = r->base64, .prefix = str_of(r->prefix) };
    for (size_t i = 0; i < r->parts_len; i++) {
        const struct trigger_hook_part *p = &r->parts[i];
        s->pieces[s->chunks_len++] = p->kind == TRIGGER_PART_BODY ? req->body
                                     : p->kind == TRIGGER_PART_HEADER
                                         ? trigger_hook_get_header(req, p->text)
                                         : str_of(p->text);
    }
    if (s->chunks_len == 0) {
        s->pieces[s->chunks_len++] = req->body;
    }
}

static int verify_hmac(const struct trigger_hook_rule *r, struct str secret,
                       const struct trigger_hook_request *req, struct err *e)
{
    struct scheme s;

    build_hmac_scheme(r, req, &s);
    int rc = check_hmac_signature(&s, secret, trigger_hook_get_header(req, r->header), e);
    if (rc == 0 && r->time_header[0] != '\0') {
        rc = check_signed_timestamp(r, req, trigger_hook_get_header(req, r->time_header), e);
    }
    return rc;
}

static int verify_plain_token(struct str secret, struct str text, struct err *e)
{
    bool ok = false;
    int rc = compare_token_with_secret(secret, text, &ok);

    if (rc != 0) {
        return err_set(e, rc, "cannot compute a hash with the web hook's secret");
    }
    return ok ? 0 : refuse_request(e, "the token does not match");
}

/* Returns what follows the scheme ("Bearer " or "Basic ") in the Authorization header. */
static struct str get_credentials(const struct trigger_hook_request *req, const char *scheme)
{
    struct str value = trigger_hook_get_header(req, "Authorization");
    size_t n = strlen(scheme);

    return value.n > n && str_ieqs(str_slice(value, 0, n), scheme)
               ? str_trim(str_slice(value, n, value.n))
               : (struct str){ 0 };
}

/* Verifies HTTP Basic authentication. A line of the secret is either NAME:PASSWORD, or only a
 * password that is valid with any name. */
static int verify_basic_auth(struct str secret, const struct trigger_hook_request *req,
                             struct err *e)
{
    char text[SECRET_BYTES_MAX];
    size_t n = 0;
    bool ok = false;

    if (base64_read(get_credentials(req, "Basic "), text, sizeof text, &n) != 0) {
        return refuse_request(e, "the request has no name and password of the expected form");
    }
    struct str pair = { text, n };
    ptrdiff_t colon = str_find(pair, ':');
    int rc = compare_token_with_secret(secret, pair, &ok);
    if (rc == 0 && !ok && colon >= 0) {
        rc = compare_token_with_secret(secret, str_slice(pair, (size_t)colon + 1, n), &ok);
    }
    mem_wipe(text, sizeof text);
    if (rc != 0) {
        return err_set(e, rc, "cannot compute a hash with the web hook's secret");
    }
    return ok ? 0 : refuse_request(e, "the name and password do not match");
}

/* Verifies a request from GitLab, which sends the secret as a token, or a Standard Webhooks
 * signature if a signing token is configured. */
static int verify_gitlab(const struct trigger_hook_rule *r, struct str secret,
                         const struct trigger_hook_request *req, struct err *e)
{
    int rc = verify_plain_token(secret, trigger_hook_get_header(req, "X-Gitlab-Token"), e);

    return rc == -EACCES && trigger_hook_get_header(req, "webhook-signature").n != 0
               ? verify_standard_webhook(r, secret, req, e)
               : rc;
}

/* Verifies a request from Microsoft Graph, which sends the secret in the body, as the clientState
 * of each notification. */
static int verify_microsoft_graph(struct str secret, const struct trigger_hook_request *req,
                                  struct err *e)
{
    const struct json_limits limits = { .big_numbers = true };
    AUTO_JSON struct json_doc *doc = NULL;
    const struct json *all = json_parse(req->body.p, req->body.n, &limits, &doc, NULL) == 0
                                 ? json_get(json_root(doc), "value")
                                 : NULL;
    int rc = 0;

    if (all == NULL || all->type != JSON_ARRAY || all->count == 0) {
        return refuse_request(e, "the request has no notifications with a clientState");
    }
    for (const struct json *one = all->child; rc == 0 && one != NULL; one = one->next) {
        struct str state = { 0 };
        (void)json_str(json_get(one, "clientState"), &state);
        rc = verify_plain_token(secret, state, e);
    }
    return rc;
}

/* GitLab, bearer and basic senders send the secret itself, which a node must never reveal in a
 * response. So a test call for these kinds is signed with Stripe's scheme, in this header. */
#define TEST_HEADER "Agent-Signature"
static bool is_secret_sent_verbatim(const struct trigger_hook_rule *r)
{
    return r->kind == TRIGGER_HOOK_GITLAB || r->kind == TRIGGER_HOOK_BEARER ||
           r->kind == TRIGGER_HOOK_BASIC;
}

static int verify_request(const struct trigger_hook_rule *r, struct str secret,
                          const struct trigger_hook_request *req, struct err *e)
{
    const struct str test = trigger_hook_get_header(req, TEST_HEADER);

    if (is_secret_sent_verbatim(r) && test.n != 0) {
        return verify_stripe(r, secret, test, req, e);
    }
    switch (r->kind) {
    case TRIGGER_HOOK_NONE:
        return 0;
    case TRIGGER_HOOK_GITHUB:
        return verify_github(secret, req, e);
    case TRIGGER_HOOK_GITLAB:
        return verify_gitlab(r, secret, req, e);
    case TRIGGER_HOOK_STRIPE:
        return verify_stripe(r, secret, trigger_hook_get_header(req, "Stripe-Signature"), req, e);
    case TRIGGER_HOOK_SLACK:
        return verify_slack(r, secret, req, e);
    case TRIGGER_HOOK_STANDARD:
        return verify_standard_webhook(r, secret, req, e);
    case TRIGGER_HOOK_HMAC:
        return verify_hmac(r, secret, req, e);
    case TRIGGER_HOOK_BEARER:
        return verify_plain_token(secret, get_credentials(req, "Bearer "), e);
    case TRIGGER_HOOK_BASIC:
        return verify_basic_auth(secret, req, e);
    case TRIGGER_HOOK_SHOPIFY:
        return verify_shopify(secret, req, e);
    case TRIGGER_HOOK_GRAPH:
        return verify_microsoft_graph(secret, req, e);
    }
    INSIST(false); /* the switch covers every kind */
    return -EACCES;
}

int trigger_hook_verify(const struct trigger_hook_rule *r, struct str secret,
                        const struct trigger_hook_request *req, struct err *e)
{
    struct str rest = secret;
    struct str line;

    if (r->kind != TRIGGER_HOOK_NONE && !consume_secret_line(&rest, &line)) {
        return err_say(e, -EINVAL, "the secret is empty");
    }
    return verify_request(r, secret, req, e);
}

int trigger_hook_verify_token(const struct trigger_hook_rule *r, struct str secret,
                              struct str token, struct err *e)
{
    return r->kind == TRIGGER_HOOK_NONE ? 0 : verify_plain_token(secret, token, e);
}

/* ---- signing ---- */

/* Appends a signature for each candidate key of the secret's first line, and ends the header line.
 */
static int append_hmac_signatures(const struct scheme *s, struct str secret, struct buf *out,
                                  struct err *e)
{
    uint8_t mac[HMAC_BYTES_MAX];
    char hex[2 * HMAC_BYTES_MAX + 1];
    struct keys keys;
    struct str line;

    if (!consume_secret_line(&secret, &line) || str_starts(line, "whpk_")) {
        return err_say(e, -EINVAL, "nothing to sign with: the secret is a public key");
    }
    int rc = derive_hmac_keys(s, line, &keys);
    for (size_t i = 0; rc == 0 && i < keys.len; i++) {
        rc = hmac_of(s->algo, keys.v[i], s->pieces, s->chunks_len, mac);
        buf_adds(out, i != 0 ? " " : "");
        buf_addstr(out, s->prefix);
        if (s->base64) {
            (void)base64_encode(out, mac, hmac_len(s->algo));
        } else {
            str_hex(hex, mac, hmac_len(s->algo));
            buf_adds(out, hex);
        }
    }
    mem_wipe(&keys, sizeof keys);
    buf_adds(out, "\r\n");
    return rc == 0 ? 0 : err_set(e, rc, "cannot compute a hash with the web hook's secret");
}

static int sign_with_timestamp(const struct trigger_hook_rule *r, struct str secret, struct str id,
                               struct str t, struct str body, struct buf *out, struct err *e)
{
    struct scheme s = { .algo = HMAC_SHA256 };

    if (r->kind == TRIGGER_HOOK_SLACK) {
        s = (struct scheme){ .algo = HMAC_SHA256,
                             .prefix = STR("v0="),
                             .pieces = { STR("v0:"), t, STR(":"), body },
                             .chunks_len = 4 };
        buf_addf(out, "X-Slack-Request-Timestamp: %.*s\r\nX-Slack-Signature: ", STR_ARG(t));
    } else if (r->kind == TRIGGER_HOOK_STRIPE || is_secret_sent_verbatim(r)) {
        s = (struct scheme){ .algo = HMAC_SHA256,
                             .prefix = STR("v1="),
                             .pieces = { t, STR("."), body },
                             .chunks_len = 3 };
        buf_addf(out, "%s: t=%.*s,", is_secret_sent_verbatim(r) ? TEST_HEADER : "Stripe-Signature",
                 STR_ARG(t));
    } else {
        s = (struct scheme){ .algo = HMAC_SHA256,
                             .base64 = true,
                             .standard = true,
                             .prefix = STR("v1,"),
                             .pieces = { id, STR("."), t, STR("."), body },
                             .chunks_len = 5 };
        buf_addf(out,
                 "webhook-id: %.*s\r\nwebhook-timestamp: %.*s\r\nwebhook-signature: ", STR_ARG(id),
                 STR_ARG(t));
    }
    return append_hmac_signatures(&s, secret, out, e);
}

static int sign_generic_hmac(const struct trigger_hook_rule *r, struct str secret, struct str id,
                             struct str t, struct str body, struct buf *out, struct err *e)
{
    struct http1_header headers[2] = { { str_of(r->id_header), id },
                                       { str_of(r->time_header), t } };
    struct trigger_hook_request req = { .headers = headers, .headers_len = 2, .body = body };
    struct scheme s;

    build_hmac_scheme(r, &req, &s);
    for (size_t i = 0; i < ARRAY_LEN(headers); i++) {
        if (headers[i].name.n != 0) {
            buf_addf(out, "%.*s: %.*s\r\n", STR_ARG(headers[i].name), STR_ARG(headers[i].value));
        }
    }
    buf_addf(out, "%s: ", r->header);
    return append_hmac_signatures(&s, secret, out, e);
}

int trigger_hook_sign(const struct trigger_hook_rule *r, struct str secret, struct str id,
                      int64_t now_s, struct str body, struct buf *out, struct err *e)
{
    char text[24];
    struct str rest = secret;
    struct str line = { 0 };

    (void)snprintf(text, sizeof text, "%lld", (long long)now_s);
    if (!consume_secret_line(&rest, &line) && r->kind != TRIGGER_HOOK_NONE) {
        return err_say(e, -EINVAL, "nothing to sign with: the secret is empty");
    }
    switch (r->kind) {
    case TRIGGER_HOOK_NONE:
        return 0;
    case TRIGGER_HOOK_GITHUB: {
        struct scheme s = {
            .algo = HMAC_SHA256, .prefix = STR("sha256="), .pieces = { body }, .chunks_len = 1
        };
        buf_addf(out, "X-GitHub-Delivery: %.*s\r\nX-Hub-Signature-256: ", STR_ARG(id));
        return append_hmac_signatures(&s, secret, out, e);
    }
    case TRIGGER_HOOK_SHOPIFY: {
        const struct scheme s = {
            .algo = HMAC_SHA256, .base64 = true, .pieces = { body }, .chunks_len = 1
        };
        buf_addf(out, "X-Shopify-Event-Id: %.*s\r\nX-Shopify-Hmac-Sha256: ", STR_ARG(id));
        return append_hmac_signatures(&s, secret, out, e);
    }
    case TRIGGER_HOOK_GITLAB:
        buf_addf(out, "Idempotency-Key: %.*s\r\n", STR_ARG(id));
        return sign_with_timestamp(r, secret, id, str_of(text), body, out, e);
    case TRIGGER_HOOK_GRAPH:
        return err_say(e, -EINVAL,
                       "nothing to sign: a Microsoft Graph web hook carries the secret in its "
                       "body, as \"clientState\" of each item of \"value\"");
    case TRIGGER_HOOK_BEARER:
    case TRIGGER_HOOK_BASIC:
    case TRIGGER_HOOK_STRIPE:
    case TRIGGER_HOOK_SLACK:
    case TRIGGER_HOOK_STANDARD:
        return sign_with_timestamp(r, secret, id, str_of(text), body, out, e);
    case TRIGGER_HOOK_HMAC:
        return sign_generic_hmac(r, secret, id, str_of(text), body, out, e);
    }
    INSIST(false); /* the switch covers every kind */
    return -EINVAL;
}
