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
    uint8_t secrets_key[SEAL_KEY_BYTES];
    bool secrets_checked;    /* no secret has changed since has_foreign_secret was found out */
    bool has_foreign_secret; /* a secret does not open with secrets_key */
    struct cluster_refusals {
        uint64_t count; /* without a long gap between two of them */
        uint64_t last_ms;
    } refusals[GOSSIP_MISMATCHES];
};

/* TLS with this member failed for a certificate, its or ours. */
void member_refused(struct node *n, struct str name, const char *why);

int peer_calls_start(struct node *n, struct err *e);
int cluster_mismatch_start(struct node *n);
void cluster_mismatch_look(struct node *n);
int cluster_tokens_start(struct node *n);
int cluster_secrets_start(struct node *n, struct err *e);

#endif
