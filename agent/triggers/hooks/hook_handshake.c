/*
 * Handshakes: some senders check an endpoint with a challenge before they send events, each in its
 * own format. The response is taken from the body or computed with the secret. Only verified
 * requests get here.
 */
#include "agent/triggers/hooks/hook.h"
#include "common/insist.h"

/* Slack sends {"type":"url_verification","challenge":"3eZb"} and expects 3eZb back. */
static void answer_slack_challenge(const struct json *root, struct buf *out)
{
    if (str_eqs(json_slice(root, "type"), "url_verification")) {
        (void)buf_addstr(out, json_slice(root, "challenge"));
    }
}

/* Twitch sends {"challenge":"pogo","subscription":{…}}, marked by a header, and expects pogo back.
 */
static void answer_twitch_challenge(const struct trigger_hook_request *req, const struct json *root,
                                    struct buf *out)
{
    if (str_eqs(trigger_hook_get_header(req, "Twitch-Eventsub-Message-Type"),
                "webhook_callback_verification")) {
        (void)buf_addstr(out, json_slice(root, "challenge"));
    }
}

/* Returns the line of the secret that signed the request, or the first line if the signature has
 * expired. */
static struct str find_signing_secret(const struct trigger_hook_rule *r, struct str secret,
                                      const struct trigger_hook_request *req)
{
    struct str first = { 0 };
    struct str line;

    while (str_split(&secret, '\n', &line)) {
        line = str_trim(line);
        if (line.n != 0 && trigger_hook_verify(r, line, req, NULL) == 0) {
            return line;
        }
        first = first.n != 0 ? first : line;
    }
    return first;
}

/* Zoom sends {"event":"endpoint.url_validation","payload":{"plainToken":"q"}} and expects q and its
 * HMAC back. */
static void answer_zoom_challenge(const struct trigger_hook_rule *r, struct str secret,
                                  const struct trigger_hook_request *req, const struct json *root,
                                  struct buf *out)
{
    struct str token = json_slice(json_get(root, "payload"), "plainToken");
    uint8_t mac[HMAC_BYTES_MAX];
    char hex[2 * HMAC_SHA256_BYTES + 1];
    struct json_w w;

    if (token.n == 0 || !str_eqs(json_slice(root, "event"), "endpoint.url_validation") ||
        hmac_of(HMAC_SHA256, find_signing_secret(r, secret, req), &token, 1, mac) != 0) {
        return;
    }
    str_hex(hex, mac, HMAC_SHA256_BYTES);
    json_w_begin(&w, out);
    json_kv_str(&w, "plainToken", token);
    json_kv_cstr(&w, "encryptedToken", hex);
    json_w_end(&w);
}

/* Azure Event Grid expects the code back that it sends in
 * [{"eventType":"Microsoft.EventGrid.SubscriptionValidationEvent","data":{"validationCode":"5"}}]
 */
static void answer_event_grid_challenge(const struct json *root, struct buf *out)
{
    const struct json *one = root->type == JSON_ARRAY ? root->child : NULL;
    struct str code = json_slice(json_get(one, "data"), "validationCode");
    struct json_w w;

    if (code.n == 0 ||
        !str_eqs(json_slice(one, "eventType"), "Microsoft.EventGrid.SubscriptionValidationEvent")) {
        return;
    }
    json_w_begin(&w, out);
    json_kv_str(&w, "validationResponse", code);
    json_w_end(&w);
}

bool trigger_hook_answer_handshake(const struct trigger_hook_rule *r, struct str secret,
                                   const struct trigger_hook_request *req, struct buf *out)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (req->body.n > TRIGGER_HOOK_HANDSHAKE_MAX ||
        json_parse(req->body.p, req->body.n, NULL, &doc, NULL) != 0) {
        return false;
    }
    const struct json *root = json_root(doc);
    switch (r->kind) {
    case TRIGGER_HOOK_SLACK:
        answer_slack_challenge(root, out);
        break;
    case TRIGGER_HOOK_HMAC:
        answer_twitch_challenge(req, root, out);
        if (out->len == 0) {
            answer_zoom_challenge(r, secret, req, root, out);
        }
        break;
    case TRIGGER_HOOK_NONE:
    case TRIGGER_HOOK_BASIC:
    case TRIGGER_HOOK_BEARER:
        answer_event_grid_challenge(root, out);
        break;
    case TRIGGER_HOOK_GITHUB:
    case TRIGGER_HOOK_GITLAB:
    case TRIGGER_HOOK_STRIPE:
    case TRIGGER_HOOK_STANDARD:
    case TRIGGER_HOOK_SHOPIFY:
    case TRIGGER_HOOK_GRAPH:
        break;
    }
    return buf_error(out) == 0 && out->len != 0;
}
