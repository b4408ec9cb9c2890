/*
 * uv_cluster - who is there, how members are reached, and what this node tells all of them.
 *
 * Members come from gossip; what they say of themselves comes from the shared table. A member that
 * refuses our certificate, or whose certificate we refuse, is hidden for a while: nothing is asked
 * of it.
 */
#ifndef AGENT_CLUSTER_UV_CLUSTER_H
#define AGENT_CLUSTER_UV_CLUSTER_H

#include "agent/base/uv_base.h"
#include "agent/gossip/gossip.h"
#include "agent/table/uv_table.h"
#include "common/json.h"
#include "common/list.h"
#include "common/loop/http_client.h"
#include "common/protocol.h"

extern const struct node_part cluster_part;

/* ---- members ---- */

enum {
    MEMBERS_MAX = 4096,
    MEMBER_IDS_MAX = MEMBERS_MAX + 1, /* with this node */
};

struct member {
    struct list link;
    uint32_t id; /* cluster_id_of(name); member_set() fills it in */
    char name[RUN_NODE_CAP];
    char host[64]; /* a literal address */
    uint16_t port;
    uint64_t boot; /* its present start; 0: not known */
    enum gossip_state state;
    uint8_t level; /* enum protocol_level */
    bool tls;
    bool alive;
    bool draining;
    bool hidden;         /* no agent of ours, or refused: nothing is asked of it */
    bool outdated;       /* hidden, because its release is older than the previous one */
    bool foreign;        /* hidden, because its cluster.id is another */
    uint64_t refused_ms; /* hidden until then, as a certificate was refused; 0: not */
    uint64_t gone_ms;    /* since when it is not alive */
};

/* The other members, in no particular order: struct member by link. */
const struct list *member_list(const struct node *n);
size_t member_count(const struct node *n);
const struct member *member_find(const struct node *n, struct str name);
/* NULL: it is not there, or hidden. */
const struct member *member_by_id(const struct node *n, uint32_t id);
/* The name behind an id; NULL: it is not known. */
const char *member_name(const struct node *n, uint32_t id);
/* host: a literal address. The parts hear of it. */
void member_set(struct node *n, const struct member *m);
/* The ids of all who could look after something: live members that are not draining, this node
 * among them. Members that see each other agree, and so on the rendezvous order. Returns how many;
 * cap is over 0. */
size_t member_ids(const struct node *n, uint32_t *ids, size_t cap);
/* What a run's id has of its entry node: the first four bytes of the name's SHA-256. */
uint32_t cluster_id_of(struct str name);

/* From the gossip: a member changed; a message on the table's channel. */
void cluster_on_member(struct node *n, enum gossip_change change, const struct gossip_view *v);
void cluster_on_message(struct node *n, struct str from, struct str bytes);
/* Looked into for what the node warns of; NULL before it goes. */
void cluster_set_gossip(struct node *n, const struct gossip *core);
/* HOST:PORT of this node's API. For a node that listens on all addresses, the one that gossip
 * tells. */
const char *cluster_own_address(const struct node *n, char dst[SETTINGS_TEXT_MAX]);
/* Has another node this one's name? */
bool cluster_has_twin(const struct node *n);
/* Is a live member refused because its release is too old? */
bool cluster_has_outdated(const struct node *n);
/* Why such a member is refused; takes the member's name. */
#define MEMBER_OUTDATED_FORMAT \
    "node '%s' is refused: it runs a release before 0.3.0; upgrade that node"

/* A row of this node's own in the shared table. What cannot be written is logged. */
void cluster_write(struct node *n, unsigned type, struct str key, struct str value);

/* ---- uv_mismatch.c: settings with which nodes refuse each other ---- */

/* From the gossip: a packet or a stream was refused. */
void cluster_on_mismatch(struct node *n, enum gossip_mismatch why);
/* What this node tells all nodes about its own settings, as enum row_warning bits. */
unsigned cluster_mismatch_warnings(const struct node *n);
/* Into an array that is open: a sentence for each live member that this node cannot work with. */
void cluster_mismatch_members_write(const struct node *n, struct json_w *w);

/* ---- uv_peer.c: asking members ---- */

/* How a member is reached: false when it is not known. host stays valid until the next event. */
bool peer_target(const struct node *n, struct str name, struct http_target *ret);
/* What every call to a member says of this node. */
void peer_identify(const struct node *n, struct http_call *call);
/* The client for calls that may take long. */
struct http_client *peer_streams(struct node *n);

/* A POST to a member. fn (may be NULL) comes once, from the loop, never inside the call, unless the
 * scope ends first. */
