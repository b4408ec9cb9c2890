/*
 * uv_filters - the MQTT sessions that this node owns, and their topic filters. Only uv_sensors.c
 * uses this header.
 *
 * Sensors with the same topic filter share a session, which has that filter as its name. An edited
 * sensor stays in its session (identity.c), whose subscriptions then differ from its name.
 *
 * A session is owned by one node, the first live member in rendezvous order of the session's name
 * that has not stepped back (uv_step_back.h). Its client id does not depend on the node. So after
 * an owner dies, the next owner gets the messages that the broker has kept, and if two nodes use a
 * session for a moment, each message goes to only one of them.
 *
 * When a session of 0.6.0 gets another client id (uv_client_id.h), the former is ended:
 *
 *   the new session has subscribed ─> the former unsubscribes ─> is read empty ─> is deleted
 */
#ifndef AGENT_TRIGGERS_SENSORS_UV_FILTERS_H
#define AGENT_TRIGGERS_SENSORS_UV_FILTERS_H

#include "agent/triggers/sensors/uv_firings.h"
#include "agent/triggers/sensors/uv_mqtt.h"
#include "agent/triggers/sensors/uv_step_back.h"
#include "agent/triggers/sensors/uv_streams.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/log.h"

enum {
    PASSWORD_MAX = 4096,
    SESSIONS_MAX = 1024, /* most topic filters on this node */
};

struct triggers_sensors {
    struct node *node;
    struct scope_timer timer;
    struct trigger_streams streams;
    struct trigger_sensor_firings firings;
    void (*on_message)(void *filter, struct str topic, struct str payload, bool old);
    struct list filters; /* struct filter */
    size_t filters_len;
    struct trigger_mqtt_counters past; /* totals of the sessions that were closed */
    struct map mine;                   /* struct filter by text, except those that are leaving */
    struct map unparsable;             /* see uv_unparsable.c */
    struct trigger_probe probe;
    struct log_limit limit;
    bool newly; /* this node has gained filters, and has to load their sensors' published states */
    uint64_t tick_ms;    /* of the last tick */
    unsigned published;  /* at once, since the last tick */
    unsigned duty_ticks; /* since this node has become active */
    char password[PASSWORD_MAX];
};

enum session_stage { SESSION_IN_USE, SESSION_REPLACED, SESSION_UNSUBSCRIBED, SESSION_DELETING };

/* A session that this node owns. */
struct filter {
    struct list link;
    struct triggers_sensors *s;
    struct trigger_mqtt *mqtt; /* NULL: closing */
    uint64_t client_number;
    enum session_stage stage;
    bool is_edited; /* the session has subscribed to a topic filter other than `text` */
    bool was_connected;
    uint64_t awaited_ms;      /* an apply waits for the subscription until this time at most */
    unsigned connected_ticks; /* since the first connection, or since the stage began */
    bool ours, used;          /* ours: this node owns it; used: some job still has it */
    bool leaving;             /* unsubscribed, and closed at the next tick */
    const char *why;          /* why no messages can arrive; NULL: no known problem */
    const char *loss;         /* why a message was last lost; NULL: none was */
    uint64_t loss_ms;
    struct trigger_mqtt_counters counted; /* at the last tick */
    char text[TRIGGER_TOPIC_MAX + 1];     /* the session's name */
    char shown[TRIGGER_JOINED_CAP];       /* its first subscription, for the log */
};

static inline void record_message_loss(struct filter *f, const char *why)
{
    if (f != NULL) {
        f->loss = why;
        f->loss_ms = loop_now_ms(f->s->node->loop);
    }
}

/* Logs, rate-limited, that something is ignored because this node has reached a limit. */
static inline void log_limit_reached(struct triggers_sensors *s, const char *what, const char *name,
                                     size_t max)
{
    unsigned hidden = 0;

    if (log_limit_ok(&s->limit, loop_now_ms(s->node->loop), &hidden)) {
        log_warn("%s '%s' is ignored: this node has reached its limit of %zu", what, name, max);
    }
}

/* Reads the broker's password file, and checks the TLS files and the URL. */
int trigger_load_mqtt_settings(struct triggers_sensors *s, struct err *e);
/* Completes opt from the settings, and begins to connect. The connection holds the node, which its
 * on_closed must drop. Returns NULL on failure. */
struct trigger_mqtt *trigger_connect_to_broker(struct triggers_sensors *s, uint64_t client_number,
                                               struct trigger_mqtt_options opt);
/* Lists the active full members that have `mqtt.url`, and returns their number. */
size_t trigger_list_members_with_broker(const struct node *n, uint32_t ids[MEMBERS_MAX]);
/* Lists those of them that can own a session: not those that have stepped back, and those that
 * drain only if no other is left. */
size_t trigger_list_session_owners(const struct node *n, uint32_t ids[MEMBERS_MAX]);
bool trigger_owns_topic_filter(const char *filter, const struct node *n, const uint32_t *ids,
                               size_t len);
/* Call once a tick. Returns true if this node has given up a filter. */
bool trigger_update_subscriptions(struct triggers_sensors *s);
/* Subscribes to the job's filters at once, because a user may publish right after applying it. A
 * session that no sensor has any more is closed at the next tick. */
void trigger_follow_job_change(struct triggers_sensors *s, const struct trigger_entry *before,
                               const struct trigger_entry *now);
void trigger_close_mqtt_session(struct filter *f);

#endif
