#include "agent/triggers/sensors/uv_mqtt.h"

#include <MQTTAsync.h>
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>

#include "common/backoff.h"
#include "common/banned.h"
#include "common/insist.h"
#include "common/list.h"
#include "common/log.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    URL_CAP = 1024,
    KEEP_ALIVE_S = 10, /* a silent broker is noticed after two of these */
    AGAIN_MIN_MS = 1000,
    AGAIN_MAX_MS = 30 * 1000,
    STEADY_MS = 10 * 1000, /* a connection that lasts this long counts as stable */
    SHORT_MAX = 3,         /* this many short connections in a row suggest a duplicate client id */
    DISCONNECT_MS = 200,
    PAHO_POLL_MS = 1000,
    WAIT_LIMIT_MS = 100,
    PULSE_MS = 1000,
    WAKING_MS = 500, /* paho's thread may resume so long before the loop */
    PROBE_MS = 5000,
    SUBACK_FAILURE = 0x80, /* MQTT 3.1.1, 3.9.3 */
    FORMER_MAX = 1024 * 1024,
    PACKETS_MAX = 256, /* packets remembered to detect resends; brokers usually have 20 in flight */
    SEEN_MAX = 64,     /* of those, so many are passed to the session's next connection */
};

/* The TLS reason why a connect failed, for when the broker gave no reason itself. */
enum fault { FAULT_NONE, FAULT_TLS, FAULT_CERTIFICATE, FAULT_CLIENT };

struct message {
    struct list link;
    bool retained;
    uint64_t arrived_ms; /* 0 at QoS 0 */
    size_t topic_n, payload_n;
    char bytes[]; /* topic, then payload */
};

struct trigger_mqtt {
    struct loop_owner owner;
    struct trigger_mqtt_options opt;
    uv_async_t wake;
    struct loop_timer again;  /* fires for the next try to connect */
    unsigned failures;        /* consecutive tries to connect */
    struct loop_timer steady; /* fires when the connection has lasted STEADY_MS */
    unsigned shorts;          /* consecutive connections lost before STEADY_MS */
    struct list link;         /* in `clients` */
    struct loop_timer wake_paho;
    uint64_t wake_paho_ms;
    struct loop_timer pulse; /* fires each second */
    uint64_t pulse_ms;
    uint64_t
        stall_end_ms; /* not 0: messages wait, because the connection may have ended in a stall */
    uv_getaddrinfo_t lookup;
    bool looking, tls;
    char *host;       /* the host to connect to: the broker or the proxy */
    struct buf proxy; /* the proxy in paho's syntax; empty: none */
    bool is_proxy_unusable;
    MQTTAsync client;
    MQTTAsync_SSLOptions ssl;
    struct trigger_subscription *topics; /* used only on the loop */
    size_t topics_len;
    struct buf former; /* filters to unsubscribe from, one on each line */
    bool is_edited;    /* the session has had other filters, which another node may still use */
    unsigned asked;    /* subscribe requests sent by this process in the broker's current session */
    bool renewed;      /* we have resubscribed to all topics because the broker lost the session */
    bool said, said_connected;
    const char *said_why;
    void (*on_closed)(void *arg);
    void *closed_arg;

    pthread_mutex_t lock; /* guards the members below, which paho's threads share */
    struct list queue;
    size_t queue_len, queue_bytes;
    /* how long paho's thread may still wait for space in `queue`; reset on each loop wake-up */
    unsigned wait_limit_ms;
    bool connected, fresh, over; /* fresh: just connected; over: needs a reconnect */
    bool session;                /* the broker still had our session at the last connect */
    unsigned granted;            /* subscribe requests that the broker granted */
    bool has_answered;           /* the broker has answered since stall_end_ms */
    bool denied;                 /* the broker refused a subscription */
    int refusal;                 /* CONNACK's return code, or paho's */
    enum fault fault;            /* from the last try to connect */
    struct trigger_mqtt_counters counters;
    uint32_t packets[PACKETS_MAX]; /* ring buffer of the latest QoS 1 messages' fingerprints */
    size_t packets_len;            /* total number ever added to the ring */
};

/* ---- on paho's threads ---- */