struct peer_call;
/* rc 0: text is the answer, status 200. Else -Exxx, or -EREMOTEIO with the status of a refusal.
 * never: the member has not got it, for sure. */
struct peer_call_end {
    int rc;
    int status;
    bool never;
    struct str text;
    const char *why;
};
typedef void peer_call_fn(void *arg, const struct peer_call_end *end);
/* The handle is for peer_cancel(), until fn comes or the scope ends. */
struct peer_call *peer_post(struct node *n, struct scope *scope, const char *peer,
                            const char *target, const struct buf *body, uint64_t deadline_ms,
                            peer_call_fn *fn, void *arg);
struct peer_call *peer_cancel(struct peer_call *c); /* NULL is fine; returns NULL */

/* PUT of a file, from a descriptor that is taken over. NULL: no address is known. */
struct http_call *peer_put_file(struct node *n, const char *peer, const char *target, int fd,
                                uint64_t bytes, const struct http_call_events *events);

/* A body on its way from a member into a file. rc 0: all of it is in the file, durable. fn comes
 * once, from the loop, unless it is cancelled or the scope ends; then the file goes. */
struct peer_fetch;
typedef void peer_fetch_fn(void *arg, int rc, const char *why);
/* GET target of that member into the file name (new, mode 0444) of dirfd; bytes: its exact length.
 */
struct peer_fetch *peer_fetch_start(struct node *n, struct scope *scope, const char *peer,
                                    const char *target, int dirfd, const char *name, uint64_t bytes,
                                    peer_fetch_fn *fn, void *arg);
struct peer_fetch *peer_fetch_cancel(struct peer_fetch *f); /* NULL is fine; returns NULL */

/* ---- uv_tokens.c: the cluster's tokens ---- */

/* One line of common/token.h each, by name. What a row says is not checked here. */
typedef void cluster_token_fn(void *arg, struct str name, struct str line);
void cluster_token_each(const struct node *n, cluster_token_fn *fn, void *arg);
/* 0: it counts at once, on other nodes within seconds; fn(arg, status) comes when it is durable
 * here, unless query_forget() came first. Else -Exxx and fn does not come: -ENOBUFS: the table
 * takes no more. */
typedef void cluster_written_fn(void *arg, int status);
int cluster_token_put(struct node *n, struct str name, struct str line, cluster_written_fn *fn,
                      void *arg, struct err *e);
int cluster_token_delete(struct node *n, struct str name, cluster_written_fn *fn, void *arg,
                         struct err *e);
/* changed(arg) after every change, here or elsewhere. One watcher; NULL: none. */
void cluster_token_watch(struct node *n, void (*changed)(void *arg), void *arg);

/* ---- uv_secrets.c ---- */

enum { CLUSTER_SECRET_MAX = 64 * 1024 };
/* value: 1 to CLUSTER_SECRET_MAX bytes. Answers {} when it is durable. */
void cluster_secret_put(struct node *n, struct str name, struct str value, answer_text_fn *fn,
                        void *arg);
void cluster_secret_delete(struct node *n, struct str name, answer_text_fn *fn, void *arg);
/* {"secrets": [{"name", "updated_at", "by"}]}; never a value. */
void cluster_secret_list(struct node *n, answer_text_fn *fn, void *arg);
/* Appends the secret's bytes; the caller wipes them. -ENOENT, -EBADMSG (another key), -ENOMEM. */
int cluster_secret_get(struct node *n, struct str name, struct buf *out, struct err *e);
/* The same for a use as text: ASCII that an editor saved with a byte-order mark, or as UTF-16, is
 * recoded. */
int cluster_secret_text(struct node *n, struct str name, struct buf *out, struct err *e);
/* Was this sealed under that name, with this node's key? */
bool cluster_secret_opens(const struct node *n, struct str name, struct str sealed);
/* What sandbox_client_run() takes for a run of this job; nothing when it has no secrets. The caller
 * wipes *out. more: files beside them, for which the job has left room. Errors as above. */
struct sandbox_secret;
int cluster_secrets_of(struct node *n, const struct job *job, const struct sandbox_secret *more,
                       size_t more_len, struct buf *out, struct err *e);
/* 32 bytes that nobody can know without the key of the secrets. -ENOMEM. */
int cluster_secret_derive(const struct node *n, struct str purpose, uint8_t ret[HMAC_BYTES_MAX]);
/* Another number whenever one of them is set anew; the same in every life of the agent. */
uint64_t cluster_secrets_stamp(struct node *n, const struct job *job);

#endif
