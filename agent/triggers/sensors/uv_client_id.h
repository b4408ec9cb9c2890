/*
 * uv_client_id - the number in the MQTT client id of a topic filter's session. All nodes of a
 * cluster use the same number, so that each can continue the session. Other clusters on the broker
 * must use other numbers, so the number is in the shared table: a row of the type `sensor` with the
 * key "mqtt-HASH" and a decimal number. Further lines name the filters that had the session before,
 * the latest first.
 *
 * A filter without a row is from 0.6.0. Its number is the filter's hash, in every cluster.
 */
#ifndef AGENT_TRIGGERS_SENSORS_UV_CLIENT_ID_H
#define AGENT_TRIGGERS_SENSORS_UV_CLIENT_ID_H

#include "agent/triggers/uv_triggers_internal.h"

uint64_t trigger_get_client_number(const struct node *n, const char *filter);
/* Returns those lines. They are valid until the table changes. */
struct str trigger_get_former_filters(const struct node *n, const char *filter);
/* Returns the stored number, or for a filter without one a number of this cluster's own, once no
 * member runs 0.6.0. */
uint64_t trigger_choose_client_number(const struct node *n, const struct trigger_group *g);
/* Does nothing if the filter has a row. */
void trigger_store_client_number(struct node *n, const char *filter, uint64_t number);
void trigger_forget_client_number(struct node *n, const char *filter);
/* Gives the session of one filter to another, unless that has a row. Removes the row of `from`. */
void trigger_move_client_number(struct node *n, const char *from, const char *to);

#endif
