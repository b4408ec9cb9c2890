#include "common/sys/sys_outbound.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/insist.h"
#include "common/sys/sys_proc.h"

enum { PLAIN, TLS, EXCEPTIONS, VARIABLES };

static const char *const names[VARIABLES][2] = {
    [PLAIN] = { "http_proxy", "HTTP_PROXY" },
    [TLS] = { "https_proxy", "HTTPS_PROXY" },
    [EXCEPTIONS] = { "no_proxy", "NO_PROXY" },
};

static const char *value_of(const char *name)
{
    const char *value = getenv(name);

    return value != NULL ? value : "";
}

static const char *name_in_force(size_t variable)
{
    return names[variable][value_of(names[variable][0])[0] != '\0' ? 0 : 1];
}

static void read_proxy(size_t variable, struct outbound_proxy *ret, struct outbound *o)
{
    const char *name = name_in_force(variable);
    const char *exceptions = name_in_force(EXCEPTIONS);
    struct err e = { .code = 0 };

    if (value_of(name)[0] == '\0') {
        return;
    }
    if (str_copy(o->no_proxy, sizeof o->no_proxy, str_of(value_of(exceptions))) != 0) {
        name = exceptions;
        (void)err_say(&e, -E2BIG, "it is longer than %d bytes", OUTBOUND_LIST_CAP - 1);
    } else if (outbound_proxy_parse(str_of(value_of(name)), ret, &e) == 0) {
        return;
    }
    /* The port stays 0, so requests fail. They must not take a way that the operator excluded. */
    (void)str_copy(ret->host, sizeof ret->host, str_of(name));
    (void)snprintf(o->problem, sizeof o->problem, "%s cannot be used: %.150s", name, err_text(&e));
}

static const char *find_bundle(void)
{
    static const char *const usual[] = {
        "/etc/ssl/certs/ca-certificates.crt", /* Debian, Alpine, Arch */
        "/etc/pki/tls/certs/ca-bundle.crt",   /* Red Hat */
        "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
        "/etc/ssl/ca-bundle.pem", /* SUSE */
        "/etc/ssl/cert.pem",
    };

    if (value_of("SSL_CERT_FILE")[0] != '\0') {
        return value_of("SSL_CERT_FILE");
    }
    for (size_t i = 0; i < ARRAY_LEN(usual); i++) {
        if (access(usual[i], F_OK) == 0) {
            return usual[i];
        }
    }
    return usual[0];
}

void sys_outbound_read(struct outbound *ret)
{
    memset(ret, 0, sizeof *ret);
    (void)snprintf(ret->bundle, sizeof ret->bundle, "%s", find_bundle());
    read_proxy(PLAIN, &ret->plain, ret);
    read_proxy(TLS, &ret->tls, ret);
}

void sys_outbound_hide(void)
{
    for (size_t i = 0; i < VARIABLES; i++) {
        sys_env_forget(names[i][0]);
        sys_env_forget(names[i][1]);
    }
}
