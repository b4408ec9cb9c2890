/* What a genuine delivery says of itself: which one it is, and whether it is an event at all. */
#include "agent/triggers/hook.h"
#include "common/insist.h"

struct str trigger_hook_header(const struct trigger_hook_request *req, const char *name)
{
    for (size_t i = 0; i < req->headers_len; i++) {
        if (str_ieqs(req->headers[i].name, name)) {
            return req->headers[i].value;
        }
    }
    return (struct str){ 0 };
}

bool trigger_hook_reads(const struct trigger_hook_rule *r)
{
    return r->kind == TRIGGER_HOOK_STRIPE || r->kind == TRIGGER_HOOK_SLACK ||
           r->kind == TRIGGER_HOOK_BASIC;
}

/* Ids in headers. Those that a signature covers come first: nobody can hide them behind another. */
static const struct {
    const char *id;
    const char *beside; /* NULL: nothing */
} known_headers[] = {
    { "webhook-id", NULL }, /* Standard Webhooks, GitLab */
    { "svix-id", NULL },
    { "Idempotency-Key", NULL }, /* GitLab: the same each time that it sends an event */
    { "X-GitHub-Delivery", NULL },
    { "X-Shopify-Event-Id", "X-Shopify-Topic" },
    { "X-Request-UUID", NULL },      /* Bitbucket */
    { "X-Gitlab-Event-UUID", NULL }, /* shared by all events that a web hook's own call sets off */
};

struct trigger_hook_known trigger_hook_known(const struct trigger_hook_rule *r,
                                             const struct trigger_hook_request *req,
                                             const struct json *payload)
{
    struct trigger_hook_known k = { 0 };

    if (r->id_header[0] != '\0') {
        k.id = trigger_hook_header(req, r->id_header);
        return k;
    }
    if (r->kind == TRIGGER_HOOK_STRIPE || r->kind == TRIGGER_HOOK_SLACK) {
        k.id = json_slice(payload, r->kind == TRIGGER_HOOK_STRIPE ? "id" : "event_id");
        k.alone = true;
        return k;
    }
    for (size_t i = 0; k.id.n == 0 && i < ARRAY_LEN(known_headers); i++) {
        k.id = trigger_hook_header(req, known_headers[i].id);
        k.beside = known_headers[i].beside != NULL
                       ? trigger_hook_header(req, known_headers[i].beside)
                       : k.beside;
    }
    if (k.id.n == 0 && json_get(payload, "notificationId") != NULL &&
        json_get(payload, "publisherId") != NULL) {
        k.id = json_slice(payload, "id"); /* Azure DevOps */
    }
    return k;
}

/* ---- what is kept of it ---- */

static bool holds(struct str name, const char *part)
{
    size_t n = strlen(part);

    for (size_t i = 0; i + n <= name.n; i++) {
        if (str_ieqs(str_slice(name, i, n), part)) {
            return true;
        }
    }
    return false;
}

/* By its name: does a header or a parameter hold a secret? */
static bool is_secret(struct str name)
{
    static const char *const parts[] = { "auth",    "token",  "secret", "passw",     "credential",
                                         "api-key", "apikey", "cookie", "access-key" };

    for (size_t i = 0; i < ARRAY_LEN(parts); i++) {
        if (holds(name, parts[i])) {
            return true;
        }
    }
    return str_ieqs(name, "key") || str_ieqs(name, "sig") || str_ieqs(name, "code");
}

void trigger_hook_headers(const struct trigger_hook_request *req, bool all, struct json_w *w)
{
    json_w_obj(w);
    for (size_t i = 0; i < req->headers_len; i++) {
        char low[TRIGGER_HOOK_HEADER_MAX + 1] = "";
        struct str name = str_slice(req->headers[i].name, 0, sizeof low - 1);
        bool again = false;
        for (size_t k = 0; k < name.n; k++) {
            low[k] = name.p[k] >= 'A' && name.p[k] <= 'Z' ? (char)(name.p[k] | 0x20) : name.p[k];
        }
        for (size_t k = 0; k < i; k++) {
            again = again || str_ieqs(req->headers[k].name, low);
        }
        if (!again && (all || !is_secret(name))) {
            json_kv_str(w, low, req->headers[i].value);
        }
    }
    json_w_end(w);
}

void trigger_hook_query(struct str query, struct buf *out)
{
    struct str pair;

    while (str_split(&query, '&', &pair)) {
        ptrdiff_t eq = str_find(pair, '=');
        if (pair.n != 0 && !is_secret(str_slice(pair, 0, eq < 0 ? pair.n : (size_t)eq))) {
            (void)buf_adds(out, out->len != 0 ? "&" : "");
            (void)buf_addstr(out, pair);
        }
    }
}

/* ---- what it wants ---- */

bool trigger_hook_is_ping(const struct trigger_hook_request *req)
{
    return str_eqs(trigger_hook_header(req, "X-GitHub-Event"), "ping") ||
           str_eqs(trigger_hook_header(req, "X-Event-Key"), "diagnostics:ping"); /* Bitbucket */
}
