/*
 * Gossip's sockets, in place of uv_gossip_net.c, uv_gossip_stream.c and sys_gossip.c. The core, its
 * shell and the joining are the product's. Messages travel without label, encryption and CRC.
 *
 *   datagram ─ delay ─> lost, or GOSSIP_EV_PACKET
 *   stream ─ delay ─┬─ cut off: tried again until its deadline
 *                   ├─ no process: refused
 *                   └─ GOSSIP_EV_STREAM ─ delay ─> GOSSIP_EV_REPLY or GOSSIP_EV_FAILED
 */
#include <stdlib.h>
#include <string.h>

#include "agent/gossip/sys_gossip.h"
#include "agent/gossip/uv_gossip_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "tests/lib/virtual.h"

enum { PORT = 7946, RETRANSMIT_US = 200000 };

/* The opening side of a stream. */
struct stream {
    struct list link; /* gossip_shell.streams */
    struct virtual_event deadline;
    uint32_t id;
    struct gossip_addr peer;
    bool connected;
    struct message *message; /* its request or reply, which is under way */
};

struct message {
    struct virtual_event ev;
    struct virtual_host *from, *to;
    struct stream *stream;       /* NULL: a datagram, or the opening side has closed */
    enum gossip_failure failure; /* of a reply without bytes */
    struct buf bytes;
};

static struct buf *reply_in_progress;

static struct gossip_addr address_of(uint32_t host)
{
    return (struct gossip_addr){ .ip = { 10, 0, (uint8_t)(host >> 8), (uint8_t)host },
                                 .len = 4,
                                 .port = PORT };
}

static struct message *message_new(struct gossip_shell *s, const struct gossip_addr *to,
                                   struct str bytes)
{
    const uint32_t host = (uint32_t)to->ip[to->len - 2] << 8 | to->ip[to->len - 1];
    struct message *m = mem_zalloc(sizeof *m);

    INSIST(m != NULL && host < virtual_hosts_len);
    m->from = virtual_host_of(s->loop);
    m->to = &virtual_hosts[host];
    buf_init(&m->bytes, GOSSIP_STREAM_MAX);
    INSIST(buf_addstr(&m->bytes, bytes) == 0);
    virtual_wire_counts.gossip_bytes += bytes.n;
    return m;
}

static void message_free(struct message *m)
{
    buf_release(&m->bytes);
    mem_free(m);
}

static void step_receiver(const struct message *m, enum gossip_event_type type)
{
    struct gossip_event ev = { .type = type,
                               .from = address_of(m->from->i),
                               .bytes = buf_str(&m->bytes) };

    if (m->to->gossip != NULL) {
        (void)gossip_shell_step(m->to->gossip, &ev);
    }
}

/* ---- datagrams ---- */

static void receive_datagram(struct virtual_event *ev)
{
    struct message *m = CONTAINER_OF(ev, struct message, ev);

    step_receiver(m, GOSSIP_EV_PACKET);
    message_free(m);
}

void gossip_net_send(struct gossip_shell *s, const struct gossip_addr *to, struct str bytes)
{
    struct message *m = message_new(s, to, bytes);

    if (!virtual_reaches(m->from, m->to) || virtual_blocks(m->from, m->to, VIRTUAL_GOSSIP_UDP) ||
        virtual_chance(virtual_network.loss_permille)) {
        message_free(m);
        return;
    }
    virtual_in(&m->ev, m->to, virtual_delay_us(), receive_datagram);
}

/* ---- streams ---- */

static void stream_free(struct gossip_shell *s, struct stream *st)
{
    st->message->stream = NULL;
    virtual_cancel(&st->deadline);
    list_remove(&st->link);
    s->out_len--;
    mem_free(st);
}

static void end_stream(struct stream *st, struct str reply, enum gossip_failure failure)
{
    struct gossip_shell *s = st->deadline.host->gossip;
    struct gossip_event ev = { .type = reply.n != 0 ? GOSSIP_EV_REPLY : GOSSIP_EV_FAILED,
                               .stream = st->id,
                               .from = st->peer,
                               .bytes = reply,
                               .failure = failure };

    stream_free(s, st);
    (void)gossip_shell_step(s, &ev);
}