/* Returns whether the queue has space for a message, and waits briefly for it; the lock must be
 * held. Handing the message back to paho is no option: paho would retry it only when the next one
 * arrives, and delay all later ones. So the loop gets WAIT_LIMIT_MS per wake-up to drain the queue.
 */
static bool wait_for_queue_space(struct trigger_mqtt *m, size_t payload_n)
{
    while (m->queue_len >= TRIGGER_MQTT_QUEUE_MAX ||
           m->queue_bytes + payload_n > TRIGGER_MQTT_QUEUE_BYTES) {
        if (m->wait_limit_ms == 0) {
            return false;
        }
        m->wait_limit_ms--;
        (void)pthread_mutex_unlock(&m->lock);
        uv_sleep(1);
        (void)pthread_mutex_lock(&m->lock);
    }
    return true;
}

/* Is the message a duplicate? A broker that missed the acknowledgement resends it with DUP set
 * (MQTT 3.1.1, 4.4). The lock must be held. */
static bool is_duplicate_message(struct trigger_mqtt *m, const MQTTAsync_message *msg,
                                 const char *topic, size_t topic_n, size_t payload_n)
{
    if (msg->qos == 0) {
        return false;
    }
    const uint32_t p = (uint32_t)map_hash(map_hash(0, 0, topic, topic_n), (uint64_t)msg->msgid,
                                          msg->payload, payload_n);
    for (size_t i = 0; msg->dup && i < m->packets_len && i < PACKETS_MAX; i++) {
        if (m->packets[i] == p) {
            return true;
        }
    }
    m->packets[m->packets_len++ % PACKETS_MAX] = p;
    return false;
}

static int on_message_arrived(void *arg, char *topic, int topic_len, MQTTAsync_message *msg)
{
    struct trigger_mqtt *m = arg;
    size_t topic_n = topic_len > 0 ? (size_t)topic_len : strlen(topic);
    size_t payload_n = msg->payloadlen > 0 ? (size_t)msg->payloadlen : 0;
    bool take = payload_n <= TRIGGER_MQTT_MESSAGE_MAX;
    struct message *copy = take ? mem_alloc(sizeof *copy + topic_n + payload_n) : NULL;

    if (copy != NULL) {
        copy->retained = msg->retained != 0;
        copy->arrived_ms = msg->qos != 0 ? sys_mono_ms() : 0;
        copy->topic_n = topic_n;
        copy->payload_n = payload_n;
        memcpy(copy->bytes, topic, topic_n);
        if (payload_n != 0) {
            memcpy(copy->bytes + topic_n, msg->payload, payload_n);
        }
    }
    (void)pthread_mutex_lock(&m->lock);
    if (copy != NULL && is_duplicate_message(m, msg, topic, topic_n, payload_n)) {
        /* Drop the duplicate: the sensors have seen this message. */
    } else if (copy != NULL && wait_for_queue_space(m, payload_n)) {
        list_push_back(&m->queue, &copy->link);
        m->queue_len++;
        m->queue_bytes += payload_n;
        m->counters.received++;
        copy = NULL;
    } else if (take) {
        m->counters.refused++;
    } else {
        m->counters.dropped++;
    }
    (void)pthread_mutex_unlock(&m->lock);
    mem_free(copy);
    (void)uv_async_send(&m->wake);
    MQTTAsync_freeMessage(&msg);
    MQTTAsync_free(topic);
    return 1;
}

static void set_connection_state(struct trigger_mqtt *m, bool connected)
{
    (void)pthread_mutex_lock(&m->lock);
    m->connected = connected;
    m->fresh = m->fresh || connected;
    m->over = !connected;
    (void)pthread_mutex_unlock(&m->lock);
    (void)uv_async_send(&m->wake);
}

static void on_connected(void *arg, MQTTAsync_successData *how)
{
    struct trigger_mqtt *m = arg;

    (void)pthread_mutex_lock(&m->lock);
    m->session = how != NULL && how->alt.connect.sessionPresent != 0;
    m->denied = false;
    m->refusal = 0;
    (void)pthread_mutex_unlock(&m->lock);
    set_connection_state(m, true);
}

static void on_subscribe_success(void *arg, MQTTAsync_successData *how)
{
    struct trigger_mqtt *m = arg;

    (void)pthread_mutex_lock(&m->lock);
    m->granted++;
    (void)pthread_mutex_unlock(&m->lock);
    (void)uv_async_send(&m->wake);
}

