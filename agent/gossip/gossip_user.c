/*
 * User messages, which the applications of our own nodes send to each other.
 *
 *   0x41, boot u64, number u32, length u8, sender's name, channel u8, payload     (big-endian)
 *
 * The first byte is a message type that Serf does not use. The boot id and the sequence number
 * identify a message, so that duplicates and replays are dropped.
 */
#include <errno.h>
#include <string.h>

#include "agent/gossip/gossip_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/msgpack.h"

enum {
    USER_MAGIC = 0x41,
    REFUSALS_MIN = 5,
    REFUSAL_GAP_MS = 10 * 1000, /* the shared table pauses between its tries, in any profile */
    SERF_LEAVE = 0,             /* Serf's message type for a leave intent */
    SERF_DELEGATE_MIN = 2,
};

static void user_write(struct gossip *g, const struct gossip_event *ev, struct buf *b)
{
    const struct gossip_str *self = g->m[GOSSIP_SELF].name;

    (void)buf_add_u8(b, USER_MAGIC);
    (void)buf_add_be32(b, (uint32_t)(g->boot >> 32));
    (void)buf_add_be32(b, (uint32_t)g->boot);
    (void)buf_add_be32(b, ++g->user_seq);
    (void)buf_add_u8(b, (uint8_t)self->n);
    (void)buf_add(b, self->p, self->n);
    (void)buf_add_u8(b, ev->channel);
    (void)buf_addstr(b, ev->bytes);
}

int gossip_user_send(struct gossip *g, const struct gossip_event *ev)
{
    uint32_t slot = gossip_slot(g, ev->name);

    if (ev->bytes.n > GOSSIP_USER_MAX) {
        return -EMSGSIZE;
    }
    if (slot == GOSSIP_NONE || slot == GOSSIP_SELF || g->left ||
        (g->m[slot].state != GOSSIP_ALIVE && g->m[slot].state != GOSSIP_SUSPECT) ||
        !gossip_is_ours(&g->m[slot])) {
        return -ENOENT;
    }
    const struct gossip_addr to = gossip_member_addr(&g->m[slot]);
    AUTO_BUF struct buf b = BUF_INIT(GOSSIP_USER_MAX + 512);
    AUTO_BUF struct buf head = BUF_INIT(GOSSIP_USER_MAX + 1024);
    user_write(g, ev, &b);
    bool small = b.len + 1 + g->overhead <= GOSSIP_PACKET_MAX;
    if (small && !ev->reliable) {
        (void)buf_add_u8(&head, GOSSIP_USER);
    } else {
        gossip_user_header_write(&head, (uint32_t)b.len);
    }
    (void)buf_addstr(&head, buf_str(&b));
    if (buf_error(&b) != 0 || buf_error(&head) != 0) {
        return -ENOBUFS;
    }
    if (!small || ev->reliable) {
        if (!gossip_open(g, GOSSIP_X_USER, &to, buf_str(&head), g->now + g->p.stream_timeout_ms,
                         0)) {
            return g->failed ? -ENOBUFS : -EAGAIN;
        }
    } else {
        struct gossip_effect *fx = gossip_fx_bytes(g, GOSSIP_FX_PACKET, buf_str(&head));
        if (fx == NULL) {
            return -ENOBUFS;
        }
        fx->to = to;
        gossip_bump(g, GOSSIP_C_PACKETS_OUT);
        g->counters[GOSSIP_C_BYTES_OUT] += fx->bytes.n + g->overhead;
    }
    gossip_bump(g, GOSSIP_C_USER_OUT);
    return 0;
}

/* Sets the number's bit in the window to is_seen, and returns its former value. */
static bool swap_window_bit(struct gossip_peer *p, uint32_t number, bool is_seen)
{
    uint64_t *word = &p->window[number % GOSSIP_REPLAY_WINDOW / 64];
    const uint64_t bit = UINT64_C(1) << number % 64;
    const bool was_seen = (*word & bit) != 0;

    *word = is_seen ? *word | bit : *word & ~bit;
    return was_seen;
}

/* Returns true if the sender's message `number` was not seen before, and records it. Messages may
 * be reordered within GOSSIP_REPLAY_WINDOW. If the sender's metadata has a boot id, messages with
 * other boot ids are rejected; otherwise a second node with the same name could silence the sender.
 */
static bool fresh(struct gossip_peer *p, uint64_t boot, uint32_t number)
{
    if (boot != p->boot) {
        if (p->reported != 0 || boot < p->boot) {
            return false;
        }
        *p = (struct gossip_peer){ .boot = boot, .reported = p->reported, .high = number };
    }
    if (number > p->high && number - p->high >= GOSSIP_REPLAY_WINDOW) {
        memset(p->window, 0, sizeof p->window);
        p->high = number;
    }
    while (p->high < number) {
        (void)swap_window_bit(p, ++p->high, false);
    }
    return p->high - number < GOSSIP_REPLAY_WINDOW && !swap_window_bit(p, number, true);
}

static struct gossip_peer *peer_of(struct gossip *g, uint32_t slot)
{
    struct gossip_meta meta;

    if (g->peers[slot] == NULL) {
        g->peers[slot] = mem_zalloc(sizeof(*g->peers[slot]));
    }
    /* Adopt the boot id in the sender's metadata, even if it is lower than the one we have. That
     * rejects messages from before the sender's restart, and still works after its clock was set
     * back. */
    struct gossip_peer *p = g->peers[slot];
    if (gossip_meta_read(gossip_str_of(g->m[slot].meta), &meta) && meta.boot != 0 &&
        meta.boot != p->reported) {
        p->reported = meta.boot;
        if (p->boot != meta.boot) {
            p->boot = meta.boot;
            p->high = p->refusals = 0;
            memset(p->window, 0, sizeof p->window);
            (void)swap_window_bit(p, 0, true); /* no message has the number 0 */
        }
    }
    return p;
}

