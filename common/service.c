#include "common/service.h"

#include <errno.h>

#include "common/egress.h"
#include "common/needs.h"

static bool port_parse(struct str text, uint16_t *ret)
{
    uint64_t port = 0;
    const bool ok = str_u64_in(text, 1, UINT16_MAX, &port) == 0;

    *ret = (uint16_t)port;
    return ok;
}

static bool address_parse(struct str text, struct service *s)
{
    const ptrdiff_t colon = str_rfind(text, ':');
    const struct str host = str_slice(text, 0, colon < 0 ? 0 : (size_t)colon);

    if (colon < 0 || !port_parse(str_slice(text, (size_t)colon + 1, SIZE_MAX), &s->port)) {
        return false;
    }
    s->run_port = s->port;
    s->is_ip6 = str_starts(host, "[") && str_ends(host, "]");
    return s->is_ip6 ? egress_ip6_parse(str_slice(host, 1, host.n - 2), s->addr) == 0
                     : egress_ip4_parse(str_eqs(host, "localhost") ? STR("127.0.0.1") : host,
                                        s->addr) == 0;
}

static bool word_parse(struct str word, struct service *s)
{
    const struct str value = str_trim(str_slice(word, (size_t)str_find(word, '=') + 1, SIZE_MAX));

    if (str_starts(word, "jobs=") && s->jobs.n == 0) {
        s->jobs = value;
        return value.n != 0;
    }
    return str_starts(word, "port=") && port_parse(value, &s->run_port);
}

static int service_parse(struct str line, struct service *ret, struct err *e)
{
    struct service s = { .is_ip6 = false };
    struct str word = STR("");

    (void)str_split(&line, '=', &s.name);
    (void)str_split(&line, ',', &word);
    if (!address_parse(str_trim(word), &s)) {
        return err_say(
            e, -EINVAL,
            "services.%.*s: '%.*s' is not an IP address with a port, such as 127.0.0.1:5432",
            STR_ARG(s.name), STR_ARG(str_slice(str_trim(word), 0, 100)));
    }
    while (str_split(&line, ',', &word)) {
        if (!word_parse(str_trim(word), &s)) {
            return err_say(e, -EINVAL,
                           "services.%.*s: '%.*s' is not valid: the options are port=NUMBER and, "
                           "once, jobs= with job names separated by spaces ('*' is a wildcard)",
                           STR_ARG(s.name), STR_ARG(str_slice(str_trim(word), 0, 100)));
        }
    }
    *ret = s;
    return 0;
}

bool service_next(struct str *lines, struct service *ret)
{
    for (struct str line; str_split(lines, '\n', &line);) {
        if (line.n != 0 && service_parse(line, ret, NULL) == 0) {
            return true;
        }
    }
    return false;
}

int service_find(const char *lines, struct str name, const char *job, struct service *ret,
                 struct err *e)
{
    for (struct str rest = str_of(lines); service_next(&rest, ret);) {
        if (!str_eq(ret->name, name)) {
            continue;
        }
        return ret->jobs.n == 0 || (job[0] != '\0' && str_matches(str_of(job), ret->jobs))
                   ? 0
                   : err_say(e, -EPERM,
                             "the node offers the service '%.*s' only to jobs named %.*s",
                             STR_ARG(name), STR_ARG(ret->jobs));
    }
    return err_say(e, -ENOENT, "the node has no service '%.*s'", STR_ARG(name));
}

static int check_ports(const struct service *v, size_t last, const uint16_t *own_ports,
                       size_t own_len, struct err *e)
{
    const struct service *s = &v[last];
    bool taken = s->run_port == NEEDS_API_PORT;

    for (size_t i = 0; i < own_len; i++) {
        if (s->port == own_ports[i]) {
            return err_say(e, -EINVAL,
                           "services.%.*s: port %u is the agent's own and cannot be a service; to "
                           "let a job start other jobs, list them in its \"submits\"",
                           STR_ARG(s->name), s->port);
        }
    }
    for (size_t i = 0; i < last; i++) {
        taken = taken || v[i].run_port == s->run_port;
    }
    return taken ? err_say(e, -EINVAL,
                           "services.%.*s: port %u is already in use inside the sandbox: choose "
                           "another with port=NUMBER",
                           STR_ARG(s->name), s->run_port)
                 : 0;
}

int service_check_all(const char *lines, const uint16_t *own_ports, size_t own_len, struct err *e)
{
    struct service v[SERVICE_COUNT_MAX];
    size_t n = 0;
    int rc = 0;

    for (struct str rest = str_of(lines), line; rc == 0 && str_split(&rest, '\n', &line);) {
        if (line.n == 0) {
            continue;
        }
        if (n == SERVICE_COUNT_MAX) {
            return err_say(e, -EINVAL, "at most %d services are allowed", SERVICE_COUNT_MAX);
        }
        rc = service_parse(line, &v[n], e);
        rc = rc == 0 ? check_ports(v, n++, own_ports, own_len, e) : rc;
    }
    return rc;
}
