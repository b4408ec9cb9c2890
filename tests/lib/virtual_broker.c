#include "tests/lib/virtual_broker.h"

#include <string.h>

#include "agent/triggers/sensors/uv_mqtt.h"
#include "agent/triggers/triggers.h"
#include "common/backoff.h"
#include "common/insist.h"
#include "common/mem.h"

enum { SESSIONS_MAX = 128, RECONNECT_MIN_MS = 1000, RECONNECT_MAX_MS = 30000, CLOSE_US = 50 };

struct session {
    char client_id[128];
    char filter[TRIGGER_TOPIC_MAX + 1]; /* "": not subscribed */
    struct list queue;
    struct trigger_mqtt *client;     /* NULL: nobody is connected */
    const struct virtual_host *host; /* of the latest client */
};

struct trigger_mqtt {
    struct virtual_event ev; /* connects, delivers or closes */
    struct trigger_mqtt_options opt;
    struct session *session;
    char filter[TRIGGER_TOPIC_MAX + 1];
    uint64_t received;
    unsigned failures; /* consecutive tries to connect */
    void (*on_closed)(void *arg);
    void *closed_arg;
};

static struct session sessions[SESSIONS_MAX];
static size_t sessions_len;
static unsigned cut_hosts;
unsigned virtual_broker_moves;

void virtual_broker_reset(void)
{
    sessions_len = 0;
    cut_hosts = 0;
    virtual_broker_moves = 0;
}

static struct session *open_session(const char *client_id)
{
    for (size_t i = 0; i < sessions_len; i++) {
        if (strcmp(sessions[i].client_id, client_id) == 0) {
            return &sessions[i];
        }
    }
    struct session *s = sessions;
    while (s < sessions + sessions_len && s->client_id[0] != '\0') {
        s++;
    }
    INSIST(s < sessions + SESSIONS_MAX);
    sessions_len += s == sessions + sessions_len;
    *s = (struct session){ .client = NULL };
    INSIST(str_copy(s->client_id, sizeof s->client_id, str_of(client_id)) == 0);
    list_init(&s->queue);
    return s;
}

static struct session *find_subscriber(const char *topic)
{
    for (size_t i = 0; i < sessions_len; i++) {
        if (trigger_topic_matches(str_of(sessions[i].filter), str_of(topic))) {
            return &sessions[i];
        }
    }
    return NULL;
}

static void deliver_message(struct virtual_event *ev)
{
    struct trigger_mqtt *c = CONTAINER_OF(ev, struct trigger_mqtt, ev);

    if (list_empty(&c->session->queue)) {
        return;
    }
    struct virtual_message *m = LIST_ITEM(c->session->queue.next, struct virtual_message, link);
    list_remove(&m->link);
    m->reader = ev->host;
    m->was_reader_offline = ev->host->is_offline;
    m->read_us = virtual_now_us();
    c->received++;
    virtual_in(ev, ev->host, virtual_delay_us(), deliver_message);
    c->opt.on_message(c->opt.arg, str_of(m->topic), str_of(m->payload), false);
}

static void connect_client(struct virtual_event *ev);

static void report_disconnect(struct virtual_event *ev)
{
    struct trigger_mqtt *c = CONTAINER_OF(ev, struct trigger_mqtt, ev);
    const uint64_t pause_ms =
        backoff_get_pause_ms(++c->failures, RECONNECT_MIN_MS, RECONNECT_MAX_MS);

    virtual_in(ev, ev->host, pause_ms * 1000, connect_client);
    c->opt.on_state(c->opt.arg, false, "the connection is lost");
}

static void connect_client(struct virtual_event *ev)
{
    struct trigger_mqtt *c = CONTAINER_OF(ev, struct trigger_mqtt, ev);
    struct trigger_mqtt *older = c->session->client;

    if ((cut_hosts & BIT(ev->host->i)) != 0) {
        report_disconnect(ev);
        return;
    }
    if (older != NULL) {
        virtual_in(&older->ev, older->ev.host, virtual_delay_us(), report_disconnect);
    }
    virtual_broker_moves += c->session->host != NULL && c->session->host != ev->host;
    c->session->host = ev->host;
    c->session->client = c;
    c->failures = 0;
    memcpy(c->session->filter, c->filter, sizeof c->filter);
    virtual_in(ev, ev->host, virtual_delay_us(), deliver_message);
    c->opt.on_state(c->opt.arg, true, "");
}

void virtual_broker_cut(unsigned hosts)
{
    cut_hosts = hosts;
    for (struct session *s = sessions; s < sessions + sessions_len; s++) {
        if (s->client != NULL && (hosts & BIT(s->host->i)) != 0) {
            virtual_in(&s->client->ev, s->client->ev.host, virtual_delay_us(), report_disconnect);
            s->client = NULL;
        }
    }
}

bool virtual_broker_has_subscriber(const char *topic)
{
    return find_subscriber(topic) != NULL;
}

void virtual_broker_publish(struct virtual_message *m)
{
    struct session *s = find_subscriber(m->topic);

    REQUIRE(s != NULL);
    list_init(&m->link);
    list_push_back(&s->queue, &m->link);
    if (s->client != NULL) {
        virtual_in(&s->client->ev, s->client->ev.host, virtual_delay_us(), deliver_message);
    }
}

/* ---- uv_mqtt.h ---- */

int trigger_mqtt_check_url(const char *url, struct err *e)
{
    REQUIRE(strcmp(url, VIRTUAL_BROKER) == 0);
    return 0;
}

int trigger_mqtt_start(const struct trigger_mqtt_options *opt, struct trigger_mqtt **ret,
                       struct err *e)
{
    struct trigger_mqtt *c = mem_zalloc(sizeof *c);

    INSIST(c != NULL);
    c->opt = *opt;
    c->session = open_session(opt->client_id);
    virtual_in(&c->ev, virtual_host_of(opt->loop), virtual_delay_us(), connect_client);
    *ret = c;
    return 0;
}

static void free_client(struct virtual_event *ev)
{
    struct trigger_mqtt *c = CONTAINER_OF(ev, struct trigger_mqtt, ev);

    c->on_closed(c->closed_arg);
    mem_free(c);
}

void trigger_mqtt_close(struct trigger_mqtt *m, void (*on_closed)(void *arg), void *arg)
{
    if (m->session->client == m) {
        m->session->client = NULL;
    }
    if (m->opt.is_clean && m->session->filter[0] == '\0') {
        m->session->client_id[0] = '\0';
    }
    m->on_closed = on_closed;
    m->closed_arg = arg;
    virtual_in(&m->ev, m->ev.host, CLOSE_US, free_client);
}

void trigger_mqtt_set_subscriptions(struct trigger_mqtt *m, const struct trigger_subscription *v,
                                    size_t len, struct str former)
{
    REQUIRE(len <= 1);
    INSIST(str_copy(m->filter, sizeof m->filter, str_of(len != 0 ? v->filter : "")) == 0);
    if (m->session->client == m) {
        memcpy(m->session->filter, m->filter, sizeof m->filter);
    }
}

bool trigger_mqtt_holds_messages(struct trigger_mqtt *m)
{
    return false;
}

bool trigger_mqtt_is_subscribing(struct trigger_mqtt *m)
{
    return m->session->client != m;
}

void trigger_mqtt_write_seen(struct trigger_mqtt *m, struct buf *out)
{
}

void trigger_mqtt_get_counters(struct trigger_mqtt *m, struct trigger_mqtt_counters *ret)
{
    *ret = (struct trigger_mqtt_counters){ .received = m->received,
                                           .connected = m->session->client == m };
}
