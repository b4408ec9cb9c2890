/*
 * sys_cert - X.509 for a private cluster: a certificate authority, the members' certificates, and
 * revocation lists. Input and output are PEM; the caller handles files. Keys are ECDSA P-256 and
 * serial numbers have 159 random bits. Validity starts one hour ago, to allow for clock skew.
 *
 * The caller must wipe the private keys in the buffers (mem_wipe()).
 */
#ifndef COMMON_SYS_CERT_H
#define COMMON_SYS_CERT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

enum {
    SYS_CERT_NAME_CAP = 256,
    SYS_CERT_SERIAL_CAP = 43,    /* hex digits and NUL */
    SYS_CERT_SANS_MAX = 2100,    /* names and addresses in one certificate */
    SYS_CERT_PEM_MAX = 1 << 20,  /* longest PEM text accepted, in bytes */
    SYS_CERT_ALWAYS = INT32_MAX, /* as `days`: valid from 1970 to 9999, whatever the clock says */
};

/* Creates a self-signed authority that may sign members' certificates and revocation lists, but no
 * other authority. name is its common name. Returns 0, -EINVAL or -ENOMEM. */
int sys_cert_ca(const char *name, unsigned days, struct buf *cert, struct buf *key, struct err *e);

struct sys_cert_request {
    const char *name;        /* common name and first DNS SAN: the node's or the client's name */
    const char *const *sans; /* further DNS names and IP addresses */
    size_t sans_len;
    unsigned days;       /* validity, capped at the authority's expiry */
    unsigned seconds;    /* added to days */
    bool client;         /* client authentication only, so it cannot pass as a node */
    bool starts_early;   /* valid from 1970 */
    const char *comment; /* for the extension nsComment: letters, digits and spaces; or NULL */
};

/* Creates a key and its certificate, for both sides of TLS (a node) or for a client only. The first
 * certificate in ca_cert signs it. Returns 0, -EINVAL (bad PEM of the authority, or a bad name) or
 * -ENOMEM. */
int sys_cert_issue(struct str ca_cert, struct str ca_key, const struct sys_cert_request *r,
                   struct buf *cert, struct buf *key, struct err *e);

struct sys_cert_revoked {
    char serial[SYS_CERT_SERIAL_CAP]; /* hex */
    int64_t at_s;                     /* seconds since 1970 */
};

/* Appends the authority's revocation list, which is valid until the authority expires. */
int sys_cert_crl(struct str ca_cert, struct str ca_key, const struct sys_cert_revoked *list,
                 size_t len, struct buf *crl, struct err *e);

struct sys_cert_info {
    char name[SYS_CERT_NAME_CAP];   /* the first DNS SAN, or the common name */
    char issuer[SYS_CERT_NAME_CAP]; /* the issuer's common name */
    char serial[SYS_CERT_SERIAL_CAP];
    char sans[1024]; /* "name, name, 10.0.0.1"; names that do not fit are omitted */
    int64_t not_before_s, not_after_s;
    bool is_ca;
    bool is_node; /* has the extended key usages of both server and client */
};

/* Describes the nth certificate of a PEM text. Returns -ENOENT if there are fewer, or -EINVAL if
 * the text is not PEM. */
int sys_cert_read(struct str pem, size_t nth, struct sys_cert_info *ret, struct err *e);
/* Writes the pin (fingerprint) of the first certificate in `pem`: the first cap - 1 hex digits of
 * its SHA-256. cap is at most 65. Returns false if there is no valid certificate. */
bool sys_cert_pin(struct str pem, char *dst, size_t cap);
/* Is this name or address valid as a subject alternative name? */
bool sys_cert_san_ok(const char *text);
/* Does the private key belong to the first certificate in `cert`? */
bool sys_cert_matches(struct str cert, struct str key);
/* Is it an IP address, which a certificate names differently from a host name? */
bool sys_cert_is_address(const char *text);

#endif
