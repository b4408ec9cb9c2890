/* Parses the collector's address and the headers to send to it. Error messages quote neither,
 * because both may hold a password. */
#include <errno.h>
#include <stdio.h>

#include "agent/otlp/otlp.h"
#include "agent/triggers/callback.h"
#include "common/text.h"

int otlp_endpoint_parse(struct str url, struct otlp_endpoint *ret, struct err *e)
{
    static const char *const paths[] = { [OTLP_TRACES] = "/v1/traces", [OTLP_LOGS] = "/v1/logs" };
    struct trigger_url u;

    if (url.n >= SETTINGS_PATH_MAX) {
        return err_say(e, -EINVAL, "otlp.endpoint is longer than %d bytes", SETTINGS_PATH_MAX - 1);
    }
    if (str_find(url, '@') >= 0 || str_find(url, '?') >= 0) {
        return err_say(
            e, -EINVAL,
            "otlp.endpoint must not contain credentials or a query: use otlp.headers_file");
    }
    if (trigger_callback_parse_url(url, &u, e) != 0) {
        (void)err_prefix(e, "otlp.endpoint");
        return -EINVAL;
    }
    while (str_ends(u.target, "/")) {
        u.target.n--;
    }
    if (str_ends(u.target, paths[OTLP_TRACES]) || str_ends(u.target, paths[OTLP_LOGS])) {
        return err_say(e, -EINVAL, "otlp.endpoint must end before /v1: the agent adds %s and %s",
                       paths[OTLP_TRACES], paths[OTLP_LOGS]);
    }
    *ret = (struct otlp_endpoint){ .tls = u.tls, .port = u.port };
    memcpy(ret->host, u.host, sizeof ret->host);
    for (size_t i = 0; i < OTLP_SIGNALS; i++) {
        (void)snprintf(ret->path[i], sizeof ret->path[i], "%.*s%s", STR_ARG(u.target), paths[i]);
    }
    return 0;
}

static bool is_name(struct str name)
{
    return name.n != 0 && str_is_alnum_or(name, "-_.");
}

/* Is this a header that only the agent may set? A duplicate would change the meaning of the
 * request. */
static bool is_reserved(struct str name)
{
    return str_iamong(name, "Host Content-Length Content-Type Connection Content-Encoding "
                            "Transfer-Encoding User-Agent Expect Upgrade");
}

/* Copies s and a NUL to h->text at offset *used, advances *used, and returns the copy's offset. */
static size_t text_add(struct otlp_headers *h, size_t *used, struct str s)
{
    const size_t at = *used;

    /* Always fits: the NULs take the place of the line's ':' and '\n'. */
    INSIST(str_copy(h->text + at, sizeof h->text - at, s) == 0);
    *used += s.n + 1;
    return at;
}

/* Parses the header lines into h. If h is NULL, only validates them. */
static int headers_read(struct str rest, struct otlp_headers *h, struct err *e)
{
    struct str line;
    size_t len = 0;
    size_t used = 0;

    for (unsigned number = 1; str_split(&rest, '\n', &line); number++) {
        line = str_trim(line);
        if (line.n == 0 || line.p[0] == '#') {
            continue;
        }
        const ptrdiff_t colon = str_find(line, ':');
        const size_t cut = colon < 0 ? line.n : (size_t)colon;
        const struct str name = str_trim(str_slice(line, 0, cut));
        const struct str value = str_trim(str_slice(line, cut + 1, line.n));
        if (!is_name(name) || value.n == 0 || !str_is_printable(value)) {
            return err_say(e, -EINVAL, "line %u is not 'Name: value' in printable ASCII", number);
        }
        if (is_reserved(name)) {
            return err_say(e, -EINVAL, "line %u has a header that only the agent sets", number);
        }
        if (len == OTLP_HEADERS_MAX) {
            return err_say(e, -EINVAL, "line %u: at most %d headers are allowed", number,
                           OTLP_HEADERS_MAX);
        }
        if (h != NULL) {
            h->v[len].name = text_add(h, &used, name);
            h->v[len].value = text_add(h, &used, value);
            h->len = len + 1;
        }
        len++;
    }
    return 0;
}

int otlp_headers_parse(struct str text, struct otlp_headers *ret, struct err *e)
{
    if (text.n > OTLP_HEADERS_BYTES) {
        return err_say(e, -EINVAL, "it is longer than %d bytes", OTLP_HEADERS_BYTES);
    }
    int rc = headers_read(text_unmarked(text), NULL, e);
    if (rc != 0) {
        return rc;
    }
    memset(ret, 0, sizeof *ret);
    return headers_read(text_unmarked(text), ret, e);
}
