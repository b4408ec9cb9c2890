/*
 * uv_mqtt - one connection to an MQTT 3.1.1 broker, using paho's MQTTAsync. Messages of the
 * subscribed topics are delivered on the event loop.
 *
 * paho calls back on its own threads. There a message is only copied into a bounded queue, and the
 * loop is woken. A message is dropped if the queue stays full for a moment. paho acknowledges a
 * message before it is processed, so a killed process loses what was in its queues.
 *
 * The broker keeps the session (clean session off, a fixed client id). So messages published at
 * QoS 1 while disconnected arrive later, at whichever node next connects with this client id; the
 * broker then ends the older connection. While the broker has the session, a filter is not
 * subscribed to twice, because that would resend all retained messages. The connection reconnects
 * for ever.
 */
#ifndef AGENT_TRIGGERS_SENSORS_UV_MQTT_H
#define AGENT_TRIGGERS_SENSORS_UV_MQTT_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/triggers/triggers.h"
#include "common/buf.h"
#include "common/err.h"
#include "common/loop/loop.h"
#include "common/outbound.h"
#include "common/str.h"

enum {
    TRIGGER_MQTT_STALL_MS = 3000,   /* after so long a stall another node may have the session */
    TRIGGER_MQTT_QUEUE_MAX = 10000, /* messages that the loop has not taken yet */
    TRIGGER_MQTT_QUEUE_BYTES = 4 * 1024 * 1024,
    TRIGGER_MQTT_MESSAGE_MAX = 1024 * 1024, /* bytes of a payload; longer ones are dropped */
};

struct trigger_mqtt;

struct trigger_mqtt_options {
    struct loop *loop;
    const char *url; /* mqtt://HOST[:PORT], mqtts://HOST[:PORT] */
    const char *client_id;
    bool is_clean;        /* connecting deletes the session at the broker */
    struct str seen;      /* from trigger_mqtt_write_seen() of the session's former connection */
    const char *username; /* "": none. Must outlive the connection, as must password */
    const char *password;
    /* outbound and the three file names must also outlive the connection. */
    const struct outbound *outbound;
    const char *ca_file;   /* mqtts: the trusted CAs (PEM); "": the system's */
    const char *cert_file; /* mqtts: the client's certificate; "": none */
    const char *key_file;  /* "": the key is in cert_file */
    /* Called on the loop; topic and payload are valid only during the call. old: the message was
     * retained before this connection object first subscribed, so it reports a state, not a change.
     */
    void (*on_message)(void *arg, struct str topic, struct str payload, bool old);
    /* Reports a change of the connection's state. connected is true only once the broker has
     * granted the subscriptions, so that later messages arrive. why is a static string. */
    void (*on_state)(void *arg, bool connected, const char *why);
    void *arg;
};

struct trigger_subscription {
    char filter[TRIGGER_JOINED_CAP];
    unsigned qos;
};

struct trigger_mqtt_counters {
    uint64_t received, dropped, refused; /* dropped: too long; refused: queue full */
    bool connected;
};

/* Returns 0 if url is mqtt://HOST[:PORT] or mqtts://HOST[:PORT], else -EINVAL. */
int trigger_mqtt_check_url(const char *url, struct err *e);
/* Begins to connect. Returns 0, -EINVAL (bad url) or -EIO. */
int trigger_mqtt_start(const struct trigger_mqtt_options *opt, struct trigger_mqtt **ret,
                       struct err *e);
/* Disconnects and frees m; the broker keeps the session. Blocks for some milliseconds, and calls
 * on_message for what has arrived. on_closed is called later from the loop. */
void trigger_mqtt_close(struct trigger_mqtt *m, void (*on_closed)(void *arg), void *arg);
/* Sets the subscriptions, now and after reconnects. A filter that stays can only raise its QoS.
 * `former` has filters, one on each line, that other connections of the session may have subscribed
 * to. Those and this connection's former filters are unsubscribed when the broker has granted the
 * new ones, so a topic that matches both misses no message. */
void trigger_mqtt_set_subscriptions(struct trigger_mqtt *m, const struct trigger_subscription *v,
                                    size_t len, struct str former);
/* Is the first connect, or a subscription, waiting for the broker's answer? */
bool trigger_mqtt_is_subscribing(struct trigger_mqtt *m);
/* True for up to 5 s after a stall, until it is known whether the messages that were read since
 * then are this connection's. A close would deliver them. */
bool trigger_mqtt_holds_messages(struct trigger_mqtt *m);
/* Appends fingerprints of the latest QoS 1 messages, as text of under 1 KiB. A broker that has
 * missed their acknowledgements resends those messages, and a connection with `seen` drops them. */
void trigger_mqtt_write_seen(struct trigger_mqtt *m, struct buf *out);
void trigger_mqtt_get_counters(struct trigger_mqtt *m, struct trigger_mqtt_counters *ret);

#endif
