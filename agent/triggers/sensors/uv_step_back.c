#include "agent/triggers/sensors/uv_step_back.h"

#include <stdio.h>

#include "agent/triggers/sensors/uv_filters.h"
#include "common/sys/sys.h"

#define ROW_KEY "broker"

enum {
    SILENT_TICKS = 5,  /* a connect with TLS can take some seconds */
    STEADY_TICKS = 10, /* a node that keeps losing the broker does not return each time */
};

/* The row's value, in decimal. */
enum { STATE_NONE, STATE_REACHES, STATE_STEPPED_BACK };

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

bool triggers_has_stepped_back_from_broker(const struct node *n)
{
    const struct triggers_sensors *s = n->triggers->own[TRIGGER_SENSORS];

    return s->probe.has_stepped_back;
}

/* This node's row follows its decision, so it leaves before the others come, and returns after they
 * have been told. */
bool trigger_has_member_stepped_back(const struct node *n, uint32_t id)
{
    return read_member_state(n, id) == STATE_STEPPED_BACK ||
           (id == n->id32 && triggers_has_stepped_back_from_broker(n));
}

static void ignore_message(void *arg, struct str topic, struct str payload, bool old)
{
}

static void on_probe_state(void *arg, bool connected, const char *why)
{
    struct trigger_probe *p = arg;

    p->why = connected ? NULL : why;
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
    p->why = NULL;
    p->is_connected = false;
    p->connected_ticks = 0;
}

static void step_back_or_return(struct triggers_sensors *s, bool other_reaches)
{
    struct trigger_probe *p = &s->probe;
    const char *url = s->node->settings.mqtt.url;
    const bool has_fresh_probe_failed = p->alone_ticks > (p->why != NULL ? 1 : SILENT_TICKS);

    if (!p->has_stepped_back && has_fresh_probe_failed) {
        p->has_stepped_back = true;
        log_warn("broker %s: %s; other nodes reach it, and listen in this node's place", url,
                 p->why != NULL ? p->why : "it does not answer");
    } else if (p->has_stepped_back && (!other_reaches || p->connected_ticks > STEADY_TICKS)) {
        p->has_stepped_back = false;
        log_info("this node takes its topic filters at the broker %s back", url);
    }
}

static void publish_state(struct triggers_sensors *s)
{
    unsigned state = s->probe.is_connected ? STATE_REACHES : STATE_NONE;
    char text[8];

    if (s->probe.has_stepped_back) {
        state = STATE_STEPPED_BACK;
    }
    if (state != read_member_state(s->node, s->node->id32)) {
        (void)snprintf(text, sizeof text, "%u", state);
        cluster_publish_node_row(s->node, TABLE_RUNS, STR(ROW_KEY), str_of(text));
    }
}

void trigger_update_probe(struct triggers_sensors *s)
{
    struct trigger_probe *p = &s->probe;
    uint32_t ids[MEMBERS_MAX];
    const size_t len = trigger_list_members_with_broker(s->node, ids);
    const bool needs_probe = len > 1 && !base_is_runner(s->node);
    bool other_reaches = false;

    for (size_t i = 0; needs_probe && i < len && !other_reaches; i++) {
        other_reaches =
            ids[i] != s->node->id32 && read_member_state(s->node, ids[i]) == STATE_REACHES;
    }
    publish_state(s);
    p->connected_ticks += p->is_connected;
    p->alone_ticks = other_reaches && !p->is_connected ? p->alone_ticks + 1 : 0;
    step_back_or_return(s, other_reaches);
    /* An older probe may be pausing between two tries, although the broker is back. */
    if (!needs_probe || p->alone_ticks == 1) {
        trigger_close_probe(s);
    }
    if (needs_probe && p->mqtt == NULL) {
        open_probe(s);
    }
}
