/*
 * virtual_broker - an MQTT broker behind agent/triggers/sensors/uv_mqtt.h. It keeps a session with
 * one filter for each client id, and queues its messages as for QoS 1. A new connection ends the
 * older one of that id, which then reconnects. Nothing is retained, and nothing is delivered twice.
 */
#ifndef TESTS_LIB_VIRTUAL_BROKER_H
#define TESTS_LIB_VIRTUAL_BROKER_H

#include "tests/lib/virtual.h"

#define VIRTUAL_BROKER "mqtt://broker.example"

/* It belongs to the publisher, who keeps it until the world ends. */
struct virtual_message {
    struct list link;
    char topic[32];
    char payload[VIRTUAL_PAYLOAD_SMALL + 1];
    const struct virtual_host *reader; /* NULL until it is delivered */
    uint64_t read_us;
    bool was_reader_offline; /* cut off from the other nodes */
};

void virtual_broker_reset(void);         /* forgets all sessions; no node may be connected */
void virtual_broker_cut(unsigned hosts); /* a bit for each host that cannot connect from now on */
extern unsigned virtual_broker_moves;    /* how often a session has changed its host */
bool virtual_broker_has_subscriber(const char *topic);
void virtual_broker_publish(struct virtual_message *m); /* its topic must have a subscriber */

#endif
