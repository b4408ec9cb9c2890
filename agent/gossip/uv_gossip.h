/*
 * uv_gossip - the "shell" that runs a gossip core on an event loop, with sockets, timers and files.
 *
 * Call everything on the loop thread. No callback fires inside a call of this header. The names and
 * bytes that a callback gets are valid only during that callback.
 */
#ifndef AGENT_GOSSIP_UV_GOSSIP_H
#define AGENT_GOSSIP_UV_GOSSIP_H

#include "agent/gossip/gossip.h"
#include "common/json.h"
#include "common/loop/loop.h"
#include "common/settings.h"

struct gossip_shell;

/* The channel byte of a user message says which subsystem the message is for. */
enum { GOSSIP_CHANNEL_TABLE = 0x01 };

struct gossip_options {
    struct loop *loop;
    const char *name;                       /* this node's name; copied */
    const struct settings_gossip *settings; /* copied */
    struct str keys;      /* the content of settings->key_file, read by the caller; "": no keys */
    const char *data_dir; /* for the file "members"; copied. NULL: nothing is saved */
    /* Gossip's two sockets, bound to the same address; tcp_fd listens. gossip_shell_start() takes
     * ownership of them, even if it fails. */
    int udp_fd, tcp_fd;
    struct gossip_meta meta; /* boot is filled in when 0 */
    /* Called when another member's state, address or metadata has changed. May be NULL. */
    void (*on_member)(void *arg, enum gossip_change change, const struct gossip_view *m);
    /* Called at most once for each user message (see gossip_shell_send()) from a live member that
     * runs this program. May be NULL. */
    void (*on_message)(void *arg, struct str from, uint8_t channel, struct str bytes);
    /* Called when a packet or stream was refused because a setting differs. It must not call the
     * shell. May be NULL. */
    void (*on_mismatch)(void *arg, enum gossip_mismatch why);
    /* For gossip without a key on loopback: may this local user's sockets take part? It must not
     * call the shell. NULL: the owners of sockets are not checked. */
    bool (*admit_user)(void *arg, uint32_t uid);
    int socket_diag; /* to find those owners: common/sys/sys_socket_owner.h. Borrowed */
    void *arg;
};

/* Starts the shell, which then tries to join the addresses in the setting gossip.join and never
 * gives up. Returns 0 or -Exxx (for example for invalid encryption keys). */
int gossip_shell_start(const struct gossip_options *opt, struct gossip_shell **ret, struct err *e);
/* Closes everything at once, without notifying other members. on_closed fires last, from the loop.
 */
void gossip_shell_close(struct gossip_shell *s, void (*on_closed)(void *arg), void *arg);
/* Announces that this node leaves, and stops joining. on_left fires when enough members were
 * notified, or after a few seconds at the latest. */
void gossip_shell_leave(struct gossip_shell *s, void (*on_left)(void *arg), void *arg);

/* Sends a user message to the named member. A small message goes by UDP and may be lost, unless
 * `reliable` is set. Other messages each use a stream: they arrive at most once, in any order, and
 * may be lost if the member dies. Errors: -ENOENT (no live member of ours has the name), -EMSGSIZE
 * (over GOSSIP_USER_MAX), -EAGAIN (too many open streams), -ENOBUFS. */
int gossip_shell_send(struct gossip_shell *s, struct str name, uint8_t channel, const void *p,
                      size_t n, bool reliable);
/* Replaces this node's metadata. m->boot is ignored. */
void gossip_shell_set_meta(struct gossip_shell *s, const struct gossip_meta *m);
void gossip_shell_set_fitness(struct gossip_shell *s, const struct gossip_fitness *state);
/* Replaces the encryption keys with those in text, the key file's new content. If it is invalid,
 * the old keys stay and an error is returned. */
int gossip_shell_set_keys(struct gossip_shell *s, struct str text, struct err *e);

/* Returns the protocol state for read-only calls such as gossip_next() and gossip_find(). Never
 * pass it to gossip_step(). */
const struct gossip *gossip_shell_core(const struct gossip_shell *s);
/* Writes a JSON array of all members, sorted by name: name, address, state, incarnation, rtt_us,
 * meta, … */
void gossip_shell_json(const struct gossip_shell *s, struct json_w *w);
/* Appends the metrics agent_gossip_* in the Prometheus text format. */
void gossip_shell_metrics(const struct gossip_shell *s, struct buf *out);

#endif