void gossip_on_user(struct gossip *g, struct str bytes)
{
    struct cur c;

    cur_init(&c, bytes.p, bytes.n);
    if (cur_u8(&c) != USER_MAGIC || !cur_ok(&c)) {
        gossip_bump(g, GOSSIP_C_DROP_UNKNOWN); /* a user message of another program */
        return;
    }
    uint64_t boot = cur_be64(&c);
    uint32_t number = cur_be32(&c);
    struct str name = cur_bytes(&c, cur_u8(&c));
    uint8_t channel = cur_u8(&c);
    if (!cur_ok(&c) || name.n == 0) {
        gossip_bump(g, GOSSIP_C_DROP_MALFORMED);
        return;
    }
    uint32_t slot = gossip_slot(g, name);
    if (slot == GOSSIP_NONE || slot == GOSSIP_SELF || !gossip_is_ours(&g->m[slot]) ||
        (g->m[slot].state != GOSSIP_ALIVE && g->m[slot].state != GOSSIP_SUSPECT)) {
        gossip_bump(g, GOSSIP_C_DROP_UNKNOWN);
        return;
    }
    struct gossip_peer *p = peer_of(g, slot);
    if (p->reported != 0 && p->reported != boot) {
        gossip_boot_differs(g, slot);
    }
    if (!fresh(p, boot, number)) {
        gossip_bump(g, GOSSIP_C_DROP_STALE);
        return;
    }
    if (g->is_twin_older) {
        g->twin_ms = 0; /* the members know our name at our address now */
    }
    struct gossip_effect *fx = gossip_fx_bytes(g, GOSSIP_FX_MESSAGE, cur_bytes(&c, cur_left(&c)));
    if (fx != NULL) {
        fx->channel = channel;
        gossip_view_of(g, slot, &fx->member);
        gossip_bump(g, GOSSIP_C_USER_IN);
    }
}

static bool has_recent_refusal(const struct gossip *g, const struct gossip_peer *p)
{
    const uint64_t gap_ms = g->now - p->last_refusal_ms;

    return p->refusals != 0 && (gap_ms < g->p.stream_timeout_ms || gap_ms < REFUSAL_GAP_MS);
}

void gossip_note_refusal(struct gossip *g, const struct gossip_addr *addr)
{
    for (uint32_t slot = 1; slot < g->m_len; slot++) {
        struct gossip_peer *p = g->peers[slot];
        if (p == NULL || g->m[slot].state != GOSSIP_ALIVE) {
            continue;
        }
        const struct gossip_addr known = gossip_member_addr(&g->m[slot]);
        if (!gossip_addr_same(&known, addr)) {
            continue;
        }
        if (gossip_deaf(g)) { /* the fault is this node's own network, not that port */
            p->refusals = 0;
            continue;
        }
        if (!has_recent_refusal(g, p)) {
            p->refusals = 0;
            p->first_refusal_ms = g->now;
        }
        p->refusals += p->refusals < REFUSALS_MIN;
        p->last_refusal_ms = g->now;
    }
}

/* The connects from before the end of a split fail within one timeout. */
bool gossip_is_port_closed(const struct gossip *g, struct str name)
{
    const uint32_t slot = gossip_slot(g, name);
    const struct gossip_peer *p = slot != GOSSIP_NONE ? g->peers[slot] : NULL;

    return p != NULL && p->refusals == REFUSALS_MIN && has_recent_refusal(g, p) &&
           p->last_refusal_ms - p->first_refusal_ms > g->p.stream_timeout_ms;
}

static bool want_foreign(const struct gossip *g, uint32_t slot, uint32_t arg)
{
    return g->m[slot].state == GOSSIP_ALIVE && !gossip_is_ours(&g->m[slot]);
}

/* Sends Serf's "leave intent" to a few members that run HashiCorp's Serf, which spread it. Without
 * it, Serf treats a member that goes as failed. The intent's Lamport time must exceed that of our
 * previous leave, so it is derived from our incarnation. */
void gossip_serf_leave(struct gossip *g)
{
    const struct gossip_member *self = &g->m[GOSSIP_SELF];
    uint32_t to[4];

    if (self->vsn[5] < SERF_DELEGATE_MIN) {
        return;
    }
    unsigned n = gossip_pick(g, ARRAY_LEN(to), want_foreign, 0, to);
    AUTO_BUF struct buf b = BUF_INIT(1024);
    (void)buf_add_u8(&b, GOSSIP_USER);
    (void)buf_add_u8(&b, SERF_LEAVE);
    msgpack_put_map(&b, 3);
    msgpack_put_cstr(&b, "LTime");
    msgpack_put_uint(&b, self->incarnation + 1ULL);
    msgpack_put_cstr(&b, "Node");
    msgpack_put_bytes(&b, gossip_str_of(self->name));
    msgpack_put_cstr(&b, "Prune");
    msgpack_put_bool(&b, false);
    for (unsigned i = 0; i < n && buf_error(&b) == 0; i++) {
        struct gossip_effect *fx = gossip_fx_bytes(g, GOSSIP_FX_PACKET, buf_str(&b));
        if (fx != NULL) {
            fx->to = gossip_member_addr(&g->m[to[i]]);
        }
    }
}
