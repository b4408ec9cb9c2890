/* Parses the entries ("places") of gossip.join and cluster.join, and applies cluster.managed to the
 * other settings. */
#include "common/settings_join.h"

#include <errno.h>
#include <string.h>

#include "common/insist.h"

#define EXEC "exec:"

static bool is_separator(char c)
{
    return c == ',' || c == ' ' || c == '\t' || c == '\r' || c == '\n';
}

bool settings_place_next(struct str *rest, struct str *ret)
{
    size_t from = 0;

    while (from < rest->n && is_separator(rest->p[from])) {
        from++;
    }
    size_t to = from;
    while (to < rest->n && !is_separator(rest->p[to])) {
        to++;
    }
    *ret = str_slice(*rest, from, to - from);
    *rest = str_slice(*rest, to, SIZE_MAX);
    return ret->n != 0;
}

bool settings_place_program(struct str place, char dst[SETTINGS_PATH_MAX])
{
    return str_starts(place, EXEC "/") &&
           str_copy(dst, SETTINGS_PATH_MAX, str_slice(place, strlen(EXEC), SIZE_MAX)) == 0;
}

int settings_programs_check(const char *key, const char *list, struct err *e)
{
    char program[SETTINGS_PATH_MAX];
    size_t programs = 0;

    for (struct str rest = str_of(list), place; str_split(&rest, ',', &place);) {
        if (str_starts(place, EXEC) &&
            (!settings_place_program(place, program) || ++programs > 1)) {
            return err_say(
                e, -EINVAL,
                "%s: '%.*s': only one exec:PROGRAM entry is allowed, and PROGRAM must be "
                "an absolute path",
                key, STR_ARG(place));
        }
    }
    return 0;
}

bool settings_has_tls(const struct settings *s)
{
    return s->cluster.managed || s->http.tls_cert[0] != '\0';
}

bool settings_has_tokens(const struct settings *s)
{
    return s->cluster.managed || s->auth.tokens_file[0] != '\0';
}

int settings_managed_check(const struct settings *s, struct err *e)
{
    const struct {
        const char *key, *value;
    } files[] = { { "http.tls_cert", s->http.tls_cert },
                  { "gossip.key_file", s->gossip.key_file },
                  { "secrets.key_file", s->secrets.key_file } };
    char text[SETTINGS_PATH_MAX];
    uint16_t port = 0;

    if (!s->cluster.managed) {
        return s->cluster.token[0] != '\0' ? err_say(e, -EINVAL, "cluster.token needs cluster.join")
                                           : 0;
    }
    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        if (files[i].value[0] != '\0') {
            return err_say(e, -EINVAL,
                           "%s is set, but a managed cluster (cluster.managed, cluster.join) makes "
                           "its own keys: remove that setting, or do not use a managed cluster",
                           files[i].key);
        }
    }
    for (struct str rest = str_of(s->cluster.join), place;
         rest.n != 0 && str_split(&rest, ',', &place);) {
        if (!str_starts(place, EXEC) &&
            outbound_host_parse(place, 0, text, SETTINGS_TEXT_MAX, &port) != 0) {
            return err_say(e, -EINVAL,
                           "cluster.join: '%.*s' is not HOST, HOST:PORT or exec:PROGRAM",
                           STR_ARG(place));
        }
    }
    return settings_programs_check("cluster.join", s->cluster.join, e);
}

void settings_managed_defaults(struct settings *s, bool is_ipv6)
{
    (void)str_copy(s->http.listen, sizeof s->http.listen,
                   str_of(is_ipv6 ? "[::]:7575" : "0.0.0.0:7575"));
    (void)str_copy(s->gossip.listen, sizeof s->gossip.listen,
                   str_of(is_ipv6 ? "[::]:7946" : "0.0.0.0:7946"));
}

void settings_managed_complete(struct settings *s)
{
    char host[SETTINGS_TEXT_MAX];
    uint16_t gossip_port = 0;
    uint16_t port = 0;
    size_t len = 0;

    s->cluster.managed = true;
    if (s->gossip.join[0] != '\0' ||
        settings_addr_split(s->gossip.listen, host, sizeof host, &gossip_port) != 0) {
        return;
    }
    for (struct str rest = str_of(s->cluster.join), place;
         rest.n != 0 && str_split(&rest, ',', &place);) {
        AUTO_BUF struct buf piece = BUF_INIT(SETTINGS_LIST_MAX);
        (void)buf_adds(&piece, len != 0 ? "," : "");
        if (str_starts(place, EXEC)) {
            (void)buf_addstr(&piece, place);
        } else if (gossip_port != 0 &&
                   outbound_host_parse(place, 0, host, sizeof host, &port) == 0) {
            outbound_address_write(&piece, host, gossip_port);
        } else {
            continue;
        }
        if (len + piece.len < sizeof s->gossip.join) {
            (void)str_copy(s->gossip.join + len, sizeof s->gossip.join - len, buf_str(&piece));
            len += piece.len;
        }
    }
}