static void on_subscribe_failure(void *arg, MQTTAsync_failureData *why)
{
    struct trigger_mqtt *m = arg;

    (void)pthread_mutex_lock(&m->lock);
    m->denied = m->denied || (why != NULL && why->code == SUBACK_FAILURE);
    (void)pthread_mutex_unlock(&m->lock);
    (void)uv_async_send(&m->wake);
}

static void on_probe_answered(void *arg, MQTTAsync_successData *how)
{
    struct trigger_mqtt *m = arg;

    (void)pthread_mutex_lock(&m->lock);
    m->has_answered = true;
    (void)pthread_mutex_unlock(&m->lock);
    (void)uv_async_send(&m->wake);
}

/* Classifies an OpenSSL error line from a failed connect. */
static int on_tls_error(const char *text, size_t len, void *arg)
{
    static const char untrusted[] = "certificate verify failed";
    struct trigger_mqtt *m = arg;

    (void)pthread_mutex_lock(&m->lock);
    if (memmem(text, len, untrusted, sizeof untrusted - 1) != NULL) {
        m->fault = FAULT_CERTIFICATE;
    } else if (memmem(text, len, "alert certificate", 17) != NULL ||
               memmem(text, len, "alert unknown ca", 16) != NULL) {
        m->fault = FAULT_CLIENT;
    } else if (m->fault == FAULT_NONE) {
        m->fault = FAULT_TLS;
    }
    (void)pthread_mutex_unlock(&m->lock);
    return 1;
}

static void on_connection_lost(void *arg, char *cause)
{
    set_connection_state(arg, false);
}

static void on_connect_failure(void *arg, MQTTAsync_failureData *why)
{
    struct trigger_mqtt *m = arg;

    (void)pthread_mutex_lock(&m->lock);
    m->refusal = why != NULL ? why->code : 0;
    (void)pthread_mutex_unlock(&m->lock);
    set_connection_state(m, false);
}

/* ---- on the loop ---- */

/* All open connections. One thread of paho reads them. */
static struct list clients = { .prev = &clients, .next = &clients };

static void subscribe_topic(struct trigger_mqtt *m, const struct trigger_subscription *t)
{
    MQTTAsync_responseOptions opt = MQTTAsync_responseOptions_initializer;

    opt.onSuccess = on_subscribe_success;
    opt.onFailure = on_subscribe_failure;
    opt.context = m;
    m->asked++;
    /* Without a connection this fails, and subscribe_all_topics() repeats it after the next
     * connect. */
    (void)MQTTAsync_subscribe(m->client, t->filter, (int)t->qos, &opt);
}

/* Subscribes to all filters after a connect. That makes the broker resend all retained messages
 * (MQTT 3.1.1, 3.8.4), so it is skipped if the broker kept the session and has granted all our
 * requests, and no other connection can have unsubscribed. */
static void subscribe_all_topics(struct trigger_mqtt *m, bool session, unsigned granted_len)
{
    bool whole = granted_len >= m->asked;

    if (session && whole && !m->is_edited) {
        return;
    }
    m->renewed = !session && whole && m->asked != 0;
    m->asked = 0;
    (void)pthread_mutex_lock(&m->lock);
    m->granted = 0;
    (void)pthread_mutex_unlock(&m->lock);
    for (size_t i = 0; i < m->topics_len; i++) {
        subscribe_topic(m, &m->topics[i]);
    }
}

static struct trigger_subscription *topic_find(const struct trigger_mqtt *m, const char *filter)
{
    for (size_t i = 0; i < m->topics_len; i++) {
        if (strcmp(m->topics[i].filter, filter) == 0) {
            return &m->topics[i];
        }
    }
    return NULL;
}

static void unsubscribe_former_filters(struct trigger_mqtt *m)
{
    MQTTAsync_responseOptions opt = MQTTAsync_responseOptions_initializer;
    char filter[TRIGGER_JOINED_CAP];
    struct str line;

    for (struct str rest = buf_str(&m->former); str_split(&rest, '\n', &line);) {
        if (line.n != 0 && str_copy(filter, sizeof filter, line) == 0 &&
            topic_find(m, filter) == NULL) {
            (void)MQTTAsync_unsubscribe(m->client, filter, &opt);
        }
    }
    buf_release(&m->former);
}