static void expire_stream(struct virtual_event *ev)
{
    struct stream *st = CONTAINER_OF(ev, struct stream, deadline);

    end_stream(st, STR(""), st->connected ? GOSSIP_FAIL_SILENT : GOSSIP_FAIL_UNREACHABLE);
}

static void receive_reply(struct virtual_event *ev)
{
    struct message *m = CONTAINER_OF(ev, struct message, ev);

    if (m->stream != NULL && !virtual_reaches(m->to, m->from)) {
        virtual_in(ev, m->from, RETRANSMIT_US, receive_reply);
        return;
    }
    if (m->stream != NULL) {
        end_stream(m->stream, buf_str(&m->bytes), m->failure);
    }
    message_free(m);
}

static void receive_request(struct virtual_event *ev)
{
    struct message *m = CONTAINER_OF(ev, struct message, ev);
    struct buf reply = BUF_INIT(GOSSIP_STREAM_MAX);

    if (m->to->gossip != NULL && !m->to->gossip->leaving) {
        reply_in_progress = &reply;
        step_receiver(m, GOSSIP_EV_STREAM);
        reply_in_progress = NULL;
    }
    buf_release(&m->bytes);
    m->bytes = reply;
    virtual_wire_counts.gossip_bytes += reply.len;
    m->failure = m->to->gossip != NULL ? GOSSIP_FAIL_SILENT : GOSSIP_FAIL_REFUSED;
    virtual_in(ev, m->from, virtual_delay_us(), receive_reply);
}

/* The kernel accepts a connection even while the process hangs. */
static void connect_stream(struct virtual_event *ev)
{
    struct message *m = CONTAINER_OF(ev, struct message, ev);

    if (m->stream == NULL) {
        message_free(m);
    } else if (!virtual_reaches(m->from, m->to) || !virtual_reaches(m->to, m->from) ||
               virtual_blocks(m->from, m->to, VIRTUAL_GOSSIP_TCP)) {
        virtual_in(ev, NULL, RETRANSMIT_US, connect_stream);
    } else {
        m->stream->connected = true;
        virtual_in(ev, m->to, 0, receive_request);
    }
}

void gossip_stream_open(struct gossip_shell *s, const struct gossip_effect *fx)
{
    struct message *m = message_new(s, &fx->to, fx->bytes);
    struct stream *st = mem_zalloc(sizeof *st);
    const uint64_t now = loop_now_ms(s->loop);

    INSIST(st != NULL);
    *st = (struct stream){ .id = fx->stream, .peer = fx->to, .message = m };
    m->stream = st;
    list_push_back(&s->streams, &st->link);
    s->out_len++;
    virtual_in(&st->deadline, m->from, (fx->deadline_ms > now ? fx->deadline_ms - now : 1) * 1000,
               expire_stream);
    virtual_in(&m->ev, NULL, virtual_delay_us(), connect_stream);
}

void gossip_stream_answer(struct gossip_shell *s, uint32_t id, struct str bytes)
{
    INSIST(reply_in_progress != NULL && buf_addstr(reply_in_progress, bytes) == 0);
}

void gossip_stream_close(struct gossip_shell *s, uint32_t id)
{
}

void gossip_stream_close_all(struct gossip_shell *s)
{
    LIST_EACH_SAFE (pos, &s->streams) {
        stream_free(s, LIST_ITEM(pos, struct stream, link));
    }
}

/* ---- sockets ---- */

int gossip_net_start(struct gossip_shell *s, int udp_fd, int tcp_fd, struct err *e)
{
    loop_hold(&s->owner); /* the shell closes two handles */
    loop_hold(&s->owner);
    return 0;
}

/* The address comes from gossip.advertise. */
int gossip_sock_bound(int fd, struct gossip_addr *ret, int *ret_family)
{
    *ret = (struct gossip_addr){ .len = 4, .port = PORT };
    *ret_family = AF_INET;
    return 0;
}

/* Only real sockets and host names lead to these three. */

void gossip_stream_accept(struct gossip_shell *s)
{
    abort();
}

int gossip_sock_source(const struct gossip_addr *to, struct gossip_addr *ret)
{
    abort();
}

bool gossip_sock_from(const struct sockaddr *sa, struct gossip_addr *ret)
{
    abort();
}
