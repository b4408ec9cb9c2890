/*
 * uv_client_id - the number in the MQTT client id of a session. All nodes of a cluster use the same
 * number, so that each can continue the session. Other clusters on the broker must use other
 * numbers, so the number is in the shared table: a row of the type `sensor` with the key
 * "mqtt-HASH" and a decimal number. HASH is that of the session's name, which is a topic filter.
 * Further lines have the other filters that the session has subscribed to, the latest first.
 *
 * The node that applies a job writes the rows of new sessions (triggers_prepare_sessions()). From
 * then on the session's owner writes the row.
 *
 * A session without a row is from 0.6.0. Its number is HASH, in every cluster.
 */
#ifndef AGENT_TRIGGERS_SENSORS_UV_CLIENT_ID_H
#define AGENT_TRIGGERS_SENSORS_UV_CLIENT_ID_H

#include "agent/triggers/uv_triggers_internal.h"

uint64_t trigger_get_client_number(const struct node *n, const char *session);
/* Returns those lines. They are valid until the table changes. */
struct str trigger_get_session_filters(const struct node *n, const char *session);
/* Returns the stored number, or for a session without one a number of this cluster's own, once no
 * member runs 0.6.0. revised_us is the time of a job's revision that has the session. */
uint64_t trigger_choose_client_number(const struct node *n, const char *session,
                                      int64_t revised_us);
/* Adds the number and the filters (one on each line) to the session's row. Does nothing if the row
 * has another number. */
void trigger_store_session(struct node *n, const char *session, uint64_t number,
                           struct str filters);
/* A session whose connection is lost has a second row, with the text of trigger_mqtt_write_seen().
 * An empty text removes that row. */
void trigger_store_seen_messages(struct node *n, const char *session, struct str seen);
struct str trigger_get_seen_messages(const struct node *n, const char *session);
void trigger_forget_client_number(struct node *n, const char *session);

#endif