static bool awaits_suback(struct trigger_mqtt *m)
{
    (void)pthread_mutex_lock(&m->lock);
    bool awaits = m->granted < m->asked;
    (void)pthread_mutex_unlock(&m->lock);
    return awaits;
}

/* Returns the reason why no messages can arrive. A reason given by the broker takes precedence. */
static const char *explain_outage(const struct trigger_mqtt *m, bool is_denied, int refusal,
                                  enum fault fault)
{
    static const char *const faults[] = {
        [FAULT_TLS] = "the TLS handshake failed (mqtts://)",
        [FAULT_CERTIFICATE] = "its certificate is not trusted (mqtt.ca_file), or for another name",
        [FAULT_CLIENT] = "it wants a client certificate that it trusts (mqtt.cert_file)",
    };
    static const char *const refusals[] = {
        [1] = "it does not speak MQTT 3.1.1",
        [2] = "it refuses the client id (mqtt.session)",
        [3] = "it is not available",
        [4] = "it refuses the user name or the password",
        [5] = "it does not authorize this user",
    };

    if (m->is_proxy_unusable) {
        return "the node's proxy setting cannot be used (see 'agent status')";
    }
    if (is_denied) {
        return "it refuses the subscription";
    }
    if (refusal > 0 && refusal < (int)ARRAY_LEN(refusals)) {
        return refusals[refusal];
    }
    if (fault != FAULT_NONE) {
        return faults[fault];
    }
    if (m->shorts >= SHORT_MAX) {
        return "it ends each connection soon: a copy of this cluster may have the same mqtt.session";
    }
    return m->said && m->said_connected ? "the connection was lost"
           : m->said_why != NULL        ? m->said_why
                                        : "it cannot be reached";
}

static void report_connection_state(struct trigger_mqtt *m, bool is_connected, const char *why)
{
    if (!m->said || m->said_connected != is_connected || (!is_connected && m->said_why != why)) {
        m->said = true;
        m->said_connected = is_connected;
        m->said_why = is_connected ? NULL : why;
        m->opt.on_state(m->opt.arg, is_connected, is_connected ? "" : why);
    }
}

/* Counts short-lived connections. Two clients with the same id keep disconnecting each other. After
 * SHORT_MAX short connections, a new one is reported only once it has lasted, and the reconnect
 * delay keeps growing. */
static void count_short_connections(struct trigger_mqtt *m, bool fresh, bool over)
{
    if (fresh) {
        m->failures = m->shorts < SHORT_MAX ? 0 : m->failures;
        loop_timer_start(&m->steady, STEADY_MS, 0);
    }
    if (over && loop_timer_active(&m->steady)) {
        loop_timer_stop(&m->steady);
        m->shorts++;
    }
}

static void on_connection_stable(struct loop_timer *t)
{
    struct trigger_mqtt *m = CONTAINER_OF(t, struct trigger_mqtt, steady);

    m->shorts = 0;
    m->failures = 0;
    (void)uv_async_send(&m->wake);
}

static void deliver_messages(struct trigger_mqtt *m, struct list *messages)
{
    LIST_EACH_SAFE (l, messages) {
        struct message *x = LIST_ITEM(l, struct message, link);
        if (!m->owner.closing) {
            m->opt.on_message(m->opt.arg, (struct str){ x->bytes, x->topic_n },
                              (struct str){ x->bytes + x->topic_n, x->payload_n },
                              x->retained && !m->renewed);
        }
        mem_free(x);
    }
    list_init(messages);
}

/* After a stall of the process, the socket may hold messages that the broker has since given to
 * another node. So messages wait until the broker has answered a request, or the connection ends.
 */
static void detect_stall(struct trigger_mqtt *m)
{
    MQTTAsync_responseOptions opt = MQTTAsync_responseOptions_initializer;
    const uint64_t now_ms = sys_mono_ms();

    if (m->said_connected && m->stall_end_ms == 0 && now_ms - m->pulse_ms > TRIGGER_MQTT_STALL_MS) {
        m->stall_end_ms = now_ms;
        opt.onSuccess = on_probe_answered;
        opt.context = m;
        (void)MQTTAsync_unsubscribe(m->client, "agent/unused", &opt);
    }
    m->pulse_ms = now_ms;
}

