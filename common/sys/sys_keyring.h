/* sys_keyring - a managed cluster's keyring: making keys, its file, and a node's certificate. */
#ifndef COMMON_SYS_KEYRING_H
#define COMMON_SYS_KEYRING_H

#include "common/keyring.h"

/* Creates a certificate authority that is valid at any time. Returns 0 or -EINVAL. */
int sys_keyring_authority(struct keyring_authority *ret, struct err *e);
/* Creates version 1 of a keyring, with new random keys. */
int sys_keyring_new(struct keyring *ret, struct err *e);

/* Reads DATA_DIR/db/keyring. Returns -ENOENT if the file does not exist. */
int sys_keyring_read(const char *data_dir, struct keyring_file *ret, struct err *e);
/* Writes db/keyring durably, and then db/secrets.key, which `agent restore --secrets-key` reads. */
int sys_keyring_write(const char *data_dir, const struct keyring_file *f, struct err *e);
/* Reads the keys that encrypt secrets from a file such as db/secrets.key. Returns -EBADMSG if the
 * file holds anything else. */
int sys_keyring_read_seal_keys(const char *path, struct seal_keys *ret, struct err *e);

struct sys_cert_request;
/* Issues a certificate signed by the ring's current authority. Appends the new private key to `key`
 * and the certificate to `cert`, followed by the authority's own certificate, for clients that know
 * only the authority's pin (fingerprint). So that a node with a wrong clock can be asked, the
 * certificate is valid from 1970, and has no end if the clock has not been set. */
int sys_keyring_issue(const struct keyring *r, const struct sys_cert_request *request,
                      struct buf *cert, struct buf *key, struct err *e);
/* Appends the certificates of all authorities that the ring trusts. */
void sys_keyring_trusted(const struct keyring *r, struct buf *out);

#endif
