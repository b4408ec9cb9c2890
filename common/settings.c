#include "common/settings.h"

#include <errno.h>

#include "common/egress.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/login.h"
#include "common/mem.h"
#include "common/service.h"
#include "common/settings_join.h"
#include "common/volume.h"

_Static_assert(LOG_ERROR == 0 && LOG_WARN == 1 && LOG_INFO == 2 && LOG_DEBUG == 3, "log.level");
_Static_assert(LOG_TEXT == 0 && LOG_JSON == 1, "log.format");
_Static_assert(SETTINGS_NETWORK_HOST == 1 && SETTINGS_NETWORK_NAT == 2 &&
                   SETTINGS_PROFILE_LOCAL == 2 && SETTINGS_POLICY_RANDOM == 3,
               "choices");

void settings_defaults(struct settings *s)
{
    conf_defaults(&settings_table, s);
}

int settings_addr_split(const char *addr, char *host, size_t host_cap, uint16_t *ret_port)
{
    struct str s = str_of(addr);
    ptrdiff_t colon = str_rfind(s, ':');
    uint64_t port;
    if (colon < 0 ||
        str_u64_in(str_slice(s, (size_t)colon + 1, SIZE_MAX), 0, UINT16_MAX, &port) != 0) {
        return -EINVAL;
    }
    struct str name = str_slice(s, 0, (size_t)colon);
    if (name.n >= 2 && name.p[0] == '[' && name.p[name.n - 1] == ']') {
        name = str_slice(name, 1, name.n - 2);
    }
    int r = str_copy(host, host_cap, name);
    if (r == 0) {
        *ret_port = (uint16_t)port;
    }
    return r;
}

bool settings_addr_is_loopback(const char *addr)
{
    char host[SETTINGS_TEXT_MAX];
    uint16_t port;
    if (settings_addr_split(addr, host, sizeof host, &port) != 0) {
        return false;
    }
    struct str s = str_of(host);
    /* Require digits and dots after "127.", because "127.evil.example" is a host name. */
    return str_ieqs(s, "localhost") || str_eqs(s, "::1") ||
           (str_starts(s, "127.") && str_has_only(s, "0123456789."));
}

/* --- checks that involve several keys --- */