static void on_pulse(struct loop_timer *t)
{
    struct trigger_mqtt *m = CONTAINER_OF(t, struct trigger_mqtt, pulse);

    detect_stall(m);
    if (m->stall_end_ms != 0) {
        (void)uv_async_send(&m->wake);
    }
}

/* Drops the messages that were read after the stall. The broker has missed their acknowledgements,
 * and sends them again. The lock must be held. */
static void drop_unacknowledged_messages(struct trigger_mqtt *m)
{
    LIST_EACH_SAFE (l, &m->queue) {
        struct message *x = LIST_ITEM(l, struct message, link);
        if (x->arrived_ms + WAKING_MS >= m->stall_end_ms) {
            list_remove(l);
            mem_free(x);
        }
    }
    m->packets_len = 0;
}

/* Moves the queue's messages to `taken`, unless they have to wait. The lock must be held. */
static void take_messages(struct trigger_mqtt *m, struct list *taken)
{
    if (m->stall_end_ms != 0 && !m->has_answered && !m->connected) {
        drop_unacknowledged_messages(m);
    } else if (m->stall_end_ms != 0 && !m->has_answered &&
               sys_mono_ms() - m->stall_end_ms < PROBE_MS) {
        return;
    }
    m->stall_end_ms = 0;
    m->has_answered = false;
    list_move_all(taken, &m->queue);
    m->queue_len = 0;
    m->queue_bytes = 0;
}

static void on_loop_wakeup(uv_async_t *h)
{
    struct trigger_mqtt *m = CONTAINER_OF(h, struct trigger_mqtt, wake);
    struct list taken;

    list_init(&taken);
    if (!m->owner.closing) {
        detect_stall(m);
    }
    (void)pthread_mutex_lock(&m->lock);
    take_messages(m, &taken);
    m->wait_limit_ms = WAIT_LIMIT_MS;
    bool is_denied = m->denied && m->connected;
    bool is_connected = m->connected && !is_denied;
    int refusal = m->refusal;
    enum fault fault = m->fault;
    bool fresh = m->fresh;
    bool over = m->over;
    bool session = m->session;
    unsigned granted_len = m->granted;
    m->fresh = false;
    m->over = false;
    (void)pthread_mutex_unlock(&m->lock);
    if (!m->owner.closing) {
        count_short_connections(m, fresh, over);
        is_connected = is_connected && m->shorts < SHORT_MAX;
    }
    if ((fresh || over) && !m->owner.closing) {
        loop_timer_stop(&m->wake_paho);
    }
    if (over && !m->owner.closing) {
        loop_timer_start(&m->again, backoff_get_pause_ms(++m->failures, AGAIN_MIN_MS, AGAIN_MAX_MS),
                         0);
    }
    if (fresh && !m->owner.closing) {
        subscribe_all_topics(m, session, granted_len);
    }
    if (!m->owner.closing && !(is_connected && awaits_suback(m))) {
        report_connection_state(m, is_connected, explain_outage(m, is_denied, refusal, fault));
    }
    if (!m->owner.closing && is_connected && !awaits_suback(m)) {
        unsubscribe_former_filters(m);
    }
    if (is_denied && !m->owner.closing && !loop_timer_active(&m->again)) {
        loop_timer_start(&m->again, AGAIN_MAX_MS, 0);
    }
    deliver_messages(m, &taken);
}

static void on_client_closed(struct loop_owner *o)
{
    struct trigger_mqtt *m = CONTAINER_OF(o, struct trigger_mqtt, owner);
    void (*fn)(void *arg) = m->on_closed;
    void *arg = m->closed_arg;

    mem_free(m->topics);
    buf_release(&m->former);
    (void)pthread_mutex_destroy(&m->lock);
    buf_release(&m->proxy);
    mem_free(m->host);
    mem_free(m);
    fn(arg);
}

/* paho takes the next step of a connect only when another connection has input, or after a second.
 * So another connection asks the broker for an answer: it unsubscribes from a filter that it does
 * not have. That is repeated at growing intervals until the connect has ended. */
