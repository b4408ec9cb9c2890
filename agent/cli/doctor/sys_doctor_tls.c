/* The checks of `agent doctor` for the node's certificate, its key, the certificate authorities
 * that it trusts, and its proxies. */
#include <fcntl.h>
#include <string.h>

#include "agent/cli/doctor/sys_doctor.h"
#include "common/loop/tls.h"
#include "common/sys/sys.h"
#include "common/sys/sys_cert.h"

enum { SOON_DAYS = 30 };

struct files {
    struct buf cert, key, ca;
};

static void files_release(struct files *f)
{
    buf_wipe(&f->key);
    buf_release(&f->cert);
    buf_release(&f->ca);
}

/* Reads the certificate, key and CA files. Returns -Exxx with a message for the first that cannot
 * be read. */
static int files_read(const struct settings *s, struct files *f, struct err *e)
{
    int rc = sys_read_file(AT_FDCWD, s->http.tls_cert, SYS_CERT_PEM_MAX, &f->cert, e);
    rc = rc == 0 ? sys_read_file(AT_FDCWD, s->http.tls_key, SYS_CERT_PEM_MAX, &f->key, e) : rc;
    if (rc == 0 && s->http.tls_client_ca[0] != '\0') {
        rc = sys_read_file(AT_FDCWD, s->http.tls_client_ca, SYS_CERT_PEM_MAX, &f->ca, e);
    }
    return rc;
}

static void judge(struct cli_doctor *d, const struct settings *s, const struct files *f,
                  const struct sys_cert_info *own)
{
    struct sys_cert_info ca = { .not_after_s = INT64_MAX };
    int64_t now = sys_wall_us() / 1000000;
    int64_t days = (own->not_after_s - now) / 86400;
    struct err e = { .code = 0 };
    if (!sys_cert_matches(buf_str(&f->cert), buf_str(&f->key))) {
        cli_doctor_note(d, CLI_CHECK_TLS, CLI_BAD, "http.tls_key does not match the certificate");
    } else if (f->ca.len > 0 && sys_cert_read(buf_str(&f->ca), 0, &ca, &e) != 0) {
        cli_doctor_note(d, CLI_CHECK_TLS, CLI_BAD, "http.tls_client_ca: %s", err_text(&e));
    } else if (f->ca.len > 0 && strcmp(own->name, s->node.name) != 0) {
        cli_doctor_note(d, CLI_CHECK_TLS, CLI_BAD, "it is for '%s', this node is '%s'", own->name,
                        s->node.name);
    } else if (own->not_after_s <= now) {
        cli_doctor_note(d, CLI_CHECK_TLS, CLI_BAD, "'%s' has expired", own->name);
    } else if (own->not_before_s > now) {
        cli_doctor_note(d, CLI_CHECK_TLS, CLI_BAD, "'%s' is not valid yet", own->name);
    } else if (days < SOON_DAYS || ca.not_after_s - now < (int64_t)SOON_DAYS * 86400) {
        cli_doctor_note(d, CLI_CHECK_TLS, CLI_WARN, "'%s' ends in %lld days%s", own->name,
                        (long long)days,
                        days < SOON_DAYS ? "" : ", and its CA certificate expires soon");
    } else {
        cli_doctor_note(d, CLI_CHECK_TLS, CLI_OK, "'%s' of %s, %lld days left", own->name,
                        own->issuer, (long long)days);
    }
}

static void proxy_row(struct cli_doctor *d, const struct outbound *o)
{
    AUTO_BUF struct buf text = BUF_INIT(sizeof *o);

    for (int tls = 1; tls >= 0; tls--) {
        const struct outbound_proxy *p = tls != 0 ? &o->tls : &o->plain;
        if (p->host[0] != '\0') {
            (void)buf_addf(&text, "%s%s through ", text.len != 0 ? ", " : "",
                           tls != 0 ? "https" : "http");
            outbound_address_write(&text, p->host, p->port);
        }
    }
    if (text.len != 0 && o->no_proxy[0] != '\0') {
        (void)buf_addf(&text, "; not for %s", o->no_proxy);
    }
    cli_doctor_note(d, CLI_CHECK_PROXY, o->problem[0] != '\0' ? CLI_WARN : CLI_OK, "%s",
                    o->problem[0] != '\0' ? o->problem
                    : text.len != 0       ? buf_cstr(&text)
                                          : "none");
}

static void authorities_row(struct cli_doctor *d, const struct outbound *o)
{
    struct tls_context *c = NULL;
    struct err e = { .code = 0 };
    const bool ok = tls_context_of_file(o->bundle, &c, &e) == 0;

    cli_doctor_note(d, CLI_CHECK_AUTHORITIES, ok ? CLI_OK : CLI_WARN, "%s",
                    ok ? o->bundle : err_text(&e));
    (void)tls_context_unref(c);
}

void cli_doctor_tls(struct cli_doctor *d, const struct settings *s)
{
    __attribute__((cleanup(files_release))) struct files f = { BUF_INIT(SYS_CERT_PEM_MAX),
                                                               BUF_INIT(SYS_CERT_PEM_MAX),
                                                               BUF_INIT(SYS_CERT_PEM_MAX) };
    struct sys_cert_info own;
    struct err e = { .code = 0 };
    proxy_row(d, &s->outbound);
    authorities_row(d, &s->outbound);
    if (s->cluster.managed) {
        cli_doctor_note(d, CLI_CHECK_TLS, CLI_OK, "the node makes and renews it (cluster.managed)");
    } else if (s->http.tls_cert[0] == '\0') {
        bool loopback = settings_addr_is_loopback(s->http.listen);
        cli_doctor_note(d, CLI_CHECK_TLS, loopback ? CLI_OK : CLI_WARN, "none: plain HTTP%s",
                        loopback ? " on loopback" : "");
    } else if (files_read(s, &f, &e) != 0 || sys_cert_read(buf_str(&f.cert), 0, &own, &e) != 0) {
        cli_doctor_note(d, CLI_CHECK_TLS, CLI_BAD, "%s", err_text(&e));
    } else {
        judge(d, s, &f, &own);
    }
}
