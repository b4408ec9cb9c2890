/*
 * uv_cluster - the cluster's members, requests to members, and the rows that this node publishes.
 *
 * Gossip supplies the members, and the shared table supplies what each member publishes about
 * itself. A member that refuses our certificate, or whose certificate we refuse, is hidden for a
 * while: it gets no requests.
 */
#ifndef AGENT_CLUSTER_UV_CLUSTER_H
#define AGENT_CLUSTER_UV_CLUSTER_H

#include "agent/base/uv_base.h"
#include "agent/cluster/uv_fitness.h"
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
    MEMBER_IDS_MAX = MEMBERS_MAX + 1, /* including this node */
};

struct member {
    struct list link;
    uint32_t id; /* cluster_hash_node_name(name); member_add_or_update() fills it in */
    char name[RUN_NODE_CAP];
    char host[64]; /* a literal IP address */
    uint16_t port;
    uint64_t boot; /* identifies the member's current start; 0: unknown */
    enum gossip_state state;
    uint8_t level; /* enum protocol_level */
    bool tls;
    bool is_runner; /* the member only executes: it keeps no data, and has no duty and no vote */
    bool alive;
    bool draining;
    bool hidden;   /* not an agent, or refused: the member gets no requests */
    bool outdated; /* hidden, because its release is older than the previous one */
    bool foreign;  /* hidden, because its cluster.id or its origin differs */
    /* This node had no data when it met the member's process, or has taken a message of its table.
     * Their origins may differ until the rows have spread, but they are one cluster. */
    bool shares_table;
    bool has_other_origin; /* see origin.h */
    uint64_t refused_ms;   /* while hidden for a refused certificate: the next probe; else 0 */
    uint64_t gone_ms;      /* when the member stopped being alive; 0 while it is alive */
    struct gossip_fitness announced;
    enum fitness fitness, fault; /* from `announced`; see fitness_get_own_fault() */
    bool is_cut_off;             /* hidden, because it has announced that */
    uint64_t unfit_ms;           /* since when it is unfit; else 0 */
    bool has_started_attempt;    /* see member_note_attempt() */
};

/* Notes that the member has started the program of a run that this node owns. */
void member_note_attempt(struct node *n, struct str name);
/* Returns whether that was noted since the previous call. */
bool member_take_attempt_note(struct node *n, struct str name);

/* Is the member a running node of this cluster? That includes a member that is hidden only for its
 * certificate, its release or its state. m may be NULL. */
bool member_is_alive(const struct member *m);
/* May the member be sent requests? */
static inline bool member_takes_requests(const struct member *m)
{
    return m->alive && !m->hidden;
}
/* Is this member below the protocol level? A member that is down counts, because it may come back
 * with its old release; a member that has left does not. */
bool member_has_older_release(const struct member *m, enum protocol_level level);
/* Are all members at this protocol level or above? */
bool cluster_supports_protocol(const struct node *n, enum protocol_level level);
/* May schedules, coordination and the ownership of runs be given to that member, or for NULL to
 * this node? All nodes must choose alike, so the state that counts is the announced state. */
bool member_can_take_work(const struct node *n, const struct member *m);

/* Is this node the active full member with the lowest id, which does the rare chores? */
bool cluster_is_first_active_member(const struct node *n);
/* Does gossip know a full member besides this node, alive or not? */
bool cluster_has_other_full_member(const struct node *n);

/* Returns the other members in no particular order, as a list of struct member (by `link`). */
const struct list *member_list(const struct node *n);
size_t member_count(const struct node *n);
const struct member *member_find(const struct node *n, struct str name);
/* Finds a member by its id. Returns NULL if the member is unknown, not alive, or hidden. */
const struct member *member_find_live_by_id(const struct node *n, uint32_t id);
/* Returns the name of the member with this id, or NULL if it is unknown. */
const char *member_get_name(const struct node *n, uint32_t id);
/* Do the members say that this node is dead, which died before this process could meet it? */
bool member_is_reported_dead(const struct node *n, const char *name);
/* Adds or updates a member, and notifies the node's parts. m->host must be a literal address. */
void member_add_or_update(struct node *n, const struct member *m);
/* Fills `ids` with the nodes that may be given work: the live full members that take duties,
 * including this node. Members that see each other get the same set, so rendezvous hashing picks
 * the same node on all of them. Returns how many ids there are. `cap` must be above 0. */