static void wake_paho(struct loop_timer *t)
{
    struct trigger_mqtt *m = CONTAINER_OF(t, struct trigger_mqtt, wake_paho);
    MQTTAsync_responseOptions opt = MQTTAsync_responseOptions_initializer;

    if (m->topics_len == 0) {
        return;
    }
    const char *filter = m->topics[0].filter;
    LIST_EACH (l, &clients) {
        struct trigger_mqtt *other = LIST_ITEM(l, struct trigger_mqtt, link);
        if (other->said_connected && topic_find(other, filter) == NULL) {
            (void)MQTTAsync_unsubscribe(other->client, filter, &opt);
            break;
        }
    }
    m->wake_paho_ms *= 2;
    if (m->wake_paho_ms < PAHO_POLL_MS) {
        loop_timer_start(t, m->wake_paho_ms, 0);
    }
}

static void begin_connect(struct trigger_mqtt *m)
{
    MQTTAsync_connectOptions c = MQTTAsync_connectOptions_initializer;

    (void)pthread_mutex_lock(&m->lock);
    m->fault = FAULT_NONE;
    (void)pthread_mutex_unlock(&m->lock);
    c.keepAliveInterval = KEEP_ALIVE_S;
    c.cleansession = m->opt.is_clean;
    c.MQTTVersion = MQTTVERSION_3_1_1;
    c.onSuccess = on_connected;
    c.onFailure = on_connect_failure;
    c.context = m;
    if (m->opt.username != NULL && m->opt.username[0] != '\0') {
        c.username = m->opt.username;
        c.password = m->opt.password;
    }
    if (m->tls) {
        m->ssl = (MQTTAsync_SSLOptions)MQTTAsync_SSLOptions_initializer;
        m->ssl.trustStore = outbound_authorities(m->opt.outbound, m->opt.ca_file);
        m->ssl.keyStore = m->opt.cert_file[0] != '\0' ? m->opt.cert_file : NULL;
        m->ssl.privateKey = m->opt.key_file[0] != '\0' ? m->opt.key_file : NULL;
        m->ssl.verify = 1;
        m->ssl.ssl_error_cb = on_tls_error;
        m->ssl.ssl_error_context = m;
        c.ssl = &m->ssl;
    }
    *(m->tls ? &c.httpsProxy : &c.httpProxy) = m->proxy.len != 0 ? buf_cstr(&m->proxy) : NULL;
    m->wake_paho_ms = 1;
    loop_timer_start(&m->wake_paho, m->wake_paho_ms, 0);
    if (MQTTAsync_connect(m->client, &c) != MQTTASYNC_SUCCESS) {
        set_connection_state(m, false);
    }
}

static void on_host_resolved(uv_getaddrinfo_t *req, int status, struct addrinfo *res)
{
    struct trigger_mqtt *m = CONTAINER_OF(req, struct trigger_mqtt, lookup);

    uv_freeaddrinfo(res);
    m->looking = false;
    if (m->owner.closing) {
        /* The connection is closing, so the result is not needed. */
    } else if (status != 0) {
        set_connection_state(m, false);
    } else {
        begin_connect(m);
    }
    loop_drop(&m->owner);
}

/* Resolves the host name before paho is asked to connect. paho resolves names under a lock that all
 * its calls take, so an unresponsive name server would block the loop. */
static void resolve_host(struct loop_timer *t)
{
    struct trigger_mqtt *m = CONTAINER_OF(t, struct trigger_mqtt, again);

    if (m->looking || m->owner.closing) {
        return;
    }
    (void)pthread_mutex_lock(&m->lock);
    bool is_denied = m->denied && m->connected;
    m->denied = false;
    (void)pthread_mutex_unlock(&m->lock);
    if (is_denied) { /* retry the subscriptions: the broker's permissions may have changed */
        subscribe_all_topics(m, false, 0);
        return;
    }
    if (m->is_proxy_unusable ||
        uv_getaddrinfo(m->owner.loop->uv, &m->lookup, on_host_resolved, m->host, NULL, NULL) != 0) {
        set_connection_state(m, false);
        return;
    }
    m->looking = true;
    loop_hold(&m->owner);
}

