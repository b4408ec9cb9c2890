#include "agent/triggers/sensors/uv_step_back.h"

#include <stdio.h>

#include "agent/triggers/sensors/uv_filters.h"
#include "common/sys/sys.h"

#define ROW_KEY "broker"

enum {
    ALONE_TICKS = 5,   /* a connect with TLS can take some seconds */
    STEADY_TICKS = 10, /* a node that keeps losing the broker does not return each time */
};

/* The row's value is the sum of these, in decimal. */
enum { STATE_DOWN = 1, STATE_REACHES = 2, STATE_STEPPED_BACK = 4 };

static uint64_t read_member_state(const struct node *n, uint32_t id)
{
    const char *name = id == n->id32 ? n->settings.node.name : member_get_name(n, id);
    struct table_row_view row;
    uint64_t state = 0;

    if (name != NULL &&
        table_get(table_core(n->table), TABLE_RUNS, str_of(name), STR(ROW_KEY), &row)) {
        (void)str_u64(row.value, &state);
    }
    return state;
}

bool trigger_has_member_stepped_back(const struct node *n, uint32_t id)
{
    return (read_member_state(n, id) & STATE_STEPPED_BACK) != 0;
}

bool triggers_has_stepped_back_from_broker(const struct node *n)
{
    const struct triggers_sensors *s = n->triggers->own[TRIGGER_SENSORS];

    return s->probe.has_stepped_back;
}

static void ignore_message(void *arg, struct str topic, struct str payload, bool old)
{
}

static void on_probe_state(void *arg, bool connected, const char *why)
{
    struct trigger_probe *p = arg;

    p->is_connected = connected;
    p->connected_ticks = 0;
}

static void open_probe(struct triggers_sensors *s)
{
    const struct trigger_mqtt_options opt = {
        .is_clean = true, .on_message = ignore_message, .on_state = on_probe_state, .arg = &s->probe
    };

    s->probe.mqtt = trigger_connect_to_broker(s, sys_random_u64(), opt);
}

static void on_probe_closed(void *arg)
{
    struct node *n = arg;

    loop_drop(&n->owner);
}

void trigger_close_probe(struct triggers_sensors *s)
{
    struct trigger_probe *p = &s->probe;

    if (p->mqtt != NULL) {
        trigger_mqtt_close(p->mqtt, on_probe_closed, s->node);
    }
    p->mqtt = NULL;
    p->is_connected = false;
    p->connected_ticks = 0;
}

static void step_back_or_return(struct triggers_sensors *s, bool other_reaches)
{
    struct trigger_probe *p = &s->probe;
    const char *url = s->node->settings.mqtt.url;

    if (!p->has_stepped_back && p->alone_ticks > ALONE_TICKS) {
        p->has_stepped_back = true;
        log_warn("other nodes reach the broker %s, and take over this node's topic filters", url);
    } else if (p->has_stepped_back && (!other_reaches || p->connected_ticks > STEADY_TICKS)) {
        p->has_stepped_back = false;
        log_info("this node takes its topic filters at the broker %s back", url);
    }
}

static void publish_state(struct triggers_sensors *s, bool is_down)
{
    uint64_t state = is_down ? STATE_DOWN : 0;
    char text[8];

    if (s->probe.has_stepped_back) {
        state = STATE_DOWN | STATE_STEPPED_BACK;
    } else if (s->probe.is_connected) {
        state |= STATE_REACHES;
    }
    if (state != read_member_state(s->node, s->node->id32)) {
        (void)snprintf(text, sizeof text, "%u", (unsigned)state);
        cluster_publish_node_row(s->node, TABLE_RUNS, STR(ROW_KEY), str_of(text));
    }
}

void trigger_update_probe(struct triggers_sensors *s)
{
    struct trigger_probe *p = &s->probe;
    const bool is_down = triggers_is_mqtt_broker_down(s->node);
    uint32_t ids[MEMBERS_MAX];
    const size_t len = member_list_schedulable_ids(s->node, ids, MEMBERS_MAX);
    uint64_t others = 0;

    for (size_t i = 0; i < len; i++) {
        others |= ids[i] != s->node->id32 ? read_member_state(s->node, ids[i]) : 0;
    }
    const bool other_reaches = (others & STATE_REACHES) != 0;
    const bool is_in_doubt = is_down && other_reaches;
    p->connected_ticks += p->is_connected;
    p->alone_ticks = is_in_doubt && !p->is_connected ? p->alone_ticks + 1 : 0;
    step_back_or_return(s, other_reaches);
    const bool needs_probe = is_in_doubt || p->has_stepped_back || (others & STATE_DOWN) != 0;
    /* An older probe may be pausing between two tries, although the broker is back. */
    if (!needs_probe || p->alone_ticks == 1) {
        trigger_close_probe(s);
    }
    if (needs_probe && p->mqtt == NULL) {
        open_probe(s);
    }
    publish_state(s, is_down);
}
