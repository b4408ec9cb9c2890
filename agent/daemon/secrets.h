/*
 * secrets - passes the node's certificates, their keys and the gossip keys to the agent process.
 *
 * The files may be readable by root only (mode 0600). The launcher, which never uses the network,
 * reads them and passes their contents to every agent process in a memory file that only the
 * launcher can write. It checks the files once a second, and at once on SIGHUP. When their contents
 * have changed it rewrites the memory file and sends the agent process SIGUSR1. So a certificate is
 * renewed by replacing its files.
 */
#ifndef AGENT_SECRETS_H
#define AGENT_SECRETS_H

#include <stdbool.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/keyring.h"
#include "common/loop/tls.h"
#include "common/settings.h"

enum daemon_secret {
    DAEMON_TLS_CERT,
    DAEMON_TLS_KEY,
    DAEMON_TLS_CLIENT_CA,
    DAEMON_TLS_CRL,
    DAEMON_GOSSIP_KEYS, /* the unparsed content of gossip.key_file */
    DAEMON_SECRETS,     /* the number of secrets */
};

/* The contents of the files. An item is empty if its setting is not set. */
struct daemon_secrets {
    struct buf items[DAEMON_SECRETS];
};

void daemon_secrets_init(struct daemon_secrets *s);
void daemon_secrets_release(struct daemon_secrets *s); /* wipes the contents and frees them */

/* -- in the launcher -- */

struct daemon_vault;

/* Creates the vault, the launcher's copy of the certificates and keys, from the files that the
 * settings name; s must outlive it. *ret_fd is the memory file (memfd) with their contents, which
 * agent processes inherit. A missing or unreadable file is an error that names its setting. Returns
 * 0, -EINVAL or another -Exxx. */
int daemon_vault_open(const struct settings *s, struct daemon_vault **ret, int *ret_fd,
                      struct err *e);
/* Reads the certificate and key files again if they have changed. Paths are resolved below the
 * directory `root`, because the launcher's own root is empty. If `asked`, the files are read at
 * once; otherwise only after they changed and then stayed the same for one check. Returns true if
 * the memory file has new contents. A read error or a failed daemon_secrets_check() is logged, and
 * the old contents stay. */
bool daemon_vault_refresh(void *vault, int root, bool asked);

/* Checks that the secret files are valid, and that node.user can read the files that the agent
 * process opens itself. A caller other than root gets an error for files that it may not read.
 * Returns 0, or -Exxx with a message that names the setting. */
int daemon_files_check(const struct settings *s, struct err *e);

/* -- in the agent process -- */

/* Reads the secrets from the memory file. Returns -EAGAIN while the launcher is writing it. */
int daemon_secrets_take(int fd, struct daemon_secrets *ret, struct err *e);

/* For a managed cluster (one that makes its own keys and certificates): fills the empty *ret from
 * the cluster's keyring instead of from files. The node's certificate is newly issued, for
 * `address` (host:port, or "") and for the host names in the settings. */
int daemon_secrets_issue(const struct keyring *ring, const struct settings *s, const char *address,
                         struct daemon_secrets *ret, struct err *e);

/* -- in both processes -- */

/* Returns the TLS configuration for the HTTP server, or for calls to other nodes. It points into s.
 */
struct tls_config daemon_secrets_tls(const struct daemon_secrets *s, bool server);
/* Checks that the agent process can use the secrets. If http.tls_client_ca is set, nodes identify
 * each other by certificate, so the certificate must be this node's. Returns 0, or -EINVAL with a
 * message that names the setting. */
int daemon_secrets_check(const struct daemon_secrets *s, const struct settings *settings,
                         struct err *e);

#endif