/* Converts the URL to paho's form: tcp:// or ssl://, with the default port if none is given. */
static int convert_broker_url(const char *url, char dst[URL_CAP], struct err *e)
{
    bool tls = strncmp(url, "mqtts://", 8) == 0;
    const char *at = tls ? url + 8 : strncmp(url, "mqtt://", 7) == 0 ? url + 7 : NULL;

    if (at == NULL || at[0] == '\0') {
        return err_say(e, -EINVAL, "mqtt.url '%s' is not mqtt://HOST:PORT or mqtts://HOST:PORT",
                       url);
    }
    const char *bracket = strrchr(at, ']');
    bool port = strchr(bracket != NULL ? bracket : at, ':') != NULL;
    int n = snprintf(dst, URL_CAP, "%s%s%s", tls ? "ssl://" : "tcp://", at,
                     port  ? ""
                     : tls ? ":8883"
                           : ":1883");
    return n < URL_CAP ? 0 : err_say(e, -EINVAL, "mqtt.url is longer than %d bytes", URL_CAP);
}

int trigger_mqtt_check_url(const char *url, struct err *e)
{
    char text[URL_CAP];

    return convert_broker_url(url, text, e);
}

/* Sets m->proxy and m->host if a proxy applies. paho expects "USER:PASSWORD@HOST:PORT", and
 * percent-decodes the account. */
static void choose_proxy(struct trigger_mqtt *m, const char *url)
{
    uint64_t port = 0;

    buf_init(&m->proxy, 4 * sizeof(struct outbound_proxy));
    (void)str_u64_in(str_of(strrchr(url, ':') + 1), 0, UINT16_MAX, &port);
    const struct outbound_proxy *p =
        m->host != NULL ? outbound_proxy_for(m->opt.outbound, m->tls, m->host, (uint16_t)port)
                        : NULL;
    if (p == NULL) {
        return;
    }
    m->is_proxy_unusable = p->port == 0;
    for (const char *c = p->account; *c != '\0'; c++) {
        (void)(*c == '@' || *c == '%' ? buf_addf(&m->proxy, "%%%02X", (unsigned)*c)
                                      : buf_addc(&m->proxy, *c));
    }
    (void)buf_adds(&m->proxy, p->account[0] != '\0' ? "@" : "");
    outbound_address_write(&m->proxy, p->host, p->port);
    mem_free(m->host);
    m->host = mem_strdup(p->host);
}

int trigger_mqtt_start(const struct trigger_mqtt_options *opt, struct trigger_mqtt **ret,
                       struct err *e)
{
    char url[URL_CAP];
    struct trigger_mqtt *m;
    int rc = convert_broker_url(opt->url, url, e);

    if (rc != 0) {
        return rc;
    }
    m = mem_zalloc(sizeof *m);
    m->opt = *opt;
    m->wait_limit_ms = WAIT_LIMIT_MS;
    uint64_t seen = 0;
    for (struct str rest = opt->seen, word;
         str_split(&rest, ' ', &word) && str_u64(word, &seen) == 0;) {
        m->packets[m->packets_len++ % PACKETS_MAX] = (uint32_t)seen;
    }
    list_init(&m->queue);
    buf_init(&m->former, FORMER_MAX);
    (void)pthread_mutex_init(&m->lock, NULL);
    const char *host = strstr(url, "://") + 3;
    m->tls = strncmp(url, "ssl://", 6) == 0;
    m->host = host[0] == '[' ? mem_strndup(host + 1, strcspn(host + 1, "]"))
                             : mem_strndup(host, strcspn(host, ":"));
    choose_proxy(m, url);
    rc = MQTTAsync_create(&m->client, url, opt->client_id, MQTTCLIENT_PERSISTENCE_NONE, NULL);
    if (rc == MQTTASYNC_SUCCESS) {
        rc = MQTTAsync_setCallbacks(m->client, m, on_connection_lost, on_message_arrived, NULL);
    }
    if (rc != MQTTASYNC_SUCCESS || buf_error(&m->proxy) != 0) {
        MQTTAsync_destroy(&m->client);
        (void)pthread_mutex_destroy(&m->lock);
        buf_release(&m->proxy);
        mem_free(m->host);
        mem_free(m);
        return err_say(e, -EIO,
                       "mqtt: cannot create a client for %s: check mqtt.url and mqtt.session "
                       "(error %d of the MQTT library)",
                       opt->url, rc);
    }
    loop_owner_init(&m->owner, opt->loop, on_client_closed);
    INSIST(uv_async_init(opt->loop->uv, &m->wake, on_loop_wakeup) == 0);
    loop_hold(&m->owner);
    loop_timer_init(&m->again, &m->owner, resolve_host);
    loop_timer_start(&m->again, 0, 0);
    loop_timer_init(&m->steady, &m->owner, on_connection_stable);
    loop_timer_init(&m->pulse, &m->owner, on_pulse);
    loop_timer_start(&m->pulse, PULSE_MS, PULSE_MS);
    loop_timer_init(&m->wake_paho, &m->owner, wake_paho);
    list_init(&m->link);
    list_push_back(&clients, &m->link);
    *ret = m;
    return 0;
}

