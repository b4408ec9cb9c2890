/*
 * uv_step_back - lets a node that alone cannot reach the MQTT broker give its sessions to the other
 * nodes, before the broker's queues overflow.
 *
 * No session moves while the broker is down for all nodes: they would take the sessions from each
 * other when it returns. So each step needs evidence from a probe, which is a connection without a
 * session. A node publishes its state in its row "broker" of the shared table:
 *
 *   A's sessions are down ─> the others probe ─> one of them reaches the broker ─> A probes afresh
 *   ─> A's probe fails for 5 s ─> A steps back
 *
 * A returns when its probe has been connected for 10 s, or when no other node reaches the broker.
 */
#ifndef AGENT_TRIGGERS_SENSORS_UV_STEP_BACK_H
#define AGENT_TRIGGERS_SENSORS_UV_STEP_BACK_H

#include <stdint.h>

struct node;
struct triggers_sensors;

struct trigger_probe {
    struct trigger_mqtt *mqtt; /* NULL: this node does not probe */
    bool is_connected;
    unsigned connected_ticks;
    unsigned alone_ticks; /* since another node reaches the broker, and this node does not */
    bool has_stepped_back;
};

void trigger_update_probe(struct triggers_sensors *s); /* call once a tick */
void trigger_close_probe(struct triggers_sensors *s);
bool trigger_has_member_stepped_back(const struct node *n, uint32_t id);

#endif
