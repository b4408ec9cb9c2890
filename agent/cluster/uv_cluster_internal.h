/* uv_cluster_internal - what the files of cluster/ share. */
#ifndef AGENT_CLUSTER_UV_CLUSTER_INTERNAL_H
#define AGENT_CLUSTER_UV_CLUSTER_INTERNAL_H

#include "agent/cluster/uv_cluster.h"
#include "common/map.h"
#include "common/seal.h"

struct cluster {
    struct list members;
    struct map names;            /* struct member by its name */
    const struct gossip *gossip; /* NULL: gossip is not running */
    struct roster *roster;
    struct fitness_shell *fitness;
    struct gossip_fitness announced;
    uint64_t origin; /* stored, or else taken from the first member that had one; 0: neither */
    bool is_origin_stored, is_origin_adopted;
    bool began_alone_with_data; /* the roster had no other node when this process started */
    cluster_announce_fn *announce;
    void *announce_arg;
    struct http_client *http;        /* for short requests */
    struct http_client *streams;     /* for requests that may take long */
    struct receiver_pool *receivers; /* NULL before the first download */
    uint64_t fetches;                /* downloads so far */
    void (*on_tokens)(void *arg);
    void *tokens_arg;
    struct cluster_keyring *keyring; /* NULL: the setting cluster.managed is off */
    struct seal_keys secrets_keys;
    uint8_t derive_key[SEAL_KEY_BYTES];
    bool has_old_secret;  /* some secret is sealed with one of secrets_keys other than the first */
    bool secrets_checked; /* no secret has changed since has_foreign_secret was computed */
    bool has_foreign_secret; /* some secret cannot be opened with secrets_keys */
    struct cluster_refusals {
        /* gossip packets or streams refused in a row, without a long gap between them */
        uint64_t count;
        uint64_t last_ms;
    } refusals[GOSSIP_MISMATCHES];
};

/* Hides a member after TLS with it has failed because of its certificate or ours. */
void member_hide_after_tls_refusal(struct node *n, struct str name, const char *why);
/* After a probe of a member that member_hide_after_tls_refusal() has hidden: schedules the next
 * probe if a certificate is still refused, and otherwise lets the member get requests again. */
void member_update_tls_refusal(struct node *n, struct str name, bool is_refused);

void member_note_table_message(struct node *n, struct str name);
/* Says why a member is `foreign`. */
const char *member_explain_foreign(const struct member *m);

void cluster_announce_fitness(struct node *n, const struct gossip_fitness *state);
/* uv_reach.c: a request to the member may fail; a request as large as a probe has succeeded. */
enum { CLUSTER_PROBE_BYTES = 2048 };
void cluster_suspect_unreachable(struct node *n, const char *name);
void cluster_mark_member_reachable(struct node *n, const char *name);

/* uv_origin.c. cluster_load_origin() needs the roster. */
int cluster_load_origin(struct node *n);
uint64_t cluster_get_origin(const struct node *n);
bool cluster_refuses_origin(const struct node *n, const struct member *m);
/* A node without data takes the member's origin before any row, so that it cannot join two sides.
 */
void cluster_adopt_origin(struct node *n, const struct member *m);
/* Has this node met a member with data, and got none yet? */
bool cluster_lacks_data(const struct node *n);
void cluster_store_origin(struct node *n);

void peer_start_http_clients(struct node *n);
int cluster_start_mismatch_checks(struct node *n);
void cluster_check_secrets_decryptable(struct node *n);
int cluster_start_token_watch(struct node *n);
int cluster_load_secret_keys(struct node *n, struct err *e);
/* Sets the keys that seal secrets. cluster_secret_derive() uses the first key of `derive`. */
void cluster_secrets_set_keys(struct node *n, const struct seal_keys *keys,
                              const struct seal_keys *derive);
/* Returns the index in secrets_keys of the key that decrypts the secret, or -Exxx. */
int cluster_find_secret_key(const struct node *n, struct str name, struct str sealed);
size_t cluster_count_secrets_with_old_key(const struct node *n);
/* Re-encrypts a limited number of the secrets that still use an old key with the current (first)
 * key. Only one member at a time should call this. */
void cluster_secrets_reseal(struct node *n);

#endif