void trigger_mqtt_close(struct trigger_mqtt *m, void (*on_closed)(void *arg), void *arg)
{
    MQTTAsync_disconnectOptions d = MQTTAsync_disconnectOptions_initializer;

    m->on_closed = on_closed;
    m->closed_arg = arg;
    d.timeout = DISCONNECT_MS;
    (void)MQTTAsync_disconnect(m->client, &d);
    /* No callback runs after this. */
    MQTTAsync_destroy(&m->client);
    deliver_messages(m, &m->queue); /* paho has acknowledged these */
    loop_owner_close(&m->owner);
    if (m->looking) {
        (void)uv_cancel((uv_req_t *)&m->lookup);
    }
    loop_timer_close(&m->again);
    loop_timer_close(&m->steady);
    loop_timer_close(&m->pulse);
    loop_timer_close(&m->wake_paho);
    list_remove(&m->link);
    loop_handle_close(&m->owner, (uv_handle_t *)&m->wake);
}

void trigger_mqtt_set_subscriptions(struct trigger_mqtt *m, const struct trigger_subscription *v,
                                    size_t len, struct str former)
{
    struct trigger_subscription *topics = mem_calloc(len + 1, sizeof *topics);

    INSIST(true);
    for (size_t i = 0; i < len; i++) {
        struct trigger_subscription *had = topic_find(m, v[i].filter);
        topics[i] = had != NULL && had->qos >= v[i].qos ? *had : v[i];
        if (had == NULL || had->qos < v[i].qos) {
            m->renewed = false;
            subscribe_topic(m, &v[i]);
        }
        if (had != NULL) {
            had->filter[0] = '\0';
        }
    }
    for (size_t i = 0; i < m->topics_len; i++) {
        if (m->topics[i].filter[0] != '\0') {
            (void)buf_addf(&m->former, "%s\n", m->topics[i].filter);
        }
    }
    if (former.n != 0) {
        (void)buf_addf(&m->former, "%.*s\n", STR_ARG(former));
    }
    m->is_edited = m->is_edited || m->former.len != 0;
    mem_free(m->topics);
    m->topics = topics;
    m->topics_len = len;
    if (m->said_connected) {
        (void)uv_async_send(&m->wake);
    }
}

bool trigger_mqtt_is_subscribing(struct trigger_mqtt *m)
{
    return !m->said || (m->said_connected && awaits_suback(m));
}

bool trigger_mqtt_holds_messages(struct trigger_mqtt *m)
{
    detect_stall(m);
    return m->stall_end_ms != 0;
}

void trigger_mqtt_write_seen(struct trigger_mqtt *m, struct buf *out)
{
    (void)pthread_mutex_lock(&m->lock);
    for (size_t i = 0; i < m->packets_len && i < SEEN_MAX; i++) {
        (void)buf_addf(out, "%u ", (unsigned)m->packets[(m->packets_len - 1 - i) % PACKETS_MAX]);
    }
    (void)pthread_mutex_unlock(&m->lock);
}

void trigger_mqtt_get_counters(struct trigger_mqtt *m, struct trigger_mqtt_counters *ret)
{
    (void)pthread_mutex_lock(&m->lock);
    *ret = m->counters;
    ret->connected = m->connected && !m->denied;
    (void)pthread_mutex_unlock(&m->lock);
}
