/* Joins the cluster: resolves and contacts each entry of gossip.join repeatedly, until a live
 * member is at that address. */
#include <fcntl.h>

#include "agent/gossip/sys_gossip.h"
#include "agent/gossip/uv_gossip_internal.h"
#include "common/backoff.h"
#include "common/sys/sys_file.h"

enum {
    PORT_DEFAULT = 7946,
    WAIT_FIRST_MS = 500,
    WAIT_SAID_MS = 4000, /* when the backoff reaches this, log once that the node is still alone */
    WAIT_MAX_MS = 10000,
    WAIT_JOINED_MS = 30000, /* retry interval after joining, for addresses without a member */
};

/* Returns true if another live member has this address. */
static bool satisfied(const struct gossip_shell *s, const struct gossip_addr *a)
{
    struct gossip_view v;
    uint32_t at = 0;

    while (gossip_next(s->core, &at, &v)) {
        if (!v.self && (v.state == GOSSIP_ALIVE || v.state == GOSSIP_SUSPECT) &&
            gossip_addr_same(&v.addr, a)) {
            return true;
        }
    }
    return false;
}

/* Starts a join with the address unless a live member is already there, or this node is stopping.
 * Returns true if it started one. */
static bool found(struct gossip_shell *s, const struct gossip_addr *a)
{
    struct gossip_event ev = { .type = GOSSIP_EV_JOIN, .from = *a };
    if (s->leaving || s->closing || satisfied(s, a)) {
        return false;
    }
    (void)gossip_shell_step(s, &ev);
    return true;
}

static void looked_up(uv_getaddrinfo_t *req, int status, struct addrinfo *res)
{
    struct gossip_join *j = req->data;
    struct gossip_shell *s = j->shell;
    const struct addrinfo *ai = res;
    size_t len = 0;

    j->busy = false;
    if (status != 0 && !s->closing && !j->failed_before) {
        log_warn("gossip: no address for '%s' (gossip.join): %s; retrying", j->host,
                 uv_strerror(status));
    }
    j->failed_before = status != 0;
    for (; ai != NULL; ai = ai->ai_next) {
        len++;
    }
    const size_t first = len != 0 ? j->next_address % len : 0;
    ai = res;
    for (size_t i = 0, asked = 0; ai != NULL && i < first + len && asked < GOSSIP_ASKED_MAX; i++) {
        struct gossip_addr a;
        if (i >= first && gossip_sock_from(ai->ai_addr, &a)) {
            a.port = j->port;
            asked += found(s, &a) ? 1 : 0;
            j->next_address = i + 1;
        }
        ai = ai->ai_next != NULL ? ai->ai_next : res;
    }
    uv_freeaddrinfo(res);
    loop_drop(&s->owner);
}

/* Starts a join if `host` is an IP address, or else a lookup of the name. Returns true if it has
 * started either. */
static bool try_host(struct gossip_join *j, const char *host, uint16_t port)
{
    const struct addrinfo hints = { .ai_family = AF_UNSPEC, .ai_socktype = SOCK_DGRAM };
    char text[SETTINGS_TEXT_MAX + 16];
    struct gossip_addr a;

    (void)snprintf(text, sizeof(text), strchr(host, ':') != NULL ? "[%s]:%u" : "%s:%u", host, port);
    if (gossip_addr_parse(str_of(text), &a) == 0) {
        return found(j->shell, &a);
    }
    if (j->busy) {
        return false;
    }
    memmove(j->host, host, strlen(host) + 1);
    j->port = port;
    j->req.data = j;
    if (uv_getaddrinfo(j->shell->loop->uv, &j->req, looked_up, j->host, NULL, &hints) == 0) {
        j->busy = true;
        loop_hold(&j->shell->owner);
    }
    return j->busy;
}

/* Tries to join the addresses that the "exec:" program of gossip.join has printed, continuing where
 * the last call stopped. It stops at the first host name, because only one lookup can run at a
 * time. */
static void try_program(struct gossip_join *j)
{
    AUTO_BUF struct buf text = BUF_INIT(2 * (size_t)SETTINGS_FOUND_MAX);
    char host[SETTINGS_TEXT_MAX];
    uint16_t port = 0;
    size_t asked = 0;

    (void)sys_read_file(AT_FDCWD, j->shell->found_file, text.max, &text, NULL);
    struct str rest = buf_str(&text);
    struct str place;
    for (size_t i = 0; !j->busy && asked < GOSSIP_ASKED_MAX; i++) {
        if (!settings_place_next(&rest, &place)) {
            j->next_place = 0;
            return;
        }
        if (i >= j->next_place &&
            outbound_host_parse(place, j->default_port, host, sizeof(host), &port) == 0) {
            asked += try_host(j, host, port) ? 1 : 0;
            j->next_place = i + 1;
        }
    }
}

static void try_place(struct gossip_join *j)
{
    if (j->is_program) {
        try_program(j);
    } else {
        (void)try_host(j, j->host, j->port);
    }
}

static void say_alone(const struct gossip_shell *s)
{
    log_info("gossip: no other node answers yet (gossip.join = %s); still trying%s",
             s->settings.join,
             settings_addr_is_loopback(s->settings.listen)
                 ? ". gossip.listen is loopback: only nodes of this machine can answer"
                 : "");
}

void gossip_join_fire(struct loop_timer *t)
{
    struct gossip_shell *s = CONTAINER_OF(t, struct gossip_shell, join_timer);
    bool alone = gossip_count(s->core, GOSSIP_ALIVE) + gossip_count(s->core, GOSSIP_SUSPECT) <= 1;

    if (s->leaving || s->closing) {
        return;
    }
    for (unsigned i = 0; i < s->joins_len; i++) {
        try_place(&s->joins[i]);
    }
    /* A node that is left alone after it has joined begins with the longest pause. */
    s->join_tries = alone ? s->join_tries + 1 : UINT32_MAX;
    const uint64_t wait_ms = backoff_get_pause_ms(s->join_tries, WAIT_FIRST_MS, WAIT_MAX_MS);
    if (wait_ms == WAIT_SAID_MS) {
        say_alone(s);
    }
    loop_timer_start(t, alone ? wait_ms : WAIT_JOINED_MS, 0);
}

void gossip_join_start(struct gossip_shell *s)
{
    struct str rest = str_of(s->settings.join);
    struct str piece;

    while (s->joins_len < GOSSIP_JOINS_MAX && str_split(&rest, ',', &piece)) {
        struct gossip_join *j = &s->joins[s->joins_len];
        char text[SETTINGS_TEXT_MAX];
        piece = str_trim(piece);
        j->is_program = str_starts(piece, "exec:");
        if (piece.n == 0 || (!j->is_program && str_copy(text, sizeof(text), piece) != 0)) {
            continue;
        }
        if (j->is_program) {
            (void)settings_addr_split(s->settings.listen, text, sizeof(text), &j->default_port);
        } else if (settings_addr_split(text, j->host, sizeof(j->host), &j->port) != 0) {
            (void)str_copy(j->host, sizeof(j->host), piece);
            j->port = PORT_DEFAULT;
        }
        j->shell = s;
        s->joins_len++;
    }
    s->join_tries = 0;
    if (s->joins_len > 0) {
        loop_timer_start(&s->join_timer, 0, 0);
    }
}