static int check_node(const struct settings_node *n, struct err *e)
{
    static const char letters[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._";
    if (!str_has_only(str_of(n->name), letters) || n->name[0] == '-' || n->name[0] == '.') {
        return err_say(
            e, -EINVAL,
            "node.name '%s' may hold letters, digits, '-', '.' and '_' only and begins with "
            "a letter, a digit or '_'",
            n->name);
    }
    struct str rest = str_of(n->labels);
    struct str piece;
    while (str_split(&rest, ',', &piece)) {
        if (str_find(piece, '=') <= 0) {
            return err_say(e, -EINVAL, "node.labels: '%.*s' is not key=value", STR_ARG(piece));
        }
        const struct str value =
            str_trim(str_slice(piece, (size_t)str_find(piece, '=') + 1, SIZE_MAX));
        if (str_find(value, ' ') >= 0 && str_find(value, ' ') < str_rfind(value, '=')) {
            return err_say(e, -EINVAL, "node.labels: put a comma between the labels in '%.*s'",
                           STR_ARG(piece));
        }
    }
    return 0;
}

static int check_gossip(const struct settings_gossip *g, struct err *e)
{
    struct str rest = str_of(g->vsn);
    struct str piece;
    uint64_t v;
    size_t numbers = 0;
    while (str_split(&rest, ',', &piece)) {
        if (str_u64_in(piece, 0, 255, &v) != 0) {
            return err_say(e, -EINVAL, "gossip.vsn: '%.*s' is not a number up to 255",
                           STR_ARG(piece));
        }
        numbers++;
    }
    if (numbers != 6) {
        return err_say(e, -EINVAL, "gossip.vsn takes six numbers, as in 1,5,2,0,0,0");
    }
    rest = str_of(g->join);
    while (str_split(&rest, ',', &piece)) {
        ptrdiff_t colon = str_rfind(piece, ':');
        if (str_starts(piece, "exec:")) {
            continue;
        }
        if (colon == 0 || (colon > 0 && str_u64_in(str_slice(piece, (size_t)colon + 1, SIZE_MAX), 1,
                                                   UINT16_MAX, &v) != 0)) {
            return err_say(e, -EINVAL, "gossip.join: '%.*s' is not host or host:port",
                           STR_ARG(piece));
        }
    }
    return settings_programs_check("gossip.join", g->join, e);
}

static bool given(const char *text)
{
    return text[0] != '\0';
}

/* Refuses settings that would expose the machine to the network by accident. */
static int check_exposure(const struct settings *s, struct err *e)
{
    const struct settings_http *h = &s->http;

    if (given(h->tls_cert) != given(h->tls_key)) {
        return err_say(e, -EINVAL, "http.tls_cert and http.tls_key go together: %s is not set",
                       given(h->tls_cert) ? "http.tls_key" : "http.tls_cert");
    }
    if (given(h->tls_client_ca) && !given(h->tls_cert)) {
        return err_say(e, -EINVAL, "http.tls_client_ca needs http.tls_cert and http.tls_key");
    }
    if (given(h->tls_crl) && !given(h->tls_client_ca)) {
        return err_say(e, -EINVAL, "http.tls_crl needs http.tls_client_ca");
    }
    if (s->sandbox.allow_host_network && !settings_has_tokens(s)) {
        return err_say(e, -EINVAL, "sandbox.allow_host_network = yes needs auth.tokens_file");
    }
    if (s->sandbox.network == SETTINGS_NETWORK_HOST && !s->sandbox.allow_host_network) {
        return err_say(e, -EINVAL, "sandbox.network = host needs sandbox.allow_host_network = yes");
    }
    if (s->auth.insecure || s->cluster.managed) {
        return 0;
    }
    if (!settings_addr_is_loopback(h->listen) &&
        (!given(h->tls_cert) || !given(s->auth.tokens_file))) {
        return err_say(e, -EINVAL,
                       "http.listen = %s is not loopback: set http.tls_cert, http.tls_key and "
                       "auth.tokens_file, or auth.insecure = yes",
                       h->listen);
    }
    if (!settings_addr_is_loopback(s->gossip.listen) && !given(s->gossip.key_file)) {
        return err_say(
            e, -EINVAL,
            "gossip.listen = %s is not loopback: set gossip.key_file, or auth.insecure = yes",
            s->gossip.listen);
    }
    if (!settings_addr_is_loopback(s->gossip.listen) && !given(h->tls_client_ca)) {
        return err_say(e, -EINVAL,
                       "gossip.listen = %s is not loopback: set http.tls_client_ca, by which nodes "
                       "know each other, or auth.insecure = yes",
                       s->gossip.listen);
    }
    return 0;
}

static int check_local_users(const struct settings *s, struct err *e)
{
    struct str word;
    uint64_t uid;

    for (struct str rest = str_of(s->auth.local_users); str_split(&rest, ',', &word);) {
        if (str_u64_in(word, 0, UINT32_MAX - 1, &uid) != 0) {
            return err_say(e, -EINVAL,
                           "auth.local_users: '%.*s' is not a user's id; 'id -u NAME' prints it",
                           STR_ARG(str_slice(word, 0, 64)));
        }
    }
    return 0;
}

bool settings_has_local_user(const struct settings *s, uint32_t uid)
{
    struct str word;
    uint64_t listed;

    for (struct str rest = str_of(s->auth.local_users); str_split(&rest, ',', &word);) {
        if (str_u64(word, &listed) == 0 && listed == uid) {
            return true;
        }
    }
    return false;
}

static int check_limits(const struct settings *s, struct err *e)
{
    const struct settings_sandbox *b = &s->sandbox;

    if (s->store.replicas_min > s->store.replicas) {
        return err_say(e, -EINVAL, "store.replicas_min is larger than store.replicas");
    }
    if (b->timeout_ms > b->timeout_max_ms) {
        return err_say(e, -EINVAL, "sandbox.timeout is larger than sandbox.timeout_max");
    }
    if (b->memory_max != 0 && b->memory > b->memory_max) {
        return err_say(e, -EINVAL, "sandbox.memory is larger than sandbox.memory_max");
    }
    /* Each slot maps 65536 user ids from uid_base on. They must fit in 32 bits, whose highest value
     * is reserved. */
    if (s->node.slots > (UINT32_MAX - b->uid_base) / 65536) {
        return err_say(e, -EINVAL,
                       "sandbox.uid_base is too high: node.slots times 65536 user ids must fit "
                       "between it and 2^32");
    }
    return 0;
}

static int check_dashboard_url(struct str url, struct err *e)
{
    const bool has_scheme = str_starts(url, "https://") || str_starts(url, "http://");

    if (url.n != 0 && (!has_scheme || str_find(url, ' ') >= 0 || str_find(url, '#') >= 0)) {
        return err_say(
            e, -EINVAL,
            "http.dashboard_url must begin with https:// or http://, and have no blank and no '#'");
    }
    return 0;
}

/* Checks the [mqtt] settings. The messages do not quote the URL, because users put passwords into
 * it. */
static int check_mqtt(const struct settings_mqtt *m, struct err *e)
{
    struct str url = str_of(m->url);

    if (url.n == 0) {
        return 0;
    }
    if (!str_starts(url, "mqtt://") && !str_starts(url, "mqtts://")) {
        return err_say(e, -EINVAL, "mqtt.url must begin with mqtt:// or mqtts://");
    }
    if (given(m->key_file) && !given(m->cert_file)) {
        return err_say(e, -EINVAL, "mqtt.key_file needs mqtt.cert_file");
    }
    if (given(m->cert_file) && !str_starts(url, "mqtts://")) {
        return err_say(e, -EINVAL, "mqtt.cert_file needs an mqtt.url that begins with mqtts://");
    }
    if (str_find(url, '@') >= 0) {
        return err_say(
            e, -EINVAL,
            "mqtt.url must not contain credentials: set mqtt.username and mqtt.password_file");
    }
    return 0;
}

static int check_pool(const char *key, const char *text, uint8_t kind, unsigned min, unsigned max,
                      struct err *e)
{
    struct egress_net net;
    int r = egress_net_parse(str_of(text), &net, e);

    if (r != 0) {
        (void)err_prefix(e, "sandbox.%s = %s", key, text);
        return r;
    }
    if (net.kind != kind || net.prefix < min || net.prefix > max) {
        return err_say(e, -EINVAL,
                       "sandbox.%s = %s is not an IPv%d network with a prefix of %u to %u", key,
                       text, kind == EGRESS_IP4 ? 4 : 6, min, max);
    }
    return 0;
}

static int check_address_list(const char *key, const char *list, struct err *e)
{
    struct egress_net net;

    for (struct str rest = str_of(list), piece; str_split(&rest, ',', &piece);) {
        const int r = egress_net_parse(piece, &net, e);
        if (r != 0) {
            (void)err_prefix(e, "%s: '%.*s'", key, STR_ARG(piece));
            return r;
        }
    }
    return 0;
}

static int check_network(const struct settings_sandbox *b, struct err *e)
{
    struct str rest = str_of(b->nat_resolvers);
    struct str piece;
    struct egress_rule rule;
    int r = check_pool("nat_pool4", b->nat_pool4, EGRESS_IP4, 8, 31, e);

    if (r == 0 && strcmp(b->nat_pool6, "auto") != 0 && strcmp(b->nat_pool6, "none") != 0) {
        r = check_pool("nat_pool6", b->nat_pool6, EGRESS_IP6, 16, 112, e);
    }
    if (r == 0 && b->network == SETTINGS_NETWORK_NAT && !b->allow_nat) {
        r = err_say(e, -EINVAL, "sandbox.network = nat needs sandbox.allow_nat = yes");
    }
    r = r == 0 ? check_address_list("sandbox.nat_closed", b->nat_closed, e) : r;
    while (r == 0 && str_split(&rest, ',', &piece)) {
        uint8_t addr[16];
        if (egress_ip4_parse(piece, addr) != 0 && egress_ip6_parse(piece, addr) != 0) {
            r = err_say(e, -EINVAL, "sandbox.nat_resolvers: '%.*s' is not an address",
                        STR_ARG(piece));
        }
    }
    rest = str_of(b->nat_open);
    while (r == 0 && str_split(&rest, ',', &piece)) {
        r = egress_parse(piece, &rule, e);
        if (r == 0 && rule.net.kind == EGRESS_NAME) {
            r = err_say(e, -EINVAL, "must list IP addresses, not host names");
        }
        if (r != 0) {
            (void)err_prefix(e, "sandbox.nat_open: '%.*s'", STR_ARG(piece));
        }
    }
    return r;
}

static int check_services(const struct settings *s, struct err *e)
{
    char host[SETTINGS_TEXT_MAX];
    uint16_t own[2] = { 0, 0 };

    (void)settings_addr_split(s->http.listen, host, sizeof host, &own[0]);
    (void)settings_addr_split(s->gossip.listen, host, sizeof host, &own[1]);
    return service_check_all(s->services.lines, own, ARRAY_LEN(own), e);
}

static int check_logins(const struct settings *s, struct err *e)
{
    if (given(s->issuers.lines) && !settings_has_tokens(s)) {
        return err_say(e, -EINVAL,
                       "[issuers] needs a node that asks for tokens: run 'agent init', or set "
                       "auth.tokens_file");
    }
    return login_check_all(s->issuers.lines, s->logins.lines, s->registry.shared, e);
}

static int check_leave_when_idle(const struct settings *s, struct err *e)
{
    if (s->cluster.leave_when_idle_ms != UINT64_MAX && s->node.role != SETTINGS_ROLE_RUNNER) {
        return err_say(e, -EINVAL,
                       "cluster.leave_when_idle needs node.role = runner: a full member keeps the "
                       "cluster's data, and must not leave by itself");
    }
    return 0;
}

int settings_check(const struct settings *s, struct err *e)
{
    int r = check_node(&s->node, e);
    if (r == 0) {
        r = check_leave_when_idle(s, e);
    }
    if (r == 0) {
        r = settings_managed_check(s, e);
    }
    if (r == 0) {
        r = check_gossip(&s->gossip, e);
    }
    if (r == 0) {
        r = check_exposure(s, e);
    }
    if (r == 0) {
        r = check_local_users(s, e);
    }
    if (r == 0) {
        r = check_network(&s->sandbox, e);
    }
    if (r == 0) {
        r = check_mqtt(&s->mqtt, e);
    }
    if (r == 0) {
        r = check_dashboard_url(str_of(s->http.dashboard_url), e);
    }
    if (r == 0) {
        r = volume_check_all(s->volumes.lines, s->node.data_dir, e);
    }
    if (r == 0) {
        r = check_services(s, e);
    }
    if (r == 0) {
        r = check_logins(s, e);
    }
    if (r == 0) {
        r = check_address_list("http.trusted_proxies", s->http.trusted_proxies, e);
    }
    return r == 0 ? check_limits(s, e) : r;
}

static int take_all(const struct settings_file *files, size_t files_len,
                    const char *const *overrides, size_t overrides_len, struct settings *s,
                    struct err *e)
{
    int r = 0;
    for (size_t i = 0; r == 0 && i < files_len; i++) {
        r = conf_parse(&settings_table, files[i].name, files[i].text, s, NULL, e);
    }
    for (size_t i = 0; r == 0 && i < overrides_len; i++) {
        r = conf_override(&settings_table, overrides[i], s, NULL, e);
    }
    return r;
}

int settings_parse_files(const struct settings_file *files, size_t files_len,
                         const char *const *overrides, size_t overrides_len, struct settings *ret,
                         struct err *e)
{
    AUTO_MEM struct settings *s = mem_alloc(sizeof *s);
    settings_defaults(s);
    int r = take_all(files, files_len, overrides, overrides_len, s, e);
    if (r == 0 && (s->cluster.managed || given(s->cluster.join))) {
        const bool is_ipv6 = s->gossip.advertise[0] == '[';
        settings_defaults(s);
        settings_managed_defaults(s, is_ipv6);
        r = take_all(files, files_len, overrides, overrides_len, s, e);
        settings_managed_complete(s);
    }
    if (r == 0) {
        r = settings_check(s, e);
    }
    if (r == 0) {
        *ret = *s;
    }
    return r;
}

/* --- obstacles: valid settings that keep nodes from working together --- */

/* Does gossip.join list another machine? Only literal addresses count, because a name may resolve
 * to this machine. */
static bool joins_another_machine(const struct settings_gossip *g)
{
    struct str rest = str_of(g->join);
    struct str piece;
    struct str host;
    uint8_t ip[16];

    while (str_split(&rest, ',', &piece)) {
        piece = str_trim(piece);
        const bool is_ip6 = str_starts(piece, "[");
        piece = str_slice(piece, is_ip6 ? 1 : 0, piece.n);
        if (str_split(&piece, is_ip6 ? ']' : ':', &host) &&
            (is_ip6 ? !str_eqs(host, "::1") : egress_ip4_parse(host, ip) == 0 && ip[0] != 127)) {
            return true;
        }
    }
    return false;
}

bool settings_has_obstacle(const struct settings *s, enum settings_obstacle o, bool has_members)
{
    const struct settings_http *h = &s->http;
    const bool is_local = settings_addr_is_loopback(s->gossip.listen);

    if (!given(s->gossip.listen) || (is_local && !given(s->gossip.join) && !has_members)) {
        return false;
    }
    switch (o) {
    case SETTINGS_TOKENS_WITHOUT_TLS:
        return given(s->auth.tokens_file) && !settings_has_tls(s);
    case SETTINGS_TLS_WITHOUT_CA:
        return given(h->tls_cert) && !given(h->tls_client_ca);
    case SETTINGS_HTTP_ON_LOOPBACK:
        return !is_local && settings_addr_is_loopback(h->listen) && !given(h->advertise);
    case SETTINGS_GOSSIP_ON_LOOPBACK:
        return is_local && joins_another_machine(&s->gossip);
    case SETTINGS_OWN_SECRETS_KEY:
        return !is_local && !given(s->secrets.key_file) && !s->cluster.managed;
    case SETTINGS_OBSTACLES:
        break;
    }
    return false;
}

const char *settings_obstacle_text(enum settings_obstacle o)
{
    static const char *const texts[SETTINGS_OBSTACLES] = {
        [SETTINGS_TOKENS_WITHOUT_TLS] =
            "auth.tokens_file is set and http.tls_cert is not, so this node refuses the runs and "
            "replicas of other nodes: give every node a certificate (agent ca issue)",
        [SETTINGS_TLS_WITHOUT_CA] =
            "http.tls_cert is set and http.tls_client_ca is not, so this node recognises no other "
            "node: set http.tls_client_ca to the cluster's authority",
        [SETTINGS_HTTP_ON_LOOPBACK] =
            "http.listen is loopback and gossip.listen is not, so other machines cannot send this "
            "node runs or replicas: set http.listen or http.advertise",
        [SETTINGS_GOSSIP_ON_LOOPBACK] =
            "gossip.listen is loopback, so this node cannot join the other machines in "
            "gossip.join: set gossip.listen to an address that they reach",
        [SETTINGS_OWN_SECRETS_KEY] =
            "secrets.key_file is not set, so this node and other nodes cannot open each other's "
            "secrets: give every node the same file (agent keygen)",
    };

    REQUIRE(o < SETTINGS_OBSTACLES);
    return texts[o];
}

static bool opens_loopback(const struct settings_sandbox *b)
{
    struct egress_rule rule;

    for (struct str rest = str_of(b->nat_open), piece; str_split(&rest, ',', &piece);) {
        if (egress_parse(piece, &rule, NULL) == 0 &&
            ((rule.net.kind == EGRESS_IP4 && rule.net.addr[0] == 127) ||
             (rule.net.kind == EGRESS_IP6 && str_starts(piece, "[::1]")))) {
            return true;
        }
    }
    return false;
}

void settings_obstacles_each(const struct settings *s, void (*fn)(const char *sentence))
{
    if (opens_loopback(&s->sandbox)) {
        fn("sandbox.nat_open names a loopback address, which has no effect because each run has its "
           "own loopback: name the server under [services]");
    }
    for (unsigned o = 0; o < SETTINGS_OBSTACLES; o++) {
        if (settings_has_obstacle(s, (enum settings_obstacle)o, false)) {
            fn(settings_obstacle_text((enum settings_obstacle)o));
        }
    }
}

/* --- reload --- */

int settings_reload(struct settings *s, const struct settings *next, size_t *ret_taken,
                    struct buf *kept, struct err *e)
{
    AUTO_MEM struct settings *mixed = mem_dup(s, sizeof *s);
    size_t taken = 0;
    for (size_t i = 0; i < settings_table.keys_len; i++) {
        const struct conf_key *k = &settings_table.keys[i];
        if (conf_equal(k, s, next)) {
            continue;
        }
        if (k->reloadable) {
            memcpy((char *)mixed + k->offset, (const char *)next + k->offset, k->size);
            taken++;
        } else if (kept != NULL) {
            buf_addf(kept, "%s%s.%s", kept->len != 0 ? ", " : "", k->section, k->key);
        }
    }
    /* The old and new settings are each valid, but their mix (old listen addresses with new
     * credentials) may not be. */
    int r = settings_check(mixed, e);
    if (r == 0) {
        *s = *mixed;
        *ret_taken = taken;
    }
    return r;
}

void settings_example(struct buf *out)
{
    conf_example(&settings_table, out);
}

uint64_t settings_idle_workers(const struct settings *s, uint64_t slots)
{
    enum { PER_SLOT = 4, AUTO_MAX = 256 };

    return s->sandbox.idle_workers != 0  ? s->sandbox.idle_workers
           : slots < AUTO_MAX / PER_SLOT ? slots * PER_SLOT
                                         : AUTO_MAX;
}
