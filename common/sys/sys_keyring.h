/* sys_keyring - a managed cluster's keyring: making keys, its file, and a node's certificate. */
#ifndef COMMON_SYS_KEYRING_H
#define COMMON_SYS_KEYRING_H

#include "common/keyring.h"

/* A new authority for 20 years. -EINVAL, -ENOMEM. */
int sys_keyring_authority(struct keyring_authority *ret, struct err *e);
/* The first version, with new keys. */
int sys_keyring_new(struct keyring *ret, struct err *e);

/* Reads DATA_DIR/db/keyring. -ENOENT: there is none. */
int sys_keyring_read(const char *data_dir, struct keyring_file *ret, struct err *e);
/* Writes that file durably, and then db/secrets.key, which `agent restore --secrets-key` reads. */
int sys_keyring_write(const char *data_dir, const struct keyring_file *f, struct err *e);

struct sys_cert_request;
/* Appends a new key and its certificate. The authority's own certificate follows that one, for
 * clients that know only its pin. */
int sys_keyring_issue(const struct keyring *r, const struct sys_cert_request *request,
                      struct buf *cert, struct buf *key, struct err *e);
/* Appends the certificates of all authorities that the ring trusts. */
void sys_keyring_trusted(const struct keyring *r, struct buf *out);

#endif
