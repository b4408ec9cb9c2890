/*
 * uv_mqtt - one connection to an MQTT 3.1.1 broker, over paho's MQTTAsync: messages of the topics
 * that are subscribed to, on the loop.
 *
 * paho runs threads of its own and calls back on them: a message is copied into a bounded queue and
 * the loop is woken; nothing else is touched there. The session is kept by the broker (clean
 * session off, a fixed client id), so what is published at QoS 1 while the connection is gone comes
 * later, here or wherever the next connection with this client id is: the broker then ends the
 * older one. While the broker has the session nothing is subscribed to twice, for that would bring
 * all retained messages again. Reconnects by itself, for ever. A message that finds the queue full,
 * and full for a moment longer, is dropped. paho acknowledges what it has read, before it is looked
 * at: what is in the queues of a process that is killed is gone.
 */
#ifndef AGENT_TRIGGERS_SENSORS_UV_MQTT_H
#define AGENT_TRIGGERS_SENSORS_UV_MQTT_H

#include <stdbool.h>
#include <stdint.h>

#include "common/err.h"
#include "common/loop/loop.h"
#include "common/outbound.h"
#include "common/str.h"

enum {
    TRIGGER_MQTT_QUEUE_MAX = 10000, /* messages that the loop has not taken yet */
    TRIGGER_MQTT_QUEUE_BYTES = 4 * 1024 * 1024,
    TRIGGER_MQTT_MESSAGE_MAX = 1024 * 1024, /* bytes of a payload; longer ones are dropped */
    TRIGGER_MQTT_TOPICS_MAX = 16,
};

struct trigger_mqtt;

struct trigger_mqtt_options {
    struct loop *loop;
    const char *url; /* mqtt://HOST[:PORT], mqtts://HOST[:PORT] */
    const char *client_id;
    const char *username; /* "": none; lives as long as the connection, as does password */
    const char *password;
    /* These live as long as the connection, too. */
    const struct outbound *outbound;
    const char *ca_file;   /* mqtts: whom to trust (PEM); "": the system's */
    const char *cert_file; /* mqtts: the client's certificate; "": none */
    const char *key_file;  /* "": the key is in cert_file */
    /* On the loop; valid during the call. old: the broker had retained it since before this
     * connection object first subscribed, so it is a state and no news. */
    void (*on_message)(void *arg, struct str topic, struct str payload, bool old);
    /* connected: comes when the broker has granted the subscriptions, so that later messages
     * arrive. why: one of few texts, which last. */
    void (*on_state)(void *arg, bool connected, const char *why);
    void *arg;
};

struct trigger_mqtt_counters {
    uint64_t received, dropped, refused; /* dropped: too long; refused: no room */
    bool connected;
};

/* Is it mqtt://HOST[:PORT] or mqtts://HOST[:PORT]? -EINVAL. */
int trigger_mqtt_check(const char *url, struct err *e);
/* Begins to connect. -EINVAL (the url), -ENOMEM, -EIO. */
int trigger_mqtt_start(const struct trigger_mqtt_options *opt, struct trigger_mqtt **ret,
                       struct err *e);
/* Disconnects (the broker keeps the session) and is gone; blocks for some milliseconds. on_closed
 * comes from the loop. */
void trigger_mqtt_close(struct trigger_mqtt *m, void (*on_closed)(void *arg), void *arg);
/* From now on and after every reconnect. -ENOBUFS: too many; -ENOMEM. One that is there keeps its
 * place. */
int trigger_mqtt_subscribe(struct trigger_mqtt *m, const char *filter, unsigned qos);
void trigger_mqtt_unsubscribe(struct trigger_mqtt *m, const char *filter);
void trigger_mqtt_counters(struct trigger_mqtt *m, struct trigger_mqtt_counters *ret);

#endif