size_t member_list_schedulable_ids(const struct node *n, uint32_t *ids, size_t cap);
/* The same, but with those that drain. */
size_t member_list_active_ids(const struct node *n, uint32_t *ids, size_t cap);
/* Returns a node's id: the first four bytes of the SHA-256 of its name. A run's id contains the id
 * of the node that accepted the run (its entry node). */
uint32_t cluster_hash_node_name(struct str name);

/* Gossip calls these when a member has changed, and when a message for the shared table arrives. */
void cluster_on_member_changed(struct node *n, enum gossip_change change,
                               const struct gossip_view *v);
void cluster_on_table_message(struct node *n, struct str from, struct str bytes);
/* Sets the gossip state that is read for the node's warnings. Pass NULL before that state is freed.
 */
void cluster_set_gossip_state(struct node *n, const struct gossip *core);
/* Returns true if the node has gossip in its settings, but gossip is not open. A stopping node
 * closes gossip before its timers, and those timers must not take it for a node without a cluster.
 */
bool cluster_is_gossip_closed(const struct node *n);
/* Sets the function that puts this node's state into gossip's metadata. Returns the current state,
 * with which gossip has to start. */
typedef void cluster_announce_fn(void *arg, const struct gossip_fitness *state);
struct gossip_fitness cluster_set_fitness_callback(struct node *n, cluster_announce_fn *fn,
                                                   void *arg);
/* Returns HOST:PORT of this node's API. If the node listens on all addresses, HOST is the address
 * that gossip advertises. */
const char *cluster_get_own_address(const struct node *n, char dst[SETTINGS_TEXT_MAX]);
/* Does another node have the same name as this node? */
bool cluster_has_duplicate_name(const struct node *n);
/* Is a live member refused because its release is too old? */
bool cluster_has_outdated_member(const struct node *n);
/* The message for a member whose release is too old. Its argument is the member's name. */
#define MEMBER_OUTDATED_FORMAT \
    "node '%s' is refused: it runs a release before " PROTOCOL_OLDEST_RELEASE "; upgrade that node"

/* Publishes a row of this node in the shared table. A failure is only logged. */
void cluster_publish_node_row(struct node *n, unsigned type, struct str key, struct str value);

/* ---- uv_origin.c ---- */

/* Do this node and that one both have data, without ever having been one cluster? */
bool cluster_is_other_origin(const struct node *n, struct str name, uint64_t origin, uint64_t disk);

/* ---- uv_mismatch.c: settings with which nodes refuse each other ---- */

/* Gossip calls this when it has refused a packet or a stream. */
void cluster_on_mismatch(struct node *n, enum gossip_mismatch why);
/* Returns the warnings about its own settings that this node publishes, as enum row_warning bits.
 */
unsigned cluster_get_mismatch_warnings(const struct node *n);
/* Appends a sentence to an open JSON array for each live member that this node cannot work with. */
void cluster_write_member_mismatches(const struct node *n, struct json_w *w);

/* ---- uv_peer.c: requests to members ---- */

/* Finds a member's address, and returns false if it is unknown. ret->host stays valid until the
 * next event. */
bool peer_find_address(const struct node *n, struct str name, struct http_target *ret);
/* Adds the header that names this node, which every request to a member carries. */
void peer_add_node_header(const struct node *n, struct http_call *call);
/* Returns the HTTP client for requests that may take long. */
struct http_client *peer_get_stream_client(struct node *n);

/* A POST request to a member. Its call-back fn (may be NULL) is called once, from the loop and
 * never from inside peer_post(), unless the scope ends first. */
struct peer_call;
/* The result of a request. If rc is 0, the status was 200 and `text` is the response. Otherwise rc
 * is -Exxx, or -EREMOTEIO if the member refused with `status`. `never` is true if the member
 * certainly has not acted on the request. */
struct peer_call_end {
    int rc;
    int status;
    bool never;
    struct str text;
    const char *why;
};
typedef void peer_call_fn(void *arg, const struct peer_call_end *end);
/* Sends `body` to the path `target` at the member `peer`. The returned handle is valid for
 * peer_cancel() until fn is called or the scope ends. */
struct peer_call *peer_post(struct node *n, struct scope *scope, const char *peer,
                            const char *target, const struct buf *body, uint64_t deadline_ms,
                            peer_call_fn *fn, void *arg);
struct peer_call *peer_cancel(struct peer_call *c); /* accepts NULL; returns NULL */
/* Like peer_cancel(), but the request goes on until its scope ends. A cancel closes the connection,
 * so the next request would pay for a TLS handshake. */
struct peer_call *peer_ignore_answer(struct peer_call *c);

