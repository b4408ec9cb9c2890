/* sys_outbound - reads the proxy settings from the environment and finds the system's CA bundle. */
#ifndef COMMON_SYS_OUTBOUND_H
#define COMMON_SYS_OUTBOUND_H

#include "common/outbound.h"

/* Reads http_proxy, https_proxy and no_proxy (lower case first), and finds the CA
 * bundle: SSL_CERT_FILE, or the first of the distributions' usual files. */
void sys_outbound_read(struct outbound *ret);
/* Takes the proxy variables out of the environment, so that no library and no child process follows
 * them or sees their passwords. Call it before any thread starts. */
void sys_outbound_hide(void);

#endif
