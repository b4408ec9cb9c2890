/*
 * uv_step_back - lets a node that alone cannot reach the MQTT broker give its sessions to the other
 * nodes, before the broker's queues overflow.
 *
 * Each node of a cluster keeps a probe: a connection without a session. So it also knows whether it
 * reaches the broker before a new sensor depends on that. It publishes its state in its row
 * "broker" of the shared table:
 *
 *   another node reaches the broker, and this one does not ─> it probes afresh ─> that fails, or
 *   gets no answer in 5 s ─> it closes its sessions ─> it publishes that it has stepped back
 *
 * The node returns when its probe has been connected for 10 s, or when no other node reaches the
 * broker. So no session moves while the broker is down for all nodes, which would take the sessions
 * from each other when it returns.
 */
#ifndef AGENT_TRIGGERS_SENSORS_UV_STEP_BACK_H
#define AGENT_TRIGGERS_SENSORS_UV_STEP_BACK_H

#include <stdint.h>

struct node;
struct triggers_sensors;

struct trigger_probe {
    struct trigger_mqtt *mqtt; /* NULL: this node does not probe */
    bool is_connected;
    const char *why; /* of its last failure; NULL: there is none */
    unsigned connected_ticks;
    unsigned alone_ticks; /* since another node reaches the broker, and this node does not */
    bool has_stepped_back;
};

void trigger_update_probe(struct triggers_sensors *s); /* call once a tick */
void trigger_close_probe(struct triggers_sensors *s);
bool trigger_has_member_stepped_back(const struct node *n, uint32_t id);

#endif
