/* The shell's internal structures, shared by the files uv_gossip*.c. */
#ifndef AGENT_GOSSIP_UV_GOSSIP_INTERNAL_H
#define AGENT_GOSSIP_UV_GOSSIP_INTERNAL_H

#include "agent/gossip/gossip_layers.h"
#include "agent/gossip/uv_gossip.h"
#include "common/list.h"
#include "common/log.h"
#include "common/loop/scope.h"

enum {
    GOSSIP_DGRAM_CAP = 65536, /* receive buffer bytes that libuv uses per datagram */
    GOSSIP_DGRAMS = 8,        /* datagrams received by one system call */
    GOSSIP_JOINS_MAX = 64,    /* entries in gossip.join */
    /* The most addresses of one gossip.join entry that one join attempt contacts. */
    GOSSIP_ASKED_MAX = 16,
    GOSSIP_IN_BYTES_MAX = 64 * 1024 * 1024, /* buffered by all incoming streams together */
    GOSSIP_OUT_STREAMS_MAX = 256,
    GOSSIP_PUBLISHED_MAX = 65536, /* the most callbacks that may wait for delivery */
};

/* A queued on_member or on_message callback. It is delivered from the loop, after gossip_step() has
 * returned. */
struct gossip_published {
    struct list link;
    bool message;
    enum gossip_change change;
    uint8_t channel;
    struct gossip_view view;
    struct str bytes;
    char data[]; /* copies of the name, the metadata and the bytes */
};

struct gossip_join {
    struct gossip_shell *shell;
    uv_getaddrinfo_t req;
    bool busy;
    /* The entry is "exec:" and a program, whose printed addresses are in GOSSIP_FOUND_FILE. */
    bool is_program;
    uint16_t default_port; /* for printed addresses without a port: our own gossip port */
    /* Where the next join attempt continues: in the program's output, and among the addresses of a
     * host name. */
    size_t next_place, next_address;
    bool failed_before; /* the last name lookup has failed, and that was logged */
    char host[SETTINGS_TEXT_MAX];
    uint16_t port;
};

struct gossip_shell {
    struct loop_owner owner;
    struct loop *loop;
    struct gossip *core;
    struct gossip_pool *pool;
    struct gossip_layers layers;
    struct settings_gossip settings;
    struct gossip_meta meta;
    /* The path of the saved member list, DATA_DIR/members; "" if nothing is saved. */
    char file[SETTINGS_PATH_MAX];
    void (*on_member)(void *arg, enum gossip_change change, const struct gossip_view *m);
    void (*on_message)(void *arg, struct str from, uint8_t channel, struct str bytes);
    void (*on_mismatch)(void *arg, enum gossip_mismatch why);
    bool (*admit_user)(void *arg, uint32_t uid);
    int socket_diag;
    void *arg;
    void (*on_left)(void *arg);
    void *left_arg;
    void (*on_closed)(void *arg);
    void *closed_arg;

    uv_udp_t udp;
    uv_tcp_t listener;
    int family; /* the address family of the sockets */
    struct loop_timer tick;
    uint64_t tick_at; /* when `tick` fires */
    struct loop_timer join_timer;
    char found_file[SETTINGS_PATH_MAX + 32];
    uint64_t join_tries;
    struct gossip_join joins[GOSSIP_JOINS_MAX];
    unsigned joins_len;
    bool closing, leaving, left;

    struct loop_defer report;
    struct list reported;
    unsigned reported_len;

    struct list streams;
    uint32_t next_in;
    unsigned in_len, out_len;
    size_t in_bytes; /* bytes buffered by incoming streams */

    struct scope scope;
    struct gossip_save *save; /* the pool job that writes `file`; NULL while a thread has it */
    bool saving;
    struct buf save_next; /* the next content of `file` */
    bool save_wanted;

    struct buf packet; /* the outgoing datagram with its layers */
    struct log_limit drop_log;
    uint64_t peel_drops[GOSSIP_PEELS];
    uint64_t send_drops, stream_drops, reported_drops;
    char datagrams[GOSSIP_DGRAM_CAP * GOSSIP_DGRAMS];
};

/* uv_gossip.c: steps the core and executes its effects. Returns the result of gossip_step(). */
int gossip_shell_step(struct gossip_shell *s, struct gossip_event *ev);
void gossip_shell_dropped(struct gossip_shell *s, enum gossip_peel why,
                          const struct gossip_addr *from);

/* uv_gossip_net.c */
int gossip_net_start(struct gossip_shell *s, int udp_fd, int tcp_fd, struct err *e);
void gossip_net_send(struct gossip_shell *s, const struct gossip_addr *to, struct str bytes);

/* uv_gossip_stream.c */
void gossip_stream_accept(struct gossip_shell *s);
void gossip_stream_open(struct gossip_shell *s, const struct gossip_effect *fx);
void gossip_stream_answer(struct gossip_shell *s, uint32_t id, struct str bytes);
void gossip_stream_close(struct gossip_shell *s, uint32_t id);
void gossip_stream_close_all(struct gossip_shell *s);

/* uv_gossip_join.c */
void gossip_join_start(struct gossip_shell *s);
void gossip_join_fire(struct loop_timer *t);

#endif
