/* tls_alias - lets a TLS client accept a second name in a server's certificate. */
#ifndef COMMON_LOOP_TLS_ALIAS_H
#define COMMON_LOOP_TLS_ALIAS_H

struct tls_context;

/* From now on, a certificate that lacks the name given to tls_session_client() passes if it has the
 * DNS name `alias`, which must outlive the context. SNI and all other checks are unchanged. */
void tls_context_accept_alias(struct tls_context *c, const char *alias);

#endif