/* Sends a file to a member with PUT. Ownership of fd passes to this function. Returns NULL if the
 * member's address is unknown. */
struct http_call *peer_put_file(struct node *n, const char *peer, const char *target, int fd,
                                uint64_t bytes, const struct http_call_events *events);

/* A download from a member into a file. fn is called once, from the loop; rc 0 means that the whole
 * body is durable in the file. Otherwise there is no file. If the download is cancelled or the
 * scope ends first, fn is not called. */
struct peer_fetch;
typedef void peer_fetch_fn(void *arg, int rc, const char *why);
/* Downloads `target` from a member into the new file `name` (mode 0444) in dirfd. `bytes` is the
 * exact length that the body must have, and not 0. fn gets -ENOENT for a 404, -ERANGE for a
 * shorter file, and -EPROTO for another wrong response. */
struct peer_fetch *peer_fetch_start(struct node *n, struct scope *scope, const char *peer,
                                    const char *target, int dirfd, const char *name, uint64_t bytes,
                                    peer_fetch_fn *fn, void *arg);
struct peer_fetch *peer_fetch_cancel(struct peer_fetch *f); /* accepts NULL; returns NULL */

/* ---- uv_tokens.c: the cluster's tokens ---- */

/* Receives one token: its name, and its line in the format of common/token.h. The line is not
 * validated here. */
typedef void cluster_token_fn(void *arg, struct str name, struct str line);
void cluster_visit_tokens(const struct node *n, cluster_token_fn *fn, void *arg);
/* Was a token of this name revoked? The cluster remembers that for table.tombstone. */
bool cluster_is_token_revoked(const struct node *n, struct str name);
/* cluster_token_put() and cluster_token_delete() return 0 if the change is in force: here at once,
 * on other nodes within seconds. fn(arg, status) is then called when the change is durable here,
 * unless query_forget() is called first. On -Exxx fn is not called; -ENOBUFS means that the table
 * is full. */
typedef void cluster_written_fn(void *arg, int status);
int cluster_token_put(struct node *n, struct str name, struct str line, cluster_written_fn *fn,
                      void *arg, struct err *e);
int cluster_token_delete(struct node *n, struct str name, cluster_written_fn *fn, void *arg,
                         struct err *e);
/* Removes the scope `join` from all tokens, and deletes the tokens that had no other scope. */
int cluster_revoke_join_tokens(struct node *n, struct err *e);
/* Calls changed(arg) after every change of a token, on any node. There is only one watcher; NULL
 * removes it. */
void cluster_token_watch(struct node *n, void (*changed)(void *arg), void *arg);

/* ---- uv_secrets.c ---- */

enum { CLUSTER_SECRET_MAX = 64 * 1024 };
/* Stores a secret of 1 to CLUSTER_SECRET_MAX bytes. Responds with {} when it is durable. */
void cluster_secret_put(struct node *n, struct str name, struct str value, answer_text_fn *fn,
                        void *arg);
void cluster_secret_delete(struct node *n, struct str name, answer_text_fn *fn, void *arg);
/* Responds with {"secrets": [{"name", "updated_at", "by"}]}, never with a secret's value. */
void cluster_secret_list(struct node *n, answer_text_fn *fn, void *arg);
/* Appends the secret's bytes to *out, which the caller must wipe. Returns 0, -ENOENT, -EBADMSG
 * (sealed with another key) or -ENOMEM. */
int cluster_secret_get(struct node *n, struct str name, struct buf *out, struct err *e);
/* Returns the keys with which this node encrypts and decrypts secrets (common/seal.h). */
struct seal_keys;
const struct seal_keys *cluster_get_secret_keys(const struct node *n);
/* Encodes the job's secrets as sandbox_client_run() takes them; writes nothing if there are none.
 * The caller must wipe *out. `more` holds additional files, for which the job must have left space.
 * Returns the same errors as cluster_secret_get(). */
struct sandbox_secret;
int cluster_collect_job_secrets(struct node *n, const struct job *job,
                                const struct sandbox_secret *more, size_t more_len, struct buf *out,
                                struct err *e);
/* Derives 32 bytes for `purpose` that cannot be computed without the cluster's encryption key.
 * Returns 0 or -ENOMEM. */
int cluster_secret_derive(const struct node *n, struct str purpose, uint8_t ret[HMAC_BYTES_MAX]);
/* Returns a number that changes whenever one of the job's secrets is set again, and that stays the
 * same across restarts of the agent. */
uint64_t cluster_hash_job_secrets(struct node *n, const struct job *job);

#endif
