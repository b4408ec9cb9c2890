/*
 * uv_client_id - the number in the MQTT client id of a topic filter's session. All nodes of a
 * cluster use the same number, so that each can continue the session. Other clusters on the broker
 * must use other numbers, so the number is in the shared table: a row of the type `sensor` with the
 * key "mqtt-HASH" and a decimal number. Further lines name the filters that had the session before,
 * the latest first.
 *
 * The node that applies a job writes the rows of the job's new filters (triggers_begin_edit()). A
 * filter's owner writes a row only if none exists.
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
 * member runs 0.6.0. revised_us is the time of a job's revision that has the filter. */
uint64_t trigger_choose_client_number(const struct node *n, const char *filter, int64_t revised_us);
/* Has an edit given this number to another filter? It reads all rows of sensors. */
bool trigger_is_session_passed_on(const struct node *n, const char *filter, uint64_t number);
/* Does nothing if the filter has a row, or another filter has the number. */
void trigger_store_client_number(struct node *n, const char *filter, uint64_t number);
void trigger_forget_client_number(struct node *n, const char *filter);

#endif
