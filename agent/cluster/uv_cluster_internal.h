/* uv_cluster_internal - what the files of cluster/ share. */
#ifndef AGENT_CLUSTER_UV_CLUSTER_INTERNAL_H
#define AGENT_CLUSTER_UV_CLUSTER_INTERNAL_H

#include "agent/cluster/uv_cluster.h"
#include "common/map.h"
#include "common/seal.h"

struct cluster {
    struct list members;
    struct map names;            /* struct member by its name */
    const struct gossip *gossip; /* NULL: none */
    struct roster *roster;
    struct http_client *http;    /* short questions */
    struct http_client *streams; /* whatever may take long */
    void (*on_tokens)(void *arg);
    void *tokens_arg;
    struct cluster_keyring *keyring; /* NULL: the node is not managed */
    struct seal_keys secrets_keys;
    uint8_t derive_key[SEAL_KEY_BYTES];
    bool has_old_secret;     /* a secret is sealed with another of secrets_keys than the first */
    bool secrets_checked;    /* no secret has changed since has_foreign_secret was found out */
    bool has_foreign_secret; /* a secret does not open with secrets_keys */
    struct cluster_refusals {
        uint64_t count; /* without a long gap between two of them */
        uint64_t last_ms;
    } refusals[GOSSIP_MISMATCHES];
};

/* TLS with this member failed for a certificate, its or ours. */
void member_refused(struct node *n, struct str name, const char *why);

int peer_calls_start(struct node *n, struct err *e);
int cluster_mismatch_start(struct node *n);
void cluster_mismatch_tick(struct node *n);
int cluster_tokens_start(struct node *n);
int cluster_secrets_start(struct node *n, struct err *e);
/* The first of `derive` is for cluster_secret_derive(). */
void cluster_secrets_set_keys(struct node *n, const struct seal_keys *keys,
                              const struct seal_keys *derive);
/* The index of the key that opens the secret, or -Exxx. */
int cluster_secret_key_of(const struct node *n, struct str name, struct str sealed);
size_t cluster_secrets_count_old(const struct node *n);
/* Seals some secrets anew with the first key. One member at a time should. */
void cluster_secrets_reseal(struct node *n);

#endif
